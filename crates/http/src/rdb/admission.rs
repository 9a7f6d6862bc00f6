//! Gathers the evidence on a replica that asks for a copy. [`History`] has the rules.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use mds_cluster::state::{RedisLink, levels};
use mds_cluster::{ClusterView, RingRequest};
use mds_node::front::RdbRequest;
use mds_transfer::feed::{Divergence, Followed, History, Origin};
use mds_transfer::handover::PROMOTION_COMMANDS;
use mds_transfer::{Error, Result};
use mds_types::{Epoch, RequestId};
use tokio::time::sleep;

use super::history::origin_of;
use super::probe::{self, Keys};
use crate::{App, diagnostics};

/// What `PSYNC` names if the replica knows no stream.
const NO_ID: &str = "?";

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What a copy would overwrite.
enum Holds {
    /// Nothing, or data that its user has given up.
    Nothing,
    /// What the link that began in this epoch has sent.
    Link(Epoch),
    /// Data that the cluster may lack.
    LastCopy(Divergence),
}

/// Refuses a replica whose data must stay, or which has just failed to load a copy. Returns
/// whether it has data of an earlier link, on which its user may rely.
pub(super) async fn admit(
    app: &Arc<App>,
    view: &ClusterView,
    history: History,
    request: &RdbRequest,
    address: &str,
) -> Result<bool> {
    let follows = match judge(app, view, history, request, address).await? {
        Holds::Nothing => None,
        Holds::Link(epoch) => Some(epoch),
        Holds::LastCopy(divergence) => {
            let why = format!(
                "the replica may have the last copy of its data, because {divergence}. To keep \
                 that data, stop its Sentinels, send it {}, and remove `replicaof` from its \
                 configuration. If it has no data, or to discard it, send it REPLICAOF NO ONE, and \
                 then REPLICAOF again",
                PROMOTION_COMMANDS.join("; ")
            );
            app.replica_link.on_refusal(address, &why);
            return Err(Error::Refused(why));
        }
    };
    if app.replica_link.must_pause(address) {
        let why = "the replica has not loaded its last copy, and gets the next after a pause";
        return Err(Error::Unavailable(why.to_owned()));
    }
    // This node's view may lack a replacement. Raft does not.
    if follows.is_some() && view.level >= levels::SAFE_DEFAULTS {
        tell_raft(app, address, view.epoch, follows).await?;
    }
    Ok(follows.is_some())
}

/// Stores a link in Raft as soon as the cluster can, so that its replica may return without an ID.
pub(super) async fn note_link(app: &App, address: &str, epoch: Epoch) -> Infallible {
    loop {
        let view = app.database.view();
        if view.redis_replicas.last_link(address) == Some(epoch)
            || view.level >= levels::SAFE_DEFAULTS
                && tell_raft(app, address, epoch, None).await.is_ok()
        {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    pending().await
}

async fn tell_raft(app: &App, address: &str, epoch: Epoch, follows: Option<Epoch>) -> Result<()> {
    let request = RingRequest::AdmitRedisReplica(RedisLink {
        address: address.to_owned(),
        epoch,
        follows,
    });
    match app.database.change_ring(RequestId(0), request).await {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::Unavailable(format!(
            "Raft has not admitted the replica: {error}"
        ))),
    }
}

async fn judge(
    app: &Arc<App>,
    view: &ClusterView,
    history: History,
    request: &RdbRequest,
    address: &str,
) -> Result<Holds> {
    let here = origin_of(view);
    let replaced = (view.redis_replicas.last_replacement).max(history.last_replacement(here));
    if let Some(stream) = &request.former_stream
        && stream.id != NO_ID
    {
        let followed = Followed {
            id: &stream.id,
            offset: stream.offset,
            has_witness: stream.has_witness,
        };
        return judge_stream(app, view, history, followed, replaced).await;
    }
    let Some(link) = (request.link.as_ref()).filter(|_| request.options.is_server()) else {
        return Ok(Holds::Nothing);
    };
    let has_witness = (request.former_stream.iter()).any(|stream| stream.has_witness);
    let divergence = match view.redis_replicas.last_link(address) {
        Some(epoch) if epoch < replaced => Divergence::Replaced,
        Some(epoch) if has_witness => return Ok(Holds::Link(epoch)),
        Some(_) => Divergence::AllRestarted,
        None => Divergence::Unknown,
    };
    Ok(match probe::keys(&link.host, link.port as u16).await {
        Keys::None => Holds::Nothing,
        Keys::Denied if divergence == Divergence::Unknown => Holds::LastCopy(Divergence::Protected),
        Keys::Denied | Keys::Possible => Holds::LastCopy(divergence),
    })
}

async fn judge_stream(
    app: &Arc<App>,
    view: &ClusterView,
    history: History,
    followed: Followed<'_>,
    mut replaced: Epoch,
) -> Result<Holds> {
    let here = origin_of(view);
    let mut divergence = history.divergence(here, followed);
    let Some(epoch) = here.epoch_of(followed.id) else {
        return Ok(divergence.map_or(Holds::Nothing, Holds::LastCopy));
    };
    // During an upgrade, Raft cannot store replacements. A majority of the histories has each.
    let is_upgrading = view.level < levels::SAFE_DEFAULTS;
    let needs_origin = divergence == Some(Divergence::NoWitness);
    if is_upgrading || needs_origin {
        let histories = histories(app, view).await;
        if 2 * histories.len() <= view.members.len() {
            let why = "too few nodes answer to tell whether the replica has the last copy";
            return Err(Error::Unavailable(why.to_owned()));
        }
        for (_, other) in &histories {
            replaced = replaced.max(other.last_replacement(here));
        }
        if needs_origin {
            divergence = History::ask_origin(histories, followed);
        }
    }
    if epoch < replaced {
        return Ok(Holds::LastCopy(Divergence::Replaced));
    }
    Ok(divergence.map_or(Holds::Link(epoch), Holds::LastCopy))
}

/// Those of the nodes that answer.
async fn histories(app: &Arc<App>, view: &ClusterView) -> Vec<(Origin, History)> {
    let mut histories = Vec::new();
    for (node, bytes) in diagnostics::replica_histories(app).await {
        let origin = Origin::new(view.cluster, node, view.epoch);
        histories.extend(History::decode(&bytes).map(|history| (origin, history)));
    }
    histories
}

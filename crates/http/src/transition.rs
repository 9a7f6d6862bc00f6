//! Changes of the ring: asking for them, and how far they are.
//!
//! A request carries a name of the client's own, so it can be sent again, to any node, and is the
//! same request: the agreed state remembers the latest ones and what became of them.
//!
//! What it does not do: wait for the end of a change, which may take hours. The answer says that it
//! is under way; `GET` says how far it is, as far as the asked node knows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use mds_cluster::state::WaitsFor;
use mds_cluster::{ClusterView, MemberStage, RequestFate, RingRequest, TransitionView};
use mds_health::plan::lost_with_their_zone;
use mds_types::{NodeId, RequestId};

use super::bodies::{BlockerBody, NamedNodeBody, RequestBody, RingChangeBody, TransitionBody};
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, Shared, admin, epochs, plan, ring_request, watch};

/// How long a request may take to be taken up: the node itself gives up after 30 s.
const ASK_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) async fn status(State(app): Shared) -> Response {
    let view = app.database.view();
    reply::ok(&body(&app, &view, &view.transition))
}

pub(super) async fn ask(State(app): Shared, body: Body) -> Handled {
    let asked = ring_request::read(body).await?;
    let view = app.database.view();
    let waits = view.rings.next.is_some() && !matches!(&*asked.action, "abort" | "exclude");
    let mut handled = begin(app, view, asked).await;
    // The cause may be that the same command, interrupted, has begun that change.
    if let Err(refusal) = &mut handled
        && waits
        && matches!(
            refusal.status,
            StatusCode::BAD_REQUEST | StatusCode::CONFLICT
        )
    {
        refusal.body.error += " (a ring change is in progress: `mydatastore transition` shows it)";
    }
    handled
}

async fn begin(app: Arc<App>, view: Arc<ClusterView>, asked: RingChangeBody) -> Handled {
    let mut requests = view.transition.requests.iter();
    let given = asked.request.as_ref().and_then(|text| text.parse().ok());
    let is_repeated = requests.any(|(known, _)| Some(*known) == given);
    let (change_id, change) = match request_of(&view, &asked) {
        // The nodes that it names have joined or gone since.
        Err(_) if is_repeated && !matches!(&*asked.action, "abort" | "exclude") => {
            return Ok(reply::ok(&self::body(&app, &view, &view.transition)));
        }
        // The first request may have raised N, so Raft would take this one for another change.
        Ok((_, change))
            if is_repeated && asked.n.is_none() && ring_request::has_joined(&view, &change) =>
        {
            return Ok(reply::ok(&self::body(&app, &view, &view.transition)));
        }
        request => request?,
    };
    let planned = change.planned();
    if asked.force && !asked.allow_inconsistent {
        let lost = match &change {
            RingRequest::Exclude { node, .. } => BTreeSet::from([*node]),
            _ => planned.clone().unwrap_or_default().change.remove_dead,
        };
        check_databases(&app, &view, lost).await?;
    }

    let lost = (planned.as_ref()).map(|planned| lost_with_their_zone(&view, &planned.change));
    if let Some(planned) = planned.filter(|_| !is_repeated) {
        if !asked.force {
            check_others_lost(&view, &change)?;
        }
        plan::check(&app, planned, &asked).await?;
    }
    let changed = app.database.change_ring(change_id, change);
    let late = "the request timed out: repeat it with the same request id";
    let transition = admin::within(ASK_TIMEOUT, changed, late).await?;
    for node in lost.into_iter().flatten() {
        let removal = RingRequest::Remove {
            node,
            forced: false,
        };
        let removed = app.database.change_ring(change_id, removal);
        // The change has begun in any case. A member that stays is listed among its blockers.
        drop(admin::within(ASK_TIMEOUT, removed, late).await);
    }
    let document = self::body(&app, &app.database.view(), &transition);
    Ok(reply::ok(&document))
}

/// Refuses to take these nodes out by force if a database may be inconsistent without them.
async fn check_databases(
    app: &App,
    view: &ClusterView,
    mut lost: BTreeSet<NodeId>,
) -> Result<(), Refusal> {
    let excluded = &view.rings.excluded;
    // The request repeats one that has begun.
    if lost.is_subset(excluded) {
        return Ok(());
    }
    lost.extend(excluded);
    let databases = watch::inconsistent_without(app, &lost).await;
    if databases.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} may be inconsistent without these nodes, with parts of transactions or damaged \
         collections. Nothing was changed. Recover one of the nodes if you can. Otherwise add \
         --allow-inconsistent (over HTTP, `allow_inconsistent`), and then restore or flush it",
        mds_health::database_names(&databases)
    );
    Err(Refusal::new(StatusCode::CONFLICT, message))
}

fn request_of(
    view: &ClusterView,
    asked: &RingChangeBody,
) -> Result<(RequestId, RingRequest), Refusal> {
    let change = ring_request::change_of(view, asked)?;
    let change_id = match (&asked.request, &change) {
        (Some(text), _) => text
            .parse()
            .map_err(|_| format!("request is `{text}`: it must be 1 to 32 hexadecimal digits"))?,
        (None, RingRequest::Abort | RingRequest::Exclude { .. }) => {
            view.transition.request.ok_or_else(|| {
                let message = "this node knows of no ring change in progress";
                Refusal::new(StatusCode::CONFLICT, message)
            })?
        }
        (None, _) => {
            return Err(bad_request(
                "request is missing: choose up to 32 random hexadecimal digits as the request id, \
                 and use the same id if you repeat the request",
            ));
        }
    };
    Ok((change_id, change))
}

/// Refuses to replace one node while others are down, if each of these has a waiting node in its
/// zone. The change would wait for them, and one change can replace all.
fn check_others_lost(view: &ClusterView, change: &RingRequest) -> Result<(), Refusal> {
    let &RingRequest::Replace { dead, with, .. } = change else {
        return Ok(());
    };
    let is_spare = |node: &NodeId| {
        *node != with && view.is_alive(*node) && view.members[node].stage == MemberStage::Waiting
    };
    let mut spares = Vec::from_iter(view.members.keys().copied().filter(is_spare));
    let mut lost = vec![dead];
    let mut new = vec![with];
    for member in &view.topology.members {
        if member.node == dead || view.is_alive(member.node) {
            continue;
        }
        let is_neighbour = |spare: &NodeId| view.members[spare].info.zone == member.zone;
        let Some(index) = spares.iter().position(is_neighbour) else {
            return Ok(());
        };
        lost.push(member.node);
        new.push(spares.remove(index));
    }
    if lost.len() == 1 {
        return Ok(());
    }
    let names = Vec::from_iter(lost[1..].iter().map(|node| named(view, *node).name));
    let ids = |nodes: &[NodeId], separator| {
        Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(separator)
    };
    let message = format!(
        "the change would wait for other nodes that are down: {}. Start them first. If they are \
         lost too, run `mydatastore replace {} --with {} --wait`",
        names.join(", "),
        ids(&lost, " "),
        ids(&new, " --with ")
    );
    Err(Refusal::new(StatusCode::CONFLICT, message))
}

fn named(view: &ClusterView, node: NodeId) -> NamedNodeBody {
    NamedNodeBody {
        id: node.to_string(),
        name: admin::known_name(view, node),
    }
}

pub(super) fn body(app: &App, view: &ClusterView, transition: &TransitionView) -> TransitionBody {
    let copying = epochs::copying_body(&app.database.copying());
    let blockers = transition.blocked_by.iter().map(|blocker| {
        let NamedNodeBody { id, name } = named(view, blocker.node);
        BlockerBody {
            id,
            name,
            waits_for: match blocker.waits_for {
                WaitsFor::Ack => "ack",
                WaitsFor::Ready => "ready",
            }
            .to_owned(),
            alive: view.is_alive(blocker.node),
            since_ms: app.database.blocked_since_ms(blocker),
            http: view
                .info(blocker.node)
                .map(|info| info.http_addr.clone())
                .unwrap_or_default(),
            copying: (blocker.node == view.me).then_some(copying),
        }
    });
    let requests = transition
        .requests
        .iter()
        .map(|(request, fate)| RequestBody {
            request: request.to_string(),
            fate: match fate {
                RequestFate::Running => "running",
                RequestFate::Finished => "finished",
                RequestFate::Aborted => "aborted",
            }
            .to_owned(),
        });
    TransitionBody {
        version: transition.version.0,
        stage: transition.stage.to_string(),
        request: transition.request.map(|request| request.to_string()),
        change: in_names(view, &transition.change),
        blocked_by: blockers.collect(),
        excluded: transition
            .excluded
            .iter()
            .map(|node| named(view, *node))
            .collect(),
        requests: requests.collect(),
        copying: Some(copying),
    }
}

/// The words of a change, with names in the place of ids.
pub(super) fn in_names(view: &ClusterView, change: &str) -> String {
    let words = change.split(' ').map(|word| {
        let bare = word.trim_end_matches(',');
        let comma = &word[bare.len()..];
        let node = bare.parse::<NodeId>().ok().filter(|_| bare.len() == 16);
        let name = node.map(|node| named(view, node).name);
        match name.filter(|name| !name.is_empty()) {
            Some(name) => format!("{name}{comma}"),
            None => word.to_owned(),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

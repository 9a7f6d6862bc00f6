//! What people and scripts ask about a node and its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use mds_cluster::{ClusterView, MemberStage, MemberState, RaftRole};
use mds_node::Trouble;
use mds_protocol::Placement;
use mds_types::{ClusterConfig, NodeId, PartitionId, Topology};

use super::bodies::{
    ClusterConfigBody, ConfigBody, DigestBody, InitBody, MemberBody, MembersBody, NumberOrText,
    RaftBody, RingBody, RingMemberBody, StatusBody,
};
use super::query::Query;
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, Shared, limits};
use crate::database::{AdminError, Init, Reading, Sample};

/// How long `init` may take: it waits for nodes to be found and for Raft to agree.
const INIT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an `init` that names no number of nodes waits for those that the seeds name.
const SEEDS_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between two looks at who is known.
const SEEDS_POLL: Duration = Duration::from_millis(50);

/// How long a digest of all data of this node may take.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(300);

/// The routes, for programs and people with a terminal.
pub(super) const WELCOME: &str = "\
MyDataStore, a leaderless replicated key-value database.

  curl -X PUT --data-binary VALUE /v1/kv/KEY    write   (?w= &ttl_ms= &timeout_ms=)
  curl /v1/kv/KEY                               read    (?r= &timeout_ms=)
  curl -X DELETE /v1/kv/KEY                     delete
  curl -X POST /v1/incr/KEY                     add to a number (?by= &timeout_ms=)
  curl '/v1/list?prefix=&limit=&values=true'    list;  /v1/scan?partition= for one partition
  curl '/v1/kv/KEY?db=0' '/v1/list?db=0'        the same in a database of the single-Redis port
  curl -d '{\"commands\":[[\"PING\"]]}' '/v1/commands?db=0'                   run Redis commands
  curl /v1/status /v1/ring /v1/members /v1/config /v1/digest
  curl /v1/health                               the health of the whole cluster
  curl /v1/hotkeys /v1/bigkeys /v1/slowlog /v1/clients /v1/disk        of the whole cluster
  curl /v1/history                              figures and events of the last day
  curl /v1/epochs                               how far this node has verified epochs
  curl '/v1/verify?partition=P&epoch=E'         this replica's state for one epoch
  curl -X POST -d '{\"nodes\":3}' /v1/init        initialize a cluster
  curl /v1/transition                           the progress of a ring change
  curl -X POST -d '{\"action\":\"join\",\"nodes\":[\"node-4\"]}' /v1/transition      change the ring
  curl /v1/load                                 the keyspaces that an import has closed
  curl /v1/backup                               the last successful backup
  curl /v1/reform                               preview recovery after a lost majority
  curl '/set?key=K&value=V'  '/get?key=K'       write and read with plain GET requests
  curl '/v1/simulate?acts=60.put.2.cart.milk'   run a simulated cluster, if enabled
  curl /health /ready /metrics
";

pub(super) async fn health() -> &'static str {
    "ok\n"
}

/// With `?stopping=404`, a load balancer can tell a planned stop from a failure. Any other query is
/// ignored, because probes add their own.
pub(super) async fn ready(State(app): Shared, RawQuery(query): RawQuery) -> Response {
    let query = Query::lenient(query.as_deref());
    let wants_404 = query.is_ok_and(|query| query.bytes("stopping") == Some(b"404"));
    let mut condition = app.database.condition();
    // The ports open a moment after the node has become ready.
    if condition.is_ready() && !app.database.has_open_ports() {
        condition.troubles.insert(0, Trouble::Starting);
    }
    let mut unfit = condition
        .troubles
        .iter()
        .filter(|trouble| trouble.is_unfit());
    let status = if condition.is_ready() {
        StatusCode::OK
    } else if wants_404 && unfit.all(|trouble| *trouble == Trouble::Stopping) {
        StatusCode::NOT_FOUND
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let reason = mds_health::readiness_text(&app.database.view(), &condition);
    (status, format!("{reason}\n")).into_response()
}

pub(super) async fn status(State(app): Shared) -> Response {
    let view = app.database.view();
    let condition = app.database.condition();
    let body = StatusBody {
        node: member(&view, view.me),
        standing: standing_word(&view.standing).to_owned(),
        ready: condition.is_ready(),
        reason: mds_health::readiness_text(&view, &condition),
        cluster: view.cluster.to_string(),
        config: view.config.as_ref().map(cluster_config),
        epoch: view.epoch.0,
        ring_version: view.topology.version.0,
        raft: RaftBody {
            role: role_word(view.raft.role).to_owned(),
            leader: view.raft.leader.map(|node| node.to_string()),
            term: view.raft.term,
            applied: view.raft.applied,
            chain: view.raft.chain.map(|chain| chain.to_string()),
            voters: view.raft.voters.iter().map(NodeId::to_string).collect(),
        },
        last_backup: crate::cuts::last_of(&view),
        continuous_backups: crate::followers::of(&view),
        members: members_of(&view, &app.database.away()),
        numbers: numbers(&app.database.samples()),
    };
    reply::ok(&body)
}

pub(super) async fn members(State(app): Shared) -> Response {
    let members = members_of(&app.database.view(), &app.database.away());
    reply::ok(&MembersBody { members })
}

pub(super) async fn ring(State(app): Shared) -> Handled {
    let why = "no ring yet: run `mydatastore init`";
    let body = ring_body(&app, &app.database.view());
    let body = body.ok_or_else(|| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why))?;
    Ok(reply::ok(&body))
}

/// The present ring of a view; none before there is one.
pub(super) fn ring_body(app: &App, view: &ClusterView) -> Option<RingBody> {
    let (placement, config) = (app.database.ring(view)?, view.config.as_ref()?);
    let loads: BTreeMap<NodeId, _> = placement.loads().map(|load| (load.node, *load)).collect();
    let members = view.topology.members.iter().map(|ringed| {
        let load = loads.get(&ringed.node);
        RingMemberBody {
            id: ringed.node.to_string(),
            name: known_name(view, ringed.node),
            region: ringed.region.clone(),
            zone: ringed.zone.clone(),
            weight: ringed.weight,
            partitions: load.map_or(0, |load| load.partitions),
            primaries: load.map_or(0, |load| load.primaries),
            load_milli: load.map_or(0, |load| load.ratio_milli()),
        }
    });
    Some(RingBody {
        version: view.topology.version.0,
        partition_count: config.partition_count,
        n: config.replicas,
        regions: config.regions.replicas.clone(),
        members: members.collect(),
        partitions: replica_indices(&placement, &view.topology, config),
    })
}

/// The replicas of each partition, as indices into the members of the topology.
pub(super) fn replica_indices(
    placement: &Placement,
    topology: &Topology,
    config: &ClusterConfig,
) -> Vec<Vec<usize>> {
    let members = &topology.members;
    let index = |node: &NodeId| members.binary_search_by_key(node, |it| it.node).ok();
    let replicas = |partition| placement.replicas(PartitionId(partition)).iter();
    let partitions = (0..config.partition_count).map(replicas);
    partitions
        .map(|replicas| replicas.filter_map(index).collect())
        .collect()
}

/// A node's name; empty if it is not known.
pub(super) fn known_name(view: &ClusterView, node: NodeId) -> String {
    view.info(node).map_or(String::new(), |it| it.name.clone())
}

pub(super) async fn config(State(app): Shared) -> Response {
    let body = ConfigBody {
        node: app.settings.fields.clone(),
        cluster: app.database.view().config.as_ref().map(cluster_config),
    };
    reply::ok(&body)
}

pub(super) async fn digest(State(app): Shared) -> Handled {
    let partitions = within(
        DIGEST_TIMEOUT,
        app.database.digest(),
        "the digest timed out",
    )
    .await?;
    let node = app.database.view().me.to_string();
    Ok(reply::ok(&DigestBody { node, partitions }))
}

pub(super) async fn init(State(app): Shared, body: Body) -> Handled {
    let wanted = init_asked(&app, body).await?;
    let late = "the cluster was not initialized in time, but initialization may still complete: \
                see /v1/status";
    within(INIT_TIMEOUT, app.database.init(wanted), late).await?;
    Ok(status(State(app)).await)
}

/// The answer to an administrative request, or 504 with the message `late`.
pub(super) async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, AdminError>>,
    late: &str,
) -> Result<T, Refusal> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(Refusal::new(StatusCode::GATEWAY_TIMEOUT, late)),
    }
}

/// The whole body of an administrative request.
pub(super) async fn json_body(body: Body) -> Result<Bytes, Refusal> {
    let read = to_bytes(body, limits::JSON_BYTES_MAX);
    match tokio::time::timeout(limits::BODY_READ_TIMEOUT, read).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(error)) => Err(bad_request(format!("cannot read the body: {error}"))),
        Err(_) => {
            let message = "the request body did not arrive in time";
            Err(Refusal::new(StatusCode::REQUEST_TIMEOUT, message))
        }
    }
}

/// Waits until all that the seeds name are known, within a bound: whoever does not say how many
/// nodes form the cluster means those that there are.
async fn listen_for_seeds(app: &App) {
    let own = &app.settings.info.peer_addr;
    let until = tokio::time::Instant::now() + SEEDS_TIMEOUT;
    while tokio::time::Instant::now() < until {
        let view = app.database.view();
        let is_known = |seed: &String| {
            seed == own || view.peers.values().any(|peer| peer.info.peer_addr == *seed)
        };
        if view.standing != MemberState::Unborn || app.settings.seeds.iter().all(is_known) {
            return;
        }
        tokio::time::sleep(SEEDS_POLL).await;
    }
}

async fn init_asked(app: &Arc<App>, body: Body) -> Result<Init, Refusal> {
    let bytes = json_body(body).await?;
    let asked = match bytes.is_empty() {
        true => InitBody::default(),
        false => serde_json::from_slice(&bytes)
            .map_err(|error| format!("the body is not a valid init request: {error}"))?,
    };
    if asked.nodes.is_none() {
        listen_for_seeds(app).await;
    }
    let view = app.database.view();
    let known = 1 + view.peers.values().filter(|peer| peer.alive).count() as u32;
    init_of(&asked, known).map_err(bad_request)
}

/// Fills in what was left out, and checks the rest.
fn init_of(asked: &InitBody, known: u32) -> Result<Init, String> {
    let nodes = asked.nodes.unwrap_or(known);
    if nodes == 0 {
        return Err("nodes is 0: a cluster needs at least one node".to_owned());
    }
    let usual = ClusterConfig::default();
    let most = u8::try_from(nodes).unwrap_or(u8::MAX);
    let usual_n = mds_types::Replication::Count(usual.replicas.min(most));
    let n = asked.n.clone().map_or(usual_n, |it| it.0);
    let (replicas, r, w) = (n.total(), asked.r.map(|it| it.0), asked.w.map(|it| it.0));
    let config = ClusterConfig {
        partition_count: asked.partition_count.unwrap_or(usual.partition_count),
        ..usual.with_quorums(mds_types::Quorums::new(n, r, w))
    };
    config.validate().map_err(|error| error.to_string())?;
    if u32::from(replicas) > nodes {
        return Err(format!(
            "n is {replicas}, but the ring would have {nodes} node(s): start more nodes first, or \
             choose a smaller n"
        ));
    }
    Ok(Init { nodes, config })
}

pub(super) fn cluster_config(config: &ClusterConfig) -> ClusterConfigBody {
    ClusterConfigBody {
        partition_count: config.partition_count,
        n: config.replicas,
        regions: config.regions.replicas.clone(),
        r: NumberOrText(config.r()),
        w: NumberOrText(config.w()),
    }
}

/// Members, and who may become one. Gossip remembers for hours those that have left or were
/// replaced: they are nobody's concern. `away`: whom this node cannot reach, and since when.
pub(super) fn members_of(view: &ClusterView, away: &[(NodeId, u64)]) -> Vec<MemberBody> {
    let is_born = view.config.is_some();
    let heard_of = view.peers.iter().filter(|(_, peer)| peer.alive || !is_born);
    let heard_of = heard_of.map(|(node, _)| node);
    let mut nodes: BTreeSet<NodeId> = view.members.keys().chain(heard_of).copied().collect();
    nodes.insert(view.me);
    let members = nodes.into_iter().map(|node| MemberBody {
        away_since_ms: away.iter().find(|(of, _)| *of == node).map(|away| away.1),
        ..member(view, node)
    });
    members.collect()
}

fn member(view: &ClusterView, node: NodeId) -> MemberBody {
    let info = view.info(node).cloned().unwrap_or_default();
    let ours = view.members.get(&node);
    let heard = view.peers.get(&node);
    let stage = match ours.map(|member| member.stage) {
        Some(MemberStage::Active) => "active",
        Some(MemberStage::Waiting) => "waiting",
        Some(MemberStage::Joining) => "joining",
        Some(MemberStage::Leaving) => "leaving",
        Some(MemberStage::Left) => "left",
        None => "unknown",
    };
    let boot = match node == view.me {
        true => view.my_boot,
        false => heard
            .map(|peer| peer.boot)
            .or(ours.map(|member| member.boot))
            .unwrap_or(0),
    };
    MemberBody {
        id: node.to_string(),
        name: info.name,
        stage: stage.to_owned(),
        alive: view.is_alive(node),
        away_since_ms: None,
        region: view.region_of(node).to_owned(),
        zone: info.zone,
        weight: info.weight,
        boot,
        resp: info.resp_addr,
        http: info.http_addr,
        peer: info.peer_addr,
    }
}

pub(super) fn standing_word(standing: &MemberState) -> &'static str {
    match standing {
        MemberState::Unborn => "unborn",
        MemberState::Joining => "joining",
        MemberState::AwaitingUpgrade => "awaiting_upgrade",
        MemberState::Waiting => "waiting",
        MemberState::Active => "active",
        MemberState::Refused(_) => "refused",
    }
}

pub(super) fn role_word(role: RaftRole) -> &'static str {
    match role {
        RaftRole::None => "none",
        RaftRole::Learner => "learner",
        RaftRole::Follower => "follower",
        RaftRole::Candidate => "candidate",
        RaftRole::Leader => "leader",
    }
}

/// Samples as a flat map; of a histogram, how many and their sum.
pub(super) fn numbers(samples: &[Sample]) -> BTreeMap<String, f64> {
    let mut out = BTreeMap::new();
    for sample in samples {
        let mut name = sample.name.to_owned();
        for (label, value) in &sample.labels {
            name.push_str(&format!(" {label}={value}"));
        }
        match &sample.reading {
            Reading::Counter(value) => {
                out.insert(name, *value as f64);
            }
            Reading::Gauge(value) => {
                out.insert(name, *value);
            }
            Reading::Histogram { buckets, sum } => {
                let count: u64 = buckets.iter().map(|(_, count)| count).sum();
                out.insert(format!("{name} count"), count as f64);
                out.insert(format!("{name} sum"), *sum);
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::three_members;

    #[test]
    fn who_was_replaced_is_no_member_though_gossip_remembers_it() {
        let ids = |view: &ClusterView| -> Vec<NodeId> {
            let told = members_of(view, &[]).into_iter();
            told.map(|member| member.id.parse().unwrap()).collect()
        };
        let mut view = three_members();
        view.members.remove(&NodeId(3));
        // It lives, so that it may become a member again.
        assert_eq!(ids(&view), [NodeId(1), NodeId(2), NodeId(3)]);
        view.peers.get_mut(&NodeId(3)).unwrap().alive = false;
        assert_eq!(ids(&view), [NodeId(1), NodeId(2)]);
        // A member that is dead is a member, and before birth whoever was heard of is of interest.
        view.peers.get_mut(&NodeId(2)).unwrap().alive = false;
        assert_eq!(ids(&view), [NodeId(1), NodeId(2)]);
        view.config = None;
        assert_eq!(ids(&view), [NodeId(1), NodeId(2), NodeId(3)]);
    }

    #[test]
    fn what_init_leaves_out_is_filled_in() {
        let of = |asked: &InitBody, known| init_of(asked, known);
        let three = of(&InitBody::default(), 3).unwrap();
        assert_eq!(three.nodes, 3);
        assert_eq!(three.config, ClusterConfig::default());
        let one = of(&InitBody::default(), 1).unwrap();
        assert_eq!((one.config.replicas, one.config.read_quorum), (1, 1));
        let five = InitBody {
            n: Some(5.into()),
            ..InitBody::default()
        };
        assert_eq!(of(&five, 5).unwrap().config.write_quorum, 3);
        assert_eq!(
            of(&five, 3).unwrap_err(),
            "n is 5, but the ring would have 3 node(s): start more nodes first, or choose a \
             smaller n"
        );
        let odd = InitBody {
            partition_count: Some(100),
            ..InitBody::default()
        };
        assert!(of(&odd, 3).unwrap_err().contains("power of two"));
    }
}

//! What a node knows of its cluster: one immutable value, replaced when anything changes.
//!
//! The data path reads nothing else about the cluster. Two kinds of truth stand side by side and
//! are never mixed: `members` and `topology` come from Raft and decide where data lives; `peers`
//! comes from gossip and only says whom it is worth asking right now.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mds_raft::Chain;
use mds_raft::state::{
    Access, Blocker, ClusterState, GOES_OVER, Obstacle, PlannedChange, REMOVED, RequestFate,
    start_number_used,
};
pub use mds_raft::state::{MemberStage, MemberView};
use mds_types::database::DatabaseCount;
use mds_types::{
    ClusterConfig, ClusterId, Epoch, EpochFloors, EvictionPolicy, FeatureLevel, MemberInfo, NodeId,
    RequestId, Ring, RingStage, Rings, Topology, TopologyVersion,
};
use serde::{Deserialize, Serialize};

/// Everything a node knows of its cluster.
#[derive(Clone, PartialEq, Debug)]
pub struct ClusterView {
    /// This node.
    pub me: NodeId,
    /// This node's own addresses and placement wishes.
    pub my_info: MemberInfo,
    /// This start of this node: grows with each start of the data directory.
    pub my_boot: u64,
    /// How this node stands towards the cluster.
    pub standing: MemberState,
    /// The cluster, or [`ClusterId::NONE`] before this node is part of one.
    pub cluster: ClusterId,
    /// The clusters that it has taken the place of by `reform`.
    pub former_clusters: Vec<ClusterId>,
    /// Whether a member has ever left it, or was removed or given up.
    pub has_lost_members: bool,
    /// The ring changes that have excluded so many members that records may have been lost.
    pub lossy_changes: u64,
    /// The keyspace of requests that name none, if one is chosen.
    pub default_keyspace: Option<crate::state::DefaultKeyspace>,
    /// See [`ClusterState::declarations`].
    pub declarations: Arc<crate::state::Declarations>,
    /// See [`ClusterState::redis_replicas`].
    pub redis_replicas: crate::state::RedisReplicas,
    /// The agreed configuration, once the cluster is born and this node has learnt it.
    pub config: Option<ClusterConfig>,
    /// The epoch, as this node last heard.
    pub epoch: Epoch,
    /// The present ring. Version 0 with no members until it is formed.
    pub topology: Arc<Topology>,
    /// The present ring and the next one, and how far the change is.
    pub rings: Arc<Rings>,
    /// What ties epochs to versions.
    pub floors: Arc<EpochFloors>,
    /// What all members know, so that it may be used.
    pub level: FeatureLevel,
    /// The users and their rules, as text.
    pub access: Arc<Access>,
    /// Bytes that databases may hold, by their numbers: these are caches.
    pub bounds: BTreeMap<u8, u64>,
    /// Those of them that evict only keys with a TTL.
    pub volatile_databases: BTreeSet<u8>,
    /// The size limits that refuse writes and evict nothing, in bytes.
    pub size_caps: BTreeMap<u8, u64>,
    /// How many databases there are.
    pub databases: DatabaseCount,
    /// The cluster's settings.
    pub settings: crate::state::Settings,
    /// The keyspaces that are closed to clients while they are loaded.
    pub load: Option<crate::state::Load>,
    /// The load closes only the keys with one of these prefixes. Empty if it closes all.
    pub load_prefixes: Vec<Vec<u8>>,
    /// The last successful backup.
    pub last_backup: Option<crate::state::LastBackup>,
    /// The continuous backups, by location.
    pub followers: BTreeMap<String, crate::state::Follower>,
    /// The repairs of damaged stores.
    pub repairs: crate::state::Repairs,
    /// The change of the ring, and whom it waits for.
    pub transition: TransitionView,
    /// The change that this node begins once it is [approved](crate::AdminRequest::Approve).
    pub due_change: Option<crate::state::RingChange>,
    /// Members, by Raft.
    pub members: BTreeMap<NodeId, MemberView>,
    /// Other nodes, by gossip. A member that is absent here was never heard of since this start.
    pub peers: BTreeMap<NodeId, PeerView>,
    /// Raft, as seen from here.
    pub raft: RaftStatus,
}

/// How far a change of the ring is, for people and operators.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TransitionView {
    /// The version of the rings that this was taken at.
    pub version: TopologyVersion,
    /// `Stable`: none is under way.
    pub stage: RingStage,
    /// Who asked for the one under way.
    pub request: Option<RequestId>,
    /// What it does, in words.
    pub change: String,
    /// The members that it waits for, or that the stable ring waits for until it is settled.
    pub blocked_by: Vec<Blocker>,
    /// Members that it waits for no more.
    pub excluded: Vec<NodeId>,
    /// The latest requests and what became of them, the newest last.
    pub requests: Vec<(RequestId, RequestFate)>,
}

/// How this node stands towards its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// Not part of a cluster: `mydatastore init` has not been run, or no member was found yet.
    Unborn,
    /// Part of a cluster, but this start has not been acknowledged by it yet. Serves nothing.
    Joining,
    /// A member whose cluster is below [`FeatureLevel::FLOOR`]. It runs gossip and Raft, and serves
    /// nothing until the level has risen.
    AwaitingUpgrade,
    /// A member that holds no data: it coordinates requests, but is no replica.
    Waiting,
    /// A member on the ring: serves everything.
    Active,
    /// Refused by the cluster for good, with the reason: a cloned or restored directory, a foreign
    /// cluster. The process must stop serving.
    Refused(String),
}

impl MemberState {
    /// Whether it is refused because the cluster has removed it: then, and only then, may another
    /// node begin in its place.
    pub fn is_removed(&self) -> bool {
        matches!(self, MemberState::Refused(reason) if reason == REMOVED)
    }

    /// Whether it is refused because the cluster has seen a later start of its directory.
    pub fn is_outdated_copy(&self, boot: u64) -> bool {
        matches!(self, MemberState::Refused(reason) if *reason == start_number_used(boot))
    }

    /// Whether this start is over because the node goes over into a cluster that is formed anew:
    /// then it is to be started again, on the same directory.
    pub fn goes_over(&self) -> bool {
        matches!(self, MemberState::Refused(reason) if reason == GOES_OVER)
    }
}

/// Another node, as gossip last heard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct PeerView {
    /// Whether gossip holds it for alive.
    pub alive: bool,
    /// Its start, as it says.
    pub boot: u64,
    /// The cluster it says it is part of.
    pub cluster: ClusterId,
    /// What it says of itself.
    pub info: MemberInfo,
}

/// What this node is in Raft.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftRole {
    /// No Raft yet.
    #[default]
    None,
    /// Receives the log, has no vote.
    Learner,
    /// Follows a leader.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

/// Raft, as seen from this node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RaftStatus {
    /// This node's role.
    pub role: RaftRole,
    /// The leader it knows of.
    pub leader: Option<NodeId>,
    /// Its term.
    pub term: u64,
    /// Index of the last entry it applied.
    pub applied: u64,
    /// Over all entries up to that one: the same on every node that has applied as many. None
    /// before the first entry, and behind a snapshot of a version that did not keep it.
    pub chain: Option<Chain>,
    /// Whether the leader has another chain at the same index.
    pub has_diverged: bool,
    /// Voters.
    pub voters: Vec<NodeId>,
}

impl TransitionView {
    /// What an agreed state says of it.
    pub fn of(state: &ClusterState) -> TransitionView {
        let open = state.transition.as_ref();
        let requests = state.requests.iter();
        TransitionView {
            version: state.topology.version,
            stage: open.map_or(RingStage::Stable, |open| open.stage),
            request: open.map(|open| open.request),
            change: open.map_or_else(String::new, |open| open.change.to_string()),
            blocked_by: state.blocked_by(),
            excluded: open.map_or_else(Vec::new, |open| open.excluded.iter().copied().collect()),
            requests: requests.map(|known| (known.request, known.fate)).collect(),
        }
    }
}

impl ClusterView {
    /// The ring that a change would lead to.
    ///
    /// # Errors
    /// Why the change is not possible.
    pub fn ring_after(&self, planned: &PlannedChange) -> Result<Ring, String> {
        let mut state = ClusterState {
            config: self.config.clone(),
            topology: Topology::clone(&self.topology),
            members: self.members.clone(),
            level: self.level,
            ..ClusterState::default()
        };
        state.past.lost = self.rings.lost.clone().unwrap_or_default();
        let (topology, config) = state.next_ring(planned)?;
        Ok(Ring {
            topology: Arc::new(topology),
            config,
        })
    }

    /// As [`ClusterView::limit_of`], including a limit that evicts nothing.
    pub fn limit_or_cap_of(&self, database: u8) -> Option<(u64, EvictionPolicy)> {
        let cap = self.size_caps.get(&database);
        cap.map(|bytes| (*bytes, EvictionPolicy::NoEviction))
            .or(self.limit_of(database))
    }

    /// The size limit of a database in bytes and its policy, if it evicts keys.
    pub fn limit_of(&self, database: u8) -> Option<(u64, EvictionPolicy)> {
        let policy = if self.volatile_databases.contains(&database) {
            EvictionPolicy::Volatile
        } else {
            EvictionPolicy::AllKeys
        };
        Some((*self.bounds.get(&database)?, policy))
    }

    /// Whether this node cannot serve until an administrator runs `level release`.
    pub fn is_held_below_floor(&self) -> bool {
        self.standing == MemberState::AwaitingUpgrade && self.access.holds_level()
    }

    /// The live nodes of the ring, but no more than a key has replicas.
    pub fn live_copies(&self) -> usize {
        let ring = self.topology.members.iter();
        let alive = ring.filter(|member| self.is_alive(member.node)).count();
        let replicas = self.config.as_ref().map_or(0, |config| config.replicas);
        alive.min(replicas.into())
    }

    /// Why this node is [`MemberState::AwaitingUpgrade`], and what to do.
    pub fn upgrade_obstacle(&self) -> String {
        let remedy = if self.access.holds_level() {
            "The level is held: run `mydatastore level release`, which ends the chance to roll back"
        } else {
            "The level rises when all members are up, run 0.6.0 or later, and have no lower \
             feature_level_max. Replace or remove a member that cannot return. To upgrade under \
             load, run 0.6.0 on all nodes first"
        };
        format!(
            "the cluster is at feature level {}, and this release serves only from level {} on. \
             {remedy}",
            self.level,
            FeatureLevel::FLOOR
        )
    }

    /// Why a member's damaged store cannot be repaired now, by the time of the latest epoch.
    pub fn repair_obstacle(&self, member: NodeId) -> Option<Obstacle> {
        let now_ms = self.floors.latest().physical_us() / 1_000;
        self.repairs.obstacle(member, &self.rings, now_ms)
    }

    /// A node that is part of nothing yet.
    pub fn unborn(me: NodeId, my_info: MemberInfo, my_boot: u64) -> ClusterView {
        ClusterView {
            me,
            my_info,
            my_boot,
            standing: MemberState::Unborn,
            cluster: ClusterId::NONE,
            config: None,
            epoch: Epoch(0),
            topology: Arc::new(Topology::default()),
            rings: Arc::default(),
            floors: Arc::default(),
            level: FeatureLevel::default(),
            access: Arc::default(),
            bounds: BTreeMap::new(),
            volatile_databases: BTreeSet::new(),
            size_caps: BTreeMap::new(),
            databases: DatabaseCount::BASE,
            former_clusters: Vec::new(),
            has_lost_members: false,
            lossy_changes: 0,
            default_keyspace: None,
            declarations: Arc::default(),
            redis_replicas: Default::default(),
            settings: crate::state::Settings::default(),
            load: None,
            load_prefixes: Vec::new(),
            last_backup: None,
            followers: BTreeMap::new(),
            repairs: crate::state::Repairs::default(),
            transition: TransitionView::default(),
            due_change: None,
            members: BTreeMap::new(),
            peers: BTreeMap::new(),
            raft: RaftStatus::default(),
        }
    }

    /// The other members that may serve clients. Those that have left the ring and are down do not.
    pub fn other_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.members.iter().filter(|(node, member)| {
            **node != self.me && (member.stage != MemberStage::Left || self.is_alive(**node))
        });
        members.map(|(node, _)| *node)
    }

    /// How to reach a node: what it last said by gossip, else what Raft remembers.
    pub fn info(&self, node: NodeId) -> Option<&MemberInfo> {
        if node == self.me {
            return Some(&self.my_info);
        }
        let peer = self.peers.get(&node).map(|peer| &peer.info);
        peer.or_else(|| self.members.get(&node).map(|member| &member.info))
    }

    /// The region of a node: by the ring, or by its setting if the ring has none for it. Empty if
    /// it has neither.
    pub fn region_of(&self, node: NodeId) -> &str {
        let by_setting = || self.info(node).map_or("", |info| &info.region);
        self.rings.region_of(node).unwrap_or_else(by_setting)
    }

    /// How many replicas have the result of a vote on a key, at least: a majority of them, and W.
    pub fn replicas_of_vote(&self) -> u8 {
        self.config.as_ref().map_or(0, |config| {
            let majority = config.replicas / 2 + 1;
            majority.max(config.write_quorum.min(config.replicas))
        })
    }

    /// Whether gossip holds a node for alive. A node always holds itself for alive.
    pub fn is_alive(&self, node: NodeId) -> bool {
        node == self.me || self.peers.get(&node).is_some_and(|peer| peer.alive)
    }
}

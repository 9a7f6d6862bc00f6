//! What the cluster agrees on: the state machine that Raft's log drives.
//!
//! Small, pure, and the same on every node: no clock, no randomness, no I/O. Whoever is a member,
//! which data directory and which start of it, the ring and how it changes (`transition`), the
//! epoch and its floor. A command that may not be carried out is answered with a reason and changes
//! nothing.
//!
//! **Invariants** (tested)
//!
//! 1. A cluster is born once: the first [`Command::Born`] counts, later ones change nothing. What
//!    becomes of the state when the cluster is formed anew from what is left of it, says `past`.
//! 2. A member's start number only grows, and one start number belongs to one nonce: of two copies
//!    of a data directory at most one is the member.
//! 3. The epoch, its floor and the topology version only grow.
//! 4. A directory that was removed does not become a member again.
//! 5. The level of features only grows.
//!
//! Encodings are positional: commands are added at the end, and a state of an older format stays
//! readable (`encoding`).

mod access;
mod backup;
mod change;
mod command;
mod databases;
mod declarations;
mod encoding;
mod first_options;
mod follower;
pub mod levels;
mod limit_origins;
mod limits;
mod load;
mod member;
mod past;
mod redis_replicas;
mod regions;
mod repair;
mod settings;
#[cfg(test)]
mod tests;
mod transition;
mod user_origins;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mds_disk::datadir::KEEP;
use mds_types::database::DatabaseCount;
use mds_types::limits::{MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX};
use mds_types::{
    ClusterConfig, ClusterId, Epoch, EpochFloors, FeatureLevel, Hlc, IncarnationId, MemberInfo,
    NodeId, Ring, RingStage, Rings, Topology, TopologyMember, TopologyVersion, planted,
};
use serde::{Deserialize, Serialize};

pub use access::{
    Access, LEVEL_HOLD_USER, USER_BYTES_MAX, USER_CHANGED, USER_NAME_BYTES_MAX, USERS_MAX,
};
pub use backup::LastBackup;
pub use command::{Command, NewMember, PlannedChange, Response, RingChange};
pub use databases::MoreDatabases;
pub use declarations::{Declaration, Declarations};
pub use encoding::{StateDecodeError, encoded};
pub use first_options::{FirstOption, FirstSetting};
pub use follower::Follower;
pub use limit_origins::{
    ConfigureLimits, EditedLimits, Limit, LimitEdit, LimitOrigins, do_most_evict,
};
pub use load::{LOAD_CHANGED, LOAD_NOTE_BYTES_MAX, Load};
pub use mds_types::Quorums;
pub use member::{MemberStage, MemberView};
pub use past::{EPOCHS_SKIPPED, FORMER_MAX, Past};
pub use redis_replicas::{RedisLink, RedisReplicas};
pub use regions::check_first_regions;
pub use repair::{
    Damage, Grant, Obstacle, REPAIR_INTERVAL_MS, Repair, RepairStage, Repairs, StoreReport,
};
pub use settings::{DefaultKeyspace, EventSetting, Settings};
pub use transition::{
    Blocker, REMOVED_MAX, REQUESTS_MAX, RequestFate, RequestRecord, Transition, WaitsFor,
};
pub use user_origins::{InForce, UserOrigins, UserPart};

/// The epoch a cluster is born in.
pub const FIRST_EPOCH: Epoch = Epoch(1);

/// The agreed state.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterState {
    /// [`ClusterId::NONE`] until the cluster is born.
    pub cluster: ClusterId,
    /// Agreed at birth.
    pub config: Option<ClusterConfig>,
    /// Zero until the cluster is born.
    pub epoch: Epoch,
    /// The ring.
    pub topology: Topology,
    /// Everyone who belongs to the cluster.
    pub members: BTreeMap<NodeId, MemberView>,
    /// The floors of the latest epochs.
    pub floors: EpochFloors,
    /// Data messages of senders that know less than this version are refused.
    pub accepted_from: TopologyVersion,
    /// The change of the ring under way.
    pub transition: Option<Transition>,
    /// The version of the ring that each member has acknowledged.
    pub acked: BTreeMap<NodeId, TopologyVersion>,
    /// Directories that may not come back, the latest last.
    pub removed: Vec<IncarnationId>,
    /// The latest requests, the newest last.
    pub requests: Vec<RequestRecord>,
    /// What is remembered of the clusters in whose place this one stands. Encoded behind the
    /// others, if there is anything.
    #[serde(skip)]
    pub past: Past,
    /// What all members know, so that it may be used. Encoded behind the others, if it is not 0.
    #[serde(skip)]
    pub level: FeatureLevel,
    /// Who may log in. Encoded behind the others, if there is anything.
    #[serde(skip)]
    pub access: Access,
    /// Bytes that databases may hold, by their numbers. Encoded behind the others, if there are
    /// any.
    #[serde(skip)]
    pub bounds: BTreeMap<u8, u64>,
    /// Those of them that evict only keys with a TTL. Encoded behind the others, if there are any.
    #[serde(skip)]
    pub volatile_databases: BTreeSet<u8>,
    /// The cluster's settings. Encoded behind the others, if there are any.
    #[serde(skip)]
    pub settings: Settings,
    /// The keyspaces that are being loaded. Encoded behind the others, if there are any.
    #[serde(skip)]
    pub load: Option<Load>,
    /// The load closes only the keys with one of these prefixes. Empty if it closes all.
    #[serde(skip)]
    pub load_prefixes: Vec<Vec<u8>>,
    /// The last successful backup. Encoded behind the others, if there is one.
    #[serde(skip)]
    pub last_backup: Option<LastBackup>,
    /// The repairs of damaged stores. Encoded behind the others, if there are any.
    #[serde(skip)]
    pub repairs: Repairs,
    /// The continuous backups, by location. Encoded behind the others, if there are any.
    #[serde(skip)]
    pub followers: BTreeMap<String, Follower>,
    /// How often since feature level 15 a ring change has excluded so many members that records may
    /// have been lost. Encoded behind the others, if it is not 0.
    #[serde(skip)]
    pub lossy_changes: u64,
    /// `None` until it is chosen. Encoded behind the others, if it is.
    #[serde(skip)]
    pub default_keyspace: Option<DefaultKeyspace>,
    /// The Redis replicas. Encoded behind the others, if there is anything.
    #[serde(skip)]
    pub redis_replicas: RedisReplicas,
    /// The size limits that refuse writes. No database is in `bounds` too. Encoded behind the
    /// others, if there are any.
    #[serde(skip)]
    pub size_caps: BTreeMap<u8, u64>,
    /// How many databases there are. Encoded behind the others, if there are more than 16.
    #[serde(skip)]
    pub databases: DatabaseCount,
    /// What the members' configurations have set. Encoded behind the others, if there is anything.
    #[serde(skip)]
    pub declarations: Declarations,
}

impl ClusterState {
    /// Carries a command out.
    pub fn apply(&mut self, command: &Command) -> Response {
        match command {
            Command::Born {
                cluster,
                config,
                members,
            } => self.born(*cluster, config, members),
            _ if self.cluster.is_none() => {
                Response::NotYet("the cluster is not initialized yet".to_owned())
            }
            Command::AddMember { member } => self.add_member(member),
            Command::Announce {
                member,
                boot,
                nonce,
                earlier,
            } => self.announce(member, *boot, *nonce, earlier),
            Command::AdvanceEpoch { to } => self.advance_epoch(*to, Hlc(0)),
            Command::AdvanceEpochWithFloor { to, floor } => self.advance_epoch(*to, *floor),
            Command::BeginTransition { request, change } => {
                self.begin_transition(*request, &change.clone().into())
            }
            Command::BeginPlanned(request, planned) => self.begin_transition(*request, planned),
            Command::Ack { member, version } => self.ack(*member, *version),
            Command::Ready { member, version } => self.ready(*member, *version),
            Command::StepTransition { from, floor } => self.step_transition(*from, *floor),
            Command::AbortTransition { request } => self.abort_transition(*request),
            Command::Exclude {
                request,
                node,
                forced,
            } => self.exclude(*request, *node, *forced),
            Command::RemoveMember { node } => self.remove_member(*node),
            Command::RaiseLevel { to } => {
                let knows_users = |level| level >= levels::USERS;
                if !knows_users(self.level) && knows_users(*to) && self.is_newborn() {
                    self.access.is_guarded = true;
                }
                self.level = self.level.max(*to);
                Response::Done
            }
            Command::SetBound {
                database,
                bytes_max,
            } => self.command_bound(*database, *bytes_max),
            Command::SetEviction {
                database,
                bytes_max,
                policy,
            } => self.set_eviction(*database, *bytes_max, *policy),
            Command::SetLoad { was, becomes } => self.set_load(was.as_ref(), becomes.as_ref()),
            Command::BeginPrefixLoad(load, prefixes) => self.begin_prefix_load(load, prefixes),
            Command::NoteBackup(backup) => self.note_backup(backup),
            Command::NoteFollower(report) => self.note_follower(report),
            Command::ForgetFollower(location) => {
                self.followers.remove(location);
                Response::Done
            }
            Command::ReportStore {
                member,
                boot,
                report,
            } => self.report_store(*member, *boot, report),
            Command::WithdrawDamage { member, boot } => self.withdraw_damage(*member, *boot),
            Command::GrantRepair { member, at_ms } => self.grant_repair(*member, *at_ms),
            Command::MergeSettings(change) => self.merge_settings(change),
            Command::SetDefaultKeyspace { chosen, replaces } => {
                self.set_default_keyspace(*chosen, *replaces)
            }
            Command::Declare(values, in_force) => self.declare(values, in_force),
            Command::ConfigureLimits(configure) => self.configure_limits(*configure),
            Command::ProposeOptions(proposals) => self.take_first_options(proposals),
            Command::AddDatabases(wanted) => self.add_databases(*wanted),
            Command::AdmitRedisReplica(link) => self.redis_replicas.admit(link),
            Command::NoteReplacement(epoch) => self.redis_replicas.note_replacement(*epoch),
            Command::SetUser { name, was, becomes } => {
                self.set_user(name, was.as_deref(), becomes.as_deref())
            }
        }
    }

    /// The rings, as the data path goes by them.
    pub fn rings(&self) -> Rings {
        let ring = |topology: &Topology, config: &ClusterConfig| Ring {
            topology: Arc::new(topology.clone()),
            config: config.clone(),
        };
        let Some(config) = &self.config else {
            return Rings::default();
        };
        let open = self.transition.as_ref();
        Rings {
            version: self.topology.version,
            accepted_from: self.accepted_from,
            stage: open.map_or(RingStage::Stable, |open| open.stage),
            current: ring(&self.topology, config),
            next: open.map(|open| ring(&open.topology, &open.config)),
            first_epoch: open.and_then(|open| open.first_epoch),
            excluded: open.map(|open| open.excluded.clone()).unwrap_or_default(),
            settled: self.is_settled(),
            lost: (!self.past.is_empty()).then(|| self.past.lost.clone()),
        }
    }

    /// Whether a node was removed for good.
    pub fn is_removed(&self, node: NodeId) -> bool {
        !self.members.contains_key(&node) && self.removed.iter().any(|gone| gone.node_id() == node)
    }

    fn born(
        &mut self,
        cluster: ClusterId,
        config: &ClusterConfig,
        members: &[NewMember],
    ) -> Response {
        if self.cluster == cluster && !cluster.is_none() {
            return Response::Done;
        }
        if !self.cluster.is_none() {
            return Response::Refused(format!("cluster {} already exists", self.cluster));
        }
        if let Err(reason) = check_birth(cluster, config, members) {
            return Response::Refused(reason);
        }
        self.cluster = cluster;
        self.config = Some(config.clone());
        self.epoch = FIRST_EPOCH;
        self.floors.begin(FIRST_EPOCH, Hlc(0));
        self.members = members
            .iter()
            .map(|member| {
                (
                    member.incarnation.node_id(),
                    not_started(member, MemberStage::Active),
                )
            })
            .collect();
        let ring = self
            .members
            .iter()
            .map(|(node, member)| TopologyMember::of(*node, &member.info));
        self.topology = Topology {
            version: TopologyVersion(1),
            members: ring.collect(),
        };
        Response::Done
    }

    /// Takes a node up as a member that waits for a place on the ring.
    pub fn add_member(&mut self, member: &NewMember) -> Response {
        let node = member.incarnation.node_id();
        if let Some(known) = self.members.get(&node) {
            return same_directory(known, member);
        }
        if self.removed.contains(&member.incarnation) {
            return Response::Refused(REMOVED.to_owned());
        }
        if self.members.len() >= MEMBERS_MAX {
            return Response::Refused(format!("the limit is {MEMBERS_MAX} members"));
        }
        if let Err(reason) = check_info(&member.info) {
            return Response::Refused(reason);
        }
        planted!(FreshOnRing => {
            self.topology.version.0 += 1;
            self.topology.members.push(TopologyMember::of(node, &member.info));
        });
        let stage = planted!(FreshOnRing => MemberStage::Active, else MemberStage::Waiting);
        self.members.insert(node, not_started(member, stage));
        Response::Done
    }

    fn announce(&mut self, member: &NewMember, boot: u64, nonce: u64, earlier: &[u64]) -> Response {
        let Some(known) = self.members.get_mut(&member.incarnation.node_id()) else {
            if self.removed.contains(&member.incarnation) {
                return Response::Refused(REMOVED.to_owned());
            }
            return Response::NotYet("the node is not a member yet".to_owned());
        };
        if let refused @ Response::Refused(_) = same_directory(known, member) {
            return refused;
        }
        if let Err(reason) = check_info(&member.info) {
            return Response::Refused(reason);
        }
        if boot == known.boot && nonce == known.boot_nonce {
            return Response::Done;
        }
        if !follows(known.boot, known.boot_nonce, boot, earlier) && !planted!(CopyAccepted) {
            return Response::Refused(start_number_used(boot));
        }
        known.boot = boot;
        known.boot_nonce = nonce;
        known.info = member.info.clone();
        Response::Done
    }

    fn advance_epoch(&mut self, to: Epoch, floor: Hlc) -> Response {
        if to <= self.epoch {
            return Response::Refused(format!("epoch {to} is not after epoch {}", self.epoch));
        }
        if to.0 != self.epoch.0 + 1 {
            return Response::Refused(format!("epoch {to} does not follow epoch {}", self.epoch));
        }
        self.epoch = to;
        self.floors.begin(to, floor);
        Response::Done
    }
}

/// What a node is told that was removed.
pub const REMOVED: &str = "this node was removed from the cluster and may not come back, \
     because the others have gone on without it. Start it with an empty directory: it joins as a \
     new member";

/// What a node that is left says when it goes over into the cluster that is formed anew: it begins
/// again, in the same directory.
pub const GOES_OVER: &str =
    "a new cluster is being formed from the surviving nodes: this node restarts as a member of it";

/// What a node is told whose start number has been used by another start.
pub fn start_number_used(boot: u64) -> String {
    format!(
        "this data directory is a copy or was restored from a backup: start number {boot} has \
         already been used, or a later start is missing from it. {KEEP}"
    )
}

/// Whether a start may take the place of the one that is agreed on: it counts further, and its
/// directory remembers that one.
pub fn follows(known_boot: u64, known_nonce: u64, boot: u64, earlier: &[u64]) -> bool {
    boot > known_boot && (known_boot == 0 || earlier.contains(&known_nonce))
}

fn not_started(member: &NewMember, stage: MemberStage) -> MemberView {
    MemberView {
        incarnation: member.incarnation,
        boot: 0,
        boot_nonce: 0,
        info: member.info.clone(),
        stage,
    }
}

fn same_directory(known: &MemberView, member: &NewMember) -> Response {
    if known.incarnation == member.incarnation {
        Response::Done
    } else {
        Response::Refused("another data directory has the same node id".to_owned())
    }
}

fn check_birth(
    cluster: ClusterId,
    config: &ClusterConfig,
    members: &[NewMember],
) -> Result<(), String> {
    if cluster.is_none() {
        return Err("a cluster cannot be initialized without an id".to_owned());
    }
    config.validate().map_err(|error| error.to_string())?;
    if members.is_empty() || members.len() > MEMBERS_MAX {
        return Err(format!("a new cluster needs 1 to {MEMBERS_MAX} members"));
    }
    let nodes: std::collections::BTreeSet<NodeId> = members
        .iter()
        .map(|member| member.incarnation.node_id())
        .collect();
    if nodes.len() != members.len() || nodes.contains(&NodeId(0)) {
        return Err("the initial members are not distinct nodes".to_owned());
    }
    check_first_regions(config, members)?;
    members
        .iter()
        .try_for_each(|member| check_info(&member.info))
}

/// Whether a node's words about itself are short enough to be kept by everybody.
///
/// # Errors
/// Says which one is too long.
pub fn check_info(info: &MemberInfo) -> Result<(), String> {
    let texts = [
        ("name", &info.name),
        ("peer address", &info.peer_addr),
        ("RESP address", &info.resp_addr),
        ("HTTP address", &info.http_addr),
        ("region", &info.region),
        ("zone", &info.zone),
    ];
    for (what, text) in texts {
        if text.len() > MEMBER_TEXT_BYTES_MAX {
            return Err(format!(
                "the node's {what} has {} bytes: at most {MEMBER_TEXT_BYTES_MAX} are allowed",
                text.len()
            ));
        }
    }
    Ok(())
}

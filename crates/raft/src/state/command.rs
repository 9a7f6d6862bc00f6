//! The entries of Raft's log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mds_types::{
    ClusterConfig, ClusterId, Epoch, FeatureLevel, Hlc, IncarnationId, MemberInfo, NodeId, Quorums,
    RequestId, TopologyVersion,
};
use serde::{Deserialize, Serialize};

use super::{Follower, LastBackup, Load};

/// A data directory and what its node says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewMember {
    /// The directory; the node id is cut from it.
    pub incarnation: IncarnationId,
    /// Addresses, zone, weight.
    pub info: MemberInfo,
}

/// A change of the ring: any number of nodes come and go at once. Replacing a node is one joining
/// while the other leaves or is removed as dead.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RingChange {
    /// Waiting members that come onto the ring, with the weight they ask for.
    pub join: BTreeSet<NodeId>,
    /// Members that hand over what they hold, and leave the ring.
    pub leave: BTreeSet<NodeId>,
    /// Members that are taken for dead for good: nobody waits for them, and they may not come back.
    pub remove_dead: BTreeSet<NodeId>,
    /// New weights, of members that stay or join.
    pub reweigh: BTreeMap<NodeId, u32>,
    /// N, R and W from now on.
    pub quorums: Option<Quorums>,
    /// Remove the dead even where data may be lost with them.
    pub forced: bool,
}

impl RingChange {
    /// Whether it asks for nothing.
    pub fn is_empty(&self) -> bool {
        self.join.is_empty()
            && self.leave.is_empty()
            && self.remove_dead.is_empty()
            && self.reweigh.is_empty()
            && self.quorums.is_none()
    }
}

/// A ring change with the parts that need feature level 16.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PlannedChange {
    /// The members, weights and quorums.
    pub change: RingChange,
    /// Whether each member gets the zone of its setting.
    pub rezones: bool,
    /// The change is refused unless the ring has this version.
    pub ring_version: Option<TopologyVersion>,
}

impl From<RingChange> for PlannedChange {
    fn from(change: RingChange) -> PlannedChange {
        PlannedChange {
            change,
            ..PlannedChange::default()
        }
    }
}

/// What people are told of a change of the zones.
const REZONE: &str = "apply the zone settings";

/// The only change that is under way without naming anything is that of the zones.
impl fmt::Display for RingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str(REZONE);
        }
        let mut separator = "";
        for (what, nodes) in [
            ("join", &self.join),
            ("leave", &self.leave),
            ("remove", &self.remove_dead),
        ] {
            for node in nodes {
                write!(f, "{separator}{what} {node}")?;
                separator = ", ";
            }
        }
        for (node, weight) in &self.reweigh {
            write!(f, "{separator}weigh {node} {weight}")?;
            separator = ", ";
        }
        if let Some(quorums) = &self.quorums {
            write!(f, "{separator}{quorums}")?;
        }
        Ok(())
    }
}

/// An entry of Raft's log. New commands are added at the end: the position is the encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Forms the ring of all `members`, version 1.
    Born {
        /// The identity drawn at `init`.
        cluster: ClusterId,
        /// Agreed for the cluster's life, but for N, R and W.
        config: ClusterConfig,
        /// The first members.
        members: Vec<NewMember>,
    },
    /// Makes a node a member that waits for a ring change. A known member stays as it is.
    AddMember {
        /// The node.
        member: NewMember,
    },
    /// A member has started.
    Announce {
        /// Its directory and what it says of itself from now on.
        member: NewMember,
        /// The directory's start number.
        boot: u64,
        /// Drawn at that start.
        nonce: u64,
        /// Drawn at the directory's starts before it. A directory that does not remember the start
        /// which the cluster acknowledged last is not the one that was started then.
        earlier: Vec<u64>,
    },
    /// Raises the epoch and leaves its floor at that of the epoch before. Only in old logs.
    AdvanceEpoch {
        /// To this; only one more than the present epoch is accepted.
        to: Epoch,
    },
    /// Raises the epoch.
    AdvanceEpochWithFloor {
        /// To this; only one more than the present epoch is accepted.
        to: Epoch,
        /// Its floor; raised to that of the epoch before if it is smaller.
        floor: Hlc,
    },
    /// Begins a change of the ring, once everybody has acknowledged the present one.
    BeginTransition {
        /// Names it: repeated, it is the same change.
        request: RequestId,
        /// What is to change.
        change: RingChange,
    },
    /// A member's requests begun under older versions have ended, and it will remember this
    /// version.
    Ack {
        /// The member.
        member: NodeId,
        /// The topology version.
        version: TopologyVersion,
    },
    /// A member of the next ring holds what it gains, verified.
    Ready {
        /// The member.
        member: NodeId,
        /// The topology version that it verified under.
        version: TopologyVersion,
    },
    /// Enters the next stage, if its conditions are met.
    StepTransition {
        /// The topology version of the stage to leave.
        from: TopologyVersion,
        /// The floor of the epoch that the step may begin.
        floor: Hlc,
    },
    /// Calls a change off.
    AbortTransition {
        /// The change.
        request: RequestId,
    },
    /// Waits for a member no more, during a change.
    Exclude {
        /// The change.
        request: RequestId,
        /// The member.
        node: NodeId,
        /// Whether to do so even where data may be lost with the member.
        forced: bool,
    },
    /// Strikes out a member that is on no ring, for good.
    RemoveMember {
        /// The member.
        node: NodeId,
    },
    /// All members know the features of this level: they are in force from now on, and versions
    /// that do not know them take part no more.
    RaiseLevel {
        /// The level.
        to: FeatureLevel,
    },
    /// Replaces, makes or removes a user.
    SetUser {
        /// Its name.
        name: String,
        /// The line that described it; none: there was no such user.
        was: Option<String>,
        /// The line that describes it from now on; none: it is removed.
        becomes: Option<String>,
    },
    /// Gives a database a bound, or takes it away.
    SetBound {
        /// Its number.
        database: u8,
        /// What it may hold; none: all that is written.
        bytes_max: Option<u64>,
    },
    /// Begins, changes or ends the load.
    SetLoad {
        /// Its present state.
        was: Option<Load>,
        /// Its state from now on; none: it ends.
        becomes: Option<Load>,
    },
    /// Notes a successful backup.
    NoteBackup(LastBackup),
    /// A member reports on its store.
    ReportStore {
        /// The member.
        member: NodeId,
        /// Its start number. The report of an earlier start is refused.
        boot: u64,
        /// What it says.
        report: super::StoreReport,
    },
    /// Lets a member give up the partitions that it cannot read.
    GrantRepair {
        /// The member.
        member: NodeId,
        /// The time, in milliseconds since 1970.
        at_ms: u64,
    },
    /// Notes the report of a continuous backup.
    NoteFollower(Follower),
    /// Forgets the continuous backup with this location.
    ForgetFollower(String),
    /// Begins a load that closes only the keys with these prefixes.
    BeginPrefixLoad(Load, Vec<Vec<u8>>),
    /// Changes settings.
    MergeSettings(super::Settings),
    /// Sets the size limit of a database together with its policy.
    SetEviction {
        /// Its number.
        database: u8,
        /// Its limit.
        bytes_max: u64,
        /// The keys that it evicts.
        policy: mds_types::EvictionPolicy,
    },
    /// A member has found its whole store intact, and withdraws its report of damage.
    WithdrawDamage {
        /// The member.
        member: NodeId,
        /// Its start number. The evidence of an earlier start is refused.
        boot: u64,
    },
    /// Chooses the default keyspace.
    SetDefaultKeyspace {
        /// The keyspace.
        chosen: super::DefaultKeyspace,
        /// Whether it overrules an earlier choice.
        replaces: bool,
    },
    /// Lets a Redis replica get a copy, unless a load has replaced its data.
    AdmitRedisReplica(super::RedisLink),
    /// Notes that a load has replaced a database in this epoch.
    NoteReplacement(Epoch),
    /// As [`Command::BeginTransition`], for a planned change.
    BeginPlanned(RequestId, PlannedChange),
    /// Notes values that a member's configuration has set, and users that agree with it.
    Declare(Vec<super::Declaration>, Vec<super::InForce>),
    /// Raises the number of databases.
    AddDatabases(super::MoreDatabases),
    /// Changes the size limits of all databases as a member's options ask.
    ConfigureLimits(super::ConfigureLimits),
    /// Applies the options of a member of a new cluster, unless another member was first.
    ProposeOptions(Vec<super::FirstOption>),
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::Born {
                cluster, members, ..
            } => {
                write!(f, "init {cluster} with {} members", members.len())
            }
            Command::AddMember { member } => {
                write!(f, "add member {}", member.incarnation.node_id())
            }
            Command::Announce { member, boot, .. } => {
                write!(f, "record start {boot} of {}", member.incarnation.node_id())
            }
            Command::AdvanceEpoch { to } | Command::AdvanceEpochWithFloor { to, .. } => {
                write!(f, "begin epoch {to}")
            }
            Command::BeginTransition { change, .. } => write!(f, "change the ring: {change}"),
            Command::BeginPlanned(_, planned) => write!(f, "change the ring: {}", planned.change),
            Command::Ack { member, version } => {
                write!(f, "{member} acknowledges ring {version}")
            }
            Command::Ready { member, version } => {
                write!(f, "{member} is ready at {version}")
            }
            Command::StepTransition { from, .. } => {
                write!(f, "advance the ring change from {from}")
            }
            Command::AbortTransition { request } => write!(f, "abort ring change {request}"),
            Command::Exclude { node, .. } => write!(f, "exclude {node}"),
            Command::RemoveMember { node } => write!(f, "remove member {node}"),
            Command::RaiseLevel { to } => write!(f, "raise the feature level to {to}"),
            Command::SetBound {
                database,
                bytes_max,
            } => match bytes_max {
                Some(bytes) => write!(f, "limit database {database} to {bytes} bytes"),
                None => write!(f, "remove the size limit of database {database}"),
            },
            Command::SetEviction {
                database,
                bytes_max,
                policy,
            } => write!(
                f,
                "limit database {database} to {bytes_max} bytes with {policy}"
            ),
            Command::SetLoad { becomes, .. } => match becomes {
                Some(load) => write!(f, "close keyspaces for load {:016x}", load.id),
                None => write!(f, "end the load"),
            },
            Command::BeginPrefixLoad(load, _) => {
                write!(f, "close prefixes for load {:016x}", load.id)
            }
            Command::NoteBackup(backup) => write!(f, "note backup {}", backup.name.escape_debug()),
            Command::NoteFollower(it) => write!(f, "note the backup to {:?}", it.location),
            Command::ForgetFollower(location) => write!(f, "forget the backup to {location:?}"),
            Command::ReportStore { member, .. } => write!(f, "{member} reports on its store"),
            Command::WithdrawDamage { member, .. } => write!(f, "{member} has an intact store"),
            Command::GrantRepair { member, .. } => write!(f, "grant a repair to {member}"),
            Command::MergeSettings(_) => write!(f, "store the cluster's settings"),
            Command::SetDefaultKeyspace { chosen, .. } => write!(f, "default to {chosen:?}"),
            Command::Declare(values, _) => write!(f, "note {} configured values", values.len()),
            Command::ConfigureLimits(configure) => write!(f, "apply {:?}", configure.edit),
            Command::ProposeOptions(_) => write!(f, "propose the first options"),
            Command::AddDatabases(wanted) => write!(f, "have {} databases", wanted.count),
            Command::AdmitRedisReplica(link) => write!(f, "admit the replica {:?}", link.address),
            Command::NoteReplacement(epoch) => write!(f, "note a replacement in epoch {}", epoch.0),
            // What is kept of passwords is for no log.
            Command::SetUser { name, becomes, .. } => match becomes {
                Some(_) => write!(f, "set user `{}`", name.escape_debug()),
                None => write!(f, "remove user `{}`", name.escape_debug()),
            },
        }
    }
}

/// What a command came to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Response {
    /// Carried out, or nothing had to be done.
    Done,
    /// Not carried out, and it makes no sense to repeat it as it is.
    Refused(String),
    /// Not carried out now: something else has to happen first.
    NotYet(String),
}

//! A node's condition: the reasons why requests fail there although the process runs.
//!
//! Requests are refused by it, and `/ready`, `healthcheck`, `status`, the metrics and the log all
//! report it. Most [`Trouble`]s concern one node, which is then not ready. Some concern only a part
//! of the requests, or all nodes alike: they are reported, and the node stays ready
//! ([`Trouble::is_unfit`]). [`readiness`](super::readiness) computes the condition.

use std::fmt;

use mds_cluster::{ClusterView, MemberState};
use mds_protocol::clocks::WrongClock;
use mds_types::Epoch;

/// Something that makes requests fail here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// The node's threads are not under way yet.
    Starting,
    /// Part of no cluster.
    Unborn,
    /// The cluster has not acknowledged this start yet.
    Joining,
    /// The cluster's feature level is too low for this release, and what to do about it.
    AwaitingUpgrade(String),
    /// The cluster refuses this start for good, and why.
    Refused(String),
    /// This node has applied other entries of Raft's log than the leader.
    LogDiverged,
    /// Nothing is served any more, and why.
    Stopped(String),
    /// The node is told to stop.
    Stopping,
    /// The node's options conflict with the cluster's, so its ports stay closed.
    OptionsConflict,
    /// The store is not open yet.
    StoreClosed,
    /// The store reads and does not take everything, and why.
    StoreHindered(String),
    /// The disk is below its reserve.
    DiskLow {
        /// Its reserve, bytes.
        reserve_bytes: u64,
    },
    /// Syncs or reads have been slow for seconds. Other replicas take this node's roles.
    DiskSlow,
    /// A sync or a read does not end.
    DiskStalled,
    /// Reads of keys have kept failing for seconds.
    DiskUnreadable,
    /// The cluster has no ring yet, or this node has not heard of it.
    NoRing,
    /// Started again, the node knows an older ring than it had acknowledged.
    BehindItsWord,
    /// This node's clock disagrees with the other members'.
    ClockWrong(WrongClock),
    /// This node's clock is so far behind that the present epoch lies in its future.
    ClockBehind {
        /// How far, milliseconds.
        behind_ms: u64,
    },
    /// This node's clock was set back: its next stamps would lie in the future for all nodes.
    ClockSetBack {
        /// How far they lie ahead of it, milliseconds.
        ahead_ms: u64,
    },
    /// The clock's mark does not get durable, and without it nothing can be stamped.
    MarkNotDurable,
    /// The others have closed the epoch that this node stamps writes in.
    BehindInEpochs {
        /// The epoch here.
        here: Epoch,
        /// The latest that a peer is in.
        elsewhere: Epoch,
    },
    /// Too few replicas can be reached from here.
    NoQuorum(Unserved),
    /// The links that its quorums need keep failing, while those of most nodes do not.
    LinksUnstable,
    /// The thread that serves requests does not come round.
    Stuck {
        /// Since when, milliseconds.
        for_ms: u64,
    },
}

/// Partitions whose quorums cannot be met through this node, by the cluster's R and W.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unserved {
    /// Those that cannot be read.
    pub reads: u16,
    /// Those that cannot be written.
    pub writes: u16,
    /// All partitions.
    pub of: u16,
}

impl Unserved {
    pub(crate) fn are_most(self, partitions: u16) -> bool {
        u32::from(partitions) * 2 > u32::from(self.of)
    }

    pub(crate) fn is_worse_than(self, other: Unserved) -> bool {
        self.reads > other.reads || self.writes > other.writes
    }
}

impl Trouble {
    /// All kinds, as metrics name them.
    pub const KINDS: [&'static str; 25] = [
        "starting",
        "unborn",
        "joining",
        "awaiting_upgrade",
        "refused",
        "log_diverged",
        "stopped",
        "stopping",
        "options_conflict",
        "store_closed",
        "store_hindered",
        "disk_low",
        "disk_slow",
        "disk_stalled",
        "disk_unreadable",
        "no_ring",
        "behind_its_word",
        "clock_wrong",
        "clock_behind",
        "clock_set_back",
        "mark_not_durable",
        "behind_in_epochs",
        "no_quorum",
        "links_unstable",
        "stuck",
    ];

    /// Its kind, one of [`Trouble::KINDS`].
    pub fn kind(&self) -> &'static str {
        match self {
            Trouble::Starting => "starting",
            Trouble::Unborn => "unborn",
            Trouble::Joining => "joining",
            Trouble::AwaitingUpgrade(_) => "awaiting_upgrade",
            Trouble::Refused(_) => "refused",
            Trouble::LogDiverged => "log_diverged",
            Trouble::Stopped(_) => "stopped",
            Trouble::Stopping => "stopping",
            Trouble::OptionsConflict => "options_conflict",
            Trouble::StoreClosed => "store_closed",
            Trouble::StoreHindered(_) => "store_hindered",
            Trouble::DiskLow { .. } => "disk_low",
            Trouble::DiskSlow => "disk_slow",
            Trouble::DiskStalled => "disk_stalled",
            Trouble::DiskUnreadable => "disk_unreadable",
            Trouble::NoRing => "no_ring",
            Trouble::BehindItsWord => "behind_its_word",
            Trouble::ClockWrong(_) => "clock_wrong",
            Trouble::ClockBehind { .. } => "clock_behind",
            Trouble::ClockSetBack { .. } => "clock_set_back",
            Trouble::MarkNotDurable => "mark_not_durable",
            Trouble::BehindInEpochs { .. } => "behind_in_epochs",
            Trouble::NoQuorum(_) => "no_quorum",
            Trouble::LinksUnstable => "links_unstable",
            Trouble::Stuck { .. } => "stuck",
        }
    }

    /// Whether most requests are better sent elsewhere. Keys that lack replicas lack them at every
    /// node: a few of them take no node out of service.
    pub fn is_unfit(&self) -> bool {
        match self {
            Trouble::NoQuorum(unserved) => unserved.are_most(unserved.reads),
            // Reads and deletes have to reach it, and all disks may be low at once.
            Trouble::DiskLow { .. } => false,
            // Its requests succeed, and it may be the only node.
            Trouble::DiskSlow => false,
            // It may concern a single key, and other replicas may answer for it.
            Trouble::DiskUnreadable => false,
            _ => true,
        }
    }

    /// Whether it is a step of every start or stop. The log tells those in its own words.
    fn is_routine(&self) -> bool {
        use Trouble::{BehindItsWord, Joining, NoRing, Starting, Stopping, StoreClosed, Unborn};
        matches!(
            self,
            Starting | Unborn | Joining | StoreClosed | NoRing | BehindItsWord | Stopping
        )
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Starting => f.write_str("this node is starting"),
            Trouble::Unborn => f.write_str(
                "this node is not part of a cluster yet: run `mydatastore init` on one node, and \
                 check the seeds of this one",
            ),
            Trouble::Joining => f.write_str(
                "this node is joining its cluster: its start has not been acknowledged yet",
            ),
            Trouble::Refused(reason) => write!(f, "permanently refused: {reason}"),
            Trouble::LogDiverged => f.write_str(
                "this node has another Raft log than the leader, so it may have other users or \
                 another ring: `mydatastore status` on another node names the one to replace",
            ),
            Trouble::AwaitingUpgrade(reason)
            | Trouble::Stopped(reason)
            | Trouble::StoreHindered(reason) => f.write_str(reason),
            Trouble::DiskLow { reserve_bytes } => write!(
                f,
                "free disk space is below the reserve of {} MiB: commands that add data are \
                refused if they need this node; delete data or enlarge the disk",
                reserve_bytes >> 20
            ),
            Trouble::DiskSlow => f.write_str(
                "syncs or reads take more than 200 ms: requests that need this disk are slow",
            ),
            Trouble::DiskStalled => f.write_str(
                "a sync or a read has not ended for 15 s: requests that need this node's disk fail",
            ),
            Trouble::DiskUnreadable => f.write_str(
                "reads from this node's disk keep failing, and so do the requests that need them",
            ),
            Trouble::Stopping => f.write_str("this node is shutting down"),
            Trouble::OptionsConflict => {
                f.write_str("this node admits no clients: its options conflict with the cluster's")
            }
            Trouble::StoreClosed => f.write_str("the store is being opened"),
            Trouble::NoRing => {
                f.write_str("this node is joining its cluster: it has not received the ring yet")
            }
            Trouble::BehindItsWord => f.write_str(
                "this node is joining its cluster: it has not received the latest ring yet",
            ),
            Trouble::ClockWrong(WrongClock {
                ahead_us: 0,
                compared,
                agreeing,
            }) => write!(
                f,
                "this node's clock is in dispute: only {agreeing} of {compared} known clocks agree \
                 with it, so the node refuses writes; check NTP on all nodes"
            ),
            Trouble::ClockWrong(WrongClock {
                ahead_us, compared, ..
            }) => {
                let off_s = ahead_us.unsigned_abs() as f64 / 1e6;
                let way = if *ahead_us > 0 { "ahead of" } else { "behind" };
                write!(
                    f,
                    "this node's clock is {off_s:.1} s {way} the other members' ({compared} \
                    compared): it refuses writes until the clock is corrected; check NTP"
                )
            }
            Trouble::ClockBehind { behind_ms } => write!(
                f,
                "this node's clock is behind the others', by {behind_ms} ms at least: check NTP"
            ),
            Trouble::ClockSetBack { ahead_ms } => write!(
                f,
                "this node's clock went back: it has issued timestamps {ahead_ms} ms ahead of it; \
                 check NTP"
            ),
            Trouble::MarkNotDurable => f.write_str(
                "the clock's upper bound cannot be synced to disk, so this node refuses writes; \
                 check whether its disk is full",
            ),
            Trouble::BehindInEpochs { here, elsewhere } => write!(
                f,
                "this node is behind: it is in epoch {here}, and peers in epoch {elsewhere} \
                 refuse its writes"
            ),
            Trouble::NoQuorum(Unserved { reads, writes, of }) => write!(
                f,
                "too few replicas can be reached from here: of {of} partitions, {reads} cannot be \
                 read and {writes} cannot be written"
            ),
            Trouble::LinksUnstable => f.write_str(
                "this node's connections to most other nodes keep stalling, so its requests fail; \
                 check its network for packet loss and a wrong MTU",
            ),
            Trouble::Stuck { for_ms } => {
                write!(f, "the data thread has not responded for {for_ms} ms")
            }
        }
    }
}

/// How a node is: well, unless it has troubles.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Condition {
    /// What makes requests fail, the gravest first.
    pub troubles: Vec<Trouble>,
}

impl Default for Condition {
    fn default() -> Condition {
        Condition {
            troubles: vec![Trouble::Starting],
        }
    }
}

impl Condition {
    /// Nothing is wrong.
    pub const WELL: Condition = Condition {
        troubles: Vec::new(),
    };

    /// How a node stands that has nothing but its standing to judge by.
    pub fn of_standing(view: &ClusterView) -> Condition {
        Condition {
            troubles: standing_trouble(view).into_iter().collect(),
        }
    }

    /// Whether requests should be sent to this node.
    pub fn is_ready(&self) -> bool {
        !self.troubles.iter().any(Trouble::is_unfit)
    }

    /// What has changed since `before`, a sentence each and whether it is bad news. Numbers that
    /// move are no news.
    pub fn news_since(&self, before: &Condition) -> Vec<(String, bool)> {
        let has = |condition: &Condition, kind| {
            let mut troubles = condition.troubles.iter();
            troubles.any(|trouble| trouble.kind() == kind)
        };
        let begun = self.troubles.iter();
        let begun = begun.filter(|trouble| !trouble.is_routine());
        let begun = begun.filter(|trouble| !has(before, trouble.kind()));
        let mut news: Vec<(String, bool)> =
            begun.map(|trouble| (trouble.to_string(), true)).collect();
        let is_routine = self.troubles.iter().all(Trouble::is_routine);
        let over = before.troubles.iter();
        let over = over.filter(|trouble| !trouble.is_routine());
        let over = over.filter(|trouble| !has(self, trouble.kind()));
        news.extend(over.map(|trouble| (format!("resolved: {trouble}"), false)));
        if self.is_ready() != before.is_ready() {
            news.push(match self.is_ready() {
                true => ("ready: this node serves requests".to_owned(), false),
                false => (
                    "not ready: send requests to other nodes".to_owned(),
                    !is_routine,
                ),
            });
        }
        news
    }
}

impl fmt::Display for Condition {
    /// `ready`, or `not ready`, and all that is wrong.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_ready() {
            "ready"
        } else {
            "not ready"
        })?;
        for (index, trouble) in self.troubles.iter().enumerate() {
            write!(f, "{}{trouble}", if index == 0 { ": " } else { "; " })?;
        }
        Ok(())
    }
}

pub(crate) fn standing_trouble(view: &ClusterView) -> Option<Trouble> {
    match &view.standing {
        MemberState::Active | MemberState::Waiting => {
            view.raft.has_diverged.then_some(Trouble::LogDiverged)
        }
        MemberState::Unborn => Some(Trouble::Unborn),
        MemberState::Joining => Some(Trouble::Joining),
        MemberState::AwaitingUpgrade => Some(Trouble::AwaitingUpgrade(view.upgrade_obstacle())),
        MemberState::Refused(reason) => Some(Trouble::Refused(reason.clone())),
    }
}

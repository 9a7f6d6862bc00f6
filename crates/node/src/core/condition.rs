//! Whether this node serves as it should, and what keeps it from that: one judgement, made here and
//! used by all.
//!
//! Clients' requests are refused by it, and whoever asks how the node is (`/ready`, `healthcheck`,
//! `status`, the metrics, the log) hears the same. Each way in which requests fail here, though the
//! process runs, is a [`Trouble`]. Most of them are about this node alone, and others do better: it
//! is not ready then. Some only concern a part of what is asked of it, or all nodes alike: they are
//! told, and it stays ready ([`Trouble::is_unfit`]).
//!
//! **Invariants**
//!
//! 1. Nobody else judges whether this node is ready.
//! 2. What a trouble is about is looked at again by itself, also when no request comes any more
//!    because of it.

use std::collections::BTreeMap;
use std::fmt;

use mds_cluster::Standing;
use mds_protocol::clocks::WrongClock;
use mds_storage::space::DiskSpace;
use mds_types::{Epoch, Hlc, HlcError, NodeId, PartitionId, TopologyVersion};

use super::{CLOSED_BEHIND, Core, Outcomes};
use crate::api::{MachineTime, Now};
use crate::wire::{Message, Pong};

/// A quorum that was there is missed for this long before it is told: links break and are dialled
/// anew. Nanoseconds.
const QUORUM_MISSED_NS: u64 = 1_000_000_000;

/// So is a node, milliseconds.
const AWAY_MISSED_MS: u64 = QUORUM_MISSED_NS / 1_000_000;

/// The clock's mark may take this long to become durable, nanoseconds. Writes wait for it no longer
/// than for a replica.
const MARK_LATE_NS: u64 = 2_000_000_000;

/// A mark that was refused is asked for again this often, nanoseconds.
const MARK_RETRY_NS: u64 = 500_000_000;

/// Something that makes requests fail here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// The node's threads are not under way yet.
    Starting,
    /// Part of no cluster.
    Unborn,
    /// The cluster has not acknowledged this start yet.
    Joining,
    /// The cluster refuses this start for good, and why.
    Refused(String),
    /// Nothing is served any more, and why.
    Stopped(String),
    /// The node is told to stop.
    Stopping,
    /// The store is not open yet.
    StoreClosed,
    /// The store reads and does not take everything, and why.
    StoreHindered(String),
    /// The disk is below its reserve.
    DiskLow {
        /// Its reserve, bytes.
        reserve_bytes: u64,
    },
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
    /// This node's clock was set back: its next stamps would lie in the future of everybody.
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
    fn are_most(self, partitions: u16) -> bool {
        u32::from(partitions) * 2 > u32::from(self.of)
    }

    fn is_worse_than(self, other: Unserved) -> bool {
        self.reads > other.reads || self.writes > other.writes
    }
}

impl Trouble {
    /// All kinds, as metrics name them.
    pub const KINDS: [&'static str; 18] = [
        "starting",
        "unborn",
        "joining",
        "refused",
        "stopped",
        "stopping",
        "store_closed",
        "store_hindered",
        "disk_low",
        "no_ring",
        "behind_its_word",
        "clock_wrong",
        "clock_behind",
        "clock_set_back",
        "mark_not_durable",
        "behind_in_epochs",
        "no_quorum",
        "stuck",
    ];

    /// Its kind, one of [`Trouble::KINDS`].
    pub fn kind(&self) -> &'static str {
        match self {
            Trouble::Starting => "starting",
            Trouble::Unborn => "unborn",
            Trouble::Joining => "joining",
            Trouble::Refused(_) => "refused",
            Trouble::Stopped(_) => "stopped",
            Trouble::Stopping => "stopping",
            Trouble::StoreClosed => "store_closed",
            Trouble::StoreHindered(_) => "store_hindered",
            Trouble::DiskLow { .. } => "disk_low",
            Trouble::NoRing => "no_ring",
            Trouble::BehindItsWord => "behind_its_word",
            Trouble::ClockWrong(_) => "clock_wrong",
            Trouble::ClockBehind { .. } => "clock_behind",
            Trouble::ClockSetBack { .. } => "clock_set_back",
            Trouble::MarkNotDurable => "mark_not_durable",
            Trouble::BehindInEpochs { .. } => "behind_in_epochs",
            Trouble::NoQuorum(_) => "no_quorum",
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
            _ => true,
        }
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
                "this node is joining its cluster: it waits until that acknowledges this start",
            ),
            Trouble::Refused(reason) => write!(f, "refused for good: {reason}"),
            Trouble::Stopped(reason) | Trouble::StoreHindered(reason) => f.write_str(reason),
            Trouble::DiskLow { reserve_bytes } => write!(
                f,
                "free disk space is below the reserve of {} MiB: commands that add data are \
                refused if they need this node; delete data or enlarge the disk",
                reserve_bytes >> 20
            ),
            Trouble::Stopping => f.write_str("this node is shutting down"),
            Trouble::StoreClosed => f.write_str("the store is being opened"),
            Trouble::NoRing => {
                f.write_str("this node is joining its cluster: it knows no ring yet")
            }
            Trouble::BehindItsWord => f.write_str(
                "this node is joining its cluster: it has not heard again of the latest ring",
            ),
            Trouble::ClockWrong(WrongClock {
                ahead_us: 0,
                compared,
                agreeing,
            }) => write!(
                f,
                "the members' clocks all differ: only {agreeing} of {compared} agree with this \
                node's. It takes no writes until more do; check the time servers"
            ),
            Trouble::ClockWrong(WrongClock {
                ahead_us, compared, ..
            }) => {
                let off_s = ahead_us.unsigned_abs() as f64 / 1e6;
                let way = if *ahead_us > 0 { "ahead of" } else { "behind" };
                write!(
                    f,
                    "this node's clock is {off_s:.1} s {way} the other members' ({compared} \
                    compared): it takes no writes until that is right; check its time server"
                )
            }
            Trouble::ClockBehind { behind_ms } => write!(
                f,
                "this node's clock is behind the others', by {behind_ms} ms at least: check NTP"
            ),
            Trouble::ClockSetBack { ahead_ms } => write!(
                f,
                "this node's clock went back: it has given out stamps {ahead_ms} ms ahead of it; \
                 check NTP"
            ),
            Trouble::MarkNotDurable => f.write_str(
                "the clock's mark cannot be made durable, so nothing can be written; is this \
                 node's disk full or very slow?",
            ),
            Trouble::BehindInEpochs { here, elsewhere } => write!(
                f,
                "this node is behind: it knows epoch {here}, others are in {elsewhere} and refuse \
                 its writes"
            ),
            Trouble::NoQuorum(Unserved { reads, writes, of }) => write!(
                f,
                "too few replicas can be reached from here: of {of} partitions, {reads} cannot be \
                 read and {writes} cannot be written"
            ),
            Trouble::Stuck { for_ms } => write!(
                f,
                "the thread that serves requests has not come round for {for_ms} ms"
            ),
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
    pub fn of_standing(standing: &Standing) -> Condition {
        Condition {
            troubles: standing_trouble(standing).into_iter().collect(),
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
        let begun = begun.filter(|trouble| !has(before, trouble.kind()));
        let mut news: Vec<(String, bool)> =
            begun.map(|trouble| (trouble.to_string(), true)).collect();
        let over = before.troubles.iter();
        let over = over.filter(|trouble| !has(self, trouble.kind()));
        news.extend(over.map(|trouble| (format!("no longer so: {trouble}"), false)));
        if self.is_ready() != before.is_ready() {
            news.push(match self.is_ready() {
                true => ("ready: this node serves".to_owned(), false),
                false => (
                    "not ready: requests are better sent to others".to_owned(),
                    true,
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

fn standing_trouble(standing: &Standing) -> Option<Trouble> {
    match standing {
        Standing::Active | Standing::Waiting => None,
        Standing::Unborn => Some(Trouble::Unborn),
        Standing::Joining => Some(Trouble::Joining),
        Standing::Refused(reason) => Some(Trouble::Refused(reason.clone())),
    }
}

/// What a node is good for, as seen from here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reach {
    None,
    /// It answers, and refuses the writes of this node.
    Reads,
    All,
}

/// What the judgement rests on beside the core's own state.
#[derive(Debug, Default)]
pub(super) struct Judgement {
    /// Why the store does not take everything.
    hindrance: Option<String>,
    /// When the mark that is being made durable was asked for.
    mark_asked_ns: Option<u64>,
    /// When the latest mark was refused, unless a later one was not.
    mark_refused_ns: Option<u64>,
    /// What peers say of themselves. Bounded by the members.
    peers: BTreeMap<NodeId, Said>,
    /// This node is about to stop, and serves on meanwhile.
    is_leaving: bool,
    /// What this node said of itself last.
    is_ready: bool,
    quorums: Quorums,
}

/// What a peer says of itself.
#[derive(Clone, Copy, Default, Debug)]
struct Said {
    /// The latest epoch that it was heard to be in.
    epoch: Epoch,
    /// Whether it is ready. None: it has not said so since the link to it was opened.
    is_fit: Option<bool>,
}

/// Which quorums can be met. Looked at anew only when the ring or somebody's reach has changed.
#[derive(Debug, Default)]
struct Quorums {
    seen: Option<(TopologyVersion, Vec<(NodeId, Reach)>)>,
    found: Unserved,
    /// What is told. None until the first look.
    told: Option<Unserved>,
    /// Since when what was found is worse than what is told.
    worse_since_ns: Option<u64>,
}

impl Quorums {
    /// Decides what to tell. Good news is told at once, and so is everything until the first quorum
    /// is met.
    fn settle(&mut self, now_ns: u64) {
        let had_any = self.told.filter(|told| !told.are_most(told.reads));
        let is_missed = had_any.is_some_and(|told| self.found.is_worse_than(told));
        let since_ns = match is_missed {
            true => *self.worse_since_ns.get_or_insert(now_ns),
            false => 0,
        };
        if !is_missed || now_ns.saturating_sub(since_ns) >= QUORUM_MISSED_NS {
            self.told = Some(self.found);
            self.worse_since_ns = None;
        }
    }
}

impl Core {
    /// How this node is, by the machine's own clocks.
    pub fn condition(&self, now: MachineTime) -> Condition {
        if let Some(trouble) = self.own_trouble() {
            return Condition {
                troubles: vec![trouble],
            };
        }
        let wrong = self.wrong_clock(now);
        let now = self.judged_time(now);
        let hindrance = self.judgement.hindrance.clone().map(Trouble::StoreHindered);
        let troubles = [
            self.judgement.is_leaving.then_some(Trouble::Stopping),
            hindrance,
            self.clock_trouble(wrong, now),
            self.mark_trouble(now),
            self.quorum_trouble(),
            self.disks
                .own
                .filter(DiskSpace::is_low)
                .map(|disk| Trouble::DiskLow {
                    reserve_bytes: disk.reserve_bytes,
                }),
        ];
        Condition {
            troubles: troubles.into_iter().flatten().collect(),
        }
    }

    /// Whom this node cannot ask, and since when, milliseconds since 1970.
    pub fn away(&self, now: MachineTime) -> Vec<(NodeId, u64)> {
        let now = self.judged_time(now);
        let told_ms = now.wall_ms().saturating_sub(AWAY_MISSED_MS);
        let away = self.links.away(now);
        away.filter(|(_, since_ms)| *since_ms <= told_ms).collect()
    }

    /// Why this node coordinates nothing at all, if so.
    pub(super) fn own_trouble(&self) -> Option<Trouble> {
        if let Some(reason) = &self.stopped {
            return Some(Trouble::Stopped(reason.clone()));
        }
        if self.is_draining {
            return Some(Trouble::Stopping);
        }
        if let Some(trouble) = standing_trouble(&self.view.standing) {
            return Some(trouble);
        }
        if !self.is_store_open {
            Some(Trouble::StoreClosed)
        } else if self.rings.version() == TopologyVersion(0) {
            Some(Trouble::NoRing)
        } else {
            let is_behind = self.sync.is_behind_its_word(&self.rings);
            is_behind.then_some(Trouble::BehindItsWord)
        }
    }

    /// Whether a stamp made now would be refused, here or by everybody else.
    fn clock_trouble(&self, wrong: Option<WrongClock>, now: Now) -> Option<Trouble> {
        if let Some(wrong) = wrong {
            return Some(Trouble::ClockWrong(wrong));
        }
        let ahead_ms = |stamp: Hlc| match self.clock.reaches(self.stamping_us(now), stamp) {
            Err(HlcError::TooFarAhead { ahead_us, .. }) => Some(ahead_us / 1_000),
            _ => None,
        };
        let floor = self.view.floors.floor(self.epoch());
        let is_behind = ahead_ms(floor).map(|behind_ms| Trouble::ClockBehind { behind_ms });
        is_behind.or_else(|| {
            let ahead_ms = ahead_ms(self.clock.last())?;
            Some(Trouble::ClockSetBack { ahead_ms })
        })
    }

    fn mark_trouble(&self, now: Now) -> Option<Trouble> {
        let asked_ns = self.judgement.mark_asked_ns;
        let is_late =
            asked_ns.is_some_and(|at_ns| now.mono_ns.saturating_sub(at_ns) > MARK_LATE_NS);
        let is_refused = self.judgement.mark_refused_ns.is_some();
        (is_late || is_refused).then_some(Trouble::MarkNotDurable)
    }

    fn quorum_trouble(&self) -> Option<Trouble> {
        let told = self.judgement.quorums.told?;
        let here = self.epoch();
        let refusing = self.latest_epoch_elsewhere();
        if told.are_most(told.writes)
            && !told.are_most(told.reads)
            && let Some(elsewhere) = refusing.filter(|&epoch| is_closed_to(here, epoch))
        {
            return Some(Trouble::BehindInEpochs { here, elsewhere });
        }
        (told.reads > 0 || told.writes > 0).then_some(Trouble::NoQuorum(told))
    }

    fn latest_epoch_elsewhere(&self) -> Option<Epoch> {
        let peers = self.judgement.peers.iter();
        let usable = peers.filter(|(node, _)| self.links.is_usable(**node));
        usable.map(|(_, said)| said.epoch).max()
    }

    /// The store does not take everything, or takes everything again.
    pub fn set_hindrance(&mut self, hindrance: Option<String>) {
        if self.judgement.hindrance != hindrance {
            self.pulse.stir();
            self.judgement.hindrance = hindrance;
        }
    }

    /// A peer is in this epoch, or in a later one.
    pub(super) fn heard_epoch(&mut self, peer: NodeId, epoch: Epoch) {
        let said = self.judgement.peers.entry(peer).or_default();
        said.epoch = epoch.max(said.epoch);
    }

    /// A peer says how it is.
    pub(super) fn note_condition(&mut self, peer: NodeId, pong: &Pong) {
        self.heard_epoch(peer, Epoch(pong.epoch));
        self.disks.hear(peer, pong.disk_level);
        let said = self.judgement.peers.entry(peer).or_default();
        said.is_fit = Some(!pong.is_unfit);
    }

    /// The link to a peer has ended: who answers next may be another start of it.
    pub(super) fn hung_up(&mut self, peer: NodeId) {
        if let Some(said) = self.judgement.peers.get_mut(&peer) {
            said.is_fit = None;
        }
    }

    /// Whether clients should rather be sent to others, by what was judged last.
    pub(super) fn is_unfit(&self) -> bool {
        !self.judgement.is_ready
    }

    /// Whether clients should be sent to a node.
    pub(super) fn is_fit(&self, node: NodeId) -> bool {
        if node == self.view.me {
            return self.judgement.is_ready;
        }
        let said = self.judgement.peers.get(&node);
        self.links.is_usable(node) && said.is_some_and(|said| said.is_fit == Some(true))
    }

    /// This node is about to stop: it says so, and serves on until [`Core::begin_drain`].
    pub fn begin_leaving(&mut self, now: MachineTime) {
        let now = self.judge_time(now);
        self.judgement.is_leaving = true;
        self.tell_peers(now);
    }

    /// Requests of clients that have ended so far, in whatever way.
    pub fn answered(&self) -> u64 {
        let stats = &self.stats;
        let kinds = [&stats.gets, &stats.puts, &stats.deletes, &stats.scans];
        kinds.into_iter().map(Outcomes::total).sum()
    }

    /// Says to all peers at once how this node is, if that is news.
    fn tell_peers(&mut self, now: Now) {
        let is_ready = self.condition(self.own_time(now)).is_ready();
        if std::mem::replace(&mut self.judgement.is_ready, is_ready) != is_ready {
            self.send_pongs(now);
        }
    }

    /// Tells all peers how this node is, without being asked.
    pub(super) fn send_pongs(&mut self, now: Now) {
        let pong = Message::Pong(self.pong(now, 0));
        for link in self.links.accepted() {
            self.links.reply(link, &pong);
        }
    }

    /// Asks the store to make the clock's next mark durable, if it is time and none is on its way.
    pub(super) fn renew_mark(&mut self, now: Now) {
        let (time_us, lead_us) = (self.stamping_us(now), self.mark_lead_us());
        if !self.mark_in_flight
            && let Some(mark) = self.clock.reserve_ahead(time_us, lead_us)
        {
            self.store.batch.mark = Some(mark);
            self.mark_in_flight = true;
            self.judgement.mark_asked_ns = Some(now.mono_ns);
        }
    }

    /// The mark that was asked for is durable, or there was no room for it.
    pub(super) fn on_mark(&mut self, now: Now, is_durable: bool) {
        self.mark_in_flight = false;
        self.judgement.mark_asked_ns = None;
        self.judgement.mark_refused_ns = (!is_durable).then_some(now.mono_ns);
    }

    /// Looks after what the judgement rests on.
    pub(super) fn tick_condition(&mut self, now: Now) {
        let refused_ns = self.judgement.mark_refused_ns;
        if refused_ns.is_some_and(|at_ns| now.mono_ns.saturating_sub(at_ns) >= MARK_RETRY_NS) {
            self.renew_mark(now);
        }
        let members = &self.view.members;
        self.judgement
            .peers
            .retain(|node, _| members.contains_key(node));
        if self.own_trouble().is_none() {
            self.look_at_quorums(now);
        }
        self.tell_peers(now);
    }

    fn look_at_quorums(&mut self, now: Now) {
        let seen = (self.rings.version(), self.reaches());
        if self.judgement.quorums.seen.as_ref() != Some(&seen) {
            self.judgement.quorums.found = self.unserved(&seen.1);
            self.judgement.quorums.seen = Some(seen);
        }
        self.judgement.quorums.settle(now.mono_ns);
    }

    /// Everybody who holds data, in the order of their ids, and what they are good for.
    fn reaches(&self) -> Vec<(NodeId, Reach)> {
        let rings = self.rings.rings();
        let next = rings.next.iter().flat_map(|next| &next.topology.members);
        let members = rings.current.topology.members.iter().chain(next);
        let mut nodes: Vec<NodeId> = members.map(|member| member.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let here = self.epoch();
        let reach = |node| {
            let epoch = self.judgement.peers.get(&node).map(|said| said.epoch);
            match self.is_usable(node) {
                false => Reach::None,
                true if epoch.is_some_and(|epoch| is_closed_to(here, epoch)) => Reach::Reads,
                true => Reach::All,
            }
        };
        nodes.into_iter().map(|node| (node, reach(node))).collect()
    }

    /// The partitions whose quorums these nodes do not meet.
    fn unserved(&self, reaches: &[(NodeId, Reach)]) -> Unserved {
        let reach = |node: NodeId| {
            let index = reaches.binary_search_by_key(&node, |&(node, _)| node);
            index.map_or(Reach::None, |index| reaches[index].1)
        };
        let of = self.rings.partition_count();
        let mut unserved = Unserved {
            of,
            ..Unserved::default()
        };
        for partition in (0..of).map(PartitionId) {
            let replicas = self.rings.write_replicas(partition);
            let mut writes = self.rings.write_quorum(&replicas, None);
            for (index, &node) in replicas.nodes().iter().enumerate() {
                if reach(node) != Reach::All {
                    writes.fail(index);
                }
            }
            unserved.writes += u16::from(writes.hopeless().is_some());
            let r = |config: &mds_types::ClusterConfig| config.read_quorum.min(config.replicas);
            let mut reads = self.rings.read_quorum(&replicas, r, None, None, None);
            for index in replicas.of(self.rings.stage().reads()).iter() {
                if replicas.node(index).map_or(Reach::None, reach) == Reach::None {
                    reads.fail(index);
                }
            }
            unserved.reads += u16::from(reads.hopeless().is_some());
        }
        unserved
    }
}

/// Whether a node in epoch `there` refuses what is written in epoch `here`.
fn is_closed_to(here: Epoch, there: Epoch) -> bool {
    there.0 >= here.0.saturating_add(CLOSED_BEHIND)
}

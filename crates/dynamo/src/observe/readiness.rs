//! Computes this node's [`Condition`], and exchanges it with the peers in pongs.
//!
//! **Invariants**
//!
//! 1. No other code decides whether this node is ready.
//! 2. The cause of each [`Trouble`] is checked again in ticks, even if no request arrives.

use std::collections::BTreeMap;

use mds_storage::space::DiskSpace;
use mds_types::{Epoch, NodeId, PartitionId, Quorum, TopologyVersion};

use super::condition::{Condition, Trouble, Unserved, standing_trouble};
use crate::api::{MachineTime, Now};
use crate::net::links::{Grade, LinkId, Links};
use crate::rings::{ReadDemand, RingMap};
use crate::wire::{Message, Ping, Pong};
use crate::{CLOSED_BEHIND, Core};

/// A lost quorum or peer is reported only after this long, because links break and reconnect.
const GRACE_NS: u64 = 1_000_000_000;

/// What a node can be used for from here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reach {
    None,
    /// It answers, but has closed the epoch of this node's writes.
    Reads,
    All,
}

/// The facts behind the condition that no other part of the core keeps.
#[derive(Debug, Default)]
pub struct Readiness {
    /// Why the store refuses some writes.
    hindrance: Option<String>,
    /// What the members report about themselves.
    peers: BTreeMap<NodeId, Reported>,
    /// This node is about to stop, and still serves.
    pub is_leaving: bool,
    /// This node stores data, and admits no clients.
    pub has_conflicting_options: bool,
    /// The delay that this node asks of replies that add to its background work, microseconds.
    pub reply_delay_us: u32,
    /// What this node last reported about itself.
    is_ready: bool,
    /// What `found` was computed from.
    seen: Option<(TopologyVersion, Vec<(NodeId, Reach)>)>,
    found: Unserved,
    /// What is reported. None until the first check.
    reported: Option<Unserved>,
    /// Since when `found` is worse than `reported`.
    worse_since_ns: Option<u64>,
    /// Most partitions could be read from here at some time since the start.
    has_had_quorum: bool,
    /// Most requests depend on links that keep failing, and the other nodes have better ones.
    has_failing_links: bool,
}

#[derive(Clone, Copy, Default, Debug)]
struct Reported {
    /// The latest epoch that the peer is known to be in.
    epoch: Epoch,
    /// The latest epoch that it is known to have closed.
    closed: Epoch,
    /// False until it has said so on the current link.
    is_ready: bool,
    /// It has no hints for this node. False until it has said so on the current link.
    is_handed_off: bool,
}

impl Readiness {
    /// A peer is in this epoch, or in a later one.
    pub(crate) fn heard_epoch(&mut self, peer: NodeId, epoch: Epoch) {
        let reported = self.peers.entry(peer).or_default();
        reported.epoch = epoch.max(reported.epoch);
    }

    /// A peer has refused a write because it has closed this epoch.
    pub fn heard_closed(&mut self, peer: NodeId, closed: Epoch) {
        self.heard_epoch(peer, Epoch(closed.0.saturating_add(CLOSED_BEHIND)));
    }

    /// The latest epoch that a peer has reported as closed, if any.
    pub(crate) fn closed_on(&self, peer: NodeId) -> Option<Epoch> {
        let closed = self.peers.get(&peer)?.closed;
        (closed > Epoch(0)).then_some(closed)
    }

    /// The link to a peer has closed: the next answer may come from a new process.
    pub(crate) fn hung_up(&mut self, peer: NodeId) {
        if let Some(reported) = self.peers.get_mut(&peer) {
            (reported.is_ready, reported.is_handed_off) = (false, false);
        }
    }

    /// Whether clients should be sent to a node.
    pub fn is_ready(&self, node: NodeId, me: NodeId, links: &Links) -> bool {
        match node == me {
            true => self.is_ready,
            false => links.is_usable(node) && self.peers.get(&node).is_some_and(|it| it.is_ready),
        }
    }

    /// Whether this node or a reachable peer has not caught up with Raft's log after a cut in the
    /// epoch `cut`. A peer that has left that epoch behind does not count, because its report is
    /// always out of date if epochs are shorter than the interval of pings.
    pub(crate) fn is_any_behind(&self, cut: Epoch, here: Epoch, links: &Links) -> bool {
        let usable = self
            .peers
            .iter()
            .filter(|(node, _)| links.is_usable(**node));
        let mut epochs = usable.map(|(_, reported)| reported.epoch);
        epochs.any(|there| {
            is_closed_to(here, there) || is_closed_to(there, here) && !is_closed_to(cut, there)
        })
    }

    fn quorum_trouble(&self, here: Epoch, links: &Links) -> Option<Trouble> {
        let unserved = self.reported?;
        let usable = self.peers.iter().filter(|it| links.is_usable(*it.0));
        let latest = usable.map(|(_, reported)| reported.epoch).max();
        if unserved.are_most(unserved.writes)
            && !unserved.are_most(unserved.reads)
            && let Some(elsewhere) = latest.filter(|&epoch| is_closed_to(here, epoch))
        {
            return Some(Trouble::BehindInEpochs { here, elsewhere });
        }
        (unserved.reads > 0 || unserved.writes > 0).then_some(Trouble::NoQuorum(unserved))
    }

    /// The reach of every node that holds data, in the order of their ids.
    fn reaches(
        &self,
        rings: &RingMap,
        here: Epoch,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Reach)> {
        let rings = rings.rings();
        let next = rings.next.iter().flat_map(|next| &next.topology.members);
        let members = rings.current.topology.members.iter().chain(next);
        let mut nodes: Vec<NodeId> = members.map(|member| member.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let reach = |node| {
            let epoch = self.peers.get(&node).map(|reported| reported.epoch);
            match is_usable(node) {
                false => Reach::None,
                true if epoch.is_some_and(|epoch| is_closed_to(here, epoch)) => Reach::Reads,
                true => Reach::All,
            }
        };
        nodes.into_iter().map(|node| (node, reach(node))).collect()
    }

    /// Checks which quorums can be met. An improvement is reported at once, and so is everything
    /// until the first quorum is met.
    fn check_quorums(&mut self, now_ns: u64, rings: &RingMap, reaches: Vec<(NodeId, Reach)>) {
        let seen = (rings.version(), reaches);
        if self.seen.as_ref() != Some(&seen) {
            self.found = unserved(rings, &seen.1, None);
            self.seen = Some(seen);
        }
        let had_any = self.reported.filter(|it| !it.are_most(it.reads));
        let is_worse = had_any.is_some_and(|reported| self.found.is_worse_than(reported));
        if !is_worse || now_ns >= *self.worse_since_ns.get_or_insert(now_ns) + GRACE_NS {
            self.reported = Some(self.found);
            self.worse_since_ns = None;
        }
        self.has_had_quorum |= !self.found.are_most(self.found.reads);
    }
}

/// The partitions whose quorums these nodes do not meet. `asked` replaces the cluster's R and W.
fn unserved(rings: &RingMap, reaches: &[(NodeId, Reach)], asked: Option<Quorum>) -> Unserved {
    let reach = |node: NodeId| {
        let index = reaches.binary_search_by_key(&node, |&(node, _)| node);
        index.map_or(Reach::None, |index| reaches[index].1)
    };
    let of = rings.partition_count();
    let mut unserved = Unserved {
        of,
        ..Unserved::default()
    };
    for partition in (0..of).map(PartitionId) {
        let replicas = rings.write_replicas(partition);
        let mut writes = rings.write_quorum(&replicas, asked);
        for (index, &node) in replicas.nodes().iter().enumerate() {
            if reach(node) != Reach::All {
                writes.fail(index);
            }
        }
        unserved.writes += u16::from(writes.hopeless().is_some());
        let reading = ReadDemand {
            r: asked,
            ..ReadDemand::default()
        };
        let mut reads = rings.read_quorum(&replicas, reading, None);
        for index in replicas.of(rings.stage().reads()).iter() {
            if replicas.node(index).map_or(Reach::None, reach) == Reach::None {
                reads.fail(index);
            }
        }
        unserved.reads += u16::from(reads.hopeless().is_some());
    }
    unserved
}

/// Whether a node in epoch `there` refuses what is written in epoch `here`.
fn is_closed_to(here: Epoch, there: Epoch) -> bool {
    there.0 >= here.0.saturating_add(CLOSED_BEHIND)
}

impl Core {
    /// This node's condition.
    pub fn condition(&self, now: MachineTime) -> Condition {
        if let Some(trouble) = self.own_trouble() {
            return Condition {
                troubles: vec![trouble],
            };
        }
        let (readiness, epoch) = (&self.readiness, self.view.epoch);
        let floor = self.view.floors.floor(epoch);
        let low_disk = self.disks.own.filter(DiskSpace::is_low);
        let troubles = [
            readiness.is_leaving.then_some(Trouble::Stopping),
            (readiness.has_conflicting_options).then_some(Trouble::OptionsConflict),
            readiness.hindrance.clone().map(Trouble::StoreHindered),
            self.time.trouble(now, &self.clock, floor),
            self.time
                .is_mark_refused()
                .then_some(Trouble::MarkNotDurable),
            readiness.quorum_trouble(epoch, &self.links),
            (readiness.has_failing_links).then_some(Trouble::LinksUnstable),
            self.disk_trouble(),
            low_disk.map(|DiskSpace { reserve_bytes, .. }| Trouble::DiskLow { reserve_bytes }),
        ];
        Condition {
            troubles: troubles.into_iter().flatten().collect(),
        }
    }

    /// Why this node does not serve yet, if so: it coordinates nothing, or has not reached a quorum
    /// since its start.
    pub fn reason_to_wait(&self) -> Option<Trouble> {
        let readiness = &self.readiness;
        let unserved = readiness.reported.filter(|_| !readiness.has_had_quorum);
        self.own_trouble().or(unserved.map(Trouble::NoQuorum))
    }

    /// The peers whose answers have been stalling for seconds.
    pub fn unstable_peers(&self) -> Vec<NodeId> {
        let links = self.links.unstable();
        let chronic = links.filter(|(_, grade)| *grade >= Grade::Chronic);
        chronic.map(|(peer, _)| peer).collect()
    }

    /// Whether the peers blame this node, and its quorums need links on which requests fail. A
    /// process that is only short of CPU finds no fault with its links, and so stays ready.
    fn has_failing_links(&self) -> bool {
        if !self.abilities.is_unstable(self.view.me) {
            return false;
        }
        // After a fault of the whole network the complaints expire one by one, and the last ones
        // can single out any node. Its links work again by then.
        if !self.readiness.has_failing_links && !self.links.is_any_still_stalling() {
            return false;
        }
        let is_sound = |node| {
            !self
                .links
                .unstable()
                .any(|link| link == (node, Grade::Failing))
        };
        let reaches = (self.readiness).reaches(&self.rings, self.view.epoch, is_sound);
        let unserved = unserved(&self.rings, &reaches, None);
        unserved.are_most(unserved.reads)
    }

    /// The peers that this node cannot reach, and since when, milliseconds since 1970.
    pub fn away(&self, now: MachineTime) -> Vec<(NodeId, u64)> {
        let now = self.time.peek(now);
        let by_ms = now.wall_ms().saturating_sub(GRACE_NS / 1_000_000);
        let away = self.links.away(now);
        away.filter(|(_, since_ms)| *since_ms <= by_ms).collect()
    }

    /// Why this node coordinates nothing at all, if so.
    pub(crate) fn own_trouble(&self) -> Option<Trouble> {
        if let Some(reason) = &self.stopped {
            return Some(Trouble::Stopped(reason.clone()));
        }
        if self.is_draining {
            return Some(Trouble::Stopping);
        }
        if let Some(trouble) = standing_trouble(&self.view) {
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

    /// The store refuses some writes, or accepts all again.
    pub fn set_hindrance(&mut self, hindrance: Option<String>) {
        if self.readiness.hindrance != hindrance {
            self.ticker.wake();
            self.readiness.hindrance = hindrance;
        }
    }

    /// Announces that this node is about to stop. It serves until [`Core::begin_drain`].
    pub fn begin_leaving(&mut self, now: MachineTime) {
        let now = self.time.corrected(now);
        self.readiness.is_leaving = true;
        self.update_readiness(now);
    }

    /// Computes the condition again, and tells all peers at once if readiness or ability has
    /// changed.
    pub fn update_readiness(&mut self, now: Now) {
        let members = &self.view.members;
        let peers = &mut self.readiness.peers;
        peers.retain(|node, _| members.contains_key(node));
        let has_new_complaints = self.judge_links(now);
        if self.own_trouble().is_none() {
            self.readiness.has_failing_links = self.has_failing_links();
            let is_usable = |node| self.is_usable(node);
            let (rings, epoch) = (&self.rings, self.view.epoch);
            let reaches = self.readiness.reaches(rings, epoch, is_usable);
            self.readiness.check_quorums(now.mono_ns, rings, reaches);
        }
        let is_ready = self.condition(self.time.own_time(now)).is_ready();
        let is_news = self.update_own_report(is_ready) || has_new_complaints;
        if std::mem::replace(&mut self.readiness.is_ready, is_ready) != is_ready || is_news {
            self.send_pongs(now);
        }
    }

    /// The latest epoch that this node has durably closed.
    pub(crate) fn closed_epoch(&self) -> Epoch {
        self.sync.ledger().map_or(Epoch(0), |ledger| ledger.closed)
    }

    /// Whether every reachable member has left this epoch, and the replicas that have closed it
    /// form a read quorum and a write quorum of every partition.
    pub fn is_epoch_over(&self, epoch: Epoch) -> bool {
        let reported = |node| self.readiness.peers.get(&node).copied().unwrap_or_default();
        let has_closed = |node| match node == self.view.me {
            true => self.closed_epoch() >= epoch,
            false => reported(node).closed >= epoch,
        };
        let mut reachable = self.links.usable();
        reachable.all(|it| reported(it).epoch > epoch || !self.view.members.contains_key(&it)) && {
            let (rings, here) = (&self.rings, self.view.epoch);
            // A region that has not closed it could go on with local quorums.
            let config = rings.config();
            let each = [config.r(), config.w()]
                .contains(&Quorum::Local)
                .then_some(Quorum::Each);
            let lacking = unserved(
                rings,
                &self.readiness.reaches(rings, here, has_closed),
                each,
            );
            lacking.reads == 0 && lacking.writes == 0
        }
    }

    /// Whether a reachable member may still deliver hints to this node.
    pub fn awaits_hints(&self) -> bool {
        let reported = |node| self.readiness.peers.get(&node).copied().unwrap_or_default();
        let mut reachable = self.links.usable();
        reachable.any(|it| !reported(it).is_handed_off && self.view.members.contains_key(&it))
    }

    /// Answers a ping.
    pub(crate) fn send_pong(&mut self, now: Now, link: LinkId, ping: Ping) {
        let pong = Pong {
            id: ping.id,
            padding: ping.padding,
            ..self.own_pong(now, link)
        };
        self.links.reply(link, &Message::Pong(pong));
    }

    /// Tells the peer of an accepted link that its bytes arrive, if no reply has. On a thin link
    /// its pings wait behind them. `rest` is the part of `input` that is no complete frame yet.
    pub(crate) fn report_progress(&mut self, now: Now, link: LinkId, input: usize, rest: usize) {
        if self.links.note_received(now.mono_ns, link, input, rest) {
            let pong = Pong {
                is_receiving: true,
                ..self.own_pong(now, link)
            };
            self.links.reply(link, &Message::Pong(pong));
            self.links.note_spoken(now.mono_ns, link);
        }
    }

    /// This node's condition, for the peer of a link.
    fn own_pong(&self, now: Now, link: LinkId) -> Pong {
        let peer = self.links.peer(link);
        let pong = Pong {
            has_hints: peer.is_some_and(|(peer, _)| self.hinting.has_some_for(peer)),
            epoch: self.view.epoch.0,
            closed_epoch: self.closed_epoch().0,
            is_unfit: !self.readiness.is_ready,
            disk_level: self.disks.number(self.view.me),
            reply_delay_us: self.readiness.reply_delay_us,
            ..self.time.pong(now, &self.clock)
        };
        self.with_own_report(pong)
    }

    /// Sends an unsolicited pong to every peer.
    pub fn send_pongs(&mut self, now: Now) {
        for link in self.links.accepted() {
            let pong = self.own_pong(now, link);
            self.links.reply(link, &Message::Pong(pong));
        }
    }

    pub(crate) fn on_pong(&mut self, now: Now, from: NodeId, pong: &Pong) {
        // An unsolicited pong says nothing about the peer's clock.
        if pong.id != 0 {
            let ignored_ns = self.config.ignored_round_trip.as_nanos() as u64;
            let asked_ns = match now.mono_ns.checked_sub(pong.id) {
                Some(took_ns) if took_ns <= ignored_ns => now.mono_ns,
                _ => pong.id,
            };
            self.links.answered(from, asked_ns, now.mono_ns);
            self.links.acknowledge(from, pong.id, now.mono_ns);
        }
        self.readiness.heard_epoch(from, Epoch(pong.epoch));
        let reported = self.readiness.peers.entry(from).or_default();
        reported.is_ready = !pong.is_unfit;
        reported.is_handed_off = !pong.has_hints;
        reported.closed = reported.closed.max(Epoch(pong.closed_epoch));
        self.disks.hear(from, pong.disk_level);
        self.abilities.hear(now.mono_ns, from, pong);

        self.time.on_pong(now, from, pong, &mut self.clock);
    }
}

//! Connections to other nodes, as the core sees them: buffers to fill, and whether the peer is
//! there.
//!
//! Between two nodes there are two links, one dialled by each: a node's requests go out on the link
//! it dialled, and their replies come back on it. The shell owns the sockets; a link is the bytes
//! still to be written and what is known of the other side.
//!
//! **Health.** The data path judges for itself whether a peer can be asked *now*; gossip, which
//! takes seconds, only decides what to do about nodes that stay away. A dialled link that was
//! closed is down at once. A link that stays open while the other process is stopped is found by
//! pings, which the peer's core answers without touching its store: a slow disk is not a dead node.
//! Nor is a node that copies a very long message, so all peers get more time when one is announced.
//! A distant peer gets more time by its [round trip](super::distance), and a peer that is still
//! reading says so meanwhile. Shorter silences add up to the peer's [`stability`].
//!
//! **Large packets.** With a wrong MTU, small messages pass and the first large one blocks the
//! connection. So some pings are padded. After a connection has stopped answering, the next one
//! counts as down until a large ping has come back on it.
//!
//! **Bounds.** A link holds at most [`LINK_BACKLOG_BYTES_MAX`] unsent bytes of short messages. Long
//! ones wait in a [queue](bulk) that has room for all large writes that are admitted. Beyond either
//! limit a request is refused to its sender (who sheds, hedges or hints), and a reply is dropped
//! (its asker times out). Clients are slowed down long before that, by the link's [`flow`].

mod bulk;
mod deferred;
mod flow;
mod publish_clock;
mod scripts;
mod stability;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mds_protocol::round_trips::RoundTrips;
use mds_types::{NodeId, TopologyVersion, planted};

use crate::api::Now;
use crate::memory::Budget;
use crate::ticker::{QUIET_TICK_NS, TICK_NS};
use crate::wire::{
    self, BatchWriter, Entry, GetReply, LargeTransfer, Message, Part, Ping, Promise, ScanReply,
    Status, WireError,
};

pub(crate) use self::bulk::LONG_BYTES;
use self::bulk::{BulkQueue, STEP_BYTES};
use self::flow::{Flow, Gauge};
pub use self::publish_clock::Position;
use self::publish_clock::VectorClock;
use self::scripts::{ReceivedScripts, SentScripts};
use self::stability::{BREAK_NS, STALL_AFTER_NS, STALL_NS_MAX, Stability};
pub(crate) use self::stability::{Grade, QUIET_NS};

/// Names one connection for as long as it lives; never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// Which side opened a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// We did: our requests go out on it.
    Dialled,
    /// The peer did: its requests come in on it.
    Accepted,
}

/// Unsent bytes of one link, at most.
pub const LINK_BACKLOG_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A ping without an answer for this long makes a link unresponsive.
const UNRESPONSIVE_AFTER_NS: u64 = 300_000_000;

/// A ping is answered after what was sent before it: for each such byte the peer has so much
/// longer, which allows for 20 MB a second.
const PATIENCE_NS_PER_BYTE: u64 = 50;

/// A pong shares the network's queues with the peer's own requests. For each byte of them that
/// arrives, the peer has so much longer, which allows for 1 MB a second.
const PATIENCE_NS_PER_RECEIVED_BYTE: u64 = 1_000;

/// So much longer a peer has at most to answer a ping, whatever was sent before it.
const PATIENCE_NS_MAX: u64 = 1_000_000_000;

/// A distant peer has so many round trips more: one for the ping, and one for a retransmission.
const PATIENCE_ROUND_TRIPS: u32 = 2;

/// TCP sends so many bytes in the first round trip after a pause, and twice as many in each further
/// one. A ping waits behind them, for [`SLOW_START_ROUND_TRIPS_MAX`] at most.
const INITIAL_WINDOW_BYTES: u64 = 14_600;
const SLOW_START_ROUND_TRIPS_MAX: u32 = 6;

/// A message of this length is announced, because copying it holds up the data thread.
const LARGE_TRANSFER_BYTES: usize = 16 * 1024 * 1024;

/// For each byte of it, pings may be so much later, and the transfer may take so long.
const TRANSFER_PATIENCE_NS_PER_BYTE: u64 = 25;
const TRANSFER_NS_PER_BYTE: u64 = 100;

/// An unresponsive link is given up after this long.
const GIVE_UP_AFTER_NS: u64 = 2_000_000_000;

/// Every link is pinged this often: one without traffic for a sign of life, the others for the
/// peer's clock.
const IDLE_PING_EVERY_NS: u64 = 1_000_000_000;

/// So often a ping is longer than a packet of Ethernet.
const PADDED_PING_EVERY_NS: u64 = 5_000_000_000;
const PADDING_BYTES: usize = 2 * 1024;

/// The padding that proves a link. It is longer than a jumbo frame, and fits TCP's initial window.
static PROOF_PADDING: [u8; 10_000] = [0; 10_000];

/// The queue of long messages has room for so many times the large writes in flight, because a
/// replica may be behind the quorum.
const LAG_WINDOWS: usize = 2;

/// Published messages may take one part in so many of a link's backlog.
const WINDOW_PARTS: usize = 2;

/// A node counts as congested for this long after a link has had a long queue.
const CONGESTED_NS: u64 = 2_000_000_000;

/// How far a link has shown that it carries large packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Proof {
    NotNeeded,
    AwaitsSmallPong,
    /// The large ping was sent at this time.
    AwaitsLargePong(u64),
}

/// When an accepted link was last seen to have new output, and its `appended` then.
#[derive(Clone, Copy, Debug)]
struct Spoken {
    appended: u64,
    at_ns: u64,
}

/// Why a request could not be handed to a link. Nothing was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SendRefusal {
    /// No connection, or the peer does not answer.
    Down,
    /// Too much is waiting to be written already.
    Backlogged,
}

#[derive(Debug)]
struct Link {
    peer: NodeId,
    direction: Direction,
    out: BytesMut,
    batch: BatchWriter,
    bulk: BulkQueue,
    sent_scripts: SentScripts,
    received_scripts: ReceivedScripts,
    /// The version of the publish clock that the peer has been sent.
    sent_clock: u64,
    is_dirty: bool,
    /// Set while `out` has [`deferred`] requests.
    deferred_until_ns: Option<u64>,
    /// Requests went out since the last ping.
    is_busy: bool,
    last_heard_ns: u64,
    ping_sent_ns: Option<u64>,
    /// When the peer was last asked for a sign of life and for its clock; whether it ever answered
    /// on this link.
    asked_ns: u64,
    has_answered: bool,
    is_unresponsive: bool,
    /// Since when, for the link to be given up.
    unresponsive_since_ns: u64,
    is_given_up: bool,
    /// Bytes ever put into `out`, and how many of them had left at the last health tick: a peer
    /// that takes bytes is alive, however long its answer takes to come through behind large ones.
    appended: u64,
    left_at_tick: u64,
    /// What `appended` was when the peer was last heard.
    appended_when_heard: u64,
    /// The bytes that went out between then and the latest ping.
    bytes_before_ping: u64,
    /// The parts of a long message that have arrived so far.
    parts: BytesMut,
    /// The length of the frame that is arriving, so far.
    incomplete_bytes: usize,
    spoken: Spoken,
    /// The bytes that have come on the link that the peer has dialled, since the latest ping here.
    received_since_ping: u64,
    /// What the current silence has added to the peer's score of stalls.
    stall_ns: u64,
    /// When the next ping is padded.
    padding_due_ns: u64,
    proof: Proof,
    flow: Flow,
}

impl Link {
    /// Whether a message has to be refused. `limits`: those for short and for long messages.
    fn is_full_for(&self, message: &Message, bytes: usize, limits: (usize, usize)) -> bool {
        match self.bulk.takes(message, bytes) {
            true => self.bulk.bytes() >= limits.1,
            false => self.out.len() >= limits.0,
        }
    }

    /// The unwritten bytes, as whole frames.
    fn output(&mut self) -> &mut BytesMut {
        self.batch.close(&mut self.out);
        &mut self.out
    }

    /// Lets `write` append to the output, and has that written at the end of the turn.
    fn extend(&mut self, dirty: &mut Vec<LinkId>, id: LinkId, write: impl FnOnce(&mut Link)) {
        let before = self.out.len();
        write(self);
        self.appended += (self.out.len() - before) as u64;
        if self.out.len() > before && !std::mem::replace(&mut self.is_dirty, true) {
            dirty.push(id);
        }
    }

    /// All bytes that were put on it, written or not.
    fn position(&self) -> u64 {
        self.appended + self.bulk.bytes() as u64
    }

    fn can_feed(&self) -> bool {
        self.bulk.bytes() > 0 && self.out.len() < STEP_BYTES
    }

    /// How long a ping may be without an answer.
    fn patience_ns(&self, distance: Duration) -> u64 {
        let unheard_bytes = self.appended - self.appended_when_heard;
        let more_ns = unheard_bytes.saturating_mul(PATIENCE_NS_PER_BYTE)
            + self.received_since_ping * PATIENCE_NS_PER_RECEIVED_BYTE;
        let slow_start = (self.bytes_before_ping / INITIAL_WINDOW_BYTES + 1).ilog2();
        let round_trips = PATIENCE_ROUND_TRIPS + slow_start.min(SLOW_START_ROUND_TRIPS_MAX);
        let distance_ns = (distance * round_trips).as_nanos() as u64;
        UNRESPONSIVE_AFTER_NS + more_ns.min(PATIENCE_NS_MAX) + distance_ns
    }

    /// Counts a tick of silence, and returns what that adds to the stall.
    fn extend_stall(&mut self) -> u64 {
        let before_ns = self.stall_ns;
        self.stall_ns = (before_ns + TICK_NS).clamp(STALL_AFTER_NS, STALL_NS_MAX);
        self.stall_ns - before_ns
    }
}

/// All links of this node.
#[derive(Debug, Default)]
pub struct Links {
    links: BTreeMap<LinkId, Link>,
    dialled: BTreeMap<NodeId, LinkId>,
    dirty: Vec<LinkId>,
    /// The links that may have [`deferred`] requests, in order.
    deferring: Vec<LinkId>,
    /// The dialled links that have much in flight, in order, as of the end of the last turn.
    loaded: Vec<LinkId>,
    next_id: u64,
    last_tick_ns: u64,
    /// Links that the shell should close, so that it dials anew: the peer may be back on another
    /// way long before the old connection notices.
    given_up: Vec<LinkId>,
    /// Peers that could be asked once and cannot now, and since when.
    away_since_ns: BTreeMap<NodeId, u64>,
    round_trips: RoundTrips,
    stability: BTreeMap<NodeId, Stability>,
    /// The peers that may be to blame for a link that some node finds unstable. They are pinged in
    /// every tick, so that all nodes come to a judgement soon.
    pub(crate) suspects: Vec<NodeId>,
    /// The peers that are sent more than their links carry.
    behind: Vec<NodeId>,
    /// Until when this node counts as congested, because a link has had a long queue.
    congested_until_ns: u64,
    latency_target_ns: u64,
    /// The bytes of the largest transfer that is under way, and when all will have ended.
    transfer: (u64, u64),
    pub(crate) replies_dropped: u64,
    /// The unsent bytes of short messages and of long ones on each link, at most.
    limits: (usize, usize),
    /// Some link may have long messages.
    has_bulk: bool,
    /// The published messages that this node has seen, for their causal order.
    pub publish_clock: VectorClock,
}

impl Links {
    /// No links yet. The budget limits the backlog of each.
    pub fn new(budget: &Budget) -> Links {
        Links {
            limits: (budget.link, budget.link + LAG_WINDOWS * budget.large_writes),
            ..Links::default()
        }
    }

    pub(crate) fn open(&mut self, now_ns: u64, peer: NodeId, direction: Direction) -> LinkId {
        self.next_id += 1;
        let id = LinkId(self.next_id);
        let needs_proof = direction == Direction::Dialled
            && self.stability.entry(peer).or_default().needs_proof
            && !planted!(SmallPingsSuffice);
        let link = Link {
            peer,
            direction,
            out: BytesMut::new(),
            batch: BatchWriter::default(),
            bulk: BulkQueue::default(),
            sent_scripts: SentScripts::default(),
            received_scripts: ReceivedScripts::default(),
            sent_clock: 0,
            is_dirty: false,
            deferred_until_ns: None,
            // A new peer is asked how it is.
            is_busy: direction == Direction::Dialled,
            last_heard_ns: now_ns,
            ping_sent_ns: None,
            asked_ns: now_ns,
            has_answered: false,
            is_unresponsive: needs_proof,
            unresponsive_since_ns: now_ns,
            is_given_up: false,
            appended: 0,
            left_at_tick: 0,
            appended_when_heard: 0,
            bytes_before_ping: 0,
            parts: BytesMut::new(),
            incomplete_bytes: 0,
            spoken: Spoken {
                appended: 0,
                at_ns: now_ns,
            },
            received_since_ping: 0,
            stall_ns: 0,
            padding_due_ns: now_ns + IDLE_PING_EVERY_NS,
            proof: if needs_proof {
                Proof::AwaitsSmallPong
            } else {
                Proof::NotNeeded
            },
            flow: Flow::default(),
        };
        let link = self.links.entry(id).or_insert(link);
        if direction == Direction::Dialled {
            self.dialled.insert(peer, id);
            if !needs_proof {
                self.away_since_ns.remove(&peer);
            }
            // No write is stamped before the clocks were compared.
            Self::ping(&mut self.dirty, id, link, now_ns);
        }
        id
    }

    /// Forgets a link; says whose requests can no longer be answered, if any.
    pub(crate) fn close(&mut self, id: LinkId) -> Option<NodeId> {
        let link = self.links.remove(&id)?;
        if link.direction == Direction::Dialled && self.dialled.get(&link.peer) == Some(&id) {
            self.dialled.remove(&link.peer);
            if let Some(stability) = self.stability.get_mut(&link.peer) {
                stability.needs_proof = link.is_unresponsive;
                stability.add_stall(BREAK_NS.saturating_sub(link.stall_ns));
                stability.note_outage();
            }
            self.away_since_ns
                .entry(link.peer)
                .or_insert(self.last_tick_ns);
            return Some(link.peer);
        }
        None
    }

    /// The node at the other end of an open link, and which side has dialled.
    pub fn peer(&self, id: LinkId) -> Option<(NodeId, Direction)> {
        self.links.get(&id).map(|link| (link.peer, link.direction))
    }

    /// Whether a node can be asked now.
    #[inline]
    pub fn is_usable(&self, peer: NodeId) -> bool {
        let link = self.dialled.get(&peer).and_then(|id| self.links.get(id));
        link.is_some_and(|link| !link.is_unresponsive)
    }

    /// Since when a peer cannot be asked, milliseconds since 1970; none if it never could.
    pub(crate) fn away_since_ms(&self, peer: NodeId, now: Now) -> Option<u64> {
        let since_ns = self.away_since_ns.get(&peer)?;
        let away_ms = now.mono_ns.saturating_sub(*since_ns) / 1_000_000;
        Some(now.wall_ms().saturating_sub(away_ms))
    }

    /// Peers that cannot be asked, and since when, milliseconds since 1970.
    pub(crate) fn away(&self, now: Now) -> impl Iterator<Item = (NodeId, u64)> {
        let peers = self.away_since_ns.keys();
        peers.filter_map(move |peer| Some((*peer, self.away_since_ms(*peer, now)?)))
    }

    /// Some nodes are members no more.
    pub(crate) fn forget_all_but(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.away_since_ns.retain(|peer, _| is_member(peer));
        self.stability.retain(|peer, _| is_member(peer));
        self.round_trips.retain(is_member);
    }

    /// The peers whose answers stall often.
    pub(crate) fn unstable(&self) -> impl Iterator<Item = (NodeId, Grade)> {
        let peers = self.stability.iter();
        let grades = peers.map(|(peer, stability)| (*peer, stability.grade()));
        grades.filter(|(_, grade)| *grade > Grade::Stable)
    }

    /// Whether the answers of such a peer have stalled in the last seconds.
    pub(crate) fn is_any_still_stalling(&self) -> bool {
        self.stability.values().any(Stability::is_still_stalling)
    }

    /// The round trips to the peers, measured by pings.
    #[inline]
    pub fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// The links that peers have dialled.
    pub(crate) fn accepted(&self) -> Vec<LinkId> {
        let links = self.links.iter();
        let accepted = links.filter(|(_, link)| link.direction == Direction::Accepted);
        accepted.map(|(&id, _)| id).collect()
    }

    /// Peers that can be asked now.
    pub fn usable(&self) -> impl Iterator<Item = NodeId> {
        self.dialled
            .keys()
            .copied()
            .filter(|it| self.is_usable(*it))
    }

    /// Peers to which a link is open, whether or not they answer on it.
    pub fn connected(&self) -> impl Iterator<Item = NodeId> {
        self.dialled.keys().copied()
    }

    /// As [`Links::tell`], also to an unresponsive peer. If that was only paused, it gets the
    /// message later.
    pub fn tell_connected(&mut self, peer: NodeId, message: &Message) -> bool {
        let Some(&id) = self.dialled.get(&peer) else {
            return false;
        };
        let (bytes, link) = (wire::encoded_len(message), self.links.get_mut(&id));
        let Some(link) = link.filter(|it| !it.is_full_for(message, bytes, self.limits)) else {
            return false;
        };
        self.has_bulk |= Self::queue(&mut self.dirty, id, link, message, bytes);
        true
    }

    /// As [`Links::tell_connected`], for a published message. It counts towards the link's window.
    pub fn publish(&mut self, peer: NodeId, message: &Message) -> bool {
        let is_sent = self.tell_connected(peer, message);
        let link = self.dialled.get(&peer).filter(|_| is_sent);
        if let Some(link) = link.and_then(|id| self.links.get_mut(id)) {
            link.flow.published += wire::encoded_len(message) as u64;
        }
        is_sent
    }

    fn gauge(&self, now_ns: u64) -> Gauge {
        Gauge {
            now_ns,
            target_ns: self.latency_target_ns,
            bytes_max: self.limits.0 / WINDOW_PARTS,
        }
    }

    /// The peers that answer, and have a full window of published messages to read.
    pub(crate) fn full_of_messages(&self, now_ns: u64) -> impl Iterator<Item = NodeId> {
        let gauge = self.gauge(now_ns);
        let links = self.dialled.values().filter_map(|id| self.links.get(id));
        let full = links.filter(move |link| link.flow.is_full_of_messages(link.position(), gauge));
        full.filter(|link| !link.is_unresponsive)
            .map(|link| link.peer)
    }

    /// The peers that are sent more than their links carry, as of the end of the last turn.
    #[inline]
    pub(crate) fn behind(&self) -> &[NodeId] {
        &self.behind
    }

    /// Whether a link has recently had a long queue, as of the last tick.
    pub(crate) fn is_congested(&self) -> bool {
        self.last_tick_ns < self.congested_until_ns
    }

    /// Renews `loaded`. Only a link that was given bytes can have become loaded, so a turn costs
    /// nothing for the idle links of a large ring.
    fn find_loaded(&mut self, gauge: Gauge) {
        self.loaded.extend(self.dirty.iter().chain(&self.deferring));
        if self.has_bulk {
            self.loaded.extend(self.dialled.values());
        }
        let is_loaded = |link: &Link| {
            link.direction == Direction::Dialled && link.flow.is_loaded(link.position(), gauge)
        };
        self.loaded
            .retain(|id| self.links.get(id).is_some_and(is_loaded));
        self.loaded.sort_unstable();
        self.loaded.dedup();
    }

    /// Ends a turn: asks the peers of busy links to acknowledge what they were sent.
    pub fn request_acknowledgements(&mut self, now_ns: u64, latency_target_ns: u64) {
        self.latency_target_ns = latency_target_ns;
        let gauge = self.gauge(now_ns);
        self.behind.clear();
        self.find_loaded(gauge);
        for &id in &self.loaded {
            let Some(link) = self.links.get_mut(&id) else {
                continue;
            };
            if link.flow.needs_mark(link.position(), gauge) {
                let ping = Message::Ping(Ping {
                    id: now_ns,
                    padding: Bytes::new(),
                });
                // Unlike other pings, it must not pass the long messages.
                if link.bulk.bytes() > 0 {
                    let bytes = wire::encoded_len(&ping);
                    link.bulk.push(ping, bytes);
                } else {
                    Self::append(&mut self.dirty, id, link, &ping);
                }
                link.flow.mark(now_ns, link.position());
            }
            let distance = self.round_trips.distance(link.peer);
            if link.flow.is_behind(link.position(), gauge, distance) {
                self.behind.push(link.peer);
            }
            if link.flow.is_congested(link.position(), gauge, distance) && !link.is_unresponsive {
                self.congested_until_ns = now_ns + CONGESTED_NS;
            }
        }
    }

    /// Sends the publish clock, if it has to precede this message. A link that is far beyond its
    /// limit gets it later.
    fn send_clock_before(&mut self, id: LinkId, message: &Message) {
        if self.publish_clock.version() > 0
            && let Some(link) = self.links.get_mut(&id)
            && link.out.len() < self.limits.0 + LINK_BACKLOG_BYTES_MAX
            && let Some(clock) = self.publish_clock.before(message, link.sent_clock)
        {
            link.sent_clock = self.publish_clock.version();
            Self::append(&mut self.dirty, id, link, &clock);
        }
    }

    /// Sends a message that needs no answer to every peer that takes it now.
    pub fn tell_all(&mut self, message: &Message) {
        for peer in self.usable().collect::<Vec<_>>() {
            self.tell(peer, message);
        }
    }

    /// Puts a request on the link we dialled.
    pub fn send(&mut self, peer: NodeId, message: &Message) -> Result<(), SendRefusal> {
        self.hand(peer, message, true)
    }

    /// As [`Links::send`], for a message that may have script places.
    pub fn send_commands(&mut self, peer: NodeId, mut message: Message) -> Result<(), SendRefusal> {
        let id = *self.dialled.get(&peer).ok_or(SendRefusal::Down)?;
        let link = self.links.get_mut(&id).ok_or(SendRefusal::Down)?;
        // The script table is reset only while the link is below its backlog limit. So a backlogged
        // link queues at most one table of texts.
        let is_drained = link.bulk.bytes() == 0 && link.out.len() < self.limits.0;
        for text in link.sent_scripts.shorten(&mut message, is_drained) {
            Self::append(&mut self.dirty, id, link, &Message::ScriptText(text));
        }
        self.send(peer, &message)
    }

    /// Puts a request into the batch of the link that we dialled.
    pub(crate) fn send_entry(
        &mut self,
        peer: NodeId,
        topology: TopologyVersion,
        request: u64,
        entry: &Entry<'_>,
    ) -> Result<(), SendRefusal> {
        let id = *self.dialled.get(&peer).ok_or(SendRefusal::Down)?;
        let link = self.links.get_mut(&id).filter(|link| !link.is_unresponsive);
        let link = link.ok_or(SendRefusal::Down)?;
        if link.out.len() >= self.limits.0 {
            return Err(SendRefusal::Backlogged);
        }
        link.is_busy = true;
        link.extend(&mut self.dirty, id, |it| {
            it.batch.push(&mut it.out, topology, request, entry);
        });
        Ok(())
    }

    /// Puts a reply into the batch of the link that its request came by. It is short, so it has the
    /// room of a refusal in [`Links::reply`].
    pub(crate) fn reply_entry(&mut self, id: LinkId, request: u64, entry: &Entry<'_>) {
        match self.links.get_mut(&id) {
            Some(link) if link.out.len() < self.limits.0 + LINK_BACKLOG_BYTES_MAX => {
                link.extend(&mut self.dirty, id, |it| {
                    (it.batch).push(&mut it.out, TopologyVersion(0), request, entry);
                });
            }
            _ => self.replies_dropped += 1,
        }
    }

    /// Keeps a script text that has arrived, or puts texts back into a message that names them.
    ///
    /// # Errors
    /// If the peer has not numbered its texts as it should.
    pub(crate) fn receive_scripts(
        &mut self,
        id: LinkId,
        message: &mut Message,
    ) -> Result<(), WireError> {
        let Some(link) = self.links.get_mut(&id) else {
            return Ok(());
        };
        match message {
            Message::ScriptText(text) => link.received_scripts.insert(text),
            message => link.received_scripts.restore(message),
        }
    }

    /// Says something to a peer that needs no answer, if it takes it now.
    /// False: it cannot be reached, or takes too little, and does not hear it.
    pub fn tell(&mut self, peer: NodeId, message: &Message) -> bool {
        self.hand(peer, message, false).is_ok()
    }

    fn hand(
        &mut self,
        peer: NodeId,
        message: &Message,
        has_answer: bool,
    ) -> Result<(), SendRefusal> {
        let id = *self.dialled.get(&peer).ok_or(SendRefusal::Down)?;
        self.send_clock_before(id, message);
        let link = self.links.get_mut(&id).ok_or(SendRefusal::Down)?;
        if link.is_unresponsive {
            return Err(SendRefusal::Down);
        }
        let bytes = wire::encoded_len(message);
        if link.is_full_for(message, bytes, self.limits) {
            return Err(SendRefusal::Backlogged);
        }
        link.is_busy |= has_answer;
        self.has_bulk |= Self::queue(&mut self.dirty, id, link, message, bytes);
        Ok(())
    }

    /// Puts a reply on the link that its request came by, if that still exists.
    pub fn reply(&mut self, id: LinkId, message: &Message) {
        self.send_clock_before(id, message);
        let Some(link) = self.links.get_mut(&id) else {
            self.replies_dropped += 1;
            return;
        };
        let bytes = wire::encoded_len(message);
        if !link.is_full_for(message, bytes, self.limits) {
            self.has_bulk |= Self::queue(&mut self.dirty, id, link, message, bytes);
            return;
        }
        // Too much waits already. A short word still fits, and keeps the asker from taking a slow
        // connection for a dead node; what would be long becomes a short refusal.
        let short = match message {
            Message::GetReply(reply) => Message::GetReply(GetReply {
                id: reply.id,
                status: Status::Overloaded as i32,
                ..GetReply::default()
            }),
            Message::ScanReply(reply) => Message::ScanReply(ScanReply {
                id: reply.id,
                status: Status::Overloaded as i32,
                ..ScanReply::default()
            }),
            Message::Promise(reply) => Message::Promise(Promise {
                id: reply.id,
                status: Status::Overloaded as i32,
                ..Promise::default()
            }),
            short => short.clone(),
        };
        let (bytes, more) = (wire::encoded_len(&short), LINK_BACKLOG_BYTES_MAX);
        if link.is_full_for(&short, bytes, (self.limits.0 + more, self.limits.1 + more)) {
            self.replies_dropped += 1;
        } else {
            self.has_bulk |= Self::queue(&mut self.dirty, id, link, &short, bytes);
        }
    }

    /// Puts a reply on its link that must not be lost while later ones arrive. If too much waits
    /// already, the link is closed instead.
    pub fn reply_in_order(&mut self, id: LinkId, message: &Message) {
        self.send_clock_before(id, message);
        let Some(link) = self.links.get_mut(&id).filter(|link| !link.is_given_up) else {
            return;
        };
        let (bytes, more) = (wire::encoded_len(message), wire::MESSAGE_BYTES_MAX);
        if !link.is_full_for(message, bytes, (self.limits.0 + more, self.limits.1 + more)) {
            self.has_bulk |= Self::queue(&mut self.dirty, id, link, message, bytes);
            return;
        }
        self.replies_dropped += 1;
        link.is_given_up = true;
        self.given_up.push(id);
    }

    /// Tells all peers if a message of this length is a large transfer, and returns whether it is.
    pub fn announce_transfer(&mut self, now_ns: u64, bytes: usize) -> bool {
        if bytes < LARGE_TRANSFER_BYTES {
            return false;
        }
        let bytes = bytes as u64;
        self.expect_transfer(now_ns, bytes);
        self.tell_all(&Message::LargeTransfer(LargeTransfer { bytes }));
        true
    }

    /// How long the largest of the announced transfers may take; zero if none is expected.
    pub fn transfer_ns(&self) -> u64 {
        self.transfer.0 * TRANSFER_NS_PER_BYTE
    }

    pub(crate) fn expect_transfer(&mut self, now_ns: u64, bytes: u64) {
        let bytes = bytes.min(wire::MESSAGE_BYTES_MAX as u64);
        let (largest, until_ns) = self.transfer;
        let until_ns = until_ns.max(now_ns + bytes * TRANSFER_NS_PER_BYTE);
        self.transfer = (largest.max(bytes), until_ns);
    }

    /// Takes a part of a long message, and returns the message's kind and body with its last part.
    ///
    /// # Errors
    /// If the message is too long.
    pub(crate) fn join(&mut self, id: LinkId, part: &Part) -> Result<Option<Bytes>, WireError> {
        let Some(Link { parts, .. }) = self.links.get_mut(&id) else {
            return Ok(None);
        };
        if parts.len() + part.bytes.len() > wire::MESSAGE_BYTES_MAX {
            return Err(WireError::Length(parts.len() + part.bytes.len()));
        }
        parts.extend_from_slice(&part.bytes);
        Ok(part.is_last.then(|| std::mem::take(parts).freeze()))
    }

    fn ping(dirty: &mut Vec<LinkId>, id: LinkId, link: &mut Link, now_ns: u64) {
        link.ping_sent_ns = Some(now_ns);
        link.asked_ns = now_ns;
        link.received_since_ping = 0;
        link.bytes_before_ping = link.appended - link.appended_when_heard;
        let mut padding: &[u8] = &[];
        if link.proof == Proof::AwaitsLargePong(now_ns) {
            padding = &PROOF_PADDING;
        } else if now_ns >= link.padding_due_ns && !planted!(SmallPingsSuffice) {
            link.padding_due_ns = now_ns + PADDED_PING_EVERY_NS;
            padding = &PROOF_PADDING[..PADDING_BYTES];
        }
        let ping = Ping {
            id: now_ns,
            padding: Bytes::from_static(padding),
        };
        Self::append(dirty, id, link, &Message::Ping(ping));
        if link.bulk.bytes() == 0 {
            link.flow.mark(now_ns, link.position());
        }
    }

    /// A pong shows that the peer has read all that was sent before the ping with this id.
    pub(crate) fn acknowledge(&mut self, peer: NodeId, ping_id: u64, now_ns: u64) {
        let gauge = self.gauge(now_ns);
        let Some(&id) = self.dialled.get(&peer) else {
            return;
        };
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        link.flow.acknowledge(ping_id, gauge);
        match link.proof {
            // Sent together, both pings would be lost in one packet, and the cause would not show.
            Proof::AwaitsSmallPong => {
                link.proof = Proof::AwaitsLargePong(now_ns);
                link.unresponsive_since_ns = now_ns;
                Self::ping(&mut self.dirty, id, link, now_ns);
            }
            Proof::AwaitsLargePong(sent_ns) if ping_id >= sent_ns => {
                link.proof = Proof::NotNeeded;
                self.heard(now_ns, id);
            }
            Proof::AwaitsLargePong(_) | Proof::NotNeeded => {}
        }
    }

    /// Bytes have arrived on an accepted link: `input` with what was left over before, and `rest`
    /// without the complete frames. Returns whether the peer has been told nothing for a tick.
    pub(crate) fn note_received(
        &mut self,
        now_ns: u64,
        id: LinkId,
        input: usize,
        rest: usize,
    ) -> bool {
        let Some(link) = self.links.get_mut(&id) else {
            return false;
        };
        let bytes = input.saturating_sub(std::mem::replace(&mut link.incomplete_bytes, rest));
        let peer = link.peer;
        let has_spoken = link.appended != link.spoken.appended;
        let is_silent = bytes > 0 && !has_spoken && now_ns >= link.spoken.at_ns + TICK_NS;
        if has_spoken {
            self.note_spoken(now_ns, id);
        }
        let dialled = self.dialled.get(&peer);
        if let Some(link) = dialled.and_then(|id| self.links.get_mut(id)) {
            link.received_since_ping += bytes as u64;
        }
        is_silent
    }

    /// Something was put on an accepted link just now.
    pub(crate) fn note_spoken(&mut self, now_ns: u64, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.spoken = Spoken {
                appended: link.appended,
                at_ns: now_ns,
            };
        }
    }

    /// A peer has answered the ping that was sent at `asked_ns`.
    pub(crate) fn answered(&mut self, peer: NodeId, asked_ns: u64, now_ns: u64) {
        let [asked_at, now] = [asked_ns, now_ns].map(Duration::from_nanos);
        self.round_trips.sample(peer, asked_at, now);
        let id = self.dialled.get(&peer);
        if let Some(link) = id.and_then(|id| self.links.get_mut(id)) {
            link.has_answered = true;
        }
    }

    /// Whether a peer that seems to be there has not answered its first ping yet.
    pub(crate) fn awaits_first_pong(&self) -> bool {
        let mut dialled = self.dialled.values().filter_map(|id| self.links.get(id));
        dialled.any(|link| !link.has_answered && !link.is_unresponsive)
    }

    /// Returns whether the message has gone into the queue of long ones.
    fn queue(
        dirty: &mut Vec<LinkId>,
        id: LinkId,
        link: &mut Link,
        message: &Message,
        bytes: usize,
    ) -> bool {
        let is_bulk = link.bulk.takes(message, bytes);
        match is_bulk {
            true => link.bulk.push(message.clone(), bytes),
            false => Self::append(dirty, id, link, message),
        }
        is_bulk
    }

    /// Whether a link has no room for a long message.
    pub(crate) fn is_full_of_bulk(&self, id: LinkId) -> bool {
        let link = self.links.get(&id);
        link.is_some_and(|link| link.bulk.bytes() >= self.limits.1)
    }

    /// Whether the next turn can write more of some long message.
    pub(crate) fn can_feed(&self) -> bool {
        self.has_bulk && self.links.values().any(Link::can_feed)
    }

    fn append(dirty: &mut Vec<LinkId>, id: LinkId, link: &mut Link, message: &Message) {
        link.extend(dirty, id, |it| wire::encode(message, it.output()));
    }

    /// Takes note that a peer sent something on a link.
    pub(crate) fn heard(&mut self, now_ns: u64, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id)
            && link.proof == Proof::NotNeeded
        {
            link.last_heard_ns = now_ns;
            link.stall_ns = 0;
            link.appended_when_heard = link.appended;
            link.ping_sent_ns = None;
            if std::mem::take(&mut link.is_unresponsive) {
                self.away_since_ns.remove(&link.peer);
            }
        }
    }

    /// Looks after all dialled links; returns the peers that have just become unresponsive.
    pub(crate) fn tick(&mut self, now_ns: u64) -> Vec<NodeId> {
        // If this process itself was stopped or starved, silence says nothing about the others.
        // (While a ping is out, no ticks are quiet ones.)
        let elapsed_ns = now_ns.saturating_sub(self.last_tick_ns);
        let was_asleep = elapsed_ns > 4 * TICK_NS;
        let is_punctual = elapsed_ns < STALL_AFTER_NS;
        self.last_tick_ns = now_ns;
        if now_ns >= self.transfer.1 {
            self.transfer.0 = 0;
        }
        let transfer_ns = self.transfer.0 * TRANSFER_PATIENCE_NS_PER_BYTE;
        let mut lost = Vec::new();
        for (&peer, &id) in &self.dialled {
            let Some(link) = self.links.get_mut(&id) else {
                continue;
            };
            let left = link.appended - link.out.len() as u64;
            let is_socket_full = !link.out.is_empty() && link.deferred_until_ns.is_none();
            let is_writing = is_socket_full && left > link.left_at_tick;
            link.left_at_tick = left;
            let stability = self.stability.entry(peer).or_default();
            let grade_before = stability.grade();
            match link.ping_sent_ns {
                Some(_) if was_asleep || is_writing => link.ping_sent_ns = Some(now_ns),
                Some(sent_ns) => {
                    let patience_ns = link.patience_ns(self.round_trips.distance(peer));
                    let late_ns = sent_ns + patience_ns + transfer_ns;
                    let stalled_ns = late_ns - (UNRESPONSIVE_AFTER_NS - STALL_AFTER_NS);
                    // Until the round trip is known, distance would look like a stall.
                    let is_measured = self.round_trips.get(peer).is_some();
                    if now_ns >= stalled_ns && is_punctual && is_measured {
                        stability.add_stall(link.extend_stall());
                    }
                    if now_ns >= late_ns && !link.is_unresponsive {
                        stability.note_outage();
                        link.is_unresponsive = true;
                        link.unresponsive_since_ns = now_ns;
                        self.away_since_ns.entry(peer).or_insert(now_ns);
                        lost.push(peer);
                    }
                    let silent_ns = now_ns.saturating_sub(link.unresponsive_since_ns);
                    if link.is_unresponsive && !link.is_given_up && silent_ns >= GIVE_UP_AFTER_NS {
                        link.is_given_up = true;
                        self.given_up.push(id);
                        if matches!(link.proof, Proof::AwaitsLargePong(_)) {
                            tracing::warn!(%peer,
                                "peer answers small pings but not large ones; check the MTU");
                        }
                    }
                    // Asked again now and then. A machine that lost its power after it had taken
                    // the ping owes no answer, and says that the connection is gone only when it
                    // is sent something.
                    let is_asked_long_ago = now_ns.saturating_sub(sent_ns) >= IDLE_PING_EVERY_NS;
                    if link.is_unresponsive && is_asked_long_ago && link.out.is_empty() {
                        Self::ping(&mut self.dirty, id, link, now_ns);
                    }
                }
                None => {
                    let silent_ns = now_ns.saturating_sub(link.last_heard_ns);
                    let is_due = now_ns.saturating_sub(link.asked_ns) >= IDLE_PING_EVERY_NS
                        || stability.is_suspect()
                        || self.suspects.contains(&peer);
                    if is_due || (link.is_busy && silent_ns >= TICK_NS) {
                        link.is_busy = false;
                        Self::ping(&mut self.dirty, id, link, now_ns);
                    }
                }
            }
            if link.stall_ns == 0 && !link.is_unresponsive {
                stability.drain(elapsed_ns.min(QUIET_TICK_NS));
            }
            match (grade_before >= Grade::Chronic, stability.grade()) {
                (false, Grade::Chronic | Grade::Failing) => tracing::warn!(%peer,
                    "answers of a peer stall often; check for packet loss and CPU starvation"),
                (true, Grade::Stable) => tracing::info!(%peer, "peer answers in time again"),
                _ => {}
            }
        }
        lost
    }

    /// Whether no ping is unanswered or about to be sent.
    pub(crate) fn is_calm(&self) -> bool {
        let is_calm = |link: &Link| link.ping_sent_ns.is_none() && !link.is_busy;
        let mut dialled = self.dialled.values().filter_map(|id| self.links.get(id));
        dialled.all(is_calm)
    }

    /// Links that have been silent for so long that a new connection is the better hope.
    pub fn take_given_up(&mut self) -> Vec<LinkId> {
        std::mem::take(&mut self.given_up)
    }

    /// Hands out the unwritten bytes of the links that have got new ones since the last call.
    pub(crate) fn write_dirty(&mut self, mut write: impl FnMut(LinkId, &mut BytesMut)) {
        if std::mem::take(&mut self.has_bulk) {
            for (id, link) in &mut self.links {
                link.extend(&mut self.dirty, *id, |it| {
                    it.batch.close(&mut it.out);
                    it.bulk.feed(&mut it.out);
                });
                self.has_bulk |= link.bulk.bytes() > 0;
            }
        }
        for id in self.dirty.drain(..) {
            if let Some(link) = self.links.get_mut(&id) {
                link.is_dirty = false;
                link.deferred_until_ns = None;
                write(id, link.output());
            }
        }
    }

    /// The unsent bytes of the link that has most of them.
    pub(crate) fn greatest_backlog(&self) -> usize {
        let unsent = self
            .links
            .values()
            .map(|link| link.out.len() + link.bulk.bytes());
        unsent.max().unwrap_or(0)
    }

    /// The bytes still to be written; the shell takes from the front what its socket takes.
    pub(crate) fn output(&mut self, id: LinkId) -> Option<&mut BytesMut> {
        self.links.get_mut(&id).map(Link::output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Pong;

    const PEER: NodeId = NodeId(7);

    fn dirty(links: &mut Links) -> Vec<LinkId> {
        let mut dirty = Vec::new();
        links.write_dirty(|id, _| dirty.push(id));
        dirty
    }

    fn pong() -> Message {
        Message::Pong(Pong {
            id: 1,
            ..Pong::default()
        })
    }

    #[test]
    fn a_turn_visits_only_the_links_with_much_in_flight() {
        let mut links = Links::new(&Budget::default());
        let ids = [1, 2, 3].map(|peer| links.open(0, NodeId(peer), Direction::Dialled));
        let padded = Message::Ping(Ping {
            id: 1,
            padding: Bytes::from_static(&PROOF_PADDING),
        });
        for _ in 0..60 {
            links.send(NodeId(2), &padded).unwrap();
        }
        for now_ns in [1, 2 * TICK_NS] {
            links.request_acknowledgements(now_ns, TICK_NS);
            links.write_dirty(|_, out| out.clear());
            assert_eq!(links.loaded, [ids[1]]);
        }
        assert_eq!(links.behind(), [NodeId(2)]);
        links.acknowledge(NodeId(2), 1, 3 * TICK_NS);
        links.request_acknowledgements(3 * TICK_NS, TICK_NS);
        assert_eq!(links.loaded, []);
    }

    #[test]
    fn a_peer_without_a_link_is_refused() {
        let mut links = Links::new(&Budget::default());
        assert_eq!(links.send(PEER, &pong()), Err(SendRefusal::Down));
        let accepted = links.open(0, PEER, Direction::Accepted);
        assert_eq!(
            links.send(PEER, &pong()),
            Err(SendRefusal::Down),
            "not ours to ask on"
        );
        assert_eq!(links.close(accepted), None);
        let dialled = links.open(0, PEER, Direction::Dialled);
        assert_eq!(links.send(PEER, &pong()), Ok(()));
        assert_eq!(dirty(&mut links), [dialled]);
        assert_eq!(dirty(&mut links), []);
        assert_eq!(links.close(dialled), Some(PEER));
    }

    #[test]
    fn an_old_link_that_closes_late_does_not_take_the_new_one_down() {
        let mut links = Links::new(&Budget::default());
        let old = links.open(0, PEER, Direction::Dialled);
        links.open(0, PEER, Direction::Dialled);
        assert_eq!(links.close(old), None);
        assert!(links.is_usable(PEER));
    }

    #[test]
    fn a_stopped_peer_is_found_by_pings_and_comes_back_when_heard() {
        let mut links = Links::new(&Budget::default());
        let id = links.open(0, PEER, Direction::Dialled);
        let mut now_ns = 0;
        let mut lost_at_ns = None;
        while lost_at_ns.is_none() && now_ns < 10_000_000_000 {
            now_ns += TICK_NS;
            // Requests keep going out; nothing comes back.
            let _ = links.send(PEER, &pong());
            if links.tick(now_ns) == [PEER] {
                lost_at_ns = Some(now_ns);
            }
        }
        assert!(lost_at_ns.unwrap() <= 400_000_000 + TICK_NS);
        assert!(!links.is_usable(PEER));
        assert_eq!(links.send(PEER, &pong()), Err(SendRefusal::Down));
        assert_eq!(links.tick(now_ns + TICK_NS), [], "said once");
        links.heard(now_ns, id);
        assert!(links.is_usable(PEER));
    }

    #[test]
    fn a_peer_has_time_for_what_was_sent_before_the_ping() {
        let lost_after_ns = |value_bytes: usize| {
            let mut links = Links::new(&Budget::default());
            links.open(0, PEER, Direction::Dialled);
            let record = bytes::Bytes::from(vec![0; value_bytes]);
            let put = Message::Put(wire::Put {
                record,
                ..wire::Put::default()
            });
            links.send(PEER, &put).unwrap();
            let mut now_ns = 0;
            loop {
                // The socket takes everything at once, and nothing comes back.
                links.write_dirty(|_, out| out.clear());
                now_ns += TICK_NS;
                if links.tick(now_ns) == [PEER] {
                    break now_ns;
                }
            }
        };
        let (small_ns, large_ns) = (lost_after_ns(100), lost_after_ns(16 * 1024 * 1024));
        assert!(small_ns <= 400_000_000 + TICK_NS, "{small_ns}");
        assert!(
            (1_100_000_000..1_500_000_000).contains(&large_ns),
            "{large_ns}"
        );
    }

    #[test]
    fn a_peer_has_more_time_only_during_a_large_transfer() {
        let lost_after_ms = |silent_from_ns: u64| {
            let mut links = Links::new(&Budget::default());
            let id = links.open(0, PEER, Direction::Dialled);
            links.expect_transfer(0, 128 << 20);
            let mut ticks = (0..).map(|tick| tick * TICK_NS);
            let lost_ns = ticks.find(|now_ns| {
                if *now_ns <= silent_from_ns {
                    links.heard(*now_ns, id);
                }
                let _ = links.send(PEER, &pong());
                links.output(id).unwrap().clear();
                links.tick(*now_ns) == [PEER]
            });
            (lost_ns.unwrap() - silent_from_ns) / 1_000_000
        };
        assert!((3_500..4_000).contains(&lost_after_ms(0)));
        assert!(lost_after_ms(20_000_000_000) < 500);
    }

    #[test]
    fn a_silent_peer_is_asked_again_now_and_then() {
        let mut links = Links::new(&Budget::default());
        let id = links.open(0, PEER, Direction::Dialled);
        let mut asked = 0;
        for now_ns in (0..10_000_000_000).step_by(TICK_NS as usize) {
            links.tick(now_ns);
            if dirty(&mut links) == [id] {
                // The socket takes it, and nothing ever comes back.
                links.output(id).unwrap().clear();
                asked += 1;
            }
        }
        assert!(!links.is_usable(PEER));
        assert!((8..=10).contains(&asked), "{asked} pings in ten seconds");
    }

    #[test]
    fn a_peer_that_takes_bytes_is_alive_and_a_silent_one_is_given_up() {
        let mut links = Links::new(&Budget::default());
        let id = links.open(0, PEER, Direction::Dialled);
        let mut now_ns = TICK_NS;
        links.tick(now_ns);
        for _ in 0..1_000 {
            links.send(PEER, &pong()).unwrap();
        }
        for _ in 0..100 {
            now_ns += TICK_NS;
            assert_eq!(links.tick(now_ns), [], "its socket still takes bytes");
            bytes::Buf::advance(links.output(id).unwrap(), 10);
        }
        let mut given_up_ns = None;
        let stalled_ns = now_ns;
        while given_up_ns.is_none() && now_ns < stalled_ns + 10_000_000_000 {
            now_ns += TICK_NS;
            links.tick(now_ns);
            given_up_ns = (links.take_given_up() == [id]).then_some(now_ns);
        }
        assert!(given_up_ns.unwrap() - stalled_ns < 3_000_000_000);
        assert_eq!(links.take_given_up(), [], "said once");
    }

    #[test]
    fn our_own_sleep_is_not_held_against_the_peer() {
        let mut links = Links::new(&Budget::default());
        links.open(0, PEER, Direction::Dialled);
        links.tick(TICK_NS);
        let _ = links.send(PEER, &pong());
        links.tick(2 * TICK_NS);
        assert_eq!(links.tick(60_000_000_000), []);
        assert!(links.is_usable(PEER));
    }

    #[test]
    fn a_backlog_is_bounded() {
        let mut links = Links::new(&Budget::default());
        let id = links.open(0, PEER, Direction::Dialled);
        links.output(id).unwrap().resize(LINK_BACKLOG_BYTES_MAX, 0);
        assert_eq!(links.send(PEER, &pong()), Err(SendRefusal::Backlogged));
        // A short word still passes, and a long one becomes a short refusal.
        links.reply(id, &pong());
        let record = Some(bytes::Bytes::from(vec![0; 4096]));
        let reply = GetReply {
            id: 1,
            record,
            ..GetReply::default()
        };
        links.reply(id, &Message::GetReply(reply));
        let out = links.output(id).unwrap();
        assert!(out.len() < LINK_BACKLOG_BYTES_MAX + 100, "{}", out.len());
        assert_eq!(links.replies_dropped, 0);
        links
            .output(id)
            .unwrap()
            .resize(2 * LINK_BACKLOG_BYTES_MAX, 0);
        links.reply(id, &pong());
        assert_eq!(links.replies_dropped, 1);
    }
}

//! What every part of the simulated world shares: the time, the queue of what is to happen, the
//! network, the trace, and the all-seeing watch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_cluster::{ClusterView, DecodedMessage};
use mds_node::api::{Described, Request};
use mds_node::sync_io::RootOf;
use mds_types::{Epoch, NodeId, PartitionId, TopologyVersion};

use crate::checks::oracle::{Violation, Watch};
use crate::random::Random;
use crate::world::deployment::Deployment;
use crate::world::event::{Asker, ClientEvent, Event, NodeEvent, Part, Undo};
use crate::world::faults::{Counts, Traffic};
use crate::world::feature::{Feature, Features};
use crate::world::meter::Meter;
use crate::world::network::{ConnId, Network, Side};
use crate::world::queue::Queue;
use crate::world::regions::Layout;
use crate::world::regions::crossings::Crossings;
use crate::world::stalls::{Stalls, Work};
use crate::world::tape::Tape;
use crate::world::trace::Trace;
use crate::world::tuning::Tuning;

/// Which start of which node has surveyed the members, and what each of them said.
pub(crate) type Surveyed = ((usize, u64), Vec<(NodeId, Described)>);

/// A record that has vanished, and where.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Loss {
    pub(crate) node: usize,
    pub(crate) key: Bytes,
}

/// The shared part of the world.
#[derive(Default)]
pub(crate) struct Env {
    /// Simulated time, nanoseconds since the run began.
    pub(crate) now_ns: u64,
    queue: Queue<Event>,
    /// For the small delays between the threads of a machine.
    random: Random,
    pub(crate) network: Network,
    /// Which machine has which peer address.
    pub(crate) machines: BTreeMap<String, usize>,
    /// Faults that happened.
    pub(crate) counts: Counts,
    /// What the nodes came to do.
    pub(crate) reached: Counts,
    pub(crate) trace: Trace,
    pub(crate) watch: Watch,
    pub(crate) violations: Vec<Violation>,
    /// Machines whose disk may be to blame when the node on them stops.
    pub(crate) sick: BTreeSet<usize>,
    pub(crate) stalls: Stalls,
    /// Machines whose disk is below its reserve.
    pub(crate) low_disks: BTreeSet<usize>,
    /// When a process last died, nanoseconds.
    pub(crate) last_death_ns: u64,
    /// When the process of each machine last died, nanoseconds.
    pub(crate) deaths_ns: BTreeMap<usize, u64>,
    /// The features that a swarm has drawn. A preset has none.
    pub(crate) features: Option<Features>,
    /// The configuration of the cluster, if it is drawn.
    pub(crate) deployment: Option<Deployment>,
    /// The regions of the cluster, if they are drawn.
    pub(crate) layout: Option<Layout>,
    /// The copies of one value between the regions, while they are counted.
    pub(crate) crossings: Option<Crossings>,
    /// The settings of the nodes, if their performance is measured.
    pub(crate) tuning: Option<Tuning>,
    /// It counts only in runs with a `tuning`.
    pub(crate) meter: Meter,
    /// Machines whose wall clock was ever made wrong: they may refuse tokens.
    pub(crate) wrong_clocks: BTreeSet<usize>,
    /// Those among them that were ever wrong by more than [`FAR_US`].
    pub(crate) far_clocks: BTreeSet<usize>,
    /// Never were so many far off that the right ones were no majority: what the members agree on
    /// is the true time.
    pub(crate) is_time_agreed: bool,
    /// N was 1 at some time.
    pub(crate) had_single_replicas: bool,
    /// The fewest members that a ring had.
    members_min: usize,
    /// The next leader that has sent entries which it has not synced loses its power, for so long,
    /// nanoseconds.
    pub(crate) leader_loss: Option<u64>,
    /// Directories that are gone for good.
    pub(crate) lost: BTreeSet<NodeId>,
    /// Nodes that the administrator has asked to let onto the ring, or to let go.
    pub(crate) welcome: BTreeSet<NodeId>,
    /// The leader looks after the ring by itself.
    pub(crate) is_auto: bool,
    /// In auto mode: nodes that have been members that wait, and so may come onto the ring.
    pub(crate) newcomers: BTreeSet<NodeId>,
    /// In auto mode: nodes that were members and are none any more.
    pub(crate) struck_out: BTreeSet<NodeId>,
    /// The newest agreed ring that any node has shown.
    pub(crate) newest_ring: Option<Arc<ClusterView>>,
    /// Nodes that say they cannot go on, with the start that says so: the world's to handle.
    pub(crate) failures: Vec<((usize, u64), String)>,
    /// Keys of which a replica shows nothing any more: the world's to look at, with all replicas in
    /// view.
    pub(crate) gone: Vec<(usize, Bytes)>,
    /// Partitions that a replica has settled up to an epoch, likewise.
    pub(crate) settled: Vec<(usize, PartitionId, Epoch)>,
    /// Questions about sets that are on the way: by connection and number, who will answer, the
    /// version of the rings that they go by, and the roots.
    pub(crate) compared: BTreeMap<(ConnId, u64), (NodeId, TopologyVersion, Vec<RootOf>)>,
    /// Nodes scrub what they hold. In runs without that, nothing else can rely on it.
    pub(crate) scrubs: bool,
    /// How stores describe records for their totals. The plays of the course keep none.
    pub(crate) describe: Option<mds_storage::store::Describe>,
    /// Run files that a node keeps, if that is few. It then has little room for hints too.
    pub(crate) run_files_max: Option<usize>,
    /// Replicas keep only a few batches for each other, so a lagging one usually gets a gap.
    pub(crate) has_small_backlogs: bool,
    /// The sizes of the pages and runs of copies.
    pub(crate) copies: mds_node::CopyConfig,
    /// When each machine last acknowledged a client's write, nanoseconds.
    pub(crate) acknowledged_at_ns: BTreeMap<usize, u64>,
    /// Nodes know votes, and clients count.
    pub(crate) votes: bool,
    /// The greatest N that any ring had, or was to have: smaller quorums need not have met.
    pub(crate) replicas_max: u8,
    /// A record that a disk has lost, and that has not been found yet.
    pub(crate) lost_record: Option<Loss>,
    pub(crate) repairs: crate::world::repairs::Repairs,
    /// The timers of this machine's data thread do not fire before this time.
    pub(crate) late_timers: (usize, u64),
    /// The setting `backup` of all nodes.
    pub(crate) backup_setting: Option<&'static str>,
    /// The latest survey of members, until it is taken.
    pub(crate) surveyed: Option<Surveyed>,
    /// Takes down what happens, for programs. Most runs have none.
    pub(crate) tape: Option<Box<Tape>>,
    /// How long an answer is on its way to a client, nanoseconds.
    pub(crate) client_ns: (u64, u64),
    /// The nodes take round trips up to this for those of one data centre.
    pub(crate) ignored_round_trip: std::time::Duration,
}

/// A clock that is wrong by more than this moves what the members agree on, microseconds.
const FAR_US: u64 = 1_000_000;

impl Env {
    /// Whether a swarm has switched this feature on.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.is_some_and(|features| features.has(feature))
    }

    /// Whether a swarm has switched this feature off. A preset has switched nothing off.
    pub(crate) fn lacks(&self, feature: Feature) -> bool {
        self.features.is_some_and(|features| !features.has(feature))
    }

    /// A machine's wall clock is made wrong, by so much.
    pub(crate) fn clock_is_wrong(&mut self, node: usize, by_us: i64) {
        self.wrong_clocks.insert(node);
        if by_us.unsigned_abs() > FAR_US {
            self.far_clocks.insert(node);
        }
        self.judge_clocks();
    }

    /// A ring has so many members.
    pub(crate) fn ring_has(&mut self, members: usize) {
        self.members_min = self.members_min.min(members);
        self.judge_clocks();
    }

    /// Of few members a few wrong clocks are half.
    fn judge_clocks(&mut self) {
        self.is_time_agreed &= self.far_clocks.len() * 2 < self.members_min;
        self.watch.is_time_disputed = !self.is_time_agreed;
    }

    /// Whether a node judges by the right time: its own clock was never touched, nor most others.
    pub(crate) fn is_clock_trusted(&self, node: usize) -> bool {
        self.is_time_agreed && !self.wrong_clocks.contains(&node)
    }

    pub(crate) fn new(random: Random, network: Network, trace: Trace) -> Env {
        Env {
            random,
            network,
            trace,
            is_time_agreed: true,
            members_min: usize::MAX,
            scrubs: true,
            describe: Some(mds_node::store_io::describe),
            client_ns: (20_000, 200_000),
            ignored_round_trip: std::time::Duration::ZERO,
            ..Env::default()
        }
    }

    /// Plans an event. What lies in the past happens now.
    pub(crate) fn at(&mut self, at_ns: u64, event: Event) {
        self.queue.push(at_ns.max(self.now_ns), event);
    }

    pub(crate) fn after(&mut self, delay_ns: u64, event: Event) {
        self.at(self.now_ns + delay_ns, event);
    }

    pub(crate) fn node_after(
        &mut self,
        delay_ns: u64,
        (node, life): (usize, u64),
        event: NodeEvent,
    ) {
        self.after(delay_ns, Event::Node { node, life, event });
    }

    pub(crate) fn client_after(&mut self, delay_ns: u64, client: usize, event: ClientEvent) {
        self.after(delay_ns, Event::Client { client, event });
    }

    /// Takes the next event off the queue, if it is due by `until_ns`, and moves the time there.
    pub(crate) fn next(&mut self, until_ns: u64) -> Option<Event> {
        let (at_ns, event) = self.queue.pop(until_ns)?;
        self.now_ns = at_ns;
        event.note(at_ns, &mut self.trace);
        Some(event)
    }

    /// Forgets the large faults that are still to come, and their ends.
    pub(crate) fn drop_planned_faults(&mut self) {
        self.leader_loss = None;
        self.queue
            .retain(|event| !matches!(event, Event::Act(_) | Event::Undo(_)));
    }

    /// Whether a fault of this machine's disk is still to end.
    pub(crate) fn is_disk_faulty(&self, node: usize) -> bool {
        let ends = [Undo::DiskFull(node), Undo::ReadError(node)];
        self.queue
            .events()
            .any(|event| matches!(event, Event::Undo(undo) if ends.contains(undo)))
    }

    /// How long one thread takes to wake up for another, nanoseconds.
    pub(crate) fn hop_ns(&mut self) -> u64 {
        self.random.between(500, 30_000)
    }

    /// How much longer than usual this work of a node takes, nanoseconds.
    pub(crate) fn stall_ns(&mut self, node: usize, work: Work) -> u64 {
        self.stalls.delay_ns(node, work, self.now_ns)
    }

    /// How long the coming sync of a node's store or Raft log takes, nanoseconds.
    pub(crate) fn sync_ns(&mut self, node: usize, work: Work) -> u64 {
        self.network.sync_ns(node, &mut self.counts) + self.stall_ns(node, work)
    }

    /// A number of nanoseconds in this range.
    pub(crate) fn some_ns(&mut self, from_ns: u64, to_ns: u64) -> u64 {
        self.random.between(from_ns, to_ns)
    }

    pub(crate) fn line(&mut self, text: impl FnOnce() -> String) {
        self.trace.line(self.now_ns, text);
    }

    /// Has the recorder take note of something, if there is one.
    pub(crate) fn note(&mut self, note: impl FnOnce(&mut Tape)) {
        if let Some(tape) = &mut self.tape {
            tape.is_at(self.now_ns);
            note(tape);
        }
    }

    /// A node says that it cannot go on. That is right if its disk is to blame.
    pub(crate) fn node_failed(&mut self, name: (usize, u64), reason: String) {
        self.failures.push((name, reason));
    }

    /// Takes note that an invariant is broken.
    pub(crate) fn violated(&mut self, invariant: &'static str, detail: String) {
        self.trace
            .line(self.now_ns, || format!("VIOLATED: {invariant}: {detail}"));
        self.violations.push(Violation {
            at_ns: self.now_ns,
            invariant,
            detail,
        });
    }

    // ---- the network --------------------------------------------------------------------------

    /// Nothing gets through any more from the first to the second of each pair.
    pub(crate) fn cut(&mut self, traffic: Traffic, pairs: &[(usize, usize)]) {
        self.network.cut(traffic, pairs);
        self.note(|tape| tape.links_are(traffic, pairs, "cut"));
    }

    /// It does again, unless something else cuts it too.
    pub(crate) fn mend(&mut self, traffic: Traffic, pairs: &[(usize, usize)]) {
        self.network.mend(traffic, pairs);
        self.note(|tape| tape.links_are(traffic, pairs, "whole"));
    }

    /// Makes the syncs of a machine's disk slower; by nothing: as fast as before.
    pub(crate) fn slow_disk(&mut self, node: usize, by_ns: u64) {
        self.network.slow_disk(node, by_ns);
        self.note(|tape| tape.disk_is(node, by_ns));
    }

    /// Sends a datagram if `traffic` is gossip, and else a control message.
    pub(crate) fn send_packet(&mut self, traffic: Traffic, from: usize, to: &str, bytes: Bytes) {
        let Some(&to) = self.machines.get(to) else {
            return;
        };
        if self.network.sick.drops((from, to), bytes.len()) {
            return;
        }
        let is_gossip = traffic == Traffic::Gossip;
        let arrivals = self.network.fate(traffic, (from, to), &mut self.counts);
        let usual_ns = self.network.usual_ns((from, to));
        self.note(|tape| {
            let heard = match is_gossip {
                true => DecodedMessage::in_datagram(&bytes),
                false => DecodedMessage::in_message(&bytes),
            };
            tape.packet((from, to), heard, &arrivals, usual_ns);
        });
        for delay_ns in arrivals {
            let bytes = bytes.clone();
            match is_gossip {
                true => self.after(delay_ns, Event::Datagram { to, bytes }),
                false => self.after(delay_ns, Event::Message { to, bytes }),
            }
        }
    }

    /// Sends a part of a stream; it arrives behind all that was sent before.
    pub(crate) fn send_part(&mut self, conn: ConnId, to: Side, part: Part) {
        let sent_ns = (self.network).departure_ns(self.now_ns, conn, to, part.bytes());
        let at_ns = (self.network).stream_arrival_ns(sent_ns, conn, to, &mut self.counts);
        if let (Some(tape), Part::Bytes(bytes)) = (&mut self.tape, &part)
            && let Some(ends) = self.network.conn(conn)
        {
            let ends = (ends.end(to.other()).node, ends.end(to).node);
            tape.is_at(self.now_ns);
            tape.wrote((conn, to), ends, bytes, at_ns.saturating_sub(self.now_ns));
        }
        self.at(at_ns, Event::Stream { conn, to, part });
    }

    /// Writes data to a stream.
    pub(crate) fn write(&mut self, conn: ConnId, to: Side, bytes: Bytes) {
        if self.tuning.is_some()
            && let Some((_, node)) = self.network.pair_to(conn, to)
        {
            self.meter.wrote((conn, to), node, &bytes);
        }
        if let Some(crossings) = &mut self.crossings
            && let Some(ends) = self.network.conn(conn)
        {
            let (from, to) = (ends.end(to.other()).node, ends.end(to).node);
            let sites = &self.network.sites;
            crossings.note((sites.of_node(from), sites.of_node(to)), &bytes);
        }
        let (pieces, is_reset) = self.network.pieces(bytes, &mut self.counts);
        let bytes_max = self.network.piece_bytes_max(conn, to);
        for mut piece in pieces {
            while piece.len() > bytes_max {
                self.send_part(conn, to, Part::Bytes(piece.split_to(bytes_max)));
            }
            self.send_part(conn, to, Part::Bytes(piece));
        }
        if is_reset {
            self.send_part(conn, to, Part::Reset);
            self.send_part(conn, to.other(), Part::Reset);
        }
    }

    /// A client sends a request to a node, where it is after so long.
    pub(crate) fn ask_node(&mut self, delay_ns: u64, node: usize, from: Asker, request: Request) {
        let delay_ns = delay_ns + self.network.sites.request_ns(from.client, node);
        self.note(|tape| tape.asked(from, node, &request, delay_ns));
        let request = Box::new(request);
        self.after(
            delay_ns,
            Event::Request {
                node,
                from,
                request,
            },
        );
    }

    /// Clients are not part of the faulty network: their way is safe.
    pub(crate) fn tell_client(&mut self, client: usize, event: ClientEvent) {
        let delay_ns = self.random.between(self.client_ns.0, self.client_ns.1)
            + self.network.sites.reply_ns(client);
        self.note(|tape| tape.answers(client, &event, delay_ns));
        self.client_after(delay_ns, client, event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::faults::FaultConfig;
    use crate::world::trace::Detail;

    #[test]
    fn two_wrong_clocks_are_outvoted_until_they_are_half() {
        let random = Random::new(1);
        let network = Network::new(random.part("network", 0), FaultConfig::none());
        let mut env = Env::new(random, network, Trace::new(Detail::Whole));
        env.ring_has(5);
        env.clock_is_wrong(1, -10 * FAR_US as i64);
        env.clock_is_wrong(4, -20 * FAR_US as i64);
        assert!(env.is_clock_trusted(0) && !env.is_clock_trusted(1));
        env.ring_has(4);
        assert!(!env.is_clock_trusted(0));
    }
}

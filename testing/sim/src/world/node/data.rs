//! The data thread: requests, peers' bytes and the store's answers into the core; at the end of
//! each turn everything that came of them out of it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::ClusterView;
use mds_node::api::{FRONT_HTTP, Op, Request, Tag};
use mds_node::front::Frontend;
use mds_node::handshake::{Answer, Channel, HANDSHAKE_TIMEOUT, HelloMaker, Pauses, check};
use mds_node::snapshot::SnapshotOp;
use mds_node::store_io::{ReadQuery, Ticket, read};
use mds_node::{DecodedTrees, Direction, LinkId, Node, WorkerJob};
use mds_storage::pace::Unpaced;
use mds_types::{NodeId, Quorum};

use super::heard::Heard;
use super::outputs::{Outputs, write};
use super::words::say_messages;
use super::{ControlInput, Origin, Process};
use crate::checks::oracle::{old_rings_are_refused, queues_are_bounded, scrubs_find_nothing};
use crate::world::deployment::Trial;
use crate::world::env::Env;
use crate::world::event::{Asker, NodeEvent, Part};
use crate::world::network::{ConnId, Side};
use crate::world::trace::Detail;

/// The data thread's state.
pub(super) struct DataLane {
    pub(super) core: Node,
    view: Arc<ClusterView>,
    decoded_trees: DecodedTrees,
    links: BTreeMap<LinkId, (ConnId, Side)>,
    /// What has arrived and is no whole frame yet, per connection past its handshake.
    inputs: BTreeMap<ConnId, (LinkId, BytesMut)>,
    dials: BTreeMap<NodeId, Dial>,
    calls: BTreeMap<u64, Call>,
    next_call: u64,
    is_turn_due: bool,
    /// When the timer that counts fires, simulated time; others are stale.
    timer_ns: u64,
}

/// A client that waits for an answer.
pub(super) struct Call {
    pub(super) asker: Asker,
    /// If it is about one key.
    pub(super) asked: Option<Asked>,
}

/// What a request about one key says.
pub(super) struct Asked {
    pub(super) key: Bytes,
    pub(super) r: Option<Quorum>,
    pub(super) w: Option<Quorum>,
}

/// The care for a connection to one peer.
#[derive(Debug, Default)]
struct Dial {
    conn: Option<ConnId>,
    pauses: Pauses,
}

impl DataLane {
    pub(super) fn new(core: Node, view: Arc<ClusterView>) -> DataLane {
        DataLane {
            core,
            view,
            // Simulated runs have few commands, so every tree that is searched counts as hot.
            decoded_trees: DecodedTrees::new(1),
            links: BTreeMap::new(),
            inputs: BTreeMap::new(),
            dials: BTreeMap::new(),
            calls: BTreeMap::new(),
            next_call: 0,
            is_turn_due: false,
            timer_ns: u64::MAX,
        }
    }

    /// Clients that wait for an answer.
    pub(super) fn askers(&self) -> impl Iterator<Item = Asker> {
        self.calls.values().map(|call| call.asker)
    }
}

impl Process {
    /// A client's request.
    pub(crate) fn on_request(&mut self, from: Asker, request: Request, env: &mut Env) {
        self.data.next_call += 1;
        let tag = Tag {
            front: FRONT_HTTP,
            id: self.data.next_call,
        };
        let (options, op) = (&request.options, &request.op);
        let asked = match op {
            Op::Put { key, .. } | Op::Delete { key } | Op::Get { key } => Some(Asked {
                key: key.clone(),
                r: options.read_quorum,
                w: options.write_quorum,
            }),
            _ => None,
        };
        if matches!(op, Op::Snapshot(op) if matches!(**op, SnapshotOp::Take { .. })) {
            super::cuts::delay_timers(self.node, env);
        }
        self.data.calls.insert(tag.id, Call { asker: from, asked });
        self.data
            .core
            .submit(self.clock.at(env.now_ns), request, tag);
        self.schedule_end_of_turn(env);
    }

    pub(super) fn schedule_end_of_turn(&mut self, env: &mut Env) {
        if !self.data.is_turn_due {
            self.data.is_turn_due = true;
            let hop_ns = env.hop_ns();
            env.node_after(hop_ns, self.name(), NodeEvent::EndTurn);
        }
    }

    /// The end of a turn: everything that its inputs brought about leaves together.
    pub(super) fn end_turn(&mut self, env: &mut Env) {
        self.data.is_turn_due = false;
        let (name, now) = (self.name(), self.clock.at(env.now_ns));
        let mut outputs = Outputs {
            name,
            now,
            view: self.control.view(),
            epoch_times: &self.control.epoch_times,
            reader: self.store.as_ref().map(|store| &store.reader),
            decoded_trees: &self.data.decoded_trees,
            calls: &mut self.data.calls,
            front: &mut self.front.front,
            links: &self.data.links,
            batches: Vec::new(),
            given_up: Vec::new(),
            env,
        };
        let due = self.data.core.end_turn(now, &mut outputs);
        let Outputs {
            batches, given_up, ..
        } = outputs;
        for batch in batches {
            self.store_batch(batch, env);
        }
        for (conn, side) in given_up {
            env.reached.count("unresponsive link closed");
            self.hang_up(conn, side, env);
        }
        self.flush_redis_clients(env);
        if due.is_turn_due {
            self.schedule_end_of_turn(env);
        }
        self.arm_data_timer(due.timer_ns, env);
    }

    /// The thread that walks has found an answer.
    pub(super) fn walk(&mut self, ticket: Ticket, query: &ReadQuery, env: &mut Env) {
        let store = self.store.as_ref();
        let answer = store.and_then(|store| read(&store.reader, query, &Unpaced).ok());
        if self.disk.is_stopped() {
            return;
        }
        let now = self.clock.at(env.now_ns);
        self.data.core.on_read_done(now, ticket, query, answer);
        self.schedule_end_of_turn(env);
    }

    /// A thread for scripts runs a job.
    pub(super) fn run_job(&mut self, job: WorkerJob, env: &mut Env) {
        let now = self.clock.at(env.now_ns);
        let done = job.run(now, self.store.as_ref().map(|lane| &lane.reader));
        self.data.core.on_job_done(now, done);
        self.schedule_end_of_turn(env);
    }

    fn arm_data_timer(&mut self, deadline_ns: u64, env: &mut Env) {
        let mut at_ns = self.clock.when(deadline_ns).max(env.now_ns);
        if env.late_timers.0 == self.node {
            at_ns = at_ns.max(env.late_timers.1);
        }
        if at_ns < self.data.timer_ns || self.data.timer_ns <= env.now_ns {
            self.data.timer_ns = at_ns;
            env.node_after(at_ns - env.now_ns, self.name(), NodeEvent::DataTimer);
        }
    }

    pub(super) fn on_data_timer(&mut self, env: &mut Env) {
        if env.now_ns < self.data.timer_ns {
            // An earlier deadline has been armed and served since.
            return;
        }
        self.data.timer_ns = u64::MAX;
        if env.late_timers.0 == self.node && env.now_ns < env.late_timers.1 {
            return self.arm_data_timer(self.clock.at(env.now_ns).mono_ns, env);
        }
        let stats = self.data.core.stats();
        let trial = env.deployment.as_ref().map(|it| it.trial);
        let has_small_limits = trial != Some(Trial::OneSickNode) && env.tuning.is_none();
        if has_small_limits
            && let Some(broken) =
                queues_are_bounded::check(self.node, &stats, self.ledger().as_deref())
        {
            env.violated(broken.0, broken.1);
        }
        if stats.sequencer_count_corrections > 0 {
            let invariant = "batches carry the exact number of keys";
            env.violated(invariant, format!("node {} has corrected it", self.node));
        }
        let is_loss_planted = env.counts.0.contains_key("record silently lost");
        // What a disk that is damaged just now says is looked at elsewhere.
        let is_sound = self.origin == Origin::Itself && !env.is_damaged(self.node);
        if let Some(broken) = scrubs_find_nothing::check(self.node, &stats.scrub, is_loss_planted)
            && is_sound
        {
            env.violated(broken.0, broken.1);
        }
        let now = self.clock.at(env.now_ns);
        self.data.core.on_timer(now);
        let core = &mut self.data.core;
        self.front.front.on_time(core.now(now), core);
        self.front.front.start_due(core.now(now), core);
        if let Some(report) = self.data.core.take_ring_report() {
            self.control_input(ControlInput::Report(report), env);
        }
        self.schedule_end_of_turn(env);
    }

    pub(super) fn on_view(&mut self, view: Arc<ClusterView>, env: &mut Env) {
        self.data.view = view.clone();
        for &peer in view.members.keys().filter(|&&peer| peer != view.me) {
            if let Entry::Vacant(place) = self.data.dials.entry(peer) {
                place.insert(Dial::default());
                env.node_after(0, (self.node, self.life), NodeEvent::Dial(peer));
            }
        }
        self.data.core.on_view(view);
        self.schedule_end_of_turn(env);
    }

    // ---- connections --------------------------------------------------------------------------

    pub(super) fn dial(&mut self, peer: NodeId, env: &mut Env) {
        let view = &self.data.view;
        let machine = view
            .info(peer)
            .and_then(|info| env.machines.get(&info.peer_addr))
            .copied();
        let Some(machine) = machine else {
            return self.redial(peer, env);
        };
        let maker = HelloMaker {
            incarnation: self.incarnation,
            boot_nonce: self.control.control.boot_nonce(),
        };
        let hello = maker.hello(view, peer, Channel::Data);
        let conn = env.network.dial((self.node, self.life), machine);
        self.data.dials.entry(peer).or_default().conn = Some(conn);
        let hello = Bytes::copy_from_slice(&hello.encode());
        env.send_part(conn, Side::Acceptor, Part::Hello(hello));
        let timeout_ns = HANDSHAKE_TIMEOUT.as_nanos() as u64;
        env.node_after(timeout_ns, self.name(), NodeEvent::DialTimeout(conn));
    }

    fn redial(&mut self, peer: NodeId, env: &mut Env) {
        let name = self.name();
        let dial = self.data.dials.entry(peer).or_default();
        dial.conn = None;
        let pause_ns = dial.pauses.next_pause().as_nanos() as u64;
        env.node_after(pause_ns, name, NodeEvent::Dial(peer));
    }

    pub(super) fn on_dial_timeout(&mut self, conn: ConnId, env: &mut Env) {
        if self.dialled_peer(conn).is_some() && !self.data.inputs.contains_key(&conn) {
            self.hang_up(conn, Side::Dialler, env);
        }
    }

    /// Closes a connection from this side.
    fn hang_up(&mut self, conn: ConnId, side: Side, env: &mut Env) {
        self.on_conn_ended(conn, side, env);
        env.send_part(conn, side.other(), Part::Reset);
    }

    fn dialled_peer(&self, conn: ConnId) -> Option<NodeId> {
        let mut dials = self.data.dials.iter();
        dials
            .find(|(_, dial)| dial.conn == Some(conn))
            .map(|(&peer, _)| peer)
    }

    /// Somebody dialled this node. Says whether it is welcome, as the real check decides.
    pub(crate) fn on_hello(&mut self, conn: ConnId, hello: &[u8], env: &mut Env) {
        let checked = check(&self.control.view(), hello);
        let answer = Bytes::from(Answer::to(&checked).encode());
        match checked {
            Ok((_, hello)) => {
                let name = self.name();
                if let Some(conn) = env.network.conn(conn) {
                    conn.end_mut(Side::Acceptor).life = name.1;
                }
                self.open_link(conn, hello.from, Side::Acceptor, env);
                env.send_part(conn, Side::Dialler, Part::Answer(answer));
            }
            Err(_) => {
                env.send_part(conn, Side::Dialler, Part::Answer(answer));
                env.network.leave(conn, Side::Acceptor);
            }
        }
    }

    /// The other side has answered this node's hello.
    pub(crate) fn on_answer(&mut self, conn: ConnId, answer: &[u8], env: &mut Env) {
        let Some(peer) = self.dialled_peer(conn) else {
            return;
        };
        match Answer::decode(answer) {
            Ok(Answer::Welcome) => {
                if let Some(dial) = self.data.dials.get_mut(&peer) {
                    dial.pauses.reset();
                }
                self.open_link(conn, peer, Side::Dialler, env);
            }
            refused => {
                let node = self.node + 1;
                env.line(|| format!("node {node} was rejected by {peer}: {refused:?}"));
                self.on_conn_ended(conn, Side::Dialler, env);
            }
        }
    }

    fn open_link(&mut self, conn: ConnId, peer: NodeId, side: Side, env: &mut Env) {
        let direction = match side {
            Side::Dialler => Direction::Dialled,
            Side::Acceptor => Direction::Accepted,
        };
        let now = self.clock.at(env.now_ns);
        let link = self.data.core.on_link_open(now, peer, direction);
        self.data.links.insert(link, (conn, side));
        self.data.inputs.insert(conn, (link, BytesMut::new()));
        self.schedule_end_of_turn(env);
    }

    /// Bytes of a peer.
    pub(crate) fn on_bytes(&mut self, conn: ConnId, side: Side, bytes: &[u8], env: &mut Env) {
        let Some((link, input)) = self.data.inputs.get_mut(&conn) else {
            return;
        };
        input.extend_from_slice(bytes);
        if env.trace.has(Detail::Messages) {
            let ends = env.network.conn(conn);
            let from = ends.map_or(0, |ends| ends.end(side.other()).node);
            say_messages(from, self.node, input, env);
        }
        let now = self.clock.at(env.now_ns);
        let accepted_from = self.data.view.rings.accepted_from;
        let heard = Heard::of(input, accepted_from);
        let has_old = heard.has_old_requests(accepted_from);
        let before = has_old.then(|| self.data.core.stats());
        let understood = self.data.core.on_link_bytes(now, *link, input);
        if let Some(before) = before {
            let now = self.data.core.stats();
            let puts = now.replica_puts - before.replica_puts;
            let gets = now.replica_gets - before.replica_gets;
            let check = |routed: &[_], done| {
                old_rings_are_refused::check(self.node, accepted_from, routed, done)
            };
            let broken = check(&heard.puts, puts).or_else(|| check(&heard.gets, gets));
            if let Some(broken) = broken {
                env.violated(broken.0, broken.1);
            }
        }
        heard.note_comparisons(
            conn,
            (self.node, self.life),
            self.incarnation.node_id(),
            env,
        );
        if let Err(error) = understood {
            env.violated("nodes can decode each other's messages", error.to_string());
            env.send_part(conn, side.other(), Part::Reset);
            self.on_conn_ended(conn, side, env);
        }
        self.schedule_end_of_turn(env);
    }

    /// A connection has come to its end on this side.
    pub(crate) fn on_conn_ended(&mut self, conn: ConnId, side: Side, env: &mut Env) {
        env.network.leave(conn, side);
        if let Some((link, _)) = self.data.inputs.remove(&conn) {
            self.data.links.remove(&link);
            self.data
                .core
                .on_link_closed(self.clock.at(env.now_ns), link);
            self.schedule_end_of_turn(env);
        }
        if let Some(peer) = self.dialled_peer(conn) {
            self.redial(peer, env);
        }
    }

    pub(super) fn on_writable(&mut self, conn: ConnId, env: &mut Env) {
        let link = self.data.inputs.get(&conn).map(|&(link, _)| link);
        let end = link.and_then(|link| self.data.links.get(&link));
        if let (Some(link), Some(&end)) = (link, end)
            && let Some(out) = self.data.core.link_output(link)
        {
            write(end, out, env);
        }
        if self.data.core.has_more_output() {
            self.schedule_end_of_turn(env);
        }
    }

    // ---- for the run --------------------------------------------------------------------------

    /// Peers that can be asked now.
    pub(crate) fn usable_peers(&self) -> Vec<NodeId> {
        self.data.core.usable_peers()
    }
}

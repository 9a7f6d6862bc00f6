//! The takeover: how a replica becomes the sequencer.
//!
//! It has a majority promise its ballot, and continues from the highest batch among them
//! ([`Takeover`]). It serves once a batch is committed under its ballot.
//! The [first batch](first_batch) of a database has further duties.

use std::collections::VecDeque;

use mds_dynamo::coordinator::{backoff_ns_max, unavailable};
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::ReplicaSet;
use mds_protocol::sequence::{Acceptor, Takeover};
use mds_types::database::prefix;
use mds_types::{Epoch, NodeId, Version, planted};

use super::mailbox::{Scope, Search, ToForwarder};
use super::overlay::Overlay;
use super::placement::Window;
use super::replica::Local;
use super::round::Round;
use super::run::Indexes;
use super::sessions::Sessions;
use super::term::{End, NOT_SERVING, Phase, Term};
use crate::api::RequestError;
use crate::sequencer::first_batch::Leftovers;
use crate::wire::{SequenceReply, Status, Step};

/// Beyond a majority and their own round trip, the other reachable replicas are awaited this long.
/// One of them may have a batch that a majority has lost with its power, if WAL syncs are relaxed.
const STRAGGLER_NS: u64 = 50_000_000;

/// The same before the first batch, where all replicas together can show that there is no data.
const FIRST_STRAGGLER_NS: u64 = 500_000_000;

/// A takeover that has got no ballot after this long, and so many round trips, is given up.
const START_NS_MAX: u64 = 1_500_000_000;
const START_ROUND_TRIPS: u64 = 6;

/// A takeover lasts so many round trips, so a rival pauses for up to as long.
const TAKEOVER_ROUND_TRIPS: u64 = 3;

/// A takeover that waits for the clock looks again after this long.
const CLOCK_WAIT_NS: u64 = 10_000_000;

/// The promises for a ballot so far.
pub(super) struct Promises {
    /// The epoch in which the ballot was drawn.
    epoch: Epoch,
    acceptors: Vec<Acceptor>,
    leftovers: Leftovers,
    /// Until when the last replicas are awaited.
    until_ns: Option<u64>,
}

impl Promises {
    /// Takes a replica's answer, and returns its status.
    pub(super) fn take(&mut self, index: usize, status: Status, reply: SequenceReply) -> Status {
        if status != Status::Ok {
            return status;
        }
        let Ok(acceptor) = Acceptor::decode_with_batch(reply.acceptor.clone(), reply.batch.clone())
        else {
            return Status::Malformed;
        };
        self.acceptors.push(acceptor);
        self.leftovers.add(index, reply);
        status
    }

    pub(super) fn are_enough(
        &mut self,
        cx: &Scope<'_>,
        round: &Round,
        acceptors: &Replicas,
    ) -> bool {
        if !round.is_met() {
            return false;
        }
        // A healthy majority does not wait for a sick disk.
        let is_impaired = |index: usize| cx.ranking().is_impaired(acceptors.nodes()[index]);
        if round.waiting.iter().all(is_impaired) && !round.acked.iter().any(is_impaired) {
            return true;
        }
        let now_ns = cx.now.mono_ns;
        let is_first = self.acceptors.iter().all(|it| it.last().id().number == 0);
        let wait_ns = if is_first {
            FIRST_STRAGGLER_NS
        } else {
            STRAGGLER_NS
        };
        let distances = (round.waiting.iter()).map(|it| cx.distance_ns(acceptors.nodes()[it]));
        let expected_ns = now_ns.max(round.started_ns + distances.max().unwrap_or(0));
        let until_ns = *self.until_ns.get_or_insert(expected_ns + wait_ns);
        round.waiting.is_empty() || now_ns >= until_ns.min(round.deadline_ns)
    }

    pub(super) fn next_deadline_ns(&self, round: &Round) -> u64 {
        round
            .next_deadline_ns()
            .min(self.until_ns.unwrap_or(u64::MAX))
    }
}

/// A takeover gives up after this long.
fn takeover_ns_max(cx: &Scope<'_>) -> u64 {
    START_NS_MAX + START_ROUND_TRIPS * cx.span_ns() + cx.grace_ns()
}

impl Term {
    /// Begins a takeover for a forwarder. `holder`: the sequencer as this replica knows it.
    ///
    /// # Errors
    /// What the forwarder is told instead.
    pub(super) fn begin(
        cx: &mut Scope<'_>,
        holder: Option<NodeId>,
        search: Search,
    ) -> Result<Term, ToForwarder> {
        let (me, candidates) = (cx.view.me, cx.candidates());
        if let Some(holder) = holder.filter(|it| is_alternative(cx, *it, &search.avoided)) {
            return Err(ToForwarder::Elsewhere(holder));
        }
        let acceptors = cx.acceptors(prefix(cx.database));
        let needs = cx.rings.sequence_needs(&acceptors);
        let not_ready = || ToForwarder::Refused(RequestError::NotReady(NOT_SERVING.to_owned()));
        if !cx.is_serving || candidates.index_of(me).is_none() {
            return Err(not_ready());
        }
        if let Some(short) = needs.unmet_by(cx.usable(&acceptors)) {
            return Err(ToForwarder::Refused(unavailable(short)));
        }
        let is_forced = search.is_forced && !cx.abilities.is_unstable(me);
        if !is_forced && cx.ranking().is_outranked(&candidates) {
            return Err(ToForwarder::Elsewhere(me));
        }
        let now_ns = cx.now.mono_ns;
        Ok(Term {
            ballot: Version::default(),
            ring: cx.rings.version(),
            acceptors,
            phase: Phase::Starting(now_ns),
            proposed: None,
            early_reads: Default::default(),
            started_ns: now_ns,
            is_established: false,
            is_read_only: false,
            end: None,
            seekers: Vec::new(),
            outvoted_ns: None,
            avoided: search.avoided,
            head: Default::default(),
            commits: Default::default(),
            announce_ns: None,
            late: Default::default(),
            positions: Default::default(),
            routes: Default::default(),
            sessions: Sessions::default(),
            withheld: Default::default(),
            queue: VecDeque::new(),
            gathering: None,
            published_bytes: 0,
            running: Default::default(),
            first_arrival_ns: 0,
            worker: Default::default(),
            behind: Default::default(),
            overlay: Overlay::default(),
            count: Default::default(),
            indexes: Indexes::None,
            builds: Default::default(),
            build_step_ns: 0,
            step_ns: None,
            complete: ReplicaSet::EMPTY,
            fastest: ReplicaSet::EMPTY,
            is_quorum_prompt: false,
            now_ms: 0,
            written_ns: None,
            has_progressed: false,
            window: Window::new(now_ns),
            locality: Default::default(),
            successor: None,
        })
    }

    /// Draws a ballot and asks for promises, if that is due.
    pub(super) fn prepare(&mut self, cx: &mut Scope<'_>, local: &Local) {
        let now_ns = cx.now.mono_ns;
        let give_up_ns = self.started_ns + takeover_ns_max(cx);
        let Phase::Starting(at_ns) = &mut self.phase else {
            return;
        };
        if now_ns < *at_ns {
            return;
        }
        if now_ns >= give_up_ns {
            let why = "no replica could become the sequencer of the database in time";
            return self.fail(RequestError::Overloaded(why));
        }
        let (ballot, epoch) = match cx.new_ballot(self.head.top.max(local.seen.hlc)) {
            Ok(Some(drawn)) => drawn,
            Ok(None) => return *at_ns = now_ns + CLOCK_WAIT_NS,
            Err(error) => return self.fail(error),
        };
        (self.ballot, self.ring) = (ballot, cx.rings.version());
        self.acceptors = cx.acceptors(prefix(cx.database));
        self.positions = Default::default();
        let quorum = (&self.acceptors, cx.rings.sequence_needs(&self.acceptors));
        let request = self.request(cx, Step::Prepare);
        let promises = Promises {
            epoch,
            acceptors: Vec::new(),
            leftovers: Leftovers::default(),
            until_ns: None,
        };
        let round = Round::start(cx, quorum, request, ReplicaSet::EMPTY);
        self.phase = Phase::Preparing(round, promises);
    }

    /// A replica has promised a higher ballot, or holds a batch with a greater timestamp.
    pub(super) fn on_preempted(&mut self, cx: &mut Scope<'_>, top: Version) {
        let _ = cx.observe(top.hlc);
        let is_preparing = matches!(self.phase, Phase::Preparing(..));
        if !is_preparing || is_alternative(cx, top.node, &self.avoided) {
            self.end.get_or_insert(End::Successor(top.node));
            return;
        }
        // Two replicas that avoid each other may compete, so they pause for different times.
        let is_rival = top.node != cx.view.me && cx.is_usable(top.node);
        let noise = (cx.view.me.0 ^ cx.now.mono_ns).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let pause_ns_max = backoff_ns_max(5) + TAKEOVER_ROUND_TRIPS * cx.span_ns();
        let pause_ns = u64::from(is_rival) * (noise % pause_ns_max);
        self.head.top = self.head.top.max(top.hlc);
        self.phase = Phase::Starting(cx.now.mono_ns + pause_ns);
        cx.wake_term();
    }

    /// A replica has refused a batch that a majority had already committed. If its higher ballot
    /// leads to no takeover, it would refuse every batch of this term. So a new term begins.
    pub(super) fn on_outvoted_late(&mut self, cx: &mut Scope<'_>, top: Version) {
        let since_ns = *self.outvoted_ns.get_or_insert(cx.now.mono_ns);
        if cx.now.mono_ns >= since_ns + takeover_ns_max(cx) {
            let _ = cx.observe(top.hlc);
            self.end.get_or_insert(End::Successor(cx.view.me));
        }
    }

    pub(super) fn on_promised(&mut self, cx: &mut Scope<'_>, round: &Round, promises: Promises) {
        let takeover = Takeover::of(&promises.acceptors, self.ballot, promises.epoch);
        let header = match &takeover {
            Takeover::Committed(header, _) => header,
            Takeover::Uncertain(batch) => batch.header(),
        };
        let Some(sessions) = self.withheld.sessions_of(header, cx.now.mono_ns) else {
            let why = "the last batch of the database is malformed";
            return self.fail(RequestError::NotReady(why.to_owned()));
        };
        (self.sessions, self.count.keys) = (sessions, header.keys);
        let (head, commits) = match takeover {
            Takeover::Uncertain(batch) => {
                self.overlay = Overlay::new(batch.id().number);
                return self.propose_again(cx, batch);
            }
            Takeover::Committed(head, commits) => (head, commits),
        };
        self.overlay = Overlay::new(head.id.number + 1);
        (self.head, self.commits) = (head, commits);
        let mut intent_keys = Vec::new();
        if self.head.id.number == 0 {
            let (drawn, replicas) = ((self.ballot, promises.epoch), self.acceptors.nodes().len());
            intent_keys = promises.leftovers.begin(&mut self.head, drawn, replicas);
            let is_empty = self.head.legacy_epoch == Epoch(0);
            self.count.keys = is_empty.then_some(0);
        }
        self.fastest = round.acked;
        self.begin_first_run(cx, intent_keys);
    }
}

/// Whether a forwarder should be sent to this other node.
fn is_alternative(cx: &Scope<'_>, node: NodeId, avoided: &[NodeId]) -> bool {
    node != cx.view.me
        && cx.is_usable(node)
        && !avoided.contains(&node)
        && cx.candidates().index_of(node).is_some()
        && !planted!(RivalsDuel)
}

//! The forwarder: it gets this node's commands for a database to the sequencer, in their order.
//!
//! It asks the last known holder of the ballot, and then the replicas after that one in ring order.
//! Those near that holder come first, because its clients were there. When it loses the sequencer,
//! it searches again and resends all that is unanswered.
//!
//! **Invariants**
//!
//! 1. A command keeps its number, by which a sequencer recognizes one that has run before.
//! 2. Commands are addressed to a ballot. A copy that is delayed on its way to an earlier sequencer
//!    can therefore not take effect after a later one has answered.
//! 3. Only answers of the current attempt count, and those of one connection arrive in order.
//! 4. A command fails with "nothing was done" only if every copy of it is known not to have run.
//! 5. Without a client, it replaces a sequencer only if a majority has lost that one too. A replica
//!    behind a bad link would otherwise take the database away from the clients.
//! 6. An eviction is not sent, or sent again, once another node may have taken over as the evictor.
//!    That node would have deleted other keys for the same excess.

use std::collections::VecDeque;
use std::sync::Arc;

use mds_dynamo::coordinator::unavailable;
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::ReplicaSet;
use mds_types::database::prefix;
use mds_types::{Hlc, NodeId, Version, planted};

use super::command::{Action, Answer, Command, Origin};
use super::limits::COUNTED_BYTES_MAX;
use super::mailbox::{Output, Scope, Search, Sent, ToForwarder, ToSequencer};
use super::round::NS_PER_BYTE;
use super::sessions::QUEUE_FULL;
use crate::api::{RequestError, Tag};

/// A message takes no further command once it has so many bytes.
const MESSAGE_BYTES: usize = 1024 * 1024;

/// A replica that has neither taken over nor refused after this long is passed over.
const ASK_NS_MAX: u64 = 15_000_000_000;

/// A node that has handed its database over is avoided for this long. Until the successor has taken
/// over, it would name that node as the sequencer.
const HANDOVER_NS: u64 = 1_000_000_000;

/// A takeover and the command after it need so many round trips. Both [`HANDOVER_NS`] and the
/// default timeout are that much longer.
const FAILOVER_ROUND_TRIPS: u64 = 6;

/// After so many terms that have ended at one instant, the search waits for the next tick. A term
/// that needs no I/O could otherwise begin and end for ever within one turn.
const TERMS_AT_ONCE_MAX: u32 = 8;

/// An eviction that is older fails instead of being sent. A new evictor waits twice as long.
pub(crate) const EVICTION_AGE_NS_MAX: u64 = 500_000_000;

/// A command that is not answered yet.
struct Request {
    origin: Origin,
    command: Arc<Command>,
    bytes: usize,
    submitted_ns: u64,
    deadline_ns: u64,
    /// Its client has chosen no timeout, so it waits as long as the sequencer makes progress,
    /// and for slow disks.
    is_patient: bool,
    /// The copies of it that may have run.
    doubts: u32,
}

impl Request {
    fn is_outdated(&self, now_ns: u64) -> bool {
        now_ns > self.submitted_ns + EVICTION_AGE_NS_MAX && self.command.is_eviction()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Route {
    #[default]
    Unknown,
    /// A search has failed. The next one begins with the next tick.
    Paused,
    /// This node is being asked, since this time.
    Asking(NodeId, u64),
    Known(NodeId, Version),
}

#[derive(Default)]
pub(super) struct Forwarder {
    /// In the order of their numbers. One that has ended out of order leaves a gap.
    requests: VecDeque<Option<Request>>,
    /// The number of the first of them.
    first: u64,
    /// Those with lower numbers were sent under the current attempt.
    next_to_send: u64,
    /// What the sequencer was last told of `first`.
    confirmed: u64,
    /// The reads that another node has answered early since then.
    confirmed_reads: Vec<u64>,
    route: Route,
    attempt: u64,
    /// Where a search begins.
    hint: Option<NodeId>,
    /// The replicas that the current search has asked, and the most telling refusal.
    tried: Vec<NodeId>,
    refusal: Option<RequestError>,
    /// Those of them that have answered that they are not the sequencer.
    declined: Vec<NodeId>,
    is_forced: bool,
    /// The node that has last handed the database over, and until when it is avoided.
    resigned: Option<(NodeId, u64)>,
    /// When a known sequencer's term has last ended, and how many have ended at that instant.
    ended: (u64, u32),
}

impl Forwarder {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Takes a command. It ends with an [`Output::Answer`].
    pub(super) fn submit(
        &mut self,
        cx: &mut Scope<'_>,
        (origin, command): (Origin, Command),
        (deadline_ns, is_patient): (u64, bool),
    ) {
        let bytes = command.bytes();
        cx.node.links.announce_transfer(cx.node.now.mono_ns, bytes);
        *cx.pending_bytes += bytes.min(COUNTED_BYTES_MAX);
        cx.mailbox.unanswered += 1;
        self.requests.push_back(Some(Request {
            origin,
            command: Arc::new(command),
            bytes,
            submitted_ns: cx.now.mono_ns,
            deadline_ns: deadline_ns + u64::from(is_patient) * bytes as u64 * NS_PER_BYTE,
            is_patient,
            doubts: 0,
        }));
        cx.wake_forwarder();
    }

    /// Has a batch committed, which also ends the pending ones.
    pub(super) fn submit_barrier(&mut self, cx: &mut Scope<'_>) {
        let barrier = (Origin::Nobody, Command::new(Vec::new(), Action::Barrier));
        let deadline_ns = cx.now.mono_ns + cx.config.timeout_ns(None);
        self.submit(cx, barrier, (deadline_ns, true));
    }

    /// Sends what is new. `holder`: the sequencer as this node's replica knows it.
    pub(super) fn flush(&mut self, cx: &mut Scope<'_>, holder: Option<NodeId>) {
        match self.route {
            Route::Unknown if !self.is_empty() => {
                if self.tried.is_empty() {
                    self.hint = holder.or(self.hint);
                }
                self.ask_next(cx);
            }
            Route::Known(node, ballot) => {
                while self.next_to_send < self.end() && self.send(cx, node, ballot) {}
                if node == cx.view.me {
                    self.confirm(cx);
                }
            }
            Route::Unknown | Route::Paused | Route::Asking(..) => {}
        }
    }

    /// A term on `node` has ended, and has named this successor.
    pub(super) fn note_handover(&mut self, cx: &Scope<'_>, node: NodeId, successor: NodeId) {
        if successor != node {
            let avoided_ns = HANDOVER_NS + FAILOVER_ROUND_TRIPS * cx.span_ns();
            self.resigned = Some((node, cx.now.mono_ns + avoided_ns));
        }
    }

    /// The client's request behind a command.
    pub(super) fn tag_of(&mut self, number: u64) -> Option<Tag> {
        match self.request(number)?.origin {
            Origin::Caller(caller, _) => caller.tag(),
            Origin::Pipeline(position) => Some(position.tag),
            Origin::Reader { .. } | Origin::Size(_) | Origin::Nobody => None,
        }
    }

    /// The number of the next command.
    fn end(&self) -> u64 {
        self.first + self.requests.len() as u64
    }

    fn request(&mut self, number: u64) -> Option<&mut Request> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.requests.get_mut(index)?.as_mut()
    }

    /// Sends the next commands as one message. False if the link takes nothing now.
    fn send(&mut self, cx: &mut Scope<'_>, node: NodeId, ballot: Version) -> bool {
        let from = self.next_to_send.max(self.first);
        let (mut commands, mut bytes, mut next) = (Vec::new(), 0, from);
        commands.reserve((self.end() - from) as usize);
        while next < self.end() && bytes < MESSAGE_BYTES {
            match self.request(next) {
                Some(request) if request.is_outdated(cx.now.mono_ns) => {
                    let error = RequestError::NotReady("the eviction is outdated".to_owned());
                    self.give_up(cx, next, &error);
                }
                Some(request) => {
                    commands.push((next, Ok(request.command.clone())));
                    bytes += request.bytes;
                }
                None => {}
            }
            next += 1;
        }
        let sent = Sent {
            ballot,
            boot: cx.view.my_boot,
            attempt: self.attempt,
            confirmed: self.first,
            confirmed_reads: std::mem::take(&mut self.confirmed_reads),
            commands,
        };
        if !cx.tell_sequencer(node, ToSequencer::Commands(sent)) {
            return false;
        }
        for number in from..next {
            if let Some(request) = self.request(number) {
                request.doubts += 1;
            }
        }
        (self.next_to_send, self.confirmed) = (next, self.first);
        true
    }

    /// Lets the sequencer forget the answers that have arrived.
    fn confirm(&mut self, cx: &mut Scope<'_>) {
        if let Route::Known(node, ballot) = self.route
            && self.confirmed < self.first
        {
            self.send(cx, node, ballot);
        }
    }

    /// Whether it waits for a sequencer that it cannot reach, instead of searching for another.
    fn spares_sequencer(&self, cx: &Scope<'_>, candidates: &Replicas) -> bool {
        let ranking = cx.ranking();
        let is_lost = |node: &NodeId| {
            ranking.has_lost(cx.view.me, *node) && candidates.index_of(*node).is_some()
        };
        let Some(sequencer) = self.hint.filter(is_lost) else {
            return false;
        };
        let mut requests = self.requests.iter().flatten();
        let has_client = requests.any(|request| !matches!(request.origin, Origin::Nobody));
        if has_client {
            return false;
        }
        let acceptors = cx.acceptors(prefix(cx.database));
        let agrees = |index: &usize| ranking.has_lost(acceptors.nodes()[*index], sequencer);
        let agreeing = cx.usable(&acceptors).iter().filter(agrees).collect();
        !cx.rings.sequence_needs(&acceptors).are_met_by(agreeing)
    }

    /// Asks the next replica to be the sequencer, or ends the search.
    fn ask_next(&mut self, cx: &mut Scope<'_>) {
        let candidates = cx.candidates();
        if self.spares_sequencer(cx, &candidates) {
            return self.end_search(Route::Paused);
        }
        let nodes = candidates.nodes();
        let start = self.hint.and_then(|node| candidates.index_of(node));
        let start = start.filter(|_| !planted!(RivalsDuel));
        loop {
            let in_order = nodes.iter().cycle().skip(start.unwrap_or(0));
            let in_order = in_order.take(nodes.len()).copied();
            let is_open = |node: &NodeId| cx.is_usable(*node) && !self.tried.contains(node);
            let (mut open, mut avoided): (Vec<NodeId>, Vec<NodeId>) = in_order.partition(is_open);
            // All forwarders have to agree, so it counts only whether a replica is near.
            let origin = self.hint.unwrap_or(cx.view.me);
            open.sort_by_key(|node| cx.ranking().distance_ns(origin, *node) > 0);
            if self.is_forced {
                open.sort_by_key(|node| cx.ranking().of(*node, &candidates));
            }
            if cx.abilities.is_unstable(cx.view.me) {
                // The sequencer does not move because this node's own links fail. But this node
                // declines the role, so the others must not wait for it to resume an earlier term.
                // Nor must two replicas name each other, as they do after an unused handover.
                avoided = vec![cx.view.me];
                avoided.extend(self.declined.iter().filter(|node| **node != cx.view.me));
            }
            let resigned = self
                .resigned
                .filter(|(_, until_ns)| cx.now.mono_ns < *until_ns);
            avoided.extend(resigned.map(|(node, _)| node));
            let Some(&node) = open.first() else {
                if std::mem::replace(&mut self.is_forced, true) {
                    break;
                }
                self.tried.clear();
                continue;
            };
            self.attempt += 1;
            self.tried.push(node);
            let search = Search {
                attempt: self.attempt,
                avoided,
                is_forced: self.is_forced,
            };
            if cx.tell_sequencer(node, ToSequencer::Find(search)) {
                self.route = Route::Asking(node, cx.now.mono_ns);
                return;
            }
        }
        let refusal = self.refusal.take();
        let refusal = refusal.or_else(|| cx.usable(&candidates).is_empty().then(|| no_quorum(cx)));
        self.end_search(Route::Paused);
        if let Some(refusal) = refusal {
            self.fail(cx, &refusal, |request| request.doubts == 0);
        }
    }

    fn note_declined(&mut self, node: NodeId) {
        if !self.declined.contains(&node) {
            self.declined.push(node);
        }
    }

    fn end_search(&mut self, route: Route) {
        self.tried.clear();
        self.declined.clear();
        (self.route, self.refusal, self.is_forced) = (route, None, false);
    }

    /// The node of the current attempt is of no use. `next` should be asked first.
    fn leave(&mut self, cx: &mut Scope<'_>, node: NodeId, next: NodeId) {
        // A sequencer that only needs a new ballot may be asked again.
        if matches!(self.route, Route::Known(..)) && next != node {
            self.tried.push(node);
        }
        (self.route, self.hint) = (Route::Unknown, Some(next));
        self.attempt += 1;
        match self.is_empty() {
            true => self.end_search(Route::Unknown),
            false => self.ask_next(cx),
        }
    }

    pub(super) fn on_message(&mut self, cx: &mut Scope<'_>, attempt: u64, message: ToForwarder) {
        let is_current = attempt == self.attempt;
        match (message, self.route) {
            (ToForwarder::NotRun(numbers), _) => numbers.iter().for_each(|it| self.acquit(*it)),
            (ToForwarder::Overloaded(numbers), _) => {
                let error = RequestError::Overloaded(QUEUE_FULL);
                for number in numbers {
                    self.acquit(number);
                    if is_current {
                        self.give_up(cx, number, &error);
                    }
                }
            }
            _ if !is_current => {}
            (ToForwarder::Answers(answers), _) => {
                cx.mailbox.outputs.reserve(answers.len());
                let is_remote = !matches!(self.route, Route::Known(node, _) if node == cx.view.me);
                for (number, answer) in answers {
                    let is_read = |request: &mut Request| request.command.is_read_command;
                    if is_remote && number > self.first && self.request(number).is_some_and(is_read)
                    {
                        self.confirmed_reads.push(number);
                    }
                    self.finish(cx, number, answer);
                }
                cx.wake_forwarder();
            }
            (ToForwarder::Working, _) => {
                let deadline_ns = cx.now.mono_ns + cx.config.timeout_ns(None);
                let requests = self.requests.iter_mut().flatten();
                for request in requests.filter(|request| request.is_patient) {
                    request.deadline_ns = request.deadline_ns.max(deadline_ns);
                }
            }
            (ToForwarder::Leading(ballot), Route::Asking(node, _)) => {
                self.end_search(Route::Known(node, ballot));
                (self.hint, self.next_to_send) = (Some(node), self.first);
                self.resigned = None;
                cx.wake_forwarder();
            }
            (ToForwarder::Elsewhere(next), Route::Asking(node, _)) => {
                self.note_declined(node);
                self.leave(cx, node, next);
            }
            (ToForwarder::Elsewhere(next), Route::Known(node, _)) => {
                self.note_handover(cx, node, next);
                let (now_ns, (at_ns, count)) = (cx.now.mono_ns, self.ended);
                self.ended = (now_ns, if at_ns == now_ns { count + 1 } else { 1 });
                if self.ended.1 > TERMS_AT_ONCE_MAX {
                    self.attempt += 1;
                    return self.end_search(Route::Paused);
                }
                self.leave(cx, node, next);
            }
            (ToForwarder::Refused(error), Route::Asking(node, _)) => {
                if !matches!(self.refusal, Some(RequestError::Unavailable { .. })) {
                    self.refusal = Some(error);
                }
                self.note_declined(node);
                self.leave(cx, node, node);
            }
            _ => {}
        }
    }

    pub(super) fn on_peer_lost(&mut self, cx: &mut Scope<'_>, peer: NodeId) {
        if let Route::Asking(node, _) | Route::Known(node, _) = self.route
            && node == peer
        {
            self.leave(cx, node, node);
        }
    }

    /// Ends the commands whose time is over, and repeats what could not be done before.
    pub(super) fn tick(&mut self, cx: &mut Scope<'_>) {
        let (now_ns, grace_ns) = (cx.now.mono_ns, cx.grace_ns());
        // The sequencer's reports of progress cannot pass a large reply on the link.
        let patience_ns = grace_ns + cx.links.transfer_ns() + FAILOVER_ROUND_TRIPS * cx.span_ns();
        let is_late =
            |it: &Request| it.deadline_ns + u64::from(it.is_patient) * patience_ns <= now_ns;
        if self.requests.iter().flatten().any(is_late) {
            let error = self.refusal.clone().unwrap_or_else(|| no_quorum(cx));
            self.fail(cx, &error, is_late);
        }
        match self.route {
            Route::Paused => self.route = Route::Unknown,
            Route::Asking(node, since_ns) if now_ns >= since_ns + ASK_NS_MAX + grace_ns => {
                self.leave(cx, node, node);
            }
            _ => self.confirm(cx),
        }
        if !self.is_empty() {
            cx.wake_forwarder();
        }
    }

    /// Ends these commands without an answer of the sequencer.
    pub(super) fn fail_all(&mut self, cx: &mut Scope<'_>, error: &RequestError) {
        self.fail(cx, error, |_| true);
    }

    fn fail(
        &mut self,
        cx: &mut Scope<'_>,
        error: &RequestError,
        is_one: impl Fn(&Request) -> bool,
    ) {
        for number in self.first..self.end() {
            if self.request(number).is_some_and(|request| is_one(request)) {
                self.give_up(cx, number, error);
            }
        }
    }

    /// One copy of a command is known not to have run.
    fn acquit(&mut self, number: u64) {
        if let Some(request) = self.request(number) {
            request.doubts = request.doubts.saturating_sub(1);
        }
    }

    /// `error` says that nothing was done, and is used only if that is certain.
    fn give_up(&mut self, cx: &mut Scope<'_>, number: u64, error: &RequestError) {
        let Some(request) = self.request(number) else {
            return;
        };
        let error = match request.doubts == 0 || request.command.only_reads() {
            true => error.clone(),
            false => RequestError::Undecided,
        };
        self.finish(cx, number, Err(error));
    }

    fn finish(&mut self, cx: &mut Scope<'_>, number: u64, answer: Answer) {
        let index = number.checked_sub(self.first).map(|index| index as usize);
        let slot = index.and_then(|index| self.requests.get_mut(index));
        if let Some(request) = slot.and_then(Option::take) {
            cx.release(request.bytes.min(COUNTED_BYTES_MAX));
            cx.mailbox.unanswered -= 1;
            if request.command.allows_stale {
                let seen = answer.as_ref().map_or(Hlc(0), |done| done.version.hlc);
                cx.output(Output::ReadElsewhere(seen));
            }
            cx.output(Output::Answer(request.origin, answer));
        }
        while self.requests.pop_front_if(|it| it.is_none()).is_some() {
            self.first += 1;
        }
    }
}

/// The error for a command that has found no sequencer.
fn no_quorum(cx: &Scope<'_>) -> RequestError {
    let candidates = cx.candidates();
    let (needs, usable) = (cx.rings.sequence_needs(&candidates), cx.usable(&candidates));
    match needs.are_met_by(usable) {
        true => unavailable(needs.shortfall(ReplicaSet::EMPTY)),
        false => unavailable(needs.shortfall(usable)),
    }
}

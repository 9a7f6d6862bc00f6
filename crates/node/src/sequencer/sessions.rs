//! Sessions: what a sequencer remembers of each forwarder, so that no command takes effect twice.
//!
//! A batch carries the answers that their forwarders have not confirmed yet. The next sequencer
//! repeats such an answer instead of running the command again.
//!
//! **Invariants**
//!
//! 1. The answer of a command that has changed something is in the batch with that change.
//! 2. A command that has changed nothing may run again. But if a later command of its connection
//!    has changed something, its answer is in that batch too: it must not see that change.
//!    The same holds for a command that was refused: it must not run after that change.
//! 3. Where an answer is too large or too old to be kept, the outcome is reported as unknown.
//! 4. The forwarder on the sequencer's node gets its answers before the next batch leaves, so only
//!    one batch carries them. The only replica of a database [withholds](Withheld) them.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_protocol::sequence::{BatchId, Header};
use mds_types::{NodeId, planted};
use prost::Message as _;

use super::command::{Answer, answer_from_wire, answer_to_wire};
use super::run::Ran;
use crate::api::RequestError;
use crate::store_io::ReplyTo;
use crate::wire::{ForwardReply, LoggedSession, LoggedSessions};

/// The bytes of one node's answers in a batch, at most.
const LOGGED_BYTES_MAX: usize = 512 * 1024;

/// The answers for a node that has been silent for this long are forgotten.
const SILENCE_NS_MAX: u64 = 15_000_000_000;

pub(super) const QUEUE_FULL: &str = "too many commands wait for the sequencer";

/// One start of one forwarder's node.
#[derive(Debug, Default)]
pub(super) struct Session {
    boot: u64,
    /// The attempt of its latest commands, and where they came from.
    pub route: Option<(u64, ReplyTo)>,
    /// Unconfirmed answers, each with whether a batch has to carry it.
    answers: BTreeMap<u64, (ForwardReply, bool)>,
    /// Batches carry all answers with lower numbers.
    logged_below: u64,
    forgotten_below: u64,
    confirmed: u64,
    heard_ns: u64,
    /// Its commands in the current window of [`placement`](super::placement), and those of them
    /// that come from clients.
    pub commands: u64,
    pub client_commands: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_node: BTreeMap<NodeId, Session>,
    /// A forwarder has begun an attempt since the current run began.
    pub has_new_attempt: bool,
}

/// What a batch carries of the answers for the sequencer's own node.
#[derive(Clone, Copy)]
pub(super) enum OwnAnswers<'a> {
    /// All that are needed. The function is `is_repeatable` of [`Sessions::keep`].
    Logged(&'a dyn Fn(&Ran) -> bool),
    /// Only that the commands may have run.
    Withheld,
}

/// The complete sessions of the batches that were in flight when a term of the only replica ended.
///
/// That replica is also the next sequencer, and its own clients do not survive a restart. So their
/// answers need not be in the WAL. Any other sequencer would report their outcome as unknown.
#[derive(Default)]
pub(super) struct Withheld(Vec<(BatchId, Bytes)>);

impl Withheld {
    pub(super) fn add(&mut self, header: &Header, sessions: Bytes) {
        // A takeover continues from this batch, or from the one before it.
        self.0.retain(|(id, _)| *id == header.previous);
        self.0.push((header.id, sessions));
    }

    /// The sessions after a batch. `None` if they are malformed.
    pub(super) fn sessions_of(&self, header: &Header, now_ns: u64) -> Option<Sessions> {
        let withheld = self.0.iter().find(|(id, _)| *id == header.id);
        Sessions::decode(
            withheld.map_or(&header.sessions, |it| &it.1).clone(),
            now_ns,
        )
    }
}

impl Session {
    /// Its forwarder has the answers of these reads.
    pub(super) fn forget_reads(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.answers.remove(number);
        }
    }

    /// Whether a result repeats one of its answers.
    fn has_kept(&self, ran: &Ran) -> bool {
        ran.command.is_none() && self.answers.contains_key(&ran.sender.number)
    }
}

/// What is to be done with a command.
pub(super) enum Verdict {
    Run,
    Repeat(Answer),
    /// Its forwarder has ended it, or sent it again.
    Drop,
}

fn unknown(number: u64) -> ForwardReply {
    answer_to_wire(number, &Err(RequestError::Undecided))
}

impl Sessions {
    fn decode(bytes: Bytes, now_ns: u64) -> Option<Sessions> {
        let logged = LoggedSessions::decode(bytes).ok()?.sessions.into_iter();
        let session = |it: LoggedSession| {
            let answers = it.answers.into_iter();
            let session = Session {
                boot: it.boot,
                answers: answers.map(|it| (it.id, (it, true))).collect(),
                forgotten_below: it.forgotten_below,
                heard_ns: now_ns,
                ..Session::default()
            };
            (NodeId(it.node), session)
        };
        Some(Sessions {
            by_node: logged.map(session).collect(),
            has_new_attempt: false,
        })
    }

    /// What the batch with these results has to carry, after they were [kept](Sessions::keep).
    pub(super) fn encode(&self, results: &[Ran], own: OwnAnswers<'_>) -> Bytes {
        let logged = |(node, session): (&NodeId, &Session)| {
            let is_needed = |number, has_changed| has_changed || number < session.logged_below;
            let kept = session
                .answers
                .values()
                .filter(|it| is_needed(it.0.id, it.1));
            let mut logged = LoggedSession {
                node: node.0,
                boot: session.boot,
                forgotten_below: session.forgotten_below,
                answers: kept.map(|(answer, _)| answer.clone()).collect(),
            };
            let mut results = results.iter().filter(|ran| {
                (ran.sender.from, ran.sender.node) == (ReplyTo::Me, *node)
                    && is_needed(ran.sender.number, ran.has_changed)
                    && !session.has_kept(ran)
            });
            match own {
                OwnAnswers::Logged(is_repeatable) => logged.answers.extend(results.map(|ran| {
                    match !ran.has_changed || is_repeatable(ran) {
                        true => answer_to_wire(ran.sender.number, &ran.answer),
                        false => unknown(ran.sender.number),
                    }
                })),
                OwnAnswers::Withheld => {
                    let end = results.next_back().map_or(0, |ran| ran.sender.number + 1);
                    logged.forgotten_below = logged.forgotten_below.max(end);
                }
            }
            let mut left = LOGGED_BYTES_MAX;
            for answer in &mut logged.answers {
                let bytes = answer.reply.len() + answer.record.as_ref().map_or(0, Bytes::len);
                match left.checked_sub(bytes) {
                    Some(rest) => left = rest,
                    None => *answer = unknown(answer.id),
                }
            }
            (logged.forgotten_below > 0 || !logged.answers.is_empty()).then_some(logged)
        };
        let sessions = self.by_node.iter().filter_map(logged).collect();
        LoggedSessions { sessions }.encode_to_vec().into()
    }

    /// A forwarder has sent commands. `None` if it has begun another attempt since.
    pub(super) fn hear(
        &mut self,
        (node, from): (NodeId, ReplyTo),
        (boot, attempt, confirmed): (u64, u64, u64),
        now_ns: u64,
    ) -> Option<&mut Session> {
        let session = self.by_node.entry(node).or_default();
        planted!(BootIgnored => session.boot = boot);
        if boot > session.boot {
            *session = Session {
                boot,
                ..Session::default()
            };
        }
        if boot < session.boot || session.route.is_some_and(|(known, _)| attempt < known) {
            return None;
        }
        self.has_new_attempt |= session.route.is_some_and(|(known, _)| known != attempt);
        (session.route, session.heard_ns) = (Some((attempt, from)), now_ns);
        session.confirmed = session.confirmed.max(confirmed);
        while let Some(first) = session.answers.first_entry()
            && *first.key() < confirmed
        {
            first.remove();
        }
        if confirmed >= session.forgotten_below {
            session.forgotten_below = 0;
        }
        Some(session)
    }

    /// Judges a command just before it would run.
    pub(super) fn judge(&self, node: NodeId, (boot, attempt, number): (u64, u64, u64)) -> Verdict {
        let is_current =
            |it: &&Session| it.boot == boot && it.route.is_some_and(|(known, _)| known == attempt);
        let Some(session) = self.by_node.get(&node).filter(is_current) else {
            return Verdict::Drop;
        };
        match session.answers.get(&number) {
            _ if number < session.confirmed => Verdict::Drop,
            _ if planted!(ResentRunsAgain) => Verdict::Run,
            Some((answer, _)) => Verdict::Repeat(answer_from_wire(answer.clone())),
            None if number < session.forgotten_below => {
                Verdict::Repeat(Err(RequestError::Undecided))
            }
            None => Verdict::Run,
        }
    }

    /// Keeps a run's answers for other nodes. `is_repeatable`: whether a later sequencer may
    /// confirm a change, although it knows only that a majority has it.
    pub(super) fn keep(&mut self, results: &mut [Ran], is_repeatable: impl Fn(&Ran) -> bool) {
        for ran in results.iter_mut().rev() {
            let sender = ran.sender;
            let session = self.by_node.get_mut(&sender.node);
            let Some(session) = session.filter(|it| it.boot == sender.boot) else {
                continue;
            };
            let is_pipelined = ran.command.as_ref().is_some_and(|it| it.is_pipelined);
            if ran.has_changed && is_pipelined && !planted!(ReadReplyNotKept) {
                session.logged_below = session.logged_below.max(sender.number);
            }
            if sender.from == ReplyTo::Me || session.has_kept(ran) {
                continue;
            }
            let answer = answer_to_wire(sender.number, &ran.answer);
            let kept = match !ran.has_changed || is_repeatable(ran) {
                true => answer.clone(),
                false => unknown(sender.number),
            };
            ran.encoded = Some(Box::new(answer));
            session
                .answers
                .insert(sender.number, (kept, ran.has_changed));
        }
    }

    /// Keeps the refusals of commands for which the queue had no room, in case they are lost with
    /// their link.
    pub(super) fn note_refused(&mut self, (node, from): (NodeId, ReplyTo), numbers: &[u64]) {
        let Some(session) = self.by_node.get_mut(&node).filter(|_| from != ReplyTo::Me) else {
            return;
        };
        let refusal = Err(RequestError::Overloaded(QUEUE_FULL));
        for &number in numbers.iter().filter(|it| **it >= session.forgotten_below) {
            let kept = || (answer_to_wire(number, &refusal), false);
            session.answers.entry(number).or_insert_with(kept);
        }
    }

    /// Forgets the answers for nodes that have been silent, and the nodes that are no members.
    pub(super) fn expire(&mut self, now_ns: u64, is_member: impl Fn(&NodeId) -> bool) {
        self.by_node.retain(|node, session| {
            if now_ns < session.heard_ns + SILENCE_NS_MAX {
                return true;
            }
            if let Some((last, _)) = std::mem::take(&mut session.answers).pop_last() {
                session.forgotten_below = session.forgotten_below.max(last + 1);
            }
            is_member(node)
        });
    }

    /// A long run is no silence of the nodes that wait for it.
    pub(super) fn keep_alive(&mut self, node: NodeId, now_ns: u64) {
        if let Some(session) = self.by_node.get_mut(&node) {
            session.heard_ns = now_ns;
        }
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut Session)> {
        self.by_node
            .iter_mut()
            .map(|(node, session)| (*node, session))
    }
}

//! What the sequencer of a play's database does, as its messages and the replicas' stores show it.
//!
//! A replica's own sequencer uses no stream, so ballots and batches are observed at the stores,
//! where all of them arrive. A commit is told when the sequencer announces it.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_node::store_io::{ReplyTo, SequenceDone, SequenceOp, SequenceStep};
use mds_node::wire::{
    Answers, CommandKind, Commands, LoggedSession, LoggedSessions, Message, SequenceRequest, Step,
};
use mds_protocol::sequence::{Batch, Commits};
use mds_types::{NodeId, Record, Version};
use prost::Message as _;

use super::Tape;
use super::event::{Layer, Sent, What};
use super::frames::word;
use super::requests::Op;

/// Sets the numbers of a forwarder's commands apart from those of its other operations.
const COMMAND_BIT: u64 = 1 << 63;

/// What is known of the sequencers of one database.
#[derive(Default)]
pub(super) struct Sequence {
    /// The latest term of each machine.
    terms: BTreeMap<usize, Term>,
    /// What the reply to a request is called, by the request and the replica.
    replies: BTreeMap<(Op, usize), &'static str>,
    /// What the batches have written. The sequencer answers reads with it before it is stored.
    pub(super) written: BTreeMap<Version, Record>,
}

#[derive(Default)]
struct Term {
    ballot: Version,
    is_serving: bool,
    /// The batch that is not known to be committed.
    in_flight: Option<Arc<Batch>>,
    /// The answers in its first batch, which earlier sequencers have computed.
    inherited: Option<Vec<LoggedSession>>,
}

/// What there is to say of a message.
#[derive(Default)]
struct Said {
    what: &'static str,
    request: Option<u64>,
    batch: Option<Batch>,
}

impl Said {
    fn word(what: &'static str) -> Said {
        Said {
            what,
            ..Said::default()
        }
    }
}

impl Tape {
    fn follows_database(&self, database: impl Into<u32>) -> bool {
        self.database.map(u32::from) == Some(database.into())
    }

    /// The first record of a batch that is recorded.
    fn record_of<'a>(&self, batch: &'a Batch) -> Option<&'a Record> {
        batch.writes().iter().find(|it| self.follows(&it.key))
    }

    fn batch_is(&mut self, node: usize, batch: &Batch, is: &'static str) {
        let record = self.record_of(batch);
        (self.sequence.written).extend(record.map(|it| (it.version, it.clone())));
        self.tell(What::Batch {
            node: node + 1,
            batch: batch.id().number,
            is,
            key: record.map(|record| self.name(&record.key)),
            record: record.map(|record| self.seen(record)),
        });
    }

    /// A node hands a step of its acceptor to its store.
    pub(super) fn hands_over_step(&mut self, node: usize, op: &SequenceOp) {
        if op.ticket.reply_to != ReplyTo::Me || !self.follows_database(op.database) {
            return;
        }
        match &op.step {
            SequenceStep::Prepare(ballot) => self.prepares(node, *ballot),
            SequenceStep::Accept(.., batch) | SequenceStep::AcceptInOrder(.., batch) => {
                if op.ticket.id != 0 {
                    self.proposes(node, batch);
                }
            }
            SequenceStep::Commit(commits) => self.announces(node, commits),
            SequenceStep::Adopt(_) | SequenceStep::Learn(_) => {}
        }
    }

    /// A store has done a step of its acceptor.
    pub(super) fn has_done_step(&mut self, node: usize, done: &SequenceDone) {
        if !matches!(done.result, Some(Ok(()))) || !self.follows_database(done.op.database) {
            return;
        }
        match &done.op.step {
            SequenceStep::Prepare(ballot) => self.tell(What::Promised {
                node: node + 1,
                to: self.number(ballot.node),
                pending: done.acceptor.pending().map(|batch| batch.id().number),
            }),
            SequenceStep::Accept(.., batch)
            | SequenceStep::AcceptInOrder(.., batch)
            | SequenceStep::Learn(batch) => self.batch_is(node, batch, "pending"),
            SequenceStep::Commit(_) | SequenceStep::Adopt(_) => {}
        }
    }

    fn prepares(&mut self, node: usize, ballot: Version) {
        let term = self.sequence.terms.entry(node).or_default();
        if term.ballot != ballot {
            *term = Term {
                ballot,
                ..Term::default()
            };
            let (node, is) = (node + 1, "candidate");
            self.tell(What::Sequencer { node, is });
        }
    }

    fn proposes(&mut self, node: usize, batch: &Arc<Batch>) {
        self.announces(node, &batch.header().commits);
        let term = self.sequence.terms.entry(node).or_default();
        let before = term.in_flight.replace(batch.clone());
        if before.is_some_and(|before| before.id() == batch.id()) {
            return;
        }
        term.inherited.get_or_insert_with(|| {
            let logged = LoggedSessions::decode(batch.header().sessions.clone());
            logged.unwrap_or_default().sessions
        });
        let is_own = batch.id().origin == term.ballot;
        self.batch_is(node, batch, if is_own { "proposed" } else { "adopted" });
    }

    fn announces(&mut self, node: usize, commits: &Commits) {
        let term = self.sequence.terms.entry(node).or_default();
        let Some(batch) = term.in_flight.take_if(|it| commits.include(it.id())) else {
            return;
        };
        let was_serving = std::mem::replace(&mut term.is_serving, true);
        self.batch_is(node, &batch, "committed");
        if !was_serving {
            let (node, is) = (node + 1, "serving");
            self.tell(What::Sequencer { node, is });
        }
    }

    /// Tells of a message of a forwarder, a sequencer or an acceptor. `ends`: from, to, from 0.
    pub(super) fn say_sequence(
        &mut self,
        ends: (usize, usize),
        message: Message,
        takes_ns: u64,
    ) -> Option<Sent> {
        if !self.follows_database(message.database()?) {
            return None;
        }
        let (from, to) = ends;
        let said = match message {
            Message::FindSequencer(_) => Said::word("sequencer?"),
            Message::SequencerStatus(status) => {
                Said::word(match (status.ballot, status.successor, status.refusal) {
                    (Some(_), ..) => "sequencer",
                    (_, Some(_), _) => "elsewhere",
                    (.., Some(_)) => "no",
                    _ => return None,
                })
            }
            Message::Commands(sent) => Said {
                request: Some(self.forwards(ends, &sent)?),
                ..Said::word("command")
            },
            Message::Answers(answers) => Said {
                request: Some(self.answers_forwarder(ends, &answers)?),
                ..Said::word("did it")
            },
            Message::SequenceRequest(request) => self.asks_acceptor(ends, request)?,
            Message::SequenceReply(reply) => {
                let ok = self.sequence.replies.remove(&((to, reply.id), from))?;
                Said::word(word(reply.status, ok))
            }
            _ => return None,
        };
        let record = said.batch.as_ref().and_then(|batch| self.record_of(batch));
        let key = record.map(|record| self.name(&record.key));
        let record = record.map(|record| self.seen(record));
        let ends = (from + 1, to + 1);
        Some(self.send(ends, (Layer::Data, said.what), takes_ns, |sent| {
            (sent.request, sent.key, sent.record) = (said.request, key, record);
            sent.batch = said.batch.map(|batch| batch.id().number);
        }))
    }

    /// Returns the first request that these commands serve.
    fn forwards(&mut self, (from, to): (usize, usize), sent: &Commands) -> Option<u64> {
        let mut first = None;
        for command in &sent.commands {
            let op = (from, command.number | COMMAND_BIT);
            let is_again = self.requests.of(op).is_some();
            let is_read = command.kind == CommandKind::Get as i32;
            let mut keys = command.keys.iter();
            let Some(request) = keys.find_map(|key| self.requests.find(op, key, is_read)) else {
                continue;
            };
            first = first.or(Some(request));
            self.tell(What::Forward {
                request,
                node: from + 1,
                sequencer: to + 1,
                command: command.number,
                is: if is_again { "resent" } else { "sent" },
            });
        }
        first
    }

    /// Returns the first request that these answers serve.
    fn answers_forwarder(&mut self, (from, to): (usize, usize), sent: &Answers) -> Option<u64> {
        let mut first = None;
        for answer in &sent.answers {
            let Some(request) = self.requests.of((to, answer.id | COMMAND_BIT)) else {
                continue;
            };
            first = first.or(Some(request));
            let term = self.sequence.terms.get(&from);
            let mut inherited = term.iter().flat_map(|it| it.inherited.iter().flatten());
            let is_repeated = inherited.any(|session| {
                self.number(NodeId(session.node)) == to + 1 && session.answers.contains(answer)
            });
            if is_repeated {
                self.tell(What::Forward {
                    request,
                    node: to + 1,
                    sequencer: from + 1,
                    command: answer.id,
                    is: "repeated",
                });
            }
        }
        first
    }

    fn asks_acceptor(
        &mut self,
        (from, to): (usize, usize),
        mut request: SequenceRequest,
    ) -> Option<Said> {
        let step = Step::try_from(request.step).ok()?;
        let mut batch = None;
        match step {
            Step::Prepare => self.prepares(from, request.ballot?.into()),
            Step::Accept => batch = Some(Batch::decode(request.payload).ok()?),
            Step::Batches => {}
            Step::Commit | Step::Confirm | Step::Fetch => {
                self.announces(from, &Commits::take(&mut request.payload).ok()?);
            }
        }
        let (what, reply) = match step {
            Step::Commit => return Some(Said::word("decided")),
            Step::Prepare => ("promise?", "promise"),
            Step::Accept => ("batch", "accepted"),
            Step::Confirm => ("confirm?", "ack"),
            Step::Fetch | Step::Batches => ("read", "ack"),
        };
        let replies = &mut self.sequence.replies;
        replies.insert(((from, request.id), to), reply);
        Some(Said {
            batch,
            ..Said::word(what)
        })
    }
}

//! Inspection requests, which need no quorum: what each replica has of a key, the status of the
//! other nodes, their reports, their traced requests, and the key of a cursor.
//!
//! The node asks each peer once, and answers when all have replied, have failed or have run out of
//! time. A poll causes no read repair, Paxos round or hint, and is not counted as a request:
//! observing a cluster must not change it.
//!
//! A node's status and reports come from its front-end, which gets the question as an [`Inquiry`].

use bytes::Bytes;
use mds_protocol::sequence::is_flushed;
use mds_types::{NodeId, PartitionId};
use xxhash_rust::xxh3::xxh3_64;

use crate::api::{Described, Holding, Now, Outcome, RequestError, StatusPoll, Tag, check_key};
use crate::coordinator::Pending;
use crate::listing::CursorName;
use crate::net::exchange::{Reading, ReplicaRequest};
use crate::net::links::LinkId;
use crate::wire::{
    CursorKey, Describe, Description, FindCursor, Message, Status, Trace, TracedRequest,
};
use crate::{Core, Hooks};

/// A peer's question for this node's status, or for a report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inquiry {
    link: LinkId,
    id: u64,
    known: u64,
    /// Which report is wanted; empty for the status.
    pub question: Bytes,
}

impl Inquiry {
    pub(crate) fn new(link: LinkId, asked: Describe) -> Inquiry {
        Inquiry {
            link,
            id: asked.id,
            known: asked.known,
            question: asked.question,
        }
    }
}

/// A poll in flight.
pub(crate) struct PollOp {
    tag: Tag,
    /// Nodes that may still answer.
    awaited: Vec<NodeId>,
    /// What the client gets if no further node answers.
    outcome: Outcome,
}

/// One node's part of a poll.
pub(crate) enum PollAnswer {
    Holding(Status, Reading),
    Description(Description),
    Requests(Vec<TracedRequest>),
    Cursor(Option<Bytes>),
    /// The node cannot answer.
    Lost,
}

impl PollOp {
    fn take(&mut self, from: NodeId, answer: PollAnswer) {
        match (&mut self.outcome, answer) {
            (Outcome::Replicas(holdings), PollAnswer::Holding(status, reading)) => {
                let holding = match (status, reading.record) {
                    (Status::Ok, Some(record)) if !is_flushed(&record, reading.flushed) => {
                        Holding::Record(record)
                    }
                    (Status::Ok, _) => Holding::Nothing,
                    _ => Holding::Unknown,
                };
                replace(holdings, from, holding);
            }
            (Outcome::Members(members), PollAnswer::Description(description)) => {
                let Description { mark, text, .. } = description;
                let changed = text.map(|text| Described::Changed { mark, text });
                replace(members, from, changed.unwrap_or(Described::AsKnown));
            }
            (Outcome::Requests(all), PollAnswer::Requests(requests)) => {
                replace(all, from, requests);
            }
            (Outcome::Page { next, .. }, PollAnswer::Cursor(Some(key))) => {
                *next = Some(key);
                self.awaited.clear();
            }
            (_, PollAnswer::Cursor(None) | PollAnswer::Lost) => {}
            _ => return,
        }
        self.awaited.retain(|node| *node != from);
    }
}

fn replace<T>(entries: &mut [(NodeId, T)], node: NodeId, value: T) {
    if let Some(entry) = entries.iter_mut().find(|entry| entry.0 == node) {
        entry.1 = value;
    }
}

/// What the client already knows of a node; zero for nothing.
fn known_of(known: &[(NodeId, u64)], node: NodeId) -> u64 {
    let entry = known.iter().find(|entry| entry.0 == node);
    entry.map_or(0, |entry| entry.1)
}

impl Core {
    /// Asks every node that a poll concerns.
    ///
    /// # Errors
    /// The key is invalid, or this node knows no ring.
    pub fn begin_poll(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        poll: &StatusPoll,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        let me = self.view.me;
        let others = self.view.members.keys().copied().filter(|node| *node != me);
        let can_answer = |node: &NodeId| self.links.is_usable(*node);
        let mut asked: Vec<NodeId> = others.clone().filter(can_answer).collect();
        let outcome = match poll {
            StatusPoll::Replicas { key } => {
                check_key(key)?;
                if self.view.config.is_none() {
                    self.coordinating()?;
                }
                let replicas = self.rings.write_replicas(self.partition_of(key));
                asked = replicas.nodes().to_vec();
                Outcome::Replicas(asked.iter().map(|it| (*it, Holding::Unknown)).collect())
            }
            StatusPoll::Members { .. } | StatusPoll::Reports { .. } => {
                let unanswered = |node| {
                    if self.links.is_usable(node) {
                        Described::Silent
                    } else {
                        Described::Away(self.links.away_since_ms(node, now))
                    }
                };
                Outcome::Members(others.map(|node| (node, unanswered(node))).collect())
            }
            StatusPoll::Cursor(name) => {
                let (records, next) = (Vec::new(), self.cursors.resume(*name));
                if next.is_some() {
                    asked.clear();
                }
                Outcome::Page { records, next }
            }
            StatusPoll::Requests { since } => {
                let mut all = vec![(me, self.take_traces(now, known_of(since, me)))];
                all.extend(asked.iter().map(|node| (*node, Vec::new())));
                Outcome::Requests(all)
            }
        };
        let awaited = asked.clone();
        let op = PollOp {
            tag,
            awaited,
            outcome,
        };
        let id = self.pending.insert(Pending::StatusPoll(Box::new(op)));
        self.deadlines.insert(deadline_ns, id);
        for node in asked {
            let is_sent = match poll {
                StatusPoll::Replicas { key } => {
                    let request = ReplicaRequest::get(key.clone());
                    self.ask(now, node, id, request, deadline_ns)
                }
                StatusPoll::Members { known } => {
                    self.ask_front(node, id, known_of(known, node), Bytes::new())
                }
                StatusPoll::Reports { question } => self.ask_front(node, id, 0, question.clone()),
                StatusPoll::Cursor(name) => {
                    let question = Message::FindCursor(FindCursor {
                        id,
                        partition: u32::from(name.partition.0),
                        database: name.database.map(u32::from),
                        hash: name.hash,
                    });
                    self.links.send(node, &question).is_ok()
                }
                StatusPoll::Requests { since } => {
                    let since = known_of(since, node);
                    let question = Message::Trace(Trace { id, since });
                    self.links.send(node, &question).is_ok()
                }
            };
            if !is_sent {
                self.on_poll_answer(hooks, id, node, PollAnswer::Lost);
            }
        }
        if matches!(self.pending.get(id), Some(Pending::StatusPoll(op)) if op.awaited.is_empty()) {
            self.end_poll(hooks, id);
        }
        Ok(())
    }

    /// Sends a question to a peer's front-end. False if it cannot be sent.
    fn ask_front(&mut self, node: NodeId, id: u64, known: u64, question: Bytes) -> bool {
        let describe = Describe {
            id,
            known,
            question,
        };
        self.links.send(node, &Message::Describe(describe)).is_ok()
    }

    /// Tells a peer the key of a cursor, if this node has issued it.
    pub(crate) fn answer_find_cursor(&mut self, link: LinkId, question: &FindCursor) {
        let database = question.database.map(u8::try_from).transpose();
        let key = match (u16::try_from(question.partition), database) {
            (Ok(partition), Ok(database)) => self.cursors.resume(CursorName {
                partition: PartitionId(partition),
                database,
                hash: question.hash,
            }),
            _ => None,
        };
        let id = question.id;
        (self.links).reply(link, &Message::CursorKey(CursorKey { id, key }));
    }

    pub(crate) fn on_poll_answer(
        &mut self,
        hooks: &mut dyn Hooks,
        id: u64,
        from: NodeId,
        answer: PollAnswer,
    ) {
        if let Some(Pending::StatusPoll(op)) = self.pending.get_mut(id) {
            op.take(from, answer);
            if op.awaited.is_empty() {
                self.end_poll(hooks, id);
            }
        }
    }

    /// Answers the client with what has arrived.
    pub(crate) fn end_poll(&mut self, hooks: &mut dyn Hooks, id: u64) {
        if let Some(Pending::StatusPoll(op)) = self.pending.remove(id) {
            hooks.answer(op.tag, Ok(op.outcome));
        }
    }

    /// Sends the front-end's answer to the peer that asked for it.
    pub fn describe(&mut self, inquiry: Inquiry, text: Bytes) {
        // Zero means that nothing is known.
        let mark = xxh3_64(&text).max(1);
        let description = Description {
            id: inquiry.id,
            mark,
            text: (mark != inquiry.known).then_some(text),
        };
        self.links
            .reply(inquiry.link, &Message::Description(description));
    }
}

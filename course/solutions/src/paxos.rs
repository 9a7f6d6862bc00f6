//! Stage 8: a linearizable register for each key, by CASPaxos. Every node is an acceptor, and the
//! node that a client asks is the proposer.
//!
//! **Invariants**
//!
//! 1. An acceptor never accepts a ballot below one that it has promised, even after a crash.
//! 2. No two attempts have the same ballot.
//! 3. A proposal is derived from the accepted one with the highest ballot among a majority.
//! 4. A client hears only what a majority has accepted. That includes reads and mismatches.
//! 5. A write takes effect at most once, although a rival may complete an attempt that its proposer
//!    has given up. The register names each node's last write, and a node proposes one request for
//!    a key at a time, so a retry recognises its own write.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response, Value};

/// An attempt without a result after this time has lost its messages.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(150);

/// A rejected proposer waits for a random time, which lets its rival finish.
const BACKOFF_MIN_MS: u64 = 20;
const BACKOFF_SPREAD_MS: u64 = 60;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Ballot {
    round: u64,
    /// Unlike a node's ID, this is not used again after a crash.
    request: RequestId,
}

/// What the acceptors of a key agree on.
#[derive(Clone, Default, Hash, Debug)]
pub(crate) struct Register {
    value: Option<Value>,
    last_writes: BTreeMap<NodeId, RequestId>,
}

#[derive(Clone, Default, Hash, Debug)]
pub(crate) struct Acceptor {
    promised: Option<Ballot>,
    accepted: Option<(Ballot, Register)>,
}

/// Every message is about one attempt, which its key and its ballot identify.
#[derive(Clone, Hash, Debug)]
pub(crate) enum Message {
    Prepare(Key, Ballot),
    Promise(Key, Ballot, Option<(Ballot, Register)>),
    Accept(Key, Ballot, Register),
    Accepted(Key, Ballot),
    /// The last field is the round that the acceptor has promised.
    Rejected(Key, Ballot, u64),
}

/// Starts another attempt, if the one with this ballot is still the latest.
#[derive(Clone, Debug)]
pub(crate) struct Retry(Key, Ballot);

enum Phase {
    Preparing {
        promises: BTreeMap<NodeId, Option<(Ballot, Register)>>,
    },
    Accepting {
        acceptors: BTreeSet<NodeId>,
        response: Response,
    },
    BackingOff,
}

struct Attempt {
    ballot: Ballot,
    phase: Phase,
}

#[derive(Default)]
pub(crate) struct Replica {
    acceptors: BTreeMap<Key, Acceptor>,
    /// The requests for each key. The attempt is for the first.
    queues: BTreeMap<Key, VecDeque<(RequestId, Request)>>,
    attempts: BTreeMap<Key, Attempt>,
    highest_round: u64,
}

impl Node for Replica {
    type Message = Message;
    type Timer = Retry;
    type Record = (Key, Acceptor);

    fn start(_ctx: &mut Context<Self>, log: Vec<(Key, Acceptor)>) -> Self {
        let mut replica = Replica::default();
        for (key, acceptor) in log {
            replica.acceptors.insert(key, acceptor);
        }
        replica
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let key = request.key().clone();
        let queue = self.queues.entry(key.clone()).or_default();
        queue.push_back((id, request));
        if queue.len() == 1 {
            self.begin_attempt(ctx, key);
        }
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message) {
        match message {
            Message::Prepare(key, ballot) => {
                let answer = self.vote(ctx, key, ballot, None);
                ctx.send(from, answer);
            }
            Message::Accept(key, ballot, register) => {
                let answer = self.vote(ctx, key, ballot, Some(register));
                ctx.send(from, answer);
            }
            Message::Promise(key, ballot, accepted) => {
                self.on_promise(ctx, from, key, ballot, accepted);
            }
            Message::Accepted(key, ballot) => self.on_accepted(ctx, from, key, ballot),
            Message::Rejected(key, ballot, round) => self.on_rejected(ctx, key, ballot, round),
        }
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>, Retry(key, ballot): Retry) {
        if self.phase(&key, ballot).is_some() {
            self.begin_attempt(ctx, key);
        }
    }
}

/// The acceptor.
impl Replica {
    /// Answers a prepare, or an accept if there is a proposal.
    fn vote(
        &mut self,
        ctx: &mut Context<Self>,
        key: Key,
        ballot: Ballot,
        proposal: Option<Register>,
    ) -> Message {
        self.highest_round = self.highest_round.max(ballot.round);
        let acceptor = self.acceptors.entry(key.clone()).or_default();
        if let Some(promised) = acceptor.promised
            && promised > ballot
        {
            return Message::Rejected(key, ballot, promised.round);
        }
        acceptor.promised = Some(ballot);
        let answer = match proposal {
            None => Message::Promise(key.clone(), ballot, acceptor.accepted.clone()),
            Some(register) => {
                acceptor.accepted = Some((ballot, register));
                Message::Accepted(key.clone(), ballot)
            }
        };
        ctx.append((key, acceptor.clone()));
        ctx.sync();
        answer
    }
}

/// The proposer.
impl Replica {
    /// The phase of the attempt with this ballot. None: that attempt is over.
    fn phase(&mut self, key: &Key, ballot: Ballot) -> Option<&mut Phase> {
        let attempt = self.attempts.get_mut(key)?;
        (attempt.ballot == ballot).then_some(&mut attempt.phase)
    }

    fn begin_attempt(&mut self, ctx: &mut Context<Self>, key: Key) {
        let Some(&(request, _)) = self.queues[&key].front() else {
            self.queues.remove(&key);
            self.attempts.remove(&key);
            return;
        };
        self.highest_round += 1;
        let round = self.highest_round;
        let ballot = Ballot { round, request };
        broadcast(ctx, Message::Prepare(key.clone(), ballot));
        ctx.set_timer(ATTEMPT_TIMEOUT, Retry(key.clone(), ballot));
        let promises = BTreeMap::new();
        let phase = Phase::Preparing { promises };
        self.attempts.insert(key, Attempt { ballot, phase });
    }

    fn on_promise(
        &mut self,
        ctx: &mut Context<Self>,
        from: NodeId,
        key: Key,
        ballot: Ballot,
        accepted: Option<(Ballot, Register)>,
    ) {
        let Some(Phase::Preparing { promises }) = self.phase(&key, ballot) else {
            return;
        };
        promises.insert(from, accepted);
        if promises.len() < majority(ctx) {
            return;
        }
        let latest = promises
            .values()
            .flatten()
            .max_by_key(|(ballot, _)| *ballot);
        let mut register = latest
            .map(|(_, register)| register.clone())
            .unwrap_or_default();
        let (id, request) = &self.queues[&key][0];
        let response = register.apply(ctx.id(), *id, request);
        broadcast(ctx, Message::Accept(key.clone(), ballot, register));
        let phase = Phase::Accepting {
            acceptors: BTreeSet::new(),
            response,
        };
        self.attempts.insert(key, Attempt { ballot, phase });
    }

    fn on_accepted(&mut self, ctx: &mut Context<Self>, from: NodeId, key: Key, ballot: Ballot) {
        let Some(Phase::Accepting {
            acceptors,
            response,
        }) = self.phase(&key, ballot)
        else {
            return;
        };
        acceptors.insert(from);
        if acceptors.len() < majority(ctx) {
            return;
        }
        ctx.reply(ballot.request, response.clone());
        self.queues.entry(key.clone()).or_default().pop_front();
        self.begin_attempt(ctx, key);
    }

    fn on_rejected(&mut self, ctx: &mut Context<Self>, key: Key, ballot: Ballot, round: u64) {
        self.highest_round = self.highest_round.max(round);
        let Some(phase @ (Phase::Preparing { .. } | Phase::Accepting { .. })) =
            self.phase(&key, ballot)
        else {
            return;
        };
        *phase = Phase::BackingOff;
        let backoff_ms = BACKOFF_MIN_MS + ctx.random(BACKOFF_SPREAD_MS);
        ctx.set_timer(Duration::from_millis(backoff_ms), Retry(key, ballot));
    }
}

impl Register {
    /// Runs a request of this proposer, unless an earlier attempt of it has taken effect.
    fn apply(&mut self, proposer: NodeId, id: RequestId, request: &Request) -> Response {
        if self.last_writes.get(&proposer) == Some(&id) {
            return Response::Written;
        }
        match request {
            Request::Get { .. } | Request::GetLocal { .. } => Response::Value(self.value.clone()),
            Request::CompareAndSet { expected, .. } if *expected != self.value => {
                Response::Mismatch(self.value.clone())
            }
            Request::Put { value, .. } | Request::CompareAndSet { value, .. } => {
                self.value = Some(value.clone());
                self.last_writes.insert(proposer, id);
                Response::Written
            }
        }
    }
}

fn majority(ctx: &Context<Replica>) -> usize {
    ctx.members().len() / 2 + 1
}

fn broadcast(ctx: &mut Context<Replica>, message: Message) {
    for member in ctx.members() {
        ctx.send(member, message.clone());
    }
}

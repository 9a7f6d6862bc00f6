//! Sloppy quorums. The node that a client asks sends the request to the key's replicas. For those
//! that stay silent it asks *stand-ins*: the next nodes on the ring.
//!
//! **Invariants**
//!
//! 1. An acknowledged write is durable on W different nodes.
//! 2. A stand-in gets a hint for every replica that has not acknowledged the write. So if one of
//!    those nodes is a stand-in, the write reaches all replicas in the end.

use std::collections::{BTreeMap, VecDeque};
use std::str::FromStr;
use std::time::Duration;

use mds_stages::{Context, Key, Node, NodeId, RequestId, Response, Value, VersionVector};

use super::versions::{Versions, Write};
use super::{Dynamo, Message, Timer};

/// A node that has not answered within this time is taken to be unreachable.
const PATIENCE: Duration = Duration::from_millis(50);

/// By then the client has given up.
const REQUEST_LIFETIME: Duration = Duration::from_secs(1);

pub(super) struct Quorums {
    pub(super) replicas: usize,
    read: usize,
    write: usize,
    kind: QuorumKind,
}

#[derive(PartialEq)]
enum QuorumKind {
    /// Only the key's replicas count.
    Strict,
    Sloppy,
}

impl FromStr for QuorumKind {
    type Err = ();

    fn from_str(text: &str) -> Result<QuorumKind, ()> {
        match text {
            "strict" => Ok(QuorumKind::Strict),
            "sloppy" => Ok(QuorumKind::Sloppy),
            _ => Err(()),
        }
    }
}

impl Quorums {
    pub(super) fn from_parameters(ctx: &mut Context<impl Node>) -> Quorums {
        let replicas = ctx.parameter("n", 3);
        let read = ctx.parameter("r", 2);
        let write = ctx.parameter("w", 2);
        let possible = 1..=replicas;
        assert!(
            possible.contains(&read) && possible.contains(&write),
            "`r` and `w` must be from 1 to `n`"
        );
        Quorums {
            replicas,
            read,
            write,
            kind: ctx.parameter("quorum", QuorumKind::Sloppy),
        }
    }
}

pub(super) struct Pending<V> {
    key: Key,
    /// The stand-ins that have not been asked, in their order on the ring.
    stand_ins: VecDeque<NodeId>,
    progress: Progress<V>,
}

enum Progress<V> {
    Reading { answers: BTreeMap<NodeId, V> },
    Writing { versions: V, holders: Vec<NodeId> },
}

impl<V: Versions, const ANTI_ENTROPY: bool> Dynamo<V, ANTI_ENTROPY> {
    pub(super) fn begin_read(&mut self, ctx: &mut Context<Self>, id: RequestId, key: Key) {
        let answers = BTreeMap::new();
        self.begin(ctx, id, key, Progress::Reading { answers });
    }

    pub(super) fn begin_write(
        &mut self,
        ctx: &mut Context<Self>,
        id: RequestId,
        key: Key,
        value: Value,
        context: VersionVector,
    ) {
        let versions = self.copy(&key).write(Write {
            id,
            coordinator: ctx.id(),
            now: ctx.now(),
            value,
            context,
        });
        if V::COORDINATOR_STORES_FIRST {
            self.store(ctx, vec![(key.clone(), versions.clone())]);
        }
        let holders = Vec::new();
        self.begin(ctx, id, key, Progress::Writing { versions, holders });
    }

    fn begin(&mut self, ctx: &mut Context<Self>, id: RequestId, key: Key, progress: Progress<V>) {
        let replicas = self.replicas(&key);
        let everyone = self.ring.preference_list(&key, usize::MAX);
        let pending = Pending {
            key,
            stand_ins: everyone.into_iter().skip(replicas.len()).collect(),
            progress,
        };
        for replica in replicas {
            ctx.send(replica, pending.message(id, &[]));
        }
        self.pending.insert(id, pending);
        if self.quorums.kind == QuorumKind::Sloppy {
            ctx.set_timer(PATIENCE, Timer::AskStandIns(id));
        }
        ctx.set_timer(REQUEST_LIFETIME, Timer::Expire(id));
    }

    /// Asks a stand-in for each answer that is missing. A write aims at N copies, not only at W.
    pub(super) fn ask_stand_ins(&mut self, ctx: &mut Context<Self>, id: RequestId) {
        let Some(mut pending) = self.pending.remove(&id) else {
            return;
        };
        let mut silent = self.replicas(&pending.key);
        let missing = match &pending.progress {
            Progress::Reading { answers } => self.quorums.read - answers.len(),
            Progress::Writing { holders, .. } => {
                silent.retain(|replica| !holders.contains(replica));
                self.quorums.replicas - holders.len()
            }
        };
        for _ in 0..missing {
            if let Some(stand_in) = pending.stand_ins.pop_front() {
                ctx.send(stand_in, pending.message(id, &silent));
            }
        }
        if !pending.stand_ins.is_empty() {
            ctx.set_timer(PATIENCE, Timer::AskStandIns(id));
        }
        self.pending.insert(id, pending);
    }

    pub(super) fn on_written(&mut self, ctx: &mut Context<Self>, from: NodeId, id: RequestId) {
        let progress = self
            .pending
            .get_mut(&id)
            .map(|pending| &mut pending.progress);
        let Some(Progress::Writing { holders, .. }) = progress else {
            return;
        };
        if holders.contains(&from) {
            return;
        }
        holders.push(from);
        if holders.len() == self.quorums.write {
            ctx.reply(id, Response::Written);
        }
        if holders.len() == self.quorums.replicas {
            self.pending.remove(&id);
        }
    }

    pub(super) fn on_found(
        &mut self,
        ctx: &mut Context<Self>,
        from: NodeId,
        id: RequestId,
        versions: V,
    ) {
        let Some(Pending {
            key,
            progress: Progress::Reading { answers },
            ..
        }) = self.pending.get_mut(&id)
        else {
            return;
        };
        answers.insert(from, versions);
        if answers.len() < self.quorums.read {
            return;
        }
        let merged = answers.values().cloned().fold(V::default(), V::merge);
        // Read repair. The client does not wait for it, since reads need not be linearizable.
        for replica in self.ring.preference_list(key, self.quorums.replicas) {
            if answers
                .get(&replica)
                .is_some_and(|answer| *answer != merged)
            {
                ctx.send(
                    replica,
                    Message::Repair(vec![(key.clone(), merged.clone())]),
                );
            }
        }
        ctx.reply(id, merged.into_response());
        self.pending.remove(&id);
    }
}

impl<V: Versions> Pending<V> {
    fn message(&self, id: RequestId, hint_for: &[NodeId]) -> Message<V> {
        let key = self.key.clone();
        match &self.progress {
            Progress::Reading { .. } => Message::Read(id, key),
            Progress::Writing { versions, .. } => Message::Write {
                id,
                key,
                versions: versions.clone(),
                hint_for: hint_for.to_vec(),
            },
        }
    }
}

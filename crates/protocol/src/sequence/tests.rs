//! Rival sequencers over acceptors, with lost, delayed and duplicated messages. Each batch appends
//! its name to one key, so the key shows the whole sequence.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::random::SplitMix64;
use mds_types::{Body, Hlc, NodeId, TopologyVersion};

use super::*;

mod rules;

const NODES: usize = 3;
const MAJORITY: usize = 2;
const EPOCH: Epoch = Epoch(1);
const SEEDS: u64 = 400;

fn version(hlc: u64, node: usize) -> Version {
    Version {
        hlc: Hlc(hlc),
        node: NodeId(node as u64),
    }
}

fn record(key: &str, version: Version, value: &str) -> Record {
    Record {
        key: Bytes::copy_from_slice(key.as_bytes()),
        version,
        epoch: EPOCH,
        expires_at_ms: None,
        body: Body::Value(Bytes::copy_from_slice(value.as_bytes())),
    }
}

#[derive(Default)]
struct Replica {
    acceptor: Acceptor,
    /// The keys that it has merged. Every batch writes one of its own.
    merged: Vec<Bytes>,
    backlog: Vec<Arc<Batch>>,
}

impl Replica {
    fn apply(&mut self, commits: &Commits) {
        let keys = self.acceptor.last().writes().iter();
        self.merged.extend(keys.map(|record| record.key.clone()));
        self.backlog.push(self.acceptor.last().clone());
        self.acceptor = self.acceptor.applied_by(commits);
    }

    fn learn(&mut self, batch: &Arc<Batch>) {
        let pending = self.acceptor.pending();
        if pending.is_some_and(|pending| pending.id() == batch.header().previous) {
            self.apply(&batch.header().commits);
        }
        self.acceptor = self.acceptor.learn(batch).unwrap_or(self.acceptor.clone());
    }

    fn has(&self, key: &Bytes, commits: &Commits) -> bool {
        let pending = self.acceptor.committed_by(commits);
        self.merged.contains(key) || pending.is_some_and(|batch| batch.get(key).is_some())
    }
}

#[derive(Clone)]
enum Request {
    Prepare,
    Accept(Arc<Batch>),
    Commit(Commits),
    /// A batch from the backlog of another replica.
    Learn(Arc<Batch>),
}

/// What a sequencer waits for.
enum Round {
    Preparing(BTreeMap<usize, Acceptor>),
    Accepting(Arc<Batch>, Vec<usize>),
}

#[derive(Default)]
struct World {
    replicas: [Replica; NODES],
    rounds: BTreeMap<Version, Round>,
    messages: Vec<(usize, Version, Request)>,
    clock: u64,
    /// The key of each committed batch, by number, and the latest commits.
    committed: BTreeMap<u64, Option<Bytes>>,
    commits: Commits,
    /// The invariants that were violated.
    wrong: Vec<&'static str>,
}

impl World {
    fn send(&mut self, ballot: Version, request: &Request) {
        let all = (0..NODES).map(|to| (to, ballot, request.clone()));
        self.messages.extend(all);
    }

    fn propose(&mut self, ballot: Version, batch: Batch) {
        let batch = Arc::new(Batch::decode(batch.bytes().clone()).unwrap());
        self.send(ballot, &Request::Accept(batch.clone()));
        self.rounds.insert(ballot, Round::Accepting(batch, vec![]));
    }

    fn propose_next(&mut self, ballot: Version, head: &Header, commits: Commits) {
        self.clock += 1;
        let mut header = head.next(ballot, commits, Bytes::new());
        (header.top, header.epoch) = (Hlc(self.clock), EPOCH);
        let write = record(&format!("k{}", self.clock), version(self.clock, 0), "");
        self.propose(ballot, Batch::new(header, vec![write]));
    }

    fn on_committed(&mut self, ballot: Version, batch: &Batch, quorum: &[usize]) {
        let key = batch.writes().first().map(|record| record.key.clone());
        let known = self
            .committed
            .entry(batch.id().number)
            .or_insert(key.clone());
        if key.is_some() && *known != key {
            self.wrong.push("two batches are committed with one number");
        }
        let quorum = quorum.iter().map(|node| NodeId(*node as u64));
        let commits = batch.header().commits.with(quorum, batch.id());
        if self.committed.last_key_value().map(|it| *it.0) == Some(batch.id().number) {
            self.commits = commits.clone();
        }
        self.send(ballot, &Request::Commit(commits.clone()));
        self.propose_next(ballot, batch.header(), commits);
    }

    fn deliver(&mut self, (to, ballot, request): (usize, Version, Request)) {
        let replica = &mut self.replicas[to];
        match request {
            Request::Commit(commits) => {
                if replica.acceptor.committed_by(&commits).is_some() {
                    replica.apply(&commits);
                }
            }
            Request::Learn(batch) => replica.learn(&batch),
            Request::Prepare => {
                let Ok(next) = replica.acceptor.prepare(ballot) else {
                    return;
                };
                replica.acceptor = next.clone();
                let Some(Round::Preparing(promises)) = self.rounds.get_mut(&ballot) else {
                    return;
                };
                promises.insert(to, next);
                if promises.len() == MAJORITY {
                    let promises: Vec<Acceptor> = promises.values().cloned().collect();
                    match Takeover::of(&promises, ballot, EPOCH) {
                        Takeover::Committed(head, all) => self.propose_next(ballot, &head, all),
                        Takeover::Uncertain(batch) => self.propose(ballot, batch),
                    }
                }
            }
            Request::Accept(batch) => {
                if replica.acceptor.committed_before(&batch).is_some() {
                    replica.apply(&batch.header().commits);
                }
                let Ok(next) = replica.acceptor.accept(ballot, TopologyVersion(1), &batch) else {
                    return;
                };
                replica.acceptor = next.unwrap_or(replica.acceptor.clone());
                if let Some(Round::Accepting(awaited, acks)) = self.rounds.get_mut(&ballot)
                    && *awaited == batch
                    && !acks.contains(&to)
                {
                    acks.push(to);
                    let acks = acks.clone();
                    if acks.len() == MAJORITY {
                        self.on_committed(ballot, &batch, &acks);
                    }
                }
            }
        }
    }

    /// Notes violations of invariants 2, 3 and 4.
    fn check(&mut self) {
        let keys = || self.committed.values().flatten();
        for key in keys() {
            let holders = self.replicas.iter().filter(|it| it.has(key, &self.commits));
            if holders.count() < MAJORITY {
                self.wrong.push("no majority holds a committed batch");
            }
        }
        for Replica {
            acceptor, merged, ..
        } in &self.replicas
        {
            if !merged.iter().all(|key| keys().any(|it| it == key)) {
                self.wrong.push("a batch is merged, but not committed");
            }
            if acceptor.is_complete(Epoch(0)) {
                let before = self.committed.range(..=acceptor.applied().number);
                let mut before = before.filter_map(|(_, key)| key.as_ref());
                if !before.all(|key| merged.contains(key)) {
                    self.wrong.push("a replica lacks a batch, but has no gap");
                }
            }
        }
    }
}

/// The violations and the committed batches of one run.
fn run(seed: u64) -> (Vec<&'static str>, usize) {
    let (mut world, mut random) = (World::default(), SplitMix64::new(seed));
    let takeover_one_in = [6, 12, 30][random.below(3) as usize];
    for _ in 0..120 {
        if world.messages.is_empty() || random.below(takeover_one_in) == 0 {
            world.clock += 1;
            let ballot = version(world.clock, random.below(NODES as u64) as usize);
            world
                .rounds
                .insert(ballot, Round::Preparing(BTreeMap::new()));
            world.send(ballot, &Request::Prepare);
        }
        // The other half of the seeds has more acceptors with a gap.
        if seed % 2 == 1 && random.below(3) == 0 {
            let to = random.below(NODES as u64) as usize;
            let applied = world.replicas[to].acceptor.applied();
            let last = world.replicas[to].acceptor.last().id();
            let backlog = &world.replicas[random.below(NODES as u64) as usize].backlog;
            let after = |id| backlog.iter().find(|batch| batch.header().previous == id);
            if let Some(batch) = after(last).or(after(applied)).cloned() {
                let learn = (to, batch.id().origin, Request::Learn(batch));
                world.messages.push(learn);
            }
        }
        let count = world.messages.len() as u64;
        let among = if random.below(4) == 0 {
            count
        } else {
            count.min(5)
        };
        let index = (count - 1 - random.below(among)) as usize;
        let message = match random.below(10) {
            0 => world.messages[index].clone(),
            _ => world.messages.remove(index),
        };
        if random.below(8) > 0 {
            world.deliver(message);
        }
        world.check();
    }
    (world.wrong, world.committed.len())
}

fn violations() -> usize {
    (0..SEEDS).map(|seed| run(seed).0.len()).sum()
}

#[test]
fn committed_batches_form_one_sequence_that_a_majority_holds() {
    for seed in 0..SEEDS {
        if let Some(violation) = run(seed).0.first() {
            panic!("with rival sequencers and the seed {seed}, {violation}");
        }
    }
    let committed: usize = (0..20).map(|seed| run(seed).1).sum();
    assert!(committed > 100, "too little progress: {committed} batches");
}

#[test]
fn every_rule_is_needed() {
    use mds_mutations::{Mutation, assert_each_noticed};
    let bugs = [
        Mutation::BatchPassesPromise,
        Mutation::HeadNotAdopted,
        Mutation::BareHeadProposed,
        Mutation::PendingAlwaysDropped,
        Mutation::PendingAlwaysApplied,
        Mutation::HeadRenamed,
        Mutation::LateBatchReplaces,
        Mutation::GapIgnored,
    ];
    assert_each_noticed(&bugs, violations);
}

#[test]
fn missed_batches_of_a_settled_epoch_are_not_skipped() {
    let ballot = version(5, 1);
    let mut missed = Header::default().next(ballot, Commits::default(), "".into());
    missed.epoch = Epoch(4);
    let header = missed.next(ballot, Commits::default(), "".into());
    let batch = Arc::new(Batch::new(header, Vec::new()));
    let unused = Acceptor::default();
    assert!(unused.would_skip_batches(&batch, Epoch(3)));
    assert!(!unused.would_skip_batches(&batch, Epoch(4)));

    // The sequencer may send a batch again.
    let accepted = unused.accept(ballot, TopologyVersion(3), &batch);
    let accepted = accepted.unwrap().unwrap();
    for settled in [Epoch(3), Epoch(4)] {
        assert!(!accepted.would_skip_batches(&batch, settled));
    }
}

#[test]
fn a_truncated_batch_or_acceptor_is_refused() {
    let commits = Commits::default().with([NodeId(1)], BatchId::default());
    let mut header = Header::default().next(version(5, 1), commits.clone(), "sessions".into());
    (header.top, header.epoch) = (Hlc(9), EPOCH);
    let batch = Batch::new(header, vec![record("a", version(9, 1), "value")]);
    assert_eq!(Batch::decode(batch.bytes().clone()).as_ref(), Ok(&batch));
    let whole =
        (0..batch.bytes().len()).filter_map(|end| Batch::decode(batch.bytes().slice(..end)).ok());
    assert_eq!(whole.collect::<Vec<_>>(), [batch.without_writes()]);

    let batch = Arc::new(batch);
    let pending = Acceptor::default().accept(version(5, 1), TopologyVersion(3), &batch);
    let pending = pending.unwrap().unwrap();
    for acceptor in [pending.applied_by(&commits), pending] {
        let mut bytes = Vec::new();
        acceptor.put(&mut bytes);
        let decode = |end| Acceptor::decode(Bytes::copy_from_slice(&bytes[..end]), batch.clone());
        assert_eq!(decode(bytes.len()), Ok(acceptor));
        assert!(decode(bytes.len() - 1).is_err());
    }
}

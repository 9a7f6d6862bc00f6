//! A model of Paxos rounds beside a write that only one replica has acknowledged.
//!
//! There is one key, with an expired value on three replicas. Replica 0 is a region of its own.
//! The model visits every order in which messages can arrive, be repeated or be lost, with the
//! clocks in every order. A repeated message also stands for a hint or a repair. The base record
//! of a round is chosen by the real [`PrepareQuorum`].
//!
//! **Property**: once the weak write is acknowledged, the newest record among all replicas has its
//! content, or that of a later plain write. Each of the rules is needed for that.

use std::collections::BTreeSet;

use mds_mutations::{Mutation, assert_noticed};

use super::super::prepare::Promised;
use super::*;

const REPLICAS: usize = 3;

/// The only replica in the region of the clients.
const HOME: usize = 0;

const INITIAL_VERSION: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    /// A write with `w=1`.
    WriteToOne,
    /// A write with `local`.
    LocalWrite,
    /// A write that needs a majority, and may stay on a minority.
    OtherWrite,
    /// Garbage collection or cleanup: it deletes the expired value, and copies any other.
    BackgroundRound,
    /// `EXPIRE` of a client in the home region: it writes the value that it finds again.
    Command,
}

impl Operation {
    fn is_round(self) -> bool {
        matches!(self, Operation::BackgroundRound | Operation::Command)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// A round in the background writes only with the promises of all replicas.
    BackgroundHearsAll,
    /// A command needs the promise of its client's region.
    CommandHearsHome,
    /// A newer result of a round does not count as an acknowledgement.
    ResultRejects,
    /// A round adopts the newest record even if that is not the weak write itself.
    AdoptsAnyRecord,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Stored {
    version: u8,
    /// The version of the plain write whose value it has.
    content: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Progress {
    /// The records that the replicas have returned with their promises.
    Preparing([Option<Stored>; REPLICAS]),
    Sending(Stored),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct State {
    records: [Stored; REPLICAS],
    promises: [u8; REPLICAS],
    progress: [Progress; 3],
    is_acknowledged: bool,
}

/// The operations in the order of their versions, and a rule that is left out.
struct Model {
    operations: [Operation; 3],
    omitted: Option<Rule>,
}

fn version_of(index: usize) -> u8 {
    INITIAL_VERSION + 1 + index as u8
}

impl State {
    /// The acceptor's rule: nothing is stored below a promise.
    fn merge(&mut self, replica: usize, record: Stored) {
        if record.version >= self.promises[replica] {
            self.records[replica] = self.records[replica].max(record);
        }
    }
}

impl Model {
    fn follows(&self, rule: Rule) -> bool {
        self.omitted != Some(rule)
    }

    fn weak_version(&self) -> u8 {
        let is_weak =
            |one: &Operation| matches!(one, Operation::WriteToOne | Operation::LocalWrite);
        version_of(self.operations.iter().position(is_weak).unwrap())
    }

    fn initial(&self) -> State {
        let plain = |version| Stored {
            version,
            content: version,
        };
        let begin = |index: usize| {
            if self.operations[index].is_round() {
                Progress::Preparing([None; REPLICAS])
            } else {
                Progress::Sending(plain(version_of(index)))
            }
        };
        State {
            records: [plain(INITIAL_VERSION); REPLICAS],
            promises: [0; REPLICAS],
            progress: std::array::from_fn(begin),
            is_acknowledged: false,
        }
    }

    /// The record that a round builds on, if these promises are enough for it.
    fn base(&self, operation: Operation, heard: [Option<Stored>; REPLICAS]) -> Option<Stored> {
        let mut quorum = PrepareQuorum::new(Needs::single(2, 3), 3);
        for (replica, stored) in heard.iter().enumerate() {
            let Some(stored) = stored else { continue };
            let promised = Promised {
                record: Some(record(stored.version.into())),
                base: None,
                horizon: version(0),
                settled: Epoch(0),
                lineage: Vec::new(),
            };
            quorum.promise(replica, promised);
        }
        let has_heard_all = !heard.contains(&None);
        let has_heard_enough = match operation {
            Operation::Command => heard[HOME].is_some() || !self.follows(Rule::CommandHearsHome),
            _ => has_heard_all || !self.follows(Rule::BackgroundHearsAll),
        };
        if quorum.outcome() != Outcome::Met || !has_heard_enough {
            return None;
        }
        let records = heard.into_iter().flatten();
        let found = quorum.found()?.version;
        let found = (records.clone()).find(|stored| version(stored.version.into()) == found)?;
        let is_skipped = !self.follows(Rule::AdoptsAnyRecord)
            && has_heard_all
            && !quorum.is_on_majority()
            && found.version != self.weak_version();
        if is_skipped {
            return records.filter(|stored| *stored != found).max();
        }
        Some(found)
    }

    /// Whether a replica that now holds `held` acknowledges the write `sent`.
    fn acknowledges(&self, held: Stored, sent: Stored) -> bool {
        let is_plain_write = held.version == held.content;
        held >= sent && (is_plain_write || !self.follows(Rule::ResultRejects))
    }

    fn successors(&self, state: &State) -> Vec<State> {
        let mut successors = Vec::new();
        for (index, operation) in self.operations.iter().enumerate() {
            let ballot = version_of(index);
            for replica in 0..REPLICAS {
                let mut next = *state;
                match state.progress[index] {
                    Progress::Sending(sent) => {
                        next.merge(replica, sent);
                        let counts = *operation == Operation::WriteToOne
                            || *operation == Operation::LocalWrite && replica == HOME;
                        next.is_acknowledged |=
                            counts && self.acknowledges(next.records[replica], sent);
                    }
                    Progress::Preparing(mut heard) => {
                        if ballot <= state.records[replica].version.max(state.promises[replica]) {
                            continue;
                        }
                        heard[replica] = Some(state.records[replica]);
                        next.promises[replica] = ballot;
                        next.progress[index] = Progress::Preparing(heard);
                    }
                }
                successors.extend((next != *state).then_some(next));
            }
            if let Progress::Preparing(heard) = state.progress[index]
                && let Some(base) = self.base(*operation, heard)
            {
                let mut next = *state;
                next.progress[index] = Progress::Sending(Stored {
                    version: ballot,
                    content: base.content,
                });
                successors.push(next);
            }
        }
        successors
    }

    /// Whether the acknowledged write is lost in any reachable state.
    fn can_lose(&self) -> bool {
        let mut visited = BTreeSet::from([self.initial()]);
        let mut unexplored = vec![self.initial()];
        while let Some(state) = unexplored.pop() {
            let newest = state.records.iter().max().unwrap();
            if state.is_acknowledged && newest.content < self.weak_version() {
                return true;
            }
            let successors = self.successors(&state).into_iter();
            unexplored.extend(successors.filter(|next| visited.insert(*next)));
        }
        false
    }
}

/// Whether these operations can lose the write, with their versions in any order.
fn can_lose(operations: [Operation; 3], omitted: Option<Rule>) -> bool {
    let orders = [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ];
    let model = |order: [usize; 3]| Model {
        operations: order.map(|index| operations[index]),
        omitted,
    };
    orders.into_iter().any(|order| model(order).can_lose())
}

const BESIDE_BACKGROUND: [Operation; 3] = [
    Operation::WriteToOne,
    Operation::OtherWrite,
    Operation::BackgroundRound,
];

const BESIDE_COMMAND: [Operation; 3] = [
    Operation::LocalWrite,
    Operation::OtherWrite,
    Operation::Command,
];

#[test]
fn no_round_replaces_an_acknowledged_weak_write_with_an_older_value() {
    use Operation::{BackgroundRound, Command, LocalWrite, WriteToOne};
    for operations in [
        BESIDE_BACKGROUND,
        BESIDE_COMMAND,
        [WriteToOne, BackgroundRound, BackgroundRound],
        [LocalWrite, BackgroundRound, Command],
        [LocalWrite, Command, Command],
    ] {
        assert!(!can_lose(operations, None), "{operations:?}");
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, operations) in [
        (Rule::BackgroundHearsAll, BESIDE_BACKGROUND),
        (Rule::CommandHearsHome, BESIDE_COMMAND),
        (Rule::ResultRejects, BESIDE_BACKGROUND),
        (Rule::AdoptsAnyRecord, BESIDE_BACKGROUND),
    ] {
        assert!(can_lose(operations, Some(rule)), "{rule:?}");
    }
    assert_noticed(Mutation::UnchosenRecordSkipped, || {
        usize::from(can_lose(BESIDE_BACKGROUND, None))
    });
}

//! The rules for marks, against replicas that get writes late or never, and take turns as members.

use std::collections::BTreeSet;

use mds_mutations::{Mutation, assert_each_noticed};
use mds_transfer::Records;
use mds_transfer::cut::Tracking;
use mds_types::changes::{Change, Frontier, absent};
use mds_types::random::SplitMix64;
use mds_types::{Body, Epoch, Hlc, NodeId};

use super::*;

/// One partition. Each replica is the list of the records that it has stored.
#[derive(Default)]
struct Replicas {
    logs: [Vec<Record>; 3],
    members: Vec<usize>,
    flushed: Hlc,
}

impl Replicas {
    fn read(&self, key: &Bytes) -> Change {
        let held = self
            .members
            .iter()
            .filter_map(|it| self.logs[*it].iter().rfind(|it| it.key == key));
        let mut record = held
            .clone()
            .cloned()
            .fold(absent(key.clone()), Record::merge);
        let copies = match held.filter(|it| **it == record).count() {
            0 => self.members.len(),
            copies => copies,
        };
        if record.version.hlc < self.flushed {
            record.body = Body::Tombstone;
        }
        Change {
            record,
            copies: copies as u8,
        }
    }
}

impl Cuts for Replicas {
    fn source(&self) -> Result<Source> {
        Ok(Source {
            partition_count: 1,
            ..Cutter::of(&Fake::default()).source()?
        })
    }

    fn take(&self, _: &Wanted) -> Result<Cut> {
        let mut cut = Cutter::of(&Fake::default()).take(&Wanted {
            partitions: Some(vec![0]),
            ..Wanted::default()
        })?;
        cut.partitions[0].tracking = Some(Tracking {
            copies: 2,
            flushes: [(0, self.flushed.0)].into(),
            ..Tracking::default()
        });
        Ok(cut)
    }

    fn page(&self, _: &str, _: Option<Bytes>) -> Result<Option<Page>> {
        unreachable!("its cuts track changes")
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let (mut keys, mut frontier) = (
            BTreeSet::from_iter(queries[0].keys.iter().map(|it| &it.0)),
            Frontier::default(),
        );
        for (node, log) in self
            .members
            .iter()
            .map(|it| (NodeId(*it as u64), &self.logs[*it]))
        {
            let position = queries[0]
                .since
                .as_ref()
                .and_then(|it| it.positions.get(&node));
            keys.extend(
                log.iter()
                    .skip(position.map_or(0, |it| it[3] as usize))
                    .map(|it| &it.key),
            );
            frontier.positions.insert(node, [log.len() as u64; 5]);
        }
        let changes = keys.into_iter().map(|key| self.read(key)).collect();
        Ok(vec![Some(ChangePage {
            changes,
            next: None,
            frontier,
        })])
    }

    fn release(&self, _: &str) {}
}

fn differs_from_a_full_read(seed: &u64) -> bool {
    let (mut random, store, keys) = (
        SplitMix64::new(*seed),
        Memory::default(),
        ["a", "b", "c"].map(Bytes::from),
    );
    let mut replicas = Replicas {
        members: vec![0, 1],
        ..Replicas::default()
    };
    let (repository, mut chain) = (
        store.repository(None),
        Chain::new(store.create(&replicas, options()).unwrap().manifest, SIZES),
    );
    (1..20).any(|step| {
        let mut record = absent(keys[random.below(3) as usize].clone());
        (record.version.hlc, record.epoch) = (Hlc(step), Epoch(1));
        if random.below(4) > 0 {
            record.body = Body::Value(step.to_string().into());
        }
        for log in &mut replicas.logs {
            log.extend((random.below(2) == 0).then(|| record.clone()));
        }
        // A flush that was only pending can go back.
        if random.below(10) == 0 {
            replicas.flushed = Hlc(random.below(step));
        }
        let left_out = random.below(4) as usize;
        replicas.members = (0..3).filter(|it| *it != left_out).collect();
        store.writes_left.set((random.below(6) == 0).then_some(0));
        chain.step(&replicas, &repository, &store).is_ok() && {
            let manifest = repository
                .open(&format!("{}@{}", chain.base().id, chain.last_ms()))
                .unwrap();
            let stored = Contents::open(&repository, &manifest)
                .unwrap()
                .get(&keys)
                .unwrap();
            keys.iter().zip(stored).any(|(key, it)| {
                it.as_ref().and_then(Record::value) != replicas.read(key).record.value()
            })
        }
    })
}

#[test]
fn a_chain_equals_a_full_read_and_needs_each_rule_for_that() {
    use Mutation::*;

    let bugs = [
        MinorityKeyClosed,
        GreatestForgotten,
        DeltaKeepsNewer,
        PositionWithoutMember,
        PositionBeforeStore,
        DeltaIgnoresFlush,
    ];
    assert_each_noticed(&bugs, || {
        (0..25).filter(differs_from_a_full_read).take(1).count()
    });
}

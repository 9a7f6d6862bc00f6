//! One partition with all the data: how costs grow, and reads that span several snapshots.

use std::collections::BTreeSet;

use mds_testkit::allocations::Counting;
use mds_testkit::costs::{Costs, Growth, assert_growth_with_buffers};
use mds_transfer::Records;
use mds_transfer::cut::Tracking;
use mds_types::changes::{Change, Frontier, absent};
use mds_types::database::key_in;
use mds_types::random::SplitMix64;
use mds_types::{Body, Epoch};

use super::damage::edit;
use super::*;

#[global_allocator]
static COUNTING: Counting = Counting;

/// A replica whose keys are numbers. It is written only between snapshots.
struct Replica {
    value_bytes: usize,
    records: RefCell<BTreeMap<Bytes, Record>>,
    /// The keys that were written. A frontier has its length.
    log: RefCell<Vec<Bytes>>,
    random: RefCell<SplitMix64>,
    key_count: u64,
    /// The writes before each snapshot.
    writes_per_cut: usize,
    /// The percentage of requests that find their snapshot lost, and their changes unknown.
    lost_percent: u64,
    unknown_percent: u64,
    /// The requests that are answered before the command is interrupted.
    requests_left: Cell<usize>,
    requests: Cell<usize>,
    /// The number of records that were read from each snapshot.
    read_by_cut: RefCell<Vec<usize>>,
    read_bytes: Cell<usize>,
}

impl Replica {
    fn new(key_count: u64, value_bytes: usize, seed: u64) -> Replica {
        let replica = Replica {
            value_bytes,
            records: RefCell::default(),
            log: RefCell::default(),
            random: SplitMix64::new(seed).into(),
            key_count,
            writes_per_cut: 2,
            lost_percent: 0,
            unknown_percent: 0,
            requests_left: Cell::new(usize::MAX),
            requests: Cell::new(0),
            read_by_cut: RefCell::default(),
            read_bytes: Cell::new(0),
        };
        elsewhere(|| (0..key_count).for_each(|number| replica.write(number, replica.value())));
        replica
    }

    fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    /// It compresses to half its length.
    fn value(&self) -> Body {
        let half = Vec::from_iter((0..self.value_bytes / 2).map(|_| self.below(256) as u8));
        Body::Value(half.repeat(2).into())
    }

    fn write(&self, number: u64, body: Body) {
        let key = key_in(0, &Bytes::from(format!("{number:06}")));
        self.log.borrow_mut().push(key.clone());
        self.records.borrow_mut().insert(
            key.clone(),
            Record {
                body,
                ..absent(key)
            },
        );
    }

    /// A deep copy, so that the record counts as memory of the backup command.
    fn send(&self, record: &Record) -> Record {
        self.read_bytes.update(|bytes| bytes + record.encoded_len());
        let value = record.value().map(|value| Bytes::copy_from_slice(value));
        Record {
            body: value.map_or(Body::Tombstone, Body::Value),
            ..absent(Bytes::copy_from_slice(&record.key))
        }
    }

    fn take_records_read(&self) -> usize {
        self.read_by_cut.take().iter().sum()
    }

    fn assert_equals(&self, store: &Memory, manifest: &Manifest) {
        let repository = store.repository(None);
        let manifest = repository.manifest(&manifest.id).unwrap();
        let contents = Contents::open(&repository, &manifest).unwrap();
        assert_eq!(verify(&contents, store).unwrap().faults, [""; 0]);
        for (key, record) in &*self.records.borrow() {
            let stored = contents.get(std::slice::from_ref(key)).unwrap().remove(0);
            assert_eq!(
                stored.as_ref().and_then(Record::value),
                record.value(),
                "{key:?}"
            );
        }
    }
}

impl Cuts for Replica {
    fn source(&self) -> Result<Source> {
        Ok(Source {
            partition_count: 1,
            bytes_estimate: self.key_count * (self.value_bytes as u64 / 2 + 70),
            ..Cutter::of(&Fake::default()).source()?
        })
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        for _ in 0..self.writes_per_cut {
            let body = match self.below(8) {
                0 => Body::Tombstone,
                _ => self.value(),
            };
            elsewhere(|| self.write(self.below(self.key_count), body));
        }
        self.read_by_cut.borrow_mut().push(0);
        let wanted = Wanted {
            partitions: Some(vec![0]),
            ..wanted.clone()
        };
        let mut cut = Cutter::of(&Fake::default()).take(&wanted)?;
        cut.partitions[0].tracking = Some(Tracking::default());
        Ok(cut)
    }

    fn page(&self, _: &str, _: Option<Bytes>) -> Result<Option<Page>> {
        unreachable!("its cuts track changes")
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        self.requests.update(|count| count + 1);
        self.requests_left.set(
            self.requests_left
                .get()
                .checked_sub(1)
                .ok_or(Error::Ended)?,
        );
        if self.below(100) < self.lost_percent {
            return Ok(Vec::new());
        }
        let Query { after, since, .. } = &queries[0];
        if since.is_some() && after.is_none() && self.below(100) < self.unknown_percent {
            return Ok(vec![None]);
        }
        let records = self.records.borrow();
        let log = self.log.borrow();
        let first = after
            .as_ref()
            .map_or(Bytes::new(), |key| [&key.0[..], &[0]].concat().into());
        let keys: Vec<_> = match since {
            Some(since) => {
                let changed = BTreeSet::from_iter(&log[since.settled.0 as usize..]);
                changed
                    .into_iter()
                    .filter(|key| **key >= first)
                    .take(PAGE_RECORDS)
                    .collect()
            }
            None => records
                .range(first..)
                .map(|(key, _)| key)
                .take(PAGE_RECORDS)
                .collect(),
        };
        *self.read_by_cut.borrow_mut().last_mut().unwrap() += keys.len();
        // A full read does not show deletions, as if their tombstones were collected.
        let found = keys.iter().map(|key| self.send(&records[*key]));
        let found = found.filter(|record| since.is_some() || record.value().is_some());
        Ok(vec![Some(ChangePage {
            changes: found.map(|record| Change { record, copies: 1 }).collect(),
            next: keys
                .get(PAGE_RECORDS - 1)
                .map(|key| Bytes::copy_from_slice(key)),
            frontier: Frontier {
                settled: Epoch(log.len() as u64),
                ..Frontier::default()
            },
        })])
    }

    fn release(&self, _: &str) {}
}

fn with_sizes(file_bytes: usize, cut_bytes: u64) -> Create {
    Create {
        sizes: Sizes {
            block_bytes: file_bytes / 2,
            file_bytes,
            cut_bytes,
            ..SIZES
        },
        ..options()
    }
}

/// What a command costs at the replica and the location together.
fn costs_of(replica: &Replica, store: &Memory, command: impl FnOnce()) -> Costs {
    let counts = || {
        [
            replica.read_bytes.get() + store.downloaded.get(),
            replica.requests.get() + store.requests.get(),
            store.uploaded.borrow().get("data").copied().unwrap_or(0),
        ]
    };
    let before = counts();
    let costs = Costs::of(command);
    let added = |at: usize| (counts()[at] - before[at]) as u64;
    Costs {
        read_bytes: added(0),
        messages: added(1),
        sent_bytes: added(2),
        ..costs
    }
}

#[test]
fn a_month_of_hourly_backups_stores_the_data_once() {
    let mut replica = Replica::new(100, 20_000, 1);
    replica.value_bytes = 20;
    replica.key_count = 10;
    let store = Memory::default();
    let create = || store.create(&replica, Create::default()).unwrap().manifest;
    let mut newest = create();
    let full_bytes = newest.bytes() as usize;
    for _ in 1..720 {
        store
            .delete(&format!(
                "backups/{}",
                std::mem::replace(&mut newest, create()).id
            ))
            .unwrap();
    }
    replica.assert_equals(&store, &newest);
    assert!(store.uploaded.borrow()["data"] < full_bytes * 5 / 4);
    assert!(replica.take_records_read() <= 100 + 2 * 720);
    store.prune(&Retention::Scheduled(Keep::default())).unwrap();
    assert!(store.list("data").unwrap().len() <= 25);
}

#[test]
fn keys_that_change_all_the_time_cause_no_upload_of_the_others() {
    // Between two backups so many of 100 keys change, taking turns among the hot ones.
    for (changed_keys, hot_keys, expects_full) in [(3, 3, false), (30, 30, false), (10, 100, true)]
    {
        let mut replica = Replica::new(100, 2_000, 1);
        replica.writes_per_cut = 0;
        let store = Memory::default();
        let create = || store.create(&replica, Create::default()).unwrap().manifest;
        let full_bytes = create().bytes();
        let increment_bytes = full_bytes * changed_keys / 100;
        let mut has_stored_full = false;
        for hour in 0..40 {
            for change in hour * changed_keys..(hour + 1) * changed_keys {
                replica.write(change % hot_keys, replica.value());
            }
            let backup = create();
            assert!(backup.bytes() < full_bytes * 17 / 10 + increment_bytes);
            has_stored_full |= backup.added_bytes() > full_bytes * 9 / 10;
        }
        replica.assert_equals(&store, &create());
        assert_eq!(has_stored_full, expects_full, "{hot_keys} hot keys");
    }
}

#[test]
fn keys_that_are_listed_again_without_a_change_are_not_stored_again() {
    let mut replica = Replica::new(500, 1_000, 1);
    replica.writes_per_cut = 20;
    let store = Memory::default();
    let full = store.create(&replica, Create::default()).unwrap().manifest;
    replica.log.borrow_mut().extend_from_within(..);
    let next = store.create(&replica, Create::default()).unwrap().manifest;
    replica.assert_equals(&store, &next);
    assert!(next.added_bytes() < full.bytes() / 10);
}

#[test]
fn increments_and_their_merges_cost_the_same_at_ten_times_the_size() {
    /// The sample of up to 4,096 keys, and the files that the scrub checks.
    const BUFFER_BYTES: u64 = 600_000;
    assert_growth_with_buffers(Growth::Flat, 300, BUFFER_BYTES, |key_count| {
        let replica = Replica::new(key_count, 200, 1);
        let store = Memory::default();
        let create = || store.create(&replica, with_sizes(4_000, u64::MAX)).unwrap();
        create();
        replica.read_bytes.take();
        let costs = costs_of(&replica, &store, || (0..30).for_each(|_| drop(create())));
        // At the location, each backup also reads the list of files, and scrubs a share of them.
        Costs {
            read_bytes: replica.read_bytes.get() as u64,
            ..costs
        }
    });
}

#[test]
fn a_first_backup_reads_each_record_once_in_bounded_memory_and_from_short_snapshots() {
    /// The sample of up to 4,096 keys.
    const BUFFER_BYTES: u64 = 1_000_000;
    assert_growth_with_buffers(Growth::Linear, 300, BUFFER_BYTES, |key_count| {
        let replica = Replica::new(key_count, 4_000, 1);
        let store = Memory::default();
        let options = with_sizes(64_000, 400_000);
        let costs = costs_of(&replica, &store, || {
            drop(store.create(&replica, options).unwrap())
        });
        let key_count = key_count as usize;
        assert!(
            replica
                .read_by_cut
                .borrow()
                .iter()
                .all(|count| *count < 120)
        );
        assert!(replica.take_records_read() < key_count * 11 / 10);
        assert!(replica.requests.get() < key_count / PAGE_RECORDS * 11 / 10);
        assert!(store.uploaded.borrow()["data"] < key_count * 2_300);
        let (done, total) = store.progress.get();
        assert!(done.abs_diff(total) < total / 10, "{done} of {total}");
        costs
    });
}

#[test]
fn the_saved_lists_of_files_do_not_grow_with_the_square_of_the_data() {
    let replica = Replica::new(2_000, 200, 1);
    let store = Memory::default();
    store.create(&replica, with_sizes(20, u64::MAX)).unwrap();
    let uploaded = store.uploaded.take();
    assert!(
        uploaded["unfinished"] < 70 * uploaded["backups"],
        "{uploaded:?}"
    );
}

#[test]
fn an_interrupted_read_resumes_at_its_last_pause() {
    let replica = Replica::new(1_000, 100, 1);
    let store = Memory::default();
    let options = with_sizes(1_500, 10_000);
    replica.requests_left.set(180);
    assert!(store.create(&replica, options).is_err());
    replica.requests_left.set(usize::MAX);
    let created = store
        .create(&replica, Create { seed: 1, ..options })
        .unwrap();
    replica.assert_equals(&store, &created.manifest);
    assert!(replica.take_records_read() < 1_150);
}

#[test]
fn a_backup_equals_its_last_snapshot_through_pauses_merges_and_failures() {
    let mut completed = 0;
    for seed in 0..24 {
        let mut replica = Replica::new(80, 20, seed);
        replica.writes_per_cut = 1 + replica.below(12) as usize;
        replica.lost_percent = replica.below(5);
        replica.unknown_percent = [0, 20, 100][seed as usize % 3];
        let store = Memory::default();
        let mut options = with_sizes(200, 1 + replica.below(900));
        options.sizes.increments_max = 2 + replica.below(4) as usize;
        for seed in 0..10 {
            replica.requests_left.set(replica.below(100) as usize);
            store.writes_left.set(Some(replica.below(200) as usize));
            match store.create(&replica, Create { seed, ..options }) {
                Ok(created) => {
                    replica.assert_equals(&store, &created.manifest);
                    completed += 1;
                }
                Err(error) => assert!(matches!(error, Error::Ended | Error::Unavailable(_))),
            }
        }
        assert!(!store.notes.borrow().contains("written whole"));
    }
    assert!(completed > 100, "{completed}");
}

#[test]
fn a_read_ends_even_if_the_changes_since_its_pauses_are_never_known() {
    let mut replica = Replica::new(100, 20, 1);
    replica.unknown_percent = 100;
    let store = Memory::default();
    let created = store.create(&replica, with_sizes(200, 1)).unwrap();
    replica.assert_equals(&store, &created.manifest);
}

#[test]
fn a_merge_does_not_build_on_a_damaged_increment() {
    let replica = Replica::new(500, 100, 1);
    let store = Memory::default();
    let mut options = with_sizes(200, u64::MAX);
    options.sizes.increments_max = 2;
    (0..3).for_each(|_| drop(store.create(&replica, options).unwrap()));
    let (newest, _) = store.list("data").unwrap().pop_last().unwrap();
    edit(&store, &newest, |bytes| bytes[20] ^= 1);
    let created = store.create(&replica, options).unwrap();
    assert!(store.notes.borrow().contains(&newest));
    replica.assert_equals(&store, &created.manifest);
}

#[test]
fn a_restore_sends_only_full_batches() {
    let store = Memory::default();
    let replica = Replica::new(500, 16_000, 1);
    store.create(&replica, Create::default()).unwrap();
    let target = Fake::default();
    store.restore(&Restore::default(), &target).unwrap();
    let rounds = target.lock().rounds;
    assert!(rounds <= 6, "{rounds}");
}

#[test]
fn a_restore_reads_the_backup_a_few_times_in_bounded_memory() {
    /// The batches of one request, and up to 64 files that are checked at a time.
    const BUFFER_BYTES: u64 = 2_000_000;
    assert_growth_with_buffers(Growth::Linear, 2_500, BUFFER_BYTES, |key_count| {
        let store = Memory::default();
        let replica = Replica::new(key_count, 200, 1);
        store
            .create(&replica, with_sizes(64_000, u64::MAX))
            .unwrap();
        let target = Fake::default();
        let mut costs = costs_of(&replica, &store, || {
            store.restore(&Restore::default(), &target).unwrap();
        });
        costs.messages += target.lock().rounds;
        assert!(target.record_count() as u64 >= key_count - replica.writes_per_cut as u64);
        assert!(costs.read_bytes < 4 * store.bytes("data"), "{costs:?}");
        costs
    });
}

#[test]
fn reading_a_backup_takes_the_same_memory_at_ten_times_the_size() {
    /// Up to 64 files are checked at a time.
    const BUFFER_BYTES: u64 = 3_000_000;
    assert_growth_with_buffers(Growth::Linear, 300, BUFFER_BYTES, |key_count| {
        let store = Memory::default();
        let replica = Replica::new(key_count, 2_000, 1);
        let created = store
            .create(&replica, with_sizes(32_000, u64::MAX))
            .unwrap();
        let repository = store.repository(None);
        let contents = Contents::open(&repository, &created.manifest).unwrap();
        costs_of(&replica, &store, || {
            drop(verify(&contents, &store).unwrap())
        })
    });
}

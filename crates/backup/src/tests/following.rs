//! Increments from listed changes, and chains of deltas.

use mds_commands::flush_marker_key;
use mds_transfer::cut::Tracking;
use mds_types::changes::{Change, Frontier, absent};
use mds_types::flush::FlushRecord;
use mds_types::random::SplitMix64;
use mds_types::sweep;
use mds_types::{Epoch, Version};

use super::creating::change;
use super::damage::{edit, garble, key, load};
use super::*;

const HOUR_MS: u64 = 3_600_000;

const FOLLOWER: Continuous = Continuous {
    interval_ms: 1_000,
    deltas_kept_ms: HOUR_MS,
    periods: [0; 4],
};

/// One replica that knows its changes. A frontier has the number of a cut.
pub(super) struct Tracker<'a> {
    pub(super) cutter: Cutter<'a>,
    store: &'a Memory,
    cuts: RefCell<Vec<BTreeMap<Bytes, Record>>>,
    /// The changes since earlier cuts are unknown.
    known_from: Cell<u64>,
    /// With none, every key stays open.
    copies: u8,
    records_read: Cell<usize>,
    /// The timestamp of the last flush of each database.
    pub(super) flushes: RefCell<BTreeMap<u8, u64>>,
    pub(super) flush_records: RefCell<BTreeMap<u8, FlushRecord>>,
    /// The timestamp of the marker of a flush of the Cluster port, until it is collected.
    pub(super) flush_marker: Cell<Option<mds_types::Hlc>>,
    /// How far its clock is behind that of the command.
    pub(super) behind_ms: Cell<u64>,
}

impl<'a> Tracker<'a> {
    pub(super) fn of(cluster: &'a Fake, store: &'a Memory) -> Tracker<'a> {
        let (cuts, known_from, records_read) = Default::default();
        Tracker {
            cutter: Cutter::of(cluster),
            store,
            cuts,
            known_from,
            copies: 1,
            records_read,
            flushes: RefCell::default(),
            flush_records: RefCell::default(),
            flush_marker: Cell::new(None),
            behind_ms: Cell::new(0),
        }
    }

    /// A chain of a follower whose cluster has noted this time.
    fn take_over(&self, noted_ms: u64) -> Result<Chain> {
        let options = Create {
            continuous: Some(FOLLOWER),
            noted_ms: Some(noted_ms),
            ..options()
        };
        Ok(Chain::new(
            self.store.create(self, options)?.manifest,
            SIZES,
        ))
    }

    /// Takes a step after the cluster has noted the last one. Returns what it has noted.
    fn noted_step(&self, chain: &mut Chain) -> u64 {
        let noted_ms = chain.stored_ms();
        chain.set_noted(noted_ms);
        self.step(chain, None).unwrap();
        noted_ms
    }

    /// A follower runs for two hours without changes.
    pub(super) fn idle(&self, chain: &mut Chain) {
        for _ in 0..12 {
            self.store.pause(HOUR_MS / 6);
            self.step(chain, None).unwrap();
        }
    }

    pub(super) fn chain(&self, key: Option<SecretKey>) -> Chain {
        let options = Create {
            continuous: Some(FOLLOWER),
            ..options()
        };
        Chain::new(
            options
                .run(self, &self.store.repository(key), self.store)
                .unwrap()
                .manifest,
            SIZES,
        )
    }

    /// Stores the delta of the next second, and merges.
    pub(super) fn step(&self, chain: &mut Chain, key: Option<SecretKey>) -> Result<u64> {
        let repository = self.store.repository(key);
        self.store.pause(1_000);
        chain.step(self, &repository, self.store)?;
        while let Some(merge) = chain.merge() {
            chain.merged(merge.run(&repository, self.store)?);
        }
        Ok(chain.stored_ms())
    }

    fn answer(&self, query: &Query) -> Option<ChangePage> {
        let (cuts, since) = (
            self.cuts.borrow(),
            query.since.as_ref().map(|it| it.settled.0),
        );
        since
            .is_none_or(|it| it >= self.known_from.get())
            .then_some(())?;
        let (now, before) = (cuts.last()?, since.map(|it| &cuts[it as usize]));
        let all = now
            .keys()
            .chain(before.into_iter().flat_map(BTreeMap::keys));
        let changed = all.filter(|key| before.is_none_or(|it| it.get(*key) != now.get(*key)));
        let mut keys =
            std::collections::BTreeSet::from_iter(changed.chain(query.keys.iter().map(|it| &it.0)));
        keys.retain(|key| {
            Some(*key) > query.after.as_ref().map(|it| &it.0)
                && query.token.parse() == Ok(partition_of(key, PARTITIONS).0)
        });
        self.records_read.update(|it| it + keys.len());
        let read = |key: &Bytes| now.get(key).cloned().unwrap_or(absent(key.clone()));
        // Only the version of the marker says anything.
        let version_of = |key: &Bytes| {
            let marker = now.get(key).filter(|_| *key == flush_marker_key());
            marker.map_or_else(Version::default, |record| record.version)
        };
        let changes = keys.into_iter().map(|key| Change {
            record: Record {
                version: version_of(key),
                ..read(key)
            },
            copies: self.copies,
        });
        Some(ChangePage {
            changes: changes.collect(),
            next: None,
            frontier: Frontier {
                settled: Epoch(cuts.len() as u64 - 1),
                ..Frontier::default()
            },
        })
    }
}

impl Cuts for Tracker<'_> {
    fn source(&self) -> Result<Source> {
        self.cutter.source()
    }

    fn take(&self, _: &Wanted) -> Result<Cut> {
        let mut cut = self.cutter.take(&Wanted {
            partitions: Some((0..PARTITIONS).collect()),
            ..Wanted::default()
        })?;
        let marker = self.flush_marker.get().map(|hlc| {
            let mut tombstone = absent(flush_marker_key());
            tombstone.version.hlc = hlc;
            tombstone
        });
        let records = self
            .cutter
            .pinned
            .take()
            .into_iter()
            .flatten()
            .chain(marker);
        self.cuts
            .borrow_mut()
            .push(records.map(|it| (it.key.clone(), it)).collect());
        cut.partitions.iter_mut().for_each(|it| {
            it.tracking = Some(Tracking {
                copies: 1,
                flushes: self.flushes.borrow().clone().into_iter().collect(),
                ..Tracking::default()
            })
        });
        Ok(Cut {
            at_ms: self.store.now_ms() - self.behind_ms.get(),
            flush_records: self.flush_records.borrow().clone(),
            ..cut
        })
    }

    fn page(&self, _: &str, _: Option<Bytes>) -> Result<Option<Page>> {
        unreachable!("its cuts track changes")
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let pages = Vec::from_iter(queries.iter().map(|it| self.answer(it)));
        Ok(
            mds_transfer::wire::decode_changes(mds_transfer::wire::encode_changes(&pages).into())
                .unwrap(),
        )
    }

    fn release(&self, _: &str) {}
}

impl Memory {
    fn at(&self, at_ms: u64, key: Option<SecretKey>) -> Result<Content> {
        self.read(&self.choose(Which::At(at_ms), key.clone())?, key)
    }

    fn requests_of(&self, work: impl FnOnce()) -> usize {
        self.requests.set(0);
        work();
        self.requests.get()
    }
}

#[test]
fn every_instant_has_its_keys_through_failures_merges_and_new_bases() {
    for seed in sweep::seeds(0..4) {
        let (mut random, cluster, store) = (SplitMix64::new(seed), strings(20), Memory::default());
        let (tracker, key) = (
            Tracker::of(&cluster, &store),
            key("a").filter(|_| seed == 0),
        );
        let (mut chain, mut instants) = (tracker.chain(key.clone()), Vec::new());
        for _ in 0..60 {
            (0..random.below(8)).for_each(|_| change(&cluster, &mut random));
            match random.below(40) {
                0 => chain = tracker.chain(key.clone()),
                1..4 => tracker.known_from.set(tracker.cuts.borrow().len() as u64),
                4..10 => store.writes_left.set(Some(random.below(2) as usize)),
                _ => {}
            }
            instants.extend(
                tracker
                    .step(&mut chain, key.clone())
                    .map(|it| (it, content(&cluster))),
            );
            store.writes_left.set(None);
        }
        assert!(instants.len() > 40);
        for (at_ms, expected) in &instants {
            assert_eq!(
                store.at(at_ms + 500, key.clone()).as_ref(),
                Ok(expected),
                "seed {seed}"
            );
        }
        let error = store.at(NOW_MS - 1, key).unwrap_err();
        assert!(error.to_string().contains("it begins at"), "{error}");
    }
}

#[test]
fn an_increment_reads_only_the_changes_and_an_idle_chain_hardly_asks_the_location() {
    let (cluster, store) = (strings(100), Memory::default());
    let tracker = Tracker::of(&cluster, &store);
    tracker.chain(None);
    tracker.records_read.set(0);
    for command in ["SET key:007 new", "DEL key:050", "SET new 1", "SET newer 1"] {
        cluster.ask(Some(1), command);
    }
    let mut chain = tracker.chain(None);
    assert_eq!(
        (tracker.records_read.get(), chain.base().key_count()),
        (4, 201)
    );
    let idle_hour = || {
        for _ in 0..900 {
            store.pause(3_000);
            tracker.step(&mut chain, None).unwrap();
        }
    };
    // Less than one request a minute.
    assert!((20..60).contains(&store.requests_of(idle_hour)) && !chain.wants_successor());
    cluster.ask(Some(1), "SET new 2");
    tracker.step(&mut chain, None).unwrap();
    assert!(chain.wants_successor());

    store.files.take();
    store.pause(HOUR_MS);
    assert!(matches!(
        tracker.step(&mut chain, None),
        Err(Error::Input(_))
    ));
}

#[test]
fn more_open_keys_than_fit_a_request_are_all_read_again_and_not_stored_again() {
    let (cluster, store) = (Fake::default(), Memory::default());
    (0..200).for_each(|n| drop(ask(&cluster, Some(1), format!("SET {n:01000} 1"))));
    let tracker = Tracker {
        copies: 0,
        ..Tracker::of(&cluster, &store)
    };
    let mut chain = tracker.chain(None);
    // The cluster drops a write without storing anything.
    ask(&cluster, Some(1), format!("SET {:01000} 0", 150));
    tracker.take(&Wanted::default()).unwrap();
    tracker.cuts.borrow_mut().remove(0);
    let at_ms = tracker.step(&mut chain, None).unwrap();
    assert_eq!(store.at(at_ms, None), Ok(content(&cluster)));
    assert_eq!(
        store.requests_of(|| drop(tracker.step(&mut chain, None))),
        0
    );
}

#[test]
fn a_restore_and_a_history_read_few_of_many_deltas() {
    let (cluster, store) = (Fake::default(), Memory::default());
    let (tracker, mut expected) = (Tracker::of(&cluster, &store), Vec::new());
    let mut chain = tracker.chain(None);
    for second in 0..1_100 {
        ask(&cluster, Some(1), "INCR seconds".to_owned());
        let written = [(5, Some("a")), (300, None), (700, Some("b"))]
            .into_iter()
            .find(|it| it.0 == second);
        match written {
            Some((_, Some(value))) => drop(ask(&cluster, Some(1), format!("SET rare {value}"))),
            Some(_) => drop(cluster.ask(Some(1), "DEL rare")),
            None if second == 60 => chain = tracker.chain(None),
            None if second == 500 => drop(store.create(&tracker, options())),
            None => {}
        }
        let at_ms = tracker.step(&mut chain, None).unwrap();
        expected.extend(written.map(|(_, value)| (at_ms, value.map(Bytes::from))));
    }
    let target = Fake::default();
    assert!(store.requests_of(|| drop(store.restore(&Restore::default(), &target))) < 60);
    assert_eq!(content(&target), content(&cluster));

    let (name, mut found) = (Bytes::from("rare"), Vec::new());
    let visit = |at: &Manifest, contents: &Contents<'_>| {
        found.insert(
            0,
            (
                at.instant_ms(),
                contents
                    .key(Some(1), &name)?
                    .and_then(|it| it.value().cloned()),
            ),
        );
        Ok(true)
    };
    assert!(
        store.requests_of(|| history(
            &store.repository(None),
            &store,
            None,
            (Some(1), &name),
            visit
        )
        .unwrap())
            < 300
    );
    assert_eq!(found, expected);
}

#[test]
fn a_damaged_delta_is_avoided_or_named_with_the_last_intact_instant() {
    let (mut random, cluster, intact) = (SplitMix64::new(1), strings(5), Memory::default());
    let (tracker, mut instants) = (Tracker::of(&cluster, &intact), BTreeMap::new());
    let mut chain = tracker.chain(None);
    instants.insert(chain.last_ms(), content(&cluster));
    for _ in 0..22 {
        (0..5).for_each(|_| change(&cluster, &mut random));
        instants.insert(tracker.step(&mut chain, None).unwrap(), content(&cluster));
    }
    let (names, mut refused) = (
        Vec::from_iter(intact.list("deltas").unwrap().into_keys()),
        0,
    );
    for seed in 0..200 {
        let (mut random, store) = (SplitMix64::new(seed), intact.copy());
        let [name, other] = [0, 1].map(|it| &names[(seed as usize + it) % names.len()]);
        garble(&store, name, other, &mut random);
        let (at_ms, expected) = instants.iter().nth_back(random.below(12) as usize).unwrap();
        match store.at(*at_ms, None) {
            Err(Error::Input(why)) if why.starts_with(&format!("memory/{name}: ")) => {
                let (at_ms, expected) = instants
                    .iter()
                    .find(|it| why.ends_with(&time::utc(*it.0)))
                    .unwrap();
                assert_eq!(store.at(*at_ms, None).as_ref(), Ok(expected), "seed {seed}");
                refused += 1;
            }
            read => assert_eq!(read.as_ref(), Ok(expected), "seed {seed}"),
        }
    }
    assert!((20..100).contains(&refused), "{refused}");

    let newest = names.last().unwrap();
    edit(&intact, newest, |bytes| bytes[9] = 27);
    let error = intact.at(u64::MAX, None).unwrap_err();
    assert!(matches!(&error, Error::Refused(why) if why.contains(newest) && why.contains("newer")));
}

#[test]
fn an_instant_lacks_what_has_expired_and_what_is_being_imported() {
    let (cluster, store) = (strings(1), Memory::default());
    ask(
        &cluster,
        Some(2),
        format!("SET short 1 PXAT {}", NOW_MS + HOUR_MS),
    );
    let mut tracker = Tracker::of(&cluster, &store);
    let mut chain = tracker.chain(None);
    store.pause(HOUR_MS);
    tracker.cutter.loading = vec![1];
    tracker.step(&mut chain, None).unwrap();
    let restored = |which| {
        let restored = store.restore_as(which, &Restore::default(), &Fake::default());
        restored.map(|restored| restored.keys)
    };
    let name = format!("{}@{}", chain.base().id, chain.last_ms());
    let refusal = restored(Which::At(chain.last_ms()))
        .unwrap_err()
        .to_string();
    let before = time::utc(chain.base().instant_ms());
    assert!(
        refusal.ends_with(&format!("\n--at {before}\n--backup {name}")),
        "{refusal}"
    );
    assert_eq!(restored(Which::Named(name)), Ok([(None, 1)].into()));
    tracker.cutter.loading.clear();
    tracker.step(&mut chain, None).unwrap();
    assert_eq!(
        restored(Which::Latest),
        Ok([(None, 1), (Some(1), 1)].into())
    );
    let catalog = Catalog::read(&store.repository(None), &store).unwrap();
    let events = catalog.listing(store.now_ms()).events;
    assert_eq!(
        Vec::from_iter(events.iter().map(|listed| listed.event.kind)),
        [EventKind::Gap]
    );
}

#[test]
fn a_closed_prefix_leaves_out_only_its_keys() {
    let cluster = strings(30);
    let store = Memory::default();
    let mut tracker = Tracker::of(&cluster, &store);
    let mut chain = tracker.chain(None);
    tracker.cutter.loading = vec![1];
    tracker.cutter.loading_prefixes = vec![Text("key:01".into())];
    cluster.ask(Some(1), "SET order 1");
    tracker.step(&mut chain, None).unwrap();
    let name = store.choose(Which::Latest, None).unwrap();
    let restored = |which, prefix: &'static str| {
        let options = Restore {
            prefix: prefix.into(),
            ..Restore::default()
        };
        let restored = store.restore_as(which, &options, &Fake::default());
        restored.map(|restored| restored.keys[&Some(1)])
    };
    assert_eq!(restored(Which::Latest, "order"), Ok(1));
    assert_eq!(restored(Which::Named(name.clone()), ""), Ok(21));
    let refusal = restored(Which::Latest, "key:").unwrap_err().to_string();
    assert!(refusal.contains("that begin with `key:01`"), "{refusal}");

    let repository = store.repository(None);
    let mut manifest = repository.open(&name).unwrap();
    manifest.show_closed_keys();
    let contents = Contents::open(&repository, &manifest).unwrap();
    assert_eq!(content_of(&contents), Ok(content(&cluster)));
}

#[test]
fn a_follower_continues_in_a_location_of_format_2() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let store = Memory::default();
    load(&store, &root.join("src/tests/fixtures/backup-4b0fa3ad"), "");
    let old = store.repository(None).open("20261229T114752Z").unwrap();
    let cluster = strings(3);
    let mut tracker = Tracker::of(&cluster, &store);
    tracker.cutter.name = old.cluster.clone().leak();
    let mut chain = tracker.chain(None);
    assert_eq!(chain.base().ancestry.predecessor, Some(old.id));
    cluster.ask(Some(1), "SET new 1");
    let at_ms = tracker.step(&mut chain, None).unwrap();
    assert_eq!(store.at(at_ms, None), Ok(content(&cluster)));
    let restore = |which| store.restore_as(which, &Restore::default(), &Fake::default());
    let refusal = restore(Which::BeforeFlush).unwrap_err().to_string();
    assert!(
        refusal.ends_with("--at 2026-12-29T11:47:56.457Z --db 3"),
        "{refusal}"
    );
    let before_flush = restore(Which::At(1_798_544_876_457));
    assert_eq!(before_flush.unwrap().keys.values().sum::<u64>(), 7);
}

#[test]
fn pruning_keeps_recent_deltas_with_their_base_and_those_of_the_newest_for_ever() {
    let (cluster, store) = (strings(3), Memory::default());
    let tracker = Tracker::of(&cluster, &store);
    let nightly = store.create(&tracker, options()).unwrap().manifest.id;
    let instants = [false, true, false].map(|is_long| {
        let mut chain = tracker.chain(None);
        cluster.ask(Some(1), "INCR n");
        let at_ms = tracker.step(&mut chain, None).unwrap();
        if is_long {
            tracker.idle(&mut chain);
        }
        (at_ms, content(&cluster))
    });
    for (stalled_ms, expected) in [
        (0, [false, true, true]),
        (99 * HOUR_MS, [false, false, true]),
    ] {
        store.pause(stalled_ms);
        let pruned = store.prune(&Retention::Follower { stalled_ms });
        assert_eq!(pruned.unwrap().kept[0], nightly);
        assert_eq!(
            instants
                .each_ref()
                .map(|(at_ms, keys)| store.at(*at_ms, None).as_ref() == Ok(keys)),
            expected
        );
    }
    assert_eq!(store.list("deltas").unwrap().len(), 1);
}

#[test]
fn a_clock_that_jumps_ahead_expires_no_deltas() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    for pause_ms in [0, 1_000 * HOUR_MS, 0, 0] {
        let mut chain = tracker.chain(None);
        store.pause(pause_ms);
        tracker.step(&mut chain, None).unwrap();
    }
    let pruned = store.prune(&Retention::Follower { stalled_ms: 0 });
    assert_eq!(pruned.unwrap().freed_bytes, 0);
}

#[test]
fn a_follower_that_keeps_less_does_not_delete_the_history_of_another() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let generous = Create {
        continuous: Some(Continuous {
            deltas_kept_ms: 3 * HOUR_MS,
            periods: [0, 7, 0, 0],
            ..FOLLOWER
        }),
        ..options()
    };
    for pause_ms in [24 * HOUR_MS, 24 * HOUR_MS, 0] {
        let base = store.create(&tracker, generous).unwrap().manifest;
        tracker.step(&mut Chain::new(base, SIZES), None).unwrap();
        store.pause(pause_ms);
    }
    let ids = store.repository(None).ids().unwrap();
    tracker.idle(&mut tracker.chain(None));
    let pruned = store.prune(&Retention::Follower { stalled_ms: 0 }).unwrap();
    assert_eq!(pruned.kept[..3], ids);
    let has_deltas = |id: &String| store.bytes(&format!("deltas/{id}")) > 0;
    assert_eq!(
        Vec::from_iter(ids.iter().map(has_deltas)),
        [false, true, true]
    );
}

#[test]
fn a_follower_soon_notices_that_files_were_deleted() {
    for folder in ["backups", "data", "deltas"] {
        // In a bucket, a sample finds the oldest file. In a directory, any file is found.
        for (is_directory, is_idle, seconds) in
            [(true, true, 10), (false, false, 10), (false, true, 600)]
        {
            let cluster = strings(20);
            let store = Memory::default();
            let tracker = Tracker::of(&cluster, &store);
            let mut chain = tracker.chain(None);
            tracker.step(&mut chain, None).unwrap();
            let mut files = store.list(folder).unwrap();
            let mut lost = files.pop_first().unwrap().0;
            if is_directory {
                chain = chain.in_directory();
                lost = files.pop_last().map_or(lost, |(name, _)| name);
            }
            store.delete(&lost).unwrap();
            let error = (0..seconds).find_map(|_| {
                if !is_idle {
                    cluster.ask(Some(1), "INCR n");
                }
                tracker.step(&mut chain, None).err()
            });
            let is_found = matches!(&error, Some(Error::Input(why)) if why.contains(&lost));
            assert!(is_found, "{lost}, {is_directory}, {is_idle}: {error:?}");
        }
    }
}

#[test]
fn a_base_without_deltas_tells_a_cluster_from_its_copy() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let copied_ms = tracker.noted_step(&mut tracker.take_over(0).unwrap());
    store.noted_ms.set(copied_ms);
    store.pause(1_000);
    tracker.take_over(copied_ms).unwrap();
    let refused = tracker.take_over(copied_ms);
    assert!(matches!(refused, Err(Error::Occupied(_))));
    tracker.take_over(store.noted_ms.get()).unwrap();
}

#[test]
fn a_copy_is_refused_at_once_after_the_cluster_has_forgotten_its_backup() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let copied_ms = tracker.noted_step(&mut tracker.take_over(0).unwrap());
    store.pause(1_000);
    let chain = tracker.take_over(0).unwrap();
    let refused = tracker.take_over(copied_ms);
    assert!(matches!(refused, Err(Error::Occupied(_))));
    tracker.take_over(chain.stored_ms()).unwrap();
}

#[test]
fn a_cluster_is_no_copy_of_itself_after_its_clock_has_gone_back() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let mut chain = tracker.take_over(0).unwrap();
    let noted_ms = tracker.step(&mut chain, None).unwrap();
    chain.set_noted(noted_ms);
    chain.prepare_end();
    tracker.step(&mut chain, None).unwrap();
    tracker.behind_ms.set(store.now_ms() - noted_ms + 1_100);
    tracker.step(&mut chain, None).unwrap();
    assert_eq!(chain.stored_ms(), noted_ms - 100);
    tracker.take_over(chain.stored_ms()).unwrap();
}

#[test]
fn a_copy_of_a_cluster_does_not_continue_a_backup_that_has_gone_on_without_it() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let mut chain = tracker.take_over(0).unwrap();
    let copied_ms = tracker.noted_step(&mut chain);
    // The original starts again, and stays idle.
    let mut chain = tracker.take_over(copied_ms).unwrap();
    tracker.step(&mut chain, None).unwrap();
    let noted_ms = tracker.noted_step(&mut chain);
    let before = store.repository(None).ids();
    assert!(matches!(
        tracker.take_over(copied_ms),
        Err(Error::Occupied(_))
    ));
    assert_eq!(store.repository(None).ids(), before);

    // It crashes with a delta that it has not reported.
    cluster.ask(Some(1), "INCR n");
    tracker.step(&mut chain, None).unwrap();
    let mut chain = tracker.take_over(noted_ms).unwrap();
    tracker.noted_step(&mut chain);
    // `backup forget` lets the copy replace it.
    tracker.idle(&mut tracker.take_over(0).unwrap());
}

#[test]
fn a_copy_that_has_begun_beside_its_original_gives_up() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let mut original = tracker.take_over(0).unwrap();
    let copied_ms = tracker.noted_step(&mut original);
    let mut copy = tracker.take_over(copied_ms).unwrap();
    let error = (0..240).find_map(|_| {
        tracker.noted_step(&mut original);
        tracker.step(&mut copy, None).err()
    });
    assert!(matches!(error, Some(Error::Occupied(_))), "{error:?}");
    assert_eq!(copy.stored_ms(), copied_ms);
}

#[test]
fn a_copy_that_restarts_still_gives_up_and_leaves_no_chain() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let mut original = tracker.take_over(0).unwrap();
    let mut noted_ms = tracker.noted_step(&mut original);
    for _ in 0..2 {
        noted_ms = tracker.noted_step(&mut tracker.take_over(noted_ms).unwrap());
    }
    let mut copy = tracker.take_over(noted_ms).unwrap();
    let error = (0..240).find_map(|_| {
        tracker.noted_step(&mut original);
        tracker.step(&mut copy, None).err()
    });
    assert!(matches!(error, Some(Error::Occupied(_))), "{error:?}");
    let pruned = store.prune(&Retention::Follower { stalled_ms: 0 }).unwrap();
    assert_eq!(pruned.kept, [original.base().id.clone()]);
}

#[test]
fn an_original_restarts_after_a_copy_has_left_a_chain() {
    let cluster = strings(3);
    let store = Memory::default();
    let tracker = Tracker::of(&cluster, &store);
    let mut original = tracker.take_over(0).unwrap();
    let mut noted_ms = tracker.noted_step(&mut original);
    tracker.noted_step(&mut tracker.take_over(noted_ms).unwrap());
    for _ in 0..3 {
        cluster.ask(Some(1), "INCR n");
        noted_ms = tracker.noted_step(&mut original);
    }
    tracker.idle(&mut tracker.take_over(noted_ms).unwrap());
}

#[test]
fn a_week_of_backups_replaces_any_damaged_file_without_the_right_to_delete() {
    let (cluster, store) = (
        strings(400),
        Memory {
            is_append_only: Cell::new(true),
            ..Memory::default()
        },
    );
    let tracker = Tracker::of(&cluster, &store);
    let back_up = |seed| {
        store
            .create(&tracker, Create { seed, ..options() })
            .unwrap()
    };
    back_up(0);
    let (name, _) = store.list("data").unwrap().pop_last().unwrap();
    edit(&store, &name, |bytes| *bytes.last_mut().unwrap() ^= 1);
    let mut nights = (1..=7).map(|night| {
        store.pause(24 * HOUR_MS);
        let created = back_up(night);
        assert!(!created.is_resumed);
        store.read(&created.manifest.id, None) == Ok(content(&cluster))
    });
    assert!(matches!(nights.position(|is_intact| is_intact), Some(1..)));
    assert!(!store.notes.borrow().contains("waiting"));
}

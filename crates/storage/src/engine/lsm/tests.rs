//! What only the default engine has: creations that were cut short, values stored apart, level 0.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use std::{fs, io};

use mds_types::format::NEWER;

#[cfg(target_os = "linux")]
use self::by_hand::io_counter;
use self::by_hand::{ByHand, MIB, key, small_files};
use self::with_fjall::{assert_too_new_for_fjall, ingest_with_fjall, open_with_fjall};
use super::compaction::Next;
use super::data_file::SyncNames;
use super::database::VERSION_MARKER;
use super::limits::{
    LEVEL_0_RUNS_BEHIND, LEVEL_0_RUNS_MAX, LEVEL_0_RUNS_STOP, SEPARATED_BYTES_MIN,
};
use super::*;
use crate::engine::directory::entries;
use crate::space::Reserve;

pub(super) const NO_WAIT: ReadLimits = ReadLimits {
    may_wait: false,
    bytes_max: SEPARATED_BYTES_MIN - 1,
};

mod by_hand;
mod heads;
mod lookups;
mod low_disk;
mod model;
mod releases;
mod scrubbing;
mod silent_damage;
mod sorted_loads;
mod with_fjall;

fn check_files(engine: &LsmEngine) -> Result<(), EngineError> {
    let mut files = engine.files()?.into_iter();
    files.try_for_each(|file| engine.check_file(file).map(drop))
}

fn open(path: &Path) -> Result<LsmEngine, EngineError> {
    LsmEngine::open(path, &EngineOptions::default())
}

fn item(key: &'static str) -> RunItem {
    (Bytes::from(key), Some(Bytes::from("value")))
}

/// What a crash within a creation has left, also under an earlier release, is a fresh directory.
#[test]
fn a_creation_that_was_cut_short_is_done_again() {
    let leftovers: [&[&str]; 6] = [
        &[],
        &["lock"],
        &["lock", "keyspaces/"],
        &["lock", "keyspaces/", "0.jnl"],
        &["lock", "keyspaces/", "0.jnl", "version"],
        &["lock", "keyspaces.new/", "keyspaces.new/1/", "version.new"],
    ];
    for names in leftovers {
        let directory = tempfile::tempdir().unwrap();
        for name in names {
            let path = directory.path().join(name);
            if name.ends_with('/') {
                fs::create_dir(path).unwrap();
            } else {
                fs::write(path, b"").unwrap();
            }
        }
        let engine = open(directory.path()).unwrap();
        engine.ingest(&mut [item("a")].into_iter()).unwrap();
        drop(engine);
        assert!(open(directory.path()).unwrap().get(b"a").unwrap().is_some());
    }
}

/// A value beyond a scan's bounds is not read: damage in it shows only when it is asked for.
#[test]
fn values_beyond_the_bounds_of_a_scan_are_not_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    for (key, byte) in [("a", 0x5a), ("b", 0xa5)] {
        let value = Bytes::from(vec![byte; 100_000]);
        engine
            .ingest(&mut [(Bytes::from(key), Some(value))].into_iter())
            .unwrap();
    }
    let blobs = engine
        .call(|open| Ok(open.tree.folder.path.join(BLOBS_DIRECTORY)))
        .unwrap();
    drop(engine);
    for entry in fs::read_dir(blobs).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        // The second value lies in a file of its own, or behind the first.
        if let Some(at) = bytes.windows(64).position(|window| window == [0xa5; 64]) {
            bytes[at + 1_000] ^= 1;
            fs::write(&path, bytes).unwrap();
        }
    }
    let engine = open(directory.path()).unwrap();
    for (limit, bytes_max) in [(1, usize::MAX), (2, 1), (2, 100_001)] {
        let page = engine.scan(b"a", b"z", limit, bytes_max).unwrap();
        assert_eq!((page.pairs.len(), page.more), (1, true));
    }
    assert!(engine.scan(b"a", b"z", 2, 100_002).is_err());
    assert!(engine.get(b"b").is_err());
}

/// What has data but no marker is damaged, and left as it is.
#[test]
fn data_without_a_version_is_damage() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    engine.ingest(&mut [item("a")].into_iter()).unwrap();
    drop(engine);
    let marker = directory.path().join(VERSION_MARKER);
    let kept = directory.path().join("kept");
    fs::rename(&marker, &kept).unwrap();
    let Err(error) = open(directory.path()) else {
        panic!("opened without a version marker");
    };
    assert!(matches!(error, EngineError::Corrupt(_)), "{error}");
    fs::rename(&kept, &marker).unwrap();
    assert!(open(directory.path()).unwrap().get(b"a").unwrap().is_some());
}

/// Compaction needs no further run to go on: level 0 empties by itself.
#[test]
fn level_0_is_compacted_by_our_own_thread() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    for _ in 0..2 * LEVEL_0_RUNS_BEHIND {
        engine
            .ingest(&mut [item("a"), item("b")].into_iter())
            .unwrap();
    }
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    let runs = || {
        engine
            .call(|open| Ok(open.tree.version().level_0_runs()))
            .unwrap()
    };
    while runs() >= 4 {
        assert!(
            std::time::Instant::now() < deadline,
            "{} runs in level 0",
            runs()
        );
        thread::yield_now();
    }
}

#[test]
fn a_panic_inside_the_library_is_an_error() {
    let error = unwound(|| -> Result<(), EngineError> { panic!("{} is odd", 7) }).unwrap_err();
    assert!(error.to_string().contains("7 is odd"), "{error}");
}

fn open_syncing_with(path: &Path, sync_names: SyncNames) -> ByHand {
    let engine = LsmEngine::open_idle(path, &EngineOptions::default()).unwrap();
    let mut open = engine.open.write();
    Arc::get_mut(&mut open.as_mut().unwrap().tree)
        .unwrap()
        .folder
        .sync_names = sync_names;
    drop(open);
    ByHand::of(engine)
}

fn names_in(directory: &Path) -> BTreeSet<OsString> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().file_name()).collect()
}

/// The law of new names: when a version lists a file, its name was durable before.
#[test]
fn names_of_new_files_are_synced_before_a_version_lists_them() {
    let directory = tempfile::tempdir().unwrap();
    let current = |values: &Path| fs::read(values.with_file_name("current")).unwrap();
    // The version in force when a change began, and the names that were synced while it still was.
    let before: Arc<Mutex<Vec<u8>>> = Arc::default();
    let synced: Arc<Mutex<BTreeSet<OsString>>> = Arc::default();
    let sync = {
        let (before, synced) = (before.clone(), synced.clone());
        move |values: &Path| {
            if *before.lock() == current(values) {
                synced.lock().extend(names_in(values));
            }
            Ok(())
        }
    };
    let mut by_hand = open_syncing_with(directory.path(), Box::new(sync));
    let values = by_hand.tree.folder.path.join(BLOBS_DIRECTORY);
    let new_names = |change: &mut dyn FnMut()| {
        let there = names_in(&values);
        *before.lock() = current(&values);
        change();
        let new: Vec<OsString> = names_in(&values).difference(&there).cloned().collect();
        assert!(
            new.iter().all(|name| synced.lock().contains(name)),
            "{new:?}"
        );
        new.len()
    };
    for step in [1, 2, 4] {
        assert_eq!(
            new_names(&mut || by_hand.put((0..8).step_by(step), SEPARATED_BYTES_MIN)),
            1
        );
    }
    // A step at a time: each has to have synced before its own version.
    by_hand.engine.convert(|_| None).unwrap();
    let moved = (0..5).map(|_| new_names(&mut || _ = by_hand.turn()));
    assert!(moved.sum::<usize>() > 0, "no value was moved");
}

/// Without durable names nothing changes: the files that hold the values now stay, and so does the
/// version.
#[test]
fn a_compaction_whose_names_cannot_be_synced_is_none() {
    let directory = tempfile::tempdir().unwrap();
    let is_broken = Arc::new(AtomicBool::new(false));
    let sync = {
        let is_broken = is_broken.clone();
        move |_: &Path| match is_broken.load(Ordering::SeqCst) {
            true => Err(io::Error::other("the directory is broken")),
            false => Ok(()),
        }
    };
    let mut by_hand = open_syncing_with(directory.path(), Box::new(sync));
    by_hand.put(0..4 * 8, SEPARATED_BYTES_MIN);
    by_hand.settle();
    by_hand.engine.convert(|_| None).unwrap();
    is_broken.store(true, Ordering::SeqCst);
    let before = by_hand.tree.version().number;
    let error = by_hand.compactor.turn(by_hand.now).unwrap_err();
    assert!(matches!(error, EngineError::Io(_)), "{error}");
    let large = (key(99), Some(vec![0; SEPARATED_BYTES_MIN].into()));
    assert!(by_hand.engine.ingest(&mut std::iter::once(large)).is_err());
    assert_eq!(by_hand.tree.version().number, before);
    drop(by_hand);
    let engine = open(directory.path()).unwrap();
    let page = engine.scan(b"a", b"z", usize::MAX, usize::MAX).unwrap();
    assert_eq!(page.pairs.len(), 4 * 8);
}

/// The numbers that stand behind these words in the files below a directory, four digits each.
fn numbers_behind(words: &[u8], directory: &Path, numbers: &mut BTreeSet<usize>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            numbers_behind(words, &path, numbers);
            continue;
        }
        // One that is gone by now holds nothing.
        let content = fs::read(path).unwrap_or_default();
        for window in content.windows(words.len() + 4) {
            if let Some(digits) = window.strip_prefix(words) {
                let number = str::from_utf8(digits)
                    .ok()
                    .and_then(|d| d.parse::<usize>().ok());
                numbers.extend(number);
            }
        }
    }
}

/// Whatever was removed is in no file any more, small values and those stored apart, and the others
/// are there.
#[test]
fn what_was_removed_leaves_the_disk() {
    let value =
        |key: usize, length: usize| Bytes::from(format!("secret-{key:04}-").repeat(length / 12));
    for length in [120, SEPARATED_BYTES_MIN + 12] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path()).unwrap();
        let key = |key: usize| Bytes::from(format!("{key:04}"));
        for round in 0..3 {
            let all = (round..300).step_by(3);
            engine
                .ingest(&mut all.map(|at| (key(at), Some(value(at, length)))))
                .unwrap();
        }
        // All of some files, a part of others.
        let is_removed = |at: usize| at.is_multiple_of(3) || at.is_multiple_of(7);
        let removed = (0..300).filter(|at| is_removed(*at));
        engine
            .ingest(&mut removed.map(|at| (key(at), None)))
            .unwrap();
        let left = || {
            let mut left = BTreeSet::new();
            numbers_behind(b"secret-", directory.path(), &mut left);
            left.into_iter().find(|at| is_removed(*at))
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        while let Some(at) = left() {
            let is_late = Instant::now() > deadline;
            assert!(!is_late, "{at} of {length} bytes is still there");
            // Each look reads all files.
            thread::sleep(Duration::from_millis(200));
        }
        for at in 0..300 {
            let expected = (!is_removed(at)).then(|| value(at, length));
            assert_eq!(engine.get(&key(at)).unwrap(), expected);
        }
    }
}

#[test]
fn a_step_that_ends_early_leaves_nothing_behind() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &small_files());
    (0..4).for_each(|run| by_hand.put((run..1_000).step_by(4), 1_000));
    let keyspace = by_hand.tree.folder.path.clone();
    let files = || {
        ["", TABLES_DIRECTORY, "confirmed", "samples"].map(|name| names_in(&keyspace.join(name)))
    };
    let before = files();
    let health = by_hand.engine.health.clone();
    let tables = keyspace.join(TABLES_DIRECTORY);
    by_hand.compactor.free_bytes = Box::new(move || {
        if names_in(&tables).len() > 5 {
            health.close();
        }
        u64::MAX
    });
    by_hand.turn();
    assert!(by_hand.engine.health.is_closing());
    assert_eq!(files(), before);
}

#[test]
fn a_snapshot_keeps_only_the_values_that_it_sees() {
    for length in [10_000, 40_000] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        by_hand.put(0..200, length);
        let one_copy = by_hand.bytes();
        let snapshot = by_hand.engine.snapshot().unwrap();
        // That rewrites every table, and would relocate every blob file.
        by_hand.engine.convert(|_| None).unwrap();
        for _ in 0..20 {
            by_hand.put((0..200).step_by(10), length);
            by_hand.settle();
            assert!(
                by_hand.bytes() < one_copy * 18 / 10,
                "{} of {one_copy}",
                by_hand.bytes()
            );
        }
        let backlog = by_hand.engine.backlog();
        assert!(
            (one_copy / 20..one_copy / 3).contains(&backlog.snapshot_bytes),
            "{backlog:?}"
        );
        drop(snapshot);
        by_hand.sweep();
        assert_eq!(by_hand.engine.backlog(), Backlog::default());
    }
}

#[test]
fn a_deletion_is_swept_once_whatever_the_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = ByHand::open(directory.path(), &small_files());
    by_hand.put(0..100, 1_000);
    by_hand.put(7..8, 1);
    by_hand.engine.note_superseded(1_000);
    drop(by_hand);
    for is_due in [true, false] {
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        assert_eq!(by_hand.settle() != Next::Rest(None), is_due);
        let before = by_hand.bytes();
        by_hand.now += by_hand::DAY;
        assert_eq!(by_hand.settle(), Next::Rest(None));
        assert_eq!(by_hand.bytes() < before, is_due);
    }
}

#[test]
fn files_of_a_later_fjall_are_told_and_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()).unwrap());
    let marker = directory.path().join(VERSION_MARKER);
    fs::write(&marker, b"FJL\x04").unwrap();
    let error = open(directory.path()).err().unwrap();
    assert!(error.to_string().ends_with(NEWER), "{error}");
    assert_eq!(fs::read(marker).unwrap(), b"FJL\x04");
}

#[test]
fn a_damaged_number_of_sections_is_an_error_that_names_the_file() {
    let directory = tempfile::tempdir().unwrap();
    drop(open_with_fjall(directory.path()).unwrap());
    let tables = directory.path().join(KEYSPACES_DIRECTORY).join("0/tables");
    let table = fs::read_dir(tables)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let mut bytes = fs::read(&table).unwrap();
    let contents = bytes.windows(4).rposition(|it| it == b"TOC!").unwrap();
    bytes[contents + 7] = 0xff;
    fs::write(&table, bytes).unwrap();
    let Err(EngineError::Corrupt(why)) = open(directory.path()) else {
        panic!("the damage was not reported");
    };
    assert!(why.contains(table.to_str().unwrap()), "{why}");
}

#[test]
fn what_only_a_snapshot_shows_leaves_the_disk_when_that_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    let key = |at: usize| Bytes::from(format!("{at:04}"));
    let value = |at: usize| Bytes::from(format!("secret-{at:04}-").repeat(10 * at));
    let mut all = (1..30).map(|at| (key(at), Some(value(at))));
    engine.ingest(&mut all).unwrap();
    let snapshot = engine.snapshot().unwrap();
    engine.drop_ranges(&[(key(0), key(30))]).unwrap();
    let mut shown = 0;
    let mut count = |_: &[u8], found: Bytes| {
        shown += 1;
        found == value(shown)
    };
    assert!(!snapshot.visit(&key(0), &key(30), &mut count).unwrap());
    assert_eq!(shown, 29);

    drop(snapshot);
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let (mut left, files) = (BTreeSet::new(), directory.path().join(KEYSPACES_DIRECTORY));
        numbers_behind(b"secret-", &files, &mut left);
        if left.is_empty() {
            break;
        }
        assert!(Instant::now() < deadline, "{left:?} are still there");
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn no_flipped_bit_in_a_list_of_tables_goes_unnoticed() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    engine.ingest(&mut [item("a")].into_iter()).unwrap();
    drop(engine);
    for keyspace in ["0", "1"] {
        let keyspace = directory.path().join(KEYSPACES_DIRECTORY).join(keyspace);
        let (number, _) = versions::current(&keyspace).unwrap();
        let list = keyspace.join(format!("v{number}"));
        let sound = fs::read(&list).unwrap();
        for at in 0..sound.len() {
            let mut damaged = sound.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(&list, damaged).unwrap();
            let opened = open(directory.path());
            assert!(matches!(opened, Err(EngineError::Corrupt(_))), "{at}");
        }
        fs::write(&list, sound).unwrap();
    }
    assert!(open(directory.path()).unwrap().get(b"a").unwrap().is_some());
}

#[test]
fn a_truncated_table_is_named() {
    for length in [0, 100] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path()).unwrap();
        engine.ingest(&mut [item("a")].into_iter()).unwrap();
        drop(engine);
        let table = directory.path().join("keyspaces/1/tables/0");
        fs::write(&table, &fs::read(&table).unwrap()[..length]).unwrap();
        let error = open(directory.path()).err().unwrap().to_string();
        assert!(error.contains("tables/0 is truncated"), "{error}");
    }
}

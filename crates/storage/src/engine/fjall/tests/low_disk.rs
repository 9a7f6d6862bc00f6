//! Compaction on a disk that is below its reserve, and past damaged files.

use std::sync::atomic::AtomicU64;

use mds_types::random::SplitMix64;

use super::*;

const MIB: u64 = 1024 * 1024;

fn bytes_in(directory: &Path) -> u64 {
    let size = |entry: io::Result<fs::DirEntry>| entry.unwrap().metadata().unwrap().len();
    let bytes = |name| -> u64 { fs::read_dir(directory.join(name)).unwrap().map(size).sum() };
    bytes(TABLES_DIRECTORY) + bytes(BLOBS_DIRECTORY)
}

fn key(number: usize) -> Bytes {
    Bytes::from(format!("key-{number:08}"))
}

/// Fills a disk until its reserve is reached, overwrites every second value with a short one as a
/// delete does, and purges until that frees nothing more. Returns the bytes before and after.
fn delete_half_on_a_full_disk(count: usize, value_bytes: usize) -> (u64, u64) {
    let directory = tempfile::tempdir().unwrap();
    let reserve = Reserve::new(8 * MIB, 0);
    let (capacity, least) = (
        Arc::new(AtomicU64::new(u64::MAX)),
        Arc::new(AtomicU64::new(u64::MAX)),
    );
    let free_bytes = {
        let (capacity, least) = (capacity.clone(), least.clone());
        move |values: &Path| {
            let used = bytes_in(values.parent().unwrap());
            let free = capacity.load(Ordering::SeqCst).saturating_sub(used);
            least.fetch_min(free, Ordering::SeqCst);
            Ok(free)
        }
    };
    let companion = Companion::new(Arc::new(|_| Ok(())), Arc::new(free_bytes), reserve);
    let db = ByHand::open(directory.path(), companion);
    let write = |keys: &mut dyn Iterator<Item = usize>, value: &mut dyn FnMut() -> Bytes| {
        let mut run = keys.map(|at| Ok((key(at), Some(value()))));
        ingest(&db.records, &db.companion, &mut run).unwrap();
        let strategy = Leveled::default().with_table_target_size(reserve.table_bytes());
        db.settle(strategy).unwrap();
    };
    let mut random = SplitMix64::new(1);
    let mut noise = || {
        (0..value_bytes / 8)
            .flat_map(|_| random.draw().to_le_bytes())
            .collect()
    };
    // Each run has keys from everywhere, as a log segment has. Their number is odd, so that each
    // loses half of its values.
    let runs = (count * value_bytes / reserve.segment_bytes(usize::MAX)) | 1;
    for run in 0..runs {
        write(&mut (run..count).step_by(runs), &mut noise);
    }
    assert_eq!(db.purge().unwrap(), Purged::Whole);
    let before = bytes_in(db.records.path());
    capacity.store(before + reserve.bytes() - 1, Ordering::SeqCst);
    for run in 0..4 {
        write(&mut (2 * run..count).step_by(8), &mut || Bytes::from("-"));
    }
    while db.purge().unwrap() == Purged::Partly {}
    assert!(least.load(Ordering::SeqCst) > 0, "the disk was full");
    for at in (0..count).step_by(7) {
        let expected = if at % 2 == 0 { 1 } else { value_bytes };
        assert_eq!(db.records.get(key(at)).unwrap().unwrap().len(), expected);
    }
    (before, bytes_in(db.records.path()))
}

#[test]
fn deleted_large_values_leave_a_disk_that_has_no_room_for_a_copy_of_the_rest() {
    let (before, after) = delete_half_on_a_full_disk(3_000, 8_000);
    assert!(after < before * 6 / 10, "{before} bytes, then {after}");
}

#[test]
fn deleted_small_values_leave_a_disk_that_has_no_room_for_a_copy_of_the_rest() {
    let (before, after) = delete_half_on_a_full_disk(40_000, 600);
    assert!(after < before * 7 / 10, "{before} bytes, then {after}");
}

#[test]
fn a_damaged_table_stalls_compaction_and_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path()).unwrap();
    let value = |at: usize| Bytes::from(format!("{at:0100}"));
    let mut all = (0..2_000).map(|at| (key(at), Some(value(at))));
    engine.ingest(&mut all).unwrap();
    let tables = engine.call(|open| Ok(open.records.path().join(TABLES_DIRECTORY)));
    drop(engine);
    let table = fs::read_dir(tables.unwrap()).unwrap().next().unwrap();
    let path = table.unwrap().path();
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 16;
    fs::write(&path, bytes).unwrap();

    let engine = open(directory.path()).unwrap();
    let overwrite = || {
        let mut ends = [0, 1_999].into_iter().map(|at| (key(at), Some(value(7))));
        engine.ingest(&mut ends).unwrap();
    };
    (0..=L0_RUNS_BEHIND).for_each(|_| overwrite());
    while !engine.health.is_stalled.load(Ordering::Relaxed) {
        engine.health.check().unwrap();
        thread::yield_now();
    }
    assert!(!engine.is_behind());
    overwrite();
    assert_eq!(engine.get(&key(0)).unwrap(), Some(value(7)));
    let read = |at: &usize| engine.get(&key(*at)).map(Option::unwrap);
    let unreadable = (0..2_000).filter(|at| read(at).is_err()).count();
    assert!((1..100).contains(&unreadable), "{unreadable}");
}

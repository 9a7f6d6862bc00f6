//! Salvage of a damaged engine, WAL and ledger, with a power loss at each step. Functions that
//! return a number count stores that claim a partition of which they have lost a part.

use mds_disk::RealDisk;
use mds_disk::frame::FILE_HEADER_BYTES;
use mds_types::database::{DatabaseCount, slot_of_database};
use mds_types::sweep;

use super::compression::{flush_compressed, forms};
use super::epochs::flush;
use super::watched::Watched;
use super::*;
use crate::engine::{EngineError, EngineKind, EngineOptions, EnginesOnDisk, Trust};
use crate::space::Reserve;
use crate::store::salvage::{self, Engines, Order, Salvage};

const ORDER: Order = Order {
    grant: 7,
    closed: Epoch(1),
    ring: mds_types::TopologyVersion(3),
    databases: DatabaseCount::MAX,
};
/// The last one that the order names.
const DATABASE: u8 = 255;

fn keys(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("key-{number:04}"))
}

/// Half of the keys are in the engine, and half in the WAL.
fn filled(seed: u64) -> Bench {
    let mut bench = Bench::new();
    bench.disk = FaultyDisk::new(seed);
    let mut store = bench.open();
    keys(20).for_each(|key| merge(&mut store, &key, 110));
    flush(&mut store);
    keys(40).skip(20).for_each(|it| merge(&mut store, &it, 110));
    bench
}

fn finish(
    disk: Arc<dyn Disk>,
    engines: &dyn Engines,
    options: &StoreOptions,
) -> Result<u64, StoreError> {
    let salvage = Salvage {
        disk,
        engines,
        options: options.clone(),
        reserve: Reserve::default(),
        is_cancelled: &|| false,
    };
    salvage.finish()
}

impl Bench {
    fn salvage(&self) -> Result<u64, StoreError> {
        finish(Arc::new(self.disk.clone()), &self.engine, &self.options)
    }
}

fn held(store: &Store) -> Vec<PartitionId> {
    let ledger = store.reader().ledger();
    let held = ledger.partitions();
    let held = held.filter(|(_, entry)| entry.state == PartitionState::Held);
    held.map(|(partition, _)| partition).collect()
}

fn lacks_a_held_key(store: &Store, count: usize) -> bool {
    let (reader, held) = (store.reader(), held(store));
    let mut keys = keys(count).filter(|key| held.contains(&reader.partition_of(key.as_bytes())));
    keys.any(|key| !matches!(reader.get(key.as_bytes()), Ok(Some(_))))
}

/// The stores that result if the power fails after each number of disk operations.
fn salvaged_with_each_crash(damage: impl Fn(&Bench)) -> Vec<(Bench, Store)> {
    let mut all = Vec::new();
    // The seed decides what is left of the interrupted operation.
    let seeds_of =
        |operations| sweep::seeds(0..3).map(move |seed| (operations, operations * 3 + seed));
    for (operations, seed) in (0..).flat_map(seeds_of) {
        let bench = filled(seed);
        damage(&bench);
        salvage::order(&bench.disk, ORDER).unwrap();
        bench.disk.fail_after_ops(operations);
        let is_whole = bench.salvage().is_ok();
        bench.disk.crash();
        assert_eq!(bench.salvage().unwrap(), ORDER.grant, "{operations}");
        assert!(!salvage::is_pending(&bench.disk).unwrap());
        let store = bench.open();
        all.push((bench, store));
        if is_whole {
            break;
        }
    }
    all
}

fn unmarked_losses() -> usize {
    let stores = salvaged_with_each_crash(|bench| bench.engine.damage(b"key-0003"));
    let is_wrong = |(_, store): &&(Bench, Store)| lacks_a_held_key(store, 40);
    stores.iter().filter(is_wrong).count()
}

/// Damages a record of the engine, and has the store meet that.
fn damage_and_read(bench: &Bench) {
    bench.engine.damage(b"key-0003");
    let mut store = bench.open();
    assert!(store.reader().get(b"key-0003").is_err());
    store.record_damage(0);
}

fn damage_wal(bench: &Bench) {
    let offset = FILE_HEADER_BYTES as u64 + 100;
    assert!(bench.disk.rot(&segment_path(2), offset, 1));
}

fn unnoticed_wal_damage() -> usize {
    let bench = filled(1);
    damage_wal(&bench);
    usize::from(bench.try_open().is_ok_and(|it| lacks_a_held_key(&it, 40)))
}

#[test]
fn a_damaged_block_costs_its_partition_and_no_other() {
    let stores = salvaged_with_each_crash(damage_and_read);
    for (_, store) in &stores {
        assert_eq!(store.reader().damaged_partitions(), None);
        assert_eq!(held(store).len(), 3);
        assert!(!held(store).contains(&partition_of(b"key-0003", 4)));
        assert!(!store.acceptor(slot_of_database(DATABASE)).is_forgotten());
    }
    assert_eq!(unmarked_losses(), 0);
}

#[test]
fn a_damaged_wal_or_ledger_costs_all_partitions_and_the_old_files_are_kept() {
    assert_eq!(unnoticed_wal_damage(), 0);
    let damage_ledger = |bench: &Bench| assert!(bench.disk.rot("epochs", 50, 1));
    let damages: [&dyn Fn(&Bench); 2] = [&damage_wal, &damage_ledger];
    for (bench, store) in damages.into_iter().flat_map(salvaged_with_each_crash) {
        let ledger = store.reader().ledger();
        assert_eq!(held(&store), []);
        assert_eq!((ledger.closed, ledger.acked), (ORDER.closed, ORDER.ring));
        assert!(store.acceptor(slot_of_database(DATABASE)).is_forgotten());
        assert_eq!(store.reader().get(b"key-0001").unwrap(), None);
        for kept in ["epochs".to_owned(), segment_path(2)] {
            assert!(bench.disk.read(&format!("damaged-7/{kept}")).is_ok());
        }
    }
}

#[test]
fn without_room_for_the_copy_nothing_is_given_up() {
    let bench = filled(1);
    damage_and_read(&bench);
    salvage::order(&bench.disk, ORDER).unwrap();
    let large = [(Bytes::from("\u{7f}"), Some(vec![0; 1 << 20].into()))];
    bench.engine.ingest(&mut large.into_iter()).unwrap();
    let used = bench.disk.used_bytes();
    bench.disk.set_capacity(Some(used + (1 << 19)));
    assert_eq!(bench.salvage().unwrap(), ORDER.grant);
    let store = bench.open();
    assert_eq!(held(&store).len(), 4);
    assert!(store.reader().damaged_partitions().is_some());
    assert!(store.reader().get(b"key-0003").is_err(), "not absent");
}

#[test]
fn planted_bugs_of_the_salvage_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(Mutation::SwapBeforeMark, unmarked_losses);
    assert_noticed(Mutation::DamagedFrameSkipped, unnoticed_wal_damage);
}

/// One bit changes in the largest file of a real engine, at places from its beginning to its end.
fn salvage_real_engine(kind: EngineKind) {
    const KEYS: usize = 1_000;
    let (options, mut partly_lost) = (Bench::new().options, 0);
    for thousandths in [100, 450, 800, 970, 985, 995, 999] {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path().to_owned()));
        let engines = EnginesOnDisk {
            root: root.path().to_owned(),
            kind,
            options: EngineOptions::default(),
        };
        let open = || Store::open(disk.clone(), engines.open()?, options.clone());
        let mut store = open().unwrap();
        let records: Vec<Record> = keys(KEYS).map(|key| record(&key, 110, "value")).collect();
        store.merge(&records).unwrap();
        store.close().unwrap();
        // LevelDB writes its table only when it opens again.
        open().unwrap().close().unwrap();

        let table = largest_file(&root.path().join("engine")).unwrap().1;
        let mut bytes = std::fs::read(&table).unwrap();
        let offset = bytes.len() * thousandths / 1_000;
        bytes[offset] ^= 16;
        std::fs::write(&table, bytes).unwrap();
        let is_noticed = match open() {
            Ok(store) if !lacks_a_held_key(&store, KEYS) => continue,
            Ok(store) => store.reader().damaged_partitions().is_some(),
            Err(error) => error.is_damage(),
        };
        assert!(is_noticed, "at {thousandths}");

        salvage::order(&*disk, ORDER).unwrap();
        finish(disk.clone(), &engines, &options).unwrap();
        let store = open().unwrap();
        assert!(!lacks_a_held_key(&store, KEYS), "at {thousandths}");
        assert!(root.path().join("damaged-7/engine").exists());
        partly_lost += usize::from((2..4).contains(&held(&store).len()));
    }
    assert!(partly_lost >= 3, "{partly_lost}");
}

fn largest_file(path: &std::path::Path) -> Option<(u64, std::path::PathBuf)> {
    let Ok(entries) = std::fs::read_dir(path) else {
        return Some((path.metadata().unwrap().len(), path.to_owned()));
    };
    let files = entries.filter_map(|entry| largest_file(&entry.unwrap().path()));
    files.max()
}

#[test]
fn a_damaged_table_of_fjall_is_salvaged() {
    salvage_real_engine(EngineKind::Lsm);
}

#[cfg(feature = "engine-leveldb")]
#[test]
fn a_damaged_table_of_leveldb_is_salvaged() {
    salvage_real_engine(EngineKind::LevelDb);
}

#[test]
fn an_unusable_engine_takes_no_write_and_a_salvage_keeps_nothing_of_a_doubtful_one() {
    for trust in [Trust::Doubtful, Trust::Unusable] {
        let bench = filled(1);
        let mut store = bench.open();
        bench.engine.set_trust(trust);
        assert!(store.record_damage(0).is_some());
        let written = store.merge(&[record("new", 120, "value")]);
        assert_eq!(written.is_ok(), trust == Trust::Doubtful);
        drop(store);

        salvage::order(&bench.disk, ORDER).unwrap();
        bench.salvage().unwrap();
        assert_eq!(held(&bench.open()), []);
    }
}

#[test]
fn a_doubtful_engine_and_its_cache_are_read_only_if_there_is_no_other_copy() {
    let bench = filled(1);
    let mut store = bench.open();
    let reader = store.reader();
    let flushed = keys(1).next().unwrap();
    let in_table = keys(40).last().unwrap();
    let partition = reader.partition_of(flushed.as_bytes());
    // This puts it into the cache.
    let stored = reader.get(flushed.as_bytes()).unwrap();
    assert!(stored.is_some());

    bench.engine.set_trust(Trust::Doubtful);
    let damaged = store.record_damage(0).unwrap();
    assert_eq!(damaged.len(), usize::from(bench.options.partition_count));
    assert!(reader.get(flushed.as_bytes()).unwrap_err().is_damage());
    assert_eq!(reader.get_without_waiting(flushed.as_bytes()), None);
    assert!(reader.get(b"absent").unwrap_err().is_damage());
    assert!(reader.scan(partition, None, 100).unwrap_err().is_damage());
    assert!(reader.get(in_table.as_bytes()).unwrap().is_some());

    store.set_only_copy(true);
    assert_eq!(reader.get(flushed.as_bytes()).unwrap(), stored);
    assert!(reader.check_trusted().unwrap_err().is_damage());
    // The memory engine has no file that could fail a check, like one that has merged its file.
    assert!(reader.check_files().unwrap_err().is_damage());

    drop(store);
    let reader = bench.open().reader();
    assert!(reader.get(flushed.as_bytes()).unwrap_err().is_damage());
}

/// A memory engine, and a watch on its copy.
struct WatchedCopy(MemoryEngine, std::sync::OnceLock<Arc<Watched>>);

impl Engines for WatchedCopy {
    fn open(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Engines::open(&self.0)
    }

    fn open_copy(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(self.1.get_or_init(|| Watched::new(self.0.copy())).clone())
    }

    fn remove_copy(&self) -> std::io::Result<()> {
        self.0.remove_copy()
    }

    fn swap(&self, aside: &str) -> std::io::Result<()> {
        self.0.swap(aside)
    }
}

#[test]
fn a_copy_keeps_the_stored_forms_and_is_converted_if_one_is_compressed() {
    for (length, conversions) in [(5, 0), (500, 1)] {
        let bench = filled(1);
        flush_compressed(&mut bench.open(), &[record("x", 110, &"x".repeat(length))]);
        let before = forms(&bench.engine);
        let engines = WatchedCopy(bench.engine.clone(), Default::default());
        salvage::order(&bench.disk, ORDER).unwrap();
        finish(Arc::new(bench.disk.clone()), &engines, &bench.options).unwrap();
        assert_eq!(engines.1.get().unwrap().recodes.lock().len(), conversions);
        assert_eq!(forms(&bench.engine), before);
        assert_eq!(held(&bench.open()).len(), 4);
    }
}

#[test]
fn a_salvage_ends_although_it_is_stopped_after_each_page() {
    for loses_copy in [false, true] {
        let mut bench = filled(1);
        bench.engine.damage(b"key-0003");
        bench.options.segment_bytes_max = 1;
        salvage::order(&bench.disk, ORDER).unwrap();
        let attempt = |number| {
            if loses_copy && number == 1 {
                bench.engine.remove_copy().unwrap();
            }
            let before = bench.engine.copy().disk_bytes();
            let salvage = Salvage {
                disk: Arc::new(bench.disk.clone()),
                engines: &bench.engine,
                options: bench.options.clone(),
                reserve: Reserve::default(),
                is_cancelled: &|| bench.engine.copy().disk_bytes() > before,
            };
            salvage.finish().is_ok()
        };
        assert!((0..6).position(attempt) > Some(1));
        let store = bench.open();
        assert_eq!(held(&store).len(), 3);
        assert!(!lacks_a_held_key(&store, 40));
    }
}

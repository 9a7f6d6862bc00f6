//! What a released version has left on disk, kept in the repository: packed, and told in words.
//!
//! The folder `released/format-N` is of the first version that wrote format N. It holds a lab of
//! three nodes as one file, and for each of them a text that says all that its directory holds.
//! Whatever comes later has to read the same there. [`make`] made it, from a build of that version.
//! The folders that are named after a commit are of the same form, with all types, functions,
//! users, Paxos promises and the state of sequencers: [`make_types`] made them.
//! The folder `cases` has the smaller packs of the [`cases`], which [`make_cases`] made.

pub mod cases;
mod content;
mod lab;
pub mod make;
pub mod make_cases;
pub mod make_types;
mod pack;
pub mod types;

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mds_disk::datadir::DataDir;
use mds_disk::{Disk, RealDisk, datadir};
use mds_storage::engine::Engine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::store::PartitionState;
use mds_storage::{Store, StoreOptions, engine};
use mds_types::{Epoch, IncarnationId, Kind, PartitionId, Record};

use pack::pack;
pub use pack::{PACK, unpack};

/// How many nodes it has.
pub const NODES: usize = 3;

/// Hints that one call returns are of so many bytes at most.
const HINTS_BYTES: usize = 1024 * 1024;

/// The folders of all released formats.
pub fn released() -> Vec<PathBuf> {
    let beside = folder();
    let entries = fs::read_dir(&beside).unwrap().map(|entry| entry.unwrap());
    let mut folders: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.join(PACK).exists())
        .collect();
    folders.sort();
    assert!(!folders.is_empty(), "{} is empty", beside.display());
    folders
}

/// Where they lie.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released")
}

/// The root of the repository.
pub fn workspace() -> &'static Path {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(2).unwrap()
}

/// The data directory of node 1, 2, ... of an unpacked lab.
pub fn data(lab: &Path, node: usize) -> PathBuf {
    lab.join(format!("node-{node}/data"))
}

/// The text about a node, in its folder.
pub fn told(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("node-{node}.txt"))
}

/// Opens a data directory as a node does, and tells all that it holds.
pub fn tell(data: &Path) -> String {
    let mut text = String::new();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data.to_owned()));
    // Drawn for a fresh directory, which this is not.
    let directory = DataDir::open_or_create(disk.clone(), "fjall", IncarnationId(1 << 64)).unwrap();
    let identity = directory.identity();
    let (incarnation, cluster) = (identity.incarnation, identity.cluster);
    writeln!(text, "incarnation {incarnation}, cluster {cluster}").unwrap();
    let mark = datadir::read_hlc_mark(&*disk).unwrap().unwrap();
    writeln!(text, "clock {:016x}", mark.0).unwrap();
    let partition_count = datadir::read_partition_count(&*disk).unwrap().unwrap();
    writeln!(text, "{partition_count} partitions").unwrap();

    let engine = engine::open("fjall", &data.join(datadir::ENGINE_DIR)).unwrap();
    let options = StoreOptions {
        partition_count,
        secret: (incarnation.0 >> 64) as u64,
        ..StoreOptions::default()
    };
    let store = Store::open(disk.clone(), engine.clone(), options).unwrap();
    let reader = store.reader();
    reader.check_files().unwrap();
    let ledger = reader.ledger();
    let (closed, acked) = (ledger.closed.0, ledger.acked.0);
    writeln!(text, "closed {closed}, acknowledged {acked}").unwrap();
    let newest = tell_records(&reader, partition_count, &mut text);
    for (partition, entry) in ledger.partitions() {
        let (settled, collected) = (entry.settled.0, entry.collected.0);
        let (partition_number, chain) = (partition.0, entry.chain);
        let is_held = entry.state == PartitionState::Held;
        writeln!(
            text,
            "partition {partition_number}: settled {settled} by {chain:032x}, collected \
            {collected}, held {is_held}"
        )
        .unwrap();
        for epoch in settled + 1..=newest.0 {
            let range = Some(partition);
            for row in reader.index_rows(Epoch(epoch), range).unwrap() {
                let (bucket, key, version) = (row.bucket, row.key.escape_ascii(), row.version);
                let (digest, kind) = (row.digest.0, row.kind as u8);
                writeln!(
                    text,
                    "  row {epoch} {bucket} {key} {version} {digest:032x} {kind}"
                )
                .unwrap();
            }
        }
    }
    tell_promises(&store, &mut text);
    tell_acceptors(&store, &mut text);
    tell_hints(disk, &mut text);
    drop((store, reader));
    engine.close().unwrap();
    text
}

/// Opens everything in a data directory that a node opens here, or says as a node would why that
/// cannot be.
pub fn try_open(data: &Path) -> Result<(), String> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data.to_owned()));
    let fresh = IncarnationId(1 << 64);
    let directory =
        DataDir::open_or_create(disk.clone(), "fjall", fresh).map_err(|e| e.to_string())?;
    directory.next_boot().map_err(|e| e.to_string())?;
    datadir::note_start(&*disk, 1).map_err(|e| e.to_string())?;
    datadir::read_hlc_mark(&*disk).map_err(|e| e.to_string())?;
    let partition_count = datadir::read_partition_count(&*disk).map_err(|e| e.to_string())?;
    let engine = engine::open("fjall", &data.join(datadir::ENGINE_DIR));
    let engine = engine.map_err(|e| e.to_string())?;
    let options = StoreOptions {
        partition_count: partition_count.unwrap(),
        ..StoreOptions::default()
    };
    let opened = Store::open(disk, engine, options);
    opened.map(drop).map_err(|e| e.to_string())
}

/// Opens the store of a data directory on the engine of this name for one job, and closes it.
pub fn with_store(data: &Path, engine: &str, job: impl FnOnce(&mut Store, &dyn Engine)) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data.to_owned()));
    let engine = engine::open(engine, &data.join(datadir::ENGINE_DIR)).unwrap();
    let options = StoreOptions {
        partition_count: datadir::read_partition_count(&*disk).unwrap().unwrap(),
        ..StoreOptions::default()
    };
    let mut store = Store::open(disk, engine.clone(), options).unwrap();
    job(&mut store, &*engine);
    drop(store);
    engine.close().unwrap();
}

/// Opens a data directory, switches compression on, and waits until all its files are converted.
pub fn convert(data: &Path) {
    with_store(data, "fjall", |store, engine| {
        store.allow_compression();
        lab::wait_until("the conversion has ended", || {
            while store.flusher().work().unwrap() {}
            !store.wants_flush()
                && engine.compaction().backlog().unconverted_bytes == 0
                && !engine.compaction().is_compacting()
        });
    });
}

/// All records, and the newest epoch among them.
fn tell_records(
    reader: &mds_storage::StoreReader,
    partition_count: u16,
    text: &mut String,
) -> Epoch {
    let mut newest = Epoch(0);
    for partition in (0..partition_count).map(PartitionId) {
        for record in reader.scan(partition, None, usize::MAX).unwrap() {
            newest = newest.max(record.epoch);
            writeln!(text, "record {}", words(&record)).unwrap();
        }
    }
    newest
}

/// What is in force of the Paxos rounds that were cut short.
pub fn tell_promises(store: &Store, text: &mut String) {
    for key in (0..types::ROUNDS).flat_map(types::cut_short) {
        if let Some(ballot) = store.promised(key.as_bytes()) {
            writeln!(text, "promise {key} {ballot}").unwrap();
        }
        if let Some(ballot) = store.reader().tied_by(key.as_bytes()) {
            writeln!(text, "tie {key} {ballot}").unwrap();
        }
    }
}

/// What the replica has promised to the sequencer of each database, and accepted from it.
pub fn tell_acceptors(store: &Store, text: &mut String) {
    for (slot, acceptor) in store.reader().acceptors() {
        let (promise, last) = (acceptor.promise(), acceptor.last().header());
        let (number, origin, keys) = (last.id.number, last.id.origin, last.keys);
        writeln!(
            text,
            "sequence {slot}: promise {promise}, batch {number} of {origin}, keys {keys:?}"
        )
        .unwrap();
        if acceptor.flushed().0 > 0 {
            writeln!(text, "  flushed at {:016x}", acceptor.flushed().0).unwrap();
        }
        for record in acceptor.pending().iter().flat_map(|batch| batch.writes()) {
            writeln!(text, "  pending {}", words(record)).unwrap();
        }
    }
}

fn tell_hints(disk: Arc<dyn Disk>, text: &mut String) {
    let for_ever = HintLimits {
        age_ms_max: u64::MAX,
        ..HintLimits::default()
    };
    let mut hints = HintStore::open(disk, for_ever).unwrap();
    for target in hints.targets() {
        loop {
            let batch = hints.peek(target.node, HINTS_BYTES, 0).unwrap();
            if batch.records.is_empty() {
                break;
            }
            for record in &batch.records {
                writeln!(text, "hint for {}: {}", target.node, words(record)).unwrap();
            }
            hints.delivered(target.node, batch.token);
        }
    }
}

/// A record on one line; of its value the digest.
fn words(record: &Record) -> String {
    let length = record.value().map_or(0, bytes::Bytes::len);
    let kind = match record.kind() {
        Kind::Value => format!("value of {length}"),
        Kind::Tombstone => "tombstone".to_owned(),
    };
    let (key, version) = (record.key.escape_ascii(), record.version);
    let (epoch, digest) = (record.epoch.0, record.digest().0);
    let expires = record.expires_at_ms.unwrap_or(0);
    format!("{key} {version} epoch {epoch} expires {expires} {kind} {digest:032x}")
}

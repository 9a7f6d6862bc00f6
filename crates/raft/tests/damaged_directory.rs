//! Each file of a real data directory gets a flipped bit or a bad sector, is truncated, or is
//! deleted. What a node opens at its start must then refuse, report the damage, or show all that it
//! showed before. The test is in this crate because it is the lowest that knows all files.
//!
//! `MDS_DAMAGED_PLACES=50` tries more places in each file.

// A test's helpers may fail like the test itself.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use mds_disk::datadir::{DataDir, Place};
use mds_disk::{Disk, RealDisk, datadir};
use mds_raft::exec::{Exec, lock};
use mds_raft::{LogStore, Machine, OpenMode};
use mds_storage::engine::{EngineKind, EngineOptions, EnginesOnDisk};
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::store::salvage::Engines;
use mds_storage::{IndexRow, Store, StoreError, StoreOptions};
use mds_testkit::faulty_disk::{FaultyDisk, home, on_a_faulty_disk};
use mds_testkit::released;
use mds_types::format::NEWER;
use mds_types::{Body, Epoch, Hlc, IncarnationId, NodeId, PartitionId, Record, Version};
use openraft::StorageHelper;

const PARTITIONS: u16 = 256;

/// What a node finds in its directory. `None` stands for what it has reported as damaged.
struct Found {
    /// The identity, the clock, Raft's state, the ledger, Paxos promises and sequencers' acceptors.
    state: String,
    records: Vec<Option<Vec<Record>>>,
    rows: BTreeMap<Epoch, Option<Vec<IndexRow>>>,
}

#[derive(Debug)]
enum Refusal {
    /// The store does not open, and the node asks for a repair.
    Repair(String),
    /// The node exits.
    Exit(String),
}

fn exit(error: impl ToString) -> Refusal {
    Refusal::Exit(error.to_string())
}

fn open_store(data: &Path, incarnation: IncarnationId) -> Result<Store, StoreError> {
    let engines = EnginesOnDisk {
        root: data.to_owned(),
        kind: EngineKind::Lsm,
        options: EngineOptions::default(),
    };
    let options = StoreOptions {
        partition_count: PARTITIONS,
        secret: (incarnation.0 >> 64) as u64,
        ..StoreOptions::default()
    };
    let disk = Arc::new(RealDisk::new(data.to_owned()));
    Store::open(disk, engines.open()?, options)
}

/// The vote, the last entry and the state that Raft starts with.
fn open_raft(disk: &Arc<dyn Disk>, incarnation: IncarnationId) -> Result<String, Refusal> {
    let log = LogStore::open(disk.clone(), incarnation.0 as u64, OpenMode::MustExist);
    let (mut log, mut machine) = (log.map_err(exit)?, Machine::new(disk.clone()));
    Exec::new(1, 0).enter(|| {
        let mut helper = StorageHelper::new(&mut log, &mut machine);
        match pin!(helper.get_initial_state()).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(state) => state.map(drop).map_err(exit),
            Poll::Pending => panic!("the log and the state machine never wait"),
        }
    })?;
    let state = lock(&machine.applied()).state.encode().unwrap();
    Ok(format!("{:?} {state:?}", log.behind(0).1))
}

/// Opens a directory in the order of a node, and reads everything. `sound` names what to look for.
fn start(data: &Path, sound: Option<&Found>) -> Result<Found, Refusal> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data.to_owned()));
    let directory = DataDir::open_or_create(disk.clone(), "fjall", IncarnationId(1));
    let directory = directory.map_err(exit)?;
    let identity = directory.identity();
    directory.check_place(&Place::default()).map_err(exit)?;
    directory.next_boot().map_err(exit)?;
    let mark = directory.hlc_mark().map_err(exit)?;
    // Without the file, the node takes the number from the cluster.
    let count = datadir::read_partition_count(&*disk).map_err(exit)?;
    assert_eq!(count.unwrap_or(PARTITIONS), PARTITIONS);
    datadir::note_start(&*disk, 1).map_err(exit)?;
    let raft = open_raft(&disk, identity.incarnation)?;
    let store = match open_store(data, identity.incarnation) {
        Err(error) if error.is_damage() => return Err(Refusal::Repair(error.to_string())),
        store => store.map_err(exit)?,
    };
    // Anti-entropy delivers what damaged hints have lost.
    HintStore::open(disk, HintLimits::default()).map_err(exit)?;

    let reader = store.reader();
    let mut state = format!("{identity:?} {mark:?} {raft} {:?}\n", reader.ledger());
    released::tell_promises(&store, &mut state);
    released::tell_acceptors(&store, &mut state);
    let reported = |error: StoreError| {
        assert!(reader.damaged_partitions().is_some(), "unreported: {error}");
    };
    let known = sound.iter().flat_map(|it| it.records.iter().flatten());
    for record in known.flatten() {
        if let Ok(found) = reader.get(&record.key).map_err(reported) {
            assert_eq!(found.as_ref(), Some(record));
        }
    }
    let scan = |partition| reader.scan(PartitionId(partition), None, usize::MAX);
    let records = (0..PARTITIONS).map(|it| scan(it).map_err(reported).ok());
    let epochs: BTreeSet<Epoch> = match sound {
        Some(sound) => sound.rows.keys().copied().collect(),
        None => reader.runs().iter().map(|run| run.epoch).collect(),
    };
    let rows = epochs.into_iter().map(|epoch| {
        let rows = reader.index_rows(epoch, None);
        let rows =
            rows.inspect_err(|error| assert!(error.to_string().contains("runs/"), "{error}"));
        (epoch, rows.ok())
    });
    Ok(Found {
        state,
        records: records.collect(),
        rows: rows.collect(),
    })
}

/// Node 1 of the last release's cluster, after this version has added to its engine, its epoch
/// index, its ledger and its hints, and was killed with a frozen memtable.
fn make(root: &Path) -> PathBuf {
    let release = released::types::RELEASES.last().unwrap().folder;
    let packed = fs::read(released::folder().join(release).join(released::PACK));
    released::unpack(&packed.unwrap(), root);
    let data = released::data(root, 1);
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data.clone()));
    datadir::note_closed(&*disk).unwrap();
    let directory = DataDir::open_or_create(disk.clone(), "fjall", IncarnationId(1)).unwrap();
    let incarnation = directory.identity().incarnation;
    open_raft(&disk, incarnation).unwrap();
    let mut store = open_store(&data, incarnation).unwrap();
    let closed = store.reader().ledger().closed;
    let records = |round: u64| -> Vec<Record> {
        let record = |number: u64| Record {
            key: Bytes::from(format!("added-{round}-{number}")),
            version: Version {
                hlc: Hlc(u64::MAX / 2 + round),
                node: NodeId(1),
            },
            epoch: Epoch(closed.0 + 2 + number % 2),
            expires_at_ms: None,
            // Some are stored in blob files.
            body: Body::Value(vec![b'v'; 200 * number as usize].into()),
        };
        (1..10).map(record).collect()
    };
    for round in 0..3 {
        store.merge(&records(round)).unwrap();
        if round < 2 {
            store.freeze().unwrap();
        }
        while round == 0 && store.flusher().work().unwrap() {}
    }
    store.close_epochs(Epoch(closed.0 + 1)).unwrap();
    store.tick(0).unwrap();
    let mut hints = HintStore::open(disk, HintLimits::default()).unwrap();
    hints.append(NodeId(2), &records(2), 0).unwrap();
    hints.sync().unwrap();
    data
}

/// A directory in memory: for each path its length and its bytes up to the zeroes at its end, or
/// `None` for a directory. A parent precedes its entries.
struct Image(BTreeMap<PathBuf, Option<(u64, Vec<u8>)>>);

impl Image {
    fn of(data: &Path) -> Image {
        let (mut image, mut left) = (BTreeMap::new(), vec![data.to_owned()]);
        while let Some(path) = left.pop() {
            let content = fs::read(&path).ok().map(|mut bytes| {
                let length = bytes.len() as u64;
                bytes.truncate(bytes.iter().rposition(|it| *it != 0).map_or(0, |at| at + 1));
                (length, bytes)
            });
            if content.is_none() {
                left.extend(fs::read_dir(&path).unwrap().map(|it| it.unwrap().path()));
            }
            image.insert(path.strip_prefix(data).unwrap().to_owned(), content);
        }
        Image(image)
    }

    fn restore(&self, data: &Path) {
        let _ = fs::remove_dir_all(data);
        for (path, content) in &self.0 {
            let Some((length, bytes)) = content else {
                fs::create_dir_all(data.join(path)).unwrap();
                continue;
            };
            let file = File::create(data.join(path)).unwrap();
            file.write_all_at(bytes, 0).unwrap();
            file.set_len(*length).unwrap();
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    FlippedBit(u64),
    BadSector(u64),
    Truncated(u64),
    Deleted,
}

impl Damage {
    /// What can happen to a file with so many bytes in use, from its last byte towards its first.
    fn all(bytes: u64) -> Vec<Damage> {
        let places: u64 = std::env::var("MDS_DAMAGED_PLACES").map_or(2, |it| it.parse().unwrap());
        let places = places.min(bytes);
        let offsets = (1..=places).map(|place| bytes * place / places - 1);
        let kinds = [Damage::FlippedBit, Damage::BadSector, Damage::Truncated];
        let partial = offsets.flat_map(|offset| kinds.map(|kind| kind(offset)));
        let emptied = (bytes > 0).then_some(Damage::Truncated(0));
        partial.chain(emptied).chain([Damage::Deleted]).collect()
    }

    /// Returns the file, which a bad sector needs open.
    fn apply(self, path: &Path, disk: &FaultyDisk) -> Option<File> {
        let Ok(file) = File::options().read(true).write(true).open(path) else {
            fs::remove_dir_all(path).unwrap();
            return None;
        };
        match self {
            Damage::FlippedBit(at) => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, at).unwrap();
                file.write_all_at(&[byte[0] ^ (1 << (at % 8))], at).unwrap();
            }
            Damage::BadSector(at) => disk.set_bad_sector(Some((&file, at))),
            Damage::Truncated(length) => file.set_len(length).unwrap(),
            Damage::Deleted => fs::remove_file(path).unwrap(),
        }
        Some(file)
    }
}

fn assert_nothing_less(found: &Found, sound: &Found) {
    assert!(found.state == sound.state, "the state has changed");
    for (found, sound) in found.records.iter().zip(&sound.records) {
        assert!(found.is_none() || found == sound, "records have changed");
    }
    for (found, sound) in found.rows.values().zip(sound.rows.values()) {
        assert!(found.is_none() || found == sound, "rows have changed");
    }
}

/// A refusal must destroy nothing and last, and damage to the store must lead to a repair.
fn assert_refusal_is_sound(refusal: &Refusal, image: &Image, data: &Path, damaged: &Path) {
    let is_of_store = |path: &Path| {
        let parts = ["engine", "log", "runs", "epochs"];
        parts.iter().any(|part| path.starts_with(part))
    };
    let (Refusal::Repair(why) | Refusal::Exit(why)) = refusal;
    let is_repaired = matches!(refusal, Refusal::Repair(_)) || why.contains(NEWER);
    assert!(is_repaired || !is_of_store(damaged), "no repair: {why}");
    assert!(start(data, None).is_err(), "the second start serves");
    // An intact engine opens, and may compact its files. Without its mark it is intact too, and
    // the store refuses it as an old copy.
    let is_engine_damaged = damaged.starts_with("engine") && !damaged.ends_with("mark");
    let is_kept = |path: &Path| is_engine_damaged || !path.starts_with("engine");
    let files = image.0.keys().filter(|it| is_of_store(it) && is_kept(it));
    for path in files.filter(|it| !it.starts_with(damaged)) {
        assert!(data.join(path).exists(), "{path:?} was deleted");
    }
}

#[test]
fn no_damage_to_any_file_makes_a_node_serve_less() {
    on_a_faulty_disk("within_no_damage_to_any_file_makes_a_node_serve_less");
}

#[test]
#[ignore = "run by the test of the same name, on a faulty disk"]
fn within_no_damage_to_any_file_makes_a_node_serve_less() {
    let Some(home) = home() else { return };
    let disk = FaultyDisk::new(&home);
    let made = make(&home.join("lab"));
    let (image, data) = (Image::of(&made), home.join("data"));
    for (prefix, count) in [("log/0", 2), ("runs/", 2), ("hints/", 2), ("raft/", 3)] {
        let paths = image.0.keys().filter_map(|it| it.to_str());
        assert!(paths.filter(|it| it.starts_with(prefix)).count() >= count);
    }
    image.restore(&data);
    let sound = start(&data, None).unwrap();
    assert!(sound.records.iter().all(Option::is_some));

    let mut failed = Vec::new();
    for (path, content) in image.0.iter().skip(1) {
        for damage in Damage::all(content.as_ref().map_or(0, |it| it.1.len() as u64)) {
            image.restore(&data);
            let _open = damage.apply(&data.join(path), &disk);
            let outcome = std::panic::catch_unwind(|| match start(&data, Some(&sound)) {
                Ok(found) => assert_nothing_less(&found, &sound),
                Err(refusal) => assert_refusal_is_sound(&refusal, &image, &data, path),
            });
            disk.set_bad_sector(None);
            if outcome.is_err() {
                println!("that was {damage:?} in {path:?}");
                failed.push((path, damage));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

//! One replica's storage, step by step: `storage=put.cart.milk,flush,get.cart`.
//!
//! The store and its LSM engine are the real ones. The WAL is on a simulated disk, which can lose
//! power, and the engine's tables are in a temporary directory.
//!
//! **Invariants**
//!
//! 1. Nothing happens between two actions: flushes and compaction wait for theirs. So the same
//!    actions give the same events.
//! 2. Each event is read back from the disk, the memtable and the tables. None is computed from the
//!    actions.

use std::collections::BTreeSet;
use std::error::Error;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::FaultyDisk;
use mds_storage::engine::LsmEngine;
use mds_storage::{Lookup, Store, StoreOptions};
use mds_types::{Body, Epoch, Hlc, NodeId, Record, Version};
use percent_encoding::percent_decode_str;

use crate::world::tape::contents::{Contents, Row, Segment, Table};
use crate::world::tape::event::{Event, What, text};

/// Actions in one run, at most.
const ACTS_MAX: usize = 100;

/// Bytes of a key or a value, at most. A longer record would be stored apart from its table.
const WORD_BYTES_MAX: usize = 128;

/// What is done to the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Act {
    /// Writes a value, or a tombstone.
    Write(Bytes, Option<Bytes>),
    Get(Bytes),
    Flush,
    Compact,
    /// The power fails, and the store is opened again.
    Crash,
}

/// Reads the value of the parameter `storage`.
pub(super) fn parse(list: &str) -> Result<Vec<Act>, String> {
    if list.contains('&') {
        return Err("`storage` cannot be combined with other parameters".to_owned());
    }
    let acts: Vec<&str> = list.split(',').filter(|act| !act.is_empty()).collect();
    if acts.len() > ACTS_MAX {
        let many = acts.len();
        return Err(format!("{many} acts are too many; the limit is {ACTS_MAX}"));
    }
    let parse = |act: &&str| parse_act(act).map_err(|why| format!("act `{act}`: {why}"));
    acts.iter().map(parse).collect()
}

fn parse_act(act: &str) -> Result<Act, String> {
    let word = |encoded: &str| {
        let bytes: Vec<u8> = percent_decode_str(encoded).collect();
        match bytes.len() {
            1..=WORD_BYTES_MAX => Ok(Bytes::from(bytes)),
            _ => Err(format!("keys and values have 1 to {WORD_BYTES_MAX} bytes")),
        }
    };
    Ok(match act.split('.').collect::<Vec<_>>()[..] {
        ["put", key, value] => Act::Write(word(key)?, Some(word(value)?)),
        ["delete", key] => Act::Write(word(key)?, None),
        ["get", key] => Act::Get(word(key)?),
        ["flush"] => Act::Flush,
        ["compact"] => Act::Compact,
        ["crash"] => Act::Crash,
        _ => {
            let known = "put.KEY.VALUE, delete.KEY, get.KEY, flush, compact or crash";
            return Err(format!("expected {known}"));
        }
    })
}

/// Runs the actions. The time of an event is the number of its action. A run that fails ends with
/// a [`What::Error`].
pub(super) fn perform(acts: &[Act], hear: &mut dyn FnMut(Event) -> ControlFlow<()>) {
    if let Err(error) = run(acts, hear) {
        let what = What::Error {
            error: format!("the store failed: {error}"),
        };
        let at = acts.len() as f64;
        let _ = hear(Event { at, what });
    }
}

type Fallible<T> = Result<T, Box<dyn Error>>;

fn run(acts: &[Act], hear: &mut dyn FnMut(Event) -> ControlFlow<()>) -> Fallible<()> {
    let (directory, disk) = (tempfile::tempdir()?, FaultyDisk::new(1));
    let mut replica = Replica::open(disk.clone(), directory.path())?;
    let mut keys = BTreeSet::new();
    let mut contents = replica.contents("open", &keys)?;
    for (number, act) in (1..).zip(acts) {
        let (at, what) = ((number - 1) as f64, What::Storage(contents));
        if hear(Event { at, what }).is_break() {
            return Ok(());
        }
        let mut found = None;
        let (name, key) = match act {
            Act::Write(key, value) => {
                keys.insert(key.clone());
                replica.write(key, value.clone(), number)?;
                (if value.is_some() { "put" } else { "delete" }, Some(key))
            }
            Act::Get(key) => {
                found = replica.store.reader().get(key)?;
                ("get", Some(key))
            }
            Act::Flush => {
                replica.store.freeze()?;
                while replica.store.flusher().work()? {}
                ("flush", None)
            }
            Act::Compact => {
                replica.engine.compact()?;
                ("compact", None)
            }
            Act::Crash => {
                disk.crash();
                drop(replica);
                replica = Replica::open(disk.clone(), directory.path())?;
                ("crash", None)
            }
        };
        contents = replica.contents(name, &keys)?;
        (contents.key, contents.found) = (key.map(text), found.as_ref().map(Row::from));
    }
    let (at, what) = (acts.len() as f64, What::Storage(contents));
    let _ = hear(Event { at, what });
    Ok(())
}

struct Replica {
    store: Store,
    engine: Arc<LsmEngine>,
    disk: FaultyDisk,
}

impl Replica {
    fn open(disk: FaultyDisk, directory: &Path) -> Fallible<Replica> {
        let engine = Arc::new(LsmEngine::open_without_background_compaction(directory)?);
        let options = StoreOptions {
            // Tables are sorted by partition first.
            partition_count: 1,
            // A segment is as long as its content, and only memtables answer from memory.
            log_reserve_bytes: 0,
            cache_bytes_max: 0,
            ..StoreOptions::default()
        };
        let store = Store::open(Arc::new(disk.clone()), engine.clone(), options)?;
        Ok(Replica {
            store,
            engine,
            disk,
        })
    }

    fn write(&mut self, key: &Bytes, value: Option<Bytes>, number: u64) -> Fallible<()> {
        self.store.merge(&[Record {
            key: key.clone(),
            version: Version {
                hlc: Hlc(number),
                node: NodeId(1),
            },
            epoch: Epoch(1),
            expires_at_ms: None,
            body: value.map_or(Body::Tombstone, Body::Value),
        }])?;
        Ok(())
    }

    fn contents(&self, act: &'static str, keys: &BTreeSet<Bytes>) -> Fallible<Contents> {
        let files = self.disk.files().into_iter();
        let segments = files.filter(|(file, _)| file.starts_with("log/0"));
        let wal = segments.map(|(file, bytes)| Segment { file, bytes });
        let reader = self.store.reader();
        let in_memory = |key: &Bytes| match reader.get_in_memory(key) {
            Lookup::Found(record) => Some(Row::from(&record)),
            Lookup::Ask => None,
        };
        let mut tables = Vec::new();
        for table in self.engine.tables()? {
            let row =
                |(_, value)| mds_storage::stored::decode(value).map(|record| Row::from(&record));
            let rows = table.pairs.into_iter().map(row).collect::<Result<_, _>>()?;
            let (id, level) = (table.id, table.level);
            tables.push(Table { id, level, rows });
        }
        Ok(Contents {
            act,
            key: None,
            found: None,
            wal: wal.collect(),
            memtable: keys.iter().filter_map(in_memory).collect(),
            tables,
        })
    }
}

//! What a Redis or Valkey gets that follows the cluster as a replica.
//!
//! It first gets a copy of a snapshot. Then, again and again, it gets the difference between the
//! snapshot that it has and a new one, as one transaction. Both snapshots stay pinned meanwhile, so
//! nothing is recorded on the write path, and a slow replica causes no backlog.
//!
//! | Module | Content |
//! |---|---|
//! | `abilities.rs` | what a replica is known to understand |
//! | `history.rs` | whether a copy may replace the data of a replica |
//! | `keys.rs` | the changed keys of a partition become commands |
//! | `supplement.rs` | what a copy leaves to the first transaction, for the sake of Redis 6 |
//! | `writer.rs` | those commands become a transaction |
//! | `progress.rs` | offsets, acknowledgements and lag |
//! | `model.rs` | a replica in memory, for tests and the simulator |
//!
//! **Invariants**
//!
//! 1. After the copy, and after each transaction, the replica equals one snapshot of all databases
//!    and function libraries. It may also have keys and fields that had expired by then.
//!    A copy for what may be Redis 6 lacks its supplement.
//! 2. A step that fails changes nothing, and its output must not be sent.
//! 3. A replica gets only what it is known to understand. Otherwise the step is refused, with the
//!    name of the key.
//! 4. After each transaction, Redis 8 also has the search indexes of database 0. A copy cannot hold
//!    them, and Redis has none in other databases. A handover checks that none is missing.

mod abilities;
mod history;
mod keys;
mod model;
mod progress;
mod supplement;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use bytes::Bytes;
use mds_commands::PageCache;
use mds_types::Record;
use mds_types::database::{DatabaseCount, LIBRARIES, client_key, prefix};
use mds_types::slot::partition_of;

use self::abilities::Checked;
pub use self::abilities::{Abilities, Lacks};
pub use self::history::{Divergence, Followed, History, Origin, names_link};
use self::keys::{ChangedKeys, database_of_key};
pub use self::model::Model;
pub use self::progress::{Progress, SILENCE_MS_MAX};
use self::supplement::Supplement;
pub use self::writer::{PING, TransactionWriter, Written};
use crate::changes::{ChangeReader, PartitionRead, Visitor};
use crate::cut::{Cut, Cuts, Wanted};
use crate::error::refuse;
use crate::export::{Reader, check_open, libraries_in};
use crate::mark::Mark;
use crate::{Error, Index, Pinned, Pins, Result, Sink, indexes_of};

/// Pages that are kept from one step to the next, so that those of the older snapshot are at hand.
const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// The snapshots of a cluster.
pub trait Snapshots: Cuts + Pins {}

impl<T: Cuts + Pins> Snapshots for T {}

/// The mark of each partition that has one.
type Marks = BTreeMap<u16, Mark>;

/// The state of one replica. Its owner releases the [snapshot](Feed::snapshot) in the end.
pub struct Feed {
    partition_count: u16,
    abilities: Abilities,
    /// The snapshot that the replica has.
    cut: Cut,
    marks: Marks,
    /// The function libraries in it, as they are stored.
    libraries: Option<Bytes>,
    /// The search indexes that the replica has.
    indexes: Vec<Index>,
    /// Empty after the first step.
    supplement: Supplement,
    cache: PageCache,
}

impl Feed {
    /// Takes the first snapshot, and hands it to a sink.
    ///
    /// # Errors
    /// The snapshot cannot be read, an import is filling a database, or the replica cannot hold a
    /// key.
    pub fn copy(
        snapshots: &dyn Snapshots,
        partition_count: u16,
        abilities: Abilities,
        sink: &mut dyn Sink,
    ) -> Result<Feed> {
        let mut feed = Feed {
            partition_count,
            abilities,
            cut: take(snapshots, partition_count, abilities.databases)?,
            marks: Marks::new(),
            libraries: None,
            indexes: Vec::new(),
            supplement: Supplement::default(),
            cache: PageCache::new(CACHE_BYTES),
        };
        let copied = feed.write_copy(snapshots, sink);
        copied.inspect_err(|_| snapshots.release(&feed.cut.id))?;
        Ok(feed)
    }

    /// Hands the first snapshot to a sink. Before the first step, that can be repeated.
    ///
    /// # Errors
    /// As [`Feed::copy`].
    pub fn write_copy(&mut self, snapshots: &dyn Snapshots, sink: &mut dyn Sink) -> Result<()> {
        let cut = &self.cut;
        let records = Pinned {
            pins: snapshots,
            cut,
            partition_count: self.partition_count,
        };
        self.supplement = Supplement::default();
        let mut copy = FullCopy {
            reader: Reader::new(&records),
            at_ms: cut.at_ms,
            sink: Checked::for_copy(sink, &mut self.abilities, &mut self.supplement),
            libraries: None,
        };
        let mut reader = ChangeReader::new(snapshots, cut, |_| None);
        self.marks = read_partitions(cut, |index| reader.partition(index, &mut copy))?;
        self.libraries = copy.libraries;
        Ok(())
    }

    /// The snapshot that the replica has, once it has applied all output.
    pub fn snapshot(&self) -> &Cut {
        &self.cut
    }

    /// Takes a new snapshot, and writes the transaction that leads to it. Writes nothing if no key
    /// has changed.
    ///
    /// # Errors
    /// After [`Error::Unavailable`], a later step may succeed. After any other, the replica needs a
    /// new copy.
    pub fn step(&mut self, snapshots: &dyn Snapshots, out: &mut dyn Write) -> Result<Written> {
        let cut = take(snapshots, self.partition_count, self.abilities.databases)?;
        match self.advance(snapshots, &cut, out) {
            Ok(written) => {
                let older = std::mem::replace(&mut self.cut, cut);
                snapshots.release(&older.id);
                Ok(written)
            }
            Err(error) => {
                snapshots.release(&cut.id);
                Err(error)
            }
        }
    }

    fn advance(
        &mut self,
        snapshots: &dyn Snapshots,
        cut: &Cut,
        out: &mut dyn Write,
    ) -> Result<Written> {
        if cut.at_ms < self.cut.at_ms {
            return refuse("the clock has gone back, so keys that had expired may exist again");
        }
        let pinned = |cut| Pinned {
            pins: snapshots,
            cut,
            partition_count: self.partition_count,
        };
        let old = pinned(&self.cut);
        let new = pinned(cut);
        let mut writer = TransactionWriter::new(out);
        self.supplement.write(&mut writer)?;
        let mut keys = ChangedKeys::new(&old, &new, &self.cache, self.abilities, &mut writer);
        let mut reader = ChangeReader::new(snapshots, cut, |number| self.marks.get(&number));
        let marks = read_partitions(cut, |index| keys.partition(&mut reader, index))?;
        let libraries = keys.into_libraries();
        let libraries = libraries.unwrap_or_else(|| self.libraries.clone());
        if libraries != self.libraries {
            writer.command(&[b"FUNCTION".as_slice(), b"FLUSH"])?;
            let mut checked = Checked::new(&mut writer, &mut self.abilities);
            add_libraries(libraries.as_ref(), &mut checked)?;
        }
        let indexes = indexes_of(&new, self.abilities.has_modules.then_some(0))?;
        writer.change_indexes(&self.indexes, &indexes)?;
        if self.abilities.may_be_redis_6() {
            writer.keep_streams_from_redis_6()?;
        }
        let written = writer.finish()?;
        self.supplement = Supplement::default();
        self.indexes = indexes;
        self.marks = marks;
        self.libraries = libraries;
        Ok(written)
    }
}

/// Takes a snapshot of the partitions that hold the databases and the function libraries.
fn take(snapshots: &dyn Snapshots, partition_count: u16, count: DatabaseCount) -> Result<Cut> {
    let partition = |key: &[u8]| partition_of(key, partition_count).0;
    let databases = count.all().map(|database| partition(prefix(database)));
    let partitions = BTreeSet::from_iter(databases.chain([partition(LIBRARIES)]));
    let cut = snapshots.take(&Wanted {
        partitions: Some(Vec::from_iter(partitions)),
        whatever_is_left: false,
        tracks_changes: true,
    })?;
    let checked = match check_open(&cut.closed(), |keyspace| keyspace.is_some()) {
        Err(closed) => refuse(closed.to_string()),
        Ok(()) if cut.databases > count => refuse(format!(
            "the cluster has {} databases now, so the replica needs a new copy",
            cut.databases
        )),
        Ok(()) if cut.partitions.iter().any(|part| part.tracking.is_none()) => {
            refuse("the snapshot does not track changes, which a replica needs")
        }
        Ok(()) => Ok(()),
    };
    checked.inspect_err(|_| snapshots.release(&cut.id))?;
    Ok(cut)
}

fn read_partitions(
    cut: &Cut,
    mut read: impl FnMut(usize) -> Result<PartitionRead>,
) -> Result<Marks> {
    let mut marks = Marks::new();
    for (index, part) in cut.partitions.iter().enumerate() {
        let PartitionRead::Complete(mark) = read(index)? else {
            let why = "a node has lost the snapshot that was being read";
            return Err(Error::Unavailable(why.to_owned()));
        };
        marks.extend(mark.map(|mark| (part.partition, mark)));
    }
    Ok(marks)
}

fn add_libraries(stored: Option<&Bytes>, sink: &mut dyn Sink) -> Result<()> {
    let mut texts = libraries_in(stored)?.into_iter();
    texts.try_for_each(|text| sink.library(text))
}

/// Hands all keys of a snapshot to a sink. It reads them as changes, which gives the first marks.
struct FullCopy<'a> {
    reader: Reader<'a>,
    at_ms: u64,
    sink: Checked<'a>,
    libraries: Option<Bytes>,
}

impl Visitor for FullCopy<'_> {
    fn begin_full_read(&mut self, _: &[u8]) -> Result<()> {
        Ok(())
    }

    fn record(&mut self, record: &Record, _: bool) -> Result<bool> {
        if record.key == LIBRARIES {
            self.libraries = record.value().cloned();
            add_libraries(record.value(), &mut self.sink)?;
            return Ok(true);
        }
        let Some(database) = database_of_key(record) else {
            return Ok(false);
        };
        let place = (database, &client_key(&record.key));
        self.reader
            .read(record.clone(), place, self.at_ms, &mut self.sink)?;
        Ok(true)
    }

    fn end_page(&mut self) -> Result<()> {
        Ok(())
    }
}

//! What transfers ask of a cluster.

use std::ops::ControlFlow;

use bytes::Bytes;
use mds_exec::LoadBatch;
use mds_types::Record;
use mds_types::database::{LIBRARIES, database_of, key_in, prefix};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::slot::partition_of;

use crate::temp::TempSpace;
use crate::wire::{Change, ITEMS_MAX, Outcome, State};
use crate::{Error, Result};

/// A database of the single-Redis port, or `None` for the keys of the Cluster port.
pub type Keyspace = Option<u8>;

/// A keyspace in a message.
pub fn keyspace_name(keyspace: Keyspace) -> String {
    keyspace.map_or("the Cluster port".to_owned(), |it| format!("database {it}"))
}

/// The stored key for a client's key.
pub fn stored_key(keyspace: Keyspace, key: &Bytes) -> Bytes {
    keyspace.map_or_else(|| key.clone(), |database| key_in(database, key))
}

/// Consecutive records of a partition, without tombstones and without the pages of collections.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Page {
    /// The records, in the order of their keys.
    pub records: Vec<Record>,
    /// The key after which the partition continues. `None` at its end.
    pub next: Option<Bytes>,
}

/// Stored records: those of a serving cluster, or of anything else that holds them.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Records {
    /// The number of partitions.
    fn partition_count(&self) -> u16;

    /// The records of a partition behind a key.
    fn scan(&self, partition: u16, after: Option<Bytes>) -> Result<Page>;

    /// The record at each of these stored keys, which may be pages.
    fn get(&self, keys: &[Bytes]) -> Result<Vec<Option<Record>>>;
}

/// A cluster, through one of its nodes. An implementation repeats a request that was not answered:
/// all of them are safe to repeat. It returns [`Error::Ended`] if `load` is not the present load.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Cluster: Sync {
    /// The load, and the cluster's limits.
    fn state(&self) -> Result<State>;

    /// Begins, changes or ends the load.
    fn change(&self, change: &Change) -> Result<()>;

    /// Runs batches of different markers, in any order.
    fn run(&self, load: u64, batches: &[(Keyspace, LoadBatch)]) -> Result<Vec<Outcome>>;

    /// Deletes all keys of a database that the load has closed, as `FLUSHDB` does.
    fn flush(&self, load: u64, database: u8) -> Result<()>;

    /// A quorum read of a partition's records. With `load` it includes expired ones.
    fn scan(&self, load: Option<u64>, partition: u16, after: Option<Bytes>) -> Result<Page>;

    /// Quorum reads of the first of these keys: at least one, and all unless the values are large.
    fn get(&self, load: Option<u64>, keys: &[Bytes]) -> Result<Vec<Option<Record>>>;

    /// Runs `FUNCTION LOAD REPLACE`.
    fn install_library(&self, text: &[u8]) -> Result<()>;

    /// Runs `FUNCTION LOAD`. Returns Redis' error if the name of the library or of one of its
    /// functions is taken. With `replaces`, only the functions of other libraries count.
    fn add_library(&self, text: &[u8], replaces: bool) -> Result<Option<String>>;

    /// Waits before the next of consecutive attempts, or gives up with this reason.
    fn back_off(&self, attempt: u32, why: &str) -> Result<()>;

    /// Waits.
    fn pause(&self, ms: u64);

    /// The Unix time in milliseconds.
    fn now_ms(&self) -> u64;

    /// Where a load sorts long collections.
    fn temp_space(&self) -> &dyn TempSpace;
}

/// The records of a serving cluster. Each is read at its own moment.
#[derive(Clone, Copy)]
pub struct Live<'a> {
    /// The cluster.
    pub cluster: &'a dyn Cluster,
    /// The load whose keyspaces are read, if they are closed.
    pub load: Option<u64>,
    /// The number of partitions.
    pub partition_count: u16,
}

impl Records for Live<'_> {
    fn partition_count(&self) -> u16 {
        self.partition_count
    }

    fn scan(&self, partition: u16, after: Option<Bytes>) -> Result<Page> {
        self.cluster.scan(self.load, partition, after)
    }

    fn get(&self, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let mut records = Vec::new();
        while let rest @ [_, ..] = &keys[records.len()..] {
            let asked = &rest[..rest.len().min(ITEMS_MAX)];
            let found = self.cluster.get(self.load, asked)?;
            if !(1..=asked.len()).contains(&found.len()) {
                return Err(Error::Unavailable(
                    "the node answered other keys".to_owned(),
                ));
            }
            records.extend(found);
        }
        Ok(records)
    }
}

/// Hands all records of a keyspace to `take`, a page at a time, until that breaks off.
pub(crate) fn scan_keyspace(
    records: &dyn Records,
    keyspace: Keyspace,
    take: impl FnMut(Vec<Record>) -> Result<ControlFlow<()>>,
) -> Result<()> {
    scan_prefix(records, (keyspace, &Bytes::new()), take)
}

/// A key shortly before all that begin with these bytes.
fn before(start: &[u8]) -> Option<Bytes> {
    let (last, rest) = start.split_last()?;
    let key = [rest, last.checked_sub(1).as_slice()].concat();
    Some(Bytes::from(key)).filter(|key| !key.is_empty())
}

/// As [`scan_keyspace`], for the keys that begin with a prefix.
pub fn scan_prefix(
    records: &dyn Records,
    (keyspace, start): (Keyspace, &Bytes),
    mut take: impl FnMut(Vec<Record>) -> Result<ControlFlow<()>>,
) -> Result<()> {
    let start = stored_key(keyspace, start);
    let count = records.partition_count();
    let own = keyspace.map(|database| partition_of(prefix(database), count).0);
    for partition in own.map_or(0..count, |own| own..own + 1) {
        let mut after = before(&start);
        loop {
            let mut page = records.scan(partition, after)?;
            page.records
                .retain(|it| database_of(&it.key) == keyspace && it.key != LIBRARIES);
            page.records
                .retain(|record| record.key.starts_with(&start) && !record.is_hidden());
            if take(page.records)?.is_break() {
                return Ok(());
            }
            let Some(next) = page.next else { break };
            after = Some(match (keyspace, database_of(&next)) {
                _ if next > start && !next.starts_with(&start) => break,
                // A database lies among the keys of the Cluster port.
                (None, Some(database)) => {
                    let mut greatest = prefix(database).to_vec();
                    greatest.resize(KEY_BYTES_MAX, u8::MAX);
                    greatest.into()
                }
                _ => next,
            });
        }
    }
    Ok(())
}

/// The number of a keyspace's keys that begin with a prefix.
///
/// # Errors
/// The cluster has failed.
pub fn count_prefix(records: &dyn Records, keyspace: Keyspace, prefix: &Bytes) -> Result<u64> {
    let mut count = 0;
    scan_prefix(records, (keyspace, prefix), |page| {
        count += page.len() as u64;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(count)
}

/// Whether a keyspace has a key that begins with a prefix, and is alive at this time.
///
/// # Errors
/// The cluster has failed.
pub fn has_prefix(records: &dyn Records, keys: (Keyspace, &Bytes), now_ms: u64) -> Result<bool> {
    let mut is_found = false;
    scan_prefix(records, keys, |page| {
        is_found = page.iter().any(|record| record.is_visible_key(now_ms));
        Ok(match is_found {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })
    })?;
    Ok(is_found)
}

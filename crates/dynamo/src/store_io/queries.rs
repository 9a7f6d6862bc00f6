//! Questions for the store's reader, which any thread may answer.

use bytes::Bytes;
use mds_protocol::sequence::{Commits, is_key};
use mds_storage::pace::Pace;
use mds_storage::pace::Unpaced;
use mds_storage::store::{KeyQuery, KeyState, StoreError, StoreReader};
use mds_types::database::{before_keys, database_of, prefix, slot_of_database};
use mds_types::{Census, Epoch, Hlc, PartitionId, Record, planted};

use super::caches::{CachePage, CacheQuery};
use super::garbage::{GarbageAnswer, GarbageQuery};
use super::keys::{KeysAnswer, KeysQuery};
use super::pins::PinQuery;
use super::{Flushes, Inspector, Ticket, keys, pins};
use crate::sync_io::{self, SyncAnswer, SyncQuery};

/// Bytes of records in one page of a scan, at most (but always one record).
pub const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// The keys of a database are listed only if it has no more records and bytes than this.
const LISTED_RECORDS_MAX: usize = 8_192;
const LISTED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A question for the store's reader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadQuery {
    /// One key.
    Get {
        /// The key.
        key: Bytes,
        /// The record that the asking node has already. Only the core looks at it.
        known: Option<crate::wire::Fingerprint>,
    },
    /// The committed records of keys, for the sequencer of their database.
    Fetch {
        /// The database.
        database: u8,
        /// The pending batch counts if these include it.
        commits: Commits,
        /// The keys.
        keys: Vec<Bytes>,
        /// The answer ends with the record that exceeds so many bytes.
        bytes_max: usize,
        /// Also lists the keys of the database, if it is small.
        lists_keys: bool,
    },
    /// A page of a partition.
    Page {
        /// The partition.
        partition: PartitionId,
        /// Only keys after this one.
        after: Option<Bytes>,
        /// Records at most.
        limit: u32,
    },
    /// Keys of a database, for eviction.
    Cache(CacheQuery),
    /// Keys without their values.
    Keys(Box<KeysQuery>),
    /// Something that anti-entropy wants to know.
    Sync(SyncQuery),
    /// Something that garbage collection wants to know.
    Garbage(GarbageQuery),
    /// The number of live records of a partition.
    Count {
        /// The partition.
        partition: PartitionId,
        /// Only keys that begin so.
        prefix: Bytes,
        /// Milliseconds since 1970: what has expired does not count.
        wall_ms: u64,
    },
    /// A page of a snapshot.
    Pin(Box<PinQuery>),
}

/// The answer to a [`ReadQuery`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadAnswer {
    /// To `Get`.
    Record {
        /// The newest record.
        record: Option<Record>,
        /// The watermark of the key's partition.
        settled: Epoch,
        /// It may be half of what a round on several keys has stored.
        is_tied: bool,
        /// Only the sequencer of its database knows whether it is current.
        is_pending: bool,
        /// The last flush of its database.
        flushed: Hlc,
    },
    /// To `Fetch`.
    Records {
        /// Those of the first keys: `None` if one cannot be read, `Some(None)` if it is absent.
        records: Vec<Option<Option<Record>>>,
        /// The keys of the database, if they were asked for and are few enough.
        listed: Option<Vec<Bytes>>,
        /// The watermark of their partition.
        settled: Epoch,
    },
    /// To `Cache`.
    Cache(CachePage),
    /// To `Sync`.
    Sync(SyncAnswer),
    /// To `Garbage`.
    Garbage(GarbageAnswer),
    /// To `Page`.
    Page {
        /// Records in key order, tombstones included.
        records: Vec<Record>,
        /// Whether more may follow.
        more: bool,
        /// The watermark of the partition, from before the page was read.
        settled: Epoch,
        /// The flushes of its databases. The page includes the records that they hide.
        flushes: Flushes,
    },
    /// To `Keys`.
    Keys(KeysAnswer),
    /// To `Count`.
    Count(Census),
    /// To `Pin`.
    Pin(Box<crate::wire::SnapshotReply>),
}

impl ReadAnswer {
    /// The answer to a question of anti-entropy, if it is one.
    pub(crate) fn into_sync(self) -> Option<SyncAnswer> {
        match self {
            ReadAnswer::Sync(answer) => Some(answer),
            _ => None,
        }
    }
}

/// The keys that have a value in the store or in the pending batch. `None` if the database is too
/// large.
fn list_keys(reader: &StoreReader, database: u8) -> Result<Option<Vec<Bytes>>, StoreError> {
    let key_of = |record: &Record| is_key(record).then(|| Bytes::copy_from_slice(&record.key));
    // The batch comes first, because the store may merge it meanwhile.
    let acceptor = reader.acceptors().remove(&slot_of_database(database));
    let pending = acceptor.as_ref().and_then(|it| it.pending());
    let mut records = pending.map(|it| it.writes().to_vec()).unwrap_or_default();
    let (prefix, mut is_last) = (prefix(database), false);
    let partition = reader.partition_of(prefix);
    let first = Some(before_keys(database));
    let mut pages = reader.pages(partition, first, 1_024, PAGE_BYTES_MAX);
    let (mut keys, mut count, mut bytes) = (Vec::new(), 0, 0);
    loop {
        records.retain(|record| record.key.starts_with(prefix));
        count += records.len();
        bytes += records.iter().map(Record::encoded_len).sum::<usize>();
        if count > LISTED_RECORDS_MAX || bytes > LISTED_BYTES_MAX {
            return Ok(None);
        }
        keys.extend(records.iter().filter_map(key_of));
        let Some(page) = (!is_last).then(|| pages.next()).flatten() else {
            return Ok(Some(keys));
        };
        records = page?;
        let is_beyond =
            |record: &Record| record.key[..] > prefix[..] && !record.key.starts_with(prefix);
        is_last = records.last().is_some_and(is_beyond);
    }
}

/// Asks the store's reader. Blocking, but for keys in memory only briefly.
///
/// # Errors
/// The store's: a failed read is an error, never "absent".
pub fn answer(
    reader: &StoreReader,
    query: &ReadQuery,
    pace: &dyn Pace,
    inspector: &dyn Inspector,
) -> Result<ReadAnswer, StoreError> {
    match query {
        ReadQuery::Get { key, .. } => {
            let settled = settled_of(reader, key);
            let (is_pending, flushed) = needs_sequencer(reader, key);
            Ok(ReadAnswer::Record {
                record: reader.get(key)?,
                settled,
                is_tied: reader.is_tied(key),
                is_pending,
                flushed,
            })
        }
        ReadQuery::Fetch {
            database,
            commits,
            keys,
            bytes_max,
            lists_keys,
        } => {
            let settled = settled_of(reader, prefix(*database));
            let sequence = (slot_of_database(*database), commits);
            let records = reader.get_committed(sequence, keys, *bytes_max)?;
            let listed = match lists_keys {
                true => list_keys(reader, *database)?,
                false => None,
            };
            Ok(ReadAnswer::Records {
                records,
                listed,
                settled,
            })
        }
        ReadQuery::Sync(query) => Ok(ReadAnswer::Sync(sync_io::answer(reader, query, pace)?)),
        ReadQuery::Garbage(query) => Ok(ReadAnswer::Garbage(inspector.garbage(reader, query)?)),
        ReadQuery::Cache(query) => Ok(ReadAnswer::Cache(inspector.cache_page(reader, query)?)),
        ReadQuery::Keys(query) => Ok(ReadAnswer::Keys(keys::answer(reader, query)?)),
        ReadQuery::Pin(query) => Ok(ReadAnswer::Pin(Box::new(pins::answer(query)?))),
        ReadQuery::Page {
            partition,
            after,
            limit,
        } => {
            let (after, limit) = (after.as_deref(), *limit as usize);
            let settled = reader.ledger().partition(*partition).settled;
            let (records, more) = reader.scan_page(*partition, after, limit, PAGE_BYTES_MAX)?;
            Ok(ReadAnswer::Page {
                records,
                more,
                settled,
                flushes: Flushes::in_partition(reader, *partition),
            })
        }
        ReadQuery::Count {
            partition,
            prefix,
            wall_ms,
        } => {
            let usage = reader.usage(*partition, *wall_ms, &Unpaced)?;
            let census = usage.get(&database_of(prefix)).map(|usage| usage.census);
            Ok(ReadAnswer::Count(census.unwrap_or_default()))
        }
    }
}

/// Answers the questions about single keys for which the disk need not be read. There is one item
/// for each question, in order, and `None` for all others.
pub fn read_in_memory(
    reader: &StoreReader,
    questions: &[(Ticket, ReadQuery)],
) -> Vec<Option<ReadAnswer>> {
    let mut keys = Vec::with_capacity(questions.len());
    keys.extend(questions.iter().filter_map(|(_, query)| match query {
        ReadQuery::Get { key, .. } => Some(KeyQuery {
            key,
            sequence: database_of(key).map(slot_of_database),
        }),
        _ => None,
    }));
    let mut states = reader.get_many(&keys).into_iter();
    let answer = |(_, query): &(Ticket, ReadQuery)| {
        let ReadQuery::Get { .. } = query else {
            return None;
        };
        let KeyState {
            record,
            settled,
            is_tied,
            needs_sequencer: (is_pending, flushed),
        } = states.next()??;
        Some(ReadAnswer::Record {
            record,
            settled,
            is_tied,
            is_pending: is_pending && !planted!(PendingFlagIgnored),
            flushed,
        })
    };
    questions.iter().map(answer).collect()
}

/// To be asked *before* the key is read: a batch that is merged in between is not pending any more.
fn needs_sequencer(reader: &StoreReader, key: &[u8]) -> (bool, Hlc) {
    let ask = |database| reader.needs_sequencer(slot_of_database(database), key);
    let (is_pending, flushed) = database_of(key).map(ask).unwrap_or_default();
    (is_pending && !planted!(PendingFlagIgnored), flushed)
}

/// The watermark of a key's partition, to be asked for *before* the key: what is absent then
/// although it is settled was deleted or superseded. Asked for afterwards, it might have passed
/// something that came in between.
fn settled_of(reader: &StoreReader, key: &[u8]) -> Epoch {
    let ledger = reader.ledger();
    ledger.partition(reader.partition_of(key)).settled
}

//! What a copy asks of its source: the records of a partition, page by page.

use bytes::Bytes;
use mds_storage::IndexRow;
use mds_storage::store::{
    PartitionLedger, PartitionState, Prepare, StoreError, StoreReader, StoredPage, StoredRecord,
};
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::{Epoch, PartitionId, Record, Version, planted};

use super::{BYTES_MAX, ROWS_MAX, chain_up_to, check_decided};

/// The limits of a page for an asker that names none. Any page may have so many records.
const DEFAULT_RECORDS: usize = 256;
const DEFAULT_BYTES: usize = 128 * 1024;

/// A decoded record takes about this much memory, however short it is.
const RECORD_COST_BYTES: usize = 256;

/// Bytes of keys among the rows of a partition's last page, at most. They come on top of a record
/// of any length.
const SUPERSEDED_BYTES_MAX: usize = 256 * 1024;

/// Bytes of the records of a Paxos round that is not known to be decided, at most: with its keys
/// they have to fit one frame between nodes.
const UNDECIDED_BYTES_MAX: usize = FRAME_BYTES_MAX - 512 * 1024;

/// A request for the next records of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamQuery {
    /// The partition.
    pub partition: PartitionId,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// Only how far this replica has settled, no records.
    pub is_probe: bool,
    /// The watermark that the copy was begun with; 0 if it has not begun.
    pub begun_at: Epoch,
    /// The asker has all that was written up to this epoch.
    pub newer_than: Epoch,
    /// This epoch has to be closed here, without a pending batch.
    pub fence: Epoch,
    /// The ballots of the Paxos rounds that the asker has taken although they are not known to
    /// be decided; none if it takes no such Paxos rounds.
    pub taken: Option<Vec<Version>>,
    /// Set if the asker takes compressed records, and keeps several pages in flight.
    pub bulk: Option<BulkPage>,
    /// The asker wants [`StreamPage::bytes_left`].
    pub wants_size: bool,
}

/// The limits of a page, in plain bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BulkPage {
    /// Only a single record may exceed this.
    pub bytes: usize,
    /// After a page of more than twice this, the asker has no room for the pages that follow.
    pub reserved_bytes: usize,
}

/// A page of a partition, and how far its source has settled.
#[derive(Default, Clone, PartialEq, Eq, Debug)]
pub struct StreamPage {
    /// In key order, tombstones included.
    pub records: Vec<StoredRecord>,
    /// Whether keys may follow.
    pub more: bool,
    /// The source's watermark, or the one that the copy was begun with (see [`past_for`]).
    pub settled: Epoch,
    /// Its chain up to there.
    pub chain: u128,
    /// With the last page: rows of later epochs that these records do not leave (see
    /// [`StoreReader::superseded_rows`]).
    pub superseded: Vec<(Epoch, IndexRow)>,
    /// The records are all that is here of this Paxos round's keys, which is not known to be
    /// decided.
    pub undecided: Option<Prepare>,
    /// The last key that was looked at, if it is not that of the last record.
    pub up_to: Option<Bytes>,
    /// Whether the next page may be read before the asker has seen this one.
    pub continues: bool,
    /// The stored bytes that were read for a bulk page.
    pub read_bytes: u64,
    /// An estimate of the stored bytes behind the page.
    pub bytes_left: Option<u64>,
}

impl StreamPage {
    /// The key after which the next page begins.
    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        let last = self.records.last().map(|record| &record.header().key[..]);
        self.up_to.as_deref().or(last)
    }
}

/// Reads a page. `None` if the partition is not held.
pub(super) fn page(
    reader: &StoreReader,
    query: &StreamQuery,
) -> Result<Option<StreamPage>, StoreError> {
    let partition = query.partition;
    let closed = reader.closed_in(partition);
    if planted!(CopyIgnoresPending => reader.ledger().closed, else closed) < query.fence {
        return Err(StoreError::Undecided);
    }
    // Before the records: what they lack has not been settled then.
    let ledger = reader.ledger();
    let source = ledger.partition(partition);
    if source.state != PartitionState::Held {
        return reader.check_trusted().map(|()| None);
    }
    let (settled, chain) = past_for(reader, partition, source, query.begun_at)?;
    let mut page = if query.is_probe {
        StreamPage {
            more: true,
            ..StreamPage::default()
        }
    } else {
        read_records(reader, query)?
    };
    if !page.more {
        page.superseded = reader.superseded_rows(partition, ROWS_MAX, SUPERSEDED_BYTES_MAX)?;
    } else if query.wants_size {
        page.bytes_left = reader.stored_bytes(partition, page.last_key());
    }
    reader.check_trusted()?;
    Ok(Some(StreamPage {
        settled,
        chain,
        ..page
    }))
}

fn read_records(reader: &StoreReader, query: &StreamQuery) -> Result<StreamPage, StoreError> {
    let bytes_max = query
        .bulk
        .map_or(DEFAULT_BYTES, |bulk| bulk.bytes.min(BYTES_MAX));
    let records_max = query
        .bulk
        .map_or(0, |_| bytes_max / RECORD_COST_BYTES)
        .max(DEFAULT_RECORDS);
    let StoredPage { records, more } =
        reader.stored_page(query.partition, query.after.clone(), records_max, bytes_max)?;
    let read_bytes = records
        .iter()
        .map(|record| record.bytes().len() as u64)
        .sum();
    let mut page = match &query.taken {
        Some(taken) => with_undecided(reader, records, more, (query.newer_than, taken))?,
        None => {
            for record in &records {
                check_decided(reader, std::slice::from_ref(record.header()))?;
            }
            StreamPage {
                records,
                more,
                ..StreamPage::default()
            }
        }
    };
    if let Some(bulk) = query.bulk {
        let bytes: usize = page.records.iter().map(StoredRecord::plain_len).sum();
        // The request after an undecided round has to name that round.
        page.continues = page.more && page.undecided.is_none() && bytes / 2 <= bulk.reserved_bytes;
        page.read_bytes = read_bytes;
    } else {
        let plain = page.records.into_iter().map(|record| reader.expand(record));
        page.records = plain.collect::<Result<_, _>>()?;
    }
    Ok(page)
}

/// What can be copied of these records, which were read in key order: those before the first Paxos
/// round that is not known to be decided; or that Paxos round, with all that is here of its keys.
/// Passed over is what the copier has: whatever is of an epoch up to the first of `known`, and
/// Paxos rounds that it has taken undecided.
///
/// A copy must not wait for Paxos rounds, because rounds may wait for the copy: a replica that is
/// being filled does not count among those that promise.
fn with_undecided(
    reader: &StoreReader,
    records: Vec<StoredRecord>,
    more: bool,
    (newer_than, taken): (Epoch, &[Version]),
) -> Result<StreamPage, StoreError> {
    let mut page = StreamPage {
        more,
        ..StreamPage::default()
    };
    for record in records {
        let Record { key, epoch, .. } = record.header();
        match reader.tied_by(key) {
            Some(ballot) if taken.contains(&ballot) => page.up_to = Some(key.clone()),
            Some(_) if page.records.is_empty() && page.up_to.is_none() => {
                return undecided_at(reader, key.clone());
            }
            Some(_) => {
                page.more = true;
                break;
            }
            None if *epoch <= newer_than => page.up_to = Some(key.clone()),
            None => {
                page.up_to = None;
                page.records.push(record);
            }
        }
    }
    Ok(page)
}

/// The round that has a write intent on a key, which was looked at just now.
fn undecided_at(reader: &StoreReader, key: Bytes) -> Result<StreamPage, StoreError> {
    let found = reader.undecided(&key)?.ok_or(StoreError::Undecided)?;
    let bytes: usize = found.records.iter().map(Record::encoded_len).sum();
    if bytes > UNDECIDED_BYTES_MAX {
        return Err(StoreError::Undecided);
    }
    Ok(StreamPage {
        records: found.records.into_iter().map(StoredRecord::plain).collect(),
        more: true,
        undecided: Some(found.vote),
        up_to: Some(key),
        ..StreamPage::default()
    })
}

/// The watermark and the chain that a source vouches for towards a copy that was begun at
/// `begun_at`.
///
/// They are its own, unless the copy was begun from a replica that had settled more. That replica
/// may be lost for good, and while a partition changes hands no other replica settles as far. It
/// could settle only because all replicas had the same sets, so the others can show the same chain
/// by their roots. That is all that they would need to follow it ([`chain_up_to`]), and what they
/// hold is what it held.
fn past_for(
    reader: &StoreReader,
    partition: PartitionId,
    source: &PartitionLedger,
    begun_at: Epoch,
) -> Result<(Epoch, u128), StoreError> {
    let own = (source.settled, source.chain);
    if begun_at <= source.settled {
        return Ok(own);
    }
    let chain = chain_up_to(reader, partition, begun_at)?;
    Ok(chain.map_or(own, |chain| (begun_at, chain)))
}

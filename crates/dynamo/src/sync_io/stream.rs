//! What a copy asks of its source: the records of a partition, page by page.

use bytes::Bytes;
use mds_storage::IndexRow;
use mds_storage::store::{PartitionLedger, PartitionState, Prepare, StoreError, StoreReader};
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::{Epoch, PartitionId, Record, Version, planted};

use super::{ROWS_MAX, chain_up_to, check_decided};

/// Records of a page of a stream, at most: its receiver decodes and merges them in one go, and
/// requests wait for that.
const STREAM_RECORDS_MAX: usize = 256;

/// Bytes of such a page, at most, but always one record.
const STREAM_BYTES_MAX: usize = 128 * 1024;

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
}

/// A page of a partition, and how far its source has settled.
#[derive(Default, Clone, PartialEq, Eq, Debug)]
pub struct StreamPage {
    /// In key order, tombstones included.
    pub records: Vec<Record>,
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
}

/// Reads a page. `None` if the partition is not held.
pub(super) fn page(
    reader: &StoreReader,
    query: &StreamQuery,
) -> Result<Option<StreamPage>, StoreError> {
    let StreamQuery {
        partition,
        after,
        is_probe,
        begun_at,
        newer_than,
        fence,
        taken,
    } = query;
    let closed = reader.closed_in(*partition);
    if planted!(CopyIgnoresPending => reader.ledger().closed, else closed) < *fence {
        return Err(StoreError::Undecided);
    }
    let limit = if *is_probe { 0 } else { STREAM_RECORDS_MAX };
    let place = (*partition, after.as_deref());
    let known = taken.as_deref().map(|taken| (*newer_than, taken));
    let page = stream_page(reader, place, limit, *begun_at, known)?;
    reader.check_trusted()?;
    Ok(page)
}

fn stream_page(
    reader: &StoreReader,
    (partition, after): (PartitionId, Option<&[u8]>),
    limit: usize,
    begun_at: Epoch,
    known: Option<(Epoch, &[Version])>,
) -> Result<Option<StreamPage>, StoreError> {
    // Before the records: what they lack has not been settled then.
    let ledger = reader.ledger();
    let source = ledger.partition(partition);
    if source.state != PartitionState::Held {
        return Ok(None);
    }
    let (settled, chain) = past_for(reader, partition, source, begun_at)?;
    let (records, more) = match limit {
        0 => (Vec::new(), true),
        limit => reader.scan_page(partition, after, limit, STREAM_BYTES_MAX)?,
    };
    let page = match known {
        Some(known) => with_undecided(reader, records, more, known)?,
        None => {
            check_decided(reader, &records)?;
            StreamPage {
                records,
                more,
                ..StreamPage::default()
            }
        }
    };
    let superseded = match page.more {
        true => Vec::new(),
        false => reader.superseded_rows(partition, ROWS_MAX, SUPERSEDED_BYTES_MAX)?,
    };
    Ok(Some(StreamPage {
        settled,
        chain,
        superseded,
        ..page
    }))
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
    records: Vec<Record>,
    more: bool,
    (newer_than, taken): (Epoch, &[Version]),
) -> Result<StreamPage, StoreError> {
    let mut page = StreamPage {
        more,
        ..StreamPage::default()
    };
    for record in records {
        match reader.tied_by(&record.key) {
            Some(ballot) if taken.contains(&ballot) => page.up_to = Some(record.key),
            Some(_) if page.records.is_empty() && page.up_to.is_none() => {
                return undecided_at(reader, record.key);
            }
            Some(_) => {
                page.more = true;
                break;
            }
            None if record.epoch <= newer_than => page.up_to = Some(record.key),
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
    match bytes > UNDECIDED_BYTES_MAX {
        true => Err(StoreError::Undecided),
        false => Ok(StreamPage {
            records: found.records,
            more: true,
            undecided: Some(found.vote),
            up_to: Some(key),
            ..StreamPage::default()
        }),
    }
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

//! What snapshots ask of this node's store and of its readers.

use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use mds_storage::store::{PageLimit, Pin, Since, StoreError};
use mds_types::database::{DatabaseSet, slot_of_database};
use mds_types::{Epoch, PartitionId, Record};

use super::{StoreDone, StoreIo};
use crate::wire::{PartReply, PartRequest, SnapshotReply, SnapshotRequest};

/// A page is small, because the data threads copy and merge it between two requests.
const PAGE_LIMIT: PageLimit = PageLimit {
    records: 1_024,
    bytes: 512 * 1024,
};

/// The pages that one read returns at most. A distant reader asks for several.
const PAGES_MAX: usize = 8;
const READ_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A [`Pin`] that the core and the reading threads share.
#[derive(Clone)]
pub struct SharedPin(pub Arc<Pin>);

impl fmt::Debug for SharedPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedPin")
    }
}

impl PartialEq for SharedPin {
    fn eq(&self, other: &SharedPin) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SharedPin {}

/// Work for the store. It follows the merges of its group.
#[derive(Debug)]
pub enum PinOp {
    /// Get ready to pin, for this request.
    Prepare(super::ReplyTo, SnapshotRequest),
    /// Pin these partitions for this snapshot.
    Take(u64, Vec<PartitionId>),
    /// Free a pin. That may free whole memtables, which takes too long for the data thread.
    Drop(SharedPin),
}

/// What became of a [`PinOp`].
#[derive(Debug)]
pub enum PinDone {
    /// To `Prepare`.
    Prepared(super::ReplyTo, SnapshotRequest),
    /// To `Take`. There is no pin if the store has failed.
    Taken(u64, Option<SharedPin>),
}

/// A read of a pin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PinQuery {
    /// The pin to read. It has all partitions that the request names.
    pub pin: SharedPin,
    /// What to read.
    pub request: SnapshotRequest,
}

impl PinQuery {
    /// Whether it reads all records of a partition, and not only changes or certain keys.
    pub fn is_full_read(&self) -> bool {
        let request = &self.request;
        let is_full = |part: &PartRequest| part.settled.is_none() && part.keys.is_empty();
        let is_export = !request.partitions.is_empty() && request.keys.is_empty();
        is_export || request.parts.iter().any(is_full)
    }
}

impl StoreIo {
    pub(super) fn step_pins(&mut self, ops: Vec<PinOp>, done: &mut StoreDone) {
        for op in ops {
            match op {
                PinOp::Prepare(reply_to, request) => {
                    if request.tracks_changes
                        && let Err(error) = self.store.track_changes(request.snapshot)
                    {
                        self.note_failure(error, done);
                    }
                    done.pins.push(PinDone::Prepared(reply_to, request));
                }
                PinOp::Take(snapshot, partitions) => {
                    let pin = self.store.pin(&partitions);
                    let pin = pin.inspect_err(|error| tracing::warn!(%error, "cannot pin a cut"));
                    let pin = pin.ok().map(Arc::new).map(SharedPin);
                    done.pins.push(PinDone::Taken(snapshot, pin));
                }
                PinOp::Drop(pin) => drop(pin),
            }
        }
    }
}

/// The fields of the reply that come from the pin.
pub(super) fn answer(query: &PinQuery) -> Result<SnapshotReply, StoreError> {
    let (pin, request) = (&query.pin.0, &query.request);
    let (mut reply, pages) = (SnapshotReply::default(), request.pages as usize);
    let mut limit = PageLimit {
        records: PAGE_LIMIT.records * pages.clamp(1, PAGES_MAX),
        bytes: READ_BYTES_MAX.min(PAGE_LIMIT.bytes * pages.clamp(1, PAGES_MAX)),
    };
    if let Some(partition) = request.partitions.first().map(|it| PartitionId(*it as u16)) {
        let place = (
            partition,
            &slots_of(request.pending, &request.other_pending)[..],
        );
        let page = match request.keys.is_empty() {
            true => pin.scan(place, request.after.as_deref(), limit)?,
            false => pin.get(place, &request.keys, limit)?,
        };
        (reply.records, reply.end) = (encode(&page.records), page.end);
        reply.settled = pin.ledger().partition(partition).settled.0;
    }
    for part in &request.parts {
        let part = answer_part(pin, part, &mut limit)?;
        let is_last = part.end.is_some() || part.is_unknown || limit.records.min(limit.bytes) == 0;
        reply.parts.push(part);
        if is_last {
            break;
        }
    }
    Ok(reply)
}

/// Takes what it has read from the limit.
fn answer_part(
    pin: &Pin,
    part: &PartRequest,
    limit: &mut PageLimit,
) -> Result<PartReply, StoreError> {
    let partition = PartitionId(part.partition as u16);
    let pending = slots_of(part.pending, &part.other_pending);
    let (place, after) = ((partition, &pending[..]), part.after.as_deref());
    let page = match part.settled.map(Epoch) {
        Some(settled) => {
            let since = Since {
                settled,
                position: part.position[..].try_into().ok(),
                lists_earlier_keys: part.lists_earlier_keys,
            };
            pin.changes(place, since, (after, &part.keys), *limit)?
        }
        None if part.keys.is_empty() => Some(pin.scan(place, after, *limit)?),
        None => Some(pin.get_all(place, &part.keys, *limit)?),
    };
    let (is_unknown, page) = (page.is_none(), page.unwrap_or_default());
    let records = encode(&page.records);
    limit.records = limit.records.saturating_sub(page.records.len());
    limit.bytes = limit.bytes.saturating_sub(records.len());
    Ok(PartReply {
        records,
        settled: pin.ledger().partition(partition).settled.0,
        position: pin.position(partition).into(),
        pending_keys: pin.pending_keys(&pending, &page),
        end: page.end,
        is_unknown,
    })
}

/// The slots of a set of databases.
fn slots_of(base_bits: u32, others: &[u8]) -> Vec<u16> {
    let databases = DatabaseSet::from_parts(base_bits, others).iter();
    databases.map(slot_of_database).collect()
}

fn encode(records: &[Record]) -> Bytes {
    let lengths = records.iter().map(|it| 4 + it.encoded_len());
    let mut bytes = Vec::with_capacity(lengths.sum());
    for record in records {
        bytes.put_u32_le(record.encoded_len() as u32);
        record.encode(&mut bytes);
    }
    bytes.into()
}

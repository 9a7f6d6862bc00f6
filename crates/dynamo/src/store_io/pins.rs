//! What snapshots ask of this node's store and of its readers.

use std::fmt;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use mds_storage::store::{PageLimit, Pin, StoreError};
use mds_types::{Epoch, PartitionId};

use super::{StoreDone, StoreIo};
use crate::wire::SnapshotRequest;

/// A page is small, because the data threads copy and merge it between two requests.
const PAGE_LIMIT: PageLimit = PageLimit {
    records: 1_024,
    bytes: 256 * 1024,
};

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
    /// The snapshot.
    pub snapshot: u64,
    /// The pin to read.
    pub pin: SharedPin,
    /// The partition.
    pub partition: PartitionId,
    /// The slots whose pending batches count.
    pub pending: Vec<u16>,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// If there are any, only these are read.
    pub keys: Vec<Bytes>,
}

/// The answer to a [`PinQuery`]: the fields of a [`SnapshotReply`](crate::wire::SnapshotReply).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PinAnswer {
    /// The records, in their binary form.
    pub records: Bytes,
    /// The key up to which the page is complete, if keys may follow.
    pub end: Option<Bytes>,
    /// The watermark of the partition.
    pub settled: Epoch,
}

impl StoreIo {
    pub(super) fn step_pins(&mut self, ops: Vec<PinOp>, done: &mut StoreDone) {
        for op in ops {
            match op {
                PinOp::Prepare(reply_to, request) => {
                    if let Err(error) = self.store.prepare_pin() {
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

pub(super) fn answer(query: &PinQuery) -> Result<PinAnswer, StoreError> {
    let (pin, place) = (&query.pin.0, (query.partition, &query.pending[..]));
    let page = match query.keys.is_empty() {
        true => pin.scan(place, query.after.as_deref(), PAGE_LIMIT)?,
        false => pin.get(place, &query.keys, PAGE_LIMIT)?,
    };
    let lengths = page.records.iter().map(|it| 4 + it.encoded_len());
    let mut records = Vec::with_capacity(lengths.sum());
    for record in &page.records {
        records.put_u32_le(record.encoded_len() as u32);
        record.encode(&mut records);
    }
    Ok(PinAnswer {
        records: records.into(),
        end: page.end,
        settled: pin.ledger().partition(query.partition).settled,
    })
}

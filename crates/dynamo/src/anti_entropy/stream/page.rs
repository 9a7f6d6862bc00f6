//! A page that has arrived: checking it, and choosing the way of each record into the store.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_protocol::pass::Position;
use mds_storage::IndexRow;
use mds_storage::store::{Prepare, SettledRecords, StoredRecord};
use mds_types::database::database_of;
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::slot::partition_of;
use mds_types::{Epoch, Hlc, PartitionId};

use crate::anti_entropy::exchange::row_of;
use crate::anti_entropy::serve::version;
use crate::wire::StreamReply;

#[derive(Debug)]
pub(super) struct Page {
    pub(super) records: Vec<StoredRecord>,
    pub(super) plain_bytes: usize,
    pub(super) end: Position,
    /// The Paxos round that all records belong to, if it is not known to be decided.
    pub(super) round: Option<Prepare>,
    /// Index rows to keep once the records are there.
    pub(super) superseded: Vec<(Epoch, IndexRow)>,
}

impl Page {
    /// The page that begins at `from`. `None` if the reply is malformed.
    pub(super) fn decode(
        reply: &StreamReply,
        partition: PartitionId,
        partition_count: u16,
        from: &Position,
    ) -> Option<Page> {
        let mut records = Vec::with_capacity(reply.records.len());
        for bytes in &reply.records {
            records.push(StoredRecord::decode(bytes.clone()).ok()?);
        }
        let keys = || records.iter().map(|record| &record.header().key);
        let end = if reply.more {
            // A slice would keep the whole page in memory.
            Position::After(Bytes::copy_from_slice(
                reply.up_to.as_ref().or(keys().next_back())?,
            ))
        } else {
            Position::End
        };
        let position = |key: &Bytes| Position::After(key.clone());
        let has_right_keys = match &reply.undecided {
            Some(round) => {
                round.keys.is_sorted()
                    && !records.is_empty()
                    && keys().all(|key| round.keys.binary_search(key).is_ok())
            }
            None => {
                keys().is_sorted_by(|a, b| a < b)
                    && keys().next().is_none_or(|first| *from < position(first))
                    && keys().next_back().is_none_or(|last| position(last) <= end)
                    && keys().all(|key| partition_of(key, partition_count) == partition)
            }
        };
        let plain_bytes = records.iter().map(StoredRecord::plain_len).sum();
        if !has_right_keys || end <= *from || plain_bytes > FRAME_BYTES_MAX {
            return None;
        }
        let superseded = reply.superseded.iter().map(|of_epoch| {
            let row = row_of(partition, of_epoch.row.clone()?)?;
            Some((Epoch(of_epoch.epoch), row))
        });
        Some(Page {
            records,
            plain_bytes,
            end,
            round: reply.undecided.as_ref().map(|round| Prepare {
                keys: round.keys.clone(),
                ballot: version(round.hlc, round.node),
                epoch: Epoch(round.epoch),
                wants_lineage: false,
                is_cleanup: false,
            }),
            superseded: superseded.collect::<Option<_>>()?,
        })
    }

    /// Takes out the records for direct ingestion, unless they have less than `bytes_min`. The
    /// newest record of each database stays, so that the WAL and the clock check see it.
    pub(super) fn take_settled(
        &mut self,
        watermark: Epoch,
        floor: Hlc,
        bytes_min: usize,
    ) -> Vec<StoredRecord> {
        let is_settled =
            |record: &StoredRecord| SettledRecords::admits(watermark, floor, record.header());
        let settled = self.records.iter().filter(|record| is_settled(record));
        if self.round.is_some() || settled.map(StoredRecord::plain_len).sum::<usize>() < bytes_min {
            return Vec::new();
        }
        let mut newest = BTreeMap::new();
        for (index, header) in self.records.iter().map(StoredRecord::header).enumerate() {
            let this = (header.version, index);
            let greatest = newest.entry(database_of(&header.key)).or_insert(this);
            *greatest = this.max(*greatest);
        }
        let mut settled = Vec::with_capacity(self.records.len());
        for (index, record) in std::mem::take(&mut self.records).into_iter().enumerate() {
            if is_settled(&record) && newest.values().all(|(_, kept)| *kept != index) {
                settled.push(record);
            } else {
                self.records.push(record);
            }
        }
        settled
    }
}

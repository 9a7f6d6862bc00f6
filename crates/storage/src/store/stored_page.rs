//! Reading a partition for a copy: in key order, and without expanding compressed values.
//!
//! **Invariants**
//!
//! 1. A page has the records that [`StoreReader::scan_page`] would show. It is no snapshot.
//! 2. Its limit counts plain bytes, so its receiver can expand it. It has one record at least,
//!    unless it is the last.
//! 3. A page ends before a damaged record. Only the page that would begin with it fails.

use bytes::Bytes;
use mds_types::{DecodeError, PartitionId, Record};

use super::scan::range_up_to;
use super::{StoreError, StoreReader};
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_range};
use crate::stored;
use crate::table::Entry;

/// The entries that a step takes from the memtables. Those beyond the page's end are wasted.
const STEP_ENTRIES: usize = 128;

/// A record in its [stored form](crate::stored).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredRecord {
    header: Record,
    bytes: Bytes,
}

impl StoredRecord {
    /// Reads the header of a stored record.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode(bytes: Bytes) -> Result<StoredRecord, DecodeError> {
        let header = stored::decode_header(bytes.clone())?;
        Ok(StoredRecord { header, bytes })
    }

    /// A record without compression.
    pub fn plain(record: Record) -> StoredRecord {
        let mut bytes = Vec::with_capacity(record.encoded_len());
        record.encode(&mut bytes);
        StoredRecord {
            header: record,
            bytes: bytes.into(),
        }
    }

    /// The record, whose value is empty if it is compressed.
    pub fn header(&self) -> &Record {
        &self.header
    }

    /// The stored form.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The stored form.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The length of the plain form.
    pub fn plain_len(&self) -> usize {
        stored::plain_len(&self.bytes)
    }

    /// The record with its value.
    ///
    /// # Errors
    /// If the compressed value is malformed.
    pub fn into_record(self) -> Result<Record, DecodeError> {
        if stored::is_compressed(&self.bytes) {
            stored::decode(self.bytes)
        } else {
            Ok(self.header)
        }
    }
}

/// Consecutive records of a partition.
#[derive(Debug, Default)]
pub struct StoredPage {
    /// In key order, tombstones included.
    pub records: Vec<StoredRecord>,
    /// Whether further records may follow.
    pub more: bool,
}

/// A page that is being filled.
struct Filling {
    page: StoredPage,
    records_max: usize,
    bytes_left: usize,
}

impl Filling {
    /// Once a record has not fitted, no later one is added.
    fn push(&mut self, record: StoredRecord) {
        let page = &mut self.page;
        let fits = page.records.len() < self.records_max && record.plain_len() <= self.bytes_left;
        page.more |= !fits && !page.records.is_empty();
        if !page.more {
            self.bytes_left = self.bytes_left.saturating_sub(record.plain_len());
            page.records.push(record);
            // The next record may be as large, and would be read in vain.
            page.more = self.bytes_left == 0;
        }
    }
}

impl StoreReader {
    /// The first records of a partition behind the key `after`.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn stored_page(
        &self,
        partition: PartitionId,
        mut after: Option<Bytes>,
        records_max: usize,
        bytes_max: usize,
    ) -> Result<StoredPage, StoreError> {
        let mut filling = Filling {
            page: StoredPage::default(),
            records_max,
            bytes_left: bytes_max,
        };
        while !filling.page.more {
            match self.fill(&mut filling, partition, after.as_deref()) {
                Ok(None) => break,
                Ok(horizon) => after = horizon,
                Err(error) if error.is_damage() && !filling.page.records.is_empty() => {
                    filling.page.more = true;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(filling.page)
    }

    /// Merges the next entries of the memtables with the engine. Returns the last of their keys,
    /// unless the memtables have no more.
    fn fill(
        &self,
        filling: &mut Filling,
        partition: PartitionId,
        after: Option<&[u8]>,
    ) -> Result<Option<Bytes>, StoreError> {
        let shared = &*self.shared;
        shared.check_sound()?;
        let tables = self.table_part(partition, after, STEP_ENTRIES, filling.bytes_left);
        let (from, to) = range_up_to(partition, after, tables.horizon.as_deref());
        let mut entries = tables.newest.into_values().peekable();
        let push_entry = |filling: &mut Filling, entry: Entry| {
            if !entry.gone {
                filling.push(StoredRecord {
                    header: shared.decode(&entry)?,
                    bytes: entry.encoded,
                });
            }
            Ok::<(), StoreError>(())
        };
        let mut push_up_to = |filling: &mut Filling, key: &[u8], bytes: Bytes| {
            while let Some(entry) = entries.next_if(|entry| entry.key() < key) {
                push_entry(filling, entry)?;
            }
            if let Some(newer) = entries.next_if(|entry| entry.key() == key) {
                return push_entry(filling, newer);
            }
            let header = shared.decode_header(key, bytes.clone())?;
            filling.push(StoredRecord { header, bytes });
            Ok(())
        };
        let mut pushed = Ok(());
        let visited = shared
            .readable_engine()?
            .visit(&from, &to, &mut |key, bytes| {
                let key = key.get(ENGINE_KEY_PREFIX_BYTES..).unwrap_or_default();
                pushed = push_up_to(filling, key, bytes);
                pushed.is_ok() && !filling.page.more
            });
        shared.noting_damage(Some(partition), visited)?;
        pushed?;
        entries.try_for_each(|entry| push_entry(filling, entry))?;
        Ok(tables.horizon)
    }

    /// A record of this store without compression.
    ///
    /// # Errors
    /// If its value is damaged.
    pub fn expand(&self, record: StoredRecord) -> Result<StoredRecord, StoreError> {
        if !stored::is_compressed(&record.bytes) {
            return Ok(record);
        }
        let plain = self
            .shared
            .decode_engine(&record.header.key, record.bytes)?;
        Ok(StoredRecord::plain(plain))
    }

    /// An estimate of the stored size of a partition behind the key `after`, if the engine has
    /// one. It leaves out the memtables, and reads no file.
    pub fn stored_bytes(&self, partition: PartitionId, after: Option<&[u8]>) -> Option<u64> {
        let (from, to) = engine_range(partition, Keyspace::Eventual, after);
        self.shared.engine.range_bytes(&from, &to)
    }
}

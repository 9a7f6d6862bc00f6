//! Estimates how many bytes a backup has to read.
//!
//! A node knows only the size of its store, in which values may be compressed. So the backup
//! compresses a sample of its records as the store does, and scales that size.

use mds_types::record::HEADER_BYTES;

use mds_transfer::cut::Source;

/// One record in so many is sampled.
const SAMPLE_EVERY: u64 = 128;

pub(super) struct Estimate {
    store_bytes: u64,
    records: u64,
    /// The length of the keys and values of the sample, and their size in a store.
    plain_bytes: usize,
    stored_bytes: usize,
}

impl Estimate {
    pub(super) fn of(source: &Source) -> Estimate {
        Estimate {
            store_bytes: source.bytes_estimate,
            records: 0,
            plain_bytes: 1,
            stored_bytes: 1,
        }
    }

    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.records += 1;
        if !self.records.is_multiple_of(SAMPLE_EVERY) {
            return;
        }
        let value_bytes = value.len().min(lz4_flex::block::compress(value).len());
        self.plain_bytes += key.len() + value.len();
        // The engine has the key once more.
        self.stored_bytes += HEADER_BYTES + 2 * key.len() + value_bytes;
    }

    /// The length of all keys and values.
    pub(super) fn total_bytes(&self) -> u64 {
        (self.store_bytes as f64 * self.plain_bytes as f64 / self.stored_bytes as f64) as u64
    }
}

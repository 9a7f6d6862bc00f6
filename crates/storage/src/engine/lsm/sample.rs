//! A random sample of a table's entries, from which its garbage is estimated.
//!
//! The sizes of the levels do not show garbage: a short tombstone may hide a value of megabytes. So
//! each table keeps a few of its keys, drawn in proportion to the size of their values, and
//! compaction looks them up in the newer runs. This is priority sampling (Duffield, Lund and
//! Thorup).
//!
//! ```text
//! samples/CHECKSUM   format 1 | clean below 8 | 1 if it has kept hidden entries | checked below 8
//!                    | for each entry: bytes 8 | blob file + 1, or zero 8 | sequence number 8
//!                      | hidden at + 1, or zero 8 | key length 2 | key
//! ```

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::{Buf, BufMut};
use lsm_tree::{InternalValue, SeqNo, Table};
use mds_types::random::SplitMix64;

use super::blob::BlobRef;
use crate::engine::EngineError;

const FORMAT_1: [u8; 1] = [1];

/// The estimate's standard error is 9 % of one table at most, and 1 % of a hundred.
const ENTRIES: usize = 32;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Sample {
    /// No entry with a lower sequence number hides an entry of the table.
    pub(super) clean_below: SeqNo,
    /// Whether it was written with hidden entries, for a snapshot.
    pub(super) has_kept_hidden: bool,
    /// The sampled keys have been looked up among all entries with a lower sequence number.
    pub(super) checked_below: SeqNo,
    pub(super) entries: Vec<SampledEntry>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct SampledEntry {
    pub(super) key: Box<[u8]>,
    /// The size of the entries and values that it stands for.
    pub(super) bytes: u64,
    pub(super) blob_file: Option<u64>,
    /// Zero if all entries have that of their run.
    pub(super) seqno: SeqNo,
    /// The sequence number of a newer entry of the key, once one is known.
    pub(super) hidden_at: Option<SeqNo>,
}

impl Sample {
    /// Samples a table whose sample is lost, or which an earlier release has written.
    pub(super) fn scan(table: &Table) -> Result<Sample, EngineError> {
        let mut sampler = Sampler::new(table.id());
        let mut previous: Option<InternalValue> = None;
        for entry in table.scan()? {
            let entry = entry?;
            let newer = previous.filter(|previous| previous.key.user_key == entry.key.user_key);
            sampler.add(
                &entry,
                BlobRef::of(&entry)?,
                newer.map(|newer| newer.key.seqno),
            );
            previous = Some(entry);
        }
        Ok(sampler.finish(0))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = FORMAT_1.to_vec();
        out.put_u64_le(self.clean_below);
        out.put_u8(self.has_kept_hidden.into());
        out.put_u64_le(self.checked_below);
        for entry in &self.entries {
            out.put_u64_le(entry.bytes);
            out.put_u64_le(entry.blob_file.map_or(0, |number| number + 1));
            out.put_u64_le(entry.seqno);
            out.put_u64_le(entry.hidden_at.map_or(0, |seqno| seqno + 1));
            out.put_u16_le(entry.key.len() as u16);
            out.put_slice(&entry.key);
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Sample> {
        let mut fields = bytes.strip_prefix(&FORMAT_1)?;
        let mut sample = Sample {
            clean_below: fields.try_get_u64_le().ok()?,
            has_kept_hidden: fields.try_get_u8().ok()? != 0,
            checked_below: fields.try_get_u64_le().ok()?,
            entries: Vec::new(),
        };
        while !fields.is_empty() {
            let bytes = fields.try_get_u64_le().ok()?;
            let blob_file = fields.try_get_u64_le().ok()?.checked_sub(1);
            let seqno = fields.try_get_u64_le().ok()?;
            let hidden_at = fields.try_get_u64_le().ok()?.checked_sub(1);
            let key_bytes = usize::from(fields.try_get_u16_le().ok()?);
            let key = fields.split_off(..key_bytes)?.into();
            sample.entries.push(SampledEntry {
                key,
                bytes,
                blob_file,
                seqno,
                hidden_at,
            });
        }
        Some(sample)
    }
}

/// Draws a sample in one pass.
pub(super) struct Sampler {
    random: SplitMix64,
    /// The entries with the highest priorities.
    kept: BinaryHeap<Reverse<(u64, SampledEntry)>>,
    /// The highest priority of any other entry.
    threshold: u64,
    /// The lowest sequence number that hides one of the entries.
    first_hidden_at: SeqNo,
    /// The size of all entries and values.
    bytes: u64,
}

impl Sampler {
    pub(super) fn new(seed: u64) -> Sampler {
        Sampler {
            random: SplitMix64::new(seed),
            kept: BinaryHeap::new(),
            threshold: 0,
            first_hidden_at: SeqNo::MAX,
            bytes: 0,
        }
    }

    pub(super) fn add(
        &mut self,
        entry: &InternalValue,
        place: Option<BlobRef>,
        hidden_at: Option<SeqNo>,
    ) {
        self.first_hidden_at = self.first_hidden_at.min(hidden_at.unwrap_or(SeqNo::MAX));
        let key = &entry.key.user_key;
        let value_bytes = place.map_or(entry.value.len() as u64, |place| place.bytes.into());
        let bytes = key.len() as u64 + value_bytes;
        self.bytes += bytes;
        let uniform = self.random.draw() as f64 / u64::MAX as f64;
        let priority = (bytes as f64 / uniform) as u64;
        if priority <= self.threshold {
            return;
        }
        let entry = SampledEntry {
            key: key[..].into(),
            bytes,
            blob_file: place.map(|place| place.file),
            seqno: entry.key.seqno,
            hidden_at,
        };
        self.kept.push(Reverse((priority, entry)));
        if self.kept.len() > ENTRIES
            && let Some(Reverse((lowest, _))) = self.kept.pop()
        {
            self.threshold = lowest;
        }
    }

    /// The writer has compared the entries with all that have a lower sequence number.
    pub(super) fn finish(self, checked_below: SeqNo) -> Sample {
        let weigh = |Reverse((_, entry)): Reverse<(u64, SampledEntry)>| SampledEntry {
            bytes: entry.bytes.max(self.threshold),
            ..entry
        };
        let mut entries: Vec<SampledEntry> = self.kept.into_iter().map(weigh).collect();
        // The sum is known, so a table that is all garbage gets its exact size.
        let estimated: u128 = entries.iter().map(|entry| u128::from(entry.bytes)).sum();
        for entry in &mut entries {
            entry.bytes = (u128::from(entry.bytes) * u128::from(self.bytes) / estimated) as u64;
        }
        Sample {
            clean_below: checked_below.min(self.first_hidden_at),
            has_kept_hidden: self.first_hidden_at != SeqNo::MAX,
            checked_below,
            entries,
        }
    }
}

#[cfg(test)]
mod tests {
    use lsm_tree::ValueType;

    use super::*;

    #[test]
    fn a_few_large_values_among_many_small_ones_are_estimated_by_their_size() {
        let entry =
            |key, bytes| InternalValue::from_components(key, vec![0; bytes], 0, ValueType::Value);
        let small = entry("s", 99);
        let large = entry("l", 9_999);
        let mut estimate = 0;
        for seed in 0..100 {
            let mut sampler = Sampler::new(seed);
            for number in 0..2_000 {
                sampler.add(
                    if number % 100 == 0 { &large } else { &small },
                    None,
                    Some(3),
                );
            }
            let sample = sampler.finish(7);
            assert_eq!(Sample::decode(&sample.encode()).as_ref(), Some(&sample));
            let of_large = sample.entries.iter().filter(|entry| *entry.key == *b"l");
            estimate += of_large.map(|entry| entry.bytes).sum::<u64>();
        }
        assert!(estimate.abs_diff(20_000_000) < 1_000_000, "{estimate}");
    }
}

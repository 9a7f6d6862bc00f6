//! Keeps the layers of a partition few and mostly live, at a cost that follows its changes.
//!
//! **Invariants**
//!
//! 1. A merge reads and writes only increments, never the first layer. It keeps their deletions.
//! 2. A merged layer replaces its parts only once it is whole, and is stored before it is read. The
//!    content stays the same, so the partition's mark stays valid.
//! 3. Superseded bytes are dropped only once they are a third of the layers. That uploads at most
//!    twice as many as it drops.
//! 4. An intact partition is stored whole again only if a merge of all increments would not drop
//!    them at a lower cost. So keys that change all the time cause no upload of the others.

use std::ops::Range;

use mds_transfer::{Error, Result};

use super::{Layer, Purpose, Run, start_over};
use crate::format::layers::Layers;
use crate::format::manifest::{Partition, bytes_of};

/// The bytes of a partition's records.
#[derive(Clone, Copy)]
struct RecordBytes {
    live: u64,
    /// In all layers.
    layered: u64,
}

impl RecordBytes {
    fn of(partition: &Partition) -> RecordBytes {
        RecordBytes {
            live: partition.record_bytes,
            layered: partition.layered_bytes(),
        }
    }

    fn superseded(self) -> u64 {
        self.layered.saturating_sub(self.live)
    }

    /// Whether a third of the layers is superseded.
    fn is_worn(self) -> bool {
        self.superseded() > self.live / 2
    }

    /// Whether a merge is enough, and uploads less for each byte that it drops than a new start.
    fn prefers_merge(self, uploaded: u64, dropped: u64) -> bool {
        let merged = RecordBytes {
            layered: self.layered.saturating_sub(dropped),
            ..self
        };
        let merge_cost = u128::from(uploaded) * u128::from(self.superseded());
        let start_cost = u128::from(self.live) * u128::from(dropped);
        !merged.is_worn() && merge_cost < start_cost
    }
}

/// The increments that a partition may have. Partitions that change together get different limits,
/// up to a third above the least, so that their merges fall into different backups.
fn increments_max(partition: usize, least: usize) -> usize {
    least + partition % least.div_ceil(3)
}

/// The layers to merge, if there is no room for another increment: those neighbours whose sum is
/// the greatest multiple of their largest. A byte is rewritten less often, the more its layer grows
/// each time.
fn next_merge(layer_bytes: &[u64], increments_max: usize) -> Option<Range<usize>> {
    let count = layer_bytes.len();
    if count <= increments_max {
        return None;
    }
    let growth = |range: &Range<usize>| {
        let sizes = layer_bytes[range.clone()].iter().map(|bytes| *bytes as f64);
        sizes.clone().sum::<f64>() / sizes.fold(1.0, f64::max)
    };
    let ranges = (1..count).flat_map(|start| (start + 2..=count).map(move |end| start..end));
    ranges.max_by(|a, b| growth(a).total_cmp(&growth(b)))
}

impl Run<'_> {
    /// Makes room for another layer in the partitions that are left. It needs no snapshot, so none
    /// is held meanwhile.
    pub(super) fn make_room(&mut self) -> Result<()> {
        for number in self.todo.clone().into_iter().map(usize::from) {
            match self.shrink_layers(number) {
                Err(Error::Input(why) | Error::Archived(why)) => {
                    start_over(self.host, &mut self.manifest.partitions, number, &why);
                }
                other => other?,
            }
        }
        self.outbox.flush()
    }

    fn shrink_layers(&mut self, number: usize) -> Result<()> {
        let mut has_changed = RecordBytes::of(&self.manifest.partitions[number]).is_worn();
        if has_changed {
            self.drop_superseded(number)?;
        }
        let limit = increments_max(number, self.options.sizes.increments_max);
        loop {
            let layers = &self.manifest.partitions[number].layers;
            let layer_bytes = Vec::from_iter(layers.iter().map(|files| bytes_of(files)));
            let Some(range) = next_merge(&layer_bytes, limit) else {
                return Ok(());
            };
            if has_changed {
                self.outbox.flush()?;
            }
            self.merge(number, range)?;
            has_changed = true;
        }
    }

    /// Merges all increments, or forgets all layers. It decides by the keys of the increments.
    fn drop_superseded(&mut self, number: usize) -> Result<()> {
        let partition = self.manifest.partitions[number].clone();
        let increments = partition.layers.get(1..).unwrap_or_default();
        let files = increments.iter().flatten();
        let total = files.fold(0, |sum: u64, file| sum.saturating_add(file.record_bytes));
        let mut uploaded = 0;
        Layers::new(self.repository, increments).for_each_length(|length| {
            uploaded += length;
            self.keep_alive()?;
            self.host
                .progress("measuring increments", (uploaded, total), "bytes")
        })?;
        let dropped = total.saturating_sub(uploaded);
        if RecordBytes::of(&partition).prefers_merge(uploaded, dropped) {
            return self.merge(number, 1..partition.layers.len());
        }
        self.manifest.partitions[number] = Partition::default();
        Ok(())
    }

    fn merge(&mut self, number: usize, range: Range<usize>) -> Result<()> {
        let parts = self.manifest.partitions[number].layers[range.clone()].to_vec();
        let total = parts.iter().map(|files| bytes_of(files)).sum();
        self.layer = Layer {
            partition: number,
            purpose: Purpose::Merge,
            ..Layer::default()
        };
        Layers::for_merge(self.repository, &parts).for_each_entry(|key, value| {
            self.write(key, value)?;
            self.keep_alive()?;
            self.host
                .progress("merging increments", (self.layer.bytes, total), "bytes")
        })?;
        self.end_file()?;
        let merged = std::mem::take(&mut self.layer.merged);
        self.manifest.partitions[number]
            .layers
            .splice(range, [merged]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::*;

    #[test]
    fn an_eighth_of_the_partitions_reaches_its_limit_at_a_time() {
        let limits = Vec::from_iter((0..256).map(|partition| increments_max(partition, 24)));
        for count in 24..32 {
            assert_eq!(limits.iter().filter(|limit| **limit == count).count(), 32);
        }
    }

    #[test]
    fn a_year_of_hourly_increments_is_rewritten_a_few_times() {
        for spread in [1, 4, 20] {
            let mut random = SplitMix64::new(spread);
            let mut layers = vec![0];
            let mut rewritten = 0;
            for _ in 0..365 * 24 {
                if let Some(range) = next_merge(&layers, 24) {
                    let merged: u64 = layers[range.clone()].iter().sum();
                    rewritten += merged;
                    layers.splice(range, [merged]);
                }
                layers.push(100 << random.below(spread));
                assert!(layers.len() <= 25 && layers[0] == 0);
            }
            let times = rewritten as f64 / layers.iter().sum::<u64>() as f64;
            assert!(times < 5.0, "spread {spread}: {times}");
        }
    }
}

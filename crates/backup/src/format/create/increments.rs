//! Keeps the layers of a partition few and mostly live, at a cost that follows its changes.
//!
//! **Invariants**
//!
//! 1. A merge reads and writes only increments, never the first layer. It keeps their deletions.
//! 2. A merged layer replaces its parts only once it is stored. The content stays the same, so the
//!    partition's mark stays valid.
//! 3. An intact partition is stored whole again only after a third of its bytes were superseded.
//!    That uploads at most twice those bytes.

use std::ops::Range;

use mds_transfer::{Error, Result};

use super::{Layer, Purpose, Run, start_over};
use crate::format::layers::Layers;
use crate::format::manifest::{Partition, bytes_of};

/// Whether a third of a partition's layers is superseded.
fn is_worn(partition: &Partition) -> bool {
    let live = partition.record_bytes;
    partition.layered_bytes() > live.saturating_add(live / 2)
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
    /// Makes room for another layer. It needs no snapshot, so none is held meanwhile.
    pub(super) fn make_room(&mut self, number: usize) -> Result<()> {
        loop {
            let partition = &mut self.manifest.partitions[number];
            if is_worn(partition) {
                *partition = Partition::default();
            }
            let layer_bytes = Vec::from_iter(partition.layers.iter().map(|files| bytes_of(files)));
            let Some(range) = next_merge(&layer_bytes, self.options.sizes.increments_max) else {
                return Ok(());
            };
            match self.merge(number, range) {
                Err(Error::Input(why) | Error::Archived(why)) => {
                    start_over(self.host, &mut self.manifest.partitions, number, &why);
                }
                other => other?,
            }
        }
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
        self.outbox.flush()?;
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

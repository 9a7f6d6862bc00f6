//! Reading old files back, so that a backup does not go on sharing a damaged one.
//!
//! Each run checks the files that have waited longest. Its share follows the time since the last
//! run, so all files are read once a week however often it runs.

use std::collections::BTreeMap;

use mds_transfer::Result;

use super::manifest::{DataFile, Partition};
use super::{Repository, data_file};

const ROUND_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// A run reads this many files or bytes at least.
const FILES_MIN: u64 = 8;
const BYTES_MIN: u64 = 4 * 1024 * 1024;

/// Checks a share of the files, and notes that in them. Returns a fault of each damaged partition.
pub(super) fn scrub(
    repository: &Repository<'_>,
    partitions: &mut [Partition],
    now_ms: u64,
    mut progress: impl FnMut((u64, u64)) -> Result<()>,
) -> Result<BTreeMap<usize, String>> {
    let last_ms = partitions
        .iter()
        .map(|it| it.taken_at_ms)
        .max()
        .unwrap_or(0);
    let share = now_ms.saturating_sub(last_ms) as f64 / ROUND_MS as f64;
    let mut files: Vec<(usize, &mut DataFile)> = Vec::new();
    for (number, partition) in partitions.iter_mut().enumerate() {
        files.extend(partition.layers.iter_mut().flatten().map(|it| (number, it)));
    }
    files.sort_by_key(|(_, file)| file.checked_at_ms);
    let (due, mut count, mut bytes) = (files.len() as f64 * share, 0, 0);
    files.retain(|(_, file)| {
        let is_chosen = (count as f64) < due || count < FILES_MIN && bytes < BYTES_MIN;
        (count, bytes) = (count + 1, bytes + file.bytes);
        is_chosen
    });
    let mut damaged = BTreeMap::new();
    data_file::check_each(repository, files.iter().map(|it| &*it.1), |at, fault| {
        damaged.extend(fault.map(|why| (files[at].0, why)));
        progress((at as u64, files.len() as u64))
    })?;
    files
        .into_iter()
        .for_each(|(_, file)| file.checked_at_ms = now_ms);
    Ok(damaged)
}

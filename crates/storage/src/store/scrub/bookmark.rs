//! How far the scrub has come in a large partition, so that it resumes there after a restart.
//!
//! The cell `runs/scrub-PARTITION` holds `format 1 | key`. It exists only in the middle of a walk
//! over the records. If it cannot be read or written, the walk begins again.

use bytes::Bytes;
use mds_disk::cell::DurableCell;
use mds_disk::{Disk, remove_durably};
use mds_types::PartitionId;

use crate::runs::SCRUB_BOOKMARKS;

const FORMAT_1: u8 = 1;

fn path(partition: PartitionId) -> String {
    format!("{SCRUB_BOOKMARKS}{}", partition.0)
}

/// The last key that an unfinished walk has checked.
pub(super) fn read(disk: &dyn Disk, partition: PartitionId) -> Option<Bytes> {
    let content = DurableCell::new(path(partition)).read(disk).ok()??;
    let key = content.strip_prefix(&[FORMAT_1])?;
    Some(Bytes::copy_from_slice(key))
}

pub(super) fn write(disk: &dyn Disk, partition: PartitionId, key: &[u8]) {
    let content = [&[FORMAT_1], key].concat();
    if let Err(error) = DurableCell::new(path(partition)).write(disk, &content) {
        tracing::warn!(%error, %partition, "cannot save the position of the scrub");
    }
}

pub(super) fn remove(disk: &dyn Disk, partition: PartitionId) {
    if let Err(error) = remove_durably(disk, &path(partition)) {
        tracing::warn!(%error, %partition, "cannot remove the saved position of the scrub");
    }
}

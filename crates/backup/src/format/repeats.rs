//! Recognises the listed changes that a backup has already.
//!
//! After a flush or a restart, a replica lists a whole WAL segment, with the keys from before the
//! last backup. In a small database those may be all keys. Records that are older than that backup
//! are therefore looked up in it, once they are enough to pay for reading its keys.
//!
//! **Invariant**: a record is left out only if the backup has an equal one. Timestamps decide only
//! whether to look.

use mds_types::Record;

use super::data_file::Summary;
use super::layers::Layers;
use super::manifest::Partition;

/// Fetching the keys of a file is worth this many uploaded bytes, plus this part of their length.
const REQUEST_BYTES: u64 = 16 * 1024;
const KEY_BYTES_PART: u64 = 4;

pub(super) struct Repeats {
    backed_up_ms: u64,
    /// The bytes of older records that pass before lookups begin. `None` if there are no lookups.
    unchecked_bytes: Option<u64>,
}

impl Repeats {
    /// The state of a chain has no layers, so a delta never waits for a lookup.
    pub(super) fn of(state: &Partition) -> Repeats {
        let costs = state
            .files()
            .map(|file| REQUEST_BYTES + file.values_at / KEY_BYTES_PART);
        Repeats {
            backed_up_ms: state.taken_at_ms,
            unchecked_bytes: costs.reduce(u64::saturating_add),
        }
    }

    pub(super) fn has(&mut self, record: &Record, base: &mut Layers<'_>) -> bool {
        let is_older = record.version.hlc.physical_us() / 1_000 <= self.backed_up_ms;
        let Some(left) = self.unchecked_bytes.as_mut().filter(|_| is_older) else {
            return false;
        };
        *left = left.saturating_sub(record.encoded_len() as u64);
        if *left > 0 {
            return false;
        }
        let Ok(stored) = base.find_summary(&record.key) else {
            // An increment does not depend on reading its base. Damage is left to the scrub.
            self.unchecked_bytes = None;
            return false;
        };
        stored == Summary::of(record)
    }
}

//! Stops commands whose working memory does not fit below the memory limit of the node.
//!
//! Decoded elements and their replies can take twenty times the size of their pages, and a short
//! command can create a long value. So the memory is measured while commands run.
//!
//! **Invariants**
//!
//! 1. Commands that touch less than [`MEASURE_EVERY_BYTES`] are never stopped.
//! 2. Commands use at most half of the memory that was free at their first measurement. The other
//!    half is for their replies and results. A script counts what it writes, so it has to leave
//!    only a quarter and that much.
//! 3. A command reserves what it builds from elements that it has read already, because no further
//!    page would measure that.

use std::sync::Arc;

use crate::btree::PageFeed;
use crate::{Refusal, Reply};

/// The reply to a command that is refused for lack of memory.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed: it needs more memory than is free below \
    'memory_max'. Retry later, handle less data at once, or raise the limit";

/// The bytes of pages and values between two measurements.
const MEASURE_EVERY_BYTES: usize = 64 * 1024;

/// The memory of a string in a reply besides its bytes, with what the command needs to find it.
const REPLY_STRING_BYTES: usize = size_of::<Reply>() + 32;

/// Measures how many bytes commands may still allocate.
pub type FreeMemory = Arc<dyn Fn() -> usize + Send + Sync>;

/// The memory that the commands on one working set may use.
#[derive(Default)]
pub(crate) struct Headroom {
    /// `None` if there is no limit.
    pub(crate) free: Option<FreeMemory>,
    unmeasured_bytes: usize,
    /// What was free at the first measurement.
    first_free: Option<usize>,
    /// The size of the results, once a script has written.
    pub(crate) script_result_bytes: Option<usize>,
    pub(crate) is_exhausted: bool,
}

impl Headroom {
    /// Notes that commands have decoded or written this much.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.measure(bytes, 0);
    }

    /// Whether commands may allocate this much more.
    pub(crate) fn reserve(&mut self, bytes: usize) -> bool {
        self.measure(bytes, bytes);
        !self.is_exhausted
    }

    /// What commands may still allocate before they are stopped.
    pub(crate) fn spare_bytes(&mut self) -> usize {
        let Some(free) = &self.free else {
            return usize::MAX;
        };
        let free = free();
        free.saturating_sub(self.floor(free))
    }

    /// What has to stay free.
    fn floor(&mut self, free: usize) -> usize {
        let half = *self.first_free.get_or_insert(free) / 2;
        self.script_result_bytes
            .map_or(half, |bytes| half.min(half / 2 + bytes))
    }

    fn measure(&mut self, bytes: usize, unallocated_bytes: usize) {
        let Some(free) = &self.free else { return };
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_add(bytes);
        if self.unmeasured_bytes >= MEASURE_EVERY_BYTES {
            self.unmeasured_bytes = 0;
            let free = free();
            let floor = self.floor(free);
            self.is_exhausted |= free.saturating_sub(unallocated_bytes) <= floor;
        }
    }
}

impl PageFeed {
    /// Refuses a command before it collects so many strings, of so many bytes together.
    pub(crate) fn reserve_reply(&self, strings: usize, bytes: usize) -> Result<(), Refusal> {
        let all = strings.saturating_mul(REPLY_STRING_BYTES);
        if self.reserve(all.saturating_add(bytes)) {
            Ok(())
        } else {
            Err(OUT_OF_MEMORY.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use bytes::Bytes;
    use mds_types::Version;

    use super::*;
    use crate::{Found, PageCache, Sizes, WorkingSet};

    #[test]
    fn a_read_of_many_pages_stops_when_half_of_the_free_memory_is_used() {
        let words = |text: &str| -> Vec<Bytes> {
            let words = text.split(' ');
            words.map(|word| word.to_owned().into()).collect()
        };
        let mut db = WorkingSet::new(0, 1 << 24, 1);
        db.set_trees(Version::default(), Sizes::default());
        let elements = format!(" {}", "e".repeat(1_000)).repeat(1_000);
        db.run(&words(&format!("RPUSH k{elements}"))).unwrap();
        let stored: Vec<_> = db.into_results().collect();
        // 1 MB of pages makes 15 measurements, each of which finds one unit less.
        const UNIT: usize = 200_000;
        for (free, command, is_stopped) in [
            (100, "LRANGE k 0 -1", false),
            (20, "LRANGE k 0 -1", true),
            (0, "LRANGE k 0 9", false),
        ] {
            let mut db = WorkingSet::new(0, 1 << 24, 1);
            for (key, stored) in stored.clone() {
                let found = stored.map(|stored| Found {
                    body: stored.body,
                    expires_at_ms: None,
                    version: None,
                });
                db.place(key, found);
            }
            let free = AtomicUsize::new(free);
            let free = Arc::new(move || free.fetch_sub(1, Relaxed) * UNIT);
            db.limit_memory(&PageCache::new(1 << 20).with_free_memory(free));
            let reply = db.run(&words(command));
            assert_eq!(db.is_out_of_memory(), is_stopped, "{command}");
            assert!(is_stopped || reply.is_ok());
        }
    }

    #[test]
    fn a_script_leaves_a_quarter_of_the_free_memory_and_room_for_its_results() {
        for (script_result_bytes, spare) in [(None, 500), (Some(100), 650), (Some(900), 500)] {
            let mut headroom = Headroom {
                free: Some(Arc::new(|| 1_000)),
                script_result_bytes,
                ..Headroom::default()
            };
            assert_eq!(headroom.spare_bytes(), spare);
        }
    }
}

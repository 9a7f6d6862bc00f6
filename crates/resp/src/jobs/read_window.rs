//! How many pages a command reads at a time, or how many keys if it keeps none of their values.
//!
//! A replica answers a read with the whole record, and the size is not known before. So the window
//! starts small, grows with each short value, and shrinks at once for a long one.

use super::GATHER_IN_FLIGHT_MAX;

/// The values that are expected to be in flight for one command, at most.
const BYTES_MAX: usize = 8 * 1024 * 1024;

pub(super) const READS_AT_FIRST: usize = 16;

/// So the window is open after the first round trip if all values are short.
const READS_PER_ANSWER: usize = 15;

#[derive(Clone, Copy, Debug)]
pub(super) struct ReadWindow {
    reads: usize,
    longest_bytes: usize,
}

impl Default for ReadWindow {
    fn default() -> ReadWindow {
        ReadWindow {
            reads: READS_AT_FIRST,
            longest_bytes: 1,
        }
    }
}

impl ReadWindow {
    /// A read has found a value of this size.
    pub(super) fn note(&mut self, bytes: usize) {
        self.longest_bytes = self.longest_bytes.max(bytes);
        let most = (BYTES_MAX / self.longest_bytes).clamp(1, GATHER_IN_FLIGHT_MAX as usize);
        self.reads = most.min(self.reads + READS_PER_ANSWER);
    }

    pub(super) fn reads(self) -> usize {
        self.reads
    }
}

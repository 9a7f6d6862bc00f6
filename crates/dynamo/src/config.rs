//! The settings of the store.

use std::time::Duration;

use mds_types::limits::{CLOCK_SKEW_US_MAX, VALUE_BYTES_MAX};

use crate::api::RequestError;
use crate::memory::{Budget, Memory};

/// Queues may take one part in so many of a request's timeout.
const LATENCY_TARGET_PARTS: u64 = 6;

/// Everything is scrubbed once a day.
const SCRUB_INTERVAL_MS: u64 = 24 * 60 * 60 * 1_000;

/// So that a hundred million records take an hour and a half.
const SCRUB_ROWS_PER_S: u32 = 20_000;

/// The default time of a request. A shorter setting asks for quick failure, and is never extended.
const REQUEST_TIMEOUT_MS: u32 = 2_000;

/// A request has at least so many round trips to the farthest member: enough to be forwarded, and
/// for a Paxos round that has to be repeated.
const REQUEST_ROUND_TRIPS: u32 = 8;

/// Distance extends the time of a request up to this.
const DISTANT_TIMEOUT_MS_MAX: u32 = 5_000;

/// It does so in steps of this, so that the time does not change with each measurement.
const DISTANT_TIMEOUT_STEP_MS: u32 = 500;

/// The rate and the sizes of copies. Only tests change the sizes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyConfig {
    /// The most bytes of records that copies and repairs bring to this node in a second.
    pub bytes_per_s: u64,
    /// The size of a page on a thin link. On a fast one, pages are up to four times as large.
    pub page_bytes: usize,
    /// A pass records its position after so many pages.
    pub checkpoint_pages: u32,
    /// A run for direct ingestion has at most so many pages.
    pub run_pages: u32,
}

impl Default for CopyConfig {
    fn default() -> Self {
        CopyConfig {
            bytes_per_s: 64 * 1024 * 1024,
            page_bytes: 128 * 1024,
            checkpoint_pages: 64,
            run_pages: 256,
        }
    }
}

/// The settings of a [`Core`](crate::Core).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoreConfig {
    /// How long a request may take unless it says otherwise.
    pub request_timeout_ms: u32,
    /// The distance of the farthest member. It is no setting: the core keeps it up to date.
    pub farthest: Duration,
    /// Round trips up to this are recorded as zero. It is for a network that is slowed down on
    /// purpose, and still stands for one data centre.
    pub ignored_round_trip: Duration,
    /// A read asks a further replica after this long at the least. The latency of recent reads
    /// decides, up to `hedge_us_max`.
    pub hedge_us_min: u64,
    /// A read asks a further replica after this long at the most.
    pub hedge_us_max: u64,
    /// Operations in flight; further requests are refused as overloaded.
    pub pending_max: usize,
    /// Bytes of records among them; further writes are refused as overloaded.
    pub pending_bytes_max: usize,
    /// Largest value accepted.
    pub value_bytes_max: usize,
    /// Largest distance of a stamp into the future.
    pub clock_skew_us_max: u64,
    /// All that is here is read and compared with the other replicas this often; 0: never.
    pub scrub_interval_ms: u64,
    /// At this rate at most, records and index rows in a second.
    pub scrub_rows_per_s: u32,
    /// The rate and the sizes of copies.
    pub copies: CopyConfig,
    /// The memory limit.
    pub memory: Memory,
    /// Without Paxos, this node treats its clients' reads and writes as those with weak quorums:
    /// the last write wins. It still serves the rounds of other nodes, so members may differ in it.
    pub has_paxos: bool,
}

impl CoreConfig {
    /// A full [window](crate::net::window) should be acknowledged within this time.
    #[inline]
    pub fn latency_target_ns(&self) -> u64 {
        self.timeout_ns(None) / LATENCY_TARGET_PARTS + 2 * self.farthest.as_nanos() as u64
    }

    /// The time of a request: `timeout_ms` if its client has chosen one, else the default.
    #[inline]
    pub fn timeout_ns(&self, timeout_ms: Option<u32>) -> u64 {
        u64::from(timeout_ms.unwrap_or(self.default_timeout_ms()).max(1)) * 1_000_000
    }

    /// The time of a request whose client has chosen none: the setting, or more in a cluster of
    /// distant nodes.
    #[inline]
    pub fn default_timeout_ms(&self) -> u32 {
        if self.farthest.is_zero() || self.request_timeout_ms < REQUEST_TIMEOUT_MS {
            return self.request_timeout_ms;
        }
        let needed = self.farthest.saturating_mul(REQUEST_ROUND_TRIPS);
        let needed_ms = needed.as_millis().min(DISTANT_TIMEOUT_MS_MAX.into()) as u32;
        (needed_ms.next_multiple_of(DISTANT_TIMEOUT_STEP_MS)).max(self.request_timeout_ms)
    }

    /// Refuses a value of so many bytes if it is too long.
    #[inline]
    pub(crate) fn check_value(&self, bytes: usize) -> Result<(), RequestError> {
        let (what, limit) = ("value", self.value_bytes_max);
        match bytes > limit {
            true => Err(RequestError::TooLarge { what, bytes, limit }),
            false => Ok(()),
        }
    }

    /// The refusal of a request that would exceed `pending_bytes_max`. It names the memory limit if
    /// that is what has set the bound.
    pub fn too_many_bytes(&self) -> RequestError {
        let derived = self.memory.budget().pending;
        if self.pending_bytes_max == derived && derived < Budget::default().pending {
            self.memory.count_refusal();
            return RequestError::OutOfMemory;
        }
        RequestError::Overloaded("too many bytes in flight")
    }
}

impl Default for CoreConfig {
    fn default() -> Self {
        CoreConfig {
            request_timeout_ms: REQUEST_TIMEOUT_MS,
            farthest: Duration::ZERO,
            ignored_round_trip: Duration::ZERO,
            hedge_us_min: 1_000,
            hedge_us_max: 50_000,
            pending_max: 64 * 1024,
            pending_bytes_max: Budget::default().pending,
            value_bytes_max: VALUE_BYTES_MAX,
            clock_skew_us_max: CLOCK_SKEW_US_MAX,
            scrub_interval_ms: SCRUB_INTERVAL_MS,
            scrub_rows_per_s: SCRUB_ROWS_PER_S,
            copies: CopyConfig::default(),
            has_paxos: true,
            memory: Memory::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_extends_a_timeout_unless_a_short_one_was_chosen() {
        let config = |request_timeout_ms, farthest_ms| CoreConfig {
            request_timeout_ms,
            farthest: Duration::from_millis(farthest_ms),
            ..CoreConfig::default()
        };
        for (setting_ms, farthest_ms, expected_ms) in [
            (2_000, 0, 2_000),
            (2_000, 220, 2_000),
            (2_000, 400, 3_500),
            (2_000, 1_000, 5_000),
            (9_000, 400, 9_000),
            (300, 400, 300),
        ] {
            let timeout_ms = config(setting_ms, farthest_ms).default_timeout_ms();
            assert_eq!(timeout_ms, expected_ms);
        }
        assert_eq!(config(2_000, 400).timeout_ns(Some(7)), 7_000_000);
    }
}

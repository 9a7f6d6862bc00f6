//! Whether a node's compaction keeps up: [`BacklogTrend`].
//!
//! Garbage and debt rise and fall on a healthy node, so neither a high reading nor a rise means
//! anything alone. What counts is their *floor*, the least reading of each window. A saw-tooth has
//! a level floor, a mass deletion lifts it once, and a bulk load lifts the limits with it.

use serde::{Deserialize, Serialize};

/// The time over which a floor is taken.
const WINDOW_MS: u64 = 5 * 60_000;

/// A size keeps growing once its floor has risen so often, which takes at least half an hour.
const RISES_MIN: u32 = 5;

/// A floor has risen if it is this far above the last one that counted. Slower growth adds up.
const RISE_PERCENT: u64 = 2;

/// Compaction is catching up if a floor is this far below the last one that counted.
const FALL_PERCENT: u64 = 10;

/// Garbage up to this part of the engine's size is normal.
const GARBAGE_PERCENT_MAX: u64 = 50;

/// Debt up to this part of the engine's size is normal.
const DEBT_PERCENT_MAX: u64 = 25;

/// So much of either is normal however small the store is.
const NEGLIGIBLE_BYTES: u64 = 4 << 20;

/// A stall needs attention after this time.
const STALL_MS_MAX: u64 = 60_000;

/// A storage engine at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BacklogReading {
    /// The size of its current files.
    pub engine_bytes: u64,
    /// Overwritten and deleted values in these files.
    pub garbage_bytes: u64,
    /// What compaction has to merge or move before it can rest.
    pub debt_bytes: u64,
    /// Whether compaction cannot go on.
    pub is_stalled: bool,
}

/// What needs attention in a node's compaction. The default is nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CompactionReport {
    /// The garbage, if it keeps growing.
    pub growing_garbage_bytes: Option<u64>,
    /// The compaction debt, if it keeps growing.
    pub growing_debt_bytes: Option<u64>,
    /// Whether compaction has been stalled for a minute.
    pub has_lasting_stall: bool,
}

impl CompactionReport {
    /// Whether the garbage or the debt keeps growing.
    pub fn is_behind(&self) -> bool {
        self.growing_garbage_bytes.is_some() || self.growing_debt_bytes.is_some()
    }
}

/// Follows the readings of one engine. It needs one every few seconds.
#[derive(Debug, Default)]
pub struct BacklogTrend {
    garbage: Growth,
    debt: Growth,
    stalled_since_ms: Option<u64>,
}

impl BacklogTrend {
    /// Takes a reading, at a time of a monotonic clock.
    pub fn observe(&mut self, now_ms: u64, reading: BacklogReading) -> CompactionReport {
        let limit = |percent| percent_of(reading.engine_bytes, percent).max(NEGLIGIBLE_BYTES);
        self.garbage
            .observe(now_ms, reading.garbage_bytes, limit(GARBAGE_PERCENT_MAX));
        self.debt
            .observe(now_ms, reading.debt_bytes, limit(DEBT_PERCENT_MAX));
        let since_ms = self.stalled_since_ms.unwrap_or(now_ms);
        self.stalled_since_ms = reading.is_stalled.then_some(since_ms);
        let stalled_ms = now_ms.saturating_sub(since_ms);
        CompactionReport {
            growing_garbage_bytes: self.garbage.is_lasting().then_some(reading.garbage_bytes),
            growing_debt_bytes: self.debt.is_lasting().then_some(reading.debt_bytes),
            has_lasting_stall: reading.is_stalled && stalled_ms >= STALL_MS_MAX,
        }
    }
}

/// One size, since it was last within its limit.
#[derive(Debug, Default)]
struct Growth {
    window: Option<Window>,
    /// The floor at the last rise or fall.
    counted_floor: Option<u64>,
    /// Rises since the last fall. A level floor keeps them, because writes may come in bursts.
    rises: u32,
}

#[derive(Debug)]
struct Window {
    began_ms: u64,
    floor: u64,
}

impl Growth {
    fn observe(&mut self, now_ms: u64, bytes: u64, limit_bytes: u64) {
        if bytes <= limit_bytes {
            *self = Growth::default();
            return;
        }
        let window = self.window.get_or_insert(Window {
            began_ms: now_ms,
            floor: bytes,
        });
        window.floor = window.floor.min(bytes);
        if now_ms.saturating_sub(window.began_ms) >= WINDOW_MS {
            let floor = window.floor;
            self.window = None;
            self.compare(floor);
        }
    }

    fn compare(&mut self, floor: u64) {
        let counted = self.counted_floor.get_or_insert(floor);
        if floor > percent_of(*counted, 100 + RISE_PERCENT) {
            *counted = floor;
            self.rises += 1;
        } else if floor < percent_of(*counted, 100 - FALL_PERCENT) {
            *counted = floor;
            self.rises = 0;
        }
    }

    fn is_lasting(&self) -> bool {
        self.rises >= RISES_MIN
    }
}

fn percent_of(bytes: u64, percent: u64) -> u64 {
    (bytes / 100).saturating_mul(percent)
}

//! The bounds on space and memory.

use crate::disk::{KIB, MIB};
use crate::driver::{Driver, eventually};
use crate::heap;
use crate::model::Model;

/// The space of one version of the data, as a percentage of its records' size.
const SPACE_PERCENT_MAX: u64 = 175;

/// It includes the model and the pools of values. A full sweep writes many times as much.
const HEAP_BYTES_MAX: u64 = 16 * MIB;

impl Driver {
    /// Waits until compaction has nothing to do. Bounds that are checked then do not depend on how
    /// much CPU time its thread gets.
    pub(crate) fn await_compaction(&self) {
        eventually(|| {
            let backlog = self.engine().compaction().backlog();
            // The conversion waits for a pin, instead of making a second copy of its blob files.
            let is_converting =
                self.is_upgraded() && self.pins.is_empty() && backlog.unconverted_bytes > 0;
            if backlog.debt_bytes > 0 || is_converting || self.engine().compaction().is_compacting()
            {
                return Err(format!("compaction does not rest: {backlog:?}"));
            }
            Ok(())
        });
    }

    /// The store may keep the current version of the data, and one for each pin.
    pub(crate) fn check_space(&self) -> Result<(), String> {
        // The WAL, the epoch index, and the runs that are too few to be merged.
        let fixed_bytes = 512 * KIB + 4 * self.segment_bytes;
        let share = |model: &Model| model.bytes() * SPACE_PERCENT_MAX / 100;
        let pinned: u64 = self.pins.iter().map(|(_, model)| share(model)).sum();
        let allowed = fixed_bytes + share(&self.model) + pinned;
        let used = self.disk.used_bytes();
        if used <= allowed {
            return Ok(());
        }
        Err(format!(
            "{} KiB of records take {} KiB of disk; with {} pins the bound is {} KiB: {:?}",
            self.model.bytes() / KIB,
            used / KIB,
            self.pins.len(),
            allowed / KIB,
            self.engine().compaction().backlog(),
        ))
    }
}

/// Checks the peak of all seeds so far, so that leaks add up.
pub(crate) fn check_memory() {
    let peak = heap::peak_bytes();
    println!("  the heap has peaked at {} KiB", peak / KIB);
    assert!(
        peak <= HEAP_BYTES_MAX,
        "the heap has passed {} KiB",
        HEAP_BYTES_MAX / KIB
    );
}

//! Compaction one step at a time, on the caller's thread and with the caller's clock.

use std::time::Instant;

use super::compaction::{CompactionStep, Compactor};
use super::{EngineError, LsmEngine};

/// It takes the place of the compaction thread.
pub struct ManualCompaction(Compactor);

impl LsmEngine {
    /// For an engine from [`LsmEngine::open_idle`]. Only one may work at a time. `on_step` hears of
    /// each step before it begins.
    ///
    /// # Errors
    /// If the engine is closed.
    pub fn manual_compaction(
        &self,
        on_step: impl Fn(CompactionStep) + Send + 'static,
    ) -> Result<ManualCompaction, EngineError> {
        let mut compactor = self.compactor()?;
        compactor.on_step = Box::new(on_step);
        Ok(ManualCompaction(compactor))
    }
}

impl ManualCompaction {
    /// Takes one step if any is due, or ends a sweep.
    ///
    /// # Errors
    /// If a write has failed.
    pub fn turn(&mut self, now: Instant) -> Result<(), EngineError> {
        self.0.turn(now).map(drop)
    }
}

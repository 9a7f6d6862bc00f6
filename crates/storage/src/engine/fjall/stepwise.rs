//! Merging all tables into the last level a few at a time, where there is no room for a copy.
//!
//! fjall takes no compaction strategy of ours, so this is made of its own. Its leveled strategy
//! merges a table with all tables beneath it, and one table of deletes may span every key. So the
//! upper levels, which are small, are first gathered and cut into narrow tables.
//!
//! **Invariant**: no table passes another on its way up or down, so newer pairs stay above older
//! ones after every step. A crash between two steps leaves an ordinary tree.

use std::sync::Arc;

use bytes::Bytes;
use fjall::AbstractTree;
use lsm_tree::compaction::{Leveled, MoveDown, PullDown};

use super::merge::{Abandoned, Merger};
use super::{EngineError, ingest, value_bytes};

/// The last of fjall's seven levels, and the one in which all others are gathered.
const LAST: u8 = 6;
const GATHERED: u8 = LAST - 1;

/// A step of the leveled strategy reads at most this many times its target size from the lower
/// level.
const STEP_TABLES_MAX: u64 = 50;

/// A narrow table spans one part in so many of what a step may write, if keys are spread evenly.
const NARROW_PARTS: u64 = 8;

/// A leveled strategy for which every level but the last is too large.
fn draining(table_bytes: u64) -> Leveled {
    let strategy = Leveled::default().with_l0_threshold(0);
    strategy.with_table_target_size(table_bytes.max(1))
}

impl Merger {
    /// Merges the upper levels into the last one, in steps that write about `budget` bytes at most.
    pub(super) fn merge_in_steps(&self, budget: u64) -> Result<Option<Abandoned>, EngineError> {
        match self.narrow_upper_levels(budget)? {
            // Upper levels that are too large for that are dense, so their tables are narrow.
            None | Some(Abandoned::NoRoom) => {}
            abandoned => return Ok(abandoned),
        }
        let table_bytes = self.companion.reserve().table_bytes();
        self.settle(draining(
            (budget / STEP_TABLES_MAX).clamp(table_bytes / 8, table_bytes),
        ))
    }

    fn level_bytes(&self, level: u8) -> u64 {
        let version = self.records.tree.current_version();
        version.level(level.into()).map_or(0, |level| level.size())
    }

    fn narrow_upper_levels(&self, budget: u64) -> Result<Option<Abandoned>, EngineError> {
        let tree = &self.records.tree;
        for level in (0..GATHERED).rev() {
            if self.level_bytes(level) == 0 {
                continue;
            }
            let down = Arc::new(PullDown(level, GATHERED));
            if let Some(why) = self.merge(|below| tree.compact(down, below))? {
                return Ok(Some(why));
            }
            self.forget_earlier_versions()?;
        }
        let (upper, last) = (self.level_bytes(GATHERED), self.level_bytes(LAST));
        if last == 0 || !self.lift_gathered()? {
            return Ok(None);
        }
        let narrow = u128::from(upper) * u128::from(budget / NARROW_PARTS) / u128::from(last);
        let cut = Arc::new(draining(u64::try_from(narrow).unwrap_or(u64::MAX)));
        let abandoned = self.merge(|below| tree.compact(cut, below))?;
        self.forget_earlier_versions()?;
        Ok(abandoned)
    }

    /// Moves the gathered level to level 0, the only one that fjall cuts up without reading the
    /// level beneath. It does so only with runs that overlap, so one key is written again as it is.
    /// False if nothing was moved.
    fn lift_gathered(&self) -> Result<bool, EngineError> {
        let _alone = self.ingesting.lock();
        let version = self.records.tree.current_version();
        let mut above = version.iter_levels().take(GATHERED.into());
        let gathered = version.level(GATHERED.into());
        let gathered = gathered.filter(|level| level.run_count() == 1);
        let (Some(gathered), true) = (gathered, above.all(|level| level.is_empty())) else {
            return Ok(false);
        };
        let key = Bytes::copy_from_slice(gathered.aggregate_key_range().min());
        let Ok(value) = self.records.get(&key) else {
            return Ok(false);
        };
        // A move rewrites nothing, so it needs no watermark.
        let lifted = self
            .records
            .tree
            .compact(Arc::new(MoveDown(GATHERED, 0)), 0);
        lifted.map_err(fjall::Error::from)?;
        let mut again = std::iter::once(Ok((key, value.map(value_bytes))));
        ingest(&self.records, &self.companion, &mut again)?;
        Ok(true)
    }
}

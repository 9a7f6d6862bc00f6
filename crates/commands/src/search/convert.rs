//! Gives the codes of an older index their [outliers](super::vector), in steps like a build's.
//!
//! **Invariants**
//!
//! 1. The index answers exactly meanwhile, because it may mix both forms of codes.
//! 2. The documents from the number in its cursor on are converted. The cursor is stored with the
//!    index, so the next sequencer goes on from there.
//! 3. The cursor descends, so new documents do not prolong the conversion.

use super::admin::DROPPING;
use super::catalog::Listed;
use super::index::Index;
use super::index::row::Row;
use super::maintain::{STEP_BYTES, STEP_DOCUMENTS};
use crate::work::Work;
use crate::{Refusal, WorkingSet};

impl WorkingSet {
    /// Converts the next documents of a built index.
    pub(super) fn convert_index(&mut self, listed: &Listed, work: &Work) -> Result<(), Refusal> {
        let index = self.index(listed)?.clone();
        let left = match &index.cursor {
            cursor if cursor.is_empty() => index.rows.len(),
            // Its documents are being deleted.
            cursor if cursor == DROPPING => 0,
            cursor => index.rows.count_before(cursor),
        };
        if left == 0 {
            self.change_catalog(|all| {
                for index in all {
                    index.is_converted |= index.number == listed.number;
                }
            });
            return Ok(());
        }
        // This is more than the data thread takes on.
        work.spend(STEP_BYTES)?;
        let mut cursor = index.cursor.clone();
        let mut bytes = 0;
        for (_, pair) in index.rows.range(0..left).rev().take(STEP_DOCUMENTS) {
            if let Some(row) = Row::of(pair.value.clone()) {
                bytes += self.index_in_step(listed, &row.key);
            }
            cursor = pair.key.clone();
            if bytes >= STEP_BYTES {
                break;
            }
        }
        if let Some(index) = self.edit::<Index>(&listed.key())? {
            index.cursor = cursor;
        }
        self.changed(&listed.key());
        Ok(())
    }
}

//! What a store does about an engine that [may return older values](Trust::Doubtful).
//!
//! A command that computes from an older value writes its result to all replicas, which no repair
//! can undo. So the engine's records count as unreadable, and the other replicas answer.
//!
//! **Invariants**
//!
//! 1. Once the store has noticed the doubt, no read returns a record of the engine, or one that
//!    was cached from it.
//! 2. The only copy of the data stays readable, because the change may be a harmless bit and
//!    nothing else could save its keys. A store assumes other copies until it is told otherwise.
//! 3. No backup and no other replica copies such an engine, not even the only copy. The doubt
//!    would not go with the records.
//! 4. All partitions of a store that refuses reads count as damaged.

use std::sync::atomic::{AtomicBool, Ordering};

use mds_types::PartitionId;
use parking_lot::Mutex;

use super::shared::Shared;
use super::{Store, StoreError, StoreReader};
use crate::engine::{Engine, EngineError, Trust};

/// Whether the engine may be read.
#[derive(Default)]
pub(super) struct ReadPermission {
    /// It is locked while `is_refused` is decided.
    is_only_copy: Mutex<bool>,
    is_refused: AtomicBool,
}

fn doubt() -> EngineError {
    EngineError::Corrupt("a file has changed, so a read could return an older value".to_owned())
}

impl Shared {
    /// The engine, for reading records.
    pub(super) fn readable_engine(&self) -> Result<&dyn Engine, EngineError> {
        if self.read_permission.is_refused.load(Ordering::Acquire) {
            return Err(doubt());
        }
        Ok(&*self.engine)
    }

    /// Fails if the engine may return older values, whether or not it is the only copy.
    pub(super) fn check_trusted(&self) -> Result<(), StoreError> {
        if self.engine.scrubbing().trust() != Trust::Full {
            return Err(doubt().into());
        }
        Ok(())
    }

    /// To be called after anything that may have lowered the engine's trust.
    pub(super) fn follow_trust(&self) {
        let permission = &self.read_permission;
        let is_only_copy = permission.is_only_copy.lock();
        let is_refused = !*is_only_copy && self.engine.scrubbing().trust() != Trust::Full;
        let was_refused = permission.is_refused.swap(is_refused, Ordering::AcqRel);
        if is_refused && !was_refused {
            let ledger = self.ledger.get();
            let here = ledger.partitions().filter(|(_, entry)| entry.is_indexed());
            let here: Vec<PartitionId> = here.map(|(partition, _)| partition).collect();
            self.cache.forget_partitions(&here);
            self.damaged.lock().get_or_insert_default().extend(here);
        }
    }
}

impl StoreReader {
    /// To be asked after reading records that another replica will keep.
    ///
    /// # Errors
    /// If the engine may have returned older values.
    pub fn check_trusted(&self) -> Result<(), StoreError> {
        self.shared.check_trusted()
    }
}

impl Store {
    /// Says whether no other node holds this store's data.
    pub fn set_only_copy(&mut self, is_only_copy: bool) {
        let known = &self.shared.read_permission.is_only_copy;
        let was_only_copy = std::mem::replace(&mut *known.lock(), is_only_copy);
        if was_only_copy != is_only_copy {
            self.shared.follow_trust();
        }
    }
}

//! Whether the engine is closing, has failed or has met damage, and whether compaction rests.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use mds_disk::RealDisk;
use mds_disk::cell::{CellError, DurableCell};
use parking_lot::{Condvar, Mutex};

use crate::engine::reopen::Failure;
use crate::engine::{EngineError, Trust};

/// Release 0.5.0 checked a table after it had merged it, and left this cell if the check failed.
const MERGED_DAMAGE: &str = "merged-damage";
const MERGED_DOUBTFUL: [u8; 1] = [1];

#[derive(Default)]
pub(super) struct Health {
    is_closing: AtomicBool,
    /// Compaction or a check has met a damaged file.
    has_met_damage: AtomicBool,
    /// Why all calls fail: a table has valid blocks that are not its own. They pass the checks of a
    /// read, which would then report existing keys as absent.
    misplaced_blocks: OnceLock<String>,
    /// See [`Trust::Doubtful`].
    is_doubtful: AtomicBool,
    /// Why no further run is taken.
    failure: Mutex<Option<Failure>>,
    compactor: Mutex<CompactorState>,
    compactor_woken: Condvar,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum CompactorState {
    #[default]
    Working,
    /// Something has changed since it last looked.
    Woken,
    Resting,
}

impl Health {
    pub(super) fn fail(&self, doing: &str, error: &EngineError) {
        tracing::error!(doing, %error,
            "the engine rejects flushes until it is reopened");
        Failure::note(&mut self.failure.lock(), doing, error);
    }

    pub(super) fn check(&self) -> Result<(), EngineError> {
        self.failure
            .lock()
            .as_ref()
            .map_or(Ok(()), |failure| Err(failure.to_error()))
    }

    /// Makes all further calls fail, and returns their error.
    pub(super) fn note_misplaced_blocks(&self, what: String) -> EngineError {
        self.note_damage();
        EngineError::Corrupt(self.misplaced_blocks.get_or_init(|| what).clone())
    }

    pub(super) fn note_doubt(&self) {
        self.is_doubtful.store(true, Ordering::Relaxed);
        self.note_damage();
    }

    pub(super) fn trust(&self) -> Trust {
        if self.misplaced_blocks.get().is_some() {
            Trust::Unusable
        } else if self.is_doubtful.load(Ordering::Relaxed) {
            Trust::Doubtful
        } else {
            Trust::Full
        }
    }

    pub(super) fn check_usable(&self) -> Result<(), EngineError> {
        if self.is_closing() {
            return Err(EngineError::closed());
        }
        match self.misplaced_blocks.get() {
            Some(what) => Err(EngineError::Corrupt(what.clone())),
            None => Ok(()),
        }
    }

    pub(super) fn note_damage(&self) {
        self.has_met_damage.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_met_damage(&self) -> bool {
        self.has_met_damage.load(Ordering::Relaxed)
    }

    /// Lowers the trust if release 0.5.0 has merged a damaged table in this keyspace.
    pub(super) fn recall_merged_damage(&self, keyspace: &Path) -> Result<(), EngineError> {
        match DurableCell::new(MERGED_DAMAGE).read(&RealDisk::new(keyspace.to_owned())) {
            Ok(None) => {}
            Ok(Some(code)) if code == MERGED_DOUBTFUL => {
                tracing::error!(
                    file = %keyspace.join(MERGED_DAMAGE).display(),
                    "release 0.5.0 has merged a table that did not match its checksum, so the \
                     store counts as damaged. A disk that was full under 0.4.0 has the same \
                     effect, without harm: in that case stop the node, delete this file, and \
                     start it again"
                );
                self.note_doubt();
            }
            Err(CellError::Io { source, .. }) => return Err(source.into()),
            Ok(Some(_)) | Err(_) => {
                let what = "compaction has merged a table that had the blocks of another";
                self.note_misplaced_blocks(what.to_owned());
            }
        }
        Ok(())
    }

    pub(super) fn wake_compactor(&self) {
        *self.compactor.lock() = CompactorState::Woken;
        self.compactor_woken.notify_all();
    }

    /// Waits until the compactor is woken, or until then.
    pub(super) fn wait_for_work(&self, until: Option<Instant>) {
        let mut state = self.compactor.lock();
        if *state != CompactorState::Woken {
            *state = CompactorState::Resting;
            match until {
                Some(until) => _ = self.compactor_woken.wait_until(&mut state, until),
                None => self.compactor_woken.wait(&mut state),
            }
        }
        *state = CompactorState::Working;
    }

    pub(super) fn is_compacting(&self) -> bool {
        *self.compactor.lock() != CompactorState::Resting && self.failure.lock().is_none()
    }

    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::SeqCst);
        self.wake_compactor();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst)
    }
}

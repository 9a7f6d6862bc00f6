//! The compaction thread: after each run, and when asked, one step after the other until a step
//! changes nothing; and now and then a [purge](super::purge).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace};
use parking_lot::Mutex;

use super::companion::Companion;
use super::purge::{Held, Purged, forget_earlier_versions, purge};
use super::write_behind::WriteBehind;
use super::{EngineError, Health, unwound};

/// Between two purges, and after one that could not be done, it is at least so long.
const PURGE_PAUSE_MIN: Duration = Duration::from_secs(1);
const PURGE_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// What the thread works with.
pub(super) struct Compactor {
    pub(super) db: Database,
    pub(super) records: Keyspace,
    pub(super) companion: Companion,
    pub(super) health: Arc<Health>,
    pub(super) write_behind: Arc<WriteBehind>,
    /// Held by whoever ingests a run.
    pub(super) ingesting: Arc<Mutex<()>>,
}

impl Compactor {
    pub(super) fn run(self) {
        let mut purges = Purges {
            last: Instant::now(),
            pause_min: Duration::ZERO,
            left: None,
        };
        let mut purge_at = None;
        while self.health.wait_for_work(purge_at) {
            let _writing = self.write_behind.begin();
            let worked = unwound(|| {
                self.settle()?;
                let now = Instant::now();
                let held = self.held();
                if purges.next(held).is_some_and(|at| at <= now) {
                    let purged = self.purge()?;
                    if purged == Purged::Whole {
                        let superseded = &self.health.superseded_bytes;
                        superseded.fetch_sub(held.superseded_bytes, Ordering::SeqCst);
                    }
                    purges.done(purged, Held::of(&self.records));
                }
                Ok(())
            });
            match worked {
                // What has given up is not broken.
                Err(_) if self.companion.has_given_up() => {}
                Err(error) => {
                    self.health.fail("compaction", &error);
                    return;
                }
                Ok(()) => {}
            }
            purge_at = purges.next(self.held());
        }
    }

    fn held(&self) -> Held {
        Held {
            superseded_bytes: self.health.superseded_bytes.load(Ordering::SeqCst),
            ..Held::of(&self.records)
        }
    }

    fn settle(&self) -> Result<(), EngineError> {
        let mut has_changed = false;
        while !self.health.is_closing() && compact_once(&self.db, &self.records)? {
            has_changed = true;
        }
        if has_changed {
            forget_earlier_versions(&self.db, &self.records)?;
        }
        Ok(())
    }

    fn purge(&self) -> Result<Purged, EngineError> {
        let (held, began) = (Held::of(&self.records), Instant::now());
        let purged = purge(&self.db, &self.records, &self.companion, &self.ingesting)?;
        let took = began.elapsed();
        match purged {
            Purged::Whole => tracing::debug!(?held, ?took, "what was removed is purged"),
            Purged::GivenUp => tracing::debug!(?held, "a purge gave way to writers"),
            Purged::NoRoom => tracing::warn!(
                bytes = held.bytes,
                "what was removed stays on disk: there is no room to write what is left once more"
            ),
        }
        Ok(purged)
    }
}

/// One step; whether it changed anything.
pub(super) fn compact_once(db: &Database, records: &Keyspace) -> Result<bool, EngineError> {
    let before = records.tree.current_version().id();
    records
        .tree
        .compact(
            records.config.compaction_strategy.clone(),
            db.supervisor.snapshot_tracker.get_seqno_safe_to_gc(),
        )
        .map_err(fjall::Error::from)?;
    Ok(records.tree.current_version().id() != before)
}

/// When the next purge is due.
struct Purges {
    /// When the last one ended, or the engine was opened.
    last: Instant,
    pause_min: Duration,
    /// What the last one left: it would do no better now.
    left: Option<Held>,
}

impl Purges {
    fn next(&self, held: Held) -> Option<Instant> {
        let pause = held.pause().filter(|_| self.left != Some(held))?;
        Some(self.last + pause.max(self.pause_min))
    }

    fn done(&mut self, purged: Purged, left: Held) {
        self.last = Instant::now();
        let is_whole = purged == Purged::Whole;
        self.pause_min = if is_whole {
            PURGE_PAUSE_MIN
        } else {
            PURGE_RETRY_PAUSE
        };
        self.left = is_whole.then_some(left);
    }
}

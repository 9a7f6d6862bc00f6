//! The compaction thread: after each run, and when asked, one step after the other until a step
//! changes nothing; and now and then a [purge](super::purge).
//!
//! Compaction that lacks room, or meets a damaged file, is *stalled*: it is tried again later, and
//! the engine takes runs meanwhile. Those may be the deletes that make room.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::super::purging::pause_on_low_disk;
use super::merge::{Abandoned, Merger};
use super::purge::{Held, Purged};
use super::write_behind::WriteBehind;
use super::{EngineError, Health, unwound};

/// Between two purges, and after one that could not be done, it is at least so long.
const PURGE_PAUSE_MIN: Duration = Duration::from_secs(1);
const PURGE_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// How long compaction waits after it has lacked room, and after it has met a damaged file.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(10);
const DAMAGE_PAUSE: Duration = Duration::from_secs(600);

/// What the thread works with.
pub(super) struct Compactor {
    pub(super) merger: Merger,
    pub(super) write_behind: Arc<WriteBehind>,
}

impl Compactor {
    pub(super) fn run(self) {
        let mut purges = Purges::new(Instant::now());
        let (mut purge_at, mut stalled_until) = (None, None);
        let mut has_pinned = false;
        // The version that was current when no snapshot kept an earlier one.
        let mut sole_version = None;
        let is_due = |at: Instant| at <= Instant::now();
        while self
            .health()
            .wait_for_work(purge_at.into_iter().chain(stalled_until).min())
        {
            let _writing = self.write_behind.begin();
            self.health().is_compacting.store(true, Ordering::Relaxed);
            let worked = unwound(|| {
                if !std::mem::replace(&mut has_pinned, true) {
                    self.merger.renew_view();
                }
                // Forgetting writes a version, and a continuous backup releases a snapshot each
                // second.
                if self.health().has_released.swap(false, Ordering::SeqCst)
                    && sole_version != Some(self.merger.version())
                {
                    let is_unpinned = self.health().snapshots.load(Ordering::SeqCst) == 0;
                    self.merger.forget_earlier_versions()?;
                    sole_version = is_unpinned.then(|| self.merger.version());
                }
                if stalled_until.is_none_or(is_due) {
                    stalled_until = self.settle()?.map(|pause| Instant::now() + pause);
                    let is_stalled = stalled_until.is_some();
                    self.health()
                        .is_stalled
                        .store(is_stalled, Ordering::Relaxed);
                }
                if self.next_purge(&purges).is_some_and(is_due) {
                    let (began, superseded) = (Instant::now(), self.held().superseded_bytes);
                    let purged = self.purge()?;
                    let mut left = Held::of(&self.merger.records);
                    if purged == Purged::Whole {
                        let total = &self.health().superseded_bytes;
                        total.fetch_sub(superseded, Ordering::SeqCst);
                    } else {
                        left.superseded_bytes = superseded;
                    }
                    purges.done(purged, left, began, Instant::now());
                }
                Ok(())
            });
            self.health().is_compacting.store(false, Ordering::Relaxed);
            if let Err(error) = worked {
                return self.health().fail("compaction", &error);
            }
            purge_at = self.next_purge(&purges);
        }
    }

    fn health(&self) -> &Health {
        &self.merger.health
    }

    fn held(&self) -> Held {
        Held {
            superseded_bytes: self.health().superseded_bytes.load(Ordering::SeqCst),
            ..Held::of(&self.merger.records)
        }
    }

    /// Compacts as usual. Returns the time until the next attempt, if it is stalled.
    fn settle(&self) -> Result<Option<Duration>, EngineError> {
        Ok(match self.merger.compact()? {
            None | Some(Abandoned::GaveWay) => None,
            Some(Abandoned::NoRoom) => Some(NO_ROOM_PAUSE),
            Some(Abandoned::Damaged) => {
                self.note_damage();
                Some(DAMAGE_PAUSE)
            }
        })
    }

    fn note_damage(&self) {
        self.health().has_met_damage.store(true, Ordering::Relaxed);
    }

    fn next_purge(&self, purges: &Purges) -> Option<Instant> {
        // Until the next pass has handled a release, a purge would keep what that snapshot showed.
        let health = self.health();
        if health.snapshots.load(Ordering::SeqCst) > 0 || health.has_released.load(Ordering::SeqCst)
        {
            return None;
        }
        let companion = &self.merger.companion;
        let is_low = companion.reserve().is_near(companion.free_bytes());
        purges.next(self.held(), is_low)
    }

    fn purge(&self) -> Result<Purged, EngineError> {
        let (held, began) = (Held::of(&self.merger.records), Instant::now());
        let purged = self.merger.purge()?;
        match purged {
            Purged::Abandoned(Abandoned::Damaged) => self.note_damage(),
            Purged::Abandoned(Abandoned::NoRoom) => tracing::warn!(
                bytes = held.bytes,
                "compaction skipped for lack of free disk space; deleted data may stay on disk"
            ),
            _ => tracing::debug!(
                bytes = held.bytes,
                complete = matches!(purged, Purged::Whole),
                took_s = began.elapsed().as_secs_f64(),
                "compaction of deleted data ended"
            ),
        }
        Ok(purged)
    }
}

/// When the next purge is due.
struct Purges {
    /// When the last one ended, or the engine was opened; and how long it took.
    last: Instant,
    took: Duration,
    outcome: Option<(Purged, Held)>,
}

impl Purges {
    fn new(now: Instant) -> Purges {
        Purges {
            last: now,
            took: Duration::ZERO,
            outcome: None,
        }
    }

    fn next(&self, held: Held, is_low: bool) -> Option<Instant> {
        let pause_min = match self.outcome {
            None => Duration::ZERO,
            // It would do no better now.
            Some((Purged::Whole, left)) if left == held => return None,
            Some((Purged::Whole | Purged::Partly, _)) => PURGE_PAUSE_MIN,
            Some((Purged::Abandoned(Abandoned::Damaged), _)) => {
                return Some(self.last + held.pause()?.max(DAMAGE_PAUSE));
            }
            Some((Purged::Abandoned(_), left)) if left == held && is_low => {
                return Some(self.last + PURGE_RETRY_PAUSE.max(pause_on_low_disk(self.took)));
            }
            Some((Purged::Abandoned(_), _)) => PURGE_RETRY_PAUSE,
        };
        let pause = match is_low {
            // Also if nothing is known to be stale: overwritten pairs show only in a merge.
            true => pause_on_low_disk(self.took),
            false => held.pause()?.max(pause_min),
        };
        Some(self.last + pause)
    }

    fn done(&mut self, purged: Purged, left: Held, began: Instant, now: Instant) {
        (self.last, self.took) = (now, now - began);
        self.outcome = Some((purged, left));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_disk_is_purged_after_every_change_and_not_otherwise() {
        let held = |entries| Held {
            entries,
            removals: 0,
            bytes: 1 << 40,
            stale_bytes: 0,
            superseded_bytes: 0,
        };
        let (began, took) = (Instant::now(), Duration::from_secs(5));
        let mut purges = Purges::new(began);
        purges.done(Purged::Whole, held(10), began, began + took);
        assert_eq!(purges.next(held(10), true), None);
        assert_eq!(purges.next(held(11), false), None);
        assert_eq!(purges.next(held(11), true), Some(began + 3 * took));
        purges.done(Purged::Partly, held(10), began, began + took);
        assert_eq!(purges.next(held(10), true), Some(began + 3 * took));
    }
}

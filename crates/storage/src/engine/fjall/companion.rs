//! What goes along with each compaction: fjall shows its *compaction filter* every pair, and tells
//! it when it has seen the last.
//!
//! **Names before versions.** A compaction may move values that are stored apart into new files.
//! fjall syncs those files but not their directory, writes a version that lists them, and deletes
//! the files in which the values were. A loss of power then takes the new names, while the old
//! files are gone for good. When the last pair has been seen, every new file has its name, though
//! the last one may still be buffered, and no version lists one: so the directory is synced there.
//!
//! **Moving values** out of files that hold stale ones, while [purging](super::purge).
//!
//! **Pausing**: ordinary compaction [gives way](crate::pace) to requests, until level 0 fills up.
//!
//! **Giving up**: a compaction may take minutes. It ends early when the engine is closed or the
//! disk is about to be full, and a purge also when runs queue up.

use std::io;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use fjall::{Keyspace, LsmError};
use parking_lot::Mutex;

use super::merge::Abandoned;
use super::purge::Moving;
use super::{BLOBS_DIRECTORY, L0_RUNS_BEHIND};
use crate::pace::Pace;
use crate::space::Reserve;

/// Pairs between two looks at whether to give up. A value stored apart may be large, so each of
/// those is a reason to look too, but not more often than [`LOOK_EVERY`].
const PAIRS_A_LOOK: u32 = 256;
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// With so many runs in level 0, compaction no longer pauses: flushes would soon wait for it.
const L0_RUNS_URGENT: usize = L0_RUNS_BEHIND * 5 / 8;

/// Measures the free space on the disk of a directory.
pub(super) type FreeBytes = dyn Fn(&Path) -> io::Result<u64> + Send + Sync;

/// Makes the names in a directory durable.
pub(super) type SyncNames = dyn Fn(&Path) -> io::Result<()> + Send + Sync;

/// What compactions and the engine tell each other.
#[derive(Clone)]
pub(super) struct Companion(Arc<AssertUnwindSafe<Shared>>);

struct Shared {
    sync_names: Arc<SyncNames>,
    free_bytes: Arc<FreeBytes>,
    reserve: Reserve,
    /// Where values stored apart are: known once the database is open, and nothing is compacted
    /// before.
    values: OnceLock<PathBuf>,
    /// While a purge is going on.
    moving: Mutex<Option<Moving>>,
    pace: OnceLock<Arc<dyn Pace>>,
    /// While ordinary compaction is going on.
    is_paced: AtomicBool,
    is_urgent: AtomicBool,
    is_closing: AtomicBool,
    abandoned: Mutex<Option<Abandoned>>,
}

impl Companion {
    pub(super) fn new(
        sync_names: Arc<SyncNames>,
        free_bytes: Arc<FreeBytes>,
        reserve: Reserve,
    ) -> Companion {
        Companion(Arc::new(AssertUnwindSafe(Shared {
            sync_names,
            free_bytes,
            reserve,
            values: OnceLock::new(),
            moving: Mutex::new(None),
            pace: OnceLock::new(),
            is_paced: AtomicBool::new(false),
            is_urgent: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            abandoned: Mutex::new(None),
        })))
    }

    /// The keyspace is open.
    pub(super) fn belongs_to(&self, records: &Keyspace) {
        // A database is opened once.
        let _ = self.0.values.set(records.path().join(BLOBS_DIRECTORY));
    }

    /// Makes the names durable that files of values have now.
    pub(super) fn sync_names(&self) -> io::Result<()> {
        let values = self.0.values.get();
        (self.0.sync_names)(values.ok_or_else(|| io::Error::other("the database is not open yet"))?)
    }

    /// From here on compactions give up.
    pub(super) fn close(&self) {
        self.0.is_closing.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.0.is_closing.load(Ordering::SeqCst)
    }

    /// Why a compaction has given up since this was last asked: its error is none.
    pub(super) fn take_abandoned(&self) -> Option<Abandoned> {
        self.0.abandoned.lock().take()
    }

    pub(super) fn reserve(&self) -> Reserve {
        self.0.reserve
    }

    /// Free space on the engine's disk. One that cannot be measured counts as unlimited.
    pub(super) fn free_bytes(&self) -> u64 {
        let measured = self.0.values.get().map(|path| (self.0.free_bytes)(path));
        measured.and_then(Result::ok).unwrap_or(u64::MAX)
    }

    /// Only the first call counts.
    pub(super) fn set_pace(&self, pace: Arc<dyn Pace>) {
        self.0.pace.get_or_init(|| pace);
    }

    pub(super) fn note_l0_runs(&self, runs: usize) {
        (self.0.is_urgent).store(runs >= L0_RUNS_URGENT, Ordering::Relaxed);
    }

    /// Compactions may pause, until what is returned is dropped.
    pub(super) fn pace_along(&self) -> PacedAlong<'_> {
        self.0.pace.get().inspect(|pace| pace.begin());
        self.0.is_paced.store(true, Ordering::Relaxed);
        PacedAlong(self)
    }

    fn step(&self) {
        let shared = &self.0;
        if let Some(pace) = shared.pace.get()
            && shared.is_paced.load(Ordering::Relaxed)
            && !shared.is_urgent.load(Ordering::Relaxed)
        {
            pace.step();
        }
    }

    /// Compactions move these, until what is returned is dropped.
    pub(super) fn move_along(&self, moving: Moving) -> MovingAlong {
        *self.0.moving.lock() = Some(moving);
        MovingAlong(self.clone())
    }
}

/// Ends with a purge, however that ends: what is moved holds the tree, which holds its companion.
pub(super) struct MovingAlong(Companion);

impl Drop for MovingAlong {
    fn drop(&mut self) {
        *self.0.0.moving.lock() = None;
    }
}

/// Ends with ordinary compaction.
pub(super) struct PacedAlong<'a>(&'a Companion);

impl Drop for PacedAlong<'_> {
    fn drop(&mut self) {
        self.0.0.is_paced.store(false, Ordering::Relaxed);
    }
}

impl Factory for Companion {
    fn name(&self) -> &str {
        "companion"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Along {
            companion: self.clone(),
            moving: self.0.moving.lock().clone(),
            pairs: 0,
            looked_at: Instant::now(),
            floor_bytes: self.0.reserve.compaction_floor(self.free_bytes()),
        })
    }
}

/// With one compaction.
struct Along {
    companion: Companion,
    moving: Option<Moving>,
    pairs: u32,
    looked_at: Instant,
    /// It gives up when less than this is free.
    floor_bytes: u64,
}

impl Along {
    fn reason_to_give_up(&self) -> Option<Abandoned> {
        if self.companion.is_closing() || self.moving.as_ref().is_some_and(Moving::is_in_the_way) {
            return Some(Abandoned::GaveWay);
        }
        (self.companion.free_bytes() < self.floor_bytes).then_some(Abandoned::NoRoom)
    }
}

impl CompactionFilter for Along {
    fn filter_item(&mut self, pair: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        self.pairs = self.pairs.wrapping_add(1);
        if self.pairs.is_multiple_of(PAIRS_A_LOOK)
            || pair.is_indirection() && self.looked_at.elapsed() >= LOOK_EVERY
        {
            self.companion.step();
            self.looked_at = Instant::now();
            if let Some(why) = self.reason_to_give_up() {
                *self.companion.0.abandoned.lock() = Some(why);
                return Err(LsmError::Io(io::ErrorKind::Interrupted.into()));
            }
        }
        match &self.moving {
            Some(moving) if pair.is_indirection() && moving.includes(pair.key())? => {
                // A damaged value stays where it is, and reading it keeps failing.
                Ok(pair.value().map_or(Verdict::Keep, Verdict::ReplaceValue))
            }
            _ => Ok(Verdict::Keep),
        }
    }

    /// There is no error to return, and the version must not be written: so this leaves the
    /// compaction as a panic would, through code that is prepared for one, and without its noise.
    /// [`super::unwound`] makes an error of it again.
    fn finish(self: Box<Self>) {
        if let Err(error) = self.companion.sync_names() {
            resume_unwind(Box::new(error));
        }
    }
}

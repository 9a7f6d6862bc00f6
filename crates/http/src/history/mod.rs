//! The last day of this node: one [`Point`] for each minute, and the [`Event`]s that it has seen.
//! `GET /v1/history` merges those of all members; see [`crate::diagnostics`].
//!
//! **Invariants**
//!
//! 1. Nothing depends on the history. A missing, damaged, full or hung file loses entries, and
//!    neither stops nor delays a running node.
//! 2. Memory and files have a fixed number of slots ([`ring_file`]).
//! 3. Recording sends no message and syncs no file. An idle node writes one slot a minute.

mod deletions;
mod events;
mod point;
mod ring_file;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mds_runtime::{NodeHandle, now};
use serde::{Deserialize, Serialize};

use self::deletions::{Deletions, flush_counts};
pub(crate) use self::events::Event;
use self::events::Observation;
pub(crate) use self::point::Point;
use self::ring_file::RingFile;
use crate::App;

pub(crate) const MINUTE_MS: u64 = 60_000;
const POINTS_MAX: usize = 24 * 60;
pub(crate) const EVENTS_MAX: usize = 500;

/// How often readiness, sequencers and flushes are checked. A new view is seen at once.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// What a node has recorded, in no order.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Day {
    pub(crate) points: Vec<Point>,
    pub(crate) events: Vec<Event>,
}

struct Files {
    points: RingFile<Point>,
    events: RingFile<Event>,
}

/// Empty until [`record`] is called.
#[derive(Default)]
pub(crate) struct History {
    files: Mutex<Option<Files>>,
    deletions: Mutex<Deletions>,
}

impl History {
    fn files(&self) -> MutexGuard<'_, Option<Files>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deletions(&self) -> MutexGuard<'_, Deletions> {
        self.deletions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// A request has deleted so many keys of a database, or of the Cluster port, by a pattern.
    pub(crate) fn note_deletion(&self, database: Option<u8>, keys: u64) {
        self.deletions()
            .note_pattern(now().wall_ms(), database, keys);
    }

    /// The flushes and deletions that are due as events.
    fn deletion_events(&self, before: &Observation, after: &Observation) -> Vec<Event> {
        let mut deletions = self.deletions();
        deletions.note_flushes(after.at_ms, &before.flushes, &after.flushes);
        deletions.take_events(after.at_ms, &crate::watch::name(&after.view, after.view.me))
    }

    fn add(&self, point: Option<Point>, events: Vec<Event>) {
        if let Some(files) = &mut *self.files() {
            point.into_iter().for_each(|it| files.points.push(it));
            events.into_iter().for_each(|it| files.events.push(it));
        }
    }

    pub(crate) fn last_day(&self) -> Day {
        let now_ms = now().wall_ms();
        let day = now_ms.saturating_sub(POINTS_MAX as u64 * MINUTE_MS)..=now_ms;
        self.files()
            .as_ref()
            .map_or_else(Day::default, |files| Day {
                points: files.points.within(&day),
                events: files.events.within(&day),
            })
    }
}

/// Opens the history in the data directory, which the node must have locked. The future records
/// until the node ends. It also takes the readings of compaction, which saves an idle node a timer.
pub fn record(app: Arc<App>, mut node: NodeHandle, dir: &Path) -> impl Future<Output = ()> + use<> {
    *app.history.files() = Some(Files {
        points: RingFile::open(&dir.join("history-points"), POINTS_MAX, |it| it.at_ms),
        events: RingFile::open(&dir.join("history-events"), EVENTS_MAX, |it| it.at_ms),
    });
    let observe = |node: &NodeHandle| {
        let stats = node.stats().core;
        Observation {
            at_ms: now().wall_ms(),
            view: node.view(),
            condition: node.condition(),
            sequenced: stats.sequenced,
            flushes: flush_counts(&stats),
        }
    };
    let (mut before, mut counted) = (observe(&node), node.stats().core);
    app.history.add(
        None,
        vec![before.start_of(before.view.me, before.view.my_boot)],
    );
    async move {
        while tokio::time::timeout(CHECK_EVERY, node.view_changed()).await != Ok(false) {
            if let Some(store) = &node.stats().store {
                app.compaction.observe(now().mono_ns / 1_000_000, store);
            }
            let after = observe(&node);
            let minute = before.at_ms / MINUTE_MS;
            let point = (after.at_ms / MINUTE_MS != minute).then(|| {
                let stats = node.stats();
                let earlier = std::mem::replace(&mut counted, stats.core);
                Point::of(minute * MINUTE_MS, &earlier, &stats)
            });
            let mut events = after.events_since(&before);
            events.extend(app.history.deletion_events(&before, &after));
            app.history.add(point, events);
            before = after;
        }
    }
}

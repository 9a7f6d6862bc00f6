//! What was removed leaves the disk.
//!
//! LevelDB keeps a removed pair until a compaction meets it in the last level that has its key,
//! which may be never. So after removals everything is compacted, in pieces, because closing waits
//! for the one that is under way; as often as [`pause_for`] allows, or more often on a low disk. An
//! earlier life may have left removals, too.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use mds_disk::Capacity;
use parking_lot::{Condvar, Mutex, RecursiveRwLock};

use super::super::EngineError;
use super::super::purging::{pause_for, pause_on_low_disk};
use super::directory_bytes;
use super::handle::Handle;
use crate::space::Reserve;

/// A piece has about so many bytes.
const PIECE_BYTES: u64 = 256 * 1024 * 1024;

/// Keys are cut by their first two bytes.
const PREFIXES: u32 = 1 << 16;

/// The thread that does it.
pub(super) struct Purger {
    state: Arc<State>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct State {
    path: PathBuf,
    reserve: Reserve,
    asked: Mutex<Asked>,
    changed: Condvar,
}

impl State {
    fn is_disk_low(&self) -> bool {
        Capacity::of(&self.path).is_ok_and(|disk| self.reserve.is_near(disk.free_bytes))
    }
}

#[derive(Default)]
struct Asked {
    has_removals: bool,
    is_over: bool,
}

impl Purger {
    pub(super) fn start(
        path: PathBuf,
        reserve: Reserve,
        handle: Arc<RecursiveRwLock<Option<Handle>>>,
    ) -> Result<Purger, EngineError> {
        let state = Arc::new(State {
            path,
            reserve,
            asked: Mutex::default(),
            changed: Condvar::new(),
        });
        state.asked.lock().has_removals = true;
        let thread = thread::Builder::new()
            .name("mds-ldb-purge".to_owned())
            .spawn({
                let state = Arc::clone(&state);
                move || run(&state, &handle)
            })?;
        Ok(Purger {
            state,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Whether the disk is near or below its reserve.
    pub(super) fn is_disk_low(&self) -> bool {
        self.state.is_disk_low()
    }

    /// Something was removed.
    pub(super) fn removed(&self) {
        self.state.asked.lock().has_removals = true;
        self.state.changed.notify_all();
    }

    /// A function that does what [`Purger::removed`] does, and may outlive the purger.
    pub(super) fn reminder(&self) -> impl Fn() + Send + Sync + use<> {
        let state = Arc::clone(&self.state);
        move || {
            state.asked.lock().has_removals = true;
            state.changed.notify_all();
        }
    }

    /// Ends the thread after the piece that is under way.
    pub(super) fn stop(&self) {
        self.state.asked.lock().is_over = true;
        self.state.changed.notify_all();
    }
}

impl Drop for Purger {
    fn drop(&mut self) {
        self.stop();
        if let Some(thread) = self.thread.lock().take() {
            // If it panicked, nothing is purged any more until the next start.
            let _ = thread.join();
        }
    }
}

fn run(state: &State, handle: &RecursiveRwLock<Option<Handle>>) {
    let path = &state.path;
    let (mut last, mut took) = (Instant::now(), Duration::ZERO);
    loop {
        {
            let mut asked = state.asked.lock();
            loop {
                if asked.is_over {
                    return;
                }
                if !asked.has_removals {
                    state.changed.wait(&mut asked);
                    continue;
                }
                let due = last
                    + match state.is_disk_low() {
                        true => pause_on_low_disk(took),
                        // A directory that cannot be read shows elsewhere.
                        false => pause_for(directory_bytes(path).unwrap_or(u64::MAX)),
                    };
                if due <= Instant::now() {
                    break;
                }
                state.changed.wait_until(&mut asked, due);
            }
            asked.has_removals = false;
        }
        let began = Instant::now();
        let pieces = (directory_bytes(path).unwrap_or(0) / PIECE_BYTES + 1).min(PREFIXES.into());
        let prefixes = handle.read().as_ref().map_or(0, prefixes_used);
        for piece in 0..pieces {
            if state.asked.lock().is_over {
                return;
            }
            let border = |piece: u64| u64::from(prefixes) * piece / pieces;
            let from = (border(piece) as u16).to_be_bytes();
            // Behind the last one there is nothing greater of two bytes.
            let to = match border(piece + 1) {
                to if to < u64::from(PREFIXES) => (to as u16).to_be_bytes().to_vec(),
                _ => vec![0xff; 3],
            };
            if let Some(handle) = handle.read().as_ref() {
                handle.compact(&from, &to);
            }
        }
        (last, took) = (Instant::now(), began.elapsed());
    }
}

/// One more than the first two bytes of the last key, as a number; 0 if there is none.
fn prefixes_used(handle: &Handle) -> u32 {
    let mut cursor = handle.iterate(false);
    let (mut below, mut above) = (0, PREFIXES);
    while below < above {
        let middle = (below + above) / 2;
        cursor.seek(&(middle as u16).to_be_bytes());
        match cursor.pair() {
            Ok(Some(_)) => below = middle + 1,
            _ => above = middle,
        }
    }
    below
}

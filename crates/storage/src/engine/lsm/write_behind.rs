//! Having the disk write long files while they grow.
//!
//! The engine writes files of many megabytes and syncs each once, at its end. All of that then
//! stands in the disk's queue, and whatever comes later waits behind it: the log's next sync, say,
//! with everybody's writes. With three stores on one disk those were 10 to 40 ms at a time. So
//! while the engine writes a file, a background thread starts its writeback in small steps.
//!
//! What it does not do: make anything durable. Each writer syncs its file through a handle of
//! its own, and hears of every failure there; one that is met here is of no consequence.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Time between two looks. A flush that is not in a hurry writes a few hundred kilobytes in it, a
/// compaction a few megabytes.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A file is written when it has grown by this much, bytes: each time costs the disk's own sync.
const GROWTH_BYTES_MIN: u64 = 512 * 1024;

/// Looks between two listings of a folder in which nothing new was found.
const LIST_REST: u32 = 5;

/// The thread. Dropping it ends that.
pub(super) struct WriteBehind {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct State {
    writers: Mutex<Writers>,
    changed: Condvar,
}

#[derive(Default)]
struct Writers {
    count: usize,
    is_over: bool,
}

/// Somebody writes files, until this is dropped.
pub(super) struct Writing(Arc<State>);

impl WriteBehind {
    /// Looks after files in these folders that are named by numbers, later ones by greater.
    pub(super) fn start(folders: Vec<PathBuf>) -> io::Result<WriteBehind> {
        let state = Arc::new(State::default());
        let thread = thread::Builder::new()
            .name("mds-lsm-sync".to_owned())
            .spawn({
                let state = Arc::clone(&state);
                move || run(&state, folders.into_iter().map(Folder::new).collect())
            })?;
        let thread = Some(thread);
        Ok(WriteBehind { state, thread })
    }

    pub(super) fn begin(&self) -> Writing {
        self.state.writers.lock().count += 1;
        self.state.changed.notify_all();
        Writing(Arc::clone(&self.state))
    }
}

impl Drop for WriteBehind {
    fn drop(&mut self) {
        self.state.writers.lock().is_over = true;
        self.state.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // If it panicked, files are written in one go again.
            let _ = thread.join();
        }
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.0.writers.lock().count -= 1;
    }
}

fn run(state: &State, mut folders: Vec<Folder>) {
    loop {
        let count = {
            let mut writers = state.writers.lock();
            while writers.count == 0 && !writers.is_over {
                // A file that is removed is to be gone.
                folders.iter_mut().for_each(|folder| folder.growing.clear());
                state.changed.wait(&mut writers);
            }
            if writers.is_over {
                return;
            }
            state.changed.wait_for(&mut writers, LOOK_EVERY);
            writers.count
        };
        for folder in &mut folders {
            // See above: of no consequence.
            let _ = folder.write_what_grew(count);
        }
    }
}

struct Folder {
    path: PathBuf,
    /// The newest files, by number.
    growing: BTreeMap<u64, Growing>,
    /// Looks that pass before the folder is listed again.
    rest: u32,
}

struct Growing {
    file: File,
    /// Its length at the last look, and how much of it has been written, bytes.
    len: u64,
    written: u64,
}

impl Folder {
    fn new(path: PathBuf) -> Folder {
        Folder {
            path,
            growing: BTreeMap::new(),
            rest: 0,
        }
    }

    /// Has the disk write what the newest files have grown by, as many as there are writers: each
    /// has one that is not finished. How many bytes that was.
    fn write_what_grew(&mut self, writers: usize) -> io::Result<u64> {
        let (mut grew, mut all) = (0, 0);
        for growing in self.growing.values_mut() {
            let len = growing.file.metadata()?.len();
            grew += usize::from(len > growing.len);
            growing.len = len;
            if len >= growing.written + GROWTH_BYTES_MIN {
                growing.file.sync_data()?;
                all += len - growing.written;
                growing.written = len;
            }
        }
        self.rest = self.rest.saturating_sub(1);
        if grew < writers && self.rest == 0 {
            self.look_for_newer(writers)?;
        }
        Ok(all)
    }

    /// Lists the folder, which may hold thousands of files: seldom, if there is nothing new.
    fn look_for_newer(&mut self, writers: usize) -> io::Result<()> {
        let mut numbers: Vec<u64> = numbers_in(&self.path)?;
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        numbers.truncate(writers);
        self.rest = LIST_REST;
        self.growing.retain(|number, _| numbers.contains(number));
        for number in numbers {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.growing.entry(number) {
                let file = File::open(self.path.join(number.to_string()))?;
                entry.insert(Growing {
                    file,
                    len: 0,
                    written: 0,
                });
                self.rest = 0;
            }
        }
        Ok(())
    }
}

/// The numbers that files in a folder are named by.
pub(super) fn numbers_in(folder: &Path) -> io::Result<Vec<u64>> {
    let names = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    let names: io::Result<Vec<_>> = names.collect();
    let number = |name: &std::ffi::OsString| name.to_str()?.parse().ok();
    Ok(names?.iter().filter_map(number).collect())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn what_the_newest_files_have_grown_by_is_written_once() {
        let directory = tempfile::tempdir().unwrap();
        let create = |name: &str| File::create(directory.path().join(name)).unwrap();
        let (mut old, mut new) = (create("9"), create("10"));
        create("not a number");
        let mut folder = Folder::new(directory.path().to_owned());
        let megabyte = vec![7; 1024 * 1024];
        old.write_all(&megabyte).unwrap();
        new.write_all(&megabyte).unwrap();
        assert_eq!(folder.write_what_grew(1).unwrap(), 0, "it has only looked");
        assert_eq!(folder.write_what_grew(1).unwrap(), 1024 * 1024);
        assert_eq!(folder.write_what_grew(1).unwrap(), 0);
        new.write_all(b"too little").unwrap();
        assert_eq!(folder.write_what_grew(1).unwrap(), 0);
        let mut newest = create("11");
        newest.write_all(&megabyte).unwrap();
        let looks = (0..2 * LIST_REST).map(|_| folder.write_what_grew(1).unwrap());
        assert_eq!(looks.sum::<u64>(), 1024 * 1024);
    }

    #[test]
    fn the_thread_ends_while_somebody_writes() {
        let folder = tempfile::tempdir().unwrap();
        let write_behind = WriteBehind::start(vec![folder.path().to_owned()]).unwrap();
        let writing = write_behind.begin();
        drop(write_behind);
        drop(writing);
    }
}

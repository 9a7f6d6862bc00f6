//! A ring buffer in memory, mirrored in a file of fixed slots. Each slot is a padded line of JSON.
//!
//! A slot that does not parse is empty, so damage costs only the entries that it hits. The file is
//! opened once: a late write cannot create a file in a directory that the node has given up.

use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// One sector. A longer entry is kept only in memory.
pub(super) const SLOT_BYTES: usize = 512;

/// Slots that wait for the disk. Further entries are kept only in memory.
const WRITES_MAX: usize = 64;

/// Takes the index and the bytes of a slot. The thread is not joined, because the disk may hang.
type Writer = (SyncSender<(usize, Vec<u8>)>, JoinHandle<()>);

pub(super) struct RingFile<T> {
    slots: Vec<Option<T>>,
    next: usize,
    time_of: fn(&T) -> u64,
    writer: Option<Writer>,
}

impl<T: Clone + Serialize + DeserializeOwned> RingFile<T> {
    /// Continues behind the newest entry of the file.
    pub(super) fn open(path: &Path, capacity: usize, time_of: fn(&T) -> u64) -> RingFile<T> {
        let mut options = File::options();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path);
        let read = |index| {
            let mut slot = [0; SLOT_BYTES];
            file.as_ref()
                .ok()?
                .read_exact_at(&mut slot, offset(index))
                .ok()?;
            serde_json::from_slice(&slot).ok()
        };
        let slots: Vec<Option<T>> = (0..capacity).map(read).collect();
        let newest = (0..capacity).max_by_key(|index| slots[*index].as_ref().map(time_of));
        let writer = file.and_then(spawn_writer).inspect_err(|error| {
            tracing::warn!(path = %path.display(), %error, "the history is kept only in memory");
        });
        RingFile {
            slots,
            next: newest.map_or(0, |index| (index + 1) % capacity),
            time_of,
            writer: writer.ok(),
        }
    }

    /// Replaces the oldest entry.
    pub(super) fn push(&mut self, entry: T) {
        if let (Some((writes, _)), Ok(mut line)) = (&self.writer, serde_json::to_vec(&entry)) {
            line.resize(SLOT_BYTES - 1, b' ');
            line.push(b'\n');
            let _ = writes.try_send((self.next, line));
        }
        self.slots[self.next] = Some(entry);
        self.next = (self.next + 1) % self.slots.len();
    }

    pub(super) fn within(&self, times: &RangeInclusive<u64>) -> Vec<T> {
        let entries = self.slots.iter().flatten();
        entries
            .filter(|it| times.contains(&(self.time_of)(it)))
            .cloned()
            .collect()
    }
}

fn offset(index: usize) -> u64 {
    (index * SLOT_BYTES) as u64
}

fn spawn_writer(file: File) -> io::Result<Writer> {
    let (sender, writes) = sync_channel::<(usize, Vec<u8>)>(WRITES_MAX);
    let thread = std::thread::Builder::new().name("mds-history".to_owned());
    let thread = thread.spawn(move || {
        for (index, line) in writes {
            // The store reports a full or failing disk.
            let _ = file.write_all_at(&line, offset(index));
        }
    })?;
    Ok((sender, thread))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens a ring of four slots, adds entries, and returns all that it has then.
    fn run(path: &Path, entries: &[u64]) -> Vec<u64> {
        let mut ring = RingFile::open(path, 4, |it: &u64| *it);
        entries.iter().for_each(|it| ring.push(*it));
        if let Some((writes, thread)) = ring.writer.take() {
            drop(writes);
            thread.join().unwrap();
        }
        ring.within(&(0..=99))
    }

    #[test]
    fn the_newest_entries_survive_restarts_and_damage_of_other_slots() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ring");
        assert_eq!(run(&path, &[1, 2, 3]), [1, 2, 3]);
        assert_eq!(run(&path, &[4, 5]), [5, 2, 3, 4]);
        assert_eq!(run(&path, &[6]), [5, 6, 3, 4]);
        let mut bytes = std::fs::read(&path).unwrap();
        assert_eq!(bytes.len(), 4 * SLOT_BYTES);
        bytes[0] = 0xff;
        bytes.pop();
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(run(&path, &[]), [6, 3]);
    }

    #[test]
    fn without_a_file_the_entries_stay_in_memory() {
        assert_eq!(run(tempfile::tempdir().unwrap().path(), &[1, 100]), [1]);
    }
}

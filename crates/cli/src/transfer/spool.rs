//! The local files of an import from a running server.
//!
//! ```text
//! SPOOL/HASH/lock                    held by the command that uses the directory
//! SPOOL/HASH/ID-LINK/snapshot.rdb    a master's snapshot, until it is loaded
//! SPOOL/HASH/ID-LINK/origin.json     the ID of its stream, once the snapshot is complete
//! SPOOL/HASH/ID-LINK/libraries.jsonl its function libraries
//! SPOOL/HASH/ID-LINK/stream-OFFSET   a master's stream from this offset on
//! ```
//!
//! The stream is not synced. If a crash of the machine loses its end, that is asked for again.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mds_disk::directories;
use mds_transfer::{Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::in_file;

/// A file of the stream is full at this size. It is deleted when all of it has been imported.
const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

const LOCK: &str = "lock";

/// The directory of one source, which only this command uses.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    _lock: File,
}

impl Directory {
    pub(super) fn path_of(spool: &Path, source: &str) -> PathBuf {
        spool.join(format!("{:016x}", xxh3_64(source.as_bytes())))
    }

    pub(super) fn lock(spool: &Path, source: &str) -> Result<Directory> {
        let path = Directory::path_of(spool, source);
        // It holds all data of the source.
        let created = directories::create(&path, directories::PRIVATE);
        let lock = created.and_then(|_| File::create(path.join(LOCK)));
        let lock = lock.map_err(in_file(&path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Directory { path, _lock: lock }),
            Err(_) => Err(Error::Refused(format!(
                "another import is using {}",
                path.display()
            ))),
        }
    }

    pub(super) fn clear(&self) -> Result<()> {
        self.retain(|_| false)
    }

    pub(super) fn retain(&self, keeps: impl Fn(&Path) -> bool) -> Result<()> {
        let entries = fs::read_dir(&self.path)
            .map_err(in_file(&self.path))?
            .flatten();
        for path in entries
            .filter(|it| it.file_name() != LOCK && !keeps(&it.path()))
            .map(|it| it.path())
        {
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.map_err(in_file(&path))?;
        }
        Ok(())
    }

    /// Removes it, and the spool if that is then empty.
    pub(super) fn remove(self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            crate::output::note(in_file(&self.path)(error));
        }
        let _ = self.path.parent().map(fs::remove_dir);
    }
}

/// A master's stream, which one thread appends to while another reads it.
pub(super) struct Stream {
    directory: PathBuf,
    segment_bytes: u64,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The files, each with its first offset. They leave no gaps.
    segments: VecDeque<(u64, Arc<File>)>,
    end: u64,
    is_closed: bool,
}

impl Stream {
    /// Opens the stream in a directory for reading from this offset. Files that do not connect to
    /// it are deleted.
    pub(super) fn open(directory: &Path, from: u64) -> io::Result<Stream> {
        let mut stream = Stream {
            directory: directory.to_owned(),
            segment_bytes: SEGMENT_BYTES,
            state: Mutex::default(),
            changed: Condvar::new(),
        };
        let names = fs::read_dir(directory)?.flatten().map(|it| it.file_name());
        let starts = names.filter_map(|it| it.to_str()?.strip_prefix("stream-")?.parse().ok());
        let (mut starts, mut state) = (Vec::from_iter(starts), State::default());
        starts.sort_unstable();
        state.end = from;
        for start in starts {
            let file = stream.file(start)?;
            let end = start + file.metadata()?.len();
            let connects = match state.segments.is_empty() {
                true => (start..=end).contains(&from),
                false => start == state.end,
            };
            match connects {
                true => state.segments.push_back((start, Arc::new(file))),
                false => fs::remove_file(stream.path(start))?,
            }
            state.end = if connects { end } else { state.end };
        }
        stream.state = Mutex::new(state);
        Ok(stream)
    }

    fn path(&self, start: u64) -> PathBuf {
        self.directory.join(format!("stream-{start}"))
    }

    fn file(&self, start: u64) -> io::Result<File> {
        OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(self.path(start))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The offset behind the last byte.
    pub(super) fn end(&self) -> u64 {
        self.state().end
    }

    /// Waits for a byte at this offset, but not longer than `timeout`.
    pub(super) fn wait(&self, offset: u64, timeout: Duration) {
        let is_idle = |state: &mut State| state.end <= offset && !state.is_closed;
        drop(
            self.changed
                .wait_timeout_while(self.state(), timeout, is_idle),
        );
    }

    /// Ends the reads that wait for more.
    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_all();
    }

    /// Deletes the files that end before this offset.
    pub(super) fn trim(&self, offset: u64) -> io::Result<()> {
        let mut state = self.state();
        while state
            .segments
            .get(1)
            .is_some_and(|(start, _)| *start <= offset)
        {
            fs::remove_file(self.path(state.segments[0].0))?;
            state.segments.pop_front();
        }
        Ok(())
    }

    /// Reads from this offset on, and waits for more at the end until the stream is closed.
    pub(super) fn reader(&self, offset: u64) -> impl Read {
        Reader {
            stream: self,
            offset,
        }
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state();
        let end = state.end;
        let file = match state.segments.back() {
            Some((start, file)) if end - start < self.segment_bytes => file.clone(),
            _ => {
                let file = Arc::new(self.file(end)?);
                state.segments.push_back((end, file.clone()));
                file
            }
        };
        let count = (&*file).write(bytes)?;
        state.end += count as u64;
        self.changed.notify_all();
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Reader<'a> {
    stream: &'a Stream,
    offset: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_idle = |state: &mut State| state.end <= self.offset && !state.is_closed;
        let state = self.stream.changed.wait_while(self.stream.state(), is_idle);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        let Some((start, file)) = state
            .segments
            .iter()
            .rfind(|(start, _)| *start <= self.offset)
        else {
            return Ok(0);
        };
        let count = file.read_at(buffer, self.offset - start)?;
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rest(stream: &Stream, offset: u64) -> String {
        stream.close();
        io::read_to_string(stream.reader(offset)).unwrap()
    }

    #[test]
    fn a_stream_is_reopened_up_to_its_first_gap() {
        let directory = tempfile::tempdir().unwrap();
        let open = |from| Stream::open(directory.path(), from).unwrap();
        let mut stream = open(100);
        stream.segment_bytes = 3;
        for part in ["abc", "def", "ghi", "j"] {
            (&stream).write_all(part.as_bytes()).unwrap();
        }
        assert_eq!(rest(&stream, 101), "bcdefghij");
        stream.trim(104).unwrap();
        assert!(!stream.path(100).exists());
        assert_eq!(rest(&open(104), 104), "efghij");
        fs::write(stream.path(106), "g").unwrap();
        assert_eq!(
            (rest(&open(104), 104), open(104).end()),
            ("efg".into(), 107)
        );
        assert_eq!(
            (rest(&open(200), 200), open(200).end()),
            (String::new(), 200)
        );
    }
}

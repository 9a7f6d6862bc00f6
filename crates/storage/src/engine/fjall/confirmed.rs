//! What each table and blob file held when it was read back after it was written.
//!
//! The checksum that fjall records for a file is not enough, for two reasons. It does not show
//! whether a changed file has [foreign parts](super::hashes), which reads would not notice. And
//! after a short write, as on a disk that is full for a moment, lsm-tree 3.1.10 records a wrong
//! one.
//!
//! **Invariants**
//!
//! 1. An entry describes a file that has matched its recorded checksum, or that this engine has
//!    just written. So it never confirms damage that happened while the node was stopped.
//! 2. An entry is used only if its own checksum is right.
//! 3. A file that matches its recorded checksum needs no entry, and gets a lost one back. Only the
//!    entries of the other files are synced.
//! 4. An entry that cannot be written stays in memory, and each update tries again.
//!
//! ```text
//! confirmed/RECORDED-CHECKSUM   format 2 | the true checksum 16 | the list of the file's parts
//!                               | XXH3 of all that 8
//! ```

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use bytes::{Buf, BufMut};
use fjall::{AbstractTree, Keyspace};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::data_file::DataFile;
use super::hashes::Hashes;
use crate::engine::directory::{entries, sync_directory, sync_parent};

const FOLDER: &str = "confirmed";
const FORMAT_2: [u8; 1] = [2];

/// One update reads about this much of the files from before the start. After an upgrade none has
/// an entry, and compaction must not wait for them.
const READ_BACK_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// A file as it was written.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) checksum: u128,
    pub(super) parts: Vec<u8>,
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = FORMAT_2.to_vec();
        bytes.put_u128_le(self.checksum);
        bytes.put_slice(&self.parts);
        bytes.put_u64_le(xxh3_64(&bytes));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Entry> {
        let (content, own_checksum) = bytes.split_last_chunk()?;
        if xxh3_64(content) != u64::from_le_bytes(*own_checksum) {
            return None;
        }
        let mut fields = content.strip_prefix(&FORMAT_2)?;
        Some(Entry {
            checksum: fields.try_get_u128_le().ok()?,
            parts: fields.to_vec(),
        })
    }
}

/// The entries of one keyspace, by the checksums that fjall has recorded.
pub(super) struct Confirmed {
    folder: PathBuf,
    /// The files that existed at the start.
    inherited: HashSet<u128>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The files that were read back since the start, or had an entry.
    handled: HashSet<u128>,
    unwritten: HashMap<u128, Entry>,
}

impl Confirmed {
    pub(super) fn new(records: &Keyspace) -> Confirmed {
        Confirmed {
            folder: records.path().join(FOLDER),
            inherited: present_checksums(records),
            state: Mutex::default(),
        }
    }

    /// What the file held when it was written, if that is known.
    pub(super) fn entry_of(&self, file: &DataFile<'_>) -> Option<Entry> {
        // A check may reach a new file before its writer has read it back.
        self.read_back_once(file);
        self.find(&self.state.lock(), file.recorded_checksum())
    }

    /// A file has matched its recorded checksum.
    pub(super) fn insert(&self, hashes: Hashes) {
        self.save(&mut self.state.lock(), hashes.whole, hashes);
    }

    /// Reads back the files that this engine has written since the last call.
    pub(super) fn read_back_new(&self, records: &Keyspace) {
        let version = records.tree.current_version();
        let tables = version.iter_tables().map(DataFile::Table);
        for file in tables.chain(version.blob_files.iter().map(DataFile::Blobs)) {
            if !self.inherited.contains(&file.recorded_checksum()) {
                self.read_back_once(&file);
            }
        }
    }

    /// Also reads back some older files without an entry, and removes the entries of those that
    /// are gone.
    pub(super) fn update(&self, records: &Keyspace) {
        self.read_back_new(records);
        self.write_unwritten();
        let version = records.tree.current_version();
        let tables = version.iter_tables().map(DataFile::Table);
        let mut bytes_read = 0;
        for file in tables.chain(version.blob_files.iter().map(DataFile::Blobs)) {
            if bytes_read < READ_BACK_BYTES_MAX {
                bytes_read += self.read_back_once(&file);
            }
        }

        // Under the lock, so that the entry of a file that was just ingested is not removed.
        let mut state = self.state.lock();
        let present = present_checksums(records);
        state
            .unwritten
            .retain(|recorded, _| present.contains(recorded));
        if !state.handled.is_subset(&present) {
            state.handled.retain(|recorded| present.contains(recorded));
            self.remove_all_but(&present);
        }
    }

    /// Tries again to write the entries that are only in memory.
    pub(super) fn write_unwritten(&self) {
        let unwritten = &mut self.state.lock().unwritten;
        unwritten.retain(|recorded, entry| self.write(*recorded, entry).is_err());
    }

    /// Returns the number of bytes read. Damage is left to the scrub.
    fn read_back_once(&self, file: &DataFile<'_>) -> u64 {
        let recorded = file.recorded_checksum();
        let is_inherited = self.inherited.contains(&recorded);
        let mut state = self.state.lock();
        if !state.handled.insert(recorded) || self.find(&state, recorded).is_some() {
            return 0;
        }
        let hashed = File::open(file.path()).and_then(|content| Hashes::of(file, content));
        let Ok(hashes) = hashed else {
            return 0;
        };
        let length = hashes.length;
        if hashes.whole == recorded || !is_inherited {
            self.save(&mut state, recorded, hashes);
        }
        length
    }

    fn find(&self, state: &State, recorded: u128) -> Option<Entry> {
        if let Some(entry) = state.unwritten.get(&recorded) {
            return Some(entry.clone());
        }
        Entry::decode(&fs::read(self.path_of(recorded)).ok()?)
    }

    fn save(&self, state: &mut State, recorded: u128, hashes: Hashes) {
        let entry = Entry {
            checksum: hashes.whole,
            parts: hashes.parts,
        };
        if self.find(state, recorded).as_ref() == Some(&entry) {
            return;
        }
        let Err(error) = self.write(recorded, &entry) else {
            return;
        };
        if state.unwritten.is_empty() {
            tracing::warn!(
                %error,
                folder = %self.folder.display(),
                "cannot store the checksums of a new engine file: if that file is damaged after a \
                 restart, a repair will have to fetch all partitions"
            );
        }
        state.unwritten.insert(recorded, entry);
    }

    fn write(&self, recorded: u128, entry: &Entry) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let mut file = File::create(self.path_of(recorded))?;
        file.write_all(&entry.encode())?;
        if entry.checksum != recorded {
            file.sync_all()?;
            sync_directory(&self.folder)?;
            sync_parent(&self.folder)?;
        }
        Ok(())
    }

    fn path_of(&self, recorded: u128) -> PathBuf {
        self.folder.join(format!("{recorded:032x}"))
    }

    fn remove_all_but(&self, present: &HashSet<u128>) {
        for entry in entries(&self.folder).unwrap_or_default() {
            let name = entry.file_name().unwrap_or_default().to_string_lossy();
            if let Ok(recorded) = u128::from_str_radix(&name, 16)
                && !present.contains(&recorded)
            {
                // The next compaction tries again.
                let _ = fs::remove_file(self.path_of(recorded));
            }
        }
    }
}

fn present_checksums(records: &Keyspace) -> HashSet<u128> {
    let version = records.tree.current_version();
    let tables = version.iter_tables().map(DataFile::Table);
    let files = tables.chain(version.blob_files.iter().map(DataFile::Blobs));
    files.map(|file| file.recorded_checksum()).collect()
}

//! The engine's directory, around the one keyspace that holds the records.
//!
//! It has the layout of a database of fjall, which created it up to release 0.6.0:
//!
//! ```text
//! version       "FJL" | 3
//! lock          empty
//! 0.jnl         fjall's journal, which never held a record. A new directory has none.
//! keyspaces/0/  fjall's list of keyspaces. In a new directory it is empty.
//! keyspaces/N/  the tree of the records
//! ```
//!
//! **Invariants**
//!
//! 1. A creation takes effect with one renaming, so a directory is either whole or created again.
//! 2. Release 0.6.0 opens a new directory. fjall, and so 0.5.0, refuses it as a later format: it
//!    would otherwise delete the keyspace that its list lacks.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use mds_disk::atomic_file;
use mds_types::planted;

use super::limits::LEVELS;
use super::version_file::{Notes, VersionFile};
use super::versions::META_KEYSPACE;
use super::{KEYSPACES_DIRECTORY, archives, strays, versions};
use crate::engine::EngineError;
use crate::engine::directory::{entries, set_aside, sync_directory, sync_parent};

pub(super) const VERSION_MARKER: &str = "version";
const VERSION_MAGIC: &[u8] = b"FJL";
/// The number behind it that is written, and the greatest that is read.
const VERSION_MAX: u8 = 3;
const LOCK: &str = "lock";

/// Where the keyspaces are until their creation is complete.
const NEW_KEYSPACES_DIRECTORY: &str = "keyspaces.new";
const NEW_RECORDS_KEYSPACE: &str = "1";

/// A database that no other process can open while this exists.
pub(super) struct Locked {
    /// The directory of the records.
    pub(super) keyspace: PathBuf,
    _lock: Lock,
}

struct Lock(File);

impl Lock {
    fn take(database: &Path) -> Result<Lock, EngineError> {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let file = options.open(database.join(LOCK))?;
        match file.try_lock() {
            Ok(()) => Ok(Lock(file)),
            Err(TryLockError::WouldBlock) => Err(EngineError::Stopped(format!(
                "another process has {} open",
                database.display()
            ))),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is being started shares the file.
        let _ = self.0.unlock();
    }
}

/// Locks the database in `path`, and checks it, or creates one.
pub(super) fn open(path: &Path) -> Result<Locked, EngineError> {
    let has_version = has_version(path)?;
    // A later version may have other files, which must stay where they are.
    if has_version {
        check_version(path)?;
    }
    fs::create_dir_all(path)?;
    let lock = Lock::take(path)?;
    strays::set_all_aside(path)?;
    if !has_version {
        check_is_unused(path)?;
    }
    versions::check_all(path)?;
    archives::check_all(&path.join(KEYSPACES_DIRECTORY))?;
    let keyspace = match versions::records_keyspace(path)? {
        Some(keyspace) => keyspace,
        None => create(path)?,
    };
    // This completes a creation, also that of a process that was killed.
    if !planted!(CreationNotSynced) {
        sync_directory(path)?;
    }
    Ok(Locked {
        keyspace,
        _lock: lock,
    })
}

/// Returns the directory of the records. The caller syncs `path`.
fn create(path: &Path) -> Result<PathBuf, EngineError> {
    sync_parent(path)?;
    let marker = [VERSION_MAGIC, &[VERSION_MAX]];
    atomic_file::write(&path.join(VERSION_MARKER), "new", &marker)?;

    let new = path.join(NEW_KEYSPACES_DIRECTORY);
    if new.try_exists()? {
        fs::remove_dir_all(&new)?;
    }
    let empty_list = |has_new_format| VersionFile {
        levels: vec![Vec::new(); LEVELS],
        blob_files: BTreeMap::new(),
        notes: Some(Notes {
            next_seqno: 1,
            has_new_format,
            ..Notes::default()
        }),
    };
    for (name, has_new_format) in [(META_KEYSPACE, true), (NEW_RECORDS_KEYSPACE, false)] {
        versions::create(&new.join(name), &empty_list(has_new_format).encode()?)?;
    }
    sync_directory(&new)?;

    let keyspaces = path.join(KEYSPACES_DIRECTORY);
    // An earlier release has not finished its creation, or the records have been deleted.
    if !entries(&keyspaces)?.is_empty() {
        set_aside(&keyspaces, path)?;
    }
    fs::rename(&new, &keyspaces)?;
    Ok(keyspaces.join(NEW_RECORDS_KEYSPACE))
}

fn check_version(path: &Path) -> Result<(), EngineError> {
    let marker = fs::read(path.join(VERSION_MARKER))?;
    match marker.strip_prefix(VERSION_MAGIC) {
        Some([VERSION_MAX, ..]) => Ok(()),
        Some([version, ..]) if *version > VERSION_MAX => Err(EngineError::newer()),
        _ => Err(EngineError::Corrupt(format!(
            "{} is damaged",
            path.join(VERSION_MARKER).display()
        ))),
    }
}

/// The version marker is written before any keyspace, so a directory without it must have none.
fn check_is_unused(path: &Path) -> Result<(), EngineError> {
    match entries(&path.join(KEYSPACES_DIRECTORY))?.first() {
        None => Ok(()),
        Some(entry) => Err(EngineError::Corrupt(format!(
            "{} contains `{}` but no readable `{VERSION_MARKER}` file: restore the directory, or \
             remove the node's data and let it join as a new node",
            path.display(),
            entry.strip_prefix(path).unwrap_or(entry).display()
        ))),
    }
}

fn has_version(path: &Path) -> io::Result<bool> {
    match fs::metadata(path.join(VERSION_MARKER)) {
        Ok(marker) => Ok(marker.len() > 0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

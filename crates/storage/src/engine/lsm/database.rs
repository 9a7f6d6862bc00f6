//! The directory of a fjall database, around the one keyspace that holds the records.
//!
//! fjall creates it, with its journal and its list of keyspaces, which release 0.5.0 needs. After
//! that, only the [tree](super::tree) of the keyspace changes.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use fjall::config::{BlockSizePolicy, PartitioningPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions};

use super::limits::{BLOCK_BYTES, SEPARATED_BYTES_MIN};
use super::{KEYSPACES_DIRECTORY, archives, strays, unwound_read, versions};
use crate::engine::EngineError;
use crate::engine::directory::{entries, sync_directory, sync_parent};

/// The one keyspace.
const KEYSPACE: &str = "records";

/// fjall's own names in its directory, for recognising a creation that was cut short.
pub(super) const VERSION_MARKER: &str = "version";
const VERSION_MAGIC: &[u8] = b"FJL";
/// The number behind it that this fjall writes, the greatest that it reads.
const VERSION_MAX: u8 = 3;
const LOCK: &str = "lock";
const FIRST_JOURNAL: &str = "0.jnl";

/// A database that no other process can open while this exists.
pub(super) struct Locked {
    /// The directory of the records.
    pub(super) keyspace: PathBuf,
    lock: File,
}

impl Drop for Locked {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is being started shares the file.
        let _ = self.lock.unlock();
    }
}

/// Checks the database in `path`, or creates one, and locks it.
pub(super) fn open(path: &Path) -> Result<Locked, EngineError> {
    // A later version may have other files, which must stay where they are.
    if has_version(path)? {
        check_version(path)?;
    }
    strays::set_all_aside(path)?;
    remove_unfinished_creation(path)?;
    versions::check_all(path)?;
    archives::check_all(&path.join(KEYSPACES_DIRECTORY))?;
    if versions::is_created(path)? {
        restore_empty_files(path)?;
    }
    let keyspace = match versions::used_keyspace(path)? {
        Some(keyspace) => keyspace,
        None => create(path)?,
    };
    let lock = File::options().write(true).open(path.join(LOCK))?;
    match lock.try_lock() {
        Ok(()) => Ok(Locked { keyspace, lock }),
        Err(TryLockError::WouldBlock) => Err(fjall::Error::Locked.into()),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// Creates a database, or completes its creation. Returns the directory of the records.
fn create(path: &Path) -> Result<PathBuf, EngineError> {
    fs::create_dir_all(path)?;
    let (_database, records) = match unwound_read(|| open_with_fjall(path)) {
        // fjall has sought a place before the start of a file.
        Err(EngineError::Io(error)) if error.kind() == io::ErrorKind::InvalidInput => {
            let what = format!("a file in {} is truncated ({error})", path.display());
            return Err(EngineError::Corrupt(what));
        }
        opened => opened?,
    };
    for directory in [records.path(), &path.join(KEYSPACES_DIRECTORY), path] {
        sync_directory(directory)?;
    }
    sync_parent(path)?;
    Ok(records.path().to_owned())
}

/// Opens the database as release 0.5.0 does, without threads of fjall's own.
pub(super) fn open_with_fjall(path: &Path) -> Result<(Database, Keyspace), EngineError> {
    let database = Database::builder(path).worker_threads_unchecked(0).open()?;
    let records = database.keyspace(KEYSPACE, || {
        // fjall records these. They take effect after a rollback.
        let separation =
            KvSeparationOptions::default().separation_threshold(SEPARATED_BYTES_MIN as u32);
        KeyspaceCreateOptions::default()
            .with_kv_separation(Some(separation))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .index_block_partitioning_policy(PartitioningPolicy::all(true))
            .filter_block_partitioning_policy(PartitioningPolicy::new([false, false, true]))
    })?;
    Ok((database, records))
}

/// Creates the lock file and the journal again if they are missing. Neither holds data. Without a
/// journal fjall would not recover its sequence number, and would hide all tables from scans.
fn restore_empty_files(path: &Path) -> io::Result<()> {
    let found = entries(path)?;
    if !found.iter().any(|file| strays::is_journal(file)) {
        File::create(path.join(FIRST_JOURNAL))?;
    }
    if !found.contains(&path.join(LOCK)) {
        File::create(path.join(LOCK))?;
    }
    Ok(())
}

/// Refuses what a later fjall has written: it would say no more than that it cannot read the
/// number.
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

/// Removes what a crash within the creation of a database left: files, but no version marker and
/// no keyspace, hence no data. fjall itself would refuse to open or to create over them.
fn remove_unfinished_creation(path: &Path) -> Result<(), EngineError> {
    if has_version(path)? {
        return Ok(());
    }
    let keyspaces = path.join(KEYSPACES_DIRECTORY);
    let mut used = entries(path)?;
    used.retain(|entry| strays::is_journal(entry) && !entry.ends_with(FIRST_JOURNAL));
    used.extend(entries(&keyspaces)?);
    if let Some(entry) = used.first() {
        return Err(EngineError::Corrupt(format!(
            "{} contains `{}` but no readable `{VERSION_MARKER}` file: restore the directory, or \
             remove the node's data and let it join as a new node",
            path.display(),
            entry.strip_prefix(path).unwrap_or(entry).display()
        )));
    }
    let files = [VERSION_MARKER, LOCK, FIRST_JOURNAL].map(|name| fs::remove_file(path.join(name)));
    for removed in files.into_iter().chain([fs::remove_dir(keyspaces)]) {
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(())
}

fn has_version(path: &Path) -> io::Result<bool> {
    match fs::metadata(path.join(VERSION_MARKER)) {
        Ok(marker) => Ok(marker.len() > 0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

//! Checks the lists of tables before fjall opens them.
//!
//! Each keyspace is a directory with a version file `vN`, which lists its tables and blob files,
//! and a file `current`, which names the version file. fjall deletes every file that is not listed,
//! and a whole keyspace that has no `current`. It never compares the checksum in `current`, so one
//! flipped bit would delete the data.
//!
//! ```text
//! current   N 8 | xxh3-128 of the version file 16 | checksum type 1
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Buf;
use xxhash_rust::xxh3::xxh3_128;

use super::{BLOBS_DIRECTORY, EngineError, KEYSPACES_DIRECTORY, TABLES_DIRECTORY};
use crate::engine::directory::entries;
use crate::engine::mark::MarkFile;

const CURRENT: &str = "current";

/// The keyspace in which fjall lists the others.
const META_KEYSPACE: &str = "0";

/// Refuses a database in which fjall would delete data because a list is damaged or missing.
pub(super) fn check_all(database: &Path) -> Result<(), EngineError> {
    let keyspaces = keyspaces(database)?;
    for keyspace in &keyspaces {
        // Without `current`, its creation was cut short. The meta keyspace is created first.
        let is_first = keyspace.ends_with(META_KEYSPACE) && keyspaces.len() > 1;
        if is_first || has_current(keyspace)? || has_files(keyspace)? {
            check(keyspace)?;
        }
        // fjall would open without the blob files, and panic at each value in them.
        let blobs = keyspace.join(BLOBS_DIRECTORY);
        if !keyspace.ends_with(META_KEYSPACE) && has_files(keyspace)? && !blobs.try_exists()? {
            return Err(damaged(&blobs, "is missing"));
        }
    }
    let meta = database.join(KEYSPACES_DIRECTORY).join(META_KEYSPACE);
    match keyspaces.is_empty() || keyspaces.contains(&meta) {
        true => Ok(()),
        false => Err(damaged(&meta, "is missing")),
    }
}

/// Whether a database has been created to the end, with the keyspace of the records.
pub(in crate::engine) fn is_created(database: &Path) -> io::Result<bool> {
    for keyspace in keyspaces(database)? {
        if !keyspace.ends_with(META_KEYSPACE) && has_current(&keyspace)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The number and the checksum of the version file that a keyspace would open with.
pub(super) fn current(keyspace: &Path) -> Result<(u64, u128), EngineError> {
    let path = keyspace.join(CURRENT);
    let bytes = read(&path)?;
    let mut rest = &bytes[..];
    let fields = rest.try_get_u64_le().ok().zip(rest.try_get_u128_le().ok());
    fields.ok_or_else(|| damaged(&path, "is truncated"))
}

fn check(keyspace: &Path) -> Result<(), EngineError> {
    let (number, checksum) = current(keyspace)?;
    let path = keyspace.join(format!("v{number}"));
    if MarkFile::read(keyspace)?.is_some_and(|marked| number < marked.version) {
        let what = "is older than the other files of the engine, as after a partial restore";
        return Err(damaged(&keyspace.join(CURRENT), what));
    }
    match xxh3_128(&read(&path)?) == checksum {
        true => Ok(()),
        false => Err(damaged(&path, "does not match its checksum in `current`")),
    }
}

fn keyspaces(database: &Path) -> io::Result<Vec<PathBuf>> {
    let mut all = entries(&database.join(KEYSPACES_DIRECTORY))?;
    all.retain(|path| path.is_dir());
    Ok(all)
}

fn has_current(keyspace: &Path) -> io::Result<bool> {
    keyspace.join(CURRENT).try_exists()
}

fn has_files(keyspace: &Path) -> io::Result<bool> {
    let [tables, blobs] = [TABLES_DIRECTORY, BLOBS_DIRECTORY].map(|it| keyspace.join(it));
    Ok(!entries(&tables)?.is_empty() || !entries(&blobs)?.is_empty())
}

fn read(path: &Path) -> Result<Vec<u8>, EngineError> {
    fs::read(path).map_err(|error| match EngineError::from(error) {
        error if error.is_damage() => damaged(path, &format!("cannot be read ({error})")),
        error => error,
    })
}

fn damaged(path: &Path, what: &str) -> EngineError {
    EngineError::Corrupt(format!("{} {what}", path.display()))
}

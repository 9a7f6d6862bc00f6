//! Finding, checking and replacing the [version file](super::version_file) of a keyspace.
//!
//! Each keyspace is a directory with a version file `vN`, which lists its tables and blob files,
//! and a file `current`, which names the version file. Opening deletes every file that is not
//! listed, and creates a database that has no `current`. So both are checked first.
//!
//! ```text
//! current   N 8 | xxh3-128 of the version file 16 | checksum type 1
//! ```

use std::io::Write;
use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::{Buf, BufMut};
use mds_types::planted;
use xxhash_rust::xxh3::xxh3_128;

use super::version_file::VersionFile;
use super::{BLOBS_DIRECTORY, EngineError, KEYSPACES_DIRECTORY, TABLES_DIRECTORY};
use crate::engine::directory::{entries, sync_directory};
use crate::engine::mark::MarkFile;

const CURRENT: &str = "current";
const NEXT: &str = "current.tmp";

/// The keyspace in which fjall lists the others.
pub(super) const META_KEYSPACE: &str = "0";

/// Refuses a database in which a list is damaged or missing.
pub(super) fn check_all(database: &Path) -> Result<(), EngineError> {
    let keyspaces = keyspaces(database)?;
    for keyspace in &keyspaces {
        // Without `current`, its creation was cut short. The meta keyspace is created first.
        let is_first = keyspace.ends_with(META_KEYSPACE) && keyspaces.len() > 1;
        if is_first || has_current(keyspace)? || has_files(keyspace)? {
            read_checked(keyspace)?;
        }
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

/// The keyspace of the records, if it has been created. If fjall had to repeat a creation, there
/// may be others, which have never been written to.
pub(super) fn records_keyspace(database: &Path) -> Result<Option<PathBuf>, EngineError> {
    let mut created = Vec::new();
    for keyspace in keyspaces(database)? {
        if !keyspace.ends_with(META_KEYSPACE) && has_current(&keyspace)? {
            let (number, _) = current(&keyspace)?;
            created.push((number, keyspace));
        }
    }
    created.sort();
    let most_written = created.pop().map(|(_, keyspace)| keyspace);
    match created.last() {
        Some((1.., other)) => Err(damaged(other, "is a second keyspace with records")),
        _ => Ok(most_written),
    }
}

/// Creates a keyspace with this version file. All is durable then, except the keyspace's own name.
pub(super) fn create(keyspace: &Path, content: &[u8]) -> io::Result<()> {
    // Release 0.6.0 would hand a keyspace with version zero to fjall.
    let number = 1;
    fs::create_dir_all(keyspace)?;
    write_synced(&path_of(keyspace, number), content)?;
    write_synced(&keyspace.join(CURRENT), &pointer_to(number, content))?;
    sync_directory(keyspace)
}

/// The content of `current`.
fn pointer_to(number: u64, content: &[u8]) -> Vec<u8> {
    let mut pointer = number.to_le_bytes().to_vec();
    pointer.put_u128_le(xxh3_128(content));
    pointer.put_u8(0);
    pointer
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = fs::File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// The current version file, with its number.
pub(super) fn read_current(keyspace: &Path) -> Result<(u64, VersionFile), EngineError> {
    let (number, bytes) = read_checked(keyspace)?;
    Ok((number, VersionFile::decode(&bytes)?))
}

/// A version file that is durable, but not yet current.
pub(super) struct Prepared<'a> {
    keyspace: &'a Path,
}

/// Writes the next version file. After an error, the current one is still current.
pub(super) fn prepare<'a>(
    keyspace: &'a Path,
    number: u64,
    content: &[u8],
) -> io::Result<Prepared<'a>> {
    let path = path_of(keyspace, number);
    planted!(FileListNotSynced => fs::write(path, content), else write_synced(&path, content))?;
    write_synced(&keyspace.join(NEXT), &pointer_to(number, content))?;
    if !planted!(FileListNameNotSynced) {
        sync_directory(keyspace)?;
    }
    Ok(Prepared { keyspace })
}

impl Prepared<'_> {
    /// After an error, it is unknown which version a restart finds.
    pub(super) fn make_current(self) -> Result<(), EngineError> {
        let next = self.keyspace.join(NEXT);
        let current = self.keyspace.join(CURRENT);
        planted!(CurrentOverwritten => fs::write(&current, fs::read(&next)?)?);
        fs::rename(next, current)?;
        planted!(CommitNotSynced => return Ok(()));
        Ok(sync_directory(self.keyspace)?)
    }
}

pub(super) fn remove(keyspace: &Path, number: u64) {
    // The next start tries again.
    let _ = fs::remove_file(path_of(keyspace, number));
}

pub(super) fn remove_all_but(keyspace: &Path, current: u64) -> io::Result<()> {
    let number_of = |path: &PathBuf| path.file_name()?.to_str()?.strip_prefix('v')?.parse().ok();
    for number in entries(keyspace)?.iter().filter_map(number_of) {
        if number != current {
            remove(keyspace, number);
        }
    }
    Ok(())
}

fn path_of(keyspace: &Path, number: u64) -> PathBuf {
    keyspace.join(format!("v{number}"))
}

fn read_checked(keyspace: &Path) -> Result<(u64, Vec<u8>), EngineError> {
    let (number, checksum) = current(keyspace)?;
    let path = path_of(keyspace, number);
    if MarkFile::read(keyspace)?.is_some_and(|marked| number < marked.version) {
        let what = "is older than the other files of the engine, as after a partial restore";
        return Err(damaged(&keyspace.join(CURRENT), what));
    }
    let bytes = read(&path)?;
    if xxh3_128(&bytes) != checksum {
        return Err(damaged(&path, "does not match its checksum in `current`"));
    }
    Ok((number, bytes))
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

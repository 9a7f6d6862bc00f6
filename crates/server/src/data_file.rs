//! Small files that the server keeps in a data directory. Each error names the file.

use std::path::Path;
use std::{fs, io};

use mds_disk::atomic_file;
use serde::de::DeserializeOwned;

/// `None` if the file does not exist.
pub(crate) fn contents(dir: &Path, name: &str) -> Result<Option<Vec<u8>>, String> {
    match fs::read(dir.join(name)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(dir, name, error)),
    }
}

/// The value of a JSON file. `None` if the file does not exist.
pub(crate) fn json<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<Option<T>, String> {
    let parsed = contents(dir, name)?.map(|bytes| serde_json::from_slice(&bytes));
    parsed.transpose().map_err(|error| failed(dir, name, error))
}

/// Replaces a file atomically. An unchanged file is not written, so a node starts on a full disk.
pub(crate) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), String> {
    if contents(dir, name)?.as_deref() == Some(bytes) {
        return Ok(());
    }
    atomic_file::write(&dir.join(name), "new", &[bytes]).map_err(|error| failed(dir, name, error))
}

pub(crate) fn failed(dir: &Path, name: &str, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", dir.join(name).display())
}

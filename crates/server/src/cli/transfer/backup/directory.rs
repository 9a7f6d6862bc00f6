//! A directory as the location of backups. Only its owner can read the files.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use mds_transfer::backup::Store;
use mds_transfer::{Error, Result};

use crate::atomic_file::{self, sync_parent};
use crate::cli::transfer::in_file;

/// A listing goes this many directories down: `data/ID/`.
const DEPTH_MAX: usize = 2;

pub(super) struct Directory(PathBuf);

/// The bytes that a file has in a range.
pub(super) fn read_range(mut file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let end = range.end.min(file.metadata()?.len());
    let length = end.saturating_sub(range.start);
    let mut bytes = Vec::with_capacity(length as usize);
    file.seek(SeekFrom::Start(range.start.min(end)))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

fn unless_absent<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Creates the directories above a file, durably.
fn create_parents(path: &Path) -> io::Result<()> {
    let is_missing = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let missing = Vec::from_iter(path.ancestors().skip(1).take_while(is_missing));
    for directory in missing.into_iter().rev() {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory)?;
        sync_parent(directory)?;
    }
    Ok(())
}

impl Directory {
    /// The directory is created with its first file.
    pub(super) fn at(path: &Path) -> Result<Directory> {
        match unless_absent(fs::metadata(path)).map_err(in_file(path))? {
            Some(found) if !found.is_dir() => Err(Error::Refused(format!(
                "{} is not a directory: give the one that has `backups` and `data` in it",
                path.display()
            ))),
            _ => Ok(Directory(path.to_owned())),
        }
    }

    fn add_files(&self, folder: &str, files: &mut BTreeMap<String, u64>) -> Result<()> {
        let path = self.0.join(folder);
        let entries = unless_absent(fs::read_dir(&path)).map_err(in_file(&path))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry.map_err(in_file(&path))?;
            let name = format!("{folder}/{}", entry.file_name().to_string_lossy());
            match unless_absent(fs::metadata(entry.path())).map_err(in_file(&entry.path()))? {
                Some(found) if found.is_file() => _ = files.insert(name, found.len()),
                Some(found) if found.is_dir() && name.split('/').count() <= DEPTH_MAX => {
                    self.add_files(&name, files)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Store for Directory {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        let path = self.0.join(name);
        let stored =
            create_parents(&path).and_then(|()| atomic_file::write(&path, "partial", &parts));
        stored.map_err(in_file(&path))
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let path = self.0.join(name);
        let read = File::open(&path).and_then(|file| read_range(&file, range));
        unless_absent(read).map_err(in_file(&path))
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let mut files = BTreeMap::new();
        self.add_files(folder, &mut files).map(|()| files)
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.0.join(name);
        let deleted = fs::remove_file(&path).and_then(|()| match name.split('/').count() {
            // A manifest must not return after a power failure, without its files.
            ..=DEPTH_MAX => sync_parent(&path),
            // The directory of a run goes with its last file.
            _ => Ok(_ = path.parent().map(fs::remove_dir)),
        });
        unless_absent(deleted).map(drop).map_err(in_file(&path))
    }

    fn place(&self, name: &str) -> String {
        match name {
            "" => self.0.display().to_string(),
            _ => self.0.join(name).display().to_string(),
        }
    }
}

//! A directory as the location of backups. Only its owner can read the files.
//!
//! What root stores there is given to that owner, so that one command with `sudo` does not lock a
//! service out of its own backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::{panic, thread};

use bytes::Bytes;
use mds_disk::{atomic_file, directories};
use mds_transfer::{Error, Result};

use crate::format::Store;

/// A listing goes this many directories down, so that it ends in a loop of symbolic links.
const DEPTH_MAX: usize = 8;

/// Another process may remove an empty directory just before a file is created in it.
const PUT_ATTEMPTS: usize = 3;

/// Files that are written at a time. A small backup would else spend most of its time in syncs.
const WRITERS_MAX: usize = 8;

pub(super) struct Directory(PathBuf);

/// The bytes that a file has in a range.
fn read_range(mut file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let end = range.end.min(file.metadata()?.len());
    let length = end.saturating_sub(range.start);
    let mut bytes = Vec::with_capacity(length as usize);
    file.seek(SeekFrom::Start(range.start.min(end)))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

fn in_file(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| {
        let why = format!("{}: {error}", path.display());
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Error::Refused(why),
            _ => Error::Unavailable(why),
        }
    }
}

fn unless_absent<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn folder_of(name: &str) -> &Path {
    Path::new(name.rsplit_once('/').map_or("", |(folder, _)| folder))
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

    /// The user and group that own the earlier backups, or else the location, if that exists.
    fn owner(&self) -> Option<(u32, u32)> {
        let earlier = fs::symlink_metadata(self.0.join("backups"));
        let owned = earlier.or_else(|_| fs::metadata(&self.0)).ok()?;
        Some((owned.uid(), owned.gid()))
    }

    /// Stores a file and the directories above it, durably. Only root may give them to the owner,
    /// and not on every file system, so a failure of that is no error.
    fn write(&self, path: &Path, parts: &[Bytes]) -> io::Result<()> {
        let (user, group) = self.owner().unzip();
        if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
            for created in directories::create(folder, directories::PRIVATE)? {
                let _ = lchown(created, user, group);
            }
        }
        atomic_file::create(path, "partial", |file| {
            let _ = fchown(&file, user, group);
            let mut file = BufWriter::new(file);
            parts.iter().try_for_each(|part| file.write_all(part))?;
            file.flush()
        })
    }

    /// Removes a folder and those above it, as far as they are empty. The top-level ones stay.
    fn remove_empty(&self, folder: &Path) {
        for folder in folder.ancestors().filter(|it| it.iter().count() > 1) {
            let _ = fs::remove_dir(self.0.join(folder));
        }
    }

    fn add_files(&self, folder: &str, files: &mut BTreeMap<String, u64>) -> Result<()> {
        let path = self.0.join(folder);
        let entries = unless_absent(fs::read_dir(&path)).map_err(in_file(&path))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry.map_err(in_file(&path))?;
            let name = Path::new(folder).join(entry.file_name());
            let name = name.to_string_lossy().into_owned();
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
        let write = || self.write(&path, &parts);
        let stored = (1..PUT_ATTEMPTS).find_map(|_| unless_absent(write()).transpose());
        let stored = stored.unwrap_or_else(write).map_err(in_file(&path));
        stored.inspect_err(|_| self.remove_empty(folder_of(name)))
    }

    fn put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Result<()> {
        let write = |share: &[(String, Vec<Bytes>)]| {
            (share.iter()).try_for_each(|(name, parts)| self.put(name, parts.clone()))
        };
        let mut shares = files.chunks(files.len().div_ceil(WRITERS_MAX).max(1));
        let own = shares.next().unwrap_or_default();
        thread::scope(|scope| {
            let spawn = |share| thread::Builder::new().spawn_scoped(scope, move || write(share));
            let writers = Vec::from_iter(shares.map(|share| (share, spawn(share))));
            let join = |(share, writer): (_, io::Result<thread::ScopedJoinHandle<_>>)| match writer
            {
                Ok(writer) => writer.join().unwrap_or_else(|it| panic::resume_unwind(it)),
                Err(_) => write(share),
            };
            write(own).and_then(|()| writers.into_iter().try_for_each(join))
        })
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

    fn folders(&self, folder: &str) -> Result<BTreeSet<String>> {
        let path = self.0.join(folder);
        let entries = unless_absent(fs::read_dir(&path)).map_err(in_file(&path))?;
        let mut names = BTreeSet::new();
        for entry in entries.into_iter().flatten() {
            let entry = entry.map_err(in_file(&path))?;
            if entry.path().is_dir() {
                names.insert(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.delete_all(&[name.to_owned()])
    }

    fn delete_all(&self, names: &[String]) -> Result<()> {
        let mut paths = names.iter().map(|name| self.0.join(name));
        let deleted = paths.try_for_each(|path| {
            let deleted = unless_absent(fs::remove_file(&path));
            deleted.map(drop).map_err(in_file(&path))
        });
        for folder in BTreeSet::from_iter(names.iter().map(|name| folder_of(name))) {
            // A manifest must not return after a power failure, without its files.
            let path = self.0.join(folder);
            let synced = File::open(&path).and_then(|it| it.sync_all());
            unless_absent(synced).map_err(in_file(&path))?;
            self.remove_empty(folder);
        }
        deleted
    }

    fn place(&self, name: &str) -> String {
        match name {
            "" => self.0.display().to_string(),
            _ => self.0.join(name).display().to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_files_are_all_stored_and_the_failure_of_any_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let store = Directory::at(root.path()).unwrap();
        let file = |number| (format!("a/b/{number}"), vec![Bytes::from("x")]);
        let mut files = Vec::from_iter((0..3 * WRITERS_MAX + 1).map(file));
        store.put_all(files.clone()).unwrap();
        assert_eq!(store.list("a").unwrap().len(), files.len());
        files[2 * WRITERS_MAX].0 = format!("a/b/{}", "x".repeat(1_000));
        assert!(store.put_all(files).is_err());
        store.put_all(Vec::new()).unwrap();
    }

    #[test]
    fn files_and_folders_belong_to_the_owner_of_the_location() {
        let root = tempfile::tempdir().unwrap();
        // Without root, the owner stays the user of this test.
        let _ = lchown(root.path(), Some(65_534), None);
        let store = Directory::at(root.path()).unwrap();
        store.put("a/b/file", Vec::new()).unwrap();
        let owner_of = |name| fs::metadata(root.path().join(name)).unwrap().uid();
        assert_eq!(["a", "a/b", "a/b/file"].map(owner_of), [owner_of(""); 3]);
    }

    #[test]
    fn a_folder_goes_with_its_last_file() {
        let root = tempfile::tempdir().unwrap();
        let store = Directory::at(root.path()).unwrap();
        let names = ["a/b/c/d/1", "a/b/c/e/2", "a/b/3"].map(str::to_owned);
        let files = names.clone().map(|name| (name, vec![Bytes::new()]));
        store.put_all(files.into()).unwrap();
        assert_eq!(store.list("").unwrap().len(), 3);
        assert_eq!(store.folders("a/b").unwrap(), ["c".to_owned()].into());
        store.delete_all(&names[..2]).unwrap();
        assert_eq!(store.list("a").unwrap(), [(names[2].clone(), 0)].into());
        store.delete_all(&names).unwrap();
        let too_long = format!("a/f/{}", "x".repeat(1_000));
        assert!(store.put(&too_long, Vec::new()).is_err());
        assert_eq!(fs::read_dir(root.path().join("a")).unwrap().count(), 0);
    }
}

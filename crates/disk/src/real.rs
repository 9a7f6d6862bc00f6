//! The disk of the machine: plain files below one root directory.
//!
//! Blocking `std::fs` calls, nothing cached. A file is synced with `fdatasync` (which includes the
//! length, as reading the data back needs it), a directory with `fsync` on the directory itself.
//!
//! **Spare descriptors.** A process that has no descriptor left could not begin a segment, or sync
//! the directory of one that it has renamed. So a few are kept open for nothing, and closed when a
//! file is to be opened and there is no other way. Another thread may take the descriptor that is
//! freed. A directory that then cannot be opened is synced with its whole file system.
//!
//! What it does not do: retry what has failed. A failed sync is reported once
//! and means that the file must not be used any more (see the contract in the [crate]
//! documentation).

use std::fs::{File, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{fs, io};

use parking_lot::Mutex;

use super::direct::DirectTail;
use super::growth::Growth;
use super::{Disk, DiskFile, direct};
use crate::shortage::retold;
use crate::{Capacity, Shortage, sync_times};

/// Descriptors kept back for the log, the ledger, hints and Raft, which each open one or two at a
/// time.
const SPARE_FILES: usize = 8;

/// Files below a root directory.
#[derive(Clone, Debug)]
pub struct RealDisk {
    root: PathBuf,
    /// The root directory, open for as long as the disk is used.
    root_handle: Option<Arc<File>>,
    spares: Arc<Mutex<Vec<File>>>,
}

impl RealDisk {
    /// Files below `root`, which must exist.
    pub fn new(root: PathBuf) -> RealDisk {
        let disk = RealDisk {
            root_handle: File::open(&root).ok().map(Arc::new),
            root,
            spares: Arc::default(),
        };
        disk.keep_spares();
        disk
    }

    /// Does what opens a file, in the place of a spare descriptor if there is no other.
    fn opening<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            let opened = open();
            match opened.as_ref().err().and_then(Shortage::of) {
                Some(Shortage::OpenFiles) if self.give_up_spare() => {}
                Some(_) => return opened,
                None => {
                    self.keep_spares();
                    return opened;
                }
            }
        }
    }

    fn give_up_spare(&self) -> bool {
        self.spares.lock().pop().is_some()
    }

    /// Opens what spares there ought to be, as far as the system gives them.
    fn keep_spares(&self) {
        let mut spares = self.spares.lock();
        while spares.len() < SPARE_FILES
            && let Ok(spare) = File::open(&self.root)
        {
            spares.push(spare);
        }
    }

    /// Syncs the file system of a directory without a new descriptor. None if that is impossible.
    fn sync_file_system(&self, dir: &Path) -> Option<io::Result<()>> {
        let root = self.root_handle.as_deref()?;
        let is_same_device = root.metadata().ok()?.dev() == fs::metadata(dir).ok()?.dev();
        #[cfg(target_os = "linux")]
        let sync = || Some(rustix::fs::syncfs(root).map_err(io::Error::from));
        #[cfg(not(target_os = "linux"))]
        let sync = || None;
        is_same_device.then(sync)?
    }

    /// The directory that all paths are relative to.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Where a relative path lies; whatever could lead out of the root is refused.
    fn path(&self, path: &str) -> io::Result<PathBuf> {
        let relative = Path::new(path);
        let stays_inside = relative
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        if !stays_inside {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("`{path}` is not a relative path inside the data directory"),
            ));
        }
        Ok(self.root.join(relative))
    }
}

/// Says which file an error is about.
fn named<T>(result: io::Result<T>, path: &Path) -> io::Result<T> {
    result.map_err(|error| retold(&error, format!("{}: {error}", path.display())))
}

impl Disk for RealDisk {
    fn create(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.path(path)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true);
        let file = self.opening(|| options.open(&path));
        Ok(Box::new(RealFile::new(named(file, &path)?, 0)))
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        let path = self.path(path)?;
        let file = self.opening(|| OpenOptions::new().read(true).write(true).open(&path));
        let file = named(file, &path)?;
        let end = named(file.metadata(), &path)?.len();
        Ok(Box::new(RealFile::new(file, end)))
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let path = self.path(path)?;
        named(self.opening(|| fs::read(&path)), &path)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let dir = self.path(dir)?;
        let mut names = Vec::new();
        for entry in named(self.opening(|| fs::read_dir(&dir)), &dir)? {
            // A name that is not UTF-8 is none of ours.
            if let Ok(name) = named(entry, &dir)?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        let dir = self.path(dir)?;
        named(fs::create_dir_all(&dir), &dir)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.path(from)?, self.path(to)?);
        named(fs::rename(&from, &to), &from)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let path = self.path(path)?;
        named(fs::remove_file(&path), &path)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let dir = self.path(dir)?;
        let synced = match self.opening(|| File::open(&dir)) {
            Ok(file) => file.sync_all(),
            Err(error) if Shortage::of(&error) == Some(Shortage::OpenFiles) => {
                self.sync_file_system(&dir).unwrap_or(Err(error))
            }
            Err(error) => Err(error),
        };
        named(synced, &dir)
    }

    fn capacity(&self) -> Option<Capacity> {
        Capacity::of(&self.root).ok()
    }
}

struct RealFile {
    file: File,
    /// Where the next append goes.
    end: u64,
    /// That position at the last reservation, and the syncs since then.
    reserved_at: u64,
    syncs: u64,
    /// The end of the reserved space.
    reserved_to: u64,
    /// The end of the zeroes that were written into it.
    zeroed_to: u64,
    growth: Growth,
    /// While the page cache is bypassed.
    direct: Option<DirectTail>,
}

/// The unit in which a file system records which allocated space has been written.
const BLOCK_BYTES: u64 = 4_096;

impl RealFile {
    fn new(file: File, end: u64) -> RealFile {
        RealFile {
            file,
            end,
            reserved_at: end,
            syncs: 0,
            reserved_to: 0,
            zeroed_to: 0,
            growth: Growth::default(),
            direct: None,
        }
    }

    fn write_zeroes(&mut self, until: u64) -> io::Result<()> {
        if let Some(direct) = &mut self.direct {
            return direct.write_zeroes(&self.file, until);
        }
        static ZEROES: [u8; 64 * 1024] = [0; 64 * 1024];
        let mut at = self.end;
        while at < until {
            let count = (until - at).min(ZEROES.len() as u64);
            self.file.write_all_at(&ZEROES[..count as usize], at)?;
            at += count;
        }
        Ok(())
    }

    /// Extends the file without writing. It calls the C library, where tests inject a full disk.
    fn allocate(&self, bytes: u64) -> bool {
        let (Ok(at), Ok(bytes)) = (self.end.try_into(), bytes.try_into()) else {
            return false;
        };
        // SAFETY: the descriptor is open, and the call takes no pointer.
        unsafe { libc::fallocate(self.file.as_raw_fd(), 0, at, bytes) == 0 }
    }
}

impl DiskFile for RealFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(direct) = &mut self.direct {
            let pushed = direct.push(&self.file, bytes);
            self.end = direct.end();
            return pushed.and_then(|()| direct.write(&self.file));
        }
        let mut rest = bytes;
        while !rest.is_empty() {
            match self.file.write_at(rest, self.end) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.end += count as u64;
                    rest = &rest[count..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn append_deferred(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.direct {
            Some(direct) if self.end + bytes.len() as u64 <= self.reserved_to => {
                let pushed = direct.push(&self.file, bytes);
                self.end = direct.end();
                pushed
            }
            _ => self.append(bytes),
        }
    }

    fn write_deferred(&mut self) -> io::Result<()> {
        let direct = self.direct.as_mut();
        direct.map_or(Ok(()), |direct| direct.write(&self.file))
    }

    fn bypass_cache(&mut self) -> bool {
        if self.direct.is_none() {
            self.direct = DirectTail::begin(&self.file, self.end);
        }
        self.direct.is_some()
    }

    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        // The first sync of an allocated block has to update the file's metadata. That is cheap if
        // the disk is fast and several syncs share a block. Otherwise it pays to write the zeroes.
        let syncs_share_blocks =
            self.end.saturating_sub(self.reserved_at) <= self.syncs * BLOCK_BYTES;
        (self.reserved_at, self.syncs) = (self.end, 0);
        let is_metadata_cheap = syncs_share_blocks && !self.growth.is_slow();
        if !(is_metadata_cheap && self.allocate(bytes)) {
            self.write_zeroes(self.end + bytes)?;
            self.zeroed_to = self.end + bytes;
        }
        self.reserved_to = self.end + bytes;
        Ok(())
    }

    fn is_growth_slow(&self) -> bool {
        self.growth.is_slow()
    }

    fn sync(&mut self) -> io::Result<()> {
        let began = Instant::now();
        self.write_deferred()?;
        self.syncs += 1;
        let written = Instant::now();
        let synced = self.file.sync_data();
        let ended = Instant::now();
        sync_times::record(ended - began);
        let written_bytes = self.end.max(self.zeroed_to);
        self.growth.on_sync(written_bytes, ended - written);
        synced
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.end)
    }

    fn truncate(&mut self, len: u64) -> io::Result<()> {
        if let Some(tail) = &self.direct {
            direct::set_direct(&self.file, false)?;
            let unwritten = tail.unwritten();
            let at = self.end - unwritten.len() as u64;
            let kept = len.saturating_sub(at).min(unwritten.len() as u64);
            self.file.write_all_at(&unwritten[..kept as usize], at)?;
        }
        self.direct = None;
        self.reserved_to = 0;
        self.zeroed_to = 0;
        self.file.set_len(len)?;
        self.end = self.end.min(len);
        Ok(())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            match self
                .file
                .read_at(&mut buf[filled..], offset + filled as u64)
            {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> (tempfile::TempDir, RealDisk) {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path().to_path_buf());
        (dir, disk)
    }

    #[test]
    fn keeps_the_contract_of_a_disk() {
        let (_dir, disk) = disk();
        super::super::tests::conformance(&disk);
    }

    #[test]
    fn a_file_that_bypasses_the_cache_holds_all_appends_and_then_zeroes() {
        let (_dir, disk) = disk();
        let mut file = disk.create("log").unwrap();
        let mut all = b"header".to_vec();
        file.append(&all).unwrap();
        file.bypass_cache();
        let assert_holds = |all: &[u8]| {
            let content = disk.read("log").unwrap();
            assert!(content[..all.len()] == *all);
            assert!(content[all.len()..].iter().all(|byte| *byte == 0));
        };
        let lengths = [1, 4_089, 4_096, 5, 70_000, 2_500_000, 3, 9_000, 17];
        for (round, length) in lengths.into_iter().cycle().take(27).enumerate() {
            if round % 4 == 0 {
                file.reserve(20_000).unwrap();
            }
            let bytes: Vec<u8> = (0..length).map(|at| (at % 251 + 1) as u8).collect();
            all.extend(&bytes);
            if round % 2 == 1 {
                file.append_deferred(&bytes).unwrap();
            } else {
                file.append(&bytes).unwrap();
                assert_holds(&all);
            }
            if round % 5 == 0 {
                file.sync().unwrap();
                assert_holds(&all);
            }
            assert_eq!(file.len().unwrap(), all.len() as u64);
        }
        file.reserve(20_000).unwrap();
        file.append_deferred(b"kept, cut").unwrap();
        all.extend(b"kept");
        file.truncate(all.len() as u64).unwrap();
        assert!(disk.read("log").unwrap() == all);
    }

    #[test]
    fn paths_do_not_lead_out_of_the_root() {
        let (_dir, disk) = disk();
        for path in ["../x", "/etc/passwd", "a/../../x"] {
            let error = disk.read(path).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{path}");
        }
    }

    #[test]
    fn errors_name_the_file() {
        let (_dir, disk) = disk();
        let error = disk.read("log/absent").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().contains("log/absent"), "{error}");
    }
}

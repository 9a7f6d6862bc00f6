//! Files that survive crashes, for the store and for Raft: the [`Disk`] interface, log [`frame`]s,
//! small state files ([`cell`]) and the data directory ([`datadir`]).
//!
//! [`Disk`] is deliberately small, so that a faulty disk in memory can stand in for the real one:
//! append-only files, explicit syncs, atomic rename. Paths are relative to the data directory,
//! `/`-separated, never contain `..`.
//!
//! **Contract.** What was appended survives a *process* crash once `append` returned, and a *power*
//! loss only once [`DiskFile::sync`] returned. A created, renamed or removed name survives power
//! loss only once [`Disk::sync_dir`] of its directory returned. After any failed `sync` nothing is
//! known about the unsynced bytes of that file: the caller must stop using it (fsync failures are
//! not retryable: Rebello et al., *Can Applications Recover from fsync Failures?*, ATC 2020).

pub mod atomic_file;
pub mod cell;
pub mod datadir;
mod direct;
pub mod directories;
pub mod faulty;
pub mod frame;
mod growth;
pub mod real;
mod shortage;
pub mod sync_times;
pub mod synced_length;
mod uncached;

use std::io;
use std::path::Path;

pub use faulty::FaultyDisk;
pub use real::RealDisk;
pub use shortage::Shortage;
pub use uncached::UncachedReader;

/// The size of a file system and its free space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capacity {
    /// Bytes that this user may still write.
    pub free_bytes: u64,
    /// Bytes in all.
    pub total_bytes: u64,
}

impl Capacity {
    /// Measures the file system that holds `path`.
    ///
    /// # Errors
    /// If the file system does not report its size.
    pub fn of(path: &Path) -> io::Result<Capacity> {
        let stats = rustix::fs::statvfs(path)?;
        if stats.f_blocks == 0 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok(Capacity {
            free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
            total_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
        })
    }
}

/// A directory of append-only files.
pub trait Disk: Send + Sync + 'static {
    /// Creates a new, empty file for appending; it must not exist yet.
    fn create(&self, path: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file for appending and reading.
    fn open(&self, path: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Reads a whole file.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// Names in a directory (not paths), sorted. An absent directory is an error of kind
    /// `NotFound`.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Creates a directory and its parents; it may exist already.
    fn create_dir(&self, dir: &str) -> io::Result<()>;

    /// Renames a file, replacing what stands at `to`, atomically.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &str) -> io::Result<()>;

    /// Makes creations, renames and removals in a directory durable. `""` is the data directory.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;

    /// The size and the free space of the disk, if they are known.
    fn capacity(&self) -> Option<Capacity> {
        None
    }
}

/// One append-only file.
pub trait DiskFile: Send {
    /// Appends all of `bytes`, or fails having appended some prefix of them.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// As [`DiskFile::append`], but after [`DiskFile::bypass_cache`] bytes that fit into reserved
    /// space may stay in the process until the next append, sync or [`DiskFile::write_deferred`].
    fn append_deferred(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.append(bytes)
    }

    /// Hands deferred bytes to the operating system.
    fn write_deferred(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Says that almost every append will be synced at once, and that the file will not be read.
    /// If this returns true, appends may leave zeroes behind them as [`DiskFile::reserve`] does,
    /// and [`DiskFile::read_at`] may fail, both until [`DiskFile::truncate`].
    fn bypass_cache(&mut self) -> bool {
        false
    }

    /// Makes room for appends of so many bytes: the file is longer by as many zeroes, and appends
    /// go over them. Syncing an append that does not change the length costs a file system half as
    /// much or less. The zeroes are no part of [`DiskFile::len`], but of what [`Disk::read`] shows,
    /// until [`DiskFile::truncate`] cuts them off.
    ///
    /// # Errors
    /// As an append. What was appended before is as it was.
    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        let _ = bytes;
        Ok(())
    }

    /// Whether the syncs that followed the file's growth have been slow, as on network storage.
    /// [`DiskFile::reserve`] then pays for larger appends too.
    fn is_growth_slow(&self) -> bool {
        false
    }

    /// Makes all appended bytes durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Bytes that were in the file when it was opened, and that were appended since.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Cuts the file to `len` bytes, and what was reserved; not durable before the next sync.
    fn truncate(&mut self, len: u64) -> io::Result<()>;

    /// Reads up to `buf.len()` bytes from `offset`; fewer only at the end of the file.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize>;
}

/// Writes a file so that it is there completely or not at all, and returns it for appending. It is
/// written and synced as `temporary`, a name in the same directory, and then renamed over `path`.
/// The caller syncs the directory.
///
/// # Errors
/// The disk's. What stood at `path` is still there, and `temporary` may be left behind; the next
/// attempt removes it.
pub fn write_whole(
    disk: &dyn Disk,
    temporary: &str,
    path: &str,
    write: impl FnOnce(&mut dyn DiskFile) -> io::Result<()>,
) -> io::Result<Box<dyn DiskFile>> {
    match disk.remove(temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = disk.create(temporary)?;
    write(&mut *file)?;
    file.sync()?;
    disk.rename(temporary, path)?;
    Ok(file)
}

/// Removes a file if it exists, and syncs its directory.
pub fn remove_durably(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.sync_dir(parent(path)),
    }
}

/// Removes a file that a listing has found. A directory of that name is another program's, and
/// stays.
///
/// # Errors
/// If the disk fails.
pub fn remove_unless_directory(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove(path) {
        Err(_) if disk.list(path).is_ok() => Ok(()),
        removed => removed,
    }
}

/// The directory that holds `path`.
fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Whether a read has failed because the device does not return the stored bytes.
///
/// Through the page cache every such failure is `EIO`, and so is a bad checksum on btrfs and ZFS. A
/// direct read gets the block layer's own number instead (`blk_errors` in Linux). It has to count
/// the same, or the way in which a sector is first read would decide whether it is repaired. The
/// other numbers of that table mean a [`Shortage`], or a request that the device does not take.
pub fn is_media_error(error: &io::Error) -> bool {
    const NUMBERS: [i32; 11] = [
        libc::EIO,
        // A bad sector, and one whose protection information does not match.
        libc::ENODATA,
        libc::EILSEQ,
        // The device has given up, or has tried for too long.
        libc::EREMOTEIO,
        libc::ETIMEDOUT,
        libc::ETIME,
        // It is out of reach, offline, or reserved by another host.
        libc::ENOLINK,
        libc::ENODEV,
        libc::EBADE,
        // Damaged metadata on ext4 and XFS.
        libc::EBADMSG,
        libc::EUCLEAN,
    ];
    let number = error.raw_os_error();
    number.is_some_and(|number| NUMBERS.contains(&number))
        || error.kind() == io::ErrorKind::InvalidData
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::ErrorKind;

    #[test]
    fn each_error_of_the_block_layer_is_classified_with_or_without_its_number() {
        use libc::*;
        let of_device = [
            EIO, ENODATA, EILSEQ, EREMOTEIO, ETIMEDOUT, ETIME, ENOLINK, ENODEV, EBADE,
        ];
        let of_resources = [ENOSPC, ENOMEM, EAGAIN, EBUSY];
        let of_request = [EOPNOTSUPP, EINVAL, ETOOMANYREFS, EOVERFLOW];
        for number in [&of_device[..], &of_resources, &of_request].concat() {
            let error = io::Error::from_raw_os_error(number);
            let named = shortage::retold(&error, format!("log/1: {error}"));
            let expected = of_device.contains(&number);
            assert_eq!(is_media_error(&error), expected, "{error}");
            assert_eq!(is_media_error(&named), expected, "{named}");
        }
    }

    /// What every disk does when nothing fails.
    pub(super) fn conformance(disk: &dyn Disk) {
        let kind = |result: io::Result<()>| result.unwrap_err().kind();
        assert_eq!(disk.list("log").unwrap_err().kind(), ErrorKind::NotFound);
        disk.create_dir("log/deep").unwrap();
        disk.create_dir("log/deep").unwrap();
        disk.sync_dir("").unwrap();

        let mut file = disk.create("log/a").unwrap();
        assert!(file.is_empty().unwrap());
        file.append(b"one").unwrap();
        file.append(b"two").unwrap();
        file.sync().unwrap();
        assert_eq!(file.len().unwrap(), 6);
        assert_eq!(disk.read("log/a").unwrap(), b"onetwo");
        let mut buf = [0; 4];
        assert_eq!(file.read_at(1, &mut buf).unwrap(), 4);
        assert_eq!(&buf, b"netw");
        assert_eq!(file.read_at(4, &mut buf).unwrap(), 2);
        assert_eq!(file.read_at(60, &mut buf).unwrap(), 0);
        file.truncate(4).unwrap();
        file.append(b"!").unwrap();
        assert_eq!(disk.read("log/a").unwrap(), b"onet!");
        file.reserve(3).unwrap();
        assert_eq!(disk.read("log/a").unwrap(), b"onet!\0\0\0");
        file.append(b"two").unwrap();
        assert_eq!(file.len().unwrap(), 8);
        file.append(b"three").unwrap();
        assert_eq!(disk.read("log/a").unwrap(), b"onet!twothree");
        file.truncate(4).unwrap();
        file.reserve(5).unwrap();
        file.append(b"!").unwrap();
        file.truncate(5).unwrap();
        assert_eq!(disk.read("log/a").unwrap(), b"onet!");

        assert_eq!(
            kind(disk.create("log/a").map(drop)),
            ErrorKind::AlreadyExists
        );
        assert_eq!(kind(disk.open("log/b").map(drop)), ErrorKind::NotFound);
        assert_eq!(kind(disk.create("no/b").map(drop)), ErrorKind::NotFound);
        assert_eq!(kind(disk.rename("log/b", "log/c")), ErrorKind::NotFound);
        assert_eq!(kind(disk.remove("log/b")), ErrorKind::NotFound);
        assert_eq!(kind(disk.sync_dir("no")), ErrorKind::NotFound);

        disk.create("log/b").unwrap().append(b"b").unwrap();
        disk.open("log/b").unwrap().append(b"c").unwrap();
        assert_eq!(disk.list("log").unwrap(), ["a", "b", "deep"]);
        disk.rename("log/b", "log/a").unwrap();
        disk.sync_dir("log").unwrap();
        assert_eq!(disk.list("log").unwrap(), ["a", "deep"]);
        assert_eq!(disk.read("log/a").unwrap(), b"bc");
        // The replaced file lives on for those who hold it.
        file.append(b"?").unwrap();
        assert_eq!(file.len().unwrap(), 6);
        disk.remove("log/a").unwrap();
        assert_eq!(disk.read("log/a").unwrap_err().kind(), ErrorKind::NotFound);
    }
}

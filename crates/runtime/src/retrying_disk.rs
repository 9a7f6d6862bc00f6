//! The disk of the control thread: where something is short it waits, as a slow disk would.
//!
//! Raft cannot refuse an entry and go on, and each epoch brings one. So a node whose disk is full
//! would end within minutes. While its control thread waits it is silent in gossip and in Raft, and
//! the data thread serves on.
//!
//! **Invariants**
//!
//! 1. Each byte of an append is written once, however often that is cut short.
//! 2. A sync is never repeated: after one that failed, nobody knows what is on disk.
//! 3. Nobody waits while the node starts, or once it is to stop.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mds_disk::{Disk, DiskFile, Shortage};
use tokio::sync::watch;

/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// Whether a shortage is waited out.
#[derive(Clone, Default)]
pub(super) struct RetryPolicy(Arc<OnceLock<watch::Receiver<bool>>>);

impl RetryPolicy {
    /// It is from now on, until this says that the node is to stop.
    pub(super) fn last_until(&self, stop: watch::Receiver<bool>) {
        self.0.get_or_init(|| stop);
    }

    /// Wraps a disk so that it retries by this policy.
    pub(super) fn with(&self, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        let policy = self.clone();
        Arc::new(RetryingDisk { disk, policy })
    }

    fn lasts(&self) -> bool {
        let stop = self.0.get();
        stop.is_some_and(|stop| stop.has_changed().is_ok() && !*stop.borrow())
    }

    fn retry<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut is_told = false;
        loop {
            let result = operation();
            let shortage = result.as_ref().err().and_then(Shortage::of);
            let Some(shortage) = shortage.filter(|_| self.lasts()) else {
                return result;
            };
            if !std::mem::replace(&mut is_told, true) {
                tracing::error!("{shortage}: until it is resolved, peers consider this node down");
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn file(
        &self,
        open: impl FnMut() -> io::Result<Box<dyn DiskFile>>,
    ) -> io::Result<Box<dyn DiskFile>> {
        let (file, policy) = (self.retry(open)?, self.clone());
        Ok(Box::new(RetryingFile { file, policy }))
    }
}

struct RetryingDisk {
    disk: Arc<dyn Disk>,
    policy: RetryPolicy,
}

impl Disk for RetryingDisk {
    fn create(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        self.policy.file(|| self.disk.create(path))
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        self.policy.file(|| self.disk.open(path))
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.policy.retry(|| self.disk.read(path))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.policy.retry(|| self.disk.list(dir))
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        self.policy.retry(|| self.disk.create_dir(dir))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.policy.retry(|| self.disk.rename(from, to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.policy.retry(|| self.disk.remove(path))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
}

struct RetryingFile {
    file: Box<dyn DiskFile>,
    policy: RetryPolicy,
}

impl DiskFile for RetryingFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let start = self.file.len()?;
        self.policy.retry(|| {
            let written = self.file.len()? - start;
            self.file.append(&bytes[written as usize..])
        })
    }

    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        self.policy.retry(|| self.file.reserve(bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.policy.retry(|| self.file.truncate(len))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.policy.retry(|| self.file.read_at(offset, buf))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It has room for two bytes at a time.
    struct Narrow(Vec<u8>);

    impl DiskFile for Narrow {
        fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
            self.0.extend(bytes.iter().take(2));
            match bytes.len() {
                ..=2 => Ok(()),
                _ => Err(io::ErrorKind::StorageFull.into()),
            }
        }

        fn sync(&mut self) -> io::Result<()> {
            Err(io::ErrorKind::StorageFull.into())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(self.0.len() as u64)
        }

        fn truncate(&mut self, _: u64) -> io::Result<()> {
            Err(io::Error::other("broken"))
        }

        fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
            io::Read::read(&mut &self.0[offset as usize..], buf)
        }
    }

    #[test]
    fn an_append_goes_on_where_it_was_cut_short_as_long_as_the_node_runs() {
        let (policy, (stop, stopped)) = (RetryPolicy::default(), watch::channel(false));
        let mut file = policy.file(|| Ok(Box::new(Narrow(Vec::new())))).unwrap();
        assert!(file.append(b"abc").is_err(), "it starts");
        policy.last_until(stopped);
        file.append(b"12345").unwrap();
        assert!(file.sync().is_err() && file.truncate(0).is_err());
        stop.send_replace(true);
        assert!(file.append(b"xyz").is_err(), "it is to stop");
        let mut all = [0; 16];
        let length = file.read_at(0, &mut all).unwrap();
        assert_eq!(&all[..length], b"ab12345xy");
    }
}

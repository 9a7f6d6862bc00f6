//! The store, as the [long reads](mds_node::front::Task) of the front-end see it.
//!
//! Their workers also evaluate other reads, which must go on if the disk hangs. So a thread of its
//! own reads the disk, and a worker waits for it only briefly. The front-end asks the replicas for
//! the pages that it does not get.

use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use mds_node::front::LocalStore;
use mds_storage::store::StoreReader;
use mds_types::Record;

/// How long a worker waits for the disk.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// One for each worker. Beyond them, the disk is stuck.
const QUEUED_MAX: usize = 4;

/// Keys, and who waits for their records.
type Fetch = (Vec<Bytes>, Sender<Vec<Record>>);

/// The queue of the thread that reads the disk. That ends when this is dropped.
struct Fetcher(SyncSender<Fetch>);

impl Fetcher {
    fn start(read: impl Fn(&[Bytes]) -> Vec<Record> + Send + 'static) -> Fetcher {
        let (queue, fetches) = sync_channel::<Fetch>(QUEUED_MAX);
        let thread = std::thread::Builder::new().name("mds-pages".to_owned());
        let started = thread.spawn(move || {
            for (keys, waiter) in fetches {
                // The worker may have given up.
                let _ = waiter.send(read(&keys));
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the thread that fetches pages for long reads");
        }
        Fetcher(queue)
    }

    fn fetch(&self, keys: Vec<Bytes>, wait_max: Duration) -> Option<Vec<Record>> {
        let (waiter, records) = channel();
        self.0.try_send((keys, waiter)).ok()?;
        records.recv_timeout(wait_max).ok()
    }
}

struct OwnStore {
    reader: StoreReader,
    /// It starts when it is first needed.
    fetcher: OnceLock<Fetcher>,
}

pub(super) fn of(reader: StoreReader) -> Arc<dyn LocalStore> {
    let fetcher = OnceLock::new();
    Arc::new(OwnStore { reader, fetcher })
}

impl LocalStore for OwnStore {
    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Record>> {
        self.reader.get_from_memory(key)
    }

    fn get_together(&self, keys: Vec<Bytes>) -> Vec<Record> {
        let fetcher = self.fetcher.get_or_init(|| {
            let reader = self.reader.clone();
            Fetcher::start(move |keys| {
                let groups = keys.chunks(reader.reads_in_flight());
                let records = groups.flat_map(|keys| reader.get_together(keys));
                records.flatten().flatten().collect()
            })
        });
        fetcher.fetch(keys, WAIT_MAX).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_does_not_wait_for_a_disk_that_hangs() {
        let (disk, hanging) = channel::<()>();
        let (begins, has_begun) = channel();
        let fetcher = Fetcher::start(move |_| {
            let _ = (begins.send(()), hanging.recv());
            Vec::new()
        });
        assert_eq!(fetcher.fetch(Vec::new(), Duration::ZERO), None);
        has_begun.recv().unwrap();
        for _ in 0..QUEUED_MAX {
            assert_eq!(fetcher.fetch(Vec::new(), Duration::ZERO), None);
        }
        assert_eq!(fetcher.fetch(Vec::new(), Duration::MAX), None);
        drop(disk);
        has_begun.recv().unwrap();
        assert_eq!(fetcher.fetch(Vec::new(), Duration::MAX), Some(Vec::new()));
    }
}

//! An engine without its compaction thread, on a disk whose size the test sets.

use std::sync::atomic::AtomicU64;

use super::*;

pub(super) const MIB: u64 = 1024 * 1024;

/// Longer than any pause of compaction.
pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct ByHand {
    pub(super) compactor: Compactor,
    pub(super) engine: Arc<LsmEngine>,
    pub(super) tree: Arc<Tree>,
    pub(super) now: Instant,
    capacity: Arc<AtomicU64>,
}

/// With tables of 256 KiB.
pub(super) fn small_files() -> EngineOptions {
    EngineOptions {
        reserve: Reserve::new(8 * MIB, 0),
        ..EngineOptions::default()
    }
}

pub(super) fn key(number: usize) -> Bytes {
    Bytes::from(format!("key-{number:08}"))
}

/// A counter of this thread: `syscr` for its read calls, or `rchar` for their bytes.
#[cfg(target_os = "linux")]
pub(super) fn io_counter(name: &str) -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
    let mut lines = counters.lines();
    let count = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    count.unwrap().parse().unwrap()
}

fn bytes_in(keyspace: &Path) -> u64 {
    let folders = [TABLES_DIRECTORY, BLOBS_DIRECTORY].map(|name| keyspace.join(name));
    let files = folders.iter().flat_map(|folder| entries(folder).unwrap());
    files.map(|file| file.metadata().unwrap().len()).sum()
}

impl ByHand {
    pub(super) fn open(path: &Path, options: &EngineOptions) -> ByHand {
        ByHand::of(LsmEngine::open_idle(path, options).unwrap())
    }

    pub(super) fn of(engine: LsmEngine) -> ByHand {
        let tree = engine.call(|open| Ok(open.tree.clone())).unwrap();
        let mut compactor = engine.compactor().unwrap();
        let capacity = Arc::new(AtomicU64::new(u64::MAX));
        let keyspace = tree.folder.path.clone();
        let shared_capacity = capacity.clone();
        compactor.free_bytes = Box::new(move || match shared_capacity.load(Ordering::SeqCst) {
            u64::MAX => u64::MAX,
            bytes => bytes
                .checked_sub(bytes_in(&keyspace))
                .expect("the disk has overflowed"),
        });
        ByHand {
            compactor,
            engine: Arc::new(engine),
            tree,
            now: Instant::now(),
            capacity,
        }
    }

    /// The size of the data files that are on disk, listed or not.
    pub(super) fn bytes(&self) -> u64 {
        bytes_in(&self.tree.folder.path)
    }

    pub(super) fn leave_free(&self, bytes: u64) {
        self.capacity.store(self.bytes() + bytes, Ordering::SeqCst);
    }

    /// Ingests these keys, with values of this length.
    pub(super) fn put(&self, keys: impl Iterator<Item = usize>, length: usize) {
        let mut run = keys.map(|number| (key(number), Some(vec![number as u8; length].into())));
        self.engine.ingest(&mut run).unwrap();
    }

    pub(super) fn turn(&mut self) -> Next {
        self.compactor.turn(self.now).unwrap()
    }

    /// Takes the steps that are due now.
    pub(super) fn settle(&mut self) -> Next {
        let mut turns = (0..10_000).map(|_| self.turn());
        turns
            .find(|next| *next != Next::Continue)
            .expect("compaction does not end")
    }

    /// Lets the time pass after which a sweep is due.
    pub(super) fn sweep(&mut self) -> Next {
        self.engine.note_superseded(1);
        self.now += DAY;
        self.settle()
    }
}

//! Measures the memory of this process. Without `/proc` it reports zero, and only the fixed bounds
//! of the budget apply.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::LocalKey;
use std::time::{Duration, Instant};

use mds_node::memory::{Gauge, MachineMemory};
use procfs_core::{FromRead, Meminfo};

use super::cgroup::stat_field;

/// Released memory has to be faulted in again, so a thread releases it no more often than this.
const RELEASE_EVERY: Duration = Duration::from_millis(10);

/// `memory.stat` is slow to read.
const SOCKETS_EVERY: Duration = Duration::from_millis(100);

/// The resident set, plus the socket buffers that cgroup v2 charges to the container. The page
/// cache does not count, because the kernel reclaims it.
pub(crate) struct ProcessGauge {
    /// Kept open, so that it can be read when no descriptor is left.
    statm: Option<File>,
    page_bytes: u64,
    /// `memory.stat` of the control group.
    stat: Option<PathBuf>,
    socket_bytes: AtomicU64,
}

thread_local! {
    static SOCKETS_READ: Cell<Option<Instant>> = const { Cell::new(None) };
    static RELEASED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Whether this thread has not done something for an interval. If so, it counts as done now.
fn is_due(done: &'static LocalKey<Cell<Option<Instant>>>, interval: Duration) -> bool {
    let is_due = done.get().is_none_or(|done| done.elapsed() >= interval);
    if is_due {
        done.set(Some(Instant::now()));
    }
    is_due
}

impl ProcessGauge {
    pub(crate) fn new(stat: Option<PathBuf>) -> ProcessGauge {
        // SAFETY: the call has no preconditions.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
        ProcessGauge {
            statm: File::open("/proc/self/statm").ok(),
            page_bytes: u64::try_from(page_bytes).unwrap_or(0),
            stat,
            socket_bytes: AtomicU64::new(0),
        }
    }

    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        let mut text = [0; 128];
        let length = self.statm.as_ref()?.read_at(&mut text, 0).ok()?;
        let text = std::str::from_utf8(&text[..length]).ok()?;
        let pages: u64 = text.split(' ').nth(1)?.parse().ok()?;
        Some(pages * self.page_bytes)
    }
}

impl Gauge for ProcessGauge {
    fn used_bytes(&self) -> u64 {
        if let Some(stat) = self
            .stat
            .as_ref()
            .filter(|_| is_due(&SOCKETS_READ, SOCKETS_EVERY))
            && let Ok(stat) = std::fs::read_to_string(stat)
        {
            let bytes = stat_field(&stat, "sock").unwrap_or(0);
            self.socket_bytes.store(bytes, Relaxed);
        }
        self.resident_bytes().unwrap_or(0) + self.socket_bytes.load(Relaxed)
    }

    /// mimalloc keeps freed memory for several seconds otherwise.
    fn release(&self) {
        if is_due(&RELEASED, RELEASE_EVERY) {
            mds_runtime::Allocator::release();
        }
    }

    fn machine(&self) -> Option<MachineMemory> {
        let info = Meminfo::from_file("/proc/meminfo").ok()?;
        Some(MachineMemory {
            total_bytes: info.mem_total,
            available_bytes: info.mem_available.unwrap_or(info.mem_free),
        })
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_and_socket_buffers_count() {
        let resident = ProcessGauge::new(None).used_bytes();
        assert!((1 << 20..1 << 40).contains(&resident), "{resident}");
        let stat = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&stat, format!("anon 1\nsock {}\n", 1_u64 << 40)).unwrap();
        let gauge = ProcessGauge::new(Some(stat.path().to_owned()));
        assert!((1 << 40..1 << 41).contains(&gauge.used_bytes()));
    }
}

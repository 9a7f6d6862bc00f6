//! The memory and CPU time of this process, for `INFO`. They are read from `/proc`.

use crate::resp::Usage;

/// The current usage; `None` if `/proc` cannot be read.
#[cfg(target_os = "linux")]
pub(super) fn now() -> Option<Usage> {
    use procfs::Current;

    let process = procfs::process::Process::myself().ok()?;
    let (status, stat) = (process.status().ok()?, process.stat().ok()?);
    let ms = |ticks: u64| ticks * 1_000 / procfs::ticks_per_second();
    Some(Usage {
        memory_bytes: status.vmrss? * 1024,
        memory_peak_bytes: status.vmhwm? * 1024,
        machine_bytes: procfs::Meminfo::current().ok()?.mem_total,
        user_ms: ms(stat.utime),
        system_ms: ms(stat.stime),
    })
}

/// The usage is only available on Linux.
#[cfg(not(target_os = "linux"))]
pub(super) fn now() -> Option<Usage> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn memory_is_counted_in_bytes() {
        let usage = super::now().unwrap();
        assert!(usage.memory_bytes > 1 << 20 && usage.memory_peak_bytes >= usage.memory_bytes);
        assert!(usage.machine_bytes > usage.memory_bytes);
    }
}

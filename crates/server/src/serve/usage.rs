//! The memory and CPU time of this process, for `INFO`. Monitoring and some clients send that
//! often, so it takes three system calls, and opens no file.

use crate::resp::Usage;

/// The current usage; `None` if `/proc` cannot be read.
#[cfg(target_os = "linux")]
pub(super) fn now() -> Option<Usage> {
    use std::sync::LazyLock;

    use crate::memory::ProcessGauge;

    static GAUGE: LazyLock<ProcessGauge> = LazyLock::new(|| ProcessGauge::new(None));
    let memory_bytes = GAUGE.resident_bytes()?;
    // SAFETY: the struct has only integers, and the call writes nothing but that struct.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) == 0).then_some(usage)?
    };
    let ms = |time: libc::timeval| u64::try_from(time.tv_sec * 1_000 + time.tv_usec / 1_000).ok();
    let machine = rustix::system::sysinfo();
    Some(Usage {
        memory_bytes,
        memory_peak_bytes: memory_bytes.max(u64::try_from(usage.ru_maxrss).ok()? * 1024),
        machine_bytes: machine.totalram * u64::from(machine.mem_unit),
        user_ms: ms(usage.ru_utime)?,
        system_ms: ms(usage.ru_stime)?,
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

//! What the process takes of its machine, as far as somebody says.

/// What a process takes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Usage {
    /// Memory that it has now, bytes.
    pub memory_bytes: u64,
    /// The most that it ever had.
    pub memory_peak_bytes: u64,
    /// Memory of the machine.
    pub machine_bytes: u64,
    /// Time of processors that it has used by itself, milliseconds.
    pub user_ms: u64,
    /// Time that the kernel has used for it.
    pub system_ms: u64,
}

/// Says what the process takes now, without waiting for anything.
pub type UsageGauge = fn() -> Option<Usage>;

//! What a client has declared about itself, and its activity: most of a line of `CLIENT LIST`.

use std::time::Duration;

use bytes::Bytes;
use mds_node::api::Now;
use mds_node::front::RdbOptions;

/// The names, flags and times of one client.
#[derive(Debug, Default)]
pub(crate) struct ClientInfo {
    /// What clients know it by. No other node has the same.
    pub(crate) id: u64,
    pub(crate) name: Bytes,
    pub(crate) library: Bytes,
    pub(crate) library_version: Bytes,
    /// What it has set with `REPLCONF`.
    pub(crate) rdb_options: RdbOptions,
    /// Whether it follows the cluster, since its `PSYNC`.
    pub(crate) is_replica: bool,
    /// What it has declared with `READONLY`, `CLIENT CAPA` and `CLIENT NO-TOUCH`.
    pub(crate) is_readonly: bool,
    pub(crate) follows_redirects: bool,
    pub(crate) is_no_touch: bool,
    /// Whether it is connected to the Sentinel port.
    pub(crate) is_sentinel_only: bool,
    /// Whether it is connected to the replica port.
    pub(crate) is_on_replica_port: bool,
    pub(crate) last_command: Option<&'static str>,
    /// The times of its first input and of its last command.
    pub(crate) opened: Option<Now>,
    pub(crate) active: Now,
}

impl ClientInfo {
    /// Whether it has named this library with `CLIENT SETINFO`. Frameworks append their own name.
    pub(crate) fn uses(&self, library: &str) -> bool {
        self.library.starts_with(library.as_bytes())
    }

    /// Its part of `RESET`.
    pub(super) fn reset(&mut self) {
        self.name = Bytes::new();
        (self.is_readonly, self.is_no_touch) = (false, false);
    }

    /// Seconds since the first command and since the last.
    pub(crate) fn age_and_idle(&self, now: Now) -> (u64, u64) {
        let since =
            |then: Now| Duration::from_nanos(now.mono_ns.saturating_sub(then.mono_ns)).as_secs();
        (since(self.opened.unwrap_or(now)), since(self.active))
    }
}

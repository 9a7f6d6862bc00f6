//! The function libraries as this node has last read them, so that `FCALL` is planned like `EVAL`.
//!
//! One quorum read serves all connections, and stays valid for a [`LEASE`] from its start. A node
//! that changes the libraries [asks](crate::nodes::requests) all others to drop theirs. Its client
//! gets the reply when they have done so, or when their leases are over.
//!
//! **Invariant**: a call sees every change whose reply was sent before the call arrived.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::Libraries;
use mds_node::api::{Now, Op, Outcome, Request, RequestError, RequestOptions, Submit};
use mds_types::database::LIBRARIES;

use crate::codec::Command;
use crate::commands::is_one_server;
use crate::connection::Conn;
use crate::front::{Pending, RespFront};
use crate::jobs::libraries_in;
use crate::slab::Key;

/// How long a read may serve later calls.
pub(crate) const LEASE: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Debug)]
pub(crate) struct LibraryCache {
    /// The result of the last read, and the number of reads that have ended.
    latest: Result<Arc<Libraries>, Reply>,
    reads: u64,
    lease_end_ns: u64,
    /// The end of the lease of the read in flight.
    reading: Option<u64>,
    waiting: Vec<Key>,
}

impl Default for LibraryCache {
    fn default() -> LibraryCache {
        LibraryCache {
            latest: Ok(Arc::default()),
            reads: 0,
            lease_end_ns: 0,
            reading: None,
            waiting: Vec::new(),
        }
    }
}

impl LibraryCache {
    /// The libraries for a call that has not been [held](LibraryCache::holds).
    pub(crate) fn latest(&self) -> Result<&Libraries, &Reply> {
        self.latest.as_deref()
    }

    /// The libraries have changed.
    pub(crate) fn expire(&mut self) {
        self.lease_end_ns = 0;
        self.reading = self.reading.map(|_| 0);
    }

    /// Whether a command has to wait for a read. Its connection is resumed after that.
    pub(crate) fn holds(&mut self, now: Now, key: Key, conn: &mut Conn, command: &Command) -> bool {
        let name = command.arg(0);
        let is_call = name.eq_ignore_ascii_case(b"FCALL") || name.eq_ignore_ascii_case(b"FCALL_RO");
        if !is_call || conn.auth.user.is_none() {
            return false;
        }
        let next_read = self.reads + 1 + u64::from(self.reading.is_some());
        let first_read = conn.waits.libraries_read.take().unwrap_or(next_read);
        let is_known = || {
            self.latest()
                .is_ok_and(|all| all.find(command.arg(1)).is_some())
        };
        if self.reads >= first_read || now.mono_ns < self.lease_end_ns && is_known() {
            return false;
        }
        conn.waits.libraries_read = Some(first_read);
        conn.waits.is_waiting_for_libraries = true;
        self.waiting.push(key);
        true
    }
}

impl RespFront {
    /// Starts a read, if calls wait for one.
    pub(super) fn read_libraries(&mut self, now: Now, core: &mut dyn Submit) {
        let cache = &mut self.shared.libraries;
        if cache.waiting.is_empty() || cache.reading.is_some() {
            return;
        }
        let lease = if is_one_server(core.view()) {
            LEASE
        } else {
            Duration::ZERO
        };
        cache.reading = Some(now.mono_ns + lease.as_nanos() as u64);
        let key = Bytes::from_static(LIBRARIES);
        let request = Request {
            op: Op::Get { key },
            options: RequestOptions::default(),
        };
        let pending = self.pending.insert(Pending::Libraries);
        (self.shared.throttle).submit(now, (pending, request), || true, core);
    }

    pub(crate) fn on_libraries_read(
        &mut self,
        now: Now,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        let cache = &mut self.shared.libraries;
        cache.latest = libraries_in(result);
        cache.reads += 1;
        cache.lease_end_ns = cache.reading.take().unwrap_or(0);
        for key in std::mem::take(&mut cache.waiting) {
            if let Some(conn) = self.conns.get_mut(key) {
                conn.waits.is_waiting_for_libraries = false;
                self.resume(now, key, core);
            }
        }
    }
}

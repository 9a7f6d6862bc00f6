//! What the front-end does to stay below the node's [memory limit](mds_node::memory).
//!
//! In the order in which they take effect:
//!
//! 1. A connection has only as many commands in progress as its expected replies allow.
//! 2. A large command, or a command that collects a large reply, is refused with `OOM`.
//! 3. Under pressure, pipelines advance in small steps, and clients that hold memory without making
//!    progress are closed, the largest first.
//!
//! **Invariants**
//!
//! 1. Without a limit none of this happens.
//! 2. A command that is refused has had no effect, and its connection stays usable.
//! 3. A connection that holds little is never closed.

use std::cmp::Reverse;

use mds_commands::{OUT_OF_MEMORY, Reply};
use mds_node::api::{Now, Outcome, RequestError};
use mds_node::memory::{LARGE_BYTES, Pressure};
use mds_types::Record;

use super::codec::Command;
use super::commands::Shared;
use super::conn::{Conn, PIPELINE_MAX};
use super::front::RespFront;
use super::running::RunningJob;

/// The approximate memory of a command in progress, besides its arguments.
const COMMAND_BYTES: usize = 1024;

/// The approximate memory of one argument while its command runs, besides its content.
const ARGUMENT_BYTES: usize = 128;

/// The commands in progress on one connection under high pressure.
const PIPELINE_UNDER_PRESSURE: usize = 8;

/// Under critical pressure, a connection may hold this much without making progress.
pub(super) const HARMLESS_BYTES: usize = 4 * 1024;

/// A connection has stalled if its client has neither sent nor read anything for this long.
const STALLED_AFTER_NS: u64 = 2_000_000_000;

/// Closing clients visits all connections, so it is done no more often than this.
const SHED_EVERY_NS: u64 = 20_000_000;

impl Shared {
    /// The most commands that a connection may have in progress.
    pub(super) fn pipeline_max(&self, conn: &Conn) -> usize {
        let share = self.throttle.share(conn).min(PIPELINE_MAX);
        let commands_max = match self.pressure {
            Pressure::Low if !self.memory.is_limited() => return share,
            Pressure::Low => share,
            Pressure::High => share.min(PIPELINE_UNDER_PRESSURE),
            Pressure::Critical => 1,
        };
        (self.memory.budget().pipeline / conn.reply_bytes.max(1)).clamp(1, commands_max)
    }

    /// Whether there is memory for running a command, or for adding it to a transaction.
    pub(super) fn admits(&self, conn: &Conn, command: &Command, is_queued: bool) -> bool {
        self.memory.note(COMMAND_BYTES);
        let queued = conn.queue.as_ref().filter(|_| is_queued);
        let total = command.bytes() + queued.map_or(0, |queue| queue.memory_bytes());
        // It is copied for the replicas and for the WAL.
        let more = 2 * command.bytes() + ARGUMENT_BYTES * command.len();
        self.memory.admits_more(total, more)
    }

    /// Passes a result on to a job, or an error in its place if the job has collected too much.
    pub(super) fn admit_part(
        &self,
        running: &RunningJob,
        result: Result<Outcome, RequestError>,
    ) -> Result<Outcome, RequestError> {
        if !self.memory.is_limited() || running.collected_bytes <= LARGE_BYTES {
            return result;
        }
        let more = match &result {
            Ok(Outcome::Read { value, .. }) => value.as_ref().map_or(0, |value| value.len()),
            Ok(Outcome::Page { records, .. }) => records.iter().map(Record::encoded_len).sum(),
            _ => return result,
        };
        if self.collected_bytes + more > self.memory.budget().collected {
            self.memory.count_refusal();
            return Err(RequestError::OutOfMemory);
        }
        match self.memory.admits_more(running.collected_bytes, more) {
            true => result,
            false => Err(RequestError::OutOfMemory),
        }
    }

    /// Brings the sum over all jobs up to date after one of them has taken a result.
    pub(super) fn count_collected(&mut self, running: &mut RunningJob) {
        let bytes = running.job.collected_bytes();
        self.collected_bytes += bytes;
        self.collected_bytes -= std::mem::replace(&mut running.collected_bytes, bytes);
    }

    /// Sends a published message to a subscriber, unless that is behind and memory is short.
    pub(super) fn push(&self, conn: &mut Conn, message: &Reply) {
        let is_behind = match self.memory.pressure() {
            Pressure::Low => false,
            Pressure::High => conn.backlog > 0 && conn.untaken_bytes() > LARGE_BYTES,
            Pressure::Critical => conn.untaken_bytes() > HARMLESS_BYTES,
        };
        match is_behind {
            true => self.cut(conn),
            false => self.memory.note(conn.push(message)),
        }
    }

    fn cut(&self, conn: &mut Conn) {
        if !conn.is_cut {
            tracing::warn!(
                client = %conn.peer,
                bytes = conn.held_bytes(),
                "closing a client whose buffers do not fit below memory_max"
            );
            self.memory.count_refusal();
            conn.is_cut = true;
        }
    }
}

/// The reply to a command that does not fit.
pub(super) fn out_of_memory() -> Reply {
    Reply::Error(OUT_OF_MEMORY.into())
}

impl RespFront {
    /// Closes the clients that hold the most, until that frees enough.
    pub(super) fn shed_clients(&mut self, now: Now) {
        let shared = &mut self.shared;
        shared.pressure = shared.memory.pressure();
        if shared.pressure == Pressure::Low || now.mono_ns < shared.shed_ns + SHED_EVERY_NS {
            return;
        }
        shared.shed_ns = now.mono_ns;
        let is_critical = shared.pressure == Pressure::Critical;
        let mut candidates = Vec::new();
        for &key in self.by_id.values() {
            let Some(conn) = self.conns.get(key) else {
                continue;
            };
            let is_stalled = now.mono_ns >= conn.progress_ns + STALLED_AFTER_NS;
            let bytes_max = match (is_critical, is_stalled) {
                (true, true) => HARMLESS_BYTES,
                (true, false) | (false, true) => LARGE_BYTES,
                (false, false) => usize::MAX,
            };
            let bytes = conn.held_bytes();
            if bytes > bytes_max {
                candidates.push(((!conn.is_cut, !is_stalled, Reverse(bytes)), key));
            }
        }
        candidates.sort_by_key(|(order, _)| *order);
        let mut excess = shared.memory.excess();
        for ((.., Reverse(bytes)), key) in candidates {
            if let Some(conn) = self.conns.get_mut(key) {
                self.shared.cut(conn);
            }
            self.mark_dirty(key);
            match excess.checked_sub(bytes) {
                Some(rest) => excess = rest,
                None => return,
            }
        }
    }
}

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
use mds_node::memory::{LARGE_BYTES, Memory, Pressure};
use mds_types::Record;

use crate::codec::Command;
use crate::connection::Conn;
use crate::connection::outbound::{OUTPUT_BYTES_PAUSE, OUTPUT_BYTES_PAUSE_CROWDED, Outbound};
use crate::front::RespFront;
use crate::jobs::running::RunningJob;

/// The approximate memory of a command in progress, besides its arguments.
const COMMAND_BYTES: usize = 1024;

/// The approximate memory of one argument while its command runs, besides its content.
const ARGUMENT_BYTES: usize = 128;

/// The commands in progress on one connection under high pressure.
const PIPELINE_UNDER_PRESSURE: usize = 8;

/// Under critical pressure, a connection may hold this much without making progress.
const HARMLESS_BYTES: usize = 4 * 1024;

/// A connection has stalled if its client has neither sent nor read anything for this long.
const STALLED_AFTER_NS: u64 = 2_000_000_000;

/// Closing clients visits all connections, so it is done no more often than this.
const SHED_EVERY_NS: u64 = 20_000_000;

/// The memory that clients hold, and the node's limit.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    pub(crate) node: Memory,
    /// That of `node`. It changes only between commands, so that a connection is paused for as long
    /// as its next command is not started.
    pressure: Pressure,
    /// Bytes of replies that clients have not taken, and their limit.
    pub(crate) untaken_bytes: usize,
    pub(crate) untaken_bytes_max: usize,
    /// Bytes that all jobs have collected for their replies.
    pub(crate) collected_bytes: usize,
    /// When clients were last closed for lack of memory, monotonic nanoseconds.
    shed_ns: u64,
}

impl ClientMemory {
    pub(crate) fn new(untaken_bytes_max: usize) -> ClientMemory {
        ClientMemory {
            node: Memory::default(),
            pressure: Pressure::Low,
            untaken_bytes: 0,
            untaken_bytes_max,
            collected_bytes: 0,
            shed_ns: 0,
        }
    }

    pub(crate) fn update_pressure(&mut self) {
        self.pressure = self.node.pressure();
    }

    /// Brings the sum of untaken bytes up to date with one connection's.
    pub(crate) fn count_untaken(&mut self, output: &mut Outbound) {
        let untaken = output.untaken_bytes();
        self.untaken_bytes += untaken;
        self.untaken_bytes -= std::mem::replace(&mut output.counted, untaken);
    }

    /// How much of a long reply is encoded at a time.
    pub(crate) fn piece_bytes(&self) -> usize {
        match self.node.pressure() {
            Pressure::Low => usize::MAX,
            Pressure::High | Pressure::Critical => HARMLESS_BYTES,
        }
    }

    /// Bytes of replies that clients may leave untaken yet.
    pub(crate) fn room_for_replies(&self) -> usize {
        let max = self.untaken_bytes_max;
        // The commands in progress need room too.
        let free = self
            .node
            .room()
            .saturating_sub(match self.node.is_limited() {
                true => 2 * self.node.budget().pipeline,
                false => 0,
            });
        max.saturating_sub(self.untaken_bytes).min(free)
    }

    /// Bytes of replies that may wait for one client before it is paused.
    pub(crate) fn pause_bytes(&self) -> usize {
        let is_crowded = self.untaken_bytes > self.untaken_bytes_max / 2;
        match self.pressure {
            Pressure::Low if !is_crowded => OUTPUT_BYTES_PAUSE,
            Pressure::Low | Pressure::High => OUTPUT_BYTES_PAUSE_CROWDED,
            Pressure::Critical => HARMLESS_BYTES,
        }
    }

    /// The part of its `share` of commands in progress for which a connection's replies have room.
    pub(crate) fn pipeline_max(&self, conn: &Conn, share: usize) -> usize {
        let commands_max = match self.pressure {
            Pressure::Low if !self.node.is_limited() => return share,
            Pressure::Low => share,
            Pressure::High => share.min(PIPELINE_UNDER_PRESSURE),
            Pressure::Critical => 1,
        };
        (self.node.budget().pipeline / conn.output.reply_bytes.max(1)).clamp(1, commands_max)
    }

    /// Whether there is memory for running a command, or for adding it to a transaction.
    pub(crate) fn admits(&self, conn: &Conn, command: &Command, is_queued: bool) -> bool {
        self.node.note(COMMAND_BYTES);
        let queued = conn.transaction.queue.as_ref().filter(|_| is_queued);
        let total = command.bytes() + queued.map_or(0, |queue| queue.memory_bytes());
        // It is copied for the replicas and for the WAL.
        let more = 2 * command.bytes() + ARGUMENT_BYTES * command.len();
        self.node.admits_more(total, more)
    }

    /// Passes a result on to a job, or an error in its place if the job has collected too much.
    pub(crate) fn admit_part(
        &self,
        running: &RunningJob,
        result: Result<Outcome, RequestError>,
    ) -> Result<Outcome, RequestError> {
        if !self.node.is_limited() || running.collected_bytes <= LARGE_BYTES {
            return result;
        }
        let more = match &result {
            Ok(Outcome::Read { value, .. }) => value.as_ref().map_or(0, |value| value.len()),
            Ok(Outcome::Page { records, .. }) => records.iter().map(Record::encoded_len).sum(),
            _ => return result,
        };
        if self.collected_bytes + more > self.node.budget().collected {
            self.node.count_refusal();
            return Err(RequestError::OutOfMemory);
        }
        match self.node.admits_more(running.collected_bytes, more) {
            true => result,
            false => Err(RequestError::OutOfMemory),
        }
    }

    /// Brings the sum over all jobs up to date after one of them has taken a result.
    pub(crate) fn count_collected(&mut self, running: &mut RunningJob) {
        let bytes = running.job.collected_bytes();
        self.collected_bytes += bytes;
        self.collected_bytes -= std::mem::replace(&mut running.collected_bytes, bytes);
    }

    /// Sends a published message to a subscriber, unless that is behind and memory is short.
    pub(crate) fn push(&self, conn: &mut Conn, message: &Reply) {
        let is_behind = match self.node.pressure() {
            Pressure::Low => false,
            Pressure::High => conn.output.backlog > 0 && conn.output.untaken_bytes() > LARGE_BYTES,
            Pressure::Critical => conn.output.untaken_bytes() > HARMLESS_BYTES,
        };
        match is_behind {
            true => self.cut(conn),
            false => self.node.note(conn.push(message)),
        }
    }

    fn cut(&self, conn: &mut Conn) {
        if !conn.is_cut {
            tracing::warn!(
                client = %conn.peer,
                bytes = conn.held_bytes(),
                "closing a client whose buffers do not fit below memory_max"
            );
            self.node.count_refusal();
            conn.is_cut = true;
        }
    }
}

/// The reply to a command that does not fit.
pub(crate) fn out_of_memory() -> Reply {
    Reply::Error(OUT_OF_MEMORY.into())
}

impl RespFront {
    /// Closes the clients that hold the most, until that frees enough.
    pub(crate) fn shed_clients(&mut self, now: Now) {
        let memory = &mut self.shared.memory;
        memory.update_pressure();
        if memory.pressure == Pressure::Low || now.mono_ns < memory.shed_ns + SHED_EVERY_NS {
            return;
        }
        memory.shed_ns = now.mono_ns;
        let is_critical = memory.pressure == Pressure::Critical;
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
        let mut excess = memory.node.excess();
        for ((.., Reverse(bytes)), key) in candidates {
            if let Some(conn) = self.conns.get_mut(key) {
                self.shared.memory.cut(conn);
            }
            self.mark_dirty(key);
            match excess.checked_sub(bytes) {
                Some(rest) => excess = rest,
                None => return,
            }
        }
    }
}

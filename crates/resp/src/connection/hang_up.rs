//! Clients that close their sending side. A client that has left looks the same.
//!
//! **Invariants**
//!
//! 1. As in Redis, its commands run and are answered up to the first one that has to wait, for a
//!    key or for the end of a pause. That command and the later ones are dropped.
//! 2. A command that has waited makes no further attempt, so it consumes nothing. An attempt in
//!    flight is still answered.
//! 3. A blocked client is read from whatever it has sent, because the end of its input comes last.

use super::Conn;
use crate::front::RespFront;
use crate::jobs::Job;
use crate::slab::Key;

/// A client that sends more than this behind a blocked command is closed.
const BLOCKED_INPUT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A client that waits for the end of `CLIENT PAUSE`, or for its login, is not read from beyond
/// this.
const HELD_INPUT_BYTES_MAX: usize = 64 * 1024;

impl Conn {
    /// Whether the shell has to read from it even while it is paused.
    pub(crate) fn watches_input_end(&self) -> bool {
        let is_held = (self.waits.is_held || self.waits.is_logging_in)
            && self.input.bytes.len() < HELD_INPUT_BYTES_MAX;
        (self.waits.blocked.is_some() || is_held) && !self.input.is_closed
    }
}

impl RespFront {
    /// No more input follows on a connection.
    pub(crate) fn close_input(&mut self, id: u64) {
        let Some(&key) = self.by_id.get(&id) else {
            return;
        };
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        conn.input.is_closed = true;
        if conn.waits.is_held {
            conn.end_before(conn.slots.next_slot());
        }
        if let Some(running) = conn.waits.blocked.and_then(|job| self.jobs.get_mut(job))
            && let Job::Blocked(blocked) = &mut running.job
            && blocked.has_waited()
        {
            conn.end_before(running.slot + 1);
            if let Some(request) = blocked.wait_request() {
                blocked.unblock(false);
                self.cancelled_waits.push(request);
                running.drop_blocked(conn);
            }
        }
        self.note_output(key);
    }

    /// Closes a blocked client that has sent too much behind its command.
    pub(crate) fn limit_blocked_input(&mut self, key: Key) {
        if let Some(conn) = self.conns.get_mut(key)
            && conn.waits.blocked.is_some()
            && conn.input.bytes.len() > BLOCKED_INPUT_BYTES_MAX
            && !std::mem::replace(&mut conn.is_cut, true)
        {
            tracing::warn!(
                client = %conn.peer,
                bytes = conn.input.bytes.len(),
                "closing a client that has sent too much behind a blocked command"
            );
        }
    }
}

//! The replies to the commands of one read leave in one write, as those of Redis do.
//!
//! Libraries have races that only replies in pieces expose. It also saves system calls.
//!
//! **Invariant**: a reply waits only for the other commands of its read, only while none of them
//! blocks, and within limits of size and time.

use std::collections::VecDeque;

use mds_node::api::Now;

use super::Conn;
use crate::front::RespFront;
use crate::slab::Key;

/// Longer output leaves in several packets anyway.
const BYTES_MAX: usize = 64 * 1024;

/// After this time a reply leaves at the next tick.
const WAIT_NS_MAX: u64 = 100_000_000;

/// The reads of a connection that are not answered completely.
#[derive(Debug, Default)]
pub(crate) struct Cork {
    /// For each read whose commands have all begun, the number of the slot after its last one.
    ends: VecDeque<u64>,
    /// Since when the oldest of them is the oldest, or the only read is being run.
    since_ns: Option<u64>,
    /// A read has been answered, or has taken too long, and the output has not been taken since.
    is_released: bool,
    /// It is in the front-end's list.
    is_listed: bool,
}

impl Conn {
    /// Whether its output waits for further replies.
    pub(crate) fn is_corked(&self) -> bool {
        let is_answered = self
            .cork
            .ends
            .front()
            .is_some_and(|end| *end <= self.slots.first);
        let waits = &self.waits;
        !(self.slots.is_empty() || is_answered || self.cork.is_released)
            && self.output.untaken_bytes() <= BYTES_MAX
            && self.subscribed.is_empty()
            && self.caching.tracking.is_none()
            && waits.blocked.is_none()
            && !(waits.is_held || waits.is_waiting_for_errand || waits.is_waiting_for_links)
            && !(self.ending || self.is_cut || self.is_monitor || self.client.is_replica)
    }

    /// Its output is being taken.
    pub(crate) fn uncork(&mut self) {
        let first = self.slots.first;
        while self.cork.ends.pop_front_if(|end| *end <= first).is_some() {}
        self.cork.is_released = false;
        self.cork.since_ns = None;
    }
}

impl RespFront {
    /// A connection has begun all commands that it can for now.
    pub(crate) fn note_end_of_read(&mut self, now: Now, key: Key) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        if conn.slots.is_empty() {
            return conn.uncork();
        }
        let end = conn.slots.next_slot();
        if !conn.has_more() && conn.cork.ends.back() != Some(&end) {
            conn.cork.ends.push_back(end);
        }
        conn.cork.since_ns.get_or_insert(now.mono_ns);
        if !std::mem::replace(&mut conn.cork.is_listed, true) {
            self.corked.push(key);
        }
    }

    /// Lets the replies go that have waited too long.
    pub(crate) fn release_corks(&mut self, now: Now) {
        for key in std::mem::take(&mut self.corked) {
            let Some(conn) = self.conns.get_mut(key) else {
                continue;
            };
            conn.cork.is_listed = !conn.slots.is_empty();
            if !conn.cork.is_listed {
                continue;
            }
            self.corked.push(key);
            let since_ns = *conn.cork.since_ns.get_or_insert(now.mono_ns);
            if now.mono_ns.saturating_sub(since_ns) >= WAIT_NS_MAX
                && conn.output.untaken_bytes() > 0
            {
                conn.cork.is_released = true;
                self.mark_dirty(key);
            }
        }
    }
}

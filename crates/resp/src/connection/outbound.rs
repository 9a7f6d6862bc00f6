//! The output that a client has not taken yet, and how much of it is allowed.

use bytes::BytesMut;
use mds_commands::Reply;

use super::output::Output;
use crate::reply::Protocol;

/// Reply bytes that a client has not taken: nothing more is read from it, and no further command of
/// it is started, beyond this, unless it takes nothing at all until all of its pipeline is written.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;
/// What [`OUTPUT_BYTES_PAUSE`] is while clients together leave a lot untaken.
pub const OUTPUT_BYTES_PAUSE_CROWDED: usize = 64 * 1024;

/// The size of a connection's replies that is assumed until it has had some.
const REPLY_BYTES_ASSUMED: usize = 1024 * 1024;

/// A connection's output, in the front-end and in the shell.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    pub(crate) buffer: Output,
    /// Pushes that follow the reply of the transaction or script in flight.
    late_pushes: Output,
    /// Bytes that the shell has taken and the client has not.
    pub(crate) backlog: usize,
    /// Untaken bytes that are allowed to a client that takes nothing until it has written all.
    allowed: usize,
    untaken_bytes_max: usize,
    /// The untaken bytes have exceeded `untaken_bytes_max`.
    has_overflowed: bool,
    /// Its part of the sum of all connections' untaken bytes.
    pub(crate) counted: usize,
    /// The size of recent replies. It rises at once and falls slowly.
    pub(crate) reply_bytes: usize,
    /// Since when the untaken bytes are above the soft limit, monotonic nanoseconds.
    pub(crate) above_soft_limit_ns: Option<u64>,
}

impl Outbound {
    pub(super) fn new(untaken_bytes_max: usize) -> Outbound {
        Outbound {
            untaken_bytes_max,
            reply_bytes: REPLY_BYTES_ASSUMED,
            ..Outbound::default()
        }
    }

    /// Appends a reply, and the pushes that waited for it. True when the untaken bytes exceed their
    /// limit for the first time. A client that has read all earlier replies gets one of any size.
    pub(super) fn put(&mut self, reply: Reply, protocol: Protocol, is_silent: bool) -> bool {
        let has_backlog = self.untaken_bytes() > 0;
        // A refusal says nothing about the size of the replies.
        if !matches!(reply, Reply::Error(_)) {
            self.reply_bytes -= self.reply_bytes / 8;
        }
        // `CLIENT REPLY` does not silence pushes.
        if !is_silent || matches!(reply, Reply::Push(_)) {
            self.reply_bytes = self.reply_bytes.max(self.buffer.put(reply, protocol));
        }
        if self.late_pushes.len() > 0 {
            self.buffer.append(std::mem::take(&mut self.late_pushes));
        }
        has_backlog
            && self.untaken_bytes() > self.untaken_bytes_max
            && !std::mem::replace(&mut self.has_overflowed, true)
    }

    /// Appends a push, now or after the next reply. Returns the bytes that were copied.
    pub(super) fn push(&mut self, push: &Reply, protocol: Protocol, is_late: bool) -> usize {
        let output = if is_late {
            &mut self.late_pushes
        } else {
            &mut self.buffer
        };
        output.put_shared(push, protocol)
    }

    /// Whether so much output waits for the client that nothing further is started for it.
    pub(crate) fn is_high(&self, pause_bytes: usize) -> bool {
        self.untaken_bytes() > self.allowed.max(pause_bytes)
    }

    /// Bytes of replies that the client has not taken.
    pub(crate) fn untaken_bytes(&self) -> usize {
        self.buffer.len() + self.late_pushes.len() + self.backlog
    }

    /// Goes on although the client has not taken its output: it is busy with writing. As much again
    /// may come, or what there is room for, so that a long pipeline is held up a few times only.
    pub(crate) fn allow_more(&mut self, room: usize) {
        let untaken = self.untaken_bytes();
        self.allowed = untaken + untaken.min(room);
    }

    /// Takes note of what the client has not taken yet.
    pub(crate) fn set_backlog(&mut self, bytes: usize) {
        self.backlog = bytes;
        if self.untaken_bytes() <= OUTPUT_BYTES_PAUSE_CROWDED {
            self.allowed = 0;
        }
    }

    pub(crate) fn has_bytes(&self) -> bool {
        self.buffer.len() > 0
    }

    /// The next bytes for the socket. Of a long reply these are about `piece_bytes`.
    pub(crate) fn take(&mut self, piece_bytes: usize) -> Option<BytesMut> {
        self.buffer.take(self.backlog == 0, piece_bytes)
    }
}

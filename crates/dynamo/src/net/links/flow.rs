//! The bytes on a dialled link that the peer has not read yet, and the link's [`Window`].
//!
//! Sockets hide megabytes, and published messages have no reply. But a peer answers a ping only
//! after all that was sent before it. So each ping *marks* a position, and its pong acknowledges
//! the bytes up to there. A busy link gets further pings for that.
//!
//! **Invariant**: a link whose window is full has a mark in flight, so a pong opens it again.

use std::collections::VecDeque;
use std::time::Duration;

use crate::net::window::{WINDOW_BYTES_MIN, Window};

/// A busy link gets so many marks in each window.
const MARKS_PER_WINDOW: u64 = 4;

/// The marks that are remembered. A later one also acknowledges those that were forgotten.
const MARKS_MAX: usize = 256;

/// A link may be behind once it holds so many windows.
const BEHIND_WINDOWS: u64 = 2;

/// A distant peer has so many round trips more to acknowledge a mark, for TCP's slow start.
const SLOW_START_ROUND_TRIPS: u32 = 4;

#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    /// The id of the ping, which is the time at which it was sent.
    sent_ns: u64,
    /// All bytes before it, and those of them that are published messages.
    position: u64,
    published: u64,
}

/// What a link's window is computed from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gauge {
    pub(super) now_ns: u64,
    pub(super) target_ns: u64,
    /// The upper bound of the window.
    pub(super) bytes_max: usize,
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    window: Window,
    /// The bytes of all messages that were published on the link.
    pub(super) published: u64,
    marks: VecDeque<Mark>,
    acknowledged: Mark,
}

impl Flow {
    fn window(&self, gauge: Gauge) -> u64 {
        let bytes = self.window.bytes(gauge.now_ns, gauge.target_ns);
        bytes.min(gauge.bytes_max) as u64
    }

    fn in_flight(&self, position: u64) -> u64 {
        position.saturating_sub(self.acknowledged.position)
    }

    /// Whether enough is in flight that the link may need a mark, or be congested.
    pub(super) fn is_loaded(&self, position: u64, gauge: Gauge) -> bool {
        let window_min = WINDOW_BYTES_MIN.min(gauge.bytes_max) as u64;
        self.in_flight(position) >= window_min / MARKS_PER_WINDOW
    }

    /// Whether so much was sent since the last mark that another is due.
    pub(super) fn needs_mark(&self, position: u64, gauge: Gauge) -> bool {
        let last = self.marks.back().unwrap_or(&self.acknowledged);
        position.saturating_sub(last.position) >= self.window(gauge) / MARKS_PER_WINDOW
    }

    /// A ping is sent behind all bytes up to this position.
    pub(super) fn mark(&mut self, now_ns: u64, position: u64) {
        if self.marks.len() >= MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back(Mark {
            sent_ns: now_ns,
            position,
            published: self.published,
        });
    }

    /// The ping with this id is answered.
    pub(super) fn acknowledge(&mut self, id: u64, gauge: Gauge) {
        let Some(index) = self.marks.iter().position(|mark| mark.sent_ns == id) else {
            return;
        };
        let mark = self.marks[index];
        self.marks.drain(..=index);
        let bytes = self.in_flight(mark.position) as usize;
        (self.window).acknowledge(bytes, mark.sent_ns, gauge.now_ns, gauge.target_ns);
        self.acknowledged = mark;
    }

    /// Whether publishers have to wait. Other traffic alone does not make them.
    pub(super) fn is_full_of_messages(&self, position: u64, gauge: Gauge) -> bool {
        self.published - self.acknowledged.published >= WINDOW_BYTES_MIN as u64
            && self.in_flight(position) >= self.window(gauge)
    }

    /// Whether the link is given more than it carries. A burst on an idle link exceeds the window
    /// too, but is acknowledged soon.
    pub(super) fn is_behind(&self, position: u64, gauge: Gauge, distance: Duration) -> bool {
        self.is_congested(position, gauge, distance)
            && self.in_flight(position) > BEHIND_WINDOWS * self.window(gauge)
    }

    /// Whether so many bytes are queued that a message waits for much of the latency target.
    pub(super) fn is_congested(&self, position: u64, gauge: Gauge, distance: Duration) -> bool {
        let patience_ns =
            gauge.target_ns * 2 / 3 + (distance * SLOW_START_ROUND_TRIPS).as_nanos() as u64;
        let is_overdue = |mark: &Mark| gauge.now_ns >= mark.sent_ns + patience_ns;
        self.marks.front().is_some_and(is_overdue)
            && self.in_flight(position) >= WINDOW_BYTES_MIN as u64 / 2
    }
}

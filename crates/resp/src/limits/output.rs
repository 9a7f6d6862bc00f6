//! `client-output-buffer-limit`: how much unread output closes a connection.

use std::fmt;

use crate::connection::Conn;

/// Unread bytes that close a subscriber or a monitor by default; as in Redis.
pub const LISTENER_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The limits of one class of clients. 0 turns a limit off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct OutputLimit {
    pub(crate) hard_bytes: u64,
    /// A connection may exceed this for `soft_s` seconds.
    pub(crate) soft_bytes: u64,
    pub(crate) soft_s: u64,
}

impl OutputLimit {
    /// Whether so much unread output is too much. `since_ns` is kept for each connection: when it
    /// went above the soft limit.
    pub(crate) fn is_exceeded(self, bytes: usize, now_ns: u64, since_ns: &mut Option<u64>) -> bool {
        let is_above = |limit: u64| limit > 0 && bytes as u64 > limit;
        *since_ns = is_above(self.soft_bytes).then(|| since_ns.unwrap_or(now_ns));
        let is_too_long = |since_ns| now_ns.saturating_sub(since_ns) / 1_000_000_000 > self.soft_s;
        is_above(self.hard_bytes) || since_ns.is_some_and(is_too_long)
    }
}

/// The limits of all classes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OutputLimits {
    pub(crate) normal: OutputLimit,
    /// Only shown, because no connection is a replica.
    pub(crate) replica: OutputLimit,
    /// For subscribers and monitors.
    pub(crate) pubsub: OutputLimit,
}

impl OutputLimits {
    /// Closes a connection that has too much unread output. True if this call has closed it.
    pub(crate) fn enforce(&self, conn: &mut Conn, untaken_bytes_max: usize, now_ns: u64) -> bool {
        let bytes = conn.output.untaken_bytes();
        let is_listener = conn.is_monitor || !conn.subscribed.is_empty();
        let limit = match is_listener {
            true => self.pubsub,
            false => self.normal,
        };
        // A client can hold back replies by not sending, but not pushes.
        let is_flooded =
            (is_listener || conn.caching.tracking.is_some()) && bytes > untaken_bytes_max;
        let is_over = limit.is_exceeded(bytes, now_ns, &mut conn.output.above_soft_limit_ns);
        let closes = (is_over || is_flooded) && !std::mem::replace(&mut conn.is_cut, true);
        if closes {
            let class = if is_listener { "subscriber" } else { "client" };
            tracing::warn!(
                            client = %conn.peer,
                            bytes,
                            "closing a {class} that does not read its messages"
            );
        }
        closes
    }
}

impl Default for OutputLimits {
    fn default() -> OutputLimits {
        OutputLimits {
            normal: OutputLimit::default(),
            replica: OutputLimit::default(),
            pubsub: OutputLimit {
                hard_bytes: LISTENER_BYTES_MAX as u64,
                ..OutputLimit::default()
            },
        }
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |it: OutputLimit| format!("{} {} {}", it.hard_bytes, it.soft_bytes, it.soft_s);
        let [normal, replica, pubsub] = [self.normal, self.replica, self.pubsub].map(show);
        write!(f, "normal {normal} slave {replica} pubsub {pubsub}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_counts_only_uninterrupted_time() {
        let limit = OutputLimit {
            hard_bytes: 100,
            soft_bytes: 10,
            soft_s: 2,
        };
        let mut since = None;
        for (second, bytes, is_exceeded) in [
            (0, 11, false),
            (2, 100, false),
            (3, 10, false),
            (4, 11, false),
            (7, 11, true),
            (8, 0, false),
            (8, 101, true),
        ] {
            let found = limit.is_exceeded(bytes, second * 1_000_000_000, &mut since);
            assert_eq!(found, is_exceeded, "{second} {bytes}");
        }
    }
}

//! `client-output-buffer-limit`: how much unread output closes a connection.

use std::fmt;

/// Unread bytes that close a subscriber or a monitor by default; as in Redis.
pub const LISTENER_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The limits of one class of clients. 0 turns a limit off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct OutputLimit {
    pub(super) hard_bytes: u64,
    /// A connection may exceed this for `soft_s` seconds.
    pub(super) soft_bytes: u64,
    pub(super) soft_s: u64,
}

impl OutputLimit {
    /// Whether so much unread output is too much. `since_ns` is kept for each connection: when it
    /// went above the soft limit.
    pub(super) fn is_exceeded(self, bytes: usize, now_ns: u64, since_ns: &mut Option<u64>) -> bool {
        let is_above = |limit: u64| limit > 0 && bytes as u64 > limit;
        *since_ns = is_above(self.soft_bytes).then(|| since_ns.unwrap_or(now_ns));
        let is_too_long = |since_ns| now_ns.saturating_sub(since_ns) / 1_000_000_000 > self.soft_s;
        is_above(self.hard_bytes) || since_ns.is_some_and(is_too_long)
    }
}

/// The limits of all classes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OutputLimits {
    pub(super) normal: OutputLimit,
    /// Only shown, because no connection is a replica.
    pub(super) replica: OutputLimit,
    /// For subscribers and monitors.
    pub(super) pubsub: OutputLimit,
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

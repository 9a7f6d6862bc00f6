//! The calls of another cluster's members to this node's peer port.
//!
//! They take this node for a member, which has then lost its data directory. Callers cannot be
//! authenticated, so only calls that persist count.

const MILLISECOND_NS: u64 = 1_000_000;

/// Members call a missing peer every 500 ms, so a node that has listened this long has heard them.
const LISTEN_NS: u64 = 1_300 * MILLISECOND_NS;

/// Calls persist after this many, if they are between [`APART_NS_MIN`] and [`APART_NS_MAX`] apart.
const CALLS_MIN: u32 = 3;
const APART_NS_MIN: u64 = 300 * MILLISECOND_NS;
const APART_NS_MAX: u64 = 3_300 * MILLISECOND_NS;

/// Persistent callers are gone after this long a silence. It outlasts their restart.
const SILENCE_NS: u64 = 60_000 * MILLISECOND_NS;

/// Calls without a long pause between them.
struct Series {
    caller: String,
    counted: u32,
    counted_ns: u64,
    last_ns: u64,
}

impl Series {
    fn is_persistent(&self) -> bool {
        self.counted >= CALLS_MIN
    }

    fn lasts(&self, now_ns: u64) -> bool {
        let pause_ns = if self.is_persistent() {
            SILENCE_NS
        } else {
            APART_NS_MAX
        };
        now_ns < self.last_ns + pause_ns
    }
}

/// The calls since this start.
pub(super) struct Callers {
    listening_since_ns: u64,
    series: Option<Series>,
}

impl Callers {
    pub(super) fn new(now_ns: u64) -> Callers {
        Callers {
            listening_since_ns: now_ns,
            series: None,
        }
    }

    pub(super) fn on_call(&mut self, now_ns: u64, caller: String) {
        let Some(series) = self.series.as_mut().filter(|series| series.lasts(now_ns)) else {
            self.series = Some(Series {
                caller,
                counted: 1,
                counted_ns: now_ns,
                last_ns: now_ns,
            });
            return;
        };
        series.last_ns = now_ns;
        if !series.is_persistent() && now_ns >= series.counted_ns + APART_NS_MIN {
            series.counted += 1;
            series.counted_ns = now_ns;
        }
    }

    fn current(&self, now_ns: u64) -> Option<&Series> {
        self.series.as_ref().filter(|series| series.lasts(now_ns))
    }

    /// The address of a caller, if the calls persist.
    pub(super) fn persistent(&self, now_ns: u64) -> Option<&str> {
        let series = self.current(now_ns).filter(|series| series.is_persistent());
        series.map(|series| series.caller.as_str())
    }

    /// Whether this node has listened for long enough, and no calls are going on.
    pub(super) fn are_absent(&self, now_ns: u64) -> bool {
        now_ns >= self.listening_since_ns + LISTEN_NS && self.current(now_ns).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn called_at(times_ms: impl IntoIterator<Item = u64>) -> Callers {
        let mut callers = Callers::new(0);
        for at_ms in times_ms {
            callers.on_call(at_ms * MILLISECOND_NS, "192.0.2.1".to_owned());
        }
        callers
    }

    #[test]
    fn neither_a_burst_nor_rare_calls_persist() {
        let burst = called_at(0..200);
        assert_eq!(burst.persistent(200 * MILLISECOND_NS), None);
        assert!(!burst.are_absent(2_000 * MILLISECOND_NS));
        assert!(burst.are_absent(3_500 * MILLISECOND_NS));
        let rare = called_at([0, 4_000, 8_000, 12_000]);
        assert_eq!(rare.persistent(12_000 * MILLISECOND_NS), None);
    }

    #[test]
    fn persistent_calls_outlast_a_restart_of_the_callers() {
        let callers = called_at([0, 500, 1_000]);
        assert_eq!(callers.persistent(SILENCE_NS), Some("192.0.2.1"));
        assert!(callers.are_absent(SILENCE_NS + 1_000 * MILLISECOND_NS));
        assert!(!called_at([]).are_absent(LISTEN_NS - 1));
    }
}

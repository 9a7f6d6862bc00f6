//! Larger commit groups: after a turn that has acknowledged writes, the data thread polls for the
//! next commands of these clients before it ends another turn.
//!
//! Clients nearby send again within microseconds of each other. Without this, the first of them
//! would start a sync of its own on every replica, and the others would wait for that.
//!
//! **Invariants**
//!
//! 1. It ends when as many clients have sent as were answered, after [`SILENCE_NS_MAX`] without
//!    one, or after [`GATHER_NS_MAX`].
//! 2. While clients do not return in time, as in an open loop or over a slow network, it is tried
//!    ever more rarely.

/// About what it costs a thread to sleep and be woken.
const SILENCE_NS_MAX: u64 = 50_000;

/// The longest that a turn is put off.
const GATHER_NS_MAX: u64 = 500_000;

/// The pause after a failed try doubles so many times.
const MISSES_MAX: u32 = 8;

/// Decides for how long the data thread polls.
#[derive(Debug, Default)]
pub(super) struct Gather {
    /// The clients that were answered, and those that have sent since.
    answered: usize,
    returned: usize,
    began_ns: u64,
    heard_ns: u64,
    misses: u32,
    /// The tries to leave out.
    pause: u32,
}

impl Gather {
    /// So many clients were answered. Returns whether to poll for them.
    pub(super) fn begin(&mut self, now_ns: u64, answered: usize) -> bool {
        (self.answered, self.returned) = (answered, 0);
        (self.began_ns, self.heard_ns) = (now_ns, now_ns);
        let is_due = self.pause == 0;
        self.pause = self.pause.saturating_sub(1);
        is_due
    }

    /// A poll has brought commands of so many clients. Returns whether to poll again.
    pub(super) fn goes_on(&mut self, now_ns: u64, clients: usize) -> bool {
        if clients > 0 {
            (self.returned, self.heard_ns) = (self.returned + clients, now_ns);
        }
        let until_ns = (self.heard_ns + SILENCE_NS_MAX).min(self.began_ns + GATHER_NS_MAX);
        if self.returned < self.answered && now_ns < until_ns {
            return true;
        }
        // Much later than planned means that another thread has kept the CPU.
        if 2 * self.returned >= self.answered && now_ns < self.began_ns + 2 * GATHER_NS_MAX {
            self.misses = self.misses.saturating_sub(1);
        } else {
            self.pause = (1 << self.misses) - 1;
            self.misses = (self.misses + 1).min(MISSES_MAX);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For how long it polls, every 10 µs, if each poll finds so many clients.
    fn polled_ns(gather: &mut Gather, answered: usize, found: usize) -> u64 {
        let mut times = (1..).map(|poll| poll * 10_000);
        match gather.begin(0, answered) {
            true => times.find(|at_ns| !gather.goes_on(*at_ns, found)).unwrap(),
            false => 0,
        }
    }

    #[test]
    fn it_ends_with_the_last_client_or_at_a_limit() {
        assert_eq!(polled_ns(&mut Gather::default(), 20, 2), 100_000);
        assert_eq!(polled_ns(&mut Gather::default(), 20, 0), SILENCE_NS_MAX);
        assert_eq!(polled_ns(&mut Gather::default(), 100, 1), GATHER_NS_MAX);
    }

    #[test]
    fn tries_become_rare_while_no_client_returns_and_resume_afterwards() {
        let mut gather = Gather::default();
        let mut tries = |found| {
            (0..10_000)
                .filter(|_| polled_ns(&mut gather, 9, found) > 0)
                .count()
        };
        assert_eq!(tries(1), 10_000);
        assert!((1..50).contains(&tries(0)));
        assert!(tries(1) > 9_700);
    }
}

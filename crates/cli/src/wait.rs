//! Polling and retrying, for code that may block its thread.

use std::iter;
use std::time::{Duration, Instant};

/// Repeats `attempt` after each pause, until its result `is_final`. Returns the last result, which
/// is not final if the pauses have run out. The first attempt is made at once.
pub fn until<T>(
    pauses: impl IntoIterator<Item = Duration>,
    mut attempt: impl FnMut() -> T,
    is_final: impl Fn(&T) -> bool,
) -> T {
    let mut pauses = pauses.into_iter();
    loop {
        let result = attempt();
        if is_final(&result) {
            return result;
        }
        match pauses.next() {
            Some(pause) => std::thread::sleep(pause),
            None => return result,
        }
    }
}

/// Equal pauses, which run out when `timeout` has passed from now.
pub fn every(pause: Duration, timeout: Duration) -> impl Iterator<Item = Duration> {
    let began = Instant::now();
    iter::repeat(pause).take_while(move |_| began.elapsed() < timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts(pauses: impl Iterator<Item = Duration>, needed: u32) -> Option<u32> {
        let mut numbers = 1..;
        until(pauses, || numbers.next(), |number| *number == Some(needed))
    }

    #[test]
    fn attempts_end_with_a_final_result_or_with_the_pauses() {
        assert_eq!(attempts(every(Duration::ZERO, Duration::MAX), 5), Some(5));
        assert_eq!(attempts(iter::repeat_n(Duration::ZERO, 2), 5), Some(3));
        assert_eq!(attempts(every(Duration::MAX, Duration::ZERO), 5), Some(1));
    }
}

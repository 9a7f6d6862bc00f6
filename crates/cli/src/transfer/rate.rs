//! `--rate`: a limit on the bytes per second.

use std::io::{self, Read, Write};
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A budget that several threads share. Unused time is not saved up.
#[derive(Default)]
pub(super) struct Rate {
    bytes_per_s: Option<NonZeroU64>,
    /// When the bytes so far have been paid for.
    free_at: Mutex<Option<Instant>>,
}

impl Rate {
    pub(super) fn new(bytes_per_s: Option<NonZeroU64>) -> Rate {
        Rate {
            bytes_per_s,
            ..Rate::default()
        }
    }

    /// Counts bytes, and returns how long they have to wait for the earlier ones.
    fn reserve(&self, bytes: usize, now: Instant) -> Duration {
        let Some(bytes_per_s) = self.bytes_per_s else {
            return Duration::ZERO;
        };
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        let start = free_at.map_or(now, |it| it.max(now));
        *free_at = Some(start + Duration::from_secs_f64(bytes as f64 / bytes_per_s.get() as f64));
        start - now
    }

    /// Waits until these bytes may be sent.
    pub(super) fn wait(&self, bytes: usize) {
        std::thread::sleep(self.reserve(bytes, Instant::now()));
    }
}

/// A socket that delays its requests. Delaying reads would keep replies in the server's memory.
pub(super) struct Limited<T>(pub(super) T, pub(super) Arc<Rate>);

impl<T: Read> Read for Limited<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.reserve(count, Instant::now());
        Ok(count)
    }
}

impl<T: Write> Write for Limited<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.1.wait(0);
        self.0.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_wait_for_the_earlier_ones_and_idle_time_is_lost() {
        let (rate, start) = (Rate::new(NonZeroU64::new(100)), Instant::now());
        let wait_s = |at_s| {
            rate.reserve(200, start + Duration::from_secs(at_s))
                .as_secs()
        };
        assert_eq!([0, 0, 1, 60, 60].map(wait_s), [0, 2, 3, 0, 2]);
    }
}

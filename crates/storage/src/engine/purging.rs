//! When an engine rewrites what it holds, to be rid of what was removed.

use std::time::Duration;

/// Bytes that purging writes in a second, on average.
const BYTES_PER_S: u64 = 2 * 1024 * 1024;

/// What is stale is not left alone for longer than this after the last purge.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long after the last purge the next one may begin, if it writes so many bytes.
pub(super) fn pause_for(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_S).min(PAUSE_MAX)
}

/// The pause on a disk that is below its reserve, if the last purge took `took`. Purging then takes
/// a third of the time at most.
pub(super) fn pause_on_low_disk(took: Duration) -> Duration {
    (2 * took).max(Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_there_is_to_write_the_longer_is_the_pause() {
        const GIB: u64 = 1024 * 1024 * 1024;
        assert_eq!(pause_for(0), Duration::ZERO);
        assert_eq!(pause_for(GIB), Duration::from_secs(512));
        assert_eq!(pause_for(1000 * GIB), PAUSE_MAX);
    }
}

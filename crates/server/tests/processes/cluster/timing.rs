//! Upper bounds on real time. A busy machine misses them, so only a nightly job judges them.

use std::time::Duration;

/// Prints how long something took. With `MDS_TIMES=judged`, it has to be less than `limit`.
#[track_caller]
pub(crate) fn judge_time(what: &str, took: Duration, limit: Duration) {
    println!("{what}: {took:?}, with a limit of {limit:?}");
    if let Some(value) = std::env::var_os("MDS_TIMES") {
        assert_eq!(value, "judged", "MDS_TIMES is either `judged` or not set");
        assert!(took < limit, "{what}: {took:?}, not less than {limit:?}");
    }
}

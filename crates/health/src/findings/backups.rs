//! Findings about continuous backups.

use mds_cluster::state::Follower;
use mds_types::planted;

use super::Draft;
use crate::health::Level;
use crate::words::{duration, shell_word};

/// A longer lag is a warning. The alert `BackupLags` has the same threshold.
const LAG_MS_MAX: u64 = 60_000;

pub(super) fn lag(follower: &Follower, now_ms: u64) -> Option<Draft> {
    if planted!(StalledBackupIsWell) {
        return None;
    }
    let lag = duration(follower.lag_ms(now_ms).filter(|lag| *lag > LAG_MS_MAX)?);
    let (location, runner) = (&follower.location, &follower.runner);
    let clause = match follower.stored_ms {
        0 => format!("the backup in {location} has stored nothing for {lag}"),
        _ => format!("the backup in {location} is {lag} behind"),
    };
    let (state, remedy) = match (follower.is_running(now_ms), follower.has_stopped) {
        (true, _) => ("is running", "check its location"),
        (false, true) => ("was stopped", "start it again"),
        (false, false) => ("no longer reports", "start it again"),
    };
    let error = follower.error.as_ref();
    let error = error.map_or(String::new(), |it| format!(" Its last error: {it}"));
    let draft = Draft::new("backup_lag", Level::Warning, clause)
        .why(format!("The backup process on {runner} {state}.{error}"))
        .remedy(remedy)
        .advise(format!("Read its log on {runner}, and {remedy}."))
        .command(
            "If this backup is no longer wanted, stop it and remove it from the status:",
            &format!("backup forget {}", shell_word(location)),
        );
    Some(draft)
}

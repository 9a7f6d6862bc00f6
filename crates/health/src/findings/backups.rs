//! Findings about continuous backups.

use mds_cluster::state::Follower;
use mds_types::backup::UPKEEP_FAILS;
use mds_types::planted;

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::Level;
use crate::words::{duration, names, shell_word};

/// A longer lag is a warning. The alert `BackupLags` has the same threshold.
const LAG_MS_MAX: u64 = 60_000;

/// A node is set to back up to a location of which the cluster has had no report.
pub(super) fn not_running(cluster: &Cluster) -> Option<Draft> {
    let unreported = |node: &Node| {
        let location = node.report()?.backup.clone()?;
        (!cluster.view.followers.contains_key(&location)).then_some(location)
    };
    let location = cluster.nodes.iter().find_map(unreported)?;
    let nodes = cluster.those(|node| unreported(node).as_ref() == Some(&location));
    let clause = format!("the backup to {location} is not running");
    let draft = Draft::new("backup_not_running", Level::Warning, clause).about(&nodes);
    let nodes = names(&nodes);
    Some(
        draft
            .why(format!(
                "It is the setting `backup` of {nodes}, but the cluster has no report of it."
            ))
            .remedy(format!("read the log of {nodes}"))
            .advise(format!("Read the log of {nodes}.")),
    )
}

/// Bases can fail for ever while deltas are stored, so that no lag shows it.
pub(super) fn failing(follower: &Follower) -> Option<Draft> {
    let error = follower.error.as_ref();
    let error = error.filter(|error| error.starts_with(UPKEEP_FAILS))?;
    let location = &follower.location;
    let runner = &follower.runner;
    let clause = format!("the backup in {location} is failing");
    let draft = Draft::new("backup_failing", Level::Warning, clause)
        .why(format!("The backup process on {runner} reports: {error}"))
        .remedy("check its location")
        .advise(format!("Read its log on {runner}, and check its location."));
    Some(draft)
}

pub(super) fn lag(follower: &Follower, now_ms: u64) -> Option<Draft> {
    if planted!(StalledBackupIsWell) {
        return None;
    }
    let location = &follower.location;
    let runner = &follower.runner;
    let clause = if follower.is_dated_in_future(now_ms) {
        format!("the lag of the backup in {location} is unknown because of a wrong clock")
    } else {
        let lag = duration(follower.lag_ms(now_ms).filter(|lag| *lag > LAG_MS_MAX)?);
        match follower.stored_ms {
            0 => format!("the backup in {location} has stored nothing for {lag}"),
            _ => format!("the backup in {location} is {lag} behind"),
        }
    };
    let (state, remedy) = match (follower.is_running(now_ms), follower.has_stopped) {
        (true, _) => ("is running", "check its location"),
        (false, true) if follower.error.is_some() => ("has failed", "check its location"),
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Times that lie in the past again cannot show that they once were in the future.
    #[test]
    fn a_clock_that_was_ahead_delays_the_warning_by_its_error_and_by_a_minute_at_most() {
        const STALLED_MS: u64 = 1_000_000;
        for ahead_ms in (0..=180_000).step_by(500) {
            let follower = Follower {
                stored_ms: STALLED_MS + ahead_ms,
                received_ms: STALLED_MS + ahead_ms,
                ..Follower::default()
            };
            let is_reported = |after_ms: &u64| lag(&follower, STALLED_MS + after_ms).is_some();
            let first_ms = (0..).step_by(100).find(is_reported).unwrap();
            assert!(
                first_ms <= LAG_MS_MAX + ahead_ms.min(60_000) + 100,
                "{ahead_ms}"
            );
        }
    }

    #[test]
    fn a_stalled_backup_is_reported_whichever_of_its_times_are_in_the_future() {
        const NOW_MS: u64 = 1_000_000;
        const PAST_MS: u64 = NOW_MS - 2 * LAG_MS_MAX;
        const FUTURE_MS: u64 = NOW_MS + 86_400_000;
        for stored_ms in [0, PAST_MS, FUTURE_MS] {
            for first_received_ms in [PAST_MS, FUTURE_MS] {
                for received_ms in [PAST_MS, NOW_MS, FUTURE_MS] {
                    let follower = Follower {
                        stored_ms,
                        first_received_ms,
                        received_ms,
                        error: Some("access denied".to_owned()),
                        ..Follower::default()
                    };
                    assert!(lag(&follower, NOW_MS).is_some(), "{follower:?}");
                    assert!(follower.lag_ms(NOW_MS) > Some(LAG_MS_MAX), "{follower:?}");
                }
            }
        }
    }
}

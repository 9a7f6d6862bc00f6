//! The note of the last successful backup. It is only shown: nothing depends on it.

use serde::{Deserialize, Serialize};

use super::{ClusterState, Response, levels};

pub(super) const NAME_BYTES_MAX: usize = 256;
pub(super) const LOCATION_BYTES_MAX: usize = 1_024;

/// A noted backup that is further ahead of one that ends later was taken under a wrong clock.
const OVERLAP_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// A backup that has succeeded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LastBackup {
    /// Its name.
    pub name: String,
    /// Where it is stored.
    pub location: String,
    /// It has all writes that were acknowledged before this time, in milliseconds since 1970.
    pub at_ms: u64,
    /// The keys in it.
    pub keys: u64,
    /// The bytes of its files.
    pub bytes: u64,
}

impl LastBackup {
    /// # Errors
    /// Why it cannot be noted.
    pub fn check(&self) -> Result<(), String> {
        check_text("name", &self.name, NAME_BYTES_MAX)?;
        check_text("location", &self.location, LOCATION_BYTES_MAX)
    }
}

/// Checks a text that all nodes keep, and that is printed on terminals.
pub(super) fn check_text(what: &str, text: &str, limit: usize) -> Result<(), String> {
    if text.len() > limit || text.contains(char::is_control) {
        return Err(format!(
            "the {what} of a backup can have {limit} bytes, and no control characters"
        ));
    }
    Ok(())
}

impl ClusterState {
    /// Backups may overlap, so the one that ends last need not be the newest.
    pub(super) fn note_backup(&mut self, backup: &LastBackup) -> Response {
        if self.level < levels::BACKUPS {
            return Response::Refused("some members do not support backups yet".to_owned());
        }
        if let Err(why) = backup.check() {
            return Response::Refused(why);
        }
        let knows_wrong_clocks = self.level >= levels::LINEAGES;
        let is_older = |last: &LastBackup| {
            let ahead_ms = last.at_ms.saturating_sub(backup.at_ms);
            ahead_ms == 0 || knows_wrong_clocks && ahead_ms > OVERLAP_MS_MAX
        };
        let last = &mut self.last_backup;
        if last.as_ref().is_none_or(is_older) {
            *last = Some(backup.clone());
        }
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(at_ms: u64) -> LastBackup {
        LastBackup {
            name: format!("at-{at_ms}"),
            location: "s3://bucket/path".to_owned(),
            at_ms,
            keys: 1,
            bytes: 2,
        }
    }

    #[test]
    fn a_backup_under_a_wrong_clock_hides_no_later_one() {
        let mut state = ClusterState {
            level: levels::LINEAGES,
            ..ClusterState::default()
        };
        for at_ms in [30 * OVERLAP_MS_MAX, 7, 6] {
            state.note_backup(&backup(at_ms));
        }
        assert_eq!(state.last_backup, Some(backup(7)));
    }

    #[test]
    fn the_newest_backup_stays_noted_also_in_a_snapshot() {
        let mut state = ClusterState::default();
        assert_ne!(state.note_backup(&backup(1)), Response::Done);
        state.level = levels::BACKUPS;
        let before = state.encode().unwrap();
        for at_ms in [5, 7, 6] {
            assert_eq!(state.note_backup(&backup(at_ms)), Response::Done);
        }
        for location in ["x".repeat(LOCATION_BYTES_MAX + 1), "\x1b[2J".to_owned()] {
            let wrong = LastBackup {
                location,
                ..backup(9)
            };
            assert_ne!(state.note_backup(&wrong), Response::Done);
        }
        assert_eq!(state.last_backup, Some(backup(7)));
        let bytes = state.encode().unwrap();
        assert!(bytes[0] > before[0]);
        assert_eq!(ClusterState::decode(&bytes), Ok(state));
    }
}

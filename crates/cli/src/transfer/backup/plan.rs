//! The plan of a restore, for people and as JSON.

use std::collections::BTreeMap;

use mds_backup::format::{AHEAD_MS_MAX, Existing, Settings, Step};
use mds_transfer::keyspace_name;
use serde::Serialize;

use super::instant::local;
use crate::transfer::summary::counted;

/// The gaps that are named without `--json`.
const SHOWN_GAPS_MAX: usize = 17;

/// What a restore is going to do.
#[derive(Debug, Serialize)]
pub(super) struct Plan {
    /// The name of the instant.
    pub(super) id: String,
    /// The cluster that was backed up.
    pub(super) cluster: String,
    pub(super) is_own_cluster: bool,
    pub(super) at_ms: u64,
    /// The time that was asked for, or that of the flush.
    pub(super) asked_ms: Option<u64>,
    /// What that time is, in words.
    #[serde(skip)]
    pub(super) asked: &'static str,
    #[serde(skip)]
    pub(super) now_ms: u64,
    /// The last instant of its chain, if the user has named the base.
    pub(super) last_delta_ms: Option<u64>,
    pub(super) gaps: Vec<String>,
    #[serde(skip)]
    pub(super) existing: Existing,
    pub(super) prefix: Option<String>,
    pub(super) steps: Vec<Step>,
    pub(super) keys_are_estimated: bool,
    pub(super) users: Vec<String>,
    pub(super) database_limits: BTreeMap<u8, u64>,
    pub(super) volatile_databases: Vec<u8>,
    /// The restored databases whose size limit is stricter in the target than in the backup.
    pub(super) evicting_more: Vec<u8>,
    /// The databases whose size limits an undo removes.
    pub(super) unlimited: Vec<u8>,
    pub(super) libraries: usize,
    /// The continuous backup that keeps the deleted keys.
    pub(super) way_back: Option<String>,
    /// The last error of that backup, if it is failing.
    pub(super) way_back_error: Option<String>,
}

/// A time between two instants.
fn distance(ms: u64) -> String {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
    if ms < 10_000 {
        format!("{:.1} s", ms as f64 / 1_000.0)
    } else if ms < 2 * DAY_MS {
        mds_units::duration_text(ms)
    } else {
        format!("{} days", ms / DAY_MS)
    }
}

impl Plan {
    pub(super) fn set_settings(&mut self, settings: &Settings) {
        self.users = settings.users.keys().cloned().collect();
        self.database_limits.clone_from(&settings.database_limits);
        self.volatile_databases
            .clone_from(&settings.volatile_databases);
    }

    fn step_text(&self, step: &Step) -> String {
        let keys = |count: Option<u64>| {
            count.map_or("its keys".to_owned(), |count| counted(count, "key", "keys"))
        };
        if !step.is_restored {
            return format!("keep {}; the backup has none", keys(step.kept));
        }
        let about = if self.keys_are_estimated {
            "about "
        } else {
            ""
        };
        let mut load = format!("load {about}{}", keys(Some(step.loaded)));
        if step.from != step.database {
            load += &format!(" of {}", keyspace_name(step.from));
        }
        match self.existing {
            Existing::Deleted => format!("delete {}, {load}", keys(step.deleted)),
            Existing::Kept if step.kept != Some(0) => {
                format!("keep {}, {load} except those that exist", keys(step.kept))
            }
            Existing::Kept | Existing::Refused => load,
        }
    }

    fn way_back_text(&self) -> Option<String> {
        let deletes = self.steps.iter().any(|step| step.deleted != Some(0));
        match (&self.way_back, &self.way_back_error) {
            (Some(location), None) => Some(format!("{location} gets the present state first")),
            (Some(location), Some(error)) => Some(format!(
                "none if the backup in {location} keeps failing: {error}"
            )),
            (None, _) if deletes => Some(
                "none: the deleted keys are lost. A script has to allow that with --no-undo"
                    .to_owned(),
            ),
            (None, _) => None,
        }
    }

    pub(super) fn text(&self) -> String {
        let whose = if self.is_own_cluster {
            "this"
        } else {
            "another"
        };
        let when = match self.asked_ms {
            Some(ms) => format!(
                "{} before {}",
                distance(ms.saturating_sub(self.at_ms)),
                self.asked
            ),
            None if self.at_ms > self.now_ms.saturating_add(AHEAD_MS_MAX) => {
                format!("{} in the future", distance(self.at_ms - self.now_ms))
            }
            None => format!("{} ago", distance(self.now_ms.saturating_sub(self.at_ms))),
        };
        let mut rows = Vec::new();
        let mut add = |name: &str, text: String| rows.push((name.to_owned(), text));
        add("backup", self.id.clone());
        add("cluster", format!("{} ({whose} cluster)", self.cluster));
        add("instant", format!("{}, {when}", local(self.at_ms)));
        if let Some(ms) = self.last_delta_ms {
            let later = distance(ms.saturating_sub(self.at_ms));
            let name = format!("{}@{ms}", self.id);
            add(
                "not restored",
                format!("{later} of deltas; --backup {name} has them"),
            );
        }
        for gap in self.gaps.iter().take(SHOWN_GAPS_MAX) {
            add("incomplete", gap.clone());
        }
        if let more @ 1.. = self.gaps.len().saturating_sub(SHOWN_GAPS_MAX) {
            let text =
                format!("and {more} more, which --json lists; whole databases may be missing");
            add("incomplete", text);
        }
        if let Some(prefix) = &self.prefix {
            add("only keys", format!("that begin with `{prefix}`"));
        }
        for step in &self.steps {
            let name = keyspace_name(step.database);
            add(name.trim_start_matches("the "), self.step_text(step));
        }
        if !self.users.is_empty() {
            add("users", format!("set {}", self.users.join(", ")));
        }
        if !self.database_limits.is_empty() {
            let databases = Vec::from_iter(self.database_limits.keys().map(u8::to_string));
            add(
                "size limits",
                format!("set for database {}", databases.join(", ")),
            );
        }
        if !self.unlimited.is_empty() {
            let databases = Vec::from_iter(self.unlimited.iter().map(u8::to_string));
            add(
                "size limits",
                format!("removed for database {}", databases.join(", ")),
            );
        }
        for database in &self.evicting_more {
            let warning = format!(
                "database {database} has a stricter size limit here than in the backup: it will \
                 evict restored keys above that"
            );
            add("eviction", warning);
        }
        if self.libraries > 0 {
            let libraries = counted(self.libraries as u64, "library", "libraries");
            let taken = match self.existing {
                Existing::Deleted => "replacing those of the same names",
                Existing::Kept | Existing::Refused => "except those whose names are taken",
            };
            add("functions", format!("load {libraries}, {taken}"));
        }
        if let Some(text) = self.way_back_text() {
            add("way back", text);
        }
        let lines = rows
            .iter()
            .map(|(name, text)| format!("\n  {name:<13}{text}"));
        format!("plan:{}", String::from_iter(lines))
    }
}

#[cfg(test)]
mod tests {
    use mds_backup::format::steps;

    use super::*;

    #[test]
    fn a_plan_says_what_is_deleted_what_stays_and_that_there_is_no_way_back() {
        let loads = [(Some(0), (Some(0), 500)), (None, (None, 1))].into();
        let present = [(Some(0), 1_001), (Some(3), 7), (Some(4), 0)].into();
        let plan = Plan {
            id: "ID".to_owned(),
            cluster: "c".to_owned(),
            is_own_cluster: true,
            at_ms: 1_000,
            asked_ms: Some(1_400),
            asked: "the time asked for",
            now_ms: 0,
            last_delta_ms: None,
            gaps: Vec::new(),
            existing: Existing::Deleted,
            prefix: None,
            steps: steps(&loads, &present, Existing::Deleted),
            keys_are_estimated: false,
            users: Vec::new(),
            database_limits: BTreeMap::new(),
            volatile_databases: Vec::new(),
            evicting_more: Vec::new(),
            unlimited: vec![2, 3],
            libraries: 0,
            way_back: None,
            way_back_error: None,
        };
        let text = plan.text();
        let expected = "0.4 s before the time asked for
  database 0   delete 1001 keys, load 500 keys
  database 3   keep 7 keys; the backup has none
  Cluster port delete its keys, load 1 key
  size limits  removed for database 2, 3
  way back     none: the deleted keys are lost.";
        assert!(text.contains(expected), "{text}");
        let failing = Plan {
            way_back: Some("/backups".to_owned()),
            way_back_error: Some("wrong key".to_owned()),
            ..plan
        };
        let text = failing.text();
        assert!(text.ends_with("keeps failing: wrong key"), "{text}");
    }
}

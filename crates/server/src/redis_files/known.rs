//! Which contents of Redis' files a node knows, and what follows from that.
//!
//! **Invariants**
//!
//! 1. Without a request, a node overwrites only an RDB file that it has written or accepted, and
//!    replaces only an AOF that it has loaded.
//! 2. It accepts only the RDB file that it has loaded, or that lay beside the AOF that it has
//!    loaded. No import proves that Redis takes no later write.
//! 3. Files may have data that it lacks if it has started beside their Redis, until the user
//!    chooses its data; or if it has not seen them while it ran, unless a Redis used them then.

use serde::{Deserialize, Serialize};

/// It changes with the content of an RDB file or an AOF, but not when that is copied.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Fingerprint(pub(super) String);

/// The files at one instant.
#[derive(Clone, Debug, Default)]
pub(crate) struct Present {
    pub(super) rdb: Option<Fingerprint>,
    pub(super) aof: Option<Fingerprint>,
    /// Whether their Redis runs.
    pub(super) is_in_use: bool,
}

/// What a node has recorded about the files.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Known {
    /// It has started beside their Redis, and the user has not chosen its data since.
    is_on_trial: bool,

    /// The present RDB file if it has written that, and the one that is about to replace it.
    written: Vec<Fingerprint>,
    accepted: Option<Fingerprint>,
    accepted_aof: Option<Fingerprint>,
    /// Whether it has ever accepted or written a file.
    has_owned: bool,

    /// The files when it last looked, and whether their Redis ran then.
    seen: Vec<Fingerprint>,
    was_in_use: bool,
}

impl Known {
    /// The node has loaded the files. A Redis may have replaced them meanwhile.
    pub(crate) fn accept(&mut self, loaded: &Present, present: &Present) {
        self.accepted.clone_from(&loaded.rdb);
        self.accepted_aof.clone_from(&loaded.aof);
        self.has_owned = true;
        self.ignore(present);
    }

    /// The user wants the node's data, by an option or a cut-over. The files stay as they are.
    pub(crate) fn ignore(&mut self, present: &Present) {
        self.is_on_trial = false;
        self.see(present);
    }

    /// The node has no data, and leaves the files to their running Redis.
    pub(crate) fn begin_trial(&mut self, present: &Present) {
        self.is_on_trial = true;
        self.see(present);
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.is_on_trial
    }

    pub(crate) fn see(&mut self, present: &Present) {
        self.seen = present.rdb.iter().chain(&present.aof).cloned().collect();
        self.was_in_use = present.is_in_use;
        self.accepted
            .take_if(|old| present.rdb.as_ref() != Some(old));

        self.written.retain(|old| present.rdb.as_ref() == Some(old));
    }

    /// The node is about to replace the present RDB file with this one.
    pub(super) fn add_written(&mut self, present: &Present, new: Fingerprint) {
        self.ignore(present);
        self.written.push(new);
        self.has_owned = true;
    }

    pub(super) fn has_written(&self, present: &Present) -> bool {
        let rdb = present.rdb.as_ref();
        rdb.is_some_and(|rdb| self.written.contains(rdb))
    }

    /// Whether the RDB file has nothing that the node's data is meant to give way to.
    pub(super) fn owns(&self, present: &Present) -> bool {
        self.has_written(present) || present.rdb.is_some() && present.rdb == self.accepted
    }

    /// Whether Redis has left no AOF but the one that the node has loaded.
    pub(super) fn owns_aof(&self, present: &Present) -> bool {
        present.aof.is_none() || present.aof == self.accepted_aof
    }

    /// Whether the node has neither loaded nor written the files.
    pub(super) fn are_foreign(&self, present: &Present) -> bool {
        match present.rdb {
            Some(_) => !self.owns(present),
            None => !self.has_owned,
        }
    }

    /// Whether this one of the present files may have data that the node lacks.
    pub(super) fn is_unexpected(&self, present: &Present, file: Option<&Fingerprint>) -> bool {
        let is_known =
            |file| self.was_in_use || self.seen.contains(file) || self.written.contains(file);
        let lacks_data = |file| self.is_on_trial || !is_known(file);
        !present.is_in_use && file.is_some_and(lacks_data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rdb(content: &str) -> Present {
        Present {
            rdb: Some(Fingerprint(content.to_owned())),
            ..Present::default()
        }
    }

    fn is_refused(known: &Known, present: &Present) -> bool {
        known.is_unexpected(present, present.rdb.as_ref())
    }

    #[test]
    fn a_crash_on_either_side_of_the_rename_leaves_a_file_of_the_node() {
        let mut known = Known::default();
        known.accept(&rdb("loaded"), &rdb("loaded"));
        for (old, new) in [("loaded", "first"), ("first", "second")] {
            known.add_written(&rdb(old), Fingerprint(new.to_owned()));
            for present in [rdb(old), rdb(new)] {
                assert!(known.owns(&present) && !is_refused(&known, &present));
            }
        }
        known.see(&rdb("second"));
        assert!(is_refused(&known, &rdb("first")) && !known.owns(&rdb("first")));
    }

    #[test]
    fn a_file_that_was_replaced_during_its_load_is_not_accepted() {
        let mut known = Known::default();
        known.accept(&rdb("loaded"), &rdb("later"));
        assert!(!known.owns(&rdb("later")) && known.are_foreign(&rdb("later")));
    }

    #[test]
    fn the_file_of_a_replica_or_an_export_is_neither_refused_nor_overwritten() {
        let mut known = Known::default();
        known.accept(&rdb("loaded"), &rdb("loaded"));
        known.see(&rdb("export"));
        assert!(!is_refused(&known, &rdb("export")) && !known.owns(&rdb("export")));
        known.see(&Present {
            is_in_use: true,
            ..rdb("copy")
        });
        assert!(!is_refused(&known, &rdb("later")) && !known.owns(&rdb("later")));
    }

    #[test]
    fn a_node_takes_the_place_of_a_running_redis_only_after_a_cut_over() {
        let in_use = Present {
            is_in_use: true,
            ..rdb("early")
        };
        for is_cut_over in [false, true] {
            let mut known = Known::default();
            known.begin_trial(&in_use);
            if is_cut_over {
                known.ignore(&in_use);
            }
            assert!(!is_refused(&known, &in_use) && !known.owns(&in_use));
            assert_eq!(is_refused(&known, &rdb("last")), !is_cut_over);
            known.see(&rdb("last"));
            assert!(!known.owns(&rdb("last")));
        }
    }

    #[test]
    fn an_aof_that_has_grown_since_its_load_belongs_to_redis() {
        let aof = |content: &str| Present {
            aof: Some(Fingerprint(content.to_owned())),
            ..rdb("same")
        };
        let mut known = Known::default();
        known.accept(&aof("loaded"), &aof("loaded"));
        assert!(known.owns_aof(&aof("loaded")) && known.owns_aof(&rdb("same")));
        known.ignore(&aof("grown"));
        assert!(!known.owns_aof(&aof("grown")));
    }
}

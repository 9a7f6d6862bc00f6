//! Which contents of Redis' files a node knows, and what follows from that.
//!
//! **Invariants**
//!
//! 1. Without a request, a node overwrites only an RDB file that it has written or accepted, and
//!    replaces only an AOF that it has loaded.
//! 2. It accepts only the RDB file that it has loaded, or that lay beside the AOF that it has
//!    loaded. No import proves that Redis takes no later write.
//! 3. Any other file of Redis may have data that it lacks, and seeing the file changes nothing.
//!    The exceptions are the files of its replica, and of the one process of Redis that ran when
//!    the user chose the node's data. Files count as those of that process if the node has seen
//!    them while it ran or at its end, or if they have the replication ID of its cut-over.

use serde::{Deserialize, Serialize};

/// It changes with the content of an RDB file or an AOF, but not when that is copied.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Fingerprint(pub(super) String);

/// One run of a Redis. The default stands for one whose process is hidden.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(super) struct Process {
    pub(super) start_ticks: u64,
    pub(super) id: i32,
}

/// Who has written an RDB file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Author {
    /// A Redis that took writes of its own, as far as is known.
    #[default]
    Master,
    /// A Redis that followed a cluster.
    Replica,
    /// A node, or `export`.
    Export,
}

/// The files at one instant.
#[derive(Clone, Debug, Default)]
pub(crate) struct Present {
    pub(super) rdb: Option<Fingerprint>,
    pub(super) author: Author,
    /// The start of the RDB file, where a Redis with replicas writes its replication ID.
    pub(super) head: String,
    pub(super) aof: Option<Fingerprint>,
    /// Their Redis, if it runs.
    pub(super) server: Option<Process>,
}

/// What a node has recorded about the files.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The present RDB file if it has written that, and the one that is about to replace it.
    written: Vec<Fingerprint>,
    accepted: Option<Fingerprint>,
    accepted_aof: Option<Fingerprint>,
    /// Whether it has ever accepted or written a file.
    has_owned: bool,

    /// The last files that had no data which it lacks.
    harmless_rdb: Option<Fingerprint>,
    harmless_aof: Option<Fingerprint>,
    /// The Redis whose data the user has given up, for as long as that runs.
    pub(super) overruled: Option<Process>,
    /// Its replication IDs, if an import has fenced it. A restart gives it others.
    #[serde(default)]
    fenced_ids: Vec<String>,
    /// Whether a replica of this cluster may have used the files when it last looked.
    may_have_replica: bool,
}

impl Known {
    /// The node has loaded the files. A Redis may have replaced them meanwhile.
    pub(crate) fn accept(&mut self, loaded: &Present, present: &Present) {
        self.accepted.clone_from(&loaded.rdb);
        self.accepted_aof.clone_from(&loaded.aof);
        self.has_owned = true;
        self.ignore(loaded);
        self.overruled = None;
        self.see(present);
    }

    /// The user wants the node's data, by an option or a cut-over. The files stay as they are.
    pub(crate) fn ignore(&mut self, present: &Present) {
        self.harmless_rdb.clone_from(&present.rdb);
        self.harmless_aof.clone_from(&present.aof);
        self.overruled = present.server;
        self.see(present);
    }

    /// An import has fenced the masters with these replication IDs.
    pub(crate) fn cut_over(&mut self, present: &Present, fenced_ids: Vec<String>) {
        self.ignore(present);
        self.fenced_ids = fenced_ids;
    }

    /// The node has no data, and leaves the files to their running Redis.
    pub(crate) fn leave_to_redis(&mut self) {
        *self = Known::default();
    }

    /// The node runs, and looks at the files.
    pub(crate) fn see(&mut self, present: &Present) {
        if self.knows_rdb(present) || present.author == Author::Export {
            self.harmless_rdb.clone_from(&present.rdb);
        }
        if self.knows_aof(present) {
            self.harmless_aof.clone_from(&present.aof);
        }
        if !self.is_overruled(present) {
            self.overruled = None;
            self.fenced_ids.clear();
        }
        self.accepted
            .take_if(|old| present.rdb.as_ref() != Some(old));
        self.written.retain(|old| present.rdb.as_ref() == Some(old));
    }

    /// As [`Known::see`], for a node that has watched the overruled Redis since its last look.
    pub(super) fn see_while_watching(&mut self, present: &Present) {
        if self.overruled.is_some() && present.server.is_none() {
            self.ignore(present);
        }
        self.see(present);
    }

    /// As [`Known::see_while_watching`]. A replica may write the files even if its process is
    /// hidden.
    pub(super) fn see_with_replica(&mut self, present: &Present, has_had_replica: bool) {
        let has_other_rdb = present.rdb.is_some() && !self.owns(present);
        self.may_have_replica |= has_had_replica && (present.server.is_some() || has_other_rdb);
        self.see_while_watching(present);
        self.may_have_replica &= present.server.is_some() || has_other_rdb;
    }

    /// The node is about to replace the present RDB file with this one.
    pub(super) fn add_written(&mut self, present: &Present, new: Fingerprint) {
        self.see(present);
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

    /// Whether the Redis that uses the files is one whose data the user has given up.
    pub(super) fn is_overruled(&self, present: &Present) -> bool {
        self.overruled.is_some() && self.overruled == present.server
    }

    /// Whether the RDB file has no data that the node lacks.
    pub(super) fn knows_rdb(&self, present: &Present) -> bool {
        present.rdb.is_none()
            || present.rdb == self.harmless_rdb
            || self.has_written(present)
            || self.is_overruled(present)
            || self.fenced_ids.iter().any(|id| present.head.contains(id))
            || self.may_have_replica && present.author != Author::Master
    }

    /// Whether the AOF has no data that the node lacks. It does not show who has written it.
    pub(super) fn knows_aof(&self, present: &Present) -> bool {
        present.aof.is_none()
            || present.aof == self.harmless_aof
            || self.is_overruled(present)
            || self.may_have_replica
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rdb(content: &str) -> Present {
        Present {
            rdb: Some(Fingerprint(content.to_owned())),
            head: content.to_owned(),
            ..Present::default()
        }
    }

    fn is_refused(known: &Known, present: &Present) -> bool {
        !known.knows_rdb(present) || !known.knows_aof(present)
    }

    fn by(author: Author, content: &str) -> Present {
        Present {
            author,
            ..rdb(content)
        }
    }

    fn in_use(id: i32, content: &str) -> Present {
        Present {
            server: Some(Process { id, start_ticks: 1 }),
            ..rdb(content)
        }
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
        let export = by(Author::Export, "export");
        known.see(&export);
        assert!(!is_refused(&known, &export) && !known.owns(&export));
        let has_had_replica = true;
        known.see_with_replica(&by(Author::Export, "copy"), has_had_replica);
        let later = by(Author::Replica, "later");
        assert!(!is_refused(&known, &later) && !known.owns(&later));
        assert!(is_refused(&known, &rdb("promoted")));
    }

    #[test]
    fn a_node_takes_the_place_of_a_running_redis_only_after_a_cut_over() {
        for is_cut_over in [false, true] {
            let mut known = Known::default();
            known.leave_to_redis();
            if is_cut_over {
                known.cut_over(&in_use(1, "early"), vec!["last".to_owned()]);
            }
            known.see(&in_use(1, "early"));
            assert!(!known.owns(&in_use(1, "early")));
            assert_eq!(is_refused(&known, &rdb("last")), !is_cut_over);
            known.see(&rdb("last"));
            assert_eq!(is_refused(&known, &rdb("last")), !is_cut_over);
            assert!(!known.owns(&rdb("last")));
        }
    }

    #[test]
    fn a_file_without_the_fenced_id_is_known_only_if_the_node_has_seen_its_redis_end() {
        let mut known = Known::default();
        known.cut_over(&in_use(1, "early"), vec!["fenced".to_owned()]);
        assert!(is_refused(&known, &rdb("last")));
        known.see_while_watching(&rdb("last"));
        assert!(!is_refused(&known, &rdb("last")));
        known.see_while_watching(&rdb("later"));
        assert!(is_refused(&known, &rdb("later")) && is_refused(&known, &rdb("fenced")));
    }

    #[test]
    fn a_redis_that_has_come_back_has_data_that_the_node_lacks() {
        let mut after_load = Known::default();
        after_load.accept(&rdb("early"), &rdb("early"));
        let mut after_cut_over = Known::default();
        after_cut_over.ignore(&in_use(1, "early"));
        for mut known in [after_load, after_cut_over] {
            known.see(&in_use(2, "early"));
            assert!(!is_refused(&known, &rdb("early")));
            let with_aof = Present {
                aof: Some(Fingerprint("grown".to_owned())),
                ..rdb("early")
            };
            for changed in [rdb("later"), with_aof] {
                known.see(&changed);
                assert!(is_refused(&known, &changed));
            }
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

//! The load: keyspaces that are closed to clients while an import fills them.
//!
//! **Invariants** (tested)
//!
//! 1. A cluster has at most one load.
//! 2. It changes only by a command that names its present state, so of two programs that begin or
//!    end a load at the same time, one is refused. Nothing ends it by itself.
//! 3. Its prefixes are chosen when it begins, and never change.

use mds_types::database::{DatabaseSet, HANDOVER_NOTE_PREFIX};
use serde::{Deserialize, Serialize};

use super::{ClusterState, Response, levels};

/// The longest note of a load.
pub const LOAD_NOTE_BYTES_MAX: usize = 32 * 1024;

/// Each key of each request is compared with all prefixes of a load.
const PREFIXES_MAX: usize = 8;

/// Why a change of the load is refused if another came first.
pub const LOAD_CHANGED: &str = "another program has begun, changed or ended an import";

/// Keyspaces that are being loaded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Load {
    /// Only requests with this ID are served in these keyspaces.
    pub id: u64,
    /// The databases of the single-Redis port.
    pub databases: DatabaseSet,
    /// Whether it includes the keys of the Cluster port.
    pub has_cluster_keys: bool,
    /// What the loading program needs in order to resume. See also [`Load::is_handover`].
    pub note: String,
}

impl Load {
    /// Whether it loads nothing, and only fences the databases for a handover to Redis.
    pub fn is_handover(&self) -> bool {
        self.note.starts_with(HANDOVER_NOTE_PREFIX)
    }

    /// Whether it includes a database. `None` stands for the keys of the Cluster port.
    pub fn includes(&self, database: Option<u8>) -> bool {
        database.map_or(self.has_cluster_keys, |number| {
            self.databases.contains(number)
        })
    }
}

impl ClusterState {
    pub(super) fn set_load(&mut self, was: Option<&Load>, becomes: Option<&Load>) -> Response {
        // A command whose answer was lost is sent again.
        if self.load.as_ref() == becomes {
            return Response::Done;
        }
        if self.level < levels::LOADING {
            return Response::Refused("some members do not support imports yet".to_owned());
        }
        if self.load.as_ref() != was {
            return Response::Refused(LOAD_CHANGED.to_owned());
        }
        if becomes.is_some_and(|load| load.note.len() > LOAD_NOTE_BYTES_MAX) {
            let why = format!("the note of a load can have {LOAD_NOTE_BYTES_MAX} bytes");
            return Response::Refused(why);
        }
        if let Some(Err(why)) = becomes.map(|load| self.check_databases_of(load)) {
            return Response::Refused(why);
        }
        self.load = becomes.cloned();
        if becomes.is_none() {
            self.load_prefixes.clear();
        }
        Response::Done
    }

    pub(super) fn begin_prefix_load(&mut self, load: &Load, prefixes: &[Vec<u8>]) -> Response {
        let bytes: usize = prefixes.iter().map(Vec::len).sum();
        if prefixes.len() > PREFIXES_MAX || bytes > LOAD_NOTE_BYTES_MAX {
            return Response::Refused(format!(
                "a load can have {PREFIXES_MAX} prefixes, of {LOAD_NOTE_BYTES_MAX} bytes together"
            ));
        }
        let (is_new, response) = (self.load.is_none(), self.set_load(None, Some(load)));
        if is_new && response == Response::Done {
            self.load_prefixes = prefixes.to_vec();
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(id: u64) -> Load {
        Load {
            id,
            databases: DatabaseSet::from_iter([0, 2]),
            has_cluster_keys: false,
            note: "{}".to_owned(),
        }
    }

    #[test]
    fn a_load_changes_only_from_the_state_that_the_command_names() {
        let (one, other) = (load(1), load(2));
        let mut state = ClusterState::default();
        assert_ne!(state.set_load(None, Some(&one)), Response::Done);
        state.level = levels::LOADING;
        for _ in 0..2 {
            assert_eq!(state.set_load(None, Some(&one)), Response::Done);
        }
        let refused = Response::Refused(LOAD_CHANGED.to_owned());
        assert_eq!(state.set_load(None, Some(&other)), refused);
        assert_eq!(state.set_load(Some(&other), None), refused);
        let bytes = state.encode().unwrap();
        assert_eq!(ClusterState::decode(&bytes).as_ref(), Ok(&state));
        assert_eq!(state.set_load(Some(&one), None), Response::Done);
        assert!(state.encode().unwrap()[0] < bytes[0]);
    }

    #[test]
    fn prefixes_last_as_long_as_their_load() {
        let mut state = ClusterState {
            level: mds_types::FeatureLevel::KNOWN,
            ..ClusterState::default()
        };
        state.begin_prefix_load(&load(1), &[b"a".to_vec()]);
        state.begin_prefix_load(&load(7), &[b"b".to_vec()]);
        state.set_load(Some(&load(1)), Some(&load(2)));
        assert_eq!(state.load_prefixes, [b"a"]);
        assert_eq!(
            ClusterState::decode(&state.encode().unwrap()).as_ref(),
            Ok(&state)
        );
        state.set_load(Some(&load(2)), None);
        assert!(state.load_prefixes.is_empty());
    }

    #[test]
    fn a_load_includes_the_keyspaces_that_it_names() {
        let keyspaces = [Some(0), Some(1), Some(2), Some(200), None];
        let included = keyspaces.map(|it| load(1).includes(it));
        assert_eq!(included, [true, false, true, false, false]);
    }
}

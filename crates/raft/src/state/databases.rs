//! The number of databases.
//!
//! **Invariants** (tested)
//!
//! 1. It only grows, and only from feature level 16 on.
//! 2. It stays as it is during a load, a ring change and a repair. Each of them prepares all
//!    databases that exist when it begins.
//! 3. A load has only databases that exist, and a handover has all that were added.

use mds_types::EvictionPolicy;
use mds_types::database::DatabaseCount;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Load, Response, levels};

/// A wish for more databases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoreDatabases {
    /// How many there are to be, at least.
    pub count: DatabaseCount,
    /// The size limit of each new one.
    pub limit: Option<(u64, EvictionPolicy)>,
}

impl ClusterState {
    pub(super) fn add_databases(&mut self, wanted: MoreDatabases) -> Response {
        let before = self.databases;
        if wanted.count <= before {
            return Response::Done;
        }
        if self.level < levels::MORE_DATABASES {
            return Response::Refused("some members do not support more databases yet".to_owned());
        }
        if self.load.is_some() || self.transition.is_some() || !self.repairs.open.is_empty() {
            let why = "an import, a restore, a handover, a ring change or a repair is in progress";
            return Response::Refused(why.to_owned());
        }
        self.databases = wanted.count;
        if let Some((bytes_max, policy)) = wanted.limit {
            for database in wanted.count.all().skip(before.get().into()) {
                self.set_eviction(database, bytes_max, policy);
            }
        }
        Response::Done
    }

    pub(super) fn check_databases_of(&self, load: &Load) -> Result<(), String> {
        if let Some(last) = load.databases.iter().last() {
            self.databases.check(last.into())?;
        }
        let has_all = load.databases.len() == usize::from(self.databases.get());
        if load.is_handover() && !self.databases.is_base() && !has_all {
            let count = self.databases;
            return Err(format!("a handover has to close all {count} databases"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mds_types::FeatureLevel;
    use mds_types::database::{DatabaseSet, HANDOVER_NOTE_PREFIX};

    use super::*;
    use crate::binary;

    fn wish(count: u64) -> MoreDatabases {
        MoreDatabases {
            count: DatabaseCount::nearest(count),
            limit: None,
        }
    }

    fn cluster_with(count: u64) -> ClusterState {
        let mut state = ClusterState {
            level: levels::MORE_DATABASES,
            ..ClusterState::default()
        };
        assert_eq!(state.add_databases(wish(count)), Response::Done);
        state
    }

    fn load(databases: impl IntoIterator<Item = u8>, note: &str) -> Load {
        Load {
            id: 1,
            databases: databases.into_iter().collect(),
            has_cluster_keys: true,
            note: note.to_owned(),
        }
    }

    #[test]
    fn the_count_only_grows_and_needs_its_level() {
        let mut state = cluster_with(64);
        assert_eq!(state.add_databases(wish(32)), Response::Done);
        assert_eq!(state.databases.get(), 64);
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));

        let mut old = cluster_with(16);
        old.level = FeatureLevel::FLOOR;
        assert_ne!(old.add_databases(wish(17)), Response::Done);
        assert!(old.databases.is_base());
    }

    #[test]
    fn only_the_new_databases_get_the_limit() {
        let mut state = cluster_with(17);
        let limit = Some((100, EvictionPolicy::Volatile));
        state.add_databases(MoreDatabases { limit, ..wish(19) });
        assert_eq!(state.bounds, [(17, 100), (18, 100)].into());
        assert_eq!(state.volatile_databases, [17, 18].into());
    }

    #[test]
    fn a_load_has_only_databases_that_exist_and_keeps_their_count() {
        let mut state = cluster_with(64);
        let partial_handover = load(0..16, HANDOVER_NOTE_PREFIX);
        for refused in [load([64], ""), partial_handover] {
            assert_ne!(state.set_load(None, Some(&refused)), Response::Done);
        }
        let handover = load(0..64, HANDOVER_NOTE_PREFIX);
        assert_eq!(state.set_load(None, Some(&handover)), Response::Done);
        assert_ne!(state.add_databases(wish(65)), Response::Done);
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }

    #[test]
    fn a_set_of_base_databases_is_encoded_as_its_mask() {
        for mask in 0..=u16::MAX {
            let set = DatabaseSet::from_parts(mask.into(), &[]);
            let bytes = binary::with_prefix(&[], &(mask, true)).unwrap();
            assert_eq!(binary::with_prefix(&[], &(set, true)).unwrap(), bytes);
            assert_eq!(postcard::from_bytes(&bytes), Ok((set, true)));
        }
    }

    #[test]
    fn a_set_has_at_most_one_bit_for_each_database() {
        let all = DatabaseSet::from_iter(DatabaseCount::MAX.all());
        let mut bytes = binary::with_prefix(&[], &all).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(all));
        *bytes.last_mut().unwrap() = 0x1f;
        for damaged in [&bytes[..], &[0x80; 50], &[0x80]] {
            assert!(postcard::from_bytes::<DatabaseSet>(damaged).is_err());
        }
    }
}

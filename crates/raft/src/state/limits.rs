//! The size limits of databases, and their eviction policies.
//!
//! **Invariant**: a database that evicts only keys with a TTL evicts others only after a command
//! that names [`EvictionPolicy::AllKeys`], or after its limit was removed.

use mds_types::EvictionPolicy;

use super::{ClusterState, Response, levels};

impl ClusterState {
    /// Changes the size of a limit and keeps its policy, or removes both.
    pub(super) fn set_bound(&mut self, database: u8, bytes_max: Option<u64>) -> Response {
        if let Some(bytes) = bytes_max {
            self.bounds.insert(database, bytes);
        } else {
            self.bounds.remove(&database);
            self.volatile_databases.remove(&database);
        }
        Response::Done
    }

    pub(super) fn set_eviction(
        &mut self,
        database: u8,
        bytes_max: u64,
        policy: EvictionPolicy,
    ) -> Response {
        if self.level < levels::VOLATILE_EVICTION {
            return Response::Refused("some members do not support eviction policies yet".into());
        }
        match policy {
            EvictionPolicy::AllKeys => self.volatile_databases.remove(&database),
            EvictionPolicy::Volatile => self.volatile_databases.insert(database),
        };
        self.set_bound(database, Some(bytes_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_survives_a_new_size_and_a_snapshot() {
        let mut state = ClusterState::default();
        let refusal = state.set_eviction(3, 10, EvictionPolicy::Volatile);
        assert!(matches!(refusal, Response::Refused(_)) && state.bounds.is_empty());
        state.level = levels::VOLATILE_EVICTION;
        for database in 3..6 {
            state.set_eviction(database, 10, EvictionPolicy::Volatile);
        }
        state.set_bound(3, Some(20));
        state.set_eviction(4, 30, EvictionPolicy::AllKeys);
        state.set_bound(5, None);
        assert_eq!(state.bounds, [(3, 20), (4, 30)].into());
        assert_eq!(state.volatile_databases, [3].into());
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }
}

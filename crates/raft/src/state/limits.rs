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
            match self.size_caps.get_mut(&database) {
                Some(cap) => *cap = bytes,
                None => drop(self.bounds.insert(database, bytes)),
            }
        } else {
            self.size_caps.remove(&database);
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
        if policy == EvictionPolicy::NoEviction && self.level < levels::SIZE_CAPS {
            return Response::Refused("some members do not support size caps yet".into());
        }
        self.set_bound(database, None);
        match policy {
            EvictionPolicy::AllKeys => {}
            EvictionPolicy::Volatile => drop(self.volatile_databases.insert(database)),
            EvictionPolicy::NoEviction => drop(self.size_caps.insert(database, bytes_max)),
        }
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

    #[test]
    fn a_cap_evicts_nothing_until_a_policy_says_so() {
        let mut state = ClusterState {
            level: levels::SIZE_CAPS,
            ..ClusterState::default()
        };
        state.set_eviction(3, 10, EvictionPolicy::Volatile);
        state.set_eviction(3, 20, EvictionPolicy::NoEviction);
        state.set_bound(3, Some(30));
        assert!(state.bounds.is_empty() && state.volatile_databases.is_empty());
        assert_eq!(state.size_caps, [(3, 30)].into());
        assert_eq!(
            ClusterState::decode(&state.encode().unwrap()).unwrap(),
            state
        );
        state.set_eviction(3, 40, EvictionPolicy::AllKeys);
        assert!(state.size_caps.is_empty());
        assert_eq!(state.bounds, [(3, 40)].into());
    }
}

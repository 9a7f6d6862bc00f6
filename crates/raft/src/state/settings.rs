//! Settings that belong to the cluster, so that they outlive every node.

use std::collections::BTreeMap;

use mds_types::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Response, levels};

/// A value of `notify-keyspace-events`. Of two values, the greater one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct EventSetting {
    /// When it was set, in microseconds since 1970. Zero if it never was.
    pub since_us: u64,
    /// The enabled events, as in `mds_commands::Events`.
    pub bits: u16,
}

/// The cluster's settings, or a change that is merged into them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Settings {
    /// The keyspace events.
    pub events: EventSetting,
    /// The events in each member's configuration, by which it recognizes that this was edited.
    pub configured_events: BTreeMap<NodeId, u16>,
}

/// The keys that an HTTP request names if it has no parameter `db`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DefaultKeyspace {
    /// Those of the Cluster port. It also holds while none is chosen.
    ClusterPort,
    /// Those of database 0.
    Database0,
}

impl ClusterState {
    pub(super) fn set_default_keyspace(
        &mut self,
        chosen: DefaultKeyspace,
        replaces: bool,
    ) -> Response {
        if replaces || self.default_keyspace.is_none() {
            self.default_keyspace = Some(chosen);
        }
        Response::Done
    }

    pub(super) fn merge_settings(&mut self, change: &Settings) -> Response {
        if self.level < levels::CLUSTER_SETTINGS {
            return Response::Refused("some members do not support cluster settings yet".into());
        }
        self.settings.events = self.settings.events.max(change.events);
        let configured = &mut self.settings.configured_events;
        configured.extend(&change.configured_events);
        configured.retain(|node, _| self.members.contains_key(node));
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_setting_wins_and_survives_a_snapshot() {
        let change = |since_us, bits| Settings {
            events: EventSetting { since_us, bits },
            ..Settings::default()
        };
        let mut state = ClusterState::default();
        assert_ne!(state.merge_settings(&change(9, 9)), Response::Done);
        state.level = levels::CLUSTER_SETTINGS;
        for change in [change(5, 3), change(7, 1), change(6, 2)] {
            assert_eq!(state.merge_settings(&change), Response::Done);
        }
        assert_eq!(state.settings, change(7, 1));
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }

    #[test]
    fn the_first_default_keyspace_stays_until_it_is_replaced() {
        let mut state = ClusterState::default();
        for (chosen, replaces, expected) in [
            (
                DefaultKeyspace::Database0,
                false,
                DefaultKeyspace::Database0,
            ),
            (
                DefaultKeyspace::ClusterPort,
                false,
                DefaultKeyspace::Database0,
            ),
            (
                DefaultKeyspace::ClusterPort,
                true,
                DefaultKeyspace::ClusterPort,
            ),
        ] {
            state.set_default_keyspace(chosen, replaces);
            assert_eq!(state.default_keyspace, Some(expected));
        }
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }
}

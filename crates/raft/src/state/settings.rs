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

impl ClusterState {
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
}

//! The Redis replicas that may return, and the last load that has replaced their data.
//!
//! **Invariant** (tested): a replica is not admitted again if its last link began before a
//! replacement.

use mds_types::Epoch;
use mds_types::limits::MEMBER_TEXT_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::Response;

/// The addresses that the cluster remembers, at most.
const ADDRESSES_MAX: usize = 16;

/// A link of a Redis replica that is about to get a copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RedisLink {
    /// The replica's `host:port`.
    pub address: String,
    /// The epoch in which the link has begun.
    pub epoch: Epoch,
    /// The epoch of the link whose data the copy overwrites, unless the replica has none.
    pub follows: Option<Epoch>,
}

/// What the cluster knows of its Redis replicas.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RedisReplicas {
    /// The latest first, each with the epoch in which its last link began.
    links: Vec<(String, Epoch)>,
    /// The last epoch of the latest load that has replaced a database.
    pub last_replacement: Epoch,
}

impl RedisReplicas {
    /// Whether any replica has got a copy.
    pub fn has_any(&self) -> bool {
        !self.links.is_empty()
    }

    /// The epoch of the last link to this address. It is 0 after a replacement.
    pub fn last_link(&self, address: &str) -> Option<Epoch> {
        let link = self.links.iter().find(|(known, _)| known == address);
        link.map(|(_, epoch)| *epoch)
    }

    pub(super) fn admit(&mut self, link: &RedisLink) -> Response {
        if link.address.len() > MEMBER_TEXT_BYTES_MAX {
            return Response::Refused("the address of the replica is too long".to_owned());
        }
        if (link.follows).is_some_and(|epoch| epoch < self.last_replacement) {
            return Response::Refused("a load has replaced the replica's data".to_owned());
        }
        self.links.retain(|(known, _)| *known != link.address);
        self.links.insert(0, (link.address.clone(), link.epoch));
        self.links.truncate(ADDRESSES_MAX);
        Response::Done
    }

    pub(super) fn note_replacement(&mut self, epoch: Epoch) -> Response {
        self.last_replacement = self.last_replacement.max(epoch);
        // A link that began in the same epoch has found the databases closed, and sent no copy.
        for (_, began) in self.links.iter_mut().filter(|(_, began)| *began <= epoch) {
            *began = Epoch(0);
        }
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ClusterState;

    fn link(address: &str, epoch: u64, follows: Option<Epoch>) -> RedisLink {
        RedisLink {
            address: address.to_owned(),
            epoch: Epoch(epoch),
            follows,
        }
    }

    #[test]
    fn the_latest_link_of_each_of_the_latest_replicas_is_kept() {
        let mut state = ClusterState::default();
        let replicas = &mut state.redis_replicas;
        for number in (0..20).chain([10]) {
            replicas.admit(&link(&format!("old:{number}"), number, None));
        }
        assert_eq!(replicas.links.len(), ADDRESSES_MAX);
        assert_eq!(replicas.links[0], ("old:10".to_owned(), Epoch(10)));
        assert_eq!(replicas.last_link("old:4"), Some(Epoch(4)));
        assert_eq!(replicas.last_link("old:3"), None);
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }

    #[test]
    fn a_replica_from_before_a_replacement_is_refused() {
        let mut state = ClusterState::default();
        let replicas = &mut state.redis_replicas;
        replicas.admit(&link("before:1", 3, None));
        replicas.admit(&link("during:1", 5, Some(Epoch(3))));
        replicas.admit(&link("after:1", 6, None));
        replicas.note_replacement(Epoch(5));
        replicas.note_replacement(Epoch(2));
        for (address, is_admitted) in [("before:1", false), ("during:1", false), ("after:1", true)]
        {
            let again = link(address, 9, replicas.last_link(address));
            assert_eq!(replicas.admit(&again) == Response::Done, is_admitted);
            assert_eq!(replicas.last_link(address) == Some(Epoch(9)), is_admitted);
        }
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }
}

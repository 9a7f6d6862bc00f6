//! The disk reserve as the cluster sees it: which requests are refused for lack of space.
//!
//! Every node reports its [`DiskLevel`] in its pongs, at once when it changes. A node of an older
//! version reports none, and counts as having space.
//!
//! **Invariants**
//!
//! 1. A request that adds data is begun only if the replicas that are above their reserve form its
//!    quorum. One that deletes needs a quorum of replicas whose reserve is not used up. A refusal
//!    comes before anything is sent, so nothing was done.
//! 2. A replica that has used half of its reserve takes no values, and no part in Paxos, as long as
//!    the others form a quorum without it. Replicas that fill up together stop at the first rule,
//!    before any of them reaches this one.

use std::collections::BTreeMap;

use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_storage::space::{DiskLevel, DiskSpace};
use mds_types::{Kind, NodeId, PartitionId};

use crate::Core;
use crate::api::{Now, RequestError};
use crate::net::exchange::ReplicaRequest;
use crate::rings::Replicas;
use crate::wire::BallotAction;

/// The levels by their numbers in a pong.
const LEVELS: [DiskLevel; 4] = [
    DiskLevel::Ample,
    DiskLevel::Low,
    DiskLevel::Scarce,
    DiskLevel::Exhausted,
];

/// What is known of the members' disks.
#[derive(Debug, Default)]
pub struct Disks {
    /// This node's own, once it has been measured.
    pub own: Option<DiskSpace>,
    /// The members that are below their reserve, this node among them.
    low: BTreeMap<NodeId, DiskLevel>,
}

impl Disks {
    pub(crate) fn level(&self, node: NodeId) -> DiskLevel {
        self.low.get(&node).copied().unwrap_or_default()
    }

    /// Whether a node may refuse values.
    pub fn is_scarce(&self, node: NodeId) -> bool {
        self.level(node) >= DiskLevel::Scarce
    }

    /// Whether any member is below its reserve.
    pub fn is_any_low(&self) -> bool {
        !self.low.is_empty()
    }

    /// The level of a node as a pong carries it.
    pub(crate) fn number(&self, node: NodeId) -> u32 {
        let level = self.level(node);
        LEVELS.iter().take_while(|other| **other < level).count() as u32
    }

    /// A peer has reported its level. One that only a newer version knows counts as low.
    pub fn hear(&mut self, node: NodeId, number: u32) {
        let level = LEVELS.get(number as usize).copied();
        self.set(node, level.unwrap_or(DiskLevel::Low));
    }

    pub(crate) fn forget_all_but(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.low.retain(|node, _| is_member(node));
    }

    /// The replicas that can be reached and have not come down to this level.
    fn replicas_above(
        &self,
        replicas: &Replicas,
        is_usable: impl Fn(NodeId) -> bool,
        level: DiskLevel,
    ) -> ReplicaSet {
        let nodes = replicas.nodes().iter().enumerate();
        let above = nodes.filter(|(_, it)| is_usable(**it) && self.level(**it) < level);
        above.map(|(index, _)| index).collect()
    }

    /// Refuses a request whose quorum is met only with replicas that have no space for it.
    pub fn check(
        &self,
        replicas: &Replicas,
        is_usable: impl Fn(NodeId) -> bool,
        needs: impl FnOnce() -> Needs,
        adds_data: bool,
    ) -> Result<(), RequestError> {
        let level = match adds_data {
            true => DiskLevel::Low,
            false => DiskLevel::Exhausted,
        };
        let mut nodes = replicas.nodes().iter();
        let is_short = self.is_any_low()
            && nodes.any(|node| is_usable(*node) && self.level(*node) >= level)
            && !needs().are_met_by(self.replicas_above(replicas, is_usable, level));
        match is_short {
            true => Err(RequestError::DiskFull),
            false => Ok(()),
        }
    }

    fn set(&mut self, node: NodeId, level: DiskLevel) {
        match level {
            DiskLevel::Ample => self.low.remove(&node),
            level => self.low.insert(node, level),
        };
    }
}

impl Core {
    /// The store has measured this node's disk.
    pub(crate) fn on_disk_measured(&mut self, now: Now, space: DiskSpace) {
        let before = self.disks.level(self.view.me);
        self.disks.own = Some(space);
        self.disks.set(self.view.me, space.level);
        if before != space.level {
            self.send_pongs(now);
        }
    }

    /// Whether this replica leaves a request to the others, to save what is left of its reserve.
    pub(crate) fn is_left_to_others(
        &self,
        partition: PartitionId,
        request: &ReplicaRequest,
    ) -> bool {
        if !self.disks.is_scarce(self.view.me) {
            return false;
        }
        let replicas = self.rings.write_replicas(partition);
        let of_round = || self.rings.result_needs(&replicas, 0);
        let needs = match request {
            ReplicaRequest::Put { record, .. } if record.kind() != Kind::Tombstone => {
                self.rings.write_needs(&replicas, None)
            }
            ReplicaRequest::Accept { records, .. }
                if records.iter().any(|(_, it)| it.kind() != Kind::Tombstone) =>
            {
                of_round()
            }
            // A promise whose result is refused would be left over.
            ReplicaRequest::Ballot {
                action: BallotAction::Prepare { .. },
                ..
            } => of_round(),
            _ => return false,
        };
        let is_usable = |node| self.is_usable(node);
        needs.are_met_by(
            self.disks
                .replicas_above(&replicas, is_usable, DiskLevel::Low),
        )
    }
}

//! The plan of a forced new cluster, and how a node switches to it.
//!
//! The order of the durable steps is what makes a crash harmless:
//!
//! 1. the **plan**: from here on, every start continues the switch;
//! 2. Raft's log and snapshot, which replace the old ones; the old bootstrap plan is removed;
//! 3. the **cluster id** in the directory's identity. From here on the directory belongs to the new
//!    cluster.
//!
//! Steps 2 and 3 are done at a start, before Raft runs, and may be done any number of times. The
//! plan stays: the node sends it to survivors that have not switched yet.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use mds_disk::Disk;
use mds_disk::datadir::{DataDir, RAFT_DIR};
use mds_raft::binary;
use mds_raft::state::{ClusterState, encoded};
use mds_raft::{
    LogId, LogStore, Machine, OpenMode, SnapshotMeta, StoredMembership, TypeConfig, Vote,
    whole_file,
};
use mds_types::{ClusterId, NodeId};
use openraft::Membership;
use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};

use crate::bootstrap_plan::remove_bootstrap_plan;
use crate::config::ControlError;
use crate::voters::{Site, first_voters, site_on};

const PLAN_FILE: &str = "successor";
const PLAN_FORMAT_1: u8 = 1;

/// The initial state of a forced new cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The survivors' former cluster.
    pub(crate) former: ClusterId,
    /// The replicated state of the new cluster, including its ID.
    #[serde(with = "encoded")]
    pub(crate) state: ClusterState,
    /// The survivors.
    pub(crate) left: BTreeSet<NodeId>,
    /// The nodes among `left` that vote.
    pub(crate) voters: BTreeSet<NodeId>,
    /// The node at which it was decided.
    pub(crate) leader: NodeId,
    /// Raft's log begins behind this entry.
    last: LogId,
}

fn invalid(text: impl std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{RAFT_DIR}/{PLAN_FILE}: {text}"),
    )
}

impl Plan {
    /// `last` is the last entry of the log that was chosen.
    pub(super) fn new(
        former: ClusterId,
        state: ClusterState,
        left: BTreeSet<NodeId>,
        leader: NodeId,
        last: LogId,
    ) -> Plan {
        let rings = state.rings();
        let zones: Vec<(NodeId, Site<'_>)> = left
            .iter()
            .filter_map(|node| {
                Some((
                    *node,
                    site_on(&rings, *node, &state.members.get(node)?.info),
                ))
            })
            .collect();
        let voters =
            BTreeSet::from_iter(first_voters(&rings.current.config.regions, leader, &zones));
        let term = last.committed_leader_id().term + 1;
        let by = openraft::alias::LeaderIdOf::<TypeConfig>::new(term, leader);
        Plan {
            former,
            left,
            voters,
            leader,
            last: LogId::new(by.to_committed(), last.index + 1),
            state,
        }
    }

    /// The cluster that is formed.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.state.cluster
    }

    /// Validates a plan that came from another node.
    pub(crate) fn is_sound(&self) -> bool {
        let is_member = |node: &NodeId| self.state.members.contains_key(node);
        self.cluster() != self.former
            && self.cluster().lineage() == self.former.lineage()
            && self.state.past.clusters.last() == Some(&self.former)
            && self.voters.contains(&self.leader)
            && self.voters.is_subset(&self.left)
            && self.left.iter().all(is_member)
    }

    /// Step 1.
    pub(crate) fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let bytes = binary::with_prefix(&[PLAN_FORMAT_1], self).map_err(invalid)?;
        whole_file::write(disk, RAFT_DIR, PLAN_FILE, &bytes)
    }

    fn read(disk: &dyn Disk) -> io::Result<Option<Plan>> {
        let Some(bytes) = whole_file::read(disk, RAFT_DIR, PLAN_FILE)? else {
            return Ok(None);
        };
        match bytes.split_first() {
            Some((&PLAN_FORMAT_1, rest)) => postcard::from_bytes(rest).map(Some).map_err(invalid),
            _ => Err(invalid(
                "unknown format: the file may have been written by a newer version",
            )),
        }
    }

    /// Steps 2 and 3.
    fn carry_out(&self, disk: &Arc<dyn Disk>, home: &mut DataDir) -> Result<(), ControlError> {
        let salt_seed = home.identity().incarnation.0 as u64;
        let log = LogStore::open(disk.clone(), salt_seed, OpenMode::MustExist)?;
        let vote = Vote::new(self.last.committed_leader_id().term, self.leader);
        log.begin_anew(self.last, vote)?;
        let membership =
            Membership::new_with_defaults(vec![self.voters.clone()], self.left.clone());
        let meta = SnapshotMeta {
            last_log_id: Some(self.last),
            last_membership: StoredMembership::new(Some(self.last), membership),
        };
        Machine::new(disk.clone()).begin_anew(meta, &self.state)?;
        remove_bootstrap_plan(disk.as_ref())?;
        home.follow_cluster(self.cluster())?;
        Ok(())
    }
}

/// Completes a switch that an earlier start has begun. Returns the plan that this node's cluster
/// came from, if there is one.
pub(crate) fn resume(
    disk: &Arc<dyn Disk>,
    home: &mut DataDir,
) -> Result<Option<Plan>, ControlError> {
    let Some(plan) = Plan::read(disk.as_ref())? else {
        return Ok(None);
    };
    if home.identity().cluster == plan.former {
        plan.carry_out(disk, home)?;
        tracing::warn!(
            former = %plan.former, cluster = %plan.cluster(), left = plan.left.len(),
            "this node continues in the new cluster formed from the surviving nodes"
        );
    }
    Ok(Some(plan))
}

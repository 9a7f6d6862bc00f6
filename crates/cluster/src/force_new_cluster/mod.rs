//! Forcing a new cluster from the surviving nodes, when a majority of Raft's voters is lost
//! permanently (`mydatastore reform`). These are the decisions;
//! `control::requests::force_new_cluster` carries them out.
//!
//! Raft does nothing without a majority. So an administrator declares, once, that the unreachable
//! nodes are permanently dead. The survivors continue as a **successor**: a cluster with a new ID,
//! their data, and the most advanced replicated state that any of them has.
//!
//! **Invariants** (tested in `control::tests::force_new_cluster`)
//!
//! 1. **The most advanced log wins**, by Raft's own order (last term, then last index). It holds
//!    every committed entry that any survivor has. Its last entries may be uncommitted; they count
//!    as committed.
//! 2. **No live node is left out.** Every node that any survivor sees alive takes part, or nothing
//!    is done.
//! 3. **Never against a majority.** As long as a majority of the voters takes part, nothing is
//!    done: they elect a leader by themselves.
//! 4. **One plan.** A node that was asked begins no plan without asking the others in turn, so of
//!    two concurrent requests one is refused. The plan is decided and made durable at one node
//!    first. All nodes that follow it begin with the same state, log and voters.
//! 5. **A crash changes nothing.** Before the plan is durable, nothing has happened. Afterwards
//!    each start resumes it, and each node that has it keeps sending it to the survivors that have
//!    not switched yet.
//! 6. **The dead stay out.** Their messages carry the former cluster ID, and are dropped. The
//!    survivors know the former IDs, and tell each node of a former cluster to stop.
//!
//! It cannot know that a node is dead. An unreachable node keeps running until it meets a survivor.
//! If such nodes are a majority of the old voters, they remain a working cluster until then.
//!
//! It is a request and not a setting, because a forgotten setting would force another cluster at
//! the next start.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

use mds_protocol::Placement;
use mds_raft::LogId;
use mds_raft::state::{ClusterState, NewMember, encoded};
use mds_types::{ClusterId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

pub(crate) use plan::{Plan, resume};

/// A survivor's Raft state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) member: NewMember,
    /// The last entry of its log, committed or not.
    pub(crate) last: Option<LogId>,
    /// The state that its whole log leads to.
    #[serde(with = "encoded")]
    pub(crate) state: ClusterState,
    /// The voters at the end of its log: one set, or two during a joint configuration.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    /// The nodes of its cluster that it sees alive, itself included.
    pub(crate) sees: BTreeSet<NodeId>,
}

/// A node's ID and name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NamedNode {
    /// Its id.
    pub node: NodeId,
    /// Its name, or its address if it has none.
    pub name: String,
}

/// A surviving node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survivor {
    /// The node.
    pub node: NamedNode,
    /// Term and index of its log's last entry.
    pub last: (u64, u64),
    /// Whether the new cluster starts from its state.
    pub is_chosen: bool,
}

/// The preview of a forced new cluster, for the administrator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outlook {
    /// The members of the new cluster.
    pub survivors: Vec<Survivor>,
    /// Members that are given up permanently.
    pub lost: Vec<NamedNode>,
    /// The number of partitions.
    pub partitions: u16,
    /// Partitions without a single replica left: all their data is lost.
    pub partitions_gone: u16,
    /// Partitions of which so many replicas are gone that a write may have been acknowledged by
    /// these alone.
    pub partitions_at_risk: u16,
    /// Survivors that hold data.
    pub holders: u16,
    /// N, R and W.
    pub quorums: mds_raft::state::Quorums,
}

impl Outlook {
    /// The nodes that are given up: what an administrator agrees to.
    pub fn lost_nodes(&self) -> BTreeSet<NodeId> {
        self.lost.iter().map(|lost| lost.node).collect()
    }
}

/// The result of all survivors' reports.
#[derive(Clone, Debug)]
pub(crate) struct Decision {
    pub(crate) outlook: Outlook,
    /// The chosen state, still with the former cluster ID.
    state: ClusterState,
    last: LogId,
}

/// Checks the reports of all survivors, and chooses a state.
///
/// # Errors
/// Why no new cluster may be forced, as a message for the administrator.
pub(crate) fn decide(reports: &BTreeMap<NodeId, Report>) -> Result<Decision, String> {
    // A tie goes to the smallest ID, on whichever node this runs.
    let newest = reports
        .iter()
        .rev()
        .max_by_key(|(_, report)| report.last)
        .and_then(|(node, report)| Some((*node, report, report.last?)));
    let Some((chosen, newest, last)) = newest else {
        return Err("the Raft log is empty: create a cluster with init".to_owned());
    };
    let mut state = newest.state.clone();
    if state.cluster.is_none() || state.config.is_none() {
        return Err(
            "the surviving nodes have no record that the cluster was initialized: start them with \
             empty directories, and run init"
                .to_owned(),
        );
    }
    let left: BTreeSet<NodeId> = reports.keys().copied().collect();
    let name_of = |node: NodeId| name_of(&state, node);
    for (node, report) in reports {
        if let Some(unasked) = report.sees.difference(&left).next() {
            return Err(format!(
                "{} can reach {}, which is not taking part in the reform: wait until the failure \
                 detector catches up, or repair the network between the nodes",
                name_of(*node),
                name_of(*unasked),
            ));
        }
    }
    let is_majority =
        |voters: &BTreeSet<NodeId>| voters.intersection(&left).count() > voters.len() / 2;
    if newest.voters.iter().all(is_majority) {
        return Err(
            "a majority of the Raft voters is alive and will elect a leader, so no reform is \
             needed. Take dead nodes off the ring with `replace` or `remove`"
                .to_owned(),
        );
    }
    for report in reports.values() {
        // A survivor may have joined just before the failure. Existing members are unchanged.
        state.add_member(&report.member);
    }
    let outlook = outlook(&state, chosen, reports)?;
    Ok(Decision {
        outlook,
        state,
        last,
    })
}

impl Decision {
    /// The plan for all survivors. `leader` is the deciding node, and `random` goes into the new
    /// cluster ID.
    pub(crate) fn plan(self, leader: NodeId, random: u64) -> Plan {
        let former = self.state.cluster;
        let survivors = self.outlook.survivors.iter();
        let left: BTreeSet<NodeId> = survivors.map(|left| left.node.node).collect();
        let state = self.state.formed_anew(former.successor(random), &left);
        Plan::new(former, state, left, leader, self.last)
    }
}

fn name_of(state: &ClusterState, node: NodeId) -> String {
    let info = state.members.get(&node).map(|member| &member.info);
    let names = info.map(|info| [&info.name, &info.peer_addr]);
    let known = names.and_then(|names| names.into_iter().find(|name| !name.is_empty()));
    known.cloned().unwrap_or_else(|| node.to_string())
}

fn outlook(
    state: &ClusterState,
    chosen: NodeId,
    reports: &BTreeMap<NodeId, Report>,
) -> Result<Outlook, String> {
    let named = |node: &NodeId| NamedNode {
        node: *node,
        name: name_of(state, *node),
    };
    let survivors = reports.iter().map(|(node, report)| Survivor {
        node: named(node),
        last: report
            .last
            .map_or((0, 0), |last| (last.committed_leader_id().term, last.index)),
        is_chosen: *node == chosen,
    });
    let is_lost = |node: &NodeId| !reports.contains_key(node);
    let lost = state.members.keys().filter(|node| is_lost(node)).map(named);
    let rings = state.rings();
    // The ring that is read from is whole.
    let ring = match (&rings.next, rings.stage.reads().current) {
        (Some(next), false) => next,
        _ => &rings.current,
    };
    let holders = ring.topology.members.iter();
    let holders = holders.filter(|member| member.weight > 0 && !is_lost(&member.node));
    let holders = holders.count() as u16;
    if holders == 0 {
        return Err(
            "none of the surviving nodes holds data that can be recovered: each has weight 0, or \
             had not finished joining. Bring back another node if you can. Otherwise move their \
             directories aside, create a new cluster, and restore a backup"
                .to_owned(),
        );
    }
    let placement = Placement::compute(&ring.topology, &ring.config);
    let partitions = ring.config.partition_count;
    let count_lost = |placement: &Placement, partition| {
        let replicas = placement.replicas(partition);
        let lost = replicas.iter().filter(|node| is_lost(node)).count();
        (lost, replicas.len())
    };
    let is_gone = |partition: &PartitionId| {
        let (lost, of) = count_lost(&placement, *partition);
        lost == of
    };
    // Any client may write with `local`, whatever the default is.
    let is_at_risk = |partition: &PartitionId| {
        let regions = placement.regions().iter();
        let mut regions = regions.map(|(_, region)| count_lost(region, *partition));
        !is_gone(partition)
            && (count_lost(&placement, *partition).0 >= usize::from(ring.config.write_quorum)
                || regions.any(|(lost, of)| 2 * lost > of))
    };
    let all = || (0..partitions).map(PartitionId);
    Ok(Outlook {
        survivors: survivors.collect(),
        lost: lost.collect(),
        partitions,
        partitions_gone: all().filter(is_gone).count() as u16,
        partitions_at_risk: all().filter(is_at_risk).count() as u16,
        holders,
        quorums: ring.config.quorums(),
    })
}

/// Whether `cluster` is a predecessor of the cluster with this state.
pub(crate) fn is_former(state: &ClusterState, cluster: ClusterId) -> bool {
    state.past.clusters.contains(&cluster)
}

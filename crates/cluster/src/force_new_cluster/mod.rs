//! Forming a cluster anew from the nodes that are left, when the others are gone for good and no
//! majority of Raft's voters can be had any more. Pure decisions; `control::reform` carries them
//! out.
//!
//! Raft cannot help here: it promises to do nothing without its majority. So an administrator says,
//! once, that the nodes that are out of reach are dead for good, and those that are left go on as a
//! **successor**: another cluster, with an id of its own, with their data, and with the most
//! advanced agreed state that any of them has.
//!
//! **Invariants** (tested in `control::tests::reform`)
//!
//! 1. **The most advanced log wins**, by Raft's own order (last term, then last index). Whatever
//!    was agreed on and is in the log of anybody who is left, is in that one. Its last entries may
//!    never have been agreed on; they count as if they had been.
//! 2. **Nobody is left out.** All nodes that anybody who is left sees alive take part, or nothing
//!    is done.
//! 3. **Never against a majority.** As long as a majority of the voters takes part, nothing is
//!    done: they elect a leader by themselves.
//! 4. **One plan.** Whoever was asked begins no plan of its own without asking in turn, so of two
//!    administrators at two nodes one is refused. The plan is decided, and durable, at one node
//!    first. It holds everything: all who follow it begin with the same state, the same log and the
//!    same voters.
//! 5. **A crash changes nothing.** Before the plan is durable, nothing has happened. Afterwards
//!    each start goes on with it, and whoever has it brings it to those of its members that have
//!    not come over yet, for as long as it takes.
//! 6. **The dead stay out.** The id is another one, so nothing that they say is taken for the
//!    cluster's. Those who are left know the former ids, and tell each node of a former cluster
//!    that they hear of to stop.
//!
//! What it cannot do: know that a node is dead. One that runs out of reach goes on as what it was,
//! until it meets one of those who are left; and so many of them that they are a majority of the
//! old voters are a cluster until then.
//!
//! It is an act and no setting: what were left in a configuration would be done again with the next
//! start.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

use mds_protocol::Placement;
use mds_raft::LogId;
use mds_raft::state::{ClusterState, NewMember, encoded};
use mds_types::{ClusterId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

pub(crate) use plan::{Plan, resume};

/// What a node that is left says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) member: NewMember,
    /// The last entry of its log, agreed on or not.
    pub(crate) last: Option<LogId>,
    /// The state that its whole log leads to.
    #[serde(with = "encoded")]
    pub(crate) state: ClusterState,
    /// Who votes by the end of its log: one set, or two while they change.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    /// The nodes of its cluster that it sees alive, itself included.
    pub(crate) sees: BTreeSet<NodeId>,
}

/// A node, by id and by what people call it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NamedNode {
    /// Its id.
    pub node: NodeId,
    /// Its name, or its address if it has none.
    pub name: String,
}

/// A node that is left.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survivor {
    /// The node.
    pub node: NamedNode,
    /// Term and index of its log's last entry.
    pub last: (u64, u64),
    /// Whether its state is the one that all go on with.
    pub is_chosen: bool,
}

/// What forming the cluster anew comes to: for whoever decides on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outlook {
    /// Who goes on.
    pub survivors: Vec<Survivor>,
    /// Members that are given up for ever.
    pub lost: Vec<NamedNode>,
    /// Partitions there are.
    pub partitions: u16,
    /// Partitions without a single replica left: all their data is lost.
    pub partitions_gone: u16,
    /// Partitions of which so many replicas are gone that a write may have been acknowledged by
    /// these alone.
    pub partitions_at_risk: u16,
    /// Members that go on and hold data.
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

/// What the reports of all who are left come to.
#[derive(Clone, Debug)]
pub(crate) struct Decision {
    pub(crate) outlook: Outlook,
    /// The state that all go on with, as it is before that.
    state: ClusterState,
    last: LogId,
}

/// Judges the reports of all who are left.
///
/// # Errors
/// Why the cluster is not to be formed anew, in words for an administrator.
pub(crate) fn decide(reports: &BTreeMap<NodeId, Report>) -> Result<Decision, String> {
    // Of equals the one with the smallest id, whoever decides.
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
        // Somebody may have come just before; of whoever is a member, nothing changes.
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
    /// The plan by which all go on. `leader` is the node that it is decided at, `random` is drawn
    /// for it.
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
            "none of the surviving nodes holds data, so there is nothing to recover. Start them \
             with empty directories, and create a cluster with init"
                .to_owned(),
        );
    }
    let placement = Placement::compute(&ring.topology, &ring.config);
    let partitions = ring.config.partition_count;
    let of_each = (0..partitions).map(|partition| {
        let replicas = placement.replicas(PartitionId(partition));
        let lost = replicas.iter().filter(|node| is_lost(node)).count();
        (lost, replicas.len())
    });
    let of_each: Vec<(usize, usize)> = of_each.collect();
    let are_gone = |(lost, of): &&(usize, usize)| lost == of;
    let enough = usize::from(ring.config.write_quorum);
    let are_at_risk = |(lost, of): &&(usize, usize)| lost < of && *lost >= enough;
    Ok(Outlook {
        survivors: survivors.collect(),
        lost: lost.collect(),
        partitions,
        partitions_gone: of_each.iter().filter(are_gone).count() as u16,
        partitions_at_risk: of_each.iter().filter(are_at_risk).count() as u16,
        holders,
        quorums: mds_raft::state::Quorums {
            replicas: ring.config.replicas,
            read: ring.config.read_quorum,
            write: ring.config.write_quorum,
        },
    })
}

/// Whether a cluster is one that the cluster of this state was formed anew from.
pub(crate) fn is_former(state: &ClusterState, cluster: ClusterId) -> bool {
    state.past.clusters.contains(&cluster)
}

//! The view and the answers, joined by node id: the facts behind findings and restarts.

use std::collections::{BTreeMap, BTreeSet};

use mds_cluster::{ClusterView, MemberStage};
use mds_types::{NodeId, RingStage, RingUse, planted};

use crate::health::NodeState;
use crate::layout::{Layout, Quorums, Service};
use crate::report::{Answer, Report};
use crate::words::shell_word;

/// Digits of an id that tell nodes of the same name apart in text.
const LABEL_ID_DIGITS: usize = 6;

/// All that is known of a cluster.
pub(crate) struct Cluster<'a> {
    pub(crate) view: &'a ClusterView,
    /// Members and the assessing node, ordered by id.
    pub(crate) nodes: Vec<Node<'a>>,
    pub(crate) quorums: Quorums,
    /// The partitions with replicas that share a zone, only because the ring has other zones than
    /// the members' settings.
    pub(crate) crowded_partitions: usize,
}

/// All that is known of one node.
pub(crate) struct Node<'a> {
    pub(crate) id: NodeId,
    pub(crate) name: &'a str,
    /// The region that it holds replicas for, or else its setting. Empty if it has none.
    pub(crate) region: &'a str,
    /// What it is called in text.
    pub(crate) label: String,
    /// What it is called in a command.
    pub(crate) argument: String,
    answer: &'a Answer,
    pub(crate) stage: Option<MemberStage>,
    /// Whether it has partitions in the current ring or the next.
    pub(crate) holds_data: bool,
    pub(crate) is_voter: bool,
    /// Partitions that it should be able to serve reads of, and is still copying.
    pub(crate) partitions_missing: u64,
    pub(crate) missed_writes: u64,
}

impl<'a> Node<'a> {
    pub(crate) fn report(&self) -> Option<&'a Report> {
        match self.answer {
            Answer::Report(report) => Some(report),
            Answer::Down { .. } | Answer::Unknown => None,
        }
    }

    pub(crate) fn state(&self) -> NodeState {
        match self.answer {
            Answer::Report(report) if report.ready => NodeState::Serving,
            Answer::Report(_) => NodeState::NotServing,
            Answer::Down { .. } if planted!(SilentNodeIsWell) => NodeState::Serving,
            Answer::Down { .. } => NodeState::Down,
            Answer::Unknown => NodeState::Unknown,
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        self.state() == NodeState::Down
    }

    /// Whether the cluster relies on it. A node that has left the ring may be switched off.
    pub(crate) fn is_in_service(&self) -> bool {
        self.holds_data || self.is_voter || self.stage != Some(MemberStage::Left)
    }

    /// Whether it has not applied this entry of Raft's log. A node that is starting is not judged.
    pub(crate) fn lacks_entry(&self, index: u64) -> bool {
        let report = self.report().filter(|report| report.reads());
        report.is_some_and(|it| it.raft_applied.is_some_and(|applied| applied < index))
    }

    pub(crate) fn down_since_ms(&self) -> Option<u64> {
        match self.answer {
            Answer::Down { since_ms } => *since_ms,
            Answer::Report(_) | Answer::Unknown => None,
        }
    }

    pub(crate) fn service(&self, view: &ClusterView) -> Service {
        // An unknown node has a finding of its own and blocks restarts. Counting it as absent too
        // would claim failures that nothing suggests.
        let is_assumed = self.state() == NodeState::Unknown && view.is_alive(self.id);
        Service {
            reads: self.report().map_or(is_assumed, Report::reads),
            writes: self.report().map_or(is_assumed, Report::writes),
        }
    }
}

impl<'a> Cluster<'a> {
    /// The entry of Raft's log that every member should have applied by now.
    pub(crate) fn raft_overdue(&self) -> u64 {
        let reports = self.nodes.iter().filter_map(Node::report);
        reports.map(|it| it.raft_overdue).max().unwrap_or(0)
    }

    pub(crate) fn new(
        view: &'a ClusterView,
        layout: &Layout,
        answers: &'a BTreeMap<NodeId, Answer>,
    ) -> Cluster<'a> {
        let ids: BTreeSet<NodeId> = view.members.keys().copied().chain([view.me]).collect();
        let name = |id: NodeId| view.info(id).map_or("", |info| info.name.as_str());
        let mut named = BTreeMap::<&str, usize>::new();
        let mut missed = BTreeMap::<NodeId, u64>::new();
        for id in &ids {
            *named.entry(name(*id)).or_default() += 1;
            if let Some(Answer::Report(report)) = answers.get(id) {
                for (target, count) in &report.hints {
                    let sum = missed.entry(*target).or_default();
                    *sum = sum.saturating_add(*count);
                }
            }
        }
        let node = |id: NodeId| {
            let (name, digits) = (name(id), id.to_string());
            let (label, argument) = match named[name] {
                _ if name.is_empty() => (digits.clone(), digits),
                1 if !name.starts_with('-') => (name.to_owned(), shell_word(name)),
                1 => (name.to_owned(), digits),
                _ => (format!("{name} ({})", &digits[..LABEL_ID_DIGITS]), digits),
            };
            let answer = answers.get(&id).unwrap_or(&Answer::Unknown);
            Node {
                id,
                name,
                region: view.region_of(id),
                label,
                argument,
                answer,
                stage: view.members.get(&id).map(|member| member.stage),
                holds_data: layout.load(id, RingUse::BOTH) > 0,
                is_voter: view.raft.voters.contains(&id),
                partitions_missing: partitions_missing(view, layout, id, answer),
                missed_writes: missed.get(&id).copied().unwrap_or(0),
            }
        };
        let nodes: Vec<Node<'a>> = ids.into_iter().map(node).collect();
        let services = nodes.iter().map(|node| (node.id, node.service(view)));
        let quorums = match view.config {
            Some(_) => layout.quorums(&view.rings, &services.collect::<Vec<_>>()),
            None => Quorums {
                needed_by: vec![0; nodes.len()],
                ..Quorums::default()
            },
        };
        let setting = |node| view.info(node).map_or("", |info| info.zone.as_str());
        let mut on_ring = view.rings.current.topology.members.iter();
        let has_moved = on_ring.any(|member| member.zone != setting(member.node));
        Cluster {
            view,
            nodes,
            quorums,
            crowded_partitions: if has_moved {
                layout.crowded_partitions(setting)
            } else {
                0
            },
        }
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&Node<'a>> {
        let index = self.nodes.binary_search_by_key(&id, |node| node.id);
        index.ok().map(|index| &self.nodes[index])
    }

    /// The nodes of which something is true, in the order of their names.
    pub(crate) fn those(&self, is_so: impl Fn(&Node<'a>) -> bool) -> Vec<&Node<'a>> {
        self.sorted_nodes(&is_so)
    }

    /// Not generic, so that the sort is compiled once and not for each caller.
    fn sorted_nodes(&self, is_so: &dyn Fn(&Node<'a>) -> bool) -> Vec<&Node<'a>> {
        let mut those: Vec<&Node<'a>> = self.nodes.iter().filter(|node| is_so(node)).collect();
        those.sort_by_key(|node| (node.name.len(), node.name));
        those
    }

    /// The nodes in service whose report says something.
    pub(crate) fn reporting(&self, is_so: impl Fn(&Report) -> bool) -> Vec<&Node<'a>> {
        self.those(|node| node.is_in_service() && node.report().is_some_and(&is_so))
    }

    /// The nodes in service of one region.
    pub(crate) fn in_region(&self, name: &str) -> Vec<&Node<'a>> {
        self.those(|node| node.is_in_service() && node.region == name)
    }

    /// Whether the current ring has a number of replicas for each region.
    pub(crate) fn is_placed_by_region(&self) -> bool {
        !self.view.rings.current.config.regions.is_empty()
    }

    pub(crate) fn is_changing(&self) -> bool {
        self.view.rings.stage != RingStage::Stable
    }

    /// Whether so many voters are a majority of Raft's.
    pub(crate) fn is_majority(&self, voters: usize) -> bool {
        voters > self.view.raft.voters.len() / 2
    }

    pub(crate) fn voters_up(&self) -> usize {
        let is_up = |node: &&Node| node.is_voter && !node.is_down();
        self.nodes.iter().filter(is_up).count()
    }

    /// The node that says it leads Raft, and that a majority of the voters names as the leader.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let follows = |node: &Node, leader| node.report().is_some_and(|it| it.leader == leader);
        let mut claiming = self.nodes.iter().filter(|it| follows(it, Some(it.id)));
        let leader = claiming.find(|leader| {
            let voters = self.nodes.iter().filter(|node| node.is_voter);
            self.is_majority(voters.filter(|it| follows(it, Some(leader.id))).count())
        });
        leader.map(|leader| leader.id)
    }

    /// Pairs of nodes that both run, of which the first cannot reach the second, which holds data.
    pub(crate) fn broken_links(&self) -> Vec<(&Node<'a>, &Node<'a>)> {
        let mut broken = Vec::new();
        for from in self.reporting(|report| report.reads() && !report.unreachable.is_empty()) {
            let targets = from.report().into_iter().flat_map(|it| &it.unreachable);
            let targets = targets.filter_map(|id| self.node(*id));
            let runs = |to: &&Node| to.holds_data && to.report().is_some_and(Report::reads);
            broken.extend(targets.filter(runs).map(|to| (from, to)));
        }
        broken
    }

    /// Pairs of nodes of which the first gets stalling answers from the second, which still runs.
    pub(crate) fn unstable_links(&self) -> Vec<(&Node<'a>, &Node<'a>)> {
        let mut unstable = Vec::new();
        for from in self.reporting(|report| !report.unstable.is_empty()) {
            let targets = from
                .report()
                .into_iter()
                .flat_map(|report| &report.unstable);
            let targets = targets.filter_map(|id| self.node(*id));
            let runs = |to: &&Node| to.report().is_some() || self.view.is_alive(to.id);
            unstable.extend(targets.filter(runs).map(|to| (from, to)));
        }
        unstable
    }
}

fn partitions_missing(view: &ClusterView, layout: &Layout, id: NodeId, answer: &Answer) -> u64 {
    let Answer::Report(report) = answer else {
        return 0;
    };
    // With another ring it counts other partitions.
    if !report.reads() || report.ring_version != view.topology.version.0 {
        return 0;
    }
    let stage = view.rings.stage;
    let lacking = layout
        .load(id, stage.reads())
        .saturating_sub(report.partitions_held);
    match stage {
        RingStage::Stable => lacking.max(report.partitions_to_copy),
        _ => lacking,
    }
}

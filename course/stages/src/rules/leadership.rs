//! What nodes report about their leader: the safety and the liveness of an election.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Kind, Violation};
use crate::node::NodeId;
use crate::sim::Run;
use crate::sim::claim::{Claim, Reign};
use crate::sim::plan::Act;
use crate::sim::topology::Topology;
use crate::sim::trace::Event;

/// A majority has this long after a fault to agree on a leader.
pub(super) const ELECTION_TIME: Duration = Duration::from_secs(2);

/// A node may win so long after a fault, with votes that it has got before.
const COUNTING_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
struct Report {
    /// In the trace.
    place: usize,
    node: NodeId,
    reign: Reign,
}

pub(super) fn check_one_per_term(run: &Run) -> Result<(), Violation> {
    let mut first_of_term = BTreeMap::new();
    for (place, (at, event)) in run.trace.events.iter().enumerate() {
        let Event::Reported(node, Claim::Leader(reign)) = *event else {
            continue;
        };
        let first = first_of_term
            .entry(reign.term)
            .or_insert(Report { place, node, reign });
        if first.reign != reign {
            let sentence = format!(
                "node {node} reported {reign}, but node {} had reported {}.",
                first.node, first.reign
            );
            return Err(
                Violation::new(Kind::TwoLeaders, sentence).shown_by([first.place, place], *at)
            );
        }
    }
    Ok(())
}

/// It assumes that all cuts are partitions, so the nodes that reach a majority reach each other.
pub(super) fn check_stable(nodes: u32, run: &Run) -> Result<(), Violation> {
    let mut cluster = Cluster {
        topology: Topology::new(nodes),
        changed_at: Duration::ZERO,
        beliefs: BTreeMap::new(),
        latest: None,
    };
    for (place, (at, event)) in run.trace.events.iter().enumerate() {
        match *event {
            Event::Act(ref act) => {
                cluster.check_agreement(*at)?;
                cluster.apply(act, *at);
            }
            Event::Reported(node, Claim::Leader(reign)) => {
                cluster.check_agreement(*at)?;
                cluster.accept(Report { place, node, reign }, *at)?;
            }
            _ => {}
        }
    }
    cluster.check_agreement(run.end)
}

struct Cluster {
    topology: Topology,
    /// The time of the last act.
    changed_at: Duration,
    /// The last report of each node since its start.
    beliefs: BTreeMap<NodeId, Report>,
    /// The first report of the highest term.
    latest: Option<Report>,
}

impl Cluster {
    fn apply(&mut self, act: &Act, now: Duration) {
        self.topology.apply(act);
        self.changed_at = now;
        self.beliefs
            .retain(|node, _| self.topology.running.contains(node));
    }

    fn accept(&mut self, report: Report, now: Duration) -> Result<(), Violation> {
        let Report { place, node, reign } = report;
        let violation = |kind, sentence| Violation::new(kind, sentence).shown_by([place], now);
        let calm = now - self.changed_at;
        let has_majority = self.topology.reaches_majority(node);
        let is_new = self
            .latest
            .is_none_or(|latest| latest.reign.term < reign.term);
        let latest_reign = self.latest.map(|latest| latest.reign);
        if has_majority && calm >= ELECTION_TIME && latest_reign != Some(reign) {
            let sentence = format!(
                "node {node} reported {reign}, although the nodes had agreed on a leader, and \
                 nothing had failed for {calm:.1?}."
            );
            return Err(violation(Kind::NoStableLeader, sentence));
        }
        if !has_majority && calm >= COUNTING_TIME && is_new {
            let sentence = format!(
                "node {node} was the first to report {reign}, although it reached only the nodes \
                 {:?}.",
                self.topology.reachable_from(node)
            );
            return Err(violation(Kind::MinorityLeader, sentence));
        }
        self.beliefs.insert(node, report);
        if is_new {
            self.latest = Some(report);
        }
        Ok(())
    }

    /// Checks the beliefs at the end of the election time, if that has passed.
    fn check_agreement(&self, now: Duration) -> Result<(), Violation> {
        let due = self.changed_at + ELECTION_TIME;
        let has_majority = |node: &NodeId| self.topology.reaches_majority(*node);
        if now < due {
            return Ok(());
        }
        for node in self.topology.running.iter().copied().filter(has_majority) {
            let (problem, reports) = match self.beliefs.get(&node).zip(self.latest) {
                None => ("had reported no leader since its start".to_owned(), vec![]),
                Some((own, latest)) if own.reign != latest.reign => {
                    let Report { node, reign, place } = latest;
                    let problem =
                        format!("had last reported {}, but node {node} {reign}", own.reign);
                    (problem, vec![place, own.place])
                }
                Some((own, _)) if !has_majority(&own.reign.leader) => {
                    let problem =
                        format!("had last reported {}, which it could not reach", own.reign);
                    (problem, vec![own.place])
                }
                Some(_) => continue,
            };
            let sentence =
                format!("after {ELECTION_TIME:?} in a connected majority, node {node} {problem}.");
            return Err(Violation::new(Kind::NoStableLeader, sentence).shown_by(reports, due));
        }
        Ok(())
    }
}

//! What nodes report about who is alive, against the truth.
//!
//! 1. If neither of two nodes has started or crashed for [`LEARNING_TIME`], and the first runs, its
//!    report has the second exactly if that one runs.
//! 2. No report drops a node that has never crashed, or has one that has never started.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Kind, Violation};
use crate::node::NodeId;
use crate::sim::Run;
use crate::sim::claim::Claim;
use crate::sim::plan::Act;
use crate::sim::trace::Event;

const LEARNING_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Member {
    is_down: bool,
    has_crashed: bool,
    /// When it has last started or crashed.
    since: Duration,
    view: BTreeSet<NodeId>,
    /// The place and the time of its last report since then.
    report: Option<(usize, Duration)>,
}

struct Cluster(BTreeMap<NodeId, Member>);

pub(super) fn check(nodes: u32, run: &Run) -> Result<(), Violation> {
    let mut cluster = Cluster((1..=nodes).map(|node| (node, Member::default())).collect());
    for (place, (at, event)) in run.trace.events.iter().enumerate() {
        match event {
            Event::Act(act) => {
                cluster.check_views(*at)?;
                cluster.apply(act, *at);
            }
            Event::Reported(node, Claim::Alive(view)) => {
                cluster.check_views(*at)?;
                cluster.check_report(*node, view).map_err(|sentence| {
                    Violation::new(Kind::FalseReport, sentence).shown_by([place], *at)
                })?;
                let member = cluster.0.entry(*node).or_default();
                member.view.clone_from(view);
                member.report = Some((place, *at));
            }
            _ => {}
        }
    }
    cluster.check_views(run.end)
}

impl Cluster {
    fn apply(&mut self, act: &Act, now: Duration) {
        let node = match act {
            Act::Kill(node) | Act::Start(node) => *node,
            Act::JoinThrough(_) => self.0.len() as NodeId + 1,
            _ => return,
        };
        let member = Member {
            is_down: matches!(act, Act::Kill(_)),
            has_crashed: self.0.contains_key(&node),
            since: now,
            ..Member::default()
        };
        self.0.insert(node, member);
    }

    fn check_report(&self, node: NodeId, view: &BTreeSet<NodeId>) -> Result<(), String> {
        if let Some(unknown) = view.iter().find(|other| !self.0.contains_key(other)) {
            return Err(format!(
                "node {node} reported node {unknown} as alive, but no such node had started."
            ));
        }
        let mut dropped = self.0[&node].view.difference(view);
        match dropped.find(|other| !self.0[other].has_crashed) {
            Some(other) => Err(format!(
                "node {node} stopped reporting node {other} as alive, which had never crashed."
            )),
            None => Ok(()),
        }
    }

    /// Checks the views that have held from their reports until now.
    fn check_views(&self, now: Duration) -> Result<(), Violation> {
        for (node, observer) in self.0.iter().filter(|(_, member)| !member.is_down) {
            for (other, subject) in self.0.iter().filter(|(other, _)| *other != node) {
                let due = observer.since.max(subject.since) + LEARNING_TIME;
                if now < due || observer.view.contains(other) != subject.is_down {
                    continue;
                }
                let Some((place, reported_at)) = observer.report else {
                    let sentence = format!(
                        "node {node} has not reported who is alive, {LEARNING_TIME:?} after its \
                         start."
                    );
                    return Err(Violation::new(Kind::OutdatedView, sentence).shown_by([], due));
                };
                let at = due.max(reported_at);
                let age = at - subject.since;
                let sentence = if subject.is_down {
                    format!("node {node} believed node {other} alive {age:.1?} after its crash.")
                } else {
                    format!(
                        "node {node} did not report node {other} as alive, which had been running \
                         for {age:.1?}."
                    )
                };
                return Err(Violation::new(Kind::OutdatedView, sentence).shown_by([place], at));
            }
        }
        Ok(())
    }
}

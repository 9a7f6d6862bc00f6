//! Asks all members for their portraits, and has the cluster's health assessed from them.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use mds_cluster::ClusterView;
use mds_health::{Answer, Health, Layout, Report};
use mds_node::api::{Described, Outcome, StatusPoll};
use mds_types::NodeId;
use serde_json::Value;

use super::patch::without_nulls;
use super::report::take_report;
use crate::App;

/// Moments that are no further apart are one, milliseconds.
const SAME_MOMENT_MS: u64 = 500;

/// How long a new member may be without its first connection before it counts as down,
/// milliseconds.
const FIRST_CONNECTION_MS_MAX: u64 = 5_000;

/// What one node has said of itself.
#[derive(Clone)]
pub(super) struct Said {
    /// Identifies the text, so that the node need not repeat it.
    mark: u64,
    pub(super) portrait: Arc<Value>,
    /// None: the portrait is not one that this version understands.
    pub(super) report: Option<Arc<Report>>,
}

/// Why there is no portrait of a member.
pub(super) struct Absence {
    pub(super) reason: &'static str,
    /// Since when it has been unreachable, milliseconds since 1970.
    pub(super) since_ms: Option<u64>,
}

/// The result of asking all members once.
pub(super) struct Round {
    pub(super) at_ms: u64,
    pub(super) view: Arc<ClusterView>,
    pub(super) absent: BTreeMap<NodeId, Absence>,
    pub(super) health: Health,
}

/// Asks again and again. Nodes repeat only what has changed, so it keeps their latest answers.
#[derive(Default)]
pub(super) struct Surveyor {
    /// The nodes that answered in the latest round, this one included.
    pub(super) said: BTreeMap<NodeId, Said>,
    /// Since when others have been unreachable, as it was told first.
    away_since_ms: BTreeMap<NodeId, u64>,
}

impl Said {
    fn new(view: &ClusterView, node: NodeId, mark: u64, mut portrait: Value) -> Said {
        if let Some(fields) = portrait.as_object_mut() {
            fields.insert("id".to_owned(), node.to_string().into());
        }
        Said {
            mark,
            report: take_report(view, &mut portrait).map(Arc::new),
            portrait: Arc::new(portrait),
        }
    }
}

impl Surveyor {
    /// Asks all members now.
    pub(super) async fn ask(&mut self, app: &App) -> Round {
        let known = self.said.iter().map(|(node, said)| (*node, said.mark));
        let known = known.collect();
        let described = match super::ask(app, StatusPoll::Members { known }).await {
            Some(Outcome::Members(described)) => described,
            // This node is on its way up or down: it speaks for itself alone.
            _ => Vec::new(),
        };
        let (view, at_ms) = (app.database.view(), mds_runtime::now().wall_ms());
        let mut before = std::mem::take(&mut self.said);
        let own = Said::new(&view, view.me, 0, app.watch.portrait(app, at_ms));
        self.said.insert(view.me, own);
        let (mut absent, mut answers) = (BTreeMap::new(), BTreeMap::new());
        for (node, described) in described {
            let (reason, answer) = match (described, before.remove(&node)) {
                (Described::AsKnown, Some(said)) => {
                    self.said.insert(node, said);
                    continue;
                }
                (Described::Changed { mark, text }, _) => match serde_json::from_slice(&text) {
                    Ok(portrait) => {
                        let said = Said::new(&view, node, mark, without_nulls(portrait));
                        self.said.insert(node, said);
                        continue;
                    }
                    Err(_) => ("this node cannot parse its answer", Answer::Unknown),
                },
                (Described::AsKnown | Described::Silent, _) => {
                    ("it did not answer in time", Answer::Down { since_ms: None })
                }
                (Described::Away(None), _) if view.topology.member(node).is_none() => {
                    unconnected_newcomer(app, &view, node, at_ms)
                }
                (Described::Away(since_ms), _) => {
                    let since_ms = Some(self.first_told(node, since_ms.unwrap_or(app.started_ms)));
                    ("it cannot be reached", Answer::Down { since_ms })
                }
            };
            let since_ms = match answer {
                Answer::Down { since_ms } => since_ms,
                Answer::Report(_) | Answer::Unknown => None,
            };
            absent.insert(node, Absence { reason, since_ms });
            answers.insert(node, answer);
        }
        self.away_since_ms
            .retain(|node, _| absent.contains_key(node));
        let reports = self.said.iter();
        let reports = reports.filter_map(|(node, said)| Some((*node, said.report.clone()?)));
        answers.extend(reports.map(|(node, report)| (node, Answer::Report(report))));
        Round {
            health: mds_health::assess(&view, &layout(app, &view), &answers, at_ms),
            at_ms,
            view,
            absent,
        }
    }

    /// The moment that was told first, if it is meant again: it is counted back from now each time,
    /// by two clocks.
    fn first_told(&mut self, node: NodeId, since_ms: u64) -> u64 {
        let known = self.away_since_ms.entry(node).or_insert(since_ms);
        if known.abs_diff(since_ms) > SAME_MOMENT_MS {
            *known = since_ms;
        }
        *known
    }
}

/// Judges a member outside the ring to which this node has never been connected. It may be younger
/// than this node, so its absence counts from when it was first noticed.
fn unconnected_newcomer(
    app: &App,
    view: &ClusterView,
    node: NodeId,
    now_ms: u64,
) -> (&'static str, Answer) {
    let noticed = app.watch.newcomers_noticed_ms.lock();
    let mut noticed = noticed.unwrap_or_else(PoisonError::into_inner);
    noticed.retain(|member, _| view.members.contains_key(member));
    let since_ms = *noticed.entry(node).or_insert(now_ms);
    if view.is_alive(node) && now_ms.abs_diff(since_ms) < FIRST_CONNECTION_MS_MAX {
        return ("it is new, and not connected yet", Answer::Unknown);
    }
    let since_ms = Some(since_ms);
    ("it cannot be reached", Answer::Down { since_ms })
}

/// The layout of the view's rings, computed once per placement.
fn layout(app: &App, view: &ClusterView) -> Arc<Layout> {
    let kept = app.watch.layout.lock();
    let mut kept = kept.unwrap_or_else(PoisonError::into_inner);
    let fitting = kept.take().filter(|layout| layout.fits(&view.rings));
    let layout = fitting.unwrap_or_else(|| Arc::new(Layout::new(&view.rings)));
    Arc::clone(kept.insert(layout))
}

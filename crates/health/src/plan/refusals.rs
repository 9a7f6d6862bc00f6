//! Why a planned change cannot work, and which change would.

use mds_cluster::state::PlannedChange;
use mds_units::size_text;

use super::{Outcome, Planner, Refusal, RefusalKind};
use crate::words::{counted, list};
use crate::zones::SmallZone;

/// The most changes with lower weights that are tried. Each halves the weights that are too high.
const HALVINGS_MAX: usize = 8;

/// The weight of a node that has no setting.
const WEIGHT_DEFAULT: u64 = 100;

pub(super) fn of(planner: &Planner, planned: &PlannedChange, outcome: &Outcome) -> Vec<Refusal> {
    let refusals = [
        full_disks(planner, planned, outcome),
        uneven(planner, planned, outcome),
    ];
    refusals.into_iter().flatten().collect()
}

fn full_disks(planner: &Planner, planned: &PlannedChange, outcome: &Outcome) -> Option<Refusal> {
    outcome.overfull().next()?;
    let lacks = outcome
        .overfull()
        .map(|(node, bytes)| format!("{} lacks {}", planner.label(node), size_text(bytes)));
    let remedy = match with_lower_weights(planner, planned, outcome) {
        Some(fitting) => format!("This change would fit: `{}`", planner.command(&fitting)),
        None => "Enlarge the disks, delete data, or join more nodes in the same change".to_owned(),
    };
    Some(Refusal {
        kind: RefusalKind::FullDisks,
        text: format!(
            "The data does not fit: {}. {remedy}.",
            list(lacks.collect(), "and")
        ),
    })
}

/// The same change with lower weights for the nodes that have no room, if that fits.
fn with_lower_weights(
    planner: &Planner,
    planned: &PlannedChange,
    first: &Outcome,
) -> Option<PlannedChange> {
    let mut planned = planned.clone();
    let mut latest = None;
    for _ in 0..HALVINGS_MAX {
        let outcome = latest.as_ref().unwrap_or(first);
        for (node, _) in outcome.overfull() {
            let weight = outcome.rings.current.topology.member(node)?.weight;
            planned.change.reweigh.insert(node, weight / 2);
        }
        let outcome = planner.outcome(&planned).ok()?;
        if outcome.overfull().next().is_none() {
            return Some(planned);
        }
        latest = Some(outcome);
    }
    None
}

/// The removal of a lost node restores redundancy, so it is never refused for its layout.
fn uneven(planner: &Planner, planned: &PlannedChange, outcome: &Outcome) -> Option<Refusal> {
    let zone = SmallZone::of(&outcome.rings.current)?;
    let loads = || zone.nodes.iter().filter_map(|node| outcome.nodes.get(node));
    let present = SmallZone::of(&planner.cluster.view.rings.current);
    let is_no_worse = present.is_some_and(|present| present.overload >= zone.overload);
    let grows = loads().any(|load| load.after.partitions > load.before.partitions);
    if is_no_worse || !grows || !planned.change.remove_dead.is_empty() {
        return None;
    }
    let labels = zone.nodes.iter().map(|node| planner.label(*node));
    Some(Refusal {
        kind: RefusalKind::Uneven,
        text: format!(
            "Zone {} would store {:.1} times its share: each zone has a replica of every \
             partition, and this one would have only {}. Give it at least {} in the same change, \
             or correct the setting `zone`.",
            zone.label,
            zone.overload,
            list(labels.collect(), "and"),
            counted(zone.missing_weight.div_ceil(WEIGHT_DEFAULT), "more node"),
        ),
    })
}

//! The large faults of a run with features.
//!
//! **Invariant**: the schedule has actions of each kind of fault that is on, and of no kind that
//! is off. Programs and sick disks may still cut a link or stop a node for their own purposes.

use super::{Feature, Features};
use crate::random::Random;
use crate::runs::World;
use crate::world::faults::sickness::Sickness;
use crate::world::faults::{Action, SECOND_NS, Schedule, draw_schedule};
use crate::world::rings::RingAct;
use crate::world::sick_links::LinkFault;

/// The kinds of fault that an ordinary schedule has.
const KINDS: [Feature; 6] = [
    Feature::Crashes,
    Feature::Pauses,
    Feature::Partitions,
    Feature::Clocks,
    Feature::DiskErrors,
    Feature::LostDisk,
];

/// So many ordinary schedules are searched for the actions of one kind.
const SCHEDULES_MAX: usize = 100;

/// A change of N is aborted in one of so many runs.
const ABORT_ONE_IN: u64 = 5;

/// None for an action that belongs to no single kind.
fn kind_of(action: &Action) -> Option<Feature> {
    use Action::*;
    Some(match action {
        PowerLoss { .. } | Kill { .. } | LeaderLoss { .. } => Feature::Crashes,
        PowerLossInDisk { .. } | Move { .. } => Feature::Crashes,
        Pause { .. } => Feature::Pauses,
        Cut { .. } | SlowLink { .. } | SlowConsumer { .. } | ResetStreams { .. } => {
            Feature::Partitions
        }
        ClockJump { .. } | ClockFreeze { .. } => Feature::Clocks,
        DiskFull { .. } | SyncError { .. } | WriteError { .. } => Feature::DiskErrors,
        ReadError { .. } | BitRot { .. } | SlowDisk { .. } => Feature::DiskErrors,
        Wipe { .. } | CopyDirectory { .. } | RestoreCopy { .. } | StartClone { .. } => {
            Feature::LostDisk
        }
        _ => return None,
    })
}

/// The actions of each kind that is on. Each kind comes from one ordinary schedule, which limits
/// the lost directories and changed addresses to one node.
pub(crate) fn draw(features: Features, random: &Random, nodes: usize, lasts_ns: u64) -> Schedule {
    let of_kind = |kind: Feature| {
        let mut schedules = (0..SCHEDULES_MAX).map(|number| {
            let mut drawn = draw_schedule(&mut random.part(kind.name(), number), nodes, lasts_ns);
            drawn.retain(|(_, action)| kind_of(action) == Some(kind));
            drawn
        });
        let drawn = schedules.find(|drawn| !drawn.is_empty());
        drawn.unwrap_or_default()
    };
    let kinds = KINDS.into_iter().filter(|kind| features.has(*kind));
    let mut schedule: Schedule = kinds.flat_map(of_kind).collect();
    // The cluster recognizes a copy of a directory by a later start of the original.
    let restart = schedule.iter().find_map(|(at_ns, action)| match *action {
        Action::CopyDirectory { node } => {
            let down_ns = SECOND_NS / 20;
            Some((2 * at_ns, Action::Kill { node, down_ns }))
        }
        _ => None,
    });
    schedule.extend(restart);
    schedule
}

/// Removes what the regions and the lasting faults have added of kinds that are off, and adds the
/// sick disks and the changes of N.
pub(crate) fn adapt(world: &World, schedule: &mut Schedule, random: &Random, lasts_ns: u64) {
    let env = &world.env;
    let nodes = world.machines.len();
    schedule.retain(|(_, action)| match kind_of(action) {
        Some(Feature::Partitions) => nodes > 1 && env.has(Feature::Partitions),
        Some(Feature::Clocks) => env.has(Feature::Clocks),
        // Machines that join know only the founder's first address.
        _ => !matches!(action, Action::Move { .. }) || world.founders > 1 || nodes == 1,
    });
    let mut of_ring = random.part("swarm ring", 0);
    for (act, _) in env.deployment.iter().flat_map(|drawn| drawn.changes()) {
        let at_ns = of_ring.below(lasts_ns / 3);
        schedule.push((at_ns, Action::Ring(act)));
        if of_ring.below(ABORT_ONE_IN) == 0 {
            let soon_ns = at_ns + of_ring.below(2 * SECOND_NS);
            schedule.push((soon_ns, Action::Ring(RingAct::Abort)));
        }
    }
    if env.has(Feature::AutoRing) && world.founders < nodes {
        let node = world.founders;
        let join = Action::Ring(RingAct::Join { node });
        schedule.push((of_ring.below(lasts_ns / 2), join));
    }
    let random_links = &mut random.part("sick links", 0);
    let thin = [LinkFault::THIN, LinkFault::VERY_THIN][random_links.index(2)];
    for (feature, fault) in [
        (Feature::LossyLinks, LinkFault::draw_loss(random_links)),
        (Feature::ThinLinks, thin),
    ] {
        let at_ns = random_links.below(lasts_ns / 4);
        let action = fault.action(random_links.index(nodes), lasts_ns * 3 / 4);
        schedule.extend(env.has(feature).then_some((at_ns, action)));
    }
    if env.has(Feature::SickDisks) {
        let random = &mut random.part("sick disks", 0);
        for _ in 0..random.between(1, 2) {
            let node = random.index(nodes);
            let at_ns = random.below(lasts_ns / 2);
            let for_ns = random.between(SECOND_NS / 2, lasts_ns);
            let actions = Sickness::draw(random).actions(node, for_ns);
            schedule.extend(actions.into_iter().map(|action| (at_ns, action)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_schedule_has_the_kinds_that_are_on_and_no_others() {
        let on = [Feature::Pauses, Feature::Clocks, Feature::DiskErrors];
        for seed in 0..50 {
            let features = Features::from_iter(on);
            let schedule = draw(features, &Random::new(seed), 3, 5 * SECOND_NS);
            let kinds = schedule.iter().map(|(_, action)| kind_of(action));
            assert_eq!(BTreeSet::from_iter(kinds), on.map(Some).into());
        }
    }
}

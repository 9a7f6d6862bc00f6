//! A node restarts in a region that is cut off from Raft's majority.
//!
//! Its region cannot tell an intact directory from an old copy, as `docs/regions.md` explains. In
//! some runs this module stages that case: Raft acknowledges a start of which the region hears
//! nothing, and then a copy from before that start is restored.
//!
//! **Invariants**
//!
//! 1. The node serves nothing during the cut.
//! 2. Once the links are back, an intact directory serves again, and an old copy is refused.

use mds_cluster::MemberState;

use crate::random::Random;
use crate::runs::World;
use crate::runs::run::bounded;
use crate::world::faults::{SECOND_NS, Traffic};
use crate::world::node::Origin;
use crate::world::regions::Layout;

const WAITS_FOR_RAFT: &str = "a restarted node serves nothing until Raft has acknowledged it";
const SERVES_AGAIN: &str = "a restarted node serves again once it reaches Raft's majority";
const COPY_IS_REFUSED: &str = "an old copy is refused once it reaches Raft's majority";

/// The restarted node stays cut off for this long.
const CUT_NS: u64 = 3 * SECOND_NS;

/// Raft has judged a start within this time of being reachable.
const JUDGED_NS_MAX: u64 = 30 * SECOND_NS;

/// An old copy needs this many replicas in its region, so that its loss loses no `local` write.
const REPLICAS_MIN: u8 = 3;

pub(super) fn restart_during_cut(world: &mut World, layout: &Layout, random: &mut Random) {
    let Some(view) = world.newest_view() else {
        return;
    };
    let is_voter = |node: &usize| {
        let id = world.machines[*node].id;
        id.is_some_and(|id| view.raft.voters.contains(&id))
    };
    let voters_in = |region: &usize| layout.nodes_of(*region).filter(is_voter).count();
    let Some(region) = layout.regions().min_by_key(voters_in) else {
        return;
    };
    // Raft does not tolerate an old copy of a voter.
    let learner = layout.nodes_of(region).find(|node| !is_voter(node));
    let node = learner.unwrap_or(layout.nodes_of(region).start);
    let is_copy =
        learner.is_some() && layout.replicas_of(region) >= REPLICAS_MIN && random.below(2) == 0;

    let inside: Vec<usize> = layout.nodes_of(region).collect();
    let (neighbours, outside): (Vec<usize>, Vec<usize>) = (0..world.machines.len())
        .filter(|other| *other != node)
        .partition(|other| inside.contains(other));
    world
        .env
        .cut(Traffic::Everything, &links(&neighbours, &outside));
    if is_copy {
        start_unseen(world, node, &neighbours);
    }
    world
        .env
        .cut(Traffic::Everything, &links(&[node], &outside));
    let machine = &mut world.machines[node];
    machine.kill(&mut world.env);
    let is_restored = is_copy && machine.restore_copy(&mut world.env);
    if is_restored {
        world.env.counts.count("old copy restored during a cut");
    }
    world.env.counts.count("node restarted during a cut");
    world.start(node);
    if world.run(world.env.now_ns + CUT_NS, |world| is_active(world, node)) {
        let detail = format!("node {} is active during the cut", node + 1);
        return world.env.violated(WAITS_FOR_RAFT, detail);
    }

    world
        .env
        .mend(Traffic::Everything, &links(&neighbours, &outside));
    world
        .env
        .mend(Traffic::Everything, &links(&[node], &outside));
    if is_restored {
        bounded(world, JUDGED_NS_MAX, COPY_IS_REFUSED, |world| {
            world.machines[node].origin == Origin::Empty
        });
        world.look_after_ring();
    } else {
        bounded(world, JUDGED_NS_MAX, SERVES_AGAIN, |world| {
            is_active(world, node)
        });
    }
}

/// Copies the node's directory, and restarts the node while only other regions hear of it.
fn start_unseen(world: &mut World, node: usize, neighbours: &[usize]) {
    let links = links(&[node], neighbours);
    world.env.cut(Traffic::Everything, &links);
    let machine = &mut world.machines[node];
    if let Err(error) = machine.copy_directory(&mut world.env) {
        world.env.violated("an undamaged store is readable", error);
    }
    machine.kill(&mut world.env);
    world.start(node);
    bounded(world, JUDGED_NS_MAX, SERVES_AGAIN, |world| {
        is_active(world, node)
    });
    world.env.mend(Traffic::Everything, &links);
}

fn is_active(world: &World, node: usize) -> bool {
    let process = world.machines[node].process.as_ref();
    process.is_some_and(|process| process.view().standing == MemberState::Active)
}

/// Both directions between each of `some` and each of `others`.
fn links(some: &[usize], others: &[usize]) -> Vec<(usize, usize)> {
    let both = |&one: &usize| {
        others
            .iter()
            .flat_map(move |&other| [(one, other), (other, one)])
    };
    some.iter().flat_map(both).collect()
}

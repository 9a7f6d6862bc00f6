//! The last phase of a run: nodes are destroyed under load, and the administrator follows
//! `docs/disasters.md`.
//!
//! **Invariants**
//!
//! 1. `replace`, `remove` and `reform` end within a time limit, while clients keep trying.
//! 2. Afterwards every remaining node serves databases and commands again.
//! 3. An acknowledged write is kept unless all replicas of its quorum can have been destroyed. If
//!    a replica is left, it has everything from before the trouble began.
//! 4. Each database is a state that once existed, unless the survivors have named it.
//! 5. Rebuilding the lost nodes with empty directories changes none of this.
//! 6. A lost zone is replaced without force or `reform`, and the other nodes keep their partitions.
//!
//! [`disaster`] chooses the victims and destroys them, [`commands`] sends the requests of the real
//! commands, [`clients`] makes the load, and [`bank`] judges what is left of it.

mod bank;
mod clients;
mod commands;
mod disaster;

use crate::random::Random;
use crate::runs::World;
use crate::runs::redis::await_feature_level;
use crate::runs::run::{RING_ENDS, RING_NS_MAX, bounded};
use crate::world::faults::SECOND_NS;
pub(crate) use clients::{FIRST_CLIENT, Writers};
use disaster::Disaster;

/// The clients work for this long on a healthy cluster.
const CALM_NS: u64 = 3 * SECOND_NS;

/// The clients go on for this long after the command has ended.
const AFTERWARDS_NS: u64 = SECOND_NS;

/// The destroyed nodes are rebuilt in one run of this many.
const REBUILT_ONE_IN: u64 = 3;

/// What is destroyed. The command follows from it, as in the manual.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destroyed {
    /// The seed chooses.
    Drawn,
    /// One node.
    Node,
    /// A whole region. In a cluster without regions, several nodes.
    Region,
    /// A whole zone, of at least three. New nodes replace it in one change.
    Zone,
}

/// Runs the phase on a cluster whose faults have ended.
pub(crate) fn follow(world: &mut World, random: &Random, destroyed: Destroyed) {
    let mut random = random.part("recipe", 0);
    world.finish_administration();
    await_feature_level(world);
    if !world.env.violations.is_empty() {
        return;
    }
    let Some(mut disaster) = Disaster::draw(world, &mut random, destroyed) else {
        return;
    };
    world
        .writers
        .start(random.part("writers", 0), &mut world.env);
    world.run_for(CALM_NS);
    disaster.strike(world, &mut random);
    if destroyed == Destroyed::Zone {
        commands::replace_zone(world, &disaster);
    } else {
        commands::recover(world, &disaster, &mut random);
    }
    world.run_for(AFTERWARDS_NS);
    world.writers.stop();
    clients::check_service(world);
    clients::audit(world, &disaster);
    if random.below(REBUILT_ONE_IN) == 0 && world.env.violations.is_empty() {
        commands::rebuild(world, &disaster);
        clients::check_service(world);
        clients::audit(world, &disaster);
    }
}

impl World {
    /// The administrator of the earlier phases replaces what they have lost, and then leaves the
    /// ring to the recipe.
    fn finish_administration(&mut self) {
        self.begin_administration();
        bounded(self, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
        self.end_administration();
    }
}

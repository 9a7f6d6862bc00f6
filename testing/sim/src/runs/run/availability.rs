//! **While one link is down and no other large fault happens, every node keeps acknowledging
//! writes.**
//!
//! Each node still reaches a quorum of every partition. A node that is cut off from the Raft leader
//! also has to learn each new epoch through other nodes, or the replicas refuse what it stamps.

use crate::runs::World;
use crate::world::faults::SECOND_NS;

const INVARIANT: &str = "every node acknowledges writes while one link is down";

/// The longest time without an acknowledged write through a node, nanoseconds. It covers an
/// election, and the time that a node takes to notice the broken link.
const SILENCE_NS_MAX: u64 = 5 * SECOND_NS;

/// Runs the world for `lasts_ns`, and checks the invariant every second.
pub(super) fn run_and_check(world: &mut World, lasts_ns: u64) {
    let begun_ns = world.env.now_ns;
    while world.env.now_ns < begun_ns + lasts_ns {
        world.run_for(SECOND_NS);
        if !world.env.violations.is_empty() {
            return;
        }
        let is_silent = |node: &usize| {
            let last_ns = world.env.acknowledged_at_ns.get(node).copied();
            world.env.now_ns - last_ns.unwrap_or(begun_ns) > SILENCE_NS_MAX
        };
        if let Some(node) = (0..world.founders).find(is_silent) {
            let seconds = SILENCE_NS_MAX / SECOND_NS;
            let detail = format!("node {} acknowledged no write in {seconds} s", node + 1);
            return world.env.violated(INVARIANT, detail);
        }
    }
    let reached = &mut world.env.reached;
    reached.count("all nodes served while a link was down");
}

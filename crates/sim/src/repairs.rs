//! One node's disk damages stored bytes for good, and the node has to repair itself.
//!
//! **A damaged store is repaired after the faults**, within a bound of time, and no other invariant
//! is relaxed for it. The damage may cost the node all its data, so such a run loses no second
//! disk, removes no node for being away, and has no request with R or W of one.
//!
//! A repair waits for a ring change, and the change may wait for the damaged node. The
//! administrator then aborts the change, and replaces the node if that is too late.

use mds_node::core::RepairStep;
use mds_types::{FeatureLevel, RingStage};

use crate::env::Env;
use crate::faults::{Action, MILLISECOND_NS, SECOND_NS, Schedule};
use crate::random::Random;
use crate::rings::RingAct;
use crate::world::World;

const REPAIRED: &str = "a damaged store is repaired after the faults";
const REPAIR_NS_MAX: u64 = 90 * SECOND_NS;
/// The administrator aborts a ring change that lasts half of this time after the faults, and
/// replaces the damaged node after all of it.
const CHANGE_NS_MAX: u64 = 8 * SECOND_NS;
const RESTART_NS: u64 = 100 * MILLISECOND_NS;

/// The damage of a run.
#[derive(Default)]
pub(crate) struct Repairs {
    /// Some node's disk may be damaged in this run.
    pub(crate) are_drawn: bool,
    /// The machine whose disk was damaged.
    pub(crate) node: Option<usize>,
    pub(crate) is_salvaged: bool,
}

impl Env {
    /// Whether a machine has damage that no salvage has removed.
    pub(crate) fn is_damaged(&self, node: usize) -> bool {
        self.repairs.node == Some(node) && !self.repairs.is_salvaged
    }
}

/// Puts damage into a schedule, in the place of any other loss of a disk. Only the first of the
/// attempts that finds something to damage has an effect.
pub(crate) fn draw(schedule: &mut Schedule, random: &mut Random, nodes: usize, lasts_ns: u64) {
    use Action::{CopyDirectory, RestoreCopy, StartClone, Wipe};
    schedule.retain(|(_, it)| {
        !matches!(
            it,
            Wipe { .. } | CopyDirectory { .. } | RestoreCopy { .. } | StartClone { .. }
        )
    });
    for _ in 0..3 {
        let (node, draw) = (random.index(nodes), random.bits());
        let down_ns = random.between(50 * MILLISECOND_NS, SECOND_NS);
        let damage = Action::Damage {
            node,
            draw,
            down_ns,
        };
        schedule.push((random.between(lasts_ns / 8, lasts_ns / 2), damage));
    }
}

impl World {
    pub(crate) fn damage(&mut self, node: usize, draw: u64, down_ns: u64) {
        let (machine, env) = (&mut self.machines[node], &mut self.env);
        let level = machine.process.as_ref().map(|it| it.view().level);
        if env.repairs.node.is_some() || level < Some(FeatureLevel::SELF_REPAIR) {
            return;
        }
        if let Some(name) = machine.damage(draw, env) {
            env.repairs.node = Some(node);
            env.counts.count(name);
            env.line(|| format!("node {}: {name}", node + 1));
        }
        if machine.process.is_none() {
            machine.start_after(down_ns, env);
        }
    }

    /// Does what the core of the damaged node asks of its shell, after an event of this node.
    pub(crate) fn take_repair_step(&mut self, node: usize) {
        let (machine, env) = (&mut self.machines[node], &mut self.env);
        let process = machine.process.as_ref().filter(|_| env.is_damaged(node));
        match process.and_then(|it| it.repair_step(env.now_ns)) {
            Some(RepairStep::Salvage) => machine.stop_for_salvage(env),
            Some(RepairStep::GiveUp(why)) => return env.violated(REPAIRED, why),
            Some(RepairStep::Discard(_)) | None => return,
        }
        env.line(|| format!("node {} restarts to salvage its store", node + 1));
        if machine.disk().is_stopped() {
            machine.lose_power(env);
        }
        machine.start_after(RESTART_NS, env);
    }

    /// Runs until the damage is repaired, once the faults have ended.
    pub(crate) fn await_repair(&mut self) {
        let Some(node) = self.env.repairs.node else {
            return;
        };
        let began_ns = self.env.now_ns;
        while self.env.violations.is_empty() && !self.is_repaired(node) {
            let (waited_ns, view) = (self.env.now_ns - began_ns, self.newest_view());
            let is_changing = view
                .as_ref()
                .is_some_and(|it| it.rings.stage != RingStage::Stable);
            if is_changing && waited_ns >= CHANGE_NS_MAX && self.env.is_damaged(node) {
                self.env.reached.count("damaged node replaced");
                self.env.repairs.node = None;
                let down_ns = RESTART_NS;
                return self.act(Action::Wipe { node, down_ns });
            }
            if is_changing && waited_ns >= CHANGE_NS_MAX / 2 && self.env.is_damaged(node) {
                self.act_on_ring(RingAct::Abort);
            }
            if waited_ns >= REPAIR_NS_MAX {
                let repairs = view.map(|it| it.repairs.clone());
                let detail = format!("node {}: {repairs:?}", node + 1);
                return self.env.violated(REPAIRED, detail);
            }
            self.run(self.env.now_ns + SECOND_NS / 2, |_| false);
        }
        if self.env.repairs.is_salvaged {
            self.env.reached.count("store repaired");
        }
    }

    fn is_repaired(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let Some(process) = &machine.process else {
            // It has left the cluster.
            return machine.is_bare();
        };
        // This read finds damage that no client has met, as the next scrub would.
        let is_sound = process.all_records().is_ok() && !process.has_met_damage();
        let is_closed = self
            .newest_view()
            .is_some_and(|it| it.repairs.open.is_empty());
        is_sound && is_closed
    }
}

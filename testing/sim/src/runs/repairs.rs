//! One node's disk damages stored bytes for good, and the node has to repair itself.
//!
//! **A damaged store is repaired after the faults**, within a bound of time, and no other invariant
//! is relaxed for it. The damage may cost the node all its data, so such a run loses no second
//! disk, removes no node for being away, and promises nothing for a write with a W of one.
//!
//! **When the refill of a partition ends**, each write that was acknowledged before the loss is on
//! a write quorum again. No other replica still accepts writes of the epochs that the damaged one
//! has acknowledged, so none can be acknowledged later with the lost copy as one of its W.
//!
//! A repair waits for a ring change, and the change may wait for the damaged node. The
//! administrator then aborts the change, and replaces the node if that is too late.

use mds_node::RepairStep;
use mds_storage::store::PartitionState;
use mds_types::slot::partition_of;
use mds_types::{FeatureLevel, PartitionId, RingStage, RingUse};

use crate::runs::World;
use crate::runs::programs::witness;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS};
use crate::world::rings::RingAct;

const REPAIRED: &str = "a damaged store is repaired after the faults";
const REFILLED: &str = "a refill brings back every acknowledged write";
const FENCED: &str = "a refill ends only after the epochs of the lost writes are closed";
const REPAIR_NS_MAX: u64 = 90 * SECOND_NS;
/// The administrator aborts a ring change that lasts half of this time after the faults, and
/// replaces the damaged node after all of it.
const CHANGE_NS_MAX: u64 = 8 * SECOND_NS;
const RESTART_NS: u64 = 100 * MILLISECOND_NS;

impl World {
    pub(crate) fn damage(&mut self, node: usize, draw: u64, down_ns: u64) {
        let (machine, env) = (&mut self.machines[node], &mut self.env);
        let level = machine.process.as_ref().map(|it| it.view().level);
        if env.repairs.node.is_some() || level < Some(FeatureLevel::FLOOR) {
            return;
        }
        let witness = env.repairs.witness.take();
        if let Some(random) = witness.filter(|_| !env.repairs.is_rollback) {
            let damage = Action::Damage {
                node,
                draw,
                down_ns,
            };
            return witness::start(self, &random, node, damage);
        }
        let fault = if env.repairs.is_rollback {
            machine.roll_back(draw, env)
        } else {
            machine.damage(draw, env)
        };
        if let Some(name) = fault {
            env.repairs.node = Some(node);
            env.counts.count(name);
            env.line(|| format!("node {}: {name}", node + 1));
        }
        if machine.process.is_none() {
            machine.start_after(down_ns, env);
        }
    }

    /// Checks the refills that have just ended.
    pub(crate) fn look_at_refilled(&mut self) {
        for partition in std::mem::take(&mut self.env.repairs.refilled) {
            self.env.reached.count("refill checked");
            if let Some((invariant, detail)) = self.check_refill(partition) {
                let detail = format!("partition {partition}: {detail}");
                self.env.violated(invariant, detail);
            }
        }
    }

    fn check_refill(&self, partition: PartitionId) -> Option<(&'static str, String)> {
        let (repairs, placed) = (&self.env.repairs, self.env.watch.rings.newest()?);
        (placed.rings.stage == RingStage::Stable).then_some(())?;
        let (replicas, _) = placed.replicas(partition, RingUse::CURRENT).next()?;
        let (me, latest) = (repairs.node?, *repairs.epochs.get(&repairs.node?)?);
        // A copy for a ring change may end after that change was aborted.
        replicas.contains(&self.machines[me].id?).then_some(())?;
        for (other, process) in self.replicas_of(me) {
            let ledger = process.ledger();
            let ledger = ledger.filter(|it| it.partition(partition).state == PartitionState::Held);
            if replicas.contains(&process.node_id()) && ledger.is_some_and(|it| it.closed < latest)
            {
                return Some((
                    FENCED,
                    format!("epoch {latest} is open on node {}", other + 1),
                ));
            }
        }
        let count = self.config.partition_count;
        let told = repairs.told.values().filter(|(told, ring)| {
            *ring == placed.rings.version && partition_of(&told.key, count) == partition
        });
        let mut lost = told.filter_map(|(told, _)| self.too_few_hold(told));
        lost.next().map(|(_, detail)| (REFILLED, detail))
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
        if machine.disk.is_stopped() {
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
            self.run_for(SECOND_NS / 2);
        }
        if self.env.repairs.is_salvaged {
            self.env.reached.count("store repaired");
        }
    }

    fn is_repaired(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let Some(process) = &machine.process else {
            // It has left the cluster.
            return machine.is_bare;
        };
        // This read finds damage that no client has met, as the next scrub would.
        let is_sound = process.all_records().is_ok() && !process.has_met_damage();
        let is_closed = self
            .newest_view()
            .is_some_and(|it| it.repairs.open.is_empty());
        is_sound && is_closed
    }
}

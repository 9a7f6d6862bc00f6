//! The repair of this node's damaged store: what it reports, and what its shell has to do.
//!
//! 1. The node reports damage to Raft, whose log keeps the report. It serves what it can read.
//! 2. The leader grants the repair ([`mds_cluster::state::Repairs`]).
//! 3. The shell restarts the node, which [salvages](mds_storage::store::salvage) its store.
//! 4. Anti-entropy refills the lost partitions, and the sequencers recover their acceptors.
//! 5. The shell deletes the damaged files.
//!
//! **Invariants**
//!
//! 1. The node gives up data only under a grant, and uses each grant once.
//! 2. The damaged files are deleted only after the refill, and only if the ring is still that of
//!    the grant. A ring change may have given up the replicas that the refill needed.
//! 3. A node whose store does not open exits unless it gets a grant, so that the cluster can
//!    replace it like any dead node.
//! 4. A node whose store has stopped exits, because only a restart can tell what is on its disk. If
//!    the store has met damage, the node first waits for a grant in the same way.
//! 5. A node withdraws its report only if this start has found the whole store intact, and has met
//!    no damage since. The store keeps its own record until Raft has none.

use mds_cluster::state::{Damage, Obstacle, StoreReport};
use mds_cluster::{ClusterView, MemberState};
use mds_storage::store::PartitionState;
use mds_storage::store::salvage::Order;
use mds_types::{Epoch, RingStage, RingUse};

use crate::api::{MachineTime, Now};
use crate::{CLOSED_BEHIND, Core};

/// A node whose store does not open waits so long for a grant.
const GRANT_WAIT_NS: u64 = 60_000_000_000;

/// What the shell has to do for the repair of the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairStep {
    /// Stop the node, write the [`salvage_order`] of its last view, and start it again.
    Salvage,
    /// Delete the files that the salvage under this grant has set aside, if they still exist.
    Discard(u64),
    /// Exit with this message.
    GiveUp(String),
}

/// What the core knows about damage.
#[derive(Debug, Default)]
pub(crate) struct SelfRepair {
    /// The grant of the latest salvage. `None` until the shell has tried to open the store.
    salvaged: Option<u64>,
    damage: Option<Damage>,
    /// The store has refuted its record of damage, and still keeps it.
    is_refuted: bool,
    /// Why the store does not open, and since when.
    refusal: Option<(String, u64)>,
    /// Why the store has stopped after it had opened, and since when.
    failure: Option<(String, u64)>,
}

/// The salvage that a view allows its node.
pub fn salvage_order(view: &ClusterView) -> Option<Order> {
    let is_current = matches!(view.standing, MemberState::Active | MemberState::Waiting);
    let grant = view.repairs.granted(view.me)?;
    (is_current && view.rings.stage == RingStage::Stable).then(|| Order {
        grant: grant.at_ms,
        closed: Epoch(view.epoch.0.saturating_sub(CLOSED_BEHIND)),
        ring: view.rings.version,
        databases: view.databases,
    })
}

impl Core {
    /// The store was last salvaged under this grant, or never if it is zero.
    pub fn on_salvaged(&mut self, grant: u64) {
        self.repair.salvaged = Some(grant);
    }

    /// The store does not open, because its files are damaged.
    pub fn on_store_damaged(&mut self, now: MachineTime, why: String) {
        tracing::error!(why, "the store is damaged: asking the cluster for a repair");
        self.stop(format!("the store is damaged and awaits a repair: {why}"));
        self.repair.refusal = Some((why, now.mono_ns));
        self.repair.damage.get_or_insert_default().is_total = true;
    }

    /// The store has stopped for good.
    pub(crate) fn on_store_stopped(&mut self, now: Now, why: String) {
        self.stop(why.clone());
        self.repair.failure.get_or_insert((why, now.mono_ns));
    }

    /// Why the process has to exit now, if its store has stopped.
    pub fn reason_to_exit(&self, now: MachineTime) -> Option<&str> {
        let (why, since_ns) = self.repair.failure.as_ref()?;
        let is_late = now.mono_ns >= since_ns + GRANT_WAIT_NS;
        let may_be_repaired = self.repair.damage.is_some() && self.why_no_grant(is_late).is_none();
        (!may_be_repaired).then_some(why)
    }

    /// The engine has met damage, in these partitions as far as that is known.
    pub(crate) fn on_damage(&mut self, partitions: Vec<u16>) {
        tracing::error!(
            ?partitions,
            "the storage engine has damaged data: asking the cluster for a repair"
        );
        let damage = self.repair.damage.get_or_insert_default();
        damage.partitions.extend(partitions);
    }

    /// The store had a record of damage, and this start has found it intact.
    pub(crate) fn on_damage_refuted(&mut self) {
        self.repair.is_refuted = true;
        self.forget_withdrawn_damage();
    }

    /// Lets the store drop a refuted record once Raft has no report. Only a view that shows this
    /// start includes all reports of the earlier ones.
    pub(crate) fn forget_withdrawn_damage(&mut self) {
        let view = &*self.view;
        let known_boot = view.members.get(&view.me).map(|member| member.boot);
        if known_boot == Some(view.my_boot) && !view.repairs.open.contains_key(&view.me) {
            self.store.batch.forgets_damage |= std::mem::take(&mut self.repair.is_refuted);
        }
    }

    /// Whether the store has met damage, whether or not Raft has recorded that.
    pub fn is_store_damaged(&self) -> bool {
        self.repair.damage.is_some()
    }

    /// What Raft has to know about the store. `None` while nothing is wrong.
    pub(crate) fn store_report(&self) -> Option<StoreReport> {
        let damage = &self.repair.damage;
        if damage.is_none() && !self.view.repairs.open.contains_key(&self.view.me) {
            return None;
        }
        Some(StoreReport {
            salvaged_ms: self.repair.salvaged?,
            damage: damage.clone(),
            missing: self.missing_partitions().collect(),
            is_proven_intact: self.repair.is_refuted && damage.is_none(),
        })
    }

    fn missing_partitions(&self) -> impl Iterator<Item = u16> {
        let entries = self
            .sync
            .ledger()
            .into_iter()
            .flat_map(|it| it.partitions());
        entries.filter_map(|(partition, entry)| {
            let is_mine = || {
                self.rings
                    .holds_in(RingUse::CURRENT, partition, self.view.me)
            };
            (entry.state != PartitionState::Held && is_mine()).then_some(partition.0)
        })
    }

    /// What the shell has to do now.
    pub fn repair_step(&self, now: MachineTime) -> Option<RepairStep> {
        let (view, salvaged) = (&*self.view, self.repair.salvaged?);
        if salvage_order(view).is_some_and(|order| order.grant != salvaged) {
            return Some(RepairStep::Salvage);
        }
        if let Some((damage, since_ns)) = &self.repair.refusal {
            let why = self.why_no_grant(now.mono_ns >= since_ns + GRANT_WAIT_NS)?;
            return Some(RepairStep::GiveUp(format!(
                "{damage}. It cannot be repaired automatically, because {why}. {}",
                mds_disk::datadir::KEEP
            )));
        }
        let grant = view.repairs.grants.get(&view.me)?;
        let is_over = self.is_member_serving()
            && (grant.at_ms, grant.ring) == (salvaged, view.rings.version)
            && !view.repairs.open.contains_key(&view.me)
            && self.missing_partitions().next().is_none();
        is_over.then_some(RepairStep::Discard(salvaged))
    }

    /// Why there is no grant, once further waiting is of no use.
    fn why_no_grant(&self, is_late: bool) -> Option<String> {
        let view = &*self.view;
        if view.standing == MemberState::AwaitingUpgrade {
            return is_late.then(|| view.upgrade_obstacle());
        }
        if !matches!(view.standing, MemberState::Active | MemberState::Waiting) {
            return is_late.then(|| "this node reaches no majority of the cluster".to_owned());
        }
        match view.repair_obstacle(view.me) {
            Some(obstacle) if is_late || obstacle == Obstacle::OneCopy => {
                Some(obstacle.to_string())
            }
            _ => is_late.then(|| "another node is down".to_owned()),
        }
    }
}

//! Repairs of damaged stores: who has reported damage, and who may give up its damaged partitions.
//!
//! A member reports the state of its store ([`StoreReport`]), and its [`Repair`] follows from that.
//! Only the step from `Reported` to `Granted` is the leader's.
//!
//! **Invariants** (tested)
//!
//! 1. At most one repair is granted or refilling.
//! 2. Nothing is granted where there is one copy, or where another member has reported damage in
//!    the same partition.
//! 3. A member gets one grant in [`REPAIR_INTERVAL_MS`] at most.
//! 4. The ring does not change between a grant and its salvage, unless the member is removed. What
//!    the member has reported to a ring change therefore stays true.
//! 5. A member that finds its whole store intact can withdraw its report, but only before a grant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mds_types::{NodeId, RingStage, Rings, TopologyVersion};
use serde::{Deserialize, Serialize};

use super::{ClusterState, Response, levels};

/// The time between two grants to one member. A disk that is damaged more often is failing.
pub const REPAIR_INTERVAL_MS: u64 = 24 * 60 * 60 * 1_000;

/// What a store cannot read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Damage {
    /// The store does not open, so all of its partitions are affected.
    pub is_total: bool,
    /// The partitions that are known to be affected.
    pub partitions: BTreeSet<u16>,
}

impl Damage {
    fn overlaps(&self, other: &Damage) -> bool {
        self.is_total || other.is_total || !self.partitions.is_disjoint(&other.partitions)
    }
}

/// What a member says about its store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoreReport {
    /// The damage that its store has met.
    pub damage: Option<Damage>,
    /// The [`Grant::at_ms`] of its latest salvage, or zero.
    pub salvaged_ms: u64,
    /// Its partitions that it has still to refill.
    pub missing: BTreeSet<u16>,
    /// This start has found the whole store intact. Older nodes know no such field, so it travels
    /// as [`Command::WithdrawDamage`](super::Command::WithdrawDamage).
    #[serde(skip)]
    pub is_proven_intact: bool,
}

/// How far a repair is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RepairStage {
    /// The member waits for a grant, and serves what it can read.
    Reported,
    /// The member restarts and salvages what it can read.
    Granted,
    /// The member copies the lost partitions from the other replicas.
    Refilling,
}

/// The unfinished repair of one member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Repair {
    /// How far it is.
    pub stage: RepairStage,
    /// What is damaged or lost.
    pub damage: Damage,
}

/// The permission for one salvage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// When it was given, in milliseconds since 1970. This also identifies it.
    pub at_ms: u64,
    /// The version of the ring then.
    pub ring: TopologyVersion,
}

/// Why a repair is not granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// No other node has the data.
    OneCopy,
    /// This other member has damaged or lost some of the same partitions.
    SharedWith(NodeId),
    /// The member's last grant is too recent.
    TooSoon,
    /// The ring is changing.
    RingChange,
    /// This other member is being repaired.
    Behind(NodeId),
}

impl Obstacle {
    /// Whether it ends by itself, and soon. Otherwise an administrator has to act.
    pub fn passes(self) -> bool {
        matches!(self, Obstacle::RingChange | Obstacle::Behind(_))
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::OneCopy => "there is no other replica to copy from",
            Obstacle::SharedWith(_) => "another node has damage in the same partitions",
            Obstacle::TooSoon => "the node has had an automatic repair within the last 24 hours",
            Obstacle::RingChange => "a ring change is in progress",
            Obstacle::Behind(_) => "another node is being repaired",
        })
    }
}

/// All repairs of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Repairs {
    /// Those that are not finished.
    pub open: BTreeMap<NodeId, Repair>,
    /// The latest grant of each member that has had one.
    pub grants: BTreeMap<NodeId, Grant>,
}

impl Repairs {
    /// Whether no member has ever had a repair or waits for one.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.grants.is_empty()
    }

    /// The members whose repair is in this stage.
    pub fn in_stage(&self, stage: RepairStage) -> impl Iterator<Item = NodeId> {
        let open = self.open.iter().filter(move |(_, it)| it.stage == stage);
        open.map(|(node, _)| *node)
    }

    /// The grant under which a member is to salvage its store now.
    pub fn granted(&self, member: NodeId) -> Option<Grant> {
        let is_granted = self.open.get(&member)?.stage == RepairStage::Granted;
        self.grants.get(&member).copied().filter(|_| is_granted)
    }

    /// Why a member's reported damage cannot be repaired now. An obstacle that needs an
    /// administrator comes before one that passes.
    pub fn obstacle(&self, member: NodeId, rings: &Rings, now_ms: u64) -> Option<Obstacle> {
        let ring = &rings.current;
        let copies = ring.topology.members.len().min(ring.config.replicas.into());
        if copies < 2 && ring.topology.member(member).is_some() {
            return Some(Obstacle::OneCopy);
        }
        let damage = &self.open.get(&member)?.damage;
        let others = || self.open.iter().filter(|(node, _)| **node != member);
        if let Some((node, _)) = others().find(|(_, other)| other.damage.overlaps(damage)) {
            return Some(Obstacle::SharedWith(*node));
        }
        let last = self.grants.get(&member);
        if last.is_some_and(|it| now_ms < it.at_ms.saturating_add(REPAIR_INTERVAL_MS)) {
            return Some(Obstacle::TooSoon);
        }
        let has_lost_members = rings.lost.as_ref().is_some_and(|lost| !lost.is_empty());
        if rings.stage != RingStage::Stable || has_lost_members {
            return Some(Obstacle::RingChange);
        }
        let running = others().find(|(_, other)| other.stage != RepairStage::Reported);
        running.map(|(node, _)| Obstacle::Behind(*node))
    }

    /// Whether a member's report would change its repair.
    pub fn is_news(&self, member: NodeId, report: &StoreReport) -> bool {
        self.after(member, report).as_ref() != self.open.get(&member)
    }

    /// A member's repair after its report.
    fn after(&self, member: NodeId, report: &StoreReport) -> Option<Repair> {
        let before = self.open.get(&member);
        let grant = self.granted(member);
        if grant.is_some_and(|grant| grant.at_ms != report.salvaged_ms) {
            return before.cloned();
        }
        let mut damage = report.damage.clone().unwrap_or_default();
        let known = before.iter().flat_map(|it| &it.damage.partitions);
        let is_salvaged = before.is_some_and(|it| it.stage != RepairStage::Reported);
        let stage = if is_salvaged && !report.missing.is_empty() {
            damage.partitions.extend(known.chain(&report.missing));
            RepairStage::Refilling
        } else if is_salvaged {
            report.damage.as_ref().map(|_| RepairStage::Reported)?
        } else {
            // A restart forgets damaged blocks if the member could not record them. Only a store
            // that did not open shows by opening that its files were restored.
            let is_remembered = before.is_some_and(|it| !it.damage.is_total);
            damage.partitions.extend(known);
            (is_remembered || report.damage.is_some()).then_some(RepairStage::Reported)?
        };
        Some(Repair { stage, damage })
    }

    /// A member that a ring change has to wait for, unless it removes that member. One whose store
    /// does not open could not acknowledge the change, and the change would block its repair.
    pub(super) fn holding_up(&self, removed: &BTreeSet<NodeId>) -> Option<NodeId> {
        let is_stopped = |it: &Repair| it.stage == RepairStage::Granted || it.damage.is_total;
        let mut open = self.open.iter();
        let stopped = open.find(|(node, it)| is_stopped(it) && !removed.contains(node));
        stopped.map(|(node, _)| *node)
    }

    /// The other replicas may be gone: grants that are not carried out have to be given again.
    pub(super) fn revoke_grants(&mut self) {
        for (member, repair) in &mut self.open {
            if repair.stage == RepairStage::Granted {
                repair.stage = RepairStage::Reported;
                self.grants.remove(member);
            }
        }
    }

    pub(super) fn forget(&mut self, member: NodeId) {
        self.open.remove(&member);
        self.grants.remove(&member);
    }
}

impl ClusterState {
    pub(super) fn report_store(
        &mut self,
        member: NodeId,
        boot: u64,
        report: &StoreReport,
    ) -> Response {
        if self.level < levels::SELF_REPAIR {
            return Response::NotYet("some members do not support repairs yet".to_owned());
        }
        if self.members.get(&member).is_none_or(|it| it.boot != boot) {
            return Response::Refused("the report is not from a running member".to_owned());
        }
        match self.repairs.after(member, report) {
            Some(repair) => self.repairs.open.insert(member, repair),
            None => self.repairs.open.remove(&member),
        };
        Response::Done
    }

    /// Whether a member has a report of damage that it could withdraw now.
    pub fn can_withdraw_damage(&self, member: NodeId) -> bool {
        let mut waiting = self.repairs.in_stage(RepairStage::Reported);
        self.level >= levels::WITHDRAWN_DAMAGE && waiting.any(|node| node == member)
    }

    pub(super) fn withdraw_damage(&mut self, member: NodeId, boot: u64) -> Response {
        if self.members.get(&member).map(|known| known.boot) != Some(boot) {
            return Response::Refused("the report is not from a running member".to_owned());
        }
        if !self.can_withdraw_damage(member) {
            return Response::Refused("the member has no report that it can withdraw".to_owned());
        }
        self.repairs.open.remove(&member);
        Response::Done
    }

    pub(super) fn grant_repair(&mut self, member: NodeId, at_ms: u64) -> Response {
        if let Some(obstacle) = self.repairs.obstacle(member, &self.rings(), at_ms) {
            return Response::NotYet(obstacle.to_string());
        }
        match self.repairs.open.get_mut(&member) {
            Some(repair) if repair.stage == RepairStage::Reported => {
                repair.stage = RepairStage::Granted;
                let (at_ms, ring) = (at_ms.max(1), self.topology.version);
                self.repairs.grants.insert(member, Grant { at_ms, ring });
                Response::Done
            }
            _ => Response::Refused("the member does not wait for a repair".to_owned()),
        }
    }
}

//! Full repair of one partition: verification by the records, where the epoch index is lost.
//!
//! The replicas agree on a **target**, a closed epoch. Each records it durably, and from then on
//! does not use its rows up to the target. Each replica then reads the versions of *all* records of
//! each other member, once, and fetches what is newer than its own: a **pass**. After a pass over
//! every member it is **complete**. When all members have reported that they are complete, the
//! target is verified and the watermark rises to it.
//!
//! # Why that is enough
//!
//! A pass begins only after its source has reported the target, so the source has closed it. Every
//! version written up to the target was merged by some member before that member closed the target.
//! From then on that member holds it or a newer version, and the pass over that member brings one
//! of the two. This is why a pass does not filter by epoch. So a complete replica holds, for each
//! version up to the target, that version or a newer one, and it stays complete whatever arrives
//! later. When that holds for all members, no replica has a value that a tombstone up to the target
//! hides, which is what the watermark promises. A pass over a member that was already complete is
//! enough by the same argument, so one broken link does not block the repair.
//!
//! # A source that is ahead
//!
//! The argument fails for a version that the source has *collected*. A source collects only what it
//! has settled, and it settles only what every member of its group holds. So the puller has that
//! tombstone too, unless it was excluded from the group at the time. Normally the chain detects an
//! excluded replica, but the chain cannot be computed without rows. Instead each pass checks for a
//! record that the source lacks below its watermark: a **contradiction**.
//!
//! A source whose disk has lost a record looks the same. An excluded replica is contradicted by all
//! members that have collected the tombstone, and gets the tombstone from any that has not. So a
//! replica is wrong, and is wiped, when at least half of the group contradicts it. Otherwise it
//! keeps the record, and the scrub restores it at the source.
//!
//! # The chain
//!
//! The chain restarts at the target, from the target's number alone ([`chain_at`]). Replicas with
//! equal watermarks still have equal chains: a member that reports the target has not settled it by
//! rows and never will, and if a member has already settled it, its chain is adopted.
//!
//! All reports and passes count under one version of the rings only.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::{Epoch, NodeId, planted};

use crate::pass::{Position, Positions};
use crate::verification::chain;

/// The chain of a partition whose watermark was raised to `target` by a full repair.
pub fn chain_at(target: Epoch) -> u128 {
    chain(u128::MAX, target, u128::MAX)
}

/// What a replica reports about a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// It has the whole partition. False while it is still copying it.
    pub is_held: bool,
    /// Its watermark, or the one that its copy will end with.
    pub settled: Epoch,
    /// Its chain up to there.
    pub chain: u128,
    /// It has no usable rows up to this epoch. Zero unless that is above its watermark.
    pub rows_lost: Epoch,
    /// Its durable target. Zero unless that is above its watermark.
    pub target: Epoch,
    /// It is complete up to its target.
    pub is_complete: bool,
}

impl Report {
    fn has_settled(&self, epoch: Epoch) -> bool {
        self.is_held && self.settled >= epoch
    }

    fn is_complete_up_to(&self, epoch: Epoch) -> bool {
        self.has_settled(epoch) || (self.is_complete && self.target >= epoch)
    }

    fn can_be_source(&self, target: Epoch) -> bool {
        self.is_held && self.settled.max(self.target) >= target
    }
}

/// What a replica has to do next, apart from passes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Record this target.
    SetTarget(Epoch),
    /// Raise the watermark to the target, with this chain.
    Settle(Epoch, u128),
    /// It holds what the others have deleted: wipe the partition and copy it.
    Wipe,
    /// No member can confirm the watermark that its copy began with: end the copy with this one.
    LowerCopy(Epoch, u128),
}

/// What a decision depends on besides the reports.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    /// The last epoch that is closed here.
    pub closed: Epoch,
    /// A ring change waits for verification up to this epoch; zero if none does.
    pub needed: Epoch,
    /// Every member can be reached.
    pub are_all_reachable: bool,
    /// The partition is not changing its replicas.
    pub may_settle: bool,
}

/// A pass that has begun.
#[derive(Clone, Debug)]
struct Pass {
    after: Option<Bytes>,
    /// The source was complete when the pass began.
    is_sufficient: bool,
}

#[derive(Clone, Debug, Default)]
struct Member {
    report: Option<Report>,
    pass: Option<Pass>,
    is_pulled: bool,
    contradicts: bool,
}

/// The full repair of one partition at one replica, under one version of the rings.
#[derive(Clone, Debug)]
pub struct FullRepair {
    own: Report,
    members: BTreeMap<NodeId, Member>,
    has_sufficient_pass: bool,
}

impl FullRepair {
    /// `members`: the other replicas in all rings in force, without the excluded ones.
    pub fn new(own: Report, members: impl IntoIterator<Item = NodeId>) -> FullRepair {
        let members = members.into_iter().map(|node| (node, Member::default()));
        FullRepair {
            own,
            members: members.collect(),
            has_sufficient_pass: false,
        }
    }

    /// Takes what this replica's ledger says now. True if the passes start over.
    pub fn set_own(&mut self, own: Report) -> bool {
        let starts_over = (own.target, own.is_held) != (self.own.target, self.own.is_held);
        self.own = own;
        if starts_over {
            self.has_sufficient_pass = false;
            for member in self.members.values_mut() {
                *member = Member {
                    report: member.report,
                    ..Member::default()
                };
            }
        }
        starts_over
    }

    /// Takes a member's report.
    pub fn heard(&mut self, node: NodeId, report: Report) {
        if let Some(member) = self.members.get_mut(&node) {
            member.report = Some(report);
        }
    }

    /// This replica's report.
    pub fn report(&self) -> Report {
        Report {
            is_complete: self.is_complete(),
            ..self.own
        }
    }

    /// The other members.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied()
    }

    /// Whether some replica lacks rows that this one would need to compare.
    pub fn is_needed(&self) -> bool {
        self.rows_lost() > self.own.settled
    }

    /// Whether a target is recorded and not yet settled.
    pub fn is_running(&self) -> bool {
        self.own.target > self.own.settled
    }

    /// The members that have not reported that they are complete.
    pub fn unconfirmed(&self) -> impl Iterator<Item = NodeId> {
        let is_confirmed =
            |report: Report| self.is_running() && report.is_complete_up_to(self.own.target);
        let members = self.members.iter();
        members
            .filter(move |(_, member)| !member.report.is_some_and(is_confirmed))
            .map(|(node, _)| *node)
    }

    /// The target, once all replicas are complete.
    pub fn verified(&self) -> Option<Epoch> {
        self.verified_without(|_| false)
    }

    /// The target, once this replica and all members but the exempt ones are complete. This replica
    /// then has all that the exempt ones have. No watermark may rise on that.
    pub fn verified_without(&self, is_exempt: impl Fn(NodeId) -> bool) -> Option<Epoch> {
        let are_others_complete =
            self.unconfirmed().all(is_exempt) || planted!(FullRepairUnconfirmed);
        (self.is_complete() && are_others_complete).then_some(self.own.target)
    }

    /// What has to be written to the ledger now.
    pub fn decide(&self, situation: Situation) -> Option<Decision> {
        if self.is_wrong() {
            return Some(Decision::Wipe);
        }
        let own = self.own;
        let target = self.wanted_target(situation);
        if target > own.target.max(own.settled) {
            return (target <= situation.closed).then_some(Decision::SetTarget(target));
        }
        if !self.is_running() {
            return None;
        }
        let ahead = self.furthest_settled();
        if !own.is_held {
            let have_all_reported = self.reports().count() == self.members.len();
            let ahead = ahead.filter(|ahead| have_all_reported && ahead.settled < own.settled)?;
            return Some(Decision::LowerCopy(ahead.settled, ahead.chain));
        }
        match ahead.filter(|ahead| ahead.settled == own.target) {
            Some(ahead) => self
                .is_complete()
                .then_some(Decision::Settle(own.target, ahead.chain)),
            None => self
                .verified()
                .filter(|_| situation.may_settle)
                .map(|target| Decision::Settle(target, chain_at(target))),
        }
    }

    /// The member whose next page is to be compared, and the key that the page begins after.
    pub fn next_page(
        &mut self,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, Option<Bytes>)> {
        if !self.is_running() || !self.own.is_held || self.is_complete() || self.is_wrong() {
            return None;
        }
        let target = self.own.target;
        let is_contradicted = self.contradictions() > 0;
        let is_one_cut_off = self
            .members
            .iter()
            .any(|(node, member)| !member.is_pulled && !is_reachable(*node));
        let candidates = self.members.iter_mut().filter_map(|(node, member)| {
            let report = member.report.filter(|it| it.can_be_source(target))?;
            let is_sufficient = report.is_complete_up_to(target);
            let replaces_other = is_sufficient && is_one_cut_off && !is_contradicted;
            let is_useful = !member.is_pulled || replaces_other;
            (is_useful && is_reachable(*node)).then_some((*node, member, is_sufficient))
        });
        let (node, member, is_sufficient) = candidates
            .max_by_key(|(_, member, is_sufficient)| (member.pass.is_some(), *is_sufficient))?;
        let pass = member.pass.get_or_insert(Pass {
            after: None,
            is_sufficient,
        });
        Some((node, pass.after.clone()))
    }

    /// This replica has all that a member had in the page. `next`: the page's last key, unless it
    /// was the last page.
    pub fn page_done(&mut self, node: NodeId, next: Option<Bytes>) {
        let Some(member) = self.members.get_mut(&node) else {
            return;
        };
        let Some(pass) = member.pass.take() else {
            return;
        };
        match next {
            Some(_) => {
                member.pass = Some(Pass {
                    after: next,
                    ..pass
                })
            }
            None => {
                member.is_pulled = true;
                self.has_sufficient_pass |= pass.is_sufficient;
            }
        }
    }

    /// Where the passes can resume after a restart. A pass that has met a contradiction has to
    /// meet it again.
    pub fn positions(&self) -> Positions {
        let position = |member: &Member| match &member.pass {
            _ if member.contradicts => Position::Start,
            _ if member.is_pulled => Position::End,
            Some(Pass {
                after: Some(key), ..
            }) => Position::After(key.clone()),
            _ => Position::Start,
        };
        self.members
            .iter()
            .map(|(node, member)| (*node, position(member)))
            .collect()
    }

    /// Continues from [`FullRepair::positions`] of the same target and version of the rings.
    pub fn resume(&mut self, positions: &Positions) {
        for (node, member) in &mut self.members {
            let position = positions.get(node);
            member.is_pulled = position == Some(&Position::End);
            member.pass = position.and_then(Position::key).map(|key| Pass {
                after: Some(key),
                is_sufficient: false,
            });
        }
    }

    /// A member lacks, below its watermark, a record that this replica holds. True the first time.
    pub fn contradicted_by(&mut self, node: NodeId) -> bool {
        let member = self.members.get_mut(&node);
        !planted!(FullRepairKeepsDeleted)
            && member.is_some_and(|member| !std::mem::replace(&mut member.contradicts, true))
    }

    fn reports(&self) -> impl Iterator<Item = Report> {
        self.members.values().filter_map(|member| member.report)
    }

    fn furthest_settled(&self) -> Option<Report> {
        let held = self.reports().filter(|report| report.is_held);
        held.max_by_key(|report| report.settled)
    }

    fn rows_lost(&self) -> Epoch {
        let others = self.reports().map(|report| report.rows_lost);
        others.fold(self.own.rows_lost, Epoch::max)
    }

    fn contradictions(&self) -> usize {
        let members = self.members.values();
        members.filter(|member| member.contradicts).count()
    }

    fn is_wrong(&self) -> bool {
        2 * self.contradictions() > self.members.len()
    }

    fn is_complete(&self) -> bool {
        let has_all = self.members.values().all(|member| member.is_pulled)
            || (self.has_sufficient_pass && self.contradictions() == 0);
        self.is_running() && self.own.is_held && has_all && !self.is_wrong()
    }

    /// A target that any member has recorded is kept, however much index is lost meanwhile: so each
    /// repair ends, and raises the watermark. A new one is the last closed epoch.
    fn wanted_target(&self, situation: Situation) -> Epoch {
        let own = self.own;
        let targets = self.reports().map(|report| report.target);
        let agreed = targets.fold(own.target, Epoch::max);
        let is_too_low = agreed <= own.settled || agreed < situation.needed;
        let may_begin = situation.are_all_reachable && self.rows_lost() <= situation.closed;
        let target = match self.is_needed() && is_too_low && may_begin {
            true => situation.closed,
            false => agreed,
        };
        // Without rows, a member that has settled more can only be followed by a pass over it.
        match self.furthest_settled() {
            Some(ahead) if own.rows_lost > own.settled => target.max(ahead.settled),
            _ => target,
        }
    }
}

#[cfg(test)]
mod tests;

//! Rounds: telling the others the roots of what is not settled yet, and hearing whether theirs are
//! the same.
//!
//! A round reads this replica's own roots once and tells them to every member that has not answered
//! for them, many in one message. One comparison at a time is in flight for each member. Who had
//! nothing new to say, because it is behind or away, is asked again later each time; who had is
//! asked on at once.

use mds_protocol::verification::Verdict as Seen;
use mds_storage::store::PartitionState;
use mds_types::{Epoch, NodeId, PartitionId, TopologyVersion};

use super::{AntiEntropy, Context, Member, STEP_TIMEOUT_NS, SyncOp};
use crate::sync_io::{RootOf, SyncQuery};
use crate::wire::{Message, RootItem, RootReply, Roots, Verdict, hash_bytes, hash_of};

/// (partition, epoch) pairs that one round looks at, at most; the rest follow in the next.
const ROUND_ITEMS_MAX: usize = 2_048;

/// Pairs in one message, at most.
const MESSAGE_ITEMS_MAX: usize = 1_024;

/// Rounds are at least this far apart, nanoseconds.
const ROUND_NS_MIN: u64 = 100_000_000;

/// A member that had nothing new to say is asked again after this long, nanoseconds; after twice as
/// long each time, up to `PAUSE_NS_MAX`.
const PAUSE_NS_MIN: u64 = 200_000_000;

/// A member is asked again after this long, however often it had nothing new to say, nanoseconds.
const PAUSE_NS_MAX: u64 = 5_000_000_000;

/// A round or a comparison in flight.
pub(super) enum CompareOp {
    /// This node's own roots are being read.
    Reading,
    /// A member was told roots.
    Asked {
        member: NodeId,
        version: TopologyVersion,
        items: Vec<RootOf>,
    },
}

impl CompareOp {
    /// Whether it waits for this node.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        matches!(self, CompareOp::Asked { member, .. } if *member == node)
    }
}

impl AntiEntropy {
    /// Begins a round, if one is due and some epoch can get further.
    pub(super) fn begin_round(&mut self, cx: &mut Context<'_>) {
        if self.round.is_some() || cx.now.mono_ns < self.next_round_ns {
            return;
        }
        self.next_round_ns = cx.now.mono_ns + ROUND_NS_MIN;
        self.settle_verified(cx);
        self.note_blockers(cx);
        let asked = self.pending_items(cx);
        if asked.is_empty() {
            return;
        }
        self.skip_backlogs(cx);
        let id = self.ops.insert(SyncOp::Compare(CompareOp::Reading));
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        self.round = Some(id);
        cx.ask(id, SyncQuery::Roots(asked));
    }

    /// Whether a comparison with a member can begin now.
    fn is_free(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let is_idle = |it: &Member| !it.in_flight && it.not_before_ns <= cx.now.mono_ns;
        self.members.get(&node).is_some_and(is_idle) && cx.is_usable(node)
    }

    /// What can be compared now, oldest epochs first. Epochs that wait for an absent member are
    /// left out: they would fill every round, and keep all other partitions from settling.
    fn pending_items(&self, cx: &Context<'_>) -> Vec<(PartitionId, Epoch)> {
        let Some(ledger) = &self.ledger else {
            return Vec::new();
        };
        let members = self.members.keys().copied();
        let free: Vec<NodeId> = members.filter(|it| self.is_free(cx, *it)).collect();

        let mut items: Vec<(PartitionId, Epoch)> = Vec::new();
        for (&partition, progress) in &self.progress {
            let entry = ledger.partition(partition);
            // What is being copied is compared when it is whole: the copy brings most of what it
            // lacks. A partition without rows has no roots.
            if entry.state != PartitionState::Held || ledger.lacks_rows(partition) {
                continue;
            }
            let is_filling = self.filling.values().any(|other| *other == partition);
            if is_filling || self.catching_up.contains(&partition) {
                continue;
            }
            let can_ask =
                |node| free.binary_search(&node).is_ok() && !cx.is_deferred(partition, node);
            let pending = progress.pending(entry.settled, ledger.closed).into_iter();
            let pending = pending.filter(|epoch| progress.can_advance(*epoch, can_ask));
            items.extend(pending.map(|epoch| (partition, epoch)));
        }
        items.sort_unstable_by_key(|&(partition, epoch)| (epoch, partition));
        items.truncate(ROUND_ITEMS_MAX);
        items
    }

    /// This node's own roots have been read: tells them to every member that has to be asked.
    pub(super) fn on_own_roots(&mut self, cx: &mut Context<'_>, id: u64, roots: &[RootOf]) {
        self.ops.remove(id);
        self.round = None;
        let members: Vec<NodeId> = self.members.keys().copied().collect();
        for member in members {
            if !self.is_free(cx, member) {
                continue;
            }
            let items: Vec<RootOf> = roots
                .iter()
                .filter(|root| {
                    let progress = self.progress.get(&root.partition);
                    let key = (root.partition, root.epoch);
                    progress
                        .is_some_and(|progress| progress.has_to_ask(member, root.epoch, root.root))
                        && !self.queued.contains(&key)
                        && !cx.is_deferred(root.partition, member)
                })
                .take(MESSAGE_ITEMS_MAX)
                .copied()
                .collect();
            if !items.is_empty() {
                self.compare_with(cx, member, items);
            }
        }
        self.settle_alone(cx, roots);
    }

    pub(super) fn compare_with(
        &mut self,
        cx: &mut Context<'_>,
        member: NodeId,
        items: Vec<RootOf>,
    ) {
        let version = cx.rings.version();
        let op = CompareOp::Asked {
            member,
            version,
            items: items.clone(),
        };
        let id = self.ops.insert(SyncOp::Compare(op));
        let items = items.iter().map(|item| RootItem {
            partition: u32::from(item.partition.0),
            epoch: item.epoch.0,
            root: hash_bytes(item.root),
        });
        let message = Message::Roots(Roots {
            id,
            topology: version.0,
            items: items.collect(),
        });
        if !self.send(cx, member, &message) {
            self.ops.remove(id);
            return;
        }
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        if let Some(state) = self.members.get_mut(&member) {
            state.in_flight = true;
        }
    }

    /// A member has answered to roots.
    pub(super) fn on_roots_reply(&mut self, cx: &mut Context<'_>, id: u64, answers: &[RootReply]) {
        let Some(SyncOp::Compare(CompareOp::Asked { .. })) = self.ops.get(id) else {
            return;
        };
        let Some(SyncOp::Compare(CompareOp::Asked {
            member,
            version,
            items,
        })) = self.ops.remove(id)
        else {
            return;
        };
        let mut has_news = false;
        let mut followed = Vec::new();
        for (item, answer) in items.iter().zip(answers) {
            self.stats.comparisons += 1;
            let verdict = Verdict::try_from(answer.verdict).unwrap_or(Verdict::Unknown);
            let seen = match verdict {
                Verdict::Equal => Seen::Equal,
                Verdict::Differs => Seen::Differs,
                Verdict::NotClosed => Seen::NotClosed,
                _ => Seen::Nothing,
            };
            if let Some(progress) = self.progress.get_mut(&item.partition) {
                progress.heard(version, member, item.epoch, item.root, seen);
            }
            match verdict {
                Verdict::Equal => has_news = true,
                Verdict::Differs => {
                    has_news = true;
                    self.stats.differences += 1;
                    self.note_difference(member, item.partition, item.epoch);
                }
                Verdict::NotHere => self.note_lack(member, item.partition),
                Verdict::Ahead => {
                    if let Some(chain) = hash_of(&answer.chain) {
                        followed.push((item.partition, Epoch(answer.epoch), chain));
                    }
                }
                _ => {}
            }
        }
        self.rest_member(cx, member, has_news);
        self.follow(cx, followed);
        self.settle_verified(cx);
        self.begin_repairs(cx);
    }

    /// A comparison is over: the member is asked again at once if it had something to say, else
    /// later.
    pub(super) fn rest_member(&mut self, cx: &mut Context<'_>, member: NodeId, has_news: bool) {
        let Some(state) = self.members.get_mut(&member) else {
            return;
        };
        state.in_flight = false;
        state.pause_ns = match has_news {
            true => 0,
            false => (state.pause_ns * 2).clamp(PAUSE_NS_MIN, PAUSE_NS_MAX),
        };
        state.not_before_ns = state.not_before_ns.max(cx.now.mono_ns + state.pause_ns);
        if has_news {
            self.next_round_ns = self.next_round_ns.min(cx.now.mono_ns + ROUND_NS_MIN);
        }
    }

    /// A member has not got a partition, or not yet.
    pub(super) fn note_lack(&mut self, member: NodeId, partition: PartitionId) {
        if let Some(member) = self.members.get_mut(&member) {
            member.lacks.insert(partition);
        }
    }

    /// A member asks about these partitions. If it had said that it lacks one, it has it now, and
    /// is asked in turn without waiting for its pause to end.
    pub(super) fn note_asked(
        &mut self,
        cx: &mut Context<'_>,
        member: NodeId,
        partitions: &[PartitionId],
    ) {
        let Some(member) = self.members.get_mut(&member) else {
            return;
        };
        let lacked = member.lacks.len();
        for partition in partitions {
            member.lacks.remove(partition);
        }
        if member.lacks.len() < lacked {
            member.pause_ns = 0;
            member.not_before_ns = cx.now.mono_ns;
        }
    }

    /// A comparison, or the reading before it, came to nothing.
    pub(super) fn on_compare_failed(&mut self, cx: &mut Context<'_>, id: u64) {
        match self.ops.remove(id) {
            Some(SyncOp::Compare(CompareOp::Reading)) => self.round = None,
            Some(SyncOp::Compare(CompareOp::Asked { member, .. })) => {
                self.rest_member(cx, member, false);
            }
            _ => {}
        }
    }
}

//! Rounds that no client waits for: garbage collection, `expired` events and cleanup.
//!
//! A result gets the round's ballot as its version, and so supersedes every older record. A
//! majority of promises shows only what a majority has acknowledged. A replica that has not
//! promised may hold a newer value that `w=1` or `local` has acknowledged, and the result would
//! replace it with a tombstone, or with a copy of an older value.
//!
//! **Invariants**
//!
//! 1. Such a round writes a client's key only if all replicas have promised, or if it deletes the
//!    key with an *adjacent* ballot: one that leaves no room for a write between the record and
//!    itself. A replica whose refill waits for the round does not need its own promise.
//! 2. An adjacent ballot proposes nothing but the tombstone, so it is safe to use it twice.
//! 3. The ballots of garbage collection are *backdated*: they lie before the versions that clocks
//!    issue now. Their promises therefore reject no write that is under way, which would then need
//!    a majority. Each backdated ballot of a node is used once, also across restarts.

use bytes::Bytes;
use mds_protocol::quorum::ReplicaSet;
use mds_storage::store::PartitionState;
use mds_types::{Body, Epoch, Hlc, RingUse, StampKind, Version, planted};

use super::Context;
use super::evaluate::{Change, is_evictable, is_page};
use super::prepare::Preparing;
use super::round::Round;
use super::submission::{Queued, Sender};

/// Commands of clients may be queued behind the round, so it waits for the last replica only for
/// this fraction of their timeout.
const TIMEOUT_PARTS: u64 = 4;

/// A ballot is backdated by this fraction of the delay of garbage collection. It is then still
/// newer than the expired record.
const DELAY_PARTS: u64 = 4;

/// Why a round runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// It has a client's command.
    Clients,
    /// A client's read is stuck behind an unfinished round.
    StuckRead,
    /// It has only tasks of garbage collection or eviction.
    Maintenance,
    /// A key has expired, and its event is due.
    ExpiryEvent,
    /// A read waits for the commands that may renew its key.
    Renewals,
    /// A promise keeps the record of another replica out.
    BlockedRepair,
    /// An earlier round has left its write intent, or a promise whose room is needed.
    AbandonedRound,
}

impl Cause {
    /// The cause of a round with these commands.
    pub(super) fn of(commands: &[Queued]) -> Cause {
        let mut submissions = commands.iter().map(|queued| &queued.submission);
        if (submissions.clone()).any(|submission| submission.sender != Sender::Background) {
            Cause::Clients
        } else if submissions.all(|submission| submission.caller.is_maintenance()) {
            Cause::Maintenance
        } else {
            Cause::Renewals
        }
    }

    /// Whether invariant 1 applies. Otherwise a majority has to be enough, or clients would fail.
    pub(super) fn is_background(self) -> bool {
        !matches!(self, Cause::Clients | Cause::StuckRead)
    }

    /// Whether the round returns no value, and so may leave replicas that differ as they are.
    pub(super) fn may_leave_differences(self) -> bool {
        matches!(
            self,
            Cause::Maintenance | Cause::ExpiryEvent | Cause::Renewals
        )
    }

    /// Whether the round writes its key again even if all acceptors have the same record, which
    /// ends all earlier promises.
    pub(super) fn is_rewrite(self) -> bool {
        self == Cause::AbandonedRound
    }
}

/// Issues backdated ballots.
#[derive(Default)]
pub(super) struct Backdating {
    /// No backdated ballot of this node is greater, whichever of its processes has used it.
    last: Option<Hlc>,
}

impl Backdating {
    /// `clock` is the last timestamp of the clock, which is at least the upper bound that the
    /// previous process has synced.
    pub(super) fn begin(&mut self, clock: Hlc) {
        self.last.get_or_insert(clock);
    }

    /// A ballot for the epoch of `fresh`, which the clock has just issued above `above`.
    pub(super) fn ballot(
        &mut self,
        cx: &Context<'_>,
        fresh: Version,
        epoch: Epoch,
        above: Hlc,
    ) -> Version {
        let Some((last, slowest_ms)) = self.last.zip(cx.time.slowest_ms(cx.now)) else {
            return fresh;
        };
        let earliest = last.max(above).max(cx.view.floors.floor(epoch));
        let wanted_ms = slowest_ms.saturating_sub(cx.layers.gc.delay_ms / DELAY_PARTS);
        let physical_us = (wanted_ms * 1_000).max(earliest.physical_us() + 1);
        if physical_us >= fresh.hlc.physical_us() {
            return fresh;
        }
        let hlc = Hlc::from_physical_us(physical_us).with_kind(StampKind::BackdatedBallot);
        self.last = Some(hlc);
        Version { hlc, ..fresh }
    }
}

/// What a round does with the changes that it has computed.
pub(super) enum Clearance {
    Propose,
    /// It waits for the remaining promises until this time.
    Wait {
        until_ns: u64,
    },
    /// It prepares again with this adjacent ballot.
    UseAdjacent(Version, Epoch),
    /// It ends without writing.
    Refuse,
}

/// Whether a replica may hold a write of this key that no majority has.
fn takes_weak_writes(key: &Bytes) -> bool {
    !is_page(key) && !is_evictable(key)
}

/// Whether a round in the background could get all the promises that it needs to write this key.
pub(super) fn can_hear_all(cx: &Context<'_>, key: &Bytes) -> bool {
    let acceptors = cx.acceptors(key);
    let holders = cx.rings.possible_holders(&acceptors);
    is_evictable(key) || holders.without(cx.usable(&acceptors)).is_empty()
}

impl Preparing {
    /// Until when a round in the background waits for the last promise.
    pub(super) fn last_promise_due_ns(&self, cx: &Context<'_>) -> u64 {
        self.wait_until_ns + cx.config.timeout_ns(None) / TIMEOUT_PARTS
    }
}

impl Round {
    /// Whether invariant 3 applies. Eviction needs a new timestamp, by which the evictor sees that
    /// its own replica has merged the tombstones.
    pub(super) fn is_backdated(&self) -> bool {
        let is_collection = matches!(
            self.cause,
            Cause::Maintenance | Cause::ExpiryEvent | Cause::BlockedRepair
        );
        is_collection && !is_evictable(&self.keys[0])
    }

    /// Whether this node refills the partition, and a promise keeps a copied record out.
    ///
    /// The promise has come with the write intent of another source, and only a newer record ends
    /// it. The replica promises nothing until its refill ends, so the round must not wait for it.
    /// Nor has it any weak write of its own: all that it holds was copied.
    pub(super) fn unblocks_refill(&self, cx: &Context<'_>) -> bool {
        let is_refilling = |key: &Bytes| {
            let partition = cx.partition_of(key);
            let entry = cx.ledger.map(|ledger| ledger.partition(partition));
            entry.is_some_and(|entry| entry.state != PartitionState::Held)
                && cx.rings.holds_in(RingUse::CURRENT, partition, cx.view.me)
        };
        self.cause == Cause::BlockedRepair && is_refilling(&self.keys[0])
    }

    /// Applies invariants 1 and 2.
    pub(super) fn clearance(
        &self,
        cx: &Context<'_>,
        preparing: &Preparing,
        changes: &[Change],
    ) -> Clearance {
        if !self.cause.is_background() || planted!(BackgroundIgnoresSilent) {
            return Clearance::Propose;
        }
        let adjacent = self.adjacent_ballot(cx, preparing, changes);
        if preparing.ballot.hlc.is(StampKind::AdjacentBallot) {
            if adjacent == Some((preparing.ballot, preparing.epoch)) {
                return Clearance::Propose;
            }
            return Clearance::Refuse;
        }
        let quorum = &preparing.quorums[0];
        let mut unheard = (cx.rings.possible_holders(&self.acceptors)).without(quorum.promised());
        if self.unblocks_refill(cx) {
            unheard = unheard.without(self.acceptors.index_of(cx.view.me).into_iter().collect());
        }
        let mut keys = changes.iter().map(|change| &self.keys[change.key]);
        if unheard.is_empty() || !keys.any(takes_weak_writes) {
            return Clearance::Propose;
        }
        let until_ns = match adjacent {
            Some(_) => preparing.wait_until_ns,
            None => preparing.last_promise_due_ns(cx),
        };
        let failed: ReplicaSet = unheard.without(quorum.outstanding());
        if failed.is_empty() && cx.now.mono_ns < until_ns {
            return Clearance::Wait { until_ns };
        }
        match adjacent {
            Some((ballot, epoch)) if self.is_first_attempt() && !self.has_tried_adjacent => {
                Clearance::UseAdjacent(ballot, epoch)
            }
            _ => Clearance::Refuse,
        }
    }

    /// The adjacent ballot and its epoch, if the round only deletes one key and that epoch is open.
    ///
    /// All replicas have the same records of settled epochs, and those of later epochs lie above
    /// the floor. So the ballot follows the found record, or that floor if it is greater. A write
    /// in between has the found record's microsecond, and is concurrent with it.
    fn adjacent_ballot(
        &self,
        cx: &Context<'_>,
        preparing: &Preparing,
        changes: &[Change],
    ) -> Option<(Version, Epoch)> {
        let ([quorum], [change]) = (&preparing.quorums[..], changes) else {
            return None;
        };
        let found = quorum.found().filter(|_| change.body == Body::Tombstone)?;
        let epoch = found.epoch.max(Epoch(quorum.settled().0 + 1));
        let is_open = (epoch.0..=epoch.0 + 1).contains(&cx.view.epoch.0);
        let previous = found.version.hlc.max(cx.view.floors.floor(epoch));
        let hlc = Hlc::from_physical_us(previous.physical_us() + 1);
        let ballot = Version {
            hlc: hlc.with_kind(StampKind::AdjacentBallot),
            node: cx.view.me,
        };
        is_open.then_some((ballot, epoch))
    }
}

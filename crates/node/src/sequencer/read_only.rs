//! A read-only term: the only replica of a database serves reads although its disk is full.
//!
//! A takeover has to sync a ballot, a promise and a batch. A sole replica needs none of them to
//! read. It is the whole majority, so its last batch is chosen and its store has all earlier ones.
//!
//! **Invariants**
//!
//! 1. The term draws no timestamp and proposes no batch. It refuses every command that writes.
//! 2. It uses the highest ballot that its replica has seen, and confirms each reply like any term.
//!    A takeover by another node, as in a ring change, therefore ends it.
//! 3. It ends as soon as the clock's upper bound can be synced, and the WAL is worth another try.

use mds_storage::store::PartitionState;

use super::mailbox::Scope;
use super::overlay::Overlay;
use super::replica::Replica;
use super::term::{End, Phase, Term};

/// After a full disk has refused a promise or a batch, the next takeover is tried this much later.
const RETRY_NS: u64 = 500_000_000;

impl Term {
    /// Makes the term read-only, or ends it, if the disk requires that.
    pub(super) fn adapt_to_disk(&mut self, cx: &mut Scope<'_>, replica: &Replica) {
        let is_recent = |at_ns| cx.now.mono_ns < at_ns + RETRY_NS;
        let is_wal_full =
            replica.unlogged_ns.is_some_and(is_recent) && cx.disks.is_scarce(cx.view.me);
        let is_needed = (cx.time.is_mark_refused() || is_wal_full)
            && self.acceptors.nodes() == [cx.view.me]
            && (cx.ledger_entry()).is_some_and(|it| it.state == PartitionState::Held);
        match (&self.phase, is_needed) {
            (Phase::Starting(_), true) => self.begin_reading(cx, replica),
            (Phase::Preparing(..) | Phase::Stamping(..), true) => {
                self.end = Some(End::Successor(cx.view.me));
            }
            // Its only acceptor has refused the batch, and reads would wait behind it.
            (_, true) if self.proposed.is_some() && is_wal_full && !self.is_read_only => {
                self.end = Some(End::Successor(cx.view.me));
            }
            (Phase::Idle, false) if self.is_read_only && self.proposed.is_none() => {
                self.end = Some(End::Successor(cx.view.me));
            }
            _ => {}
        }
    }

    fn begin_reading(&mut self, cx: &mut Scope<'_>, replica: &Replica) {
        // The clock decides about expiry. The forwarders hear the reason only from a failed start.
        if let Err(error) = cx.node.time.may_stamp(cx.node.links) {
            return self.fail(error);
        }
        let Some(acceptor) = replica.current_acceptor() else {
            return;
        };
        let header = acceptor.last().header();
        let Some(sessions) = self.withheld.sessions_of(header, cx.now.mono_ns) else {
            return;
        };
        self.overlay = Overlay::new(header.id.number);
        if let Some(pending) = acceptor.pending() {
            self.overlay.push(pending.clone());
        }
        (self.head, self.sessions) = (header.clone(), sessions);
        (self.ballot, self.count.keys) = (replica.seen(), header.keys);
        (self.phase, self.is_read_only) = (Phase::Idle, true);
        self.establish(cx);
    }
}

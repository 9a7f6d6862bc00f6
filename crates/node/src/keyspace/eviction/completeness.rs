//! Whether a replica may take the size of its own store for that of a cache.
//!
//! A replica that has missed batches lacks writes and deletions, so its size can be wrong by any
//! amount. One that has been away does not even know of its gap until it gets the next batch.

use mds_protocol::sequence::Acceptor;
use mds_types::{Epoch, Hlc, planted};

/// Whether a replica with this watermark lacks records of the batches that it knows of.
///
/// The gap for the writes from before the first batch does not count. All replicas have it, and
/// keep it for as long as one of them is away.
pub(super) fn has_missed_batches(acceptor: &Acceptor, settled: Epoch) -> bool {
    let last = acceptor.last().header();
    let is_unused = last.id.number == 0 && !acceptor.is_forgotten();
    let is_common = acceptor.gap() == Some(last.legacy_epoch);
    !(acceptor.is_complete(settled) || is_unused || is_common || planted!(GapEvicts))
}

/// A replica knows whether it has a gap only once it has merged a batch that is newer than all that
/// it had when it was last out of touch. A pending batch proves nothing: it may be of a sequencer
/// that has been replaced, such as the replica's own.
#[derive(Default)]
pub(super) struct Freshness {
    /// The number of its last batch at that time.
    stale: Option<u64>,
    /// The sequencer has reached this timestamp, so older batches prove nothing.
    awaited: Option<Hlc>,
}

impl Freshness {
    /// The replica may have missed batches after its last one.
    pub(super) fn doubt(&mut self, acceptor: &Acceptor) {
        self.stale = Some(acceptor.last().id().number);
    }

    /// The replica may lack changes up to this timestamp.
    pub(super) fn doubt_until(&mut self, acceptor: &Acceptor, stamp: Hlc) {
        self.doubt(acceptor);
        if acceptor.last().header().top < stamp {
            self.awaited = self.awaited.max(Some(stamp));
        }
    }

    /// The caller has checked this state of the acceptor for a gap.
    pub(super) fn observe(&mut self, acceptor: &Acceptor) {
        if let Some(stamp) = self.awaited.take() {
            self.doubt_until(acceptor, stamp);
        }
        self.stale
            .take_if(|stale| *stale < acceptor.applied().number);
    }

    pub(super) fn is_proven(&self) -> bool {
        self.stale.is_none()
    }
}

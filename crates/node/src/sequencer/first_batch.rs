//! The first batch of a database, which may hold data of releases before 0.3.0. Those wrote it with
//! plain writes and Paxos rounds.
//!
//! Some of these may be undecided, and the promises for the first sequencer stop them. The first
//! batch rewrites all keys that have a write intent. Until the epochs of that time are verified,
//! each other key is rewritten when it is first read.
//!
//! **Invariant**: what only a minority holds never surfaces after a command has read its key.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::is_page;
use mds_protocol::sequence::Header;
use mds_types::database::client_key;
use mds_types::{Epoch, Hlc, Record, Version, planted};

use crate::wire::SequenceReply;

/// The timestamp of the first batch can be seconds ahead of the clocks, but less than this.
const STAMP_LEAD_MS_MAX: u64 = 10_000;

/// Whether a record had expired before the first batch. Some replicas may have dropped it on their
/// own, so none counts it as a key. Otherwise the count would depend on which is the sequencer.
pub(crate) fn has_expired_before(legacy_stamp: Hlc, record: &Record) -> bool {
    let by_ms = expired_before_ms(legacy_stamp);
    record.version.hlc <= legacy_stamp && record.expires_at_ms.is_some_and(|at_ms| at_ms < by_ms)
}

/// A time that had passed on all clocks at the first batch, in milliseconds since 1970.
pub(crate) fn expired_before_ms(legacy_stamp: Hlc) -> u64 {
    (legacy_stamp.physical_us() / 1_000).saturating_sub(STAMP_LEAD_MS_MAX)
}

/// What the replicas that have promised a ballot hold from before the first batch.
#[derive(Default)]
pub(crate) struct Leftovers {
    top: Hlc,
    intent_keys: BTreeSet<Bytes>,
    /// The replicas that hold nothing.
    empty: BTreeSet<usize>,
}

impl Leftovers {
    /// Takes the promise of the replica with this index.
    pub(crate) fn add(&mut self, index: usize, promise: SequenceReply) {
        self.top = self.top.max(Hlc(promise.top.unwrap_or_default().hlc));
        self.intent_keys.extend(promise.intent_keys);
        self.empty.extend(promise.is_empty.then_some(index));
    }

    /// Completes the header that precedes the first batch, for a ballot of this epoch and so many
    /// replicas. Returns the keys that the first batch has to rewrite.
    pub(crate) fn begin(
        self,
        head: &mut Header,
        (ballot, epoch): (Version, Epoch),
        replicas: usize,
    ) -> Vec<Bytes> {
        head.top = self.top.max(ballot.hlc);
        if self.empty.len() < replicas {
            // A coordinator may be one epoch ahead of this node.
            (head.legacy_epoch, head.legacy_stamp) = (Epoch(epoch.0 + 1), head.top);
        }
        planted!(IntentsNotRewritten => Vec::new(), else self.intent_keys.into_iter().collect())
    }
}

/// Whether a key that was fetched has to be rewritten. `settled`: the watermark of this replica;
/// `versions`: what a majority holds.
pub(crate) fn needs_rewrite(
    (head, settled): (&Header, Option<Epoch>),
    key: &Bytes,
    mut versions: impl Iterator<Item = Option<Version>>,
) -> bool {
    let first = versions.next().flatten();
    let is_stable =
        first.is_some_and(|it| it.hlc > head.legacy_stamp) && versions.all(|it| it == first);
    Some(head.legacy_epoch) > settled && !is_stable && !is_page(&client_key(key))
}

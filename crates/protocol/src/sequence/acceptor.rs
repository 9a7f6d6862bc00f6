//! What a replica remembers of a sequence. Each step returns the next state, which counts once the
//! caller has made it durable.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use mds_types::{DecodeError, Epoch, Hlc, TopologyVersion, Version, planted};

use super::batch::{put_format, put_version, take_format, take_u64, take_version};
use super::{Batch, BatchId, Commits};

/// The gap of a replica that does not know what it has missed, until it accepts a batch.
const UNKNOWN_GAP: Epoch = Epoch(u64::MAX);

/// The promise of a replica that has lost its state. It refuses every ballot.
const FORGOTTEN: Version = Version {
    hlc: mds_types::Hlc(u64::MAX),
    node: mds_types::NodeId(u64::MAX),
};

/// The durable state of one replica for one sequence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acceptor {
    promise: Version,
    /// The ballot under which `last` was accepted, and the version of the rings then.
    accepted: Version,
    ring: TopologyVersion,
    last: Arc<Batch>,
    /// The commits that included `last`. None while that is pending.
    commits: Option<Commits>,
    /// The last batch that was merged.
    applied: BatchId,
    /// The batches that it has missed have this epoch or an earlier one.
    gap: Epoch,
}

impl Default for Acceptor {
    fn default() -> Acceptor {
        Acceptor {
            promise: Version::default(),
            accepted: Version::default(),
            ring: TopologyVersion(0),
            last: Arc::default(),
            commits: Some(Commits::default()),
            applied: BatchId::default(),
            gap: UNKNOWN_GAP,
        }
    }
}

impl Acceptor {
    /// The state of a replica that has lost its promise and its last batch.
    pub fn forgotten() -> Acceptor {
        Acceptor {
            promise: FORGOTTEN,
            ..Acceptor::default()
        }
    }

    /// Whether it is [`Acceptor::forgotten`].
    pub fn is_forgotten(&self) -> bool {
        self.promise == FORGOTTEN
    }

    /// The state that replaces a forgotten one, once *all* other replicas have promised a ballot
    /// above the forgotten promise. It has the highest of their batches, and a gap.
    pub fn recovered<'a>(others: impl Iterator<Item = &'a Acceptor> + Clone) -> Acceptor {
        let highest = others.clone().max_by_key(|it| it.position());
        Acceptor {
            promise: others.map(|it| it.promise).max().unwrap_or_default(),
            applied: BatchId::default(),
            ..highest.cloned().unwrap_or_default().with_gap()
        }
    }

    /// Promises a ballot.
    ///
    /// # Errors
    /// The version that the ballot has to exceed.
    pub fn prepare(&self, ballot: Version) -> Result<Acceptor, Version> {
        let top = self.top();
        // The new sequencer's timestamps follow its ballot, and have to win over the last batch.
        if ballot < self.promise || ballot.hlc <= top.hlc && ballot != self.promise {
            return Err(self.promise.max(top));
        }
        Ok(Acceptor {
            promise: ballot,
            ..self.clone()
        })
    }

    /// No record of its last batch has a greater version.
    fn top(&self) -> Version {
        Version {
            hlc: self.last.header().top,
            node: self.accepted.node,
        }
    }

    /// The pending batch, if these commits include it. The caller merges its records, and then
    /// continues with [`Acceptor::applied_by`].
    pub fn committed_by(&self, commits: &Commits) -> Option<&Arc<Batch>> {
        self.pending().filter(|it| commits.include(it.id()))
    }

    /// As [`Acceptor::committed_by`], for the commits in a batch that will replace the pending one.
    pub fn committed_before(&self, next: &Batch) -> Option<&Arc<Batch>> {
        let is_of_older_ballot = self.last.id().origin != next.id().origin;
        planted!(PendingAlwaysDropped => if is_of_older_ballot {
            return None;
        });
        planted!(PendingAlwaysApplied => return self.pending());
        self.committed_by(&next.header().commits)
    }

    /// The state after the pending batch was merged.
    #[must_use]
    pub fn applied_by(&self, commits: &Commits) -> Acceptor {
        Acceptor {
            last: Arc::new(self.last.without_writes()),
            commits: Some(commits.clone()),
            applied: self.last.id(),
            ..self.clone()
        }
    }

    /// Accepts a batch in place of the pending one, which is dropped unless it was merged before.
    /// `None` if it has accepted this one already.
    ///
    /// # Errors
    /// Its promise, if the ballot is below it or the batch is older than the last.
    pub fn accept(
        &self,
        ballot: Version,
        ring: TopologyVersion,
        batch: &Arc<Batch>,
    ) -> Result<Option<Acceptor>, Version> {
        let position = (ballot, batch.id().number);
        if ballot < self.promise && !planted!(BatchPassesPromise) {
            return Err(self.promise);
        }
        if position == self.position() {
            return Ok(None);
        }
        if position < self.position() && !planted!(LateBatchReplaces) {
            return Err(self.promise);
        }
        Ok(Some(Acceptor {
            promise: ballot.max(self.promise),
            accepted: ballot,
            ring,
            last: batch.clone(),
            commits: None,
            applied: self.applied,
            gap: self.gap_after(batch),
        }))
    }

    /// Its gap once it has accepted this batch.
    fn gap_after(&self, batch: &Batch) -> Epoch {
        let header = batch.header();
        let follows = [header.previous, header.id].contains(&self.applied);
        if follows && self.gap != UNKNOWN_GAP {
            self.gap
        } else if header.legacy_epoch == Epoch(0) || follows && self.is_unused() {
            header.previous_epoch.max(header.legacy_epoch)
        } else {
            // A gap that equals the legacy epoch means that no batch is missing.
            header.previous_epoch.max(Epoch(header.legacy_epoch.0 + 1))
        }
    }

    /// Whether a replica with this watermark is in order, and would not be after accepting this
    /// batch. Missed batches of settled epochs leave no gap, since it has all their records.
    pub fn would_skip_batches(&self, batch: &Batch, settled: Epoch) -> bool {
        let header = batch.header();
        let committed = self.committed_before(batch).map(|pending| pending.id());
        header.previous.number > committed.unwrap_or(self.applied).number
            && self.is_in_order(settled)
            && self.gap_after(batch) > settled.max(header.legacy_epoch)
    }

    /// Takes a batch that another replica has merged. It is committed, so no promise keeps it out.
    /// `None` unless it follows the last merged batch, and is new.
    ///
    /// The batch replaces a pending one only if that has no higher number, and so cannot be
    /// committed any more. The ballot of the new position is not above the one under which the
    /// batch was committed, so a takeover still prefers every later batch.
    pub fn learn(&self, batch: &Arc<Batch>) -> Option<Acceptor> {
        let id = batch.id();
        let is_next = batch.header().previous == self.applied
            && id != self.last.id()
            && id.number >= self.last.id().number;
        (is_next && !self.is_forgotten()).then(|| Acceptor {
            promise: self.promise.max(id.origin),
            accepted: self.accepted.max(id.origin),
            ring: self.ring,
            last: batch.clone(),
            commits: None,
            applied: self.applied,
            gap: self.gap_after(batch),
        })
    }

    /// Whether it has never had a batch.
    pub fn is_unused(&self) -> bool {
        self.last.id().number == 0 && !self.is_forgotten()
    }

    /// Whether a replica with this watermark lacks no batch before its last one. Unlike
    /// [`Acceptor::is_complete`], it does not concern the records from before the first batch.
    pub fn is_in_order(&self, settled: Epoch) -> bool {
        self.is_unused() || self.gap <= settled.max(self.last.header().legacy_epoch)
    }

    /// The state of a replica that has lost records. Its promise and its last batch stay.
    #[must_use]
    pub fn with_gap(&self) -> Acceptor {
        Acceptor {
            gap: UNKNOWN_GAP,
            ..self.clone()
        }
    }

    /// Whether a replica with this watermark has the records of all batches up to
    /// [`Acceptor::applied`].
    pub fn is_complete(&self, settled: Epoch) -> bool {
        self.gap <= settled || planted!(GapIgnored)
    }

    /// The epoch that has to be verified before it is complete, if that is known.
    pub fn gap(&self) -> Option<Epoch> {
        Some(self.gap).filter(|gap| *gap != UNKNOWN_GAP)
    }

    /// The highest ballot that it has promised.
    pub fn promise(&self) -> Version {
        self.promise
    }

    /// The ballot and the number of its last batch. Of two batches, the higher one counts.
    pub fn position(&self) -> (Version, u64) {
        (self.accepted, self.last.id().number)
    }

    /// The version of the rings under which it accepted its last batch.
    pub fn ring(&self) -> TopologyVersion {
        self.ring
    }

    /// Its last batch: with its records only while that is pending.
    pub fn last(&self) -> &Arc<Batch> {
        &self.last
    }

    /// Its last batch, unless that is known to be committed.
    pub fn pending(&self) -> Option<&Arc<Batch>> {
        self.commits.is_none().then_some(&self.last)
    }

    /// The timestamp of the last flush that it knows to be committed.
    pub fn flushed(&self) -> Hlc {
        match self.pending() {
            Some(batch) => batch.header().flushed,
            None => self.last.header().flushed_after(),
        }
    }

    /// The commits that included its last batch.
    pub fn commits(&self) -> Option<&Commits> {
        self.commits.as_ref()
    }

    /// The last batch that it has merged.
    pub fn applied(&self) -> BatchId {
        self.applied
    }

    /// Appends the binary form of all but its last batch.
    pub fn put(&self, out: &mut impl BufMut) {
        put_format(out);
        put_version(self.promise, out);
        put_version(self.accepted, out);
        out.put_u64_le(self.ring.0);
        self.applied.put(out);
        out.put_u64_le(self.gap.0);
        if let Some(commits) = &self.commits {
            commits.put(out);
        }
    }

    /// Reads what [`Acceptor::put`] has written.
    ///
    /// # Errors
    /// If it is truncated, or of a newer format.
    pub fn decode(mut bytes: Bytes, last: Arc<Batch>) -> Result<Acceptor, DecodeError> {
        let bytes = &mut bytes;
        take_format(bytes)?;
        let mut acceptor = Acceptor {
            promise: take_version(bytes)?,
            accepted: take_version(bytes)?,
            ring: TopologyVersion(take_u64(bytes)?),
            applied: BatchId::take(bytes)?,
            gap: Epoch(take_u64(bytes)?),
            commits: None,
            last,
        };
        if bytes.has_remaining() {
            acceptor.commits = Some(Commits::take(bytes)?);
            acceptor.last = Arc::new(acceptor.last.without_writes());
        }
        Ok(acceptor)
    }

    /// As [`Acceptor::decode`], with the last batch still encoded, as a replica sends it.
    ///
    /// # Errors
    /// If either is truncated, or of a newer format.
    pub fn decode_with_batch(bytes: Bytes, last: Bytes) -> Result<Acceptor, DecodeError> {
        Acceptor::decode(bytes, Arc::new(Batch::decode(last)?))
    }
}

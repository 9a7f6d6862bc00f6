//! Multi-Paxos for one database: a sequence of batches, of which one is in flight at a time.
//!
//! The *sequencer* is the replica whose ballot a majority has promised. It runs commands in order,
//! and replicates their effects as [`Batch`]es. There is no log. An [`Acceptor`] keeps only its
//! last batch, and merges the records of that batch when it learns that the batch is committed.
//!
//! **Invariants**
//!
//! 1. A sequencer makes batch n + 1 only after batch n is committed. Before its first own batch, it
//!    commits the highest batch that its majority has accepted ([`Takeover`]).
//! 2. Only committed records are merged. Hints, read repair and anti-entropy can therefore copy
//!    them like any others.
//! 3. An acceptor in the quorum of a batch never drops that batch without merging it: every later
//!    batch tells it so ([`Commits`]). A committed batch is thus merged or pending on a majority.
//! 4. An acceptor that has missed batches [learns](Acceptor::learn) them in their order. If it
//!    accepts a later one instead, it has a *gap* until anti-entropy has verified the epochs of
//!    those batches.
//! 5. Epochs and timestamps never decrease from one batch to the next.
//! 6. Every batch names the last flush. So a majority always knows of a committed flush, and the
//!    latest flush in its answers decides which records [are deleted](is_flushed).
//! 7. A *reload* is a batch that flushes and writes. Replicas may merge a batch with the versions
//!    of any takeover, so its flush keeps its first timestamp, which none of its records is below.
//!    It follows a batch that changes no key, so no takeover can raise an older record above it.

mod acceptor;
mod batch;
#[cfg(test)]
mod tests;

use mds_types::{Collection, Epoch, Hlc, Record, Version, planted};

pub use acceptor::Acceptor;
pub use batch::{Batch, BatchId, Commits, Header};

/// How a new sequencer continues the sequence.
#[derive(Clone, PartialEq, Debug)]
pub enum Takeover {
    /// This batch is the last one, and these commits include it.
    Committed(Header, Commits),
    /// This batch may be committed or not, so the sequencer has to propose it again.
    Uncertain(Batch),
}

impl Takeover {
    /// Decides from the acceptors that have promised `ballot`, which was drawn in `epoch`.
    pub fn of(promises: &[Acceptor], ballot: Version, epoch: Epoch) -> Takeover {
        let highest = promises.iter().max_by_key(|it| it.position());
        let head = highest.map(|it| it.last().clone()).unwrap_or_default();
        let holders = promises.iter().filter(|it| it.last().id() == head.id());
        if let Some(commits) = holders.filter_map(Acceptor::commits).next() {
            // Its records are merged and gone. Proposing it without them would erase the copies
            // that are still pending.
            let bare = Batch::new(head.header().clone(), Vec::new());
            planted!(BareHeadProposed => if head.id().number > 0 {
                return Takeover::Uncertain(bare);
            });
            return Takeover::Committed(head.header().clone(), commits.clone());
        }
        let mut header = head.header().clone();
        planted!(HeadNotAdopted => {
            let commits = header.commits.with([ballot.node], header.id);
            return Takeover::Committed(header, commits);
        });
        planted!(HeadRenamed => header.id.origin = ballot);
        // Its old epoch may be closed, and verified without it.
        (header.epoch, header.top) = (header.epoch.max(epoch), ballot.hlc);
        let restamp = |record: &Record| Record {
            version: ballot,
            epoch: header.epoch,
            ..record.clone()
        };
        let writes = head.writes().iter().map(restamp).collect();
        Takeover::Uncertain(Batch::new(header, writes))
    }
}

/// Whether a flush with this timestamp has deleted a record. Pages are left to garbage collection,
/// as after any deletion.
pub fn is_flushed(record: &Record, flushed: Hlc) -> bool {
    record.version.hlc < flushed && is_key_or_index(record)
}

/// Whether a record counts as a key, which it does even after it has expired.
pub fn is_key(record: &Record) -> bool {
    record.value().is_some() && !record.is_hidden()
}

/// Whether a record is neither a tombstone nor a page.
pub fn is_key_or_index(record: &Record) -> bool {
    record.value().is_some() && record.collection() != Some(Collection::Page)
}

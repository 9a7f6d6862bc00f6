//! Which hidden entries the snapshots can still see.
//!
//! A snapshot is a sequence number: of each key it sees the newest entry below that. It reads the
//! current files, in which compaction keeps exactly those entries. So a snapshot costs the space of
//! the values that have changed since, however often their tables are rewritten.
//!
//! **Invariants**
//!
//! 1. A new snapshot is above all entries of the current version. So an entry that no snapshot sees
//!    is never seen again.
//! 2. A relocated value has a new sequence number. Its old blob file stays readable for as long as
//!    a snapshot sees the old entry instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use lsm_tree::SeqNo;

use super::blob::BlobFile;

/// The time in which an entry was the newest of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lifetime {
    pub(super) written_at: SeqNo,
    pub(super) hidden_at: SeqNo,
}

/// The sequence numbers of all snapshots, in ascending order.
#[derive(Clone, Default, Debug)]
pub(super) struct Readers(Vec<SeqNo>);

impl Readers {
    pub(super) fn add(&mut self, seqno: SeqNo) {
        self.0
            .insert(self.0.partition_point(|other| *other < seqno), seqno);
    }

    pub(super) fn remove(&mut self, seqno: SeqNo) {
        if let Ok(index) = self.0.binary_search(&seqno) {
            self.0.remove(index);
        }
    }

    /// Whether any snapshot sees an entry with this lifetime.
    pub(super) fn see(&self, lifetime: Lifetime) -> bool {
        let first_later = self.0.iter().find(|seqno| **seqno > lifetime.written_at);
        first_later.is_some_and(|seqno| *seqno <= lifetime.hidden_at)
    }

    /// No snapshot sees an entry that was hidden below this sequence number.
    pub(super) fn oldest(&self) -> SeqNo {
        self.0.first().copied().unwrap_or(SeqNo::MAX)
    }
}

/// A blob file whose live values have been copied.
pub(super) struct RelocatedFile {
    pub(super) file: Arc<BlobFile>,
    pub(super) lifetime: Lifetime,
    pub(super) copied_bytes: u64,
}

/// The snapshots of a tree, and the blob files that stay for them.
#[derive(Default)]
pub(super) struct Snapshots {
    pub(super) readers: Readers,
    pub(super) relocated: BTreeMap<u64, RelocatedFile>,
}

impl Snapshots {
    /// To be called between two steps of compaction.
    pub(super) fn release_unseen(&mut self) {
        self.relocated
            .retain(|_, file| self.readers.see(file.lifetime));
    }

    /// The size of the values that are on disk twice.
    pub(super) fn copied_bytes(&self) -> u64 {
        self.relocated.values().map(|file| file.copied_bytes).sum()
    }
}

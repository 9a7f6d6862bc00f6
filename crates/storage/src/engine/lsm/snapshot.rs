//! Reads of a [snapshot](super::visibility), and scans of the present content.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::{InternalValue, SeqNo, Slice};
use parking_lot::RecursiveRwLock;

use super::blob::BlobRef;
use super::health::Health;
use super::lookup::Wait;
use super::tree::Tree;
use super::version::{Version, entries_in};
use super::{Open, call};
use crate::engine::{EngineError, Snapshot, Visitor};

/// It does not keep the engine open.
pub(super) struct LsmSnapshot {
    seqno: SeqNo,
    open: Arc<RecursiveRwLock<Option<Open>>>,
    health: Arc<Health>,
}

impl LsmSnapshot {
    pub(super) fn take(
        open: &Arc<RecursiveRwLock<Option<Open>>>,
        health: &Arc<Health>,
    ) -> Result<LsmSnapshot, EngineError> {
        let seqno = call(open, health, |open| {
            // The lock comes first, so a step that misses this snapshot has no later version.
            let mut snapshots = open.tree.snapshots.lock();
            let seqno = open.tree.version().notes.next_seqno;
            snapshots.readers.add(seqno);
            Ok(seqno)
        })?;
        Ok(LsmSnapshot {
            seqno,
            open: Arc::clone(open),
            health: Arc::clone(health),
        })
    }
}

impl Snapshot for LsmSnapshot {
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        call(&self.open, &self.health, |open| {
            visit(&open.tree, self.seqno, from, to, visitor)
        })
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        call(&self.open, &self.health, |open| {
            let view = open.tree.view();
            let all_runs = 0..view.version.runs.len();
            view.find(key, all_runs, self.seqno, Wait::Yes)?
                .filter(|entry| !entry.is_tombstone())
                .map(|entry| value_of(entry, &view.version, &open.tree))
                .transpose()
        })
    }
}

impl Drop for LsmSnapshot {
    fn drop(&mut self) {
        if let Some(open) = &*self.open.read() {
            open.tree.snapshots.lock().readers.remove(self.seqno);
            // A continuous backup drops a snapshot each second, also on an idle node.
            if self.seqno < open.tree.version().notes.next_seqno {
                self.health.wake_compactor();
            }
        }
    }
}

/// [`Snapshot::visit`] on the entries with a sequence number below `seqno`.
pub(super) fn visit(
    tree: &Tree,
    seqno: SeqNo,
    from: &[u8],
    to: &[u8],
    visitor: Visitor<'_>,
) -> Result<bool, EngineError> {
    let version = tree.version();
    let entries = live_entries(&version, seqno, from, to, &tree.health);
    show_all(entries, |entry| value_of(entry, &version, tree), visitor)
}

/// Shows entries with their values until the visitor stops. Returns whether some are left.
pub(super) fn show_all(
    mut entries: impl Iterator<Item = Result<InternalValue, EngineError>>,
    value_of: impl Fn(InternalValue) -> Result<Bytes, EngineError>,
    visitor: Visitor<'_>,
) -> Result<bool, EngineError> {
    while let Some(entry) = entries.next().transpose()? {
        let key = entry.key.user_key.clone();
        if !visitor(&key, value_of(entry)?) {
            return Ok(entries.next().transpose()?.is_some());
        }
    }
    Ok(false)
}

/// A snapshot may see a value in a blob file that the version no longer has.
fn value_of(entry: InternalValue, version: &Version, tree: &Tree) -> Result<Bytes, EngineError> {
    if let Some(place) = BlobRef::of(&entry)? {
        let relocated = tree
            .snapshots
            .lock()
            .relocated
            .get(&place.file)
            .map(|kept| Arc::clone(&kept.file));
        if let Some(file) = relocated {
            return file.read(&entry.key.user_key, place, Wait::Yes);
        }
    }
    version.value_of(entry, Wait::Yes)
}

/// For each key with `from <= key < to`, its newest entry below `seqno`, unless that is a removal.
/// It reads no blob file.
pub(super) fn live_entries<'a>(
    version: &'a Version,
    seqno: SeqNo,
    from: &[u8],
    to: &[u8],
    health: &'a Health,
) -> impl Iterator<Item = Result<InternalValue, EngineError>> {
    let runs = if from < to { &version.runs[..] } else { &[] };
    let entries = entries_in(runs, from.into(), Bound::Excluded(to.into()), health);
    live_of(entries, seqno, from, to, health)
}

/// As [`live_entries`], of all entries in that range.
pub(super) fn live_of(
    entries: impl Iterator<Item = Result<InternalValue, EngineError>>,
    seqno: SeqNo,
    from: &[u8],
    to: &[u8],
    health: &Health,
) -> impl Iterator<Item = Result<InternalValue, EngineError>> {
    let mut last_key: Option<Slice> = None;
    let mut if_live = move |entry: InternalValue| {
        let key = &entry.key.user_key;
        // A key out of order would move the caller's cursor back, again and again.
        if !(last_key.as_deref().unwrap_or(from)..to).contains(&&key[..]) {
            return Err(health.note_misplaced_blocks("a table has keys out of order".to_owned()));
        }
        if entry.key.seqno >= seqno {
            return Ok(None);
        }
        let is_hidden = last_key.replace(key.clone()).as_ref() == Some(key);
        Ok((!is_hidden && !entry.is_tombstone()).then_some(entry))
    };
    entries.filter_map(move |entry| entry.and_then(&mut if_live).transpose())
}

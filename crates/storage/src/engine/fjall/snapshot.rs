//! Scans of a version, and snapshots, which keep a version beyond a call.

use std::collections::HashMap;
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::{InternalValue, Slice};
use parking_lot::RwLock;

use super::health::Health;
use super::lookup::Wait;
use super::version::{Version, entries_in};
use super::{Open, call};
use crate::engine::{EngineError, Snapshot, Visitor};

/// The versions of all snapshots. The engine owns them, so that closing it closes their files.
#[derive(Default)]
pub(super) struct Snapshots {
    versions: HashMap<u64, Arc<Version>>,
    last_number: u64,
}

/// It does not keep the engine open.
pub(super) struct FjallSnapshot {
    number: u64,
    open: Arc<RwLock<Option<Open>>>,
    health: Arc<Health>,
}

impl FjallSnapshot {
    pub(super) fn take(
        open: &Arc<RwLock<Option<Open>>>,
        health: &Arc<Health>,
    ) -> Result<FjallSnapshot, EngineError> {
        let number = call(open, health, |open| {
            let mut snapshots = open.snapshots.lock();
            snapshots.last_number += 1;
            let number = snapshots.last_number;
            snapshots.versions.insert(number, open.tree.version());
            Ok(number)
        })?;
        Ok(FjallSnapshot {
            number,
            open: Arc::clone(open),
            health: Arc::clone(health),
        })
    }
}

impl Snapshot for FjallSnapshot {
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        call(&self.open, &self.health, |open| {
            let version = open.snapshots.lock().versions.get(&self.number).cloned();
            let version = version.ok_or_else(EngineError::closed)?;
            visit(&version, from, to, &self.health, visitor)
        })
    }
}

impl Drop for FjallSnapshot {
    fn drop(&mut self) {
        if let Some(open) = &*self.open.read_recursive() {
            open.snapshots.lock().versions.remove(&self.number);
            // A continuous backup drops a snapshot each second, also on an idle node.
            if open.tree.replaced_bytes() > 0 {
                self.health.wake_compactor();
            }
        }
    }
}

/// [`Snapshot::visit`] on a version.
pub(super) fn visit(
    version: &Version,
    from: &[u8],
    to: &[u8],
    health: &Health,
    visitor: Visitor<'_>,
) -> Result<bool, EngineError> {
    let mut entries = live_entries(version, from, to, health);
    while let Some(entry) = entries.next().transpose()? {
        let key = entry.key.user_key.clone();
        if !visitor(&key, version.value_of(entry, Wait::Yes)?) {
            return Ok(entries.next().transpose()?.is_some());
        }
    }
    Ok(false)
}

/// The entries with `from <= key < to` that are neither hidden nor removals. It reads no blob file.
pub(super) fn live_entries(
    version: &Version,
    from: &[u8],
    to: &[u8],
    health: &Health,
) -> impl Iterator<Item = Result<InternalValue, EngineError>> {
    let runs = if from < to { &version.runs[..] } else { &[] };
    let mut last_key: Option<Slice> = None;
    let mut if_live = move |entry: InternalValue| {
        let key = &entry.key.user_key;
        // A key out of order would move the caller's cursor back, again and again.
        if !(last_key.as_deref().unwrap_or(from)..to).contains(&&key[..]) {
            return Err(health.note_misplaced_blocks("a table has keys out of order".to_owned()));
        }
        let is_hidden = last_key.replace(key.clone()).as_ref() == Some(key);
        Ok((!is_hidden && !entry.is_tombstone()).then_some(entry))
    };
    entries_in(runs, from.into(), Bound::Excluded(to.into()), health)
        .filter_map(move |entry| entry.and_then(&mut if_live).transpose())
}

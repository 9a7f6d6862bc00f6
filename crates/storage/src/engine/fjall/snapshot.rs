//! Snapshots that outlast a call.
//!
//! fjall keeps every file that compaction replaces while a snapshot exists. A [purge](super::purge)
//! would therefore free nothing, and waits until the last snapshot is dropped.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fjall::{Keyspace, Readable, Slice};
use parking_lot::RwLock;

use super::super::{EngineError, Snapshot, Visitor};
use super::{Health, Open, call, value_bytes};

/// It does not keep the database open.
pub(super) struct FjallSnapshot {
    /// `None` only while it is dropped.
    instant: Option<fjall::Snapshot>,
    open: Arc<RwLock<Option<Open>>>,
    health: Arc<Health>,
}

impl FjallSnapshot {
    pub(super) fn take(
        open: &Arc<RwLock<Option<Open>>>,
        health: &Arc<Health>,
    ) -> Result<FjallSnapshot, EngineError> {
        let instant = call(open, health, |open| Ok(open.db.snapshot()))?;
        health.snapshots.fetch_add(1, Ordering::SeqCst);
        Ok(FjallSnapshot {
            instant: Some(instant),
            open: Arc::clone(open),
            health: Arc::clone(health),
        })
    }
}

impl Snapshot for FjallSnapshot {
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        let instant = self.instant.as_ref().ok_or_else(EngineError::closed)?;
        call(&self.open, &self.health, |open| {
            visit(instant, &open.records, (from, to), &self.health, visitor)
        })
    }
}

impl Drop for FjallSnapshot {
    fn drop(&mut self) {
        // Before the compactor looks for the files that no snapshot needs.
        self.instant = None;
        self.health.has_released.store(true, Ordering::SeqCst);
        self.health.snapshots.fetch_sub(1, Ordering::SeqCst);
        self.health.wake_compactor();
    }
}

/// [`Snapshot::visit`] on one of fjall's snapshots.
pub(super) fn visit(
    instant: &fjall::Snapshot,
    records: &Keyspace,
    (from, to): (&[u8], &[u8]),
    health: &Health,
    visitor: Visitor<'_>,
) -> Result<bool, EngineError> {
    if from >= to {
        return Ok(false);
    }
    let mut order = KeyOrder::within(from..to);
    let mut pairs = instant.range(records, from..to);
    while let Some(pair) = pairs.next() {
        let (key, value) = pair.into_inner()?;
        if visitor(order.check(key, health)?, value_bytes(value)) {
            continue;
        }
        // Of the next pair only the key is read, not a value stored apart.
        return match pairs.next() {
            Some(pair) => Ok(pair.key().map(|_| true)?),
            None => Ok(false),
        };
    }
    Ok(false)
}

/// Checks that the keys of a scan ascend within its range. A key out of order would move the
/// caller's cursor back, again and again.
pub(super) struct KeyOrder<'a> {
    range: Range<&'a [u8]>,
    last: Option<Slice>,
}

impl<'a> KeyOrder<'a> {
    pub(super) fn within(range: Range<&'a [u8]>) -> KeyOrder<'a> {
        KeyOrder { range, last: None }
    }

    /// Returns the key if it can be the next.
    pub(super) fn check(&mut self, key: Slice, health: &Health) -> Result<&[u8], EngineError> {
        let least = self.last.as_deref().unwrap_or(self.range.start);
        if !(least..self.range.end).contains(&&*key) {
            return Err(health.note_misplaced_blocks("a table has keys out of order".to_owned()));
        }
        Ok(self.last.insert(key))
    }
}

//! The keys whose writes a live import has not replayed, and has to [read again](crate::reread).
//!
//! **Invariants**
//!
//! 1. A key that is not stale equals the source's key at the offset of the last command. A command
//!    on a stale key is not replayed either, and makes all its keys stale, unless it deletes them.
//! 2. Replaying the stream from [`StaleKeys::resume_point`] finds all stale keys again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::{Args, integer, lookup};

use super::Importer;
use super::replay::option;
use crate::error::refuse;
use crate::redis::Dump;
use crate::{Checkpoint, Result, rdb};

/// The memory of all stale keys, and that of each beside its name.
const BYTES_MAX: usize = 512 * 1024 * 1024;
const ENTRY_BYTES: usize = 200;

/// A database of the source, and a key in it.
pub(crate) type SourceKey = (u64, Bytes);

#[derive(Clone, Copy)]
struct Staleness {
    /// The start of the transaction with the partial write that has caused it.
    since: Checkpoint,
    /// The offset behind the last command on the key.
    changed_at: u64,
}

/// By default no key becomes stale, and partial writes are replayed.
#[derive(Default)]
pub(crate) struct StaleKeys {
    /// A partial write up to this offset makes its document stale.
    pub(crate) deferred_until: u64,
    /// The start of the transaction that is being replayed.
    pub(crate) transaction: Checkpoint,
    keys: BTreeMap<SourceKey, Staleness>,
    by_age: BTreeSet<(Checkpoint, SourceKey)>,
    bytes: usize,
    /// The offset behind the last flush of any database.
    flushed_at: u64,
}

impl StaleKeys {
    pub(crate) fn oldest_first(&self) -> impl ExactSizeIterator<Item = &SourceKey> {
        self.by_age.iter().map(|(_, key)| key)
    }

    /// `None` if no key is stale.
    pub(crate) fn resume_point(&self) -> Option<Checkpoint> {
        self.by_age.first().map(|(since, _)| *since)
    }

    /// Whether a key is stale, and no command behind this offset has changed it.
    pub(crate) fn is_unchanged_since(&self, key: &SourceKey, offset: u64) -> bool {
        self.flushed_at <= offset
            && self
                .keys
                .get(key)
                .is_some_and(|stale| stale.changed_at <= offset)
    }

    fn remove(&mut self, key: SourceKey) {
        if let Some(stale) = self.keys.remove(&key) {
            self.bytes -= ENTRY_BYTES + key.1.len();
            self.by_age.remove(&(stale.since, key));
        }
    }

    fn insert(&mut self, key: SourceKey, stale: Staleness) -> Result<()> {
        self.remove(key.clone());
        self.bytes += ENTRY_BYTES + key.1.len();
        self.by_age.insert((stale.since, key.clone()));
        self.keys.insert(key, stale);
        if self.bytes > BYTES_MAX {
            return refuse(format!(
                "{} changed JSON documents wait to be read from the source: use --start-over when \
                 it has fewer writes",
                self.keys.len()
            ));
        }
        Ok(())
    }
}

/// Whether a command changes a document, other than by setting or deleting all of it.
fn is_partial_write(name: &[u8], words: &[Bytes]) -> bool {
    let is_root = |path: &Bytes| path == "$" || path == ".";
    match (name, words) {
        (b"JSON.DEL" | b"JSON.FORGET", [_, _]) => false,
        (b"JSON.DEL" | b"JSON.FORGET", [_, _, path])
        | (b"JSON.SET", [_, _, path, _] | [_, _, path, _, _]) => !is_root(path),
        (b"JSON.MSET", [_, triples @ ..]) => {
            let mut seen = BTreeSet::new();
            let (triples, _) = triples.as_chunks();
            triples
                .iter()
                .any(|[key, path, _]| !is_root(path) || !seen.insert(key))
        }
        _ => name.starts_with(b"JSON."),
    }
}

/// The keys that a command reads or writes.
fn keys_of(database: u64, name: &[u8], words: &[Bytes]) -> Vec<SourceKey> {
    let key = |database, at| (database, Bytes::copy_from_slice(words.arg(at)));
    let database_at = |at| integer(words.arg(at)).map_or(database, i64::cast_unsigned);
    match name {
        b"MOVE" => vec![key(database, 1), key(database_at(2), 1)],
        b"COPY" if let Some(at) = option(words, "DB") => {
            vec![key(database, 1), key(database_at(at + 1), 2)]
        }
        _ if let Some(row) = lookup(words) => {
            row.keys.of(words).map(|at| key(database, at)).collect()
        }
        _ if name.starts_with(b"JSON.") || name == b"RESTORE-ASKING" => vec![key(database, 1)],
        _ => Vec::new(),
    }
}

impl Importer<'_> {
    /// Returns true if the keys of a command become stale, so that it must not be replayed.
    pub(super) fn defer(&mut self, name: &[u8], words: &[Bytes]) -> Result<bool> {
        let stale = &mut self.stale;
        let is_deferred = self.number <= stale.deferred_until && is_partial_write(name, words);
        if !is_deferred && stale.keys.is_empty() {
            return Ok(false);
        }
        let keys = keys_of(self.database, name, words);
        match name {
            b"DEL" | b"UNLINK" => keys.iter().for_each(|key| stale.remove(key.clone())),
            b"FLUSHALL" | b"FLUSHDB" => stale.flushed_at = self.number,
            _ => {}
        }
        let inherited = keys
            .iter()
            .filter_map(|key| Some(stale.keys.get(key)?.since));
        let Some(since) = inherited.min().or(is_deferred.then_some(stale.transaction)) else {
            return Ok(false);
        };
        let changed_at = self.number;
        for key in keys {
            if self.place(key.0, &key.1)?.is_some() {
                self.stale.insert(key, Staleness { since, changed_at })?;
            }
        }
        Ok(true)
    }

    /// Replaces a stale key with its value at the offset of the last command.
    pub(crate) fn refresh(&mut self, key: SourceKey, dump: Option<Dump>) -> Result<()> {
        let (database, name) = &key;
        if let Some(keyspace) = self.place(*database, name)? {
            self.push(keyspace, name, vec!["DEL".into(), name.clone()])?;
        }
        if let Some(dump) = dump {
            rdb::read_dump(&dump.payload, key.clone(), dump.expires_at_ms, self)?;
        }
        self.stale.remove(key);
        Ok(())
    }
}

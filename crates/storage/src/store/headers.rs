//! Reads the headers of the engine's records, for [listings](super::listing).
//!
//! It asks the engine only for the heads of values. The pages of a long collection are one range of
//! keys, so it reads the first of them and seeks past the others.
//!
//! **Invariant**: it passes over a key only behind a page of the same tree. The name of a tree has
//! a timestamp and a node's ID, so no client chooses such a key by chance.

use bytes::Bytes;
use mds_types::database::client_name;
use mds_types::{Collection, PartitionId, Record};

use super::skips::RECORD_COST;
use super::{StoreError, StoreReader};
use crate::engine::Head;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, behind_prefix, engine_key};
use crate::stored;

/// The key of a page, without the prefix of its database: that of its tree, and then its number.
const TREE_NAME_BYTES: usize = 26;
const PAGE_NUMBER_BYTES: usize = 8;

/// What a seek costs, in bytes that could be read instead.
const SEEK_COST: usize = 4 * 1024;

/// A record of the engine.
pub(super) struct Visited<'a> {
    pub(super) key: &'a [u8],
    /// The record with an empty key and value.
    pub(super) record: Record,
    /// The approximate cost of reading it, in bytes.
    pub(super) cost: usize,
    /// If it is a page, the smallest key after its tree. The visit goes on there.
    pub(super) tree_end: Option<Bytes>,
}

impl Visited<'_> {
    /// See [`Record::header`].
    pub(super) fn into_header(self) -> Record {
        Record {
            key: Bytes::copy_from_slice(self.key),
            ..self.record
        }
    }
}

fn tree_end(key: &[u8], record: &Record) -> Option<Bytes> {
    let is_in_tree = record.collection() == Some(Collection::Page)
        && client_name(key).len() == TREE_NAME_BYTES + PAGE_NUMBER_BYTES;
    is_in_tree.then(|| behind_prefix(&key[..key.len() - PAGE_NUMBER_BYTES]))?
}

fn without_prefix(engine_key: &[u8]) -> &[u8] {
    let key = engine_key.get(ENGINE_KEY_PREFIX_BYTES..);
    key.unwrap_or_default()
}

impl StoreReader {
    /// Shows the records in a range of engine keys, until `visitor` returns false.
    pub(super) fn visit_headers(
        &self,
        partition: PartitionId,
        (from, to): (Bytes, &[u8]),
        mut visitor: impl FnMut(Visited<'_>) -> bool,
    ) -> Result<(), StoreError> {
        let mut next = Some(from);
        while let Some(from) = next.take().filter(|from| **from < *to) {
            let mut failure = None;
            let mut visit = |key: &[u8], head: Head<'_>| {
                let key = without_prefix(key);
                let record = match stored::header_in(key, head) {
                    Ok(Some(record)) => record,
                    other => {
                        failure = Some(self.shared.damaged_record(key, other.err()));
                        return false;
                    }
                };
                let tree_end = tree_end(key, &record);
                let seek =
                    (tree_end.as_ref()).map(|end| engine_key(partition, Keyspace::Eventual, end));
                let cost = RECORD_COST + head.bytes.len() + seek.as_ref().map_or(0, |_| SEEK_COST);
                let goes_on = visitor(Visited {
                    key,
                    record,
                    cost,
                    tree_end,
                });
                next = seek.filter(|_| goes_on);
                goes_on && next.is_none()
            };
            let engine = self.shared.readable_engine()?;
            let visited = engine.visit_heads((&from, to), &mut visit);
            self.shared.noting_damage(Some(partition), visited)?;
            failure.map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}

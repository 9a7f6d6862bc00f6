//! Visits the first bytes of values, without reading those that lie in blob files.
//!
//! The [reference](super::blob) to such a value ends with a copy of its head. Releases up to 0.6.0
//! wrote no copy. Such a value is read once, and its head is then kept in memory.
//!
//! **Invariant**: a checksum has covered every head: that of its block, or that of its value.

use std::collections::HashMap;

use lsm_tree::SeqNo;
use mds_types::prefetch::prefetch_behind;

use super::blob::BlobRef;
use super::lookup::Wait;
use super::snapshot::live_entries;
use super::tree::Tree;
use super::version::Version;
use crate::engine::{EngineError, HEAD_BYTES, Head, HeadVisitor};

/// The heads may take one part in this many of the block cache's size, in addition to it.
const CACHE_SHARE: u64 = 8;

/// The approximate memory of a head.
const ENTRY_BYTES: u64 = 128;

/// The heads of values whose references have none. A full cache admits no more, because each
/// listing would replace what the next one needs first.
pub(super) struct HeadCache {
    /// A place never gets another value.
    heads: HashMap<BlobRef, [u8; HEAD_BYTES]>,
    heads_max: usize,
    /// The number of the last version for which the heads of deleted files were dropped.
    pruned_at: u64,
}

impl HeadCache {
    pub(super) fn beside_cache_of(cache_bytes: u64) -> HeadCache {
        HeadCache {
            heads: HashMap::new(),
            heads_max: (cache_bytes / CACHE_SHARE / ENTRY_BYTES) as usize,
            pruned_at: 0,
        }
    }

    fn insert(&mut self, place: BlobRef, value: &[u8], version: &Version) {
        if self.heads.len() >= self.heads_max && self.pruned_at < version.number {
            self.pruned_at = version.number;
            (self.heads).retain(|place, _| version.blob_files.contains_key(&place.file));
        }
        if self.heads.len() < self.heads_max {
            (self.heads).extend(value.first_chunk().map(|head| (place, *head)));
        }
    }
}

/// See [`Engine::visit_heads`](crate::engine::Engine::visit_heads).
pub(super) fn visit(
    tree: &Tree,
    (from, to): (&[u8], &[u8]),
    visitor: HeadVisitor<'_>,
) -> Result<(), EngineError> {
    let version = tree.version();
    let cached = |place| tree.heads.lock().heads.get(&place).copied();
    for entry in live_entries(&version, SeqNo::MAX, from, to, &tree.health) {
        let entry = entry?;
        // The next entries of its block.
        prefetch_behind(&entry.value);
        let key = &entry.key.user_key[..];
        let goes_on = match BlobRef::of(&entry)? {
            None => visitor(key, Head::of(&entry.value)),
            Some(place) if let Some(copy) = BlobRef::head_in(&entry.value) => {
                visitor(key, place.head(copy))
            }
            Some(place) if let Some(copy) = cached(place) => visitor(key, place.head(&copy)),
            Some(place) => {
                let value = version.read_blob(key, place, Wait::Yes)?;
                tree.heads.lock().insert(place, &value, &version);
                visitor(key, Head::of(&value))
            }
        };
        if !goes_on {
            break;
        }
    }
    Ok(())
}

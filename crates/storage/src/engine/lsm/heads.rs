//! Visits the first bytes of values, without reading those that lie in blob files.
//!
//! The [reference](super::blob) to such a value ends with a copy of its head, which the checksum of
//! the table's block covers. Releases up to 0.6.0 wrote no copy, so the head is then read from the
//! blob file. The checksum there covers only the whole value. If the caller doubts such a head, the
//! whole value is read and verified.

use lsm_tree::SeqNo;

use super::blob::BlobRef;
use super::lookup::Wait;
use super::snapshot::live_entries;
use super::tree::Tree;
use crate::engine::{EngineError, HEAD_BYTES, Head, HeadCheck, HeadVisitor};

/// See [`Engine::visit_heads`](crate::engine::Engine::visit_heads).
pub(super) fn visit(
    tree: &Tree,
    (from, to): (&[u8], &[u8]),
    is_plausible: HeadCheck,
    visitor: HeadVisitor<'_>,
) -> Result<(), EngineError> {
    let version = tree.version();
    for entry in live_entries(&version, SeqNo::MAX, from, to, &tree.health) {
        let entry = entry?;
        let key = &entry.key.user_key[..];
        let read;
        let head = match BlobRef::of(&entry)? {
            None => Head::of(&entry.value),
            Some(place) if let Some(copy) = BlobRef::head_in(&entry.value) => place.head(copy),
            Some(place) => {
                let file = version.blob_file(place)?;
                let start = file.read_start(key, place, HEAD_BYTES + key.len())?;
                read = match start.filter(|start| is_plausible(key, place.head(start))) {
                    Some(start) => start,
                    None => file.read(key, place, Wait::Yes)?,
                };
                place.head(&read)
            }
        };
        if !visitor(key, head) {
            break;
        }
    }
    Ok(())
}

//! The size limits of one command, script or transaction in a database.
//!
//! **Invariant**: a command, a batch and a reply each fit into a message that all members accept.

use mds_types::limits::COMMAND_BYTES_MAX;

const MIB: usize = 1024 * 1024;

/// A command counts towards `pending_bytes_max` with at most this, which is half of the default.
/// So the longest command is admitted, and leaves room for others.
pub(super) const COUNTED_BYTES_MAX: usize = 128 * MIB;

/// The longest reply. Libraries ask for thousands of large documents in one query.
pub(super) const REPLY_BYTES_MAX: usize = 2048 * MIB;
const _: () = assert!(REPLY_BYTES_MAX < crate::wire::MESSAGE_BYTES_MAX);

/// The free memory that a finished reply needs. On its way to another node it is copied twice, and
/// the node's reserve may not hold the second copy of the longest ones.
pub(super) fn memory_to_send(reply_bytes: usize) -> usize {
    if reply_bytes > COMMAND_BYTES_MAX {
        2 * reply_bytes
    } else {
        reply_bytes
    }
}

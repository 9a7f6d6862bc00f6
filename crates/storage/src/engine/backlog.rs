//! The space that an engine has still to free, and the work that it has still to do.

/// Estimates for metrics and health. An engine that cannot tell leaves them at zero.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Backlog {
    /// Bytes of overwritten and deleted values in the current files.
    pub garbage_bytes: u64,
    /// Bytes of overwritten and deleted values that stay on disk for a snapshot.
    pub snapshot_bytes: u64,
    /// The compaction debt: bytes that have to be merged or moved before compaction can rest.
    pub debt_bytes: u64,
    /// Bytes of files that the [conversion](super::Engine::convert) has still to rewrite.
    pub unconverted_bytes: u64,
    /// Whether compaction cannot go on, for lack of space or because of a damaged file.
    pub is_stalled: bool,
}

//! What a continuous backup and the health checks agree on.

/// A follower's error begins like this if its deltas are stored, but its bases or merges keep
/// failing. Any other error shows as lag if it lasts.
pub const UPKEEP_FAILS: &str = "only its deltas are stored";

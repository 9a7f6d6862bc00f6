//! **On sound disks a scrub finds nothing** to bring back, to rebuild or to report, whatever else
//! goes on. That is what its proof says.

use mds_node::ScrubStats;

const SOUND: &str = "a scrub of undamaged disks finds nothing";

/// What a node's scrubs have found that they must not have found.
pub(crate) fn check(
    node: usize,
    stats: &ScrubStats,
    is_loss_planted: bool,
) -> Option<(&'static str, String)> {
    let brought_back = stats.restored + stats.rebuilt;
    let found = stats.unfound + stats.unmatched + stats.damaged;
    // What comes back to where nothing was counts as a new row, beside the one that is still there:
    // its epoch's hashes are rebuilt then.
    let is_explained = brought_back.max(stats.hashes_rebuilt) <= u64::from(is_loss_planted);
    let is_sound = found == 0 && is_explained;
    (!is_sound).then(|| (SOUND, format!("node {}: {stats:?}", node + 1)))
}

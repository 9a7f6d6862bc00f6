//! The pairs of features that no run has together, each with its reason.

use super::Feature::{self, *};

/// A feature, the features that it excludes, and why. Each reason follows from the product, or from
/// what the oracle can know.
const EXCLUSIONS: &[(Feature, &[Feature], &str)] = &[
    (
        OneNode,
        &[FewReplicas, ManyNodes, Regions],
        "these clusters begin with several nodes",
    ),
    (
        OneNode,
        &[WeakQuorums],
        "with one replica, every quorum is all replicas",
    ),
    (
        OneNode,
        &[Damage, Rollback, LostDisk],
        "the only copy is lost, and the remedy is a new cluster from a backup",
    ),
    (
        FewReplicas,
        &[LostDisk],
        "the directory may hold the only copy, or a vote that Raft cannot do without",
    ),
    (
        Damage,
        &[LostDisk],
        "two lost copies may be all that an acknowledged write had",
    ),
    (
        Rollback,
        &[Damage, LostDisk],
        "two lost copies may be all that an acknowledged write had",
    ),
    (
        AutoRing,
        &[Damage, Rollback],
        "a node that is removed for being away and a damaged one may be all that an acknowledged \
         write had",
    ),
];

/// Why no run has both features, if that is so.
pub fn exclusion(one: Feature, other: Feature) -> Option<&'static str> {
    EXCLUSIONS.iter().find_map(|&(first, others, reason)| {
        let is_listed = |left, right| first == left && others.contains(&right);
        (is_listed(one, other) || is_listed(other, one)).then_some(reason)
    })
}

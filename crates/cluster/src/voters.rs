//! The choice of Raft's voters, as pure functions.

use std::collections::BTreeMap;

use mds_types::NodeId;
use mds_types::limits::VOTERS_MAX;

/// The number of voters for this many members. It is odd, because one more voter adds a way to lose
/// the quorum and tolerates no further failure.
pub(crate) fn voters_wanted(members: usize) -> usize {
    match members.min(VOTERS_MAX) {
        0 => 0,
        n if n % 2 == 0 => n - 1,
        n => n,
    }
}

/// Chooses `count` candidates so that the zones share the voters as evenly as possible. Ties go to
/// the smallest ID. `taken` are the zones of the present voters.
pub(crate) fn choose_voters(
    taken: &[&str],
    candidates: &[(NodeId, &str)],
    count: usize,
) -> Vec<NodeId> {
    let mut in_zone: BTreeMap<&str, usize> = BTreeMap::new();
    for zone in taken {
        *in_zone.entry(zone).or_default() += 1;
    }
    let mut rest = candidates.to_vec();
    let mut chosen = Vec::new();
    while chosen.len() < count {
        let best = rest
            .iter()
            .enumerate()
            .min_by_key(|(_, (node, zone))| (in_zone.get(zone).copied().unwrap_or(0), *node));
        let Some((index, _)) = best else { break };
        let (node, zone) = rest.swap_remove(index);
        *in_zone.entry(zone).or_default() += 1;
        chosen.push(node);
    }
    chosen.sort_unstable();
    chosen
}

/// The first voters, sorted. The founder is one of them, because Raft takes its first configuration
/// only from a voter.
pub(crate) fn first_voters(founder: NodeId, members: &[(NodeId, &str)]) -> Vec<NodeId> {
    let (own, others): (Vec<_>, Vec<_>) = members.iter().partition(|(node, _)| *node == founder);
    let zones: Vec<&str> = own.iter().map(|(_, zone)| *zone).collect();
    let missing = voters_wanted(members.len()).saturating_sub(own.len());
    let mut voters = choose_voters(&zones, &others, missing);
    voters.extend(own.iter().map(|(node, _)| *node));
    voters.sort_unstable();
    voters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_odd_and_at_most_five() {
        let wanted: Vec<usize> = (0..9).map(voters_wanted).collect();
        assert_eq!(wanted, [0, 1, 1, 3, 3, 5, 5, 5, 5]);
    }

    #[test]
    fn voters_spread_over_zones() {
        let candidates: Vec<(NodeId, &str)> =
            [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c"), (6, "c")]
                .map(|(node, zone)| (NodeId(node), zone))
                .to_vec();
        assert_eq!(choose_voters(&[], &candidates, 3), [1, 4, 5].map(NodeId));
        assert_eq!(
            choose_voters(&[], &candidates, 5),
            [1, 2, 4, 5, 6].map(NodeId)
        );
        assert_eq!(choose_voters(&["b", "c", "c"], &candidates, 1), [NodeId(1)]);
        assert_eq!(choose_voters(&[], &candidates, 9).len(), 6);
    }
}

//! The choice of Raft's voters, as pure functions.
//!
//! The regions share the voters evenly. A vote that is left over goes to the region with the most
//! replicas, and among equals to the first by name. So node IDs never decide where the majority is.
//! The zones of a region share its voters evenly too.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use mds_types::limits::VOTERS_MAX;
use mds_types::{MemberInfo, NodeId, Regions, Rings, planted};

/// The number of voters for this many members. It is odd, because one more voter adds a way to lose
/// the quorum and tolerates no further failure.
pub(crate) fn voters_wanted(members: usize) -> usize {
    match members.min(VOTERS_MAX) {
        0 => 0,
        n if n % 2 == 0 => n - 1,
        n => n,
    }
}

/// A member's region and zone.
pub(crate) type Site<'a> = (&'a str, &'a str);

/// The site of a node by its own settings.
pub(crate) fn site_of(info: &MemberInfo) -> Site<'_> {
    site_in(&info.region, info)
}

/// The site of a member. Its region is the ring's, if that has one for it.
pub(crate) fn site_on<'a>(rings: &'a Rings, node: NodeId, info: &'a MemberInfo) -> Site<'a> {
    site_in(rings.region_of(node).unwrap_or(&info.region), info)
}

fn site_in<'a>(region: &'a str, info: &'a MemberInfo) -> Site<'a> {
    (planted!(VotersIgnoreRegions => "", else region), &info.zone)
}

/// The region that has to have a majority of the voters, among members in these regions: the
/// primary one of two. With a third region, Raft should rather survive the loss of any one.
pub fn majority_region<'a>(regions: &'a Regions, of_members: &[&str]) -> Option<&'a str> {
    let primary = regions.primary()?;
    let members_there = of_members.iter().filter(|name| **name == primary).count();
    let is_one_of_two = BTreeSet::from_iter(of_members).len() == 2;
    (is_one_of_two && members_there >= 2).then_some(primary)
}

/// Whether so many voters can be spread over these members without a majority in one zone.
fn survives_any_zone(members: &[Site<'_>], voters: usize) -> bool {
    let count = |site: &Site<'_>| members.iter().filter(|other| *other == site).count();
    let zones = BTreeSet::from_iter(members).into_iter();
    zones.map(|site| count(site).min(voters / 2)).sum::<usize>() >= voters
}

/// [`voters_wanted`], or fewer if the [`majority_region`] has too few members to outvote the other,
/// or if only fewer survive the loss of any zone of a single region. Only the members `on_ring`
/// count for fewer, because the others may be switched off.
pub(crate) fn voters_among(regions: &Regions, members: &[Site<'_>], on_ring: &[Site<'_>]) -> usize {
    let of_members = Vec::from_iter(members.iter().map(|site| site.0));
    let wanted = voters_wanted(members.len());
    if BTreeSet::from_iter(&of_members).len() == 1 && !survives_any_zone(members, wanted) {
        let mut counts = (1..=wanted).rev().step_by(2);
        let surviving = counts.find(|voters| survives_any_zone(on_ring, *voters));
        return surviving.unwrap_or(wanted);
    }
    majority_region(regions, &of_members).map_or(wanted, |primary| {
        let members_there = of_members.iter().filter(|name| **name == primary).count();
        wanted.min(2 * members_there - 1)
    })
}

/// How well a site is represented by some voters. The least gets the next vote.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    in_region: usize,
    /// The place of its region: most replicas first, and then by name.
    rank: usize,
    in_zone: usize,
}

fn share(regions: &Regions, taken: &[Site<'_>], site: Site<'_>) -> Share {
    let (region, _) = site;
    let own = regions.replicas.get(region).copied().unwrap_or(0);
    let precedes =
        |(name, count): &(&String, &u8)| (Reverse(**count), name.as_str()) < (Reverse(own), region);
    Share {
        in_region: taken.iter().filter(|other| other.0 == region).count(),
        rank: regions.replicas.iter().filter(precedes).count(),
        in_zone: taken.iter().filter(|other| **other == site).count(),
    }
}

/// Chooses `count` candidates so that the regions, and then the zones, share the voters as evenly
/// as possible. Other ties go to the smallest ID. `taken` are the sites of the present voters.
pub(crate) fn choose_voters<'a>(
    regions: &Regions,
    taken: &[Site<'a>],
    candidates: &[(NodeId, Site<'a>)],
    count: usize,
) -> Vec<NodeId> {
    let mut taken = taken.to_vec();
    let mut rest = candidates.to_vec();
    let mut chosen = Vec::new();
    while chosen.len() < count {
        let best = rest
            .iter()
            .enumerate()
            .min_by_key(|(_, (node, site))| (share(regions, &taken, *site), *node));
        let Some((index, _)) = best else { break };
        let (node, site) = rest.swap_remove(index);
        taken.push(site);
        chosen.push(node);
    }
    chosen.sort_unstable();
    chosen
}

/// A voter and the candidate that should replace it. The voter's region has at least two more
/// voters than the candidate's, or one more and a later rank. Or they are in one region, and the
/// voter's zone has at least two more. The `leader` keeps its vote.
pub(crate) fn exchange<'a>(
    regions: &Regions,
    leader: NodeId,
    voters: &[(NodeId, Site<'a>)],
    candidates: &[(NodeId, Site<'a>)],
) -> Option<(NodeId, NodeId)> {
    let taken: Vec<Site<'_>> = voters.iter().map(|(_, site)| *site).collect();
    let with_share = |(node, site): &(NodeId, Site<'_>)| (share(regions, &taken, *site), *node);
    let followers = voters.iter().filter(|(node, _)| *node != leader);
    let (crowded, old) = followers.clone().map(with_share).max()?;
    let (sparse, new) = candidates.iter().map(with_share).min()?;
    if (sparse.in_region + 1, sparse.rank) < (crowded.in_region, crowded.rank) {
        return Some((old, new));
    }
    let within_region = |voter: &(NodeId, Site<'_>)| {
        let (_, (region, _)) = voter;
        let neighbours = candidates.iter().filter(|(_, (other, _))| other == region);
        let (sparse, new) = neighbours.map(with_share).min()?;
        let (crowded, old) = with_share(voter);
        (sparse.in_zone + 1 < crowded.in_zone).then_some((crowded.in_zone, old, new))
    };
    let (_, old, new) = followers.filter_map(within_region).max()?;
    Some((old, new))
}

/// `count` of these members, sorted. The `leader` is one of them: Raft takes its first
/// configuration only from a voter, and a leader does not give up its own vote.
pub(crate) fn voters_with(
    regions: &Regions,
    leader: NodeId,
    members: &[(NodeId, Site<'_>)],
    count: usize,
) -> Vec<NodeId> {
    let (own, others): (Vec<_>, Vec<_>) = members.iter().partition(|(node, _)| *node == leader);
    let taken: Vec<Site<'_>> = own.iter().map(|(_, site)| *site).collect();
    let mut voters = choose_voters(regions, &taken, &others, count.saturating_sub(own.len()));
    voters.extend(own.iter().map(|(node, _)| *node));
    voters.sort_unstable();
    voters
}

/// The first voters, sorted. The founder is one of them.
pub(crate) fn first_voters(
    regions: &Regions,
    founder: NodeId,
    members: &[(NodeId, Site<'_>)],
) -> Vec<NodeId> {
    let sites = Vec::from_iter(members.iter().map(|(_, site)| *site));
    voters_with(
        regions,
        founder,
        members,
        voters_among(regions, &sites, &sites),
    )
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
    fn there_are_three_voters_if_five_would_give_one_zone_the_majority() {
        let among = |zones: &str| {
            let sites = Vec::from_iter(zones.split(' ').map(|zone| ("", zone)));
            let on_ring = zones.split(' ').take_while(|zone| !zone.starts_with('+'));
            voters_among(&Regions::NONE, &sites, &sites[..on_ring.count()])
        };
        assert_eq!(among("a a a b c"), 3);
        assert_eq!(among("a a a a a a b c"), 3);
        assert_eq!(among("a a a b b c"), 5);
        assert_eq!(among("a a a b c d"), 5);
        assert_eq!(among("a a a b b"), 5);
        assert_eq!(among("a a a a a"), 5);
        assert_eq!(among("a b"), 1);
        // Those with a plus are not on the ring.
        assert_eq!(among("a a a a a +b +c"), 5);
        assert_eq!(among("a a a b c +d"), 5);
    }

    #[test]
    fn voters_spread_over_zones() {
        let candidates: Vec<(NodeId, Site<'_>)> =
            [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c"), (6, "c")]
                .map(|(node, zone)| (NodeId(node), ("", zone)))
                .to_vec();
        assert_eq!(
            choose_voters(&Regions::NONE, &[], &candidates, 3),
            [1, 4, 5].map(NodeId)
        );
        assert_eq!(
            choose_voters(&Regions::NONE, &[], &candidates, 5),
            [1, 2, 4, 5, 6].map(NodeId)
        );
        assert_eq!(
            choose_voters(
                &Regions::NONE,
                &[("", "b"), ("", "c"), ("", "c")],
                &candidates,
                1
            ),
            [NodeId(1)]
        );
        assert_eq!(choose_voters(&Regions::NONE, &[], &candidates, 9).len(), 6);
    }

    #[test]
    fn regions_that_are_added_later_get_their_share_of_the_voters() {
        let at = |node: u64, region| (NodeId(node), (region, ["a", "b", "c"][node as usize % 3]));
        let mut voters: Vec<_> = (1..=5).map(|node| at(node, "us")).collect();
        let mut others = vec![at(6, "eu"), at(7, "eu"), at(8, "eu"), at(9, "asia")];
        assert_eq!(
            exchange(&Regions::NONE, NodeId(5), &voters, &[at(10, "us")]),
            None
        );
        while let Some((old, new)) = exchange(&Regions::NONE, NodeId(5), &voters, &others) {
            let old = voters.iter().position(|it| it.0 == old).unwrap();
            let new = others.iter().position(|it| it.0 == new).unwrap();
            std::mem::swap(&mut voters[old], &mut others[new]);
        }
        let count = |region| voters.iter().filter(|it| it.1.0 == region).count();
        assert_eq!([count("us"), count("eu"), count("asia")], [2, 2, 1]);
        assert!(
            voters.iter().any(|it| it.0 == NodeId(5)),
            "the leader stays"
        );
    }

    #[test]
    fn the_votes_follow_the_zones_of_a_cluster_that_has_grown() {
        for (zones, expected) in [
            ("aaabcbcbc", "aabbc"),
            ("aaaaabbcc", "aabbc"),
            ("aaaaab", "aaaab"),
            ("aaabbab", "aaabb"),
            ("aaaaabcde", "abcde"),
        ] {
            let member = |index: usize| (NodeId(index as u64), ("", &zones[index..=index]));
            let mut members = Vec::from_iter((0..zones.len()).map(member));
            while let Some((old, new)) =
                exchange(&Regions::NONE, NodeId(0), &members[..5], &members[5..])
            {
                let place = |node| members.iter().position(|(other, _)| *other == node);
                let places = [old, new].map(|node| place(node).unwrap());
                members.swap(places[0], places[1]);
            }
            let mut voting = Vec::from_iter(members[..5].iter().map(|(_, (_, zone))| *zone));
            voting.sort_unstable();
            assert_eq!(voting.concat(), expected, "{zones}");
        }
    }
}

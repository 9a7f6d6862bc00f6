//! **What a client is told lies on a quorum, in each ring: an acknowledged write on W replicas;
//! what a read returned on the smaller of R and W.**
//!
//! It is looked at in the moment in which the client is told, from what the replicas have shown.
//! That is stronger than reads that miss something later, which need bad luck besides: W counted
//! over the union of two rings is seen here with the first write that one ring has too
//! few copies of.
//!
//! **Which replicas.** For `local` they are a majority of those in the coordinator's region, and
//! for `each` a majority in every region.
//!
//! **Which ring.** A request may belong to the stage that the newest agreed ring is in, or to the
//! one before. So what is asked for are the rings that *both* stages count in; for each pair of
//! neighbours there is one.

use bytes::Bytes;
use mds_types::database::database_of;
use mds_types::quorums::majority;
use mds_types::{ClusterConfig, NodeId, Quorum, RingStage, RingUse, Version};

use super::Broken;

const INVARIANT: &str = "a result given to a client is stored on a quorum of each ring";

/// Something that a client was told.
#[derive(Clone, Debug)]
pub(crate) struct Told {
    /// By this node.
    pub(crate) node: usize,
    /// The region of that node.
    pub(crate) region: String,
    pub(crate) key: Bytes,
    pub(crate) version: Version,
    pub(crate) is_write: bool,
    /// The R that its request asked for, if it did not leave it to the ring.
    pub(crate) r: Option<Quorum>,
    /// The W that its request asked for, if it did not leave it to the ring.
    pub(crate) w: Option<Quorum>,
}

impl Told {
    /// The quorums of a ring of which at least one holds it.
    fn quorums(&self, config: &ClusterConfig) -> Vec<Quorum> {
        // `local` and `each` are no defaults for the keys of databases.
        let (r, w) = match database_of(&self.key) {
            Some(_) => (
                Quorum::Count(config.read_quorum),
                Quorum::Count(config.write_quorum),
            ),
            None => (config.r(), config.w()),
        };
        let r = (!self.is_write).then_some(self.r.unwrap_or(r));
        r.into_iter().chain([self.w.unwrap_or(w)]).collect()
    }
}

/// Whether the replicas in these regions, one entry for each, are this quorum of a coordinator in
/// `home`.
fn is_quorum(holders: &[&str], quorum: Quorum, home: &str, config: &ClusterConfig) -> bool {
    let regions = &config.regions.replicas;
    let has_majority = |(region, n): (&String, &u8)| {
        holders.iter().filter(|it| **it == region.as_str()).count() >= majority(*n).into()
    };
    match (quorum, regions.get_key_value(home)) {
        (Quorum::Count(count), _) => holders.len() >= count.min(config.replicas).into(),
        (Quorum::Local, Some(home)) => has_majority(home),
        (Quorum::Each, _) if !regions.is_empty() => regions.iter().all(has_majority),
        (Quorum::Local | Quorum::Each, _) => holders.len() >= majority(config.replicas).into(),
    }
}

/// The rings that requests under way count in for certain, given the newest stage.
pub(crate) fn rings_of(stage: RingStage, is_write: bool) -> RingUse {
    let used = |stage: RingStage| match is_write {
        true => stage.writes(),
        false => stage.reads(),
    };
    let at = RingStage::ALL.iter().position(|other| *other == stage);
    // The stable ring counts as it did before, by whatever way it became the present one.
    let before = at.and_then(|at| RingStage::ALL.get(at.checked_sub(1)?));
    let (now, before) = (used(stage), used(*before.unwrap_or(&stage)));
    RingUse {
        current: now.current && before.current,
        next: now.next && before.next,
    }
}

/// `replicas` of the key in one ring; `holds` says which of them have the version or a newer one.
/// `number_of` gives the number by which people know a node.
pub(crate) fn check<'a>(
    told: &Told,
    replicas: &[NodeId],
    config: &ClusterConfig,
    holds: impl Fn(NodeId) -> bool,
    region_of: impl Fn(NodeId) -> &'a str,
    number_of: impl Fn(NodeId) -> Option<usize>,
) -> Option<Broken> {
    let holders = || replicas.iter().copied().filter(|replica| holds(*replica));
    let regions: Vec<&str> = holders().map(region_of).collect();
    let quorums = told.quorums(config);
    let is_held = |quorum: &Quorum| is_quorum(&regions, *quorum, &told.region, config);
    (!quorums.iter().any(is_held)).then(|| {
        let name = |node: NodeId| number_of(node).map_or(node.to_string(), |at| at.to_string());
        let holders = Vec::from_iter(holders().map(name)).join(", ");
        let replicas = Vec::from_iter(replicas.iter().copied().map(name)).join(", ");
        let rule = match quorums[..] {
            [r, w] => format!("R is {r} and W is {w}, and one of these quorums has to store it"),
            _ => format!("W is {}, and that quorum has to store it", quorums[0]),
        };
        let what = match told.is_write {
            true => "acknowledged",
            false => "returned",
        };
        let Told { key, version, .. } = told;
        let detail = format!(
            "node {} has {what} {key:?} at {version}, which is stored on the nodes [{holders}] of \
             its replicas [{replicas}], but {rule}",
            told.node + 1
        );
        (INVARIANT, detail)
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::{key, version};
    use super::*;

    fn check(
        told: &Told,
        replicas: &[NodeId],
        config: &ClusterConfig,
        holds: impl Fn(NodeId) -> bool,
    ) -> Option<Broken> {
        let region_of = |node: NodeId| if node.0 <= 3 { "us" } else { "eu" };
        super::check(told, replicas, config, holds, region_of, |_| None)
    }

    #[test]
    fn copies_in_the_wrong_region_are_seen() {
        let quorums = mds_cluster::Quorums::new("us=3,eu=3".parse().unwrap(), None, None);
        let config = ClusterConfig::default().with_quorums(quorums);
        let is_held = |w: Quorum, region: &str, holders: &[u64]| {
            let told = Told {
                node: 0,
                region: region.to_owned(),
                key: key(1),
                version: version(5),
                is_write: true,
                r: None,
                w: Some(w),
            };
            let holds = |node: NodeId| holders.contains(&node.0);
            check(&told, &[1, 2, 3, 4, 5, 6].map(NodeId), &config, holds).is_none()
        };
        assert!(is_held(Quorum::Local, "us", &[1, 2]));
        assert!(!is_held(Quorum::Local, "eu", &[1, 2, 3, 4]));
        assert!(is_held(Quorum::Local, "asia", &[1, 2, 3, 4]));
        assert!(!is_held(Quorum::Local, "asia", &[1, 2, 3]));
        assert!(is_held(Quorum::Each, "us", &[1, 2, 4, 5]));
        assert!(!is_held(Quorum::Each, "us", &[1, 2, 3, 4]));
    }

    #[test]
    fn a_write_that_one_ring_has_too_few_copies_of_is_seen() {
        let told = Told {
            node: 0,
            region: String::new(),
            key: key(1),
            version: version(5),
            is_write: true,
            r: None,
            w: Some(Quorum::Count(2)),
        };
        let config = ClusterConfig::default();
        let (current, next) = ([1, 2, 3].map(NodeId), [2, 3, 4].map(NodeId));
        // A quorum of the union, and of one ring only.
        let holds = |node: NodeId| [1, 2].contains(&node.0);
        assert_eq!(check(&told, &current, &config, holds), None);
        assert!(check(&told, &next, &config, holds).is_some());
        let one = Told {
            w: Some(Quorum::Count(1)),
            ..told.clone()
        };
        assert_eq!(check(&one, &next, &config, holds), None);
        let read = Told {
            is_write: false,
            r: Some(Quorum::Count(1)),
            ..told
        };
        assert_eq!(check(&read, &next, &config, holds), None);
        assert!(check(&read, &[NodeId(4)], &config, holds).is_some());
    }

    #[test]
    fn every_two_neighbouring_stages_count_in_a_common_ring() {
        for stage in RingStage::ALL {
            for is_write in [false, true] {
                let rings = rings_of(stage, is_write);
                assert!(rings.current || rings.next, "{stage}");
            }
        }
        assert_eq!(rings_of(RingStage::WriteBoth, true), RingUse::CURRENT);
        assert_eq!(rings_of(RingStage::Stream, true), RingUse::BOTH);
        assert_eq!(rings_of(RingStage::Cleanup, true), RingUse::NEXT);
        assert_eq!(rings_of(RingStage::ReadBoth, false), RingUse::CURRENT);
        assert_eq!(rings_of(RingStage::ReadNext, false), RingUse::NEXT);
    }
}

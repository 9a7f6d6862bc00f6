//! The nodes, replicas, regions and ring changes that the features of a run ask for.

use mds_cluster::RingMode;

use super::{Feature, Features};
use crate::random::Random;
use crate::world::deployment::{Deployment, Shape};
use crate::world::regions::{Layout, RegionTrial};
use crate::world::rings::RingConfig;

/// So many layouts are drawn in search of one that fits the features.
const LAYOUTS_MAX: usize = 200;

/// A cluster before its first start.
pub(crate) struct Cluster {
    pub(crate) deployment: Deployment,
    pub(crate) layout: Option<Layout>,
    pub(crate) rings: RingConfig,
}

impl Cluster {
    pub(crate) fn draw(features: Features, random: &Random) -> Cluster {
        let layout = (features.has(Feature::Regions)).then(|| draw_layout(features, random));
        let mut of_shape = random.part("swarm shape", 0);
        let mut shape = draw_shape(features, &mut of_shape);
        let mut rings = RingConfig {
            is_looked_after: true,
            late: shape.late,
            ..RingConfig::none()
        };
        if let Some(layout) = &layout {
            rings = layout.rings();
            shape.founders = layout.founders();
            shape.changes.clear();
        } else if shape.replicas >= 3 {
            rings = draw_rings(features, &mut of_shape);
        }
        let is_auto = features.has(Feature::AutoRing);
        if is_auto && layout.is_none() {
            rings.late = rings.late.max(1);
        }
        rings = rings.in_drawn_mode(&mut of_shape, Some(is_auto));
        shape.late = rings.late;
        Cluster {
            deployment: Deployment::of_swarm(features, shape, random),
            layout,
            rings,
        }
    }
}

/// Only clusters with an N below 3 change it here. The others have the acts of [`draw_rings`].
fn draw_shape(features: Features, random: &mut Random) -> Shape {
    let changes_ring = features.has(Feature::RingChanges);
    let many = features
        .has(Feature::ManyNodes)
        .then(|| 4 + random.index(2));
    let mut shape = Shape {
        founders: many.unwrap_or(3),
        late: 0,
        replicas: 3,
        changes: Vec::new(),
    };
    if features.has(Feature::OneNode) {
        shape.founders = 1;
        shape.replicas = 1;
        if changes_ring {
            shape.late = 2;
            shape.changes.push(3);
        }
    } else if features.has(Feature::FewReplicas) {
        // A refill, a quorum of one that is not all replicas, and a second region each need two.
        let needs_two = features.has_repair()
            || features.has(Feature::WeakQuorums)
            || features.has(Feature::Regions);
        let least = 1 + u8::from(needs_two);
        shape.founders = many.unwrap_or(2 + random.index(2));
        shape.replicas = random.between(least.into(), 2) as u8;
        let others = (least..=shape.founders.min(3) as u8).filter(|n| *n != shape.replicas);
        let others: Vec<u8> = others.collect();
        if changes_ring && !others.is_empty() {
            shape.changes.push(others[random.index(others.len())]);
        }
    } else if shape.founders == 5 && !features.has(Feature::WeakQuorums) {
        // The clients that choose their quorums begin with an N of 3.
        shape.replicas = [3, 3, 5][random.index(3)];
    }
    shape
}

fn draw_rings(features: Features, random: &mut Random) -> RingConfig {
    let mut rings = RingConfig {
        is_looked_after: true,
        mode: RingMode::Operator,
        ..RingConfig::none()
    };
    if features.has(Feature::RingChanges) {
        rings.late = 1;
        rings.acts = random.between(1, 3);
        rings.abort_ppm = random.below(500_001) as u32;
    }
    rings
}

/// Whether the run has `local` writes in regions of one replica. Damage could lose their only copy.
pub(super) fn has_lone_copies(features: Features) -> bool {
    features.has(Feature::Regions)
        && features.has(Feature::WeakQuorums)
        && (features.has(Feature::FewReplicas) || !features.has(Feature::ManyNodes))
}

fn draw_layout(features: Features, random: &Random) -> Layout {
    let is_weak = features.has(Feature::WeakQuorums);
    let is_large = features.has(Feature::ManyNodes);
    let loses_copy = features.has(Feature::LostDisk) || is_weak && features.has_repair();
    let is_few = features.has(Feature::FewReplicas);
    let has_large_regions = is_large && !is_few;
    let needs_two_copies = has_large_regions && loses_copy;
    let fits = |layout: &Layout| {
        (layout.nodes() > 3) == is_large
            && layout.changes_regions() == (has_large_regions && features.has(Feature::RingChanges))
            && (is_weak || !layout.is_local_by_default())
            && !(needs_two_copies && layout.has_lone_replica())
    };
    let draw = |number| {
        let random = random.part("layout", number);
        if is_few {
            Layout::draw_with_two_replicas(&random)
        } else {
            Layout::draw(&random, RegionTrial::RandomFaults)
        }
    };
    let fitting = (0..LAYOUTS_MAX).map(draw).find(fits);
    fitting.unwrap_or_else(|| draw(0))
}

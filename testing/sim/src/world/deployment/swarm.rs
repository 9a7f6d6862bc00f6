//! The configuration of a cluster whose features are drawn.

use super::{Cache, Deployment, LOW_VALUE_BYTES_MAX, Limits, Trial, majorities_of};
use crate::random::Random;
use crate::world::feature::{Feature, Features};

/// The machines and replicas of a cluster.
pub(crate) struct Shape {
    pub(crate) founders: usize,
    /// Machines that may join later.
    pub(crate) late: usize,
    /// N at first.
    pub(crate) replicas: u8,
    /// N after each change of it.
    pub(crate) changes: Vec<u8>,
}

impl Deployment {
    pub(crate) fn of_swarm(features: Features, shape: Shape, random: &Random) -> Deployment {
        let trial = Trial::RandomFaults;
        let mut limits = vec![Limits::NONE; shape.founders + shape.late];
        if features.has(Feature::UnequalLimits) {
            let random = &mut random.part("limits", 0);
            limits.fill_with(|| Limits::draw(random, trial));
            let low = random.index(limits.len());
            let high = (low + 1) % limits.len();
            limits[high] = Limits::NONE;
            limits[low].value_bytes_max = LOW_VALUE_BYTES_MAX;
        }
        let cache = features.has(Feature::Cache);
        Deployment {
            founders: shape.founders,
            late: shape.late,
            quorums: majorities_of(shape.replicas),
            changes: shape.changes,
            limits,
            cache: cache.then(|| Cache::draw(&mut random.part("cache", 1), trial)),
            ..Deployment::draw(random, trial)
        }
    }
}

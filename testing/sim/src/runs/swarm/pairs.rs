//! Which features have met in a batch of runs.

use std::collections::BTreeSet;

use super::{Feature, Features, Swarm};

/// A batch of this many seeds fails if a pair has never met.
pub const PAIRS_SEEDS_MIN: u64 = 3_000;

/// The pairs of features that have been in one run.
#[derive(Clone, Debug, Default)]
pub struct Pairs(BTreeSet<(Feature, Feature)>);

/// Each pair once, in the order of the features.
pub fn all_pairs() -> impl Iterator<Item = (Feature, Feature)> {
    let places = Feature::ALL.iter().enumerate();
    places.flat_map(|(place, &one)| {
        let later = Feature::ALL[place + 1..].iter();
        later.map(move |&other| (one, other))
    })
}

impl Pairs {
    /// Adds the features of one run.
    pub fn add(&mut self, features: Features) {
        let has_both = |&(one, other): &_| features.has(one) && features.has(other);
        self.0.extend(all_pairs().filter(has_both));
    }

    /// The pairs that this swarm can draw, and that no run has had.
    pub fn never_met(&self, swarm: Swarm) -> Vec<(Feature, Feature)> {
        let possible = all_pairs().filter(|&(one, other)| swarm.can_draw(one, other));
        possible.filter(|pair| !self.0.contains(pair)).collect()
    }
}

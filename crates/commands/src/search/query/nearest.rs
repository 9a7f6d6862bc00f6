//! Exact nearest-neighbour search, in two passes.
//!
//! 1. The codes give a lower and an upper bound for each distance. A document is ruled out if its
//!    lower bound exceeds the upper bounds of as many others as are wanted.
//! 2. The rest are read in the order of their lower bounds, until none can be nearer than those
//!    that were found.

use std::collections::BinaryHeap;

use super::VectorClause;
use super::evaluate::ByDocument;
use super::matches::Matches;
use super::view::{SEEK_BYTES, View};
use crate::Refusal;
use crate::search::DAMAGED;
use crate::search::index::pair::read_pair;
use crate::search::index::term::{number_in, numbered, ordered};

/// A search in a tree takes about as long as a scan of so many codes.
const CODES_PER_SEEK: usize = 8;

/// A document at a distance. Of two at the same distance, the older counts as nearer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Neighbour {
    rank: u64,
    number: u64,
    distance_bits: u32,
}

impl Neighbour {
    fn new(number: u64, distance: f32) -> Neighbour {
        Neighbour {
            rank: ordered(distance.into()),
            number,
            distance_bits: distance.to_bits(),
        }
    }

    fn distance(self) -> f32 {
        f32::from_bits(self.distance_bits)
    }
}

/// The nearest documents so far.
struct Nearest {
    heap: BinaryHeap<Neighbour>,
    count_max: usize,
    /// No document beyond this distance can join them.
    radius: f32,
}

impl Nearest {
    fn offer(&mut self, number: u64, distance: f32) {
        if distance > self.radius {
            return;
        }
        self.heap.push(Neighbour::new(number, distance));
        if self.heap.len() > self.count_max {
            self.heap.pop();
        }
        if self.heap.len() == self.count_max {
            self.radius = self
                .heap
                .peek()
                .map_or(f32::NEG_INFINITY, |farthest| farthest.distance());
        }
    }
}

impl View<'_> {
    /// The distances of up to `count_max` nearest documents within a radius.
    pub(super) fn nearest(
        &mut self,
        clause: &VectorClause<'_>,
        within: &Matches,
        count_max: usize,
        radius: f32,
    ) -> Result<ByDocument, Refusal> {
        let mut by_upper_bound = Nearest {
            heap: BinaryHeap::new(),
            count_max,
            radius,
        };
        let mut candidates = Vec::new();
        self.codes(clause.field.id, within, |number, codes| {
            if clause.probe.bounds(codes).lower > by_upper_bound.radius {
                return;
            }
            let bounds = clause.probe.close_bounds(codes);
            if bounds.lower <= by_upper_bound.radius {
                candidates.push(Neighbour::new(number, bounds.lower));
                by_upper_bound.offer(number, bounds.upper);
            }
        })?;
        candidates.sort_unstable();

        let mut nearest = Nearest {
            heap: BinaryHeap::new(),
            ..by_upper_bound
        };
        for candidate in candidates {
            let is_full = nearest.heap.len() == count_max;
            if candidate.distance() > nearest.radius
                || is_full && Some(&candidate) > nearest.heap.peek()
            {
                break;
            }
            if let Some(document) = self.document(&self.row(candidate.number)?)? {
                let mut distance = f32::INFINITY;
                document.vectors(clause.field, clause.space, self.work, |vector| {
                    distance = distance.min(clause.probe.distance(vector));
                })?;
                nearest.offer(candidate.number, distance);
            }
        }
        Ok(nearest
            .heap
            .iter()
            .map(|found| (found.number, found.distance().into()))
            .collect())
    }

    /// Visits the codes that some documents have in a field.
    fn codes(
        &self,
        field: u8,
        within: &Matches,
        mut visit: impl FnMut(u64, &[u8]),
    ) -> Result<(), Refusal> {
        let vectors = &self.index.vectors;
        let places = vectors.count_before(&[field])..vectors.count_before(&[field + 1]);
        if let Matches::Only(numbers) = within
            && numbers.len() * CODES_PER_SEEK < places.len()
        {
            for number in numbers {
                self.work.spend(SEEK_BYTES)?;
                if let Some(entry) = vectors.seek(&numbered(&[field], *number)).entry {
                    self.work.spend(entry.value.len())?;
                    visit(*number, &entry.value);
                }
            }
            return Ok(());
        }
        vectors.scan(places, &mut |mut entry| {
            self.work.spend(entry.len())?;
            let (key, codes) = read_pair(&mut entry).ok_or(DAMAGED)?;
            if within.contains(number_in(key)) {
                visit(number_in(key), codes);
            }
            Ok(())
        })
    }
}

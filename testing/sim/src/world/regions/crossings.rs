//! Counts how often one value travels from one region to another, in the bytes of the streams.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The copies of a value that have entered each region.
#[derive(Debug)]
pub(crate) struct Crossings {
    value: Bytes,
    into: BTreeMap<usize, usize>,
}

impl Crossings {
    pub(crate) fn of(value: Bytes) -> Crossings {
        let into = BTreeMap::new();
        Crossings { value, into }
    }

    /// A node of one region writes these bytes to a node of the same or another one.
    pub(crate) fn note(&mut self, (from, to): (usize, usize), bytes: &[u8]) {
        if from != to {
            let windows = bytes.windows(self.value.len());
            *self.into.entry(to).or_default() += windows.filter(|it| self.value == *it).count();
        }
    }

    pub(crate) fn copies_into(&self, region: usize) -> usize {
        self.into.get(&region).copied().unwrap_or(0)
    }
}

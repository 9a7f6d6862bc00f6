//! What the nodes have printed. Notes are no events of a run, so they count against none of its
//! limits, and change neither its verdict nor how it is shrunk.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::node::NodeId;

/// A run keeps its latest notes, at most this many.
pub(crate) const KEPT_MAX: usize = 200_000;

pub(crate) struct Note {
    pub(crate) at: Duration,
    /// How many events of the run precede it.
    pub(crate) events_before: usize,
    pub(crate) node: NodeId,
    pub(crate) text: String,
}

#[derive(Default)]
pub(crate) struct Notes {
    /// The oldest first.
    pub(crate) kept: VecDeque<Note>,
    /// The number of notes at each moment, including those that were dropped.
    counts: BTreeMap<Duration, usize>,
}

impl Notes {
    pub(super) fn push(&mut self, note: Note) {
        *self.counts.entry(note.at).or_default() += 1;
        if self.kept.len() == KEPT_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(note);
    }

    /// How many notes the nodes have made up to and including a moment.
    pub(crate) fn count_until(&self, end: Duration) -> usize {
        self.counts.range(..=end).map(|(_, count)| count).sum()
    }
}

//! A FIFO queue in which some entries may also leave ahead of the others, in constant time.

use std::collections::VecDeque;

/// Whether an entry may leave early.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    InOrder,
    Passing,
}

/// Entries with the numbers of their arrival, by [`Lane`].
#[derive(Debug)]
pub(super) struct PassingQueue<T>([VecDeque<(u64, T)>; 2]);

impl<T> Default for PassingQueue<T> {
    fn default() -> Self {
        PassingQueue(Default::default())
    }
}

impl<T> PassingQueue<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(VecDeque::is_empty)
    }

    /// `arrival` must exceed all earlier ones.
    pub(super) fn push(&mut self, lane: Lane, arrival: u64, entry: T) {
        self.0[lane as usize].push_back((arrival, entry));
    }

    /// The oldest entry of all, with its lane.
    pub(super) fn front(&self) -> Option<(Lane, &T)> {
        let lanes = [Lane::InOrder, Lane::Passing].into_iter();
        let fronts = lanes.filter_map(|lane| Some((lane, self.front_of(lane)?)));
        let (lane, (_, entry)) = fronts.min_by_key(|(_, (arrival, _))| *arrival)?;
        Some((lane, entry))
    }

    /// The oldest entry of a lane, with its arrival.
    pub(super) fn front_of(&self, lane: Lane) -> Option<&(u64, T)> {
        self.0[lane as usize].front()
    }

    /// Removes the oldest entry of a lane. An empty queue frees its memory.
    pub(super) fn pop(&mut self, lane: Lane) -> Option<T> {
        let (_, entry) = self.0[lane as usize].pop_front()?;
        if self.is_empty() {
            *self = PassingQueue::default();
        }
        Some(entry)
    }
}

//! The simulator's future: events in the order of their times, and of their scheduling if tied.

use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct Queue<T> {
    events: BTreeMap<(Duration, u64), T>,
    scheduled: u64,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Queue<T> {
        Queue {
            events: BTreeMap::new(),
            scheduled: 0,
        }
    }

    pub(super) fn push(&mut self, at: Duration, event: T) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    pub(super) fn pop(&mut self) -> Option<(Duration, T)> {
        let ((at, _), event) = self.events.pop_first()?;
        Some((at, event))
    }
}

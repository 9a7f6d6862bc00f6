//! Which records of a partition the scrub of its first replica has compared with this one.
//!
//! To answer about a page, a replica reads its own records of that range. If they are equal, and
//! two replicas are a majority, its own comparison could find nothing. So its pass leaves the
//! records out, and it compares only the **gaps**: the pages that differed or did not come.
//!
//! **Invariants**
//!
//! 1. Once a pass relies on the coverage, each key is in an equal page or in a gap in each
//!    interval.
//! 2. If the first replica is late by 1 / [`PATIENCE_DIVISOR`] of the interval, the coverage ends,
//!    and the keys that it has not reached are a gap. A repeated page is no progress.
//! 3. The first replica needs no knowledge of this, so it may run any release.

use std::collections::VecDeque;

use bytes::Bytes;

const PATIENCE_DIVISOR: u64 = 32;

/// Further gaps of a partition widen the last one.
const GAPS_MAX: usize = 32;

/// The keys after one key, up to and including another. `None` is an end of the partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct KeyRange {
    pub(super) after: Option<Bytes>,
    pub(super) up_to: Option<Bytes>,
}

/// How this replica has answered about a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Page {
    Equal,
    Differs,
}

/// The latest walk of the first replica.
#[derive(Debug)]
struct PeerWalk {
    began_ns: u64,
    advanced_ns: u64,
    /// The end of its last page. `None` if the walk is complete.
    reached: Option<Bytes>,
}

/// The coverage of one partition.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    walk: Option<PeerWalk>,
    is_relied_on: bool,
    gaps: VecDeque<KeyRange>,
}

impl Coverage {
    /// Takes a page of the first replica. Returns whether it begins or advances a walk.
    pub(super) fn note(&mut self, now_ns: u64, keys: KeyRange, page: Page) -> bool {
        let mut began_ns = now_ns;
        if let Some(walk) = &self.walk
            && walk.reached.is_some()
        {
            if keys.up_to.is_some() && keys.up_to <= walk.reached {
                return false;
            }
            began_ns = walk.began_ns;
            if keys.after > walk.reached {
                self.add_gap(KeyRange {
                    after: walk.reached.clone(),
                    up_to: keys.after.clone(),
                });
            }
        } else if keys.after.is_some() {
            return false;
        } else if !self.is_relied_on {
            self.gaps.clear();
        }
        self.walk = Some(PeerWalk {
            began_ns,
            advanced_ns: now_ns,
            reached: keys.up_to.clone(),
        });
        if page == Page::Differs {
            self.add_gap(keys);
        }
        true
    }

    /// Ends the coverage if the first replica is late.
    pub(super) fn expire(&mut self, now_ns: u64, interval_ns: u64) {
        let patience_ns = interval_ns / PATIENCE_DIVISOR;
        let Some(walk) = &self.walk else { return };
        let is_late = |due_ns: u64| now_ns.saturating_sub(due_ns) > patience_ns;
        let after = if is_late(walk.began_ns.saturating_add(interval_ns)) {
            None
        } else if walk.reached.is_some() && is_late(walk.advanced_ns) {
            walk.reached.clone()
        } else {
            return;
        };
        self.walk = None;
        self.add_gap(KeyRange { after, up_to: None });
    }

    /// Whether a pass may leave the records out. If so, the gaps become due.
    pub(super) fn rely(&mut self) -> bool {
        self.is_relied_on |= self.walk.is_some();
        self.walk.is_some()
    }

    /// The next range that this replica has to compare itself.
    pub(super) fn take_gap(&mut self) -> Option<KeyRange> {
        if !self.is_relied_on {
            return None;
        }
        let gap = self.gaps.pop_front();
        self.is_relied_on = self.walk.is_some() || !self.gaps.is_empty();
        gap
    }

    fn add_gap(&mut self, mut gap: KeyRange) {
        if self.gaps.len() == GAPS_MAX
            && let Some(last) = self.gaps.pop_back()
        {
            gap.after = gap.after.min(last.after);
            gap.up_to = gap.up_to.zip(last.up_to).map(|(new, old)| new.max(old));
        }
        self.gaps.push_back(gap);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE_NS: u64 = 10;
    const INTERVAL_NS: u64 = PATIENCE_NS * PATIENCE_DIVISOR;

    /// Zero is an end of the partition.
    fn keys(after: u8, up_to: u8) -> KeyRange {
        let key = |byte| (byte > 0).then(|| Bytes::from(vec![byte]));
        KeyRange {
            after: key(after),
            up_to: key(up_to),
        }
    }

    fn relying_on(first_page: KeyRange) -> Coverage {
        let mut coverage = Coverage::default();
        assert!(coverage.note(0, first_page, Page::Equal) && coverage.rely());
        coverage
    }

    fn gaps_at(coverage: &mut Coverage, now_ns: u64) -> Vec<KeyRange> {
        coverage.expire(now_ns, INTERVAL_NS);
        std::iter::from_fn(|| coverage.take_gap()).collect()
    }

    #[test]
    fn pages_that_differ_or_are_left_out_are_gaps() {
        let mut coverage = relying_on(keys(0, 1));
        coverage.note(1, keys(1, 2), Page::Differs);
        coverage.note(2, keys(3, 0), Page::Equal);
        assert_eq!(gaps_at(&mut coverage, 100), [keys(1, 2), keys(2, 3)]);
    }

    #[test]
    fn a_walk_that_does_not_return_leaves_all_keys() {
        let mut coverage = relying_on(keys(0, 0));
        let limit_ns = INTERVAL_NS + PATIENCE_NS;
        assert_eq!(gaps_at(&mut coverage, limit_ns), []);
        assert_eq!(gaps_at(&mut coverage, limit_ns + 1), [keys(0, 0)]);
        assert!(!coverage.rely());
    }

    #[test]
    fn a_walk_that_starts_over_leaves_the_rest_and_its_later_pages_cover_nothing() {
        let mut coverage = relying_on(keys(0, 5));
        assert!(!coverage.note(PATIENCE_NS, keys(0, 5), Page::Equal));
        assert_eq!(gaps_at(&mut coverage, PATIENCE_NS + 1), [keys(5, 0)]);
        assert!(!coverage.note(PATIENCE_NS + 2, keys(5, 0), Page::Equal));
        assert!(!coverage.rely());
    }

    #[test]
    fn gaps_are_bounded_and_wait_until_a_pass_relies_on_the_coverage() {
        let mut coverage = Coverage::default();
        for key in 0..100 {
            coverage.note(0, keys(key, key + 1), Page::Differs);
        }
        assert_eq!(gaps_at(&mut coverage, 0), []);
        assert!(coverage.rely());
        let gaps = gaps_at(&mut coverage, 0);
        assert_eq!(gaps[GAPS_MAX - 1..], [keys(GAPS_MAX as u8 - 1, 100)]);
    }
}

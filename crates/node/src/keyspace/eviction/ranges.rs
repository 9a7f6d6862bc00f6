//! Where the keys are that did not fit into the pool: for each range of a database's keys, a lower
//! bound of their last use.
//!
//! Reading a page of a range splits it there and clears the bound of that part. So a range that has
//! only tombstones or recent keys is not read again while others have older keys.
//!
//! **Invariant**: a key that was added is covered by a bound that is not after its time, until a
//! page that covers the key has been read.

use bytes::Bytes;
use mds_types::Hlc;

/// The ranges of a database, and the bytes of their boundaries, at most.
const RANGES_MAX: usize = 1_024;
const BOUNDARY_BYTES_MAX: usize = 128 * 1024;

/// The bound of a range without keys.
const EMPTY: Hlc = Hlc(u64::MAX);

/// The keys after this one, up to and including the `after` of the next range.
struct Range {
    after: Bytes,
    oldest: Hlc,
}

pub(super) struct Ranges {
    /// In key order. There is at least one.
    ranges: Vec<Range>,
    /// The least of all bounds.
    oldest: Hlc,
    /// The range that is being read, and its bound from before. The range itself has the bound of
    /// the keys that were added since, because the page may lack those.
    reading: Option<(usize, Hlc)>,
}

impl Ranges {
    /// `after` sorts before all keys.
    pub(super) fn new(after: Bytes) -> Ranges {
        let oldest = EMPTY;
        Ranges {
            ranges: vec![Range { after, oldest }],
            oldest,
            reading: None,
        }
    }

    /// No key was last used before this time. `None` if there are no keys.
    pub(super) fn oldest(&self) -> Option<Hlc> {
        Some(self.oldest).filter(|it| *it != EMPTY)
    }

    pub(super) fn add(&mut self, key: &[u8], used: Hlc) {
        let next = self.ranges.partition_point(|it| it.after[..] < *key);
        let range = &mut self.ranges[next.saturating_sub(1)];
        range.oldest = range.oldest.min(used);
        self.oldest = self.oldest.min(used);
    }

    /// The keys after this one may have any age. No read is under way.
    pub(super) fn add_unknown_after(&mut self, key: &Bytes) {
        self.ranges.retain(|range| range.after < key);
        self.oldest = Hlc(0);
        self.ranges.push(Range {
            after: key.clone(),
            oldest: self.oldest,
        });
    }

    /// Returns the range with the oldest key: the key before it, and its last one.
    pub(super) fn begin_read(&mut self) -> (Bytes, Option<Bytes>) {
        self.join_excess();
        let places = 0..self.ranges.len();
        let place = places.min_by_key(|it| self.ranges[*it].oldest).unwrap_or(0);
        let before = std::mem::replace(&mut self.ranges[place].oldest, EMPTY);
        self.reading = Some((place, before));
        let until = self.ranges.get(place + 1).map(|it| it.after.clone());
        (self.ranges[place].after.clone(), until)
    }

    pub(super) fn cancel_read(&mut self) {
        if let Some((place, before)) = self.reading.take() {
            self.ranges[place].oldest = self.ranges[place].oldest.min(before);
        }
    }

    /// The range has been read up to `end`, or completely. The caller adds the keys that it drops.
    pub(super) fn end_read(&mut self, end: Option<Bytes>) {
        if let Some(((place, before), after)) = self.reading.take().zip(end) {
            let oldest = self.ranges[place].oldest.min(before);
            self.ranges.insert(place + 1, Range { after, oldest });
        }
        let bounds = self.ranges.iter().map(|it| it.oldest);
        self.oldest = bounds.min().unwrap_or(EMPTY);
    }

    /// Joins the neighbours with the closest bounds until the limits are met.
    fn join_excess(&mut self) {
        let bytes = |ranges: &[Range]| ranges.iter().map(|it| it.after.len()).sum::<usize>();
        while self.ranges.len() > RANGES_MAX || bytes(&self.ranges) > BOUNDARY_BYTES_MAX {
            let ranges = &mut self.ranges;
            let distance = |it: &usize| ranges[it - 1].oldest.0.abs_diff(ranges[*it].oldest.0);
            let Some(second) = (1..ranges.len()).min_by_key(distance) else {
                return;
            };
            let oldest = ranges.remove(second).oldest;
            ranges[second - 1].oldest = ranges[second - 1].oldest.min(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_added_during_a_read_stays_covered() {
        let mut ranges = Ranges::new("a".into());
        ranges.add(b"x", Hlc(1));
        ranges.begin_read();
        ranges.add(b"c", Hlc(5));
        ranges.end_read(Some("m".into()));
        assert_eq!(ranges.begin_read(), ("m".into(), None));
        ranges.cancel_read();
        assert_eq!(ranges.begin_read(), ("m".into(), None));
        ranges.end_read(None);
        assert_eq!(ranges.oldest(), Some(Hlc(5)));
        assert_eq!(ranges.begin_read(), ("a".into(), Some("m".into())));
        ranges.end_read(None);
        assert_eq!(ranges.oldest(), None);
    }

    #[test]
    fn joined_ranges_keep_the_older_bound() {
        for (padding, most) in [(0, RANGES_MAX), (32_000, 4)] {
            let key = |number: u64| Bytes::from(format!("{number:05}{}", "x".repeat(padding)));
            let mut ranges = Ranges::new(Bytes::new());
            ranges.add(&key(99_999), Hlc(1));
            for number in 0..most as u64 + 50 {
                ranges.begin_read();
                ranges.end_read(Some(key(number)));
                ranges.add(&key(number), Hlc(100 + number * number));
            }
            assert!(ranges.ranges.len() <= most + 2);
            for number in 0..most as u64 + 50 {
                let range = ranges.ranges.iter().rfind(|it| it.after < key(number));
                assert!(range.unwrap().oldest <= Hlc(100 + number * number));
            }
        }
    }
}

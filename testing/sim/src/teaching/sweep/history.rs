//! What the clients of a run have seen, and the stale reads and lost writes in that.
//!
//! Each write has a value of its own. A read *misses* a write that was acknowledged before the read
//! began, if it returns nothing, or a value whose own write had ended before that one began.
//! Concurrent writes may take effect in either order, and a write that has failed at any time.
//!
//! A read that misses a write is *stale*. A write that the final read of its key misses is *lost*.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::tally::Tally;

/// A value begins with the place of its write in the history, in so many bytes.
const PLACE_BYTES: usize = 3;

/// One request of a client.
pub(super) struct Operation {
    pub(super) key: Bytes,
    pub(super) is_read: bool,
    pub(super) began_ns: u64,
    /// None: it has not succeeded.
    pub(super) ended_ns: Option<u64>,
    /// The place of the write whose value a read has returned.
    pub(super) returned: Option<usize>,
}

/// The value of the write with this place. It is longer than `bytes` if it has to be.
pub(super) fn value_of(place: usize, bytes: usize) -> Bytes {
    let mut value = place.to_le_bytes()[..PLACE_BYTES].to_vec();
    value.resize(bytes.max(PLACE_BYTES), b'v');
    value.into()
}

/// The place of the write that has this value.
pub(super) fn place_of(value: &[u8]) -> Option<usize> {
    let bytes = value.get(..PLACE_BYTES)?.iter().rev();
    Some(bytes.fold(0, |place, &byte| (place << 8) | usize::from(byte)))
}

/// A workload's operations, with an index of its acknowledged writes.
pub(super) struct History<'a> {
    operations: &'a [Operation],
    /// For each key, when each acknowledgement came, in order, and the latest beginning of the
    /// writes that were acknowledged by then.
    acknowledged: BTreeMap<&'a Bytes, Vec<(u64, u64)>>,
    /// The final reads that have succeeded.
    final_reads: BTreeMap<&'a Bytes, &'a Operation>,
}

impl<'a> History<'a> {
    pub(super) fn new(operations: &'a [Operation], final_reads: &'a [Operation]) -> History<'a> {
        let mut acknowledged: BTreeMap<&Bytes, Vec<(u64, u64)>> = BTreeMap::new();
        for write in operations.iter().filter(|operation| !operation.is_read) {
            if let Some(ended_ns) = write.ended_ns {
                let times = acknowledged.entry(&write.key).or_default();
                times.push((ended_ns, write.began_ns));
            }
        }
        for times in acknowledged.values_mut() {
            times.sort_unstable();
            let mut latest_ns = 0;
            for (_, began_ns) in times {
                latest_ns = latest_ns.max(*began_ns);
                *began_ns = latest_ns;
            }
        }
        let answered = final_reads.iter().filter(|read| read.ended_ns.is_some());
        History {
            operations,
            acknowledged,
            final_reads: answered.map(|read| (&read.key, read)).collect(),
        }
    }

    /// Counts the requests that begin in a period.
    pub(super) fn tally(&self, period: &Range<u64>) -> Tally {
        let mut tally = Tally::default();
        let is_in_period = |operation: &&Operation| period.contains(&operation.began_ns);
        for operation in self.operations.iter().filter(is_in_period) {
            let requests = if operation.is_read {
                &mut tally.reads
            } else {
                &mut tally.writes
            };
            let Some(ended_ns) = operation.ended_ns else {
                requests.failed += 1;
                continue;
            };
            requests.latencies_ns.push(ended_ns - operation.began_ns);
            if operation.is_read {
                tally.stale.count(self.is_stale(operation));
            } else if let Some(read) = self.final_reads.get(&operation.key) {
                tally.lost.count(self.is_older(read, operation.began_ns));
            }
        }
        tally
    }

    fn is_stale(&self, read: &Operation) -> bool {
        let Some(times) = self.acknowledged.get(&read.key) else {
            return false;
        };
        let before = times.partition_point(|(ended_ns, _)| *ended_ns <= read.began_ns);
        let latest = times[..before].last();
        latest.is_some_and(|(_, began_ns)| self.is_older(read, *began_ns))
    }

    /// Whether what a read has returned is older than a write that began at this time.
    fn is_older(&self, read: &Operation, began_ns: u64) -> bool {
        let write = read.returned.and_then(|place| self.operations.get(place));
        let write = write.filter(|write| !write.is_read && write.key == read.key);
        write.is_none_or(|write| write.ended_ns.is_some_and(|ended_ns| ended_ns < began_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(began_ns: u64, ended_ns: Option<u64>) -> Operation {
        Operation {
            key: Bytes::from_static(b"key"),
            is_read: false,
            began_ns,
            ended_ns,
            returned: None,
        }
    }

    fn read(began_ns: u64, returned: Option<usize>) -> Operation {
        Operation {
            is_read: true,
            returned,
            ..write(began_ns, Some(began_ns + 1))
        }
    }

    #[test]
    fn a_read_misses_only_the_writes_that_began_after_its_value_was_written() {
        let writes = [
            write(10, Some(20)),
            write(30, Some(40)),
            write(15, Some(50)),
            write(5, None),
        ];
        for (began_ns, returned, is_stale, lost, why) in [
            (19, None, false, 3, "nothing is acknowledged yet"),
            (20, None, true, 3, "the first write is acknowledged"),
            (39, Some(0), false, 1, "the second write is under way"),
            (60, Some(0), true, 1, "the second write is later"),
            (60, Some(2), false, 0, "it is concurrent with both"),
            (60, Some(3), false, 0, "a failed write may come late"),
            (60, Some(9), true, 3, "nobody has written this"),
        ] {
            let reads = [read(began_ns, returned)];
            let history = History::new(&writes, &reads);
            assert_eq!(history.is_stale(&reads[0]), is_stale, "{why}");
            let tally = history.tally(&(0..100));
            assert_eq!((tally.lost.part, tally.lost.whole), (lost, 3), "{why}");
        }
    }

    #[test]
    fn even_the_shortest_value_names_its_write() {
        assert_eq!(place_of(&value_of(210_000, 0)), Some(210_000));
        assert_eq!(value_of(1, 16).len(), 16);
    }
}

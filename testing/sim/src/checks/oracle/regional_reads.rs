//! **Clients of one region with `local` get regular and monotonic reads among themselves, in the
//! order of versions. `each` meets the local quorum of every region.**
//!
//! So a read returns at least the version of each earlier write whose W its R meets, and of each
//! earlier read whose R and W it both meets. That also holds across ring changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::Version;

use super::Broken;
use crate::checks::history::{Ending, History, Operation, Regional};

const REGULAR: &str = "a read sees what was acknowledged before in its region";
const MONOTONIC: &str = "reads in one region never go back";

pub(super) fn check(history: &History) -> Vec<Broken> {
    let mut by_key: BTreeMap<&Bytes, Vec<(usize, &Operation)>> = BTreeMap::new();
    for (number, operation) in history.operations.iter().enumerate() {
        let operations = by_key.entry(&operation.key).or_default();
        operations.push((number, operation));
    }
    let mut broken = Vec::new();
    for operations in by_key.values() {
        for &(number, read) in operations {
            let (&Ending::Read { version: seen, .. }, Some(reader)) = (&read.ending, read.regional)
            else {
                continue;
            };
            let before = operations
                .iter()
                .filter(|(_, it)| it.returned_ns.is_some_and(|at_ns| at_ns < read.invoked_ns))
                .filter_map(|&(by, earlier)| Some((bound(earlier, reader)?, by)));
            if let Some(((version, invariant), by)) = before.max()
                && seen < Some(version)
            {
                let detail = format!(
                    "read #{number} of {:?} with {reader:?} saw {seen:?}, but #{by} had been \
                     answered with {version} before",
                    read.key
                );
                broken.push((invariant, detail));
            }
        }
    }
    broken
}

/// The version that a reader has to see because of an earlier operation, and by which invariant.
fn bound(earlier: &Operation, reader: Regional) -> Option<(Version, &'static str)> {
    let asked = earlier.regional?;
    let meets = |reach| reader.meets(reach, asked.region);
    match earlier.ending {
        Ending::Written { version } if meets(asked.w) => Some((version, REGULAR)),
        Ending::Read { version, .. } if meets(asked.r) && meets(asked.w) => {
            Some((version?, MONOTONIC))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::{get, put, version};
    use super::*;
    use crate::checks::history::Reach::{self, Each, Local, Majority};

    /// What is broken if the second of two operations reads nothing. The first has read or written.
    fn broken(is_write: bool, asked: [(usize, Reach); 2]) -> Vec<&'static str> {
        let mut history = History::default();
        match is_write {
            true => drop(put(&mut history, 1, 2, Some(version(5)))),
            false => get(&mut history, 1, 2, Some((5, &Bytes::new()))),
        }
        get(&mut history, 1, 2, None);
        for (operation, (region, reach)) in history.operations.iter_mut().zip(asked) {
            let (r, w) = (reach, reach);
            operation.regional = Some(Regional { region, r, w });
        }
        check(&history).into_iter().map(|it| it.0).collect()
    }

    #[test]
    fn a_stale_read_is_seen_where_quorums_meet() {
        for asked in [
            [(0, Local), (0, Local)],
            [(0, Each), (1, Local)],
            [(0, Local), (1, Each)],
        ] {
            assert_eq!(broken(true, asked), [REGULAR]);
            assert_eq!(broken(false, asked), [MONOTONIC]);
        }
        for asked in [
            [(0, Local), (1, Local)],
            [(0, Majority), (0, Local)],
            [(0, Local), (0, Majority)],
        ] {
            assert!(broken(true, asked).is_empty() && broken(false, asked).is_empty());
        }
    }
}

//! **A write that begins after another write of its key was acknowledged has the later version, if
//! their quorums meet; but for as much as clocks may differ unnoticed, and as long as most of them
//! are right.**
//!
//! A write with the smaller version is never read. To acknowledge it is to lose it, however durable
//! it is. Coordinators' clocks differ, so that this cannot be excluded for writes that follow each
//! other at once; but no clock that has jumped, by seconds or by days, may make it worse.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::Version;

use super::Broken;
use crate::checks::exemptions::{Exemption, Exemptions};
use crate::checks::history::{Ending, History, Operation};

const INVARIANT: &str = "an acknowledged overwrite has a later version than the value it replaces";

/// A coordinator whose clock is right acknowledges nothing that is further behind than this,
/// microseconds: a second by its own clock; and the write may have been stamped by another one,
/// before it was tried again.
const APART_US_MAX: u64 = 1_700_000;

/// With a clock that is wrong by less than the bound it may be further behind, by the bound.
const APART_UNTRUSTED_US_MAX: u64 = 6_700_000;

pub(super) fn check(history: &History, n: u8, exemptions: &Exemptions) -> Vec<Broken> {
    let mut by_key: BTreeMap<&Bytes, Vec<(usize, &Operation, Version)>> = BTreeMap::new();
    for (number, operation) in history.operations.iter().enumerate() {
        if let Ending::Written { version } = operation.ending {
            let writes = by_key.entry(&operation.key).or_default();
            writes.push((number, operation, version));
        }
    }
    let mut broken = Vec::new();
    for writes in by_key.values() {
        for &(number, write, version) in writes {
            let before = writes.iter().filter(|(_, earlier, _)| {
                let is_before = earlier.returned_ns.is_some_and(|at| at < write.invoked_ns);
                is_before && earlier.write_quorum + write.write_quorum > n
            });
            let greatest = before.map(|&(by, _, before)| (before, by)).max();
            let Some((before, by)) = greatest else {
                continue;
            };
            let lasted_ns = write.returned_ns.unwrap_or(u64::MAX) - write.invoked_ns;
            let latest_us = version.hlc.physical_us() + lasted_ns / 1_000 * 101 / 100;
            let apart_us = before.hlc.physical_us().saturating_sub(latest_us);
            let is_within_error = !write.is_clock_trusted && apart_us <= APART_UNTRUSTED_US_MAX;
            if apart_us > APART_US_MAX
                && !exemptions.grant_if(Exemption::DisputedTime, !write.is_time_agreed)
                && !exemptions.grant_if(Exemption::WrongClock, is_within_error)
            {
                let detail = format!(
                    "write #{number} of {:?} was acknowledged at {version}, but #{by} was \
                     acknowledged earlier, at {before}",
                    write.key
                );
                broken.push((INVARIANT, detail));
            }
        }
    }
    broken
}

#[cfg(test)]
mod tests {
    use mds_types::{Hlc, NodeId};

    use super::super::tests_support::put;
    use super::*;

    #[test]
    fn an_overwrite_that_nobody_will_read_is_seen() {
        let stamped = |ms: u64| {
            let hlc = Hlc::from_physical_us(ms * 1_000);
            let node = NodeId(1);
            Some(Version { hlc, node })
        };
        let mut history = History::default();
        put(&mut history, 1, 2, stamped(100_000));
        put(&mut history, 1, 2, stamped(98_900));
        put(&mut history, 1, 1, stamped(50_000));
        assert_eq!(
            check(&history, 3, &Exemptions::default()),
            [],
            "clocks differ a little, and W=1 meets nothing"
        );
        put(&mut history, 1, 2, stamped(70_000));
        assert_eq!(check(&history, 3, &Exemptions::default()).len(), 1);
    }
}

//! The members' wall clocks. Every control message carries its sender's, so a leader learns them
//! with each heartbeat.

use std::collections::BTreeMap;

use mds_types::{Hlc, NodeId};

/// A member whose clock was not heard for this long does not hold a floor back, nanoseconds: it may
/// be dead. If it lives, its stamps begin above the floor all the same, when it learns of the
/// epoch.
const CLOCK_HEARD_NS: u64 = 10_000_000_000;

/// The physical clocks of this node and of those that it has heard of lately.
#[derive(Default)]
pub(super) struct Clocks {
    own_us: u64,
    /// When a member's clock was heard, by this node's monotonic one, and what it said. Bounded by
    /// the member list.
    heard: BTreeMap<NodeId, (u64, u64)>,
}

impl Clocks {
    pub(super) fn set_own(&mut self, wall_us: u64) {
        self.own_us = wall_us;
    }

    pub(super) fn own_us(&self) -> u64 {
        self.own_us
    }

    pub(super) fn heard(&mut self, node: NodeId, now_ns: u64, clock_us: u64) {
        self.heard.insert(node, (now_ns, clock_us));
    }

    /// A floor for an epoch that begins now: the smallest clock of this node and of those heard
    /// lately. A single fast clock then does nothing, and a single slow one only delays collection.
    pub(super) fn floor(&mut self, now_ns: u64) -> Hlc {
        self.heard
            .retain(|_, (at_ns, _)| at_ns.saturating_add(CLOCK_HEARD_NS) > now_ns);
        let others = self.heard.values().map(|(_, clock_us)| *clock_us);
        Hlc::from_physical_us(others.chain([self.own_us]).min().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_clock_heard_lately_is_the_floor() {
        let mut clocks = Clocks::default();
        clocks.set_own(5_000);
        assert_eq!(clocks.floor(0), Hlc::from_physical_us(5_000));
        clocks.heard(NodeId(1), 0, 9_000);
        clocks.heard(NodeId(2), 1, 3_000);
        assert_eq!(clocks.floor(2), Hlc::from_physical_us(3_000));
        // Who has not been heard of for long holds nothing back.
        assert_eq!(
            clocks.floor(CLOCK_HEARD_NS + 1),
            Hlc::from_physical_us(5_000)
        );
    }
}

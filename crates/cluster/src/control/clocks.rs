//! The members' wall clocks. Every control message carries its sender's, so a leader learns them
//! with each heartbeat.

use std::collections::BTreeMap;

use mds_types::{Hlc, NodeId};

/// A clock that is this many nanoseconds old does not hold a floor back, because its member may be
/// dead. A live member raises its timestamps above the floor when it learns of the epoch.
const CLOCK_HEARD_NS: u64 = 10_000_000_000;

/// The wall clocks of this node, and of the members that have sent a message recently.
#[derive(Default)]
pub(super) struct Clocks {
    own_us: u64,
    /// For each member: when its clock arrived, in this node's monotonic time, and its value.
    /// Bounded by the member list.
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

    /// The floor for an epoch that begins now: the smallest recent clock. So one fast clock has no
    /// effect, and one slow clock only delays garbage collection.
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
        // An old clock holds nothing back.
        assert_eq!(
            clocks.floor(CLOCK_HEARD_NS + 1),
            Hlc::from_physical_us(5_000)
        );
    }
}

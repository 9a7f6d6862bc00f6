//! Faults that are aimed at cuts, which take too few milliseconds to meet others often. It also
//! tells the oracle of pins.
//!
//! - The coordinator's timers are late, and a member's disk is slow. Only the confirmation of the
//!   holds then keeps the cut whole.
//! - A replica is too slow to become a member of a delta's snapshot, so the members keep changing.
//! - The memtable is frozen for the pin, as a full one is. The flusher moves it into the engine
//!   while the pin is being taken.

use mds_node::store_io::{PinOp, StoreBatch};
use mds_storage::store::{Ledger, PartitionState};

use super::Process;
use crate::checks::oracle::cuts_are_of_one_instant::Pin;
use crate::world::env::Env;
use crate::world::faults::MILLISECOND_NS;

/// The timers are late for one cut in this many, and for so long.
const LATE_ONE_IN: u64 = 6;
const LATE_NS: u64 = 150 * MILLISECOND_NS;

/// Meanwhile half of the pins take this much longer, which exceeds the first hold.
const SLOW_PIN_NS: u64 = 80 * MILLISECOND_NS;

/// A replica prepares one snapshot of a backup in this many late, and by so much.
const LATE_MEMBER_ONE_IN: u64 = 3;
const LATE_MEMBER_NS: u64 = 20 * MILLISECOND_NS;

/// The flusher races with the pins of one cut in this many.
const RACE_ONE_IN: u64 = 4;

/// What the flusher does for the cuts in a group.
pub(super) struct Race {
    pub(super) freezes: bool,
    pub(super) flushes: bool,
}

impl Race {
    /// The ID of a cut decides, so that all members race.
    pub(super) fn of(group: &StoreBatch) -> Race {
        let races = |cut: u64| cut.is_multiple_of(RACE_ONE_IN);
        let ops = || group.pins.iter();
        Race {
            freezes: ops().any(|op| matches!(op, PinOp::Prepare(_, it) if races(it.snapshot))),
            flushes: ops().any(|op| matches!(op, PinOp::Take(cut, _) if races(*cut))),
        }
    }
}

/// This node is asked for a cut.
pub(super) fn delay_timers(node: usize, env: &mut Env) {
    if env.some_ns(1, LATE_ONE_IN) == 1 {
        env.counts.count("timers late during a cut");
        env.line(|| format!("the timers of node {} are late", node + 1));
        env.late_timers = (node, env.now_ns + LATE_NS);
    }
}

/// The time that a group takes besides its sync.
pub(super) fn delay_of(group: &StoreBatch, env: &mut Env) -> u64 {
    let is_tracked = |op: &_| matches!(op, PinOp::Prepare(_, it) if it.tracks_changes);
    if group.pins.iter().any(is_tracked) && env.some_ns(1, LATE_MEMBER_ONE_IN) == 1 {
        return LATE_MEMBER_NS;
    }
    let has_pin = group.pins.iter().any(|op| matches!(op, PinOp::Take(..)));
    match has_pin && env.now_ns < env.late_timers.1 {
        true => env.some_ns(0, 1) * SLOW_PIN_NS,
        false => 0,
    }
}

impl Process {
    /// The store is about to carry out a group. Its pins follow its merges.
    pub(super) fn look_at_pins(&self, group: &StoreBatch, ledger: &Ledger, env: &mut Env) {
        if !(group.merges.is_empty() && group.joints.is_empty() && group.sequences.is_empty()) {
            env.watch.cuts.stored(self.node, env.now_ns);
        }
        for op in &group.pins {
            let (PinOp::Take(cut, partitions), Some(newest)) = (op, env.watch.rings.newest())
            else {
                continue;
            };
            let mut whole = partitions.clone();
            whole.retain(|it| ledger.partition(*it).state == PartitionState::Held);
            let pin = Pin {
                node: self.node,
                id: self.node_id(),
                at_ns: env.now_ns,
                ring: newest.rings.version,
                whole,
            };
            env.watch.cuts.pinned(*cut, pin);
        }
    }
}

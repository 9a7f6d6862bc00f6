//! Lasting faults of one node. With most of them it goes on running, and answers pings.

use super::{Action, MILLISECOND_NS, Stalled};
use crate::random::Random;
use crate::world::deployment::RESERVE_BYTES;

/// The delays of slow work: noticeable, around the time in which a ping is missed, and close to
/// the timeout of a request.
const SLOW_MS: [u64; 4] = [100, 400, 1_000, 1_500];

/// The free space of a low disk: below the reserve, below half of it, and below a sixteenth.
const FREE_BYTES: [u64; 4] = [
    RESERVE_BYTES * 7 / 8,
    RESERVE_BYTES * 3 / 8,
    RESERVE_BYTES * 3 / 8,
    RESERVE_BYTES / 17,
];

/// What is wrong with a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sickness {
    /// This work takes so much longer, nanoseconds.
    Slow(Stalled, u64),
    /// This work does not return.
    Hung(Stalled),
    /// So many bytes are free, which is less than the reserve.
    LowDisk(u64),
    /// No byte is free.
    FullDisk,
    /// Every read of the disk fails with EIO.
    Unreadable,
    /// A sync fails with EIO, which stops the node.
    FailedSync,
    /// The process is killed.
    Down,
}

impl Sickness {
    pub(crate) fn draw(random: &mut Random) -> Sickness {
        use Stalled::{Disk, Reads, Runs, Store, Syncs};
        let what = [Reads, Syncs, Store, Disk][random.index(4)];
        let by_ns = SLOW_MS[random.index(SLOW_MS.len())] * MILLISECOND_NS;
        match random.below(16) {
            0..=3 => Sickness::Slow(what, by_ns),
            4..=6 => Sickness::Hung(what),
            7 => [Sickness::Slow(Runs, by_ns), Sickness::Hung(Runs)][random.index(2)],
            8..=10 => Sickness::LowDisk(FREE_BYTES[random.index(FREE_BYTES.len())]),
            11 => Sickness::FullDisk,
            12 => Sickness::Unreadable,
            13 => Sickness::FailedSync,
            _ => Sickness::Down,
        }
    }

    /// The actions that make a node sick for so long.
    pub(crate) fn actions(self, node: usize, for_ns: u64) -> Vec<Action> {
        let stall = |what, by_ns, for_ns| Action::Stall {
            node,
            what,
            by_ns,
            for_ns,
        };
        let down_ns = for_ns;
        match self {
            Sickness::Slow(what, by_ns) => vec![stall(what, Some(by_ns), for_ns)],
            Sickness::Hung(what) => vec![stall(what, None, for_ns)],
            Sickness::LowDisk(free_bytes) => vec![Action::DiskLow {
                node,
                free_bytes,
                for_ns,
            }],
            Sickness::FullDisk => {
                let full = Action::DiskFull {
                    node,
                    room_bytes: 0,
                    for_ns,
                };
                // The control thread of a real node waits until there is room for Raft's log.
                vec![full, stall(Stalled::Control, None, for_ns + 1)]
            }
            Sickness::Unreadable => vec![Action::Unreadable { node, for_ns }],
            Sickness::FailedSync => vec![Action::SyncError {
                node,
                syncs: 0,
                down_ns,
            }],
            Sickness::Down => vec![Action::Kill { node, down_ns }],
        }
    }
}

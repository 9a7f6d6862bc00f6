//! Work of a node that is slow or does not return, while the node itself runs and answers pings.
//!
//! The simulator's shell asks for the delay whenever it hands work to another thread. Without a
//! stall the delay is zero, and nothing is drawn.

use std::collections::BTreeMap;

use crate::world::faults::{SECOND_NS, Stalled};

/// A disk whose syncs take this long cannot serve requests in time.
const UNUSABLE_SYNC_NS: u64 = SECOND_NS;

/// What a thread of a node is about to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Work {
    /// Read a key that is not in memory.
    KeyRead,
    /// Read a page of a scan.
    PageRead,
    /// Read a range for other work, such as anti-entropy.
    RangeRead,
    /// Run commands of a database that read the disk or take long.
    Run,
    /// Run a long script of the Cluster port.
    Script,
    /// Sync the WAL.
    StoreSync,
    /// Flush a memtable, or write what no request waits for. Health need not notice a delay.
    Background,
    /// Sync Raft's log.
    RaftSync,
    /// A turn of gossip and Raft.
    ControlTurn,
}

impl Stalled {
    fn includes(self, work: Work) -> bool {
        let is_read = matches!(
            work,
            Work::KeyRead | Work::PageRead | Work::RangeRead | Work::Run
        );
        let is_write = matches!(work, Work::StoreSync | Work::Background);
        match self {
            Stalled::Reads => is_read,
            Stalled::Runs => matches!(work, Work::Run | Work::Script),
            Stalled::Syncs => is_write,
            Stalled::Store => is_read || is_write,
            Stalled::Disk => is_read || is_write || work == Work::RaftSync,
            Stalled::Control => work == Work::ControlTurn,
        }
    }
}

struct Stall {
    what: Stalled,
    /// None: the work returns only when the stall ends.
    by_ns: Option<u64>,
    until_ns: u64,
    /// When the threads for keys and for pages have done the reads that they have.
    busy_until_ns: [u64; 2],
    /// It has held up work that requests wait for, for longer than they may wait.
    is_evident: bool,
}

/// The latest stall of each machine.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<usize, Stall>);

impl Stalls {
    pub(crate) fn begin(&mut self, node: usize, what: Stalled, by_ns: Option<u64>, until_ns: u64) {
        let stall = Stall {
            what,
            by_ns,
            until_ns,
            busy_until_ns: [0; 2],
            is_evident: false,
        };
        self.0.insert(node, stall);
    }

    /// New work is not delayed. Work that is held up returns when its stall would have ended.
    pub(crate) fn end_all(&mut self) {
        self.0.clear();
    }

    /// Whether such work would be delayed now.
    pub(crate) fn delays(&self, node: usize, work: Work, now_ns: u64) -> bool {
        let stall = self.0.get(&node);
        stall.is_some_and(|it| now_ns < it.until_ns && it.what.includes(work))
    }

    /// How much longer this work takes if it begins now.
    pub(crate) fn delay_ns(&mut self, node: usize, work: Work, now_ns: u64) -> u64 {
        let is_delayed = self.delays(node, work, now_ns);
        let Some(stall) = self.0.get_mut(&node).filter(|_| is_delayed) else {
            return 0;
        };
        stall.is_evident |= match stall.by_ns {
            None => matches!(work, Work::KeyRead | Work::Run | Work::StoreSync),
            Some(by_ns) => work == Work::StoreSync && by_ns >= UNUSABLE_SYNC_NS,
        };
        // These threads do one read after the other.
        let mut idle_ns = 0;
        let busy_until_ns = match work {
            Work::KeyRead => &mut stall.busy_until_ns[0],
            Work::PageRead => &mut stall.busy_until_ns[1],
            _ => &mut idle_ns,
        };
        let begins_ns = now_ns.max(*busy_until_ns);
        let ends_ns = stall.by_ns.map_or(u64::MAX, |by_ns| begins_ns + by_ns);
        *busy_until_ns = ends_ns.min(stall.until_ns);
        *busy_until_ns - now_ns
    }

    /// Whether the node has met a stall that lasts and that keeps it from serving. A node
    /// that is alone and slow still serves.
    pub(crate) fn is_stuck(&self, node: usize, is_alone: bool, now_ns: u64) -> bool {
        let stall = self
            .0
            .get(&node)
            .filter(|it| !is_alone || it.by_ns.is_none());
        stall.is_some_and(|it| it.is_evident && now_ns < it.until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_delays_only_its_own_work_and_never_beyond_its_end() {
        let mut stalls = Stalls::default();
        stalls.begin(0, Stalled::Syncs, Some(30), 100);
        stalls.begin(1, Stalled::Reads, None, 100);
        assert_eq!(stalls.delay_ns(0, Work::StoreSync, 10), 30);
        assert_eq!(stalls.delay_ns(0, Work::StoreSync, 90), 10);
        assert_eq!(stalls.delay_ns(0, Work::KeyRead, 10), 0);
        assert!(!stalls.is_stuck(1, false, 10), "no read has met it yet");
        assert_eq!(stalls.delay_ns(1, Work::KeyRead, 10), 90);
        assert!(stalls.is_stuck(1, false, 99) && !stalls.is_stuck(0, false, 99));
        assert_eq!(stalls.delay_ns(1, Work::KeyRead, 100), 0);
        stalls.begin(2, Stalled::Reads, Some(30), 100);
        let delays = [10, 20].map(|now_ns| stalls.delay_ns(2, Work::KeyRead, now_ns));
        assert_eq!(delays, [30, 50], "the second read waits for the first");
    }
}

//! What an activity costs three nodes together, for tests of how that grows with the data.

use mds_testkit::allocations::Counting;
use mds_testkit::costs::Costs;
use mds_types::Record;

use super::*;

#[global_allocator]
static COUNTING: Counting = Counting;

/// The data of each test fills several memtables of this size.
const SEGMENT_BYTES: usize = 256 * 1024;

/// The records that [`Trio::load`] merges at a time.
const BATCH_RECORDS: usize = 50;

impl Trio {
    /// As [`Trio::new`], with small WAL segments.
    pub(super) fn with_small_files() -> Trio {
        let mut trio = Trio::new();
        trio.reopen_all();
        trio
    }

    /// Every process ends, and a new one opens the store with small WAL segments. Of its memory,
    /// only the view is kept.
    pub(super) fn reopen_all(&mut self) {
        (1..=3).for_each(|number| self.kill(number));
        for node in (1..=3).map(id) {
            let view = self.nodes[&node].core.view.clone();
            let TestNode { disk, engine, .. } = self.nodes.remove(&node).unwrap();
            let mut started = TestNode::start(view_of(node), disk, engine, SEGMENT_BYTES);
            started.core.on_view(view);
            self.nodes.insert(node, started);
        }
        self.revive(1);
        self.connect(id(2), id(3));
        self.connect(id(3), id(2));
    }

    /// Puts records into the engine and the epoch index of one node, without a message.
    pub(super) fn load(&mut self, number: u64, records: impl IntoIterator<Item = Record>) {
        let store = self.node(number).io.store();
        for batch in Vec::from_iter(records).chunks(BATCH_RECORDS) {
            store.merge(batch).unwrap();
            while store.flusher().work().unwrap() {}
        }
        store.freeze().unwrap();
        while store.flusher().work().unwrap() {}
    }

    /// Runs an activity. What the test holds meanwhile counts as the nodes' memory.
    pub(super) fn costs_of(&mut self, activity: impl FnOnce(&mut Trio)) -> Costs {
        self.carried = Some(BytesMut::new());
        let mut costs = Costs::of(|| activity(self));
        let mut carried = self.carried.take().unwrap();
        costs.sent_bytes = carried.len() as u64;
        while wire::next_frame(&mut carried).unwrap().is_some() {
            costs.messages += 1;
        }
        costs
    }
}

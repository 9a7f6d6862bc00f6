//! **A replica that reports a database as consistent holds exactly the batches up to some number.**
//!
//! `reform` relies on that report. The replica may also hold records of its pending batch, which a
//! takeover completes. It may have collected tombstones. Values are compared without their
//! versions, because a takeover gives a batch new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_protocol::sequence::{Acceptor, Batch, BatchId};
use mds_types::{Body, Record, Version};

use super::Broken;

const INVARIANT: &str = "a consistent replica holds a state that its database once had";

/// A database after the batches up to one.
#[derive(Default)]
struct State {
    last: BatchId,
    records: BTreeMap<Bytes, Record>,
}

/// All batches that any store was given, and the states that the replicas have to hold.
#[derive(Default)]
pub(crate) struct Prefixes {
    batches: BTreeMap<(u8, Version, u64), Arc<Batch>>,
    /// By node and database, for as long as the replica reports it as consistent.
    states: BTreeMap<(usize, u8), State>,
    /// The databases that continue after a documented loss, and so not from a prefix.
    given_up: BTreeSet<u8>,
}

impl Prefixes {
    /// A store is given a batch.
    pub(crate) fn proposed(&mut self, database: u8, batch: &Arc<Batch>) {
        let BatchId { origin, number } = batch.id();
        let known = self.batches.entry((database, origin, number));
        known.or_insert_with(|| batch.clone());
    }

    /// A database has lost all its replicas, or was named as inconsistent when the others were.
    pub(crate) fn give_up(&mut self, database: u8) {
        self.given_up.insert(database);
    }

    /// The next check of this replica looks at all keys.
    pub(crate) fn forget(&mut self, node: usize, database: u8) {
        self.states.remove(&(node, database));
    }

    /// Checks a replica that reports a database as consistent. `touched`: the keys that may have
    /// changed outside of batches. `read` returns `None` if a key cannot be judged.
    pub(crate) fn check(
        &mut self,
        (node, database): (usize, u8),
        acceptor: &Acceptor,
        mut touched: BTreeSet<Bytes>,
        read: impl Fn(&Bytes) -> Option<Option<Record>>,
    ) -> Option<Broken> {
        if self.given_up.contains(&database) {
            return None;
        }
        // A gap that anti-entropy has closed may end just before the pending batch.
        let last = match acceptor.pending() {
            Some(pending) if pending.id() != acceptor.applied() => pending.header().previous,
            _ => acceptor.applied(),
        };
        let state = self.states.entry((node, database)).or_default();
        let mut missing = Vec::new();
        let mut id = last;
        while id != state.last {
            if id.number == 0 {
                *state = State::default();
                break;
            }
            let batch = self.batches.get(&(database, id.origin, id.number))?;
            id = batch.header().previous;
            missing.push(batch);
        }
        for record in missing.iter().rev().flat_map(|batch| batch.writes()) {
            touched.insert(record.key.clone());
            state.records.insert(record.key.clone(), record.clone());
        }
        state.last = last;
        touched.iter().find_map(|key| {
            let held = read(key)?;
            let expected = state.records.get(key);
            let pending = acceptor.last().get(key);
            let is_right = content(held.as_ref()) == content(expected)
                || pending.is_some() && content(held.as_ref()) == content(pending)
                || expected.is_none() && acceptor.is_unused();
            (!is_right).then(|| {
                let detail = format!(
                    "node {} holds {held:?} after batch {} of database {database}, and not \
                     {expected:?}",
                    node + 1,
                    last.number
                );
                (INVARIANT, detail)
            })
        })
    }
}

/// What a client can see of a record.
fn content(record: Option<&Record>) -> Option<(&Body, Option<u64>)> {
    let live = record.filter(|record| record.body != Body::Tombstone);
    live.map(|record| (&record.body, record.expires_at_ms))
}

#[cfg(test)]
mod tests {
    use mds_protocol::sequence::{Commits, Header};
    use mds_types::TopologyVersion;

    use super::super::tests_support::{key, record_of, version};
    use super::*;

    #[test]
    fn a_missing_batch_and_a_record_of_a_later_one_are_seen() {
        let write = |number: u64, hlc: u64| record_of(number, hlc, &hlc.to_string().into());
        let mut prefixes = Prefixes::default();
        let mut acceptor = Acceptor::default();
        let mut header = Header::default();
        for number in 1..=2 {
            header = header.next(version(1), Commits::default(), Bytes::new());
            let batch = Arc::new(Batch::new(header.clone(), vec![write(number, 10 * number)]));
            prefixes.proposed(0, &batch);
            let accepted = acceptor.accept(version(1), TopologyVersion(1), &batch);
            acceptor = accepted.unwrap().unwrap().applied_by(&Commits::default());
        }
        let mut is_broken = |held: &[Record]| {
            prefixes.forget(0, 0);
            let read = |key: &Bytes| Some(held.iter().find(|record| record.key == key).cloned());
            prefixes
                .check((0, 0), &acceptor, [key(3)].into(), read)
                .is_some()
        };
        assert!(!is_broken(&[write(1, 10), write(2, 20)]));
        assert!(is_broken(&[write(2, 20)]));
        assert!(is_broken(&[write(1, 10), write(2, 20), write(3, 30)]));
    }
}

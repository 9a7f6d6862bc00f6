use bytes::Bytes;
use mds_storage::IndexRow;
use mds_storage::store::{Prepare, Purpose};
use mds_types::{Body, Epoch, Hlc, NodeId, PartitionId, Record, Version};
use proptest::prelude::*;

use super::*;
use crate::store_io::{EndedRound, ROWS_JOINED_MAX, ReplyTo, Ticket};

const NOW: Now = Now {
    mono_ns: 7,
    wall_us: 9_000,
};

fn wipe(partitions: &[u16]) -> LedgerOrder {
    LedgerOrder::Wipe(partitions.iter().copied().map(PartitionId).collect())
}

fn finish(partitions: &[u16]) -> LedgerOrder {
    LedgerOrder::FinishStreams(partitions.iter().copied().map(PartitionId).collect())
}

/// An order that is joined with no other.
fn forget(epoch: u64) -> LedgerOrder {
    LedgerOrder::ForgetHashes(PartitionId(7), Epoch(epoch))
}

fn batch(orders: impl IntoIterator<Item = LedgerOrder>) -> StoreBatch {
    StoreBatch {
        orders: orders.into_iter().collect(),
        ..StoreBatch::default()
    }
}

/// Adds a record of so many bytes, as far as the queue can tell.
fn add_merge(batch: &mut StoreBatch, id: u64, bytes: usize) {
    let version = Version {
        hlc: Hlc(id),
        node: NodeId(1),
    };
    let record = Record {
        key: Bytes::from_static(b"k"),
        version,
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Tombstone,
    };
    let reply_to = ReplyTo::Me;
    let ticket = Ticket {
        reply_to,
        id,
        bytes,
    };
    batch.push(ticket, Purpose::Write, record);
}

/// The groups that are taken until nothing is left.
fn groups(queue: &mut StoreQueue) -> Vec<StoreBatch> {
    let next = || (!queue.is_empty()).then(|| queue.next_group(NOW));
    std::iter::from_fn(next).collect()
}

/// What is carried out of these orders, one group after the other.
fn carried_out(orders: impl IntoIterator<Item = LedgerOrder>) -> Vec<Vec<LedgerOrder>> {
    let mut queue = StoreQueue::default();
    queue.push(batch(orders));
    let groups = groups(&mut queue).into_iter();
    groups.map(|group| group.orders).collect()
}

#[test]
fn orders_of_a_kind_are_one_order() {
    assert_eq!(
        carried_out([wipe(&[1]), wipe(&[2, 3]), wipe(&[4])]),
        [[wipe(&[1, 2, 3, 4])]]
    );
}

/// Each order is a synced write, and records that come wait for it: few and not too long.
#[test]
fn rows_are_kept_together_up_to_a_limit() {
    let row = |number: usize| IndexRow {
        partition: PartitionId(1),
        bucket: 0,
        version: Version {
            hlc: Hlc(number as u64),
            node: NodeId(1),
        },
        digest: mds_types::Digest(0),
        kind: mds_types::Kind::Value,
        key: Bytes::from_static(b"key"),
    };
    let rows = |count: usize| LedgerOrder::Rows((0..count).map(|n| (Epoch(2), row(n))).collect());
    let third = ROWS_JOINED_MAX / 3;
    assert_eq!(
        carried_out([third, third, third, third, 1].map(rows))
            .iter()
            .map(|orders| match &orders[..] {
                [LedgerOrder::Rows(rows)] => rows.len(),
                other => unreachable!("{other:?}"),
            })
            .collect::<Vec<_>>(),
        [3 * third, third + 1]
    );
}

/// A stream that ends before its partition is wiped is another thing than one that ends after.
#[test]
fn orders_do_not_overtake_each_other() {
    assert_eq!(
        carried_out([finish(&[1]), wipe(&[1]), wipe(&[2]), finish(&[2])]),
        [[finish(&[1])], [wipe(&[1, 2])], [finish(&[2])]]
    );
}

#[test]
fn orders_that_cannot_be_joined_come_one_by_one() {
    assert_eq!(
        carried_out([forget(1), forget(2), wipe(&[7])]),
        [[forget(1)], [forget(2)], [wipe(&[7])]]
    );
}

#[test]
fn too_many_orders_do_not_stand_back() {
    let carried_out = carried_out((0..2 + ORDERS_WAITING_MAX as u64).map(forget));
    assert_eq!(carried_out[0], [forget(0), forget(1)]);
    assert!(carried_out[1..].iter().all(|orders| orders.len() == 1));
}

#[test]
fn an_empty_queue_has_a_group_for_what_is_due_by_itself() {
    let mut queue = StoreQueue::default();
    let group = queue.next_group(NOW);
    assert!(group.is_empty() && queue.is_empty());
    assert_eq!((group.wall_ms, group.mono_ns), (9, 7));
}

/// What a round under this ballot asks on these keys.
fn asking(ballot: u64, keys: &[&'static str]) -> StoreBatch {
    let ask = Prepare {
        keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
        ballot: ballot_of(ballot),
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    let ticket = Ticket {
        reply_to: ReplyTo::Me,
        id: ballot,
        bytes: 0,
    };
    StoreBatch {
        asks: vec![(ticket, ask)],
        ..StoreBatch::default()
    }
}

fn ballot_of(ballot: u64) -> Version {
    Version {
        hlc: Hlc(ballot),
        node: NodeId(1),
    }
}

fn ended(ballot: u64, keys: &[&'static str]) -> EndedRound {
    EndedRound {
        keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
        ballot: ballot_of(ballot),
        is_decided: true,
    }
}

/// What a group does with rounds: which end at once, which it answers, and which end then.
fn course(mut group: StoreBatch) -> (Vec<u64>, Vec<u64>, Vec<u64>) {
    let numbers = |rounds: Vec<EndedRound>| rounds.iter().map(|round| round.ballot.hlc.0).collect();
    let before = numbers(group.take_ended());
    let asked = group.asks.iter().map(|(_, ask)| ask.ballot.hlc.0).collect();
    (before, asked, numbers(group.ended_since))
}

#[test]
fn a_vote_is_over_before_the_next_one_on_its_keys_is_answered() {
    let courses = |batches: Vec<StoreBatch>| -> Vec<_> {
        let mut queue = StoreQueue::default();
        batches.into_iter().for_each(|batch| queue.push(batch));
        groups(&mut queue).into_iter().map(course).collect()
    };
    // Another round is asked for first, in the same turn or in an earlier one.
    let mut same_turn = asking(2, &["x", "y"]);
    same_turn.ended_since.push(ended(1, &["a", "b"]));
    same_turn.asks.extend(asking(3, &["b", "c"]).asks);
    assert_eq!(courses(vec![same_turn]), [(vec![1], vec![2, 3], vec![])]);
    let mut later_turn = asking(3, &["b", "c"]);
    later_turn.ended.push(ended(1, &["a", "b"]));
    assert_eq!(
        courses(vec![asking(2, &["x", "y"]), later_turn]),
        [(vec![1], vec![2, 3], vec![])]
    );
    // Its own question waits too.
    let next = |keys| {
        let mut next = asking(3, keys);
        next.ended.push(ended(1, &["a", "b"]));
        vec![asking(1, &["a", "b"]), next]
    };
    assert_eq!(
        courses(next(&["b", "c"])),
        [(vec![], vec![1], vec![]), (vec![1], vec![3], vec![])]
    );
    assert_eq!(courses(next(&["c"])), [(vec![], vec![1, 3], vec![1])]);
}

/// What the core and the owner of the store do with a queue.
#[derive(Clone, Debug)]
enum Step {
    /// A batch with records of so many bytes each, and so many orders.
    Push {
        records: Vec<usize>,
        orders: usize,
    },
    Take,
}

fn any_step() -> impl Strategy<Value = Step> {
    let bytes = prop_oneof![9 => 0..1_000usize, 1 => 0..2 * GROUP_BYTES_MAX];
    let push = (prop::collection::vec(bytes, 0..4), 0..3usize)
        .prop_map(|(records, orders)| Step::Push { records, orders });
    prop_oneof![2 => push, 1 => Just(Step::Take)]
}

proptest! {
    /// Records and orders are numbered as they come, by one counter.
    #[test]
    fn merges_keep_their_order_and_orders_stand_back(
        steps in prop::collection::vec(any_step(), 0..200),
    ) {
        let mut queue = StoreQueue::default();
        let mut taken = Vec::new();
        let (mut number, mut pushed) = (0, 0);
        for step in steps {
            let Step::Push { records, orders } = step else {
                taken.push(queue.next_group(NOW));
                continue;
            };
            let mut batch = StoreBatch::default();
            for bytes in records {
                add_merge(&mut batch, number, bytes);
                number += 1;
                pushed += 1;
            }
            for _ in 0..orders {
                batch.orders.push(forget(number));
                number += 1;
            }
            queue.push(batch);
        }
        taken.extend(groups(&mut queue));

        let (mut merges, mut orders) = (Vec::new(), Vec::new());
        for group in &taken {
            prop_assert_eq!(group.tickets.len(), group.merges.len());
            merges.extend(group.tickets.iter().map(|ticket| ticket.id));
            let all_but_last = group.tickets.iter().rev().skip(3);
            let bytes: usize = all_but_last.map(|ticket| ticket.bytes).sum();
            prop_assert!(bytes < GROUP_BYTES_MAX, "batches of three records were joined to it");
            for order in &group.orders {
                let LedgerOrder::ForgetHashes(_, Epoch(number)) = order else {
                    unreachable!("no other kind is ordered here");
                };
                // All records that came before it are in this group or in an earlier one.
                let merged_before = merges.iter().filter(|&merge| merge < number).count() as u64;
                prop_assert_eq!(merged_before + orders.len() as u64, *number);
                orders.push(*number);
            }
        }
        prop_assert!(merges.is_sorted() && orders.is_sorted());
        prop_assert_eq!(merges.len(), pushed);
        prop_assert_eq!((merges.len() + orders.len()) as u64, number);
    }
}

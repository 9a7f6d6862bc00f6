//! Snapshots of three cores. Functions that return a number count what a backup must not show.

use mds_exec::{Program, Transaction};
use mds_mutations::{Mutation, assert_noticed};
use mds_storage::store::Settlement;
use mds_types::changes::{ChangePage, Frontier, absent};
use mds_types::database::{client_key, key_in};
use mds_types::flush::FlushCommand;
use mds_types::{Collection, Record, RingStage};

use super::collections::{fill, knowing_all};
use super::*;
use crate::snapshot::{ChangeQuery, Snapshot, SnapshotOp, SnapshotOutcome, Token};

fn take_op(whatever_is_left: bool) -> Op {
    Op::Snapshot(Box::new(SnapshotOp::Take {
        partitions: (0..8).map(PartitionId).collect(),
        whatever_is_left,
        tracks_changes: false,
    }))
}

fn wait(trio: &mut Trio, tag: u64) -> Result<Outcome, RequestError> {
    for _ in 0..2_000 {
        match trio.answer(tag) {
            Some(answer) => return answer,
            None => trio.pass_ms(10),
        }
    }
    panic!("no answer");
}

fn submit(trio: &mut Trio, node: u64, op: Op) -> u64 {
    let options = RequestOptions {
        timeout_ms: Some(15_000),
        ..RequestOptions::default()
    };
    trio.submit(node, op, options)
}

fn ask(trio: &mut Trio, node: u64, op: Op) -> Result<Outcome, RequestError> {
    let tag = submit(trio, node, op);
    wait(trio, tag)
}

fn cut_of(answer: Result<Outcome, RequestError>) -> Result<Snapshot, RequestError> {
    match answer? {
        Outcome::Snapshot(ref outcome) if let SnapshotOutcome::Taken(snapshot) = &**outcome => {
            Ok(snapshot.clone())
        }
        other => panic!("{other:?}"),
    }
}

fn take(trio: &mut Trio, node: u64) -> Result<Snapshot, RequestError> {
    cut_of(ask(trio, node, take_op(false)))
}

fn page(trio: &mut Trio, node: u64, token: &Token, after: Option<Bytes>) -> SnapshotOutcome {
    let token = token.clone();
    match ask(
        trio,
        node,
        Op::Snapshot(Box::new(SnapshotOp::Page { token, after })),
    ) {
        Ok(Outcome::Snapshot(outcome)) => *outcome,
        other => panic!("{other:?}"),
    }
}

fn records(trio: &mut Trio, node: u64, snapshot: &Snapshot) -> Vec<Record> {
    let mut all = Vec::new();
    for (token, _) in &snapshot.partitions {
        let mut after = None;
        loop {
            let SnapshotOutcome::Page { records, next } = page(trio, node, token, after) else {
                panic!("the cut is gone");
            };
            all.extend(records);
            after = next;
            if after.is_none() {
                break;
            }
        }
    }
    all
}

/// The strings of a snapshot as `key=value`, sorted.
fn shown(trio: &mut Trio, node: u64, snapshot: &Snapshot) -> Vec<String> {
    let text = |record: Record| {
        let value = record.value().unwrap().escape_ascii();
        format!("{}={value}", client_key(&record.key).escape_ascii())
    };
    let strings = records(trio, node, snapshot).into_iter();
    let strings = strings.filter(|record| record.collection().is_none());
    let mut shown: Vec<String> = strings.map(text).collect();
    shown.sort();
    shown
}

fn backup(trio: &mut Trio, node: u64) -> Vec<String> {
    let snapshot = take(trio, node).unwrap();
    shown(trio, node, &snapshot)
}

fn transaction(keys: &[Bytes], text: &str) -> Op {
    let program = |text: &str| Program::builtin(text.split(' ').map(str::to_owned));
    Op::Update {
        keys: keys.to_vec(),
        program: Transaction::new(text.split(';').map(program).collect(), vec![]).into(),
    }
}

/// Node 1 has missed a write and a delete, and node 3 is down.
fn wrong_with_a_stale_replica() -> usize {
    let mut trio = knowing_all();
    trio.put(2, "deleted", "old").unwrap();
    trio.kill(1);
    trio.put(3, "written", "new").unwrap();
    let key = "deleted".into();
    ask(&mut trio, 3, Op::Delete { key }).unwrap();
    trio.revive(1);
    trio.kill(3);
    let snapshot = take(&mut trio, 1).unwrap();
    trio.put(1, "written", "later").unwrap();
    usize::from(shown(&mut trio, 2, &snapshot) != ["written=new"])
}

#[test]
fn a_cut_has_what_was_acknowledged_before_it_with_one_node_down() {
    use Mutation::{CutDropsTombstones, CutOfMinority, CutReadsStore};
    for bug in [CutOfMinority, CutDropsTombstones, CutReadsStore] {
        assert_noticed(bug, wrong_with_a_stale_replica);
    }
}

/// Node 1 pins, and the request to hold reaches node 2 late. Meanwhile a client writes `a` through
/// nodes 1 and 3, and then `b` through all. A snapshot must not have `b` without `a`.
fn effects_without_their_cause(late_ms: u64) -> usize {
    let mut trio = knowing_all();
    trio.put(3, "warm", "").unwrap();
    trio.delayed.insert((id(1), id(3)));
    let snapshot = submit(&mut trio, 1, take_op(false));
    for _ in 0..2 {
        trio.step();
    }
    trio.delayed.insert((id(1), id(2)));
    trio.run();
    if late_ms > 0 {
        // The coordinator's timer is late, so only the replica sees that the hold is over.
        let now = trio.now_at(id(1));
        let now = trio.node(1).core.now(now);
        let mono_ns = now.mono_ns + late_ms * 1_000_000;
        let Node { core, layers } = &mut trio.node(1).core;
        layers.snapshots.expire_pins(core, Now { mono_ns, ..now });
    }
    trio.lost.insert((id(3), id(2)));
    let first = submit(&mut trio, 3, put("a", "1"));
    let is_acknowledged = trio.answer(first).is_some();
    trio.lost.clear();
    if is_acknowledged {
        trio.put(3, "b", "1").unwrap();
    }
    trio.delayed.clear();
    let snapshot = cut_of(wait(&mut trio, snapshot)).unwrap();
    if !is_acknowledged {
        wait(&mut trio, first).expect("a hold refuses no write");
    }
    usize::from(shown(&mut trio, 1, &snapshot) == ["b=1", "warm="])
}

#[test]
fn a_cut_is_of_one_instant() {
    assert_noticed(Mutation::StoresWhileHeld, || effects_without_their_cause(0));
    assert_noticed(Mutation::HoldUnconfirmed, || {
        effects_without_their_cause(60)
    });
}

/// A snapshot begins at each step of a transaction, and a node stops at that step.
fn torn_or_lost(keys: [Bytes; 2], names: [&str; 2]) -> usize {
    let [x, y] = names;
    let both = |value| format!("SET {x} {value};SET {y} {value}");
    let is_wrong = |(steps, frozen): &(usize, u64)| {
        let mut trio = knowing_all();
        ask(&mut trio, 2, transaction(&keys, &both(1))).unwrap();
        let tag = submit(&mut trio, 2, transaction(&keys, &both(2)));
        for _ in 0..*steps {
            trio.step();
        }
        trio.frozen.insert(id(*frozen));
        let is_acknowledged = trio.answers.contains_key(&tag);
        let shown = backup(&mut trio, frozen % 3 + 1);
        let is = |value| shown == names.map(|name| format!("{name}={value}"));
        !(is(2) || is(1) && !is_acknowledged)
    };
    let cases = (0..10).flat_map(|steps| (1..=3).map(move |frozen| (steps, frozen)));
    cases.filter(is_wrong).count()
}

#[test]
fn a_paxos_round_is_in_a_cut_whole_or_not_at_all() {
    let names = ["{t}x", "{t}y"];
    assert_noticed(Mutation::CutSkipsIntents, || {
        torn_or_lost(names.map(Bytes::from), names)
    });
}

#[test]
fn a_batch_that_is_committed_and_still_pending_is_in_a_cut() {
    let names = ["x", "y"];
    assert_noticed(Mutation::CutLacksHead, || {
        torn_or_lost(names.map(|name| key_in(0, name.as_bytes())), names)
    });
}

#[test]
fn a_flush_that_is_committed_and_still_pending_is_in_a_cut() {
    let is_back = |(steps, frozen): &(usize, u64)| {
        let mut trio = knowing_all();
        for (database, name) in [(0, "flushed"), (1, "kept")] {
            let keys = [key_in(database, name.as_bytes())];
            ask(&mut trio, 2, transaction(&keys, &format!("SET {name} v"))).unwrap();
        }
        let tag = submit(&mut trio, 2, Op::flush(0));
        for _ in 0..*steps {
            trio.step();
        }
        trio.frozen.insert(id(*frozen));
        let is_acknowledged = trio.answers.contains_key(&tag);
        let shown = backup(&mut trio, frozen % 3 + 1);
        shown != ["kept=v"] && (is_acknowledged || shown != ["flushed=v", "kept=v"])
    };
    assert_noticed(Mutation::CutLacksHead, || {
        let cases = (0..8).flat_map(|steps| (1..=3).map(move |frozen| (steps, frozen)));
        cases.filter(is_back).count()
    });
}

#[test]
fn a_cut_has_the_id_of_the_last_flush_and_the_records_of_its_batch() {
    let mut trio = knowing_all();
    let keys = [key_in(0, b"old"), key_in(0, b"new")];
    ask(&mut trio, 1, transaction(&keys, "SET old v")).unwrap();
    let mut last_command = None;
    for node in 1..=3 {
        let flush = Op::Flush {
            database: 1,
            flushall: Some(node),
        };
        ask(&mut trio, node, flush).unwrap();
        ask(&mut trio, node, transaction(&keys, "FLUSHDB;SET new v")).unwrap();
        assert_eq!(backup(&mut trio, node), ["new=v"]);
        ask(&mut trio, node, transaction(&keys, "SET old v")).unwrap();
        let records = take(&mut trio, node).unwrap().flush_records;
        assert_eq!(records[&1].command, FlushCommand::of_all(node));
        let command = records[&0].command;
        assert_ne!(last_command.replace(command), Some(command));
    }
}

#[test]
fn a_replica_that_is_copying_a_partition_is_no_member() {
    assert_noticed(Mutation::CutOfStreamingReplica, || {
        let mut trio = knowing_all();
        trio.kill(2);
        trio.put(3, "k", "v").unwrap();
        let partition = trio.node(1).core.partition_of(b"k");
        let store = trio.node(1).io.store();
        store.begin_wipe(&[partition]).unwrap();
        while store.continue_wipe().unwrap() != mds_storage::store::WipeProgress::Done {
            store.flusher().work().unwrap();
        }
        let empty = Settlement {
            partition,
            epoch: Epoch(0),
            chain: 0,
        };
        store.begin_streams(&[empty]).unwrap();
        trio.revive(2);
        trio.kill(3);
        take(&mut trio, 1).map_or(0, |snapshot| 1 - shown(&mut trio, 1, &snapshot).len())
    });
}

/// In the last stage of a change from node 1 alone to node 2 alone, only node 2 is written.
#[test]
fn a_cut_pins_the_ring_that_is_read() {
    assert_noticed(Mutation::CutOfOneRing, || {
        let mut trio = knowing_all();
        for number in 1..=3 {
            let mut view = ClusterView::clone(&trio.node(number).core.view);
            let only = |index: usize| {
                let mut ring = view.rings.current.clone();
                let members = vec![ring.topology.members[index].clone()];
                Arc::make_mut(&mut ring.topology).members = members;
                let config = &mut ring.config;
                (config.replicas, config.read_quorum, config.write_quorum) = (1, 1, 1);
                ring
            };
            view.rings = Arc::new(Rings {
                stage: RingStage::Cleanup,
                current: only(0),
                next: Some(only(1)),
                ..Rings::clone(&view.rings)
            });
            trio.node(number).core.on_view(Arc::new(view));
        }
        trio.put(2, "k", "v").unwrap();
        take(&mut trio, 2).map_or(1, |snapshot| 1 - shown(&mut trio, 2, &snapshot).len())
    });
}

#[test]
fn without_a_majority_only_whatever_is_left_gets_a_cut() {
    let mut trio = knowing_all();
    trio.put(1, "k", "v").unwrap();
    trio.kill(2);
    trio.kill(3);
    let error = take(&mut trio, 1).unwrap_err().to_string();
    assert!(
        error.ends_with("partitions 0, 1, 2, 3, 4, 5, 6, 7"),
        "{error}"
    );
    let snapshot = cut_of(ask(&mut trio, 1, take_op(true))).unwrap();
    assert!(
        snapshot
            .partitions
            .iter()
            .all(|(_, has_quorum)| !has_quorum)
    );
    assert_eq!(shown(&mut trio, 1, &snapshot), ["k=v"]);
}

#[test]
fn a_hold_ends_by_itself_when_its_coordinator_stops() {
    for steps in 0..8 {
        let mut trio = knowing_all();
        trio.put(2, "warm", "").unwrap();
        submit(&mut trio, 1, take_op(false));
        for _ in 0..steps {
            trio.step();
        }
        trio.frozen.insert(id(1));
        let write = submit(&mut trio, 2, put("k", "v"));
        trio.pass_ms(60);
        assert!(matches!(trio.answer(write), Some(Ok(_))), "{steps}");
    }
}

#[test]
fn the_abandoned_pins_of_a_follower_give_way_and_that_of_an_export_does_not() {
    let mut trio = knowing_all();
    let export = take(&mut trio, 1).unwrap();
    for _ in 0..6 {
        let op = SnapshotOp::Take {
            partitions: vec![PartitionId(0)],
            whatever_is_left: false,
            tracks_changes: true,
        };
        let delta = cut_of(ask(&mut trio, 1, Op::Snapshot(Box::new(op)))).unwrap();
        assert_eq!(delta.partitions[0].0.members.len(), 3);
        trio.pass_ms(1_000);
    }
    let read = page(&mut trio, 1, &export.partitions[0].0, None);
    assert!(matches!(read, SnapshotOutcome::Page { .. }));
}

#[test]
fn pins_are_few_and_end_unless_their_cut_is_read() {
    let mut trio = knowing_all();
    let [read, idle, ..] = [(); 6].map(|()| take(&mut trio, 1).unwrap());
    // Node 3 has no pins, and is no majority.
    let error = take(&mut trio, 1).unwrap_err().to_string();
    assert!(error.contains("6 other backups are running"), "{error}");
    let is_gone = |trio: &mut Trio, snapshot: &Snapshot| {
        matches!(
            page(trio, 3, &snapshot.partitions[0].0, None),
            SnapshotOutcome::Gone(_)
        )
    };
    for _ in 0..2 {
        assert!(!is_gone(&mut trio, &read));
        for _ in 0..200 {
            trio.step_for_us(200_000);
            trio.run();
        }
    }
    assert!(is_gone(&mut trio, &idle) && !is_gone(&mut trio, &read));
    ask(
        &mut trio,
        3,
        Op::Snapshot(Box::new(SnapshotOp::Release(read.id))),
    )
    .unwrap();
    trio.run();
    assert!(is_gone(&mut trio, &read));
}

#[test]
fn the_next_cut_avoids_a_replica_that_cannot_read_its_pin() {
    let mut trio = knowing_all();
    trio.put(1, "k", "v").unwrap();
    let store = trio.node(1).io.store();
    store.freeze().unwrap();
    store.flusher().work().unwrap();
    trio.node(1).engine.damage(b"k");
    let partition = usize::from(trio.node(1).core.partition_of(b"k").0);
    let snapshot = take(&mut trio, 1).unwrap();
    let read = page(&mut trio, 1, &snapshot.partitions[partition].0, None);
    assert_eq!(read, SnapshotOutcome::Gone(id(1)));
    assert_eq!(backup(&mut trio, 1), ["k=v"]);
}

#[test]
fn a_cut_has_the_pages_of_living_collections_only() {
    let mut trio = knowing_all();
    let pages = |trio: &mut Trio, after_first: bool| {
        let snapshot = take(trio, 2).unwrap();
        let all = records(trio, 2, &snapshot).into_iter();
        let mut pages: Vec<Record> = all
            .filter(|it| it.collection() == Some(Collection::Page))
            .collect();
        if after_first {
            // A page of the snapshot that begins within the tree has to look up its owner page.
            let partition = usize::from(trio.node(1).core.partition_of(b"h").0);
            let after = Some(pages.remove(0).key);
            let SnapshotOutcome::Page { mut records, .. } =
                page(trio, 2, &snapshot.partitions[partition].0, after)
            else {
                panic!("the cut is gone");
            };
            records.retain(|it| it.key != "h");
            assert_eq!(records, pages);
            let token = snapshot.partitions[partition].0.clone();
            let keys = vec![pages[1].key.clone(), "absent".into(), pages[0].key.clone()];
            let read = ask(
                trio,
                3,
                Op::Snapshot(Box::new(SnapshotOp::Get { token, keys })),
            );
            let (records, next) = (pages[..2].to_vec(), None);
            let expected = SnapshotOutcome::Page { records, next };
            assert_eq!(read, Ok(Outcome::Snapshot(Box::new(expected))));
        }
        ask(
            trio,
            2,
            Op::Snapshot(Box::new(SnapshotOp::Release(snapshot.id))),
        )
        .unwrap();
        pages.len()
    };
    let stored = |trio: &mut Trio| {
        let reader = trio.node(1).io.store().reader();
        let all = reader
            .scan(reader.partition_of(b"h"), None, 10_000)
            .unwrap();
        let is_page = |it: &&Record| it.collection() == Some(Collection::Page);
        all.iter().filter(is_page).count()
    };
    fill(&mut trio, 1, 7);
    let count = stored(&mut trio);
    assert!(count > 5);
    assert_eq!(pages(&mut trio, false), count);
    assert_eq!(pages(&mut trio, true), count - 1);
    trio.put(1, "h", "a string").unwrap();
    assert_eq!((pages(&mut trio, false), stored(&mut trio)), (0, count));
}

#[test]
fn expired_values_and_keyspaces_that_are_loading_are_left_out() {
    let mut trio = knowing_all();
    let now_ms = trio.time().wall_ms();
    for (key, left_ms) in [("expired", 10), ("expiring", 500)] {
        let op = Op::Put {
            key: key.into(),
            value: "v".into(),
            expires_at_ms: Some(now_ms + left_ms),
        };
        ask(&mut trio, 1, op).unwrap();
    }
    trio.pass_ms(20);
    let snapshot = take(&mut trio, 1).unwrap();
    trio.pass_ms(600);
    assert_eq!(shown(&mut trio, 1, &snapshot), ["expiring=v"]);

    trio.put(1, "outside", "v").unwrap();
    let op = transaction(&[key_in(3, b"inside")], "SET inside v");
    ask(&mut trio, 1, op).unwrap();
    let mut view = ClusterView::clone(&trio.node(1).core.view);
    view.load = Some(mds_cluster::state::Load {
        id: 1,
        databases: [3].into_iter().collect(),
        has_cluster_keys: false,
        note: String::new(),
    });
    trio.node(1).core.on_view(Arc::new(view));
    let snapshot = take(&mut trio, 1).unwrap();
    assert!(snapshot.loading.includes(Some(3)) && !snapshot.loading.includes(None));
    assert_eq!(shown(&mut trio, 2, &snapshot), ["outside=v"]);
}

/// Takes a snapshot of a key's partition, and reads its changes.
fn changes(
    trio: &mut Trio,
    node: u64,
    key: &[u8],
    since: Option<Frontier>,
) -> (Snapshot, ChangePage) {
    let (snapshot, page) = changes_if_known(trio, node, key, since);
    (snapshot, page.unwrap())
}

fn changes_if_known(
    trio: &mut Trio,
    node: u64,
    key: &[u8],
    since: Option<Frontier>,
) -> (Snapshot, Option<ChangePage>) {
    let partitions = vec![trio.node(node).core.partition_of(key)];
    let take = SnapshotOp::Take {
        partitions,
        whatever_is_left: false,
        tracks_changes: true,
    };
    let snapshot = cut_of(ask(trio, node, Op::Snapshot(Box::new(take)))).unwrap();
    let query = ChangeQuery {
        token: snapshot.partitions[0].0.clone(),
        after: None,
        since,
        keys: Vec::new(),
    };
    match ask(
        trio,
        node,
        Op::Snapshot(Box::new(SnapshotOp::Changes(vec![query]))),
    ) {
        Ok(Outcome::Snapshot(ref it)) if let SnapshotOutcome::Changes(pages) = &**it => {
            (snapshot, pages[0].clone())
        }
        other => panic!("{other:?}"),
    }
}

/// Stores the only record of epoch 1, and closes that.
fn complete_epoch(trio: &mut Trio, node: u64) {
    let mut record = absent("{t}settled".into());
    record.version.hlc.0 = 9;
    record.epoch = Epoch(1);
    let store = trio.node(node).io.store();
    store.merge(&[record]).unwrap();
    store.close_epochs(Epoch(1)).unwrap();
}

fn settle_epoch(trio: &mut Trio, node: u64) {
    complete_epoch(trio, node);
    let settlement = Settlement {
        partition: trio.node(node).core.partition_of(b"{t}"),
        epoch: Epoch(1),
        chain: 11,
    };
    trio.node(node).io.store().settle(&[settlement]).unwrap();
}

#[test]
fn a_member_without_a_position_needs_another_to_list_the_settled_epochs() {
    let mut trio = knowing_all();
    let mut since = changes(&mut trio, 1, b"{t}", None).1.frontier;
    since.positions.retain(|node, _| *node == NodeId(1));
    settle_epoch(&mut trio, 3);
    let (_, page) = changes_if_known(&mut trio, 1, b"{t}", Some(since.clone()));
    assert_eq!(page, None);
    settle_epoch(&mut trio, 1);
    let (_, page) = changes(&mut trio, 1, b"{t}", Some(since));
    assert_eq!(page.changes.len(), 1);
}

#[test]
fn only_the_changes_are_read_if_a_returned_replica_is_the_first_to_settle_an_epoch() {
    for is_flushed in [false, true] {
        let mut trio = knowing_all();
        let mut since = changes(&mut trio, 1, b"{t}", None).1.frontier;
        since.positions.remove(&NodeId(3));
        for node in [1, 2] {
            complete_epoch(&mut trio, node);
            if is_flushed {
                let store = trio.node(node).io.store();
                store.freeze().unwrap();
                while store.flusher().work().unwrap() {}
            }
        }
        settle_epoch(&mut trio, 3);
        let (_, page) = changes(&mut trio, 1, b"{t}", Some(since));
        let changed = page
            .changes
            .iter()
            .map(|change| (&change.record.key[..], change.copies));
        assert!(changed.eq([(&b"{t}settled"[..], 3)]), "{page:?}");
        assert_eq!(page.frontier.settled, Epoch(1));
        let (_, page) = changes(&mut trio, 1, b"{t}", Some(page.frontier));
        assert_eq!(page.changes, []);
    }
}

#[test]
fn a_replica_that_was_read_before_a_move_lists_its_unsettled_keys_again() {
    for is_flushed in [false, true] {
        let mut trio = knowing_all();
        changes(&mut trio, 1, b"{t}", None);
        let mut record = absent("{t}single".into());
        record.version.hlc.0 = 9;
        record.epoch = Epoch(1);
        let store = trio.node(1).io.store();
        store.merge(&[record]).unwrap();
        if is_flushed {
            store.freeze().unwrap();
            while store.flusher().work().unwrap() {}
        }
        let mut since = changes(&mut trio, 1, b"{t}", None).1.frontier;
        let (_, page) = changes(&mut trio, 1, b"{t}", Some(since.clone()));
        assert_eq!(page.changes, []);
        since.read_before_move.insert(NodeId(1));
        let (_, page) = changes(&mut trio, 1, b"{t}", Some(since));
        let copies = page.changes.iter().map(|change| change.copies);
        assert!(copies.eq([1]));
    }
}

#[test]
fn a_key_that_any_member_lists_is_read_from_all() {
    let store = |trio: &mut Trio, node, name: &str, version| {
        let mut record = absent(format!("{{t}}{name}").into());
        (record.version.hlc.0, record.epoch) = (version, Epoch(1));
        trio.node(node).io.store().merge(&[record]).unwrap();
    };
    for bug in [Mutation::DeltaOfOneMember, Mutation::DeltaReadsListersOnly] {
        assert_noticed(bug, || {
            let mut trio = knowing_all();
            for node in [1, 2] {
                store(&mut trio, node, "late", 9);
                store(&mut trio, node, "unchanged", 8);
            }
            let since = changes(&mut trio, 1, b"{t}", None).1.frontier;
            for (node, name) in [(1, "a"), (2, "b"), (3, "late")] {
                store(&mut trio, node, name, node);
            }
            let read = changes(&mut trio, 1, b"{t}", Some(since)).1.changes;
            usize::from(
                read.iter()
                    .map(|it| (it.record.version.hlc.0, it.copies))
                    .ne([(1, 1), (2, 1), (9, 2)]),
            )
        });
    }
}

#[test]
fn a_pending_batch_is_among_the_changes_and_counts_as_no_copy() {
    let key = key_in(0, b"k");
    let is_wrong = |steps: &usize| {
        let mut trio = knowing_all();
        ask(
            &mut trio,
            2,
            transaction(&[key_in(0, b"warm")], "SET warm 1"),
        )
        .unwrap();
        let since = changes(&mut trio, 1, &key, None).1.frontier;
        submit(
            &mut trio,
            2,
            transaction(std::slice::from_ref(&key), "SET k 1"),
        );
        for _ in 0..steps / 3 {
            trio.step();
        }
        let frozen = *steps as u64 % 3 + 1;
        trio.frozen.insert(id(frozen));
        let (snapshot, page) = changes(&mut trio, frozen % 3 + 1, &key, Some(since));
        let stored = (1..=3)
            .filter(|it| {
                trio.node(*it)
                    .io
                    .store()
                    .reader()
                    .get(&key)
                    .unwrap()
                    .is_some()
            })
            .count();
        match page.changes.iter().find(|it| it.record.key == key) {
            Some(change) => usize::from(change.copies) > stored,
            None => shown(&mut trio, frozen % 3 + 1, &snapshot).len() > 1,
        }
    };
    for bug in [
        Mutation::DeltaLacksPending,
        Mutation::PendingKeyClosed,
        Mutation::PendingCountsAsStored,
    ] {
        assert_noticed(bug, || (0..24).filter(is_wrong).count());
    }
}

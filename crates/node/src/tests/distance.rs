//! Three cores at distant sites, with default settings.

use std::time::Duration;

use super::*;
use crate::snapshot::{ChangeQuery, Snapshot, SnapshotOp, SnapshotOutcome};

/// The round trips between nodes 1 and 2, 2 and 3, and 1 and 3.
const CONTINENTS_MS: [u64; 3] = [80, 180, 220];

/// Each node of [`CONTINENTS_MS`] with its round trip to the nearest majority.
const MAJORITY_MS: [(u64, u64); 3] = [(1, 80), (2, 80), (3, 180)];

/// Nodes that have had the time to measure these round trips.
fn apart(round_trips_ms: [u64; 3]) -> Trio {
    let mut trio = Trio::new();
    for ((one, other), ms) in [(1, 2), (2, 3), (1, 3)].into_iter().zip(round_trips_ms) {
        trio.one_way_ms.insert((id(one), id(other)), ms / 2);
        trio.one_way_ms.insert((id(other), id(one)), ms / 2);
    }
    trio.pass_ms(4_000);
    trio
}

/// The outcome of a request, and how many milliseconds it has taken.
#[track_caller]
fn timed(trio: &mut Trio, node: u64, op: Op) -> (Outcome, u64) {
    let tag = trio.submit(node, op, RequestOptions::default());
    let mut took_ms = 0;
    loop {
        match trio.answer(tag) {
            Some(answer) => return (answer.unwrap(), took_ms),
            None => trio.pass_ms(10),
        }
        took_ms += 10;
    }
}

#[track_caller]
fn snapshot(trio: &mut Trio, node: u64, op: SnapshotOp) -> (SnapshotOutcome, u64) {
    match timed(trio, node, Op::Snapshot(Box::new(op))) {
        (Outcome::Snapshot(outcome), took_ms) => (*outcome, took_ms),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn take(trio: &mut Trio, node: u64) -> (Snapshot, u64) {
    let op = SnapshotOp::Take {
        partitions: (0..8).map(PartitionId).collect(),
        whatever_is_left: false,
        tracks_changes: true,
    };
    match snapshot(trio, node, op) {
        (SnapshotOutcome::Taken(snapshot), took_ms) => (snapshot, took_ms),
        other => panic!("{other:?}"),
    }
}

#[test]
fn nodes_measure_their_round_trips_and_majorities() {
    let mut trio = apart(CONTINENTS_MS);
    let (all, ms) = ([1, 2, 3].map(id), |ms| Some(Duration::from_millis(ms)));
    let core = &trio.node(1).core;
    assert_eq!(all.map(|node| core.round_trip(node)), [0, 80, 220].map(ms));
    assert_eq!(core.majority_distance(&all), ms(80));
    trio.kill(2);
    assert_eq!(trio.node(1).core.majority_distance(&all), ms(220));
    trio.kill(3);
    assert_eq!(trio.node(1).core.majority_distance(&all), None);
}

#[test]
fn a_read_asks_only_the_nearest_replica() {
    let mut trio = apart(CONTINENTS_MS);
    for (node, majority_ms) in MAJORITY_MS {
        for key in 0..8 {
            let key = format!("k{node}{key}");
            assert_eq!(timed(&mut trio, node, put(&key, "v")).1, majority_ms);
            assert_eq!(timed(&mut trio, node, get(&key)).1, majority_ms);
            // With its own R, a read has no share in the quorum of the turn.
            let options = RequestOptions {
                read_quorum: Some(mds_types::Quorum::Count(2)),
                ..RequestOptions::default()
            };
            let tag = trio.submit(node, get(&key), options);
            trio.run();
            trio.pass_ms(majority_ms);
            assert!(matches!(trio.answer(tag), Some(Ok(_))));
        }
        assert_eq!(trio.node(node).core.stats().hedges, 0);
    }
}

#[test]
fn a_read_is_hedged_soon_after_the_round_trip_of_the_nearest_replica() {
    let mut trio = apart(CONTINENTS_MS);
    trio.frozen.insert(id(2));
    let (_, took_ms) = timed(&mut trio, 1, get("k"));
    assert!((80 + 220..=120 + 220).contains(&took_ms), "{took_ms}");
}

#[test]
fn a_read_takes_one_round_trip_while_a_site_is_cut_off_and_a_write_at_most_two() {
    let mut trio = apart(CONTINENTS_MS);
    trio.frozen.insert(id(1));
    trio.pass_ms(2_000);
    for node in [2, 3] {
        assert_eq!(trio.node(node).core.usable_peers(), [id(5 - node)]);
        for key in 0..8 {
            let key = format!("k{node}{key}");
            assert!(timed(&mut trio, node, put(&key, "v")).1 <= 2 * 180);
            assert_eq!(timed(&mut trio, node, get(&key)).1, 180);
        }
    }
}

/// Without their proposer, the loser could not prove that the silent replica lacks its write.
#[test]
fn writes_that_race_while_a_site_is_cut_off_both_succeed() {
    let mut trio = apart(CONTINENTS_MS);
    trio.frozen.insert(id(1));
    trio.pass_ms(2_000);
    for key in (0..8).map(|key| format!("k{key}")) {
        let write = |node: u64| put(&key, &node.to_string());
        let tags = [2, 3].map(|node| trio.submit(node, write(node), RequestOptions::default()));
        trio.pass_ms(2_000);
        for tag in tags {
            trio.answer(tag).unwrap().unwrap();
        }
        let stored = trio.stored(&key);
        assert_eq!(stored[1], stored[2]);
    }
}

#[test]
fn a_peer_at_400_ms_stays_usable() {
    let mut trio = apart([400; 3]);
    for _ in 0..300 {
        trio.pass_ms(10);
        assert_eq!(trio.node(1).core.usable_peers(), [id(2), id(3)]);
    }
    assert_eq!(timed(&mut trio, 1, put("k", "v")).1, 400);
}

#[test]
fn a_snapshot_takes_three_round_trips_and_its_hold_is_no_slow_disk() {
    let mut trio = apart([400; 3]);
    timed(&mut trio, 1, put("warm", ""));
    assert_eq!(take(&mut trio, 1).1, 3 * 400);
    let op = SnapshotOp::Take {
        partitions: vec![PartitionId(0)],
        whatever_is_left: false,
        tracks_changes: true,
    };
    let tag = trio.submit(1, Op::Snapshot(Box::new(op)), RequestOptions::default());
    for step in 0..150 {
        trio.submit(1, put(&format!("k{step}"), "v"), RequestOptions::default());
        trio.pass_ms(10);
        assert!(!trio.node(1).core.abilities.is_any_lagging);
    }
    trio.answer(tag).unwrap().unwrap();
}

#[test]
fn two_megabytes_of_a_snapshot_are_read_in_two_round_trips() {
    let mut trio = apart(CONTINENTS_MS);
    let value = "v".repeat(4_000);
    for key in 0..540 {
        let write = put(&format!("k{key}"), &value);
        trio.submit(3, write, RequestOptions::default());
    }
    trio.pass_ms(1_000);
    let query = |(token, _)| ChangeQuery {
        token,
        after: None,
        since: None,
        keys: Vec::new(),
    };
    let partitions = take(&mut trio, 3).0.partitions;
    let mut queries: Vec<ChangeQuery> = partitions.into_iter().map(query).collect();
    let (mut keys, mut total_ms) = (0, 0);
    while !queries.is_empty() {
        let op = SnapshotOp::Changes(queries.clone());
        let (SnapshotOutcome::Changes(pages), took_ms) = snapshot(&mut trio, 3, op) else {
            panic!("the snapshot is gone");
        };
        total_ms += took_ms;
        for page in pages.into_iter().flatten() {
            keys += page.changes.len();
            match page.next {
                None => drop(queries.remove(0)),
                next => queries[0].after = next,
            }
        }
    }
    assert_eq!((keys, total_ms), (540, 2 * 180));
}

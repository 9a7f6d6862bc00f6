//! What clients see of three cores, and what lies on their disks.

mod ability;
mod allocations;
mod anti_entropy;
mod batched;
mod blocking;
mod bounds;
mod catch_up;
mod changes;
mod cleanup;
mod clocks;
mod cold_reads;
mod collections;
mod condition;
mod copies;
mod costs;
mod damage;
mod distance;
mod distant_paxos;
mod distant_sequencer;
mod early_reads;
mod flushes;
mod full_repair;
mod gc;
mod hint_expiry;
mod homes;
mod housekeeping;
mod large_values;
mod listings;
mod loading;
mod memory;
mod network;
mod notices;
mod old_release;
mod own_copy;
mod pages;
pub(crate) mod paxos;
mod planted;
mod polls;
mod provisional;
mod pubsub;
mod refill;
mod relief;
mod reloads;
mod renewals;
mod repair_growth;
mod retries;
mod run_ahead;
mod scripts;
mod scrub;
mod sequencer;
mod sites;
mod snapshots;
mod space;
mod trace;
pub(crate) mod trio;
mod weak_writes;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::{ClusterView, MemberState};
use mds_dynamo::coordinator::large_writes::LargeWrites;
use mds_dynamo::net::links::Links;
use mds_types::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use mds_types::slot::partition_of;
use mds_types::{
    Epoch, Hlc, HlcClock, NodeId, PartitionId, Rings, Topology, TopologyVersion, Version,
};

use crate::api::{
    Awaited, Now, Op, Outcome, Request, RequestError, RequestOptions, Stamp, Submit, Tag,
};
use crate::paxos::Proposer;
use crate::store_io::LedgerOrder;
use crate::wire::Message;
use crate::*;

use trio::{TestNode, Trio, get, id, put, value_of, view_of};

fn count_of(partition: PartitionId) -> Op {
    let prefix = Bytes::new();
    Op::Count { partition, prefix }
}

fn same(value: &str) -> Vec<Option<String>> {
    vec![Some(value.to_owned()); 3]
}

#[test]
fn a_write_through_any_node_is_read_through_any_other_and_lies_on_all() {
    let mut trio = Trio::new();
    for writer in 1..=3 {
        let (key, value) = (format!("k{writer}"), format!("v{writer}"));
        trio.put(writer, &key, &value).unwrap();
        for reader in 1..=3 {
            assert_eq!(trio.get(reader, &key), Ok(Some(value.clone())));
        }
        assert_eq!(trio.stored(&key), same(&value));
    }
    assert_eq!(trio.get(1, "absent"), Ok(None));
    assert_eq!(trio.node(1).core.in_flight(), 0);
}

#[test]
fn later_writes_win_whatever_node_stamps_them() {
    let mut trio = Trio::new();
    let first = trio.put(1, "k", "one").unwrap();
    let second = trio.put(2, "k", "two").unwrap();
    let third = trio.put(3, "k", "three").unwrap();
    assert!(
        first < second && second < third,
        "the clock follows causality"
    );
    assert_eq!(trio.stored("k"), same("three"));
}

#[test]
fn with_two_of_three_dead_requests_fail_at_once_with_numbers_and_nothing_is_done() {
    let mut trio = Trio::new();
    trio.put(1, "k", "before").unwrap();
    trio.kill(2);
    trio.kill(3);
    let error = trio.put(1, "k", "after").unwrap_err();
    assert_eq!(error.to_string(), "needed 2, got 1 of 3");
    assert!(matches!(error, RequestError::Unavailable { .. }));
    assert_eq!(
        trio.get(1, "k").unwrap_err().to_string(),
        "needed 2, got 1 of 3"
    );
    assert_eq!(trio.stored("k"), same("before"));
    let all = RequestOptions {
        read_quorum: Some(mds_types::Quorum::Count(3)),
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, get("k"), all);
    let error = trio.answer(tag).unwrap().unwrap_err();
    assert_eq!(error.to_string(), "needed 3, got 1 of 3");
    // Weaker quorums still work, and say no more than they are.
    let options = RequestOptions {
        read_quorum: Some(mds_types::Quorum::Count(1)),
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, get("k"), options);
    assert_eq!(
        value_of(trio.answer(tag).unwrap().unwrap()),
        Some("before".to_owned())
    );
    trio.revive(2);
    trio.put(1, "k", "again").unwrap();
}

#[test]
fn what_a_dead_replica_misses_is_hinted_and_delivered_on_its_return() {
    let mut trio = Trio::without_paxos();
    trio.put(1, "k", "old").unwrap();
    trio.kill(3);
    for number in 0..100 {
        trio.put(1, &format!("k{number}"), "new").unwrap();
    }
    trio.put(2, "k", "new").unwrap();
    assert_eq!(
        trio.stored("k"),
        [Some("new".into()), Some("new".into()), Some("old".into())]
    );
    assert_eq!(trio.node(1).core.stats().hints_stored, 100);
    trio.pass_ms(1_000);
    assert_eq!(
        trio.node(1).core.stats().hints_delivered,
        0,
        "nobody to deliver to"
    );
    trio.revive(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.stored("k"), same("new"));
    assert_eq!(trio.stored("k99"), same("new"));
    let stats = trio.node(1).core.stats();
    assert_eq!((stats.hints_delivered, stats.hints_pending), (100, 0));
}

#[test]
fn a_hint_of_a_closed_epoch_does_not_count_as_delivered() {
    let mut trio = Trio::without_paxos();
    trio.kill(3);
    trio.put(1, "k", "v").unwrap();
    trio.enter(3);
    trio.pass_ms(500);
    trio.revive(3);
    trio.pass_ms(2_000);
    let stats = trio.node(1).core.stats();
    assert_eq!((stats.hints_delivered, stats.hints_obsolete), (0, 1));
    assert_eq!(trio.stored("k"), same("v"), "by anti-entropy");
}

#[test]
fn hints_are_not_sent_to_a_replica_that_has_reported_their_epoch_as_closed() {
    const HINTS: u64 = 100;
    let mut trio = Trio::without_paxos();
    trio.kill(3);
    for number in 0..HINTS {
        trio.put(1, &format!("k{number}"), "v").unwrap();
    }
    trio.enter(3);
    trio.pass_ms(500);
    // The pong arrives before the hints have been read.
    trio.node(1).is_store_slow = true;
    trio.revive(3);
    trio.pass_ms(500);
    trio.node(1).is_store_slow = false;
    trio.pass_ms(5_000);
    let stats = trio.node(1).core.stats();
    assert_eq!((stats.hints_obsolete, stats.hints_pending), (HINTS, 0));
    let refused = trio.node(3).io.store().reader().stats().epoch_closed;
    assert_eq!(refused, 0);
    assert_eq!(trio.stored("k99"), same("v"), "by anti-entropy");
}

/// A change was called off: who was to become a replica, and missed a write meanwhile, waits and
/// serves nothing.
#[test]
fn a_hint_for_who_is_no_replica_any_more_is_given_up() {
    let mut trio = Trio::without_paxos();
    trio.kill(3);
    trio.put(1, "k", "v").unwrap();
    trio.pass_ms(100);
    assert_eq!(trio.node(1).core.stats().hints_pending, 1);
    for number in 1..=3 {
        let mut view = ClusterView::clone(&view_of(id(number)));
        let mut rings = Rings::clone(&view.rings);
        let mut ring = Topology::clone(&view.topology);
        (rings.version, ring.version) = (TopologyVersion(2), TopologyVersion(2));
        ring.members.retain(|member| member.node != id(3));
        rings.current.topology = Arc::new(ring);
        view.topology = rings.current.topology.clone();
        view.rings = Arc::new(rings);
        if number == 3 {
            view.standing = MemberState::Waiting;
        }
        trio.node(number).core.on_view(Arc::new(view));
    }
    trio.revive(3);
    trio.pass_ms(1_000);
    let stats = trio.node(1).core.stats();
    assert_eq!(stats.hints_pending, 0);
    // An alarm about missing room would be a false one.
    assert_eq!((stats.hints_obsolete, stats.hints_dropped), (1, 0));
    assert_eq!(trio.stored("k")[2], None, "it was never handed to it");
}

#[test]
fn a_shutdown_refuses_what_is_new_and_tells_the_truth_about_the_rest() {
    let mut trio = Trio::new();
    trio.put(1, "warm", "up").unwrap();
    trio.frozen = [id(2), id(3)].into();
    let write = trio.submit(1, put("k", "v"), RequestOptions::default());
    let read = trio.submit(1, get("k"), RequestOptions::default());
    assert_eq!(trio.answer(write), None);
    trio.node(1).core.begin_drain();
    assert!(matches!(
        trio.put(1, "late", "v"),
        Err(RequestError::NotReady(_))
    ));
    assert_eq!(trio.node(1).core.in_flight(), 2);
    let now = trio.now;
    trio.node(1).core.abandon(now);
    // Its own replica has the write: it may well become visible.
    let answer = trio.answer(write);
    assert!(
        matches!(answer, Some(Err(RequestError::Unknown { got: 1, .. }))),
        "{answer:?}"
    );
    assert!(matches!(
        trio.answer(read),
        Some(Err(RequestError::NotReady(_)))
    ));
    assert_eq!(trio.node(1).core.in_flight(), 0);
}

#[test]
fn writes_that_are_answered_do_not_keep_new_ones_out() {
    let mut trio = Trio::new();
    trio.put(1, "warm", "up").unwrap();
    trio.node(1).core.config.pending_max = 20;
    // Node 3 answers pings, but its disk takes for ever.
    trio.node(3).is_store_slow = true;
    // The oldest operation still waits for it.
    let all = RequestOptions {
        write_quorum: Some(mds_types::Quorum::Count(3)),
        ..RequestOptions::default()
    };
    let oldest = trio.submit(1, put("all", "v"), all);
    for number in 0..200 {
        trio.put(1, &format!("k{number}"), "v").unwrap();
    }
    assert!(trio.answer(oldest).is_none());
    assert!(trio.node(1).core.stats().pending <= 20);
    assert!(
        trio.node(1).core.stats().hints_stored > 100,
        "it is told later"
    );
}

#[test]
fn a_stopped_replica_delays_no_read_beyond_the_hedge_and_no_write_at_all() {
    let mut trio = Trio::new();
    trio.put(1, "k", "v").unwrap();
    trio.frozen = [id(2)].into();
    trio.put(1, "k", "w").unwrap();
    let tag = trio.submit(1, get("k"), RequestOptions::default());
    let asked_frozen_one = trio.answer(tag).is_none();
    if asked_frozen_one {
        trio.pass_ms(60);
        let answer = trio.answers.remove(&tag).expect("hedged");
        assert_eq!(value_of(answer.unwrap()), Some("w".to_owned()));
        assert!(trio.node(1).core.stats().hedges > 0);
    }
    // After a while it is known to be silent; then it is not asked at all, and gets hints.
    trio.pass_ms(600);
    assert!(!trio.node(1).core.usable_peers().contains(&id(2)));
    assert_eq!(trio.get(1, "k"), Ok(Some("w".to_owned())));
    trio.put(1, "k2", "v").unwrap();
    trio.frozen.clear();
    trio.pass_ms(2_500);
    assert_eq!(trio.stored("k2"), same("v"));
    assert_eq!(trio.stored("k"), same("w"));
}

#[test]
fn a_read_that_finds_replicas_to_differ_repairs_before_it_answers() {
    let mut trio = Trio::new();
    trio.put(1, "k", "old").unwrap();
    // A write that only node 3 has: as a coordinator that died in the middle leaves it.
    trio.kill(1);
    trio.kill(2);
    let options = RequestOptions {
        write_quorum: Some(mds_types::Quorum::Count(1)),
        ..RequestOptions::default()
    };
    let tag = trio.submit(3, put("k", "new"), options);
    assert!(matches!(trio.answer(tag), Some(Ok(_))));
    trio.node(3).io.hints_pending();
    assert_eq!(trio.stored("k")[2], Some("new".to_owned()));
    trio.revive(1);
    trio.revive(2);
    // A reader that asks node 3 hears the new value only when a second replica holds it durably.
    for node in [1, 2] {
        trio.node(node).is_store_slow = true;
    }
    let tag = trio.submit(3, get("k"), RequestOptions::default());
    assert_eq!(trio.answer(tag), None, "not before it is repaired");
    trio.node(1).is_store_slow = false;
    trio.node(2).is_store_slow = false;
    let answer = trio.answer(tag).expect("repaired").unwrap();
    assert_eq!(value_of(answer), Some("new".to_owned()));
    assert_eq!(
        trio.stored("k"),
        same("new"),
        "the rest was repaired behind the reply"
    );
    assert_eq!(trio.node(3).core.stats().disagreements, 1);
}

#[test]
fn a_read_that_enough_replicas_answer_alike_repairs_the_rest_behind_the_reply() {
    let mut trio = Trio::new();
    trio.put(1, "k", "old").unwrap();
    trio.kill(1);
    trio.put(3, "k", "new").unwrap();
    trio.revive(1);
    let options = RequestOptions {
        read_quorum: Some(mds_types::Quorum::Count(3)),
        ..RequestOptions::default()
    };
    let tag = trio.submit(2, get("k"), options);
    let answer = trio.answer(tag).expect("answered").unwrap();
    assert_eq!(value_of(answer), Some("new".to_owned()));
    assert_eq!(trio.stored("k"), same("new"));
    let hinted = trio.node(3).core.stats().hints_delivered;
    assert_eq!(hinted, 0, "it was the read's doing");
}

#[test]
fn deleted_and_expired_keys_read_as_absent_but_keep_their_version() {
    let mut trio = Trio::new();
    trio.put(1, "k", "v").unwrap();
    let tag = trio.submit(2, Op::Delete { key: "k".into() }, RequestOptions::default());
    assert!(matches!(
        trio.answer(tag),
        Some(Ok(Outcome::Written { .. }))
    ));
    assert_eq!(trio.get(3, "k"), Ok(None));
    assert_eq!(trio.stored("k"), same("(deleted)"));
    let expires_at_ms = Some(trio.time().wall_ms() + 50);
    let op = Op::Put {
        key: "e".into(),
        value: "v".into(),
        expires_at_ms,
    };
    let tag = trio.submit(1, op, RequestOptions::default());
    assert!(matches!(trio.answer(tag), Some(Ok(_))));
    assert_eq!(trio.get(2, "e"), Ok(Some("v".to_owned())));
    trio.pass_ms(60);
    let tag = trio.submit(2, get("e"), RequestOptions::default());
    let answer = trio.answer(tag).unwrap().unwrap();
    assert!(matches!(
        answer,
        Outcome::Read {
            version: Some(_),
            value: None,
            expires_at_ms: None,
            collection: None,
        }
    ));
}

#[test]
fn an_empty_value_is_a_value() {
    let mut trio = Trio::new();
    trio.put(1, "k", "").unwrap();
    assert_eq!(trio.get(2, "k"), Ok(Some(String::new())));
}

#[test]
fn nothing_is_acknowledged_before_the_store_has_it() {
    let mut trio = Trio::new();
    trio.put(1, "warm", "the clock's mark is durable now")
        .unwrap();
    for node in 1..=3 {
        trio.node(node).is_store_slow = true;
    }
    let tag = trio.submit(1, put("k", "v"), RequestOptions::default());
    assert_eq!(trio.answer(tag), None);
    trio.node(1).is_store_slow = false;
    assert_eq!(trio.answer(tag), None, "one durable copy is not W");
    trio.node(3).is_store_slow = false;
    assert!(matches!(
        trio.answer(tag),
        Some(Ok(Outcome::Written { acked: 2, .. }))
    ));
}

#[test]
fn a_store_that_fails_stops_its_node_and_the_others_go_on() {
    let mut trio = Trio::new();
    trio.put(1, "k", "v").unwrap();
    trio.node(1).disk.fail_after_ops(0);
    // Its own replica fails; the two others make the quorum.
    trio.put(1, "k", "w").unwrap();
    let error = trio.put(1, "k", "x").unwrap_err();
    assert!(matches!(error, RequestError::NotReady(_)), "{error}");
    assert_eq!(trio.get(2, "k"), Ok(Some("w".to_owned())));
}

#[test]
fn a_stamp_from_the_far_future_is_refused_everywhere() {
    let mut trio = Trio::new();
    let silly = Version {
        hlc: Hlc(u64::MAX),
        node: id(9),
    };
    for options in [
        RequestOptions {
            stamp: Some(Stamp {
                version: silly,
                epoch: Epoch(1),
                content: 0,
            }),
            ..RequestOptions::default()
        },
        RequestOptions {
            seen: Some(silly),
            ..RequestOptions::default()
        },
    ] {
        let tag = trio.submit(1, put("k", "v"), options);
        let answer = trio.answer(tag);
        assert!(
            matches!(answer, Some(Err(RequestError::BadRequest(_)))),
            "{answer:?}"
        );
    }
    assert_eq!(trio.stored("k"), [None, None, None]);
}

#[test]
fn bad_requests_are_refused_before_anything_is_sent() {
    let mut trio = Trio::new();
    let quorum = RequestOptions {
        write_quorum: Some(mds_types::Quorum::Count(4)),
        ..RequestOptions::default()
    };
    let big_key = "k".repeat(KEY_BYTES_MAX + 1);
    let big_value = "v".repeat(VALUE_BYTES_MAX + 1);
    for (op, options) in [
        (put("", "v"), RequestOptions::default()),
        (put(&big_key, "v"), RequestOptions::default()),
        (put("k", &big_value), RequestOptions::default()),
        (put("k", "v"), quorum),
        (
            Op::Scan {
                partition: PartitionId(8),
                after: None,
                limit: 1,
            },
            RequestOptions::default(),
        ),
    ] {
        let tag = trio.submit(1, op, options);
        let answer = trio.answer(tag).unwrap().unwrap_err();
        let is_refusal = matches!(
            answer,
            RequestError::BadRequest(_) | RequestError::TooLarge { .. }
        );
        assert!(is_refusal, "{answer}");
    }
    assert_eq!(trio.node(2).core.stats().replica_puts, 0);
}

#[test]
fn a_node_that_is_not_active_answers_no_replica_but_coordinates() {
    let mut trio = Trio::new();
    trio.put(1, "k", "v").unwrap();
    let mut waiting = (*view_of(id(3))).clone();
    waiting.standing = MemberState::Waiting;
    trio.node(3).core.on_view(Arc::new(waiting));
    assert_eq!(
        trio.get(3, "k"),
        Ok(Some("v".to_owned())),
        "through the two others"
    );
    let mut joining = (*view_of(id(3))).clone();
    joining.standing = MemberState::Joining;
    trio.node(3).core.on_view(Arc::new(joining));
    assert!(matches!(trio.get(3, "k"), Err(RequestError::NotReady(_))));
    assert_eq!(trio.get(1, "k"), Ok(Some("v".to_owned())));
}

#[test]
fn pages_hold_every_live_key_once() {
    let mut trio = Trio::new();
    let mut expected = BTreeSet::new();
    for number in 0..200 {
        let key = format!("key{number}");
        trio.put(1 + number % 3, &key, "v").unwrap();
        expected.insert(key);
    }
    let tag = trio.submit(
        1,
        Op::Delete { key: "key7".into() },
        RequestOptions::default(),
    );
    assert!(trio.answer(tag).is_some());
    expected.remove("key7");
    let mut found = Vec::new();
    for partition in (0..8).map(PartitionId) {
        let mut after = None;
        loop {
            let op = Op::Scan {
                partition,
                after,
                limit: 7,
            };
            let tag = trio.submit(2, op, RequestOptions::default());
            let Some(Ok(Outcome::Page { records, next })) = trio.answer(tag) else {
                panic!()
            };
            found.extend(
                records
                    .iter()
                    .map(|r| String::from_utf8(r.key.to_vec()).unwrap()),
            );
            let Some(next) = next else { break };
            after = Some(next);
        }
        let tag = trio.submit(3, count_of(partition), RequestOptions::default());
        assert!(matches!(trio.answer(tag), Some(Ok(Outcome::Count(_)))));
    }
    assert_eq!(found.len(), expected.len(), "none twice");
    assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), expected);
}

#[test]
fn too_many_requests_are_shed_with_a_word() {
    let mut trio = Trio::new();
    trio.put(1, "warm", "up").unwrap();
    trio.node(1).core.config.pending_max = 2;
    let tags: Vec<u64> = (0..3)
        .map(|_| trio.submit(1, put("k", "v"), RequestOptions::default()))
        .collect();
    let answers: Vec<_> = tags
        .into_iter()
        .map(|tag| trio.answer(tag).unwrap())
        .collect();
    assert!(answers[0].is_ok() && answers[1].is_ok());
    assert!(matches!(answers[2], Err(RequestError::Overloaded(_))));
    assert!(trio.put(1, "k", "v").is_ok(), "and no longer than needed");
}

#[test]
fn what_the_store_has_done_no_longer_counts_as_its_backlog() {
    let mut trio = Trio::new();
    trio.put(1, "warm", "up").unwrap();
    // Two batches overlap, so that the backlog is never empty in between.
    trio.node(2).is_store_slow = true;
    trio.put(1, "a", "1").unwrap();
    let (now, time) = (trio.now, trio.time());
    let first = trio.node(2).queue.next_group(time);
    trio.put(1, "b", "2").unwrap();
    let TestNode { core, io, .. } = trio.node(2);
    let before = core.store.merge_bytes_unanswered();
    let begun = io.begin(first);
    core.on_store_done(now, io.finish(begun).unwrap());
    assert_eq!(
        (
            core.store.merges_unanswered(),
            core.store.merge_bytes_unanswered()
        ),
        (1, before / 2)
    );
    trio.node(2).is_store_slow = false;
    trio.run();
    let core = &trio.node(2).core;
    assert_eq!(
        (
            core.store.merges_unanswered(),
            core.store.merge_bytes_unanswered()
        ),
        (0, 0)
    );
}

#[test]
fn a_read_that_is_never_answered_times_out_with_numbers() {
    let mut trio = Trio::new();
    trio.put(1, "k", "v").unwrap();
    trio.frozen = [id(2), id(3)].into();
    let options = RequestOptions {
        timeout_ms: Some(100),
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, get("k"), options);
    assert_eq!(trio.answer(tag), None);
    trio.pass_ms(110);
    let answer = trio.answers.remove(&tag);
    let timed_out = RequestError::TimedOut {
        needed: 2,
        got: 1,
        of: 3,
    };
    assert_eq!(answer, Some(Err(timed_out)));
}

#[test]
fn a_cluster_at_rest_wakes_up_seldom_and_a_request_ends_that() {
    let mut trio = Trio::new();
    trio.put(1, "key", "value").unwrap();
    trio.pass_ms(2_000);
    let mut wakes = 0;
    for _ in 0..1_000 {
        let due_ns = trio.node(1).core.next_deadline_ns();
        trio.pass_ms(10);
        wakes += u32::from(due_ns <= trio.now.mono_ns);
    }
    assert!(wakes <= 70, "{wakes} times in ten seconds");
    trio.put(1, "key", "other").unwrap();
    let due_ns = trio.node(1).core.next_deadline_ns();
    assert!(due_ns <= trio.now.mono_ns + 50_000_000);
}

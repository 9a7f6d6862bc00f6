//! What is noted of requests, and that nothing is unless somebody asks.

use super::*;
use crate::api::StatusPoll;
use crate::wire::{Status, TracedOp, TracedRequest};

fn traced(trio: &mut Trio, since: &[(u64, u64)]) -> Vec<(NodeId, Vec<TracedRequest>)> {
    let since = since.iter().map(|&(node, number)| (id(node), number));
    let poll = StatusPoll::Requests {
        since: since.collect(),
    };
    let tag = trio.submit(1, Op::StatusPoll(poll), RequestOptions::default());
    match trio.answer(tag) {
        Some(Ok(Outcome::Requests(told))) => told,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_write_and_a_read_are_told_with_their_replicas_moments() {
    let mut trio = Trio::new();
    trio.put(2, "before", "v").unwrap();
    let quiet = traced(&mut trio, &[]);
    assert!(
        quiet.iter().all(|(_, requests)| requests.is_empty()),
        "nobody had asked"
    );
    // Its clock is a second behind.
    trio.ahead_us.insert(id(3), -1_000_000);
    let version = trio.put(2, "k", "milk").unwrap();
    trio.get(1, "k").unwrap();
    trio.pass_ms(20);
    let told = traced(&mut trio, &[]);
    let of = |node: u64| &told.iter().find(|(known, _)| *known == id(node)).unwrap().1;
    let [write] = &of(2)[..] else {
        panic!("{told:?}");
    };
    assert_eq!(
        (write.op, &write.key[..]),
        (TracedOp::Put as i32, &b"k"[..])
    );
    assert!(write.is_ok && write.answered_us > 0 && write.needed == 2);
    let record = write.record.as_ref().unwrap();
    assert_eq!(
        (record.hlc, record.value.as_deref()),
        (version.hlc.0, Some(&b"milk"[..]))
    );
    assert_eq!(write.replicas.len(), 3);
    for replica in &write.replicas {
        assert!(replica.asked_us > 0 && replica.heard_us > 0);
        assert_eq!(replica.status, Status::Ok as i32);
        let received_us = replica.moments.map(|moments| moments.received_us);
        let expected_us = match replica.node {
            // Its own replica has no other clock.
            2 => None,
            3 => Some(write.began_us - 1_000_000),
            _ => Some(write.began_us),
        };
        assert_eq!(received_us, expected_us, "{}", replica.node);
    }
    let [read] = &of(1)[..] else {
        panic!("{told:?}");
    };
    assert_eq!(read.op, TracedOp::Get as i32);
    let heard = read
        .replicas
        .iter()
        .filter(|replica| replica.record.is_some());
    assert!(heard.count() >= 2);

    let again = traced(&mut trio, &[(1, read.number), (2, write.number)]);
    assert!(
        again.iter().all(|(_, requests)| requests.is_empty()),
        "each is told once"
    );
}

#[test]
fn five_a_second_are_noted_as_long_as_somebody_asks() {
    let mut trio = Trio::new();
    traced(&mut trio, &[]);
    trio.now.mono_ns = trio.now.mono_ns.next_multiple_of(1_000_000_000);
    let noted = |trio: &mut Trio| {
        let told = traced(trio, &[]);
        told.iter()
            .map(|(_, requests)| requests.len())
            .sum::<usize>()
    };
    for number in 0..20 {
        trio.put(1, &format!("k{number}"), "v").unwrap();
    }
    assert_eq!(noted(&mut trio), 5);
    trio.pass_ms(1_000);
    trio.put(1, "one more", "v").unwrap();
    assert_eq!(noted(&mut trio), 6);
    trio.pass_ms(5_000);
    trio.put(1, "unseen", "v").unwrap();
    assert_eq!(noted(&mut trio), 6, "nobody had asked for so long");
}

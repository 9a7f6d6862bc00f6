//! Votes that one node holds for itself.

use bytes::Bytes;
use mds_commands::Reply;

use super::paxos::{nothing_at, replicas, update, voting};
use super::*;

/// Counts on a key, `times` in a row, and says how many votes each node has held meanwhile.
fn votes_held(trio: &mut Trio, number: u64, times: u32) -> [u64; 3] {
    let votes = |trio: &mut Trio| [1, 2, 3].map(|node| trio.node(node).core.stats().votes);
    let before = votes(trio);
    for _ in 0..times {
        assert!(matches!(
            trio.command(number, "INCR k"),
            Ok(Reply::Integer(_))
        ));
    }
    let after = votes(trio);
    [0, 1, 2].map(|node| after[node] - before[node])
}

#[test]
fn a_key_that_one_node_alone_counts_on_has_its_votes_there_until_another_writes_it() {
    let mut trio = voting();
    let [first, _, third] = replicas(&mut trio, "k");
    let place = |number: u64| number as usize - 1;
    super::paxos::use_from_all_nodes(&mut trio, "k");
    trio.command(first, "INCRBY k 0").unwrap();
    let moved = votes_held(&mut trio, third, 10);
    assert_eq!(
        (moved[place(first)], moved[place(third)]),
        (2, 8),
        "{moved:?}"
    );
    // Others ask the first replica, and then so does this one.
    assert_eq!(trio.command(first, "INCR k"), Ok(Reply::Integer(11)));
    let back = votes_held(&mut trio, third, 1);
    assert_eq!((back[place(first)], back[place(third)]), (1, 0), "{back:?}");
    assert_eq!(trio.stored("k"), same("12"));
}

#[test]
fn where_clients_of_two_nodes_use_a_key_all_the_time_one_holds_its_votes_and_nobody_starves() {
    let mut trio = voting();
    let [first, _, third] = replicas(&mut trio, "k");
    votes_held(&mut trio, third, 5);
    let clients = [
        (third, "INCR k"),
        (third, "INCR k"),
        (third, "SET k 0 NX"),
        (first, "INCR k"),
        (first, "SET k 0 NX"),
    ];
    let held = trio.node(third).core.stats().votes;
    let send = |trio: &mut Trio, client: usize| {
        let (node, words) = clients[client];
        trio.submit(node, update(words), RequestOptions::default())
    };
    let all = 0..clients.len();
    let mut sent: Vec<(u64, usize)> = all.map(|client| (send(&mut trio, client), 0)).collect();
    let mut longest = 0;
    for step in 0..2_000 {
        for (tag, answer) in trio.step_for_us(200) {
            assert!(answer.is_ok(), "{answer:?}");
            let client = sent.iter().position(|(sent, _)| *sent == tag).unwrap();
            longest = longest.max(step - sent[client].1);
            sent[client] = (send(&mut trio, client), step);
        }
    }
    let left = sent.iter().map(|(_, since)| 2_000 - since).max();
    longest = longest.max(left.unwrap());
    assert!(longest < 100, "a client has waited for {longest} steps");
    let held = trio.node(third).core.stats().votes - held;
    assert!(held < 10, "the other node has held {held} votes");
}

#[test]
fn whoever_waits_at_the_first_replica_hears_of_elements_also_where_a_key_was_left_to_another() {
    let mut trio = voting();
    let [_, _, third] = replicas(&mut trio, "k");
    votes_held(&mut trio, third, 5);
    assert_eq!(trio.command(third, "GETDEL k"), Ok(Reply::Bulk("5".into())));
    let nothing = nothing_at(&mut trio, 1, "LPOP k");
    let op = Op::Await {
        keys: vec![Bytes::from_static(b"k")],
        seen: nothing,
        timeout_ms: 60_000,
        awaited: Awaited::ListElement,
        waited_us: 0,
    };
    let tag = trio.submit(1, op, RequestOptions::default());
    trio.run();
    assert!(trio.answer(tag).is_none());
    assert_eq!(trio.command(third, "LPUSH k a"), Ok(Reply::Integer(1)));
    trio.run();
    assert!(trio.answer(tag).is_some(), "it was not told");
}

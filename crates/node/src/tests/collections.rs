//! Pages that are not at hand, and clients that wait for elements.

use mds_commands::Reply;

use super::paxos::{replicas, update};
use super::*;

pub(super) fn knowing_all() -> Trio {
    let mut trio = Trio::new();
    trio.pass_ms(200);
    trio
}

/// Sets so many fields of `h` that they lie in pages.
pub(super) fn fill(trio: &mut Trio, node: u64, value: u32) {
    let fields: String = (0..3_000)
        .map(|field| format!(" field-{field} {value}"))
        .collect();
    trio.command(node, &format!("HSET h{fields}")).unwrap();
}

#[test]
fn pages_that_are_not_in_memory_are_read_from_the_own_replica_alone() {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, "h");
    fill(&mut trio, first, 7);
    trio.node(first).core.layers.proposer.evaluator.pages = mds_commands::PageCache::new(1 << 20);
    let asked = trio.node(second).core.stats().replica_gets;
    assert_eq!(
        trio.command(first, "HINCRBY h field-9 1"),
        Ok(Reply::Integer(8))
    );
    assert_eq!(trio.node(second).core.stats().replica_gets, asked);
}

/// What the first replica counts on a field whose pages it has of before they were changed.
pub(super) fn counted_on_old_pages() -> Result<Reply, RequestError> {
    let mut trio = knowing_all();
    let [first, second, _] = replicas(&mut trio, "h");
    fill(&mut trio, first, 1);
    trio.kill(first);
    fill(&mut trio, second, 7);
    trio.revive(first);
    trio.command(first, "HINCRBY h field-9 1")
}

#[test]
fn pages_that_the_own_replica_has_missed_come_from_the_others() {
    assert_eq!(counted_on_old_pages(), Ok(Reply::Integer(8)));
}

fn version_after(trio: &mut Trio, node: u64, words: &str) -> Version {
    let tag = trio.submit(node, update(words), RequestOptions::default());
    match trio.wait_for(tag, words) {
        Ok(Outcome::Updated { version, .. }) => version,
        other => panic!("{other:?}"),
    }
}

fn wait(trio: &mut Trio, seen: Version) -> u64 {
    let op = Op::Await {
        keys: vec!["k".into()],
        seen,
        timeout_ms: 60_000,
        awaited: Awaited::AnyChange,
        waited_us: 0,
    };
    trio.submit(1, op, RequestOptions::default())
}

#[test]
fn all_readers_of_a_stream_hear_of_an_entry_and_of_its_end() {
    for news in ["XADD k * a 2", "DEL k"] {
        let mut trio = knowing_all();
        let seen = version_after(&mut trio, 1, "XADD k * a 1");
        let readers: Vec<u64> = (0..50).map(|_| wait(&mut trio, seen)).collect();
        assert!(readers.iter().all(|tag| trio.answer(*tag).is_none()));
        trio.command(2, news).unwrap();
        assert!(
            readers.iter().all(|tag| trio.answer(*tag).is_some()),
            "{news}"
        );
    }
}

#[test]
fn elements_that_another_node_has_voted_on_wake_who_waits_or_is_about_to() {
    let mut trio = knowing_all();
    let [first, _, third] = replicas(&mut trio, "k");
    for _ in 0..3 {
        trio.command(third, "LPUSH k a").unwrap();
    }
    let votes = trio.node(first).core.stats().votes;
    let emptied = version_after(&mut trio, third, "LPOP k 3");
    let early = wait(&mut trio, emptied);
    assert!(trio.answer(early).is_none());
    trio.command(third, "LPUSH k a").unwrap();
    let late = wait(&mut trio, emptied);
    assert!(trio.answer(early).is_some() && trio.answer(late).is_some());
    assert_eq!(trio.node(first).core.stats().votes, votes);
}

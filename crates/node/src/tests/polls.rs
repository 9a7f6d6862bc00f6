//! Those who only look.

use super::*;
use crate::api::{Described, Holding, StatusPoll};

fn replicas(key: &'static str) -> Op {
    let key = Bytes::from_static(key.as_bytes());
    Op::StatusPoll(StatusPoll::Replicas { key })
}

fn members(known: &[(u64, u64)]) -> Op {
    let known = known.iter().map(|&(node, mark)| (id(node), mark));
    let known = known.collect();
    Op::StatusPoll(StatusPoll::Members { known })
}

fn ask(trio: &mut Trio, op: Op) -> Option<Outcome> {
    let tag = trio.submit(1, op, RequestOptions::default());
    trio.answer(tag).transpose().unwrap()
}

#[test]
fn looking_at_replicas_that_differ_changes_nothing() {
    let mut trio = Trio::new();
    trio.put(1, "k", "old").unwrap();
    trio.kill(3);
    trio.put(1, "k", "new").unwrap();
    trio.revive(3);
    let (before, counted) = (trio.stored("k"), trio.node(1).core.stats());
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(before, [text("new"), text("new"), text("old")]);
    for _ in 0..3 {
        let Some(Outcome::Replicas(holdings)) = ask(&mut trio, replicas("k")) else {
            panic!("no answer");
        };
        let mut shown: Vec<(NodeId, Option<String>)> = Vec::new();
        for (node, holding) in holdings {
            let Holding::Record(record) = holding else {
                panic!("{node} has {holding:?}");
            };
            let value = record.value().unwrap().to_vec();
            shown.push((node, String::from_utf8(value).ok()));
        }
        shown.sort();
        let shown: Vec<_> = shown.into_iter().map(|(_, value)| value).collect();
        assert_eq!(shown, before);
    }
    assert_eq!(trio.stored("k"), before);
    let after = trio.node(1).core.stats();
    assert_eq!(
        (after.gets, after.repairs),
        (counted.gets, counted.repairs),
        "nobody counts it"
    );
}

#[test]
fn a_replica_that_cannot_answer_is_unknown_and_holds_nobody_up() {
    let mut trio = Trio::new();
    trio.kill(2);
    trio.frozen.insert(id(3));
    let tag = trio.submit(1, replicas("k"), RequestOptions::default());
    assert_eq!(trio.answer(tag), None, "the third may still say something");
    trio.pass_ms(1_000);
    let Some(Ok(Outcome::Replicas(mut holdings))) = trio.answer(tag) else {
        panic!("no answer");
    };
    holdings.sort_by_key(|(node, _)| *node);
    let expected = [
        (id(1), Holding::Nothing),
        (id(2), Holding::Unknown),
        (id(3), Holding::Unknown),
    ];
    assert_eq!(holdings, expected);
}

#[test]
fn members_describe_themselves_and_say_nothing_twice() {
    let mut trio = Trio::new();
    let Some(Outcome::Members(said)) = ask(&mut trio, members(&[])) else {
        panic!("no answer");
    };
    let mark = |node: usize| match &said[node] {
        (_, Described::Changed { mark, text }) => {
            assert_eq!(text, &format!("node {}", node + 2));
            *mark
        }
        other => panic!("{other:?}"),
    };
    let known = [(2, mark(0)), (3, mark(1) + 1)];
    let Some(Outcome::Members(said)) = ask(&mut trio, members(&known)) else {
        panic!("no answer");
    };
    assert_eq!(said[0], (id(2), Described::AsKnown));
    assert!(matches!(said[1], (_, Described::Changed { .. })));
}

#[test]
fn who_does_not_answer_is_told_apart_from_who_is_away() {
    let mut trio = Trio::new();
    trio.pass_ms(100);
    let lost_ms = trio.time().wall_ms();
    trio.kill(2);
    trio.pass_ms(5_000);
    trio.frozen.insert(id(3));
    let tag = trio.submit(1, members(&[]), RequestOptions::default());
    trio.pass_ms(1_000);
    let Some(Ok(Outcome::Members(said))) = trio.answer(tag) else {
        panic!("no answer");
    };
    let (_, Described::Away(Some(since_ms))) = said[0] else {
        panic!("{said:?}");
    };
    // As exact as a tick.
    assert!(since_ms.abs_diff(lost_ms) <= 300, "{since_ms}, {lost_ms}");
    assert_eq!(said[1], (id(3), Described::Silent));
}

#[test]
fn reports_come_from_the_members_that_are_up() {
    let question = Bytes::from_static(b": clients");
    let reports = || {
        Op::StatusPoll(StatusPoll::Reports {
            question: question.clone(),
        })
    };

    let mut trio = Trio::new();
    trio.kill(3);
    let Some(Outcome::Members(said)) = ask(&mut trio, reports()) else {
        panic!("no answer");
    };
    let [
        (_, Described::Changed { text, .. }),
        (_, Described::Away(_)),
    ] = &said[..]
    else {
        panic!("{said:?}");
    };
    assert_eq!(text, "node 2: clients");
}

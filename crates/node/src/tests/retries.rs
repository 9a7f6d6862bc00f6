//! Writes that are sent again, by clients that do not know how they ended.

use super::trio::{Trio, id, put, view_of};
use super::*;

#[test]
fn a_write_whose_acknowledgements_are_lost_is_unknown_and_its_retry_is_the_same_write() {
    let mut trio = Trio::new();
    // So that the clocks are compared.
    trio.run();
    trio.frozen = [id(2), id(3)].into();
    let tag = trio.submit(1, put("k", "v"), RequestOptions::default());
    assert_eq!(trio.answer(tag), None, "two replicas hold it up");
    // Their processes die without having answered: nobody knows what they did.
    trio.kill(2);
    trio.kill(3);
    let Some(Err(RequestError::Unknown {
        needed: 2,
        got: 1,
        of: 3,
        stamp,
    })) = trio.answer(tag)
    else {
        panic!("neither written nor undone");
    };
    trio.frozen.clear();
    trio.revive(2);
    trio.revive(3);
    // The cluster has moved on meanwhile; the write has not.
    for number in 1..=3 {
        let mut view = (*view_of(id(number))).clone();
        view.epoch = Epoch(2);
        trio.node(number).core.on_view(Arc::new(view));
    }
    let options = RequestOptions {
        stamp: Some(stamp),
        ..RequestOptions::default()
    };
    let tag = trio.submit(2, put("k", "v"), options);
    let Some(Ok(Outcome::Written { version: again, .. })) = trio.answer(tag) else {
        panic!("the retry succeeds, through another coordinator");
    };
    assert_eq!(again, stamp.version);
    assert_eq!(trio.stored("k"), same("v"));
    for number in 1..=3 {
        let reader = trio.node(number).io.store().reader();
        assert_eq!(reader.get(b"k").unwrap().unwrap().epoch, stamp.epoch);
    }
}

#[test]
fn a_request_id_makes_a_retry_through_the_same_node_the_same_write() {
    let mut trio = Trio::new();
    let options = RequestOptions {
        request_id: Some(7),
        ..RequestOptions::default()
    };
    let mut versions = BTreeSet::new();
    for _ in 0..3 {
        let tag = trio.submit(1, put("k", "v"), options.clone());
        match trio.answer(tag) {
            Some(Ok(Outcome::Written { version, .. })) => versions.insert(version),
            other => panic!("{other:?}"),
        };
    }
    assert_eq!(versions.len(), 1);
}

#[test]
fn a_request_id_that_comes_back_with_something_else_is_refused() {
    let mut trio = Trio::new();
    let options = RequestOptions {
        request_id: Some(7),
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, put("k", "first"), options.clone());
    assert!(matches!(trio.answer(tag), Some(Ok(_))));
    for other in [
        put("k", "second"),
        put("j", "first"),
        Op::Delete { key: "k".into() },
    ] {
        let tag = trio.submit(1, other, options.clone());
        let answer = trio.answer(tag);
        assert!(
            matches!(answer, Some(Err(RequestError::BadRequest(_)))),
            "{answer:?}"
        );
    }
    assert_eq!(trio.stored("k"), same("first"));
}

#[test]
fn a_retry_token_that_comes_back_with_another_value_is_refused() {
    let mut trio = Trio::new();
    trio.put(1, "warm", "up").unwrap();
    trio.frozen = [id(2), id(3)].into();
    let tag = trio.submit(1, put("k", "v"), RequestOptions::default());
    assert_eq!(trio.answer(tag), None);
    let now = trio.now;
    trio.node(1).core.abandon(now);
    let Some(Err(RequestError::Unknown { stamp, .. })) = trio.answer(tag) else {
        panic!("something was sent");
    };
    trio.frozen.clear();
    let options = RequestOptions {
        stamp: Some(stamp),
        ..RequestOptions::default()
    };
    let tag = trio.submit(2, put("k", "w"), options.clone());
    let answer = trio.answer(tag);
    assert!(
        matches!(answer, Some(Err(RequestError::BadRequest(_)))),
        "{answer:?}"
    );
    let tag = trio.submit(2, put("k", "v"), options);
    assert!(matches!(trio.answer(tag), Some(Ok(_))));
}

#[test]
fn a_retry_token_of_an_unknown_epoch_is_refused() {
    let mut trio = Trio::new();
    let version = trio.put(1, "k", "v").unwrap();
    let epoch = Epoch(u64::MAX);
    let options = RequestOptions {
        stamp: Some(Stamp {
            version,
            epoch,
            content: 0,
        }),
        ..RequestOptions::default()
    };
    let tag = trio.submit(2, put("k", "v"), options);
    assert!(matches!(
        trio.answer(tag),
        Some(Err(RequestError::NotReady(_)))
    ));
}

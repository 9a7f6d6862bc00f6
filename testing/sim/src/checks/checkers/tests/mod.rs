//! Tests of the checkers, and what they share.

mod expected_failure;
pub(super) mod histories;
pub(super) mod independent;

use mds_types::{Hlc, NodeId};

use super::*;

#[test]
fn every_ending_of_a_run_has_its_outcome() {
    let version = Version {
        hlc: Hlc(7),
        node: NodeId(1),
    };
    let value = Bytes::from_static(b"v");
    let put = Kind::Put {
        value: value.clone(),
    };
    let written = OpKind::Write {
        value: Some(value.clone()),
    };
    let read = Ending::Read {
        version: Some(version),
        value: Some(value.clone()),
    };
    let found = OpKind::Read { value: Some(value) };
    let unread = OpKind::Read { value: None };
    let deleted = OpKind::Write { value: None };
    let done = Ending::Written { version };
    let at = Some(version);
    let cases = [
        (Kind::Get, read, found, at, Outcome::Ok),
        (Kind::Get, Ending::Failed, unread, None, Outcome::Failed),
        (put.clone(), done.clone(), written.clone(), at, Outcome::Ok),
        (Kind::Delete, done, deleted, at, Outcome::Ok),
        (
            put.clone(),
            Ending::Unknown,
            written.clone(),
            None,
            Outcome::Unknown,
        ),
        (put, Ending::Pending, written, None, Outcome::Unknown),
    ];
    let mut history = History::default();
    for (kind, ending, ..) in &cases {
        history.begin(Operation {
            client: history.operations.len() as u64 + 100,
            is_session: false,
            key: Bytes::from_static(b"key"),
            kind: kind.clone(),
            expires_at_ms: None,
            read_quorum: 2,
            write_quorum: 2,
            regional: None,
            invoked_ns: 10,
            returned_ns: Some(20),
            is_repeated: false,
            copies: 0,
            is_clock_trusted: true,
            is_time_agreed: true,
            ending: ending.clone(),
        });
    }
    let ops = ops_of(&history);
    for (number, (op, (_, _, kind, version, outcome))) in ops.iter().zip(&cases).enumerate() {
        let got = (op.number, op.client, &op.kind, op.version, op.outcome);
        assert_eq!(got, (number, number as u64 + 100, kind, *version, *outcome));
        assert_eq!((op.invoke_ns, op.return_ns), (10, Some(20)));
    }
}

#[test]
fn operations_are_shown_to_people() {
    let op = |kind, return_ns, outcome| Op {
        number: 3,
        client: 1,
        key: Bytes::from_static(b"key"),
        kind,
        version: None,
        invoke_ns: 10,
        return_ns,
        outcome,
    };
    let long = Some(Bytes::from(vec![b'x'; 100]));
    let text = op(OpKind::Write { value: long }, None, Outcome::Unknown).to_string();
    assert!(
        text.starts_with("#3 client 1 [10 ns, ...] writes \"xxx"),
        "{text}"
    );
    assert!(
        text.ends_with("\"... (100 bytes), outcome unknown"),
        "{text}"
    );
    assert_eq!(
        op(OpKind::Read { value: None }, Some(20), Outcome::Ok).to_string(),
        "#3 client 1 [10 ns, 20 ns] reads nothing"
    );
}

//! A database that an import is filling.

use mds_cluster::state::Load;
use mds_commands::database::{before_keys, key_in};
use mds_commands::{Events, marker_key};
use mds_exec::{LoadBatch, Loaded, Program};
use mds_types::slot::partition_of;

use super::collections::knowing_all;
use super::*;
use crate::api::Submit;

const DATABASE: u8 = 3;
const LOAD: u64 = 7;

fn agree(trio: &mut Trio, is_loading: bool) {
    for node in trio.nodes.values_mut() {
        let mut view = (*node.core.view).clone();
        view.load = is_loading.then(|| Load {
            id: LOAD,
            databases: 1 << DATABASE,
            has_cluster_keys: false,
            note: String::new(),
        });
        view.bounds.insert(DATABASE, 1);
        view.raft.leader = Some(id(1));
        node.core.on_view(Arc::new(view));
    }
}

fn ask(trio: &mut Trio, op: Op, load: Option<u64>) -> Result<Outcome, RequestError> {
    let options = RequestOptions {
        load,
        ..RequestOptions::default()
    };
    let tag = trio.submit(1, op, options);
    trio.pass_ms(100);
    trio.answer(tag).unwrap()
}

fn batch(from: u128, command: &'static str) -> Op {
    let batch = LoadBatch {
        load: LOAD,
        marker: marker_key(0, 0),
        step: Some((from, from + 1)),
        commands: vec![Program::builtin(command.split(' '))],
    };
    Op::Update {
        keys: batch.keys().map(|key| key_in(DATABASE, key)).collect(),
        program: Program::parse(batch.words()).unwrap(),
    }
}

fn apply(trio: &mut Trio, from: u128, command: &'static str) {
    let outcome = ask(trio, batch(from, command), Some(LOAD));
    let Ok(Outcome::Updated { reply, .. }) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(Loaded::of(&reply), Some(Loaded::Applied));
}

fn get_in(database: u8) -> Op {
    let key = key_in(database, b"k");
    Op::Get { key }
}

fn scan(after: Option<Bytes>) -> Op {
    Op::Scan {
        partition: partition_of(&key_in(DATABASE, b""), 8),
        after,
        limit: 10,
    }
}

#[test]
fn only_the_load_is_served_in_its_keyspaces() {
    let mut trio = knowing_all();
    agree(&mut trio, true);
    apply(&mut trio, 0, "SET k v");
    let is_refused = |outcome| matches!(outcome, Err(RequestError::NotReady(_)));
    let of_database = scan(Some(before_keys(DATABASE)));
    for op in [get_in(DATABASE), batch(1, "DEL k"), of_database] {
        assert!(is_refused(ask(&mut trio, op.clone(), None)));
        assert!(is_refused(ask(&mut trio, op, Some(LOAD + 1))));
    }
    assert!(ask(&mut trio, get_in(DATABASE + 1), None).is_ok());
    for (load, count) in [(None, 0), (Some(LOAD), 1)] {
        let page = ask(&mut trio, scan(None), load);
        assert!(matches!(page, Ok(Outcome::Page { records, .. }) if records.len() == count));
    }
    agree(&mut trio, false);
    assert!(is_refused(ask(&mut trio, batch(1, "DEL k"), Some(LOAD))));
    assert!(ask(&mut trio, get_in(DATABASE), None).is_ok());
}

#[test]
fn nothing_expires_or_is_evicted_until_the_load_ends() {
    let mut trio = knowing_all();
    let now = trio.time();
    for node in trio.nodes.values_mut() {
        node.core.choose_events(now, Events::parse("EA").unwrap());
    }
    agree(&mut trio, true);
    apply(&mut trio, 0, "SET k 5 PXAT 1");
    trio.pass_ms(10_000);
    apply(&mut trio, 1, "INCR k");
    let read = ask(&mut trio, get_in(DATABASE), Some(LOAD));
    assert_eq!(value_of(read.unwrap()).as_deref(), Some("6"));
    agree(&mut trio, false);
    trio.pass_ms(10_000);
    let key = String::from_utf8(key_in(DATABASE, b"k").into()).unwrap();
    assert_eq!(trio.stored(&key), vec![Some("(deleted)".to_owned()); 3]);
}

//! How often the cores of three nodes together allocate for one request. The store has budgets of
//! its own, in `mds-storage`. A change that lowers a count lowers its budget.

use bytes::Bytes;
use mds_exec::Program;
use mds_testkit::allocations::measure;

use super::trio::Trio;
use crate::api::{Op, Outcome, RequestOptions};

const KEYS: u64 = 1_024;

/// Allocations for each request of one to every key, at the first node, so many in a turn.
fn allocations_a_request(
    trio: &mut Trio,
    at_once: u64,
    options: &RequestOptions,
    op: impl Fn(Bytes) -> Op,
) -> f64 {
    let mut allocations = 0;
    for first in (0..KEYS).step_by(at_once as usize) {
        let op_of = |number| op(Bytes::from(format!("key:{number:012}")));
        let ops = Vec::from_iter((first..first + at_once).map(op_of));
        let usage = measure(|| {
            for op in ops {
                trio.submit(1, op, options.clone());
            }
            trio.run();
        });
        allocations += usage.count;
        trio.now.mono_ns += 1_000_000;
        trio.now.wall_us += 1_000;
    }
    let answers = std::mem::take(&mut trio.answers);
    assert_eq!(answers.len() as u64, KEYS);
    for answer in answers.into_values() {
        match answer.unwrap() {
            Outcome::Written { .. }
            | Outcome::Updated { .. }
            | Outcome::Read { value: Some(_), .. } => {}
            other => panic!("{other:?}"),
        }
    }
    allocations as f64 / KEYS as f64
}

fn set(trio: &mut Trio, at_once: u64) -> f64 {
    let value = Bytes::from(vec![b'v'; 100]);
    allocations_a_request(trio, at_once, &RequestOptions::default(), |key| Op::Put {
        key,
        value: value.clone(),
        expires_at_ms: None,
    })
}

fn incr(trio: &mut Trio, at_once: u64, prefix: &str) -> f64 {
    allocations_a_request(trio, at_once, &RequestOptions::default(), |key| {
        let key = Bytes::from([prefix.as_bytes(), &key].concat());
        let program = Program::builtin(["INCR".into(), key.clone()]);
        let keys = vec![key];
        Op::Update { keys, program }
    })
}

fn get(trio: &mut Trio, at_once: u64, read_quorum: u8) -> f64 {
    let options = RequestOptions {
        read_quorum: Some(mds_types::Quorum::Count(read_quorum)),
        ..RequestOptions::default()
    };
    allocations_a_request(trio, at_once, &options, |key| Op::Get { key })
}

#[test]
fn requests_allocate_within_their_budgets() {
    let trio = &mut Trio::new();
    trio.tick(0);
    trio.run();
    // A round backs off while its node's clock mark is not durable. A plain write waits for it.
    for node in 1..=3 {
        let key = Bytes::from_static(b"key");
        let tag = trio.submit(node, Op::Delete { key }, RequestOptions::default());
        trio.answer(tag).unwrap().unwrap();
    }
    // Tables and buffers grow to what they need.
    set(trio, 64);
    get(trio, 64, 2);
    incr(trio, 64, "a");
    let measured = [
        ("INCR with a prepare", incr(trio, 1, "b"), 46.5),
        ("INCR on the fast path", incr(trio, 1, "b"), 34.5),
        ("SET, one at a time", set(trio, 1), 8.25),
        ("SET, 64 at once", set(trio, 64), 1.75),
        ("GET of two, one at a time", get(trio, 1, 2), 4.25),
        ("GET of two, 64 at once", get(trio, 64, 2), 1.25),
        ("GET of one, one at a time", get(trio, 1, 1), 3.25),
        ("GET of one, 64 at once", get(trio, 64, 1), 1.25),
    ];
    let mut is_over = false;
    for (what, found, budget) in measured {
        println!("{what}: {found:.2} allocations in three cores, budget {budget}");
        is_over |= found > budget;
    }
    assert!(!is_over, "a request allocates more than its budget");
}

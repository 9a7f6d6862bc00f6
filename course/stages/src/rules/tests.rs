//! The rules, on histories that are written by hand or drawn at random.

use std::time::Duration;

use super::{Kind, availability, check_responses, freshness, linearizability};
use crate::random::Random;
use crate::sim::history::Operation;
use crate::sim::plan::{Act, Action, Plan};
use crate::{Request, RequestId, Response, Value, VersionVector};

fn value(number: u32) -> Value {
    Value::plain(number, 4)
}

fn operation(millis: (u64, u64), request: Request, response: Option<Response>) -> Operation {
    Operation {
        id: RequestId(0),
        step: 0,
        action: Action::FinalGet,
        via: 1,
        request,
        start: Duration::from_millis(millis.0),
        end: Duration::from_millis(millis.1),
        response,
    }
}

fn put(millis: (u64, u64), value: Value, response: Option<Response>) -> Operation {
    let request = Request::Put {
        key: "x".to_owned(),
        value,
        context: VersionVector::new(),
    };
    operation(millis, request, response)
}

fn written(millis: (u64, u64), value: Value) -> Operation {
    put(millis, value, Some(Response::Written))
}

fn get(millis: (u64, u64), values: &[Value]) -> Operation {
    let response = Response::Siblings {
        values: values.to_vec(),
        context: VersionVector::new(),
    };
    let key = "x".to_owned();
    operation(millis, Request::Get { key }, Some(response))
}

/// The definition of linearizability: tries every operation that may come next.
fn has_linearization(rest: &[&Operation], state: Option<&Value>) -> bool {
    if rest.iter().all(|operation| !operation.has_succeeded()) {
        return true;
    }
    (0..rest.len()).any(|index| {
        let mut others = rest.to_vec();
        let next = others.remove(index);
        let precedes = |other: &&Operation| other.has_succeeded() && other.end < next.start;
        let is_expected = match &next.request {
            Request::CompareAndSet { expected, .. } => Some(expected.as_ref() == state),
            _ => None,
        };
        if others.iter().any(precedes) || next.response == Some(Response::Failed) {
            false
        } else if let Some(values) = next.returned() {
            values.first() == state
                && is_expected != Some(true)
                && has_linearization(&others, state)
        } else {
            is_expected != Some(false) && has_linearization(&others, next.written().or(state))
        }
    })
}

/// A few overlapping operations with arbitrary responses. Like real clients, they expect only
/// values that some read has returned.
fn random_history(random: &mut Random) -> Vec<Operation> {
    let mut history: Vec<Operation> = Vec::new();
    let mut candidates = vec![None];
    let mut seen = vec![None];
    for number in 0..3 + random.below(4) as u32 {
        let start = u64::from(number) + random.below(5);
        let millis = (start, start + random.below(5));
        let found = random.pick(&candidates);
        let mut response = match random.below(8) {
            0 | 1 => None,
            2 => Some(Response::Failed),
            _ => Some(Response::Written),
        };
        match random.below(5) {
            0 | 1 => {
                history.push(get(millis, found.map(value).as_slice()));
                seen.push(found);
                continue;
            }
            2 | 3 => history.push(put(millis, value(number), response)),
            _ => {
                if random.chance(0.3) {
                    response = Some(Response::Mismatch(found.map(value)));
                }
                let request = Request::CompareAndSet {
                    key: "x".to_owned(),
                    expected: random.pick(&seen).map(value),
                    value: value(number),
                };
                history.push(operation(millis, request, response));
            }
        }
        candidates.push(Some(number));
    }
    history.sort_by_key(|operation| operation.start);
    history
}

#[test]
fn the_linearizability_check_agrees_with_an_exhaustive_search() {
    const HISTORIES: usize = 50_000;
    let mut random = Random::new(1);
    let mut linearizable = 0;
    for _ in 0..HISTORIES {
        let history = random_history(&mut random);
        let expected = has_linearization(&Vec::from_iter(&history), None);
        let verdict = linearizability::check(&history, &Vec::from_iter(0..history.len()));
        assert_eq!(verdict.is_ok(), expected, "{history:#?} {verdict:?}");
        linearizable += usize::from(expected);
    }
    assert!(
        (HISTORIES / 5..HISTORIES * 4 / 5).contains(&linearizable),
        "{linearizable}"
    );
}

#[test]
fn a_read_that_goes_back_in_time_is_blamed_and_explained() {
    let history = [
        written((0, 1), value(1)),
        written((2, 20), value(2)),
        get((3, 4), &[value(2)]),
        get((5, 6), &[value(1)]),
    ];
    let violation = linearizability::check(&history, &[0, 1, 2, 3]).unwrap_err();
    assert_eq!((violation.culprit, violation.witness), (Some(3), Some(2)));
    assert_eq!(
        violation.sentence,
        "get(x) via node 1 returned v1, which was out of date: before it began, \
         get(x) via node 1 had already returned v2."
    );
}

#[test]
fn reads_that_disagree_about_overlapping_writes_are_both_named() {
    let history = [
        written((0, 3), value(1)),
        written((1, 4), value(2)),
        get((5, 6), &[value(2)]),
        get((7, 8), &[value(1)]),
    ];
    let violation = linearizability::check(&history, &[0, 1, 2, 3]).unwrap_err();
    assert_eq!((violation.culprit, violation.witness), (Some(3), Some(2)));
    assert_eq!(
        violation.sentence,
        "the writes of v1 and v2 fit in neither order: get(x) via node 1, which returned v2, \
         began when put(x, v1) via node 1 had been acknowledged, so v2 is the newer one. But \
         get(x) via node 1, which returned v1, began when put(x, v2) via node 1 had been \
         acknowledged, so v1 is the newer one."
    );
}

#[test]
fn a_read_of_a_refused_write_names_that_write() {
    let swap = Request::CompareAndSet {
        key: "x".to_owned(),
        expected: None,
        value: value(1),
    };
    for (response, outcome) in [
        (Response::Failed, "failed"),
        (Response::Mismatch(Some(value(2))), "mismatch with v2"),
    ] {
        let history = [
            operation((0, 9), swap.clone(), Some(response)),
            get((1, 2), &[value(1)]),
            written((3, 4), value(2)),
        ];
        let violation = linearizability::check(&history, &[0, 1, 2]).unwrap_err();
        assert_eq!((violation.culprit, violation.witness), (Some(1), Some(0)));
        let expected = format!(
            "get(x) via node 1 returned v1, but the answer to cas(x, nothing, v1) via node 1 \
             says that this write had no effect: {outcome}."
        );
        assert_eq!(violation.sentence, expected);
    }
}

#[test]
fn a_read_misses_only_writes_that_are_certainly_newer() {
    let history = [
        written((0, 2), value(0)),
        written((1, 3), value(1)),
        written((4, 5), value(2)),
        put((0, 1), value(3), None),
        written((6, 11), value(4)),
    ];
    let writes = freshness::Writes::of(&history);
    let missed = |values: &[Value]| writes.missed_by(&get((10, 12), values));
    assert_eq!(missed(&[]), [0, 1, 2]);
    assert_eq!(missed(&[value(0)]), [2]);
    assert_eq!(missed(&[value(0), value(2)]), []);
    // A write without a response may have taken effect at any time.
    assert_eq!(missed(&[value(3)]), []);
}

#[test]
fn a_cart_misses_the_item_of_a_concurrent_write() {
    let carts = [
        Value::plain(1, 4).added_to(&[]),
        Value::plain(2, 4).added_to(&[]),
    ];
    let verdict = |returned: &[Value]| {
        freshness::check_no_lost_writes(&[
            written((0, 2), carts[0].clone()),
            written((1, 3), carts[1].clone()),
            get((9, 10), returned),
        ])
    };
    assert_eq!(verdict(&carts[1..]).unwrap_err().witness, Some(0));
    let sentence = |returned: &[Value]| verdict(returned).unwrap_err().sentence;
    assert!(sentence(&carts[1..]).ends_with("returned {2} without item 1."));
    assert!(sentence(&[]).ends_with("returned nothing instead."));
    assert!(verdict(&carts).is_ok());
    assert!(verdict(&[Value::plain(3, 4).added_to(&carts)]).is_ok());
}

#[test]
fn a_failure_is_excused_only_near_a_fault_or_without_enough_nodes() {
    let mut plan = Plan::new(1, 3);
    plan.faults
        .push(vec![(Duration::from_millis(100), Act::Kill(3))]);
    let is_excused = |start: u64, needed: usize| {
        let history = [put((start, start + 10), value(1), Some(Response::Failed))];
        availability::check(
            plan.nodes,
            &plan.acts(),
            &history,
            needed,
            availability::GRACE,
        )
        .is_ok()
    };
    assert!(!is_excused(50, 2));
    assert!(is_excused(95, 2));
    assert!(is_excused(200, 2));
    assert!(!is_excused(201, 2));
    assert!(is_excused(201, 3));
}

#[test]
fn a_write_cannot_be_answered_like_a_read() {
    let history = [put((0, 1), value(1), Some(Response::Value(None)))];
    assert_eq!(
        check_responses(&history).unwrap_err().kind,
        Kind::WrongResponse
    );
}

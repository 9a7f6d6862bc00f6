//! The file of a puzzle's runs, which `crates/http/page/js/lab/puzzle-runs.js` reads.
//!
//! The runs share many events, so each is stored once, in `events`: the index of its field names in
//! `shapes`, and then its values. For each of the `outcomes`, `runs` has the indexes of the events
//! with the bug and of those without it.

use serde_json::{Value, json};

use crate::Choice;

pub(crate) fn encode(code: &Value, outcomes: &[Value], choices: &[Choice]) -> String {
    let (mut shapes, mut events) = (Vec::new(), Vec::new());
    let mut encode_event = |event: &Value| {
        let fields = event.as_object().unwrap();
        let shape = intern(&mut shapes, fields.keys().cloned().collect());
        let row = [json!(shape)].into_iter().chain(fields.values().cloned());
        intern(&mut events, row.collect())
    };
    let mut encode_run = |run: &[Value]| Value::from_iter(run.iter().map(&mut encode_event));
    let encode_choice = |it: &Choice| json!([encode_run(&it.wrong), encode_run(&it.correct)]);
    let runs: Vec<Value> = choices.iter().map(encode_choice).collect();
    let (outcomes, shapes, events, runs) =
        (json!(outcomes), json!(shapes), json!(events), json!(runs));
    format!(
        "{{\"code\":{code},\n\"outcomes\":{outcomes},\n\"shapes\":{shapes},\n\
         \"events\":{events},\n\"runs\":{runs}}}\n"
    )
}

/// The index of a value, which is appended if it is new.
fn intern(all: &mut Vec<Value>, value: Value) -> usize {
    all.iter().position(|it| *it == value).unwrap_or_else(|| {
        all.push(value);
        all.len() - 1
    })
}

//! What the judge says about wrong answers, from programs that are closures.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use mds_judge::{LINE_BYTES_MAX, Link, connect};
use mds_stages::host::{EFFECTS_MAX, Seeds, Verdict};
use serde_json::{Value as Json, json};

struct Scripted<F>(F);

impl<F: FnMut(Json) -> String> Link for Scripted<F> {
    fn exchange(&mut self, line: &[u8], answer: &mut Vec<u8>) -> Result<(), String> {
        answer.extend(self.0(serde_json::from_slice(line).unwrap()).into_bytes());
        Ok(())
    }
}

fn assert_report(program: impl FnMut(Json) -> String + 'static, expected: &str) {
    let seeds = Seeds {
        first: 1,
        count: None,
    };
    let verdict = Verdict::reach(connect(Scripted(program)), 1, seeds, &mut |_| {});
    let verdict: Json = serde_json::from_str(&verdict.json()).unwrap();
    let report = verdict["failure"]["report"].as_str().unwrap();
    assert!(report.contains(expected), "{report}");
}

#[test]
fn a_wrong_answer_is_explained() {
    for (answer, expected) in [
        ("hello", "printed `hello`, which is not a JSON list"),
        ("{}", "not a JSON list"),
        (r#"["snyc"]"#, "unknown variant `snyc`"),
        (r#"[{"send":{"to":1}}]"#, "missing field `message`"),
        (r#"[{"send":{"to":0,"message":1}}]"#, "there is no node 0"),
        (r#"[{"set_timer":{"delay":-1,"timer":1}}]"#, "negative"),
        (
            r#"[{"set_timer":{"delay":1e300,"timer":1}}]"#,
            "Unavailable",
        ),
        (
            r#"[{"reply":{"id":1,"response":"ok"}}]"#,
            "a response such as",
        ),
        (
            r#"[{"reply":{"id":1,"response":{"type":"failed"}}}]"#,
            "the ID 1",
        ),
        (r#"[{"error":"~é"}]"#, "`start` of node 1 threw ~é."),
    ] {
        assert_report(move |_| answer.to_owned(), expected);
    }
}

#[test]
fn an_answer_has_limits() {
    assert_report(|_| " ".repeat(LINE_BYTES_MAX + 1), "longer than 16 MiB");
    assert_report(|_| "[".repeat(100_000), "recursion limit");
    assert_report(
        |_| json!(vec!["sync"; EFFECTS_MAX + 1]).to_string(),
        "more than 50000 effects",
    );
}

#[test]
fn a_value_that_lacks_a_byte_is_refused() {
    let program = |event: Json| match event["request"]["value"].as_str() {
        Some(value) => {
            let response = json!({"type": "value", "value": value[..value.len() - 1]});
            json!([{"reply": {"id": event["id"], "response": response}}]).to_string()
        }
        None => "[]".to_owned(),
    };
    assert_report(program, "which no client has written");
}

#[test]
fn state_that_outlives_a_run_is_not_deterministic() {
    let mut calls = 0;
    let program = move |_| {
        calls += 1;
        json!([{"append": calls}]).to_string()
    };
    assert_report(program, "The first has \"node 1 appends 1\"");
}

//! What the clients of one key have seen in a run, and whether one copy of the key explains it.
//!
//! The simulator's checkers take its own workloads. A puzzle has a handful of requests, which may
//! be increments, so this tries every order.

use std::fmt;

use serde_json::Value;

#[derive(Clone)]
struct Request {
    op: String,
    /// What it writes.
    value: Option<String>,
    outcome: String,
    /// What it has read, or counted to.
    reply: Option<String>,
    start_ms: f64,
    /// Infinite if its client does not know whether it has taken effect.
    end_ms: f64,
}

pub(crate) struct History(Vec<Request>);

impl History {
    pub(crate) fn of(events: &[Value]) -> History {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let request = |asked: &Value| {
            let ends = |it: &&Value| it["kind"] == "done" && it["request"] == asked["request"];
            let done = events.iter().find(ends).unwrap_or(&Value::Null);
            let is_ok = done["outcome"] == "ok";
            let read = text(&done["record"]["value"]).filter(|_| asked["op"] == "get");
            Request {
                op: text(&asked["op"]).unwrap(),
                value: text(&asked["value"]),
                outcome: text(&done["outcome"]).unwrap_or_else(|| "waiting".to_owned()),
                reply: text(&done["reply"]).or(read),
                start_ms: asked["at"].as_f64().unwrap(),
                end_ms: (done["at"].as_f64().filter(|_| is_ok)).unwrap_or(f64::INFINITY),
            }
        };
        let requests = events.iter().filter(|event| event["kind"] == "request");
        History(requests.map(request).collect())
    }

    pub(crate) fn is_linearizable(&self) -> bool {
        let may_be_done = |it: &&Request| !["unavailable", "refused"].contains(&&it.outcome[..]);
        let requests: Vec<Request> = self.0.iter().filter(may_be_done).cloned().collect();
        has_order(None, &requests)
    }
}

/// Whether these requests can follow each other on a key that holds `value`.
fn has_order(value: Option<&str>, requests: &[Request]) -> bool {
    let may_be_next = |index: usize| {
        let mut rest = requests.to_vec();
        let next = rest.remove(index);
        let after = match &next.op[..] {
            "get" => value.map(str::to_owned),
            "put" | "delete" => next.value,
            "incr" => Some((value.map_or(0, |it| it.parse().unwrap()) + 1u64).to_string()),
            other => panic!("a puzzle cannot use `{other}`"),
        };
        let has_reply = next.outcome == "ok" && ["get", "incr"].contains(&&next.op[..]);
        rest.iter().all(|other| other.end_ms >= next.start_ms)
            && (!has_reply || next.reply == after)
            && has_order(after.as_deref(), &rest)
    };
    requests.iter().all(|it| it.outcome != "ok") || (0..requests.len()).any(may_be_next)
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reply =
            |it: &Request| format!("{} {}", it.op, it.reply.as_ref().unwrap_or(&it.outcome));
        f.write_str(&self.0.iter().map(reply).collect::<Vec<_>>().join(", "))
    }
}

#[test]
fn only_what_one_copy_could_do_is_linearizable() {
    // One request after another: the operation, its value or reply, and its outcome.
    let judge = |requests: &[(&str, &str, &str)]| {
        let request = |(at, &(op, value, outcome)): (u32, &(&str, &str, &str))| Request {
            op: op.to_owned(),
            value: Some(value.to_owned()),
            outcome: outcome.to_owned(),
            reply: Some(value.to_owned()),
            start_ms: f64::from(at),
            end_ms: match outcome {
                "ok" => f64::from(at) + 0.5,
                _ => f64::INFINITY,
            },
        };
        History((0..).zip(requests).map(request).collect()).is_linearizable()
    };
    let (a, get_a, get_b) = (("put", "a", "ok"), ("get", "a", "ok"), ("get", "b", "ok"));
    assert!(judge(&[a, ("put", "b", "unknown"), get_a, get_b]));
    assert!(!judge(&[a, ("put", "b", "unknown"), get_b, get_a]));
    assert!(!judge(&[a, ("put", "b", "ok"), get_a]));
    assert!(!judge(&[a, ("put", "b", "unavailable"), get_b]));
    assert!(judge(&[("incr", "", "unknown"), ("incr", "2", "ok")]));
    assert!(!judge(&[("incr", "1", "ok"), ("incr", "1", "ok")]));
}

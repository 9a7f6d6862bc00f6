//! A request that was traced, as events in the words of the simulator.
//!
//! `at` is in milliseconds since 1970 by the clock of the node that `clock` names. The clocks of
//! two nodes differ, so the moment when a message arrives is told by the receiver's clock, and may
//! seem to lie before it was sent: whoever draws the events lines the nodes up.

use mds_cluster::ClusterView;
use mds_node::wire::{Status, TracedOp, TracedRecord, TracedReplica, TracedRequest};
use mds_types::database::{client_key, database_of};
use mds_types::{Hlc, NodeId, Version};
use serde_json::{Map, Value, json};

use crate::key;
use crate::watch::name;

/// The events of one request, in the order in which they follow from each other.
pub(super) fn events(view: &ClusterView, by: NodeId, request: &TracedRequest) -> Vec<Value> {
    let by_name = name(view, by);
    let id = format!("{by_name}:{}", request.number);
    let op = TracedOp::try_from(request.op).unwrap_or(TracedOp::Get);
    let is_read = op == TracedOp::Get;
    let key = key::encode(&request.key);
    let record = request
        .record
        .as_ref()
        .map(|record| record_body(view, record));
    let written = record.clone().filter(|_| !is_read);
    let word = match op {
        TracedOp::Get => "get",
        TracedOp::Put => "put",
        TracedOp::Delete => "delete",
    };
    let replicas: Vec<String> = request
        .replicas
        .iter()
        .map(|replica| name(view, NodeId(replica.node)))
        .collect();
    let of = replicas.len();
    let here = |at_us, kind, fields| event(at_us, &by_name, kind, &id, fields);
    let mut events = vec![here(
        request.began_us,
        "request",
        json!({
            "op": word, "key": key, "value": written.as_ref().map(|record| &record["value"]),
            "by": by_name, "need": request.needed, "of": of, "replicas": replicas,
            "database": database_of(&request.key), "name": key::encode(&client_key(&request.key)),
        }),
    )];
    if let Some(record) = &written {
        let fields = json!({"node": by_name, "record": record});
        events.push(here(request.began_us, "stamped", fields));
    }
    let mut heard = Vec::new();
    for (replica, at) in request.replicas.iter().zip(&replicas) {
        let there = |at_us, kind, fields| event(at_us, at, kind, &id, fields);
        let what = if is_read { "read" } else { "write" };
        if NodeId(replica.node) != by && replica.asked_us > 0 {
            let arrives = replica.moments.map(|moments| ms(moments.received_us));
            let fields = json!({
                "from": by_name, "to": at, "what": what, "arrives": arrives, "record": written,
            });
            events.push(here(replica.asked_us, "message", fields));
        }
        let is_ok = replica.status == Status::Ok as i32 && replica.heard_us > 0;
        // A node's own replica has no clock but the coordinator's.
        let (received_us, done_us) = match replica.moments {
            Some(moments) => (moments.received_us, moments.done_us),
            None if NodeId(replica.node) == by => (replica.asked_us, replica.heard_us),
            None => (0, 0),
        };
        if !is_read && is_ok && done_us > 0 {
            let takes = ms(done_us.saturating_sub(received_us));
            let fields = json!({"node": at, "key": key, "takes": takes});
            events.push(there(received_us, "sync", fields));
            let fields = json!({"node": at, "key": key, "record": written, "how": "write"});
            events.push(there(done_us, "holds", fields));
        }
        if NodeId(replica.node) != by && replica.heard_us > 0 && done_us > 0 {
            let fields = json!({
                "from": at, "to": by_name, "what": if is_read { "value" } else { "ack" },
                "arrives": ms(replica.heard_us), "status": status(replica),
                "record": replica.record.as_ref().map(|record| record_body(view, record)),
            });
            events.push(there(done_us, "message", fields));
        }
        if replica.heard_us > 0 {
            heard.push((replica, at));
        }
    }
    heard.sort_by_key(|(replica, _)| replica.heard_us);
    let mut got = 0;
    for (replica, from) in heard {
        got += u32::from(replica.status == Status::Ok as i32);
        let fields = json!({
            "from": from, "got": got, "need": request.needed, "of": of, "status": status(replica),
            "record": replica.record.as_ref().map(|record| record_body(view, record)),
        });
        events.push(here(replica.heard_us, "counted", fields));
    }
    if request.answered_us > 0 {
        let outcome = if request.is_ok { "ok" } else { "failed" };
        let fields = json!({"op": word, "outcome": outcome, "record": record});
        events.push(here(request.answered_us, "answer", fields.clone()));
        events.push(here(request.answered_us, "done", fields));
    }
    events
}

fn event(at_us: u64, clock: &str, kind: &str, request: &str, fields: Value) -> Value {
    let head = json!({"at": ms(at_us), "clock": clock, "kind": kind, "request": request});
    let mut event = Map::new();
    for part in [head, fields] {
        if let Value::Object(part) = part {
            event.extend(part.into_iter().filter(|(_, value)| !value.is_null()));
        }
    }
    Value::Object(event)
}

fn record_body(view: &ClusterView, record: &TracedRecord) -> Value {
    let version = Version {
        hlc: Hlc(record.hlc),
        node: NodeId(record.node),
    };
    json!({
        "stamp": version.to_string(),
        "by": name(view, version.node),
        "epoch": record.epoch,
        "value": record.value.as_ref().map(|value| key::encode(value)),
    })
}

/// How a replica has answered, in a word.
fn status(replica: &TracedReplica) -> String {
    let status = Status::try_from(replica.status).unwrap_or(Status::StorageFailed);
    format!("{status:?}").to_lowercase()
}

/// Microseconds as milliseconds.
fn ms(us: u64) -> f64 {
    us as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use mds_node::wire::Moments;

    use super::*;
    use crate::tests::fake::three_members;

    fn record(value: &'static str) -> Option<TracedRecord> {
        Some(TracedRecord {
            hlc: 1 << 20,
            node: 1,
            epoch: 3,
            value: Some(value.into()),
        })
    }

    /// Each event as its time, the clock of that, its kind, and one field.
    fn brief(events: &[Value], field: &str) -> Vec<String> {
        let told = events.iter().map(|event| {
            let (clock, kind) = (
                event["clock"].as_str().unwrap(),
                event["kind"].as_str().unwrap(),
            );
            let said = event
                .get(field)
                .map_or(String::new(), |said| format!(" {said}"));
            format!("{} {clock} {kind}{said}", event["at"])
        });
        told.collect()
    }

    #[test]
    fn a_write_is_told_by_the_clocks_of_those_who_did_it() {
        let replica = |node, asked_us, moments, heard_us| TracedReplica {
            node,
            asked_us,
            moments,
            heard_us,
            ..TracedReplica::default()
        };
        let moments = Moments {
            received_us: 90_000,
            done_us: 95_000,
        };
        let request = TracedRequest {
            number: 7,
            op: TracedOp::Put as i32,
            key: "a b".into(),
            needed: 2,
            began_us: 100_000,
            answered_us: 109_000,
            is_ok: true,
            record: record("milk"),
            replicas: vec![
                // Its clock is 15 ms behind.
                replica(2, 100_100, Some(moments), 109_000),
                replica(1, 100_100, None, 104_000),
                replica(3, 0, None, 0),
            ],
        };
        let events = events(&three_members(), NodeId(1), &request);
        let expected = [
            "100.0 node-1 request",
            "100.0 node-1 stamped",
            "100.1 node-1 message \"node-2\"",
            "90.0 node-2 sync",
            "95.0 node-2 holds",
            "95.0 node-2 message \"node-1\"",
            "100.1 node-1 sync",
            "104.0 node-1 holds",
            "104.0 node-1 counted",
            "109.0 node-1 counted",
            "109.0 node-1 answer",
            "109.0 node-1 done",
        ];
        assert_eq!(brief(&events, "to"), expected);
        assert_eq!(events[0]["key"], "a%20b");
        assert_eq!(events[0]["replicas"], json!(["node-2", "node-1", "node-3"]));
        assert_eq!(events[2]["arrives"], 90.0);
        assert_eq!(
            (&events[9]["got"], &events[9]["from"]),
            (&json!(2), &json!("node-2"))
        );
        assert!(events.iter().all(|event| event["request"] == "node-1:7"));
    }

    #[test]
    fn a_read_tells_what_each_replica_has_said() {
        let replica = |node, value| TracedReplica {
            node,
            asked_us: 1_000,
            heard_us: 1_000 + node,
            record: record(value),
            ..TracedReplica::default()
        };
        let request = TracedRequest {
            key: "k".into(),
            needed: 2,
            began_us: 1_000,
            replicas: vec![replica(1, "new"), replica(2, "old")],
            ..TracedRequest::default()
        };
        let events = events(&three_members(), NodeId(1), &request);
        let kinds = ["request", "message", "counted", "counted"];
        assert_eq!(
            events
                .iter()
                .map(|event| &event["kind"])
                .collect::<Vec<_>>(),
            kinds
        );
        assert_eq!(events[3]["record"]["value"], "old");
        assert_eq!(events[1].get("arrives"), None, "it has not said so");
    }
}

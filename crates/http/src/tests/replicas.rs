//! What each replica has of a key.

use mds_node::api::{Described, Holding};
use mds_types::slot::partition_of;
use mds_types::{Body, Record, StampKind};

use super::*;

fn record(body: Body) -> Holding {
    Holding::Record(Record {
        key: "cart/42".into(),
        version: token(),
        epoch: Epoch(9),
        expires_at_ms: None,
        body,
    })
}

#[test]
fn each_replica_is_shown_by_itself_and_who_keeps_hints_for_it() {
    let served = Served::new();
    served.database.set_holdings(vec![
        (NodeId(2), record(Body::Value("milk & bread".into()))),
        (NodeId(1), record(Body::Tombstone)),
        (NodeId(3), Holding::Unknown),
    ]);
    served
        .database
        .set_hints(vec![(NodeId(3), 2), (NodeId(9), 5)]);
    let portrait = json!({"status": {}, "hints": {"node-3": 410}}).to_string();
    let said = Described::Changed {
        mark: 1,
        text: portrait.into(),
    };
    served
        .database
        .set_said(vec![(NodeId(2), said), (NodeId(3), Described::Away(None))]);
    let answer = served.get("/v1/replicas/cart/42");
    assert_eq!(answer.status, 200);
    let id = |node| NodeId(node).to_string();
    let expected = json!({
        "partition": partition_of(b"cart/42", 16).0, "n": 3, "r": 2, "epoch": 0,
        "replicas": [
            {"id": id(2), "name": "node-2", "state": "value", "version": TOKEN,
             "stamped_by": "node-2", "epoch": 9, "value_bytes": 12, "value": "milk%20%26%20bread"},
            {"id": id(1), "name": "node-1", "state": "tombstone", "version": TOKEN,
             "stamped_by": "node-2", "epoch": 9},
            {"id": id(3), "name": "node-3", "state": "away"},
        ],
        "hints": [
            {"on": "node-1", "for": "node-3", "count": 2},
            {"on": "node-2", "for": "node-3", "count": 410},
        ],
    });
    assert_eq!(answer.json(), expected);
}

#[test]
fn a_version_of_the_fast_path_does_not_tell_when_it_was_written() {
    let served = Served::new();
    let of_clock = token().hlc;
    for (hlc, expected) in [
        (of_clock, json!(null)),
        (of_clock.with_kind(StampKind::PlainWrite), json!(null)),
        (of_clock.successor().unwrap(), json!(true)),
    ] {
        let mut holding = record(Body::Tombstone);
        if let Holding::Record(record) = &mut holding {
            record.version.hlc = hlc;
        }
        served.database.set_holdings(vec![(NodeId(1), holding)]);
        let shown = served.get("/v1/replicas/a").json();
        assert_eq!(shown["replicas"][0]["may_be_written_later"], expected);
    }
}

#[test]
fn of_a_long_value_the_beginning_is_shown() {
    let served = Served::new();
    let value = record(Body::Value(vec![b'x'; 10_000].into()));
    served
        .database
        .set_holdings(vec![(NodeId(1), value), (NodeId(2), Holding::Nothing)]);
    let shown = served.get("/v1/replicas/a").json();
    assert_eq!(shown["replicas"][0]["value_bytes"], 10_000);
    assert_eq!(shown["replicas"][0]["value"].as_str().unwrap().len(), 4_096);
    assert_eq!(shown["replicas"][1]["state"], "absent");
    assert_eq!(served.get("/v1/replicas/").status, 400);
    assert_eq!(served.get("/v1/replicas/a?r=1").status, 400);
}

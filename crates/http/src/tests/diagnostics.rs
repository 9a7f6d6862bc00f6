//! Hot keys, big keys, slow commands, clients and disks of a whole cluster. The answers of other
//! nodes come from front-ends of their own.

use std::collections::BTreeMap;

use mds_node::LatencyHistogram;
use mds_node::activity::{
    Activity, Clients, Connection, HotKey, HotKeys, KeyName, Latencies, SlowCommand,
};
use mds_node::api::Described;
use mds_node::inventory::{BigKey, Inventory, Totals};
use mds_runtime::{Count, Progress};
use mds_types::PartitionId;
use mds_types::database::prefix;
use mds_types::slot::partition_of;

use super::*;

/// What a node with this database answers to a question.
fn answer_of(question: &str, fill: impl FnOnce(&FakeDatabase)) -> Described {
    let database = FakeDatabase::new();
    fill(&database);
    let app = App::new(database as Arc<dyn Database>, Settings::default());
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let answer = runtime.block_on(crate::diagnostics::answer(&app, question.as_bytes()));
    let (mark, text) = (1, answer.unwrap());
    Described::Changed { mark, text }
}

/// Node 1, which hears this from node 2, and cannot reach node 3.
fn cluster(second: Described) -> Served {
    let served = Served::new();
    let said = vec![(NodeId(2), second), (NodeId(3), Described::Away(None))];
    served.database.set_said(said);
    served
}

fn hot(window_ms: u64, keys: &[(Option<u8>, &str, u64, u64)]) -> Activity {
    let keys = keys.iter().map(|&(database, key, reads, writes)| HotKey {
        name: KeyName::new(database, key.as_bytes()),
        reads,
        writes,
    });
    let keys: Vec<HotKey> = keys.collect();
    Activity::HotKeys(HotKeys {
        window_ms,
        accesses: keys.iter().map(|key| key.reads + key.writes).sum(),
        keys,
    })
}

#[test]
fn the_rates_of_a_key_are_summed_over_the_nodes() {
    let served = cluster(answer_of(r#""hot_keys""#, |database| {
        database.set_activity(hot(20_000, &[(Some(0), "a b", 400, 200)]));
    }));
    let own = [
        (Some(0), "a b", 100, 0),
        (None, "a b", 0, 350),
        (Some(1), "c", 50, 0),
    ];
    served.database.set_activity(hot(10_000, &own));
    let body = served.get("/v1/hotkeys?limit=2").json();
    let expected = json!([
        {"database": 0, "key": "a%20b", "key_bytes": 3, "reads_per_second": 30.0,
            "writes_per_second": 10.0, "share": 0.5},
        {"database": null, "key": "a%20b", "key_bytes": 3, "reads_per_second": 0.0,
            "writes_per_second": 35.0, "share": 0.4375},
    ]);
    assert_eq!(body["keys"], expected);
    assert_eq!(body["per_second"], 80.0);
    let of_one = served.get("/v1/hotkeys?db=1").json();
    assert_eq!(of_one["keys"].as_array().unwrap().len(), 1);
    assert_eq!(of_one["keys"][0]["key"], "c");
}

#[test]
fn every_member_without_an_answer_is_named() {
    let garbled = Described::Changed {
        mark: 1,
        text: "{}".into(),
    };
    for (second, reason) in [
        (Described::Silent, "it did not answer in time"),
        (garbled, "this node cannot parse its answer"),
    ] {
        let served = cluster(second);
        for path in ["hotkeys", "bigkeys", "slowlog", "clients", "disk"] {
            let body = served.get(&format!("/v1/{path}")).json();
            let expected = json!([
                {"node": "node-2", "id": NodeId(2).to_string(), "reason": reason},
                {"node": "node-3", "id": NodeId(3).to_string(), "reason": "it cannot be reached"},
            ]);
            assert_eq!(body["missing"], expected, "{path}");
        }
    }
    let served = Served::new();
    served.database.fail_next(RequestError::Overloaded("busy"));
    let body = served.get("/v1/clients").json();
    assert_eq!(body["missing"].as_array().unwrap().len(), 2);
}

#[test]
fn slow_logs_are_merged_and_percentiles_come_from_all_calls() {
    let latencies = |at_s: u64, calls: u64, took_us: u64| {
        let mut histogram = LatencyHistogram::default();
        (0..calls).for_each(|_| histogram.record(took_us * 1_000));
        let slow = SlowCommand {
            at_s,
            took_us,
            database: Some(4),
            words: vec!["get".into(), "k".into()],
            address: "192.0.2.1:5".to_owned(),
            client_name: "web".into(),
        };
        Activity::Latencies(Latencies {
            threshold_us: Some(10),
            slow: vec![slow],
            commands: vec![("GET", histogram)],
        })
    };
    let served = cluster(answer_of(r#""slow_log""#, |database| {
        database.set_activity(latencies(9, 1, 50_000));
    }));
    served.database.set_activity(latencies(8, 199, 100));
    let body = served.get("/v1/slowlog").json();
    let newest = json!({"node": "node-2", "at_ms": 9_000, "duration_us": 50_000, "database": 4,
        "command": ["get", "k"], "address": "192.0.2.1:5", "client_name": "web"});
    assert_eq!(body["entries"][0], newest);
    assert_eq!(body["entries"][1]["node"], "node-1");
    let get = json!([{"command": "get", "calls": 200, "total_us": 69_900, "p99_us": 128}]);
    assert_eq!(body["commands"], get);
}

#[test]
fn clients_are_counted_in_full_however_few_are_listed() {
    let clients = |total: usize, idle_s: u64| {
        let connection = Connection {
            id: 1,
            address: "192.0.2.1:5".to_owned(),
            name: String::new(),
            library: String::new(),
            user: None,
            database: None,
            age_s: 9,
            idle_s,
            command: Some("GET"),
            subscriptions: 0,
            unread_bytes: 0,
        };
        Activity::Clients(Clients {
            total,
            hosts: vec![("192.0.2.1".to_owned(), total)],
            connections: vec![connection],
        })
    };
    let second = answer_of(r#""clients""#, |it| it.set_activity(clients(30, 1)));
    let served = cluster(second);
    served.database.set_activity(clients(12, 5));
    let body = served.get("/v1/clients?limit=1").json();
    assert_eq!(body["total"], 42);
    assert_eq!(
        body["hosts"],
        json!([{"host": "192.0.2.1", "connections": 42}])
    );
    assert_eq!(body["connections"].as_array().unwrap().len(), 1);
    assert_eq!(body["connections"][0]["node"], "node-2");
}

/// A count in which each of these databases has so many keys, one of them of so many bytes.
fn count(at_ms: u64, databases: &[(u8, u64)]) -> Count {
    let mut inventory = Inventory::default();
    for &(number, keys) in databases {
        let partition: PartitionId = partition_of(prefix(number), 16);
        let totals = Totals {
            keys,
            bytes: keys * 10,
            ..Totals::default()
        };
        let totals = BTreeMap::from([(Some(number), totals)]);
        inventory.partitions.insert(partition, totals);
        let key = BigKey {
            name: KeyName::new(Some(number), b"secret"),
            partition,
            type_name: "hash",
            bytes: keys,
        };
        inventory.big_keys.insert(Some(number), vec![key]);
    }
    Count {
        latest: Some((at_ms, Arc::new(inventory))),
        running: None,
    }
}

#[test]
fn each_partition_is_counted_once_by_its_newest_count() {
    let served = |question| {
        let second = count(2_000, &[(1, 25), (2, 300)]);
        let served = cluster(answer_of(question, |it| it.set_count(second)));
        served.database.set_count(Count {
            running: Some(Progress {
                records: 7,
                partitions_done: 1,
                partitions: 2,
            }),
            ..count(1_000, &[(0, 1), (1, 20)])
        });
        served
    };
    let disk = served(r#"{"disk": "auto"}"#).get("/v1/disk");
    assert!(!disk.text().contains("secret"));
    let disk = disk.json();
    let databases = disk["databases"].as_array().unwrap().iter();
    let keys: Value = databases
        .map(|it| json!([it["database"], it["keys"]]))
        .collect();
    assert_eq!(keys, json!([[0, 1], [1, 25], [2, 300], [null, 0]]));
    assert_eq!(disk["total"]["bytes"], 3_260);
    let covered = json!({"partitions": 16, "partitions_counted": 3, "counted_at_ms": 1_000,
        "counting": [{"node": "node-1", "records": 7, "partitions_done": 1, "partitions": 2}]});
    assert_eq!(disk["count"], covered);
    let own = &disk["nodes"][0];
    let files = json!({"engine": 1, "wal": 2, "hints": 4, "epoch_index": 8, "other": 48});
    assert_eq!((&own["files"], &own["used_bytes"]), (&files, &json!(63)));
    assert_eq!(own["records"]["keys"], 21);
    assert_eq!(own["free_bytes"], 60u64 << 30);
    let compaction = json!({"garbage_bytes": 0, "debt_bytes": 0, "snapshot_bytes": 0,
        "unconverted_bytes": 0, "stalled": false});
    assert_eq!(own["compaction"], compaction);
    let mut older = own.clone();
    older.as_object_mut().unwrap().remove("compaction");
    let older: crate::diagnostics::NodeDiskBody = serde_json::from_value(older).unwrap();
    assert_eq!(older.compaction, None);

    let big = served(r#"{"big_keys": "now"}"#).get("/v1/bigkeys").json();
    let keys = big["keys"].as_array().unwrap().iter();
    let keys: Value = keys
        .map(|it| json!([it["database"], it["bytes"]]))
        .collect();
    assert_eq!(keys, json!([[2, 300], [1, 25], [0, 1]]));
}

#[test]
fn wrong_parameters_are_refused_with_their_cause() {
    let served = Served::new();
    for (path, cause) in [
        ("hotkeys?db=16", "from 0 to 15, or `cluster`"),
        ("bigkeys?limit=0", "from 1 to 100"),
        ("disk?count=yes", "`auto`, `now` or `no`"),
        ("clients?db=1", "unknown parameter `db`"),
    ] {
        let answer = served.get(&format!("/v1/{path}"));
        assert_eq!(answer.status, 400, "{path}");
        assert!(answer.text().contains(cause), "{}", answer.text());
    }
}

#[test]
fn names_of_keys_and_clients_need_the_rights_of_their_redis_commands() {
    let served = Served::new();
    for (rules, allowed) in [
        (r#""+mds.status""#, "disk"),
        (r#""+monitor", "~a*""#, ""),
        (r#""+monitor", "~*""#, "hotkeys bigkeys"),
        (r#""+slowlog|get""#, "slowlog"),
        (r#""+client|list""#, "clients"),
    ] {
        let rules = format!(r#"["on", "-@all", "resetkeys", {rules}]"#);
        assert_eq!(served.put("/v1/users/alice", rules.as_bytes()).status, 200);
        for path in ["hotkeys", "bigkeys", "slowlog", "clients", "disk"] {
            let login = [("authorization", "Bearer alice.secret")];
            let answer = served.call("GET", &format!("/v1/{path}"), &login, b"");
            let expected = if allowed.contains(path) { 200 } else { 403 };
            assert_eq!(answer.status, expected, "{rules} {path}");
        }
    }
}

//! The routes of backups.

use mds_cluster::state::LastBackup;
use mds_node::snapshot::SnapshotOp;
use mds_types::PartitionId;

use super::*;

fn with_a_backup() -> Served {
    let served = Served::new();
    let mut view = three_members();
    view.last_backup = Some(LastBackup {
        name: "first".to_owned(),
        location: "/backups".to_owned(),
        at_ms: 5_000,
        keys: 6,
        bytes: 7,
    });
    served.database.set_view(view);
    served
}

#[test]
fn a_backup_needs_its_permission_and_all_keys() {
    let served = Served::new();
    let users = [
        ("backup", r#""%R~*", "+select", "+mds.backup""#, 200),
        ("reader", r#""~*", "+@all", "-mds.backup""#, 403),
        ("partial", r#""~a*", "+select", "+mds.backup""#, 403),
        ("first-database", r#""~*", "+mds.backup""#, 403),
    ];
    for (name, rules, _) in users {
        let rules = format!(r#"["on", {rules}]"#);
        let set = served.put(&format!("/v1/users/{name}"), rules.as_bytes());
        assert_eq!(set.status, 200);
    }
    for (name, _, status) in users {
        let bearer = format!("Bearer {name}.secret");
        let call = |method, path| served.call(method, path, &[("authorization", &bearer)], b"");
        assert_eq!(call("GET", "/v1/cuts").status, status, "{name}");
        for path in ["/v1/cuts", "/v1/cuts/page", "/v1/cuts/get"] {
            // The body and the token are missing.
            assert_eq!(call("POST", path).status, status.max(400), "{name} {path}");
        }
    }
}

#[test]
fn a_cut_is_of_all_partitions_unless_some_are_named() {
    let served = with_a_backup();
    for (body, partitions, whatever_is_left) in [
        ("{}", Vec::from_iter(0..16), false),
        (
            r#"{"partitions":[3],"whatever_is_left":true}"#,
            vec![3],
            true,
        ),
    ] {
        let timeout = RequestError::TimedOut {
            needed: 2,
            got: 1,
            of: 2,
        };
        served.database.fail_next(timeout);
        let answer = served.call("POST", "/v1/cuts", &[], body.as_bytes());
        assert_eq!(answer.status, 503);
        let expected = SnapshotOp::Take {
            partitions: partitions.into_iter().map(PartitionId).collect(),
            whatever_is_left,
            tracks_changes: false,
        };
        assert_eq!(
            served.database.last_asked().op,
            Op::Snapshot(Box::new(expected))
        );
    }
    let release = |id| served.call("DELETE", &format!("/v1/cuts/{id}"), &[], b"");
    assert_eq!((release("ff").status, release("xyz").status), (204, 400));
}

#[test]
fn the_last_backup_is_noted_and_shown() {
    let served = with_a_backup();
    let last = served.get("/v1/backup").json();
    assert_eq!(last["name"], "first");
    assert_eq!(served.get("/v1/status").json()["last_backup"], last);
    let metrics = served.get("/metrics").text();
    assert!(metrics.contains("mydatastore_last_backup_timestamp_seconds 5"));
    for (field, value, status) in [
        ("name", json!("again"), 200),
        ("name", json!("a\nb"), 400),
        ("at_ms", json!(u64::MAX), 400),
    ] {
        let mut body = last.clone();
        body[field] = value;
        let answer = served.put("/v1/backup", body.to_string().as_bytes());
        assert_eq!(answer.status, status, "{body}");
    }
    let asked = served.database.ring_asked();
    assert!(matches!(&asked[..], [(_, RingRequest::NoteBackup(it))] if it.name == "again"));
}

#[test]
fn a_follower_is_noted_shown_and_counts_as_a_backup() {
    let served = with_a_backup();
    let put = |location: &str, stored_ms: u64| {
        let report = json!({
            "id": u64::MAX, "runner": "db1", "location": location, "stored_ms": stored_ms,
            "error": "é\n".repeat(2_000), "has_stopped": false,
        });
        served.put("/v1/backup/follower", report.to_string().as_bytes())
    };
    assert_eq!(put("/b", 9_000).json()[0]["stored_ms"], 9_000);
    assert_eq!(put("\x1b", 0).status, 400);
    assert_eq!(put("/b", u64::MAX).status, 400);
    let asked = served.database.ring_asked();
    let [(_, RingRequest::NoteFollower(follower))] = &asked[..] else {
        panic!("{asked:?}");
    };
    let status = served.get("/v1/status").json();
    let lag_ms = follower.received_ms - 9_000;
    assert!(status["continuous_backups"][0]["lag_ms"].as_u64() >= Some(lag_ms));
    assert!(status["numbers"]["backup_lag_seconds"].as_f64() >= Some((lag_ms / 1_000) as f64));
    assert_eq!(status["numbers"]["last_backup_timestamp_seconds"], 9.0);
    let unknown = served.call("DELETE", "/v1/backup/follower?location=/c", &[], b"");
    assert_eq!(unknown.status, 404);
}

#[test]
fn a_follower_that_takes_over_a_backup_without_files_does_not_hide_its_lag() {
    let served = with_a_backup();
    let mut view = three_members();
    let failed = view.followers.entry("/b".to_owned()).or_default();
    failed.error = Some("refused".to_owned());
    served.database.set_view(view);
    for is_without_progress in [true, false] {
        let report = json!({
            "id": 2, "runner": "db2", "location": "/b", "stored_ms": 0, "error": null,
            "has_stopped": false, "is_without_progress": is_without_progress,
        });
        served.put("/v1/backup/follower", report.to_string().as_bytes());
        let asked = served.database.ring_asked();
        let Some((_, RingRequest::NoteFollower(noted))) = asked.last() else {
            panic!("{asked:?}");
        };
        assert_eq!(noted.error.is_some(), is_without_progress);
    }
    assert_eq!(served.get("/v1/backup/list").status, 404);
}

//! `/v1/health`: that what nodes say of themselves reaches the assessment.

use mds_node::api::Described;
use mds_node::{Condition, Copying, Trouble};

use super::*;
use crate::bodies::PartitionCountsBody;
use crate::database::EpochsReport;

/// What a healthy node of the release before this route says of itself, shortened.
fn older_portrait() -> Value {
    json!({
        "status": {
            "ready": true, "reason": "ready", "ring_version": 1,
            "raft": {"leader": NodeId(1).to_string()}, "numbers": {},
        },
        "epochs": {"lag_epochs": 0, "lag_ms": 0, "partitions": {"held": 16}},
        "transition": {"copying": {"left": 0}},
        "hints": {},
    })
}

/// Three healthy nodes, of which the second says this.
fn cluster(second: &Value) -> Served {
    let served = Served::new();
    let mut view = three_members();
    view.raft.leader = Some(NodeId(1));
    view.raft.voters = view.members.keys().copied().collect();
    served.database.set_view(view);
    served.database.set_copying(Copying::default());
    served.database.set_epochs(EpochsReport {
        partitions: PartitionCountsBody {
            held: 16,
            ..PartitionCountsBody::default()
        },
        ..EpochsReport::default()
    });
    let says = |portrait: &Value| Described::Changed {
        mark: 1,
        text: portrait.to_string().into(),
    };
    let said = vec![
        (NodeId(2), says(second)),
        (NodeId(3), says(&older_portrait())),
    ];
    served.database.set_said(said);
    served
}

fn kinds(served: &Served) -> String {
    let health = served.get("/v1/health").json();
    let findings = health["findings"].as_array().unwrap().iter();
    let kinds: Vec<&str> = findings.map(|it| it["kind"].as_str().unwrap()).collect();
    kinds.join(" ")
}

#[test]
fn every_part_of_another_nodes_portrait_counts() {
    assert_eq!(kinds(&cluster(&older_portrait())), "well");
    let disk = json!({"disk_free_bytes": 15, "disk_total_bytes": 99, "disk_reserve_bytes": 10});
    for (path, value, expected) in [
        ("/status/ready", json!(false), "not_serving"),
        ("/status/ring_version", json!(2), "stale_view"),
        (
            "/status/numbers",
            json!({"trouble kind=disk_low": 1}),
            "disk_low",
        ),
        (
            "/status/numbers",
            json!({"clock_ahead_seconds": -0.7}),
            "clock_offset",
        ),
        ("/status/numbers", json!({"scrub_unresolved": 1}), "damage"),
        ("/status/numbers", json!({"store_damaged": 1}), "repairing"),
        (
            "/status/numbers",
            json!({"promise_room_used_percent": 100}),
            "promises_full",
        ),
        ("/status/numbers", disk, "disk_space"),
        ("/epochs/lag_epochs", json!(4_726), "verification_lag"),
        ("/epochs/lag_ms", json!(3_600_000), "verification_lag"),
        ("/epochs/partitions/held", json!(15), "rebuilding"),
        ("/transition/copying/left", json!(1), "rebuilding"),
        ("/hints", json!({"node-3": 4}), "well catching_up"),
        ("/status", json!("of another shape"), "unknown"),
    ] {
        let mut portrait = older_portrait();
        *portrait.pointer_mut(path).unwrap() = value;
        assert_eq!(kinds(&cluster(&portrait)), expected, "{path}");
    }
}

#[test]
fn another_nodes_compaction_counts() {
    for (compaction, expected) in [
        (json!({"growing_garbage_bytes": 9}), "compaction_behind"),
        (json!({"has_lasting_stall": true}), "compaction_stalled"),
    ] {
        let mut portrait = older_portrait();
        portrait["compaction"] = compaction;
        assert_eq!(kinds(&cluster(&portrait)), expected);
    }
}

#[test]
fn another_nodes_stalled_index_build_counts() {
    let mut portrait = older_portrait();
    portrait["status"]["numbers"]["index_build_stalled database=3"] = json!(1);
    assert_eq!(kinds(&cluster(&portrait)), "index_build_stalled");
}

#[test]
fn a_node_that_lacks_an_overdue_entry_of_raft_is_found() {
    let mut portrait = older_portrait();
    portrait["status"]["raft"]["applied"] = json!(9);
    assert_eq!(kinds(&cluster(&portrait)), "well");
    // The node that is asked has applied nothing.
    portrait["status"]["raft"]["overdue"] = json!(7);
    assert_eq!(kinds(&cluster(&portrait)), "raft_lag");
}

#[test]
fn a_held_feature_level_is_a_note_and_asks_for_no_password() {
    let served = cluster(&older_portrait());
    let path = format!("/v1/users/{}", mds_cluster::state::LEVEL_HOLD_USER);
    assert_eq!(served.call("PUT", &path, &[], br#"["off"]"#).status, 200);
    assert_eq!(kinds(&served), "well level_held");
    let for_a_proxy = [("authorization", "Bearer token")];
    assert_eq!(served.call("DELETE", &path, &for_a_proxy, b"").status, 200);
    assert_eq!(kinds(&served), "well");
}

#[test]
fn each_request_asks_all_nodes_again() {
    let served = cluster(&older_portrait());
    assert_eq!(kinds(&served), "well");
    served.database.set_hints(vec![(NodeId(3), 4)]);
    let health = served.get("/v1/health").json();
    assert_eq!(health["nodes"][2]["missed_writes"], 4);
    served.database.set_away(vec![(NodeId(2), 1)]);
    assert_eq!(kinds(&served), "links_down catching_up");
    let troubles = vec![Trouble::MarkNotDurable];
    served.database.set_condition(Condition { troubles });
    assert_eq!(kinds(&served), "not_serving links_down catching_up");
    let said = vec![
        (NodeId(2), Described::Silent),
        (
            NodeId(3),
            Described::Changed {
                mark: 1,
                text: "garbled".into(),
            },
        ),
    ];
    served.database.set_said(said);
    let nodes = &served.get("/v1/health").json()["nodes"];
    let states = [0, 1, 2].map(|index| nodes[index]["state"].as_str().unwrap());
    assert_eq!(states, ["not_serving", "down", "unknown"]);
}

#[test]
fn a_new_member_is_not_down_before_its_first_connection() {
    let served = Served::new();
    let newcomer = NodeId(4);
    let mut view = three_members();
    let mut member = view.members[&NodeId(3)].clone();
    member.stage = mds_cluster::MemberStage::Waiting;
    view.members.insert(newcomer, member);
    view.peers.insert(newcomer, view.peers[&NodeId(3)].clone());
    served.database.set_view(view.clone());
    let unconnected = [NodeId(3), newcomer].map(|node| (node, Described::Away(None)));
    served.database.set_said(unconnected.into());
    let assessed = |node: NodeId| {
        let health = served.get("/v1/health").json();
        let mut nodes = health["nodes"].as_array().unwrap().iter();
        nodes
            .find(|one| one["id"] == node.to_string())
            .unwrap()
            .clone()
    };
    let admitted_ms = mds_runtime::now().wall_ms();
    assert_eq!(assessed(newcomer)["state"], "unknown");
    assert_eq!(assessed(NodeId(3))["state"], "down");

    view.peers.remove(&newcomer);
    served.database.set_view(view);
    let lost = assessed(newcomer);
    assert_eq!(lost["state"], "down");
    assert!(lost["down_since_ms"].as_u64() >= Some(admitted_ms));
}

#[test]
fn a_node_that_cannot_ask_does_not_say_that_all_is_well() {
    let served = cluster(&older_portrait());
    served.database.fail_next(RequestError::Overloaded("busy"));
    assert_eq!(kinds(&served), "unknown");
}

//! This version starts on what released versions have left in the states that are hardest to
//! upgrade. `crates/storage/tests/released_data.rs` says how they are made.

use std::fs;

use mds_testkit::client::Client;
use mds_testkit::released::cases::{Case, JOINER, PASSWORD, State};
use mds_testkit::released::types::few_keys;
use mds_testkit::released::{NODES, data};
use mds_types::FeatureLevel;
use serde_json::Value;

use crate::cluster::lab::{Lab, mydatastore};
use crate::released::{call, check_keys, connect};
use crate::start::{self, Node, eventually};

/// Starts the lab of a case, and does not wait for it.
fn spawn(case: &Case) -> Lab {
    let temp = tempfile::tempdir().unwrap();
    case.unpack(&temp.path().join("lab"));
    Lab::spawn_at(temp, case.offset, &["--epoch-interval-ms", "1000"])
}

/// Changes an old key on the Cluster port, and counts in each database.
fn write_on(case: &Case, connect: impl Fn(Option<u8>) -> Client) {
    let mut client = connect(None);
    assert_eq!(call(&mut client, "APPEND plain-changed er"), ":5");
    assert_eq!(call(&mut client, "GET plain-changed"), "newer");
    for database in 0..16 {
        // Level 0 had no databases.
        let before = if case.level == 0 { 0 } else { 100 + database };
        let reply = call(&mut connect(Some(database)), "INCR visits");
        assert_eq!(reply, format!(":{}", before + 1));
    }
}

fn wait_for_the_known_level(lab: &Lab, nodes: usize) {
    let known = f64::from(FeatureLevel::KNOWN.0);
    lab.wait_until("the features of this version are in force", || {
        (1..=nodes).all(|node| lab.metric(node, "feature_level") == known)
    });
}

/// Checks that the level rises, that all keys are read through each node, and that writes work.
fn serve_and_change(case: &Case, lab: Lab, nodes: usize) {
    wait_for_the_known_level(&lab, nodes);
    let keys = few_keys(case.level);
    for node in 1..=nodes {
        check_keys(&keys, |database| connect(&lab, node, database));
    }
    write_on(case, |database| connect(&lab, nodes, database));
    lab.wait_equal();
    lab.stop();
}

#[test]
fn a_cluster_of_0_1_0_rises_from_level_0() {
    let case = Case::named("0.1.0-serving");
    let lab = spawn(case);
    lab.says("ready: ");
    serve_and_change(case, lab, NODES);
}

#[test]
fn a_level_that_was_held_under_0_5_0_rises_after_its_release() {
    release_the_hold(Case::named("0.5.0-held"));
}

#[test]
fn a_level_that_was_held_under_0_6_0_rises_after_its_release() {
    release_the_hold(Case::named("0.6.0-held"));
}

fn release_the_hold(case: &Case) {
    let lab = spawn(case);
    let note = format!("feature level is held at {}", case.level);
    for node in 1..=NODES {
        lab.wait_until(&format!("node {node} reports the hold"), || {
            let status = lab.client(&[node], &["status"]);
            String::from_utf8_lossy(&status.stdout).contains(&note)
        });
    }
    lab.eventually(&[1], &["level", "release"]);
    lab.says("ready: ");
    serve_and_change(case, lab, NODES);
}

#[test]
fn a_join_that_0_2_0_has_begun_ends_with_all_keys() {
    finish_the_join(Case::named("0.2.0-joining"));
}

#[test]
fn a_join_that_0_5_0_has_begun_ends_with_all_keys() {
    finish_the_join(Case::named("0.5.0-joining"));
}

fn finish_the_join(case: &Case) {
    let lab = spawn(case);
    lab.says("ready: ");
    let get = |node, path| -> Value {
        serde_json::from_str(&lab.http(node, "GET", path, b"").1).unwrap()
    };
    lab.wait_until("the ring change has ended", || {
        (1..=JOINER).all(|node| get(node, "/v1/transition")["stage"] == "stable")
    });
    let ring = get(1, "/v1/ring");
    let mut members = ring["members"].as_array().unwrap().iter();
    let joiner = members.find(|member| member["name"] == "node-4").unwrap();
    assert!(joiner["partitions"].as_u64().unwrap() > 0);
    let copied = lab.metric(JOINER, "copied_partitions_total");
    assert!(copied > 0.0, "this version has done the rest of the copy");
    serve_and_change(case, lab, JOINER);
}

#[test]
fn a_single_node_of_0_2_0_keeps_its_log_and_its_password() {
    start_alone(Case::named("0.2.0-single"));
}

#[test]
fn a_single_node_of_0_3_0_keeps_its_log_and_its_password() {
    start_alone(Case::named("0.3.0-single"));
}

#[test]
fn a_single_node_of_0_5_0_keeps_its_log_and_its_password() {
    start_alone(Case::named("0.5.0-single"));
}

/// Runs `start` without a password, so that only the stored one can apply.
fn start_alone(case: &Case) {
    let single_port = 6_379 + case.offset;
    let cluster_port = 7_101 + case.offset;
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    case.unpack(root);
    fs::rename(data(root, 1), root.join(single_port.to_string())).unwrap();
    let number = single_port - start::PORT;
    let _node = if case.state == State::SingleOfInit {
        // Such a node takes its other addresses from its settings, and not from `--port`.
        let listen = [("resp", 7_101), ("http", 8_101), ("peer", 9_101)]
            .map(|(name, usual)| format!("--{name}-listen=127.0.0.1:{}", usual + case.offset));
        Node::installed(root, number, &listen.each_ref().map(String::as_str))
    } else {
        Node::start(root, number, &[])
    };

    let url = format!("redis://:{PASSWORD}@127.0.0.1:{single_port}");
    eventually(|| {
        let (_, status) = mydatastore(&["status", "--json", "--node", &url]);
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        status["numbers"]["feature_level"] == f64::from(FeatureLevel::KNOWN.0)
    });
    eventually(|| mydatastore(&["get", "visits", "--node", &url]).0 == 0);
    eventually(|| {
        [single_port, cluster_port]
            .iter()
            .all(|&port| Client::connect(port).is_ok())
    });
    let connect = |database: Option<u8>| {
        let port = database.map_or(cluster_port, |_| single_port);
        let mut client = Client::connect(port).unwrap();
        assert!(call(&mut client, "GET large").starts_with("-NOAUTH"));
        assert_eq!(call(&mut client, &format!("AUTH {PASSWORD}")), "+OK");
        if let Some(database) = database {
            assert_eq!(call(&mut client, &format!("SELECT {database}")), "+OK");
        }
        client
    };
    check_keys(&few_keys(case.level), connect);
    write_on(case, connect);
}

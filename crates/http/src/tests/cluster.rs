//! What is told about the node and its cluster.

use mds_node::{Condition, Trouble, Unserved};

use super::*;
use crate::bodies::FieldBody;

#[test]
fn readiness_is_the_nodes_own_judgement() {
    let served = Served::new();
    for (standing, status, words) in [
        (MemberState::Active, 200, "ready"),
        (MemberState::Waiting, 200, "holds no data"),
        (MemberState::Unborn, 503, "mydatastore init"),
        (MemberState::Joining, 503, "acknowledge"),
        (MemberState::Refused("a clone".to_owned()), 503, "a clone"),
    ] {
        let mut view = three_members();
        view.standing = standing;
        served.database.set_view(view);
        let answer = served.get("/ready");
        assert_eq!(answer.status, status);
        assert!(
            String::from_utf8(answer.body).unwrap().contains(words),
            "{words}"
        );
        assert_eq!(served.get("/health").status, 200);
    }
    served.database.set_view(three_members());
    let troubles = vec![Trouble::MarkNotDurable];
    served.database.set_condition(Condition { troubles });
    assert_eq!(served.get("/ready").status, 503);
    assert_eq!(served.get("/v1/status").json()["ready"], false);
    let some_keys = Unserved {
        reads: 3,
        writes: 3,
        of: 16,
    };
    let troubles = vec![Trouble::NoQuorum(some_keys)];
    served.database.set_condition(Condition { troubles });
    let answer = served.get("/ready");
    assert_eq!(
        answer.status, 200,
        "no balancer is to drop it for a few keys"
    );
    assert!(
        String::from_utf8(answer.body)
            .unwrap()
            .contains("3 cannot be read")
    );
}

#[test]
fn the_cluster_is_shown_as_it_is() {
    let weight = FieldBody {
        name: "weight".to_owned(),
        value: "50".to_owned(),
        ..FieldBody::default()
    };
    let served = Served::with(|settings| settings.fields = vec![weight]);
    let status = served.get("/v1/status").json();
    assert_eq!(status["node"]["name"], "node-1");
    assert_eq!(status["standing"], "active");
    assert_eq!(
        status["config"],
        json!({"partition_count": 16, "n": 3, "r": 2, "w": 2})
    );
    assert_eq!(status["members"].as_array().unwrap().len(), 3);
    assert_eq!(status["numbers"]["pending_requests"], 0.0);
    let ring = served.get("/v1/ring").json();
    assert_eq!(ring["partitions"].as_array().unwrap().len(), 16);
    for replicas in ring["partitions"].as_array().unwrap() {
        assert_eq!(replicas.as_array().unwrap().len(), 3);
    }
    let primaries = ring["members"].as_array().unwrap().iter();
    assert_eq!(
        primaries
            .map(|member| member["primaries"].as_u64().unwrap())
            .sum::<u64>(),
        16
    );
    assert_eq!(
        served.get("/v1/members").json()["members"],
        status["members"]
    );
    served.database.set_away(vec![(NodeId(2), 77)]);
    let members = served.get("/v1/members").json()["members"].take();
    let away = |index: usize| members[index]["away_since_ms"].as_u64();
    assert_eq!([0, 1, 2].map(away), [None, Some(77), None]);
    let config = served.get("/v1/config").json();
    assert_eq!(config["node"][0]["name"], "weight");
    assert_eq!(config["node"][0]["value"], "50");
    assert_eq!(config["cluster"]["n"], 3);
    assert_eq!(served.get("/v1/digest").json()["node"], "0000000000000001");
}

#[test]
fn a_cluster_is_born_once() {
    let served = Served::new();
    let mut unborn = three_members();
    unborn.standing = MemberState::Unborn;
    unborn.config = None;
    served.database.set_view(unborn);
    assert_eq!(served.get("/v1/ring").status, 503);
    assert_eq!(served.get("/v1/list").status, 503);
    let answer = served.call(
        "POST",
        "/v1/init",
        &[],
        br#"{"nodes": 3, "partition_count": 64}"#,
    );
    assert_eq!(answer.status, 200);
    assert_eq!(answer.json()["config"]["partition_count"], 64);
    assert_eq!(served.call("POST", "/v1/init", &[], b"").status, 409);
}

#[test]
fn metrics_have_conventional_names_and_bounded_labels() {
    let served = Served::new();
    served.put("/v1/kv/secret-key", b"v");
    served.get("/no/such/path-of-a-client");
    let answer = served.get("/metrics");
    assert!(
        answer
            .header("content-type")
            .starts_with("application/openmetrics-text")
    );
    let text = String::from_utf8(answer.body).unwrap();
    for line in [
        "# HELP mydatastore_http_requests HTTP requests answered.",
        "mydatastore_http_requests_total{route=\"/v1/kv\",method=\"PUT\",code=\"200\"} 1",
        "mydatastore_http_requests_total{route=\"other\",method=\"GET\",code=\"404\"} 1",
        "# TYPE mydatastore_requests counter",
        "mydatastore_requests_total{operation=\"put\",outcome=\"ok\"} 1",
        "mydatastore_peers_alive 2.0",
        "mydatastore_http_request_duration_seconds_count 2",
        "# EOF",
    ] {
        assert!(
            text.lines().any(|found| found == line),
            "{line} is not in:\n{text}"
        );
    }
    assert!(!text.contains("secret-key") && !text.contains("path-of-a-client"));
}

#[test]
fn a_change_of_the_ring_is_asked_for_by_name_and_shown() {
    let served = Served::new();
    let post = |body: Value| {
        let body = body.to_string();
        served.call("POST", "/v1/transition", &[], body.as_bytes())
    };
    let answer = post(json!({"action": "join", "nodes": ["node-3"], "request": "ab"}));
    assert_eq!(answer.status, 200);
    assert_eq!(answer.json()["stage"], "prepare");
    assert_eq!(
        answer.json()["requests"],
        json!([{"request": format!("{:032x}", 0xab), "fate": "running"}])
    );
    post(
        json!({"action": "replace", "nodes": ["0000000000000002"], "with": "node-3",
            "force": true, "request": "2"}),
    );
    post(json!({"action": "quorums", "w": 3, "request": "3"}));
    post(json!({"action": "quorums", "n": "us=3,eu=2", "r": "local", "request": "4"}));
    post(json!({"action": "quorums", "n": 5, "request": "5"}));
    post(json!({"action": "quorums", "n": 5, "r": 1, "request": "6"}));
    let regions = "us=3,eu=2".parse().unwrap();
    let asked = served.database.ring_asked();
    let expected = [
        RingRequest::Join {
            nodes: [NodeId(3)].into(),
        },
        RingRequest::Replace {
            dead: NodeId(2),
            with: NodeId(3),
            forced: true,
        },
        RingRequest::ChangeQuorums(Quorums::of(3, 2, 3)),
        RingRequest::ChangeQuorums(Quorums::new(regions, Some(mds_types::Quorum::Local), None)),
        RingRequest::ChangeQuorums(Quorums::of(5, 3, 3)),
        RingRequest::ChangeQuorums(Quorums::of(5, 1, 5)),
    ];
    assert_eq!(
        asked.iter().map(|(_, ask)| ask.clone()).collect::<Vec<_>>(),
        expected
    );
    assert_eq!(asked[0].0, RequestId(0xab));
    for (body, words) in [
        (json!({"action": "join", "request": "1"}), "non-empty list"),
        (
            json!({"action": "join", "nodes": ["x"], "request": "1"}),
            "`x` is not a member",
        ),
        (
            json!({"action": "join", "nodes": ["node-1"]}),
            "request is missing",
        ),
        (
            json!({"action": "join", "nodes": ["node-1"], "request": "z"}),
            "hexadecimal",
        ),
        (
            json!({"action": "leave", "nodes": ["node-1"], "force": true, "request": "1"}),
            "does not take force",
        ),
        (
            json!({"action": "dance", "request": "1"}),
            "action is `dance`",
        ),
        (json!({"action": "join", "node": "node-1"}), "unknown field"),
    ] {
        let answer = post(body);
        assert_eq!(answer.status, 400);
        let error = answer.json()["error"].as_str().unwrap().to_owned();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(post(json!({"action": "abort"})).status, 409);

    let mut view = three_members();
    view.transition = TransitionView {
        stage: RingStage::Stream,
        request: Some(RequestId(9)),
        change: format!("leave {}", NodeId(2)),
        blocked_by: vec![Blocker {
            node: NodeId(3),
            waits_for: WaitsFor::Ready,
        }],
        ..TransitionView::default()
    };
    served.database.set_view(view);
    let shown = served.get("/v1/transition").json();
    assert_eq!(shown["stage"], "stream");
    assert_eq!(shown["change"], "leave node-2");
    assert_eq!(
        shown["blocked_by"][0],
        json!({"id": NodeId(3).to_string(), "name": "node-3", "waits_for": "ready",
            "alive": true, "since_ms": 1000, "http": "127.0.0.1:8103"})
    );
    assert_eq!(
        shown["copying"],
        json!({"partitions": 5, "left": 3, "unverified": 0, "records": 0, "bytes": 0})
    );
    assert_eq!(post(json!({"action": "abort"})).status, 200);
    assert_eq!(
        served.database.ring_asked().last(),
        Some(&(RequestId(9), RingRequest::Abort))
    );
}

#[test]
fn a_forced_removal_has_to_allow_a_database_that_may_be_inconsistent() {
    let served = Served::new();
    let torn = mds_health::DatabaseReport::default();
    served.database.set_databases(vec![torn]);
    for (nodes, is_allowed, status) in [
        (json!(["node-2", "node-3"]), false, 409),
        (json!(["node-2", "node-3"]), true, 200),
        (json!(["node-3"]), false, 200),
    ] {
        let body = json!({"action": "remove", "nodes": nodes, "request": "1", "force": true,
            "allow_inconsistent": is_allowed});
        let answer = served.call("POST", "/v1/transition", &[], body.to_string().as_bytes());
        assert_eq!(answer.status, status, "{body}: {}", answer.json());
    }
}

#[test]
fn a_reform_has_to_allow_each_database_that_may_be_inconsistent() {
    let served = Served::new();
    let replica = |database| mds_health::DatabaseReport {
        database,
        consistent: database == 0,
        ..mds_health::DatabaseReport::default()
    };
    served.database.set_databases([0, 2, 7].map(replica).into());
    let outlook = served.get("/v1/reform").json();
    assert_eq!(outlook["inconsistent_databases"], json!([2, 7]));
    assert_eq!(outlook["databases"][0]["consistent"], true);
    let lost = [&outlook["lost"][0]["id"], &outlook["lost"][1]["id"]];
    for (body, status) in [
        (json!({"lost": lost}), 409),
        (json!({"lost": lost, "inconsistent_databases": [2]}), 409),
        (json!({"lost": lost, "inconsistent_databases": [2, 7]}), 200),
    ] {
        let answer = served.call("POST", "/v1/reform", &[], body.to_string().as_bytes());
        assert_eq!(answer.status, status, "{body}: {}", answer.json());
    }
}

#[test]
fn a_cluster_is_formed_anew_only_without_those_that_were_shown() {
    let served = Served::new();
    let outlook = served.get("/v1/reform").json();
    assert_eq!(outlook["cluster"], Value::Null, "nothing has been done");
    assert_eq!(outlook["left"][0]["name"], "node-1");
    let lost: Vec<&Value> = outlook["lost"].as_array().unwrap().iter().collect();
    let post = |body: Value| {
        let body = body.to_string();
        served.call("POST", "/v1/reform", &[], body.as_bytes())
    };
    for (body, status) in [
        (json!({}), 400),
        (json!({"lost": ["node-2"]}), 400),
        (json!({"lost": [lost[0]["id"]]}), 503),
        (
            json!({"lost": [lost[0]["id"], lost[1]["id"]], "yes": true}),
            400,
        ),
    ] {
        let answer = post(body.clone());
        assert_eq!(answer.status, status, "{body}: {}", answer.json());
    }
    let done = post(json!({"lost": [lost[0]["id"], lost[1]["id"]]}));
    assert_eq!(done.status, 200);
    assert_eq!(done.json()["cluster"], format!("{:032x}", 8));
}

#[test]
fn a_load_balancer_can_tell_a_planned_stop_from_a_failure() {
    let served = Served::new();
    served.database.set_view(three_members());
    for (troubles, plain, asked) in [
        (vec![], 200, 200),
        (vec![Trouble::Stopping], 503, 404),
        (vec![Trouble::Stopping, Trouble::DiskSlow], 503, 404),
        (vec![Trouble::Stopping, Trouble::MarkNotDurable], 503, 503),
        (vec![Trouble::Starting], 503, 503),
    ] {
        served.database.set_condition(Condition { troubles });
        assert_eq!(served.get("/ready").status, plain);
        assert_eq!(served.get("/ready?probe=1&probe=2").status, plain);
        assert_eq!(served.get("/ready?stopping=404").status, asked);
    }
}

#[test]
fn lost_nodes_that_have_spares_are_replaced_together() {
    let served = Served::new();
    let mut view = super::fake::three_members();
    for number in [2, 3] {
        let mut spare = view.members[&NodeId(number)].clone();
        spare.stage = mds_cluster::MemberStage::Waiting;
        spare.info.name = format!("spare-{number}");
        let mut peer = view.peers[&NodeId(number)].clone();
        peer.alive = true;
        peer.info = spare.info.clone();
        view.members.insert(NodeId(number + 10), spare);
        view.peers.insert(NodeId(number + 10), peer);
        view.peers.get_mut(&NodeId(number)).unwrap().alive = false;
    }
    served.database.set_view(view);
    let replace = |nodes: Value, with: Value| {
        let body = json!({"action": "replace", "nodes": nodes, "with": with, "request": "1"});
        served.call("POST", "/v1/transition", &[], body.to_string().as_bytes())
    };
    let refused = replace(json!(["node-2"]), json!("spare-2"));
    let [two, three, twelve, thirteen] = [2, 3, 12, 13].map(NodeId);
    let advice = format!("mydatastore replace {two} {three} --with {twelve} --with {thirteen}");
    assert_eq!(refused.status, 409);
    assert!(
        refused.json().to_string().contains(&advice),
        "{}",
        refused.json()
    );
    assert_eq!(
        replace(json!(["node-2", "node-3"]), json!("spare-2")).status,
        400
    );
    assert_eq!(
        replace(json!(["node-2", "node-3"]), json!(["spare-2", "spare-3"])).status,
        200
    );
    let expected = RingRequest::Change(mds_cluster::RingChange {
        join: [twelve, thirteen].into(),
        remove_dead: [two, three].into(),
        ..mds_cluster::RingChange::default()
    });
    assert_eq!(served.database.ring_asked(), [(RequestId(1), expected)]);
}

#[test]
fn a_change_is_planned_by_zone_and_refused_if_its_plan_is() {
    let served = Served::new();
    let mut view = super::fake::three_members();
    view.level = mds_types::FeatureLevel::KNOWN;
    for member in &mut std::sync::Arc::make_mut(&mut view.topology).members {
        member.zone = "old".to_owned();
        member.weight = 200;
    }
    let rings = std::sync::Arc::make_mut(&mut view.rings);
    rings.current.topology = view.topology.clone();
    rings.current.config = view.config.clone().unwrap();
    let mut spare = view.members[&NodeId(3)].clone();
    spare.stage = mds_cluster::MemberStage::Waiting;
    spare.info.name = "spare".to_owned();
    spare.info.zone = "new".to_owned();
    spare.info.weight = 100;
    let mut peer = view.peers[&NodeId(3)].clone();
    peer.alive = true;
    peer.info = spare.info.clone();
    view.members.insert(NodeId(4), spare);
    view.peers.insert(NodeId(4), peer);
    let version = view.topology.version.0;
    served.database.set_view(view.clone());
    let post = |path, body: &Value| served.call("POST", path, &[], body.to_string().as_bytes());
    let mut body = json!({"action": "change", "join": ["zone:new"], "request": "1"});
    let plan = post("/v1/plan", &body).json();
    assert_eq!(plan["copied"]["partitions"], 16, "{plan}");
    assert_eq!(plan["refusals"][0]["kind"], "uneven");
    let refused = post("/v1/transition", &body);
    assert_eq!(refused.status, 409);
    assert!(refused.json().to_string().contains("--allow-uneven"));
    assert_eq!(served.database.ring_asked(), []);

    body["allow_uneven"] = true.into();
    let digest = plan["digest"].as_str().unwrap();
    let command =
        format!("mydatastore plan --join spare --apply {version}.{digest} --wait --allow-uneven");
    assert_eq!(post("/v1/plan", &body).json()["command"], command);
    body["digest"] = digest.into();
    assert_eq!(post("/v1/transition", &body).status, 200);

    // The node has restarted with another weight.
    let mut reweighed = view.clone();
    reweighed.members.get_mut(&NodeId(4)).unwrap().info.weight = 150;
    served.database.set_view(reweighed);
    let refused = post("/v1/transition", &body);
    assert!(refused.json().to_string().contains("make the plan again"));

    // The leader may know that a node is dead before this one does.
    let mut unaware = view.clone();
    unaware.peers.get_mut(&NodeId(3)).unwrap().alive = true;
    served.database.set_view(unaware);
    body["remove"] = json!(["node-3"]);
    let refused = post("/v1/transition", &body).json().to_string();
    assert!(refused.contains("make the plan again"), "{refused}");
    served.database.set_view(view.clone());

    // A change that has to wait for another one is checked too.
    let mut changing = view.clone();
    let rings = std::sync::Arc::make_mut(&mut changing.rings);
    rings.stage = mds_types::RingStage::Stream;
    // It brings the spare's zone enough weight, unless it is aborted.
    let mut next = rings.current.clone();
    let mut topology = mds_types::Topology::clone(&next.topology);
    let mut large = topology.members[0].clone();
    large.node = NodeId(9);
    large.zone = "new".to_owned();
    large.weight = topology.members.iter().map(|member| member.weight).sum();
    topology.members.push(large);
    next.topology = topology.into();
    rings.next = Some(next);
    served.database.set_view(changing);
    let queued = json!({"action": "join", "nodes": ["spare"], "request": "2"});
    let refused = post("/v1/transition", &queued).json().to_string();
    assert!(refused.contains("--allow-uneven") && refused.contains("in progress"));
    assert_eq!(served.database.ring_asked().len(), 1);
    served.database.set_view(view);

    let halved = json!({"action": "change", "join": ["zone:new"], "weights": {"zone:new": 50}});
    let nodes = post("/v1/plan", &halved).json()["nodes"].clone();
    assert!(
        nodes
            .as_array()
            .unwrap()
            .iter()
            .any(|node| node["weight"] == 50)
    );
    body["ring_version"] = (version + 1).into();
    assert_eq!(post("/v1/plan", &body).status, 409);
    body["join"] = json!(["zone:nwe"]);
    assert!(post("/v1/plan", &body).json().to_string().contains("[new]"));
}

#[test]
fn a_dead_spare_is_removed_only_after_the_change_for_its_zone_has_begun() {
    let served = Served::new();
    let mut view = super::fake::three_members();
    view.members.get_mut(&NodeId(3)).unwrap().info.zone = "lost".to_owned();
    let mut peer = view.peers[&NodeId(3)].clone();
    peer.alive = false;
    peer.info.zone = "lost".to_owned();
    let mut spare = view.members[&NodeId(3)].clone();
    spare.stage = mds_cluster::MemberStage::Waiting;
    view.members.insert(NodeId(4), spare);
    view.peers.insert(NodeId(3), peer.clone());
    view.peers.insert(NodeId(4), peer);
    served.database.set_view(view);
    let body = json!({"action": "change", "remove": ["zone:lost"], "n": 2, "request": "1"});
    let post = |path| served.call("POST", path, &[], body.to_string().as_bytes());
    let plan = post("/v1/plan").json();
    assert_eq!(
        plan["also_removes"].as_array().map(Vec::len),
        Some(1),
        "{plan}"
    );
    assert_eq!(post("/v1/transition").status, 200);
    let asked = format!("{:?}", served.database.ring_asked());
    assert!(asked.find("Planned").unwrap() < asked.find("Remove {").unwrap());
}

#[test]
fn a_finished_replacement_can_be_repeated_although_its_node_is_gone() {
    let served = Served::new();
    let mut view = super::fake::three_members();
    view.transition.requests = vec![(RequestId(1), mds_cluster::RequestFate::Finished)];
    served.database.set_view(view);
    for (request, status) in [("1", 200), ("2", 400)] {
        let body = json!({"action": "replace", "nodes": ["gone"], "with": "node-3",
            "request": request});
        let answer = served.call("POST", "/v1/transition", &[], body.to_string().as_bytes());
        assert_eq!(answer.status, status);
    }
    assert_eq!(served.database.ring_asked(), []);
}

/// A ring with one replica on the first of three members. The others wait.
fn ring_of_one() -> mds_cluster::ClusterView {
    let mut view = super::fake::three_members();
    view.level = mds_types::FeatureLevel::KNOWN;
    let config = view.config.take().unwrap();
    view.config = Some(config.with_quorums(Quorums::of(1, 1, 1)));
    let topology = std::sync::Arc::make_mut(&mut view.topology);
    topology.members.retain(|member| member.node == NodeId(1));
    topology.members[0].weight = 100;
    for (node, member) in &mut view.members {
        member.info.weight = 100;
        if *node != NodeId(1) {
            member.stage = mds_cluster::MemberStage::Waiting;
        }
    }
    let rings = std::sync::Arc::make_mut(&mut view.rings);
    rings.current.topology = view.topology.clone();
    rings.current.config = view.config.clone().unwrap();
    view
}

#[test]
fn the_third_node_raises_n_unless_the_request_names_one() {
    let served = Served::new();
    served.database.set_view(ring_of_one());
    let both = json!(["node-2", "node-3"]);
    for (mut body, quorums) in [
        (json!({"action": "join", "nodes": ["node-2"]}), None),
        (json!({"action": "join", "nodes": both}), Some((3, 2, 2))),
        (
            json!({"action": "join", "nodes": both, "n": 1}),
            Some((1, 1, 1)),
        ),
        (
            json!({"action": "change", "join": both, "r": 1}),
            Some((3, 1, 3)),
        ),
        (
            json!({"action": "change", "join": both, "weights": {"node-3": 0}}),
            None,
        ),
    ] {
        body["request"] = "1".into();
        let answer = served.call("POST", "/v1/transition", &[], body.to_string().as_bytes());
        assert_eq!(answer.status, 200, "{body}");
        let planned = served.database.ring_asked().pop().unwrap().1.planned();
        let expected = quorums.map(|(n, r, w)| Quorums::of(n, r, w));
        assert_eq!(planned.unwrap().change.quorums, expected, "{body}");
    }
}

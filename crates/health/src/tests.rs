//! Clusters and what is said about them. `testing/sim/src/runs/run/health.rs` tests the same
//! against real nodes.

mod backlog;
mod plan;
mod redis;
mod regions;
mod zones;

use std::sync::Arc;

use mds_cluster::state::{Blocker, Follower, Load, WaitsFor};
use mds_cluster::{MemberStage, MemberView, PeerView};
use mds_types::{
    ClusterConfig, ClusterId, FeatureLevel, IncarnationId, MemberInfo, Ring, RingStage, RingUse,
    Rings, Topology, TopologyMember, TopologyVersion,
};

use super::*;
use crate::RestartAnswer::{Down, Later, No, Yes};

const NOW_MS: u64 = 1_000_000;

/// A cluster as node 1 sees it. Gossip says that all nodes are alive, whatever they answer.
struct Scene {
    view: ClusterView,
    answers: BTreeMap<NodeId, Answer>,
}

fn info(number: u64) -> MemberInfo {
    MemberInfo {
        name: format!("node-{number}"),
        peer_addr: format!("host-{number}:9101"),
        ..MemberInfo::default()
    }
}

pub(crate) fn ring(nodes: u64, (replicas, read_quorum, write_quorum): (u8, u8, u8)) -> Ring {
    let member = |number| TopologyMember {
        node: NodeId(number),
        region: String::new(),
        zone: String::new(),
        weight: 100,
        placed_as: None,
    };
    Ring {
        topology: Arc::new(Topology {
            version: TopologyVersion(1),
            members: (1..=nodes).map(member).collect(),
        }),
        config: ClusterConfig {
            replicas,
            read_quorum,
            write_quorum,
            ..ClusterConfig::default()
        },
    }
}

impl Scene {
    fn new(nodes: u64, quorums: (u8, u8, u8)) -> Scene {
        let current = ring(nodes, quorums);
        let mut view = ClusterView::unborn(NodeId(1), info(1), 1);
        view.config = Some(current.config.clone());
        view.level = FeatureLevel::KNOWN;
        view.topology = current.topology.clone();
        let voters = nodes - (nodes + 1) % 2;
        view.raft.voters = (1..=voters).map(NodeId).collect();
        view.rings = Arc::new(Rings {
            current,
            ..Rings::default()
        });
        let answers = BTreeMap::new();
        let mut scene = Scene { view, answers };
        (1..=nodes).for_each(|number| scene.add(number, info(number), MemberStage::Active));
        scene
    }

    fn three() -> Scene {
        Scene::new(3, (3, 2, 2))
    }

    fn add(&mut self, number: u64, info: MemberInfo, stage: MemberStage) {
        let id = NodeId(number);
        let peer = PeerView {
            alive: true,
            boot: 1,
            cluster: ClusterId(7),
            info: info.clone(),
        };
        let member = MemberView {
            incarnation: IncarnationId(number.into()),
            boot: 1,
            boot_nonce: number,
            info,
            stage,
        };
        self.view.peers.insert(id, peer);
        self.view.members.insert(id, member);
        let report = Report {
            ready: true,
            reason: "ready".to_owned(),
            ring_version: 1,
            leader: Some(NodeId(1)),
            partitions_held: Layout::new(&self.view.rings).load(id, RingUse::CURRENT),
            ..Report::default()
        };
        self.answers.insert(id, Answer::Report(Arc::new(report)));
    }

    fn down(mut self, numbers: &[u64]) -> Scene {
        for number in numbers {
            let answer = Answer::Down { since_ms: None };
            self.answers.insert(NodeId(*number), answer);
        }
        self
    }

    fn says(mut self, number: u64, change: impl Fn(&mut Report)) -> Scene {
        let Some(Answer::Report(report)) = self.answers.get_mut(&NodeId(number)) else {
            panic!("node {number} does not answer");
        };
        change(Arc::make_mut(report));
        self
    }

    fn troubled(self, number: u64, kind: &str, ready: bool, reason: &str) -> Scene {
        self.says(number, |report| {
            report.troubles.push(kind.to_owned());
            report.ready = ready;
            report.reason = format!("{}ready: {reason}", if ready { "" } else { "not " });
        })
    }

    /// Node 4 joins three nodes.
    fn joining(stage: RingStage) -> Scene {
        let mut scene = Scene::three();
        scene.add(4, info(4), MemberStage::Joining);
        let rings = Arc::make_mut(&mut scene.view.rings);
        (rings.stage, rings.next) = (stage, Some(ring(4, (3, 2, 2))));
        scene
    }

    fn health(&self) -> Health {
        assess(
            &self.view,
            &Layout::new(&self.view.rings),
            &self.answers,
            NOW_MS,
        )
    }

    fn summary(&self) -> String {
        self.health().summary
    }

    fn kinds(&self) -> Vec<String> {
        let findings = self.health().findings.into_iter();
        findings.map(|finding| finding.kind).collect()
    }

    fn restarts(&self) -> Vec<RestartAnswer> {
        let nodes = self.health().nodes.into_iter();
        nodes.map(|node| node.restart.answer).collect()
    }

    fn commands(&self) -> Vec<String> {
        let todo = self.health().findings.remove(0).todo.into_iter();
        todo.filter_map(|advice| advice.command).collect()
    }
}

#[test]
fn a_node_of_another_cluster_is_not_taken_for_a_stopped_member() {
    let scene = Scene::three()
        .down(&[2])
        .says(3, |it| it.foreign = vec![NodeId(2)]);
    assert_eq!(scene.kinds()[..2], ["foreign_node", "nodes_down"]);
    assert!(scene.summary().contains("--join"));
    assert!(!format!("{:?}", scene.health()).contains("Start node-2"));
}

#[test]
fn what_would_spoil_a_failover_is_noted() {
    let fsync = |value: &str| BTreeMap::from([("fsync".to_owned(), value.to_owned())]);
    let scene = Scene::three().says(1, |it| it.settings = fsync("os"));
    assert_eq!(scene.kinds(), Scene::three().kinds());
    let scene = scene.says(2, |it| it.settings = fsync("always"));
    let why = r#"fsync is "always" on node-2 but "os" on node-1."#;
    assert!(scene.health().findings.iter().any(|it| it.why == why));
    let is_noted = |scene: Scene| {
        let scene = scene.says(1, |it| it.single = Some("127.0.0.1:6379".to_owned()));
        scene.kinds().contains(&"loopback_only".to_owned())
    };
    assert!(is_noted(Scene::three()) && !is_noted(Scene::new(1, (1, 1, 1))));
}

#[test]
fn the_advice_works_when_both_new_nodes_die_while_one_grows_to_three() {
    for (stage, voters, command) in [
        (MemberStage::Waiting, 1, "remove node-2"),
        (MemberStage::Waiting, 3, "reform"),
        (MemberStage::Joining, 1, "transition abort"),
        (MemberStage::Joining, 3, "reform"),
    ] {
        let mut scene = Scene::new(1, (1, 1, 1));
        scene.view.raft.voters = (1..=voters).map(NodeId).collect();
        for node in [2, 3].map(NodeId) {
            scene.add(node.0, info(node.0), stage);
            let waits_for = WaitsFor::Ack;
            scene
                .view
                .transition
                .blocked_by
                .push(Blocker { node, waits_for });
        }
        if stage == MemberStage::Joining {
            let rings = Arc::make_mut(&mut scene.view.rings);
            (rings.stage, rings.next) = (RingStage::Stream, Some(ring(3, (3, 2, 2))));
        }
        let findings = scene.down(&[2, 3]).health().findings.into_iter();
        let todo = findings
            .filter(|it| it.level < Level::Well)
            .flat_map(|it| it.todo);
        let mut commands = Vec::from_iter(todo.filter_map(|it| it.command));
        commands.dedup();
        assert_eq!(commands, [format!("mydatastore {command}")]);
    }
}

#[test]
fn a_healthy_cluster_is_well_and_any_node_may_be_restarted() {
    let health = Scene::three().health();
    assert_eq!(health.level, Level::Well);
    assert_eq!(health.summary, "all is well: 3 nodes are serving");
    assert_eq!(
        health.findings[0].title,
        "All is well: 3 nodes are serving."
    );
    assert_eq!(
        health.findings[0].why,
        "Every partition has 3 replicas. Any one node may be restarted."
    );
    assert_eq!(health.partitions.map, ".".repeat(256));
    assert_eq!(Scene::three().restarts(), [Yes; 3]);
    let single = Scene::new(1, (1, 1, 1));
    assert_eq!(single.summary(), "all is well: 1 node is serving");
}

#[test]
fn a_node_that_does_not_answer_is_down_although_gossip_says_it_is_alive() {
    let scene = Scene::three().down(&[3]);
    assert_eq!(
        scene.summary(),
        "2 of 3 nodes alive: all requests are served, with reduced redundancy; start node-3, or \
         check it if it is running"
    );
    assert_eq!(scene.restarts(), [No, No, Down]);
    let health = scene.health();
    assert_eq!(health.partitions.degraded, 256);
    assert!(health.nodes.iter().all(|node| !node.restart.unavoidable));
}

#[test]
fn a_replica_with_a_gap_is_not_well_and_only_it_may_be_restarted() {
    let scene = Scene::three().says(2, |report| report.gaps = 3);
    let summary = "node-2 has missed writes; wait for verification";
    assert_eq!(scene.summary(), summary);
    assert_eq!(scene.restarts(), [Later, Yes, Later]);
}

#[test]
fn a_lagging_replica_shows_its_lag_and_delays_the_restarts_of_others() {
    let scene = Scene::three().says(2, |report| {
        report.lagging = 1;
        report.database_lag_ms = 4_200;
    });
    let summary = "node-2 is 4.2 s behind; wait before you stop another node";
    assert_eq!(scene.summary(), summary);
    assert_eq!(scene.restarts(), [Later, Yes, Later]);
}

#[test]
fn the_databases_that_would_be_inconsistent_are_named() {
    let skipped = |report: &mut Report| {
        let replica = |database| DatabaseReport {
            database,
            consistent: database == 1,
            ..DatabaseReport::default()
        };
        report.gaps = 2;
        report.databases = [0, 1, 5].map(replica).into();
    };
    let running = Scene::three().says(1, skipped).health();
    assert!(
        running.findings[0]
            .why
            .ends_with("databases 0 and 5 would be inconsistent.")
    );
    let title = "Databases 0 and 5 may be inconsistent without the nodes that are down.";
    let is_named = |scene: Scene| scene.health().findings.iter().any(|one| one.title == title);
    assert!(is_named(Scene::three().says(1, skipped).down(&[2, 3])));
    assert!(!is_named(Scene::three().says(1, skipped).down(&[2])));
}

#[test]
fn a_slow_disk_delays_the_restarts_of_others_and_a_stalled_one_forbids_them() {
    let slow = Scene::three().troubled(2, "disk_slow", true, "syncs take long");
    assert_eq!(slow.summary(), "node-2 has a slow disk; syncs take long");
    assert_eq!(slow.restarts(), [Later, Yes, Later]);
    let stalled = Scene::three().troubled(2, "disk_stalled", false, "a sync does not end");
    assert_eq!(stalled.restarts(), [No, Yes, No]);
}

#[test]
fn an_expired_certificate_is_not_well_and_delays_all_restarts() {
    let scene = Scene::three().says(2, |report| report.has_expired_certificate = true);
    assert_eq!(scene.kinds(), ["certificate_expired"]);
    assert_eq!(scene.restarts(), [Later, Later, Later]);
}

#[test]
fn the_requests_that_fail_are_named() {
    let title = |scene: Scene| scene.health().findings.remove(0).title;
    assert_eq!(
        title(Scene::new(5, (3, 2, 2)).down(&[2, 3])),
        "3 of 5 nodes alive: reads and writes of some keys fail."
    );
    assert_eq!(
        title(Scene::new(3, (3, 1, 3)).down(&[3])),
        "2 of 3 nodes alive: writes fail."
    );
    assert_eq!(
        title(Scene::new(3, (3, 3, 1)).down(&[3])),
        "2 of 3 nodes alive: reads fail."
    );
    assert_eq!(
        title(Scene::new(3, (3, 1, 1)).down(&[2, 3])),
        "1 of 3 nodes alive: transactions and conditional writes fail."
    );
    let full = |scene: Scene, node| scene.troubled(node, "disk_low", true, "the disk is low");
    assert_eq!(
        title(full(full(Scene::three(), 2), 3)),
        "3 of 3 nodes alive: writes fail."
    );
}

#[test]
fn the_last_node_is_not_blamed_and_must_not_be_restarted() {
    let scene = Scene::three().down(&[2, 3]);
    let scene = scene.troubled(1, "no_quorum", false, "too few replicas can be reached");
    assert_eq!(scene.kinds(), ["no_quorum", "no_leader"]);
    assert_eq!(scene.commands(), ["mydatastore reform"]);
    assert_eq!(scene.restarts(), [No, Down, Down]);
}

#[test]
fn a_replica_with_a_full_disk_is_still_needed_for_a_majority() {
    let scene = Scene::new(3, (2, 1, 1)).troubled(2, "disk_low", true, "the disk is low");
    assert_eq!(scene.restarts(), [No, No, No]);
}

#[test]
fn a_full_disk_is_named_as_the_cause_of_what_it_blocks() {
    let mut scene = Scene::joining(RingStage::Stream).says(2, |report| {
        report.lag_epochs = 100;
        report.disk = Some(crate::report::Disk {
            free_bytes: 1,
            total_bytes: 100,
            reserve_bytes: 10,
        });
    });
    scene.view.transition.blocked_by = vec![Blocker {
        node: NodeId(2),
        waits_for: WaitsFor::Ready,
    }];
    let says = |scene: &Scene, text| format!("{:?}", scene.health()).contains(text);
    assert!(says(&scene, "node-2 has no disk space to catch up"));
    assert!(!says(&scene, "waits for disk space"));
    Arc::make_mut(&mut scene.view.rings).next = Some(ring(4, (4, 3, 3)));
    assert!(says(&scene, "waits for disk space on node-2"));
}

#[test]
fn a_node_with_a_new_disk_is_not_taken_for_the_old_one() {
    let elsewhere = MemberInfo {
        peer_addr: "other:9101".to_owned(),
        ..info(3)
    };
    let renamed = MemberInfo {
        name: "other".to_owned(),
        ..info(3)
    };
    for new in [info(3), elsewhere, renamed] {
        let mut scene = Scene::three().down(&[3]);
        scene.add(0xab << 56, new, MemberStage::Waiting);
        assert_eq!(
            scene.summary(),
            "node-3 came back with an empty data directory: keys have 2 of 3 replicas; run \
             `mydatastore replace 0000000000000003 --with ab00000000000000 --wait`"
        );
        assert_eq!(scene.restarts(), [No, No, Down, Yes]);
        let finding = scene.health().findings.remove(0);
        assert!(finding.title.starts_with("node-3 came back"));
        assert!(finding.todo.iter().all(|it| !it.text.contains("Start")));
    }
}

#[test]
fn a_join_that_waits_for_a_lost_disk_is_aborted_before_the_replacement() {
    let mut scene = Scene::three().down(&[3]);
    scene.add(0xab << 56, info(3), MemberStage::Joining);
    scene.view.transition.blocked_by.push(Blocker {
        node: NodeId(3),
        waits_for: WaitsFor::Ack,
    });
    let rings = Arc::make_mut(&mut scene.view.rings);
    rings.stage = RingStage::Prepare;
    rings.next = Some(ring(3, (3, 2, 2)));
    assert_eq!(scene.commands()[0], "mydatastore transition abort");
}

#[test]
fn a_second_node_on_a_host_is_not_taken_for_a_lost_disk() {
    let mut scene = Scene::three().down(&[3]);
    let neighbour = MemberInfo {
        peer_addr: "host-3:9102".to_owned(),
        ..info(3)
    };
    scene.add(4, neighbour, MemberStage::Waiting);
    assert_eq!(scene.kinds(), ["nodes_down"]);
}

#[test]
fn the_advice_says_why_a_new_node_does_not_join_while_a_member_is_down() {
    let says_so = |new: MemberInfo| {
        let mut scene = Scene::three().down(&[3]);
        scene.add(4, new, MemberStage::Waiting);
        let todo = scene.health().findings.remove(0).todo;
        todo.iter()
            .any(|step| step.text.contains("not on the ring yet"))
    };
    assert!(says_so(info(4)));
    assert!(!says_so(info(3)));
}

#[test]
fn too_few_replicas_for_the_nodes_are_not_well() {
    assert_eq!(
        Scene::new(3, (1, 1, 1)).summary(),
        "3 nodes hold data, but each key has only one copy; run `mydatastore quorums --n 3 --r 2 \
         --w 2 --wait`"
    );
    assert_eq!(Scene::new(2, (1, 1, 1)).kinds(), ["too_few_replicas"]);
    assert_eq!(Scene::new(3, (2, 2, 2)).kinds(), ["too_few_replicas"]);
    assert_eq!(Scene::new(2, (2, 2, 2)).kinds(), ["well"]);
    // What `quorums --n 3` alone makes of a cluster that began with one node.
    assert_eq!(Scene::new(3, (3, 1, 1)).kinds(), ["well", "weak_quorums"]);
}

#[test]
fn after_a_reform_the_replicas_that_are_left_are_the_quorum() {
    let mut scene = Scene::new(1, (3, 2, 2));
    Arc::make_mut(&mut scene.view.rings).lost = Some([].into());
    assert_eq!(scene.kinds(), ["too_few_nodes"]);
    assert_eq!(scene.health().partitions.unavailable, 0);
    assert_eq!(scene.restarts(), [No]);
}

#[test]
fn another_node_that_does_not_serve_is_reported_in_its_own_words() {
    let scene = Scene::three().troubled(2, "clock_wrong", false, "this node's clock is ahead");
    assert_eq!(
        scene.summary(),
        "node-2 is not serving requests; node-2's clock is ahead"
    );
    assert_eq!(scene.health().level, Level::Critical);
    assert_eq!(scene.restarts(), [Later, Yes, Later]);
    let starting = Scene::three().troubled(2, "joining", false, "this node is joining");
    assert_eq!(starting.health().level, Level::Warning);
    assert_eq!(starting.restarts(), [No, Yes, No]);
}

#[test]
fn each_defect_of_one_node_is_a_finding() {
    let disk = |free_bytes| Disk {
        free_bytes,
        total_bytes: 10_000,
        reserve_bytes: 100,
    };
    let of = |change: &dyn Fn(&mut Report)| {
        let scene = Scene::three().says(2, change);
        (scene.kinds().join(" "), scene.restarts()[0])
    };
    let is = |kinds: &str, restart| (kinds.to_owned(), restart);
    assert_eq!(of(&|it| it.partitions_held -= 1), is("rebuilding", Later));
    assert_eq!(of(&|it| it.partitions_to_copy = 1), is("rebuilding", Later));
    assert_eq!(
        of(&|it| it.unreachable = vec![NodeId(3)]),
        is("links_down", Later)
    );
    assert_eq!(
        of(&|report| report.unstable = vec![NodeId(3)]),
        is("links_unstable", Later)
    );
    assert_eq!(
        of(&|it| it.hints = vec![(NodeId(3), 5)]),
        is("well catching_up", Later)
    );
    assert_eq!(of(&|it| it.ring_version = 2), is("stale_view", Later));
    assert_eq!(of(&|it| it.leader = None), is("well", Later));
    assert_eq!(of(&|it| it.clock_ahead_ms = -499), is("well", Yes));
    assert_eq!(of(&|it| it.clock_ahead_ms = -500), is("clock_offset", Yes));
    assert_eq!(of(&|it| it.damaged_records = 1), is("damage", Yes));
    assert_eq!(
        of(&|it| it.undecided_differences = 1),
        is("well scrub_undecided", Yes)
    );
    assert_eq!(of(&|it| it.disk = Some(disk(200))), is("well", Yes));
    assert_eq!(of(&|it| it.disk = Some(disk(199))), is("disk_space", Yes));
    let trouble = |kind: &str| of(&|it| it.troubles = vec![kind.to_owned()]);
    assert_eq!(trouble("disk_low"), is("disk_low", No));
    assert_eq!(trouble("of_a_newer_version"), is("node_impaired", Later));
    assert_eq!(of(&|it| it.ready = false), is("not_serving", Later));
}

#[test]
fn a_node_that_waits_for_raft_is_told_to_start_the_others() {
    let joining = |report: &mut Report| {
        report.ready = false;
        report.troubles = vec!["joining".to_owned()];
    };
    let health = Scene::three().says(3, joining).health();
    let findings = format!("{:?}", health.findings);
    assert!(findings.contains("start the nodes that are"), "{findings}");
}

#[test]
fn verification_that_stays_behind_is_not_well() {
    let level = |lag_epochs, lag_ms| {
        let lag = |it: &mut Report| (it.lag_epochs, it.lag_ms) = (lag_epochs, lag_ms);
        Scene::three().says(3, lag).health().level
    };
    assert_eq!(level(1, 600_000), Level::Well, "a large epoch takes time");
    assert_eq!(level(20, 2_000), Level::Well, "short epochs in a lab");
    assert_eq!(level(1, 3_600_000), Level::Warning);
    assert_eq!(level(4, 10_000), Level::Warning);
    assert_eq!(level(4_726, 0), Level::Warning, "just restarted");
}

#[test]
fn a_node_that_could_not_be_asked_is_not_counted_as_well() {
    let mut scene = Scene::three();
    scene.answers.remove(&NodeId(2));
    assert_eq!(
        scene.summary(),
        "the health of node-2 is unknown; ask again"
    );
    assert_eq!(scene.restarts(), [Later; 3]);
}

#[test]
fn a_member_without_data_matters_until_it_has_left() {
    for (stage, kind) in [
        (MemberStage::Waiting, "member_down"),
        (MemberStage::Left, "well"),
    ] {
        let mut scene = Scene::three();
        scene.add(4, info(4), stage);
        let scene = scene.down(&[4]);
        assert_eq!(scene.kinds(), [kind]);
        assert_eq!(scene.restarts(), [Yes, Yes, Yes, Down]);
    }
}

#[test]
fn a_restart_that_always_costs_requests_is_unavoidable_only_when_nothing_else_is_wrong() {
    let unavoidable = |scene: Scene| {
        let restart = scene.health().nodes.remove(0).restart;
        assert_eq!(restart.answer, No);
        restart.unavoidable
    };
    assert!(unavoidable(Scene::new(1, (1, 1, 1))));
    assert!(unavoidable(Scene::new(3, (3, 1, 3))));
    assert!(!unavoidable(Scene::new(3, (3, 1, 3)).down(&[2])));
}

#[test]
fn a_member_that_lacks_an_overdue_entry_of_raft_is_not_well() {
    let scene = |applied| {
        let first = |it: &mut Report| (it.raft_applied, it.raft_overdue) = (Some(50), 40);
        (Scene::three().says(1, first)).says(3, |it| it.raft_applied = applied)
    };
    assert_eq!(
        scene(Some(40)).kinds(),
        ["well"],
        "entries are on their way"
    );
    assert_eq!(
        scene(None).kinds(),
        ["well"],
        "an older version does not tell"
    );
    let behind = scene(Some(39));
    assert_eq!(behind.kinds(), ["raft_lag"]);
    assert_eq!(behind.health().findings[0].nodes, [NodeId(3).to_string()]);
    assert_eq!(behind.restarts(), [Later, Later, Yes]);
}

/// Three nodes, each with its applied index and its hash chain. Node 1 leads.
fn with_raft_logs(logs: [(u64, Option<&str>); 3]) -> Scene {
    let mut scene = Scene::three();
    for (number, (applied, chain)) in (1..).zip(logs) {
        scene = scene.says(number, |report| {
            report.raft_applied = Some(applied);
            report.raft_chain = chain.map(str::to_owned);
        });
    }
    scene
}

#[test]
fn the_smaller_side_of_diverged_raft_logs_is_named() {
    let follower = with_raft_logs([(9, Some("a")), (9, Some("a")), (9, Some("b"))]);
    assert_eq!(follower.kinds(), ["raft_diverged"]);
    assert_eq!(
        follower.health().summary,
        "node-3 has another Raft log than node-1 and node-2; replace node-3"
    );
    let leader = with_raft_logs([(9, Some("b")), (9, Some("a")), (9, Some("a"))]);
    assert_eq!(leader.health().findings[0].nodes, [NodeId(1).to_string()]);
    let tie = with_raft_logs([(9, Some("a")), (9, Some("b")), (9, None)]);
    assert_eq!(tie.health().findings[0].nodes, [NodeId(2).to_string()]);
}

#[test]
fn a_diverged_node_is_not_to_be_stopped_while_the_quorums_need_it() {
    let commands = |scene: Scene| {
        let mut findings = scene.health().findings.into_iter();
        let diverged = findings.find(|finding| finding.kind == "raft_diverged");
        let advice = diverged.expect("the logs differ").todo.into_iter();
        Vec::from_iter(advice.filter_map(|advice| advice.command))
    };
    let scene = || with_raft_logs([(9, Some("a")), (9, Some("b")), (9, Some("a"))]);
    assert_eq!(
        commands(scene()),
        ["mydatastore replace node-2 --with NEW --wait"]
    );
    assert!(commands(scene().down(&[3])).is_empty());
}

#[test]
fn raft_logs_are_compared_only_at_one_index() {
    let entry_on_its_way = with_raft_logs([(9, Some("a")), (9, Some("a")), (8, Some("b"))]);
    assert_eq!(entry_on_its_way.kinds(), ["well"]);
    let older_follower = with_raft_logs([(9, Some("a")), (9, Some("a")), (9, None)]);
    assert_eq!(older_follower.kinds(), ["well"]);
}

#[test]
fn no_restart_is_allowed_while_the_nodes_know_different_voters() {
    let restarts = |last| {
        let voters = Vec::from_iter((1..=last).map(NodeId));
        let scene = Scene::three().says(2, |report| report.raft_voters.clone_from(&voters));
        scene.restarts()
    };
    assert_eq!(restarts(3), [Yes, Yes, Yes]);
    assert_eq!(restarts(5), [Later, Later, Later]);
}

#[test]
fn raft_keeps_its_majority() {
    let mut scene = Scene::new(1, (1, 1, 1));
    for number in [2, 3] {
        scene.add(number, info(number), MemberStage::Waiting);
    }
    scene.view.raft.voters = [1, 2, 3].map(NodeId).into();
    let restart = scene.down(&[3]).health().nodes.remove(1).restart;
    assert_eq!(restart.reason, "Raft would have no majority");
    let electing = Scene::three().says(1, |report| report.leader = None);
    assert_eq!(electing.kinds(), ["no_leader"]);
    assert_eq!(electing.restarts(), [Later; 3]);
}

#[test]
fn during_a_ring_change_both_rings_need_their_quorums() {
    let scene = Scene::joining(RingStage::Stream);
    assert_eq!(scene.kinds(), ["well"]);
    assert_eq!(scene.restarts(), [Later; 4]);
    let unavailable = |stage| {
        let scene = Scene::joining(stage).down(&[3, 4]);
        scene.health().partitions.unavailable
    };
    assert_eq!(unavailable(RingStage::Prepare), 0);
    assert!(unavailable(RingStage::Stream) > 0);
    let mut blocked = scene.down(&[4]);
    blocked.view.transition.blocked_by = vec![Blocker {
        node: NodeId(4),
        waits_for: WaitsFor::Ready,
    }];
    assert_eq!(blocked.kinds(), ["nodes_down", "change_blocked"]);
}

#[test]
fn a_layout_fits_until_placement_changes() {
    let layout = Layout::new(&Scene::joining(RingStage::Prepare).view.rings);
    assert!(layout.fits(&Scene::joining(RingStage::Cleanup).view.rings));
    assert!(!layout.fits(&Scene::three().view.rings));
}

#[test]
fn init_is_advised_only_where_no_cluster_is_in_sight() {
    let mut scene = Scene::three();
    scene.view = ClusterView {
        peers: scene.view.peers.split_off(&NodeId(2)),
        ..ClusterView::unborn(NodeId(1), info(1), 1)
    };
    assert_eq!(scene.kinds(), ["not_joined"]);
    for peer in scene.view.peers.values_mut() {
        peer.cluster = ClusterId::NONE;
    }
    assert_eq!(scene.commands(), ["mydatastore init --nodes 3"]);
}

#[test]
fn names_in_commands_are_single_words() {
    for (name, argument) in [
        ("$(reboot)", "'$(reboot)'"),
        ("it's", r"'it'\''s'"),
        ("-f", "0000000000000003"),
        ("", "0000000000000003"),
    ] {
        let mut scene = Scene::three().down(&[3]);
        scene.view.peers.get_mut(&NodeId(3)).unwrap().info.name = name.to_owned();
        let command = format!("mydatastore replace {argument} --with NEW --wait");
        assert_eq!(scene.commands(), [command]);
    }
}

#[test]
fn a_damaged_store_is_being_repaired_unless_another_replica_is_damaged_too() {
    use mds_cluster::state::{Damage, Repair, RepairStage};
    let mut scene = Scene::three();
    let repair = Repair {
        stage: RepairStage::Reported,
        damage: Damage {
            is_total: false,
            partitions: [3].into(),
        },
    };
    scene.view.repairs.open.insert(NodeId(2), repair.clone());
    assert_eq!(scene.kinds(), ["repairing"]);
    assert_eq!(scene.restarts(), [Later, Yes, Later]);
    scene.view.repairs.open.insert(NodeId(3), repair);
    assert_eq!(scene.kinds(), ["repair_refused"; 2]);
}

#[test]
fn there_is_no_advice_to_wait_for_more_copies_of_a_damaged_only_copy() {
    use mds_cluster::state::{Damage, Repair, RepairStage};
    let mut scene = Scene::new(3, (1, 1, 1));
    let rings = Arc::make_mut(&mut scene.view.rings);
    rings.stage = RingStage::Prepare;
    rings.next = Some(ring(3, (3, 2, 2)));
    let advises_waiting =
        |scene: &Scene| scene.kinds().iter().any(|kind| *kind == "too_few_replicas");
    assert!(advises_waiting(&scene));
    let repair = Repair {
        stage: RepairStage::Reported,
        damage: Damage::default(),
    };
    scene.view.repairs.open.insert(NodeId(1), repair);
    assert_eq!(scene.kinds()[0], "repair_refused");
    assert!(!advises_waiting(&scene));
}

#[test]
fn damage_is_reported_before_raft_has_recorded_it() {
    let scene = Scene::three().says(2, |report| report.is_store_damaged = true);
    assert_eq!(scene.kinds(), ["repairing"]);
    assert_eq!(scene.restarts(), [Later, Yes, Later]);
}

#[test]
fn a_full_room_for_promises_is_reported() {
    let scene = Scene::three().says(2, |report| report.promise_room_used_percent = 60);
    assert_eq!(scene.kinds(), ["well"]);
    let scene = scene.says(2, |report| report.promise_room_used_percent = 100);
    assert_eq!(scene.kinds(), ["promises_full"]);
    assert!(!scene.summary().contains("down"), "{}", scene.summary());
}

#[test]
fn a_bare_quorum_with_damage_or_without_room_for_promises_does_not_serve_all_requests() {
    let damaged = Scene::three().says(2, |report| report.is_store_damaged = true);
    let full = Scene::three().says(2, |report| report.promise_room_used_percent = 100);
    for scene in [damaged, full] {
        let findings = format!("{:?}", scene.down(&[3]).health().findings);
        assert!(findings.contains("some requests may fail"), "{findings}");
    }
}

#[test]
fn an_unfinished_import_is_not_well() {
    let mut scene = Scene::three();
    scene.view.load = Some(Load {
        id: 1,
        databases: [0, 3].into_iter().collect(),
        has_cluster_keys: false,
        note: String::new(),
    });
    assert_eq!(scene.kinds(), ["loading"]);
    assert!(scene.summary().contains("closed databases 0 and 3;"));
    assert_eq!(scene.restarts(), [Yes; 3]);
    scene.view.load_prefixes = vec![b"user:".to_vec()];
    assert!(scene.summary().contains("closed some keys of databases"));
}

#[test]
fn a_node_that_is_still_joining_allows_no_restart() {
    let mut scene = Scene::three();
    scene.add(4, info(4), MemberStage::Waiting);
    scene.view.me = NodeId(4);
    let scene = scene.troubled(4, "joining", false, "its start is not acknowledged");
    assert_eq!(scene.restarts(), [Later; 4]);
}

#[test]
fn a_backup_that_is_configured_and_unknown_to_the_cluster_is_a_warning() {
    let mut scene = Scene::three();
    for answer in scene.answers.values_mut() {
        if let Answer::Report(report) = answer {
            Arc::make_mut(report).backup = Some("/b".to_owned());
        }
    }
    let finding = scene.health().findings.remove(0);
    assert_eq!(finding.kind, "backup_not_running");
    assert!(finding.why.contains("has no report of it"), "{finding:?}");
    let follower = Follower {
        received_ms: NOW_MS,
        ..Follower::default()
    };
    scene.view.followers.insert("/b".to_owned(), follower);
    assert_eq!(scene.health().findings[0].kind, "well");
}

#[test]
fn a_continuous_backup_warns_after_a_minute_of_lag() {
    let first_finding = |stored_ms, error: Option<&str>| {
        let mut scene = Scene::three();
        let follower = Follower {
            location: "/my backups".to_owned(),
            stored_ms,
            error: error.map(str::to_owned),
            received_ms: NOW_MS,
            ..Follower::default()
        };
        scene
            .view
            .followers
            .insert(follower.location.clone(), follower);
        scene.health().findings.remove(0)
    };
    assert_eq!(first_finding(0, None).kind, "well");
    assert_eq!(first_finding(0, Some("denied")).kind, "backup_lag");
    assert_eq!(first_finding(NOW_MS - 60_000, Some("denied")).kind, "well");
    let of_bases = Some(mds_types::backup::UPKEEP_FAILS);
    assert_eq!(first_finding(NOW_MS, of_bases).kind, "backup_failing");
    let finding = first_finding(NOW_MS - 61_000, Some("denied"));
    assert!(finding.why.ends_with("denied"), "{finding:?}");
    let command = finding.todo[1].command.as_deref();
    assert_eq!(command, Some("mydatastore backup forget '/my backups'"));
}

#[test]
fn a_stalled_index_build_names_its_databases() {
    let scene = Scene::three().says(2, |report| report.stalled_builds = vec![10, 3]);
    assert_eq!(scene.kinds(), ["index_build_stalled"]);
    let title = &scene.health().findings[0].title;
    assert!(title.ends_with("databases 3 and 10."), "{title}");
}

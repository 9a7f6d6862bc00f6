//! Clusters in several regions.

use mds_types::Quorums;

use super::*;
use crate::Operation::{Backups, Default as Defaults, Each, Local, Majority, Paxos, Raft};

const TWO: [&str; 6] = ["us", "us", "us", "eu", "eu", "eu"];

/// Nodes in these regions. The first five, or three, are the voters.
fn scene(regions: &[&str], n: &str, r: &str, w: &str) -> Scene {
    let mut scene = Scene::new(regions.len() as u64, (1, 1, 1));
    let quorums = Quorums::new(n.parse().unwrap(), r.parse().ok(), w.parse().ok());
    let current = &mut Arc::make_mut(&mut scene.view.rings).current;
    current.config = current.config.clone().with_quorums(quorums);
    let members = &mut Arc::make_mut(&mut current.topology).members;
    for (member, region) in members.iter_mut().zip(regions) {
        member.region = (*region).to_owned();
    }
    scene.view.config = Some(current.config.clone());
    scene.view.topology = current.topology.clone();
    scene.view.my_info.region = regions[0].to_owned();
    scene.view.raft.voters.truncate(5);
    for (number, region) in (1..).zip(regions) {
        let mut info = info(number);
        info.region = (*region).to_owned();
        scene.add(number, info, MemberStage::Active);
    }
    scene
}

fn local() -> Scene {
    scene(&TWO, "us=3,eu=3", "local", "local")
}

fn region(scene: &Scene, name: &str) -> RegionHealth {
    let mut regions = scene.health().regions.into_iter();
    regions.find(|it| it.name == name).unwrap()
}

fn loss(scene: &Scene, name: &str) -> (Vec<Operation>, DataLoss) {
    let loss = region(scene, name).if_lost;
    (Vec::from_iter(loss.stops), loss.loses)
}

fn answers(scene: &Scene) -> Vec<RestartAnswer> {
    Vec::from_iter(scene.health().nodes.iter().map(|it| it.restart.answer))
}

fn last_command(scene: &Scene, kind: &str) -> String {
    let mut findings = scene.health().findings.into_iter();
    let mut finding = findings.find(|it| it.kind == kind).unwrap();
    finding.todo.pop().unwrap().command.unwrap()
}

#[test]
fn a_cluster_without_regions_or_in_one_lists_none() {
    assert_eq!(Scene::three().health().regions, []);
    let labelled = scene(&["us"; 3], "3", "2", "2");
    assert_eq!(labelled.health(), Scene::three().health());
}

#[test]
fn of_two_regions_one_has_the_majority_of_raft() {
    let scene = local();
    assert_eq!(scene.kinds(), ["well"]);
    assert_eq!(answers(&scene), [Yes; 6]);
    let figures = |it: RegionHealth| (it.nodes.len(), it.replicas, it.voters, it.has_raft_majority);
    assert_eq!(figures(region(&scene, "us")), (3, 3, 3, true));
    assert_eq!(figures(region(&scene, "eu")), (3, 3, 2, false));
    let stops = vec![Majority, Each, Paxos, Backups];
    assert_eq!(loss(&scene, "eu"), (stops, DataLoss::RecentWrites));
    assert_eq!(loss(&scene, "us").0, [Majority, Each, Paxos, Backups, Raft]);
}

#[test]
fn the_loss_of_a_region_depends_on_the_layout_and_on_w() {
    let three = ["us", "eu", "asia"];
    let spread = scene(&three, "us=1,eu=1,asia=1", "2", "2");
    assert_eq!(loss(&spread, "us"), (vec![Each], DataLoss::Nothing));
    let local = scene(&three, "us=1,eu=1,asia=1", "local", "local");
    assert_eq!(loss(&local, "us").0, [Each, Backups]);
    assert_eq!(
        answers(&local),
        [Yes; 3],
        "its clients have to go elsewhere"
    );
    let each = scene(&three, "us=1,eu=1,asia=1", "local", "each");
    let stops = vec![Defaults, Each, Paxos];
    assert_eq!(loss(&each, "us"), (stops, DataLoss::Nothing));
    assert_eq!(answers(&each), [No; 3]);

    let uneven = scene(&TWO[..5], "us=3,eu=2", "3", "3");
    assert_eq!(loss(&uneven, "eu"), (vec![Each], DataLoss::Nothing));
    let stops = vec![Defaults, Majority, Each, Paxos, Backups, Raft];
    assert_eq!(loss(&uneven, "us"), (stops, DataLoss::RecentWrites));
    let weakened = uneven.down(&[3]);
    assert!(loss(&weakened, "eu").0.contains(&Paxos));
}

#[test]
fn a_region_that_n_does_not_name_holds_nothing() {
    let scene = scene(&["us", "us", "us", "eu", "eu"], "us=3", "local", "local");
    assert_eq!(scene.summary(), "all is well: 3 nodes are serving");
    assert_eq!(region(&scene, "eu").replicas, 0);
    assert_eq!(loss(&scene, "eu"), (vec![], DataLoss::Nothing));
    assert_eq!(loss(&scene, "us"), (Operation::ALL.into(), DataLoss::Keys));
    assert_eq!(scene.down(&[4, 5]).kinds(), ["member_down", "region_empty"]);
}

#[test]
fn local_quorums_are_counted_in_each_region() {
    let one = local().down(&[6]);
    assert_eq!(one.kinds(), ["nodes_down"]);
    assert_eq!(answers(&one), [Later, Later, Later, No, No, Down]);
    // Four of six replicas are a majority, and yet the clients of node 4 fail.
    let two = local().down(&[5, 6]);
    assert!(two.summary().contains("reads and writes fail"));
    assert!(loss(&two, "us").0.contains(&Local));
    let by_majority = scene(&TWO, "us=3,eu=3", "4", "4").down(&[5, 6]);
    assert_eq!(by_majority.kinds(), ["nodes_down"]);
}

#[test]
fn an_unreachable_region_is_one_finding() {
    let mut cut = local().down(&[1, 2, 3]);
    for number in 4..=6 {
        cut = cut.says(number, |it| (it.leader, it.lag_epochs) = (None, 100));
    }
    assert_eq!(cut.kinds(), ["no_quorum"]);
    assert_eq!(
        cut.summary(),
        "region us is unreachable: databases and transactions fail; check the network to us"
    );
    let finding = &cut.health().findings[0];
    let working = "Working: GET and SET on the Cluster port; GET and SET with the quorum local.";
    assert!(finding.why.contains(working), "{}", finding.why);
    assert!(finding.todo[1].text.starts_with("Restart no node"));
    assert!(finding.todo[2].text.contains("will be lost"));
    assert_eq!(last_command(&cut, "no_quorum"), "mydatastore reform");

    let by_majority = scene(&TWO, "us=3,eu=3", "4", "4").down(&[4, 5, 6]);
    assert!(by_majority.summary().contains("reads and writes fail"));
    // `reform` is refused while Raft has a majority.
    let command = "mydatastore remove node-4 node-5 node-6 --n us=3 --force --wait";
    assert_eq!(last_command(&by_majority, "no_quorum"), command);
    let three = scene(&["us", "eu", "asia"], "us=1,eu=1,asia=1", "2", "2").down(&[3]);
    assert_eq!(three.kinds(), ["nodes_down"]);
    assert!(three.summary().starts_with("region asia is unreachable"));
}

#[test]
fn round_trips_and_lags_come_from_the_reports() {
    let measured = |ms: [u64; 3]| Vec::from_iter([2, 4, 5].map(NodeId).into_iter().zip(ms));
    let mut scene = local()
        .says(1, |it| it.round_trips_ms = measured([0, 70, 300]))
        .says(3, |it| {
            it.round_trips_ms = measured([0, 71, 70])[..2].into()
        })
        .says(1, |it| it.hints = vec![(NodeId(2), 1), (NodeId(4), 20)])
        .says(2, |it| it.hints = vec![(NodeId(5), 300)])
        .says(2, |it| it.lag_epochs = 2);
    for (number, since_ms) in [(4, Some(1_000)), (5, Some(3_000))] {
        (scene.answers).insert(NodeId(number), Answer::Down { since_ms });
    }
    let (us, eu) = (region(&scene, "us"), region(&scene, "eu"));
    assert_eq!(us.round_trips_ms, [("eu".to_owned(), 71)].into());
    assert_eq!(eu.round_trips_ms, [("us".to_owned(), 71)].into());
    assert_eq!((us.lag.hints, us.lag.unverified_epochs), (0, 2));
    assert_eq!((eu.lag.hints, eu.lag.unreachable_since_ms), (320, None));
    let since_ms = Some(2_000);
    scene.answers.insert(NodeId(6), Answer::Down { since_ms });
    assert_eq!(region(&scene, "eu").lag.unreachable_since_ms, Some(3_000));
}

#[test]
fn a_plain_n_in_several_regions_gets_a_hint() {
    let plain = scene(&TWO[..5], "3", "2", "2");
    assert_eq!(plain.kinds(), ["well", "regions_unused"]);
    let command = last_command(&plain, "regions_unused");
    assert_eq!(command, "mydatastore quorums --n eu=2,us=3 --wait");
    let stops = vec![Defaults, Majority, Paxos, Backups, Raft];
    assert_eq!(loss(&plain, "us"), (stops, DataLoss::RecentWrites));
    assert_eq!(
        scene(&["us", "eu", "asia"], "3", "2", "2").kinds(),
        ["well"]
    );
}

#[test]
fn advice_on_n_r_and_w_keeps_the_regions() {
    let thin = scene(&TWO[..4], "us=1,eu=1", "2", "2");
    let command = last_command(&thin, "too_few_replicas");
    assert_eq!(command, "mydatastore quorums --n eu=1,us=2 --wait");
    let short = scene(&["us", "us", "us", "eu"], "us=2,eu=2", "3", "3");
    let expected = "keys have 1 of 2 replicas in region eu";
    assert!(short.summary().starts_with(expected), "{}", short.summary());
    for (r, w, is_weak) in [
        ("4", "local", true),
        ("5", "local", false),
        ("2", "each", true),
        ("3", "each", false),
        ("local", "each", false),
    ] {
        let kinds = scene(&TWO, "us=3,eu=3", r, w).kinds();
        assert_eq!(kinds.contains(&"weak_quorums".into()), is_weak, "{r} {w}");
    }
}

#[test]
fn a_node_with_another_region_than_the_ring_stays_where_it_is_and_gets_a_warning() {
    for setting in ["eu", ""] {
        let mut scene = local();
        scene.view.my_info.region = setting.to_owned();
        assert_eq!(scene.kinds(), ["region_differs"]);
        assert_eq!(region(&scene, "us").nodes.len(), 3);
    }
}

#[test]
fn a_primary_region_without_the_majority_of_the_voters_is_a_warning() {
    let kinds = |regions: &[&str], n: &str| scene(regions, n, "3", "3").kinds();
    assert_eq!(kinds(&TWO, "us=3,eu=2"), ["well"]);
    assert_eq!(kinds(&TWO, "us=2,eu=3"), ["voters_elsewhere"]);
    let with_third = ["us", "us", "asia", "eu", "eu", "eu"];
    assert_eq!(kinds(&with_third, "us=2,eu=3"), ["well"]);
}

#[test]
fn the_lag_of_a_standby_is_the_age_of_the_oldest_write_that_it_may_lack() {
    let standby = || scene(&TWO, "us=3,eu=2", "3", "3");
    let lags = |scene: &Scene| ["us", "eu"].map(|name| region(scene, name).lag.behind_ms);
    assert_eq!(lags(&standby()), [Some(0), Some(0)]);
    let catching_up = standby().says(5, |report| report.database_lag_ms = 4_200);
    assert_eq!(lags(&catching_up), [Some(0), Some(4_200)]);
    let with_hints = catching_up.says(2, |report| {
        report.hints = vec![(NodeId(4), 20)];
        report.hints_oldest_ms = NOW_MS - 9_000;
    });
    assert_eq!(lags(&with_hints), [Some(0), Some(9_000)]);
    let with_gap = standby().says(4, |report| report.gaps = 1);
    assert_eq!(lags(&with_gap), [Some(0), None]);

    let mut cut = standby();
    let since_ms = Some(NOW_MS - 700);
    cut.answers
        .extend((4..=6).map(|number| (NodeId(number), Answer::Down { since_ms })));
    assert_eq!(lags(&cut), [Some(0), Some(700)]);
    let flapping = cut.says(2, |report| {
        report.hints = vec![(NodeId(4), 20)];
        report.hints_oldest_ms = NOW_MS - 17_000;
    });
    assert_eq!(lags(&flapping), [Some(0), Some(17_000)]);
    let mut partly = standby();
    for (number, expected) in [(4, 0), (5, 700)] {
        partly
            .answers
            .insert(NodeId(number), Answer::Down { since_ms });
        assert_eq!(lags(&partly)[1], Some(expected));
    }
    let mut cut = scene(&TWO, "us=2,eu=3", "3", "3");
    cut.answers
        .extend((4..=6).map(|number| (NodeId(number), Answer::Down { since_ms })));
    assert_eq!(
        lags(&cut)[0],
        Some(700),
        "the primary may still take writes"
    );
}

#[test]
fn the_advice_for_a_lost_region_ends_an_open_ring_change_first() {
    for (stage, excluded, expected) in [
        (RingStage::Stream, vec![], "transition abort"),
        (RingStage::ReadBoth, vec![], "exclude node-4 --force"),
        (
            RingStage::ReadBoth,
            vec![NodeId(4)],
            "exclude node-5 --force",
        ),
    ] {
        let mut scene = scene(&TWO, "us=3,eu=2", "3", "3").down(&[4, 5, 6]);
        let rings = Arc::make_mut(&mut scene.view.rings);
        rings.next = Some(rings.current.clone());
        rings.stage = stage;
        scene.view.transition.stage = stage;
        scene.view.transition.excluded = excluded;
        assert_eq!(scene.commands()[0], format!("mydatastore {expected}"));
    }
}

#[test]
fn a_standby_without_replicas_is_noted() {
    let scene = scene(&TWO, "us=3", "2", "2");
    assert_eq!(scene.kinds(), ["well", "region_empty"]);
    let command = scene.health().findings.remove(1).todo.remove(0).command;
    assert_eq!(command.unwrap(), "mydatastore quorums --n eu=2,us=3 --wait");
}

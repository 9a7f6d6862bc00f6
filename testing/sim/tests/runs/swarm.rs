//! Runs whose features the seed draws. Longer batches are for the binary.

use mds_sim::swarm::{Feature, Features, Swarm};
use mds_sim::{Settings, run};
use mds_types::sweep;

#[test]
fn the_first_seeds_pass() {
    let settings = Settings::of_swarm(Swarm::default());
    for seed in sweep::seeds(1..13) {
        assert_eq!(run(seed, &settings).violations, [], "seed {seed}");
    }
}

#[test]
fn a_seed_is_the_same_run_each_time() {
    let settings = Settings::of_swarm(Swarm::default());
    let [first, second] = [(); 2].map(|()| run(13, &settings).trace_hash);
    assert_eq!(first, second);
}

#[test]
fn a_run_has_no_feature_that_is_off() {
    let on = [Feature::SinglePort, Feature::PubSub, Feature::Pauses];
    let report = run(1, &Settings::of_swarm(Swarm::only(&on)));
    assert_eq!(report.violations, []);
    assert_eq!(Features::of_run(&report), Features::from_iter(on));
}

/// Otherwise its pairs would never meet, because a counter is misspelt or nothing switches it on.
#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn each_feature_shows_in_the_counters_of_a_run() {
    for &feature in Feature::ALL {
        let settings = Settings::of_swarm(Swarm::only(&[Feature::SinglePort, feature]));
        let has_occurred = |seed| {
            let report = run(seed, &settings);
            assert_eq!(report.violations, [], "{feature}, seed {seed}");
            feature.has_occurred(&report)
        };
        assert!((1..=8).any(has_occurred), "{feature}");
    }
}

/// In regions, a copy of a directory runs for seconds before it is refused. It announced its
/// higher start number, and the other nodes dropped all later messages of the original.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_refused_copy_hides_no_message_of_its_original() {
    use Feature::{LostDisk, ManyNodes, PubSub, Regions, SinglePort};
    let swarm = Swarm::only(&[SinglePort, PubSub, LostDisk, Regions, ManyNodes]);
    let mut has_met_copy = false;
    for seed in 1..=3 {
        let report = run(seed, &Settings::of_swarm(swarm));
        assert_eq!(report.violations, [], "seed {seed}");
        has_met_copy |= report.faults.0.contains_key("clone started");
    }
    assert!(has_met_copy);
}

/// The first packet from the publisher's node was late. A script's message from a third node was
/// delivered before the messages that it had to follow.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_script_does_not_overtake_the_first_messages_of_a_link() {
    use Feature::{ClusterPort, FewReplicas, PacketFaults, PubSub, SinglePort, UnequalLimits};
    let features = [
        FewReplicas,
        UnequalLimits,
        SinglePort,
        ClusterPort,
        PubSub,
        PacketFaults,
    ];
    let report = run(2034, &Settings::of_swarm(Swarm::only(&features)));
    assert_eq!(report.violations, []);
}

/// The swarm in which the following seeds have failed.
fn without_search() -> Settings {
    let without = Features::from_iter([Feature::Search]);
    Settings::of_swarm(Swarm::new(Features::default(), without).unwrap())
}

/// A node that its peers judged unstable held the last ballot of a database. It declined the role,
/// and the other replicas sent its commands back to it.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn an_unstable_node_finds_a_sequencer_for_a_database_that_it_had() {
    let report = run(710_100, &without_search());
    assert_eq!(report.violations, []);
}

/// A node had missed a message of the sequencer's node. Only that one named the earlier messages of
/// a client, so the message of its script overtook them.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_script_does_not_overtake_earlier_messages_after_a_loss() {
    let report = run(710_142, &without_search());
    assert_eq!(report.violations, []);
}

/// A question from a node's earlier process reached a candidate for sequencer after the current
/// one. Only the old one was answered, and the node's clients got errors for 15 s.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_restarted_node_learns_of_a_takeover_that_its_earlier_process_asked_for() {
    let report = run(1_000_274, &without_search());
    assert_eq!(report.violations, []);
}

/// Epochs were shorter than the interval of pings, so a restarted node took its peers to be behind,
/// and closed no epoch for two minutes.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_restarted_node_in_a_region_soon_closes_short_epochs() {
    let report = run(1_001_007, &without_search());
    assert_eq!(report.violations, []);
}

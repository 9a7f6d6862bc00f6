//! Seeds that once found a bug. A seed means another run once the code around it changes, so each
//! bug also has a test of its own beside the code; here the way is kept on which it was found.

use mds_sim::faults::LongFault;
use mds_sim::rings::RingConfig;
use mds_sim::{Report, Settings};

/// A seed's run without a drawn long fault or backups, which would replace or disturb its schedule.
fn run(seed: u64, settings: &Settings) -> Report {
    let settings = Settings {
        long_fault: settings.long_fault.or(Some(LongFault::None)),
        backups: Some(false),
        ..settings.clone()
    };
    mds_sim::run(seed, &settings)
}

/// As all runs were before the leader looked after the ring in some of them.
fn by_operator() -> Settings {
    Settings {
        is_auto: Some(false),
        ..Settings::default()
    }
}

/// In auto mode: an epoch that was due at the very moments of the look at the ring kept a joiner
/// out for ever (52). A node that was left out of a change came back, was found wrong and filled
/// anew, and answered meanwhile: acknowledged values were read as absent (66, 193, 286). What it
/// still showed had been collected by the others (47, 69), which is no harm: they have settled it,
/// so no reader takes it for the newest.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn who_was_left_out_of_a_change_comes_back_without_harm() {
    let auto = Settings {
        is_auto: Some(true),
        ..Settings::default()
    };
    for seed in [47, 52, 66, 69, 193, 286] {
        let report = run(seed, &auto);
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// A copy of a node's directory that was started often, refused each time, and removed: its
/// original stayed out of gossip for good (15, 342), or was refused for not having what the copy
/// had acknowledged to Raft (582).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_refused_copy_leaves_its_original_alone() {
    let steady = Settings {
        rings: Some(RingConfig::none()),
        ..Settings::default()
    };
    for seed in [15, 342, 582] {
        let report = run(seed, &steady);
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// The original outbid its copy by one, and the copy had counted one further too: gossip took them
/// for one node and kept the copy's address, and the next leader sent Raft's log there, for good.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn raft_finds_the_original_when_its_copy_has_counted_as_far() {
    let report = run(12632, &Settings::default());
    assert_eq!(report.violations, [], "seed 12632");
}

/// Changes of the ring that did not come to an end. A copy taken before its node knew its cluster
/// waited for ever, where it should have been refused (1410). A member had left and was switched
/// off, the leader had been started since and never heard of it, so it was never struck out and
/// everything waited for its word (1773, 2287). Hints waited for ever for a node whose joining was
/// called off (52, 163).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_change_of_the_ring_ends_and_leaves_nothing_behind() {
    for seed in [52, 163, 1410, 1773, 2287] {
        let report = run(seed, &by_operator());
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// A change of the ring was called off. Hints for the node that was to join waited for ever: it
/// holds no data, so it refused them, and its coordinators tried again.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn hints_for_who_did_not_join_after_all_are_given_up() {
    for seed in [52, 163] {
        let settings = by_operator();
        let report = run(seed, &settings);
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// A page met a replica before it got a tombstone, and another one after it had collected it: the
/// deleted value was shown again.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn pages_do_not_show_what_was_collected_between_them() {
    let settings = by_operator();
    let report = run(397, &settings);
    assert_eq!(report.violations, [], "seed 397");
}

/// A copy that was taken before its original had learnt of the cluster was not refused: it belonged
/// to no cluster, so what the members said did not concern it, and they did not invite it, because
/// they knew its original.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_copy_from_before_the_cluster_is_refused() {
    let settings = by_operator();
    let report = run(1410, &settings);
    assert_eq!(report.violations, [], "seed 1410");
}

/// A node had left and was switched off at once, as it may. It was still one of three that voted in
/// Raft, another one lost its directory just then, and the last one could agree on nothing any
/// more.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn who_has_left_is_not_missed_when_another_one_is_lost() {
    let report = run(33_759, &Settings::default());
    assert_eq!(report.violations, [], "seed 33759");
}

/// While a node left, two others copied its partitions from the replica that had settled the most,
/// and that one lost its directory. Those that were left did not settle as far before the change
/// had ended, and so it never ended.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_copy_goes_on_when_its_source_is_lost() {
    let report = run(1894, &Settings::default());
    assert_eq!(report.violations, [], "seed 1894");
}

/// One replica held a write that the two others kept out, because it was stamped in the same
/// microsecond as theirs. The vote that was to end this found the others agreed, and changed
/// nothing: a read of all three never ended.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn replicas_that_keep_out_what_another_one_has_come_to_agree() {
    let report = run(300_167, &Settings::default());
    assert_eq!(report.violations, [], "seed 300167");
}

/// The judges were wrong, not the nodes: a record that comes back to where the disk had lost it has
/// its epoch's hashes rebuilt (341081); and a node that is to become a replica again, and has not
/// promised anything yet, still shows what it is about to remove (341255).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn what_a_node_is_about_to_mend_is_no_fault() {
    for seed in [341_081, 341_255] {
        let report = run(seed, &Settings::default());
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// W was all three replicas, and one of them was lost for good (410012) or refused everything
/// (470623). A vote on several keys had been cut short, nobody could end it, and the change of the
/// ring waited for that.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn keys_that_are_tied_do_not_keep_a_lost_replica_from_being_replaced() {
    for seed in [410_012, 470_623] {
        let report = run(seed, &Settings::default());
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// A node whose clock was five seconds behind was started again and again. Each time all followed
/// it two seconds further into the future, and a write that had been stamped before such a step was
/// acknowledged and lost (450018). All clocks were ahead by a day, and a scrub that began then took
/// values for expired when the clocks were right again (490094).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn clocks_that_are_wrong_for_a_while_leave_nothing_behind() {
    for seed in [450_018, 490_094] {
        let report = run(seed, &Settings::default());
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

/// A leader took an answer to its earlier start for one to this, and refused a new node as a copy
/// (8,006,126). A read waited for promises that were left over until its time was up (8,009,581).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn what_a_crash_has_left_behind_stops_nobody() {
    for seed in [8_006_126, 8_009_581] {
        let report = run(seed, &Settings::default());
        assert_eq!(report.violations, [], "seed {seed}");
    }
}

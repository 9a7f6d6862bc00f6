//! Runs on clusters whose configuration is drawn. Larger batches are for the binary.

use mds_sim::batch::{cores, for_each_seed};
use mds_sim::{Coverage, Settings, Trial, run};

/// Runs seeds that have to pass, and to reach all of these faults and states between them.
fn check(trial: Trial, seeds: &[u64], expected: &[&str]) {
    let (settings, mut coverage) = (Settings::drawn(trial), Coverage::default());
    let make = |place| run(seeds[place as usize], &settings);
    for_each_seed(0..seeds.len() as u64, cores(), make, |report| {
        assert_eq!(report.violations, [], "seed {}", report.seed);
        coverage.add(&report);
    });
    for name in expected {
        let count = coverage.faults.0.get(name).or(coverage.reached.0.get(name));
        assert!(count.is_some_and(|it| *it > 0), "never reached: {name}");
    }
}

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn histories_are_serializable_in_drawn_configurations() {
    let expected = ["stored script run", "client left", "all stores emptied"];
    check(Trial::RandomFaults, &[3, 4, 5], &expected);
}

/// It verified no epoch, so it kept its tombstones.
#[test]
fn deleted_data_leaves_a_single_node() {
    let expected = ["cluster of one node", "all stores emptied"];
    check(Trial::OneSickNode, &[2], &expected);
}

/// A cache of 256 MB kept 10,000 keys of 20 bytes.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_cache_keeps_all_keys_that_fit() {
    let expected = ["cluster of one node", "large cache checked"];
    check(Trial::OneSickNode, &[167], &expected);
}

/// Clients of the other nodes waited for a sequencer whose disk hung (58) or was slow (9).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_hung_or_slow_disk_delays_no_other_node() {
    let expected = ["work hung", "work slow", "served beside a sick node"];
    check(Trial::OneSickNode, &[9, 58], &expected);
}

/// One node was down, and another refused a batch: all commands of the database failed.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_value_that_a_replica_refuses_fails_no_other_command() {
    let expected = ["nodes with different limits", "process killed"];
    check(Trial::OneSickNode, &[382], &expected);
}

/// The collector's disk was low, so it never saw the keys that expired.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn expiry_and_eviction_go_on_beside_a_low_disk() {
    let expected = ["disk low", "cache filled and evicted"];
    check(Trial::OneSickNode, &[23], &expected);
}

/// N was lowered. A former replica kept a write intent, and rewrote its key every 1.5 s for ever.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_former_replica_forgets_its_write_intents() {
    check(
        Trial::RandomFaults,
        &[1016],
        &["n lowered", "all stores emptied"],
    );
}

/// An evictor that could not read its disk emptied the cache (2025). A sequencer that could not
/// count its keys kept the role, and `DBSIZE` waited (2097).
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn an_unreadable_disk_does_no_harm_to_the_other_nodes() {
    check(Trial::OneSickNode, &[2025, 2097], &["disk unreadable"]);
}

/// The only Raft voter of two nodes left and was switched off, and the other node had no vote.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn the_only_voter_hands_its_vote_over_before_it_leaves() {
    let expected = ["cluster of two nodes", "node left"];
    check(Trial::RandomFaults, &[100_198, 100_202], &expected);
}

/// Gossip never found the other of two nodes dead, so the ring waited for its acknowledgement.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_node_that_has_left_a_cluster_of_two_is_found_dead() {
    let expected = ["cluster of two nodes", "node left"];
    check(Trial::RandomFaults, &[101_135], &expected);
}

/// With a full disk and a wrong clock, a single node began and ended read-only terms for ever.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_full_disk_and_a_wrong_clock_do_not_hang_a_single_node() {
    check(Trial::RandomFaults, &[200_881], &["disk full"]);
}

/// A request of an old ring arrived together with a sequencer's batch, which the oracle missed.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn the_writes_of_a_batch_count_as_routed_by_its_ring() {
    check(Trial::RandomFaults, &[300_349], &["n lowered"]);
}

/// A takeover waited for room in the WAL until the clock's upper bound was refused too.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_single_node_with_a_full_wal_serves_reads_at_once() {
    check(Trial::OneSickNode, &[300_755, 300_756], &["disk full"]);
}

/// A replica had missed a batch whose record had the timestamp right after that of the one before.
/// It kept that place for a Paxos round, so the epoch was never verified.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn anti_entropy_brings_a_missed_record_that_directly_follows_its_predecessor() {
    check(Trial::RandomFaults, &[302_043], &["ring changed"]);
}

/// On a low disk, `EXEC` ran the commands before an `XGROUP CREATE` and refused only that.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_low_disk_discards_a_whole_transaction() {
    check(Trial::RandomFaults, &[100_174, 101_094], &["disk low"]);
}

/// A single node could not read the old record of a key, and dropped an acknowledged write of it.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_read_error_loses_no_write_of_a_committed_batch() {
    check(
        Trial::RandomFaults,
        &[100_712],
        &["cluster of one node", "read error"],
    );
}

/// A script read a `SET` that only one replica held. Another round adopted the script's result, and
/// overwrote that key without naming its base. The `SET` then seemed lost, and was applied again.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_write_that_an_adopted_script_has_read_is_not_repeated() {
    check(Trial::RandomFaults, &[329_682], &[]);
}

/// A node started with a clock far ahead, and issued timestamps before its peers had answered.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_node_that_starts_alone_with_a_wrong_clock_delays_no_collection() {
    check(Trial::RandomFaults, &[305_669], &["all stores emptied"]);
}

/// After a partition, three replicas each evicted the whole excess.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn only_one_replica_evicts_after_a_partition() {
    check(
        Trial::RandomFaults,
        &[315_446],
        &["cache filled and evicted"],
    );
}

/// A late hint arrived together with a batch that had a newer record, which the oracle missed.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_hint_that_a_batch_has_superseded_does_not_count_as_merged() {
    check(Trial::RandomFaults, &[407_080], &["hint delivered"]);
}

/// It closed its connections when its clock's upper bound could not be synced.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn a_single_node_with_a_full_disk_keeps_its_clients() {
    check(Trial::OneSickNode, &[410_229], &["disk full"]);
}

/// Two takeovers in a row each waited half a second for the promise of the hung replica.
#[test]
#[ignore = "the sweep of seeds that once failed, which .ci/run runs"]
fn the_first_use_of_a_database_does_not_wait_for_a_hung_disk() {
    check(Trial::OneSickNode, &[511_064], &["work hung"]);
}

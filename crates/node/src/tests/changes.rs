//! The feed of changed keys while members are silent.

use mds_types::random::SplitMix64;

use super::sequencer::{ask, command, key};
use super::*;
use crate::front::{ChangeReport, Coverage};

/// The longest silence that goes unnoticed, and a tick.
const STALE_MS_MAX: u64 = 1_000;

fn reports(trio: &mut Trio, node: u64) -> Vec<ChangeReport> {
    trio.node(node)
        .changes
        .replace(Vec::new())
        .unwrap_or_default()
}

fn coverage_after_a_second(trio: &mut Trio, node: u64) -> Coverage {
    trio.pass_ms(1_000);
    reports(trio, node).last().unwrap().coverage
}

/// Three nodes: the sequencer of database 0, a subscriber, and the third.
fn subscribed() -> (Trio, [u64; 3]) {
    let mut trio = Trio::new();
    assert_eq!(ask(&mut trio, 1, command("INCR k")), "1");
    let mut nodes = [1, 2, 3];
    nodes.sort_by_key(|node| !trio.node(*node).core.layers.sequencers.leads(&key("k")));
    reports(&mut trio, nodes[1]);
    assert_eq!(coverage_after_a_second(&mut trio, nodes[1]), Coverage::All);
    (trio, nodes)
}

#[test]
fn databases_stay_covered_while_a_majority_reports() {
    for stopped in [0, 2] {
        let (mut trio, nodes) = subscribed();
        let subscriber = nodes[1];
        let survivor = nodes[2 - stopped];
        trio.kill(nodes[stopped]);
        assert_eq!(
            coverage_after_a_second(&mut trio, subscriber),
            Coverage::Databases
        );
        trio.pass_ms(6_000);
        assert_eq!(reports(&mut trio, subscriber), []);

        // The first write may need a takeover, which is a gap.
        ask(&mut trio, survivor, command("INCR k"));
        assert_eq!(
            coverage_after_a_second(&mut trio, subscriber),
            Coverage::Databases
        );
        ask(&mut trio, survivor, command("INCR k"));
        trio.pass_ms(1_000);
        let [report] = reports(&mut trio, subscriber).try_into().unwrap();
        assert!(!report.has_gap && report.changes[0].key == key("k"));

        trio.kill(survivor);
        assert_eq!(
            coverage_after_a_second(&mut trio, subscriber),
            Coverage::Nothing
        );
    }
}

#[test]
fn a_write_of_a_silent_sequencer_is_a_gap_after_its_commit() {
    for is_commit_late in [false, true] {
        let (mut trio, [sequencer, subscriber, third]) = subscribed();
        trio.lost.insert((id(sequencer), id(subscriber)));
        assert_eq!(
            coverage_after_a_second(&mut trio, subscriber),
            Coverage::Databases
        );
        if is_commit_late {
            trio.unanswered.insert((id(sequencer), id(third)));
        }
        let tag = trio.submit(sequencer, command("INCR k"), RequestOptions::default());
        if is_commit_late {
            trio.pass_ms(150);
            let witness = trio.node(third).core.layers.sequencers.acceptor(0);
            assert!(witness.pending().is_some());
            let report = reports(&mut trio, subscriber).pop().unwrap();
            assert_eq!(report.coverage, Coverage::Nothing);
            trio.unanswered.clear();
        }
        trio.answer(tag).unwrap().unwrap();
        trio.pass_ms(300);
        let report = reports(&mut trio, subscriber).pop().unwrap();
        assert!(report.has_gap && report.changes.is_empty());
    }
}

/// Replaces the faults: some links hold their bytes back, and a node may freeze.
fn draw_faults(trio: &mut Trio, random: &mut SplitMix64, subscriber: u64) {
    let count = trio.nodes.len() as u64;
    let mut node = || id(1 + random.below(count));
    trio.delayed = BTreeSet::from([(node(), id(subscriber)), (node(), node())]);
    trio.unanswered = BTreeSet::from([(node(), node())]);
    trio.frozen = BTreeSet::from([node()]);
    trio.frozen
        .retain(|node| node.0 != subscriber && random.below(3) == 0);
}

#[test]
fn every_acknowledged_write_invalidates_the_caches_whatever_fails() {
    let mut witnessed = 0;
    for seed in 0..12 {
        let mut random = SplitMix64::new(seed);
        let (mut trio, [_, subscriber, _]) = subscribed();
        let mut coverage = Coverage::All;
        for round in 0..12 {
            if random.coin() {
                draw_faults(&mut trio, &mut random, subscriber);
            }
            trio.pass_ms(random.below(1_000));
            let earlier = reports(&mut trio, subscriber);
            let writer = 1 + random.below(3);
            let tag = trio.submit(writer, command("INCR k"), RequestOptions::default());
            // No time passes before this answer, so no heartbeat precedes the commit.
            let answer = trio.answer(tag);
            trio.pass_ms(STALE_MS_MAX);
            let later = reports(&mut trio, subscriber);
            let last = later.last().or(earlier.last());
            coverage = last.map_or(coverage, |report| report.coverage);
            if matches!(answer, Some(Ok(_))) && coverage != Coverage::Nothing {
                assert!(!later.is_empty(), "seed {seed}, round {round}");
                witnessed += usize::from(later.iter().all(|report| report.changes.is_empty()));
            }
        }
    }
    assert!(witnessed > 0, "no write was reported by a gap alone");
}

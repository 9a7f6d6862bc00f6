//! A database whose replicas are at distant sites.

use super::sequencer::{command, key, pipelined, text_of};
use super::sites::{ASIA, Call, EU, FARTHEST, STEP_MS, Sites, US, WORLD, longest_ms};
use super::*;

fn increment(_: usize, _: usize) -> (Op, RequestOptions) {
    (command("INCR k"), RequestOptions::default())
}

fn read(_: usize, _: usize) -> (Op, RequestOptions) {
    (Op::Get { key: key("k") }, pipelined())
}

fn takeovers(world: &Sites) -> u64 {
    world.total(|it| it.sequencer_takeovers)
}

/// Each increment has to have seen all that were acknowledged, and no other.
fn assert_counted(calls: Vec<Call>) {
    longest_ms(&calls);
    let number = |call: Call| text_of(call.result).parse().unwrap();
    let mut numbers: Vec<usize> = calls.into_iter().map(number).collect();
    numbers.sort_unstable();
    assert!(numbers.iter().copied().eq(1..=numbers.len()), "{numbers:?}");
}

#[test]
fn the_sequencer_follows_one_client_or_twenty_who_then_wait_one_round_trip() {
    let mut world = Sites::three(WORLD);
    for (moves, (node, majority_ms)) in (1..).zip([(3, 170), (1, 70), (2, 70)]) {
        longest_ms(&world.load(&[node], 4_500, increment));
        assert_eq!((world.sequencers(), takeovers(&world)), (vec![node], moves));
        for request in [increment, read] {
            let one_ms = longest_ms(&world.load(&[node], 500, request));
            assert!(one_ms * 10 <= majority_ms * 12, "{node}: {one_ms} ms");
            // At first they form two groups, which then merge.
            let twenty = world.load(&[node; 20], 1_000, request);
            assert!(longest_ms(&twenty) * 10 <= majority_ms * 22, "{node}");
            assert!(longest_ms(&twenty[21..]) * 10 <= majority_ms * 12, "{node}");
        }
    }
    assert_eq!(world.total(|it| it.hints_stored + it.sequencer_gaps), 0);
}

#[test]
fn a_distant_replica_with_the_promise_of_a_failed_takeover_gets_batches_again() {
    let mut world = Sites::three(WORLD);
    world.load(&[1], 1_000, increment);
    let slot = mds_types::database::slot_of_database(0);
    let ballot = Version {
        hlc: Hlc::from_physical_us(world.trio.now.wall_us),
        node: id(3),
    };
    let store = world.trio.node(3).io.store();
    store.prepare_sequence(slot, ballot).unwrap().unwrap();
    longest_ms(&world.load(&[1], 6_000, increment));
    world.pass_ms(1_000);
    let mut last_batch = |node| world.trio.node(node).io.store().acceptor(slot).applied();
    assert_eq!(last_batch(3), last_batch(1));
    assert_eq!(world.sequencers(), [1]);
}

#[test]
fn clients_in_all_regions_do_not_move_it_back_and_forth() {
    let mut world = Sites::three(WORLD);
    let mut calls = world.load(&[3], 1, increment);
    calls.extend(world.load(&[1, 2, 3], 20_000, increment));
    assert!(takeovers(&world) <= 2 && world.sequencers() != [3]);
    assert_counted(calls);
}

#[test]
fn clients_of_a_node_that_is_no_replica_draw_it_to_their_region() {
    let mut world = Sites::new(WORLD, &[US, US, EU, EU, ASIA, ASIA], "us=1,eu=1,asia=1");
    let replicas = world.replicas();
    let at_site = |world: &Sites, site| {
        let mut here = replicas.iter().filter(|it| world.site_of(**it) == site);
        here.next().unwrap().0
    };
    world.load(&[at_site(&world, ASIA)], 1, increment);
    let replica = at_site(&world, US);
    let client = 3 - replica;
    longest_ms(&world.load(&[client], 4_000, increment));
    assert_eq!((world.sequencers(), takeovers(&world)), (vec![replica], 2));
    assert!(longest_ms(&world.load(&[client], 500, increment)) <= 84);
}

#[test]
fn a_confirmation_goes_only_to_the_nearest_majority() {
    let mut world = Sites::three(WORLD);
    world.load(&[1], 1_000, increment);
    world.pass_ms(500);
    world.trio.carried = Some(BytesMut::new());
    assert_eq!(longest_ms(&world.load(&[1], 1, read)), 70);
    world.pass_ms(500);
    let (mut carried, mut requests) = (world.trio.carried.unwrap(), 0);
    while let Some(frame) = wire::next_frame(&mut carried).unwrap() {
        let message = wire::decode(frame).unwrap();
        requests += usize::from(matches!(message, Some(Message::SequenceRequest(_))));
    }
    assert_eq!(requests, 1);
}

#[test]
fn the_loss_of_any_region_loses_no_write_and_stops_the_others_for_under_three_seconds() {
    for (sequencer, lost) in (1..=3).flat_map(|it| [US, EU, ASIA].map(|lost| (it, lost))) {
        let mut world = Sites::three(WORLD);
        let mut calls = world.load(&[sequencer], 1_000, increment);
        world.cut_off(lost);
        let others = Vec::from_iter((1..=3).filter(|it| world.site_of(id(*it)) != lost));
        calls.extend(world.load(&others, 3_000, increment));
        let longest_ms = longest_ms(&calls);
        assert!(longest_ms <= 2_500, "{sequencer}, {lost}: {longest_ms} ms");
        assert_counted(calls);
    }
}

#[test]
fn the_loss_of_another_region_causes_no_takeover() {
    // The other replica's links are idle, so when it notices depends on its next ping.
    for (round_trips_ms, pause_ms) in [(WORLD, 0), (WORLD, 500), (FARTHEST, 0), (FARTHEST, 500)] {
        let mut world = Sites::three(round_trips_ms);
        world.load(&[1], 1_000, increment);
        world.pass_ms(pause_ms);
        world.cut_off(ASIA);
        longest_ms(&world.load(&[1], 6_000, increment));
        assert_eq!((world.sequencers(), takeovers(&world)), (vec![1], 1));
    }
}

#[test]
fn round_trips_of_400_ms_cause_no_needless_batch_takeover_or_error() {
    let mut world = Sites::three(FARTHEST);
    let mut calls = world.load(&[1], 1, increment);
    let batches = world.total(|it| it.sequencer_batches);
    for _ in 0..3 {
        calls.extend(world.load(&[1], 1, increment));
        world.pass_ms(1_500);
    }
    assert_eq!(world.total(|it| it.sequencer_batches), batches + 3);
    calls.extend(world.load(&[1, 2, 3], 10_000, increment));
    assert_eq!(
        (takeovers(&world), world.total(|it| it.hints_stored)),
        (1, 0)
    );
    world.cut_off(US);
    calls.extend(world.load(&[2, 3], 5_000, increment));
    assert_eq!(takeovers(&world), 2);
    assert_counted(calls);
}

#[test]
fn forwarders_that_begin_at_once_in_all_regions_agree_on_a_sequencer() {
    for round_trips_ms in [WORLD, FARTHEST] {
        let mut world = Sites::three(round_trips_ms);
        let calls = world.load(&[1, 2, 3], 3_000, increment);
        assert_eq!(world.sequencers().len(), 1);
        assert_counted(calls);
    }
}

#[test]
fn distant_replicas_beyond_the_majority_slow_no_batch_and_stay_able_to_take_over() {
    let mut world = Sites::new(FARTHEST, &[US, US, US, EU, EU], "us=3,eu=2");
    let mut calls = world.load(&[1], 1, increment);
    // Each command is a batch, so 1,600 are on their way.
    let batches = world.total(|it| it.sequencer_batches);
    let busy = world.load(&[1; 20], 500, increment);
    assert_eq!(longest_ms(&busy), STEP_MS);
    assert_eq!(world.total(|it| it.sequencer_batches), batches + 2_000);
    calls.extend(busy);
    world.pass_ms(500);
    assert_eq!(world.total(|it| it.hints_stored + it.sequencer_gaps), 0);
    // With one replica left in us, a majority is as far from there as from eu.
    world.trio.kill(2);
    world.trio.kill(3);
    calls.extend(world.load(&[4], 8_000, increment));
    assert!(world.sequencers().contains(&4));
    assert_eq!(world.total(|it| it.sequencer_fetches), 0);
    assert_counted(calls);
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn the_sequencer_goes_to_the_primary_region_and_stays_wherever_its_clients_are() {
    for round_trips_ms in [WORLD, [[0; 3]; 3]] {
        for client in [1, 2, 4] {
            let mut world = Sites::new(round_trips_ms, &[US, US, EU, EU, EU], "us=2,eu=3");
            let mut calls = world.load(&[client], 3_000, increment);
            assert!(matches!(world.sequencers()[..], [3..=5]), "{client}");
            let before = takeovers(&world);
            calls.extend(world.load(&[1; 4], 5_000, increment));
            assert_eq!(takeovers(&world), before);
            assert_counted(calls);
        }
    }
}

#[test]
fn a_failover_stays_in_the_region_of_the_sequencer() {
    for first in 1..=4 {
        let mut world = Sites::new(WORLD, &[US, US, US, US, EU], "5");
        world.load(&[first], 1_500, increment);
        assert_eq!(world.sequencers(), [first]);
        world.trio.frozen.insert(id(first));
        longest_ms(&world.load(&[first % 4 + 1], 1, increment));
        assert!(!world.sequencers().contains(&5), "{first}");
    }
}

const TWO_REGIONS: [usize; 6] = [US, US, US, EU, EU, EU];

#[test]
fn a_batch_crosses_to_another_region_once_and_all_replicas_there_store_it() {
    for (sites, replicas) in [
        (&TWO_REGIONS[..], "us=3,eu=3"),
        (&TWO_REGIONS[..5], "us=3,eu=2"),
    ] {
        let mut world = Sites::new(WORLD, sites, replicas);
        let (key, value) = (
            String::from_utf8(key("k").into()).unwrap(),
            "v".repeat(20_000),
        );
        world.load(&[1], 1, increment);
        world.trio.travelled_bytes = 0;
        let calls = world.load(&[1], 500, |_, _| (put(&key, &value), Default::default()));
        assert!(longest_ms(&calls) <= 75);
        world.pass_ms(200);
        assert!(world.trio.travelled_bytes * 10 <= calls.len() * value.len() * 11);
        assert_eq!(world.trio.stored(&key), vec![Some(value); sites.len()]);
        assert_eq!(world.total(|it| it.hints_stored + it.sequencer_gaps), 0);
    }
}

#[test]
fn the_replicas_behind_a_relay_miss_no_batch_whichever_node_or_link_there_fails() {
    let faults_of = |node: &u64| ["kill", "freeze", "cut"].map(|fault| (*node, fault));
    for (lost, fault) in [5, 6, 7].iter().flat_map(faults_of) {
        let mut world = Sites::new(WORLD, &[US, US, US, US, EU, EU, EU], "us=4,eu=3");
        let mut calls = world.load(&[1], 1, increment);
        // Batches are on their way when it fails.
        calls.extend(world.load(&[1], 100, increment));
        match fault {
            "kill" => world.trio.kill(lost),
            "freeze" => drop(world.trio.frozen.insert(id(lost))),
            _ => (world.trio.lost).extend((5..=7).map(|other| (id(lost), id(other)))),
        }
        calls.extend(world.load(&[1], 1_000, increment));
        world.pass_ms(200);
        let stored = world.trio.stored(str::from_utf8(&key("k")).unwrap());
        for node in (5..=7).filter(|node| *node != lost) {
            assert_eq!(stored[node as usize - 1], Some(calls.len().to_string()));
            let gaps = world.trio.node(node).core.stats().sequencer_gaps;
            assert_eq!(gaps, 0, "{fault} {lost}: node {node}");
        }
        assert_counted(calls);
    }
}

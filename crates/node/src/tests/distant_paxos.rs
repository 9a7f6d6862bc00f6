//! Paxos rounds and plain writes on keys whose replicas are at distant sites.

use mds_exec::Program;

use super::sequencer::text_of;
use super::sites::{ASIA, Call, EU, FARTHEST, Sites, US, WORLD, longest_ms};
use super::*;

/// A key whose distinguished proposer is at this site.
fn key_proposed_at(world: &mut Sites, site: usize) -> String {
    let mut keys = (0..).map(|it| format!("{{{it}}}"));
    let is_there = |key: &String| {
        let first = world.replicas_of(key.as_bytes())[0];
        world.site_of(first) == site
    };
    keys.find(is_there).unwrap()
}

fn update(words: &[&str], keys: &[&str]) -> (Op, RequestOptions) {
    let program = Program::builtin(words.iter().map(|it| (*it).to_owned()));
    let keys = keys
        .iter()
        .map(|it| Bytes::from((*it).to_owned()))
        .collect();
    (Op::Update { keys, program }, RequestOptions::default())
}

#[test]
fn keys_of_one_region_are_proposed_for_there_also_through_a_node_that_is_no_replica() {
    let mut world = Sites::new(WORLD, &[US, US, EU, EU, ASIA, ASIA], "us=1,eu=1,asia=1");
    let key = key_proposed_at(&mut world, ASIA);
    let [a, b] = ["a", "b"].map(|it| format!("{key}{it}"));
    for node in [1, 2] {
        let calls = world.load(&[node], 500, |_, _| update(&["INCR", &key], &[&key]));
        assert!(longest_ms(&calls) <= 2 * 75, "{node}");
        let both = |_, _| update(&["MSET", &a, "1", &b, "2"], &[&a, &b]);
        assert!(
            longest_ms(&world.load(&[node], 500, both)) <= 2 * 75,
            "{node}"
        );
    }
}

/// The calls of six clients that begin at once on a key, in the first seconds and later.
fn collide(round_trips_ms: [[u64; 3]; 3]) -> [Vec<Call>; 2] {
    let mut world = Sites::new(
        round_trips_ms,
        &[US, US, EU, EU, ASIA, ASIA],
        "us=1,eu=1,asia=1",
    );
    let key = key_proposed_at(&mut world, EU);
    let increment = |_, _| update(&["INCR", &key], &[&key]);
    [5_000, 3_000].map(|ms| world.load(&[1, 2, 3, 4, 5, 6], ms, increment))
}

#[test]
fn a_key_that_all_regions_use_goes_to_one_proposer_and_counts_nothing_twice() {
    for round_trips_ms in [WORLD, FARTHEST] {
        let [mut calls, settled] = collide(round_trips_ms);
        assert!(longest_ms(&settled) <= 4 * round_trips_ms[EU][ASIA]);
        calls.extend(settled);
        let sent = calls.len();
        calls.retain(|it| it.result.is_ok());
        let answered = calls.len();
        let count = |call: Call| text_of(call.result).parse().unwrap();
        let counts: BTreeSet<usize> = calls.into_iter().map(count).collect();
        assert!(counts.len() == answered && counts.last() <= Some(&sent));
    }
}

#[test]
fn commands_that_collide_on_a_new_key_all_succeed() {
    for round_trips_ms in [WORLD, FARTHEST] {
        let [first, _] = collide(round_trips_ms);
        longest_ms(&first);
    }
}

#[test]
fn plain_writes_stop_racing_between_regions_after_their_first_race() {
    for round_trips_ms in [WORLD, FARTHEST] {
        let mut world = Sites::three(round_trips_ms);
        let key = key_proposed_at(&mut world, ASIA);
        let write = |_, _| (put(&key, "v"), RequestOptions::default());
        // A write that another has overwritten in that race has an unknown outcome.
        let race = world.load(&[1, 2, 3], 2_000, write);
        assert!(race.iter().filter(|call| call.result.is_err()).count() <= 3);
        longest_ms(&world.load(&[1, 2, 3], 10_000, write));
    }
}

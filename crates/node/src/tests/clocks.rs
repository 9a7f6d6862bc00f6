//! What wrong clocks may do, and what they may not.

use mds_dynamo::observe::condition::Trouble;
use mds_mutations::{Mutation, assert_noticed};
use mds_storage::store::Purpose;
use mds_types::{Body, Hlc, Record};

use super::trio::{Trio, get, id, put, value_of};
use super::*;

const SECOND_US: i64 = 1_000_000;
const HOUR_US: i64 = 3_600 * SECOND_US;

/// Both ways, from just beyond the bound to days.
const JUMPS_US: [i64; 8] = [
    6 * SECOND_US,
    30 * SECOND_US,
    HOUR_US,
    72 * HOUR_US,
    -6 * SECOND_US,
    -20 * SECOND_US,
    -HOUR_US,
    -72 * HOUR_US,
];

fn assert_not_ready<T: std::fmt::Debug>(answer: Result<T, RequestError>) {
    let Err(RequestError::NotReady(why)) = answer else {
        panic!("{answer:?}");
    };
    assert!(why.contains("this node's clock is"), "{why}");
}

fn troubles(trio: &mut Trio, number: u64) -> Vec<&'static str> {
    let now = trio.now_at(id(number));
    let condition = trio.node(number).core.condition(now);
    assert_eq!(condition.is_ready(), condition.troubles.is_empty());
    condition.troubles.iter().map(Trouble::kind).collect()
}

#[test]
fn a_node_whose_clock_jumps_stamps_nothing_from_that_moment_and_goes_on_when_it_is_right() {
    for jump_us in JUMPS_US {
        let mut trio = Trio::new();
        trio.put(3, "k", "before").unwrap();
        trio.ahead_us.insert(id(3), jump_us);
        assert_not_ready(trio.put(3, "k", "wrong"));
        assert_eq!(troubles(&mut trio, 3), ["clock_wrong"]);
        // It is a replica like any other all the same, and answers reads.
        trio.kill(2);
        assert_eq!(trio.get(3, "k"), Ok(Some("before".to_owned())));
        trio.put(1, "k", "after").unwrap();
        assert_eq!(trio.get(3, "k"), Ok(Some("after".to_owned())));
        trio.ahead_us.clear();
        trio.put(3, "k", "right again").unwrap();
        assert_eq!(trio.get(1, "k"), Ok(Some("right again".to_owned())));
        assert!(troubles(&mut trio, 3).is_empty());
    }
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_stamps_nothing() {
    for jump_us in JUMPS_US {
        let mut trio = Trio::new();
        trio.kill(3);
        trio.put(1, "k", "right").unwrap();
        trio.ahead_us.insert(id(3), jump_us);
        trio.restart(3);
        trio.revive(3);
        // Nobody has answered it yet: the write waits for that.
        let tag = trio.submit(3, put("k", "wrong"), RequestOptions::default());
        let answer = trio
            .answer(tag)
            .expect("answered as soon as the clocks are compared");
        assert!(
            matches!(answer, Err(RequestError::NotReady(_))),
            "{answer:?}"
        );
        assert_eq!(trio.stored("k")[0], Some("right".to_owned()));
    }
}

#[test]
fn a_node_that_was_asked_while_it_was_alone_still_compares_its_clock() {
    let mut trio = Trio::new();
    trio.kill(3);
    trio.ahead_us.insert(id(3), HOUR_US);
    trio.restart(3);
    trio.renew_view(3);
    let refused = trio.command(3, "INCR n");
    assert!(matches!(refused, Err(RequestError::Unavailable { .. })));
    assert_eq!(trio.node(3).core.core.clock.last(), Hlc(0));
    trio.revive(3);
    let tag = trio.submit(3, put("k", "wrong"), RequestOptions::default());
    assert_not_ready(trio.answer(tag).unwrap());
    assert_eq!(trio.stored("k"), [None, None, None]);
}

/// A cluster in which `k` expires in a minute.
fn with_expiring_key() -> Trio {
    let mut trio = Trio::new();
    let expires_at_ms = Some(trio.time().wall_ms() + 60_000);
    let op = Op::Put {
        key: Bytes::from_static(b"k"),
        value: Bytes::from_static(b"v"),
        expires_at_ms,
    };
    let tag = trio.submit(1, op, RequestOptions::default());
    trio.answer(tag).unwrap().unwrap();
    trio
}

#[test]
fn values_do_not_expire_early_at_a_node_whose_clock_is_ahead() {
    let mut trio = with_expiring_key();
    trio.ahead_us.insert(id(3), HOUR_US);
    assert_eq!(trio.get(3, "k"), Ok(Some("v".to_owned())));
}

#[test]
fn a_node_that_cannot_tell_the_time_refuses_only_reads_that_find_an_expiry() {
    for jump_us in JUMPS_US {
        let mut trio = with_expiring_key();
        trio.put(1, "lasting", "v").unwrap();
        for command in ["HSET hash a 1 b 2", "HEXPIRE hash 60 FIELDS 1 a"] {
            trio.command(1, command).unwrap();
        }
        trio.kill(3);
        trio.restart(3);
        trio.ahead_us.insert(id(3), jump_us);
        trio.frozen.insert(id(2));
        trio.revive(3);
        trio.pass_ms(3_000);
        assert_not_ready(trio.get(3, "k"));
        assert_not_ready(trio.get(3, "hash"));
        assert_eq!(trio.get(3, "lasting"), Ok(Some("v".to_owned())));
        trio.frozen.clear();
        trio.pass_ms(3_000);
        assert_eq!(trio.get(3, "k"), Ok(Some("v".to_owned())));
    }
}

#[test]
fn a_read_that_began_by_a_wrong_clock_finds_no_expiry_by_it() {
    let mut trio = with_expiring_key();
    trio.kill(3);
    trio.restart(3);
    trio.ahead_us.insert(id(3), HOUR_US);
    trio.revive(3);
    assert_not_ready(trio.get(3, "k"));
    assert_eq!(trio.get(3, "k"), Ok(Some("v".to_owned())));
}

#[test]
fn clocks_that_were_wrong_together_stop_nobody_once_they_are_right() {
    for jump_us in JUMPS_US {
        let mut trio = Trio::new();
        trio.put(1, "k", "before").unwrap();
        for number in 1..=3 {
            trio.ahead_us.insert(id(number), jump_us);
        }
        trio.pass_ms(1_500);
        let meanwhile = trio.put(2, "k", "meanwhile").unwrap();
        trio.ahead_us.clear();
        trio.pass_ms(2_500);
        for number in 1..=3 {
            let value = format!("after {number}");
            let version = trio.put(number, "k", &value).unwrap();
            assert!(version > meanwhile, "what is written later wins");
            for reader in 1..=3 {
                assert_eq!(trio.get(reader, "k"), Ok(Some(value.clone())));
            }
        }
    }
}

#[test]
fn while_time_catches_up_writes_are_ordered_as_else() {
    let mut trio = Trio::new();
    trio.ahead_us = (1..=3).map(|number| (id(number), HOUR_US)).collect();
    trio.pass_ms(1_500);
    trio.put(1, "k", "ahead").unwrap();
    trio.ahead_us.clear();
    trio.pass_ms(2_500);
    // At the same time through different nodes: one of them wins, and both are done.
    for round in 0..20 {
        let write = |trio: &mut Trio, number| {
            let value = format!("{round} through {number}");
            trio.submit(number, put("k", &value), RequestOptions::default())
        };
        let tags = [1, 2, 3].map(|number| write(&mut trio, number));
        for tag in tags {
            trio.answer(tag).unwrap().unwrap();
        }
        trio.pass_ms(10);
    }
    // One after the other, though the second node has not heard of the first write.
    let first = trio.put(1, "one", "v").unwrap();
    trio.now.mono_ns += 50_000_000;
    trio.now.wall_us += 50_000;
    let last = trio.node(2).core.clock.last();
    trio.node(2).core.clock = HlcClock::new(Hlc(last.0 - (1 << 20)), 5_000_000);
    let second = trio.put(2, "two", "v").unwrap();
    assert!(second > first, "{second} after {first}");
}

#[test]
fn the_one_that_was_right_alone_follows_the_others() {
    let mut trio = Trio::new();
    trio.put(1, "k", "before").unwrap();
    for number in [1, 2] {
        trio.ahead_us.insert(id(number), HOUR_US);
    }
    trio.pass_ms(1_500);
    assert_not_ready(trio.put(3, "k", "outvoted"));
    trio.put(1, "k", "meanwhile").unwrap();
    trio.ahead_us.clear();
    trio.pass_ms(2_500);
    trio.put(3, "k", "after").unwrap();
    assert_eq!(trio.get(1, "k"), Ok(Some("after".to_owned())));
}

/// A record as a wrong clock has stamped it, in the store of one node: as older versions could
/// leave it.
fn store_from_future(trio: &mut Trio, number: u64, key: &str, ahead_us: i64) {
    let record = Record {
        key: Bytes::from(key.to_owned()),
        version: Version {
            hlc: Hlc::from_physical_us(trio.now.wall_us.saturating_add_signed(ahead_us)),
            node: id(number),
        },
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value(Bytes::from_static(b"future")),
    };
    let merges = [(Purpose::Sync, record)];
    trio.node(number).io.store().merge_for(&merges).unwrap();
}

#[test]
fn what_one_replica_holds_from_the_future_stops_no_read() {
    let mut trio = Trio::new();
    trio.put(1, "k", "acknowledged").unwrap();
    store_from_future(&mut trio, 3, "k", HOUR_US);
    for reader in 1..=3 {
        assert_eq!(trio.get(reader, "k"), Ok(Some("acknowledged".to_owned())));
    }
    // From then on everybody stamps above it.
    trio.pass_ms(2_500);
    trio.put(1, "k", "again").unwrap();
    assert_eq!(trio.get(3, "k"), Ok(Some("again".to_owned())));
    assert_eq!(trio.stored("k"), same("again"));
}

/// By how much the stamps of a cluster are ahead of the time after these nodes were started again,
/// one after the other, seconds.
fn ahead_after_starts(trio: &mut Trio, numbers: &[u64], pause_ms: u64) -> f64 {
    for &number in numbers {
        trio.kill(number);
        trio.restart(number);
        trio.revive(number);
        trio.pass_ms(pause_ms);
        trio.put(number, "k", "v").unwrap();
    }
    let version = trio.put(2, "k", "v").unwrap();
    (version.hlc.physical_us() as f64 - trio.now.wall_us as f64) / 1e6
}

#[test]
fn starts_beside_a_slow_clock_push_nobody_into_the_future() {
    let mut trio = Trio::new();
    trio.ahead_us.insert(id(3), -4_800_000);
    trio.pass_ms(1_100);
    trio.put(1, "k", "v").unwrap();
    // The first one stamps by its mark, which is too far ahead for the slow one.
    let ahead_s = ahead_after_starts(&mut trio, &[1, 3, 3, 3, 3, 3], 300);
    assert!(ahead_s < 2.5, "{ahead_s} s");
}

#[test]
fn starts_do_not_keep_time_from_catching_up() {
    let mut trio = Trio::new();
    trio.ahead_us = (1..=3).map(|number| (id(number), HOUR_US)).collect();
    trio.pass_ms(1_500);
    trio.put(1, "k", "ahead").unwrap();
    trio.ahead_us.clear();
    trio.pass_ms(2_500);
    let before_s = ahead_after_starts(&mut trio, &[], 0);
    let ahead_s = ahead_after_starts(&mut trio, &[1; 8], 1_100);
    assert!(ahead_s < before_s, "{ahead_s} s after {before_s} s");
}

#[test]
fn a_single_clock_takes_nobody_into_another_century() {
    let mut trio = Trio::new();
    store_from_future(&mut trio, 3, "k", 80 * 365 * 24 * HOUR_US);
    trio.get(3, "k").unwrap();
    trio.pass_ms(2_500);
    let version = trio.put(1, "other", "v").unwrap();
    assert!(version.hlc.physical_us() <= trio.now.wall_us);
    assert_eq!(trio.get(2, "k"), Ok(None));
}

#[test]
fn what_most_replicas_hold_from_the_future_can_be_overwritten_within_seconds() {
    let mut trio = Trio::without_paxos();
    for number in [2, 3] {
        store_from_future(&mut trio, number, "k", HOUR_US);
    }
    // Never "written": two of three have something that would be read instead.
    assert!(trio.put(1, "k", "lost").is_err());
    trio.pass_ms(2_500);
    trio.put(1, "k", "new").unwrap();
    assert_eq!(trio.get(2, "k"), Ok(Some("new".to_owned())));
    assert_eq!(trio.stored("k"), same("new"));
}

#[test]
fn a_write_that_finds_its_own_future_is_not_acknowledged_by_that() {
    let mut trio = Trio::without_paxos();
    // Within the bound, so that nobody is wrong by it.
    for number in 1..=3 {
        store_from_future(&mut trio, number, "k", 3 * SECOND_US);
    }
    let Err(RequestError::NotReady(why)) = trio.put(1, "k", "lost") else {
        panic!("acknowledged, and never to be read");
    };
    assert!(why.contains("nothing was done"));
    // The node has learned of it, so that the next one comes after.
    trio.put(1, "k", "new").unwrap();
    assert_eq!(trio.get(2, "k"), Ok(Some("new".to_owned())));
}

#[test]
fn a_session_that_has_seen_the_future_goes_on() {
    let mut trio = Trio::new();
    for number in 1..=3 {
        trio.ahead_us.insert(id(number), HOUR_US);
    }
    trio.pass_ms(1_500);
    let seen = Some(trio.put(1, "k", "ahead").unwrap());
    trio.ahead_us.clear();
    trio.pass_ms(2_500);
    let options = RequestOptions {
        seen,
        ..RequestOptions::default()
    };
    for op in [get("k"), put("k", "next"), get("k")] {
        let tag = trio.submit(2, op, options.clone());
        trio.answer(tag).unwrap().unwrap();
    }
    let tag = trio.submit(3, get("k"), options);
    assert_eq!(
        value_of(trio.answer(tag).unwrap().unwrap()),
        Some("next".to_owned())
    );
}

#[test]
fn front_ends_get_the_members_time_while_the_clock_is_wrong() {
    let gives_wrong_time = |jump_us: &i64| {
        let mut trio = Trio::new();
        trio.pass_ms(1_100);
        trio.ahead_us.insert(id(3), *jump_us);
        let machine = trio.now_at(id(3));
        let given = trio.node(3).core.now(machine);
        given.wall_us.abs_diff(trio.now.wall_us) >= 100_000
    };
    assert_noticed(Mutation::FrontOnMachineClock, || {
        JUMPS_US.into_iter().filter(gives_wrong_time).count()
    });
}

/// With a replica down, plain writes go through the first replica, whose clock is right.
#[test]
fn a_node_with_a_wrong_clock_forwards_no_plain_write() {
    let mut trio = paxos::voting();
    let [_, second, third] = paxos::replicas(&mut trio, "k");
    trio.put(third, "k", "before").unwrap();
    trio.pass_ms(1_100);
    trio.kill(second);
    trio.ahead_us.insert(id(third), -HOUR_US);
    assert_not_ready(trio.put(third, "k", "wrong"));
}

#[test]
fn a_node_that_knows_one_other_clock_and_disagrees_with_it_is_not_ready() {
    for jump_us in JUMPS_US {
        let mut trio = Trio::new();
        trio.kill(3);
        trio.restart(3);
        trio.ahead_us.insert(id(3), jump_us);
        trio.frozen.insert(id(2));
        trio.revive(3);
        trio.pass_ms(100);
        assert_not_ready(trio.put(3, "k", "wrong"));
        assert_eq!(troubles(&mut trio, 3), ["clock_wrong"]);
    }
}

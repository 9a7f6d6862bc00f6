//! What clients of three cores are told of changes of keys.

use mds_commands::Events;

use super::paxos::{update, voting};
use super::*;
use crate::api::Submit as _;

impl Trio {
    fn tell(&mut self, number: u64, letters: &str) {
        let (now, events) = (self.time(), Events::parse(letters).unwrap());
        let core = &mut self.node(number).core;
        crate::api::Submit::choose_events(core, now, events);
        self.run();
    }

    /// What the clients of a node have heard since the last call.
    pub(super) fn heard(&mut self, number: u64) -> Vec<String> {
        self.run();
        std::mem::take(self.heard.entry(id(number)).or_default())
    }

    /// Writes a key that ends after so many milliseconds.
    fn put_for_ms(&mut self, number: u64, key: &str, ms: u64) {
        let expires_at_ms = Some(self.time().wall_ms() + ms);
        let (key, value) = (Bytes::from(key.to_owned()), Bytes::from_static(b"v"));
        let op = Op::Put {
            key,
            value,
            expires_at_ms,
        };
        let tag = self.submit(number, op, RequestOptions::default());
        assert!(matches!(
            self.answer(tag),
            Some(Ok(Outcome::Written { .. }))
        ));
    }
}

#[test]
fn each_change_is_told_once_to_the_clients_of_all_nodes() {
    let mut trio = voting();
    trio.put(1, "quiet", "v").unwrap();
    trio.tell(2, "KEA");
    trio.put(1, "k", "v").unwrap();
    trio.put(3, "{db}k", "v").unwrap();
    let tag = trio.submit(3, update("INCR n"), RequestOptions::default());
    trio.pass_ms(50);
    assert!(matches!(trio.answer(tag), Some(Ok(_))));
    let tag = trio.submit(2, update("INCR k"), RequestOptions::default());
    trio.pass_ms(50);
    assert!(
        matches!(trio.answer(tag), Some(Ok(_))),
        "no number, so nothing has changed"
    );
    for number in 1..=3 {
        let mut heard = trio.heard(number);
        heard.sort_unstable();
        let told = [
            "__keyevent@0__:incrby n",
            "__keyevent@0__:set k",
            "__keyevent@0__:set {db}k",
            "__keyspace@0__:k set",
            "__keyspace@0__:n incrby",
            "__keyspace@0__:{db}k set",
        ];
        assert_eq!(heard, told, "node {number}");
    }
    trio.tell(1, "");
    trio.put(1, "k", "v").unwrap();
    assert!(trio.heard(2).is_empty());
}

#[test]
fn the_end_of_a_key_is_told_once_whoever_has_died() {
    let mut trio = voting();
    trio.tell(1, "Ex");
    trio.put_for_ms(1, "short", 500);
    trio.put_for_ms(2, "longer", 60_000);
    trio.put_for_ms(3, "longer", 1_000);
    trio.pass_ms(300);
    assert!(trio.heard(1).is_empty());
    trio.pass_ms(400);
    for number in 1..=3 {
        assert_eq!(trio.heard(number), ["__keyevent@0__:expired short"]);
    }
    assert_eq!(trio.stored("short"), vec![Some("(deleted)".to_owned()); 3]);
    // Whoever would be the first to notice is gone.
    let first = trio.node(1).core.ring().replicas(PartitionId(0)).to_vec();
    let key = (0..).map(|it| format!("k{it}"));
    let mut key = key.filter(|key| partition_of(key.as_bytes(), 8) == PartitionId(0));
    let key = key.next().unwrap();
    trio.put_for_ms(1, &key, 1_000);
    trio.kill(first[0].0);
    trio.pass_ms(3_000);
    let heard = trio.heard(first[1].0);
    let told = heard.iter().filter(|it| it.ends_with(&key));
    assert_eq!(told.count(), 1, "{heard:?}");
}

#[test]
fn the_expiry_of_fields_is_told_once_and_on_time() {
    let mut trio = super::pages::with_small_pages();
    trio.tell(1, "KA");
    // Garbage collection reports the first fields of a long hash, about a second later: after its
    // delay, the rest of a batch interval of 250 ms, and a quiet tick of 250 ms at most.
    for (key, count, late_ms) in [("short", 1, 0), ("long", 40, 1_400)] {
        for ttl_ms in [400, 3_000] {
            let pairs: String = (0..count).map(|it| format!(" {ttl_ms}-{it} v")).collect();
            let words = format!("HSETEX {key} PX {ttl_ms} FIELDS {count}{pairs}");
            trio.command(2, &words).unwrap();
        }
        trio.heard(1);
        for (ms, events) in [
            (250, ""),
            (350 + late_ms, "hexpired"),
            (2_600 - late_ms, "hexpired del"),
            (4_000, ""),
        ] {
            trio.pass_ms(ms);
            let events = events.split_whitespace();
            let told: Vec<_> = events
                .map(|it| format!("__keyspace@0__:{key} {it}"))
                .collect();
            assert_eq!(trio.heard(1), told, "{key} after {ms} ms more");
        }
    }
}

#[test]
fn a_read_that_meets_a_dead_key_has_it_told() {
    let mut trio = voting();
    trio.put_for_ms(1, "k", 100);
    trio.pass_ms(200);
    trio.tell(1, "Ex");
    trio.pass_ms(300);
    assert!(
        trio.heard(1).is_empty(),
        "garbage collection is not due yet"
    );
    for node in [2, 3] {
        // The key has only just expired, so the read waits for a Paxos round.
        let tag = trio.submit(node, get("k"), RequestOptions::default());
        trio.pass_ms(100);
        assert_eq!(trio.answer(tag).unwrap().map(value_of), Ok(None));
    }
    trio.pass_ms(300);
    assert_eq!(trio.heard(1), ["__keyevent@0__:expired k"]);
}

#[test]
fn garbage_collection_tells_of_a_key_that_was_written_before_events_were_on() {
    let mut trio = voting();
    trio.put_for_ms(1, "k", 100);
    trio.tell(1, "Ex");
    trio.pass_ms(3_000);
    assert_eq!(trio.heard(1), ["__keyevent@0__:expired k"]);
}

#[test]
fn a_node_that_comes_later_learns_what_is_told() {
    let mut trio = voting();
    trio.tell(1, "Ex");
    trio.tell(2, "Kg");
    trio.kill(3);
    trio.restart(3);
    assert_eq!(trio.node(3).core.events(), Events::NONE);
    trio.revive(3);
    trio.run();
    let latest = Events::parse("Kg").unwrap();
    for number in 1..=3 {
        assert_eq!(trio.node(number).core.events(), latest, "node {number}");
    }
}

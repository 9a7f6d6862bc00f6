//! Clients of a node with a memory limit, whose gauge the tests set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use mds_commands::OUT_OF_MEMORY;
use mds_node::memory::{Budget, Memory};

use super::pipelines::encode;
use super::*;

const OTHER: u64 = CONN + 1;

/// The use of 256 MiB at each pressure.
const LOW_MIB: u64 = 100;
const HIGH_MIB: u64 = 200;
const CRITICAL_MIB: u64 = 230;

struct Limited {
    client: Client,
    gauge: Arc<AtomicU64>,
}

impl Limited {
    fn with(change: impl FnOnce(&mut Budget)) -> Limited {
        Limited::around(Client::single(), change)
    }

    /// Its front-end collects the values of a read of several keys, up to 500,000 bytes.
    fn collecting(client: Client) -> Limited {
        let limit = |budget: &mut Budget| budget.collected = 500_000;
        Limited::around(client, limit)
    }

    fn around(mut client: Client, change: impl FnOnce(&mut Budget)) -> Limited {
        let gauge = Arc::new(AtomicU64::new(0));
        let mut budget = Budget::new(Some(256 << 20));
        change(&mut budget);
        client.front = client.front.with_memory(Memory::new(budget, gauge.clone()));
        Limited { client, gauge }
    }

    fn new() -> Limited {
        Limited::with(|_| ())
    }

    fn using(&mut self, mib: u64) -> &mut Client {
        self.gauge.store(mib << 20, Relaxed);
        self.client.front.shared.memory.node.measure();
        &mut self.client
    }
}

fn oom() -> String {
    format!("-{OUT_OF_MEMORY}\r\n")
}

fn set(client: &mut Client, key: &str, bytes: usize) -> String {
    let command = encode(&[b"SET", key.as_bytes(), &vec![b'v'; bytes]]);
    String::from_utf8(client.roundtrip(&command)).unwrap()
}

#[test]
fn a_command_that_does_not_fit_is_dropped_as_it_arrives_and_the_next_one_runs() {
    let value = vec![b'v'; 150_000];
    let mut input = encode(&[b"MSET", b"a", &value, b"b", &value, b"c", b""]);
    input.extend(b"EXISTS a\r\n");
    for read_bytes in [1, 7, 2_048, 65_536, input.len()] {
        let mut limited = Limited::new();
        let client = limited.using(HIGH_MIB);
        for read in input.chunks(read_bytes) {
            client.send(read);
            let conn = client
                .front
                .conns
                .get(*client.front.by_id.get(&CONN).unwrap())
                .unwrap();
            assert!(conn.held_bytes() <= 65_536);
        }
        assert_eq!(client.roundtrip(b""), (oom() + ":0\r\n").as_bytes());
    }
}

#[test]
fn a_transaction_that_does_not_fit_is_aborted() {
    let mut limited = Limited::new();
    let client = limited.using(HIGH_MIB);
    client.text("MULTI");
    assert_eq!(set(client, "a", 40_000), "+QUEUED\r\n");
    assert_eq!(set(client, "b", 40_000), oom());
    assert!(client.text("EXEC").starts_with("-EXECABORT"));
    assert_eq!(client.text("EXISTS a b"), ":0\r\n");
}

#[test]
fn many_values_are_collected_only_while_there_is_room() {
    let mut limited = Limited::collecting(Client::new());
    let client = limited.using(LOW_MIB);
    for key in ["a", "b", "c", "d", "e", "f"] {
        set(client, key, 100_000);
    }
    assert!(client.text("MGET a b c d").len() > 400_000);
    assert_eq!(client.text("MGET a b c d e f"), oom());
    assert_eq!(limited.using(HIGH_MIB).text("MGET a b c d"), oom());
    assert_eq!(limited.client.front.shared.memory.collected_bytes, 0);
}

#[test]
fn of_readers_that_do_not_fit_together_one_is_served() {
    let mut limited = Limited::collecting(Client::single());
    let client = limited.using(LOW_MIB);
    for key in ["a", "b", "c", "d"] {
        set(client, key, 100_000);
    }
    // With an R of its own, a client reads without the sequencer.
    client.send(b"MDS.CONSISTENCY R 2\r\nMGET a b c d\r\n");
    client.send_as_other("MDS.CONSISTENCY R 2\r\nMGET a b c d");
    // The first one has three of its values when those of the second arrive.
    for pick in [0, 0, 0, 1, 1, 1, 1] {
        client.answer_one(pick);
    }
    client.answer_all();
    let firsts = [CONN, OTHER].map(|conn| client.front.take_output(conn).unwrap()["+OK\r\n".len()]);
    assert_eq!(&firsts, b"*-");
}

#[test]
fn a_pipeline_advances_in_steps_that_fit_its_replies() {
    let pipeline: String = (0..500).map(|key| format!("GET {key}\r\n")).collect();
    for (mib, reply_bytes, in_flight) in [
        (LOW_MIB, 1, 500),
        (LOW_MIB, 1_000_000, 8),
        (HIGH_MIB, 1, 8),
        (CRITICAL_MIB, 1, 1),
    ] {
        let mut limited = Limited::new();
        set(&mut limited.client, "k", reply_bytes);
        limited.client.text(&["PING"; 50].join("\r\n"));
        limited.client.text("GET k");
        let client = limited.using(mib);
        client.send(pipeline.as_bytes());
        assert_eq!(client.core.waiting.len(), in_flight);
        assert_eq!(client.front.is_paused(CONN), in_flight < 500);
        assert_eq!(client.roundtrip(b""), b"$-1\r\n".repeat(500));
    }
}

#[test]
fn a_blocked_client_is_still_read_from() {
    let mut limited = Limited::new();
    let client = limited.using(CRITICAL_MIB);
    client.send(b"BLPOP q 0\r\n");
    client.answer_all();
    assert!(!client.front.is_paused(CONN));
}

#[test]
fn under_pressure_a_stalled_reader_is_closed_and_an_idle_client_is_not() {
    let mut limited = Limited::new();
    let client = limited.using(LOW_MIB);
    set(client, "k", 1_000_000);
    client.send(b"GET k\r\n");
    client.send_as_other("PING");
    client.answer_all();
    let mut closed_after = |mib, seconds: u64| {
        let client = limited.using(mib);
        client.now.mono_ns += seconds * 1_000_000_000;
        client.front.on_time(client.now, &client.core);
        [CONN, OTHER].map(|conn| client.front.must_close_now(conn))
    };
    assert_eq!(closed_after(HIGH_MIB, 1), [false, false]);
    assert_eq!(closed_after(LOW_MIB, 60), [false, false]);
    assert_eq!(closed_after(HIGH_MIB, 1), [true, false]);
    assert_eq!(closed_after(CRITICAL_MIB, 1), [true, false]);
}

#[test]
fn under_pressure_a_subscriber_that_is_behind_is_closed() {
    let mut limited = Limited::new();
    limited.client.send_as_other("SUBSCRIBE c");
    limited.client.front.set_backlog(OTHER, 100_000);
    for (mib, is_closed) in [(LOW_MIB, false), (HIGH_MIB, true)] {
        let client = limited.using(mib);
        client.text("PUBLISH c message");
        assert_eq!(client.front.must_close_now(OTHER), is_closed);
    }
}

#[test]
fn info_shows_the_limit_and_the_refusals() {
    let mut limited = Limited::new();
    let client = limited.using(CRITICAL_MIB);
    assert_eq!(set(client, "k", 2_000), oom());
    let info = client.text("INFO memory");
    assert!(info.contains("memory_max:268435456\r\n") && info.contains("memory_refusals:1\r\n"));
}

#[test]
fn cached_keys_are_invalidated_beyond_their_share() {
    let mut client = Limited::with(|budget| budget.tracking = 600).client;
    client.text("hello 3\r\nclient tracking on");
    assert_eq!(client.text("get a\r\nget b"), "_\r\n_\r\n");
    assert!(client.text("get c").contains("invalidate"));
    assert_eq!(client.front.shared.trackers.table.counts().0, 2);
}

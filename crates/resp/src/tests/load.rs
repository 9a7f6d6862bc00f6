//! More commands than a node takes at once, and reads that would hold up its data thread.

use std::cell::Cell;

use bytes::Bytes;
use mds_commands::WorkingSet;
use mds_node::api::{Load, Op};
use mds_types::database::key_in;
use mds_types::random::SplitMix64;
use mds_types::{Epoch, Record, Version};

use super::*;
use crate::jobs::long_reads::LONG_READS_MAX;

impl Client {
    fn with_window(requests: usize, bytes: usize) -> Client {
        let mut client = Client::single();
        client.core.window = Load { requests, bytes };
        client
    }

    /// Sends input on a new connection to one of the ports, and returns its id.
    pub(super) fn connect(&mut self, is_single: bool, input: &str) -> u64 {
        let conn = CONN + self.front.connection_count() as u64;
        match is_single {
            true => self.front.open_single(conn, String::new()),
            false => self.front.open(conn, String::new()),
        }
        let mut input = BytesMut::from(input);
        (self.front).on_bytes(self.now, conn, &mut input, &mut self.core);
        conn
    }

    pub(super) fn output_of(&mut self, conn: u64) -> String {
        let pieces: Vec<_> = std::iter::from_fn(|| self.front.take_output(conn)).collect();
        String::from_utf8(pieces.concat()).unwrap()
    }

    /// Stores a hash with so many fields of 100 bytes at the key `h` of database 0.
    fn store_hash(&mut self, fields: usize) {
        let mut words = vec![Bytes::from("HSET"), "h".into()];
        words.extend((0..fields).flat_map(|it| [it.to_string(), "v".repeat(100)].map(Bytes::from)));
        let mut db = WorkingSet::new(0, 1 << 24, 1);
        db.run(&words).unwrap();
        for (key, stored) in db.into_results() {
            let record = Record {
                key: key_in(0, &key),
                version: Version::default(),
                epoch: Epoch(5),
                expires_at_ms: None,
                body: stored.unwrap().body,
            };
            self.core.db.records.insert(record.key.clone(), record);
        }
    }

    /// Ends a turn, runs its tasks, and returns their number.
    fn run_tasks(&mut self) -> usize {
        let tasks = self.front.take_tasks();
        let count = tasks.len();
        for task in tasks {
            self.front
                .on_task_done(self.now, task(None), &mut self.core);
        }
        count
    }
}

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|it| line(it) + "\r\n").collect()
}

#[test]
fn pipelines_stay_within_the_window_and_keep_their_order() {
    let value = "v".repeat(1_000);
    // The last number is twice the window, in requests with such a value.
    for (requests, bytes, values_max) in [(0, 0, 1), (32, usize::MAX, 64), (999, 20_000, 40)] {
        for is_single in [true, false] {
            let mut client = Client::with_window(requests, bytes);
            let mut random = SplitMix64::new(requests as u64);
            let pipeline = |conn| {
                lines(40, |it| {
                    let (a, b) = (format!("a{conn}:{it}"), format!("b{conn}:{it}"));
                    format!("SET {a} {value}\r\nINCR n{conn}\r\nMSET {b} {value}\r\nEXISTS {a} {b}")
                })
            };
            let conns = Vec::from_iter((0..20).map(|it| client.connect(is_single, &pipeline(it))));
            assert!(conns.iter().all(|conn| client.front.is_paused(*conn)));
            while client.answer_one(random.draw() as usize) {
                let in_flight = client.core.waiting.iter().map(|(_, it)| &it.op);
                let values = in_flight.filter(|op| matches!(op, Op::Put { .. }));
                assert!(values.count() <= values_max);
                assert!(client.core.waiting.len() <= (2 * requests).max(1));
            }
            let expected = lines(40, |it| format!("+OK\r\n:{}\r\n+OK\r\n:2", it + 1));
            for conn in conns {
                assert_eq!(client.output_of(conn), expected);
            }
        }
    }
}

#[test]
fn a_late_pipeline_gets_as_much_as_an_early_one() {
    let mut client = Client::with_window(100, usize::MAX);
    let pipeline = lines(1_000, |it| format!("SET {it} v"));
    let conns = [(); 4].map(|()| client.connect(true, &pipeline));
    let mut served = [0; 4];
    for _ in 0..2 {
        (0..400).for_each(|_| assert!(client.answer_one(0)));
        served = conns.map(|conn| client.output_of(conn).lines().count());
    }
    assert_eq!(served, [100; 4]);
}

#[test]
fn a_stalled_database_holds_up_no_other_and_no_single_command() {
    let mut client = Client::with_window(170, usize::MAX);
    let pipeline = lines(500, |it| format!("SET {it} v"));
    for _ in 0..5 {
        client.connect(true, &pipeline);
    }
    client.connect(true, "GET k\r\n");
    assert!(matches!(client.core.log.last().unwrap().op, Op::Get { .. }));
    // From here on, database 0 answers nothing.
    client.core.waiting.clear();
    let other = client.connect(true, &format!("SELECT 1\r\n{pipeline}"));
    client.answer_all();
    assert_eq!(client.output_of(other), "+OK\r\n".repeat(501));
}

#[test]
fn single_commands_of_a_busy_database_do_not_starve_a_pipeline_in_another() {
    let mut client = Client::with_window(68, usize::MAX);
    for _ in 0..400 {
        client.connect(true, "SET k v\r\n");
    }
    let pipeline = lines(20, |key| format!("SET {key} v"));
    let other = client.connect(true, &format!("SELECT 1\r\n{pipeline}"));
    // The core answers in order, so a round trip lasts for all requests in flight. A database is
    // entitled to a 17th of the capacity, which is four commands in each round trip.
    let round_trip = 2 * (68 + 4);
    for _ in 0..20 / 4 * round_trip {
        assert!(client.answer_one(0));
        client.connect(true, "SET k v\r\n");
        assert!(client.core.waiting.len() < round_trip);
    }
    assert_eq!(client.output_of(other), "+OK\r\n".repeat(21));
}

#[test]
fn a_single_command_that_found_the_reserve_full_does_not_wait_for_large_values() {
    let mut client = Client::with_window(2, 16_000);
    let value = "v".repeat(20_000);
    for _ in 0..3 {
        client.connect(true, &format!("SET large {value}\r\n"));
    }
    // The first value is never answered, so the others keep waiting.
    assert_eq!(client.core.waiting.len(), 1);
    client.core.waiting.clear();
    let readers = [(); 5].map(|()| client.connect(true, "GET k\r\n"));
    assert_eq!(client.core.waiting.len(), 2);
    client.answer_all();
    for reader in readers {
        assert_eq!(client.output_of(reader), "$-1\r\n");
    }
}

#[test]
fn blocked_clients_take_no_room() {
    let mut client = Client::with_window(4, usize::MAX);
    for _ in 0..20 {
        client.connect(true, "BLPOP q 0\r\nPING\r\n");
    }
    client.answer_all();
    client.connect(true, &lines(9, |it| format!("SET {it} v")));
    assert_eq!(client.core.waiting.len(), 4);
}

#[test]
fn long_reads_take_turns_and_are_evaluated_by_workers() {
    let mut client = Client::single();
    client.store_hash(5_000);
    let expected = client.text("HGETALL h");
    client.front.on_workers(|| 0);
    let conns = [(); 3 * LONG_READS_MAX].map(|()| client.connect(true, "HGETALL h\r\n"));
    client.answer_all();
    assert!(conns.iter().all(|conn| client.output_of(*conn).is_empty()));
    // One of these is being evaluated, and the other one waits for its turn.
    let (staying, gone) = (
        &conns[1..conns.len() - 1],
        [conns[0], conns[conns.len() - 1]],
    );
    gone.into_iter().for_each(|conn| client.front.close(conn));
    while let tasks @ 1.. = client.run_tasks() {
        assert!(tasks <= LONG_READS_MAX);
        client.answer_all();
    }
    assert!(staying.iter().all(|it| client.output_of(*it) == expected));
    assert_eq!(client.front.jobs.len(), 0);
}

#[test]
fn short_reads_move_to_workers_once_a_turn_has_taken_long() {
    thread_local!(static NOW_NS: Cell<u64> = const { Cell::new(0) });
    let mut client = Client::single();
    client.store_hash(3);
    let expected = client.text("HGETALL h");
    // Each evaluation takes a millisecond.
    (client.front).on_workers(|| NOW_NS.replace(NOW_NS.get() + 1_000_000));
    let conns = [(); 25].map(|()| client.connect(true, "HGETALL h\r\n"));
    client.answer_all();
    assert_eq!(client.run_tasks(), 15);
    assert!(conns.iter().all(|it| client.output_of(*it) == expected));
    assert_eq!(client.text("HGETALL h"), expected);
}

#[test]
fn exists_and_del_read_few_large_values_at_a_time() {
    let value = Bytes::from(vec![b'v'; 1 << 20]);
    let keys: String = (0..200).map(|it| format!(" {it}")).collect();
    let mut client = Client::new();
    for name in keys.split_whitespace() {
        let record = Record {
            key: Bytes::copy_from_slice(name.as_bytes()),
            version: Version::default(),
            epoch: Epoch(5),
            expires_at_ms: None,
            body: mds_types::Body::Value(value.clone()),
        };
        client.core.db.records.insert(record.key.clone(), record);
    }
    for name in ["EXISTS", "DEL"] {
        client.send(format!("{name}{keys}\r\n").as_bytes());
        while client.answer_one(0) {
            assert!(client.core.waiting.len() <= 16);
        }
        assert_eq!(client.output(), b":200\r\n");
    }
}

#[test]
fn a_read_behind_exists_sees_the_whole_record() {
    for mut client in [Client::single(), Client::new()] {
        client.text("HSET h f v");
        assert_eq!(client.text("EXISTS h h\r\nHLEN h"), ":2\r\n:1\r\n");
    }
}

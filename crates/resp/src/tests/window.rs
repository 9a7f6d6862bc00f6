//! The measured window, publishers that wait for the links, and `PING` before a node serves.

use mds_node::WINDOW_BYTES_MIN;
use mds_node::api::RequestError;

use super::*;

const TARGET_NS: u64 = 500_000_000;
const VALUE_BYTES: usize = 30_000;

/// The values that fill the smallest window.
const VALUES_MIN: usize = WINDOW_BYTES_MIN.div_ceil(VALUE_BYTES);

fn measuring() -> Client {
    let mut client = Client::new();
    client.core.latency_target_ns = Some(TARGET_NS);
    client
}

fn sets(count: usize) -> String {
    let value = "v".repeat(VALUE_BYTES);
    let commands = (0..count).map(|number| format!("SET k{number} {value}\r\n"));
    commands.collect()
}

/// Answers one request in each interval, and returns the most that were in flight.
fn drain(client: &mut Client, interval_ns: u64) -> usize {
    let mut most = 0;
    loop {
        most = most.max(client.core.waiting.len());
        client.now.mono_ns += interval_ns;
        if !client.answer_one(0) {
            return most;
        }
    }
}

#[test]
fn a_pipeline_has_as_much_in_flight_as_is_answered_within_the_target() {
    for (interval_ms, expected) in [(25, 20..=32), (0, 150..=300)] {
        let mut client = measuring();
        let conn = client.connect(false, &sets(300));
        assert_eq!(client.core.waiting.len(), VALUES_MIN);
        let most = drain(&mut client, interval_ms * 1_000_000);
        assert!(expected.contains(&most), "{interval_ms} ms: {most}");
        assert_eq!(client.output_of(conn), "+OK\r\n".repeat(300));
    }
}

#[test]
fn clients_that_do_not_pipeline_wait_too_unless_their_commands_are_short() {
    let mut client = measuring();
    for _ in 0..100 {
        client.connect(false, &sets(1));
    }
    assert_eq!(client.core.waiting.len(), 2 * VALUES_MIN);
    client.connect(false, "SET short v\r\n");
    assert_eq!(client.core.waiting.len(), 2 * VALUES_MIN + 1);
    // A database has its own window.
    client.connect(true, &sets(100));
    assert_eq!(client.core.waiting.len(), 3 * VALUES_MIN + 1);
}

#[test]
fn publishers_wait_for_the_links_and_take_turns() {
    let mut client = measuring();
    client.core.messages_allowed = 2;
    let fast = client.connect(false, &"PUBLISH c m\r\n".repeat(5));
    let slow = client.connect(true, "PUBLISH c m\r\nPING\r\n");
    assert_eq!(client.output_of(fast), ":0\r\n".repeat(2));
    assert_eq!(client.output_of(slow), "");
    assert!(client.front.is_paused(fast));
    assert_eq!(client.text("PING"), "+PONG\r\n");
    for (conn, expected) in [
        (fast, ":0\r\n"),
        (slow, ":0\r\n+PONG\r\n"),
        (fast, ":0\r\n"),
    ] {
        client.core.messages_allowed = 1;
        client.front.start_due(client.now, &mut client.core);
        assert_eq!(client.output_of(conn), expected);
    }
    assert!(!client.front.is_paused(slow));
    client.front.close(fast);
    client.core.messages_allowed = 1;
    client.front.start_due(client.now, &mut client.core);
    assert_eq!(client.core.messages_allowed, 1);
}

#[test]
fn ping_says_loading_while_the_keys_do() {
    let mut client = Client::new();
    client.core.reason_to_wait = Some(RequestError::NotReady("joining".to_owned()));
    assert!(client.text("PING").starts_with("-LOADING "));
    client.core.reason_to_wait = None;
    assert_eq!(client.text("PING"), "+PONG\r\n");
}

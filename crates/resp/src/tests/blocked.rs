//! Clients that wait until there is something to take.

use bytes::BytesMut;
use mds_node::front::Frontend;

use super::{CONN, Client};

const OTHER: u64 = CONN + 1;

fn say(client: &mut Client, conn: u64, line: &str) -> String {
    let mut input = BytesMut::from(format!("{line}\r\n").as_bytes());
    client
        .front
        .on_bytes(client.now, conn, &mut input, &mut client.core);
    client.answer_all();
    heard(client, conn)
}

fn heard(client: &mut Client, conn: u64) -> String {
    let output = client.front.take_output(conn).unwrap_or_default();
    String::from_utf8(output.to_vec()).unwrap()
}

#[test]
fn who_waits_gets_what_another_client_brings() {
    let mut client = Client::new();
    client.front.open(OTHER, "192.0.2.2:1".to_owned());
    assert_eq!(say(&mut client, CONN, "BRPOP jobs 0"), "");
    // What it says next waits too.
    assert_eq!(say(&mut client, CONN, "PING"), "");
    assert_eq!(say(&mut client, OTHER, "LPUSH jobs a b"), ":2\r\n");
    let taken = "*2\r\n$4\r\njobs\r\n$1\r\na\r\n+PONG\r\n";
    assert_eq!(heard(&mut client, CONN), taken);
    assert_eq!(
        say(&mut client, OTHER, "LRANGE jobs 0 -1"),
        "*1\r\n$1\r\nb\r\n"
    );
}

#[test]
fn who_has_gone_takes_nothing() {
    let mut client = Client::new();
    client.front.open(OTHER, "192.0.2.2:1".to_owned());
    assert_eq!(say(&mut client, CONN, "BLPOP jobs 0"), "");
    client.front.close(CONN);
    assert_eq!(say(&mut client, OTHER, "RPUSH jobs a"), ":1\r\n");
    client.answer_all();
    assert_eq!(say(&mut client, OTHER, "LLEN jobs"), ":1\r\n");
}

/// `$` is where the stream ended when the client said so, whatever comes while it looks.
#[test]
fn who_waits_for_a_stream_misses_nothing() {
    let mut client = Client::new();
    client.front.open(OTHER, "192.0.2.2:1".to_owned());
    say(&mut client, OTHER, "XADD log 1-1 a old");
    assert_eq!(say(&mut client, CONN, "XREAD BLOCK 0 STREAMS log $"), "");
    assert_eq!(
        say(&mut client, OTHER, "XADD log 2-1 a new"),
        "$3\r\n2-1\r\n"
    );
    let entry = "*2\r\n$3\r\n2-1\r\n*2\r\n$1\r\na\r\n$3\r\nnew\r\n";
    let read = format!("*1\r\n*2\r\n$3\r\nlog\r\n*1\r\n{entry}");
    assert_eq!(heard(&mut client, CONN), read);
}

#[test]
fn who_waits_for_a_list_lets_other_types_pass() {
    let mut client = Client::new();
    client.front.open(OTHER, "192.0.2.2:1".to_owned());
    assert_eq!(say(&mut client, CONN, "BLPOP jobs 0"), "");
    assert_eq!(say(&mut client, OTHER, "SET jobs text"), "+OK\r\n");
    assert_eq!(heard(&mut client, CONN), "");
    assert_eq!(say(&mut client, OTHER, "DEL jobs"), ":1\r\n");
    assert_eq!(say(&mut client, OTHER, "RPUSH jobs a"), ":1\r\n");
    assert_eq!(heard(&mut client, CONN), "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    // Who comes later is told, and so is whoever could not put what it takes anywhere.
    assert_eq!(say(&mut client, OTHER, "SET place text"), "+OK\r\n");
    assert!(say(&mut client, CONN, "BLPOP place 0").starts_with("-WRONGTYPE"));
    assert_eq!(
        say(&mut client, CONN, "BLMOVE {place} place LEFT LEFT 0"),
        ""
    );
    assert_eq!(say(&mut client, OTHER, "RPUSH {place} a"), ":1\r\n");
    assert!(heard(&mut client, CONN).starts_with("-WRONGTYPE"));
}

/// What the shell does when a client closes its sending side.
fn hang_up(client: &mut Client) {
    client.front.on_input_end(CONN);
    client.send(b"");
    client.answer_all();
}

#[test]
fn a_client_that_hangs_up_behind_a_blocked_command_takes_nothing() {
    let cases = [
        ("BLPOP {q} 0", "RPUSH {q} a", "LLEN {q}"),
        ("BLMOVE {q} {q}2 LEFT LEFT 0", "RPUSH {q} a", "LLEN {q}"),
        ("BZMPOP 0 1 {q} MIN", "ZADD {q} 1 a", "ZCARD {q}"),
    ];
    for (blocking, push, length) in cases {
        for more in ["QUIT", "SET x 1", "BLPOP other 0", "PING", "GET"] {
            for mut client in [Client::new(), Client::single()] {
                match client.text("SELECT 1").starts_with('+') {
                    true => client.front.open_single(OTHER, String::new()),
                    false => client.front.open(OTHER, String::new()),
                }
                say(&mut client, OTHER, "SELECT 1");
                assert_eq!(client.text(&format!("{blocking}\r\n{more}")), "");
                assert!(client.front.watches_input_end(CONN), "{more}");
                hang_up(&mut client);
                assert!(client.front.wants_close(CONN) && client.core.awaits.is_empty());
                say(&mut client, OTHER, push);
                assert_eq!(say(&mut client, OTHER, length), ":1\r\n", "{more}");
                assert_eq!(say(&mut client, OTHER, "EXISTS x"), ":0\r\n");
                assert_eq!((client.output(), client.front.in_flight()), (vec![], 0));
            }
        }
    }
}

#[test]
fn a_half_closed_client_is_answered_up_to_the_first_command_that_waits() {
    for (rest, replies) in [("BLPOP q 0\r\nPING\r\n", ""), ("PING\r\nPIN", "+PONG\r\n")] {
        for mut client in [Client::new(), Client::single()] {
            client.send(format!("RPUSH q a\r\nBLPOP q 0\r\n{rest}").as_bytes());
            client.front.on_input_end(CONN);
            assert!(!client.front.wants_close(CONN));
            hang_up(&mut client);
            let expected = format!(":1\r\n*2\r\n$1\r\nq\r\n$1\r\na\r\n{replies}");
            assert_eq!(client.output(), expected.as_bytes());
            assert!(client.front.wants_close(CONN) && client.core.awaits.is_empty());
        }
    }
}

#[test]
fn a_client_that_hangs_up_during_a_pause_takes_nothing() {
    let mut client = Client::single();
    client.front.open_single(OTHER, String::new());
    say(&mut client, OTHER, "RPUSH jobs a");
    say(&mut client, OTHER, "CLIENT PAUSE 60000 WRITE");
    assert_eq!(client.text("BLPOP jobs 0"), "");
    assert!(client.front.watches_input_end(CONN));
    hang_up(&mut client);
    assert!(client.front.wants_close(CONN));
    say(&mut client, OTHER, "CLIENT UNPAUSE");
    assert_eq!(say(&mut client, OTHER, "LLEN jobs"), ":1\r\n");
}

#[test]
fn the_wait_of_a_client_that_is_unblocked_or_closed_is_cancelled() {
    for is_closed in [false, true] {
        let mut client = Client::single();
        client.front.open_single(OTHER, String::new());
        assert_eq!(client.text("BLPOP jobs 0"), "");
        assert_eq!(client.core.awaits.len(), 1);
        if is_closed {
            client.front.close(CONN);
        }
        say(&mut client, OTHER, &format!("CLIENT UNBLOCK {CONN}"));
        assert!(client.core.awaits.is_empty());
    }
}

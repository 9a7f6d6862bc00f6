//! A stopping node answers every command that it has started.

use mds_node::front::Dismissal;

use super::*;

/// Returns whether the connection is to be closed.
fn dismiss(client: &mut Client, dismissal: Dismissal) -> bool {
    client.front.dismiss(CONN, dismissal);
    client.front.wants_close(CONN)
}

fn on_new_connection(client: &mut Client, line: &str) -> String {
    client.front.close(CONN);
    client.front.open_single(CONN, String::new());
    client.text(line)
}

#[test]
fn an_open_transaction_may_end() {
    for dismissal in [Dismissal::Idle, Dismissal::OutsideTransaction] {
        let mut client = Client::single();
        for line in ["watch k", "get k", "multi", "incr k"] {
            client.text(line);
            assert!(!dismiss(&mut client, dismissal), "{line}");
        }
        assert_eq!(client.text("exec"), "*1\r\n:1\r\n");
        assert!(dismiss(&mut client, dismissal));
    }
}

#[test]
fn the_last_stage_discards_a_transaction_unless_its_exec_has_begun() {
    let mut client = Client::single();
    client.text("multi\r\nincr k");
    assert!(dismiss(&mut client, Dismissal::All));
    assert_eq!(client.text("exec"), "");

    on_new_connection(&mut client, "multi\r\nincr k\r\nclient setname a");
    client.send(b"exec\r\n");
    assert!(!dismiss(&mut client, Dismissal::All));
    client.answer_all();
    assert_eq!(client.output(), b"*2\r\n:1\r\n+OK\r\n");
    assert!(dismiss(&mut client, Dismissal::All));
}

#[test]
fn exactly_the_applied_commands_of_an_endless_pipeline_are_answered() {
    let mut client = Client::single();
    client.send(&b"incr k\r\n".repeat(2_000));
    assert!(!dismiss(&mut client, Dismissal::OutsideTransaction));
    let answered = client.text("incr k").lines().count();
    assert!((1..2_000).contains(&answered) && client.front.wants_close(CONN));
    let applied = on_new_connection(&mut client, "incrby k 0");
    assert_eq!(applied, format!(":{answered}\r\n"));
}

#[test]
fn a_blocked_client_leaves_without_an_element() {
    let mut client = Client::single();
    client.send(b"blpop jobs 0\r\n");
    assert!(client.answer_one(0));
    assert!(!dismiss(&mut client, Dismissal::Idle));
    assert!(dismiss(&mut client, Dismissal::OutsideTransaction));
    client.send_as_other("rpush jobs a");
    client.answer_all();
    assert_eq!(on_new_connection(&mut client, "llen jobs"), ":1\r\n");
}

#[test]
fn the_client_of_shutdown_stays_connected_and_does_not_delay_the_stop() {
    let mut client = Client::single();
    assert!(!client.front.has_had_last_reply(CONN));
    assert_eq!(client.text("shutdown"), "");
    assert!(!dismiss(&mut client, Dismissal::All) && client.front.has_had_last_reply(CONN));
}

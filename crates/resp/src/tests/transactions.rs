//! Transactions in pipelines, and what they hold beside commands on keys.

use mds_node::api::RequestError;

use super::*;

/// The replies to a pipeline of commands parted by `;`, on one line, without `QUEUED`.
fn heard(client: &mut Client, commands: &str) -> String {
    client.pipeline(commands).replace(" +QUEUED", "")
}

#[test]
fn what_is_read_behind_a_watch_is_no_older_than_what_is_watched() {
    for watch in ["watch k", "watch k l"] {
        let mut client = Client::single();
        client.text("set k 1");
        client.send(format!("{watch}\r\nget k\r\n").as_bytes());
        // The last request is the fastest, and another client's write comes next.
        client.answer_one(client.front.in_flight() - 1);
        client.send_as_other("set k 7");
        client.answer_one(client.front.in_flight() - 1);
        let said = heard(&mut client, "multi;set k 2;exec");
        assert!(said.contains("$1 7") || said.ends_with("*-1"), "{said}");
    }
}

#[test]
fn nothing_is_done_behind_a_watch_that_has_failed() {
    for watch in ["watch k", "watch k l"] {
        let mut client = Client::single();
        client
            .core
            .failures
            .push_back(RequestError::Overloaded("x"));
        let said = heard(&mut client, &format!("{watch};multi;incr k;exec"));
        assert_eq!(said, "-BUSY overloaded: x +OK *-1");
    }
}

#[test]
fn a_watch_ends_although_it_was_in_flight() {
    let said = heard(
        &mut Client::single(),
        "watch k;unwatch;set k 1;multi;incr k;exec",
    );
    assert_eq!(said, "+OK +OK +OK +OK *1 :2");
}

#[test]
fn a_key_that_came_and_went_was_changed() {
    let mut client = Client::single();
    for (between, executed) in [
        ("set k 1;del k", "*-1"),
        ("get k", "*1 :1"),
        ("set k 1;del k", "*-1"),
    ] {
        let said = heard(&mut client, &format!("watch k;{between};multi;incr n;exec"));
        assert!(said.ends_with(executed), "{between}: {said}");
    }
}

#[test]
fn commands_without_a_vote_have_their_places_among_the_replies() {
    for (commands, replies) in [
        (
            "multi;client setname a;incr k;unwatch;incr k;dbsize;exec;client getname",
            "+OK *5 +OK :1 +OK :2 :1 $1 a",
        ),
        (
            "multi;select 2;incr k;select 1;exec;get k;select 2;get k",
            "+OK *3 +OK :1 +OK $-1 +OK $1 1",
        ),
        (
            "multi;evalsha 00 0;incr k;exec",
            "+OK *2 -NOSCRIPT No matching script. Please use EVAL. :1",
        ),
        (
            "multi;fcall none 0;incr k;exec",
            "+OK *2 -ERR Function not found :1",
        ),
        (
            "watch k;incr k;multi;client setname a;exec;client getname",
            "+OK :1 +OK *-1 $-1",
        ),
        (
            "client reply off;multi;incr k;dbsize;exec;client reply on",
            "+OK",
        ),
    ] {
        assert_eq!(heard(&mut Client::single(), commands), replies);
    }
}

#[test]
fn what_would_not_be_one_step_discards_the_transaction() {
    for (commands, why) in [
        ("incr k;select 1;incr k", "one database only"),
        ("randomkey;incr k", "a write cannot follow RANDOMKEY"),
        ("keys *;select 1;incr k", "a write cannot follow KEYS"),
        ("randomkey;flushdb;get k", "cannot follow FLUSHDB"),
        ("incr k;save", "'save' not allowed"),
    ] {
        let said = heard(
            &mut Client::single(),
            &format!("multi;{commands};exec;exists k"),
        );
        assert!(
            said.contains(why) && said.ends_with("previous errors. :0"),
            "{said}"
        );
    }
}

#[test]
fn functions_run_in_their_turn() {
    let mut client = Client::single();
    let twice = "function(keys) return 2 * redis.call('incr', keys[1]) end";
    client.text(&format!(
        r##"function load "#!lua name=l\nredis.register_function('f', {twice})""##
    ));
    assert_eq!(
        heard(&mut client, "multi;incr k;fcall f 1 k;incr k;exec"),
        "+OK *3 :1 :4 :3"
    );
}

#[test]
fn commands_that_are_too_much_together_are_done_in_parts() {
    let mut client = Client::new();
    let refusal = RequestError::BadRequest("too long".to_owned());
    client.core.failures.push_back(refusal);
    assert_eq!(
        client.pipeline("rpush l a;rpush l b;lpop l 1;llen l"),
        ":1 :2 *1 $1 a :1"
    );
}

#[test]
fn the_text_of_a_script_counts_once_and_a_database_takes_longer_transactions() {
    let text = "-- a long script\n".repeat(7_000) + "return redis.call('incr', KEYS[1])";
    let load = format!(
        "*3\r\n$6\r\nscript\r\n$4\r\nload\r\n${}\r\n{text}\r\n",
        text.len()
    );
    let call = format!("evalsha {} 1 k", mds_exec::sha1_hex(text.as_bytes()));
    for (mut client, command, count, end) in [
        (Client::new(), &call[..], 200, "$3 200"),
        (Client::single(), "incr k", 10_001, "$5 10001"),
        (Client::new(), "incr k", 10_001, "errors. $-1"),
    ] {
        client.roundtrip(load.as_bytes());
        client.pipeline("multi");
        (0..count).for_each(|_| drop(client.pipeline(command)));
        assert!(client.pipeline("exec;get k").ends_with(end), "{end}");
    }
}

#[test]
fn a_limit_aborts_the_whole_transaction() {
    let long = "x".repeat(mds_exec::SCRIPT_BYTES_MAX + 1);
    for (command, error) in [
        (vec!["eval", &long, "0"], "-EXECABORT"),
        (vec!["script", "load", &long], "-EXECABORT"),
        (vec!["setrange", "l", "20000000", "x"], "command 2 exceeds"),
    ] {
        let mut client = Client::single();
        client.pipeline("multi;incr k");
        let words = command
            .iter()
            .map(|it| format!("${}\r\n{it}\r\n", it.len()));
        client.send(format!("*{}\r\n{}", command.len(), String::from_iter(words)).as_bytes());
        let said = heard(&mut client, "incr k;exec;exists k");
        assert!(said.contains(error) && said.ends_with(":0"), "{said}");
    }
}

#[test]
fn a_transaction_can_flush_and_then_write() {
    for (commands, expected) in [
        (
            "get old;flushdb;ping;incr old",
            "*4 $1 5 +OK +PONG :1 :1 :1",
        ),
        (
            "incr a;flushall async;incr b;dbsize",
            "*4 :1 +OK :1 :1 :1 :0",
        ),
        (
            "select 1;flushdb;select 0;incr old",
            "*4 +OK +OK +OK :6 :1 :0",
        ),
        ("flushdb;select 1;incr a", "*3 +OK +OK :1 :0 :2"),
        ("flushdb;incr a;dbsize;flushdb", "*4 +OK :1 :1 +OK :0 :1"),
        ("flushdb wrong;incr old", "*2 -ERR syntax error :6 :1 :1"),
    ] {
        let mut client = Client::single();
        client.pipeline("select 1;set old 5;select 0;set old 5");
        client.pipeline(&format!("multi;{commands}"));
        let replies = client.pipeline("exec");
        let sizes = client
            .pipeline("select 0;dbsize;select 1;dbsize")
            .replace("+OK ", "");
        assert_eq!(format!("{replies} {sizes}"), expected, "{commands}");
    }
    let mut client = Client::new();
    assert!(
        client
            .pipeline("multi;flushdb;incr k")
            .contains("cannot follow FLUSHDB")
    );
}

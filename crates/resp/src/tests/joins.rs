//! The commands of a pipeline in a database share a request, and additions to one key a program.

use mds_commands::Reply;
use mds_node::api::{Outcome, RequestError};
use mds_node::front::Frontend;
use mds_types::Version;
use mds_types::random::SplitMix64;

use super::Client;

#[test]
fn additions_share_programs() {
    let counts = Vec::from_iter((1..=65).map(|count| format!(":{count}")));
    let mut client = Client::single();
    assert_eq!(
        client.pipeline(&["rpush l x"; 65].join(";")),
        counts.join(" ")
    );
    assert_eq!(client.votes(), 3);
}

#[test]
fn a_refused_request_fails_only_the_commands_on_its_key() {
    let mut client = Client::single();
    client
        .core
        .failures
        .push_back(RequestError::Overloaded("x"));
    assert_eq!(
        client.pipeline("incr a;incr a;incr b;get a"),
        "-BUSY overloaded: x -BUSY overloaded: x :1 $-1"
    );
}

#[test]
fn a_pipeline_gets_the_replies_of_its_commands_one_by_one() {
    const COMMANDS: [&str; 12] = [
        "incr a",
        "incrby a 5",
        "incrby a x",
        "rpush a 1",
        "hincrby a f 1",
        "incr b",
        "set a 7",
        "get a",
        "del a",
        "select 0",
        "select 1",
        "wait 1 0",
    ];
    let mut random = SplitMix64::new(1);
    let commands = Vec::from_iter((0..600).map(|_| COMMANDS[random.below(12) as usize]));
    let mut patient = Client::single();
    let expected = Vec::from_iter(commands.iter().map(|command| patient.pipeline(command)));
    let mut client = Client::single();
    assert_eq!(client.pipeline(&commands.join(";")), expected.join(" "));
    assert!(client.votes() < patient.votes());
}

#[test]
fn a_request_ends_before_a_long_command_or_one_that_may_change_its_options() {
    let long = format!("set c {}", "x".repeat(5_000));
    for (between, requests) in [("set c 1", 1), ("select 0", 2), (&long, 2)] {
        let mut client = Client::single();
        let replies = client.pipeline(&format!("set a 1;incr b;{between};incr a;strlen b"));
        assert_eq!(replies, "+OK :1 +OK :2 :1");
        assert_eq!(client.core.pipelines.len(), requests);
        assert_eq!(client.front.in_flight(), 0);
    }
}

#[test]
fn parts_of_a_request_may_be_answered_in_any_order() {
    let mut client = Client::single();
    client.send(b"incr a\r\nincr b\r\nincr c\r\nincr d\r\nincr e\r\n");
    let (tag, _) = client.core.waiting.drain(..).next().unwrap();
    let result_of = |index: usize| {
        Ok(Outcome::Updated {
            reply: Reply::length(index),
            version: Version::default(),
        })
    };
    for indexes in [2..4, 4..5, 0..2] {
        assert_eq!(client.front.in_flight(), 1);
        let part = Outcome::Pipeline {
            first: indexes.start,
            results: indexes.map(result_of).collect(),
        };
        client
            .front
            .on_done(client.now, tag, Ok(part), &mut client.core);
    }
    assert_eq!(client.front.in_flight(), 0);
    assert_eq!(client.pipeline("ping"), ":0 :1 :2 :3 :4 +PONG");
}

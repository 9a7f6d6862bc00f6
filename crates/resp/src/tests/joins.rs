//! Additions to one key of a database share a request.

use mds_node::api::RequestError;
use mds_types::FeatureLevel;
use mds_types::random::SplitMix64;

use super::Client;

#[test]
fn additions_share_requests_once_all_nodes_run_them_independently() {
    let counts = Vec::from_iter((1..=65).map(|count| format!(":{count}")));
    for (level, requests) in [(FeatureLevel(13), 65), (FeatureLevel::JOINED_WRITES, 3)] {
        let mut client = Client::single();
        std::sync::Arc::make_mut(&mut client.core.view).level = level;
        assert_eq!(
            client.pipeline(&["rpush l x"; 65].join(";")),
            counts.join(" ")
        );
        assert_eq!(client.votes(), requests);
    }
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

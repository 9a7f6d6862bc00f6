//! Planted bugs that only clients of this front-end can see.

use mds_mutations::{Mutation, assert_noticed};

use super::*;

#[test]
fn transactions_scripts_and_databases_keep_apart_what_they_must() {
    for (bug, commands, last) in [
        (
            Mutation::WatchSeesNoVersion,
            "set k 1;watch k;set k 1;multi;incr k;exec",
            "*-1",
        ),
        (
            Mutation::FailedScriptKept,
            r#"eval "redis.call('incr', 'k') error()" 0;exists k"#,
            ":0",
        ),
        (Mutation::DatabasesMixed, "set k 1;select 1;exists k", ":0"),
    ] {
        assert_noticed(bug, || {
            let said = Client::single().text(&commands.replace(';', "\r\n"));
            usize::from(said.lines().last() != Some(last))
        });
    }
}

#[test]
fn no_write_comes_between_the_keys_of_a_read() {
    assert_noticed(Mutation::LooksOnce, || {
        let mut client = Client::single();
        // With an R of its own, a client reads without the sequencer.
        client.text("mds.consistency r 2");
        client.text("mset a old b old");
        client.send(b"mget a b\r\n");
        client.answer_one(0);
        client.send_as_other("mset a new b new");
        client.answer_one(1);
        let said = client.text("ping");
        usize::from(said.contains("old") && said.contains("new"))
    });
}

#[test]
fn who_has_waited_is_served_once() {
    assert_noticed(Mutation::ServedTwice, || {
        let mut client = Client::single();
        client.text("blpop jobs 0");
        client.send_as_other("rpush jobs a b");
        usize::from(client.text("llen jobs").lines().last() != Some(":1"))
    });
}

#[test]
fn a_read_does_not_pass_an_earlier_write_of_another_key() {
    assert_noticed(Mutation::PipelineOrderedByKey, || {
        let mut client = Client::single();
        client.send(b"set a 1\r\nget b\r\n");
        client.answer_one(1);
        // Another client finds that a is absent, and then writes b.
        let is_a_absent = client.core.db.records.is_empty();
        client.send_as_other("set b 1");
        client.answer_one(1);
        client.answer_all();
        usize::from(is_a_absent && client.output().ends_with(b"$-1\r\n"))
    });
}

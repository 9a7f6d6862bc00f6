//! Planted bugs that take a certain order of messages, which hardly any run of the simulator has.

use mds_commands::{Reply, Sweep, TreeName};
use mds_exec::Maintenance;
use mds_mutations::{Mutation, assert_noticed};
use mds_protocol::quorum::ReadQuorum;
use mds_storage::store::Purpose;
use mds_types::{Body, Hlc, Record};

use super::collections::{counted_on_old_pages, fill, knowing_all};
use super::paxos::{KEYS, STEPS_MAX, cut_short, read, replicas, transaction, update, voting};
use super::provisional::orphaned;
use super::scripts::eval;
use super::*;
use crate::paxos::Caller;
use crate::store_io::StoreQueue;

#[test]
fn half_of_what_an_undecided_vote_has_stored_does_not_spread() {
    assert_noticed(Mutation::SideSpreadsTied, || {
        let is_torn = |steps: &usize| {
            let (mut trio, [_, _, third]) = cut_short(*steps);
            read(&mut trio, third, KEYS[0]);
            let held = KEYS.map(|key| trio.stored(key)[third as usize - 1].clone());
            held[0] != held[1]
        };
        (0..STEPS_MAX).filter(is_torn).count()
    });
}

#[test]
fn what_a_command_would_have_come_to_is_no_answer() {
    assert_noticed(Mutation::DraftBelieved, || {
        let [heard, next] = orphaned(STEPS_MAX, true);
        usize::from(heard.is_ok() && heard == next)
    });
}

#[test]
fn what_a_vote_has_only_read_is_read_by_all_after_it() {
    assert_noticed(Mutation::OnlyWrittenStored, || {
        let is_taken_back = |steps: &usize| {
            let (mut trio, [first, second, third]) = cut_short(*steps);
            let look = transaction(&KEYS, "INCR {t}a;GET {t}b");
            let Ok(Reply::Array(replies)) = trio.ask_for(third, look) else {
                panic!("no answer after {steps} steps");
            };
            // The first one is back, without what its store had not got to.
            trio.node(first).queue = StoreQueue::default();
            trio.node(first).is_store_slow = false;
            trio.frozen.clear();
            trio.restart(first);
            trio.renew_view(first);
            trio.revive(first);
            trio.kill(second);
            trio.frozen.insert(id(second));
            let now = read(&mut trio, third, KEYS[1]).map(|value| Reply::Bulk(value.into()));
            now.as_ref() != replies.get(1)
        };
        (0..STEPS_MAX).filter(is_taken_back).count()
    });
}

/// Has one node's store take a value that no other hears of, as a coordinator that died left it.
fn store_alone(
    trio: &mut Trio,
    number: u64,
    key: &'static str,
    value: &'static str,
    after_us: u64,
) {
    let record = Record {
        key: key.into(),
        version: Version {
            hlc: Hlc::from_physical_us(trio.now.wall_us + after_us),
            node: id(number),
        },
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value(Bytes::from_static(value.as_bytes())),
    };
    let merges = [(Purpose::Write, record)];
    trio.node(number).io.store().merge_for(&merges).unwrap();
}

#[test]
fn a_write_is_read_although_the_old_value_has_a_later_timestamp() {
    assert_noticed(Mutation::NewerCounts, || {
        let mut trio = voting();
        let [first, second, third] = replicas(&mut trio, "k");
        store_alone(&mut trio, second, "k", "old", 50_000);
        store_alone(&mut trio, third, "k", "old", 50_000);
        let tag = trio.submit(first, put("k", "new"), RequestOptions::default());
        trio.wait_for(tag, "SET").unwrap();
        usize::from(read(&mut trio, second, "k").as_deref() != Some("new"))
    });
}

#[test]
fn a_command_that_changes_nothing_leaves_what_it_has_seen_on_a_majority() {
    assert_noticed(Mutation::UnmetNotStored, || {
        let mut trio = voting();
        let [first, second, third] = replicas(&mut trio, "k");
        store_alone(&mut trio, first, "k", "new", 10);
        trio.kill(third);
        trio.frozen.insert(id(third));
        assert_eq!(trio.command(first, "SETNX k other"), Ok(Reply::Integer(0)));
        usize::from(trio.stored("k")[second as usize - 1].is_none())
    });
}

#[test]
fn a_reader_hears_what_a_majority_has() {
    assert_noticed(Mutation::NewerCountsForRead, || {
        let is_alone = |&(steps, is_swapped): &(usize, bool)| {
            let mut trio = voting();
            trio.put(1, "k", "before").unwrap();
            trio.pass_ms(50);
            let [first, mut second, mut third] = replicas(&mut trio, "k");
            // The read may ask either of them.
            if is_swapped {
                std::mem::swap(&mut second, &mut third);
            }
            store_alone(&mut trio, first, "k", "one", 10);
            store_alone(&mut trio, third, "k", "other", 20);
            let tag = trio.submit(first, get("k"), RequestOptions::default());
            for _ in 0..steps {
                trio.step();
            }
            trio.frozen.insert(id(second));
            let told = value_of(trio.wait_for(tag, "k").unwrap());
            let held = trio.stored("k");
            held.iter().filter(|held| **held == told).count() < 2
        };
        (0..STEPS_MAX)
            .flat_map(|steps| [(steps, false), (steps, true)])
            .filter(is_alone)
            .count()
    });
}

#[test]
fn clocks_that_went_back_while_all_were_down_stamp_later_than_before() {
    assert_noticed(Mutation::ClockMarkForgotten, || {
        let mut trio = Trio::without_paxos();
        let before = trio.put(1, "k", "before").unwrap();
        for number in 1..=3 {
            trio.kill(number);
            trio.ahead_us.insert(id(number), -1_500_000);
        }
        (1..=3).for_each(|number| trio.restart(number));
        trio.revive(1);
        trio.pass_ms(1_100);
        let after = trio.put(1, "k", "after");
        usize::from(after.is_err() || after.is_ok_and(|after| after < before))
    });
}

#[test]
fn a_clock_that_is_behind_all_others_acknowledges_nothing_that_is_lost() {
    assert_noticed(Mutation::WrongClockBelieved, || {
        let mut trio = Trio::without_paxos();
        trio.put(1, "k", "old").unwrap();
        trio.kill(3);
        trio.now.mono_ns += 60_000_000_000;
        trio.now.wall_us += 60_000_000;
        trio.pass_ms(100);
        trio.put(1, "k", "before").unwrap();
        trio.ahead_us.insert(id(3), -30_000_000);
        trio.revive(3);
        // Nobody has told it the time yet.
        let tag = trio.submit(3, put("k", "after"), RequestOptions::default());
        let is_done = trio.wait_for(tag, "k").is_ok();
        usize::from(is_done && read(&mut trio, 1, "k").as_deref() != Some("after"))
    });
}

#[test]
fn the_last_element_of_a_list_is_taken_once() {
    assert_noticed(Mutation::EmptiedStays, || {
        let mut trio = voting();
        trio.ask_for(1, update("RPUSH k element")).unwrap();
        let mut taken = [1, 2].map(|number| trio.ask_for(number, update("LPOP k")).unwrap());
        taken.sort_by_key(|reply| *reply == Reply::Nil);
        assert_ne!(taken[0], Reply::Nil);
        usize::from(taken[1] != Reply::Nil)
    });
}

#[test]
fn replicas_that_have_settled_a_deletion_are_believed() {
    assert_noticed(Mutation::DismissesNothing, || {
        let left = Record {
            key: Bytes::from_static(b"k"),
            version: Version::default(),
            epoch: Epoch(1),
            expires_at_ms: None,
            body: Body::Value(Bytes::from_static(b"deleted")),
        };
        let mut quorum = ReadQuorum::new(2, 3);
        quorum.answer_settled(0, Some(left), Epoch(0));
        // They have collected the tombstone.
        quorum.answer_settled(1, None, Epoch(2));
        quorum.answer_settled(2, None, Epoch(2));
        usize::from(quorum.newest().is_some())
    });
}

#[test]
fn what_a_node_knows_of_a_collection_may_be_old() {
    assert_noticed(Mutation::PageBelieved, || {
        usize::from(counted_on_old_pages() != Ok(Reply::Integer(8)))
    });
}

#[test]
fn a_key_that_a_trial_run_took_for_absent_may_be_there() {
    assert_noticed(Mutation::TrialBelieved, || {
        let mut trio = voting();
        trio.put(1, "{t}found", "7").unwrap();
        let count = eval("return redis.call('incr', '{t}found')", &KEYS);
        usize::from(trio.ask_for(1, count) != Ok(Reply::Integer(8)))
    });
}

#[test]
fn nobody_hears_of_what_is_not_stored_yet() {
    assert_noticed(Mutation::PublishedBeforeStored, || {
        let mut trio = voting();
        let tell = "redis.call('set', KEYS[1], 1) redis.call('publish', 'news', 1)";
        let [first, ..] = replicas(&mut trio, "k");
        trio.submit(first, eval(tell, &["k"]), RequestOptions::default());
        // Its client is answered in the turn in which the result is known to be stored.
        let mut is_answered = false;
        while trio.heard.values().all(Vec::is_empty) {
            is_answered |= !trio.step_for_us(200).is_empty();
        }
        usize::from(!is_answered)
    });
}

/// The sweeper's own replica may have missed that a collection has the tree.
#[test]
fn pages_that_only_seemed_to_be_dead_stay() {
    assert_noticed(Mutation::LivingTreeSwept, || {
        let mut trio = knowing_all();
        let [first, ..] = replicas(&mut trio, "h");
        fill(&mut trio, first, 7);
        let (now, node) = (trio.time(), trio.node(first));
        let records = node
            .io
            .store()
            .reader()
            .scan(node.core.partition_of(b"h"), None, 1_000);
        let keys: Vec<Bytes> = records.unwrap().into_iter().map(|one| one.key).collect();
        let sweep = Sweep {
            tree: TreeName::of_page(&keys[0]).unwrap().0,
            owner: Some("h".into()),
            pages: keys[..keys.len() - 1].to_vec(),
        };
        let (task, deadline_ns) = (Maintenance::Sweep(sweep), now.mono_ns + 1_000_000_000);
        node.core.with_proposer(now, |proposer, cx| {
            proposer.submit(cx, Caller::Gc(0), keys, task, deadline_ns)
        });
        usize::from(trio.command(first, "HINCRBY h field-9 1") != Ok(Reply::Integer(8)))
    });
}

/// One replica has the result of a vote on both keys, another one something newer at one of them.
#[test]
fn what_one_replica_has_of_an_undecided_vote_counts_for_all_keys_or_none() {
    assert_noticed(Mutation::UnchosenRecordSkipped, || {
        let is_torn = |steps: &usize| {
            let mut trio = voting();
            trio.ask_for(1, transaction(&KEYS, "SET {t}a 1;SET {t}b 1"))
                .unwrap();
            let [first, second, third] = replicas(&mut trio, KEYS[0]);
            trio.lost.insert((id(first), id(third)));
            trio.submit(
                first,
                transaction(&KEYS, "INCR {t}a;INCR {t}b"),
                RequestOptions::default(),
            );
            for _ in 0..*steps {
                trio.step();
            }
            trio.kill(first);
            trio.run();
            trio.restart(first);
            trio.renew_view(first);
            trio.pass_ms(100);
            store_alone(&mut trio, third, KEYS[0], "9", 0);
            trio.lost.clear();
            trio.revive(first);
            let both = trio.ask_for(second, transaction(&KEYS, "GET {t}a;GET {t}b"));
            both.unwrap() == Reply::Array(vec![Reply::text("2"), Reply::text("1")])
        };
        (0..STEPS_MAX).filter(is_torn).count()
    });
}

#[test]
fn a_collection_is_stored_with_its_pages() {
    assert_noticed(Mutation::PagesLeftOut, || {
        let mut trio = knowing_all();
        fill(&mut trio, 1, 7);
        usize::from(trio.command(2, "HINCRBY h field-9 1") != Ok(Reply::Integer(8)))
    });
}

#[test]
fn a_replica_confirms_only_the_record_that_it_has() {
    assert_noticed(Mutation::AnyRecordConfirmed, || {
        let mut trio = super::batched::with_stale_first_node("old", "new");
        usize::from(trio.get(1, "k") != Ok(Some("new".to_owned())))
    });
}

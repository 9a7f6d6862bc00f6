//! Commands that read before they write, through three cores.

use mds_commands::Reply;
use mds_exec::{Program, Transaction};
use mds_storage::store::{PartitionState, Prepare};
use mds_types::random::SplitMix64;
use mds_types::sweep;
use mds_types::{Body, Collection, Record};

use super::*;
use crate::store_io::LedgerOrder;

/// Two keys of one slot.
pub(super) const KEYS: [&str; 2] = ["{t}a", "{t}b"];

/// A vote takes fewer messages in a row than this.
pub(crate) const STEPS_MAX: usize = 12;

/// Makes a counter of 0 that all nodes know to be shared, so that none proposes for it unasked.
pub(super) fn use_from_all_nodes(trio: &mut Trio, key: &str) {
    for node in [1, 2, 3, 1, 2, 3] {
        trio.command(node, &format!("INCRBY {key} 0")).unwrap();
    }
}

/// Three nodes that have had their first ticks.
pub(crate) fn voting() -> Trio {
    let mut trio = Trio::new();
    trio.pass_ms(200);
    trio
}

pub(crate) fn update(words: &str) -> Op {
    let words = words.split(' ').map(|word| Bytes::from(word.to_owned()));
    let words: Vec<Bytes> = words.collect();
    Op::Update {
        keys: vec![words[1].clone()],
        program: Program::builtin(words),
    }
}

/// Commands with `;` between them, as one, on these keys.
pub(super) fn transaction(keys: &[&str], commands: &str) -> Op {
    let word = |word: &str| Bytes::from(word.to_owned());
    let commands = commands.split(';');
    let commands = commands.map(|command| Program::builtin(command.split(' ').map(word)));
    Op::Update {
        keys: keys.iter().map(|key| word(key)).collect(),
        program: Transaction::new(commands.collect(), Vec::new()).into(),
    }
}

pub(super) fn reply_of(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Updated { reply, .. } => reply,
        other => panic!("{other:?}"),
    }
}

impl Trio {
    /// Has a command carried out; what its client hears.
    pub(crate) fn command(&mut self, number: u64, words: &str) -> Result<Reply, RequestError> {
        self.ask_for(number, update(words))
    }

    pub(crate) fn ask_for(&mut self, number: u64, op: Op) -> Result<Reply, RequestError> {
        let words = format!("{op:?}");
        let tag = self.submit(number, op, RequestOptions::default());
        self.wait_for(tag, &words).map(reply_of)
    }

    pub(super) fn wait_for(&mut self, tag: u64, what: &str) -> Result<Outcome, RequestError> {
        for _ in 0..500 {
            if let Some(result) = self.answer(tag) {
                return result;
            }
            self.pass_ms(10);
        }
        panic!("{what}: no answer");
    }
}

fn bulk(text: &'static str) -> Reply {
    Reply::Bulk(Bytes::from_static(text.as_bytes()))
}

#[test]
fn a_proposer_that_learns_of_an_epoch_late_fails_no_command() {
    let enter_epoch_3 = |trio: &mut Trio, number| {
        let core = &mut trio.node(number).core;
        let mut view = (*core.view).clone();
        view.epoch = Epoch(3);
        core.on_view(Arc::new(view));
    };
    let mut trio = voting();
    enter_epoch_3(&mut trio, 2);
    enter_epoch_3(&mut trio, 3);
    trio.run();
    // Node 1 is the proposer of some of these keys.
    let tags = Vec::from_iter((0..12).map(|key| {
        let op = update(&format!("INCR k{key}"));
        trio.submit(1, op, RequestOptions::default())
    }));
    trio.pass_ms(20);
    enter_epoch_3(&mut trio, 1);
    for tag in tags {
        let reply = trio.wait_for(tag, "INCR").map(reply_of);
        assert_eq!(reply, Ok(Reply::Integer(1)));
    }
}

#[test]
fn commands_through_any_node_see_what_those_before_have_left() {
    let mut trio = voting();
    for (number, (words, expected)) in [
        ("INCR k", Reply::Integer(1)),
        ("INCRBY k 9", Reply::Integer(10)),
        ("SET k new NX", Reply::Nil),
        ("APPEND k 0", Reply::Integer(3)),
        ("GETDEL k", bulk("100")),
        ("SET k new NX", Reply::Ok),
        ("GETSET k newer", bulk("new")),
    ]
    .into_iter()
    .enumerate()
    {
        let node = number as u64 % 3 + 1;
        assert_eq!(trio.command(node, words), Ok(expected), "{words}");
    }
    assert_eq!(trio.stored("k"), same("newer"));
    assert!(matches!(trio.command(2, "INCR k"), Ok(Reply::Error(_))));
    // Plain writes and reads of the same key fit in.
    trio.put(3, "k", "41").unwrap();
    assert_eq!(trio.command(1, "INCR k"), Ok(Reply::Integer(42)));
    assert_eq!(trio.get(2, "k"), Ok(Some("42".to_owned())));
    assert_eq!(trio.node(1).core.in_flight(), 0);
}

#[test]
fn all_that_wait_share_a_vote() {
    let mut trio = voting();
    use_from_all_nodes(&mut trio, "k");
    let votes =
        |trio: &mut Trio| -> u64 { (1..=3).map(|node| trio.node(node).core.stats().votes).sum() };
    let before = votes(&mut trio);
    let tags: Vec<u64> = (0..30)
        .map(|number| trio.submit(number % 3 + 1, update("INCR k"), RequestOptions::default()))
        .collect();
    // The clock's mark may have to be made durable first.
    trio.run();
    trio.pass_ms(50);
    let mut counted: Vec<i64> = tags
        .into_iter()
        .map(|tag| match reply_of(trio.answer(tag).unwrap().unwrap()) {
            Reply::Integer(number) => number,
            other => panic!("{other:?}"),
        })
        .collect();
    counted.sort_unstable();
    assert_eq!(counted, (1..=30).collect::<Vec<i64>>());
    let votes = votes(&mut trio) - before;
    assert!(votes <= 4, "{votes} votes");
}

#[test]
fn with_one_of_three_dead_it_goes_on_and_with_two_nothing_is_done() {
    let mut trio = voting();
    assert_eq!(trio.command(1, "INCR k"), Ok(Reply::Integer(1)));
    for dead in 1..=3 {
        trio.kill(dead);
        let alive = dead % 3 + 1;
        let expected = Reply::Integer(dead as i64 + 1);
        assert_eq!(
            trio.command(alive, "INCR k"),
            Ok(expected),
            "without {dead}"
        );
        trio.revive(dead);
        trio.pass_ms(3_000);
    }
    assert_eq!(trio.stored("k"), same("4"));
    trio.kill(2);
    trio.kill(3);
    let error = trio.command(1, "INCR k").unwrap_err();
    assert!(matches!(error, RequestError::Unavailable { .. }), "{error}");
    assert_eq!(trio.stored("k"), same("4"));
}

#[test]
fn a_node_without_paxos_refuses_what_needs_it() {
    let mut trio = Trio::without_paxos();
    let error = trio.command(1, "INCR k").unwrap_err();
    assert!(error.to_string().contains("votes = false"), "{error}");
}

/// Counters under stopped and broken nodes: each answer is given once, they grow in real time, and
/// the end lies between what was answered and that plus what nobody knows.
#[test]
fn nothing_is_counted_twice_and_nothing_answered_is_lost() {
    for seed in sweep::seeds(0..150) {
        let mut rng = SplitMix64::new(seed);
        let mut trio = voting();
        let (mut waiting, mut answered, mut unknown) = (Vec::new(), Vec::new(), 0);
        let mut frozen = None;
        // What was answered when it began.
        let floor = |answered: &Vec<i64>| answered.iter().copied().max().unwrap_or(0);
        for _ in 0..120 {
            match rng.below(12) {
                0..=6 => {
                    let node = rng.below(3) + 1;
                    if frozen != Some(node) {
                        let tag = trio.submit(node, update("INCR k"), RequestOptions::default());
                        waiting.push((tag, floor(&answered)));
                    }
                }
                7 => {
                    // A plain write that changes nothing but what the others have to look at.
                    let (node, key) = (rng.below(3) + 1, "other");
                    trio.submit(node, put(key, "value"), RequestOptions::default());
                }
                8 if frozen.is_none() => {
                    let node = rng.below(3) + 1;
                    trio.frozen.insert(id(node));
                    frozen = Some(node);
                }
                9 => {
                    trio.frozen.clear();
                    frozen = None;
                }
                10 if frozen.is_none() => {
                    let node = rng.below(3) + 1;
                    trio.kill(node);
                    trio.revive(node);
                }
                _ => trio.pass_ms(rng.below(60) * 10),
            }
            if rng.coin() {
                trio.run();
            }
            waiting.retain(|&(tag, before)| match trio.answers.remove(&tag) {
                None => true,
                Some(Ok(outcome)) => {
                    let Reply::Integer(number) = reply_of(outcome) else {
                        panic!("no number");
                    };
                    assert!(number > before, "seed {seed}: {number} after {before}");
                    assert!(!answered.contains(&number), "seed {seed}: {number} twice");
                    answered.push(number);
                    false
                }
                Some(Err(RequestError::Undecided)) => {
                    unknown += 1;
                    false
                }
                Some(Err(_)) => false,
            });
        }
        trio.frozen.clear();
        trio.pass_ms(20_000);
        for (tag, _) in waiting {
            match trio.answer(tag) {
                Some(Ok(outcome)) => match reply_of(outcome) {
                    Reply::Integer(number) => answered.push(number),
                    other => panic!("{other:?}"),
                },
                Some(Err(RequestError::Undecided)) => unknown += 1,
                Some(Err(_)) => {}
                None => panic!("seed {seed}: never answered"),
            }
        }
        let Ok(Reply::Integer(next)) = trio.command(1, "INCR k") else {
            panic!("seed {seed}: it does not go on");
        };
        let counted = answered.len() as i64;
        for node in 1..=3 {
            let bytes = trio.node(node).core.stats().pending_bytes;
            assert_eq!(bytes, 0, "seed {seed}: node {node} counts what is over");
        }
        let possible = counted + 1..=counted + 1 + unknown;
        assert!(
            possible.contains(&next),
            "seed {seed}: {next}, {possible:?}"
        );
    }
}

/// A vote that was outbid may find that another has taken its result up, and gone on from there.
#[test]
fn of_votes_that_race_only_the_last_answers_with_the_version_that_stays() {
    for steps in 0..STEPS_MAX {
        let mut trio = voting();
        let [first, second, third] = replicas(&mut trio, "k");
        for node in 1..=3 {
            // Each has its clock's mark durable then.
            trio.put(node, "other", "value").unwrap();
        }
        trio.pass_ms(10);
        let slow = trio.submit(first, update("INCR k"), RequestOptions::default());
        for _ in 0..steps {
            trio.step();
        }
        let wires = [(first, second), (first, third), (second, third)];
        trio.delayed = wires.map(|(from, to)| (id(from), id(to))).into();
        trio.pass_ms(10);
        trio.node(second).core.layers.proposer.on_affinity(b"k");
        let fast = trio.submit(second, update("INCR k"), RequestOptions::default());
        let fast = trio.wait_for(fast, "the fast count");
        trio.delayed.remove(&(id(second), id(third)));
        trio.run();
        trio.delayed.clear();
        let mut heard = [trio.wait_for(slow, "the slow count"), fast].map(|one| match one {
            Ok(Outcome::Updated {
                reply: Reply::Integer(count),
                version,
            }) => (count, version),
            other => panic!("after {steps} steps: {other:?}"),
        });
        heard.sort_unstable();
        assert!(
            matches!(heard, [(1, one), (2, two)] if one < two),
            "after {steps} steps: {heard:?}"
        );
    }
}

#[test]
fn a_replica_remembers_a_write_that_was_repeated() {
    let mut trio = voting();
    trio.kill(3);
    let options = RequestOptions {
        request_id: Some(7),
        ..RequestOptions::default()
    };
    let mut written = None;
    for _ in 0..2 {
        let tag = trio.submit(1, put("k", "v"), options.clone());
        written = match trio.answer(tag) {
            Some(Ok(Outcome::Written { version, .. })) => Some(version),
            other => panic!("{other:?}"),
        };
        // It is told nothing of the first time, and the second time brings it.
        trio.revive(3);
    }
    trio.put(1, "k", "newer").unwrap();
    let store = trio.node(3).io.store();
    assert_eq!(
        store.reader().get(b"k").unwrap().unwrap().value().unwrap(),
        "newer"
    );
    assert!(!store.never_had(b"k", written.unwrap()));
}

#[test]
fn a_command_that_no_frame_holds_is_refused_and_harms_no_link() {
    let mut trio = voting();
    let words = ["SET", "k", &"x".repeat(20 << 20), "NX"].map(|word| Bytes::from(word.to_owned()));
    for number in 1..=3 {
        let op = Op::Update {
            keys: vec![words[1].clone()],
            program: Program::builtin(words.clone()),
        };
        let tag = trio.submit(number, op, RequestOptions::default());
        let refused = trio.answer(tag);
        assert!(matches!(refused, Some(Err(RequestError::TooLarge { .. }))));
        assert_eq!(
            trio.command(number, "INCR n"),
            Ok(Reply::Integer(number as i64))
        );
    }
}

#[test]
fn several_keys_change_together_through_any_node() {
    let mut trio = voting();
    let keys = ["{t}a", "{t}b"];
    for round in 1..=6 {
        let number = (round - 1) % 3 + 1;
        let count = transaction(&keys, "INCR {t}a;INCR {t}b");
        let both = Reply::Array(vec![Reply::Integer(round as i64); 2]);
        assert_eq!(trio.ask_for(number, count), Ok(both));
        let alone = trio.command(number, "GETEX {t}b");
        assert_eq!(alone, Ok(Reply::Bulk(round.to_string().into())));
    }
    trio.pass_ms(50);
    for number in 1..=3 {
        let reader = trio.node(number).io.store().reader();
        let versions = keys.map(|key| reader.get(key.as_bytes()).unwrap().unwrap().version);
        assert_eq!(versions[0], versions[1]);
        assert!(
            !reader.is_tied(b"{t}a"),
            "node {number} has heard that it is decided"
        );
    }
    // A key that the command itself asks for is taken in.
    let moved = transaction(&keys[..1], "RENAME {t}a {t}c;INCR {t}c");
    let expected = Reply::Array(vec![Reply::Ok, Reply::Integer(7)]);
    assert_eq!(trio.ask_for(2, moved), Ok(expected));
    assert_eq!(trio.get(3, "{t}c"), Ok(Some("7".to_owned())));
    let others = transaction(&["{t}a", "other"], "INCR {t}a;INCR other");
    assert!(matches!(
        trio.ask_for(1, others),
        Err(RequestError::BadRequest(_))
    ));
}

#[test]
fn a_series_stores_what_it_answers_and_nothing_of_the_script_that_ends_it() {
    let script = |turns: u32| {
        let text = "local count = redis.call('incr', KEYS[1]) redis.call('set', '{t}' .. count, 1) \
            for _ = 1, ARGV[1] do end return count";
        let script = mds_exec::Script::new(
            text.into(),
            vec![KEYS[0].into()],
            vec![turns.to_string().into()],
        );
        Program::from(script.unwrap())
    };
    for node in 1..=3 {
        for first in [1, 100_000] {
            let mut trio = super::collections::knowing_all();
            let program = Transaction::batch([first, 1, 100_000, 1].map(script).into()).into();
            let keys = vec![KEYS[0].into()];
            let said = trio.ask_for(node, Op::Update { keys, program });
            assert_eq!(said, Ok(Reply::Array([1, 2].map(Reply::Integer).into())));
            assert_eq!(trio.stored(KEYS[0]), same("2"));
            assert_eq!(trio.stored("{t}2"), same("1"));
            assert_eq!(read(&mut trio, node, "{t}3"), None);
        }
    }
}

#[test]
fn what_a_dead_node_has_left_tied_is_decided_by_the_next_one() {
    let mut halves = 0;
    for steps in 0..12 {
        let mut trio = voting();
        let keys = ["{t}a", "{t}b"];
        trio.ask_for(1, transaction(&keys, "SET {t}a 1;SET {t}b 1"))
            .unwrap();
        let core = &trio.node(1).core;
        let replicas = core.rings.write_replicas(core.partition_of(b"{t}a"));
        let first = replicas.nodes()[0].0;
        let count = transaction(&keys, "INCR {t}a;INCR {t}b");
        trio.submit(first, count, RequestOptions::default());
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        let held = trio.stored("{t}a");
        halves += usize::from(held.iter().any(|one| *one != held[0]));
        trio.pass_ms(20);
        // Whoever looks at one key decides for both.
        let number = first % 3 + 1;
        let alone = trio.command(number, "INCR {t}a").unwrap();
        let other = trio.command(number, "INCR {t}b").unwrap();
        assert_eq!(alone, other, "after {steps} steps");
        assert!([2, 3].contains(&match alone {
            Reply::Integer(number) => number,
            _ => 0,
        }));
    }
    assert!(halves > 0, "the node never died in between");
}

/// Replicas store it one after the other: a reader that meets two of them in between waits.
#[test]
fn a_vote_on_several_keys_is_no_reason_to_refuse_a_read() {
    for steps in 0..40 {
        let mut trio = voting();
        let keys = ["{t}a", "{t}b"];
        trio.ask_for(1, transaction(&keys, "SET {t}a 1;SET {t}b 1"))
            .unwrap();
        trio.submit(
            2,
            transaction(&keys, "SET {t}a 2;SET {t}b 2"),
            RequestOptions::default(),
        );
        for _ in 0..steps {
            trio.step();
        }
        let tags = [1, 2, 3].map(|node| trio.submit(node, get("{t}a"), RequestOptions::default()));
        trio.pass_ms(200);
        for tag in tags {
            let read = trio.answer(tag).expect("an answer");
            let value = read.map(value_of);
            assert!(matches!(value, Ok(Some(_))), "{steps} steps: {value:?}");
        }
    }
}

/// Rounds that follow each other without a pause starved the reads of a lagging replica.
#[test]
fn a_read_that_meets_a_write_intent_asks_the_remaining_replica_at_once() {
    let mut met = 0;
    for steps in 0..STEPS_MAX {
        let mut trio = voting();
        let both = transaction(&KEYS, "SET {t}a 1;SET {t}b 1");
        trio.ask_for(1, both).unwrap();
        trio.pass_ms(50);
        let [first, second, third] = replicas(&mut trio, KEYS[0]);
        trio.node(third).is_store_slow = true;
        let count = transaction(&KEYS, "INCR {t}a;INCR {t}b");
        trio.submit(first, count, RequestOptions::default());
        for _ in 0..steps {
            trio.step();
        }
        let mut is_tied = |node| (trio.node(node).io.store().reader()).is_tied(KEYS[0].as_bytes());
        let are_tied = is_tied(first) && is_tied(second);
        let held = trio.stored(KEYS[0]).into_iter().flatten();
        if are_tied && held.filter(|it| it == "2").count() == 2 {
            met += 1;
            // The news that the round is decided waits in their queues.
            trio.node(first).is_store_slow = true;
            trio.node(second).is_store_slow = true;
            assert_eq!(trio.get(third, KEYS[0]), Ok(Some("2".to_owned())));
        }
    }
    assert!(met > 0);
}

/// The nodes that hold a key, in ring order: the first one holds its votes.
pub(crate) fn replicas(trio: &mut Trio, key: impl AsRef<[u8]>) -> [u64; 3] {
    let core = &trio.node(1).core;
    let replicas = core.rings.write_replicas(core.partition_of(key.as_ref()));
    [0, 1, 2].map(|index| replicas.nodes()[index].0)
}

pub(super) fn read(trio: &mut Trio, number: u64, key: &str) -> Option<String> {
    let tag = trio.submit(number, get(key), RequestOptions::default());
    value_of(trio.wait_for(tag, key).unwrap())
}

/// Both keys are 1. A vote is to make them 2, and the node that holds it dies: after so many steps
/// the second replica alone goes on hearing of it.
pub(super) fn cut_short(steps: usize) -> (Trio, [u64; 3]) {
    let mut trio = voting();
    let both = transaction(&KEYS, "SET {t}a 1;SET {t}b 1");
    trio.ask_for(1, both).unwrap();
    trio.pass_ms(50);
    let [first, second, third] = replicas(&mut trio, KEYS[0]);
    let count = transaction(&KEYS, "INCR {t}a;INCR {t}b");
    trio.submit(first, count, RequestOptions::default());
    for _ in 0..steps {
        trio.step();
    }
    trio.node(first).is_store_slow = true;
    trio.frozen.insert(id(third));
    for _ in 0..2 {
        trio.step();
    }
    trio.kill(first);
    trio.frozen = [id(first)].into();
    (trio, [first, second, third])
}

#[test]
fn whoever_reads_a_key_of_an_undecided_vote_waits_until_it_is_decided() {
    for steps in 0..STEPS_MAX {
        let (mut trio, [_, _, third]) = cut_short(steps);
        let both = KEYS.map(|key| read(&mut trio, third, key));
        assert!(
            both[0].is_some() && both[0] == both[1],
            "after {steps} steps: {both:?}"
        );
    }
}

/// What a command is answered with, and the version that came with it.
pub(super) fn nothing_at(trio: &mut Trio, number: u64, words: &str) -> Version {
    let tag = trio.submit(number, update(words), RequestOptions::default());
    trio.pass_ms(200);
    match trio.answer(tag) {
        Some(Ok(Outcome::Updated {
            reply: Reply::Nil,
            version,
        })) => version,
        other => panic!("{words}: {other:?}"),
    }
}

#[test]
fn whoever_waits_for_a_key_is_told_through_any_node_and_once() {
    let mut trio = voting();
    let seen = nothing_at(&mut trio, 2, "LPOP queue");
    let wait = |seen, timeout_ms| Op::Await {
        keys: vec![Bytes::from_static(b"queue")],
        seen,
        timeout_ms,
        awaited: Awaited::AnyChange,
        waited_us: 0,
    };
    let tags: Vec<u64> = (1..=3)
        .map(|number| trio.submit(number, wait(seen, 60_000), RequestOptions::default()))
        .collect();
    trio.pass_ms(1_000);
    assert!(tags.iter().all(|tag| trio.answer(*tag).is_none()));
    assert_eq!(
        (1..=3)
            .map(|node| trio.node(node).core.in_flight())
            .sum::<usize>(),
        0
    );
    assert_eq!(trio.command(3, "RPUSH queue a"), Ok(Reply::Integer(1)));
    trio.pass_ms(50);
    for tag in &tags {
        assert!(matches!(trio.answer(*tag), Some(Ok(_))));
    }
    // What came before it began to wait is not missed, and time passes.
    let late = trio.submit(1, wait(seen, 60_000), RequestOptions::default());
    trio.pass_ms(50);
    assert!(matches!(trio.answer(late), Some(Ok(_))));
    assert_eq!(trio.command(3, "LPOP queue"), Ok(bulk("a")));
    let seen = nothing_at(&mut trio, 1, "LPOP queue");
    let short = trio.submit(1, wait(seen, 300), RequestOptions::default());
    trio.pass_ms(200);
    assert!(trio.answer(short).is_none());
    trio.pass_ms(200);
    assert!(matches!(trio.answer(short), Some(Ok(_))));
}

/// The other key is the younger one, and what comes to the first follows from that one's last vote.
#[test]
fn whoever_waits_for_one_of_several_keys_does_not_miss_what_comes_before_it_begins_to() {
    let mut trio = voting();
    let [from, to] = KEYS;
    for command in [format!("RPUSH {from} a"), format!("LPOP {from}")] {
        trio.command(1, &command).unwrap();
    }
    trio.command(1, &format!("RPUSH {to} b")).unwrap();
    let word = |word: &'static str| Bytes::from_static(word.as_bytes());
    let words = ["LMOVE", from, to, "LEFT", "LEFT"].map(word);
    let (keys, program) = (vec![word(from), word(to)], Program::builtin(words));
    let tag = trio.submit(1, Op::Update { keys, program }, RequestOptions::default());
    let Ok(Outcome::Updated { reply, version }) = trio.wait_for(tag, "LMOVE") else {
        panic!("LMOVE failed");
    };
    assert_eq!(reply, Reply::Nil);
    trio.command(1, &format!("RPUSH {from} c")).unwrap();
    let wait = Op::Await {
        keys: vec![word(from)],
        seen: version,
        timeout_ms: 60_000,
        awaited: Awaited::ListElement,
        waited_us: 0,
    };
    let tag = trio.submit(1, wait, RequestOptions::default());
    trio.pass_ms(50);
    assert!(matches!(trio.answer(tag), Some(Ok(_))));
}

/// It would only make them begin anew, again and again where they take their time.
#[test]
fn a_replica_that_missed_something_holds_no_vote_while_others_do() {
    let mut trio = voting();
    let [first, _, third] = replicas(&mut trio, KEYS[0]);
    let both = |trio: &mut Trio| {
        let commands = format!("EXISTS {};INCR {}", KEYS[0], KEYS[1]);
        trio.ask_for(first, transaction(&KEYS, &commands)).unwrap();
        trio.pass_ms(200);
    };
    both(&mut trio);
    let votes = |trio: &mut Trio| trio.node(third).core.stats().votes;
    let before = votes(&mut trio);
    let now = trio.time();
    let missed = KEYS.map(|key| Bytes::from_static(key.as_bytes()));
    trio.node(third)
        .core
        .layers
        .proposer
        .cleanup
        .on_blocked(now, missed.to_vec());
    (0..15).for_each(|_| both(&mut trio));
    assert_eq!(votes(&mut trio), before);
    // The other key was written meanwhile.
    trio.pass_ms(1_200);
    assert_eq!(votes(&mut trio), before + 1);
}

/// The node that was to tell is gone.
#[test]
fn whoever_waits_for_a_key_looks_again_when_its_first_replica_is_lost() {
    let mut trio = voting();
    let seen = nothing_at(&mut trio, 1, "LPOP queue");
    let tags: Vec<u64> = (1..=3)
        .map(|number| {
            let wait = Op::Await {
                keys: vec![Bytes::from_static(b"queue")],
                seen,
                timeout_ms: 60_000,
                awaited: Awaited::ListElement,
                waited_us: 0,
            };
            trio.submit(number, wait, RequestOptions::default())
        })
        .collect();
    trio.pass_ms(100);
    let waits_at = |trio: &mut Trio, node: u64| {
        trio.node(node)
            .core
            .layers
            .keyspace
            .blocked
            .next_deadline_ns()
            .is_some()
    };
    let first = (1..=3).find(|node| waits_at(&mut trio, *node)).unwrap();
    trio.kill(first);
    trio.pass_ms(100);
    let told = (1..=3).filter(|node| *node != first);
    for node in told {
        let answer = trio.answer(tags[node as usize - 1]);
        assert!(matches!(answer, Some(Ok(_))), "{node}: {answer:?}");
    }
}

#[test]
fn a_collection_is_read_as_it_was_stored() {
    let mut trio = voting();
    assert_eq!(trio.command(3, "RPUSH list a"), Ok(Reply::Integer(1)));
    let tag = trio.submit(1, get("list"), RequestOptions::default());
    trio.pass_ms(100);
    let read = trio.answer(tag).unwrap();
    match read {
        Ok(Outcome::Read {
            value, collection, ..
        }) => {
            assert_eq!(collection, Some(Collection::List));
            assert!(value.is_some());
        }
        other => panic!("{other:?}"),
    }
}

/// The replica that is being filled gives no promise, and the third one is dead: so the vote waits
/// for the copy.
#[test]
fn a_copy_does_not_wait_for_a_vote_that_waits_for_it() {
    let mut undecided = 0;
    for steps in 0..STEPS_MAX {
        let (mut trio, [first, second, third]) = cut_short(steps);
        let partition = trio.node(1).core.partition_of(KEYS[0].as_bytes());
        let reader = trio.node(second).io.store().reader();
        undecided += usize::from(reader.is_tied(KEYS[0].as_bytes()));
        let orders = &mut trio.node(third).core.store.batch.orders;
        orders.push(LedgerOrder::Wipe(vec![partition]));
        trio.exclude(first);
        trio.pass_ms(500);
        trio.enter(3);
        trio.pass_ms(5_000);
        let ledger = trio.node(third).io.ledger();
        let state = &ledger.partition(partition).state;
        assert_eq!(*state, PartitionState::Held, "after {steps} steps");
        let counted = KEYS.map(|key| trio.command(third, &format!("INCR {key}")).unwrap());
        assert_eq!(counted[0], counted[1], "after {steps} steps");
    }
    assert!(undecided > 0, "each vote was decided");
}

fn promised(trio: &mut Trio, key: &str) -> [Option<Version>; 3] {
    [1, 2, 3].map(|number| trio.node(number).io.store().promised(key.as_bytes()))
}

#[test]
fn a_vote_leaves_no_promise_for_what_it_only_reads() {
    let mut trio = voting();
    trio.kill(3);
    for number in 0..20 {
        let keys = [format!("{{t}}{number}"), "{t}count".to_owned()];
        let commands = format!("EXISTS {};INCR {}", keys[0], keys[1]);
        let keys = [&keys[0][..], &keys[1][..]];
        trio.ask_for(1, transaction(&keys, &commands)).unwrap();
        trio.pass_ms(20);
        assert_eq!(promised(&mut trio, keys[0]), [None; 3]);
    }
    // One that finds no majority has stored nothing.
    trio.kill(2);
    trio.command(1, "INCR alone").unwrap_err();
    trio.pass_ms(20);
    assert_eq!(promised(&mut trio, "alone"), [None; 3]);
}

/// Two replicas have promised this much to a vote on `k` of which nothing more is heard.
fn leave_promises(trio: &mut Trio, nodes: [u64; 2], ballot: Version) {
    for node in nodes {
        let ask = Prepare {
            keys: vec!["k".into()],
            ballot,
            epoch: Epoch(1),
            wants_lineage: false,
            is_cleanup: false,
        };
        trio.node(node).io.store().prepare(&[ask]).unwrap();
    }
}

#[test]
fn a_read_does_not_wait_for_promises_that_are_left_over() {
    let mut trio = voting();
    trio.put(1, "k", "old").unwrap();
    trio.pass_ms(50);
    let stamped = |ago_us: u64| Version {
        hlc: Hlc::from_physical_us(trio.now.wall_us - ago_us),
        node: id(2),
    };
    let (version, ballot) = (stamped(20_000), stamped(10_000));
    let lonely = Record {
        key: "k".into(),
        version,
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value("new".into()),
    };
    trio.node(1).io.store().merge(&[lonely]).unwrap();
    leave_promises(&mut trio, [2, 3], ballot);
    let tag = trio.submit(1, get("k"), RequestOptions::default());
    trio.pass_ms(200);
    let value = value_of(trio.answer(tag).expect("it waits no longer").unwrap());
    assert_eq!(trio.stored("k"), same(&value.unwrap()));
}

/// It takes a while until a silent replica is given up, and the other two are a majority.
#[test]
fn a_vote_that_is_outbid_does_not_wait_for_a_silent_replica() {
    let mut trio = voting();
    let [first, second, third] = replicas(&mut trio, "k");
    trio.put(first, "k", "1").unwrap();
    let ballot = Version {
        hlc: Hlc::from_physical_us(trio.now.wall_us + 10_000),
        node: id(third),
    };
    leave_promises(&mut trio, [second, third], ballot);
    trio.frozen.insert(id(third));
    let tag = trio.submit(first, update("INCR k"), RequestOptions::default());
    trio.run();
    trio.pass_ms(300);
    let outcome = trio.answer(tag).expect("it waits no longer");
    assert_eq!(outcome.map(reply_of), Ok(Reply::Integer(2)));
}

#[test]
fn keys_that_are_too_long_to_be_used_together_stay_free() {
    let mut trio = voting();
    let long = "x".repeat(9 << 20);
    for key in KEYS {
        trio.put(1, key, &long).unwrap();
    }
    let refused = trio.ask_for(2, transaction(&KEYS, "STRLEN {t}a;STRLEN {t}b"));
    assert!(
        matches!(&refused, Err(RequestError::BadRequest(why)) if why.contains("too large")),
        "{refused:?}"
    );
    for key in KEYS {
        assert_eq!(
            trio.command(3, &format!("GETSET {key} short")).map(drop),
            Ok(())
        );
    }
}

/// One acceptor rejects the value, which the next prepare finds chosen on the other two.
#[test]
fn a_chosen_result_is_acknowledged_only_when_w_replicas_have_it() {
    for op in [update("INCR k"), put("k", "2")] {
        let mut trio = voting();
        for number in 1..=3 {
            let core = &mut trio.node(number).core;
            let mut view = ClusterView::clone(&core.view);
            let rings = Arc::make_mut(&mut view.rings);
            rings.current.config.write_quorum = 3;
            rings.version.0 += 1;
            core.on_view(Arc::new(view));
        }
        let [first, _, third] = replicas(&mut trio, "k");
        assert_eq!(trio.command(first, "INCR k"), Ok(Reply::Integer(1)));
        let prepare = Prepare {
            keys: vec!["k".into()],
            ballot: Version {
                hlc: Hlc::from_physical_us(trio.now.wall_us + 1_000),
                node: id(third),
            },
            epoch: Epoch(1),
            wants_lineage: false,
            is_cleanup: false,
        };
        trio.node(third).io.store().prepare(&[prepare]).unwrap();
        let what = format!("{op:?}");
        let tag = trio.submit(first, op, RequestOptions::default());
        trio.wait_for(tag, &what).unwrap();
        assert_eq!(trio.stored("k"), same("2"), "{what}");
    }
}

#[test]
fn of_locks_that_race_for_a_new_key_beside_a_dead_replica_exactly_one_is_taken() {
    for seed in sweep::seeds(0..200) {
        let mut random = SplitMix64::new(seed);
        let mut trio = super::collections::knowing_all();
        let [first, second, third] = replicas(&mut trio, "k");
        trio.kill(third);
        for node in [first, second] {
            // Each has its clock's mark durable then.
            trio.put(node, "other", "value").unwrap();
        }
        let mut tags = Vec::new();
        let second_start = random.below(6);
        for step in 0..50 {
            for (node, start) in [(first, 0), (second, second_start)] {
                if step == start {
                    trio.node(node).core.layers.proposer.on_affinity(b"k");
                    tags.push(trio.submit(node, update("SET k v NX"), RequestOptions::default()));
                }
            }
            let wires = [(id(first), id(second)), (id(second), id(first))];
            trio.delayed = wires.into_iter().filter(|_| random.below(2) == 0).collect();
            trio.unanswered = wires.into_iter().filter(|_| random.below(2) == 0).collect();
            trio.tick(if step < 10 { 30_000 } else { 100 });
            trio.step();
        }
        trio.delayed.clear();
        trio.unanswered.clear();
        let wait = |tag| trio.wait_for(tag, "SET NX").map(reply_of);
        let replies: Vec<_> = tags.into_iter().map(wait).collect();
        assert!(
            replies.contains(&Ok(Reply::Ok)) && replies.contains(&Ok(Reply::Nil)),
            "seed {seed}: {replies:?}"
        );
    }
}

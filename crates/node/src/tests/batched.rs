//! What crosses the links for plain reads and writes, for scripts, and for commands on cold keys.

use mds_commands::Reply;
use mds_exec::{Program, Script, Transaction};

use super::paxos::{replicas, reply_of};
use super::*;

fn warm() -> Trio {
    let mut trio = Trio::new();
    for node in 1..=3 {
        trio.put(node, "first", "x").unwrap();
    }
    trio
}

/// Ends the turn of a node that has submitted `ops`, and lets its peers answer. Returns the
/// messages in both directions, and their bytes.
fn traffic(trio: &mut Trio, node: u64, ops: Vec<Op>) -> (Vec<Message>, usize) {
    let submit = |op| trio.submit(node, op, RequestOptions::default());
    let tags: Vec<u64> = ops.into_iter().map(submit).collect();
    trio.carried = Some(BytesMut::new());
    for tag in tags {
        let outcome = trio.wait_for(tag, "a request").unwrap();
        trio.answers.insert(tag, Ok(outcome));
    }
    let mut carried = trio.carried.take().unwrap();
    let bytes = carried.len();
    let frames = std::iter::from_fn(|| wire::next_frame(&mut carried).unwrap());
    let messages = frames.filter_map(|frame| wire::decode(frame).unwrap());
    (messages.collect(), bytes)
}

/// The first node has missed the second write of the key `k`.
pub(super) fn with_stale_first_node(old: &str, new: &str) -> Trio {
    let mut trio = warm();
    trio.put(2, "k", old).unwrap();
    trio.lost.insert((id(2), id(1)));
    trio.put(2, "k", new).unwrap();
    trio.lost.clear();
    trio
}

#[test]
fn a_pipeline_takes_one_frame_for_each_replica_and_equal_values_stay_where_they_are() {
    let value = "v".repeat(1_000);
    let keys = || (0..16).map(|number| format!("{{t}}{number}"));
    let mut trio = warm();
    let (messages, _) = traffic(&mut trio, 1, keys().map(|it| put(&it, &value)).collect());
    assert_eq!(messages.len(), 2 * 2, "{messages:?}");
    trio.answers.clear();
    let (messages, bytes) = traffic(&mut trio, 1, keys().map(|it| get(&it)).collect());
    assert_eq!(messages.len(), 2);
    assert!(bytes < 16 * 100, "{bytes}");
    let values = trio.answers.into_values().map(|it| value_of(it.unwrap()));
    assert_eq!(values.collect::<Vec<_>>(), vec![Some(value); 16]);
}

#[test]
fn a_replica_that_differs_sends_its_record_at_once() {
    let mut trio = with_stale_first_node("old", "new");
    let (messages, _) = traffic(&mut trio, 1, vec![get("k")]);
    assert!(matches!(
        &messages[..2],
        [Message::Batch(_), Message::GetReply(_)]
    ));
    let (_, answer) = trio.answers.pop_last().unwrap();
    assert_eq!(value_of(answer.unwrap()).as_deref(), Some("new"));
    assert_eq!(trio.stored("k"), same("new"));
}

#[test]
fn the_reads_of_a_turn_ask_one_peer_whatever_their_partitions() {
    let mut trio = warm();
    for node in 1..=3 {
        let reads = (0..32).map(|number| get(&format!("k{number}")));
        assert_eq!(traffic(&mut trio, node, reads.collect()).0.len(), 2);
    }
}

#[test]
fn a_shared_read_goes_on_when_its_peer_fails_or_the_view_changes() {
    let events: [fn(&mut Trio); 3] = [
        |trio| trio.kill(2),
        |trio| trio.frozen.extend([id(2)]),
        |trio| trio.renew_view(1),
    ];
    for (event, steps) in events.iter().flat_map(|it| [(it, 0), (it, 1)]) {
        let mut trio = with_stale_first_node("old", "new");
        let tags = ["k", "first"].map(|key| trio.submit(1, get(key), RequestOptions::default()));
        for _ in 0..steps {
            trio.step();
        }
        event(&mut trio);
        trio.pass_ms(100);
        let values = tags.map(|tag| value_of(trio.answer(tag).unwrap().unwrap()).unwrap());
        assert_eq!(values, ["new", "x"]);
    }
}

#[test]
fn the_text_of_a_script_crosses_a_link_once_and_again_after_a_reconnect() {
    let text = format!(
        "--{}\nreturn redis.call('incr', KEYS[1])",
        "x".repeat(9_999)
    );
    let in_database = [mds_types::database::prefix(0), b"k"].concat();
    for (key, is_transaction) in [(&b"k"[..], false), (b"k", true), (&in_database, false)] {
        let mut trio = warm();
        let keys = vec![Bytes::copy_from_slice(key)];
        let key = String::from_utf8_lossy(key).into_owned();
        let [first, _, third] = replicas(&mut trio, &keys[0]);
        let named = vec![Bytes::from("k")];
        let mut program = Program::from(Script::new(text.clone().into(), named, vec![]).unwrap());
        if is_transaction {
            program = Transaction::new(vec![program], Vec::new()).into();
        }
        let texts_sent = |trio: &mut Trio| {
            let (keys, program) = (keys.clone(), program.clone());
            // The first replica keeps the rounds while it has clients of its own.
            let op = Op::Update { keys, program };
            traffic(trio, first, vec![op.clone()]);
            traffic(trio, third, vec![op]).1 / text.len()
        };
        assert_eq!([(); 2].map(|()| texts_sent(&mut trio)), [1, 0], "{key}");
        trio.kill(third);
        trio.revive(third);
        trio.pass_ms(100);
        assert_eq!([(); 2].map(|()| texts_sent(&mut trio)), [1, 0], "{key}");
        let count = match reply_of(trio.answers.pop_last().unwrap().1.unwrap()) {
            Reply::Array(mut replies) => replies.remove(0),
            reply => reply,
        };
        assert_eq!(count, Reply::Integer(8));
    }
}

#[test]
fn a_replica_proposes_for_a_cold_key_itself_until_another_node_uses_the_key() {
    let mut trio = warm();
    let [first, second, third] = replicas(&mut trio, "k");
    let mut proposer_for = |node| {
        let votes = |trio: &mut Trio| [1, 2, 3].map(|it| trio.node(it).core.stats().votes);
        let before = votes(&mut trio);
        trio.command(node, "INCR k").unwrap();
        let after = votes(&mut trio);
        (1..=3).find(|it| after[*it as usize - 1] > before[*it as usize - 1])
    };
    let proposers = [third, third, second, third, second].map(|it| proposer_for(it).unwrap());
    assert_eq!(proposers, [third, third, first, first, first]);
    assert_eq!(trio.stored("k"), same("5"));
}

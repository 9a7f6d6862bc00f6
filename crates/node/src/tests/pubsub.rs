//! The order and the completeness of published messages, through three cores.

use mds_exec::Script;
use mds_types::database::client_key;

use super::sequencer::{STEPS_MAX, key, sequenced, wait};
use super::*;

/// A script that writes its key and publishes.
fn script(key: &Bytes, text: &str) -> Op {
    let text = format!("redis.call('incr', KEYS[1]) redis.call('publish', 'c', '{text}')");
    let script = Script::new(text.into(), vec![client_key(key)], Vec::new());
    let (keys, program) = (vec![key.clone()], script.unwrap().into());
    Op::Update { keys, program }
}

fn run_script(trio: &mut Trio, node: u64, key: &Bytes, text: &str) {
    let tag = trio.submit(node, script(key, text), Default::default());
    wait(trio, tag).unwrap();
}

/// What a front-end does for `PUBLISH`.
fn publish(trio: &mut Trio, node: u64, text: &str) {
    let message = wire::Publish {
        channel: "c".into(),
        message: text.to_owned().into(),
        is_sharded: false,
    };
    let now = trio.time();
    if trio.node(node).core.publish(now, message) {
        (trio.heard.entry(id(node)).or_default()).push(format!("c {text}"));
    }
    trio.run();
}

#[test]
fn the_messages_of_a_client_keep_their_order_whichever_link_is_slow() {
    let links = (1..=3).flat_map(|from| (1..=3).map(move |to| (from, to)));
    for (from, to) in links.filter(|(from, to)| from != to) {
        for key in [key("n"), "n".into()] {
            // A slow link from the client's node would hold up its commands too.
            for client in (1..=3).filter(|client| *client != from) {
                let (mut trio, _) = sequenced();
                (1..=3).for_each(|node| run_script(&mut trio, node, &key, "0"));
                (1..=3).for_each(|node| drop(trio.heard(node)));
                trio.delayed.insert((id(from), id(to)));
                run_script(&mut trio, client, &key, "1");
                publish(&mut trio, client, "2");
                run_script(&mut trio, client, &key, "3");
                trio.delayed.clear();
                for node in 1..=3 {
                    assert_eq!(trio.heard(node), ["c 1", "c 2", "c 3"], "{from} to {to}");
                }
            }
        }
    }
}

#[test]
fn a_script_does_not_overtake_an_earlier_publish() {
    let (mut trio, [_, client, third]) = sequenced();
    trio.delayed.insert((id(client), id(third)));
    publish(&mut trio, client, "1");
    run_script(&mut trio, client, &key("n"), "2");
    trio.delayed.clear();
    assert_eq!(trio.heard(third), ["c 1", "c 2"]);
}

#[test]
fn a_paused_node_gets_all_messages() {
    let (mut trio, _) = sequenced();
    trio.frozen.insert(id(2));
    for text in ["1", "2", "3"] {
        trio.pass_ms(700);
        publish(&mut trio, 1, text);
    }
    assert_eq!(trio.node(1).core.usable_peers(), [id(3)]);
    trio.frozen.clear();
    trio.pass_ms(3_000);
    assert_eq!(trio.heard(2), ["c 1", "c 2", "c 3"]);
}

#[test]
fn a_new_connection_is_a_gap_only_if_messages_were_missed() {
    for is_missed in [false, true] {
        let (mut trio, _) = sequenced();
        publish(&mut trio, 1, "1");
        assert_eq!(trio.heard(2), ["c 1"]);
        trio.kill(2);
        if is_missed {
            publish(&mut trio, 1, "2");
        }
        trio.revive(2);
        publish(&mut trio, 1, "3");
        assert_eq!(trio.heard(2), ["(gap)", "c 3"][usize::from(!is_missed)..]);
        assert!(!trio.heard(3).contains(&"(gap)".to_owned()));
    }
}

#[test]
fn a_node_learns_from_the_others_of_messages_on_a_cut_link() {
    let (mut trio, _) = sequenced();
    trio.wires.retain(|(from, to), _| from.0 + to.0 != 1 + 2);
    publish(&mut trio, 1, "1");
    trio.pass_ms(4_000);
    assert_eq!(trio.heard(2), ["(gap)"]);
    assert_eq!(trio.heard(3), ["c 1"]);
}

#[test]
fn a_node_learns_of_the_messages_of_a_member_that_it_does_not_know_yet() {
    let (mut trio, _) = sequenced();
    trio.wires.retain(|(from, to), _| from.0 + to.0 != 1 + 2);
    let mut outdated = ClusterView::clone(&view_of(id(2)));
    outdated.members.remove(&id(1));
    trio.node(2).core.on_view(Arc::new(outdated));
    publish(&mut trio, 1, "1");
    publish(&mut trio, 3, "2");
    assert_eq!(trio.heard(2), ["(gap)", "c 2"]);
}

#[test]
fn a_full_link_is_a_gap_even_if_no_message_follows() {
    let (mut trio, _) = sequenced();
    let (link, _) = trio.wires[&(id(1), id(2))];
    trio.delayed.insert((id(1), id(2)));
    let out = trio.node(1).core.link_output(link).unwrap();
    out.resize(LINK_BACKLOG_BYTES_MAX, 0);
    publish(&mut trio, 1, "1");
    trio.node(1).core.link_output(link).unwrap().clear();
    trio.delayed.clear();
    assert_eq!(trio.heard(2), ["(gap)"]);
}

#[test]
fn the_message_of_an_acknowledged_script_is_not_lost_silently_with_its_sequencer() {
    let mut gaps = 0;
    for steps in 0..STEPS_MAX {
        let (mut trio, [first, second, third]) = sequenced();
        let tag = trio.submit(third, script(&key("n"), "1"), Default::default());
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        wait(&mut trio, tag).unwrap();
        // A message that only the publish clock has announced is awaited for a while.
        trio.pass_ms(4_000);
        for node in [second, third] {
            let heard = trio.heard(node);
            gaps += usize::from(heard == ["(gap)"]);
            assert!(!heard.is_empty(), "after {steps} steps");
        }
    }
    assert!(gaps > 0);
}

#[test]
fn a_paused_proposer_or_sequencer_does_not_publish_after_later_messages() {
    for key in [key("n"), "n".into()] {
        let mut takeovers = 0;
        for (paused, steps) in (1..=3).flat_map(|node| (0..STEPS_MAX).map(move |at| (node, at))) {
            let (mut trio, _) = sequenced();
            let client = paused % 3 + 1;
            let tag = trio.submit(client, script(&key, "1"), Default::default());
            for _ in 0..steps {
                trio.step();
            }
            trio.frozen.insert(id(paused));
            let is_answered = wait(&mut trio, tag).is_ok();
            publish(&mut trio, client, "2");
            trio.frozen.clear();
            trio.pass_ms(100);
            for node in (1..=3).filter(|_| is_answered) {
                let heard = trio.heard(node);
                takeovers += heard.iter().filter(|text| *text == "(gap)").count();
                let mut later = heard.iter().skip_while(|text| *text != "c 2");
                let context = format!("{key:?}, node {paused} after {steps} steps: {heard:?}");
                assert!(later.all(|text| text != "c 1"), "{context}");
            }
        }
        assert!(takeovers > 0);
    }
}

#[test]
fn a_script_that_only_publishes_is_not_repeated_by_the_next_sequencer() {
    for steps in 0..STEPS_MAX {
        let (mut trio, [first, second, third]) = sequenced();
        let text = "redis.call('publish', 'c', '1')";
        let script = Script::new(text.into(), vec![client_key(&key("n"))], Vec::new());
        let op = Op::Update {
            keys: vec![key("n")],
            program: script.unwrap().into(),
        };
        trio.unanswered.insert((id(third), id(first)));
        let tag = trio.submit(third, op, Default::default());
        for _ in 0..steps {
            trio.step();
        }
        trio.kill(first);
        wait(&mut trio, tag).unwrap();
        trio.pass_ms(4_000);
        let heard = trio.heard(second);
        let copies = heard.iter().filter(|text| *text == "c 1").count();
        assert!(
            copies <= 1 && !heard.is_empty(),
            "after {steps} steps: {heard:?}"
        );
    }
}

/// The node has restarted, and its start is not acknowledged yet.
#[test]
fn no_message_of_a_starting_node_precedes_the_gap_before_it() {
    let mut trio = Trio::new();
    let mut starting = ClusterView::clone(&view_of(id(1)));
    starting.standing = MemberState::Joining;
    trio.node(1).core.on_view(Arc::new(starting));
    trio.kill(2);
    publish(&mut trio, 1, "1");
    trio.revive(2);
    publish(&mut trio, 1, "2");
    assert_eq!(trio.heard(3), ["c 1", "c 2"]);
    trio.renew_view(1);
    publish(&mut trio, 1, "3");
    assert_eq!(trio.heard(2), ["(gap)", "c 2", "c 3"]);
}

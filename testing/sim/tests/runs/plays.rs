//! Plays: what is asked for happens, and looking at it changes nothing.

use std::collections::BTreeSet;

use mds_sim::faults::SECOND_NS;
use mds_sim::play::{Event, Focus, Layer, Play, Told, What, play};
use mds_sim::{Settings, run};
use mds_types::sweep;

fn events(address: &str) -> Vec<Event> {
    let events = play(&Play::parse(address).expect("an address that makes sense"));
    let is_bad = |what: &What| matches!(what, What::Broken { .. } | What::Error { .. });
    let bad = events.iter().find(|event| is_bad(&event.what));
    assert_eq!(bad, None, "{address}");
    events
}

fn lines(address: &str) -> String {
    let events = events(address);
    events.iter().map(|event| format!("{event}\n")).collect()
}

/// What clients heard, in order.
fn heard(events: &[Event]) -> Vec<&Told> {
    let done = events.iter().filter_map(|event| match &event.what {
        What::Done(told) => Some(told),
        _ => None,
    });
    done.collect()
}

fn value(told: &Told) -> Option<&str> {
    told.record.as_ref()?.value.as_deref()
}

/// When the first event happens that fits.
fn first(events: &[Event], fits: impl Fn(&What) -> bool) -> Option<f64> {
    let event = events.iter().find(|event| fits(&event.what));
    event.map(|event| event.at)
}

const STORY: &str = "acts=60.put.1.cart.milk,200.kill.3,300.get.3.cart,400.put.1.cart.bread,\
    700.start.3,900.delete.2.cart,1200.incr.2.sum";

#[test]
fn the_same_address_is_the_same_answer() {
    let address = format!("seed=3&until=1500&{STORY}");
    let once = lines(&address);
    assert_eq!(once, lines(&address));
    assert_ne!(once, lines(&address.replace("seed=3", "seed=4")));
    assert!(
        once.starts_with("{\"at\":0.0,\"kind\":\"cluster\",\"seed\":3,"),
        "{once}"
    );
}

#[test]
fn looking_changes_nothing() {
    let end = |address: &str| match events(address).pop().map(|event| event.what) {
        Some(What::End { hash }) => hash,
        other => panic!("{other:?}"),
    };
    let all = end(&format!("until=1500&{STORY}"));
    assert_eq!(all, end(&format!("until=1500&{STORY}&layers=data")));
    // What happens later changes nothing before it.
    let short = events("until=600&acts=60.put.1.cart.milk");
    let long = events("until=900&acts=60.put.1.cart.milk,601.kill.2,700.get.1.cart");
    let before = |events: &[Event]| {
        let early = events.iter().filter(|event| event.at <= 600.0);
        let is_end = |event: &&Event| !matches!(event.what, What::End { .. });
        early.filter(is_end).cloned().collect::<Vec<_>>()
    };
    assert_eq!(before(&short), before(&long));
}

#[test]
fn times_only_grow_and_messages_that_are_lost_were_sent() {
    let events = events(&format!("until=4000&{STORY},1300.cut.1.2,2000.freeze.4"));
    let mut sent = BTreeSet::new();
    let mut last = 0.0;
    for event in &events {
        assert!(event.at >= last, "{event}");
        last = event.at;
        match &event.what {
            What::Message(message) => assert!(sent.insert(message.id), "{event}"),
            What::Lost { id, .. } => assert!(sent.contains(id), "{event}"),
            _ => {}
        }
    }
    assert!(first(&events, |what| matches!(what, What::Lost { .. })).is_some());
}

#[test]
fn clients_hear_what_is_true() {
    let events = events(
        "until=4000&acts=10.put.2.cart.milk,200.get.4.cart,400.delete.1.cart,600.get.5.cart,\
         700.incr.1.sum,900.incr.2.sum,1100.add.3.door.mine,1300.add.4.door.yours",
    );
    let heard = heard(&events);
    let outcomes: BTreeSet<_> = heard.iter().map(|told| told.outcome).collect();
    assert_eq!((heard.len(), outcomes), (8, ["ok"].into()));
    let values: Vec<_> = heard.iter().take(4).map(|told| value(told)).collect();
    assert_eq!(values, [Some("milk"), Some("milk"), None, None]);
    let replies: Vec<_> = heard
        .iter()
        .skip(4)
        .map(|told| told.reply.as_deref())
        .collect();
    assert_eq!(replies, [Some("1"), Some("2"), Some("OK"), Some("nothing")]);
    // Each was counted to its quorum, and said so before the client heard.
    for told in heard {
        let enough = first(&events, |what| {
            matches!(what, What::Counted { request, got, need, .. }
                if *request == told.request && *got >= usize::from(*need))
        });
        let answer = first(
            &events,
            |what| matches!(what, What::Answer(answer) if answer.request == told.request),
        );
        assert!(enough.is_some() && enough <= answer, "{told:?}");
    }
}

#[test]
fn what_is_done_to_nodes_and_links_is_done() {
    let events = events(
        "until=9000&acts=10.kill.2,20.get.2.cart,900.start.2,1000.freeze.3,5500.thaw.3,\
         6000.disk.1.40,6010.put.1.cart.milk,6500.disk.1.0,7000.clock.4.-300,7010.clock.4.0",
    );
    let at = |fits: &dyn Fn(&What) -> bool| first(&events, fits);
    let node = |of, name| {
        at(&|what| matches!(what, What::Node { node, is } if (*node, *is) == (of, name)))
    };
    assert_eq!((node(2, "down"), node(2, "up")), (Some(10.0), Some(900.0)));
    assert_eq!(
        (node(3, "paused"), node(3, "up")),
        (Some(1000.0), Some(5500.0))
    );
    assert_eq!(heard(&events)[0].outcome, "refused");
    let believes =
        |name| at(&|what| matches!(what, What::Believes { of: 3, is, .. } if *is == name));
    let (suspect, dead) = (believes("suspect").unwrap(), believes("dead").unwrap());
    assert!(
        1_000.0 < suspect && suspect < dead && dead < 5_500.0,
        "{suspect} {dead}"
    );
    assert!(believes("alive").is_some_and(|alive| alive > 5_500.0));
    let slow = at(&|what| matches!(what, What::Sync { node: 1, takes, .. } if *takes > 40.0));
    let replicas = events.iter().find_map(|event| match &event.what {
        What::Request {
            op: "put",
            replicas,
            ..
        } => Some(replicas.clone()),
        _ => None,
    });
    assert_eq!(slow.is_some(), replicas.unwrap().contains(&1));
    assert!(
        at(&|what| matches!(what, What::Clock { node: 4, offset } if *offset == -300.0)).is_some()
    );
}

#[test]
fn a_cut_link_carries_nothing_until_it_is_mended() {
    let events = events("until=3000&acts=100.cut.1.2,2000.mend.1.2");
    let mut arrives = Vec::new();
    let lost: BTreeSet<u64> = events
        .iter()
        .filter_map(|event| match event.what {
            What::Lost { id, .. } => Some(id),
            _ => None,
        })
        .collect();
    for event in &events {
        if let What::Message(sent) = &event.what
            && [(1, 2), (2, 1)].contains(&(sent.from, sent.to))
            && !lost.contains(&sent.id)
        {
            arrives.push(event.at + sent.takes);
        }
    }
    let is_cut = |at: &&f64| (115.0..2_000.0).contains(*at);
    assert_eq!(arrives.iter().find(is_cut), None);
    assert!(arrives.iter().any(|at| *at > 2_000.0));
}

#[test]
fn nodes_join_and_leave_and_quorums_change() {
    let address = "nodes=4&until=40000&acts=10.put.1.cart.milk,100.join,15000.leave.1,\
        30000.quorum.3.3.1,39000.get.2.cart";
    let events = events(address);
    let ends: Vec<_> = events
        .iter()
        .filter(
            |event| matches!(&event.what, What::Stage { node: 2, stage, .. } if stage == "stable"),
        )
        .collect();
    assert_eq!(ends.len(), 3, "one for each change: {ends:?}");
    let told = heard(&events);
    let last = told.last().unwrap();
    assert_eq!((last.outcome, value(last)), ("ok", Some("milk")));
    let need = events.iter().rev().find_map(|event| match &event.what {
        What::Request { need, .. } => Some(*need),
        _ => None,
    });
    assert_eq!(need, Some(3));
}

#[test]
fn the_keys_of_a_database_are_named_as_their_clients_name_them() {
    let events = events(
        "db=3&until=900&acts=0.put.1.cart.milk,150.get.2.cart,300.add.3.cart.tea,\
         450.delete.4.cart,600.incr.5.cart",
    );
    let heard = heard(&events);
    assert!(heard.iter().all(|told| told.outcome == "ok"), "{heard:?}");
    assert_eq!(value(heard[1]), Some("milk"));
    assert_eq!(heard[2].reply.as_deref(), Some("nothing"));
    assert_eq!(heard[4].reply.as_deref(), Some("1"));
    let is_serving = |what: &What| matches!(what, What::Sequencer { is: "serving", .. });
    assert_eq!(first(&events, is_serving), Some(0.0));
    let applied = events.iter().filter(
        |event| matches!(&event.what, What::Holds { key, how: "batch", .. } if key == "cart"),
    );
    assert_eq!(applied.count(), 3 * 3, "three changes on three replicas");
}

#[test]
fn only_a_reply_that_no_order_explains_is_impossible() {
    let impossible = |acts: &str| -> Vec<u64> {
        let start = "0.put.1.cart.milk,100.disk.3.300,110.put.1.cart.bread";
        let events = events(&format!("nodes=3&r=1&w=3&until=900&acts={start},{acts}"));
        let requests = events.iter().filter_map(|event| match event.what {
            What::Impossible { request } => Some(request),
            _ => None,
        });
        requests.collect()
    };
    let bread_then_milk = "200.get.2.cart,300.get.3.cart,350.get.3.cart";
    assert_eq!(impossible(bread_then_milk), [4]);
    assert_eq!(impossible("200.get.3.cart,300.get.2.cart"), [0; 0]);
    let unknown_to_the_checker = "450.disk.3.0,600.add.1.door.ann,800.get.1.door";
    assert_eq!(impossible(unknown_to_the_checker), [0; 0]);
}

#[test]
fn a_round_is_told_for_the_request_that_reached_the_proposer_first() {
    let events = events("until=300&acts=0.add.1.lock.ann,0.add.5.lock.ben");
    let heard = heard(&events);
    let winner = heard
        .iter()
        .find(|told| told.reply.as_deref() == Some("OK"));
    let stamped = events.iter().find_map(|event| match event.what {
        What::Stamped { request, .. } => Some(request),
        _ => None,
    });
    assert_eq!(stamped, Some(winner.unwrap().request));
}

#[test]
fn layers_can_be_left_out() {
    let events = events("until=1000&layers=raft&acts=10.put.1.cart.milk");
    let layers: BTreeSet<_> = events
        .iter()
        .filter_map(|event| event.what.layer())
        .collect();
    assert_eq!(layers, [Layer::Raft].into());
    assert_eq!(heard(&events).len(), 1, "what clients hear is always told");
}

#[test]
fn a_recorded_run_is_the_same_run() {
    let focus = Focus {
        from_ns: 4 * SECOND_NS,
        to_ns: 6 * SECOND_NS,
        keys: None,
        layers: Layer::ALL.into(),
    };
    for seed in sweep::seeds(2..4) {
        let plain = run(seed, &Settings::default());
        let settings = Settings {
            focus: Some(focus.clone()),
            ..Settings::default()
        };
        let recorded = run(seed, &settings);
        assert_eq!(recorded.trace_hash, plain.trace_hash, "seed {seed}");
        assert_eq!(plain.told, []);
        let [first, middle @ .., last] = &recorded.told[..] else {
            panic!("seed {seed} told nothing");
        };
        assert!(matches!(first.what, What::Cluster(_)), "{first}");
        assert!(matches!(last.what, What::End { .. }), "{last}");
        assert!(
            middle
                .iter()
                .all(|event| (0.0..=2_000.0).contains(&event.at))
        );
        for kind in ["message", "request", "holds", "done", "raft", "epoch"] {
            let is_it = |event: &Event| event.to_string().contains(&format!("\"kind\":\"{kind}\""));
            assert!(middle.iter().any(is_it), "seed {seed}: no {kind}");
        }
    }
}

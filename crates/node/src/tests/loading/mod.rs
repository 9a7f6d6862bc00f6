//! Keyspaces that an import is filling. Functions that return a number count what clients must not
//! see.

mod nodes;

use mds_commands::{Events, Reply, marker_key};
use mds_exec::{LoadBatch, Program};
use mds_transfer::{Error, Importer, Keyspace, Mapping, Plan, Rules, Session, Stage};
use mds_types::database::{DatabaseCount, before_keys};
use mds_types::random::SplitMix64;
use mds_types::slot::{partition_of, slot_of};

use super::*;
use crate::api::Submit;

use self::nodes::{Answer, Nodes, PARTITIONS, op_of, stored};

const DATABASE: u8 = 3;
const KEYSPACES: [Keyspace; 2] = [Some(DATABASE), None];

/// Each keyspace, closed as a whole and by a prefix.
fn scopes() -> impl Iterator<Item = (Keyspace, Option<&'static str>)> {
    KEYSPACES
        .into_iter()
        .flat_map(|it| [(it, None), (it, Some("k"))])
}

fn begin(nodes: &Nodes, keyspace: Keyspace) -> mds_transfer::Result<Session<'_>> {
    let plan = Plan {
        source: "a file".to_owned(),
        fingerprint: "1".to_owned(),
        mapping: Mapping::Into(keyspace),
        keyspaces: vec![keyspace],
        replaces: false,
        seed: 1,
        scope: None,
    };
    Session::begin(nodes, &plan)
}

/// Loads commands that are separated by semicolons, and flushes at each empty one.
fn load(session: &Session<'_>, commands: &str) -> mds_transfer::Result<()> {
    let rules = Rules {
        mapping: session.note().mapping,
        ..Rules::default()
    };
    let mut importer = Importer::new(rules, Some(session.loader(0, 1)));
    for (number, command) in (1..).zip(commands.split(';').chain([""])) {
        let words = command.split(' ').map(|it| it.to_owned().into());
        match command {
            "" => importer.loader().unwrap().flush()?,
            _ => importer.replay(number, words.collect())?,
        }
    }
    Ok(())
}

fn command(keyspace: Keyspace, text: &str) -> Op {
    let program = Program::builtin(text.split(' ').map(str::to_owned));
    let keys = vec![stored(keyspace, &program.words()[1])];
    Op::Update { keys, program }
}

fn read(nodes: &Nodes, keyspace: Keyspace, text: &str) -> Reply {
    match nodes.world().insist(&command(keyspace, text), None) {
        Outcome::Updated { reply, .. } => reply,
        other => panic!("{other:?}"),
    }
}

fn plain_write(keyspace: Keyspace) -> Op {
    Op::Put {
        key: stored(keyspace, b"k"),
        value: "7".into(),
        expires_at_ms: None,
    }
}

fn batch(keyspace: Keyspace, load: u64, command: &'static str) -> Op {
    let batch = LoadBatch {
        load,
        marker: marker_key(slot_of(b"k"), 9),
        step: Some((0, 1)),
        commands: vec![Program::builtin(command.split(' '))],
    };
    op_of(keyspace, &batch)
}

#[test]
fn only_the_load_is_served_in_its_keyspaces() {
    let (nodes, keyspace) = (Nodes::new(), Some(DATABASE));
    let session = begin(&nodes, keyspace).unwrap();
    load(&session, "SET k v").unwrap();
    let (id, key) = (session.id(), stored(keyspace, b"k"));
    let ask = |op, load| nodes.world().ask(1, op, load);
    let is_refused = |answer: Answer| matches!(answer, Err(RequestError::NotReady(_)));
    let scan = |after| Op::Scan {
        partition: partition_of(&key, PARTITIONS),
        after,
        limit: 10,
    };
    let (get, delete) = (Op::Get { key: key.clone() }, batch(keyspace, id, "DEL k"));
    for op in [&get, &delete, &scan(Some(before_keys(DATABASE)))] {
        assert!(is_refused(ask(op.clone(), None)));
        assert!(is_refused(ask(op.clone(), Some(id + 1))));
    }
    assert!(ask(plain_write(Some(DATABASE + 1)), None).is_ok());
    for (load, is_shown) in [(None, false), (Some(id), true)] {
        let Ok(Outcome::Page { records, .. }) = ask(scan(None), load) else {
            panic!("a scan is refused");
        };
        assert_eq!(records.iter().any(|it| it.key == key), is_shown);
    }
    session.finish(&[], &mut []).unwrap();
    assert!(is_refused(ask(delete, Some(id))));
    assert!(ask(get, None).is_ok());
}

#[test]
fn only_the_present_load_flushes_its_database() {
    let nodes = Nodes::new();
    let keyspace = Some(DATABASE);
    let mut session = begin(&nodes, keyspace).unwrap();
    load(&session, "SET k old").unwrap();
    let earlier_id = session.id();
    session.restart().unwrap();
    load(&session, "SET new 1").unwrap();
    for node in 1..=3 {
        for load in [None, Some(earlier_id)] {
            let answer = nodes.world().ask(node, Op::flush(DATABASE), load);
            assert!(matches!(answer, Err(RequestError::NotReady(_))));
        }
    }
    session.finish(&[], &mut []).unwrap();
    assert_eq!(read(&nodes, keyspace, "EXISTS k"), Reply::Integer(0));
    assert_eq!(read(&nodes, keyspace, "EXISTS new"), Reply::Integer(1));
}

#[test]
fn a_replica_is_consistent_only_with_a_batch_from_after_the_load() {
    let nodes = Nodes::new();
    let claims = || {
        [1, 2, 3].map(|node| {
            let states = nodes
                .world()
                .trio
                .node(node)
                .io
                .store()
                .reader()
                .databases(DatabaseCount::BASE);
            states.iter().all(|state| state.is_consistent)
        })
    };
    let session = begin(&nodes, Some(DATABASE)).unwrap();
    load(&session, "SET k v").unwrap();
    nodes.world().trio.pass_ms(1_000);
    assert_eq!(claims(), [false; 3]);
    session.finish(&[], &mut []).unwrap();
    nodes.world().trio.pass_ms(1_000);
    assert_eq!(claims(), [true; 3]);
}

#[test]
fn keys_beside_a_closed_prefix_are_served_and_expire() {
    for keyspace in KEYSPACES {
        let nodes = Nodes::closing(Some("k"));
        let session = begin(&nodes, keyspace).unwrap();
        load(&session, "SET k 1 PXAT 1").unwrap();
        read(&nodes, keyspace, "SET brief 1 PX 100");
        read(&nodes, keyspace, "RPUSH {k}list k");
        // The second one finds the closed key by a pattern, in one batch with the others.
        let ops = [
            "RPUSH {k}list k",
            "SORT {k}list BY {k} GET *{k} STORE {k}list",
            "RPUSH {k}list k",
        ];
        let mut world = nodes.world();
        let tags = ops.map(|it| world.submit(1, command(keyspace, it), None));
        let answers = tags.map(|tag| world.trio.wait_for(tag, "a command"));
        assert!(
            matches!(answers, [Ok(_), Err(RequestError::NotReady(_)), Ok(_)]),
            "{answers:?}"
        );
        assert!(world.ask(1, plain_write(keyspace), None).is_err());
        let flush = world.ask(1, Op::flush(DATABASE), None);
        assert_eq!(flush.is_err(), keyspace.is_some());
        world.trio.pass_ms(10_000);
        for (key, value) in [("brief", "(deleted)"), ("k", "1")] {
            let name = String::from_utf8(stored(keyspace, key.as_bytes()).to_vec()).unwrap();
            assert_eq!(world.trio.stored(&name), same(value), "{keyspace:?}");
        }
    }
}

#[test]
fn a_closed_key_fails_no_other_command_of_its_pipeline() {
    let keyspace = Some(DATABASE);
    let nodes = Nodes::closing(Some("k"));
    let _session = begin(&nodes, keyspace).unwrap();
    let open = || command(keyspace, "INCR open");
    let closed_read = Op::Get {
        key: stored(keyspace, b"k"),
    };
    let ops = [open(), plain_write(keyspace), closed_read, open()];
    let trio = &mut nodes.world().trio;
    let tags = trio.submit_pipeline(1, DATABASE, ops);
    let answers = tags.map(|tag| match trio.wait_for(tag, "a command") {
        Err(RequestError::NotReady(_)) => "closed".to_owned(),
        answer => sequencer::text_of(answer),
    });
    assert_eq!(answers, ["1", "closed", "closed", "2"]);
}

#[test]
fn a_single_command_of_a_load_can_write_the_largest_value() {
    let nodes = Nodes::new();
    let session = begin(&nodes, None).unwrap();
    let value = Bytes::from(vec![0; VALUE_BYTES_MAX - 1_000]);
    let batch = LoadBatch {
        load: session.id(),
        marker: marker_key(slot_of(b"k"), 0),
        step: Some((0, 1)),
        commands: vec![Program::builtin(["RPUSH".into(), "k".into(), value])],
    };
    let answer = nodes.world().ask(1, op_of(None, &batch), Some(batch.load));
    assert!(
        matches!(
            answer,
            Ok(Outcome::Updated {
                reply: Reply::Ok,
                ..
            })
        ),
        "{answer:?}"
    );
}

/// Counters that are wrong, because their keys expired or were evicted between two commands.
fn expired_early() -> usize {
    let is_wrong = |(keyspace, prefix): &(Keyspace, Option<&str>)| {
        let nodes = Nodes::closing(*prefix);
        let session = begin(&nodes, *keyspace).unwrap();
        let now = nodes.world().trio.time();
        for node in nodes.world().trio.nodes.values_mut() {
            let mut view = ClusterView::clone(node.core.view());
            view.bounds.insert(DATABASE, 1);
            node.core.on_view(Arc::new(view));
            node.core.choose_events(now, Events::parse("EA").unwrap());
        }
        let first = format!("SET k 5 PXAT {}", now.wall_ms() + 500);
        load(&session, &first).unwrap();
        nodes.world().trio.pass_ms(10_000);
        load(&session, &format!("{first};INCR k")).unwrap();
        let key = stored(*keyspace, b"k");
        let name = String::from_utf8(key.to_vec()).unwrap();
        let value = nodes.world().insist(&Op::Get { key }, Some(session.id()));
        session.finish(&[], &mut []).unwrap();
        nodes.world().trio.pass_ms(10_000);
        let is_right = value_of(value).as_deref() == Some("6");
        assert!(!is_right || nodes.world().trio.stored(&name) == same("(deleted)"));
        !is_right
    };
    scopes().filter(is_wrong).count()
}

#[test]
fn nothing_expires_or_is_evicted_until_the_load_ends() {
    assert_eq!(expired_early(), 0);
}

/// Writes that a node takes which was cut off when the load began, and has not heard of it since.
fn written_by_stale_nodes() -> usize {
    let mut harm = 0;
    for ((keyspace, prefix), stale) in scopes().flat_map(|it| [1, 2, 3].map(|n| (it, n))) {
        let nodes = Nodes::closing(prefix);
        nodes.world().stale = Some(stale);
        nodes.world().trio.kill(stale);
        let session = begin(&nodes, keyspace).unwrap();
        load(&session, "SET k 1").unwrap();
        let mut world = nodes.world();
        world.trio.revive(stale);
        world.wait();
        // Each of the others dies in turn, so that the stale node also gets to propose.
        for victim in [stale % 3 + 1, (stale + 1) % 3 + 1] {
            for op in [command(keyspace, "INCR k"), plain_write(keyspace)] {
                harm += usize::from(world.ask(stale, op, None).is_ok());
            }
            world.restart();
            world.kill(victim);
            world.wait();
        }
        harm += usize::from(world.ask(stale, command(keyspace, "INCR k"), None).is_ok());
    }
    harm
}

#[test]
fn a_node_that_has_not_heard_of_the_load_gets_no_write_acknowledged() {
    assert_eq!(written_by_stale_nodes(), 0);
}

#[test]
fn a_load_waits_for_a_reachable_node_that_has_not_heard_of_it() {
    let nodes = Nodes::new();
    let session = begin(&nodes, None).unwrap();
    let mut other = nodes.world().load.clone().unwrap();
    other.id += 7;
    let ask = || {
        let mut world = nodes.world();
        (0..40).for_each(|_| world.wait());
        world.ask(1, get("k"), Some(session.id() + 7))
    };
    nodes.world().stale = Some(3);
    nodes.world().load = Some(other);
    nodes.world().publish();
    assert!(matches!(ask(), Err(RequestError::NotReady(why)) if why.contains("waits")));
    nodes.world().stale = None;
    nodes.world().publish();
    assert!(ask().is_ok());
}

#[test]
fn a_delayed_batch_does_not_run_after_its_marker_is_deleted() {
    for (keyspace, node) in KEYSPACES
        .into_iter()
        .flat_map(|it| [1, 2, 3].map(|n| (it, n)))
    {
        let nodes = Nodes::new();
        let session = begin(&nodes, keyspace).unwrap();
        let (load, others) = (session.id(), [node % 3 + 1, (node + 1) % 3 + 1]);
        let wires = others.map(|other| (id(node), id(other)));
        nodes.world().trio.delayed.extend(wires);
        let tag = nodes
            .world()
            .submit(node, batch(keyspace, load, "INCR k"), Some(load));
        let mut world = nodes.world();
        let was_proposed = world.trio.node(node).core.layers.proposer.holds(b"k");
        world.load.as_mut().unwrap().id += 1;
        world.publish();
        world.trio.delayed.clear();
        // A round that has its ballot already loses against every later one.
        assert!(world.trio.wait_for(tag, "a batch").is_err() || was_proposed);
    }
}

/// Keys that are wrong after an import during which nodes and the loader crash.
fn loaded_wrongly() -> usize {
    let counters = Vec::from_iter((0..12).map(|it| format!("n{it}")));
    // Two long lists in different slots of one partition.
    let names = (0..).map(|it| format!("l{it}"));
    let lists = names.filter(|it| partition_of(it.as_bytes(), PARTITIONS).0 == 0);
    let lists = Vec::from_iter(lists.take(2));
    let step = counters.iter().map(|key| format!("INCR {key};"));
    let elements = format!(" {}", "x".repeat(500)).repeat(8);
    let step = step.chain(lists.iter().map(|key| format!("RPUSH {key}{elements};")));
    let commands = (String::from_iter(step) + ";").repeat(10);
    let (mut harm, mut crashes) = (0, 0);
    for (seed, keyspace) in (0..8).zip(KEYSPACES.into_iter().cycle()) {
        let nodes = Nodes::new();
        nodes.world().faults = Some(SplitMix64::new(seed));
        let import = || {
            let session = begin(&nodes, keyspace)?;
            if session.note().stage != Stage::Loaded {
                load(&session, &commands)?;
            }
            session.finish(&[], &mut [])
        };
        while let Err(error) = import() {
            assert!(
                matches!(error, Error::Unavailable(_)),
                "seed {seed}: {error}"
            );
        }
        let is = |text: String, expected| read(&nodes, keyspace, &text) == Reply::Integer(expected);
        let counters = counters.iter().map(|it| is(format!("INCRBY {it} 0"), 10));
        let lists = lists.iter().map(|it| is(format!("LLEN {it}"), 80));
        harm += counters.chain(lists).filter(|is_right| !is_right).count();
        crashes += nodes.world().crashes;
    }
    assert!(crashes >= 16, "{crashes}");
    harm
}

#[test]
fn each_command_takes_effect_once_although_nodes_and_the_loader_crash() {
    assert_eq!(loaded_wrongly(), 0);
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn the_planted_bugs_of_loading_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(Mutation::MarkerWrittenApart, loaded_wrongly);
    assert_noticed(Mutation::SweepWhileLoading, expired_early);
    assert_noticed(Mutation::ExpiryWhileLoading, expired_early);
    assert_noticed(Mutation::LoadKeepsOldEpochs, written_by_stale_nodes);
}

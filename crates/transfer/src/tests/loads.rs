//! Loads under faults, their stages, and exports beside writers.

use mds_commands::Reply;
use mds_types::random::SplitMix64;

use super::*;

/// Commands of which most must not run twice, or out of order.
fn history(random: &mut SplitMix64, has_databases: bool) -> String {
    let mut commands = Vec::new();
    for number in 0..120 {
        let (key, database) = (random.below(4), random.below(3));
        commands.push(match random.below(if has_databases { 40 } else { 32 }) {
            0 => "FLUSHDB".to_owned(),
            1 => format!("DEL n{key} l{key}"),
            2 => format!("SET n{key} 5 PXAT 1"),
            3 => format!("MSET n{key} 1 n{database} 2"),
            4..8 => format!("PERSIST n{key}"),
            8..16 => format!("incr n{key}"),
            16..20 => format!("LPOP l{key}"),
            20..32 => format!("RPUSH l{key} {number} {}", "x".repeat(200)),
            32..36 => format!("SELECT {database}"),
            36..39 => format!("MOVE l{key} 3;SELECT 3;RPUSH l{key} moved;SELECT {database}"),
            _ => format!("COPY n{key} c DB 4 REPLACE"),
        });
    }
    commands.join(";")
}

#[test]
fn every_command_takes_effect_once_however_often_an_import_is_interrupted() {
    let mut crashes = 0;
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let mapping = if seed % 4 == 0 {
            Mapping::Into(None)
        } else {
            Mapping::All
        };
        let commands = aof(&history(&mut random, mapping == Mapping::All));
        let snapshot = as_rdb(
            &imported(&aof("RPUSH l0 a b;SET n1 9")),
            rdb::Dialect::Redis,
        );
        let file = [snapshot.unwrap(), commands].concat();
        let (rules, calm, troubled) = (
            Rules {
                mapping,
                ..Rules::default()
            },
            Fake::default(),
            Fake::default(),
        );
        import(&calm, &rules, &file).unwrap();
        troubled.lock().faults = Some(random);
        while let Err(error) = import(&troubled, &rules, &file) {
            assert_eq!(error, Error::Unavailable("crash".to_owned()), "seed {seed}");
            crashes += 1;
        }
        assert_eq!(
            as_json_lines(&troubled),
            as_json_lines(&calm),
            "seed {seed}"
        );
    }
    assert!(crashes > 40, "{crashes}");
}

#[test]
fn commands_are_replayed_as_a_replica_runs_them() {
    let cluster = imported(&aof(
        "SET s 5 PXAT 1;INCR s;MOVE s 1;SELECT 1;PERSIST s;COPY s t DB 1;\
         SELECT 2;SET gone 5 PXAT 1;FLUSHDB;INCR gone;PUBLISH channel message",
    ));
    assert_eq!(cluster.ask(Some(1), "GET t"), Reply::text("6"));
    assert_eq!(cluster.ask(Some(2), "GET gone"), Reply::text("1"));
    assert_eq!(cluster.record_count(), 3, "no marker is left");
}

#[test]
fn a_command_that_cannot_be_replayed_stops_the_load() {
    let rules = Rules {
        mapping: Mapping::Into(None),
        ..Rules::default()
    };
    for (commands, expected) in [
        ("SWAPDB 0 1", "the command `SWAPDB` cannot be replayed"),
        ("BF.ADD k 1", "key `k` of database 0: the command `BF.ADD`"),
        (
            "MDS.XLOAD k IDS 0-0 0-0 0",
            "the command `MDS.XLOAD` cannot",
        ),
        ("RENAME a b", "uses keys of several slots"),
        ("SELECT 1;SET k v", "--source-db"),
        (
            "SET k v;LPOP k",
            "the command `LPOP` `k` failed in the Cluster port: WRONGTYPE",
        ),
    ] {
        let cluster = Fake::default();
        let why = import(&cluster, &rules, &aof(commands))
            .unwrap_err()
            .to_string();
        assert!(why.contains(expected), "{why}");
        assert!(cluster.lock().load.is_some());
    }
}

#[test]
fn libraries_are_installed_as_they_are_in_the_end() {
    let load = |name: &str| {
        let text = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        format!(
            "*3\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n${}\r\n{text}\r\n",
            text.len()
        )
        .into_bytes()
    };
    let cluster = imported(&[load("one"), load("two"), aof("FUNCTION DELETE one")].concat());
    let libraries = &cluster.lock().libraries;
    assert!(matches!(&libraries[..], [only] if only.starts_with(b"#!lua name=two")));
    assert!(
        check(&load("-"))
            .unwrap()
            .obstacles
            .contains_key(&Skip::Functions)
    );
}

#[test]
fn keys_are_deleted_only_if_the_user_has_asked_for_that() {
    let cluster = Fake::default();
    cluster.ask(Some(3), "SET old v");
    let refused = Session::begin(&cluster, &plan(Mapping::All)).err().unwrap();
    assert!(refused.to_string().starts_with("database 3 has keys"));
    assert!(cluster.lock().load.is_none());

    let session = Session::begin(&cluster, &plan(Mapping::Into(Some(2)))).unwrap();
    let other = Session::begin(&cluster, &plan(Mapping::Into(Some(1))))
        .err()
        .unwrap();
    assert!(other.to_string().contains("is in progress"));
    let mut importer = Importer::new(
        Rules {
            mapping: session.note().mapping,
            ..Rules::default()
        },
        Some(session.loader(0, 1)),
    );
    file::read(&mut &aof("SET a 1;SET b 1 PXAT 1")[..], true, &mut importer).unwrap();
    importer.loader().unwrap().flush().unwrap();
    session.abort().unwrap();
    assert_eq!(cluster.record_count(), 1);
    assert!(cluster.lock().load.is_none());
    importer.replay(9, vec!["INCR".into(), "a".into()]).unwrap();
    assert_eq!(importer.loader().unwrap().flush(), Err(Error::Ended));

    let replacing = Plan {
        replaces: true,
        ..plan(Mapping::All)
    };
    Session::begin(&cluster, &replacing).unwrap();
    assert_eq!(cluster.record_count(), 0);
}

#[test]
fn a_value_that_changes_while_it_is_exported_is_whole_or_reported() {
    let elements = String::from_iter((0..2_000).map(|it| format!(" {it:020}")));
    let cluster = imported(&aof(&format!("RPUSH l{elements}")));
    // Each rotation changes the pages at both ends.
    cluster.lock().interference = Some(("LMOVE l l LEFT RIGHT", 12));
    let lines = as_json_lines(&cluster);
    assert_eq!(lines, as_json_lines(&cluster));
    assert_eq!(lines.lines().count(), 2);

    cluster.lock().interference = Some(("LMOVE l l LEFT RIGHT", usize::MAX));
    let why = as_rdb(&cluster, rdb::Dialect::Redis)
        .unwrap_err()
        .to_string();
    assert!(why.starts_with("key `l` of database 0 changed"), "{why}");
}

#[test]
fn an_outage_does_not_leave_the_batches_tiny() {
    let cluster = Fake::default();
    cluster.lock().outages = 20;
    let rules = Rules {
        mapping: Mapping::Into(Some(0)),
        ..Rules::default()
    };
    import(&cluster, &rules, &aof(&"INCR n;".repeat(1_000))).unwrap();
    assert_eq!(cluster.ask(Some(0), "GET n"), Reply::text("1000"));
    assert!(cluster.lock().rounds < 12);
}

//! Restores into empty and serving clusters, with the faults that a cluster can show.

use mds_testcluster::INDEX;
use mds_transfer::wire::State;
use mds_transfer::{Session, Stage};
use mds_types::random::SplitMix64;

use super::*;

fn restore_under_faults(store: &Memory, options: &Restore, target: &Fake, seed: u64) -> Restored {
    target.lock().faults = Some(SplitMix64::new(seed));
    let ends = |_| match store.restore(options, target) {
        Err(Error::Unavailable(_)) => None,
        other => Some(other.unwrap()),
    };
    let restored = (0..10_000).find_map(ends).unwrap();
    target.lock().faults = None;
    assert_eq!(target.lock().load, None);
    restored
}

struct FailsBeforeOpening;

impl Hooks for FailsBeforeOpening {
    fn before_opening(&self) -> Result<()> {
        Err(Error::Ended)
    }
}

fn text(value: &'static str) -> Reply {
    Reply::Bulk(value.into())
}

#[test]
fn all_types_arrive_once_in_another_number_of_partitions() {
    let (cluster, store) = (all_types(), Memory::default());
    store.back_up(&cluster);
    let expected = content(&cluster);
    for (seed, existing) in (0..4).zip([Existing::Refused, Existing::Kept].repeat(2)) {
        let options = Restore {
            existing,
            ..Restore::default()
        };
        let target = Fake::default();
        restore_under_faults(&store, &options, &target, seed);
        assert_eq!(content(&target), expected, "seed {seed}");
    }
}

#[test]
fn existing_keys_stop_a_restore_or_stay_or_go() {
    let (cluster, store) = (all_types(), Memory::default());
    store.back_up(&cluster);
    let original = content(&cluster);
    for command in ["SET l newer", "SET added 1", "DEL z", "DEL h"] {
        cluster.ask(Some(0), command);
    }
    cluster.ask(None, "SET c:long newer");
    cluster.ask(None, "SET c:text newer");
    let (changed, mut options) = (content(&cluster), Restore::default());
    let error = store.restore(&options, &cluster).unwrap_err();
    assert!(error.to_string().contains("--keep-existing"), "{error}");
    assert_eq!(
        (content(&cluster), &cluster.lock().load),
        (changed.clone(), &None)
    );
    options.existing = Existing::Kept;
    restore_under_faults(&store, &options, &cluster, 1);
    let merged = Content::from_iter(original.clone().into_iter().chain(changed));
    assert_eq!(content(&cluster), merged);
    options.existing = Existing::Deleted;
    restore_under_faults(&store, &options, &cluster, 2);
    assert_eq!(content(&cluster), original);
}

#[test]
fn skipped_keys_are_counted_and_named_even_after_an_interruption() {
    let store = Memory::default();
    store.back_up(&strings(100));
    let options = Restore {
        existing: Existing::Kept,
        ..Restore::default()
    };
    for seed in 0..4 {
        let target = strings(3);
        target.ask(Some(1), "SET key:050 newer");
        target.ask(Some(1), "SET other 1");
        target.ask(None, "SET c:70 expired");
        target
            .lock()
            .db
            .records
            .get_mut(&b"c:70"[..])
            .unwrap()
            .expires_at_ms = Some(1);
        let Restored { keys, skipped, .. } = restore_under_faults(&store, &options, &target, seed);
        assert_eq!(keys, [(None, 97), (Some(1), 96)].into());
        assert_eq!((skipped.count(), skipped.changed), (7, 1));
        assert_eq!(skipped.names[0].to_string(), "`key:050` of database 1");
        assert_eq!(target.ask(None, "TTL c:70"), Reply::Integer(-1));
    }
}

#[test]
fn a_prefix_is_restored_and_aborted_without_touching_other_keys() {
    let (cluster, store) = (strings(30), Memory::default());
    store.back_up(&cluster);
    let mut options = Restore {
        keyspaces: [(Some(1), Some(1))].into(),
        prefix: "key:01".into(),
        existing: Existing::Deleted,
        ..Restore::default()
    };
    let original = cluster.ask(Some(1), "GET key:015");
    for key in ["key:009", "key:00\u{7f}", "key:01", "key:015", "key:02"] {
        ask(&cluster, Some(1), format!("SET {key} newer"));
    }
    let mut others = content(&cluster);
    others.retain(|(_, name), _| !name.starts_with(b"key:01"));
    let repository = store.repository(None);
    let manifest = repository
        .manifest(&repository.find(None).unwrap())
        .unwrap();
    let contents = Contents::open(&repository, &manifest).unwrap();
    let prepared = options.prepare(&contents, &store).unwrap();
    assert!(prepared.run(&cluster, &store, &FailsBeforeOpening).is_err());
    assert_eq!(cluster.lock().prefixes, [&b"key:01"[..], b"\0restoring"]);
    let note = cluster.lock().load.clone().unwrap().note;
    assert!(serde_json::from_str::<mds_transfer::Note>(&note).is_err());
    let session = Session::current(&cluster).unwrap().unwrap();
    assert_eq!(session.note().stage, Stage::Loading);
    session.abort().unwrap();
    assert_eq!(content(&cluster), others);

    options.existing = Existing::Refused;
    assert_eq!(
        store.restore(&options, &cluster).unwrap().keys[&Some(1)],
        10
    );
    assert_eq!(content(&cluster).len(), others.len() + 10);
    assert_eq!(cluster.ask(Some(1), "GET key:015"), original);
    assert_eq!(cluster.ask(Some(1), "GET key:009"), text("newer"));
    assert!(store.restore(&options, &cluster).is_err());
    options.keyspaces = [(Some(1), None)].into();
    store.restore(&options, &cluster).unwrap();
    assert_eq!(cluster.ask(None, "GET key:015"), original);
}

#[test]
fn an_aborted_merge_leaves_only_whole_keys() {
    let (cluster, store, target) = (Fake::default(), Memory::default(), Fake::default());
    // The first batch ends within the second list.
    let elements = format!(" {:04000}", 0).repeat(400);
    for n in 0..3 {
        ask(&cluster, Some(0), format!("RPUSH l{n}{elements}"));
    }
    store.back_up(&cluster);
    let options = Restore {
        existing: Existing::Kept,
        ..Restore::default()
    };
    target.ask(Some(0), "SET own 1");
    store.interrupted_at.set(Some(2));
    assert!(store.restore(&options, &target).is_err());
    let names = || Vec::from_iter(content(&target).into_keys().map(|(_, name)| name));
    assert!(names()[0].starts_with(b"\0restoring"));
    Session::current(&target).unwrap().unwrap().abort().unwrap();
    assert_eq!(names(), ["l0", "own"]);
    assert_eq!(target.ask(Some(0), "LLEN l0"), Reply::Integer(400));
}

#[test]
fn a_doubtful_backup_changes_nothing() {
    let (cluster, store) = (strings(10), Memory::default());
    store.back_up(&cluster);
    let mut options = Restore {
        existing: Existing::Deleted,
        ..Restore::default()
    };
    let refusal = |store: &Memory, options: &Restore| {
        let rounds = cluster.lock().rounds;
        let error = store.restore(options, &cluster).unwrap_err();
        assert_eq!(cluster.lock().load, None);
        assert_eq!(cluster.lock().rounds, rounds);
        error.to_string()
    };
    let (damaged, (name, _)) = (
        store.copy(),
        store.list("data").unwrap().pop_last().unwrap(),
    );
    damaged.delete(&name).unwrap();
    assert_eq!(
        refusal(&damaged, &options),
        format!("memory/{name}: the file is missing")
    );
    store.back_up(&Fake::default());
    assert!(refusal(&store, &options).contains("has none of the keys"));
    let cutter = Cutter {
        loading: vec![4],
        ..Cutter::of(&cluster)
    };
    store.create(&cutter, super::options()).unwrap();
    let why = refusal(&store, &options);
    assert!(why.contains("is incomplete") && why.contains("--backup"));
    options.keyspaces = [(Some(4), Some(1))].into();
    let why = refusal(&store, &options);
    assert!(why.contains("database 4 is left out"), "{why}");
    // Naming that instant would be refused too.
    assert!(!why.contains("--backup"), "{why}");
}

#[test]
fn no_key_is_deleted_for_a_value_that_the_target_would_refuse() {
    let half = "x".repeat((8 << 20) + 1);
    let cluster = imported(&aof(&format!("HSET hash {half} {half}")));
    let store = Memory::default();
    store.back_up(&cluster);
    let repository = store.repository(None);
    let catalog = Catalog::read(&repository, &store).unwrap();
    let manifest = repository.open(&catalog.entries[0].description.id).unwrap();
    let contents = Contents::open(&repository, &manifest).unwrap();
    let options = Restore {
        existing: Existing::Deleted,
        ..Restore::default()
    };
    let prepared = options.prepare(&contents, &store).unwrap();
    let refusal = |lower: fn(&mut State)| {
        let mut target = mds_transfer::Cluster::state(&cluster).unwrap();
        lower(&mut target);
        let error = prepared.check_sizes(&target, &store).err();
        error.map(|error| error.to_string()).unwrap_or_default()
    };
    assert!(refusal(|target| target.value_bytes_max = 1 << 20).contains("value_bytes_max"));
    assert!(refusal(|target| target.element_bytes_max = Some(8 << 20)).contains("memory_max"));
    assert_eq!(
        refusal(|target| target.element_bytes_max = Some(17 << 20)),
        ""
    );

    let into_the_cluster_port = Restore {
        keyspaces: [(Some(0), None)].into(),
        ..options.clone()
    };
    let prepared = into_the_cluster_port.prepare(&contents, &store).unwrap();
    let target = mds_transfer::Cluster::state(&cluster).unwrap();
    let error = prepared.check_sizes(&target, &store).unwrap_err();
    assert!(error.to_string().contains("the Cluster port"), "{error}");
}

#[test]
fn a_restore_without_its_way_back_opens_the_keys_unchanged() {
    struct Refuses<'a>(&'a Fake);

    impl Hooks for Refuses<'_> {
        fn before_deleting(&self) -> Result<Option<String>> {
            assert!(self.0.lock().load.is_some());
            Err(Error::Refused("the backup is failing".to_owned()))
        }
    }

    let cluster = strings(3);
    let store = Memory::default();
    let manifest = store.back_up(&cluster);
    cluster.ask(Some(1), "SET newer 1");
    let before = content(&cluster);
    let options = Restore {
        existing: Existing::Deleted,
        ..Restore::default()
    };
    let repository = store.repository(None);
    let contents = Contents::open(&repository, &manifest).unwrap();
    let prepared = options.prepare(&contents, &store).unwrap();
    assert!(prepared.run(&cluster, &store, &Refuses(&cluster)).is_err());
    assert_eq!(cluster.lock().load, None);
    assert_eq!(content(&cluster), before);
}

#[test]
fn settings_of_the_target_stay() {
    let cluster = Fake::default();
    let (mut manifest, cutter) = (Memory::default().back_up(&cluster), Cutter::of(&cluster));
    let users = |all: &[(&str, &str)]| all.iter().map(|it| (it.0.into(), it.1.into())).collect();
    manifest.users = users(&[("admin", "on #old"), ("app", "on"), ("default", "off")]);
    manifest.database_limits = [(1, 10), (2, 20), (3, 30)].into();
    manifest.volatile_limits = [(4, 40), (5, 50)].into();
    manifest.size_caps = [(9, 90)].into();
    let mut target = cutter.source().unwrap();
    target.users = users(&[("admin", "on #new"), ("default", "on nopass ~* &* +@all")]);
    target.bounds = [(2, 5), (5, 5)].into();
    target.volatile_limits = [(3, 5)].into();
    let expected = Settings {
        users: users(&[("app", "on"), ("default", "off")]),
        kept_users: vec!["admin".to_owned()],
        database_limits: [(1, 10), (4, 40), (9, 90)].into(),
        volatile_databases: vec![4],
        capped_databases: vec![9],
        default_keyspace: None,
    };
    assert_eq!(Settings::missing(&manifest, &target), expected);
    target.users = users(&[("default", "on #own ~* &* +@all")]);
    assert_eq!(
        Settings::missing(&manifest, &target).kept_users,
        ["default"]
    );
}

#[test]
fn only_values_without_pages_are_stored_as_records() {
    let cluster = Fake::default();
    for wrong in [
        "k 1 0 \u{1}",
        "k 6 0 a",
        "k 7 0 a",
        "k 9 0 a",
        "k 1 -1 a",
        "k 1 0 a XX",
    ] {
        let reply = cluster.ask(None, format!("MDS.RECORD {wrong}").leak());
        assert!(matches!(reply, Reply::Error(_)), "{wrong}");
    }
    assert!(mds_commands::find_public(b"MDS.RECORD").is_none());
}

#[test]
fn indexes_are_restored_as_keys_are() {
    const OTHER: &str = "FT.CREATE i PREFIX 1 j: SCHEMA a TAG";
    const WIDE: &str = "FT.CREATE wide SCHEMA a TAG";
    const QUERY: &str = "FT.SEARCH i * SORTBY n";
    let source = Fake::with_search(&format!(
        r#"{INDEX};JSON.SET j:1 $ {{"n":1}};JSON.SET j:2 $ {{"n":0}}"#
    ));
    let store = Memory::default();
    let manifest = store.back_up(&source);
    assert_eq!(store.read(&manifest.id, None), Ok(content(&source)));
    for (seed, (before, existing, prefix, after)) in (0..).zip([
        (&[][..], Existing::Refused, "", &[INDEX][..]),
        (&[INDEX], Existing::Refused, "", &[INDEX]),
        (&[OTHER, WIDE], Existing::Deleted, "", &[INDEX]),
        (&[OTHER, WIDE], Existing::Deleted, "j", &[WIDE, INDEX]),
        (&[OTHER], Existing::Kept, "", &[OTHER]),
        (&[], Existing::Deleted, "j:1", &[]),
    ]) {
        let target = Fake::with_search(&before.join(";"));
        let options = Restore {
            existing,
            prefix: prefix.into(),
            ..Restore::default()
        };
        let restored = restore_under_faults(&store, &options, &target, seed);
        assert_eq!(target.indexes(0), after, "case {seed}");
        assert_eq!(restored.indexes_left_out.is_empty(), after.contains(&INDEX));
        if after.contains(&INDEX) {
            assert_eq!(restored.keys[&Some(0)], 2);
            assert_eq!(target.ask(Some(0), QUERY), source.ask(Some(0), QUERY));
        }
    }
}

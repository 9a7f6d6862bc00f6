//! Damaged, newer and encrypted files, and the backups of released versions.

use std::fs;
use std::io::Cursor;
use std::path::Path;

use mds_testcluster::import;
use mds_transfer::{Rules, json_lines};
use mds_types::random::SplitMix64;

use super::*;

pub(super) fn key(digit: &str) -> Option<SecretKey> {
    Some(SecretKey::parse(&digit.repeat(64)).unwrap())
}

pub(super) fn edit(store: &Memory, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = store.files.borrow()[name].to_vec();
    change(&mut bytes);
    (store.files.borrow_mut()).insert(name.to_owned(), bytes.into());
}

/// Damages a file, or replaces it with another.
pub(super) fn garble(store: &Memory, name: &str, other: &str, random: &mut SplitMix64) {
    let other = store.files.borrow()[other].to_vec();
    edit(store, name, |bytes| {
        let within = [bytes.len().min(60), bytes.len()][random.below(2) as usize];
        let at = random.below(within as u64) as usize;
        match random.below(8) {
            0 => bytes.truncate(at),
            1 => bytes.push(0),
            2 => *bytes = other,
            3 => bytes.insert(at.max(10), u8::MAX),
            _ => bytes[at] ^= 1 << random.below(8),
        }
    });
}

#[test]
fn a_restore_that_skips_damage_loads_only_whole_and_current_keys_and_names_the_rest() {
    let (cluster, intact) = (strings(60), Memory::default());
    ask(
        &cluster,
        Some(1),
        format!("RPUSH long{}", " element".repeat(300)),
    );
    intact.back_up(&cluster);
    cluster.ask(Some(1), "SET key:003 new");
    cluster.ask(Some(1), "DEL key:004");
    let (manifest, expected) = (intact.back_up(&cluster), content(&cluster));
    let names = Vec::from_iter(intact.list("data").unwrap().into_keys());
    for seed in 0..60 {
        let (store, target) = (intact.copy(), Fake::default());
        let [name, other] = [0, 1].map(|it| &names[(seed + it) % names.len()]);
        garble(&store, name, other, &mut SplitMix64::new(seed as u64));
        assert!(store.restore(&Restore::default(), &target).is_err());
        let repository = store.repository(None);
        let mut contents = Contents::open(&repository, &manifest).unwrap();
        contents.skip_damage();
        let restored = store.load(&Restore::default(), &contents, &target).unwrap();
        let (found, losses) = (content(&target), contents.losses().unwrap());
        assert!(
            found.iter().all(|it| expected.iter().any(|own| own == it)),
            "seed {seed}"
        );
        assert_eq!(restored.keys.values().sum::<u64>(), found.len() as u64);
        assert!(found.len() > expected.len() / 2 && (found == expected || !losses.is_empty()));
    }
}

#[test]
fn any_damage_is_found_and_names_its_file() {
    let cluster = strings(12);
    let expected = content(&cluster);
    for key in [None, key("a")] {
        let intact = Memory::default();
        let created = options().run(
            &Cutter::of(&cluster),
            &intact.repository(key.clone()),
            &intact,
        );
        let manifest = created.unwrap().manifest;
        let names = Vec::from_iter(intact.files.borrow().keys().cloned());
        for seed in 0..300 {
            let (mut random, store) = (SplitMix64::new(seed), intact.copy());
            let name = &names[seed as usize % names.len()];
            garble(
                &store,
                name,
                &names[(seed as usize + 1) % names.len()],
                &mut random,
            );
            match store.read(&manifest.id, key.clone()) {
                Err(Error::Input(why)) if why.starts_with(&format!("memory/{name}: ")) => {}
                other => panic!("seed {seed}, {name}: {other:?}"),
            }
            // A reader that does not hash whole files first relies on the blocks' checksums.
            let repository = store.repository(key.clone());
            let read = content_of(&Contents::open(&repository, &manifest).unwrap());
            assert!(
                read.is_err() || read.as_ref() == Ok(&expected),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_denied_read_is_no_damage() {
    let store = Memory::default();
    let id = store.back_up(&strings(1)).id;
    store.denies_data.set(true);
    assert!(matches!(store.read(&id, None), Err(Error::Refused(_))));
}

#[test]
fn a_location_has_one_key_or_none() {
    let (cluster, plain, store) = (strings(5), Memory::default(), Memory::default());
    let create = |key| options().run(&Cutter::of(&cluster), &store.repository(key), &store);
    let id = create(key("a")).unwrap().manifest.id;
    assert_eq!(store.read(&id, key("A")), Ok(content(&cluster)));
    let shows_a_name = |store: &Memory| {
        let mut files = store.files.borrow().clone().into_values();
        files.any(|file| file.windows(3).any(|it| it == b"c:1"))
    };
    let plain_id = plain.back_up(&cluster).id;
    assert!(shows_a_name(&plain) && !shows_a_name(&store));
    for (error, words) in [
        (store.read(&id, key("b")).unwrap_err(), "another key"),
        (store.read(&id, None).unwrap_err(), "--key-file"),
        (create(key("b")).unwrap_err(), "another key"),
        (create(None).unwrap_err(), "--key-file"),
        (
            plain.read(&plain_id, key("a")).unwrap_err(),
            "not encrypted",
        ),
    ] {
        let is_right = |why: &str| why.starts_with("memory/backups/") && why.contains(words);
        assert!(
            matches!(&error, Error::Refused(why) if is_right(why)),
            "{error}"
        );
    }
    for text in ["", "ab", &"g".repeat(64), &"a".repeat(65), &"+1".repeat(32)] {
        assert!(SecretKey::parse(text).is_none(), "{text}");
    }
}

#[test]
fn a_newer_format_is_left_alone() {
    let (cluster, store) = (strings(5), Memory::default());
    let mut manifest = store.back_up(&cluster);
    edit(&store, &format!("backups/{}", manifest.id), |bytes| {
        bytes[9] = 27
    });
    let before = store.files.borrow().clone();
    let named = Retention::AllBut(manifest.id.clone());
    manifest.feature_level += 1;
    for error in [
        store.read(&manifest.id, None).err(),
        store.create(&Cutter::of(&cluster), options()).err(),
        store.prune(&named).err(),
        Contents::open(&store.repository(None), &manifest).err(),
    ] {
        assert!(matches!(&error, Some(Error::Refused(why)) if why.contains("newer version")));
    }
    assert_eq!(*store.files.borrow(), before);
}

#[test]
fn a_backup_does_not_build_on_damage_and_pruning_does_not_guess() {
    let (cluster, intact) = (strings(20), Memory::default());
    let first = intact.back_up(&cluster).id;
    let manifest = format!("backups/{first}");
    let (data, _) = intact.list("data").unwrap().pop_first().unwrap();
    for (name, is_deleted) in [(&data, true), (&data, false), (&manifest, false)] {
        let store = intact.copy();
        match is_deleted {
            true => store.delete(name).unwrap(),
            false => edit(&store, name, |bytes| bytes[20] ^= 1),
        }
        let second = store.back_up(&cluster).id;
        assert!(store.notes.borrow().contains(name));
        assert_eq!(store.read(&second, None), Ok(content(&cluster)));
        let all = Retention::Scheduled(Keep {
            count: 9,
            within_ms: 0,
            periods: [0; 4],
        });
        let files = store.bytes("data");
        let damaged = store.prune(&all).unwrap().damaged;
        assert_eq!(damaged.contains(&first), *name == manifest);
        assert_eq!(store.bytes("data"), files);
        store.prune(&Retention::AllBut(first.clone())).unwrap();
        assert_eq!(store.read(&second, None), Ok(content(&cluster)));
    }
}

#[test]
fn verification_follows_the_links_to_pages() {
    struct WithoutPages<'a>(Cutter<'a>);

    impl Cuts for WithoutPages<'_> {
        fn source(&self) -> Result<Source> {
            self.0.source()
        }

        fn take(&self, wanted: &Wanted) -> Result<Cut> {
            let cut = self.0.take(wanted);
            let is_lost = |it: &Record| mds_commands::is_page(&it.key) && it.key.ends_with(&[2]);
            let mut pinned = self.0.pinned.borrow_mut();
            pinned
                .iter_mut()
                .for_each(|it| it.retain(|it| !is_lost(it)));
            cut
        }

        fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
            self.0.page(token, after)
        }

        fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
            self.0.changes(queries)
        }

        fn release(&self, id: &str) {
            self.0.release(id);
        }
    }

    let (cluster, store) = (Fake::default(), Memory::default());
    ask(
        &cluster,
        None,
        format!("RPUSH long{}", " element".repeat(300)),
    );
    let created = store.create(&WithoutPages(Cutter::of(&cluster)), options());
    let error = store.read(&created.unwrap().manifest.id, None).unwrap_err();
    assert!(error.to_string().contains("key `long`"), "{error}");
}

pub(super) fn load(store: &Memory, root: &Path, name: &str) {
    match fs::read_dir(root.join(name)) {
        Ok(entries) => entries.for_each(|entry| {
            let name = Path::new(name).join(entry.unwrap().file_name());
            load(store, root, name.to_str().unwrap());
        }),
        Err(_) => (store.put(name, vec![fs::read(root.join(name)).unwrap().into()])).unwrap(),
    }
}

/// The wish that `--before-flush` offers in its place, for a flush without an ID.
fn offer_before_flush(store: &Memory, key: Option<SecretKey>) -> Which {
    let catalog = Catalog::read(&store.repository(key), store).unwrap();
    let choice = choose(&catalog, &store.wish(Which::BeforeFlush)).unwrap();
    let offer = choice.doubt.unwrap().alternatives.remove(0);
    assert!(matches!(offer.which, Which::At(_)), "{offer:?}");
    offer.which
}

/// These files must never be written again: they stand for the backups that users have.
#[test]
fn backups_of_format_1_are_read_and_restored() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/fixtures/backup-1");
    let expected = fs::read(root.join("expected.jsonl")).unwrap();
    let expected_content = content(&imported(&expected));
    for (folder, key) in [("plain", None), ("encrypted", key("5"))] {
        let store = Memory::default();
        load(&store, &root.join(folder), "");
        let repository = store.repository(key.clone());
        let manifest = repository
            .manifest(&repository.find(None).unwrap())
            .unwrap();
        assert_eq!(
            store.read(&manifest.id, key).as_ref(),
            Ok(&expected_content)
        );
        assert_eq!(manifest.database_limits, [(3, 1_000_000)].into());
        assert!(manifest.users["reader"].starts_with("on #$argon2id$"));
        let (contents, target) = (
            Contents::open(&repository, &manifest).unwrap(),
            Fake::default(),
        );
        let options = Restore {
            has_libraries: true,
            ..Restore::default()
        };
        store.load(&options, &contents, &target).unwrap();
        assert_eq!(content(&target), expected_content);
        assert_eq!(target.lock().libraries.len(), 1);
        for (existing, expected) in [(Existing::Kept, (0, 1)), (Existing::Deleted, (1, 0))] {
            let again = Restore {
                existing,
                ..options.clone()
            };
            let restored = store.load(&again, &contents, &target).unwrap();
            assert_eq!(
                (restored.libraries, restored.library_conflicts.len()),
                expected
            );
        }
        assert_eq!(target.lock().libraries.len(), 1);
        let mut writer = json_lines::Writer::new(Cursor::new(Vec::new()));
        let name = Bytes::from("long:list");
        assert_eq!(
            contents.export(Some(0), Names::Exactly(&name), &mut writer),
            Ok(1)
        );
        let line = writer.finish().unwrap().into_inner();
        assert!(expected.windows(line.len()).any(|it| it == line));
    }
}

/// An encrypted chain of `start --backup`. Its files must never be written again either.
#[test]
fn a_chain_of_format_2_is_read() {
    let (root, store) = (Path::new(env!("CARGO_MANIFEST_DIR")), Memory::default());
    load(&store, &root.join("src/tests/fixtures/backup-2"), "");
    let repository = store.repository(key("5"));
    for (which, keys, greeting, fields) in [
        (offer_before_flush(&store, key("5")), 6, "hello", 1_000),
        (Which::Latest, 5, "bye", 999),
    ] {
        let name = store.choose(which, key("5")).unwrap();
        let (manifest, target) = (repository.open(&name).unwrap(), Fake::default());
        let contents = Contents::open(&repository, &manifest).unwrap();
        store.load(&Restore::default(), &contents, &target).unwrap();
        assert_eq!(content(&target).len(), keys);
        assert_eq!(
            target.ask(Some(0), "GET greeting"),
            Reply::Bulk(greeting.into())
        );
        assert_eq!(target.ask(Some(0), "HLEN h"), Reply::Integer(fields));
    }
}

/// A plain chain of `start --backup`, with a hash of 300 fields in pages.
#[test]
fn the_continuous_backup_of_4b0fa3ad_is_restored() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let store = Memory::default();
    load(&store, &root.join("src/tests/fixtures/backup-4b0fa3ad"), "");
    let before_flush = offer_before_flush(&store, None);
    for (which, keys, greeting, fields, exists_in_flushed) in [
        (before_flush, 7, "hello", 300, "EXISTS flushed"),
        (Which::Latest, 6, "bye", 299, "EXISTS after"),
    ] {
        let target = Fake::default();
        store
            .restore_as(which, &Restore::default(), &target)
            .unwrap();
        assert_eq!(content(&target).len(), keys);
        for (database, command, reply) in [
            (0, "GET greeting", Reply::Bulk(greeting.into())),
            (0, "HLEN paged", Reply::Integer(fields)),
            (0, "HGET paged field:299", Reply::Bulk("value".into())),
            (0, "LLEN list", Reply::Integer(800)),
            (0, "XLEN stream", Reply::Integer(1)),
            (0, "EXPIRETIME expiring", Reply::Integer(4_102_444_800)),
            (3, exists_in_flushed, Reply::Integer(1)),
        ] {
            assert_eq!(target.ask(Some(database), command), reply, "{command}");
        }
    }
}

/// A plain chain of 2d7f7b14's `start --backup`, beside that node's last export.
#[test]
fn a_chain_of_format_3_is_restored_with_its_search_index() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/fixtures/backup-3");
    let store = Memory::default();
    load(&store, &root.join("plain"), "");
    let expected = Fake::with_search("");
    let exported = fs::read(root.join("expected.jsonl")).unwrap();
    import(&expected, &Rules::default(), &exported).unwrap();
    assert_eq!(content(&expected).len(), 10);

    let name = store.choose(Which::Latest, None).unwrap();
    assert_eq!(store.read(&name, None), Ok(content(&expected)));
    let manifest = store.repository(None).open(&name).unwrap();
    assert_eq!(manifest.volatile_limits, [(3, 50_000_000)].into());

    let options = Restore::default();
    let latest = Fake::with_search("");
    store.restore(&options, &latest).unwrap();
    assert_eq!(content(&latest), content(&expected));
    assert_eq!(latest.indexes(0), expected.indexes(0));
    let query = "FT.SEARCH i * SORTBY n";
    assert_eq!(latest.ask(Some(0), query), expected.ask(Some(0), query));

    let earlier = Fake::with_search("");
    let restored = store.restore_as(offer_before_flush(&store, None), &options, &earlier);
    restored.unwrap();
    assert_eq!(earlier.ask(Some(0), "LLEN list"), Reply::Integer(800));
    assert_eq!(earlier.ask(Some(3), "EXISTS flushed"), Reply::Integer(1));
}

//! Locations that earlier releases have written, and that get further backups.

use std::collections::BTreeSet;
use std::path::Path;

use super::damage::{key, load};
use super::*;

/// Each with its format, and whether it is encrypted.
const LOCATIONS: [(&str, u8, bool); 6] = [
    ("backup-1/plain", 1, false),
    ("backup-1/encrypted", 1, true),
    ("backup-2", 2, true),
    ("backup-4b0fa3ad", 2, false),
    ("backup-3/plain", 3, false),
    ("backup-4", 4, true),
];

fn location(name: &str) -> Memory {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/fixtures");
    let store = Memory::default();
    load(&store, &fixtures.join(name), "");
    store
}

/// The formats of the files whose names have this part.
fn formats(store: &Memory, part: &str) -> BTreeSet<u8> {
    let files = store.files.borrow();
    let chosen = files.iter().filter(|(name, _)| name.contains(part));
    chosen.map(|(_, bytes)| bytes[9]).collect()
}

/// The keys at the time of the base and of each delta.
fn instants(store: &Memory, base: &Manifest, key: Option<&SecretKey>) -> Vec<Content> {
    let deltas = store.list("deltas").unwrap().into_keys();
    let times = deltas.map(|name| name.rsplit_once('-').unwrap().1.parse().unwrap());
    let times = BTreeSet::from_iter(times.chain([base.instant_ms()]));
    let read = |at_ms| {
        let name = store.choose(Which::At(at_ms), key.cloned()).unwrap();
        let opened = store.repository(key.cloned()).open(&name).unwrap();
        assert_eq!(opened.instant_ms(), at_ms);
        store.read(&name, key.cloned()).unwrap()
    };
    times.into_iter().map(read).collect()
}

#[test]
fn a_new_backup_has_format_4_builds_on_any_older_one_and_leaves_all_its_instants() {
    for (name, format, is_encrypted) in LOCATIONS {
        let store = location(name);
        let key = key("5").filter(|_| is_encrypted);
        let repository = store.repository(key.clone());
        let old = repository.open(&repository.find(None).unwrap()).unwrap();
        assert_eq!(formats(&store, "backups/"), [format].into(), "{name}");
        store.pause((old.instant_ms() + 3_600_000).saturating_sub(store.now_ms()));
        let before = instants(&store, &old, key.as_ref());

        let cluster = Fake::with_search("");
        let contents = Contents::open(&repository, &old).unwrap();
        let restored = store.load(&Restore::default(), &contents, &cluster);
        restored.unwrap();
        ask(&cluster, Some(0), "SET upgraded 1".to_owned());
        let cutter = Cutter {
            name: old.cluster.clone().leak(),
            partition_count: old.partition_count(),
            ..Cutter::of(&cluster)
        };
        let created = options().run(&cutter, &repository, &store);
        let new = created.unwrap().manifest;
        assert_eq!(formats(&store, &new.id), [4].into(), "{name}");
        // One base is empty, and has all its keys in deltas.
        let shares_files = new.added_bytes() < new.bytes();
        assert_eq!(shares_files, old.bytes() > 0, "{name}");
        assert_eq!(store.read(&new.id, key.clone()), Ok(content(&cluster)));
        assert_eq!(instants(&store, &old, key.as_ref()), before, "{name}");
    }
}

/// An encrypted chain of `start --backup` of release 0.6.0. Its files must never be written again.
#[test]
fn a_chain_of_format_4_is_restored_with_the_id_of_its_flush() {
    let store = location("backup-4");
    let repository = store.repository(key("5"));
    let catalog = Catalog::read(&repository, &store).unwrap();
    for (which, greeting, fields, flushed) in [
        (Which::BeforeFlush, "hello", 600, 1),
        (Which::Latest, "bye", 599, 0),
    ] {
        let wish = Wish {
            which,
            now_ms: u64::MAX / 2,
            ..Wish::default()
        };
        let choice = choose(&catalog, &wish).unwrap();
        assert_eq!(choice.doubt, None);
        let manifest = repository.open(&choice.name).unwrap();
        let contents = Contents::open(&repository, &manifest).unwrap();
        let target = Fake::default();
        store.load(&Restore::default(), &contents, &target).unwrap();
        for (database, command, reply) in [
            (0, "GET greeting", Reply::Bulk(greeting.into())),
            (0, "HLEN paged", Reply::Integer(fields)),
            (3, "EXISTS flushed", Reply::Integer(flushed)),
        ] {
            assert_eq!(target.ask(Some(database), command), reply, "{command}");
        }
    }
}

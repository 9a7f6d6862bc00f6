//! Increments, interruptions, pruning and the lock.

use mds_types::random::SplitMix64;

use super::*;

const KEEP_ONE: Retention = Retention::Scheduled(Keep {
    count: 1,
    within_ms: 0,
    periods: [0; 4],
});

pub(super) fn change(cluster: &Fake, random: &mut SplitMix64) {
    let (keyspace, name) = [(Some(1), "key"), (None, "c")][random.below(2) as usize];
    let (n, value) = (random.below(40), random.below(1_000));
    let command = match random.below(8) {
        0..3 => format!("DEL {name}:{n:03}"),
        3 => format!("PEXPIREAT {name}:{n:03} {}", 2 * NOW_MS + value),
        4 => format!("RPUSH {name}:list{}", format!(" {value:0200}").repeat(4)),
        5 if n < 8 => format!("DEL {name}:list"),
        _ => format!("SET {name}:{n:03} {value}"),
    };
    ask(cluster, keyspace, command);
}

/// Takes backups between random changes and deletes random ones. Counts those that then differ
/// from the cluster at their time.
fn wrong_after_changes() -> usize {
    let mut wrong = 0;
    for seed in 0..4 {
        let (mut random, cluster, store) = (SplitMix64::new(seed), strings(40), Memory::default());
        let mut taken = Vec::new();
        for _ in 0..10 {
            (0..random.below(12)).for_each(|_| change(&cluster, &mut random));
            taken.push((store.back_up(&cluster).id, content(&cluster)));
            if random.below(3) == 0 && taken.len() > 1 {
                let (id, _) = taken.remove(random.below(taken.len() as u64) as usize);
                store.prune(&Retention::AllBut(id)).unwrap();
            }
        }
        let differs = |(id, keys): &&(String, Content)| store.read(id, None).as_ref() != Ok(keys);
        wrong += taken.iter().filter(differs).count();
    }
    wrong
}

#[test]
fn every_backup_has_the_keys_of_its_time_whichever_others_are_deleted() {
    assert_eq!(wrong_after_changes(), 0);
}

#[test]
fn an_increment_stores_only_the_changes() {
    let (cluster, store) = (strings(300), Memory::default());
    let full = store.back_up(&cluster);
    assert_eq!((full.key_count(), full.added_bytes()), (600, full.bytes()));
    assert_eq!(store.back_up(&cluster).added_bytes(), 0);
    for command in ["SET key:007 new", "DEL key:200", "SET new 1"] {
        cluster.ask(Some(1), command);
    }
    assert!(store.back_up(&cluster).added_bytes() < 200);
    let again = Create {
        is_full: true,
        ..options()
    };
    let again = store.create(&Cutter::of(&cluster), again).unwrap().manifest;
    assert_eq!(again.added_bytes(), again.bytes());
}

#[test]
fn layers_do_not_pile_up() {
    let (cluster, store) = (strings(60), Memory::default());
    let mut files_max = 0;
    for round in 0..60 {
        ask(&cluster, Some(1), format!("SET key:000 {round}"));
        store.back_up(&cluster);
        store.prune(&KEEP_ONE).unwrap();
        files_max = files_max.max(store.list("data").unwrap().len());
    }
    let fresh = Memory::default();
    fresh.back_up(&cluster);
    let partition = partition_of(
        &mds_transfer::stored_key(Some(1), &"key".into()),
        PARTITIONS,
    )
    .0;
    let increments = 24 + usize::from(partition);
    assert_eq!(files_max, fresh.list("data").unwrap().len() + increments);
    // Space returns with the second backup after most keys were deleted.
    for n in 0..59 {
        ask(&cluster, Some(1), format!("DEL key:{n:03}"));
        ask(&cluster, None, format!("DEL c:{n}"));
    }
    store.back_up(&cluster);
    store.back_up(&cluster);
    store.prune(&KEEP_ONE).unwrap();
    assert!(store.bytes("data") < 400, "{}", store.bytes("data"));
}

#[test]
fn the_round_trips_of_merges_and_comparisons_do_not_grow_with_the_increments() {
    let cluster = Fake::default();
    let store = Memory::default();
    let mut round_trips = Vec::new();
    for round in 0..SIZES.increments_max * 3 / 2 {
        for number in 0..40 {
            ask(&cluster, None, format!("SET {round}:{number} value"));
        }
        round_trips.push(store.round_trips(|| drop(store.back_up(&cluster))));
    }
    // Each partition is read once for its merge, and once for the comparison.
    let limit = round_trips[2] + 2 * usize::from(PARTITIONS);
    assert!(
        round_trips.iter().all(|count| *count < limit),
        "{round_trips:?}"
    );
    let newest = store.repository(None).find(None).unwrap();
    assert_eq!(store.read(&newest, None), Ok(content(&cluster)));
}

/// Lets the store fail from each of its writes on. Counts the backups that are visible but wrong.
fn wrong_after_failures() -> usize {
    let cluster = strings(300);
    let mut wrong = 0;
    let mut resumed = 0;
    let whole = Memory::default().back_up(&cluster).bytes();
    for writes in 0.. {
        let (store, cutter) = (Memory::default(), Cutter::of(&cluster));
        store.writes_left.set(Some(writes));
        if store.create(&cutter, options()).is_ok() {
            break;
        }
        assert!(cutter.pinned.borrow().is_none());
        store.writes_left.set(None);
        wrong += store.repository(None).ids().unwrap().len();
        ask(&cluster, None, format!("SET c:1 {writes}"));
        let again = Create {
            seed: 1,
            ..options()
        };
        let again = store.create(&cutter, again).unwrap();
        assert_eq!(store.read(&again.manifest.id, None), Ok(content(&cluster)));
        resumed += usize::from(again.is_resumed && again.manifest.added_bytes() < whole * 3 / 4);
        store.prune(&KEEP_ONE).unwrap();
        assert_eq!(store.bytes("data"), again.manifest.bytes());
        assert_eq!(store.list("locks").unwrap().len(), 0);
        assert_eq!(store.bytes("unfinished"), 0);
    }
    assert!(resumed > 0 || wrong > 0);
    wrong
}

#[test]
fn a_store_that_fails_halfway_shows_no_backup_and_the_next_run_builds_on_its_files() {
    assert_eq!(wrong_after_failures(), 0);
}

/// A transaction on a database's first and last key commits while its cut is lost halfway.
fn torn_by_a_lost_cut() -> usize {
    let (cluster, store, is_lost) = (strings(100), Memory::default(), Cell::new(false));
    let before_page = |after: Option<&Bytes>| {
        let loses = after.is_some_and(|it| it.len() == 11 && it[4..] > b"key:065"[..]);
        if loses && !is_lost.replace(true) {
            cluster.ask(Some(1), "SET key:000 paid");
            cluster.ask(Some(1), "SET key:099 received");
            return false;
        }
        true
    };
    let cutter = Cutter {
        before_page: &before_page,
        ..Cutter::of(&cluster)
    };
    let manifest = store.create(&cutter, options()).unwrap().manifest;
    assert_eq!(cutter.cuts.get(), 2);
    assert!(store.bytes("data") < Memory::default().back_up(&cluster).bytes() + 600);
    let repository = store.repository(None);
    let found = content_of(&Contents::open(&repository, &manifest).unwrap());
    usize::from(found != Ok(content(&cluster)))
}

#[test]
fn a_partition_comes_from_one_cut() {
    assert_eq!(torn_by_a_lost_cut(), 0);
}

#[test]
fn cuts_are_short_unless_one_instant_is_wanted_and_are_not_lost_for_ever() {
    let (cluster, store) = (strings(40), Memory::default());
    for (is_one_instant, cuts) in [(false, PARTITIONS.into()), (true, 1)] {
        let (cutter, mut options) = (Cutter::of(&cluster), options());
        (options.sizes.cut_bytes, options.is_one_instant) = (1, is_one_instant);
        store.create(&cutter, options).unwrap();
        assert_eq!(cutter.cuts.get(), cuts);
    }
    let cutter = Cutter {
        before_page: &|_| false,
        ..Cutter::of(&cluster)
    };
    let error = store.create(&cutter, options()).unwrap_err();
    assert!(error.to_string().contains("5 cuts in a row"), "{error}");
}

#[test]
fn pruning_keeps_the_newest_complete_backups_of_each_cluster() {
    let (cluster, store) = (strings(3), Memory::default());
    let take = |name, loading| {
        // The clock is set back each time.
        store.elapsed_ms.set(0);
        let cutter = Cutter {
            name,
            loading,
            ..Cutter::of(&cluster)
        };
        store.create(&cutter, options()).unwrap().manifest.id
    };
    let [a, b, incomplete] = [vec![], vec![], vec![5]].map(|loading| take("old", loading));
    let [c, d] = [(); 2].map(|()| take("new", vec![]));
    store
        .put("data/notes.txt", vec!["not ours".into()])
        .unwrap();
    let within = Retention::Scheduled(Keep {
        count: 1,
        within_ms: 3_600_000,
        periods: [0; 4],
    });
    assert_eq!(store.prune(&within).unwrap().kept.len(), 5);
    let before = store.files.borrow().clone();
    let dry = store.prune_or_not(&KEEP_ONE, true).unwrap();
    assert_eq!(*store.files.borrow(), before);
    assert_eq!(store.prune(&KEEP_ONE).as_ref(), Ok(&dry));
    assert_eq!(
        (dry.deleted, dry.kept),
        (vec![a, c], vec![b, incomplete, d])
    );
    assert_eq!(store.bytes("data/notes.txt"), 8);
}

#[test]
fn an_interrupted_prune_leaves_only_whole_backups() {
    let (cluster, store) = (strings(20), Memory::default());
    let full = Create {
        is_full: true,
        ..options()
    };
    (0..3).for_each(|_| drop(store.create(&Cutter::of(&cluster), full).unwrap()));
    for writes in 0..12 {
        let store = store.copy();
        store.writes_left.set(Some(writes));
        assert!(store.prune(&KEEP_ONE).is_err());
        for id in store.repository(None).ids().unwrap() {
            assert_eq!(store.read(&id, None), Ok(content(&cluster)));
        }
    }
}

#[test]
fn a_full_location_is_pruned_even_if_it_refuses_an_empty_file() {
    let full = Create {
        is_full: true,
        ..options()
    };
    for refused_bytes in [1, 0] {
        let cluster = strings(20);
        let store = Memory::default();
        store.create(&Cutter::of(&cluster), full).unwrap();
        let newest = store.create(&Cutter::of(&cluster), full).unwrap().manifest;
        // A disk stays full, because the follower takes what is freed.
        let capacity = if refused_bytes == 1 {
            0
        } else {
            store.bytes("")
        };
        store.full_at.set(Some((capacity, refused_bytes)));
        assert_eq!(store.prune(&KEEP_ONE).unwrap().deleted.len(), 1);
        assert_eq!(store.bytes("data"), newest.bytes());
        assert_eq!(store.list("locks").unwrap().len(), 0);
    }
}

#[test]
fn archived_backups_are_not_built_on_and_do_not_stop_pruning() {
    for archived_folder in ["", "data"] {
        let cluster = strings(20);
        let store = Memory::default();
        let old = store.back_up(&cluster);
        let archived = store.list(archived_folder).unwrap().into_keys();
        store.archived.replace(archived.collect());
        let second = store.back_up(&cluster);
        assert_eq!(second.added_bytes(), second.bytes());
        cluster.ask(Some(1), "SET key:001 new");
        let newest = store.back_up(&cluster);
        let pruned = store.prune(&KEEP_ONE).unwrap();
        assert!(pruned.deleted.contains(&second.id) && pruned.damaged.is_empty());
        assert_eq!(store.choose(Which::Latest, None), Ok(newest.id.clone()));
        assert_eq!(store.read(&newest.id, None), Ok(content(&cluster)));
        store.archived.take();
        assert_eq!(
            store.read(&old.id, None).is_ok(),
            archived_folder.is_empty()
        );
    }
}

#[test]
fn each_backup_has_the_next_number_and_names_the_last_one_of_its_cluster() {
    let cluster = strings(1);
    let store = Memory::default();
    let [first, other, second] = ["old", "new", "old"].map(|name| {
        let cutter = Cutter {
            name,
            ..Cutter::of(&cluster)
        };
        store.create(&cutter, options()).unwrap().manifest
    });
    assert_eq!(other.ancestry.predecessor, None);
    assert_eq!(second.ancestry.predecessor, Some(first.id.clone()));
    let refusal = store.choose(Which::Latest, None).unwrap_err().to_string();
    assert!(
        refusal.ends_with("2 clusters\n--cluster old\n--cluster new"),
        "{refusal}"
    );
    store.prune(&Retention::AllBut(first.id)).unwrap();
    assert_eq!(store.back_up(&cluster).ancestry.sequence, 4);
}

#[test]
fn a_prune_that_takes_over_an_expired_lock_stops_the_backup() {
    let (cluster, store, pages) = (strings(60), Memory::default(), Cell::new(0));
    let first = store.back_up(&cluster).id;
    let before_page = |_: Option<&Bytes>| {
        if pages.replace(pages.get() + 1) == 20 {
            store.prune(&KEEP_ONE).unwrap();
            assert!(store.notes.borrow().contains("waiting for memory/locks/"));
        }
        true
    };
    let cutter = Cutter {
        before_page: &before_page,
        ..Cutter::of(&cluster)
    };
    let full = Create {
        is_full: true,
        ..options()
    };
    let error = store.create(&cutter, full).unwrap_err();
    assert!(error.to_string().contains("has taken over"), "{error}");
    assert_eq!(store.repository(None).ids().unwrap(), [first]);
}

#[test]
fn a_lock_excludes_others_for_as_long_as_it_is_renewed() {
    /// While it waits, the holder renews its lock. That holder's clock is far ahead.
    struct Waiting<'a>(&'a Memory, bool);

    impl Host for Waiting<'_> {
        fn now_ms(&self) -> u64 {
            self.0.now_ms()
        }

        fn pause(&self, ms: u64) {
            self.0.pause(ms);
            let lock = format!("{{\"expires_at_ms\":{}}}", 2 * self.now_ms());
            if self.1 {
                (self.0.put("locks/00000000000000ff", vec![lock.into()])).unwrap();
            }
        }

        fn note(&self, _: &str) {}

        fn progress(&self, _: &str, _: (u64, u64), _: &str) -> Result<()> {
            Ok(())
        }
    }

    let (cluster, store) = (strings(1), Memory::default());
    Waiting(&store, true).pause(0);
    let (cutter, repository) = (Cutter::of(&cluster), store.repository(None));
    let create = |is_alive| options().run(&cutter, &repository, &Waiting(&store, is_alive));
    let error = create(true).unwrap_err();
    assert!(error.to_string().contains("is running"), "{error}");
    assert_eq!(store.files.borrow().len(), 1);
    create(false).unwrap();
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn planted_bugs_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};

    assert_noticed(Mutation::CutsMixed, torn_by_a_lost_cut);
    assert_noticed(Mutation::IncrementLacksDeletion, wrong_after_changes);
    assert_noticed(Mutation::ManifestFirst, wrong_after_failures);
    assert_noticed(Mutation::PruneTakesSharedFile, wrong_after_changes);
}

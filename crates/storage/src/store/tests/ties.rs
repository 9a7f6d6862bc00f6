//! Votes on several keys: what they keep out, and that nobody ever finds half of one.

use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::*;

fn version(hlc: u64) -> Version {
    Version {
        hlc: Hlc(hlc),
        node: NodeId(1),
    }
}

fn question(keys: &[&str], hlc: u64) -> Prepare {
    Prepare {
        keys: keys
            .iter()
            .map(|key| Bytes::copy_from_slice(key.as_bytes()))
            .collect(),
        ballot: version(hlc),
        epoch: Epoch(hlc / 100),
        wants_lineage: false,
        is_cleanup: false,
    }
}

fn ask(store: &mut Store, keys: &[&str], hlc: u64) -> PrepareReply {
    let mut answers = store.prepare(&[question(keys, hlc)]).unwrap();
    store.sync_promises().unwrap();
    answers.remove(0)
}

fn is_promised(asked: &PrepareReply) -> bool {
    matches!(asked, PrepareReply::Promise { .. })
}

/// Stores what a vote on `keys` has come to for some of them.
fn store_joint(store: &mut Store, keys: &[&str], written: &[&str], hlc: u64) -> Vec<Merged> {
    let purpose = Purpose::Accept { base: None };
    let records = written
        .iter()
        .map(|key| (purpose, record(key, hlc, "joint")));
    let records: Vec<_> = records.collect();
    let joint = (question(keys, hlc), records.len());
    store.merge_joint(&records, &[joint]).unwrap()
}

#[test]
fn tied_keys_take_nothing_but_votes_on_all_of_them() {
    let mut store = Bench::new().open();
    merge(&mut store, "a", 110);
    assert!(is_promised(&ask(&mut store, &["a", "b"], 150)));
    let accept = Purpose::Accept { base: None };
    let copies = [Purpose::Hint, Purpose::Repair, Purpose::Sync];
    for purpose in [Purpose::Write, accept].into_iter().chain(copies) {
        let later = [(purpose, record("a", 160, "value"))];
        assert_eq!(store.merge_for(&later).unwrap(), [Merged::Promised]);
    }
    assert_eq!(
        ask(&mut store, &["b"], 170),
        PrepareReply::Intent(vec!["a".into()])
    );
    assert_eq!(
        ask(&mut store, &["b", "c"], 170),
        PrepareReply::Intent(vec!["a".into()])
    );
    assert_eq!(
        store_joint(&mut store, &["a", "b"], &["a"], 150),
        [Merged::Applied]
    );
    assert!(store.reader().is_tied(b"a") && store.reader().is_tied(b"b"));
    assert_eq!(store.intents()[0].1, "a");
    // The next vote has both, and is told.
    match ask(&mut store, &["a", "b", "c"], 170) {
        PrepareReply::Promise { held, had_intent } => {
            assert!(had_intent);
            assert_eq!(held[0].record.as_ref().unwrap().version, version(150));
            assert!(held[1].record.is_none() && held[2].record.is_none());
        }
        other => panic!("{other:?}"),
    }
    store.commit_intent(&"a".into(), version(150));
    assert!(store.reader().is_tied(b"c"), "that was an earlier vote");
    store.commit_intent(&"a".into(), version(170));
    assert!(!store.reader().is_tied(b"a"));
    // What is older than the promise may still be on its way.
    let late = [(Purpose::Write, record("b", 165, "value"))];
    assert_eq!(store.merge_for(&late).unwrap(), [Merged::Promised]);
    merge(&mut store, "b", 180);
}

#[test]
fn what_a_vote_has_stored_comes_in_whole_or_not_at_all() {
    let mut store = Bench::new().open();
    merge(&mut store, "b", 160);
    let refused = store_joint(&mut store, &["a", "b"], &["a", "b"], 150);
    assert_eq!(refused, [Merged::Promised, Merged::Superseded]);
    assert_eq!(hlc_of(&store.reader(), "a"), None);
    // A key that was only read counts too.
    assert_eq!(
        store_joint(&mut store, &["a", "b"], &["a"], 155),
        [Merged::Promised]
    );
    assert!(is_promised(&ask(&mut store, &["c", "d"], 170)));
    let within = store_joint(&mut store, &["a", "c"], &["a"], 180);
    assert_eq!(within, [Merged::Promised], "c is tied to d");
    let wide = store_joint(&mut store, &["a", "c", "d"], &["a", "d"], 190);
    assert_eq!(wide, [Merged::Applied; 2]);

    // With others in one batch, before them and among themselves.
    let purpose = Purpose::Accept { base: None };
    let merges = [
        (Purpose::Write, record("e", 250, "plain")),
        (purpose, record("e", 240, "joint")),
        (purpose, record("f", 240, "joint")),
        (purpose, record("f", 245, "joint")),
        (purpose, record("g", 245, "joint")),
    ];
    let joints = [
        (question(&["e", "f"], 240), 2),
        (question(&["f", "g"], 245), 2),
    ];
    let merged = store.merge_joint(&merges, &joints).unwrap();
    assert_eq!(
        merged[..3],
        [Merged::Applied, Merged::Superseded, Merged::Promised]
    );
    assert_eq!(merged[3..], [Merged::Applied; 2]);
    assert_eq!(hlc_of(&store.reader(), "f"), Some(245));
}

/// Random lives of a store that syncs when it likes: after any loss of power both of a pair are
/// there, or neither; and what was synced as tied is tied.
#[test]
fn no_crash_leaves_half_of_a_pair_or_a_loose_end() {
    let mut torn = 0;
    for seed in sweep::seeds(0..300) {
        let mut rng = SplitMix64::new(seed);
        let mut bench = Bench::new();
        bench.options.fsync = FsyncPolicy::Os;
        bench.options.segment_bytes_max = 4_096;
        let mut store = bench.open();
        let (mut latest, mut tied) = (0, None);
        for step in 1..60 {
            let hlc = 1_000 + step;
            match rng.below(12) {
                0..=5 => {
                    if !is_promised(&ask(&mut store, &["a", "b"], hlc)) {
                        continue;
                    }
                    let merged = store_joint(&mut store, &["a", "b"], &["a", "b"], hlc);
                    assert_eq!(merged, [Merged::Applied; 2]);
                    latest = hlc;
                }
                6 => {
                    store.commit_intent(&"a".into(), version(latest));
                    tied = None;
                }
                7 => {
                    store.sync().unwrap();
                    tied = store.reader().is_tied(b"a").then_some(latest);
                }
                8 => {
                    store.flusher().flush_oldest().unwrap();
                }
                9 => merge(&mut store, "other", hlc),
                _ => {
                    drop(store);
                    bench.disk.crash();
                    store = bench.open();
                    let [a, b] = ["a", "b"].map(|key| hlc_of(&store.reader(), key));
                    assert_eq!(a, b, "seed {seed}, step {step}");
                    torn += u64::from(a.unwrap_or(0) < latest);
                    if tied.is_some() {
                        assert!(store.reader().is_tied(b"b"), "seed {seed}, step {step}");
                    }
                    latest = a.unwrap_or(0);
                }
            }
        }
    }
    assert!(torn > sweep::share(50), "{torn} pairs were lost");
}

/// The CPU time of this thread. Unlike the time of day, it stands still while others run.
fn cpu_time() -> std::time::Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap()
}

/// What a vote costs grows with its keys, not with their square.
#[test]
fn thousands_of_keys_are_tied_as_quickly_as_few() {
    let elapsed = |count: usize| {
        let keys: Vec<String> = (0..count)
            .map(|number| format!("key {number:05}"))
            .collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let mut store = Bench::new().open();
        let began = cpu_time();
        for hlc in [110, 120] {
            assert!(is_promised(&ask(&mut store, &keys, hlc)));
            store_joint(&mut store, &keys, &keys, hlc);
        }
        cpu_time() - began
    };
    let best = |count| (0..3).map(|_| elapsed(count)).min().unwrap();
    let (few, many) = (best(500), best(8_000));
    assert!(
        many < few * 64,
        "{many:?} for 16 times as many, {few:?} before"
    );
}

#[test]
fn an_undecided_vote_is_copied_whole_and_what_is_newer_stays() {
    let mut source = Bench::new().open();
    merge(&mut source, "a", 110);
    assert!(is_promised(&ask(&mut source, &["a", "b", "c"], 150)));
    store_joint(&mut source, &["a", "b", "c"], &["a", "b"], 150);
    let found = source.reader().undecided(b"b").unwrap().unwrap();
    assert_eq!(found.vote, question(&["a", "b", "c"], 150));
    assert_eq!(found.records.len(), 2);
    assert_eq!(source.reader().undecided(b"d").unwrap(), None);

    let copied = |store: &mut Store| {
        let records = found.records.iter().cloned();
        let records: Vec<_> = records.map(|record| (Purpose::Sync, record)).collect();
        let joint = (found.vote.clone(), records.len());
        store.merge_joint(&records, &[joint]).unwrap()
    };
    let mut copy = Bench::new().open();
    merge(&mut copy, "b", 170);
    assert_eq!(copied(&mut copy), [Merged::Applied, Merged::Superseded]);
    assert!(copy.reader().is_tied(b"a") && copy.reader().is_tied(b"c"));
    // A later vote would not find what it was told.
    let mut other = Bench::new().open();
    assert!(is_promised(&ask(&mut other, &["b"], 160)));
    assert_eq!(copied(&mut other), [Merged::Promised; 2]);
    assert_eq!(hlc_of(&other.reader(), "a"), None);
}

#[test]
fn with_a_partition_go_the_promises_for_its_keys() {
    for is_empty in [true, false] {
        let bench = Bench::new();
        let mut store = bench.open();
        if !is_empty {
            merge(&mut store, "x", 110);
        }
        assert!(is_promised(&ask(&mut store, &["{t}a", "{t}b"], 150)));
        let partition = partition_of(b"{t}a", 4);
        store.begin_wipe(&[partition]).unwrap();
        while store.continue_wipe().unwrap() != WipeProgress::Done {
            store.flusher().work().unwrap();
        }
        for _ in 0..2 {
            assert_eq!(store.promised(b"{t}a"), None);
            assert!(!store.reader().is_tied(b"{t}b"));
            drop(store);
            bench.disk.crash();
            store = bench.open();
        }
    }
}

fn give_back(store: &mut Store, keys: &[&str], hlc: u64) {
    store.abort(&question(keys, hlc).keys, version(hlc));
}

/// Whether a vote on one key would go on without hearing of an undecided one.
fn is_untied(store: &mut Store, key: &str) -> bool {
    !matches!(ask(store, &[key], 190), PrepareReply::Intent(_))
}

/// The second vote had its majority elsewhere, so it knows nothing of the first. If the first is
/// then chosen with this replica's promise, a third one must not miss it: that is write skew.
#[test]
fn a_replaced_tie_is_in_force_again_when_its_replacement_ends() {
    let (first, second) = (["x", "y"], ["x", "y", "z"]);
    for is_decided in [false, true] {
        let mut store = Bench::new().open();
        assert!(is_promised(&ask(&mut store, &first, 150)));
        assert!(is_promised(&ask(&mut store, &second, 160)));
        if is_decided {
            store_joint(&mut store, &second, &["z"], 160);
            store.commit_intent(&"x".into(), version(160));
            give_back(&mut store, &first, 160);
        } else {
            give_back(&mut store, &second, 160);
        }
        assert_eq!(store.intents(), [(version(150), "x".into())]);
        assert!(!is_untied(&mut store, "y") && is_untied(&mut store, "z"));
        assert_eq!(
            store_joint(&mut store, &first, &["y"], 150),
            [Merged::Applied]
        );
        store.commit_intent(&"x".into(), version(150));
        assert!(is_untied(&mut store, "y"));
    }
}

/// Votes are given back in any order, more of them than are remembered, with a restart at any
/// point. The first one is not.
#[test]
fn giving_back_never_ends_another_votes_promise_or_tie() {
    for seed in sweep::seeds(0..200) {
        let mut random = SplitMix64::new(seed);
        let keys: &[&str] = [&["x"][..], &["x", "y"]][seed as usize % 2];
        let bench = Bench::new();
        let mut store = bench.open();
        let mut later: Vec<u64> = (0..1 + random.below(12)).map(|n| 151 + n).collect();
        for hlc in [150].iter().chain(&later) {
            assert!(is_promised(&ask(&mut store, keys, *hlc)));
        }
        while !later.is_empty() {
            if random.below(8) == 0 {
                // A new segment repeats the promises and ties, and the old one goes.
                merge(&mut store, "other", 100 + 20 - later.len() as u64);
                store.close().unwrap();
                store = bench.open();
            }
            let place = match seed % 4 < 2 {
                true => later.len() - 1,
                false => random.below(later.len() as u64) as usize,
            };
            give_back(&mut store, keys, later.remove(place));
            assert!(store.promised(b"x") >= Some(version(150)), "seed {seed}");
            assert_eq!(store.reader().is_tied(b"x"), keys.len() > 1, "seed {seed}");
        }
        // A vote that stores all keys ends whatever is left.
        assert!(is_promised(&ask(&mut store, keys, 180)));
        store_joint(&mut store, keys, keys, 180);
        store.commit_intent(&"x".into(), version(180));
        assert_eq!((store.intents(), store.promised(b"x")), (vec![], None));
    }
}

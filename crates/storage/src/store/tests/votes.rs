//! Promises to votes: what they keep out, and that nothing makes the store forget them.

use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::*;

const KEY: &str = "key";

fn version(hlc: u64) -> Version {
    Version {
        hlc: Hlc(hlc),
        node: NodeId(1),
    }
}

fn ask(store: &mut Store, key: &str, hlc: u64) -> PrepareReply {
    let ask = Prepare {
        keys: vec![Bytes::copy_from_slice(key.as_bytes())],
        ballot: version(hlc),
        epoch: Epoch(hlc / 100),
        wants_lineage: false,
        is_cleanup: false,
    };
    let mut answers = match store.prepare(std::slice::from_ref(&ask)) {
        Err(StoreError::Behind { .. }) => {
            store.flusher().flush_oldest().unwrap();
            store.prepare(&[ask]).unwrap()
        }
        answers => answers.unwrap(),
    };
    store.sync_promises().unwrap();
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

fn held(answer: PrepareReply) -> Held {
    match answer {
        PrepareReply::Promise { mut held, .. } => held.remove(0),
        other => panic!("{other:?}"),
    }
}

/// What becomes of a record, whatever way it comes.
fn merge_as(store: &mut Store, purpose: Purpose, hlc: u64) -> Merged {
    store
        .merge_for(&[(purpose, record(KEY, hlc, "value"))])
        .unwrap()[0]
}

const WAYS: [Purpose; 5] = [
    Purpose::Write,
    Purpose::Accept { base: None },
    Purpose::Hint,
    Purpose::Repair,
    Purpose::Sync,
];

#[test]
fn nothing_passes_a_promise_until_what_it_was_given_for_is_there() {
    for way in WAYS {
        let mut store = Bench::new().open();
        merge(&mut store, KEY, 110);
        assert_eq!(
            held(ask(&mut store, KEY, 150)).record.unwrap().version,
            version(110)
        );
        assert_eq!(merge_as(&mut store, way, 149), Merged::Promised, "{way:?}");
        assert_eq!(hlc_of(&store.reader(), KEY), Some(110));
        // What has lost anyway is told so: the promise does not matter to it.
        assert_eq!(merge_as(&mut store, way, 105), Merged::Superseded);
        assert_eq!(
            ask(&mut store, KEY, 140),
            PrepareReply::Refused { top: version(150) }
        );
        assert_eq!(
            ask(&mut store, "another", 140),
            ask(&mut store, "another", 140)
        );
        assert_eq!(merge_as(&mut store, way, 150), Merged::Applied);
        assert_eq!(store.promised(KEY.as_bytes()), None);
        assert_eq!(merge_as(&mut store, way, 151), Merged::Applied);
        assert_eq!(
            ask(&mut store, KEY, 151),
            PrepareReply::Refused { top: version(151) }
        );
    }
}

#[test]
fn a_promise_that_is_given_back_or_settled_is_over() {
    let mut store = Bench::new().open();
    held(ask(&mut store, KEY, 150));
    store.abort(&[KEY.into()], version(149));
    assert_eq!(merge_as(&mut store, Purpose::Write, 149), Merged::Promised);
    // What the one before it was given for may still come, so nothing may come before that.
    held(ask(&mut store, KEY, 160));
    store.abort(&[KEY.into()], version(160));
    assert_eq!(merge_as(&mut store, Purpose::Write, 149), Merged::Promised);
    store.abort(&[KEY.into()], version(150));
    assert_eq!(merge_as(&mut store, Purpose::Write, 149), Merged::Applied);

    held(ask(&mut store, KEY, 199));
    store.close_epochs(Epoch(1)).unwrap();
    assert_eq!(ask(&mut store, KEY, 199), PrepareReply::EpochClosed);
    for partition in (0..4).map(PartitionId) {
        let (epoch, chain) = (Epoch(1), 7);
        let settlement = Settlement {
            partition,
            epoch,
            chain,
        };
        store.settle(&[settlement]).unwrap();
    }
    assert_eq!(store.promised(KEY.as_bytes()), None);
    // Stamped in the next epoch by a node whose clock is behind.
    let late = Record {
        epoch: Epoch(2),
        ..record(KEY, 198, "value")
    };
    assert_eq!(store.merge(&[late]).unwrap(), [Merged::Applied]);
}

#[test]
fn what_was_here_and_what_it_came_of_is_known_or_said_to_be_unknown() {
    let bench = Bench::new();
    let mut store = bench.open();
    store.enable_acceptor(Hlc(100)).unwrap();
    merge_as(&mut store, Purpose::Write, 110);
    let computed = Purpose::Accept {
        base: Some(version(110)),
    };
    merge_as(&mut store, computed, 120);
    let now = held(ask(&mut store, KEY, 130));
    assert_eq!(now.base, Some(version(110)));
    assert!(now.horizon < version(110));
    assert_eq!(
        merge_as(&mut store, Purpose::Write, 115),
        Merged::Superseded
    );
    assert!(store.never_had(KEY.as_bytes(), version(115)));

    merge_as(&mut store, Purpose::Repair, 140);
    merge_as(&mut store, Purpose::Write, 150);
    assert!(
        !store.never_had(KEY.as_bytes(), version(140)),
        "it was brought"
    );
    assert!(store.never_had(KEY.as_bytes(), version(145)));
    drop(store);

    let mut store = bench.open();
    assert!(
        !store.never_had(KEY.as_bytes(), version(145)),
        "a start does not know what was superseded"
    );
    assert!(store.is_acceptor(), "the log says so");
    assert!(store.never_had(KEY.as_bytes(), version(155)));
    assert_eq!(
        held(ask(&mut store, KEY, 170)).base,
        Some(version(150)),
        "itself"
    );
}

#[test]
fn the_place_behind_a_record_is_kept_for_the_vote_that_goes_on_from_it() {
    let bench = Bench::new();
    let mut store = bench.open();
    let by = |hlc, node| Record {
        version: Version {
            hlc: Hlc(hlc),
            node: NodeId(node),
        },
        ..record(KEY, hlc, "value")
    };
    assert_eq!(store.merge(&[by(110, 5)]).unwrap(), [Merged::Applied]);
    store.enable_acceptor(Hlc(0)).unwrap();
    drop(store);
    let mut store = bench.open();
    for (way, node) in WAYS.into_iter().zip(6..) {
        let between = [(way, by(110, node)), (way, by(111, 4))];
        let merged = store.merge_for(&between).unwrap();
        assert_eq!(merged, [Merged::Promised; 2], "{way:?}");
    }
    let top = version(110).hlc;
    assert_eq!(store.barrier(KEY.as_bytes()).hlc, top);
    let ask = Prepare {
        keys: vec![Bytes::from_static(KEY.as_bytes())],
        ballot: by(110, 6).version,
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    let refused = PrepareReply::Refused {
        top: by(110, 5).version,
    };
    assert_eq!(store.prepare(&[ask]).unwrap(), [refused]);
    assert_eq!(store.merge(&[by(111, 5)]).unwrap(), [Merged::Applied]);
    assert_eq!(store.merge(&[by(113, 1)]).unwrap(), [Merged::Applied]);
}

#[test]
fn promises_alone_do_not_make_the_log_grow_and_have_a_limit() {
    let mut bench = Bench::new();
    bench.options.segment_bytes_max = 4_096;
    let mut store = bench.open();
    let mut last = 0;
    for number in 0..2_000 {
        last = 100 + number % 5;
        if let PrepareReply::Refused { .. } = ask(&mut store, KEY, last) {
            store.abort(&[KEY.into()], version(104));
        }
    }
    assert!(store.log.len() <= 4_096, "{} bytes", store.log.len());
    let promised = store.promised(KEY.as_bytes());
    drop(store);
    bench.disk.crash();
    let mut store = bench.open();
    assert_eq!(store.promised(KEY.as_bytes()), promised, "{last}");

    let mut given = 0;
    while let PrepareReply::Promise { .. } = ask(&mut store, &format!("key {given}"), 150) {
        given += 1;
        assert!(given < 4_096);
    }
    assert!(given >= 5);
    assert_eq!(ask(&mut store, "one more", 150), PrepareReply::NotNow);
    let in_the_way = store.oldest_promises();
    assert_eq!(in_the_way[0], (version(104), KEY.into()), "the oldest");
    assert!(in_the_way.len() > given / 2);
    merge(&mut store, "key 0", 150);
    held(ask(&mut store, "one more", 150));
}

#[test]
fn promises_end_in_whichever_order_their_rounds_are_aborted() {
    for order in [[110, 120], [120, 110]] {
        let mut store = Bench::new().open();
        held(ask(&mut store, KEY, 110));
        held(ask(&mut store, KEY, 120));
        store.abort(&[KEY.into()], version(order[0]));
        assert_eq!(store.promised(KEY.as_bytes()), Some(version(order[1])));
        store.abort(&[KEY.into()], version(order[1]));
        assert_eq!(store.promised(KEY.as_bytes()), None);
    }
}

#[test]
fn a_crash_does_not_bring_aborted_promises_back() {
    let bench = Bench::new();
    let mut store = bench.open();
    for key in ["aborted", "promised again", "restored"] {
        held(ask(&mut store, key, 110));
    }
    held(ask(&mut store, "restored", 120));
    store.abort(&["aborted".into()], version(110));
    store.abort(&["promised again".into()], version(110));
    store.abort(&["restored".into()], version(120));
    held(ask(&mut store, "promised again", 130));
    drop(store);
    bench.disk.crash();

    let store = bench.open();
    assert_eq!(store.promised(b"aborted"), None);
    assert_eq!(store.promised(b"promised again"), Some(version(130)));
    assert!(store.promised(b"restored") >= Some(version(110)));
}

/// Random lives of a store: a promise that was confirmed is kept through flushes, segments, crashes
/// and losses of power.
#[test]
fn no_order_of_events_makes_it_forget_a_promise() {
    for seed in sweep::seeds(0..60) {
        let mut rng = SplitMix64::new(seed);
        let mut bench = Bench::new();
        bench.options.segment_bytes_max = 1_024;
        let mut store = bench.open();
        let keys = ["a", "b", "c"];
        // Nothing below this comes in, by key.
        let mut floors = [0u64; 3];
        for step in 0..400u64 {
            let index = rng.below(3) as usize;
            let (key, hlc) = (keys[index], 1_000 + step + rng.below(60));
            match rng.below(20) {
                0..=6 => {
                    if let PrepareReply::Promise { .. } = ask(&mut store, key, hlc) {
                        floors[index] = floors[index].max(hlc);
                    }
                }
                7..=16 => {
                    let way = WAYS[rng.below(5) as usize];
                    let before = hlc_of(&store.reader(), key);
                    let merged = store.merge_for(&[(way, record(key, hlc, "value"))]);
                    let merged = match merged {
                        Err(StoreError::Behind { .. }) => continue,
                        merged => merged.unwrap()[0],
                    };
                    let wins = before.is_none_or(|before| before < hlc);
                    let expected = match wins {
                        true if hlc < floors[index] => Merged::Promised,
                        true => Merged::Applied,
                        false if before == Some(hlc) => Merged::Same,
                        false => Merged::Superseded,
                    };
                    assert_eq!(merged, expected, "seed {seed}, step {step}: {key} {hlc}");
                }
                17 => {
                    store.flusher().flush_oldest().unwrap();
                }
                18 => drop(store.freeze()),
                _ => {
                    drop(store);
                    match rng.below(2) {
                        0 => bench.disk.crash(),
                        _ => bench.disk.process_crash(),
                    }
                    store = bench.open();
                }
            }
        }
    }
}

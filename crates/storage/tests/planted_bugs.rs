//! Planted bugs that a single store shows.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::sync::Arc;

use bytes::Bytes;
use mds_disk::FaultyDisk;
use mds_mutations::{Mutation, assert_noticed, switch};
use mds_storage::engine::MemoryEngine;
use mds_storage::store::{
    FsyncPolicy, Merged, Prepare, PrepareReply, Purpose, Settlement, Store, StoreOptions,
    WipeProgress,
};
use mds_types::{Body, Epoch, Hlc, NodeId, PartitionId, Record, Version};

fn record(epoch: u64, body: Body) -> Record {
    Record {
        key: Bytes::from_static(b"key"),
        version: Version {
            hlc: Hlc(epoch * 100),
            node: NodeId(1),
        },
        epoch: Epoch(epoch),
        expires_at_ms: None,
        body,
    }
}

/// A replica that has deleted a key, and collected its tombstone. Also returns the deleted record.
fn store_after_a_collected_deletion() -> (Store, Record) {
    let options = StoreOptions {
        partition_count: 1,
        ..StoreOptions::default()
    };
    let (disk, engine) = (FaultyDisk::new(1), MemoryEngine::new());
    let mut store = Store::open(Arc::new(disk), Arc::new(engine), options).unwrap();
    let value = record(1, Body::Value(Bytes::from_static(b"value")));
    store.merge(std::slice::from_ref(&value)).unwrap();
    store.merge(&[record(2, Body::Tombstone)]).unwrap();
    store.close_epochs(Epoch(2)).unwrap();
    let partition = PartitionId(0);
    for (epoch, chain) in [(1, 11), (2, 22)] {
        let epoch = Epoch(epoch);
        store
            .settle(&[Settlement {
                partition,
                epoch,
                chain,
            }])
            .unwrap();
    }
    store.search_dead(vec![(partition, Hlc(300))]);
    while store.is_searching() {
        store.flusher().work().unwrap();
        store.collect_found(10).unwrap();
    }
    assert_eq!(store.reader().get(b"key").unwrap(), None);
    (store, value)
}

#[test]
fn a_late_record_of_a_settled_epoch_does_not_resurrect_its_key() {
    assert_noticed(Mutation::MergesBelowWatermark, || {
        let resurrects = |purpose: &Purpose| {
            let (mut store, value) = store_after_a_collected_deletion();
            store.merge_for(&[(*purpose, value)]).unwrap();
            store.reader().get(b"key").unwrap().is_some()
        };
        let purposes = [Purpose::Hint, Purpose::Repair, Purpose::Sync];
        purposes.into_iter().filter(resurrects).count()
    });
}

/// Another replica, which is behind, still holds the deleted key. What becomes of an attempt to
/// take it for lost?
fn rebuilt_from_another_past() -> Merged {
    let (mut store, value) = store_after_a_collected_deletion();
    let purpose = Purpose::Rebuild {
        settled: Epoch(1),
        chain: 11,
    };
    store.merge_for(&[(purpose, value)]).unwrap()[0]
}

#[test]
fn a_rebuild_that_compares_no_pasts_resurrects() {
    assert_eq!(rebuilt_from_another_past(), Merged::Settled);
    switch(Some(Mutation::RebuildResurrects));
    let resurrected = rebuilt_from_another_past();
    switch(None);
    assert_eq!(resurrected, Merged::Applied, "the bug would not be noticed");
}

/// A replica copies a partition whose source has settled a tombstone, and has not collected it yet.
#[test]
fn a_tombstone_in_a_copied_partition_is_collected() {
    assert_noticed(Mutation::CopiedTombstoneStays, || {
        let options = StoreOptions {
            partition_count: 1,
            ..StoreOptions::default()
        };
        let (disk, engine) = (FaultyDisk::new(1), MemoryEngine::new());
        let mut store = Store::open(Arc::new(disk), Arc::new(engine), options).unwrap();
        let partition = PartitionId(0);
        store.begin_wipe(&[partition]).unwrap();
        while store.continue_wipe().unwrap() != WipeProgress::Done {
            store.flusher().work().unwrap();
        }
        store.close_epochs(Epoch(2)).unwrap();
        let source = Settlement {
            partition,
            epoch: Epoch(2),
            chain: 22,
        };
        store.begin_streams(&[source]).unwrap();
        let tombstone = record(1, Body::Tombstone);
        store.merge_for(&[(Purpose::Sync, tombstone)]).unwrap();
        store.finish_streams(&[partition]).unwrap();
        store.search_dead(vec![(partition, Hlc(300))]);
        while store.is_searching() {
            store.flusher().work().unwrap();
            store.collect_found(10).unwrap();
        }
        usize::from(store.reader().get(b"key").unwrap().is_some())
    });
}

/// A replica has promised a vote to take nothing so old, and lost power. What becomes of it?
fn older_than_promised() -> Merged {
    let (disk, engine) = (FaultyDisk::new(1), MemoryEngine::new());
    let open = || {
        let options = StoreOptions::default();
        Store::open(Arc::new(disk.clone()), Arc::new(engine.clone()), options).unwrap()
    };
    let mut store = open();
    let value = record(1, Body::Value(Bytes::from_static(b"value")));
    let ask = Prepare {
        keys: vec![value.key.clone()],
        ballot: Version {
            hlc: Hlc(150),
            node: NodeId(2),
        },
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    store.prepare(&[ask]).unwrap();
    store.sync_promises().unwrap();
    drop(store);
    disk.crash();
    open().merge(&[value]).unwrap()[0]
}

#[test]
fn a_promise_that_is_passed_or_forgotten_keeps_nothing_out() {
    assert_eq!(older_than_promised(), Merged::Promised);
    for bug in [Mutation::PromisePassed, Mutation::PromiseForgotten] {
        switch(Some(bug));
        let merged = older_than_promised();
        switch(None);
        assert_eq!(merged, Merged::Applied, "{bug:?} would not be noticed");
    }
}

/// A version was here, by a way on which nobody is told so, or what is here was computed from it.
/// Does the replica say that it never had it?
fn claims_it_never_had(is_built_upon: bool) -> bool {
    let (disk, engine) = (FaultyDisk::new(1), MemoryEngine::new());
    let options = StoreOptions::default();
    let mut store = Store::open(Arc::new(disk), Arc::new(engine), options).unwrap();
    store.enable_acceptor(Hlc(50)).unwrap();
    let of = |epoch| record(epoch, Body::Value(Bytes::from_static(b"value")));
    let (lost, next) = (of(2), of(3));
    let base = Some(lost.version);
    let kept = match is_built_upon {
        true => vec![(Purpose::Accept { base }, next)],
        false => vec![(Purpose::Hint, lost.clone()), (Purpose::Write, next)],
    };
    for one in kept {
        assert_eq!(store.merge_for(&[one]).unwrap(), [Merged::Applied]);
    }
    store.never_had(&lost.key, lost.version)
}

#[test]
fn a_past_that_is_forgotten_makes_a_write_dead_that_was_seen() {
    for (bug, is_built_upon) in [
        (Mutation::SideForgotten, false),
        (Mutation::BuiltUponForgotten, true),
    ] {
        assert!(!claims_it_never_had(is_built_upon));
        switch(Some(bug));
        let claims = claims_it_never_had(is_built_upon);
        switch(None);
        assert!(claims, "{bug:?} would not be noticed");
    }
}

/// A vote on two keys, which has stored both.
fn pair(hlc: u64) -> (Vec<(Purpose, Record)>, (Prepare, usize)) {
    let version = Version {
        hlc: Hlc(hlc),
        node: NodeId(1),
    };
    let keys = ["a", "b"].map(Bytes::from);
    let records = keys.iter().map(|key| Record {
        key: key.clone(),
        version,
        epoch: Epoch(1),
        expires_at_ms: None,
        body: Body::Value(Bytes::from(vec![b'v'; 700])),
    });
    let records = records.map(|record| (Purpose::Accept { base: None }, record));
    let ask = Prepare {
        keys: keys.to_vec(),
        ballot: version,
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    (records.collect(), (ask, 2))
}

/// What becomes of such keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pair {
    /// A plain write of one of them is kept out.
    keeps_out: bool,
    /// They are tied, also after a loss of power.
    is_tied: bool,
    /// No loss of power leaves half of what was stored.
    is_whole: bool,
}

fn what_becomes_of_a_pair() -> Pair {
    let open = |disk: &FaultyDisk, fsync| {
        let options = StoreOptions {
            fsync,
            ..StoreOptions::default()
        };
        let engine = Arc::new(MemoryEngine::new());
        Store::open(Arc::new(disk.clone()), engine, options).unwrap()
    };
    let disk = FaultyDisk::new(1);
    let mut store = open(&disk, FsyncPolicy::Always);
    let (records, joint) = pair(110);
    store.merge_joint(&records, &[joint]).unwrap();
    let mut plain = records[0].1.clone();
    plain.version.hlc = Hlc(120);
    let was_tied = store.reader().is_tied(b"a");
    let merged = store.merge_for(&[(Purpose::Write, plain)]).unwrap();
    drop(store);
    disk.crash();
    let is_tied = was_tied && open(&disk, FsyncPolicy::Always).reader().is_tied(b"b");
    let is_whole = (0..60).all(|seed| {
        let disk = FaultyDisk::new(seed);
        let mut store = open(&disk, FsyncPolicy::Os);
        for hlc in 110..114 {
            let (records, joint) = pair(hlc);
            store.merge_joint(&records, &[joint]).unwrap();
        }
        drop(store);
        disk.crash();
        let reader = open(&disk, FsyncPolicy::Os).reader();
        let version = |key: &[u8]| reader.get(key).unwrap().map(|record| record.version);
        version(b"a") == version(b"b")
    });
    Pair {
        keeps_out: merged == [Merged::Promised],
        is_tied,
        is_whole,
    }
}

/// A vote on two keys is decided, and the result of an earlier one on one of them comes late.
fn older_than_decided() -> Merged {
    let (disk, engine) = (FaultyDisk::new(1), MemoryEngine::new());
    let options = StoreOptions::default();
    let mut store = Store::open(Arc::new(disk), Arc::new(engine), options).unwrap();
    let (_, (decided, _)) = pair(110);
    store.prepare(std::slice::from_ref(&decided)).unwrap();
    store.commit_intent(&decided.keys[0], decided.ballot);
    let mut late = record(1, Body::Value(Bytes::from_static(b"late")));
    late.key = decided.keys[0].clone();
    let purpose = Purpose::Accept { base: None };
    store.merge_for(&[(purpose, late)]).unwrap()[0]
}

#[test]
fn a_promise_that_ends_with_its_tie_lets_in_what_has_lost() {
    assert_eq!(older_than_decided(), Merged::Promised);
    switch(Some(Mutation::ReleaseForgetsPromise));
    let merged = older_than_decided();
    switch(None);
    assert_eq!(merged, Merged::Applied, "the bug would not be noticed");
}

#[test]
fn keys_that_are_not_tied_as_they_should_be_are_noticed() {
    let sound = Pair {
        keeps_out: true,
        is_tied: true,
        is_whole: true,
    };
    assert_eq!(what_becomes_of_a_pair(), sound);
    for bug in [
        Mutation::PlainPassesTie,
        Mutation::TieEndsAtStore,
        Mutation::TieForgotten,
        Mutation::BatchTorn,
    ] {
        switch(Some(bug));
        let found = what_becomes_of_a_pair();
        switch(None);
        assert_ne!(found, sound, "{bug:?} would not be noticed");
    }
}

/// Whoever has stored a result may store the next one right behind it, without asking. A vote of
/// another node with a ballot in between would be overwritten unseen.
#[test]
fn no_vote_comes_between_a_result_and_its_successor() {
    assert_noticed(Mutation::NothingReserved, || {
        let (disk, engine) = (Arc::new(FaultyDisk::new(1)), Arc::new(MemoryEngine::new()));
        let mut store = Store::open(disk, engine, StoreOptions::default()).unwrap();
        let result = record(1, Body::Value(Bytes::from_static(b"value")));
        let ask = Prepare {
            keys: vec![result.key.clone()],
            ballot: Version {
                node: NodeId(2),
                ..result.version
            },
            epoch: Epoch(1),
            wants_lineage: false,
            is_cleanup: false,
        };
        store
            .merge_for(&[(Purpose::Accept { base: None }, result)])
            .unwrap();
        usize::from(matches!(
            store.prepare(&[ask]).unwrap()[0],
            PrepareReply::Promise { .. }
        ))
    });
}

/// It would build on one half of a result, and the next round might drop the other half.
#[test]
fn a_round_on_one_key_is_told_of_its_write_intent() {
    assert_noticed(Mutation::OneKeyPassesTie, || {
        let (disk, engine) = (Arc::new(FaultyDisk::new(1)), Arc::new(MemoryEngine::new()));
        let mut store = Store::open(disk, engine, StoreOptions::default()).unwrap();
        let ask = |keys: &[&'static str], epoch| Prepare {
            keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
            ballot: record(epoch, Body::Tombstone).version,
            epoch: Epoch(epoch),
            wants_lineage: false,
            is_cleanup: false,
        };
        store.prepare(&[ask(&["{t}a", "{t}b"], 1)]).unwrap();
        let reply = store.prepare(&[ask(&["{t}a"], 2)]).unwrap().remove(0);
        usize::from(!matches!(reply, PrepareReply::Intent(_)))
    });
}

/// The proposer of the second vote reached its majority elsewhere, and knows nothing of the first.
#[test]
fn giving_back_a_tie_leaves_the_one_that_it_replaced() {
    assert_noticed(Mutation::ReplacedTieErased, || {
        let (disk, engine) = (Arc::new(FaultyDisk::new(1)), Arc::new(MemoryEngine::new()));
        let mut store = Store::open(disk, engine, StoreOptions::default()).unwrap();
        let ask = |hlc| Prepare {
            keys: vec!["x".into(), "y".into()],
            ballot: record(hlc, Body::Tombstone).version,
            epoch: Epoch(1),
            wants_lineage: false,
            is_cleanup: false,
        };
        store.prepare(&[ask(1), ask(2)]).unwrap();
        store.abort(&ask(2).keys, ask(2).ballot);
        usize::from(!store.reader().is_tied(b"x"))
    });
}

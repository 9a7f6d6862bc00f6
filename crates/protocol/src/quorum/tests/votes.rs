//! What a vote may build upon, and what it may say of its earlier tries.

use mds_types::Descent;

use super::super::prepare::{ABSENT_BASE, InDoubt, Promised, Resolution};
use mds_mutations::{Mutation, assert_noticed};

use super::*;

/// A vote over three replicas that has these promises: which replica, its newest record, and what
/// that was computed from.
fn vote(promises: &[(usize, Option<u64>, Option<u64>)]) -> PrepareQuorum {
    let replicas = ReplicaSet::all(3);
    let needs = Needs {
        current: Need::of(2, replicas),
        next: Need::NONE,
    };
    let mut quorum = PrepareQuorum::new(needs, 3);
    for &(replica, newest, base) in promises {
        quorum.promise(
            replica,
            Promised {
                record: newest.map(record),
                base: base.map(version),
                horizon: version(10),
                settled: Epoch(0),
                lineage: Vec::new(),
            },
        );
    }
    quorum
}

fn found(quorum: &PrepareQuorum) -> Option<Version> {
    quorum.found().map(|found| found.version)
}

#[test]
fn the_newest_record_is_adopted_however_few_replicas_have_it() {
    let silent = vote(&[(0, Some(21), None), (1, Some(12), None)]);
    assert_eq!(found(&silent), Some(version(21)));
    assert!(!silent.is_on_majority());
    let all = vote(&[
        (0, Some(21), None),
        (1, Some(12), None),
        (2, Some(12), None),
    ]);
    assert_eq!(found(&all), Some(version(21)));
    assert!(!all.is_on_majority());
    let two = vote(&[(1, Some(12), None), (2, Some(12), None)]);
    assert!(two.is_on_majority() && two.is_on_all());
    let most = vote(&[(0, Some(21), None), (1, Some(21), None), (2, None, None)]);
    assert!(most.is_on_majority() && !most.is_on_all());
}

#[test]
fn a_try_is_dead_only_if_no_majority_can_have_had_it() {
    let tried = |version_of: u64, never: &[usize]| InDoubt {
        version: version(version_of),
        epoch: Epoch(1),
        never: never.iter().copied().collect(),
    };
    let old = vote(&[(0, Some(12), None), (1, Some(12), None)]);
    assert_eq!(
        old.resolve(&tried(21, &[])),
        Resolution::Lost,
        "two never had it"
    );
    assert_eq!(
        old.resolve(&tried(12, &[])),
        Resolution::Chosen,
        "it is there"
    );
    let built_upon = vote(&[(0, Some(31), Some(21)), (1, Some(12), None)]);
    assert_eq!(built_upon.resolve(&tried(21, &[])), Resolution::Chosen);
    // Something newer is on both: each may have had it before.
    let newer = vote(&[(0, Some(31), None), (1, Some(31), None)]);
    assert_eq!(newer.resolve(&tried(21, &[])), Resolution::Unknown);
    assert_eq!(newer.resolve(&tried(21, &[0])), Resolution::Unknown);
    assert_eq!(newer.resolve(&tried(21, &[0, 1])), Resolution::Lost);
    // It was never sent to the third, which has not answered.
    assert_eq!(newer.resolve(&tried(21, &[0, 2])), Resolution::Unknown);
    // Up to there nobody knows what was here.
    assert_eq!(newer.resolve(&tried(9, &[0, 1])), Resolution::Unknown);
}

#[test]
fn a_try_of_a_settled_epoch_is_lost_if_the_record_before_it_is_still_there() {
    let fate = |held: Option<Record>| {
        let mut quorum = vote(&[]);
        for replica in 0..2 {
            let promised = Promised {
                record: held.clone(),
                base: None,
                horizon: version(10),
                settled: Epoch(1),
                lineage: Vec::new(),
            };
            quorum.promise(replica, promised);
        }
        quorum.resolve(&InDoubt {
            version: version(21),
            epoch: Epoch(1),
            never: ReplicaSet::all(3),
        })
    };
    assert_eq!(fate(Some(record(12))), Resolution::Lost);
    assert_eq!(fate(None), Resolution::Unknown);
    let epoch = Epoch(2);
    let later = Record {
        epoch,
        ..record(12)
    };
    assert_eq!(fate(Some(later)), Resolution::Unknown);
}

#[test]
fn what_was_found_tells_what_it_goes_back_to_over_many_results() {
    let descent = |result: u64, base: Option<u64>| Descent::new(version(result), base.map(version));
    let fate = |of: u64, told: &[Descent]| {
        let mut quorum = vote(&[(0, Some(61), Some(51))]);
        let lineage = told.to_vec();
        let (record, base) = (Some(record(61)), Some(version(51)));
        let (horizon, settled) = (version(55), Epoch(0));
        let promised = Promised {
            record,
            base,
            horizon,
            settled,
            lineage,
        };
        quorum.promise(1, promised);
        quorum.resolve(&InDoubt {
            version: version(of),
            epoch: Epoch(1),
            never: ReplicaSet::EMPTY,
        })
    };
    let all = [
        descent(31, Some(21)),
        descent(51, Some(31)),
        descent(61, Some(51)),
    ];
    assert_eq!(fate(31, &all), Resolution::Chosen);
    assert_eq!(fate(21, &all), Resolution::Chosen);
    assert_eq!(
        fate(41, &all),
        Resolution::Lost,
        "51 was computed without it"
    );
    assert_eq!(fate(25, &all), Resolution::Lost);
    assert_eq!(fate(15, &all), Resolution::Unknown, "nothing is told of 21");
    assert_eq!(fate(31, &all[1..]), Resolution::Chosen);
    assert_eq!(fate(31, &all[2..]), Resolution::Unknown);
    let blind = [descent(51, None), descent(61, Some(51))];
    assert_eq!(
        fate(41, &blind),
        Resolution::Unknown,
        "51 has overwritten it, or not"
    );
    let not_known = [descent(51, Some(51)), descent(61, Some(51))];
    assert_eq!(fate(41, &not_known), Resolution::Unknown);
}

#[test]
fn the_first_result_of_a_key_has_skipped_an_attempt_unless_that_may_have_been_collected() {
    let resolve_at = |settled: Epoch| {
        let mut quorum = vote(&[]);
        for replica in 0..2 {
            let promised = Promised {
                record: Some(record(31)),
                base: Some(ABSENT_BASE),
                horizon: version(10),
                settled,
                lineage: vec![Descent::new(version(31), Some(ABSENT_BASE))],
            };
            quorum.promise(replica, promised);
        }
        quorum.resolve(&InDoubt {
            version: version(21),
            epoch: Epoch(1),
            never: ReplicaSet::EMPTY,
        })
    };
    assert_eq!(resolve_at(Epoch(0)), Resolution::Lost);
    assert_eq!(resolve_at(Epoch(1)), Resolution::Unknown);
}

/// Only one replica ever had the try. A vote that passed over nothing took it up, another one what
/// that had stored, each on the same replica alone.
#[test]
fn a_try_that_may_be_part_of_what_was_found_is_not_dead() {
    let tried = InDoubt {
        version: version(21),
        epoch: Epoch(1),
        never: [1, 2].into_iter().collect(),
    };
    let resolve_beside = |base: Option<u64>| {
        let promises = [
            (0, Some(41), base),
            (1, Some(12), None),
            (2, Some(12), None),
        ];
        vote(&promises).resolve(&tried)
    };
    assert_eq!(resolve_beside(Some(31)), Resolution::Unknown);
    assert_eq!(
        resolve_beside(None),
        Resolution::Lost,
        "a plain write has read nothing"
    );
}

/// A transaction at 20 has written a flag and a list. Replicas 1 and 2 have refused it.
#[test]
fn a_result_on_several_keys_is_dead_only_if_it_is_dead_on_all() {
    let tried = InDoubt {
        version: version(20),
        epoch: Epoch(1),
        never: ReplicaSet::from_iter([1, 2]),
    };
    let key = |records: [(u64, Option<u64>); 3]| {
        let promises = [0, 1, 2].map(|at| (at, Some(records[at].0), records[at].1));
        vote(&promises)
    };
    let old = (12, None);
    // A plain write at 30 hides it at the flag.
    let flag = key([(20, Some(12)), old, (30, None)]);
    assert_eq!(flag.resolve(&tried), Resolution::Lost);
    assert_noticed(Mutation::FateByFirstKey, || {
        let list = key([(20, Some(12)), old, old]);
        let fate = flag.resolve_multi_key(&[flag.clone(), list], &tried);
        usize::from(fate != Resolution::Chosen)
    });
    for (list, fate) in [
        // Replica 0 does not know what its newer record was computed from.
        ([(25, Some(25)), old, old], Resolution::Unknown),
        ([old, old, old], Resolution::Lost),
    ] {
        assert_eq!(
            flag.resolve_multi_key(&[flag.clone(), key(list)], &tried),
            fate
        );
    }
    // No replica has the result at this key, so what is unclear at another key is not of it.
    let (untouched, unclear) = (key([old; 3]), key([(25, Some(25)), old, old]));
    assert_eq!(
        untouched.resolve_multi_key(&[unclear], &tried),
        Resolution::Lost
    );
}

/// Only replica 0 had the `SET` at 15, and the script at 20 that has read it and written two keys.
#[test]
fn a_write_that_a_hidden_result_has_read_is_not_lost() {
    let set = InDoubt {
        version: version(15),
        epoch: Epoch(1),
        never: ReplicaSet::from_iter([1, 2]),
    };
    let resolve_beside = |other: [u64; 3]| {
        let hiding = [
            (0, Some(20), Some(15)),
            (1, Some(12), None),
            (2, Some(30), None),
        ];
        let other = [0, 1, 2].map(|at| (at, Some(other[at]), None));
        let mut all = [vote(&hiding), vote(&other)];
        PrepareQuorum::find_hidden(&mut all);
        assert!(!all[1].hides_adopted());
        (all[0].hides_adopted(), all[0].resolve(&set))
    };
    assert_eq!(resolve_beside([20, 12, 12]), (true, Resolution::Unknown));
    // The script is not adopted at its other key either.
    assert_eq!(resolve_beside([20, 12, 31]), (false, Resolution::Lost));
}

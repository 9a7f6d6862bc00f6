use super::file::LEDGER;
use super::*;
use crate::error::StoreError;
use mds_disk::cell::DurableCell;
use mds_disk::{Disk, FaultyDisk};
use mds_protocol::pass::Position;
use mds_types::NodeId;
use proptest::prelude::*;

const PARTITIONS: u16 = 4;

fn open(disk: &FaultyDisk, is_new: bool) -> Result<LedgerFile, StoreError> {
    LedgerFile::open(disk, PARTITIONS, 77, is_new)
}

/// A change that touches everything, told apart by `number`.
fn change(ledger: &mut Ledger, number: u64) {
    ledger.closed = Epoch(number + 3);
    ledger.acked = TopologyVersion(number);
    ledger.unverifiable = Epoch(number + 1);
    let states = [
        PartitionState::Wiping,
        PartitionState::Absent,
        PartitionState::Streaming {
            after: Bytes::from(vec![7; number as usize % 9]),
            settled: Epoch(number + 5),
            chain: 8,
        },
    ];
    for (partition, state) in (0..).map(PartitionId).zip(states) {
        ledger.partition_mut(partition).unwrap().state = state;
    }
    *ledger.partition_mut(PartitionId(3)).unwrap() = PartitionLedger {
        settled: Epoch(number + 2),
        chain: u128::from(number) << 100,
        collected: Epoch(number + 1),
        // All formats, in turns.
        repair_target: Epoch(number % 2),
        checkpoint: (number % 4 == 3).then(|| Checkpoint {
            scope: CheckpointScope::FullRepair {
                target: Epoch(number),
                ring: TopologyVersion(2),
            },
            positions: (1..)
                .map(NodeId)
                .zip([Position::Start, Position::After("k".into()), Position::End])
                .collect(),
        }),
        wiped_at_segment: number,
        state: PartitionState::Held,
    };
}

#[test]
fn a_changed_ledger_comes_back_and_nothing_is_written_for_no_change() {
    let disk = FaultyDisk::new(1);
    let file = open(&disk, true).unwrap();
    assert_eq!(*file.get(), Ledger::new(PARTITIONS));
    file.change(&disk, |ledger| change(ledger, 7)).ok().unwrap();
    let appends = disk.counts().appends;
    file.change(&disk, |ledger| change(ledger, 7)).ok().unwrap();
    assert_eq!(disk.counts().appends, appends);
    disk.crash();
    let again = open(&disk, false).unwrap().get();
    assert_eq!(again, file.get());
    assert_eq!(
        again.free_from,
        Epoch(13),
        "what a stream's source had settled"
    );
    assert!(again.is_some_away);
    assert_eq!(
        again.collected_everywhere(),
        Some(Epoch(0)),
        "a stream holds back"
    );
    assert_eq!(
        again.partition(PartitionId(4)).state,
        PartitionState::Absent
    );
}

#[test]
fn a_ledger_that_is_missing_or_of_other_partitions_is_named() {
    let disk = FaultyDisk::new(1);
    let refusal = |result: Result<LedgerFile, StoreError>| match result {
        Err(StoreError::Corrupt { file, what, .. }) => {
            assert_eq!(file, LEDGER);
            what
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it opened"),
    };
    assert!(refusal(open(&disk, false)).contains("missing"));
    open(&disk, true).unwrap();
    assert!(refusal(LedgerFile::open(&disk, 8, 77, false)).contains("4 partitions"));
}

#[test]
fn a_change_costs_one_sync_and_the_file_stays_small() {
    let disk = FaultyDisk::new(1);
    let file = open(&disk, true).unwrap();
    let before = disk.counts();
    file.change(&disk, |ledger| change(ledger, 1)).ok().unwrap();
    let after = disk.counts();
    assert_eq!(
        (after.appends, after.syncs),
        (before.appends + 2, before.syncs + 1),
        "the change, and its synced length"
    );
    for number in 2..2_000 {
        file.change(&disk, |ledger| change(ledger, number))
            .ok()
            .unwrap();
        assert!(disk.files()[0].1 < 300_000);
    }
    disk.crash();
    assert_eq!(open(&disk, false).unwrap().get(), file.get());
}

/// Both frames of a change are one append, and a power loss may keep the end of it only.
#[test]
fn of_the_last_change_either_frame_is_enough_and_of_an_earlier_one_none_may_be_bad() {
    let disk = FaultyDisk::new(1);
    let file = open(&disk, true).unwrap();
    let len = || disk.files()[0].1;
    let mut ends = vec![len()];
    for number in [1, 2] {
        file.change(&disk, |ledger| change(ledger, number))
            .ok()
            .unwrap();
        ends.push(len());
    }
    let last = ends[1] + 20..(ends[1] + ends[2]) / 2;
    last.clone()
        .for_each(|at| assert!(disk.rot(LEDGER, at, 0x55)));
    let earlier = ends[0] + 20;
    assert!(disk.rot(LEDGER, earlier, 1));
    assert!(open(&disk, false).is_err());
    assert!(disk.rot(LEDGER, earlier, 1));
    assert_eq!(open(&disk, false).unwrap().get(), file.get());
}

#[test]
fn a_truncated_ledger_is_refused_unless_it_has_each_change() {
    let written = || {
        let disk = FaultyDisk::new(1);
        let file = open(&disk, true).unwrap();
        for number in [1, 2] {
            let changed = file.change(&disk, |ledger| change(ledger, number));
            changed.ok().unwrap();
        }
        (disk, file.get())
    };
    for length in 0..written().0.files()[0].1 {
        let (disk, ledger) = written();
        disk.open(LEDGER).unwrap().truncate(length).unwrap();
        match open(&disk, false) {
            Ok(found) => assert_eq!(found.get(), ledger, "{length}"),
            Err(error) => assert!(error.is_damage(), "{error}"),
        }
    }
}

#[test]
fn a_ledger_of_the_format_before_is_read() {
    let disk = FaultyDisk::new(1);
    let mut ledger = Ledger::new(PARTITIONS);
    change(&mut ledger, 5);
    ledger.derive();
    let cell = DurableCell::new(LEDGER);
    cell.write(&disk, &ledger.encode()).unwrap();
    for _ in 0..2 {
        assert_eq!(*open(&disk, false).unwrap().get(), ledger);
        assert!(
            !disk
                .read(LEDGER)
                .unwrap()
                .starts_with(mds_disk::cell::MAGIC)
        );
    }
}

#[test]
fn watermarks_of_zero_have_passed_nothing() {
    assert!(!has_passed(Epoch(0), Epoch(0)));
    assert!(has_passed(Epoch(2), Epoch(2)) && !has_passed(Epoch(2), Epoch(3)));
}

proptest! {
    /// Whatever the disk does in the middle of a change: the old ledger or the new one; and a
    /// failure that is not a full disk says that nobody knows.
    #[test]
    fn a_crash_leaves_the_old_ledger_or_the_new_one(seed: u64, ops in 0u64..12, power: bool) {
        let disk = FaultyDisk::new(seed);
        let file = open(&disk, true).unwrap();
        file.change(&disk, |ledger| change(ledger, 1)).ok().unwrap();
        let old = file.get();
        disk.fail_after_ops(ops);
        let changed = file.change(&disk, |ledger| change(ledger, 2));
        if changed.is_err() {
            prop_assert_eq!(file.get(), old.clone());
        }
        if power { disk.crash() } else { disk.process_crash() }
        let found = open(&disk, false).unwrap().get();
        prop_assert!(found == old || found.closed == Epoch(5));
        prop_assert!(changed.is_err() || found.closed == Epoch(5));
    }

    /// Whatever byte has changed: the ledger is refused, or nothing of it is forgotten.
    #[test]
    fn no_damage_passes(at: prop::sample::Index, flip in 1u8.., changes in 0u64..3) {
        let disk = FaultyDisk::new(1);
        let file = open(&disk, true).unwrap();
        for number in 0..changes {
            file.change(&disk, |ledger| change(ledger, number)).ok().unwrap();
        }
        let len = disk.files()[0].1;
        prop_assert!(disk.rot(LEDGER, at.index(len as usize) as u64, flip));
        if let Ok(found) = open(&disk, false) {
            prop_assert!(changes > 0);
            prop_assert_eq!(found.get(), file.get());
        }
    }

    #[test]
    fn a_change_makes_the_later_one_of_the_earlier_one(from in 0u64..9, to in 0u64..9) {
        let of = |number| {
            let mut ledger = Ledger::new(PARTITIONS);
            change(&mut ledger, number);
            ledger.derive();
            ledger
        };
        let (mut ledger, later) = (of(from), of(to));
        let encoded = later.encode_change(&ledger);
        ledger.apply(Bytes::from(encoded)).unwrap();
        prop_assert_eq!(ledger, later);
    }

    #[test]
    fn garbage_is_no_ledger(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Ledger::decode(Bytes::from(bytes.clone()));
        let _ = Ledger::new(PARTITIONS).apply(Bytes::from(bytes));
    }
}

//! A record that cannot be read fails what depends on it, and nothing else.

use mds_disk::datadir::DAMAGE_RECORD;

use super::epochs::{bench, flush, settle, tombstone};
use super::*;

const PARTITION: PartitionId = PartitionId(0);

/// A store whose engine holds `a`, `b` and `c` at stamp 110, and cannot read `b`.
fn damaged() -> (Bench, Store) {
    let mut bench = bench();
    bench.options.cache_bytes_max = 0;
    let mut store = bench.open();
    store.enable_acceptor(Hlc(0)).unwrap();
    for key in ["a", "b", "c"] {
        merge(&mut store, key, 110);
    }
    flush(&mut store);
    bench.engine.damage(b"b");
    (bench, store)
}

fn ask_of(keys: &[&'static str], hlc: u64) -> Prepare {
    Prepare {
        keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
        ballot: record("", hlc, "").version,
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    }
}

#[test]
fn a_batch_of_merges_goes_on_past_it_with_one_sync() {
    let (_bench, mut store) = damaged();
    let syncs = store.reader().stats().syncs;
    let batch = [
        record("a", 120, "x"),
        record("b", 105, "x"),
        record("c", 120, "x"),
    ];
    let merged = store.merge(&batch).unwrap();
    assert_eq!(
        merged,
        [Merged::Applied, Merged::Unreadable, Merged::Applied]
    );
    let stats = store.reader().stats();
    assert_eq!((stats.syncs - syncs, stats.unreadable), (1, 1));
    assert!(store.reader().get(b"b").is_err(), "it is not absent");
}

#[test]
fn only_a_write_that_is_certainly_newer_replaces_it() {
    let (bench, store) = damaged();
    drop(store);
    let mut store = bench.open();
    let mut merged = |hlc| store.merge(&[record("b", hlc, "x")]).unwrap()[0];
    assert_eq!([109, 110, 111].map(&mut merged), [Merged::Unreadable; 3]);
    assert_eq!(merged(112), Merged::Applied);
    assert_eq!(hlc_of(&store.reader(), "b"), Some(112));
}

#[test]
fn the_hashes_of_an_epoch_stay_exact_when_it_is_replaced() {
    let (_bench, mut store) = damaged();
    merge(&mut store, "b", 120);
    let reader = store.reader();
    let rebuilt = reader.rebuilt_leaves(Epoch(1), PARTITION).unwrap();
    assert_eq!(rebuilt.row_count(), 3);
    assert_eq!(reader.leaves(Epoch(1), PARTITION).unwrap(), Some(rebuilt));
}

#[test]
fn only_the_prepares_that_name_it_are_refused() {
    let (_bench, mut store) = damaged();
    let asks = [
        ask_of(&["b", "c"], 130),
        ask_of(&["a"], 131),
        ask_of(&["b"], 132),
    ];
    let answers = store.prepare(&asks).unwrap();
    assert!(
        matches!(
            answers[..],
            [
                PrepareReply::NotNow,
                PrepareReply::Promise { .. },
                PrepareReply::NotNow
            ]
        ),
        "{answers:?}"
    );
    assert_eq!((store.promised(b"b"), store.promised(b"c")), (None, None));
}

#[test]
fn a_transaction_that_has_read_it_is_refused_whole_and_alone() {
    let (_bench, mut store) = damaged();
    let vote = Purpose::Accept { base: None };
    let merges = [
        (Purpose::Write, record("a", 130, "x")),
        (vote, record("c", 130, "x")),
    ];
    let merged = store.merge_joint(&merges, &[(ask_of(&["b", "c"], 130), 1)]);
    assert_eq!(merged.unwrap(), [Merged::Applied, Merged::Unreadable]);
    assert_eq!(hlc_of(&store.reader(), "c"), Some(110));
}

#[test]
fn the_rows_of_other_keys_are_taken() {
    let (_bench, mut store) = damaged();
    let rows = store.reader().index_rows(Epoch(1), Some(PARTITION));
    let mut rows: Vec<_> = rows
        .unwrap()
        .into_iter()
        .map(|row| (Epoch(1), row))
        .collect();
    rows.sort_by_key(|(_, row)| row.key.clone());
    let expected = [
        RowMerged::Present,
        RowMerged::Unreadable,
        RowMerged::Present,
    ];
    assert_eq!(store.merge_rows(&rows).unwrap(), expected);
}

#[test]
fn a_page_ends_before_it_and_never_passes_over_it() {
    let (_bench, store) = damaged();
    let page = |after: &[u8]| {
        let (records, more) = store
            .reader()
            .scan_page(PARTITION, Some(after), 100, 1 << 20)?;
        Ok::<_, StoreError>((
            records.into_iter().map(|it| it.key).collect::<Vec<_>>(),
            more,
        ))
    };
    assert_eq!(page(b"0").unwrap(), (vec!["a".into()], true));
    assert!(page(b"a").unwrap_err().is_damage());
    assert_eq!(page(b"b").unwrap(), (vec!["c".into()], false));
}

#[test]
fn the_tombstones_beside_it_are_collected() {
    let (bench, mut store) = damaged();
    store
        .merge(&["d", "e", "f"].map(|key| tombstone(key, 150)))
        .unwrap();
    flush(&mut store);
    bench.engine.damage(b"e");
    store.close_epochs(Epoch(1)).unwrap();
    settle(&mut store, 1);
    let collected = collect(&mut store, PARTITION, Hlc(u64::MAX)).unwrap();
    assert_eq!(collected.removed, 2);
    assert_eq!(
        store.reader().ledger().partition(PARTITION).collected,
        Epoch(1)
    );
    assert!(store.reader().get(b"e").is_err());
}

#[test]
fn the_store_remembers_where_it_has_met_damage() {
    let (_bench, store) = damaged();
    assert_eq!(store.reader().damaged_partitions(), None);
    assert!(store.reader().get(b"b").is_err());
    assert_eq!(
        store.reader().damaged_partitions(),
        Some([PARTITION].into())
    );
}

#[test]
fn damage_is_remembered_after_a_power_loss_and_after_a_clean_stop() {
    for is_clean_stop in [false, true] {
        let (bench, mut store) = damaged();
        assert!(store.reader().get(b"b").is_err());
        if is_clean_stop {
            store.close().unwrap();
        } else {
            store.record_damage(0);
        }
        for _restart in 0..2 {
            bench.disk.crash();
            let remembered = bench.open().reader().damaged_partitions();
            assert_eq!(remembered, Some([PARTITION].into()));
        }
    }
}

#[test]
fn a_full_disk_delays_the_record_of_damage_but_not_its_report() {
    let (bench, mut store) = damaged();
    assert!(store.reader().get(b"b").is_err());
    bench.disk.set_capacity(Some(bench.disk.used_bytes()));
    assert_eq!(store.record_damage(0), Some([PARTITION].into()));
    assert!(bench.disk.read(DAMAGE_RECORD).is_err());

    bench.disk.set_capacity(None);
    store.record_damage(1_000_000_000);
    bench.disk.crash();
    assert!(bench.open().reader().damaged_partitions().is_some());
}

#[test]
fn a_damaged_record_of_damage_stands_for_unknown_partitions() {
    let (bench, store) = damaged();
    assert!(store.reader().get(b"b").is_err());
    store.close().unwrap();
    assert!(bench.disk.rot(DAMAGE_RECORD, 18, 1));
    assert_eq!(bench.open().reader().damaged_partitions(), Some([].into()));
}

#[test]
fn the_scrub_and_a_readable_page_go_on_past_it() {
    let (_bench, mut store) = damaged();
    let page = store
        .reader()
        .readable_page(PARTITION, Some(b"a"), (9, 999));
    let (records, more) = page.unwrap();
    assert_eq!((records, more), (vec![record("c", 110, "value")], false));

    store.merge(&[tombstone("d", 150)]).unwrap();
    store.close_epochs(Epoch(1)).unwrap();
    settle(&mut store, 1);
    let options = ScrubOptions {
        dead_by_ms: 0,
        left_out_ms: 0,
    };
    let mut scrub = Scrub::new(PARTITION, options);
    let steps = (0..5).map(|_| scrub.step(&store.reader(), 100).unwrap());
    let found: Vec<ScrubFinding> = steps.flat_map(|step| step.findings).collect();
    let is_past = matches!(
        found[..],
        [ScrubFinding::Damaged { .. }, ScrubFinding::Dead(_)]
    );
    assert!(is_past, "{found:?}");
}

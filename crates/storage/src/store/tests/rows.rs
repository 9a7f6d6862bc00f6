//! Pages of the epoch index against a map, while writes and flushes go on between the pages.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::row::RowScope;

const PARTITION: PartitionId = PartitionId(0);
const BUCKETS: u16 = 8;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// The largest writes give a memtable more rows than are taken from it at a time.
    #[test]
    fn a_page_has_the_next_rows_wherever_they_lie(
        steps in prop::collection::vec(
            (0..9_000u64, prop::sample::select(&[0, 5, 300, 9_000][..]), 0..4u8, 1..4_000usize),
            4..14,
        ),
        buckets in prop::collection::btree_set(0..BUCKETS, 1..6),
        reads_all_buckets: bool,
    ) {
        let mut bench = Bench::new();
        bench.options.partition_count = 1;
        bench.options.bucket_count = BUCKETS;
        bench.options.frozen_tables_max = steps.len() + 1;
        let mut store = bench.open();
        let buckets = Vec::from_iter(buckets);
        let scope = RowScope {
            buckets: (!reads_all_buckets).then_some(&buckets),
            ..RowScope::of(Epoch(1), PARTITION)
        };
        let mut model = BTreeMap::new();
        let mut from = scope.start();
        for (hlc, (first, count, action, page_rows)) in (100..).zip(steps) {
            let keys = first..first + count;
            let records: Vec<_> = keys.map(|key| record(&key.to_string(), hlc, "v")).collect();
            store.merge(&records).unwrap();
            for row in records.iter().map(|record| IndexRow::of(PARTITION, BUCKETS, record)) {
                model.insert((row.bucket, row.key.clone()), row);
            }
            if action >= 1 {
                store.freeze().unwrap();
            }
            if action >= 2 {
                store.flusher().work().unwrap();
            }
            let page = store.reader().row_page(&scope, from.clone(), page_rows, usize::MAX)?;
            let mut expected = model
                .values()
                .filter(|row| scope.has_bucket(row.bucket) && row.order() >= from.order());
            prop_assert!(page.rows.iter().eq(expected.by_ref().take(page_rows)));
            prop_assert_eq!(page.has_more, expected.next().is_some());
            from = page.next().unwrap_or(scope.start());
            prop_assert!(store.reader().index_rows(Epoch(1), None)?.iter().eq(model.values()));
        }
    }
}

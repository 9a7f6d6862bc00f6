//! What the store keeps in memory at a time.

use super::*;

fn large(key: &str, hlc: u64) -> Record {
    Record {
        body: Body::Value(vec![7; 100_000].into()),
        ..record(key, hlc, "")
    }
}

#[test]
fn the_index_of_small_records_counts_towards_a_full_table() {
    let mut bench = Bench::new();
    bench.options.table_bytes_max = 64 * 1024;
    let mut store = bench.open();
    let keys = (0..1_000).take_while(|key| {
        merge(&mut store, &key.to_string(), 110);
        !store.wants_flush()
    });
    // Their log alone would be full after more than a thousand.
    assert!((100..256).contains(&keys.count()));
}

#[test]
fn a_batch_keeps_no_large_value_that_it_replaces() {
    let mut store = Bench::new().open();
    let old = Record {
        expires_at_ms: Some(5),
        ..large("k", 110)
    };
    store.merge(&[old]).unwrap();
    store.freeze().unwrap();
    merge(&mut store, "k", 120);
    let replaced = store.take_replaced().filter_map(|it| it?.collectable);
    let replaced: Vec<Record> = replaced.collect();
    assert_eq!(replaced[0].expires_at_ms, Some(5));
    assert!(replaced[0].encoded_len() < 100);
}

#[test]
fn prepares_are_put_off_when_their_group_holds_too_many_bytes() {
    let mut bench = Bench::new();
    bench.options.promised_bytes_max = 150_000;
    let mut store = bench.open();
    let keys = ["a", "b", "c"];
    store.merge(&keys.map(|key| large(key, 110))).unwrap();
    let prepares = keys.map(|key| Prepare {
        keys: vec![key.into()],
        ballot: large(key, 120).version,
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    });
    let is_promise = |reply: &PrepareReply| matches!(reply, PrepareReply::Promise { .. });
    let replies = store.prepare(&prepares).unwrap();
    assert!(replies[..2].iter().all(is_promise));
    assert_eq!(replies[2], PrepareReply::NotNow);
    assert!(is_promise(&store.prepare(&prepares[2..]).unwrap()[0]));
}

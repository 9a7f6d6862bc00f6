//! The acceptor of a sequencer. Each function counts what must not happen.

use mds_protocol::sequence::{Batch, Commits, Header};
use mds_types::TopologyVersion;
use mds_types::slot::slot_of;

use super::*;

const KEY: &str = "{d}k";

fn ballot(hlc: u64) -> Version {
    record(KEY, hlc, "").version
}

fn slot() -> u16 {
    slot_of(KEY.as_bytes())
}

fn partition() -> PartitionId {
    partition_of(KEY.as_bytes(), 4)
}

/// The batch behind `before` that writes the key at this time, of epoch `hlc / 100`.
fn batch_after(before: Option<&Batch>, hlc: u64, value: &str) -> Arc<Batch> {
    let head = before.map_or_else(Header::default, |it| it.header().clone());
    let commits = before.map(commits_of).unwrap_or_default();
    let mut header = head.next(ballot(100), commits, Bytes::new());
    (header.top, header.epoch) = (Hlc(hlc), Epoch(hlc / 100));
    Arc::new(Batch::new(header, vec![record(KEY, hlc, value)]))
}

fn commits_of(batch: &Batch) -> Commits {
    Commits::default().with([NodeId(1)], batch.id())
}

fn accept(store: &mut Store, batch: &Arc<Batch>) -> Result<(), SequenceRefusal> {
    store.commit_before(slot(), batch).unwrap();
    let result = store.accept_batch(slot(), (ballot(100), TopologyVersion(1)), batch);
    store.sync_promises().unwrap();
    result.unwrap()
}

/// A store whose first batch is pending.
fn pending(bench: &Bench) -> (Store, Arc<Batch>) {
    let (mut store, first) = (bench.open(), batch_after(None, 101, "first"));
    accept(&mut store, &first).unwrap();
    (store, first)
}

fn visible_before_commit() -> usize {
    let (store, _) = pending(&Bench::new());
    usize::from(hlc_of(&store.reader(), KEY).is_some())
}

fn promises_forgotten() -> usize {
    let bench = Bench::new();
    let mut store = bench.open();
    store
        .prepare_sequence(slot(), ballot(150))
        .unwrap()
        .unwrap();
    store.sync().unwrap();
    bench.disk.crash();
    usize::from(accept(&mut bench.open(), &batch_after(None, 101, "")).is_ok())
}

fn fetches_without_committed_batch() -> usize {
    let (store, first) = pending(&Bench::new());
    let fetch = |commits| {
        store
            .reader()
            .get_committed((slot(), &commits), &[KEY.into()], 100)
    };
    assert_eq!(fetch(Commits::default()).unwrap(), [Some(None)]);
    usize::from(fetch(commits_of(&first)).unwrap() == [Some(None)])
}

fn accepted_in_closed_epoch() -> usize {
    let mut store = Bench::new().open();
    store.close_epochs(Epoch(1)).unwrap();
    usize::from(accept(&mut store, &batch_after(None, 101, "")).is_ok())
}

fn committed_batches_lost_to_watermark() -> usize {
    let (mut store, first) = pending(&Bench::new());
    store.close_epochs(Epoch(1)).unwrap();
    let settlement = Settlement {
        partition: partition(),
        epoch: Epoch(1),
        chain: 1,
    };
    store.settle(&[settlement]).unwrap();
    store.commit_batch(slot(), &commits_of(&first)).unwrap();
    assert_eq!(store.reader().closed_in(partition()), Epoch(1));
    usize::from(hlc_of(&store.reader(), KEY).is_none())
}

fn complete_after_wipe() -> usize {
    let bench = Bench::new();
    let (mut store, first) = pending(&bench);
    store.commit_batch(slot(), &commits_of(&first)).unwrap();
    assert!(store.reader().is_complete(slot()));
    store.begin_wipe(&[partition()]).unwrap();
    bench.disk.crash();
    let acceptor = bench.open().acceptor(slot());
    assert_eq!(acceptor.position(), (ballot(100), 1));
    usize::from(acceptor.is_complete(Epoch(0)))
}

#[test]
fn a_read_error_after_a_restart_leaves_a_committed_batch_pending() {
    let bench = Bench::new();
    let (mut store, first) = pending(&bench);
    let second = batch_after(Some(&first), 105, "second");
    accept(&mut store, &second).unwrap();
    // After the restart, the store knows only that no version is above this one.
    store.merge(&[record("other", 190, "")]).unwrap();
    epochs::flush(&mut store);
    drop(store);

    let mut store = bench.open();
    bench.engine.fail_next_reads(1);
    let failed = store.commit_batch(slot(), &commits_of(&second));
    assert!(matches!(failed, Err(StoreError::BatchDeferred)));
    store.commit_batch(slot(), &commits_of(&second)).unwrap();
    assert_eq!(hlc_of(&store.reader(), KEY), Some(105));
    assert!(store.reader().is_complete(slot()));
}

#[test]
fn the_acceptor_keeps_its_rules() {
    assert_eq!(visible_before_commit(), 0);
    assert_eq!(promises_forgotten(), 0);
    assert_eq!(fetches_without_committed_batch(), 0);
    assert_eq!(accepted_in_closed_epoch(), 0);
    assert_eq!(committed_batches_lost_to_watermark(), 0);
    assert_eq!(complete_after_wipe(), 0);
}

#[test]
fn planted_bugs_of_the_acceptor_are_noticed() {
    use mds_mutations::{Mutation, assert_noticed};
    assert_noticed(Mutation::BatchVisibleAtOnce, visible_before_commit);
    assert_noticed(Mutation::SequencePromiseForgotten, promises_forgotten);
    assert_noticed(
        Mutation::FetchIgnoresPending,
        fetches_without_committed_batch,
    );
    assert_noticed(Mutation::BatchInClosedEpoch, accepted_in_closed_epoch);
    assert_noticed(
        Mutation::PendingBatchSettled,
        committed_batches_lost_to_watermark,
    );
    assert_noticed(Mutation::WipeLeavesNoGap, complete_after_wipe);
}

#[test]
fn every_acknowledged_batch_survives_a_crash_at_any_point() {
    for ops in 0..120 {
        let mut bench = Bench::new();
        bench.options.segment_bytes_max = 1_024;
        let (mut store, mut last) = pending(&bench);
        bench.disk.fail_after_ops(ops);
        for hlc in 102..120 {
            let next = batch_after(Some(&last), hlc, &"v".repeat(200));
            let position = (ballot(100), TopologyVersion(1));
            let is_durable = store.commit_before(slot(), &next).is_ok()
                && matches!(store.accept_batch(slot(), position, &next), Ok(Ok(())))
                && store.sync_promises().is_ok();
            if !is_durable {
                break;
            }
            last = next;
            let _ = store.flusher().flush_oldest();
        }
        bench.disk.crash();
        let mut store = bench.open();
        store.commit_batch(slot(), &commits_of(&last)).unwrap();
        assert_eq!(
            hlc_of(&store.reader(), KEY),
            Some(last.header().top.0),
            "{ops}"
        );
        assert!(store.reader().is_complete(slot()), "{ops}");
    }
}

#[test]
fn a_batch_is_written_to_the_wal_once() {
    let (mut store, first) = pending(&Bench::new());
    let (before, second) = (
        store.log.len(),
        batch_after(Some(&first), 102, &"v".repeat(10_000)),
    );
    accept(&mut store, &second).unwrap();
    store.commit_batch(slot(), &commits_of(&second)).unwrap();
    assert_eq!(hlc_of(&store.reader(), KEY), Some(102));
    assert!(store.log.len() - before < 11_000);
}

#[test]
fn a_paxos_promise_does_not_keep_a_committed_record_out() {
    let (mut store, first) = pending(&Bench::new());
    let prepare = Prepare {
        keys: vec![KEY.into(), "{d}other".into()],
        ballot: ballot(190),
        epoch: Epoch(1),
        wants_lineage: false,
        is_cleanup: false,
    };
    store.prepare(std::slice::from_ref(&prepare)).unwrap();
    assert_eq!(
        store.rounds_at(b"{d}", true),
        (ballot(190), prepare.keys.into_iter().collect())
    );
    store.commit_batch(slot(), &commits_of(&first)).unwrap();
    assert_eq!(hlc_of(&store.reader(), KEY), Some(101));
    store.end_rounds_at(b"{d}");
    assert!(!store.reader().is_tied(KEY.as_bytes()));
}

#[test]
fn a_hint_is_acknowledged_only_when_the_commit_of_its_record_is_synced() {
    let bench = Bench::new();
    let (mut store, first) = pending(&bench);
    store.commit_batch(slot(), &commits_of(&first)).unwrap();
    assert!(!store.log.is_synced());
    let hint = (Purpose::Hint, first.writes()[0].clone());
    assert_eq!(store.merge_for(&[hint]).unwrap(), [Merged::Same]);
    assert!(store.log.is_synced());
}

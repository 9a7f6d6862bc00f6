//! The rules of the acceptor and of the takeover, each with the smallest case that needs it.

use mds_types::flush::{FlushCommand, FlushRecord};

use super::*;

const RING: TopologyVersion = TopologyVersion(3);

/// The ballot with this timestamp.
fn ballot(hlc: u64) -> Version {
    version(hlc, 1)
}

/// A batch that was made under a ballot, with one record that is stamped just above that.
fn batch(origin: u64, number: u64) -> Arc<Batch> {
    let header = Header {
        id: BatchId {
            origin: ballot(origin),
            number,
        },
        top: Hlc(origin + number),
        epoch: EPOCH,
        ..Header::default()
    };
    let write = record("k", ballot(origin + number), &format!("{origin}/{number}"));
    Arc::new(Batch::new(header, vec![write]))
}

fn promised(hlc: u64) -> Acceptor {
    let prepared = Acceptor::default().prepare(ballot(hlc));
    prepared.expect("a new acceptor promises any ballot")
}

/// An acceptor whose pending batch this is.
fn holding(batch: &Arc<Batch>) -> Acceptor {
    let accepted = Acceptor::default().accept(batch.id().origin, RING, batch);
    let accepted = accepted.ok().flatten();
    accepted.expect("a new acceptor accepts any batch")
}

/// The promise after a prepare, or the refusal. Both are given as timestamps.
fn prepare(acceptor: &Acceptor, hlc: u64) -> Result<u64, u64> {
    let prepared = acceptor.prepare(ballot(hlc));
    prepared.map(|it| it.promise().hlc.0).map_err(|it| it.hlc.0)
}

/// The number of the last batch after an accept, or the timestamp of the refusal.
fn accept(acceptor: &Acceptor, hlc: u64, batch: &Arc<Batch>) -> Result<Option<u64>, u64> {
    let number = |next: Acceptor| next.last().id().number;
    let accepted = acceptor.accept(ballot(hlc), RING, batch);
    accepted.map(|it| it.map(number)).map_err(|it| it.hlc.0)
}

#[test]
fn a_promise_only_grows() {
    for (hlc, expected, why) in [
        (30, Ok(30), "a higher ballot replaces it"),
        (10, Err(20), "a lower ballot is told what it has to exceed"),
        (20, Ok(20), "a duplicate of the prepare succeeds again"),
    ] {
        let got = prepare(&promised(20), hlc);
        assert_eq!(got, expected, "the promise is 20: {why}");
    }
}

#[test]
fn a_promise_is_above_the_records_of_the_last_batch() {
    let acceptor = holding(&batch(10, 5));
    for (hlc, expected, why) in [
        (15, Err(15), "a new sequencer's writes have to win over it"),
        (16, Ok(16), "this ballot is above it"),
        (
            10,
            Ok(10),
            "a late duplicate of the prepare is no new ballot",
        ),
    ] {
        let got = prepare(&acceptor, hlc);
        assert_eq!(got, expected, "ballot 10 has written version 15: {why}");
    }
    let pending = acceptor.prepare(ballot(16)).unwrap().pending().cloned();
    assert!(
        pending.is_some(),
        "the new sequencer has to hear of the batch"
    );
}

#[test]
fn an_acceptor_keeps_its_promise() {
    assert_eq!(
        accept(&promised(20), 10, &batch(10, 1)),
        Err(20),
        "it has told ballot 20 that it has no batch, and that sequencer relies on it"
    );
    assert_eq!(accept(&promised(20), 20, &batch(20, 1)), Ok(Some(1)));
    assert_eq!(
        holding(&batch(20, 1)).promise(),
        ballot(20),
        "it has missed the prepare of ballot 20, but accepting a batch is a promise too"
    );
}

#[test]
fn an_acceptor_orders_batches_by_ballot_and_then_by_number() {
    let acceptor = holding(&batch(10, 2));
    for (hlc, number, expected, why) in [
        (10, 3, Ok(Some(3)), "the next batch replaces it"),
        (10, 9, Ok(Some(9)), "it may have missed batches"),
        (10, 2, Ok(None), "a duplicate changes nothing"),
        (10, 1, Err(10), "a delayed batch must not replace it"),
        (20, 1, Ok(Some(1)), "a higher ballot wins at any number"),
    ] {
        let got = accept(&acceptor, hlc, &batch(hlc, number));
        assert_eq!(got, expected, "it has batch 2 of ballot 10: {why}");
    }
}

#[test]
fn an_acceptor_holds_a_new_batch_as_pending() {
    let (first, adopted) = (batch(10, 1), batch(10, 2));
    let before = holding(&first).applied_by(&Commits::default());
    let after = before.accept(ballot(20), TopologyVersion(4), &adopted);
    let after = after.unwrap().unwrap();
    assert!(after.pending().is_some(), "no commit includes it yet");
    assert_eq!(after.applied(), first.id(), "it is not merged yet");
    assert_eq!(after.ring(), TopologyVersion(4));
    assert_eq!(
        after.position(),
        (ballot(20), 2),
        "the ballot that has proposed a batch counts, not the one that has made it"
    );
}

#[test]
fn an_acceptor_notes_the_gap_that_missed_batches_leave() {
    let first = batch(10, 1);
    let why = "`accept` has to update `gap`: only a batch tells an acceptor what it has missed";
    assert_eq!(holding(&first).gap(), Some(Epoch(0)), "{why}");
    let before = holding(&first).applied_by(&Commits::default());
    for (number, expected, why) in [
        (2, Epoch(0), "it has missed nothing, so its gap stays"),
        (
            4,
            Epoch(5),
            "its records are incomplete up to the epoch of batch 3",
        ),
    ] {
        let header = Header {
            previous: batch(10, number - 1).id(),
            previous_epoch: Epoch(5),
            ..batch(10, number).header().clone()
        };
        let after = before.accept(ballot(10), RING, &Arc::new(Batch::new(header, Vec::new())));
        assert_eq!(
            after.unwrap().unwrap().gap(),
            Some(expected),
            "it has merged batch 1, and accepts batch {number}: {why}"
        );
    }
}

/// The batch that a sequencer with the ballot 50 proposes again.
fn adopted(promises: &[Acceptor], epoch: Epoch) -> Batch {
    match Takeover::of(promises, ballot(50), epoch) {
        Takeover::Uncertain(batch) => batch,
        Takeover::Committed(..) => panic!(
            "no acceptor knows that the last batch is committed. It may be on a minority only, so \
             it has to be proposed again"
        ),
    }
}

#[test]
fn a_takeover_adopts_a_batch_that_one_acceptor_reports() {
    let pending = batch(10, 1);
    let adopted = adopted(&[promised(50), holding(&pending)], EPOCH);
    assert_eq!(
        adopted.id(),
        pending.id(),
        "the silent acceptor may have it too, and then a client may have been told. It keeps its \
         id, by which commits name it"
    );
    let values: Vec<_> = adopted.writes().iter().map(Record::value).collect();
    assert_eq!(values, [pending.writes()[0].value()], "its records");
}

#[test]
fn a_takeover_chooses_by_ballot_and_then_by_number() {
    for (lower, higher) in [(batch(10, 1), batch(10, 2)), (batch(10, 3), batch(20, 2))] {
        let mut promises = [holding(&lower), holding(&higher)];
        for _ in 0..2 {
            let why = "a later ballot has already decided what becomes of an earlier one's batch";
            assert_eq!(adopted(&promises, EPOCH).id(), higher.id(), "{why}");
            promises.reverse();
        }
    }
}

#[test]
fn a_takeover_gives_the_adopted_batch_its_own_version() {
    for (epoch, expected) in [(Epoch(7), Epoch(7)), (Epoch(0), EPOCH)] {
        let adopted = adopted(&[holding(&batch(10, 1)), promised(50)], epoch);
        let (header, write) = (adopted.header(), &adopted.writes()[0]);
        assert_eq!(
            (header.epoch, write.epoch),
            (expected, expected),
            "the old epoch may be closed, and epochs never decrease: it gets the later one"
        );
        assert_eq!(
            (header.top, write.version),
            (Hlc(50), ballot(50)),
            "a version belongs to one epoch, so the records need a new one: the ballot"
        );
    }
}

#[test]
fn a_takeover_proposes_no_committed_batch_again() {
    let last = batch(10, 1);
    let commits = Commits::default().with([NodeId(1)], last.id());
    let mut promises = [holding(&last), holding(&last).applied_by(&commits)];
    for _ in 0..2 {
        let expected = Takeover::Committed(last.header().clone(), commits.clone());
        assert!(
            Takeover::of(&promises, ballot(50), EPOCH) == expected,
            "one of the two acceptors with the last batch has its commits, so it is committed. \
             That one has merged the records, and could not propose them again"
        );
        promises.reverse();
    }
    let next = batch(10, 2);
    let why = "the commits of an earlier batch say nothing of the last one";
    let promises = [promises[1].clone(), holding(&next)];
    assert_eq!(adopted(&promises, EPOCH).id(), next.id(), "{why}");
}

/// A replica that misses the takeover keeps the records with their first versions.
#[test]
fn a_reload_that_is_proposed_again_flushes_no_version_of_its_own_records() {
    let ballot = version(1, 0);
    let header = Header {
        top: Hlc(5),
        epoch: EPOCH,
        is_flush: true,
        reload_stamp: Some(Hlc(5)),
        last_flush: Some(FlushRecord {
            command: FlushCommand::of_all(7),
            at_ms: 3,
        }),
        has_indexes: true,
        ..Header::default().next(ballot, Commits::default(), Bytes::new())
    };
    let first = Arc::new(Batch::new(header, vec![record("new", version(5, 0), "v")]));
    let acceptor = Acceptor::default().accept(ballot, TopologyVersion(1), &first);
    let promises = [acceptor.unwrap().unwrap()];
    let Takeover::Uncertain(again) = Takeover::of(&promises, version(9, 1), EPOCH) else {
        panic!("the batch is pending");
    };
    assert_eq!(Batch::decode(again.bytes().clone()).unwrap(), again);
    let next = again
        .header()
        .next(version(9, 1), Commits::default(), Bytes::new());
    assert_eq!(next.last_flush, first.header().last_flush);
    let stored = Batch::new(next.clone(), Vec::new());
    assert_eq!(Batch::decode(stored.bytes().clone()).unwrap(), stored);
    let flushed = next.flushed_after();
    assert!(is_flushed(&record("old", version(4, 0), "v"), flushed));
    assert!(!is_flushed(&first.writes()[0], flushed));
    assert!(!is_flushed(&again.writes()[0], flushed));
}

//! What the core asks of the disk, and how that is carried out.
//!
//! In a turn the core fills one [`StoreBatch`]; the shell hands it to the owner of the [`StoreIo`]
//! (a thread of its own; in the simulator, an event) and brings the [`StoreDone`] back. What is
//! carried out together, and when, is for the [`StoreQueue`] to say; a group goes through
//! [`StoreIo::begin`] and [`StoreIo::finish`]. Reads do not queue behind writes: they go to the
//! [`StoreReader`], which any thread may ask.
//!
//! **Invariants**
//! 1. A merge is answered only after the store made it durable under its policy, and what a read
//!    shows has been answered so before: a reader never sees what a crash could take back.
//! 2. Merges are answered before orders about epochs ([`LedgerOrder`]) are carried out: those are
//!    synced by themselves, and no writer waits for them.
//! 3. A watermark is raised only if the store's own root is, at that moment, the one that all other
//!    replicas were seen to have.
//! 4. Collection and wiping go on in bounded steps, between batches.
//! 5. Hints are best effort: they follow the merges, are synced at most every
//!    [`HINT_SYNC_EVERY_MS`], and their failure is counted, never a reason to refuse a write.

mod batch;
mod caches;
mod flush;
mod flushes;
mod garbage;
mod hints;
mod keys;
mod orders;
mod pins;
mod queries;
mod queue;
mod sequences;
mod space;

use std::collections::BTreeSet;
use std::sync::Arc;

use mds_disk::{Disk, datadir};
use mds_storage::hints::HintStore;
use mds_storage::store::{
    Acceptors, Ledger, Merged, PartitionLedger, PartitionState, Prepare, PrepareReply, Previous,
    Purpose, Store, StoreError, StoreReader, WipeProgress,
};
use mds_types::database::database_of;
use mds_types::{ClusterId, Epoch, EpochFloors, Hlc, PartitionId, Record};

pub use batch::{EndedRound, Merge, MergeResult, ReplyTo, StoreBatch, StoreDone, Ticket};
pub use caches::{CacheChange, CachePage, CacheQuery, CacheSize, CacheWatch, KeyInfo};
pub use flush::{Flushed, flush};
pub use flushes::Flushes;
pub use garbage::{Candidate, Cost, GarbageAnswer, GarbageQuery, Orphans};
pub use hints::{HINT_BATCH_BYTES_MAX, HINT_SYNC_EVERY_MS};
pub use keys::{KeysAnswer, KeysQuery};
pub use orders::{LedgerOrder, ROWS_JOINED_MAX};
pub use pins::{PinDone, PinOp, PinQuery, SharedPin};
pub use queries::{PAGE_BYTES_MAX, ReadAnswer, ReadQuery, answer, read_in_memory};
pub use queue::StoreQueue;
pub use sequences::{Legacy, SequenceDone, SequenceOp, SequenceStep};

/// Dead records removed with a group, at most.
const REMOVALS_MAX: usize = 1_024;

/// Dead records removed with a group that merges records, beyond one for each of these: few, as the
/// next group waits, but tombstones must go at least as fast as they come.
const REMOVALS_BETWEEN_MERGES_MAX: usize = 128;

/// Between two steps of wiping and collecting, while nothing else comes in, milliseconds: short, so
/// that they get done, and not nothing, because a step may have to wait for the flusher.
const TIDY_EVERY_MS: u64 = 5;

/// The work of the store's threads that needs the format of values, which the store does not know.
pub trait Inspector: Sync {
    /// Reports in `done` what follows from `new` having replaced `old`.
    fn on_merge(
        &self,
        done: &mut StoreDone,
        watch: CacheWatch,
        purpose: Purpose,
        old: Option<Previous>,
        new: &Record,
    );

    /// Answers a question of garbage collection.
    fn garbage(
        &self,
        reader: &StoreReader,
        query: &GarbageQuery,
    ) -> Result<GarbageAnswer, StoreError>;

    /// Answers a question of eviction.
    fn cache_page(&self, reader: &StoreReader, query: &CacheQuery)
    -> Result<CachePage, StoreError>;
}

/// A group whose records are merged. Orders about epochs, what goes on by itself, and hints are
/// still to come.
pub struct Begun {
    rest: StoreBatch,
    done: StoreDone,
    removals_max: usize,
    /// The core has asked for something.
    is_asked_for: bool,
}

impl Begun {
    /// What became of the merges, so far as it has not been taken.
    pub fn done(&self) -> &StoreDone {
        &self.done
    }

    /// The answers to merges, if they must not wait for the rest: orders follow. They are to be
    /// told before [`StoreIo::finish`] is called.
    pub fn take_answers(&mut self) -> Option<StoreDone> {
        let are_orders_next = !self.rest.orders.is_empty();
        let are_any = !self.done.merges.is_empty()
            || !self.done.asked.is_empty()
            || !self.done.sequenced.is_empty()
            || !self.done.pins.is_empty();
        (are_orders_next && are_any).then(|| std::mem::take(&mut self.done))
    }
}

/// The store and what lies beside it, carried out in turns. Owned by one thread.
pub struct StoreIo {
    disk: Arc<dyn Disk>,
    store: Store,
    hints: HintStore,
    inspector: &'static dyn Inspector,
    hints_unsynced_since_ms: Option<u64>,
    wait_for_flusher: Option<WaitForFlusher>,
    floors: Arc<EpochFloors>,
    /// As it was last reported.
    ledger: Arc<Ledger>,
    /// With which promises and floors dead records were last searched for: nothing more may go
    /// before one of them has changed.
    searched: Option<(Arc<Ledger>, Arc<EpochFloors>)>,
    wants_wiping: bool,
    space: space::SpaceWatch,
    /// The databases of which a batch was merged since the start.
    sequenced: BTreeSet<u8>,
    cache_watch: CacheWatch,
    /// The damage that was last reported.
    damaged: Option<BTreeSet<PartitionId>>,
    /// The start has refuted a record of damage, and the core has not heard of that yet.
    is_refutation_untold: bool,
}

/// Records to merge, and who waits for what becomes of them.
struct ToMerge<'a> {
    /// For the first records, one each.
    tickets: Vec<Ticket>,
    merges: &'a [(Purpose, Record)],
    /// For those of rounds on several keys, which come last.
    joint_tickets: Vec<Ticket>,
    joints: &'a [(Prepare, usize)],
}

/// Waits until the flusher has made room; false when it took too long.
pub type WaitForFlusher = Box<dyn FnMut() -> bool + Send>;

/// Makes an upper bound of the clock durable, and reports the result in `done`.
pub fn sync_mark(disk: &dyn Disk, mark: Hlc, done: &mut StoreDone) {
    match datadir::write_hlc_mark(disk, mark) {
        Ok(()) => done.mark = Some(mark),
        // The old bound still covers all timestamps, and a full disk may have room later.
        Err(error) => {
            tracing::error!(%error, "cannot sync the clock's upper bound to disk");
            done.mark_refused = true;
        }
    }
}

impl StoreIo {
    /// Takes ownership of an opened store.
    pub fn new(
        disk: Arc<dyn Disk>,
        store: Store,
        hints: HintStore,
        inspector: &'static dyn Inspector,
    ) -> StoreIo {
        StoreIo {
            inspector,
            floors: Arc::default(),
            ledger: store.reader().ledger(),
            searched: None,
            wants_wiping: true,
            space: space::SpaceWatch::default(),
            sequenced: BTreeSet::new(),
            cache_watch: CacheWatch::default(),
            damaged: None,
            is_refutation_untold: store.is_damage_refuted(),
            disk,
            store,
            hints,
            hints_unsynced_since_ms: None,
            wait_for_flusher: None,
        }
    }

    /// Back-pressure instead of refusal: merges that find the flusher behind call `wait` and try
    /// again while it returns true. Without it they are refused at once.
    pub fn set_wait_for_flusher(&mut self, wait: WaitForFlusher) {
        self.wait_for_flusher = Some(wait);
    }

    /// The store itself, for its flusher and readers.
    pub fn store(&mut self) -> &mut Store {
        &mut self.store
    }

    /// What the store has promised.
    pub fn ledger(&self) -> Arc<Ledger> {
        self.ledger.clone()
    }

    /// What the store has promised and accepted of each database's sequence.
    pub fn acceptors(&self) -> Acceptors {
        self.store.reader().acceptors()
    }

    /// The first half of a group: what a client waits for.
    pub fn begin(&mut self, mut group: StoreBatch) -> Begun {
        let is_asked_for = !group.is_empty();
        let mut done = StoreDone::default();
        if let Some(is_only_copy) = group.is_only_copy {
            self.store.set_only_copy(is_only_copy);
        }
        if group.allows_compression {
            self.store.allow_compression();
        }
        self.keep_reserve(&mut group, &mut done);
        if let Some(watch) = group.cache_watch.take() {
            (self.cache_watch, done.cache_watch_id) = (watch, Some(watch.id));
        }
        if let Some(mark) = group.mark.take() {
            sync_mark(&*self.disk, mark, &mut done);
        }
        if let Some(epoch) = group.epoch.take() {
            match self.store.epoch_changed(epoch) {
                Err(error) if !is_passing(&error) => done.failed = Some(error.to_string()),
                _ => {}
            }
        }
        if let Some(nothing_above) = group.rounds_above.take()
            && let Err(error) = self.store.enable_acceptor(nothing_above)
        {
            // The next start knows less of what was here; this one knows all.
            tracing::warn!(%error, "cannot record in the WAL that Paxos is enabled");
        }
        if std::mem::take(&mut group.expects_batches) {
            self.store.expect_batches();
        }
        let batched = group
            .sequences
            .iter()
            .map(SequenceOp::records)
            .sum::<usize>();
        let steps = self.step_sequences(std::mem::take(&mut group.sequences), &mut done);
        self.end_rounds(group.take_ended());
        let asked = self.ask(std::mem::take(&mut group.asks), &mut done);
        let (tickets, mut merges) = (
            std::mem::take(&mut group.tickets),
            std::mem::take(&mut group.merges),
        );
        let joints = std::mem::take(&mut group.joints);
        let joints = joints.into_iter().map(|(ticket, ask, records)| {
            let count = records.len();
            merges.extend(records);
            (ticket, (ask, count))
        });
        let (joint_tickets, joints): (Vec<Ticket>, Vec<(Prepare, usize)>) = joints.unzip();
        let to_merge = ToMerge {
            tickets,
            merges: &merges,
            joint_tickets,
            joints: &joints,
        };
        self.merge(to_merge, &mut done);
        self.end_rounds(std::mem::take(&mut group.ended_since));
        if std::mem::take(&mut group.asks_for_left_over) {
            let mut left = self.store.intents();
            left.extend(self.store.oldest_promises());
            done.promise_room_used_percent = self.store.promise_room_used_percent();
            done.left_over = Some(left);
        }
        // The merges have made the promises durable as well, if there were any.
        if !asked.is_empty() {
            match self.store.sync_promises() {
                Ok(()) => done.asked = asked,
                Err(error) => done.failed = Some(error.to_string()),
            }
        }
        self.sync_sequences(steps, &mut done);
        self.step_pins(std::mem::take(&mut group.pins), &mut done);
        if done.cache_watch_id.is_some() {
            done.cache_sizes = self.cache_watch.sizes(&self.store.reader());
        }
        let removals_max = match merges.len() + batched {
            0 => REMOVALS_MAX,
            written => REMOVALS_BETWEEN_MERGES_MAX + written,
        };
        Begun {
            rest: group,
            done,
            removals_max,
            is_asked_for,
        }
    }

    /// The second half of a group: orders about epochs and partitions, what goes on by itself, and
    /// hints. `None`: there is nothing that the core has to hear of.
    pub fn finish(&mut self, begun: Begun) -> Option<StoreDone> {
        let Begun {
            rest: mut batch,
            mut done,
            removals_max,
            is_asked_for,
        } = begun;
        if let Some(floors) = batch.floors.take() {
            self.floors = floors;
        }
        done.ingested = self.store.take_ingested();
        for order in std::mem::take(&mut batch.orders) {
            if let Err(error) = self.carry_out(order, &mut done) {
                self.note_failure(error, &mut done);
            }
        }
        if let Err(error) = self.tidy(removals_max, &mut done) {
            self.note_failure(error, &mut done);
        }
        let ledger = self.store.reader().ledger();
        if !Arc::ptr_eq(&ledger, &self.ledger) {
            self.ledger = ledger.clone();
            done.ledger = Some(ledger);
        }
        if batch.forgets_damage {
            self.store.forget_refuted_damage();
        }
        done.is_damage_refuted = std::mem::take(&mut self.is_refutation_untold);
        let damaged = self.store.record_damage(batch.mono_ns);
        if damaged != self.damaged {
            done.damaged = Some(damaged.iter().flatten().map(|it| it.0).collect());
            self.damaged = damaged;
        }
        match self.store.tick(batch.mono_ns) {
            Err(error) if !is_passing(&error) => done.failed = Some(error.to_string()),
            _ => {}
        }
        self.execute_hints(batch, &mut done);
        (is_asked_for || done.is_news()).then_some(done)
    }

    /// A shortage and a flusher that is behind pass; what poisons the store does not.
    fn note_failure(&mut self, error: StoreError, done: &mut StoreDone) {
        match error {
            error if is_passing(&error) => {
                tracing::debug!(%error, "an epoch operation is deferred");
            }
            error if self.store.reader().stats().poisoned => {
                done.failed = Some(error.to_string());
            }
            error => tracing::error!(%error, "an epoch operation failed"),
        }
    }

    /// A bounded step of what goes on by itself: wiping, and collecting what is settled. What takes
    /// long of it the flusher does.
    fn tidy(&mut self, removals_max: usize, done: &mut StoreDone) -> Result<(), StoreError> {
        if self.wants_wiping {
            self.wants_wiping = self.store.continue_wipe()? != WipeProgress::Done;
        }
        done.collected += self.store.collect_found(removals_max)?.removed;
        if self.store.is_searching() || self.is_searched() {
            return Ok(());
        }
        let (ledger, floors) = (self.store.reader().ledger(), self.floors.clone());
        let is_behind = |(_, entry): &(PartitionId, &PartitionLedger)| {
            entry.state == PartitionState::Held && entry.collected < entry.settled
        };
        let behind: Vec<(PartitionId, Hlc)> = ledger
            .partitions()
            .filter(is_behind)
            .map(|(partition, entry)| (partition, floors.floor(Epoch(entry.settled.0 + 1))))
            .collect();
        self.store.search_dead(behind);
        self.searched = Some((ledger, floors));
        Ok(())
    }

    /// Whether a search for dead records was begun with these promises and these floors.
    fn is_searched(&self) -> bool {
        self.searched.as_ref().is_some_and(|(ledger, floors)| {
            Arc::ptr_eq(ledger, &self.store.reader().ledger()) && Arc::ptr_eq(floors, &self.floors)
        })
    }

    /// How long the store may be left alone while nothing waits for it, milliseconds. After that
    /// an empty group does what has become due.
    pub fn rest_ms(&self) -> u64 {
        if self.wants_wiping
            || self.store.is_ingesting()
            || self.store.is_searching()
            || !self.is_searched()
        {
            TIDY_EVERY_MS
        } else {
            HINT_SYNC_EVERY_MS
        }
    }

    /// Makes everything durable and closes the store.
    ///
    /// # Errors
    /// The store's, if its last sync fails.
    pub fn close(mut self) -> Result<(), StoreError> {
        if let Err(error) = self.hints.sync() {
            tracing::warn!(%error, "cannot sync hints at shutdown");
        }
        self.store.close()
    }

    /// Answers Paxos prepares. The answers must not leave before the promises are durable.
    fn ask(
        &mut self,
        asks: Vec<(Ticket, Prepare)>,
        done: &mut StoreDone,
    ) -> Vec<(Ticket, Option<PrepareReply>)> {
        if asks.is_empty() {
            return Vec::new();
        }
        let (tickets, asks): (Vec<Ticket>, Vec<Prepare>) = asks.into_iter().unzip();
        let answers = match self.store.prepare(&asks) {
            Ok(answers) => answers.into_iter().map(Some).collect(),
            Err(error) => {
                if !is_passing(&error) {
                    tracing::error!(%error, "cannot answer Paxos prepare requests");
                }
                if self.store.reader().stats().poisoned {
                    done.failed = Some(error.to_string());
                }
                vec![None; asks.len()]
            }
        };
        tickets.into_iter().zip(answers).collect()
    }

    /// What is here in place of a record that came too late.
    fn newer_than(&self, purpose: Purpose, record: &Record) -> MergeResult {
        match self.store.reader().get(&record.key) {
            Ok(Some(newer)) if newer.version > record.version => {
                let (key, version) = (&record.key, record.version);
                let is_clients = matches!(purpose, Purpose::Write | Purpose::Accept { .. });
                // It was here before something newer came.
                if is_clients && self.store.is_acceptor() && self.store.was_repaired(key, version) {
                    return MergeResult::Durable;
                }
                MergeResult::Newer {
                    top: newer.version.hlc,
                    never: self.store.is_acceptor() && self.store.never_had(key, version),
                }
            }
            // The same version with another content: it is there, or as good.
            Ok(_) => MergeResult::Durable,
            Err(_) => MergeResult::Failed,
        }
    }

    fn end_rounds(&mut self, rounds: Vec<EndedRound>) {
        for round in rounds {
            match (round.is_decided, round.keys.first()) {
                (true, Some(first)) => self.store.commit_intent(first, round.ballot),
                _ => self.store.abort(&round.keys, round.ballot),
            }
        }
    }

    /// What became of a round on several keys: all of its records are here, or none. Of a copy
    /// something newer is as good.
    fn joint_result(&self, merges: &[(Purpose, Record)], merged: &[Merged]) -> MergeResult {
        let is_there = |((purpose, _), merged): (&(Purpose, Record), &Merged)| match merged {
            Merged::Superseded => *purpose == Purpose::Sync,
            merged => merged.is_there(),
        };
        if merges.iter().zip(merged).all(is_there) {
            return MergeResult::Durable;
        }
        let refusal = merged.iter().find_map(|merged| match merged {
            Merged::EpochClosed => Some(MergeResult::EpochClosed),
            Merged::Settled => Some(MergeResult::Settled),
            Merged::NotHere | Merged::Unreadable | Merged::Early => Some(MergeResult::Refused),
            _ => None,
        });
        let records = || merges.iter().map(|(_, record)| record);
        refusal.unwrap_or_else(|| MergeResult::Preempted {
            top: records()
                .map(|record| self.store.barrier(&record.key).hlc)
                .max()
                .unwrap_or_default(),
            never: records().any(|record| self.store.never_had(&record.key, record.version)),
        })
    }

    /// Writes to the store, and waits for the flusher if that is behind.
    fn behind_flusher<T>(
        &mut self,
        mut write: impl FnMut(&mut Store) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        loop {
            let result = write(&mut self.store);
            let is_behind = matches!(result, Err(StoreError::Behind { .. }));
            if !is_behind || !self.wait_for_flusher.as_mut().is_some_and(|wait| wait()) {
                return result;
            }
        }
    }

    fn merge(&mut self, to_merge: ToMerge<'_>, done: &mut StoreDone) {
        let ToMerge {
            tickets,
            merges,
            joint_tickets,
            joints,
        } = to_merge;
        if merges.is_empty() {
            return;
        }
        let result = self.behind_flusher(|store| store.merge_joint(merges, joints));
        match &result {
            Ok(_) => done.found_shortage = Some(None),
            Err(error) if error.shortage().is_some() => {
                done.found_shortage = Some(error.shortage());
            }
            Err(_) => {}
        }
        match result {
            Ok(merged) => {
                let outcomes = merges.iter().zip(&merged);
                let early = (outcomes.clone()).filter(|(_, merged)| **merged == Merged::Early);
                done.lagging
                    .extend(early.filter_map(|((_, record), _)| database_of(&record.key)));
                let applied = outcomes.filter(|(_, merged)| **merged == Merged::Applied);
                for (((purpose, new), _), old) in applied.zip(self.store.take_replaced()) {
                    (self.inspector).on_merge(done, self.cache_watch, *purpose, old, new);
                }
                let (merges, joint_merges) = merges.split_at(tickets.len());
                let (merged, joint_merged) = merged.split_at(tickets.len());
                let is_rebuilt = |((purpose, _), merged): &(&(Purpose, Record), &Merged)| {
                    matches!(purpose, Purpose::Rebuild { .. }) && **merged == Merged::Applied
                };
                done.rebuilt += merges.iter().zip(merged).filter(is_rebuilt).count() as u64;
                let is_kept_out = |((purpose, _), merged): &(&(Purpose, Record), &Merged)| {
                    let is_clients = matches!(purpose, Purpose::Write | Purpose::Accept { .. });
                    **merged == Merged::Promised && !is_clients
                };
                let kept_out = merges.iter().zip(merged).filter(is_kept_out);
                done.kept_out
                    .extend(kept_out.map(|((_, record), _)| record.key.clone()));
                let answer =
                    |((purpose, record), merged): (&(Purpose, Record), &Merged)| match merged {
                        Merged::Superseded => self.newer_than(*purpose, record),
                        Merged::Promised => MergeResult::Preempted {
                            top: self.store.barrier(&record.key).hlc,
                            // It is above all that was ever here.
                            never: true,
                        },
                        Merged::Applied | Merged::Same => MergeResult::Durable,
                        Merged::EpochClosed => MergeResult::EpochClosed,
                        Merged::Settled => MergeResult::Settled,
                        Merged::Unreadable if *purpose == Purpose::Hint => MergeResult::Unreadable,
                        Merged::NotHere | Merged::Unreadable | Merged::Early => {
                            MergeResult::Refused
                        }
                    };
                done.merges.extend(
                    tickets
                        .into_iter()
                        .zip(merges.iter().zip(merged).map(answer)),
                );
                let mut place = 0;
                for (ticket, (_, count)) in joint_tickets.into_iter().zip(joints) {
                    let places = place..place + count;
                    place = places.end;
                    let merges = &joint_merges[places.clone()];
                    let result = self.joint_result(merges, &joint_merged[places]);
                    // A round on one of the keys will be on all of them.
                    if let (MergeResult::Preempted { .. }, Some((Purpose::Sync, first))) =
                        (result, merges.first())
                    {
                        done.kept_out.push(first.key.clone());
                    }
                    done.merges.push((ticket, result));
                }
            }
            Err(error) if is_passing(&error) => {
                let all = tickets.into_iter().chain(joint_tickets);
                let refused = all.map(|ticket| (ticket, MergeResult::Refused));
                done.merges.extend(refused);
            }
            Err(error) if self.store.reader().stats().poisoned => {
                let failed = |ticket| (ticket, MergeResult::Failed);
                let all = tickets.into_iter().chain(joint_tickets);
                done.merges.extend(all.map(failed));
                done.failed = Some(error.to_string());
            }
            // One record is beyond a limit, say: nothing of the group was written. The others in it
            // must not suffer for that one.
            Err(_) if tickets.len() + joint_tickets.len() > 1 => {
                let (singles, mut rest) = merges.split_at(tickets.len());
                for (ticket, merge) in tickets.into_iter().zip(singles) {
                    let alone = ToMerge {
                        tickets: vec![ticket],
                        merges: std::slice::from_ref(merge),
                        joint_tickets: Vec::new(),
                        joints: &[],
                    };
                    self.merge(alone, done);
                }
                for (ticket, joint) in joint_tickets.into_iter().zip(joints) {
                    let (merges, others) = rest.split_at(joint.1);
                    rest = others;
                    let alone = ToMerge {
                        tickets: Vec::new(),
                        merges,
                        joint_tickets: vec![ticket],
                        joints: std::slice::from_ref(joint),
                    };
                    self.merge(alone, done);
                }
            }
            Err(error) => {
                tracing::error!(%error, "cannot merge a record into the store");
                let refused = |ticket| (ticket, MergeResult::Refused);
                let all = tickets.into_iter().chain(joint_tickets);
                done.merges.extend(all.map(refused));
            }
        }
    }
}

/// Whether nothing was done, and the same may succeed later: the flusher is behind, or there is too
/// little of something.
fn is_passing(error: &StoreError) -> bool {
    matches!(error, StoreError::Behind { .. }) || error.shortage().is_some()
}

/// What the hashes of index rows are seeded with: the same on all nodes of a cluster, and another
/// in another one, so that no two clusters ever take each other's sets for equal. A cluster that is
/// formed anew keeps it.
pub fn row_seed(cluster: ClusterId) -> u64 {
    cluster.lineage()
}

//! What the sequencers of databases ask of this node's store.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mds_protocol::sequence::{Acceptor, Batch, Commits};
use mds_storage::store::{Applied, Merged, Purpose, SequenceRefusal, Store, StoreError};
use mds_types::database::{before_keys, prefix, slot_of_database};
use mds_types::{TopologyVersion, Version};

use super::{StoreDone, StoreIo, Ticket, is_passing};

/// A step of an acceptor.
#[derive(Clone, Debug)]
pub enum SequenceStep {
    /// Promise a ballot.
    Prepare(Version),
    /// Accept a batch under this ballot and version of the rings.
    Accept(Version, TopologyVersion, Arc<Batch>),
    /// As `Accept`, unless that would leave a gap.
    AcceptInOrder(Version, TopologyVersion, Arc<Batch>),
    /// Take a batch that another replica has merged, if it is the next one.
    Learn(Arc<Batch>),
    /// Merge the pending batch if these commits include it.
    Commit(Commits),
    /// Replace a forgotten acceptor by this one.
    Adopt(Box<Acceptor>),
}

impl SequenceStep {
    /// The batch that it brings.
    pub fn batch(&self) -> Option<&Arc<Batch>> {
        match self {
            SequenceStep::Accept(.., batch)
            | SequenceStep::AcceptInOrder(.., batch)
            | SequenceStep::Learn(batch) => Some(batch),
            SequenceStep::Prepare(_) | SequenceStep::Commit(_) | SequenceStep::Adopt(_) => None,
        }
    }
}

/// A step of a database's acceptor, and who waits for it.
#[derive(Clone, Debug)]
pub struct SequenceOp {
    /// Where the answer goes.
    pub ticket: Ticket,
    /// The database.
    pub database: u8,
    /// The step.
    pub step: SequenceStep,
}

impl SequenceOp {
    /// The records that it brings.
    pub(super) fn records(&self) -> usize {
        self.step.batch().map_or(0, |batch| batch.writes().len())
    }
}

/// What a replica has of a database from before its first batch.
#[derive(Clone, Debug, Default)]
pub struct Legacy {
    /// No record and no Paxos round has a greater version.
    pub top: Version,
    /// The keys that have a write intent.
    pub intent_keys: BTreeSet<Bytes>,
    /// There is no record and no write intent.
    pub is_empty: bool,
}

/// What became of a [`SequenceOp`].
#[derive(Debug)]
pub struct SequenceDone {
    /// The step.
    pub op: SequenceOp,
    /// `None` if the store could not do it now.
    pub result: Option<Result<(), SequenceRefusal>>,
    /// The acceptor after it.
    pub acceptor: Acceptor,
    /// The batch that the step has merged.
    pub merged: Option<Arc<Batch>>,
    /// With a promise before the first batch.
    pub legacy: Legacy,
}

impl StoreIo {
    /// Carries out steps. They must not be answered before [`StoreIo::sync_sequences`].
    pub(super) fn step_sequences(
        &mut self,
        ops: Vec<SequenceOp>,
        done: &mut StoreDone,
    ) -> Vec<SequenceDone> {
        let step = |op: SequenceOp| {
            let mut merged = None;
            let result = self.step(&op, &mut merged, done);
            let result = result.map_err(|error| match is_passing(&error) {
                true => done.found_shortage = error.shortage().map(Some).or(done.found_shortage),
                false => self.note_failure(error, done),
            });
            SequenceDone {
                acceptor: self.store.acceptor(slot_of_database(op.database)),
                result: result.ok(),
                merged,
                legacy: Legacy::default(),
                op,
            }
        };
        ops.into_iter().map(step).collect()
    }

    fn step(
        &mut self,
        op: &SequenceOp,
        merged: &mut Option<Arc<Batch>>,
        done: &mut StoreDone,
    ) -> Result<Result<(), SequenceRefusal>, StoreError> {
        let slot = slot_of_database(op.database);
        match &op.step {
            SequenceStep::Prepare(ballot) => {
                self.behind_flusher(|store| store.prepare_sequence(slot, *ballot))
            }
            SequenceStep::Adopt(acceptor) => {
                self.behind_flusher(|store| store.adopt_acceptor(slot, acceptor).map(Ok))
            }
            SequenceStep::Commit(commits) => {
                let applied = self.behind_flusher(|store| store.commit_batch(slot, commits))?;
                *merged = self.on_applied(op.database, applied, done);
                Ok(Ok(()))
            }
            SequenceStep::Learn(batch) => {
                let commit = |store: &mut Store| store.commit_before_learned(slot, batch);
                let applied = self.behind_flusher(commit)?;
                *merged = self.on_applied(op.database, applied, done);
                if !self.has_room_for_batch(batch) {
                    return Ok(Err(SequenceRefusal::NotHere));
                }
                self.behind_flusher(|store| store.learn_batch(slot, batch).map(Ok))
            }
            SequenceStep::Accept(ballot, ring, batch)
            | SequenceStep::AcceptInOrder(ballot, ring, batch) => {
                let applied = self.behind_flusher(|store| store.commit_before(slot, batch))?;
                *merged = self.on_applied(op.database, applied, done);
                if !self.has_room_for_batch(batch) {
                    return Ok(Err(SequenceRefusal::NotHere));
                }
                if matches!(op.step, SequenceStep::AcceptInOrder(..))
                    && self.store.would_skip_batches(slot, batch)
                    && *ballot >= self.store.acceptor(slot).promise()
                {
                    return Ok(Err(SequenceRefusal::Lagging));
                }
                let accept = |store: &mut Store| store.accept_batch(slot, (*ballot, *ring), batch);
                let accepted = self.behind_flusher(accept)?;
                done.found_shortage = Some(None);
                Ok(accepted)
            }
        }
    }

    fn on_applied(
        &mut self,
        database: u8,
        applied: Option<Applied>,
        done: &mut StoreDone,
    ) -> Option<Arc<Batch>> {
        let (batch, outcomes) = applied?;
        let records = batch.writes().iter().zip(outcomes);
        let records = records.filter(|(_, outcome)| *outcome == Merged::Applied);
        for ((new, _), old) in records.zip(self.store.take_replaced()) {
            (self.inspector).on_merge(done, self.cache_watch, Purpose::Batch, old, new);
        }
        // The first batch has rewritten the keys of all Paxos rounds that were under way.
        if self.sequenced.insert(database) {
            self.store.end_rounds_at(prefix(database));
        }
        Some(batch)
    }

    /// Makes the steps durable, after the merges of their group. A promise is synced under every
    /// fsync policy.
    pub(super) fn sync_sequences(&mut self, mut steps: Vec<SequenceDone>, done: &mut StoreDone) {
        let mut synced = Ok(());
        for step in &mut steps {
            synced = synced.and_then(|()| match step.op.step {
                SequenceStep::Prepare(_) | SequenceStep::Adopt(_) => self.store.sync(),
                SequenceStep::Accept(..) | SequenceStep::AcceptInOrder(..) => {
                    self.store.sync_promises()
                }
                SequenceStep::Learn(_) => self.store.sync_learned(),
                SequenceStep::Commit(_) => Ok(()),
            });
            let is_promise = matches!(step.op.step, SequenceStep::Prepare(_));
            if is_promise && step.acceptor.last().id().number == 0 {
                match self.legacy_of(step.op.database) {
                    Ok(legacy) => step.legacy = legacy,
                    Err(_) => step.result = None,
                }
            }
        }
        match synced {
            Ok(()) => done.sequenced = steps,
            Err(error) => done.failed = Some(error.to_string()),
        }
    }

    fn legacy_of(&self, database: u8) -> Result<Legacy, StoreError> {
        let (reader, prefix) = (self.store.reader(), prefix(database));
        let partition = reader.partition_of(prefix);
        let (first, _) = reader.scan_page(partition, Some(&before_keys(database)), 1, 1)?;
        let has_none = first
            .first()
            .is_none_or(|it| it.key[..4.min(it.key.len())] > prefix[..]);
        let (top, intent_keys) = self.store.rounds_at(prefix, !has_none);
        Ok(Legacy {
            is_empty: has_none && intent_keys.is_empty(),
            top,
            intent_keys,
        })
    }
}

//! Keeps the feed complete for the databases while some members are silent.
//!
//! A silent member may be alive behind a partition, and write. But it changes a database only as
//! its sequencer, with a batch that a majority accepts. So every heartbeat carries the sender's
//! last batches, which makes the sender a *witness*. The subscriber is a witness too.
//!
//! **Rules**, while any member is silent:
//!
//! 1. The databases are covered only while witnesses with the subscriber's version of the rings
//!    are a majority of the replicas of each.
//! 2. They are not covered while a witness has a pending batch that a silent member may commit:
//!    one under that member's ballot, or one that a takeover has proposed again.
//! 3. It is a gap if a witness reports another ballot, or any change under a silent member's.
//! 4. It is a gap if a member falls silent or returns, or if the coverage changes.
//!
//! **Why no cache stays stale**
//!
//! Let a batch be committed at time T. Every read that starts after T finds it, so it is enough
//! that its keys, or a gap, are reported after T.
//!
//! - If its sequencer is not silent at T, its report arrives, or is missed in the numbering, or the
//!   sequencer falls silent (rule 4).
//! - If the databases are not covered at T, caches are flushed until they are, and then once more.
//! - Otherwise some witness has accepted the batch, because majorities intersect (rule 1). Its last
//!   heartbeat before T does not show the batch as pending (rule 2), and cannot show it as decided.
//!   So that heartbeat is older than the batch. A later one differs (rule 3), or the witness falls
//!   silent (rule 4).
//!
//! No step assumes that a silent member has stopped.

use std::collections::{BTreeMap, BTreeSet};

use mds_dynamo::rings::RingMap;
use mds_protocol::sequence::Acceptor;
use mds_types::database::{BASE_DATABASES, DatabaseCount, prefix};
use mds_types::slot::partition_of;
use mds_types::{NodeId, TopologyVersion, Version};

use crate::front::Coverage;
use crate::sequencer::Sequencers;
use crate::wire::{LastBatch, LastBatches};

/// The last batches of this node. `None` if it has forgotten any. The databases behind the
/// last one that it uses are left out.
pub(super) fn last_batches(sequencers: &Sequencers, ring: TopologyVersion) -> Option<LastBatches> {
    let numbers = sequencers.count_in_use().all();
    let databases = numbers.map(|database| last_batch(sequencers.acceptor(database)));
    Some(LastBatches {
        topology: ring.0,
        databases: databases.collect::<Option<_>>()?,
    })
}

/// What a witness says of a database that it has left out.
static UNUSED: LastBatch = LastBatch {
    ballot: None,
    number: 0,
    is_pending: false,
    is_proposed_again: false,
};

fn batch_in(all: &LastBatches, database: usize) -> &LastBatch {
    all.databases.get(database).unwrap_or(&UNUSED)
}

fn last_batch(acceptor: &Acceptor) -> Option<LastBatch> {
    let (ballot, number) = acceptor.position();
    (!acceptor.is_forgotten()).then(|| LastBatch {
        ballot: (ballot != Version::default()).then(|| ballot.into()),
        number,
        is_pending: acceptor.pending().is_some_and(|batch| batch.changes_keys()),
        is_proposed_again: acceptor.last().id().origin != ballot,
    })
}

/// What a subscriber knows about the writes that silent members may have made.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    silent: BTreeSet<NodeId>,
    /// From the latest heartbeat of each witness.
    batches: BTreeMap<NodeId, LastBatches>,
    coverage: Coverage,
    databases: DatabaseCount,
    /// Whether `coverage` follows from the other fields. It is not computed in every turn.
    is_coverage_current: bool,
    has_gap: bool,
}

impl Witnesses {
    /// A node whose heartbeat has no `batches` is no witness.
    pub(super) fn on_heartbeat(&mut self, from: NodeId, batches: Option<LastBatches>) {
        let batches = batches.filter(|all| all.databases.len() >= usize::from(BASE_DATABASES));
        let may_hide_write = match (self.batches.remove(&from), &batches) {
            (Some(before), Some(after)) => (0..before.databases.len().max(after.databases.len()))
                .map(|database| (batch_in(&before, database), batch_in(after, database)))
                .any(|(old, new)| old.ballot != new.ballot || old != new && self.is_of_silent(new)),
            (Some(_), None) => true,
            (None, _) => false,
        };
        self.has_gap |= may_hide_write && !self.silent.is_empty();
        self.batches.extend(batches.map(|batches| (from, batches)));
        self.is_coverage_current = false;
    }

    /// The cluster has so many databases to cover.
    pub(super) fn set_databases(&mut self, databases: DatabaseCount) {
        self.is_coverage_current &= self.databases == databases;
        self.databases = databases;
    }

    /// Forgets the witnesses that are not heard.
    pub(super) fn retain(&mut self, is_heard: impl Fn(NodeId) -> bool) {
        self.batches.retain(|node, _| is_heard(*node));
        self.is_coverage_current = false;
    }

    /// Returns the coverage while these members are silent.
    pub(super) fn update(&mut self, silent: BTreeSet<NodeId>, rings: &RingMap) -> Coverage {
        if silent != self.silent {
            self.retain(|node| !silent.contains(&node));
            self.silent = silent;
            self.has_gap = true;
        }
        if !std::mem::replace(&mut self.is_coverage_current, true) {
            let coverage = self.compute_coverage(rings);
            self.has_gap |= coverage != self.coverage;
            self.coverage = coverage;
        }
        self.coverage
    }

    /// Whether there was a gap since the last call.
    pub(super) fn take_gap(&mut self) -> bool {
        std::mem::take(&mut self.has_gap)
    }

    fn compute_coverage(&self, rings: &RingMap) -> Coverage {
        let has_ring = rings.version() > TopologyVersion(0);
        if self.silent.is_empty() {
            Coverage::All
        } else if has_ring
            && self
                .databases
                .all()
                .all(|database| self.covers(database, rings))
        {
            Coverage::Databases
        } else {
            Coverage::Nothing
        }
    }

    /// Rules 1 and 2.
    fn covers(&self, database: u8, rings: &RingMap) -> bool {
        let partition = partition_of(prefix(database), rings.partition_count());
        let replicas = rings.write_replicas(partition);
        let witnesses = replicas
            .nodes()
            .iter()
            .enumerate()
            .filter_map(|(index, node)| {
                let all = self.batches.get(node)?;
                let batch = batch_in(all, database.into());
                (all.topology == rings.version().0).then_some((index, batch))
            });
        let has_doubt = witnesses.clone().any(|(_, batch)| {
            batch.is_pending && (batch.is_proposed_again || self.is_of_silent(batch))
        });
        let indexes = witnesses.map(|(index, _)| index).collect();
        !has_doubt && rings.round_needs(&replicas).are_met_by(indexes)
    }

    fn is_of_silent(&self, batch: &LastBatch) -> bool {
        let ballot = batch.ballot.clone().map(Version::from);
        ballot.is_some_and(|ballot| self.silent.contains(&ballot.node))
    }
}

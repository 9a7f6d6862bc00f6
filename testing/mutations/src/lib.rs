//! The catalogue of planted bugs: how we know that the simulator would find real ones.
//!
//! Each [`Mutation`] is a well-known mistake of databases like this one, planted with
//! [`mds_types::planted!`] where it would be made. Each is caught by a targeted test, or by the
//! simulator's search for those in [`SEARCHED`].
//!
//! Only tests and the simulator depend on this crate, so a new entry does not rebuild the database.
//! `tests/names.rs` checks that the source and the catalogue have the same names.

pub mod engine;
mod searched;

use mds_types::mutation;
pub use mds_types::mutation::ARE_PLANTED;
pub use searched::SEARCHED;

/// Declares the enum and the list of its variants.
macro_rules! mutations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A planted bug.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Mutation {
            $($(#[$doc])* $name,)*
        }

        impl Mutation {
            /// All planted bugs.
            pub const ALL: &[Mutation] = &[$(Mutation::$name),*];

            /// What `planted!` calls this bug.
            pub fn name(self) -> &'static str {
                match self {
                    $(Mutation::$name => stringify!($name),)*
                }
            }
        }
    };
}

mutations! {
    /// Writes are stamped with whole seconds of the wall clock.
    StampInSeconds,
    /// A started clock begins at the wall clock, not at its durable mark.
    ClockMarkForgotten,
    /// What arrives last wins, whatever its version.
    MergeByArrival,
    /// A write is acknowledged before it is synced.
    AckBeforeSync,
    /// A write is acknowledged by one replica fewer than W.
    WriteQuorumShort,
    /// A read asks one replica fewer than R.
    ReadQuorumShort,
    /// A replica answers a conditional read with "same", whatever record it has.
    AnyRecordConfirmed,
    /// A read answers before what it saw is on a write quorum.
    NoBlockingRepair,
    /// A write that may have been done is reported as not done.
    ClaimsUndone,
    /// A hint for an absent replica counts as its acknowledgement.
    HintCounts,
    /// A retry gets a new stamp although it carries the first one.
    RetryRestamped,
    /// A retry keeps its version, and gets the epoch of the day.
    RetryOtherEpoch,
    /// An old copy of a directory is let in again.
    CopyAccepted,
    /// The epoch of a record counts before its version.
    EpochInOrder,
    /// Deletions are forgotten when they reach the engine.
    TombstoneDropped,
    /// A new member is on the ring at once, with an empty disk.
    FreshOnRing,
    /// A vote is given before it is durable.
    VoteNotSynced,
    /// An entry of Raft's log counts as stored before it is.
    RaftAckBeforeSync,
    /// A hint is delivered under a stamp of its own.
    HintRestamped,
    /// A read's repair writes the record back under a new stamp.
    RepairRestamped,
    /// Replicas that cannot be reached are taken out of the quorum.
    DeadLeaveQuorum,
    /// A node that has waited for a cluster for a second forms its own.
    SelfBootstrap,
    /// "Absent" does not count as an answer.
    NotFoundIsFailure,
    /// A replica that cannot read says "absent".
    FailureIsNotFound,
    /// A key ends at the first separator within it.
    KeyDelimited,
    /// A torn tail of the log is kept, and the log goes on behind it.
    TornTailKept,
    /// A log segment is removed before its records are in the engine.
    SegmentDroppedFirst,
    /// Of several log segments the newest goes to the engine first.
    FlushNewestFirst,
    /// A sync that failed is tried again, and believed.
    FailedSyncRetried,
    /// What a start reads of Raft's log is taken for durable once the file is synced.
    ReadBackBelieved,
    /// The token of a client's session is ignored.
    SessionIgnored,

    // Rings in transition, and verification.
    /// With two rings, W and R are counted over the union of their replicas.
    UnionQuorum,
    /// A stage is left before everybody has acknowledged it.
    StageWithoutAcks,
    /// A member that is silent does not hold up verification.
    VerifiedWithoutOne,
    /// A member that differs is taken for verified.
    ValidByDisagreeing,
    /// An answer of another topology version counts for verification.
    VerifiedAcrossTopologies,

    // The node's core.
    /// What one replica has collected is read from another, and written back.
    DismissesNothing,
    /// Versions are stamped below the floor of their epoch.
    FloorIgnored,
    /// A replica serves requests that were routed by a ring of long ago.
    StaleRingServed,

    // Epochs, verification, collection.
    /// A row's hash is of its key alone: trees are equal over different data.
    RowHashOfKeyOnly,
    /// Clients' writes and hints still come into a closed epoch.
    ClosedEpochOpen,
    /// A tombstone is collected although something older than it may still come.
    CollectsAboveFloor,
    /// A tombstone is collected before its epoch is verified.
    CollectsUnsettled,
    /// What the watermark has passed is merged all the same.
    MergesBelowWatermark,
    /// A row goes when its record is overwritten in a later epoch.
    RowGoesWithRecord,
    /// A version that comes after a greater one leaves no row.
    SupersededNotLogged,
    /// What this replica seems to have lost below the watermark is taken from a replica with
    /// another past.
    RebuildResurrects,
    /// The scrub takes every page of settled records for equal.
    ScrubComparesNothing,
    /// A record in the cache stays when a newer one of its key reaches the engine.
    CacheKeepsOld,
    /// Collection passes over the tombstones that a copied partition brought.
    CopiedTombstoneStays,
    /// A full repair raises the watermark before the other replicas have all records.
    FullRepairUnconfirmed,
    /// A full repair keeps records that the other replicas have deleted and collected.
    FullRepairKeepsDeleted,

    // Votes.
    /// What is older than a vote was promised comes in all the same.
    PromisePassed,
    /// A promise is not written to the log.
    PromiseForgotten,
    /// The place behind a vote's result is not kept for the next one.
    NothingReserved,
    /// "Something newer is here" acknowledges a write.
    NewerCounts,
    /// "Something newer is here" is as good as what a reader writes back.
    NewerCountsForRead,
    /// What was refused once is written anew without proof that it is dead.
    RestampBlind,
    /// A replica forgets what a side channel has brought.
    SideForgotten,
    /// A replica does not say what its record was computed from.
    BuiltUponForgotten,
    /// A vote passes over what one replica has, although another is silent.
    MinorityIgnored,
    /// A round builds on an older record if the newest one cannot be on a majority.
    UnchosenRecordSkipped,
    /// A round in the background writes a key although a replica has not promised.
    BackgroundIgnoresSilent,
    /// A command does not wait for the replicas in its client's region.
    LocalWritesUnread,
    /// A write with a weak W counts as done where the result of a round has superseded it.
    ResultSupersedesWeakWrite,
    /// A command that changes nothing leaves what it has found on a minority.
    UnmetNotStored,
    /// What a command would have come to is believed although its node is gone.
    DraftBelieved,

    // Votes on several keys.
    /// A plain write comes in although its key is tied to others.
    PlainPassesTie,
    /// A vote on one key does not mind what that is tied to.
    OneKeyPassesTie,
    /// A replica passes on what it has of a vote on several keys that is not known to be
    /// decided.
    SideSpreadsTied,
    /// What ties keys together is not written to the log.
    TieForgotten,
    /// After a loss of power a part of what a vote on several keys has stored counts.
    BatchTorn,
    /// Keys that a vote on several has only read are not stored again.
    OnlyWrittenStored,
    /// Keys are tied no more once the vote's result is stored here.
    TieEndsAtStore,
    /// A replica that hears that a vote is decided forgets its promise too.
    ReleaseForgetsPromise,
    /// A key that a vote has emptied keeps what it had.
    EmptiedStays,

    // Wrong clocks.
    /// A node whose clock disagrees with all others stamps on, takes "something newer is here" for
    /// an acknowledgement, and lets in what other wrong clocks have stamped. Each alone is made up
    /// for by the others.
    WrongClockBelieved,

    // Collections, transactions and scripts.
    /// A page is used whatever its hash is.
    PageBelieved,
    /// A leaf is written through although a page above it buffers changes.
    LinkUpdateOverChanges,
    /// The update of a subtree's first leaf keeps the lower bound of that subtree.
    LinkUpdateKeepsBound,
    /// An update that replaces another forgets the old counts of that one.
    LinkUpdateCountsTwice,
    /// Two versions of a tree count as equal if they differ only in link updates.
    LinkUpdatesNotCompared,
    /// Several keys are read once, each at a moment of its own, and taken for a snapshot.
    LooksOnce,
    /// What a script publishes goes out before its result is stored.
    PublishedBeforeStored,
    /// What a script has written stays although it has failed, or is to run again.
    FailedScriptKept,
    /// `WATCH` does not notice that a key was written.
    WatchSeesNoVersion,
    /// Pages are swept away without a last look at their collection.
    LivingTreeSwept,
    /// An update of a document leaves its old terms in the search index.
    IndexKeepsOldTerms,
    /// A search index does not record when its keys expire.
    IndexIgnoresExpiry,
    /// A search index that is being built does not follow writes.
    UnbuiltIndexMissesWrites,
    /// A plain write replaces a document, which stays in its search index.
    PlainWriteSkipsIndex,
    /// A new sequencer does not know that its database has search indexes.
    TakeoverForgetsIndexes,
    /// What commands came to in their trial run is stored, whatever the promises have found.
    TrialBelieved,
    /// Database 1 lies where database 0 does.
    DatabasesMixed,
    /// The record of a long collection is stored without the pages that it links to.
    PagesLeftOut,
    /// Commands whose first result has taken effect run a second time, at a later moment.
    SecondRunCounts,
    /// A client that has waited takes two elements, and hears of one.
    ServedTwice,
    /// The outcome of a proposal on several keys is judged by its first key alone.
    FateByFirstKey,
    /// Releasing a write intent also releases the one that it had replaced.
    ReplacedTieErased,
    /// Pipelined writes of one key are in flight together.
    PipelinedWritesRace,
    /// Pipelined reads of one key are in flight together.
    PipelinedReadsRace,
    /// Front-ends go by the machine's clock, even when the node knows it to be wrong.
    FrontOnMachineClock,

    // Health.
    /// A node that does not answer is counted as serving.
    SilentNodeIsWell,
    /// A continuous backup that lags is no finding.
    StalledBackupIsWell,
    /// A keyspace that an import has closed is no finding.
    ClosedKeyspaceIsWell,

    // Pub/sub.
    /// A node that has missed messages keeps its subscribers.
    LostMessagesUnreported,

    // The sequencer.
    /// An acceptor accepts a batch below its promise.
    BatchPassesPromise,
    /// The promise to a sequencer is not written to the WAL.
    SequencePromiseForgotten,
    /// The records of a batch are merged before it is committed.
    BatchVisibleAtOnce,
    /// A new sequencer does not propose the last batch again.
    HeadNotAdopted,
    /// A last batch that is committed is proposed again without its records.
    BareHeadProposed,
    /// A pending batch of an older ballot is always dropped.
    PendingAlwaysDropped,
    /// A pending batch is always merged when the next one arrives.
    PendingAlwaysApplied,
    /// A batch that is proposed again is named after the new ballot.
    HeadRenamed,
    /// A delayed batch replaces a later one of the same ballot.
    LateBatchReplaces,
    /// A sequencer that has missed batches reads only its own replica.
    GapIgnored,
    /// A replica answers a fetch without its committed pending batch.
    FetchIgnoresPending,
    /// A quorum read ignores pending batches.
    PendingFlagIgnored,
    /// A sequencer answers reads without a majority.
    ReadsUnconfirmed,
    /// A command that is sent again runs again.
    ResentRunsAgain,
    /// A command that is sent again joins the open run that has its first copy.
    ResentJoinsOpenRun,
    /// A sequencer answers commands that have run on top of a batch in flight.
    RunAheadAnswered,
    /// A read of the replica port sees records of several batches.
    OwnCopyMixesBatches,
    /// It sees an older state than the read before it, which the sequencer has answered.
    OwnCopyGoesBack,
    /// A read that is sent again runs behind a later write of its connection.
    ReadReplyNotKept,
    /// A plain write goes to a database's replicas without the sequencer.
    WeakWritePassesSequencer,
    /// A new replica is ready before it has accepted a batch.
    ReadyWithoutBatch,
    /// An acceptor accepts a batch of a closed epoch.
    BatchInClosedEpoch,
    /// An epoch is settled while a batch of it is pending.
    PendingBatchSettled,
    /// All commands of a batch have one version.
    OneStampPerBatch,
    /// A wiped replica still counts as complete.
    WipeLeavesNoGap,
    /// Hints and repairs bring a replica the records of batches that it has not accepted.
    EarlyRecordMerged,
    /// A replica with a gap reports its database as consistent.
    GapCountsAsConsistent,
    /// The first batch does not rewrite the keys that have a write intent.
    IntentsNotRewritten,
    /// A connection to a database orders only its commands on one key.
    PipelineOrderedByKey,
    /// A quorum read ignores the flush of its database that one of its replicas reports.
    FlushIgnored,
    /// A quorum read ignores a pending batch that flushes the database.
    PendingFlushIgnored,
    /// A sequencer proposes a batch of an earlier epoch than the batch before it.
    BatchEpochFalls,
    /// The commands of a restarted node are mistaken for those of its earlier run.
    BootIgnored,
    /// A partition copy starts while its source has a pending batch.
    CopyIgnoresPending,
    /// A replica takes over although it could send the forwarder to the holder of the ballot.
    RivalsDuel,

    /// A cut is read although a replica's hold had ended before the release.
    HoldUnconfirmed,
    /// A replica goes on storing writes during a hold.
    StoresWhileHeld,
    /// A cut pins fewer replicas than a majority.
    CutOfMinority,
    /// A cut counts a replica that is still copying its partition.
    CutOfStreamingReplica,
    /// A cut pins only the old ring during a ring change.
    CutOfOneRing,
    /// A pin takes the engine's snapshot before the memtables.
    EnginePinnedFirst,
    /// A page of a cut is read from the store, not from the pin.
    CutReadsStore,
    /// A cut drops tombstones before it merges the replicas.
    CutDropsTombstones,
    /// A cut skips the records that have a write intent.
    CutSkipsIntents,
    /// A cut of a database lacks the pending batch.
    CutLacksHead,

    /// A partition of a backup is continued from another cut.
    CutsMixed,
    /// An incremental backup lacks the deleted keys.
    IncrementLacksDeletion,
    /// A delta has the changes of one member only.
    DeltaOfOneMember,
    /// A changed key is read only from the members that have listed it.
    DeltaReadsListersOnly,
    /// A delta lacks the keys of the pending batch.
    DeltaLacksPending,
    /// A delta leaves out a record that is older than the backup's.
    DeltaKeepsNewer,
    /// A member lists only the changes that are still in its memory.
    DeltaWithoutIndex,
    /// A member lists the epochs above its present watermark, not above that of the last delta.
    DeltaSinceWatermark,
    /// A member drops the index rows that a backup needs, and does not say so.
    DroppedRowsUnnoticed,
    /// A key that only a minority has stored is not read again.
    MinorityKeyClosed,
    /// A key of a pending batch is not read again.
    PendingKeyClosed,
    /// A member that has a record only in its pending batch counts as having stored it.
    PendingCountsAsStored,
    /// A backup forgets that it has seen a greater version of a key.
    GreatestForgotten,
    /// The position of a replica that was no member moves on with those of the members.
    PositionWithoutMember,
    /// The positions move on although the delta was not stored.
    PositionBeforeStore,
    /// A delta ignores a flush.
    DeltaIgnoresFlush,
    /// A Redis replica is told of no deletion when a partition is read in full, as after a flush.
    LinkKeepsFlushedKeys,
    /// The manifest of a backup is written before its files.
    ManifestFirst,
    /// Pruning deletes a file that a remaining backup needs.
    PruneTakesSharedFile,
    /// The instants of a backup are ordered by their times, even after the clock was set back.
    TimeOrdersBases,
    /// A restore takes the newest backup of any cluster.
    RestoreCrossesLineages,
    /// A restore takes the instant before an outage for all of it.
    OutageLooksIdle,
    /// The rules of scheduled backups also delete the bases of a continuous one.
    ScheduleDeletesBases,

    /// A batch of an import and its marker are written separately.
    MarkerWrittenApart,
    /// Garbage collection runs in a keyspace that is loading.
    SweepWhileLoading,
    /// Keys expire in a keyspace that is loading.
    ExpiryWhileLoading,
    /// Loading starts without closing the earlier epochs.
    LoadKeepsOldEpochs,

    /// A refilled partition counts in quorums before its epochs are verified.
    RefillCountsEarly,
    /// A lost partition is refilled from one replica only.
    RefillFromOneSource,
    /// The salvaged engine replaces the damaged one before the ledger marks the lost partitions.
    SwapBeforeMark,
    /// Recovery skips a damaged WAL frame.
    DamagedFrameSkipped,
    /// A store opens although a part of it is older than the rest.
    RollbackUnnoticed,
    /// A replica that has missed batches evicts by the size of its own store.
    GapEvicts,
    /// `volatile-lru` takes a hash whose fields all expire for a key with a TTL.
    FieldExpiryEvicts,
    /// `volatile-lru` evicts keys without a TTL too.
    VolatileEvictsAll,
    /// A local quorum counts the replicas of other regions.
    LocalCountsAnyRegion,
    /// A local read answers before what it saw is on a majority of its region.
    LocalReadUnrepaired,
    /// `each` is a number of replicas, whatever their regions.
    EachIsCount,
    /// The default R `local` is applied to the keys of databases.
    DatabaseReadsLocal,
    /// The acknowledgement of a relay counts for the replicas behind it.
    RelayAcksForAll,
    /// A write is not sent directly when its relay is silent.
    SilentRelayAwaited,
    /// A write is sent to the replicas behind a relay as well.
    RelayedAndSent,
    /// A round that resolves a write intent waits for the members that a ring change has excluded.
    RoundsAwaitExcluded,
    /// A node that is not ready drops the rounds that would resolve its own write intents.
    CleanupStepsAside,
    /// The scrub tries a page again while the watermarks keep rising.
    ScrubChasesWatermarks,
    /// Raft's voters are chosen without regard to regions.
    VotersIgnoreRegions,
    /// A region that was cut off closes its old epoch as soon as it learns of a later one.
    ReunionClosesAtOnce,

    // Sick networks.
    /// Any answer of a peer restores all its roles, however often it has stalled.
    StallsForgotten,
    /// A node is demoted by the complaint of one peer, whose own link may be the sick one.
    OneComplaintDemotes,
    /// A link that has stopped answering is trusted again once small messages pass.
    SmallPingsSuffice,
    /// Requests are admitted whatever the measured rate is.
    RateIgnored,
    /// Messages are published however full the links are.
    PublisherUnthrottled,
    /// Writes are queued for a replica that is behind, until its link is full.
    ThinLinkFlooded,
    /// A node that has waited for the other listed hosts founds a cluster without them.
    MissingHostsTimeOut,
    /// A new node serves although members of another cluster keep calling it.
    CallersIgnored,
    /// A host that has this node's ID is taken for this node itself.
    CopyTakenForItself,
    /// A node checks the listed hosts only before it serves.
    HostsCheckedOnce,
    /// A node that has met a copy of itself serves when that copy is down.
    RivalForgotten,
    /// A ring change begins although a member that it needs is down.
    JoinsWhileMemberIsDown,
}

impl Mutation {
    /// Whether a run of the simulator can show it. What cannot be shown there is caught by a test
    /// beside the part that it is planted in.
    pub fn shows_in_runs(self) -> bool {
        !matches!(
            self,
            // `crates/storage/tests/planted_bugs.rs` has these. The first takes a replica that
            // shows an old version in the place of a collected tombstone, which no simulated disk
            // does; the others a crash, or a late message, within the milliseconds of a vote.
            Mutation::RebuildResurrects
                | Mutation::PromiseForgotten
                | Mutation::NothingReserved
                | Mutation::SideForgotten
                | Mutation::BuiltUponForgotten
                | Mutation::PlainPassesTie
                | Mutation::TieEndsAtStore
                | Mutation::TieForgotten
                | Mutation::BatchTorn
                | Mutation::ReleaseForgetsPromise
                | Mutation::ReplacedTieErased
                // `crates/node/src/tests/planted.rs` has these. Of the votes each takes a node
                // that is lost at one certain message, and that others then ask in a certain
                // order. The others are made up for as long as anybody else is there who knows
                // better: a node that has forgotten its mark hears the others' stamps before its
                // first one, who has settled an epoch takes nothing of it back, and replicas refuse
                // what a wrong clock stamps.
                | Mutation::SideSpreadsTied
                | Mutation::OnlyWrittenStored
                | Mutation::NewerCountsForRead
                | Mutation::ClockMarkForgotten
                | Mutation::DismissesNothing
                | Mutation::WrongClockBelieved
                | Mutation::DraftBelieved
                // `crates/node/src/tests/weak_writes.rs` has these.
                | Mutation::BackgroundIgnoresSilent
                | Mutation::LocalWritesUnread
                | Mutation::ResultSupersedesWeakWrite
                // `crates/commands/src/btree/tests/write_through.rs` has these.
                | Mutation::LinkUpdateOverChanges
                | Mutation::LinkUpdateKeepsBound
                | Mutation::LinkUpdateCountsTwice
                | Mutation::LinkUpdatesNotCompared
                // `crates/node/src/tests/planted.rs` has these.
                | Mutation::PageBelieved
                | Mutation::PagesLeftOut
                | Mutation::TrialBelieved
                | Mutation::LivingTreeSwept
                | Mutation::PublishedBeforeStored
                // `crates/node/src/tests/full_repair.rs` has this one. It needs
                // a replica that was excluded from a ring change and has also lost its index.
                | Mutation::FullRepairKeepsDeleted
                // `crates/resp/src/tests/planted.rs` has these.
                | Mutation::LooksOnce
                | Mutation::WatchSeesNoVersion
                | Mutation::FailedScriptKept
                | Mutation::DatabasesMixed
                | Mutation::ServedTwice
                | Mutation::PipelineOrderedByKey
                // `crates/protocol/src/sequence/tests.rs` has these.
                | Mutation::BatchPassesPromise
                | Mutation::HeadNotAdopted
                | Mutation::BareHeadProposed
                | Mutation::PendingAlwaysDropped
                | Mutation::PendingAlwaysApplied
                | Mutation::HeadRenamed
                | Mutation::LateBatchReplaces
                // `crates/storage/src/store/tests/sequence.rs` has these.
                | Mutation::BatchVisibleAtOnce
                | Mutation::SequencePromiseForgotten
                | Mutation::FetchIgnoresPending
                | Mutation::BatchInClosedEpoch
                | Mutation::PendingBatchSettled
                | Mutation::WipeLeavesNoGap
                // `crates/node/src/tests/refill.rs` has this one. It needs a
                // batch that stays pending at its only other replica for as long as a refill takes.
                | Mutation::CopyIgnoresPending
                // `crates/node/src/tests/snapshots.rs` has this one. It needs a batch that is
                // pending on a majority and is still replaced.
                | Mutation::PendingCountsAsStored
                // `crates/node/src/tests/sequencer.rs` has these.
                | Mutation::ReadReplyNotKept
                | Mutation::ReadsUnconfirmed
                | Mutation::ResentJoinsOpenRun
                | Mutation::RunAheadAnswered
                | Mutation::OneStampPerBatch
                | Mutation::IntentsNotRewritten
                | Mutation::ReadyWithoutBatch
                | Mutation::BatchEpochFalls
                | Mutation::BootIgnored
                | Mutation::RivalsDuel
                // `crates/node/src/tests/own_copy.rs` has these.
                | Mutation::OwnCopyMixesBatches
                | Mutation::OwnCopyGoesBack
                // `crates/node/src/tests/network.rs` has these.
                | Mutation::OneComplaintDemotes
                | Mutation::ThinLinkFlooded
                // `crates/node/src/tests/catch_up.rs` has these.
                | Mutation::EarlyRecordMerged
                | Mutation::GapCountsAsConsistent
                // `crates/node/src/tests/cleanup.rs` and `scrub.rs` have these.
                | Mutation::CleanupStepsAside
                | Mutation::ScrubChasesWatermarks
                // `crates/cluster/src/control/tests/hosts.rs` has these. Most need several
                // clusters, which the oracle of a run does not know.
                | Mutation::MissingHostsTimeOut
                | Mutation::CallersIgnored
                | Mutation::CopyTakenForItself
                | Mutation::HostsCheckedOnce
                | Mutation::RivalForgotten
                | Mutation::JoinsWhileMemberIsDown
                // `crates/node/src/tests/flushes.rs` has these.
                | Mutation::FlushIgnored
                | Mutation::PendingFlushIgnored
        )
    }
}

/// Whether this bug is switched on.
pub fn is_on(bug: Mutation) -> bool {
    mutation::is_on(bug.name())
}

/// Switches one bug on, for this thread, or all off. It has no effect unless [`ARE_PLANTED`].
pub fn switch(bug: Option<Mutation>) {
    mutation::switch(bug.map(Mutation::name));
}

/// For tests. `harm` counts what clients must not see.
///
/// # Panics
/// Unless that is nothing without the bug, and something with it.
pub fn assert_noticed(bug: Mutation, harm: impl Fn() -> usize) {
    assert_each_noticed(&[bug], harm);
}

/// As [`assert_noticed`] for each of these bugs, with one control run for all of them.
///
/// # Panics
/// Unless `harm` counts nothing without a bug, and something with each.
pub fn assert_each_noticed(bugs: &[Mutation], harm: impl Fn() -> usize) {
    assert_eq!(harm(), 0, "without {bugs:?}");
    for bug in bugs {
        switch(Some(*bug));
        let done = harm();
        switch(None);
        assert!(done > 0, "{bug:?} would not be noticed");
    }
}

//! One page of a pass: getting all that a source has in a range of keys and this replica lacks.
//!
//! 1. This replica reads its next versions and sends their range and hash to the source.
//! 2. If the source's hash differs, it answers with its versions.
//! 3. The newer ones are checked against the store once more: most of those that clients have
//!    written meanwhile have arrived by then.
//! 4. The rest is fetched and merged.
//!
//! A fetch or a merge is refused while a Paxos round on the key is undecided. Steps 3 and 4 are
//! then repeated for the same versions, a list that only shrinks, so busy keys do not keep a page
//! from ending. After any other failure the page is compared again from step 1.

use bytes::Bytes;
use mds_storage::IndexRow;
use mds_types::{Epoch, Kind, NodeId, PartitionId, Record};

use crate::anti_entropy::exchange::{
    Exchange, FETCH_KEYS_MAX, FetchFailure, Fetched, Merged, row_of,
};
use crate::anti_entropy::{AntiEntropy, Context, SyncOp, settled_of};
use crate::sync_io::{KeyVersion, SyncAnswer, SyncQuery, VersionsPage, VersionsQuery};
use crate::wire::{Fetch, Message, Status, Versions, VersionsReply, hash_bytes};

/// Refused fetches and merges of one page that are repeated, at most.
const RETRIES_MAX: u32 = 10;

/// The pause before such a repetition, nanoseconds.
const RETRY_NS: u64 = 100_000_000;

/// The pause after a page has failed, nanoseconds.
const FAILED_NS: u64 = 500_000_000;

/// A page in flight.
pub(in crate::anti_entropy) struct PageOp {
    partition: PartitionId,
    source: NodeId,
    after: Option<Bytes>,
    /// The page's last key, unless it reaches to the partition's end.
    up_to: Option<Bytes>,
    step: Step,
    /// The source's versions that are not known to be here, in key order.
    missing: Vec<IndexRow>,
    retries: u32,
    pub(in crate::anti_entropy) exchange: Exchange,
}

enum Step {
    OwnVersions,
    TheirVersions(Vec<KeyVersion>),
    Checking,
    /// The first of the missing versions are fetched and merged.
    Records,
    /// Afterwards the missing versions are checked.
    Pausing,
}

impl PageOp {
    /// Whether it waits for this node.
    pub(in crate::anti_entropy) fn waits_for(&self, node: NodeId) -> bool {
        self.source == node
    }

    pub(in crate::anti_entropy) fn is_pausing(&self) -> bool {
        matches!(self.step, Step::Pausing)
    }
}

impl AntiEntropy {
    pub(super) fn begin_page(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        source: NodeId,
        after: Option<Bytes>,
    ) {
        let Some(running) = self.full.partitions.get_mut(&partition) else {
            return;
        };
        let query = VersionsQuery {
            partition,
            after: after.clone(),
            up_to: None,
            root: None,
            wants_size: after.is_none() || running.pages_since_checkpoint == 0,
        };
        let id = self.ops.insert(SyncOp::Page(Box::new(PageOp {
            partition,
            source,
            after,
            up_to: None,
            step: Step::OwnVersions,
            missing: Vec::new(),
            retries: 0,
            exchange: Exchange::default(),
        })));
        running.page = Some(id);
        self.full.pages += 1;
        self.begin_step(cx, id);
        cx.ask(id, SyncQuery::Versions(Box::new(query)));
    }

    /// This node's own store has answered.
    pub(in crate::anti_entropy) fn on_page_own(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        answer: Option<SyncAnswer>,
    ) {
        let Some(op) = self.page(id) else { return };
        match (&op.step, answer) {
            (Step::OwnVersions, Some(SyncAnswer::Versions(Some(own)))) => {
                let VersionsPage { versions, more, .. } = own;
                op.up_to = versions
                    .last()
                    .filter(|_| more)
                    .map(|it| it.row.key.clone());
                let message = Message::Versions(Versions {
                    id,
                    partition: u32::from(op.partition.0),
                    after: op.after.clone(),
                    up_to: op.up_to.clone(),
                    root: hash_bytes(own.root),
                });
                let partition = op.partition;
                let source = op.source;
                op.step = Step::TheirVersions(versions);
                if let Some((running, size)) =
                    self.full.partitions.get_mut(&partition).zip(own.size)
                {
                    running.size = size;
                }
                self.pacing.note_bytes(cx.now, own.bytes);
                self.ask_member(cx, id, source, &message);
            }
            (Step::Checking, Some(SyncAnswer::Missing(missing))) => {
                op.missing = missing;
                self.fetch_missing(cx, id);
            }
            _ => self.on_page_failed(cx, id),
        }
    }

    pub(in crate::anti_entropy) fn on_versions_reply(
        &mut self,
        cx: &mut Context<'_>,
        reply: &VersionsReply,
    ) {
        let (id, ledger) = (reply.id, self.ledger.clone());
        let (Some(op), Some(ledger)) = (self.page(id), ledger) else {
            return;
        };
        let Step::TheirVersions(own) = &mut op.step else {
            return;
        };
        let mut own = std::mem::take(own);
        let (partition, source) = (op.partition, op.source);
        let Some(theirs) = versions_of(partition, reply) else {
            return self.on_page_failed(cx, id);
        };
        if reply.is_equal {
            return self.fetch_missing(cx, id);
        }
        if let Some((_, last)) = theirs.last().filter(|_| reply.more) {
            own.retain(|version| version.row.key <= last.key);
            op.up_to = Some(last.key.clone());
        }
        let settled = settled_of(&ledger, partition);
        op.missing = newer_than(&own, &theirs, settled);
        self.stats.rows += theirs.len() as u64;
        let their_settled = Epoch(reply.settled);
        if their_settled > settled
            && is_contradicted(&own, &theirs, their_settled, may_be_expired_ms(cx))
            && let Some(running) = self.full.partitions.get_mut(&partition)
            && running.repair.contradicted_by(source)
        {
            tracing::warn!(
                %partition,
                %source,
                "full repair: this replica holds a record that another one lacks below its \
                 watermark; either this replica missed a deletion or the other lost a record"
            );
        }
        self.check_missing(cx, id);
    }

    pub(in crate::anti_entropy) fn check_missing(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(op) = self.page(id) else { return };
        if op.missing.is_empty() {
            return self.fetch_missing(cx, id);
        }
        cx.ask(id, SyncQuery::Missing(op.missing.clone()));
        op.step = Step::Checking;
        self.begin_step(cx, id);
    }

    /// Fetches the next missing records, or ends the page.
    fn fetch_missing(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(op) = self.page(id) else { return };
        if op.missing.is_empty() {
            return self.end_page(cx, id, true);
        }
        let keys = op.missing.iter().take(FETCH_KEYS_MAX);
        let keys = keys.map(|row| row.key.clone()).collect();
        let source = op.source;
        op.step = Step::Records;
        self.fetch(cx, source, Fetch::of(id, keys));
    }

    pub(in crate::anti_entropy) fn on_page_fetched(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        fetched: Result<Fetched, FetchFailure>,
    ) {
        let Some(op) = self.page(id) else { return };
        let is_as_listed = |(record, row): (&Record, &IndexRow)| {
            record.key == row.key && record.version >= row.version
        };
        match fetched {
            Ok(Fetched { keys, records, .. })
                if records.len() == keys.len()
                    && records.iter().zip(&op.missing).all(is_as_listed) =>
            {
                self.merge_repaired(cx, id, records);
            }
            // If the source has collected a listed record since, it may be a contradiction now.
            Ok(_) | Err(FetchFailure::Malformed) => self.on_page_failed(cx, id),
            Err(FetchFailure::Unreadable | FetchFailure::Refused) => self.retry_missing(cx, id),
        }
    }

    pub(in crate::anti_entropy) fn on_page_records_merged(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        merged: Merged,
    ) {
        let Some(op) = self.page(id) else { return };
        if merged.refused > 0 {
            return self.retry_missing(cx, id);
        }
        op.missing.drain(..merged.stored);
        let is_over = op.missing.is_empty();
        self.note_merged_page(cx, merged.since_ns);
        match self.pacing.rests_until_ns(cx.now) {
            Some(until_ns) if !is_over => self.pause_page(id, until_ns),
            _ => self.fetch_missing(cx, id),
        }
    }

    fn retry_missing(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(op) = self.page(id) else { return };
        op.retries += 1;
        if op.retries > RETRIES_MAX {
            return self.on_page_failed(cx, id);
        }
        self.pause_page(id, cx.now.mono_ns + RETRY_NS);
    }

    pub(in crate::anti_entropy) fn on_page_failed(&mut self, cx: &mut Context<'_>, id: u64) {
        self.end_page(cx, id, false);
    }

    fn end_page(&mut self, cx: &mut Context<'_>, id: u64, is_done: bool) {
        let Some(SyncOp::Page(op)) = self.ops.remove(id) else {
            return;
        };
        self.full.pages -= 1;
        let Some(running) = self.full.partitions.get_mut(&op.partition) else {
            return;
        };
        running.page = None;
        if !is_done {
            running.not_before_ns = cx.now.mono_ns + FAILED_NS;
            return;
        }
        running.repair.page_done(op.source, op.up_to);
        running.note_page(cx, op.partition, self.full.version);
        if running.repair.report().is_complete {
            self.full.next_report_ns = 0;
        }
        self.begin_pages(cx);
    }

    fn pause_page(&mut self, id: u64, until_ns: u64) {
        if let Some(op) = self.page(id) {
            op.step = Step::Pausing;
            self.wait_until(id, until_ns);
        }
    }

    fn page(&mut self, id: u64) -> Option<&mut PageOp> {
        match self.ops.get_mut(id) {
            Some(SyncOp::Page(op)) => Some(op),
            _ => None,
        }
    }
}

/// The versions in an answer; none if it is a refusal or malformed.
fn versions_of(partition: PartitionId, reply: &VersionsReply) -> Option<Vec<(Epoch, IndexRow)>> {
    let rows = reply.rows.iter();
    let rows = rows.map(|it| Some((Epoch(it.epoch), row_of(partition, it.row.clone()?)?)));
    let rows: Vec<(Epoch, IndexRow)> = rows.collect::<Option<_>>()?;
    let is_sound = reply.status == Status::Ok as i32
        && rows.is_sorted_by(|(_, a), (_, b)| a.key < b.key)
        && !(reply.more && rows.is_empty());
    is_sound.then_some(rows)
}

/// The source's versions that are newer than this replica's. Those at or below this replica's
/// watermark are left out: what it lacks there was deleted.
fn newer_than(own: &[KeyVersion], theirs: &[(Epoch, IndexRow)], settled: Epoch) -> Vec<IndexRow> {
    let is_here = |row: &IndexRow| {
        let at = own.binary_search_by(|it| it.row.key.cmp(&row.key));
        at.is_ok_and(|at| own[at].row.rank() >= row.rank())
    };
    let unsettled = theirs.iter().filter(|(epoch, _)| *epoch > settled);
    let rows = unsettled.map(|(_, row)| row);
    rows.filter(|row| !is_here(row)).cloned().collect()
}

/// Whether this replica holds a version of an epoch that the source has settled, which the source
/// neither has, nor has replaced, nor may have collected.
fn is_contradicted(
    own: &[KeyVersion],
    theirs: &[(Epoch, IndexRow)],
    their_settled: Epoch,
    may_be_expired_ms: u64,
) -> bool {
    let mut settled = own.iter().filter(|own| own.epoch <= their_settled);
    settled.any(|own| {
        let may_be_collected = own.row.kind == Kind::Tombstone
            || own.expires_at_ms.is_some_and(|at| at <= may_be_expired_ms);
        match theirs.binary_search_by(|(_, row)| row.key.cmp(&own.row.key)) {
            Ok(at) => theirs[at].1.rank() < own.row.rank(),
            Err(_) => !may_be_collected,
        }
    })
}

/// No replica has collected a value that expires later than this, milliseconds since 1970.
fn may_be_expired_ms(cx: &Context<'_>) -> u64 {
    let floor_ms = cx.view.floors.latest().physical_us() / 1_000;
    let skew_ms = cx.config.clock_skew_us_max / 1_000;
    cx.now.wall_ms().max(floor_ms).saturating_add(skew_ms)
}

//! Bringing over what another replica has of one closed (partition, epoch), and this one lacks.
//!
//! 1. The **walk** asks for hashes of the other's tree, level by level, until the buckets that
//!    differ are known.
//! 2. Of these buckets the other's **rows** are read, page by page, and held against one's own.
//! 3. For rows that are missing here, or lower, the other's *current* **records** are fetched and
//!    merged: each is the row's version or a newer one, which supersedes it.
//! 4. Where it was a newer one of another epoch, the **row alone** is kept, because superseded
//!    counts as present. The store takes it only if it holds something newer, so no row ever stands
//!    for a record that is nowhere.
//!
//! **After a long absence** most rows are missing. Buckets scatter the keys, so the lookups would
//! read each block of the other's engine once for every record in it. The keys of the first bucket
//! are a sample of all, in key order. So they are fetched with their *neighbours*, the records of
//! the epoch that lie between them, and the other buckets then find few rows missing.
//!
//! Then the roots are compared again. If anything goes wrong on the way, nothing is lost: the next
//! round finds the same difference. A record that either side cannot read is passed over, so that
//! it holds up no other; so are all values while this disk has no room for them.
//!
//! **It gives way**, at the pace of all that is brought here ([`super::pacing`]): after a page of
//! records a repair rests as long as that says, and then one after the other goes on.
//!
//! What it does not do: send the other what *it* lacks; that is for the other to find out.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_protocol::merkle::{Tree, Walk};
use mds_storage::IndexRow;
use mds_types::{Epoch, Kind, NodeId, PartitionId, TopologyVersion};

use super::exchange::{Exchange, FETCH_KEYS_MAX, FetchFailure, Fetched, Merged, row_of};
use super::{AntiEntropy, Context, SyncOp, is_moving};
use crate::store_io::LedgerOrder;
use crate::sync_io::{SyncAnswer, SyncQuery};
use crate::wire::{Fetch, Hashes, HashesReply, Message, Rows, RowsReply, Status, hash_of};

/// Repairs under way at a time; further differences wait.
pub(super) const REPAIRS_MAX: usize = 4;

/// Repairs under way at a time if the other replica is distant. A repair takes five round trips or
/// more, and then mostly waits.
const DISTANT_REPAIRS_MAX: usize = 32;

/// Differences that wait, at most; others are found again by a later round.
const DIFFERING_MAX: usize = 4_096;

/// Records that one repair passes over because they cannot be read or stored, at most: beyond that
/// more is wrong than single records.
const PASSED_OVER_MAX: usize = 256;

/// After a repair that has read many rows in vain, the member is not compared for so many times
/// that duration. The difference is its to repair.
const FUTILE_PAUSE_TIMES: u64 = 10;
const FUTILE_PAUSE_NS_MAX: u64 = 30_000_000_000;

/// A repair in flight.
pub(super) struct RepairOp {
    member: NodeId,
    partition: PartitionId,
    epoch: Epoch,
    step: Step,
    /// Buckets that differ and were not read to the end yet, growing.
    buckets: Vec<u16>,
    /// Up to which key the first of them has been read.
    after: Option<Bytes>,
    /// The other's rows that are missing here, by key, until their records are here.
    missing: BTreeMap<Bytes, IndexRow>,
    /// Those whose records were fetched; which of them need the row alone is known when they are
    /// merged.
    fetched: Vec<IndexRow>,
    /// The first bucket that differs.
    sample_bucket: Option<u16>,
    /// Whether the missing keys are fetched with their neighbours.
    wants_neighbours: bool,
    /// Whether its rows have taken more than one page.
    is_large: bool,
    /// Even a few rows of the other can lie among many of this replica's.
    has_read_many_own_rows: bool,
    began_ns: u64,
    records_merged: usize,
    has_failed: bool,
    passed_over: usize,
    /// The version of the rings when it began.
    ring: TopologyVersion,
    /// Whether the other had any row that was missing here.
    has_found_missing: bool,
    pub(super) exchange: Exchange,
}

enum Step {
    OwnTree,
    Walking(Box<Walk>),
    TheirRows,
    /// The store compares a page of the other's rows with its own.
    OwnRows {
        page_rows: usize,
        /// The page has keys of the first bucket, and is not the last.
        is_sample: bool,
    },
    /// They are fetched and merged.
    Records,
    Resting,
}

impl AntiEntropy {
    /// A comparison has found a difference: it is looked at when there is room.
    pub(super) fn note_difference(&mut self, member: NodeId, partition: PartitionId, epoch: Epoch) {
        if self.differing.len() < DIFFERING_MAX && self.queued.insert((partition, epoch)) {
            self.differing.push_back((member, partition, epoch));
        }
    }

    /// Goes on with a repair that has rested, and begins others as far as there is room.
    pub(super) fn begin_repairs(&mut self, cx: &mut Context<'_>) {
        if !self.pacing.may_go_on(cx.now) {
            return;
        }
        // One: the next when this one has merged its page and rests in turn, or is over.
        while let Some(id) = self.resting.pop_front() {
            if self.repair(id).is_some() {
                return self.go_on(cx, id);
            }
        }
        while let Some(&(member, partition, epoch)) = self.differing.front()
            && self.repairs
                < if cx.is_distant(member) {
                    DISTANT_REPAIRS_MAX
                } else {
                    REPAIRS_MAX
                }
        {
            self.differing.pop_front();
            if cx.is_deferred(partition, member) {
                self.queued.remove(&(partition, epoch));
                continue;
            }
            self.repairs += 1;
            let op = RepairOp {
                member,
                partition,
                epoch,
                step: Step::OwnTree,
                buckets: Vec::new(),
                after: None,
                missing: BTreeMap::new(),
                fetched: Vec::new(),
                sample_bucket: None,
                wants_neighbours: false,
                is_large: false,
                has_read_many_own_rows: false,
                began_ns: cx.now.mono_ns,
                records_merged: 0,
                has_failed: false,
                passed_over: 0,
                ring: cx.rings.version(),
                has_found_missing: false,
                exchange: Exchange::default(),
            };
            let id = self.ops.insert(SyncOp::Repair(Box::new(op)));
            self.begin_step(cx, id);
            cx.ask(id, SyncQuery::Tree(partition, epoch));
        }
    }

    /// A repair is over, well or not.
    fn end_repair(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(SyncOp::Repair(op)) = self.ops.remove(id) else {
            return;
        };
        self.repairs -= 1;
        let key = (op.partition, op.epoch);
        self.queued.remove(&key);
        self.filling.remove(&id);
        let has_all_of_other = op.is_over() && !op.has_failed && !op.has_found_missing;
        if has_all_of_other
            && cx.is_source_only(op.partition, op.member)
            && is_moving(cx.rings, op.partition)
            && let Some(progress) = self.progress.get_mut(&op.partition)
        {
            progress.includes(op.ring, op.member, op.epoch);
            return self.begin_repairs(cx);
        }
        if (op.is_large || op.has_read_many_own_rows)
            && op.records_merged == 0
            && let Some(member) = self.members.get_mut(&op.member)
        {
            let took_ns = cx.now.mono_ns - op.began_ns;
            let pause_ns = (took_ns * FUTILE_PAUSE_TIMES).min(FUTILE_PAUSE_NS_MAX);
            member.not_before_ns = cx.now.mono_ns + pause_ns;
        }
        // Whether it helped is for the next round to find out.
        if !op.has_failed && op.passed_over == 0 {
            self.next_round_ns = self.next_round_ns.min(cx.now.mono_ns);
        }
        self.begin_repairs(cx);
    }

    pub(super) fn on_repair_failed(&mut self, cx: &mut Context<'_>, id: u64) {
        if let Some(SyncOp::Repair(op)) = self.ops.get_mut(id) {
            op.has_failed = true;
        }
        self.end_repair(cx, id);
    }

    fn repair(&mut self, id: u64) -> Option<&mut RepairOp> {
        match self.ops.get_mut(id) {
            Some(SyncOp::Repair(op)) => Some(op),
            _ => None,
        }
    }

    /// This node's own store has answered.
    pub(super) fn on_repair_own(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        answer: Option<SyncAnswer>,
    ) {
        let Some(op) = self.repair(id) else { return };
        match (&mut op.step, answer) {
            (Step::OwnTree, Some(SyncAnswer::Tree(Some(tree)))) => self.begin_walk(cx, id, tree),
            (
                &mut Step::OwnRows {
                    page_rows,
                    is_sample,
                },
                Some(SyncAnswer::MissingRows {
                    missing,
                    unchecked,
                    has_read_many,
                }),
            ) => {
                op.has_read_many_own_rows |= has_read_many;
                op.has_found_missing |= !missing.is_empty();
                let by_key = missing.into_iter().map(|row| (row.key.clone(), row));
                op.missing.extend(by_key);
                if !unchecked.is_empty() {
                    cx.ask(id, SyncQuery::MissingRows(op.epoch, unchecked));
                    return self.begin_step(cx, id);
                }
                op.wants_neighbours = is_sample && 2 * op.missing.len() >= page_rows;
                if !cx.takes_values {
                    let count = op.missing.len();
                    op.missing.retain(|_, row| row.kind == Kind::Tombstone);
                    op.passed_over = op.passed_over.max((op.missing.len() < count).into());
                }
                self.go_on(cx, id);
            }
            _ => self.on_repair_failed(cx, id),
        }
    }

    fn begin_walk(&mut self, cx: &mut Context<'_>, id: u64, tree: Tree) {
        if let Some(op) = self.repair(id) {
            op.step = Step::Walking(Box::new(Walk::new(tree)));
            self.walk_on(cx, id);
        }
    }

    fn walk_on(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(op) = self.repair(id) else { return };
        let Step::Walking(walk) = &op.step else {
            return;
        };
        let member = op.member;
        match walk.ask() {
            Some((level, nodes)) => {
                let message = Message::Hashes(Hashes {
                    id,
                    partition: u32::from(op.partition.0),
                    epoch: op.epoch.0,
                    level,
                    nodes: nodes.to_vec(),
                });
                self.ask_member(cx, id, member, &message);
            }
            None => {
                op.buckets = walk.differing().to_vec();
                op.sample_bucket = op.buckets.first().copied();
                self.go_on(cx, id);
            }
        }
    }

    pub(super) fn on_hashes_reply(&mut self, cx: &mut Context<'_>, id: u64, reply: &HashesReply) {
        let Some(op) = self.repair(id) else { return };
        let Step::Walking(walk) = &mut op.step else {
            return;
        };
        let hashes = reply.hashes.chunks(16).map(hash_of);
        let hashes: Option<Vec<u128>> = hashes.collect();
        let taken = match hashes {
            Some(hashes) if reply.status == Status::Ok as i32 => walk.answer(&hashes).is_ok(),
            _ => false,
        };
        match taken {
            true => self.walk_on(cx, id),
            // It has settled the epoch meanwhile, say.
            false => self.on_repair_failed(cx, id),
        }
    }

    /// Reads more rows until enough records are known to be missing, fetches these, or ends.
    /// Fetching is what costs: a question, and a sync when they are merged.
    fn go_on(&mut self, cx: &mut Context<'_>, id: u64) {
        let Some(op) = self.repair(id) else { return };
        let member = op.member;
        // The next page is compared after all neighbours have come, or they would come twice.
        op.wants_neighbours &= cx.takes_values && !op.missing.is_empty();
        let has_room = op.missing.len() < FETCH_KEYS_MAX && !op.wants_neighbours;
        if op.buckets.is_empty() || !has_room {
            if op.missing.is_empty() {
                return self.end_repair(cx, id);
            }
            op.step = Step::Records;
            let keys = op.missing.keys().take(FETCH_KEYS_MAX).cloned().collect();
            let neighbours_of = op.wants_neighbours.then_some(op.epoch.0);
            let fetch = Fetch {
                id,
                keys,
                neighbours_of,
            };
            return self.fetch(cx, member, fetch);
        }
        op.step = Step::TheirRows;
        let message = Message::Rows(Rows {
            id,
            partition: u32::from(op.partition.0),
            epoch: op.epoch.0,
            buckets: op.buckets.iter().map(|bucket| u32::from(*bucket)).collect(),
            after: op.after.clone(),
        });
        self.ask_member(cx, id, member, &message);
    }

    pub(super) fn on_rows_reply(&mut self, cx: &mut Context<'_>, id: u64, reply: RowsReply) {
        let Some(op) = self.repair(id) else { return };
        if !matches!(op.step, Step::TheirRows) {
            return;
        }
        let partition = op.partition;
        let count = reply.rows.len();
        let rows = reply.rows.into_iter();
        let rows: Vec<IndexRow> = rows.filter_map(|row| row_of(partition, row)).collect();
        let is_asked_for = |row: &IndexRow| op.buckets.binary_search(&row.bucket).is_ok();
        let is_sound = rows.len() == count
            && rows.iter().all(is_asked_for)
            && rows.is_sorted_by_key(|row| (row.bucket, row.key.clone()))
            && (count > 0 || !reply.more);
        if reply.status != Status::Ok as i32 || !is_sound {
            return self.on_repair_failed(cx, id);
        }
        op.step = Step::OwnRows {
            page_rows: count,
            is_sample: reply.more && op.buckets.first() == op.sample_bucket.as_ref(),
        };
        op.is_large |= reply.more;
        op.go_behind(rows.last().filter(|_| reply.more));
        let query = SyncQuery::MissingRows(op.epoch, rows);
        self.stats.rows += count as u64;
        self.begin_step(cx, id);
        cx.ask(id, query);
    }

    pub(super) fn on_repair_fetched(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        fetched: Result<Fetched, FetchFailure>,
    ) {
        let Some(op) = self.repair(id) else { return };
        if matches!(fetched, Err(FetchFailure::Unreadable)) && op.passed_over < PASSED_OVER_MAX {
            // An answer ends before a record that cannot be read, and fails if that is its first.
            // The row does not need it if something newer is here. Otherwise a key that rounds keep
            // under write intents would hold up its epoch for as long as they follow each other.
            if let Some((_, row)) = op.missing.pop_first() {
                cx.order(LedgerOrder::Rows(vec![(op.epoch, row)]));
            }
            op.passed_over += 1;
            return self.go_on(cx, id);
        }
        let Ok(Fetched { keys, records, .. }) = fetched else {
            return self.on_repair_failed(cx, id);
        };
        let mut merges = Vec::new();
        for record in records {
            if let Some(row) = op.missing.get(&record.key)
                && record.version >= row.version
            {
                op.fetched.push(row.clone());
                merges.push(record);
            } else if op.wants_neighbours && record.epoch == op.epoch {
                merges.push(record);
            }
        }
        // What the other has no record of any more was settled and collected there meanwhile.
        for key in keys {
            op.missing.remove(&key);
        }
        self.merge_repaired(cx, id, merges);
    }

    pub(super) fn on_repair_merged(&mut self, cx: &mut Context<'_>, id: u64, merged: Merged) {
        let Some(op) = self.repair(id) else { return };
        op.passed_over += merged.refused;
        op.records_merged += merged.stored;
        let epoch = op.epoch;
        let rows = std::mem::take(&mut op.fetched);
        if op.passed_over >= PASSED_OVER_MAX {
            return self.on_repair_failed(cx, id);
        }
        let is_over = op.is_over();
        if op.is_large && op.records_merged >= FETCH_KEYS_MAX {
            let partition = op.partition;
            self.filling.insert(id, partition);
        }
        if !rows.is_empty() {
            let rows = rows.into_iter().map(|row| (epoch, row));
            cx.order(LedgerOrder::Rows(rows.collect()));
        }
        self.note_merged_page(cx, merged.since_ns);
        if !is_over && !self.pacing.may_go_on(cx.now) {
            return self.rest_repair(cx, id);
        }
        self.go_on(cx, id);
    }

    fn rest_repair(&mut self, cx: &mut Context<'_>, id: u64) {
        self.begin_step(cx, id);
        if let Some(op) = self.repair(id) {
            op.step = Step::Resting;
            self.resting.push_back(id);
        }
    }
}

impl RepairOp {
    /// Whether it waits for this node.
    pub(super) fn waits_for(&self, node: NodeId) -> bool {
        self.member == node
    }

    /// Nothing is left to read or to fetch.
    fn is_over(&self) -> bool {
        self.buckets.is_empty() && self.missing.is_empty()
    }

    /// The next page begins behind this row. Without one, there is no further page.
    fn go_behind(&mut self, last: Option<&IndexRow>) {
        match last {
            Some(row) => {
                self.buckets.retain(|left| *left >= row.bucket);
                self.after = Some(row.key.clone());
            }
            None => {
                self.buckets.clear();
                self.after = None;
            }
        }
    }
}

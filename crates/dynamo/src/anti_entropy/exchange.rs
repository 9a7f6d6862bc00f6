//! The steps that all comparisons with another replica share.
//!
//! A [repair](super::repair), a page of a [full repair](super::full_repair) and a step of the
//! [scrub](super::scrub) each find differing rows by their own hashes, and have their own rule for
//! which record wins. Here they ask a member, wait, fetch records, and have them merged.
//!
//! **Invariants**
//!
//! 1. Each step has a deadline. An operation fails at it, or when its member cannot be asked.
//! 2. An operation has one fetch or one merge in flight, and hears once how that has ended.

use bytes::Bytes;
use mds_storage::IndexRow;
use mds_storage::store::Purpose;
use mds_types::{Digest, Hlc, Kind, NodeId, PartitionId, Record, Version};

use super::{AntiEntropy, Context, STEP_TIMEOUT_NS, SyncOp};
use crate::wire::{Fetch, FetchReply, Message, Row, Status, encoded_len, hash_of};

/// Keys fetched at a time, at most: requests wait while they are merged.
pub(super) const FETCH_KEYS_MAX: usize = 256;

/// What an operation waits for.
#[derive(Default)]
pub(super) struct Exchange {
    until_ns: u64,
    transfer: Option<Transfer>,
}

enum Transfer {
    Fetching(Vec<Bytes>),
    Merging { left: usize, so_far: Merged },
}

/// A member's answer to a fetch.
pub(super) struct Fetched {
    /// The first of the keys, which the member has looked at. There is at least one.
    pub(super) keys: Vec<Bytes>,
    /// The keys for which its answer had no room.
    pub(super) rest: Vec<Bytes>,
    /// Its current records, of the keys that it has.
    pub(super) records: Vec<Record>,
}

/// Why a fetch has brought nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchFailure {
    /// The member cannot read the first record now.
    Unreadable,
    Refused,
    Malformed,
}

/// What the store has done with fetched records.
#[derive(Clone, Copy, Default)]
pub(super) struct Merged {
    pub(super) stored: usize,
    pub(super) refused: usize,
    /// It has refused one because of its watermark.
    pub(super) has_met_watermark: bool,
    pub(super) since_ns: u64,
}

impl AntiEntropy {
    fn exchange(&mut self, id: u64) -> Option<&mut Exchange> {
        match self.ops.get_mut(id)? {
            SyncOp::Repair(op) => Some(&mut op.exchange),
            SyncOp::Scrub(op) => Some(&mut op.exchange),
            SyncOp::Page(op) => Some(&mut op.exchange),
            SyncOp::Compare(_) | SyncOp::Stream(_) => None,
        }
    }

    /// Gives the operation's next step its time.
    pub(super) fn begin_step(&mut self, cx: &Context<'_>, id: u64) {
        self.wait_until(id, cx.now.mono_ns + STEP_TIMEOUT_NS);
    }

    pub(super) fn wait_until(&mut self, id: u64, until_ns: u64) {
        if let Some(exchange) = self.exchange(id) {
            exchange.until_ns = until_ns;
            self.deadlines.insert(until_ns, id);
        }
    }

    /// A deadline has come: that of the present step, or of an earlier one.
    pub(super) fn on_deadline(&mut self, cx: &mut Context<'_>, id: u64) {
        if (self.exchange(id)).is_some_and(|exchange| exchange.until_ns > cx.now.mono_ns) {
            return;
        }
        match self.ops.get(id) {
            Some(SyncOp::Page(op)) if op.is_pausing() => self.check_missing(cx, id),
            _ => self.fail(cx, id),
        }
    }

    pub(super) fn fail(&mut self, cx: &mut Context<'_>, id: u64) {
        match self.ops.get(id) {
            Some(SyncOp::Compare(_)) => self.on_compare_failed(cx, id),
            Some(SyncOp::Repair(_)) => self.on_repair_failed(cx, id),
            Some(SyncOp::Stream(_)) => self.on_stream_failed(cx, id),
            Some(SyncOp::Scrub(_)) => self.on_scrub_failed(cx, id),
            Some(SyncOp::Page(_)) => self.on_page_failed(cx, id),
            None => {}
        }
    }

    /// Begins a step with a question to a member.
    pub(super) fn ask_member(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        member: NodeId,
        message: &Message,
    ) {
        if !self.send(cx, member, message) {
            return self.fail(cx, id);
        }
        self.note_traffic(id, message);
        self.begin_step(cx, id);
    }

    /// The scrub reports its traffic apart.
    fn note_traffic(&mut self, id: u64, message: &Message) {
        if let Some(SyncOp::Scrub(_)) = self.ops.get(id) {
            self.scrub.stats.bytes += encoded_len(message) as u64;
        }
    }

    /// Asks a member for the records of at most [`FETCH_KEYS_MAX`] keys.
    pub(super) fn fetch(&mut self, cx: &mut Context<'_>, member: NodeId, fetch: Fetch) {
        let id = fetch.id;
        if let Some(exchange) = self.exchange(id) {
            exchange.transfer = Some(Transfer::Fetching(fetch.keys.clone()));
            self.ask_member(cx, id, member, &Message::Fetch(fetch));
        }
    }

    pub(super) fn on_fetch_reply(&mut self, cx: &mut Context<'_>, reply: &FetchReply) {
        let id = reply.id;
        let is_fetch = |transfer: &mut Transfer| matches!(transfer, Transfer::Fetching(_));
        let transfer = (self.exchange(id)).and_then(|exchange| exchange.transfer.take_if(is_fetch));
        let Some(Transfer::Fetching(keys)) = transfer else {
            return;
        };
        self.note_traffic(id, &Message::FetchReply(reply.clone()));
        let fetched = Fetched::of(keys, reply);
        match self.ops.get(id) {
            Some(SyncOp::Repair(_)) => self.on_repair_fetched(cx, id, fetched),
            Some(SyncOp::Scrub(_)) => self.on_scrub_fetched(cx, id, fetched),
            Some(SyncOp::Page(_)) => self.on_page_fetched(cx, id, fetched),
            _ => {}
        }
    }

    /// Merges what a repair or a full repair has fetched. It counts towards their pace.
    pub(super) fn merge_repaired(&mut self, cx: &mut Context<'_>, id: u64, records: Vec<Record>) {
        let bytes = records.iter().map(Record::encoded_len).sum();
        self.pacing.note_bytes(cx.now, bytes);
        self.stats.records += records.len() as u64;
        let merges = records.into_iter().map(|record| (Purpose::Sync, record));
        self.merge_fetched(cx, id, merges.collect());
    }

    pub(super) fn merge_fetched(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        merges: Vec<(Purpose, Record)>,
    ) {
        let so_far = Merged {
            since_ns: cx.now.mono_ns,
            ..Merged::default()
        };
        self.begin_step(cx, id);
        match (self.exchange(id), merges.len()) {
            (None, _) => {}
            (Some(_), 0) => self.on_all_merged(cx, id, so_far),
            (Some(exchange), left) => {
                exchange.transfer = Some(Transfer::Merging { left, so_far });
                self.merge(cx, id, merges);
            }
        }
    }

    /// The store has merged one of the records, or refused it.
    pub(super) fn on_fetched_merged(&mut self, cx: &mut Context<'_>, id: u64, status: Status) {
        let Some(exchange) = self.exchange(id) else {
            return;
        };
        let Some(Transfer::Merging { left, so_far }) = &mut exchange.transfer else {
            return;
        };
        *left -= 1;
        so_far.stored += usize::from(status == Status::Ok);
        so_far.refused += usize::from(status != Status::Ok);
        so_far.has_met_watermark |= status == Status::Settled;
        if *left == 0 {
            let merged = *so_far;
            exchange.transfer = None;
            self.on_all_merged(cx, id, merged);
        }
    }

    fn on_all_merged(&mut self, cx: &mut Context<'_>, id: u64, merged: Merged) {
        match self.ops.get(id) {
            Some(SyncOp::Repair(_)) => self.on_repair_merged(cx, id, merged),
            Some(SyncOp::Scrub(_)) => self.on_scrub_merged(cx, id, merged),
            Some(SyncOp::Page(_)) => self.on_page_records_merged(cx, id, merged),
            _ => {}
        }
    }
}

impl Fetched {
    fn of(mut keys: Vec<Bytes>, reply: &FetchReply) -> Result<Fetched, FetchFailure> {
        if reply.status == Status::StorageFailed as i32 {
            return Err(FetchFailure::Unreadable);
        }
        if reply.status != Status::Ok as i32 {
            return Err(FetchFailure::Refused);
        }
        let taken = reply.taken as usize;
        if !(1..=keys.len()).contains(&taken) {
            return Err(FetchFailure::Malformed);
        }
        let records = reply.records.iter().cloned().map(Record::decode);
        let records = records.collect::<Result<_, _>>();
        Ok(Fetched {
            rest: keys.split_off(taken),
            keys,
            records: records.map_err(|_| FetchFailure::Malformed)?,
        })
    }
}

/// `None` if the row is malformed.
pub(super) fn row_of(partition: PartitionId, row: Row) -> Option<IndexRow> {
    let kind = u8::try_from(row.kind).ok()?;
    Some(IndexRow {
        partition,
        bucket: u16::try_from(row.bucket).ok()?,
        version: Version {
            hlc: Hlc(row.hlc),
            node: NodeId(row.node),
        },
        digest: Digest(hash_of(&row.digest)?),
        kind: Kind::try_from(kind).ok()?,
        key: row.key,
    })
}

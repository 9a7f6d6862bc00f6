//! A pass: the pages of one partition from one source. Each is requested, arrives and is merged.
//!
//! **Invariants**
//!
//! 1. Pages are merged in order, one at a time. Any failure ends the pass with all its pages.
//! 2. Requests run ahead only while the source says that it continues.
//! 3. The pages of all passes fit their source's window and the memory budget, except that
//!    [`PASSES_MIN`] passes may always have one page each.
//! 4. A client's write waits behind less than two large pages.

use std::collections::VecDeque;

use mds_protocol::pass::Position;
use mds_storage::store::{Purpose, Settlement, StoredRecord};
use mds_types::{Epoch, NodeId, PartitionId};

use super::copy::Span;
use super::cursors::REQUESTS_MAX;
use super::page::Page;
use super::window::{PAGE_GROWTH_MAX, Sent};
use super::{StreamOp, Streams, is_whole, may_stream, other_replicas};
use crate::CoreConfig;
use crate::anti_entropy::{AntiEntropy, Context, STEP_TIMEOUT_NS, SyncOp};
use crate::store_io::{LedgerOrder, ROWS_JOINED_MAX};
use crate::wire::{Message, Seen, Status, Stream, StreamReply};

const PASSES_MIN: usize = 4;

/// Settled records are worth a run of the engine if they fill one part in so many of a small page.
const INGESTED_PARTS: usize = 8;

/// The source is asked for its estimate with one request in so many.
const SIZE_EVERY_REQUESTS: u64 = 256;

#[derive(Debug)]
pub(super) struct Pass {
    source: NodeId,
    /// What has not arrived yet.
    span: Span,
    continues: bool,
    request_count: u64,
    requested: VecDeque<Requested>,
    arrived: VecDeque<Arrived>,
    merging: Option<Merging>,
}

/// What a page takes of its source's window, and of the memory budget.
#[derive(Clone, Copy, Debug)]
struct Share {
    window: usize,
    memory: usize,
}

#[derive(Debug)]
struct Requested {
    id: u64,
    share: Share,
    sent: Sent,
}

#[derive(Debug)]
struct Arrived {
    page: Page,
    share: Share,
    at_ns: u64,
}

#[derive(Debug)]
struct Merging {
    id: u64,
    /// Without its records.
    page: Page,
    share: Share,
    /// They join a run once the others are merged.
    settled: Vec<StoredRecord>,
    unanswered: usize,
    since_ns: u64,
}

impl Pass {
    fn shares(&self) -> impl Iterator<Item = Share> {
        let requested = self.requested.iter().map(|page| page.share);
        let arrived = self.arrived.iter().map(|page| page.share);
        requested
            .chain(arrived)
            .chain(self.merging.iter().map(|page| page.share))
    }

    fn is_empty(&self) -> bool {
        self.shares().next().is_none()
    }

    fn wants_page(&self) -> bool {
        self.is_empty() || (self.continues && self.requested.len() < REQUESTS_MAX)
    }
}

impl Streams {
    /// The share of one more page, if there is room. `is_only`: its pass has no other page.
    fn room(&self, config: &CoreConfig, source: NodeId, is_only: bool) -> Option<Share> {
        let window = self.windows.get(&source).copied().unwrap_or_default();
        let share = Share {
            window: window.page_bytes(config.copies.page_bytes),
            memory: window.reserved_bytes(config.copies.page_bytes),
        };
        let passes = || self.passes.values();
        let of_source = passes().filter(|pass| pass.source == source);
        let in_window: usize = of_source
            .flat_map(Pass::shares)
            .map(|page| page.window)
            .sum();
        let in_memory: usize = passes()
            .flat_map(Pass::shares)
            .map(|page| page.memory)
            .sum();
        let fits = in_window < window.bytes()
            && in_memory + share.memory <= config.memory.budget().copy_window;
        let is_granted = is_only && passes().filter(|pass| !pass.is_empty()).count() < PASSES_MIN;
        (fits || is_granted).then_some(share)
    }

    /// The partition whose next page has waited longest, if the store has room for it.
    fn next_to_merge(&self, config: &CoreConfig) -> Option<PartitionId> {
        let free = self
            .passes
            .iter()
            .filter(|(_, pass)| pass.merging.is_none());
        let waiting =
            free.filter_map(|(partition, pass)| Some((pass.arrived.front()?.at_ns, *partition)));
        let (_, partition) = waiting.min()?;
        let merging = self.passes.values().flat_map(|pass| &pass.merging);
        let bytes: usize = merging.map(|page| page.share.window).sum();
        let has_room = bytes < PAGE_GROWTH_MAX * config.copies.page_bytes;
        (has_room && !self.runs.is_full(config)).then_some(partition)
    }
}

impl AntiEntropy {
    /// False if there is no room for a further pass.
    pub(super) fn begin_pass(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        source: NodeId,
    ) -> bool {
        let streams = &mut self.streams;
        let has_room = streams.room(cx.config, source, true).is_some();
        if let Some(copy) = streams.copies.get_mut(&partition).filter(|_| has_room) {
            let pass = Pass {
                source,
                span: copy.begin_pass(source),
                continues: false,
                request_count: 0,
                requested: VecDeque::new(),
                arrived: VecDeque::new(),
                merging: None,
            };
            streams.passes.insert(partition, pass);
            self.request_pages(cx, partition);
        }
        has_room
    }

    /// Requests as many pages as there is room for.
    pub(super) fn request_pages(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        while let Some(pass) = self.streams.passes.get(&partition)
            && pass.wants_page()
            && let Some(share) = self.streams.room(cx.config, pass.source, pass.is_empty())
        {
            if self.request_page(cx, partition, share).is_none() {
                self.fail_pass(cx, partition);
            }
        }
    }

    /// `None` if the source cannot be asked any more.
    fn request_page(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        share: Share,
    ) -> Option<()> {
        let streams = &mut self.streams;
        let copy = streams.copies.get(&partition)?;
        let pass = streams.passes.get_mut(&partition)?;
        let source = pass.source;
        if !may_stream(cx, partition) || !other_replicas(cx, partition).contains(&source) {
            return None;
        }
        let id = self
            .ops
            .insert(SyncOp::Stream(StreamOp::Page { partition, source }));
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        let begun_at = copy.watermark.epoch.0;
        let follows = !pass.requested.is_empty();
        let taken = copy.taken.iter().map(|round| Seen {
            hlc: round.hlc.0,
            node: round.node.0,
        });
        let request = Stream {
            id,
            topology: cx.rings.version().0,
            partition: u32::from(partition.0),
            after: pass.span.from.key().filter(|_| !follows),
            follows,
            begun_at,
            takes_undecided: true,
            taken: taken.collect(),
            newer_than: if pass.span.skips_settled { begun_at } else { 0 },
            fence: streams.fences.of(partition).0,
            page_bytes: share.window as u32,
            reserved_bytes: share.memory as u32,
            wants_size: pass.request_count.is_multiple_of(SIZE_EVERY_REQUESTS),
            ..Stream::default()
        };
        let sent = streams
            .windows
            .entry(source)
            .or_default()
            .send(cx.now.mono_ns);
        pass.requested.push_back(Requested { id, share, sent });
        pass.request_count += 1;
        self.send(cx, source, &Message::Stream(request))
            .then_some(())
    }

    /// A source with the watermark `said` has sent a page.
    pub(super) fn on_page(&mut self, cx: &mut Context<'_>, said: Settlement, reply: &StreamReply) {
        match self.queue_page(cx, said, reply) {
            Some(()) => self.tick_streams(cx),
            None => self.fail_pass(cx, said.partition),
        }
    }

    /// `None` if the page is not the next one, is malformed, or has another past.
    fn queue_page(
        &mut self,
        cx: &Context<'_>,
        said: Settlement,
        reply: &StreamReply,
    ) -> Option<()> {
        let partition = said.partition;
        let now_ns = cx.now.mono_ns;
        let streams = &mut self.streams;
        streams
            .copies
            .get(&partition)
            .filter(|copy| copy.accepts(said))?;
        let pass = streams.passes.get_mut(&partition)?;
        let request = pass
            .requested
            .pop_front_if(|request| request.id == reply.id)?;
        self.ops.remove(request.id);
        let mut page = Page::decode(
            reply,
            partition,
            cx.rings.partition_count(),
            &pass.span.from,
        )?;
        page.end = page.end.min(pass.span.to.clone());
        pass.span.from = page.end.clone();
        pass.continues = reply.continues && page.end < pass.span.to;
        if !pass.continues {
            for request in pass.requested.drain(..) {
                self.ops.remove(request.id);
            }
        }
        // A page that continues is full, even if its records are short or were skipped.
        let mut share = request.share;
        if !reply.continues {
            share.window = share.window.min(page.plain_bytes);
        }
        share.memory = share.window.max(page.plain_bytes);
        let window = streams.windows.entry(pass.source).or_default();
        let distance_ns = cx.distance_ns(pass.source);
        window.deliver(request.sent, share.window, now_ns, distance_ns);
        window.limit_to_rate(cx.config.copies.bytes_per_s, distance_ns);
        let lengths = page.records.iter().map(StoredRecord::plain_len);
        window.note_longest_record(lengths.max().unwrap_or(0));
        streams
            .progress
            .note_page(partition, reply, page.plain_bytes, now_ns);
        streams.checked_pages += u64::from(pass.span.skips_settled);
        self.stats.streamed += page.records.len() as u64;
        self.stats.streamed_bytes += page.plain_bytes as u64;
        pass.arrived.push_back(Arrived {
            page,
            share,
            at_ns: now_ns,
        });
        Some(())
    }

    /// Hands pages to the store, as far as the pace allows.
    pub(super) fn merge_pages(&mut self, cx: &mut Context<'_>) {
        while let Some(partition) = self.streams.next_to_merge(cx.config)
            && self.pacing.may_go_on(cx.now)
        {
            if self.merge_page(cx, partition).is_none() {
                self.fail_pass(cx, partition);
            }
        }
    }

    /// `None` if a record is malformed, or a round is from the future.
    fn merge_page(&mut self, cx: &mut Context<'_>, partition: PartitionId) -> Option<()> {
        let watermark = self.streams.copies.get(&partition)?.watermark.epoch;
        let pass = self.streams.passes.get_mut(&partition)?;
        let Arrived {
            mut page, share, ..
        } = pass.arrived.pop_front()?;
        self.pacing.note_bytes(cx.now, page.plain_bytes);
        let mut settled = Vec::new();
        if !pass.span.skips_settled {
            let floor = cx.view.floors.floor(Epoch(watermark.0.saturating_add(1)));
            let bytes_min = cx.config.copies.page_bytes / INGESTED_PARTS;
            settled = page.take_settled(watermark, floor, bytes_min);
        }
        let records = page
            .records
            .drain(..)
            .map(|record| record.into_record().ok());
        let records: Vec<_> = records.collect::<Option<_>>()?;
        let round = page.round.clone();
        let id = self
            .ops
            .insert(SyncOp::Stream(StreamOp::Merging { partition }));
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        pass.merging = Some(Merging {
            id,
            page,
            share,
            settled,
            unanswered: if round.is_some() { 1 } else { records.len() },
            since_ns: cx.now.mono_ns,
        });
        match round {
            Some(round) => return cx.merge_undecided(id, round, records).then_some(()),
            None if records.is_empty() => self.on_page_merged(cx, partition),
            None => self.merge(
                cx,
                id,
                records.into_iter().map(|record| (Purpose::Sync, record)),
            ),
        }
        Some(())
    }

    /// The store has merged one record of a page, or has refused it.
    pub(in crate::anti_entropy) fn on_stream_merged(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        status: Status,
    ) {
        let Some(&SyncOp::Stream(StreamOp::Merging { partition })) = self.ops.get(id) else {
            return;
        };
        let pass = self.streams.passes.get_mut(&partition);
        let Some(merging) = pass.and_then(|pass| pass.merging.as_mut()) else {
            return;
        };
        merging.unanswered -= 1;
        if status != Status::Ok {
            self.fail_pass(cx, partition);
        } else if merging.unanswered == 0 {
            self.on_page_merged(cx, partition);
            self.tick_streams(cx);
        }
    }

    fn on_page_merged(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let streams = &mut self.streams;
        let Some((pass, copy)) = streams
            .passes
            .get_mut(&partition)
            .zip(streams.copies.get_mut(&partition))
        else {
            return;
        };
        let Some(Merging {
            id,
            page,
            settled,
            since_ns,
            ..
        }) = pass.merging.take()
        else {
            return;
        };
        self.ops.remove(id);
        for rows in page.superseded.chunks(ROWS_JOINED_MAX) {
            cx.order(LedgerOrder::Rows(rows.to_vec()));
        }
        let is_last = page.end == pass.span.to;
        copy.advance(
            pass.source,
            page.end.clone(),
            page.round.map(|round| round.ballot),
        );
        let milestone = copy.milestone();
        if !settled.is_empty() {
            streams.runs.add(
                copy.watermark,
                settled,
                page.plain_bytes,
                milestone.clone(),
                cx.now.mono_ns,
            );
        }
        if page.end == Position::End && is_whole(cx, copy) {
            self.finish_stream(cx, partition);
        } else if copy.pages_since_checkpoint >= cx.config.copies.checkpoint_pages {
            copy.pages_since_checkpoint = 0;
            self.reach(cx, partition, milestone);
        }
        if is_last {
            self.end_pass(partition);
        }
        self.note_merged_page(cx, since_ns);
    }

    /// Gives up the pages of a pass. After a rest, the copy continues behind its last merged page.
    pub(super) fn fail_pass(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let streams = &mut self.streams;
        if let Some((pass, copy)) = streams
            .passes
            .get(&partition)
            .zip(streams.copies.get_mut(&partition))
        {
            streams.windows.entry(pass.source).or_default().on_failure();
            copy.has_failed = true;
        }
        self.end_pass(partition);
        self.rest_stream(cx, partition);
    }

    pub(super) fn end_pass(&mut self, partition: PartitionId) {
        if let Some(pass) = self.streams.passes.remove(&partition) {
            let requests = pass.requested.iter().map(|page| page.id);
            for id in requests.chain(pass.merging.map(|page| page.id)) {
                self.ops.remove(id);
            }
        }
    }
}

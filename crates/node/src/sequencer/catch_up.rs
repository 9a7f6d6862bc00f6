//! How a replica that has missed batches catches up in order.
//!
//! It **defers** the sequencer's new batches in memory, and reads the missed ones page by page from
//! the [backlog](super::backlog) of the nearest replica that has them. Then it accepts the deferred
//! ones. So its store is a state that the database once had, at every moment.
//!
//! **Invariants**
//!
//! 1. A deferred batch counts in no quorum, and is later accepted by the ordinary rules.
//! 2. Only batches that another replica has merged are learned.
//! 3. The replica skips the missed batches, and gets a gap, only if it cannot get them. It gives
//!    up sooner if a batch [waits for it](super::lagging).
//! 4. It skips them only when a new batch arrives, which shows that the sequencer is alive. A
//!    replica that has lost all others may be the last one, so it stays consistent.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_protocol::sequence::{Acceptor, Batch};
use mds_types::database::prefix;
use mds_types::{NodeId, TopologyVersion, Version};

use super::mailbox::Scope;
use crate::store_io::SequenceStep;
use crate::wire::{SequenceReply, SequenceRequest, Status, Step};

/// The size of a page. It doubles while pages arrive within `PAGE_NS` beyond the round trip, and
/// halves otherwise, so that a page does not fill a thin link for long.
const PAGE_BYTES_MIN: usize = 128 * 1024;
pub(super) const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
const PAGE_NS: u64 = 200_000_000;

/// A replica that has not answered after this long is passed over.
const ANSWER_NS_MAX: u64 = 20_000_000_000;

/// The pause after all replicas were asked in vain, or after the store has refused a page.
const RETRY_NS: u64 = 200_000_000;

/// If the reachable replicas lack the next batch, the others are awaited for this long.
const UNREACHABLE_NS_MAX: u64 = 10_000_000_000;

/// A replica that a batch waits for gives up after it has asked all others so often in vain, or has
/// got the same page so often.
const FRUITLESS_PASSES_MAX: u32 = 5;
const NEEDED_PAGES_MAX: u8 = 3;

/// The replica gives up after so many pages in a row of which it could store nothing.
const REFUSED_PAGES_MAX: u8 = 5;

/// The memory of a deferred batch, and of each of its records, besides their bytes.
const BATCH_BYTES: usize = 512;
const RECORD_BYTES: usize = size_of::<mds_types::Record>();

/// A batch that the sequencer has sent, with the version of the rings.
struct Deferred(TopologyVersion, Arc<Batch>);

impl Deferred {
    fn memory(&self) -> usize {
        BATCH_BYTES + self.1.bytes().len() + RECORD_BYTES * self.1.writes().len()
    }
}

/// A request for a page.
struct Asked {
    node: NodeId,
    id: u64,
    at_ns: u64,
}

/// The search for the next page.
#[derive(Default)]
struct Search {
    /// The acceptor's position when it began.
    position: (Version, u64),
    /// The replicas that were asked since the last pause, and those that had no page.
    tried: Vec<NodeId>,
    without_page: Vec<NodeId>,
    /// One of them has merged the next batch, and does not have it any more.
    is_dropped: bool,
    /// Since when every pass over the replicas has found that.
    dropped_ns: Option<u64>,
    /// The passes over all replicas that have brought no page.
    fruitless_passes: u32,
    /// The pages that have arrived without moving the position.
    refused_pages: u8,
    not_before_ns: u64,
    /// The search ends with the next batch from one of these nodes.
    gives_way_to: Vec<NodeId>,
}

#[derive(Default)]
pub(super) struct CatchUp {
    /// By ballot and number.
    deferred: BTreeMap<(Version, u64), Deferred>,
    memory: usize,
    asked: Option<Asked>,
    page_bytes: usize,
    search: Search,
    /// The deferred batches are accepted although they leave a gap.
    skips: bool,
}

impl CatchUp {
    pub(super) fn is_active(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Whether no reachable replica supplies the next batch, or this one cannot store it.
    pub(super) fn is_stuck(&self) -> bool {
        self.search.fruitless_passes >= FRUITLESS_PASSES_MAX
            || self.search.refused_pages >= NEEDED_PAGES_MAX
    }

    /// The memory that [`CatchUp::drop_oldest`] can free.
    pub(super) fn memory(&self) -> usize {
        let newest = self.deferred.values().next_back();
        self.memory - newest.map_or(0, Deferred::memory)
    }

    /// The time from the acceptor's last batch to the sequencer's.
    pub(super) fn lag_ms(&self, acceptor: &Acceptor) -> u64 {
        let Some(Deferred(_, newest)) = self.deferred.values().next_back() else {
            return 0;
        };
        let header = newest.header();
        let own = acceptor.last().header().top.max(header.legacy_stamp);
        let own = Some(own)
            .filter(|top| top.0 > 0)
            .unwrap_or(header.id.origin.hlc);
        header.top.physical_us().saturating_sub(own.physical_us()) / 1_000
    }

    /// Keeps a batch of the sequencer until the missed ones are merged.
    pub(super) fn defer(&mut self, ballot: Version, ring: TopologyVersion, batch: Arc<Batch>) {
        let position = (ballot, batch.id().number);
        let deferred = Deferred(ring, batch);
        self.memory += deferred.memory();
        if let Some(copy) = self.deferred.insert(position, deferred) {
            self.memory -= copy.memory();
        }
        self.skips |= self.search.gives_way_to.contains(&ballot.node);
    }

    /// Forgets the oldest deferred batch. It will come in a page.
    pub(super) fn drop_oldest(&mut self) {
        if let Some((_, oldest)) = self.deferred.pop_first() {
            self.memory -= oldest.memory();
        }
    }

    /// The steps for the store that come next. If batches are missing, it asks for them instead.
    /// Call it while the store has no batch of this database.
    pub(super) fn advance(
        &mut self,
        cx: &mut Scope<'_>,
        acceptor: &Acceptor,
        seen: Version,
    ) -> Vec<SequenceStep> {
        while let Some((position, Deferred(ring, _))) = self.deferred.first_key_value()
            && (*position <= acceptor.position()
                || position.0 < seen
                || *ring < cx.rings.rings().accepted_from)
        {
            self.drop_oldest();
        }
        let Some(Deferred(_, first)) = self.deferred.values().next() else {
            *self = CatchUp::default();
            return Vec::new();
        };
        if cx.would_skip_batches(acceptor, first) && !self.skips {
            self.ask(cx, acceptor);
            return Vec::new();
        }
        self.take_deferred()
    }

    /// Takes up to a page of consecutive deferred batches.
    fn take_deferred(&mut self) -> Vec<SequenceStep> {
        let mut steps: Vec<SequenceStep> = Vec::new();
        let mut bytes = 0;
        while let Some((&(ballot, _), Deferred(ring, batch))) = self.deferred.first_key_value() {
            let before = steps.last().and_then(SequenceStep::batch);
            let follows = before.is_none_or(|before| before.id() == batch.header().previous);
            if !follows || bytes >= PAGE_BYTES_MAX {
                break;
            }
            bytes += batch.bytes().len();
            steps.push(if self.skips {
                SequenceStep::Accept(ballot, *ring, batch.clone())
            } else {
                SequenceStep::AcceptInOrder(ballot, *ring, batch.clone())
            });
            self.drop_oldest();
        }
        self.search = Search::default();
        self.asked = None;
        self.skips &= self.is_active();
        steps
    }

    /// Asks the nearest replica that has not been asked for the next page, if that is due.
    fn ask(&mut self, cx: &mut Scope<'_>, acceptor: &Acceptor) {
        let now_ns = cx.now.mono_ns;
        if self.search.position != acceptor.position() {
            self.search = Search {
                position: acceptor.position(),
                ..Search::default()
            };
        }
        self.asked
            .take_if(|asked| now_ns >= asked.at_ns + ANSWER_NS_MAX || !cx.is_usable(asked.node));
        if self.asked.is_some() || now_ns < self.search.not_before_ns {
            return;
        }
        let mut sources = cx.acceptors(prefix(cx.database)).nodes().to_vec();
        if self.search.refused_pages >= REFUSED_PAGES_MAX {
            self.search.gives_way_to = sources;
            return;
        }
        sources.retain(|node| *node != cx.view.me && !cx.rings.rings().excluded.contains(node));
        sources.sort_by_key(|node| cx.distance_ns(*node));
        let request = self.request(cx, acceptor);
        for &node in &sources {
            if self.search.tried.contains(&node) {
                continue;
            }
            self.search.tried.push(node);
            if cx.is_usable(node) && cx.ask_replica(node, &request) {
                self.asked = Some(Asked {
                    node,
                    id: request.id,
                    at_ns: now_ns,
                });
                return;
            }
        }
        self.end_pass(cx, &sources);
    }

    fn request(&self, cx: &mut Scope<'_>, acceptor: &Acceptor) -> SequenceRequest {
        let mut payload = Vec::new();
        acceptor.applied().put(&mut payload);
        acceptor.last().id().put(&mut payload);
        SequenceRequest {
            id: cx.new_id(),
            topology: cx.rings.version().0,
            database: cx.database.into(),
            step: Step::Batches as i32,
            ballot: Some(acceptor.promise().into()),
            payload: payload.into(),
            bytes_max: self.page_bytes.max(PAGE_BYTES_MIN) as u64,
            ..SequenceRequest::default()
        }
    }

    /// None of these replicas has sent a page.
    fn end_pass(&mut self, cx: &Scope<'_>, sources: &[NodeId]) {
        let now_ns = cx.now.mono_ns;
        let search = &mut self.search;
        let mut answered = std::mem::take(&mut search.without_page);
        search.fruitless_passes = search.fruitless_passes.saturating_add(1);
        search.tried.clear();
        search.gives_way_to.clear();
        search.not_before_ns = now_ns + RETRY_NS;
        if !std::mem::take(&mut search.is_dropped) && !sources.is_empty() {
            search.dropped_ns = None;
            return;
        }
        let have_all_answered = sources.iter().all(|node| answered.contains(node));
        let dropped_ns = *search.dropped_ns.get_or_insert(now_ns);
        if have_all_answered || now_ns >= dropped_ns + UNREACHABLE_NS_MAX {
            answered.push(cx.view.me);
            search.gives_way_to = answered;
        }
    }

    /// Whether a reply answers its request for a page.
    pub(super) fn awaits(&self, from: NodeId, reply: &SequenceReply) -> bool {
        (self.asked.as_ref()).is_some_and(|asked| asked.node == from && asked.id == reply.id)
    }

    /// Notes the answer to that request. The caller hands its batches to the store.
    pub(super) fn on_reply(&mut self, cx: &Scope<'_>, reply: &SequenceReply) {
        let Some(asked) = self.asked.take() else {
            return;
        };
        let search = &mut self.search;
        if reply.status != Status::Ok as i32 {
            return;
        }
        if reply.records.is_empty() {
            search.without_page.push(asked.node);
            search.is_dropped |= reply.merged > search.position.1;
            return;
        }
        search.fruitless_passes = 0;
        // Both hold only if the page does not move the position.
        search.refused_pages += 1;
        search.not_before_ns = cx.now.mono_ns + RETRY_NS;
        search.tried.clear();
        let is_quick = cx.now.mono_ns < asked.at_ns + cx.distance_ns(asked.node) + PAGE_NS;
        let bytes = self.page_bytes.max(PAGE_BYTES_MIN);
        self.page_bytes = PAGE_BYTES_MAX.min(if is_quick { 2 * bytes } else { bytes / 2 });
    }

    pub(super) fn on_peer_lost(&mut self, peer: NodeId) {
        self.asked.take_if(|asked| asked.node == peer);
    }
}

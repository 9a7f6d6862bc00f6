//! Reading several partitions of a snapshot for a backup, whole or only their changes.
//!
//! Each member gets one request for all its partitions, and answers as many as fit a page. If it
//! has not listed a key that another member has, a second round asks it for that key.
//!
//! **Invariants**
//!
//! 1. Each key of a page was read from all members of its partition.
//! 2. A member without a position lists only its unsettled epochs. Those that were settled since
//!    the earlier snapshot are listed by a member with a position that has settled them too, or by
//!    most members. Otherwise the changes are unknown.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_dynamo::api::check_key;
use mds_dynamo::coordinator::merge::PageMerge;
use mds_dynamo::net::exchange::ReplicaPage;
use mds_protocol::quorum::{AbsenceRule, Answer, Needs};
use mds_types::changes::{Change, ChangePage, Frontier, PARTITIONS_MAX, absent, is_absent};
use mds_types::{Body, Epoch, NodeId, Record, planted};

use super::read::{self, unreachable};
use super::{ChangeQuery, Context, Event, Progress, SnapshotOutcome, pages_of, request};
use crate::api::{Now, RequestError};
use crate::store_io::Flushes;
use crate::wire::{PartReply, PartRequest, SnapshotRequest, SnapshotStep, Status};

pub(super) struct ChangeReading {
    /// They are cut off behind the last one that all of its members have answered.
    parts: Vec<Part>,
    /// The members that have not answered this round, with the indexes of their parts.
    awaited: BTreeMap<NodeId, Vec<usize>>,
    rounds: u8,
}

/// One partition.
struct Part {
    query: ChangeQuery,
    /// One for each member, in the order of the token.
    pages: Vec<(usize, ReplicaPage)>,
    /// For each member, the keys that a pending batch writes, in order.
    pending: Vec<Vec<Bytes>>,
    frontier: Frontier,
    /// A member does not know its changes.
    is_unknown: bool,
}

impl ChangeReading {
    pub(super) fn new(queries: &[ChangeQuery]) -> Result<ChangeReading, RequestError> {
        let fits = |it: &ChangeQuery| {
            it.token.snapshot == queries[0].token.snapshot && it.keys.is_sorted()
        };
        if !(1..=PARTITIONS_MAX).contains(&queries.len()) || !queries.iter().all(fits) {
            let why =
                format!("expected 1 to {PARTITIONS_MAX} partitions of one cut, with sorted keys");
            return Err(RequestError::BadRequest(why));
        }
        queries
            .iter()
            .flat_map(|it| &it.keys)
            .try_for_each(check_key)?;
        Ok(ChangeReading {
            parts: queries.iter().map(Part::new).collect(),
            awaited: BTreeMap::new(),
            rounds: 0,
        })
    }

    pub(super) fn on_event(
        &mut self,
        cx: &mut Context<'_>,
        now: Now,
        id: u64,
        event: Event,
    ) -> Progress {
        match event {
            Event::Time => read::keep(cx, now, self.parts[0].query.token.snapshot),
            Event::Lost(node) => return self.awaited.remove(&node).map(|_| Err(unreachable(node))),
            Event::Reply(node, reply) => {
                let asked = self.awaited.remove(&node)?;
                if reply.status == Status::NotReplica as i32 {
                    return Some(Ok(SnapshotOutcome::Gone(node)));
                }
                if !cx
                    .core
                    .config
                    .memory
                    .admits_from_reserve(reply.record_bytes())
                {
                    return Some(Err(RequestError::OutOfMemory));
                }
                if reply.parts.is_empty() || self.take(node, &asked, reply.parts).is_none() {
                    return Some(Err(unreachable(node)));
                }
            }
        }
        while self.awaited.is_empty() {
            if self.rounds == 2 {
                let pages = self.parts.drain(..).map(Part::finish);
                return Some(Ok(SnapshotOutcome::Changes(pages.collect())));
            }
            self.rounds += 1;
            if let ended @ Some(_) = self.ask(cx, id) {
                return ended;
            }
        }
        None
    }

    fn ask(&mut self, cx: &mut Context<'_>, id: u64) -> Progress {
        let mut requests: BTreeMap<NodeId, Vec<PartRequest>> = BTreeMap::new();
        for (index, part) in self.parts.iter().enumerate() {
            let asked = match self.rounds {
                1 => part.first_requests(),
                _ => part.requests_for_unlisted_keys(),
            };
            for (node, request) in asked {
                requests.entry(node).or_default().push(request);
                self.awaited.entry(node).or_default().push(index);
            }
        }
        let read = SnapshotRequest {
            pages: pages_of(cx.core, self.parts.iter().map(|it| &it.query.token)),
            ..request(self.parts[0].query.token.snapshot, SnapshotStep::Read)
        };
        let mut requests = requests.into_iter();
        requests.find_map(|(node, parts)| {
            read::send(
                cx,
                node,
                SnapshotRequest {
                    id,
                    parts,
                    ..read.clone()
                },
            )
        })
    }

    /// `None` if a reply is malformed.
    fn take(&mut self, node: NodeId, asked: &[usize], replies: Vec<PartReply>) -> Option<()> {
        if let Some(unanswered) = asked.get(replies.len()) {
            self.parts.truncate(*unanswered);
        }
        for (&index, reply) in asked.iter().zip(replies) {
            if reply.end.is_some() || reply.is_unknown {
                self.parts.truncate(index + 1);
            }
            if let Some(part) = self.parts.get_mut(index) {
                part.take(node, reply)?;
            }
        }
        Some(())
    }

    pub(super) fn give_up(&self) -> Progress {
        Some(Err(unreachable(
            self.awaited.keys().next().copied().unwrap_or_default(),
        )))
    }
}

impl Part {
    fn new(query: &ChangeQuery) -> Part {
        let members = query.token.members.len();
        let empty = |member| (member, read::page(Vec::new(), None, 0));
        Part {
            query: query.clone(),
            pages: (0..members).map(empty).collect(),
            pending: vec![Vec::new(); members],
            frontier: Frontier::default(),
            is_unknown: false,
        }
    }

    fn request(&self, member: usize, keys: Vec<Bytes>) -> (NodeId, PartRequest) {
        let member = self.query.token.members[member];
        let request = PartRequest {
            partition: self.query.token.partition.0.into(),
            pending: member.pending.base_bits().into(),
            other_pending: member.pending.others(),
            keys,
            ..PartRequest::default()
        };
        (member.node, request)
    }

    fn first_requests(&self) -> Vec<(NodeId, PartRequest)> {
        let request = |member| {
            let (node, mut request) = self.request(member, Vec::new());
            request.after.clone_from(&self.query.after);
            if let Some(since) = &self.query.since {
                request.keys.clone_from(&self.query.keys);
                request.settled = Some(since.settled.0);
                request.lists_earlier_keys = since.read_before_move.contains(&node);
                request
                    .position
                    .extend(since.positions.get(&node).into_iter().flatten());
            }
            (node, request)
        };
        (0..self.pages.len()).map(request).collect()
    }

    fn requests_for_unlisted_keys(&self) -> Vec<(NodeId, PartRequest)> {
        if self.query.since.is_none() || self.is_unknown || planted!(DeltaReadsListersOnly) {
            return Vec::new();
        }
        let mut unlisted = vec![Vec::new(); self.pages.len()];
        let mut merge = PageMerge::of(&self.pages, self.rule());
        while let Some(key) = merge.next_key() {
            for (keys, held) in unlisted.iter_mut().zip(merge.held()) {
                keys.extend(held.is_none().then(|| key.clone()));
            }
        }
        let unlisted = unlisted
            .into_iter()
            .enumerate()
            .filter(|(_, keys)| !keys.is_empty());
        unlisted
            .map(|(member, keys)| self.request(member, keys))
            .collect()
    }

    fn take(&mut self, node: NodeId, reply: PartReply) -> Option<()> {
        let member = self
            .query
            .token
            .members
            .iter()
            .position(|it| it.node == node)?;
        let (_, page) = &mut self.pages[member];
        page.records.extend(read::records_of(reply.records)?);
        page.records.sort_by(|a, b| a.key.cmp(&b.key));
        planted!(DeltaOfOneMember => if member > 0
            && self.query.since.is_some()
            && !self.frontier.positions.contains_key(&node)
        {
            page.records.clear();
        });
        page.end = page.end.take().into_iter().chain(reply.end).min();
        page.settled = Epoch(reply.settled);
        self.pending[member].extend(reply.pending_keys);
        self.pending[member].sort();
        self.frontier.settled = self.frontier.settled.max(page.settled);
        self.frontier
            .positions
            .insert(node, reply.position.try_into().ok()?);
        self.is_unknown |= reply.is_unknown;
        Some(())
    }

    /// All members have answered, so a majority of them decides which records are obsolete.
    fn rule(&self) -> AbsenceRule {
        let members = self.pages.len() as u8;
        let needs = Needs::single(members, members);
        AbsenceRule { needs, now_ms: 0 }
    }

    /// Whether an epoch was settled since the earlier snapshot, and its keys may be in no list.
    ///
    /// A member settles an epoch after it has seen the same set on all replicas, and all pins are
    /// of one later instant. So the members with positions list that set even if they have not
    /// settled it yet. One alone is not relied on, because its disk may have lost writes since.
    fn has_unlisted_epoch(&self) -> bool {
        let Some(since) = &self.query.since else {
            return false;
        };
        let members = self.query.token.members.iter().zip(&self.pages);
        let watermarks = members
            .filter(|(member, _)| since.positions.contains_key(&member.node))
            .map(|(_, (_, page))| page.settled);
        let are_most = 2 * watermarks.clone().count() > self.pages.len();
        !are_most && self.frontier.settled > watermarks.fold(since.settled, Epoch::max)
    }

    /// `None` if the changes are not known.
    fn finish(self) -> Option<ChangePage> {
        if self.is_unknown || self.has_unlisted_epoch() {
            return None;
        }
        let flushes = Flushes::from_wire(self.query.token.flushes.clone());
        let (mut merge, mut changes) = (PageMerge::of(&self.pages, self.rule()), Vec::new());
        while let Some(key) = merge.next_key() {
            let mut change = self.change_of(key, merge.held());
            if flushes.hide(&change.record) {
                (change.record.body, change.record.expires_at_ms) = (Body::Tombstone, None);
            }
            changes.push(change);
        }
        Some(ChangePage {
            changes,
            next: merge.end,
            frontier: self.frontier,
        })
    }

    fn change_of(&self, key: &Bytes, held: &[Option<&Record>]) -> Change {
        let held = held.iter().map(|it| it.filter(|record| !is_absent(record)));
        let answers = self
            .pages
            .iter()
            .zip(held.clone())
            .map(|((replica, page), record)| Answer {
                replica: *replica,
                record,
                settled: page.settled,
            });
        let first = held.clone().next().flatten();
        // Nearly always, all members have the same record.
        let is_agreed = held.clone().skip(1).all(|it| it == first);
        let newest = match is_agreed {
            true => first,
            false => self.rule().newest(answers).ok().flatten(),
        };
        let has_stored = |(held, pending): &(Option<&Record>, &Vec<Bytes>)| {
            planted!(PendingKeyClosed => if self.pending.iter().any(|it| it.contains(key)) {
                return true;
            });
            let is_pending = pending.binary_search(key).is_ok() && !planted!(PendingCountsAsStored);
            // Members collect a settled tombstone at different times.
            let is_collected = newest.is_none() && held.and_then(Record::value).is_none();
            !is_pending && (is_agreed || is_collected || *held == newest)
        };
        Change {
            copies: held.zip(&self.pending).filter(has_stored).count() as u8,
            record: newest.cloned().unwrap_or_else(|| absent(key.clone())),
        }
    }
}

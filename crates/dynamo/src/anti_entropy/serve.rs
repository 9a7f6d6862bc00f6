//! Answering other replicas' questions of anti-entropy: from the wire to the store's reader, and
//! back.
//!
//! Any member is answered as long as this node serves as a replica; comparing needs the same
//! rings on both sides besides, because a group is a group under one version only.

use mds_storage::IndexRow;
use mds_storage::store::{RangeOf, ScrubStep, StoredRecord};
use mds_types::{Epoch, Hlc, NodeId, PartitionId, Version};

use super::stream::Turn;
use super::{AntiEntropy, Context};
use crate::net::exchange::encode;
use crate::net::links::LinkId;
use crate::store_io::ReplyTo;
use crate::sync_io::{
    BulkPage, Compared, RangeAnswer, RangeAsk, RangeQuery, RootOf, StreamQuery, SyncAnswer,
    SyncQuery, VersionsPage, VersionsQuery,
};
use crate::wire::{
    EpochRow, FetchReply, HashesReply, Message, Range, RangeReply, RootReply, Roots, RootsReply,
    Row, RowsReply, Status, Stream, StreamReply, Undecided, Verdict, Versions, VersionsReply,
    hash_bytes, hash_of,
};

impl AntiEntropy {
    /// Takes a member's question. False: it is none of anti-entropy.
    pub(crate) fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        link: LinkId,
        message: &Message,
    ) -> bool {
        let (id, query) = match message {
            Message::Roots(roots) if roots.topology != cx.rings.version().0 => {
                self.stats.note_received(message);
                self.reply(cx, link, &other_topology(roots));
                return true;
            }
            Message::Roots(roots) => {
                self.note_asked_by(cx, link, roots);
                (
                    roots.id,
                    compare_query(roots, self.filling.values().copied().collect()),
                )
            }
            Message::Hashes(hashes) => {
                let query = SyncQuery::Hashes {
                    partition: partition(hashes.partition),
                    epoch: Epoch(hashes.epoch),
                    level: hashes.level,
                    nodes: hashes.nodes.clone(),
                };
                (hashes.id, Some(query))
            }
            Message::Rows(rows) => {
                let buckets = rows
                    .buckets
                    .iter()
                    .map(|bucket| u16::try_from(*bucket).ok());
                let buckets: Option<Vec<u16>> = buckets.collect();
                let buckets = buckets.filter(|buckets| buckets.is_sorted());
                let query = buckets.map(|buckets| SyncQuery::Rows {
                    partition: partition(rows.partition),
                    epoch: Epoch(rows.epoch),
                    buckets,
                    after: rows.after.clone(),
                });
                (rows.id, query)
            }
            Message::Fetch(fetch) => {
                let keys = fetch.keys.clone();
                let query = match fetch.neighbours_of {
                    Some(epoch) => SyncQuery::RecordsWithNeighbours(keys, Epoch(epoch)),
                    None => SyncQuery::Records(keys),
                };
                (fetch.id, Some(query))
            }
            // A group is a group under one version of the rings.
            Message::Range(range) if range.topology != cx.rings.version().0 => {
                self.stats.note_received(message);
                let answer = SyncAnswer::Range(RangeAnswer::OtherPast);
                self.answer(cx, link, range.id, Status::StaleTopology, answer);
                return true;
            }
            Message::Range(range) => (range.id, range_query(range)),
            Message::RepairReports(theirs) => {
                self.stats.note_received(message);
                let from = cx.peer(link).filter(|_| cx.is_replica);
                if let Some(own) = from.and_then(|from| self.on_repair_reports(cx, from, theirs)) {
                    self.reply(cx, link, &Message::RepairReports(own));
                }
                return true;
            }
            Message::Versions(versions) => (versions.id, versions_query(versions)),
            Message::Stream(stream) => {
                self.stats.note_received(message);
                self.serve_page(cx, link, stream);
                return true;
            }
            _ => return false,
        };
        self.stats.note_received(message);
        match query {
            Some(query) if cx.is_replica => cx.ask_for(ReplyTo::Link(link), id, query),
            query => {
                let status = match query {
                    Some(_) => Status::NotServing,
                    None => Status::Malformed,
                };
                self.answer(cx, link, id, status, refusal_of(message));
            }
        }
        true
    }

    fn serve_page(&mut self, cx: &mut Context<'_>, link: LinkId, request: &Stream) {
        let id = request.id;
        let query = Box::new(stream_query(request));
        let turn = if !cx.is_replica {
            Turn::Refused
        } else if request.follows {
            self.cursors.follow(link, id, query)
        } else {
            self.cursors.seek(link, id, query)
        };
        match turn {
            Turn::Now(query) => cx.ask_for(ReplyTo::Link(link), id, SyncQuery::Stream(query)),
            Turn::Later => {}
            Turn::Refused => {
                self.answer(cx, link, id, Status::NotServing, SyncAnswer::Stream(None))
            }
        }
    }

    fn note_asked_by(&mut self, cx: &mut Context<'_>, link: LinkId, roots: &Roots) {
        if let Some(member) = cx.peer(link) {
            let items = roots.items.iter();
            let partitions: Vec<_> = items.map(|item| partition(item.partition)).collect();
            self.note_asked(cx, member, &partitions);
        }
    }

    /// Answers a member's question.
    pub(super) fn answer(
        &mut self,
        cx: &mut Context<'_>,
        link: LinkId,
        id: u64,
        status: Status,
        answer: SyncAnswer,
    ) {
        if let Some(message) = to_wire(id, status, answer) {
            self.reply(cx, link, &message);
        }
    }

    fn reply(&mut self, cx: &mut Context<'_>, link: LinkId, message: &Message) {
        self.stats.note_sent(message);
        cx.reply(link, message);
    }

    /// A member's answer to a question of anti-entropy. False: it is none.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: &Message,
    ) -> bool {
        match message {
            Message::RootsReply(reply) => {
                let is_ok = reply.status == Status::Ok as i32;
                match is_ok {
                    true => self.on_roots_reply(cx, reply.id, &reply.answers),
                    false => self.on_compare_failed(cx, reply.id),
                }
            }
            Message::HashesReply(reply) => self.on_hashes_reply(cx, reply.id, reply),
            Message::RowsReply(reply) => self.on_rows_reply(cx, reply.id, reply.clone()),
            Message::FetchReply(reply) => self.on_fetch_reply(cx, reply),
            Message::RepairReports(theirs) => drop(self.on_repair_reports(cx, from, theirs)),
            Message::VersionsReply(reply) => self.on_versions_reply(cx, reply),
            Message::RangeReply(reply) => self.on_range_reply(cx, reply.id, from, reply),
            Message::StreamReply(reply) => self.on_stream_reply(cx, reply.id, from, reply),
            _ => return false,
        }
        self.stats.note_received(message);
        true
    }
}

/// A partition that does not exist has no tree and no records: the answer says so.
fn partition(number: u32) -> PartitionId {
    PartitionId(u16::try_from(number).unwrap_or(u16::MAX))
}

pub(super) fn version(hlc: u64, node: u64) -> Version {
    Version {
        hlc: Hlc(hlc),
        node: NodeId(node),
    }
}

fn stream_query(stream: &Stream) -> StreamQuery {
    let taken = stream
        .taken
        .iter()
        .map(|round| version(round.hlc, round.node));
    StreamQuery {
        partition: partition(stream.partition),
        after: stream.after.clone(),
        is_probe: stream.is_probe,
        begun_at: Epoch(stream.begun_at),
        newer_than: Epoch(stream.newer_than),
        fence: Epoch(stream.fence),
        taken: stream.takes_undecided.then(|| taken.collect()),
        bulk: (stream.page_bytes > 0).then_some(BulkPage {
            bytes: stream.page_bytes as usize,
            reserved_bytes: stream.reserved_bytes as usize,
        }),
        wants_size: stream.wants_size,
    }
}

fn compare_query(roots: &Roots, filling: Vec<PartitionId>) -> Option<SyncQuery> {
    let items = roots.items.iter().map(|item| {
        Some(RootOf {
            partition: partition(item.partition),
            epoch: Epoch(item.epoch),
            root: hash_of(&item.root)?,
        })
    });
    let items: Option<Vec<RootOf>> = items.collect();
    items.map(|roots| SyncQuery::Compare { roots, filling })
}

fn range_query(range: &Range) -> Option<SyncQuery> {
    let ask = match &range.root {
        Some(root) => RangeAsk::Root(hash_of(root)?),
        None => {
            let buckets = range
                .buckets
                .iter()
                .map(|bucket| u16::try_from(*bucket).ok());
            RangeAsk::Rows(buckets.collect::<Option<_>>()?)
        }
    };
    let of = RangeOf {
        settled: Epoch(range.settled),
        chain: hash_of(&range.chain)?,
        left_out_ms: range.left_out_ms,
        after: range.after.clone(),
        up_to: range.up_to.clone(),
    };
    Some(SyncQuery::Range(Box::new(RangeQuery {
        partition: partition(range.partition),
        of,
        ask,
    })))
}

fn versions_query(versions: &Versions) -> Option<SyncQuery> {
    Some(SyncQuery::Versions(Box::new(VersionsQuery {
        partition: partition(versions.partition),
        after: versions.after.clone(),
        up_to: versions.up_to.clone(),
        root: Some(hash_of(&versions.root)?),
        wants_size: false,
    })))
}

fn other_topology(roots: &Roots) -> Message {
    let answer = RootReply {
        verdict: Verdict::OtherTopology as i32,
        ..RootReply::default()
    };
    Message::RootsReply(RootsReply {
        id: roots.id,
        status: Status::Ok as i32,
        answers: vec![answer; roots.items.len()],
    })
}

/// An empty answer of the kind that a question asks for, to carry a refusal.
fn refusal_of(question: &Message) -> SyncAnswer {
    match question {
        Message::Roots(_) => SyncAnswer::Compared(Vec::new()),
        Message::Hashes(_) => SyncAnswer::Hashes(None),
        Message::Rows(_) => SyncAnswer::Rows {
            rows: Vec::new(),
            more: false,
        },
        Message::Versions(_) => SyncAnswer::Versions(None),
        Message::Range(_) => SyncAnswer::Range(RangeAnswer::OtherPast),
        _ => SyncAnswer::Records {
            records: Vec::new(),
            taken: 0,
        },
    }
}

/// An empty answer to a question whose reading failed.
pub(super) fn failed_answer(query: &SyncQuery) -> SyncAnswer {
    match query {
        SyncQuery::Roots(_) => SyncAnswer::Roots(Vec::new()),
        SyncQuery::Compare { .. } => SyncAnswer::Compared(Vec::new()),
        SyncQuery::Tree(..) => SyncAnswer::Tree(None),
        SyncQuery::Hashes { .. } => SyncAnswer::Hashes(None),
        SyncQuery::Rows { .. } => SyncAnswer::Rows {
            rows: Vec::new(),
            more: false,
        },
        SyncQuery::Records(_) | SyncQuery::RecordsWithNeighbours(..) => SyncAnswer::Records {
            records: Vec::new(),
            taken: 0,
        },
        SyncQuery::Stream(_) => SyncAnswer::Stream(None),
        // Only this node asks itself.
        SyncQuery::Scrub(scrub) => {
            SyncAnswer::Scrub(Box::new(((**scrub).clone(), ScrubStep::default())))
        }
        SyncQuery::Range(_) => SyncAnswer::Range(RangeAnswer::OtherPast),
        SyncQuery::Versions(_) => SyncAnswer::Versions(None),
        SyncQuery::MissingRows(_, rows) => SyncAnswer::MissingRows {
            missing: Vec::new(),
            unchecked: rows.clone(),
            has_read_many: false,
        },
        SyncQuery::Missing(rows) => SyncAnswer::Missing(rows.clone()),
    }
}

/// An answer in the words of the wire. None for answers that are only for this node itself.
fn to_wire(id: u64, status: Status, answer: SyncAnswer) -> Option<Message> {
    Some(match answer {
        SyncAnswer::Compared(compared) => Message::RootsReply(RootsReply {
            id,
            status: status as i32,
            answers: compared.into_iter().map(root_reply).collect(),
        }),
        SyncAnswer::Hashes(hashes) => {
            // Settled meanwhile, or never there: the asker compares anew.
            let status = match hashes {
                None if status == Status::Ok => Status::Settled,
                _ => status,
            };
            let hashes = hashes.unwrap_or_default();
            let bytes: Vec<u8> = hashes.iter().flat_map(|hash| hash.to_le_bytes()).collect();
            Message::HashesReply(HashesReply {
                id,
                status: status as i32,
                hashes: bytes.into(),
            })
        }
        SyncAnswer::Rows { rows, more } => Message::RowsReply(RowsReply {
            id,
            status: status as i32,
            rows: rows.into_iter().map(row_to_wire).collect(),
            more,
        }),
        SyncAnswer::Records { records, taken } => Message::FetchReply(FetchReply {
            id,
            status: status as i32,
            records: records.iter().map(encode).collect(),
            taken: taken as u32,
        }),
        SyncAnswer::Stream(page) => {
            let status = match page {
                None if status == Status::Ok => Status::NotReplica,
                _ => status,
            };
            let page = page.unwrap_or_default();
            Message::StreamReply(StreamReply {
                id,
                status: status as i32,
                records: page
                    .records
                    .into_iter()
                    .map(StoredRecord::into_bytes)
                    .collect(),
                more: page.more,
                settled: page.settled.0,
                chain: hash_bytes(page.chain),
                superseded: page.superseded.into_iter().map(epoch_row).collect(),
                undecided: page.undecided.map(|round| Undecided {
                    hlc: round.ballot.hlc.0,
                    node: round.ballot.node.0,
                    epoch: round.epoch.0,
                    keys: round.keys,
                }),
                up_to: page.up_to,
                continues: page.continues,
                read_bytes: page.read_bytes,
                bytes_left: page.bytes_left,
            })
        }
        SyncAnswer::Range(answer) => Message::RangeReply(range_reply(id, status, answer)),
        SyncAnswer::Versions(page) => Message::VersionsReply(versions_reply(id, status, page)),
        SyncAnswer::Roots(_)
        | SyncAnswer::Tree(_)
        | SyncAnswer::Scrub(_)
        | SyncAnswer::MissingRows { .. }
        | SyncAnswer::Missing(_) => return None,
    })
}

fn epoch_row((epoch, row): (Epoch, IndexRow)) -> EpochRow {
    EpochRow {
        epoch: epoch.0,
        row: Some(row_to_wire(row)),
    }
}

fn row_to_wire(row: IndexRow) -> Row {
    Row {
        hlc: row.version.hlc.0,
        node: row.version.node.0,
        digest: hash_bytes(row.digest.0),
        kind: row.kind as u32,
        bucket: u32::from(row.bucket),
        key: row.key,
    }
}

fn versions_reply(id: u64, status: Status, page: Option<VersionsPage>) -> VersionsReply {
    let status = match page {
        None if status == Status::Ok => Status::NotReplica,
        _ => status,
    };
    let page = page.unwrap_or_default();
    let versions = page.versions.into_iter();
    VersionsReply {
        id,
        status: status as i32,
        is_equal: page.is_equal,
        rows: versions.map(|it| epoch_row((it.epoch, it.row))).collect(),
        more: page.more,
        settled: page.settled.0,
    }
}

fn range_reply(id: u64, status: Status, answer: RangeAnswer) -> RangeReply {
    let mut reply = RangeReply {
        id,
        status: status as i32,
        ..RangeReply::default()
    };
    let verdict = match answer {
        RangeAnswer::OtherPast => Verdict::NotHere,
        RangeAnswer::Equal { .. } => Verdict::Equal,
        RangeAnswer::Differs(hashes) => {
            let bytes: Vec<u8> = hashes.iter().flat_map(|hash| hash.to_le_bytes()).collect();
            reply.hashes = bytes.into();
            Verdict::Differs
        }
        RangeAnswer::Rows(rows, next) => {
            reply.rows = rows.into_iter().map(row_to_wire).collect();
            reply.next = next;
            Verdict::Differs
        }
    };
    reply.verdict = verdict as i32;
    reply
}

fn root_reply(compared: Compared) -> RootReply {
    let (verdict, epoch, chain) = match compared {
        Compared::Equal => (Verdict::Equal, Epoch(0), 0),
        Compared::Differs => (Verdict::Differs, Epoch(0), 0),
        Compared::NotClosed(closed) => (Verdict::NotClosed, closed, 0),
        Compared::Ahead(settled, chain) => (Verdict::Ahead, settled, chain),
        Compared::NotHere => (Verdict::NotHere, Epoch(0), 0),
    };
    RootReply {
        verdict: verdict as i32,
        epoch: epoch.0,
        chain: hash_bytes(chain),
    }
}

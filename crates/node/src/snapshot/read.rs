//! Reading a page of a snapshot from all members of its partition.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use mds_dynamo::net::exchange::ReplicaPage;
use mds_types::{Epoch, NodeId, Record};

use super::merge::{Assembly, Question};
use super::{Context, Event, NS_PER_MS, PIN_IDLE_MS_MAX, Progress, pages_of, request};
use crate::api::{Now, RequestError};
use crate::snapshot::{SnapshotOutcome, Token};
use crate::wire::{SnapshotReply, SnapshotRequest, SnapshotStep, Status};

/// The members of the snapshot's other partitions hear this often that it is still being read.
const KEEP_EVERY_MS: u64 = PIN_IDLE_MS_MAX / 12;

pub(super) struct Reading {
    token: Token,
    assembly: Assembly,
    awaited: BTreeSet<NodeId>,
    pages: Vec<ReplicaPage>,
}

impl Reading {
    pub(super) fn new(token: &Token, question: Question) -> Reading {
        Reading {
            assembly: Assembly::new(question, token),
            token: token.clone(),
            awaited: BTreeSet::new(),
            pages: Vec::new(),
        }
    }

    pub(super) fn on_event(
        &mut self,
        cx: &mut Context<'_>,
        now: Now,
        id: u64,
        event: Event,
    ) -> Progress {
        match event {
            Event::Time => keep(cx, now, self.token.snapshot),
            Event::Lost(node) => return Some(Err(unreachable(self.awaited.take(&node)?))),
            Event::Reply(node, reply) => {
                self.awaited.take(&node)?;
                if reply.status == Status::NotReplica as i32 {
                    return Some(Ok(SnapshotOutcome::Gone(node)));
                }
                if !cx
                    .core
                    .config
                    .memory
                    .admits_from_reserve(reply.records.len())
                {
                    return Some(Err(RequestError::OutOfMemory));
                }
                let Some(page) = page_of(reply) else {
                    return Some(Err(unreachable(node)));
                };
                self.pages.push(page);
                self.awaited.is_empty().then_some(())?;
                self.assembly.take(std::mem::take(&mut self.pages));
            }
        }
        match self.assembly.question() {
            Some(question) => self.ask(cx, id, &question),
            None => {
                let (records, next) = self.assembly.finish();
                Some(Ok(SnapshotOutcome::Page { records, next }))
            }
        }
    }

    fn ask(&mut self, cx: &mut Context<'_>, id: u64, question: &Question) -> Progress {
        for member in &self.token.members {
            let mut request = SnapshotRequest {
                id,
                partitions: vec![self.token.partition.0.into()],
                pending: member.pending.base_bits().into(),
                other_pending: member.pending.others(),
                pages: pages_of(cx.core, [&self.token]),
                ..request(self.token.snapshot, SnapshotStep::Read)
            };
            match question {
                Question::After(after) => request.after.clone_from(after),
                Question::Keys(keys) => request.keys.clone_from(keys),
            }
            if let ended @ Some(_) = send(cx, member.node, request) {
                return ended;
            }
            self.awaited.insert(member.node);
        }
        None
    }

    pub(super) fn give_up(&self) -> Progress {
        let needed = self.token.members.len() as u8;
        Some(Err(RequestError::TimedOut {
            needed,
            got: self.pages.len() as u8,
            of: needed,
        }))
    }
}

/// Tells all nodes, now and then, that a snapshot is still being read.
pub(super) fn keep(cx: &mut Context<'_>, now: Now, snapshot: u64) {
    let (kept, at_ns) = cx.snapshots.kept;
    if kept != snapshot || now.mono_ns >= at_ns + KEEP_EVERY_MS * NS_PER_MS {
        cx.snapshots.kept = (snapshot, now.mono_ns);
        cx.snapshots
            .tell_all(cx.core, request(snapshot, SnapshotStep::Keep));
    }
}

/// Sends a read to a member, or ends the operation.
pub(super) fn send(cx: &mut Context<'_>, node: NodeId, request: SnapshotRequest) -> Progress {
    if !cx.core.view.members.contains_key(&node) {
        return Some(Ok(SnapshotOutcome::Gone(node)));
    }
    (!cx.snapshots.ask(cx.core, node, request)).then(|| Err(unreachable(node)))
}

pub(super) fn unreachable(node: NodeId) -> RequestError {
    RequestError::NotReady(format!(
        "node {node} holds a part of the cut and cannot serve it now"
    ))
}

fn page_of(reply: SnapshotReply) -> Option<ReplicaPage> {
    (reply.status == Status::Ok as i32).then_some(())?;
    Some(page(records_of(reply.records)?, reply.end, reply.settled))
}

pub(super) fn records_of(mut bytes: Bytes) -> Option<Vec<Record>> {
    let mut records = Vec::<Record>::new();
    while !bytes.is_empty() {
        let length = bytes.try_get_u32_le().ok()? as usize;
        let encoded = (length <= bytes.len()).then(|| bytes.split_to(length))?;
        records.push(Record::decode(encoded).ok()?);
    }
    records
        .is_sorted_by(|a, b| a.key < b.key)
        .then_some(records)
}

pub(super) fn page(records: Vec<Record>, end: Option<Bytes>, settled: u64) -> ReplicaPage {
    ReplicaPage {
        flushes: Default::default(),
        records,
        end,
        settled: Epoch(settled),
    }
}

//! Consistent snapshots of partitions, taken while the cluster serves.
//!
//! A quorum of each partition's replicas, its *members*, pin their stores. Each then *holds*: it
//! stores nothing more until the coordinator has heard from all and releases it. So there was one
//! instant at which every member's store was equal to its pin, and no clock is needed to know that.
//! The pages of the pins are merged like the answers to a read.
//!
//! - [`take`]: the coordinator's three round trips; [`plan`]: its decisions;
//! - [`read`]: the coordinator of a page; [`merge`]: its decisions;
//! - [`changes`]: the coordinator of a backup's read, whole or since an earlier snapshot;
//! - [`replica`]: holds and pins.
//!
//! **Invariants**
//!
//! 1. A token exists only if every member has confirmed that its hold lasted until the release.
//! 2. The members meet every quorum that can have acknowledged a write, a Paxos round or a batch.
//!    Each has the whole partition.
//! 3. The snapshot of a database includes the batch that a takeover at its members would choose,
//!    and every committed batch that is still pending. It includes no other pending batch.
//! 4. A page comes from the pins of all members of one snapshot. Tombstones, and values that have
//!    expired or were flushed, are dropped only after the merge.
//! 5. A hold delays writes and refuses none. It ends within [`HOLD_MS_MAX`] and the round trip to
//!    the farthest member, even if a node fails.
//! 6. A node has at most [`PINS_MAX`] pins. One that is not read is dropped after
//!    [`PIN_IDLE_MS_MAX`], and all are dropped when memory or disk space gets short.

mod api;
mod changes;
mod merge;
mod plan;
mod read;
mod replica;
mod take;

use std::collections::VecDeque;

use mds_dynamo::Core;
use mds_dynamo::net::links::LinkId;
use mds_dynamo::slab::Slab;
use mds_types::{NodeId, TopologyVersion};

use crate::api::{Now, Outcome, RequestError, Tag};
use crate::layers::Layers;
use crate::store_io::ReplyTo;
use crate::wire::{Message, SnapshotReply, SnapshotRequest, SnapshotStep};

pub use self::api::*;
use self::merge::Question;

/// The longest hold among near nodes.
const HOLD_MS_MAX: u32 = 250;

/// The longest hold that a replica grants. Only the coordinator knows how far the members are.
const DISTANT_HOLD_MS_MAX: u32 = 1_500;

/// A read from distant members asks each for so many pages at once.
const DISTANT_PAGES: u32 = 8;

/// The pins of one node. Each can keep the memtables of its instant in memory. A continuous backup
/// takes up to two, and so does the link of a Redis replica.
const PINS_MAX: usize = 6;

/// How long a pin is kept while no page of its snapshot is read.
const PIN_IDLE_MS_MAX: u64 = 60_000;

/// The operations that a node coordinates at a time, and the reads of its pins.
const OPERATIONS_MAX: usize = 16;

const NS_PER_MS: u64 = 1_000_000;

/// This node's part in snapshots.
#[derive(Default)]
pub(crate) struct Snapshots {
    operations: Slab<Operation>,
    pub(crate) pins: replica::Pins,
    /// Messages from this node to itself.
    local: VecDeque<Message>,
    /// The attempts that this node has begun.
    attempts: u64,
    /// The snapshot that the other nodes were last told to keep, and when.
    kept: (u64, u64),
}

/// What the coordinator of a snapshot borrows for one event.
struct Context<'a> {
    core: &'a mut Core,
    snapshots: &'a mut Snapshots,
}

struct Operation {
    tag: Tag,
    deadline_ns: u64,
    work: Work,
}

enum Work {
    Take(take::Taking),
    Read(read::Reading),
    Changes(changes::ChangeReading),
}

/// What an operation is told.
enum Event {
    Reply(NodeId, SnapshotReply),
    /// The node cannot be asked any more.
    Lost(NodeId),
    /// The operation has begun, or its timer is due.
    Time,
}

/// `None` while an operation goes on.
type Progress = Option<Result<SnapshotOutcome, RequestError>>;

impl Operation {
    fn due_ns(&self) -> u64 {
        match &self.work {
            Work::Take(taking) => taking.due_ns.min(self.deadline_ns),
            Work::Read(_) | Work::Changes(_) => self.deadline_ns,
        }
    }
}

impl Snapshots {
    pub(crate) fn has_work(&self) -> bool {
        !self.local.is_empty()
    }

    pub(crate) fn next_deadline_ns(&self) -> Option<u64> {
        let operations = self.operations.values().map(Operation::due_ns);
        operations.chain(self.pins.hold_ends_ns()).min()
    }

    /// Whether no hold of this coordinator goes by an older version of the rings.
    pub(crate) fn has_drained(&self, version: TopologyVersion) -> bool {
        self.operations.values().all(|it| match &it.work {
            Work::Take(taking) => taking.ring().is_none_or(|ring| ring >= version),
            Work::Read(_) | Work::Changes(_) => true,
        })
    }
}

impl Snapshots {
    /// False if it could not be sent.
    fn ask(&mut self, core: &mut Core, node: NodeId, request: SnapshotRequest) -> bool {
        let message = Message::SnapshotRequest(request);
        if node != core.view.me {
            return core.links.send(node, &message).is_ok();
        }
        self.local.push_back(message);
        true
    }

    /// Sends a step without a reply to all nodes that can be reached.
    fn tell_all(&mut self, core: &mut Core, request: SnapshotRequest) {
        let message = Message::SnapshotRequest(request);
        core.links.tell_all(&message);
        self.local.push_back(message);
    }

    fn send_reply(&mut self, core: &mut Core, reply_to: ReplyTo, reply: SnapshotReply) {
        match reply_to {
            ReplyTo::Link(link) => core.links.reply(link, &Message::SnapshotReply(reply)),
            _ => self.local.push_back(Message::SnapshotReply(reply)),
        }
    }
}

fn request(snapshot: u64, step: SnapshotStep) -> SnapshotRequest {
    SnapshotRequest {
        snapshot,
        step: step as i32,
        ..SnapshotRequest::default()
    }
}

/// How many pages a read of these partitions asks for at once. Zero stands for one.
fn pages_of<'a>(core: &Core, tokens: impl IntoIterator<Item = &'a Token>) -> u32 {
    let mut members = tokens.into_iter().flat_map(|token| &token.members);
    match members.all(|member| core.distance(member.node).is_zero()) {
        true => 0,
        false => DISTANT_PAGES,
    }
}

impl Layers {
    /// # Errors
    /// The request is wrong, or this node cannot coordinate it now.
    pub(crate) fn begin_snapshot(
        &mut self,
        core: &mut Core,
        now: Now,
        op: &SnapshotOp,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        core.coordinating()?;
        let work = match op {
            SnapshotOp::Release(snapshot) => {
                self.snapshots
                    .tell_all(core, request(*snapshot, SnapshotStep::Drop));
                let released = Outcome::Snapshot(Box::new(SnapshotOutcome::Released));
                self.done.push((tag, Ok(released)));
                return Ok(());
            }
            _ if self.snapshots.operations.len() >= OPERATIONS_MAX => {
                return Err(RequestError::Overloaded("too many requests for cuts"));
            }
            SnapshotOp::Take {
                partitions,
                whatever_is_left,
                tracks_changes,
            } => {
                let count = core.rings.partition_count();
                Work::Take(take::Taking::new(
                    partitions,
                    *whatever_is_left,
                    *tracks_changes,
                    count,
                )?)
            }
            SnapshotOp::Changes(queries) => Work::Changes(changes::ChangeReading::new(queries)?),
            SnapshotOp::Page { token, after } => {
                Work::Read(read::Reading::new(token, Question::After(after.clone())))
            }
            SnapshotOp::Get { token, keys } => {
                Work::Read(read::Reading::new(token, Question::of(keys)?))
            }
        };
        let operation = Operation {
            tag,
            deadline_ns,
            work,
        };
        let id = self.snapshots.operations.insert(operation);
        self.on_snapshot_event(core, now, id, Event::Time);
        Ok(())
    }

    fn on_snapshot_event(&mut self, core: &mut Core, now: Now, id: u64, event: Event) {
        // The operation needs the rest of the core, but no other operation.
        let mut operations = std::mem::take(&mut self.snapshots.operations);
        if let Some(operation) = operations.get_mut(id) {
            let is_late = now.mono_ns >= operation.deadline_ns;
            let cx = &mut Context {
                core,
                snapshots: &mut self.snapshots,
            };
            let progress = match &mut operation.work {
                Work::Take(taking) if is_late => taking.give_up(cx),
                Work::Take(taking) => taking.on_event(cx, now, id, event),
                Work::Read(reading) if is_late => reading.give_up(),
                Work::Read(reading) => reading.on_event(cx, now, id, event),
                Work::Changes(reading) if is_late => reading.give_up(),
                Work::Changes(reading) => reading.on_event(cx, now, id, event),
            };
            if let Some(result) = progress {
                let result = result.map(|outcome| Outcome::Snapshot(Box::new(outcome)));
                self.done.push((operation.tag, result));
                operations.remove(id);
            }
        }
        self.snapshots.operations = operations;
    }

    /// Takes a message about a snapshot from a link, or else from this node.
    pub(crate) fn on_snapshot_message(
        &mut self,
        core: &mut Core,
        now: Now,
        link: Option<LinkId>,
        message: Message,
    ) {
        let from = match link {
            Some(link) => core.links.peer(link).map(|(peer, _)| peer),
            None => Some(core.view.me),
        };
        match (message, from) {
            (Message::SnapshotRequest(request), _) => {
                self.snapshots
                    .serve(core, now, link.map_or(ReplyTo::Me, ReplyTo::Link), request);
            }
            (Message::SnapshotReply(reply), Some(from)) => {
                self.on_snapshot_event(core, now, reply.id, Event::Reply(from, reply));
            }
            _ => {}
        }
    }

    /// Delivers one message from this node to itself.
    pub(crate) fn step_snapshots(&mut self, core: &mut Core, now: Now) {
        if let Some(message) = self.snapshots.local.pop_front() {
            self.on_snapshot_message(core, now, None, message);
        }
    }

    pub(crate) fn on_snapshot_timer(&mut self, core: &mut Core, now: Now) {
        self.snapshots.expire_pins(core, now);
        for id in self.snapshots.operations.ids() {
            let operation = self.snapshots.operations.get(id);
            if operation.is_some_and(|it| it.due_ns() <= now.mono_ns) {
                self.on_snapshot_event(core, now, id, Event::Time);
            }
        }
    }

    pub(crate) fn on_snapshot_peer_lost(&mut self, core: &mut Core, now: Now, peer: NodeId) {
        for id in self.snapshots.operations.ids() {
            self.on_snapshot_event(core, now, id, Event::Lost(peer));
        }
    }

    /// Ends all operations, holds and pins.
    pub(crate) fn abandon_snapshots(&mut self, core: &mut Core, error: &RequestError) {
        for id in self.snapshots.operations.ids() {
            let operation = self.snapshots.operations.remove(id);
            self.done
                .extend(operation.map(|it| (it.tag, Err(error.clone()))));
        }
        self.snapshots.drop_pins(core, |_| true);
    }
}

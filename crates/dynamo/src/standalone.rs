//! The store with nothing above it: a [`Core`] with the default [`Hooks`].
//!
//! [`Standalone`] is to the store what the `Node` of `mds-node` is to the whole database. It passes
//! each input to the parts of the core, in the right order. It has quorum reads and writes, read
//! repair and hints, and does no I/O. `examples/three_cores.rs` has a shell for it.
//!
//! It has no Paxos. So a write that loses a race for its key may end as
//! [`Undecided`](RequestError::Undecided), where a full node would decide it in a round.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::{ClusterView, MemberStage, MemberState, MemberView};
use mds_storage::pace::Unpaced;
use mds_storage::store::{Previous, Purpose, StoreError, StoreReader};
use mds_types::{
    ClusterConfig, ClusterId, Epoch, FeatureLevel, Hlc, IncarnationId, MemberInfo, NodeId, Record,
    Ring, Rings, Topology, TopologyMember, TopologyVersion,
};

use crate::api::{MachineTime, Now, Outcome, RequestError, RequestOptions, Tag};
use crate::coordinator::OpKind;
use crate::coordinator::write::{PlainWrite, Write, WriteClient, Writer};
use crate::net::links::LinkId;
use crate::store_io::{
    self, CachePage, CacheQuery, CacheWatch, GarbageAnswer, GarbageQuery, Inspector, StoreBatch,
    StoreDone,
};
use crate::wire::{Message, WireError};
use crate::{Core, CoreConfig, Hooks};

/// Writes that wait for the clock, at most. Further ones are refused as overloaded.
const UNSTAMPED_MAX: usize = 4 * 1024;

const CLOCK_NOT_READY: RequestError = RequestError::Overloaded(
    "the clock cannot issue a version yet: the peers or the disk have not answered",
);

/// The state that the hooks of a store alone need.
#[derive(Default)]
pub struct DefaultHooks {
    /// The answers that the shell has not taken yet.
    answers: Vec<(Tag, Result<Outcome, RequestError>)>,
    /// Writes that wait until the clock can issue their version.
    unstamped: Vec<Write>,
}

impl Hooks for DefaultHooks {
    fn answer(&mut self, tag: Tag, result: Result<Outcome, RequestError>) {
        self.answers.push((tag, result));
    }

    fn await_clock(&mut self, _: &mut Core, _: Now, write: Write) -> Result<(), RequestError> {
        if self.unstamped.len() >= UNSTAMPED_MAX {
            return Err(CLOCK_NOT_READY);
        }
        self.unstamped.push(write);
        Ok(())
    }

    fn on_peer_reply(&mut self, core: &mut Core, now: Now, _: LinkId, _: NodeId, message: Message) {
        // A pong has the peer's clock, and the comparison of clocks may now allow a version.
        if matches!(message, Message::Pong(_)) {
            self.retry_unstamped(core, now);
        }
    }

    fn abandon(&mut self, core: &mut Core, now: Now, error: &RequestError) {
        for write in std::mem::take(&mut self.unstamped) {
            core.answer_writer(self, now, write.writer, Err(error.clone()));
        }
    }
}

impl DefaultHooks {
    /// Begins a write. A refusal is answered like any other result.
    fn begin_write(&mut self, core: &mut Core, now: Now, write: Write) {
        let writer = write.writer;
        let admitted = self.admit(core, now);
        if let Err(error) = admitted.and_then(|()| core.begin_write(self, now, write)) {
            core.answer_writer(self, now, writer, Err(error));
        }
    }

    /// Refuses a request if too many are in flight.
    fn admit(&mut self, core: &mut Core, now: Now) -> Result<(), RequestError> {
        // A slow replica must not fill the table with writes whose clients have their answers.
        while (core.operations() > core.config.pending_max / 2
            || core.pending_bytes > core.config.pending_bytes_max / 2)
            && core.end_oldest_answered_write(self, now)
        {}
        if core.operations() >= core.config.pending_max {
            return Err(RequestError::Overloaded("too many requests in flight"));
        }
        Ok(())
    }

    /// Begins the waiting writes again, unless the clock's upper bound is still being synced.
    fn retry_unstamped(&mut self, core: &mut Core, now: Now) {
        if core.time.is_syncing_mark() {
            return;
        }
        for write in std::mem::take(&mut self.unstamped) {
            self.begin_write(core, now, write);
        }
    }

    /// Refuses the waiting writes whose deadline has passed. Nothing was sent for them.
    fn expire_unstamped(&mut self, core: &mut Core, now: Now) {
        let is_late = |write: &mut Write| write.deadline_ns <= now.mono_ns;
        let late: Vec<Write> = self.unstamped.extract_if(.., is_late).collect();
        for write in late {
            core.answer_writer(self, now, write.writer, Err(CLOCK_NOT_READY));
        }
    }
}

/// A node that is only a Dynamo store. A shell calls its inputs as they come, and then
/// [`Standalone::end_turn`].
pub struct Standalone {
    /// The shell uses it directly for what needs no hooks, such as [`Core::on_store_open`],
    /// [`Core::on_link_open`] and [`Core::link_output`].
    pub core: Core,
    hooks: DefaultHooks,
}

impl Standalone {
    /// A node whose clock continues after `mark`, its last durable upper bound. It serves once its
    /// store is open.
    pub fn new(config: CoreConfig, view: Arc<ClusterView>, mark: Hlc) -> Standalone {
        Standalone {
            core: Core::new(config, view, mark),
            hooks: DefaultHooks::default(),
        }
    }

    /// Writes a key with the cluster's W. `None` deletes it.
    pub fn write(&mut self, now: MachineTime, key: Bytes, value: Option<Bytes>, tag: Tag) {
        let now = self.core.now(now);
        let client = WriteClient {
            tag,
            kind: value.as_ref().map_or(OpKind::Delete, |_| OpKind::Put),
            started_ns: now.mono_ns,
            request_id: None,
        };
        let write = Write {
            key,
            content: PlainWrite {
                value,
                expires_at_ms: None,
            },
            options: RequestOptions::default(),
            writer: Writer::Client(client),
            deadline_ns: now.mono_ns + self.core.config.timeout_ns(None),
            is_routed: false,
        };
        self.hooks.begin_write(&mut self.core, now, write);
    }

    /// Reads a key with the cluster's R.
    pub fn read(&mut self, now: MachineTime, key: Bytes, tag: Tag) {
        let Standalone { core, hooks } = self;
        let now = core.now(now);
        let options = RequestOptions::default();
        let deadline_ns = now.mono_ns + core.config.timeout_ns(None);
        let begun = hooks
            .admit(core, now)
            .and_then(|()| core.begin_read(hooks, now, key, &options, tag, deadline_ns));
        if let Err(error) = begun {
            core.stats.count(OpKind::Get, 0, Some(&error));
            hooks.answer(tag, Err(error));
        }
    }

    /// The results of the requests that have ended since the last call.
    pub fn take_answers(&mut self) -> Vec<(Tag, Result<Outcome, RequestError>)> {
        std::mem::take(&mut self.hooks.answers)
    }

    /// Takes all whole frames off the front of `input`.
    ///
    /// # Errors
    /// If the bytes are not messages. The connection has to be closed.
    pub fn on_link_bytes(
        &mut self,
        now: MachineTime,
        link: LinkId,
        input: &mut BytesMut,
    ) -> Result<(), WireError> {
        self.core.on_link_bytes(&mut self.hooks, now, link, input)
    }

    /// A connection has ended.
    pub fn on_link_closed(&mut self, now: MachineTime, link: LinkId) {
        self.core.on_link_closed(&mut self.hooks, now, link);
    }

    /// The store has carried out a batch.
    pub fn on_store_done(&mut self, now: MachineTime, mut done: StoreDone) {
        let Standalone { core, hooks } = self;
        let now = core.now(now);
        core.on_mark_done(now, &done);
        if done.mark.is_some() {
            hooks.retry_unstamped(core, now);
        }
        core.on_store_status(now, &mut done);
        core.on_merges_done(hooks, now, &mut done);
        core.on_hints_done(now, &mut done);
    }

    /// Handles the timers that are due. Call it at [`Core::next_deadline_ns`].
    pub fn on_timer(&mut self, now: MachineTime) {
        let Standalone { core, hooks } = self;
        let now = core.now(now);
        core.expire_operations(hooks, now);
        hooks.expire_unstamped(core, now);
        core.expire_anti_entropy(hooks, now);
        if core.begin_tick(hooks, now) {
            core.update_readiness(now);
            hooks.retry_unstamped(core, now);
            core.tick_hints(now);
            core.tick_anti_entropy(hooks, now);
        }
    }

    /// Ends a turn: serves the requests to this node's own replica, and answers reads from
    /// `reader`. Returns the work for the store, whose result goes to
    /// [`Standalone::on_store_done`]. The bytes for the peers are in [`Core::link_output`] then.
    pub fn end_turn(&mut self, machine: MachineTime, reader: &StoreReader) -> StoreBatch {
        let Standalone { core, hooks } = self;
        let now = core.now(machine);
        loop {
            while core.deliver_local(hooks, now) {}
            core.complete_batch(hooks, now);
            if core.store.reads.is_empty() {
                break;
            }
            for (ticket, query) in std::mem::take(&mut core.store.reads) {
                let answer = store_io::answer(reader, &query, &Unpaced, &OpaqueValues).ok();
                core.on_read_answer(hooks, now, ticket, &query, answer);
            }
        }
        core.send_conditional_reads(hooks, machine);
        for inquiry in std::mem::take(&mut core.inquiries) {
            core.describe(inquiry, Bytes::new());
        }
        core.write_links(|_, _| {});
        std::mem::take(&mut core.store.batch)
    }
}

/// The view of a cluster without Raft: these members, sorted by id, with the default N, R and W.
/// Its epoch never ends, so anti-entropy has no closed epoch to compare.
pub fn fixed_view(me: NodeId, members: &[NodeId]) -> Arc<ClusterView> {
    fixed_view_with(me, members, ClusterConfig::default())
}

/// As [`fixed_view`], with this configuration. Each member is in a zone of its own.
pub fn fixed_view_with(me: NodeId, members: &[NodeId], config: ClusterConfig) -> Arc<ClusterView> {
    let version = TopologyVersion(1);
    let on_ring = |&node: &NodeId| TopologyMember {
        node,
        region: String::new(),
        zone: format!("z{node}"),
        weight: 100,
        placed_as: None,
    };
    let topology = Arc::new(Topology {
        version,
        members: members.iter().map(on_ring).collect(),
    });
    let active = |node: NodeId| MemberView {
        incarnation: IncarnationId(node.0.into()),
        boot: 1,
        boot_nonce: 1,
        info: MemberInfo::default(),
        stage: MemberStage::Active,
    };
    Arc::new(ClusterView {
        standing: MemberState::Active,
        cluster: ClusterId(1),
        config: Some(config.clone()),
        level: FeatureLevel::KNOWN,
        epoch: Epoch(1),
        members: members.iter().map(|&node| (node, active(node))).collect(),
        topology: topology.clone(),
        rings: Arc::new(Rings {
            version,
            accepted_from: version,
            current: Ring { topology, config },
            settled: true,
            ..Rings::default()
        }),
        ..ClusterView::unborn(me, MemberInfo::default(), 1)
    })
}

/// The [`Inspector`] of a store whose values are only bytes. It finds no garbage in them, and
/// nothing to evict.
pub struct OpaqueValues;

impl Inspector for OpaqueValues {
    fn on_merge(
        &self,
        _: &mut StoreDone,
        _: CacheWatch,
        _: Purpose,
        _: Option<Previous>,
        _: &Record,
    ) {
    }

    fn garbage(&self, _: &StoreReader, query: &GarbageQuery) -> Result<GarbageAnswer, StoreError> {
        Ok(match query {
            GarbageQuery::Scan { .. } => GarbageAnswer::Scanned {
                candidates: Vec::new(),
                next: None,
                records: 0,
                bytes: 0,
                is_indexed: false,
            },
            GarbageQuery::Due { .. } => GarbageAnswer::Unindexed,
            GarbageQuery::Orphans { .. } => GarbageAnswer::Orphans(None),
        })
    }

    fn cache_page(&self, _: &StoreReader, _: &CacheQuery) -> Result<CachePage, StoreError> {
        Ok(CachePage::default())
    }
}

//! The layers above the store, and what they do when the store calls them.

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_commands::{FieldTimes, Reply};
use mds_dynamo::api::Outcome as StoreOutcome;
use mds_dynamo::coordinator::OpKind;
use mds_dynamo::coordinator::write::{Admitted, PlainWrite, Write};
use mds_dynamo::hooks::{EndedWrite, RejectedWrite, UndecidedRead};
use mds_dynamo::net::exchange::{ReplicaReply, ReplicaRequest};
use mds_dynamo::net::links::Links;
use mds_dynamo::rings::RingMap;
use mds_dynamo::{Core, Hooks};
use mds_exec::Program;
use mds_storage::store::Dead;
use mds_types::database::{client_key, database_of};
use mds_types::slot::partition_of_slot;
use mds_types::{NodeId, PartitionId, Record, TopologyVersion, Version, planted};

use crate::api::{Now, Outcome, RequestError, Tag};
use crate::codec::publish_of;
use crate::keyspace::{Keyspace, Source, WaitId};
use crate::loading::{Fence, is_loading};
use crate::paxos::{
    Attempt, Caller, Cause, Operation, Proposer, Sender, Submission, reply_to_peer,
};
use crate::sequencer::{Action, Command, Origin, Sequencers};
use crate::snapshot::Snapshots;
use crate::store_io::{ReadQuery, ReplyTo, Ticket};
use crate::wire::{BallotAction, Message};
use crate::{LayerConfig, LinkId};

/// The state of a node above its [`Core`].
pub(crate) struct Layers {
    pub config: LayerConfig,
    pub proposer: Proposer,
    pub sequencers: Sequencers,
    pub keyspace: Keyspace,
    pub snapshots: Snapshots,
    pub fence: Fence,
    /// Writes that wait until the clock can issue their version.
    pub unstamped: Vec<Write>,
    /// The answers of this turn.
    pub done: Vec<(Tag, Result<Outcome, RequestError>)>,
}

impl Layers {
    pub(crate) fn new(config: LayerConfig, core: &Core) -> Layers {
        let memory = &core.config.memory;
        Layers {
            proposer: Proposer::new(memory),
            sequencers: Sequencers::default(),
            keyspace: Keyspace::new(config.events, memory.budget()),
            snapshots: Snapshots::default(),
            fence: Fence::default().after(&core.view),
            unstamped: Vec::new(),
            done: Vec::new(),
            config,
        }
    }

    /// The operations in flight in the store and above it. They share one limit.
    pub(crate) fn operations(&self, core: &Core) -> usize {
        core.operations() + self.proposer.len() + self.sequencers.unanswered()
    }

    /// Counts how a request has ended, and answers its client.
    pub(crate) fn finish(
        &mut self,
        core: &mut Core,
        now: Now,
        started_ns: u64,
        kind: OpKind,
        tag: Tag,
        result: Result<Outcome, RequestError>,
    ) {
        let latency_ns = now.mono_ns.saturating_sub(started_ns);
        core.stats.count(kind, latency_ns, result.as_ref().err());
        self.done.push((tag, result));
    }

    /// Takes a message that may arrive on a link of either direction.
    fn on_message(&mut self, core: &mut Core, now: Now, link: LinkId, message: Message) {
        match message {
            Message::PublishClock(clock) => {
                let pubsub = &mut self.keyspace.pubsub;
                pubsub.on_takeovers(&mut core.links, clock.takeovers);
                pubsub.on_clock(&core.view, &mut core.links, &clock.positions)
            }
            Message::SnapshotRequest(_) | Message::SnapshotReply(_) => {
                self.on_snapshot_message(core, now, Some(link), message)
            }
            _ if message.database().is_some() => {
                self.on_sequencer_message(core, now, link, message)
            }
            _ => {}
        }
    }
}

impl Hooks for Layers {
    fn answer(&mut self, tag: Tag, result: Result<StoreOutcome, RequestError>) {
        self.done.push((tag, result.map(Outcome::from)));
    }

    fn answer_peer(
        &mut self,
        links: &mut Links,
        link: LinkId,
        id: u64,
        result: Result<StoreOutcome, RequestError>,
    ) {
        let result = result.map(|outcome| match outcome {
            StoreOutcome::Written { version, .. } => (Reply::Ok, version),
            _ => (Reply::Ok, Version::default()),
        });
        reply_to_peer(links, link, id, result);
    }

    fn intercept_write(
        &mut self,
        core: &mut Core,
        now: Now,
        write: &Write,
        admitted: &Admitted,
    ) -> bool {
        // A retry has to keep its version, and a large value should cross no further link.
        let is_movable = !write.is_routed
            && !write.may_be_retry()
            && write.content.bytes() < crate::LARGE_VALUE_BYTES
            && RingMap::can_forward(write.options.write_quorum);
        // The expiry was computed here, and the replica that stamps the write cannot check it.
        let mut has_right_clock =
            || core.time.may_stamp(&core.links) == Ok(true) || planted!(FrontOnMachineClock);
        admitted.is_strict
            && is_movable
            && has_right_clock()
            && self.with_proposer(core, now, |it, cx| {
                it.intercept_write(cx, &write.key, &admitted.replicas, || {
                    Submission::of_write(write)
                })
            })
    }

    fn await_clock(&mut self, core: &mut Core, now: Now, write: Write) -> Result<(), RequestError> {
        self.keep_unstamped(core, now, write)
    }

    fn on_write_conflict(&mut self, now: Now, key: &Bytes) {
        self.proposer.contention.note_race(now, key);
    }

    fn take_write(&mut self, core: &mut Core, now: Now, write: RejectedWrite) {
        let record = write.record;
        let submission = Submission {
            caller: write.writer.into(),
            sender: Sender::Client {
                node: None,
                writes_locally: write.is_local,
            },
            operation: Operation::Write(PlainWrite {
                value: record.value().cloned(),
                expires_at_ms: record.expires_at_ms,
            }),
            deadline_ns: write.deadline_ns,
            write_quorum: write.asked_w.unwrap_or(0),
            attempts: vec![Attempt::of_write(&record.key, write.attempt, write.ring)],
            keys: vec![record.key],
        };
        self.make_room(core, now);
        self.with_proposer(core, now, |it, cx| it.route(cx, submission));
    }

    fn on_write_end(
        &mut self,
        now: Now,
        write: EndedWrite<'_>,
        view: &ClusterView,
        links: &mut Links,
    ) {
        let Keyspace {
            changes,
            events,
            pubsub,
            ..
        } = &mut self.keyspace;
        changes.note(&write.record.key, write.tag);
        if write.is_first_success && events.enabled().is_any() {
            for event in events.of_write(write.record) {
                pubsub.publish((now.mono_ns, view), links, publish_of(event), None);
            }
        }
    }

    fn take_read(
        &mut self,
        core: &mut Core,
        now: Now,
        read: UndecidedRead,
    ) -> Option<Result<(), RequestError>> {
        let UndecidedRead {
            key,
            tag,
            started,
            deadline_ns,
        } = read;
        let database = database_of(&key)?;
        let is_patient = deadline_ns == started.mono_ns + core.config.timeout_ns(None);
        let request = (
            database,
            Origin::Reader { tag, started },
            Command::new(vec![key], Action::Get),
        );
        Some(self.sequence(core, now, request, (deadline_ns, is_patient)))
    }

    fn finish_round(&mut self, core: &mut Core, now: Now, key: Bytes) {
        self.with_proposer(core, now, |proposer, cx| {
            proposer.repair(cx, key, Cause::StuckRead)
        });
    }

    fn has_expiring_parts(&self, record: &Record) -> bool {
        FieldTimes::of(&record.body).is_some()
    }

    fn may_be_renewed(&self, core: &Core, now: Now, record: &Record) -> bool {
        let mut command_ms = u64::from(core.config.default_timeout_ms());
        let mut field_ms = None;
        if database_of(&record.key).is_some() {
            command_ms += self.sequencers.scripts.time_max.as_millis() as u64;
            // Elsewhere, a hash whose fields expire all the time would need a round for each read.
            field_ms = FieldTimes::of(&record.body).map(|times| times.first_ms);
        }
        let is_recent =
            |at_ms| (now.wall_ms().checked_sub(at_ms)).is_some_and(|it| it < command_ms);
        let mut times = record.expires_at_ms.into_iter().chain(field_ms);
        times.any(is_recent) && !is_loading(&core.view, &record.key)
    }

    fn await_commands(&mut self, core: &mut Core, now: Now, id: u64, key: Bytes, deadline_ns: u64) {
        let look = Operation::Run(Program::builtin(["TYPE".into(), client_key(&key)]));
        let round = Submission::new(Caller::Read(id), vec![key], look, deadline_ns);
        self.with_proposer(core, now, |it, cx| it.route(cx, round));
    }

    fn on_expired(&mut self, key: &Bytes) -> bool {
        self.keyspace.events.note_expired(key)
    }

    fn on_uncollected(&mut self, expired: &Dead) {
        self.keyspace.gc.note_uncollected(expired);
    }

    fn admits_write(&mut self, key: &[u8]) -> bool {
        self.admits_unsequenced(key)
    }

    fn on_request(&mut self, core: &mut Core, now: Now, from: ReplyTo, request: &ReplicaRequest) {
        match request {
            ReplicaRequest::Put { record, .. } => {
                self.proposer.observe_write(&record.key);
                self.on_change(core, now, record, Source::Write);
            }
            ReplicaRequest::Get { key, .. } => self.keyspace.eviction.note_read(now, key),
            ReplicaRequest::Ballot {
                keys,
                ballot,
                action: BallotAction::Prepare { .. },
                ..
            } => {
                self.proposer
                    .observe_prepare((now, &core.links), keys, *ballot, core.view.me);
                keys.iter()
                    .for_each(|key| self.keyspace.eviction.note_read(now, key));
            }
            ReplicaRequest::Ballot { keys, ballot, .. } => {
                self.proposer.contention.note_end(now, keys, *ballot)
            }
            ReplicaRequest::Accept { keys, records } => {
                for (_, record) in records {
                    if from == ReplyTo::Me {
                        self.on_change(core, now, record, Source::OwnAccept);
                    } else {
                        self.proposer.observe_foreign_accept(record);
                        self.on_change(core, now, record, Source::ForeignAccept);
                    }
                }
                if let Some((_, first)) = records.first() {
                    let written = records.iter().map(|(_, it)| &it.key);
                    let (here, node) = ((now, &core.links), first.version.node);
                    self.proposer.observe_proposer(here, node, written.clone());
                    (self.proposer.contention).note_end(now, written, first.version);
                }
                if !keys.is_empty() {
                    self.proposer.cleanup.note_round(now, keys);
                }
            }
            ReplicaRequest::Page { .. } | ReplicaRequest::Count { .. } => {}
        }
    }

    fn on_refusal(&mut self, from: ReplyTo, request: &ReplicaRequest) {
        // The other replicas may store it, so the proposer's last result is not the newest.
        match request {
            ReplicaRequest::Put { record, .. } => self.proposer.observe_write(&record.key),
            ReplicaRequest::Accept { records, .. } if from != ReplyTo::Me => {
                records
                    .iter()
                    .for_each(|(_, it)| self.proposer.observe_write(&it.key));
            }
            _ => {}
        }
    }

    fn scan(&mut self, core: &mut Core, now: Now, ticket: Ticket, query: ReadQuery) {
        self.scan_committed(core, now, ticket, query);
    }

    fn has_forgotten_acceptor(&self, partition: PartitionId, count: u16) -> bool {
        let mut slots = self.sequencers.forgotten_slots();
        slots.any(|slot| partition_of_slot(slot, count) == partition)
    }

    fn on_reply(&mut self, core: &mut Core, now: Now, from: NodeId, id: u64, reply: ReplicaReply) {
        self.with_proposer(core, now, |it, cx| it.on_reply(cx, from, id, reply));
    }

    fn on_peer_request(&mut self, core: &mut Core, now: Now, link: LinkId, message: Message) {
        let keyspace = &mut self.keyspace;
        match message {
            Message::Forward(request) => {
                self.make_room(core, now);
                self.with_proposer(core, now, |it, cx| it.on_forward(cx, link, request));
            }
            Message::CancelWait(it) => {
                keyspace.blocked.remove(WaitId::Peer(link, it.id));
            }
            Message::Publish(message) => keyspace.pubsub.on_publish(message),
            Message::NumberedPublish(message) => {
                (keyspace.pubsub).on_numbered((now.mono_ns, &core.view), &mut core.links, message)
            }
            Message::Changes(changes) => {
                if let Some((from, _)) = core.links.peer(link) {
                    keyspace.changes.on_message(now, from, changes);
                }
            }
            Message::KeysRead(keys) => keyspace.eviction.on_keys_read(now, &keys),
            Message::Telling(setting) => keyspace.events.on_setting(setting),
            Message::News(news) => {
                let from = core.links.peer(link);
                (keyspace.pubsub.news).extend(from.map(|(from, _)| (from, news)));
            }
            message => self.on_message(core, now, link, message),
        }
    }

    fn on_peer_reply(
        &mut self,
        core: &mut Core,
        now: Now,
        link: LinkId,
        peer: NodeId,
        message: Message,
    ) {
        match message {
            Message::ForwardReply(reply) => {
                self.with_proposer(core, now, |it, cx| it.on_forward_reply(cx, peer, reply))
            }
            Message::Provisional(reply) => {
                self.with_proposer(core, now, |it, cx| it.on_provisional(cx, peer, reply))
            }
            Message::Affinity(affinity) => self.proposer.on_affinity(&affinity.key),
            Message::Pong(pong) => {
                self.keyspace.delayed.set_delay(peer, pong.reply_delay_us);
                // The comparison of clocks may now allow a version.
                self.retry_unstamped(core, now);
            }
            message => self.on_message(core, now, link, message),
        }
    }

    fn on_peer_lost(&mut self, core: &mut Core, now: Now, peer: NodeId) {
        self.with_proposer(core, now, |it, cx| it.on_peer_lost(cx, peer));
        self.on_sequencer_lost(core, now, peer);
        self.on_snapshot_peer_lost(core, now, peer);
        // This node may miss the peer's writes, so its blocked clients register again.
        self.unblock(core, now, |it| it.unblock_prefix(&[]));
    }

    fn has_drained(&self, version: TopologyVersion) -> bool {
        self.proposer.has_drained(version)
            && self.sequencers.has_drained(version)
            && self.snapshots.has_drained(version)
    }

    fn abandon(&mut self, core: &mut Core, now: Now, error: &RequestError) {
        self.with_proposer(core, now, |it, cx| it.abandon(cx, error));
        self.abandon_sequenced(core, now, error);
        self.abandon_snapshots(core, error);
    }
}

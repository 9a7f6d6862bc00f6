//! Taking a snapshot: prepare, hold, release.
//!
//! The replicas that are prepared first become the members, so a slow or dead one delays nothing.
//! An attempt in which any hold is not confirmed is thrown away. The next one has a new ID and a
//! longer hold, and avoids the replicas that have failed.

use std::collections::{BTreeMap, BTreeSet};

use mds_protocol::sequence::Acceptor;
use mds_types::database::{DatabaseCount, DatabaseSet, slot_of_database};
use mds_types::slot::partition_of_slot;
use mds_types::{NodeId, PartitionId, RingUse, TopologyVersion, planted};
use xxhash_rust::xxh3::xxh3_64;

use super::plan::Choice;
use super::{Context, Core, Event, HOLD_MS_MAX, NS_PER_MS, PINS_MAX, Progress, plan, request};
use crate::api::{Now, RequestError};
use crate::snapshot::{Keyspaces, Member, Snapshot, SnapshotOutcome, Token};
use crate::store_io::Flushes;
use crate::wire::{SnapshotReply, SnapshotRequest, SnapshotStep, Status};

/// The longest hold of each attempt. This time and the next two are extended by the round trip to
/// the farthest replica that is asked.
const HOLDS_MS: [u32; 6] = [50, 100, HOLD_MS_MAX, HOLD_MS_MAX, HOLD_MS_MAX, HOLD_MS_MAX];

/// How long replicas have to prepare, and to confirm.
const PREPARE_MS_MAX: u64 = 2_000;
const RELEASE_MS_MAX: u64 = 1_000;

/// A snapshot that tracks changes waits this long for the replicas beyond a quorum.
const OTHERS_MS_MAX: u64 = 10;

/// After a failed attempt, the stores get this long to catch up.
const PAUSE_MS: u64 = 250;

/// The partitions that an error names.
const NAMED_MAX: usize = 16;

pub(super) struct Taking {
    partitions: Vec<PartitionId>,
    whatever_is_left: bool,
    tracks_changes: bool,
    failed_attempts: usize,
    /// Replicas that are chosen only if no others will do.
    avoided: BTreeSet<NodeId>,
    /// The ID of this attempt's snapshot.
    snapshot: u64,
    phase: Phase,
    /// The replicas that have not answered this phase.
    awaited: BTreeSet<NodeId>,
    pub(super) due_ns: u64,
}

enum Phase {
    Pause,
    Prepare {
        /// In the order of their answers, with the partitions that they hold.
        prepared: Vec<(NodeId, BTreeSet<u32>)>,
        /// A replica has no room for another pin.
        is_any_full: bool,
    },
    Hold(Held),
    Release(Held, u64),
}

struct Held {
    ring: TopologyVersion,
    /// One for each partition.
    choices: Vec<Choice>,
    loading: Keyspaces,
    loading_prefixes: Vec<Vec<u8>>,
    /// By member and database.
    acceptors: BTreeMap<(NodeId, u32), Acceptor>,
}

impl Held {
    fn members(&self) -> BTreeSet<NodeId> {
        let members = self.choices.iter().flat_map(|choice| &choice.members);
        members.copied().collect()
    }
}

impl Taking {
    pub(super) fn new(
        partitions: &[PartitionId],
        whatever_is_left: bool,
        tracks_changes: bool,
        count: u16,
    ) -> Result<Taking, RequestError> {
        let partitions: BTreeSet<PartitionId> = partitions.iter().copied().collect();
        if let Some(last) = partitions.last().filter(|last| last.0 >= count) {
            let why =
                format!("partition {last} does not exist: the cluster has {count} partitions");
            return Err(RequestError::BadRequest(why));
        }
        Ok(Taking {
            partitions: partitions.into_iter().collect(),
            whatever_is_left,
            tracks_changes,
            failed_attempts: 0,
            avoided: BTreeSet::new(),
            snapshot: 0,
            phase: Phase::Pause,
            awaited: BTreeSet::new(),
            due_ns: 0,
        })
    }

    /// The version of the rings by which the members were chosen, once they are.
    pub(super) fn ring(&self) -> Option<TopologyVersion> {
        match &self.phase {
            Phase::Hold(held) | Phase::Release(held, _) => Some(held.ring),
            Phase::Pause | Phase::Prepare { .. } => None,
        }
    }

    pub(super) fn on_event(
        &mut self,
        cx: &mut Context<'_>,
        now: Now,
        id: u64,
        event: Event,
    ) -> Progress {
        let step = match self.phase {
            Phase::Pause if matches!(event, Event::Time) => return self.prepare(cx, now, id),
            Phase::Pause => return None,
            Phase::Prepare { .. } => SnapshotStep::Prepare,
            Phase::Hold(_) => SnapshotStep::Hold,
            Phase::Release(..) => SnapshotStep::Release,
        };
        let failed = match event {
            Event::Time => std::mem::take(&mut self.awaited),
            Event::Lost(node) => BTreeSet::from([self.awaited.take(&node)?]),
            Event::Reply(_, reply)
                if (reply.snapshot, reply.step) != (self.snapshot, step as i32) =>
            {
                return None;
            }
            Event::Reply(node, reply) => {
                self.awaited.take(&node)?;
                let failed = self.take_reply(node, reply).is_none();
                failed.then_some(node).into_iter().collect()
            }
        };
        if !failed.is_empty() && step != SnapshotStep::Prepare {
            self.avoided.extend(failed);
            return self.try_again(cx, now);
        }
        self.advance(cx, now, id)
    }

    /// `None` if the replica has not done what it was asked.
    fn take_reply(&mut self, node: NodeId, reply: SnapshotReply) -> Option<()> {
        if let Phase::Prepare { is_any_full, .. } = &mut self.phase {
            *is_any_full |= reply.status == Status::Overloaded as i32;
        }
        (reply.status == Status::Ok as i32).then_some(())?;
        match &mut self.phase {
            Phase::Prepare { prepared, .. } => {
                self.avoided.extend(reply.is_last_resort.then_some(node));
                prepared.push((node, reply.partitions.into_iter().collect()));
            }
            Phase::Hold(held) => {
                for pinned in reply.acceptors {
                    let place = (node, pinned.database);
                    let acceptor = Acceptor::decode_with_batch(pinned.acceptor, pinned.last);
                    held.acceptors.insert(place, acceptor.ok()?);
                }
            }
            Phase::Pause | Phase::Release(..) => {}
        }
        Some(())
    }

    fn prepare(&mut self, cx: &mut Context<'_>, now: Now, id: u64) -> Progress {
        cx.snapshots.attempts += 1;
        let unique = [
            cx.core.view.me.0,
            cx.snapshots.attempts,
            now.wall_us,
            now.mono_ns,
        ];
        self.snapshot = xxh3_64(unique.map(u64::to_le_bytes).as_flattened());
        let mut asked: BTreeMap<NodeId, Vec<u32>> = BTreeMap::new();
        for partition in &self.partitions {
            for node in cx
                .core
                .rings
                .replicas(*partition, read_rings(cx.core))
                .nodes()
            {
                asked.entry(*node).or_default().push(partition.0.into());
            }
        }
        // A ring change does not wait for them, so they may lack what was acknowledged.
        asked.retain(|node, _| !cx.core.rings.rings().excluded.contains(node));
        self.phase = Phase::Prepare {
            prepared: Vec::new(),
            is_any_full: false,
        };
        self.due_ns = now.mono_ns + (PREPARE_MS_MAX + distance_ms(cx.core, &asked)) * NS_PER_MS;
        self.ask(cx, id, SnapshotStep::Prepare, asked);
        self.advance(cx, now, id)
    }

    /// Begins a phase. Returns the nodes that could not be asked.
    fn ask(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        step: SnapshotStep,
        asked: BTreeMap<NodeId, Vec<u32>>,
    ) -> Vec<NodeId> {
        let topology = self.ring().unwrap_or(cx.core.rings.version()).0;
        let hold_ms = HOLDS_MS[self.failed_attempts] + distance_ms(cx.core, &asked) as u32;
        let mut unreachable = Vec::new();
        self.awaited.clear();
        for (node, partitions) in asked {
            let request = SnapshotRequest {
                id,
                topology,
                partitions,
                hold_ms,
                tracks_changes: self.tracks_changes,
                ..request(self.snapshot, step)
            };
            match cx.snapshots.ask(cx.core, node, request) {
                true => self.awaited.extend([node]),
                false => unreachable.push(node),
            }
        }
        unreachable
    }

    /// Enters the next phase, if this one is complete.
    fn advance(&mut self, cx: &mut Context<'_>, now: Now, id: u64) -> Progress {
        let mut asked: BTreeMap<NodeId, Vec<u32>> = BTreeMap::new();
        let (step, wait_ms) = match &self.phase {
            Phase::Prepare {
                prepared,
                is_any_full,
            } => {
                let choices = match self.choose(cx.core, prepared, *is_any_full)? {
                    Ok(choices) => choices,
                    Err(error) => return Some(Err(error)),
                };
                if self.tracks_changes && !self.awaited.is_empty() {
                    self.due_ns = self.due_ns.min(now.mono_ns + OTHERS_MS_MAX * NS_PER_MS);
                    return None;
                }
                for (partition, choice) in self.partitions.iter().zip(&choices) {
                    for node in &choice.members {
                        asked.entry(*node).or_default().push(partition.0.into());
                    }
                }
                self.phase = Phase::Hold(Held {
                    ring: cx.core.rings.version(),
                    choices,
                    loading: Keyspaces::default().with(cx.core.view.load.as_ref()),
                    loading_prefixes: cx.core.view.load_prefixes.clone(),
                    acceptors: BTreeMap::new(),
                });
                (SnapshotStep::Hold, HOLDS_MS[self.failed_attempts].into())
            }
            _ if !self.awaited.is_empty() => return None,
            Phase::Hold(held) => {
                if let Err(error) = cx.core.time.check_for_expiry(now, now, &cx.core.links) {
                    self.drop_pins(cx);
                    return Some(Err(error));
                }
                asked.extend(held.members().into_iter().map(|node| (node, Vec::new())));
                if let Phase::Hold(held) = std::mem::replace(&mut self.phase, Phase::Pause) {
                    self.phase = Phase::Release(held, now.wall_ms());
                }
                (SnapshotStep::Release, RELEASE_MS_MAX)
            }
            Phase::Release(held, at_ms) => {
                return Some(Ok(SnapshotOutcome::Taken(
                    self.finish(cx.core, held, *at_ms),
                )));
            }
            Phase::Pause => return None,
        };
        self.due_ns = now.mono_ns + (wait_ms + distance_ms(cx.core, &asked)) * NS_PER_MS;
        let unreachable = self.ask(cx, id, step, asked);
        if !unreachable.is_empty() {
            self.avoided.extend(unreachable);
            return self.try_again(cx, now);
        }
        self.advance(cx, now, id)
    }

    /// The members of each partition. `None` while it is worth waiting for further replicas.
    fn choose(
        &self,
        core: &Core,
        prepared: &[(NodeId, BTreeSet<u32>)],
        is_any_full: bool,
    ) -> Option<Result<Vec<Choice>, RequestError>> {
        let is_final = self.awaited.is_empty();
        let (mut candidates, avoided): (Vec<_>, Vec<_>) = prepared
            .iter()
            .partition(|(node, _)| !self.avoided.contains(node));
        candidates.extend(avoided.into_iter().filter(|_| is_final));
        let rings = read_rings(core);
        let choose = |partition: &PartitionId| {
            let replicas = core.rings.replicas(*partition, rings);
            let holders = candidates.iter();
            let holders = holders.filter(|(_, held)| held.contains(&partition.0.into()));
            let needs = core.rings.snapshot_needs(&replicas, rings);
            let is_welcome = |node| self.tracks_changes && !self.avoided.contains(&node);
            let choice = plan::choose(
                replicas.nodes(),
                needs,
                holders.map(|(node, _)| *node),
                is_welcome,
            );
            (choice.has_quorum || is_final).then_some(choice)
        };
        let choices: Vec<Choice> = self.partitions.iter().map(choose).collect::<Option<_>>()?;
        let short = self.partitions.iter().zip(&choices);
        let short = short.filter(|(_, choice)| !choice.has_quorum);
        let short: Vec<PartitionId> = short.map(|(partition, _)| *partition).collect();
        let why = match &short[..] {
            [] => return Some(Ok(choices)),
            _ if is_any_full => format!(
                "{PINS_MAX} other backups are running, or a replica is short of memory; an \
                 abandoned backup ends after a minute"
            ),
            _ if self.whatever_is_left => return Some(Ok(choices)),
            short => format!(
                "too few replicas are available for a consistent backup of {}",
                named(short)
            ),
        };
        Some(Err(RequestError::NotReady(why)))
    }

    fn finish(&self, core: &Core, held: &Held, at_ms: u64) -> Snapshot {
        let count = core.rings.partition_count();
        // A replica may know of more databases than this node does yet.
        let pinned = held
            .acceptors
            .keys()
            .filter_map(|(_, it)| u8::try_from(*it).ok());
        let database_count = pinned.fold(core.view.databases, DatabaseCount::including);
        let databases = database_count
            .all()
            .map(|number| (number, slot_of_database(number)));
        let databases = databases.map(|(it, slot)| (it, partition_of_slot(slot, count)));
        let databases: Vec<(u8, PartitionId)> = databases.collect();
        // A load may have begun or ended during the hold, or another may have taken its place.
        let loading_prefixes = match &core.view.load_prefixes {
            _ if core.view.load.is_none() => held.loading_prefixes.clone(),
            now if held.loading == Keyspaces::default() || held.loading_prefixes == *now => {
                now.clone()
            }
            _ => Vec::new(),
        };
        let mut snapshot = Snapshot {
            id: self.snapshot,
            at_ms,
            databases: database_count,
            loading: held.loading.with(core.view.load.as_ref()),
            loading_prefixes,
            partitions: Vec::new(),
            missing: Vec::new(),
            quorums: Vec::new(),
            lossy_changes: core.view.lossy_changes,
            flush_records: BTreeMap::new(),
        };
        for (&partition, choice) in self.partitions.iter().zip(&held.choices) {
            if choice.members.is_empty() {
                snapshot.missing.push(partition);
                continue;
            }
            let member = |&node: &NodeId| Member {
                node,
                pending: DatabaseSet::default(),
            };
            let mut members: Vec<Member> = choice.members.iter().map(member).collect();
            let mut flushes = Flushes::default();
            for &(database, _) in databases.iter().filter(|(_, it)| *it == partition) {
                let of = |node: &NodeId| held.acceptors.get(&(*node, database.into()));
                let all: Vec<&Acceptor> = choice.members.iter().filter_map(of).collect();
                flushes.add(database, plan::last_flush(&all));
                if let Some(record) = plan::flush_record(&all) {
                    snapshot.flush_records.insert(database, record);
                }
                for member in &mut members {
                    if of(&member.node).is_some_and(|it| plan::is_in_cut(it, &all)) {
                        member.pending.insert(database);
                    }
                }
            }
            let token = Token {
                snapshot: self.snapshot,
                partition,
                at_ms,
                loading: snapshot.loading,
                flushes: flushes.to_wire(),
                members,
            };
            snapshot.partitions.push((token, choice.has_quorum));
            if self.tracks_changes {
                snapshot.quorums.push(choice.quorum.clone());
            }
        }
        snapshot
    }

    /// Ends this attempt's holds.
    fn drop_pins(&mut self, cx: &mut Context<'_>) {
        if self.ring().is_some() {
            cx.snapshots
                .tell_all(cx.core, request(self.snapshot, SnapshotStep::Drop));
        }
        self.phase = Phase::Pause;
    }

    fn try_again(&mut self, cx: &mut Context<'_>, now: Now) -> Progress {
        self.failed_attempts += 1;
        if self.failed_attempts == HOLDS_MS.len() {
            return self.give_up(cx);
        }
        self.drop_pins(cx);
        self.due_ns = now.mono_ns + PAUSE_MS * NS_PER_MS;
        None
    }

    pub(super) fn give_up(&mut self, cx: &mut Context<'_>) -> Progress {
        self.drop_pins(cx);
        Some(Err(RequestError::NotReady(format!(
            "the replicas could not pin a cut within {HOLD_MS_MAX} ms; their disks or the network \
             are too slow now"
        ))))
    }
}

/// What distance adds to the time until all of these replicas have answered.
fn distance_ms(core: &Core, asked: &BTreeMap<NodeId, Vec<u32>>) -> u64 {
    core.answers_ns(asked.keys().copied()) / NS_PER_MS
}

fn read_rings(core: &Core) -> RingUse {
    planted!(CutOfOneRing => RingUse::CURRENT, else core.rings.stage().reads())
}

fn named(partitions: &[PartitionId]) -> String {
    let first = partitions.iter().take(NAMED_MAX).map(ToString::to_string);
    let first = first.collect::<Vec<_>>().join(", ");
    match partitions.len() {
        1 => format!("partition {first}"),
        ..=NAMED_MAX => format!("partitions {first}"),
        count => format!("partitions {first} and {} more", count - NAMED_MAX),
    }
}

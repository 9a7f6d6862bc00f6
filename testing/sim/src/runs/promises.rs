//! The oracle's looks at all machines together: what clients were told against what lies on the
//! quorums of the agreed rings, and how far closed epochs are settled.

use mds_storage::store::PartitionState;
use mds_types::database::database_of;
use mds_types::slot::partition_of;
use mds_types::{Body, Epoch, NodeId, PartitionId, Record};

use crate::checks::exemptions::Exemption;
use crate::checks::oracle::quorums_are_held::{Told, rings_of};
use crate::checks::oracle::settles_in_time::Settled;
use crate::checks::oracle::{quorums_are_held, settles_in_time};
use crate::runs::World;
use crate::world::node::{Origin, Process};

impl World {
    /// What a client has just been told must lie on a quorum of each ring that counts for certain.
    pub(crate) fn look_at_told(&mut self) {
        for told in std::mem::take(&mut self.env.watch.told) {
            if let Some(broken) = self.too_few_hold(&told) {
                self.env.violated(broken.0, broken.1);
            }
            if let Some(placed) = self.env.watch.rings.newest() {
                self.env.repairs.note_told(told, placed.rings.version);
            }
        }
    }

    pub(crate) fn too_few_hold(&self, told: &Told) -> Option<(&'static str, String)> {
        let placed = self.env.watch.rings.newest()?;
        let partition = partition_of(&told.key, self.config.partition_count);
        let used = rings_of(placed.rings.stage, told.is_write);
        let mut rings = placed.replicas(partition, used);
        rings.find_map(|(replicas, config)| {
            let holds = |node| self.holds_or_may_not(node, told, partition);
            let region_of = |node| placed.region_of(node);
            let number_of = |node| {
                let mut machines = self.machines.iter();
                Some(machines.position(|machine| machine.id == Some(node))? + 1)
            };
            quorums_are_held::check(told, replicas, config, holds, region_of, number_of)
        })
    }

    /// Whether a replica holds what a client was told, or has lost it by a fault that takes it
    /// legitimately: its disk, or the reading of it.
    fn holds_or_may_not(&self, node: NodeId, told: &Told, partition: PartitionId) -> bool {
        let mut machines = self.machines.iter().enumerate();
        let Some((at, machine)) = machines.find(|(_, machine)| machine.id == Some(node)) else {
            // Its directory is gone for good.
            return true;
        };
        let ledger = machine.process.as_ref().and_then(Process::ledger);
        let is_whole =
            ledger.as_ref().map(|it| &it.partition(partition).state) == Some(&PartitionState::Held);
        let is_lost = self.env.repairs.node == Some(at) && (self.env.is_damaged(at) || !is_whole);
        let is_removed = ledger.is_some_and(|ledger| {
            let state = &ledger.partition(partition).state;
            matches!(state, PartitionState::Wiping | PartitionState::Absent)
        });
        // A committed batch may still be pending. The WAL of a node that is down is not read.
        let process = machine.process.as_ref();
        let pending = || process.and_then(|it| it.pending_version(&told.key));
        let may_be_pending = database_of(&told.key).is_some()
            && pending().is_none_or(|version| version >= Some(told.version));
        machine.origin == Origin::Copy
            || may_be_pending
            || self.env.sick.contains(&at)
            || is_removed
            || is_lost
            || self.env.watch.has_shown(at, &told.key, told.version)
    }

    /// How far a running node has settled the partition of a key.
    pub(crate) fn settled_of(&self, node: usize, key: &[u8]) -> Epoch {
        let partition = partition_of(key, self.config.partition_count);
        let process = self.machines[node].process.as_ref();
        let ledger = process.and_then(Process::ledger);
        ledger.map_or(Epoch(0), |ledger| ledger.partition(partition).settled)
    }

    /// The last epoch that is closed on all replicas. None: some replica is not there, or has lost
    /// its disk, so that nothing has to be settled.
    pub(crate) fn closed_everywhere(&self) -> Option<Epoch> {
        let placed = self.env.watch.rings.newest()?;
        let members = placed.rings.current.topology.members.iter();
        let closed = members.map(|member| {
            let of = |machine: &&crate::world::node::Machine| machine.id == Some(member.node);
            let machine = self.machines.iter().find(of)?;
            let process = machine.process.as_ref()?;
            let is_sound = machine.origin == Origin::Itself;
            is_sound.then(|| process.ledger().map(|ledger| ledger.closed))?
        });
        closed.collect::<Option<Vec<Epoch>>>()?.into_iter().min()
    }

    /// A tombstone that a replica might have collected, in words. A partition is collected epoch by
    /// epoch, so a tombstone from a clock that was ahead holds back those of later epochs. Those
    /// in a damaged run file are left to the scrub.
    pub(crate) fn tombstone_left(&self) -> Option<String> {
        self.machines.iter().enumerate().find_map(|(at, machine)| {
            let repairs = &self.env.repairs;
            let is_damaged = repairs.node == Some(at) && !repairs.is_salvaged;
            let process = machine.process.as_ref().filter(|_| !is_damaged)?;
            let ledger = process.ledger()?;
            let records = process.all_records().ok()?;
            let partition =
                |record: &Record| partition_of(&record.key, self.config.partition_count);
            let may_have_gone = |record: &Record| {
                let entry = ledger.partition(partition(record));
                entry.state == PartitionState::Held
                    && self.env.watch.may_have_gone(record, entry.settled)
            };
            let is_held_back = |record: &Record| {
                records.iter().any(|other| {
                    other.body == Body::Tombstone
                        && other.epoch < record.epoch
                        && partition(other) == partition(record)
                        && !may_have_gone(other)
                })
            };
            let exemptions = &self.env.watch.exemptions;
            let left = records.iter().find(|record| {
                may_have_gone(record)
                    && !exemptions.grant_if(Exemption::TombstoneHeldBack, is_held_back(record))
            })?;
            let key = &left.key;
            let version = left.version;
            let epoch = left.epoch;
            Some(format!(
                "node {} still has the tombstone of {key:?} at {version} of epoch {epoch}",
                at + 1
            ))
        })
    }

    /// A replica that has not settled a partition up to `goal`, in words.
    pub(crate) fn behind_in_settling(&self, goal: Epoch) -> Option<String> {
        let replicas = self.machines.iter().enumerate();
        let replicas = replicas.filter_map(|(at, machine)| Some((at, machine.process.as_ref()?)));
        let settled = replicas.flat_map(|(at, process)| {
            let all = (0..self.config.partition_count).map(PartitionId);
            let held =
                all.filter(|partition| process.replicas(*partition).contains(&process.node_id()));
            let ledger = process.ledger();
            held.map(move |partition| -> Settled {
                let settled = ledger
                    .as_ref()
                    .map_or(Epoch(0), |ledger| ledger.partition(partition).settled);
                (at, partition, settled)
            })
        });
        settles_in_time::behind(goal, settled)
    }
}

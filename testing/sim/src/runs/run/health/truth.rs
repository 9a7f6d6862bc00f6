//! What is really wrong with a simulated cluster, read from the machines, the network and the
//! stores. Nothing here uses a node's report or code of `mds-health`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use mds_cluster::{ClusterView, MemberState};
use mds_disk::Disk;
use mds_protocol::Placement;
use mds_storage::store::PartitionState;
use mds_types::{NodeId, PartitionId, RingUse};

use crate::runs::World;
use crate::world::deployment::RESERVE_BYTES;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS, Traffic};
use crate::world::node::Process;
use crate::world::stalls::Work;

/// Clocks this far apart are wrong, microseconds.
const CLOCKS_APART_US: u64 = 2_000_000;

/// The world is observed this often, and whenever a node starts, stops, pauses or resumes. No other
/// defect ends and begins again within that time.
const OBSERVE_EVERY_NS: u64 = 2 * MILLISECOND_NS;

/// Something that is wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Defect {
    /// No process of this node runs and is admitted to the cluster.
    Down(NodeId),
    /// The node is down, and has no process that takes part in Raft while it waits to be admitted.
    NoVote(NodeId),
    /// No data gets through between these nodes, in one direction at least.
    Cut(NodeId, NodeId),
    /// The node has no complete replica of the partition. That is right if it is no replica.
    Lacks(NodeId, PartitionId),
    /// The clock of the first node is far ahead of that of the second.
    ClocksApart(NodeId, NodeId),
    /// The node answers pings, but its reads, syncs or runs do not return in time.
    Stuck(NodeId),
    /// The node's disk is below its reserve.
    DiskLow(NodeId),
    /// The node's disk is below its reserve, whether or not the node could have noticed.
    ShortOfSpace(NodeId),
    /// The node's links lose many packets, or all large ones.
    LosesPackets(NodeId),
    /// A read of the node's store has met damage, and no salvage has removed it.
    Damaged(NodeId),
    /// The node was down for a part of an assessment, and may have reported that.
    Interrupted(NodeId),
}

impl Defect {
    /// How long nodes may take to notice it, nanoseconds. A node that is down cannot answer, and a
    /// store knows what it holds; links and clocks are probed once a second.
    fn notice_ns(self) -> u64 {
        match self {
            Defect::Down(_) | Defect::NoVote(_) | Defect::Interrupted(_) | Defect::Lacks(..) => 0,
            Defect::ShortOfSpace(_) => 0,
            Defect::LosesPackets(_) => 10 * SECOND_NS,
            Defect::Cut(..) => 3 * SECOND_NS,
            Defect::ClocksApart(..) | Defect::Stuck(_) => 5 * SECOND_NS,
            Defect::DiskLow(_) | Defect::Damaged(_) => 2 * SECOND_NS,
        }
    }
}

/// The present defects, and since when each has lasted without interruption.
#[derive(Default)]
pub(super) struct Truth {
    since_ns: BTreeMap<Defect, u64>,
    next_observation_ns: u64,
    /// The number of processes that ran at the last observation.
    awake: usize,
    /// Until when each node may have been down.
    down_until_ns: BTreeMap<NodeId, u64>,
}

impl Truth {
    /// One that knows of no defect yet, for the conditions of `World::run`.
    pub(super) fn shared() -> RefCell<Truth> {
        RefCell::default()
    }

    /// Looks at the world, unless it has just done so. To be called after each event.
    pub(super) fn observe(&mut self, world: &World) {
        if world.env.now_ns >= self.next_observation_ns || count_awake(world) != self.awake {
            self.observe_now(world);
        }
    }

    pub(super) fn observe_now(&mut self, world: &World) {
        self.next_observation_ns = world.env.now_ns + OBSERVE_EVERY_NS;
        self.awake = count_awake(world);
        for defect in self.since_ns.keys() {
            if let Defect::Down(node) = defect {
                self.down_until_ns.insert(*node, world.env.now_ns);
            }
        }
        let mut defects = defects(world);
        defects.sort_unstable();
        defects.dedup();
        if !self.since_ns.keys().eq(&defects) {
            let since_ns = |defect| *self.since_ns.get(&defect).unwrap_or(&world.env.now_ns);
            self.since_ns = defects.iter().map(|it| (*it, since_ns(*it))).collect();
        }
    }

    /// The defects that an assessment must reflect if it began at this time and ends now.
    pub(super) fn evident_from(&self, began_ns: u64) -> Evident {
        let defects = self.since_ns.iter();
        let evident =
            defects.filter(|(defect, since_ns)| *since_ns + defect.notice_ns() < began_ns);
        let nodes = self.down_until_ns.iter();
        let interrupted = nodes.filter(|(_, until_ns)| **until_ns >= began_ns);
        let interrupted = interrupted.map(|(node, _)| Defect::Interrupted(*node));
        let evident = evident.map(|(defect, _)| *defect);
        Evident(evident.chain(interrupted).collect())
    }
}

fn count_awake(world: &World) -> usize {
    let machines = world.machines.iter();
    machines
        .filter(|machine| machine.process.is_some() && machine.held_back.is_none())
        .count()
}

fn defects(world: &World) -> Vec<Defect> {
    let is_admitted = |process: &&Process| {
        matches!(
            process.view().standing,
            MemberState::Active | MemberState::Waiting
        )
    };
    let machines = world.machines.iter();
    let running: Vec<(usize, &Process)> = machines
        .filter(|machine| machine.held_back.is_none())
        .filter_map(|it| Some((it.node, it.process.as_ref().filter(is_admitted)?)))
        .collect();
    let ids = world.machines.iter().filter_map(|machine| machine.id);
    let ids = ids.chain(world.env.lost.iter().copied());
    let runs = |id: &NodeId| running.iter().any(|(_, it)| it.node_id() == *id);
    let is_joining = |id: &NodeId| {
        let machines = world.machines.iter();
        let awake = machines.filter(|machine| machine.held_back.is_none());
        let mut processes = awake.filter_map(|machine| machine.process.as_ref());
        processes.any(|process| {
            process.node_id() == *id && process.view().standing == MemberState::Joining
        })
    };
    let mut found = Vec::new();
    for id in ids.filter(|id| !runs(id)) {
        found.push(Defect::Down(id));
        found.extend((!is_joining(&id)).then_some(Defect::NoVote(id)));
    }
    for machine in world.machines.iter() {
        let has_store = machine.process.as_ref().and_then(Process::ledger).is_some();
        // A damaged store that does not open holds no partition.
        if let Some(id) = machine.id
            && world.env.is_damaged(machine.node)
            && !has_store
        {
            let partitions = (0..world.config.partition_count).map(PartitionId);
            found.extend(partitions.map(|partition| Defect::Lacks(id, partition)));
        }
    }
    let is_cut = |pair| world.env.network.is_cut(Traffic::Data, pair);
    let now_ns = world.env.now_ns;
    for &(machine, process) in &running {
        let id = process.node_id();
        if (world.env.stalls).is_stuck(machine, running.len() == 1, now_ns) {
            found.push(Defect::Stuck(id));
        }
        if running.len() > 1 && world.env.network.sick.loses_packets(machine) {
            found.push(Defect::LosesPackets(id));
        }
        // The store's thread measures the disk. While it hangs, `Stuck` applies instead.
        let can_measure = !world.env.stalls.delays(machine, Work::StoreSync, now_ns);
        // A repair or a rollback may have freed the space that a fault had taken.
        let capacity = world.machines[machine].disk.capacity();
        if capacity.is_some_and(|disk| disk.free_bytes < RESERVE_BYTES) {
            found.push(Defect::ShortOfSpace(id));
            if world.env.low_disks.contains(&machine) && can_measure {
                found.push(Defect::DiskLow(id));
            }
        }
        if world.env.is_damaged(machine) && process.has_met_damage() {
            found.push(Defect::Damaged(id));
        }
        let ledger = process.ledger();
        let entries = ledger.iter().flat_map(|ledger| ledger.partitions());
        let lacking = entries.filter(|(_, entry)| entry.state != PartitionState::Held);
        found.extend(lacking.map(|(partition, _)| Defect::Lacks(id, partition)));
        for &(other, peer) in running.iter().filter(|(other, _)| *other != machine) {
            if is_cut((machine, other)) || is_cut((other, machine)) {
                found.push(Defect::Cut(id, peer.node_id()));
            }
            if process.wall_us(now_ns) > peer.wall_us(now_ns) + CLOCKS_APART_US {
                found.push(Defect::ClocksApart(id, peer.node_id()));
            }
        }
    }
    found
}

/// Defects that lasted throughout an assessment.
#[derive(Debug)]
pub(super) struct Evident(BTreeSet<Defect>);

/// The replica sets of the rings in use, each with the largest quorum that a request needs there.
fn replica_sets(view: &ClusterView, rings: RingUse) -> Vec<(PartitionId, Vec<NodeId>, usize)> {
    let mut sets = Vec::new();
    for ring in view.rings.used(rings) {
        let (config, placement) = (
            &ring.config,
            Placement::compute(&ring.topology, &ring.config),
        );
        let quorum = config.write_quorum.max(config.read_quorum);
        let quorum = usize::from(quorum.max(config.replicas / 2 + 1));
        let partitions = (0..config.partition_count).map(PartitionId);
        sets.extend(partitions.map(|it| (it, placement.replicas(it).to_vec(), quorum)));
    }
    sets
}

impl Evident {
    fn has(&self, defect: Defect) -> bool {
        self.0.contains(&defect)
    }

    /// A reason why the cluster of this view is not well.
    pub(super) fn against_well(&self, view: &ClusterView) -> Option<Defect> {
        let holds = |node| view.rings.holds_data(node);
        let read = replica_sets(view, view.rings.stage.reads());
        let written = replica_sets(view, view.rings.stage.writes());
        // A node that gains partitions in a ring change has them before they are read.
        let is_read_at = |node, partition| {
            let mut sets = read.iter();
            sets.any(|(of, replicas, _)| *of == partition && replicas.contains(&node))
        };
        self.0.iter().copied().find(|defect| match *defect {
            Defect::Down(node) | Defect::DiskLow(node) => holds(node),
            // A node without partitions, such as a witness, may have no work for its store.
            Defect::Stuck(node) => written.iter().any(|(_, nodes, _)| nodes.contains(&node)),
            Defect::Damaged(node) | Defect::LosesPackets(node) => holds(node),
            Defect::NoVote(_) | Defect::Interrupted(_) | Defect::ShortOfSpace(_) => false,
            Defect::Cut(one, other) | Defect::ClocksApart(one, other) => holds(one) && holds(other),
            Defect::Lacks(node, partition) => is_read_at(node, partition),
        })
    }

    /// A reason why this node must not be restarted.
    pub(super) fn against_restart(&self, view: &ClusterView, node: NodeId) -> Option<String> {
        let stays = |other: &NodeId| *other != node && !self.has(Defect::Down(*other));
        let voters = &view.raft.voters;
        let votes = |other: &&NodeId| **other != node && !self.has(Defect::NoVote(**other));
        if voters.contains(&node) && voters.iter().filter(votes).count() * 2 <= voters.len() {
            return Some("Raft would have no majority".to_owned());
        }
        if self.has(Defect::Interrupted(node)) {
            // It was in no quorum when it reported, so its restart would have cost none.
            return None;
        }
        let sets = replica_sets(view, view.rings.stage.writes());
        for (partition, replicas, quorum) in sets.iter().filter(|set| set.1.contains(&node)) {
            if self.has(Defect::Lacks(node, *partition)) {
                continue;
            }
            // Writes that need a node without space fail anyway. Majorities still read from it.
            let quorum = if self.has(Defect::ShortOfSpace(node)) {
                replicas.len() / 2 + 1
            } else {
                *quorum
            };
            // A node that only votes in Raft may be cut off without holding up restarts.
            let is_replica = |member: &&NodeId| sets.iter().any(|set| set.1.contains(member));
            let holders = view.members.keys().filter(is_replica);
            let mut coordinators = holders.filter(|it| stays(it));
            let lacks_quorum = |coordinator: &&NodeId| {
                let serving = replicas.iter().filter(|replica| {
                    stays(replica)
                        && !self.has(Defect::Stuck(**replica))
                        && !self.has(Defect::DiskLow(**replica))
                        && !self.has(Defect::Lacks(**replica, *partition))
                        && !self.has(Defect::Cut(**coordinator, **replica))
                });
                serving.count() < quorum
            };
            if coordinators.clone().count() == 0 || coordinators.any(|it| lacks_quorum(&it)) {
                return Some(format!("partition {partition} would have no quorum"));
            }
        }
        None
    }
}

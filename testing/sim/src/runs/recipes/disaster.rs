//! Which machines are destroyed, what happens to their links just before, and which acknowledged
//! writes the manual allows to be lost with them.

use std::collections::BTreeSet;

use mds_cluster::Quorums;
use mds_types::quorums::majority;
use mds_types::slot::partition_of;
use mds_types::{NodeId, PartitionId, Quorum, Version};

use super::Destroyed;
use crate::random::Random;
use crate::runs::World;
use crate::world::event::Event;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS, Traffic};

/// On healthy links, a write has reached all replicas within this time of its acknowledgement.
const SPREAD_NS: u64 = 3 * SECOND_NS / 2;

/// The length of a cut, at least and at most.
const CUT_NS: (u64, u64) = (300 * MILLISECOND_NS, 4 * SECOND_NS);

/// The victims are destroyed within this time after a cut has ended.
const CATCHING_UP_NS_MAX: u64 = 3 * SECOND_NS;

/// In one case of this many they are destroyed at any moment of that time.
const UNAIMED_ONE_IN: u64 = 4;

/// Links lose packets for this long, in gaps of up to `GAP_NS_MAX`.
const LOSS_NS: u64 = 700 * MILLISECOND_NS;
const GAP_NS_MAX: u64 = 300 * MILLISECOND_NS;

/// Which of the writes that were acknowledged before the disaster have to be kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kept {
    /// Every quorum has a survivor.
    All,
    /// A quorum was destroyed. The survivors have what was written before the trouble began.
    Old,
    /// All replicas were destroyed.
    Nothing,
}

/// The destruction of some machines.
pub(super) struct Disaster {
    /// The destroyed machines.
    pub(super) victims: Vec<usize>,
    /// The nodes that ran on them.
    pub(super) dead: BTreeSet<NodeId>,
    /// N, R and W before the disaster.
    pub(super) quorums: Quorums,
    /// The machines of each partition's replicas before the disaster.
    pub(super) replicas: Vec<Vec<usize>>,
    /// The region of each machine.
    regions: Vec<String>,
    /// When the links began to fail.
    trouble_ns: u64,
    destroyed_ns: u64,
}

impl Disaster {
    /// Chooses victims, so that a node with data survives. `None` if there is only one.
    pub(super) fn draw(
        world: &World,
        random: &mut Random,
        destroyed: Destroyed,
    ) -> Option<Disaster> {
        let view = world.newest_view()?;
        let config = view.config.as_ref()?;
        let replicas = replica_machines(world)?;
        let regions: Vec<String> = (0..world.machines.len())
            .map(|node| world.env.network.sites.region_of(node))
            .collect();
        let members = view.topology.members.iter();
        let mut ring: Vec<usize> = members.filter_map(|m| machine_of(world, m.node)).collect();
        ring.sort_unstable();

        let is_one_node = match destroyed {
            Destroyed::Drawn => random.below(4) == 0,
            Destroyed::Node => true,
            Destroyed::Region | Destroyed::Zone => false,
        };
        let first = ring.swap_remove(random.index(ring.len()));
        let mut victims = vec![first];
        if destroyed == Destroyed::Zone {
            let zone_of = |node: usize| world.env.network.sites.zone_of(node);
            victims.extend(ring.iter().filter(|node| zone_of(**node) == zone_of(first)));
        } else if !is_one_node && config.regions.replicas.len() > 1 {
            victims.extend(ring.iter().filter(|node| regions[**node] == regions[first]));
        } else if !is_one_node && ring.len() > 1 {
            for _ in 0..random.between(1, ring.len() as u64 - 1) {
                victims.push(ring.swap_remove(random.index(ring.len())));
            }
        }
        let mut holders = replicas.iter().flatten();
        if holders.all(|node| victims.contains(node)) {
            return None;
        }
        Some(Disaster {
            dead: victims
                .iter()
                .filter_map(|node| world.machines[*node].id)
                .collect(),
            victims,
            quorums: config.quorums(),
            replicas,
            regions,
            trouble_ns: 0,
            destroyed_ns: 0,
        })
    }

    /// Disturbs the victims' links in most runs, and then destroys the victims.
    pub(super) fn strike(&mut self, world: &mut World, random: &mut Random) {
        self.trouble_ns = world.env.now_ns;
        let others = (0..world.machines.len()).filter(|node| !self.victims.contains(node));
        let pairs = others.flat_map(|other| {
            let victims = self.victims.iter();
            victims.flat_map(move |victim| [(*victim, other), (other, *victim)])
        });
        let pairs: Vec<(usize, usize)> = pairs.collect();
        match random.below(5) {
            0 => {}
            1 | 2 => lose_packets(world, random, &pairs),
            _ => cut_and_mend(world, random, pairs, &self.victims),
        }
        self.destroyed_ns = world.env.now_ns;
        for &node in &self.victims {
            world.env.counts.count("node destroyed");
            let machine = &mut world.machines[node];
            machine.lose_power(&mut world.env);
            machine.wipe(&mut world.env);
            machine.is_bare = true;
        }
    }

    /// What is kept of the commands and transactions on a key, which need a majority.
    pub(super) fn kept_of_commands(&self, key: &[u8]) -> Kept {
        let replicas = self.replicas_of(key);
        self.kept(replicas, replicas, majority(self.quorums.replicas))
    }

    /// What is kept of the plain writes of a key through the node on this machine.
    pub(super) fn kept_of_plain_writes(&self, key: &[u8], coordinator: usize) -> Kept {
        let replicas = self.replicas_of(key);
        let by_region = &self.quorums.regions.replicas;
        let home = &self.regions[coordinator];
        match (self.quorums.w(), by_region.get(home)) {
            (Quorum::Count(count), _) => self.kept(replicas, replicas, count),
            (Quorum::Local, Some(count)) => {
                let mut local = replicas.to_vec();
                local.retain(|node| self.regions[*node] == *home);
                self.kept(replicas, &local, majority(*count))
            }
            (Quorum::Local, None) => self.kept_of_commands(key),
            (Quorum::Each, _) => {
                let count = by_region.values().copied().map(majority).sum();
                self.kept(replicas, replicas, count)
            }
        }
    }

    /// Whether a write that was sent and acknowledged at these times has to be there.
    pub(super) fn must_keep(&self, kept: Kept, sent_ns: u64, acknowledged_ns: u64) -> bool {
        match kept {
            Kept::All => true,
            _ if sent_ns > self.destroyed_ns => true,
            Kept::Old => acknowledged_ns + SPREAD_NS < self.trouble_ns,
            Kept::Nothing => false,
        }
    }

    fn replicas_of(&self, key: &[u8]) -> &[usize] {
        &self.replicas[usize::from(partition_of(key, self.replicas.len() as u16).0)]
    }

    /// A write was acknowledged by `quorum` of the replicas `among`.
    fn kept(&self, replicas: &[usize], among: &[usize], quorum: u8) -> Kept {
        let is_victim = |node: &&usize| self.victims.contains(node);
        if replicas.iter().filter(is_victim).count() == replicas.len() {
            Kept::Nothing
        } else if among.iter().filter(is_victim).count() < quorum.into() {
            Kept::All
        } else {
            Kept::Old
        }
    }
}

fn machine_of(world: &World, node: NodeId) -> Option<usize> {
    let mut machines = world.machines.iter();
    machines.position(|machine| machine.id == Some(node))
}

/// The machines of each partition's replicas.
pub(super) fn replica_machines(world: &World) -> Option<Vec<Vec<usize>>> {
    let view = world.newest_view()?;
    let process = world
        .processes()
        .find(|process| process.node_id() == view.me)?;
    let partitions = (0..view.config.as_ref()?.partition_count).map(PartitionId);
    let machines = |partition| {
        let nodes = process.replicas(partition).into_iter();
        nodes.filter_map(|node| machine_of(world, node)).collect()
    };
    Some(partitions.map(machines).collect())
}

/// Each link fails for a moment, at a time of its own. Requests then reach only some replicas.
fn lose_packets(world: &mut World, random: &mut Random, pairs: &[(usize, usize)]) {
    for &pair in pairs {
        let gap = Action::Cut {
            name: "packets lost before a disaster",
            traffic: Traffic::Everything,
            pairs: vec![pair],
            for_ns: random.between(MILLISECOND_NS, GAP_NS_MAX),
        };
        world.env.after(random.below(LOSS_NS), Event::Act(gap));
    }
    world.run_for(LOSS_NS);
}

/// The survivors miss writes. A simulated backlog is delivered within milliseconds, so this
/// usually returns just after a survivor has stored its first record of a database again.
fn cut_and_mend(
    world: &mut World,
    random: &mut Random,
    pairs: Vec<(usize, usize)>,
    victims: &[usize],
) {
    let for_ns = random.between(CUT_NS.0, CUT_NS.1);
    world.act(Action::Cut {
        name: "cut before a disaster",
        traffic: Traffic::Everything,
        pairs,
        for_ns,
    });
    world.run_for(for_ns);
    let until_ns = world.env.now_ns + CATCHING_UP_NS_MAX;
    if random.below(UNAIMED_ONE_IN) == 0 {
        return world.run_for(random.below(CATCHING_UP_NS_MAX));
    }
    let journals = world.writers.database_journals();
    let versions = |world: &World| -> Vec<Option<Version>> {
        let survivors = world.machines.iter().filter(|m| !victims.contains(&m.node));
        let processes = survivors.filter_map(|machine| machine.process.as_ref());
        let records = processes.flat_map(|process| journals.iter().map(|key| process.record(key)));
        records.map(|record| Some(record?.version)).collect()
    };
    let before = versions(world);
    world.writers.is_hurried = true;
    world.run(until_ns, |world| versions(world) != before);
    world.writers.is_hurried = false;
}

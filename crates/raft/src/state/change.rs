//! Which changes of the ring are possible, and where they lead. Refusals tell a person what to do.

use std::collections::{BTreeMap, BTreeSet};

use mds_protocol::Placement;
use mds_protocol::placement::WEIGHT_MAX;
use mds_types::limits::MEMBERS_MAX;
use mds_types::{ClusterConfig, NodeId, PartitionId, Topology, TopologyMember, TopologyVersion};

use super::{ClusterState, PlannedChange, RingChange, levels};

impl ClusterState {
    /// The ring that a change leads to.
    ///
    /// # Errors
    /// Why the change is not possible.
    pub fn next_ring(&self, planned: &PlannedChange) -> Result<(Topology, ClusterConfig), String> {
        let change = &planned.change;
        let Some(config) = &self.config else {
            return Err("the cluster is not initialized yet".to_owned());
        };
        self.check_version(planned)?;
        if change.is_empty() && !planned.rezones {
            return Err(
                "the change is empty: name a node to join, leave, remove or reweigh".to_owned(),
            );
        }
        self.check_nodes(change)?;
        let mut config = config.clone();
        if let Some(quorums) = &change.quorums {
            config = config.with_quorums(quorums.clone());
            config.validate().map_err(|error| error.to_string())?;
        }
        let goes = |node| change.leave.contains(&node) || change.remove_dead.contains(&node);
        let mut ring: BTreeMap<NodeId, TopologyMember> = self
            .topology
            .members
            .iter()
            .filter(|member| !goes(member.node))
            .map(|member| (member.node, member.clone()))
            .collect();
        for node in &change.join {
            if let Some(member) = self.members.get(node) {
                ring.insert(*node, TopologyMember::of(*node, &member.info));
            }
        }
        for (node, weight) in &change.reweigh {
            match ring.get_mut(node) {
                Some(member) => member.weight = *weight,
                None => {
                    return Err(format!(
                        "{} is not on the ring, so it has no weight: add it with `join` first",
                        self.names([*node])
                    ));
                }
            }
        }
        for on_ring in ring.values_mut().filter(|_| planned.rezones) {
            if let Some(member) = self.members.get(&on_ring.node) {
                on_ring.zone.clone_from(&member.info.zone);
            }
        }
        if self.level >= levels::PLANS {
            let former = self
                .topology
                .members
                .iter()
                .filter(|member| goes(member.node));
            inherit_seeds(&mut ring, &change.join, former.collect());
        }
        let mut topology = Topology {
            version: TopologyVersion(self.topology.version.0 + 1),
            members: ring.into_values().collect(),
        };
        self.assign_regions(change, &mut topology, &config)?;
        let config = self.without_lost_regions(&topology, config);
        if topology.members == self.topology.members && Some(&config) == self.config.as_ref() {
            let cause = if change.is_empty() {
                "restart the nodes with their new zones first"
            } else {
                "the ring already has this configuration"
            };
            return Err(format!("nothing would change: {cause}"));
        }
        match config.regions.is_empty() {
            true => self.check_size(&topology, &config)?,
            false => self.check_region_sizes(&topology, &config)?,
        }
        if topology.members.len() > MEMBERS_MAX {
            return Err(format!(
                "the ring would have more than {MEMBERS_MAX} members"
            ));
        }
        if !change.forced {
            self.check_excluded(&change.remove_dead, Some((&topology, &config)))?;
        }
        Ok((topology, config))
    }

    pub(super) fn check_version(&self, planned: &PlannedChange) -> Result<(), String> {
        let present = self.topology.version;
        match planned.ring_version {
            Some(version) if version != present => Err(format!(
                "the plan is for ring version {version}, but the ring has version {present}: make \
                 the plan again"
            )),
            _ => Ok(()),
        }
    }

    /// Whether every node of a change is where the change takes it from.
    fn check_nodes(&self, change: &RingChange) -> Result<(), String> {
        for node in &change.join {
            let Some(member) = self.members.get(node) else {
                return Err(format!(
                    "{node} is not known to the cluster: start it with a seed address of this \
                     cluster, and wait until the status lists it as waiting"
                ));
            };
            let name = self.names([*node]);
            if self.topology.member(*node).is_some() {
                return Err(format!("{name} is already on the ring"));
            }
            if member.boot == 0 {
                return Err(format!("{name} has never started: start it first"));
            }
            if member.info.weight > WEIGHT_MAX {
                return Err(format!(
                    "{name} is configured with a weight above {WEIGHT_MAX}: lower it"
                ));
            }
        }
        for node in change.leave.iter().chain(&change.remove_dead) {
            if self.topology.member(*node).is_none() {
                let name = self.names([*node]);
                return Err(match self.members.contains_key(node) {
                    true => format!("{name} is not on the ring: remove it as a member instead"),
                    false => format!("{name} is not a member of this cluster"),
                });
            }
        }
        if let Some(both) = change.leave.intersection(&change.remove_dead).next() {
            return Err(format!(
                "{} cannot both leave and be removed as dead: choose one",
                self.names([*both])
            ));
        }
        for (node, weight) in &change.reweigh {
            if *weight > WEIGHT_MAX {
                return Err(format!(
                    "the weight of {} is {weight}: at most {WEIGHT_MAX} is allowed",
                    self.names([*node])
                ));
            }
        }
        Ok(())
    }

    /// A ring keeps N members that hold data, or as many of them as it had.
    fn check_size(&self, next: &Topology, next_config: &ClusterConfig) -> Result<(), String> {
        let holders = |topology: &Topology| {
            let members = topology.members.iter();
            let lost = &self.past.lost;
            members
                .filter(|member| member.weight > 0 && !lost.contains(&member.node))
                .count()
        };
        let (before, after) = (holders(&self.topology), holders(next));
        let wanted = usize::from(next_config.replicas);
        let had = self.config.as_ref().map_or(0, |config| config.replicas);
        if after == 0 {
            return Err("no member with a weight above zero would be left to hold data".to_owned());
        }
        // A cluster may have been formed with fewer, and grow towards N.
        if after < wanted && (after < before || next_config.replicas > had) {
            return Err(format!(
                "only {after} members would hold data, and n is {wanted}: add more nodes in the \
                 same change, or keep fewer copies with `leave --n {after}`"
            ));
        }
        Ok(())
    }

    /// Of the replicas of one partition fewer than min(R, W) are excluded, in the present ring and
    /// the next: what was acknowledged by W or shown after R answers is held by others too.
    pub(super) fn check_excluded(
        &self,
        excluded: &BTreeSet<NodeId>,
        next: Option<(&Topology, &ClusterConfig)>,
    ) -> Result<(), String> {
        let current = self.config.as_ref().map(|config| (&self.topology, config));
        for (topology, config) in current.into_iter().chain(next) {
            self.check_excluded_by_region(excluded, topology, config)?;
            let enough = usize::from(config.read_quorum.min(config.write_quorum));
            // Placement may take long with very many members, and is seldom asked.
            if excluded.len() < enough {
                continue;
            }
            let placement = Placement::compute(topology, config);
            let lost = (0..config.partition_count).map(PartitionId).find(|of| {
                let replicas = placement.replicas(*of).iter();
                replicas.filter(|node| excluded.contains(node)).count() >= enough
            });
            if let Some(partition) = lost {
                return Err(format!(
                    "partition {partition} would lose {enough} of its replicas at once ({}), and \
                     some data may exist nowhere else. Bring one of these nodes back, remove them \
                     one at a time, or force the change and lose the data that only they hold",
                    self.names(excluded.iter().copied())
                ));
            }
        }
        Ok(())
    }
}

/// Gives each joiner the seed of a former member, so that it takes over that member's partitions.
/// Members of the same zone and weight are paired first, and those of different regions never.
fn inherit_seeds(
    ring: &mut BTreeMap<NodeId, TopologyMember>,
    joiners: &BTreeSet<NodeId>,
    mut former: Vec<&TopologyMember>,
) {
    type Likeness = fn(&TopologyMember, &TopologyMember) -> bool;
    let likenesses: [Likeness; 3] = [
        |old, new| old.zone == new.zone && old.weight == new.weight,
        |old, new| old.zone == new.zone,
        |_, _| true,
    ];
    let mut unpaired = joiners.clone();
    for is_alike in likenesses {
        for new in ring.values_mut() {
            let is_match = |old: &&TopologyMember| {
                old.weight > 0 && new.weight > 0 && old.region == new.region && is_alike(old, new)
            };
            if unpaired.contains(&new.node)
                && let Some(index) = former.iter().position(is_match)
            {
                new.placed_as = Some(former.remove(index).seed());
                unpaired.remove(&new.node);
            }
        }
    }
    // A member that has left may join again, while its successor has its ID as the seed.
    let others = ring
        .values()
        .filter(|member| !unpaired.contains(&member.node));
    let mut taken = BTreeSet::from_iter(others.map(TopologyMember::seed));
    for new in ring
        .values_mut()
        .filter(|member| unpaired.contains(&member.node))
    {
        while !taken.insert(new.seed()) {
            new.placed_as = Some(NodeId(new.seed().0.wrapping_add(1)));
        }
    }
}

//! The rules for rings whose replicas are counted by region.
//!
//! **Invariants**
//!
//! 1. Every member of such a ring has a region. It is taken from the node's setting when the node
//!    joins, and when N first names regions. Later a member moves only into a region that a change
//!    adds to N, which is how a region is renamed or split. So a wrong setting moves no data.
//! 2. A region keeps as many members with weight as it has replicas, or as many as it had.
//! 3. If `local` is a default, only a forced change excludes a majority of a partition's replicas
//!    in one region. They may be the only ones that have a write.

use std::collections::BTreeSet;

use mds_protocol::Placement;
use mds_types::{ClusterConfig, NodeId, PartitionId, Replication, Topology};

use super::{ClusterState, NewMember, RingChange, levels};

const SET_REGION: &str = "restart with `--region NAME`, because n counts replicas by region";

/// Checks that the first members of a cluster can hold the replicas of each region.
///
/// # Errors
/// Names a node without a region, or a region with too few nodes.
pub fn check_first_regions(config: &ClusterConfig, members: &[NewMember]) -> Result<(), String> {
    let infos = members.iter().map(|member| &member.info);
    for (region, &wanted) in &config.regions.replicas {
        if let Some(info) = infos.clone().find(|it| it.region.is_empty()) {
            return Err(format!("{} has no region: {SET_REGION}", info.name));
        }
        let holders = (infos.clone()).filter(|it| it.region == *region && it.weight > 0);
        let holders = holders.count();
        if holders < wanted.into() {
            return Err(format!(
                "region {region} needs {wanted} nodes and has {holders}: start more with `--region \
                 {region}`, or choose fewer replicas"
            ));
        }
    }
    Ok(())
}

impl ClusterState {
    /// Whether the present ring or the next one counts replicas by region.
    pub(super) fn has_regions(&self) -> bool {
        let next = self.transition.iter().map(|open| &open.config);
        (self.config.iter().chain(next)).any(|config| !config.regions.is_empty())
    }

    /// Gives the members of the next ring their regions.
    pub(super) fn assign_regions(
        &self,
        change: &RingChange,
        next: &mut Topology,
        config: &ClusterConfig,
    ) -> Result<(), String> {
        if config.regions.is_empty() {
            return Ok(());
        }
        for member in next.members.iter_mut().filter(|_| change.quorums.is_some()) {
            if let Some(known) = self.members.get(&member.node)
                && self.may_move_to(&known.info.region, config)
            {
                member.region.clone_from(&known.info.region);
            }
        }
        let without = next.members.iter().filter(|it| it.region.is_empty());
        match self.names(without.map(|it| it.node)) {
            names if names.is_empty() => Ok(()),
            names => Err(format!("no region is set for {names}: {SET_REGION}")),
        }
    }

    /// Invariant 1: whether a change to `next` puts the members with this setting into its region.
    fn may_move_to(&self, region: &str, next: &ClusterConfig) -> bool {
        let present = self.config.as_ref().map(|config| &config.regions.replicas);
        let Some(present) = present.filter(|replicas| !replicas.is_empty()) else {
            return true;
        };
        let is_added = next.regions.replicas.contains_key(region) && !present.contains_key(region);
        is_added || self.level < levels::FIXED_REGIONS
    }

    /// The members of a region that hold data.
    fn holders_in(&self, topology: &Topology, region: &str) -> usize {
        let members = topology.members.iter().filter(|it| it.region == region);
        let holders = members.filter(|it| it.weight > 0 && !self.past.lost.contains(&it.node));
        holders.count()
    }

    /// The configuration without the regions that a forced new cluster has given up entirely.
    /// Otherwise their replicas would count as missing in every majority.
    pub(super) fn without_lost_regions(
        &self,
        next: &Topology,
        config: ClusterConfig,
    ) -> ClusterConfig {
        let mut left = config.regions.replicas.clone();
        left.retain(|region, _| self.holders_in(next, region) > 0);
        if self.past.lost.is_empty() || left.is_empty() || left == config.regions.replicas {
            return config;
        }
        let quorums = (config.quorums()).changed(Some(Replication::ByRegion(left)), None, None);
        config.with_quorums(quorums)
    }

    /// Invariant 2.
    pub(super) fn check_region_sizes(
        &self,
        next: &Topology,
        config: &ClusterConfig,
    ) -> Result<(), String> {
        for (region, &wanted) in &config.regions.replicas {
            let had = (self.config.as_ref()).and_then(|it| it.regions.replicas.get(region));
            let before = self.holders_in(&self.topology, region);
            let after = self.holders_in(next, region);
            let is_worse = after == 0 || after < before || had.is_none_or(|had| wanted > *had);
            if after < wanted.into() && is_worse {
                return Err(format!(
                    "region {region} would have {after} members that hold data, and needs \
                     {wanted}: join more nodes with `--region {region}` first, or give it fewer \
                     replicas with `quorums --n`"
                ));
            }
        }
        Ok(())
    }

    /// Invariant 3.
    pub(super) fn check_excluded_by_region(
        &self,
        excluded: &BTreeSet<NodeId>,
        topology: &Topology,
        config: &ClusterConfig,
    ) -> Result<(), String> {
        let is_local = |default| default == mds_types::Quorum::Local;
        if excluded.is_empty() || !(is_local(config.r()) || is_local(config.w())) {
            return Ok(());
        }
        for (region, placement) in Placement::compute(topology, config).regions() {
            let loses_majority = |partition| {
                let replicas = placement.replicas(PartitionId(partition));
                2 * replicas.iter().filter(|it| excluded.contains(it)).count() > replicas.len()
            };
            if (0..config.partition_count).any(loses_majority) {
                return Err(format!(
                    "region {region} would lose a majority of its replicas at once ({}), and its \
                     `local` writes may exist nowhere else. Bring these nodes back, or force the \
                     change and lose the data that only they hold",
                    self.names(excluded.iter().copied())
                ));
            }
        }
        Ok(())
    }
}

//! What a ring change would do, as a pure function of the ring and of what the nodes store.
//!
//! **Invariants** (property-tested in `tests::plan`)
//!
//! 1. The ring of a plan is the one that Raft's state machine makes of the same change.
//! 2. The shares before, and those after, add up to all replicas of all partitions.
//! 3. A node has to have room for all that it copies beside all that it has, because it deletes
//!    nothing before the change has ended. A node that copies nothing always fits.
//! 4. A change that a refusal suggests is not refused for lack of space.

mod document;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};

use mds_cluster::ClusterView;
use mds_cluster::state::{PlannedChange, RingChange};
use mds_dynamo::anti_entropy::copy_target;
use mds_types::{NodeId, Ring, RingStage, Rings, TopologyMember};
use xxhash_rust::xxh3::xxh3_64;

pub use self::document::{NodePlan, Plan, Refusal, RefusalKind, Share, ZonePlan};
use crate::cluster::Cluster;
use crate::layout::{Layout, Service};
use crate::report::Disk;
use crate::zones::zone_label;

/// What the nodes store.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The uncompressed size of one replica, for the partitions that a node has counted.
    pub partition_bytes: BTreeMap<u16, u64>,
    /// The bytes on disk for one uncompressed byte.
    pub disk_ratio: f64,
    /// The disks of the nodes that have answered.
    pub disks: BTreeMap<NodeId, Disk>,
    /// The rate at which one node copies.
    pub copy_bytes_per_s: u64,
}

/// Plans a change.
///
/// # Errors
/// Why the cluster would not begin it, whatever its disks.
pub fn plan(view: &ClusterView, planned: &PlannedChange, usage: &Usage) -> Result<Plan, String> {
    if view.rings.stage != RingStage::Stable {
        return Err("a ring change is in progress: wait until it ends, or abort it".to_owned());
    }
    let layout = Layout::new(&view.rings);
    let answers = BTreeMap::new();
    let planner = Planner {
        cluster: Cluster::new(view, &layout, &answers),
        layout: &layout,
        usage,
    };
    let change = &planned.change;
    let alive = change.remove_dead.iter().find(|node| view.is_alive(**node));
    if let Some(node) = alive.filter(|_| !change.forced) {
        let label = planner.label(*node);
        return Err(format!(
            "{label} is alive: let it leave, instead of removing it"
        ));
    }
    let outcome = planner.outcome(planned)?;
    Ok(planner.document(planned, &outcome))
}

/// The members outside the ring that are down, in the zones whose ring members a change removes
/// completely. They store nothing, but the change would wait for them, so they are removed too.
pub fn lost_with_their_zone(view: &ClusterView, change: &RingChange) -> BTreeSet<NodeId> {
    let zone = |node: &NodeId| view.info(*node).map(|info| (&info.region, &info.zone));
    let on_ring = view.topology.members.iter().map(|member| member.node);
    let (removed, kept): (Vec<_>, Vec<_>) =
        on_ring.partition(|node| change.remove_dead.contains(node));
    let has_zone =
        |nodes: &[NodeId], node: &NodeId| nodes.iter().any(|other| zone(other) == zone(node));
    let is_lost = |node: &&NodeId| {
        view.topology.member(**node).is_none()
            && !view.is_alive(**node)
            && !change.join.contains(node)
            && has_zone(&removed, node)
            && !has_zone(&kept, node)
    };
    view.members.keys().filter(is_lost).copied().collect()
}

/// Six hexadecimal digits for the zones and weights of a plan. The ring's version does not cover
/// those that come from the settings of a node.
fn digest_of(nodes: &[NodePlan]) -> String {
    let line = |node: &NodePlan| {
        let weight = node.weight.unwrap_or(0);
        format!("{} {} {weight}\n", node.id, node.zone)
    };
    let lines = String::from_iter(BTreeSet::from_iter(nodes.iter().map(line)));
    format!("{:06x}", xxh3_64(lines.as_bytes()) >> 40)
}

struct Planner<'a> {
    cluster: Cluster<'a>,
    layout: &'a Layout,
    usage: &'a Usage,
}

/// The result of one change.
struct Outcome {
    /// Its `current` is the ring after the change.
    rings: Rings,
    layout: Layout,
    nodes: BTreeMap<NodeId, Load>,
}

#[derive(Clone, Copy, Default)]
struct Load {
    before: Share,
    after: Share,
    copied: Share,
    free_bytes_min: Option<i64>,
    /// The disk space that it lacks for its copies.
    missing_bytes: u64,
    /// Whether it is below its disk reserve afterwards, and so counts for no write.
    stays_full: bool,
}

impl Outcome {
    fn overfull(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let all = self
            .nodes
            .iter()
            .map(|(node, load)| (*node, load.missing_bytes));
        all.filter(|(_, missing_bytes)| *missing_bytes > 0)
    }
}

impl Planner<'_> {
    fn label(&self, node: NodeId) -> String {
        let known = self.cluster.node(node);
        known.map_or_else(|| node.to_string(), |known| known.label.clone())
    }

    fn outcome(&self, planned: &PlannedChange) -> Result<Outcome, String> {
        let view = self.cluster.view;
        let rings = Rings {
            current: view.ring_after(planned)?,
            ..Rings::default()
        };
        let layout = Layout::new(&rings);
        let both = view
            .topology
            .members
            .iter()
            .chain(&rings.current.topology.members);
        let mut nodes = BTreeMap::from_iter(both.map(|member| (member.node, Load::default())));
        let sizes = &self.usage.partition_bytes;
        let mean_bytes = sizes.values().sum::<u64>() / sizes.len().max(1) as u64;
        let sets = self.layout.replica_sets().zip(layout.replica_sets());
        for (partition, (before, after)) in (0..).zip(sets) {
            let replica = Share {
                partitions: 1,
                bytes: sizes.get(&partition).copied().unwrap_or(mean_bytes),
            };
            let before = Vec::from_iter(before);
            for node in &before {
                nodes.entry(*node).or_default().before += replica;
            }
            for node in after {
                let load = nodes.entry(node).or_default();
                load.after += replica;
                if !before.contains(&node) {
                    load.copied += replica;
                }
            }
        }
        let changing = Rings {
            excluded: planned.change.remove_dead.clone(),
            ..Rings::clone(&view.rings)
        };
        for (node, load) in &mut nodes {
            let Some(disk) = self.usage.disks.get(node) else {
                continue;
            };
            let added_bytes = (load.copied.bytes as f64 * self.usage.disk_ratio) as u64;
            load.free_bytes_min =
                Some((disk.free_bytes as i64).saturating_sub_unsigned(added_bytes));
            let growth =
                (load.after.bytes as f64 - load.before.bytes as f64) * self.usage.disk_ratio;
            load.stays_full = disk.free_bytes as f64 - growth < disk.reserve_bytes as f64;
            if load.copied.partitions > 0 {
                let kept_bytes = copy_target(&changing, *node).free_bytes_min(disk.reserve_bytes);
                let needed_bytes = added_bytes.saturating_add(kept_bytes);
                load.missing_bytes = needed_bytes.saturating_sub(disk.free_bytes);
            }
        }
        Ok(Outcome {
            rings,
            layout,
            nodes,
        })
    }

    fn document(&self, planned: &PlannedChange, outcome: &Outcome) -> Plan {
        let view = self.cluster.view;
        let next = &outcome.rings.current;
        let zone_in = |ring: &Ring, node| ring.topology.member(node).map(zone_of);
        let service = |node| Service {
            reads: true,
            writes: !outcome.nodes.get(&node).is_some_and(|load| load.stays_full),
        };
        let members = &next.topology.members;
        let services = Vec::from_iter(
            members
                .iter()
                .map(|member| (member.node, service(member.node))),
        );
        let Outcome { rings, layout, .. } = outcome;
        let next_zones = Vec::from_iter(members.iter().map(zone_of));
        let needed_zones = layout.needed_groups(rings, &services, |node| &next_zones[node]);
        let mut zones = BTreeMap::<String, ZonePlan>::new();
        let mut nodes = Vec::new();
        let mut copied = Share::default();
        for (&node, load) in &outcome.nodes {
            let old_zone = zone_in(&view.rings.current, node);
            let new_zone = zone_in(next, node);
            if let Some(zone) = old_zone.clone() {
                zones.entry(zone).or_default().before += load.before;
            }
            if let Some(zone) = new_zone.clone() {
                zones.entry(zone).or_default().after += load.after;
            }
            copied += load.copied;
            let is_known = load.free_bytes_min.is_some() || load.copied.partitions == 0;
            nodes.push(NodePlan {
                id: node.to_string(),
                label: self.label(node),
                zone: new_zone.or(old_zone).unwrap_or_default(),
                weight: next.topology.member(node).map(|member| member.weight),
                before: load.before,
                after: load.after,
                copied: load.copied,
                free_bytes_min: load.free_bytes_min,
                fits: is_known.then_some(load.missing_bytes == 0),
            });
        }
        nodes.sort_by_cached_key(|node| (node.zone.clone(), node.label.len(), node.label.clone()));
        let most_bytes = nodes.iter().map(|node| node.copied.bytes).max();
        let zones = zones.into_iter().map(|(name, zone)| ZonePlan {
            is_needed_by_requests: needed_zones.contains(&name),
            name,
            ..zone
        });
        let lost = lost_with_their_zone(view, &planned.change);
        let is_removed = |node| lost.contains(&node) || planned.change.remove_dead.contains(&node);
        let is_awaited = |node: &NodeId| !view.is_alive(*node) && !is_removed(*node);
        let digest = digest_of(&nodes);
        let awaited = view.members.keys().copied().filter(is_awaited);
        let version = view.topology.version;
        let measured = self.usage.partition_bytes.len() as u32;
        Plan {
            ring_version: version.0,
            command: format!(
                "{} --apply {version}.{digest} --wait",
                self.command(planned)
            ),
            digest,
            zones: zones.collect(),
            copied,
            copy_seconds: most_bytes
                .unwrap_or(0)
                .div_ceil(self.usage.copy_bytes_per_s.max(1)),
            partitions_unmeasured: u32::from(next.config.partition_count).saturating_sub(measured),
            survives_any_node: layout
                .needed_groups(rings, &services, |node| node)
                .is_empty(),
            waits_for: awaited.map(|node| self.label(node)).collect(),
            also_removes: lost.iter().map(|node| self.label(*node)).collect(),
            refusals: refusals::of(self, planned, outcome),
            nodes,
        }
    }

    /// The command that plans this change.
    fn command(&self, planned: &PlannedChange) -> String {
        let change = &planned.change;
        let argument = |node: &NodeId| {
            let known = self.cluster.node(*node);
            known.map_or_else(|| node.to_string(), |known| known.argument.clone())
        };
        let mut words = vec!["mydatastore plan".to_owned()];
        for (option, nodes) in [
            ("--join", &change.join),
            ("--leave", &change.leave),
            ("--remove", &change.remove_dead),
        ] {
            words.extend((!nodes.is_empty()).then(|| option.to_owned()));
            words.extend(nodes.iter().map(argument));
        }
        words.extend((!change.reweigh.is_empty()).then(|| "--weight".to_owned()));
        let weights = change.reweigh.iter();
        words.extend(weights.map(|(node, weight)| format!("{}={weight}", argument(node))));
        if let Some(quorums) = &change.quorums {
            let config = self.cluster.view.rings.current.config.clone();
            let config = config.with_quorums(quorums.clone());
            let n = crate::shell_word(&quorums.n().to_string());
            words.push(format!("--n {n} --r {} --w {}", config.r(), config.w()));
        }
        words.extend(planned.rezones.then(|| "--rezone".to_owned()));
        words.extend(change.forced.then(|| "--force".to_owned()));
        words.join(" ")
    }
}

fn zone_of(member: &TopologyMember) -> String {
    zone_label(&member.region, &member.zone)
}

//! What nodes show, and what happens on their disks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_cluster::{ClusterView, RaftRole};
use mds_node::store_io::StoreBatch;
use mds_protocol::Placement;
use mds_storage::store::{Ledger, PartitionState, Purpose};
use mds_types::quorums::majority;
use mds_types::{
    ClusterConfig, NodeId, Quorum, Record, RingStage, TopologyMember, TopologyVersion, Version,
};

use super::Tape;
use super::event::{Place, What, ms};
use super::requests::Asks;
use crate::world::faults::Traffic;

/// What a node has shown last.
#[derive(Default)]
pub(super) struct Shown {
    /// Other members that it does not simply hold for alive.
    doubts: BTreeMap<NodeId, &'static str>,
    raft: (&'static str, u64, usize),
    epoch: u64,
    ring: (TopologyVersion, RingStage),
    /// The newest version of each key that has been told.
    holds: BTreeMap<Bytes, Version>,
}

/// Where keys lie, by the newest agreed ring.
pub(super) struct Placed {
    version: TopologyVersion,
    config: ClusterConfig,
    members: Vec<TopologyMember>,
    placement: Placement,
}

/// Records on their way into a store, as it was handed them.
pub(crate) struct Group {
    merges: Vec<(Purpose, Record)>,
    hints: Vec<(NodeId, Record)>,
    /// What the store has of their keys once they are merged. It is not read for this: a read may
    /// be the one that a fault was planned for.
    held: BTreeMap<Bytes, Record>,
}

impl Group {
    /// The store was seen to have this now.
    pub(crate) fn now_holds(&mut self, record: Record) {
        self.held.insert(record.key.clone(), record);
    }
}

impl Tape {
    // ---- the ring ------------------------------------------------------------------------------

    /// N, R and W.
    pub(super) fn quorums(&self) -> (u8, u8, u8) {
        let config = self.placed.as_ref().map(|placed| &placed.config);
        config.map_or((0, 0, 0), |config| {
            (config.replicas, config.read_quorum, config.write_quorum)
        })
    }

    /// How many replicas of the present ring have to answer a request.
    pub(super) fn needed(&self, asks: &Asks) -> u8 {
        match &self.placed {
            Some(placed) => self.needed_of(&placed.config, &placed.members, asks),
            None => asks.quorum.and_then(Quorum::count).unwrap_or(0),
        }
    }

    /// How many replicas of a ring have to answer a request.
    pub(super) fn needed_of(
        &self,
        config: &ClusterConfig,
        members: &[TopologyMember],
        asks: &Asks,
    ) -> u8 {
        let default = match asks.op {
            "get" => config.r(),
            "put" | "delete" => config.w(),
            _ => return config.write_quorum.max(majority(config.replicas)),
        };
        let regions = &config.regions.replicas;
        let mut members = members.iter();
        let member = members.find(|member| self.ids.get(&member.node) == asks.hands.first());
        let local = member.and_then(|member| regions.get(&member.region));
        match asks.quorum.unwrap_or(default) {
            Quorum::Count(count) => count,
            // Databases go by a majority of all replicas.
            _ if self.database.is_some() || regions.is_empty() => majority(config.replicas),
            Quorum::Local => majority(*local.unwrap_or(&config.replicas)),
            Quorum::Each => regions.values().map(|&n| majority(n)).sum(),
        }
    }

    /// Whether the answer of the replica `from` is of no use to a plain request, because its quorum
    /// is counted by region, and needs nothing or nothing more from that replica's.
    pub(super) fn is_beyond_quorum(&self, asks: &Asks, from: usize) -> bool {
        let Some(placed) = self.placed.as_ref().filter(|_| self.database.is_none()) else {
            return false;
        };
        let region_of = |node: usize| {
            let mut members = placed.members.iter();
            let member = members.find(|member| self.ids.get(&member.node) == Some(&node));
            member.map(|member| &member.region)
        };
        let (config, region) = (&placed.config, region_of(from));
        let replicas = |node| config.regions.replicas.get(region_of(node)?);
        match if asks.is_read() {
            config.r()
        } else {
            config.w()
        } {
            Quorum::Count(_) => false,
            Quorum::Local => {
                replicas(asks.hands[0]).is_some() && region != region_of(asks.hands[0])
            }
            Quorum::Each => {
                let counted = asks.counted.iter().filter(|it| region_of(**it) == region);
                replicas(from).is_some_and(|n| counted.count() >= majority(*n).into())
            }
        }
    }

    /// Whether a write counts as done only where it is the newest.
    pub(super) fn is_strict(&self) -> bool {
        let (n, _, w) = self.quorums();
        let is_local = |placed: &Placed| {
            placed.config.w() == Quorum::Local && placed.config.regions.replicas.len() > 1
        };
        self.has_paxos && w > n / 2 && !self.placed.as_ref().is_some_and(is_local)
    }

    /// The replicas of a key, by number.
    pub(crate) fn replicas(&self, key: &[u8]) -> Vec<usize> {
        let placed = self.placed.as_ref();
        let nodes = placed.map(|placed| placed.placement.replicas(self.partition_of(key)));
        let nodes = nodes.into_iter().flatten();
        nodes.map(|node| self.number(*node)).collect()
    }

    /// Where the keys lie that are recorded.
    pub(crate) fn places(&self) -> BTreeMap<String, Place> {
        let place = |key: &Bytes| Place {
            partition: self.partition_of(key).0,
            replicas: self.replicas(key),
        };
        self.keys()
            .map(|key| (self.name(key), place(key)))
            .collect()
    }

    fn look_at_ring(&mut self, view: &ClusterView) {
        // Requests go by the next ring alone as soon as reads have left the present one; here the
        // present one counts until the change is over.
        let (version, ring) = (view.rings.version, &view.rings.current);
        let is_known = |placed: &Placed| placed.version >= version;
        if ring.topology.members.is_empty() || self.placed.as_ref().is_some_and(is_known) {
            return;
        }
        self.look_at_plan(&view.rings);
        let before = self.places();
        self.placed = Some(Placed {
            version,
            config: ring.config.clone(),
            members: ring.topology.members.clone(),
            placement: Placement::compute(&ring.topology, &ring.config),
        });
        let keys = self.places();
        if !self.has_begun() {
            self.first_places = keys;
        } else if before != keys {
            let ring = version.0;
            self.tell(What::Placed { ring, keys });
        }
    }

    // ---- what a node shows ---------------------------------------------------------------------

    /// A node runs, is down, or stands still.
    pub(crate) fn node_is(&mut self, node: usize, is: &'static str) {
        let node = node + 1;
        self.tell(What::Node { node, is });
    }

    /// A start of a node. It thinks no evil of anybody.
    pub(crate) fn started(&mut self, node: usize, id: NodeId) {
        self.ids.insert(id, node);
        self.requests.forget(node);
        self.changing.remove(&node);
        self.node_is(node, "up");
        let shown = self.shown.entry(node).or_default();
        let doubts = std::mem::take(&mut shown.doubts);
        for of in doubts.into_keys() {
            self.believes(node, of, "alive");
        }
    }

    fn believes(&mut self, node: usize, of: NodeId, is: &'static str) {
        let (node, of) = (node + 1, self.number(of));
        if of > 0 {
            self.tell(What::Believes { node, of, is });
        }
    }

    /// What a node thinks of the others after a turn of its control part.
    pub(crate) fn doubts(&mut self, node: usize, view: &ClusterView, suspects: &BTreeSet<NodeId>) {
        let peers = view.peers.iter();
        let dead = peers.filter(|(_, peer)| !peer.alive);
        let mut doubts: BTreeMap<NodeId, &'static str> =
            suspects.iter().map(|id| (*id, "suspect")).collect();
        doubts.extend(dead.map(|(id, _)| (*id, "dead")));
        let shown = self.shown.entry(node).or_default();
        if shown.doubts == doubts {
            return;
        }
        let before = std::mem::replace(&mut shown.doubts, doubts.clone());
        for of in before.keys().filter(|of| !doubts.contains_key(of)) {
            self.believes(node, *of, "alive");
        }
        for (of, is) in doubts {
            if before.get(&of) != Some(&is) {
                self.believes(node, of, is);
            }
        }
    }

    /// A node shows a new view of the cluster.
    pub(crate) fn view(&mut self, node: usize, view: &ClusterView) {
        self.look_at_ring(view);
        self.look_at_change(node, &view.rings);
        let role = match view.raft.role {
            RaftRole::None => "none",
            RaftRole::Learner => "learner",
            RaftRole::Follower => "follower",
            RaftRole::Candidate => "candidate",
            RaftRole::Leader => "leader",
        };
        let leader = view.raft.leader.map_or(0, |leader| self.number(leader));
        let raft = (role, view.raft.term, leader);
        let ring = (view.rings.version, view.transition.stage);
        let epoch = view.epoch.0;
        let shown = self.shown.entry(node).or_default();
        // A new node that learns of a stable ring has not seen a change end.
        let is_first_ring = shown.ring.0 == TopologyVersion(0) && ring.1 == RingStage::Stable;
        let is_new_stage = shown.ring != ring && !is_first_ring;
        let has_changed = (shown.raft != raft, shown.epoch != epoch, is_new_stage);
        (shown.raft, shown.epoch, shown.ring) = (raft, epoch, ring);
        let node = node + 1;
        if has_changed.0 {
            let (role, term, leader) = raft;
            self.tell(What::Raft {
                node,
                role,
                term,
                leader,
            });
        }
        if has_changed.1 {
            let closed = epoch.saturating_sub(mds_node::CLOSED_BEHIND);
            self.tell(What::Epoch {
                node,
                epoch,
                closed,
            });
        }
        if has_changed.2 {
            self.tell(What::Stage {
                node,
                ring: ring.0.0,
                stage: ring.1.to_string(),
                change: view.transition.change.clone(),
            });
        }
    }

    /// Links are cut, or whole again. Those between two nodes are told once if both their
    /// directions are.
    pub(crate) fn links_are(
        &mut self,
        traffic: Traffic,
        pairs: &[(usize, usize)],
        is: &'static str,
    ) {
        for &(from, to) in pairs {
            let is_both = pairs.contains(&(to, from));
            if is_both && from > to {
                continue;
            }
            self.tell(What::Link {
                from: from + 1,
                to: to + 1,
                is,
                one_way: !is_both,
                only: match traffic {
                    Traffic::Everything => None,
                    Traffic::Gossip => Some("gossip"),
                    Traffic::Control => Some("raft"),
                    Traffic::Data => Some("data"),
                },
            });
        }
    }

    /// Each sync of a disk takes so much longer from now on.
    pub(crate) fn disk_is(&mut self, node: usize, by_ns: u64) {
        let (node, slow) = (node + 1, ms(by_ns));
        self.tell(What::Disk { node, slow });
    }

    /// A wall clock is ahead by so much from now on.
    pub(crate) fn clock_is(&mut self, node: usize, by_us: i64) {
        let (node, offset) = (node + 1, by_us as f64 / 1_000.0);
        self.tell(What::Clock { node, offset });
    }

    // ---- disks ---------------------------------------------------------------------------------

    /// A store begins to write a group down, which takes so long.
    pub(crate) fn syncs(&mut self, node: usize, group: &StoreBatch, takes_ns: u64) {
        let merges = group.merges.iter().map(|(_, record)| &record.key);
        let promises = group.asks.iter().filter_map(|(_, ask)| ask.keys.first());
        let batches = group.sequences.iter().filter_map(|op| op.step.batch());
        let batches = batches.flat_map(|batch| batch.writes());
        let keys = merges
            .chain(promises)
            .chain(batches.map(|record| &record.key));
        let keys = keys.filter(|key| self.follows(key));
        let keys: BTreeSet<&Bytes> = keys.collect();
        for key in keys {
            self.tell(What::Sync {
                node: node + 1,
                key: self.name(key),
                takes: ms(takes_ns),
            });
        }
    }

    /// What of a group is to be looked at when it is merged.
    pub(crate) fn group(&self, group: &StoreBatch) -> Group {
        let follows = |record: &Record| self.follows(&record.key);
        let merges = group.merges.iter().filter(|(_, record)| follows(record));
        let hints = group.hints.iter().filter(|(_, record)| follows(record));
        Group {
            merges: merges.cloned().collect(),
            hints: hints.cloned().collect(),
            held: BTreeMap::new(),
        }
    }

    /// A store has merged a group, and may have kept its hints.
    pub(crate) fn merged(&mut self, node: usize, group: &Group, are_hints_kept: bool) {
        for (purpose, record) in &group.merges {
            self.merged_one(node, *purpose, record, group.held.get(&record.key));
        }
        // What else has changed came with a committed batch.
        for record in group.held.values() {
            let is_merged = group.merges.iter().any(|(_, it)| it.key == record.key);
            if self.database.is_some() && self.follows(&record.key) && !is_merged {
                self.merged_one(node, Purpose::Batch, record, Some(record));
            }
        }
        if are_hints_kept {
            for (target, record) in &group.hints {
                self.tell(What::Hint {
                    node: node + 1,
                    target: self.number(*target),
                    key: self.name(&record.key),
                    is: "kept",
                });
            }
        }
    }

    fn merged_one(&mut self, at: usize, purpose: Purpose, record: &Record, held: Option<&Record>) {
        let how = match purpose {
            Purpose::Write => "write",
            Purpose::Accept { .. } => "vote",
            Purpose::Batch => "batch",
            Purpose::Hint => "hint",
            Purpose::Repair => "repair",
            Purpose::Sync => "sync",
            Purpose::Rebuild { .. } => "rebuild",
        };
        let (node, key) = (at + 1, self.name(&record.key));
        let had = self.shown.entry(at).or_default().holds.get(&record.key);
        let had = had.copied();
        let has = held.map(|held| held.version);
        let seen = self.seen(record);
        if has == Some(record.version) {
            // It may have been there already.
            if had != has {
                let holds = &mut self.shown.entry(at).or_default().holds;
                holds.insert(record.key.clone(), record.version);
                self.tell(What::Holds {
                    node,
                    key,
                    record: seen,
                    how,
                });
            }
        } else if has > Some(record.version) {
            self.tell(What::Older {
                node,
                key,
                record: seen,
                how,
            });
        } else {
            self.tell(What::Refused {
                node,
                key,
                record: seen,
                how,
            });
        }
    }

    /// What a store has promised has changed.
    pub(crate) fn promised(&mut self, node: usize, before: &Ledger, ledger: &Ledger) {
        for (partition, entry) in ledger.partitions() {
            let was = before.partition(partition);
            if !self.follows_partition(partition) {
                continue;
            }
            if entry.settled > was.settled {
                self.tell(What::Settled {
                    node: node + 1,
                    partition: partition.0,
                    epoch: entry.settled.0,
                });
            }
            let was_copying = matches!(was.state, PartitionState::Streaming { .. });
            if was_copying && entry.state == PartitionState::Held {
                let from = self.requests.copied_from((node, partition));
                self.tell(What::Copied {
                    node: node + 1,
                    partition: partition.0,
                    from: from.map_or(0, |from| from + 1),
                });
            }
        }
    }

    /// A store shows nothing of a key any more.
    pub(crate) fn collected(&mut self, node: usize, key: &Bytes) {
        if self.follows(key) {
            let shown = self.shown.entry(node).or_default();
            if shown.holds.remove(key).is_some() {
                self.tell(What::Collected {
                    node: node + 1,
                    key: self.name(key),
                });
            }
        }
    }
}

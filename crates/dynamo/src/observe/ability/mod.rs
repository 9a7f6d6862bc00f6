//! Ability: how well each node can fill a role.
//!
//! A node that answers pings may still be unable to work. So each node measures how long its own
//! [`work`] waits for the disk, and reports its [`State`] in its pongs, at once when it changes.
//! What it cannot see itself, lost packets and pauses of its process, its peers find out from its
//! answers ([`network`]). [`Ranking`] combines all this with the disk levels into one [`Ability`].
//! The proposer, the sequencer, the collector, the evictor and reads all choose replicas by it, and
//! the node's [condition](super::condition) shows the same measurement to health checks.
//!
//! If slow disks cannot be avoided, or links are congested, requests [wait](Ranking::grace_ns)
//! beyond their timeout.
//!
//! **Invariants**
//!
//! 1. Safety never depends on ability. Two nodes that disagree only lose time.
//! 2. A node leaves a role only to a node that is strictly more able. A single node, and nodes that
//!    are all equally slow, therefore keep their roles.
//! 3. A node that reports nothing, such as one of an older version, counts as able.

mod network;
mod wiring;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mds_cluster::ClusterView;
use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_protocol::round_trips::distance_of;
use mds_types::database::DatabaseSet;
use mds_types::{NodeId, planted};

use crate::api::{FRONT_RESP, Tag};
use crate::memory::Memory;
use crate::net::links::{Grade, Links};
use crate::replica::space::Disks;
use crate::rings::Replicas;
use crate::wire::{Distance, Pong};

pub use work::{DELAY_NS, Wait};

/// A request waits for slow disks this much longer than its timeout, at most.
const GRACE_NS: u64 = 60_000_000_000;

/// While links are congested, a request waits this much longer than its timeout. Each of its round
/// trips may wait behind a full window.
const CONGESTION_GRACE_NS: u64 = 8_000_000_000;

/// A request that waits beyond its timeout is checked again after this long.
pub const RECHECK_NS: u64 = 100_000_000;

/// How well a node can fill a role for a set of replicas, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ability {
    /// It completes its work in time.
    Able,
    /// Its link to a replica that is alive is down or keeps stalling, so one of them misses writes.
    CutOff,
    /// Its work waits for its disk.
    Slow,
    /// Its answers to most peers stall often: it loses packets, or its process is paused.
    Unstable,
    /// It has used half of its disk reserve, and leaves values to the other replicas.
    LowDisk,
    /// It is not ready: for example it is stopping, its clock is wrong, or its disk has stalled.
    Unready,
    /// It cannot be asked.
    Unreachable,
}

/// What a node finds out about itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum State {
    #[default]
    Normal,
    /// Some work has just waited for the disk.
    Delayed,
    /// That has gone on for seconds.
    Slow,
    Unready,
}

/// The states by their numbers in a pong.
const STATES: [State; 4] = [State::Normal, State::Delayed, State::Slow, State::Unready];

/// What a node has last reported.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Report {
    state: State,
    /// The members that it cannot reach.
    unreachable: Vec<NodeId>,
    /// The largest batch that it has memory for, if it has a limit.
    batch_bytes_max: Option<u64>,
    /// The members that are distant from it. This node's own are in its links.
    distances: Vec<Distance>,
    /// The caches in which it has a gap.
    cache_gaps: DatabaseSet,
    /// Its messages wait in the queue of a link. That moves no role: the load would move with it.
    is_congested: bool,
}

impl Report {
    /// A state that only a newer version knows counts as unready.
    fn of(pong: &Pong) -> Report {
        Report {
            state: *STATES.get(pong.state as usize).unwrap_or(&State::Unready),
            unreachable: pong.unreachable.iter().copied().map(NodeId).collect(),
            batch_bytes_max: pong.batch_bytes_max,
            distances: pong.distances.clone(),
            cache_gaps: DatabaseSet::from_parts(pong.cache_gaps, &pong.other_cache_gaps),
            is_congested: pong.is_congested,
        }
    }

    fn is_lagging(&self) -> bool {
        self.state > State::Normal
    }
}

/// The reports of all members, and the measurements behind this node's own.
#[derive(Debug, Default)]
pub struct Abilities {
    reports: BTreeMap<NodeId, Report>,
    network: network::Verdict,
    is_any_congested: bool,
    /// Whether any node [lags](Abilities::lags). It spares requests the lookups.
    pub is_any_lagging: bool,
    /// Measures the work of this node.
    pub work: work::WorkMeter,
    /// The requests in flight whose Redis clients have chosen a timeout.
    own_timeouts: BTreeSet<u64>,
    /// The caches in which this node has a gap.
    pub own_cache_gaps: DatabaseSet,
}

impl Abilities {
    fn set(&mut self, node: NodeId, report: Report) {
        if self.reports.get(&node) != Some(&report) {
            self.reports.insert(node, report);
            self.summarize();
        }
    }

    fn summarize(&mut self) {
        self.is_any_congested = self.reports.values().any(|report| report.is_congested);
        self.is_any_lagging =
            self.reports.values().any(Report::is_lagging) || !self.network.unstable.is_empty();
    }

    fn reports_lag(&self, node: NodeId) -> bool {
        self.is_any_lagging && self.reports.get(&node).is_some_and(Report::is_lagging)
    }

    /// Whether a node has reported that it is slow or not ready, or is unstable.
    #[inline]
    pub fn lags(&self, node: NodeId) -> bool {
        self.reports_lag(node) || self.is_unstable(node)
    }

    /// Whether most peers of a node complain that its answers stall.
    #[inline]
    pub fn is_unstable(&self, node: NodeId) -> bool {
        self.network.unstable.contains(&node)
    }

    /// Whether the answers of a node are likely to be late at the node that asks.
    #[inline]
    pub(crate) fn answers_late(&self, node: NodeId, asker: NodeId) -> bool {
        self.reports_lag(node)
            || node != asker && (self.is_unstable(node) || self.network.complains(asker, node))
    }

    pub(crate) fn hear(&mut self, now_ns: u64, node: NodeId, pong: &Pong) {
        let unstable = pong
            .unstable
            .iter()
            .map(|id| (NodeId(*id), Grade::Unstable));
        let chronic = pong.chronic.iter().map(|id| (NodeId(*id), Grade::Chronic));
        (self.network).hear(now_ns, node, unstable.chain(chronic).collect());
        self.set(node, Report::of(pong));
    }

    /// Keeps the reports of these nodes only.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&NodeId) -> bool) {
        self.reports.retain(|node, _| is_kept(node));
        self.summarize();
    }

    /// A client has chosen the timeout of this request, so it gets no grace.
    pub fn note_own_timeout(&mut self, tag: Tag) {
        if tag.front == FRONT_RESP {
            self.own_timeouts.insert(tag.id);
        }
    }

    /// These requests have ended.
    pub fn note_answers(&mut self, tags: impl Iterator<Item = Tag>) {
        if !self.own_timeouts.is_empty() {
            for tag in tags.filter(|tag| tag.front == FRONT_RESP) {
                self.own_timeouts.remove(&tag.id);
            }
        }
    }
}

/// The abilities of all nodes, as this node sees them.
#[derive(Clone, Copy)]
pub struct Ranking<'a> {
    /// The members.
    pub view: &'a ClusterView,
    /// Which of them can be reached.
    pub links: &'a Links,
    /// Which of them lack space.
    pub disks: &'a Disks,
    /// What they report about their work.
    pub abilities: &'a Abilities,
    /// Whether this node serves as a replica.
    pub is_serving: bool,
}

impl Ranking<'_> {
    fn report(&self, node: NodeId) -> Option<&Report> {
        self.abilities.reports.get(&node)
    }

    fn is_usable(&self, node: NodeId) -> bool {
        match node == self.view.me {
            true => self.is_serving,
            false => self.links.is_usable(node),
        }
    }

    /// The round trip between two members, as either has measured it. Zero if they are near.
    pub fn distance_ns(&self, one: NodeId, other: NodeId) -> u64 {
        let reported = |from: NodeId, to: NodeId| {
            let distance = self
                .report(from)?
                .distances
                .iter()
                .find(|it| it.node == to.0)?;
            Some(distance_of(Duration::from_micros(distance.us.into())))
        };
        let distance = match (one == self.view.me, other == self.view.me) {
            (true, _) => self.links.round_trips().distance(other),
            (_, true) => self.links.round_trips().distance(one),
            _ => (reported(one, other).max(reported(other, one))).unwrap_or_default(),
        };
        distance.as_nanos() as u64
    }

    /// What impairs a node whichever replicas it works with. It is slow from `slow_from` on.
    fn impairment(&self, node: NodeId, slow_from: State) -> Option<Ability> {
        match self.report(node).map_or(State::Normal, |it| it.state) {
            _ if !self.is_usable(node) => Some(Ability::Unreachable),
            State::Unready => Some(Ability::Unready),
            _ if self.disks.is_scarce(node) => Some(Ability::LowDisk),
            _ if self.abilities.is_unstable(node) => Some(Ability::Unstable),
            state => (state >= slow_from).then_some(Ability::Slow),
        }
    }

    fn judge(&self, node: NodeId, replicas: &Replicas, slow_from: State) -> Ability {
        let by_links = || match self.reaches_live(node, replicas) {
            true => Ability::Able,
            false => Ability::CutOff,
        };
        self.impairment(node, slow_from).unwrap_or_else(by_links)
    }

    /// The ability of a node to work with these replicas.
    pub fn of(&self, node: NodeId, replicas: &Replicas) -> Ability {
        self.judge(node, replicas, State::Delayed)
    }

    /// Whether a node is worse than [`Ability::CutOff`], so that a quorum should not rely on it.
    #[inline]
    pub fn is_impaired(&self, node: NodeId) -> bool {
        self.impairment(node, State::Delayed).is_some()
    }

    /// Whether a node reaches every one of these replicas that the failure detector calls alive.
    /// A link to an unstable replica does not count against it.
    #[inline]
    pub fn reaches_live(&self, node: NodeId, replicas: &Replicas) -> bool {
        let mut others = replicas.nodes().iter();
        !others.any(|other| {
            (self.has_lost(node, *other) || self.abilities.network.is_bad_link(node, *other))
                && self.view.is_alive(*other)
                && !self.abilities.is_unstable(*other)
        })
    }

    /// Whether a node has no working connection to another, as far as it has reported.
    #[inline]
    pub fn has_lost(&self, node: NodeId, other: NodeId) -> bool {
        if node == self.view.me {
            return !self.is_usable(other);
        }
        let report = self.report(node);
        report.is_some_and(|report| report.unreachable.contains(&other))
    }

    /// Whether the links have room for a published message. Peers that are unstable, or do not
    /// answer at all, are not waited for: their subscribers learn that they have missed messages.
    pub fn has_room_to_publish(&self, now_ns: u64) -> bool {
        let mut full = self.links.full_of_messages(now_ns);
        full.all(|peer| self.abilities.is_unstable(peer)) || planted!(PublisherUnthrottled)
    }

    /// The replicas whose links are behind, if able ones meet these needs without them. A write
    /// leaves them a hint, so that other requests do not wait in a long queue.
    pub(crate) fn overloaded(&self, replicas: &Replicas, needs: Needs) -> ReplicaSet {
        let nodes = replicas.nodes();
        let all = ReplicaSet::all(nodes.len() as u8);
        let is_behind = |index: &usize| self.links.behind().contains(&nodes[*index]);
        let behind: ReplicaSet = all.iter().filter(is_behind).collect();
        let others = all.without(behind);
        let able = others
            .iter()
            .filter(|index| !self.is_impaired(nodes[*index]));
        if needs.are_met_by(able.collect()) && !planted!(ThinLinkFlooded) {
            behind
        } else {
            ReplicaSet::EMPTY
        }
    }

    /// Whether one of these replicas is more able than this node.
    pub fn is_outranked(&self, replicas: &Replicas) -> bool {
        let own = self.of(self.view.me, replicas);
        let mut nodes = replicas.nodes().iter();
        own > Ability::Able && nodes.any(|node| self.of(*node, replicas) < own)
    }

    /// Whether this node lags, and one of these replicas should do the work instead.
    pub fn should_step_aside(&self, replicas: impl FnOnce() -> Replicas) -> bool {
        self.abilities.lags(self.view.me) && self.is_outranked(&replicas())
    }

    /// The first of the most able replicas, for a role in the background. Moving such a role costs
    /// a scan, so a short delay of a disk does not count.
    pub fn background_node(&self, replicas: &Replicas) -> Option<NodeId> {
        self.background_node_among(replicas, |_| true)
    }

    /// As [`Ranking::background_node`], among the replicas that have no gap in a cache.
    pub fn evictor(&self, database: u8, replicas: &Replicas) -> Option<NodeId> {
        let lacks_gap = |report: &Report| !report.cache_gaps.contains(database);
        self.background_node_among(replicas, |node| self.report(node).is_none_or(lacks_gap))
    }

    fn background_node_among(
        &self,
        replicas: &Replicas,
        is_eligible: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let mut best = (Ability::Unreachable, None);
        for &node in replicas.nodes().iter().filter(|node| is_eligible(**node)) {
            match self.judge(node, replicas, State::Slow) {
                Ability::Able => return Some(node),
                ability if ability < best.0 => best = (ability, Some(node)),
                _ => {}
            }
        }
        best.1
    }

    /// Whether a node can be asked, and completes its work slowly.
    pub fn is_slow(&self, node: NodeId) -> bool {
        let state = self.report(node).map(|it| it.state);
        matches!(state, Some(State::Delayed | State::Slow))
            && (node == self.view.me || self.links.is_usable(node))
    }

    /// The impaired replicas, if the others meet these needs without them.
    pub fn dispensable(&self, replicas: &Replicas, needs: Needs) -> ReplicaSet {
        let all = ReplicaSet::all(replicas.nodes().len() as u8);
        let is_impaired = |index: &usize| self.is_impaired(replicas.nodes()[*index]);
        let impaired: ReplicaSet = all.iter().filter(is_impaired).collect();
        match needs.are_met_by(all.without(impaired)) {
            true => impaired,
            false => ReplicaSet::EMPTY,
        }
    }

    /// How much longer than its timeout work on these replicas may take, for slow disks or
    /// congested links. A stalled disk is not waited for.
    pub fn grace_ns(&self, replicas: impl FnOnce() -> Replicas) -> u64 {
        let is_any_slow = self.abilities.is_any_lagging
            && (self.is_slow(self.view.me)
                || replicas().nodes().iter().any(|node| self.is_slow(*node)));
        if is_any_slow {
            GRACE_NS
        } else {
            u64::from(self.abilities.is_any_congested) * CONGESTION_GRACE_NS
        }
    }

    /// As [`Ranking::grace_ns`], for a request that may be a client's. Redis clients do not retry.
    /// HTTP clients do, so they keep their timeout, as does a client that has chosen its own.
    pub fn request_grace_ns(&self, tag: Option<Tag>, replicas: impl FnOnce() -> Replicas) -> u64 {
        let own_timeouts = &self.abilities.own_timeouts;
        match tag.is_none_or(|tag| tag.front == FRONT_RESP && !own_timeouts.contains(&tag.id)) {
            true => self.grace_ns(replicas),
            false => 0,
        }
    }

    /// The largest batch that enough of these replicas have memory for. Impaired replicas count
    /// only if every batch needs them, since all commands would wait for one large batch.
    pub fn batch_bytes_max(&self, replicas: &Replicas, needs: Needs, own_memory: &Memory) -> usize {
        let dispensable = self.dispensable(replicas, needs);
        let is_dispensable = |node| {
            replicas
                .index_of(node)
                .is_some_and(|it| dispensable.contains(it))
        };
        let room = |&node: &NodeId| {
            let limit = match node {
                _ if !self.is_usable(node) || is_dispensable(node) => Some(0),
                _ if node == self.view.me => own_memory.batch_bytes_max().map(|it| it as u64),
                _ => self.report(node).and_then(|it| it.batch_bytes_max),
            };
            limit.unwrap_or(u64::MAX)
        };
        let is_taken = |bytes: &u64| {
            let nodes = replicas.nodes().iter().enumerate();
            let takers = nodes.filter(|(_, node)| room(node) >= *bytes);
            needs.are_met_by(takers.map(|(index, _)| index).collect())
        };
        let largest = replicas.nodes().iter().map(room).filter(is_taken).max();
        usize::try_from(largest.unwrap_or(0)).unwrap_or(usize::MAX)
    }
}

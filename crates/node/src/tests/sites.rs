//! Nodes at distant sites: a [`Trio`] of any size whose wires take time, with clients that wait for
//! their replies.

use mds_types::{Quorums, TopologyMember};

use super::sequencer::key;
use super::*;

/// Round trips in milliseconds between [`US`], [`EU`] and [`ASIA`].
pub(super) const WORLD: [[u64; 3]; 3] = [[0, 70, 220], [70, 0, 170], [220, 170, 0]];
pub(super) const US: usize = 0;
pub(super) const EU: usize = 1;
pub(super) const ASIA: usize = 2;

/// Three sites at the greatest supported distance.
pub(super) const FARTHEST: [[u64; 3]; 3] = [[0, 400, 400], [400, 0, 400], [400, 400, 0]];

/// The time moves in such steps. Within a site, messages take none.
pub(super) const STEP_MS: u64 = 5;

/// A request that has ended.
pub(super) struct Call {
    pub node: u64,
    pub took_ms: u64,
    pub result: Result<Outcome, RequestError>,
}

pub(super) struct Sites {
    pub trio: Trio,
    sites: Vec<usize>,
    now_ms: u64,
}

fn view_among(me: NodeId, sites: &[usize], replicas: &str) -> Arc<ClusterView> {
    let mut view = ClusterView::clone(&view_of(me));
    let quorums = Quorums::new(replicas.parse().unwrap(), None, None);
    let config = view.config.take().unwrap().with_quorums(quorums);
    let (mut topology, mut rings) = (Topology::clone(&view.topology), Rings::clone(&view.rings));
    topology.members.clear();
    for (node, site) in (1..).map(id).zip(sites) {
        let mut member = view.members[&id(1)].clone();
        member.info.region = ["us", "eu", "asia"][*site].to_owned();
        topology.members.push(TopologyMember {
            weight: 100,
            placed_as: None,
            zone: format!("z{node}"),
            ..TopologyMember::of(node, &member.info)
        });
        view.members.insert(node, member);
    }
    view.topology = Arc::new(topology);
    (rings.current.topology, rings.current.config) = (view.topology.clone(), config.clone());
    (view.rings, view.config) = (Arc::new(rings), Some(config));
    Arc::new(view)
}

impl Sites {
    /// Node `n` is at `sites[n - 1]`, which is its region. All have measured their distances.
    pub(super) fn new(round_trips_ms: [[u64; 3]; 3], sites: &[usize], replicas: &str) -> Sites {
        let mut world = Sites {
            trio: Trio::of(sites.len() as u64, |me| view_among(me, sites, replicas)),
            sites: sites.to_vec(),
            now_ms: 0,
        };
        for &(from, to) in world.trio.wires.keys() {
            let round_trip_ms = round_trips_ms[world.site_of(from)][world.site_of(to)];
            if round_trip_ms > 0 {
                world.trio.one_way_ms.insert((from, to), round_trip_ms / 2);
            }
        }
        world.pass_ms(4_000);
        world
    }

    /// One node at each site.
    pub(super) fn three(round_trips_ms: [[u64; 3]; 3]) -> Sites {
        Sites::new(round_trips_ms, &[US, EU, ASIA], "3")
    }

    pub(super) fn site_of(&self, node: NodeId) -> usize {
        self.sites[node.0 as usize - 1]
    }

    /// From now on nothing reaches or leaves this site.
    pub(super) fn cut_off(&mut self, site: usize) {
        let wires = self.trio.one_way_ms.keys().copied();
        let cut =
            wires.filter(|(from, to)| self.site_of(*from) == site || self.site_of(*to) == site);
        self.trio.delayed = cut.collect();
        self.trio.unanswered = self.trio.delayed.clone();
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.trio.tick(STEP_MS * 1_000);
        self.trio.run();
    }

    pub(super) fn pass_ms(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step());
    }

    /// A Redis client at each of these nodes sends one request after the other, for this long.
    /// `request` gets the number of the client, and how many it has sent.
    pub(super) fn load(
        &mut self,
        nodes: &[u64],
        ms: u64,
        request: impl Fn(usize, usize) -> (Op, RequestOptions),
    ) -> Vec<Call> {
        let (until_ms, mut calls) = (self.now_ms + ms, Vec::new());
        let mut clients = vec![(0, None); nodes.len()];
        while self.now_ms < until_ms || clients.iter().any(|it| it.1.is_some()) {
            // Clients do not all come back in the same turn.
            for (client, ((sent, waiting), &node)) in clients.iter_mut().zip(nodes).enumerate() {
                if waiting.is_none() && self.now_ms < until_ms {
                    self.trio.next_tag += 1;
                    let (front, id, now) = (api::FRONT_RESP, self.trio.next_tag, self.trio.now);
                    let (op, options) = request(client, *sent);
                    let core = &mut self.trio.node(node).core;
                    core.submit(now, Request { op, options }, Tag { front, id });
                    self.trio.run();
                    (*sent, *waiting) = (*sent + 1, Some((id, self.now_ms)));
                }
            }
            self.step();
            for ((_, waiting), &node) in clients.iter_mut().zip(nodes) {
                if let Some((tag, since_ms)) = *waiting
                    && let Some(result) = self.trio.answers.remove(&tag)
                {
                    let took_ms = self.now_ms - since_ms;
                    *waiting = None;
                    calls.push(Call {
                        node,
                        took_ms,
                        result,
                    });
                }
            }
        }
        calls
    }

    /// The replicas of database 0, in ring order.
    pub(super) fn replicas(&mut self) -> Vec<NodeId> {
        self.replicas_of(&key("k"))
    }

    pub(super) fn replicas_of(&mut self, key: &[u8]) -> Vec<NodeId> {
        let core = &self.trio.node(1).core;
        let replicas = core.rings.write_replicas(core.partition_of(key));
        replicas.nodes().to_vec()
    }

    /// The nodes that take themselves for a sequencer.
    pub(super) fn sequencers(&self) -> Vec<u64> {
        let nodes = self.trio.nodes.iter();
        let leading = nodes.filter(|(_, it)| it.core.stats().sequenced_databases > 0);
        leading.map(|(node, _)| node.0).collect()
    }

    /// The sum of a counter over all nodes.
    pub(super) fn total(&self, counter: impl Fn(&CoreStats) -> u64) -> u64 {
        let nodes = self.trio.nodes.values();
        nodes.map(|it| counter(&it.core.stats())).sum()
    }
}

/// The longest of these calls, which all have to have succeeded.
pub(super) fn longest_ms(calls: &[Call]) -> u64 {
    for call in calls {
        let Call {
            node,
            took_ms,
            result,
        } = call;
        assert!(result.is_ok(), "node {node} after {took_ms} ms: {result:?}");
    }
    calls.iter().map(|it| it.took_ms).max().unwrap()
}

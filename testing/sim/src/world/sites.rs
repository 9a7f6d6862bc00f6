//! Where nodes and clients are, and how long a packet travels from one site to another.
//!
//! Distance is a constant that is added to the delay of every packet. It draws no random number,
//! and it is no fault: it stays when the network heals.

use std::collections::BTreeMap;

/// The sites of a run, numbered from 0.
#[derive(Clone, Default, Debug)]
pub(crate) struct Sites {
    /// The site of each node. Nodes beyond the end are at site 0.
    pub(crate) of_nodes: Vec<usize>,
    /// The `region` of the nodes at each site. At sites beyond the end they have none.
    pub(crate) regions: Vec<String>,
    /// The nodes are dealt over this many zones, which are not apart.
    pub(crate) zones: Option<usize>,
    /// The sites of clients. Any other client is next to whichever node it asks.
    pub(crate) of_clients: BTreeMap<usize, usize>,
    one_way_ns: BTreeMap<(usize, usize), u64>,
    /// The node that each client with a site has asked last.
    asked: BTreeMap<usize, usize>,
}

impl Sites {
    /// Sets the round trip between two sites, nanoseconds. Each direction takes half.
    pub(crate) fn set_round_trip(&mut self, one: usize, other: usize, round_trip_ns: u64) {
        for pair in [(one, other), (other, one)] {
            self.one_way_ns.insert(pair, round_trip_ns / 2);
        }
    }

    pub(crate) fn of_node(&self, node: usize) -> usize {
        self.of_nodes.get(node).copied().unwrap_or(0)
    }

    /// The `region` that a node is started with.
    pub(crate) fn region_of(&self, node: usize) -> String {
        let region = self.regions.get(self.of_node(node));
        region.cloned().unwrap_or_default()
    }

    /// The `zone` of a node. Empty if it has none.
    pub(crate) fn zone_of(&self, node: usize) -> String {
        let zone = self.zones.map(|zones| format!("zone-{}", node % zones + 1));
        zone.unwrap_or_default()
    }

    fn to_node_ns(&self, site: usize, node: usize) -> u64 {
        let pair = (site, self.of_node(node));
        self.one_way_ns.get(&pair).copied().unwrap_or(0)
    }

    /// The distance from one node to another, one way.
    pub(crate) fn between_ns(&self, (from, to): (usize, usize)) -> u64 {
        self.to_node_ns(self.of_node(from), to)
    }

    /// The distance between a client and a node, one way.
    pub(crate) fn client_ns(&self, client: usize, node: usize) -> u64 {
        let site = self.of_clients.get(&client);
        site.map_or(0, |&site| self.to_node_ns(site, node))
    }

    /// The distance that a request travels. Its reply travels as far.
    pub(crate) fn request_ns(&mut self, client: usize, node: usize) -> u64 {
        if self.of_clients.contains_key(&client) {
            self.asked.insert(client, node);
        }
        self.client_ns(client, node)
    }

    /// The distance between a client and the node that it has asked last.
    pub(crate) fn reply_ns(&self, client: usize) -> u64 {
        let node = self.asked.get(&client);
        node.map_or(0, |&node| self.client_ns(client, node))
    }
}

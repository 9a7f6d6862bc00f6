//! Moves clients away from a node that has stopped serving.
//!
//! Client libraries look for another node only when a connection ends, when Sentinel publishes
//! `+switch-master`, or when a Cluster node answers `MOVED`. An error such as `QUORUM` moves none.
//!
//! **Invariants**
//!
//! 1. A node that stops serving closes its subscribers and the connections of its single-Redis
//!    port, once. Later connections stay open, and get errors that name the cause. A graceful stop
//!    closes nothing early, because the node still serves. While a node that is cut off still
//!    counts as serving, it closes a connection instead of answering `QUORUM`, which terminates
//!    some queue workers. The only member closes nothing: its clients have no other node.
//! 2. When a member stops serving, every node that knows most members to serve publishes
//!    `+switch-master` to its own subscribers, for each master name in use ([`SWITCH_AFTER`]).
//! 3. A name is in use once a client has asked any node about it. Without Sentinel clients, nothing
//!    is published.
//! 4. Nodes tell each other their addresses, the names in use and the hosts of Cluster clients
//!    ([`News`]). A client may ask one node, and depend on another.
//! 5. A node names itself as the master while it serves. To a client that cannot survive the loss
//!    of both at once ([`needs_partner`]) it names the nearest other node. It keeps to that
//!    while it serves, unless it is in another region and a node of this region has returned.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use mds_node::api::{Now, Submit};
use mds_node::wire::{News, Publish};
use mds_types::{FifoMap, NodeId};

use super::nearest::client_nodes;
use crate::commands::host_and_port;
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::front::RespFront;
use crate::pubsub::subscriptions::Subscriptions;
use crate::slab::Key;

/// Where Sentinel announces a new master.
pub(crate) const SWITCH_CHANNEL: &str = "+switch-master";

/// When a switch is published, after a member went down. The first delay keeps a slow reply from
/// moving clients. The repetition overrules a node that named itself before it knew it was cut off.
const SWITCH_AFTER: [Duration; 2] = [Duration::from_millis(400), Duration::from_millis(2_500)];

/// The most master names that are remembered. The oldest is forgotten first.
const NAMES_MAX: usize = 256;

/// The most hosts of Cluster clients that are remembered.
pub(super) const HOSTS_MAX: usize = 4_096;

/// Longer names are answered, but not remembered.
const NAME_BYTES_MAX: usize = 256;

/// What a node tells Sentinel clients.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SentinelSettings {
    /// `host:port` of the single-Redis port. An empty host means the member's host, and an empty
    /// address that the node has no such port.
    pub address: String,
    /// The names that `SENTINEL MASTERS` always lists.
    pub names: Vec<String>,
    /// Where the port listens that serves only Sentinel clients.
    pub listen: Option<SocketAddr>,
    /// Where the replica port listens.
    pub replica_listen: Option<SocketAddr>,
}

/// The latest distinct texts, oldest first.
#[derive(Debug, Default)]
struct Latest<const MAX: usize>(FifoMap<String, (), MAX>);

impl<const MAX: usize> Latest<MAX> {
    fn contains(&self, text: &str) -> bool {
        self.0.get(text).is_some()
    }

    /// Returns the texts that are new.
    fn add(&mut self, texts: &[String]) -> Vec<String> {
        let mut added = Vec::new();
        for text in texts {
            if text.len() <= NAME_BYTES_MAX && !self.contains(text) {
                self.0.push(text.clone(), ());
                added.push(text.clone());
            }
        }
        added
    }
}

/// What a front-end knows in order to move clients.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    pub(crate) settings: SentinelSettings,
    /// The other nodes' [`SentinelSettings::address`]. An older node reports none.
    addresses: BTreeMap<NodeId, String>,
    /// The other nodes' [`SentinelSettings::listen`].
    sentinel_ports: BTreeMap<NodeId, SocketAddr>,
    /// The other nodes' [`SentinelSettings::replica_listen`].
    replica_ports: BTreeMap<NodeId, SocketAddr>,
    names: Latest<NAMES_MAX>,
    /// Hosts from which the slot map was requested.
    cluster_hosts: Latest<HOSTS_MAX>,
    /// Members that do not serve, since when, and how often that was published.
    down: BTreeMap<NodeId, (u64, usize)>,
    /// Those of the Sentinel port, which receive only `+switch-master`.
    pub(crate) subscriptions: Subscriptions,
    /// The other node that was last named as the master.
    partner: Option<NodeId>,
    was_serving: bool,
    /// A request has found no quorum since most members went down.
    is_cut_off: bool,
}

impl Failover {
    /// Remembers master names that clients have asked for, and hosts that have asked for the slot
    /// map. Returns those that are new, which other nodes may have to learn.
    pub(crate) fn note(&mut self, names: &[String], cluster_hosts: &[String]) -> Option<News> {
        let news = News {
            master_names: self.names.add(names),
            cluster_hosts: self.cluster_hosts.add(cluster_hosts),
            ..News::default()
        };
        (!news.master_names.is_empty() || !news.cluster_hosts.is_empty()).then_some(news)
    }

    /// Whether a Cluster client runs on the host of this `host:port`.
    pub(crate) fn has_cluster_client(&self, peer: &str) -> bool {
        self.cluster_hosts.contains(host_and_port(peer).0)
    }

    /// The configured names, and then the others that are in use.
    pub(crate) fn listed_names(&self) -> impl Iterator<Item = &String> {
        let configured = &self.settings.names;
        let asked = self.names.0.keys();
        let asked = asked.filter(|name| !configured.contains(name));
        configured.iter().chain(asked)
    }

    /// Whether a client without a login may add a name. Others must not displace those in use.
    pub(crate) fn admits_name(&self, name: &String) -> bool {
        self.settings.names.contains(name) || self.names.0.keys().count() < NAMES_MAX / 2
    }

    /// Everything that a node needs which may have missed news.
    pub(crate) fn all_news(&self) -> News {
        let text = |listen: Option<SocketAddr>| listen.as_ref().map(SocketAddr::to_string);
        News {
            single_addr: self.settings.address.clone(),
            sentinel_addr: text(self.settings.listen).unwrap_or_default(),
            replica_addr: text(self.settings.replica_listen).unwrap_or_default(),
            master_names: self.names.0.keys().cloned().collect(),
            cluster_hosts: self.cluster_hosts.0.keys().cloned().collect(),
            ..News::default()
        }
    }

    pub(crate) fn on_news(&mut self, from: NodeId, news: &News) {
        if !news.single_addr.is_empty() {
            self.addresses.insert(from, news.single_addr.clone());
        } else if news.begins {
            self.addresses.remove(&from);
        }
        for (ports, address) in [
            (&mut self.sentinel_ports, &news.sentinel_addr),
            (&mut self.replica_ports, &news.replica_addr),
        ] {
            if let Ok(listen) = address.parse() {
                ports.insert(from, listen);
            } else if news.begins {
                ports.remove(&from);
            }
        }
        self.note(&news.master_names, &news.cluster_hosts);
    }

    /// The node that a Sentinel client should use.
    pub(crate) fn master(&mut self, needs_partner: bool, core: &dyn Submit) -> Option<NodeId> {
        if self.is_cut_off && are_most_down(core) {
            return None;
        }
        let nodes = client_nodes(core);
        let first = *nodes.all().iter().find(|node| core.serves(**node))?;
        if !needs_partner {
            return Some(first);
        }
        let is_fit = |node: &NodeId| core.serves(*node) && self.is_reachable(*node, core);
        let choose = |among: &[NodeId]| {
            let kept = self.partner.filter(|partner| among.contains(partner));
            kept.iter().chain(among).copied().find(is_fit)
        };
        self.partner = choose(nodes.local()).or_else(|| choose(nodes.all()));
        self.partner.or(Some(first))
    }

    /// Whether another node has a single-Redis port that this node's clients can connect to.
    fn is_reachable(&self, node: NodeId, core: &dyn Submit) -> bool {
        let is_local = |address: &str| is_loopback(host_and_port(address).0);
        let known = self.addresses.get(&node).zip(core.view().info(node));
        known.is_some_and(|(address, info)| {
            !is_local(address) || is_local(&info.peer_addr) && is_local(&self.settings.address)
        })
    }

    /// Where clients reach a node's single-Redis port.
    pub(crate) fn address(&self, node: NodeId, core: &dyn Submit) -> Option<(String, u16)> {
        let view = core.view();
        let info = view.info(node)?;
        let own = &self.settings.address;
        let reported = (node == view.me).then_some(own);
        let (host, port) = match reported.or(self.addresses.get(&node)) {
            Some(address) => host_and_port(address),
            // Assume that its port is as far from its Cluster port as this node's.
            None => {
                let port = |address: &str| i32::from(host_and_port(address).1);
                let port = port(own) + port(&info.resp_addr) - port(&view.my_info.resp_addr);
                ("", u16::try_from(port).ok()?)
            }
        };
        if !host.is_empty() {
            return Some((host.to_owned(), port));
        }
        let hosts = [&info.resp_addr, &info.peer_addr].map(|addr| host_and_port(addr).0);
        let hosts = hosts.into_iter().filter(|host| !host.is_empty());
        Some((hosts.min_by_key(|host| is_loopback(host))?.to_owned(), port))
    }

    /// Where clients reach another node's Sentinel port, if it has reported one that they can.
    pub(crate) fn sentinel_address(
        &self,
        node: NodeId,
        core: &dyn Submit,
    ) -> Option<(String, u16)> {
        self.address_of(*self.sentinel_ports.get(&node)?, node, core)
    }

    /// Where clients reach a node's replica port, if it has one that they can.
    pub(crate) fn replica_address(&self, node: NodeId, core: &dyn Submit) -> Option<(String, u16)> {
        let own = self
            .settings
            .replica_listen
            .filter(|_| node == core.view().me);
        self.address_of(own.or(self.replica_ports.get(&node).copied())?, node, core)
    }

    fn address_of(
        &self,
        listen: SocketAddr,
        node: NodeId,
        core: &dyn Submit,
    ) -> Option<(String, u16)> {
        let (host, _) = self.address(node, core)?;
        if listen.ip().is_unspecified() {
            return Some((host, listen.port()));
        }
        let is_reachable = !listen.ip().is_loopback() || is_loopback(&host);
        is_reachable.then(|| (listen.ip().to_string(), listen.port()))
    }

    /// The nodes whose loss is to be published now, by a node that knows most members to serve.
    fn due_switches(&mut self, now: Now, core: &dyn Submit) -> Vec<NodeId> {
        let members = &core.view().members;
        let is_down = |node: &NodeId| members.contains_key(node) && !core.serves(*node);
        self.down.retain(|node, _| is_down(node));
        let mut due = Vec::new();
        for node in members.keys().copied().filter(is_down) {
            let (since_ns, times) = self.down.entry(node).or_insert((now.mono_ns, 0));
            let down = Duration::from_nanos(now.mono_ns.saturating_sub(*since_ns));
            if SWITCH_AFTER.get(*times).is_some_and(|after| down >= *after) {
                *times += 1;
                due.push(node);
            }
        }
        due
    }

    /// One `+switch-master` message for each name in use.
    fn switches(&mut self, old: NodeId, to_partner: bool, core: &dyn Submit) -> Vec<Publish> {
        let new = self
            .master(to_partner, core)
            .and_then(|new| self.address(new, core));
        let Some((old, new)) = self.address(old, core).zip(new) else {
            return Vec::new();
        };
        let message = |name| Publish {
            channel: Bytes::from_static(SWITCH_CHANNEL.as_bytes()),
            message: format!("{name} {} {} {} {}", old.0, old.1, new.0, new.1).into(),
            is_sharded: false,
        };
        self.names.0.keys().map(message).collect()
    }
}

/// Whether a client needs a master other than its Sentinel. With its default timeouts, go-redis
/// never gives up on a Sentinel that does not answer.
pub(crate) fn needs_partner(conn: &Conn) -> bool {
    conn.client.uses("go-redis")
}

fn is_loopback(host: &str) -> bool {
    host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn are_most_down(core: &dyn Submit) -> bool {
    let members = &core.view().members;
    2 * members.keys().filter(|node| !core.serves(**node)).count() > members.len()
}

impl RespFront {
    /// A request has found no quorum. A connection that was opened just now, as by `redis-cli`,
    /// gets the error in any case.
    pub(crate) fn on_no_quorum(&mut self, now: Now, asker: Option<Key>, core: &dyn Submit) {
        if !core.serves(core.view().me) || !are_most_down(core) {
            return;
        }
        self.shared.failover.is_cut_off = true;
        let is_lasting = |conn: &Conn| conn.client.age_and_idle(now).0 > 0;
        if let Some(key) = asker
            && self.conns.get(key).is_some_and(is_lasting)
        {
            self.cut_if_single(key);
        }
    }

    fn cut_if_single(&mut self, key: Key) {
        if self
            .conns
            .get(key)
            .is_some_and(|conn| conn.space != Space::Cluster)
        {
            self.cut(key);
        }
    }

    /// Names the same master to each subscriber as its next question would.
    fn publish_switch(&mut self, old: NodeId, core: &dyn Submit) {
        for to_partner in [false, true] {
            for message in self.shared.failover.switches(old, to_partner, core) {
                let mut receivers = self.shared.subscriptions.receivers(&message);
                receivers.extend(self.shared.failover.subscriptions.receivers(&message));
                receivers.retain(|(id, _)| {
                    let conn = self.by_id.get(id).and_then(|key| self.conns.get(*key));
                    conn.is_some_and(|conn| needs_partner(conn) == to_partner)
                });
                self.deliver(receivers);
            }
        }
    }

    /// Closes connections and publishes switches, if a node has stopped serving.
    pub(crate) fn fail_over(&mut self, now: Now, core: &dyn Submit) {
        let failover = &mut self.shared.failover;
        // Other nodes are not told of these.
        failover.subscriptions.take_changed();
        let is_serving = core.serves(core.view().me);
        let has_stopped = std::mem::replace(&mut failover.was_serving, is_serving) && !is_serving;
        if are_most_down(core) {
            // This node may be cut off. It publishes the rest when it is back in touch.
            failover.down.clear();
        } else {
            failover.is_cut_off = false;
            for old in failover.due_switches(now, core) {
                self.publish_switch(old, core);
            }
        }
        if has_stopped && !core.is_leaving() && core.view().members.len() > 1 {
            // A node that is cut off cannot know which messages it misses.
            self.close_subscribers();
            for key in self.by_id.values().copied().collect::<Vec<_>>() {
                self.cut_if_single(key);
            }
        }
    }
}

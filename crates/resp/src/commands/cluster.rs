//! `CLUSTER`: which node holds which slots, in the words of Redis Cluster.
//!
//! Redis has one master per slot; here all replicas are equal, and any node takes any request. So
//! that a cluster client goes straight to a node that holds the key, the first replica of a
//! partition that serves is called its master, and the others its replicas. A client that guesses
//! wrong is still served; now and then one hears `MOVED`, so that it looks at the map ([`moved`]).
//!
//! If this node's region has replicas of its own, no reply names a node of another region
//! ([`client_nodes`]).
//!
//! **Invariant**: as long as any of those nodes serves, no other is named: none that is dead,
//! starting, about to stop or unfit. Clients would get errors there.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use mds_cluster::{ClusterView, MemberState};
use mds_commands::{Args, Reply, Spec};
use mds_node::api::Submit;
use mds_protocol::Placement;
use mds_types::limits::SLOT_COUNT;
use mds_types::slot::{partition_of_slot, slot_of, slots_of};
use mds_types::{NodeId, PartitionId};

use super::{Call, NO_CLUSTER, Planned, keyspace, reply};
use crate::jobs::WalkKind;
use crate::nodes::nearest::client_nodes;
use crate::nodes::routing::Routing;

/// The library that adds up what all masters answer to `DBSIZE`, `KEYS` and `SCAN`.
const LETTUCE: &str = "Lettuce";

pub(super) fn cluster(call: &mut Call<'_>) -> Planned {
    if !call.is_cluster() {
        return Err(NO_CLUSTER.into());
    }
    let sub = call.arg(1).to_ascii_uppercase();
    if matches!(sub.as_slice(), b"NODES" | b"SLOTS" | b"SHARDS") {
        let host = host_and_port(&call.conn.peer).0.to_owned();
        if call.conn.client.uses(LETTUCE) {
            let map = hash_of(&ranges_now(call));
            let given = &mut call.shared.map.given_to_lettuce;
            match given.get_mut(&host) {
                Some(known) => *known = map,
                None => _ = given.push(host.clone(), map),
            }
        }
        let news = call.shared.failover.note(&[], &[host]);
        call.shared.peers.outgoing.extend(news);
    }
    match sub.as_slice() {
        b"INFO" => info(call),
        b"NODES" => nodes(call),
        b"SLOTS" => slots(call),
        b"SHARDS" => shards(call),
        b"MYID" => reply(Reply::string(long_id(call.view.me))),
        b"KEYSLOT" => reply(Reply::Integer(i64::from(slot_of(call.arg(2))))),
        b"COUNTKEYSINSLOT" => {
            let slot = checked_slot(call.integer(2)?).ok_or("ERR Invalid slot")?;
            let partition = partition_of_slot(slot, call.partition_count()?);
            keyspace::walk_slot(WalkKind::CountInSlot(slot), partition)
        }
        b"GETKEYSINSLOT" => {
            let (slot, most) = (call.integer(2)?, call.integer(3)?);
            let invalid = "ERR Invalid slot or number of keys";
            let slot = checked_slot(slot).ok_or(invalid)?;
            let most = usize::try_from(most).map_err(|_| invalid)?;
            let partition = partition_of_slot(slot, call.partition_count()?);
            keyspace::walk_slot(WalkKind::KeysInSlot(slot, most), partition)
        }
        _ => call.other_subcommand(),
    }
}

/// The partitions whose keys a client counts and lists on other nodes. None, unless it is
/// [`LETTUCE`] and its host has the present map: an outdated one may lack those nodes.
pub(super) fn listed_elsewhere(call: &Call<'_>) -> BTreeSet<u16> {
    if !call.is_cluster() || !call.conn.client.uses(LETTUCE) {
        return BTreeSet::new();
    }
    let (host, ranges) = (host_and_port(&call.conn.peer).0, ranges_now(call));
    if call.shared.map.given_to_lettuce.get(host) != Some(&hash_of(&ranges)) {
        return BTreeSet::new();
    }
    let count = call.core.ring().partition_count();
    let partition = |slot| partition_of_slot(slot, count).0;
    let others = ranges
        .iter()
        .filter(|it| it.nodes.first() != Some(&call.view.me));
    others
        .flat_map(|it| partition(it.first)..=partition(it.last))
        .collect()
}

fn hash_of(map: &[Range]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(map)
}

/// What a client hears that goes by the map, when it is to look at it again.
pub(super) fn moved(call: &mut Call<'_>, spec: &Spec) -> Option<Cow<'static, str>> {
    if !call.is_cluster() {
        return None;
    }
    if matches!(call.conn.routing, Routing::New) {
        call.conn.routing = Routing::watched(map_changes(call));
    }
    let has_one_key = spec.keys.range() == [1; 3];
    if !has_one_key {
        return None;
    }
    let is_serving = call.core.serves(call.view.me);
    if is_serving && call.conn.routing == Routing::Anywhere {
        return None;
    }
    let (placement, me) = (call.core.ring(), call.view.me);
    if placement.partition_count() == 0 {
        return None;
    }
    let own_bits = call.shared.map.own_bits(&placement, me);
    // A node that comes first for all keys, as a single one does, learns nothing from them.
    if is_serving && own_bits == 0.0 && matches!(call.conn.routing, Routing::Watched { .. }) {
        return None;
    }
    let slot = slot_of(call.arg(1));
    let partition = partition_of_slot(slot, placement.partition_count());
    call.conn.routing.note(partition, &placement, me, own_bits);
    // Among others some libraries do not follow it.
    if !call.conn.is_alone() {
        return None;
    }
    if !is_serving && let Some(other) = escape(call, placement.replicas(partition)) {
        return moved_to(call.view, slot, other);
    }
    if !matches!(call.conn.routing, Routing::ByMap { .. }) {
        return None;
    }
    let (now_ns, changes) = (call.now.mono_ns, map_changes(call));
    let replicas = placement.replicas(partition).iter().copied();
    let serving = replicas.filter(|&node| call.core.serves(node));
    let other = call
        .conn
        .routing
        .redirect_target(now_ns, me, changes, serving)?;
    moved_to(call.view, slot, other)
}

/// How often a node has come or gone.
fn map_changes(call: &mut Call<'_>) -> u32 {
    let on_ring = call.view.topology.members.iter().map(|member| member.node);
    let serving = on_ring.filter(|&node| call.core.serves(node));
    call.shared.map.changes(call.now.mono_ns, serving)
}

/// Another replica for a Cluster client to try, if this node is cut off and would only answer
/// `QUORUM`. Keys do not identify a client that names few, or whose map is old. So a lasting
/// connection counts as a Cluster client's if its host has asked for the slot map.
fn escape(call: &Call<'_>, replicas: &[NodeId]) -> Option<NodeId> {
    let conn = &call.conn;
    let follows_map = matches!(conn.routing, Routing::ByMap { .. })
        || conn.client.age_and_idle(call.now).0 > 0
            && call.shared.failover.has_cluster_client(&conn.peer);
    // With quorums of its own, a client may be served here.
    let quorums = (
        conn.session.consistency.read_quorum,
        conn.session.consistency.write_quorum,
    );
    let is_cut_off = !replicas.iter().any(|node| call.core.serves(*node));
    let other = replicas.iter().copied().find(|node| *node != call.view.me);
    other.filter(|_| is_cut_off && follows_map && quorums == (None, None))
}

fn moved_to(view: &ClusterView, slot: u16, node: NodeId) -> Option<Cow<'static, str>> {
    let (host, port) = address(view, node);
    let is_known = !host.is_empty() && port != 0;
    is_known.then(|| format!("MOVED {slot} {host}:{port}").into())
}

fn checked_slot(slot: i64) -> Option<u16> {
    u16::try_from(slot).ok().filter(|slot| *slot < SLOT_COUNT)
}

/// A node id in the 40 digits that Redis clients expect.
pub(super) fn long_id(node: NodeId) -> String {
    format!("{node}{:024}", 0)
}

/// Splits `host:port`. A host that means "any" becomes empty: clients then use the one they are
/// connected to.
pub(crate) fn host_and_port(addr: &str) -> (&str, u16) {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, ""));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host = if matches!(host, "0.0.0.0" | "::") {
        ""
    } else {
        host
    };
    (host, port.parse().unwrap_or(0))
}

/// Adjacent slots with the same nodes.
#[derive(Hash)]
struct Range {
    first: u16,
    last: u16,
    /// The nodes to send clients to.
    nodes: Vec<NodeId>,
}

fn ranges(core: &dyn Submit, placement: &Placement) -> Vec<Range> {
    let me = core.view().me;
    let for_client = client_nodes(core);
    let serving = for_client.for_cluster_client().iter().copied();
    let serving = serving.filter(|&node| core.serves(node));
    let nearest = serving.clone().next();
    let serving = BTreeSet::from_iter(serving);
    let mut ranges: Vec<Range> = Vec::new();
    for partition in (0..placement.partition_count()).map(PartitionId) {
        let replicas = placement.replicas(partition);
        let mut nodes = replicas.to_vec();
        nodes.retain(|node| serving.contains(node));
        if nodes.is_empty() {
            // Any node takes any request. If none is known to serve, this one may be cut off.
            nodes = match nearest {
                Some(nearest) => vec![nearest],
                None => replicas.to_vec(),
            };
            nodes.sort_by_key(|node| *node == me);
        }
        let (first, last) = slots_of(partition, placement.partition_count());
        match ranges.last_mut() {
            _ if nodes.is_empty() => {}
            Some(range) if range.nodes == nodes => range.last = last,
            _ => ranges.push(Range { first, last, nodes }),
        }
    }
    ranges
}

fn ranges_now(call: &Call<'_>) -> Vec<Range> {
    match call.view.config {
        Some(_) => ranges(call.core, &call.core.ring()),
        None => Vec::new(),
    }
}

fn address(view: &ClusterView, node: NodeId) -> (String, u16) {
    let addr = view.info(node).map_or("", |info| info.resp_addr.as_str());
    let (host, port) = host_and_port(addr);
    (host.to_owned(), port)
}

/// Moves those ranges to the front that name further nodes as replicas of a node named before.
/// redis-py gives a node the role in which the map names it first, and scans each master. So it
/// finds one master, and gets each key once.
fn replicas_named_first(mut ranges: Vec<Range>) -> Vec<Range> {
    let mut named = BTreeSet::new();
    let mut first = Vec::new();
    while let Some(at) = ranges.iter().position(|range| {
        let is_named = |node: &NodeId| named.contains(node);
        (named.is_empty() || range.nodes.first().is_some_and(is_named))
            && !range.nodes.iter().all(is_named)
    }) {
        let range = ranges.remove(at);
        named.extend(range.nodes.iter().copied());
        first.push(range);
    }
    first.extend(ranges);
    first
}

fn slots(call: &mut Call<'_>) -> Planned {
    let ranges = replicas_named_first(ranges_now(call));
    let node = |&node: &NodeId| {
        let (host, port) = address(call.view, node);
        Reply::Array(vec![
            Reply::string(host),
            Reply::Integer(i64::from(port)),
            Reply::string(long_id(node)),
            Reply::Array(Vec::new()),
        ])
    };
    let ranges = ranges.iter().map(|range| {
        let mut fields = vec![
            Reply::Integer(i64::from(range.first)),
            Reply::Integer(i64::from(range.last)),
        ];
        fields.extend(range.nodes.iter().map(node));
        Reply::Array(fields)
    });
    reply(Reply::Array(ranges.collect()))
}

/// One shard for each list of nodes that occurs, in the order of their first slots.
fn shards(call: &mut Call<'_>) -> Planned {
    let mut shards: Vec<(Vec<NodeId>, Vec<Reply>)> = Vec::new();
    for range in ranges_now(call) {
        let bounds = [range.first, range.last].map(|slot| Reply::Integer(i64::from(slot)));
        match shards.iter_mut().find(|(nodes, _)| *nodes == range.nodes) {
            Some((_, slots)) => slots.extend(bounds),
            None => shards.push((range.nodes, bounds.to_vec())),
        }
    }
    let shards = shards.into_iter().map(|(nodes, slots)| {
        let nodes = nodes.iter().enumerate();
        let nodes = nodes.map(|(place, &node)| shard_node(call.core, node, place == 0));
        Reply::fields([
            ("slots", Reply::Array(slots)),
            ("nodes", Reply::Array(nodes.collect())),
        ])
    });
    reply(Reply::Array(shards.collect()))
}

fn shard_node(core: &dyn Submit, node: NodeId, first: bool) -> Reply {
    let (host, port) = address(core.view(), node);
    let role = if first { "master" } else { "replica" };
    let health = if core.serves(node) { "online" } else { "fail" };
    Reply::fields([
        ("id", Reply::string(long_id(node))),
        ("port", Reply::Integer(i64::from(port))),
        ("ip", Reply::string(host.clone())),
        ("endpoint", Reply::string(host)),
        ("role", Reply::text(role)),
        ("replication-offset", Reply::Integer(0)),
        ("health", Reply::text(health)),
    ])
}

/// The slots that a node comes first for, adjacent ones merged.
fn slots_first_served_by(node: NodeId, ranges: &[Range]) -> Vec<(u16, u16)> {
    let mut slots: Vec<(u16, u16)> = Vec::new();
    for range in ranges
        .iter()
        .filter(|range| range.nodes.first() == Some(&node))
    {
        match slots.last_mut() {
            Some((_, last)) if *last + 1 == range.first => *last = range.last,
            _ => slots.push((range.first, range.last)),
        }
    }
    slots
}

/// One line for this node and for each of the client's nodes that serves. All are masters, each of
/// the slots that it comes first for.
fn nodes(call: &mut Call<'_>) -> Planned {
    let ranges = ranges_now(call);
    let view = call.view;
    let mut nodes = client_nodes(call.core).for_cluster_client().to_vec();
    nodes.sort_unstable();
    let is_named = |node: &NodeId| {
        let has_slots = ranges.iter().any(|range| range.nodes.first() == Some(node));
        *node == view.me || has_slots || call.core.serves(*node)
    };
    nodes.retain(is_named);
    let mut text = String::new();
    for node in nodes {
        // An IPv6 address has no brackets here: clients split at the last colon.
        let (host, port) = address(view, node);
        let alive = node == view.me || call.core.serves(node);
        let flags = match (node == view.me, alive) {
            (true, _) => "myself,master",
            (false, true) => "master",
            (false, false) => "master,fail?",
        };
        let link = if alive { "connected" } else { "disconnected" };
        let _ = write!(
            text,
            "{} {host}:{port}@{port} {flags} - 0 0 {} {link}",
            long_id(node),
            view.topology.version,
        );
        for (first, last) in slots_first_served_by(node, &ranges) {
            let _ = match first == last {
                true => write!(text, " {first}"),
                false => write!(text, " {first}-{last}"),
            };
        }
        text.push('\n');
    }
    reply(Reply::verbatim(text.into()))
}

fn info(call: &mut Call<'_>) -> Planned {
    let slots_served: u32 = ranges_now(call)
        .iter()
        .map(|range| u32::from(range.last - range.first) + 1)
        .sum();
    let view = call.view;
    let serves = matches!(view.standing, MemberState::Active | MemberState::Waiting);
    let state = if serves && slots_served > 0 {
        "ok"
    } else {
        "fail"
    };
    let version = view.topology.version;
    let text = format!(
        "cluster_state:{state}\ncluster_slots_assigned:{slots_served}\n\
         cluster_slots_ok:{slots_served}\ncluster_slots_pfail:0\ncluster_slots_fail:0\n\
         cluster_known_nodes:{}\ncluster_size:{}\ncluster_current_epoch:{version}\n\
         cluster_my_epoch:{version}\n",
        view.members.len().max(1),
        view.topology.members.len(),
    );
    reply(Reply::verbatim(text.replace('\n', "\r\n").into()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mds_types::random::SplitMix64;

    use super::*;

    /// 256 ranges, each on three of so many nodes.
    fn map_of(nodes: u64) -> Vec<Range> {
        let mut random = SplitMix64::new(nodes);
        let range = |slot| {
            let mut all = Vec::from_iter((1..=nodes).map(NodeId));
            let draw = |_| all.swap_remove(random.below(all.len() as u64) as usize);
            Range {
                first: slot,
                last: slot,
                nodes: (0..3).map(draw).collect(),
            }
        };
        (0..256).map(range).collect()
    }

    fn masters_of_redis_py(map: &[Range]) -> usize {
        let mut is_master = BTreeMap::new();
        for (place, node) in map.iter().flat_map(|range| range.nodes.iter().enumerate()) {
            is_master.entry(node).or_insert(place == 0);
        }
        is_master.values().filter(|is_master| **is_master).count()
    }

    #[test]
    fn redis_py_finds_one_master_among_the_same_ranges() {
        assert!(masters_of_redis_py(&map_of(12)) > 1);
        for nodes in [3, 4, 12, 60] {
            let mut map = replicas_named_first(map_of(nodes));
            assert_eq!(masters_of_redis_py(&map), 1, "{nodes} nodes");
            assert!(nodes > 3 || map.is_sorted_by_key(|range| range.first));
            map.sort_by_key(|range| range.first);
            assert_eq!(hash_of(&map), hash_of(&map_of(nodes)));
        }
    }
}

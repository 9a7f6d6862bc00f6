//! The same command on every host: what a node finds out about the hosts of `--join` before it
//! starts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::Duration;

use mds_cli::address::host_of;
use mds_cli::output::Failure;
use mds_cluster::membership::{self, HostReply, Introduction, StartRefusal};
use mds_types::ClusterConfig;

use super::home::Stored;
use super::role::Request;
use super::{advice, home, probe};
use crate::config::NodeConfig;
use crate::network::names;

/// How long a node waits for the names of other hosts: an empty one, and one that has data.
const NAME_PATIENCE_EMPTY: Duration = Duration::from_secs(20);
const NAME_PATIENCE: Duration = Duration::from_secs(120);

/// The hosts that are to be one cluster. A shorter `--join` only names a way into a cluster.
pub(super) fn hosts(join: &[String]) -> &[String] {
    if join.len() >= ClusterConfig::default().replicas.into() {
        join
    } else {
        &[]
    }
}

/// Waits while a listed name that does not resolve may be this node's, and the node needs to know.
/// `find_itself` is asked again after each pause, and its last answer is returned.
pub(super) fn await_own_name(
    request: &Request,
    stored: &Stored,
    find_itself: impl Fn() -> Option<IpAddr>,
) -> Result<Option<IpAddr>, Failure> {
    let listed = hosts(&request.join);
    let is_member = stored.has_cluster() && stored.membership.is_some();
    let can_join = || {
        let answers = probe::ask_before_start(listed, &request.tokens, &Introduction::default());
        answers
            .unwrap_or_default()
            .iter()
            .any(|answer| match &answer.reply {
                HostReply::Node { introduction, .. } => !introduction.cluster.is_none(),
                HostReply::OlderNode { .. } => true,
                HostReply::Failed(_) => false,
            })
    };
    let patience = if stored.has_cluster() {
        NAME_PATIENCE
    } else {
        NAME_PATIENCE_EMPTY
    };
    let mut own_ip = None;
    names::wait_for("--join", patience, || {
        // Names are looked up first, so that none of them can appear between the two steps.
        let unresolved = listed
            .iter()
            .filter(|host| !is_member && host.to_socket_addrs().is_err());
        let mut unresolved = Vec::from_iter(unresolved.map(|host| host_of(host).to_owned()));
        own_ip = find_itself();
        if own_ip.is_some() || !unresolved.is_empty() && !stored.has_cluster() && can_join() {
            unresolved.clear();
        }
        unresolved
    })?;
    Ok(own_ip)
}

/// Refuses the start of a node that is a cluster by itself, if a listed host has another database
/// or may still have one. Such a node must not even gossip: empty hosts could join the wrong one.
pub(super) fn check_for_rivals(
    dir: &Path,
    request: &Request,
    stored: &Stored,
) -> Result<(), Failure> {
    let listed = hosts(&request.join);
    if listed.is_empty() || !stored.is_cluster_by_itself() && !stored.has_met_rival {
        return Ok(());
    }
    let me = Introduction {
        node: stored.node.unwrap_or_default(),
        cluster: stored.cluster,
        is_whole_ring: true,
        former_clusters: stored.whole_ring.clone().unwrap_or_default(),
        ..Introduction::default()
    };
    let answers = probe::ask_before_start(listed, &stored.tokens, &me)?;
    let checked = membership::check_start(&me, stored.has_met_rival, &answers);
    let noted = match &checked {
        Err(StartRefusal::Rival(rival)) => home::note_rival(dir, rival),
        Ok(()) if stored.has_met_rival => home::forget_rival(dir),
        Ok(()) | Err(StartRefusal::Unchecked(_)) => Ok(()),
    };
    noted.map_err(Failure::unavailable)?;
    checked.map_err(|refusal| advice::about_refusal(&refusal))
}

/// This node's IP address among the listed hosts, if it may found a cluster with them.
pub(super) fn own_ip(
    listed: &[String],
    config: &NodeConfig,
    interfaces: &[IpAddr],
) -> Option<IpAddr> {
    let listed = hosts(listed);
    // Debian resolves a machine's own name to 127.0.1.1.
    let is_local = |ip: IpAddr| ip.is_loopback() || interfaces.contains(&ip);
    let resolved = listed.iter().flat_map(ToSocketAddrs::to_socket_addrs);
    let mut resolved = Vec::from_iter(resolved.flatten());
    // Of a name with both IP families, the address that the peer port listens on comes first.
    resolved.sort_by_key(|address| address.is_ipv6() != config.peer_listen.is_ipv6());
    let is_own = |address: &SocketAddr| {
        is_local(address.ip()) && address.port() == config.peer_listen.port()
    };
    let (own, others): (Vec<_>, Vec<_>) = resolved.into_iter().partition(is_own);
    if own.is_empty() && !listed.contains(&config.member_info().peer_addr) {
        return None;
    }
    let public = own.iter().map(SocketAddr::ip).find(|ip| !ip.is_loopback());
    let routed = || others.iter().find_map(source_towards);
    public.or_else(routed).or(interfaces.first().copied())
}

/// This machine's address on the route to another. Connecting a UDP socket sends nothing.
fn source_towards(other: &SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match other {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_finds_itself_by_address_and_port() {
        let ip = IpAddr::from([192, 0, 2, 1]);
        let own = |list: &str| {
            let listed = Vec::from_iter(list.split(',').map(str::to_owned));
            own_ip(&listed, &NodeConfig::default(), &[ip])
        };
        assert_eq!(
            own("192.0.2.2:9101,192.0.2.1:9101,192.0.2.3:9101"),
            Some(ip)
        );
        assert_eq!(own("192.0.2.2:9101,192.0.2.1:9102,192.0.2.3:9101"), None);
        assert_eq!(own("192.0.2.1:9101"), None);
    }

    #[test]
    fn of_two_ip_families_a_node_takes_the_one_that_it_listens_on() {
        let interfaces = ["2001:db8::1", "192.0.2.1"].map(|ip| ip.parse().unwrap());
        let listed = ["[2001:db8::1]:9101", "192.0.2.1:9101", "192.0.2.2:9101"].map(String::from);
        for (listen, expected) in [
            ("[::]:9101", interfaces[0]),
            ("0.0.0.0:9101", interfaces[1]),
        ] {
            let config = NodeConfig {
                peer_listen: listen.parse().unwrap(),
                ..NodeConfig::default()
            };
            assert_eq!(own_ip(&listed, &config, &interfaces), Some(expected));
        }
    }
}

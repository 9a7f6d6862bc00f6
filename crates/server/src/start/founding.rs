//! The same command on every host: a node whose `--join` lists itself and at least two others.
//!
//! **Invariants**
//!
//! 1. It creates a cluster only while every listed address leads to a different node that has the
//!    token and no cluster. No timeout replaces a missing host.
//! 2. Of several nodes that do so at once, the election of `init` lets one succeed.
//! 3. Otherwise it waits until a member admits it, like any joining node.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use mds_cluster::{AdminRequest, ClusterView};
use mds_runtime::NodeHandle;
use mds_types::ClusterConfig;

use super::probe::Probe;
use crate::config::NodeConfig;
use crate::serve::ClientGate;

const PAUSE: Duration = Duration::from_millis(500);

/// Hosts that start together find each other within this time, so a shorter wait is not reported.
const USUAL_WAIT: Duration = Duration::from_secs(2);

/// This node's IP address among the listed hosts, if it may found a cluster with them.
pub(super) fn own_ip(
    listed: &[String],
    config: &NodeConfig,
    interfaces: &[IpAddr],
) -> Option<IpAddr> {
    if listed.len() < ClusterConfig::default().replicas.into() {
        return None;
    }
    // Debian resolves a machine's own name to 127.0.1.1.
    let is_local = |ip: IpAddr| ip.is_loopback() || interfaces.contains(&ip);
    let resolved = listed.iter().flat_map(|it| it.to_socket_addrs()).flatten();
    let (own, others): (Vec<_>, Vec<_>) =
        resolved.partition(|it| is_local(it.ip()) && it.port() == config.peer_listen.port());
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

/// Why no cluster may be created now. Each listed host has answered with its advertised address, or
/// has failed.
fn obstacle(answers: &[Result<String, String>], view: &ClusterView) -> Option<String> {
    let alive = || view.peers.values().filter(|peer| peer.alive);
    if let Some(member) = alive().find(|peer| !peer.cluster.is_none()) {
        return Some(format!(
            "waiting to be admitted by the cluster of {}. If this lasts, run `mydatastore status` \
             there",
            member.info.peer_addr
        ));
    }
    let mut seen = BTreeSet::new();
    let is_known = |it: &String| {
        *it == view.my_info.peer_addr || alive().any(|peer| peer.info.peer_addr == *it)
    };
    let problems = Vec::from_iter(answers.iter().filter_map(|answer| match answer {
        Err(why) => Some(why.clone()),
        Ok(node) if !seen.insert(node) => Some(format!("two of them advertise {node}")),
        Ok(node) if !is_known(node) => Some(format!("{node} has not answered by UDP")),
        Ok(_) => None,
    }));
    (!problems.is_empty()).then(|| {
        let problems = problems.join("; ");
        format!("waiting for a member, or for all hosts of --join to form a cluster: {problems}")
    })
}

/// Returns when the listed hosts may form a cluster.
pub(super) async fn await_hosts(
    listed: &[String],
    probe: &Probe,
    handle: &NodeHandle,
    gate: &ClientGate,
) {
    let began = Instant::now();
    loop {
        let mut answers = Vec::new();
        for host in listed {
            // Behind NAT, a node may not reach its own advertised address.
            answers.push(match *host == handle.view().my_info.peer_addr {
                true => Ok(host.clone()),
                false => probe.advertised_by(host).await,
            });
        }
        match obstacle(&answers, &handle.view()) {
            Some(why) if began.elapsed() >= USUAL_WAIT => gate.explain(&why),
            Some(_) => {}
            None => return,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Tries once to create a cluster of at least so many nodes.
pub(super) async fn init(handle: &NodeHandle, expected_nodes: usize) {
    let mut config = ClusterConfig::default();
    if expected_nodes < config.replicas.into() {
        (config.replicas, config.read_quorum, config.write_quorum) = (1, 1, 1);
    }
    let init = AdminRequest::Init {
        config,
        expected_nodes,
    };
    if let Some(Err(error)) = handle.admin(init).await {
        tracing::info!("cannot create the cluster yet: {error}");
    }
    tokio::time::sleep(PAUSE).await;
}

#[cfg(test)]
mod tests {
    use mds_types::{ClusterId, NodeId};

    use super::*;
    use crate::serve::tests::three_members;

    #[test]
    fn a_cluster_is_formed_only_of_all_listed_hosts_and_only_if_they_are_empty() {
        let mut view = three_members();
        view.my_info.peer_addr = "1".to_owned();
        for (node, peer) in &mut view.peers {
            (peer.cluster, peer.info.peer_addr) = (ClusterId::NONE, node.0.to_string());
        }
        let with_third = |view: &ClusterView, third: Result<&str, &str>| {
            let answers = [Ok("1"), Ok("2"), third];
            obstacle(
                &answers.map(|it| it.map(Into::into).map_err(Into::into)),
                view,
            )
        };
        assert_eq!(with_third(&view, Ok("3")), None);
        for (third, why) in [(Err("down"), "down"), (Ok("2"), "two of"), (Ok("4"), "UDP")] {
            assert!(with_third(&view, third).unwrap().contains(why));
        }
        view.peers.get_mut(&NodeId(2)).unwrap().cluster = ClusterId(7);
        assert!(with_third(&view, Ok("3")).unwrap().contains("admitted"));
    }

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
}

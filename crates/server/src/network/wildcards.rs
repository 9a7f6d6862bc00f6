//! Makes `0.0.0.0` cover the address that a node advertises.
//!
//! `0.0.0.0` is the usual way to say "all interfaces", and means IPv4 alone. A node that others
//! reach only by IPv6 would listen where nobody calls, so there it stands for IPv6 too. No other
//! node opens an IPv6 port unasked, because its firewall may cover only IPv4.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use mds_cli::output;

use super::{interfaces, names};
use crate::config::NodeConfig;

/// A node does not wait longer for the addresses of its advertised name.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(2);

/// Adds IPv6 to the listeners on `0.0.0.0`, if the node is reached only by IPv6.
pub(crate) fn cover_advertised_address(config: &mut NodeConfig) {
    let mut widened = config.clone();
    if !add_ipv6(&mut widened) {
        return;
    }
    let advertised = config.member_info().peer_addr;
    let lookup = || names::lookup_within(&advertised, LOOKUP_PATIENCE);
    // Probes and Services use a cluster's primary IP family, and a pod's name resolves late.
    let kubernetes = std::env::var("KUBERNETES_SERVICE_HOST");
    if kubernetes.is_ok_and(|host| host.parse::<Ipv6Addr>().is_ok())
        || is_reached_only_by_ipv6(&advertised, &interfaces::addresses(), lookup)
    {
        output::note(format!(
            "0.0.0.0 includes IPv6 here, because {advertised} is reached by IPv6"
        ));
        *config = widened;
    }
}

fn is_reached_only_by_ipv6(
    advertised: &str,
    interfaces: &[IpAddr],
    lookup: impl FnOnce() -> Vec<SocketAddr>,
) -> bool {
    if let Ok(literal) = advertised.parse::<SocketAddr>() {
        return literal.is_ipv6() && !literal.ip().is_loopback();
    }
    let outward = Vec::from_iter(interfaces.iter().filter(|ip| !ip.is_loopback()).copied());
    if !outward.iter().any(IpAddr::is_ipv6) {
        return false;
    }
    // Debian resolves a machine's own name to 127.0.1.1, which says nothing about other machines.
    let mut known = Vec::from_iter(lookup().iter().map(SocketAddr::ip));
    known.retain(|ip| !ip.is_loopback());
    if known.is_empty() {
        known = outward;
    }
    known.iter().all(IpAddr::is_ipv6)
}

/// Whether anything has changed.
fn add_ipv6(config: &mut NodeConfig) -> bool {
    let is_wildcard = |address: &SocketAddr| address.ip() == Ipv4Addr::UNSPECIFIED;
    let with_ipv6 =
        |address: SocketAddr| SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
    let mut has_changed = false;
    for listen in [
        &mut config.resp_listen,
        &mut config.http_listen,
        &mut config.peer_listen,
    ] {
        if is_wildcard(listen) {
            // These sockets accept both families.
            *listen = with_ipv6(*listen);
            has_changed = true;
        }
    }
    let mut singles = Vec::from_iter(config.single_listen);
    singles.extend(&config.single_listen_extra);
    singles.extend(config.sentinel_listen);
    singles.extend(config.replica_listen);
    for &address in singles.iter().filter(|address| is_wildcard(address)) {
        let has_ipv6 = |other: &SocketAddr| other.is_ipv6() && other.port() == address.port();
        if !singles.iter().any(has_ipv6) {
            config.single_listen_extra.push(with_ipv6(address));
            has_changed = true;
        }
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_without_an_ipv4_address_gets_ipv6() {
        for (advertised, interfaces, resolved, expected) in [
            ("[fd09::1]:9101", "10.0.0.1 fd09::1", "", true),
            ("10.0.0.1:9101", "10.0.0.1 fd09::1", "", false),
            ("127.0.0.1:9101", "fd09::1", "", false),
            ("db1:9101", "10.0.0.1 fd09::1", "fd09::1 10.0.0.1", false),
            ("db1:9101", "10.0.0.1 fd09::1", "fd09::1", true),
            ("db1:9101", "10.0.0.1 fd09::1", "127.0.1.1", false),
            ("db1:9101", "127.0.0.1 fd09::1", "127.0.1.1", true),
            ("db1:9101", "127.0.0.1 fd09::1", "", true),
            ("db1:9101", "127.0.0.1 ::1", "", false),
        ] {
            let ips = |text: &str| -> Vec<IpAddr> {
                text.split_whitespace()
                    .map(|ip| ip.parse().unwrap())
                    .collect()
            };
            let lookup = || {
                ips(resolved)
                    .into_iter()
                    .map(|ip| (ip, 9101).into())
                    .collect()
            };
            let found = is_reached_only_by_ipv6(advertised, &ips(interfaces), lookup);
            assert_eq!(found, expected, "{advertised} {interfaces} {resolved}");
        }
    }

    #[test]
    fn each_wildcard_gets_ipv6_once() {
        let mut config = NodeConfig {
            single_listen: "0.0.0.0:6379".parse().ok(),
            peer_listen: "0.0.0.0:9101".parse().unwrap(),
            ..NodeConfig::default()
        };
        assert!(add_ipv6(&mut config));
        assert_eq!(config.peer_listen.to_string(), "[::]:9101");
        assert_eq!(config.http_listen.to_string(), "127.0.0.1:8101");
        assert_eq!(config.single_listen_extra, ["[::]:6379".parse().unwrap()]);
        assert!(!add_ipv6(&mut config));
    }
}

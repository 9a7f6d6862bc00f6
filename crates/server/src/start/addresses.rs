//! Which addresses a node listens on and advertises. This module does no I/O.
//!
//! **Invariants**
//!
//! 1. The client ports are on loopback unless `bind` or a `*_listen` setting says otherwise.
//! 2. The peer port, which accepts only holders of the token, is on all interfaces by default, so
//!    that a node can be joined without a restart. `bind` restricts it to that address.
//! 3. A loopback `bind` keeps the peer port on loopback too, unless the user has asked for other
//!    machines with `--join` or `--advertise`.
//! 4. The HTTP port is on the first address of `bind`, and on its loopback address, where commands
//!    look for it.
//! 5. All default ports move with `port`, so that several nodes can run on one machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use mds_cli::address::{host_of, is_loopback};

use super::translation::REDIS_PORT;
use crate::config::{ConfigValue, Effective, NodeConfig, Origin};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// One address of Redis' `bind`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Bind {
    pub(super) ip: IpAddr,
    /// Whether it is skipped if the machine does not have it.
    pub(super) is_optional: bool,
}

/// Where the directives of Redis ask to listen, each with its source.
#[derive(Clone, Default, Debug)]
pub(super) struct Listeners {
    pub(super) bind: Option<(Vec<Bind>, Origin)>,
    /// Empty after `port 0`.
    pub(super) ports: Option<(Vec<u16>, Origin)>,
    /// The host and the port that Sentinel clients are given.
    pub(super) announced: (Option<String>, Option<u16>),
}

/// What is known about this machine's place in the network.
#[derive(Clone, Default, Debug)]
pub(super) struct Network {
    /// The machine's addresses, the most probable one first.
    pub(super) interfaces: Vec<IpAddr>,
    /// The host that `--advertise` names.
    pub(super) advertise: Option<String>,
    /// The address from which this node has reached other nodes, or was reached.
    pub(super) known: Option<IpAddr>,
}

/// `host:port`, with brackets around an IPv6 address.
pub(super) fn host_port(host: &str, port: u16) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

fn offer(effective: &mut Effective, name: &str, text: &str, from: Origin) -> Result<(), String> {
    let offered = effective.offer(name, text, from);
    offered.map(drop).map_err(|error| error.to_string())
}

impl Listeners {
    /// The addresses of `bind` that can be used, the one that reaches furthest first.
    fn ips(&self, interfaces: &[IpAddr]) -> Result<Option<(Vec<IpAddr>, Origin)>, String> {
        let Some((binds, origin)) = &self.bind else {
            return Ok(None);
        };
        let exists = |ip: IpAddr| match ip.is_unspecified() {
            true => interfaces.iter().any(|own| own.is_ipv4() == ip.is_ipv4()),
            false => interfaces.contains(&ip),
        };
        let usable = binds.iter().filter(|it| !it.is_optional || exists(it.ip));
        let mut all: Vec<IpAddr> = usable.map(|bind| bind.ip).collect();
        all.sort_by_key(|ip| (!ip.is_unspecified(), ip.is_loopback(), ip.is_ipv6()));
        let mut ips: Vec<IpAddr> = Vec::new();
        for ip in all {
            let covers = |wide: &IpAddr| wide.is_unspecified() && wide.is_ipv4() == ip.is_ipv4();
            if !ips.contains(&ip) && !ips.iter().any(covers) {
                ips.push(ip);
            }
        }
        match ips.is_empty() {
            true => Err("bind: this machine has none of these addresses".to_owned()),
            false => Ok(Some((ips, *origin))),
        }
    }

    /// Whether a directive asks for a single-Redis port.
    pub(super) fn is_given(&self) -> bool {
        self.bind.is_some() || self.ports.is_some()
    }

    /// Sets the addresses of the single-Redis port.
    pub(super) fn place_single(
        &self,
        effective: &mut Effective,
        interfaces: &[IpAddr],
    ) -> Result<(), String> {
        let (set, set_by) = (
            effective.config.single_listen,
            effective.origin("single_listen"),
        );
        let cluster_ip = effective.config.resp_listen.ip();
        let (ips, ips_by) = match (self.ips(interfaces)?.filter(|(_, by)| *by > set_by), set) {
            (Some(given), _) => given,
            (None, Some(set)) => (vec![set.ip()], Origin::Default),
            (None, None) if cluster_ip != LOOPBACK => (vec![cluster_ip], Origin::Default),
            // Some clients resolve `localhost` to ::1 only.
            (None, None) => {
                let v6 = Some(Ipv6Addr::LOCALHOST.into()).filter(|ip| interfaces.contains(ip));
                ([LOOPBACK].into_iter().chain(v6).collect(), Origin::Default)
            }
        };
        let (ports, ports_by) = match self.ports.clone().filter(|(_, by)| *by > set_by) {
            Some(given) => given,
            None => (
                vec![set.map_or(REDIS_PORT, |set| set.port())],
                Origin::Default,
            ),
        };
        let at = |port: u16| ips.iter().map(move |ip| SocketAddr::new(*ip, port));
        let mut all = ports.into_iter().flat_map(at);
        let by = ips_by.max(ports_by);
        if set_by == Origin::Default || by > set_by {
            offer(effective, "single_listen", &all.next().text(), by)?;
            let extra: Vec<SocketAddr> = all.collect();
            offer(effective, "single_listen_extra", &extra.text(), by)?;
        }
        Ok(())
    }

    /// For a node that runs like `serve`: `bind`, or `port 0` in a file, confines the Cluster and
    /// HTTP ports where only the image's defaults have opened them.
    pub(super) fn narrow_defaults(
        &self,
        effective: &mut Effective,
        interfaces: &[IpAddr],
    ) -> Result<(), String> {
        let bound = self.ips(interfaces)?.map(|(ips, by)| (ips[0], by));
        let Some((ip, by)) = bound.or(self.closed_by().map(|by| (LOOPBACK, by))) else {
            return Ok(());
        };
        if effective.origin("http_listen") == Origin::DefaultVariable {
            // The image's health check asks on loopback.
            effective.redis.http_loopback =
                (ip != LOOPBACK && !ip.is_unspecified()).then_some(LOOPBACK);
        }
        for (name, port) in [
            ("resp_listen", effective.config.resp_listen.port()),
            ("http_listen", effective.config.http_listen.port()),
        ] {
            if effective.origin(name) == Origin::DefaultVariable {
                offer(effective, name, &SocketAddr::new(ip, port).to_string(), by)?;
            }
        }
        Ok(())
    }

    /// A Redis with `port 0` in its file has no TCP port, so the image's defaults open none.
    fn closed_by(&self) -> Option<Origin> {
        let (ports, by) = self.ports.as_ref()?;
        (ports.is_empty() && *by == Origin::File).then_some(*by)
    }

    /// Sets the addresses that Sentinel clients are given. The other addresses must be final.
    pub(super) fn announce(&self, effective: &mut Effective) -> Result<(), String> {
        self.announce_single(effective)?;
        offer_replica_port(effective)
    }

    fn announce_single(&self, effective: &mut Effective) -> Result<(), String> {
        let (config, (host, port)) = (&effective.config, &self.announced);
        let port = port.filter(|port| *port != 0);
        let Some(single) = config
            .single_listen
            .filter(|_| host.is_some() || port.is_some())
        else {
            return Ok(());
        };
        let advertised = config.member_info().resp_addr;
        let host = host.as_deref().unwrap_or(host_of(&advertised));
        let address = host_port(host, port.unwrap_or(single.port()));
        offer(effective, "single_advertise", &address, Origin::File)
    }

    /// Sets the Cluster, HTTP and peer addresses, after [`Listeners::place_single`].
    pub(super) fn place_others(
        &self,
        effective: &mut Effective,
        network: &Network,
    ) -> Result<(), String> {
        let config = effective.config.clone();
        let binds = self.ips(&network.interfaces)?;
        let given = binds.as_ref().map(|(ips, by)| (ips[0], *by));
        let bound = given.map(|(ip, _)| ip);
        let host = network.own_host(bound);
        let host_ip = host.parse::<IpAddr>().ok();
        let is_bound = |ip: &IpAddr| binds.as_ref().is_some_and(|(ips, _)| ips.contains(ip));
        let advertised_bind = host_ip.filter(|ip| is_bound(ip) && !ip.is_loopback());
        let peer_ip = match advertised_bind.or(bound) {
            Some(ip) if !ip.is_loopback() => ip,
            _ if is_loopback(&host) => host_ip.unwrap_or(LOOPBACK),
            _ if host_ip.is_some_and(|ip| ip.is_ipv6()) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let client_ip = bound.unwrap_or(LOOPBACK);
        let by = given.map(|(_, by)| by).or(self.closed_by());
        // The image's health check reads no redis.conf, and asks on loopback.
        let is_checked_on_loopback = effective.origin("http_listen") == Origin::DefaultVariable;
        let redis_port = config.single_listen.map_or(REDIS_PORT, |it| it.port());
        for (name, set, ip) in [
            ("resp", config.resp_listen, client_ip),
            ("http", config.http_listen, client_ip),
            ("peer", config.peer_listen, peer_ip),
        ] {
            let (listen, advertise) = (format!("{name}_listen"), format!("{name}_advertise"));
            let set_by = effective.origin(&listen);
            let port = match set_by {
                Origin::Default => (set.port() - REDIS_PORT).checked_add(redis_port),
                _ => Some(set.port()),
            };
            let port = port.ok_or_else(|| {
                format!("port {redis_port} leaves no room for the ports above it: set {listen}")
            })?;
            let wins = set_by == Origin::Default || by > Some(set_by);
            let address = SocketAddr::new(if wins { ip } else { set.ip() }, port);
            let by = by.unwrap_or(Origin::Default);
            offer(effective, &listen, &address.to_string(), by)?;
            let advertised = host_port(&host, port);
            if network.advertise.is_some() && !address.ip().is_loopback() {
                offer(effective, &advertise, &advertised, Origin::Flag)?;
            } else if address.ip().is_unspecified() {
                offer(effective, &advertise, &advertised, Origin::Default)?;
            }
        }
        let http_ip = effective.config.http_listen.ip();
        let is_apart =
            Some(http_ip) == bound && !http_ip.is_loopback() && !http_ip.is_unspecified();
        let bound_ips = binds.into_iter().flat_map(|(ips, _)| ips);
        let mut bound_ips = bound_ips.chain(is_checked_on_loopback.then_some(LOOPBACK));
        effective.redis.http_loopback = bound_ips.find(|ip| is_apart && ip.is_loopback());
        Ok(())
    }
}

/// The replica port lies so far above the single-Redis port: 10101 beside 6379.
const REPLICA_PORT_OFFSET: u16 = 3_722;

/// A node with a Sentinel port has a replica port too, unless clients reach it through other ports
/// than those on which it listens.
fn offer_replica_port(effective: &mut Effective) -> Result<(), String> {
    let config = &effective.config;
    let Some(single) = config
        .single_listen
        .filter(|_| config.sentinel_listen.is_some())
    else {
        return Ok(());
    };
    let advertised = config.single_addr().unwrap_or_default();
    let is_direct = advertised.ends_with(&format!(":{}", single.port()));
    let port = single.port().checked_add(REPLICA_PORT_OFFSET);
    match port.filter(|_| is_direct && effective.origin("replica_listen") == Origin::Default) {
        Some(port) => {
            let address = SocketAddr::new(single.ip(), port).to_string();
            offer(effective, "replica_listen", &address, Origin::Default)
        }
        None => Ok(()),
    }
}

/// Refuses to advertise an address of this machine on which the peer port does not listen. Any
/// other address may lead here through NAT.
pub(super) fn check_advertised(config: &NodeConfig, interfaces: &[IpAddr]) -> Result<(), String> {
    let listen = config.peer_listen;
    let advertised = config.member_info().peer_addr.parse::<SocketAddr>().ok();
    let is_deaf = |advertised: &SocketAddr| {
        let is_elsewhere = !listen.ip().is_unspecified() && advertised.ip() != listen.ip();
        is_elsewhere && advertised.port() == listen.port() && interfaces.contains(&advertised.ip())
    };
    match advertised.filter(is_deaf) {
        Some(advertised) => Err(format!(
            "this node would advertise {advertised} to its peers, but listen only on {listen}: \
             give --bind and --advertise the same address, or use --bind 0.0.0.0"
        )),
        None => Ok(()),
    }
}

impl Network {
    /// The host by which other nodes reach this one, if its clients are served on `bound`.
    fn own_host(&self, bound: Option<IpAddr>) -> String {
        if let Some(host) = &self.advertise {
            return host.clone();
        }
        let known = self.known.filter(|ip| self.interfaces.contains(ip));
        let has_remote_peers = self.known.is_some_and(|ip| !ip.is_loopback());
        let bound = bound.filter(|ip| !ip.is_unspecified());
        let bound = bound.filter(|ip| !(ip.is_loopback() && has_remote_peers));
        let ip = bound.or(known).or(self.interfaces.first().copied());
        ip.unwrap_or(LOOPBACK).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::super::redis_conf::{Directive, parse};
    use super::super::translation::translate;
    use super::*;
    use crate::config::{ConfigFlags, ProtectedMode};

    fn network() -> Network {
        let interfaces = ["192.0.2.1", "10.0.0.1", "127.0.0.1", "::1"];
        Network {
            interfaces: interfaces.map(|ip| ip.parse().unwrap()).to_vec(),
            ..Network::default()
        }
    }

    /// The single-Redis addresses; the HTTP address; the peer address and its advertised form.
    fn placed(flags: &str, env: &[(&str, &str)], network: &Network) -> Result<String, String> {
        let env = |name: &str| Some(env.iter().find(|one| one.0 == name)?.1.to_owned());
        let mut effective = Effective::unchecked(&ConfigFlags::default(), &env).unwrap();
        let flags = parse(flags, "")?.into_iter();
        let flags: Vec<_> = flags
            .map(|it| Directive::flag(&it.name, it.values))
            .collect();
        let listeners = translate(&flags, &mut effective)?.listeners;
        listeners.place_single(&mut effective, &network.interfaces)?;
        listeners.place_others(&mut effective, network)?;
        let config = effective.config;
        check_advertised(&config, &network.interfaces)?;
        assert_eq!(config.validate(), Ok(()));
        let single = config.single_listen.into_iter();
        let single: Vec<_> = single.chain(config.single_listen_extra.clone()).collect();
        let (http, peer) = (config.http_listen, config.peer_listen);
        let advertised = config.member_info().peer_addr;
        Ok(format!("{}; {http}; {peer} {advertised}", single.text()))
    }

    #[test]
    fn clients_stay_on_loopback_until_bind_says_otherwise() {
        for (flags, expected) in [
            (
                "",
                "127.0.0.1:6379,[::1]:6379; 127.0.0.1:8101; 0.0.0.0:9101 192.0.2.1:9101",
            ),
            (
                "port 6380\nbind 127.0.0.1 -::1 -10.9.9.9",
                "127.0.0.1:6380,[::1]:6380; 127.0.0.1:8102; 127.0.0.1:9102 127.0.0.1:9102",
            ),
            (
                "bind 127.0.0.1 10.0.0.1",
                "10.0.0.1:6379,127.0.0.1:6379; 10.0.0.1:8101; 10.0.0.1:9101 10.0.0.1:9101",
            ),
            (
                "bind localhost * -::*",
                "0.0.0.0:6379,[::]:6379; 0.0.0.0:8101; 0.0.0.0:9101 192.0.2.1:9101",
            ),
            ("port 0", "; 127.0.0.1:8101; 0.0.0.0:9101 192.0.2.1:9101"),
        ] {
            assert_eq!(placed(flags, &[], &network()).unwrap(), expected);
        }
        let high = placed("port 65000", &[], &network()).unwrap_err();
        assert!(high.contains("set resp_listen"), "{high}");
    }

    #[test]
    fn a_sentinel_port_brings_a_replica_port_unless_the_ports_are_mapped() {
        let replica_port = |redis_conf: &str, sentinel_listen: &str| {
            let env = |name: &str| {
                (name == "MYDATASTORE_SENTINEL_LISTEN").then(|| sentinel_listen.to_owned())
            };
            let mut effective = Effective::unchecked(&ConfigFlags::default(), &env).unwrap();
            let listeners = translate(&parse(redis_conf, "").unwrap(), &mut effective)
                .unwrap()
                .listeners;
            listeners
                .place_single(&mut effective, &network().interfaces)
                .unwrap();
            listeners.place_others(&mut effective, &network()).unwrap();
            listeners.announce(&mut effective).unwrap();
            effective.config.replica_listen.text()
        };
        let sentinel = "0.0.0.0:26379";
        assert_eq!(replica_port("", ""), "");
        assert_eq!(replica_port("", sentinel), "127.0.0.1:10101");
        assert_eq!(
            replica_port("bind 10.0.0.1\nport 6380", sentinel),
            "10.0.0.1:10102"
        );
        assert_eq!(replica_port("replica-announce-port 30379", sentinel), "");
    }

    #[test]
    fn a_loopback_bind_does_not_cut_a_node_off_from_its_peers() {
        let peer = |network| {
            let all = placed("bind 127.0.0.1", &[], &network).unwrap();
            all.strip_prefix("127.0.0.1:6379; 127.0.0.1:8101; ")
                .unwrap()
                .to_owned()
        };
        let known = |ip: &str| Network {
            known: ip.parse().ok(),
            ..network()
        };
        assert_eq!(peer(known("10.0.0.1")), "0.0.0.0:9101 10.0.0.1:9101");
        // The machine has lost the address that it had.
        assert_eq!(peer(known("10.0.0.9")), "0.0.0.0:9101 192.0.2.1:9101");
        let advertise = Some("db1".to_owned());
        assert_eq!(
            peer(Network {
                advertise,
                ..network()
            }),
            "0.0.0.0:9101 db1:9101"
        );
    }

    #[test]
    fn an_own_address_that_is_not_listened_on_is_not_advertised() {
        let advertising = |host: &str| {
            let network = Network {
                advertise: Some(host.to_owned()),
                ..network()
            };
            placed("bind 10.0.0.1 10.0.0.2", &[], &network)
        };
        let second = advertising("10.0.0.2").unwrap();
        assert!(
            second.ends_with("; 10.0.0.2:9101 10.0.0.2:9101"),
            "{second}"
        );
        assert!(
            advertising("192.0.2.1")
                .unwrap_err()
                .contains("listen only on 10.0.0.1:9101")
        );
        assert!(
            advertising("203.0.113.1")
                .unwrap()
                .ends_with(" 203.0.113.1:9101")
        );
    }

    #[test]
    fn the_variables_of_the_image_open_the_redis_port_too() {
        let image = [
            ("MYDATASTORE_DEFAULT_RESP_LISTEN", "0.0.0.0:7101"),
            ("MYDATASTORE_DEFAULT_HTTP_LISTEN", "0.0.0.0:8101"),
            ("MYDATASTORE_DEFAULT_PEER_LISTEN", "0.0.0.0:9101"),
            ("MYDATASTORE_DEFAULT_PEER_ADVERTISE", "container:9101"),
        ];
        assert_eq!(
            placed("port 7000", &image, &network()).unwrap(),
            "0.0.0.0:7000; 0.0.0.0:8101; 0.0.0.0:9101 container:9101"
        );
        let advertise = Some("db1".to_owned());
        let advertised = placed(
            "",
            &image,
            &Network {
                advertise,
                ..network()
            },
        )
        .unwrap();
        assert!(advertised.ends_with(" db1:9101"), "{advertised}");
    }

    fn in_image(redis_conf: &str) -> Effective {
        let dockerfile = include_str!("../../../../deploy/image/Dockerfile");
        let env = |name: &str| {
            let mut words = dockerfile.split_whitespace();
            let value = words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
            value.map(str::to_owned)
        };
        let mut effective = Effective::unchecked(&ConfigFlags::default(), &env).unwrap();
        let file = parse(redis_conf, "redis.conf").unwrap();
        let listeners = translate(&file, &mut effective).unwrap().listeners;
        listeners
            .place_single(&mut effective, &network().interfaces)
            .unwrap();
        listeners.place_others(&mut effective, &network()).unwrap();
        effective
    }

    #[test]
    fn redis_conf_closes_what_the_image_opens() {
        let open = in_image("").config;
        assert!(open.http_listen.ip().is_unspecified());
        assert_eq!(open.protected_mode, ProtectedMode::Off);

        let local = in_image("bind 127.0.0.1\nprotected-mode yes").config;
        let single = local.single_listen.unwrap();
        for address in [
            single,
            local.resp_listen,
            local.http_listen,
            local.peer_listen,
        ] {
            assert_eq!(address.ip(), LOOPBACK, "{address}");
        }
        assert_ne!(local.protected_mode, ProtectedMode::Off);

        let socket = in_image("port 0\nunixsocket /run/redis.sock").config;
        assert_eq!(socket.resp_listen.ip(), LOOPBACK);
        assert_eq!(socket.http_listen.ip(), LOOPBACK);
    }

    #[test]
    fn the_health_check_of_the_image_reaches_a_node_with_any_bind() {
        let bound = in_image("bind 10.0.0.1");
        assert_eq!(bound.config.http_listen.to_string(), "10.0.0.1:8101");
        assert_eq!(bound.redis.http_loopback, Some(LOOPBACK));
    }
}

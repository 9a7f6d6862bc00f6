//! What `start` prints on standard output. This module does no I/O.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::SocketAddr;

use mds_cli::address::{host_of, is_loopback};
use mds_cli::client::reachable;
use mds_cluster::{ClusterView, MemberStage};
use mds_runtime::users_of;
use mds_types::{ClusterConfig, MemberInfo};

use super::addresses::host_port;
use super::translation::REDIS_PORT;
use crate::config::{Effective, FIELDS, NodeConfig, Origin, ProtectedMode, TlsMode};

/// The warning of hosts that have founded a cluster together.
pub(super) const NEW_CLUSTER: &str = "all hosts were empty, and have created a new, empty cluster. \
    If you expected data, stop them, and check --dir and the mounts. Otherwise add `--new-cluster \
    never` to the command, so that this cannot happen again";

/// How to reach a node that is ready. The password is a placeholder.
pub(super) fn ready(
    config: &NodeConfig,
    view: &ClusterView,
    is_new: bool,
    warnings: &[&str],
) -> String {
    let tls = if config.tls_clients == TlsMode::Off {
        ""
    } else {
        "s"
    };
    let is_open = users_of(view).is_open();
    let login = if is_open { "" } else { ":PASSWORD@" };
    let own_host = host_of(&view.my_info.resp_addr);
    // A container's own host name means nothing outside of it.
    let is_shared = !is_open && !config.resp_advertise.contains("{host}");
    let address = |listen: SocketAddr| match listen.ip().is_unspecified() && is_shared {
        true => host_port(own_host, listen.port()),
        false => reachable(listen).to_string(),
    };
    let mut text = "MyDataStore is ready.\n\n".to_owned();
    let mut line = |label: &str, value: String| {
        let _ = writeln!(text, "  {label}{value}");
    };
    let socket = config.unix_socket.as_ref();
    let socket = socket.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()));
    match (config.single_listen, &socket) {
        (Some(single), _) => line(
            "REDIS_URL=",
            format!("redis{tls}://{login}{}", address(single)),
        ),
        (None, Some(path)) => line("REDIS_URL=", format!("unix://{login}{}", path.display())),
        (None, None) => {}
    }
    line(
        "Web page:  ",
        format!("http{tls}://{}/", address(config.http_listen)),
    );
    if !node_option(config).is_empty() {
        line(
            "Commands:  ",
            format!("mydatastore status{}", node_option(config)),
        );
    }
    if let Some(path) = socket {
        line("Socket:    ", path.display().to_string());
    }
    let listen = config.single_listen.unwrap_or(config.resp_listen);
    let outside = host_port(own_host, listen.port());
    let clients = match (listen.ip().is_loopback(), is_open) {
        (true, true) => "this machine only (--bind and --password-file admit others)".to_owned(),
        (true, false) => "this machine only, with the password (--bind admits others)".to_owned(),
        (false, false) => format!("any that reach {outside}, with the password"),
        (false, true) if config.protected_mode == ProtectedMode::Off => {
            format!("any that reach {outside}, WITHOUT a password (--password-file sets one)")
        }
        (false, true) => "this machine only, until --password-file sets a password".to_owned(),
    };
    line("Clients:   ", clients);
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    line("Data:      ", dir.display().to_string());
    if is_new {
        line("Created:   ", "a new, empty database".to_owned());
    }
    if let Some(smallest) = view.bounds.values().min() {
        let (count, size) = (view.bounds.len(), mds_units::size_text(*smallest));
        let limits = format!("in {count} databases, from {size} (see `mydatastore database`)");
        line("Eviction:  ", limits);
    }
    line("Cluster:   ", copies(view));
    for why in warnings {
        line("WARNING:   ", (*why).to_owned());
    }
    text
}

/// What commands on this machine need in order to find the node.
pub(super) fn node_option(config: &NodeConfig) -> String {
    match reachable(config.http_listen) {
        usual if usual == NodeConfig::default().http_listen => String::new(),
        other => format!(" --node {other}"),
    }
}

/// The settings that belong to each node, and that clients would miss after a failover.
pub(super) fn options_to_repeat(effective: &Effective) -> String {
    let names = mds_health::Report::COMPARED_SETTINGS;
    let mut options = String::new();
    for field in FIELDS
        .iter()
        .filter(|it| names.contains(&it.name) || it.name == "memory_max")
    {
        let value = field.text(&effective.config);
        if effective.origin(field.name) != Origin::Default && value != field.default_text() {
            let (name, value) = (field.name.replace('_', "-"), value.replace('\'', r"'\''"));
            let _ = write!(options, " --{name} '{value}'");
        }
    }
    options
}

/// The members that have not left.
fn members(view: &ClusterView) -> Vec<&MemberInfo> {
    let members = view
        .members
        .values()
        .filter(|it| it.stage != MemberStage::Left);
    let mut members = Vec::from_iter(members.map(|member| &member.info));
    members.sort_by_key(|info| &info.peer_addr);
    members
}

/// Whether a new member has the address of another, whose directory is therefore lost.
fn is_replacing(members: &[&MemberInfo]) -> bool {
    members
        .windows(2)
        .any(|it| it[0].peer_addr == it[1].peer_addr)
}

/// The copies of each key. After a `reform`, the ring can have fewer nodes than N.
fn replicas(view: &ClusterView) -> usize {
    let wanted = view.config.as_ref().map_or(0, |config| config.replicas);
    view.topology.members.len().min(wanted.into())
}

/// How many nodes and copies there are.
pub(super) fn copies(view: &ClusterView) -> String {
    let replicas = replicas(view);
    let members = members(view);
    let by_region = view.config.as_ref().filter(|it| !it.regions.is_empty());
    let by_region = by_region.map_or(String::new(), |it| format!(" ({})", it.quorums().n()));
    match (members.len(), replicas) {
        _ if is_replacing(&members) => "replacing a node that has lost its data".to_owned(),
        (1, _) => "1 node, 1 copy of each key".to_owned(),
        (2, 1) => "2 nodes, 1 copy of each key until a third node joins".to_owned(),
        (nodes, 1) => format!("{nodes} nodes, 1 copy of each key"),
        (nodes, _) => format!("{nodes} nodes, {replicas} copies of each key{by_region}"),
    }
}

/// How applications connect so that they survive the loss of a node, once the cluster does.
pub(super) fn failover(config: &NodeConfig, view: &ClusterView, is_listed: bool) -> Option<String> {
    let (members, copies) = (members(view), ClusterConfig::default().replicas);
    if replicas(view) < copies.into() || members.len() < copies.into() || is_replacing(&members) {
        return None;
    }
    let hosts = BTreeSet::from_iter(members.iter().map(|it| host_of(&it.peer_addr)));
    let is_local = |it: &&MemberInfo| {
        is_loopback(host_of(&it.resp_addr)) && !is_loopback(host_of(&it.peer_addr))
    };
    let mut text = match hosts.len() > 1 && members.iter().any(is_local) {
        true => {
            "Applications cannot fail over yet, because some nodes accept only local clients.\n\
                 Restart them one at a time with --bind 0.0.0.0 and a password.\n"
                .to_owned()
        }
        false => connections(config, view, &members).unwrap_or_default(),
    };
    if !is_listed {
        let all = Vec::from_iter(members.iter().map(|it| join_address(&it.peer_addr)));
        let _ = write!(
            text,
            "\nFrom now on, start every node with these options, so that it rejoins if its disk is \
             lost:\n\n  --join {} --token-file FILE\n",
            all.join(",")
        );
    }
    Some(text)
}

/// None if this node has no single-Redis port.
fn connections(config: &NodeConfig, view: &ClusterView, members: &[&MemberInfo]) -> Option<String> {
    // The view has only the Cluster ports, but the ports of `start` move together.
    let port = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let own = port(&config.single_addr()?)?;
    let own = config.sentinel_listen.map_or(own, |listen| listen.port());
    let distance = port(&view.my_info.resp_addr)?.wrapping_sub(own);
    let sentinels = members.iter().filter_map(|member| {
        let sentinel = port(&member.resp_addr)?.wrapping_sub(distance);
        Some(host_port(host_of(&member.resp_addr), sentinel))
    });
    let mut haproxy = format!("mydatastore haproxy --node {}", view.my_info.http_addr);
    let mut passwords = "";
    if !users_of(view).is_open() {
        haproxy += " --password-file FILE";
    }
    if !users_of(view).is_open() && config.sentinel_listen.is_none() {
        passwords = "  Passwords: give the password twice, for the master and for the Sentinels\n";
    }
    Some(format!(
        "To survive the loss of a node, applications connect through HAProxy or as Sentinel \
         clients:\n\n  HAProxy:   {haproxy}\n  Sentinels: {}\n  Master:    {}\n{passwords}",
        Vec::from_iter(sentinels).join(", "),
        config
            .sentinel_names
            .first()
            .map_or("mymaster", String::as_str),
    ))
}

/// A peer address as `--join` takes it.
fn join_address(peer: &str) -> &str {
    let usual = format!(":{}", NodeConfig::default().peer_listen.port());
    peer.strip_suffix(&usual).unwrap_or(peer)
}

/// How to add nodes, while the cluster is too small for three copies.
pub(super) fn invitation(config: &NodeConfig, members: usize, options: &str) -> String {
    let machines = match usize::from(ClusterConfig::default().replicas).saturating_sub(members) {
        0 => return String::new(),
        1 => "one more machine",
        _ => "two more machines",
    };
    let (peer, dir) = (config.member_info().peer_addr, config.data_dir.display());
    if is_loopback(host_of(&peer)) || config.peer_listen.ip().is_loopback() {
        return format!(
            "Other machines cannot join, because the peer port is on loopback. To allow that, \
             restart with\n--advertise HOST. `mydatastore token --dir {dir}` prints the join \
             token.\n"
        );
    }
    let mut command = format!(
        "mydatastore start --join {} --token-file token",
        join_address(&peer)
    );
    if let Some(single) = config.single_listen {
        if !single.ip().is_loopback() {
            command.push_str(" --bind 0.0.0.0");
        }
        if single.port() != REDIS_PORT {
            let _ = write!(command, " --port {}", single.port());
        }
    }
    if config.tls_clients != TlsMode::Off {
        command.push_str(" --tls-cert-file FILE --tls-key-file FILE");
    }
    if config.tls_client_cert_required {
        command.push_str(" --tls-ca-cert-file FILE");
    }
    command.push_str(options);
    format!(
        "To keep three copies, write the secret join token to a file:\n\n  \
         (umask 077; mydatastore token --dir {dir} > token)\n\n\
         Copy that file to {machines}, and run there:\n\n  {command}\n\n\
         Afterwards, always start all three nodes, this one too, with the --join list that they \
         print.\n"
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_types::NodeId;

    use super::*;

    fn config() -> NodeConfig {
        NodeConfig {
            single_listen: "0.0.0.0:6379".parse().ok(),
            resp_advertise: "db1:7101".to_owned(),
            peer_listen: "0.0.0.0:9101".parse().unwrap(),
            peer_advertise: "db1:9101".to_owned(),
            ..NodeConfig::default()
        }
    }

    #[test]
    fn the_url_says_whether_tls_and_a_password_are_needed() {
        let mut config = config();
        let mut view = ClusterView::unborn(NodeId(1), config.member_info(), 1);
        let plain = ready(&config, &view, false, &[]);
        assert!(
            plain.contains("REDIS_URL=redis://127.0.0.1:6379\n"),
            "{plain}"
        );
        assert!(plain.contains("http://127.0.0.1:8101/\n"), "{plain}");
        config.tls_clients = TlsMode::Required;
        let users = &mut Arc::make_mut(&mut view.access).users;
        users.insert("default".into(), "on ~* +@all".into());
        let secure = ready(&config, &view, false, &[]);
        assert!(secure.contains("=rediss://:PASSWORD@db1:6379"), "{secure}");
    }

    #[test]
    fn three_nodes_say_how_applications_fail_over() {
        let mut view = crate::serve::tests::three_members();
        view.my_info = config().member_info();
        for (node, member) in &mut view.members {
            member.info.peer_addr = format!("db{}:9101", node.0);
            member.info.resp_addr = format!("db{}:7101", node.0);
        }
        let users = &mut Arc::make_mut(&mut view.access).users;
        users.insert("default".into(), "on ~* +@all".into());
        let text = failover(&config(), &view, false).unwrap();
        for part in [
            "db1:6379, db2:6379, db3:6379",
            "twice",
            "--join db1,db2,db3 ",
        ] {
            assert!(text.contains(part), "{text}");
        }
        let second = view.members.get_mut(&NodeId(2)).unwrap();
        second.info.resp_addr = "127.0.0.1:7101".to_owned();
        let successor = second.clone();
        assert!(failover(&config(), &view, true).unwrap().contains("--bind"));
        view.members.insert(NodeId(4), successor);
        assert!(copies(&view).starts_with("replacing"));
    }

    #[test]
    fn further_nodes_are_given_the_limits_of_the_first() {
        let env = |name: &str| {
            name.ends_with("RESP_CONNECTIONS_MAX")
                .then(|| "50".to_owned())
        };
        let effective = Effective::unchecked(&Default::default(), &env).unwrap();
        assert_eq!(
            options_to_repeat(&effective),
            " --resp-connections-max '50'"
        );
    }

    #[test]
    fn the_invitation_is_a_command_that_works_on_another_machine() {
        let text = invitation(&config(), 1, "");
        for part in [
            "mydatastore token --dir data > token",
            "mydatastore start --join db1 --token-file token --bind 0.0.0.0\n",
            "this one too, with the --join list",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(invitation(&config(), 3, ""), "");
        let local = invitation(&NodeConfig::default(), 1, "");
        assert!(local.contains("--advertise HOST"), "{local}");
    }
}

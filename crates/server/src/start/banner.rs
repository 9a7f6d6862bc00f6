//! What `start` prints on standard output. This module does no I/O.

use std::fmt::Write;

use mds_cluster::ClusterView;
use mds_runtime::users_of;
use mds_types::ClusterConfig;

use super::addresses::{host_of, host_port, is_loopback};
use super::translation::REDIS_PORT;
use crate::client::reachable;
use crate::config::{NodeConfig, ProtectedMode, TlsMode};

/// How to reach a node that is ready. The password is a placeholder.
pub(super) fn ready(config: &NodeConfig, view: &ClusterView) -> String {
    let tls = if config.tls_clients == TlsMode::Off {
        ""
    } else {
        "s"
    };
    let is_open = users_of(view).is_open();
    let login = if is_open { "" } else { ":PASSWORD@" };
    let mut text = "MyDataStore is ready.\n\n".to_owned();
    let mut line = |label: &str, value: String| {
        let _ = writeln!(text, "  {label}{value}");
    };
    let socket = config.unix_socket.as_ref();
    let socket = socket.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()));
    match (config.single_listen, &socket) {
        (Some(single), _) => line(
            "REDIS_URL=",
            format!("redis{tls}://{login}{}", reachable(single)),
        ),
        (None, Some(path)) => line("REDIS_URL=", format!("unix://{login}{}", path.display())),
        (None, None) => {}
    }
    line(
        "Web page:  ",
        format!("http{tls}://{}/", reachable(config.http_listen)),
    );
    if let Some(path) = socket {
        line("Socket:    ", path.display().to_string());
    }
    let listen = config.single_listen.unwrap_or(config.resp_listen);
    let outside = host_port(host_of(&view.my_info.resp_addr), listen.port());
    let clients = match (listen.ip().is_loopback(), is_open) {
        (true, true) => "this machine only (--bind and --requirepass admit others)".to_owned(),
        (true, false) => "this machine only, with the password (--bind admits others)".to_owned(),
        (false, false) => format!("any that reach {outside}, with the password"),
        (false, true) if config.protected_mode == ProtectedMode::Off => {
            format!("any that reach {outside}, WITHOUT a password (--requirepass sets one)")
        }
        (false, true) => "this machine only, until --requirepass sets a password".to_owned(),
    };
    line("Clients:   ", clients);
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    line("Data:      ", dir.display().to_string());
    if let Some(smallest) = view.bounds.values().min() {
        let (count, size) = (view.bounds.len(), mds_units::size_text(*smallest));
        let limits = format!("in {count} databases, from {size} (see `mydatastore database`)");
        line("Eviction:  ", limits);
    }
    line("Cluster:   ", copies(view));
    text
}

/// How many nodes and copies there are.
pub(super) fn copies(view: &ClusterView) -> String {
    let replicas = view.config.as_ref().map_or(0, |config| config.replicas);
    match (view.members.len(), replicas) {
        (1, _) => "1 node, 1 copy of each key".to_owned(),
        (2, 1) => "2 nodes, 1 copy of each key until a third node joins".to_owned(),
        (nodes, 1) => format!("{nodes} nodes, 1 copy of each key"),
        (nodes, _) => format!("{nodes} nodes, {replicas} copies of each key"),
    }
}

/// How to add nodes, while the cluster is too small for three copies. Without `token`, the text
/// says where to find it.
pub(super) fn invitation(config: &NodeConfig, members: usize, token: Option<&str>) -> String {
    let machines = match usize::from(ClusterConfig::default().replicas).saturating_sub(members) {
        0 => return String::new(),
        1 => "one more machine",
        _ => "two more machines",
    };
    let (peer, dir) = (config.member_info().peer_addr, config.data_dir.display());
    if is_loopback(host_of(&peer)) {
        return format!(
            "Other machines cannot join, because the peer port is {peer}. To allow that, restart \
             with\n--advertise HOST. `mydatastore token --dir {dir}` prints the join token.\n"
        );
    }
    let usual = format!(":{}", NodeConfig::default().peer_listen.port());
    let mut command = format!(
        "mydatastore start --join {} --token {}",
        peer.strip_suffix(&usual).unwrap_or(&peer),
        token.unwrap_or("TOKEN")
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
    let about = match token {
        Some(_) => "Keep the token secret. To see it again, run",
        None => "To see the token, run",
    };
    format!(
        "To keep three copies, run this on {machines}:\n\n  {command}\n\n{about} `mydatastore \
         token --dir {dir}`.\n"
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
            peer_advertise: "db1:9101".to_owned(),
            ..NodeConfig::default()
        }
    }

    #[test]
    fn the_url_says_whether_tls_and_a_password_are_needed() {
        let mut config = config();
        let mut view = ClusterView::unborn(NodeId(1), config.member_info(), 1);
        let plain = ready(&config, &view);
        assert!(
            plain.contains("REDIS_URL=redis://127.0.0.1:6379\n"),
            "{plain}"
        );
        assert!(plain.contains("http://127.0.0.1:8101/\n"), "{plain}");
        config.tls_clients = TlsMode::Required;
        let users = &mut Arc::make_mut(&mut view.access).users;
        users.insert("default".into(), "on ~* +@all".into());
        let secure = ready(&config, &view);
        assert!(
            secure.contains("=rediss://:PASSWORD@127.0.0.1:6379"),
            "{secure}"
        );
    }

    #[test]
    fn the_invitation_is_a_command_that_works_on_another_machine() {
        let command = "mydatastore start --join db1 --token mds1-a --bind 0.0.0.0\n";
        assert!(invitation(&config(), 1, Some("mds1-a")).contains(command));
        assert!(invitation(&config(), 2, None).contains("--token TOKEN"));
        assert_eq!(invitation(&config(), 3, Some("mds1-a")), "");
        let local = invitation(&NodeConfig::default(), 1, Some("mds1-a"));
        assert!(local.contains("--advertise HOST"), "{local}");
    }
}

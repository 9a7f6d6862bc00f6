//! Certificates and keys of a node, while it runs; and what it has to say about itself without
//! them.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mds_cluster::ClusterView;
use mds_disk::datadir;
use mds_runtime::{NodeHandle, Protection, users_of};
use mds_tls::{Files, Keyring, Mode, Seal, Tls, TlsError, Token, token};

use super::ServeError;
use crate::config::{Effective, NodeConfig, Origin, ProtectedMode, TlsMode};

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A certificate that expires sooner than this is warned of.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// A new cluster gets protected mode and its password within this time, and is not warned of.
const SETUP_TIME: Duration = Duration::from_secs(5);

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| PathBuf::from(text))
}

/// Why the certificate files cannot be used, if a restart would not change that. A file that cannot
/// be read may still be on its way.
pub(super) fn misconfiguration(config: &NodeConfig) -> Option<ServeError> {
    let requires_tls_1_3 = false;
    let error = keyring(config, requires_tls_1_3).err();
    let error = error.filter(|error| !matches!(error, TlsError::File { .. }))?;
    Some(ServeError::new("cannot set up TLS", error))
}

/// Refuses a new node whose peer port would give full access beyond one private network, although
/// nobody has chosen that. A node that has run before has to go on talking to its cluster.
pub(super) fn open_peer_port(effective: &Effective) -> Option<ServeError> {
    let config = &effective.config;
    let is_confined = match config.peer_listen.ip() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local(),
    };
    let is_open = !is_confined && config.tls_nodes == TlsMode::Off;
    let is_chosen = effective.origin("tls_nodes") != Origin::Default
        || protection(effective) == Protection::Off;
    // The slot is taken later, and may be that of an existing node.
    let may_have_run = datadir::is_inhabited(&config.data_dir)
        || config.data_dir.to_string_lossy().contains(super::SLOT);
    (is_open && !is_chosen && !may_have_run).then(|| {
        ServeError(format!(
            "any host that reaches {} could act as a node, without a password. Give all nodes the \
             same token_file (`mydatastore token --new`), and set tls_nodes to `required`. To join \
             nodes without TLS, or on a trusted network, set tls_nodes to `off`",
            config.peer_listen
        ))
    })
}

fn keyring(config: &NodeConfig, requires_tls_1_3: bool) -> Result<Option<Keyring>, TlsError> {
    let files = path(&config.tls_cert_file).zip(path(&config.tls_key_file));
    let keyring = files.map(|(certificate, key)| {
        let authority = path(&config.tls_ca_file);
        let files = Files {
            certificate,
            key,
            authority,
            requires_tls_1_3,
        };
        match config.tls_nodes != TlsMode::Off && config.token_file.is_empty() {
            false => Keyring::open(files),
            true => Keyring::open_for_nodes(files),
        }
    });
    keyring.transpose()
}

/// How the node speaks, as it is configured.
pub(super) fn open(effective: &Effective) -> Result<Tls, ServeError> {
    let Effective { config, redis, .. } = effective;
    let keyring = keyring(config, redis.requires_tls_1_3)
        .map_err(|error| ServeError::new("cannot set up TLS", error))?;
    let salt = super::entropy()?;
    let (mut by_token, mut seal) = (None, None);
    if !config.token_file.is_empty() {
        let tokens = read_tokens(&config.token_file)?;
        let failed = |error| ServeError::new("cannot set up TLS", error);
        // A joining node checks the address in the certificate.
        let holder = config.member_info().peer_addr;
        by_token = Some(token::node_tls(&tokens, &holder).map_err(failed)?);
        seal = Some(token::gossip_seal(&tokens, salt).map_err(failed)?);
    } else if let Some(path) = path(&config.gossip_key_file) {
        let failed = |error| ServeError::new("cannot set up gossip encryption", error);
        seal = Some(Seal::open(path, salt).map_err(failed)?);
    }
    Ok(Tls {
        keyring: keyring.map(Arc::new),
        by_token,
        requires_client_certificate: config.tls_client_cert_required,
        ignores_certificate_names: redis.ignores_certificate_names,
        tls_only_port: redis.tls_port,
        seal: seal.map(Arc::new),
        clients: mode(config.tls_clients),
        nodes: mode(config.tls_nodes),
    })
}

/// The join tokens in the file of `token_file`.
pub(crate) fn read_tokens(path: &str) -> Result<Vec<Token>, ServeError> {
    // A token that was given in the place of a path must not reach the log.
    let shown = if path.parse::<Token>().is_ok() {
        "token_file"
    } else {
        path
    };
    let what = format!("cannot read the join token from {shown}");
    let file = std::fs::read(path).map_err(|error| ServeError::new(&what, error))?;
    Token::all_in(&file).map_err(|error| ServeError::new(&what, error))
}

fn mode(mode: TlsMode) -> Mode {
    match mode {
        TlsMode::Off => Mode::Off,
        TlsMode::Optional => Mode::Optional,
        TlsMode::Required => Mode::Required,
    }
}

/// Whether other machines need a password, as it is configured.
pub(crate) fn protection(effective: &Effective) -> Protection {
    match effective.config.protected_mode {
        ProtectedMode::Off if effective.redis.opens_only_single_port => Protection::OffAtSinglePort,
        ProtectedMode::Auto => Protection::Auto,
        ProtectedMode::On => Protection::On,
        ProtectedMode::Off => Protection::Off,
    }
}

/// Takes new certificates and keys as they come, without end.
pub(super) async fn follow(tls: Tls) {
    let (mut last_reason, mut last_doubt) = (String::new(), None);
    let mut look = tokio::time::interval(LOOK_EVERY);
    loop {
        look.tick().await;
        let keyring = tls.keyring.iter().map(|keyring| {
            let refreshed = keyring.refresh();
            (refreshed.map_err(|error| error.to_string()), "certificates")
        });
        let seal = tls.seal.iter().map(|seal| {
            let refreshed = seal.refresh();
            (refreshed.map_err(|error| error.to_string()), "gossip keys")
        });
        let mut reason = String::new();
        for (refreshed, what) in keyring.chain(seal) {
            match refreshed {
                Ok(true) => tracing::info!("new {what} are in use"),
                Ok(false) => {}
                Err(why) => reason.push_str(&format!("{why}; ")),
            }
        }
        if reason != last_reason && !reason.is_empty() {
            tracing::warn!(
                reason,
                "cannot load the new TLS files; keeping the old ones"
            );
        }
        last_reason = reason;
        let doubt = tls
            .keyring
            .as_ref()
            .and_then(|keyring| keyring.doubt(EXPIRES_SOON));
        if let Some(reason) = doubt.as_ref().filter(|_| doubt != last_doubt) {
            tracing::warn!(reason, "this node's certificate must be replaced");
        }
        last_doubt = doubt;
    }
}

/// Says loudly who may do everything, as soon as it is so.
pub(super) async fn warn_of_openness(effective: Effective, mut handle: NodeHandle) {
    let mut was_open = false;
    loop {
        if openness(&effective.config, protection(&effective), &handle.view()).is_some()
            && !was_open
        {
            let closed = async {
                while openness(&effective.config, protection(&effective), &handle.view()).is_some()
                    && handle.view_changed().await
                {}
            };
            let _ = tokio::time::timeout(SETUP_TIME, closed).await;
        }
        let why = openness(&effective.config, protection(&effective), &handle.view());
        if let Some(why) = why.as_ref().filter(|_| !was_open) {
            tracing::warn!("{why}");
        }
        was_open = why.is_some();
        if !handle.view_changed().await {
            return;
        }
    }
}

/// Who may do everything, if that is more than this machine.
fn openness(config: &NodeConfig, protection: Protection, view: &ClusterView) -> Option<String> {
    if view.cluster.is_none() {
        return None;
    }
    let for_clients = [
        config.single_listen,
        Some(config.resp_listen),
        Some(config.http_listen),
    ];
    let mut for_clients = for_clients.into_iter().flatten();
    let outside = for_clients.find(|addr| !addr.ip().is_loopback());
    let stranger = [192, 0, 2, 1].into();
    if let Some(addr) = outside
        && users_of(view).is_open()
        && !protection.at_single_port().refuses(view, stranger)
    {
        return Some(format!(
            "any client that can reach {addr} can read, change and delete all data, because the \
             default user has no password. Set one with `mydatastore user set default \
             --new-password`"
        ));
    }
    let is_peer_open =
        !config.peer_listen.ip().is_loopback() && config.tls_nodes != TlsMode::Required;
    is_peer_open.then(|| {
        format!(
            "any host that can reach {} can act as a node with full access: set tls_nodes to \
             `required`, or restrict that port to the nodes",
            config.peer_listen
        )
    })
}

#[cfg(test)]
mod tests {
    use mds_types::{ClusterId, MemberInfo, NodeId};

    use super::*;

    #[test]
    fn a_node_says_who_may_do_everything() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut config = NodeConfig {
            http_listen: "0.0.0.0:8101".parse().unwrap(),
            ..NodeConfig::default()
        };
        assert_eq!(
            openness(&config, Protection::Auto, &view),
            None,
            "there is nothing yet"
        );
        view.cluster = ClusterId(1);
        let said = |config: &NodeConfig| {
            let is_on = config.protected_mode == ProtectedMode::On;
            let protection = if is_on {
                Protection::On
            } else {
                Protection::Auto
            };
            openness(config, protection, &view).unwrap_or_default()
        };
        assert!(said(&config).contains("any client that can reach 0.0.0.0:8101 can read"));
        config.protected_mode = ProtectedMode::On;
        assert_eq!(said(&config), "", "nobody else is served");
        config.peer_listen = "192.0.2.1:9101".parse().unwrap();
        assert!(said(&config).contains("can act as a node"));
        config.tls_nodes = TlsMode::Required;
        assert_eq!(said(&config), "");
    }
}

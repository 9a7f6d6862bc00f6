//! An unused cluster that `start` has created makes way for the one that the user asks for.
//!
//! The image and the package run `start` before anybody has configured them. Their released
//! instructions, to set seeds and to run `init`, expect a node without a cluster.
//!
//! **Invariants**
//!
//! 1. Only a cluster that has never had a second node, and has no record, user or database limit,
//!    makes way. That is checked while no client can connect.
//! 2. Its files are moved aside, not deleted.
//! 3. A `--join` that fails changes nothing.

use std::net::Ipv4Addr;

use mds_cli::output;
use mds_cli::output::Failure;
use mds_disk::datadir::{self, DirLock};
use mds_types::NodeId;

use super::home::Stored;
use super::role::Request;
use super::{home, probe};
use crate::config::{ConfigValue, Effective, TlsMode};
use crate::serve;

/// Empties the data directory if the request is for another cluster, and the stored one is unused.
/// Returns what the directory contains then.
pub(super) fn make_way(
    stored: Stored,
    request: &Request,
    effective: &Effective,
) -> Result<Stored, Failure> {
    let Some(node) = stored.node.filter(|_| request.replaces(&stored)) else {
        return Ok(stored);
    };
    if !request.join.is_empty() && request.listed_as.is_none() {
        probe::reach(&request.join, &request.tokens)?;
    }
    let is_unused = serve::is_unused(secluded(effective.clone()));
    if !is_unused.map_err(Failure::unavailable)? {
        return Ok(stored);
    }
    set_aside(effective, node).map_err(Failure::unavailable)?;
    Ok(Stored::default())
}

/// The settings with which the node can reach no other, and which fit the stored token.
fn secluded(mut effective: Effective) -> Effective {
    let config = &mut effective.config;
    config.seeds.clear();
    config.gossip_key_file.clear();
    config.peer_listen.set_ip(Ipv4Addr::LOCALHOST.into());
    config.peer_listen.set_port(0);
    config.token_file = config.data_dir.join(home::TOKEN_FILE).text();
    config.tls_nodes = TlsMode::Required;
    effective
}

fn set_aside(effective: &Effective, node: NodeId) -> Result<(), datadir::DataDirError> {
    let dir = &effective.config.data_dir;
    let _lock = DirLock::acquire(dir)?;
    datadir::note_removal(dir, node)?;
    if let Some(aside) = datadir::set_aside_removed(dir)? {
        output::note(format!(
            "this node's own cluster was never used: its files are now in {}",
            aside.display()
        ));
    }
    Ok(())
}

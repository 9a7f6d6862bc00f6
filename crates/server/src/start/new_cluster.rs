//! What a node brings to the founding of a cluster: its objection, and its cluster-wide options.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum;
use mds_cli::output;
use mds_cluster::membership::{Introduction, Objection};

use super::setup::ClusterSetup;
use crate::backup::NodeBackup;
use crate::config::NodeConfig;
use crate::option_history::digest;

/// A backup location that does not answer within this time keeps no cluster from being founded.
const BACKUP_PATIENCE: Duration = Duration::from_secs(5);

/// The values of `--new-cluster`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(super) enum NewCluster {
    #[default]
    Auto,
    Never,
    Always,
}

impl NewCluster {
    /// Why this empty host of `--join` takes no part in founding a cluster.
    pub(super) fn objection(self, config: &NodeConfig) -> Option<Objection> {
        match self {
            NewCluster::Auto => has_backup(config).then_some(Objection::HasBackup),
            NewCluster::Never => Some(Objection::Forbidden),
            NewCluster::Always => None,
        }
    }
}

fn has_backup(config: &NodeConfig) -> bool {
    // The node reports wrong settings of the backup when it starts.
    let Ok(Some(backup)) = NodeBackup::open(config) else {
        return false;
    };
    backup.has_data(BACKUP_PATIENCE).unwrap_or_else(|why| {
        output::note(format!(
            "cannot check whether --backup has the data of an earlier cluster: {why}"
        ));
        false
    })
}

/// A digest of each cluster-wide option that was given, by the name that a message uses. They are
/// slow hashes, because passwords are among them.
pub(super) fn option_digests(setup: &ClusterSetup) -> BTreeMap<String, u64> {
    let users = (!setup.users.is_empty()).then_some(&setup.users);
    let given = [
        (
            Introduction::PASSWORD,
            setup
                .password
                .clone()
                .filter(|password| !password.is_empty()),
        ),
        ("the users", users.map(|users| format!("{users:?}"))),
        (
            "maxmemory and maxmemory-policy",
            setup
                .database_bytes_max
                .map(|limit| format!("{limit:?} {}", setup.is_volatile)),
        ),
        (
            "notify-keyspace-events",
            setup.events.map(|events| events.bits.to_string()),
        ),
    ];
    let digested = |(name, value): (&str, Option<String>)| {
        Some((name.to_owned(), digest("founding", name, &value?)))
    };
    given.into_iter().filter_map(digested).collect()
}

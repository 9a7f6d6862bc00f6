//! `--db`: which keys a command names.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use mds_http::{DEFAULT_DB_HEADER, Keyspace};

use crate::client::{Login, LoginArgs, RedisUrl, Reply};

/// Names the database for all commands of a shell.
pub const DB_VARIABLE: &str = "MYDATASTORE_DB";

/// Of database 0 and the keys of the Cluster port, the one that is not the cluster's default.
#[derive(Clone, Copy)]
pub(super) struct OtherKeyspace(pub(super) Keyspace);

impl OtherKeyspace {
    pub(super) fn of(reply: &Reply) -> OtherKeyspace {
        OtherKeyspace(match default_of(reply) {
            Keyspace::Cluster => Keyspace::Database(0),
            Keyspace::Database(_) => Keyspace::Cluster,
        })
    }

    fn name(self) -> &'static str {
        match self.0 {
            Keyspace::Cluster => "the Cluster port",
            Keyspace::Database(_) => "database 0 of the single-Redis port",
        }
    }

    /// What a command adds if it found nothing without `--db`, but would have here.
    pub(super) fn has_a_match(self) -> String {
        format!("{} has a match: add --db {}", self.name(), self.0)
    }

    /// What a command adds that changes a key without `--db`, if there is one of that name here.
    pub(super) fn is_unchanged(self) -> String {
        let name = self.name();
        format!(
            "{name} has another key of this name. To change that one, add --db {}",
            self.0
        )
    }
}

/// The default keyspace of the cluster that has sent this reply.
pub(super) fn default_of(reply: &Reply) -> Keyspace {
    let named = reply.header(DEFAULT_DB_HEADER);
    named.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The option of the commands that name keys.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct KeyspaceArgs {
    /// Number of a database of the single-Redis port, or `cluster` for the keys of the Cluster port
    /// [default: the cluster's, which is 0 if `start` has created it]
    #[arg(long, env = DB_VARIABLE, value_name = "DB")]
    pub(super) db: Option<Keyspace>,
}

impl KeyspaceArgs {
    /// The query parameter.
    pub(super) fn parameter(self) -> (&'static str, Option<String>) {
        ("db", self.db.map(|db| db.to_string()))
    }
}

/// The value for `--db` that a Redis URL in `--node` implies, if a command has that option and it
/// was not given. A node that cannot be asked is reported by the command itself.
pub fn of_url(command: &ArgMatches) -> Option<String> {
    let node = command.try_get_one::<String>("node").ok()??;
    let url = RedisUrl::first_in(node).ok()??;
    match (command.value_source("db"), url.database) {
        (Some(ValueSource::CommandLine), _) | (Some(ValueSource::EnvVariable), None) => {
            return None;
        }
        _ => {}
    }
    let login = LoginArgs::from_arg_matches(command).ok()?;
    login.choose_for(node).ok()?;
    let server = url.ask(&Login::chosen());
    Some(match server.is_ok_and(|server| server.is_cluster_port) {
        true => "cluster".to_owned(),
        false => url.database.unwrap_or(0).to_string(),
    })
}

//! `--db`: which keys a command names.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use mds_http::Keyspace;

use crate::client::{Login, LoginArgs, RedisUrl};

/// Names the database for all commands of a shell.
pub const DB_VARIABLE: &str = "MYDATASTORE_DB";

/// What a command adds if it found nothing without `--db`, but would have in database 0.
pub(super) const TRY_DATABASE_0: &str =
    "database 0 of the single-Redis port has a match: add --db 0";

/// What a command adds that changes a key without `--db`, if database 0 has one of that name.
pub(super) const DATABASE_0_UNCHANGED: &str = "this changes a key of the Cluster port. To change \
    the key of this name in database 0 of the single-Redis port, add --db 0";

/// The option of the commands that name keys.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct KeyspaceArgs {
    /// Database of the single-Redis port, 0 to 15, or `cluster` for the keys of the Cluster port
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

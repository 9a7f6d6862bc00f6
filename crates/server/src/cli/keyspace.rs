//! `--db`: which keys a command names.

use clap::Args;
use mds_http::Keyspace;

/// Names the database for all commands of a shell.
pub(super) const DB_VARIABLE: &str = "MYDATASTORE_DB";

/// What a command adds if it found nothing without `--db`, but would have in database 0.
pub(super) const TRY_DATABASE_0: &str =
    "database 0 of the single-Redis port has a match: add --db 0";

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

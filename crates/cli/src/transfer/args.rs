//! The command line of `import`.

use std::ffi::OsString;
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use mds_http::Keyspace;
use mds_transfer::{Mapping, Plan, Prefixes, Rules, Skip};

use super::node::{Node, now_ms};
use super::rate::Rate;
use super::redis::{RedisArgs, Server};
use crate::NodeArgs;
use crate::client::RedisUrl;
use crate::output::Failure;

/// The description in the help of `import`.
pub const IMPORT_ABOUT: &str = "\
Import an RDB file, an AOF directory, JSON Lines, or a running Redis or Valkey.

The source is checked first: nothing is imported if it is damaged, or has something that cannot be \
held and that --skip does not allow. The databases that receive keys must be empty. Their clients \
get the error LOADING until the import is complete.

After any interruption, run the same command again: it continues where it stopped. `import abort` \
deletes what was imported instead.";

/// The examples in the help of `import`.
pub const IMPORT_EXAMPLES: &str = "\
Examples:
  mydatastore import dump.rdb --check                list what cannot be held; needs no node
  mydatastore import dump.rdb
  mydatastore import /var/lib/redis/appendonlydir
  mydatastore import shard-*.rdb.gz                  one file for each shard, or their directory
  mydatastore import s3://bucket/backup/             with the AWS_* variables of `backup`
  zstd -dc dump.rdb.zst | mydatastore import - --prefix shop:
  mydatastore import keys.jsonl --db cluster         for clients of the Cluster port
  mydatastore import redis://old:6379                a snapshot of a server or a Redis Cluster

Moving from a Redis that keeps serving:
  mydatastore import redis://old:6379 --follow       leave it running; add --scan without PSYNC
  mydatastore import verify redis://old:6379
  mydatastore import finish redis://old:6379         then point the clients here
  mydatastore import finish --force                  only if the source is lost";

/// Arguments of `import`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct ImportArgs {
    #[command(subcommand)]
    pub(super) step: Option<Step>,
    /// Files, directories, s3://BUCKET/PATH, `-` for standard input, or one redis:// or rediss://
    /// URL
    #[arg(required = true, value_name = "SOURCE")]
    pub(super) sources: Vec<String>,
    /// Only read the source, and list what cannot be held; exit with code 1 if there is anything
    #[arg(long, conflicts_with_all = ["follow", "replace"])]
    pub(super) check: bool,
    /// Keep copying the server's writes until `import finish`
    #[arg(long)]
    pub(super) follow: bool,
    /// Read the server with SCAN and DUMP, if it forbids PSYNC. Stop its writers first, or add
    /// --follow, which then needs keyspace notifications
    #[arg(long)]
    pub(super) scan: bool,
    /// Leave out what cannot be held, if it is of these kinds
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = skip_parser())]
    pub(super) skip: Vec<Skip>,
    /// Delete all keys of the databases that are imported into; asks first if they have any
    #[arg(long)]
    pub(super) replace: bool,
    /// Let --replace delete keys without a question, as in a script
    #[arg(long, requires = "replace")]
    pub(super) no_undo: bool,
    /// Replace the copy of an unfinished --follow, although its source may have lost data since
    #[arg(long, requires = "follow")]
    pub(super) start_over: bool,
    /// Load at most this much per second, such as 10MiB; with --scan, also read no more
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    pub(super) rate: Option<NonZeroU64>,
    /// For s3://, use the role of this machine or container, from its metadata service
    #[arg(long)]
    pub(super) instance_credentials: bool,
    #[command(flatten)]
    pub(super) databases: DatabaseArgs,
    /// Where the data of a server, a bucket or a pipe is stored until it is imported
    #[arg(long, value_name = "DIR", default_value = "mydatastore-import")]
    pub(super) spool: PathBuf,
    #[command(flatten)]
    pub(super) redis: RedisArgs,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

/// A lower rate is more likely meant as keys, and would pause for minutes after a batch.
const RATE_MIN: u64 = 64 * 1024;

fn rate(text: &str) -> Result<NonZeroU64, String> {
    let rate = NonZeroU64::new(mds_units::bytes(text)?).filter(|it| it.get() >= RATE_MIN);
    rate.ok_or_else(|| "give bytes per second, at least 64KiB".to_owned())
}

fn skip_parser() -> impl TypedValueParser<Value = Skip> {
    let named = |name: String| {
        Skip::ALL
            .into_iter()
            .find(|it| it.name() == name)
            .ok_or("unknown")
    };
    PossibleValuesParser::new(Skip::ALL.map(Skip::name)).try_map(named)
}

/// Which keys of the source go where.
#[derive(Args, Debug)]
pub(super) struct DatabaseArgs {
    /// Take only this database of the source [default: that of the URL, or all]
    #[arg(long, value_name = "NUMBER")]
    source_db: Option<u64>,
    /// The database that receives the keys, or `cluster` for the Cluster port [default: the same
    /// number as in the source]
    #[arg(long = "db", value_name = "DB")]
    into: Option<Keyspace>,
    /// Take only the keys that begin with this; it can be repeated
    #[arg(long)]
    prefix: Vec<OsString>,
}

impl DatabaseArgs {
    pub(super) fn rules(&self, source: Option<&Server>, node: &NodeArgs) -> Result<Rules, Failure> {
        Ok(Rules {
            mapping: self.mapping(source, node)?,
            prefixes: self
                .prefix
                .iter()
                .map(|it| it.clone().into_vec().into())
                .collect(),
            now_ms: now_ms(),
            ..Rules::default()
        })
    }

    fn mapping(&self, source: Option<&Server>, node: &NodeArgs) -> Result<Mapping, Failure> {
        let only = self
            .source_db
            .or(source.and_then(Server::database).map(u64::from));
        let into = self
            .into
            .map(Keyspace::database)
            .or(database_in_url(node)?.map(Some));
        Ok(match (only, into) {
            (None, None) => Mapping::All,
            (None, Some(keyspace)) => Mapping::Into(keyspace),
            (Some(only), Some(keyspace)) => Mapping::Only(only, keyspace),
            (Some(only), None) => {
                let beyond =
                    |_| Failure::usage("no database here is above 255: choose one with --db");
                Mapping::Only(only, Some(u8::try_from(only).map_err(beyond)?))
            }
        })
    }
}

/// The database that `--node` names, if it is a URL with one.
pub(super) fn database_in_url(node: &NodeArgs) -> Result<Option<u8>, Failure> {
    let url = RedisUrl::first_in(&node.node).map_err(Failure::usage)?;
    Ok(url.and_then(|url| url.database))
}

/// Indexes are the data of a module, so `--skip modules` covers those that cannot be held.
fn with_implied(kinds: &[Skip]) -> Vec<Skip> {
    let mut all = kinds.to_vec();
    if kinds.contains(&Skip::Modules) && !kinds.contains(&Skip::Indexes) {
        all.push(Skip::Indexes);
    }
    all
}

impl ImportArgs {
    pub(super) fn connect(&self) -> Result<Node, Failure> {
        let mut node = Node::connect(&self.node)?;
        node.rate = Rate::new(self.rate);
        Ok(node)
    }

    pub(super) fn rules(&self, source: Option<&Server>) -> Result<Rules, Failure> {
        Ok(Rules {
            skip: with_implied(&self.skip),
            ..self.databases.rules(source, &self.node)?
        })
    }

    /// See [`plan_of`].
    pub(super) fn plan(&self, source: String, fingerprint: String, rules: &Rules) -> Plan {
        Plan {
            replaces: self.replace,
            ..plan_of(source, fingerprint, rules)
        }
    }
}

/// A plan for all keyspaces that the rules allow. It replaces no key.
pub(super) fn plan_of(source: String, mut fingerprint: String, rules: &Rules) -> Plan {
    if rules.prefixes != Prefixes::default() {
        fingerprint += &format!(" {}", serde_json::json!(rules.prefixes));
    }
    Plan {
        source,
        fingerprint,
        mapping: rules.mapping,
        keyspaces: rules.pairs().into_iter().map(|(_, it)| it).collect(),
        replaces: false,
        seed: mds_runtime::now().wall_us ^ u64::from(std::process::id()) << 40,
        scope: None,
    }
}

#[derive(Subcommand, Debug)]
pub(super) enum Step {
    /// Show the import that is in progress
    Status(NodeArgs),
    /// Compare all keys with those of a running Redis or Valkey
    #[command(after_help = "\
It compares names, types, expiries and values: while `import --follow` runs, after an import, or \
after an export. Redis serializes each value for it, which blocks that server for large ones.

Exit codes: 0 equal, 1 different, 3 some keys changed too fast to be compared.")]
    Verify(VerifyArgs),
    /// End `import --follow`: wait for the source's last write, and open the databases
    #[command(after_help = "\
Without a fence, stop the source's writers first. Point the clients at this cluster when the \
command has succeeded. If it fails or is interrupted, the import goes on and the source accepts \
writes again.")]
    Finish(FinishArgs),
    /// Delete what an unfinished import has loaded, and open its databases
    Abort(AbortArgs),
}

#[derive(Args, Debug)]
pub(super) struct VerifyArgs {
    /// The redis:// or rediss:// URL of the server
    pub(super) source: String,
    /// Read at most this much of it per second, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    pub(super) rate: Option<NonZeroU64>,
    #[command(flatten)]
    pub(super) databases: DatabaseArgs,
    #[command(flatten)]
    pub(super) redis: RedisArgs,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

#[derive(Args, Debug)]
pub(super) struct FinishArgs {
    /// The URL of the server that is followed, or of its master if it is a replica
    #[arg(required_unless_present = "force")]
    pub(super) source: Option<String>,
    /// Do not ask the source: open the databases at the last transaction that was received
    #[arg(long, conflicts_with_all = ["fence", "verify"])]
    pub(super) force: bool,
    /// Make the source refuse writes, with CONFIG SET min-replicas-to-write; it stays that way.
    /// This is the default if all keys are imported and the source allows CONFIG
    #[arg(long)]
    pub(super) fence: bool,
    /// Leave the source writable; its later writes are not copied
    #[arg(long, conflicts_with = "fence")]
    pub(super) no_fence: bool,
    /// Compare all keys before opening, not only a sample; writers wait for that
    #[arg(long)]
    pub(super) verify: bool,
    /// Go on although Sentinels may monitor the source; stop them before you stop the source
    #[arg(long)]
    pub(super) ignore_sentinels: bool,
    #[command(flatten)]
    pub(super) redis: RedisArgs,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

#[derive(Args, Debug)]
pub(super) struct AbortArgs {
    /// The source's URL with its login, for lifting the fence of a killed `import finish`
    pub(super) source: Option<String>,
    #[command(flatten)]
    pub(super) redis: RedisArgs,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

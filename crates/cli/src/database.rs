//! `database`: the size of each database of the single Redis, and which of them are caches.

use std::io::{IsTerminal, stdin, stdout};
use std::time::Duration;

use clap::Args;
use mds_http::bounds::{ChangedLimitBody, DatabaseBody, DatabasesBody, POLICIES};
use mds_types::EvictionPolicy;
use serde::Serialize;
use ureq::http::Method;

use super::NodeArgs;
use super::diagnostics::disk_usage;
use crate::client::{Call, Client};
use crate::output::{self, Failure};

/// How long the command waits for a new count before it shows the previous one.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(5);

/// Arguments of `database`.
#[derive(Args, Debug)]
pub struct DatabaseArgs {
    /// Database number; omit it to show all databases
    number: Option<u8>,
    /// Size limit, such as 500MB or 1.5GiB; above it the database evicts keys, or refuses writes
    #[arg(long, value_name = "SIZE", requires = "number", value_parser = size)]
    bytes_max: Option<u64>,
    /// With volatile-lru, only keys with a TTL count against the limit and are evicted; with
    /// allkeys-lru, all keys; with noeviction, writes that add data get OOM and nothing is evicted
    /// [default: the database's policy; a new limit needs one, except that a script gets
    /// allkeys-lru for an empty database]
    #[arg(long, requires = "bytes_max", conflicts_with = "unbounded", value_parser = policy)]
    policy: Option<EvictionPolicy>,
    /// Remove the size limit, so that the database keeps all keys
    #[arg(long, requires = "number", conflicts_with = "bytes_max")]
    unbounded: bool,
    #[command(flatten)]
    node: NodeArgs,
}

fn size(text: &str) -> Result<u64, String> {
    let size = mds_units::bytes(text);
    size.map_err(|_| "expected a number with a unit, such as 500MB or 1.5GiB".to_owned())
}

fn policy(text: &str) -> Result<EvictionPolicy, &'static str> {
    let mut known = [
        EvictionPolicy::AllKeys,
        EvictionPolicy::Volatile,
        EvictionPolicy::NoEviction,
    ]
    .into_iter();
    let found = known.find(|policy| policy.name() == text);
    found.ok_or("expected allkeys-lru, volatile-lru or noeviction")
}

/// One row of the output. Keys and bytes are none if the database was not counted.
#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    limit: DatabaseBody,
    keys: Option<u64>,
    /// What counts against its limit, or would.
    bytes: Option<u64>,
}

/// Refuses to choose a policy for a person, who may mean a cap. For a script, the node decides.
fn require_limit(client: &Client, number: u8) -> Result<(), Failure> {
    let limits = client.get::<DatabasesBody>("/v1/databases")?.databases;
    let is_limited = |limit: &DatabaseBody| limit.database == number && limit.bytes_max.is_some();
    if limits.iter().any(is_limited) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "say with --policy what database {number} does above the limit: {POLICIES}"
    )))
}

/// Runs `database`.
pub fn database(args: &DatabaseArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    let limits = match args.number {
        Some(number) if args.unbounded || args.bytes_max.is_some() => {
            let mut wanted = serde_json::json!({ "bytes_max": args.bytes_max });
            // An older node refuses the field.
            if let Some(policy) = args.policy {
                wanted["policy"] = policy.name().into();
            } else if !args.unbounded && stdin().is_terminal() && stdout().is_terminal() {
                require_limit(&client, number)?;
            }
            let call = Call::new(Method::PUT, format!("/v1/databases/{number}"));
            let changed: ChangedLimitBody = client.call(&call.json(&wanted))?.success()?.json()?;
            if let Some(warning) = changed.warning {
                output::warn(warning);
            }
            vec![changed.limit]
        }
        _ => client.get::<DatabasesBody>("/v1/databases")?.databases,
    };
    // The limits are shown even if the keys cannot be counted.
    let usage = disk_usage(&client, COUNT_WAIT_MAX)
        .inspect_err(|why| output::note(format!("the keys were not counted: {why}")))
        .map_or(Vec::new(), |usage| usage.databases);
    let is_named = |it: &DatabaseBody| args.number.is_none_or(|number| it.database == number);
    let rows = limits.into_iter().filter(is_named).map(|limit| {
        let counted = usage.iter().find(|it| it.database == Some(limit.database));
        Row {
            limit,
            keys: counted.map(|it| it.totals.keys),
            bytes: counted.and_then(|count| count.totals.bytes_under(limit.policy)),
        }
    });
    let rows: Vec<Row> = rows.collect();
    if args.node.json {
        return output::json(&serde_json::json!({ "databases": rows }));
    }
    let mut table = output::table(&["database", "keys", "size", "size limit", "evicts"]);
    for Row { limit, keys, bytes } in rows {
        let (bound, evicts) = match limit.bytes_max {
            Some(bytes) if limit.policy == Some(EvictionPolicy::Volatile) => (
                mds_units::size_text(bytes),
                "least recently used with a TTL",
            ),
            Some(bytes) if limit.policy == Some(EvictionPolicy::NoEviction) => {
                (mds_units::size_text(bytes), "nothing: writes get OOM")
            }
            Some(bytes) => (mds_units::size_text(bytes), "least recently used"),
            None => ("none".to_owned(), "nothing"),
        };
        let mut size = bytes.map_or("?".to_owned(), mds_units::size_text);
        if limit.policy == Some(EvictionPolicy::Volatile) {
            size += " expiring";
        }
        table.add_row([
            limit.database.to_string(),
            keys.map_or("?".to_owned(), |keys| keys.to_string()),
            size,
            bound,
            evicts.to_owned(),
        ]);
    }
    output::line(table)
}

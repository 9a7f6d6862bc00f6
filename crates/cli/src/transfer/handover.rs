//! `handover`: makes the Redis or Valkey that follows as a replica the master.

use clap::Args;
use mds_transfer::Error;
use mds_transfer::handover::{Comparison, Handover, Outcome, abort, if_cluster_is_down};
use serde_json::{Value, json};

use super::backup::terminal::catch_all_interrupts;
use super::node::{Node, now_ms};
use super::redis::{RedisArgs, Server};
use super::summary::counted;
use crate::NodeArgs;
use crate::client::{Call, ClientError};
use crate::output::{self, Failure};

/// The description in the help of `handover`.
pub const HANDOVER_ABOUT: &str = "\
Hand the databases over to the Redis or Valkey that follows them as a replica.

First send that server `REPLICAOF HOST PORT`, with the single-Redis port of any node. This command \
then closes the databases, waits until the replica has every write, compares a sample of the keys, \
and promotes it. Clients of this cluster get LOADING from then on. The data here is kept.

If it fails or you press Ctrl-C before the promotion, it opens the databases again. If it is \
killed, run it again.";

/// The examples in the help of `handover`.
pub const HANDOVER_EXAMPLES: &str = "\
Examples:
  redis-cli -h old replicaof db1 6379                 the old server begins to follow
  mydatastore handover redis://old:6379               it becomes the master
  mydatastore handover redis://old:6379 --verify      compare all keys first
  mydatastore handover --abort                        open the databases after a killed handover";

/// Arguments of `handover`.
#[derive(Args, Debug)]
pub struct HandoverArgs {
    /// The redis:// or rediss:// URL of the replica
    #[arg(required_unless_present = "abort")]
    replica: Option<String>,
    /// Compare all keys instead of a sample; neither side accepts writes meanwhile
    #[arg(long)]
    verify: bool,
    /// Compare only a sample, even if the replica has evicted keys or failed to run commands
    #[arg(long, conflicts_with = "verify")]
    sample: bool,
    /// Open the databases that a handover has closed
    #[arg(long, conflicts_with_all = ["replica", "verify", "sample"])]
    abort: bool,
    /// With --abort: also if the replica was promoted, so that both sides accept writes
    #[arg(long, conflicts_with = "replica")]
    force: bool,
    #[command(flatten)]
    redis: RedisArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// A sentence about the replicas that the cluster refuses, which will not follow the new master.
///
/// # Errors
/// No node answers. The usual advice, to start one, would be wrong here.
fn other_replicas(node: &Node) -> Result<Option<String>, Error> {
    let reply = node
        .client
        .call(&Call::get("/v1/health"))
        .map_err(|error| match error {
            ClientError::Unreachable(address) => format!("cannot connect to {address}"),
            other => other.to_string(),
        });
    let reply = reply.map_err(|why| Error::Unavailable(why + &if_cluster_is_down()))?;
    let health: Value = reply.json().unwrap_or_default();
    let mut findings = health["findings"].as_array().into_iter().flatten();
    let refused = findings.find(|finding| finding["kind"] == "redis_replica_refused");
    let title = refused.and_then(|finding| finding["title"].as_str());
    Ok(title.map(|title| format!("{title} Use REPLICAOF there to follow the promoted server.")))
}

/// Runs `handover`.
pub fn handover(args: &HandoverArgs) -> Result<(), Failure> {
    let node = Node::connect(&args.node)?;
    let Some(url) = &args.replica else {
        let target = abort(&node, args.force)?;
        let target = target.ok_or_else(|| Failure::not_found("no handover is in progress"))?;
        let text = format!("aborted the handover to {target}, and opened the databases");
        let document = json!({ "target": target, "aborted": true });
        return output::json_or_line(args.node.json, &document, text);
    };
    let server = Server::required(url, &args.redis)?;
    let target = server.name();
    let Some(mut replica) = server
        .masters()?
        .pop()
        .filter(|master| !master.is_in_cluster)
    else {
        let why = format!("{target} belongs to a Redis Cluster, which cannot follow as a replica");
        return Err(Failure::usage(why));
    };
    let other_replicas = other_replicas(&node)?;
    let source = node.source().map_err(|error| match error {
        Error::Unavailable(_) => error.followed_by(&if_cluster_is_down()),
        other => other,
    })?;
    let comparison = if args.verify {
        Comparison::All
    } else if args.sample {
        Comparison::Sample
    } else {
        Comparison::AsNeeded
    };
    node.allow_interrupt();
    catch_all_interrupts();
    let handover = Handover {
        cluster: &node,
        replication: &|| node.replication(),
        confirm: &|| node.end_interrupts(),
        replica: &mut replica,
        target: target.clone(),
        comparison,
        users: source.users.into_keys().collect(),
        sentinel_count: node.sentinel_count()?,
        announce: &|text| output::note(text),
        seed: now_ms() ^ u64::from(std::process::id()) << 42,
    };
    let mut warnings = Vec::from_iter(other_replicas);
    let (document, done) = match handover.run()? {
        Outcome::Promoted {
            report,
            pause_ms,
            left_behind,
        } => {
            warnings.extend(left_behind);
            let equal = counted(report.equal, "key was", "keys were");
            let done = format!("promoted {target} in {pause_ms} ms; {equal} compared and equal");
            let document = json!({
                "target": target, "promoted": true, "pause_ms": pause_ms, "compared": report,
                "warnings": warnings,
            });
            (document, done)
        }
        Outcome::PromotedEarlier => {
            let document = json!({ "target": target, "promoted": true, "warnings": warnings });
            (document, format!("{target} is promoted already"))
        }
    };
    let mut text = format!(
        "{done}. Point the clients there.\nIf its configuration file has `replicaof`, remove that. \
         The databases of this cluster stay closed."
    );
    text.extend(warnings.iter().map(|warning| format!("\n{warning}")));
    output::json_or_line(args.node.json, &document, text)
}

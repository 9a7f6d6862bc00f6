//! Changes of the ring: `plan`, its short forms `join`, `leave`, `replace`, `remove`, `reweigh`,
//! `rezone` and `quorums`, and `exclude` and `transition`.
//!
//! They are asked for and followed by [`client`](crate::client): each request has a name, by
//! `--request` or drawn.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use mds_http::bodies::{NodesValue, QuorumValue, ReplicasValue, RingChangeBody, TransitionBody};
use mds_types::Replication;

use super::NodeArgs;
use crate::client::{
    Client, Waiting, acknowledged, ask_blockers, await_voters, change_ring, fate_in, missing,
};
use crate::output::{self, Failure, good_or_bad};

/// How a change is asked for.
#[derive(Args, Debug)]
pub(super) struct AskArgs {
    /// Wait for the ring change to finish, and print its progress
    #[arg(long)]
    wait: bool,
    /// Request ID of up to 32 hexadecimal digits; reuse it to retry idempotently [default: random]
    #[arg(long, value_name = "ID")]
    request: Option<String>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The refusals of a plan that are overruled.
#[derive(Args, Debug)]
struct AllowArgs {
    /// Proceed even if the data seems not to fit; copying still pauses near the disk reserve
    #[arg(long)]
    allow_full_disks: bool,
    /// Proceed even if the few nodes of one zone would store every partition
    #[arg(long)]
    allow_uneven: bool,
}

/// The options of the short forms of `plan`.
#[derive(Args, Debug)]
struct ShortArgs {
    /// Show the plan of the change, and change nothing
    #[arg(long, conflicts_with_all = ["wait", "request"])]
    dry_run: bool,
    #[command(flatten)]
    allow: AllowArgs,
    #[command(flatten)]
    ask: AskArgs,
}

/// Arguments of `plan`.
#[derive(Args, Debug)]
pub struct PlanArgs {
    /// Waiting nodes that join
    #[arg(long, value_name = "NODE", num_args = 1..)]
    join: Vec<String>,
    /// Running nodes that hand over their data and leave
    #[arg(long, value_name = "NODE", num_args = 1..)]
    leave: Vec<String>,
    /// Permanently failed nodes that are removed
    #[arg(long, value_name = "NODE", num_args = 1..)]
    remove: Vec<String>,
    /// New weights
    #[arg(long, value_name = "NODE=WEIGHT", num_args = 1.., value_parser = weight_of)]
    weight: Vec<(String, u32)>,
    /// Give each node the zone of its setting
    #[arg(long)]
    rezone: bool,
    /// Number of replicas of each key (N), or one for each region [default: as for `join`]
    #[arg(long, value_name = "N")]
    n: Option<ReplicasValue>,
    /// Read quorum (R) [default: unchanged, or a majority with --n]
    #[arg(long, value_name = "R")]
    r: Option<QuorumValue>,
    /// Write quorum (W) [default: unchanged, or a majority with --n]
    #[arg(long, value_name = "W")]
    w: Option<QuorumValue>,
    /// Make the change, if it is still the one whose plan has printed this value
    #[arg(long, value_name = "PLAN", value_parser = shown_plan)]
    apply: Option<ShownPlan>,
    /// Proceed even if a removed node appears to be alive, or data may be lost
    #[arg(long)]
    force: bool,
    /// With --force, proceed even if a database may be inconsistent afterwards
    #[arg(long, requires = "force")]
    allow_inconsistent: bool,
    #[command(flatten)]
    allow: AllowArgs,
    #[command(flatten)]
    ask: AskArgs,
}

/// Arguments of `join`.
#[derive(Args, Debug)]
pub struct JoinArgs {
    /// Keep this many replicas afterwards, such as us=3,eu=2 to add a region [default: 3 once a
    /// ring of one or two nodes has three, and otherwise unchanged]
    #[arg(long, value_name = "N")]
    n: Option<ReplicasValue>,
    #[command(flatten)]
    joining: NodesArgs,
}

/// The nodes that join, leave or are removed.
#[derive(Args, Debug)]
struct NodesArgs {
    /// Nodes, by name or ID, or all of a zone as zone:NAME
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    short: ShortArgs,
}

/// Arguments of `leave`.
#[derive(Args, Debug)]
pub struct LeaveArgs {
    /// Keep this many copies of each key afterwards, with majorities as R and W; or a number
    /// for each remaining region, such as us=3 [default: unchanged]
    #[arg(long, value_name = "N")]
    n: Option<ReplicasValue>,
    #[command(flatten)]
    leaving: NodesArgs,
}

/// Arguments of `remove`.
#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Keep this many replicas afterwards, such as us=3 when another region is lost [default:
    /// unchanged]
    #[arg(long, value_name = "N")]
    n: Option<ReplicasValue>,
    /// Proceed even if a node appears to be alive, or data may be lost
    #[arg(long)]
    force: bool,
    /// With --force, proceed even if a database may be inconsistent afterwards
    #[arg(long, requires = "force")]
    allow_inconsistent: bool,
    #[command(flatten)]
    dead: NodesArgs,
}

/// Arguments of `exclude`.
#[derive(Args, Debug)]
pub struct DeadArgs {
    /// The failed node, by name or ID
    #[arg(value_name = "NODE")]
    dead: String,
    /// Proceed even if the node appears to be alive, or data may be lost
    #[arg(long)]
    force: bool,
    /// With --force, proceed even if a database may be inconsistent afterwards
    #[arg(long, requires = "force")]
    allow_inconsistent: bool,
    #[command(flatten)]
    ask: AskArgs,
}

/// Arguments of `replace`.
#[derive(Args, Debug)]
pub struct ReplaceArgs {
    /// The failed nodes, by name or ID, or all of a zone as zone:NAME
    #[arg(required = true, value_name = "NODE")]
    dead: Vec<String>,
    /// A waiting node that replaces one of them; repeat it for each
    #[arg(long, required = true, value_name = "NODE")]
    with: Vec<String>,
    /// Proceed even if the failed node appears to be alive, or data may be lost
    #[arg(long)]
    force: bool,
    /// With --force, proceed even if a database may be inconsistent afterwards
    #[arg(long, requires = "force")]
    allow_inconsistent: bool,
    #[command(flatten)]
    short: ShortArgs,
}

/// Arguments of `reweigh`.
#[derive(Args, Debug)]
pub struct ReweighArgs {
    /// The new weight of each node
    #[arg(required = true, value_name = "NODE=WEIGHT", value_parser = weight_of)]
    weights: Vec<(String, u32)>,
    #[command(flatten)]
    short: ShortArgs,
}

/// Arguments of `rezone`.
#[derive(Args, Debug)]
pub struct RezoneArgs {
    #[command(flatten)]
    short: ShortArgs,
}

/// Arguments of `quorums`.
#[derive(Args, Debug)]
pub struct QuorumArgs {
    /// Number of replicas of each key (N), or one for each region, such as us=3,eu=3 [default:
    /// unchanged]
    #[arg(long, value_name = "N")]
    n: Option<ReplicasValue>,
    /// Number of replicas that must answer a read (R), `local` or `each` [default: unchanged, or a
    /// majority with --n]
    #[arg(long, value_name = "R")]
    r: Option<QuorumValue>,
    /// Number of replicas that must store a write (W), `local` or `each` [default: unchanged, or a
    /// majority with --n]
    #[arg(long, value_name = "W")]
    w: Option<QuorumValue>,
    #[command(flatten)]
    short: ShortArgs,
}

/// Arguments of `transition`.
#[derive(Args, Debug)]
pub struct TransitionArgs {
    #[command(subcommand)]
    action: Option<TransitionAction>,
    #[command(flatten)]
    status: TransitionStatusArgs,
}

/// Arguments of `transition status`, which is what `transition` does.
#[derive(Args, Debug)]
struct TransitionStatusArgs {
    /// Wait for the current ring change to finish, and print its progress
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Subcommand, Debug)]
enum TransitionAction {
    /// Show the stage of the current ring change and the nodes that block it (the default)
    Status(TransitionStatusArgs),
    /// Abort the current ring change; possible up to and including the stream stage
    Abort(AskArgs),
}

fn weight_of(text: &str) -> Result<(String, u32), String> {
    let (node, weight) = text
        .split_once('=')
        .ok_or("expected NODE=WEIGHT, such as node-1=200")?;
    let weight = weight
        .parse()
        .map_err(|_| format!("the weight `{weight}` is not a non-negative integer"))?;
    Ok((node.to_owned(), weight))
}

/// What a plan has shown.
#[derive(Clone, Debug)]
struct ShownPlan {
    ring_version: u64,
    digest: Option<String>,
}

fn shown_plan(text: &str) -> Result<ShownPlan, String> {
    let mut parts = text.splitn(2, '.');
    let version = parts.next().and_then(|version| version.parse().ok());
    Ok(ShownPlan {
        ring_version: version.ok_or("expected what the plan has printed, such as 7.3fa2c9")?,
        digest: parts.next().map(str::to_owned),
    })
}

/// Runs `plan`.
pub fn plan(args: &PlanArgs) -> Result<(), Failure> {
    let client = args.ask.node.client()?;
    let body = args.allow.added_to(RingChangeBody {
        join: args.join.clone(),
        leave: args.leave.clone(),
        remove: args.remove.clone(),
        weights: args.weight.iter().cloned().collect(),
        rezone: args.rezone,
        n: args.n.clone(),
        r: args.r,
        w: args.w,
        ring_version: args.apply.as_ref().map(|shown| shown.ring_version),
        digest: args.apply.as_ref().and_then(|shown| shown.digest.clone()),
        force: args.force,
        allow_inconsistent: args.allow_inconsistent,
        ..asking("change")
    });
    if args.apply.is_some() {
        return run(body, &args.ask);
    }
    if args.ask.wait || args.ask.request.is_some() {
        return Err(Failure::usage(
            "--wait and --request need --apply: a plan alone changes nothing",
        ));
    }
    crate::plan::show(&client, &body, args.ask.node.json)
}

/// Runs `join`.
pub fn join(args: &JoinArgs) -> Result<(), Failure> {
    let client = args.joining.short.ask.node.client()?;
    of_nodes("join", &args.joining, args.n.clone())?;
    if !args.joining.short.dry_run {
        super::status::note_too_few_replicas(&client);
    }
    Ok(())
}

/// Runs `leave`.
pub fn leave(args: &LeaveArgs) -> Result<(), Failure> {
    of_nodes("leave", &args.leaving, args.n.clone())
}

fn of_nodes(action: &str, args: &NodesArgs, n: Option<ReplicasValue>) -> Result<(), Failure> {
    let body = RingChangeBody {
        nodes: args.nodes.clone(),
        n,
        ..asking(action)
    };
    run_short(body, &args.short)
}

/// Runs `remove`.
pub fn remove(args: &RemoveArgs) -> Result<(), Failure> {
    let body = RingChangeBody {
        nodes: args.dead.nodes.clone(),
        n: args.n.clone(),
        force: args.force,
        allow_inconsistent: args.allow_inconsistent,
        ..asking("remove")
    };
    run_short(body, &args.dead.short)
}

/// Runs `exclude`.
pub fn exclude(args: &DeadArgs) -> Result<(), Failure> {
    let body = RingChangeBody {
        nodes: vec![args.dead.clone()],
        force: args.force,
        allow_inconsistent: args.allow_inconsistent,
        ..asking("exclude")
    };
    run(body, &args.ask)
}

/// Runs `replace`.
pub fn replace(args: &ReplaceArgs) -> Result<(), Failure> {
    let with = match &args.with[..] {
        [one] => NodesValue::One(one.clone()),
        several => NodesValue::Several(several.to_vec()),
    };
    let body = RingChangeBody {
        nodes: args.dead.clone(),
        with: Some(with),
        force: args.force,
        allow_inconsistent: args.allow_inconsistent,
        ..asking("replace")
    };
    run_short(body, &args.short)
}

/// Runs `reweigh`.
pub fn reweigh(args: &ReweighArgs) -> Result<(), Failure> {
    let weights: BTreeMap<String, u32> = args.weights.iter().cloned().collect();
    let body = RingChangeBody {
        weights,
        ..asking("reweigh")
    };
    run_short(body, &args.short)
}

/// Runs `rezone`.
pub fn rezone(args: &RezoneArgs) -> Result<(), Failure> {
    run_short(asking("rezone"), &args.short)
}

/// Runs `quorums`.
pub fn quorums(args: &QuorumArgs) -> Result<(), Failure> {
    let body = RingChangeBody {
        n: args.n.clone(),
        r: args.r,
        w: args.w,
        ..asking("quorums")
    };
    run_short(body, &args.short)
}

/// Runs `transition`.
pub fn transition(args: &TransitionArgs) -> Result<(), Failure> {
    let args = match &args.action {
        Some(TransitionAction::Abort(ask)) => return run(asking("abort"), ask),
        Some(TransitionAction::Status(status)) => status,
        None => &args.status,
    };
    let client = args.node.client()?;
    let mut now: TransitionBody = client.get("/v1/transition")?;
    if args.wait {
        if let Some(request) = now.request.clone() {
            now = Waiting::new(&client, &request, !args.node.json).until_ended(None)?;
        }
        return done(&client, now, args.node.json);
    }
    ask_blockers(&client, &mut now);
    show(&now, args.node.json)
}

/// A request that asks for nothing yet.
fn asking(action: &str) -> RingChangeBody {
    RingChangeBody {
        action: action.to_owned(),
        ..RingChangeBody::default()
    }
}

impl AllowArgs {
    fn added_to(&self, body: RingChangeBody) -> RingChangeBody {
        RingChangeBody {
            allow_full_disks: self.allow_full_disks,
            allow_uneven: self.allow_uneven,
            ..body
        }
    }
}

fn run_short(body: RingChangeBody, args: &ShortArgs) -> Result<(), Failure> {
    let body = args.allow.added_to(body);
    if args.dry_run {
        return crate::plan::show(&args.ask.node.client()?, &body, args.ask.node.json);
    }
    run(body, &args.ask)
}

fn run(mut body: RingChangeBody, args: &AskArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    body.request.clone_from(&args.request);
    let is_abort = body.action == "abort";
    let sets_regions = body
        .n
        .as_ref()
        .is_some_and(|n| matches!(n.0, Replication::ByRegion(_)));
    let may_move_primary = sets_regions && matches!(&*body.action, "quorums" | "join" | "change");
    let (request, mut now) = change_ring(&client, body)?;
    let request = request.or_else(|| now.request.clone());
    if args.wait {
        // An abort has taken effect when it is answered.
        if let Some(request) = request.filter(|_| !is_abort)
            && matches!(fate_in(&now, &request), Some("running" | "aborted"))
        {
            now = Waiting::new(&client, &request, !args.node.json).until_ended(None)?;
        }
        if may_move_primary {
            await_voters(&client)?;
        }
        return done(&client, now, args.node.json);
    }
    show(&now, args.node.json)?;
    if !args.node.json && now.stage != "stable" {
        output::line(
            "the change continues in the background: follow it with `mydatastore transition \
             --wait`",
        )?;
    }
    Ok(())
}

/// The end of `--wait`: the change is over, and the last line says so.
fn done(client: &Client, ended: TransitionBody, json: bool) -> Result<(), Failure> {
    let now = acknowledged(client, ended);
    output::json_or_line(json, &now, last_words(&now))
}

fn last_words(now: &TransitionBody) -> String {
    let version = now.version;
    if now.stage != "stable" {
        return format!("done: ring version {version}; another change has started since");
    }
    let done = format!("done: ring version {version}, stable");
    let late: Vec<&str> = now.blocked_by.iter().map(|one| one.name.as_str()).collect();
    match late.is_empty() {
        true => done,
        false => format!(
            "the next ring change will wait for {} to acknowledge this one\n{done}",
            late.join(", ")
        ),
    }
}

fn show(now: &TransitionBody, json: bool) -> Result<(), Failure> {
    if json {
        return output::json(now);
    }
    if now.stage == "stable" {
        output::line(format!(
            "ring version {}: stable, no change in progress",
            now.version
        ))?;
    } else {
        output::line(format!("ring version {}: {}", now.version, now.stage))?;
        output::line(format!("change   {}", now.change))?;
        output::line(format!(
            "request  {}",
            now.request.as_deref().unwrap_or("?")
        ))?;
    }
    if !now.excluded.is_empty() {
        let names: Vec<&str> = now.excluded.iter().map(|node| node.name.as_str()).collect();
        output::line(format!("excluded {}", names.join(", ")))?;
    }
    if !now.blocked_by.is_empty() {
        let heads = ["blocked by", "id", "alive", "since", "because it is"];
        let mut table = output::table(&heads);
        for blocker in &now.blocked_by {
            table.add_row([
                blocker.name.clone(),
                blocker.id.clone(),
                good_or_bad(blocker.alive, if blocker.alive { "yes" } else { "no" }),
                blocker.since_ms.map(output::ago).unwrap_or_default(),
                missing(blocker, None),
            ]);
        }
        output::line(table)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_a_wait_says_done() {
        let mut now = TransitionBody {
            version: 8,
            stage: "stable".to_owned(),
            ..TransitionBody::default()
        };
        assert_eq!(last_words(&now), "done: ring version 8, stable");
        now.blocked_by.push(mds_http::bodies::BlockerBody {
            name: "node-3".to_owned(),
            ..Default::default()
        });
        assert_eq!(
            last_words(&now),
            "the next ring change will wait for node-3 to acknowledge this one\ndone: ring \
             version 8, stable"
        );
        now.stage = "prepare".to_owned();
        assert!(last_words(&now).starts_with("done: "));
    }

    #[test]
    fn weights_are_read() {
        assert_eq!(weight_of("a=200"), Ok(("a".to_owned(), 200)));
        assert!(weight_of("a").is_err() && weight_of("a=x").is_err());
    }
}

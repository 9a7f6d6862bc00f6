//! `reform`: forming the cluster anew from the nodes that are left.
//!
//! It shows what would be lost, asks, and hands the node the very list that was agreed to.

use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use mds_health::database_names;
use mds_http::bodies::{ReformAskBody, ReformBody, StatusBody};
use mds_units::duration_text;
use ureq::http::Method;

use super::NodeArgs;
use crate::client::{Call, Client};
use crate::output::{self, Failure};
use crate::wait;

/// How long the node begins again and finds a leader, at most, before one stops looking.
const BEGIN_PATIENCE: Duration = Duration::from_secs(60);

/// Pause between two looks at the node.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Arguments of `reform`.
#[derive(Args, Debug)]
pub struct ReformArgs {
    /// Do not ask for confirmation; review the plan first
    #[arg(long)]
    yes: bool,
    /// Continue although databases may be inconsistent afterwards
    #[arg(long)]
    allow_inconsistent: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs `reform`.
pub fn reform(args: &ReformArgs) -> Result<ExitCode, Failure> {
    let client = args.node.client()?;
    let outlook: ReformBody = client.get("/v1/reform")?;
    let is_refused = !outlook.inconsistent_databases.is_empty() && !args.allow_inconsistent;
    if !args.node.json {
        show(&outlook)?;
    } else if is_refused || !args.yes {
        output::json(&outlook)?;
    }
    if is_refused {
        return Err(Failure::usage(format!(
            "{} may be inconsistent after the reform. Recover a lost node if you can, or else use \
             --allow-inconsistent. Nothing was changed",
            database_names(&outlook.inconsistent_databases)
        )));
    }
    if args.node.json && !args.yes {
        return Ok(ExitCode::SUCCESS);
    }
    if !args.yes && !is_agreed()? {
        output::line("cancelled; nothing was changed")?;
        return Ok(ExitCode::FAILURE);
    }
    let done = form_anew(&client, &outlook)?;
    let cluster = done.cluster.clone().unwrap_or_default();
    let has_begun = wait_until_led(&client, &cluster);
    let text = format!("the new cluster ID is {cluster}\n{}", after(&done));
    output::json_or_line(args.node.json, &done, text)?;
    match has_begun {
        true => Ok(ExitCode::SUCCESS),
        false => Err(Failure::unavailable(
            "the surviving nodes have not elected a leader yet; they keep trying, and `mydatastore \
             status` shows the result",
        )),
    }
}

fn form_anew(client: &Client, outlook: &ReformBody) -> Result<ReformBody, Failure> {
    let ask = ReformAskBody {
        lost: outlook.lost.iter().map(|lost| lost.id.clone()).collect(),
        inconsistent_databases: outlook.inconsistent_databases.clone(),
    };
    let reply = client.call(&Call::new(Method::POST, "/v1/reform").json(&ask))?;
    Ok(reply.success()?.json()?)
}

/// The node starts again, so it is away for a moment.
fn wait_until_led(client: &Client, cluster: &str) -> bool {
    let is_led = || {
        let status = client.get::<StatusBody>("/v1/status");
        status.is_ok_and(|status| status.cluster == cluster && status.raft.leader.is_some())
    };
    wait::until(wait::every(LOOK_EVERY, BEGIN_PATIENCE), is_led, |&it| it)
}

fn is_agreed() -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(
            "cannot ask for confirmation, because standard input is not a terminal: use --yes. \
             Nothing was changed",
        ));
    }
    output::print(b"Type `yes` to remove these nodes and continue: ")?;
    std::io::stdout().flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}

fn show(outlook: &ReformBody) -> Result<(), Failure> {
    output::line("These surviving nodes will form the new cluster:")?;
    let mut table = output::table(&["node", "id", "end of Raft log", "state"]);
    for left in &outlook.left {
        let state = if left.chosen {
            "used by the new cluster"
        } else {
            ""
        };
        let end = format!("entry {} of term {}", left.index, left.term);
        table.add_row([left.name.as_str(), &left.id, &end, state]);
    }
    output::line(table)?;
    output::line("These nodes will be removed permanently. Make sure that they are not running:")?;
    let mut table = output::table(&["node", "id"]);
    for lost in &outlook.lost {
        table.add_row([&lost.name, &lost.id]);
    }
    output::line(table)?;
    output::line(
        "A removed node that is still running stops when it contacts the new cluster, and data \
         that only\nit stores is lost. If you can recover one of these nodes, do that instead.",
    )?;
    output::line(what_is_lost(outlook))?;
    if outlook.databases.is_empty() {
        return Ok(());
    }
    output::line("Each database continues from the last write that a surviving node has:")?;
    let now_ms = mds_runtime::now().wall_ms();
    let mut table = output::table(&["database", "last write", "state"]);
    for database in &outlook.databases {
        let age = |at_ms| format!("{} ago", duration_text(now_ms.saturating_sub(at_ms)));
        let state = if database.consistent {
            "consistent"
        } else {
            "may be inconsistent: parts of transactions, damaged collections"
        };
        let last_write = database.written_ms.map_or("unknown".to_owned(), age);
        table.add_row([&database.database.to_string(), &last_write, state]);
    }
    output::line(table)
}

fn what_is_lost(outlook: &ReformBody) -> String {
    let of = outlook.partitions;
    let mut lines = vec!["Data that may be lost:".to_owned()];
    if outlook.partitions_gone > 0 {
        let gone = outlook.partitions_gone;
        lines.push(format!(
            "  all data in {gone} of {of} partitions, which have no surviving replica"
        ));
    }
    if outlook.partitions_at_risk > 0 {
        let (some, w) = (outlook.partitions_at_risk, outlook.w);
        let why = match outlook.regions.is_empty() {
            true => format!("{w} or more replicas"),
            false => "enough replicas for a quorum, such as `local`".to_owned(),
        };
        lines.push(format!(
            "  recent writes in {some} of {of} partitions, which have lost {why}"
        ));
    }
    lines.push("  writes whose requests asked for fewer acknowledgements than W".to_owned());
    lines.join("\n")
}

/// What there is to do now.
fn after(done: &ReformBody) -> String {
    let mut lines = vec![
        "The surviving nodes are re-replicating the data of the lost nodes.".to_owned(),
        "`mydatastore transition` shows the progress.".to_owned(),
    ];
    if !done.inconsistent_databases.is_empty() {
        let names = database_names(&done.inconsistent_databases);
        lines.push(format!("Restore or flush {names}."));
    }
    let (n, holders) = (done.n, done.holders);
    if !done.regions.is_empty() {
        lines.push("A region without survivors is then taken out of N.".to_owned());
    } else if u16::from(n) > holders {
        lines.push(format!(
            "N is {n}, but only {holders} node(s) store data, so a write has no more copies than \
             that.\nStart new nodes with a surviving node as seed, and add them with `mydatastore \
             join`."
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_what_is_lost_and_what_to_do() {
        let mut outlook = ReformBody {
            partitions: 256,
            partitions_at_risk: 256,
            holders: 1,
            n: 3,
            r: 2,
            w: 2,
            ..ReformBody::default()
        };
        let lost = what_is_lost(&outlook);
        assert!(
            lost.contains("recent writes") && !lost.contains("all data"),
            "{lost}"
        );
        assert!(after(&outlook).contains("only 1 node(s)"));
        (outlook.partitions_gone, outlook.holders) = (9, 3);
        assert!(what_is_lost(&outlook).contains("all data in 9 of 256"));
        assert!(!after(&outlook).contains("join"));
        for line in what_is_lost(&outlook)
            .lines()
            .chain(after(&outlook).lines())
        {
            assert!(line.len() <= 100, "{line}");
        }
    }
}

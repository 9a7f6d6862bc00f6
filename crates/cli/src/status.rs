//! `status`: the cluster's health as a node assesses it, and the members as that node knows them.

mod verdict;

use std::time::{Duration, Instant};

use mds_health::{Finding, Health, Level, NodeState, RestartAnswer, ZoneHealth};
use mds_http::bodies::{MemberBody, StatusBody};
use mds_units as units;
use serde::Serialize;

use super::NodeArgs;
use super::cluster::agreed;
use crate::client::{Call, Client};
use crate::output::{self, Failure, good_or_bad};

/// How long another member has to answer, if the node that was asked cannot assess health.
const MEMBER_PATIENCE: Duration = Duration::from_secs(2);

/// The pause between two assessments of `--wait`.
const WAIT_PAUSE: Duration = Duration::from_millis(500);

/// What `status --json` prints.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    status: &'a StatusBody,
    health: Option<&'a Health>,
}

/// Arguments of `status`.
#[derive(clap::Args, Debug)]
pub struct StatusArgs {
    /// Show all columns, even if the terminal is too narrow for them
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Give the cluster's health as the exit code
    #[arg(long, conflicts_with = "wait")]
    check: bool,
    /// Wait until this node may be restarted, or all nodes of zone:NAME together; without a name or
    /// ID, until every node may
    #[arg(long, value_name = "NODE")]
    wait: Option<Option<String>>,
    /// The longest wait, in milliseconds or with a unit, such as `10m`
    #[arg(long, value_name = "TIME", default_value = "10m", requires = "wait")]
    #[arg(value_parser = units::within::<u64>(units::milliseconds, 0, u64::MAX))]
    timeout: u64,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs `status`.
pub fn status(args: &StatusArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    if let Some(name) = &args.wait {
        return wait(args, &client, name.as_deref());
    }
    let status: StatusBody = client.get("/v1/status")?;
    let health = health(&client, &status);
    show(args, &status, health.as_ref())?;
    if args.check {
        verdict::check(&health.map_err(unknown_health)?)?;
    }
    Ok(())
}

fn unknown_health(why: String) -> Failure {
    Failure::unavailable(format!("health is unknown: {why}"))
}

/// Shows the status once a restart is safe.
fn wait(args: &StatusArgs, client: &Client, name: Option<&str>) -> Result<(), Failure> {
    let began = Instant::now();
    let mut last_note = String::new();
    loop {
        let failure = match poll(client)? {
            Ok((status, health)) => {
                match verdict::obstacle(&verdict::units(&health, name), name)? {
                    Some(why) => Failure::not_found(why),
                    None => return show(args, &status, Ok(&health)),
                }
            }
            Err(why) => unknown_health(why),
        };
        if began.elapsed() >= Duration::from_millis(args.timeout) {
            return Err(failure);
        }
        let note = format!("waiting: {failure}");
        if note != last_note {
            output::aside(&note);
            last_note = note;
        }
        std::thread::sleep(WAIT_PAUSE);
    }
}

/// Asks once. The inner error may pass, as when the node is restarting. The outer one is final.
fn poll(client: &Client) -> Result<Result<(StatusBody, Health), String>, Failure> {
    let status: StatusBody = match client.call(&Call::get("/v1/status")) {
        Ok(reply) if reply.status.is_server_error() => return Ok(Err(reply.error().error)),
        Ok(reply) => reply.success()?.json()?,
        Err(error) => return Ok(Err(error.to_string())),
    };
    Ok(health(client, &status).map(|health| (status, health)))
}

fn show(
    args: &StatusArgs,
    status: &StatusBody,
    health: Result<&Health, &String>,
) -> Result<(), Failure> {
    if args.node.json {
        let health = health.ok();
        return output::json(&Document { status, health });
    }
    output::line(match &health {
        Ok(health) => good_or_bad(health.level == Level::Well, &health.summary),
        Err(why) => good_or_bad(false, &format!("health is unknown: {why}")),
    })?;
    output::line(format!("cluster  {}  {}", status.cluster, agreed(status)))?;
    output::line(format!(
        "node     {} ({}), {}",
        status.node.name,
        good_or_bad(status.ready, &status.standing),
        status.reason
    ))?;
    output::line(format!(
        "ring     version {}, epoch {}; Raft term {}, this node is {}, {} voters, applied index {}",
        status.ring_version,
        status.epoch,
        status.raft.term,
        status.raft.role,
        status.raft.voters.len(),
        status.raft.applied
    ))?;
    if let Some(last) = &status.last_backup {
        output::line(format!(
            "backup   {}: {} in {}, {} keys, {}",
            output::ago(last.at_ms),
            last.name,
            last.location,
            last.keys,
            mds_units::size_text(last.bytes)
        ))?;
    }
    for backup in &status.continuous_backups {
        output::line(format!("backup   {}", continuous(backup)))?;
    }
    let health = health.ok();
    if let Some(zones) = health
        .map(|health| &health.zones)
        .filter(|zones| !zones.is_empty())
    {
        output::line(format!("zones    {}", zone_losses(zones)))?;
    }
    for node in health.iter().flat_map(|health| &health.nodes) {
        if let Some(progress) = node.copying {
            output::line(format!("copy     to {}: {progress}", node.label))?;
        }
    }
    // What stands further right in this order is left out first.
    let mut heads = vec![
        "node", "alive", "stage", "raft", "restart", "single", "http", "redis", "zone", "id",
        "weight", "starts",
    ];
    let has_regions = status.members.iter().any(|it| !it.region.is_empty());
    heads.splice(1..1, has_regions.then_some("region"));
    let mut members = Vec::from_iter(&status.members);
    members.sort_by_key(|member| (&member.region, output::name_order(&member.name)));
    let rows = members.into_iter().map(|member| {
        let mut row = row(status, health, member);
        row.splice(1..1, has_regions.then(|| member.region.clone()));
        row
    });
    let width = output::columns().filter(|_| !args.wide);
    output::fitted_to(width, &heads, rows.collect())?;
    super::regions::show(health.as_ref().map_or(&[][..], |it| &it.regions), width)?;
    for finding in health.iter().flat_map(|health| &health.findings) {
        output::line(explained(finding))?;
    }
    Ok(())
}

/// What the loss of each zone would stop.
fn zone_losses(zones: &[ZoneHealth]) -> String {
    let without = |what: &str, is_needed: fn(&ZoneHealth) -> bool| {
        let needed = zones.iter().filter(|zone| is_needed(zone));
        let names = Vec::from_iter(needed.map(|zone| zone.name.as_str()));
        (!names.is_empty()).then(|| format!("{what} without {}", names.join(" or ")))
    };
    let losses = [
        without("requests fail", |zone| zone.is_needed_by_requests),
        without("Raft has no majority", |zone| zone.is_needed_by_raft),
    ];
    let losses = Vec::from_iter(losses.into_iter().flatten());
    if losses.is_empty() {
        return format!("{}; the cluster survives the loss of any one", zones.len());
    }
    format!("{}; {}", zones.len(), losses.join("; "))
}

fn continuous(backup: &mds_transfer::follower::Status) -> String {
    let progress = match (backup.lag_ms, backup.stored_ms) {
        (None, _) => "taking its first base".to_owned(),
        (Some(_), 0) => "nothing stored".to_owned(),
        (Some(lag_ms), _) => format!("{} behind", mds_units::duration_text(lag_ms)),
    };
    let runs = if backup.is_running {
        "runs"
    } else {
        "last ran"
    };
    let (location, runner) = (&backup.location, &backup.runner);
    let error = backup.error.as_ref();
    let error = error.map_or(String::new(), |it| format!("; last error: {it}"));
    let left_out = match &backup.left_out[..] {
        [] => String::new(),
        parts => format!(", without {}", parts.join(", ")),
    };
    format!("continuous, {progress}{left_out}: in {location}, {runs} on {runner}{error}")
}

/// Asks for the cluster's health. A node of an older version does not assess it; during an upgrade
/// another member may.
///
/// # Errors
/// Why no node has told it.
fn health(client: &Client, status: &StatusBody) -> Result<Health, String> {
    let call = Call::get("/v1/health");
    let reply = client.call(&call).map_err(|error| error.to_string())?;
    if reply.status.is_success() {
        return reply.json().map_err(|error| error.to_string());
    }
    if reply.status != ureq::http::StatusCode::NOT_FOUND {
        return Err(reply.error().error);
    }
    let call = call.timeout(MEMBER_PATIENCE);
    let others = status.members.iter();
    let mut others = others.filter(|member| member.id != status.node.id && is_reached(member));
    let assessed = others.find_map(|member| {
        let health: Health = client.call_at(&member.http, &call).ok()?.json().ok()?;
        // An advertised address may lead to another cluster from where this command runs.
        let is_ours = health.nodes.iter().any(|node| node.id == status.node.id);
        is_ours.then_some(health)
    });
    assessed.ok_or_else(|| {
        let name = &status.node.name;
        format!("{name} runs an older version, and no upgraded node responds")
    })
}

/// Whether the node that was asked believes that it reaches a member.
fn is_reached(member: &MemberBody) -> bool {
    member.alive && member.away_since_ms.is_none()
}

fn row(status: &StatusBody, health: Option<&Health>, member: &MemberBody) -> Vec<String> {
    let mut nodes = health.iter().flat_map(|health| &health.nodes);
    let node = nodes.find(|node| node.id == member.id);
    let is_alive = match node.map(|node| node.state) {
        Some(NodeState::Serving | NodeState::NotServing) => true,
        Some(NodeState::Down) => false,
        Some(NodeState::Unknown) | None => is_reached(member),
    };
    // Nobody may have noticed yet that the leader is gone.
    let raft = match is_alive && status.raft.leader.as_ref() == Some(&member.id) {
        true => "leader",
        false if status.raft.voters.contains(&member.id) => "voter",
        false => "",
    };
    let restart = match node.map(|node| node.restart.answer) {
        Some(RestartAnswer::Yes) => "yes",
        Some(RestartAnswer::Later) => "later",
        Some(RestartAnswer::No) => "no",
        Some(RestartAnswer::Down) | None => "",
    };
    vec![
        node.map_or(&member.name, |node| &node.label).clone(),
        good_or_bad(is_alive, if is_alive { "yes" } else { "no" }),
        member.stage.clone(),
        raft.to_owned(),
        restart.to_owned(),
        node.and_then(|node| node.single.clone())
            .unwrap_or_default(),
        member.http.clone(),
        member.resp.clone(),
        member.zone.clone(),
        member.id.clone(),
        member.weight.to_string(),
        member.boot.to_string(),
    ]
}

/// A finding with its advice, on several lines.
fn explained(finding: &Finding) -> String {
    let Finding { title, why, .. } = finding;
    let mut text = match finding.level {
        Level::Critical => format!("{} {title}\n  {why}", good_or_bad(false, "critical:")),
        Level::Warning => format!("{} {title}\n  {why}", good_or_bad(false, "warning:")),
        Level::Note => format!("note: {title}\n  {why}"),
        // The title is the first line of the output.
        Level::Well => why.clone(),
    };
    for advice in &finding.todo {
        text += &format!("\n  - {}", advice.text);
        if let Some(command) = &advice.command {
            text += &format!("\n      {command}");
        }
    }
    text
}

/// Tells the user if the cluster keeps fewer replicas than its nodes would allow.
pub(super) fn note_too_few_replicas(client: &Client) {
    let health = client.get::<Health>("/v1/health").ok();
    let mut findings = health.iter().flat_map(|health| &health.findings);
    if let Some(finding) = findings.find(|finding| finding.kind == "too_few_replicas") {
        let commands = finding.todo.iter().filter_map(|it| it.command.as_ref());
        let commands: String = commands.map(|it| format!(" Run `{it}`.")).collect();
        output::note(format!("{} {}{commands}", finding.title, finding.why));
    }
}

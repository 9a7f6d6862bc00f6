//! Asks for the plan of a ring change, and prints it.

use mds_health::plan::{NodePlan, Plan, Share, ZonePlan};
use mds_http::bodies::RingChangeBody;
use mds_units::{duration_text, size_text};
use ureq::http::{Method, StatusCode};

use crate::client::{Call, Client};
use crate::output::{self, Failure, good_or_bad};

fn ask(client: &Client, body: &RingChangeBody) -> Result<Plan, Failure> {
    let call = Call::new(Method::POST, "/v1/plan").json(body);
    let reply = client.call(&call).map_err(Failure::unavailable)?;
    if reply.status == StatusCode::NOT_FOUND {
        return Err(Failure::usage("this node cannot plan a change: upgrade it"));
    }
    Ok(reply.success()?.json()?)
}

/// Prints the plan. It fails if the cluster would refuse the change.
pub(crate) fn show(client: &Client, body: &RingChangeBody, is_json: bool) -> Result<(), Failure> {
    let mut plan = ask(client, body)?;
    plan.command += &format!(" --node {}", mds_health::shell_word(&client.addresses()));
    output::json_or_show(is_json, &plan, print)?;
    let refusals = Vec::from_iter(plan.refusals.iter().map(|refusal| refusal.text.as_str()));
    if refusals.is_empty() {
        return Ok(());
    }
    let reasons = refusals.join("\n");
    Err(Failure::usage(format!(
        "this change would be refused.\n{reasons}"
    )))
}

fn print(plan: &Plan) -> Result<(), Failure> {
    let heads = [
        "node",
        "partitions",
        "data",
        "copies",
        "least free",
        "zone",
        "weight",
    ];
    output::fitted(&heads, plan.nodes.iter().map(node_row).collect())?;
    if plan.zones.len() > 1 {
        let heads = ["zone", "partitions", "data", "if it is lost"];
        output::fitted(&heads, plan.zones.iter().map(zone_row).collect())?;
    }
    let time = duration_text(plan.copy_seconds.saturating_mul(1_000));
    output::line(match plan.copied {
        Share { partitions: 0, .. } => "copies   nothing".to_owned(),
        Share {
            partitions,
            bytes: 0,
        } => format!("copies   {partitions} empty partitions"),
        Share { partitions, bytes } => format!(
            "copies   {partitions} partitions, {}, in {time} or more",
            size_text(bytes)
        ),
    })?;
    output::line(if plan.survives_any_node {
        "result   all requests are served without any one node"
    } else {
        "result   requests can fail while one node is down"
    })?;
    if plan.partitions_unmeasured > 0 {
        let count = plan.partitions_unmeasured;
        output::line(format!(
            "sizes    guessed for {count} partitions, which no node has counted"
        ))?;
    }
    if !plan.waits_for.is_empty() {
        output::line(format!(
            "waits    for nodes that are down: {}",
            plan.waits_for.join(", ")
        ))?;
    }
    if !plan.also_removes.is_empty() {
        output::line(format!(
            "removes  the other members of the lost zone too: {}",
            plan.also_removes.join(", ")
        ))?;
    }
    if plan.refusals.is_empty() {
        output::line(format!(
            "Nothing was changed. To apply it, run this with the same login:\n  {}",
            plan.command
        ))?;
    }
    Ok(())
}

fn node_row(node: &NodePlan) -> Vec<String> {
    let [partitions, data] = changes(node.before, node.after);
    let free = match node.free_bytes_min {
        None => "unknown".to_owned(),
        Some(bytes) => {
            let size = size_text(bytes.unsigned_abs());
            let sign = if bytes < 0 { "-" } else { "" };
            let is_short = node.fits == Some(false);
            let remark = if is_short { ", too little" } else { "" };
            good_or_bad(!is_short, &format!("{sign}{size}{remark}"))
        }
    };
    let copied = (node.copied.partitions > 0).then(|| size_text(node.copied.bytes));
    vec![
        node.label.clone(),
        partitions,
        data,
        copied.unwrap_or_default(),
        free,
        node.zone.clone(),
        node.weight
            .map_or("goes".to_owned(), |weight| weight.to_string()),
    ]
}

fn zone_row(zone: &ZonePlan) -> Vec<String> {
    let [partitions, data] = changes(zone.before, zone.after);
    let loss = if zone.is_needed_by_requests {
        good_or_bad(false, "requests fail")
    } else {
        good_or_bad(true, "all requests are served")
    };
    vec![zone.name.clone(), partitions, data, loss]
}

/// The partitions and the bytes, each before and after.
fn changes(before: Share, after: Share) -> [String; 2] {
    if before == after {
        return [after.partitions.to_string(), size_text(after.bytes)];
    }
    [
        format!("{} → {}", before.partitions, after.partitions),
        format!("{} → {}", size_text(before.bytes), size_text(after.bytes)),
    ]
}

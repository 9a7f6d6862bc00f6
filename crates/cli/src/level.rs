//! `level`: holding the feature level during an upgrade, and releasing it.
//!
//! The hold is the user [`LEVEL_HOLD_USER`], so these commands also work on older nodes.

use clap::{Args, Subcommand};
use mds_cluster::state::LEVEL_HOLD_USER;
use mds_http::bodies::StatusBody;
use serde_json::json;
use ureq::http::{Method, StatusCode};

use super::{NodeArgs, user};
use crate::client::Call;
use crate::output::{self, Failure};

/// Arguments of `level`.
#[derive(Args, Debug)]
pub struct LevelArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Keep the feature level from rising, so that an upgrade can be rolled back
    Hold(NodeArgs),
    /// Let the feature level rise, which ends the chance to roll back
    Release(NodeArgs),
}

/// Runs `level`.
pub fn level(args: &LevelArgs) -> Result<(), Failure> {
    match &args.action {
        Action::Hold(node) => hold(node),
        Action::Release(node) => release(node),
    }
}

fn hold(node: &NodeArgs) -> Result<(), Failure> {
    let client = node.client()?;
    let call = Call::new(Method::PUT, user::path(LEVEL_HOLD_USER)).body(br#"["reset"]"#);
    let stored = client.call(&call)?.success()?;
    // This node has applied the hold, and so every earlier rise of the level.
    let reply = client.call_at(&stored.addr, &Call::get("/v1/status"))?;
    let status: StatusBody = reply.success()?.json()?;
    let level = status.numbers.get("feature_level").ok_or_else(|| {
        Failure::unavailable("the feature level is held, but this node does not report it")
    })?;
    let level = *level as u32;
    let text = format!(
        "the feature level is held at {level}: nodes can run any release that supports it, until \
         `mydatastore level release`"
    );
    output::json_or_line(node.json, &json!({"held": true, "level": level}), text)
}

fn release(node: &NodeArgs) -> Result<(), Failure> {
    let call = Call::new(Method::DELETE, user::path(LEVEL_HOLD_USER));
    let reply = node.client()?.call(&call)?;
    if reply.status != StatusCode::NOT_FOUND {
        reply.success()?;
    }
    let text = "the feature level is released: it rises once all members support a higher one, \
                unless a node has the setting feature_level_max";
    output::json_or_line(node.json, &json!({"held": false}), text)
}

//! `healthcheck`: is the node of this machine well? For containers without a shell.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mds_cli::client::{Call, Client, Login, LoginArgs, reachable};
use mds_cli::output::{self, Failure};
use ureq::http::StatusCode;

use super::settings;
use crate::config::{ConfigFlags, TlsMode};

/// How long the node may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// Arguments of `healthcheck`.
#[derive(Args, Debug)]
pub(super) struct HealthcheckArgs {
    /// Check only that the process responds (liveness), not that the node is ready
    #[arg(long)]
    live: bool,
    /// Use TLS, and verify the node's certificate with this CA certificate
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    #[command(flatten)]
    flags: ConfigFlags,
}

pub(super) fn healthcheck(args: &HealthcheckArgs) -> Result<(), Failure> {
    let config = settings::load(&args.flags)?.config;
    let addr = reachable(config.http_listen).to_string();
    // These routes need no login, and variables that are set for clients must not fail the check.
    LoginArgs::anonymous(args.ca.clone()).choose(&|_| None)?;
    // Whoever listens at this address of this machine is the node.
    let client = match config.tls_clients {
        TlsMode::Required if args.ca.is_none() => Client::logged_in(&addr, Login::trusting()),
        _ => Client::new(&addr),
    };
    let client = client.map_err(Failure::usage)?;
    let path = if args.live { "/health" } else { "/ready" };
    let call = Call::get(path).timeout(PATIENCE);
    let mut reply = client.call(&call)?;
    // The node may have TLS from options of `start`, which a container's check does not see.
    if reply.status == StatusCode::UPGRADE_REQUIRED {
        let client = Client::logged_in(&addr, Login::trusting()).map_err(Failure::usage)?;
        reply = client.call(&call)?;
    }
    let said = String::from_utf8_lossy(&reply.body).trim().to_owned();
    if !reply.status.is_success() {
        return Err(Failure::not_found(said));
    }
    output::line(said)
}

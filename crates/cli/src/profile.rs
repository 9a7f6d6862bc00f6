//! `profile`: where a node's processor time goes, as a picture.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mds_http::profile::SECONDS_MAX;
use mds_units as units;

use crate::client::{Call, LoginArgs};
use crate::output::{self, Failure};

/// The node looks names up after the last sample: so much longer than the profile it may take.
const GRACE: Duration = Duration::from_secs(20);

/// Arguments of `profile`.
#[derive(Args, Debug)]
pub struct ProfileArgs {
    /// Duration of the profile in seconds
    #[arg(
        long,
        default_value_t = 10,
        value_parser = units::within::<u32>(units::whole_seconds, 1, SECONDS_MAX.into())
    )]
    seconds: u32,
    /// Output file, or `-` for standard output
    #[arg(long, default_value = "profile.svg", value_name = "FILE")]
    out: PathBuf,
    /// Write collapsed stacks as text instead of a flame graph
    #[arg(long)]
    collapsed: bool,
    /// HTTP address or redis:// URL of the node
    #[arg(
        long,
        env = "MYDATASTORE_NODE",
        hide_env_values = true,
        default_value = "127.0.0.1:8101",
        value_name = "HOST:PORT"
    )]
    node: String,
    #[command(flatten)]
    login: LoginArgs,
}

/// Runs `profile`.
pub fn profile(args: &ProfileArgs) -> Result<(), Failure> {
    let format = if args.collapsed { "collapsed" } else { "svg" };
    let path = format!(
        "/debug/pprof/profile?seconds={}&format={format}",
        args.seconds
    );
    let patience = Duration::from_secs(args.seconds.into()) + GRACE;
    let client = args.login.connect(&args.node)?;
    let reply = client.call(&Call::get(&path).timeout(patience))?;
    let reply = reply.success()?;
    if args.out.as_os_str() == "-" {
        return output::print(&reply.body);
    }
    std::fs::write(&args.out, &reply.body)
        .map_err(|error| Failure::usage(format!("cannot write {}: {error}", args.out.display())))?;
    output::line(args.out.display().to_string())
}

//! `simulate`: what `GET /v1/simulate` performs, without a node, or a [`sweep`] of measured runs.

mod sweep;

use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;

use clap::Args;

use mds_cli::output::Failure;

/// Arguments of `simulate`.
#[derive(Args, Debug)]
pub(super) struct SimulateArgs {
    /// The scenario, written as the query string of `/v1/simulate`
    #[arg(default_value = "")]
    address: String,
    #[command(flatten)]
    sweep: sweep::SweepArgs,
}

pub(super) fn simulate(args: &SimulateArgs) -> Result<(), Failure> {
    if mds_sim::sweep::has_workload(&args.address) || args.sweep.is_given() {
        return sweep::sweep(&args.address, &args.sweep);
    }
    let mut out = BufWriter::new(io::stdout().lock());
    // Whoever has read enough goes, which is no error.
    let mut tell = |line: &str| match writeln!(out, "{line}") {
        Ok(()) => ControlFlow::Continue(()),
        Err(_) => ControlFlow::Break(()),
    };
    mds_sim::play::tell(&args.address, &mut tell).map_err(Failure::usage)?;
    let _ = out.flush();
    Ok(())
}

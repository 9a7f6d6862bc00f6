//! The binary `mds-operator`.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use mds_operator::{manifests, run};

/// Runs MyDataStore clusters on Kubernetes.
#[derive(Parser)]
#[command(name = "mds-operator", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Reconcile MyDataStore resources while this process holds the leader lease
    Run(run::RunArgs),
    /// Print the custom resource definition as YAML
    Crd,
    /// Write the Kustomize manifests and the Helm charts
    Manifests {
        /// Directory in which to create `kubernetes/` and `helm/`
        directory: PathBuf,
    },
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Run(args) => run::main(&args),
        Command::Crd => std::io::stdout()
            .write_all(manifests::crd().as_bytes())
            .map_err(Into::into),
        Command::Manifests { directory } => manifests::write(&directory),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            mds_log::STDERR.write_line(format!("error: {error}\n").as_bytes());
            ExitCode::FAILURE
        }
    }
}

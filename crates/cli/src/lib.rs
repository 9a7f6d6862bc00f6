//! The commands that only talk to a node, and what they share with the rest of the binary.
//!
//! | Module | Content |
//! |---|---|
//! | [`output`], [`wait`] | results, failures and their exit codes; polling |
//! | [`client`], [`address`] | a client of the HTTP API, and the addresses that it is given |
//! | [`location`] | opening a directory or a bucket of backups |
//! | the others | the commands, with their arguments |
//!
//! The package `mydatastore` has the parser that lists all commands, and the commands that need a
//! node's configuration or the simulator.

pub mod address;
pub mod bench;
pub mod cert;
pub mod client;
pub mod cluster;
pub mod data;
pub mod database;
pub mod diagnostics;
pub mod epochs;
pub mod haproxy;
pub mod incr;
pub mod keyspace;
pub mod level;
pub mod location;
mod members;
pub mod output;
mod plan;
pub mod profile;
pub mod redis;
pub mod reform;
mod regions;
pub mod replicas;
pub mod ring;
pub mod status;
pub mod transfer;
pub mod user;
pub mod verify;
pub mod wait;

use std::ffi::OsString;
use std::sync::LazyLock;

use clap::Args;

use crate::client::{Client, LoginArgs};
use crate::output::Failure;

/// The command line as it was typed. The process reads it before it overwrites the secrets in it.
pub static ARGUMENTS: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// Which node to talk to, and how to print.
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// HTTP address or redis:// URL of a node, or a comma-separated list to try in order
    #[arg(
        long,
        env = "MYDATASTORE_NODE",
        hide_env_values = true,
        default_value = "127.0.0.1:8101",
        value_name = "HOST:PORT"
    )]
    node: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    login: LoginArgs,
}

impl NodeArgs {
    fn client(&self) -> Result<Client, Failure> {
        self.login.connect(&self.node)
    }
}

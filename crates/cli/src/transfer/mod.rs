//! `import` and `export`: the files, sockets and threads around [`mds_transfer`].
//!
//! | Module | Content |
//! |---|---|
//! | `args.rs` | the command line of `import` |
//! | `inputs.rs`, `files.rs` | finding and importing files, and snapshots of a running Redis |
//! | `follow.rs`, `follower.rs`, `spool.rs` | following a running Redis as its replica |
//! | `documents.rs` | reading changed JSON documents from it |
//! | `rescan.rs` | following a running Redis that forbids `PSYNC` |
//! | `steps.rs`, `force.rs` | `import status`, `verify`, `finish` and `abort`; `finish --force` |
//! | `consent.rs` | asking before `--replace` deletes the last copy of keys |
//! | `backup/` | `backup` |
//! | `export.rs`, `snapshot.rs` | `export`, and the cut that it reads |
//! | `handover.rs` | `handover` |
//! | `node.rs`, `redis.rs`, `rate.rs` | connections to the cluster, and to Redis |
//! | `temp.rs` | temporary files |
//! | `progress.rs`, `summary.rs` | what is printed meanwhile, and in the end |

mod args;
pub mod backup;
mod consent;
mod documents;
mod export;
mod files;
mod follow;
mod follower;
mod force;
mod handover;
mod inputs;
mod node;
pub mod progress;
mod rate;
mod redis;
mod rescan;
mod snapshot;
mod spool;
mod steps;
mod summary;
mod temp;

use std::process::ExitCode;

use mds_transfer::Error;

use self::args::Step;
pub use self::args::{IMPORT_ABOUT, IMPORT_EXAMPLES, ImportArgs};
pub use self::export::{EXPORT_ABOUT, EXPORT_EXAMPLES, ExportArgs, export};
pub use self::files::{abort_locally, has_keys, import_locally};
pub use self::handover::{HANDOVER_ABOUT, HANDOVER_EXAMPLES, HandoverArgs, handover};
use self::redis::Server;
use crate::output::Failure;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Input(why)
            | Error::Refused(why)
            | Error::Archived(why)
            | Error::Occupied(why) => Failure::usage(why),
            Error::Unavailable(_) | Error::Ended => Failure::unavailable(error.to_string()),
        }
    }
}

/// Runs `import`.
pub fn import(args: &ImportArgs) -> Result<ExitCode, Failure> {
    match &args.step {
        None => return import_source(args),
        Some(Step::Status(node)) => steps::status(node)?,
        Some(Step::Verify(args)) => return steps::verify(args),
        Some(Step::Finish(args)) => steps::finish(args)?,
        Some(Step::Abort(args)) => steps::abort(args)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn import_source(args: &ImportArgs) -> Result<ExitCode, Failure> {
    let mut server = match &args.sources[..] {
        [source] => Server::at(source, &args.redis)?,
        _ => None,
    };
    if let Some(server) = &mut server {
        server.rate = rate::Rate::new(args.rate).into();
    }
    match server {
        Some(server) if args.follow && args.scan => rescan::import(args, &server),
        Some(server) if args.follow => follow::import(args, &server),
        Some(server) => files::import_snapshot(args, &server),
        None if args.follow || args.scan => Err(Failure::usage(
            "--follow and --scan need a running server: give a URL such as redis://host:6379",
        )),
        None => files::import_files(args),
    }
}

/// An error of a file, with its name.
fn in_file(path: &std::path::Path) -> impl Fn(std::io::Error) -> Error {
    move |error| Error::Unavailable(format!("{}: {error}", path.display()))
}

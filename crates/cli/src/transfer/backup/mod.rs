//! The commands of `backup`, around [`mds_backup`].
//!
//! | Module | Content |
//! |---|---|
//! | `args.rs` | the command line |
//! | `create.rs`, `follow.rs` | `create` and `prune`; `follow` and `forget` |
//! | `restore.rs`, `plan.rs`, `undo.rs`, `target.rs` | `restore` and `abort` |
//! | `inspect.rs`, `history.rs` | `list`, `verify`, `cat` and `history` |
//! | `instant.rs`, `advice.rs` | `--at` and `--before-flush`, and the commands in refusals |
//! | `terminal.rs` | progress, notes and interruption |

mod advice;
mod args;
mod create;
mod follow;
mod history;
mod inspect;
mod instant;
mod plan;
mod restore;
mod target;
pub(super) mod terminal;
mod undo;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use bytes::Bytes;
use mds_backup::format::{Contents, Continuous, Description};
use mds_backup::{Location, Reads};
use serde_json::{Map, Value};

pub use self::args::{
    ABOUT, BackupArgs, EXAMPLES, KEEP_VARIABLE, KEY_FILE_VARIABLE, LOCATION_VARIABLE,
};
use self::args::{LocationArgs, Step};
use crate::diagnostics::database_name;
use crate::location::open_location;
use crate::output::{self, Failure};

/// Runs a command of `backup`. `defaults` are the settings of a node's continuous backup.
pub fn backup(args: &BackupArgs, defaults: Continuous) -> Result<ExitCode, Failure> {
    match &args.step {
        Step::Create(args) => create::create(args)?,
        Step::Follow(args) => follow::follow(args, defaults)?,
        Step::Forget(args) => follow::forget(args)?,
        Step::History(args) => history::history(args)?,
        Step::List(args) => return inspect::list(args),
        Step::Verify(args) => return inspect::verify(args),
        Step::Cat(args) => inspect::cat(args)?,
        Step::Prune(args) => create::prune(args)?,
        Step::Restore(args) => restore::restore(args)?,
        Step::Abort(args) => restore::abort(args)?,
    }
    Ok(ExitCode::SUCCESS)
}

impl LocationArgs {
    fn open(&self, reads: Reads) -> Result<Location, Failure> {
        self.open_at(self.location.as_deref(), reads)
    }

    fn open_at(&self, location: Option<&str>, reads: Reads) -> Result<Location, Failure> {
        let Some(location) = location.filter(|it| !it.is_empty()) else {
            return Err(Failure::usage(format!(
                "give the location of the backups, a directory or s3://BUCKET/PATH, or set \
                 {LOCATION_VARIABLE}"
            )));
        };
        let key_file = self.key_file.as_deref();
        open_location(location, key_file, self.instance_credentials, reads)
    }
}

/// A backup's number of keys, or its estimate.
fn key_count(backup: &Description) -> String {
    let about = if backup.keys_are_estimated {
        "about "
    } else {
        ""
    };
    format!("{about}{}", backup.keys)
}

/// Names what `--skip-damaged` has left out, which makes the command fail.
fn report_losses(contents: &Contents<'_>) -> Result<(), Failure> {
    let losses = contents.losses().unwrap_or_default();
    losses
        .iter()
        .for_each(|it| output::note(format!("damaged, and left out: {it}")));
    match losses.is_empty() {
        true => Ok(()),
        false => Err(Failure::not_found(
            "the backup is damaged; an earlier one may have these keys",
        )),
    }
}

fn bytes_of(word: &OsString) -> Bytes {
    word.clone().into_vec().into()
}

/// An object with a field for each keyspace.
fn by_keyspace(counts: impl IntoIterator<Item = (Option<u8>, u64)>) -> Value {
    let fields = counts
        .into_iter()
        .map(|(it, n)| (database_name(it), n.into()));
    Map::from_iter(fields).into()
}

/// The gaps of a backup in one line.
fn gaps(all: &[String]) -> String {
    const SHOWN_MAX: usize = 3;
    let (shown, rest) = all.split_at(all.len().min(SHOWN_MAX));
    match rest.len() {
        0 => shown.join("; "),
        more => format!("{}; and {more} more", shown.join("; ")),
    }
}

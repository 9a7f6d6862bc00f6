//! `backup`: the directories, buckets and connections around [`mds_transfer::backup`].
//!
//! | Module | Content |
//! |---|---|
//! | `args.rs` | the command line |
//! | `create.rs`, `restore.rs` | the commands that talk to a cluster |
//! | `follow/` | the continuous backup, as a command and inside a node |
//! | `cuts.rs` | snapshots over HTTP |
//! | `inspect.rs`, `history.rs` | `list`, `verify`, `cat` and `history` |
//! | `instant.rs` | `--at` and `--before-flush` |
//! | `directory.rs`, `s3/` | the two kinds of location |
//! | `terminal.rs` | progress, notes and interruption |

mod args;
mod create;
pub(super) mod cuts;
mod directory;
mod follow;
mod history;
mod inspect;
mod instant;
mod restore;
#[cfg(feature = "s3")]
mod s3;
pub(super) mod terminal;

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use bytes::Bytes;
use mds_transfer::backup::{Contents, Manifest, Repository, SecretKey, Store};
use serde_json::{Map, Value, json};

pub(in crate::cli) use self::args::{
    ABOUT, BackupArgs, EXAMPLES, KEEP_VARIABLE, KEY_FILE_VARIABLE, LOCATION_VARIABLE,
};
use self::args::{LocationArgs, Step};
use self::directory::Directory;
pub(crate) use self::follow::NodeBackup;
use crate::cli::diagnostics::database_name;
use crate::client::read_text;
use crate::output::{self, Failure};

/// A longer file is no key, and is not read.
const KEY_FILE_BYTES_MAX: u64 = 1024;

pub(in crate::cli) fn backup(args: &BackupArgs) -> Result<ExitCode, Failure> {
    match &args.step {
        Step::Create(args) => create::create(args)?,
        Step::Follow(args) => follow::follow(args)?,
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

/// What a command reads of a location.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    /// Manifests and the keys of data files.
    Keys,
    /// Also their values, block by block.
    Values,
}

/// An open location.
struct Location {
    store: Box<dyn Store + Send + Sync>,
    key: Option<SecretKey>,
}

impl Location {
    /// Its URL or absolute path, under which the cluster knows it.
    fn name(&self) -> String {
        let place = self.store.place("");
        match std::path::absolute(&place) {
            Ok(path) if !place.contains("://") => path.display().to_string(),
            _ => place,
        }
    }

    fn repository(&self) -> Repository<'_> {
        Repository {
            store: &*self.store,
            key: self.key.clone(),
        }
    }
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
        let key = self.key()?;
        let store = match location.split_once("://") {
            None => Box::new(Directory::at(location.as_ref())?),
            Some(("file", path)) => Box::new(Directory::at(path.as_ref())?),
            Some(("s3", path)) => bucket(path, self.instance_credentials, reads)?,
            Some((scheme, _)) => {
                return Err(Failure::usage(format!(
                    "a location cannot begin with {scheme}://. Give a directory or \
                     s3://BUCKET/PATH; AWS_ENDPOINT_URL names a server that is compatible with S3"
                )));
            }
        };
        Ok(Location { store, key })
    }

    fn key(&self) -> Result<Option<SecretKey>, Failure> {
        let Some(path) = &self.key_file else {
            return Ok(None);
        };
        let wrong = || {
            Failure::usage(format!(
                "{}: a key file must contain 64 hexadecimal digits; `openssl rand -hex 32` prints \
                 a new key",
                path.display()
            ))
        };
        if std::fs::metadata(path).is_ok_and(|it| it.len() > KEY_FILE_BYTES_MAX) {
            return Err(wrong());
        }
        let key = SecretKey::parse(&read_text(path)?);
        key.map(Some).ok_or_else(wrong)
    }
}

#[cfg(feature = "s3")]
fn bucket(
    path: &str,
    asks_metadata: bool,
    reads: Reads,
) -> Result<Box<dyn Store + Send + Sync>, Failure> {
    let bucket = s3::Bucket::at(path, asks_metadata)?;
    Ok(match reads {
        Reads::Keys => Box::new(bucket),
        Reads::Values => Box::new(s3::Cached::new(bucket)),
    })
}

#[cfg(not(feature = "s3"))]
fn bucket(_: &str, _: bool, _: Reads) -> Result<Box<dyn Store + Send + Sync>, Failure> {
    let why = "this binary was built without S3: build it with the Cargo feature `s3`";
    Err(Failure::usage(why))
}

/// The folder of a bucket that follows `s3://`, without a cache.
pub(super) fn s3_folder(path: &str, asks_metadata: bool) -> Result<Box<dyn Store>, Failure> {
    Ok(bucket(path, asks_metadata, Reads::Keys)?)
}

/// Lets a node on this machine serve its clients before the calling thread.
fn lower_priority() {
    const NICENESS: libc::c_int = 10;
    // SAFETY: `nice` takes no pointer. On Linux it applies to one thread, and those that it starts.
    unsafe { libc::nice(NICENESS) };
}

/// What stands before a backup's number of keys.
fn about(manifest: &Manifest) -> String {
    String::from(if manifest.is_estimated() {
        "about "
    } else {
        ""
    })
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

fn random() -> u64 {
    RandomState::new().hash_one(0)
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

/// What `create` and `list` print of a backup as JSON.
fn document(manifest: &Manifest) -> Value {
    json!({
        "id": manifest.id,
        "cluster": manifest.cluster,
        "taken_at_ms": manifest.taken_at_ms(),
        "feature_level": manifest.feature_level,
        "partitions": manifest.partition_count(),
        "keys": manifest.key_count(),
        "keys_are_estimated": manifest.is_estimated(),
        "keys_by_database": by_keyspace(manifest.keys()),
        "bytes": manifest.bytes(),
        "added_bytes": manifest.added_bytes(),
        "gaps": manifest.gaps,
    })
}

/// The gaps of a backup in one line.
fn gaps(manifest: &Manifest) -> String {
    const SHOWN_MAX: usize = 3;
    let (shown, rest) = manifest.gaps.split_at(manifest.gaps.len().min(SHOWN_MAX));
    match rest.len() {
        0 => shown.join("; "),
        more => format!("{}; and {more} more", shown.join("; ")),
    }
}

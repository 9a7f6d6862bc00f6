//! Backups: their format, and the flows that write, check, prune and restore them. No I/O.
//!
//! `FORMAT.md` of this crate specifies the bytes.
//!
//! | Module | Content |
//! |---|---|
//! | `block.rs`, `codec.rs` | the header of a file, and its compressed and encrypted blocks |
//! | `data_file.rs`, `file_hash.rs` | a file of sorted records |
//! | `manifest.rs` | the document that makes files a backup |
//! | `layers.rs` | a partition's full layer and its increments, read as one |
//! | `repository.rs`, `lock.rs` | the backups in one location, and who may change them |
//! | `diff.rs`, `repeats.rs`, `tally.rs` | what has changed since the last cut |
//! | `create.rs`, `ancestry.rs`, `scrub.rs`, `outbox.rs` | taking a backup |
//! | `chain.rs`, `delta.rs`, `events.rs` | continuing one with deltas |
//! | `catalog.rs`, `lineage.rs`, `graph.rs` | what a location has, and in which order |
//! | `wish.rs`, `choose.rs`, `time.rs`, `history.rs` | finding an instant |
//! | `before_flush.rs`, `flush_lookup.rs` | the instant before a flush |
//! | `retention.rs`, `prune.rs` | deleting backups |
//! | `contents.rs`, `page_copy.rs`, `verify.rs` | reading a backup |
//! | `plan.rs`, `restore.rs`, `skipped.rs` | restoring one |
//!
//! **Invariants**
//!
//! 1. A backup exists once its manifest does. The manifest is written after its files, and deleted
//!    before them. No data file or manifest is ever overwritten.
//! 2. A manifest names every file that its backup needs, so any other backup can be deleted.
//! 3. All that a backup has of a partition equals one cut, taken after the command began.
//! 4. No byte of a file is used before its checksum has matched, except to find that checksum. A
//!    declared length is compared with the bytes at hand, or with a limit, before any allocation.

mod ancestry;
mod before_flush;
mod block;
mod catalog;
mod chain;
mod choose;
mod codec;
mod contents;
mod create;
mod data_file;
mod delta;
mod diff;
mod events;
mod file_hash;
mod flush_lookup;
mod graph;
mod history;
mod layers;
mod lineage;
mod lock;
mod manifest;
mod outbox;
mod page_copy;
mod plan;
mod prune;
mod repeats;
mod repository;
mod restore;
mod retention;
mod scrub;
mod size_limits;
mod skipped;
mod tally;
pub mod time;
mod verify;
mod wish;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use mds_transfer::Result;
use mds_transfer::cut::Pending;

pub use self::ancestry::Ancestry;
pub use self::block::SecretKey;
pub use self::catalog::{
    AHEAD_MS_MAX, Catalog, Description, Entry, INTERVAL_MS_DEFAULT, Listed, ListedEvent, Listing,
    Unreadable,
};
pub use self::chain::{Chain, Merge};
pub use self::choose::{choose, delta_due_ms};
pub use self::contents::{Contents, Names};
pub use self::create::{Continuous, Create, Created};
pub use self::delta::Delta;
pub use self::events::{Event, EventKind, Flushall, LastFlush, Outline};
pub use self::history::history;
pub use self::lineage::Span;
pub use self::manifest::{Manifest, all_keyspaces};
pub use self::plan::{Opened, Step, steps};
pub use self::prune::{Prune, Pruned};
pub use self::repository::Repository;
pub use self::restore::{Existing, Hooks, Prepared, Restore, Restored, Settings};
pub use self::retention::{Keep, Retention};
pub use self::verify::{Verified, verify};
pub use self::wish::{Alternative, Choice, Refusal, Target, Which, Wish};

/// No file of a backup is longer.
pub const FILE_BYTES_MAX: u64 = 257 * 1024 * 1024;

/// A directory or a bucket. Names are relative, and have `/` between their parts.
///
/// A request that is denied fails with [`mds_transfer::Error::Refused`], a read from an archive
/// with [`mds_transfer::Error::Archived`], and any other with [`mds_transfer::Error::Unavailable`].
/// None of them says that a file is damaged.
///
/// The methods for several files work in any order. After an error some of the work may be done.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Store {
    /// Creates or replaces a file of these parts, atomically and durably.
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()>;

    /// The bytes that a file has in this range. `None` if there is no such file.
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>>;

    /// The names and lengths of all files below a folder.
    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>>;

    /// The names of the folders directly below a folder, without that of the folder.
    fn folders(&self, folder: &str) -> Result<BTreeSet<String>> {
        let names = self.list(folder)?.into_keys();
        Ok(names
            .filter_map(|name| Some(name.get(folder.len() + 1..)?.split_once('/')?.0.to_owned()))
            .collect())
    }

    /// Deletes a file, if it exists.
    fn delete(&self, name: &str) -> Result<()>;

    /// [`Store::put`] for several files.
    fn put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Result<()> {
        let mut files = files.into_iter();
        files.try_for_each(|(name, parts)| self.put(&name, parts))
    }

    /// Starts [`Store::put_all`]. By default the files are stored only when the result is awaited.
    fn start_put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Pending<'_, ()> {
        Box::new(move || self.put_all(files))
    }

    /// [`Store::get`] for several ranges. The results are in the order of `parts`.
    fn get_all(&self, parts: &[(String, Range<u64>)]) -> Result<Vec<Option<Bytes>>> {
        let parts = parts.iter();
        parts
            .map(|(name, range)| self.get(name, range.clone()))
            .collect()
    }

    /// [`Store::delete`] for several files.
    fn delete_all(&self, names: &[String]) -> Result<()> {
        names.iter().try_for_each(|name| self.delete(name))
    }

    /// The path or URL of a file, for messages. The empty name stands for the location.
    fn place(&self, name: &str) -> String;
}

/// The clock and the user.
pub trait Host {
    /// The Unix time in milliseconds.
    fn now_ms(&self) -> u64;

    /// Waits.
    fn pause(&self, ms: u64);

    /// Tells the user something beside the result.
    fn note(&self, text: &str);

    /// Shows how much of the work is done, and how much there is, in a unit such as `bytes`.
    ///
    /// # Errors
    /// The user has interrupted the command.
    fn progress(&self, work: &str, done_of: (u64, u64), unit: &str) -> Result<()>;

    /// A backup that is being taken has stored more of its files.
    fn note_stored_files(&self) {}

    /// The time that this continuous backup has reached, as the cluster has noted it, or zero.
    fn noted_ms(&self) -> u64 {
        0
    }

    /// Has the cluster note a later time than any existing copy of it has.
    fn advance_note(&self) {}
}

/// The sizes at which a writer ends its blocks and files. Readers do not depend on them.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The keys and values of a pair of blocks. A lookup expands a whole block, and compression
    /// gains little from longer ones.
    pub block_bytes: usize,
    /// A file, which is assembled in memory and stored by one request. Those of a large layer
    /// are up to four times as long.
    pub file_bytes: usize,
    /// The data that is read from one cut. Replicas keep the values that change meanwhile.
    pub cut_bytes: u64,
    /// A partition with this many increments has some of them merged, or with up to a third more.
    /// It is at least two.
    pub increments_max: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            block_bytes: 64 * 1024,
            file_bytes: 2 * 1024 * 1024,
            cut_bytes: 4 << 30,
            increments_max: 24,
        }
    }
}

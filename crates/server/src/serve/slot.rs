//! A data directory for each of several processes that share a volume and one configuration.
//!
//! Containers of one service are told the same, and what they are called changes from one start to
//! the next. With `data_dir = "/data/{slot}"` each takes a numbered directory that no other process
//! has: the one it had last, else one that a node lives in, else an empty one. So containers that
//! are started again are who they were, and fewer than before find the data.
//!
//! **Invariant.** A slot belongs to one process at a time: it holds `N.lock`, beside the directory,
//! until it ends, however it ends.

use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mds_disk::{datadir, directories};

/// Stands for the number in `data_dir`.
pub(crate) const SLOT: &str = "{slot}";

/// Processes that can share a volume; more have to have another one.
const SLOTS_MAX: u32 = 1_024;

/// Why there is no data directory.
#[derive(Debug, thiserror::Error)]
pub(super) enum SlotError {
    #[error(
        "data_dir is {}: `{SLOT}` must be the entire last path component, as in /data/{SLOT}",
        .0.display()
    )]
    Misplaced(PathBuf),
    #[error("data_dir is {}, and all {SLOTS_MAX} of these directories are in use", .0.display())]
    Full(PathBuf),
    #[error("cannot create or lock a data directory in {} ({source}): check that this user can \
        write to it", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// A directory that is this process' own.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) data_dir: PathBuf,
    _lock: File,
}

/// Takes a directory if `data_dir` leaves it open which one. `address` is where others reach this
/// process' node.
///
/// # Errors
/// [`SlotError`], for a person to mend.
pub(super) fn take(data_dir: &Path, address: &str) -> Result<Option<Slot>, SlotError> {
    if !data_dir.to_string_lossy().contains(SLOT) {
        return Ok(None);
    }
    let is_plain = |parent: &&Path| !parent.to_string_lossy().contains(SLOT);
    let parent = data_dir.parent().filter(is_plain);
    let parent = parent
        .filter(|_| data_dir.ends_with(SLOT))
        .ok_or_else(|| SlotError::Misplaced(data_dir.to_owned()))?;
    let failed = |source| SlotError::Io {
        path: parent.to_owned(),
        source,
    };
    directories::create(parent, directories::USUAL).map_err(failed)?;
    let lock_of = |number: u32| parent.join(format!("{number}.lock"));
    let order = order(|number| {
        let is_inhabited = datadir::is_inhabited(&parent.join(number.to_string()));
        match fs::read(lock_of(number)) {
            Ok(last) if is_inhabited && last == address.as_bytes() => Tenant::Mine,
            _ if is_inhabited => Tenant::Somebody,
            _ => Tenant::Nobody,
        }
    });
    for number in order {
        if let Some(lock) = try_lock(&lock_of(number), address).map_err(failed)? {
            return Ok(Some(Slot {
                data_dir: parent.join(number.to_string()),
                _lock: lock,
            }));
        }
    }
    Err(SlotError::Full(data_dir.to_owned()))
}

/// Who lives in a directory, in the order in which they are wanted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Tenant {
    /// The node that ran at this address last.
    Mine,
    Somebody,
    Nobody,
}

/// In which order slots are tried.
fn order(tenant: impl Fn(u32) -> Tenant) -> Vec<u32> {
    let mut slots: Vec<u32> = (1..=SLOTS_MAX).collect();
    slots.sort_by_cached_key(|&slot| tenant(slot));
    slots
}

/// Locks a slot and notes in it who has it. None if another process has it.
fn try_lock(path: &Path, address: &str) -> io::Result<Option<File>> {
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    match file.try_lock() {
        Ok(()) => {
            file.set_len(0)?;
            file.write_all(address.as_bytes())?;
            file.sync_all()?;
            Ok(Some(file))
        }
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_process_has_a_directory_and_finds_its_own_again() {
        let root = tempfile::tempdir().unwrap();
        let shared = root.path().join("volume/{slot}");
        let take = |address| {
            let slot = take(&shared, address).unwrap().unwrap();
            let number = slot.data_dir.strip_prefix(root.path().join("volume"));
            (number.unwrap().to_str().unwrap().to_owned(), slot)
        };
        let taken = ["a:1", "b:1", "c:1", "d:1"].map(take);
        assert_eq!(
            taken.each_ref().map(|(number, _)| &**number),
            ["1", "2", "3", "4"]
        );
        // Nodes live in the last three.
        for (_, slot) in &taken[1..] {
            fs::create_dir(&slot.data_dir).unwrap();
            fs::write(slot.data_dir.join(datadir::IDENTITY), "").unwrap();
        }
        drop(taken);
        let again = ["d:1", "new:1", "c:1", "newer:1", "newest:1"].map(take);
        assert_eq!(
            again.each_ref().map(|(number, _)| &**number),
            ["4", "2", "3", "1", "5"]
        );
    }

    #[test]
    fn a_plain_directory_is_taken_as_it_is_and_a_misplaced_slot_is_refused() {
        assert!(take(Path::new("data"), "a:1").unwrap().is_none());
        for wrong in ["/data/{slot}/node", "/data/node-{slot}", "{slot}/{slot}"] {
            let error = take(Path::new(wrong), "a:1").unwrap_err();
            assert!(error.to_string().contains("/data/{slot}"), "{error}");
        }
    }
}

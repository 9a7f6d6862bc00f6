//! The keys of a database, as its sequencer lists them while a script runs. That makes `KEYS`,
//! `SCAN`, `DBSIZE` and `RANDOMKEY` part of the script's atomic step.

use bytes::Bytes;
use mds_commands::{NotListed, WorkingSet, glob};

/// The memory of the keys that one call returns, at most.
const LISTED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Why keys were not listed.
pub(super) enum Unlisted {
    /// The front-end has to be asked.
    NoSource,
    /// The run has to end, and will be repeated.
    Later,
    Refused(&'static str),
}

/// Stored keys in their order, whatever the script has done to them.
pub(super) struct Listed {
    pub keys: Vec<Bytes>,
    /// The last key that was looked at, unless it is the last of all.
    pub last: Option<Bytes>,
}

/// The keys that match a pattern, among the next `count` after a key. Those that the working set
/// has deleted do not count.
pub(super) fn list(
    db: &WorkingSet,
    pattern: &[u8],
    after: Option<&Bytes>,
    count: u64,
) -> Result<Listed, Unlisted> {
    let source = db.source().ok_or(Unlisted::NoSource)?;
    let prefix = Bytes::from(glob::literal_prefix(pattern));
    let mut next = Some(after.map_or(&prefix, |after| after.max(&prefix)).clone());
    let mut previous = after.cloned();
    let mut keys = Vec::new();
    let mut left = count;
    let mut bytes = 0;
    while let Some(first) = next {
        let page = source.keys_from(&prefix, &first, db.now_ms()).map_err(|why| match why {
            NotListed::Unsupported => Unlisted::NoSource,
            NotListed::Later => Unlisted::Later,
            NotListed::Failed => Unlisted::Refused(
                "ERR the keys cannot be listed now, because the sequencer's store is incomplete",
            ),
        })?;
        for key in page.keys {
            if previous.as_ref() >= Some(&key) || db.is_known_absent(&key) {
                continue;
            }
            if left == 0 {
                return Ok(Listed {
                    keys,
                    last: previous,
                });
            }
            left -= 1;
            if glob::matches(pattern, &key) {
                bytes += key.len() + size_of::<Bytes>();
                keys.push(Bytes::copy_from_slice(&key));
            }
            previous = Some(key);
        }
        if bytes > LISTED_BYTES_MAX {
            return Err(Unlisted::Refused(
                "ERR a script can list at most 64 MiB of keys at once",
            ));
        }
        next = page.next;
    }
    Ok(Listed { keys, last: None })
}

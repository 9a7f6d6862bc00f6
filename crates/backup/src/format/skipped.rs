//! The keys that a restore skips because the target has them.
//!
//! They are counted while the target is closed, and before the first key is loaded. A resumed
//! restore could not tell them from its own keys, so it takes the result from the load's note.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use mds_transfer::cut::Text;
use mds_transfer::{Keyspace, Result, Session, Skipped, SkippedKey, scan_prefix, stored_key};
use mds_types::database::client_key;

use super::{Contents, Host};

/// The JSON of the names that are reported, and of those that the load's note has room for.
const NAMES_BYTES_MAX: usize = 16 * 1024 * 1024;
const NOTED_BYTES_MAX: usize = 16 * 1024;

/// A filter that passes names until their JSON has this many bytes.
fn within(bytes_max: usize) -> impl FnMut(&SkippedKey) -> bool {
    let mut bytes = 0;
    move |name| {
        bytes += serde_json::json!(name).to_string().len() + 1;
        bytes <= bytes_max
    }
}

/// Compares the target's keys with the backup's, unless an earlier command has done so.
pub(super) fn find(
    session: &mut Session<'_>,
    contents: &Contents<'_>,
    (targets, prefix): (&BTreeMap<Keyspace, Keyspace>, &Bytes),
    host: &dyn Host,
) -> Result<Skipped> {
    if let Some(noted) = &session.note().skipped {
        return Ok(noted.clone());
    }
    let (records, mut loader) = (session.records(), session.loader(0, 1));
    let (now_ms, mut has_room) = (records.cluster.now_ms(), within(NAMES_BYTES_MAX));
    let mut skipped = Skipped::default();
    for (done, (&from, &db)) in (0..).zip(targets) {
        let mut count = 0;
        scan_prefix(&records, (db, prefix), |mut page| {
            host.progress("comparing", (done, targets.len() as u64), "databases")?;
            // The backup may have other partitions, and keeps one of them open.
            let in_backup = |key| stored_key(from, &client_key(&key));
            page.sort_by_cached_key(|it| contents.partition_of(&in_backup(it.key.clone())));
            for own in page {
                let name = Bytes::copy_from_slice(&client_key(&own.key));
                let Some(old) = contents.key(from, &name)? else {
                    continue;
                };
                // Nothing has expired for a load, so this key would block its own restore.
                if !own.is_visible_key(now_ms) {
                    loader.clear_key(db, name)?;
                    continue;
                }
                count += 1;
                skipped.expired += u64::from(!old.is_visible_key(now_ms));
                if (own.body, own.expires_at_ms) != (old.body, old.expires_at_ms) {
                    let name = SkippedKey {
                        db,
                        key: Text(name),
                    };
                    skipped.changed += 1;
                    skipped.names.extend(has_room(&name).then_some(name));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        skipped.counts.push((db, count));
    }
    loader.flush()?;
    let mut noted = skipped.clone();
    noted.names.retain(within(NOTED_BYTES_MAX));
    session.note_skipped(noted).map(|()| skipped)
}

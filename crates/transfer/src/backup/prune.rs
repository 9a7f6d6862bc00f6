//! `backup prune`: deletes manifests, and then the data files that no manifest names.
//!
//! **Invariant**: nothing is deleted unless every manifest that stays could be read.

use std::collections::{BTreeMap, BTreeSet};

use mds_types::planted;

use super::lock::Lock;
use super::manifest::{time_of, writer_of};
use super::repository::{DATA, manifest_name};
use super::{Host, Repository};
use crate::error::refuse;
use crate::{Error, Result};

/// Which backups stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Retention {
    /// Those that either rule keeps, and always the newest complete one of each cluster.
    Newest {
        /// The number of complete backups of each cluster. Incomplete ones among them stay too.
        count: u32,
        /// The age up to which backups stay.
        within_ms: u64,
    },
    /// All but the one whose ID begins like this.
    AllBut(String),
}

/// What pruning has deleted.
#[derive(Clone, PartialEq, Eq, Default, Debug, serde::Serialize)]
pub struct Pruned {
    /// The IDs of the deleted backups.
    pub deleted: Vec<String>,
    /// The IDs of the others.
    pub kept: Vec<String>,
    /// The length of the deleted data files.
    pub freed_bytes: u64,
}

/// Deletes the backups that are not retained. A dry run only says which.
///
/// # Errors
/// The location has failed, has no backup, or has a manifest that cannot be read.
pub fn prune(
    repository: &Repository<'_>,
    host: &dyn Host,
    retention: &Retention,
    (is_dry_run, seed): (bool, u64),
) -> Result<Pruned> {
    let store = repository.store;
    // A location without backups is more likely a wrong one than garbage.
    let named = match retention {
        Retention::AllBut(wanted) => Some(repository.find(Some(wanted))?),
        Retention::Newest { .. } => repository.find(None).map(|_| None)?,
    };
    let lock = (!is_dry_run).then(|| Lock::take(store, host, seed));
    let mut lock = lock.transpose()?;
    let mut tick = |work: &str, done: usize, total: usize| {
        lock.as_mut().map_or(Ok(()), Lock::keep)?;
        host.progress(work, (done as u64, total as u64), "files")
    };
    let (mut pruned, mut needed) = (Pruned::default(), BTreeSet::new());
    let mut newer_complete = BTreeMap::<String, u32>::new();
    let (ids, mut knows_all_files) = (repository.ids()?, true);
    for (done, id) in ids.iter().rev().enumerate() {
        tick("reading manifests", done, ids.len())?;
        let manifest = match repository.manifest(id) {
            Err(Error::Input(_)) if named.as_ref() == Some(id) => {
                pruned.deleted.insert(0, id.clone());
                continue;
            }
            // Otherwise neither of two damaged backups could be deleted.
            Err(Error::Input(why)) if named.is_some() => {
                host.note(&format!("{why}; all data files stay until it is deleted"));
                knows_all_files = false;
                pruned.kept.insert(0, id.clone());
                continue;
            }
            Err(Error::Input(why)) => {
                return refuse(format!(
                    "{why}\nNothing was pruned, because the files of that backup are not known. \
                     Delete it with `mydatastore backup prune --backup {id}`."
                ));
            }
            other => other?,
        };
        let newer = newer_complete.entry(manifest.cluster.clone()).or_default();
        let stays = match *retention {
            Retention::AllBut(_) => named.as_ref() != Some(id),
            Retention::Newest { count, within_ms } => {
                let age_ms = host.now_ms().saturating_sub(time_of(id).unwrap_or(0));
                *newer < count.max(1) || age_ms < within_ms
            }
        };
        *newer += u32::from(manifest.gaps.is_empty());
        let files = manifest.files().map(|file| file.name.clone());
        if stays {
            needed.extend(files);
            pruned.kept.insert(0, id.clone());
        } else {
            planted!(PruneTakesSharedFile => files.for_each(|it| _ = needed.remove(&it)));
            pruned.deleted.insert(0, id.clone());
        }
    }
    for partition in repository
        .unfinished()?
        .iter()
        .flat_map(|it| &it.partitions)
    {
        needed.extend(partition.files().map(|file| file.name.clone()));
    }
    let mut garbage = store.list(DATA)?;
    garbage.retain(|name, _| knows_all_files && writer_of(name).is_some());
    garbage.retain(|name, _| !needed.contains(name));
    pruned.freed_bytes = garbage.values().sum();
    if is_dry_run {
        return Ok(pruned);
    }
    let total = pruned.deleted.len() + garbage.len();
    let manifests = pruned.deleted.iter().map(|id| manifest_name(id));
    for (done, name) in manifests.chain(garbage.into_keys()).enumerate() {
        tick("deleting", done, total)?;
        store.delete(&name)?;
    }
    Ok(pruned)
}

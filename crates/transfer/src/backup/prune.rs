//! `backup prune`: deletes manifests, and then the data files and deltas that no manifest needs.
//!
//! **Invariant**: nothing is deleted unless every manifest that stays could be read.

use std::collections::{BTreeMap, BTreeSet};

use mds_types::planted;

use super::delta::{DELTAS, owner_of};
use super::lock::Lock;
use super::manifest::{time_of, writer_of};
use super::repository::{DATA, manifest_name};
use super::retention::{Keep, Kept};
use super::{Host, Repository};
use crate::error::refuse;
use crate::{Error, Result};

/// The files that are deleted between two looks at the lock.
const DELETED_AT_A_TIME: usize = 128;

/// Which backups stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Retention {
    /// Those that the rules keep, and the bases of deltas that have not expired.
    Newest(Keep),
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
        Retention::Newest(_) => repository.find(None).map(|_| None)?,
    };
    let lock = (!is_dry_run).then(|| Lock::take(store, host, seed));
    let mut lock = lock.transpose()?;
    let mut tick = |work: &str, done: usize, total: usize| {
        lock.as_mut().map_or(Ok(()), Lock::keep)?;
        host.progress(work, (done as u64, total as u64), "files")
    };
    let (mut pruned, mut needed) = (Pruned::default(), BTreeSet::new());
    let mut kept = BTreeMap::<String, Kept>::new();
    // The last instant of each chain. Those that stay are taken out.
    let (mut deltas, mut expired_chains) = (store.list(DELTAS)?, BTreeMap::<String, u64>::new());
    for (base, (_, to_ms)) in deltas.keys().filter_map(|name| owner_of(name)) {
        let last_ms = expired_chains.entry(base.to_owned()).or_default();
        *last_ms = to_ms.max(*last_ms);
    }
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
        let kept = kept.entry(manifest.cluster.clone()).or_default();
        let (began_ms, now_ms) = (time_of(id).unwrap_or(0), host.now_ms());
        let (stays, keeps_deltas) = match retention {
            Retention::AllBut(_) => [named.as_ref() != Some(id); 2].into(),
            Retention::Newest(rules) => {
                let last_ms = expired_chains
                    .get(id)
                    .copied()
                    .unwrap_or(manifest.instant_ms());
                let keeps_deltas =
                    kept.is_empty() || now_ms.saturating_sub(last_ms) < manifest.deltas_kept_ms;
                let is_kept = kept.keeps(rules, began_ms, manifest.gaps.is_empty(), now_ms);
                let is_spared = rules.spares_others && manifest.deltas_kept_ms == 0;
                (is_kept || is_spared || keeps_deltas, keeps_deltas)
            }
        };
        if keeps_deltas {
            expired_chains.remove(id);
        }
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
    garbage.retain(|name, _| writer_of(name).is_some() && !needed.contains(name));
    deltas.retain(|name, _| owner_of(name).is_some_and(|it| expired_chains.contains_key(it.0)));
    garbage.append(&mut deltas);
    garbage.retain(|_, _| knows_all_files);
    pruned.freed_bytes = garbage.values().sum();
    if is_dry_run {
        return Ok(pruned);
    }
    let total = pruned.deleted.len() + garbage.len();
    let manifests = Vec::from_iter(pruned.deleted.iter().map(|id| manifest_name(id)));
    // From the end of each chain, so that an interruption leaves its beginning usable.
    let (garbage, mut done) = (Vec::from_iter(garbage.into_keys().rev()), 0);
    for names in manifests
        .chunks(DELETED_AT_A_TIME)
        .chain(garbage.chunks(DELETED_AT_A_TIME))
    {
        tick("deleting", done, total)?;
        store.delete_all(names)?;
        done += names.len();
    }
    Ok(pruned)
}

//! What a restore of a chosen instant is going to do, or why it does nothing. Nothing here does
//! I/O.

use std::collections::BTreeMap;

use mds_transfer::Keyspace;
use mds_types::database::DatabaseCount;
use serde::Serialize;

use super::choose::Chooser;
use super::events::{EventKind, Outline};
use super::lineage::latest;
use super::manifest::{all_keyspaces, gap_of};
use super::wish::{Alternative, Choice, Refusal, Which, Wish};
use super::{Catalog, Existing, Manifest, Restore};

/// What happens to one keyspace of the target.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Step {
    /// The database, or `None` for the keys of the Cluster port.
    pub database: Keyspace,
    /// The keyspace of the backup that fills it. Unless `is_restored`, there is none.
    pub from: Keyspace,
    /// False if it is left alone, because the backup has no keys for it.
    pub is_restored: bool,
    /// The keys that are deleted first. `None` if they cannot be counted.
    pub deleted: Option<u64>,
    /// The keys that stay, or `None`.
    pub kept: Option<u64>,
    /// The keys in the backup.
    pub loaded: u64,
}

/// One step for each keyspace that is restored, and for each other one that has keys.
///
/// `loads` has the source and the number of keys for each keyspace of the target. `present` has the
/// numbers of the target's keys, as far as they are known.
pub fn steps(
    loads: &BTreeMap<Keyspace, (Keyspace, u64)>,
    present: &BTreeMap<Keyspace, u64>,
    existing: Existing,
) -> Vec<Step> {
    let step = |database: Keyspace| {
        let load = loads.get(&database);
        let count = present.get(&database).copied();
        let (from, loaded) = match load {
            Some(load) => *load,
            None if count? > 0 => (database, 0),
            None => return None,
        };
        let is_emptied = load.is_some() && existing == Existing::Deleted;
        Some(Step {
            database,
            from,
            is_restored: load.is_some(),
            deleted: if is_emptied { count } else { Some(0) },
            kept: if is_emptied { Some(0) } else { count },
            loaded,
        })
    };
    all_keyspaces(DatabaseCount::MAX).filter_map(step).collect()
}

impl Restore {
    /// Restricts a restore with `--before-flush` to the keyspaces that were flushed.
    pub fn keep_to(&mut self, flushed: &[Keyspace]) {
        if self.keyspaces.is_empty() {
            let unmoved = flushed.iter().map(|keyspace| (*keyspace, *keyspace));
            self.keyspaces.extend(unmoved);
        } else {
            self.keyspaces.retain(|from, _| flushed.contains(from));
        }
    }

    /// A named keyspace of which an instant has none of the wanted keys, because they were closed.
    pub(super) fn missing_keyspace(&self, manifest: &Manifest) -> Option<Keyspace> {
        let mut named = self.keyspaces.keys().copied();
        named.find(|keyspace| manifest.lacks(*keyspace, &self.prefix))
    }

    /// What an instant lacks of the keys that this restore wants.
    fn gap_in(&self, manifest: &Manifest) -> Option<String> {
        let is_wanted = |keyspace: &Keyspace| {
            (self.keyspaces.is_empty() || self.keyspaces.contains_key(keyspace))
                && manifest.lacks_some(*keyspace, &self.prefix)
        };
        let spared = manifest.keyspaces().filter(|keyspace| !is_wanted(keyspace));
        let spared = Vec::from_iter(spared.map(gap_of));
        let mut gaps = manifest.gaps.iter().zip(manifest.described_gaps());
        let (_, described) = gaps.find(|(gap, _)| !spared.contains(gap))?;
        Some(described)
    }
}

fn by_name(what: &str, manifest: &Manifest) -> Alternative {
    Alternative {
        what: what.to_owned(),
        which: Which::Named(manifest.id.clone()),
        cluster: None,
        keyspaces: Vec::new(),
    }
}

/// A chosen instant that has been opened.
pub struct Opened<'a> {
    /// The location.
    pub catalog: &'a Catalog,
    /// What was asked for.
    pub wish: &'a Wish,
    /// What was chosen.
    pub choice: &'a Choice,
    /// The instant.
    pub manifest: &'a Manifest,
}

impl Opened<'_> {
    /// Refuses an instant that may not be what was asked for, or lacks some of the wanted keys. An
    /// instant that the user has named is taken as it is.
    ///
    /// # Errors
    /// The refusal.
    pub fn check(&self, restore: &Restore) -> Result<(), Refusal> {
        if let Some(doubt) = &self.choice.doubt {
            return Err(doubt.clone());
        }
        let is_named = matches!(self.wish.which, Which::Named(_));
        let Some(gap) = restore.gap_in(self.manifest).filter(|_| !is_named) else {
            return Ok(());
        };
        let mut alternatives = Vec::from_iter(self.before(&[EventKind::Gap], "complete instant"));
        if restore.missing_keyspace(self.manifest).is_none() {
            alternatives.push(by_name("what this instant has", self.manifest));
        }
        Err(Refusal {
            why: format!("backup {} is incomplete: {gap}", self.manifest.id),
            alternatives,
        })
    }

    /// The same wish for a cluster that had far more keys than the chosen one. A node that has lost
    /// its disk founds a new cluster, whose backups are the newest.
    pub fn larger_cluster(&self) -> Option<Alternative> {
        let is_open =
            self.wish.cluster.is_none() && matches!(self.wish.which, Which::Latest | Which::At(_));
        let chooser = Chooser::new(self.catalog, self.wish).ok();
        chooser.filter(|_| is_open)?.larger_cluster()
    }

    /// Refuses to restore nothing, unless the user has asked for that instant. A scheduled backup
    /// may have run since the keys were lost.
    ///
    /// # Errors
    /// The refusal.
    pub fn check_key_count(&self, count: u64) -> Result<(), Refusal> {
        if count > 0
            || matches!(
                self.wish.which,
                Which::At(_) | Which::Undo(_) | Which::Named(_)
            )
        {
            return Ok(());
        }
        let kinds = [EventKind::Flush, EventKind::MassDeletion];
        Err(Refusal {
            why: format!(
                "backup {} has none of the keys to restore. `mydatastore backup list` shows the \
                 earlier instants, and --at chooses one",
                self.manifest.id
            ),
            alternatives: Vec::from_iter(self.before(&kinds, "instant before keys were lost")),
        })
    }

    /// The last instant before the latest event of these kinds that had begun by the chosen
    /// instant. Without one, the last complete backup with keys.
    fn before(&self, kinds: &[EventKind], what: &str) -> Option<Alternative> {
        let chooser = Chooser::new(self.catalog, self.wish).ok()?;
        let chosen_ms = self.manifest.instant_ms();
        let events = chooser.events();
        let seen = events
            .iter()
            .rfind(|seen| kinds.contains(&seen.event.kind) && seen.event.before_ms < chosen_ms);
        let before_event =
            seen.and_then(|seen| chooser.last_of_era(seen.era, seen.event.before_ms));
        let is_sound = |outline: &Outline| outline.gaps.is_empty() && outline.key_count() > 0;
        let before_event = before_event.filter(|instant| {
            instant.at_ms > instant.entry.base.at_ms || is_sound(&instant.entry.base)
        });
        let before = before_event.or_else(|| {
            let earlier = chooser.lineage.candidates(chosen_ms.saturating_sub(1));
            latest(earlier.filter(|instant| {
                instant.at_ms == instant.entry.last.at_ms && is_sound(&instant.entry.last)
            }))
        })?;
        Some(chooser.alternative(&format!("the last {what}"), before))
    }
}

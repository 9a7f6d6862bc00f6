//! Where a new backup stands among the backups of its location.
//!
//! The backups of one cluster are its **lineage**. Their order is recorded while the lock is held,
//! so no clock decides it.
//!
//! **Invariants**
//!
//! 1. A new backup has a greater ID and a greater sequence number than all others.
//! 2. Of two clusters that back up continuously to one location, the one that came second is
//!    refused: at once if the first is running, and otherwise at its next base after the first.
//! 3. A copy of a cluster has its ID, but lacks what the cluster has noted since. It is refused if
//!    a base or a delta shows such a note, and withdraws its chain if one appears soon after it has
//!    begun. A restart does not end that check. A follower that takes over has a new note made
//!    before it stores anything.

use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Error, Result};
use serde::{Deserialize, Serialize};

use super::chain::{CLOCK_BACK_MS_MAX, FIRST_HEARTBEAT_MS, FORMAT_2_HEARTBEAT_MS, is_on_probation};
use super::graph::Graph;
use super::{Host, Manifest, Repository};

/// A follower may be this late with a delta, and still count as running.
const LATE_MS_MAX: u64 = 10_000;

/// How often the deltas of another cluster are listed, to see whether it is running.
const LOOK_EVERY_MS: u64 = 3_000;

/// The most chains whose checks a base inherits. A follower that keeps crashing adds one each time.
const INHERITED_MAX: usize = 16;

/// What a backup records of those before it. Backups of formats 1 and 2 have the default.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Ancestry {
    /// Its number among all backups of the location, from 1 on.
    pub sequence: u64,
    /// The ID of the previous backup of the same cluster.
    pub predecessor: Option<String>,
    /// The ID of the first backup of the same cluster, which may have been pruned.
    pub(super) first: Option<String>,
    /// The ID of the cluster's newest earlier base with deltas.
    pub(super) chain: Option<String>,
    /// The last instant of that chain when this backup began. It is older than this backup, even if
    /// its time is later.
    pub(super) chain_ms: u64,
    /// How often a chain of this cluster has begun at an earlier time than the last had reached.
    pub(super) clock_steps: u32,
    /// When it began, by the clock of the machine that has stored it. Its instant is dated by the
    /// cluster's clock.
    pub(super) stored_ms: Option<u64>,
    /// For the base of a chain: as [`Delta::noted_ms`](super::Delta::noted_ms).
    pub(super) noted_ms: u64,
    /// If its follower has taken over from `chain`: no delta there may have a later note.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) taken_over_ms: Option<u64>,
    /// The last notes allowed in earlier chains that the follower of `chain` was still checking.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) inherited: BTreeMap<String, u64>,
}

impl Ancestry {
    /// See [`Create::noted_ms`](super::Create::noted_ms).
    pub(super) fn take_over(&mut self, repository: &Repository<'_>, noted_ms: u64) -> Result<()> {
        // The earlier limit alone would refuse an original that follows the chain of its copy.
        let limit_ms = |base: &str, earlier_ms: u64| match noted_ms {
            0 => last_note_ms(repository, base),
            _ => Ok(noted_ms.max(earlier_ms)),
        };
        let Some(chain) = &self.chain else {
            self.taken_over_ms = Some(noted_ms);
            return Ok(());
        };
        self.taken_over_ms = Some(limit_ms(chain, 0)?);
        if let Some(previous) = readable_manifest(repository, chain)?
            && is_on_probation(previous.instant_ms(), self.chain_ms)
        {
            for (base, earlier_ms) in previous.ancestry.checks().take(INHERITED_MAX) {
                self.inherited
                    .insert(base.clone(), limit_ms(base, earlier_ms)?);
            }
        }
        self.check_takeover(repository)
    }

    /// The chains that must have ended, the newest first, each with the last note that it may have.
    pub(super) fn checks(&self) -> impl Iterator<Item = (&String, u64)> {
        let inherited = self.inherited.iter().rev();
        let inherited = inherited.map(|(base, known_ms)| (base, *known_ms));
        let own = self.chain.as_ref().zip(self.taken_over_ms);
        own.into_iter().chain(inherited)
    }

    /// Fails with [`Error::Occupied`] if an earlier chain has gone on in a copy of the cluster.
    pub(super) fn check_takeover(&self, repository: &Repository<'_>) -> Result<()> {
        let mut has_gone_on = false;
        for (base, known_ms) in self.checks() {
            has_gone_on |= last_note_ms(repository, base)? > known_ms;
        }
        if !has_gone_on {
            return Ok(());
        }
        let place = repository.store.place("");
        Err(Error::Occupied(format!(
            "another copy of this cluster's data directories has continued the backup in {place}: \
             give each copy its own location. If the other is gone for good and this one is to \
             replace it, run `mydatastore backup forget {place}`"
        )))
    }

    /// Counts a step of the clock, if this new base of a chain shows one.
    pub(super) fn begin_chain(&mut self, instant_ms: u64) {
        if self.chain_ms > instant_ms.saturating_add(CLOCK_BACK_MS_MAX) {
            self.clock_steps = self.clock_steps.saturating_add(1);
        }
        // A later time is from before the clock was set back, and the next report lowers it.
        if self.noted_ms > instant_ms {
            self.noted_ms = 0;
        }
    }
}

fn last_note_ms(repository: &Repository<'_>, base: &str) -> Result<u64> {
    if let Some(delta) = Graph::list(repository, base)?.newest()? {
        return Ok(delta.noted_ms);
    }
    let manifest = readable_manifest(repository, base)?;
    Ok(manifest.map_or(0, |manifest| manifest.ancestry.noted_ms))
}

/// `None` if it is missing, damaged or archived.
fn readable_manifest(repository: &Repository<'_>, id: &str) -> Result<Option<Manifest>> {
    match repository.manifest(id) {
        Err(Error::Input(_) | Error::Archived(_)) => Ok(None),
        manifest => manifest.map(Some),
    }
}

/// What a new backup has to know of the location.
pub(super) struct Survey {
    /// All backups, the oldest first.
    pub(super) ids: Vec<String>,
    /// The newest backup of any cluster, or why it cannot be built on.
    pub(super) newest: Option<Result<Manifest, String>>,
    pub(super) ancestry: Ancestry,
}

/// The newest chain of another cluster.
struct Rival {
    cluster: String,
    first: String,
    base: String,
    base_ms: u64,
    interval_ms: u64,
}

fn first_of(manifest: &Manifest) -> String {
    let first = manifest.ancestry.first.as_ref();
    first.unwrap_or(&manifest.id).clone()
}

impl Survey {
    /// Reads the manifests back to the cluster's own last one. Another cluster counts as running if
    /// it stores a delta when it has promised to, or has stored one within `quiet_ms`.
    pub(super) fn take(
        repository: &Repository<'_>,
        host: &dyn Host,
        cluster: &str,
        quiet_ms: u64,
    ) -> Result<Survey> {
        let ids = repository.ids()?;
        let mut newest = None;
        let mut sequence = ids.len() as u64;
        let mut own = None;
        let mut rivals = Vec::new();
        let mut followed = BTreeSet::new();
        for (later_count, id) in (0..).zip(ids.iter().rev()) {
            // Even a full backup reads a manifest, so that a location never has two keys.
            let manifest = match repository.manifest(id) {
                Err(Error::Input(why) | Error::Archived(why)) => {
                    newest.get_or_insert(Err(why));
                    continue;
                }
                other => other?,
            };
            sequence = sequence.max(manifest.ancestry.sequence.saturating_add(later_count));
            newest.get_or_insert_with(|| Ok(manifest.clone()));
            if manifest.cluster == cluster {
                own = Some(manifest);
                break;
            }
            if manifest.is_continuous() && followed.insert(manifest.cluster.clone()) {
                rivals.push(Rival {
                    first: first_of(&manifest),
                    base_ms: manifest.instant_ms(),
                    interval_ms: manifest.interval_ms,
                    cluster: manifest.cluster,
                    base: manifest.id,
                });
            }
        }
        let own_first = own.as_ref().map(first_of);
        for rival in rivals {
            let came_first = own_first.as_ref().is_none_or(|own| rival.first < *own);
            if came_first && rival.is_running(repository, host, quiet_ms)? {
                return Err(rival.refusal(repository));
            }
        }
        let mut ancestry = match own {
            Some(predecessor) => after(repository, predecessor)?,
            None => Ancestry::default(),
        };
        ancestry.sequence = sequence.saturating_add(1);
        ancestry.stored_ms = Some(host.now_ms());
        Ok(Survey {
            ids,
            newest,
            ancestry,
        })
    }
}

/// The ancestry of the next backup of a cluster, without its sequence number.
fn after(repository: &Repository<'_>, predecessor: Manifest) -> Result<Ancestry> {
    let first = Some(first_of(&predecessor));
    let (chain, base_ms) = if predecessor.is_continuous() {
        (Some(predecessor.id.clone()), predecessor.instant_ms())
    } else {
        let earlier = &predecessor.ancestry;
        (earlier.chain.clone(), earlier.chain_ms)
    };
    let last_delta_ms = match &chain {
        Some(base) => Graph::list(repository, base)?.last_until(u64::MAX),
        None => None,
    };
    Ok(Ancestry {
        sequence: 0,
        predecessor: Some(predecessor.id),
        first,
        chain,
        chain_ms: last_delta_ms.unwrap_or(base_ms),
        clock_steps: predecessor.ancestry.clock_steps,
        stored_ms: None,
        noted_ms: 0,
        taken_over_ms: None,
        inherited: BTreeMap::new(),
    })
}

impl Rival {
    /// Waits until its next delta is overdue, or has come.
    fn is_running(
        &self,
        repository: &Repository<'_>,
        host: &dyn Host,
        quiet_ms: u64,
    ) -> Result<bool> {
        let graph = Graph::list(repository, &self.base)?;
        let listed_ms = graph.last_until(u64::MAX);
        let age_ms = host
            .now_ms()
            .saturating_sub(listed_ms.unwrap_or(self.base_ms));
        if age_ms < quiet_ms {
            return Ok(true);
        }
        let promised_ms = match graph.newest()? {
            None => FIRST_HEARTBEAT_MS + self.interval_ms,
            Some(delta) if delta.is_last => return Ok(false),
            Some(delta) => delta.next_within_ms.unwrap_or(FORMAT_2_HEARTBEAT_MS),
        };
        let wait_ms = promised_ms
            .min(FORMAT_2_HEARTBEAT_MS)
            .saturating_add(LATE_MS_MAX)
            .saturating_sub(age_ms);
        if wait_ms > 0 {
            host.note(&format!(
                "another cluster, {}, has just used {}: waiting up to {} s to see if it is running",
                self.cluster,
                repository.store.place(""),
                wait_ms.div_ceil(1_000)
            ));
        }
        for waited_ms in (0..wait_ms).step_by(LOOK_EVERY_MS as usize) {
            host.progress("waiting", (waited_ms / 1_000, wait_ms / 1_000), "s")?;
            host.pause(LOOK_EVERY_MS);
            if Graph::list(repository, &self.base)?.last_until(u64::MAX) > listed_ms {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn refusal(&self, repository: &Repository<'_>) -> Error {
        Error::Occupied(format!(
            "another cluster, {}, is backing up to {}: give each running cluster its own location",
            self.cluster,
            repository.store.place("")
        ))
    }
}

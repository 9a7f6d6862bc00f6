//! What a location has, as a value: its backups in their order, and the instants of their deltas.
//!
//! [`Catalog::read`] is the only I/O. Choosing an instant, listing and retention work on its
//! result.

use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Error, Result};
use serde::Serialize;

use super::chain::FORMAT_2_HEARTBEAT_MS;
use super::delta::{Edge, Hole};
use super::events::{Event, Outline};
use super::graph::Graph;
use super::lineage::{Lineage, Span};
use super::manifest::{name_of, time_of};
use super::{Ancestry, Host, Manifest, Repository};

/// An instant that is further ahead of the reader's clock is in the future.
pub const AHEAD_MS_MAX: u64 = 60_000;

/// The time between two deltas, unless the base names another.
pub const INTERVAL_MS_DEFAULT: u64 = 1_000;

/// A snapshot may come this much later than its interval says. The instant before it stands for
/// the time between.
const DELAY_MS_MAX: u64 = 4_000;

/// What `backup create` and `backup list` print of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Description {
    /// Its ID.
    pub id: String,
    /// The ID of its cluster.
    pub cluster: String,
    /// See [`Ancestry::sequence`]. `None` before format 3.
    pub sequence: Option<u64>,
    /// See [`Ancestry::predecessor`].
    pub predecessor: Option<String>,
    /// Whether it is a base of a continuous backup.
    pub is_continuous: bool,
    /// See [`Manifest::taken_at_ms`].
    pub taken_at_ms: u64,
    /// See [`Manifest::feature_level`].
    pub feature_level: u32,
    /// The number of partitions.
    pub partitions: u16,
    /// The number of keys.
    pub keys: u64,
    /// See [`Manifest::is_estimated`].
    pub keys_are_estimated: bool,
    /// The keys of each database, and those of the Cluster port under `cluster`.
    pub keys_by_database: BTreeMap<String, u64>,
    /// See [`Manifest::bytes`].
    pub bytes: u64,
    /// See [`Manifest::added_bytes`].
    pub added_bytes: u64,
    /// See [`Manifest::gaps`].
    pub gaps: Vec<String>,
}

impl Description {
    /// Describes a backup.
    pub fn of(manifest: &Manifest) -> Description {
        let counts = manifest.keys().into_iter();
        Description {
            id: manifest.id.clone(),
            cluster: manifest.cluster.clone(),
            sequence: Some(manifest.ancestry.sequence).filter(|number| *number > 0),
            predecessor: manifest.ancestry.predecessor.clone(),
            is_continuous: manifest.is_continuous(),
            taken_at_ms: manifest.taken_at_ms(),
            feature_level: manifest.feature_level,
            partitions: manifest.partition_count(),
            keys: manifest.key_count(),
            keys_are_estimated: manifest.is_estimated(),
            keys_by_database: counts
                .map(|(keyspace, count)| (name_of(keyspace), count))
                .collect(),
            bytes: manifest.bytes(),
            added_bytes: manifest.added_bytes(),
            gaps: manifest.described_gaps(),
        }
    }
}

/// A backup, with its deltas if it has any.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The backup without its deltas.
    pub description: Description,
    pub(super) ancestry: Ancestry,
    pub(super) deltas_kept_ms: u64,
    pub(super) bases_kept: Option<[u32; 4]>,
    interval_ms: u64,
    pub(super) base: Outline,
    /// That of the newest delta whose head can be read, or else of the base.
    pub(super) last: Outline,
    /// The instant of the base, and those of its deltas, in ascending order.
    pub(super) instants: Vec<u64>,
    /// The times in which the cluster has changed and no delta has recorded it, in ascending order.
    pub(super) holes: Vec<Hole>,
    pub(super) events: Vec<Event>,
    /// Whether any of its deltas has a record.
    pub(super) has_changes: bool,
    /// By the instant that the deltas lead to.
    pub(super) delta_bytes: BTreeMap<u64, u64>,
    /// A running follower stores its next delta by this time. Format 2 does not record it.
    pub(super) next_due_ms: Option<u64>,
    /// The note of its newest delta, or else of its base.
    pub(super) noted_ms: u64,
}

/// A backup whose manifest cannot be read.
#[derive(Clone, Debug)]
pub struct Unreadable {
    /// Its ID.
    pub id: String,
    /// Damage, an archived file, another key or a newer format.
    pub error: Error,
    /// The time in its ID, and the instants of its deltas.
    pub(super) instants: Vec<u64>,
}

/// The backups of a location.
#[derive(Clone, Default, Debug)]
pub struct Catalog {
    /// The path or URL of the location.
    pub place: String,
    /// In the order in which they were taken.
    pub entries: Vec<Entry>,
    /// In the same order.
    pub unreadable: Vec<Unreadable>,
}

impl Catalog {
    /// The last instant of any continuous backup, readable or not. Zero if there is none.
    pub(crate) fn last_followed_ms(&self) -> u64 {
        let chains = self.entries.iter().filter(|entry| entry.is_continuous());
        let unreadable = self.unreadable.iter().flat_map(|backup| &backup.instants);
        let instants = chains.map(Entry::last_ms).chain(unreadable.copied());
        instants.max().unwrap_or(0)
    }

    /// Reads all manifests, and the names and the newest head of the deltas of each.
    ///
    /// # Errors
    /// The location has failed, or a delta has a newer format.
    pub fn read(repository: &Repository<'_>, host: &dyn Host) -> Result<Catalog> {
        Catalog::read_with(repository, |done, total| {
            host.progress("listing", (done as u64, total as u64), "backups")
        })
    }

    pub(super) fn read_with(
        repository: &Repository<'_>,
        mut progress: impl FnMut(usize, usize) -> Result<()>,
    ) -> Result<Catalog> {
        let mut catalog = Catalog {
            place: repository.store.place(""),
            ..Catalog::default()
        };
        let ids = repository.ids()?;
        for (done, id) in ids.iter().enumerate() {
            progress(done, ids.len())?;
            match repository.manifest(id) {
                Ok(manifest) => catalog.entries.push(Entry::read(repository, &manifest)?),
                Err(error @ Error::Unavailable(_)) => return Err(error),
                Err(error) => {
                    let edges = Graph::list(repository, id)?.edges;
                    let deltas = edges.into_iter().map(|(_, to_ms)| to_ms);
                    catalog.unreadable.push(Unreadable {
                        id: id.clone(),
                        error,
                        instants: time_of(id).into_iter().chain(deltas).collect(),
                    });
                }
            }
        }
        Ok(catalog)
    }

    /// The backups of each cluster. The cluster with the newest backup is last.
    pub(super) fn lineages(&self) -> Vec<Lineage<'_>> {
        let mut by_cluster = BTreeMap::<&str, Vec<&Entry>>::new();
        for entry in &self.entries {
            by_cluster.entry(entry.cluster()).or_default().push(entry);
        }
        let mut lineages = Vec::from_iter(by_cluster.into_values().map(Lineage::of));
        lineages.sort_by_key(|lineage| lineage.newest().id());
        lineages
    }

    /// Whether a follower is adding deltas to the one backup that begins with `wanted`.
    pub fn is_in_use(&self, wanted: &str, now_ms: u64) -> bool {
        let id = self.find(wanted).unwrap_or_default();
        let lineages = self.lineages();
        let mut newest_chains = lineages.iter().filter_map(|lineage| {
            let mut entries = lineage.entries.iter().map(|(_, entry)| entry);
            entries.rfind(|entry| entry.is_continuous())
        });
        let due_ms = |chain: &Entry| match chain.description.sequence {
            Some(_) => chain.next_due_ms,
            None => Some(chain.last_ms() + FORMAT_2_HEARTBEAT_MS + chain.slack_ms()),
        };
        newest_chains.any(|chain| chain.id() == id && due_ms(chain) >= Some(now_ms))
    }

    /// The ID of the one backup that begins with `wanted`.
    ///
    /// # Errors
    /// There is no such backup, or several.
    pub(super) fn find(&self, wanted: &str) -> Result<&str, String> {
        let readable = self.entries.iter().map(Entry::id);
        let ids = readable.chain(self.unreadable.iter().map(|backup| &backup.id[..]));
        super::repository::only_one(ids, wanted, &self.place)
    }

    /// What `backup list --json` prints.
    pub fn listing(&self, now_ms: u64) -> Listing {
        let mut listing = Listing::default();
        for entry in &self.entries {
            listing.backups.push(Listed::Readable {
                description: entry.description.clone(),
                is_in_future: entry.last_ms() > now_ms.saturating_add(AHEAD_MS_MAX),
            });
        }
        for backup in &self.unreadable {
            listing.backups.push(Listed::Unreadable {
                id: backup.id.clone(),
                error: backup.error.to_string(),
            });
        }
        listing.backups.sort_by(|a, b| a.id().cmp(b.id()));
        for lineage in self.lineages() {
            listing.spans.extend(lineage.spans());
            let events = lineage.events(None).into_iter();
            listing.events.extend(events.map(|seen| ListedEvent {
                cluster: lineage.cluster().to_owned(),
                event: seen.event,
            }));
        }
        listing
    }
}

/// The backups, spans and events of a location, each the oldest first.
#[derive(Clone, Default, Debug, Serialize)]
pub struct Listing {
    /// All backups.
    pub backups: Vec<Listed>,
    /// The times in which any second can be restored, cluster by cluster.
    pub spans: Vec<Span>,
    /// Flushes, mass deletions and closed keyspaces, cluster by cluster.
    pub events: Vec<ListedEvent>,
}

/// A backup in a [`Listing`].
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Listed {
    /// Its manifest was read.
    Readable {
        /// The backup.
        #[serde(flatten)]
        description: Description,
        /// Whether it or one of its deltas has a time that has not come yet.
        is_in_future: bool,
    },
    /// Its manifest cannot be read.
    Unreadable {
        /// Its ID.
        id: String,
        /// Why.
        error: String,
    },
}

impl Listed {
    fn id(&self) -> &str {
        match self {
            Listed::Readable { description, .. } => &description.id,
            Listed::Unreadable { id, .. } => id,
        }
    }
}

/// An event in a [`Listing`].
#[derive(Clone, Debug, Serialize)]
pub struct ListedEvent {
    /// The ID of its cluster.
    pub cluster: String,
    /// What has happened.
    #[serde(flatten)]
    pub event: Event,
}

impl Entry {
    fn read(repository: &Repository<'_>, manifest: &Manifest) -> Result<Entry> {
        let base = manifest.outline();
        let mut entry = Entry {
            description: Description::of(manifest),
            ancestry: manifest.ancestry.clone(),
            deltas_kept_ms: manifest.deltas_kept_ms,
            bases_kept: manifest.bases_kept,
            interval_ms: manifest.interval_ms,
            instants: vec![base.at_ms],
            last: base.clone(),
            base,
            holes: Vec::new(),
            events: Vec::new(),
            has_changes: false,
            delta_bytes: BTreeMap::new(),
            next_due_ms: None,
            noted_ms: manifest.ancestry.noted_ms,
        };
        if !manifest.is_continuous() {
            return Ok(entry);
        }
        let graph = Graph::list(repository, &manifest.id)?;
        let ends = graph.edges.iter().map(|(_, to_ms)| *to_ms);
        entry
            .instants
            .extend(ends.filter(|to_ms| *to_ms > entry.base.at_ms));
        entry.instants.sort_unstable();
        entry.instants.dedup();
        // Format 2 records no holes, but its idle follower was silent for a limited time.
        let mut silence_ms_max = FORMAT_2_HEARTBEAT_MS + entry.slack_ms();
        if let Some(newest) = graph.newest()? {
            if newest.next_within_ms.is_some() {
                silence_ms_max = u64::MAX;
            }
            let promised_ms = newest.next_within_ms.filter(|_| !newest.is_last);
            let slack_ms = entry.slack_ms();
            entry.next_due_ms = promised_ms.map(|ms| {
                newest
                    .outline
                    .at_ms
                    .saturating_add(ms)
                    .saturating_add(slack_ms)
            });
            entry.has_changes = newest.has_changes || !newest.files.is_empty();
            entry.noted_ms = newest.noted_ms;
            entry.holes = newest.holes;
            entry.events = newest.events;
            entry.last = newest.outline;
        }
        entry.add_holes_of_listing(&graph.edges, silence_ms_max);
        entry.delta_bytes = graph.bytes;
        Ok(entry)
    }

    /// Adds the times for which a delta is missing or unreadable, and joins holes that touch.
    fn add_holes_of_listing(&mut self, edges: &BTreeSet<Edge>, silence_ms_max: u64) {
        let mut reachable = BTreeSet::from([self.base.at_ms]);
        for (from_ms, to_ms) in edges {
            if reachable.contains(from_ms) {
                reachable.insert(*to_ms);
            }
        }
        let mut holes = std::mem::take(&mut self.holes);
        for pair in self.instants.windows(2) {
            let edge = (pair[0], pair[1]);
            let is_linked = edges.contains(&edge) && reachable.contains(&edge.0);
            if !is_linked || edge.1 > self.last.at_ms || edge.1 - edge.0 > silence_ms_max {
                holes.push(edge);
            }
        }
        holes.sort_unstable();
        for (from_ms, to_ms) in holes {
            match self.holes.last_mut() {
                Some(last) if from_ms <= last.1 => last.1 = last.1.max(to_ms),
                _ => self.holes.push((from_ms, to_ms)),
            }
        }
    }

    pub(super) fn id(&self) -> &str {
        &self.description.id
    }

    pub(super) fn cluster(&self) -> &str {
        &self.description.cluster
    }

    pub(super) fn is_continuous(&self) -> bool {
        self.description.is_continuous
    }

    pub(super) fn has_deltas(&self) -> bool {
        self.instants.len() > 1
    }

    /// Its last instant.
    pub fn last_ms(&self) -> u64 {
        self.instants.last().copied().unwrap_or(self.base.at_ms)
    }

    /// Its last instant that is not after this time.
    pub(super) fn last_until(&self, at_ms: u64) -> Option<u64> {
        let count = self.instants.partition_point(|ms| *ms <= at_ms);
        self.instants[..count].last().copied()
    }

    pub(super) fn slack_ms(&self) -> u64 {
        slack_ms(self.interval_ms)
    }
}

/// For how long a snapshot of a follower with this interval stands for the time after it.
pub(super) fn slack_ms(interval_ms: u64) -> u64 {
    let interval_ms = interval_ms.max(INTERVAL_MS_DEFAULT);
    interval_ms.saturating_add(DELAY_MS_MAX)
}

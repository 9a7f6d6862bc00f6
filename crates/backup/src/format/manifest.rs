//! The manifest: the JSON document that names a backup's files, and the names of backups.

use std::collections::BTreeMap;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use mds_transfer::cut::Text;
use mds_transfer::mark::Mark;
use mds_transfer::{Keyspace, Result, bad_input, keyspace_name, shown};
use mds_types::database::{BASE_DATABASES, DatabaseCount};
use mds_types::flush::FlushRecord;
use mds_types::limits::SLOT_COUNT;
use serde::{Deserialize, Serialize};

use super::delta::Delta;
use super::events::Outline;
use super::file_hash::FileHash;
use super::tally::Tally;
use super::time::timestamp;
use super::{Ancestry, FILE_BYTES_MAX};

/// The most layers that a reader opens for one partition.
const LAYERS_MAX: usize = 256;

/// The form of the time in an ID.
const TIME: &str = "%Y%m%dT%H%M%SZ";

/// The name of the Cluster port's keyspace. A database is named by its number.
const CLUSTER: &str = "cluster";

/// One backup, or one instant of its chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// Its name: the time at which it began, and a random number.
    pub id: String,
    /// The ID of the cluster.
    pub cluster: String,
    /// The cluster's feature level. No value needs a higher one.
    pub feature_level: u32,
    /// The ACL rules of each user, with the hashes of its passwords.
    pub users: BTreeMap<String, String>,
    /// The size limits of the databases that evict any key, in bytes.
    pub database_limits: BTreeMap<u8, u64>,
    /// Those of the databases that evict only keys with a TTL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volatile_limits: BTreeMap<u8, u64>,
    /// Those of the databases that refuse writes instead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub size_caps: BTreeMap<u8, u64>,
    /// Whether requests without a keyspace named the keys of database 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub defaults_to_database_0: bool,
    /// What it lacks or may lack, in sentences. Empty if it is complete.
    pub gaps: Vec<String>,
    /// If any, the keyspaces in `gaps` lack only the keys that begin with one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) closed_prefixes: Vec<Text>,
    /// Its place among the backups of the location.
    #[serde(default)]
    pub ancestry: Ancestry,
    pub(super) partitions: Vec<Partition>,
    /// How long the deltas on top of it are kept. Zero unless it is the base of a chain.
    #[serde(default)]
    pub deltas_kept_ms: u64,
    /// The hours, days, weeks and months of which its follower keeps a base.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) bases_kept: Option<[u32; 4]>,
    /// The time between the snapshots of its follower. Zero if it names none.
    #[serde(default)]
    pub(super) interval_ms: u64,
    /// The deltas that a reader applies, the oldest first.
    #[serde(skip)]
    pub(super) deltas: Vec<Delta>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Partition {
    /// The instant of its cut. Zero if it could not be read.
    pub(super) taken_at_ms: u64,
    /// The number of databases in that cut.
    #[serde(default, skip_serializing_if = "DatabaseCount::is_base")]
    pub(super) databases: DatabaseCount,
    /// The keys that clients saw, by keyspace.
    pub(super) keys: BTreeMap<String, u64>,
    /// The length of the keys and values of its records.
    pub(super) record_bytes: u64,
    /// The oldest layer is first. The files of a layer are in the order of their keys.
    pub(super) layers: Vec<Vec<DataFile>>,
    /// Whether `keys` and `record_bytes` are estimates.
    #[serde(default)]
    pub(super) is_estimated: bool,
    /// The timestamp of the last flush of each keyspace, by its [`number_of`].
    #[serde(default)]
    pub(super) flushes: BTreeMap<u16, u64>,
    /// The records of those among them that have an ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) flush_records: BTreeMap<u8, FlushRecord>,
    #[serde(default)]
    pub(super) tally: Tally,
    /// It belongs to exactly these layers.
    #[serde(default)]
    pub(super) mark: Option<Mark>,
    /// In its place while a full read is paused. It is a field of its own, because an older release
    /// would ignore its [`Mark::last_key`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) partial_mark: Option<Mark>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct DataFile {
    pub(super) name: String,
    pub(super) bytes: u64,
    #[serde(flatten)]
    pub(super) hash: FileHash,
    /// Where its value blocks begin.
    pub(super) values_at: u64,
    pub(super) last_key: Text,
    /// The length of the keys and values in it.
    pub(super) record_bytes: u64,
    /// When it was written or last read back.
    #[serde(default)]
    pub(super) checked_at_ms: u64,
    /// Where it begins, if it follows the head of a delta.
    #[serde(skip)]
    pub(super) offset: u64,
}

/// A new ID, which sorts after `newest` even if the clock is behind.
pub(super) fn new_id(now_ms: u64, newest: Option<&str>, random: u64) -> String {
    let after = newest.and_then(time_of).map_or(0, |ms| ms + 1_000);
    let time = timestamp(now_ms.max(after));
    format!("{}-{:08x}", time.strftime(TIME), random as u32)
}

/// The Unix time in milliseconds that an ID has. `None` if it is no ID.
pub(super) fn time_of(id: &str) -> Option<u64> {
    let (time, random) = id.split_once('-')?;
    let has_form = time.len() == 16 && random.len() == 8;
    if !has_form || !random.bytes().all(|it| it.is_ascii_hexdigit()) {
        return None;
    }
    let time = Offset::UTC.to_timestamp(DateTime::strptime(TIME, time).ok()?);
    time.ok()?.as_millisecond().try_into().ok()
}

/// The ID of the run that wrote a data file, and the rest of the file's name.
pub(super) fn writer_of(name: &str) -> Option<(&str, &str)> {
    let parts = name.strip_prefix("data/")?.split_once('/');
    parts.filter(|(id, _)| time_of(id).is_some())
}

pub(super) fn name_of(keyspace: Keyspace) -> String {
    keyspace.map_or(CLUSTER.to_owned(), |it| it.to_string())
}

/// So many databases, and then the Cluster port.
pub fn all_keyspaces(databases: DatabaseCount) -> impl Iterator<Item = Keyspace> {
    databases.all().map(Some).chain([None])
}

/// The number under which the Cluster port stands among the databases, in flushes and in tallies.
pub(super) const CLUSTER_PORT: u16 = 16;

/// What is added there to the number of a database from 16 on.
const OTHER_DATABASES: u16 = 1_000;

pub(super) fn number_of(keyspace: Keyspace) -> u16 {
    match keyspace {
        None => CLUSTER_PORT,
        Some(database @ ..BASE_DATABASES) => database.into(),
        Some(database) => OTHER_DATABASES + u16::from(database),
    }
}

/// The reverse of [`number_of`], if it is that of a database.
pub(super) fn database_with(number: u16) -> Option<u8> {
    let database = (number % OTHER_DATABASES) as u8;
    (number_of(Some(database)) == number).then_some(database)
}

/// The gap of a backup that was taken while an import had closed this keyspace.
pub(super) fn gap_of(keyspace: Keyspace) -> String {
    let name = keyspace_name(keyspace);
    format!("{name} is left out, because it was being imported or restored")
}

fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

/// The length of these files.
pub(super) fn bytes_of(files: &[DataFile]) -> u64 {
    sum(files.iter().map(|file| file.bytes))
}

impl Partition {
    /// The lowest layer to which keys after this one can be appended. It may be a new one.
    pub(super) fn layer_for_keys_after(&self, key: &Text) -> usize {
        let goes_beyond =
            |files: &Vec<DataFile>| files.last().is_some_and(|file| file.last_key > *key);
        self.layers
            .iter()
            .rposition(goes_beyond)
            .map_or(0, |index| index + 1)
    }

    /// Takes what a paused read has found. Its size stays, because that of `state` is only a part.
    pub(super) fn pause_at(&mut self, state: Partition) {
        self.mark = None;
        self.partial_mark = state.partial_mark;
        self.tally = state.tally;
        self.databases = state.databases;
        self.flushes = state.flushes;
        self.flush_records = state.flush_records;
    }

    pub(super) fn forget_marks(&mut self) {
        self.mark = None;
        self.partial_mark = None;
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.layers.iter().flatten()
    }

    /// The length of the keys and values in all layers, superseded ones too.
    pub(super) fn layered_bytes(&self) -> u64 {
        sum(self.files().map(|file| file.record_bytes))
    }
}

/// Whether these files can be read as one layer.
pub(super) fn is_layer(files: &[DataFile]) -> bool {
    let fits = |it: &DataFile| it.values_at <= it.bytes && it.bytes <= FILE_BYTES_MAX;
    files.is_sorted_by(|a, b| a.last_key < b.last_key) && files.iter().all(fits)
}

pub(super) fn outline_of(partitions: &[Partition], at_ms: u64, gaps: Vec<String>) -> Outline {
    let mut outline = Outline {
        at_ms,
        gaps,
        ..Outline::default()
    };
    for partition in partitions {
        for (name, count) in &partition.keys {
            let total = outline.keys.entry(name.clone()).or_default();
            *total = total.saturating_add(*count);
        }
        outline.databases = outline.databases.max(partition.databases);
        outline.flushes.extend(&partition.flushes);
        outline.flush_records.extend(&partition.flush_records);
        outline.is_estimated |= partition.is_estimated;
    }
    outline
}

/// Checks what readers rely on.
pub(super) fn check_partitions(partitions: &[Partition]) -> Result<()> {
    if !partitions.len().is_power_of_two() || partitions.len() > SLOT_COUNT.into() {
        return bad_input(format!("no cluster has {} partitions", partitions.len()));
    }
    for (number, partition) in partitions.iter().enumerate() {
        let is_own = |file: &DataFile| {
            let rest = writer_of(&file.name).map_or("", |(_, rest)| rest);
            !rest.is_empty() && rest.bytes().all(|it| it.is_ascii_digit() || it == b'-')
        };
        if partition.layers.len() > LAYERS_MAX || !partition.layers.iter().all(|it| is_layer(it)) {
            return bad_input(format!("the layers of partition {number} are malformed"));
        }
        if let Some(file) = partition.files().find(|file| !is_own(file)) {
            return bad_input(format!("{:?} is not the name of a data file", file.name));
        }
    }
    Ok(())
}

impl Manifest {
    pub(super) fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.partitions.iter().flat_map(Partition::files)
    }

    /// This backup at the instant that a path of deltas leads to.
    pub(super) fn with(mut self, deltas: Vec<Delta>) -> Manifest {
        if let Some(last) = deltas.last().cloned() {
            self.id = format!("{}@{}", self.id, last.outline.at_ms);
            self.partitions
                .iter_mut()
                .for_each(|it| it.taken_at_ms = last.outline.at_ms);
            self.closed_prefixes = last.outline.closed_prefixes;
            (self.feature_level, self.gaps) = (last.feature_level, last.outline.gaps);
            (self.users, self.database_limits) = (last.users, last.database_limits);
            self.volatile_limits = last.volatile_limits;
            self.size_caps = last.size_caps;
        }
        Manifest { deltas, ..self }
    }

    /// The number of databases that its cluster had.
    pub fn databases(&self) -> DatabaseCount {
        let of_base = self.partitions.iter().map(|partition| partition.databases);
        let of_deltas = self.deltas.last().map(|delta| delta.outline.databases);
        of_base.chain(of_deltas).max().unwrap_or_default()
    }

    /// Those databases, and then the Cluster port.
    pub(super) fn keyspaces(&self) -> impl Iterator<Item = Keyspace> + use<> {
        all_keyspaces(self.databases())
    }

    pub(super) fn outline(&self) -> Outline {
        match self.deltas.last() {
            Some(last) => last.outline.clone(),
            None => outline_of(&self.partitions, self.instant_ms(), self.gaps.clone()),
        }
    }

    /// Whether it is the base of a chain, or an instant of one.
    pub fn is_continuous(&self) -> bool {
        self.deltas_kept_ms > 0
    }

    fn has_closed(&self, keyspace: Keyspace) -> bool {
        !self.gaps.is_empty() && self.gaps.contains(&gap_of(keyspace))
    }

    /// Whether all of a keyspace's keys with a prefix are left out, because they were closed.
    pub(super) fn lacks(&self, keyspace: Keyspace, prefix: &[u8]) -> bool {
        let mut closed = self.closed_prefixes.iter();
        self.has_closed(keyspace)
            && (closed.len() == 0 || closed.any(|closed| prefix.starts_with(&closed.0)))
    }

    /// Whether any of a keyspace's keys with a prefix are left out.
    pub(super) fn lacks_some(&self, keyspace: Keyspace, prefix: &[u8]) -> bool {
        let mut closed = self.closed_prefixes.iter();
        let has_closed_part = closed.any(|closed| closed.0.starts_with(prefix));
        self.lacks(keyspace, prefix) || has_closed_part && self.has_closed(keyspace)
    }

    /// Shows the keys that were closed. That is right only for an instant at which a restore had
    /// closed them, and had not changed them yet.
    pub fn show_closed_keys(&mut self) {
        let closed = Vec::from_iter(self.keyspaces().map(gap_of));
        self.gaps.retain(|gap| !closed.contains(gap));
        self.closed_prefixes.clear();
    }

    /// Its gaps, in which a keyspace that was closed in part names that part.
    pub fn described_gaps(&self) -> Vec<String> {
        // A restore also closes a reserved prefix.
        let mut prefixes = self.closed_prefixes.iter();
        let prefix = prefixes.find(|prefix| !prefix.0.starts_with(&[0]));
        let describe = |gap: &String| {
            let keyspace = self.keyspaces().find(|keyspace| gap_of(*keyspace) == *gap);
            match (keyspace, prefix) {
                (Some(keyspace), Some(prefix)) => format!(
                    "the keys of {} that begin with {} are left out, because they were being \
                     restored",
                    keyspace_name(keyspace),
                    shown(&prefix.0)
                ),
                _ => gap.clone(),
            }
        };
        self.gaps.iter().map(describe).collect()
    }

    /// Whether its numbers of keys are estimates.
    pub fn is_estimated(&self) -> bool {
        self.outline().is_estimated || !self.closed_prefixes.is_empty()
    }

    /// The instant of its newest cut. It has no write that began later.
    pub fn instant_ms(&self) -> u64 {
        self.partitions
            .iter()
            .map(|it| it.taken_at_ms)
            .max()
            .unwrap_or_default()
    }

    /// The number of partitions.
    pub fn partition_count(&self) -> u16 {
        self.partitions.len() as u16
    }

    /// The instant of its oldest cut. It has every write that was acknowledged before.
    pub fn taken_at_ms(&self) -> u64 {
        let times = self.partitions.iter().map(|it| it.taken_at_ms);
        times.filter(|ms| *ms > 0).min().unwrap_or_default()
    }

    /// The number of keys in each keyspace that has any.
    pub fn keys(&self) -> BTreeMap<Keyspace, u64> {
        let (keys, keyspaces) = (
            self.outline().keys,
            self.keyspaces()
                .filter(|keyspace| !self.lacks(*keyspace, &[])),
        );
        let counts = keyspaces.filter_map(|it| Some((it, *keys.get(&name_of(it))?)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    /// The number of all its keys.
    pub fn key_count(&self) -> u64 {
        sum(self.keys().into_values())
    }

    /// The length of the data files that it needs.
    pub fn bytes(&self) -> u64 {
        sum(self.files().map(|file| file.bytes))
    }

    /// The length of those among them that were written for it.
    pub fn added_bytes(&self) -> u64 {
        let is_own = |file: &&DataFile| writer_of(&file.name).is_some_and(|it| it.0 == self.id);
        sum(self.files().filter(is_own).map(|file| file.bytes))
    }
}

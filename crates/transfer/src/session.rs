//! The life of an import in the cluster: from closing its keyspaces to opening them again.
//!
//! ```text
//! Closed -> Emptying -> Loading -> (Following) -> Loaded -> open
//!                          any stage but Closed -> Aborting -> open and empty
//! ```
//!
//! The stage is stored in the cluster before its work begins, and all work can be repeated. So any
//! command continues where another has died.
//!
//! **Invariants**
//!
//! 1. Keys are deleted only after the keyspaces were found empty while closed, or the user has
//!    asked to replace them.
//! 2. The keyspaces open only when they hold the whole source as it was last received, or nothing.
//! 3. A stage that must not meet a running loader, or a delayed batch, begins with a new ID, which
//!    refuses them. It is the next number, which tells nodes that the keyspaces have stayed closed.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_types::PartitionId;
use mds_types::database::{DatabaseCount, HANDOVER_NOTE_PREFIX};
use mds_types::limits::SLOT_COUNT;
use mds_types::slot::slots_of;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::has_prefix;
use crate::error::refuse;
use crate::fence::Fence;
use crate::loader::LaneId;
use crate::skipped::Skipped;
use crate::value::Text;
use crate::wire::{Change, Load};
use crate::{
    Cluster, Error, Keyspace, Live, Loader, Mapping, Prefixes, Result, Rules, Skip, indexes_of,
    keyspace_name, reread,
};

/// The markers from this number on hold the checkpoints of the links.
const CHECKPOINTS: u16 = 0x8000;

/// How often a change of the note is tried while other commands change it too.
const AMEND_ATTEMPTS: u32 = 5;

/// How far an import is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// The keyspaces are closed, and nothing in them has changed.
    Closed,
    /// Their earlier keys are being deleted.
    Emptying,
    /// A file or a snapshot is being loaded.
    Loading,
    /// The source's later commands are being replayed.
    Following,
    /// They hold the whole source, and are about to open.
    Loaded,
    /// Their keys are being deleted before they open.
    Aborting,
}

/// Ranges of slots, each with its first and its last.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Slots(pub Vec<(u16, u16)>);

impl Slots {
    /// All slots.
    pub fn all() -> Slots {
        Slots(vec![(0, SLOT_COUNT - 1)])
    }

    /// Whether a key is in one of them.
    pub fn hold(&self, key: &[u8]) -> bool {
        if self.0 == [(0, SLOT_COUNT - 1)] {
            return true;
        }
        let slot = mds_types::slot::slot_of(key);
        self.overlap((slot, slot))
    }

    fn overlap(&self, (from, to): (u16, u16)) -> bool {
        let mut ranges = self.0.iter();
        ranges.any(|(first, last)| *first <= to && from <= *last)
    }
}

/// A master that is followed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Link {
    /// The ID of its replication stream. `None` if it is followed by its notifications.
    pub replication_id: Option<String>,
    /// The ID of its process, if it is followed by its notifications and reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_id: Option<String>,
    /// Its slots.
    pub slots: Slots,
}

/// What other commands need to know of `import --follow`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct FollowOptions {
    /// The keys that it has chosen.
    pub prefixes: Prefixes,
    /// What it may leave out.
    pub skip: Vec<Skip>,
    /// The absolute path of its spool, if it has one.
    pub spool: Option<String>,
    /// The number of the source's masters.
    pub masters: u16,
    /// Whether a forced finish has asked it to stop.
    pub is_detached: bool,
    /// The number of its runs that have [read documents again](crate::reread).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rereading_runs: Option<u16>,
}

/// How much of a master's replication stream has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Checkpoint {
    /// The offset behind the last command, or without a stream the last barrier.
    pub offset: u64,
    /// The database that is selected there.
    pub database: u64,
}

/// The keys that a restore may delete when it begins or is aborted. It leaves the others alone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Scope {
    /// The prefix of the keys that are loaded.
    pub prefix: Text,
    /// The prefixes of all keys that it writes. Empty if it may write any key.
    #[serde(default)]
    pub closed: Vec<Text>,
    /// See `Restore::asked` in `mds-backup`. Older releases do not note it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<String>,
    /// The command that brings back the keys that it has deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<String>,
}

fn prefix_of(scope: Option<&Scope>) -> Bytes {
    scope.map(|it| it.prefix.0.clone()).unwrap_or_default()
}

/// What the cluster stores of an import.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Note {
    /// The source, for people. It has no password.
    pub source: String,
    /// Equal for two commands if one can continue the other's work.
    pub fingerprint: String,
    /// Where the source's keys go.
    pub mapping: Mapping,
    /// Set if the source is a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// The keys that a restore leaves as they are, once it has counted them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Skipped>,
    /// Whether it may delete all keys that its keyspaces have had.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replaces_all: bool,
    /// Whether each tree of a long sorted set gets its own commands. The cluster may be upgraded
    /// before the load is resumed, so this is decided once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    splits_sorted_sets: bool,
    /// The stage.
    pub stage: Stage,
    /// The masters that are followed. It is empty until all their keys have been loaded.
    pub links: Vec<Link>,
    /// The number of loaders that may have left markers.
    #[serde(default)]
    pub loaders: u16,
    /// The options of the command that follows the source.
    #[serde(default)]
    pub follow: FollowOptions,
    /// One for each master, while a cut-over may have made any refuse writes.
    #[serde(default)]
    pub fences: Vec<Fence>,
}

impl Note {
    /// The choices of the command that follows the source.
    pub fn rules(&self, databases: DatabaseCount) -> Rules {
        Rules {
            databases,
            mapping: self.mapping,
            prefixes: self.follow.prefixes.clone(),
            skip: self.follow.skip.clone(),
            ..Rules::default()
        }
    }

    /// Whether the load with this note has begun to replace whole keyspaces.
    pub fn is_replacing(text: &str) -> bool {
        Note::parse(text).is_ok_and(|note| note.replaces_all && note.stage != Stage::Closed)
    }

    /// Whether the load with this note has all data of a server that takes no more writes.
    pub fn is_fenced_cut_over(text: &str) -> bool {
        Note::parse(text).is_ok_and(|note| note.stage == Stage::Loaded && !note.fences.is_empty())
    }

    /// The replication IDs of the masters that the load with this note follows.
    pub fn replication_ids(text: &str) -> Vec<String> {
        let links = Note::parse(text).into_iter().flat_map(|note| note.links);
        links.filter_map(|link| link.replication_id).collect()
    }

    /// A version without scopes must not understand a restore: its abort would delete all keys.
    fn text(&self) -> String {
        match self.scope {
            Some(_) => serde_json::json!({ "restore": self }).to_string(),
            None => serde_json::json!(self).to_string(),
        }
    }

    fn parse(text: &str) -> serde_json::Result<Note> {
        let note: serde_json::Value = serde_json::from_str(text)?;
        Note::deserialize(note.get("restore").unwrap_or(&note))
    }
}

/// What a command wants to import.
#[derive(Clone, Debug)]
pub struct Plan {
    /// See [`Note::source`].
    pub source: String,
    /// See [`Note::fingerprint`].
    pub fingerprint: String,
    /// Where the source's keys go.
    pub mapping: Mapping,
    /// The keyspaces to close.
    pub keyspaces: Vec<Keyspace>,
    /// Whether the keys that they have now may be deleted.
    pub replaces: bool,
    /// A random number.
    pub seed: u64,
    /// See [`Note::scope`].
    pub scope: Option<Scope>,
}

/// An import that has begun.
#[derive(Clone)]
pub struct Session<'a> {
    cluster: &'a dyn Cluster,
    partition_count: u16,
    load: Load,
    note: Note,
    /// Whether an earlier command began it.
    pub is_resumed: bool,
}

/// IDs fit the numbers of every JSON parser.
pub(crate) fn id_from(number: u64) -> u64 {
    xxh3_64(&number.to_be_bytes()) >> 12
}

impl<'a> Session<'a> {
    /// The import that the cluster has, if any.
    ///
    /// # Errors
    /// The cluster is unavailable, or another kind of program has begun the load.
    pub fn current(cluster: &'a dyn Cluster) -> Result<Option<Session<'a>>> {
        let state = cluster.state()?;
        let Some(load) = state.load else {
            return Ok(None);
        };
        if load.note.starts_with(HANDOVER_NOTE_PREFIX) {
            return refuse(
                "a handover has closed the databases: `mydatastore handover --abort` opens them",
            );
        }
        let Ok(note) = Note::parse(&load.note) else {
            return refuse(
                "another version of mydatastore has begun this import: continue with it",
            );
        };
        Ok(Some(Session {
            cluster,
            partition_count: state.partition_count,
            load,
            note,
            is_resumed: true,
        }))
    }

    /// The rules with which it has begun.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub fn rules(&self) -> Result<Rules> {
        Ok(self.note.rules(self.cluster.state()?.databases))
    }

    /// Begins an import, or resumes the one with the same fingerprint. The stage is then
    /// [`Stage::Loading`] or a later one.
    ///
    /// # Errors
    /// Another import is in progress, or a keyspace has keys.
    pub fn begin(cluster: &'a dyn Cluster, plan: &Plan) -> Result<Session<'a>> {
        Session::begin_with(cluster, plan, &|| Ok(None))
    }

    /// Refuses as [`Session::begin`] would, and changes nothing.
    pub fn check(cluster: &dyn Cluster, plan: &Plan) -> Result<()> {
        if Session::to_resume(cluster, plan)?.is_some() {
            return Ok(());
        }
        let records = Live {
            cluster,
            load: None,
            partition_count: cluster.state()?.partition_count,
        };
        check_empty(records, plan)
    }

    /// The import that the cluster has, if this plan continues it.
    fn to_resume(cluster: &'a dyn Cluster, plan: &Plan) -> Result<Option<Session<'a>>> {
        let Some(session) = Session::current(cluster)? else {
            return Ok(None);
        };
        let note = &session.note;
        let (what, abort) = match note.scope {
            Some(_) => ("a restore", "backup abort"),
            None => ("an import", "import abort"),
        };
        if note.stage == Stage::Aborting {
            return refuse(format!(
                "{what} is being aborted: complete that with `{abort}`"
            ));
        }
        if note.fingerprint != plan.fingerprint || note.mapping != plan.mapping {
            return refuse(format!(
                "{what} of {} is in progress, with other data or options: repeat its command, or \
                 run `mydatastore {abort}`",
                note.source
            ));
        }
        Ok(Some(session))
    }

    /// As [`Session::begin`]. See `Hooks::before_deleting` in `mds-backup`.
    pub fn begin_with(
        cluster: &'a dyn Cluster,
        plan: &Plan,
        before_deleting: &dyn Fn() -> Result<Option<String>>,
    ) -> Result<Session<'a>> {
        let mut session = match Session::to_resume(cluster, plan)? {
            Some(session) => session,
            None => Session::close(cluster, plan)?,
        };
        if session.note.stage == Stage::Closed {
            // A client may have written before the keyspaces closed.
            let undo = match check_empty(session.records(), plan).and_then(|()| before_deleting()) {
                Err(Error::Refused(why)) => return session.open().and(refuse(why)),
                outcome => outcome?,
            };
            if let Some(scope) = &mut session.note.scope {
                scope.undo = undo;
            }
            session.enter(Stage::Emptying, false)?;
        }
        if session.note.stage == Stage::Emptying {
            // The user may have created indexes for the keys that are to come.
            let keeps_indexes = !plan.replaces && session.note.loaders == 0;
            session.empty(keeps_indexes)?;
            session.enter_loading()?;
        }
        Ok(session)
    }

    fn close(cluster: &'a dyn Cluster, plan: &Plan) -> Result<Session<'a>> {
        let state = cluster.state()?;
        let partition_count = state.partition_count;
        let records = Live {
            cluster,
            load: None,
            partition_count,
        };
        check_empty(records, plan)?;
        let note = Note {
            source: plan.source.clone(),
            fingerprint: plan.fingerprint.clone(),
            mapping: plan.mapping,
            scope: plan.scope.clone(),
            skipped: None,
            replaces_all: plan.replaces && prefix_of(plan.scope.as_ref()).is_empty(),
            splits_sorted_sets: state.has_split_sorted_sets,
            stage: Stage::Closed,
            links: Vec::new(),
            loaders: 0,
            follow: FollowOptions::default(),
            fences: Vec::new(),
        };
        let mut databases: Vec<u8> = plan.keyspaces.iter().flatten().copied().collect();
        databases.sort_unstable();
        let load = Load {
            id: id_from(plan.seed),
            databases,
            cluster_keys: plan.keyspaces.contains(&None),
            note: note.text(),
        };
        let becomes = Some(load.clone());
        let scope = plan.scope.iter();
        let prefixes = scope
            .flat_map(|it| &it.closed)
            .map(|it| it.0.to_vec())
            .collect();
        cluster.change(&Change {
            was: None,
            becomes,
            prefixes,
        })?;
        Ok(Session {
            cluster,
            partition_count,
            load,
            note,
            is_resumed: false,
        })
    }

    /// The ID of the load. It changes when the import starts over.
    pub fn id(&self) -> u64 {
        self.load.id
    }

    /// What the cluster stores of it.
    pub fn note(&self) -> &Note {
        &self.note
    }

    /// The keyspaces that are closed.
    pub fn keyspaces(&self) -> Vec<Keyspace> {
        self.load.keyspaces()
    }

    /// Their records, expired ones too.
    pub fn records(&self) -> Live<'a> {
        Live {
            cluster: self.cluster,
            load: Some(self.load.id),
            partition_count: self.partition_count,
        }
    }

    /// The loader for master `number` of `count`. A file counts as one master.
    pub fn loader(&self, number: u16, count: usize) -> Loader<'a> {
        let mut loader = Loader::new(self.records(), self.keyspaces(), (number, count));
        loader.splits_sorted_sets = self.note.splits_sorted_sets;
        loader
    }

    /// Records that this many loaders are going to work, so that all their markers get deleted.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn expect_loaders(&mut self, count: u16) -> Result<()> {
        if count <= self.note.loaders {
            return Ok(());
        }
        self.amend(|note| note.loaders = count)
    }

    /// Reads the note again, which other commands may have changed.
    ///
    /// # Errors
    /// [`Error::Ended`] if another command has ended the import.
    pub fn refresh(&mut self) -> Result<()> {
        match Session::current(self.cluster)? {
            Some(it) if it.id() == self.id() => (self.load, self.note) = (it.load, it.note),
            // A node that has just started may not know the load. Reading a marker makes sure.
            _ => _ = self.checkpoint(0)?,
        }
        Ok(())
    }

    /// Changes a part of the note, and keeps what other commands have changed.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn amend(&mut self, change: impl Fn(&mut Note)) -> Result<()> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            self.refresh()?;
            change(&mut self.note);
            match self.enter(self.note.stage, false) {
                Err(Error::Refused(why)) if attempt < AMEND_ATTEMPTS => {
                    self.cluster.back_off(attempt, &why)?
                }
                outcome => return outcome,
            }
        }
    }

    /// Stores the skipped keys in the note of the load.
    pub fn note_skipped(&mut self, skipped: Skipped) -> Result<()> {
        self.note.skipped = Some(skipped);
        self.enter(self.note.stage, false)
    }

    fn enter(&mut self, stage: Stage, has_new_id: bool) -> Result<()> {
        self.note.stage = stage;
        let load = Load {
            id: self.load.id + u64::from(has_new_id),
            note: self.note.text(),
            ..self.load.clone()
        };
        let (was, becomes) = (Some(self.load.clone()), Some(load.clone()));
        self.cluster.change(&Change {
            was,
            becomes,
            prefixes: Vec::new(),
        })?;
        self.load = load;
        Ok(())
    }

    fn open(self) -> Result<()> {
        let (was, becomes) = (Some(self.load), None);
        self.cluster.change(&Change {
            was,
            becomes,
            prefixes: Vec::new(),
        })
    }

    fn empty(&self, keeps_indexes: bool) -> Result<()> {
        let mut loader = self.loader(0, 1);
        let prefix = prefix_of(self.note.scope.as_ref());
        let can_flush = prefix.is_empty();
        for keyspace in self.keyspaces() {
            let spares_indexes =
                keeps_indexes && !indexes_of(&self.records(), keyspace)?.is_empty();
            if let Some(database) = keyspace.filter(|_| can_flush && !spares_indexes) {
                self.flush(database)?;
                continue;
            }
            if !keeps_indexes {
                loader.clear_indexes(keyspace, &prefix)?;
            }
            loader.clear_prefix((keyspace, &prefix), |_| true)?;
        }
        loader.delete_markers(self.all_lanes(loader.lanes()))
    }

    /// Empties a database in one step. An empty one is left alone, because backups would show the
    /// flush.
    fn flush(&self, database: u8) -> Result<()> {
        let before_any_expiry = 0;
        let all_keys = (Some(database), &Bytes::new());
        // The flush also removes a catalog that cannot be read.
        let has_no_index =
            || indexes_of(&self.records(), Some(database)).is_ok_and(|all| all.is_empty());
        if has_prefix(&self.records(), all_keys, before_any_expiry)? || !has_no_index() {
            self.cluster.flush(self.load.id, database)?;
        }
        Ok(())
    }

    /// Completes the stage [`Stage::Emptying`].
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn start_loading(&mut self) -> Result<()> {
        self.empty(false)?;
        self.enter_loading()
    }

    fn enter_loading(&mut self) -> Result<()> {
        (self.note.links, self.note.loaders) = (Vec::new(), 1);
        self.enter(Stage::Loading, true)
    }

    /// Deletes the imported keys, so that the import can restart from a new snapshot.
    ///
    /// # Errors
    /// The cluster is unavailable, or another command has changed the import.
    pub fn restart(&mut self) -> Result<()> {
        self.enter(Stage::Emptying, true)?;
        self.start_loading()
    }

    /// The ID that [`Session::restart`] gives it.
    pub fn id_after_restart(&self) -> u64 {
        self.load.id + 2
    }

    /// Keeps the imported keys, and makes all markers count as zero. It is for loaders whose
    /// commands may be repeated, and are not the same each time.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn take_over(&mut self) -> Result<()> {
        self.enter(Stage::Loading, true)
    }

    /// Records that the snapshots of these masters are loaded.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn follow(&mut self, links: Vec<Link>) -> Result<()> {
        self.amend(|note| (note.stage, note.links) = (Stage::Following, links.clone()))
    }

    fn checkpoint_lane(&self, link: u16) -> LaneId {
        let keyspace = self.keyspaces().first().copied().flatten();
        (keyspace, 0, CHECKPOINTS + link)
    }

    /// The checkpoint of a master. `None` until its snapshot is loaded.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn checkpoint(&self, link: u16) -> Result<Option<Checkpoint>> {
        let position = self.loader(0, 1).read_marker(self.checkpoint_lane(link))?;
        let offset = ((position >> 64) as u64).checked_sub(1);
        let database = position as u64;
        Ok(offset.map(|offset| Checkpoint { offset, database }))
    }

    /// Whether no command behind a checkpoint has taken effect.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn is_at_checkpoints(&self) -> Result<bool> {
        for link in 0..self.note.loaders {
            let offset = self.checkpoint(link)?.map_or(0, |it| it.offset);
            if self.last_loaded(link)? > reread::number_behind(offset) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The highest number of a master's commands that has taken effect.
    pub(crate) fn last_loaded(&self, link: u16) -> Result<u64> {
        let loader = self.loader(0, 1);
        let lanes = self.all_lanes(std::iter::empty());
        let mut last = 0;
        for lane in lanes.into_iter().filter(|(.., number)| *number == link) {
            last = last.max(loader.read_marker(lane)?);
        }
        Ok((last >> 64) as u64)
    }

    /// Flushes a master's loader, and records its checkpoint.
    ///
    /// # Errors
    /// As [`Loader::flush`].
    pub fn save(&self, link: u16, loader: &mut Loader<'_>, at: Checkpoint) -> Result<()> {
        let position = u128::from(at.offset.saturating_add(1)) << 64 | u128::from(at.database);
        loader.mark(self.checkpoint_lane(link), position)
    }

    /// Installs the source's function libraries, and opens the keyspaces. `loaders` are the ones
    /// that have loaded all the source, if this command has them.
    ///
    /// # Errors
    /// As [`Loader::flush`].
    pub fn finish(mut self, libraries: &[Bytes], loaders: &mut [Loader<'_>]) -> Result<()> {
        if self.note.stage != Stage::Loaded {
            loaders.iter_mut().try_for_each(Loader::flush)?;
            libraries
                .iter()
                .try_for_each(|text| self.cluster.install_library(text))?;
            self.enter(Stage::Loaded, true)?;
        }
        let lanes = self.all_lanes(loaders.iter().flat_map(Loader::lanes));
        self.loader(0, 1).delete_markers(lanes)?;
        self.open()
    }

    /// These lanes, and all others that may have a marker.
    fn all_lanes(&self, known: impl Iterator<Item = LaneId>) -> Vec<LaneId> {
        let (mut lanes, count) = (BTreeSet::from_iter(known), self.partition_count);
        // An empty file closes no keyspace.
        for number in (0..self.note.loaders).filter(|_| !self.keyspaces().is_empty()) {
            lanes.insert(self.checkpoint_lane(number));
            let link = self.note.links.get(usize::from(number));
            let ranges = (0..count).map(|partition| slots_of(PartitionId(partition), count));
            let ranges = ranges.filter(|range| link.is_none_or(|it| it.slots.overlap(*range)));
            for keyspace in self.keyspaces() {
                match keyspace {
                    Some(_) => lanes.extend([(keyspace, 0, number)]),
                    None => lanes.extend(ranges.clone().map(|(first, _)| (None, first, number))),
                }
            }
        }
        lanes.into_iter().collect()
    }

    /// Makes all other commands of this import fail. Only [`Session::abort`] can follow.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn begin_abort(&mut self) -> Result<()> {
        self.enter(Stage::Aborting, true)
    }

    /// Deletes all that was loaded, and opens the keyspaces.
    ///
    /// # Errors
    /// As [`Session::restart`].
    pub fn abort(mut self) -> Result<()> {
        if self.note.stage != Stage::Closed {
            self.begin_abort()?;
            self.empty(false)?;
        }
        self.open()
    }
}

fn check_empty(records: Live<'_>, plan: &Plan) -> Result<()> {
    let prefix = prefix_of(plan.scope.as_ref());
    for keyspace in plan.keyspaces.iter().filter(|_| !plan.replaces) {
        if !has_prefix(&records, (*keyspace, &prefix), records.cluster.now_ms())? {
            continue;
        }
        let name = keyspace_name(*keyspace);
        let which = if prefix.is_empty() {
            ""
        } else {
            " with this prefix"
        };
        return refuse(match plan.scope {
            Some(_) => format!(
                "{name} has keys{which}: delete them with --replace, restore only the missing ones \
                 with --keep-existing, or choose another database with --db and --into"
            ),
            None => format!(
                "{name} has keys: choose other databases with --source-db and --db, or delete \
                 these keys first with --replace"
            ),
        });
    }
    Ok(())
}

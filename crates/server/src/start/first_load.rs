//! A node without data loads the files of the Redis that it replaces.
//!
//! **Invariants**
//!
//! 1. A node without data that finds the files of a stopped Redis admits no client before it has
//!    loaded them, or its cluster has other data. If it cannot load them, it says what does.
//! 2. They are loaded once. A data directory is marked while it has never had a record, and only
//!    then are they considered. A load that was interrupted is resumed.
//! 3. Files that may be outdated are loaded only on request.
//! 4. Loading changes none of them. If it fails, it is undone and the node stops.
//! 5. A node with data does not start beside files that may have [data which it
//!    lacks](crate::redis_files::known).

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use mds_cli::output::{self, Failure};
use mds_cli::transfer::{abort_locally, has_keys, import_locally};
use mds_cluster::membership::Objection;
use mds_http::LocalRoutes;
use mds_runtime::NodeHandle;
use mds_transfer::{Error, Note, Skip};
use mds_types::database::DatabaseCount;
use tokio::time::sleep;

use super::new_cluster::NewCluster;
use super::role::Role;
use crate::redis_files::known::{Known, Present};
use crate::redis_files::records::Records;
use crate::redis_files::{Doubt, Found, RedisFiles};
use crate::serve::ClientGate;

/// How often a node checks whether its store is open, and whether its cluster has keys.
const OPEN_POLL: Duration = Duration::from_millis(10);
const KEYS_POLL: Duration = Duration::from_secs(1);

/// The values of `--redis-files`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(super) enum Choice {
    #[default]
    Auto,
    Load,
    Ignore,
}

/// What a node has loaded at its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loaded {
    Nothing,
    File,
}

/// What a node without data does with a file.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    Load(PathBuf),
    /// It serves without the file, and prints this.
    Skip(String),
    /// It does not serve, for this reason.
    Refuse(String),
}

/// For a node that is a cluster by itself. `is_own`: it has written the file.
fn judge(found: Found, choice: Choice, is_own: bool, node_option: &str) -> Verdict {
    let file = found.path.display();
    let or_not = "To start without it, give --redis-files ignore";
    match found.doubt {
        Some(Doubt::Shard) => Verdict::Refuse(format!(
            "{file} is one shard of a Redis Cluster. Start with --redis-files ignore, and run \
             `mydatastore import FILE... --db cluster{node_option}` with the files of all masters"
        )),
        Some(Doubt::Unreadable(error)) => Verdict::Refuse(format!(
            "cannot look for {file} and the AOF of Redis: {error}. Allow this user to read them. \
             {or_not}"
        )),
        _ if choice == Choice::Load => Verdict::Load(found.path),
        None => Verdict::Load(found.path),
        Some(Doubt::InUse) => Verdict::Skip(format!(
            "{file} is not loaded, because its Redis still runs. To copy its \
             data, run `mydatastore import redis://HOST:PORT --follow{node_option}`"
        )),
        Some(Doubt::MayBeInUse) => Verdict::Refuse(format!(
            "a Redis runs in the directory of {file}, but may use another file. If the Redis of \
             this file is stopped, give --redis-files load. {or_not}"
        )),
        Some(Doubt::Export) if is_own => Verdict::Skip(format!(
            "{file} is not loaded, because this node has written it while it was empty. \
             --redis-files load loads it"
        )),
        Some(Doubt::Export | Doubt::Superseded) => Verdict::Refuse(format!(
            "this node has no data, but a node has run with {file} before, and may have had newer \
             data. Check --dir and the mounts, or restore a backup. To load the file, give \
             --redis-files load. {or_not}"
        )),
        Some(Doubt::NewerAof(aof)) => Verdict::Refuse(format!(
            "{} has the newest data of Redis, but appendonly is not on. To load it, give \
             --appendonly yes, or else move it away. {or_not}",
            aof.display()
        )),
    }
}

/// The files of Redis, and the data directory that may have to load them.
#[derive(Clone)]
pub(super) struct FirstLoad {
    pub(super) files: RedisFiles,
    pub(super) choice: Choice,
    pub(super) data_dir: PathBuf,
    /// What the printed commands need to reach this node.
    pub(super) node_option: String,
}

impl FirstLoad {
    fn records(&self) -> Records<'_> {
        Records(&self.data_dir)
    }

    fn find(&self) -> Option<Found> {
        self.files.find().filter(|_| self.choice != Choice::Ignore)
    }

    /// Checks a node that has no cluster yet, before anything is written. Returns why it must form
    /// none with other hosts.
    pub(super) fn check_new_node(
        &self,
        role: &Role,
        new_cluster: NewCluster,
    ) -> Result<Option<Objection>, Failure> {
        if self.choice != Choice::Ignore
            && matches!(role, Role::Create(_) | Role::JoinOrForm(..))
            && let Some(file) = self.files.find_overruled()
        {
            return Err(Failure::usage(format!(
                "{} may have data of Redis, but --dir names another directory. To load it, leave \
                 out --dir, or copy the files of the stopped Redis there. To start without it, \
                 give --redis-files ignore",
                file.display()
            )));
        }
        let Some(found) = self.find() else {
            return Ok(None);
        };
        let how = format!(
            "a cluster that is forming cannot load {0}. Either start the host with the newest data \
             alone and with an empty data directory, and let the others join it. Or give \
             --redis-files ignore, and run `mydatastore import {0}{1}` before clients connect",
            found.path.display(),
            self.node_option
        );
        match (role, &found.doubt) {
            (_, Some(Doubt::InUse)) => Ok(None),
            (Role::Create(_), _) => {
                let is_own = false;
                match judge(found, self.choice, is_own, &self.node_option) {
                    Verdict::Refuse(why) => Err(Failure::usage(why)),
                    Verdict::Load(_) | Verdict::Skip(_) => Ok(None),
                }
            }
            (Role::JoinOrForm(..), Some(Doubt::Export | Doubt::Superseded))
                if new_cluster == NewCluster::Always =>
            {
                Ok(None)
            }
            (Role::JoinOrForm(..), _) => {
                output::note(how);
                Ok(Some(Objection::HasRedisFiles))
            }
            (_, Some(Doubt::Export | Doubt::Superseded))
            | (Role::Join(..) | Role::Resume(_), _) => Ok(None),
            (Role::Serve, _) => Err(Failure::usage(how)),
        }
    }

    /// Checks a node that has data.
    pub(super) fn check_changes(&self) -> Result<(), String> {
        let records = self.records();
        let is_upgrade = !records.knows_files();
        if self.choice == Choice::Ignore || is_upgrade {
            records.note(&self.files, Known::ignore);
            return Ok(());
        }
        let unexpected = records.unexpected(&self.files);
        if unexpected.is_empty() {
            records.note(&self.files, Known::see);
            return Ok(());
        }
        let names = Vec::from_iter(unexpected.iter().map(|path| path.display().to_string()));
        Err(format!(
            "this node has had data of its own, and has neither loaded nor written {}. Redis may \
             have newer data there, also than an earlier import. To keep the node's data, give \
             --redis-files ignore once. To discard it, move Redis' files elsewhere, start the \
             node, and run `mydatastore import PATH --replace{}`",
            names.join(" and "),
            self.node_option
        ))
    }

    /// An empty single node of an earlier release may have missed the files, or have deleted their
    /// keys since it has imported them.
    async fn check_upgrade(&self, handle: &NodeHandle) -> Result<(), String> {
        let records = self.records();
        if records.knows_files() || records.has_had_no_data() || handle.view().members.len() > 1 {
            return Ok(());
        }
        match self.find() {
            Some(found) if found.doubt.is_none() && !has_records(handle).await => {
                if self.choice == Choice::Load {
                    return records.note_no_data();
                }
                Err(format!(
                    "this node has no keys, and may never have loaded {}. To load it, give \
                     --redis-files load. To start without it, give --redis-files ignore once",
                    found.path.display()
                ))
            }
            _ => Ok(()),
        }
    }

    /// Returns when clients may be admitted.
    pub(super) async fn run(
        &self,
        handle: &NodeHandle,
        routes: &LocalRoutes,
        gate: &ClientGate,
    ) -> Result<Loaded, String> {
        self.check_upgrade(handle).await?;
        let interrupted = self.records().loading();
        let was_loading = interrupted.is_some();
        let has_data = if !self.records().has_had_no_data() {
            true
        } else if handle.view().load.is_some() {
            false
        } else if was_loading {
            // A load that was undone has left tombstones.
            cluster_has_keys(routes).await?
        } else {
            has_records(handle).await
        };
        if has_data {
            self.check_changes()?;
            if let Some(found) = self.find()
                && (self.choice == Choice::Load || self.records().are_foreign(&self.files))
            {
                output::note(format!(
                    "{0} is not loaded, because this node has data of its own. That is right after \
                     a cut-over, and one SAVE ends this note. Only if Redis has had the newer \
                     data, run `mydatastore import {0} --replace{1}`, which deletes the keys of \
                     this node",
                    found.path.display(),
                    self.node_option
                ));
            }
            self.records().note_data(&self.files);
            return Ok(Loaded::Nothing);
        }
        let is_beside_redis = self.files.are_in_use()
            && (handle.view().members.len() == 1 || cluster_has_keys(routes).await == Ok(false));

        let change = |known: &mut Known, present: &_| match self.choice {
            Choice::Auto | Choice::Load if handle.view().load.is_some() => known.see(present),
            Choice::Auto if is_beside_redis => known.leave_to_redis(),
            Choice::Auto | Choice::Load | Choice::Ignore => known.ignore(present),
        };
        self.records().note(&self.files, change);

        let is_own = self.records().owns_rdb(&self.files);
        match self.find() {
            Some(found) if handle.view().members.len() > 1 && !was_loading => match found.doubt {
                Some(Doubt::InUse | Doubt::Export | Doubt::Superseded) => {}
                _ => await_keys(&found.path, routes, gate).await?,
            },
            // The ports are needed to end an import that a user has begun.
            Some(_) if handle.view().load.is_some() && !was_loading => {}
            Some(found) => match judge(found, self.choice, is_own, &self.node_option) {
                Verdict::Load(path) => return self.load(path, routes, gate, interrupted).await,
                Verdict::Refuse(why) => return Err(why),
                Verdict::Skip(note) => output::note(note),
            },
            None if was_loading && self.choice != Choice::Ignore => {
                return Err(format!(
                    "this node has begun to load {}, which is gone: put it back, or give \
                     --redis-files ignore to start empty",
                    interrupted.unwrap_or_default()
                ));
            }
            None => {}
        }
        if let Some(file) = interrupted {
            undo_load(routes, file).await?;
            self.records().note_no_data()?;
        }
        Ok(Loaded::Nothing)
    }

    async fn load(
        &self,
        path: PathBuf,
        routes: &LocalRoutes,
        gate: &ClientGate,
        mut interrupted: Option<String>,
    ) -> Result<Loaded, String> {
        let file = path.display().to_string();
        let started = Instant::now();
        let skip = Vec::from_iter(self.files.loads_truncated_aof.then_some(Skip::Truncated));
        if let Some(other) = interrupted.take_if(|other| *other != file) {
            undo_load(routes, other).await?;
        }
        self.records().note_loading(&file)?;
        let before = self.files.present();
        let content = loop {
            gate.explain_work(&format!("loading {file}"));
            let routes_of_thread = routes.clone();
            let path = path.clone();
            let skip = skip.clone();
            let data_dir = self.data_dir.clone();
            let import = move || import_locally(routes_of_thread, &path, skip, data_dir);
            let error = match on_thread(import).await? {
                Ok(content) => break content,
                Err(error) => error,
            };
            // The next start resumes it.
            if matches!(error, Error::Unavailable(_)) {
                return Err(format!("cannot load {file}: {error}"));
            }
            undo_load(routes, file.clone()).await?;
            // The interrupted load may have been of other bytes.
            if interrupted.take().is_none() {
                return Err(format!(
                    "cannot load {file}: {error}\nFor the options of `mydatastore import`, start \
                     with --redis-files ignore, and run `mydatastore import {file}{}` before \
                     clients connect",
                    self.node_option
                ));
            }
        };
        let seconds = started.elapsed().as_secs_f64();
        output::progress(format!("Loaded {content} from {file} in {seconds:.1} s"));
        let accept = |known: &mut Known, present: &Present| known.accept(&before, present);
        self.records().note(&self.files, accept);
        self.records().note_data(&self.files);
        Ok(Loaded::File)
    }

    fn on_import_end(&self, note: &str) {
        if Note::is_fenced_cut_over(note) {
            return self.records().note(&self.files, |known, present| {
                known.cut_over(present, Note::replication_ids(note));
            });
        }
        if !self.records().is_beside_rival(&self.files) {
            return;
        }
        tracing::warn!(
            "Redis may get newer data than this import. Once it has stopped, this node starts \
             beside its files only after one start with --redis-files ignore"
        );
    }

    /// Notes the node's first data, and the end of each import and of its Redis, until it stops.
    pub(super) async fn follow(&self, mut handle: NodeHandle) {
        let mut last_note: Option<String> = None;
        loop {
            let note = handle.view().load.as_ref().map(|load| load.note.clone());
            if let (Some(ended), None) = (&last_note, &note) {
                self.on_import_end(ended);
            }
            last_note = note;
            self.records().look_for_data(&self.files, &handle).await;
            let is_running = tokio::select! {
                is_running = handle.view_changed() => is_running,
                never = self.records().watch_overruled(&self.files) => match never {},
            };
            if !is_running {
                return;
            }
        }
    }
}

/// Waits until the store is open. A node that is not on the ring may have none.
async fn has_records(handle: &NodeHandle) -> bool {
    while handle.view().standing == mds_cluster::MemberState::Active {
        let handle = handle.clone();
        match tokio::task::spawn_blocking(move || handle.has_records()).await {
            Ok(Some(has_records)) => return has_records,
            _ => sleep(OPEN_POLL).await,
        }
    }
    false
}

async fn cluster_has_keys(routes: &LocalRoutes) -> Result<bool, String> {
    let routes = routes.clone();
    let keyspaces = DatabaseCount::MAX.all().map(Some).chain([None]);
    let found = on_thread(move || has_keys(routes, keyspaces)).await?;
    found.map_err(|error| format!("cannot count the keys of the cluster: {error}"))
}

/// Deletes what an unfinished load has stored, and opens its databases.
async fn undo_load(routes: &LocalRoutes, file: String) -> Result<(), String> {
    let routes = routes.clone();
    let undone = on_thread(move || abort_locally(routes, &file)).await?;
    undone.map_err(|error| format!("cannot undo the unfinished load of Redis' files: {error}"))
}

/// Keeps the clients of a former Redis away from a cluster that has none of their keys.
async fn await_keys(path: &Path, routes: &LocalRoutes, gate: &ClientGate) -> Result<(), String> {
    loop {
        if cluster_has_keys(routes).await == Ok(true) {
            return Ok(());
        }
        gate.explain(&format!(
            "this node admits no clients, because its cluster has no keys, and {0} is not loaded. \
             Run `mydatastore import {0} --node OTHER_NODE`, or restart with --redis-files ignore",
            path.display()
        ));
        sleep(KEYS_POLL).await;
    }
}

/// Unlike with `spawn_blocking`, a node that stops does not wait for the work.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("mds-load".to_owned());
    let spawned = thread.spawn(move || sender.send(work()).is_ok());
    spawned.map_err(|error| format!("cannot start a thread: {error}"))?;
    result
        .await
        .map_err(|_| "the thread that loads Redis' files has failed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubtful_file_is_loaded_only_on_request() {
        let verdict = |doubt: Option<Doubt>, choice, is_new: bool| {
            let path = PathBuf::from("dump.rdb");
            match judge(Found { path, doubt }, choice, !is_new, "") {
                Verdict::Load(_) => "load",
                Verdict::Skip(_) => "skip",
                Verdict::Refuse(_) => "refuse",
            }
        };
        for (doubt, if_new, if_empty, on_request) in [
            (None, "load", "load", "load"),
            (Some(Doubt::InUse), "skip", "skip", "load"),
            (Some(Doubt::MayBeInUse), "refuse", "refuse", "load"),
            (Some(Doubt::Export), "refuse", "skip", "load"),
            (Some(Doubt::Superseded), "refuse", "refuse", "load"),
            (
                Some(Doubt::NewerAof("a".into())),
                "refuse",
                "refuse",
                "load",
            ),
            (
                Some(Doubt::Unreadable(String::new())),
                "refuse",
                "refuse",
                "refuse",
            ),
            (Some(Doubt::Shard), "refuse", "refuse", "refuse"),
        ] {
            assert_eq!(
                verdict(doubt.clone(), Choice::Auto, true),
                if_new,
                "{doubt:?}"
            );
            assert_eq!(
                verdict(doubt.clone(), Choice::Auto, false),
                if_empty,
                "{doubt:?}"
            );
            assert_eq!(
                verdict(doubt.clone(), Choice::Load, true),
                on_request,
                "{doubt:?}"
            );
        }
    }
}

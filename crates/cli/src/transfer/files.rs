//! Imports files, and snapshots of a running server, which are stored as files first.
//!
//! Files are read twice. The first pass checks them and computes their fingerprint, so a damaged
//! file changes nothing, and an import is resumed only with the same bytes.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use bytes::Bytes;
use mds_disk::atomic_file;
use mds_http::LocalRoutes;
use mds_transfer::redis::{Synced, receive_snapshot, sync};
use mds_transfer::{
    Cluster, Error, Importer, Index, Keyspace, Mapping, Plan, Result, Rules, Session, Sink, Skip,
    Stage, Survey, file, has_prefix, json_lines,
};
use xxhash_rust::xxh3::Xxh3Default;

use super::args::plan_of;
use super::consent::begin_import;
use super::follow::describe_source;
use super::inputs::{self, Input, Shard};
use super::node::{Node, now_ms};
use super::progress::Metered;
use super::redis::Server;
use super::spool::Directory;
use super::{ImportArgs, in_file, summary};
use crate::output::{self, Failure};

const BUFFER_BYTES: usize = 256 * 1024;

/// The extension of the file beside a snapshot that has the definitions of its search indexes.
const INDEXES: &str = "indexes";

/// What to do about an import that has stopped after it began.
const UNFINISHED: &str = "\nThe import is unfinished, and its databases stay closed. Run \
    the command again to resume it, or `mydatastore import abort` to delete what it has loaded.";

/// Adds that the import is unfinished.
pub(super) fn unfinished(error: Error) -> Error {
    error.followed_by(UNFINISHED)
}

/// Hashes what is read, and fails once `is_stopped` says so.
struct Watched<'a, R> {
    inner: R,
    hash: &'a mut Xxh3Default,
    is_stopped: &'a dyn Fn() -> bool,
}

impl<R: Read> Read for Watched<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.is_stopped)() {
            return Err(io::Error::other("the import has stopped"));
        }
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

/// The files of an import.
pub(super) struct Files {
    shards: Vec<Shard>,
    /// See [`Importer::knows_indexes`].
    knows_indexes: bool,
}

impl Files {
    /// Files of the spool.
    pub(super) fn of(paths: impl IntoIterator<Item = PathBuf>) -> Result<Files> {
        let mut shards = Vec::new();
        let mut knows_indexes = false;
        for path in paths {
            let mut shard = vec![Input::open(&path)?];
            let indexes = path.with_extension(INDEXES);
            if indexes.exists() {
                shard.insert(0, Input::open(&indexes)?);
                knows_indexes = true;
            }
            shards.push(shard);
        }
        Ok(Files {
            shards,
            knows_indexes,
        })
    }

    /// Hands the files to an importer, and returns their fingerprint.
    pub(super) fn read(
        &self,
        label: &str,
        importer: &mut Importer<'_>,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<String> {
        let mut hash = Xxh3Default::new();
        importer.knows_indexes = self.knows_indexes;
        for (index, shard) in self.shards.iter().enumerate() {
            if index > 0 {
                importer.next_source()?;
            }
            for (number, Input { name, file, length }) in (1..).zip(shard) {
                let mut file = file;
                file.rewind()?;
                let inner = Metered::new(file.take(*length), label.to_owned(), Some(*length));
                let hash = &mut hash;
                let watched = Watched {
                    inner,
                    hash,
                    is_stopped,
                };
                let mut input = BufReader::with_capacity(BUFFER_BYTES, watched);
                let read = file::read(&mut input, number == shard.len(), importer);
                read.map_err(|error| error.at(name))?;
            }
        }
        // Another version may make other commands of the same bytes.
        Ok(format!(
            "{} {:032x}",
            mds_transfer::COMMANDS_FORMAT,
            hash.digest128()
        ))
    }
}

pub(super) fn import_files(args: &ImportArgs) -> Result<ExitCode, Failure> {
    let node = (!args.check).then(|| args.connect()).transpose()?;
    let files = Files {
        shards: inputs::find(args)?,
        knows_indexes: false,
    };
    let source = match (&files.shards[..], &args.sources[0]) {
        ([_], first) if first == "-" => "standard input".to_owned(),
        ([_], first) => first.clone(),
        (shards, _) => format!("{} with {} more", shards[0][0].name, shards.len() - 1),
    };
    let rules = within_limits(args.rules(None)?, node.as_ref())?;
    run(args, node.as_ref(), rules, &source, &files)
}

/// The rules with the limits of the target. A check has no target.
fn within_limits(mut rules: Rules, target: Option<&Node>) -> Result<Rules> {
    if let Some(target) = target {
        rules.limit_to(&target.state()?);
    }
    Ok(rules)
}

pub(super) fn import_snapshot(args: &ImportArgs, server: &Server) -> Result<ExitCode, Failure> {
    let node = (!args.check).then(|| args.connect()).transpose()?;
    let name = server.name();
    let rules = within_limits(args.rules(Some(server))?, node.as_ref())?;
    let is_begun = || match &node {
        Some(node) => Ok(Session::current(node)?.is_some_and(|it| it.note().source == name)),
        None => Ok::<_, Error>(false),
    };
    let purpose = if args.check { "check" } else { "snapshot" };
    let directory = Directory::lock(&args.spool, &format!("{purpose} {name}"))?;
    let path_of = |number| directory.path.join(format!("snapshot-{number}.rdb"));
    // A snapshot that no import has begun with may be of any age.
    let taken = match is_begun()? {
        true => Ok(()),
        false => directory
            .clear()
            .and_then(|()| take_snapshots(args, server, &rules, &path_of)),
    };
    let files = taken.and_then(|()| Files::of((0..).map(path_of).take_while(|it| it.exists())));
    let outcome = files
        .map_err(Failure::from)
        .and_then(|files| run(args, node.as_ref(), rules, &name, &files));
    if outcome.is_ok() || is_begun() == Ok(false) {
        directory.remove();
    }
    outcome
}

fn take_snapshots(
    args: &ImportArgs,
    server: &Server,
    rules: &Rules,
    path_of: &dyn Fn(usize) -> PathBuf,
) -> Result<()> {
    let mut masters = server.masters()?;
    describe_source(&mut masters, rules)?;
    for (number, master) in masters.iter_mut().enumerate() {
        let address = master.connection.address.clone();
        store_snapshot(&path_of(number), &address, |out| {
            if args.scan {
                return master.scan_snapshot(rules, out, &now_ms);
            }
            let (mut connection, _) = server.connect(&address)?;
            match sync(&mut connection, None)? {
                Synced::Forbidden(why) => Err(forbidden(&address, &why)),
                _ => receive_snapshot(&mut connection, out),
            }
        })?;
    }
    if let Some(first) = masters.first_mut() {
        match first.indexes()? {
            Some(indexes) => store_indexes(&path_of(0), &indexes)?,
            // The snapshot shows whether there are any.
            None if !args.scan => {}
            None if rules.skip.contains(&Skip::Indexes) => output::note(first.hidden_indexes().why),
            None => {
                return Err(Error::Refused(
                    first.hidden_indexes().why + ", or add --skip indexes",
                ));
            }
        }
    }
    match server
        .masters()?
        .iter()
        .map(|it| &it.slots)
        .eq(masters.iter().map(|it| &it.slots))
    {
        true => Ok(()),
        false => Err(Error::Unavailable(
            "slots moved while the snapshots were taken: try again".into(),
        )),
    }
}

pub(super) fn forbidden(address: &str, why: &str) -> Error {
    Error::Refused(format!(
        "{address} refused PSYNC: {why}\nAllow the user +psync +replconf, or import with \
         --scan"
    ))
}

/// Stores the definitions of search indexes beside a snapshot.
pub(super) fn store_indexes(snapshot: &Path, indexes: &[Index]) -> Result<()> {
    atomic_file::create(&snapshot.with_extension(INDEXES), "new", |file| {
        let mut writer = json_lines::Writer::new(file);
        indexes.iter().try_for_each(|index| writer.index(index))?;
        writer.finish().map(drop)
    })
}

/// Creates a file with what `receive` writes, and syncs it.
pub(super) fn store_snapshot(
    path: &Path,
    address: &str,
    receive: impl FnOnce(&mut dyn io::Write) -> Result<()>,
) -> Result<()> {
    let file = BufWriter::with_capacity(BUFFER_BYTES, File::create(path).map_err(in_file(path))?);
    let mut out = Metered::new(file, format!("receiving the snapshot of {address}"), None);
    receive(&mut out)?;
    let file = out
        .inner
        .into_inner()
        .map_err(|it| in_file(path)(it.into_error()))?;
    file.sync_all().map_err(in_file(path))
}

/// Checks the files, and imports them if there is a node.
fn run(
    args: &ImportArgs,
    node: Option<&Node>,
    rules: Rules,
    source: &str,
    files: &Files,
) -> Result<ExitCode, Failure> {
    let started = Instant::now();
    let mut check = Importer::new(rules.clone(), None);
    let fingerprint = files.read("checking", &mut check, &|| false)?;
    let survey = check.survey;
    let (content, left_out) = (
        summary::content(&survey),
        summary::obstacles(&survey, |_| true),
    );
    let missing = summary::missing_option(&survey, &rules.skip);
    let text = match node {
        None => match &missing {
            _ if left_out.is_empty() => format!("{source} has {content}, and all can be imported"),
            None => format!("{source} has {content} that can be imported. Left out:{left_out}"),
            Some(option) => format!(
                "{source} has {content} that can be imported, and data that cannot be \
                 held:{left_out}\nTo import the rest, add {option}"
            ),
        },
        Some(node) => {
            summary::require_allowed(source, &survey, &rules.skip)?;
            let plan = args.plan(source.to_owned(), fingerprint.clone(), &rules);
            let into = import_checked(
                node,
                plan,
                rules,
                files,
                &survey,
                &fingerprint,
                args.no_undo,
            )?;
            let (seconds, left_out) = (started.elapsed().as_secs_f64(), summary::left_out(&survey));
            format!("imported {content} into {into} in {seconds:.1} s{left_out}")
        }
    };
    output::json_or_line(args.node.json, &summary::document(source, &survey), text)?;
    Ok(ExitCode::from(u8::from(missing.is_some())))
}

/// Imports all of an RDB file or an AOF into the empty databases of the node in this process, or
/// resumes that. It may leave out the kinds in `skip`. Returns what it has loaded, in words.
/// Its temporary files are in `data_dir`.
///
/// # Errors
/// The file is damaged, or has something that cannot be held, or the node has failed.
pub fn import_locally(
    routes: LocalRoutes,
    path: &Path,
    skip: Vec<Skip>,
    data_dir: PathBuf,
) -> Result<String> {
    let mut node = Node::local(routes);
    node.temp_directory.path = Some(data_dir);
    let source = path.display().to_string();
    let files = Files {
        shards: inputs::at_path(&source, path)?,
        knows_indexes: false,
    };
    let mut rules = Rules {
        now_ms: now_ms(),
        skip,
        ..Rules::default()
    };
    rules.limit_to(&node.state()?);
    let mut check = Importer::new(rules.clone(), None);
    let fingerprint = files.read("checking", &mut check, &|| false)?;
    summary::require_allowed(&source, &check.survey, &rules.skip)?;
    if !check.survey.obstacles.is_empty() {
        let list = summary::obstacles(&check.survey, |_| true);
        output::note(format!("left out of {source}:{list}"));
    }
    let plan = plan_of(source, fingerprint.clone(), &rules);
    let no_undo = false;
    import_checked(
        &node,
        plan,
        rules,
        &files,
        &check.survey,
        &fingerprint,
        no_undo,
    )?;
    Ok(summary::content(&check.survey))
}

/// Aborts the import of this file in the cluster of the node in this process, if there is one.
///
/// # Errors
/// The cluster is unavailable.
pub fn abort_locally(routes: LocalRoutes, file: &str) -> Result<()> {
    let node = Node::local(routes);
    let session = Session::current(&node)?.filter(|session| session.note().source == file);
    session.map_or(Ok(()), Session::abort)
}

/// Whether the cluster of the node in this process has a key in these keyspaces, or is importing.
///
/// # Errors
/// The cluster is unavailable.
pub fn has_keys(
    routes: LocalRoutes,
    keyspaces: impl IntoIterator<Item = Keyspace>,
) -> Result<bool> {
    let node = Node::local(routes);
    let state = node.state()?;
    if state.load.is_some() {
        return Ok(true);
    }
    let records = node.records()?;
    let exists =
        |keyspace: &Keyspace| keyspace.is_none_or(|number| state.databases.contains(number));
    for keyspace in keyspaces.into_iter().filter(exists) {
        if has_prefix(&records, (keyspace, &Bytes::new()), now_ms())? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Imports files that have passed the first pass. Returns their keyspaces, in words.
fn import_checked(
    node: &Node,
    mut plan: Plan,
    rules: Rules,
    files: &Files,
    survey: &Survey,
    fingerprint: &str,
    no_undo: bool,
) -> Result<String> {
    if rules.mapping == Mapping::All {
        plan.keyspaces = survey.keyspaces.iter().copied().collect();
    }
    load(
        begin_import(node, &plan, no_undo)?,
        rules,
        files,
        fingerprint,
    )?;
    Ok(summary::keyspaces(plan.keyspaces))
}

fn load(session: Session<'_>, rules: Rules, files: &Files, fingerprint: &str) -> Result<()> {
    if session.is_resumed {
        output::note("resuming the import that was interrupted");
    }
    if session.note().stage == Stage::Loaded {
        return session.finish(&[], &mut []).map_err(unfinished);
    }
    let mut importer = Importer::new(rules, Some(session.loader(0, 1)));
    let read = files.read("importing", &mut importer, &|| false);
    if read.map_err(unfinished)? != fingerprint {
        // The markers now count the commands of other bytes, so it must not be resumed.
        let why = format!(
            "{} changed while it was read: the import was aborted",
            session.note().source
        );
        return session.abort().and(Err(Error::Input(why)));
    }
    let (survey, loader) = importer.into_parts();
    let finished = session.finish(&survey.libraries(), &mut Vec::from_iter(loader));
    finished.map_err(unfinished)
}

//! `export`: writes the keys to a file or to a running server.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Seek};
use std::path::Path;

use clap::{Args, ValueEnum};
use mds_disk::atomic_file;
use mds_http::Keyspace;
use mds_transfer::export::{Export, Exported, check_open, has_keys};
use mds_transfer::rdb::Dialect;
use mds_transfer::redis::Target;
use mds_transfer::{Cluster, Error, Mapping, Result, Sink, indexes_of, json_lines, rdb};
use serde_json::json;

use super::args::database_in_url;
use super::in_file;
use super::node::Node;
use super::progress::Progress;
use super::redis::{RedisArgs, Server};
use super::snapshot::{Snapshot, read_cut, read_live};
use super::summary::counted;
use crate::NodeArgs;
use crate::output::{self, Failure};

/// The description in the help of `export`.
pub const EXPORT_ABOUT: &str = "\
Export the keys to an RDB file, to JSON Lines, or to a running Redis or Valkey.

The cluster keeps serving. The export is a snapshot of one instant: it has all writes that were \
acknowledged before it began, and each transaction whole or not at all.

A file appears only when it is complete.";

/// The examples in the help of `export`.
pub const EXPORT_EXAMPLES: &str = "\
Examples:
  mydatastore export dump.rdb                        all databases, and the function libraries
  mydatastore export dump.rdb --for valkey           needed only if hash fields expire
  mydatastore export keys.jsonl --db 3
  mydatastore export - --format rdb | gzip > dump.rdb.gz
  mydatastore export redis://new:6379 --db cluster   the keys of the Cluster port";

/// How often an export to a file starts over after its snapshot was lost.
const RESTARTS_MAX: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Format {
    Rdb,
    Jsonl,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Reader {
    Redis,
    Valkey,
}

/// Arguments of `export`.
#[derive(Args, Debug)]
pub struct ExportArgs {
    /// A file, `-` for standard output, or the redis:// or rediss:// URL of a standalone server
    target: String,
    /// The format of the file [default: by its extension]
    #[arg(long)]
    format: Option<Format>,
    /// The server that will load the RDB file; the two store expiring hash fields differently
    #[arg(long = "for", value_name = "SERVER", default_value = "redis")]
    reader: Reader,
    /// Export only this database, or `cluster` for the keys of the Cluster port as database 0
    #[arg(long = "db", value_name = "DB")]
    only: Option<Keyspace>,
    /// Overwrite the file, or write to a server that has keys and replace those of the same name
    #[arg(long)]
    replace: bool,
    /// Read the live data, each key at its own moment; nodes then keep no files for the export
    #[arg(long)]
    no_snapshot: bool,
    /// Without a snapshot, leave out a long value that changes too fast to be read whole
    #[arg(long)]
    skip_changing: bool,
    /// Export the databases although the Cluster port has keys too, which are left out
    #[arg(long, conflicts_with = "only")]
    skip_cluster_keys: bool,
    /// Do not create the search indexes on the server
    #[arg(long)]
    skip_indexes: bool,
    #[command(flatten)]
    redis: RedisArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs `export`.
pub fn export(args: &ExportArgs) -> Result<(), Failure> {
    let is_piped = args.target == "-";
    if is_piped && args.node.json {
        return Err(Failure::usage(
            "--json cannot share standard output with the export",
        ));
    }
    let (node, server) = (
        Node::connect(&args.node)?,
        Server::at(&args.target, &args.redis)?,
    );
    let only = args
        .only
        .map(Keyspace::database)
        .or(database_in_url(&args.node)?.map(Some));
    let write = |snapshot: &Snapshot<'_>| {
        let mut export = Export {
            records: snapshot.records,
            keyspaces: keyspaces(snapshot, only, args.skip_cluster_keys)?,
            skips_changing: args.skip_changing,
            clock: &|| snapshot.now_ms(),
        };
        let (done, remark) = match &server {
            Some(server) => (to_server(args, &mut export, server)?, String::new()),
            None if is_piped => to_standard_output(args, &export)?,
            None => to_file(args, &export, args.target.as_ref())?,
        };
        Ok((done, remark, snapshot.at_ms))
    };
    let (done, remark, at_ms) = match !args.no_snapshot {
        // A server keeps the keys of a lost snapshot, so they could not be replaced.
        true if server.is_some() => read_cut(&node, only.flatten(), 0, write)?,
        true => read_cut(&node, only.flatten(), RESTARTS_MAX, write)?,
        false => read_live(&node, write)?,
    };
    // Afterwards, because the damage may have been found meanwhile. A snapshot would have failed.
    if at_ms.is_none() && node.state().is_ok_and(|state| state.is_only_copy_damaged) {
        output::note(
            "the only copy of the data is damaged, so exported values may be older than their \
             last write: check them, and see `mydatastore status`",
        );
    }
    let name = if is_piped {
        "standard output"
    } else {
        &args.target
    };
    let name = server.as_ref().map_or(name.to_owned(), Server::name);
    let document = json!({
        "target": name, "keys": done.keys, "libraries": done.libraries, "changing": done.changing,
        "snapshot_at_ms": at_ms, "indexes": done.indexes, "indexes_left_out": done.indexes_left_out,
    });
    let mut text = format!("exported {}", counted(done.keys, "key", "keys"));
    if done.indexes > 0 {
        text += &format!(
            " with {}",
            counted(done.indexes, "search index", "search indexes")
        );
    }
    if done.libraries > 0 {
        text += &format!(
            " and {}",
            counted(done.libraries, "function library", "function libraries")
        );
    }
    text += &format!(" to {name}{remark}");
    text.extend(
        done.changing
            .iter()
            .map(|key| format!("\nleft out, because it kept changing: {key}")),
    );
    for index in &done.indexes_left_out {
        text += &format!("\nleft out: {index}; an export to JSON Lines has its FT.CREATE");
    }
    if is_piped {
        output::note(text);
        return Ok(());
    }
    output::json_or_line(args.node.json, &document, text)
}

/// The keyspaces to export, each with its database in the target. Without a choice, these are the
/// databases that have keys or indexes, or else the keys of the Cluster port.
fn keyspaces(
    snapshot: &Snapshot<'_>,
    only: Option<Option<u8>>,
    skips_cluster_keys: bool,
) -> Result<Vec<(Option<u8>, u64)>> {
    let (records, now_ms) = (snapshot.records, snapshot.now_ms());
    check_open(&snapshot.closed, |it| only.is_none_or(|only| only == it))?;
    if let Some(only) = only {
        if let Some(database) = only {
            snapshot
                .databases
                .check(database.into())
                .map_err(mds_transfer::Error::Refused)?;
        }
        return Ok(vec![(only, only.unwrap_or(0).into())]);
    }
    let mut chosen = Vec::new();
    for (database, keyspace) in Mapping::All.pairs(snapshot.databases) {
        if has_keys(records, keyspace, now_ms)? || !indexes_of(records, keyspace)?.is_empty() {
            chosen.push((keyspace, database));
        }
    }
    if skips_cluster_keys {
        return Ok(chosen);
    }
    if chosen.is_empty() {
        return Ok(vec![(None, 0)]);
    }
    if has_keys(records, None, now_ms)? {
        return mds_transfer::refuse(
            "both the databases and the Cluster port have keys, and one export cannot hold both. \
             Make one with --skip-cluster-keys and one with --db cluster, or use `mydatastore \
             backup`",
        );
    }
    Ok(chosen)
}

fn run(export: &Export<'_>, sink: &mut dyn Sink) -> Result<Exported> {
    let mut progress = Progress::new();
    export.run(sink, &mut |done| {
        progress.show(|| format!("exported {} keys", done.keys))
    })
}

fn to_server(args: &ExportArgs, export: &mut Export<'_>, server: &Server) -> Result<Exported> {
    let (name, refuse) = (server.name(), |why| Err(Error::Refused(why)));
    match (server.database(), &mut export.keyspaces[..]) {
        (None, _) => {}
        (Some(database), [(_, only)]) => *only = database.into(),
        (Some(_), _) => {
            return refuse("the URL names one database: choose its keys with --db".into());
        }
    }
    let Some(master) = server.masters()?.pop().filter(|it| !it.is_in_cluster) else {
        return refuse(format!(
            "{name} belongs to a Redis Cluster: export to a standalone server, and move its keys \
             with `redis-cli --cluster import`"
        ));
    };
    let mut target = Target::new(master.connection);
    target.skips_indexes = args.skip_indexes;
    target.replaces_indexes = args.replace;
    for (_, database) in &export.keyspaces {
        if target.has_keys(*database)? && !args.replace {
            return refuse(format!(
                "database {database} of {name} has keys: empty it, or add --replace"
            ));
        }
    }
    let done = run(export, &mut target).and_then(|done| target.flush().map(|()| done));
    done.inspect_err(|_| output::note(format!("{name} keeps the keys that it has received so far")))
}

/// Writes a temporary file first: lengths are filled in later, and a lost snapshot starts over.
fn to_standard_output(args: &ExportArgs, export: &Export<'_>) -> Result<(Exported, String)> {
    let refuse = |why: &str| Err(Error::Refused(why.to_owned()));
    let format = match args.format {
        None => return refuse("standard output needs --format rdb or --format jsonl"),
        Some(Format::Rdb) if io::stdout().is_terminal() => {
            return refuse("an RDB file is binary: redirect standard output");
        }
        Some(format) => format,
    };
    let mut file = tempfile::tempfile().map_err(in_file(&std::env::temp_dir()))?;
    let written = write(args, export, format, file.try_clone()?)?;
    file.rewind()?;
    let mut out = io::stdout().lock();
    let copied = io::copy(&mut file, &mut out).and_then(|_| io::Write::flush(&mut out));
    copied
        .map(|()| written)
        .map_err(in_file("standard output".as_ref()))
}

/// Removes the files `PATH.PID.partial` of killed exports. A running export has locked its own.
fn remove_partial_files(path: &Path) -> Option<()> {
    let entries = fs::read_dir(Path::new(".").join(path.parent()?)).ok()?;
    let prefix = format!("{}.", path.file_name()?.to_str()?);
    let process = |name: &str| {
        name.strip_prefix(&prefix)?
            .strip_suffix(".partial")?
            .parse::<u32>()
            .ok()
    };
    for entry in entries.flatten() {
        if entry.file_name().to_str().and_then(process).is_some()
            && File::open(entry.path()).is_ok_and(|it| it.try_lock().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
    Some(())
}

/// Also returns a remark on the file.
fn to_file(args: &ExportArgs, export: &Export<'_>, path: &Path) -> Result<(Exported, String)> {
    let refuse = |why: &str| Err(Error::Refused(format!("{}: {why}", path.display())));
    let format = match (args.format, path.extension().and_then(|it| it.to_str())) {
        (Some(format), _) => format,
        (None, Some("rdb")) => Format::Rdb,
        (None, Some("jsonl" | "ndjson")) => Format::Jsonl,
        (None, _) => {
            return refuse("the name must end in .rdb or .jsonl, unless --format is given");
        }
    };
    match fs::metadata(path) {
        Err(_) if args.target.starts_with("s3://") => {
            return refuse("export to `-`, and pipe that into a client of S3");
        }
        Ok(found) if !found.is_file() => return refuse("it is not a regular file"),
        Ok(_) if !args.replace => return refuse("the file exists: add --replace to overwrite it"),
        _ => {}
    }
    remove_partial_files(path);
    let suffix = format!("{}.partial", std::process::id());
    let written = atomic_file::create(path, &suffix, |file| {
        // On a file system without locks, no other export gets one either.
        let _ = file.try_lock();
        write(args, export, format, file)
    });
    written.map_err(|error| match error {
        Error::Unavailable(why) => {
            Error::Unavailable(format!("{} was not written: {why}", path.display()))
        }
        error => error,
    })
}

fn write(
    args: &ExportArgs,
    export: &Export<'_>,
    format: Format,
    file: File,
) -> Result<(Exported, String)> {
    if format == Format::Jsonl {
        let mut writer = json_lines::Writer::new(file);
        let done = run(export, &mut writer)?;
        return writer.finish().map(|_| (done, String::new()));
    }
    let dialect = match args.reader {
        Reader::Redis => Dialect::Redis,
        Reader::Valkey => Dialect::Valkey,
    };
    let mut writer = rdb::Writer::new(file, dialect);
    let done = run(export, &mut writer)?;
    let mut remark = format!(", which can be loaded by {}", writer.readers());
    if writer.has_json() {
        remark += ", with the JSON module";
    }
    writer.finish().map(|_| (done, remark))
}

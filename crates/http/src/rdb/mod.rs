//! Answers `SYNC` and `PSYNC` on the single-Redis port, and fills the file of `SAVE`.
//!
//! The first two begin with an RDB file of a snapshot. It is never stored: a thread reads the
//! snapshot once to measure the file, and again to send it. The reply is that of a Redis master:
//! empty lines while the client waits, and an error or `$LENGTH` and the bytes.
//!
//! | Module | Content |
//! |---|---|
//! | `snapshots.rs` | this node's snapshots, for a thread that may block |
//! | `file.rs` | sending the file |
//! | `link.rs`, `spool.rs` | the stream that follows the file, for a replica |
//! | `admission.rs`, `history.rs`, `probe.rs` | which replicas may get a copy |
//! | `status.rs` | that link in health and metrics |
//!
//! **Invariants**
//!
//! 1. A node makes or sends one file at a time for `SYNC`.
//! 2. The work ends, and its snapshots are released, when the client has gone.

mod admission;
mod file;
mod history;
mod link;
mod probe;
mod snapshots;
mod spool;
pub(crate) mod status;

use std::io::{self, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::BytesMut;
use mds_node::front::RdbOptions;
use mds_runtime::{NodeHandle, RdbCall};
use mds_transfer::cut::{Cut, Cuts, Wanted};
use mds_transfer::export::{Export, check_open, has_keys};
use mds_transfer::rdb::{Dialect, Layout, Streamed, Writer};
use mds_transfer::{Error, Mapping, Pinned, Result, Sink, Storage, refuse};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;

use self::history::HistoryFile;
pub(crate) use self::history::own_history;
use self::snapshots::{NodeSnapshots, stopped};
pub use self::spool::disk_reserve_bytes;
use super::App;

const PIECE_BYTES: usize = 64 * 1024;

const BUSY: &str = "this node is already sending an RDB file: try again later, or on another node";

type Pieces = mpsc::Sender<BytesMut>;

/// Serves the requests for RDB files until the node stops.
pub async fn serve(app: Arc<App>, node: NodeHandle, data_dir: PathBuf) {
    let Some(mut calls) = node.rdb_calls() else {
        return;
    };
    let open = || Arc::new(HistoryFile::open(&data_dir));
    let history = app.replica_link.history.get_or_init(open).clone();
    tokio::spawn(history.clone().record_replacements(app.clone(), node));
    tokio::spawn(status::watch_servers(app.clone()));
    let turn = Arc::new(Semaphore::new(1));
    while let Some(call) = calls.recv().await {
        let app = app.clone();
        if call.request.link.is_some() {
            tokio::spawn(link::serve(app, call, history.clone(), data_dir.clone()));
            continue;
        }
        let permit = turn.clone().try_acquire_owned();
        tokio::spawn(async move {
            let sent = match &permit {
                Ok(_) => send_export(app, &call).await,
                Err(_) => Err(Error::Unavailable(BUSY.to_owned())),
            };
            if let Err(error) = sent {
                tracing::warn!(%error, "no RDB file was sent");
                send_error(&call.pieces, call.request.options, &error).await;
            }
        });
    }
}

/// Writes a snapshot of the databases. `work` runs on a thread, and gets a function that fills a
/// file. That function fails soon after this future is dropped.
///
/// # Errors
/// Those of `work`, or the node has no cluster.
pub async fn write_file<F: Storage>(
    app: Arc<App>,
    work: impl FnOnce(&dyn Fn(F) -> Result<()>) -> Result<()> + Send + 'static,
) -> Result<()> {
    let (caller, _is_waiting) = mpsc::channel(1);
    let snapshots = NodeSnapshots::new(app, &caller)?;
    let fill = move |file| {
        let cut = snapshots.take(&Wanted::default())?;
        let mut writer = Writer::new(file, Dialect::Redis);
        warn_of(export(
            &snapshots,
            &cut,
            RdbOptions::default(),
            &mut writer,
        )?);
        writer.finish().map(drop)
    };
    let written = spawn_blocking(move || work(&fill)).await;
    written.map_err(|_| stopped())?
}

/// Shows the outcome of the last save in the node's health.
pub fn report_save(app: &App, saved: &std::result::Result<(), String>) {
    app.failed_save.send_replace(saved.clone().err());
}

/// Checks that a file of the databases would have all keys of the cluster.
///
/// # Errors
/// The Cluster port has keys, or no snapshot can be made.
pub async fn check_file_is_whole(app: Arc<App>) -> Result<()> {
    let (caller, _is_waiting) = mpsc::channel(1);
    let snapshots = NodeSnapshots::new(app, &caller)?;
    let check = move || check_whole(&snapshots, &snapshots.take(&Wanted::default())?);
    spawn_blocking(check).await.map_err(|_| stopped())?
}

fn records_of<'a>(snapshots: &'a NodeSnapshots, cut: &'a Cut) -> Pinned<'a> {
    Pinned {
        pins: snapshots,
        cut,
        partition_count: snapshots.partition_count,
    }
}

fn check_whole(snapshots: &NodeSnapshots, cut: &Cut) -> Result<()> {
    if has_keys(&records_of(snapshots, cut), None, cut.at_ms)? {
        return refuse(
            "the Cluster port has keys, which an RDB file of the databases lacks: use \
             `mydatastore backup`, or `mydatastore export`",
        );
    }
    Ok(())
}

fn warn_of(indexes_left_out: Vec<String>) {
    for index in indexes_left_out {
        tracing::warn!(index, "an RDB file cannot hold the definition of an index");
    }
}

/// An error means that nothing of the file was sent.
async fn send_export(app: Arc<App>, call: &RdbCall) -> Result<()> {
    let snapshots = NodeSnapshots::new(app, &call.pieces)?;
    let options = call.request.options;
    let measured = file::measure(&call.pieces, move || {
        let cut = snapshots.take(&Wanted::default())?;
        if !options.has_only_functions {
            check_whole(&snapshots, &cut)?;
        }
        let mut writer = Writer::new(Layout::default(), Dialect::Redis);
        warn_of(export(&snapshots, &cut, options, &mut writer)?);
        Ok((snapshots, cut, Layout::of(writer)?))
    });
    let (snapshots, cut, layout) = measured.await?;
    let sent = file::send(&call.pieces, layout, move |file| {
        let mut writer = Writer::new(file, Dialect::Redis);
        export(&snapshots, &cut, options, &mut writer)?;
        Streamed::finish(writer)
    });
    // The client notices a file that ends early, because it knows the length.
    if let Err(error) = sent.await {
        tracing::warn!(%error, "an RDB file was sent only in part");
    }
    Ok(())
}

/// Returns the indexes that are left out.
fn export(
    snapshots: &NodeSnapshots,
    cut: &Cut,
    options: RdbOptions,
    sink: &mut dyn Sink,
) -> Result<Vec<String>> {
    let records = records_of(snapshots, cut);
    let databases = Mapping::All.pairs(cut.databases).into_iter();
    let databases = databases.filter(|_| !options.has_only_functions);
    let export = Export {
        records: &records,
        keyspaces: databases
            .map(|(number, keyspace)| (keyspace, number))
            .collect(),
        skips_changing: false,
        clock: &|| cut.at_ms,
    };
    check_open(&cut.closed(), |keyspace| {
        keyspace.is_some() && !options.has_only_functions
    })?;
    Ok(export.run(sink, &mut |_| ())?.indexes_left_out)
}

async fn send_error(pieces: &Pieces, options: RdbOptions, error: &Error) {
    let code = options.refusal_code();
    let why = error.to_string().replace(['\r', '\n'], " ");
    let _ = pieces.send(format!("-{code} {why}\r\n")[..].into()).await;
}

/// Returns when the client has taken all but the last piece.
async fn send_content(pieces: &Pieces, mut file: impl Read + Seek + Send + 'static) -> Result<()> {
    let pieces = pieces.clone();
    let send = move || {
        file.rewind()?;
        loop {
            let mut piece = BytesMut::zeroed(PIECE_BYTES);
            let count = file.read(&mut piece)?;
            if count == 0 {
                return io::Result::Ok(true);
            }
            piece.truncate(count);
            if pieces.blocking_send(piece).is_err() {
                return Ok(false);
            }
        }
    };
    let is_sent = spawn_blocking(send).await.map_err(|_| stopped())??;
    is_sent.then_some(()).ok_or_else(stopped)
}

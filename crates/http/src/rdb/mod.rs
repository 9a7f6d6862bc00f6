//! Answers `SYNC` and `PSYNC` on the single-Redis port.
//!
//! Both begin with an RDB file of a snapshot. The size of a value precedes it in the format, so a
//! thread first writes the whole to a nameless file in the data directory. The reply is then that
//! of a Redis master: empty lines while the client waits, and an error or `$LENGTH` and the bytes.
//!
//! | Module | Content |
//! |---|---|
//! | `snapshots.rs` | this node's snapshots, for a thread that may block |
//! | `link.rs` | the stream that follows the file, for a replica |
//! | `status.rs` | that link in health and metrics |
//!
//! **Invariants**
//!
//! 1. A node makes or sends one file at a time for `SYNC`, and never uses its disk reserve for
//!    that.
//! 2. The work ends, and its snapshots are released, when the client has gone.

mod link;
mod snapshots;
pub(crate) mod status;

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use mds_node::front::RdbOptions;
use mds_runtime::{RdbCall, RdbCalls};
use mds_transfer::backup::Cuts;
use mds_transfer::cut::Wanted;
use mds_transfer::export::{Export, check_open};
use mds_transfer::rdb::{Dialect, Writer};
use mds_transfer::{Error, Mapping, Pinned, Result};
use mds_types::FeatureLevel;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;

use self::snapshots::{NodeSnapshots, stopped};
use super::App;

/// How often a client that waits gets an empty line. That also shows whether it is still there.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

const PIECE_BYTES: usize = 64 * 1024;

const BUSY: &str = "this node is already sending an RDB file: try again later, or on another node";

type Pieces = mpsc::Sender<BytesMut>;

/// Serves the requests for RDB files until the node stops.
pub async fn serve(app: Arc<App>, mut calls: RdbCalls, data_dir: PathBuf) {
    let turn = Arc::new(Semaphore::new(1));
    while let Some(call) = calls.recv().await {
        let app = app.clone();
        let data_dir = data_dir.clone();
        if call.request.link.is_some() {
            tokio::spawn(link::serve(app, call, data_dir));
            continue;
        }
        let permit = turn.clone().try_acquire_owned();
        tokio::spawn(async move {
            let sent = match &permit {
                Ok(_) => send_export(app, &call, data_dir).await,
                Err(_) => Err(Error::Unavailable(BUSY.to_owned())),
            };
            if let Err(error) = sent {
                tracing::warn!(%error, "no RDB file was sent");
                send_error(&call.pieces, &error).await;
            }
        });
    }
}

/// An error means that nothing of the file was sent.
async fn send_export(app: Arc<App>, call: &RdbCall, data_dir: PathBuf) -> Result<()> {
    if app.database.view().level < FeatureLevel::BACKUPS {
        let why = "SYNC needs feature level 11: finish the upgrade, or use `mydatastore export`";
        return Err(Error::Refused(why.to_owned()));
    }
    let snapshots = NodeSnapshots::new(app, &call.pieces)?;
    let options = call.request.options;
    let file = make_file(&call.pieces, move || {
        export(&snapshots, options, snapshots.file_in(&data_dir)?)
    });
    // The client notices a file that ends early, because it knows the length.
    let _ = send_file(&call.pieces, file.await?).await;
    Ok(())
}

fn export(snapshots: &NodeSnapshots, options: RdbOptions, file: File) -> Result<File> {
    let cut = snapshots.take(&Wanted::default())?;
    let records = Pinned {
        pins: snapshots,
        cut: &cut,
        partition_count: snapshots.partition_count,
    };
    let databases = Mapping::All.pairs().into_iter();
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
    let mut writer = Writer::new(file, Dialect::Redis);
    for index in export.run(&mut writer, &mut |_| ())?.indexes_left_out {
        tracing::warn!(index, "an RDB file cannot hold the definition of an index");
    }
    writer.finish()
}

/// Runs `make` on a thread, and sends empty lines meanwhile.
async fn make_file<T: Send + 'static>(
    pieces: &Pieces,
    make: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let mut made = pin!(spawn_blocking(make));
    loop {
        match tokio::time::timeout(KEEPALIVE_EVERY, &mut made).await {
            Ok(made) => return made.map_err(|_| stopped())?,
            Err(_) => drop(pieces.try_send("\n".into())),
        }
    }
}

async fn send_error(pieces: &Pieces, error: &Error) {
    let why = error.to_string().replace(['\r', '\n'], " ");
    let _ = pieces.send(format!("-ERR {why}\r\n")[..].into()).await;
}

async fn send_file(pieces: &Pieces, file: File) -> Result<()> {
    let length = format!("${}\r\n", file.metadata()?.len());
    pieces
        .send(length[..].into())
        .await
        .map_err(|_| stopped())?;
    send_content(pieces, file).await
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

//! Makes the RDB file that `redis-cli --rdb` asks for on the single-Redis port.
//!
//! The file is an export of a cut. The size of a value precedes it in the format, so a thread
//! first writes the whole to a nameless file in the data directory. The reply is then that of a
//! Redis master: empty lines while the client waits, and an error or `$LENGTH` and the bytes.
//!
//! **Invariants**
//!
//! 1. A node makes or sends one file at a time, and never uses its disk reserve for that.
//! 2. The work ends, and the cut is released, when the client has gone.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mds_node::Trouble;
use mds_node::front::RdbOptions;
use mds_node::snapshot::{SnapshotOp, SnapshotOutcome, Token};
use mds_runtime::RdbCalls;
use mds_transfer::cut::Cut;
use mds_transfer::export::{Export, check_open};
use mds_transfer::rdb::{Dialect, Writer};
use mds_transfer::{Error, Mapping, Page, Pinned, Pins, Result};
use mds_types::{FeatureLevel, PartitionId, Record};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::reply::Refusal;
use super::{App, cuts, scan};

/// How often a client that waits gets an empty line. That also shows whether it is still there.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

const PIECE_BYTES: usize = 64 * 1024;

const BUSY: &str = "this node is already sending an RDB file: try again later, or on another node";

type Pieces = mpsc::Sender<BytesMut>;

/// What the thread that writes the file asks of the cut.
enum Question {
    Page(Token, Option<Bytes>, oneshot::Sender<Result<Page>>),
    Get(
        Token,
        Vec<Bytes>,
        oneshot::Sender<Result<Vec<Option<Record>>>>,
    ),
}

struct Questions(mpsc::Sender<Question>);

fn stopped() -> Error {
    Error::Unavailable("the client has gone, or this node is stopping".to_owned())
}

impl Questions {
    fn ask<T>(
        &self,
        token: &str,
        question: impl FnOnce(Token, oneshot::Sender<Result<T>>) -> Question,
    ) -> Result<T> {
        let (sender, answer) = oneshot::channel();
        let token = token.parse().map_err(|_| stopped())?;
        (self.0.blocking_send(question(token, sender))).map_err(|_| stopped())?;
        answer.blocking_recv().map_err(|_| stopped())?
    }
}

impl Pins for Questions {
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Page> {
        self.ask(token, |token, to| Question::Page(token, after, to))
    }

    fn get(&self, token: &str, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        self.ask(token, |token, to| Question::Get(token, keys.to_vec(), to))
    }
}

/// Serves the requests for RDB files until the node stops.
pub async fn serve(app: Arc<App>, mut calls: RdbCalls, data_dir: PathBuf) {
    let turn = Arc::new(Semaphore::new(1));
    while let Some((options, pieces)) = calls.recv().await {
        let (app, data_dir) = (app.clone(), data_dir.clone());
        let permit = turn.clone().try_acquire_owned();
        tokio::spawn(async move {
            let made = match &permit {
                Ok(_) => make(&app, options, data_dir, &pieces).await,
                Err(_) => Err(Error::Unavailable(BUSY.to_owned())),
            };
            match made {
                Ok(file) => drop(tokio::task::spawn_blocking(move || send(file, &pieces)).await),
                Err(error) => {
                    tracing::warn!(%error, "no RDB file was sent");
                    let why = error.to_string().replace(['\r', '\n'], " ");
                    let _ = pieces.send(format!("-ERR {why}\r\n")[..].into()).await;
                }
            }
        });
    }
}

/// The client notices a file that ends early, because it knows the length.
fn send(mut file: File, pieces: &Pieces) -> std::io::Result<()> {
    let mut piece = BytesMut::from(&format!("${}\r\n", file.metadata()?.len())[..]);
    file.rewind()?;
    while !piece.is_empty() && pieces.blocking_send(piece).is_ok() {
        piece = BytesMut::zeroed(PIECE_BYTES);
        let count = file.read(&mut piece)?;
        piece.truncate(count);
    }
    Ok(())
}

async fn make(app: &App, options: RdbOptions, data_dir: PathBuf, pieces: &Pieces) -> Result<File> {
    if app.database.view().level < FeatureLevel::BACKUPS {
        let why = "SYNC needs feature level 11: finish the upgrade, or use `mydatastore export`";
        return Err(Error::Refused(why.to_owned()));
    }
    let partition_count = scan::partition_count(app).map_err(no_snapshot)?;
    let take = SnapshotOp::Take {
        partitions: (0..partition_count).map(PartitionId).collect(),
        whatever_is_left: false,
        tracks_changes: false,
    };
    let SnapshotOutcome::Taken(cut) = cuts::ask(app, take).await.map_err(no_snapshot)? else {
        return Err(stopped());
    };
    let (id, body) = (cut.id, cuts::body_of(&cut));
    let (questions, asked) = mpsc::channel(1);
    let written = tokio::task::spawn_blocking(move || {
        let file = tempfile::tempfile_in(data_dir)?;
        write(
            file,
            (&body, partition_count),
            options,
            &Questions(questions),
        )
    });
    let keepalive = async {
        while !pieces.is_closed() {
            let _ = pieces.try_send("\n".into());
            tokio::time::sleep(KEEPALIVE_EVERY).await;
        }
    };
    let made = async {
        answer(app, asked).await?;
        written.await.map_err(|_| stopped())?
    };
    let made = tokio::select! {
        made = made => made,
        () = keepalive => Err(stopped()),
    };
    let _ = cuts::ask(app, SnapshotOp::Release(id)).await;
    made
}

fn write(
    file: File,
    (cut, partition_count): (&Cut, u16),
    options: RdbOptions,
    pins: &dyn Pins,
) -> Result<File> {
    let records = Pinned {
        pins,
        cut,
        partition_count,
    };
    let databases = Mapping::All.pairs().into_iter();
    let databases = databases.filter(|_| !options.has_only_functions);
    let export = Export {
        records: &records,
        keyspaces: databases.map(|(number, it)| (it, number)).collect(),
        skips_changing: false,
        clock: &|| cut.at_ms,
    };
    check_open(&cut.closed(), |it| {
        it.is_some() && !options.has_only_functions
    })?;
    let mut writer = Writer::new(file, Dialect::Redis);
    export.run(&mut writer, &mut |_| ())?;
    writer.finish()
}

/// Answers until the thread has no more questions.
async fn answer(app: &App, mut asked: mpsc::Receiver<Question>) -> Result<()> {
    while let Some(question) = asked.recv().await {
        let troubles = app.database.condition().troubles;
        if (troubles.iter()).any(|it| matches!(it, Trouble::DiskLow { .. })) {
            let why = "this node has no disk space for the file: use `mydatastore export`";
            return Err(Error::Unavailable(why.to_owned()));
        }
        match question {
            Question::Page(token, after, to) => {
                let page = cuts::read(app, SnapshotOp::Page { token, after }).await;
                drop(to.send(page.map_err(no_snapshot)));
            }
            Question::Get(token, keys, to) => {
                let records = cuts::read_keys(app, &token, &keys).await;
                drop(to.send(records.map_err(no_snapshot)));
            }
        }
    }
    Ok(())
}

/// Turns the refusal of an HTTP request into its message.
fn no_snapshot(refusal: Refusal) -> Error {
    Error::Unavailable(format!("no snapshot was made: {}", refusal.body.error))
}

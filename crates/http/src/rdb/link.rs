//! The link of a Redis or Valkey that follows as a replica: the tasks, files and clock around a
//! [`Feed`].
//!
//! **Invariants**
//!
//! 1. A transaction is sent only once it is complete. The next snapshot is taken only after the
//!    socket has taken it, so a slow replica gets fewer and larger transactions.
//! 2. The link holds at most two snapshots and one transaction, and each for a limited time.
//! 3. An offset answers a client's question only if its snapshot was begun after that question.

use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mds_node::front::{LinkEvent, LinkReport, RdbOptions};
use mds_node::wire::ReplicaLink;
use mds_runtime::RdbCall;
use mds_transfer::feed::{Abilities, Feed, PING, Progress, SILENCE_MS_MAX, Written};
use mds_transfer::rdb::{Layout, Streamed, Writer};
use mds_transfer::{Destination, Error, Result};
use tempfile::SpooledTempFile;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::admission::{admit, note_link};
use super::history::{HistoryFile, origin_of};
use super::snapshots::{NodeSnapshots, stopped};
use super::spool::{Spool, spare_disk_bytes};
use super::{Pieces, file, probe, send_content, send_error};
use crate::App;

/// The time between two snapshots, and the least one while clients ask for the offset.
const STEP_EVERY: Duration = Duration::from_secs(1);
const STEP_PAUSE_MIN: Duration = Duration::from_millis(20);

/// The pause after a step that has failed, and how long steps may keep failing.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const FAILING_MAX: Duration = Duration::from_secs(60);

/// A replica whose copy has failed asks again each second. It gets the error only after this time,
/// because each attempt may read all data.
const FAILED_COPY_PAUSE: Duration = Duration::from_secs(2);

/// A replica asks for a new copy after a silence of its `repl-timeout`, which may be a few seconds.
const PING_EVERY: Duration = Duration::from_secs(1);

/// A replica may take this long for each byte of its copy, besides [`SILENCE_MS_MAX`].
const LOADING_NS_PER_BYTE: u64 = 1_000;

/// How often the link's state is checked and published if nothing happens.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The snapshot that a replica has is kept for so long. After that its changed keys are sent whole.
const KEPT_MS_MAX: u64 = 30 * 60 * 1_000;

/// The second pass over the snapshot of a copy may take this many times as long as the first.
const SECOND_PASS_FACTOR: u32 = 4;

/// What the tasks of a link share.
struct Link {
    app: Arc<App>,
    data_dir: PathBuf,
    history: Arc<HistoryFile>,
    pieces: Pieces,
    reports: watch::Sender<LinkReport>,
    /// The link as it was when it began.
    described: ReplicaLink,
    /// Whether the copy replaces data of an earlier link.
    has_data: bool,
    began: Instant,
    state: Mutex<State>,
    /// The replica has acknowledged something, or a client asks for the offset.
    has_news: Notify,
}

struct State {
    progress: Progress,
    /// The numbers of the latest question for the offset, and of the latest that is answered.
    wanted: u64,
    answered: u64,
    /// Whether the replica has been told that a copy follows.
    has_replied: bool,
    /// It has dropped a transaction, on this link or on those just before it.
    has_dropped: bool,
}

/// Serves a replica until it goes, or until it needs another copy.
pub(super) async fn serve(
    app: Arc<App>,
    call: RdbCall,
    history: Arc<HistoryFile>,
    data_dir: PathBuf,
) {
    let options = call.request.options;
    let mut described = call.request.link.clone().unwrap_or_default();
    let replica = format!("{}:{}", described.host, described.port);
    let has_dropped = app.replica_link.is_doubted(&replica);
    let view = app.database.view();
    let has_data = match admit(&app, &view, history.get().await, &call.request, &replica).await {
        Ok(has_data) => has_data,
        Err(error) => {
            if has_dropped {
                app.replica_link.doubt(replica);
            }
            return send_error(&call.pieces, options, &error).await;
        }
    };
    if let Some(stream) = &call.request.former_stream {
        history.update(|history| history.keep(&stream.id)).await;
    }
    described.id = origin_of(&view).replication_id(&described.id);
    described.offset = described.offset.max(history.get().await.next_offset());
    tracing::info!(replica, "sending a full copy to a Redis replica");
    let link = Link {
        app,
        data_dir,
        history,
        pieces: call.pieces,
        reports: call.reports,
        began: Instant::now(),
        state: Mutex::new(State {
            progress: Progress::new(described.offset, options.is_server()),
            wanted: 0,
            answered: 0,
            has_replied: false,
            has_dropped,
        }),
        described,
        has_data,
        has_news: Notify::new(),
    };
    let noted = note_link(&link.app, &replica, view.epoch);
    let ended = tokio::select! {
            biased;
        never = noted, if options.is_server() => match never {},
        ended = link.run(options, call.events) => ended,
    };
    let is_online = link.state().progress.silence_ms(0).is_some();
    let why = match &ended {
        _ if link.pieces.is_closed() && is_online => None,
        _ if link.pieces.is_closed() => Some(format!(
            "the replica has closed the connection before it had loaded its copy: see its log. \
             A copy needs `databases {}`, Redis 7 for streams and function libraries, and the JSON \
             module for documents",
            link.app.database.view().databases
        )),
        Error::Refused(why) if has_dropped => Some(format!(
            "{why}. It has dropped a transaction, so it counts as having no modules, and as \
             Redis 6 unless its version is known, until it has been disconnected for 10 s"
        )),
        error => Some(error.to_string()),
    };
    match &why {
        Some(why) => tracing::warn!(replica, why, "the link of a Redis replica has ended"),
        None => tracing::info!(replica, "a Redis replica has closed its link"),
    }
    if link.state().has_dropped {
        link.app.replica_link.doubt(replica.clone());
    }
    if options.is_server() && link.state().has_replied && !is_online {
        link.app.replica_link.on_failed_copy(&replica);
    }
    link.app.replica_link.on_end(replica, why);
    if !link.state().has_replied {
        let _ = timeout(FAILED_COPY_PAUSE, link.pieces.closed()).await;
        send_error(&link.pieces, options, &ended).await;
    }
}

fn copy_writer<F: Destination>(
    destination: F,
    abilities: Abilities,
    link: &ReplicaLink,
) -> Writer<F> {
    let mut writer = Writer::new(destination, abilities.dialect());
    writer.name_stream(&link.id, link.offset);
    // After a `SELECT` that fails, a replica would write into the wrong database.
    writer.require_database(abilities.databases.last().into());
    writer
}

impl Link {
    /// Returns why the link has ended.
    async fn run(&self, options: RdbOptions, events: mpsc::Receiver<LinkEvent>) -> Error {
        let snapshots = match NodeSnapshots::new(self.app.clone(), &self.pieces) {
            Ok(snapshots) => Arc::new(snapshots),
            Err(error) => return error,
        };
        let send = async {
            let feed = self.send_copy(&snapshots, options).await?;
            self.send_differences(&snapshots, feed).await
        };
        let ended = tokio::select! {
            ended = send => ended,
            ended = self.listen(events) => ended,
            ended = self.watch(&snapshots) => ended,
            () = self.pieces.closed() => Ok(()),
        };
        ended.err().unwrap_or_else(stopped)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn publish(&self) {
        let now_ms = self.now_ms();
        let state = self.state();
        let link = ReplicaLink {
            is_online: state.progress.silence_ms(now_ms).is_some(),
            offset: state.progress.offset(),
            acknowledged: state.progress.acknowledged(),
            lag_ms: state.progress.lag_ms(now_ms),
            ..self.described.clone()
        };
        self.app.replica_link.on_progress(&link);
        let answered = state.answered;
        self.reports.send_replace(LinkReport { link, answered });
    }

    /// It has to precede sending the bytes that lead to the stream's offset.
    async fn record_offset(&self) {
        let offset = self.state().progress.offset();
        self.history
            .update(|history| history.before_sending(&self.described.id, offset))
            .await;
    }

    async fn send(&self, bytes: &[u8]) -> Result<()> {
        self.pieces.send(bytes.into()).await.map_err(|_| stopped())
    }

    async fn listen(&self, mut events: mpsc::Receiver<LinkEvent>) -> Result<()> {
        while let Some(event) = events.recv().await {
            match event {
                LinkEvent::Acknowledged(offset) => {
                    let now_ms = self.now_ms();
                    let confirmed = self.state().progress.on_acknowledged(offset, now_ms);
                    confirmed.inspect_err(|_| self.state().has_dropped = true)?;
                    self.publish();
                }
                LinkEvent::OffsetWanted(number) => self.state().wanted = number,
            }
            self.has_news.notify_one();
        }
        self.pieces.closed().await;
        Ok(())
    }

    /// Publishes the lag while nothing else happens, and ends the link of a silent replica.
    async fn watch(&self, snapshots: &NodeSnapshots) -> Result<()> {
        loop {
            self.publish();
            sleep(LOOK_EVERY).await;
            let now_ms = self.now_ms();
            let state = self.state();
            if state.progress.silence_ms(now_ms) > Some(SILENCE_MS_MAX) {
                let why = "the replica has not answered for a minute";
                return Err(Error::Unavailable(why.to_owned()));
            }
            let step_ms = STEP_EVERY.as_millis() as u64;
            if (2 * step_ms..KEPT_MS_MAX).contains(&state.progress.lag_ms(now_ms)) {
                snapshots.keep_oldest();
            }
        }
    }

    /// Returns once the replica has loaded the copy.
    async fn send_copy(&self, snapshots: &Arc<NodeSnapshots>, options: RdbOptions) -> Result<Feed> {
        let mut abilities = Abilities::of(options.valkey_version, options.is_redis_8);
        abilities.databases = self.app.database.view().databases;
        abilities.has_multi_key_delete = options.is_server();
        if options.is_server() {
            let ReplicaLink { host, port, .. } = &self.described;
            match probe::lacks(host, *port as u16, abilities.databases).await {
                Some(lacks) => abilities.remove(lacks)?,
                None => abilities.on_silence(self.has_data),
            }
        }
        if self.state().has_dropped {
            abilities.on_dropped_transaction();
        }
        let snapshots = snapshots.clone();
        let link = self.described.clone();
        let measured = file::measure(&self.pieces, move || {
            let mut writer = copy_writer(Layout::default(), abilities, &link);
            let feed = Feed::copy(
                &*snapshots,
                snapshots.partition_count,
                abilities,
                &mut writer,
            )?;
            Ok((snapshots, feed, Layout::of(writer)?))
        });
        let (snapshots, mut feed, layout) = measured.await?;
        let bytes = layout.file_bytes();
        self.record_offset().await;
        self.state().has_replied = true;
        let ReplicaLink { id, offset, .. } = &self.described;
        self.send(format!("+FULLRESYNC {id} {offset}\r\n").as_bytes())
            .await?;
        self.app.replica_link.on_copy();
        let patience = Duration::from_millis(SILENCE_MS_MAX)
            + SECOND_PASS_FACTOR * self.began.elapsed()
            + Duration::from_nanos(bytes.saturating_mul(LOADING_NS_PER_BYTE));
        let link = self.described.clone();
        let sent = file::send(&self.pieces, layout, move |file| {
            let mut writer = copy_writer(file, abilities, &link);
            feed.write_copy(&*snapshots, &mut writer)?;
            Streamed::finish(writer).map(|()| feed)
        });
        let loaded = async {
            let feed = sent.await?;
            while self.state().progress.silence_ms(0).is_none() {
                self.has_news.notified().await;
            }
            Ok(feed)
        };
        let too_slow = |_| {
            let seconds = patience.as_secs();
            Error::Unavailable(format!(
                "the replica has not loaded its copy in {seconds} s"
            ))
        };
        timeout(patience, loaded).await.map_err(too_slow)?
    }

    async fn send_differences(&self, snapshots: &Arc<NodeSnapshots>, mut feed: Feed) -> Result<()> {
        let mut ping_due = Instant::now() + PING_EVERY;
        let mut succeeded = Instant::now();
        loop {
            let began = Instant::now();
            let began_ms = self.now_ms();
            let wanted = self.state().wanted;
            let stepped;
            (feed, stepped) = self.step(snapshots, feed, &mut ping_due).await?;
            let (written, transaction) = match stepped {
                Ok(stepped) => stepped,
                Err(Error::Unavailable(why)) if succeeded.elapsed() < FAILING_MAX => {
                    tracing::debug!(why, "no difference for the Redis replica");
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            self.state().progress.on_snapshot(began_ms, written);
            self.state().answered = wanted;
            self.publish();
            if written.bytes > 0 {
                self.app.replica_link.on_transaction(written);
                self.record_offset().await;
                send_content(&self.pieces, transaction).await?;
                ping_due = Instant::now() + PING_EVERY;
            }
            let has_room = async {
                while !self.state().progress.has_room() {
                    self.has_news.notified().await;
                }
            };
            self.with_pings(&mut ping_due, has_room).await?;
            succeeded = Instant::now();
            // Questions must not keep the node busy with snapshots.
            sleep_until(began + STEP_EVERY.min(STEP_PAUSE_MIN + 2 * began.elapsed())).await;
            let is_asked = async {
                while self.state().wanted == wanted {
                    self.has_news.notified().await;
                }
            };
            let _ = timeout_at(began + STEP_EVERY, is_asked).await;
        }
    }

    /// Runs one step on a thread.
    async fn step(
        &self,
        snapshots: &Arc<NodeSnapshots>,
        mut feed: Feed,
        ping_due: &mut Instant,
    ) -> Result<(Feed, Result<(Written, SpooledTempFile)>)> {
        let snapshots = snapshots.clone();
        let app = self.app.clone();
        let mut transaction = Spool::new(&self.data_dir, move || spare_disk_bytes(&app));
        let step = spawn_blocking(move || {
            let mut out = BufWriter::new(&mut transaction);
            let written = feed.step(&*snapshots, &mut out);
            // The feed has advanced, so this failure must end the link.
            let flushed = out.flush().map_err(|why| Error::Refused(why.to_string()));
            drop(out);
            let written = written.and_then(|written| flushed.map(|()| written));
            (feed, written.map(|written| (written, transaction.file)))
        });
        let stepped = self.with_pings(ping_due, step).await?;
        stepped.map_err(|_| stopped())
    }

    /// Awaits something, and sends a ping whenever one is due meanwhile.
    async fn with_pings<T>(
        &self,
        ping_due: &mut Instant,
        awaited: impl Future<Output = T>,
    ) -> Result<T> {
        let mut awaited = pin!(awaited);
        loop {
            if Instant::now() >= *ping_due {
                self.state().progress.on_ping(PING.len() as u64);
                self.record_offset().await;
                self.send(PING).await?;
                *ping_due = Instant::now() + PING_EVERY;
            }
            if let Ok(result) = timeout_at(*ping_due, &mut awaited).await {
                return Ok(result);
            }
        }
    }
}

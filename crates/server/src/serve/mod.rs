//! One node, from configuration to the last drained request.
//!
//! The process runs until SIGTERM or Ctrl-C. Then it says for `stop_notice_ms` that it is about to
//! stop, lets its clients go, lets what is in progress finish and exits 0, in under five seconds
//! unless it saves the RDB file or waits for a Redis replica; with `on_stop = "leave"` it leaves
//! the ring before that. What it cannot start with it says in one sentence that names the way out,
//! and exits non-zero; so it does when a part of it fails for good while it runs (a sync that
//! failed, a directory that turns out to be a clone), because a node that does not keep its
//! promises must not answer.
//!
//! The main thread runs HTTP and waits for signals; the node's own threads do the rest.

pub(crate) mod cluster_settings;
mod leave;
mod level;
mod life;
mod log;
mod refused;
mod rejoin;
mod repair;
mod secrecy;
mod settings;
mod simulator;
mod slot;
mod startup;
mod supervisor;
#[cfg(test)]
pub(crate) mod tests;
mod unused;
mod usage;

use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use mds_disk::datadir;
use mds_http::{LocalRoutes, profile};
use mds_node::front::Frontend;
use mds_resp::RdbFile;
use mds_runtime::{NodeError, NodeHandle, Runtime, SaveCall};
use mds_storage::open_files::{self, ClientShares};
use mds_tls::Tls;
use mds_types::database::DatabaseCount;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, watch};

pub(crate) use self::secrecy::{protection, read_tokens};
pub(crate) use self::simulator::simulator;
pub(crate) use self::slot::SLOT;
pub(crate) use self::startup::{ClientGate, Exit, Held, Startup};
pub(crate) use self::unused::is_unused;

use self::rejoin::Rejoin;
use crate::backup::NodeBackup;
use crate::config::{Effective, NodeConfig, OnRemoved, OnStop, Origin};
use crate::database::RunningNode;
use crate::http::App;
use crate::http::server::Listeners;
use crate::network::wildcards;
use crate::redis_files::RedisFiles;
use crate::redis_files::save::Saver;
use crate::resp::{ClientSettings, RespFront, SentinelSettings};
use crate::{http, memory};

/// How often a running node is asked whether one of its threads has ended, which nothing else would
/// tell.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the node's threads may take to end, from the moment they are told to: longer than the
/// node waits for what is in flight, and short enough that the process is gone within five seconds.
/// Beyond it the process ends without them: everything acknowledged is in the log, which the next
/// start replays.
const STOP_TIMEOUT: Duration = Duration::from_millis(4_500);

/// HTTP clients have this long to get their last answers from a node that still serves. After that
/// it answers all that is left, one way or the other.
const HTTP_FIRST: Duration = Duration::from_millis(500);

/// Why a node did not start or did not end well: a sentence for a person.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServeError(String);

impl ServeError {
    fn new(what: impl std::fmt::Display, error: impl std::fmt::Display) -> ServeError {
        ServeError(format!("{what}: {error}"))
    }
}

/// Exit code of a node whose configuration is wrong: a service manager need not restart it.
const EXIT_MISCONFIGURED: u8 = 2;

/// Exit code of a node that could not start or go on.
const EXIT_FAILED: u8 = 3;

/// Opens the log, then runs a node to its end. Why it ended is the last line of its log.
///
/// # Errors
/// [`ServeError`], when there is no log to say it in.
pub fn main(mut effective: Effective) -> Result<ExitCode, ServeError> {
    wildcards::cover_advertised_address(&mut effective.config);
    Ok(match main_with(effective, None)? {
        Exit::Code(code) => code,
        // Only a `Startup` asks for that.
        Exit::ForInit | Exit::ForRestart => ExitCode::from(EXIT_FAILED),
    })
}

/// [`main`], with a task that prepares the node for its clients.
pub(crate) fn main_with(
    mut effective: Effective,
    startup: Option<Startup>,
) -> Result<Exit, ServeError> {
    log::open(&effective.config)?;
    let container = memory::container_limit();
    memory::fit(&mut effective, container);
    if let Some(limit) = container.filter(|limit| *limit < effective.config.memory_max) {
        tracing::warn!(
            limit,
            "memory_max, which is at least 256 MB, is above the memory limit of the container: \
             the kernel may kill this node"
        );
    }
    let refusal = secrecy::misconfiguration(&effective.config);
    let (ended, code) = match refusal.or_else(|| secrecy::open_peer_port(&effective)) {
        Some(error) => (Err(error), EXIT_MISCONFIGURED),
        None => (live(effective, startup), EXIT_FAILED),
    };
    match ended {
        Ok(exit) => Ok(exit),
        Err(error) if tracing::enabled!(tracing::Level::ERROR) => {
            tracing::error!("{error}");
            Ok(Exit::Code(ExitCode::from(code)))
        }
        Err(error) => Err(error),
    }
}

/// Runs one node after the other in the same directory, or the same again, until one is told to
/// stop.
fn live(mut effective: Effective, mut startup: Option<Startup>) -> Result<Exit, ServeError> {
    let address = effective.config.member_info().peer_addr;
    let slot = slot::take(&effective.config.data_dir, &address);
    let slot = slot.map_err(|error| ServeError(error.to_string()))?;
    if let Some(slot) = &slot {
        effective.config.data_dir = slot.data_dir.clone();
    }
    refused::check(&effective.config.data_dir, effective.config.on_removed)?;
    let roams = slot.is_some() || startup.as_ref().is_some_and(|startup| startup.is_alone);
    let has_startup = startup.is_some();
    loop {
        match run(effective.clone(), roams, startup.take())? {
            End::Restart => return Ok(Exit::ForRestart),
            End::GoesOver | End::Salvage if has_startup => return Ok(Exit::ForRestart),
            End::Removed | End::GoesOver | End::Salvage => {}
            End::Signal(_) | End::Left => return Ok(Exit::Code(ExitCode::SUCCESS)),
            End::ForInit => return Ok(Exit::ForInit),
            End::Failure(reason) => return Err(ServeError(reason)),
        }
    }
}

/// Runs a node until it is told to stop, cannot go on, or is to make room for another. Whether its
/// directory `roams`: see [`mds_runtime::NodeConfig`].
fn run(effective: Effective, roams: bool, startup: Option<Startup>) -> Result<End, ServeError> {
    let config = &effective.config;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        name = config.node_name(),
        data_dir = %config.data_dir.display(),
        engine = %config.engine,
        fsync = %config.fsync,
        memory_max = config.memory_max,
        "starting"
    );
    if let Some(doubt) = config.doubt() {
        tracing::warn!("{doubt}");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| ServeError::new("cannot create the async runtime", error))?;
    let _entered = runtime.enter();
    // Before anything is opened: a signal from now on means an orderly end.
    let mut signals =
        Signals::new().map_err(|error| ServeError::new("cannot install signal handlers", error))?;
    let clients = share_open_files(config);
    let tls = secrecy::open(&effective)?;
    let backup = NodeBackup::open(config).map_err(|why| ServeError::new("cannot back up", why))?;
    let mut listeners = vec![bind_http(config.http_listen)?];
    if let Some(ip) = effective.redis.http_loopback {
        // Another node of this machine may have that address.
        match bind_http(SocketAddr::new(ip, config.http_listen.port())) {
            Ok(listener) => listeners.push(listener),
            Err(error) => tracing::warn!("{error}"),
        }
    }
    let held = startup
        .as_ref()
        .map_or(Held::Nothing, |startup| startup.held);
    let is_held = held == Held::AllPorts;
    let (is_open, may_open) = watch::channel(held == Held::Nothing);
    let mut http_may_open = if is_held {
        may_open.clone()
    } else {
        watch::channel(true).1
    };
    let (reason, why_closed) = watch::channel(String::new());
    let files = effective.redis.files.clone();
    let files = files.unwrap_or_else(|| RedisFiles::in_dir(config.data_dir.clone()));
    let saver = Saver::new(files, config.data_dir.clone());
    let (saves, save_calls) = tokio::sync::mpsc::channel(1);
    let node = start(
        &effective,
        roams,
        clients,
        tls.clone(),
        may_open,
        startup.as_ref(),
        (saver.shown.clone(), Some(saves.clone())),
    )?;
    if config.profiling {
        profile::keep_samples_in(&config.data_dir);
    }
    let handle = node.handle();
    tracing::info!(
        resp = %config.resp_listen,
        http = %config.http_listen,
        peers = %config.peer_listen,
        "listening"
    );
    let connections_max = clients.http as u32;
    let leaving = Leaving::of(config)?;
    let notice = Duration::from_millis(config.stop_notice_ms);
    let (rejoin, data_dir) = (Rejoin::of(config.on_removed), config.data_dir.clone());
    let repair = repair::RepairSteps::new(data_dir.clone());
    let begins_anew = config.on_removed == OnRemoved::Rejoin;
    let init = Arc::new(Notify::new());
    let yields = startup.as_ref().is_some_and(|it| it.yields_to_init);
    let (is_set_up, mut setup) = watch::channel(startup.is_none());
    let database = RunningNode::new(handle.clone(), tls.keyring.clone()).with_setup(setup.clone());
    let database = Arc::new(database.with_restart_for_init(yields.then(|| init.clone())));
    let openness = secrecy::warn_of_openness(effective.clone(), handle.clone());
    let openness = async move {
        // Behind closed ports, the password of the options is yet to be applied.
        if !is_held || setup.wait_for(|is_done| *is_done).await.is_ok() {
            openness.await;
        }
    };
    let level = level::tell(config.clone(), handle.clone());
    // The task of a startup applies the option before it admits clients.
    let events = cluster_settings::option(&effective).filter(|_| startup.is_none());
    let events = runtime.spawn(cluster_settings::store(
        events,
        data_dir.clone(),
        handle.clone(),
    ));
    if startup.is_none() {
        let databases = DatabaseCount::nearest(config.databases.into());
        runtime.spawn(crate::start::add_databases(databases, handle.clone()));
    }
    let app = App::new(
        database,
        http::Settings {
            memory: handle.memory().clone(),
            ..effective.into()
        },
    );
    runtime.spawn(mds_http::rdb::serve(
        app.clone(),
        handle.clone(),
        data_dir.clone(),
    ));
    runtime.spawn(mds_http::history::record(
        app.clone(),
        handle.clone(),
        &data_dir,
    ));
    runtime.spawn(mds_http::approve_due_changes(app.clone(), handle.clone()));
    runtime.spawn(saver.clone().run(app.clone(), handle.clone(), save_calls));
    let routes = LocalRoutes::new(app.clone());
    let backup = backup
        .map(|backup| backup.start(app.clone(), handle.view().me))
        .transpose();
    let stop_backup = backup.map_err(|error| ServeError::new("cannot start the backup", error))?;
    let router = http::router(app);
    let mut saved = Ok(());
    let ended = runtime.block_on(async {
        let cannot_serve = |error| ServeError::new("cannot serve HTTP", error);
        let early = Listeners::copies_of(&listeners).map_err(cannot_serve)?;
        let listener = Listeners::copies_of(&listeners).map_err(cannot_serve)?;
        drop(listeners);
        let life = tokio::spawn(life::tell(handle.clone(), !is_held));
        let openness = tokio::spawn(openness);
        let level = tokio::spawn(level);
        let secrets = tokio::spawn(secrecy::follow(tls.clone()));
        let (close, closing) = tokio::sync::oneshot::channel::<()>();
        let until = async { drop(closing.await) };
        let mut serving = pin!(async {
            let mut until = pin!(until);
            tokio::select! {
                Ok(_) = http_may_open.wait_for(|may| *may) => {}
                () = &mut until => return,
                () = startup::refuse_http(early, why_closed, tls.clone()) => return,
            }
            drop(http_may_open);
            if !is_held {
                supervisor::ready();
            }
            http::server::serve(listener, router, connections_max, tls, until).await;
        });
        let startup = async {
            match startup {
                Some(startup) => {
                    let gate = ClientGate {
                        is_open,
                        reason,
                        is_set_up,
                    };
                    (startup.task)(handle.clone(), routes, gate).await
                }
                None => std::future::pending().await,
            }
        };
        let watched = wait_for_end(
            &mut signals,
            &node,
            &handle,
            (leaving, notice),
            (rejoin, repair),
        );
        let end = tokio::select! {
            end = watched => end,
            () = init.notified() => End::ForInit,
            ended = startup => ended.map_or_else(End::Failure, |()| End::Restart),
            Ok(Err(why)) = events => End::Failure(why),
            () = &mut serving => return Err(ServeError("the HTTP server failed".to_owned())),
        };
        // A service manager kills a process that says so and then runs on.
        if !matches!(
            end,
            End::Removed | End::GoesOver | End::ForInit | End::Salvage | End::Restart
        ) {
            supervisor::stopping();
        }
        drop(close);
        let is_drained = tokio::time::timeout(HTTP_FIRST, &mut serving).await.is_ok();
        // The clients have left, so the last delta has all their writes.
        if let Some(stop) = stop_backup {
            stop.await;
        }
        if matches!(end, End::Signal(_)) {
            let saving = saver.save_at_stop(&saves, &handle);
            tokio::select! {
                (outcome, ()) = async { tokio::join!(saving, handle.await_replica()) } => {
                    saved = outcome;
                }
                name = signals.next() => tracing::warn!(signal = name, "stopping immediately"),
            }
        }

        // From here on the node refuses what is new, so that HTTP has an answer for everything that
        // is left, and carries it out.
        let stopping = Stopping::begin(node);
        if !is_drained {
            serving.await;
        }
        life.abort();
        openness.abort();
        level.abort();
        secrets.abort();
        Ok((end, stopping))
    })?;
    let (end, stopping) = ended;
    let stopped = stopping.and_then(Stopping::wait);
    match end {
        End::Failure(ref reason) => refused::note(&data_dir, &handle.view(), reason),
        End::Removed => {
            // Before all else: should a thread hang, the next start begins anew.
            datadir::note_removal(&data_dir, handle.view().me).map_err(|error| {
                ServeError::new("cannot record the removal of this node", error)
            })?;
            stopped?;
        }
        End::GoesOver | End::ForInit | End::Restart => stopped?,
        End::Salvage => {
            // A damaged store may fail to close. If a thread hangs, the next start finds the
            // directory locked.
            if let Err(error) = stopped {
                tracing::warn!("{error}");
            }
            repair::order_salvage(&data_dir, &handle)?;
        }
        End::Signal(_) | End::Left => {
            if matches!(end, End::Left) && begins_anew {
                // The next start would find out by itself, but who chooses a directory for it
                // cannot ask the cluster.
                datadir::note_removal(&data_dir, handle.view().me).map_err(|error| {
                    ServeError::new("cannot record that this node has left", error)
                })?;
            }
            stopped?;
            saver.note_stop(&handle);
            saved.map_err(|why| {
                ServeError::new("stopped with all data, but the save failed", why)
            })?;
            tracing::info!("stopped");
        }
    }
    Ok(end)
}

/// Opens the data directory and starts the node's threads, with the Redis front-end on its data
/// thread.
fn start(
    effective: &Effective,
    roams: bool,
    clients: ClientShares,
    tls: Tls,
    may_open: watch::Receiver<bool>,
    startup: Option<&Startup>,
    (rdb_file, saves): (RdbFile, Option<tokio::sync::mpsc::Sender<SaveCall>>),
) -> Result<Runtime, ServeError> {
    let Effective { config, redis, .. } = effective;
    let mut settings = mds_runtime::NodeConfig {
        denied_commands: redis.denied_commands.clone(),
        saves,
        roams,
        is_record_cache_fixed: effective.origin("cache_bytes_max") != Origin::Default,
        protection: protection(effective),
        clients_max: clients.resp as usize,
        tls,
        may_open,
        ..settings::of(config, u64::from_le_bytes(entropy()?))
    };
    settings.engine_options.open_files = clients.engine_files(open_files::limit());
    if let Some(startup) = startup {
        settings.introduction = startup.introduction.clone();
        settings.control.wanted_quorums = startup.wanted_quorums.clone();
    }
    let seed = u64::from_le_bytes(entropy()?);
    let mut of_clients = ClientSettings {
        clients_max: settings.clients_max,
        maxmemory: redis.maxmemory,
        replicas_min: redis.replicas_min,
        // JavaScript has exact integers up to 2^53.
        client_id_base: u64::from_le_bytes(entropy()?) >> 16,
        ..settings::of_clients(config)
    };
    if let Some(ms) = redis.busy_reply_threshold_ms {
        of_clients.busy_reply_threshold_ms = ms;
    }
    let memory = settings.core.memory.clone();
    let sentinel = SentinelSettings {
        address: config.single_addr().unwrap_or_default(),
        names: config.sentinel_names.clone(),
        listen: config.sentinel_listen,
        replica_listen: config.replica_listen,
    };
    let front = move || {
        let front = RespFront::with_settings(seed, of_clients)
            .with_gauge(usage::now)
            .with_rdb_file(rdb_file);
        Box::new(front.with_memory(memory).with_sentinel(sentinel)) as Box<dyn Frontend>
    };
    let front = Box::new(front);
    Runtime::start(settings, front).map_err(|error| ServeError(error.to_string()))
}

/// How many clients there may be, so that the store and the other nodes always find a file to open.
fn share_open_files(config: &NodeConfig) -> ClientShares {
    let wanted = ClientShares {
        resp: config.resp_connections_max.into(),
        http: config.http_connections_max.into(),
    };
    let limit = open_files::raise_limit(wanted);
    let shares = ClientShares::of(limit, wanted);
    if shares != wanted {
        tracing::warn!(
            limit,
            resp_clients = shares.resp,
            http_clients = shares.http,
            "the open-file limit allows fewer clients than configured: raise it with `ulimit -n`"
        );
    }
    shares
}

fn entropy<const N: usize>() -> Result<[u8; N], ServeError> {
    let bytes = mds_runtime::random_bytes();
    bytes.map_err(|error| ServeError::new("cannot read /dev/urandom", error))
}

fn bind_http(addr: SocketAddr) -> Result<TcpListener, ServeError> {
    let bound = TcpListener::bind(addr).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok(listener)
    });
    bound.map_err(|error| {
        let what = format!(
            "cannot listen on {addr} (http_listen); `ss -tulpn | grep :{}` shows whether another \
             process uses the port",
            addr.port()
        );
        ServeError::new(what, error)
    })
}

/// Why a node ends.
enum End {
    /// It was told to, by this signal.
    Signal(&'static str),
    /// It was told to, and has left the ring before.
    Left,
    /// It is off the ring for good, and another is to begin in its directory.
    Removed,
    /// Its cluster is formed anew from the nodes that are left.
    GoesOver,
    /// Its cluster is unused, and a client asks for a new one.
    ForInit,
    /// The cluster has granted the repair of its store: the same node is to start again.
    Salvage,
    /// Its [`Startup`] asks for a restart.
    Restart,
    /// It cannot go on.
    Failure(String),
}

/// Waits for a signal or a failure.
async fn wait_for_end(
    signals: &mut Signals,
    node: &Runtime,
    handle: &NodeHandle,
    (leaving, notice): (Option<Leaving>, Duration),
    (mut rejoin, mut repair): (Rejoin, repair::RepairSteps),
) -> End {
    let mut check = tokio::time::interval(FAILURE_CHECK_INTERVAL);
    let (mut news, mut is_running) = (handle.clone(), true);
    let end = loop {
        tokio::select! {
            name = signals.next() => break End::Signal(name),
            () = handle.shutdown_requested() => break End::Signal("SHUTDOWN"),
            _ = check.tick() => {}
            has_news = news.changed(), if is_running => is_running = has_news,
        }
        if rejoin.is_due(&handle.view()) {
            break End::Removed;
        }
        if handle.view().standing.goes_over() {
            break End::GoesOver;
        }
        if let Some(reason) = handle.fatal() {
            break End::Failure(reason);
        }
        if let Some(end) = repair.take(handle) {
            break end;
        }
        if node.has_failed() {
            let reason = "a thread of this node exited unexpectedly: see the preceding log lines";
            break End::Failure(reason.to_owned());
        }
    };
    match &end {
        End::Signal(name) => {
            let has_left = match leaving {
                Some(leaving) => leaving.leave(name, signals, handle).await,
                None => false,
            };
            tracing::info!(signal = name, "stopping");
            tokio::select! {
                () = handle.take_leave(notice) => {}
                name = signals.next() => tracing::warn!(signal = name, "stopping immediately"),
            }
            if has_left {
                return End::Left;
            }
        }
        End::Left | End::ForInit | End::Restart => {}
        End::Removed => {
            tracing::info!("this node was removed from the ring: restarting as a new node")
        }
        End::GoesOver => {
            tracing::info!("restarting in the cluster created by `mydatastore reform`")
        }
        End::Salvage => {
            tracing::warn!("the cluster has granted a repair: restarting to salvage the store");
            handle.take_leave(notice).await;
        }
        End::Failure(_) => tracing::error!("stopping after a fatal error"),
    }
    end
}

/// That a node leaves the ring before it stops.
struct Leaving {
    /// Names the request.
    request: u128,
    timeout: Duration,
}

impl Leaving {
    /// `None` if the node stays on the ring.
    fn of(config: &NodeConfig) -> Result<Option<Leaving>, ServeError> {
        if config.on_stop == OnStop::Stay {
            return Ok(None);
        }
        let request = u128::from_le_bytes(entropy()?);
        let timeout = Duration::from_millis(config.leave_timeout_ms);
        Ok(Some(Leaving { request, timeout }))
    }

    /// Leaves, unless a second signal says that there is no time for it. Whether it has left.
    async fn leave(self, signal: &str, signals: &mut Signals, handle: &NodeHandle) -> bool {
        tracing::info!(
            signal,
            "leaving the ring before stopping; a second signal stops the node immediately"
        );
        tokio::select! {
            left = leave::leave(handle, self.request, self.timeout) => match left {
                Ok(()) => {
                    tracing::info!("left the ring");
                    return true;
                }
                Err(reason) => tracing::warn!(reason, "cannot leave the ring"),
            },
            name = signals.next() => {
                tracing::warn!(signal = name,
                    "stopping immediately: this node may still be on the ring");
            }
        }
        false
    }
}

/// The node's threads, on their way to their end.
struct Stopping {
    result: mpsc::Receiver<Result<(), NodeError>>,
    until: Instant,
}

impl Stopping {
    /// Tells the node's threads to end. Does not wait.
    fn begin(node: Runtime) -> Result<Stopping, ServeError> {
        let (done, result) = mpsc::channel();
        let stopping = std::thread::Builder::new()
            .name("mds-stop".to_owned())
            .spawn(move || {
                // Nobody listens any more once the time is up.
                let _ = done.send(node.stop());
            });
        stopping.map_err(|error| ServeError::new("cannot start a thread", error))?;
        Ok(Stopping {
            result,
            until: Instant::now() + STOP_TIMEOUT,
        })
    }

    /// Waits for them, within the bound.
    fn wait(self) -> Result<(), ServeError> {
        let left = self.until.saturating_duration_since(Instant::now());
        match self.result.recv_timeout(left) {
            Ok(result) => result.map_err(|error| ServeError(error.to_string())),
            Err(_) => Err(ServeError(format!(
                "the node did not stop within {} ms and was terminated; the next start replays the \
                 WAL",
                STOP_TIMEOUT.as_millis()
            ))),
        }
    }
}

/// The signals that mean: end in order.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        // As in Redis, a hangup is ignored. The handler outlives its stream.
        drop(signal(SignalKind::hangup())?);
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

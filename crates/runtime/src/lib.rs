//! The runtime: the threads, sockets and files that a real node has around its core.
//!
//! | thread | owns | does |
//! |---|---|---|
//! | data | core, client and peer sockets | everything a request needs, in turns ([`data_loop`]) |
//! | io | sockets, if there are such threads | system calls, TLS, parsing ([`io_threads`]) |
//! | read, walk | nothing | read what is not in memory ([`read_thread`]) |
//! | store | the store's writing end | merges and syncs ([`store_thread`], [`store_turns`]) |
//! | flush | the flusher | brings what the log holds into the engine |
//! | caches | nothing | gives spare memory to the caches ([`cache_thread`]) |
//! | control | gossip, Raft, the peer port | who is reachable, who is a member ([`control_loop`]) |
//!
//! [`Runtime::start`] opens the data directory, starts the threads and returns; [`NodeHandle`] is
//! how the rest of the process (HTTP, signals) talks to them. Whatever ends a thread ends the node,
//! with a reason.

mod access;
mod allocator;
mod backlog;
mod cache_thread;
mod clients;
mod clock;
mod connection;
mod control_loop;
mod data_loop;
mod directory;
mod event_loop;
mod foreign;
mod gather;
mod handle;
mod introductions;
mod io_threads;
mod listener;
mod local_store;
mod mark_thread;
mod outputs;
mod peers;
mod pipelines;
mod protection;
mod rdb;
mod read_thread;
mod retrying_disk;
mod script_threads;
mod shared_socket;
mod signals;
mod socket;
mod stop;
mod store_thread;
mod store_turns;
mod throttle;
mod transport;
mod unix_socket;
mod usage;
mod users;

use std::net::{TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use mds_cluster::membership::Introduction;
use mds_cluster::{Control, ControlConfig};
use mds_disk::datadir::DirLock;
use mds_disk::{Disk, datadir};
use mds_node::front::Frontend;
use mds_node::handshake::HelloMaker;
use mds_node::{CoreConfig, LayerConfig, Node};
use mds_storage::hints::HintLimits;
use mds_storage::store::{StoreError, StoreOptions};
use mds_tls::Tls;
use mds_types::FeatureLevel;
use parking_lot::Mutex;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{Notify, mpsc, oneshot, watch};

pub use allocator::Allocator;
pub use clock::now;
pub use directory::random_bytes;
pub use foreign::begins_like_a_node;
pub use handle::{Inquiries, NodeHandle, NodeStats};
pub use introductions::Introductions;
pub use io_threads::default_io_threads;
pub use pipelines::{Pipeline, PipelineOutput};
pub use protection::{PROTECTED, Protection};
pub use rdb::{RdbCall, RdbCalls, SaveCall};
pub use transport::{introduce, is_other_cluster};
pub use usage::{Count, CountScope, Progress, Recount};
pub use users::users_of;

use crate::listener::{ClientPort, Service};
use crate::retrying_disk::RetryPolicy;
use crate::throttle::RequestThreads;
use access::Authenticator;
use data_loop::{DataLoopParts, Health};
use directory::{StoreOpener, open_directory};

/// Calls of other threads (HTTP) that wait for the data thread, at most.
const CALLS_MAX: usize = 4_096;

/// Admin requests that wait for the control thread, at most.
const ADMIN_CALLS_MAX: usize = 64;

/// Questions of other nodes that wait for the front-end's answer, at most.
const INQUIRIES_MAX: usize = 16;

/// Accepted peers that wait for the data thread, at most.
const ACCEPTED_PEERS_MAX: usize = 256;

/// What a node is started with.
pub struct NodeConfig {
    /// Where everything durable lives.
    pub data_dir: PathBuf,
    /// The engine's name: `fjall`, `leveldb`, `memory`.
    pub engine: String,
    /// Its options. The disk reserve follows from `disk_reserve_bytes`.
    pub engine_options: mds_storage::engine::EngineOptions,
    /// How the store works; its partition count is replaced by the cluster's.
    pub store: StoreOptions,
    /// The record cache keeps the size in `store`, and takes no spare memory.
    pub is_record_cache_fixed: bool,
    /// The disk reserve; 0 sizes it by the disk.
    pub disk_reserve_bytes: u64,
    /// Bounds on hints.
    pub hints: HintLimits,
    /// The core's settings.
    pub core: CoreConfig,
    /// The settings of Paxos, the sequencers and the keyspace.
    pub layers: LayerConfig,
    /// Gossip and Raft.
    pub control: ControlConfig,
    /// What it tells other nodes about its options. The runtime adds who it is.
    pub introduction: Introduction,
    /// The highest feature level that this node lets the cluster rise to.
    pub level_max: FeatureLevel,
    /// `host:port` to listen on for Redis clients.
    pub resp_listen: String,
    /// `host:port` to serve a single Redis at; or empty.
    pub single_listen: String,
    /// A Unix socket to serve a single Redis at, with the permission bits of its file.
    pub unix_socket: Option<(PathBuf, u32)>,
    /// `host:port` to listen on for peers: TCP for data and Raft, UDP for gossip.
    pub peer_listen: String,
    /// Further addresses of the single Redis.
    pub single_listen_extra: Vec<std::net::SocketAddr>,
    /// Commands that this node denies to every user that it changes, in lower case.
    pub denied_commands: std::collections::BTreeSet<String>,
    /// Where `SAVE` and `BGSAVE` go. Without it they fail.
    pub saves: Option<mpsc::Sender<SaveCall>>,
    /// The client ports stay closed while this is false. Each drops its copy when it listens.
    pub may_open: watch::Receiver<bool>,
    /// Client connections at most.
    pub clients_max: usize,
    /// Threads for sockets, TLS and parsing. With none, the data thread does that work.
    pub io_threads: usize,
    /// Whether the data directory is one of several in a volume, which nodes take in turn whatever
    /// they are called.
    pub roams: bool,
    /// The peer address that the data directory was last in use at, if the node has moved from
    /// there for good; or empty.
    pub moved_from: String,
    /// How it speaks with clients and nodes.
    pub tls: Tls,
    /// Whether clients of other machines need a password.
    pub protection: Protection,
}

/// Why a node could not start or stopped. The message says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NodeError(String);

impl NodeError {
    fn new(what: impl std::fmt::Display, error: impl std::fmt::Display) -> NodeError {
        NodeError(format!("{what}: {error}"))
    }
}

/// A running node.
pub struct Runtime {
    handle: NodeHandle,
    stop: watch::Sender<bool>,
    data: JoinHandle<std::io::Result<()>>,
    control: JoinHandle<std::io::Result<()>>,
    store: StoreThread,
    /// The thread that salvages the store before it opens it.
    salvage: Option<JoinHandle<()>>,
    disk: Arc<dyn Disk>,
    _caches: cache_thread::CacheThread,
    // Held for as long as the node runs.
    _lock: DirLock,
}

/// The thread that owns the store, once there is one.
type StoreThread = Arc<Mutex<Option<JoinHandle<Result<(), StoreError>>>>>;

impl Runtime {
    /// Opens the data directory, binds the ports, and starts the threads. `front` makes the
    /// front-end for client connections, on the data thread.
    ///
    /// # Errors
    /// Says what is wrong and, where it can, what to do: a directory in use, foreign or damaged, a
    /// port in use.
    pub fn start(
        config: NodeConfig,
        front: Box<dyn FnOnce() -> Box<dyn Frontend> + Send>,
    ) -> Result<Runtime, NodeError> {
        let opened = open_directory(&config)?;
        let mut clients = vec![ClientPort::bind(Service::Cluster, &config.resp_listen)?];
        if !config.single_listen.is_empty() {
            clients.push(ClientPort::bind(Service::Single, &config.single_listen)?);
        }
        if let Some((path, mode)) = &config.unix_socket {
            clients.push(ClientPort::bind_unix(path, *mode)?);
        }
        let peer = bind_tcp("peer", &config.peer_listen)?;
        for addr in &config.single_listen_extra {
            clients.push(ClientPort::bind_extra(*addr)?);
        }
        let gossip = UdpSocket::bind(&config.peer_listen).map_err(|error| {
            NodeError::new(
                format!("cannot listen for gossip on UDP {}", config.peer_listen),
                error,
            )
        })?;
        opened
            .directory
            .note_place(&opened.place)
            .map_err(|error| NodeError(error.to_string()))?;
        let incarnation = opened.directory.identity().incarnation;
        let cluster = opened.directory.identity().cluster;
        let timer_grid_ns = control_loop::timer_grid_ns(&config.control);
        let retries = RetryPolicy::default();
        let mut control = Control::open(
            retries.with(opened.disk.clone()),
            opened.directory,
            opened.boot,
            config.control,
            clock::now().mono_ns,
        )
        .map_err(|error| NodeError::new("cannot open the control state", error))?;
        control.hold_level(config.level_max);
        let hello = HelloMaker {
            incarnation,
            boot_nonce: control.boot_nonce(),
        };
        let introductions = Introductions::new(Introduction {
            nonce: hello.boot_nonce,
            ..config.introduction
        });

        let (stop, stopped) = watch::channel(false);
        retries.last_until(stopped.clone());
        let (leave_tx, leaving) = mpsc::channel(1);
        let (conflicts_tx, conflicts) = mpsc::channel(1);
        let shutdown = Arc::new(Notify::new());
        let (view_tx, view) = watch::channel(control.view().clone());
        let (fatal_tx, fatal) = watch::channel(None);
        let (calls_tx, calls) = mpsc::channel(CALLS_MAX);
        let (pipelines_tx, pipelines) = mpsc::channel(CALLS_MAX);
        let (admin_tx, admin) = mpsc::channel(ADMIN_CALLS_MAX);
        let (reports_tx, reports) = watch::channel(None);
        let mut access = Authenticator::new(view.clone(), admin_tx.clone())
            .map_err(|error| NodeError::new("cannot get random numbers", error))?;
        access.denied_commands = Arc::new(config.denied_commands.clone());
        access.saves = config.saves.clone();
        let (peers_tx, peers) = mpsc::channel(ACCEPTED_PEERS_MAX);
        let (inquiries_tx, inquiries) = mpsc::channel(INQUIRIES_MAX);
        let (rdb_calls_tx, rdb_calls) = mpsc::channel(INQUIRIES_MAX);
        let (activity_tx, activity) = mpsc::channel(INQUIRIES_MAX);
        let store_done = Arc::new(store_thread::DoneQueue::default());
        let turns = store_turns::StoreTurns::new()
            .map(Arc::new)
            .map_err(|error| NodeError::new("cannot start the event loop", error))?;
        let health = Arc::new(Mutex::new(Health::default()));
        let (attach, attached) = oneshot::channel();
        let requests = Arc::new(RequestThreads::default());
        let usage = usage::UsageMeter::new(config.data_dir.clone(), requests.clone());
        let memory = config.core.memory.clone();
        let record_base_bytes =
            (!config.is_record_cache_fixed).then_some(config.store.cache_bytes_max);
        let opener = StoreOpener {
            root: config.data_dir.clone(),
            engine: config.engine,
            engine_options: config.engine_options,
            // Salts what clients' bytes go into, so that nobody can forge frames inside values.
            options: StoreOptions {
                secret: (incarnation.0 >> 64) as u64,
                ..config.store
            },
            disk_reserve_bytes: config.disk_reserve_bytes,
            hints: config.hints,
            disk: opened.disk.clone(),
            turns: turns.clone(),
            done: store_done.clone(),
            thread: StoreThread::default(),
            reader: Arc::default(),
            attach,
            stopped: stopped.clone(),
            requests: requests.clone(),
        };
        let (store, reader) = (opener.thread.clone(), opener.reader.clone());
        let salvage = match opened.partition_count {
            Some(count) => opener.open_existing(count, cluster, fatal_tx.clone())?,
            None => opener
                .open_when_born(view.clone(), fatal_tx.clone())
                .map(|()| None)?,
        };
        let core = Node::new(
            config.core,
            config.layers,
            view.borrow().clone(),
            opened.mark,
        );
        let caches = cache_thread::Caches {
            memory: memory.clone(),
            pages: core.page_cache().clone(),
            store: reader.clone(),
            record_base_bytes,
        };
        let caches =
            (caches.spawn()).map_err(|error| NodeError::new("cannot start a thread", error))?;
        let data_parts = DataLoopParts {
            core,
            memory: memory.clone(),
            front,
            store: attached,
            store_done,
            clients,
            clients_max: config.clients_max,
            io_threads: config.io_threads,
            may_open: config.may_open,
            calls,
            pipelines,
            peers,
            view: view.clone(),
            hello: hello.clone(),
            access: access.with_own_queue(),
            tls: config.tls.clone(),
            protection: config.protection,
            health: health.clone(),
            reports: reports_tx,
            requests,
            leaving,
            conflicts,
            shutdown: shutdown.clone(),
            inquiries: inquiries_tx,
            rdb_calls: rdb_calls_tx,
            activity,
            stop: stopped.clone(),
        };
        let (foreign_calls_tx, foreign_calls) = watch::channel(None);
        let control_parts = control_loop::ControlLoopParts {
            outsiders: transport::Outsiders {
                foreign_calls: foreign_calls_tx,
                introductions: introductions.clone(),
            },
            control,
            listener: peer,
            datagrams: gossip,
            admin,
            peers: peers_tx,
            reports,
            view: view_tx,
            fatal: fatal_tx,
            hello,
            tls: config.tls,
            timer_grid_ns,
            stop: stopped,
        };
        let data = spawn_thread("mds-data", move || {
            data_loop::run_thread(&turns, data_parts)
        })
        .map_err(|error| NodeError::new("cannot start a thread", error))?;
        let control = spawn_loop("mds-control", move || control_loop::run(control_parts))?;
        let handle = NodeHandle {
            calls: calls_tx,
            pipelines: pipelines_tx,
            leave: leave_tx,
            conflicts: conflicts_tx,
            shutdown,
            admin: admin_tx,
            view,
            foreign_calls,
            introductions,
            fatal,
            health,
            reader,
            memory,
            access,
            inquiries: Arc::new(Mutex::new(Some(inquiries))),
            rdb_calls: Arc::new(Mutex::new(Some(rdb_calls))),
            activity: activity_tx,
            usage,
        };
        Ok(Runtime {
            handle,
            stop,
            data,
            control,
            store,
            salvage,
            disk: opened.disk,
            _caches: caches,
            _lock: opened.lock,
        })
    }

    /// A handle for other threads.
    pub fn handle(&self) -> NodeHandle {
        self.handle.clone()
    }

    /// Whether a thread has ended by itself: the node is of no use any more.
    pub fn has_failed(&self) -> bool {
        let has_store_ended = self
            .store
            .lock()
            .as_ref()
            .is_some_and(JoinHandle::is_finished);
        self.data.is_finished() || self.control.is_finished() || has_store_ended
    }

    /// Stops gracefully: no new connections, what is in flight is waited for within a bound, the
    /// log is synced and the store closed. Blocks until all threads have ended.
    ///
    /// # Errors
    /// The first thread's that did not end well.
    pub fn stop(self) -> Result<(), NodeError> {
        self.stop.send_replace(true);
        let panicked = |name: &str| NodeError(format!("the {name} thread panicked"));
        let data = self.data.join().map_err(|_| panicked("data"))?;
        if let Some(salvage) = self.salvage {
            salvage.join().map_err(|_| panicked("salvage"))?;
        }
        let store = match self.store.lock().take() {
            Some(thread) => thread.join().map_err(|_| panicked("store"))?,
            None => Ok(()),
        };
        let control = self.control.join().map_err(|_| panicked("control"))?;
        data.map_err(|error| NodeError::new("the data thread failed", error))?;
        store.map_err(|error| NodeError::new("the store did not close cleanly", error))?;
        control.map_err(|error| NodeError::new("the control thread failed", error))?;
        datadir::note_closed(&*self.disk)
            .map_err(|error| NodeError::new("the data directory did not close cleanly", error))
    }
}

fn bind_tcp(name: &str, addr: &str) -> Result<TcpListener, NodeError> {
    TcpListener::bind(addr).map_err(|error| {
        let what =
            format!("cannot listen on {addr} ({name}_listen): is another process using the port?");
        NodeError::new(what, error)
    })
}

/// Starts a thread with a name.
fn spawn_thread<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<JoinHandle<T>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run)
}

/// Runs a loop on a thread of its own, with a current-thread runtime of its own.
fn spawn_loop<F, R>(name: &str, make: F) -> Result<JoinHandle<std::io::Result<()>>, NodeError>
where
    F: FnOnce() -> R + Send + 'static,
    R: Future<Output = std::io::Result<()>>,
{
    let spawned = spawn_thread(name, move || {
        // The tasks of a `LocalSet` would wake each other through an eventfd.
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())?;
        let ended = runtime.block_on(make());
        // A name that is being looked up may take longer than a node has for its end.
        runtime.shutdown_background();
        ended
    });
    spawned.map_err(|error| NodeError::new("cannot start a thread", error))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_lookup_that_hangs_keeps_no_loop_from_its_end() {
        let (release, released) = mpsc::channel::<()>();
        let hanging = spawn_loop("hanging", move || async move {
            // As a name is looked up. Ends when the test does.
            tokio::task::spawn_blocking(move || released.recv());
            Ok(())
        });
        let (done, ended) = mpsc::channel();
        std::thread::spawn(move || done.send(hanging.unwrap().join().unwrap().is_ok()));
        // Far more than it takes; without an end it would be for ever.
        assert!(ended.recv_timeout(Duration::from_secs(20)).unwrap());
        drop(release);
    }
}

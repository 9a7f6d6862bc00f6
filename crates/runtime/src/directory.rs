//! Opening the data directory, and the store in it: at the start, or when the cluster that it will
//! be of is born.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use mds_cluster::ClusterView;
use mds_disk::datadir::{DataDir, DataDirError, DirLock, Place};
use mds_disk::{Disk, RealDisk, datadir, directories};
use mds_node::store_io::{StoreIo, row_seed};
use mds_storage::engine::{EngineKind, EngineOptions, EnginesOnDisk};
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::space::Reserve;
use mds_storage::store::salvage::{Engines, Salvage};
use mds_storage::store::{Store, StoreOptions, StoreReader, salvage};
use mds_types::{ClusterId, IncarnationId, NodeId};
use tokio::runtime::Builder;
use tokio::sync::{oneshot, watch};

use super::data_loop::{AttachedStore, Opening};
use super::{NodeConfig, NodeError, StoreThread, spawn_thread, store_thread};
use crate::store_turns::{BatchSender, StoreTurns};
use crate::throttle::RequestThreads;

pub(super) struct Opened {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: DataDir,
    pub(super) boot: u64,
    pub(super) mark: mds_types::Hlc,
    /// Known once the directory has belonged to a born cluster.
    pub(super) partition_count: Option<u16>,
    pub(super) lock: DirLock,
    /// Where the directory is in use from now on: to be noted once the addresses are bound.
    pub(super) place: Place,
}

pub(super) fn open_directory(config: &NodeConfig) -> Result<Opened, NodeError> {
    let root = config.data_dir.as_path();
    let at = |what: &str| format!("{what} {}", root.display());
    directories::create(root, directories::USUAL)
        .map_err(|error| NodeError::new(at("cannot create the data directory"), error))?;
    let lock = DirLock::acquire(root).map_err(|error| NodeError(error.to_string()))?;
    let aside = datadir::set_aside_removed(root)
        .map_err(|error| NodeError::new(at("cannot archive the removed node's files in"), error))?;
    if let Some(aside) = aside {
        tracing::info!(
            kept_in = %aside.display(),
            "the node that used this data directory was removed from its cluster: starting as a \
             new node"
        );
    }
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.to_owned()));
    let refuse = |error: DataDirError| NodeError::new(at("cannot use the data directory"), error);
    let fresh =
        fresh_incarnation().map_err(|error| NodeError::new("cannot get random numbers", error))?;
    let directory = DataDir::open_or_create(disk.clone(), &config.engine, fresh).map_err(refuse)?;
    if let Err(error) = datadir::close_to_others(root) {
        tracing::warn!(%error, "cannot keep other users of this machine out of the data directory");
    }
    let place = Place {
        address: config.control.info.peer_addr.clone(),
        listens: config.peer_listen.clone(),
        file: lock.system_file(),
        roams: config.roams,
        moved_from: config.moved_from.clone(),
    };
    directory.check_place(&place).map_err(refuse)?;
    let boot = directory.next_boot().map_err(refuse)?;
    let mark = directory.hlc_mark().map_err(refuse)?;
    let partition_count = datadir::read_partition_count(&*disk).map_err(refuse)?;
    Ok(Opened {
        disk,
        directory,
        boot,
        mark,
        partition_count,
        lock,
        place,
    })
}

/// Opens the store and starts its threads: at the start of a node that is part of a cluster, or at
/// the moment its cluster is born, because only then the number of partitions is known.
pub(super) struct StoreOpener {
    pub(super) root: PathBuf,
    pub(super) engine: String,
    pub(super) engine_options: EngineOptions,
    pub(super) options: StoreOptions,
    pub(super) disk_reserve_bytes: u64,
    pub(super) hints: HintLimits,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) turns: Arc<StoreTurns<store_thread::OpenedStore>>,
    pub(super) done: Arc<store_thread::DoneQueue>,
    pub(super) thread: StoreThread,
    pub(super) reader: Arc<OnceLock<StoreReader>>,
    pub(super) attach: oneshot::Sender<Opening>,
    pub(super) stopped: watch::Receiver<bool>,
    pub(super) requests: Arc<RequestThreads>,
}

impl StoreOpener {
    pub(super) fn open(self, partition_count: u16, cluster: ClusterId) -> Result<(), NodeError> {
        let at = |what: &str| format!("{what} {}", self.root.display());
        // A disk that does not report its size gets no reserve.
        let reserve = self.disk.capacity().map_or(Reserve::default(), |disk| {
            Reserve::new(self.disk_reserve_bytes, disk.total_bytes)
        });
        let kind = self
            .engine
            .parse::<EngineKind>()
            .map_err(|error| NodeError(error.to_string()))?;
        let options = EngineOptions {
            reserve,
            ..self.engine_options
        };
        let engines = EnginesOnDisk {
            root: self.root.clone(),
            kind,
            options,
        };
        let salvage = Salvage {
            disk: self.disk.clone(),
            engines: &engines,
            options: StoreOptions {
                partition_count,
                row_seed: row_seed(cluster),
                segment_bytes_max: reserve.segment_bytes(self.options.segment_bytes_max),
                ..self.options
            },
            reserve,
            is_cancelled: &|| *self.stopped.borrow(),
        };
        let salvaged = salvage
            .finish()
            .map_err(|error| NodeError::new(at("cannot salvage the store in"), error))?;
        let opened = match engines.open() {
            Ok(engine) => Store::open(self.disk.clone(), engine, salvage.options)
                .map_err(|error| ("cannot open the store in", error)),
            Err(error) => Err(("cannot open the engine in", error.into())),
        };
        let store = match opened {
            Ok(store) => store,
            Err((what, error)) if error.is_damage() => {
                let store = Err(format!("{}: {error}", at(what)));
                // A data thread that has ended already needs no store.
                let _ = self.attach.send(Opening { salvaged, store });
                return Ok(());
            }
            Err((what, error)) => return Err(NodeError::new(at(what), error)),
        };
        let hints = HintStore::open(self.disk.clone(), self.hints)
            .map_err(|error| NodeError::new(at("cannot open the hints in"), error))?;
        let (marks, mark_thread) = crate::mark_thread::spawn(self.disk.clone(), self.done.clone())
            .map_err(|error| NodeError::new("cannot start a thread", error))?;
        let mut io = StoreIo::new(self.disk, store, hints, &mds_node::store_io::RedisValues);
        io.set_reserve(reserve);
        let (reader, flusher) = (io.store().reader(), io.store().flusher());
        let (ledger, hints_pending) = (io.ledger(), io.hints_pending());
        let batches = BatchSender(self.turns.clone());
        let thread = store_thread::spawn(
            io,
            flusher,
            self.turns,
            self.done,
            self.requests,
            mark_thread,
        )
        .map_err(|error| NodeError::new("cannot start a thread", error))?;
        *self.thread.lock() = Some(thread);
        // Set once: an opener opens once.
        let _ = self.reader.set(reader.clone());
        let store = Ok(AttachedStore {
            reader,
            batches,
            marks,
            ledger,
            hints_pending,
        });
        // A data thread that has ended already needs no store.
        let _ = self.attach.send(Opening { salvaged, store });
        Ok(())
    }

    /// Opens the store of a cluster that exists. A salvage may take minutes, so it gets a thread
    /// and the node answers Raft and HTTP meanwhile.
    pub(super) fn open_existing(
        self,
        partition_count: u16,
        cluster: ClusterId,
        fatal: watch::Sender<Option<String>>,
    ) -> Result<Option<JoinHandle<()>>, NodeError> {
        if !salvage::is_pending(&*self.disk).map_err(|error| NodeError(error.to_string()))? {
            return self.open(partition_count, cluster).map(|()| None);
        }
        let open = move || {
            if let Err(error) = self.open(partition_count, cluster) {
                fatal.send_replace(Some(error.to_string()));
            }
        };
        let spawned = spawn_thread("mds-salvage", open).map(Some);
        spawned.map_err(|error| NodeError::new("cannot start a thread", error))
    }

    pub(super) fn open_when_born(
        self,
        mut view: watch::Receiver<Arc<ClusterView>>,
        fatal: watch::Sender<Option<String>>,
    ) -> Result<(), NodeError> {
        let open = move || {
            let Ok(runtime) = Builder::new_current_thread().build() else {
                return;
            };
            let born = runtime.block_on(view.wait_for(|view| view.config.is_some()));
            let born = born.ok().and_then(|view| {
                let config = view.config.as_ref()?;
                Some((config.partition_count, view.cluster))
            });
            // None: the node was stopped before it became part of a cluster.
            let Some((partition_count, cluster)) = born else {
                return;
            };
            let opened = datadir::write_partition_count(&*self.disk, partition_count)
                .map_err(|error| NodeError(error.to_string()))
                .and_then(|()| self.open(partition_count, cluster));
            if let Err(error) = opened {
                fatal.send_replace(Some(error.to_string()));
            }
        };
        let spawned = spawn_thread("mds-open", open).map(drop);
        spawned.map_err(|error| NodeError::new("cannot start a thread", error))
    }
}

/// Bytes that nobody can guess.
///
/// # Errors
/// If the system has none to give.
pub fn random_bytes<const LENGTH: usize>() -> std::io::Result<[u8; LENGTH]> {
    use std::io::Read as _;
    let mut bytes = [0u8; LENGTH];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// A random identity for a directory that has none.
pub(super) fn fresh_incarnation() -> std::io::Result<IncarnationId> {
    let id = IncarnationId(u128::from_le_bytes(random_bytes()?));
    // Zero stands for "nobody"; one chance in 2^64 is still not taken.
    Ok(if id.node_id() == NodeId(0) {
        IncarnationId(id.0 | 1)
    } else {
        id
    })
}

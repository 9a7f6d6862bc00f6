//! The data directory: what lies where in it, and whose it is.
//!
//! A node *is* its data directory: the random incarnation that a fresh directory draws names the
//! node for ever, so a node whose disk was wiped comes back as somebody else and inherits no
//! promise. The identity is therefore the first thing that is written into a directory and, once
//! written, only ever gains the cluster that the node joins.
//!
//! **Invariants**
//!
//! 1. Nothing else is written before the identity is durable. So a directory with data but without
//!    an identity is damaged, never taken for a fresh one: it would come back empty under a new
//!    name while its files are still there.
//! 2. A directory belongs to one cluster, for ever, once it has joined one; only what never came to
//!    be is forgotten. With that cluster it may go over into one that is formed anew from what is
//!    left of it ([`DataDir::follow_cluster`]).
//! 3. A directory is opened with the engine and the format that it was created with, by one process
//!    at a time.
//! 4. Boot numbers of a directory never repeat; the clock's mark never goes back.
//! 5. A copy of a directory in use does not start beside its original (`place`).

mod foreign;
mod place;
mod removed;
mod starts;

use std::fs::{File, Permissions, TryLockError};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bytes::{Buf, BufMut, Bytes};
use mds_types::format::NEWER;
use mds_types::{ClusterId, Hlc, IncarnationId, NodeId};

use self::foreign::is_system_file;
pub use self::place::{PLACE, Place, SystemFile, note_closed};
use self::removed::ASIDE_PREFIX;
pub use self::removed::{is_inhabited, note_removal, set_aside_removed};
pub use self::starts::{STARTS_KEPT, keep_start, note_start};
use crate::cell::{CellError, DurableCell, TEMPORARY_SUFFIX};
use crate::{Disk, directories};

/// The identity: format, engine, incarnation, cluster. A cell.
pub const IDENTITY: &str = "IDENTITY";
/// An empty file that a running process holds locked.
pub const LOCK: &str = "LOCK";
/// How often the node was started. A cell.
pub const BOOT: &str = "boot";
/// The numbers drawn at its latest starts. A cell.
pub const STARTS: &str = "starts";
/// A mark above every stamp that the node has given out. A cell.
pub const HLC: &str = "hlc";
/// The number of partitions that the store was laid out for. A cell.
pub const PARTITIONS: &str = "partitions";
/// The ledger: what the replica has promised about epochs.
pub const EPOCHS: &str = "epochs";
/// Segments of the data log.
pub const LOG_DIR: &str = "log";
/// Run files of the epoch index.
pub const RUNS_DIR: &str = "runs";
/// The engine's own files. Not ours to touch.
pub const ENGINE_DIR: &str = "engine";
/// Raft's log and vote.
pub const RAFT_DIR: &str = "raft";
/// A second synced length of Raft's log. It shows that [`RAFT_DIR`] has gone back in time.
pub const RAFT_WITNESS: &str = "raft.synced";

/// The store's manifest. It has a temporary name so that older releases, which would leave it
/// outdated, delete it at startup.
pub const MANIFEST: &str = "log/manifest.tmp";
/// The partitions in which the engine has met damage. A cell, with a temporary name for the same
/// reason as [`MANIFEST`].
pub const DAMAGE_RECORD: &str = "log/damaged.tmp";
/// The databases that hold copied records of batches which the store has not merged. A cell, with a
/// temporary name for the same reason.
pub const UNCHECKED_COPIES: &str = "log/unchecked.tmp";
/// Hints for absent nodes, a directory for each.
pub const HINTS_DIR: &str = "hints";

/// Where Linux tells the number that it draws when it is booted.
const SYSTEM_BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The directories that every data directory has.
const DIRECTORIES: [&str; 5] = [LOG_DIR, RUNS_DIR, ENGINE_DIR, RAFT_DIR, HINTS_DIR];

/// The format of the directory as a whole. Raised by a change that an older version cannot live
/// with.
pub const DATA_FORMAT: u32 = 1;

/// What a node is told that cannot go on with its directory. Whether others hold what lies there,
/// nobody can tell it.
pub const KEEP: &str = "Keep this directory: it may hold the only copy of some data. To continue \
     without it, start the node with another, empty directory: the node then joins as a new member";

/// Bytes of an engine's name, at most.
const ENGINE_NAME_BYTES_MAX: usize = 32;

/// Who a data directory is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The format that it was created with.
    pub format: u32,
    /// The engine that it was created with.
    pub engine: String,
    /// Drawn at random when it was created.
    pub incarnation: IncarnationId,
    /// The cluster that it belongs to, or [`ClusterId::NONE`] as long as it has not joined one.
    pub cluster: ClusterId,
}

impl Identity {
    /// The node that lives here.
    pub fn node_id(&self) -> NodeId {
        self.incarnation.node_id()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u32_le(self.format);
        bytes.put_u128_le(self.incarnation.0);
        bytes.put_u128_le(self.cluster.0);
        bytes.put_slice(self.engine.as_bytes());
        bytes
    }

    fn decode(mut bytes: Bytes) -> Result<Identity, DataDirError> {
        let damaged = |why: &str| DataDirError::Damaged(format!("{IDENTITY} {why}"));
        if bytes.len() < 4 {
            return Err(damaged("is too short"));
        }
        let format = bytes.get_u32_le();
        if format != DATA_FORMAT {
            return Err(DataDirError::WrongFormat {
                found: format,
                known: DATA_FORMAT,
            });
        }
        if bytes.len() < 32 {
            return Err(damaged("is too short"));
        }
        let incarnation = IncarnationId(bytes.get_u128_le());
        let cluster = ClusterId(bytes.get_u128_le());
        let engine = String::from_utf8(bytes.to_vec())
            .ok()
            .filter(|name| is_engine_name(name))
            .ok_or_else(|| damaged("contains no engine name"))?;
        if incarnation.node_id() == NodeId(0) {
            return Err(damaged("contains no node id"));
        }
        Ok(Identity {
            format,
            engine,
            incarnation,
            cluster,
        })
    }
}

fn is_engine_name(name: &str) -> bool {
    (1..=ENGINE_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A small state file cannot be read or written.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// The disk failed.
    #[error("data directory: {0}")]
    Io(#[from] io::Error),
    /// What is there cannot be what a node left.
    #[error("the data directory is damaged: {0}; restore the whole directory. {KEEP}")]
    Damaged(String),
    /// Created with another engine.
    #[error(
        "the data directory was created with the engine `{found}`, not `{wanted}`: start with \
         `{found}`, or choose another, empty directory; if this version does not know `{found}`, \
         the directory was {NEWER}"
    )]
    WrongEngine {
        /// The engine that it was created with.
        found: String,
        /// The engine that was asked for.
        wanted: String,
    },
    /// Created by another version.
    #[error(
        "the data directory has format {found}, and this version supports format {known}: it was \
         {NEWER}"
    )]
    WrongFormat {
        /// The directory's format.
        found: u32,
        /// This version's.
        known: u32,
    },
    /// It belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {found}, not {wanted}, and a node cannot move to \
         another cluster. {KEEP}"
    )]
    OtherCluster {
        /// The cluster that it belongs to.
        found: ClusterId,
        /// The cluster that was asked for.
        wanted: ClusterId,
    },
    /// It may be a copy of one that another node runs on.
    #[error(
        "the data directory was last used by a node at {last} and was not closed there, so it may \
         be a copy of a directory that is still in use. Starting it at {here} would expel the \
         original from the cluster, so nothing has been done. If the original is in use, or will \
         be, start this node with another, empty directory. If the node has moved here, or the \
         original is permanently gone, start once with moved_from = \"{last}\""
    )]
    MayBeCopy {
        /// Where it was in use.
        last: String,
        /// Where it was to be used.
        here: String,
    },
    /// A process has it open.
    #[error("another process is using {}", .0.display())]
    InUse(PathBuf),
    /// It cannot be written.
    #[error(
        "{} cannot be written ({source}): make it writable for this user, or choose another data \
         directory", path.display()
    )]
    NotWritable {
        /// The directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The caller gave something that cannot be stored.
    #[error("{0}")]
    Invalid(&'static str),
}

/// An opened data directory.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    identity: Identity,
}

impl DataDir {
    /// Opens the directory that is the disk's root, or makes a fresh one of an empty one.
    ///
    /// `fresh_incarnation` is drawn at random by the caller and used for a fresh directory only. On
    /// a real file system hold a [`DirLock`] before.
    ///
    /// # Errors
    /// If the directory was created with another engine or format, is damaged, or the disk fails.
    pub fn open_or_create(
        disk: Arc<dyn Disk>,
        engine_name: &str,
        fresh_incarnation: IncarnationId,
    ) -> Result<DataDir, DataDirError> {
        let identity = match DurableCell::new(IDENTITY).read(&*disk)? {
            Some(bytes) => Identity::decode(Bytes::from(bytes))?,
            None => create(&*disk, engine_name, fresh_incarnation)?,
        };
        if identity.engine != engine_name {
            return Err(DataDirError::WrongEngine {
                found: identity.engine,
                wanted: engine_name.to_owned(),
            });
        }
        for directory in DIRECTORIES {
            disk.create_dir(directory)?;
        }
        disk.sync_dir("")?;
        Ok(DataDir { disk, identity })
    }

    /// Who this directory is.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Joins the directory to a cluster, durably and for ever. Again with the same cluster:
    /// nothing.
    ///
    /// # Errors
    /// If it belongs to another cluster, and if the disk fails: whether it has joined then shows
    /// when it is opened again.
    pub fn adopt_cluster(&mut self, cluster: ClusterId) -> Result<(), DataDirError> {
        if cluster.is_none() {
            return Err(DataDirError::Invalid("cluster id 0 is not valid"));
        }
        if self.identity.cluster == cluster {
            return Ok(());
        }
        if !self.identity.cluster.is_none() {
            return Err(DataDirError::OtherCluster {
                found: self.identity.cluster,
                wanted: cluster,
            });
        }
        self.set_cluster(cluster)
    }

    fn set_cluster(&mut self, cluster: ClusterId) -> Result<(), DataDirError> {
        let mut changed = self.identity.clone();
        changed.cluster = cluster;
        DurableCell::new(IDENTITY).write(&*self.disk, &changed.encode())?;
        self.identity = changed;
        Ok(())
    }

    /// The cluster that the directory was to belong to will never be born: it belongs to none
    /// again, durably. To be called only where nothing was ever stored for that cluster.
    ///
    /// # Errors
    /// If the disk fails: what the directory belongs to then shows when it is opened again.
    pub fn forsake_unborn(&mut self) -> Result<(), DataDirError> {
        self.set_cluster(ClusterId::NONE)
    }

    /// Takes the directory over into the cluster that its own was formed anew as, durably and for
    /// ever. Again with the same cluster: nothing.
    ///
    /// # Errors
    /// If it belongs to none, or `successor` is no successor of its cluster; and if the disk fails.
    pub fn follow_cluster(&mut self, successor: ClusterId) -> Result<(), DataDirError> {
        let found = self.identity.cluster;
        if found == successor && !found.is_none() {
            return Ok(());
        }
        if found.is_none() || successor.is_none() || found.lineage() != successor.lineage() {
            return Err(DataDirError::OtherCluster {
                found,
                wanted: successor,
            });
        }
        self.set_cluster(successor)
    }

    /// The number of this start of the node: 1, 2, ... It is durable before it is returned, so no
    /// two starts have the same one.
    ///
    /// # Errors
    /// If the counter is damaged or the disk fails.
    pub fn next_boot(&self) -> Result<u64, DataDirError> {
        let boot = read_number(&*self.disk, BOOT)?
            .unwrap_or(0)
            .checked_add(1)
            .ok_or_else(|| DataDirError::Damaged(format!("the {BOOT} counter overflows")))?;
        DurableCell::new(BOOT).write(&*self.disk, &boot.to_le_bytes())?;
        Ok(boot)
    }

    /// The clock's durable mark, at which a restarted clock begins. A new directory gets one before
    /// its store is opened, so that a later start can tell if it is lost.
    ///
    /// # Errors
    /// If the mark is lost or damaged, or the disk fails.
    pub fn hlc_mark(&self) -> Result<Hlc, DataDirError> {
        if let Some(mark) = read_hlc_mark(&*self.disk)? {
            return Ok(mark);
        }
        // Releases without a manifest wrote the first mark only when they needed it.
        if self.disk.open(MANIFEST).is_ok() {
            return Err(DataDirError::Damaged(format!("{HLC} is missing")));
        }
        write_hlc_mark(&*self.disk, Hlc::default())?;
        Ok(Hlc::default())
    }

    /// Counts on from `boot`, durably, if the directory has not counted so far: the next start has
    /// a greater number.
    ///
    /// # Errors
    /// If the counter is damaged or the disk fails.
    pub fn raise_boot(&self, boot: u64) -> Result<(), DataDirError> {
        if read_number(&*self.disk, BOOT)?.unwrap_or(0) < boot {
            DurableCell::new(BOOT).write(&*self.disk, &boot.to_le_bytes())?;
        }
        Ok(())
    }
}

/// The clock's durable mark, if one was ever written: the restarted clock begins there.
///
/// # Errors
/// If the mark is damaged or cannot be read.
pub fn read_hlc_mark(disk: &dyn Disk) -> Result<Option<Hlc>, DataDirError> {
    Ok(read_number(disk, HLC)?.map(Hlc))
}

/// Makes the clock's mark durable. Marks only grow: the caller is the one clock.
///
/// # Errors
/// If the disk fails; the mark is then the old or the new one, and no stamp above the old one may
/// be given out.
pub fn write_hlc_mark(disk: &dyn Disk, mark: Hlc) -> Result<(), DataDirError> {
    Ok(DurableCell::new(HLC).write(disk, &mark.0.to_le_bytes())?)
}

/// The number of partitions that this directory's store is laid out for; none before the directory
/// first belonged to a born cluster.
///
/// # Errors
/// If it is damaged, out of range or cannot be read.
pub fn read_partition_count(disk: &dyn Disk) -> Result<Option<u16>, DataDirError> {
    let Some(count) = read_number(disk, PARTITIONS)? else {
        return Ok(None);
    };
    let in_range = u16::try_from(count).ok().filter(|count| *count > 0);
    let damaged = || DataDirError::Damaged(format!("{PARTITIONS} is {count}"));
    in_range.ok_or_else(damaged).map(Some)
}

/// Makes the number of partitions durable, before the store is opened for the first time.
///
/// # Errors
/// If the disk fails.
pub fn write_partition_count(disk: &dyn Disk, count: u16) -> Result<(), DataDirError> {
    Ok(DurableCell::new(PARTITIONS).write(disk, &u64::from(count).to_le_bytes())?)
}

fn read_number(disk: &dyn Disk, name: &str) -> Result<Option<u64>, DataDirError> {
    let Some(bytes) = DurableCell::new(name).read(disk)? else {
        return Ok(None);
    };
    let bytes = <[u8; 8]>::try_from(bytes)
        .map_err(|_| DataDirError::Damaged(format!("{name} does not contain a number")))?;
    Ok(Some(u64::from_le_bytes(bytes)))
}

/// Writes the identity into a directory that is empty but for what may lie in a fresh one.
fn create(
    disk: &dyn Disk,
    engine_name: &str,
    incarnation: IncarnationId,
) -> Result<Identity, DataDirError> {
    if !is_engine_name(engine_name) {
        return Err(DataDirError::Invalid(
            "an engine name must be 1 to 32 printable ASCII characters",
        ));
    }
    if incarnation.node_id() == NodeId(0) {
        return Err(DataDirError::Invalid("node id 0 is not valid"));
    }
    // Left by a creation that was cut short.
    let unfinished = format!("{IDENTITY}{TEMPORARY_SUFFIX}");
    let harmless = [LOCK, &unfinished];
    let mut found = disk.list("")?;
    found.retain(|name| !harmless.contains(&&**name) && !name.starts_with(ASIDE_PREFIX));
    found.retain(|name| !is_system_file(name));
    if !found.is_empty() {
        return Err(DataDirError::Damaged(format!(
            "it has no {IDENTITY} file but contains {}",
            found.join(", ")
        )));
    }
    let identity = Identity {
        format: DATA_FORMAT,
        engine: engine_name.to_owned(),
        incarnation,
        cluster: ClusterId::NONE,
    };
    DurableCell::new(IDENTITY).write(disk, &identity.encode())?;
    Ok(identity)
}

/// Keeps other processes out of a data directory for as long as it lives.
#[derive(Debug)]
pub struct DirLock {
    file: File,
}

impl DirLock {
    /// Locks the directory `path`, creating it where it is absent.
    ///
    /// # Errors
    /// If another process has locked it, or it cannot be written.
    pub fn acquire(path: &Path) -> Result<DirLock, DataDirError> {
        let not_writable = |source| DataDirError::NotWritable {
            path: path.to_owned(),
            source,
        };
        directories::create(path, directories::USUAL).map_err(not_writable)?;
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(LOCK))
            .map_err(not_writable)?;
        match file.try_lock() {
            Ok(()) => Ok(DirLock { file }),
            Err(TryLockError::WouldBlock) => Err(DataDirError::InUse(path.to_owned())),
            Err(TryLockError::Error(source)) => Err(not_writable(source)),
        }
    }

    /// The directory as this system tells it from others; none where the system does not say when
    /// it was booted.
    pub fn system_file(&self) -> Option<SystemFile> {
        let booted = fs::read_to_string(SYSTEM_BOOT_ID).ok()?;
        let file = self.file.metadata().ok()?;
        Some(SystemFile {
            system: u128::from_str_radix(&booted.trim().replace('-', ""), 16).ok()?,
            device: file.dev(),
            inode: file.ino(),
        })
    }
}

/// Keeps users other than the owner and the group out of the directories that hold data. The data
/// directory itself may have been made for them to enter, for a socket or an RDB file.
///
/// # Errors
/// If this process does not own one of them, or the file system has no modes.
pub fn close_to_others(root: &Path) -> io::Result<()> {
    const OTHERS: u32 = 0o007;
    for directory in DIRECTORIES.map(|name| root.join(name)) {
        let mode = fs::metadata(&directory)?.permissions().mode();
        if mode & OTHERS != 0 {
            fs::set_permissions(&directory, Permissions::from_mode(mode & !OTHERS))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

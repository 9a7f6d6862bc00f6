//! Raft's log, vote and commit mark on disk.
//!
//! One file holds everything, in the order in which it happened: entries, cuts, votes, commit
//! marks, each a checksummed frame. The order of the file is the order of the promises: a vote that
//! is durable proves that all entries before it are. The file `raft/log-N` is followed by
//! `raft/log-N+1` when entries are purged: the new one is written whole, synced and renamed into
//! place before the old one goes. The log is short (a snapshot is taken every few hundred entries)
//! and is held in memory too.
//!
//! **Invariants**
//!
//! 1. A vote is durable when [`RaftLogStorage::save_vote`] returns.
//! 2. Appended entries can be read at once; their callback runs only after a sync that covers them
//!    ([`LogStore::sync`], called by the shell).
//! 3. After a failed write or sync the log takes nothing more: what lies on the disk is unknown.
//! 4. A torn end is cut off at start, for nothing in it was promised; damage before it is refused,
//!    by name. Which is which [`mds_disk::frame`] knows, because frames say whether a sync lies
//!    before them. A log that ends before its synced length is refused too. That length is also
//!    kept outside of `raft/`, so an old copy of the whole folder is refused.
//! 5. What a start has read is durable before it is relied upon: the file is written afresh.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex};

use mds_disk::datadir::{KEEP, RAFT_DIR, RAFT_WITNESS};
use mds_disk::frame::{End, FILE_HEADER_BYTES, FileHeader, FileKind, FrameEncoder, scan};
use mds_disk::synced_length::{LogPosition, SyncedLength};
use mds_disk::{Disk, DiskFile};
use mds_types::format::NEWER;
use mds_types::{NodeId, planted};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Entry, LogId, TypeConfig, Vote};
use crate::exec::lock;
use crate::state::Command;

const NAME_PREFIX: &str = "log-";
const TEMPORARY_SUFFIX: &str = ".tmp";

/// The log's [synced length](mds_disk::synced_length).
const SYNCED_LENGTH: &str = "raft/synced";

/// With the next vote the file is rewritten when it has grown beyond this, in bytes: votes without
/// commits, as in a long partition, would otherwise grow it for ever.
const REWRITE_BYTES: u64 = 8 * 1024 * 1024;

/// An append ends with the entry that reaches this size, because it has to arrive within a
/// heartbeat, also on a thin link.
const APPEND_BYTES_MAX: usize = 64 * 1024;

// Frame kinds. The number is the encoding.
const ENTRY: u8 = 1;
const VOTE: u8 = 2;
const COMMITTED: u8 = 3;
const TRUNCATED: u8 = 4;
const PURGED: u8 = 5;

/// Whether a log must exist already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Make an empty one if there is none.
    Create,
    /// Refuse to start without one: it was lost, and with it the votes of this node.
    MustExist,
}

/// Raft's log, shared by its tasks and the control part.
#[derive(Clone)]
pub struct LogStore(Arc<Mutex<Log>>);

struct Log {
    disk: Arc<dyn Disk>,
    /// Seeds the checksums: the directory's own number.
    salt_seed: u64,
    number: u64,
    salt: u64,
    file: Box<dyn DiskFile>,
    /// All that was written is on disk.
    is_synced: bool,
    synced_lengths: [SyncedLength; 2],
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Callbacks of appends that no sync covers yet.
    unsynced: Vec<IOFlushed<TypeConfig>>,
    failed: Option<String>,
}

/// Why a frame whose checksum is right cannot be taken up.
enum Unreplayable {
    /// This version does not know what it says, though the bytes are as they were written.
    Unknown(String),
    /// The entry of this index does not follow the one before it.
    Hole(u64),
}

fn name_of(number: u64) -> String {
    format!("{RAFT_DIR}/{NAME_PREFIX}{number:010}")
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

impl LogStore {
    /// Opens the log of a data directory.
    ///
    /// # Errors
    /// If the disk fails, the log is damaged, or it has to exist and does not.
    pub fn open(disk: Arc<dyn Disk>, salt_seed: u64, mode: OpenMode) -> io::Result<LogStore> {
        let mut numbers = Vec::new();
        for name in disk.list(RAFT_DIR)? {
            let Some(rest) = name.strip_prefix(NAME_PREFIX) else {
                continue;
            };
            if rest.ends_with(TEMPORARY_SUFFIX) {
                disk.remove(&format!("{RAFT_DIR}/{name}"))?;
            } else if let Ok(number) = rest.parse::<u64>() {
                numbers.push(number);
            }
        }
        numbers.sort_unstable();
        let Some(newest) = numbers.pop() else {
            if mode == OpenMode::MustExist {
                return Err(invalid(format!(
                    "the directory {RAFT_DIR}/ has no Raft log, so this node's Raft votes are \
                     lost. {KEEP}"
                )));
            }
            return Log::create(disk, salt_seed).map(LogStore::shared);
        };
        for older in numbers {
            disk.remove(&name_of(older))?;
        }
        Log::read(disk, salt_seed, newest).map(LogStore::shared)
    }

    fn shared(log: Log) -> LogStore {
        LogStore(Arc::new(Mutex::new(log)))
    }

    /// Whether appends wait for a sync.
    pub fn wants_sync(&self) -> bool {
        let log = lock(&self.0);
        !log.unsynced.is_empty() && log.failed.is_none()
    }

    /// Makes all appends durable and tells Raft. To be called inside the executor.
    ///
    /// # Errors
    /// If the disk fails: the node has to stop.
    pub fn sync(&self) -> io::Result<()> {
        // The callbacks run with the lock free.
        let (result, callbacks) = {
            let mut log = lock(&self.0);
            (log.sync(), std::mem::take(&mut log.unsynced))
        };
        complete(callbacks, &result);
        result
    }

    /// The starts of a node that were proposed behind entry `after`, oldest first: start number,
    /// number drawn, and the earlier ones that its directory remembers.
    pub fn starts_after(&self, after: u64, of: NodeId) -> Vec<(u64, u64, Vec<u64>)> {
        let log = lock(&self.0);
        let start = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(Command::Announce {
                member,
                boot,
                nonce,
                earlier,
            }) if member.incarnation.node_id() == of => Some((*boot, *nonce, earlier.clone())),
            _ => None,
        };
        let behind = log.entries.range(after.saturating_add(1)..);
        behind.filter_map(|(_, entry)| start(entry)).collect()
    }

    /// All entries behind `after`, committed or not, and the id of the log's last one.
    pub fn behind(&self, after: u64) -> (Vec<Entry>, Option<LogId>) {
        let log = lock(&self.0);
        let behind = log.entries.range(after.saturating_add(1)..);
        let entries = behind.map(|(_, entry)| entry.clone()).collect();
        (entries, log.last_id())
    }

    /// Durably puts a log in the place of this one that begins behind `last`, with this vote. For a
    /// log that no Raft works with; it is the old one or the new one, never a mixture.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn begin_anew(&self, last: LogId, vote: Vote) -> io::Result<()> {
        let mut log = lock(&self.0);
        log.entries.clear();
        log.purged = Some(last);
        log.vote = Some(vote);
        log.committed = Some(last);
        log.rewrite()
    }

    /// Whether nothing was ever written: no vote, no entry.
    pub fn is_pristine(&self) -> bool {
        let log = lock(&self.0);
        log.vote.is_none() && log.entries.is_empty() && log.purged.is_none()
    }
}

fn complete(callbacks: Vec<IOFlushed<TypeConfig>>, result: &io::Result<()>) {
    for callback in callbacks {
        callback.io_completed(match result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        });
    }
}

impl Log {
    /// A log without entries, on the file with this number and salt.
    fn new(disk: Arc<dyn Disk>, salt_seed: u64, number: u64, salt: u64) -> io::Result<Log> {
        Ok(Log {
            file: disk.open(&name_of(number))?,
            disk,
            salt_seed,
            number,
            salt,
            is_synced: true,
            synced_lengths: [SYNCED_LENGTH, RAFT_WITNESS].map(SyncedLength::new),
            entries: BTreeMap::new(),
            vote: None,
            committed: None,
            purged: None,
            unsynced: Vec::new(),
            failed: None,
        })
    }

    fn create(disk: Arc<dyn Disk>, salt_seed: u64) -> io::Result<Log> {
        let header = FileHeader::new(FileKind::RaftLog, 1, salt_seed);
        install(disk.as_ref(), header.id, &header.encode())?;
        Log::new(disk, salt_seed, header.id, header.salt)
    }

    fn read(disk: Arc<dyn Disk>, salt_seed: u64, number: u64) -> io::Result<Log> {
        let name = name_of(number);
        let bytes = disk.read(&name)?;
        let header = FileHeader::decode(&bytes, FileKind::RaftLog)
            .map_err(|error| invalid(format!("{name}: {error}")))?;
        let mut log = Log::new(disk, salt_seed, number, header.salt)?;
        let (frames, end) = scan(&bytes, FILE_HEADER_BYTES, header.salt);
        match end {
            End::Clean => {}
            End::Torn { at } => {
                tracing::warn!(file = name, at, "truncating the Raft log's torn tail");
            }
            End::Corrupt { at } => return Err(invalid(damage(&name, at, "checksum mismatch"))),
        }
        let intact = end.intact_bytes(&bytes);
        let length = intact as u64;
        let position = LogPosition { number, length };
        SyncedLength::check(&*log.disk, SYNCED_LENGTH, position)
            .map_err(|what| invalid(damage(&name, intact, &what)))?;
        if SyncedLength::read(&*log.disk, RAFT_WITNESS) > Some(position) {
            return Err(invalid(format!(
                "{RAFT_DIR}/ is older than the rest of the data directory, as {RAFT_WITNESS} \
                 shows. It lacks votes, and changes of members, users or limits. Put the current \
                 {RAFT_DIR}/ back. Otherwise keep this directory, and replace the node if its \
                 cluster has others"
            )));
        }
        for frame in frames {
            log.replay(frame.kind, frame.payload)
                .map_err(|error| match error {
                    Unreplayable::Unknown(what) => invalid(format!("{name} holds {what}, {NEWER}")),
                    Unreplayable::Hole(index) => {
                        let what = format!("there is a gap before entry {index}");
                        invalid(damage(&name, frame.offset, &what))
                    }
                })?;
        }
        // What was read back need not be durable: the process may have died before its sync. Nor
        // does a sync of this file make it so: after one that failed, the system may go on showing
        // what it has given up writing. So it is written afresh, and only then relied upon.
        planted!(ReadBackBelieved => log.file.sync()?, else log.rewrite()?);
        Ok(log)
    }

    fn replay(&mut self, kind: u8, payload: &[u8]) -> Result<(), Unreplayable> {
        fn read<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Unreplayable> {
            postcard::from_bytes(payload)
                .map_err(|error| Unreplayable::Unknown(format!("an entry ({error})")))
        }
        match kind {
            ENTRY => {
                let entry: Entry = read(payload)?;
                let next = self.last_id().map(|last| last.index + 1);
                if next.is_some_and(|next| next != entry.log_id.index) {
                    return Err(Unreplayable::Hole(entry.log_id.index));
                }
                self.entries.insert(entry.log_id.index, entry);
            }
            VOTE => self.vote = Some(read(payload)?),
            COMMITTED => self.committed = read(payload)?,
            TRUNCATED => self.cut_after(read(payload)?),
            PURGED => self.forget_upto(read(payload)?),
            unknown => return Err(Unreplayable::Unknown(format!("a frame of kind {unknown}"))),
        }
        Ok(())
    }

    fn cut_after(&mut self, last: Option<LogId>) {
        let keep_below = last.map_or(0, |last| last.index + 1);
        self.entries.split_off(&keep_below);
    }

    fn forget_upto(&mut self, upto: LogId) {
        self.entries = self.entries.split_off(&(upto.index + 1));
        self.purged = Some(upto);
    }

    fn last_id(&self) -> Option<LogId> {
        let last = self.entries.values().next_back();
        last.map(|entry| entry.log_id).or(self.purged)
    }

    fn check_sound(&self) -> io::Result<()> {
        let failed = |reason| io::Error::other(format!("the Raft log failed earlier: {reason}"));
        self.failed.as_ref().map(failed).map_or(Ok(()), Err)
    }

    /// Appends a frame for each value; not durable before [`Log::sync`].
    fn write<T: Serialize>(&mut self, kind: u8, values: &[T]) -> io::Result<()> {
        let mut frames = FrameEncoder::for_append(self.salt, self.is_synced, 0);
        for value in values {
            push(&mut frames, kind, value)?;
        }
        self.check_sound()?;
        self.is_synced = false;
        let result = self.file.append(frames.bytes());
        self.remember_failure(result)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.check_sound()?;
        let result = self.file.sync();
        self.is_synced = result.is_ok();
        self.remember_failure(result)?;
        self.note_synced_length();
        Ok(())
    }

    fn note_synced_length(&mut self) {
        if let Ok(length) = self.file.len() {
            let number = self.number;
            let end = LogPosition { number, length };
            for synced_length in &mut self.synced_lengths {
                synced_length.note(&*self.disk, end);
            }
        }
    }

    fn remember_failure<T>(&mut self, result: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &result {
            self.failed = Some(error.to_string());
        }
        result
    }

    /// Writes the next file with only what still counts. Everything is durable afterwards.
    fn rewrite(&mut self) -> io::Result<()> {
        let number = self.number + 1;
        let header = FileHeader::new(FileKind::RaftLog, number, self.salt_seed);
        let mut frames = FrameEncoder::new(header.salt);
        if let Some(purged) = &self.purged {
            push(&mut frames, PURGED, purged)?;
        }
        if let Some(vote) = &self.vote {
            push(&mut frames, VOTE, vote)?;
        }
        for entry in self.entries.values() {
            push(&mut frames, ENTRY, entry)?;
        }
        push(&mut frames, COMMITTED, &self.committed)?;
        let mut bytes = header.encode().to_vec();
        bytes.extend_from_slice(frames.bytes());
        let installed = install(self.disk.as_ref(), number, &bytes);
        let opened = installed.and_then(|()| self.disk.open(&name_of(number)));
        self.file = self.remember_failure(opened)?;
        let old = std::mem::replace(&mut self.number, number);
        self.salt = header.salt;
        self.is_synced = true;
        self.note_synced_length();
        let removed = self.disk.remove(&name_of(old));
        self.remember_failure(removed)
    }
}

fn damage(name: &str, at: usize, what: &str) -> String {
    format!(
        "{name} is damaged at byte {at}: {what}. This node cannot recover its Raft votes. {KEEP}"
    )
}

fn push<T: Serialize>(frames: &mut FrameEncoder, kind: u8, value: &T) -> io::Result<()> {
    let payload = postcard::to_vec(value).map_err(|error| invalid(error.to_string()))?;
    frames
        .push(kind, &payload)
        .map_err(|error| invalid(error.to_string()))?;
    Ok(())
}

/// Writes a file whole, durably, under its final name.
fn install(disk: &dyn Disk, number: u64, bytes: &[u8]) -> io::Result<()> {
    let name = name_of(number);
    let temporary = format!("{name}{TEMPORARY_SUFFIX}");
    let mut file = disk.create(&temporary)?;
    file.append(bytes)?;
    file.sync()?;
    drop(file);
    disk.rename(&temporary, &name)?;
    disk.sync_dir(RAFT_DIR)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(lock(&self.0)
            .entries
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = Vec::new();
        for (_, entry) in lock(&self.0).entries.range(start..end) {
            entries.push(entry.clone());
            postcard::to_extend(entry, &mut bytes).map_err(io::Error::other)?;
            if bytes.len() >= APPEND_BYTES_MAX {
                break;
            }
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(lock(&self.0).vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = lock(&self.0);
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.last_id(),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (result, callbacks) = {
            let mut log = lock(&self.0);
            log.write(VOTE, &[vote])?;
            log.vote = Some(*vote);
            planted!(VoteNotSynced => return Ok(()));
            // Either way the appends before it are durable afterwards as well.
            let outgrown = log.file.len()? > REWRITE_BYTES;
            let result = if outgrown { log.rewrite() } else { log.sync() };
            (result, std::mem::take(&mut log.unsynced))
        };
        complete(callbacks, &result);
        result
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut log = lock(&self.0);
        // No sync of its own: it only saves work after a restart, and it follows its entries.
        log.write(COMMITTED, &[committed])?;
        log.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(lock(&self.0).committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut log = lock(&self.0);
        let entries: Vec<Entry> = entries.into_iter().collect();
        log.write(ENTRY, &entries)?;
        log.entries
            .extend(entries.into_iter().map(|entry| (entry.index(), entry)));
        planted!(RaftAckBeforeSync => {
            drop(log);
            callback.io_completed(Ok(()));
            return Ok(());
        });
        log.unsynced.push(callback);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let mut log = lock(&self.0);
        log.write(TRUNCATED, &[last_log_id])?;
        log.cut_after(last_log_id);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let (result, callbacks) = {
            let mut log = lock(&self.0);
            log.write(PURGED, &[log_id])?;
            log.forget_upto(log_id);
            (log.rewrite(), std::mem::take(&mut log.unsynced))
        };
        complete(callbacks, &result);
        result
    }
}

//! The ledger's file: a whole ledger, and behind it what has changed since.
//!
//! Writers wait while a change is made durable, so it costs one append and one sync. When the
//! changes have grown to [`CHANGES_BYTES_MAX`], the file is replaced by a whole ledger; so it is at
//! each start, because what is read back at the end of a file need not be on disk.
//!
//! ```text
//! file header | WHOLE frame | (CHANGE frame | the same once more)*
//! ```
//!
//! **Each change is written twice.** Rot in the last frame can look like an append that a crash
//! has cut short, and a promise that is forgotten is worse than a record of which others have
//! copies. Of a change that was made durable one frame is whole, whichever bit has changed. Both
//! are one append, of which a crash may leave any part, so of the last two one is enough; a bad
//! frame before them is damage, by which the file is refused.
//!
//! Before, the file was a [cell](mds_disk::cell). One is read, and replaced.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::cell::{CellError, DurableCell};
use mds_disk::frame::{
    End, FILE_HEADER_BYTES, FileHeader, FileKind, Frame, FrameEncoder, frame_at, scan,
};
use mds_disk::synced_length::{LogPosition, SyncedLength};
use mds_disk::{Disk, Shortage, cell};
use mds_types::format::NEWER;
use parking_lot::{Mutex, RwLock};

use super::{LEDGER_BYTES_MAX, Ledger};
use crate::error::StoreError;
use crate::log::{AppendError, FramedWriter, LEDGER_WITNESS};

/// The file's name, in the data directory.
pub(super) const LEDGER: &str = mds_disk::datadir::EPOCHS;

/// The ledger's [synced length](mds_disk::synced_length).
const SYNCED_LENGTH: &str = "epochs.synced";

/// Bytes of changes behind a whole ledger, at most.
const CHANGES_BYTES_MAX: u64 = 256 * 1024;

const WHOLE: u8 = 1;
const CHANGE: u8 = 2;

/// The ledger in force, and its file.
pub(crate) struct LedgerFile {
    secret: u64,
    current: RwLock<Arc<Ledger>>,
    /// Held by the one that changes the ledger.
    written: Mutex<(Written, [SyncedLength; 2])>,
}

struct Written {
    file: FramedWriter,
    /// Bytes of the file up to the end of the whole ledger.
    whole: u64,
}

/// Why a ledger could not be changed.
pub(crate) enum ChangeError {
    /// There is too little of this; the old ledger is in force and on disk.
    Short(Shortage),
    /// Nobody knows which one is on disk.
    Broken(String),
}

impl LedgerFile {
    /// Reads the ledger, or writes that of a new replica if `is_new` says that there is nothing
    /// else yet. `secret` is the directory's, and salts the file.
    pub(crate) fn open(
        disk: &dyn Disk,
        partition_count: u16,
        secret: u64,
        is_new: bool,
    ) -> Result<LedgerFile, StoreError> {
        let mut synced = [SYNCED_LENGTH, LEDGER_WITNESS].map(SyncedLength::new);
        let (ledger, id) = match read(disk)? {
            Some(found) => found,
            None if is_new => {
                // A salvage leaves that of the old ledger. It moves the witness with the WAL.
                let forgotten = synced[0].forget(disk);
                forgotten.map_err(|error| StoreError::io("create the ledger", error))?;
                (Ledger::new(partition_count), 0)
            }
            None => {
                let what = "the file is missing, so this replica does not know which epochs it has \
                     closed and verified";
                return Err(StoreError::corrupt(LEDGER, 0, what));
            }
        };
        if ledger.partitions.len() != usize::from(partition_count) {
            let what = format!(
                "the file describes {} partitions, not {partition_count}",
                ledger.partitions.len()
            );
            return Err(StoreError::corrupt(LEDGER, 0, what));
        }
        let written = write_whole(disk, id, secret, &ledger)?;
        if !is_new {
            // A crash may have come between the last change and its entries.
            let [_, witness] = &mut synced;
            witness.note(disk, written.file.synced_end());
        }
        Ok(LedgerFile {
            secret,
            current: RwLock::new(Arc::new(ledger)),
            written: Mutex::new((written, synced)),
        })
    }

    /// The ledger in force.
    pub(crate) fn get(&self) -> Arc<Ledger> {
        self.current.read().clone()
    }

    /// Changes the ledger, durably. Nothing is written if nothing changes.
    pub(crate) fn change(
        &self,
        disk: &dyn Disk,
        change: impl FnOnce(&mut Ledger),
    ) -> Result<(), ChangeError> {
        let (written, synced) = &mut *self.written.lock();
        let current = self.get();
        let mut next = Ledger::clone(&current);
        change(&mut next);
        next.derive();
        if next == *current {
            return Ok(());
        }
        let change = next.encode_change(&current);
        let behind_whole = written.file.len() - written.whole + 2 * change.len() as u64;
        if behind_whole > CHANGES_BYTES_MAX {
            let id = written.file.id() + 1;
            *written = write_whole(disk, id, self.secret, &next).map_err(|error| {
                match error.shortage() {
                    // It is met before the rename: the old file stands.
                    Some(shortage) => ChangeError::Short(shortage),
                    None => ChangeError::Broken(error.to_string()),
                }
            })?;
        } else {
            written.append(&change)?;
        }
        for side_file in synced {
            side_file.note(disk, written.file.synced_end());
        }
        *self.current.write() = Arc::new(next);
        Ok(())
    }
}

impl Written {
    fn append(&mut self, change: &[u8]) -> Result<(), ChangeError> {
        let broken = |error: io::Error| ChangeError::Broken(error.to_string());
        if !self.file.is_synced() {
            // Nothing may stand behind what is not known to be on disk.
            return Err(broken(io::Error::other("an earlier change was not synced")));
        }
        let mut encoder = FrameEncoder::new(self.file.salt());
        for _ in 0..2 {
            let pushed = encoder.push(CHANGE, change);
            pushed.map_err(|error| broken(io::Error::other(error)))?;
        }
        match self.file.append(encoder.bytes()) {
            Ok(()) => self.file.sync().map_err(broken),
            Err(AppendError::Short(shortage)) => Err(ChangeError::Short(shortage)),
            Err(AppendError::Broken(error)) => Err(broken(error)),
        }
    }
}

/// Replaces the file by a whole ledger.
fn write_whole(
    disk: &dyn Disk,
    id: u64,
    secret: u64,
    ledger: &Ledger,
) -> Result<Written, StoreError> {
    let header = FileHeader::new(FileKind::Ledger, id, secret);
    let mut encoder = FrameEncoder::new(header.salt);
    let pushed = encoder.push(WHOLE, &ledger.encode());
    pushed.map_err(|error| StoreError::io(format!("write {LEDGER}"), io::Error::other(error)))?;
    let bytes = [&header.encode(), encoder.bytes()].concat();
    let file = FramedWriter::write(disk, ("", LEDGER), &header, &bytes)?;
    let whole = file.len();
    Ok(Written { file, whole })
}

/// The ledger that the file says, and the number for the next file; nothing if there is none.
fn read(disk: &dyn Disk) -> Result<Option<(Ledger, u64)>, StoreError> {
    let bytes = match disk.read(LEDGER) {
        Ok(bytes) => Bytes::from(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StoreError::read(LEDGER, 0, error)),
    };
    // The bytes are as they were written, for their checksum is right.
    let unknown = || StoreError::newer(LEDGER, format!("its content is {NEWER}"));
    if bytes.starts_with(cell::MAGIC) {
        let cell = DurableCell::with_bytes_max(LEDGER, LEDGER_BYTES_MAX);
        let payload = cell.read(disk).map_err(cell_error)?.unwrap_or_default();
        let ledger = Ledger::decode(Bytes::from(payload)).ok_or_else(unknown)?;
        return Ok(Some((ledger, 0)));
    }
    let header = FileHeader::decode(&bytes, FileKind::Ledger);
    let header = header.map_err(|error| StoreError::header(LEDGER, error))?;
    let (mut frames, end) = scan(&bytes, FILE_HEADER_BYTES, header.salt);
    let mut intact = end.intact_bytes(&bytes);
    if let Some(second) = last_of_two(&bytes, intact, header.salt) {
        frames.push(second);
        intact = bytes.len();
    } else if let Some(first) = frames.last().filter(|_| frames.len().is_multiple_of(2)) {
        // The first frame of a change stands for the second.
        intact += first.end() - first.offset;
    }
    if matches!(end, End::Corrupt { .. }) && intact != bytes.len() {
        let at = end.intact_bytes(&bytes);
        return Err(StoreError::corrupt(LEDGER, at, "a change is damaged"));
    }
    let position = LogPosition {
        number: header.id,
        length: intact as u64,
    };
    SyncedLength::check(disk, SYNCED_LENGTH, position)
        .map_err(|what| StoreError::corrupt(LEDGER, intact, what))?;
    if SyncedLength::read(disk, LEDGER_WITNESS).is_some_and(|synced| position < synced) {
        let evidence = format!("it lacks changes that {LEDGER_WITNESS} knows of");
        StoreError::refuse_rollback(LEDGER, evidence)?;
    }
    // The salt follows from the number: changes never pass for those of another file.
    let id = header.id + u64::from(frames.len() > 1 || end != End::Clean);
    let mut frames = frames.iter();
    // A whole ledger is never cut short.
    let whole = frames.next().filter(|frame| frame.kind == WHOLE);
    let whole = whole.ok_or_else(|| StoreError::corrupt(LEDGER, FILE_HEADER_BYTES, "damaged"))?;
    let payload = bytes.slice(whole.payload_range());
    let mut ledger = Ledger::decode(payload).ok_or_else(unknown)?;
    for frame in frames {
        let change = (frame.kind == CHANGE).then(|| bytes.slice(frame.payload_range()));
        let applied = change.and_then(|change| ledger.apply(change));
        applied.ok_or_else(unknown)?;
    }
    Ok(Some((ledger, id)))
}

/// The second frame of the last change, if the bad one at `at` is the first.
fn last_of_two(bytes: &[u8], at: usize, salt: u64) -> Option<Frame<'_>> {
    let half = (bytes.len() - at) / 2;
    let frame = frame_at(bytes, at + half, salt)?;
    (frame.kind == CHANGE && frame.end() == at + 2 * half && frame.end() == bytes.len())
        .then_some(frame)
}

fn cell_error(error: CellError) -> StoreError {
    match error {
        CellError::Io { path, source } => StoreError::read(&path, 0, source),
        error @ CellError::UnknownFormat { .. } => StoreError::newer(LEDGER, error),
        error => StoreError::corrupt(LEDGER, 0, error.to_string()),
    }
}

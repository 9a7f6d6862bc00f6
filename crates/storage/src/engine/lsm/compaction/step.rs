//! What all steps of compaction share: the ways in which they end early, and their pauses.
//!
//! **Invariant**: a step that ends early has committed nothing, and its files are deleted.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::SeqNo;

use super::{Control, FreeBytes};
use crate::engine::lsm::checksums;
use crate::engine::lsm::data_file::TableFile;
use crate::engine::lsm::hashes::hash_file;
use crate::engine::lsm::lookup::View;
use crate::engine::lsm::output::Output;
use crate::engine::lsm::tree::Tree;
use crate::engine::lsm::version::{Run, Version};
use crate::engine::lsm::visibility::Readers;
use crate::engine::{EngineError, FileId, Recode, Trust};

/// A step looks for a reason to pause or to end after reading so many bytes.
const LOOK_EVERY_BYTES: u64 = 64 * 1024;

/// With so many runs in level 0, compaction no longer pauses: flushes would soon wait for it.
const LEVEL_0_RUNS_URGENT: usize = 10;

/// Why a step has ended early.
#[derive(Debug)]
pub(super) enum Interrupted {
    Closing,
    /// It lacked disk space, or open files and the like.
    Shortage(EngineError),
    /// It could not read these of its inputs. The set is empty if the file is not known.
    Damage(BTreeSet<FileId>, EngineError),
    /// This table cannot skip a level, because it may share a key with a run on its way.
    CannotPass(FileId),
    /// A write has failed.
    Failure(EngineError),
}

impl Interrupted {
    /// For an error of a read. Only the caller can tell an unreadable sector from a failed write.
    pub(super) fn reading(error: impl Into<EngineError>) -> Interrupted {
        match error.into() {
            error if error.is_damage() => Interrupted::Damage(BTreeSet::new(), error),
            error => error.into(),
        }
    }
}

impl From<EngineError> for Interrupted {
    fn from(error: EngineError) -> Interrupted {
        match error.shortage() {
            Some(_) => Interrupted::Shortage(error),
            None => Interrupted::Failure(error),
        }
    }
}

/// A step in progress.
pub(super) struct Running<'a> {
    pub(super) tree: &'a Tree,
    pub(super) inputs: &'a BTreeSet<FileId>,
    /// What it reads.
    pub(super) view: Arc<View>,
    /// Above all entries of the view, and below all later ones.
    pub(super) seqno: SeqNo,
    /// A snapshot that is not among these sees no entry that is hidden in the view.
    pub(super) readers: Readers,
    /// Set if it converts its inputs.
    recode: Option<Recode>,
    /// The bytes by which that has shortened values.
    saved_bytes: u64,
    control: &'a Control,
    free_bytes: &'a FreeBytes,
    /// It ends when less than this is free.
    floor_bytes: u64,
    may_pause: bool,
    bytes_since_look: u64,
}

impl<'a> Running<'a> {
    pub(super) fn begin(
        tree: &'a Tree,
        control: &'a Control,
        free_bytes: &'a FreeBytes,
        inputs: &'a BTreeSet<FileId>,
        may_pause: bool,
    ) -> Running<'a> {
        let (view, seqno) = tree.view_with_seqno();
        let readers = tree.snapshots.lock().readers.clone();
        let has_unconverted = !inputs.is_disjoint(&view.version.notes.unconverted);
        control.pace.get().inspect(|pace| pace.begin());
        Running {
            tree,
            inputs,
            view,
            seqno,
            readers,
            recode: control.recode.get().copied().filter(|_| has_unconverted),
            control,
            free_bytes,
            floor_bytes: tree.options.reserve.compaction_floor(free_bytes()),
            may_pause,
            bytes_since_look: 0,
            saved_bytes: 0,
        }
    }

    pub(super) fn is_trusted(&self) -> bool {
        self.tree.health.trust() == Trust::Full
    }

    pub(super) fn is_input(&self, file: &TableFile) -> bool {
        self.inputs.contains(&file.id())
    }

    pub(super) fn take_inputs(&self, version: &mut Version) -> Run {
        let runs = version.runs.iter_mut();
        runs.flat_map(|run| run.extract_if(.., |file| self.is_input(file)))
            .collect()
    }

    /// The step has read so many more bytes. It may pause here, or has to end.
    pub(super) fn advance(&mut self, bytes: usize) -> Result<(), Interrupted> {
        self.bytes_since_look += bytes as u64;
        if self.bytes_since_look < LOOK_EVERY_BYTES {
            return Ok(());
        }
        self.control
            .note_progress(std::mem::take(&mut self.bytes_since_look));
        if let Some(pace) = self.control.pace.get()
            && self.may_pause
            && self.tree.version().level_0_runs() < LEVEL_0_RUNS_URGENT
        {
            pace.step();
        }
        if self.tree.health.is_closing() {
            return Err(Interrupted::Closing);
        }
        if (self.free_bytes)() < self.floor_bytes {
            return Err(EngineError::Io(std::io::ErrorKind::StorageFull.into()).into());
        }
        Ok(())
    }

    /// Checks the inputs for the damage that passes the checksums of blocks and values. The output
    /// would give it new checksums, behind which no scrub could find it. The `verified` ones were
    /// hashed while the step read them.
    pub(super) fn check_inputs(&self, verified: &BTreeSet<FileId>) -> Result<(), Interrupted> {
        let version = &self.view.version;
        let mut damaged = BTreeSet::new();
        let mut last_error = None;
        for file in version
            .files()
            .filter(|file| self.inputs.contains(&file.id()) && !verified.contains(&file.id()))
        {
            if self.tree.health.is_closing() {
                return Err(Interrupted::Closing);
            }
            // The page cache has what the step has read.
            let hashed = File::open(file.path()).and_then(hash_file);
            if hashed.is_ok_and(|checksum| checksum == file.recorded_checksum()) {
                continue;
            }
            match checksums::check(&file, version, self.tree) {
                Ok(_) => {}
                Err(error) if error.is_damage() => {
                    damaged.insert(file.id());
                    last_error = Some(error);
                }
                Err(_) if self.tree.health.is_closing() => return Err(Interrupted::Closing),
                Err(error) => return Err(error.into()),
            }
        }
        last_error.map_or(Ok(()), |error| Err(Interrupted::Damage(damaged, error)))
    }

    pub(super) fn converts(&self) -> bool {
        self.recode.is_some()
    }

    /// The new form of a value, if this step changes it.
    pub(super) fn convert(&mut self, value: &[u8]) -> Option<Bytes> {
        let converted = self.recode?(value)?;
        self.saved_bytes += value.len().saturating_sub(converted.len()) as u64;
        Some(converted)
    }

    /// What the conversion has saved, if this step converts.
    pub(super) fn saved_bytes(&self) -> Option<u64> {
        self.recode.map(|_| self.saved_bytes)
    }

    /// The output of unconverted inputs is unconverted too, unless this step has converted it.
    pub(super) fn pass_on_unconverted(&self, version: &mut Version, output: &Output<'_>) {
        let unconverted = &mut version.notes.unconverted;
        if self.recode.is_none() && !self.inputs.is_disjoint(unconverted) {
            unconverted.extend(output.files());
        }
    }
}

//! What the store knows about damage in its engine, and how a walk gets past it.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_types::{PartitionId, Record};

use super::shared::Shared;
use super::{StoreError, StoreReader};
use crate::engine::FileId;
use crate::keys::{ENGINE_KEY_PREFIX_BYTES, Keyspace, engine_range};

/// The search for the end of a damaged range compares so many bytes beyond the last readable key's
/// length, and never more than [`SEARCHED_BYTES_MAX`]. It takes eight reads for each.
const SEARCHED_BYTES_MORE: usize = 32;
const SEARCHED_BYTES_MAX: usize = 256;

impl Shared {
    /// Passes on the result of a call to the engine, and remembers if it shows damage.
    pub(super) fn noting_damage<T>(
        &self,
        partition: Option<PartitionId>,
        result: Result<T, impl Into<StoreError>>,
    ) -> Result<T, StoreError> {
        result.map_err(Into::into).inspect_err(|error| {
            if error.is_damage() {
                let mut damaged = self.damaged.lock();
                damaged.get_or_insert_default().extend(partition);
            }
        })
    }
}

impl StoreReader {
    /// The partitions in which the engine has met damage, also before a restart. `None` if it has
    /// met none. The set is empty if only a flush, a compaction or a check of files has met it.
    pub fn damaged_partitions(&self) -> Option<BTreeSet<PartitionId>> {
        let read = self.shared.damaged.lock().clone();
        read.or_else(|| {
            self.shared
                .engine
                .scrubbing()
                .has_met_damage()
                .then(BTreeSet::new)
        })
    }

    /// Reads the engine's files from the disk, past all caches, and compares their checksums.
    ///
    /// # Errors
    /// If a file is damaged or cannot be read, or compaction has merged one that had changed.
    pub fn check_files(&self) -> Result<(), StoreError> {
        let mut first_error = None;
        // A later file may have damage that reads do not notice, so an error ends nothing.
        for file in self.shared.engine.scrubbing().files()? {
            if let Err(error) = self.check_file(file) {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or_else(|| self.shared.check_trusted(), Err)
    }

    /// Whether all of the engine is shown to be intact: each file, and each record of the
    /// partitions that are here. An engine without checksums of whole files cannot show that. This
    /// is one long read, for a store that does not serve yet.
    pub(super) fn prove_intact(&self) -> Result<bool, StoreError> {
        let engine = &*self.shared.engine;
        self.check_files()?;
        if engine.scrubbing().files()?.is_empty() {
            return Ok(false);
        }
        let ledger = self.ledger();
        for (partition, _) in ledger.partitions().filter(|(_, entry)| entry.is_indexed()) {
            let (from, to) = engine_range(partition, Keyspace::Eventual, None);
            let mut decoded = Ok(());
            let visited = engine.visit(&from, &to, &mut |key, value| {
                let key = key.get(ENGINE_KEY_PREFIX_BYTES..).unwrap_or_default();
                decoded = self.shared.decode_engine(key, value).map(drop);
                decoded.is_ok()
            });
            self.shared.noting_damage(Some(partition), visited)?;
            decoded?;
        }
        self.shared.check_trusted()?;
        Ok(!engine.scrubbing().has_met_damage())
    }

    /// Checks one of these files, and returns its length.
    pub(super) fn check_file(&self, file: FileId) -> Result<u64, StoreError> {
        let checked = self.shared.engine.scrubbing().check_file(file);
        self.shared.follow_trust();
        self.shared.noting_damage(None, checked)
    }

    /// As [`StoreReader::scan_page`], but it skips damaged records and perhaps their neighbours.
    ///
    /// # Errors
    /// If a read fails for another reason than damage.
    pub fn readable_page(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
        (limit, bytes_max): (usize, usize),
    ) -> Result<(Vec<Record>, bool), StoreError> {
        match self.scan_page(partition, after, limit, bytes_max) {
            Err(error) if error.is_damage() => match self.key_past_damage(partition, after)? {
                Some(after) => self.scan_page(partition, Some(&after), limit, bytes_max),
                None => Ok((Vec::new(), false)),
            },
            page => page,
        }
    }

    /// For a walk whose page after `after` is damaged: a key after which it can continue, or `None`
    /// if it has reached the end of the partition. Readable records between two damaged ranges may
    /// be skipped too, so the walk must not take a skipped key for absent.
    ///
    /// # Errors
    /// If a read fails for another reason than damage.
    pub(super) fn key_past_damage(
        &self,
        partition: PartitionId,
        after: Option<&[u8]>,
    ) -> Result<Option<Bytes>, StoreError> {
        let is_readable = |after: &[u8]| match self.scan_page(partition, Some(after), 1, 1) {
            Err(error) if error.is_damage() => Ok(false),
            page => page.map(|_| true),
        };
        // Engines cannot list the keys of a damaged block, so this bisects the keys as numbers.
        let mut low = after.unwrap_or_default().to_vec();
        low.resize((low.len() + SEARCHED_BYTES_MORE).min(SEARCHED_BYTES_MAX), 0);
        let mut high = vec![u8::MAX; low.len()];
        if after >= Some(&high) || !is_readable(&high)? {
            return Ok(None);
        }
        loop {
            let middle = middle_of(&low, &high);
            if middle == low {
                return Ok(Some(high.into()));
            }
            match is_readable(&middle)? {
                true => high = middle,
                false => low = middle,
            }
        }
    }
}

/// The mean of two big-endian numbers of the same length, rounded down.
fn middle_of(low: &[u8], high: &[u8]) -> Vec<u8> {
    let (mut middle, mut carry) = (vec![0; low.len()], 0);
    for index in (0..low.len()).rev() {
        let sum = u16::from(low[index]) + u16::from(high[index]) + carry;
        (middle[index], carry) = (sum as u8, sum >> 8);
    }
    for byte in &mut middle {
        let both = carry << 8 | u16::from(*byte);
        (*byte, carry) = ((both >> 1) as u8, both & 1);
    }
    middle
}

//! Keeps the estimates of garbage up to date, and describes the files for the [plan](super::plan).

use std::collections::BTreeSet;
use std::sync::Arc;

use lsm_tree::SeqNo;

use super::plan::TableShape;
use crate::engine::FileId;
use crate::engine::lsm::data_file::TableFile;
use crate::engine::lsm::lookup::{View, Wait};
use crate::engine::lsm::sample::Sample;
use crate::engine::lsm::tree::Tree;
use crate::engine::lsm::unwound_read;
use crate::engine::lsm::version::{Run, Version};
use crate::engine::lsm::visibility::{Lifetime, Readers};

/// Between two steps of compaction, the samples of at most so many tables are looked up.
const TABLES_AT_A_TIME: usize = 256;

/// About so much is read of the files that lack their side files, as all do after an upgrade.
const READ_BYTES_AT_A_TIME: u64 = 64 << 20;

pub(super) struct Survey {
    /// The files from before the start that may have to be read back.
    unconfirmed: BTreeSet<FileId>,
}

impl Survey {
    pub(super) fn new(version: &Version) -> Survey {
        Survey {
            unconfirmed: version.files().map(|file| file.id()).collect(),
        }
    }

    /// Does a bounded part of the work. Returns whether all estimates are up to date.
    pub(super) fn advance(&mut self, tree: &Tree, view: &View) -> bool {
        let version = &view.version;
        let mut bytes_read = 0;
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        for file in version
            .files()
            .filter(|file| unconfirmed.contains(&file.id()))
        {
            if bytes_read < READ_BYTES_AT_A_TIME {
                bytes_read += tree.confirmed.read_back(&file);
            } else {
                self.unconfirmed.insert(file.id());
            }
        }

        let highest_in = |run: &Run| run.iter().map(|file| file.table.get_highest_seqno()).max();
        let highest: Vec<Option<SeqNo>> = version.runs.iter().map(highest_in).collect();
        let highest = &highest;
        let unchecked_runs = |run: usize, checked_below: SeqNo| {
            (run + 1..highest.len()).filter(move |newer| highest[*newer] >= Some(checked_below))
        };
        let mut outdated: Vec<(Option<SeqNo>, usize, &Arc<TableFile>)> = Vec::new();
        for (run, tables) in version.runs.iter().enumerate() {
            for file in tables {
                let checked_below = file
                    .sample
                    .lock()
                    .as_ref()
                    .map(|sample| sample.checked_below);
                if checked_below.is_none_or(|below| unchecked_runs(run, below).next().is_some()) {
                    outdated.push((checked_below, run, file));
                }
            }
        }
        outdated.sort_unstable_by_key(|(checked_below, ..)| *checked_below);

        for (done, (_, run, file)) in outdated.into_iter().enumerate() {
            if done >= TABLES_AT_A_TIME
                || bytes_read >= READ_BYTES_AT_A_TIME
                || tree.health.is_closing()
            {
                return false;
            }
            let mut sample = file.sample.lock();
            let sample = sample.get_or_insert_with(|| load_sample(tree, file, &mut bytes_read));
            for entry in sample
                .entries
                .iter_mut()
                .filter(|entry| entry.hidden_at.is_none())
            {
                let found = view.find(
                    &entry.key,
                    unchecked_runs(run, sample.checked_below),
                    SeqNo::MAX,
                    Wait::Yes,
                );
                entry.hidden_at = found.ok().flatten().map(|newer| newer.key.seqno);
            }
            sample.checked_below = version.notes.next_seqno;
        }
        self.unconfirmed.is_empty()
    }
}

/// A table that cannot be read gets an empty sample. Its damage is left to the scrub.
fn load_sample(tree: &Tree, file: &TableFile, bytes_read: &mut u64) -> Sample {
    let checksum = file.table.checksum().into_u128();
    if let Some(sample) = tree
        .samples
        .read(checksum)
        .and_then(|bytes| Sample::decode(&bytes))
    {
        return sample;
    }
    *bytes_read += file.bytes;
    let Ok(sample) = unwound_read(|| Sample::scan(&file.table)) else {
        return Sample::default();
    };
    // Without the file, the table is sampled again after the next start.
    let _ = tree.samples.write(checksum, sample.encode());
    sample
}

pub(super) fn shape_of_table(file: &TableFile, version: &Version, readers: &Readers) -> TableShape {
    let sample = file.sample.lock();
    let mut hidden_bytes = 0;
    let mut hidden_blob_bytes = 0;
    let mut snapshot_bytes = 0;
    for entry in sample.iter().flat_map(|sample| &sample.entries) {
        let Some(hidden_at) = entry.hidden_at else {
            continue;
        };
        let written_at = entry.seqno.max(file.table.global_seqno());
        match entry.blob_file {
            Some(number) if !version.blob_files.contains_key(&number) => {}
            _ if readers.see(Lifetime {
                written_at,
                hidden_at,
            }) =>
            {
                snapshot_bytes += entry.bytes
            }
            Some(_) => hidden_blob_bytes += entry.bytes,
            None => hidden_bytes += entry.bytes,
        }
    }
    let metadata = &file.table.metadata;
    // A removal is a key, and is no longer than the table's mean entry.
    let removal_bytes = (file.bytes / metadata.item_count.max(1)).min(file.last_key().len() as u64);
    TableShape {
        id: file.id(),
        first_key: file.first_key().clone(),
        last_key: file.last_key().clone(),
        bytes: file.bytes,
        hidden_bytes: file.bytes.min(hidden_bytes),
        hidden_blob_bytes,
        snapshot_bytes,
        has_kept_hidden: sample.as_ref().is_some_and(|sample| sample.has_kept_hidden),
        removal_bytes: metadata.tombstone_count * removal_bytes,
        has_blob_refs: file.table.regions.linked_blob_files.is_some(),
        highest_seqno: file.table.get_highest_seqno(),
        clean_below: sample.as_ref().map_or(0, |sample| sample.clean_below),
    }
}

//! The garbage collection of blob files, as in WiscKey and Badger: the values that are still live
//! are written again as a new run. That costs the size of the files, however many tables refer to
//! them.
//!
//! **Invariants**
//!
//! 1. The new run lies directly above the runs in which its values were found live, so a flush that
//!    is committed meanwhile hides it.
//! 2. Afterwards every reference to the files is hidden. In the new format they therefore go in the
//!    same commit. Release 0.5.0 would take a hidden reference to a missing file for damage.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;

use lsm_tree::{SeqNo, Slice};
use mds_types::planted;

use super::step::{Interrupted, Running};
use crate::engine::lsm::blob::BlobRef;
use crate::engine::lsm::data_file::blob_file_id;
use crate::engine::lsm::lookup::Wait;
use crate::engine::lsm::output::Output;
use crate::engine::lsm::visibility::{Lifetime, RelocatedFile};

const BUFFER_BYTES: usize = 256 * 1024;

impl Running<'_> {
    pub(super) fn relocate(&mut self) -> Result<(), Interrupted> {
        self.check_inputs(&BTreeSet::new())?;
        let mut output = Output::of_flush(self.tree);
        for (key, place) in self.live_values()? {
            let value = self.view.version.read_blob(&key, place, Wait::Yes);
            let value = value.map_err(Interrupted::reading)?;
            self.advance(value.len())?;
            let converted = self.convert(&value);
            output.put(key, Some(&converted.unwrap_or(value)))?;
        }
        self.keep_for_snapshots();
        Ok(self.tree.commit(output, |version, output, _| {
            self.pass_on_unconverted(version, output);
            if version.notes.has_new_format {
                version
                    .blob_files
                    .retain(|number, _| !self.inputs.contains(&blob_file_id(*number)));
            }
            planted!(RelocationHidesFlush => {
                return output.insert_run(version, version.runs.len(), self.seqno);
            });
            output.insert_run(version, self.view.version.runs.len(), self.seqno)
        })?)
    }

    fn keep_for_snapshots(&self) {
        let mut snapshots = self.tree.snapshots.lock();
        for (number, used) in &self.view.version.blob_files {
            if self.inputs.contains(&blob_file_id(*number)) {
                let kept = RelocatedFile {
                    file: Arc::clone(&used.file),
                    lifetime: Lifetime {
                        written_at: used.written_at,
                        hidden_at: self.seqno,
                    },
                    copied_bytes: used.file.bytes.saturating_sub(used.stale.bytes),
                };
                snapshots.relocated.insert(*number, kept);
            }
        }
    }

    /// The values of the inputs to which the newest entry of their key refers, in key order.
    fn live_values(&mut self) -> Result<Vec<(Slice, BlobRef)>, Interrupted> {
        let view = Arc::clone(&self.view);
        let newest_place =
            |key: &[u8]| match view.find(key, 0..view.version.runs.len(), SeqNo::MAX, Wait::Yes)? {
                Some(entry) => BlobRef::of(&entry),
                None => Ok(None),
            };
        let mut live = Vec::new();
        for (number, used) in &view.version.blob_files {
            if !self.inputs.contains(&blob_file_id(*number)) {
                continue;
            }
            let content = File::open(&used.file.path).map_err(Interrupted::reading)?;
            for value in used
                .file
                .walk(BufReader::with_capacity(BUFFER_BYTES, content))
            {
                let (key, place) = value.map_err(Interrupted::reading)?;
                self.advance(place.bytes as usize)?;
                if newest_place(&key).map_err(Interrupted::reading)? == Some(place) {
                    live.push((key, place));
                }
            }
        }
        live.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        Ok(live)
    }
}

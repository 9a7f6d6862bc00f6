//! The rows of an epoch's run files as one sorted stream: a k-way merge.
//!
//! Readers ask for one page at a time, often from another node, and name only the position where
//! the last page ended. To find a position costs several blocks of every file. So a merge is
//! *parked* at the end of a page, and the next page continues it.
//!
//! **Invariants**
//!
//! 1. The stream has each key once, with its greatest version in the files.
//! 2. A merge buffers at most [`BUFFER_BYTES_MAX`], or one row of each file. All parked merges
//!    together hold at most [`PARKED_BYTES_MAX`].
//! 3. A parked merge only saves reads. The stream is the same without it.
//! 4. A file that is dropped from the index ends where the merge finds it missing.

use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};

use mds_types::Epoch;

use super::cursor::FileCursor;
use super::{RunInfo, Runs};
use crate::error::StoreError;
use crate::row::{IndexRow, RowPosition};

/// The files share this. With up to a thousand of them, each block is read once.
const BUFFER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Beyond either limit, the merge that has been parked for the longest time is dropped.
const PARKED_BYTES_MAX: usize = 3 * BUFFER_BYTES_MAX;
const PARKED_MAX: usize = 64;

/// A position in the rows of some files of one epoch.
struct Cursors {
    epoch: Epoch,
    /// The segments of all files, also of those that have ended.
    segments: BTreeSet<u64>,
    heap: BinaryHeap<Box<FileCursor>>,
}

/// A merge between two pages.
struct ParkedMerge {
    cursors: Cursors,
    /// It has passed no row from here on.
    position: RowPosition,
    memory_bytes: usize,
}

/// The parked merges, the oldest first.
#[derive(Default)]
pub(super) struct Parked(VecDeque<ParkedMerge>);

impl Parked {
    /// Takes the merge that is closest before a position.
    fn take(&mut self, epoch: Epoch, position: &RowPosition) -> Option<Cursors> {
        let can_continue = |(_, merge): &(usize, &ParkedMerge)| {
            merge.cursors.epoch == epoch && merge.position <= *position
        };
        let candidates = self.0.iter().enumerate().filter(can_continue);
        let (index, _) = candidates.max_by_key(|(_, merge)| &merge.position)?;
        self.0.remove(index).map(|merge| merge.cursors)
    }

    fn add(&mut self, merge: ParkedMerge) {
        self.0.push_back(merge);
        while self.0.len() > PARKED_MAX || self.memory_bytes() > PARKED_BYTES_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.iter().map(|merge| merge.memory_bytes).sum()
    }

    pub(super) fn drop_epoch(&mut self, epoch: Epoch) {
        self.0.retain(|merge| merge.cursors.epoch != epoch);
    }
}

/// A merge in progress. It must not be used after an error.
pub(crate) struct Merge<'a> {
    runs: &'a Runs,
    cursors: Cursors,
    /// The greatest position that it has skipped to, and the last row that it has returned.
    skipped_to: RowPosition,
    returned: Option<IndexRow>,
}

impl Runs {
    /// Merges the wanted files of an epoch from a position on. Their flushes must have ended,
    /// because a flush that is repeated replaces its files.
    pub(crate) fn merge(
        &self,
        epoch: Epoch,
        position: &RowPosition,
        is_wanted: impl Fn(&RunInfo) -> bool,
    ) -> Result<Merge<'_>, StoreError> {
        let mut files = self.files_of(epoch);
        files.retain(is_wanted);
        let segments: BTreeSet<u64> = files.iter().map(|file| file.segment).collect();
        let share = BUFFER_BYTES_MAX / files.len().max(1);
        let mut heap = BinaryHeap::new();

        let parked = self.parked.lock().take(epoch, position);
        if let Some(parked) = parked {
            files.retain(|file| !parked.segments.contains(&file.segment));
            for mut cursor in parked.heap {
                if segments.contains(&cursor.file().segment) {
                    cursor.set_buffer_bytes_max(share);
                    heap.push(cursor);
                }
            }
        }
        for file in files {
            let found = FileCursor::seek(self, file, position, share);
            heap.extend(self.unless_dropped(&file, found)?.map(Box::new));
        }
        let mut merge = Merge {
            runs: self,
            cursors: Cursors {
                epoch,
                segments,
                heap,
            },
            skipped_to: position.clone(),
            returned: None,
        };
        merge.skip_to(position)?;
        Ok(merge)
    }
}

impl Merge<'_> {
    /// The next row. Its key shares the memory of a block.
    pub(crate) fn peek(&self) -> Option<&IndexRow> {
        self.cursors.heap.peek().map(|cursor| &cursor.row)
    }

    /// Moves past the key of the next row, in all files.
    pub(crate) fn advance(&mut self) -> Result<(), StoreError> {
        let Some(row) = self.peek().cloned() else {
            return Ok(());
        };
        self.move_while(|next| next.order() == row.order(), FileCursor::advance)?;
        self.returned = Some(row);
        Ok(())
    }

    /// Moves past all rows before a position.
    pub(crate) fn skip_to(&mut self, position: &RowPosition) -> Result<(), StoreError> {
        if self.skipped_to < *position {
            self.skipped_to = position.clone();
        }
        self.move_while(
            |next| next.order() < position.order(),
            |cursor, runs| cursor.skip_to(runs, position),
        )
    }

    fn move_while(
        &mut self,
        is_passed: impl Fn(&IndexRow) -> bool,
        step: impl Fn(&mut FileCursor, &Runs) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        while let Some(mut cursor) = self.cursors.heap.peek_mut()
            && is_passed(&cursor.row)
        {
            let has_row = step(&mut cursor, self.runs);
            if !self.runs.unless_dropped(&cursor.file(), has_row)? {
                PeekMut::pop(cursor);
            }
        }
        Ok(())
    }

    /// Keeps the merge for a reader that goes on at its position, or later. One that has ended
    /// spares the readers of all later partitions a seek in each file.
    pub(crate) fn park(self) {
        if self.cursors.segments.is_empty() {
            return;
        }
        let position = match self.returned {
            Some(row) => RowPosition::behind(&row).max(self.skipped_to),
            None => self.skipped_to,
        };
        let cursors = self.cursors;
        let memory_bytes = cursors.heap.iter().map(|file| file.memory_bytes()).sum();
        self.runs.parked.lock().add(ParkedMerge {
            cursors,
            position,
            memory_bytes,
        });
    }
}

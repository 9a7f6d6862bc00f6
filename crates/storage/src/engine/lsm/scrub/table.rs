//! One table's part in a page of the scrub.
//!
//! A page may begin a little before the place where the last one has ended. It takes the entries up
//! to that place in the ordinary way, and the following ones from the table's cursor.

use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::{InternalValue, Slice};

use super::progress::Progress;
use super::{Ending, GAP_BYTES_MAX, Scrubbed};
use crate::engine::lsm::data_file::{DataFile, TableFile};

type Entries = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>>>;

/// How far a table has been read from the disk.
pub(super) struct Cursor {
    progress: Progress,
    blocks_left: u64,
    /// The last entry of the blocks so far.
    last: Option<InternalValue>,
}

/// The entries of a table with `from <= key < to`.
pub(super) struct TableScan<'a> {
    scrubbed: &'a Scrubbed,
    table: &'a Arc<TableFile>,
    file: DataFile,
    from: Slice,
    to: Slice,
    /// They come before those of the cursor.
    entries: Entries,
    cursor: Option<Cursor>,
    /// A cursor that has not reached `from` at this position is left to a later page.
    gap_end: u64,
}

impl<'a> TableScan<'a> {
    pub(super) fn new(
        scrubbed: &'a Scrubbed,
        table: &'a Arc<TableFile>,
        from: Slice,
        to: Slice,
    ) -> TableScan<'a> {
        let file = DataFile::Table(Arc::clone(table));
        let cursor = scrubbed.take_cursor(file.id()).or_else(|| {
            let is_near_start = || table.range_bytes(&[], &from) <= GAP_BYTES_MAX;
            (scrubbed.wants(&file) && is_near_start()).then(|| Cursor {
                progress: Progress::default(),
                blocks_left: file.part_count(),
                last: None,
            })
        });
        let position = cursor.as_ref().map(|cursor| cursor.progress.position());
        let mut scan = TableScan {
            scrubbed,
            table,
            file,
            from,
            to,
            entries: Box::new(std::iter::empty()),
            cursor,
            gap_end: position.unwrap_or(0) + GAP_BYTES_MAX,
        };
        match scan.cursor.as_ref().map(|cursor| cursor.last.clone()) {
            None => scan.entries = scan.ordinary_after(None),
            Some(Some(last)) if last.key.user_key >= scan.from => {
                scan.entries = scan.ordinary_up_to(last);
            }
            Some(_) => {}
        }
        scan
    }

    /// Reads the entries of the range that follow `last`, through the caches.
    fn ordinary_after(&self, last: Option<InternalValue>) -> Entries {
        let last_key = last.as_ref().map(|last| &last.key.user_key);
        let from = last_key.map_or(&self.from, |key| key.max(&self.from));
        let entries = self.table.table.range(from.clone()..self.to.clone());
        Box::new(entries.skip_while(move |entry| match (entry, &last) {
            (Ok(entry), Some(last)) => entry.key <= last.key,
            _ => false,
        }))
    }

    /// Reads the entries of the range up to and including `last`, through the caches.
    fn ordinary_up_to(&self, last: InternalValue) -> Entries {
        let start = Bound::Included(self.from.clone());
        let end = if last.key.user_key < self.to {
            Bound::Included(last.key.user_key.clone())
        } else {
            Bound::Excluded(self.to.clone())
        };
        let entries = self.table.table.range((start, end));
        Box::new(entries.take_while(move |entry| match entry {
            Ok(entry) => entry.key <= last.key,
            Err(_) => true,
        }))
    }

    /// Takes the cursor's next block. `None` at the end of the range or of the table.
    fn read_on(&mut self) -> Option<Entries> {
        let id = self.file.id();
        let cursor = self.cursor.as_mut()?;
        let last_key = cursor.last.as_ref().map(|last| &last.key.user_key);
        if cursor.blocks_left == 0 {
            self.scrubbed.end(id, cursor.progress.finish(&self.file));
            self.cursor = None;
            return None;
        }
        if last_key >= Some(&self.to) {
            return None;
        }
        if last_key < Some(&self.from) && cursor.progress.position() > self.gap_end {
            self.scrubbed.keep_cursor(id, self.cursor.take()?);
            return Some(self.ordinary_after(None));
        }
        let mut content = cursor.progress.rest(&self.file);
        let Ok(block) = self.table.read_block(&mut content) else {
            self.scrubbed.end(id, Ending::Suspect);
            let last = self.cursor.take()?.last;
            return Some(self.ordinary_after(last));
        };
        cursor.blocks_left -= 1;
        cursor.last = block.last().cloned();
        let range = self.from.clone()..self.to.clone();
        let wanted = block
            .into_iter()
            .filter(move |entry| range.contains(&entry.key.user_key));
        Some(Box::new(wanted.map(Ok)))
    }
}

impl Iterator for TableScan<'_> {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.entries.next() {
                return Some(entry);
            }
            self.entries = self.read_on()?;
        }
    }
}

impl Drop for TableScan<'_> {
    fn drop(&mut self) {
        // After a panic of the library, the cursor may be within a block.
        if let Some(cursor) = self.cursor.take()
            && !std::thread::panicking()
        {
            self.scrubbed.keep_cursor(self.file.id(), cursor);
        }
    }
}

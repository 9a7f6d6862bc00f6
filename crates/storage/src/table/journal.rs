//! The order of a table's puts, and views of the table as it was after some of them.
//!
//! Taking a view copies nothing. While it lives, a put saves the entry that it replaces there.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use mds_types::PartitionId;
use mds_types::prefetch::prefetch;
use parking_lot::Mutex;

use super::{Entry, NONE, Table};

#[derive(Debug)]
pub(super) struct Journal {
    /// For each put, its entry and the previous put in the same partition.
    puts: Vec<(u32, u32)>,
    /// The last put of each partition.
    last: Vec<u32>,
    views: Vec<Weak<View>>,
}

/// The active table at one instant.
#[derive(Debug)]
pub(crate) struct View {
    /// The number of puts before the instant.
    pub(crate) puts: u32,
    entries: u32,
    last: Vec<u32>,
    /// The entries that were replaced since, by their index.
    replaced: Mutex<HashMap<u32, Entry>>,
    /// The table, once it is no longer the active one.
    pub(crate) frozen: OnceLock<Arc<Table>>,
}

/// Goes through the puts of one partition, from the newest back.
pub(crate) struct PutCursor {
    next: u32,
    first: u32,
}

impl Journal {
    pub(super) fn new(partition_count: u16) -> Journal {
        Journal {
            puts: Vec::new(),
            last: vec![NONE; usize::from(partition_count)],
            views: Vec::new(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.puts[..])
    }

    pub(super) fn note_put(&mut self, partition: PartitionId, entry: u32) {
        let last = &mut self.last[usize::from(partition.0)];
        let previous = std::mem::replace(last, self.puts.len() as u32);
        self.puts.push((entry, previous));
    }

    pub(super) fn note_replaced(&mut self, index: u32, old: &Entry) {
        let views = self.views.iter().filter_map(Weak::upgrade);
        for view in views.filter(|it| index < it.entries) {
            let mut replaced = view.replaced.lock();
            replaced.entry(index).or_insert_with(|| old.clone());
        }
    }
}

impl Table {
    pub(crate) fn view(&mut self) -> Arc<View> {
        let view = Arc::new(View {
            puts: self.journal.puts.len() as u32,
            entries: self.entries.len() as u32,
            last: self.journal.last.clone(),
            replaced: Mutex::default(),
            frozen: OnceLock::new(),
        });
        self.journal.views.retain(|it| it.strong_count() > 0);
        self.journal.views.push(Arc::downgrade(&view));
        view
    }

    /// Ends the puts. Its views keep the table from now on.
    pub(crate) fn freeze(self) -> Arc<Table> {
        let table = Arc::new(self);
        for view in table.journal.views.iter().filter_map(Weak::upgrade) {
            view.frozen.get_or_init(|| table.clone());
        }
        table
    }

    /// The entry that a key had at the instant of one of this table's views.
    pub(crate) fn get_in(&self, view: &View, key: &[u8]) -> Option<Entry> {
        let index = self.find(self.hashing.of(key), key);
        let index = index.filter(|it| *it < view.entries)?;
        self.entries_in(Some(view), &[index]).next()
    }

    /// The entries with these indexes, as of a view or of now. It prefetches their keys.
    pub(crate) fn entries_in(
        &self,
        view: Option<&View>,
        indexes: &[u32],
    ) -> impl Iterator<Item = Entry> {
        let present = |index: &u32| &self.entries[*index as usize];
        indexes.iter().map(present).for_each(prefetch);
        let replaced = view.map(|it| it.replaced.lock());
        indexes.iter().map(move |index| {
            let replaced = replaced.as_ref().and_then(|it| it.get(index));
            let entry = replaced.unwrap_or_else(|| present(index));
            prefetch(entry.key());
            entry.clone()
        })
    }

    /// The puts of a partition from the one with the number `first` on, up to a view or the end.
    pub(crate) fn puts(
        &self,
        view: Option<&View>,
        partition: PartitionId,
        first: u32,
    ) -> PutCursor {
        let last = view.map_or(&self.journal.last, |it| &it.last);
        let next = last.get(usize::from(partition.0)).copied().unwrap_or(NONE);
        PutCursor { next, first }
    }
}

impl PutCursor {
    pub(crate) fn is_at_end(&self) -> bool {
        self.next == NONE || self.next < self.first
    }

    /// The index of the next put's entry.
    pub(crate) fn next(&mut self, table: &Table) -> Option<u32> {
        let (entry, previous) =
            (!self.is_at_end()).then(|| table.journal.puts[self.next as usize])?;
        self.next = previous;
        Some(entry)
    }
}

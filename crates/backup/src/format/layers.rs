//! Reads the layers of a partition, and the deltas on top of them, as one sequence of records.
//!
//! For each key the newest layer that has it decides. Memory holds one file's keys and one pair of
//! blocks for each layer. Values are fetched only when they are asked for. The cursors are kept in
//! key order, so a step costs the logarithm of their number. A seek of all cursors fetches their
//! files side by side, because each request to a bucket is a round trip.

use std::borrow::Cow;

use bytes::{Buf, Bytes};
use mds_transfer::{Error, Result};
use mds_types::Record;

use super::data_file::{Entry, Reader, Summary};
use super::delta::Delta;
use super::manifest::DataFile;
use super::{FILE_BYTES_MAX, Repository};

/// A merge reads all values, so it fetches those of each layer in pieces of this length.
const MERGE_READ_AHEAD_BYTES: u64 = 512 * 1024;

/// The pair of blocks at which a cursor stands.
struct Position<'a> {
    file: usize,
    reader: Reader<'a>,
    pair: usize,
    entries: Vec<Entry>,
    values: Option<Bytes>,
    entry: usize,
}

/// A position in one layer.
struct Cursor<'a> {
    repository: &'a Repository<'a>,
    files: &'a [DataFile],
    position: Option<Position<'a>>,
    /// The partition that it shows of a delta.
    partition: Option<u16>,
    /// The range of the keys that it is reading, or has failed to read.
    unread: Option<[Bytes; 2]>,
    read_ahead_bytes: u64,
    /// The index and the first bytes of the file that it opens next.
    prefetched: Option<(usize, Bytes)>,
}

impl<'a> Cursor<'a> {
    fn new(repository: &'a Repository<'a>, files: &'a [DataFile], partition: Option<u16>) -> Self {
        Cursor {
            repository,
            files,
            position: None,
            partition,
            unread: None,
            read_ahead_bytes: partition.map_or(0, |_| FILE_BYTES_MAX),
            prefetched: None,
        }
    }

    fn entry(&self) -> Option<&Entry> {
        let position = self.position.as_ref()?;
        position
            .entries
            .get(position.entry)
            .filter(|it| it.partition == self.partition)
    }

    fn key(&self) -> Option<&[u8]> {
        self.entry().map(|entry| &entry.key[..])
    }

    /// Goes to the start of a pair, and reads only what is not at hand.
    fn enter(&mut self, file: usize, pair_in: impl Fn(&Reader<'_>) -> usize) -> Result<()> {
        let reader = match self.position.take().filter(|it| it.file == file) {
            Some(it) if it.pair == pair_in(&it.reader) => {
                self.position = Some(Position { entry: 0, ..it });
                return Ok(());
            }
            Some(it) => it.reader,
            None if file == self.files.len() => return Ok(()),
            None => {
                let floor = self.files[..file].last().map(|it| it.last_key.0.clone());
                let floor = floor.unwrap_or_default();
                self.unread = Some([floor.clone(), self.files[file].last_key.0.clone()]);
                let prefetched = self.prefetched.take().filter(|(index, _)| *index == file);
                Reader::open(
                    self.repository,
                    &self.files[file],
                    floor,
                    self.read_ahead_bytes,
                    prefetched.map(|(_, bytes)| bytes),
                )?
            }
        };
        let pair = pair_in(&reader);
        self.unread = Some(reader.range_of(pair).map(Bytes::clone));
        let mut entries = reader.entries(pair)?;
        self.unread = None;
        if self.partition.is_some() {
            entries
                .iter_mut()
                .for_each(|it| it.partition = it.key.try_get_u16().ok());
        }
        self.position = Some(Position {
            file,
            entries,
            reader,
            pair,
            values: None,
            entry: 0,
        });
        Ok(())
    }

    /// A key as its files have it.
    fn stored<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        match self.partition {
            Some(partition) => [&partition.to_be_bytes(), key].concat().into(),
            None => key.into(),
        }
    }

    fn file_of(&self, stored: &[u8]) -> usize {
        self.files.partition_point(|file| file.last_key.0 < stored)
    }

    /// The file that a seek of this key has to fetch, if any.
    fn file_to_fetch(&self, key: &[u8]) -> Option<usize> {
        let file = self.file_of(&self.stored(key));
        let is_open = self.position.as_ref().is_some_and(|open| open.file == file);
        (!is_open && file < self.files.len()).then_some(file)
    }

    fn seek(&mut self, key: &[u8]) -> Result<()> {
        let stored = self.stored(key);
        self.enter(self.file_of(&stored), |reader| reader.pair_of(&stored))?;
        if let Some(position) = &mut self.position {
            position.entry = position
                .entries
                .partition_point(|it| (it.partition, &it.key[..]) < (self.partition, key));
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<()> {
        let Some(position) = &mut self.position else {
            return Ok(());
        };
        position.entry += 1;
        let (file, next) = (position.file, position.pair + 1);
        if position.entry < position.entries.len() {
            Ok(())
        } else if next < position.reader.pair_count() {
            self.enter(file, |_| next)
        } else {
            self.enter(file + 1, |_| 0)
        }
    }

    fn record(&mut self) -> Result<Option<Record>> {
        let Some(it) = &mut self.position else {
            return Ok(None);
        };
        let values = match &mut it.values {
            Some(values) => values,
            none => none.insert(it.reader.values(it.pair)?),
        };
        it.reader.record(&it.entries[it.entry], values).map(Some)
    }
}

/// A position among the records of a partition. It is at the end until its first seek.
pub(super) struct Layers<'a> {
    repository: &'a Repository<'a>,
    /// The newest layer is first.
    cursors: Vec<Cursor<'a>>,
    /// The cursors that stand at the present key. The first has its record.
    least: Vec<usize>,
    /// The cursors that stand at later keys, by descending key and index.
    ahead: Vec<usize>,
}

impl<'a> Layers<'a> {
    pub(super) fn new(repository: &'a Repository<'a>, layers: &'a [Vec<DataFile>]) -> Layers<'a> {
        let mut all = Layers::of_deltas(repository, &[]);
        all.enter(0, layers);
        all
    }

    /// As [`Layers::new`], for a reader of all values.
    pub(super) fn for_merge(
        repository: &'a Repository<'a>,
        layers: &'a [Vec<DataFile>],
    ) -> Layers<'a> {
        let mut all = Layers::new(repository, layers);
        for cursor in &mut all.cursors {
            cursor.read_ahead_bytes = MERGE_READ_AHEAD_BYTES;
        }
        all
    }

    /// It shows nothing until it has entered a partition.
    pub(super) fn of_deltas(repository: &'a Repository<'a>, deltas: &'a [Delta]) -> Layers<'a> {
        let cursors = deltas
            .iter()
            .rev()
            .map(|it| Cursor::new(repository, &it.files, Some(0)));
        Layers {
            repository,
            cursors: cursors.collect(),
            least: Vec::new(),
            ahead: Vec::new(),
        }
    }

    /// Changes to a partition with these layers. What it has read of the deltas stays at hand.
    pub(super) fn enter(&mut self, partition: u16, layers: &'a [Vec<DataFile>]) {
        self.forget_position();
        self.cursors.retain(|it| it.partition.is_some());
        self.cursors
            .iter_mut()
            .for_each(|it| it.partition = Some(partition));
        self.cursors.extend(
            layers
                .iter()
                .rev()
                .map(|files| Cursor::new(self.repository, files, None)),
        );
    }

    /// After a failure, the key above which a layer cannot be read, and the last such key.
    pub(super) fn take_unread(&mut self) -> Option<[Bytes; 2]> {
        let mut own = self.cursors.iter_mut().filter(|it| it.partition.is_none());
        own.find_map(|it| it.unread.take())
    }

    /// Visits the newest entry of each key, deletions too.
    pub(super) fn for_each_entry(
        &mut self,
        mut visit: impl FnMut(&[u8], Option<(Summary, &[u8])>) -> Result<()>,
    ) -> Result<()> {
        self.seek_entry(&[])?;
        while let Some(record) = self.record()? {
            let summary = self.peek().map(|(_, it)| it);
            visit(&record.key, summary.zip(record.value().map(|it| &it[..])))?;
            self.pass_key()?;
        }
        Ok(())
    }

    /// As [`Layers::for_each_entry`], with the length of each key and its value. It reads no value.
    pub(super) fn for_each_length(
        &mut self,
        mut visit: impl FnMut(u64) -> Result<()>,
    ) -> Result<()> {
        self.seek_entry(&[])?;
        while let Some(entry) = self.entry() {
            let value_bytes = entry.summary.map_or(0, |summary| summary.length);
            visit((entry.key.len() + value_bytes) as u64)?;
            self.pass_key()?;
        }
        Ok(())
    }

    fn entry(&self) -> Option<&Entry> {
        self.cursors[*self.least.first()?].entry()
    }

    /// The present record, without its value.
    pub(super) fn peek(&self) -> Option<(&Bytes, Summary)> {
        let entry = self.entry()?;
        Some((&entry.key, entry.summary?))
    }

    /// The present record.
    pub(super) fn record(&mut self) -> Result<Option<Record>> {
        self.least
            .first()
            .map_or(Ok(None), |it| self.cursors[*it].record())
    }

    /// Goes to the first record whose key is not below this one.
    pub(super) fn seek(&mut self, key: &[u8]) -> Result<()> {
        self.seek_entry(key)?;
        self.skip_deletions()
    }

    /// Goes to the next record.
    pub(super) fn advance(&mut self) -> Result<()> {
        self.pass_key()?;
        self.skip_deletions()
    }

    /// The record at a key. The position is lost.
    pub(super) fn find(&mut self, key: &[u8]) -> Result<Option<Record>> {
        match self.find_summary(key)? {
            Some(_) => self.record(),
            None => Ok(None),
        }
    }

    /// As [`Layers::find`], without fetching the value.
    pub(super) fn find_summary(&mut self, key: &[u8]) -> Result<Option<Summary>> {
        let layer = self.layer_of(key)?;
        self.least.extend(layer);
        Ok(self.peek().map(|(_, summary)| summary))
    }

    /// The newest layer that has an entry for a key. The position is lost.
    pub(super) fn layer_of(&mut self, key: &[u8]) -> Result<Option<usize>> {
        self.forget_position();
        for (at, cursor) in self.cursors.iter_mut().enumerate() {
            cursor.seek(key)?;
            if cursor.entry().is_some_and(|it| it.key == key) {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    fn forget_position(&mut self) {
        self.least.clear();
        self.ahead.clear();
    }

    /// Goes to the first entry, a deletion too, whose key is not below this one.
    fn seek_entry(&mut self, key: &[u8]) -> Result<()> {
        self.forget_position();
        self.prefetch(key)?;
        for index in 0..self.cursors.len() {
            self.cursors[index].seek(key)?;
            self.enqueue(index);
        }
        self.dequeue_least();
        Ok(())
    }

    /// Fetches the files in which the cursors will seek a key. A cursor that gets none asks again,
    /// and so learns what is wrong with its file.
    fn prefetch(&mut self, key: &[u8]) -> Result<()> {
        let mut wanting = Vec::new();
        let mut parts = Vec::new();
        for cursor in &mut self.cursors {
            if let Some(index) = cursor.file_to_fetch(key) {
                let file = &cursor.files[index];
                let range = Reader::first_range(file, cursor.read_ahead_bytes);
                parts.push((file.name.clone(), range));
                wanting.push((cursor, index));
            }
        }
        if parts.len() < 2 {
            return Ok(());
        }
        let fetched = match self.repository.store.get_all(&parts) {
            Err(Error::Archived(_)) => Vec::new(),
            fetched => fetched?,
        };
        for ((cursor, index), bytes) in wanting.into_iter().zip(fetched) {
            cursor.prefetched = bytes.map(|bytes| (index, bytes));
        }
        Ok(())
    }

    /// Goes to the next entry, a deletion too.
    fn pass_key(&mut self) -> Result<()> {
        while let Some(index) = self.least.pop() {
            self.cursors[index].advance()?;
            self.enqueue(index);
        }
        self.dequeue_least();
        Ok(())
    }

    /// Puts a cursor into its place in `ahead`, unless it is at its end.
    fn enqueue(&mut self, index: usize) {
        let key = self.cursors[index].key();
        if key.is_some() {
            let is_later = |other: &usize| (self.cursors[*other].key(), *other) > (key, index);
            let place = self.ahead.partition_point(is_later);
            self.ahead.insert(place, index);
        }
    }

    fn dequeue_least(&mut self) {
        let Some(first) = self.ahead.pop() else {
            return;
        };
        self.least.push(first);
        let key = self.cursors[first].key();
        while let Some(older) = self.ahead.pop_if(|other| self.cursors[*other].key() == key) {
            self.least.push(older);
        }
    }

    fn skip_deletions(&mut self) -> Result<()> {
        while !self.least.is_empty() && self.peek().is_none() {
            self.pass_key()?;
        }
        Ok(())
    }
}

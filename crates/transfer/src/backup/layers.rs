//! Reads the layers of a partition as one sequence of records.
//!
//! For each key the newest layer that has it decides. Memory holds one file's keys and one pair of
//! blocks for each layer. Values are fetched only when they are asked for.

use bytes::Bytes;
use mds_types::Record;

use super::Repository;
use super::data_file::{Entry, Reader, Summary};
use super::manifest::DataFile;
use crate::Result;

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
}

impl<'a> Cursor<'a> {
    fn entry(&self) -> Option<&Entry> {
        let position = self.position.as_ref()?;
        position.entries.get(position.entry)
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
                Reader::open(self.repository, &self.files[file], floor)?
            }
        };
        let pair = pair_in(&reader);
        self.position = Some(Position {
            file,
            entries: reader.entries(pair)?,
            reader,
            pair,
            values: None,
            entry: 0,
        });
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<()> {
        let file = self.files.partition_point(|it| it.last_key.0 < key);
        self.enter(file, |reader| reader.pair_of(key))?;
        if let Some(position) = &mut self.position {
            position.entry = position.entries.partition_point(|it| it.key < key);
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
    /// The newest layer is first.
    cursors: Vec<Cursor<'a>>,
    /// The cursor that has the present record.
    first: Option<usize>,
}

impl<'a> Layers<'a> {
    pub(super) fn new(repository: &'a Repository<'a>, layers: &'a [Vec<DataFile>]) -> Layers<'a> {
        let cursors = layers.iter().rev().map(|files| Cursor {
            repository,
            files,
            position: None,
        });
        Layers {
            cursors: cursors.collect(),
            first: None,
        }
    }

    /// The present record, without its value.
    pub(super) fn peek(&self) -> Option<(&Bytes, Summary)> {
        let entry = self.cursors[self.first?].entry()?;
        Some((&entry.key, entry.summary?))
    }

    /// The present record.
    pub(super) fn record(&mut self) -> Result<Option<Record>> {
        self.first.map_or(Ok(None), |it| self.cursors[it].record())
    }

    /// Goes to the first record whose key is not below this one.
    pub(super) fn seek(&mut self, key: &[u8]) -> Result<()> {
        self.cursors.iter_mut().try_for_each(|it| it.seek(key))?;
        self.skip_deletions()
    }

    /// Goes to the next record.
    pub(super) fn advance(&mut self) -> Result<()> {
        self.pass_key()?;
        self.skip_deletions()
    }

    /// The record at a key. The position is lost.
    pub(super) fn find(&mut self, key: &[u8]) -> Result<Option<Record>> {
        self.first = None;
        for cursor in &mut self.cursors {
            cursor.seek(key)?;
            match cursor.entry().filter(|entry| entry.key == key) {
                Some(Entry { summary: None, .. }) => break,
                Some(_) => return cursor.record(),
                None => {}
            }
        }
        Ok(None)
    }

    fn pass_key(&mut self) -> Result<()> {
        let Some(first) = self.first else {
            return Ok(());
        };
        // No newer layer has the key.
        let (newer, older) = self.cursors.split_at_mut(first + 1);
        let key = newer[first].entry().map(|it| &it.key);
        for cursor in older {
            if cursor.entry().map(|it| &it.key) == key {
                cursor.advance()?;
            }
        }
        newer[first].advance()
    }

    fn skip_deletions(&mut self) -> Result<()> {
        loop {
            let entries = self.cursors.iter().enumerate();
            let keys = entries.filter_map(|(at, cursor)| Some((&cursor.entry()?.key, at)));
            self.first = keys.min().map(|(_, at)| at);
            if self.first.is_none() || self.peek().is_some() {
                return Ok(());
            }
            self.pass_key()?;
        }
    }
}

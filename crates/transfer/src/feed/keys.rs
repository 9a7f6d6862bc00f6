//! Turns the changed keys of a partition into commands.
//!
//! A key is compared with its record in the older snapshot. If a node has lost that snapshot, the
//! changed keys are sent whole instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::{Compared, Difference, PageCache, difference, is_marker, is_page, key_expiry};
use mds_types::database::{LIBRARIES, client_key, database_of, key_in};
use mds_types::{Body, Record, planted};

use super::abilities::{Abilities, Checked};
use super::writer::TransactionWriter;
use crate::builder::Command;
use crate::builder::WORDS_MAX;
use crate::changes::{ChangeReader, PartitionRead, Visitor};
use crate::error::refuse;
use crate::export::Reader;
use crate::{Pinned, Records, Result};

/// If comparing two values needs more pages than this, the new one is sent whole.
const COMPARED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A key that expires within this time is sent whole. A tool that passes the stream on to a master
/// may be too late for the old value, and a difference would then create a part of the key.
const NEAR_EXPIRY_MS: u64 = 10_000;

/// The database of a record that holds a client's key, or has held one.
pub(super) fn database_of_key(record: &Record) -> Option<u64> {
    let database = database_of(&record.key)?;
    let name = client_key(&record.key);
    (!is_page(&name) && !is_marker(&name)).then_some(database.into())
}

type Pages = BTreeMap<Bytes, Option<Bytes>>;

/// How one key is brought up to date.
enum Update {
    Delete,
    /// One `SET`.
    Set,
    /// The key is deleted, and created again.
    Whole,
    Edit(Vec<Command>),
}

/// The difference between two snapshots, while the newer one is being read.
pub(super) struct ChangedKeys<'a, 'w> {
    old: &'a Pinned<'a>,
    is_old_lost: bool,
    new: &'a Pinned<'a>,
    reader: Reader<'a>,
    cache: &'a PageCache,
    abilities: Abilities,
    writer: &'a mut TransactionWriter<'w>,
    /// Whether all keys of the present partition are read, because its changes are unknown.
    is_full_read: bool,
    /// The changed keys of the present page.
    page: Vec<Record>,
    /// The stored function libraries, if they may have changed.
    libraries: Option<Option<Bytes>>,
}

impl<'a, 'w> ChangedKeys<'a, 'w> {
    pub(super) fn new(
        old: &'a Pinned<'a>,
        new: &'a Pinned<'a>,
        cache: &'a PageCache,
        abilities: Abilities,
        writer: &'a mut TransactionWriter<'w>,
    ) -> ChangedKeys<'a, 'w> {
        ChangedKeys {
            old,
            is_old_lost: false,
            new,
            reader: Reader::sharing(new, cache.clone()),
            cache,
            abilities,
            writer,
            is_full_read: false,
            page: Vec::new(),
            libraries: None,
        }
    }

    pub(super) fn into_libraries(self) -> Option<Option<Bytes>> {
        self.libraries
    }

    /// Writes the commands for the partition that has this index in the newer snapshot.
    pub(super) fn partition(
        &mut self,
        reader: &mut ChangeReader<'_>,
        index: usize,
    ) -> Result<PartitionRead> {
        self.is_full_read = false;
        let read = reader.partition(index, self)?;
        if self.is_full_read && matches!(read, PartitionRead::Complete(_)) {
            self.delete_vanished(self.new.cut.partitions[index].partition)?;
        }
        Ok(read)
    }

    /// Deletes the keys that only the older snapshot has. They may have left no tombstone.
    fn delete_vanished(&mut self, partition: u16) -> Result<()> {
        let mut after = None;
        loop {
            let Ok(page) = self.old.scan(partition, after) else {
                return refuse(
                    "a node has lost the snapshot that the replica has, and cannot list the \
                     changes since: the replica needs a full copy",
                );
            };
            let is_followed = |old: &Record| old.key == LIBRARIES || database_of_key(old).is_some();
            let olds = Vec::from_iter(page.records.into_iter().filter(is_followed));
            let keys = Vec::from_iter(olds.iter().map(|old| old.key.clone()));
            let mut vanished = Vec::new();
            for (old, new) in olds.into_iter().zip(self.new.get(&keys)?) {
                match new {
                    Some(_) => {}
                    None if old.key == LIBRARIES => self.libraries = Some(None),
                    None => vanished.push(old),
                }
            }
            self.delete(&vanished)?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn delete<'r>(&mut self, records: impl IntoIterator<Item = &'r Record>) -> Result<()> {
        if planted!(LinkKeepsFlushedKeys) && self.is_full_read {
            return Ok(());
        }
        let mut databases: BTreeMap<u64, Vec<Bytes>> = BTreeMap::new();
        for record in records {
            if let Some(database) = database_of_key(record) {
                let names = databases.entry(database).or_default();
                names.push(client_key(&record.key));
            }
        }
        let keys_max = if self.abilities.has_multi_key_delete {
            WORDS_MAX
        } else {
            1
        };
        for (database, names) in databases {
            for names in names.chunks(keys_max) {
                self.writer.delete(database, names)?;
            }
        }
        Ok(())
    }

    /// Reads the older snapshot. `None` once that has failed.
    fn read_old(&mut self, keys: &[Bytes]) -> Option<Vec<Option<Record>>> {
        let records = (!self.is_old_lost).then(|| self.old.get(keys).ok());
        self.is_old_lost = !matches!(records, Some(Some(_)));
        records.flatten()
    }

    /// The old records of those keys that may get by with less than their whole value.
    fn old_records(&mut self, page: &[Record]) -> BTreeMap<Bytes, Record> {
        let is_compared = |new: &&Record| match new.body {
            Body::Collection(..) => true,
            Body::Value(_) => self.is_full_read,
            Body::Tombstone => false,
        };
        let keys = Vec::from_iter(page.iter().filter(is_compared).map(|new| new.key.clone()));
        if keys.is_empty() {
            return BTreeMap::new();
        }
        let olds = self.read_old(&keys).into_iter().flatten().flatten();
        olds.map(|old| (old.key.clone(), old)).collect()
    }

    fn update_of(&mut self, old: Option<&Record>, new: &Record) -> Result<Update> {
        let now_ms = self.new.cut.at_ms;
        if !new.is_visible_key(now_ms) {
            return Ok(Update::Delete);
        }
        let whole = match new.body {
            Body::Value(_) => Update::Set,
            _ => Update::Whole,
        };
        let Some(old) = old else {
            return Ok(whole);
        };
        if old.body == new.body && old.expires_at_ms == new.expires_at_ms {
            return Ok(Update::Edit(Vec::new()));
        }
        let old_expiry = key_expiry(&old.body, old.expires_at_ms);
        if old_expiry.is_some_and(|at_ms| at_ms < now_ms + NEAR_EXPIRY_MS) {
            return Ok(whole);
        }
        Ok(self.edits(old, new)?.map_or(whole, Update::Edit))
    }

    /// The commands that turn one record's value into the other's, if any do.
    fn edits(&mut self, old: &Record, new: &Record) -> Result<Option<Vec<Command>>> {
        let name = client_key(&new.key);
        let database = database_of(&new.key).unwrap_or_default();
        let stored =
            |names: &[Bytes]| Vec::from_iter(names.iter().map(|name| key_in(database, name)));
        let mut old_pages = Pages::new();
        let mut new_pages = Pages::new();
        let mut bytes = 0;
        while bytes <= COMPARED_BYTES_MAX {
            let [old, new] = [(old, &old_pages), (new, &new_pages)]
                .map(|(record, pages)| Compared { record, pages });
            match difference(&name, old, new, self.cache, self.new.cut.at_ms) {
                Difference::Whole => break,
                Difference::Commands(commands) => {
                    for (name, page) in old_pages.iter().chain(&new_pages) {
                        self.cache.put(name, page.as_ref());
                    }
                    return Ok(Some(commands));
                }
                Difference::NeedsPages { old, new } => {
                    let Some(olds) = self.read_old(&stored(&old)) else {
                        break;
                    };
                    let news = self.new.get(&stored(&new))?;
                    bytes += add_pages(&mut old_pages, old, olds);
                    bytes += add_pages(&mut new_pages, new, news);
                }
            }
        }
        Ok(None)
    }

    fn write(&mut self, record: Record, update: Update) -> Result<()> {
        let database = database_of(&record.key).map_or(0, u64::from);
        let name = client_key(&record.key);
        match update {
            Update::Delete => {}
            Update::Set => {
                let value = record.value().map_or(&[][..], |value| value);
                self.writer.select(database)?;
                self.writer.set(&name, value, record.expires_at_ms)?;
            }
            Update::Whole => {
                let mut sink = Checked::new(self.writer, &mut self.abilities);
                let now_ms = self.new.cut.at_ms;
                self.reader
                    .read(record, (database, &name), now_ms, &mut sink)?;
            }
            Update::Edit(commands) => {
                for command in commands {
                    if command[0] == "HPEXPIREAT" {
                        self.abilities.check_field_expiry(database, &name)?;
                    }
                    self.writer.select(database)?;
                    self.writer.command(&command)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns their bytes.
fn add_pages(pages: &mut Pages, names: Vec<Bytes>, records: Vec<Option<Record>>) -> usize {
    let mut bytes = 0;
    for (name, record) in names.into_iter().zip(records) {
        let page = record.as_ref().and_then(Record::value).cloned();
        bytes += name.len() + page.as_ref().map_or(0, Bytes::len);
        pages.insert(name, page);
    }
    bytes
}

impl Visitor for ChangedKeys<'_, '_> {
    fn begin_full_read(&mut self, _: &[u8]) -> Result<()> {
        self.is_full_read = true;
        Ok(())
    }

    fn record(&mut self, record: &Record, is_changed: bool) -> Result<bool> {
        if record.key == LIBRARIES {
            self.libraries = Some(record.value().cloned());
            return Ok(true);
        }
        let is_followed = database_of_key(record).is_some();
        if is_followed && is_changed {
            self.page.push(record.clone());
        }
        Ok(is_followed)
    }

    fn end_page(&mut self) -> Result<()> {
        let page = std::mem::take(&mut self.page);
        let olds = self.old_records(&page);
        let mut replaced = Vec::new();
        for new in page {
            match self.update_of(olds.get(&new.key), &new)? {
                update @ (Update::Delete | Update::Whole) => replaced.push((new, update)),
                update => self.write(new, update)?,
            }
        }
        self.delete(replaced.iter().map(|(record, _)| record))?;
        for (record, update) in replaced {
            self.write(record, update)?;
        }
        Ok(())
    }
}

//! The records and keys in a backup.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use mds_commands::{is_in_pages, libraries_of_dump};
use mds_transfer::export::{Read, Reader, kind_of};
use mds_transfer::key_load::is_scattered;
use mds_transfer::temp::TempSpace;
use mds_transfer::{
    Error, Index, Keyspace, Page, Piece, Records, Result, Sink, bad_input, indexes_of,
    keyspace_name, refuse, shown, stored_key,
};
use mds_types::database::{LIBRARIES, behind_keys, client_key, database_of, prefix};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::slot::partition_of;
use mds_types::{Body, Collection, FeatureLevel, Record};

use super::data_file::Summary;
use super::layers::Layers;
use super::page_copy::PageCopy;
use super::{Manifest, Repository};

/// Pages that are kept while a long collection is read. Only its inner pages are used again.
const PAGE_CACHE_BYTES: usize = 256 * 1024;

/// The records of one [`Records::scan`].
const PAGE_RECORDS: usize = 256;

/// The damaged keys and ranges that can be skipped.
const LOSSES_MAX: usize = 1_000_000;

/// Which keys of a keyspace are meant.
#[derive(Clone, Copy, Debug)]
pub enum Names<'a> {
    /// One key.
    Exactly(&'a Bytes),
    /// Those that begin with these bytes.
    Prefixed(&'a Bytes),
}

/// An open backup.
pub struct Contents<'a> {
    pub(super) repository: &'a Repository<'a>,
    pub(super) manifest: &'a Manifest,
    /// The partition in which a key was last looked up.
    found_in: RefCell<(Option<u16>, Layers<'a>)>,
    /// If damage is skipped, what it has cost.
    losses: Option<RefCell<BTreeSet<String>>>,
    temp_space: Option<&'a dyn TempSpace>,
}

/// A sink for values that are only checked.
struct Nowhere;

impl Sink for Nowhere {
    fn piece(&mut self, _: Piece) -> Result<()> {
        Ok(())
    }
}

/// Whether a record is a key that clients see at an instant, and in which keyspace.
pub(super) fn keyspace_of(key: &[u8], summary: Summary, at_ms: u64) -> Option<Keyspace> {
    let is_key = !summary.collection.is_some_and(Collection::is_hidden) && key != LIBRARIES;
    (is_key && summary.expires_at_ms.is_none_or(|it| it > at_ms)).then(|| database_of(key))
}

impl<'a> Contents<'a> {
    /// Opens a backup.
    ///
    /// # Errors
    /// It may have values that this version cannot read.
    pub fn open(repository: &'a Repository<'a>, manifest: &'a Manifest) -> Result<Contents<'a>> {
        if manifest.feature_level > FeatureLevel::KNOWN.0 {
            let (id, level) = (&manifest.id, manifest.feature_level);
            let newer = mds_types::format::NEWER;
            return refuse(format!("backup {id} has feature level {level}, {newer}"));
        }
        Ok(Contents {
            repository,
            manifest,
            found_in: RefCell::new((None, Layers::of_deltas(repository, &manifest.deltas))),
            losses: None,
            temp_space: None,
        })
    }

    /// Makes the read of a long hash, set or sorted set fetch each of its blocks only once.
    pub fn use_temp_space(&mut self, space: &'a dyn TempSpace) {
        self.temp_space = Some(space);
    }

    /// Makes reads of many keys leave out those that are damaged, each key whole.
    pub fn skip_damage(&mut self) {
        self.losses = Some(RefCell::default());
    }

    /// The keys and the ranges of keys that were left out. `None` unless damage is skipped.
    pub fn losses(&self) -> Option<BTreeSet<String>> {
        self.losses.as_ref().map(|it| it.borrow().clone())
    }

    /// Notes what an error has cost, if it is damage and that is skipped.
    fn skip(&self, error: Error, lost: Option<String>) -> Result<()> {
        match (&self.losses, &error, lost) {
            (Some(losses), Error::Input(_), Some(lost)) if losses.borrow().len() < LOSSES_MAX => {
                losses.borrow_mut().insert(lost);
                Ok(())
            }
            _ => Err(error),
        }
    }

    pub(super) fn layers(&self) -> Layers<'a> {
        Layers::of_deltas(self.repository, &self.manifest.deltas)
    }

    /// Returns the instant of the partition.
    pub(super) fn enter(&self, layers: &mut Layers<'a>, number: u16) -> u64 {
        let partition = self.manifest.partitions.get(usize::from(number));
        layers.enter(number, partition.map_or(&[], |it| &it.layers));
        partition.map_or(0, |it| it.taken_at_ms)
    }

    fn instant_of(&self, key: &[u8]) -> u64 {
        self.manifest.partitions[usize::from(self.partition_of(key))].taken_at_ms
    }

    pub(super) fn partition_of(&self, key: &[u8]) -> u16 {
        partition_of(key, self.manifest.partition_count()).0
    }

    /// The partitions that hold a keyspace.
    pub(super) fn partitions_of(&self, keyspace: Keyspace) -> Range<u16> {
        let own = keyspace.map(|database| self.partition_of(prefix(database)));
        own.map_or(0..self.manifest.partition_count(), |own| own..own + 1)
    }

    /// The layers for lookups, in the partition of a key.
    pub(super) fn layers_of(&self, key: &[u8]) -> RefMut<'_, Layers<'a>> {
        let partition = self.partition_of(key);
        RefMut::map(self.found_in.borrow_mut(), |(entered, layers)| {
            if entered.replace(partition) != Some(partition) {
                self.enter(layers, partition);
            }
            layers
        })
    }

    pub(super) fn find(&self, key: &[u8]) -> Result<Option<Record>> {
        let mut record = self.layers_of(key).find(key)?;
        // A page must not keep the whole block that it was read from alive.
        if let Some(Body::Collection(Collection::Page, page)) =
            record.as_mut().map(|it| &mut it.body)
        {
            *page = Bytes::copy_from_slice(page);
        }
        Ok(record)
    }

    /// The source texts of the function libraries.
    pub(super) fn libraries(&self) -> Result<Vec<Bytes>> {
        let skip = |error| {
            self.skip(error, Some("the function libraries".to_owned()))
                .map(|()| None)
        };
        let record = self.find(LIBRARIES).or_else(skip)?;
        let Some(dump) = record.as_ref().and_then(Record::value) else {
            return Ok(Vec::new());
        };
        libraries_of_dump(dump, VALUE_BYTES_MAX)
            .or_else(|why| bad_input(format!("the function libraries are damaged: {why}")))
    }

    /// The search indexes that cover any of a keyspace's keys with a prefix.
    pub(super) fn indexes(&self, keyspace: Keyspace, prefix: &[u8]) -> Result<Vec<Index>> {
        if self.manifest.lacks(keyspace, prefix) {
            return Ok(Vec::new());
        }
        let mut indexes = indexes_of(self, keyspace).or_else(|error| {
            let lost = format!("any search indexes of {}", keyspace_name(keyspace));
            self.skip(error, Some(lost)).map(|()| Vec::new())
        })?;
        indexes.retain(|index| index.overlaps(prefix));
        Ok(indexes)
    }

    /// Calls `visit` at each of a keyspace's keys with a prefix, in an order that depends only on
    /// the backup.
    pub(super) fn walk(
        &self,
        keyspace: Keyspace,
        start: &Bytes,
        mut visit: impl FnMut(&mut Layers<'_>) -> Result<()>,
    ) -> Result<()> {
        if self.manifest.lacks(keyspace, start) {
            return Ok(());
        }
        let is_partly_closed = self.manifest.lacks_some(keyspace, start);
        let start = stored_key(keyspace, start);
        let mut layers = self.layers();
        for partition in self.partitions_of(keyspace) {
            let at_ms = self.enter(&mut layers, partition);
            let mut moved = layers.seek(&start);
            loop {
                if let Err(error) = moved {
                    let range = layers.take_unread();
                    self.skip(error, range.as_ref().map(|it| range_name(partition, it)))?;
                    moved = layers.seek(&[&range.unwrap_or_default()[1][..], &[0]].concat());
                    continue;
                }
                let Some((key, summary)) = layers.peek().filter(|it| it.0.starts_with(&start))
                else {
                    break;
                };
                // A database lies among the keys of the Cluster port.
                if let (None, Some(database)) = (keyspace, database_of(key)) {
                    moved = layers.seek(&behind_keys(database));
                    continue;
                }
                let is_closed = is_partly_closed && self.manifest.lacks(keyspace, &client_key(key));
                if keyspace_of(key, summary, at_ms) == Some(keyspace)
                    && !is_closed
                    && self.is_usable(&mut layers)?
                {
                    visit(&mut layers)?;
                }
                moved = layers.advance();
            }
        }
        Ok(())
    }

    /// False if the present key is damaged, and that is skipped.
    fn is_usable(&self, layers: &mut Layers<'_>) -> Result<bool> {
        if self.losses.is_none() {
            return Ok(true);
        }
        match self.check(&self.reader(), layers) {
            Ok(()) => Ok(true),
            Err(error) => self
                .skip(error, layers.peek().map(|it| key_name(it.0)))
                .map(|()| false),
        }
    }

    /// Reads the present key with all its pages.
    pub(super) fn check(&self, reader: &Reader<'_>, layers: &mut Layers<'_>) -> Result<()> {
        let Some(record) = layers.record()?.filter(|it| it.collection().is_some()) else {
            return Ok(());
        };
        let name = client_key(&record.key);
        self.read(reader, record, &name, &mut Nowhere).map(drop)
    }

    pub(super) fn reader(&self) -> Reader<'_> {
        Reader::with_cache(self, PAGE_CACHE_BYTES)
    }

    /// Hands a record's value to a sink under this name, as it was at the instant of its cut.
    pub(super) fn read(
        &self,
        reader: &Reader<'_>,
        record: Record,
        name: &Bytes,
        sink: &mut dyn Sink,
    ) -> Result<bool> {
        let at_ms = self.instant_of(&record.key);
        let database = database_of(&record.key).unwrap_or(0).into();
        let has_scattered_pages = is_in_pages(&record.body) && is_scattered(kind_of(&record));
        let space = self.temp_space.filter(|_| has_scattered_pages);
        let copy = space.map(|space| PageCopy::new(self, space));
        let of_copy = (copy.as_ref()).map(|copy| Reader::with_cache(copy, PAGE_CACHE_BYTES));
        let reader = of_copy.as_ref().unwrap_or(reader);
        let read = reader.read(record, (database, name), at_ms, sink)?;
        Ok(read == Read::Whole)
    }

    /// Hands keys to a sink, and returns their number.
    ///
    /// # Errors
    /// A file is missing or damaged, or the sink has failed.
    pub fn export(&self, keyspace: Keyspace, names: Names<'_>, sink: &mut dyn Sink) -> Result<u64> {
        let (reader, mut count) = (self.reader(), 0);
        let mut export = |record: Option<Record>| {
            if let Some(record) = record {
                let name = client_key(&record.key);
                count += u64::from(self.read(&reader, record, &name, sink)?);
            }
            Ok(())
        };
        match names {
            Names::Prefixed(start) => self.walk(keyspace, start, |it| export(it.record()?))?,
            Names::Exactly(name) => export(self.key(keyspace, name)?)?,
        }
        Ok(count)
    }

    /// The record of a client's key.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub fn key(&self, keyspace: Keyspace, name: &Bytes) -> Result<Option<Record>> {
        let key = stored_key(keyspace, name);
        let is_own = database_of(&key) == keyspace
            && key != LIBRARIES
            && !self.manifest.lacks(keyspace, name);
        Ok(self
            .find(&key)?
            .filter(|it| is_own && it.is_visible_key(self.instant_of(&key))))
    }
}

fn key_name(key: &Bytes) -> String {
    format!(
        "{} in {}",
        shown(&client_key(key)),
        keyspace_name(database_of(key))
    )
}

fn range_name(partition: u16, [floor, last]: &[Bytes; 2]) -> String {
    let after = (!floor.is_empty()).then(|| format!(" after {}", key_name(floor)));
    format!(
        "the keys of partition {partition}{} up to {}",
        after.unwrap_or_default(),
        key_name(last)
    )
}

impl Records for Contents<'_> {
    fn partition_count(&self) -> u16 {
        self.manifest.partition_count()
    }

    fn scan(&self, partition: u16, after: Option<Bytes>) -> Result<Page> {
        let (mut layers, mut page) = (self.layers(), Page::default());
        let at_ms = self.enter(&mut layers, partition);
        layers.seek(&[&after.unwrap_or_default()[..], &[0]].concat())?;
        for _ in 0..PAGE_RECORDS {
            let Some(record) = layers.record()? else {
                page.next = None;
                break;
            };
            page.next = Some(record.key.clone());
            page.records
                .extend(Some(record).filter(|it| it.is_visible_key(at_ms)));
            layers.advance()?;
        }
        Ok(page)
    }

    fn get(&self, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        keys.iter().map(|key| self.find(key)).collect()
    }
}

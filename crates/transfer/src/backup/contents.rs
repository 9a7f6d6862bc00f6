//! The records and keys in a backup.

use std::cell::RefCell;
use std::ops::Range;

use bytes::Bytes;
use mds_commands::libraries_of_dump;
use mds_types::database::{LIBRARIES, PREFIX_BYTES, client_key, database_of, prefix};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::slot::partition_of;
use mds_types::{Body, Collection, FeatureLevel, Record};

use super::create::keyspace_of;
use super::layers::Layers;
use super::{Manifest, Repository};
use crate::cluster::stored_key;
use crate::error::{bad_input, refuse};
use crate::export::{Read, Reader};
use crate::{Keyspace, Page, Records, Result, Sink};

/// Pages that are kept while a long collection is read. Only its inner pages are used again.
const PAGE_CACHE_BYTES: usize = 256 * 1024;

/// The records of one [`Records::scan`].
const PAGE_RECORDS: usize = 256;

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
    found_in: RefCell<Option<(u16, Layers<'a>)>>,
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
            found_in: RefCell::new(None),
        })
    }

    pub(super) fn layers(&self, partition: u16) -> Layers<'a> {
        let partition = self.manifest.partitions.get(usize::from(partition));
        Layers::new(self.repository, partition.map_or(&[], |it| &it.layers))
    }

    pub(super) fn partition_of(&self, key: &[u8]) -> u16 {
        partition_of(key, self.manifest.partition_count()).0
    }

    /// The partitions that hold a keyspace.
    pub(super) fn partitions_of(&self, keyspace: Keyspace) -> Range<u16> {
        let own = keyspace.map(|database| self.partition_of(&prefix(database)));
        own.map_or(0..self.manifest.partition_count(), |own| own..own + 1)
    }

    fn find(&self, key: &[u8]) -> Result<Option<Record>> {
        let (partition, mut found_in) = (self.partition_of(key), self.found_in.borrow_mut());
        found_in.take_if(|(number, _)| *number != partition);
        let (_, layers) = found_in.get_or_insert_with(|| (partition, self.layers(partition)));
        let mut record = layers.find(key)?;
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
        let record = self.find(LIBRARIES)?;
        let Some(dump) = record.as_ref().and_then(Record::value) else {
            return Ok(Vec::new());
        };
        libraries_of_dump(dump, VALUE_BYTES_MAX)
            .or_else(|why| bad_input(format!("the function libraries are damaged: {why}")))
    }

    /// Calls `visit` at each of a keyspace's keys with a prefix, in an order that depends only on
    /// the backup.
    pub(super) fn walk(
        &self,
        keyspace: Keyspace,
        start: &Bytes,
        mut visit: impl FnMut(&mut Layers<'_>) -> Result<()>,
    ) -> Result<()> {
        let start = stored_key(keyspace, start);
        for partition in self.partitions_of(keyspace) {
            let mut layers = self.layers(partition);
            layers.seek(&start)?;
            while let Some((key, summary)) = layers.peek().filter(|it| it.0.starts_with(&start)) {
                // A database lies among the keys of the Cluster port.
                if let (None, Some(database)) = (keyspace, database_of(key)) {
                    let mut behind = prefix(database);
                    behind[PREFIX_BYTES - 1] += 1;
                    layers.seek(&behind)?;
                    continue;
                }
                if keyspace_of(key, summary) == Some(keyspace) {
                    visit(&mut layers)?;
                }
                layers.advance()?;
            }
        }
        Ok(())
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
        let partition = &self.manifest.partitions[usize::from(self.partition_of(&record.key))];
        let database = database_of(&record.key).unwrap_or(0).into();
        let read = reader.read(record, (database, name), partition.taken_at_ms, sink)?;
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
        let is_own = database_of(&key) == keyspace && key != LIBRARIES;
        Ok(self.find(&key)?.filter(|it| is_own && it.is_visible_key(0)))
    }
}

impl Records for Contents<'_> {
    fn partition_count(&self) -> u16 {
        self.manifest.partition_count()
    }

    fn scan(&self, partition: u16, after: Option<Bytes>) -> Result<Page> {
        let (mut layers, mut page) = (self.layers(partition), Page::default());
        layers.seek(&[&after.unwrap_or_default()[..], &[0]].concat())?;
        for _ in 0..PAGE_RECORDS {
            let Some(record) = layers.record()? else {
                page.next = None;
                break;
            };
            page.next = Some(record.key.clone());
            page.records
                .extend(Some(record).filter(|it| it.is_visible_key(0)));
            layers.advance()?;
        }
        Ok(page)
    }

    fn get(&self, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        keys.iter().map(|key| self.find(key)).collect()
    }
}

//! A data file: records in the order of their keys, in pairs of a key block and a value block.
//!
//! ```text
//! file          header | index | key block ... | value block ...
//! index         for each pair: length of the key block 4 | of the value block 4 | its last key
//! key block     for each record: key | kind 1 | expires_at_ms 8 | value length 4 | its xxh3 8
//!               for each deletion: key | 0
//! value block   the values of those records, one after the other
//! key           length 2 | bytes
//! ```
//!
//! The keys come first, so that an incremental backup fetches them with one request.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use mds_transfer::cut::Text;
use mds_transfer::{Result, bad_input, shown};
use mds_types::limits::RECORD_BYTES_MAX;
use mds_types::{Body, Collection, Epoch, Record, Version};
use xxhash_rust::xxh3::xxh3_64;

use super::block::{Blocks, take};
use super::file_hash::FileHash;
use super::manifest::DataFile;
use super::{Repository, Sizes};

/// The longest content of a block.
const BLOCK_BYTES_MAX: usize = 2 * RECORD_BYTES_MAX;

/// Files are checked in groups of at most this many, which end when they reach this length.
const CHECKED_FILES_MAX: usize = 64;
const CHECKED_BYTES: u64 = 8 * 1024 * 1024;

/// A file may grow to this part of its layer, and to this multiple of the usual size. That shortens
/// the manifest of a large backup.
const LAYER_PART: u64 = 16;
const GROWTH_MAX: usize = 4;

const DELETED: u8 = 0;
const STRING: u8 = 1;
/// The kind of a collection is this plus its type.
const COLLECTION: u8 = 16;

/// What a key block says of a value. Equal summaries stand for equal values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    pub(super) collection: Option<Collection>,
    pub(super) expires_at_ms: Option<u64>,
    pub(super) length: usize,
    hash: u64,
}

impl Summary {
    /// `None` for a tombstone.
    pub(super) fn of(record: &Record) -> Option<Summary> {
        record.value().map(|value| Summary {
            collection: record.collection(),
            expires_at_ms: record.expires_at_ms,
            length: value.len(),
            hash: xxh3_64(value),
        })
    }
}

/// A record without its value, or a deletion.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// In a delta, once a cursor has taken it from the start of the key.
    pub(super) partition: Option<u16>,
    pub(super) key: Bytes,
    /// `None` for a deletion.
    pub(super) summary: Option<Summary>,
    /// Where the value begins in its block.
    offset: usize,
}

fn put_key(out: &mut Vec<u8>, key: &[u8]) {
    out.put_u16(key.len() as u16);
    out.put_slice(key);
}

fn take_key(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u16().ok()?;
    take(bytes, length.into())
}

fn take_entry(bytes: &mut Bytes, offset: usize) -> Option<Entry> {
    let (key, kind) = (take_key(bytes)?, bytes.try_get_u8().ok()?);
    let summary = match kind {
        DELETED => None,
        _ => Some(Summary {
            collection: match kind {
                STRING => None,
                _ => Some(Collection::try_from(kind.checked_sub(COLLECTION)?).ok()?),
            },
            expires_at_ms: Some(bytes.try_get_u64().ok()?).filter(|at_ms| *at_ms > 0),
            length: bytes.try_get_u32().ok()? as usize,
            hash: bytes.try_get_u64().ok()?,
        }),
    };
    Some(Entry {
        partition: None,
        key,
        summary,
        offset,
    })
}

/// Assembles a file in memory.
pub(super) struct Writer {
    name: String,
    blocks: Blocks,
    sizes: Sizes,
    index: Vec<u8>,
    key_blocks: Vec<Bytes>,
    value_blocks: Vec<Bytes>,
    /// The length of the finished blocks, and of the key blocks among them.
    bytes: usize,
    key_bytes: usize,
    /// The content of the open pair.
    keys: Vec<u8>,
    values: Vec<u8>,
    last_key: Vec<u8>,
    record_bytes: u64,
}

impl Writer {
    pub(super) fn new(repository: &Repository<'_>, name: String, sizes: Sizes) -> Result<Writer> {
        Ok(Writer {
            blocks: Blocks::new(&name, repository.key.as_ref())?,
            name,
            sizes,
            index: Vec::new(),
            key_blocks: Vec::new(),
            value_blocks: Vec::new(),
            bytes: 0,
            key_bytes: 0,
            keys: Vec::new(),
            values: Vec::new(),
            last_key: Vec::new(),
            record_bytes: 0,
        })
    }

    /// Adds a record, or without a value a deletion. Its key is above the one before.
    pub(super) fn add(&mut self, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()> {
        put_key(&mut self.keys, key);
        key.clone_into(&mut self.last_key);
        self.record_bytes += (key.len() + value.map_or(0, |(_, it)| it.len())) as u64;
        match value {
            None => self.keys.put_u8(DELETED),
            Some((summary, value)) => {
                let kind = summary.collection.map(|it| COLLECTION + it as u8);
                self.keys.put_u8(kind.unwrap_or(STRING));
                self.keys.put_u64(summary.expires_at_ms.unwrap_or(0));
                self.keys.put_u32(summary.length as u32);
                self.keys.put_u64(summary.hash);
                self.values.put_slice(value);
            }
        }
        match self.keys.len() + self.values.len() >= self.sizes.block_bytes {
            true => self.end_pair(),
            false => Ok(()),
        }
    }

    fn end_pair(&mut self) -> Result<()> {
        let number = 2 * self.key_blocks.len() as u64 + 1;
        let keys = self.blocks.write(number, &self.keys)?;
        let values = self.blocks.write(number + 1, &self.values)?;
        self.keys.clear();
        self.values.clear();
        self.index.put_u32(keys.len() as u32);
        self.index.put_u32(values.len() as u32);
        put_key(&mut self.index, &self.last_key);
        self.bytes += keys.len() + values.len();
        self.key_bytes += keys.len();
        self.key_blocks.push(keys);
        self.value_blocks.push(values);
        Ok(())
    }

    /// Whether the file should end, behind so many bytes of its layer. Its keys do not grow with
    /// the layer, because a reader holds them in memory.
    pub(super) fn is_full(&self, layer_bytes: u64) -> bool {
        let usual = self.sizes.file_bytes;
        let grown = ((layer_bytes / LAYER_PART) as usize).clamp(usual, GROWTH_MAX * usual);
        self.bytes + self.index.len() >= grown || self.key_bytes + self.index.len() >= usual
    }

    /// The file's entry in a manifest, and its parts.
    pub(super) fn finish(mut self) -> Result<(DataFile, Vec<Bytes>)> {
        if !self.keys.is_empty() {
            self.end_pair()?;
        }
        let length = |parts: &[Bytes]| parts.iter().map(|it| it.len() as u64).sum();
        let index = self.blocks.write(0, &self.index)?;
        let mut parts = [vec![self.blocks.header, index], self.key_blocks].concat();
        let values_at = length(&parts);
        parts.extend(self.value_blocks);
        let file = DataFile {
            name: self.name,
            bytes: length(&parts),
            hash: FileHash::xxh128(&parts),
            values_at,
            last_key: Text(self.last_key.into()),
            record_bytes: self.record_bytes,
            checked_at_ms: 0,
            offset: 0,
        };
        Ok((file, parts))
    }
}

struct Pair {
    keys: Bytes,
    values: Range<u64>,
    last_key: Bytes,
}

/// A file whose index and key blocks have been fetched.
pub(super) struct Reader<'a> {
    repository: &'a Repository<'a>,
    file: &'a DataFile,
    blocks: Blocks,
    /// The key that all of the file's keys are above.
    floor: Bytes,
    pairs: Vec<Pair>,
    /// The bytes that were fetched last, and their offset.
    fetched: Bytes,
    fetched_at: u64,
    /// Each request fetches this much of the following value blocks too.
    read_ahead_bytes: u64,
}

impl<'a> Reader<'a> {
    /// The part of a file that is read first.
    pub(super) fn first_range(file: &DataFile, read_ahead_bytes: u64) -> Range<u64> {
        let length = file.bytes.min(file.values_at + read_ahead_bytes);
        file.offset..file.offset + length
    }

    /// `first` has the bytes of [`Reader::first_range`], if they have been fetched.
    pub(super) fn open(
        repository: &'a Repository<'a>,
        file: &'a DataFile,
        floor: Bytes,
        read_ahead_bytes: u64,
        first: Option<Bytes>,
    ) -> Result<Reader<'a>> {
        let fetched = match first {
            Some(fetched) => fetched,
            None => repository.read(&file.name, Reader::first_range(file, read_ahead_bytes))?,
        };
        let mut start = fetched.slice(..fetched.len().min(file.values_at as usize));
        let opened = Blocks::open(&file.name, &mut start, repository.key.as_ref());
        let opened = opened.and_then(|blocks| {
            let index = blocks.read(0, &mut start, BLOCK_BYTES_MAX)?;
            let Some(pairs) = pairs_of(file, index, start) else {
                return bad_input("its index does not match the manifest, or it is truncated");
            };
            Ok(Reader {
                repository,
                file,
                blocks,
                floor,
                pairs,
                fetched,
                fetched_at: 0,
                read_ahead_bytes,
            })
        });
        repository.in_file(&file.name, opened)
    }

    pub(super) fn pair_count(&self) -> usize {
        self.pairs.len()
    }

    /// The key that a pair's keys are above, and its last key.
    pub(super) fn range_of(&self, pair: usize) -> [&Bytes; 2] {
        let floor = self.pairs[..pair]
            .last()
            .map_or(&self.floor, |it| &it.last_key);
        [floor, &self.pairs[pair].last_key]
    }

    /// The first pair whose last key is not below this one.
    pub(super) fn pair_of(&self, key: &[u8]) -> usize {
        self.pairs.partition_point(|pair| pair.last_key < key)
    }

    fn content(&self, number: usize, mut block: Bytes) -> Result<Bytes> {
        let content = self.blocks.read(number as u64, &mut block, BLOCK_BYTES_MAX);
        self.repository.in_file(&self.file.name, content)
    }

    fn malformed<T>(&self, why: String) -> Result<T> {
        self.repository.in_file(&self.file.name, bad_input(why))
    }

    /// The entries of a pair: at least one, in ascending order.
    pub(super) fn entries(&self, pair: usize) -> Result<Vec<Entry>> {
        let number = 2 * pair + 1;
        let mut content = self.content(number, self.pairs[pair].keys.clone())?;
        let [floor, _] = self.range_of(pair);
        let (mut entries, mut offset) = (Vec::<Entry>::new(), 0_usize);
        while !content.is_empty() {
            let before = entries.last().map_or(floor, |it| &it.key);
            let Some(entry) = take_entry(&mut content, offset).filter(|it| it.key > before) else {
                return self.malformed(format!("block {number} has a malformed entry"));
            };
            offset = offset.saturating_add(entry.summary.map_or(0, |it| it.length));
            entries.push(entry);
        }
        match entries.last().map(|it| &it.key) == Some(&self.pairs[pair].last_key) {
            true => Ok(entries),
            false => self.malformed(format!("block {number} does not match the index")),
        }
    }

    /// Fetches the content of a pair's value block.
    pub(super) fn values(&mut self, pair: usize) -> Result<Bytes> {
        let (Range { start, end }, file) = (self.pairs[pair].values.clone(), self.file);
        if start < self.fetched_at || end > self.fetched_at + self.fetched.len() as u64 {
            let until = file.bytes.min(end + self.read_ahead_bytes);
            self.fetched = self
                .repository
                .read(&file.name, file.offset + start..file.offset + until)?;
            self.fetched_at = start;
        }
        // A truncated file gives a short block, which fails its check.
        let within = |offset: u64| self.fetched.len().min((offset - self.fetched_at) as usize);
        let block = self.fetched.slice(within(start)..within(end));
        self.content(2 * pair + 2, block)
    }

    /// The record of an entry, from the values of its pair. It has no version.
    pub(super) fn record(&self, entry: &Entry, values: &Bytes) -> Result<Record> {
        let body = entry.summary.map_or(Some(Body::Tombstone), |summary| {
            let value = values.get(entry.offset..)?.get(..summary.length)?;
            let value = (xxh3_64(value) == summary.hash).then(|| values.slice_ref(value))?;
            Some(match summary.collection {
                Some(collection) => Body::Collection(collection, value),
                None => Body::Value(value),
            })
        });
        let Some(body) = body else {
            let key = shown(&entry.key);
            return self.malformed(format!("the value of {key} does not match its hash"));
        };
        Ok(Record {
            key: entry.key.clone(),
            version: Version::default(),
            epoch: Epoch(0),
            expires_at_ms: entry.summary.and_then(|it| it.expires_at_ms),
            body,
        })
    }
}

fn pairs_of(file: &DataFile, mut index: Bytes, mut key_blocks: Bytes) -> Option<Vec<Pair>> {
    let (mut pairs, mut at) = (Vec::<Pair>::new(), file.values_at);
    while !index.is_empty() {
        let keys = take(&mut key_blocks, index.try_get_u32().ok()? as usize)?;
        let end = at.checked_add(index.try_get_u32().ok()?.into())?;
        let last_key = take_key(&mut index)?;
        if keys.is_empty() || pairs.last().is_some_and(|it| it.last_key >= last_key) {
            return None;
        }
        pairs.push(Pair {
            keys,
            values: std::mem::replace(&mut at, end)..end,
            last_key,
        });
    }
    let ends_right = at == file.bytes && pairs.last()?.last_key == file.last_key.0;
    (ends_right && key_blocks.is_empty()).then_some(pairs)
}

/// Reads whole files, several at a time, and compares their lengths and hashes with the manifest's.
/// `checked` gets the index of each, and what is wrong with it.
pub(super) fn check_each<'a>(
    repository: &Repository<'_>,
    files: impl IntoIterator<Item = &'a DataFile>,
    mut checked: impl FnMut(usize, Option<String>) -> Result<()>,
) -> Result<()> {
    let mut files = files.into_iter().enumerate().peekable();
    while files.peek().is_some() {
        let (mut group, mut parts, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some((at, file)) =
            files.next_if(|_| group.len() < CHECKED_FILES_MAX && bytes < CHECKED_BYTES)
        {
            parts.push((file.name.clone(), file.offset..file.offset + file.bytes + 1));
            group.push((at, file));
            bytes += file.bytes;
        }
        for ((at, file), content) in group.into_iter().zip(repository.store.get_all(&parts)?) {
            let named = |why| format!("{}: {why}", repository.store.place(&file.name));
            checked(at, fault_of(file, content).map(named))?;
        }
    }
    Ok(())
}

/// As [`check_each`], but a fault is an error.
pub(super) fn check_all(repository: &Repository<'_>, files: &[DataFile]) -> Result<()> {
    check_each(repository, files, |_, fault| {
        fault.map_or(Ok(()), bad_input)
    })
}

fn fault_of(file: &DataFile, content: Option<Bytes>) -> Option<String> {
    let Some(content) = content else {
        return Some("the file is missing".to_owned());
    };
    let (length, expected) = (content.len() as u64, file.bytes);
    (!file.hash.matches(content)).then(|| match length < expected {
        true => format!("the file is truncated: it has {length} of {expected} bytes"),
        false => "the file is damaged: its hash differs from that in the manifest".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::super::Store;
    use super::super::layers::Layers;
    use super::*;
    use crate::tests::Memory;
    use mds_transfer::Error;

    fn garble(bytes: &mut Vec<u8>, random: &mut SplitMix64) {
        let at = random.below(bytes.len() as u64) as usize;
        match random.below(4) {
            0 => bytes.truncate(at),
            1 => bytes[at..].iter_mut().take(4).for_each(|it| *it = u8::MAX),
            2 => bytes.insert(at, random.below(256) as u8),
            _ => bytes[at] = random.below(24) as u8,
        }
    }

    /// The checksums are right, as if a faulty writer had made the file.
    #[test]
    fn any_content_of_a_block_is_read_in_order_or_refused() {
        let mut refused = 0;
        for seed in 0..1_500 {
            let (mut random, store) = (SplitMix64::new(seed), Memory::default());
            let (repository, sizes) = (store.repository(None), Sizes::default());
            let mut writer = Writer::new(&repository, "f".to_owned(), sizes).unwrap();
            let garbled = random.below(9);
            for pair in 0..3 {
                for number in 0..4 {
                    let value = [pair, number, 7];
                    let summary = Summary {
                        collection: (number == 1).then_some(Collection::Set),
                        expires_at_ms: None,
                        length: value.len(),
                        hash: xxh3_64(&value),
                    };
                    let value = (number != 2).then_some((summary, &value[..]));
                    writer.add(&[pair, number], value).unwrap();
                }
                match garbled.checked_sub(3 * u64::from(pair)) {
                    Some(0) => garble(&mut writer.keys, &mut random),
                    Some(1) => garble(&mut writer.values, &mut random),
                    _ => {}
                }
                writer.end_pair().unwrap();
            }
            if garbled % 3 == 2 {
                garble(&mut writer.index, &mut random);
            }
            let (file, parts) = writer.finish().unwrap();
            store.put("f", parts).unwrap();
            let files = [vec![file]];
            let (mut layers, mut last) = (Layers::new(&repository, &files), Bytes::new());
            let read = layers.seek(&[]).and_then(|()| {
                while let Some(record) = layers.record()? {
                    assert!(record.key > last, "seed {seed}");
                    assert!(record.value().is_some_and(|it| it[2] == 7), "seed {seed}");
                    last = record.key;
                    layers.advance()?;
                }
                layers.find(&[1, 1])
            });
            match read {
                Err(Error::Input(why)) => refused += usize::from(why.starts_with("memory/f: ")),
                other => drop(other.unwrap()),
            }
        }
        assert!(refused > 1_000, "{refused}");
    }
}

//! The bodies of the routes `/v1/load` and `/v1/records`.
//!
//! Keys and values travel in lists of byte strings: each has its length before it, in four
//! big-endian bytes. The rest is JSON.

use bytes::{Buf, BufMut, Bytes};
use mds_exec::{LoadBatch, Loaded, Program};
use mds_types::Record;
use mds_types::changes::{self, ChangePage, PARTITIONS_MAX};
use mds_types::database::DatabaseCount;
use serde::{Deserialize, Serialize};

use crate::{Keyspace, Page};

/// The longest body of a request. Batches may exceed it by [`State::element_bytes_max`].
pub const BODY_BYTES_MAX: usize = mds_types::limits::FRAME_BYTES_MAX;

/// The most batches in one request, and the most keys that one request reads.
pub const ITEMS_MAX: usize = 256;

const LENGTH_BYTES: usize = 4;

/// Keyspaces that are closed to clients.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// The requests of the loading program carry it.
    pub id: u64,
    /// The databases of the single-Redis port, in ascending order.
    pub databases: Vec<u8>,
    /// Whether the keys of the Cluster port belong to it.
    pub cluster_keys: bool,
    /// The state of the loading program.
    pub note: String,
}

impl Load {
    /// Its keyspaces.
    pub fn keyspaces(&self) -> Vec<Keyspace> {
        let databases = self.databases.iter().copied().map(Some);
        databases.chain(self.cluster_keys.then_some(None)).collect()
    }
}

/// The response to `GET /v1/load`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct State {
    /// The load, if there is one.
    pub load: Option<Load>,
    /// The number of partitions.
    pub partition_count: u16,
    /// The number of databases. Older nodes omit it.
    #[serde(default)]
    pub databases: DatabaseCount,
    /// This node's limit on the size of a value.
    pub value_bytes_max: usize,
    /// Its limit on the size of an element in a database, if databases take large values.
    #[serde(default)]
    pub element_bytes_max: Option<usize>,
    /// Always true, like the three other flags. The command line of 0.6.0 reads them.
    #[serde(default)]
    pub has_cuts: bool,
    /// A store is damaged that has the only copy of its data, so live reads may give older values.
    #[serde(default)]
    pub is_only_copy_damaged: bool,
    /// It allows [`Change::prefixes`].
    #[serde(default)]
    pub has_prefixes: bool,
    /// It allows `POST /v1/load/flush`.
    #[serde(default)]
    pub has_flush: bool,
    /// It allows the load of a [handover](crate::handover). False below feature level 14.
    #[serde(default)]
    pub has_handover: bool,
    /// All members know the commands that load each tree of a sorted set apart.
    #[serde(default)]
    pub has_split_sorted_sets: bool,
}

/// The body of `PUT /v1/load`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// The present load. The change is refused if that is another.
    pub was: Option<Load>,
    /// The load from now on.
    pub becomes: Option<Load>,
    /// A load that begins with prefixes closes only the keys that have one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<Vec<u8>>,
}

/// What became of one batch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Its commands have taken effect.
    Applied,
    /// Nothing was done, because its marker has this position.
    Elsewhere(u128),
    /// Nothing was done, because the command with this index failed.
    Failed(usize, String),
    /// Nothing was done, because it exceeds a limit. A smaller batch may not.
    TooLarge(String),
    /// It may or may not have taken effect. It is safe to send it again.
    Retry(String),
}

impl From<Loaded> for Outcome {
    fn from(loaded: Loaded) -> Outcome {
        match loaded {
            Loaded::Applied => Outcome::Applied,
            Loaded::Elsewhere(position) => Outcome::Elsewhere(position),
            Loaded::Failed(at, why) => Outcome::Failed(at, why),
        }
    }
}

/// Encodes a list of byte strings.
pub fn join<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut out = Vec::new();
    parts
        .into_iter()
        .for_each(|part| put_part(&mut out, part.as_ref()));
    out
}

fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    out.extend_from_slice(&(part.len() as u32).to_be_bytes());
    out.extend_from_slice(part);
}

/// Adds a part that `write` appends in place, which saves a copy of it.
fn put_part_with(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.put_u32(0);
    let start = out.len();
    write(out);
    let length = (out.len() - start) as u32;
    out[start - LENGTH_BYTES..start].copy_from_slice(&length.to_be_bytes());
}

/// Decodes a list of at most `count_max` byte strings, which share the memory of `bytes`.
pub fn split(mut bytes: Bytes, count_max: usize) -> Option<Vec<Bytes>> {
    let mut parts = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.try_get_u32().ok()? as usize;
        let is_valid = length <= bytes.len() && parts.len() < count_max;
        parts.push(is_valid.then(|| bytes.split_to(length))?);
    }
    Some(parts)
}

/// A list with one list for each batch: its database or nothing, then its words.
pub fn encode_batches(batches: &[(Keyspace, LoadBatch)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (keyspace, batch) in batches {
        let words = batch.words();
        put_part_with(&mut out, |out| {
            put_part(out, keyspace.as_slice());
            out.reserve(words.iter().map(|word| LENGTH_BYTES + word.len()).sum());
            words.iter().for_each(|word| put_part(out, word));
        });
    }
    out
}

/// Reads what [`encode_batches`] wrote.
///
/// # Errors
/// What is wrong with the body.
pub fn decode_batches(body: Bytes) -> Result<Vec<(Keyspace, Program)>, String> {
    const WRONG: &str = "the body is not a list of batches";
    let decode = |batch| {
        let words = split(batch, usize::MAX).ok_or(WRONG)?;
        let (keyspace, words) = words.split_first().ok_or(WRONG)?;
        let program = Program::parse(words)?;
        program.load().ok_or(WRONG)?;
        Ok((keyspace.first().copied(), program))
    };
    split(body, ITEMS_MAX)
        .ok_or(WRONG)?
        .into_iter()
        .map(decode)
        .collect()
}

fn encode_record(record: &Record) -> Vec<u8> {
    let mut out = Vec::with_capacity(record.encoded_len());
    record.encode(&mut out);
    out
}

/// A list of the key after which the scan continues, or nothing, and then the records.
pub fn encode_page(page: &Page) -> Vec<u8> {
    let next = page.next.as_deref().unwrap_or_default().to_vec();
    join(std::iter::once(next).chain(page.records.iter().map(encode_record)))
}

/// Reads what [`encode_page`] wrote.
pub fn decode_page(body: Bytes) -> Option<Page> {
    let mut parts = split(body, usize::MAX)?.into_iter();
    Some(Page {
        next: Some(parts.next()?).filter(|key| !key.is_empty()),
        records: parts
            .map(|it| Record::decode(it).ok())
            .collect::<Option<_>>()?,
    })
}

/// A list with one list for each page, which is empty if the changes are unknown. Otherwise it has
/// the frontier as JSON, the key after which the read continues or nothing, and the records. Each
/// has the number of its copies before it, in one byte.
pub fn encode_changes(pages: &[Option<ChangePage>]) -> Vec<u8> {
    let mut out = Vec::new();
    for page in pages {
        put_part_with(&mut out, |out| {
            page.iter().for_each(|page| put_changes(out, page))
        });
    }
    out
}

fn put_changes(out: &mut Vec<u8>, page: &ChangePage) {
    put_part(out, &serde_json::to_vec(&page.frontier).unwrap_or_default());
    put_part(out, page.next.as_deref().unwrap_or_default());
    let lengths = page
        .changes
        .iter()
        .map(|change| change.record.encoded_len());
    out.reserve(lengths.map(|length| LENGTH_BYTES + 1 + length).sum());
    for change in &page.changes {
        put_part_with(out, |out| {
            out.push(change.copies);
            change.record.encode(out);
        });
    }
}

/// Reads what [`encode_changes`] wrote.
pub fn decode_changes(body: Bytes) -> Option<Vec<Option<ChangePage>>> {
    let change = |mut part: Bytes| {
        let (copies, record) = (part.try_get_u8().ok()?, Record::decode(part).ok()?);
        Some(changes::Change { record, copies })
    };
    let decode = |page| {
        let mut parts = split(page, usize::MAX)?.into_iter();
        let Some(frontier) = parts.next() else {
            return Some(None);
        };
        Some(Some(ChangePage {
            frontier: serde_json::from_slice(&frontier).ok()?,
            next: Some(parts.next()?).filter(|key| !key.is_empty()),
            changes: parts.map(change).collect::<Option<_>>()?,
        }))
    };
    split(body, PARTITIONS_MAX)?
        .into_iter()
        .map(decode)
        .collect()
}

/// A list with a record, or nothing, for each key.
pub fn encode_records(records: &[Option<Record>]) -> Vec<u8> {
    join(
        records
            .iter()
            .map(|it| it.as_ref().map(encode_record).unwrap_or_default()),
    )
}

/// Reads what [`encode_records`] wrote.
pub fn decode_records(body: Bytes) -> Option<Vec<Option<Record>>> {
    let decode = |part: Bytes| match part.is_empty() {
        true => Some(None),
        false => Record::decode(part).ok().map(Some),
    };
    split(body, ITEMS_MAX)?.into_iter().map(decode).collect()
}

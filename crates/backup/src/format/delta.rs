//! A delta: the difference between two instants, for all partitions.
//!
//! ```text
//! deltas/BASE/FROM-TO      header | head | its first data file
//! deltas/BASE/FROM-TO.N    its other data files, if it is large
//! ```
//!
//! Keys have their partition before them. The deltas of a base are the edges of a graph of
//! instants, and any path from the base to an instant gives the same data. A merged delta is a
//! shortcut. One whose upload seemed to fail is a dead end, and no less valid.
//!
//! **Invariant**: a delta exists once its head does, which is stored last.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_transfer::{Result, bad_input};
use serde::{Deserialize, Serialize};

use super::data_file::{Summary, Writer};
use super::diff::Target;
use super::events::{Event, Outline};
use super::manifest::{DataFile, is_layer, time_of};
use super::outbox::Outbox;
use super::{FILE_BYTES_MAX, Host, Repository, Sizes};

pub(super) const DELTAS: &str = "deltas";

/// The instants that a delta leads from and to.
pub(super) type Edge = (u64, u64);

/// The last snapshot before a time without any, and the first after it, which has found changes.
pub(super) type Hole = (u64, u64);

/// The head of a delta.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Delta {
    pub(super) from_ms: u64,
    /// The keyspaces at the instant that it leads to.
    pub(super) outline: Outline,
    pub(super) feature_level: u32,
    pub(super) users: BTreeMap<String, String>,
    pub(super) database_limits: BTreeMap<u8, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) volatile_limits: BTreeMap<u8, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) size_caps: BTreeMap<u8, u64>,
    /// The latest since the base.
    pub(super) events: Vec<Event>,
    /// All since the base, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) holes: Vec<Hole>,
    /// Whether any delta since the base has a record.
    #[serde(default)]
    pub(super) has_changes: bool,
    /// Its follower stores another delta within this time, if it is running. `None` in format 2.
    #[serde(default)]
    pub(super) next_within_ms: Option<u64>,
    /// Its follower has stopped after it.
    #[serde(default)]
    pub(super) is_last: bool,
    /// The cluster had noted that its backup reaches this time. A cluster that knows less is a copy
    /// of an earlier state.
    #[serde(default)]
    pub(super) noted_ms: u64,
    /// How often its records were merged.
    pub(super) merges: u8,
    pub(super) files: Vec<DataFile>,
}

pub(super) fn name_of(base: &str, (from_ms, to_ms): Edge) -> String {
    format!("{DELTAS}/{base}/{from_ms}-{to_ms}")
}

/// The base and the edge of any file of a delta.
pub(super) fn owner_of(name: &str) -> Option<(&str, Edge)> {
    let (base, rest) = name
        .strip_prefix(DELTAS)?
        .strip_prefix('/')?
        .split_once('/')?;
    let (from, to) = rest.split('.').next()?.split_once('-')?;
    let edge = (from.parse().ok()?, to.parse().ok()?);
    time_of(base)
        .filter(|_| edge.0 < edge.1)
        .map(|_| (base, edge))
}

impl Delta {
    pub(super) fn edge(&self) -> Edge {
        (self.from_ms, self.outline.at_ms)
    }

    /// Reads a head. It does not check the data files.
    pub(super) fn read(repository: &Repository<'_>, base: &str, edge: Edge) -> Result<Delta> {
        let name = name_of(base, edge);
        let mut file = repository.read(&name, 0..FILE_BYTES_MAX)?;
        let length = file.len();
        let delta = repository
            .take_document(&name, &mut file)
            .and_then(|mut it: Delta| {
                let mut files = it.files.iter().enumerate();
                let are_own = files.all(|(at, file)| file.name == part_name(&name, at));
                if it.edge() != edge || !are_own || !is_layer(&it.files) {
                    return bad_input("its head is malformed");
                }
                if it.files.first().map_or(0, |it| it.bytes) != file.len() as u64 {
                    return bad_input("the file is truncated, or has bytes behind its end");
                }
                it.place_first_file(length - file.len());
                Ok(it)
            });
        repository.in_file(&name, delta)
    }

    fn place_first_file(&mut self, offset: usize) {
        if let Some(first) = self.files.first_mut() {
            first.offset = offset as u64;
        }
    }
}

/// Writes one delta.
pub(super) struct DeltaWriter<'a> {
    repository: &'a Repository<'a>,
    host: &'a dyn Host,
    name: String,
    sizes: Sizes,
    writer: Option<Writer>,
    files: Vec<DataFile>,
    /// The bytes of the first data file, which waits for the head.
    first: Vec<Bytes>,
    outbox: Outbox<'a>,
    key: Vec<u8>,
    read_bytes: u64,
}

fn part_name(name: &str, number: usize) -> String {
    match number {
        0 => name.to_owned(),
        _ => format!("{name}.{number}"),
    }
}

impl<'a> DeltaWriter<'a> {
    pub(super) fn new(
        repository: &'a Repository<'a>,
        host: &'a dyn Host,
        name: String,
        mut sizes: Sizes,
    ) -> DeltaWriter<'a> {
        // A reader holds one file of each delta on its path.
        sizes.file_bytes /= 2;
        DeltaWriter {
            repository,
            host,
            name,
            sizes,
            writer: None,
            files: Vec::new(),
            first: Vec::new(),
            outbox: Outbox::new(repository.store, sizes),
            key: Vec::new(),
            read_bytes: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writer.is_none() && self.files.is_empty()
    }

    fn end_file(&mut self) -> Result<()> {
        let Some((file, parts)) = self.writer.take().map(Writer::finish).transpose()? else {
            return Ok(());
        };
        match self.files.is_empty() {
            true => self.first = parts,
            false => self.outbox.push(&file, parts)?,
        }
        self.files.push(file);
        Ok(())
    }

    /// Stores the delta with this head, and returns the head with its files.
    pub(super) fn finish(mut self, mut delta: Delta) -> Result<Delta> {
        self.end_file()?;
        self.outbox.flush()?;
        delta.files = self.files;
        let head = self.repository.encode_document(&self.name, &delta)?;
        delta.place_first_file(head.iter().map(Bytes::len).sum());
        self.repository
            .store
            .put(&self.name, [head, self.first].concat())?;
        Ok(delta)
    }
}

impl Target for DeltaWriter<'_> {
    fn add(&mut self, partition: u16, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()> {
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => {
                let name = part_name(&self.name, self.files.len());
                none.insert(Writer::new(self.repository, name, self.sizes)?)
            }
        };
        self.key.clear();
        self.key.extend(partition.to_be_bytes());
        self.key.extend_from_slice(key);
        writer.add(&self.key, value)?;
        // The files of a delta do not grow, because a reader fetches them whole.
        match writer.is_full(0) {
            true => self.end_file().and_then(|()| self.tick(0)),
            false => Ok(()),
        }
    }

    fn tick(&mut self, bytes: u64) -> Result<()> {
        self.read_bytes += bytes;
        self.host
            .progress("storing a delta", (self.read_bytes, 0), "bytes")
    }
}

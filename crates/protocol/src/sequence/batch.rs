//! A batch, and its binary form on the wire and in the WAL. Numbers are little-endian.
//!
//! ```text
//! batch     format 1 | id | previous | previous epoch 8 | epoch 8 | top 8 | legacy epoch 8 |
//!           legacy stamp 8 | database | reload | flush | commits | length 4 | sessions |
//!           (length 4 | record)*
//! database  flushed 8 | flags 1 | keys 8, all ones if unknown        not in format 1
//! reload    timestamp 8                                              only with its flag
//! flush     ID 8 | scope 1 | time 8                                  only with its flag
//! id        origin's timestamp 8 | origin's node 8 | number 8
//! commits   count 4 | (node 8 | id)*
//! ```

use bytes::{Buf, BufMut, Bytes};
use mds_types::flush::FlushRecord;
use mds_types::{Body, DecodeError, Epoch, Hlc, NodeId, Record, Version};

const FORMAT_1: u8 = 1;

/// It needs feature level 11, and is written only for a header that format 1 cannot hold.
const FORMAT_2: u8 = 2;

/// Format 2 for a batch that was made during a load. It needs feature level 14.
const FORMAT_3: u8 = 3;

/// Format 2 for a database with search indexes. It needs feature level 14.
const FORMAT_4: u8 = 4;

/// The format of a reload, and of a database whose last flush has an ID. It needs feature level 15.
const FORMAT_5: u8 = 5;

/// The flags. Formats 4 and 5 have the second, and format 5 has all.
const IS_FLUSH: u8 = 1;
const IS_LOADING: u8 = 2;
const HAS_INDEXES: u8 = 4;
const HAS_RELOAD_STAMP: u8 = 8;
const HAS_FLUSH_RECORD: u8 = 16;

const TRUNCATED: DecodeError = DecodeError::Truncated("batch");

/// The name of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BatchId {
    /// The ballot under which it was made. Proposing it again does not change this.
    pub origin: Version,
    /// Its place in the sequence, from 1.
    pub number: u64,
}

/// For each acceptor, the last committed batch whose quorum included it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Commits(Vec<(NodeId, BatchId)>);

/// A batch without its records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Header {
    /// Its name.
    pub id: BatchId,
    /// The batch before it.
    pub previous: BatchId,
    /// No earlier batch has a later epoch.
    pub previous_epoch: Epoch,
    /// None of its records has a later epoch.
    pub epoch: Epoch,
    /// No record of this or an earlier batch has a greater timestamp.
    pub top: Hlc,
    /// No record from before the first batch has a later epoch. Zero if there are none.
    pub legacy_epoch: Epoch,
    /// The records of all batches have greater timestamps.
    pub legacy_stamp: Hlc,
    /// The timestamp of the last flush before it, or zero.
    pub flushed: Hlc,
    /// It deletes all keys whose timestamps are below [`Header::flushed_after`].
    pub is_flush: bool,
    /// The timestamp of its flush, if it has records too.
    pub reload_stamp: Option<Hlc>,
    /// The flush of [`Header::flushed_after`], unless that was before feature level 15.
    pub last_flush: Option<FlushRecord>,
    /// An import or a restore had closed the database, so no client has seen the state after it.
    pub is_loading: bool,
    /// The database has search indexes after it.
    pub has_indexes: bool,
    /// The number of keys after it, if that is known.
    pub keys: Option<u64>,
    /// What was committed before it.
    pub commits: Commits,
    /// The replies that a later sequencer needs, so that no command runs twice.
    pub sessions: Bytes,
}

/// The effects of some commands, which are committed together or not at all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    header: Header,
    /// Sorted by key, one for each.
    writes: Vec<Record>,
    bytes: Bytes,
    header_bytes: usize,
}

pub(super) fn put_version(version: Version, out: &mut impl BufMut) {
    out.put_u64_le(version.hlc.0);
    out.put_u64_le(version.node.0);
}

pub(super) fn take_u64(bytes: &mut Bytes) -> Result<u64, DecodeError> {
    bytes.try_get_u64_le().map_err(|_| TRUNCATED)
}

pub(super) fn take_version(bytes: &mut Bytes) -> Result<Version, DecodeError> {
    Ok(Version {
        hlc: Hlc(take_u64(bytes)?),
        node: NodeId(take_u64(bytes)?),
    })
}

pub(super) fn take_format(bytes: &mut Bytes) -> Result<(), DecodeError> {
    match bytes.try_get_u8().map_err(|_| TRUNCATED)? {
        FORMAT_1 => Ok(()),
        other => Err(DecodeError::UnknownFormat(other)),
    }
}

pub(super) fn put_format(out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
}

fn take_sized(bytes: &mut Bytes) -> Result<Bytes, DecodeError> {
    match bytes.try_get_u32_le() {
        Ok(length) if length as usize <= bytes.len() => Ok(bytes.split_to(length as usize)),
        _ => Err(TRUNCATED),
    }
}

impl BatchId {
    /// Appends the binary form.
    pub fn put(self, out: &mut impl BufMut) {
        put_version(self.origin, out);
        out.put_u64_le(self.number);
    }

    /// Takes the binary form off the front of `bytes`.
    ///
    /// # Errors
    /// If it is truncated.
    pub fn take(bytes: &mut Bytes) -> Result<BatchId, DecodeError> {
        Ok(BatchId {
            origin: take_version(bytes)?,
            number: take_u64(bytes)?,
        })
    }
}

impl Commits {
    /// Whether they show that this batch is committed.
    pub fn include(&self, id: BatchId) -> bool {
        let mut known = self.0.iter();
        known.any(|(_, it)| it.origin == id.origin && it.number >= id.number)
    }

    /// These commits, and that of a batch by this quorum.
    #[must_use]
    pub fn with(&self, quorum: impl IntoIterator<Item = NodeId>, id: BatchId) -> Commits {
        let mut commits = self.0.clone();
        for node in quorum {
            commits.retain(|(other, _)| *other != node);
            commits.push((node, id));
        }
        Commits(commits)
    }

    /// Forgets the nodes that are no acceptors any more.
    pub fn retain(&mut self, acceptors: &[NodeId]) {
        self.0.retain(|(node, _)| acceptors.contains(node));
    }

    /// Appends the binary form.
    pub fn put(&self, out: &mut impl BufMut) {
        out.put_u32_le(self.0.len() as u32);
        for (node, id) in &self.0 {
            out.put_u64_le(node.0);
            id.put(out);
        }
    }

    /// Takes the binary form off the front of `bytes`.
    ///
    /// # Errors
    /// If it is truncated.
    pub fn take(bytes: &mut Bytes) -> Result<Commits, DecodeError> {
        let count = bytes.try_get_u32_le().map_err(|_| TRUNCATED)?;
        let one = |_| Ok((NodeId(take_u64(bytes)?), BatchId::take(bytes)?));
        (0..count).map(one).collect::<Result<_, _>>().map(Commits)
    }
}

impl Header {
    /// The header of the next batch, made under `ballot` after these commits.
    #[must_use]
    pub fn next(&self, ballot: Version, commits: Commits, sessions: Bytes) -> Header {
        Header {
            id: BatchId {
                origin: ballot,
                number: self.id.number + 1,
            },
            previous: self.id,
            previous_epoch: self.epoch,
            flushed: self.flushed_after(),
            is_flush: false,
            reload_stamp: None,
            commits,
            sessions,
            ..*self
        }
    }

    /// The timestamp of the last flush, once this batch is committed.
    pub fn flushed_after(&self) -> Hlc {
        if self.is_flush {
            self.reload_stamp.unwrap_or(self.top)
        } else {
            self.flushed
        }
    }
}

impl Default for Batch {
    /// The batch with number 0, which precedes every sequence.
    fn default() -> Batch {
        Batch::new(Header::default(), Vec::new())
    }
}

impl Batch {
    /// `writes` are sorted by key, one for each. They then share the memory of the binary form.
    pub fn new(header: Header, mut writes: Vec<Record>) -> Batch {
        let lengths = writes.iter().map(|record| 4 + record.encoded_len());
        let mut out = Vec::with_capacity(256 + header.sessions.len() + lengths.sum::<usize>());
        let format = if header.reload_stamp.is_some() || header.last_flush.is_some() {
            FORMAT_5
        } else if header.has_indexes {
            FORMAT_4
        } else if header.is_loading {
            FORMAT_3
        } else if header.flushed_after() > Hlc(0) || header.keys.is_some() {
            FORMAT_2
        } else {
            FORMAT_1
        };
        out.put_u8(format);
        header.id.put(&mut out);
        header.previous.put(&mut out);
        for number in [header.previous_epoch.0, header.epoch.0, header.top.0] {
            out.put_u64_le(number);
        }
        out.put_u64_le(header.legacy_epoch.0);
        out.put_u64_le(header.legacy_stamp.0);
        if format != FORMAT_1 {
            out.put_u64_le(header.flushed.0);
            let is_loading = header.is_loading && format >= FORMAT_4;
            let has_indexes = header.has_indexes && format == FORMAT_5;
            out.put_u8(
                IS_FLUSH * u8::from(header.is_flush)
                    + IS_LOADING * u8::from(is_loading)
                    + HAS_INDEXES * u8::from(has_indexes)
                    + HAS_RELOAD_STAMP * u8::from(header.reload_stamp.is_some())
                    + HAS_FLUSH_RECORD * u8::from(header.last_flush.is_some()),
            );
            out.put_u64_le(header.keys.unwrap_or(u64::MAX));
        }
        if let Some(stamp) = header.reload_stamp {
            out.put_u64_le(stamp.0);
        }
        if let Some(flush) = header.last_flush {
            flush.put(&mut out);
        }
        header.commits.put(&mut out);
        out.put_u32_le(header.sessions.len() as u32);
        out.put_slice(&header.sessions);
        let header_bytes = out.len();
        for record in &writes {
            out.put_u32_le(record.encoded_len() as u32);
            record.encode(&mut out);
        }
        let (bytes, mut end) = (Bytes::from(out), header_bytes);
        for record in &mut writes {
            end += 4 + record.encoded_len();
            let mut key_end = end;
            if let Body::Value(value) | Body::Collection(_, value) = &mut record.body {
                key_end -= value.len();
                *value = bytes.slice(key_end..end);
            }
            record.key = bytes.slice(key_end - record.key.len()..key_end);
        }
        Batch {
            header,
            writes,
            bytes,
            header_bytes,
        }
    }

    /// Reads the binary form. The records share its memory.
    ///
    /// # Errors
    /// If it is truncated, malformed, or of a newer format.
    pub fn decode(bytes: Bytes) -> Result<Batch, DecodeError> {
        let rest = &mut bytes.clone();
        let format = rest.try_get_u8().map_err(|_| TRUNCATED)?;
        if !(FORMAT_1..=FORMAT_5).contains(&format) {
            return Err(DecodeError::UnknownFormat(format));
        }
        let mut header = Header {
            id: BatchId::take(rest)?,
            previous: BatchId::take(rest)?,
            previous_epoch: Epoch(take_u64(rest)?),
            epoch: Epoch(take_u64(rest)?),
            top: Hlc(take_u64(rest)?),
            legacy_epoch: Epoch(take_u64(rest)?),
            legacy_stamp: Hlc(take_u64(rest)?),
            is_loading: format == FORMAT_3,
            has_indexes: format == FORMAT_4,
            ..Header::default()
        };
        if format != FORMAT_1 {
            header.flushed = Hlc(take_u64(rest)?);
            let flags = rest.try_get_u8().map_err(|_| TRUNCATED)?;
            header.is_flush = flags & IS_FLUSH != 0;
            header.is_loading |= flags & IS_LOADING != 0;
            header.has_indexes |= flags & HAS_INDEXES != 0;
            header.keys = Some(take_u64(rest)?).filter(|keys| *keys != u64::MAX);
            if flags & HAS_RELOAD_STAMP != 0 {
                header.reload_stamp = Some(Hlc(take_u64(rest)?));
            }
            if flags & HAS_FLUSH_RECORD != 0 {
                header.last_flush = Some(FlushRecord::take(rest)?);
            }
        }
        (header.commits, header.sessions) = (Commits::take(rest)?, take_sized(rest)?);
        let header_bytes = bytes.len() - rest.len();
        let mut writes = Vec::new();
        while !rest.is_empty() {
            writes.push(Record::decode(take_sized(rest)?)?);
        }
        let is_covered = |it: &Record| it.version.hlc <= header.top && it.epoch <= header.epoch;
        if !writes.is_sorted_by(|a, b| a.key < b.key) || !writes.iter().all(is_covered) {
            return Err(DecodeError::Malformed("batch"));
        }
        Ok(Batch {
            header,
            writes,
            bytes,
            header_bytes,
        })
    }

    /// Its name.
    pub fn id(&self) -> BatchId {
        self.header.id
    }

    /// All but its records.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Its records, sorted by key.
    pub fn writes(&self) -> &[Record] {
        &self.writes
    }

    /// Whether it has records, or is a flush.
    pub fn changes_keys(&self) -> bool {
        !self.writes.is_empty() || self.header.is_flush
    }

    /// Its record of a key.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        let found = self.writes.binary_search_by(|it| it.key[..].cmp(key));
        found.ok().map(|index| &self.writes[index])
    }

    /// The binary form.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The binary form of each record, in order.
    pub fn encoded_writes(&self) -> impl Iterator<Item = Bytes> {
        let mut rest = self.bytes.slice(self.header_bytes..);
        std::iter::from_fn(move || take_sized(&mut rest).ok())
    }

    /// The earliest epoch of its records, if it has any.
    pub fn first_epoch(&self) -> Option<Epoch> {
        self.writes.iter().map(|record| record.epoch).min()
    }

    /// The same batch without its records, in memory of its own.
    pub(super) fn without_writes(&self) -> Batch {
        let bytes = Bytes::copy_from_slice(&self.bytes[..self.header_bytes]);
        let sessions = bytes.slice(bytes.len() - self.header.sessions.len()..);
        Batch {
            header: Header {
                commits: self.header.commits.clone(),
                sessions,
                ..self.header
            },
            writes: Vec::new(),
            bytes,
            header_bytes: self.header_bytes,
        }
    }
}

//! Writes files and dumps in the oldest version that holds their data.
//!
//! A value's count precedes its pieces and is known only after them. So it always takes five bytes,
//! and is filled in at the end, as are the file's version and checksum.

use std::io::{Cursor, SeekFrom};

use bytes::Bytes;
use mds_commands::rdb::{
    CHECKSUM, COMMON_VERSION, FIELD_EXPIRY_VERSION, NEW_STREAMS_VERSION, NODE_ENTRIES,
    VALKEY_VERSION, form, json, put_node, put_state, put_state_without_counters, with_footer,
};

use super::{code, header, put_length, put_string};
use crate::builder::{Command, word};
use crate::error::{refuse, shown};
use crate::output::{Destination, Output, Storage};
use crate::value::Id;
use crate::{Key, Kind, Piece, Result, Sink};

/// The version of Redis 6, which holds the five basic types.
const BASIC_VERSION: u16 = 9;

/// The bytes at which a node of a stream is full, as in Redis.
const NODE_BYTES: usize = 4 * 1024;

/// A shorter value stays in memory until it ends, so that its count needs no later correction.
const BUFFERED_VALUE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Which server must read what the common version cannot hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// Redis 7.4 for hash fields that expire, Redis 8.8 for the new state of streams.
    Redis,
    /// Valkey 9 for hash fields that expire.
    Valkey,
    /// As `Redis`, but streams lose their counters, so that Redis 6 reads them too.
    Redis6,
}

/// A value that is being written.
struct Value {
    kind: Kind,
    dialect: Dialect,
    type_at: u64,
    /// The position of the count. A Redis hash has its first expiry before that.
    count_at: u64,
    count: u64,
    version: u16,
    /// The entries of a stream: their number, the first ID, and those of the open node.
    length: u64,
    first: Option<Id>,
    node: Vec<(Id, Vec<Bytes>)>,
    node_bytes: usize,
}

impl Value {
    fn begin<F: Destination>(
        out: &mut Output<F>,
        kind: Kind,
        name: Option<&[u8]>,
        to: Dialect,
    ) -> Self {
        let (form, version) = match (kind, to) {
            (Kind::String, _) => (form::STRING, BASIC_VERSION),
            (Kind::Json, _) => (form::MODULE, COMMON_VERSION),
            (Kind::List, _) => (form::LIST, BASIC_VERSION),
            (Kind::Set, _) => (form::SET, BASIC_VERSION),
            (Kind::Hash, _) => (form::HASH, BASIC_VERSION),
            (Kind::SortedSet, _) => (form::SORTED_SET, BASIC_VERSION),
            (Kind::Stream, Dialect::Redis6) => (form::STREAM, BASIC_VERSION),
            (Kind::Stream, _) => (form::STREAM_COUNTED, COMMON_VERSION),
            (Kind::ExpiringHash, Dialect::Redis | Dialect::Redis6) => {
                (form::HASH_WITH_EXPIRY, FIELD_EXPIRY_VERSION)
            }
            (Kind::ExpiringHash, Dialect::Valkey) => {
                (form::VALKEY_HASH_WITH_EXPIRY, VALKEY_VERSION)
            }
        };
        let type_at = out.position();
        out.buffer.push(form);
        name.inspect(|name| put_string(&mut out.buffer, name));
        if form == form::HASH_WITH_EXPIRY {
            // Expiries are written as their distance from this one, plus 1.
            out.buffer.extend(1_u64.to_le_bytes());
        }
        let count_at = out.position();
        if kind != Kind::Json {
            out.buffer.extend([0x80, 0, 0, 0, 0]);
        }
        Value {
            kind,
            dialect: to,
            type_at,
            count_at,
            count: 0,
            version,
            length: 0,
            first: None,
            node: Vec::new(),
            node_bytes: 0,
        }
    }

    fn piece<F: Destination>(&mut self, output: &mut Output<F>, piece: Piece) -> Result<()> {
        let (bytes, out) = (piece.bytes(), &mut output.buffer);
        match piece {
            Piece::Bytes(text) if self.kind == Kind::Json => json::put(out, &text),
            Piece::Bytes(piece) => {
                out.extend_from_slice(&piece);
                self.count += bytes as u64;
            }
            Piece::Element(element) => {
                put_string(out, &element);
                self.count += 1;
            }
            Piece::Member(member, score) => {
                put_string(out, &member);
                out.extend(score.to_le_bytes());
                self.count += 1;
            }
            Piece::Field(name, value, at_ms) => {
                let dialect = (self.kind == Kind::ExpiringHash).then_some(self.dialect);
                match dialect {
                    Some(Dialect::Redis | Dialect::Redis6) => {
                        put_length(out, at_ms.map_or(0, |ms| ms.max(1)))
                    }
                    None if at_ms.is_some() => return refuse("a field expires unexpectedly"),
                    _ => {}
                }
                put_string(out, &name);
                put_string(out, &value);
                if dialect == Some(Dialect::Valkey) {
                    out.extend(at_ms.unwrap_or(u64::MAX).to_le_bytes());
                }
                self.count += 1;
            }
            Piece::Entry(id, fields) => {
                self.first.get_or_insert(id);
                self.node.push((id, fields));
                self.node_bytes += bytes;
                self.length += 1;
                if self.node.len() == NODE_ENTRIES || self.node_bytes >= NODE_BYTES {
                    self.close_node(out);
                }
            }
            Piece::State(state) if self.dialect == Dialect::Redis6 && !state.is_new() => {
                self.close_node(out);
                put_state_without_counters(out, &state, self.length);
            }
            Piece::State(state) => {
                self.close_node(out);
                let first = self.first.unwrap_or_default();
                put_state(out, &state, self.length, first, state.is_new());
                if state.is_new() && self.dialect == Dialect::Valkey {
                    return refuse(
                        "Valkey cannot hold a stream with idempotent producers or released entries",
                    );
                }
                if state.is_new() {
                    self.version = NEW_STREAMS_VERSION;
                    output.patch(self.type_at, &[form::STREAM_WITH_RELEASED])?;
                }
            }
        }
        if output.position() - self.type_at >= BUFFERED_VALUE_BYTES_MAX {
            output.spill()?;
        }
        Ok(())
    }

    fn close_node(&mut self, out: &mut Vec<u8>) {
        if !self.node.is_empty() {
            put_node(out, &std::mem::take(&mut self.node));
            (self.count, self.node_bytes) = (self.count + 1, 0);
        }
    }

    /// Returns the version that the value needs.
    fn end<F: Destination>(self, out: &mut Output<F>) -> Result<u16> {
        let Ok(count) = u32::try_from(self.count) else {
            return refuse("the value has too many elements for an RDB file");
        };
        if self.kind != Kind::Json {
            out.patch(self.count_at + 1, &count.to_be_bytes())?;
        }
        Ok(self.version)
    }
}

/// The auxiliary field that follows the header of each file that is written here.
const EXPORT_MARK: &[u8] = b"\xfa\x07made-by\x0bmydatastore";

/// Whether a file was written by a [`Writer`], and not by Redis.
///
/// # Errors
/// Those of the file.
pub fn is_export(file: impl std::io::Read) -> std::io::Result<bool> {
    let length = header(BASIC_VERSION).len() + EXPORT_MARK.len();
    let mut start = Vec::new();
    std::io::Read::read_to_end(&mut file.take(length as u64), &mut start)?;
    Ok(start.ends_with(EXPORT_MARK))
}

/// Writes an RDB file.
pub struct Writer<F> {
    out: Output<F>,
    dialect: Dialect,
    version: u16,
    database: Option<u64>,
    has_json: bool,
    /// The open key, where it begins, and its value.
    open: Option<(Bytes, u64, Value)>,
}

impl<F: Destination> Writer<F> {
    /// Writes into an empty file.
    pub fn new(file: F, dialect: Dialect) -> Writer<F> {
        let mut out = Output::new(file);
        out.buffer.extend(header(BASIC_VERSION).bytes());
        out.buffer.extend(EXPORT_MARK);
        Writer {
            out,
            dialect,
            version: BASIC_VERSION,
            database: None,
            has_json: false,
            open: None,
        }
    }

    /// Names the replication stream that continues the file. A replica keeps the file as its dump,
    /// and reports this stream when it restarts from it.
    pub fn name_stream(&mut self, replication_id: &str, offset: u64) {
        for (name, value) in [
            ("repl-stream-db", "0"),
            ("repl-id", replication_id),
            ("repl-offset", &offset.to_string()),
        ] {
            self.out.buffer.push(code::AUXILIARY);
            put_string(&mut self.out.buffer, name.as_bytes());
            put_string(&mut self.out.buffer, value.as_bytes());
        }
    }

    /// Makes the file name a database, even without keys. A server that has fewer refuses it.
    pub fn require_database(&mut self, database: u64) {
        if self.database.replace(database) != Some(database) {
            self.out.buffer.push(code::DATABASE);
            put_length(&mut self.out.buffer, database);
        }
    }

    /// The servers that can load what has been written.
    pub fn readers(&self) -> &'static str {
        match self.version {
            BASIC_VERSION => "Redis 6.2 and later, and Valkey",
            COMMON_VERSION => "Redis 7.0 and later, and Valkey",
            FIELD_EXPIRY_VERSION => "Redis 7.4 and later",
            NEW_STREAMS_VERSION => "Redis 8.8 and later",
            _ => "Valkey 9 and later",
        }
    }

    /// Whether these servers also need the JSON module.
    pub fn has_json(&self) -> bool {
        self.has_json
    }

    pub(super) fn finish_without_checksum(mut self) -> Result<F> {
        self.out.buffer.push(code::END);
        self.out.patch(0, header(self.version).as_bytes())?;
        Ok(self.out.finish()?)
    }
}

impl<F: Storage> Writer<F> {
    /// Completes the file. It is read once more for the checksum.
    ///
    /// # Errors
    /// Those of the file.
    pub fn finish(self) -> Result<F> {
        let mut file = self.finish_without_checksum()?;
        file.seek(SeekFrom::Start(0))?;
        let (mut checksum, mut buffer) = (CHECKSUM.digest(), vec![0; 64 * 1024]);
        while let count @ 1.. = file.read(&mut buffer)? {
            checksum.update(&buffer[..count]);
        }
        file.write_all(&checksum.finalize().to_le_bytes())?;
        Ok(file)
    }
}

impl<F: Destination> Sink for Writer<F> {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.require_database(key.database);
        self.has_json |= key.kind == Kind::Json;
        let start = self.out.position();
        if let Some(at_ms) = key.expires_at_ms {
            self.out.buffer.push(code::EXPIRY_MS);
            self.out
                .buffer
                .extend(at_ms.min(i64::MAX as u64).to_le_bytes());
        }
        let value = Value::begin(&mut self.out, key.kind, Some(&key.name), self.dialect);
        self.open = Some((key.name.clone(), start, value));
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let Some((name, _, value)) = &mut self.open else {
            return Ok(());
        };
        match value.piece(&mut self.out, piece) {
            Err(crate::Error::Refused(why)) => refuse(format!("key {}: {why}", shown(name))),
            outcome => outcome,
        }
    }

    fn end(&mut self) -> Result<()> {
        if let Some((.., value)) = self.open.take() {
            self.version = self.version.max(value.end(&mut self.out)?);
        }
        Ok(self.out.spill()?)
    }

    fn discard(&mut self) -> Result<()> {
        let open = self.open.take();
        Ok(open.map_or(Ok(()), |(_, start, _)| self.out.rewind(start))?)
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        self.version = self.version.max(COMMON_VERSION);
        self.out.buffer.push(code::LIBRARY);
        put_string(&mut self.out.buffer, &text);
        Ok(self.out.spill()?)
    }
}

/// Writes one value as a payload for `RESTORE`.
pub(crate) struct DumpWriter {
    out: Output<Cursor<Vec<u8>>>,
    value: Value,
}

impl DumpWriter {
    pub(crate) fn new(kind: Kind) -> DumpWriter {
        let mut out = Output::new(Cursor::default());
        let value = Value::begin(&mut out, kind, None, Dialect::Redis);
        DumpWriter { out, value }
    }

    pub(crate) fn piece(&mut self, piece: Piece) -> Result<()> {
        self.value.piece(&mut self.out, piece)
    }

    /// The command that replaces a key with this value.
    pub(crate) fn into_restore(self, key: Key) -> Result<Command> {
        let expiry = word(key.expires_at_ms.unwrap_or(0));
        let mut command = vec!["RESTORE".into(), key.name, expiry, self.finish()?];
        command.extend(["REPLACE", "ABSTTL"].map(Bytes::from));
        Ok(command)
    }

    pub(crate) fn finish(mut self) -> Result<Bytes> {
        let version = self.value.end(&mut self.out)?;
        Ok(with_footer(self.out.finish()?.into_inner(), version))
    }
}

//! Writes one transaction of a replication stream.
//!
//! ```text
//! PING | MULTI | SELECT, DEL, ... | GETACK, GETACK, ... | EXEC | GETACK
//! ```
//!
//! A replica answers each `REPLCONF GETACK` inside with its offset from before `MULTI`, and only if
//! it runs the transaction. Thanks to `PING`, that offset is no end of an earlier transaction. The
//! replica also reports it once a second while the transaction arrives, so a longer one asks more
//! often. The last `GETACK` is answered in any case. So [`Progress`](super::Progress) notices at
//! once that the replica has dropped a transaction.

use std::io::Write;

use bytes::Bytes;

use crate::builder::{Builder, Command, word};
use crate::error::{refuse, shown};
use crate::rdb::DumpWriter;
use crate::{Index, Key, Kind, Piece, Result, Sink};

/// It keeps an idle link alive.
pub const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// It makes the replica report the offset at which this command begins.
pub(super) const GET_ACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

/// A transaction asks for more confirmations than it takes seconds on a link of 256 KiB/s.
const CONFIRMATIONS_MIN: u64 = 4;
const BYTES_PER_CONFIRMATION: u64 = 256 * 1024;

/// The replica sends them in one burst, which has to fit into the link's queue of events.
const CONFIRMATIONS_MAX: u64 = 512;

/// The longest transaction. A replica holds all of it in memory before it runs it.
const BYTES_MAX: u64 = 1 << 30;

/// The longest stream that is sent whole. Its dump is assembled in memory.
const DUMP_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The size of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Written {
    /// Zero if there is no transaction.
    pub bytes: u64,
    /// Those of them that create keys whole, instead of changing them.
    pub whole_key_bytes: u64,
    /// How often a replica that runs it reports the offset before its `MULTI`.
    pub confirmations: u64,
}

enum OpenKey {
    Pieces(Builder),
    /// Redis has no commands for all of a stream's state.
    Stream {
        key: Key,
        dump: Box<DumpWriter>,
        bytes: usize,
    },
}

/// As a [`Sink`], it creates keys that do not exist.
pub struct TransactionWriter<'a> {
    out: &'a mut dyn Write,
    written: Written,
    database: Option<u64>,
    open: Option<OpenKey>,
    has_whole_stream: bool,
}

impl<'a> TransactionWriter<'a> {
    /// It writes nothing before its first command.
    pub fn new(out: &'a mut dyn Write) -> TransactionWriter<'a> {
        TransactionWriter {
            out,
            written: Written::default(),
            database: None,
            open: None,
            has_whole_stream: false,
        }
    }

    /// Ends the transaction, if it has begun.
    ///
    /// # Errors
    /// Those of the output.
    pub fn finish(mut self) -> Result<Written> {
        if self.written.bytes == 0 {
            return Ok(self.written);
        }
        let wanted = CONFIRMATIONS_MIN + self.written.bytes / BYTES_PER_CONFIRMATION;
        self.written.confirmations = wanted.min(CONFIRMATIONS_MAX);
        for _ in 0..self.written.confirmations {
            self.write(GET_ACK)?;
        }
        self.command(&["EXEC"])?;
        self.write(GET_ACK)?;
        Ok(self.written)
    }

    pub(super) fn select(&mut self, database: u64) -> Result<()> {
        if self.database.replace(database) == Some(database) {
            return Ok(());
        }
        self.command(&["SELECT".into(), word(database)])
    }

    pub(super) fn delete(&mut self, database: u64, keys: &[Bytes]) -> Result<()> {
        self.select(database)?;
        self.command(&[&["DEL".into()], keys].concat())
    }

    pub(super) fn change_indexes(&mut self, old: &[Index], new: &[Index]) -> Result<()> {
        for index in old.iter().filter(|index| !new.contains(index)) {
            self.select(index.database)?;
            self.command(&[b"FT.DROPINDEX", &index.name[..]])?;
        }
        for index in new.iter().filter(|index| !old.contains(index)) {
            self.select(index.database)?;
            self.command(&index.create())?;
        }
        Ok(())
    }

    /// Redis 6 would fail at the `RESTORE` of a stream, and run the rest as if nothing were
    /// missing. A command that it does not know makes it drop the transaction instead.
    pub(super) fn keep_streams_from_redis_6(&mut self) -> Result<()> {
        if !self.has_whole_stream {
            return Ok(());
        }
        self.command(&["PEXPIRETIME", "streams-need-redis-7"])
    }

    /// Replaces a key of any type.
    pub(super) fn set(&mut self, key: &[u8], value: &[u8], expiry_ms: Option<u64>) -> Result<()> {
        match expiry_ms.map(word) {
            Some(at_ms) => self.command(&[b"SET", key, value, b"PXAT", &at_ms]),
            None => self.command(&[b"SET", key, value]),
        }
    }

    pub(super) fn command(&mut self, words: &[impl AsRef<[u8]>]) -> Result<()> {
        if self.written.bytes == 0 {
            self.write(PING)?;
            self.command(&["MULTI"])?;
        }
        self.write_length(b'*', words.len())?;
        for word in words.iter().map(AsRef::as_ref) {
            self.write_length(b'$', word.len())?;
            self.write(word)?;
            self.write(b"\r\n")?;
        }
        if self.written.bytes > BYTES_MAX {
            return refuse("the replica is more than 1 GiB behind, and needs a full copy");
        }
        Ok(())
    }

    fn write_length(&mut self, sign: u8, length: usize) -> Result<()> {
        let mut line = [0; 24];
        let mut rest = &mut line[..];
        write!(rest, "{}{length}\r\n", char::from(sign))?;
        let unused = rest.len();
        self.write(&line[..line.len() - unused])
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.written.bytes += bytes.len() as u64;
        Ok(self.out.write_all(bytes)?)
    }

    fn create(&mut self, commands: Vec<Command>) -> Result<()> {
        let before = self.written.bytes;
        // The caller deletes many keys with one command, which is shorter.
        for command in commands.iter().filter(|command| command[0] != "DEL") {
            self.command(command)?;
        }
        self.written.whole_key_bytes += self.written.bytes - before;
        Ok(())
    }
}

impl Sink for TransactionWriter<'_> {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.has_whole_stream |= key.kind == Kind::Stream;
        self.open = Some(match key.kind {
            Kind::Stream => OpenKey::Stream {
                key: key.clone(),
                dump: Box::new(DumpWriter::new(key.kind)),
                bytes: 0,
            },
            _ => OpenKey::Pieces(Builder::new(key.clone())),
        });
        self.select(key.database)
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let mut commands = Vec::new();
        match &mut self.open {
            Some(OpenKey::Pieces(builder)) => builder.piece(piece, &mut commands),
            Some(OpenKey::Stream { key, dump, bytes }) => {
                *bytes += piece.bytes();
                if *bytes > DUMP_BYTES_MAX {
                    let name = shown(&key.name);
                    return refuse(format!(
                        "stream {name} is so long that it needs a full copy"
                    ));
                }
                dump.piece(piece)?;
            }
            None => {}
        }
        self.create(commands)
    }

    fn end(&mut self) -> Result<()> {
        let mut commands = Vec::new();
        match self.open.take() {
            Some(OpenKey::Pieces(builder)) => builder.end(&mut commands),
            Some(OpenKey::Stream { key, dump, .. }) => commands.push(dump.into_restore(key)?),
            None => {}
        }
        self.create(commands)
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        self.command(&[b"FUNCTION".as_slice(), b"LOAD", &text])
    }
}

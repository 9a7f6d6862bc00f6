//! Writes keys to a running server, in a pipeline.
//!
//! A stream is sent whole, by `RESTORE`, because Redis has no commands for all of its state.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{Connection, Reply};
use crate::builder::{Builder, Command, word};
use crate::error::{refuse, shown};
use crate::rdb::DumpWriter;
use crate::{Index, Key, Kind, Piece, Result, Sink};

/// The replies are read when this many commands or bytes are queued.
const PIPELINE_COMMANDS: usize = 1_000;
const PIPELINE_BYTES: usize = 1024 * 1024;

enum Open {
    Pieces(Builder),
    Whole(Key, Box<DumpWriter>),
}

/// A standalone Redis or Valkey that receives keys.
pub struct Target {
    /// Whether it gets no search indexes.
    pub skips_indexes: bool,
    /// Whether an index replaces one of the same name.
    pub replaces_indexes: bool,
    connection: Connection,
    database: u64,
    open: Option<Open>,
    /// The name and the first argument of each command without a reply.
    unanswered: VecDeque<[Bytes; 2]>,
}

impl Target {
    /// Takes a connection on which database 0 is selected.
    pub fn new(connection: Connection) -> Target {
        Target {
            skips_indexes: false,
            replaces_indexes: false,
            connection,
            database: 0,
            open: None,
            unanswered: VecDeque::new(),
        }
    }

    /// Whether one of its databases has keys.
    ///
    /// # Errors
    /// The connection has failed, or the server has no such database.
    pub fn has_keys(&mut self, database: u64) -> Result<bool> {
        self.select(database)?;
        self.flush()?;
        Ok(self.connection.call(&["DBSIZE"])? != Reply::Integer(0))
    }

    fn select(&mut self, database: u64) -> Result<()> {
        if std::mem::replace(&mut self.database, database) == database {
            return Ok(());
        }
        // If it fails, no key may follow into the wrong database.
        self.send([vec!["SELECT".into(), word(database)]])?;
        self.flush()
    }

    fn send(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<()> {
        for command in commands {
            self.connection.send(&command);
            self.unanswered
                .push_back([0, 1].map(|at| Bytes::copy_from_slice(&command[at])));
        }
        let is_full = self.connection.unsent_bytes() >= PIPELINE_BYTES;
        match is_full || self.unanswered.len() >= PIPELINE_COMMANDS {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Returns once the server has run all commands.
    ///
    /// # Errors
    /// The connection or a command has failed.
    pub fn flush(&mut self) -> Result<()> {
        while let Some([name, argument]) = self.unanswered.pop_front() {
            if let Reply::Error(why) = self.connection.reply()? {
                let (address, name, argument) =
                    (&self.connection.address, shown(&name), shown(&argument));
                return refuse(format!("{address} refused {name} {argument}: {why}"));
            }
        }
        Ok(())
    }
}

impl Sink for Target {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.open = Some(match key.kind {
            Kind::Stream => Open::Whole(key.clone(), Box::new(DumpWriter::new(key.kind))),
            _ => Open::Pieces(Builder::new(key.clone())),
        });
        self.select(key.database)
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let mut commands = Vec::new();
        match &mut self.open {
            Some(Open::Pieces(builder)) => builder.piece(piece, &mut commands),
            Some(Open::Whole(_, dump)) => dump.piece(piece)?,
            None => {}
        }
        self.send(commands)
    }

    fn end(&mut self) -> Result<()> {
        let mut commands = Vec::new();
        match self.open.take() {
            Some(Open::Pieces(builder)) => builder.end(&mut commands),
            Some(Open::Whole(key, dump)) => commands.push(dump.into_restore(key)?),
            None => {}
        }
        self.send(commands)
    }

    fn discard(&mut self) -> Result<()> {
        match self.open.take() {
            Some(Open::Pieces(builder)) => self.send([builder.command("DEL", [])]),
            _ => Ok(()),
        }
    }

    fn takes_indexes(&self) -> bool {
        !self.skips_indexes
    }

    fn index(&mut self, index: &Index) -> Result<()> {
        self.select(index.database)?;
        self.flush()?;
        self.connection.send(&index.create());
        match self.connection.reply()? {
            Reply::Error(why) if self.replaces_indexes && why.contains("already exists") => {
                self.send([
                    vec!["FT.DROPINDEX".into(), index.name.clone()],
                    index.create(),
                ])?;
                self.flush()
            }
            Reply::Error(why) => refuse(format!(
                "{} refused {index}: {why}\nTo export only the keys, add --skip-indexes",
                self.connection.address
            )),
            _ => Ok(()),
        }
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        self.send([vec![
            "FUNCTION".into(),
            "LOAD".into(),
            "REPLACE".into(),
            text,
        ]])
    }
}

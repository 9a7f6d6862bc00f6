//! A replica in memory, for tests and the simulator.
//!
//! It runs a stream on values that never get pages, so it shares no code with the comparison of
//! trees. As on a Redis replica, nothing expires by itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet, integer};
use mds_types::database::DatabaseCount;

use crate::error::{refuse, shown};
use crate::export::Export;
use crate::redis::read_command;
use crate::{Key, Kind, Mapping, Piece, Records, Result, Sink, rdb};

/// `XCLAIM` takes no time after the present one.
const FAR_FUTURE_MS: u64 = 1 << 46;

/// See the module.
#[derive(Default)]
pub struct Model {
    databases: BTreeMap<u64, WorkingSet>,
    libraries: Vec<Bytes>,
    /// The command that has created each search index, by its name.
    pub indexes: BTreeMap<Bytes, Vec<Bytes>>,
}

impl Model {
    /// Runs whole transactions.
    ///
    /// # Errors
    /// The stream is malformed, or a command has failed.
    pub fn apply(&mut self, mut stream: &[u8]) -> Result<()> {
        let mut database = 0;
        while let Some((words, _)) = read_command(&mut stream)? {
            match (&words[0][..], words.get(1)) {
                (b"PING" | b"MULTI" | b"REPLCONF" | b"EXEC", _) => {}
                (b"SELECT", Some(number)) => database = integer(number).unwrap_or(0) as u64,
                (b"FUNCTION", Some(what)) if what == "FLUSH" => self.libraries.clear(),
                (b"FUNCTION", _) => self.libraries.extend(words.last().cloned()),
                (b"FT.CREATE", Some(name)) => {
                    self.indexes.entry(name.clone()).or_insert(words);
                }
                (b"FT.DROPINDEX", Some(name)) => drop(self.indexes.remove(name)),
                _ => drop(self.run(database, &words)?),
            }
        }
        Ok(())
    }

    fn run(&mut self, database: u64, words: &[Bytes]) -> Result<Reply> {
        let empty = || WorkingSet::new(FAR_FUTURE_MS, usize::MAX, 0);
        let keys = self.databases.entry(database).or_insert_with(empty);
        match keys.without_expiry(|keys| keys.run(words)) {
            Ok(reply) => Ok(reply),
            Err(why) => refuse(format!("{}: {why}", shown(&words.join(&b' ')))),
        }
    }

    /// Says how it differs from a snapshot of this time, if it does.
    ///
    /// # Errors
    /// The snapshot cannot be read.
    pub fn difference_from(&mut self, records: &dyn Records, at_ms: u64) -> Result<Option<String>> {
        let mut expected = Contents::at(at_ms);
        let pairs = Mapping::All.pairs(DatabaseCount::BASE).into_iter();
        let export = Export {
            records,
            keyspaces: pairs.map(|(number, keyspace)| (keyspace, number)).collect(),
            skips_changing: false,
            clock: &|| at_ms,
        };
        export.run(&mut expected, &mut |_| ())?;
        let own = self.contents(at_ms)?;
        if self.libraries != expected.libraries {
            return Ok(Some("the function libraries differ".to_owned()));
        }
        let mut names = own.keys.keys().chain(expected.keys.keys());
        let different = names.find(|name| own.keys.get(name) != expected.keys.get(name));
        Ok(different.map(|name| {
            let [own, expected] = [&own, &expected].map(|contents| contents.keys.get(name));
            format!("{name:?} is {own:?} on the replica, and {expected:?} in the snapshot")
        }))
    }

    fn contents(&mut self, at_ms: u64) -> Result<Contents> {
        let mut names = Vec::new();
        for (database, keys) in &self.databases {
            names.extend(keys.keys().map(|name| (*database, name.clone())));
        }
        let mut contents = Contents::at(at_ms);
        for (database, name) in names {
            let dump = self.run(database, &["DUMP".into(), name.clone()])?;
            let expiry = self.run(database, &["PEXPIRETIME".into(), name.clone()])?;
            if let (Reply::Bulk(dump), Reply::Integer(expiry_ms)) = (dump, expiry) {
                let expiry_ms = u64::try_from(expiry_ms).ok();
                rdb::read_dump(&dump, (database, name), expiry_ms, &mut contents)?;
            }
        }
        Ok(contents)
    }
}

/// What a client could read of each key at one time, in a form that can be compared.
#[derive(Default)]
struct Contents {
    at_ms: u64,
    /// The type and the expiry, and the pieces.
    keys: BTreeMap<(u64, Bytes), (String, Vec<String>)>,
    libraries: Vec<Bytes>,
    key: Option<Key>,
    pieces: Vec<String>,
    string: Vec<u8>,
}

impl Contents {
    fn at(at_ms: u64) -> Contents {
        Contents {
            at_ms,
            ..Contents::default()
        }
    }
}

impl Sink for Contents {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.key = Some(key.clone());
        Ok(())
    }

    fn piece(&mut self, mut piece: Piece) -> Result<()> {
        match &mut piece {
            Piece::Bytes(bytes) => {
                self.string.extend_from_slice(bytes);
                return Ok(());
            }
            Piece::Field(.., Some(expiry_ms)) if *expiry_ms <= self.at_ms => return Ok(()),
            Piece::State(state) => {
                for consumer in state
                    .groups
                    .iter_mut()
                    .flat_map(|group| &mut group.consumers)
                {
                    consumer.seen_ms = 0;
                    consumer.active_ms = None;
                }
            }
            _ => {}
        }
        self.pieces.push(format!("{piece:?}"));
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        let mut pieces = std::mem::take(&mut self.pieces);
        let string = std::mem::take(&mut self.string);
        let Some(key) = self.key.take() else {
            return Ok(());
        };
        match key.kind {
            Kind::String | Kind::Json => {
                let hash = xxhash_rust::xxh3::xxh3_64(&string);
                pieces.push(format!("{} with the hash {hash:x}", shown(&string)));
            }
            Kind::Set | Kind::Hash | Kind::ExpiringHash => pieces.sort_unstable(),
            Kind::List | Kind::SortedSet | Kind::Stream => {}
        }
        let has_expired = key.expires_at_ms.is_some_and(|at_ms| at_ms <= self.at_ms);
        if !has_expired && !pieces.is_empty() {
            let head = format!("{} until {:?}", key.kind.name(), key.expires_at_ms);
            self.keys.insert((key.database, key.name), (head, pieces));
        }
        Ok(())
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        self.libraries.push(text);
        Ok(())
    }
}

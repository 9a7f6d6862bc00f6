//! Replays the commands of an append-only file or a replication stream.
//!
//! A master sends the effects of its commands, which are deterministic, and deletes expired keys
//! itself. Most of them run here as they are. Transactions need not be atomic, because no client
//! sees the keyspaces, and an import ends only between two of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::{
    Args, Flags, client_stream_commands, has_ambiguous_json_path, integer, libraries_of_dump,
    lookup,
};
use mds_exec::Libraries;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::slot::slot_of;

use super::Importer;
use crate::builder::{BYTES_MAX, Command, WORDS_MAX};
use crate::cluster::stored_key;
use crate::error::{bad_input, refuse, shown};
use crate::export::{Read, Reader};
use crate::value::PIECE_BYTES_MAX;
use crate::{Error, Keyspace, Obstacle, Records, Result, Sink, Skip, Transaction, rdb};

const AMBIGUOUS_PATH: &str = "has a path with several possible matches, an index below -1, a \
    backslash or a name that begins with a space, and may change other values here than in Redis: \
    import an RDB file, or follow the server as a user who may run DUMP";

const REPEATED_KEY: &str = "names it twice, and may change other values here than in Redis: \
    import an RDB file, or follow the server as a user who may run DUMP";

fn number(words: &[Bytes], at: usize) -> Result<u64> {
    match integer(words.arg(at)).and_then(|it| it.try_into().ok()) {
        Some(number) => Ok(number),
        None => bad_input(format!(
            "the command {} lacks a number",
            shown(words.arg(0))
        )),
    }
}

/// The position of an option behind the first three words.
pub(super) fn option(words: &[Bytes], name: &str) -> Option<usize> {
    (3..words.len()).find(|at| words[*at].eq_ignore_ascii_case(name.as_bytes()))
}

impl Importer<'_> {
    /// Selects a database of the source.
    pub fn select(&mut self, database: u64) {
        self.database = database;
    }

    /// The database that the source has selected.
    pub fn selected(&self) -> u64 {
        self.database
    }

    /// Begins another source, such as the next shard, whose keys join those loaded so far.
    ///
    /// # Errors
    /// As [`Importer::replay`].
    pub fn next_source(&mut self) -> Result<()> {
        self.is_merging = true;
        // Its snapshot must not share the number of the last command.
        match self.number {
            0 => Ok(()),
            _ => self.replay_next(Vec::new()),
        }
    }

    /// Replays a transaction of a replication stream, in one batch of each lane if it fits.
    ///
    /// # Errors
    /// As [`Importer::replay`].
    pub fn replay_transaction(&mut self, transaction: Transaction) -> Result<()> {
        if let Some(loader) = &mut self.loader {
            loader.begin_transaction(transaction.end);
        }
        let mut commands = transaction.commands.into_iter();
        let replayed = commands.try_for_each(|(offset, words)| self.replay(offset, words));
        if let (Err(Error::Refused(_)), Some(loader)) = (&replayed, &mut self.loader) {
            loader.flush_earlier()?;
        }
        replayed
    }

    pub(crate) fn replay_next(&mut self, words: Command) -> Result<()> {
        self.replay(self.number + 1, words)
    }

    /// Replays a command. Its number is above zero, and above that of the command before.
    ///
    /// # Errors
    /// It cannot be replayed, or the loader has failed.
    pub fn replay(&mut self, its_number: u64, words: Vec<Bytes>) -> Result<()> {
        self.number = its_number;
        if let Some(loader) = &mut self.loader {
            loader.seek(its_number);
        }
        let name = words.arg(0).to_ascii_uppercase();
        match &name[..] {
            b"" | b"PING" | b"MULTI" | b"EXEC" | b"REPLCONF" => return Ok(()),
            b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" => return Ok(()),
            b"SELECT" => return number(&words, 1).map(|database| self.select(database)),
            _ => self.survey.commands += 1,
        }
        if self.defer(&name, &words)? {
            return Ok(());
        }
        match (&name[..], words.len()) {
            (b"FLUSHALL" | b"FLUSHDB", _) if self.is_merging => self.cannot_replay(
                &words,
                false,
                "would delete the keys of the other files too",
            ),
            (b"FLUSHALL", _) => self.clear(None),
            (b"FLUSHDB", _) => self.clear(Some(self.database)),
            (b"SWAPDB", 3) => match [number(&words, 1)?, number(&words, 2)?]
                .map(|it| self.rules.keyspace_of(it))
            {
                [one, other] if one == other => Ok(()),
                _ => self.cannot_replay(&words, false, "cannot be replayed here"),
            },
            (b"FUNCTION", 2..) => self.function(&words),
            // Suggestions are keys.
            (name, 2..) if name.starts_with(b"FT.") && !name.starts_with(b"FT.SUG") => {
                self.replay_search(name, &words)
            }
            (b"JSON.SET", 6..) => self.cannot_replay(&words, true, "has an unsupported option"),
            (b"JSON.MSET", 5..) => self.json_mset(&words),
            (b"RESTORE" | b"RESTORE-ASKING", 4..) => self.restore(&words),
            (b"XADD" | b"XTRIM", _) if let Some(commands) = client_stream_commands(&words) => {
                commands.into_iter().try_for_each(|words| self.run(words))
            }
            (b"RENAME" | b"RENAMENX", 3) if !self.rules.chooses(self.database, &words[2]) => {
                self.run(vec!["DEL".into(), words[1].clone()])
            }
            (b"MOVE", 3) => self.copy(&words[1], (number(&words, 2)?, &words[1]), true),
            (b"COPY", 5..) if let Some(at) = option(&words, "DB") => {
                match number(&words, at + 1)? {
                    same if same == self.database => self.run(
                        words[..3]
                            .iter()
                            .cloned()
                            .chain(["REPLACE".into()])
                            .collect(),
                    ),
                    other => self.copy(&words[1], (other, &words[2]), false),
                }
            }
            // Their keys may be in several slots.
            (b"DEL" | b"UNLINK", 3..) => {
                let mut keys = words[1..].iter();
                keys.try_for_each(|key| self.run(vec!["DEL".into(), key.clone()]))
            }
            // A master sends `MSETNX` only if it has set all keys.
            (b"MSET" | b"MSETNX", 3..) => {
                let mut pairs = words[1..].chunks(2);
                pairs.try_for_each(|pair| self.string([&["SET".into()], pair].concat()))
            }
            (b"MSETEX", 4..) => {
                let count = number(&words, 1)?.saturating_mul(2) as usize;
                let Some((pairs, options)) = words[2..].split_at_checked(count) else {
                    return bad_input("the command MSETEX lacks a key or a value");
                };
                let mut expiry = options.to_vec();
                expiry.retain(|it| !matches!(&it.to_ascii_uppercase()[..], b"NX" | b"XX"));
                let mut pairs = pairs.chunks(2);
                pairs.try_for_each(|pair| self.string([&["SET".into()], pair, &expiry].concat()))
            }
            (b"SET" | b"APPEND", 3..) => self.string(words),
            (b"RPUSH" | b"LPUSH" | b"SADD" | b"SREM" | b"HDEL" | b"ZREM", _) => {
                self.split(words, 2, 1)
            }
            (b"HSET" | b"HMSET", _) => self.split(words, 2, 2),
            (b"ZADD", _) => {
                let options = ["NX", "XX", "GT", "LT", "CH", "INCR"];
                let is_option = |at: &usize| options.iter().any(|it| words.is(*at, it));
                let options = (2..words.len()).take_while(is_option).count();
                self.split(words, 2 + options, 2)
            }
            _ => self.run(words),
        }
    }

    pub(super) fn cannot_replay(
        &mut self,
        words: &[Bytes],
        is_on_key: bool,
        why: &str,
    ) -> Result<()> {
        self.obstacle(Obstacle {
            kind: Skip::Commands,
            key: words
                .get(1)
                .filter(|_| is_on_key)
                .map(|key| (self.database, key.clone())),
            why: format!("the command {} {why}", shown(words.arg(0))),
        })
    }

    /// Passes on a command as it is.
    fn run(&mut self, words: Command) -> Result<()> {
        let is_known = mds_commands::find_public(words.arg(0)).is_some_and(|it| it.is_runnable());
        let row = lookup(&words).filter(|row| is_known && !row.has(Flags::SCRIPT));
        let keys: Vec<&Bytes> = row
            .iter()
            .flat_map(|it| it.keys.of(&words))
            .map(|at| &words[at])
            .collect();
        let Some(first) = keys.first().map(|key| Bytes::clone(key)) else {
            let is_on_key = row.is_none();
            return self.cannot_replay(&words, is_on_key, "cannot be replayed here");
        };
        let is_chosen = |key: &&&Bytes| self.rules.chooses(self.database, key);
        if let Some(other) = keys.iter().find(|key| !is_chosen(key))
            && let Some(chosen) = keys.iter().find(is_chosen)
        {
            let why = format!("also uses key {}, which --prefix leaves out", shown(other));
            return self.cannot_replay(&[words[0].clone(), Bytes::clone(chosen)], true, &why);
        }
        if has_ambiguous_json_path(&words) {
            return self.cannot_replay(&words, true, AMBIGUOUS_PATH);
        }
        let mut keyspace = None;
        for key in &keys {
            keyspace = self.place(self.database, key)?;
            if keyspace.is_none() {
                return Ok(());
            }
        }
        if keyspace == Some(None) && keys.iter().any(|key| slot_of(key) != slot_of(&first)) {
            return self.cannot_replay(&words, true, "uses keys of several slots");
        }
        let bytes: usize = words.iter().map(Bytes::len).sum();
        let (limit, cause) = self.rules.element_limit(keyspace.flatten());
        if bytes > limit {
            return self.cannot_replay(
                &words,
                true,
                &format!("has {bytes} bytes, but the limit is {limit}{cause}"),
            );
        }
        keyspace.map_or(Ok(()), |keyspace| self.push(keyspace, &first, words))
    }

    /// Sets each key with a command of its own. That is not equivalent for a repeated key, because
    /// Redis resolves all paths before it sets any.
    fn json_mset(&mut self, words: &[Bytes]) -> Result<()> {
        let mut seen = BTreeSet::new();
        let mut replayable = Vec::new();
        for triple in words[1..].chunks(3) {
            let key = &triple[0];
            let single = [&words[..1], triple].concat();
            if !seen.insert(key) && self.rules.chooses(self.database, key) {
                self.cannot_replay(&single, true, REPEATED_KEY)?;
            } else {
                replayable.push(single);
            }
        }
        replayable
            .into_iter()
            .try_for_each(|single| self.run(single))
    }

    /// Writes a long string in pieces. A master sends a `SET` only if its conditions were met.
    fn string(&mut self, mut words: Command) -> Result<()> {
        let length = words.arg(2).len();
        if length <= PIECE_BYTES_MAX {
            return self.run(words);
        }
        let (key, rest) = (words[1].clone(), words[2].split_off(PIECE_BYTES_MAX));
        self.run(words)?;
        let mut pieces = rest.chunks(PIECE_BYTES_MAX);
        pieces.try_for_each(|it| self.run(vec!["APPEND".into(), key.clone(), rest.slice_ref(it)]))
    }

    /// Splits a command whose first `head` words are followed by elements of `each` words.
    fn split(&mut self, words: Command, head: usize, each: usize) -> Result<()> {
        let bytes_of = |words: &[Bytes]| words.iter().map(Bytes::len).sum::<usize>();
        if words.len() <= head + each || words.len() <= WORDS_MAX && bytes_of(&words) <= BYTES_MAX {
            return self.run(words);
        }
        let (mut part, mut bytes) = (words[..head].to_vec(), 0);
        for element in words[head..].chunks(each) {
            if part.len() >= WORDS_MAX || part.len() > head && bytes + bytes_of(element) > BYTES_MAX
            {
                self.run(std::mem::replace(&mut part, words[..head].to_vec()))?;
                bytes = 0;
            }
            part.extend_from_slice(element);
            bytes += bytes_of(element);
        }
        self.run(part)
    }

    /// Empties one database of the source, or all.
    fn clear(&mut self, database: Option<u64>) -> Result<()> {
        let stays = |own: u64| database.is_some_and(|flushed| flushed != own);
        self.survey.indexes.retain(|(own, _)| stays(*own));
        let (Some(loader), rules) = (&mut self.loader, &self.rules) else {
            return Ok(());
        };
        let is_meant = |keyspace: &Keyspace| {
            database.is_none_or(|database| rules.keyspace_of(database) == Some(*keyspace))
        };
        let mut keyspaces = loader.keyspaces.clone().into_iter().filter(is_meant);
        let is_own = |key: &[u8]| rules.slots.hold(key);
        keyspaces.try_for_each(|keyspace| {
            if rules.is_first_master() {
                loader.clear_indexes(keyspace, &[])?;
            }
            loader.clear_prefix((keyspace, &Bytes::new()), is_own)
        })
    }

    fn function(&mut self, words: &[Bytes]) -> Result<()> {
        let last = words[words.len() - 1].clone();
        match &words[1].to_ascii_uppercase()[..] {
            b"LOAD" => return self.library(last),
            b"DELETE" => drop(self.survey.libraries.delete(&last)),
            b"FLUSH" => self.survey.libraries = Libraries::default(),
            b"RESTORE" if words.len() > 2 => {
                if option(words, "FLUSH").is_some() {
                    self.survey.libraries = Libraries::default();
                }
                let texts = libraries_of_dump(&words[2], VALUE_BYTES_MAX);
                let texts = texts.or_else(|why| bad_input(format!("FUNCTION RESTORE: {why}")))?;
                return texts.into_iter().try_for_each(|text| self.library(text));
            }
            _ => return self.cannot_replay(words, false, "cannot be replayed here"),
        }
        Ok(())
    }

    /// Builds the value in pieces, because it may be too large for one round.
    fn restore(&mut self, words: &[Bytes]) -> Result<()> {
        let time = Some(number(words, 2)?).filter(|ms| *ms > 0);
        let is_absolute = option(words, "ABSTTL").is_some();
        let key = (self.database, words[1].clone());
        rdb::read_dump(&words[3], key, time.filter(|_| is_absolute), self)?;
        match time.filter(|_| !is_absolute) {
            Some(_) => self.run(vec!["PEXPIRE".into(), words[1].clone(), words[2].clone()]),
            None => Ok(()),
        }
    }

    /// `COPY` or `MOVE` to another database: reads what has been loaded, and loads it again.
    ///
    /// A resumed loader may read a later value. It drops the commands made of that, because the
    /// source's lane goes on only after the target's marker has passed them all.
    fn copy(&mut self, from: &Bytes, (database, to): (u64, &Bytes), is_move: bool) -> Result<()> {
        let (source, target) = (self.place(self.database, from)?, self.place(database, to)?);
        self.survey.keyspaces.extend(target);
        if target.is_some() && source.is_none() {
            return self.obstacle(Obstacle {
                kind: Skip::Commands,
                key: Some((database, to.clone())),
                why: "it is copied or moved from a key that is not imported".to_owned(),
            });
        }
        if let (Some(source), Some(target), Some(loader)) = (source, target, &mut self.loader) {
            loader.flush()?;
            let records = loader.records;
            if let Some(record) = records.get(&[stored_key(source, from)])?.pop().flatten()
                && Reader::new(&records).read(record, (database, to), 0, self)? == Read::Changing
            {
                return refuse("another command is loading the same import");
            }
            if let Some(loader) = &mut self.loader {
                loader.skip_ahead();
                loader.push(target, to, vec!["EXISTS".into(), to.clone()])?;
                loader.flush()?;
            }
        }
        match source.filter(|_| is_move) {
            Some(source) => self.push(source, from, vec!["DEL".into(), from.clone()]),
            None => Ok(()),
        }
    }
}

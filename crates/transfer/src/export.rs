//! Reads stored records as keys in pieces.
//!
//! Values are read by ordinary commands on a working set, so nothing here knows their format.
//!
//! **Invariant**: a key is handed on as it was at one moment, or not at all. All pieces come from
//! one record, which names each of its pages by its hash. If a page has changed since, the key is
//! discarded and read again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use mds_commands::{
    FieldTimes, Found, PageCache, Reply, WorkingSet, integer, json_text, key_expiry,
    libraries_of_dump, parse_double, type_name,
};
use mds_types::database::{LIBRARIES, client_key, database_of};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Body, Record};

use crate::builder::word;
use crate::cluster::{scan_keyspace, stored_key};
use crate::error::{bad_input, refuse, shown};
use crate::value::{Id, PIECE_BYTES_MAX, StreamState};
use crate::{
    Index, Key, Keyspace, Kind, Piece, Records, Result, Sink, indexes_of, keyspace_name, rdb,
};

/// How often a key is read before it counts as changing too fast.
const ATTEMPTS_MAX: usize = 20;

/// Pages that are kept, so that the next attempt reads only those that have changed.
const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// The elements that the first command on a collection reads, and the most that any reads.
const FIRST_COUNT: usize = 64;
const COUNT_MAX: usize = 512;

/// How the reading of a key has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Read {
    /// All of it has been read.
    Whole,
    /// It has expired, or was deleted meanwhile.
    Absent,
    /// It changed during every attempt.
    Changing,
}

/// Why an attempt ends early.
enum Stop {
    Changed,
    Failed(crate::Error),
}

impl From<crate::Error> for Stop {
    fn from(error: crate::Error) -> Stop {
        Stop::Failed(error)
    }
}

type Step<T> = Result<T, Stop>;

/// Reads stored keys in pieces.
pub struct Reader<'a> {
    records: &'a dyn Records,
    cache: PageCache,
}

/// One attempt to read a key.
struct Attempt<'a> {
    reader: &'a Reader<'a>,
    record: &'a Record,
    now_ms: u64,
    /// The elements that the next command reads.
    count: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(records: &'a dyn Records) -> Reader<'a> {
        Reader::with_cache(records, CACHE_BYTES)
    }

    /// A reader that caches this many bytes of pages.
    pub fn with_cache(records: &'a dyn Records, bytes: usize) -> Reader<'a> {
        Reader::sharing(records, PageCache::new(bytes))
    }

    pub(crate) fn sharing(records: &'a dyn Records, cache: PageCache) -> Reader<'a> {
        Reader { records, cache }
    }

    /// Hands a record's key to a sink, under this database and name, as it is at `now_ms`.
    pub fn read(
        &self,
        mut record: Record,
        (database, name): (u64, &Bytes),
        now_ms: u64,
        sink: &mut dyn Sink,
    ) -> Result<Read> {
        let first_version = record.version;
        for _ in 0..ATTEMPTS_MAX {
            if !record.is_visible_key(now_ms) {
                return Ok(Read::Absent);
            }
            let kind = kind_of(&record);
            sink.begin(&Key {
                database,
                name: name.clone(),
                kind,
                expires_at_ms: key_expiry(&record.body, record.expires_at_ms),
            })?;
            let mut attempt = Attempt {
                reader: self,
                record: &record,
                now_ms,
                count: first_count(&record),
            };
            match attempt.value(kind, sink) {
                Ok(()) => return sink.end().map(|()| Read::Whole),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Changed) => sink.discard()?,
            }
            match self.records.get(&[record.key.clone()])?.pop().flatten() {
                None => return Ok(Read::Absent),
                Some(newer) => record = newer,
            }
        }
        match record.version == first_version {
            true => bad_input(damaged(&record, "one of its pages has the wrong content")),
            false => Ok(Read::Changing),
        }
    }
}

/// The type of the value in a key's record.
pub fn kind_of(record: &Record) -> Kind {
    match type_name(record.collection()) {
        "string" => Kind::String,
        "list" => Kind::List,
        "set" => Kind::Set,
        "zset" => Kind::SortedSet,
        "stream" => Kind::Stream,
        "ReJSON-RL" => Kind::Json,
        _ if FieldTimes::of(&record.body).is_some() => Kind::ExpiringHash,
        _ => Kind::Hash,
    }
}

/// The elements that the first command reads. Those of a large collection may be large themselves.
fn first_count(record: &Record) -> usize {
    match mds_commands::bytes_in_pages(&record.body) > VALUE_BYTES_MAX {
        true => 1,
        false => FIRST_COUNT,
    }
}

/// The strings and numbers in a reply, in their order.
fn flatten(reply: Reply, out: &mut Vec<Bytes>) {
    match reply {
        Reply::Bulk(bytes) | Reply::Double(bytes) => out.push(bytes),
        Reply::Integer(number) => out.push(word(number)),
        Reply::Array(all) | Reply::Set(all) => all.into_iter().for_each(|it| flatten(it, out)),
        Reply::Map(all) | Reply::Pairs(all) => {
            all.into_iter()
                .flat_map(<[_; 2]>::from)
                .for_each(|it| flatten(it, out));
        }
        _ => {}
    }
}

fn damaged(record: &Record, why: &str) -> String {
    let (key, keyspace) = (client_key(&record.key), database_of(&record.key));
    let (key, keyspace) = (shown(&key), keyspace_name(keyspace));
    format!("key {key} of {keyspace} cannot be read: {why}")
}

impl Attempt<'_> {
    fn damaged(&self, why: &str) -> Stop {
        crate::Error::Input(damaged(self.record, why)).into()
    }

    /// Runs a command on the key, with the pages that it needs.
    fn run(&self, name: &'static str, arguments: &[Bytes]) -> Step<Reply> {
        let (key, keyspace) = (client_key(&self.record.key), database_of(&self.record.key));
        let words = [&[name.into(), key.clone()], arguments].concat();
        let mut pages: BTreeMap<Bytes, Option<Found>> = BTreeMap::new();
        loop {
            let mut db = WorkingSet::new(self.now_ms, VALUE_BYTES_MAX, 0);
            db.place(key.clone(), Some(Found::of(self.record)));
            for (name, page) in &pages {
                db.place(name.clone(), page.clone());
            }
            db.lend_from(usize::MAX, &self.reader.cache);
            let reply = db.run(&words);
            let wanted = db.pages_wanted();
            if db.is_torn() {
                return Err(Stop::Changed);
            }
            if wanted.is_empty() {
                return reply.map_err(|why| self.damaged(&why));
            }
            let keys: Vec<Bytes> = wanted.iter().map(|it| stored_key(keyspace, it)).collect();
            for (name, record) in wanted.into_iter().zip(self.reader.records.get(&keys)?) {
                self.reader
                    .cache
                    .put(&name, record.as_ref().and_then(Record::value));
                pages.insert(name, record.as_ref().map(Found::of));
            }
        }
    }

    /// As [`Attempt::run`]. The next command reads as many elements as make about one piece.
    fn words(&mut self, name: &'static str, arguments: &[Bytes]) -> Step<Vec<Bytes>> {
        let mut words = Vec::new();
        flatten(self.run(name, arguments)?, &mut words);
        self.adapt(words.iter().map(Bytes::len).sum());
        Ok(words)
    }

    fn adapt(&mut self, bytes: usize) {
        let fitting = self.count * PIECE_BYTES_MAX / bytes.max(1);
        self.count = fitting.clamp(1, COUNT_MAX.min(4 * self.count));
    }

    fn value(&mut self, kind: Kind, sink: &mut dyn Sink) -> Step<()> {
        match kind {
            Kind::String => self.string(sink),
            Kind::List => self.by_rank(("LRANGE", &[]), |[element]| {
                Ok(sink.piece(Piece::Element(element.clone()))?)
            }),
            Kind::SortedSet => {
                self.by_rank(("ZRANGE", &["WITHSCORES".into()]), |[member, score]| {
                    let score = parse_double(score).unwrap_or(f64::NAN);
                    Ok(sink.piece(Piece::Member(member.clone(), score))?)
                })
            }
            Kind::Set | Kind::Hash | Kind::ExpiringHash => self.by_cursor(kind, sink),
            Kind::Stream => self.stream(sink),
            Kind::Json => {
                let text = json_text(&self.record.body).unwrap_or_default();
                Ok(sink.piece(Piece::Bytes(text))?)
            }
        }
    }

    fn string(&mut self, sink: &mut dyn Sink) -> Step<()> {
        for start in (0..).step_by(PIECE_BYTES_MAX) {
            let piece = match &self.record.body {
                Body::Value(value) => value.slice(start..value.len().min(start + PIECE_BYTES_MAX)),
                _ => {
                    let range = [start, start + PIECE_BYTES_MAX - 1].map(word);
                    self.words("GETRANGE", &range)?.pop().unwrap_or_default()
                }
            };
            let length = piece.len();
            if length > 0 {
                sink.piece(Piece::Bytes(piece))?;
            }
            if length < PIECE_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn by_rank<const N: usize>(
        &mut self,
        (name, options): (&'static str, &[Bytes]),
        mut take: impl FnMut(&[Bytes; N]) -> Step<()>,
    ) -> Step<()> {
        // A queue changes at its ends, so its last pages are read before they can change.
        self.run(name, &["-1".into(), "-1".into()])?;
        let mut start = 0;
        loop {
            let count = self.count;
            let range = [start, start + count - 1].map(word);
            let words = self.words(name, &[&range, options].concat())?;
            words.as_chunks().0.iter().try_for_each(&mut take)?;
            if words.len() < count * N {
                return Ok(());
            }
            start += count;
        }
    }

    fn by_cursor(&mut self, kind: Kind, sink: &mut dyn Sink) -> Step<()> {
        let name = if kind == Kind::Set { "SSCAN" } else { "HSCAN" };
        let mut cursor = word(0);
        loop {
            let mut words = self.words(name, &[cursor, "COUNT".into(), word(self.count)])?;
            if words.is_empty() {
                return Err(self.damaged("a scan has no cursor"));
            }
            cursor = words.remove(0);
            match kind {
                Kind::Set => words
                    .into_iter()
                    .try_for_each(|it| sink.piece(Piece::Element(it)))?,
                _ => self.fields(kind, words.as_chunks().0, sink)?,
            }
            if cursor == "0" {
                return Ok(());
            }
        }
    }

    fn fields(&self, kind: Kind, fields: &[[Bytes; 2]], sink: &mut dyn Sink) -> Step<()> {
        let mut times = Vec::new();
        if kind == Kind::ExpiringHash && !fields.is_empty() {
            let names = fields.iter().map(|[name, _]| name.clone());
            let arguments: Vec<_> = ["FIELDS".into(), word(fields.len())]
                .into_iter()
                .chain(names)
                .collect();
            flatten(self.run("HPEXPIRETIME", &arguments)?, &mut times);
        }
        for (at, [name, value]) in fields.iter().enumerate() {
            let at_ms = times
                .get(at)
                .and_then(|time| integer(time)?.try_into().ok());
            sink.piece(Piece::Field(name.clone(), value.clone(), at_ms))?;
        }
        Ok(())
    }

    fn stream(&mut self, sink: &mut dyn Sink) -> Step<()> {
        // Groups change more often than entries, so they are read first.
        let (dump, mut state) = (self.words("MDS.XSTATE", &[])?, StateOnly::default());
        let dump = dump.first().map_or(&[][..], |it| it);
        rdb::read_dump(dump, (0, Bytes::new()), None, &mut state)?;
        self.run(
            "XREVRANGE",
            &["+".into(), "-".into(), "COUNT".into(), word(1)],
        )?;
        let mut next = Some(Id::default());
        self.count = first_count(self.record);
        while let Some(start) = next.take() {
            let (count, mut bytes) = (self.count, 0);
            let range = [word(start), "+".into(), "COUNT".into(), word(count)];
            let Reply::Array(entries) = self.run("XRANGE", &range)? else {
                break;
            };
            let has_more = entries.len() == count;
            for entry in entries {
                let mut words = Vec::new();
                flatten(entry, &mut words);
                let id = words
                    .first()
                    .and_then(|id| Id::parse(str::from_utf8(id).ok()?));
                let id = id.ok_or_else(|| self.damaged("an entry has no ID"))?;
                next = id.0.checked_add(1).filter(|_| has_more).map(Id);
                let piece = Piece::Entry(id, words.split_off(1));
                bytes += piece.bytes();
                sink.piece(piece)?;
            }
            self.adapt(bytes);
        }
        Ok(sink.piece(Piece::State(state.0))?)
    }
}

#[derive(Default)]
struct StateOnly(Box<StreamState>);

impl Sink for StateOnly {
    fn piece(&mut self, piece: Piece) -> Result<()> {
        if let Piece::State(state) = piece {
            self.0 = state;
        }
        Ok(())
    }
}

/// What an export has done so far.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Exported {
    /// The keys that were written.
    pub keys: u64,
    /// The function libraries that were written.
    pub libraries: u64,
    /// The definitions of search indexes that were written.
    pub indexes: u64,
    /// Those that the sink does not take.
    pub indexes_left_out: Vec<String>,
    /// The keys that were left out because they changed too fast.
    pub changing: Vec<String>,
}

/// What to export.
pub struct Export<'a> {
    /// The records.
    pub records: &'a dyn Records,
    /// The keyspaces, each with its database in the target.
    pub keyspaces: Vec<(Keyspace, u64)>,
    /// Whether a key that changes too fast is left out. Otherwise it stops the export.
    pub skips_changing: bool,
    /// The Unix time in milliseconds. What has expired by then is left out.
    pub clock: &'a dyn Fn() -> u64,
}

impl Export<'_> {
    /// Hands the libraries, indexes and keys to a sink. `progress` is called now and then.
    ///
    /// # Errors
    /// The records cannot be read, the sink has failed, or a key changes too fast.
    pub fn run(
        &self,
        sink: &mut dyn Sink,
        progress: &mut dyn FnMut(&Exported),
    ) -> Result<Exported> {
        let (mut done, reader) = (Exported::default(), Reader::new(self.records));
        for text in libraries(self.records)? {
            sink.library(text)?;
            done.libraries += 1;
        }
        // A server that refuses a definition has then received no keys.
        for &(keyspace, database) in &self.keyspaces {
            for index in indexes_of(self.records, keyspace)? {
                if sink.takes_indexes() {
                    sink.index(&Index { database, ..index })?;
                    done.indexes += 1;
                } else {
                    done.indexes_left_out.push(index.to_string());
                }
            }
        }
        for &(keyspace, database) in &self.keyspaces {
            scan_keyspace(self.records, keyspace, |page| {
                for record in page {
                    let name = client_key(&record.key);
                    match reader.read(record, (database, &name), (self.clock)(), sink)? {
                        Read::Whole => done.keys += 1,
                        Read::Absent => {}
                        Read::Changing => done.changing.push(self.changing(keyspace, &name)?),
                    }
                }
                progress(&done);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(done)
    }

    fn changing(&self, keyspace: Keyspace, name: &[u8]) -> Result<String> {
        let key = format!("key {} of {}", shown(name), keyspace_name(keyspace));
        match self.skips_changing {
            true => Ok(key),
            false => refuse(format!(
                "{key} changed during each of {ATTEMPTS_MAX} attempts to read it: pause its \
                 writers, or leave it out with --skip-changing"
            )),
        }
    }
}

/// The texts of the function libraries.
pub(crate) fn libraries(records: &dyn Records) -> Result<Vec<Bytes>> {
    let record = records.get(&[LIBRARIES.into()])?.pop().flatten();
    libraries_in(record.as_ref().and_then(Record::value))
}

/// Those in the value that stores them.
pub(crate) fn libraries_in(stored: Option<&Bytes>) -> Result<Vec<Bytes>> {
    let texts = stored.map_or(Ok(Vec::new()), |dump| {
        libraries_of_dump(dump, VALUE_BYTES_MAX)
    });
    texts.or_else(|why| refuse(format!("the libraries are damaged: {why}")))
}

/// Checks that none of the keyspaces that an import has closed is wanted.
///
/// # Errors
/// One is.
pub fn check_open(closed: &[Keyspace], is_wanted: impl Fn(Keyspace) -> bool) -> Result<()> {
    closed
        .iter()
        .find(|it| is_wanted(**it))
        .map_or(Ok(()), |it| {
            let name = keyspace_name(*it);
            let why = format!("{name} is being imported: see `mydatastore import status`");
            Err(crate::Error::Unavailable(why))
        })
}

/// Whether a keyspace has a key that is alive at this time.
///
/// # Errors
/// The records cannot be read.
pub fn has_keys(records: &dyn Records, keyspace: Keyspace, now_ms: u64) -> Result<bool> {
    crate::cluster::has_prefix(records, (keyspace, &Bytes::new()), now_ms)
}

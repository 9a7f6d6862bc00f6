//! A run: commands executed in their order, on the overlay and this node's store.
//!
//! A run owns all of its inputs, so the driver may do it on any thread. It tries the data thread
//! first, with what is in memory, and moves to a worker thread when a command needs the disk or
//! takes long. There the reads of the disk [overlap](read_ahead).
//! Only a sequencer with a gap has to stop, and fetch keys from a majority. If a command finds its
//! keys one by one, it is first run on the store's unverified records, to learn all keys at once.
//!
//! **Invariants**
//!
//! 1. A run has no side effects. It ends with the first of its commands done: at least one,
//!    unless that needs another batch before it.
//! 2. A command that exceeds a limit, or needs a record that no majority can read, is refused as a
//!    whole. No other command fails with it.
//! 3. A command whose client relies on versions has a version of its own.
//! 4. An execution that has read an unverified record has no result.

mod database;
mod indexes;
mod merged;
mod programs;
mod read_ahead;
mod source;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{DecodedTrees, Growth, PageCache, Published, Reply, Shortage, Stored};
use mds_dynamo::coordinator::write::PlainWrite;
use mds_exec::{Environment, Program};
use mds_storage::store::StoreReader;
use mds_types::database::{client_key, slot_of_database};
use mds_types::flush::FlushCommand;
use mds_types::{Body, Collection, Epoch, Hlc, NodeId, Record, Version, planted};

use super::command::{Action, Answer, Command, Done, answer_to_wire};
use super::count::KeyCount;
use super::mailbox::Scope;
use super::overlay::{HashedKey, Overlay};
use super::worker::Progress;
use crate::api::{RequestError, ScriptSettings};
use crate::loading::closed_in;
use crate::memory::Memory;
use crate::store_io::ReplyTo;
use crate::wire::ForwardReply;

pub(super) use indexes::Indexes;
use read_ahead::ReadAhead;
pub(super) use source::Known;
use source::Source;

/// A run begins no further command once it has read, written or answered so many bytes.
const RUN_BYTES: usize = 4 * 1024 * 1024;

/// A run makes room for so many records in advance, at most.
const WRITES_RESERVED_MAX: usize = 8_192;

/// A run that has some answers ends instead of fetching more often than this.
const FETCHES: u32 = 32;

/// After so many fetches, a run guesses records from the store.
const FETCHES_BEFORE_GUESSING: u32 = 2;

/// A single command is refused if it needs more fetches, one after the other, or if it needs more
/// than [`FETCHES`] and has held up the database for this long.
const FETCHES_MAX: u32 = 1_024;
const FETCHING_NS_MAX: u64 = 2_000_000_000;

pub(super) const TOO_MANY_FETCHES: &str = "the command reads too many keys one after the \
    other while the sequencer is catching up; retry in a few seconds";

/// Where a command came from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sender {
    pub node: NodeId,
    pub from: ReplyTo,
    pub boot: u64,
    pub attempt: u64,
    pub number: u64,
    /// See [`Command::connection`].
    pub connection: u64,
}

/// A command that waits at the sequencer.
#[derive(Debug)]
pub(super) struct Entry {
    pub sender: Sender,
    /// The command, or its answer if it is not to be run.
    pub work: Result<Arc<Command>, Box<Answer>>,
    /// Its share of the bytes in flight.
    pub bytes: usize,
    pub since_ns: u64,
}

/// A command with its answer.
#[derive(Debug)]
pub(super) struct Ran {
    pub sender: Sender,
    /// None if it was not run.
    pub command: Option<Arc<Command>>,
    pub answer: Answer,
    /// The answer's form on the wire, if that was needed before.
    pub encoded: Option<Box<ForwardReply>>,
    pub has_changed: bool,
    /// It is a read that will be [answered early](super::early_reads).
    pub is_early: bool,
}

/// Why a run has stopped.
#[derive(Debug)]
pub(super) enum Stop {
    Finished,
    NeedsStamp,
    NeedsRecords(Vec<Bytes>),
    NeedsListing,
    /// The partition is being wiped, so what was read from the store is not valid. A run on the
    /// own copy has met later batches or a store that is behind, and its results are valid.
    StoreChanged,
}

/// Why the next command cannot be done here and now.
enum Obstacle {
    Stop(Stop),
    NeedsWorker,
}

/// Where a run advances.
#[derive(Clone, Copy)]
enum Thread<'a> {
    /// It must not wait for the disk, and has decoded trees.
    Data(&'a DecodedTrees),
    Worker,
}

/// Commands of a database, which run as a [`WorkerJob`](crate::WorkerJob).
pub(crate) struct Run {
    pub(super) database: u8,
    pub(super) progress: Progress,
    /// The time from its beginning to its last fetch.
    pub(super) age_ns: u64,
    /// What a majority of the replicas has memory for.
    pub(super) batch_bytes_max: usize,
    /// It must not end in a batch.
    is_read_only: bool,
    /// It reads this node's [own copy](super::own_copy), which has to have reached this timestamp.
    own_copy: Option<Hlc>,
    /// Why commands that write are refused.
    pub(super) may_write: Result<(), RequestError>,
    pub(super) wants_stamp: bool,
    /// It has to end in a batch, even if it writes nothing.
    pub(super) is_batch_due: bool,
    /// The blocked clients have had their turn to join it.
    pub(super) has_unblocked: bool,
    /// The keys that a majority has listed, once it was asked. `Some(None)`: they are too many.
    pub(super) listing: Option<Option<Arc<BTreeSet<Bytes>>>>,
    /// The keys that too few replicas can read, with the error for the commands that need them.
    unreadable: BTreeMap<Bytes, RequestError>,
    flush: Option<FlushCommand>,
    entries: VecDeque<Entry>,
    results: Vec<Ran>,
    known: Known,
    /// The store has all that the overlay lacks.
    reads_store: bool,
    /// Keys from before the first batch that are to be written again.
    rewrites: Vec<Bytes>,
    /// The greatest version so far, and the next one with its epoch.
    top: Version,
    next: Option<(Version, Epoch)>,
    messages: Vec<Published>,
    deleted_streams: Vec<Bytes>,
    bytes: usize,
    fetches: u32,
    /// The scripts and the words of all programs that it has run since it began or was resumed.
    scripts: usize,
    words: usize,
    /// Commands are executed one by one, because one in a group has to be refused.
    is_careful: bool,
    /// A dry run of the later programs has found no cold key, so there is no further one.
    is_rest_warm: bool,
    /// What [`closed_in`] said when it began. None of those keys expires.
    pub(super) closed: Option<Vec<Vec<u8>>>,
    /// When it began or was resumed, by the monotonic clock.
    started_ns: u64,
    environment: Environment,
    script_settings: ScriptSettings,
    pages: PageCache,
    memory: Memory,
}

/// A run that has stopped.
pub(crate) struct RunDone(pub(super) Box<Run>, pub(super) Stop);

/// What a run has come to.
pub(super) struct Effects {
    pub results: Vec<Ran>,
    /// The commands that it has left for the next run.
    pub rest: VecDeque<Entry>,
    pub writes: Vec<Record>,
    /// The greatest timestamp and the epoch of its batch. None if it needs no batch.
    pub stamp: Option<(Hlc, Epoch)>,
    pub messages: Vec<Published>,
    pub deleted_streams: Vec<Bytes>,
    pub flush: Option<FlushCommand>,
    pub overlay: Overlay,
    pub count: KeyCount,
    pub indexes: Indexes,
}

impl Ran {
    pub(super) fn write_quorum(&self) -> u8 {
        self.command.as_ref().map_or(0, |it| it.write_quorum)
    }

    pub(super) fn into_wire(self) -> ForwardReply {
        let encode = || answer_to_wire(self.sender.number, &self.answer);
        self.encoded.map_or_else(encode, |encoded| *encoded)
    }
}

impl Run {
    pub(super) fn new(
        cx: &Scope<'_>,
        (ballot, top): (Version, Hlc),
        environment: Environment,
        (known, reads_store): (Known, bool),
        progress: Progress,
    ) -> Run {
        Run {
            database: cx.database,
            progress,
            age_ns: 0,
            batch_bytes_max: usize::MAX,
            is_read_only: false,
            own_copy: None,
            may_write: Ok(()),
            wants_stamp: false,
            is_batch_due: false,
            has_unblocked: false,
            entries: VecDeque::new(),
            results: Vec::new(),
            known,
            listing: None,
            unreadable: BTreeMap::new(),
            flush: None,
            reads_store,
            rewrites: Vec::new(),
            top: Version { hlc: top, ..ballot },
            next: None,
            messages: Vec::new(),
            deleted_streams: Vec::new(),
            bytes: 0,
            fetches: 0,
            scripts: 0,
            words: 0,
            is_careful: false,
            is_rest_warm: false,
            closed: closed_in(cx.view, cx.database).map(<[_]>::to_vec),
            started_ns: cx.now.mono_ns,
            environment,
            script_settings: cx.scripts.clone(),
            pages: cx.pages.clone(),
            memory: cx.config.memory.clone(),
        }
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.entries.push_back(entry);
    }

    /// The run makes no batch. Commands that write get this error, unless they have another.
    pub(super) fn forbid_batch(&mut self, error: RequestError) {
        self.may_write = self.may_write.clone().and(Err(error));
        self.is_read_only = true;
    }

    /// Makes room for so many more commands.
    pub(super) fn reserve(&mut self, count: usize) {
        self.entries.reserve(count);
        self.results.reserve(count);
    }

    /// Whether it has done all its commands, and could do more.
    pub(super) fn has_room(&self) -> bool {
        self.entries.is_empty() && self.flush.is_none() && self.bytes < RUN_BYTES
    }

    /// Prepares a run that has ended for further commands.
    pub(super) fn resume(&mut self, environment: Environment, now_ns: u64) {
        (self.environment, self.started_ns) = (environment, now_ns);
        (self.scripts, self.words) = (0, 0);
    }

    pub(super) fn results(&self) -> &[Ran] {
        &self.results
    }

    pub(super) fn results_mut(&mut self) -> &mut [Ran] {
        &mut self.results
    }

    pub(super) fn take_early_results(&mut self) -> Vec<Ran> {
        let early = Vec::from_iter(self.results.extract_if(.., |ran| ran.is_early));
        let answers = early.iter().flat_map(|ran| &ran.answer);
        // Only the replies of programs were counted.
        for done in answers.filter(|done| !done.found.is_empty()) {
            self.bytes = self
                .bytes
                .saturating_sub(programs::reply_bytes(&done.reply));
        }
        early
    }

    /// Those of all its commands, in their order.
    pub(super) fn senders(&self) -> impl Iterator<Item = Sender> {
        let waiting = self.entries.iter().map(|entry| entry.sender);
        self.results.iter().map(|ran| ran.sender).chain(waiting)
    }

    pub(super) fn changes(&self, key: &[u8]) -> bool {
        self.flush.is_some() || self.known.writes.get(HashedKey::new(key)).is_some()
    }

    /// The latest record of each key that it has written.
    pub(super) fn writes(&self) -> &[Record] {
        self.known.writes.records()
    }

    /// What it has fetched, written and answered.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Its next timestamp has to exceed this one.
    pub(super) fn top(&self) -> Hlc {
        self.top.hlc
    }

    pub(super) fn set_stamp(&mut self, stamp: Version, epoch: Epoch) {
        self.next = Some((stamp, epoch));
        let commands = self.entries.iter().flat_map(|entry| &entry.work);
        let keys = commands
            .filter(|it| !it.only_reads())
            .map(|it| it.keys.len());
        self.known
            .writes
            .reserve(keys.sum::<usize>().min(WRITES_RESERVED_MAX));
    }

    pub(super) fn add_fetched(&mut self, key: Bytes, record: Option<Record>, is_rewritten: bool) {
        if let Some(record) = &record {
            self.bytes += record.encoded_len();
        }
        if is_rewritten {
            let version = record.as_ref().map(|record| record.version);
            self.top.hlc = self.top.hlc.max(version.unwrap_or_default().hlc);
            self.rewrites.push(key.clone());
            self.wants_stamp = true;
        }
        self.known.overlay.insert_fetched(key, record);
    }

    pub(super) fn add_unreadable(&mut self, key: Bytes, error: RequestError) {
        self.unreadable.insert(key, error);
    }

    /// The database whose commands these are.
    pub(crate) fn database(&self) -> u8 {
        self.database
    }

    /// Does the run on the data thread, with what is in memory.
    ///
    /// # Errors
    /// The rest of it, for [`Run::run`] on another thread.
    pub(crate) fn run_briefly(
        mut self: Box<Run>,
        reader: &StoreReader,
        trees: &DecodedTrees,
    ) -> Result<RunDone, Box<Run>> {
        trees.set_capacity(self.memory.budget().decoded_trees);
        match self.advance(Some(reader), Thread::Data(trees)) {
            Obstacle::Stop(stop) => Ok(RunDone(self, stop)),
            Obstacle::NeedsWorker => Err(self),
        }
    }

    /// Does the run on a thread that may block. Without a reader, all keys are fetched.
    pub(crate) fn run(mut self: Box<Run>, reader: Option<&StoreReader>) -> RunDone {
        let progress = self.progress.clone();
        let stop = match progress.switched(|| self.advance(reader, Thread::Worker)) {
            Obstacle::Stop(stop) => stop,
            Obstacle::NeedsWorker => Stop::Finished,
        };
        RunDone(self, stop)
    }

    fn advance(&mut self, reader: Option<&StoreReader>, thread: Thread<'_>) -> Obstacle {
        match self.own_copy {
            Some(seen) => self.advance_on_merged(reader, thread, seen),
            None => self.advance_on_known(reader, thread),
        }
    }

    fn advance_on_known(&mut self, reader: Option<&StoreReader>, thread: Thread<'_>) -> Obstacle {
        let (is_brief, trees) = match thread {
            Thread::Data(trees) => (true, Some(trees)),
            Thread::Worker => (false, None),
        };
        let guesses =
            reader.filter(|_| !self.reads_store && self.fetches >= FETCHES_BEFORE_GUESSING);
        if is_brief && guesses.is_some() {
            return Obstacle::NeedsWorker;
        }
        let reader = reader.filter(|_| self.reads_store);
        let known = std::mem::take(&mut self.known);
        let worker = (!is_brief).then(|| self.progress.clone());
        let stores = (reader.cloned(), guesses.cloned());
        let read_ahead = worker.clone().zip(reader).map(|(worker, store)| {
            let bytes_max = self.memory.budget().read_ahead;
            ReadAhead::new(store.clone(), worker, &self.entries, bytes_max)
        });
        let source = Source::new(
            self.database,
            known,
            stores,
            worker,
            read_ahead,
            self.closed.clone(),
            self.listing.clone(),
        );
        let source = Rc::new(source.with_decoded_trees(trees));
        let obstacle = match self.run_all(&source) {
            Ok(()) | Err(Obstacle::Stop(Stop::Finished)) => self.conclude(&source).err(),
            Err(obstacle) => Some(obstacle),
        };
        self.known = source.take_known();
        // A read-only term has the only replica, which may never have accepted a batch.
        let slot = slot_of_database(self.database);
        if !self.is_read_only && reader.is_some_and(|it| !it.is_complete(slot)) {
            return Obstacle::Stop(Stop::StoreChanged);
        }
        obstacle.unwrap_or(Obstacle::Stop(Stop::Finished))
    }

    fn run_all(&mut self, source: &Rc<Source>) -> Result<(), Obstacle> {
        if self.own_copy.is_none() && source.count().is_due(self.environment.now_ms) {
            self.check_count(source)?;
        }
        if !self.rewrites.is_empty() {
            let (version, epoch) = self.take_stamp()?;
            for key in std::mem::take(&mut self.rewrites) {
                let old = source.get(&key).flatten();
                let existed = source.counts(&key) == Some(true);
                let record = Record {
                    expires_at_ms: old.as_ref().and_then(|old| old.expires_at_ms),
                    body: old.map_or(Body::Tombstone, |old| old.body),
                    key,
                    version,
                    epoch,
                };
                source.write(record, existed);
            }
        }
        while let Some(entry) = self.entries.front().filter(|_| self.flush.is_none()) {
            if self.bytes + source.bytes_read() >= RUN_BYTES && !self.results.is_empty() {
                break;
            }
            source.prefetch(self.entries.iter());
            let command = match &entry.work {
                Ok(command) => command.clone(),
                Err(answer) => {
                    self.answer(Answer::clone(answer), false);
                    continue;
                }
            };
            match &command.action {
                Action::Run(_) | Action::Touch => self.run_programs(source)?,
                Action::Get => self.get(source, &command)?,
                Action::Write { .. } => self.write(source, &command)?,
                Action::Flush { load, flushall } => {
                    let of_load = load.map(FlushCommand::of_load);
                    self.flush(source, of_load.or(flushall.map(FlushCommand::of_all)))?;
                }
                Action::Size => self.size(source)?,
                Action::Barrier => {
                    self.is_batch_due = true;
                    self.answer(Ok(self.done(Reply::Ok)), false);
                }
            }
        }
        Ok(())
    }

    fn conclude(&mut self, source: &Source) -> Result<(), Obstacle> {
        self.delete_flushed(source)?;
        self.is_batch_due &= !self.is_read_only;
        if self.is_batch_due && self.flush.is_none() {
            self.take_stamp()?;
        }
        Ok(())
    }

    /// The time by which keys have expired.
    fn now_ms(&self) -> u64 {
        if self.closed.as_ref().is_some_and(Vec::is_empty) {
            0
        } else {
            self.environment.now_ms
        }
    }

    /// The version of the next change, without using it.
    fn next_stamp(&self) -> Result<(Version, Epoch), Obstacle> {
        let next = self.next.filter(|(version, _)| *version > self.top);
        planted!(OneStampPerBatch => return self.next.ok_or(Obstacle::Stop(Stop::NeedsStamp)));
        next.ok_or(Obstacle::Stop(Stop::NeedsStamp))
    }

    fn take_stamp(&mut self) -> Result<(Version, Epoch), Obstacle> {
        let (version, epoch) = self.next_stamp()?;
        let hlc = version
            .hlc
            .successor()
            .filter(|_| !planted!(OneStampPerBatch));
        let hlc = hlc.unwrap_or(version.hlc);
        (self.top, self.next) = (version, Some((Version { hlc, ..version }, epoch)));
        Ok((version, epoch))
    }

    fn done(&self, reply: Reply) -> Done {
        Done {
            reply,
            version: self.top,
            record: None,
            found: Vec::new(),
        }
    }

    /// Ends the first command that waits.
    fn answer(&mut self, answer: Answer, has_changed: bool) {
        if let Some(entry) = self.entries.pop_front() {
            self.results.push(Ran {
                sender: entry.sender,
                command: entry.work.ok(),
                answer,
                encoded: None,
                has_changed,
                is_early: false,
            });
        }
    }

    /// What is to be done about keys that the source does not know. `Ok`: the first command has
    /// been refused, or has to be tried again alone.
    fn on_missing(&mut self, source: &Source, mut missing: Vec<Bytes>) -> Result<(), Obstacle> {
        source.check_not_overtaken()?;
        if source.has_more_on_worker() {
            return Err(Obstacle::NeedsWorker);
        }
        // With its other keys at hand, a script may not need an unreadable one.
        let error = missing.iter().find_map(|key| self.unreadable.get(key));
        missing.retain(|key| !self.unreadable.contains_key(key));
        let error = error.filter(|_| missing.is_empty()).cloned();
        // A run keeps all that it has fetched. As a command, it may take half of the free memory.
        let is_full = || self.bytes >= RUN_BYTES && !self.memory.admits(self.bytes);
        if let Some(error) = error.or_else(|| is_full().then_some(RequestError::OutOfMemory)) {
            if std::mem::replace(&mut self.is_careful, true) {
                self.answer(Err(error), false);
            }
            return Ok(());
        }
        self.fetches += 1;
        if self.fetches > FETCHES && !self.results.is_empty() {
            return Err(Obstacle::Stop(Stop::Finished));
        }
        if self.fetches > FETCHES_MAX || self.fetches > FETCHES && self.age_ns > FETCHING_NS_MAX {
            self.answer(Err(RequestError::Overloaded(TOO_MANY_FETCHES)), false);
            return Ok(());
        }
        // The keys of the later commands come along.
        let commands = self.entries.iter().filter_map(|it| it.work.as_ref().ok());
        let is_counted = source.count().keys.is_some();
        let reading =
            commands.filter(|it| is_counted || !matches!(it.action, Action::Write { .. }));
        let later = reading.flat_map(|command| &command.keys);
        let later = later.filter(|key| !self.reads_store && source.get(key).is_none());
        let later = later.filter(|key| !self.unreadable.contains_key(*key));
        let mut seen = BTreeSet::new();
        let keys = missing.into_iter().chain(later.cloned());
        let keys = keys.filter(|key| seen.insert(key.clone())).collect();
        Err(Obstacle::Stop(Stop::NeedsRecords(keys)))
    }

    fn get(&mut self, source: &Source, command: &Command) -> Result<(), Obstacle> {
        let key = &command.keys[0];
        let Some(mut record) = source.get(key) else {
            return self.on_missing(source, vec![key.clone()]);
        };
        if source.needs_tombstones() && self.may_write.is_ok() {
            // `WATCH` needs the version of the tombstone, so the key is read again.
            return self.delete_flushed(source);
        }
        let is_paged = record.as_ref().and_then(Record::collection) == Some(Collection::String);
        if is_paged
            && command.is_read_command
            && let Some(entry) = self.entries.front_mut()
        {
            let action = Action::Run(Program::builtin(["GET".into(), client_key(key)]));
            entry.work = Ok(Arc::new(Command {
                action,
                ..command.clone()
            }));
            return Ok(());
        }
        let now_ms = if source.is_closed(key) {
            0
        } else {
            self.now_ms()
        };
        if let Some(record) = record
            .as_mut()
            .filter(|it| it.visible_value(now_ms).is_none())
        {
            (record.body, record.expires_at_ms) = (Body::Tombstone, None);
        }
        let (done, record) = (self.done(Reply::Nil), record.map(Box::new));
        self.answer(Ok(Done { record, ..done }), false);
        Ok(())
    }

    fn write(&mut self, source: &Rc<Source>, command: &Command) -> Result<(), Obstacle> {
        let (
            Action::Write {
                content: content @ PlainWrite { value, .. },
                retry_of,
            },
            [key],
        ) = (&command.action, &command.keys[..])
        else {
            return Ok(());
        };
        if let Some(first) = retry_of {
            let Some(record) = source.get(key) else {
                return self.on_missing(source, vec![key.clone()]);
            };
            // The first attempt has taken effect, or counts as overwritten.
            if record.is_some_and(|record| record.version >= *first) {
                let done = self.done(Reply::Ok);
                self.answer(
                    Ok(Done {
                        version: *first,
                        ..done
                    }),
                    false,
                );
                return Ok(());
            }
        }
        if let Some(error) = self.refusal_of(value.as_ref()) {
            self.answer(Err(error), false);
            return Ok(());
        }
        // An execution reads the old record, which a plain write may replace even if it is damaged.
        let gets_pages = content.bytes() > self.environment.sizes.string_record_bytes_max()
            && !self.unreadable.contains_key(key);
        if gets_pages || source.may_be_indexed(key) && !planted!(PlainWriteSkipsIndex) {
            return self.run_programs(source);
        }
        if self.unreadable.contains_key(key) && source.counts(key).is_none() {
            // The write replaces the record, and only the count would have needed it.
            source.count().keys = None;
        }
        let Some(existed) = source.counts(key) else {
            return self.on_missing(source, vec![key.clone()]);
        };
        let (version, epoch) = self.take_stamp()?;
        let Stored {
            body,
            expires_at_ms,
        } = self.stored_by(command, content);
        let record = Record {
            key: key.clone(),
            version,
            epoch,
            expires_at_ms,
            body,
        };
        let events = self.environment.events;
        if events.is_any() {
            let (expires, name) = (expires_at_ms.is_some(), client_key(key));
            let messages = events.of_write(&record.body, expires, self.database, &name);
            self.messages.extend(messages);
        }
        if value.is_none() {
            self.deleted_streams.push(key.clone());
        }
        self.bytes += record.encoded_len();
        source.write(record, existed);
        self.answer(Ok(self.done(Reply::Ok)), true);
        Ok(())
    }

    /// Why a plain write of this value is refused. A deletion has no value.
    fn refusal_of(&self, value: Option<&Bytes>) -> Option<RequestError> {
        if let Err(error) = &self.may_write {
            Some(error.clone())
        } else if value?.len() > self.batch_bytes_max {
            Some(RequestError::OutOfMemory)
        } else if self.environment.growth != Growth::Allowed {
            Some(match self.environment.shortage {
                Shortage::Disk => RequestError::DiskFull,
                Shortage::Cap => RequestError::OverCap,
            })
        } else {
            None
        }
    }

    /// What the first command stores, which is a plain write. Its TTL begins when it runs.
    #[inline]
    fn stored_by(&self, command: &Command, content: &PlainWrite) -> Stored {
        let entry = self.entries.front().filter(|_| command.has_ttl);
        let waited_ms = entry.map_or(0, |entry| {
            self.started_ns.saturating_sub(entry.since_ns) / 1_000_000
        });
        Stored {
            expires_at_ms: content
                .expires_at_ms
                .map(|at_ms| at_ms.saturating_add(waited_ms)),
            body: content.value.clone().map_or(Body::Tombstone, Body::Value),
        }
    }

    pub(super) fn finish(self: Box<Run>) -> Effects {
        let Known {
            overlay,
            writes,
            count,
            indexes,
            ..
        } = self.known;
        let needs_batch = self.is_batch_due || !writes.records().is_empty();
        let stamp = self.next.map(|(_, epoch)| (self.top.hlc, epoch));
        Effects {
            results: self.results,
            rest: self.entries,
            writes: writes.into_sorted(),
            stamp: stamp.filter(|_| needs_batch),
            messages: self.messages,
            deleted_streams: self.deleted_streams,
            flush: self.flush,
            overlay,
            count,
            indexes,
        }
    }
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = self.entries.len();
        write!(f, "{count} commands of database {}", self.database)
    }
}

//! Commands that only read, as if at one moment.
//!
//! Each key is read by itself, so two of them are seen at two moments. All are read twice: if every
//! version is the same again, then between the last read of the first round and the first of the
//! second nothing had changed, and that is the moment. Keys that are written all the time are put
//! to a vote in the end, which always finds one. So are scripts that take long: votes have threads
//! for these.
//!
//! Long collections lie in pages, of which only some are needed: these are read when the command
//! has asked for them, unless the node has them in its cache. One replica is enough for that, since
//! what leads to a page knows its hash. One that does not belong to what was read of its collection
//! is of another moment, or that replica has missed something: then all begins anew, and from now
//! on R replicas are asked.
//!
//! A read that needs many pages is **long**. It takes them from the cache and this node's store
//! while it [runs](super::long_reads), and asks the replicas only for those that neither has.

use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::quality::FixedState;
use mds_commands::{
    Found, Handler, LocalPages, LocalStore, PageCache, PageSources, Reply, WorkingSet, is_page,
};
use mds_exec::{Allowance, Program};
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_types::limits::{COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use mds_types::{Body, Version, planted};

use super::failed;
use super::gather::GATHER_IN_FLIGHT_MAX;
use super::read_window::ReadWindow;
use crate::limits::memory::out_of_memory;
use crate::pipeline::action::body_of;
use crate::pipeline::answer::Answer;

/// The values that one command of the Cluster port reads are no longer than this together.
pub const COMBINED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Rounds of reads, at most, before a vote is held.
const ROUNDS_MAX: usize = 6;

/// A read is long if it asks for more pages than these. A short one joins the votes of writes that
/// overtake it twice.
const FEW_PAGES: usize = 64;

/// A short read may take [`FEW_PAGES`] from the cache, and some more for each of up to so many
/// arguments: a lookup uses only one entry of its leaf, and one link of the parent.
const LOOKUPS_MAX: usize = 256;
const LOOKUP_PAGES: usize = 2;

/// The result of running a command on what it has read so far.
#[derive(Debug)]
pub(crate) enum Evaluated {
    Reply {
        said: Reply,
        /// It has used more pages than a short read may.
        was_long: bool,
    },
    /// It has to run as a long read.
    Long,
    /// It needs further keys or pages, or a page is of another moment.
    Incomplete {
        missing: Vec<Bytes>,
        is_torn: bool,
    },
    /// A script has used up its allowance.
    TooLong,
    /// Its values and pages exceed their limit.
    TooLarge,
    OutOfMemory,
}

/// One such command.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    program: Program,
    /// Those that the command names, behind them those that it has found, and then pages.
    keys: Vec<Bytes>,
    /// How many of them it names.
    said: usize,
    /// How many are no pages.
    named: usize,
    found: Vec<Option<Found>>,
    versions: Vec<Option<Version>>,
    /// What the round before found; empty in the first one.
    before: Vec<Option<Version>>,
    rounds: usize,
    next: usize,
    running: usize,
    /// Of what this round has read.
    pub(crate) bytes: usize,
    pub(crate) database: Option<u8>,
    pub(super) is_long: bool,
    pub(super) seed: u64,
    /// The sequencer runs the command once the reads in flight have ended.
    needs_sequencer: bool,
    /// Set if the command needs no values, only whether its keys exist.
    valueless: Option<ReadWindow>,
    /// The pages of a large value could not all arrive within one timeout.
    page_window: ReadWindow,
    is_evaluation_due: bool,
    now: Now,
    is_voted: bool,
    is_answered_from_read: bool,
    /// Pages that need not be read.
    pub(crate) pages: Option<PageCache>,
    answer: Option<Reply>,
}

fn bytes_of(body: &Body) -> usize {
    match body {
        Body::Value(bytes) | Body::Collection(_, bytes) => bytes.len(),
        Body::Tombstone => 0,
    }
}

impl Snapshot {
    /// `keys`: those that the command names, each once.
    pub(crate) fn new(keys: Vec<Bytes>, program: Program) -> Snapshot {
        let is_exists = program
            .spec()
            .is_some_and(|it| it.handler == Handler::Exists);
        Snapshot {
            program,
            // The record of a single key is kept, because later reads may follow this one.
            valueless: (is_exists && keys.len() > 1).then(ReadWindow::default),
            page_window: ReadWindow::default(),
            is_evaluation_due: false,
            said: keys.len(),
            named: keys.len(),
            found: vec![None; keys.len()],
            versions: vec![None; keys.len()],
            keys,
            before: Vec::new(),
            rounds: 0,
            next: 0,
            running: 0,
            bytes: 0,
            database: None,
            is_long: false,
            seed: 0,
            needs_sequencer: false,
            now: Now::default(),
            is_voted: false,
            is_answered_from_read: false,
            pages: None,
            answer: None,
        }
    }

    /// A command on one key, whose record has been read.
    pub(crate) fn of_found(key: Bytes, found: Found, program: Program) -> Snapshot {
        Snapshot {
            versions: vec![found.version],
            found: vec![Some(found)],
            next: 1,
            ..Snapshot::new(vec![key], program)
        }
    }

    /// The keys that it names; none if it may read any.
    pub(super) fn keys(&self) -> Option<&[Bytes]> {
        (!self.program.finds_keys()).then(|| &self.keys[..self.said])
    }

    pub(crate) fn names_keys(&self) -> bool {
        self.said > 0
    }

    /// The keys and the program of one that has not started.
    pub(crate) fn into_parts(self) -> (Vec<Bytes>, Program) {
        (self.keys, self.program)
    }

    /// The key of a part that is read for the first time.
    pub(super) fn looks_up(&self, part: u32) -> Option<&Bytes> {
        self.keys.get(part as usize).filter(|_| self.rounds == 0)
    }

    /// Whether this part is a page that one replica may have as it should be.
    pub(super) fn needs_one_replica(&self, part: u32) -> bool {
        part as usize >= self.named && self.rounds == 0
    }

    /// Begins with the record that the previous command on the same key was answered from, if any.
    pub(crate) fn follow(&mut self, previous: &Snapshot) {
        self.pages = previous.pages.clone();
        self.next = 0;
        self.database = previous.database;
        if previous.is_answered_from_read {
            self.found[0] = previous.found[0].clone();
            (self.versions[0], self.next) = (previous.versions[0], 1);
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        self.now = now;
        self.want_more(wanted);
    }

    fn want_more(&mut self, wanted: &mut Vec<(u32, Op)>) {
        let pages = (self.next >= self.named).then_some(self.page_window);
        let window = pages.or(self.valueless);
        let running_max = window.map_or(GATHER_IN_FLIGHT_MAX as usize, ReadWindow::reads);
        while self.answer.is_none() && self.running < running_max {
            let Some(key) = self.keys.get(self.next).cloned() else {
                break;
            };
            wanted.push((self.next as u32, Op::Get { key }));
            self.next += 1;
            self.running += 1;
        }
        if self.running == 0 && self.answer.is_none() {
            self.end_round(wanted);
        }
    }

    fn bytes_max(&self) -> usize {
        match self.database {
            Some(_) => COMMAND_BYTES_MAX,
            None => COMBINED_BYTES_MAX,
        }
    }

    fn fail_as_too_large(&mut self) {
        let limit = self.bytes_max();
        let text = format!("ERR the values of these keys are longer than {limit} bytes together");
        self.fail(Reply::Error(text.into()));
    }

    fn end_round(&mut self, wanted: &mut Vec<(u32, Op)>) {
        if self.needs_sequencer {
            (self.found, self.bytes) = (Vec::new(), 0);
            return self.vote(wanted);
        }
        self.is_evaluation_due =
            self.named == 1 || self.before == self.versions[..self.named] || planted!(LooksOnce);
        if !self.is_evaluation_due {
            self.read_again(wanted);
        }
    }

    /// Whether it has read one moment, and has to be evaluated.
    pub(super) fn is_evaluation_due(&self) -> bool {
        self.is_evaluation_due
    }

    /// Whether it has read one moment since the last call. It then waits for the result of
    /// [`Snapshot::evaluate`].
    pub(crate) fn take_evaluation(&mut self) -> bool {
        std::mem::take(&mut self.is_evaluation_due)
    }

    /// A hash of its command and its database.
    pub(super) fn fingerprint(&self) -> u64 {
        FixedState::default().hash_one((self.database, self.program.words()))
    }

    /// Runs the command on what was read, on any thread. Only a worker thread has the store.
    pub(crate) fn evaluate(&self, store: Option<Arc<dyn LocalStore>>) -> Evaluated {
        let mut db = WorkingSet::new(self.now.wall_ms(), VALUE_BYTES_MAX, self.seed);
        db.set_assembled_bytes_max(self.bytes_max());
        db.allow_encoded_replies();
        for (key, found) in self.keys.iter().zip(&self.found) {
            db.place(key.clone(), found.clone());
        }
        let roots = self.versions[..self.named].iter().max().copied().flatten();
        let values = self.found.iter().take(self.named).flatten();
        let value_bytes: usize = values.map(|found| bytes_of(&found.body)).sum();
        let page_bytes_max = self.bytes_max().saturating_sub(value_bytes);
        let lent_max = FEW_PAGES + LOOKUP_PAGES * self.program.words().len().min(LOOKUPS_MAX);
        let store = store.filter(|_| self.is_long);
        db.read_pages_from(PageSources {
            cache: self.pages.clone(),
            local: store.map(|store| LocalPages::new(store, self.database, roots)),
            pages_max: if self.is_long { usize::MAX } else { lent_max },
            bytes_max: page_bytes_max,
        });
        let Some(said) = self.program.run_within(&mut db, &mut { Allowance::BRIEF }) else {
            return Evaluated::TooLong;
        };
        if db.needs_sequencer() {
            return Evaluated::TooLong;
        }
        if db.is_out_of_memory() {
            return Evaluated::OutOfMemory;
        }
        if db.page_bytes_read() > page_bytes_max {
            return Evaluated::TooLarge;
        }
        db.settle();
        let placed = self.keys.len() - self.named;
        let lent = db.pages_lent();
        let missing_pages = db.missing().iter().filter(|key| is_page(key)).count();
        let needs_many = lent >= lent_max || placed + missing_pages > FEW_PAGES;
        match (db.missing(), db.is_torn()) {
            ([], false) => Evaluated::Reply {
                said,
                was_long: placed + lent > lent_max,
            },
            (_, false) if needs_many && !self.is_long => Evaluated::Long,
            (missing, is_torn) => Evaluated::Incomplete {
                missing: missing.to_vec(),
                is_torn,
            },
        }
    }

    pub(crate) fn on_evaluated(&mut self, evaluated: Evaluated, wanted: &mut Vec<(u32, Op)>) {
        let (missing, is_torn) = match evaluated {
            Evaluated::Reply { said, .. } => {
                (self.answer, self.is_answered_from_read) = (Some(said), true);
                return;
            }
            Evaluated::Long => {
                self.is_long = true;
                self.is_evaluation_due = true;
                return;
            }
            Evaluated::TooLarge => return self.fail_as_too_large(),
            Evaluated::TooLong => return self.vote(wanted),
            Evaluated::OutOfMemory => return self.fail(out_of_memory()),
            Evaluated::Incomplete { missing, is_torn } => (missing, is_torn),
        };
        if !is_torn && missing.iter().all(|key| is_page(key)) {
            self.keys.extend(missing);
            self.found.resize(self.keys.len(), None);
            self.versions.resize(self.keys.len(), None);
            return self.want_more(wanted);
        }
        let (named, pages) = self.versions.split_at(self.named);
        let is_overtaken = is_torn && pages.iter().max() > named.iter().max();
        if is_overtaken && !self.is_long && self.rounds > 0 {
            return self.vote(wanted);
        }
        // It has looked at others too.
        self.keys.truncate(self.named);
        (self.keys).extend(missing.into_iter().filter(|key| !is_page(key)));
        self.named = self.keys.len();
        self.read_again(wanted);
    }

    fn read_again(&mut self, wanted: &mut Vec<(u32, Op)>) {
        self.rounds += 1;
        if self.rounds >= ROUNDS_MAX {
            return self.vote(wanted);
        }
        self.versions.truncate(self.named);
        self.before = std::mem::take(&mut self.versions);
        self.keys.truncate(self.named);
        self.found = vec![None; self.named];
        self.versions = vec![None; self.named];
        (self.next, self.bytes) = (0, 0);
        self.want_more(wanted);
    }

    /// Ends with the first error, and frees what was read.
    fn fail(&mut self, error: Reply) {
        self.answer.get_or_insert(error);
        (self.found, self.bytes) = (Vec::new(), 0);
    }

    fn vote(&mut self, wanted: &mut Vec<(u32, Op)>) {
        (self.is_voted, self.running) = (true, 1);
        let (keys, program) = (self.keys[..self.named].to_vec(), self.program.clone());
        wanted.push((0, Op::Update { keys, program }));
    }

    pub(super) fn on_done(
        &mut self,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        self.running -= 1;
        match result {
            _ if self.answer.is_some() => return,
            Ok(Outcome::Updated { reply, .. }) if self.is_voted => {
                self.answer = Some(reply);
                return;
            }
            Ok(Outcome::Read {
                version,
                mut value,
                expires_at_ms,
                mut collection,
            }) => {
                if let Some(window) = &mut self.valueless {
                    window.note(value.as_ref().map_or(0, Bytes::len));
                    (value, collection) = (value.map(|_| Bytes::new()), None);
                }
                let part = part as usize;
                self.versions[part] = version;
                let bytes = value.as_ref().map_or(0, Bytes::len);
                if part >= self.named {
                    self.page_window.note(bytes);
                }
                self.bytes += bytes;
                if self.bytes > self.bytes_max() {
                    return self.fail_as_too_large();
                }
                self.found[part] = value.map(|value| Found {
                    body: body_of(collection, value),
                    expires_at_ms,
                    version,
                });
            }
            // One of many reads may meet a busy replica. The sequencer waits for it instead.
            Err(RequestError::Unavailable { .. } | RequestError::TimedOut { .. })
                if self.database.is_some() && self.is_long && !self.is_voted =>
            {
                (self.needs_sequencer, self.next) = (true, self.keys.len());
            }
            result => self.fail(failed(result)),
        }
        self.want_more(wanted);
    }

    pub(super) fn finish(self) -> Answer {
        // A transaction that was not carried out says nothing.
        let said = self.answer.unwrap_or(Reply::NilArray);
        Answer::Reply(said)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mds_commands::{Sizes, Stored};
    use mds_types::{Hlc, NodeId};

    use super::*;

    fn words(command: &str) -> Vec<Bytes> {
        let words = command.split(' ').map(|word| Bytes::from(word.to_owned()));
        words.collect()
    }

    fn reading_many_pages() -> (Snapshot, Vec<(u32, Op)>) {
        let mut job = Snapshot::new(vec!["k".into()], Program::builtin(words("GET k")));
        let page = |number| Bytes::from(format!("\0p{{{number:031}"));
        let (missing, is_torn, mut wanted) = ((0..800).map(page).collect(), false, Vec::new());
        job.next = 1;
        job.database = Some(0);
        job.is_long = true;
        job.on_evaluated(Evaluated::Incomplete { missing, is_torn }, &mut wanted);
        (job, wanted)
    }

    #[test]
    fn the_sequencer_reads_a_large_value_if_the_read_of_a_page_fails() {
        let (mut job, mut wanted) = reading_many_pages();
        let late = || {
            Err(RequestError::TimedOut {
                needed: 2,
                got: 1,
                of: 3,
            })
        };
        for (part, _) in std::mem::take(&mut wanted) {
            job.on_done(part, late(), &mut wanted);
        }
        assert!(matches!(wanted[..], [(0, Op::Update { .. })]));
        job.on_done(0, late(), &mut wanted);
        assert!(matches!(job.answer, Some(Reply::Error(_))));
    }

    #[test]
    fn the_pages_of_a_large_value_are_read_8_mib_at_a_time() {
        let (mut job, mut wanted) = reading_many_pages();
        let (value, mut most) = (Bytes::from(vec![0; 128 << 10]), 0);
        while let Some((part, _)) = wanted.pop() {
            let read = Outcome::Read {
                version: None,
                value: Some(value.clone()),
                expires_at_ms: None,
                collection: None,
            };
            job.on_done(part, Ok(read), &mut wanted);
            most = most.max(wanted.len());
        }
        assert_eq!((most, job.take_evaluation()), (64, true));
    }

    #[test]
    fn a_page_that_one_replica_has_missed_is_read_from_others() {
        let vote = Version {
            hlc: Hlc(5),
            node: NodeId(1),
        };
        let mut db = WorkingSet::new(0, 100_000, 1);
        let sizes = Sizes {
            whole_bytes_max: 100,
            page_bytes_max: 100,
            late_bytes_max: 50,
            buffered_tree_bytes_max: usize::MAX,
        };
        db.set_trees(vote, sizes);
        let elements: Vec<String> = (0..90).map(|number| format!("element-{number}")).collect();
        let push = format!("RPUSH k {}", elements.join(" "));
        db.run(&words(&push)).unwrap();
        let stored = db.into_results();
        let stored = stored.filter_map(|(key, stored)| Some((key, stored?)));
        let keys: BTreeMap<Bytes, Stored> = stored.collect();

        let command = Program::builtin(words("LRANGE k 0 -1"));
        let mut job = Snapshot::new(vec!["k".into()], command);
        job.pages = Some(PageCache::new(1 << 20));
        let mut next = Snapshot::new(job.keys.clone(), job.program.clone());
        next.pages = job.pages.clone();
        let mut wanted = Vec::new();
        let mut asked_of_one = 0;
        let mut asked_of_more = Vec::new();
        job.start(Now::default(), &mut wanted);
        while let Some((part, Op::Get { key })) = wanted.pop() {
            let is_of_one = job.needs_one_replica(part);
            assert!(!is_of_one || is_page(&key));
            asked_of_one += usize::from(is_of_one);
            asked_of_more.extend((!is_of_one).then(|| key.clone()));
            // The one replica has missed the first; before that comes the one that names its owner.
            let is_missed = is_of_one && Some(&key) == keys.keys().nth(1);
            let found = keys.get(&key).filter(|_| !is_missed);
            let (value, collection) = match found.map(|stored| stored.body.clone()) {
                Some(Body::Collection(collection, value)) => (Some(value), Some(collection)),
                _ => (None, None),
            };
            let read = Outcome::Read {
                version: found.map(|_| vote),
                value,
                expires_at_ms: None,
                collection,
            };
            job.on_done(part, Ok(read), &mut wanted);
            if job.take_evaluation() {
                job.on_evaluated(job.evaluate(None), &mut wanted);
            }
        }
        assert!(asked_of_one > 5);
        assert!(asked_of_more.contains(keys.keys().nth(1).unwrap()));
        // Whoever comes next reads the collection's record alone.
        next.found[0] = job.found[0].clone();
        next.on_evaluated(next.evaluate(None), &mut wanted);
        assert_eq!(next.answer, job.answer);
        let said = job.answer.map(|answer| format!("{answer:?}")).unwrap();
        assert!(
            elements.iter().all(|element| said.contains(element)),
            "{said}"
        );
    }
}

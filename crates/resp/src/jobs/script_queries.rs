//! Scripts that ask for what is not at their keys: `KEYS`, `INFO`, `PUBSUB` and the like.
//!
//! The sequencer lists and counts keys itself, as part of the script's step. For all else, and with
//! the sequencer of release 0.6.0, a run that lacks an answer ends with its questions.
//! They are answered here, and the script runs again with all [`Answers`] so far. Only its last run
//! has any effect.
//!
//! A script whose calls a monitor or a caching client needs runs here too, and returns a [`Trace`].

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::{Answers, Listings, NO_LISTINGS, Needs, PageRequest, Program, Question, Trace};
use mds_node::api::{Now, Op, Outcome, RequestError};

use super::cursors::Position;
use super::read_ahead::{PageRead, ReadAhead};
use super::{Job, Scan, Walk, WalkKind, failed};
use crate::commands::{check_one_slot, idle_key, run_without_keys};
use crate::connection::space::Space;
use crate::pipeline::answer::Answer;

/// How often one script is run again, other than for the further pages of a scan.
const REPETITIONS_MAX: usize = 64;

/// How often it is run again for subscriber counts. Its channels may differ from run to run.
const COUNTS_MAX: usize = 4;

/// What a nested job finds out.
#[derive(Debug)]
enum Subject {
    Pattern(Bytes),
    Page(PageRead),
    Question(Question),
}

/// A job that answers one question.
#[derive(Debug)]
struct Nested {
    subject: Subject,
    job: Job,
    in_flight: usize,
}

/// One such script, or a transaction that contains some.
#[derive(Debug)]
pub(crate) struct ScriptQueries {
    keys: Vec<Bytes>,
    program: Program,
    is_cluster: bool,
    pub(super) seed: u64,
    answers: Answers,
    read_ahead: ReadAhead,
    /// The approximate memory of the pages among the answers.
    page_bytes: usize,
    repetitions: usize,
    /// The questions of the last run that are not planned yet.
    open: Vec<Question>,
    nested: Option<Nested>,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
    answer: Answer,
    is_traced: bool,
    /// [`QueryHost::changes_seen`] before the first run.
    changes_seen: Option<u64>,
    /// That of the last run, until the front-end has it.
    trace: Option<Trace>,
}

impl ScriptQueries {
    /// The job for a program with these keys, each named once, if it is traced, or may ask and can
    /// be answered.
    pub(crate) fn new(
        keys: &[Bytes],
        program: &Program,
        is_cluster: bool,
        replicas: u8,
        is_traced: bool,
    ) -> Option<Box<ScriptQueries>> {
        let Needs {
            listings,
            pages,
            replies,
            subscribers,
            ..
        } = program.needs();
        let asks = (listings || pages) && !is_cluster || replies || subscribers;
        (asks || is_traced).then(|| {
            Box::new(ScriptQueries {
                keys: keys.to_vec(),
                program: program.clone(),
                is_cluster,
                seed: 0,
                answers: Answers {
                    counts_subscribers: subscribers,
                    ..Answers::default()
                },
                read_ahead: ReadAhead::default(),
                page_bytes: 0,
                repetitions: 0,
                open: Vec::new(),
                nested: None,
                replicas,
                answer: Answer::Reply(Reply::Nil),
                is_traced,
                changes_seen: None,
                trace: None,
            })
        })
    }

    /// Where the keys of its requests are, for a client that sees these.
    pub(super) fn space(&self, of_client: Space) -> Space {
        let nested = self.nested.as_ref();
        nested.map_or(of_client, |nested| nested.job.space(of_client))
    }

    /// Runs the program with the answers so far.
    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        let mut program = self.program.with_answers(&Arc::new(self.answers.clone()));
        if self.is_traced {
            program = program.traced();
        }
        let mut keys = self.keys.clone();
        if keys.is_empty() {
            keys = match run_without_keys(now, self.seed, &program) {
                Ok(reply) if !self.is_cluster && Answers::are_keys_wanted_by(&reply) => {
                    vec![idle_key(now)]
                }
                Ok(reply) => return self.on_ran(now, Answer::Reply(reply), wanted),
                Err(keys) => keys,
            };
        }
        match check_one_slot(&keys) {
            Err(why) if self.is_cluster => self.refuse(why.to_owned()),
            _ => wanted.push((0, Op::Update { keys, program })),
        }
    }

    pub(super) fn on_done(
        &mut self,
        now: Now,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        if let Some(nested) = &mut self.nested {
            nested.job.on_done(now, part, result, wanted);
            nested.in_flight = nested.in_flight + wanted.len() - 1;
            return;
        }
        let answer = match result {
            Ok(Outcome::Updated { reply, .. }) => Answer::Written(reply, self.replicas),
            result => Answer::Written(failed(result), 0),
        };
        self.on_ran(now, answer, wanted);
    }

    fn on_ran(&mut self, now: Now, mut answer: Answer, wanted: &mut Vec<(u32, Op)>) {
        let mut trace = None;
        let (pattern, questions) = match &mut answer {
            Answer::Reply(reply) | Answer::Written(reply, _) => {
                trace = self.is_traced.then(|| Trace::detach(reply)).flatten();
                (Listings::wanted_by(reply), Answers::wanted_by(reply))
            }
            _ => (None, None),
        };
        let page = questions
            .iter()
            .flatten()
            .find_map(|question| PageRequest::of(question));
        let continues_scan = page
            .as_ref()
            .is_some_and(|page| self.read_ahead.continues(page));
        self.repetitions += usize::from(!continues_scan);
        self.answers.counts_subscribers &= self.repetitions < COUNTS_MAX;
        match (pattern, questions.filter(|it| !it.is_empty())) {
            (None, None) => (self.answer, self.trace) = (answer, trace),
            _ if self.repetitions > REPETITIONS_MAX => self.refuse(format!(
                "ERR a script can list keys by at most {REPETITIONS_MAX} patterns, including its \
                different calls of INFO, PUBSUB and similar commands"
            )),
            (Some(_), _) if self.is_cluster => self.refuse(NO_LISTINGS.to_owned()),
            _ if page.is_some() && self.is_cluster => self.refuse(NO_LISTINGS.to_owned()),
            (Some(pattern), _) => {
                // A database has one partition.
                let walk = Walk::new(WalkKind::Keys(pattern.clone()), 0, 1);
                self.nest(now, Subject::Pattern(pattern), Job::Walk(walk), wanted);
            }
            (None, Some(questions)) => self.open = questions,
        }
    }

    fn refuse(&mut self, why: String) {
        self.answer = Answer::Reply(Reply::Error(why.into()));
    }

    fn nest(&mut self, now: Now, subject: Subject, mut job: Job, wanted: &mut Vec<(u32, Op)>) {
        job.start(now, wanted);
        self.nested = Some(Nested {
            subject,
            job,
            in_flight: wanted.len(),
        });
    }

    fn read_page(&mut self, now: Now, read: PageRead, wanted: &mut Vec<(u32, Op)>) {
        // A database has one partition.
        let Some(position) = Position::decode(read.request.cursor, 1) else {
            let error = Reply::Error("ERR invalid cursor".into());
            self.answers.replies.insert(read.request.name(), error);
            return;
        };
        let mut scan = Scan::new(position, 1, read.request.count as usize);
        scan.pattern = Some(read.request.pattern.clone());
        self.nest(now, Subject::Page(read), Job::Scan(scan), wanted);
    }

    fn on_page(
        &mut self,
        now: Now,
        read: PageRead,
        (cursor, keys): (u64, Vec<Reply>),
        wanted: &mut Vec<(u32, Op)>,
    ) {
        let key_count = keys.len();
        let page = read.request.answer(keys, cursor);
        self.page_bytes += page.approximate_bytes(size_of::<Reply>());
        // A page that the script has seen must not change.
        self.answers
            .replies
            .entry(read.request.name())
            .or_insert(page);
        if let Some(next) = self.read_ahead.after(read, key_count, cursor) {
            self.read_page(now, next, wanted);
        }
    }

    /// Goes on until it waits for a request or has ended. `front` plans its questions.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        front: &mut impl QueryHost,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        let changes_seen = *self.changes_seen.get_or_insert(front.changes_seen());
        loop {
            if let Some(trace) = self.trace.take() {
                return front.observe(&trace, changes_seen);
            } else if let Some(mut nested) = self.nested.take_if(|it| it.in_flight == 0) {
                front.end(&mut nested.job);
                match (nested.subject, nested.job) {
                    (Subject::Pattern(pattern), Job::Walk(walk)) => match walk.into_keys() {
                        Ok(keys) => self.answers.listings.add(pattern, keys),
                        Err(error) => return self.answer = Answer::Reply(error),
                    },
                    (Subject::Question(question), job) => match job.finish() {
                        Answer::Reply(reply) => drop(self.answers.replies.insert(question, reply)),
                        other => return self.answer = other,
                    },
                    (Subject::Page(read), Job::Scan(scan)) => match scan.into_page() {
                        Ok(page) => self.on_page(now, read, page, wanted),
                        Err(error) => return self.answer = Answer::Reply(error),
                    },
                    (Subject::Pattern(_) | Subject::Page(_), _) => return,
                }
            } else if let Some(question) = self.open.pop_if(|_| self.nested.is_none()) {
                match PageRequest::of(&question).map(|request| self.read_ahead.begin(request)) {
                    Some(Ok(read)) => self.read_page(now, read, wanted),
                    Some(Err(why)) => return self.refuse(why),
                    None => match front.plan(&question) {
                        Ok(reply) => drop(self.answers.replies.insert(question, reply)),
                        Err(job) => self.nest(now, Subject::Question(question), *job, wanted),
                    },
                }
            } else {
                return;
            }
            if self.open.is_empty() && self.nested.is_none() {
                self.start(now, wanted);
            }
        }
    }

    pub(super) fn collected_bytes(&self) -> usize {
        let nested = self.nested.as_ref();
        self.page_bytes + nested.map_or(0, |nested| nested.job.collected_bytes())
    }

    pub(super) fn finish(self) -> Answer {
        self.answer
    }
}

/// The part of the front-end that answers questions.
pub(crate) trait QueryHost {
    /// The reply to a question, or the job that finds it.
    fn plan(&mut self, question: &Question) -> Result<Reply, Box<Job>>;

    /// Such a job has received all its responses.
    fn end(&mut self, job: &mut Job);

    /// The number of changed keys that have been reported so far.
    fn changes_seen(&self) -> u64;

    /// A traced program has ended, which began when that number was `changes_seen`.
    fn observe(&mut self, trace: &Trace, changes_seen: u64);
}

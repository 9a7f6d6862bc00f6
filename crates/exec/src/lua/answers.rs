//! What a script learns from its client's node: `INFO`, `PUBSUB`, `DBSIZE`, `KEYS` and the like.
//!
//! A script may run on another node than its client's, and more than once. So it asks nobody while
//! it runs. A run that needs an answer ends with an error that contains the question. The front-end
//! answers it as it would answer the client, and sends the script again with all answers so far.
//!
//! **Invariants**
//!
//! 1. A run that has a question writes and publishes nothing, and the script cannot catch that.
//! 2. An answer describes a moment between the client's call and the run that takes effect. Lists
//!    and counts of keys include the script's own changes, and a sequencer
//!    [reads](super::stored_keys) them itself.
//! 3. The same question gets the same answer, so the runs of a script converge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Handler, Refusal, Reply, Spec, WorkingSet, glob, integer};

use super::listings::{Listings, NO_LISTINGS};
use super::scan::{PageRequest, ScanCall, Scans, WRONG_NUMBER};
use super::stored_keys::{self, Unlisted};
use crate::words::{number, number_of};

/// The word before the replies that a script is given.
const ANSWERED: &str = "mds.answered";

/// The start of the error of a run with questions. Spaces separate the questions and commas their
/// words, whose bytes are hexadecimal.
const WANTED: &str = "MDS.UNANSWERED";

/// The size limit of the questions of one run.
const QUESTIONS_BYTES_MAX: usize = 256 * 1024;

/// The steps for each key that an answer looks at.
const STEPS_PER_KEY: usize = 20;

/// The deepest nesting of a reply.
const DEPTH_MAX: usize = 16;

/// `RANDOMKEY` draws from a list of all keys if there are fewer. Otherwise it draws from a sample.
const DRAWN_KEYS_MAX: u64 = 16_384;

const NOT_NAMED: &str = "ERR a script can call this command only if its text names it, as in \
    redis.call('info'), or if the name is one of its arguments";

/// The question for the number of the client's database. Its answer is nil on the Cluster port, and
/// an error from a front-end of release 0.6.0.
pub const DATABASE_QUESTION: &str = "mds.database";

/// The first line of the last section of `INFO`.
const KEYSPACE_HEADING: &str = "# Keyspace\r\n";

/// The words of a command. Those of `PUBLISH` and `SPUBLISH` lack the message.
pub type Question = Vec<Bytes>;

/// What a front-end has found out for a script.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Answers {
    /// All keys that match some patterns.
    pub listings: Listings,
    /// The replies to other commands. That to `RANDOMKEY` is a shuffled sample of keys.
    pub replies: BTreeMap<Question, Reply>,
    /// A message to a channel that has no reply yet raises a question. Otherwise it counts 0
    /// subscribers.
    pub counts_subscribers: bool,
}

impl Answers {
    /// The questions of a run, if this reply is such an error.
    pub fn wanted_by(reply: &Reply) -> Option<Vec<Question>> {
        let Reply::Error(why) = reply else {
            return None;
        };
        let word = |hex: &str| {
            let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
            (0..hex.len()).step_by(2).map(byte).collect()
        };
        let questions = why.strip_prefix(WANTED)?.split_whitespace();
        let questions = questions.map(|question| question.split(',').map(word).collect());
        questions.collect()
    }

    /// Whether this reply is the error of a run that has to list or count keys.
    pub fn are_keys_wanted_by(reply: &Reply) -> bool {
        let is_about_keys = |question: &Question| {
            let is = |name: &[u8]| question[0].eq_ignore_ascii_case(name);
            is(b"DBSIZE") || is(b"RANDOMKEY") || PageRequest::of(question).is_some()
        };
        Listings::wanted_by(reply).is_some()
            || Answers::wanted_by(reply)
                .iter()
                .flatten()
                .any(is_about_keys)
    }

    /// Its form on the wire, which precedes that of the script.
    pub(crate) fn words(&self) -> Vec<Bytes> {
        let mut words = self.listings.words();
        if self.counts_subscribers || !self.replies.is_empty() {
            words.push(Bytes::from_static(ANSWERED.as_bytes()));
            words.push(number(self.counts_subscribers.into()));
            words.push(number(self.replies.len() as u64));
            for (question, reply) in &self.replies {
                words.push(number(question.len() as u64));
                words.extend_from_slice(question);
                put_reply(reply, &mut words);
            }
        }
        words
    }

    /// Parses that form, and returns the words after it too.
    pub(crate) fn parse(words: &[Bytes]) -> Option<(Answers, &[Bytes])> {
        let (listings, mut rest) = Listings::parse(words)?;
        let mut answers = Answers {
            listings,
            ..Answers::default()
        };
        if let Some(([sign, counts, count], others)) = rest.split_first_chunk()
            && sign == ANSWERED
        {
            (answers.counts_subscribers, rest) = (number_of(counts)? > 0, others);
            for _ in 0..number_of(count)? {
                let length = number_of(rest.split_off_first()?)?.try_into().ok()?;
                let question = rest.split_off(..length)?.to_vec();
                answers.replies.insert(question, take_reply(&mut rest, 0)?);
            }
        }
        Some((answers, rest))
    }
}

/// Writes a reply as the character of its RESP type and a word, followed by its elements.
fn put_reply(reply: &Reply, words: &mut Vec<Bytes>) {
    let count = |count: usize| number(count as u64);
    let (sign, word) = match reply {
        Reply::Encoded(encoded) => return put_reply(&encoded.decode(), words),
        Reply::Ok => ("+", "OK".into()),
        Reply::Status(text) => ("+", (*text).into()),
        Reply::Line(text) => ("+", text.clone()),
        Reply::Nil | Reply::NilArray => ("_", Bytes::new()),
        Reply::Integer(number) => (":", number.to_string().into()),
        Reply::Boolean(is_true) => (":", number((*is_true).into())),
        Reply::Bulk(text) | Reply::BigNumber(text) => ("$", text.clone()),
        Reply::Double(text) => (",", text.clone()),
        Reply::Verbatim(_, text) => ("=", text.clone()),
        Reply::Error(why) => ("-", why.to_string().into()),
        Reply::Array(items) | Reply::Push(items) => ("*", count(items.len())),
        Reply::Set(items) => ("~", count(items.len())),
        // No question has such an answer.
        Reply::Shaped(..) => ("_", Bytes::new()),
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::ByKey(pairs) => ("%", count(pairs.len())),
    };
    words.extend([sign.into(), word]);
    match reply {
        Reply::Array(items) | Reply::Push(items) | Reply::Set(items) => {
            items.iter().for_each(|item| put_reply(item, words));
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::ByKey(pairs) => {
            let items = pairs.iter().flat_map(|(name, value)| [name, value]);
            items.for_each(|item| put_reply(item, words));
        }
        _ => {}
    }
}

fn take_reply(words: &mut &[Bytes], depth: usize) -> Option<Reply> {
    let (sign, word) = (words.split_off_first()?, words.split_off_first()?.clone());
    let count = || number_of(&word).filter(|_| depth < DEPTH_MAX);
    let mut item = || take_reply(words, depth + 1);
    Some(match &sign[..] {
        b"+" => Reply::Line(word),
        b"_" => Reply::Nil,
        b":" => Reply::Integer(integer(&word)?),
        b"$" => Reply::Bulk(word),
        b"," => Reply::Double(word),
        b"=" => Reply::verbatim(word),
        b"-" => Reply::Error(String::from_utf8_lossy(&word).into_owned().into()),
        b"*" => Reply::Array((0..count()?).map(|_| item()).collect::<Option<_>>()?),
        b"~" => Reply::Set((0..count()?).map(|_| item()).collect::<Option<_>>()?),
        b"%" => {
            let pairs = (0..count()?).map(|_| item().zip(item()));
            Reply::Map(pairs.collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// All keys from before the script that match a pattern.
fn stored_keys(pattern: &[u8], db: &WorkingSet) -> Result<Vec<Bytes>, Unlisted> {
    if db.is_flushed() {
        return Ok(Vec::new());
    }
    Ok(stored_keys::list(db, pattern, None, u64::MAX)?.keys)
}

/// The lines of `INFO keyspace`, with this number of keys in one database.
fn with_key_count(keyspace: &str, database: i64, keys: i64) -> String {
    let numbers_of = |line: &str| {
        let words = line.split(|letter: char| !letter.is_ascii_digit());
        let mut numbers = words.filter_map(|word| word.parse::<i64>().ok());
        let database = numbers.next()?;
        Some((
            database,
            [numbers.next()?, numbers.next()?, numbers.next()?],
        ))
    };
    let mut counts: BTreeMap<i64, [i64; 3]> = keyspace.lines().filter_map(numbers_of).collect();
    let [counted, expiring, _] = counts.entry(database).or_default();
    *counted = keys;
    *expiring = keys.min(*expiring);
    counts.retain(|_, [keys, ..]| *keys > 0);
    let line = |(database, [keys, expiring, average_ms]): (i64, [i64; 3])| {
        format!("db{database}:keys={keys},expires={expiring},avg_ttl={average_ms}\r\n")
    };
    counts.into_iter().map(line).collect()
}

/// The questions of one run.
#[derive(Default)]
pub(crate) struct Inquiry {
    /// `None` if no front-end would answer any.
    answers: Option<Arc<Answers>>,
    wanted: BTreeSet<Question>,
    wanted_bytes: usize,
    /// The error for a pattern whose keys are not listed.
    unlisted: Option<String>,
    /// The position in the sample of the next `RANDOMKEY`.
    drawn: usize,
    /// All stored keys, once `RANDOMKEY` has listed them.
    all_keys: Option<Vec<Bytes>>,
    scans: Scans,
    /// The keys that answers have looked at since [`Inquiry::take_steps`].
    visited: usize,
}

/// The run has to end, because it needs an answer.
pub(crate) struct Interrupted;

type Answered = Result<Result<Reply, Refusal>, Interrupted>;

impl Inquiry {
    pub(crate) fn new(answers: Option<Arc<Answers>>) -> Inquiry {
        Inquiry {
            answers,
            ..Inquiry::default()
        }
    }

    /// The error with which the run ends, if it has questions.
    pub(crate) fn into_error(self) -> Option<String> {
        if self.unlisted.is_some() || self.wanted.is_empty() {
            return self.unlisted;
        }
        let hex = |word: &Bytes| word.iter().map(|byte| format!("{byte:02x}")).collect();
        let text = |words: &Question| words.iter().map(hex).collect::<Vec<String>>().join(",");
        let questions: Vec<String> = self.wanted.iter().map(text).collect();
        Some(format!("{WANTED} {}", questions.join(" ")))
    }

    /// Notes a question, unless that would exceed [`QUESTIONS_BYTES_MAX`].
    fn want(&mut self, question: Question) -> bool {
        let bytes: usize = question.iter().map(|word| word.len() + 1).sum();
        let fits = self.wanted_bytes + bytes <= QUESTIONS_BYTES_MAX;
        if fits && self.wanted.insert(question) {
            self.wanted_bytes += bytes;
        }
        fits
    }

    /// Ends the run with a question of the command `name`.
    fn interrupt(&mut self, name: &str, question: Question, db: &WorkingSet) -> Answered {
        if self.want(question) {
            return Err(Interrupted);
        }
        Ok(Err(db.over_limit(format!(
            "ERR the arguments of {name} in a script exceed {QUESTIONS_BYTES_MAX} bytes"
        ))))
    }

    /// The steps that answers have cost since the last call.
    pub(crate) fn take_steps(&mut self) -> usize {
        STEPS_PER_KEY * std::mem::take(&mut self.visited)
    }

    /// The subscribers of a channel. The run goes on without the answer, so that one repetition
    /// serves all of its channels.
    pub(crate) fn subscribers(&mut self, spec: &Spec, channel: &Bytes) -> Reply {
        let Some(answers) = &self.answers else {
            return Reply::Integer(0);
        };
        let question = vec![spec.name.into(), channel.clone()];
        let reply = answers.replies.get(&question).cloned();
        if reply.is_none() && answers.counts_subscribers {
            self.want(question);
        }
        reply.unwrap_or(Reply::Integer(0))
    }

    /// Answers `KEYS` or `SCAN`.
    pub(crate) fn list(&mut self, words: &[Bytes], db: &mut WorkingSet) -> Answered {
        let at_sequencer = || db.require_sequencer().ok().map(|()| Arc::default());
        let Some(answers) = self.answers.clone().or_else(at_sequencer) else {
            return Ok(Err(db.over_limit(NO_LISTINGS)));
        };
        if words[0].eq_ignore_ascii_case(b"scan") {
            return match ScanCall::parse(words) {
                Ok(call) => self.scan(&call, &answers, db),
                Err(why) => Ok(Err(why)),
            };
        }
        let [_, pattern] = words else {
            return Ok(Err(WRONG_NUMBER.into()));
        };
        let keys = self.matching(pattern, &answers.listings, db)?;
        Ok(keys.map(|keys| Reply::Array(keys.into_iter().map(Reply::Bulk).collect())))
    }

    fn scan(&mut self, call: &ScanCall, answers: &Answers, db: &mut WorkingSet) -> Answered {
        if db.is_flushed() {
            let keys = self.matching(&call.request.pattern, &answers.listings, db)?;
            return Ok(keys.map(|keys| call.reply(keys, 0, db)));
        }
        if self.answers.is_none() {
            self.scans.adopt(call.request.cursor, db, &mut self.visited);
        }
        let step = self
            .scans
            .step(call, &answers.replies, db, &mut self.visited);
        step.or_else(|missing| self.interrupt("SCAN", missing.question(), db))
    }

    fn matching(
        &mut self,
        pattern: &[u8],
        listings: &Listings,
        db: &WorkingSet,
    ) -> Result<Result<BTreeSet<Bytes>, Refusal>, Interrupted> {
        let stored = match stored_keys(pattern, db) {
            Ok(keys) => Some(keys),
            Err(Unlisted::Refused(why)) => return Ok(Err(db.over_limit(why))),
            Err(Unlisted::NoSource) => listings.listed(pattern).map(<[_]>::to_vec),
            Err(Unlisted::Later) => None,
        };
        let Some(stored) = stored else {
            self.unlisted = Some(Listings::request(pattern));
            return Err(Interrupted);
        };
        Ok(Ok(self.with_own_changes(stored, pattern, db)))
    }

    fn with_own_changes(
        &mut self,
        stored: Vec<Bytes>,
        pattern: &[u8],
        db: &WorkingSet,
    ) -> BTreeSet<Bytes> {
        self.visited += stored.len() + db.keys().count();
        let mut keys = BTreeSet::from_iter(stored);
        for key in db.keys().filter(|key| glob::matches(pattern, key)) {
            if db.is_there(key) {
                keys.insert(key.clone());
            } else {
                keys.remove(key);
            }
        }
        keys
    }

    /// Answers `DBSIZE`, and `RANDOMKEY` in a small database, from the sequencer's keys.
    fn answer_by_keys(&mut self, handler: Handler, db: &mut WorkingSet) -> Result<Reply, Unlisted> {
        let count = db
            .source()
            .ok_or(Unlisted::NoSource)?
            .key_count()
            .filter(|_| !db.is_flushed());
        match (handler, count) {
            (Handler::DbSize, Some(keys)) => {
                self.visited += db.keys().count();
                Ok(Reply::Integer(
                    keys.cast_signed().saturating_add(db.keys_gained()).max(0),
                ))
            }
            (Handler::DbSize, None) => {
                let stored = stored_keys(b"*", db)?;
                Ok(Reply::length(self.with_own_changes(stored, b"*", db).len()))
            }
            (Handler::RandomKey, _) if count < Some(DRAWN_KEYS_MAX) => {
                if self.all_keys.as_ref().is_none_or(Vec::is_empty) || db.is_flushed() {
                    let stored = stored_keys(b"*", db)?;
                    self.all_keys = Some(Vec::from_iter(self.with_own_changes(stored, b"*", db)));
                    if self.all_keys.as_ref().is_some_and(Vec::is_empty) {
                        return Ok(Reply::Nil);
                    }
                }
                let keys = self.all_keys.get_or_insert_default();
                while !keys.is_empty() {
                    let index = db.random().below(keys.len() as u64) as usize;
                    if !db.is_known_absent(&keys[index]) {
                        return Ok(Reply::Bulk(keys[index].clone()));
                    }
                    keys.swap_remove(index);
                }
                self.answer_by_keys(handler, db)
            }
            _ => Err(Unlisted::NoSource),
        }
    }

    /// Answers a command that [is a question](Spec::is_question).
    pub(crate) fn ask(&mut self, spec: &Spec, words: &[Bytes], db: &mut WorkingSet) -> Answered {
        let Some(answers) = self.answers.clone() else {
            return Ok(Err(db.over_limit(NOT_NAMED)));
        };
        match self.answer_by_keys(spec.handler, db) {
            Ok(reply) => return Ok(Ok(reply)),
            Err(Unlisted::Refused(why)) => return Ok(Err(db.over_limit(why))),
            Err(Unlisted::Later) => return self.interrupt(spec.name, words.to_vec(), db),
            Err(Unlisted::NoSource) => {}
        }
        let Some(reply) = answers.replies.get(words) else {
            if spec.handler == Handler::Info {
                self.want(vec![DATABASE_QUESTION.into()]);
            }
            return self.interrupt(spec.name, words.to_vec(), db);
        };
        self.visited += db.keys().count();
        Ok(match (spec.handler, reply) {
            // The commands after it would use the wrong database.
            (Handler::Select, Reply::Error(why)) => Err(db.over_limit(why.clone())),
            (_, Reply::Error(why)) => Err(why.clone()),
            (Handler::DbSize, _) if db.is_flushed() => Ok(Reply::Integer(db.keys_gained())),
            (Handler::RandomKey, _) if db.is_flushed() => return self.draw(&[], db),
            (Handler::DbSize, Reply::Integer(keys)) => {
                Ok(Reply::Integer(keys.saturating_add(db.keys_gained()).max(0)))
            }
            (Handler::RandomKey, Reply::Array(sample)) => return self.draw(sample, db),
            (Handler::Info, Reply::Verbatim(_, text)) => return self.info(text, &answers, db),
            _ => Ok(reply.clone()),
        })
    }

    /// The front-end's `INFO`, with the number of keys that the script's database has now.
    fn info(&mut self, text: &Bytes, answers: &Answers, db: &mut WorkingSet) -> Answered {
        let database = answers.replies.get(&[DATABASE_QUESTION.into()][..]);
        let sections = str::from_utf8(text).ok();
        let sections = sections.and_then(|text| text.rsplit_once(KEYSPACE_HEADING));
        let (Some(Reply::Integer(database)), Some((others, keyspace)), Some(dbsize)) =
            (database, sections, mds_commands::find_public(b"DBSIZE"))
        else {
            return Ok(Ok(Reply::verbatim(text.clone())));
        };
        Ok(match self.ask(dbsize, &[dbsize.name.into()], db)? {
            Ok(Reply::Integer(keys)) => {
                let keyspace = with_key_count(keyspace, *database, keys);
                let text = format!("{others}{KEYSPACE_HEADING}{keyspace}");
                Ok(Reply::verbatim(text.into()))
            }
            refused => refused,
        })
    }

    /// The next key of the sample that the script has not deleted. No random number is used here,
    /// because each repetition of the script has to need the same keys.
    fn draw(&mut self, sample: &[Reply], db: &mut WorkingSet) -> Answered {
        for _ in sample {
            let drawn = &sample[self.drawn % sample.len()];
            self.drawn += 1;
            if matches!(drawn, Reply::Bulk(key) if !db.is_known_absent(key)) {
                return Ok(Ok(drawn.clone()));
            }
        }
        let all = self.list(&["KEYS".into(), "*".into()], db)?;
        Ok(all.map(|all| match all {
            Reply::Array(keys) => keys.into_iter().next().unwrap_or(Reply::Nil),
            other => other,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_survive_the_wire_and_no_prefix_of_them_panics() {
        let nested = Reply::Map(vec![(Reply::text("a"), Reply::Set(vec![Reply::Nil]))]);
        let replies = [
            Reply::Array(vec![Reply::Integer(-1), Reply::double(0.5), nested]),
            Reply::verbatim("a:1\r\n".into()),
            Reply::Error("ERR no".into()),
            Reply::line(b"OK"),
        ];
        let question = |index| vec!["INFO".into(), Bytes::new(), number(index)];
        let answers = Answers {
            replies: (0..).map(question).zip(replies).collect(),
            counts_subscribers: true,
            ..Answers::default()
        };
        let words = answers.words();
        assert_eq!(Answers::parse(&words), Some((answers.clone(), &[][..])));
        for length in 0..words.len() {
            assert!(Answers::parse(&words[..length]).is_none_or(|(it, _)| it != answers));
        }
        assert_eq!(Answers::default().words(), Listings::default().words());
    }

    #[test]
    fn questions_survive_the_error_that_carries_them() {
        let questions: [Question; 2] =
            [vec!["A".into(), "".into(), " ,\n".into()], vec!["B".into()]];
        let mut inquiry = Inquiry::default();
        assert!(questions.iter().all(|it| inquiry.want(it.clone())));
        assert!(!inquiry.want(vec![vec![0; QUESTIONS_BYTES_MAX].into()]));
        let error = Reply::Error(inquiry.into_error().unwrap().into());
        assert_eq!(Answers::wanted_by(&error), Some(questions.into()));
    }
}

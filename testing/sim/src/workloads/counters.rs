//! Clients that count: each adds one to a counter, or to two of them as one, or reads one, or two,
//! through any node, again and again.
//!
//! The answers tell whether commands that read before they write are atomic. An increment that was
//! answered has happened once, one that has no answer once at most; so each number is given out
//! once, and whatever is heard lies between the increments that had been answered before it was
//! asked for and those that had begun before it was answered. And of two counters that are seen
//! together the difference lies between what others have added to one of them alone: nobody sees
//! half of a transaction.

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::{Program, Transaction};
use mds_node::api::{Op, Outcome};

use crate::checks::keys::COUNTER_PREFIX;
use crate::random::Random;
use crate::workloads::backups::Backup;
use crate::workloads::crowd::{Answer, Crowd, Turn};
use crate::world::env::Env;
use crate::world::event::ClientEvent;

/// Their numbers begin here: below are the others'.
pub(crate) const FIRST: usize = 10_000;

/// How many there are.
const CLIENTS: usize = 4;

/// Counters that they share.
const KEYS: u64 = 3;

/// One question in so many is a read.
const READ_ONE_IN: u64 = 3;

/// One question in so many is about two counters.
const TWO_ONE_IN: u64 = 3;

/// What a client knows of its question.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Heard {
    /// Nothing, and it may have happened.
    Nothing,
    /// It has not happened.
    Refused,
    /// The counters, after it.
    Numbers(Vec<i64>),
}

#[derive(Debug)]
struct Question {
    /// One or two.
    keys: Vec<u64>,
    is_increment: bool,
    /// It was read from a backup, which may have an increment that the cluster has lost since.
    is_of_backup: bool,
    begun_ns: u64,
    ended_ns: u64,
    heard: Heard,
}

/// All of them, and what they heard.
pub(crate) struct Counters {
    pub(crate) crowd: Crowd,
    questions: Vec<Question>,
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("{COUNTER_PREFIX}{number}"))
}

fn heard(answer: Answer) -> Heard {
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse().ok();
    let number = |bytes: &[u8]| number(bytes).unwrap_or(i64::MIN);
    let number_of = |reply: &Reply| match reply {
        Reply::Integer(number) => *number,
        Reply::Bulk(bytes) => number(bytes),
        Reply::Nil => 0,
        _ => i64::MIN,
    };
    match answer {
        Answer::Is(Outcome::Updated {
            reply: Reply::Array(replies),
            ..
        }) => Heard::Numbers(replies.iter().map(number_of).collect()),
        Answer::Is(Outcome::Updated { reply, .. }) => Heard::Numbers(vec![number_of(&reply)]),
        Answer::Is(Outcome::Read { value, .. }) => {
            Heard::Numbers(vec![value.map_or(0, |value| number(&value))])
        }
        Answer::Is(_) => Heard::Numbers(vec![i64::MIN]),
        Answer::None => Heard::Nothing,
        Answer::Refused => Heard::Refused,
    }
}

impl Question {
    fn has(&self, key: u64) -> bool {
        self.keys.contains(&key)
    }

    /// What was heard of a counter.
    fn number(&self, key: u64) -> Option<i64> {
        let Heard::Numbers(numbers) = &self.heard else {
            return None;
        };
        let place = self.keys.iter().position(|other| *other == key)?;
        // An answer that does not have it is no number.
        Some(numbers.get(place).copied().unwrap_or(i64::MIN))
    }

    fn is_answered(&self) -> bool {
        matches!(self.heard, Heard::Numbers(_))
    }
}

impl Counters {
    pub(crate) fn new(random: &Random, nodes: usize) -> Counters {
        Counters {
            crowd: Crowd::new(random, "counter", FIRST, CLIENTS, nodes),
            questions: Vec::new(),
        }
    }

    /// How many increments were answered.
    pub(crate) fn answered(&self) -> usize {
        let is_answered = |question: &&Question| question.is_increment && question.is_answered();
        self.questions.iter().filter(is_answered).count()
    }

    pub(crate) fn on_event(&mut self, client: usize, event: ClientEvent, env: &mut Env) {
        match self.crowd.on_event(client, event, env) {
            Some(Turn::Ask(index)) => self.ask(index, env),
            Some(Turn::Ended(number, answer)) => {
                let question = &mut self.questions[number];
                (question.heard, question.ended_ns) = (heard(answer), env.now_ns);
                env.line(|| format!("counter client: #{number} {question:?}"));
            }
            None => {}
        }
    }

    fn ask(&mut self, index: usize, env: &mut Env) {
        let random = self.crowd.random(index);
        let first = random.below(KEYS);
        let mut keys = vec![first];
        if random.below(TWO_ONE_IN) == 0 {
            keys.push((first + 1 + random.below(KEYS - 1)) % KEYS);
        }
        let is_increment = random.below(READ_ONE_IN) > 0;
        let names: Vec<Bytes> = keys.iter().map(|number| key(*number)).collect();
        let word = Bytes::from_static(if is_increment { b"INCR" } else { b"GET" });
        let command = |name: &Bytes| Program::builtin([word.clone(), name.clone()]);
        let op = match (&names[..], is_increment) {
            ([name], false) => Op::Get { key: name.clone() },
            ([name], true) => Op::Update {
                program: command(name),
                keys: names,
            },
            _ => Op::Update {
                program: Transaction::new(names.iter().map(command).collect(), Vec::new()).into(),
                keys: names,
            },
        };
        self.crowd.ask(index, self.questions.len(), op, env);
        self.questions.push(Question {
            keys,
            is_increment,
            is_of_backup: false,
            begun_ns: env.now_ns,
            ended_ns: u64::MAX,
            heard: Heard::Nothing,
        });
    }

    /// Takes a backup as a read of each pair of counters.
    pub(crate) fn add_backup(&mut self, backup: &Backup) {
        let number = |counter: &u64| {
            let value = backup.records.get(&key(*counter)).and_then(|it| it.value());
            let parsed = |value| str::from_utf8(value).ok()?.parse().ok();
            value.map_or(0, |value| parsed(value).unwrap_or(i64::MIN))
        };
        for first in 0..KEYS {
            let keys = vec![first, (first + 1) % KEYS];
            self.questions.push(Question {
                heard: Heard::Numbers(keys.iter().map(number).collect()),
                keys,
                is_increment: false,
                is_of_backup: true,
                begun_ns: backup.pinned_ns,
                ended_ns: backup.taken_ns,
            });
        }
    }

    /// What no atomic counter would have answered, if anything.
    ///
    /// `are_reads_certain`: R was a majority all the time. Votes always have one.
    pub(crate) fn wrong(&self, are_reads_certain: bool) -> Option<String> {
        let mut given = std::collections::BTreeMap::new();
        let counts = |question: &&Question| {
            question.is_increment || are_reads_certain || question.keys.len() > 1
        };
        for (index, question) in self.questions.iter().enumerate() {
            if !counts(&question) {
                continue;
            }
            for key in question.keys.iter().copied() {
                let Some(number) = question.number(key) else {
                    continue;
                };
                if question.is_increment
                    && let Some(other) = given.insert((key, number), index)
                {
                    return Some(format!(
                        "{number} was returned twice: {:?}, {question:?}",
                        self.questions[other]
                    ));
                }
                let certain = || self.questions.iter().filter(counts);
                let before =
                    certain().filter(|one| !one.is_of_backup && one.ended_ns < question.begun_ns);
                let least = before.filter_map(|one| one.number(key)).max().unwrap_or(0);
                let (answered, begun) = self.added(question, |one| one.has(key));
                let own = i64::from(question.is_increment);
                let (least, most) = (least.max(answered) + own, begun + own);
                if !(least..=most).contains(&number) {
                    return Some(format!("expected {least} to {most}: {question:?}"));
                }
            }
            if let [one, other] = question.keys[..]
                && let Some((first, second)) = question.number(one).zip(question.number(other))
            {
                let (least, most) = self.added(question, |it| it.has(one) && !it.has(other));
                let (less, more) = self.added(question, |it| it.has(other) && !it.has(one));
                if !(least - more..=most - less).contains(&(first - second)) {
                    return Some(format!(
                        "a read saw half of a transaction: {question:?}; {least} to {most} were \
                         added to the first counter alone, and {less} to {more} to the second"
                    ));
                }
            }
        }
        None
    }

    /// Other increments that had certainly happened when a question was asked, and those that may
    /// have happened when it was answered.
    fn added(&self, question: &Question, counts: impl Fn(&Question) -> bool) -> (i64, i64) {
        let others = self
            .questions
            .iter()
            .filter(|one| !std::ptr::eq(*one, question));
        let increments = others.filter(|one| one.is_increment && counts(one));
        let (mut answered, mut begun) = (0, 0);
        for one in increments {
            answered += i64::from(one.is_answered() && one.ended_ns < question.begun_ns);
            // A backup may have an increment that was in flight, and was refused later.
            let was_open = question.is_of_backup && one.ended_ns >= question.begun_ns;
            let is_refused = one.heard == Heard::Refused && !was_open;
            let may_have = one.begun_ns <= question.ended_ns && !is_refused;
            begun += i64::from(may_have);
        }
        (answered, begun)
    }
}

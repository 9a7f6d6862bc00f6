//! Changes that follow each other in a pipeline, and have to keep their order, go to one vote.
//!
//! Each would have to wait for the one before, since votes keep no order among commands that are in
//! flight together. As a transaction they keep theirs, and that nobody comes in between is what
//! Redis may do too. They are those of one key; behind a [handover](Access::Handover), those of any
//! keys of its database.
//!
//! **Invariant**: each command has its own answer, the one that it would have had alone. Where they
//! are too much together nothing was done, and half as many are tried.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_node::api::{Now, Op, Outcome, RequestError, RequestOptions, Submit};
use mds_protocol::strings::Reply as Said;
use mds_script::Transaction;

use super::action::{Action, Then};
use super::answer::Answer;
use super::commands::each_once;
use super::front::{Pending, RespFront, answer_later, submit, version_of};
use super::hazards::Access;
use super::reply::Reply;
use super::slab::Key;
use super::space::Space;

/// What the words of a series may weigh together: each its length, and [`WORD_BYTES`].
const SERIES_BYTES_MAX: usize = 96 * 1024;

/// So that there are some thousand of them at most, however short.
const WORD_BYTES: usize = 64;

/// Keys of a series, at most: others wait for them.
const SERIES_KEYS_MAX: usize = 128;

/// Commands that take little time, and change no more than they name.
const JOINED: [&str; 24] = [
    "DECR", "DECRBY", "EXPIRE", "HDEL", "HINCRBY", "HMSET", "HSET", "HSETNX", "INCR", "INCRBY",
    "LPOP", "LPUSH", "LPUSHX", "LTRIM", "PEXPIRE", "RPOP", "RPUSH", "RPUSHX", "SADD", "SREM",
    "XADD", "ZADD", "ZINCRBY", "ZREM",
];

/// Commands in flight as one.
#[derive(Debug)]
pub(super) struct Series {
    conn: Key,
    /// Those that were not answered yet, with their slots.
    commands: VecDeque<(u64, Joinable)>,
    /// How many of them go to one vote.
    count: usize,
    /// Of all of them, each once.
    keys: Vec<Bytes>,
    space: Space,
    options: RequestOptions,
}

/// A command that may be part of a series.
#[derive(Debug)]
pub(super) struct Joinable {
    key: Bytes,
    access: Access,
    words: Arc<[Bytes]>,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
}

impl Joinable {
    pub(super) fn of(action: &Action) -> Option<Joinable> {
        let Action::Ask {
            op: Op::Update { words, .. },
            key,
            access,
            then: Then::Updated(replicas),
        } = action
        else {
            return None;
        };
        let is_it = |name: &&str| words[0].eq_ignore_ascii_case(name.as_bytes());
        JOINED.iter().any(is_it).then(|| Joinable {
            key: key.clone(),
            access: *access,
            words: words.clone(),
            replicas: *replicas,
        })
    }

    fn bytes(&self) -> usize {
        self.words.iter().map(|word| word.len() + WORD_BYTES).sum()
    }

    fn op(&self) -> Op {
        Op::Update {
            keys: vec![self.key.clone()],
            words: self.words.clone(),
        }
    }
}

impl Series {
    /// The vote on its next commands.
    fn op(&self) -> Op {
        if self.count == 1 {
            return self.commands[0].1.op();
        }
        let next = self.commands.range(..self.count);
        let (keys, commands) = next
            .map(|(_, one)| (one.key.clone(), one.words.to_vec()))
            .unzip();
        Op::Update {
            keys: each_once(keys),
            words: Transaction::new(commands, Vec::new()).words(),
        }
    }
}

/// Whether a transaction was refused as a whole for what it asks.
fn is_too_much(result: &Result<Outcome, RequestError>) -> bool {
    matches!(
        result,
        Ok(Outcome::Updated {
            reply: Said::Error(_),
            ..
        }) | Err(RequestError::BadRequest(_) | RequestError::TooLarge { .. })
    )
}

impl RespFront {
    /// Starts a command together with those behind it that can be joined with it.
    pub(super) fn start_series(
        &mut self,
        now: Now,
        key: Key,
        first: Joinable,
        core: &mut dyn Submit,
    ) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        // Before the next command is looked at: that may choose others.
        let (space, options) = (conn.space, conn.options(&first.op()));
        let keys_max = if first.access == Access::Handover {
            SERIES_KEYS_MAX
        } else {
            1
        };
        let (mut keys, mut bytes) = (BTreeSet::from([first.key.clone()]), first.bytes());
        let mut commands = VecDeque::from([(conn.reserve_slot(), first)]);
        while let Some(action) = self.next_action(now, key, core)
            && let Some(conn) = self.conns.get_mut(key)
        {
            let fits = |next: &Joinable| {
                (keys.len() < keys_max || keys.contains(&next.key))
                    && bytes + next.bytes() <= SERIES_BYTES_MAX
                    && conn
                        .hazards
                        .allows_all(std::slice::from_ref(&next.key), next.access)
            };
            let Some(next) = Joinable::of(&action).filter(fits) else {
                conn.stalled = Some(action);
                break;
            };
            bytes += next.bytes();
            keys.insert(next.key.clone());
            commands.push_back((conn.reserve_slot(), next));
        }
        let keys = Vec::from_iter(keys);
        if let Some(conn) = self.conns.get_mut(key) {
            conn.hazards.enter(&keys, Access::ReadWrite);
        }
        let series = Series {
            conn: key,
            count: commands.len(),
            commands,
            keys,
            space,
            options,
        };
        self.submit_series(now, Box::new(series), core);
    }

    fn submit_series(&mut self, now: Now, series: Box<Series>, core: &mut dyn Submit) {
        let (op, options) = ((series.op(), series.space), series.options.clone());
        submit(
            &mut self.pending,
            now,
            op,
            options,
            Pending::Series(series),
            core,
        );
    }

    /// Answers each command of a series' vote. If that has failed as a whole, each hears it.
    pub(super) fn on_series_voted(
        &mut self,
        now: Now,
        mut series: Box<Series>,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        let (key, count) = (series.conn, series.count);
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        if count > 1 && is_too_much(&result) {
            series.count /= 2;
            return self.submit_series(now, series, core);
        }
        conn.saw(version_of(&result));
        let (_, first) = &series.commands[0];
        let answers = match Then::Updated(first.replicas).answer(now, &first.key, result) {
            Answer::Written(Reply::Array(each), replicas) if count > 1 && each.len() == count => {
                each.into_iter()
                    .map(|said| Answer::Written(said, replicas))
                    .collect()
            }
            answer => vec![answer; count],
        };
        for ((slot, one), answer) in series.commands.drain(..count).zip(answers) {
            answer_later(
                conn,
                &mut self.shared,
                now,
                slot,
                (&[one.key], false),
                answer,
            );
        }
        series.count = count.min(series.commands.len());
        match series.count {
            0 => conn.hazards.leave(&series.keys, Access::ReadWrite),
            _ => self.submit_series(now, series, core),
        }
        self.resume(now, key, core);
    }
}

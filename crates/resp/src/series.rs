//! Changes of one key that follow each other in a pipeline go to one vote.
//!
//! Each would have to wait for the one before, since votes keep no order among commands that are in
//! flight together. As a transaction they keep theirs, and that nobody comes in between is what
//! Redis may do too.
//!
//! **Invariant**: each command has its own answer, the one that it would have had alone. So only
//! those are joined that cannot take a transaction beyond its limits.

use std::sync::Arc;

use bytes::Bytes;
use mds_node::api::{Now, Op, Outcome, RequestError, Submit};
use mds_script::Transaction;

use super::action::{Action, Then};
use super::answer::Answer;
use super::front::{Pending, RespFront, answer_later, submit, version_of};
use super::hazards::Access;
use super::reply::Reply;
use super::slab::Key;

/// What the words of a series may weigh together: each its length, and [`WORD_BYTES`].
const SERIES_BYTES_MAX: usize = 96 * 1024;

/// So that there are some thousand of them at most, however short.
const WORD_BYTES: usize = 64;

/// Commands with short answers, which change no more than they name.
const JOINED: [&str; 17] = [
    "DECR", "DECRBY", "HDEL", "HINCRBY", "HMSET", "HSET", "HSETNX", "INCR", "INCRBY", "LPUSH",
    "RPUSH", "SADD", "SREM", "XADD", "ZADD", "ZINCRBY", "ZREM",
];

/// Commands in flight as one.
#[derive(Debug)]
pub(super) struct Series {
    conn: Key,
    slots: Vec<u64>,
    key: Bytes,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
}

/// A command that may be part of a series.
pub(super) struct Joinable {
    key: Bytes,
    words: Arc<[Bytes]>,
    replicas: u8,
}

impl Joinable {
    pub(super) fn of(action: &Action) -> Option<Joinable> {
        let Action::Ask {
            op: Op::Update { words, .. },
            key,
            then: Then::Updated(replicas),
            ..
        } = action
        else {
            return None;
        };
        let is_it = |name: &&str| words[0].eq_ignore_ascii_case(name.as_bytes());
        JOINED.iter().any(is_it).then(|| Joinable {
            key: key.clone(),
            words: words.clone(),
            replicas: *replicas,
        })
    }

    fn bytes(&self) -> usize {
        self.words.iter().map(|word| word.len() + WORD_BYTES).sum()
    }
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
        let vote = |words| Op::Update {
            keys: vec![first.key.clone()],
            words,
        };
        let alone = vote(first.words.clone());
        // Before the next command is looked at: that may choose others.
        let (space, options) = (conn.space, conn.options(&alone));
        conn.hazards
            .enter(std::slice::from_ref(&first.key), Access::ReadWrite);
        let (mut slots, mut bytes) = (vec![conn.reserve_slot()], first.bytes());
        let mut others = Vec::new();
        while let Some(action) = self.next_action(now, key, core)
            && let Some(conn) = self.conns.get_mut(key)
        {
            let fits =
                |next: &Joinable| next.key == first.key && bytes + next.bytes() <= SERIES_BYTES_MAX;
            let Some(next) = Joinable::of(&action).filter(fits) else {
                conn.stalled = Some(action);
                break;
            };
            bytes += next.bytes();
            slots.push(conn.reserve_slot());
            others.push(next.words.to_vec());
        }
        let op = if others.is_empty() {
            alone
        } else {
            others.insert(0, first.words.to_vec());
            vote(Transaction::new(others, Vec::new()).words())
        };
        let series = Pending::Series(Series {
            conn: key,
            slots,
            key: first.key,
            replicas: first.replicas,
        });
        submit(&mut self.pending, now, (op, space), options, series, core);
    }

    /// Answers each command of a series. If it has failed as a whole, each hears that.
    pub(super) fn end_series(
        &mut self,
        now: Now,
        series: &Series,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        let Some(conn) = self.conns.get_mut(series.conn) else {
            return;
        };
        let (keys, count) = (std::slice::from_ref(&series.key), series.slots.len());
        conn.saw(version_of(&result));
        conn.hazards.leave(keys, Access::ReadWrite);
        let answers = match Then::Updated(series.replicas).answer(now, &series.key, result) {
            Answer::Written(Reply::Array(each), replicas) if each.len() == count => each
                .into_iter()
                .map(|said| Answer::Written(said, replicas))
                .collect(),
            answer => vec![answer; count],
        };
        for (slot, answer) in series.slots.iter().zip(answers) {
            answer_later(conn, &mut self.shared, now, *slot, (keys, false), answer);
        }
        self.resume(now, series.conn, core);
    }
}

//! Replacing a string: `SET`, and the older commands that its options cover.

use bytes::Bytes;
use mds_types::Body;

use super::conditions::Condition;
use super::{Text, reply_with};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};
use crate::types::expire::{Deadline, Unit};
use crate::{Args, Change, Need, Refusal, Reply, Stored};

fn set(call: &mut Call<'_>) -> Outcome {
    parse(call.words)?.run(call)
}

fn setex(call: &mut Call<'_>) -> Outcome {
    parse_setex(call.words)?.run(call)
}

fn psetex(call: &mut Call<'_>) -> Outcome {
    parse_psetex(call.words)?.run(call)
}

fn setnx(call: &mut Call<'_>) -> Outcome {
    let mut set = Set::plain(call.word(2));
    set.condition = Some(Condition::Absent);
    flag(set.run(call)? == Reply::Ok)
}

fn getset(call: &mut Call<'_>) -> Outcome {
    let mut set = Set::plain(call.word(2));
    set.returns_old = true;
    set.run(call)
}

fn msetex(call: &mut Call<'_>) -> Outcome {
    let count = call.count(1).ok();
    let count = count.filter(|count| (1..=i32::MAX as usize).contains(count));
    let end = 2 + 2 * count.ok_or("ERR invalid numkeys value")?;
    if end > call.len() {
        return Err("ERR wrong number of key-value pairs".into());
    }
    let (mut set, mut index) = (Set::plain(call.word(3)), end);
    while index < call.len() {
        index += set.take_option(call.words, index).ok_or(SYNTAX_ERROR)?;
    }
    if set.reads_value() {
        return Err(SYNTAX_ERROR.into());
    }
    let expires_at_ms = set.expires_at_ms(call.words, call.db.now_ms())?;
    let keys = (2..end).step_by(2);
    for key in keys.clone() {
        call.check_string_length(call.arg(key + 1).len())?;
    }
    if let Some(condition) = set.condition {
        let must_exist = matches!(condition, Condition::Present);
        let mut keys = keys.clone();
        if keys.any(|key| call.db.metadata(call.word(key)).is_some() != must_exist) {
            return flag(false);
        }
    }
    for key in keys {
        match set.keeps_ttl {
            true => keep_ttl(call, key, call.word(key + 1))?,
            false => overwrite(call, key, call.word(key + 1), expires_at_ms)?,
        }
    }
    flag(true)
}

fn parse(words: &[Bytes]) -> Result<Set<'_>, Refusal> {
    let mut set = Set::plain(words.get(2).ok_or_else(|| words.wrong_number())?);
    let mut index = 3;
    while index < words.len() {
        index += set.take_option(words, index).ok_or(SYNTAX_ERROR)?;
    }
    Ok(set)
}

fn parse_setex(words: &[Bytes]) -> Result<Set<'_>, Refusal> {
    parse_with_ttl(words, Unit::InSeconds)
}

fn parse_psetex(words: &[Bytes]) -> Result<Set<'_>, Refusal> {
    parse_with_ttl(words, Unit::InMilliseconds)
}

fn parse_with_ttl(words: &[Bytes], unit: Unit) -> Result<Set<'_>, Refusal> {
    Ok(Set {
        deadline: Some(Deadline::new(words, 2, unit)),
        ..Set::plain(words.get(3).ok_or_else(|| words.wrong_number())?)
    })
}

fn set_access(words: &[Bytes]) -> Option<Need> {
    parse(words).ok()?.reads_value().then_some(Need::BOTH)
}

/// The arguments of a `SET`.
#[derive(Debug)]
pub(crate) struct Set<'a> {
    value: &'a Bytes,
    deadline: Option<Deadline>,
    keeps_ttl: bool,
    condition: Option<Condition<'a>>,
    returns_old: bool,
}

impl<'a> Set<'a> {
    fn plain(value: &'a Bytes) -> Set<'a> {
        Set {
            value,
            deadline: None,
            keeps_ttl: false,
            condition: None,
            returns_old: false,
        }
    }

    /// Applies the option at `index`, and returns its number of words. `None`: a syntax error.
    fn take_option(&mut self, words: &'a [Bytes], index: usize) -> Option<usize> {
        if let Some(deadline) = Deadline::option(words, index) {
            let is_first = self.deadline.is_none_or(|other| other.is_like(deadline));
            self.deadline = Some(deadline);
            return (is_first && !self.keeps_ttl).then_some(2);
        }
        let (condition, length) = if words.is(index, "NX") {
            (Condition::Absent, 1)
        } else if words.is(index, "XX") {
            (Condition::Present, 1)
        } else if let Some(comparison) = Condition::comparison(words, index) {
            (comparison, 2)
        } else if words.is(index, "GET") {
            self.returns_old = true;
            return Some(1);
        } else if words.is(index, "KEEPTTL") && self.deadline.is_none() {
            self.keeps_ttl = true;
            return Some(1);
        } else {
            return None;
        };
        let is_first = self.condition.is_none_or(|other| other.is_like(condition));
        self.condition = Some(condition);
        is_first.then_some(length)
    }

    /// Whether it returns or compares the current value, which must then be a string.
    fn reads_value(&self) -> bool {
        self.returns_old || self.condition.is_some_and(Condition::compares)
    }

    /// Whether its effect and its reply are independent of the current value.
    pub(crate) fn is_blind(&self) -> bool {
        !self.keeps_ttl && self.condition.is_none() && !self.returns_old
    }

    fn expires_at_ms(&self, words: &[Bytes], now_ms: u64) -> Result<Option<u64>, Refusal> {
        let at_ms = self.deadline.map(|it| it.expires_at_ms(words, now_ms));
        at_ms.transpose()
    }

    /// What a [blind](Set::is_blind) one stores. The size limit is not checked here.
    pub(crate) fn stored(&self, words: &[Bytes], now_ms: u64) -> Result<Stored, Refusal> {
        let (body, expires_at_ms) = match self.expires_at_ms(words, now_ms)? {
            Some(at_ms) if at_ms <= now_ms => (Body::Tombstone, None),
            at_ms => (Body::Value(self.value.clone()), at_ms),
        };
        Ok(Stored {
            body,
            expires_at_ms,
        })
    }

    fn run(&self, call: &mut Call<'_>) -> Outcome {
        if self.reads_value() {
            // A wrong type is reported before a wrong expiry.
            call.content(1)?;
        }
        let old = match self.returns_old {
            true => call.string(1)?,
            false => None,
        };
        let expires_at_ms = self.expires_at_ms(call.words, call.db.now_ms())?;
        let holds = self.condition.map_or(Ok(true), |it| it.holds(call))?;
        if holds && self.keeps_ttl {
            keep_ttl(call, 1, self.value)?;
        } else if holds {
            overwrite(call, 1, self.value, expires_at_ms)?;
        }
        Ok(match holds {
            true if !self.returns_old => Reply::Ok,
            _ => reply_with(old),
        })
    }
}

/// Replaces the value of the key in argument `key`, but not its expiry time.
fn keep_ttl(call: &mut Call<'_>, key: usize, value: &Bytes) -> Result<(), Refusal> {
    call.check_string_length(value.len())?;
    let current = call.db.value(call.word(key));
    let text = Text {
        bytes: value.clone(),
        expires_at_ms: current.and_then(|value| value.expires_at_ms),
    };
    call.store(key, text, "set");
    Ok(())
}

/// Replaces the value and the expiry time of the key in argument `key`. A time in the past deletes
/// the key.
pub(super) fn overwrite(
    call: &mut Call<'_>,
    key: usize,
    value: &Bytes,
    expires_at_ms: Option<u64>,
) -> Result<(), Refusal> {
    call.check_string_length(value.len())?;
    if expires_at_ms.is_some_and(|at_ms| at_ms <= call.db.expired_by_ms()) {
        call.delete(key);
        return Ok(());
    }
    let text = Text {
        bytes: value.clone(),
        expires_at_ms,
    };
    call.store(key, text, "set");
    if expires_at_ms.is_some() {
        call.notify(call.word(key), Change::Generic, "expire");
    }
    Ok(())
}

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "SET" -3 [WRITE DENYOOM] key(W) => set, "Sets a key, optionally with a condition or an expiry",
        handler: Handler::Set, access: Some(set_access), set: Some(parse);
    "SETEX" 4 [WRITE DENYOOM] key(W) => setex, "Sets a key that expires, in seconds",
        handler: Handler::Set, set: Some(parse_setex);
    "PSETEX" 4 [WRITE DENYOOM] key(W) => psetex, "Sets a key that expires, in milliseconds",
        handler: Handler::Set, set: Some(parse_psetex);
    "SETNX" 3 [WRITE DENYOOM FAST] key(W) => setnx, "Sets a key if it does not exist";
    "GETSET" 3 [WRITE DENYOOM FAST] key(RW) => getset, "Sets a key and returns its old value";
    "MSETEX" -4 [WRITE DENYOOM] PAIRS => msetex, "Sets keys with a common condition and expiry";
};

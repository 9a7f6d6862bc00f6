//! A sequential Redis with the commands of the workload. It shares no code with the server.
//!
//! It is looser than Redis only where the documentation is:
//!
//! - Nodes judge expiry by different clocks. Within the clocks' error around the deadline, each
//!   request may find the key alive or expired.
//! - `EXEC` after `WATCH` may always be aborted. It may succeed only on the watched value.
//! - A command of a script may be refused with `OOM`, and then has no effect. That ends with the
//!   script's first write, so on a low disk an unanswered script may lack its first commands.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use super::history::{Command, DUMP_OF, Ending, Operation, Request};
use super::reply::Reply;
use crate::world::connection::Port;

/// What the model has to know about a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) port: Port,
    /// How far the clocks that nodes go by can be apart, nanoseconds.
    pub(crate) clock_error_ns: u64,
    /// A disk has been low on space.
    pub(crate) may_lack_space: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Stream {
    /// Entry `n` has the id `1-n`, and one field `f` with this value.
    entries: Vec<Rc<str>>,
    /// Of its consumer group: how many entries were delivered, and the pending ones.
    group: Option<(usize, BTreeSet<usize>)>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Value {
    String(String),
    List(VecDeque<Rc<str>>),
    Hash(BTreeMap<Rc<str>, Rc<str>>),
    Stream(Stream),
    Set(BTreeSet<Rc<str>>),
    /// By score. The workload uses no score and no member twice.
    SortedSet(BTreeMap<usize, Rc<str>>),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Entry {
    value: Value,
    /// The earliest and the latest time at which it expires, by simulated time.
    deadline_ns: Option<(u64, u64)>,
    /// Only this field of a hash expires then.
    expiring_field: Option<Rc<str>>,
}

impl Entry {
    /// What is left of it after its deadline.
    fn expired(&self) -> Option<Rc<Entry>> {
        let (Value::Hash(hash), Some(field)) = (&self.value, &self.expiring_field) else {
            return None;
        };
        let mut hash = hash.clone();
        hash.remove(field);
        (!hash.is_empty()).then(|| Rc::new(Entry::lasting(Value::Hash(hash))))
    }

    /// Puts the expired field of an earlier entry back, unless it has been written since.
    fn restore_field(&mut self, earlier: &Entry) {
        if let (Value::Hash(hash), Value::Hash(before)) = (&mut self.value, &earlier.value)
            && let Some(field) = earlier.expiring_field.as_ref()
            && let Some(value) = before.get(field).filter(|_| !hash.contains_key(field))
        {
            hash.insert(field.clone(), value.clone());
            (self.deadline_ns, self.expiring_field) = (earlier.deadline_ns, Some(field.clone()));
        }
    }

    fn lasting(value: Value) -> Entry {
        Entry {
            value,
            deadline_ns: None,
            expiring_field: None,
        }
    }
}

/// The keys of one group, and what connections watch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct State {
    keys: BTreeMap<Rc<str>, Rc<Entry>>,
    /// By connection: the value that `WATCH` found.
    watched: BTreeMap<u64, Option<Value>>,
}

/// A request that is being executed.
struct Execution<'a> {
    state: State,
    operation: &'a Operation,
    rules: Rules,
    /// So many commands at the start of an unanswered script were refused with `OOM`.
    refused: usize,
}

fn error(code: &str) -> Reply {
    Reply::Error(code.to_owned())
}

fn optional(text: Option<impl AsRef<str>>) -> Reply {
    text.map_or(Reply::Nil, |text| Reply::text(text.as_ref()))
}

fn number(word: &str) -> Result<usize, Reply> {
    word.parse().map_err(|_| error("ERR"))
}

fn scored((score, member): (usize, Rc<str>)) -> [Reply; 2] {
    [Reply::text(&member), Reply::Text(score.to_string())]
}

fn entries(stream: &Stream, places: std::ops::Range<usize>) -> Reply {
    let entry = |place: usize| {
        let fields = vec![Reply::text("f"), Reply::text(&stream.entries[place])];
        Reply::Array(vec![
            Reply::Text(format!("1-{place}")),
            Reply::Array(fields),
        ])
    };
    Reply::Array(places.map(entry).collect())
}

impl State {
    /// The states that can follow if the operation takes effect now. Empty if its reply rules
    /// that out.
    pub(crate) fn after(&self, operation: &Operation, rules: Rules) -> Vec<State> {
        let ways = match (&operation.request, &operation.ending) {
            (Request::Script(commands, _) | Request::Stored(commands, _), Ending::Unknown)
                if rules.may_lack_space =>
            {
                commands.len()
            }
            _ => 1,
        };
        let after = |refused| self.after_refusing(refused, operation, rules);
        (0..ways).flat_map(after).collect()
    }

    fn after_refusing(&self, refused: usize, operation: &Operation, rules: Rules) -> Vec<State> {
        let run = |state| {
            let execution = Execution {
                state,
                operation,
                rules,
                refused,
            };
            execution.run()
        };
        let mut keys = self.keys.iter();
        let expiring = keys.find_map(|(key, entry)| Some((key, entry, entry.deadline_ns?)));
        let Some((key, entry, (earliest_ns, latest_ns))) = expiring else {
            return run(self.clone()).into_iter().collect();
        };
        let mut states = Vec::new();
        if operation.sent_ns <= latest_ns {
            states.extend(run(self.clone()));
        }
        if operation.replied_ns().is_none_or(|ns| ns >= earliest_ns) {
            let mut expired = self.clone();
            expired.keys.remove(key);
            (expired.keys).extend(entry.expired().map(|rest| (key.clone(), rest)));
            states.extend(run(expired).map(|mut state| {
                // A node with a slower clock may still find it.
                let now = state.keys.entry(key.clone()).or_insert(entry.clone());
                if entry.expiring_field.is_some() {
                    Rc::make_mut(now).restore_field(entry);
                }
                state
            }));
        }
        states
    }
}

/// Borrows the value of one type at a key for writing, which begins empty if the key is absent.
macro_rules! typed {
    ($execution:ident, $key:expr, $kind:ident) => {
        match $execution.value($key, Value::$kind(Default::default())) {
            Value::$kind(value) => value,
            _ => return Err(error("WRONGTYPE")),
        }
    };
}

impl Execution<'_> {
    /// The next state, if the model's reply allows the one that the client received.
    fn run(mut self) -> Option<State> {
        let operation = self.operation;
        let actual = match &operation.ending {
            Ending::Replied(reply, _) => Some(reply),
            Ending::Unknown | Ending::Refused => None,
        };
        let expected = match &operation.request {
            Request::Single(command) => self.command(command),
            Request::Watch(key) => {
                let value = self.peek(key).cloned();
                self.state.watched.insert(operation.connection, value);
                Reply::text("OK")
            }
            Request::Transaction(commands, Some(key)) => {
                let watched = self.state.watched.remove(&operation.connection);
                let is_unchanged = watched.is_some_and(|value| value.as_ref() == self.peek(key));
                match is_unchanged && actual != Some(&Reply::Nil) {
                    true => self.commands(commands),
                    false => Reply::Nil,
                }
            }
            Request::Transaction(commands, None) => self.commands(commands),
            Request::Script(commands, _) | Request::Stored(commands, _) => {
                let replies = match actual {
                    Some(Reply::Array(replies)) => &replies[..],
                    _ => &[],
                };
                let run = |(place, command)| match replies.get(place) {
                    Some(reply) if Reply::is_out_of_space(reply) => error("OOM"),
                    _ if place < self.refused => error("OOM"),
                    _ => self.command(command),
                };
                Reply::Array(commands.iter().enumerate().map(run).collect())
            }
        };
        let is_allowed = actual.is_none_or(|actual| expected.allows(actual));
        is_allowed.then_some(self.state)
    }

    fn commands(&mut self, commands: &[Command]) -> Reply {
        Reply::Array(commands.iter().map(|one| self.command(one)).collect())
    }

    fn command(&mut self, command: &Command) -> Reply {
        let reply = self.words(&command.words()).unwrap_or_else(|error| error);
        // Redis keeps no empty collections, and the workload writes no empty strings.
        self.state.keys.retain(|_, entry| match &entry.value {
            Value::String(string) => !string.is_empty(),
            Value::List(list) => !list.is_empty(),
            Value::Hash(hash) => !hash.is_empty(),
            Value::Stream(stream) => *stream != Stream::default(),
            Value::Set(set) => !set.is_empty(),
            Value::SortedSet(set) => !set.is_empty(),
        });
        reply
    }

    fn peek(&self, key: &str) -> Option<&Value> {
        self.state.keys.get(key).map(|entry| &entry.value)
    }

    fn value(&mut self, key: &str, empty: Value) -> &mut Value {
        let entry = self.state.keys.entry(key.into());
        let entry = entry.or_insert_with(|| Rc::new(Entry::lasting(empty)));
        &mut Rc::make_mut(entry).value
    }

    fn set(&mut self, key: &str, value: &str) {
        self.state.keys.remove(key);
        self.value(key, Value::String(value.to_owned()));
    }

    fn expire(&mut self, key: &str, ttl_ms: &str) -> Result<usize, Reply> {
        let (ttl_ns, error_ns) = (
            number(ttl_ms)? as u64 * 1_000_000,
            self.rules.clock_error_ns,
        );
        let earliest_ns = (self.operation.sent_ns + ttl_ns).saturating_sub(error_ns);
        let replied_ns = self.operation.replied_ns().unwrap_or(u64::MAX);
        let latest_ns = replied_ns.saturating_add(ttl_ns).saturating_add(error_ns);
        let Some(entry) = self.state.keys.get_mut(key) else {
            return Ok(0);
        };
        Rc::make_mut(entry).deadline_ns = Some((earliest_ns, latest_ns));
        Ok(1)
    }

    /// Removes the deadline of a field. False if it has none.
    fn persist(&mut self, key: &str, field: &str) -> bool {
        let entry = self.state.keys.get_mut(key);
        let Some(entry) = entry.filter(|it| it.expiring_field.as_deref() == Some(field)) else {
            return false;
        };
        *entry = Rc::new(Entry::lasting(entry.value.clone()));
        true
    }

    /// Overwrites a part of a string, which grows by zeros up to there. Returns its length.
    fn write_at(&mut self, key: &str, offset: usize, text: &str) -> Result<usize, Reply> {
        let (string, end) = (typed!(self, key, String), offset + text.len());
        string.extend(std::iter::repeat_n('\0', end.saturating_sub(string.len())));
        string.replace_range(offset..end, text);
        Ok(string.len())
    }

    /// The place of the byte that has a bit, that byte, and the mask of the bit.
    fn bit(&mut self, key: &str, offset: &str) -> Result<(usize, u8, u8), Reply> {
        let offset = number(offset)?;
        let byte = typed!(self, key, String).as_bytes().get(offset / 8);
        Ok((offset / 8, byte.copied().unwrap_or(0), 0x80 >> (offset % 8)))
    }

    fn words(&mut self, words: &[&str]) -> Result<Reply, Reply> {
        Ok(match *words {
            ["DBSIZE"] => Reply::count(self.state.keys.len()),
            ["FLUSHDB"] => {
                self.state.keys.clear();
                Reply::text("OK")
            }
            ["EXISTS", key] => Reply::count(self.peek(key).iter().count()),
            ["DEL", key] => Reply::count(self.state.keys.remove(key).iter().count()),
            ["PEXPIRE", key, ttl_ms] => Reply::count(self.expire(key, ttl_ms)?),
            ["RENAME", from, to] => {
                let entry = self.state.keys.remove(from).ok_or_else(|| error("ERR"))?;
                self.state.keys.insert(to.into(), entry);
                Reply::text("OK")
            }
            ["COPY", from, to, "REPLACE"] => {
                let entry = self.state.keys.get(from).cloned();
                let count = entry.iter().count();
                self.state.keys.extend(entry.map(|it| (to.into(), it)));
                Reply::count(count)
            }
            ["RESTORE", key, "0", dump, "REPLACE"] => {
                self.set(key, dump.trim_start_matches(DUMP_OF));
                Reply::text("OK")
            }

            ["SETRANGE", key, offset, text] => {
                Reply::count(self.write_at(key, number(offset)?, text)?)
            }
            ["GETBIT", key, offset] => {
                let (_, byte, mask) = self.bit(key, offset)?;
                Reply::count(usize::from(byte & mask != 0))
            }
            ["SETBIT", key, offset, bit] => {
                let (place, byte, mask) = self.bit(key, offset)?;
                let new = if bit == "1" {
                    byte | mask
                } else {
                    byte & !mask
                };
                self.write_at(key, place, &char::from(new).to_string())?;
                Reply::count(usize::from(byte & mask != 0))
            }
            ["GET", key] => optional(Some(typed!(self, key, String)).filter(|it| !it.is_empty())),
            ["STRLEN", key] => Reply::count(typed!(self, key, String).len()),
            ["MGET", ref keys @ ..] => {
                let string = |key: &&str| match self.peek(key) {
                    Some(Value::String(string)) => Reply::text(string),
                    _ => Reply::Nil,
                };
                Reply::Array(keys.iter().map(string).collect())
            }
            ["SET", key, value, "PX", ttl_ms] => {
                self.set(key, value);
                self.expire(key, ttl_ms)?;
                Reply::text("OK")
            }
            ["SET" | "MSET", ref pairs @ ..] => {
                pairs.chunks(2).for_each(|pair| self.set(pair[0], pair[1]));
                Reply::text("OK")
            }
            ["APPEND", key, suffix] => {
                let string = typed!(self, key, String);
                string.push_str(suffix);
                Reply::count(string.len())
            }
            ["GETDEL", key] => {
                let string = std::mem::take(typed!(self, key, String));
                optional(Some(string).filter(|it| !it.is_empty()))
            }

            ["LLEN", key] => Reply::count(typed!(self, key, List).len()),
            ["LRANGE", key, "0", "-1"] => {
                let list = typed!(self, key, List).iter();
                Reply::Array(list.map(|element| Reply::text(element)).collect())
            }
            ["RPUSH", key, ref elements @ ..] => {
                let list = typed!(self, key, List);
                list.extend(elements.iter().map(|element| Rc::from(*element)));
                Reply::count(list.len())
            }
            ["LPOP", key] => optional(typed!(self, key, List).pop_front()),
            ["BLPOP", key, _timeout] => match typed!(self, key, List).pop_front() {
                Some(element) => Reply::Array(vec![Reply::text(key), Reply::text(&element)]),
                None => Reply::Nil,
            },
            ["BRPOP", key, _timeout] => match typed!(self, key, List).pop_back() {
                Some(element) => Reply::Array(vec![Reply::text(key), Reply::text(&element)]),
                None => Reply::Nil,
            },
            ["BLMPOP", _timeout, "1", key, "LEFT"] => match typed!(self, key, List).pop_front() {
                Some(element) => {
                    let elements = Reply::Array(vec![Reply::text(&element)]);
                    Reply::Array(vec![Reply::text(key), elements])
                }
                None => Reply::Nil,
            },
            ["LTRIM", key, start, "-1"] => {
                let list = typed!(self, key, List);
                list.drain(..number(start)?.min(list.len()));
                Reply::text("OK")
            }
            ["LMOVE" | "BLMOVE", from, to, "LEFT", "RIGHT", ..] => {
                let Some(element) = typed!(self, from, List).front().cloned() else {
                    return Ok(Reply::Nil);
                };
                typed!(self, to, List).push_back(element);
                optional(typed!(self, from, List).pop_front())
            }

            ["HLEN", key] => Reply::count(typed!(self, key, Hash).len()),
            ["HMGET", key, ref fields @ ..] => {
                let hash = typed!(self, key, Hash);
                Reply::Array(fields.iter().map(|it| optional(hash.get(*it))).collect())
            }
            ["HSET", key, ref pairs @ ..] => {
                for pair in pairs.chunks(2) {
                    self.persist(key, pair[0]);
                }
                let hash = typed!(self, key, Hash);
                let before = hash.len();
                hash.extend(pairs.chunks(2).map(|pair| (pair[0].into(), pair[1].into())));
                Reply::count(hash.len() - before)
            }
            ["HDEL", key, field] => {
                self.persist(key, field);
                Reply::count(typed!(self, key, Hash).remove(field).iter().count())
            }
            ["HPEXPIRE", key, _, "FIELDS", "1", field]
            | ["HPERSIST", key, "FIELDS", "1", field]
                if !typed!(self, key, Hash).contains_key(field) =>
            {
                Reply::Array(vec![Reply::Integer(-2)])
            }
            ["HPEXPIRE", key, ttl_ms, "FIELDS", "1", field] => {
                let count = self.expire(key, ttl_ms)?;
                if let Some(entry) = self.state.keys.get_mut(key) {
                    Rc::make_mut(entry).expiring_field = Some(field.into());
                }
                Reply::Array(vec![Reply::count(count)])
            }
            ["HPERSIST", key, "FIELDS", "1", field] => {
                let code = if self.persist(key, field) { 1 } else { -1 };
                Reply::Array(vec![Reply::Integer(code)])
            }

            ["SCARD", key] => Reply::count(typed!(self, key, Set).len()),
            ["SMISMEMBER", key, ref members @ ..] => {
                let set = typed!(self, key, Set);
                let has = |member: &&str| Reply::count(usize::from(set.contains(*member)));
                Reply::Array(members.iter().map(has).collect())
            }
            ["SADD", key, ref members @ ..] => {
                let set = typed!(self, key, Set);
                Reply::count(
                    members
                        .iter()
                        .filter(|it| set.insert((**it).into()))
                        .count(),
                )
            }
            ["SREM", key, member] => {
                Reply::count(usize::from(typed!(self, key, Set).remove(member)))
            }

            ["ZCARD", key] => Reply::count(typed!(self, key, SortedSet).len()),
            ["ZRANGE", key, "0", "-1"] => {
                let members = typed!(self, key, SortedSet).values();
                Reply::Array(members.map(|member| Reply::text(member)).collect())
            }
            ["ZADD", key, ref pairs @ ..] => {
                let set = typed!(self, key, SortedSet);
                for pair in pairs.chunks(2) {
                    set.insert(number(pair[0])?, pair[1].into());
                }
                Reply::count(pairs.len() / 2)
            }
            ["ZPOPMIN", key] => {
                let popped = typed!(self, key, SortedSet).pop_first().into_iter();
                Reply::Array(popped.flat_map(scored).collect())
            }
            ["BZPOPMIN", key, _timeout] => match typed!(self, key, SortedSet).pop_first() {
                Some(popped) => Reply::Array(
                    [Reply::text(key)]
                        .into_iter()
                        .chain(scored(popped))
                        .collect(),
                ),
                None => Reply::Nil,
            },

            ["XLEN", key] => Reply::count(typed!(self, key, Stream).entries.len()),
            ["XRANGE", key, "-", "+"] => {
                let stream = typed!(self, key, Stream);
                entries(stream, 0..stream.entries.len())
            }
            ["XADD", key, "1-*", "f", value] => {
                let stream = typed!(self, key, Stream);
                stream.entries.push(value.into());
                Reply::Text(format!("1-{}", stream.entries.len() - 1))
            }
            ["XGROUP", "CREATE", key, "g", "0", "MKSTREAM"] => {
                let group = &mut typed!(self, key, Stream).group;
                if group.is_some() {
                    return Err(error("BUSYGROUP"));
                }
                *group = Some(Default::default());
                Reply::text("OK")
            }
            [
                "XREADGROUP",
                "GROUP",
                "g",
                "c",
                "COUNT",
                count,
                "STREAMS",
                key,
                ">",
            ] => {
                let stream = typed!(self, key, Stream);
                let (delivered, pending) = stream.group.as_mut().ok_or_else(|| error("NOGROUP"))?;
                let places = *delivered..stream.entries.len().min(*delivered + number(count)?);
                if places.is_empty() {
                    return Ok(Reply::Nil);
                }
                *delivered = places.end;
                pending.extend(places.clone());
                let of_stream = vec![Reply::text(key), entries(stream, places)];
                Reply::Array(vec![Reply::Array(of_stream)])
            }
            ["XACK", key, "g", id] => {
                let place = number(id.trim_start_matches("1-"))?;
                let group = typed!(self, key, Stream).group.as_mut();
                let was_pending = group.is_some_and(|(_, pending)| pending.remove(&place));
                Reply::count(usize::from(was_pending))
            }

            _ => error("UNMODELLED"),
        })
    }
}

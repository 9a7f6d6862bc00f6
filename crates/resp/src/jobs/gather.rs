//! `MGET`, `MSET`, `DEL`, `EXISTS`: the same for each of many keys.
//!
//! A write to the keys of one slot is tried as one Paxos round first, which is atomic. Only if it
//! exceeds the limits of a round, which then has done nothing, each key is written separately.

use bytes::Bytes;
use mds_node::api::{Now, Op, Outcome, RequestError};

use mds_commands::Reply;
use mds_exec::{Program, Watched};
use mds_types::Collection;

use super::read_window::{READS_AT_FIRST, ReadWindow};
use super::unexpected;
use crate::pipeline::answer::{Answer, error_reply};
use crate::pipeline::hazards::Access;

/// Requests of one command in flight at a time; the others wait for their turn.
pub const GATHER_IN_FLIGHT_MAX: u32 = 256;

/// The part that writes all keys in one Paxos round.
const WHOLE: u32 = u32::MAX;

/// What is done with each key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum GatherKind {
    /// Read: its value, or null.
    Values,
    /// Counted if it is there.
    Exists,
    /// Deleted in a Paxos round. Without one it is read to see whether it is there, and deleted
    /// even if it is not: a weak quorum that did not see it proves nothing.
    Delete,
    /// Read: what is there is remembered, for `EXEC`.
    Watch,
    /// Written. No key is named twice, since the writes keep no order.
    Write(Vec<Bytes>),
}

/// Many keys, one command.
#[derive(Debug)]
pub(crate) struct Gather {
    kind: GatherKind,
    /// Each write is put to a vote, whose result has so many replicas at least. Votes know whether
    /// a key was there, and tell of what they have done.
    pub(crate) voted: Option<u8>,
    /// All keys are in one slot, and are written in one Paxos round, whose result has so many
    /// replicas at least.
    pub(crate) atomic: Option<u8>,
    /// Either of these two was set when it began.
    pub(crate) has_rounds: bool,
    keys: Vec<Bytes>,
    next: u32,
    /// Keys that are begun and not done.
    running: u32,
    window: ReadWindow,
    values: Vec<Reply>,
    /// The size of the values.
    pub(super) bytes: usize,
    /// What is watched from now on.
    pub(super) watched: Vec<(Bytes, Watched)>,
    count: i64,
    acked_min: Option<u8>,
    error: Option<(u32, RequestError)>,
    /// The answer of the one Paxos round.
    whole: Option<Answer>,
}

impl Gather {
    pub(crate) fn new(kind: GatherKind, keys: Vec<Bytes>) -> Gather {
        let values = match kind {
            GatherKind::Values => vec![Reply::Nil; keys.len()],
            _ => Vec::new(),
        };
        Gather {
            kind,
            voted: None,
            atomic: None,
            has_rounds: false,
            keys,
            next: 0,
            running: 0,
            window: ReadWindow::default(),
            values,
            bytes: 0,
            watched: Vec::new(),
            count: 0,
            acked_min: None,
            error: None,
            whole: None,
        }
    }

    fn whole_write(&self) -> Op {
        let keys = self.keys.iter().cloned();
        let program = match &self.kind {
            GatherKind::Write(values) => {
                let pairs = keys.zip(values).flat_map(|(key, it)| [key, it.clone()]);
                Program::builtin(std::iter::once(Bytes::from_static(b"MSET")).chain(pairs))
            }
            _ => Program::builtin(std::iter::once(Bytes::from_static(b"DEL")).chain(keys)),
        };
        let keys = self.keys.clone();
        Op::Update { keys, program }
    }

    fn deletion(&self, key: Bytes) -> Op {
        if self.voted.is_none() {
            return Op::Delete { key };
        }
        Op::Update {
            program: Program::builtin([Bytes::from_static(b"DEL"), key.clone()]),
            keys: vec![key],
        }
    }

    /// The key at which a client looks with this part.
    pub(super) fn looks_up(&self, part: u32) -> Option<&Bytes> {
        let looks = matches!(self.kind, GatherKind::Values | GatherKind::Exists);
        self.keys.get(part as usize).filter(|_| looks)
    }

    pub(super) fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    pub(super) fn access(&self) -> Access {
        match self.kind {
            GatherKind::Values | GatherKind::Exists | GatherKind::Watch => Access::Read,
            GatherKind::Delete | GatherKind::Write(_) if self.has_rounds => Access::Round,
            GatherKind::Delete | GatherKind::Write(_) => Access::Write,
        }
    }

    /// Asks for as many keys as may be in flight.
    pub(super) fn want_more(&mut self, wanted: &mut Vec<(u32, Op)>) {
        if self.atomic.is_some() {
            return wanted.push((WHOLE, self.whole_write()));
        }
        let running_max = match self.kind {
            GatherKind::Values | GatherKind::Write(_) => GATHER_IN_FLIGHT_MAX,
            _ => self.window.reads() as u32,
        };
        while self.error.is_none() && self.running < running_max {
            let index = self.next as usize;
            let Some(key) = self.keys.get(index).cloned() else {
                return;
            };
            let value = match &self.kind {
                GatherKind::Write(values) => values.get(index),
                _ => None,
            };
            let op = match &self.kind {
                // A round fetches the old value. With many keys, reads tell how large those are.
                GatherKind::Delete if self.voted.is_some() && self.keys.len() <= READS_AT_FIRST => {
                    self.deletion(key)
                }
                GatherKind::Write(_) if self.voted.is_some() => {
                    let words = [Bytes::from_static(b"SET"), key.clone()];
                    Op::Update {
                        keys: vec![key],
                        program: Program::builtin(words.into_iter().chain(value.cloned())),
                    }
                }
                GatherKind::Write(_) => Op::Put {
                    key,
                    value: value.cloned().unwrap_or_default(),
                    expires_at_ms: None,
                },
                _ => Op::Get { key },
            };
            wanted.push((self.next, op));
            self.next += 1;
            self.running += 1;
        }
    }

    pub(super) fn on_done(
        &mut self,
        now: Now,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        if let Some(replicas) = self.atomic.take() {
            return match result {
                Ok(Outcome::Updated { reply, .. }) => {
                    self.whole = Some(Answer::Written(reply, replicas));
                }
                // Another node reports `TooLarge` as a bad request.
                Err(RequestError::TooLarge { .. } | RequestError::BadRequest(_)) => {
                    self.want_more(wanted);
                }
                result => self.fail(part, result.err().unwrap_or_else(unexpected)),
            };
        }
        if let (GatherKind::Watch, Some(key)) = (&self.kind, self.keys.get(part as usize)) {
            self.watched
                .push((key.clone(), crate::commands::watched(now, &result)));
        }
        if let Ok(Outcome::Read { value, .. }) = &result {
            self.window.note(value.as_ref().map_or(0, Bytes::len));
        }
        match (&self.kind, result) {
            (
                GatherKind::Values,
                Ok(Outcome::Read {
                    value, collection, ..
                }),
            ) => {
                // A Paxos round reads the pages of a string.
                if collection == Some(Collection::String) && self.error.is_none() {
                    let keys = vec![self.keys[part as usize].clone()];
                    let program = Program::builtin([Bytes::from_static(b"MGET"), keys[0].clone()]);
                    return wanted.push((part, Op::Update { keys, program }));
                }
                // For `MGET` what is no string is not there.
                let value = value.filter(|_| collection.is_none());
                if let (Some(value), Some(place)) = (value, self.values.get_mut(part as usize)) {
                    self.bytes += value.len();
                    *place = Reply::Bulk(value);
                }
            }
            (GatherKind::Values, Ok(Outcome::Updated { reply, .. })) => match reply {
                Reply::Array(values) => {
                    if let ([Reply::Bulk(value)], Some(place)) =
                        (&values[..], self.values.get_mut(part as usize))
                    {
                        self.bytes += value.len();
                        *place = Reply::Bulk(value.clone());
                    }
                }
                Reply::Error(why) => {
                    let why = why.strip_prefix("ERR ").unwrap_or(&why);
                    self.fail(part, RequestError::BadRequest(why.to_owned()));
                }
                _ => self.fail(part, unexpected()),
            },
            (GatherKind::Watch, Ok(Outcome::Read { .. })) => {}
            (GatherKind::Exists, Ok(Outcome::Read { value, .. })) => {
                self.count += i64::from(value.is_some());
            }
            (GatherKind::Delete, Ok(Outcome::Read { value, .. })) => {
                self.count += i64::from(value.is_some() && self.voted.is_none());
                if self.error.is_none()
                    && let Some(key) = self.keys.get(part as usize).cloned()
                {
                    wanted.push((part, self.deletion(key)));
                    return;
                }
            }
            (GatherKind::Delete | GatherKind::Write(_), Ok(Outcome::Updated { reply, .. })) => {
                self.acked_min = self.voted;
                self.count += match reply {
                    Reply::Integer(deleted) => deleted,
                    _ => 0,
                };
            }
            (GatherKind::Delete | GatherKind::Write(_), Ok(Outcome::Written { acked, .. })) => {
                self.acked_min = Some(self.acked_min.map_or(acked, |least| least.min(acked)));
            }
            (_, result) => self.fail(part, result.err().unwrap_or_else(unexpected)),
        }
        self.running -= 1;
        self.want_more(wanted);
    }

    /// Keeps the error of the earliest part.
    fn fail(&mut self, part: u32, error: RequestError) {
        if self.error.as_ref().is_none_or(|(first, _)| part < *first) {
            self.error = Some((part, error));
            (self.values, self.bytes) = (Vec::new(), 0);
        }
    }

    pub(super) fn finish(self) -> Answer {
        if let Some(answer) = self.whole {
            return answer;
        }
        let writes = self.access() != Access::Read;
        let reply = match (self.error, self.kind) {
            (Some((_, error)), _) if writes => return Answer::Written(error_reply(&error), 0),
            (Some((_, error)), _) => error_reply(&error),
            (None, GatherKind::Values) => Reply::Array(self.values),
            (None, GatherKind::Exists | GatherKind::Delete) => Reply::Integer(self.count),
            (None, GatherKind::Write(_) | GatherKind::Watch) => Reply::Ok,
        };
        if writes {
            Answer::Written(reply, self.acked_min.unwrap_or(0))
        } else {
            Answer::Reply(reply)
        }
    }
}

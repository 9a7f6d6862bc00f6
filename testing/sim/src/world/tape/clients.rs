//! What clients ask for, and what they hear.

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::Watched;
use mds_node::api::{Op, Outcome, Request, RequestError};

use super::Tape;
use super::event::{Layer, Told, What, text};
use super::requests::Asks;
use super::wish::Wish;
use crate::world::event::{Asker, ClientEvent};

impl Tape {
    /// Notes the wish behind a client's next request, which a script or a transaction would hide.
    pub(crate) fn wishes(&mut self, client: usize, key: Bytes, wish: &Wish) {
        self.requests.wishes.insert(client, (key, wish.clone()));
    }

    /// What the last read of a key through a node has found. A key that nobody has read is absent.
    pub(crate) fn last_read(&self, node: usize, key: Bytes) -> Watched {
        let version = self.requests.last_reads.get(&(node, key)).copied();
        version.flatten().map_or(Watched::Absent, Watched::Version)
    }

    /// A client sends a request to a node, where it is after so long.
    pub(crate) fn asked(&mut self, from: Asker, node: usize, request: &Request, takes_ns: u64) {
        let (n, _, _) = self.quorums();
        let options = &request.options;
        let wished = self.requests.wishes.remove(&from.client);
        let (op, key, value) = match &request.op {
            _ if let Some((key, wish)) = &wished => (wish.name(), key, wish.value()),
            Op::Get { key } => ("get", key, None),
            Op::Put { key, value, .. } => ("put", key, Some(value)),
            Op::Delete { key } => ("delete", key, None),
            Op::Update { keys, program } => match (keys.first(), &program.words()[..]) {
                (Some(key), [name, _, value, ..]) if name.eq_ignore_ascii_case(b"set") => {
                    ("add", key, Some(value))
                }
                (Some(key), [name, ..]) if name.to_ascii_lowercase().starts_with(b"incr") => {
                    ("incr", key, None)
                }
                (Some(key), _) => ("update", key, None),
                (None, _) => return,
            },
            _ => return,
        };
        if !self.follows(key) {
            return;
        }
        let index = self.requests.asks.len();
        let number = index as u64 + 1;
        let quorum = if op == "get" {
            options.read_quorum
        } else {
            options.write_quorum
        };
        let asks = Asks {
            op,
            key: key.clone(),
            quorum,
            of: n,
            hands: vec![node],
            came_ns: self.now_ns + takes_ns,
            ..Asks::default()
        };
        let need = self.needed(&asks);
        self.requests.asks.push(Asks { need, ..asks });
        if let Some((key, wish)) = &wished {
            self.invokes(number, key, wish);
        }
        let asker = (from.client, from.attempt);
        self.requests.by_asker.insert(asker, index);
        let (key, value) = (self.name(key), value.map(text));
        let replicas = self.replicas(&self.requests.asks[index].key);
        self.tell(What::Request {
            request: number,
            op,
            key: key.clone(),
            value: value.clone(),
            condition: wished.and_then(|(_, wish)| wish.condition()),
            by: node + 1,
            need,
            of: n,
            replicas,
        });
        self.send((0, node + 1), (Layer::Data, "ask"), takes_ns, |sent| {
            (sent.request, sent.op) = (Some(number), Some(op));
            (sent.key, sent.value) = (Some(key), value);
        });
    }

    /// Something is on its way to a client, for so long.
    pub(crate) fn answers(&mut self, client: usize, event: &ClientEvent, takes_ns: u64) {
        let ClientEvent::Reply { attempt, .. } = event else {
            return;
        };
        let Some(told) = self.told_by(client, *attempt, event) else {
            return;
        };
        let asks = &mut self.requests.asks[told.request as usize - 1];
        asks.is_answered = true;
        let node = asks.hands[0] + 1;
        let (request, op, outcome) = (told.request, told.op, told.outcome);
        let record = told.record.clone();
        self.tell(What::Answer(told));
        self.send((node, 0), (Layer::Data, "told"), takes_ns, |sent| {
            (sent.request, sent.op) = (Some(request), Some(op));
            (sent.outcome, sent.record) = (Some(outcome), record);
        });
    }

    /// Something has reached a client.
    pub(crate) fn hears(&mut self, client: usize, event: &ClientEvent) {
        let attempt = match event {
            ClientEvent::Next => return,
            ClientEvent::Reply { attempt, .. }
            | ClientEvent::Refused { attempt }
            | ClientEvent::Broken { attempt }
            | ClientEvent::Timeout { attempt } => *attempt,
        };
        if let Some(told) = self.told_by(client, attempt, event) {
            let asks = &mut self.requests.asks[told.request as usize - 1];
            (asks.is_answered, asks.is_done) = (true, true);
            if let ClientEvent::Reply { result, .. } = event
                && let Ok(Outcome::Read { version, value, .. }) = &**result
            {
                let (reader, live) = (
                    (asks.hands[0], asks.key.clone()),
                    value.as_ref().and(*version),
                );
                self.requests.last_reads.insert(reader, live);
            }
            let verdict = self.judge(&told, event);
            self.tell(What::Done(told));
            if let Some(verdict) = verdict {
                self.tell(verdict);
            }
        }
    }

    /// What a client hears of its request, unless it has heard already.
    fn told_by(&self, client: usize, attempt: u64, event: &ClientEvent) -> Option<Told> {
        let index = *self.requests.by_asker.get(&(client, attempt))?;
        let asks = &self.requests.asks[index];
        if asks.is_done {
            return None;
        }
        let mut told = Told {
            request: index as u64 + 1,
            op: asks.op,
            outcome: "silence",
            record: None,
            reply: None,
            why: None,
        };
        match event {
            ClientEvent::Reply { result, .. } => match &**result {
                Ok(outcome) => {
                    told.outcome = "ok";
                    self.fill(&mut told, asks, outcome);
                }
                Err(error) => {
                    (told.outcome, told.why) = (outcome_of(error), Some(error.to_string()));
                }
            },
            ClientEvent::Refused { .. } => {
                told.outcome = "refused";
                told.why = Some("connection refused".to_owned());
            }
            _ => {}
        }
        Some(told)
    }

    fn fill(&self, told: &mut Told, asks: &Asks, outcome: &Outcome) {
        let version = match outcome {
            Outcome::Read { version, .. } => *version,
            Outcome::Written { version, .. } => Some(*version),
            Outcome::Updated { reply, version } => {
                told.reply = Some(words_of(reply));
                Some(*version)
            }
            _ => None,
        };
        let answers = asks.answers.values().flatten();
        let written = self.sequence.written.values().filter(|_| asks.op == "get");
        let mut records = answers.chain(&asks.record).chain(written);
        let record = records.find(|record| Some(record.version) == version);
        told.record = record.map(|record| self.seen(record));
    }
}

/// What a failure means for the client.
fn outcome_of(error: &RequestError) -> &'static str {
    match error {
        RequestError::Unavailable { .. } | RequestError::TimedOut { .. } => "unavailable",
        RequestError::Unknown { .. } | RequestError::Undecided => "unknown",
        RequestError::BadRequest(_)
        | RequestError::TooLarge { .. }
        | RequestError::Overloaded(_)
        | RequestError::OutOfMemory
        | RequestError::DiskFull
        | RequestError::OverCap
        | RequestError::NotReady(_) => "refused",
    }
}

/// An answer as one reads it.
fn words_of(reply: &Reply) -> String {
    match reply {
        Reply::Ok => "OK".to_owned(),
        Reply::Nil | Reply::NilArray => "nothing".to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) | Reply::Double(bytes) => text(bytes),
        Reply::Line(line) => text(line),
        Reply::Array(replies) => Vec::from_iter(replies.iter().map(words_of)).join(", "),
        Reply::Error(error) => error.to_string(),
        other => format!("{other:?}"),
    }
}

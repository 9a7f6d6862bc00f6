//! What nodes say to each other about data: frames on streams, read with the product's own codec.
//!
//! A frame is told when its last byte leaves. A stream delivers in order or not at all: so what
//! arrives, waits to be sent again, or meets nobody is known by counting bytes.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Bytes, BytesMut};
use mds_node::wire::{
    Entry, Get, GetReply, Message, Purpose, Put, PutReply, RootItem, RootsReply, Status, Verdict,
    decode, next_frame,
};
use mds_types::{Epoch, Hlc, NodeId, PartitionId, Record, Version};

use super::Tape;
use super::event::{Layer, Sent, What};
use super::requests::{Count, Op};
use crate::world::network::{ConnId, Side};

/// One direction of a connection.
type Direction = (ConnId, Side);

/// All streams between nodes, by connection and the side that hears.
#[derive(Default)]
pub(super) struct Streams {
    streams: BTreeMap<Direction, Stream>,
    /// Sets that a node has asked about, by the connection and the number of the question.
    compared: BTreeMap<(ConnId, u64), Vec<(PartitionId, Epoch)>>,
}

/// What flows in one direction.
#[derive(Default)]
struct Stream {
    /// The beginning of a frame of which more is to come.
    rest: BytesMut,
    written: u64,
    /// Bytes that have come to the other end.
    arrived: u64,
    /// Bytes that have come there, or did not get through and will be sent again.
    tried: u64,
    frames: VecDeque<Frame>,
}

/// A frame on its way.
struct Frame {
    /// Where it ends in the stream.
    end: u64,
    sent: Sent,
    is_lost: bool,
    meaning: Meaning,
}

/// What follows when a frame arrives.
#[derive(Default)]
enum Meaning {
    #[default]
    Nothing,
    /// A coordinator hears a replica's answer.
    Count(Op, Count),
    /// A hint for this key has been delivered.
    Delivered(Bytes),
    /// This node takes a request over.
    HandedOver(u64),
    /// These sets were found equal, or not.
    Compared(Vec<(PartitionId, Epoch, bool)>),
}

impl Tape {
    /// A node writes to a stream; it is at the other end after so long.
    pub(crate) fn wrote(
        &mut self,
        place: Direction,
        ends: (usize, usize),
        bytes: &[u8],
        takes_ns: u64,
    ) {
        let stream = self.streams.streams.entry(place).or_default();
        stream.rest.extend_from_slice(bytes);
        stream.written += bytes.len() as u64;
        let mut rest = std::mem::take(&mut stream.rest);
        let written = stream.written;
        while let Ok(Some(frame)) = next_frame(&mut rest) {
            let end = written - rest.len() as u64;
            let Ok(Some(message)) = decode(frame) else {
                continue;
            };
            for message in self.unbatch(ends.1, message) {
                let Some((sent, meaning)) = self.say(place.0, ends, message, takes_ns) else {
                    continue;
                };
                let frame = Frame {
                    end,
                    sent,
                    is_lost: false,
                    meaning,
                };
                let stream = self.streams.streams.entry(place).or_default();
                stream.frames.push_back(frame);
            }
        }
        self.streams.streams.entry(place).or_default().rest = rest;
    }

    /// The entries of a batch in their long form, or else the message itself.
    fn unbatch(&self, to: usize, message: Message) -> Vec<Message> {
        let Message::Batch(batch) = message else {
            return vec![message];
        };
        let encode = |record: &Record| {
            let mut bytes = BytesMut::new();
            record.encode(&mut bytes);
            bytes.freeze()
        };
        let long_form = |(id, entry)| match entry {
            Entry::Write(record) => Message::Put(Put {
                id,
                record: encode(&record),
                ..Put::default()
            }),
            Entry::Written => Message::PutReply(PutReply {
                id,
                ..PutReply::default()
            }),
            Entry::Read(key, _) => Message::Get(Get {
                id,
                key: key.into_owned(),
                ..Get::default()
            }),
            Entry::Same { .. } => Message::GetReply(GetReply {
                id,
                record: self.requests.own_record((to, id)).map(encode),
                ..GetReply::default()
            }),
        };
        batch.into_entries().flatten().map(long_form).collect()
    }

    /// So many bytes did not get through. They will be sent again.
    pub(crate) fn stalled(&mut self, place: Direction, bytes: usize) {
        let Some(stream) = self.streams.streams.get_mut(&place) else {
            return;
        };
        stream.tried = stream.tried.max(stream.arrived) + bytes as u64;
        let tried = stream.tried;
        let frames = stream.frames.iter_mut();
        let lost = frames.filter(|frame| frame.end <= tried && !frame.is_lost);
        let lost: Vec<Sent> = lost
            .map(|frame| {
                frame.is_lost = true;
                frame.sent.clone()
            })
            .collect();
        lost.iter().for_each(|sent| self.lose(sent));
    }

    /// So many bytes have come to the other end, and there may be nobody to read them.
    pub(crate) fn arrived(&mut self, place: Direction, bytes: usize, is_read: bool) {
        let Some(stream) = self.streams.streams.get_mut(&place) else {
            return;
        };
        stream.arrived += bytes as u64;
        let arrived = stream.arrived;
        let mut here = Vec::new();
        while let Some(frame) = stream.frames.pop_front_if(|frame| frame.end <= arrived) {
            here.push(frame);
        }
        for frame in here {
            let ends = (frame.sent.from, frame.sent.to);
            match (is_read, frame.is_lost) {
                (true, true) => self.send_again(frame.sent),
                (false, false) => self.lose(&frame.sent),
                _ => {}
            }
            if is_read {
                self.follow(ends, frame.meaning);
            }
        }
    }

    /// A connection is over in this direction: nothing more arrives.
    pub(crate) fn ended(&mut self, place: Direction) {
        self.streams.streams.remove(&place);
        self.streams
            .compared
            .retain(|(conn, _), _| *conn != place.0);
    }

    /// Tells of a message, if it is of interest. `ends`: from, to, from 0.
    fn say(
        &mut self,
        conn: ConnId,
        ends: (usize, usize),
        message: Message,
        takes_ns: u64,
    ) -> Option<(Sent, Meaning)> {
        let (from, to) = ends;
        let mut said = Said::default();
        match message {
            Message::Put(put) => {
                let record = Record::decode(put.record).ok()?;
                if !self.follows(&record.key) {
                    return None;
                }
                let op = (from, put.id);
                said.what = match Purpose::try_from(put.purpose) {
                    Ok(Purpose::Hint) => {
                        self.requests.hint_leaves(op, to, record.key.clone());
                        "hint"
                    }
                    Ok(Purpose::Repair) => {
                        said.request = self.repairs(op, &record);
                        "repair"
                    }
                    _ => {
                        said.request = self.writes(op, &record);
                        "write"
                    }
                };
                said.record = Some(record);
            }
            Message::Relay(relay) => {
                let put = relay.put?;
                let record = Record::decode(put.record).ok()?;
                let (coordinator, what) = match NodeId(relay.origin) {
                    NodeId(0) => (from, "relay"),
                    origin => (*self.ids.get(&origin)?, "write"),
                };
                said.request = Some(self.writes((coordinator, put.id), &record)?);
                (said.what, said.record) = (what, Some(record));
            }
            Message::PutReply(reply) => {
                let op = (to, reply.id);
                match self.requests.of(op) {
                    Some(request) => {
                        said.request = Some(request);
                        said.what = word(reply.status, self.requests.word_of_ack(op));
                        if is_ok(reply.status) {
                            let is_newest = reply.newer == 0;
                            said.meaning = Meaning::Count(op, Count::Ack { is_newest });
                        }
                    }
                    None => {
                        let key = self.requests.hint_answered(op, from)?;
                        said.what = word(reply.status, "ack");
                        said.key = Some(key.clone());
                        if is_ok(reply.status) {
                            said.meaning = Meaning::Delivered(key);
                        }
                    }
                }
            }
            Message::Get(get) => {
                said.request = self.reads((from, get.id), &get.key);
                said.request?;
                (said.what, said.key) = ("read", Some(get.key));
            }
            Message::GetReply(reply) => {
                let op = (to, reply.id);
                said.request = self.requests.of(op);
                said.request?;
                said.record = reply.record.and_then(|record| Record::decode(record).ok());
                said.what = word(reply.status, "value");
                if is_ok(reply.status) {
                    said.meaning = Meaning::Count(op, Count::Read(said.record.clone()));
                }
            }
            Message::Ballot(ask) => {
                let version = Version {
                    hlc: Hlc(ask.hlc),
                    node: NodeId(ask.node),
                };
                let op = (from, ask.id);
                said.request = match ask.is_abort || ask.is_commit {
                    true => self.requests.of(op),
                    false => self.asks_for_promises(op, &ask.key, version),
                };
                said.request?;
                said.what = match (ask.is_abort, ask.is_commit) {
                    (true, _) => "over",
                    (_, true) => "decided",
                    _ => "promise?",
                };
                said.key = Some(ask.key);
            }
            Message::Promise(reply) => {
                let op = (to, reply.id);
                said.request = self.requests.of(op);
                said.request?;
                said.record = reply.record.and_then(|record| Record::decode(record).ok());
                said.what = word(reply.status, "promise");
                if is_ok(reply.status) {
                    said.meaning = Meaning::Count(op, Count::Promise(said.record.clone()));
                }
            }
            Message::Accept(store) => {
                let record = Record::decode(store.record).ok()?;
                said.request = self.stores((from, store.id), &record);
                said.request?;
                (said.what, said.record) = ("accept?", Some(record));
            }
            Message::Forward(update) => {
                let key = update.keys.into_iter().find(|key| self.follows(key))?;
                said.request = self.requests.find((from, update.id), &key, false);
                said.meaning = Meaning::HandedOver(said.request?);
                (said.what, said.key) = ("do it", Some(key));
            }
            Message::ForwardReply(reply) => {
                said.request = self.requests.of((to, reply.id));
                said.request?;
                said.what = word(reply.status, "did it");
            }
            other if other.database().is_some() => {
                return Some((self.say_sequence(ends, other, takes_ns)?, Meaning::Nothing));
            }
            other => return self.say_sync(conn, ends, other, takes_ns),
        }
        let key = said.key.or_else(|| Some(said.record.as_ref()?.key.clone()));
        let key = key.map(|key| self.name(&key));
        let record = said.record.as_ref().map(|record| self.seen(record));
        let ends = (from + 1, to + 1);
        let sent = self.send(ends, (Layer::Data, said.what), takes_ns, |sent| {
            (sent.request, sent.key, sent.record) = (said.request, key, record);
        });
        Some((sent, said.meaning))
    }

    /// Tells of a message by which replicas compare what they have, or copy it.
    fn say_sync(
        &mut self,
        conn: ConnId,
        (from, to): (usize, usize),
        message: Message,
        takes_ns: u64,
    ) -> Option<(Sent, Meaning)> {
        let mut meaning = Meaning::Nothing;
        let of = |partition: u32| u16::try_from(partition).ok().map(PartitionId);
        let follows = |partition: u32| of(partition).is_some_and(|it| self.follows_partition(it));
        let what = match message {
            Message::Roots(roots) => {
                let set = |item: &RootItem| Some((of(item.partition)?, Epoch(item.epoch)));
                let sets: Vec<_> = roots.items.iter().filter_map(set).collect();
                if !sets.iter().any(|(it, _)| self.follows_partition(*it)) {
                    return None;
                }
                self.streams.compared.insert((conn, roots.id), sets);
                "root?"
            }
            Message::RootsReply(reply) => {
                let sets = self.streams.compared.remove(&(conn, reply.id))?;
                meaning = Meaning::Compared(verdicts(&sets, &reply));
                "root"
            }
            Message::Hashes(hashes) if follows(hashes.partition) => "hashes?",
            Message::Rows(rows) if follows(rows.partition) => "rows?",
            Message::Stream(page) if follows(page.partition) && !page.is_probe => {
                let partition = of(page.partition)?;
                self.requests.copies_from((from, partition), to);
                "copy?"
            }
            Message::FetchReply(reply) => {
                let records = reply.records.into_iter();
                let mut records = records.filter_map(|record| Record::decode(record).ok());
                let record = records.find(|record| self.follows(&record.key))?;
                let (key, record) = (self.name(&record.key), self.seen(&record));
                let ends = (from + 1, to + 1);
                let sent = self.send(ends, (Layer::Epochs, "records"), takes_ns, |sent| {
                    (sent.key, sent.record) = (Some(key), Some(record));
                });
                return Some((sent, meaning));
            }
            Message::StreamReply(reply) if !reply.records.is_empty() => {
                let records = reply.records.into_iter();
                let mut records = records.filter_map(|record| Record::decode(record).ok());
                records.find(|record| self.follows(&record.key))?;
                "copy"
            }
            _ => return None,
        };
        let ends = (from + 1, to + 1);
        let sent = self.send(ends, (Layer::Epochs, what), takes_ns, |_| ());
        Some((sent, meaning))
    }

    /// A frame has arrived: what follows from it. `ends`: from, to, from 1.
    fn follow(&mut self, (from, to): (usize, usize), meaning: Meaning) {
        match meaning {
            Meaning::Nothing => {}
            Meaning::Count(op, count) => self.count(op, from - 1, count),
            Meaning::Delivered(key) => self.tell(What::Hint {
                node: to,
                target: from,
                key: self.name(&key),
                is: "delivered",
            }),
            Meaning::HandedOver(request) => self.requests.handed_over(request, to - 1, self.now_ns),
            Meaning::Compared(sets) => {
                for (partition, epoch, equal) in sets {
                    if self.follows_partition(partition) {
                        self.tell(What::Compared {
                            node: to,
                            with: from,
                            partition: partition.0,
                            epoch: epoch.0,
                            equal,
                        });
                    }
                }
            }
        }
    }
}

/// What there is to say of a frame.
#[derive(Default)]
struct Said {
    what: &'static str,
    request: Option<u64>,
    key: Option<Bytes>,
    record: Option<Record>,
    meaning: Meaning,
}

fn is_ok(status: i32) -> bool {
    Status::try_from(status) == Ok(Status::Ok)
}

/// The word for an answer, or why there is none.
pub(super) fn word(status: i32, ok: &'static str) -> &'static str {
    match Status::try_from(status) {
        Ok(Status::Ok) => ok,
        Ok(Status::Outvoted) => "outvoted",
        Ok(Status::EpochClosed) => "epoch closed",
        Ok(Status::Settled) => "settled",
        Ok(Status::ClockSkew) => "clock skew",
        _ => "no",
    }
}

/// Which sets were found equal. Those of which the other side cannot say it yet are left out.
fn verdicts(sets: &[(PartitionId, Epoch)], reply: &RootsReply) -> Vec<(PartitionId, Epoch, bool)> {
    let sets = sets.iter().zip(&reply.answers);
    let judged = sets.filter_map(|((partition, epoch), answer)| {
        let is_equal = match Verdict::try_from(answer.verdict) {
            Ok(Verdict::Equal) => true,
            Ok(Verdict::Differs) => false,
            _ => return None,
        };
        Some((*partition, *epoch, is_equal))
    });
    judged.collect()
}

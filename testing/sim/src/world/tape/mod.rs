//! The recorder of a run: it stands in the world and takes down what happens there, for programs.
//!
//! It is told where things really happen: when bytes leave for a socket, when a store has merged a
//! record, when a node shows a new view. It changes nothing and draws nothing, so a run with it is
//! the same run. Without it, each of these places costs one comparison.
//!
//! What it knows of messages it reads off the wire with the codecs of the product; what it knows of
//! nodes is what they show to anybody, or what the oracle sees.

mod clients;
pub(crate) mod contents;
pub(crate) mod event;
mod frames;
mod history;
mod joint;
mod nodes;
mod raft_log;
mod requests;
mod sequence;
pub(crate) mod wish;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_cluster::DecodedMessage;
use mds_types::database::client_key;
use mds_types::slot::partition_of;
use mds_types::{Body, NodeId, PartitionId, Record, Rings, Version};

use self::event::{Change, Cluster, Event, Layer, Place, Seen, Sent, State, What, ms, text};
use self::frames::Streams;
use self::history::History;
use self::nodes::{Placed, Shown};
use self::raft_log::ToldLog;
use self::requests::Requests;
use self::sequence::Sequence;
use crate::checks::true_time::true_wall_us;

/// What is recorded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Focus {
    /// From when on, nanoseconds of simulated time. Events are counted from here.
    pub from_ns: u64,
    /// Until when, nanoseconds of simulated time.
    pub to_ns: u64,
    /// Only what is about these keys, and what is about none. None: about all.
    pub keys: Option<BTreeSet<Bytes>>,
    /// Which traffic.
    pub layers: BTreeSet<Layer>,
}

/// The recorder.
#[derive(Default)]
pub(crate) struct Tape {
    /// Simulated time, as the world last said.
    now_ns: u64,
    focus: Focus,
    /// The database that a play's keys are in.
    pub(crate) database: Option<u8>,
    /// False if the nodes run without Paxos.
    pub(crate) has_paxos: bool,
    /// What was true already when the recording began.
    standing: BTreeMap<State, What>,
    /// Where the keys lay then.
    first_places: BTreeMap<String, Place>,
    /// Partitions of the keys that are recorded.
    partitions: BTreeSet<PartitionId>,
    partition_count: u16,
    /// Not handed out yet, by time and by the order in which it was told: that a message will be
    /// lost is known when it leaves.
    told: BTreeMap<(u64, u64), What>,
    count: u64,
    messages: u64,
    /// Messages up to this one left before the recording began.
    untold: u64,
    /// On which machine each node lives.
    ids: BTreeMap<NodeId, usize>,
    /// Datagrams and control messages on their way, by arrival and receiver.
    packets: BTreeMap<(u64, usize), VecDeque<Sent>>,
    streams: Streams,
    requests: Requests,
    sequence: Sequence,
    shown: BTreeMap<usize, Shown>,
    placed: Option<Placed>,
    /// The rings of each machine that knows of a change.
    changing: BTreeMap<usize, Arc<Rings>>,
    /// Where the next ring places the keys.
    planned: BTreeMap<String, Place>,
    logs: BTreeMap<NodeId, ToldLog>,
    history: History,
}

impl Tape {
    /// A recorder that has been told nothing yet.
    pub(crate) fn new(focus: Focus, partition_count: u16) -> Tape {
        let keys = focus.keys.iter().flatten();
        let partitions = keys.map(|key| partition_of(key, partition_count)).collect();
        Tape {
            focus,
            partitions,
            partition_count,
            ..Tape::default()
        }
    }

    /// Whether it is told what happens now, and not only what stays of it.
    fn has_begun(&self) -> bool {
        self.now_ns >= self.focus.from_ns
    }

    /// The time, before anything is told.
    pub(crate) fn is_at(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
    }

    /// This is the moment 0.
    pub(crate) fn begin(&mut self) {
        self.focus.from_ns = self.now_ns;
    }

    /// The first events: the cluster as it was when the recording began. What only the run itself
    /// knows is filled in by it.
    pub(crate) fn opening(&mut self, fill: impl FnOnce(&mut Cluster)) -> Vec<Event> {
        let standing: Vec<What> = std::mem::take(&mut self.standing).into_values().collect();
        let (n, r, w) = self.quorums();
        let machines = self.ids.values().max().map_or(0, |last| last + 1);
        let mut cluster = Cluster {
            nodes: (1..=machines).map(|node| format!("node-{node}")).collect(),
            n,
            r,
            w,
            partitions: self.partition_count,
            votes: self.has_paxos,
            db: self.database,
            keys: std::mem::take(&mut self.first_places),
            ..Cluster::default()
        };
        for what in &standing {
            match what {
                What::Raft { term, leader, .. } => {
                    let newest = (*term, *leader).max((cluster.term, cluster.leader));
                    (cluster.term, cluster.leader) = newest;
                }
                What::Epoch { epoch, .. } => cluster.epoch = cluster.epoch.max(*epoch),
                _ => {}
            }
        }
        fill(&mut cluster);
        let standing = standing.into_iter().filter(|what| self.is_wanted(what));
        let all = std::iter::once(What::Cluster(cluster)).chain(standing);
        all.map(|what| Event { at: 0.0, what }).collect()
    }

    /// Takes out what has happened up to now, in order.
    pub(crate) fn take(&mut self) -> Vec<Event> {
        let later = self.told.split_off(&(self.now_ns + 1, 0));
        let happened = std::mem::replace(&mut self.told, later);
        let zero_ns = self.focus.from_ns;
        let event = |((at_ns, _), what): ((u64, u64), What)| Event {
            at: ms(at_ns.saturating_sub(zero_ns)),
            what,
        };
        happened.into_iter().map(event).collect()
    }

    /// An invariant is broken.
    pub(crate) fn is_broken(&mut self, invariant: &'static str, detail: String) {
        self.tell(What::Broken { invariant, detail });
    }

    /// The last event.
    pub(crate) fn end(&self, hash: String) -> Event {
        let end_ns = self.now_ns.min(self.focus.to_ns);
        Event {
            at: ms(end_ns.saturating_sub(self.focus.from_ns)),
            what: What::End { hash },
        }
    }

    fn tell(&mut self, what: What) {
        self.tell_at(self.now_ns, what);
    }

    fn tell_at(&mut self, at_ns: u64, what: What) {
        if at_ns < self.focus.from_ns {
            match what.change() {
                Change::Sets(state) => drop(self.standing.insert(state, what)),
                Change::Clears(state) => drop(self.standing.remove(&state)),
                Change::Nothing => {}
            }
        } else if at_ns <= self.focus.to_ns && self.is_wanted(&what) {
            self.count += 1;
            self.told.insert((at_ns, self.count), what);
        }
    }

    fn is_wanted(&self, what: &What) -> bool {
        let layer = what.layer();
        layer.is_none_or(|layer| self.focus.layers.contains(&layer))
    }

    // ---- what it is about ----------------------------------------------------------------------

    fn follows(&self, key: &Bytes) -> bool {
        let keys = self.focus.keys.as_ref();
        keys.is_none_or(|keys| keys.contains(key))
    }

    /// Whether a key that is recorded lies in a partition.
    fn follows_partition(&self, partition: PartitionId) -> bool {
        self.focus.keys.is_none() || self.partitions.contains(&partition)
    }

    /// The keys that are recorded, if they are said.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.focus.keys.iter().flatten()
    }

    /// A stored key as the play's clients name it.
    fn name(&self, key: &Bytes) -> String {
        match self.database {
            Some(_) => text(&client_key(key)),
            None => text(key),
        }
    }

    fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.partition_count)
    }

    /// A node's number, for people; 0 if nobody has seen it.
    fn number(&self, id: NodeId) -> usize {
        self.ids.get(&id).map_or(0, |node| node + 1)
    }

    /// A stamp as milliseconds since the play began. What a clock has given out under one
    /// microsecond stays in order.
    fn stamp(&self, version: Version) -> f64 {
        let (us, counter) = (version.hlc.physical_us(), version.hlc.counter());
        let since_us = us as i64 - true_wall_us(self.focus.from_ns) as i64;
        (since_us as f64 + f64::from(counter) / 10_000.0) / 1_000.0
    }

    fn seen(&self, record: &Record) -> Seen {
        Seen {
            stamp: self.stamp(record.version),
            by: self.number(record.version.node),
            epoch: record.epoch.0,
            value: match &record.body {
                Body::Value(value) => Some(text(value)),
                Body::Collection(kind, _) => Some(format!("({kind:?})").to_lowercase()),
                Body::Tombstone => None,
            },
        }
    }

    // ---- messages ------------------------------------------------------------------------------

    /// Something leaves, and is on its way for so long.
    fn send(
        &mut self,
        (from, to): (usize, usize),
        (layer, what): (Layer, &'static str),
        takes_ns: u64,
        more: impl FnOnce(&mut Sent),
    ) -> Sent {
        let mut sent = Sent {
            from,
            to,
            what,
            layer,
            takes: ms(takes_ns),
            ..Sent::default()
        };
        more(&mut sent);
        self.leaves(sent)
    }

    /// A stream sends once more what was lost, and it is there.
    fn send_again(&mut self, sent: Sent) {
        self.leaves(Sent {
            takes: 0.0,
            again: true,
            ..sent
        });
    }

    fn leaves(&mut self, mut sent: Sent) -> Sent {
        self.messages += 1;
        sent.id = self.messages;
        if self.now_ns < self.focus.from_ns {
            self.untold = sent.id;
        }
        self.tell(What::Message(sent.clone()));
        sent
    }

    fn lose(&mut self, sent: &Sent) {
        self.lose_at(self.now_ns, sent);
    }

    fn lose_at(&mut self, at_ns: u64, sent: &Sent) {
        if sent.id > self.untold {
            let lost = What::Lost {
                id: sent.id,
                from: sent.from,
                to: sent.to,
                layer: sent.layer,
                what: sent.what,
            };
            self.tell_at(at_ns, lost);
        }
    }

    /// A datagram or control message leaves. `arrivals`: how long each of its copies takes; none if
    /// it is lost half-way through a journey of `usual_ns`.
    pub(crate) fn packet(
        &mut self,
        (from, to): (usize, usize),
        heard: Option<DecodedMessage>,
        arrivals: &[u64],
        usual_ns: u64,
    ) {
        let Some((layer, what, term)) = heard.and_then(word_of) else {
            return;
        };
        let ends = (from + 1, to + 1);
        for &takes_ns in arrivals {
            let sent = self.send(ends, (layer, what), takes_ns, |sent| sent.term = term);
            let place = (self.now_ns + takes_ns, to);
            self.packets.entry(place).or_default().push_back(sent);
        }
        if arrivals.is_empty() {
            let sent = self.send(ends, (layer, what), usual_ns, |sent| sent.term = term);
            self.lose_at(self.now_ns + usual_ns / 2, &sent);
        }
    }

    /// One has come to its machine; nobody may be there.
    pub(crate) fn packet_came(&mut self, to: usize, is_anybody_there: bool) {
        self.packets = self.packets.split_off(&(self.now_ns, 0));
        let came = self.packets.get_mut(&(self.now_ns, to));
        if let Some(sent) = came.and_then(VecDeque::pop_front)
            && !is_anybody_there
        {
            self.lose(&sent);
        }
    }
}

/// A message of the control part in a word. What else there is would only fill the picture.
fn word_of(heard: DecodedMessage) -> Option<(Layer, &'static str, Option<u64>)> {
    Some(match heard {
        DecodedMessage::Ping => (Layer::Gossip, "ping", None),
        DecodedMessage::Pong => (Layer::Gossip, "pong", None),
        DecodedMessage::IndirectPing => (Layer::Gossip, "ping for me", None),
        DecodedMessage::Gossip => (Layer::Gossip, "news", None),
        DecodedMessage::Announce => (Layer::Gossip, "hello", None),
        DecodedMessage::Heartbeat { term } => (Layer::Raft, "beat", Some(term)),
        DecodedMessage::Entries { term, .. } => (Layer::Raft, "entries", Some(term)),
        DecodedMessage::AppendReply => (Layer::Raft, "taken", None),
        DecodedMessage::VoteRequest { term, is_pre_vote } => match is_pre_vote {
            true => (Layer::Raft, "would you?", Some(term)),
            false => (Layer::Raft, "vote?", Some(term)),
        },
        DecodedMessage::VoteReply { term, is_granted } => match is_granted {
            true => (Layer::Raft, "vote", Some(term)),
            false => (Layer::Raft, "no vote", Some(term)),
        },
        DecodedMessage::Snapshot => (Layer::Raft, "snapshot", None),
        DecodedMessage::Other => return None,
    })
}

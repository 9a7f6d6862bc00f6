//! The client that takes backups: it takes a cut of all partitions, reads it and releases it, each
//! request through any node.
//!
//! **Invariants** of each cut that it has read in full
//!
//! 1. Every long collection in it is whole, and it has no page without an owner.
//! 2. It has all that was acknowledged before its last pin, or before any write in it began, or
//!    something newer. It has no write that began after it was taken.
//! 3. It has both increments of a transaction on two counters, or neither.
//! 4. Its search indexes agree with its documents.
//!
//! Runs with Redis clients check more, against their model: see [`crate::workloads::redis`].

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::{Pages, TreeName, elements_in_pages};
use mds_node::api::{Op, Outcome, Request, RequestError, RequestOptions};
use mds_node::snapshot::{Snapshot, SnapshotOp, SnapshotOutcome};
use mds_types::database::{client_key, database_of};
use mds_types::slot::partition_of;
use mds_types::{Collection, PartitionId, Record};

use crate::checks::history::{History, Page};
use crate::checks::indexes;
use crate::random::Random;
use crate::workloads::documents;
use crate::world::env::Env;
use crate::world::event::{Asker, ClientEvent};
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::feature::Feature;

/// Its number among the clients.
pub(crate) const CLIENT: usize = 30_000;

const WHOLE: &str = "a backup has each long collection whole, and no orphaned page";
const NOTHING_LATER: &str = "a backup has no write that began after its cut";

/// The pause between two backups, at most.
const PAUSE_NS_MAX: u64 = SECOND_NS;

/// The pause between two pages, at most. Writes go on meanwhile.
const THINK_NS_MAX: u64 = 10 * MILLISECOND_NS;

/// The pause after a request has failed.
const RETRY_NS: u64 = 50 * MILLISECOND_NS;

const TIMEOUT_MS: u32 = 1_500;

/// A backup is given up after so many failed requests.
const FAILURES_MAX: u32 = 4;

/// A cut and its records.
pub(crate) struct Backup {
    /// When its last member pinned it, and when the client got it.
    pub(crate) pinned_ns: u64,
    pub(crate) taken_ns: u64,
    pub(crate) cut: Snapshot,
    /// By stored key.
    pub(crate) records: BTreeMap<Bytes, Record>,
}

#[derive(Default)]
enum State {
    #[default]
    Idle,
    Taking,
    Reading {
        backup: Box<Backup>,
        /// The index of the partition.
        at: usize,
        after: Option<Bytes>,
    },
    Releasing(u64),
}

#[derive(Default)]
pub(crate) struct Backups {
    random: Random,
    nodes: usize,
    partitions: u16,
    is_working: bool,
    state: State,
    /// Counts requests and pauses. An event with another number is outdated.
    attempt: u64,
    failures: u32,
    /// The last time given to [`Backups::aim_at`].
    aimed_ns: u64,
    pub(crate) complete: Vec<Backup>,
}

impl Backups {
    pub(crate) fn new(random: &Random, nodes: usize, partitions: u16) -> Backups {
        Backups {
            random: random.part("backups", 0),
            nodes,
            partitions,
            ..Backups::default()
        }
    }

    pub(crate) fn start(&mut self, env: &mut Env) {
        self.is_working = true;
        self.pause(0, PAUSE_NS_MAX, env);
    }

    /// It begins no further backup.
    pub(crate) fn rest(&mut self) {
        self.is_working = false;
    }

    /// Moves the next cut into a burst of requests that begins at this time.
    pub(crate) fn aim_at(&mut self, at_ns: u64, env: &mut Env) {
        let is_new = std::mem::replace(&mut self.aimed_ns, at_ns) != at_ns;
        if is_new && self.is_working && matches!(self.state, State::Idle) {
            self.pause(at_ns.saturating_sub(env.now_ns), 3 * THINK_NS_MAX, env);
        }
    }

    /// A pause ends like the wait for a reply.
    fn pause(&mut self, least_ns: u64, more_ns: u64, env: &mut Env) {
        self.attempt += 1;
        let attempt = self.attempt;
        let pause_ns = least_ns + self.random.below(more_ns);
        env.client_after(pause_ns, CLIENT, ClientEvent::Timeout { attempt });
    }

    pub(crate) fn on_event(&mut self, event: ClientEvent, env: &mut Env) {
        let is_current = |attempt| attempt == self.attempt;
        match event {
            ClientEvent::Timeout { attempt } if is_current(attempt) => self.ask(env),
            ClientEvent::Reply { attempt, result } if is_current(attempt) => match *result {
                Ok(Outcome::Snapshot(outcome)) => self.on_outcome(*outcome, env),
                Ok(_) | Err(RequestError::BadRequest(_)) => {
                    env.violated("a reply matches its request", format!("{result:?}"));
                }
                Err(error) => {
                    env.line(|| format!("backup client: {error}"));
                    self.pause(RETRY_NS, RETRY_NS, env);
                }
            },
            ClientEvent::Refused { attempt } | ClientEvent::Broken { attempt }
                if is_current(attempt) =>
            {
                self.pause(RETRY_NS, RETRY_NS, env);
            }
            _ => {}
        }
    }

    fn ask(&mut self, env: &mut Env) {
        // An outcome resets it.
        self.failures += 1;
        let is_hopeless = self.failures > FAILURES_MAX;
        let op = match &self.state {
            State::Reading { backup, .. } if is_hopeless => {
                (self.state, self.failures) = (State::Releasing(backup.cut.id), 0);
                return self.ask(env);
            }
            _ if is_hopeless => return self.end(env),
            State::Idle | State::Taking if !self.is_working => return,
            State::Idle | State::Taking => {
                self.state = State::Taking;
                SnapshotOp::Take {
                    partitions: (0..self.partitions).map(PartitionId).collect(),
                    whatever_is_left: false,
                    tracks_changes: false,
                }
            }
            State::Reading { backup, at, after } => SnapshotOp::Page {
                token: backup.cut.partitions[*at].0.clone(),
                after: after.clone(),
            },
            State::Releasing(id) => SnapshotOp::Release(*id),
        };
        let request = Request {
            op: Op::Snapshot(Box::new(op)),
            options: RequestOptions {
                timeout_ms: Some(TIMEOUT_MS),
                ..RequestOptions::default()
            },
        };
        self.pause(u64::from(TIMEOUT_MS) * MILLISECOND_NS + RETRY_NS, 0, env);
        let (client, attempt) = (CLIENT, self.attempt);
        let (node, delay_ns) = (self.random.index(self.nodes), self.random.below(200_000));
        env.ask_node(delay_ns, node, Asker { client, attempt }, request);
    }

    fn end(&mut self, env: &mut Env) {
        (self.state, self.failures) = (State::Idle, 0);
        self.pause(0, PAUSE_NS_MAX, env);
    }

    fn on_outcome(&mut self, outcome: SnapshotOutcome, env: &mut Env) {
        self.failures = 0;
        self.state = match (std::mem::replace(&mut self.state, State::Idle), outcome) {
            (State::Taking, SnapshotOutcome::Taken(cut)) => {
                env.line(|| format!("backup client: took {cut:?}"));
                if env
                    .newest_ring
                    .as_ref()
                    .is_some_and(|it| it.rings.next.is_some())
                {
                    env.reached.count("cut during a ring change");
                }
                let backup = Box::new(Backup {
                    pinned_ns: env.watch.cuts.instant_ns(cut.id).unwrap_or(env.now_ns),
                    taken_ns: env.now_ns,
                    cut,
                    records: BTreeMap::new(),
                });
                let (at, after) = (0, None);
                State::Reading { backup, at, after }
            }
            (State::Reading { mut backup, at, .. }, SnapshotOutcome::Page { records, next }) => {
                let records = records.into_iter().map(|it| (it.key.clone(), it));
                backup.records.extend(records);
                let (at, after) = (at + usize::from(next.is_none()), next);
                if at < backup.cut.partitions.len() {
                    State::Reading { backup, at, after }
                } else {
                    backup.check_collections(env);
                    backup.check_indexes(env);
                    env.reached.count("backup read");
                    let id = backup.cut.id;
                    self.complete.push(*backup);
                    State::Releasing(id)
                }
            }
            (State::Reading { backup, .. }, _) => {
                env.reached.count("pin of a backup lost");
                State::Releasing(backup.cut.id)
            }
            _ => return self.end(env),
        };
        self.pause(0, THINK_NS_MAX, env);
    }
}

impl Backup {
    /// The pages of a keyspace, by the names that its collections use.
    pub(crate) fn pages(&self, database: Option<u8>) -> impl Iterator<Item = (Bytes, &Record)> {
        let pages = self.records.values().filter(move |it| {
            it.collection() == Some(Collection::Page) && database_of(&it.key) == database
        });
        pages.map(|page| (client_key(&page.key), page))
    }

    fn check_indexes(&self, env: &mut Env) {
        // A cut leaves out expired documents, which stay in their indexes until they are collected.
        if env.has(Feature::Search)
            && env.lacks(Feature::Expiry)
            && let Err(why) = indexes::verify(documents::DATABASE, self.records.values())
        {
            let detail = format!("in the cut at {} ns, {why}", self.taken_ns);
            env.violated(indexes::INVARIANT, detail);
        }
    }

    fn check_collections(&self, env: &mut Env) {
        let (taken_ns, all) = (self.taken_ns, || self.records.values());
        for record in all() {
            let (Some(kind), Some(bytes)) = (record.collection(), record.value()) else {
                continue;
            };
            let is_right = match TreeName::of_page(&client_key(&record.key)) {
                // Its key only has the form of a page's name.
                _ if kind == Collection::Index => true,
                Some((tree, _)) => all().any(|owner| tree.is_in(&owner.body)),
                None if matches!(kind, Collection::String | Collection::Json) => true,
                None => {
                    let pages = self.pages(database_of(&record.key));
                    let pages = pages.filter_map(|(name, it)| Some((name, it.value()?.clone())));
                    let elements = elements_in_pages(kind, bytes, 0, &Pages::from_iter(pages));
                    matches!(elements, Ok(Some(_)))
                }
            };
            if !is_right {
                env.violated(
                    WHOLE,
                    format!("{:?} in the cut at {taken_ns} ns", record.key),
                );
            }
        }
        if all().any(|it| it.collection() == Some(Collection::Page)) {
            env.reached.count("backup has a long collection");
        }
    }

    /// Adds each partition to the history as one page of a scan, which the oracle then judges.
    pub(crate) fn add_to(&self, history: &mut History, env: &mut Env) {
        let mut own = self.records.clone();
        own.retain(|key, _| !history.is_foreign(key));
        let values = own.values().filter_map(Record::value);
        let writers = values.filter_map(|value| history.writer_of(value));
        // The instant of the cut is later than the start of every write in it.
        let invoked_ns = writers
            .map(|it| it.invoked_ns)
            .fold(self.pinned_ns, u64::max);
        if invoked_ns > self.taken_ns {
            let taken_ns = self.taken_ns;
            let detail = format!("the cut at {taken_ns} ns has a write from {invoked_ns} ns");
            return env.violated(NOTHING_LATER, detail);
        }
        let count = self.cut.partitions.len() as u16;
        for (token, _) in &self.cut.partitions {
            let records = own.values().filter(|record| {
                partition_of(&record.key, count) == token.partition() && !record.is_hidden()
            });
            history.pages.push(Page {
                partition: token.partition().0,
                after: None,
                limit: u32::MAX,
                // At least the first majority. Further members may belong to another ring.
                read_quorum: 2,
                invoked_ns,
                returned_ns: self.taken_ns,
                is_clock_trusted: env.wrong_clocks.is_empty(),
                is_at_rest: false,
                records: records.cloned().collect(),
                next: None,
            });
        }
    }
}

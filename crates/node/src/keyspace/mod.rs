//! Features of a Redis keyspace that act on keys outside the commands of clients.
//!
//! - [`blocking`]: clients that wait in `BLPOP` and similar commands;
//! - [`changes`]: the keys that have changed, for clients that cache them;
//! - [`eviction`]: databases with a size limit;
//! - [`gc`]: garbage collection of expired keys and orphaned pages;
//! - [`events`]: keyspace events; [`pubsub`]: channels, and the state that front-ends share.
//!
//! Each part owns its state and is a client of the [proposer](crate::paxos): it changes no key
//! itself, but leaves a [`Job`] in its [`Context`], and [`wiring`] submits that.

mod blocking;
mod changes;
mod events;
mod eviction;
mod gc;
mod pubsub;
mod wiring;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_commands::Events;
use mds_dynamo::clock::Timekeeping;
use mds_dynamo::net::links::Links;
use mds_dynamo::observe::ability::{Abilities, Ranking};
use mds_dynamo::replica::outbox::Outbox;
use mds_dynamo::replica::space::Disks;
use mds_dynamo::rings::{Replicas, RingMap};
use mds_exec::Maintenance;
use mds_storage::store::Ledger;
use mds_types::database::prefix;
use mds_types::slot::partition_of;
use mds_types::{NodeId, PartitionId};

use crate::api::{Now, Outcome, RequestError};
use crate::memory::Budget;
use crate::paxos::Caller;
use crate::sequencer::Sequencers;
use crate::{CoreConfig, CoreStats};

pub(crate) use blocking::{BlockedClients, Wait, WaitId};
pub(crate) use events::KeyspaceEvents;
pub(crate) use pubsub::PubSub;
pub(crate) use wiring::Source;

/// The state of all parts.
#[derive(Default)]
pub(crate) struct Keyspace {
    pub(crate) blocked: BlockedClients,
    pub(crate) changes: changes::ChangeFeed,
    pub(crate) eviction: eviction::Evictor,
    pub(crate) gc: gc::Collector,
    pub(crate) delayed: gc::DelayedReplies<Result<Outcome, RequestError>>,
    pub(crate) events: KeyspaceEvents,
    pub(crate) pubsub: PubSub,
}

impl Keyspace {
    pub(crate) fn new(events: Events, budget: &Budget) -> Keyspace {
        let mut keyspace = Keyspace {
            events: KeyspaceEvents::new(budget.expiry_keys),
            pubsub: PubSub::new(budget.link),
            ..Keyspace::default()
        };
        keyspace.events.set(events, 0);
        keyspace
    }

    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        self.gc.collect(cx);
        self.events.tick(cx);
        self.pubsub.tick(cx);
        self.eviction.tick(cx);
        self.gc.backpressure.add_eviction(self.eviction.take_flow());
    }
}

/// Work for the proposer.
pub(crate) enum Job {
    /// Run a command on these keys, which are sorted, and return the reply to the caller.
    Run {
        caller: Caller,
        keys: Vec<Bytes>,
        command: Box<Maintenance>,
        deadline_ns: u64,
    },
    /// Run a round without a command. It deletes the key if that has expired.
    Repair(Bytes),
    /// Have the sequencer of this database commit a batch, even an empty one.
    EmptyBatch(u8),
}

/// The parts of the core that the keyspace borrows for one event.
pub(crate) struct Context<'a> {
    pub now: Now,
    pub view: &'a ClusterView,
    pub rings: &'a RingMap,
    pub config: &'a CoreConfig,
    pub gc: &'a crate::GcConfig,
    pub time: &'a Timekeeping,
    /// Whether this node serves as a replica.
    pub is_serving: bool,
    /// Whether it is shutting down, and starts no new work.
    pub is_draining: bool,
    /// Operations in flight on the node, without `jobs`.
    pub operations: usize,
    pub links: &'a Links,
    pub sequencers: &'a Sequencers,
    /// None until the store is open.
    pub ledger: Option<&'a Ledger>,
    pub disks: &'a Disks,
    pub abilities: &'a Abilities,
    pub store: &'a mut Outbox,
    pub stats: &'a mut CoreStats,
    pub jobs: Vec<Job>,
}

impl Context<'_> {
    fn is_usable(&self, node: NodeId) -> bool {
        match node == self.view.me {
            true => self.is_serving,
            false => self.links.is_usable(node),
        }
    }

    fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.rings.partition_count())
    }

    fn replicas(&self, partition: PartitionId) -> Replicas {
        self.rings.replicas(partition, self.rings.stage().reads())
    }

    /// The first of the most able replicas of a partition. It collects the partition's garbage.
    fn first_replica(&self, partition: PartitionId) -> Option<NodeId> {
        self.ranking().background_node(&self.replicas(partition))
    }

    /// The first of the most able replicas that have no gap in a database with a limit.
    fn evictor(&self, database: u8) -> Option<NodeId> {
        let replicas = self.replicas(self.partition_of(prefix(database)));
        self.ranking().evictor(database, &replicas)
    }

    fn ranking(&self) -> Ranking<'_> {
        Ranking {
            view: self.view,
            links: self.links,
            disks: self.disks,
            abilities: self.abilities,
            is_serving: self.is_serving,
        }
    }
}

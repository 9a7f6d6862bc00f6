//! A database of one map, under the fakes that the tests of front-ends talk to.
//!
//! It answers requests on records as a healthy node does. Each fake adds what only its own tests
//! need: the order of answers, faults, and the reports of a node.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_cluster::{ClusterView, MemberStage, MemberState, MemberView, PeerView};
use mds_commands::{Events, Found, Published, Reply, Source, WorkingSet};
use mds_exec::Program;
use mds_node::api::{Op, Outcome};
use mds_types::database::{client_key, database_of, key_in};
use mds_types::slot::partition_of;
use mds_types::{
    Body, Census, ClusterConfig, ClusterId, Epoch, IncarnationId, MemberInfo, NodeId, PartitionId,
    Record, Topology, TopologyMember, TopologyVersion, Version,
};

/// The partitions of [`three_members`], and of a new [`MemoryDatabase`].
pub const PARTITIONS: u16 = 16;

/// The source of a sequencer that has to fetch every key.
#[derive(Debug)]
struct NothingAtHand;

impl Source for NothingAtHand {
    fn find(&self, _key: &Bytes) -> Option<Option<Found>> {
        None
    }
}

/// One copy of all records.
pub struct MemoryDatabase {
    /// The records, tombstones too.
    pub records: BTreeMap<Bytes, Record>,
    /// The number of partitions.
    pub partition_count: u16,
    /// The epoch of the records that are written.
    pub epoch: Epoch,
    /// The replicas that acknowledge a plain write.
    pub acked: u8,
    /// The longest value that a command may make.
    pub value_bytes_max: usize,
    /// The keyspace events that are published.
    pub events: Events,
    /// The messages that requests have published, until a fake takes them.
    pub published: Vec<Published>,
    /// The keys that were written, until a fake takes them.
    pub written: Vec<Bytes>,
}

impl Default for MemoryDatabase {
    fn default() -> MemoryDatabase {
        MemoryDatabase {
            records: BTreeMap::new(),
            partition_count: PARTITIONS,
            epoch: Epoch(1),
            acked: 2,
            value_bytes_max: usize::MAX,
            events: Events::NONE,
            published: Vec::new(),
            written: Vec::new(),
        }
    }
}

impl MemoryDatabase {
    /// Replaces the record at a key, whatever its version is.
    pub fn store(&mut self, key: Bytes, version: Version, body: Body, expires_at_ms: Option<u64>) {
        self.written.push(key.clone());
        let record = Record {
            key: key.clone(),
            version,
            epoch: self.epoch,
            expires_at_ms,
            body,
        };
        self.records.insert(key, record);
    }

    /// The records of a partition after a key, in the order of their keys.
    pub fn partition(
        &self,
        partition: PartitionId,
        after: Option<Bytes>,
    ) -> impl Iterator<Item = &Record> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.records.range((start, Bound::Unbounded));
        let records = later.map(|(_, record)| record);
        records.filter(move |it| partition_of(&it.key, self.partition_count) == partition)
    }

    /// Answers a request on records at this time. What it writes gets this version.
    ///
    /// # Panics
    /// If the request is one that each fake answers in its own way.
    pub fn execute(&mut self, op: Op, version: Version, now_ms: u64) -> Outcome {
        match op {
            Op::Get { key } => self.read(&key, now_ms),
            Op::Put {
                key,
                value,
                expires_at_ms,
            } => self.write(key, version, Body::Value(value), expires_at_ms),
            Op::Delete { key } => self.write(key, version, Body::Tombstone, None),
            Op::Update { keys, program } => {
                let reply = self.update(keys, &program, version, now_ms);
                Outcome::Updated { reply, version }
            }
            Op::Await { seen, .. } => Outcome::Updated {
                reply: Reply::Ok,
                version: seen,
            },
            Op::Scan {
                partition,
                after,
                limit,
            } => {
                // Tombstones and expired records count towards the limit.
                let mut rest = self.partition(partition, after);
                let mut records: Vec<_> = rest.by_ref().take(limit as usize).cloned().collect();
                let last = rest.next().and(records.last());
                let next = last.map(|record| record.key.clone());
                records.retain(|record| record.visible_value(now_ms).is_some());
                Outcome::Page { records, next }
            }
            Op::Count { partition, prefix } => {
                let mut census = Census::default();
                for record in self.partition(partition, None) {
                    if record.key.starts_with(&prefix) && record.visible_value(now_ms).is_some() {
                        census.count(now_ms, record.expires_at_ms);
                    }
                }
                Outcome::Count(census)
            }
            other => panic!("no test expects {other:?}"),
        }
    }

    fn read(&self, key: &Bytes, now_ms: u64) -> Outcome {
        let record = self.records.get(key);
        let live = record.filter(|record| record.visible_value(now_ms).is_some());
        Outcome::Read {
            version: record.map(|record| record.version),
            value: live.and_then(Record::value).cloned(),
            expires_at_ms: live.and_then(|record| record.expires_at_ms),
            collection: live.and_then(Record::collection),
        }
    }

    fn write(&mut self, key: Bytes, version: Version, body: Body, expiry: Option<u64>) -> Outcome {
        let (database, name) = (database_of(&key).unwrap_or(0), client_key(&key));
        let events = self
            .events
            .of_write(&body, expiry.is_some(), database, &name);
        self.published.extend(events);
        self.store(key, version, body, expiry);
        let acked = self.acked;
        Outcome::Written { version, acked }
    }

    /// Runs a program, again and again until it has all the keys that it asks for.
    fn update(
        &mut self,
        mut keys: Vec<Bytes>,
        program: &Program,
        version: Version,
        now_ms: u64,
    ) -> Reply {
        let database = database_of(&keys[0]);
        let stored_name = |key: &Bytes| database.map_or_else(|| key.clone(), |it| key_in(it, key));
        let mut is_sequenced = false;
        loop {
            let mut db = WorkingSet::new(now_ms, self.value_bytes_max, 1);
            if is_sequenced {
                db.set_source(Rc::new(NothingAtHand), 0);
            }
            db.tell(self.events, database.unwrap_or(0));
            for key in &keys {
                db.place_or_bury(client_key(key), self.records.get(key).map(Found::of));
            }
            let reply = program.run(&mut db);
            if db.needs_sequencer() && database.is_some() {
                is_sequenced = true;
                continue;
            }
            db.settle();
            if !db.missing().is_empty() {
                keys.extend(db.missing().iter().map(stored_name));
                continue;
            }
            self.published.extend(db.take_messages());
            if db.is_flushed() {
                self.records.retain(|key, _| database_of(key) != database);
            }
            for (key, stored) in db.into_results() {
                if let Some(stored) = stored {
                    self.store(
                        stored_name(&key),
                        version,
                        stored.body,
                        stored.expires_at_ms,
                    );
                }
            }
            return reply;
        }
    }
}

/// A cluster of the nodes 1 to 3, all alive, seen from the first. `info` describes each.
pub fn three_members(
    cluster: ClusterId,
    version: TopologyVersion,
    info: impl Fn(u64) -> MemberInfo,
) -> ClusterView {
    let mut view = ClusterView::unborn(NodeId(1), info(1), 1);
    view.standing = MemberState::Active;
    view.cluster = cluster;
    view.config = Some(ClusterConfig {
        partition_count: PARTITIONS,
        ..ClusterConfig::default()
    });
    let mut members = Vec::new();
    for number in 1..=3 {
        let (node, info) = (NodeId(number), info(number));
        members.push(TopologyMember {
            node,
            region: String::new(),
            zone: info.zone.clone(),
            weight: info.weight,
            placed_as: None,
        });
        let member = MemberView {
            incarnation: IncarnationId(number.into()),
            boot: 1,
            boot_nonce: number,
            info: info.clone(),
            stage: MemberStage::Active,
        };
        view.members.insert(node, member);
        let peer = PeerView {
            alive: true,
            boot: 1,
            cluster,
            info,
        };
        view.peers.insert(node, peer);
    }
    view.topology = Arc::new(Topology { version, members });
    view
}

//! A database of one map. Requests wait until the test has them answered, in any order.
//!
//! It behaves as the real one in what the front-end relies on: a write is stamped when it is
//! submitted and takes effect, newest stamp first, when it is answered.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_access::password::sha256_hex;
use mds_access::{Secret, User, Users};
use mds_cluster::{ClusterView, MemberStage, MemberState, MemberView, PeerView};
use mds_commands::{Found, Published, Reply, WorkingSet};
use mds_exec::Program;
use mds_node::api::{
    Events, Load, Now, Op, Outcome, Request, RequestError, StatusPoll, Submit, Tag,
};
use mds_node::front::{Errand, ErrandDone, ErrandError, KeyChange};
use mds_node::listing::{Goal, KeyListing, hash_bits, key_hash};
use mds_node::wire::Publish;
use mds_protocol::Placement;
use mds_types::database::{client_key, database_of, key_in};
use mds_types::slot::partition_of;
use mds_types::{
    Body, Census, ClusterConfig, ClusterId, Epoch, Hlc, IncarnationId, MemberInfo, NodeId, Record,
    Topology, TopologyMember, TopologyVersion, Version,
};

pub(super) struct FakeCore {
    /// Nodes that are alive, but do not serve.
    pub(super) unready: Vec<NodeId>,
    pub(super) is_leaving: bool,
    pub(super) view: Arc<ClusterView>,
    pub(super) records: BTreeMap<Bytes, Record>,
    pub(super) waiting: VecDeque<(Tag, Request)>,
    /// Every request ever submitted.
    pub(super) log: Vec<Request>,
    /// What the next requests come to instead.
    pub(super) failures: VecDeque<RequestError>,
    pub(super) value_bytes_max: usize,
    pub(super) window: Load,
    stamp: u64,
    events: Events,
    /// Messages for those that listen at this node.
    pub(super) said: Vec<Publish>,
    /// The keys that have been written since the last report.
    pub(super) changes: Vec<KeyChange>,
    /// Whether the front-end has been told that the reports are complete.
    pub(super) is_reporting: bool,
    /// Who waits for something to come, and until when.
    pub(super) awaits: Vec<(Tag, Vec<Bytes>, Version, u64)>,
}

const PARTITIONS: u16 = 16;

impl FakeCore {
    /// What a node does by its control part, and with slower hashes.
    pub(super) fn run_errand(&mut self, errand: Errand) -> Result<ErrandDone, ErrandError> {
        let text = |word: &Bytes| String::from_utf8(word.to_vec()).unwrap();
        let view = Arc::make_mut(&mut self.view);
        let users = Users::new(&view.access.users);
        let agreed = &mut Arc::make_mut(&mut view.access).users;
        let done = match errand {
            Errand::LogIn { name, password } => {
                let user = users.find(&name).cloned();
                let is_right = user.as_ref().is_some_and(|user| {
                    let secret = Secret::quick(&sha256_hex(&password), [1; 16]);
                    user.is_on && (user.is_without_password || user.passwords.contains(&secret))
                });
                let user = user.filter(|_| is_right);
                return user
                    .map(ErrandDone::LoggedIn)
                    .ok_or(ErrandError::WrongPassword);
            }
            Errand::SetUser { name, words } => {
                let name = text(&name);
                let known = users.find(name.as_bytes());
                let mut user = known.map_or_else(|| User::new(&name), |user| (**user).clone());
                let words: Vec<String> = words.iter().map(text).collect();
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                user.apply(&words, &|hex| Secret::quick(hex, [1; 16]))
                    .map_err(|error| ErrandError::Refused(error.to_string()))?;
                agreed.insert(name, user.describe());
                ErrandDone::Changed
            }
            Errand::DeleteUsers { names } => {
                let gone = names
                    .iter()
                    .filter(|name| agreed.remove(&text(name)).is_some());
                ErrandDone::Deleted(gone.count())
            }
            Errand::SetBound {
                database,
                bytes_max,
            } => {
                let bounds = &mut view.bounds;
                bounds.remove(&database);
                bounds.extend(bytes_max.map(|bytes| (database, bytes)));
                ErrandDone::Changed
            }
            Errand::DrawPassword { bits } => ErrandDone::Drawn("4".repeat(bits.div_ceil(4))),
        };
        Ok(done)
    }
}

fn member(index: u64) -> (NodeId, MemberInfo) {
    let info = MemberInfo {
        name: format!("node-{index}"),
        resp_addr: format!("127.0.0.1:710{index}"),
        http_addr: format!("127.0.0.1:810{index}"),
        zone: format!("zone-{index}"),
        weight: 100,
        ..MemberInfo::default()
    };
    (NodeId(index), info)
}

/// Three nodes, of which this is the first.
pub(super) fn view() -> ClusterView {
    let mut view = ClusterView::unborn(NodeId(1), member(1).1, 1);
    view.standing = MemberState::Active;
    view.cluster = ClusterId(1);
    view.config = Some(ClusterConfig {
        partition_count: PARTITIONS,
        ..ClusterConfig::default()
    });
    view.epoch = Epoch(5);
    let mut topology = Topology {
        version: TopologyVersion(3),
        members: Vec::new(),
    };
    for (node, info) in (1..=3).map(member) {
        topology.members.push(TopologyMember {
            node,
            zone: info.zone.clone(),
            weight: info.weight,
        });
        let member = MemberView {
            incarnation: IncarnationId(u128::from(node.0)),
            boot: 1,
            boot_nonce: 1,
            info: info.clone(),
            stage: MemberStage::Active,
        };
        view.members.insert(node, member);
        let peer = PeerView {
            alive: true,
            boot: 1,
            cluster: ClusterId(1),
            info,
        };
        view.peers.insert(node, peer);
    }
    view.topology = Arc::new(topology);
    view
}

impl FakeCore {
    pub(super) fn new() -> FakeCore {
        FakeCore {
            unready: Vec::new(),
            is_leaving: false,
            view: Arc::new(view()),
            records: BTreeMap::new(),
            waiting: VecDeque::new(),
            log: Vec::new(),
            failures: VecDeque::new(),
            value_bytes_max: usize::MAX,
            window: Load::MAX,
            stamp: 0,
            events: Events::NONE,
            said: Vec::new(),
            changes: Vec::new(),
            is_reporting: false,
            awaits: Vec::new(),
        }
    }

    /// Answers the `pick`th waiting request, counted modulo how many there are.
    pub(super) fn complete(
        &mut self,
        pick: usize,
        now: Now,
    ) -> Option<(Tag, Result<Outcome, RequestError>)> {
        let is_over = |(_, keys, seen, until_ns): &(Tag, Vec<Bytes>, Version, u64)| {
            let is_there = |key: &Bytes| {
                let record = self.records.get(key);
                record.is_some_and(|record| record.version > *seen)
            };
            *until_ns <= now.mono_ns || keys.iter().any(is_there)
        };
        if let Some(place) = self.awaits.iter().position(is_over) {
            let (tag, ..) = self.awaits.remove(place);
            let (reply, version) = (Reply::Ok, Version::default());
            return Some((tag, Ok(Outcome::Updated { reply, version })));
        }
        let pick = pick % self.waiting.len().max(1);
        // As in the core, requests take effect in any order, except those of one sequencer.
        let database = self.sequencer_of(&self.waiting.get(pick)?.1);
        let is_before =
            |(_, it): &(Tag, Request)| database.is_some() && self.sequencer_of(it) == database;
        let pick = self.waiting.iter().position(is_before).unwrap_or(pick);
        let (tag, request) = self.waiting.remove(pick)?;
        self.stamp += 1;
        let version = Version {
            hlc: Hlc(self.stamp),
            node: NodeId(1),
        };
        let result = match self.failures.pop_front() {
            Some(error) => Err(error),
            None if database.is_some() && request.options.is_read_command => {
                self.evaluate(request.op, version, now)
            }
            None => self.execute(request.op, version, now),
        };
        for change in &mut self.changes {
            change.writer = Some(tag);
        }
        Some((tag, result))
    }

    fn sequencer_of(&self, request: &Request) -> Option<u8> {
        let key = match &request.op {
            Op::Put { key, .. } | Op::Delete { key } => key,
            Op::Get { key } if request.options.is_pipelined => key,
            Op::Update { keys, .. } => keys.first()?,
            _ => return None,
        };
        database_of(key).filter(|_| self.view.level >= mds_types::FeatureLevel::SEQUENCER)
    }

    /// Answers a read command as a sequencer does.
    fn evaluate(&mut self, op: Op, version: Version, now: Now) -> Result<Outcome, RequestError> {
        let (keys, program) = match op {
            Op::Get { key } => {
                let program = Program::builtin(["GET".into(), client_key(&key)]);
                (vec![key], program)
            }
            Op::Update { keys, program } => (keys, program),
            other => panic!("{other:?} is no read command"),
        };
        let live = |key| {
            self.records
                .get(key)
                .filter(|it| it.visible_value(now.wall_ms()).is_some())
        };
        let found = keys
            .iter()
            .map(|key| live(key).map(|it| it.expires_at_ms))
            .collect();
        match self.execute(Op::Update { keys, program }, version, now)? {
            Outcome::Updated { reply, .. } => Ok(Outcome::Evaluated { reply, found }),
            other => Ok(other),
        }
    }

    fn execute(&mut self, op: Op, version: Version, now: Now) -> Result<Outcome, RequestError> {
        let now_ms = now.wall_ms();
        match op {
            Op::Get { key } => {
                let record = self.records.get(&key);
                let value = record
                    .and_then(|record| record.visible_value(now_ms))
                    .cloned();
                let expires_at_ms = record.and_then(|record| record.expires_at_ms);
                Ok(Outcome::Read {
                    version: record.map(|record| record.version),
                    expires_at_ms: expires_at_ms.filter(|_| value.is_some()),
                    collection: record
                        .filter(|_| value.is_some())
                        .and_then(Record::collection),
                    value,
                })
            }
            Op::Put { key, .. } if key.is_empty() => Err(RequestError::BadRequest(
                "key is empty: it must be from 1 to 32768 bytes".into(),
            )),
            Op::Put {
                key,
                value,
                expires_at_ms,
            } => {
                self.tell_of_write(&key, &Body::Value(value.clone()), expires_at_ms);
                self.merge(key, version, expires_at_ms, Body::Value(value))
            }
            Op::Delete { key } => {
                self.tell_of_write(&key, &Body::Tombstone, None);
                self.merge(key, version, None, Body::Tombstone)
            }
            Op::Update { mut keys, program } => {
                // As a node does to which the program is forwarded.
                let Ok(program) = Program::parse(program.words().clone()) else {
                    return Err(RequestError::BadRequest("no command".into()));
                };
                // With all keys that it asks for.
                let (reply, results) = loop {
                    let mut db = WorkingSet::new(now_ms, 1 << 20, 1);
                    db.tell(self.events, database_of(&keys[0]).unwrap_or(0));
                    for key in &keys {
                        let found = self.records.get(key).map(Found::of);
                        db.place_or_bury(client_key(key), found);
                    }
                    let reply = program.run(&mut db);
                    db.settle();
                    if db.missing().is_empty() {
                        self.say(db.take_messages());
                        break (reply, db.into_results().collect::<Vec<_>>());
                    }
                    let database = database_of(&keys[0]);
                    let inner = |key: &Bytes| match database {
                        Some(database) => key_in(database, key),
                        None => key.clone(),
                    };
                    keys.extend(db.missing().iter().map(inner));
                };
                for (key, (_, stored)) in keys.into_iter().zip(results) {
                    if let Some(stored) = stored {
                        drop(self.merge(key, version, stored.expires_at_ms, stored.body));
                    }
                }
                Ok(Outcome::Updated { reply, version })
            }
            Op::Await { seen, .. } => Ok(Outcome::Updated {
                reply: Reply::Ok,
                version: seen,
            }),
            Op::Scan {
                partition,
                after,
                limit,
            } => {
                let mut page: Vec<Record> = self
                    .records
                    .values()
                    .filter(|record| partition_of(&record.key, PARTITIONS) == partition)
                    .filter(|record| after.as_ref().is_none_or(|after| record.key > *after))
                    .take(limit as usize + 1)
                    .cloned()
                    .collect();
                let more = page.len() > limit as usize;
                page.truncate(limit as usize);
                let last = page.last().map(|record| record.key.clone());
                page.retain(|record| record.visible_value(now_ms).is_some());
                Ok(Outcome::Page {
                    records: page,
                    next: last.filter(|_| more),
                })
            }
            Op::Keys(listing) => Ok(self.list(&listing, now_ms)),
            // No node remembers a cursor, as after a restart.
            Op::StatusPoll(StatusPoll::Cursor(_)) => Ok(Outcome::Page {
                records: Vec::new(),
                next: None,
            }),
            Op::Count { partition, prefix } => {
                let live = self.records.values().filter(|record| {
                    partition_of(&record.key, PARTITIONS) == partition
                        && record.key.starts_with(&prefix)
                        && record.visible_value(now_ms).is_some()
                });
                let mut census = Census::default();
                live.for_each(|record| census.count(now_ms, record.expires_at_ms));
                Ok(Outcome::Count(census))
            }
            Op::Flush { database } => {
                self.records
                    .retain(|key, _| database_of(key) != Some(database));
                self.is_reporting = false;
                let reply = Reply::Ok;
                Ok(Outcome::Updated { reply, version })
            }
            Op::Size { database } => {
                let all = self.records.values();
                let its = all.filter(|record| database_of(&record.key) == Some(database));
                let reply = Reply::length(its.filter(|it| it.is_visible_key(now_ms)).count());
                Ok(Outcome::Updated { reply, version })
            }
            Op::StatusPoll(_) | Op::Snapshot(_) => panic!("this front-end surveys nothing else"),
        }
    }

    /// A page reads up to its limit of records, tombstones included. A search reads 50.
    fn list(&self, listing: &KeyListing, now_ms: u64) -> Outcome {
        let is_listed = |record: &&Record| {
            partition_of(&record.key, PARTITIONS) == listing.partition
                && database_of(&record.key) == listing.database
                && record.key.starts_with(&listing.prefix)
                && listing.after.as_ref().is_none_or(|it| record.key > *it)
        };
        let all: Vec<&Record> = self.records.values().filter(is_listed).collect();
        let bits = hash_bits(listing.database.map_or(PARTITIONS, |_| 1));
        let (shown, last) = match listing.goal {
            Goal::Page { limit, .. } => {
                let limit = limit as usize;
                (limit, all.get(limit).and(all.get(limit - 1)))
            }
            Goal::Cursor(hash) => {
                let is_it = |it: &&&Record| key_hash(&client_key(&it.key), bits) == hash;
                (0, all.iter().take(50).find(is_it).or(all.get(49)))
            }
        };
        let shown = all
            .iter()
            .take(shown)
            .filter(|it| it.is_visible_key(now_ms));
        Outcome::Page {
            records: shown.map(|record| record.header()).collect(),
            next: last.map(|record| record.key.clone()),
        }
    }

    fn tell_of_write(&mut self, key: &Bytes, body: &Body, expires_at_ms: Option<u64>) {
        let database = database_of(key).unwrap_or(0);
        let expires = expires_at_ms.is_some();
        let said = self
            .events
            .of_write(body, expires, database, &client_key(key));
        self.say(said);
    }

    fn say(&mut self, messages: Vec<Published>) {
        let messages = messages.into_iter().map(|said| Publish {
            channel: said.channel,
            message: said.message,
            is_sharded: said.is_sharded,
        });
        self.said.extend(messages);
    }

    fn merge(
        &mut self,
        key: Bytes,
        version: Version,
        expires_at_ms: Option<u64>,
        body: Body,
    ) -> Result<Outcome, RequestError> {
        let record = Record {
            key: key.clone(),
            version,
            epoch: Epoch(5),
            expires_at_ms,
            body,
        };
        let merged = match self.records.remove(&key) {
            Some(present) => present.merge(record),
            None => record,
        };
        self.records.insert(key.clone(), merged);
        self.changes.push(KeyChange { key, writer: None });
        Ok(Outcome::Written { version, acked: 3 })
    }
}

impl Submit for FakeCore {
    fn submit(&mut self, now: Now, request: Request, tag: Tag) {
        if let Op::Await {
            keys,
            seen,
            timeout_ms,
            ..
        } = request.op
        {
            let until_ns = now.mono_ns + u64::from(timeout_ms) * 1_000_000;
            return self.awaits.push((tag, keys, seen, until_ns));
        }
        self.log.push(request.clone());
        self.waiting.push_back((tag, request));
    }

    fn window(&self) -> Load {
        self.window
    }

    fn cancel_wait(&mut self, _: Now, tag: Tag) {
        let waits = self.awaits.iter_mut().filter(|wait| wait.0 == tag);
        waits.for_each(|wait| wait.3 = 0);
    }

    fn view(&self) -> &Arc<ClusterView> {
        &self.view
    }

    fn serves(&self, node: NodeId) -> bool {
        self.view.is_alive(node) && !self.unready.contains(&node)
    }

    fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    fn value_bytes_max(&self) -> usize {
        self.value_bytes_max
    }

    fn events(&self) -> Events {
        self.events
    }

    fn choose_events(&mut self, _: Now, events: Events) {
        self.events = events;
    }

    fn ring(&self) -> Arc<Placement> {
        let config = self.view.config.clone().unwrap_or_default();
        Arc::new(Placement::compute(&self.view.topology, &config))
    }
}

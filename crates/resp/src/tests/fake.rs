//! A database of one map. Requests wait until the test has them answered, in any order.
//!
//! It behaves as the real one in what the front-end relies on: a write is stamped and takes effect
//! when it is answered.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_access::password::sha256_hex;
use mds_access::{Secret, User, Users};
use mds_cluster::ClusterView;
use mds_commands::Reply;
use mds_exec::Program;
use mds_node::api::{
    Events, Load, Now, Op, Outcome, Request, RequestError, RequestOptions, StatusPoll, Submit, Tag,
};
use mds_node::front::{Errand, ErrandDone, ErrandError, KeyChange};
use mds_node::listing::{Goal, KeyListing, hash_bits, key_hash};
use mds_node::wire::Publish;
use mds_protocol::Placement;
use mds_testdb::{MemoryDatabase, PARTITIONS, three_members};
use mds_types::database::{client_key, database_of};
use mds_types::{
    ClusterId, Epoch, EvictionPolicy, Hlc, MemberInfo, NodeId, Record, TopologyVersion, Version,
};

pub(super) struct FakeCore {
    /// Nodes that are alive, but do not serve.
    pub(super) unready: Vec<NodeId>,
    pub(super) is_leaving: bool,
    pub(super) view: Arc<ClusterView>,
    pub(super) db: MemoryDatabase,
    pub(super) waiting: VecDeque<(Tag, Request)>,
    /// The answered commands of each pipeline, by its tag. They wait and are logged one by one.
    pub(super) pipelines: BTreeMap<u64, usize>,
    /// Every request ever submitted.
    pub(super) log: Vec<Request>,
    /// What the next requests come to instead.
    pub(super) failures: VecDeque<RequestError>,
    pub(super) value_bytes_max: usize,
    pub(super) window: Load,
    pub(super) pages: Option<mds_commands::PageCache>,
    pub(super) latency_target_ns: Option<u64>,
    /// The messages that the links still have room for.
    pub(super) messages_allowed: usize,
    pub(super) reason_to_wait: Option<RequestError>,
    stamp: u64,
    /// Messages for those that listen at this node.
    pub(super) said: Vec<Publish>,
    /// The keys that have been written since the last report.
    pub(super) changes: Vec<KeyChange>,
    /// Whether the front-end has been told that the reports are complete.
    pub(super) is_reporting: bool,
    /// Who waits for something to come, and until when.
    pub(super) awaits: Vec<(Tag, Vec<Bytes>, Version, u64)>,
}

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
                    .map_err(ErrandError::BadRule)?;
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
                policy,
            } => {
                let kept = view.limit_or_cap_of(database).map(|(_, policy)| policy);
                view.volatile_databases.remove(&database);
                view.bounds.remove(&database);
                view.size_caps.remove(&database);
                if let Some(bytes) = bytes_max {
                    let policy = policy.or(kept);
                    if policy == Some(EvictionPolicy::NoEviction) {
                        view.size_caps.insert(database, bytes);
                    } else {
                        view.bounds.insert(database, bytes);
                    }
                    let is_volatile = policy == Some(EvictionPolicy::Volatile);
                    view.volatile_databases
                        .extend(is_volatile.then_some(database));
                }
                ErrandDone::Changed
            }
            Errand::DrawPassword { bits } => ErrandDone::Drawn("4".repeat(bits.div_ceil(4))),
            Errand::RemoveBounds(databases) => {
                view.bounds
                    .retain(|database, _| !databases.contains(database));
                view.volatile_databases
                    .retain(|database| !databases.contains(database));
                ErrandDone::Changed
            }
            Errand::Save { .. } => ErrandDone::Changed,
        };
        Ok(done)
    }
}

/// Three nodes, of which this is the first.
pub(super) fn view() -> ClusterView {
    let info = |index| MemberInfo {
        name: format!("node-{index}"),
        resp_addr: format!("127.0.0.1:710{index}"),
        http_addr: format!("127.0.0.1:810{index}"),
        zone: format!("zone-{index}"),
        weight: 100,
        ..MemberInfo::default()
    };
    let mut view = three_members(ClusterId(1), TopologyVersion(3), info);
    view.epoch = Epoch(5);
    view
}

impl FakeCore {
    pub(super) fn new() -> FakeCore {
        FakeCore {
            unready: Vec::new(),
            is_leaving: false,
            view: Arc::new(view()),
            db: MemoryDatabase {
                epoch: Epoch(5),
                acked: 3,
                value_bytes_max: 1 << 20,
                ..MemoryDatabase::default()
            },
            waiting: VecDeque::new(),
            pipelines: BTreeMap::new(),
            log: Vec::new(),
            failures: VecDeque::new(),
            value_bytes_max: usize::MAX,
            pages: None,
            window: Load::MAX,
            latency_target_ns: None,
            messages_allowed: usize::MAX,
            reason_to_wait: None,
            stamp: 0,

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
                let record = self.db.records.get(key);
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
        self.said
            .extend(self.db.published.drain(..).map(mds_node::publish_of));
        let written = self.db.written.drain(..);
        self.changes
            .extend(written.map(|key| KeyChange { key, writer: None }));
        for change in &mut self.changes {
            change.writer = Some(tag);
        }
        let Some(answered) = self.pipelines.get_mut(&tag.id) else {
            return Some((tag, result));
        };
        let part = Outcome::Pipeline {
            first: *answered,
            results: vec![result],
        };
        *answered += 1;
        Some((tag, Ok(part)))
    }

    fn sequencer_of(&self, request: &Request) -> Option<u8> {
        let key = match &request.op {
            Op::Put { key, .. } | Op::Delete { key } => key,
            Op::Get { key } if request.options.is_pipelined => key,
            Op::Update { keys, .. } => keys.first()?,
            _ => return None,
        };
        database_of(key)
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
            self.db
                .records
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
            Op::Put { key, .. } if key.is_empty() => Err(RequestError::BadRequest(
                "key is empty: it must be from 1 to 32768 bytes".into(),
            )),
            Op::Update { keys, program } => {
                // As a node does to which the program is forwarded.
                let Ok(program) = Program::parse(program.words().clone()) else {
                    return Err(RequestError::BadRequest("no command".into()));
                };
                Ok(self
                    .db
                    .execute(Op::Update { keys, program }, version, now_ms))
            }
            Op::Keys(listing) => Ok(self.list(&listing, now_ms)),
            // No node remembers a cursor, as after a restart.
            Op::StatusPoll(StatusPoll::Cursor(_)) => Ok(Outcome::Page {
                records: Vec::new(),
                next: None,
            }),
            Op::Flush { database, .. } => {
                self.db
                    .records
                    .retain(|key, _| database_of(key) != Some(database));
                self.is_reporting = false;
                let reply = Reply::Ok;
                Ok(Outcome::Updated { reply, version })
            }
            Op::Size { database } => {
                let all = self.db.records.values();
                let its = all.filter(|record| database_of(&record.key) == Some(database));
                let reply = Reply::length(its.filter(|it| it.is_visible_key(now_ms)).count());
                Ok(Outcome::Updated { reply, version })
            }
            op => Ok(self.db.execute(op, version, now_ms)),
        }
    }

    /// A page reads up to its limit of records, tombstones included. A search reads 50.
    fn list(&self, listing: &KeyListing, now_ms: u64) -> Outcome {
        let is_listed = |record: &&Record| {
            database_of(&record.key) == listing.database && record.key.starts_with(&listing.prefix)
        };
        let later = self.db.partition(listing.partition, listing.after.clone());
        let all: Vec<&Record> = later.filter(is_listed).collect();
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
        if let Op::Pipeline { ops, .. } = request.op {
            self.pipelines.insert(tag.id, 0);
            for one in ops {
                let options = RequestOptions {
                    is_pipelined: true,
                    is_read_command: one.is_read_command,
                    has_ttl: one.has_ttl,
                    ..request.options.clone()
                };
                self.submit(
                    now,
                    Request {
                        op: one.op,
                        options,
                    },
                    tag,
                );
            }
            return;
        }
        self.log.push(request.clone());
        self.waiting.push_back((tag, request));
    }

    fn capacity(&self) -> Load {
        self.window
    }

    fn latency_target_ns(&self) -> Option<u64> {
        self.latency_target_ns
    }

    fn may_publish(&mut self, _: Now) -> bool {
        self.messages_allowed > 0
    }

    fn publish(&mut self, _: Now, _: Publish) -> bool {
        self.messages_allowed = self.messages_allowed.saturating_sub(1);
        true
    }

    fn reason_to_wait(&self, _: Option<u8>) -> Option<RequestError> {
        self.reason_to_wait.clone()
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

    fn pages(&self) -> Option<&mds_commands::PageCache> {
        self.pages.as_ref()
    }

    fn value_bytes_max(&self) -> usize {
        self.value_bytes_max
    }

    fn events(&self) -> Events {
        self.db.events
    }

    fn choose_events(&mut self, _: Now, events: Events) {
        self.db.events = events;
    }

    fn ring(&self) -> Arc<Placement> {
        let config = self.view.config.clone().unwrap_or_default();
        Arc::new(Placement::compute(&self.view.topology, &config))
    }
}

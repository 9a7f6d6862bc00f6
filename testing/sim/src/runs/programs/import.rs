//! The program that imports a stream of commands during the faults, with the real loader. It
//! crashes, and resumes until the import is complete. An *intruder* tries to write to its keyspace.
//!
//! **Invariants**
//!
//! 1. Each command takes effect exactly once, and no key expires between two of them.
//! 2. From the first request of the load that is served until its end, no client's write is
//!    acknowledged.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use mds_cluster::state::Load;
use mds_cluster::{AdminRequest, RingRequest};
use mds_commands::Reply;
use mds_commands::search::{BUILDING, CATALOG_KEY};
use mds_exec::{LoadBatch, Loaded, Program};
use mds_node::api::{Op, Outcome};
use mds_transfer::temp::{MemorySpace, TempSpace};
use mds_transfer::wire::{Change, State};
use mds_transfer::{
    Cluster, Error, Importer, Keyspace, Mapping, Page, Plan, Result, Rules, Session, Stage, wire,
};
use mds_types::database::{DatabaseCount, client_key, key_in};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Body, Epoch, PartitionId, Record, RequestId};

use super::Link;
use crate::random::Random;
use crate::runs::{PARTITION_COUNT, World};
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS, Traffic, around};
use crate::world::feature::Feature;
use crate::world::node::ControlInput;

const EXACTLY_ONCE: &str = "each command of an import takes effect once, and nothing expires";
const CLOSED: &str = "no client's write is acknowledged in a keyspace that is loading";

/// The source has so many rounds of commands, with a pause after each.
const ROUNDS: u64 = 6;
const ROUND_PAUSE_NS_MAX: u64 = 800 * MILLISECOND_NS;

/// The loader crashes after one request in this many, so often at most.
const CRASH_ONE_IN: u64 = 6;
const CRASHES_MAX: u64 = 3;

/// An abandoned import is resumed this long after its first crash.
const ABANDONED_NS: u64 = 9 * SECOND_NS;

/// After so many failures in a row the program starts again.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_NS: u64 = 100 * MILLISECOND_NS;

/// What the import and the intruder share.
#[derive(Default)]
pub(super) struct Progress {
    /// A request of the load has been served.
    is_served: AtomicBool,
    /// The import has asked to open the keyspace.
    is_opening: AtomicBool,
}

pub(crate) fn start(world: &mut World, random: &Random, keyspace: Keyspace) {
    let progress = Arc::new(Progress::default());
    let shared = progress.clone();
    world.spawn(random.part("intruder", 0), move |link| {
        intrude(link, keyspace, &shared);
    });
    // The probes of a swarm use the Cluster port, so health has to report that it stays closed.
    let mut is_abandoned = keyspace.is_none() && world.env.has(Feature::ClusterPort);
    world.spawn(random.part("import", 0), move |link| {
        link.sleep(link.below(SECOND_NS));
        if link.below(2) == 0 {
            keep_a_node_ignorant(link);
        }
        let import = Import::new(link, keyspace, progress);
        while let Err(error) = import.load().and_then(|()| import.check()) {
            link.say(format!("the import starts again: {error}"));
            // After a refusal for lack of disk space, a user makes room and resumes the import.
            if let Error::Input(why) | Error::Refused(why) = error
                && !why.contains("OOM command not allowed")
            {
                return link.violated(EXACTLY_ONCE, why);
            }
            let has_crashed = import.crashes.load(Relaxed) > 0;
            if has_crashed && std::mem::take(&mut is_abandoned) {
                link.reached("import abandoned for a while");
                link.sleep(ABANDONED_NS);
            }
            link.sleep(RETRY_NS);
        }
        link.reached("import finished");
    });
}

/// Cuts a node off from Raft while its data connections stay up.
fn keep_a_node_ignorant(link: &Link) {
    let node = link.below(link.nodes as u64) as usize;
    let cut = Action::Cut {
        name: "Raft cut as an import begins",
        traffic: Traffic::Control,
        pairs: around(node, link.nodes),
        for_ns: SECOND_NS + link.below(2 * SECOND_NS),
    };
    if link.is_working() {
        link.tell(move |world| world.act(cut));
    }
}

fn stored(keyspace: Keyspace, key: &[u8]) -> Bytes {
    keyspace.map_or_else(|| Bytes::copy_from_slice(key), |it| key_in(it, key))
}

fn intrude(link: &Link, keyspace: Keyspace, progress: &Progress) {
    while link.is_working() && !progress.is_opening.load(Relaxed) {
        let was_served = progress.is_served.load(Relaxed);
        let put = Op::Put {
            key: stored(keyspace, b"intruder"),
            value: link.now_ns().to_string().into(),
            expires_at_ms: None,
        };
        if let Ok(outcome) = link.ask(put, None)
            && was_served
            && !progress.is_opening.load(Relaxed)
        {
            return link.violated(CLOSED, format!("{outcome:?}"));
        }
        link.sleep(link.below(2 * RETRY_NS));
    }
}

/// The elements that a round adds to the list. Together they need pages.
fn elements(round: u64) -> impl Iterator<Item = String> {
    (0..4).map(move |index| format!("{round}-{index:_<48}"))
}

/// The source's commands. Two keys have expired long ago, until the last round.
fn commands(round: u64) -> Vec<String> {
    let push = elements(round).fold("RPUSH list".to_owned(), |all, it| format!("{all} {it}"));
    let special: &[&str] = match round {
        0 => &["SET brief 5 PXAT 1000", "PEXPIREAT list 1000"],
        _ if round == ROUNDS - 1 => &["INCR brief", "PERSIST brief", "PERSIST list"],
        _ => &[],
    };
    let usual = [push.as_str(), "INCR a", "INCR b"];
    usual
        .iter()
        .chain(special)
        .map(|it| it.to_string())
        .collect()
}

/// Each round adds a document that has expired long ago, and the next one revives it. The index
/// comes after the first documents.
fn indexed_commands(round: u64) -> Vec<String> {
    let mut commands = vec![format!(r#"JSON.SET doc:{round} $ {{"state":"new"}}"#)];
    if round < ROUNDS - 1 {
        commands.push(format!("PEXPIREAT doc:{round} 1000"));
    }
    if round == 2 {
        commands.push("FT.CREATE imported ON JSON SCHEMA $.state AS state TAG".to_owned());
    }
    if let Some(previous) = round.checked_sub(1) {
        commands.push(format!(r#"JSON.SET doc:{previous} $.state "old""#));
        commands.push(format!("PERSIST doc:{previous}"));
    }
    commands
}

pub(super) struct Import<'a> {
    link: &'a Link,
    keyspace: Keyspace,
    progress: Arc<Progress>,
    /// The rounds whose pause is over.
    rounds: AtomicU64,
    crashes: AtomicU64,
}

impl Import<'_> {
    pub(super) fn new(link: &Link, keyspace: Keyspace, progress: Arc<Progress>) -> Import<'_> {
        Import {
            link,
            keyspace,
            progress,
            rounds: AtomicU64::new(0),
            crashes: AtomicU64::new(0),
        }
    }

    fn load(&self) -> Result<()> {
        let plan = Plan {
            source: "the simulator".to_owned(),
            fingerprint: String::new(),
            mapping: Mapping::Into(self.keyspace),
            keyspaces: vec![self.keyspace],
            replaces: true,
            seed: self.link.below(u64::MAX),
            scope: None,
        };
        let session = Session::begin(self, &plan)?;
        if session.is_resumed {
            self.link.reached("import resumed");
        }
        if session.note().stage != Stage::Loaded {
            let rules = Rules {
                mapping: plan.mapping,
                ..Rules::default()
            };
            let (mut importer, mut number) = (Importer::new(rules, Some(session.loader(0, 1))), 0);
            for round in 0..ROUNDS {
                let mut commands = commands(round);
                if self.has_index() {
                    commands.extend(indexed_commands(round));
                }
                for command in commands {
                    number += 1;
                    let words = command.split(' ').map(|it| it.to_owned().into());
                    importer.replay(number, words.collect())?;
                }
                importer.loader().map_or(Ok(()), |it| it.flush())?;
                if self.rounds.fetch_max(round + 1, Relaxed) <= round {
                    self.link.sleep(self.link.below(ROUND_PAUSE_NS_MAX));
                }
            }
        }
        session.finish(&[], &mut [])
    }

    /// Reads the keys as a client, and deletes the one with pages.
    fn check(&self) -> Result<()> {
        let (count, text) = (ROUNDS.to_string(), |it: String| Reply::Bulk(it.into()));
        let list = Reply::Array((0..ROUNDS).flat_map(elements).map(text).collect());
        for (command, expected) in [
            ("GET a", text(count.clone())),
            ("GET b", text(count)),
            ("GET brief", text("6".to_owned())),
            ("LRANGE list 0 -1", list),
        ] {
            match self.command(command)? {
                Outcome::Updated { reply, .. } if reply == expected => {}
                other => return Err(Error::Input(format!("{command} -> {other:?}"))),
            }
        }
        if self.has_index() {
            self.check_index()?;
        }
        self.command("DEL list").map(drop)
    }

    pub(super) fn command(&self, text: &str) -> Result<Outcome> {
        let program = Program::builtin(text.split(' ').map(str::to_owned));
        let keys = vec![stored(self.keyspace, &program.words()[1])];
        self.insist(&Op::Update { keys, program }, None)
    }

    fn catalog(&self, key: &Bytes, load: Option<u64>) -> Result<Option<Record>> {
        // Other runs have no catalog, and a request would shift their recorded seeds.
        if !self.link.look(|world| world.env.has(Feature::Search)) {
            return Ok(None);
        }
        match self.insist(&Op::Get { key: key.clone() }, load)? {
            Outcome::Read { value: None, .. } => Ok(None),
            Outcome::Read {
                version: Some(version),
                value: Some(value),
                collection: Some(collection),
                expires_at_ms,
            } => Ok(Some(Record {
                key: key.clone(),
                version,
                epoch: Epoch(0),
                expires_at_ms,
                body: Body::Collection(collection, value),
            })),
            other => Err(Error::Refused(format!("the catalog is {other:?}"))),
        }
    }

    /// Whether the source has documents and an index.
    fn has_index(&self) -> bool {
        self.keyspace.is_some() && self.link.look(|world| world.env.has(Feature::Search))
    }

    /// Counts the documents of each state, and deletes them with their index.
    fn check_index(&self) -> Result<()> {
        for (state, count) in [("old", ROUNDS - 1), ("new", 1)] {
            let query = format!("FT.SEARCH imported @state:{{{state}}} LIMIT 0 0");
            match self.command(&query)? {
                Outcome::Updated {
                    reply: Reply::Shaped(_, parts),
                    ..
                } if parts == [Reply::Integer(count as i64)] => {}
                Outcome::Updated {
                    reply: Reply::Error(why),
                    ..
                } if why == BUILDING => return Err(Error::Unavailable(why.into_owned())),
                other => return Err(Error::Input(format!("{query} -> {other:?}"))),
            }
        }
        self.link.reached("search index imported");
        self.command("FT.DROPINDEX imported DD").map(drop)
    }

    fn insist(&self, op: &Op, load: Option<u64>) -> Result<Outcome> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            match self.link.ask(op.clone(), load) {
                Ok(outcome) => return Ok(outcome),
                Err(why) => self.back_off(attempt, &why)?,
            }
        }
    }
}

fn load_of(load: &wire::Load) -> Load {
    Load {
        id: load.id,
        databases: load.databases.iter().copied().collect(),
        has_cluster_keys: load.cluster_keys,
        note: load.note.clone(),
    }
}

impl Cluster for Import<'_> {
    fn temp_space(&self) -> &dyn TempSpace {
        &MemorySpace {
            memory_bytes: 50_000,
        }
    }

    fn state(&self) -> Result<State> {
        let load = self
            .link
            .look(|world| Some(world.newest_view()?.load.clone()));
        let load = load.ok_or_else(|| Error::Unavailable("no node runs".to_owned()))?;
        Ok(State {
            load: load.map(|load| wire::Load {
                id: load.id,
                databases: load.databases.iter().collect(),
                cluster_keys: load.has_cluster_keys,
                note: load.note,
            }),
            partition_count: PARTITION_COUNT,
            value_bytes_max: VALUE_BYTES_MAX,
            element_bytes_max: None,
            has_cuts: true,
            is_only_copy_damaged: false,
            has_prefixes: true,
            has_flush: true,
            has_handover: true,
            has_split_sorted_sets: true,
            databases: DatabaseCount::BASE,
        })
    }

    fn change(&self, change: &Change) -> Result<()> {
        let is_opening = change.becomes.is_none();
        self.progress.is_opening.fetch_or(is_opening, Relaxed);
        let request = AdminRequest::Ring {
            request: RequestId(0),
            ask: RingRequest::SetLoad {
                was: change.was.as_ref().map(load_of),
                becomes: change.becomes.as_ref().map(load_of),
            },
        };
        let node = self.link.below(self.link.nodes as u64) as usize;
        (self.link).tell(move |world| world.control(node, ControlInput::Admin(request)));
        // The node repeats the request until it answers, and a real import waits for that answer.
        let is_pending = move |world: &mut World| {
            let process = world.machines[node].process.as_ref();
            process.is_some_and(|process| process.requests_waiting() > 0)
        };
        let mut attempts = 0;
        while attempts < ATTEMPTS_MAX || self.link.look(is_pending) {
            attempts += 1;
            self.link.sleep(RETRY_NS / 4);
            if self.state()?.load == change.becomes {
                return Ok(());
            }
        }
        Err(Error::Unavailable("the load has not changed".to_owned()))
    }

    fn run(&self, load: u64, batches: &[(Keyspace, LoadBatch)]) -> Result<Vec<wire::Outcome>> {
        let op = |(keyspace, batch): &(Keyspace, LoadBatch)| {
            let keys = batch.keys().map(|key| stored(*keyspace, key)).collect();
            let program = Program::parse(batch.words()).map_err(Error::Refused)?;
            Ok(Op::Update { keys, program })
        };
        let ops = batches.iter().map(op).collect::<Result<_>>()?;
        let answers = self.link.ask_all(ops, Some(load));
        if self.link.below(CRASH_ONE_IN) == 0 && self.crashes.fetch_add(1, Relaxed) < CRASHES_MAX {
            return Err(Error::Unavailable("the loader has crashed".to_owned()));
        }
        let outcome = |answer| match answer {
            Ok(Outcome::Updated { reply, .. }) if let Some(loaded) = Loaded::of(&reply) => {
                loaded.into()
            }
            other => wire::Outcome::Retry(format!("{other:?}")),
        };
        Ok(answers.into_iter().map(outcome).collect())
    }

    fn flush(&self, load: u64, database: u8) -> Result<()> {
        self.link.reached("import flushed its database");
        self.insist(&Op::flush(database), Some(load)).map(drop)
    }

    fn scan(&self, load: Option<u64>, partition: u16, after: Option<Bytes>) -> Result<Page> {
        let scan = Op::Scan {
            partition: PartitionId(partition),
            after,
            limit: 100,
        };
        let Outcome::Page { records, next } = self.insist(&scan, load)? else {
            return Err(Error::Refused("the answer is no page".to_owned()));
        };
        // Every import begins by scanning its keyspace.
        self.progress.is_served.fetch_or(load.is_some(), Relaxed);
        Ok(Page { records, next })
    }

    fn get(&self, load: Option<u64>, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        if keys.iter().any(|key| client_key(key) != CATALOG_KEY) {
            return Err(Error::Refused("this source copies no key".to_owned()));
        }
        keys.iter().map(|key| self.catalog(key, load)).collect()
    }

    fn add_library(&self, text: &[u8], _: bool) -> Result<Option<String>> {
        self.install_library(text).map(|()| None)
    }

    fn install_library(&self, _: &[u8]) -> Result<()> {
        Err(Error::Refused("this source has no library".to_owned()))
    }

    fn back_off(&self, attempt: u32, why: &str) -> Result<()> {
        self.link.sleep(RETRY_NS);
        match attempt < ATTEMPTS_MAX {
            true => Ok(()),
            false => Err(Error::Unavailable(why.to_owned())),
        }
    }

    fn pause(&self, ms: u64) {
        self.link.sleep(ms * MILLISECOND_NS);
    }

    fn now_ms(&self) -> u64 {
        self.link.now_ns() / MILLISECOND_NS
    }
}

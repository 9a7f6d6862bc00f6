//! The clients of search indexes. Each sends pipelines of changes that end with a checked query,
//! and creates an index that its query has not found.

use crate::random::Random;
use crate::runs::progress::Sessions;
use crate::workloads::documents::queries::{self, Answer, Query};
use crate::workloads::documents::{Command, DATABASE, INDEXES, Workload, pick, words};
use crate::workloads::redis::reply::Reply;
use crate::world::connection::ClientInput;
use crate::world::env::Env;
use crate::world::event::Event;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::feature::Feature;

const LASTS: &str = "a search index stays until it is dropped";

/// The number of the first of these clients, and of the first of their connections.
pub(crate) const FIRST_CLIENT: usize = 6_000;
const FIRST_SESSION: u64 = 1 << 25;

const CLIENTS: usize = 3;
const CHANGES_MAX: u64 = 2;
const FLUSH_ONE_IN: u64 = 80;
const REBUILD_ONE_IN: u64 = 12;
const PAUSE_NS_MAX: u64 = 300 * MILLISECOND_NS;

/// A client turns to another node if a pipeline is not answered in this time.
const PATIENCE_NS: u64 = 2 * SECOND_NS;

struct Pipeline {
    commands: Vec<Command>,
    query: Query,
    sent_ns: u64,
    must_find_index: bool,
}

#[derive(Default)]
struct Client {
    session: Option<u64>,
    awaited: Option<Pipeline>,
    /// The start of its next pipeline.
    planned: Vec<Command>,
}

/// All these clients of a run.
pub(crate) struct Searchers {
    pub(super) random: Random,
    workload: Workload,
    sessions: Sessions,
    clients: [Client; CLIENTS],
    nodes: usize,
    pub(super) is_working: bool,
    has_seen_lasting: bool,
}

impl Searchers {
    pub(crate) fn new(random: &Random) -> Searchers {
        Searchers {
            random: random.part("search", 0),
            workload: Workload::default(),
            sessions: Sessions::numbered_from(FIRST_SESSION),
            clients: Default::default(),
            nodes: 0,
            is_working: false,
            has_seen_lasting: false,
        }
    }

    /// The clients use the first so many nodes.
    pub(crate) fn start(&mut self, nodes: usize, env: &mut Env) {
        self.workload = Workload::draw(&mut self.random, env.has(Feature::Expiry));
        env.line(|| format!("search: {:?}", self.workload));
        self.nodes = nodes;
        self.work(env);
    }

    pub(super) fn work(&mut self, env: &mut Env) {
        self.clients[0].planned = self.workload.fill(&mut self.random);
        self.is_working = true;
        for client in FIRST_CLIENT..FIRST_CLIENT + CLIENTS {
            env.after(0, Event::RedisClient(client, ClientInput::Wake));
        }
    }

    pub(crate) fn rest(&mut self) {
        self.is_working = false;
    }

    pub(super) fn on_input(&mut self, number: usize, input: &ClientInput, env: &mut Env) {
        self.sessions.on_input(input);
        self.receive(number - FIRST_CLIENT, env);
        if !matches!(input, ClientInput::Wake) {
            return;
        }
        let client = &mut self.clients[number - FIRST_CLIENT];
        let is_over = match &client.awaited {
            Some(pipeline) => env.now_ns > pipeline.sent_ns + PATIENCE_NS,
            None => !self.is_working,
        };
        let is_ended = |session: &mut u64| is_over || self.sessions.replies(*session).is_none();
        if let Some(session) = client.session.take_if(is_ended) {
            self.sessions.close(session, env);
            client.awaited = None;
        }
        if client.awaited.is_none() {
            if !self.is_working {
                return;
            }
            self.send(number, env);
        }
        let pause_ns = self.random.below(PAUSE_NS_MAX);
        env.after(pause_ns, Event::RedisClient(number, ClientInput::Wake));
    }

    fn send(&mut self, number: usize, env: &mut Env) {
        let random = &mut self.random;
        let client = &mut self.clients[number - FIRST_CLIENT];
        let open = || {
            self.sessions
                .open(number, random.index(self.nodes), Some(DATABASE), env)
        };
        let session = *client.session.get_or_insert_with(open);
        let mut commands = std::mem::take(&mut client.planned);
        if self.workload.lasting.is_none() && random.below(FLUSH_ONE_IN) == 0 {
            commands.push(words("FLUSHDB"));
            client.planned = self.workload.fill(random);
        }
        let mut queued = Vec::new();
        for _ in 0..random.between(1, CHANGES_MAX) {
            let list = if random.below(2) == 0 {
                &mut commands
            } else {
                &mut queued
            };
            list.extend(self.workload.changes(random));
        }
        let index = pick(random, &INDEXES);
        if self.workload.lasting != Some(index) && random.below(REBUILD_ONE_IN) == 0 {
            queued.extend(self.workload.rebuild(random, index));
        }
        let query = Query::draw(random, index);
        commands.extend(query.transaction(queued));
        env.line(|| format!("search client {number} sends {commands:?}"));
        self.sessions.send_words(session, &commands, env);
        client.awaited = Some(Pipeline {
            commands,
            query,
            sent_ns: env.now_ns,
            must_find_index: self.has_seen_lasting && self.workload.lasting == Some(index),
        });
    }

    fn receive(&mut self, place: usize, env: &mut Env) {
        let client = &mut self.clients[place];
        let Some(session) = client.session else {
            return;
        };
        let received = self.sessions.replies(session).map_or(0, <[Reply]>::len);
        let Some(pipeline) = client
            .awaited
            .take_if(|sent| sent.commands.len() <= received)
        else {
            return;
        };
        let replies = self.sessions.take_replies(session);
        env.line(|| format!("search client {} gets {replies:?}", FIRST_CLIENT + place));
        for (command, reply) in pipeline.commands.iter().zip(&replies) {
            if let Some(name) = coverage_of(command, reply) {
                env.reached.count(name);
            }
        }
        let Some(Reply::Array(replies)) = replies.last() else {
            return env.reached.count("query without a result");
        };
        let index = pipeline.query.index;
        match pipeline.query.judge(replies) {
            Ok(Answer::Found(count)) => {
                self.has_seen_lasting |= self.workload.lasting == Some(index);
                env.reached.count("query checked");
                env.reached.add("document found", count as u64);
            }
            Ok(Answer::Building) => env.reached.count("query refused during a build"),
            Ok(Answer::NoIndex) if pipeline.must_find_index => {
                env.violated(LASTS, format!("{index:?} is gone"));
            }
            Ok(Answer::NoIndex) => client.planned.push(index.create()),
            Err(detail) => env.violated(queries::INVARIANT, detail),
        }
    }
}

/// The counters that show that the rarer commands do more than fail.
fn coverage_of(command: &Command, reply: &Reply) -> Option<&'static str> {
    match (command[0].as_str(), reply) {
        ("EVAL", Reply::Error(why)) if why.contains("undone") => Some("indexed write rolled back"),
        _ if *reply != Reply::text("OK") => None,
        ("EVAL", _) => Some("document restored from a dump"),
        ("FLUSHDB", _) => Some("indexes flushed"),
        ("FT.DROPINDEX", _) => Some("index dropped"),
        _ => None,
    }
}

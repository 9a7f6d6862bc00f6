//! The Redis clients: their connections, and what they record.
//!
//! All clients work on the newest group until it has enough requests, and pause before the next
//! one. So requests race although a run has few of them. A client sends one pipeline at a time,
//! to any node, and repeats none of the workload's requests.

use std::collections::VecDeque;

use super::history::{Ending, Group, Operation, Request};
use super::reply::Reply;
use super::search::OPERATIONS_MAX;
use super::workload::{Duel, PIPELINE_MAX, Workload, draw_group, in_database, own_database};
use crate::random::Random;
use crate::world::connection::{ClientInput, Connection, Port, ServerInput};
use crate::world::env::Env;
use crate::world::event::Event;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::feature::Feature;

const CLIENTS: usize = 6;

/// A group gets no further pipeline once it has this many requests.
const GROUP_OPERATIONS: usize = 50;

// The last pipeline and the final read that is answered are added to these.
const _: () = assert!(GROUP_OPERATIONS + PIPELINE_MAX < OPERATIONS_MAX);

/// The pause between two groups, at most.
const PAUSE_NS_MAX: u64 = 600 * MILLISECOND_NS;

/// The pause between two pipelines of a client, and between two writes within one, at most.
const THINK_NS_MAX: u64 = 3 * MILLISECOND_NS;

/// A client closes its connection if a pipeline is not answered in this time.
pub(super) const TIMEOUT_NS: u64 = 3 * SECOND_NS;

/// In a wide workload a client leaves during one pipeline in this many, up to this long after its
/// start. That is long enough for a command to have blocked.
const LEAVES_ONE_IN: u64 = 16;
const LEAVE_NS_MAX: u64 = 15 * MILLISECOND_NS;

/// There, a connection begins with one of these in one of so many cases. Neither weakens a
/// guarantee while R and W are majorities.
const OPTIONS: [&str; 2] = ["MDS.CONSISTENCY TIMEOUT 300", "MDS.CONSISTENCY SESSION no"];
const OPTIONS_ONE_IN: u64 = 4;

/// The pause after a request was refused or a connection was lost.
const RETRY_NS: u64 = 100 * MILLISECOND_NS;

#[derive(Default)]
struct Client {
    connection: Option<Connection>,
    input: Vec<u8>,
    /// The group of its latest pipeline.
    group: usize,
    /// Requests without a result: their places in the group, and how many replies each lacks.
    awaited: VecDeque<(usize, usize)>,
    /// The first error among the replies so far to the oldest of these.
    error: Option<Reply>,
    pipelines: u64,
    is_busy: bool,
}

/// All Redis clients of a run.
#[derive(Default)]
pub(crate) struct RedisClients {
    random: Random,
    nodes: usize,
    clients: Vec<Client>,
    pub(crate) groups: Vec<Group>,
    pub(crate) duel: Option<Duel>,
    /// Some groups get a database of their own.
    pub(crate) has_databases: bool,
    /// The clients use more commands, choose options and leave at any moment.
    is_wide: bool,
    /// An import has the Cluster port, so all groups use the other.
    pub(crate) avoids_cluster_port: bool,
    /// When the newest group begins.
    pub(crate) begins_ns: u64,
    connections: u64,
    values: u64,
    /// The requests in flight are final ones.
    repeats: bool,
    /// None while the clients work. Afterwards: final requests that are still to be sent, each with
    /// its group.
    finals: Option<Vec<(usize, Request)>>,
}

impl RedisClients {
    pub(crate) fn new(random: &Random, nodes: usize) -> RedisClients {
        RedisClients {
            random: random.part("redis clients", 0),
            nodes,
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            ..RedisClients::default()
        }
    }

    /// Makes the workload wide, on so many machines.
    pub(crate) fn widen(&mut self, nodes: usize) {
        (self.is_wide, self.nodes) = (true, nodes);
    }

    /// Starts all clients that are idle.
    pub(crate) fn start(&mut self, env: &mut Env) {
        for client in 0..CLIENTS {
            if !std::mem::replace(&mut self.clients[client].is_busy, true) {
                self.pause(client, 0, env);
            }
        }
    }

    /// The clients send no further pipeline.
    pub(crate) fn stop(&mut self) {
        self.finals = Some(Vec::new());
    }

    /// The clients send one request on each group, and repeat it until it gets a reply.
    pub(crate) fn finish(&mut self, request: fn(&Group) -> Request, env: &mut Env) {
        self.finals = Some(self.groups.iter().map(request).enumerate().collect());
        self.repeats = true;
        self.start(env);
    }

    /// Forgets the groups, so that the clients can start again.
    pub(crate) fn reset(&mut self) {
        (self.groups, self.finals, self.repeats) = (Vec::new(), None, false);
        for client in &mut self.clients {
            client.group = usize::MAX;
        }
    }

    pub(crate) fn are_idle(&self) -> bool {
        self.clients.iter().all(|client| !client.is_busy)
    }

    pub(crate) fn on_input(&mut self, index: usize, input: ClientInput, env: &mut Env) {
        let client = &mut self.clients[index];
        let is_current = |id| client.connection.is_some_and(|open| open.id == id);
        match input {
            ClientInput::Wake => self.wake(index, env),
            ClientInput::Bytes(id, bytes) if is_current(id) => {
                client.input.extend_from_slice(&bytes);
                self.read_replies(index, env);
            }
            ClientInput::Refused(id) if is_current(id) => self.give_up(index, 0, env),
            ClientInput::Closed(id) if is_current(id) => self.give_up(index, env.now_ns, env),
            ClientInput::Timeout(number)
                if number == client.pipelines && !client.awaited.is_empty() =>
            {
                self.give_up(index, env.now_ns, env);
            }
            _ => {}
        }
    }

    fn pause(&mut self, client: usize, least_ns: u64, env: &mut Env) {
        let pause_ns = least_ns + self.random.below(THINK_NS_MAX);
        env.after(pause_ns, Event::RedisClient(client, ClientInput::Wake));
    }

    fn wake(&mut self, client: usize, env: &mut Env) {
        if let Some(finals) = &mut self.finals {
            match finals.pop() {
                Some((group, request)) => self.send(client, group, vec![request], env),
                None => self.clients[client].is_busy = false,
            }
            return;
        }
        let is_full = |group: &Group| group.operations.len() >= GROUP_OPERATIONS;
        if self.groups.last().is_none_or(is_full) {
            let number = self.groups.len();
            let mut group = draw_group(&mut self.random, number, self.duel, self.is_wide);
            if self.avoids_cluster_port || env.lacks(Feature::ClusterPort) {
                group.port = Port::Single;
            } else if env.lacks(Feature::SinglePort) {
                group.port = Port::Cluster;
            }
            if env.lacks(Feature::Expiry) {
                group.expiring = None;
            }
            let has_databases = self.has_databases && !env.lacks(Feature::SinglePort);
            let database = own_database(self.groups.len()).filter(|_| has_databases);
            self.groups
                .push(database.into_iter().fold(group, in_database));
            self.begins_ns = env.now_ns + self.random.below(PAUSE_NS_MAX);
        }
        if env.now_ns < self.begins_ns {
            return self.pause(client, self.begins_ns - env.now_ns, env);
        }
        let group = self.groups.len() - 1;
        let mut workload = Workload {
            random: &mut self.random,
            group: &self.groups[group],
            values: &mut self.values,
            is_wide: self.is_wide,
        };
        let pipeline = match self.duel {
            Some(_) if !group.is_multiple_of(3) => workload.duel(client % 2),
            _ => workload.pipeline(),
        };
        self.send(client, group, pipeline, env);
    }

    /// Opens a connection for each group, so that clients move between nodes and ports.
    fn connect(&mut self, index: usize, group: usize, env: &mut Env) -> Connection {
        let client = &mut self.clients[index];
        if let Some(open) = client.connection {
            if client.group == group && !self.repeats {
                return open;
            }
            open.send(0, ServerInput::Close, env);
        }
        self.connections += 1;
        let connection = Connection {
            id: self.connections,
            client: index,
            node: match self.duel {
                Some(duel) if !self.repeats => duel.nodes[index % 2],
                _ => self.random.index(self.nodes),
            },
            port: self.groups[group].port,
            latency_ns: self.random.between(20_000, 200_000),
        };
        env.line(|| format!("a Redis client opens {connection:?}"));
        connection.send(0, ServerInput::Open, env);
        (client.connection, client.group) = (Some(connection), group);
        client.input.clear();
        client.error = None;
        connection
    }

    fn send(&mut self, index: usize, group: usize, pipeline: Vec<Request>, env: &mut Env) {
        let opened = self.connections;
        let connection = self.connect(index, group, env);
        let database = self.groups[group].database;
        let is_varied = self.is_wide && !self.repeats;
        let mut preamble = Vec::new();
        if connection.id > opened {
            preamble.extend((database > 0).then(|| format!("SELECT {database}")));
            if is_varied && self.random.below(OPTIONS_ONE_IN) == 0 {
                preamble.push(OPTIONS[self.random.index(OPTIONS.len())].to_owned());
            }
        }
        let (client, operations) = (&mut self.clients[index], &mut self.groups[group].operations);
        let (mut delay_ns, mut bytes) = (0, Vec::new());
        let last = pipeline.len() - 1;
        for (place, request) in pipeline.into_iter().enumerate() {
            let (encoded, mut replies) = request.encode();
            for command in preamble.drain(..) {
                bytes.extend(format!("{command}\r\n").bytes());
                replies += 1;
            }
            bytes.extend(encoded);
            client.awaited.push_back((operations.len(), replies));
            operations.push(Operation {
                connection: connection.id,
                request,
                sent_ns: env.now_ns + delay_ns,
                ending: Ending::Unknown,
            });
            if place == last || self.random.below(2) == 0 {
                let written = ServerInput::Bytes(std::mem::take(&mut bytes).into());
                connection.send(delay_ns, written, env);
                delay_ns += self.random.below(THINK_NS_MAX);
            }
        }
        client.pipelines += 1;
        let timeout = ClientInput::Timeout(client.pipelines);
        let mut patience_ns = TIMEOUT_NS;
        if is_varied && self.random.below(LEAVES_ONE_IN) == 0 {
            env.reached.count("client left");
            patience_ns = self.random.below(LEAVE_NS_MAX);
        }
        env.after(patience_ns, Event::RedisClient(index, timeout));
    }

    fn read_replies(&mut self, index: usize, env: &mut Env) {
        while let Some((reply, rest)) = Reply::parse(&self.clients[index].input) {
            let unparsed = rest.len();
            let client = &mut self.clients[index];
            client.input.drain(..client.input.len() - unparsed);
            let Some((_, lacking)) = client.awaited.front_mut() else {
                return env.violated("each command has one reply", format!("{reply:?}"));
            };
            *lacking -= 1;
            if *lacking > 0 {
                client.error = client
                    .error
                    .take()
                    .or(reply.code().is_some().then_some(reply));
                continue;
            }
            // A transaction is aborted for the reason that one of its commands was not queued.
            let cause = client.error.take();
            let cause = cause.filter(|_| reply.code() == Some("EXECABORT"));
            self.end_request(index, Ending::of(cause.unwrap_or(reply), env.now_ns), env);
        }
    }

    /// Closes the connection. Requests that were not sent before `until_ns` have no effect.
    fn give_up(&mut self, index: usize, until_ns: u64, env: &mut Env) {
        if let Some(connection) = self.clients[index].connection.take() {
            connection.send(0, ServerInput::Close, env);
        }
        while let Some(&(place, _)) = self.clients[index].awaited.front() {
            let sent_ns = self.groups[self.clients[index].group].operations[place].sent_ns;
            let ending = match sent_ns <= until_ns {
                true => Ending::Unknown,
                false => Ending::Refused,
            };
            self.end_request(index, ending, env);
        }
    }

    /// Ends the oldest request of a client.
    fn end_request(&mut self, index: usize, ending: Ending, env: &mut Env) {
        let client = &mut self.clients[index];
        let Some((place, _)) = client.awaited.pop_front() else {
            return;
        };
        let group = &mut self.groups[client.group];
        let has_failed = !matches!(ending, Ending::Replied(..));
        group.operations[place].ending = ending;
        env.line(|| group.operations[place].to_string());
        if let Some(finals) = &mut self.finals
            && has_failed
            && self.repeats
        {
            finals.push((client.group, group.operations[place].request.clone()));
        }
        if client.awaited.is_empty() {
            self.pause(index, if has_failed { RETRY_NS } else { 0 }, env);
        }
    }
}

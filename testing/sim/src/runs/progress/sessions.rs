//! Connections on which commands are sent, and replies collected without a history.

use std::collections::BTreeMap;

use super::FIRST_CLIENT;
use crate::runs::World;
use crate::workloads::redis::history::encode_words;
use crate::workloads::redis::reply::Reply;
use crate::world::connection::Port;
use crate::world::connection::{ClientInput, Connection, ServerInput};
use crate::world::env::Env;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};

/// The IDs of these connections are above those of the other Redis clients.
const FIRST_ID: u64 = 1 << 32;

const LATENCY_NS: u64 = 100_000;

/// A command is given up after this time.
const REPLY_NS_MAX: u64 = 10 * SECOND_NS;

/// A command that a check depends on is repeated this often, and for so long.
const RETRY_NS: u64 = 200 * MILLISECOND_NS;
const INSIST_NS_MAX: u64 = 60 * SECOND_NS;

/// A database, or none for the keys of the Cluster port.
pub(crate) type Keyspace = Option<u8>;

struct Session {
    connection: Connection,
    input: Vec<u8>,
    /// The reply to `SELECT` is still to come.
    is_selecting: bool,
    replies: Vec<Reply>,
}

/// The open connections, by their IDs.
#[derive(Default)]
pub(crate) struct Sessions {
    open: BTreeMap<u64, Session>,
    opened: u64,
}

impl Sessions {
    /// Connections whose IDs differ from those of a default set, which has fewer than so many.
    pub(super) fn numbered_from(opened: u64) -> Sessions {
        let open = BTreeMap::new();
        Sessions { open, opened }
    }

    pub(crate) fn open(
        &mut self,
        client: usize,
        node: usize,
        keyspace: Keyspace,
        env: &mut Env,
    ) -> u64 {
        self.opened += 1;
        let connection = Connection {
            id: FIRST_ID + self.opened,
            client,
            node,
            port: keyspace.map_or(Port::Cluster, |_| Port::Single),
            latency_ns: LATENCY_NS,
        };
        connection.send(0, ServerInput::Open, env);
        let session = Session {
            connection,
            input: Vec::new(),
            is_selecting: keyspace.is_some(),
            replies: Vec::new(),
        };
        self.open.insert(connection.id, session);
        if let Some(database) = keyspace {
            self.send(connection.id, &[format!("SELECT {database}")], env);
        }
        connection.id
    }

    /// Sends commands in one write. Spaces separate their words.
    pub(crate) fn send(&self, id: u64, commands: &[impl AsRef<str>], env: &mut Env) {
        let mut bytes = Vec::new();
        for command in commands {
            encode_words(&Vec::from_iter(command.as_ref().split(' ')), &mut bytes);
        }
        self.write(id, bytes, env);
    }

    /// As [`Sessions::send`], for words that may contain spaces.
    pub(super) fn send_words(&self, id: u64, commands: &[Vec<String>], env: &mut Env) {
        let mut bytes = Vec::new();
        for command in commands {
            encode_words(
                &Vec::from_iter(command.iter().map(String::as_str)),
                &mut bytes,
            );
        }
        self.write(id, bytes, env);
    }

    fn write(&self, id: u64, bytes: Vec<u8>, env: &mut Env) {
        if let Some(session) = self.open.get(&id) {
            let input = ServerInput::Bytes(bytes.into());
            session.connection.send(0, input, env);
        }
    }

    pub(crate) fn close(&mut self, id: u64, env: &mut Env) {
        if let Some(session) = self.open.remove(&id) {
            session.connection.send(0, ServerInput::Close, env);
        }
    }

    pub(crate) fn on_input(&mut self, input: &ClientInput) {
        match input {
            ClientInput::Bytes(id, bytes) => {
                let Some(session) = self.open.get_mut(id) else {
                    return;
                };
                session.input.extend_from_slice(bytes);
                while let Some((reply, rest)) = Reply::parse(&session.input) {
                    let parsed = session.input.len() - rest.len();
                    session.input.drain(..parsed);
                    if !std::mem::take(&mut session.is_selecting) {
                        session.replies.push(reply);
                    }
                }
            }
            ClientInput::Refused(id) | ClientInput::Closed(id) => drop(self.open.remove(id)),
            ClientInput::Wake | ClientInput::Timeout(_) => {}
        }
    }

    /// The replies that have not been taken. None if the connection has ended.
    pub(crate) fn replies(&self, id: u64) -> Option<&[Reply]> {
        Some(&self.open.get(&id)?.replies)
    }

    pub(crate) fn take_replies(&mut self, id: u64) -> Vec<Reply> {
        let session = self.open.get_mut(&id);
        session.map_or_else(Vec::new, |it| std::mem::take(&mut it.replies))
    }
}

/// Opens a connection to the next running node in turn.
pub(super) fn connect(world: &mut World, keyspace: Keyspace) -> u64 {
    let running = world.machines.iter().filter(|it| it.process.is_some());
    let running: Vec<usize> = running.map(|machine| machine.node).collect();
    let turn = world.probes.sessions.opened as usize % running.len().max(1);
    let node = running.get(turn).copied().unwrap_or(0);
    (world.probes.sessions).open(FIRST_CLIENT, node, keyspace, &mut world.env)
}

/// Opens another connection to the node of this one.
pub(super) fn connect_beside(world: &mut World, id: u64, keyspace: Keyspace) -> u64 {
    let sessions = &mut world.probes.sessions;
    let node = sessions.open.get(&id).map_or(0, |it| it.connection.node);
    sessions.open(FIRST_CLIENT, node, keyspace, &mut world.env)
}

/// Sends a command, and lets the world run until it is answered.
pub(super) fn ask(world: &mut World, id: u64, command: &str) -> Reply {
    ask_all(
        world,
        id,
        &[command.split(' ').map(str::to_owned).collect()],
    )
}

/// Returns the reply to the last command.
fn ask_all(world: &mut World, id: u64, commands: &[Vec<String>]) -> Reply {
    world
        .probes
        .sessions
        .send_words(id, commands, &mut world.env);
    world.run(world.env.now_ns + REPLY_NS_MAX, |world| {
        let replies = world.probes.sessions.replies(id);
        replies.is_none_or(|replies| replies.len() >= commands.len())
    });
    let replies = world.probes.sessions.take_replies(id);
    let reply = replies.into_iter().nth(commands.len() - 1);
    reply.unwrap_or_else(|| Reply::Error("no reply".to_owned()))
}

/// Sends a command through one node after another, until the reply is no error.
pub(super) fn insist(world: &mut World, keyspace: Keyspace, command: &str) -> Reply {
    insist_on_words(world, keyspace, &Vec::from_iter(command.split(' ')))
}

pub(super) fn insist_on_words(world: &mut World, keyspace: Keyspace, words: &[&str]) -> Reply {
    let command = words.iter().copied().map(str::to_owned).collect();
    insist_on_all(world, keyspace, &[command])
}

/// Repeats a pipeline until its last reply is no error, and returns that.
pub(super) fn insist_on_all(
    world: &mut World,
    keyspace: Keyspace,
    commands: &[Vec<String>],
) -> Reply {
    let until_ns = world.env.now_ns + INSIST_NS_MAX;
    while world.env.violations.is_empty() {
        let id = connect(world, keyspace);
        let reply = ask_all(world, id, commands);
        world.probes.sessions.close(id, &mut world.env);
        let Reply::Error(error) = &reply else {
            return reply;
        };
        if world.env.now_ns >= until_ns {
            let detail = format!("{} in database {keyspace:?}: {error}", commands[0][0]);
            world.violated_progress("a healthy cluster answers", &detail);
        }
        world.run_for(RETRY_NS);
    }
    Reply::Nil
}

impl World {
    /// Notes a violation with the state of the cluster, unless the run has failed already.
    pub(super) fn violated_progress(&mut self, invariant: &'static str, detail: &str) {
        if self.env.violations.is_empty() {
            let detail = format!("{detail} ({})", self.probes.context);
            self.env.violated(invariant, detail);
        }
    }

    /// Lets the world run until `defect` finds none. One that outlasts the time is a violation.
    /// It is called twice a second, so it may read whole stores.
    pub(super) fn await_no_defect(
        &mut self,
        within_ns: u64,
        invariant: &'static str,
        defect: impl Fn(&World) -> Option<String>,
    ) {
        let until_ns = self.env.now_ns + within_ns;
        while self.env.violations.is_empty()
            && let Some(found) = defect(self)
        {
            if self.env.now_ns >= until_ns {
                let detail = format!("after {} s, {found}", within_ns / SECOND_NS);
                self.violated_progress(invariant, &detail);
            }
            self.run_for(SECOND_NS / 2);
        }
    }
}

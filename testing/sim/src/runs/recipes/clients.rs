//! Redis clients that write through a disaster, and the checks of what is left afterwards.

use bytes::Bytes;
use mds_types::database::key_in;

use super::bank::{ACCOUNTS, Bank};
use super::disaster::{Disaster, Kept};
use crate::random::Random;
use crate::runs::World;
use crate::runs::progress::Keyspace;
use crate::runs::progress::{self, Sessions};
use crate::workloads::redis::reply::Reply;
use crate::world::connection::ClientInput;
use crate::world::env::Env;
use crate::world::event::Event;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};

const SERVES: &str = "databases and commands work again after a disaster";
const ONCE_EXISTED: &str = "after a disaster, a database or slot is a state that once existed";
const KEPT: &str = "a disaster loses only the writes that the manual names";

/// The number of the first writer. The Redis clients of other phases have lower ones.
pub(crate) const FIRST_CLIENT: usize = 100_000;

/// The keyspaces of the banks. No other client uses these databases.
const KEYSPACES: [Keyspace; 6] = [Some(12), Some(13), None, None, None, None];

/// Each bank has two writers. The remaining ones send plain writes to the Cluster port.
const BANK_WRITERS: usize = 2 * KEYSPACES.len();
const WRITERS: usize = BANK_WRITERS + 2;

/// The longest pause after a success.
const PAUSE_NS_MAX: u64 = 200 * MILLISECOND_NS;
const HURRIED_PAUSE_NS_MAX: u64 = 20 * MILLISECOND_NS;

/// The pause after a failure.
const RETRY_NS: u64 = 200 * MILLISECOND_NS;

/// A writer closes its connection if it has no reply after this time.
const PATIENCE_NS: u64 = 3 * SECOND_NS;

/// A check waits this long for its replies, and is repeated for at most `CHECK_NS_MAX`.
const REPLY_NS_MAX: u64 = 10 * SECOND_NS;
const CHECK_NS_MAX: u64 = 30 * SECOND_NS;

/// The reads of one pipeline. The simulator's nodes have short queues.
const READS_MAX: usize = 16;

/// A plain write of a key of its own.
struct PlainWrite {
    coordinator: usize,
    sent_ns: u64,
    acknowledged_ns: Option<u64>,
}

#[derive(Default)]
struct Writer {
    /// Its connection, and the machine at the other end.
    session: Option<(u64, usize)>,
    /// The number of the transfer or plain write in flight, and of the replies that it gets.
    in_flight: Option<(usize, usize)>,
    pipelines: u64,
}

/// The clients of a recipe.
#[derive(Default)]
pub(crate) struct Writers {
    random: Random,
    all: Vec<Writer>,
    banks: Vec<Bank>,
    plain: Vec<PlainWrite>,
    /// The writers of databases hardly pause after a success.
    pub(super) is_hurried: bool,
    is_stopped: bool,
    /// The databases that the survivors have named as inconsistent.
    pub(super) inconsistent: Vec<u8>,
}

impl Writers {
    pub(super) fn start(&mut self, random: Random, env: &mut Env) {
        self.random = random;
        let keyspaces = KEYSPACES.into_iter().enumerate();
        self.banks = keyspaces
            .map(|(n, keyspace)| Bank::new(keyspace, n))
            .collect();
        self.all.resize_with(WRITERS, Writer::default);
        for index in 0..WRITERS {
            self.pause(index, 0, env);
        }
    }

    /// The stored keys of the journals in databases. Every transaction there writes one.
    pub(super) fn database_journals(&self) -> Vec<Bytes> {
        let key_of = |bank: &Bank| Some(key_in(bank.keyspace?, bank.key("journal").as_bytes()));
        self.banks.iter().filter_map(key_of).collect()
    }

    /// The writers send nothing more.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    fn pause(&mut self, index: usize, least_ns: u64, env: &mut Env) {
        let is_database = Writers::bank_of(index).is_some_and(|bank| KEYSPACES[bank].is_some());
        let spread_ns = if self.is_hurried && is_database {
            HURRIED_PAUSE_NS_MAX
        } else {
            PAUSE_NS_MAX
        };
        let pause_ns = least_ns + self.random.below(spread_ns);
        env.after(
            pause_ns,
            Event::RedisClient(FIRST_CLIENT + index, ClientInput::Wake),
        );
    }

    fn bank_of(index: usize) -> Option<usize> {
        (index < BANK_WRITERS).then_some(index % KEYSPACES.len())
    }

    /// Sends the next write. A new connection goes to one of the `running` machines.
    fn send(&mut self, index: usize, running: &[usize], sessions: &mut Sessions, env: &mut Env) {
        let client = FIRST_CLIENT + index;
        let bank = Writers::bank_of(index);
        let (id, node) = match self.all[index].session {
            Some(open) if sessions.replies(open.0).is_some() => open,
            _ if running.is_empty() => return self.pause(index, RETRY_NS, env),
            _ => {
                let node = running[self.random.index(running.len())];
                let keyspace = bank.and_then(|bank| KEYSPACES[bank]);
                (sessions.open(client, node, keyspace, env), node)
            }
        };
        let (number, commands) = if let Some(bank) = bank {
            let from = self.random.index(ACCOUNTS);
            let to = self.random.index(ACCOUNTS);
            self.banks[bank].transfer(from, to, env.now_ns)
        } else {
            let number = self.plain.len();
            self.plain.push(PlainWrite {
                coordinator: node,
                sent_ns: env.now_ns,
                acknowledged_ns: None,
            });
            (number, vec![format!("SET {} 1", plain_key(number))])
        };
        sessions.send(id, &commands, env);
        let writer = &mut self.all[index];
        writer.session = Some((id, node));
        writer.in_flight = Some((number, commands.len()));
        writer.pipelines += 1;
        let timeout = ClientInput::Timeout(writer.pipelines);
        env.after(PATIENCE_NS, Event::RedisClient(client, timeout));
    }

    /// Ends the write in flight, if it is answered or given up.
    fn receive(
        &mut self,
        index: usize,
        input: &ClientInput,
        sessions: &mut Sessions,
        env: &mut Env,
    ) {
        let writer = &mut self.all[index];
        let Some(((id, _), (number, expected))) = writer.session.zip(writer.in_flight) else {
            return;
        };
        let is_overdue = matches!(input, ClientInput::Timeout(n) if *n == writer.pipelines);
        let reply = match sessions.replies(id) {
            Some(replies) if replies.len() >= expected => sessions.take_replies(id).pop(),
            Some(_) if !is_overdue => return,
            _ => None,
        };
        writer.in_flight = None;
        let Some(reply) = reply.filter(|reply| !matches!(reply, Reply::Error(_))) else {
            sessions.close(id, env);
            return self.pause(index, RETRY_NS, env);
        };
        match Writers::bank_of(index) {
            Some(bank) => self.banks[bank].on_reply(number, &reply, env.now_ns),
            None => self.plain[number].acknowledged_ns = Some(env.now_ns),
        }
        self.pause(index, 0, env);
    }
}

impl World {
    /// Something happens to one of the writers.
    pub(crate) fn on_writer_input(&mut self, client: usize, input: &ClientInput) {
        let index = client - FIRST_CLIENT;
        self.probes.sessions.on_input(input);
        if !matches!(input, ClientInput::Wake) {
            let sessions = &mut self.probes.sessions;
            self.writers.receive(index, input, sessions, &mut self.env);
        } else if !self.writers.is_stopped {
            let running = running(self);
            let sessions = &mut self.probes.sessions;
            self.writers.send(index, &running, sessions, &mut self.env);
        }
    }
}

fn plain_key(number: usize) -> String {
    format!("plain-{number}")
}

fn running(world: &World) -> Vec<usize> {
    let machines = world.machines.iter().filter(|m| m.process.is_some());
    machines.map(|machine| machine.node).collect()
}

/// Sends commands on a new connection. Returns the replies that arrive in time.
fn exchange(world: &mut World, node: usize, keyspace: Keyspace, commands: &[String]) -> Vec<Reply> {
    let sessions = &mut world.probes.sessions;
    let id = sessions.open(progress::FIRST_CLIENT, node, keyspace, &mut world.env);
    sessions.send(id, commands, &mut world.env);
    world.run(world.env.now_ns + REPLY_NS_MAX, |world| {
        let replies = world.probes.sessions.replies(id);
        replies.is_none_or(|replies| replies.len() >= commands.len())
    });
    let replies = world.probes.sessions.take_replies(id);
    world.probes.sessions.close(id, &mut world.env);
    replies
}

/// Repeats a check until it passes. If it never does, its last failure is a violation.
fn await_success(
    world: &mut World,
    check: impl Fn(&mut World) -> Result<(), (&'static str, String)>,
) {
    let until_ns = world.env.now_ns + CHECK_NS_MAX;
    while world.env.violations.is_empty()
        && let Err((invariant, detail)) = check(world)
    {
        if world.env.now_ns >= until_ns {
            world.env.violated(invariant, detail);
        }
        world.run_for(RETRY_NS);
    }
}

/// Every node runs a transaction in a database, and one on the Cluster port.
pub(super) fn check_service(world: &mut World) {
    let commands = ["MULTI", "INCR {probe}a", "INCR {probe}b", "EXEC"].map(str::to_owned);
    for node in running(world) {
        for keyspace in [Some(14), None] {
            await_success(world, |world| {
                let replies = exchange(world, node, keyspace, &commands);
                match replies.get(commands.len() - 1) {
                    Some(Reply::Array(results)) if matches!(results[0], Reply::Integer(_)) => {
                        Ok(())
                    }
                    reply => Err((
                        SERVES,
                        format!("node {}, {keyspace:?}: {reply:?}", node + 1),
                    )),
                }
            });
        }
    }
}

/// Compares what the cluster holds with what the writers were told.
pub(super) fn audit(world: &mut World, disaster: &Disaster) {
    let running = running(world);
    for (bank, node) in (0..KEYSPACES.len()).zip(running.iter().cycle()) {
        await_success(world, |world| audit_bank(world, disaster, bank, *node));
    }
    if let Some(&node) = running.first() {
        await_success(world, |world| audit_plain_writes(world, disaster, node));
    }
}

/// A wrong state is a violation at once. An error may pass.
fn audit_bank(
    world: &mut World,
    disaster: &Disaster,
    number: usize,
    node: usize,
) -> Result<(), (&'static str, String)> {
    let bank = &world.writers.banks[number];
    let keyspace = bank.keyspace;
    let key = bank.key("journal");
    let kept = match keyspace {
        Some(database) => disaster.kept_of_commands(&key_in(database, key.as_bytes())),
        None => disaster.kept_of_commands(key.as_bytes()),
    };
    // Only a database is promised to be consistent after the loss of a majority.
    if keyspace.is_none() && kept == Kept::Old {
        return Ok(());
    }
    let is_named = keyspace.is_some_and(|number| world.writers.inconsistent.contains(&number));
    if is_named && kept == Kept::Old {
        world.env.reached.count("database named as inconsistent");
        return Ok(());
    }
    let name = format!("{key} in {keyspace:?}");
    let mut commands = bank.audit();
    let exec = commands.len() - 1;
    commands.extend(keyspace.map(|_| "DBSIZE".to_owned()));
    let replies = exchange(world, node, keyspace, &commands);
    let Some(Reply::Array(results)) = replies.get(exec) else {
        return Err((SERVES, format!("{name}: {:?}", replies.get(exec))));
    };
    let state = Bank::state(results).map_err(|error| (ONCE_EXISTED, format!("{name}: {error}")))?;
    let bank = &world.writers.banks[number];
    let must_keep = |sent_ns, at_ns| disaster.must_keep(kept, sent_ns, at_ns);
    if let Some(tear) = bank.tear(&state, must_keep) {
        world.env.violated(ONCE_EXISTED, format!("{name}: {tear}"));
    } else if let Some(transfer) = bank.lost(&state, must_keep) {
        let detail = format!("{name} lacks transfer {transfer}; to be kept: {kept:?}");
        world.env.violated(KEPT, detail);
    }
    let size = replies.get(exec + 1);
    if keyspace.is_some() && size != Some(&Reply::Integer(state.keys() as i64)) {
        return Err((
            ONCE_EXISTED,
            format!("{name}: {} keys, DBSIZE {size:?}", state.keys()),
        ));
    }
    if keyspace.is_some() && kept == Kept::Old {
        world
            .env
            .reached
            .count("database consistent without its majority");
    }
    Ok(())
}

/// A weak read may miss a write for a while, so a missing key is no violation at once.
fn audit_plain_writes(
    world: &mut World,
    disaster: &Disaster,
    node: usize,
) -> Result<(), (&'static str, String)> {
    let writes = world.writers.plain.iter().enumerate();
    let due = writes.filter_map(|(number, write)| {
        let key = plain_key(number);
        let kept = disaster.kept_of_plain_writes(key.as_bytes(), write.coordinator);
        let is_due = disaster.must_keep(kept, write.sent_ns, write.acknowledged_ns?);
        is_due.then(|| format!("GET {key}"))
    });
    let reads: Vec<String> = due.collect();
    for reads in reads.chunks(READS_MAX) {
        let replies = exchange(world, node, None, reads);
        for (place, read) in reads.iter().enumerate() {
            match replies.get(place) {
                Some(Reply::Text(_)) => {}
                Some(Reply::Nil) => return Err((KEPT, format!("{read} finds nothing"))),
                reply => return Err((SERVES, format!("{read}: {reply:?}"))),
            }
        }
    }
    Ok(())
}

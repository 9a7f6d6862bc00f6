//! Clients that stay on one node, send one short pipeline after another, and measure the service
//! that they get.
//!
//! **Invariant**: a pipeline that a [`Demand`] covers from its start to its end is answered in
//! time, and without an error. There is one exception, which the guarantees name: if a node dies
//! while it runs a read-modify-write command of the Cluster port, the outcome is unknown.

use super::sessions::{Keyspace, Sessions};
use super::{cache, contents};
use crate::checks::exemptions::Exemption;
use crate::random::Random;
use crate::workloads::redis::reply::Reply;
use crate::world::connection::ClientInput;
use crate::world::deployment::{Cache, Deployment, OVERSIZED_BYTES};
use crate::world::env::Env;
use crate::world::event::Event;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::feature::Feature;

const SERVED: &str = "while a majority is healthy, its clients are served";

/// The number of the client that the checks use. The probes follow it.
pub(crate) const FIRST_CLIENT: usize = 1_000;

/// The databases of the probes. Their first replicas differ, and no other client uses them.
pub(super) const DATABASES: [u8; 3] = [5, 6, 7];

/// A database that is first read while a node is sick, so that it has no sequencer by then.
const LATE_DATABASE: u8 = 9;

/// Keys that all probes increment, and keys that are used so rarely that they are read from disk.
const COUNTERS: u64 = 6;
const COLD_KEYS: u64 = 40;

/// The pause between two pipelines, at least and at most. Oversized values are sent less often.
const PAUSE_NS: (u64, u64) = (50 * MILLISECOND_NS, 300 * MILLISECOND_NS);
const OVERSIZED_PAUSES: u64 = 8;

/// A pipeline that no demand covers is given up after this time.
const PATIENCE_NS: u64 = 3 * SECOND_NS;

/// What the clients of a node can expect. The number is their longest wait, in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Demand {
    Nothing,
    Reads(u64),
    Everything(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Mixed,
    Reader,
    CacheWriter(Cache),
    /// It writes values that some replicas refuse. Only these writes may fail.
    OversizedWriter,
}

/// A pipeline in flight.
struct Pipeline {
    commands: Vec<String>,
    sent_ns: u64,
    is_read: bool,
    is_demanded: bool,
}

struct Probe {
    node: usize,
    keyspace: Keyspace,
    role: Role,
    demand: Demand,
    session: Option<u64>,
    pipeline: Option<Pipeline>,
    pipelines: u64,
    /// When the latest pipeline without an error was sent.
    served_ns: u64,
    /// While all its writes, or all its reads, fail: when the first was sent, and the last ended.
    outages_ns: [Option<(u64, u64)>; 2],
}

/// All probes of a run, and the connections of the checks.
pub(crate) struct Probes {
    random: Random,
    pub(crate) sessions: Sessions,
    all: Vec<Probe>,
    is_stopped: bool,
    /// Keys that expire, and keys of the cache, are written until this time.
    pub(super) fills_until_ns: u64,
    /// No oversized value is written before this time.
    pub(super) oversized_from_ns: u64,
    /// Keys of the cache that were sent, and those that were acknowledged.
    cache_keys: u64,
    pub(super) cached_keys: u64,
    /// The state of the cluster, for the text of a violation.
    pub(super) context: String,
}

impl Probes {
    pub(crate) fn new(random: &Random) -> Probes {
        Probes {
            random: random.part("probes", 0),
            sessions: Sessions::default(),
            all: Vec::new(),
            is_stopped: false,
            fills_until_ns: u64::MAX,
            oversized_from_ns: 0,
            cache_keys: 0,
            cached_keys: 0,
            context: "before the faults".to_owned(),
        }
    }

    /// Starts the probes of a node. One that is short of memory has none: it may refuse them.
    pub(super) fn add_to(&mut self, node: usize, deployment: &Deployment, env: &mut Env) {
        if deployment.limits(node).is_short_of_memory {
            return;
        }
        let mut keyspaces = Vec::from_iter(DATABASES.map(Some).into_iter().chain([None, None]));
        if env.features.is_some() {
            // One for each port is enough beside the other clients of a swarm.
            let database = Some(DATABASES[node % 2]);
            keyspaces = Vec::from_iter(env.has(Feature::SinglePort).then_some(database));
            keyspaces.extend(env.has(Feature::ClusterPort).then_some(None));
        }
        for keyspace in keyspaces {
            self.add(node, keyspace, Role::Mixed, Demand::Nothing, env);
        }
        if let Some(cache) = deployment.cache.filter(|it| !it.is_large) {
            let role = Role::CacheWriter(cache);
            self.add(node, Some(cache::DATABASE), role, Demand::Nothing, env);
        }
        if deployment.has_unequal_limits() && deployment.limits(node).accept_oversized() {
            for keyspace in DATABASES.map(Some).into_iter().chain([None]) {
                self.add(node, keyspace, Role::OversizedWriter, Demand::Nothing, env);
            }
        }
    }

    /// Starts a reader of an unused database on each node.
    pub(super) fn add_late_readers(&mut self, env: &mut Env) {
        let mut demands: Vec<_> = self.all.iter().map(|it| (it.node, it.demand)).collect();
        demands.dedup();
        for (node, demand) in demands {
            self.add(node, Some(LATE_DATABASE), Role::Reader, demand, env);
        }
    }

    fn add(&mut self, node: usize, keyspace: Keyspace, role: Role, demand: Demand, env: &mut Env) {
        self.all.push(Probe {
            node,
            keyspace,
            role,
            demand,
            session: None,
            pipeline: None,
            pipelines: 0,
            served_ns: 0,
            outages_ns: [None; 2],
        });
        self.pause(self.all.len() - 1, env);
    }

    /// Sets what the clients of each node can expect from now on.
    pub(super) fn demand(&mut self, of_node: impl Fn(usize) -> Demand) {
        for probe in &mut self.all {
            let before = std::mem::replace(&mut probe.demand, of_node(probe.node));
            if let Some(pipeline) = &mut probe.pipeline {
                pipeline.is_demanded &= before == probe.demand;
            }
        }
    }

    /// The nodes of the probes that have not been served since this time.
    pub(crate) fn unserved_since(&self, since_ns: u64) -> impl Iterator<Item = usize> {
        let mixed = self.all.iter().filter(|it| it.role == Role::Mixed);
        mixed
            .filter(move |it| it.served_ns < since_ns)
            .map(|it| it.node)
    }

    /// The probes whose reads or writes have all failed for so long, after this time. Each is its
    /// node, and a description.
    pub(crate) fn failing(
        &self,
        since_ns: u64,
        for_ns: u64,
    ) -> impl Iterator<Item = (usize, String)> {
        let mixed = self.all.iter().filter(|probe| probe.role == Role::Mixed);
        mixed.filter_map(move |probe| {
            let is_long = |(from_ns, to_ns): (u64, u64)| to_ns >= from_ns.max(since_ns) + for_ns;
            let mut outages = probe.outages_ns.iter();
            let kind = outages.position(|outage| outage.is_some_and(is_long))?;
            let what = format!(
                "{} in database {:?}",
                ["writes", "reads"][kind],
                probe.keyspace
            );
            Some((probe.node, what))
        })
    }

    /// The probes send no further pipeline.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    pub(crate) fn on_input(&mut self, client: usize, input: &ClientInput, env: &mut Env) {
        self.sessions.on_input(input);
        let Some(index) = client.checked_sub(FIRST_CLIENT + 1) else {
            return;
        };
        let probe = &self.all[index];
        let (Some(id), Some(pipeline)) = (probe.session, &probe.pipeline) else {
            if matches!(input, ClientInput::Wake) && !self.is_stopped {
                self.send(index, env);
            }
            return;
        };
        let is_overdue = matches!(input, ClientInput::Timeout(it) if *it == probe.pipelines);
        match self.sessions.replies(id) {
            Some(replies) if replies.len() >= pipeline.commands.len() => {
                let replies = self.sessions.take_replies(id);
                let error = replies.into_iter().find_map(|reply| match reply {
                    Reply::Error(error) => Some(error),
                    _ => None,
                });
                self.end(index, error, env);
            }
            Some(_) if !is_overdue => {}
            replies => {
                let failure = replies.map_or("a closed connection", |_| "no reply");
                self.sessions.close(id, env);
                self.end(index, Some(failure.to_owned()), env);
            }
        }
    }

    fn pause(&mut self, index: usize, env: &mut Env) {
        let mut pause_ns = self.random.between(PAUSE_NS.0, PAUSE_NS.1);
        if self.all[index].role == Role::OversizedWriter {
            pause_ns *= OVERSIZED_PAUSES;
        }
        let wake = Event::RedisClient(FIRST_CLIENT + 1 + index, ClientInput::Wake);
        env.after(pause_ns, wake);
    }

    fn send(&mut self, index: usize, env: &mut Env) {
        let may_fill = env.now_ns < self.fills_until_ns;
        let (commands, is_read) = match self.all[index].role {
            Role::Mixed if self.random.below(2) == 0 => {
                let may_expire = may_fill && !env.lacks(Feature::Expiry);
                (self.draw_writes(index, may_expire), false)
            }
            Role::CacheWriter(cache) if may_fill => {
                self.cache_keys += 1;
                let (name, value) = cache::entry(cache, self.cache_keys);
                (vec![format!("SET {name} {value}")], false)
            }
            Role::OversizedWriter if env.now_ns < self.oversized_from_ns => {
                return self.pause(index, env);
            }
            Role::OversizedWriter => {
                let value = "v".repeat(OVERSIZED_BYTES);
                (vec![format!("SET oversized {value}")], false)
            }
            Role::Mixed | Role::Reader | Role::CacheWriter(_) => (self.draw_reads(index), true),
        };
        let (client, probe) = (FIRST_CLIENT + 1 + index, &mut self.all[index]);
        let id = match probe.session {
            Some(id) if self.sessions.replies(id).is_some() => id,
            _ => self.sessions.open(client, probe.node, probe.keyspace, env),
        };
        self.sessions.send(id, &commands, env);
        let wait_ns_max = match probe.demand {
            _ if probe.role == Role::OversizedWriter => None,
            Demand::Everything(wait_ns) => Some(wait_ns),
            Demand::Reads(wait_ns) => is_read.then_some(wait_ns),
            Demand::Nothing => None,
        };
        probe.session = Some(id);
        probe.pipelines += 1;
        probe.pipeline = Some(Pipeline {
            commands,
            sent_ns: env.now_ns,
            is_read,
            is_demanded: wait_ns_max.is_some(),
        });
        let timeout = Event::RedisClient(client, ClientInput::Timeout(probe.pipelines));
        env.after(wait_ns_max.unwrap_or(PATIENCE_NS), timeout);
    }

    fn draw_writes(&mut self, index: usize, may_expire: bool) -> Vec<String> {
        let (counter, cold) = (self.random.below(COUNTERS), self.random.below(COLD_KEYS));
        match self.random.below(5) {
            0 => vec![format!("SET own-{index} v"), format!("GET own-{index}")],
            1 => vec![format!("APPEND cold-{cold} v")],
            2 if may_expire => {
                let (number, ttl_ms) = (self.all[index].pipelines, contents::TTL_MS);
                vec![format!("SET lease-{index}-{number} v PX {ttl_ms}")]
            }
            _ => vec![format!("INCR counter-{counter}")],
        }
    }

    fn draw_reads(&mut self, index: usize) -> Vec<String> {
        let (counter, cold) = (self.random.below(COUNTERS), self.random.below(COLD_KEYS));
        let is_database = self.all[index].keyspace.is_some();
        match self.random.below(8) {
            0 | 1 => vec![format!("GET counter-{counter}"), format!("GET cold-{cold}")],
            2 => vec![format!("MGET own-{index} cold-{cold}")],
            3 if is_database => vec!["DBSIZE".to_owned()],
            4 if is_database => vec!["KEYS own-*".to_owned()],
            5 => vec![format!("GET counter-{counter}")],
            _ => vec![format!("GET cold-{cold}")],
        }
    }

    /// Ends the pipeline of a probe, and judges it.
    fn end(&mut self, index: usize, failure: Option<String>, env: &mut Env) {
        self.pause(index, env);
        let probe = &mut self.all[index];
        let Some(pipeline) = probe.pipeline.take() else {
            return;
        };
        let outage_ns = &mut probe.outages_ns[usize::from(pipeline.is_read)];
        let from_ns = outage_ns.map_or(pipeline.sent_ns, |(from_ns, _)| from_ns);
        *outage_ns = failure.is_some().then_some((from_ns, env.now_ns));
        let describe = |result: &str| {
            let commands = pipeline.commands.join("; ");
            let keyspace = probe.keyspace.map(|it| format!("database {it}"));
            format!(
                "{commands:.60} through node {} in {} got {result} after {} ms",
                probe.node + 1,
                keyspace.as_deref().unwrap_or("the Cluster port"),
                (env.now_ns - pipeline.sent_ns) / MILLISECOND_NS,
            )
        };
        let Some(failure) = failure else {
            probe.served_ns = pipeline.sent_ns;
            let is_cached = pipeline.commands[0].starts_with("SET");
            self.cached_keys += u64::from(is_cached && matches!(probe.role, Role::CacheWriter(_)));
            return;
        };
        let text = describe(&failure);
        let has_lost_its_proposer = probe.keyspace.is_none()
            && failure.starts_with("UNKNOWN")
            && env.last_death_ns + PAUSE_NS.0 >= pipeline.sent_ns;
        let exemptions = &env.watch.exemptions;
        if pipeline.is_demanded
            && !exemptions.grant_if(Exemption::ProposerDied, has_lost_its_proposer)
        {
            env.violated(SERVED, format!("{text} ({})", self.context));
        } else {
            env.line(|| text);
        }
    }
}

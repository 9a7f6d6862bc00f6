//! The commands: each turns its arguments into an [`Action`], and submits nothing itself.
//!
//! Errors are Redis' own, word for word, where Redis has one, as clients compare them. What Redis
//! cannot say has codes of its own: `QUORUM` (too few replicas: nothing was done), `UNKNOWN` (a
//! write may or may not take effect), `TIMEOUT` (a read got too few answers in time), `BUSY`
//! (overload) and `LOADING` (this node does not serve yet). None is `ASK`, `TRYAGAIN` or
//! `CLUSTERDOWN`, as those make a client do something that does not help here; `MOVED` only makes
//! one look at the map ([`routing`](super::routing)).
//!
//! # What is refused, and why
//!
//! A command that reads a value and writes what follows from it (`INCR`, `APPEND`, `SET NX`,
//! `EXPIRE`) is atomic in Redis. On replicas where the last write wins it would not be: two `INCR`
//! at once would both succeed and count once. So it is put to a vote on its keys. What not even
//! that can do is refused loudly ([`unknown_command`]).

mod absent;
mod acl;
mod channels;
mod clients;
mod cluster;
mod config;
mod connection;
mod functions;
mod handlers;
mod info;
mod keyed;
mod keyspace;
mod monitoring;
mod object;
mod persistence;
mod replication;
mod scripts;
mod sentinel;
mod server;
mod strings;
mod tracking;
mod transactions;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mds_access::Users;
use mds_cluster::ClusterView;
use mds_cluster::state::Access;
use mds_commands::{
    Args, Flags, NOT_AN_INTEGER, OUT_OF_MEMORY, Reply, SYNTAX_ERROR, Spec, all, find_public,
    wrong_number,
};
use mds_exec::Program;
use mds_node::activity::HotKeySampler;
use mds_node::api::{Change, Now, Op, Submit};
use mds_node::front::KEEPALIVE;
use mds_node::memory::{Memory, Pressure};
use mds_node::wire::News;
use mds_types::random::SplitMix64;
use mds_types::{NodeId, TopologyVersion};

use super::action::{Action, Then};
use super::answer::Answer;
use super::census::Keyspaces;
use super::clients::ClientCounts;
use super::codec::Command;
use super::conn::{Conn, OUTPUT_BYTES_PAUSE, OUTPUT_BYTES_PAUSE_CROWDED};
use super::failover::Failover;
use super::hazards::Access;
use super::invalidations::Trackers;
use super::jobs::{Gather, GatherKind, Job, Snapshot};
use super::known_scripts::KnownScripts;
use super::last_reads::LastReads;
use super::monitor::Monitors;
use super::news::Audience;
use super::output_limit::OutputLimits;
use super::pause::Pause;
use super::pressure::HARMLESS_BYTES;
use super::refusals::{Refusal, Refusals};
use super::routing::Map;
use super::settings::ClientSettings;
use super::subscriptions::Subscriptions;
use super::tally::{Begun, Rate, Tally};
use super::throttle::Throttle;
use super::usage::{Usage, UsageGauge};
use config::Tuning;

pub(crate) use acl::{refusal_of_words, wrong_password};
pub(crate) use channels::{Listening, forget_listener, listen};
pub(super) use clients::{Which, client_line};
pub(super) use cluster::host_and_port;
pub(crate) use connection::greeting;
pub(crate) use info::with_keyspace;
pub(crate) use keyed::{check_one_slot, each_once, run_without_keys};
pub(crate) use scripts::plan_question;
pub(crate) use tracking::read_by_script;
pub(crate) use transactions::{Queue, Watch, begin_watch, enqueue_function, execute, watched};

/// The Redis version whose behaviour and texts are followed; clients read it to know what they may
/// use.
pub const REDIS_VERSION: &str = "7.4.0";

/// What a command came to: what to do, or the text of an error.
type Planned = Result<Action, Cow<'static, str>>;

/// What all connections share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) scripts: KnownScripts,
    pub(super) subscriptions: Subscriptions,
    /// Who listens at other nodes.
    pub(super) audiences: BTreeMap<NodeId, Audience>,
    /// What these are to be told of scripts.
    pub(super) news: Vec<News>,
    pub(super) keyspaces: Keyspaces,
    pub(super) tally: Tally,
    pub(super) hot_keys: HotKeySampler,
    /// The words of a sampled command; kept for its memory.
    pub(super) sampled_words: Vec<Bytes>,
    /// Commands, bytes that came and bytes that went, in a second.
    pub(super) rates: [Rate; 3],
    pub(super) gauge: Option<UsageGauge>,
    /// As of the latest `INFO`.
    pub(super) client_counts: ClientCounts,
    pub(super) last_reads: LastReads,
    pub(super) monitors: Monitors,
    pub(super) pause: Pause,
    pub(super) commands: u64,
    pub(super) connections: u64,
    /// The connections that there are.
    pub(super) open_ids: BTreeSet<u64>,
    pub(super) trackers: Trackers,
    pub(super) started: Option<Now>,
    pub(super) settings: ClientSettings,
    /// What `CONFIG SET` changes besides.
    pub(super) clients_max: usize,
    pub(super) keepalive: Option<Duration>,
    pub(super) output_limits: OutputLimits,
    /// `maxmemory-policy` by database, where it has no effect.
    policies: BTreeMap<Option<u8>, &'static str>,
    tuning: Tuning,
    /// Bytes of replies that clients have not taken.
    pub(super) untaken_bytes: usize,
    pub(super) memory: Memory,
    /// That of `memory`. It changes only between commands, so that a connection is paused for as
    /// long as its next command is not started.
    pub(super) pressure: Pressure,
    pub(super) throttle: Throttle,
    /// Bytes that all jobs have collected for their replies.
    pub(super) collected_bytes: usize,
    /// When clients were last closed for lack of memory, monotonic nanoseconds.
    pub(super) shed_ns: u64,
    pub(super) random: SplitMix64,
    /// Who may do what.
    pub(super) users: Arc<Users>,
    /// The text that `users` was parsed from.
    pub(super) access: Arc<Access>,
    pub(super) refusals: Refusals,
    /// See [`share_bits`], and the ring that it is of.
    pub(super) own_share: (TopologyVersion, f32),
    pub(super) map: Map,
    pub(super) failover: Failover,
    /// When this front-end was last told the time, monotonic nanoseconds.
    pub(super) latest_ns: u64,
}

impl Shared {
    /// Notes for `ACL LOG` that a script was refused what its user may not do. It ran at whatever
    /// node led the vote: this one knows the client.
    pub(super) fn note_refused_script(
        &mut self,
        now: Now,
        conn: &Conn,
        begun: Begun,
        answer: &Answer,
    ) {
        let (Answer::Reply(reply) | Answer::Written(reply, _)) = answer else {
            return;
        };
        if conn.may_do_everything {
            return;
        }
        // What `EXEC` answers holds the scripts' errors.
        let replies = match reply {
            Reply::Array(replies) => replies.as_slice(),
            one => std::slice::from_ref(one),
        };
        for reply in replies {
            if let Reply::Error(text) = reply
                && let Some(refusal) = Refusal::by_script(text, name_of(begun), conn)
            {
                self.refusals.note(now, refusal);
            }
        }
    }

    pub(super) fn new(seed: u64, settings: ClientSettings) -> Shared {
        Shared {
            scripts: KnownScripts::default(),
            subscriptions: Subscriptions::default(),
            audiences: BTreeMap::new(),
            news: Vec::new(),
            keyspaces: Keyspaces::default(),
            tally: Tally::new(),
            hot_keys: HotKeySampler::new(!seed),
            sampled_words: Vec::new(),
            rates: [Rate::default(); 3],
            gauge: None,
            client_counts: ClientCounts::default(),
            last_reads: LastReads::default(),
            monitors: Monitors::default(),
            pause: Pause::default(),
            commands: 0,
            connections: 0,
            open_ids: BTreeSet::new(),
            trackers: Trackers::default(),
            started: None,
            clients_max: settings.clients_max,
            keepalive: Some(KEEPALIVE),
            output_limits: OutputLimits::default(),
            policies: BTreeMap::new(),
            settings,
            untaken_bytes: 0,
            memory: Memory::default(),
            pressure: Pressure::Low,
            throttle: Throttle::default(),
            collected_bytes: 0,
            shed_ns: 0,
            tuning: Tuning::default(),
            random: SplitMix64::new(seed),
            users: Arc::default(),
            access: Arc::default(),
            refusals: Refusals::default(),
            own_share: (TopologyVersion(0), 0.0),
            map: Map::default(),
            failover: Failover::default(),
            latest_ns: 0,
        }
    }

    /// Closes a connection that has too much unread output.
    pub(super) fn limit_output(&mut self, conn: &mut Conn) {
        let bytes = conn.untaken_bytes();
        let is_listener = conn.is_monitor || !conn.listens_to.is_empty();
        let limit = match is_listener {
            true => self.output_limits.pubsub,
            false => self.output_limits.normal,
        };
        // A client can hold back replies by not sending, but not pushes.
        let is_flooded =
            (is_listener || conn.tracking.is_some()) && bytes > self.settings.untaken_bytes_max;
        let is_over = limit.is_exceeded(bytes, self.latest_ns, &mut conn.above_soft_limit_ns);
        if (is_over || is_flooded) && !std::mem::replace(&mut conn.is_cut, true) {
            self.tally.output_disconnections += 1;
            let class = if is_listener { "subscriber" } else { "client" };
            tracing::warn!(
                client = %conn.peer,
                bytes,
                "closing a {class} that does not read its messages"
            );
        }
    }

    /// What the process takes, if anybody knows.
    fn usage(&self) -> Option<Usage> {
        self.gauge.and_then(|gauge| gauge())
    }

    /// Bytes of replies that clients may leave untaken yet.
    pub(super) fn room_for_replies(&self) -> usize {
        let max = self.settings.untaken_bytes_max;
        // The commands in progress need room too.
        let free = self
            .memory
            .room()
            .saturating_sub(match self.memory.is_limited() {
                true => 2 * self.memory.budget().pipeline,
                false => 0,
            });
        max.saturating_sub(self.untaken_bytes).min(free)
    }

    /// Bytes of replies that may wait for one client before it is paused.
    pub(super) fn pause_bytes(&self) -> usize {
        let is_crowded = self.untaken_bytes > self.settings.untaken_bytes_max / 2;
        match self.pressure {
            Pressure::Low if !is_crowded => OUTPUT_BYTES_PAUSE,
            Pressure::Low | Pressure::High => OUTPUT_BYTES_PAUSE_CROWDED,
            Pressure::Critical => HARMLESS_BYTES,
        }
    }
}

/// One command being planned.
pub(super) struct Call<'a> {
    pub(super) now: Now,
    pub(super) command: &'a Command,
    pub(super) conn: &'a mut Conn,
    pub(super) shared: &'a mut Shared,
    pub(super) view: &'a Arc<ClusterView>,
    pub(super) core: &'a dyn Submit,
}

impl Args for Call<'_> {
    fn len(&self) -> usize {
        self.command.len()
    }

    fn arg(&self, index: usize) -> &[u8] {
        self.command.arg(index)
    }
}

impl Call<'_> {
    /// Partitions of the cluster, once this node is part of one.
    fn partition_count(&self) -> Result<u16, Cow<'static, str>> {
        let config = self.view.config.as_ref();
        config.map(|config| config.partition_count).ok_or(
            "LOADING not ready: this node is not part of a cluster yet: run `mydatastore init`"
                .into(),
        )
    }

    /// Partitions that this client's keys are in: a database has one.
    fn partitions_seen(&self) -> Result<u16, Cow<'static, str>> {
        let count = self.partition_count()?;
        Ok(self.conn.space.database().map_or(count, |_| 1))
    }

    /// Whether this is the port of a Redis Cluster.
    fn is_cluster(&self) -> bool {
        self.conn.space.database().is_none()
    }

    /// The TCP port at which this client's keys are served; 0 if there is none.
    fn port(&self) -> u16 {
        match self.is_cluster() {
            true => cluster::host_and_port(&self.view.my_info.resp_addr).1,
            false => self.shared.settings.single_port,
        }
    }

    /// Limits the number of words of a subcommand further than the arity in its row does.
    fn expect_len(
        &self,
        wanted: impl std::ops::RangeBounds<usize>,
    ) -> Result<(), Cow<'static, str>> {
        if wanted.contains(&self.len()) {
            return Ok(());
        }
        let (name, sub) = (shown(self.arg(0)), shown(self.arg(1)));
        Err(wrong_number(&format!("{name}|{sub}")))
    }

    /// Answers `HELP` from the command's rows, and refuses any other subcommand.
    fn other_subcommand(&self) -> Planned {
        if let Some(spec) = find_public(self.arg(0)).filter(|_| self.is(1, "HELP")) {
            return reply(spec.help());
        }
        let name = String::from_utf8_lossy(self.arg(0)).to_uppercase();
        let sub = shown(self.arg(1));
        let absent = absent::refusal(&format!("{name}|{}", sub.to_ascii_uppercase()));
        let unknown = || format!("ERR unknown subcommand '{sub}'. Try {name} HELP.");
        Err(absent.unwrap_or_else(unknown).into())
    }
}

const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

/// Bytes of a client in an error text: at most 128, as text.
fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(128)]).into_owned()
}

fn reply(reply: Reply) -> Planned {
    Ok(Action::Answer(Answer::Reply(reply)))
}

fn ok() -> Planned {
    reply(Reply::Ok)
}

fn gather(kind: GatherKind, keys: Vec<Bytes>) -> Planned {
    Ok(Action::Run(Box::new(Job::Gather(Gather::new(kind, keys)))))
}

/// Reads keys at one moment if they are in one slot, and otherwise each by itself.
fn gather_reads(call: &Call<'_>, spec: &'static Spec, kind: GatherKind) -> Planned {
    let keys: Vec<Bytes> = (1..call.len()).map(|it| call.command.share(it)).collect();
    if !keyed::are_atomic(call, &keys) {
        return gather(kind, keys);
    }
    let program = Program::command(spec, strings::words_of(call));
    let snapshot = Snapshot::new(each_once(keys), program);
    Ok(Action::Run(Box::new(Job::Snapshot(snapshot))))
}

/// Writes keys in one step if they are in one slot, and otherwise each by itself. Keyspace events
/// depend on what was there before, which only a Paxos round knows.
fn gather_writes(call: &Call<'_>, kind: GatherKind, keys: Vec<Bytes>) -> Planned {
    let events = call.core.events();
    let is_voted = match kind {
        GatherKind::Delete => events.tells(Change::Generic),
        _ => events.tells(Change::New),
    };
    let (is_atomic, replicas) = (keyed::are_atomic(call, &keys), call.view.replicas_of_vote());
    let mut gather = Gather::new(kind, keys);
    if is_voted {
        gather = gather.by_votes(replicas);
    }
    if is_atomic {
        gather = gather.atomically(replicas);
    }
    Ok(Action::Run(Box::new(Job::Gather(gather))))
}

fn read(key: Bytes, then: Then) -> Planned {
    Ok(Action::Ask {
        op: Op::Get { key: key.clone() },
        key,
        access: Access::Read,
        then,
    })
}

/// The name of a command that was begun.
pub(super) fn name_of(begun: Begun) -> &'static str {
    let spec = all().get(usize::from(begun.place));
    spec.map_or("", |spec| spec.name)
}

/// Plans the command in hand, and notes which keys its client keeps from then on.
pub(super) fn plan(call: &mut Call<'_>) -> Action {
    call.conn.next_command();
    let action = plan_alone(call);
    if call.conn.tracking.is_some() {
        tracking::note_read(call, &action);
    }
    action
}

/// Checks the command in hand again: it was planned as `action`, has had to wait, and its user has
/// changed meanwhile. A script carries its user's rights, so it is planned again.
pub(super) fn replan(call: &mut Call<'_>, action: Action) -> Action {
    call.conn.is_user_changed = false;
    let spec = find_public(call.arg(0));
    let Some(spec) = spec.filter(|_| !matches!(action, Action::Answer(_))) else {
        return action;
    };
    let planned = match acl::refusal(call, spec) {
        Some(why) => Err(why),
        None if spec.has(Flags::SCRIPT) => {
            // `CLIENT CACHING` is forgotten by now, so this run may not be traced.
            call.conn.kept.has_others |= call.conn.tracking.is_some();
            handlers::run(call, spec)
        }
        None => return action,
    };
    planned.unwrap_or_else(|text| {
        transactions::break_off(call.conn);
        if let Action::Exec(..) = action {
            call.conn.watches.clear();
        }
        Action::Answer(Answer::Reply(Reply::Error(text)))
    })
}

/// Looks the command up and plans it.
fn plan_alone(call: &mut Call<'_>) -> Action {
    call.conn.begun = Begun::default();
    let planned = match find_public(call.arg(0)) {
        // The parser has discarded it.
        _ if call.command.is_empty() => Err(OUT_OF_MEMORY.into()),
        Some(spec) => plan_known(call, spec),
        None => Err(unknown_command(call)),
    };
    planned.unwrap_or_else(|text| {
        transactions::break_off(call.conn);
        Action::Answer(Answer::Reply(Reply::Error(text)))
    })
}

/// An error aborts the transaction that the command is queued in.
fn plan_known(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    let row = spec.resolve(call.arg(1));
    call.conn.last_command = row.name;
    let begun = Begun::new(call.now, spec, row);
    let refusal = match row.takes(call.len()) {
        true => acl::refusal(call, spec).or_else(|| channels::refusal(call, spec)),
        false => Some(wrong_number(row.name)),
    };
    let is_known = || row.check_level(call.view.level, || strings::words_of(call));
    if let Some(why) = refusal.or_else(|| is_known().err()) {
        call.shared.tally.reject(begun);
        return Err(why);
    }
    if !call
        .shared
        .admits(call.conn, call.command, !spec.has(Flags::IMMEDIATE))
    {
        call.shared.tally.reject(begun);
        return Err(OUT_OF_MEMORY.into());
    }
    // A deferred command is counted when it runs.
    if call.conn.queue.is_none() || !spec.has(Flags::DEFERRED) {
        call.conn.begun = begun;
    }
    let monitors = &mut call.shared.monitors;
    monitors.note(call.now, call.conn, row, call.command);
    monitoring::note_request(call, row);
    crate::activity::sample(call, spec, row);
    if spec.has(Flags::IMMEDIATE) {
        // Its own errors, such as a nested `MULTI`, leave the transaction intact.
        return handlers::run(call, spec).or_else(|why| reply(Reply::Error(why)));
    }
    if call.conn.queue.is_some() {
        return transactions::enqueue(call, spec);
    }
    cluster::moved(call, spec).map_or_else(|| handlers::run(call, spec), Err)
}

fn unknown_command(call: &Call<'_>) -> Cow<'static, str> {
    if let Some(why) = absent::refusal(&shown(call.arg(0)).to_ascii_uppercase()) {
        return why.into();
    }
    if let Some(why) = mds_commands::omitted(&shown(call.arg(0))) {
        return why.into();
    }
    let mut text = format!(
        "ERR unknown command '{}', with args beginning with: ",
        shown(call.arg(0))
    );
    let start = text.len();
    for arg in call.command.args_from(1) {
        if text.len() - start >= 128 {
            break;
        }
        let room = 128 - (text.len() - start);
        let arg = String::from_utf8_lossy(&arg[..arg.len().min(room)]);
        text.push_str(&format!("'{arg}' "));
    }
    text.into()
}

//! The commands: each turns its arguments into an [`Action`], and submits nothing itself.
//!
//! Errors are Redis' own, word for word, where Redis has one, as clients compare them. What Redis
//! cannot say has codes of its own: `QUORUM` (too few replicas: nothing was done), `UNKNOWN` (a
//! write may or may not take effect), `TIMEOUT` (a read got too few answers in time), `BUSY`
//! (overload) and `LOADING` (this node does not serve yet). None is `ASK`, `TRYAGAIN` or
//! `CLUSTERDOWN`, as those make a client do something that does not help here; `MOVED` only makes
//! one look at the map ([`routing`](crate::nodes::routing)).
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
pub(crate) mod config;
mod connection;
mod functions;
mod handlers;
mod info;
mod keyed;
mod keyspace;
pub(crate) mod known_scripts;
mod monitoring;
mod object;
mod persistence;
mod replica_port;
mod replication;
mod scripts;
mod sentinel;
mod server;
mod strings;
mod tracking;
mod transactions;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_cluster::state::levels;
use mds_commands::{
    Args, Flags, NOT_AN_INTEGER, OUT_OF_MEMORY, Reply, SYNTAX_ERROR, Spec, all, find_public,
    wrong_number,
};
use mds_exec::Program;
use mds_node::api::{Change, Now, Op, Submit};
use mds_node::wire::FrontRequestKind;

use crate::codec::Command;
use crate::connection::Conn;
use crate::jobs::{Gather, GatherKind, Job, Snapshot};
use crate::nodes::requests::{Outcome, ToAllNodes};
use crate::pipeline::action::{Action, Then};
use crate::pipeline::answer::Answer;
use crate::pipeline::hazards::Access;
use crate::shared::Shared;
use crate::stats::Begun;

pub(crate) use acl::{refusal_of_words, wrong_password};
pub(crate) use channels::{Listening, forget_listener, listen};
pub(super) use clients::{Which, client_line};
pub(super) use cluster::host_and_port;
pub(crate) use connection::greeting;
pub(crate) use info::with_keyspace;
pub(crate) use keyed::{IDLE_KEY_PREFIX, check_one_slot, each_once, idle_key, run_without_keys};
pub(crate) use replication::OffsetReply;
pub(crate) use scripts::plan_question;
pub(crate) use tracking::{NO_REDIRECT, WantedTracking, read_by_script};
pub(crate) use transactions::{Queue, Watch, begin_watch, execute, watched};

/// The Redis version whose behaviour and texts are followed; clients read it to know what they may
/// use.
pub const REDIS_VERSION: &str = "7.4.0";

/// What a command came to: what to do, or the text of an error.
type Planned = Result<Action, Cow<'static, str>>;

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

    /// Whether its writes go to a sequencer. That copies them into its batch, so they may share the
    /// input buffer until they are answered.
    fn is_sequenced(&self) -> bool {
        !self.is_cluster()
    }

    /// The TCP port at which this client's keys are served; 0 if there is none.
    fn port(&self) -> u16 {
        match self.is_cluster() {
            true => cluster::host_and_port(&self.view.my_info.resp_addr).1,
            false => self.shared.config.settings.single_port,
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

    /// Refuses a subcommand with more words than these, as Redis refuses an unknown one.
    fn expect_at_most(&self, words: usize) -> Result<(), Cow<'static, str>> {
        let spec = find_public(self.arg(0)).filter(|_| self.len() > words);
        spec.map_or(Ok(()), |spec| Err(spec.wrong_options(self.arg(1))))
    }

    /// The number of keys of `EVAL` or `FCALL`, checked against the words that follow it.
    fn key_count(&self, given: i64) -> Result<usize, &'static str> {
        let count = usize::try_from(given).map_err(|_| "ERR Number of keys can't be negative")?;
        let why = "ERR Number of keys can't be greater than number of args";
        (count <= self.len() - 3).then_some(count).ok_or(why)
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

const YES_OR_NO: &[(&str, bool)] = &[("YES", true), ("NO", false)];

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

fn ask_all(asked: ToAllNodes) -> Planned {
    Ok(Action::AskAllNodes(Box::new(asked)))
}

/// This reply, once the other nodes have the news of the command in hand.
fn reply_when_synced(reply: Reply) -> Planned {
    ask_all(ToAllNodes::new(
        FrontRequestKind::Sync,
        Outcome::Known(Answer::Reply(reply)),
    ))
}

/// Whether all nodes have the features that make them look like one server.
pub(crate) fn is_one_server(view: &ClusterView) -> bool {
    view.level >= levels::ONE_SERVER
}

fn gather(kind: GatherKind, keys: Vec<Bytes>) -> Planned {
    Ok(Action::run(Job::Gather(Gather::new(kind, keys))))
}

/// Reads keys at one moment if they are in one slot, and otherwise each by itself.
fn gather_reads(call: &Call<'_>, spec: &'static Spec, kind: GatherKind) -> Planned {
    let keys: Vec<Bytes> = (1..call.len()).map(|it| call.command.share(it)).collect();
    if !keyed::are_atomic(call, &keys) {
        return gather(kind, keys);
    }
    let program = Program::command(spec, strings::words_of(call));
    let snapshot = Snapshot::new(each_once(keys), program);
    Ok(Action::run(Job::Snapshot(snapshot)))
}

/// Writes keys in one step if they are in one slot, and otherwise each by itself. The reply of
/// `DEL` and keyspace events depend on what was there before, which only a Paxos round knows.
fn gather_writes(call: &Call<'_>, kind: GatherKind, keys: Vec<Bytes>) -> Planned {
    let events = call.core.events();
    let is_voted = match kind {
        GatherKind::Delete => events.tells(Change::Generic) || keyed::is_linearizable(call),
        _ => events.tells(Change::New),
    };
    let (is_atomic, replicas) = (keyed::are_atomic(call, &keys), call.view.replicas_of_vote());
    let mut gather = Gather::new(kind, keys);
    gather.voted = is_voted.then_some(replicas);
    gather.atomic = is_atomic.then_some(replicas);
    gather.has_rounds = is_voted || is_atomic;
    Ok(Action::run(Job::Gather(gather)))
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
    call.conn.auth.is_user_changed = false;
    call.conn.slots.next_command();
    // An invalidation may arrive before the copy has the change.
    call.conn.session.allows_stale =
        call.conn.client.is_on_replica_port && call.conn.caching.tracking.is_none();
    let action = plan_alone(call);
    if call.conn.caching.tracking.is_some() {
        tracking::note_read(call, &action);
    }
    action
}

/// Checks the command in hand again: it was planned as `action`, has had to wait, and its user has
/// changed meanwhile. A script carries its user's rights, so it is planned again.
pub(super) fn replan(call: &mut Call<'_>, action: Action) -> Action {
    call.conn.auth.is_user_changed = false;
    let spec = find_public(call.arg(0));
    let Some(spec) = spec.filter(|_| !matches!(action, Action::Answer(_))) else {
        return action;
    };
    let planned = match acl::refusal(call, spec) {
        Some(why) => Err(why),
        None if spec.has(Flags::SCRIPT) => {
            // `CLIENT CACHING` is forgotten by now, so this run may not be traced.
            call.conn.caching.planned.has_others |= call.conn.caching.tracking.is_some();
            handlers::run(call, spec)
        }
        None => return action,
    };
    planned.unwrap_or_else(|text| {
        transactions::break_off(call.conn);
        if let Action::Exec(..) = action {
            call.conn.transaction.watches.clear();
        }
        Action::Answer(Answer::Reply(Reply::Error(text)))
    })
}

/// Looks the command up and plans it.
fn plan_alone(call: &mut Call<'_>) -> Action {
    call.conn.slots.begun = Begun::default();
    call.conn.slots.script = None;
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
    call.conn.client.last_command = Some(row.name);
    let begun = Begun::new(call.now, spec, row);
    let refusal = match row.takes(call.len()) {
        true => acl::refusal(call, spec)
            .or_else(|| replication::refusal(call, spec))
            .or_else(|| channels::refusal(call, spec))
            .or_else(|| sentinel::refusal(call, spec))
            .or_else(|| replica_port::refusal(call, row))
            .or_else(|| persistence::lack_of_replicas(call, row)),
        false => Some(wrong_number(row.name)),
    };
    if let Some(why) = refusal {
        call.shared.stats.reject(begun);
        return Err(why);
    }
    if !call
        .shared
        .memory
        .admits(call.conn, call.command, !spec.has(Flags::IMMEDIATE))
    {
        call.shared.stats.reject(begun);
        return Err(OUT_OF_MEMORY.into());
    }
    // A deferred command is counted when it runs.
    if call.conn.transaction.queue.is_none() || !spec.has(Flags::DEFERRED) {
        call.conn.slots.begun = begun;
    }
    let monitors = &mut call.shared.monitors;
    monitors.note(call.now, call.conn, row, call.command);
    monitoring::note_request(call, row);
    crate::stats::activity::sample(call, spec, row);
    if spec.has(Flags::IMMEDIATE) {
        // Its own errors, such as a nested `MULTI`, leave the transaction intact.
        return handlers::run(call, spec).or_else(|why| reply(Reply::Error(why)));
    }
    if call.conn.transaction.queue.is_some() {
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

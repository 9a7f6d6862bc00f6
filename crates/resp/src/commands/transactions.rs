//! `MULTI`, `EXEC` and what belongs to them.
//!
//! The commands of a transaction are kept here and put to one vote on all of their keys. Those
//! that no vote can run make its [epilogue](crate::pipeline::deferred).

mod flushes;
mod listings;
mod recheck;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_access::User;
use mds_commands::{Args, FieldTimes, Flags, Handler, Reply, Spec};
use mds_exec::{COMMANDS_MAX, Needs, Program, Script, Transaction, Watched};
use mds_node::api::{Now, Outcome, RequestError};
use mds_types::{Hlc, Version};

use self::flushes::QueuedFlush;
use self::listings::QueuedListing;
use super::{
    Action, Call, Planned, Then, channels, connection, functions, keyed, ok, reply, scripts,
};
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::jobs::{GatherKind, Job, ScriptQueries};
use crate::pipeline::action::body_of;
use crate::pipeline::answer::Answer;
use crate::pipeline::deferred::DeferredStep;
use crate::pipeline::pause::is_held_write;

/// The most commands in a transaction of a database, and their bytes.
const DATABASE_LIMITS: (usize, usize) = (COMMANDS_MAX, 192 * 1024 * 1024);

/// The limits of a transaction on the Cluster port, which travels in one frame.
const CLUSTER_LIMITS: (usize, usize) = (10_000, 16 * 1024 * 1024);

/// The approximate memory of a queued command besides its words.
const QUEUED_OVERHEAD_BYTES: usize = 256;

const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";

const QUEUED: Reply = Reply::Status("QUEUED");

/// The commands since `MULTI`.
#[derive(Clone, Default, Debug)]
pub(crate) struct Queue {
    commands: Vec<Program>,
    /// For each script among these, by its index, the name of the command that gave it.
    scripts: BTreeMap<usize, &'static str>,
    /// The user as it was at `MULTI`.
    user: Option<Arc<User>>,
    keys: BTreeSet<Bytes>,
    /// Whose keys these are.
    space: Option<Space>,
    /// What the last `SELECT` among them chooses.
    selected: Option<Space>,
    /// Those that are no part of the vote, with their places among all.
    deferred: Vec<(usize, DeferredStep)>,
    /// Those among them that join the vote if a write follows.
    listings: Vec<QueuedListing>,
    /// Another deferred command that reads keys: it would see the writes that follow it.
    looking: Option<&'static str>,
    /// A deferred command that deletes keys: the commands that follow it would see them.
    flushing: Option<&'static str>,
    /// The other flushes by their places, and from `EXEC` on the places of their [copies](flushes).
    flushes: BTreeMap<usize, QueuedFlush>,
    flush_copies: BTreeSet<usize>,
    /// The ID in the copies of `FLUSHALL`.
    flushall: Option<u64>,
    /// A deferred command writes or publishes.
    has_deferred_write: bool,
    bytes: usize,
    is_cluster: bool,
    /// The [texts](Script::text_id) that are in `bytes`. Each is counted once.
    texts: BTreeSet<(usize, usize)>,
    /// One of them writes.
    writes: bool,
    /// One could not be taken: none will be carried out.
    is_broken: bool,
    /// Its scripts return their calls.
    is_traced: bool,
}

impl Queue {
    /// How many commands it holds.
    pub(crate) fn len(&self) -> usize {
        self.commands.len() + self.deferred.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether `CLIENT PAUSE WRITE` holds its `EXEC`.
    pub(crate) fn may_write(&self) -> bool {
        self.writes || self.has_deferred_write
    }

    /// The database of the next command, if a queued `SELECT` has chosen one.
    pub(crate) fn selected(&self) -> Option<Space> {
        self.selected
    }

    /// The approximate memory that it takes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.len() * QUEUED_OVERHEAD_BYTES
    }

    /// The words of those of its commands that only read.
    pub(crate) fn reads(&self) -> impl Iterator<Item = &[Bytes]> {
        let reads = self.commands.iter().filter(|program| {
            let row = program.spec().map(|it| it.resolve(program.words().arg(1)));
            row.is_some_and(|row| row.has(Flags::READONLY))
        });
        reads.map(|program| &program.words()[..])
    }

    /// Whose keys its commands name.
    pub(crate) fn space(&self) -> Option<Space> {
        self.space
    }

    /// Whether scripts are among them: these may use other keys too.
    pub(crate) fn has_scripts(&self) -> bool {
        !self.scripts.is_empty()
    }

    /// Whether its `EXEC` needs one request and nothing else. `orders_reads`: a read goes to the
    /// sequencer too.
    pub(crate) fn is_one_request(&self, orders_reads: bool) -> bool {
        let asks = |program: &Program| program.needs() != Needs::default();
        let is_ordered = self.writes || orders_reads && !self.keys.is_empty();
        self.deferred.is_empty() && is_ordered && !self.commands.iter().any(asks)
    }

    /// Counts another command of so many bytes.
    fn admit(&mut self, bytes: usize) -> Result<(), Cow<'static, str>> {
        self.bytes += bytes;
        let (commands_max, bytes_max) = match self.is_cluster {
            true => CLUSTER_LIMITS,
            false => DATABASE_LIMITS,
        };
        match self.len() >= commands_max || self.bytes > bytes_max {
            true => Err(format!(
                "ERR the transaction is too long: the limits are {commands_max} commands and \
                {bytes_max} bytes"
            )
            .into()),
            false => Ok(()),
        }
    }

    fn defer(&mut self, step: DeferredStep) -> Result<(), Cow<'static, str>> {
        self.admit(match &step {
            DeferredStep::Command(command) => command.args_from(0).map(<[u8]>::len).sum(),
            DeferredStep::Failed(_) => 0,
        })?;
        self.deferred.push((self.len(), step));
        Ok(())
    }

    /// Adds a command for the vote. `space`: that of the connection.
    fn put(
        &mut self,
        space: Space,
        program: Program,
        (keys, writes): (Vec<Bytes>, bool),
    ) -> Result<(), Cow<'static, str>> {
        let space = self.selected.unwrap_or(space);
        if space == Space::Cluster {
            let all: Vec<Bytes> = self
                .keys
                .first()
                .into_iter()
                .chain(&keys)
                .cloned()
                .collect();
            keyed::check_one_slot(&all)?;
        }
        if *self.space.get_or_insert(space) != space {
            return Err("ERR a transaction can use the keys of one database only".into());
        }
        if writes {
            self.order_listings();
        }
        if let Some(name) = self.looking.filter(|_| writes) {
            return Err(format!("ERR a write cannot follow {name} in a transaction").into());
        }
        let finds_keys = || {
            program.finds_keys()
                || program
                    .spec()
                    .is_some_and(|spec| spec.handler == Handler::Search)
        };
        if let Some(name) = self
            .flushing
            .filter(|_| !keys.is_empty() || writes || finds_keys())
        {
            return Err(
                format!("ERR a command on keys cannot follow {name} in a transaction").into(),
            );
        }
        let mut bytes = program.bytes();
        if let Some(script) = program.script()
            && !self.texts.insert(script.text_id())
        {
            bytes -= script.text().len();
        }
        self.admit(bytes)?;
        self.writes |= writes;
        self.keys.extend(keys);
        self.commands.push(program);
        Ok(())
    }

    /// Adds a script, or what is wrong with it: as in Redis, its client hears that from `EXEC`.
    fn put_script(
        &mut self,
        space: Space,
        given_by: &'static str,
        script: Result<Script, Cow<'static, str>>,
    ) -> Result<(), Cow<'static, str>> {
        match script {
            Ok(script) => {
                let keys = (script.keys_to_load(), !script.is_read());
                self.put(space, script.into(), keys)?;
                self.scripts.insert(self.commands.len() - 1, given_by);
                Ok(())
            }
            Err(why) if why == keyed::CROSS_SLOT => Err(why),
            Err(why) => self.defer(DeferredStep::Failed(Reply::Error(why))),
        }
    }
}

/// A key that a client watches.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    space: Space,
    key: Bytes,
    was: Watched,
}

impl Watch {
    /// Its database and its key.
    pub(crate) fn place(&self) -> (Option<u8>, &Bytes) {
        (self.space.database(), &self.key)
    }
}

pub(super) fn multi(call: &mut Call<'_>) -> Planned {
    if call.conn.transaction.queue.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    call.conn.transaction.queue = Some(Box::new(Queue {
        user: call.conn.auth.user.clone(),
        is_cluster: call.is_cluster(),
        ..Queue::default()
    }));
    ok()
}

pub(super) fn discard(call: &mut Call<'_>) -> Planned {
    if call.conn.transaction.queue.take().is_none() {
        return Err("ERR DISCARD without MULTI".into());
    }
    call.conn.transaction.watches.clear();
    ok()
}

/// What is watched is known when all commands before this one are answered.
pub(super) fn exec(call: &mut Call<'_>) -> Planned {
    match call.conn.transaction.queue.take() {
        Some(mut queue) => {
            queue.copy_flushes(call.conn.space, &mut call.shared.random);
            queue.is_traced = queue.has_scripts() && scripts::is_traced(call);
            Ok(Action::Exec(queue, call.view.replicas_of_vote()))
        }
        None => Err("ERR EXEC without MULTI".into()),
    }
}

pub(super) fn watch(call: &mut Call<'_>) -> Planned {
    if call.conn.transaction.queue.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    // A read that ran beside it could see something older than what is watched.
    call.conn.waits.is_fenced = true;
    let keys: Vec<Bytes> = (1..call.len()).map(|it| call.command.share(it)).collect();
    match &keys[..] {
        [key] => super::read(key.clone(), Then::Watching(call.conn.space)),
        _ => super::gather(GatherKind::Watch, keys),
    }
}

pub(super) fn unwatch(call: &mut Call<'_>) -> Planned {
    call.conn.transaction.watches.clear();
    ok()
}

/// Keeps a command for `EXEC`.
pub(super) fn enqueue(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    let mut queue = call.conn.transaction.queue.take().unwrap_or_default();
    let put = put_into(&mut queue, call, spec);
    call.conn.transaction.queue = Some(queue);
    put.and_then(|()| reply(QUEUED))
}

fn put_into(
    queue: &mut Queue,
    call: &mut Call<'_>,
    spec: &'static Spec,
) -> Result<(), Cow<'static, str>> {
    let (space, name) = (call.conn.space, spec.name);
    let row = spec.resolve(call.arg(1));
    let refusal = || {
        let name = row.name.to_lowercase();
        Err(format!("ERR Command '{name}' not allowed inside a transaction").into())
    };
    // Other mistakes in a script fail that command only, as in Redis. A limit fails them all.
    match spec.handler {
        Handler::Eval => mds_exec::check_length(call.arg(1), scripts::bytes_max(call))?,
        Handler::Fcall => drop(functions::libraries(call)?),
        Handler::Script if call.is(1, "LOAD") => {
            mds_exec::check_length(call.arg(2), scripts::bytes_max(call))?;
        }
        _ => {}
    }
    match spec.handler {
        Handler::Eval | Handler::EvalSha | Handler::Fcall => {
            // The script's permissions depend on the database that the queue has selected.
            call.conn.space = queue.selected.unwrap_or(space);
            let script = match spec.handler {
                Handler::Fcall => functions::script_of(call, spec),
                _ => scripts::script_of(call, spec),
            };
            call.conn.space = space;
            return queue.put_script(space, name, script);
        }
        Handler::Select => queue.selected = connection::selected(call).ok().or(queue.selected),
        Handler::Client if call.is(1, "REPLY") => return refusal(),
        Handler::Publish | Handler::Spublish
            if queue.deferred.is_empty() && channels::can_sequence(call) =>
        {
            let program = channels::program_of(call)?;
            queue.admit(program.bytes())?;
            queue.writes = true;
            queue.commands.push(program);
            return Ok(());
        }
        Handler::Script
            if call.is(1, "LOAD") && mds_exec::check(&call.command.share(2)).is_ok() =>
        {
            // The commands behind it may name it.
            call.shared.scripts.add(&call.command.share(2));
        }
        _ if matches!(name, "DBSIZE" | "KEYS" | "SCAN") && queue.takes_listing(space) => {
            return queue.put_listing(call, name);
        }
        _ if spec.has(Flags::DEFERRED) => {
            let reads = row.has(Flags::READONLY) && spec.handler != Handler::Lolwut;
            if matches!(spec.handler, Handler::FlushDb | Handler::FlushAll) {
                queue.note_flush(call, spec);
            }
            queue.has_deferred_write |= is_held_write(row);
            queue.looking = reads.then_some(name).or(queue.looking);
        }
        _ if !spec.is_runnable() => return refusal(),
        _ => {
            let words = (0..call.len()).map(|it| call.command.share(it));
            let program = Program::command(spec, words.collect());
            spec.check(program.words())?;
            keyed::check_found(call, &program)?;
            let keys = keyed::keys_of(spec, program.words());
            return queue.put(space, program, keys);
        }
    }
    queue.defer(DeferredStep::Command(call.command.clone()))
}

/// A command after `MULTI` was wrong.
pub(super) fn break_off(conn: &mut Conn) {
    if let Some(queue) = &mut conn.transaction.queue {
        queue.is_broken = true;
        (queue.commands, queue.bytes) = (Vec::new(), 0);
        queue.scripts.clear();
        queue.texts.clear();
        queue.keys.clear();
    }
}

/// What a `WATCH` has found. Where it could not look, that is a version which no key has: an `EXEC`
/// behind it in a pipeline must not go through unguarded.
pub(crate) fn watched(now: Now, read: &Result<Outcome, RequestError>) -> Watched {
    match read {
        Ok(Outcome::Read {
            version: Some(version),
            value: Some(value),
            collection,
            ..
        }) if FieldTimes::of(&body_of(*collection, value.clone())).is_some() => {
            Watched::Fields(*version, now.wall_ms())
        }
        Ok(Outcome::Read { version, value, .. }) => Watched::of(*version, value.is_some()),
        _ => Watched::Version(Version {
            hlc: Hlc(u64::MAX),
            ..Version::default()
        }),
    }
}

/// Notes what is at a key from now on.
pub(crate) fn begin_watch(conn: &mut Conn, space: Space, key: Bytes, was: Watched) {
    conn.transaction.watches.push(Watch { space, key, was });
}

/// What is to be done for `EXEC`.
pub(crate) fn execute(now: Now, seed: u64, conn: &mut Conn, queue: Queue, replicas: u8) -> Action {
    let watches = std::mem::take(&mut conn.transaction.watches);
    let said = |reply| Action::Answer(Answer::Reply(reply));
    let refuse = |why: &'static str| said(Reply::Error(why.into()));
    let space = queue.space.unwrap_or(conn.space);
    if queue.is_broken {
        return refuse(DISCARDED);
    }
    if watches.iter().any(|watch| watch.space != space) {
        return refuse(
            "EXECABORT Transaction discarded because a watched key is in another \
        database",
        );
    }
    if !queue.deferred.is_empty() {
        conn.begin_deferred(queue.deferred, space);
    }
    if let Some(deferred) = &mut conn.transaction.deferred {
        deferred.set_flush_copies(queue.flush_copies, space);
        deferred.flushall = queue.flushall;
    }
    let mut keys = queue.keys;
    keys.extend(watches.iter().map(|watch| watch.key.clone()));
    let watched = watches.into_iter().map(|watch| (watch.key, watch.was));
    let mut commands = queue.commands;
    if let Some(user) = conn
        .auth
        .user
        .as_ref()
        .filter(|user| !user.may_do_everything())
    {
        let user = user.in_database(space.database().unwrap_or(0));
        for command in &mut commands {
            if let Some(words) = command
                .spec()
                .and_then(|spec| user.confine(spec, command.words()))
            {
                *command = Program::builtin(words);
            }
        }
    }
    let transaction = Transaction::new(commands, watched.collect());
    let program = Program::from(transaction);
    let mut keys: Vec<Bytes> = keys.into_iter().collect();
    let (is_cluster, is_traced) = (space == Space::Cluster, queue.is_traced);
    if let Some(queries) = ScriptQueries::new(&keys, &program, is_cluster, replicas, is_traced) {
        return Action::run(Job::ScriptQueries(queries));
    }
    if keys.is_empty() {
        // A script among them may ask for keys that nobody has named.
        match keyed::run_without_keys(now, seed, &program) {
            Ok(reply) => return said(reply),
            Err(found) => keys = keyed::each_once(found),
        }
    }
    match queue.writes || program.is_versioned() {
        true => keyed::update(keys, program, replicas),
        false => keyed::read(keys, program),
    }
}

//! Runs the commands of a connection: parses and plans each, and starts it when the earlier ones
//! allow.
//!
//! Requests complete in any order; replies leave in the order of the commands. Each command has a
//! slot in its connection; a reply that comes early waits in it. In a database, the sequencer runs
//! a connection's commands in their [`order`], and consecutive short ones [`join`] one request.
//! On the Cluster port a command waits for earlier ones on the same key, and the commands behind it
//! wait too ([`hazards`]), unless it can share their request ([`coalesce`], [`batch`]).

pub(crate) mod action;
pub(crate) mod answer;
pub(crate) mod batch;
pub(crate) mod coalesce;
pub(crate) mod deferred;
pub(crate) mod hazards;
pub(crate) mod join;
pub(crate) mod libraries;
mod order;
pub(crate) mod pause;
pub(crate) mod results;

use bytes::{Bytes, BytesMut};
use mds_commands::Reply;
use mds_node::api::{Now, Op, Outcome, Request, RequestError, RequestOptions, Submit};
use mds_node::memory::LARGE_BYTES;
use mds_types::planted;

use self::action::Action;
use self::answer::Answer;
use self::batch::Joinable;
use self::coalesce::may_coalesce;
use self::deferred::DeferredStep;
use self::hazards::Access;
use self::results::Asked;
use crate::commands;
use crate::commands::Call;
use crate::connection::Conn;
use crate::connection::slots::Replies;
use crate::connection::space::Space;
use crate::front::{Pending, RespFront};
use crate::jobs::Job;
use crate::jobs::running::RunningJob;
use crate::shared::Shared;
use crate::slab::Key;
use crate::stats::Begun;

impl RespFront {
    /// Runs a connection's commands until there are no more, or one has to wait.
    pub(crate) fn advance(&mut self, now: Now, key: Key, core: &mut dyn Submit) {
        self.shared.latest_ns = now.mono_ns;
        self.shared.throttle.follow(core);
        if !self.has_configured_scripts {
            self.configure_scripts(core);
        }
        while let Some(action) = self.next_action(now, key, core) {
            let Some(conn) = self.conns.get_mut(key) else {
                return;
            };
            let database = order::sequenced(conn);
            let action = match database {
                Some(database) => order::through_sequencer(conn, database, action),
                None => action,
            };
            let has_to_wait = database.and_then(|it| order::has_to_wait(conn, it, &action));
            if has_to_wait.unwrap_or_else(|| !may_start(conn, &action)) {
                let unshared = match database {
                    Some(_) => Some(action),
                    None => self.share(key, action, core),
                };
                let Some(action) = unshared else {
                    continue;
                };
                if let Some(conn) = self.conns.get_mut(key) {
                    conn.input.stalled = Some(action);
                }
                break;
            }
            if matches!(action, Action::Publish(_)) && !core.may_publish(now) {
                conn.input.stalled = Some(action);
                conn.waits.is_waiting_for_links = true;
                self.publishers.push_back(key);
                break;
            }
            let has_more = !conn.input.bytes.is_empty() && database.is_none();
            let is_request_open = self.coalescer.open.is_some();
            if (is_request_open || !conn.input.bytes.is_empty())
                && let Some(bytes) = join::bytes_to_join(&action)
            {
                self.join(now, key, action, bytes, core);
                continue;
            }
            if is_request_open || !may_coalesce(&action) {
                self.submit_coalesced(now, core);
            }
            match has_more.then(|| Joinable::of(&action)).flatten() {
                Some(first) => self.start_batch(now, key, first, core),
                None => self.start(now, key, action, core),
            }
        }
        self.submit_coalesced(now, core);
        self.read_libraries(now, core);
        if let Some(conn) = self.conns.get_mut(key)
            && conn.input.stalled.is_some()
            && !self.command.is_empty()
        {
            std::mem::swap(&mut conn.input.stalled_command, &mut self.command);
        }
        self.command.clear();
        if let Some(conn) = self.conns.get_mut(key)
            && conn.input.bytes.is_empty()
        {
            // It may be the end of a large buffer.
            conn.input.bytes = BytesMut::new();
        }
        self.note_end_of_read(now, key);
        self.mark_dirty(key);
        self.maintain_tracking();
        self.feed_monitors();
        self.resume_others(now, core);
    }

    /// What the next command of a connection wants done.
    fn next_action(&mut self, now: Now, key: Key, core: &dyn Submit) -> Option<Action> {
        let conn = self.conns.get_mut(key)?;
        self.shared.memory.update_pressure();
        if conn.ending
            || conn.is_cut
            || conn.waits.holds_next_command()
            || conn.is_full(self.shared.pipeline_max(conn))
            || conn.output.is_high(self.shared.memory.pause_bytes())
        {
            return None;
        }
        if let Some(action) = conn.input.stalled.take() {
            if self.command.is_empty() {
                std::mem::swap(&mut conn.input.stalled_command, &mut self.command);
            }
            conn.input.stalled_command.clear();
            if !conn.auth.is_user_changed {
                return Some(action);
            }
            let mut call = Call {
                now,
                command: &self.command,
                conn,
                shared: &mut self.shared,
                view: core.view(),
                core,
            };
            return Some(commands::replan(&mut call, action));
        }
        if conn.is_at_fence() {
            return None;
        }
        conn.waits.is_fenced = false;
        let parsed = match conn
            .transaction
            .deferred
            .as_mut()
            .and_then(|deferred| deferred.next_step())
        {
            Some(DeferredStep::Failed(reply)) => {
                conn.slots.begun = Begun::default();
                return Some(Action::Answer(Answer::Reply(reply)));
            }
            Some(DeferredStep::Command(command)) => {
                self.command = command;
                Ok(true)
            }
            None if !conn.input.stalled_command.is_empty() => {
                self.command = std::mem::take(&mut conn.input.stalled_command);
                Ok(true)
            }
            None => conn
                .input
                .parser
                .next(&mut conn.input.bytes, &mut self.command),
        };
        match parsed {
            Ok(true) if self.shared.libraries.holds(now, key, conn, &self.command) => {
                conn.input.stalled_command = std::mem::take(&mut self.command);
                None
            }
            Ok(true)
                if (self.shared.pause).holds(
                    now,
                    conn,
                    &self.command,
                    &mut self.shared.scripts,
                    &self.shared.libraries,
                ) =>
            {
                conn.input.stalled_command = std::mem::take(&mut self.command);
                conn.waits.is_held = true;
                self.shared.pause.conns.push(key);
                None
            }
            Ok(true) => {
                self.shared.stats.total_commands += u64::from(conn.transaction.deferred.is_none());
                conn.client.active = now;
                conn.input.command_bytes =
                    (conn.input.command_bytes / 8 * 7).max(self.command.bytes());
                if self.command.arg(0).eq_ignore_ascii_case(b"INFO") {
                    self.shared.stats.client_counts = self.count_clients();
                }
                let conn = self.conns.get_mut(key)?;
                let mut call = Call {
                    now,
                    command: &self.command,
                    conn,
                    shared: &mut self.shared,
                    view: core.view(),
                    core,
                };
                Some(commands::plan(&mut call))
            }
            Ok(false) if conn.input.is_closed => {
                conn.end_before(conn.slots.next_slot());
                None
            }
            Ok(false) => {
                // Its buffer may have to be copied when it grows.
                let bytes = conn.input.bytes.len();
                if bytes > LARGE_BYTES && !self.shared.memory.node.admits(bytes) {
                    conn.input.parser.discard(&mut conn.input.bytes);
                }
                None
            }
            Err(error) => {
                conn.end_with(Reply::Error(error.to_string().into()));
                None
            }
        }
    }

    fn start(&mut self, now: Now, key: Key, action: Action, core: &mut dyn Submit) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        let space = conn.space;
        match action {
            Action::Answer(answer) => answer_now(conn, &mut self.shared, now, answer),
            Action::Quit => conn.end_with(Reply::Ok),
            Action::AskAllNodes(asked) => self.ask_all_nodes(now, key, *asked, core),
            Action::Monitor => {
                conn.is_monitor = true;
                let id = conn.id;
                self.reply_now(now, key, Reply::Ok);
                // It does not see the commands before its own.
                self.feed_monitors();
                self.shared.monitors.ids.insert(id);
            }
            Action::Shutdown => {
                // As in Redis, the connection ends when the server does.
                conn.reserve_slot();
                conn.waits.is_waiting_for_errand = true;
                conn.waits.is_waiting_for_shutdown = true;
                self.is_shutdown_wanted = true;
            }
            Action::SendRdb(request) => {
                if let Some(link) = request.link.clone() {
                    // Its acknowledgements are still read, but the stream is all that it gets.
                    conn.client.is_replica = true;
                    conn.slots.want_replies(Replies::None);
                    let news = self.shared.replica_links.begin(conn.id, link);
                    self.shared.peers.outgoing.push(news);
                } else {
                    conn.reserve_slot();
                    conn.waits.is_waiting_for_errand = true;
                }
                self.wanted_rdbs.push((conn.id, *request));
            }
            Action::AwaitOffset(reply) => self.await_offset(now, key, reply, core),
            Action::AwaitReplica(timeout_ms) => self.await_replica(now, key, timeout_ms, core),
            Action::Ask {
                op,
                access,
                key: name,
                then,
            } => {
                let is_pipelined = matches!(access, Access::Ordered(_))
                    && (conn.hazards.is_busy() || matches!(op, Op::Get { .. }));
                let is_read_command = then.is_read_command();
                let has_ttl = then.has_ttl();
                conn.hazards.enter(std::slice::from_ref(&name), access);
                let asked = Asked {
                    slot: conn.reserve_slot(),
                    key: name,
                    space,
                    access,
                    then,
                    sharing: Vec::new(),
                };
                let options = RequestOptions {
                    is_pipelined,
                    is_read_command,
                    has_ttl,
                    connection: conn.id,
                    ..conn.session.options(&op)
                };
                let request = request_of((op, space), options, core);
                let pending = self.pending.insert(Pending::Single { conn: key, asked });
                self.coalescer.requests.push((pending, request));
            }
            Action::Exec(mut queue, replicas) => {
                queue.recheck(now, conn, &mut self.shared.refusals);
                let mut action =
                    commands::execute(now, self.shared.random.draw(), conn, *queue, replicas);
                if let Some(database) = order::sequenced(conn) {
                    action = order::through_sequencer(conn, database, action);
                }
                self.start(now, key, action, core);
            }
            Action::Listen(listening) => self.listen(now, key, listening, core),
            Action::Publish(message) => self.publish(now, key, message, core),
            Action::Configure(changes) => {
                let slot = conn.reserve_slot();
                self.configure(now, key, slot, *changes, core);
            }
            Action::Errand(errand, after) => self.begin_errand(key, errand, after),
            Action::Run(mut job) => {
                job.set_seed(self.shared.random.draw());
                if let Job::Census(census) = &mut *job {
                    census.begin(now, &mut self.shared.keyspaces);
                }
                let (keys, access) = job.keys();
                conn.hazards.enter(keys, access);
                let running = RunningJob::new(key, conn.reserve_slot(), space, *job, core);
                let reads_one_key = running.job.only_read().is_some();
                let is_census = matches!(running.job, Job::Census(_));
                let waits = running.job.waits();
                let job = self.jobs.insert(running);
                conn.waits.blocked = waits.then_some(job);
                if is_census {
                    self.censuses.push(job);
                }
                if reads_one_key {
                    self.coalescer.snapshots.push(job);
                }
                let mut wanted = std::mem::take(&mut self.wanted);
                if let Some(running) = self.jobs.get_mut(job) {
                    running.job.start(now, &mut wanted);
                }
                self.advance_job(now, job, wanted, core);
            }
        }
    }

    /// Answers the command in hand with this.
    pub(crate) fn reply_now(&mut self, now: Now, key: Key, reply: Reply) {
        if let Some(conn) = self.conns.get_mut(key) {
            answer_now(conn, &mut self.shared, now, Answer::Reply(reply));
        }
    }

    /// After an answer: says that there is output, and runs commands that had to wait.
    pub(crate) fn resume(&mut self, now: Now, key: Key, core: &mut dyn Submit) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        self.shared.latest_ns = now.mono_ns;
        self.shared.throttle.count(conn);
        if conn.has_more() {
            self.advance(now, key, core);
        } else if conn.output.has_bytes()
            || conn.caching.tracking.is_some()
            || conn.ending
            || conn.input.is_closed
            || conn.waits.is_fenced
        {
            self.mark_dirty(key);
        }
    }
}

/// Answers the command in hand.
pub(crate) fn answer_now(conn: &mut Conn, shared: &mut Shared, now: Now, answer: Answer) {
    shared
        .refusals
        .note_script_errors(now, conn, conn.slots.begun, &answer);
    let took_us = shared.stats.answered(now, conn.slots.begun, false, &answer);
    let stats = &mut shared.stats;
    let script = conn.slots.script.as_deref();
    stats.log(
        now,
        conn,
        (conn.slots.begun, script, &[]),
        (took_us, &answer),
    );
    conn.answer_now(answer);
}

/// Answers a command on these keys, whose client may have waited for others.
pub(crate) fn answer_later(
    conn: &mut Conn,
    shared: &mut Shared,
    now: Now,
    slot: u64,
    (keys, waited): (&[Bytes], bool),
    mut answer: Answer,
) {
    let begun = conn.slots.begun_of(slot);
    if let Some(row) = begun.row() {
        shared.last_reads.apply(now, conn, (row, keys), &mut answer);
    }
    shared
        .refusals
        .note_script_errors(now, conn, begun, &answer);
    let stats = &mut shared.stats;
    let took_us = stats.answered(now, begun, waited, &answer);
    let script = conn.slots.script_of(slot);
    stats.log(now, conn, (begun, script, keys), (took_us, &answer));
    conn.answer(slot, answer);
}

/// Whether a command may start beside those of its connection that are in flight.
fn may_start(conn: &Conn, action: &Action) -> bool {
    match action {
        Action::Answer(_) | Action::Quit | Action::AskAllNodes(_) => true,
        Action::Ask {
            op, key, access, ..
        } => {
            conn.hazards.allows_all(std::slice::from_ref(key), *access)
                || planted!(PipelinedWritesRace)
                    && matches!(op, Op::Put { .. })
                    && conn.hazards.are_all(Access::Write)
                || planted!(PipelinedReadsRace)
                    && matches!(op, Op::Get { .. })
                    && conn.hazards.are_all(Access::Read)
        }
        // These take the next answer for their own, or write to the client at once.
        Action::Exec(..) | Action::Monitor | Action::Shutdown | Action::SendRdb(_) => {
            conn.is_settled()
        }
        Action::Listen(_)
        | Action::AwaitOffset(_)
        | Action::AwaitReplica(_)
        | Action::Publish(_)
        | Action::Configure(_)
        | Action::Errand(..) => conn.hazards.allows_everything(),
        // It counts the keys that earlier commands write.
        Action::Run(job) if matches!(**job, Job::Census(_)) => !conn.hazards.is_busy(),
        Action::Run(job) => {
            let (keys, access) = job.keys();
            conn.hazards.allows_all(keys, access)
        }
    }
}

/// A request with the names that its keys have in the cluster.
pub(crate) fn request_of(
    (op, space): (Op, Space),
    options: RequestOptions,
    core: &dyn Submit,
) -> Request {
    let config = core.view().config.as_ref();
    let op = space.inner(op, config.map_or(1, |config| config.partition_count));
    Request { op, options }
}

/// The version that an answer lets the client know of.
pub(crate) fn version_of(result: &Result<Outcome, RequestError>) -> Option<mds_types::Version> {
    match result {
        Ok(Outcome::Read { version, .. }) => *version,
        Ok(Outcome::Written { version, .. } | Outcome::Updated { version, .. }) => Some(*version),
        Err(RequestError::Unknown { stamp, .. }) => Some(stamp.version),
        _ => None,
    }
}

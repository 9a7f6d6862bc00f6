//! The front-end itself: connections in, requests out, replies back in order.
//!
//! It is driven by a shell (sockets) and a core (the database), and does nothing by itself: see
//! [`Frontend`]. All commands of one read are parsed and submitted in one go, all replies of a turn
//! leave in one buffer.
//!
//! # Order
//!
//! Requests complete in any order; replies leave in the order of the commands. Each command has a
//! slot in its connection; a reply that comes early waits in it. In a database, the sequencer runs
//! a connection's commands in their [`order`]. On the Cluster port a command waits for earlier ones
//! on the same key, and the commands behind it wait too ([`Hazards`](super::hazards)), unless it
//! can share their request ([`batch`](super::batch), [`series`](super::series)).
//!
//! # Bounds
//!
//! Requests in flight for all connections: the window of the [`throttle`](super::throttle).
//! Commands in flight per connection: `PIPELINE_MAX`. Requests in flight per command:
//! `GATHER_IN_FLIGHT_MAX` and `WALK_IN_FLIGHT_MAX`. Input per connection: what one read gave plus
//! one unfinished command (`COMMAND_BYTES_MAX`). Output: `OUTPUT_BYTES_PAUSE`; beyond it nothing
//! more is done for the connection, unless its client takes nothing at all. Such a client is
//! writing all of its pipeline before it reads, and gets as much as there is room for:
//! [`ClientSettings::untaken_bytes_max`] for all connections together. Whoever wants more is ended,
//! with an error behind the replies that it has.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mds_cluster::state::Access;
use mds_commands::Reply;
use mds_node::activity::{Activity, Topic};
use mds_node::api::{Now, Op, Outcome, Request, RequestError, RequestOptions, Submit, Tag};
use mds_node::front::{
    Caller, ChangeReport, Endpoint, Errand, ErrandDone, ErrandError, Frontend, Layout,
    LayoutParser, RdbOptions, Task, TaskResult, UnencodedOutput,
};
use mds_node::memory::{LARGE_BYTES, Memory, Pressure};
use mds_node::wire::{News, Publish};
use mds_types::{NodeId, planted};

use super::action::{Action, Then};
use super::answer::Answer;
use super::batch::{Batch, is_batched};
use super::codec::Command;
use super::commands::{Call, Shared};
use super::conn::Conn;
use super::connection_ids::ConnectionIds;
use super::epilogue::Aside;
use super::errands::Running;
use super::failover::SentinelSettings;
use super::hazards::Access;
use super::jobs::Job;
use super::long_reads::LongReads;
use super::pressure::HARMLESS_BYTES;
use super::running::RunningJob;
use super::series::{Joinable, Series};
use super::settings::ClientSettings;
use super::slab::{Key, Slab};
use super::space::Space;
use super::tally::{Begun, Tally};
use super::usage::UsageGauge;
use super::{commands, order};

/// Whoever has to log in has so much time for it. More than people need who type.
const LOGIN_WITHIN: Duration = Duration::from_secs(60);

const LOGIN_TIME_OVER: &str = "NOAUTH Authentication required. The connection is closed because \
    the login timed out";

/// When there is no room for more replies, clients that take nothing are ended after this long.
const UNTAKEN_WAIT_MAX: Duration = Duration::from_secs(2);

/// The Redis front-end of one node.
#[derive(Debug)]
pub struct RespFront {
    pub(super) conns: Slab<Conn>,
    pub(super) by_id: ConnectionIds,
    pub(super) pending: Slab<Pending>,
    pub(super) jobs: Slab<RunningJob>,
    /// Those of them that count keys for a client who will not wait for long.
    pub(super) censuses: Vec<Key>,
    pub(super) errands: Slab<Running>,
    /// Those that nobody has taken yet.
    pub(super) wanted_errands: Vec<(u64, Errand)>,
    /// Clients that have not logged in, and until when they have to, monotonic nanoseconds.
    strangers: VecDeque<(u64, Key)>,
    dirty: Vec<u64>,
    /// Connections that `CLIENT UNBLOCK` has answered, and that may have further commands.
    pub(super) unblocked: Vec<Key>,
    /// The waits of blocked clients that have left, or were unblocked. The core has not heard yet.
    pub(super) cancelled_waits: Vec<Tag>,
    /// Whether unblocked or paused connections are being resumed: that must not nest.
    pub(super) is_resuming: bool,
    is_shutdown_wanted: bool,
    wanted_rdbs: Vec<(u64, RdbOptions)>,
    /// The command in hand; kept for its memory.
    command: Command,
    /// Requests that a job wants to submit; kept for its memory.
    pub(super) wanted: Vec<(u32, Op)>,
    pub(super) batch: Batch,
    pub(super) long_reads: LongReads,
    pub(super) shared: Shared,
}

/// A request in flight.
#[derive(Debug)]
pub(super) enum Pending {
    /// All that a command asked.
    Single {
        conn: Key,
        slot: u64,
        key: Bytes,
        space: Space,
        access: Access,
        then: Then,
        /// Later commands that get the same answer, with their slots.
        sharing: Vec<(u64, Then)>,
    },
    /// Several commands as one.
    Series(Box<Series>),
    /// A part of what a job asked.
    Part { job: Key, part: u32 },
}

impl RespFront {
    /// A front-end without connections. `seed` feeds `RANDOMKEY`, and nothing else.
    pub fn new(seed: u64) -> RespFront {
        RespFront::with_settings(seed, ClientSettings::default())
    }

    /// A front-end without connections, with settings of its own.
    pub fn with_settings(seed: u64, settings: ClientSettings) -> RespFront {
        RespFront {
            conns: Slab::new(),
            by_id: ConnectionIds::default(),
            pending: Slab::new(),
            jobs: Slab::new(),
            censuses: Vec::new(),
            errands: Slab::new(),
            wanted_errands: Vec::new(),
            strangers: VecDeque::new(),
            dirty: Vec::new(),
            unblocked: Vec::new(),
            cancelled_waits: Vec::new(),
            is_resuming: false,
            is_shutdown_wanted: false,
            wanted_rdbs: Vec::new(),
            command: Command::default(),
            wanted: Vec::new(),
            batch: Batch::default(),
            long_reads: LongReads::default(),
            shared: Shared::new(seed, settings),
        }
    }

    /// Has `INFO` say what the process takes.
    pub fn with_gauge(mut self, gauge: UsageGauge) -> RespFront {
        self.shared.gauge = Some(gauge);
        self
    }

    /// Sets what Sentinel clients are told.
    pub fn with_sentinel(mut self, settings: SentinelSettings) -> RespFront {
        self.shared.failover.settings = settings;
        self
    }

    /// Keeps the clients within a memory limit.
    pub fn with_memory(mut self, memory: Memory) -> RespFront {
        self.shared.memory = memory;
        self
    }

    /// Open connections.
    pub fn connection_count(&self) -> usize {
        self.conns.len()
    }

    /// Requests in flight.
    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    fn conn_of(&self, id: u64) -> Option<&Conn> {
        self.conns.get(*self.by_id.get(&id)?)
    }

    /// Runs a connection's commands until there are no more, or one has to wait.
    fn advance(&mut self, now: Now, key: Key, core: &mut dyn Submit) {
        self.shared.latest_ns = now.mono_ns;
        self.shared.throttle.follow(core);
        while let Some(action) = self.next_action(now, key, core) {
            let Some(conn) = self.conns.get_mut(key) else {
                return;
            };
            let database = order::sequenced(conn, core.view().level);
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
                    conn.stalled = Some(action);
                }
                break;
            }
            let has_more = !conn.input.is_empty() && database.is_none();
            if !is_batched(&action) {
                self.submit_batch(now, core);
            }
            match has_more
                .then(|| Joinable::of(&action, core.view().level))
                .flatten()
            {
                Some(first) => self.start_series(now, key, first, core),
                None => self.start(now, key, action, core),
            }
        }
        self.submit_batch(now, core);
        if let Some(conn) = self.conns.get_mut(key)
            && conn.stalled.is_some()
            && !self.command.is_empty()
        {
            std::mem::swap(&mut conn.stalled_command, &mut self.command);
        }
        self.command.clear();
        if let Some(conn) = self.conns.get_mut(key)
            && conn.input.is_empty()
        {
            // It may be the end of a large buffer.
            conn.input = BytesMut::new();
        }
        self.mark_dirty(key);
        self.tend_caches();
        self.feed_monitors();
        self.resume_others(now, core);
    }

    /// What the next command of a connection wants done.
    pub(super) fn next_action(&mut self, now: Now, key: Key, core: &dyn Submit) -> Option<Action> {
        let conn = self.conns.get_mut(key)?;
        self.shared.pressure = self.shared.memory.pressure();
        if conn.ending
            || conn.is_cut
            || conn.is_held
            || conn.is_waiting_for_errand
            || conn.is_full(self.shared.pipeline_max(conn))
            || conn.is_output_high(self.shared.pause_bytes())
        {
            return None;
        }
        if let Some(action) = conn.stalled.take() {
            if self.command.is_empty() {
                std::mem::swap(&mut conn.stalled_command, &mut self.command);
            }
            conn.stalled_command.clear();
            if !conn.is_user_changed {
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
        conn.is_fenced = false;
        let parsed = match conn
            .epilogue
            .as_mut()
            .and_then(|epilogue| epilogue.next_step())
        {
            Some(Aside::Failed(reply)) => {
                conn.begun = Begun::default();
                return Some(Action::Answer(Answer::Reply(reply)));
            }
            Some(Aside::Command(command)) => {
                self.command = command;
                Ok(true)
            }
            None if !conn.stalled_command.is_empty() => {
                self.command = std::mem::take(&mut conn.stalled_command);
                Ok(true)
            }
            None => conn.parser.next(&mut conn.input, &mut self.command),
        };
        match parsed {
            Ok(true) if self.shared.is_paused(now, conn, &self.command) => {
                conn.stalled_command = std::mem::take(&mut self.command);
                conn.is_held = true;
                self.shared.pause.hold_connection(key);
                None
            }
            Ok(true) => {
                self.shared.commands += u64::from(conn.epilogue.is_none());
                conn.active = now;
                conn.command_bytes = (conn.command_bytes / 8 * 7).max(self.command.bytes());
                if self.command.arg(0).eq_ignore_ascii_case(b"INFO") {
                    self.shared.client_counts = self.count_clients();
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
            Ok(false) if conn.is_input_closed => {
                conn.end_before(conn.next_slot());
                None
            }
            Ok(false) => {
                // Its buffer may have to be copied when it grows.
                let bytes = conn.input.len();
                if bytes > LARGE_BYTES && !self.shared.memory.admits(bytes) {
                    conn.parser.discard(&mut conn.input);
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
            Action::Quit => {
                conn.end_with(Reply::Ok);
            }
            Action::ClientList(which) => {
                let list = Reply::verbatim(self.client_list(now, &which).into());
                self.reply_now(now, key, list);
            }
            Action::ClientKill(which, is_one) => self.kill(now, key, &which, is_one),
            Action::ClientUnblock { id, is_error } => {
                let was_blocked = self.unblock(now, id, is_error);
                self.reply_now(now, key, Reply::Integer(was_blocked.into()));
            }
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
                conn.is_waiting_for_errand = true;
                self.is_shutdown_wanted = true;
            }
            Action::SendRdb => {
                conn.reserve_slot();
                conn.is_waiting_for_errand = true;
                self.wanted_rdbs.push((conn.id, conn.rdb_options));
            }
            Action::Ask {
                op,
                access,
                key: name,
                then,
            } => {
                let is_pipelined = matches!(access, Access::Ordered(_))
                    && (conn.hazards.is_busy() || matches!(op, Op::Get { .. }));
                let is_read_command = matches!(then, Then::Value | Then::Read(_));
                let has_ttl = matches!(then, Then::Written { has_ttl: true });
                conn.hazards.enter(std::slice::from_ref(&name), access);
                let pending = Pending::Single {
                    conn: key,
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
                    ..conn.options(&op)
                };
                let request = request_of((op, space), options, core);
                let pending = self.pending.insert(pending);
                self.batch.requests.push((pending, request));
            }
            Action::Exec(mut queue, replicas) => {
                queue.recheck(now, conn, &mut self.shared.refusals);
                let level = core.view().level;
                let mut action = commands::execute(now, conn, *queue, replicas, level);
                if let Some(database) = order::sequenced(conn, level) {
                    action = order::through_sequencer(conn, database, action);
                }
                self.start(now, key, action, core);
            }
            Action::Listen(listening) => {
                let all = commands::listen(conn, &mut self.shared.subscriptions, listening);
                let mut all = all.into_iter();
                // In a transaction the command has one place, and further replies follow `EXEC`'s.
                let is_queued = conn.epilogue.is_some();
                if let Some(first) = all.next() {
                    answer_now(conn, &mut self.shared, now, Answer::Reply(first));
                }
                for said in all {
                    match is_queued {
                        true => self.shared.push(conn, &said),
                        false => conn.answer_now(Answer::Reply(said)),
                    }
                }
            }
            Action::Publish(message) => self.publish(now, key, message, core),
            Action::ChooseEvents(events) => {
                core.choose_events(now, events);
                self.reply_now(now, key, Reply::Ok);
            }
            Action::Errand(errand, after) => self.begin_errand(key, errand, after),
            Action::Run(mut job) => {
                if let Job::Snapshot(snapshot) = &mut *job {
                    snapshot.pages = core.pages().cloned();
                }
                match job.keys() {
                    Some((keys, access)) => conn.hazards.enter(keys, access),
                    None => conn.hazards.enter_everything(),
                }
                let running = RunningJob {
                    conn: key,
                    slot: conn.reserve_slot(),
                    in_flight: 0,
                    collected_bytes: 0,
                    is_answered: false,
                    space: conn.space,
                    job: *job,
                    following: VecDeque::new(),
                };
                let reads_one_key = running.job.only_read().is_some();
                let is_census = matches!(running.job, Job::Census(_));
                if is_census {
                    self.shared
                        .keyspaces
                        .of(running.job.space(running.space))
                        .begin(now);
                }
                let waits = running.job.waits();
                let job = self.jobs.insert(running);
                conn.blocked = waits.then_some(job);
                if is_census {
                    self.censuses.push(job);
                }
                if reads_one_key {
                    self.batch.snapshots.push(job);
                }
                let mut wanted = std::mem::take(&mut self.wanted);
                if let Some(running) = self.jobs.get_mut(job) {
                    running.job.start(now, &mut wanted);
                }
                self.go_on(now, job, wanted, core);
            }
        }
    }

    pub(super) fn mark_dirty(&mut self, key: Key) {
        self.track(key);
        self.note_output(key);
    }

    /// Has the shell look at the output of a connection.
    pub(super) fn note_output(&mut self, key: Key) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        self.shared.limit_output(conn);
        self.shared.throttle.count(conn);
        if !std::mem::replace(&mut conn.dirty, true) {
            self.dirty.push(conn.id);
        }
    }
}

/// How much of a long reply is encoded at a time.
fn piece_bytes(memory: &Memory) -> usize {
    match memory.pressure() {
        Pressure::Low => usize::MAX,
        Pressure::High | Pressure::Critical => HARMLESS_BYTES,
    }
}

/// Answers the command in hand.
fn answer_now(conn: &mut Conn, shared: &mut Shared, now: Now, answer: Answer) {
    shared.note_refused_script(now, conn, conn.begun, &answer);
    let took_us = shared.tally.answered(now, conn.begun, false, &answer);
    let tally = &mut shared.tally;
    tally.log(now, conn, (conn.begun, &[]), (took_us, &answer));
    conn.answer_now(answer);
}

/// Answers a command on these keys, whose client may have waited for others.
pub(super) fn answer_later(
    conn: &mut Conn,
    shared: &mut Shared,
    now: Now,
    slot: u64,
    (keys, waited): (&[Bytes], bool),
    mut answer: Answer,
) {
    let begun = conn.begun(slot);
    if let Some(row) = begun.row() {
        shared.last_reads.apply(now, conn, (row, keys), &mut answer);
    }
    shared.note_refused_script(now, conn, begun, &answer);
    let tally = &mut shared.tally;
    let took_us = tally.answered(now, begun, waited, &answer);
    tally.log(now, conn, (begun, keys), (took_us, &answer));
    conn.answer(slot, answer);
}

/// Whether a command may start beside those of its connection that are in flight.
fn may_start(conn: &Conn, action: &Action) -> bool {
    match action {
        Action::Answer(_)
        | Action::Quit
        | Action::ClientList(_)
        | Action::ClientKill(..)
        | Action::ClientUnblock { .. } => true,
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
        Action::Exec(..)
        | Action::Listen(_)
        | Action::Monitor
        | Action::Shutdown
        | Action::SendRdb
        | Action::Publish(_)
        | Action::ChooseEvents(_)
        | Action::Errand(..) => conn.hazards.allows_everything(),
        Action::Run(job) => match job.keys() {
            Some((keys, access)) => conn.hazards.allows_all(keys, access),
            None => conn.hazards.allows_everything(),
        },
    }
}

/// A request with the names that its keys have in the cluster.
pub(super) fn request_of(
    (op, space): (Op, Space),
    options: RequestOptions,
    core: &dyn Submit,
) -> Request {
    let config = core.view().config.as_ref();
    let op = space.inner(op, config.map_or(1, |config| config.partition_count));
    Request { op, options }
}

/// The version that an answer lets the client know of.
pub(super) fn version_of(result: &Result<Outcome, RequestError>) -> Option<mds_types::Version> {
    match result {
        Ok(Outcome::Read { version, .. }) => *version,
        Ok(Outcome::Written { version, .. } | Outcome::Updated { version, .. }) => Some(*version),
        Err(RequestError::Unknown { stamp, .. }) => Some(stamp.version),
        _ => None,
    }
}

impl Frontend for RespFront {
    fn open(&mut self, conn: u64, peer: String) {
        self.open_in(Space::Cluster, conn, peer);
    }

    fn open_single(&mut self, conn: u64, peer: String) {
        self.open_in(Space::Database(0), conn, peer);
    }

    fn on_endpoint(&mut self, conn: u64, endpoint: Endpoint) {
        if let Some(conn) = self
            .by_id
            .get(&conn)
            .and_then(|key| self.conns.get_mut(*key))
        {
            conn.endpoint = Some(endpoint);
        }
    }

    fn on_rejected(&mut self) {
        self.shared.tally.rejected_connections += 1;
    }

    fn take_shutdown(&mut self) -> bool {
        std::mem::take(&mut self.is_shutdown_wanted)
    }

    fn take_rdb_requests(&mut self) -> Vec<(u64, RdbOptions)> {
        std::mem::take(&mut self.wanted_rdbs)
    }

    fn open_for(&mut self, conn: u64, caller: Caller) {
        let user = self.shared.users.find(caller.user.as_bytes());
        if user.is_some_and(|user| user.is_on) {
            let space = caller.database.map_or(Space::Cluster, Space::Database);
            self.open_in(space, conn, caller.peer);
            self.on_certificate(conn, &caller.user);
        }
    }

    /// Takes all of `input`: what is not a whole command yet is kept here.
    fn on_bytes(&mut self, now: Now, conn: u64, input: &mut BytesMut, core: &mut dyn Submit) {
        self.on_parsed(now, conn, (input, Layout::default()), core);
    }

    fn on_input_end(&mut self, conn: u64) {
        self.close_input(conn);
    }

    fn watches_input_end(&self, conn: u64) -> bool {
        self.conn_of(conn).is_some_and(Conn::watches_input_end)
    }

    fn layout_parser(&self) -> LayoutParser {
        super::layout::parse
    }

    fn on_parsed(
        &mut self,
        now: Now,
        conn: u64,
        (input, layout): (&mut BytesMut, Layout),
        core: &mut dyn Submit,
    ) {
        self.take_users(&core.view().access);
        let Some(&key) = self.by_id.get(&conn) else {
            input.clear();
            return;
        };
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        self.shared.started.get_or_insert(now);
        conn.opened.get_or_insert(now);
        if conn.ending {
            input.clear();
            return self.resume_others(now, core);
        }
        self.shared.tally.input_bytes += input.len() as u64;
        self.shared.memory.note(input.len());
        if !input.is_empty() {
            conn.progress_ns = now.mono_ns;
            conn.parser.parsed = layout.into();
            conn.input.unsplit(std::mem::take(input));
        }
        self.limit_blocked_input(key);
        self.advance(now, key, core);
    }

    fn on_done(
        &mut self,
        now: Now,
        tag: Tag,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        let Some(pending) = self.pending.remove(Key::from_u64(tag.id)) else {
            return;
        };
        (self.shared.throttle).on_done(now, Key::from_u64(tag.id), core);
        if matches!(result, Err(RequestError::Unavailable { .. })) {
            self.on_no_quorum(now, &pending, core);
        }
        match pending {
            Pending::Single {
                conn: key,
                slot,
                key: name,
                space,
                access,
                then,
                sharing,
            } => {
                if let Ok(Outcome::Evaluated { found, .. }) = &result {
                    let keys = match &then {
                        Then::Read(keys) => keys,
                        _ => std::slice::from_ref(&name),
                    };
                    for (key, found) in keys.iter().zip(found) {
                        self.note_found(now, space, key, *found, core);
                    }
                } else if then.looks_up() {
                    for _ in 0..=sharing.len() {
                        self.note_look(now, space, &name, &result, core);
                    }
                }
                let Some(conn) = self.conns.get_mut(key) else {
                    return;
                };
                conn.saw(version_of(&result));
                conn.hazards.leave(std::slice::from_ref(&name), access);
                if let Then::Watching(space) = &then {
                    let was = commands::watched(now, &result);
                    commands::begin_watch(conn, *space, name.clone(), was);
                }
                let keys = std::slice::from_ref(&name);
                let results = std::iter::repeat_n(result, sharing.len() + 1);
                let commands = std::iter::once((slot, then)).chain(sharing);
                let mut paged = VecDeque::new();
                for ((slot, then), result) in commands.zip(results) {
                    if let Some(job) = then.job_for_pages(&name, &result) {
                        paged.push_back((slot, job));
                        continue;
                    }
                    let answer = then.answer(now, &name, result);
                    answer_later(conn, &mut self.shared, now, slot, (keys, false), answer);
                }
                self.read_pages(now, key, space, paged, core);
                self.resume(now, key, core);
            }
            Pending::Series(series) => self.on_series_voted(now, series, result, core),
            Pending::Part { job, part } => {
                let Some(running) = self.jobs.get_mut(job) else {
                    return;
                };
                let key = running.conn;
                running.in_flight -= 1;
                if let Some(conn) = self.conns.get_mut(key) {
                    conn.saw(version_of(&result));
                }
                if let Some(name) = running.job.looks_up(part) {
                    let (space, name) = (running.space, name.clone());
                    for _ in 0..=running.following.len() {
                        self.note_look(now, space, &name, &result, core);
                    }
                }
                let Some(running) = self.jobs.get_mut(job) else {
                    return;
                };
                let space = running.job.space(running.space);
                let result = result.map(|outcome| space.outer(outcome));
                let result = self.shared.admit_part(running, result);
                let mut wanted = std::mem::take(&mut self.wanted);
                running.job.on_done(now, part, result, &mut wanted);
                self.shared.count_collected(running);
                self.go_on(now, job, wanted, core);
                self.resume(now, key, core);
                self.resume_long_reads(now, core);
            }
        }
    }

    fn on_users(&mut self, access: &Arc<Access>) {
        self.take_users(access);
    }

    /// Who has a certificate needs no password. One that names no user names nobody.
    fn on_certificate(&mut self, conn: u64, name: &str) {
        let user = self.shared.users.find(name.as_bytes());
        let user = user.filter(|user| user.is_on).cloned();
        let key = self.by_id.get(&conn).copied();
        if let (Some(user), Some(conn)) = (user, key.and_then(|key| self.conns.get_mut(key))) {
            conn.log_in(&user);
        }
    }

    fn take_errands(&mut self) -> Vec<(u64, Errand)> {
        std::mem::take(&mut self.wanted_errands)
    }

    fn client_of_errand(&self, number: u64) -> Option<u64> {
        self.errand_client(number)
    }

    fn on_workers(&mut self, clock: fn() -> u64) {
        self.long_reads.clock = Some(clock);
    }

    fn take_tasks(&mut self) -> Vec<Task> {
        self.long_reads.take_tasks()
    }

    fn on_task_done(&mut self, now: Now, result: TaskResult, core: &mut dyn Submit) {
        self.end_task(now, result, core);
    }

    fn on_errand(
        &mut self,
        now: Now,
        number: u64,
        done: Result<ErrandDone, ErrandError>,
        core: &mut dyn Submit,
    ) {
        self.end_errand(now, number, done, core);
    }

    fn on_other_request(&mut self, now: Now, op: &Op) {
        self.sample_request(now, op);
    }

    fn activity(&self, now: Now, topic: Topic) -> Option<Activity> {
        Some(self.report(now, topic))
    }

    fn on_time(&mut self, now: Now, core: &dyn Submit) {
        self.shared.hot_keys.on_time(now);
        self.shared.latest_ns = now.mono_ns;
        self.fail_over(now, core);
        self.answer_late_censuses(now);
        self.shed_clients(now);
        while let Some(&(until_ns, key)) = self.strangers.front()
            && until_ns <= now.mono_ns
        {
            self.strangers.pop_front();
            if let Some(conn) = self.conns.get_mut(key)
                && conn.user.is_none()
            {
                conn.end_with(Reply::Error(LOGIN_TIME_OVER.into()));
                self.mark_dirty(key);
            }
        }
        let Tally {
            input_bytes,
            output_bytes,
            ..
        } = self.shared.tally;
        let counted = [self.shared.commands, input_bytes, output_bytes];
        for (rate, counted) in self.shared.rates.iter_mut().zip(counted) {
            rate.look(now, counted);
        }
        self.invalidate_due(now);
    }

    fn start_due(&mut self, now: Now, core: &mut dyn Submit) {
        self.resume_others(now, core);
    }

    fn wants_changes(&self) -> bool {
        self.shared.trackers.wants_changes()
    }

    fn on_changes(&mut self, report: ChangeReport) {
        self.invalidate_changed(report);
    }

    fn on_published(&mut self, message: &Publish) {
        self.hand_out(message);
    }

    fn on_messages_lost(&mut self) {
        self.close_subscribers();
    }

    fn take_news(&mut self) -> Vec<News> {
        self.shared.take_news()
    }

    fn all_news(&self) -> Vec<News> {
        self.shared.all_news()
    }

    fn on_news(&mut self, from: NodeId, news: News) {
        self.shared.on_news(from, news);
    }

    fn take_dirty(&mut self) -> Vec<u64> {
        let next = Vec::with_capacity(self.dirty.len());
        let dirty = std::mem::replace(&mut self.dirty, next);
        for id in &dirty {
            if let Some(conn) = self.by_id.get(id).and_then(|&key| self.conns.get_mut(key)) {
                conn.dirty = false;
            }
        }
        dirty
    }

    fn take_output(&mut self, conn: u64) -> Option<BytesMut> {
        let conn = self.conns.get_mut(*self.by_id.get(&conn)?)?;
        let output = conn.take_output(piece_bytes(&self.shared.memory))?;
        self.shared.memory.note(output.len());
        self.shared.tally.output_bytes += output.len() as u64;
        Some(output)
    }

    fn on_io_thread(&mut self, conn: u64) {
        if let Some(conn) = (self.by_id.get(&conn)).and_then(|key| self.conns.get_mut(*key)) {
            conn.output.defer_more();
        }
    }

    fn take_unencoded(&mut self, conn: u64) -> Option<Box<dyn UnencodedOutput>> {
        let conn = self.conns.get_mut(*self.by_id.get(&conn)?)?;
        let output = (conn.output).take_unencoded(piece_bytes(&self.shared.memory))?;
        self.shared.tally.output_bytes += output.bytes() as u64;
        Some(Box::new(output))
    }

    fn set_backlog(&mut self, conn: u64, bytes: usize) {
        if let Some(conn) = self
            .by_id
            .get(&conn)
            .and_then(|&key| self.conns.get_mut(key))
        {
            if bytes == 0 || bytes < conn.backlog {
                conn.progress_ns = self.shared.latest_ns;
            }
            conn.set_backlog(bytes);
            let untaken = conn.untaken_bytes();
            self.shared.untaken_bytes += untaken;
            self.shared.untaken_bytes -= std::mem::replace(&mut conn.counted, untaken);
        }
    }

    fn is_paused(&self, conn: u64) -> bool {
        let pause_bytes = self.shared.pause_bytes();
        self.conn_of(conn)
            .is_none_or(|conn| conn.is_paused(pause_bytes, self.shared.pipeline_max(conn)))
    }

    fn is_untaken(&self, conn: u64) -> bool {
        let pause_bytes = self.shared.pause_bytes();
        self.conn_of(conn)
            .is_some_and(|conn| !conn.ending && conn.is_output_high(pause_bytes))
    }

    fn on_untaken(&mut self, conn: u64, still: Duration) {
        let room = self.shared.room_for_replies();
        let Some(&key) = self.by_id.get(&conn) else {
            return;
        };
        if room > 0 {
            if let Some(conn) = self.conns.get_mut(key) {
                conn.allow_more(room);
            }
        } else if still >= UNTAKEN_WAIT_MAX {
            self.end_greatest(key);
        }
    }

    fn is_serving(&self, conn: u64) -> bool {
        self.conn_of(conn).is_some_and(Conn::is_serving)
    }

    fn idle_max(&self) -> Option<Duration> {
        self.shared.settings.idle_max
    }

    fn keepalive(&self) -> Option<Duration> {
        self.shared.keepalive
    }

    fn clients_max(&self) -> usize {
        self.shared.clients_max
    }

    fn wants_close(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(Conn::wants_close)
    }

    fn is_idle(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(Conn::is_idle)
    }

    fn must_close_now(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(Conn::must_close_now)
    }

    /// Answers to requests of this connection that still come are dropped; writes that were
    /// submitted are not undone.
    fn close(&mut self, conn: u64) {
        self.close_input(conn);
        if let Some(key) = self.by_id.remove(&conn)
            && let Some(mut conn) = self.conns.remove(key)
        {
            self.shared.open_ids.remove(&conn.id);
            self.shared.monitors.ids.remove(&conn.id);
            commands::forget_listener(&mut conn, &mut self.shared.subscriptions);
            self.shared.untaken_bytes -= conn.counted;
            self.shared.throttle.forget(&conn);
        }
    }
}

impl RespFront {
    fn open_in(&mut self, space: Space, conn: u64, peer: String) {
        let untaken_bytes_max = self.shared.settings.untaken_bytes_max;
        let mut opened = Conn::new(conn, peer, untaken_bytes_max, space);
        opened.log_out(&self.shared.users);
        let is_stranger = opened.user.is_none();
        let key = self.conns.insert(opened);
        if is_stranger {
            let until_ns = self.shared.latest_ns + LOGIN_WITHIN.as_nanos() as u64;
            self.strangers.push_back((until_ns, key));
        }
        self.shared.open_ids.insert(conn);
        if let Some(old) = self.by_id.insert(conn, key) {
            self.conns.remove(old);
        }
        self.shared.connections += 1;
    }

    /// Answers the command in hand with this.
    pub(super) fn reply_now(&mut self, now: Now, key: Key, reply: Reply) {
        if let Some(conn) = self.conns.get_mut(key) {
            answer_now(conn, &mut self.shared, now, Answer::Reply(reply));
        }
    }

    /// There is no room for the replies that a client wants before it reads any: ends it, or the
    /// one that has left more unread.
    fn end_greatest(&mut self, wanting: Key) {
        let untaken = |key: &Key| self.conns.get(*key).map_or(0, Conn::untaken_bytes);
        let greatest = self.by_id.values().copied().max_by_key(untaken);
        let greatest = greatest.filter(|key| untaken(key) > untaken(&wanting));
        let Some(conn) = self.conns.get_mut(greatest.unwrap_or(wanting)) else {
            return;
        };
        match greatest {
            // It would not read any last words soon, and the room is needed now.
            Some(_) => {
                let bytes = conn.untaken_bytes();
                tracing::warn!(
                    client = %conn.peer,
                    bytes,
                    "unread replies exceed the limit; closing the client with the largest backlog"
                );
                conn.is_cut = true;
            }
            None => conn.end_unread(),
        }
        self.mark_dirty(greatest.unwrap_or(wanting));
    }

    /// After an answer: says that there is output, and runs commands that had to wait.
    pub(super) fn resume(&mut self, now: Now, key: Key, core: &mut dyn Submit) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        self.shared.latest_ns = now.mono_ns;
        self.shared.throttle.count(conn);
        if conn.has_more() {
            self.advance(now, key, core);
        } else if conn.has_output()
            || conn.tracking.is_some()
            || conn.ending
            || conn.is_input_closed
            || conn.is_fenced
        {
            self.mark_dirty(key);
        }
    }
}

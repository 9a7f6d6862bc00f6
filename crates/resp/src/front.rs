//! The front-end itself: connections in, requests out, replies back in order.
//!
//! It is driven by a shell (sockets) and a core (the database), and does nothing by itself: see
//! [`Frontend`]. All commands of one read are parsed and submitted in one go, all replies of a turn
//! leave in one buffer.
//!
//! # Bounds
//!
//! Requests in flight for all connections: the limits of the [`throttle`](crate::limits::throttle).
//! Commands in flight per connection: `PIPELINE_MAX`. Requests in flight per command:
//! `GATHER_IN_FLIGHT_MAX` and `WALK_IN_FLIGHT_MAX`. Input per connection: what one read gave plus
//! one unfinished command (`COMMAND_BYTES_MAX`). Output: `OUTPUT_BYTES_PAUSE`; beyond it nothing
//! more is done for the connection, unless its client takes nothing at all. Such a client is
//! writing all of its pipeline before it reads, and gets as much as there is room for:
//! [`ClientSettings::untaken_bytes_max`] for all connections together. Whoever wants more is ended,
//! with an error behind the replies that it has.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use mds_commands::Reply;
use mds_node::activity::{Activity, Topic};
use mds_node::api::{Now, Op, Outcome, RequestError, ScriptSettings, Submit, Tag};
use mds_node::front::{
    Caller, ChangeReport, Dismissal, Endpoint, Errand, ErrandDone, ErrandError, Frontend, Layout,
    LayoutParser, LinkEvent, LinkReport, RdbRequest, Task, TaskResult, UnencodedOutput,
};
use mds_node::memory::Memory;
use mds_node::wire::{News, Publish};
use mds_types::NodeId;
use mds_types::database::DatabaseCount;

use crate::codec::Command;
use crate::commands;
use crate::connection::Conn;
use crate::connection::admin_tasks::Running;
use crate::connection::ids::ConnectionIds;
use crate::connection::space::Space;
use crate::jobs::long_reads::LongReads;
use crate::jobs::running::RunningJob;
use crate::nodes::failover::SentinelSettings;
use crate::pipeline::batch::PipelineBatch;
use crate::pipeline::coalesce::Coalescer;
use crate::pipeline::join::Joined;
use crate::pipeline::results::Asked;
use crate::pipeline::version_of;
use crate::settings::ClientSettings;
use crate::shared::Shared;
use crate::slab::{Key, Slab};
use crate::stats::usage::UsageGauge;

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
    /// The node has been admitted to its cluster, and so has learnt its users.
    pub(super) knows_users: bool,
    /// The core has the settings for scripts.
    pub(super) has_configured_scripts: bool,
    /// The connections whose replies may be waiting for others.
    pub(super) corked: Vec<Key>,
    pub(super) errands: Slab<Running>,
    /// Those that nobody has taken yet.
    pub(super) wanted_errands: Vec<(u64, Errand)>,
    /// Clients that have not logged in, and until when they have to, monotonic nanoseconds.
    unauthenticated: VecDeque<(u64, Key)>,
    dirty: Vec<u64>,
    /// Connections that `CLIENT UNBLOCK` has answered, and that may have further commands.
    pub(super) unblocked: Vec<Key>,
    /// Connections whose `PUBLISH` waits for room on the links, in the order of their turns.
    pub(super) publishers: VecDeque<Key>,
    /// The waits of blocked clients that have left, or were unblocked. The core has not heard yet.
    pub(super) cancelled_waits: Vec<Tag>,
    /// Whether unblocked or paused connections are being resumed: that must not nest.
    pub(super) is_resuming: bool,
    pub(super) is_shutdown_wanted: bool,
    pub(super) wanted_rdbs: Vec<(u64, RdbRequest)>,
    /// The command in hand; kept for its memory.
    pub(super) command: Command,
    /// Requests that a job wants to submit; kept for its memory.
    pub(super) wanted: Vec<(u32, Op)>,
    pub(super) coalescer: Coalescer,
    pub(super) long_reads: LongReads,
    pub(super) shared: Shared,
}

/// A request in flight.
#[derive(Debug)]
pub(super) enum Pending {
    /// All that a command asked.
    Single { conn: Key, asked: Asked },
    /// Commands for a sequencer, each with its own result.
    Joined(Joined),
    /// Several commands as one.
    PipelineBatch(Box<PipelineBatch>),
    /// A part of what a job asked.
    Part { job: Key, part: u32 },
    /// The read of the function libraries.
    Libraries,
}

impl RespFront {
    /// A front-end without connections. `seed` feeds `RANDOMKEY` and random IDs.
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
            knows_users: false,
            has_configured_scripts: false,
            corked: Vec::new(),
            errands: Slab::new(),
            wanted_errands: Vec::new(),
            unauthenticated: VecDeque::new(),
            dirty: Vec::new(),
            unblocked: Vec::new(),
            publishers: VecDeque::new(),
            cancelled_waits: Vec::new(),
            is_resuming: false,
            is_shutdown_wanted: false,
            wanted_rdbs: Vec::new(),
            command: Command::default(),
            wanted: Vec::new(),
            coalescer: Coalescer::default(),
            long_reads: LongReads::default(),
            shared: Shared::new(seed, settings),
        }
    }

    /// Has `INFO` say what the process takes.
    pub fn with_gauge(mut self, gauge: UsageGauge) -> RespFront {
        self.shared.stats.gauge = Some(gauge);
        self
    }

    /// Sets what Sentinel clients are told.
    pub fn with_sentinel(mut self, settings: SentinelSettings) -> RespFront {
        self.shared.failover.settings = settings;
        self
    }

    /// Sets the file of `SAVE` and `BGSAVE`.
    pub fn with_rdb_file(mut self, file: crate::RdbFile) -> RespFront {
        self.shared.config.rdb_file = file;
        self
    }

    /// Keeps the clients within a memory limit.
    pub fn with_memory(mut self, memory: Memory) -> RespFront {
        self.shared.memory.node = memory;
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

    pub(super) fn conn_of(&self, id: u64) -> Option<&Conn> {
        self.conns.get(*self.by_id.get(&id)?)
    }

    pub(super) fn conn_mut(&mut self, id: u64) -> Option<&mut Conn> {
        self.conns.get_mut(*self.by_id.get(&id)?)
    }

    /// The connection of a request in flight.
    pub(super) fn asker_of(&self, pending: &Pending) -> Option<Key> {
        match pending {
            Pending::Single { conn, .. } => Some(*conn),
            Pending::Joined(joined) => Some(joined.conn),
            Pending::PipelineBatch(batch) => Some(batch.conn),
            Pending::Part { job, .. } => Some(self.jobs.get(*job)?.conn),
            Pending::Libraries => None,
        }
    }

    /// Gives the core what its scripts need of the front-end.
    pub(super) fn configure_scripts(&mut self, core: &mut dyn Submit) {
        self.has_configured_scripts = true;
        core.configure_scripts(ScriptSettings {
            audience: Some(self.shared.subscriptions.counts.clone()),
            time_max: self.shared.config.settings.script_time(),
        });
    }

    /// Has a connection closed at once, whatever has not been written.
    pub(super) fn cut(&mut self, key: Key) {
        if let Some(conn) = self.conns.get_mut(key) {
            conn.is_cut = true;
        }
        self.mark_dirty(key);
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
        let Shared {
            config,
            memory,
            latest_ns,
            ..
        } = &self.shared;
        if config
            .output_limits
            .enforce(conn, memory.untaken_bytes_max, *latest_ns)
        {
            self.shared.stats.output_disconnections += 1;
        }
        self.shared.throttle.count(conn);
        if !std::mem::replace(&mut conn.dirty, true) {
            self.dirty.push(conn.id);
        }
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
        let settings = &self.shared.failover.settings;
        let is_at = |listen: Option<SocketAddr>| match (&endpoint, listen) {
            (Endpoint::Tcp(own), Some(listen)) => own.port() == listen.port(),
            _ => false,
        };
        let is_sentinel_only = is_at(settings.listen);
        let is_on_replica_port = is_at(settings.replica_listen);
        if let Some(conn) = self.conn_mut(conn) {
            conn.client.is_sentinel_only = is_sentinel_only;
            conn.client.is_on_replica_port = is_on_replica_port;
            conn.endpoint = Some(endpoint);
        }
    }

    fn on_rejected(&mut self) {
        self.shared.stats.rejected_connections += 1;
    }

    fn take_shutdown(&mut self) -> bool {
        std::mem::take(&mut self.is_shutdown_wanted)
    }

    fn take_rdb_requests(&mut self) -> Vec<(u64, RdbRequest)> {
        std::mem::take(&mut self.wanted_rdbs)
    }

    fn take_link_events(&mut self) -> Vec<(u64, LinkEvent)> {
        std::mem::take(&mut self.shared.replica_links.events)
    }

    fn on_link_report(&mut self, conn: u64, report: LinkReport) {
        self.take_link_report(conn, report);
    }

    fn is_needed_by_replica(&mut self, now: Now, core: &dyn Submit) -> bool {
        self.must_stay_for_replica(now, core)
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
        self.take_users(&core.view().access, core.view().databases);
        let Some(&key) = self.by_id.get(&conn) else {
            input.clear();
            return;
        };
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        self.shared.stats.started.get_or_insert(now);
        conn.client.opened.get_or_insert(now);
        if conn.ending {
            input.clear();
            return self.resume_others(now, core);
        }
        self.shared.stats.input_bytes += input.len() as u64;
        self.shared.memory.node.note(input.len());
        if !input.is_empty() {
            conn.progress_ns = now.mono_ns;
            conn.input.parser.parsed = layout.into();
            conn.input.bytes.unsplit(std::mem::take(input));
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
        if let Ok(Outcome::Pipeline { first, results }) = result {
            return self.on_joined_results(now, Key::from(tag.id), first, results, core);
        }
        let Some(pending) = self.pending.remove(Key::from(tag.id)) else {
            return;
        };
        (self.shared.throttle).on_done(now, Key::from(tag.id), result.is_ok(), core);
        if matches!(result, Err(RequestError::Unavailable { .. })) {
            self.on_no_quorum(now, self.asker_of(&pending), core);
        }
        match pending {
            Pending::Single { conn, asked } => {
                self.on_result(now, conn, asked, result, core);
                self.resume(now, conn, core);
            }
            Pending::Joined(_) => unreachable!("a pipeline is answered command by command"),
            Pending::Libraries => self.on_libraries_read(now, result, core),
            Pending::PipelineBatch(batch) => self.on_batch_done(now, batch, result, core),
            Pending::Part { job, part } => {
                let Some(running) = self.jobs.get_mut(job) else {
                    return;
                };
                let key = running.conn;
                running.in_flight -= 1;
                if let Some(conn) = self.conns.get_mut(key) {
                    conn.session.saw(version_of(&result));
                }
                if let Some(name) = running.job.looks_up(part) {
                    let (space, name) = (running.space, name.clone());
                    for _ in 0..=running.following.len() {
                        self.note_read(now, space, &name, &result, core);
                    }
                }
                let Some(running) = self.jobs.get_mut(job) else {
                    return;
                };
                let space = running.job.space(running.space);
                let result = result.map(|outcome| space.outer(outcome));
                let result = self.shared.memory.admit_part(running, result);
                let mut wanted = std::mem::take(&mut self.wanted);
                running.job.on_done(now, part, result, &mut wanted);
                self.shared.memory.count_collected(running);
                self.advance_job(now, job, wanted, core);
                self.resume(now, key, core);
                self.resume_long_reads(now, core);
            }
        }
    }

    fn on_users(&mut self, access: &Arc<mds_cluster::state::Access>, databases: DatabaseCount) {
        self.take_users(access, databases);
    }

    /// Who has a certificate needs no password. One that names no user names nobody.
    fn on_certificate(&mut self, conn: u64, name: &str) {
        let user = self.shared.users.find(name.as_bytes());
        let user = user.filter(|user| user.is_on).cloned();
        if let (Some(user), Some(conn)) = (user, self.conn_mut(conn)) {
            conn.log_in(&user);
        }
    }

    fn take_errands(&mut self) -> Vec<(u64, Errand)> {
        std::mem::take(&mut self.wanted_errands)
    }

    fn client_of_errand(&self, number: u64) -> Option<u64> {
        let running = self.errands.get(number.into())?;
        Some(self.conns.get(running.conn)?.id)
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
        self.shared.stats.on_time(now);
        self.shared.latest_ns = now.mono_ns;
        self.confirm_logins(core);
        self.fail_over(now, core);
        self.answer_censuses(now);
        self.release_corks(now);
        self.answer_late_offsets(now);
        self.end_late_waits(now, core);
        self.end_late_requests(now, core);
        self.maintain_listeners(core);
        (self.shared.subscriptions.counts).check_nodes(&|node| core.serves(node));
        self.shed_clients(now);
        while let Some(&(until_ns, key)) = self.unauthenticated.front()
            && until_ns <= now.mono_ns
        {
            self.unauthenticated.pop_front();
            // Sentinel clients need no login, but must leave room for those that have one.
            let has_room = self.conns.len() <= self.shared.config.clients_max / 2;
            if let Some(conn) = self.conns.get_mut(key)
                && conn.auth.user.is_none()
                && !(conn.client.is_sentinel_only && has_room)
            {
                conn.end_with(Reply::Error(LOGIN_TIME_OVER.into()));
                self.mark_dirty(key);
            }
        }
        self.invalidate_due(now);
    }

    fn start_due(&mut self, now: Now, core: &mut dyn Submit) {
        if !self.has_configured_scripts {
            self.configure_scripts(core);
        }
        self.resume_others(now, core);
    }

    fn wants_changes(&self) -> bool {
        self.shared.trackers.wants_changes()
    }

    fn on_changes(&mut self, report: ChangeReport) {
        self.invalidate_changed(report);
    }

    fn on_published(&mut self, message: &Publish) {
        self.deliver_message(message);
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

    fn on_news(&mut self, now: Now, from: NodeId, mut news: News, core: &mut dyn Submit) {
        self.shared.on_news(from, &news);
        self.hear_of_link(from, &news);
        self.hear_of_redirects(from, &mut news);
        self.hear_of_requests(now, from, &mut news, core);
        self.resume_others(now, core);
    }

    fn take_dirty(&mut self) -> Vec<u64> {
        let next = Vec::with_capacity(self.dirty.len());
        let dirty = std::mem::replace(&mut self.dirty, next);
        for id in &dirty {
            if let Some(conn) = self.conn_mut(*id) {
                conn.dirty = false;
            }
        }
        dirty
    }

    fn take_output(&mut self, conn: u64) -> Option<BytesMut> {
        let conn = self.conns.get_mut(*self.by_id.get(&conn)?)?;
        conn.uncork();
        let output = conn.output.take(self.shared.memory.piece_bytes())?;
        self.shared.memory.node.note(output.len());
        self.shared.stats.output_bytes += output.len() as u64;
        Some(output)
    }

    fn on_io_thread(&mut self, conn: u64) {
        if let Some(conn) = self.conn_mut(conn) {
            conn.output.buffer.defer_more();
        }
    }

    fn take_unencoded(&mut self, conn: u64) -> Option<Box<dyn UnencodedOutput>> {
        let conn = self.conns.get_mut(*self.by_id.get(&conn)?)?;
        conn.uncork();
        let output = conn
            .output
            .buffer
            .take_unencoded(self.shared.memory.piece_bytes())?;
        self.shared.stats.output_bytes += output.bytes() as u64;
        Some(Box::new(output))
    }

    fn set_backlog(&mut self, conn: u64, bytes: usize) {
        if let Some(conn) = self
            .by_id
            .get(&conn)
            .and_then(|&key| self.conns.get_mut(key))
        {
            if bytes == 0 || bytes < conn.output.backlog {
                conn.progress_ns = self.shared.latest_ns;
            }
            conn.output.set_backlog(bytes);
            self.shared.memory.count_untaken(&mut conn.output);
        }
    }

    fn is_paused(&self, conn: u64) -> bool {
        let pause_bytes = self.shared.memory.pause_bytes();
        self.conn_of(conn)
            .is_none_or(|conn| conn.is_paused(pause_bytes, self.shared.pipeline_max(conn)))
    }

    fn is_untaken(&self, conn: u64) -> bool {
        let pause_bytes = self.shared.memory.pause_bytes();
        self.conn_of(conn)
            .is_some_and(|conn| !conn.ending && conn.output.is_high(pause_bytes))
    }

    fn on_untaken(&mut self, conn: u64, still: Duration) {
        let room = self.shared.memory.room_for_replies();
        let Some(&key) = self.by_id.get(&conn) else {
            return;
        };
        if room > 0 {
            if let Some(conn) = self.conns.get_mut(key) {
                conn.output.allow_more(room);
            }
        } else if still >= UNTAKEN_WAIT_MAX {
            self.end_greatest(key);
        }
    }

    fn is_corked(&self, conn: u64) -> bool {
        self.conn_of(conn).is_some_and(Conn::is_corked)
    }

    fn is_serving(&self, conn: u64) -> bool {
        self.conn_of(conn).is_some_and(Conn::is_serving)
    }

    fn idle_max(&self) -> Option<Duration> {
        self.shared.config.settings.idle_max
    }

    fn keepalive(&self) -> Option<Duration> {
        self.shared.config.keepalive
    }

    fn clients_max(&self) -> usize {
        self.shared.config.clients_max
    }

    fn wants_close(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(Conn::wants_close)
    }

    fn is_idle(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(Conn::is_idle)
    }

    fn dismiss(&mut self, conn: u64, dismissal: Dismissal) {
        self.end_if_dismissed(conn, dismissal);
    }

    fn has_had_last_reply(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(Conn::has_had_last_reply)
    }

    fn must_close_now(&self, conn: u64) -> bool {
        self.conn_of(conn).is_none_or(|conn| conn.is_cut)
    }

    /// Answers to requests of this connection that still come are dropped; writes that were
    /// submitted are not undone.
    fn close(&mut self, conn: u64) {
        self.close_input(conn);
        if let Some(key) = self.by_id.remove(&conn)
            && let Some(mut conn) = self.conns.remove(key)
        {
            self.shared.open_ids.remove(&conn.client.id);
            self.shared.monitors.ids.remove(&conn.id);
            commands::forget_listener(&mut conn, &mut self.shared);
            self.shared.memory.untaken_bytes -= conn.output.counted;
            self.shared.throttle.forget(&conn);
            let news = self.shared.replica_links.on_closed(conn.id);
            self.shared.peers.outgoing.extend(news);
        }
    }
}

impl RespFront {
    fn open_in(&mut self, space: Space, conn: u64, peer: String) {
        let untaken_bytes_max = self.shared.memory.untaken_bytes_max;
        let mut opened = Conn::new(conn, peer, untaken_bytes_max, space);
        opened.client.id = self.shared.config.settings.client_id_base + conn;
        self.shared.open_ids.insert(opened.client.id);
        opened.log_out(&self.shared.users);
        opened.auth.is_provisional = !self.knows_users;
        let is_unauthenticated = opened.auth.user.is_none();
        let key = self.conns.insert(opened);
        if is_unauthenticated {
            let until_ns = self.shared.latest_ns + LOGIN_WITHIN.as_nanos() as u64;
            self.unauthenticated.push_back((until_ns, key));
        }
        if let Some(old) = self.by_id.insert(conn, key) {
            self.conns.remove(old);
        }
        self.shared.stats.total_connections += 1;
    }

    /// There is no room for the replies that a client wants before it reads any: ends it, or the
    /// one that has left more unread.
    fn end_greatest(&mut self, wanting: Key) {
        let untaken = |key: &Key| {
            self.conns
                .get(*key)
                .map_or(0, |conn| conn.output.untaken_bytes())
        };
        let greatest = self.by_id.values().copied().max_by_key(untaken);
        let greatest = greatest.filter(|key| untaken(key) > untaken(&wanting));
        let Some(conn) = self.conns.get_mut(greatest.unwrap_or(wanting)) else {
            return;
        };
        match greatest {
            // It would not read any last words soon, and the room is needed now.
            Some(_) => {
                let bytes = conn.output.untaken_bytes();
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
}

//! Commands that need several requests, while they run.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::{Question, Trace};
use mds_node::api::{Now, Op, Submit};
use mds_node::wire::FrontRequestKind;

use super::long_reads::Step;
use super::{Job, QueryHost};
use crate::codec::Command;
use crate::commands::{self, Call};
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::front::{Pending, RespFront};
use crate::limits::throttle::tag_of;
use crate::nodes::requests::{Outcome, ToAllNodes};
use crate::pipeline::answer::Answer;
use crate::pipeline::hazards::Access;
use crate::pipeline::{answer_later, request_of};
use crate::shared::Shared;
use crate::slab::Key;
use crate::stats::command_log::SLOW_KEYS_MAX;

/// A command that needs several requests.
#[derive(Debug)]
pub(crate) struct RunningJob {
    pub(crate) conn: Key,
    pub(crate) slot: u64,
    pub(crate) in_flight: usize,
    /// Its part of the bytes that all jobs have collected.
    pub(crate) collected_bytes: usize,
    /// Its client has its answer already.
    pub(crate) is_answered: bool,
    pub(crate) job: Job,
    pub(crate) space: Space,
    /// Later reads of the same key that [share](crate::pipeline::coalesce) this one's record, with
    /// their slots.
    pub(crate) following: VecDeque<(u64, Box<Job>)>,
}

/// A majority of the replicas in each ring.
fn majority_in(rings: &mds_types::Rings) -> mds_types::Quorum {
    let next = rings.next.as_ref().map_or(0, |ring| ring.config.replicas);
    mds_types::Quorum::Count(rings.current.config.replicas.max(next) / 2 + 1)
}

impl RunningJob {
    /// The job of the command in this slot. `space`: the keys that its client sees.
    pub(crate) fn new(conn: Key, slot: u64, space: Space, mut job: Job, core: &dyn Submit) -> Self {
        if let Job::Snapshot(snapshot) = &mut job {
            snapshot.pages = core.pages().cloned();
            snapshot.database = space.database();
        }
        RunningJob {
            conn,
            slot,
            in_flight: 0,
            collected_bytes: 0,
            is_answered: false,
            job,
            space,
            following: VecDeque::new(),
        }
    }

    /// Ends its connection in place of the reply to its blocking command.
    pub(crate) fn drop_blocked(&mut self, conn: &mut Conn) {
        self.is_answered = true;
        conn.waits.blocked = None;
        conn.end_before(self.slot);
    }

    /// The next of the reads that follow this one, which has ended.
    fn take_next(&mut self) -> Option<RunningJob> {
        let (slot, mut job) = self.following.pop_front()?;
        if let (Job::Snapshot(next), Job::Snapshot(previous)) = (&mut *job, &self.job) {
            next.follow(previous);
        }
        Some(RunningJob {
            slot,
            job: *job,
            collected_bytes: 0,
            following: std::mem::take(&mut self.following),
            ..*self
        })
    }
}

/// Keeps the result of a job that has counted keys.
fn keep_count(now: Now, shared: &mut Shared, job: &mut Job) {
    if let Job::Census(census) = job {
        census.end(now, &mut shared.keyspaces);
    }
}

/// Answers a script's questions as if its client had sent them.
struct ClientNode<'a> {
    now: Now,
    conn: &'a mut Conn,
    /// The database of the script's keys.
    space: Space,
    shared: &'a mut Shared,
    core: &'a dyn Submit,
}

impl QueryHost for ClientNode<'_> {
    fn plan(&mut self, question: &Question) -> Result<Reply, Box<Job>> {
        commands::plan_question(&mut Call {
            now: self.now,
            command: &Command::of_words(question),
            conn: self.conn,
            shared: self.shared,
            view: self.core.view(),
            core: self.core,
        })
    }

    fn end(&mut self, job: &mut Job) {
        keep_count(self.now, self.shared, job);
    }

    fn changes_seen(&self) -> u64 {
        self.shared.trackers.changes_seen()
    }

    fn observe(&mut self, trace: &Trace, changes_seen: u64) {
        self.shared.monitors.note_calls(self.now, self.space, trace);
        let kept = commands::read_by_script(self.space, trace);
        (self.shared.trackers).track_late(self.conn, kept, changes_seen);
    }
}

impl RespFront {
    /// Submits what a job wants next, or ends it if nothing is left to wait for.
    pub(crate) fn advance_job(
        &mut self,
        now: Now,
        mut key: Key,
        mut wanted: Vec<(u32, Op)>,
        core: &mut dyn Submit,
    ) {
        while let Some(running) = self.jobs.get_mut(key) {
            if let Some(queries) = running.job.queries()
                && let Some(conn) = self.conns.get_mut(running.conn)
            {
                let mut front = ClientNode {
                    now,
                    conn,
                    space: running.space,
                    shared: &mut self.shared,
                    core,
                };
                queries.advance(now, &mut front, &mut wanted);
            }
            if matches!(&running.job, Job::Blocked(blocked) if blocked.is_waiting())
                && !wanted.is_empty()
                && let Some(conn) = self.conns.get_mut(running.conn)
                && conn.input.is_closed
            {
                running.drop_blocked(conn);
                wanted.clear();
            }
            let conn = self.conns.get(running.conn).filter(|conn| !conn.is_cut);
            if let Some(snapshot) = running.job.snapshot().filter(|_| conn.is_some()) {
                match self.long_reads.advance(key, snapshot, &mut wanted) {
                    Step::GoesOn => {}
                    Step::OnWorker => running.in_flight += 1,
                    Step::WaitsForTurn => break,
                }
            }
            // A blocked command needs its permissions for each attempt.
            if let (Job::Blocked(blocked), Some(conn)) = (&mut running.job, conn)
                && let Some(words) = blocked.attempt()
                && !wanted.is_empty()
                && let Some(why) =
                    commands::refusal_of_words(now, conn, &mut self.shared.refusals, words)
            {
                blocked.refuse(why);
                wanted.clear();
            }
            match conn {
                _ if conn.is_some() || matches!(running.job, Job::Census(_)) => {
                    running.in_flight += wanted.len();
                    for (part, op) in wanted.drain(..) {
                        let pending = Pending::Part { job: key, part };
                        let mut options = conn
                            .map(|conn| conn.session.options(&op))
                            .unwrap_or_default();
                        if running.job.needs_one_replica(part) {
                            (options.read_quorum, options.seen) =
                                (Some(mds_types::Quorum::Count(1)), None);
                        }
                        // Whatever R is, `FLUSHALL` must not miss a record.
                        if matches!(&running.job, Job::Walk(walk) if walk.is_flushall())
                            && matches!(op, Op::Scan { .. })
                        {
                            options.read_quorum = Some(majority_in(&core.view().rings));
                        }
                        let op = (op, running.job.space(running.space));
                        let request = (self.pending.insert(pending), request_of(op, options, core));
                        if let Job::Blocked(blocked) = &mut running.job {
                            blocked.request = Some(tag_of(request.0));
                        }
                        let is_alone = || conn.is_some_and(Conn::has_one_command);
                        self.shared.throttle.submit(now, request, is_alone, core);
                    }
                }
                // Nobody waits for it any more: it ends when what is in flight has come back.
                _ => wanted.clear(),
            }
            if running.in_flight > 0 {
                break;
            }
            let may_be_traced = running.job.queries().is_some();
            let next = running.take_next();
            self.end_job(now, key, core);
            if may_be_traced {
                self.maintain_tracking();
                self.feed_monitors();
            }
            let Some(mut next) = next else {
                break;
            };
            if let Some(conn) = self.conns.get_mut(next.conn) {
                let (keys, access) = next.job.keys();
                conn.hazards.enter(keys, access);
                next.job.start(now, &mut wanted);
                key = self.jobs.insert(next);
            }
        }
        self.wanted = wanted;
    }

    /// Continues reads of one key that have found a paged string, one after the other.
    pub(crate) fn read_pages(
        &mut self,
        now: Now,
        conn: Key,
        space: Space,
        mut following: VecDeque<(u64, Box<Job>)>,
        core: &mut dyn Submit,
    ) {
        let Some((slot, job)) = following.pop_front() else {
            return;
        };
        let mut running = RunningJob::new(conn, slot, space, *job, core);
        running.following = following;
        if let Some(conn) = self.conns.get_mut(conn) {
            let (keys, access) = running.job.keys();
            conn.hazards.enter(keys, access);
        }
        let mut wanted = std::mem::take(&mut self.wanted);
        running.job.start(now, &mut wanted);
        let key = self.jobs.insert(running);
        self.advance_job(now, key, wanted, core);
    }

    /// Answers each `INFO` whose count has ended or takes too long.
    pub(crate) fn answer_censuses(&mut self, now: Now) {
        for job in std::mem::take(&mut self.censuses) {
            let Some(running) = self.jobs.get_mut(job) else {
                continue;
            };
            let Job::Census(census) = &mut running.job else {
                continue;
            };
            let Some(reply) = census.take_late_reply(now, &mut self.shared.keyspaces) else {
                self.censuses.push(job);
                continue;
            };
            let key = running.conn;
            running.is_answered = true;
            if let Some(conn) = self.conns.get_mut(key).filter(|conn| !conn.is_cut) {
                conn.hazards.leave(&[], Access::Read);
                conn.answer(running.slot, Answer::Reply(reply));
            }
            self.mark_dirty(key);
            self.unblocked.push(key);
        }
    }

    fn end_job(&mut self, now: Now, key: Key, core: &mut dyn Submit) {
        let Some(mut running) = self.jobs.remove(key) else {
            return;
        };
        self.shared.memory.collected_bytes -= running.collected_bytes;
        self.long_reads.release(key);
        let waits = running.job.waits();
        keep_count(now, &mut self.shared, &mut running.job);
        let conn = self.conns.get_mut(running.conn);
        let Some(conn) = conn.filter(|conn| !running.is_answered && !conn.is_cut) else {
            return;
        };
        conn.waits.blocked.take_if(|blocked| *blocked == key);
        let (named, access) = running.job.keys();
        let keys: Vec<Bytes> = named.iter().take(SLOW_KEYS_MAX).cloned().collect();
        conn.hazards.leave(named, access);
        if let Job::Gather(gather) = &mut running.job {
            for (key, was) in gather.watched.drain(..) {
                commands::begin_watch(conn, running.space, key, was);
            }
        }
        let changes_libraries = matches!(&running.job, Job::Libraries(job) if job.is_change());
        let answer = running.job.finish();
        if changes_libraries {
            let asked = ToAllNodes::new(FrontRequestKind::DropLibraries, Outcome::Known(answer));
            return self.ask_for_slot(now, running.conn, running.slot, asked, core);
        }
        let shared = &mut self.shared;
        answer_later(conn, shared, now, running.slot, (&keys, waits), answer);
    }
}

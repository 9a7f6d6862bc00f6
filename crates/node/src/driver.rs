//! The end of a turn: everything that its inputs brought about leaves the core, in one order.
//!
//! The tokio shell, the simulator and tests call a core's inputs as they come, and then
//! [`Core::end_turn`]. Where the outputs go is theirs to say, as its [`Driver`]; which there are,
//! and what comes before what, is said here.

use bytes::{Bytes, BytesMut};
use mds_types::NodeId;

use super::{Core, Inquiry, LinkId, LongRun, Run};
use crate::api::{MachineTime, Now, Outcome, RequestError, Tag};
use crate::front::ChangeReport;
use crate::store_io::{ReadQuery, StoreBatch, Ticket};
use crate::wire::{News, Publish};

/// Whoever drives a core: takes what leaves it at the end of a turn.
pub trait Driver {
    /// Questions for the store's reader. Each is answered by [`Core::on_read_done`], now or later.
    fn read(&mut self, core: &mut Core, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>);

    /// Commands for another thread. Each run is answered by [`Core::on_long_run`], now or later.
    fn run(&mut self, core: &mut Core, now: MachineTime, run: LongRun) {
        core.on_long_run(now, run.run(now));
    }

    /// Commands of a database, for [`Run::run_briefly`] here or [`Run::run`] on another thread.
    /// Each run is answered by [`Core::on_run`], now or later.
    fn sequence(&mut self, core: &mut Core, now: MachineTime, run: Run) {
        core.on_run(now, run.run(None));
    }

    /// Answers for front-ends, which may submit further requests at once.
    fn answer(
        &mut self,
        core: &mut Core,
        now: Now,
        answers: Vec<(Tag, Result<Outcome, RequestError>)>,
    );

    /// Messages of clients of other nodes, for those that listen here.
    fn publish(&mut self, messages: Vec<Publish>) {
        drop(messages);
    }

    /// Messages for this node's subscribers were lost.
    fn report_lost_messages(&mut self) {}

    /// Whether the front-end wants to know which keys change in the cluster.
    fn wants_changes(&self) -> bool {
        false
    }

    /// What has changed, for such a front-end.
    fn report_changes(&mut self, report: ChangeReport) {
        drop(report);
    }

    /// What the front-end has to tell those of other nodes since the last call.
    fn take_news(&mut self) -> Vec<News> {
        Vec::new()
    }

    /// All that it has to tell, for a node that may have missed something.
    fn all_news(&self) -> Vec<News> {
        Vec::new()
    }

    /// The front-end of another node tells something.
    fn hear(&mut self, from: NodeId, news: News) {
        drop((from, news));
    }

    /// Other nodes ask how this one is. Each is answered by [`Core::describe`], now or later.
    fn describe(&mut self, core: &mut Core, inquiries: Vec<Inquiry>) {
        for inquiry in inquiries {
            core.describe(inquiry, Bytes::new());
        }
    }

    /// Work for the owner of the store, answered by [`Core::on_store_done`] later.
    fn store(&mut self, core: &mut Core, batch: StoreBatch);

    /// A link has bytes to write. What its socket takes is to be taken off the front of `out`; the
    /// rest stays there, for [`Core::link_output`].
    fn write(&mut self, link: LinkId, out: &mut BytesMut);

    /// A link has been silent for so long that it is to be closed, and dialled anew.
    fn close(&mut self, link: LinkId);
}

/// What is due after a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub struct Due {
    /// The next turn, at once: what was answered has led to more.
    pub is_turn_due: bool,
    /// [`Core::on_timer`], at this time, monotonic nanoseconds.
    pub timer_ns: u64,
}

impl Core {
    /// Ends a turn: everything that its inputs brought about leaves together. What the answers
    /// bring about in their turn is for the next one, so that inputs which wait get in between.
    pub fn end_turn(&mut self, now: MachineTime, driver: &mut impl Driver) -> Due {
        self.settle(now);
        let questions = take_sized(&mut self.store.reads);
        if !questions.is_empty() {
            let queries = questions.iter().map(|(_, query)| query);
            self.abilities.work.before_reads(queries);
            driver.read(self, now, questions);
            self.abilities.work.after_reads();
            self.settle(now);
        }
        if !self.conditional_reads.is_empty() {
            let now = self.time.judge(now);
            self.send_conditional_reads(now);
        }
        for run in std::mem::take(&mut self.proposer.evaluator.long_runs) {
            driver.run(self, now, run);
        }
        if self.sequencers.has_runs() {
            for run in self.sequencers.take_runs() {
                driver.sequence(self, now, run);
            }
            self.settle(now);
        }
        let changes = &mut self.keyspace.changes;
        changes.end_turn(now.mono_ns, &self.view, &mut self.links, driver);
        let mut answers = take_sized(&mut self.done);
        self.abilities.note_answers(answers.iter().map(|it| it.0));
        self.keyspace.delayed.hold(now.mono_ns, &mut answers);
        let is_stopping = self.is_draining || self.stopped.is_some();
        let by_ns = if is_stopping { u64::MAX } else { now.mono_ns };
        self.keyspace.delayed.release(by_ns, &mut answers);
        if !answers.is_empty() {
            let now = self.now(now);
            driver.answer(self, now, answers);
        }
        self.keyspace
            .pubsub
            .end_turn((now.mono_ns, &self.view), &mut self.links, driver);
        let inquiries = std::mem::take(&mut self.inquiries);
        if !inquiries.is_empty() {
            driver.describe(self, inquiries);
        }
        // Until there is a store, what is for it waits here.
        while self.is_store_open
            && let Some(batch) = self.cuts.pins.next_batch(&mut self.store.batch)
        {
            driver.store(self, batch);
        }
        self.links.write_dirty(|link, out| driver.write(link, out));
        self.deferred_reads.resume(&self.links, &mut self.store);
        for link in self.links.take_given_up() {
            driver.close(link);
        }
        self.pulse.hasten(now.mono_ns);
        Due {
            is_turn_due: self.has_unsettled(),
            timer_ns: self.next_deadline_ns(),
        }
    }

    /// Whether something is left that a turn can bring further without any input.
    fn has_unsettled(&self) -> bool {
        !self.local_requests.is_empty()
            || !self.local_replies.is_empty()
            || !self.store.reads.is_empty()
            || !self.conditional_reads.is_empty()
            || !self.done.is_empty()
            || !self.proposer.evaluator.long_runs.is_empty()
            || self.sequencers.has_work()
            || self.sequencers.has_runs()
            || self.keyspace.gc.can_continue()
            || self.cuts.has_work()
            || self.turns.is_next_due()
            || self.links.can_feed()
    }

    /// Whether a turn is due because a socket has taken bytes of [`Core::link_output`].
    pub fn has_more_output(&self) -> bool {
        self.links.can_feed()
    }
}

/// Takes the items of a turn, and leaves room for as many in the next one.
fn take_sized<T>(items: &mut Vec<T>) -> Vec<T> {
    match items.len() {
        0 => Vec::new(),
        count => std::mem::replace(items, Vec::with_capacity(count.next_power_of_two())),
    }
}

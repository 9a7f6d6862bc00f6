//! The end of a turn: everything that its inputs brought about leaves the core, in one order.
//!
//! The tokio shell, the simulator and tests call a core's inputs as they come, and then
//! [`Node::end_turn`]. Each implements [`Driver`] to receive the outputs, whose order this file
//! defines.

use bytes::{Bytes, BytesMut};
use mds_dynamo::net::links::LinkId;
use mds_types::NodeId;

use crate::api::{MachineTime, Now, Outcome, RequestError, Tag};
use crate::front::ChangeReport;

use crate::store_io::{ReadQuery, StoreBatch, Ticket};
use crate::wire::{News, Publish};
use crate::worker::{Commands, WorkerJob};
use crate::{Inquiry, Node};

/// The shell around a node. It takes the outputs at the end of a turn.
pub trait Driver {
    /// Questions for the store's reader. Each is answered by [`Node::on_read_done`], now or later.
    fn read(&mut self, node: &mut Node, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>);

    /// Commands that may need another thread. The job is answered by [`Node::on_job_done`], now or
    /// later.
    fn run(&mut self, node: &mut Node, now: MachineTime, job: WorkerJob) {
        node.on_job_done(now, job.run(now, None));
    }

    /// Answers for front-ends, which may submit further requests at once.
    fn answer(
        &mut self,
        node: &mut Node,
        now: Now,
        answers: Vec<(Tag, Result<Outcome, RequestError>)>,
    );

    /// Messages of clients of other nodes, for those that listen here.
    fn publish(&mut self, messages: Vec<Publish>) {
        drop(messages);
    }

    /// Messages for this node's subscribers were lost.
    fn report_lost_messages(&mut self) {}

    /// The links have room again for the clients that [may not publish](crate::api::Submit).
    fn resume_publishers(&mut self, _node: &mut Node, _now: Now) {}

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
    fn hear(&mut self, _node: &mut Node, _now: Now, _from: NodeId, _news: News) {}

    /// Other nodes ask how this one is. Each is answered by
    /// [`Core::describe`](mds_dynamo::Core::describe), now or later.
    fn describe(&mut self, node: &mut Node, inquiries: Vec<Inquiry>) {
        for inquiry in inquiries {
            node.describe(inquiry, Bytes::new());
        }
    }

    /// Work for the owner of the store, answered by [`Node::on_store_done`] later.
    fn store(&mut self, node: &mut Node, batch: StoreBatch);

    /// A link has bytes to write. What its socket takes is to be taken off the front of `out`; the
    /// rest stays there, for [`Core::link_output`](mds_dynamo::Core::link_output).
    fn write(&mut self, link: LinkId, out: &mut BytesMut);

    /// Closes a link that has timed out. The driver then reconnects.
    fn close(&mut self, link: LinkId);
}

/// A commit group of so many writes gains too little from further ones to [poll](Due::wants_poll)
/// for them.
pub const GATHERED_MAX: usize = 128;

/// What is due after a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub struct Due {
    /// The next turn, at once: what was answered has led to more.
    pub is_turn_due: bool,
    /// Only a sequencer wants that turn, for further commands. A poll of the sockets should precede
    /// it.
    pub wants_poll: bool,
    /// [`Node::on_timer`], at this time, monotonic nanoseconds.
    pub timer_ns: u64,
}

impl Node {
    /// Ends a turn: all outputs of its inputs leave together. The requests that the answers cause
    /// belong to the next turn, so that other inputs get in between.
    pub fn end_turn(&mut self, now: MachineTime, driver: &mut impl Driver) -> Due {
        self.layers.sequencers.on_polled();
        self.resume_publishers(now, driver);
        self.settle(now);
        let questions = take_sized(&mut self.core.store.reads);
        if !questions.is_empty() {
            let queries = questions.iter().map(|(_, query)| query);
            self.core.abilities.work.before_reads(queries);
            driver.read(self, now, questions);
            self.core.abilities.work.after_reads();
            self.settle(now);
        }
        self.core.send_conditional_reads(&mut self.layers, now);
        for run in std::mem::take(&mut self.layers.proposer.evaluator.long_runs) {
            driver.run(self, now, WorkerJob(Commands::Round(Box::new(run))));
        }
        if self.layers.sequencers.has_runs() {
            for run in self.layers.sequencers.take_runs() {
                driver.run(self, now, WorkerJob(Commands::Sequence(run)));
            }
            self.settle(now);
        }
        // The store syncs while the replies are encoded.
        self.submit_to_store(driver);
        self.answer_fronts(now, driver);
        self.submit_to_store(driver);
        let target_ns = self.core.config.latency_target_ns();
        (self.core.links).request_acknowledgements(now.mono_ns, target_ns);
        self.core.links.release_deferred(now.mono_ns);
        self.core.write_links(|link, out| driver.write(link, out));
        for link in self.core.links.take_given_up() {
            driver.close(link);
        }
        self.core.ticker.hasten(now.mono_ns);
        let (has_work, is_gathering) = (self.has_work(), self.layers.sequencers.wants_poll());
        Due {
            is_turn_due: has_work || is_gathering,
            wants_poll: !has_work && is_gathering,
            timer_ns: self.next_deadline_ns(),
        }
    }

    /// Lets those go on that have waited for room on the links: first the sequencers, because other
    /// commands wait behind their scripts.
    fn resume_publishers(&mut self, now: MachineTime, driver: &mut impl Driver) {
        let pubsub = &mut self.layers.keyspace.pubsub;
        if pubsub.is_room_awaited && self.core.ranking().has_room_to_publish(now.mono_ns) {
            pubsub.is_room_awaited = false;
            self.layers.sequencers.wake();
            self.settle(now);
            let now = self.core.now(now);
            driver.resume_publishers(self, now);
        }
    }

    fn submit_to_store(&mut self, driver: &mut impl Driver) {
        // Until there is a store, its work waits here.
        while self.core.is_store_open
            && let Some(batch) = (self.layers.snapshots.pins).next_batch(&mut self.core.store.batch)
        {
            driver.store(self, batch);
        }
    }

    /// Does all that needs no input, such as the messages from this node to itself.
    fn settle(&mut self, now: MachineTime) {
        let Node { core, layers } = self;
        let now = core.time.corrected(now);
        layers.resume_large_writes(core, now);
        if layers.keyspace.gc.can_continue() {
            layers.with_keyspace(core, now, |it, cx| it.gc.collect(cx));
        }
        loop {
            while core.deliver_local(layers, now) {}
            if layers.sequencers.has_work() {
                layers.step_sequencers(core, now);
            } else if layers.snapshots.has_work() {
                layers.step_snapshots(core, now);
            } else {
                break;
            }
        }
        core.complete_batch(layers, now);
    }

    /// Hands over changed keys, answers, published messages and inquiries, in this order.
    fn answer_fronts(&mut self, now: MachineTime, driver: &mut impl Driver) {
        let Node { core, layers } = self;
        let keyspace = &mut layers.keyspace;
        (keyspace.changes).end_turn(now.mono_ns, core, &layers.sequencers, driver);
        let mut answers = take_sized(&mut layers.done);
        core.abilities.note_answers(answers.iter().map(|it| it.0));
        keyspace.delayed.hold(now.mono_ns, &mut answers);
        let is_stopping = core.is_draining || core.stopped().is_some();
        let by_ns = if is_stopping { u64::MAX } else { now.mono_ns };
        keyspace.delayed.release(by_ns, &mut answers);
        if !answers.is_empty() {
            let now = core.now(now);
            driver.answer(self, now, answers);
        }
        for (from, news) in std::mem::take(&mut self.layers.keyspace.pubsub.news) {
            let now = self.core.now(now);
            driver.hear(self, now, from, news);
        }
        let Node { core, layers } = self;
        (layers.keyspace.pubsub).end_turn((now.mono_ns, &core.view), &mut core.links, driver);
        let inquiries = std::mem::take(&mut core.inquiries);
        if !inquiries.is_empty() {
            driver.describe(self, inquiries);
        }
    }

    /// Whether another turn would make progress without any input.
    fn has_work(&self) -> bool {
        let layers = &self.layers;
        self.core.has_work()
            || !layers.done.is_empty()
            || !layers.proposer.evaluator.long_runs.is_empty()
            || layers.sequencers.has_work()
            || layers.sequencers.has_runs()
            || layers.keyspace.gc.can_continue()
            || layers.snapshots.has_work()
    }
}

/// Takes the items of a turn, and leaves room for as many in the next one.
fn take_sized<T>(items: &mut Vec<T>) -> Vec<T> {
    match items.len() {
        0 => Vec::new(),
        count => std::mem::replace(items, Vec::with_capacity(count.next_power_of_two())),
    }
}

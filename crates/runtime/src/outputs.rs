//! Where the outputs of the data thread's core go: to sockets, to the store's threads, and to who
//! asked.

use std::rc::Rc;

use bytes::BytesMut;
use mds_node::api::{FRONT_HTTP, MachineTime, Now, Outcome, RequestError, Tag};
use mds_node::front::ChangeReport;
use mds_node::store_io::{ReadQuery, ReplyTo, StoreBatch, Ticket, read_in_memory};
use mds_node::wire::{News, Publish};
use mds_node::{Driver, Inquiry, LinkId, Node, WorkerJob};
use mds_types::NodeId;

use super::data_loop::DataLoop;
use super::script_threads::Work;
use super::store_turns::Load;

/// Where the core's outputs go: sockets, the store's threads, and who asked.
pub(super) struct Outputs<'a>(pub(super) &'a Rc<DataLoop>);

/// The outcomes of one kind in a result.
fn count_in(result: &Result<Outcome, RequestError>, counts: fn(&Outcome) -> bool) -> usize {
    match result {
        Ok(Outcome::Pipeline { results, .. }) => {
            results.iter().map(|result| count_in(result, counts)).sum()
        }
        Ok(outcome) => usize::from(counts(outcome)),
        Err(_) => 0,
    }
}

fn is_write(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Written { .. } | Outcome::Updated { .. })
}

fn is_read(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Evaluated { .. } | Outcome::Read { .. })
}

impl Driver for Outputs<'_> {
    /// Answers what memory can answer, and hands the rest to the threads that read.
    fn read(&mut self, core: &mut Node, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>) {
        let mut store = self.0.store.borrow_mut();
        let Some(store) = &mut *store else {
            for (ticket, query) in questions {
                core.on_read_done(now, ticket, &query, None);
            }
            return;
        };
        let of_peers = questions
            .iter()
            .filter(|(ticket, _)| ticket.reply_to != ReplyTo::Me);
        self.0
            .reads_served
            .update(|served| served + of_peers.count());
        let answers = read_in_memory(&store.reader, &questions);
        for ((ticket, query), answer) in questions.into_iter().zip(answers) {
            if let Some(answer) = answer {
                core.on_read_done(now, ticket, &query, Some(answer));
            } else if let Err((ticket, query)) = store.reads.ask((ticket, query)) {
                core.on_read_done(now, ticket, &query, None);
            }
        }
        if !store.reads.send() {
            core.stop("a reader thread of the store has exited".to_owned());
        }
    }

    fn run(&mut self, core: &mut Node, now: MachineTime, job: WorkerJob) {
        let store = self.0.store.borrow();
        let reader = job.database().and(store.as_ref()).map(|it| &it.reader);
        match job.run_briefly(reader, &self.0.decoded_trees) {
            Ok(done) => core.on_job_done(now, done),
            Err(job) => (self.0.scripts.borrow_mut()).run(Work::Node(job, reader.cloned())),
        }
    }

    fn answer(
        &mut self,
        core: &mut Node,
        now: Now,
        answers: Vec<(Tag, Result<Outcome, RequestError>)>,
    ) {
        let writes = answers.iter().map(|(_, result)| count_in(result, is_write));
        self.0.writes_answered.set(writes.sum());
        let reads = answers.iter().map(|(_, result)| count_in(result, is_read));
        self.0
            .reads_served
            .update(|served| served + reads.sum::<usize>());
        for (tag, result) in answers {
            if tag.front == FRONT_HTTP {
                if let Some(caller) = self.0.calls.borrow_mut().remove(&tag.id) {
                    // The caller may have gone away; then nobody wants to know.
                    let _ = caller.send(result);
                }
            } else {
                self.0.front.borrow_mut().on_done(now, tag, result, core);
            }
        }
    }

    fn publish(&mut self, messages: Vec<Publish>) {
        let mut front = self.0.front.borrow_mut();
        for message in &messages {
            front.on_published(message);
        }
    }

    fn report_lost_messages(&mut self) {
        self.0.front.borrow_mut().on_messages_lost();
    }

    fn resume_publishers(&mut self, core: &mut Node, now: Now) {
        self.0.front.borrow_mut().start_due(now, core);
    }

    fn wants_changes(&self) -> bool {
        self.0.front.borrow().wants_changes()
    }

    fn report_changes(&mut self, report: ChangeReport) {
        self.0.front.borrow_mut().on_changes(report);
    }

    fn take_news(&mut self) -> Vec<News> {
        self.0.front.borrow_mut().take_news()
    }

    fn all_news(&self) -> Vec<News> {
        self.0.front.borrow().all_news()
    }

    fn hear(&mut self, core: &mut Node, now: Now, from: NodeId, news: News) {
        self.0.front.borrow_mut().on_news(now, from, news, core);
    }

    fn describe(&mut self, _: &mut Node, inquiries: Vec<Inquiry>) {
        self.0.describe(inquiries);
    }

    fn store(&mut self, core: &mut Node, mut batch: StoreBatch) {
        let store = self.0.store.borrow();
        if let (Some(store), Some(mark)) = (&*store, batch.mark.take())
            && store.marks.send(mark).is_err()
        {
            core.stop("the clock's thread has exited".to_owned());
        }
        let load = if self.0.reads_served.take() > batch.records().max(1) {
            Load::Reads
        } else {
            Load::Writes
        };
        if store
            .as_ref()
            .is_none_or(|store| store.batches.send(batch, load).is_err())
        {
            core.stop("the store thread has exited".to_owned());
        }
    }

    fn write(&mut self, link: LinkId, out: &mut BytesMut) {
        if let Some(socket) = self.0.socket(link) {
            let again = self.0.clone();
            socket.write(out, move || again.write_link(link));
        }
    }

    fn close(&mut self, link: LinkId) {
        if let Some(socket) = self.0.socket(link) {
            socket.end();
        }
    }
}

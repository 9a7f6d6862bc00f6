//! Where the outputs of a simulated node's core go: into the network, to the store, to clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use mds_cluster::ClusterView;
use mds_health::EpochTimes;
use mds_node::api::{FRONT_RESP, MachineTime, Now, Outcome, RequestError, Tag};
use mds_node::front::{ChangeReport, Frontend};
use mds_node::snapshot::SnapshotOutcome;
use mds_node::store_io::{ReadQuery, StoreBatch, Ticket, read, read_in_memory};
use mds_node::wire::{News, Publish};
use mds_node::{DecodedTrees, Driver, Inquiry, LinkId, Node, WorkerJob};
use mds_resp::RespFront;
use mds_storage::pace::Unpaced;
use mds_storage::store::StoreReader;
use mds_types::NodeId;

use super::data::{Asked, Call};
use crate::checks::oracle::quorums_are_held::Told;
use crate::world::env::Env;
use crate::world::event::{ClientEvent, NodeEvent};
use crate::world::faults::MILLISECOND_NS;
use crate::world::network::{ConnId, Side};
use crate::world::stalls::Work;
use crate::world::tape::Tape;

/// Where the core's outputs go.
pub(super) struct Outputs<'a> {
    pub(super) name: (usize, u64),
    pub(super) now: MachineTime,
    pub(super) view: Arc<ClusterView>,
    pub(super) epoch_times: &'a EpochTimes,
    pub(super) reader: Option<&'a StoreReader>,
    pub(super) decoded_trees: &'a DecodedTrees,
    pub(super) calls: &'a mut BTreeMap<u64, Call>,
    pub(super) front: &'a mut RespFront,
    pub(super) links: &'a BTreeMap<LinkId, (ConnId, Side)>,
    /// For the store, once the turn has ended.
    pub(super) batches: Vec<StoreBatch>,
    /// Connections to be closed then.
    pub(super) given_up: Vec<(ConnId, Side)>,
    pub(super) env: &'a mut Env,
}

impl Outputs<'_> {
    /// How long a stall holds up a read. What is in memory is never held up.
    fn stall_of(&mut self, question: &(Ticket, ReadQuery)) -> u64 {
        let (node, questions) = (self.name.0, std::slice::from_ref(question));
        let work = match question.1 {
            ReadQuery::Get { .. } | ReadQuery::Fetch { .. } => Work::KeyRead,
            ReadQuery::Page { .. } | ReadQuery::Cache(_) | ReadQuery::Keys(_) => Work::PageRead,
            _ => Work::RangeRead,
        };
        let is_on_disk = |reader| read_in_memory(reader, questions).contains(&None);
        match self.env.stalls.delays(node, work, self.env.now_ns) {
            true if self.reader.is_some_and(is_on_disk) => self.env.stall_ns(node, work),
            _ => 0,
        }
    }

    /// Whether the front-ends of the nodes tell each other of scripts, subscribers and settings.
    /// These messages would change the runs of the seeds without a drawn configuration.
    fn shares_news(&self) -> bool {
        self.env.deployment.is_some()
    }
}

impl Driver for Outputs<'_> {
    fn read(&mut self, core: &mut Node, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>) {
        for question in questions {
            let stall_ns = self.stall_of(&question);
            let (ticket, query) = question;
            if stall_ns > 0 || matches!(query, ReadQuery::Sync(_)) {
                // Another thread answers, later.
                let delay_ns = stall_ns + self.env.some_ns(10_000, 3 * MILLISECOND_NS);
                let event = NodeEvent::Walk(Box::new((ticket, query)));
                self.env.node_after(delay_ns, self.name, event);
                continue;
            }
            let answer = self.reader.and_then(|it| read(it, &query, &Unpaced).ok());
            if let ReadQuery::Get { key, .. } = &query {
                let node = self.name.0;
                let look = |tape: &mut Tape| tape.reads_here(node, &ticket, key, answer.as_ref());
                self.env.note(look);
            }
            core.on_read_done(now, ticket, &query, answer);
        }
    }

    fn run(&mut self, core: &mut Node, now: MachineTime, job: WorkerJob) {
        let job = match job.run_briefly(self.reader, self.decoded_trees) {
            Ok(done) => return core.on_job_done(now, done),
            Err(job) => job,
        };
        let (least_ns, most_ns, work) = match job.database() {
            Some(_) => (10_000, 3 * MILLISECOND_NS, Work::Run),
            None => (100_000, 100 * MILLISECOND_NS, Work::Script),
        };
        let delay_ns = self.env.some_ns(least_ns, most_ns) + self.env.stall_ns(self.name.0, work);
        (self.env).node_after(delay_ns, self.name, NodeEvent::Job(job));
    }

    fn answer(
        &mut self,
        core: &mut Node,
        now: Now,
        answers: Vec<(Tag, Result<Outcome, RequestError>)>,
    ) {
        for (tag, result) in answers {
            if tag.front == FRONT_RESP {
                self.front.on_done(now, tag, result, core);
            } else if let Some(Call { asker, asked }) = self.calls.remove(&tag.id) {
                let result = result.map(|outcome| match outcome {
                    Outcome::Updated { reply, version } => {
                        let reply = reply.decoded();
                        Outcome::Updated { reply, version }
                    }
                    other => other,
                });
                if let (Some(asked), Ok(outcome)) = (asked, &result) {
                    note_told(self.name.0, asked, outcome, self.env);
                }
                if let Ok(Outcome::Members(said)) = &result {
                    self.env.surveyed = Some((self.name, said.clone()));
                }
                if let Ok(Outcome::Snapshot(outcome)) = &result
                    && let SnapshotOutcome::Taken(cut) = &**outcome
                {
                    let watch = &self.env.watch;
                    let partitions = cut.partitions.iter().map(|it| it.0.partition());
                    if let Some(broken) = watch.cuts.taken(cut.id, partitions, &watch.rings) {
                        self.env.violated(broken.0, broken.1);
                    }
                }
                let (attempt, result) = (asker.attempt, Box::new(result));
                self.env
                    .tell_client(asker.client, ClientEvent::Reply { attempt, result });
            }
        }
    }

    fn publish(&mut self, messages: Vec<Publish>) {
        for message in &messages {
            self.front.on_published(message);
        }
    }

    fn resume_publishers(&mut self, core: &mut Node, now: Now) {
        self.front.start_due(now, core);
    }

    fn report_lost_messages(&mut self) {
        self.front.on_messages_lost();
    }

    fn wants_changes(&self) -> bool {
        self.front.wants_changes()
    }

    fn report_changes(&mut self, report: ChangeReport) {
        self.front.on_changes(report);
    }

    fn take_news(&mut self) -> Vec<News> {
        match self.shares_news() {
            true => self.front.take_news(),
            false => Vec::new(),
        }
    }

    fn all_news(&self) -> Vec<News> {
        match self.shares_news() {
            true => self.front.all_news(),
            false => Vec::new(),
        }
    }

    fn hear(&mut self, core: &mut Node, now: Now, from: NodeId, news: News) {
        self.front.on_news(now, from, news, core);
    }

    fn describe(&mut self, core: &mut Node, inquiries: Vec<Inquiry>) {
        let report = super::report::report(
            core,
            &self.view,
            self.epoch_times,
            self.reader,
            self.now,
            self.env,
        );
        let text = serde_json::to_vec(&report).unwrap_or_default();
        for inquiry in inquiries {
            core.describe(inquiry, text.clone().into());
        }
    }

    fn store(&mut self, _: &mut Node, batch: StoreBatch) {
        self.batches.push(batch);
    }

    fn write(&mut self, link: LinkId, out: &mut BytesMut) {
        if let Some(&end) = self.links.get(&link) {
            write(end, out, self.env);
        }
    }

    fn close(&mut self, link: LinkId) {
        self.given_up.extend(self.links.get(&link));
    }
}

/// Writes what the sockets take, from one end of a connection to the other.
pub(super) fn write((conn, side): (ConnId, Side), out: &mut BytesMut, env: &mut Env) {
    let to = side.other();
    let Some(ends) = env.network.conn(conn) else {
        return;
    };
    let pair = (ends.end(side).node, ends.end(to).node);
    let socket_bytes = env.network.socket_bytes(pair);
    let Some(flow) = env.network.conn(conn).map(|conn| conn.flow_to(to)) else {
        return;
    };
    let room = socket_bytes.saturating_sub(flow.in_flight);
    let bytes = out.split_to(out.len().min(room)).freeze();
    flow.in_flight += bytes.len();
    flow.is_blocked = !out.is_empty();
    if flow.is_blocked {
        env.reached.count("writer waited for a full socket");
    }
    if !bytes.is_empty() {
        env.write(conn, to, bytes);
    }
}

/// Has the oracle look at what a client is told.
fn note_told(node: usize, asked: Asked, outcome: &Outcome, env: &mut Env) {
    let (version, is_write) = match outcome {
        Outcome::Written { version, .. } => (*version, true),
        Outcome::Read {
            version: Some(version),
            ..
        } => (*version, false),
        _ => return,
    };
    let Asked { key, r, w } = asked;
    env.watch.told.push(Told {
        node,
        region: env.network.sites.region_of(node),
        key,
        version,
        is_write,
        r,
        w,
    });
}

//! What a front-end knows of the Redis replica that follows the cluster, at whichever node.
//!
//! The shell runs the link, and reports its progress. Nodes pass that on as [news](super::sync), so
//! `INFO` and `ROLE` show the replica on all of them.
//!
//! The link sends a difference about once a second, so its offset alone would not cover the latest
//! writes. `INFO replication` and `ROLE` therefore ask the link for a new snapshot, and wait for
//! it. `WAIT` does too, and then waits until the replica has acknowledged that offset. So does a
//! node that stops.
//!
//! **Invariant**: a client is told an offset that a replica can have only if that offset includes
//! every write that was acknowledged before the client asked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mds_commands::Reply;
use mds_node::api::{Now, Submit};
use mds_node::front::{LinkEvent, LinkReport};
use mds_node::wire::{News, OffsetQuestion, ReplicaLink};
use mds_types::NodeId;
use mds_types::database::HANDOVER_NOTE_PREFIX;

use super::redis_servers::RefusedReplicas;
use crate::commands::OffsetReply;
use crate::front::RespFront;
use crate::pipeline::answer::Answer;
use crate::pipeline::answer_later;
use crate::slab::Key;

/// How long a client waits for the link's next snapshot.
const WAIT_NS_MAX: u64 = 2_000_000_000;

/// With a longer lag a client does not wait, because some check `ROLE` for each connection.
const AWAITED_LAG_MS_MAX: u64 = 4_000;

/// The most questions that wait for a snapshot. Further ones run out of time.
const QUESTIONS_MAX: usize = 16 * 1024;

/// What is added to an offset that may lack writes. The replica is never this far ahead of the
/// latest news.
const UNREACHED_BYTES: u64 = 1 << 40;

/// The latest IDs and addresses that are remembered as witnessed.
const WITNESSED_LINKS_MAX: usize = 64;

/// The link as one reply shows it.
#[derive(Debug, Default)]
pub(crate) struct LinkView {
    /// `None` unless a replica is connected.
    pub(crate) link: Option<ReplicaLink>,
    pub(crate) offset: u64,
}

/// A client that waits for an offset.
#[derive(Debug)]
struct Waiting {
    conn: Key,
    slot: u64,
    asked: Now,
    question: OffsetQuestion,
    reply: OffsetReply,
    /// The link at that time.
    link: ReplicaLink,
}

/// After the end of a link, `WAIT` expects its replica back for so long: Redis' `repl-timeout`.
const RETURN_NS_MAX: u64 = 60_000_000_000;

/// The offset that includes all writes up to some instant.
#[derive(Debug, Default)]
struct WantedOffset {
    /// The ID of the link that was asked, and the question.
    asked: Option<(String, OffsetQuestion)>,
    /// The offset, once the link has said it.
    offset: Option<u64>,
}

impl WantedOffset {
    fn new(link_id: String, question: OffsetQuestion) -> WantedOffset {
        WantedOffset {
            asked: Some((link_id, question)),
            offset: None,
        }
    }

    /// The offsets of an earlier link mean nothing to this one.
    fn question_to(&self, link_id: &str) -> Option<OffsetQuestion> {
        let (asked, question) = self.asked.as_ref()?;
        (asked == link_id).then_some(*question)
    }

    /// Takes the link's answers, and returns whether the replica has acknowledged the offset.
    fn is_reached(&mut self, link: &ReplicaLink, answers: &[OffsetQuestion]) -> bool {
        let Some(OffsetQuestion { node, number }) = self.question_to(&link.id) else {
            return false;
        };
        if answers
            .iter()
            .any(|answer| answer.node == node && answer.number >= number)
        {
            self.offset.get_or_insert(link.offset);
        }
        self.is_acknowledged(link)
    }

    fn is_acknowledged(&self, link: &ReplicaLink) -> bool {
        link.is_online
            && self.question_to(&link.id).is_some()
            && self
                .offset
                .is_some_and(|offset| offset <= link.acknowledged)
    }
}

/// A `WAIT` for the replica.
#[derive(Debug)]
struct Wait {
    conn: Key,
    slot: u64,
    deadline_ns: u64,
    wanted: WantedOffset,
}

/// The link that this node runs.
#[derive(Debug)]
struct OwnLink {
    conn: u64,
    /// The number of the latest [`LinkEvent::OffsetWanted`].
    wanted: u64,
    /// The questions that are not answered yet, each with its number there.
    questions: VecDeque<(u64, OffsetQuestion)>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ReplicaLinks {
    own: Option<OwnLink>,
    /// The latest link of each node. `None` stands for this node.
    latest: BTreeMap<Option<NodeId>, ReplicaLink>,
    last_question: u64,
    waiting: VecDeque<Waiting>,
    waits: Vec<Wait>,
    /// What the replica has to get before this node stops.
    wanted_at_stop: WantedOffset,
    /// The other nodes that are stopping, and have acknowledged their last write.
    nodes_without_clients: BTreeSet<NodeId>,
    /// `SHUTDOWN NOW`.
    pub(crate) stops_at_once: bool,
    /// Until when a replica is expected, although there is no link.
    expected_until_ns: u64,
    pub(crate) events: Vec<(u64, LinkEvent)>,
    pub(crate) refused: RefusedReplicas,
    /// The IDs and the addresses of earlier links. Only running nodes pass them on, so the cluster
    /// cannot have been set back to older directories since.
    pub(crate) witnessed: VecDeque<String>,
}

impl ReplicaLinks {
    /// Makes this the latest of the witnessed links.
    pub(crate) fn witness(&mut self, id: &str) {
        self.witnessed.retain(|known| known != id);
        self.witnessed.truncate(WITNESSED_LINKS_MAX - 1);
        self.witnessed.push_front(id.to_owned());
    }

    /// The link of the replica that is connected.
    pub(crate) fn current(&self, core: &dyn Submit) -> Option<&ReplicaLink> {
        let mut links = self.latest.iter();
        let (_, link) = links
            .find(|(node, link)| !link.has_ended && node.is_none_or(|node| core.serves(node)))?;
        Some(link)
    }

    /// Whether a replica follows the cluster, or has done so a moment ago.
    pub(crate) fn expects_replica(&self, now: Now, core: &dyn Submit) -> bool {
        self.current(core).is_some() || now.mono_ns < self.expected_until_ns
    }

    /// Whether there has been a replica that is not known to have this stopping node's writes.
    pub(crate) fn may_lack_writes(&self, core: &dyn Submit) -> bool {
        let view = core.view();
        let is_handed_over =
            (view.load.iter()).any(|load| load.note.starts_with(HANDOVER_NOTE_PREFIX));
        let has_writes = |link| self.wanted_at_stop.is_acknowledged(link);
        !self.latest.is_empty() && !is_handed_over && !self.latest.values().any(has_writes)
    }

    /// The link with an offset that its replica does not have. Zero if there has never been one.
    pub(crate) fn view_without_waiting(&self, core: &dyn Submit) -> LinkView {
        let link = self.current(core).cloned();
        let offsets = self.latest.values().map(|link| link.offset);
        let offset = offsets.max().map_or(0, |last| last + UNREACHED_BYTES);
        LinkView { link, offset }
    }

    /// A replica has asked this node for its stream.
    pub(crate) fn begin(&mut self, conn: u64, link: ReplicaLink) -> News {
        self.own = Some(OwnLink {
            conn,
            wanted: 0,
            questions: VecDeque::new(),
        });
        self.latest.insert(None, link);
        self.own_news()
    }

    /// Returns news if that was the connection of a replica.
    pub(crate) fn on_closed(&mut self, conn: u64) -> Option<News> {
        self.own.take_if(|own| own.conn == conn)?;
        self.latest.get_mut(&None)?.has_ended = true;
        Some(self.own_news())
    }

    pub(crate) fn own_news(&self) -> News {
        News {
            replica_link: self.latest.get(&None).cloned(),
            ..News::default()
        }
    }

    /// Returns false if this node has no link.
    fn take_question(&mut self, question: OffsetQuestion) -> bool {
        let Some(own) = &mut self.own else {
            return false;
        };
        if own.questions.len() < QUESTIONS_MAX {
            own.wanted += 1;
            own.questions.push_back((own.wanted, question));
            // One event stands for all that came before it.
            let is_question = |(_, event): &mut _| matches!(event, LinkEvent::OffsetWanted(_));
            self.events.pop_if(is_question);
            self.events
                .push((own.conn, LinkEvent::OffsetWanted(own.wanted)));
        }
        true
    }
}

impl RespFront {
    /// Asks the link for a new snapshot, and keeps a place for the reply.
    pub(crate) fn await_offset(
        &mut self,
        now: Now,
        key: Key,
        reply: OffsetReply,
        core: &dyn Submit,
    ) {
        let links = &mut self.shared.replica_links;
        let is_working = |link: &&ReplicaLink| link.is_online && link.lag_ms <= AWAITED_LAG_MS_MAX;
        let link = links.current(core).filter(is_working).cloned();
        let (Some(link), Some(conn)) = (link, self.conns.get_mut(key)) else {
            let view = links.view_without_waiting(core);
            return self.reply_now(now, key, reply.of(&view));
        };
        let slot = conn.reserve_slot();
        let question = self.ask_for_offset(now, core);
        self.shared.replica_links.waiting.push_back(Waiting {
            conn: key,
            slot,
            asked: now,
            question,
            reply,
            link,
        });
    }

    fn ask_for_offset(&mut self, now: Now, core: &dyn Submit) -> OffsetQuestion {
        let links = &mut self.shared.replica_links;
        // The answer to a question from before a restart must not count for a later one.
        links.last_question = now.wall_us.max(links.last_question + 1);
        let question = OffsetQuestion {
            node: core.view().me.0,
            number: links.last_question,
        };
        if !links.take_question(question) {
            self.shared.peers.outgoing.push(News {
                offset_question: Some(question),
                ..News::default()
            });
        }
        question
    }

    /// Answers a `WAIT` with 1 when the replica has all writes so far. The answer is 0 after the
    /// timeout, and when the replica has not come back in time.
    pub(crate) fn await_replica(
        &mut self,
        now: Now,
        key: Key,
        timeout_ms: Option<u64>,
        core: &dyn Submit,
    ) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        let timeout_ns = timeout_ms.map_or(u64::MAX, |ms| ms.saturating_mul(1_000_000));
        self.shared.replica_links.waits.push(Wait {
            conn: key,
            slot: conn.reserve_slot(),
            deadline_ns: now.mono_ns.saturating_add(timeout_ns),
            wanted: WantedOffset::default(),
        });
        self.ask_for_waits(now, core);
    }

    /// Whether a stopping node has to stay, because the replica may lack a write. If several stop,
    /// the one with the link stays for the writes of the others, and they stay for its snapshots.
    pub(crate) fn must_stay_for_replica(&mut self, now: Now, core: &dyn Submit) -> bool {
        let view = core.view();
        let links = &mut self.shared.replica_links;
        let mut latest = links.latest.iter();
        let running = latest
            .find(|(node, link)| !link.has_ended && node.is_none_or(|node| view.is_alive(node)));
        // A minority gets no snapshot.
        let alive = view.members.keys().filter(|node| view.is_alive(**node));
        let is_of_use = !links.stops_at_once && 2 * alive.count() >= view.members.len();
        let Some((&link_node, link)) = running.filter(|_| is_of_use) else {
            if links.may_lack_writes(core) {
                tracing::warn!(
                    "stopping, although the Redis replica may lack the last writes. The cluster \
                     has them"
                );
            }
            return false;
        };
        if links.wanted_at_stop.question_to(&link.id).is_none() {
            let link_id = link.id.clone();
            let question = self.ask_for_offset(now, core);
            self.shared.replica_links.wanted_at_stop = WantedOffset::new(link_id, question);
            self.shared.peers.outgoing.push(News {
                has_no_clients: true,
                ..News::default()
            });
            return true;
        }
        let is_stopping = |node| node != view.me && view.is_alive(node) && !core.serves(node);
        let may_write = |node| is_stopping(node) && !links.nodes_without_clients.contains(&node);
        let awaits_others = match link_node {
            Some(node) => is_stopping(node),
            None => view.members.keys().copied().any(may_write),
        };
        awaits_others || !links.wanted_at_stop.is_acknowledged(link)
    }

    /// Asks the link for the waits that have not asked it yet.
    fn ask_for_waits(&mut self, now: Now, core: &dyn Submit) {
        let links = &mut self.shared.replica_links;
        let Some(link) = links.current(core).map(|link| link.id.clone()) else {
            return;
        };
        links.expected_until_ns = now.mono_ns + RETURN_NS_MAX;
        let is_new = |wait: &Wait| wait.wanted.question_to(&link).is_none();
        if links.waits.iter().any(is_new) {
            let question = self.ask_for_offset(now, core);
            for wait in self
                .shared
                .replica_links
                .waits
                .iter_mut()
                .filter(|wait| is_new(wait))
            {
                wait.wanted = WantedOffset::new(link.clone(), question);
            }
        }
    }

    /// Ends the `WAIT` of a connection, as its timeout would. False if it has none.
    pub(crate) fn unblock_wait(&mut self, key: Key) -> bool {
        let wait = self
            .shared
            .replica_links
            .waits
            .extract_if(.., |wait| wait.conn == key)
            .next();
        wait.map(|wait| self.end_wait(&wait, 0)).is_some()
    }

    /// Ends the waits that the replica has caught up with.
    fn advance_waits(&mut self, link: &ReplicaLink, answers: &[OffsetQuestion]) {
        let links = &mut self.shared.replica_links;
        links.wanted_at_stop.is_reached(link, answers);
        let has_arrived = |wait: &mut Wait| wait.wanted.is_reached(link, answers);
        for wait in Vec::from_iter(links.waits.extract_if(.., has_arrived)) {
            self.end_wait(&wait, 1);
        }
    }

    pub(crate) fn end_late_waits(&mut self, now: Now, core: &dyn Submit) {
        self.ask_for_waits(now, core);
        let links = &mut self.shared.replica_links;
        let is_expected = links.expects_replica(now, core);
        let is_over = |wait: &mut Wait| {
            wait.deadline_ns <= now.mono_ns
                || !is_expected
                || self
                    .conns
                    .get(wait.conn)
                    .is_none_or(|conn| conn.input.is_closed)
        };
        for wait in Vec::from_iter(links.waits.extract_if(.., is_over)) {
            self.end_wait(&wait, 0);
        }
    }

    fn end_wait(&mut self, wait: &Wait, replicas: i64) {
        if let Some(conn) = self.conns.get_mut(wait.conn) {
            let answer = Answer::Reply(Reply::Integer(replicas));
            let active = conn.client.active;
            answer_later(
                conn,
                &mut self.shared,
                active,
                wait.slot,
                (&[], true),
                answer,
            );
            self.mark_dirty(wait.conn);
            self.unblocked.push(wait.conn);
        }
    }

    pub(crate) fn take_link_report(&mut self, conn: u64, report: LinkReport) {
        let links = &mut self.shared.replica_links;
        let Some(own) = links.own.as_mut().filter(|own| own.conn == conn) else {
            return;
        };
        let questions = &mut own.questions;
        let answered = questions.partition_point(|(wanted, _)| *wanted <= report.answered);
        let answers = Vec::from_iter(questions.drain(..answered).map(|(_, question)| question));
        links.latest.insert(None, report.link.clone());
        let address = format!("{}:{}", report.link.host, report.link.port);
        links.witness(&address);
        links.witness(&report.link.id);
        self.answer_offsets(&report.link, &answers);
        self.shared.peers.outgoing.push(News {
            witnessed_links: vec![report.link.id.clone(), address],
            replica_link: Some(report.link),
            offset_answers: answers,
            ..News::default()
        });
    }

    pub(crate) fn hear_of_link(&mut self, from: NodeId, news: &News) {
        let links = &mut self.shared.replica_links;
        if let Some(question) = news.offset_question {
            links.take_question(question);
        }
        if news.begins {
            links.nodes_without_clients.remove(&from);
        }
        if news.has_no_clients && links.nodes_without_clients.insert(from) && links.own.is_some() {
            // An offset from before this news may lack that node's last writes.
            links.wanted_at_stop = WantedOffset::default();
        }
        for id in news.witnessed_links.iter().rev() {
            links.witness(id);
        }
        if let Some(link) = &news.replica_link {
            links.latest.insert(Some(from), link.clone());
            self.answer_offsets(link, &news.offset_answers);
        } else if news.begins
            && let Some(link) = links.latest.get_mut(&Some(from))
        {
            link.has_ended = true;
        }
    }

    fn answer_offsets(&mut self, link: &ReplicaLink, answers: &[OffsetQuestion]) {
        self.advance_waits(link, answers);
        let Some(first) = self.shared.replica_links.waiting.front() else {
            return;
        };
        let me = first.question.node;
        let own_answers = answers.iter().filter(|answer| answer.node == me);
        let answered = own_answers.map(|answer| answer.number).max();
        let is_answered = |waiting: &mut Waiting| Some(waiting.question.number) <= answered;
        while let Some(mut waiting) = self.shared.replica_links.waiting.pop_front_if(is_answered) {
            waiting.link = link.clone();
            self.reply_with_offset(waiting, link.offset);
        }
    }

    pub(crate) fn answer_late_offsets(&mut self, now: Now) {
        let is_late = |waiting: &mut Waiting| waiting.asked.mono_ns + WAIT_NS_MAX <= now.mono_ns;
        while let Some(waiting) = self.shared.replica_links.waiting.pop_front_if(is_late) {
            let offset = waiting.link.offset + UNREACHED_BYTES;
            self.reply_with_offset(waiting, offset);
        }
    }

    fn reply_with_offset(&mut self, waiting: Waiting, offset: u64) {
        let Some(conn) = self.conns.get_mut(waiting.conn) else {
            return;
        };
        let link = Some(waiting.link);
        let answer = Answer::Reply(waiting.reply.of(&LinkView { link, offset }));
        let shared = &mut self.shared;
        answer_later(
            conn,
            shared,
            waiting.asked,
            waiting.slot,
            (&[], true),
            answer,
        );
        self.mark_dirty(waiting.conn);
        self.unblocked.push(waiting.conn);
    }
}

//! Requests to the front-ends of all other nodes, which make the nodes look like one server.
//!
//! A command runs here first. Its reply then waits until each other node has done its part: it has
//! learnt of a subscription or a script, or has listed or closed its clients. A request follows the
//! [news](super::sync) that its command has caused.
//!
//! **Invariants**
//!
//! 1. What a client was told holds on every node that served and answered in time.
//! 2. A reply waits for at most [`WAIT_MAX`] and the round trip. A node that stops serving is not
//!    waited for if it gets the change with the whole state when it returns.
//! 3. A command that has not reached a silent node says so, if that is not repaired by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{Now, Submit};
use mds_node::wire::{FrontReply, FrontRequest, FrontRequestKind, News};
use mds_types::NodeId;

use crate::commands::{self, WantedTracking};
use crate::connection::Conn;
use crate::front::RespFront;
use crate::pipeline::answer::Answer;
use crate::pipeline::{answer_later, libraries};
use crate::slab::Key;

/// How long a reply waits for a node that serves, besides the round trip.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How the parts of all nodes become a reply.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// This answer, even if some nodes are silent.
    Known(Answer),
    /// As `Known`. Messages for the client follow it.
    Confirmation(Reply),
    /// OK, unless a node is silent.
    Applied,
    /// The lines of the nodes that have answered.
    Lines,
    /// The number of clients, unless a node is silent.
    Count,
    /// OK if there was a client.
    Found,
    /// Tracking begins if some node has the client that it redirects to.
    Tracking(Box<WantedTracking>),
}

impl Outcome {
    /// Whether a node's part is waited for. A node that pauses keeps its clients and its settings.
    fn awaits(&self, node: NodeId, core: &dyn Submit) -> bool {
        match self {
            Outcome::Applied | Outcome::Count | Outcome::Found => core.view().is_alive(node),
            _ => core.serves(node),
        }
    }
}

/// A request, and what becomes of its answers.
#[derive(Debug)]
pub(crate) struct ToAllNodes {
    pub(crate) request: FrontRequest,
    pub(crate) outcome: Outcome,
}

impl ToAllNodes {
    pub(crate) fn new(kind: FrontRequestKind, outcome: Outcome) -> ToAllNodes {
        let request = FrontRequest {
            kind: kind.into(),
            ..FrontRequest::default()
        };
        ToAllNodes { request, outcome }
    }

    pub(crate) fn with_words(mut self, words: Vec<Bytes>) -> ToAllNodes {
        self.request.words = words;
        self
    }

    pub(crate) fn with_number(mut self, number: u64) -> ToAllNodes {
        self.request.number = number;
        self
    }
}

/// The parts that have arrived.
#[derive(Debug, Default)]
struct Total {
    clients: u64,
    lines: String,
    /// Another node that has found a client.
    found_at: Option<NodeId>,
}

/// A reply that waits for other nodes.
#[derive(Debug)]
struct Open {
    conn: Key,
    slot: u64,
    outcome: Outcome,
    total: Total,
    awaited: BTreeSet<NodeId>,
    kind: FrontRequestKind,
    deadline_ns: u64,
}

/// The requests of this node.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    open: BTreeMap<u64, Open>,
    last_id: u64,
    /// The requests of this turn. They are sent after its other news.
    unsent: Vec<FrontRequest>,
}

impl Requests {
    pub(crate) fn take_unsent(&mut self) -> impl Iterator<Item = News> {
        self.unsent.drain(..).map(|request| News {
            request: Some(Box::new(request)),
            ..News::default()
        })
    }

    fn send(&mut self, now: Now, mut request: FrontRequest) -> u64 {
        // An answer to a request from before a restart must not count for a later one.
        self.last_id = now.wall_us.max(self.last_id + 1);
        request.id = self.last_id;
        // A reply to any request also answers the earlier `Sync` requests.
        self.unsent
            .pop_if(|last| last.kind() == FrontRequestKind::Sync);
        self.unsent.push(request);
        self.last_id
    }
}

impl RespFront {
    /// The other nodes that a client of the single-Redis port waits for.
    fn nodes_to_ask(&self, key: Key, asked: &ToAllNodes, core: &dyn Submit) -> BTreeSet<NodeId> {
        let view = core.view();
        let kind = asked.request.kind();
        if !commands::is_one_server(view) {
            return BTreeSet::new();
        }
        if kind == FrontRequestKind::DropLibraries {
            return view.other_members().collect();
        }
        let is_about_clients = matches!(
            kind,
            FrontRequestKind::ListClients | FrontRequestKind::KillClients
        );
        let concerns_all = |conn: &Conn| {
            conn.sees_all_nodes() && !(is_about_clients && conn.client.is_on_replica_port)
        };
        let is_for_cluster = kind == FrontRequestKind::SetScriptTime
            || self.conns.get(key).is_some_and(concerns_all);
        let known = self.shared.peers.known().filter(|_| is_for_cluster);
        known
            .filter(|node| asked.outcome.awaits(*node, core))
            .collect()
    }

    /// Does this node's part of the command in hand, and asks the others for theirs.
    pub(crate) fn ask_all_nodes(
        &mut self,
        now: Now,
        key: Key,
        asked: ToAllNodes,
        core: &mut dyn Submit,
    ) {
        if let Some(conn) = self.conns.get_mut(key) {
            let slot = conn.reserve_slot();
            self.ask_for_slot(now, key, slot, asked, core);
        }
    }

    /// As [`RespFront::ask_all_nodes`], for a command that has its slot.
    pub(crate) fn ask_for_slot(
        &mut self,
        now: Now,
        key: Key,
        slot: u64,
        asked: ToAllNodes,
        core: &mut dyn Submit,
    ) {
        let awaited = self.nodes_to_ask(key, &asked, core);
        let ToAllNodes { request, outcome } = asked;
        let own = self.do_part(now, Asker::Client(key), &request, core);
        let farthest = awaited.iter().map(|node| core.distance(*node)).max();
        let wait = if request.kind() == FrontRequestKind::DropLibraries {
            libraries::LEASE
        } else {
            WAIT_MAX + farthest.unwrap_or_default()
        };
        if let Some(conn) = self.conns.get_mut(key) {
            conn.waits.confirmations += usize::from(matches!(outcome, Outcome::Confirmation(_)));
        }
        let open = Open {
            conn: key,
            slot,
            outcome,
            total: Total {
                clients: own.clients,
                lines: own.lines,
                found_at: None,
            },
            awaited,
            kind: request.kind(),
            deadline_ns: now.mono_ns + wait.as_nanos() as u64,
        };
        if open.awaited.is_empty() {
            return self.reply_for_all(now, open);
        }
        let id = self.shared.requests.send(now, request);
        self.shared.requests.open.insert(id, open);
    }

    fn do_part(
        &mut self,
        now: Now,
        asker: Asker,
        request: &FrontRequest,
        core: &mut dyn Submit,
    ) -> FrontReply {
        let mut part = FrontReply {
            id: request.id,
            ..FrontReply::default()
        };
        let words = &request.words[..];
        let own = match asker {
            Asker::Client(key) => Some(key),
            Asker::Node(_) => None,
        };
        match request.kind() {
            FrontRequestKind::Sync => {}
            FrontRequestKind::ListClients => part.lines = self.client_list(now, own, words),
            FrontRequestKind::KillClients => part.clients = self.kill(now, own, words),
            FrontRequestKind::UnblockClient => part.clients = self.unblock(now, words).into(),
            FrontRequestKind::Redirect => {
                if let Asker::Node(node) = asker {
                    part.clients = self.accept_redirect(node, request.number).into();
                }
            }
            FrontRequestKind::DropLibraries => self.shared.libraries.expire(),
            FrontRequestKind::SetScriptTime => {
                self.shared.config.settings.busy_reply_threshold_ms = request.number;
                self.configure_scripts(core);
            }
        }
        part
    }

    /// Answers a node's request, and takes its reply.
    pub(crate) fn hear_of_requests(
        &mut self,
        now: Now,
        from: NodeId,
        news: &mut News,
        core: &mut dyn Submit,
    ) {
        if let Some(request) = news.request.take().map(|boxed| *boxed) {
            let reply = self.do_part(now, Asker::Node(from), &request, core);
            self.shared.peers.outgoing.push(News {
                to: Some(from.0),
                reply: Some(reply),
                ..News::default()
            });
        }
        let Some(reply) = news.reply.take() else {
            return;
        };
        let open = &mut self.shared.requests.open;
        if let Some(asked) = open.get_mut(&reply.id)
            && asked.awaited.remove(&from)
        {
            asked.total.clients += reply.clients;
            asked.total.lines += &reply.lines;
            asked.total.found_at = asked.total.found_at.or((reply.clients > 0).then_some(from));
        }
        let earlier = open.range_mut(..reply.id).map(|(_, earlier)| earlier);
        for earlier in earlier.filter(|earlier| earlier.kind == FrontRequestKind::Sync) {
            earlier.awaited.remove(&from);
        }
        self.end_requests(now, |open| open.awaited.is_empty());
    }

    /// Replies for the requests whose time is over, or whose nodes have stopped serving.
    pub(crate) fn end_late_requests(&mut self, now: Now, core: &dyn Submit) {
        self.end_requests(now, |open| {
            // A node that is cut off from this one may still use its libraries.
            let awaits_all = open.kind == FrontRequestKind::DropLibraries;
            open.awaited
                .retain(|node| awaits_all || open.outcome.awaits(*node, core));
            open.awaited.is_empty() || open.deadline_ns <= now.mono_ns
        });
    }

    fn end_requests(&mut self, now: Now, mut has_ended: impl FnMut(&mut Open) -> bool) {
        let open = &mut self.shared.requests.open;
        for (_, open) in Vec::from_iter(open.extract_if(.., |_, open| has_ended(open))) {
            self.unblocked.push(open.conn);
            self.reply_for_all(now, open);
        }
    }

    fn reply_for_all(&mut self, now: Now, open: Open) {
        let Some(conn) = self.conns.get_mut(open.conn) else {
            return;
        };
        let Total {
            clients,
            lines,
            found_at,
        } = open.total;
        let silence = open.awaited.first().map(|node| {
            let why = format!(
                "ERR node {node} has not answered in time, and may not have run the command"
            );
            Reply::Error(why.into())
        });
        let answer = match open.outcome {
            Outcome::Known(answer) => answer,
            Outcome::Confirmation(reply) => {
                conn.on_confirmed();
                Answer::Reply(reply)
            }
            Outcome::Applied => Answer::Reply(silence.unwrap_or(Reply::Ok)),
            Outcome::Lines => Answer::Reply(Reply::verbatim(lines.into())),
            Outcome::Count => Answer::Reply(silence.unwrap_or(Reply::length(clients as usize))),
            Outcome::Found if clients > 0 => Answer::Reply(Reply::Ok),
            Outcome::Found => {
                Answer::Reply(silence.unwrap_or(Reply::Error("ERR No such client".into())))
            }
            Outcome::Tracking(wanted) if found_at.is_some() => {
                wanted.begin(now, conn, &mut self.shared.trackers, found_at);
                Answer::Reply(Reply::Ok)
            }
            Outcome::Tracking(_) => {
                Answer::Reply(silence.unwrap_or(Reply::Error(commands::NO_REDIRECT.into())))
            }
        };
        answer_later(conn, &mut self.shared, now, open.slot, (&[], false), answer);
        self.mark_dirty(open.conn);
    }
}

/// Who a part is done for.
#[derive(Clone, Copy)]
enum Asker {
    Client(Key),
    Node(NodeId),
}

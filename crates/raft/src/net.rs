//! Raft's questions and answers as plain messages.
//!
//! A question gets a number and waits for the answer with that number, or for its time to be up.
//! Whoever runs Raft brings them to the other nodes, as a [`Post`]; nothing here knows a socket.
//!
//! **Late answers.** Raft's answers do not say what was asked, and one may outlive the start that
//! asked for it. Taken for another's, it would count entries as stored that the follower never got.
//! So each start numbers its questions from a place of its own ([`Questions::seeded`]).
//!
//! **Reverted logs.** A leader remembers what each follower has acknowledged in its term. A
//! follower that then lacks an entry it had acknowledged before it was even asked runs on another
//! directory than it did: a copy, or a backup. Raft has no answer to that (openraft asserts that it
//! does not happen), so it is found out here: the answer is kept from Raft, and that start is told
//! to stop.
//!
//! **Distance.** openraft derives its timeouts from settings that are fixed at the start. Here a
//! question has at least [`ROUND_TRIPS`] times the distance of its node instead. A heartbeat cannot
//! wait that long, because openraft sends the next one only after it. So heartbeats to a distant
//! node are pipelined: each is sent, and answered with the node's latest answer to the same leader,
//! or given up when the next one is due. Raft cannot tell that answer from a delayed message, and
//! it never confirms an entry that the node has not acknowledged. It lengthens the leader's lease,
//! on which no read relies.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mds_types::NodeId;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend, RPCTypes};
use openraft_rt::{AsyncRuntime, Instant as _, Oneshot, OneshotSender, Select2};
use openraft_rt_tokio::TokioOneshot;

use super::{LogId, Snapshot, TypeConfig, Vote};
use crate::exec::lock;
use crate::rpc::{AppendReply, RaftReply, RaftRpc};
use crate::rt::{Instant, Rt};

/// A question may take so many round trips: its own, a retransmission, and one for the disk.
const ROUND_TRIPS: u32 = 3;

/// A snapshot may take so many round trips, because it can meet TCP's slow start.
const SNAPSHOT_ROUND_TRIPS: u32 = 8;

/// An answer stands for that to a later heartbeat for so many heartbeat intervals.
const HEARTBEATS_ANSWERED: u32 = 2;

type Reply = (RaftReply, Sender);
type ReplySender = <TokioOneshot as Oneshot>::Sender<Reply>;
type ReplyReceiver = <TokioOneshot as Oneshot>::Receiver<Reply>;

/// Which start of a node has answered, and where it lives.
#[derive(Clone, Debug)]
pub struct Sender {
    /// Its number.
    pub boot: u64,
    /// What was drawn at it.
    pub nonce: u64,
    /// Where it takes the control plane's messages.
    pub addr: String,
}

/// How Raft's messages get to other nodes. None has to arrive: Raft asks again.
pub trait Post: Send + Sync {
    /// Asks a node's Raft. The answer comes back to [`Questions::answered`] with the same number.
    fn ask(&self, to: NodeId, id: u64, rpc: RaftRpc);

    /// Tells a start of a node that it lacks entry `index`, which its node had acknowledged.
    fn log_reverted(&self, to: NodeId, start: Sender, index: u64);
}

/// Who waits for an answer, and what each node has acknowledged.
#[derive(Clone, Default)]
pub struct Questions(Arc<Mutex<Asked>>);

#[derive(Default)]
struct Asked {
    next_id: u64,
    /// Bounded by Raft: a few questions for each other node.
    waiting: BTreeMap<u64, (NodeId, ReplySender)>,
    /// The last entry that each node has acknowledged to this node as the leader of this vote.
    acknowledged: BTreeMap<NodeId, (Vote, LogId)>,
    /// The latest answer of each node to an append, the vote of that append, and when it came.
    latest: BTreeMap<NodeId, (AppendReply, Vote, Instant)>,
    distances: BTreeMap<NodeId, Duration>,
}

impl Questions {
    /// Those of one start, which has drawn `seed`. Their numbers stay below 2^63.
    pub fn seeded(seed: u64) -> Questions {
        Questions(Arc::new(Mutex::new(Asked {
            next_id: seed >> 2,
            ..Asked::default()
        })))
    }

    /// Sets the round trip to a node. It is zero for a near node, and until it is set.
    pub fn set_distance(&self, node: NodeId, distance: Duration) {
        lock(&self.0).distances.insert(node, distance);
    }

    /// The answer to a heartbeat that follows from a node's latest one, if that is recent.
    fn implied_answer(
        &self,
        node: NodeId,
        (vote, before): (Vote, Option<LogId>),
        age_max: Duration,
    ) -> Option<AppendReply> {
        use AppendReply::{Conflict, HigherVote, PartialSuccess, Success};
        let has_log = before <= self.acknowledged(node, &vote);
        let asked = lock(&self.0);
        let (response, of, at) = asked.latest.get(&node)?;
        match response {
            _ if *of != vote || *at + age_max < Instant::now() => None,
            Success | PartialSuccess(_) => has_log.then_some(Success),
            HigherVote(higher) => Some(HigherVote(*higher)),
            Conflict => None,
        }
    }

    fn acknowledged(&self, node: NodeId, vote: &Vote) -> Option<LogId> {
        let asked = lock(&self.0);
        asked
            .acknowledged
            .get(&node)
            .filter(|(of, _)| of == vote)
            .map(|(_, last)| *last)
    }

    fn note_acknowledged(&self, node: NodeId, vote: &Vote, last: Option<LogId>) {
        let Some(last) = last else { return };
        let mut asked = lock(&self.0);
        match asked.acknowledged.get(&node) {
            Some((of, known)) if of == vote && *known >= last => {}
            _ => {
                asked.acknowledged.insert(node, (*vote, last));
            }
        }
    }

    /// Hands an answer to who waits for it. Answers that nobody waits for any more are forgotten.
    pub fn answered(&self, from: NodeId, start: Sender, id: u64, reply: RaftReply) {
        let sender = {
            let mut asked = lock(&self.0);
            match asked.waiting.get(&id) {
                Some((node, _)) if *node == from => asked.waiting.remove(&id),
                _ => None,
            }
        };
        if let Some((_, sender)) = sender {
            // The question may have been given up in this very turn.
            let _ = sender.send((reply, start));
        }
    }

    fn begin(&self, to: NodeId) -> Question {
        let (sender, receiver) = TokioOneshot::channel();
        let mut asked = lock(&self.0);
        asked.next_id += 1;
        let id = asked.next_id;
        asked.waiting.insert(id, (to, sender));
        Question {
            questions: self.clone(),
            id,
            receiver,
        }
    }
}

/// A question under way. Dropping it gives it up.
struct Question {
    questions: Questions,
    id: u64,
    receiver: ReplyReceiver,
}

impl Drop for Question {
    fn drop(&mut self) {
        lock(&self.questions.0).waiting.remove(&self.id);
    }
}

/// Makes a client for each other node.
#[derive(Clone)]
pub struct Net {
    me: NodeId,
    questions: Questions,
    post: Arc<dyn Post>,
}

impl Net {
    /// This node's questions, and the way that they take.
    pub fn new(me: NodeId, questions: Questions, post: Arc<dyn Post>) -> Net {
        Net {
            me,
            questions,
            post,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Net {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, _node: &EmptyNode) -> Client {
        Client {
            net: self.clone(),
            target,
            sends_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &EmptyNode) -> Client {
        Client {
            sends_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

/// Asks one other node.
#[derive(Clone)]
pub struct Client {
    net: Net,
    target: NodeId,
    /// Whether it sends the periodic heartbeats, and not the log.
    sends_heartbeats: bool,
}

impl Client {
    /// How long a question may take: as long as openraft says, or so many round trips.
    fn patience(&self, option: &RPCOption, round_trips: u32) -> Duration {
        let asked = lock(&self.net.questions.0);
        let distance = asked.distances.get(&self.target).copied();
        (distance.unwrap_or_default() * round_trips).max(option.soft_ttl())
    }

    async fn append(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<AppendReply, RPCError<TypeConfig>> {
        let (vote, before) = (rpc.vote, rpc.prev_log_id);
        let last = rpc.last_log_id();
        let had = self.net.questions.acknowledged(self.target, &vote);
        let rpc = RaftRpc::Append(rpc);
        let asked = self.ask(rpc, RPCTypes::AppendEntries, limit);
        let (RaftReply::Append(response), start) = asked.await? else {
            return Err(unexpected());
        };
        let latest = (response, vote, Instant::now());
        lock(&self.net.questions.0)
            .latest
            .insert(self.target, latest);
        match &response {
            AppendReply::Success => {
                self.net
                    .questions
                    .note_acknowledged(self.target, &vote, last);
            }
            AppendReply::PartialSuccess(upto) => {
                self.net
                    .questions
                    .note_acknowledged(self.target, &vote, *upto);
            }
            AppendReply::Conflict if before <= had => {
                let index = had.map_or(0, |had| had.index);
                tracing::error!(
                    node = %self.target, boot = start.boot, addr = start.addr, index,
                    "a Raft follower has lost entries that it had acknowledged: its data directory \
                     is a copy"
                );
                self.net.post.log_reverted(self.target, start, index);
                let reason = "its log has lost entries that it had acknowledged";
                return Err(unreachable(reason));
            }
            AppendReply::Conflict | AppendReply::HigherVote(_) => {}
        }
        Ok(response)
    }

    /// Sends a request without entries to a distant node.
    async fn pipelined_append(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: &RPCOption,
        limit: Duration,
    ) -> Result<AppendReply, RPCError<TypeConfig>> {
        let asked = (rpc.vote, rpc.prev_log_id);
        let client = self.clone();
        // It outlives this call, so that its answer can stand for that to a later heartbeat.
        let own = Rt::spawn(async move { client.append(rpc, limit).await });
        let age_max = option.hard_ttl() * HEARTBEATS_ANSWERED;
        if let Some(reply) = (self.net.questions).implied_answer(self.target, asked, age_max) {
            return Ok(reply);
        }
        let ended = if self.sends_heartbeats {
            let in_time = Rt::timeout(option.hard_ttl(), own).await;
            in_time.map_err(|_| self.timed_out(RPCTypes::AppendEntries, option.hard_ttl()))?
        } else {
            own.await
        };
        ended.map_err(|_| unreachable("shutting down"))?
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RPCError<TypeConfig> {
        RPCError::Timeout(Timeout {
            action,
            id: self.net.me,
            target: self.target,
            timeout,
        })
    }

    async fn ask(
        &self,
        rpc: RaftRpc,
        action: RPCTypes,
        limit: Duration,
    ) -> Result<Reply, RPCError<TypeConfig>> {
        let mut question = self.net.questions.begin(self.target);
        self.net.post.ask(self.target, question.id, rpc);
        match Rt::timeout(limit, &mut question.receiver).await {
            Ok(Ok((RaftReply::Failed(reason), _))) => Err(unreachable(&reason)),
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) => Err(unreachable("shutting down")),
            Err(_) => Err(self.timed_out(action, limit)),
        }
    }
}

fn unreachable(reason: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

fn unexpected() -> RPCError<TypeConfig> {
    unreachable("the reply type does not match the request")
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let before = rpc.prev_log_id;
        let last = rpc.last_log_id();
        let limit = self.patience(&option, ROUND_TRIPS);
        let reply = if limit == option.soft_ttl() || !rpc.entries.is_empty() {
            self.append(rpc, limit).await?
        } else {
            self.pipelined_append(rpc, &option, limit).await?
        };
        reply.result(before, last).ok_or_else(unexpected)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let limit = self.patience(&option, ROUND_TRIPS);
        let asked = self.ask(RaftRpc::Vote(rpc), RPCTypes::Vote, limit);
        match asked.await?.0 {
            RaftReply::Vote(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let limit = self.patience(&option, ROUND_TRIPS);
        let asked = self.ask(RaftRpc::PreVote(rpc), RPCTypes::PreVote, limit);
        match asked.await?.0 {
            RaftReply::PreVote(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id;
        // A long snapshot travels in pieces. After a timeout, the next attempt continues them.
        let rpc = RaftRpc::Snapshot {
            vote,
            meta: snapshot.meta,
            state: snapshot.snapshot,
        };
        let limit = self.patience(&option, SNAPSHOT_ROUND_TRIPS);
        let asked = self.ask(rpc, RPCTypes::InstallSnapshot, limit);
        match Rt::select2(cancel, asked).await {
            Select2::First(closed) => Err(StreamingError::Closed(closed)),
            Select2::Second(reply) => match reply?.0 {
                RaftReply::Snapshot(response) => {
                    if response.vote == vote {
                        self.net
                            .questions
                            .note_acknowledged(self.target, &vote, last);
                    }
                    Ok(response)
                }
                _ => Err(unexpected().into()),
            },
        }
    }
}

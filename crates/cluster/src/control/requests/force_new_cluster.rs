//! Forcing a new cluster: polling the survivors, switching, sending them the plan, and stopping
//! former nodes. [`crate::force_new_cluster`] has the decision, and why it is safe.
//!
//! A node switches by restarting: it writes the plan and ends its present start. The next start
//! begins in the new cluster.

use std::collections::{BTreeMap, BTreeSet};

use mds_raft::state::{ClusterState, GOES_OVER};
use mds_types::{ClusterId, IncarnationId, NodeId};

use crate::admin::{AdminError, AdminReply};
use crate::control::local::LocalNode;
use crate::force_new_cluster::{Decision, Plan, Report, decide, is_former};
use crate::wire::Body;

/// All survivors have to answer within this many nanoseconds.
const ANSWERS_NS: u64 = 5_000_000_000;

/// Members that gossip does not show alive are asked too, in case it is wrong, and have this long,
/// nanoseconds.
const UNSEEN_NS: u64 = 1_500_000_000;

/// The interval between repetitions of the poll and of the plan, nanoseconds.
const ASK_EVERY_NS: u64 = 500_000_000;

/// A node that has answered another node's poll begins none for this many nanoseconds, because the
/// other node may have decided and be restarting.
const CONSENT_NS: u64 = 30_000_000_000;

/// The deciding node sends the plan for this many nanoseconds before it restarts.
const RESTART_DELAY_NS: u64 = 200_000_000;

/// This node's part in forcing a new cluster.
#[derive(Default)]
pub(crate) struct ForceNewCluster {
    /// The plan by which this node has switched, or is about to.
    plan: Option<Plan>,
    /// When this start ends, if it does.
    ends_at_ns: Option<u64>,
    attempt: Option<Attempt>,
    /// The node whose poll this one has answered, and until when that binds it.
    consent: Option<(NodeId, u64)>,
    next_ns: u64,
}

impl ForceNewCluster {
    pub(crate) fn new(plan: Option<Plan>) -> ForceNewCluster {
        ForceNewCluster {
            plan,
            ..ForceNewCluster::default()
        }
    }
}

/// An administrator's request, while the survivors are polled.
struct Attempt {
    /// Drawn at random; answers carry it.
    key: u64,
    /// The shell's name for the request.
    id: u64,
    /// The nodes that the administrator gives up. `None`: a preview.
    lost: Option<BTreeSet<NodeId>>,
    /// The live nodes. All of them have to answer.
    asked: BTreeSet<NodeId>,
    /// The members that seem to be dead. One that answers takes part.
    unseen: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, Report>,
    unseen_until_ns: u64,
    deadline_ns: u64,
}

impl ForceNewCluster {
    /// Starts to force a new cluster, or to preview that.
    pub(crate) fn begin(&mut self, local: &mut LocalNode, id: u64, lost: Option<BTreeSet<NodeId>>) {
        let refused = if let Err(error) = local.takes_requests() {
            Some(error)
        } else if !local.consensus.is_started() {
            Some(AdminError::NoCluster)
        } else if self.attempt.is_some() || self.ends_at_ns.is_some() {
            Some(AdminError::Busy)
        } else {
            let consent = self.consent.filter(|_| lost.is_some());
            let others = consent.filter(|(_, until_ns)| local.now_ns < *until_ns);
            others.map(|(node, _)| AdminError::NotYet(already_handling(local, node)))
        };
        if let Some(error) = refused {
            return local.answer(id, Err(error));
        }
        let asked = sees(local);
        let members = |state: &ClusterState| state.members.keys().copied().collect();
        let members: BTreeSet<NodeId> = local.consensus.state(members).unwrap_or_default();
        self.attempt = Some(Attempt {
            key: local.rng.draw(),
            id,
            lost,
            unseen: members.difference(&asked).copied().collect(),
            asked,
            reports: BTreeMap::new(),
            unseen_until_ns: local.now_ns.saturating_add(UNSEEN_NS),
            deadline_ns: local.now_ns.saturating_add(ANSWERS_NS),
        });
        self.next_ns = local.now_ns;
        self.tick(local);
    }

    /// Does what is due: restarts, stops former nodes, sends the plan, or polls.
    pub(crate) fn tick(&mut self, local: &mut LocalNode) {
        if self.ends_at_ns.is_some_and(|at| local.now_ns >= at) {
            return local.refuse(GOES_OVER.to_owned());
        }
        answer_former_nodes(local);
        if local.now_ns < self.next_ns {
            return;
        }
        self.next_ns = local.now_ns + ASK_EVERY_NS;
        self.send_plan(local);
        self.ask_survivors(local);
    }

    fn ask_survivors(&mut self, local: &mut LocalNode) {
        let Some(attempt) = &self.attempt else { return };
        let is_silent = |node: &&NodeId| **node != local.me && !attempt.reports.contains_key(node);
        let silent: Vec<NodeId> = attempt.asked.iter().filter(is_silent).copied().collect();
        if local.now_ns >= attempt.deadline_ns {
            let names: Vec<String> = silent.iter().map(|node| name_of(local, *node)).collect();
            let error = AdminError::NotYet(format!(
                "there is no answer from {}, but gossip has not confirmed the failure yet. If a \
                 node is running, check that it runs this version",
                names.join(", ")
            ));
            return self.end_attempt(local, Err(error));
        }
        let (key, acts) = (attempt.key, attempt.lost.is_some());
        let unseen = attempt.unseen.iter().filter(is_silent).copied();
        for node in unseen.chain(silent) {
            local.outbox.send(node, Body::AskSurvivor { key, acts });
        }
        self.conclude(local);
    }

    fn end_attempt(&mut self, local: &mut LocalNode, answer: Result<AdminReply, AdminError>) {
        if let Some(attempt) = self.attempt.take() {
            local.answer(attempt.id, answer);
        }
    }

    /// The poll waits while a long answer is arriving.
    pub(crate) fn on_piece(&mut self, now_ns: u64) {
        if let Some(attempt) = &mut self.attempt {
            attempt.deadline_ns = now_ns.saturating_add(ANSWERS_NS);
            attempt.unseen_until_ns = now_ns.saturating_add(UNSEEN_NS);
        }
    }

    /// Answers another node's poll.
    pub(crate) fn on_survivor_asked(
        &mut self,
        local: &mut LocalNode,
        from: NodeId,
        addr: String,
        key: u64,
        acts: bool,
    ) {
        let attempt = self.attempt.as_ref();
        let mine = attempt.is_some_and(|attempt| attempt.lost.is_some());
        let said = if self.ends_at_ns.is_some() || (acts && mine && local.me < from) {
            Err(already_handling(local, local.me))
        } else {
            if acts {
                self.consent = Some((from, local.now_ns.saturating_add(CONSENT_NS)));
                if mine {
                    let error = AdminError::NotYet(already_handling(local, from));
                    self.end_attempt(local, Err(error));
                }
            }
            own_report(local).ok_or_else(|| "it has not joined the cluster yet".to_owned())
        };
        let said = said.map(Box::new);
        let answer = Body::SurvivorSays { key, said };
        local.outbox.send_to_start(from, addr, answer);
    }

    /// Takes a survivor's answer to this node's poll.
    pub(crate) fn on_survivor_said(
        &mut self,
        local: &mut LocalNode,
        from: NodeId,
        key: u64,
        said: Result<Box<Report>, String>,
    ) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        if attempt.key != key || !(attempt.asked.contains(&from) || attempt.unseen.contains(&from))
        {
            return;
        }
        match said {
            Ok(report) if report.member.incarnation.node_id() == from => {
                attempt.reports.insert(from, *report);
                self.conclude(local);
            }
            Ok(_) => local.counters.malformed_messages += 1,
            Err(reason) => self.end_attempt(local, Err(AdminError::NotYet(reason))),
        }
    }

    /// Decides, when all have answered.
    fn conclude(&mut self, local: &mut LocalNode) {
        let Some(own) = own_report(local) else { return };
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        attempt.reports.insert(local.me, own);
        let has_answered = |node: &NodeId| attempt.reports.contains_key(node);
        let is_over = local.now_ns >= attempt.unseen_until_ns;
        if !attempt.asked.iter().all(has_answered)
            || !(is_over || attempt.unseen.iter().all(has_answered))
        {
            return;
        }
        let answer = match (decide(&attempt.reports), attempt.lost.clone()) {
            (Err(reason), _) => Err(AdminError::Refused(reason)),
            (Ok(decision), None) => Ok(AdminReply::Outlook(Box::new(decision.outlook))),
            (Ok(decision), Some(lost)) if lost != decision.outlook.lost_nodes() => {
                Err(AdminError::NotYet(
                    "the unreachable nodes are not the ones that the request names as lost: review \
                     the plan again"
                        .to_owned(),
                ))
            }
            (Ok(decision), Some(_)) => self.form_cluster(local, decision),
        };
        self.end_attempt(local, answer);
    }

    fn form_cluster(
        &mut self,
        local: &mut LocalNode,
        decision: Decision,
    ) -> Result<AdminReply, AdminError> {
        let outlook = Box::new(decision.outlook.clone());
        let plan = decision.plan(local.me, local.rng.draw());
        let cluster = plan.cluster();
        tracing::warn!(
            former = %plan.former, %cluster, left = plan.left.len(), lost = outlook.lost.len(),
            "forming a new cluster from the surviving nodes"
        );
        self.switch_cluster(local, plan, RESTART_DELAY_NS)
            .map_err(AdminError::Stopped)?;
        self.send_plan(local);
        Ok(AdminReply::FormedAnew { cluster, outlook })
    }

    /// Makes the plan durable, and schedules the restart.
    fn switch_cluster(
        &mut self,
        local: &mut LocalNode,
        plan: Plan,
        within_ns: u64,
    ) -> Result<(), String> {
        if let Err(error) = plan.write(local.disk.as_ref()) {
            let reason = format!("cannot write the plan of the new cluster to disk: {error}");
            local.fail(reason.clone());
            return Err(reason);
        }
        self.plan = Some(plan);
        self.ends_at_ns = Some(local.now_ns.saturating_add(within_ns));
        Ok(())
    }

    /// Takes the plan of another node.
    pub(crate) fn on_plan(
        &mut self,
        local: &mut LocalNode,
        from: NodeId,
        addr: String,
        plan: Plan,
    ) {
        if !plan.is_sound() {
            local.counters.malformed_messages += 1;
        } else if plan.former == local.cluster() && plan.left.contains(&local.me) {
            if self.ends_at_ns.is_none() {
                // A failure is reported in the outputs.
                let _ = self.switch_cluster(local, plan, 0);
                self.tick(local);
            }
        } else if plan.cluster() != local.cluster() && comes_from(local, plan.former) {
            // The sender was given up, and made a plan of its own before it learnt that.
            answer_former(local, from, addr, plan.cluster(), None);
        }
    }

    /// Sends the plan to the survivors that have not switched yet. A newly committed start, or the
    /// cluster ID in gossip, shows that one has.
    fn send_plan(&self, local: &LocalNode) {
        let Some(plan) = &self.plan else { return };
        let has_come = |node: &NodeId| {
            let peer = local.gossip.peers().get(node);
            let is_here = local.cluster() == plan.cluster()
                && peer.is_some_and(|peer| peer.id.cluster == plan.cluster());
            let planned = plan.state.members.get(node);
            let planned = planned.map(|member| (member.boot, member.boot_nonce));
            let is_started =
                local.cluster() == plan.cluster() && local.committed_start(*node) != planned;
            *node == local.me || is_here || is_started
        };
        for node in plan.left.iter().filter(|node| !has_come(node)) {
            // A node that has just started may know no peer, and may have applied nothing yet.
            let planned = || {
                let member = plan.state.members.get(node);
                member.map(|member| member.info.peer_addr.clone())
            };
            if let Some(addr) = local.address(*node).or_else(planned) {
                let body = Body::SwitchCluster {
                    plan: Box::new(plan.clone()),
                };
                let former = plan.former;
                local.outbox.send_to_former(*node, addr, former, body);
            }
        }
    }
}

fn already_handling(local: &LocalNode, node: NodeId) -> String {
    let name = name_of(local, node);
    format!("{name} is already handling a reform request")
}

fn name_of(local: &LocalNode, node: NodeId) -> String {
    let peer = local.gossip.peers().get(&node);
    let name = peer.map(|peer| peer.id.info.name.clone());
    let name = name.filter(|name| !name.is_empty());
    name.unwrap_or_else(|| node.to_string())
}

/// The nodes of this cluster that live, as far as this one knows.
fn sees(local: &LocalNode) -> BTreeSet<NodeId> {
    local.reachable_nodes().chain([local.me]).collect()
}

fn own_report(local: &LocalNode) -> Option<Report> {
    let end = local.consensus.end_of_log()?;
    Some(Report {
        member: local.as_member(),
        last: end.last,
        state: end.state,
        voters: end.voters,
        sees: sees(local),
    })
}

/// Whether `cluster` is a predecessor of this node's cluster.
pub(crate) fn comes_from(local: &LocalNode, cluster: ClusterId) -> bool {
    let is_former = |state: &ClusterState| is_former(state, cluster);
    !cluster.is_none() && local.consensus.state(is_former) == Some(true)
}

/// Tells a node of a former cluster to stop, if it was given up.
pub(crate) fn answer_former(
    local: &LocalNode,
    node: NodeId,
    addr: String,
    cluster: ClusterId,
    incarnation: Option<IncarnationId>,
) {
    let known = local.consensus.state(|state| {
        let member = state.members.get(&node).map(|member| member.incarnation);
        let removed = state.removed.iter().rev();
        let removed = removed.copied().find(|gone| gone.node_id() == node);
        let is_ours = member.is_some() && !state.past.lost.contains(&node);
        (is_ours, member.or(removed))
    });
    let (is_ours, known) = known.unwrap_or_default();
    if is_ours {
        // A survivor gets the plan from `send_plan`.
        return;
    }
    if let Some(incarnation) = incarnation.or(known) {
        let body = Body::Removed { incarnation };
        local.outbox.send_to_former(node, addr, cluster, body);
    }
}

/// Answers the nodes of former clusters that gossip has met.
fn answer_former_nodes(local: &mut LocalNode) {
    for id in local.gossip.take_strangers() {
        if comes_from(local, id.cluster) {
            let addr = id.info.peer_addr.clone();
            answer_former(local, id.node(), addr, id.cluster, Some(id.incarnation));
        }
    }
}

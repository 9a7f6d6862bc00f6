//! The administrator of the ring: lets spare machines join, members leave, weights change; calls a
//! change off in the middle; and sees to whoever has lost a directory for good.
//!
//! What it wants stands in the schedule, as [`RingAct`]s. It looks at the cluster from outside a
//! few times a second, and asks for what it wants under one request id until the change is known to
//! be under way: nodes may be down, the leader may change, an earlier change may have to end first.
//! Of its own accord it *excludes* a directory that is gone and holds a change up, lets the new
//! node on that machine *replace* it, *removes* it if it was only waiting, and switches machines
//! off whose nodes have left.
//!
//! **In auto mode** ([`mds_cluster::RingMode::Auto`], a share of the runs) the cluster's leader
//! does most of that: who comes late joins by itself, a wiped node takes its former self's place,
//! who is away for long is removed. The administrator asks for nothing of the kind then. What is
//! left to it is what that mode never does: leaving, weights, N, R and W, calling a change off; and
//! a change that nobody can end, because more replicas of a partition are gone than may be left out
//! by rule: it calls that off, or beyond the point of no return, where the next ring has
//! everything, takes the lost one out by force. A sound node that was removed for being away is
//! refused when it returns, with advice; the administrator follows it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mds_cluster::view::MemberStage;
use mds_cluster::{AdminRequest, ClusterView, MemberState, RequestFate, RingChange, RingRequest};
use mds_types::{NodeId, RequestId, RingStage, TopologyVersion};

use crate::runs::World;
use crate::world::event::Event;
use crate::world::faults::MILLISECOND_NS;
use crate::world::node::{ControlInput, Origin, Process};
use crate::world::rings::{QUORUMS, RingAct, RingConfig};

/// The administrator looks at the cluster this often, nanoseconds.
const LOOK_EVERY_NS: u64 = 400 * MILLISECOND_NS;

/// A wish that came to nothing in so many looks is given up: it may have been refused, and rightly.
const LOOKS_MAX: u32 = 30;

/// In auto mode a lost node is in the way of a change for so many looks before the administrator
/// steps in.
const AUTO_PATIENCE_LOOKS: u32 = 50;

/// What was asked for and is not known to be under way.
struct Wish {
    request: RequestId,
    act: RingAct,
    ask: Option<RingRequest>,
    looks: u32,
}

/// The administrator.
#[derive(Default)]
pub(crate) struct Administrator {
    is_at_work: bool,
    /// The leader does what it can by itself.
    is_auto: bool,
    /// For how many looks a lost node has been in the way of which version of the ring.
    in_the_way: (TopologyVersion, u32),
    requests: u128,
    wishes: VecDeque<Wish>,
    /// Requests to replace a lost one by the node of a machine.
    replacing: BTreeMap<(NodeId, NodeId), RequestId>,
    looks: usize,
}

impl Administrator {
    pub(crate) fn new(config: &RingConfig) -> Administrator {
        Administrator {
            is_at_work: config.is_looked_after,
            is_auto: config.is_auto(),
            ..Administrator::default()
        }
    }

    fn next_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }
}

impl World {
    /// The administrator begins to look, if there is one.
    pub(crate) fn look_after_ring(&mut self) {
        if self.administrator.is_at_work {
            self.env.after(LOOK_EVERY_NS, Event::Administer);
        }
    }

    /// The administrator looks after the ring from now on, also in a run without ring changes.
    pub(crate) fn begin_administration(&mut self) {
        self.administrator.is_at_work = true;
        self.look_after_ring();
    }

    /// The administrator stops looking.
    pub(crate) fn end_administration(&mut self) {
        self.administrator.is_at_work = false;
    }

    /// Something in the schedule that concerns the ring.
    pub(crate) fn act_on_ring(&mut self, act: RingAct) {
        self.env
            .line(|| format!("the administrator requests {act:?}"));
        let newcomers = match act {
            RingAct::Join { node } => node..node + 1,
            RingAct::Grow { .. } => self.founders..self.machines.len(),
            _ => 0..0,
        };
        for node in newcomers {
            if self.machines[node].unpack() {
                self.env.after(0, Event::Start { node });
            }
        }
        if self.administrator.is_auto && matches!(act, RingAct::Join { .. }) {
            return;
        }
        let request = self.administrator.next_request();
        self.administrator.wishes.push_back(Wish {
            request,
            act,
            ask: None,
            looks: 0,
        });
    }

    /// No new changes from here on: what is under way has to end.
    pub(crate) fn want_no_more(&mut self) {
        self.administrator.wishes.clear();
    }

    /// The view of whoever has applied most. Copies of directories are not asked.
    pub(crate) fn newest_view(&self) -> Option<Arc<ClusterView>> {
        let machines = self.machines.iter();
        let views = machines
            .filter(|machine| machine.origin != Origin::Copy)
            .filter_map(|machine| machine.process.as_ref())
            .map(Process::view)
            .filter(|view| view.config.is_some());
        views.max_by_key(|view| view.raft.applied).cloned()
    }

    /// Whether nothing is left to change: all know the same stable ring, and nobody lost is on it.
    pub(crate) fn is_ring_at_rest(&self) -> bool {
        let Some(newest) = self.newest_view() else {
            return false;
        };
        if !self.administrator.is_at_work {
            return true;
        }
        let knows = |process: &Process| {
            let view = process.view();
            view.topology.version == newest.topology.version
                && view
                    .members
                    .get(&view.me)
                    .is_none_or(|member| member.stage != MemberStage::Left)
        };
        // Whoever waits is about to join by itself.
        let joins = |process: &Process| {
            let member = newest.members.get(&process.node_id());
            member.is_none_or(|member| member.stage == MemberStage::Waiting)
        };
        let is_complete = !self.administrator.is_auto || !self.processes().any(joins);
        newest.transition.stage == RingStage::Stable
            && is_complete
            && newest.transition.blocked_by.is_empty()
            && !newest
                .members
                .keys()
                .any(|node| self.env.lost.contains(node))
            && self
                .processes()
                .all(|process| process.requests_waiting() == 0)
            && self.processes().all(knows)
    }

    /// The administrator looks at the cluster, and asks for what there is to ask for.
    pub(crate) fn administer(&mut self) {
        if !self.administrator.is_at_work {
            return;
        }
        self.env.after(LOOK_EVERY_NS, Event::Administer);
        self.administrator.looks += 1;
        let Some(view) = self.newest_view() else {
            return;
        };
        self.receive_members(&view);
        self.switch_off_who_left(&view);
        match view.transition.request {
            Some(request) => self.see_to_change(request, &view),
            None => self.begin_changes(&view),
        }
    }

    /// Who has come onto the ring on a disk that replaces a lost one is a replica like any other.
    pub(crate) fn receive_members(&mut self, view: &ClusterView) {
        if view.transition.stage != RingStage::Stable {
            return;
        }
        for node in 0..self.machines.len() {
            let machine = &mut self.machines[node];
            if let Some(process) = &machine.process
                && machine.origin == Origin::Empty
                && view.topology.member(process.node_id()).is_some()
            {
                machine.belongs_now();
            }
        }
    }

    fn switch_off_who_left(&mut self, view: &ClusterView) {
        for node in 0..self.machines.len() {
            let Some(process) = &self.machines[node].process else {
                continue;
            };
            let id = process.node_id();
            let member = view.members.get(&id);
            let has_left = member.is_some_and(|member| member.stage == MemberStage::Left);
            // Forgotten already.
            let is_turned_away = matches!(process.view().standing, MemberState::Refused(_));
            if has_left || (is_turned_away && self.env.welcome.contains(&id)) {
                self.env
                    .line(|| format!("node {} has left and is switched off", node + 1));
                self.env.watch.node_left(node, id);
                self.machines[node].clear(&mut self.env);
            }
        }
    }

    /// A change is under way: it is called off if that is wanted, and whoever is gone is not waited
    /// for.
    fn see_to_change(&mut self, request: RequestId, view: &ClusterView) {
        let change = &view.transition;
        let administrator = &mut self.administrator;
        administrator.wishes.retain(|wish| wish.request != request);
        let wants_abort = administrator
            .wishes
            .front()
            .is_some_and(|wish| wish.act == RingAct::Abort);
        if wants_abort {
            administrator.wishes.pop_front();
            self.ask(request, RingRequest::Abort);
        }
        // Others may wait for its word without being able to say so: they cannot verify without it.
        let in_the_way = view.members.keys().copied();
        let gone = in_the_way
            .filter(|node| self.env.lost.contains(node) && !change.excluded.contains(node))
            .min();
        let Some(node) = gone else { return };
        if !self.administrator.is_auto {
            let forced = false;
            return self.ask(request, RingRequest::Exclude { node, forced });
        }
        let (version, looks) = &mut self.administrator.in_the_way;
        match *version == view.topology.version {
            true => *looks += 1,
            false => (*version, *looks) = (view.topology.version, 1),
        }
        if *looks < AUTO_PATIENCE_LOOKS {
            return;
        }
        self.env.reached.count("leader helped in auto mode");
        let ask = match change.stage.may_abort() {
            true => RingRequest::Abort,
            false => RingRequest::Exclude { node, forced: true },
        };
        self.ask(request, ask);
    }

    fn begin_changes(&mut self, view: &ClusterView) {
        let known = &view.transition.requests;
        let is_over = |wish: &Wish| known.iter().any(|(request, _)| *request == wish.request);
        self.administrator.wishes.retain(|wish| !is_over(wish));
        // With the third node, the leader has raised N by itself.
        let present = view.config.as_ref().map(|config| config.quorums());
        let has_grown = |wish: &Wish| match &wish.act {
            RingAct::Grow { quorums } => Some(quorums) == present.as_ref(),
            _ => false,
        };
        if self.administrator.is_auto {
            self.administrator.wishes.retain(|wish| !has_grown(wish));
        }
        if !self.administrator.is_auto && (self.replace_lost(view) || self.remove_lost(view)) {
            return;
        }
        let Some(mut wish) = self.administrator.wishes.pop_front() else {
            return;
        };
        wish.looks += 1;
        if wish.looks > LOOKS_MAX {
            return;
        }
        if wish.ask.is_none() {
            match self.ask_for(&wish.act, view) {
                Some(ask) => wish.ask = Some(ask),
                // It may become possible.
                None if wish.act != RingAct::Abort => {
                    return self.administrator.wishes.push_back(wish);
                }
                None => return,
            }
        }
        if let Some(ask) = wish.ask.clone() {
            let request = wish.request;
            self.administrator.wishes.push_front(wish);
            self.ask(request, ask);
        }
    }

    /// Has a lost member of the ring replaced by whoever waits on its machine.
    fn replace_lost(&mut self, view: &ClusterView) -> bool {
        let members = view.topology.members.iter().map(|member| member.node);
        let Some(dead) = members.filter(|node| self.env.lost.contains(node)).min() else {
            return false;
        };
        let fresh = self.machines.iter().find_map(|machine| {
            let id = machine.process.as_ref()?.node_id();
            let member = view.members.get(&id)?;
            (machine.origin == Origin::Empty && member.stage == MemberStage::Waiting).then_some(id)
        });
        if let Some(with) = fresh {
            let mut request = self.administrator.replacing.get(&(dead, with)).copied();
            let aborted = |request: &RequestId| {
                view.transition
                    .requests
                    .contains(&(*request, RequestFate::Aborted))
            };
            request = request.filter(|request| !aborted(request));
            let request = request.unwrap_or_else(|| self.administrator.next_request());
            self.administrator.replacing.insert((dead, with), request);
            self.env.welcome.insert(with);
            let forced = false;
            self.ask(request, RingRequest::Replace { dead, with, forced });
        }
        true
    }

    /// Strikes out a lost node that is on no ring: while it is a member, every change waits for its
    /// word.
    fn remove_lost(&mut self, view: &ClusterView) -> bool {
        let is_lost_and_waits =
            |node: &&NodeId| self.env.lost.contains(node) && view.topology.member(**node).is_none();
        let Some(&node) = view.members.keys().find(is_lost_and_waits) else {
            return false;
        };
        let request = self.administrator.next_request();
        let forced = false;
        self.ask(request, RingRequest::Remove { node, forced });
        true
    }

    /// The request that an act comes to at present, if it is possible.
    fn ask_for(&mut self, act: &RingAct, view: &ClusterView) -> Option<RingRequest> {
        let id = |node: usize| Some(self.machines[node].process.as_ref()?.node_id());
        match *act {
            RingAct::Join { node } => {
                let joiner = id(node)?;
                let member = view.members.get(&joiner)?;
                if member.stage != MemberStage::Waiting {
                    return None;
                }
                self.env.welcome.insert(joiner);
                let nodes = BTreeSet::from([joiner]);
                Some(RingRequest::Join { nodes })
            }
            // The leader lets the newcomers join, and the administrator then corrects N.
            RingAct::Grow { ref quorums } if self.administrator.is_auto => {
                let is_on_ring = |node| id(node).and_then(|id| view.topology.member(id)).is_some();
                let have_joined = (self.founders..self.machines.len()).all(is_on_ring);
                have_joined.then_some(RingRequest::ChangeQuorums(quorums.clone()))
            }
            RingAct::Grow { ref quorums } => {
                let waits = |id: &NodeId| {
                    let member = view.members.get(id);
                    member.is_some_and(|it| it.stage == MemberStage::Waiting)
                };
                let late = self.founders..self.machines.len();
                let join: Option<BTreeSet<NodeId>> = late.map(|it| id(it).filter(waits)).collect();
                let change = RingChange {
                    join: join?,
                    quorums: Some(quorums.clone()),
                    ..RingChange::default()
                };
                self.env.welcome.extend(&change.join);
                Some(RingRequest::Change(change))
            }
            RingAct::Leave { node } => {
                let leaver = id(node).filter(|id| view.topology.member(*id).is_some())?;
                let replicas = view.config.as_ref()?.replicas;
                let is_spare = view.topology.members.len() > usize::from(replicas);
                self.env.welcome.insert(leaver);
                let nodes = BTreeSet::from([leaver]);
                is_spare.then_some(RingRequest::Leave { nodes })
            }
            RingAct::Reweigh { node, weight } => {
                let node = id(node).filter(|id| view.topology.member(*id).is_some())?;
                let weights = [(node, weight)].into_iter().collect();
                Some(RingRequest::Reweigh { weights })
            }
            RingAct::Quorums { choice } => {
                let replicas = view.config.as_ref()?.replicas;
                let is_possible = QUORUMS[choice].replicas >= replicas
                    && view.topology.members.len() >= usize::from(QUORUMS[choice].replicas);
                is_possible.then_some(RingRequest::ChangeQuorums(QUORUMS[choice].clone()))
            }
            RingAct::Become { ref quorums } => {
                let is_possible = view.topology.members.len() >= usize::from(quorums.replicas);
                is_possible.then_some(RingRequest::ChangeQuorums(quorums.clone()))
            }
            RingAct::RemoveRegion {
                region,
                ref quorums,
            } => {
                let members = view.topology.members.iter();
                let change = RingChange {
                    leave: members
                        .filter(|it| it.region == region)
                        .map(|it| it.node)
                        .collect(),
                    quorums: Some(quorums.clone()),
                    ..RingChange::default()
                };
                self.env.welcome.extend(&change.leave);
                Some(RingRequest::Change(change))
            }
            RingAct::Abort => None,
        }
    }

    /// Asks one node after another.
    fn ask(&mut self, request: RequestId, ask: RingRequest) {
        let running: Vec<usize> = (0..self.machines.len())
            .filter(|node| {
                let machine = &self.machines[*node];
                machine.process.is_some() && machine.origin != Origin::Copy
            })
            .collect();
        if running.is_empty() {
            return;
        }
        let node = running[self.administrator.looks % running.len()];
        self.env
            .line(|| format!("node {} receives request {request}: {ask:?}", node + 1));
        self.control(
            node,
            ControlInput::Admin(AdminRequest::Ring { request, ask }),
        );
    }
}

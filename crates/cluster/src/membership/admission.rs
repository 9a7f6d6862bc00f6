//! Whether a node of `start` founds a cluster, waits, serves or stops.
//!
//! **Invariants**
//!
//! 1. The listed hosts found a cluster only while each of them is a different node that has the
//!    token and no cluster, none objects, and their cluster-wide options agree. No timeout replaces
//!    a missing host. Of several founders, the election of `init` lets one succeed.
//! 2. No node founds a cluster while members of another one call it. A new single node stops
//!    serving if they call during its probation, which a restart does not end.
//! 3. A node that is alone on its ring listens before it asks the listed hosts, and serves only
//!    after that. So of two [rivals](Rival) that reach each other, at most one begins to serve.
//! 4. If rivals serve all the same, because they were cut off, both stop when they meet. A serving
//!    node does not stop for a stray single node that would then be the only one left.
//! 5. A ring of several nodes never stops for a rival. It reports that host as missing.
//! 6. A node that is alone on its ring does not begin to serve while a listed host knows a larger
//!    ring of the same cluster.
//! 7. A founder that was given no password serves only once that of the others is in force.

use mds_types::{ClusterConfig, planted};

use super::callers::Callers;
use super::hosts::{self, HostAnswer, Rival};
use super::introduction::{Introduction, Objection};
use crate::admin::AdminRequest;
use crate::view::{ClusterView, MemberState};

const SECOND_NS: u64 = 1_000_000_000;

/// The user whose password `start` sets.
const DEFAULT_USER: &str = "default";

/// Long enough for the other machines to boot after a power failure.
const PROBATION_NS: u64 = 600 * SECOND_NS;

/// Hosts that start together find each other within this time, so a shorter wait is not reported.
const USUAL_WAIT_NS: u64 = 2 * SECOND_NS;

/// How often the listed hosts are asked: before this node serves, while one is missing, and else.
const ASK_EVERY_NS_STARTING: u64 = SECOND_NS / 2;
const ASK_EVERY_NS_MISSING: u64 = 3 * SECOND_NS;
const ASK_EVERY_NS: u64 = 30 * SECOND_NS;

/// What the node was started for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    /// The peer addresses of the hosts that are to be one cluster. Empty if none are listed.
    pub hosts: Vec<String>,
    /// What it does while it has no cluster.
    pub founding: Founding,
}

/// How a node without a cluster may get a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Founding {
    /// It waits until a member admits it.
    Never,
    /// It founds a cluster with one replica.
    Alone,
    /// It founds one together with all listed hosts.
    WithHosts,
}

/// Whether a node that founds a cluster alone still heeds the calls of another cluster's members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probation {
    /// No member of another cluster has called so far.
    Running,
    /// Some have called.
    Called,
    /// The node has had a peer, or has served for ten minutes without callers.
    Over,
}

/// What the node does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// It admits no clients.
    Wait(Wait),
    /// It sends itself this request.
    Found(AdminRequest),
    /// It admits clients, or continues to.
    Serve,
    /// It stores [`Probation::Over`].
    EndProbation,
    /// It stores [`Probation::Called`], and restarts.
    StopForCallers,
    /// It stores that it has met a rival, and restarts into [`check_start`](super::check_start).
    StopForRival(Rival),
}

/// Why a node admits no clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wait {
    /// A step that usually takes a moment.
    Briefly,
    /// The cluster of the member at this address has yet to admit it.
    ForAdmission(String),
    /// The listed hosts cannot found a cluster, for these reasons.
    ForHosts(Vec<String>),
    /// This node is alone on its ring, but this listed host of its cluster knows a larger one.
    LargerRing(String),
    /// Another founder has yet to set the password.
    ForPassword,
    /// This listed host objects to a new cluster.
    Objection(String, Objection),
    /// The listed hosts were given different values of these cluster-wide options.
    DifferingOptions(Vec<String>),
    /// The cluster of this caller expects a member at this node's address.
    Called {
        /// Its IP address.
        caller: String,
        /// Whether this node has a cluster of its own, to which clients may have written.
        has_cluster: bool,
    },
}

/// The decisions of one start of a node.
pub struct Admission {
    wanted: Wanted,
    started_ns: u64,
    probation: Probation,
    is_serving: bool,
    callers: Callers,
    /// The latest answers of the listed hosts, once they have been asked.
    answers: Option<Vec<HostAnswer>>,
    has_host_with_password: bool,
    /// The nodes that have introduced themselves to this one since the last step.
    visitors: Vec<HostAnswer>,
}

impl Admission {
    /// The node listens from `now_ns` on. A member with peers `is_serving` from its start.
    pub fn new(wanted: Wanted, probation: Probation, is_serving: bool, now_ns: u64) -> Admission {
        Admission {
            wanted,
            started_ns: now_ns,
            probation,
            is_serving,
            callers: Callers::new(now_ns),
            answers: None,
            has_host_with_password: false,
            visitors: Vec::new(),
        }
    }

    /// Whether a step has allowed this node to serve.
    pub fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// A member of another cluster has called the peer port.
    pub fn on_call(&mut self, now_ns: u64, caller: String) {
        self.callers.on_call(now_ns, caller);
    }

    /// All listed hosts have been asked, and have answered or failed.
    pub fn on_answers(&mut self, answers: Vec<HostAnswer>) {
        let mut introductions = answers.iter().filter_map(HostAnswer::introduction);
        self.has_host_with_password |=
            introductions.any(|said| said.options.contains_key(Introduction::PASSWORD));
        self.answers = Some(answers);
    }

    /// Another node has introduced itself. The next step takes it into account.
    pub fn on_visitor(&mut self, visitor: HostAnswer) {
        self.visitors.push(visitor);
    }

    /// A sentence for each listed host that is no member.
    pub fn missing_hosts(&self, view: &ClusterView, me: &Introduction) -> Vec<String> {
        hosts::missing(self.answers.as_deref().unwrap_or_default(), view, me)
    }

    /// The pause before the listed hosts are asked again.
    pub fn pause_ns(&self, view: &ClusterView, me: &Introduction) -> u64 {
        if !self.is_serving {
            ASK_EVERY_NS_STARTING
        } else if self.missing_hosts(view, me).is_empty() {
            ASK_EVERY_NS
        } else {
            ASK_EVERY_NS_MISSING
        }
    }

    /// The next step. `me` is this node's present introduction.
    pub fn next(&mut self, now_ns: u64, view: &ClusterView, me: &Introduction) -> Step {
        let visitors = std::mem::take(&mut self.visitors);
        if view.cluster.is_none() {
            return self.without_cluster(now_ns, view);
        }
        let is_member = matches!(view.standing, MemberState::Waiting | MemberState::Active);
        // `level release` needs open ports.
        if !is_member && !view.is_held_below_floor() {
            return Step::Wait(Wait::Briefly);
        }
        if me.is_whole_ring && !self.wanted.hosts.is_empty() {
            let mut known = self.answers.iter().flatten().chain(&visitors);
            if let Some(rival) = known.find_map(|other| self.rival_to_stop_for(other, me)) {
                return Step::StopForRival(rival);
            }
            if self.answers.is_none() && !self.is_serving {
                return Step::Wait(Wait::Briefly);
            }
            if let Some(host) = self.host_with_larger_ring(me).filter(|_| !self.is_serving) {
                return Step::Wait(Wait::LargerRing(host.to_owned()));
            }
        }
        if let Some(step) = self.during_probation(now_ns, view) {
            return step;
        }
        if !self.is_serving && self.awaits_password(view, me) {
            return Step::Wait(Wait::ForPassword);
        }
        self.is_serving = true;
        Step::Serve
    }

    /// A listed host that has seen this cluster grow. This node may run on a copy from before.
    fn host_with_larger_ring(&self, me: &Introduction) -> Option<&str> {
        let is_larger = |other: &Introduction| other.cluster == me.cluster && other.ring_size > 1;
        let mut answers = self.answers.iter().flatten();
        let answer = answers.find(|answer| answer.introduction().is_some_and(is_larger))?;
        Some(&answer.host)
    }

    /// Whether another founder was given the password, and has not set it yet.
    fn awaits_password(&self, view: &ClusterView, me: &Introduction) -> bool {
        let is_founder = self.wanted.founding == Founding::WithHosts
            && view.topology.version.0 == 1
            && view.standing == MemberState::Active;
        is_founder
            && self.has_host_with_password
            && !me.options.contains_key(Introduction::PASSWORD)
            && !view.access.users.contains_key(DEFAULT_USER)
    }

    fn rival_to_stop_for(&self, other: &HostAnswer, me: &Introduction) -> Option<Rival> {
        let rival = other.rival_of(me)?;
        let must_stop_too = other
            .introduction()
            .is_some_and(|rival| rival.is_serving && (rival.checks_hosts || rival.ring_size > 1));
        let must_stop_too = must_stop_too && !planted!(HostsCheckedOnce);
        (!self.is_serving || must_stop_too).then_some(rival)
    }

    /// None if the probation does not keep this node from serving.
    fn during_probation(&mut self, now_ns: u64, view: &ClusterView) -> Option<Step> {
        if self.probation == Probation::Over {
            return None;
        }
        let caller = self.callers.persistent(now_ns);
        let is_over = self.is_serving && now_ns >= self.started_ns + PROBATION_NS;
        if view.members.len() > 1 || is_over && caller.is_none() {
            self.probation = Probation::Over;
            return Some(Step::EndProbation);
        }
        if self.probation == Probation::Called && !self.is_serving {
            let has_cluster = true;
            return self.wait_for_silence(now_ns, has_cluster).map(Step::Wait);
        }
        caller.map(|_| Step::StopForCallers)
    }

    /// None if no member of another cluster calls.
    fn wait_for_silence(&mut self, now_ns: u64, has_cluster: bool) -> Option<Wait> {
        if self.callers.are_absent(now_ns) || planted!(CallersIgnored) {
            return None;
        }
        // The probation is for the time in which the node serves.
        self.started_ns = now_ns;
        let called = |caller: &str| Wait::Called {
            caller: caller.to_owned(),
            has_cluster,
        };
        Some(
            self.callers
                .persistent(now_ns)
                .map_or(Wait::Briefly, called),
        )
    }

    fn without_cluster(&mut self, now_ns: u64, view: &ClusterView) -> Step {
        let mut config = ClusterConfig::default();
        let has_cluster = false;
        let wait = match self.wanted.founding {
            Founding::Never => Some(Wait::Briefly),
            Founding::Alone if self.probation != Probation::Called => None,
            Founding::Alone => self.wait_for_silence(now_ns, has_cluster),
            Founding::WithHosts => match self.wait_for_hosts(view) {
                Some(_) if now_ns < self.started_ns + USUAL_WAIT_NS => Some(Wait::Briefly),
                Some(Wait::ForHosts(_)) if planted!(MissingHostsTimeOut) => None,
                Some(wait) => Some(wait),
                // The list may lack members, which then call.
                None => self.wait_for_silence(now_ns, has_cluster),
            },
        };
        if let Some(wait) = wait {
            return Step::Wait(wait);
        }
        let mut expected_nodes = self.wanted.hosts.len();
        if self.wanted.founding == Founding::Alone || planted!(MissingHostsTimeOut) {
            expected_nodes = 1;
            config.replicas = 1;
            config.read_quorum = 1;
            config.write_quorum = 1;
        }
        Step::Found(AdminRequest::Init {
            config,
            expected_nodes,
        })
    }

    /// None if the listed hosts may found a cluster.
    fn wait_for_hosts(&self, view: &ClusterView) -> Option<Wait> {
        let mut alive = view.peers.values().filter(|peer| peer.alive);
        if let Some(member) = alive.find(|peer| !peer.cluster.is_none()) {
            return Some(Wait::ForAdmission(member.info.peer_addr.clone()));
        }
        let Some(answers) = &self.answers else {
            return Some(Wait::Briefly);
        };
        let obstacles = hosts::obstacles_to_founding(answers, view);
        if !obstacles.is_empty() {
            return Some(Wait::ForHosts(obstacles));
        }
        if let Some((host, objection)) = hosts::objection(answers) {
            return Some(Wait::Objection(host.to_owned(), objection));
        }
        let differing = hosts::differing_options(answers);
        (!differing.is_empty()).then_some(Wait::DifferingOptions(differing))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_raft::state::LEVEL_HOLD_USER;
    use mds_types::{ClusterId, MemberInfo, NodeId};

    use super::*;

    #[test]
    fn below_the_floor_only_a_node_with_a_held_level_opens_its_ports() {
        let wanted = Wanted {
            hosts: Vec::new(),
            founding: Founding::Never,
        };
        let is_serving = false;
        let mut admission = Admission::new(wanted, Probation::Over, is_serving, 0);
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 2);
        view.cluster = ClusterId(1);
        view.standing = MemberState::AwaitingUpgrade;
        let me = Introduction::default();
        assert_eq!(admission.next(0, &view, &me), Step::Wait(Wait::Briefly));
        let users = &mut Arc::make_mut(&mut view.access).users;
        users.insert(LEVEL_HOLD_USER.to_owned(), "off".to_owned());
        assert_eq!(admission.next(0, &view, &me), Step::Serve);
    }
}

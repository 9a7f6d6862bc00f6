//! The election of the founder, when several nodes get an `init` at once.
//!
//! A bootstrap plan is durable and binding, so its founder needs the vote of every planned member
//! first. Each node votes for one candidate at a time, so of several plans with a common node only
//! one is written. The smallest ID wins: a candidate that meets a smaller one releases its votes,
//! and waits for that one's cluster.
//!
//! **Invariants**
//!
//! 1. A node that has voted neither founds a cluster nor votes for another candidate, until its
//!    vote is released or expires.
//! 2. A vote expires at the candidate before it expires at the voter, so no candidate relies on a
//!    void vote.
//! 3. A vote counts only if this start has requested it, and has not released it.
//!
//! Votes do not survive a crash. A founder that crashes after writing its plan, and before sending
//! it, may have to abandon the plan.

use std::collections::{BTreeMap, BTreeSet};

use mds_types::{ClusterConfig, NodeId};

use crate::wire::FounderVote;

/// The interval between requests for votes, nanoseconds.
const ASK_EVERY_NS: u64 = 200_000_000;

/// A candidate counts a vote for this many nanoseconds after its request.
const VOTE_VALID_NS: u64 = 1_500_000_000;

/// A voter holds its vote for this many nanoseconds after the latest request: long enough for the
/// plan to be written and to arrive.
const VOTE_HELD_NS: u64 = 6_000_000_000;

/// A candidate that yields to a smaller one requests no votes for this many nanoseconds.
const BACKOFF_NS: u64 = 1_000_000_000;

/// What an administrator has asked this node to form.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct InitRequest {
    pub(super) config: ClusterConfig,
    pub(super) expected_nodes: usize,
}

/// The candidate that has this node's vote.
struct Granted {
    to: NodeId,
    /// The start of that node.
    nonce: u64,
    /// When it asked, by its own clock.
    asked_ns: u64,
    until_ns: u64,
}

/// A candidate's next step.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum ElectionStep {
    /// Nothing now.
    Wait,
    /// Request the votes of these nodes.
    Ask(Vec<NodeId>),
    /// Found the cluster: all nodes have voted for this one.
    Found,
}

/// One node's state as a candidate and as a voter.
#[derive(Default)]
pub(super) struct Election {
    request: Option<InitRequest>,
    granted: Option<Granted>,
    /// The nodes that have voted for this one, each with the time of the request.
    votes: BTreeMap<NodeId, u64>,
    /// The nodes that were asked since this node last released its votes.
    asked: BTreeSet<NodeId>,
    /// The times of the requests whose replies still count.
    asked_at_ns: Vec<u64>,
    next_ask_ns: u64,
}

impl Election {
    pub(super) fn request(&self) -> Option<&InitRequest> {
        self.request.as_ref()
    }

    pub(super) fn begin(&mut self, request: InitRequest) {
        self.request = Some(request);
        self.next_ask_ns = 0;
    }

    /// Ends the candidacy. Returns the nodes whose votes are released.
    pub(super) fn end(&mut self) -> BTreeSet<NodeId> {
        self.request = None;
        self.release_votes()
    }

    fn release_votes(&mut self) -> BTreeSet<NodeId> {
        self.votes.clear();
        self.asked_at_ns.clear();
        std::mem::take(&mut self.asked)
    }

    /// The candidate that has this node's vote.
    pub(super) fn voted_for(&self, now_ns: u64) -> Option<NodeId> {
        let granted = self.granted.as_ref();
        granted
            .filter(|granted| granted.until_ns > now_ns)
            .map(|granted| granted.to)
    }

    /// `from` requests the vote of this node, `me`. Returns the reply, and the nodes whose votes
    /// this node releases if it yields.
    pub(super) fn on_asked(
        &mut self,
        now_ns: u64,
        me: NodeId,
        (from, nonce): (NodeId, u64),
        asked_ns: u64,
    ) -> (FounderVote, BTreeSet<NodeId>) {
        match self.voted_for(now_ns) {
            Some(other) if other != from => {
                return (FounderVote::GrantedTo(other), BTreeSet::new());
            }
            None if self.request.is_some() && me < from => {
                return (FounderVote::GrantedTo(me), BTreeSet::new());
            }
            _ => {}
        }
        self.granted = Some(Granted {
            to: from,
            nonce,
            asked_ns,
            until_ns: now_ns.saturating_add(VOTE_HELD_NS),
        });
        (FounderVote::Granted, self.release_votes())
    }

    /// `from` releases this node's vote, unless it has requested it again after `until_ns`.
    pub(super) fn on_vote_released(&mut self, from: NodeId, nonce: u64, until_ns: u64) {
        let is_meant = |granted: &Granted| {
            granted.to == from && (granted.nonce != nonce || granted.asked_ns <= until_ns)
        };
        if self.granted.as_ref().is_some_and(is_meant) {
            self.granted = None;
        }
    }

    /// Takes the reply of `from` to the request at `asked_ns`. Returns the nodes whose votes this
    /// node releases if it yields.
    pub(super) fn on_vote(
        &mut self,
        now_ns: u64,
        me: NodeId,
        from: NodeId,
        asked_ns: u64,
        vote: FounderVote,
    ) -> BTreeSet<NodeId> {
        // The reply to a request from before the release.
        if !self.asked.contains(&from) {
            return BTreeSet::new();
        }
        match vote {
            FounderVote::Granted if !self.asked_at_ns.contains(&asked_ns) => {}
            FounderVote::Granted => {
                let latest = self.votes.entry(from).or_default();
                *latest = asked_ns.max(*latest);
            }
            FounderVote::GrantedTo(other) if other < me => {
                self.next_ask_ns = now_ns.saturating_add(BACKOFF_NS);
                return self.release_votes();
            }
            // The other candidate will yield, or gossip will report the cluster.
            FounderVote::GrantedTo(_) | FounderVote::MemberOf(_) => {
                self.votes.remove(&from);
            }
        }
        BTreeSet::new()
    }

    /// The next step towards a cluster of this node and `others`.
    pub(super) fn next(&mut self, now_ns: u64, others: &BTreeSet<NodeId>) -> ElectionStep {
        if self.request.is_none() || self.voted_for(now_ns).is_some() {
            return ElectionStep::Wait;
        }
        let is_recent = |asked_ns: &u64| asked_ns.saturating_add(VOTE_VALID_NS) > now_ns;
        let counts = |node: &NodeId| self.votes.get(node).is_some_and(is_recent);
        if others.iter().all(counts) {
            return ElectionStep::Found;
        }
        if now_ns < self.next_ask_ns {
            return ElectionStep::Wait;
        }
        self.next_ask_ns = now_ns.saturating_add(ASK_EVERY_NS);
        self.asked.extend(others);
        self.asked_at_ns.retain(is_recent);
        self.asked_at_ns.push(now_ns);
        ElectionStep::Ask(others.iter().copied().collect())
    }

    /// The nodes that were asked and have not voted for this one.
    pub(super) fn silent(&self) -> impl Iterator<Item = &NodeId> {
        let has_answered = |node: &&NodeId| !self.votes.contains_key(node);
        self.asked.iter().filter(has_answered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    fn wishing() -> Election {
        let mut election = Election::default();
        election.begin(InitRequest {
            config: ClusterConfig::default(),
            expected_nodes: 3,
        });
        election
    }

    fn nodes(nodes: &[NodeId]) -> BTreeSet<NodeId> {
        nodes.iter().copied().collect()
    }

    #[test]
    fn a_node_alone_founds_at_once() {
        assert_eq!(wishing().next(5, &nodes(&[])), ElectionStep::Found);
        assert_eq!(Election::default().next(5, &nodes(&[])), ElectionStep::Wait);
    }

    #[test]
    fn all_have_to_give_their_word_and_lately() {
        let mut one = wishing();
        let others = nodes(&[TWO, THREE]);
        assert_eq!(one.next(5, &others), ElectionStep::Ask(vec![TWO, THREE]));
        one.on_vote(6, ONE, TWO, 5, FounderVote::Granted);
        assert_eq!(one.next(7, &others), ElectionStep::Wait);
        assert_eq!(one.silent().collect::<Vec<_>>(), [&THREE]);
        one.on_vote(8, ONE, THREE, 5, FounderVote::Granted);
        assert_eq!(one.next(9, &others), ElectionStep::Found);
        let late = 5 + VOTE_VALID_NS;
        assert_eq!(one.next(late, &others), ElectionStep::Ask(vec![TWO, THREE]));
        // A node that turned up meanwhile has its say.
        one.on_vote(late, ONE, TWO, late, FounderVote::Granted);
        one.on_vote(late, ONE, THREE, late, FounderVote::Granted);
        let more = nodes(&[TWO, THREE, NodeId(4)]);
        assert_eq!(one.next(late, &more), ElectionStep::Wait);
    }

    #[test]
    fn a_word_is_given_to_one_at_a_time_and_outlives_its_use() {
        let mut three = Election::default();
        assert_eq!(
            three.on_asked(0, THREE, (TWO, 9), 0).0,
            FounderVote::Granted
        );
        let last = VOTE_VALID_NS + 1;
        assert_eq!(
            three.on_asked(last, THREE, (ONE, 9), 0).0,
            FounderVote::GrantedTo(TWO)
        );
        let void = VOTE_HELD_NS;
        assert_eq!(
            three.on_asked(void, THREE, (ONE, 9), 0).0,
            FounderVote::Granted
        );
        // What is taken back late is not what was asked for since.
        three.on_asked(void, THREE, (ONE, 9), 7);
        three.on_vote_released(ONE, 9, 6);
        assert_eq!(three.voted_for(void), Some(ONE));
        three.on_vote_released(ONE, 9, 7);
        assert_eq!(three.voted_for(void), None);
    }

    #[test]
    fn a_word_counts_only_for_a_question_that_stands() {
        let mut two = wishing();
        let others = nodes(&[THREE]);
        two.next(0, &others);
        two.on_vote(0, TWO, THREE, 0, FounderVote::GrantedTo(ONE));
        let now_ns = BACKOFF_NS;
        assert_eq!(two.next(now_ns, &others), ElectionStep::Ask(vec![THREE]));
        // One that was taken back, and two of an earlier start, whose clock ran otherwise.
        for asked_ns in [0, now_ns - 1, 100 * now_ns] {
            two.on_vote(now_ns, TWO, THREE, asked_ns, FounderVote::Granted);
            assert_eq!(two.next(now_ns, &others), ElectionStep::Wait, "{asked_ns}");
        }
        two.on_vote(now_ns, TWO, THREE, now_ns, FounderVote::Granted);
        assert_eq!(two.next(now_ns, &others), ElectionStep::Found);
    }

    #[test]
    fn the_smaller_node_goes_first() {
        let (mut one, mut two) = (wishing(), wishing());
        let (of_one, of_two) = (nodes(&[TWO, THREE]), nodes(&[ONE, THREE]));
        one.next(0, &of_one);
        two.next(0, &of_two);
        assert_eq!(
            one.on_asked(1, ONE, (TWO, 9), 0).0,
            FounderVote::GrantedTo(ONE)
        );
        let (vote, released) = two.on_asked(1, TWO, (ONE, 9), 0);
        assert_eq!((vote, released), (FounderVote::Granted, of_two.clone()));
        // An answer to what it has taken back brings it nothing.
        two.on_vote(2, TWO, THREE, 0, FounderVote::Granted);
        assert_eq!(two.next(2, &of_two), ElectionStep::Wait);
        assert_eq!(
            two.next(1 + VOTE_HELD_NS, &of_two),
            ElectionStep::Ask(vec![ONE, THREE])
        );
    }

    #[test]
    fn a_larger_node_makes_way_for_a_smaller_one_that_it_only_hears_of() {
        let mut two = wishing();
        let others = nodes(&[THREE]);
        two.next(0, &others);
        assert_eq!(
            two.on_vote(1, TWO, THREE, 0, FounderVote::GrantedTo(ONE)),
            others
        );
        assert_eq!(two.next(2, &others), ElectionStep::Wait);
        assert_eq!(
            two.next(1 + BACKOFF_NS, &others),
            ElectionStep::Ask(vec![THREE])
        );
    }
}

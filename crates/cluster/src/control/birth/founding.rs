//! Who founds the cluster, when several nodes are told to at once.
//!
//! A birth plan is durable and binds whoever takes it up, so it needs everybody's word first: a
//! node that is told to form a cluster asks all nodes that it would form it of, and each gives its
//! word to one at a time. So of several plans that have a node in common only one comes about. The
//! node with the smallest id goes first: whoever meets a smaller one that wants the same takes back
//! what it has asked for, and waits for the cluster of that one.
//!
//! **Invariants**
//!
//! 1. Who has given its word founds nothing and gives it to nobody else, until it is taken back or
//!    too old.
//! 2. A word counts for its receiver for less time than its giver keeps it, so nobody founds on a
//!    word that is void.
//! 3. It counts only if this start has asked for it, and has not taken that back.
//!
//! What it does not do: survive a crash. A founder that goes down after it has written its plan,
//! and before anybody else has it, comes back to a plan that may not come about any more (`birth`).

use std::collections::{BTreeMap, BTreeSet};

use mds_types::{ClusterConfig, ClusterId, NodeId};
use serde::{Deserialize, Serialize};

/// Whoever has not given its word is asked again this often, nanoseconds.
const ASK_EVERY_NS: u64 = 200_000_000;

/// A word that was asked for longer ago than this counts no more, nanoseconds.
const WORD_COUNTS_NS: u64 = 1_500_000_000;

/// A word is kept for this long after it was asked for last, nanoseconds: until the plan is written
/// and has arrived.
const WORD_KEPT_NS: u64 = 6_000_000_000;

/// Who makes way for a smaller node asks nobody for this long, nanoseconds.
const MAKES_WAY_NS: u64 = 1_000_000_000;

/// The answer to whoever would found a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Word {
    /// Found it: this node waits for your plan.
    Given,
    /// This node has given its word to that one, or would found one itself.
    Taken(NodeId),
    /// This node is part of a cluster.
    PartOf(ClusterId),
}

/// What an administrator has asked this node to form.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Wish {
    pub(super) config: ClusterConfig,
    pub(super) expected_nodes: usize,
}

/// To whom this node has given its word.
struct Given {
    to: NodeId,
    /// The start of that node.
    nonce: u64,
    /// When it asked, by its own clock.
    asked_ns: u64,
    until_ns: u64,
}

/// What is to be done about a wish.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Nothing now.
    Wait,
    /// Ask these.
    Ask(Vec<NodeId>),
    /// Found it: all have given their word.
    Found,
}

/// One node's part in it.
#[derive(Default)]
pub(super) struct Founding {
    wish: Option<Wish>,
    given: Option<Given>,
    /// Who has given its word to this node, and when that was asked for.
    words: BTreeMap<NodeId, u64>,
    /// Whoever was asked since the last time this node took it back.
    asked: BTreeSet<NodeId>,
    /// When they were, as far as answers would still count.
    asked_at_ns: Vec<u64>,
    next_ask_ns: u64,
}

impl Founding {
    pub(super) fn wish(&self) -> Option<&Wish> {
        self.wish.as_ref()
    }

    pub(super) fn begin(&mut self, wish: Wish) {
        self.wish = Some(wish);
        self.next_ask_ns = 0;
    }

    /// Wishes no more. Whom to tell.
    pub(super) fn end(&mut self) -> BTreeSet<NodeId> {
        self.wish = None;
        self.take_back()
    }

    fn take_back(&mut self) -> BTreeSet<NodeId> {
        self.words.clear();
        self.asked_at_ns.clear();
        std::mem::take(&mut self.asked)
    }

    /// To whom this node has given its word.
    pub(super) fn given_to(&self, now_ns: u64) -> Option<NodeId> {
        let given = self.given.as_ref();
        given
            .filter(|given| given.until_ns > now_ns)
            .map(|given| given.to)
    }

    /// `from` would found a cluster with this node `me`. The answer, and whom to tell that this
    /// node makes way.
    pub(super) fn on_asked(
        &mut self,
        now_ns: u64,
        me: NodeId,
        (from, nonce): (NodeId, u64),
        asked_ns: u64,
    ) -> (Word, BTreeSet<NodeId>) {
        match self.given_to(now_ns) {
            Some(other) if other != from => return (Word::Taken(other), BTreeSet::new()),
            None if self.wish.is_some() && me < from => return (Word::Taken(me), BTreeSet::new()),
            _ => {}
        }
        self.given = Some(Given {
            to: from,
            nonce,
            asked_ns,
            until_ns: now_ns.saturating_add(WORD_KEPT_NS),
        });
        (Word::Given, self.take_back())
    }

    /// `from` does not need this node's word any more. What it has asked for later is not meant.
    pub(super) fn on_taken_back(&mut self, from: NodeId, nonce: u64, until_ns: u64) {
        let is_meant = |given: &Given| {
            given.to == from && (given.nonce != nonce || given.asked_ns <= until_ns)
        };
        if self.given.as_ref().is_some_and(is_meant) {
            self.given = None;
        }
    }

    /// The answer of `from` to what was asked at `asked_ns`. Whom to tell that this node makes way.
    pub(super) fn on_word(
        &mut self,
        now_ns: u64,
        me: NodeId,
        from: NodeId,
        asked_ns: u64,
        word: Word,
    ) -> BTreeSet<NodeId> {
        // Of a question from before it was taken back.
        if !self.asked.contains(&from) {
            return BTreeSet::new();
        }
        match word {
            Word::Given if !self.asked_at_ns.contains(&asked_ns) => {}
            Word::Given => {
                let latest = self.words.entry(from).or_default();
                *latest = asked_ns.max(*latest);
            }
            Word::Taken(other) if other < me => {
                self.next_ask_ns = now_ns.saturating_add(MAKES_WAY_NS);
                return self.take_back();
            }
            // That one will make way; or gossip tells of the cluster.
            Word::Taken(_) | Word::PartOf(_) => {
                self.words.remove(&from);
            }
        }
        BTreeSet::new()
    }

    /// What to do about the wish, if it is to be a cluster of this node and `others`.
    pub(super) fn next(&mut self, now_ns: u64, others: &BTreeSet<NodeId>) -> Step {
        if self.wish.is_none() || self.given_to(now_ns).is_some() {
            return Step::Wait;
        }
        let is_recent = |asked_ns: &u64| asked_ns.saturating_add(WORD_COUNTS_NS) > now_ns;
        let counts = |node: &NodeId| self.words.get(node).is_some_and(is_recent);
        if others.iter().all(counts) {
            return Step::Found;
        }
        if now_ns < self.next_ask_ns {
            return Step::Wait;
        }
        self.next_ask_ns = now_ns.saturating_add(ASK_EVERY_NS);
        self.asked.extend(others);
        self.asked_at_ns.retain(is_recent);
        self.asked_at_ns.push(now_ns);
        Step::Ask(others.iter().copied().collect())
    }

    /// Who was asked and has not given its word.
    pub(super) fn silent(&self) -> impl Iterator<Item = &NodeId> {
        let has_answered = |node: &&NodeId| !self.words.contains_key(node);
        self.asked.iter().filter(has_answered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    fn wishing() -> Founding {
        let mut founding = Founding::default();
        founding.begin(Wish {
            config: ClusterConfig::default(),
            expected_nodes: 3,
        });
        founding
    }

    fn nodes(nodes: &[NodeId]) -> BTreeSet<NodeId> {
        nodes.iter().copied().collect()
    }

    #[test]
    fn a_node_alone_founds_at_once() {
        assert_eq!(wishing().next(5, &nodes(&[])), Step::Found);
        assert_eq!(Founding::default().next(5, &nodes(&[])), Step::Wait);
    }

    #[test]
    fn all_have_to_give_their_word_and_lately() {
        let mut one = wishing();
        let others = nodes(&[TWO, THREE]);
        assert_eq!(one.next(5, &others), Step::Ask(vec![TWO, THREE]));
        one.on_word(6, ONE, TWO, 5, Word::Given);
        assert_eq!(one.next(7, &others), Step::Wait);
        assert_eq!(one.silent().collect::<Vec<_>>(), [&THREE]);
        one.on_word(8, ONE, THREE, 5, Word::Given);
        assert_eq!(one.next(9, &others), Step::Found);
        let late = 5 + WORD_COUNTS_NS;
        assert_eq!(one.next(late, &others), Step::Ask(vec![TWO, THREE]));
        // A node that turned up meanwhile has its say.
        one.on_word(late, ONE, TWO, late, Word::Given);
        one.on_word(late, ONE, THREE, late, Word::Given);
        let more = nodes(&[TWO, THREE, NodeId(4)]);
        assert_eq!(one.next(late, &more), Step::Wait);
    }

    #[test]
    fn a_word_is_given_to_one_at_a_time_and_outlives_its_use() {
        let mut three = Founding::default();
        assert_eq!(three.on_asked(0, THREE, (TWO, 9), 0).0, Word::Given);
        let last = WORD_COUNTS_NS + 1;
        assert_eq!(three.on_asked(last, THREE, (ONE, 9), 0).0, Word::Taken(TWO));
        let void = WORD_KEPT_NS;
        assert_eq!(three.on_asked(void, THREE, (ONE, 9), 0).0, Word::Given);
        // What is taken back late is not what was asked for since.
        three.on_asked(void, THREE, (ONE, 9), 7);
        three.on_taken_back(ONE, 9, 6);
        assert_eq!(three.given_to(void), Some(ONE));
        three.on_taken_back(ONE, 9, 7);
        assert_eq!(three.given_to(void), None);
    }

    #[test]
    fn a_word_counts_only_for_a_question_that_stands() {
        let mut two = wishing();
        let others = nodes(&[THREE]);
        two.next(0, &others);
        two.on_word(0, TWO, THREE, 0, Word::Taken(ONE));
        let now_ns = MAKES_WAY_NS;
        assert_eq!(two.next(now_ns, &others), Step::Ask(vec![THREE]));
        // One that was taken back, and two of an earlier start, whose clock ran otherwise.
        for asked_ns in [0, now_ns - 1, 100 * now_ns] {
            two.on_word(now_ns, TWO, THREE, asked_ns, Word::Given);
            assert_eq!(two.next(now_ns, &others), Step::Wait, "{asked_ns}");
        }
        two.on_word(now_ns, TWO, THREE, now_ns, Word::Given);
        assert_eq!(two.next(now_ns, &others), Step::Found);
    }

    #[test]
    fn the_smaller_node_goes_first() {
        let (mut one, mut two) = (wishing(), wishing());
        let (of_one, of_two) = (nodes(&[TWO, THREE]), nodes(&[ONE, THREE]));
        one.next(0, &of_one);
        two.next(0, &of_two);
        assert_eq!(one.on_asked(1, ONE, (TWO, 9), 0).0, Word::Taken(ONE));
        let (word, told) = two.on_asked(1, TWO, (ONE, 9), 0);
        assert_eq!((word, told), (Word::Given, of_two.clone()));
        // An answer to what it has taken back brings it nothing.
        two.on_word(2, TWO, THREE, 0, Word::Given);
        assert_eq!(two.next(2, &of_two), Step::Wait);
        assert_eq!(
            two.next(1 + WORD_KEPT_NS, &of_two),
            Step::Ask(vec![ONE, THREE])
        );
    }

    #[test]
    fn a_larger_node_makes_way_for_a_smaller_one_that_it_only_hears_of() {
        let mut two = wishing();
        let others = nodes(&[THREE]);
        two.next(0, &others);
        assert_eq!(two.on_word(1, TWO, THREE, 0, Word::Taken(ONE)), others);
        assert_eq!(two.next(2, &others), Step::Wait);
        assert_eq!(two.next(1 + MAKES_WAY_NS, &others), Step::Ask(vec![THREE]));
    }
}

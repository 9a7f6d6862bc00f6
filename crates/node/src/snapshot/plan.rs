//! The decisions of a snapshot's coordinator: which replicas to pin, and which pending batches
//! count.

use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_protocol::sequence::Acceptor;
use mds_types::flush::FlushRecord;
use mds_types::{Hlc, NodeId, planted};
use xxhash_rust::xxh3::xxh3_64;

use super::Quorum;

/// The members of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Choice {
    pub(super) members: Vec<NodeId>,
    /// Whether they meet the needs.
    pub(super) has_quorum: bool,
    pub(super) quorum: Quorum,
}

/// Takes candidates in their order until each ring has what it needs, and beyond that the welcome
/// ones. `needs` refers to `replicas` by index.
pub(super) fn choose(
    replicas: &[NodeId],
    needs: Needs,
    candidates: impl Iterator<Item = NodeId>,
    is_welcome: impl Fn(NodeId) -> bool,
) -> Choice {
    let mut needs = [needs.current, needs.next];
    planted!(CutOfMinority => needs.iter_mut().for_each(|it| it.needed = it.needed.min(1)));
    let hashes = replicas.iter().map(|it| xxh3_64(&it.0.to_le_bytes()));
    // A ring change that leaves a partition where it is changes neither number.
    let most = needs[0].needed.max(needs[1].needed);
    let quorum = Quorum {
        replicas: hashes.fold(most.into(), u64::wrapping_add),
        copies: (replicas.len() as u8).saturating_sub(most) + 1,
        nodes: replicas.to_vec(),
    };
    let (mut members, mut chosen) = (Vec::new(), ReplicaSet::EMPTY);
    for node in candidates {
        let Some(index) = replicas.iter().position(|it| *it == node) else {
            continue;
        };
        if is_welcome(node) || needs.iter().any(|need| need.is_helped_by(chosen, index)) {
            members.push(node);
            chosen = chosen.union(ReplicaSet::from_iter([index]));
        }
    }
    let [current, next] = needs;
    Choice {
        has_quorum: !members.is_empty() && Needs { current, next }.are_met_by(chosen),
        members,
        quorum,
    }
}

/// Whether the pending batch of `member` belongs to the snapshot of a database. `all` are the
/// acceptors of all members.
///
/// The *head* is the batch with the highest position, which a takeover at these members would
/// commit. Any other pending batch is either committed, and then the head's commits say so, or has
/// been replaced by a later sequencer.
pub(super) fn is_in_cut(member: &Acceptor, all: &[&Acceptor]) -> bool {
    let (Some(batch), Some(head)) = (member.pending(), all.iter().max_by_key(|it| it.position()))
    else {
        return false;
    };
    let is_head = batch.id() == head.last().id();
    planted!(CutLacksHead => if is_head {
        return false;
    });
    is_head || head.last().header().commits.include(batch.id())
}

/// The last flush in the snapshot of a database. The head may be that flush, and names any earlier
/// one.
pub(super) fn last_flush(all: &[&Acceptor]) -> Hlc {
    let head = all.iter().max_by_key(|it| it.position());
    planted!(CutLacksHead => return head.map(|it| it.flushed()).unwrap_or_default());
    head.map(|it| it.last().header().flushed_after())
        .unwrap_or_default()
}

/// The record of [`last_flush`].
pub(super) fn flush_record(all: &[&Acceptor]) -> Option<FlushRecord> {
    let head = all.iter().max_by_key(|acceptor| acceptor.position())?;
    head.last().header().last_flush
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use mds_protocol::quorum::Need;
    use mds_protocol::sequence::{Batch, Commits, Header};
    use mds_types::{TopologyVersion, Version};

    use super::*;

    #[test]
    fn each_ring_gets_its_own_quorum_and_no_more() {
        let replicas = [1, 2, 3, 4].map(NodeId);
        let need = |indexes: [usize; 3]| Need::of(2, ReplicaSet::from_iter(indexes));
        let needs = Needs {
            current: need([0, 1, 2]),
            next: need([1, 2, 3]),
        };
        for (candidates, members, has_quorum) in [
            (&[9, 3, 2, 1, 4][..], &[3, 2][..], true),
            (&[1, 4, 2, 3], &[1, 4, 2], true),
            (&[1, 2], &[1, 2], false),
            (&[], &[], false),
        ] {
            let choice = choose(
                &replicas,
                needs,
                candidates.iter().copied().map(NodeId),
                |_| false,
            );
            let chosen: Vec<u64> = choice.members.iter().map(|it| it.0).collect();
            assert_eq!((&chosen[..], choice.has_quorum), (members, has_quorum));
        }
    }

    #[test]
    fn a_pending_batch_counts_if_it_is_the_head_or_committed_and_not_if_it_was_replaced() {
        let ballot = |hlc| Version {
            hlc: Hlc(hlc),
            node: NodeId(1),
        };
        let accepted = |header: &Header| {
            let batch = Arc::new(Batch::new(header.clone(), Vec::new()));
            let under = (header.id.origin, TopologyVersion(1));
            let next = Acceptor::default().accept(under.0, under.1, &batch);
            next.unwrap().unwrap()
        };
        let first = Header::default().next(ballot(1), Commits::default(), Bytes::new());
        let commits = Commits::default().with([NodeId(1), NodeId(2)], first.id);
        let second = first.next(ballot(1), commits.clone(), Bytes::new());
        let rival = first.next(ballot(2), commits, Bytes::new());
        let [first, second, rival] = [&first, &second, &rival].map(accepted);
        let all = [&first, &second, &rival];
        assert_eq!(all.map(|it| is_in_cut(it, &all)), [true, false, true]);
        assert!(is_in_cut(&second, &[&first, &second]));
        let merged = first.applied_by(&Commits::default());
        assert!(!is_in_cut(&merged, &[&merged]), "nothing is pending");
    }
}

//! Whether this node has applied the same entries of Raft's log as the leader.
//!
//! Logs can diverge if two copies of a voter's directory run at once, and Raft never notices. So
//! the leader tells the members its hash chain. A member with another one may have other users or
//! another ring, and serves no client. It stays a replica and a voter, so that quorums hold.
//!
//! **Invariant**: only chains at the same index are compared.

use mds_raft::Chain;
use mds_raft::state::levels;

use super::LocalNode;
use crate::view::{RaftRole, RaftStatus};
use crate::wire::Body;

const TELL_EVERY_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(crate) struct LogCheck {
    /// The leader's last index and chain, until this node has reached that index.
    told: Option<(u64, Chain)>,
    has_diverged: bool,
    next_ns: u64,
}

impl LogCheck {
    /// Takes the leader's report.
    pub(crate) fn heard(&mut self, applied: u64, chain: Chain) {
        self.told = Some((applied, chain));
    }

    /// Whether the last comparison has found a difference.
    pub(crate) fn judge(&mut self, own: &RaftStatus) -> bool {
        let told = self.told.take_if(|(applied, _)| *applied == own.applied);
        if own.role == RaftRole::Leader {
            self.has_diverged = false;
        } else if let Some(((_, leaders), own)) = told.zip(own.chain) {
            self.has_diverged = leaders != own;
        }
        self.has_diverged
    }
}

impl LocalNode {
    /// Sends the leader's report, if it is due.
    pub(crate) fn tell_log(&mut self) {
        if self.now_ns < self.log_check.next_ns {
            return;
        }
        self.log_check.next_ns = self.now_ns + TELL_EVERY_NS;
        let (status, _) = self.consensus.status();
        let Some(chain) = status.chain.filter(|_| status.role == RaftRole::Leader) else {
            return;
        };
        self.consensus.state(|state| {
            let others = state.members.keys().filter(|node| **node != self.me);
            for node in others.filter(|_| state.level >= levels::SAFE_DEFAULTS) {
                let applied = status.applied;
                self.outbox.send(*node, Body::LeadersLog { applied, chain });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_diverged_from_a_differing_report_until_an_equal_one() {
        let follower = |applied, chain| RaftStatus {
            role: RaftRole::Follower,
            applied,
            chain: Some(Chain(chain)),
            ..RaftStatus::default()
        };
        let mut check = LogCheck::default();
        check.heard(7, Chain(70));
        assert!(!check.judge(&follower(6, 60)));
        assert!(check.judge(&follower(7, 71)));
        assert!(check.judge(&follower(8, 81)));
        check.heard(9, Chain(90));
        assert!(
            !check.judge(&follower(9, 90)),
            "a snapshot has replaced its state"
        );
        check.heard(8, Chain(80));
        assert!(!check.judge(&follower(9, 90)));
    }
}

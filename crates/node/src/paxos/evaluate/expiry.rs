//! An expired key is deleted only if all of its replicas hold the expired record.
//!
//! A majority is not enough: a newer value may have been acknowledged by one replica alone (`w=1`),
//! and the tombstone would replace it. Databases are exempt, because all their writes reach a
//! majority.

use mds_protocol::quorum::Outcome;
use mds_types::database::{client_key, database_of};

use super::{Context, Maintenance, Operation, Program, Queued, Round};
use crate::paxos::round::Phase;
use crate::paxos::{Output, Proposer};

/// Whether an expired key may be deleted without all of its replicas.
pub(crate) fn is_evictable(key: &[u8]) -> bool {
    database_of(key).is_some()
}

impl Proposer {
    /// Removes the keys that not all replicas agree on from a round's [`Maintenance::Expiry`].
    /// False if the round has to wait for more promises.
    pub(in crate::paxos) fn confirm_expiries(
        &mut self,
        cx: &Context<'_>,
        round: &mut Round,
    ) -> bool {
        let is_expiry = |queued: &Queued| {
            let task = queued.program().and_then(Program::maintenance);
            matches!(task, Some(Maintenance::Expiry(_)))
        };
        let Phase::Preparing(preparing) = &round.phase else {
            return true;
        };
        let quorum = &preparing.quorums[0];
        if !round.commands.iter().any(is_expiry)
            || is_evictable(&round.keys[0])
            || quorum.outcome() != Outcome::Met
        {
            return true;
        }
        let until_ns = preparing.last_promise_due_ns(cx);
        if !quorum.outstanding().is_empty() && cx.now.mono_ns < until_ns {
            self.table.wakeups.insert(until_ns, round.id);
            return false;
        }
        let keys = round.keys.iter().zip(&preparing.quorums);
        let disputed = keys.filter(|(_, quorum)| !quorum.is_unanimous());
        let disputed: Vec<_> = disputed.map(|(key, _)| client_key(key)).collect();
        if disputed.is_empty() {
            return true;
        }
        let partition = cx.partition_of(&round.keys[0]);
        self.outputs.push(Output::ExpiryDisputed(partition));
        round.dry_run = None;
        for queued in &mut round.commands {
            if let Operation::Run(program) = &mut queued.submission.operation
                && let Some(Maintenance::Expiry(expiry)) = program.maintenance_mut()
            {
                expiry.keys.retain(|it| disputed.binary_search(it).is_err());
            }
        }
        true
    }
}

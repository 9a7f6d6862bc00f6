//! An expired key is deleted only if all of its replicas hold the expired record.
//!
//! A majority is not enough: a newer value may have been acknowledged by one replica alone (`w=1`),
//! and the tombstone would replace it. Databases with a bound are exempt, as any of their keys may
//! be evicted.

use mds_protocol::database::{client_key, database_of};
use mds_protocol::quorum::Outcome;
use mds_script::Command;

use super::{Motion, Phase};
use crate::api::Now;
use crate::core::{Core, Pending};

/// Clients' commands may wait behind the vote, so it waits for the last replica only for this
/// fraction of their timeout.
const TIMEOUT_PARTS: u64 = 4;

impl Core {
    /// Whether an expired key may be deleted without all of its replicas.
    pub(in crate::core) fn may_evict(&self, key: &[u8]) -> bool {
        database_of(key).is_some_and(|database| self.view.bounds.contains_key(&database))
    }

    /// Takes the keys that not all replicas agree on out of a vote's [`Command::Expiry`]. False:
    /// the vote has to wait for more promises.
    pub(super) fn confirm_expiries(&mut self, now: Now, id: u64) -> bool {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return true;
        };
        let is_expiry = |motion: &Motion| matches!(motion.command, Some(Command::Expiry(_)));
        let Phase::Asking(asking) = &op.phase else {
            return true;
        };
        let quorum = &asking.quorums[0];
        if !op.motions.iter().any(is_expiry)
            || self.may_evict(&op.keys[0])
            || quorum.outcome() != Outcome::Met
        {
            return true;
        }
        let until_ns = asking.patient_until_ns + self.timeout_ns(None) / TIMEOUT_PARTS;
        if !quorum.outstanding().is_empty() && now.mono_ns < until_ns {
            self.hedges.insert(until_ns, id);
            return false;
        }
        let keys = op.keys.iter().zip(&asking.quorums);
        let disputed = keys.filter(|(_, quorum)| !quorum.is_unanimous());
        let disputed: Vec<_> = disputed.map(|(key, _)| client_key(key)).collect();
        if disputed.is_empty() {
            return true;
        }
        let partition = self.partition_of(&op.keys[0]);
        self.retry_collection(now, partition);
        if let Some(Pending::Vote(op)) = self.pending.get_mut(id) {
            op.trial = None;
            for motion in &mut op.motions {
                if let Some(Command::Expiry(expiry)) = &mut motion.command {
                    expiry
                        .keys
                        .retain(|key| disputed.binary_search(key).is_err());
                }
            }
        }
        true
    }
}

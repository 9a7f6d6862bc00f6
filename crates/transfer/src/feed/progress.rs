//! How far a replica has come: the offsets of its stream, and its lag.
//!
//! **Invariants**
//!
//! 1. The lag is the age of the newest snapshot that the replica is known to have.
//! 2. A real Redis or Valkey has to [confirm](super::writer) each transaction. If it acknowledges
//!    the end of one without that, it has dropped it, and the link ends.

use std::collections::VecDeque;

use super::writer::{GET_ACK, Written};
use crate::Result;
use crate::error::refuse;

/// A replica that says nothing for so long is gone. It is Redis' own limit.
pub const SILENCE_MS_MAX: u64 = 60_000;

/// A replica acknowledges each second. After this time it no longer counts as having the snapshots
/// in which nothing has changed.
const QUIET_MS_MAX: u64 = 2_000;

/// No further transaction is sent while the replica owes so many acknowledgements. It may send them
/// in one burst, which has to fit into the link's queue of events with those of one more.
const OWED_MAX: u64 = 320;

/// A transaction that the replica has not acknowledged yet.
#[derive(Debug)]
struct Sent {
    start: u64,
    /// The offset after its `EXEC`.
    end: u64,
    /// The time of the newest snapshot that it leads to.
    snapshot_ms: u64,
    /// Those that it asks for, and those of them that have not come yet.
    confirmations: u64,
    missing_confirmations: u64,
}

/// See the module. All times are milliseconds of one monotonic clock.
#[derive(Debug)]
pub struct Progress {
    offset: u64,
    acknowledged: u64,
    unacknowledged: VecDeque<Sent>,
    /// False for a tool that acts as a replica.
    must_confirm: bool,
    /// The time of the newest snapshot that the replica has, or is loading.
    snapshot_ms: u64,
    /// `None` until it has loaded its copy.
    heard_ms: Option<u64>,
}

impl Progress {
    /// A link whose copy is of the time 0, and whose stream begins at this offset.
    pub fn new(offset: u64, must_confirm: bool) -> Progress {
        Progress {
            offset,
            acknowledged: 0,
            unacknowledged: VecDeque::new(),
            must_confirm,
            snapshot_ms: 0,
            heard_ms: None,
        }
    }

    /// The end of the stream.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The offset that the replica has reported last.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// For how long the replica has said nothing. `None` until it has loaded its copy.
    pub fn silence_ms(&self, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(self.heard_ms?))
    }

    /// See invariant 1.
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.snapshot_ms)
    }

    /// Whether a further transaction may be sent.
    pub fn has_room(&self) -> bool {
        let owed = self
            .unacknowledged
            .iter()
            .map(|sent| sent.confirmations + 1);
        owed.sum::<u64>() < OWED_MAX
    }

    /// The stream has got bytes that change nothing.
    pub fn on_ping(&mut self, bytes: u64) {
        self.offset += bytes;
    }

    /// The stream has got a transaction that leads to the snapshot of this time. Zero bytes mean
    /// that nothing has changed.
    pub fn on_snapshot(&mut self, snapshot_ms: u64, written: Written) {
        let bytes = written.bytes;
        let silence_ms = self.silence_ms(snapshot_ms);
        let is_heard = silence_ms.is_some_and(|silence_ms| silence_ms <= QUIET_MS_MAX);
        if bytes > 0 {
            self.unacknowledged.push_back(Sent {
                start: self.offset,
                end: self.offset + bytes - GET_ACK.len() as u64,
                snapshot_ms,
                confirmations: written.confirmations,
                missing_confirmations: written.confirmations,
            });
            self.offset += bytes;
        } else if let Some(last) = self.unacknowledged.back_mut() {
            last.snapshot_ms = snapshot_ms;
        } else if is_heard {
            self.snapshot_ms = snapshot_ms;
        }
    }

    /// The replica has sent `REPLCONF ACK`.
    ///
    /// # Errors
    /// It has dropped a transaction.
    pub fn on_acknowledged(&mut self, offset: u64, now_ms: u64) -> Result<()> {
        self.heard_ms = Some(now_ms);
        self.acknowledged = offset.min(self.offset);
        while let Some(sent) = self.unacknowledged.pop_front_if(|sent| sent.end <= offset) {
            if self.must_confirm && sent.missing_confirmations > 0 {
                return refuse(
                    "the replica has dropped a transaction, as it does if it lacks the JSON or \
                     the search module, if it is Redis 6 and gets a stream or a function library, \
                     or if `rename-command` has taken one of its commands away: its log names the \
                     command",
                );
            }
            self.snapshot_ms = sent.snapshot_ms;
        }
        if let Some(sent) = self.unacknowledged.front_mut()
            && sent.start < offset
        {
            sent.missing_confirmations = sent.missing_confirmations.saturating_sub(1);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSACTION: Written = Written {
        bytes: 100,
        whole_key_bytes: 0,
        confirmations: 2,
    };

    #[test]
    fn a_dropped_transaction_is_noticed_unless_the_replica_is_a_tool() {
        // The first of these is the report of each second, while the transaction is arriving.
        for (reports, is_dropped) in [(&[114][..], true), (&[100], true), (&[114, 114], false)] {
            for must_confirm in [true, false] {
                let mut progress = Progress::new(100, must_confirm);
                progress.on_snapshot(1_000, TRANSACTION);
                for offset in reports {
                    progress.on_acknowledged(*offset, 1_000).unwrap();
                }
                let end = progress.on_acknowledged(163, 1_000);
                assert_eq!(end.is_err(), is_dropped && must_confirm);
            }
        }
    }

    #[test]
    fn a_replica_that_acknowledges_nothing_gets_no_further_transactions() {
        for (confirmations, transactions) in [(4, 64), (120, 3), (512, 1)] {
            let written = Written {
                confirmations,
                ..TRANSACTION
            };
            let mut progress = Progress::new(100, false);
            for _ in 0..transactions {
                assert!(progress.has_room());
                progress.on_snapshot(1_000, written);
            }
            assert!(!progress.has_room());
            progress.on_acknowledged(200, 1_000).unwrap();
            assert!(progress.has_room());
        }
    }

    #[test]
    fn the_lag_grows_while_the_replica_is_silent_even_if_nothing_changes() {
        let mut progress = Progress::new(200, true);
        progress.on_acknowledged(200, 1_000).unwrap();
        progress.on_snapshot(2_000, Written::default());
        assert_eq!(progress.lag_ms(2_100), 100);
        progress.on_snapshot(9_000, Written::default());
        assert_eq!(progress.lag_ms(9_100), 7_100);
        progress.on_snapshot(10_000, TRANSACTION);
        for offset in [200, 214, 214] {
            progress.on_acknowledged(offset, 10_050).unwrap();
        }
        assert_eq!(progress.lag_ms(10_100), 8_100);
        progress.on_acknowledged(263, 10_100).unwrap();
        assert_eq!(progress.lag_ms(10_100), 100);
    }
}

//! Checkers of histories: what clients did and heard, and nothing else.
//!
//! The oracle of the simulator looks inside: it sees every replica and knows each request's
//! quorums. A checker here sees only what a client of any database could see, so that it can also
//! judge a history of real processes. All of them are pure functions over [`Op`]s.
//!
//! One row of promises, one checker. Those in the oracle need more than clients see: the replicas,
//! or the quorums of each request.
//!
//! With any setting:
//!
//! - No invented values, and what failed was not done: `nothing_invented`, `failed_means_nothing`
//!   of the oracle.
//! - A replica's version of a key only grows, a version names one record, a write has one version:
//!   `versions_grow`, `one_record_per_version`, `one_version_per_write`, at every step.
//! - Replicas become equal, tombstones included: `replicas_converge`.
//! - An acknowledged write survives the loss of W - 1 disks; with k disks lost for good, W - k
//!   copies are left: `acknowledged_is_durable`.
//! - Scans and counts have per key what a read would have found, and are no snapshot:
//!   `pages_are_true`, `counts_are_true`.
//! - Values expire per key, once, within the clocks' error: `expires_in_time`.
//!
//! With R + W <= N and a token:
//!
//! - A session reads its own writes, and its writes come later than all it saw: [`session`], on
//!   every run (`sessions_hold`).
//!
//! With R + W > N:
//!
//! - Reads are regular in the order of versions: `regular_reads`.
//! - With blocking repair, quorum reads are monotonic for everybody: `monotonic_reads`.
//! - With it and one writer per key that knows what it wrote, a key is an atomic register:
//!   [`linearizable`], on the runs of that workload.
//! - With a stamp from a quorum, or consensus, a key is a linearizable register: [`linearizable`].
//!
//! Last write wins by the coordinators' clocks, so a linearizable register for several writers is
//! *not* promised, and every run of the free workload counts what its history came to; that this is
//! no mere caution is shown in `tests::expected_failure`. The linearizability checker is itself
//! checked against a naive one, `tests::independent`, on thousands of small histories.

pub mod linearizable;
pub mod session;

mod search;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use mds_types::Version;

use crate::checks::history::{Ending, History, Kind, Operation};

/// One operation of a client on one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Op {
    /// Its place in the history: its name in messages. No two operations share one.
    pub number: usize,
    /// Who asked. A client does one thing after another.
    pub client: u64,
    /// The register that is written or read.
    pub key: Bytes,
    /// What was asked, and what a read heard.
    pub kind: OpKind,
    /// The version that was written, or read, as far as the client was told.
    pub version: Option<Version>,
    /// When it was asked, nanoseconds of a clock that all clients share.
    pub invoke_ns: u64,
    /// When the answer came, on the same clock. `None`: it has not.
    pub return_ns: Option<u64>,
    /// What the client knows in the end.
    pub outcome: Outcome,
}

/// What was asked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OpKind {
    /// A write; of nothing if it is a deletion.
    Write {
        /// What is written.
        value: Option<Bytes>,
    },
    /// A read.
    Read {
        /// What was found, if the outcome is [`Outcome::Ok`].
        value: Option<Bytes>,
    },
}

/// What the client knows in the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It took effect between question and answer.
    Ok,
    /// A write that may take effect at any time after the question, or never.
    Unknown,
    /// It took no effect and never will.
    Failed,
}

impl Op {
    /// When it was answered, if it was and the answer means something: the time before which it
    /// took effect.
    fn answered_ns(&self) -> Option<u64> {
        match self.outcome {
            // An answer cannot come before its question.
            Outcome::Ok => self.return_ns.map(|ns| ns.max(self.invoke_ns)),
            Outcome::Unknown | Outcome::Failed => None,
        }
    }

    fn is_write(&self) -> bool {
        matches!(self.kind, OpKind::Write { .. })
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, client, begin) = (self.number, self.client, self.invoke_ns);
        write!(f, "#{number} client {client} [{begin} ns, ")?;
        match self.return_ns {
            Some(end) => write!(f, "{end} ns] ")?,
            None => write!(f, "...] ")?,
        }
        match (&self.kind, self.outcome) {
            (OpKind::Write { value }, _) => write!(f, "writes {}", Shown(value))?,
            (OpKind::Read { value }, Outcome::Ok) => write!(f, "reads {}", Shown(value))?,
            (OpKind::Read { .. }, _) => write!(f, "reads")?,
        }
        if let Some(version) = self.version {
            write!(f, " at {version}")?;
        }
        match self.outcome {
            Outcome::Ok => Ok(()),
            Outcome::Unknown => write!(f, ", outcome unknown"),
            Outcome::Failed => write!(f, ", failed"),
        }
    }
}

/// Bytes of a value that a message shows, at most.
const SHOWN_BYTES_MAX: usize = 24;

/// A value as people want to see it.
struct Shown<'a>(&'a Option<Bytes>);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => write!(f, "nothing"),
            Some(value) if value.len() <= SHOWN_BYTES_MAX => {
                write!(f, "\"{}\"", value.escape_ascii())
            }
            Some(value) => {
                let (start, length) = (value[..SHOWN_BYTES_MAX].escape_ascii(), value.len());
                write!(f, "\"{start}\"... ({length} bytes)")
            }
        }
    }
}

/// The operations of each key, in their order.
fn by_key(ops: &[Op]) -> BTreeMap<&Bytes, Vec<&Op>> {
    let mut keys: BTreeMap<&Bytes, Vec<&Op>> = BTreeMap::new();
    for op in ops {
        keys.entry(&op.key).or_default().push(op);
    }
    keys
}

/// A run's history for the checkers: its operations on keys.
pub(crate) fn ops_of(history: &History) -> Vec<Op> {
    let operations = history.operations.iter().enumerate();
    operations
        .map(|(number, operation)| op_of(number, operation))
        .collect()
}

fn op_of(number: usize, operation: &Operation) -> Op {
    let (outcome, version, found) = match &operation.ending {
        Ending::Read { version, value } => (Outcome::Ok, *version, value.clone()),
        Ending::Written { version } => (Outcome::Ok, Some(*version), None),
        Ending::Failed => (Outcome::Failed, None, None),
        Ending::Pending | Ending::Unknown => (Outcome::Unknown, None, None),
    };
    let kind = match &operation.kind {
        Kind::Get => OpKind::Read { value: found },
        Kind::Put { value } => OpKind::Write {
            value: Some(value.clone()),
        },
        Kind::Delete => OpKind::Write { value: None },
    };
    Op {
        number,
        client: operation.client,
        key: operation.key.clone(),
        kind,
        version,
        invoke_ns: operation.invoked_ns,
        return_ns: operation.returned_ns,
        outcome,
    }
}

#[cfg(test)]
mod tests;

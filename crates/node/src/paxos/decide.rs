//! The step between the two phases: what a round does with a quorum of promises.
//!
//! **Invariants**
//!
//! 1. A round that has met a write intent writes all of its keys, including those it only reads.
//! 2. So does a round with a command that was taken over after a provisional reply, and a round
//!    whose own earlier attempt is lost. A replica that holds the old result must not bring it
//!    back.
//! 3. A write is acknowledged only when W replicas hold it, or a later record. A chosen attempt is
//!    only known to be on a majority, so the round writes its keys again if W is greater.

use bytes::Bytes;
use mds_protocol::quorum::{PrepareQuorum, Resolution};
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::{Body, Record, Version, planted};

use super::Context;
use super::evaluate::{Change, DryRun, Evaluation, Evaluator, Program, Ran, Replies};
use super::prepare::Preparing;
use super::recover::Earlier;
use super::round::Round;
use super::submission::Queued;
use crate::api::RequestError;

/// The most bytes that a round on several keys writes: its accept has to fit into one frame.
pub(super) const MULTI_KEY_BYTES_MAX: usize = FRAME_BYTES_MAX - 256 * 1024;

/// The most bytes that commands on several keys may produce. The limit is lower, so that a round
/// which resolves the intents of several others has room for all of them.
const PRODUCED_BYTES_MAX: usize = MULTI_KEY_BYTES_MAX / 2;

pub(super) enum Decision {
    /// The acceptors that have promised cannot resolve an earlier attempt.
    Wait,
    /// Nothing has to be written. The version is the newest that was found.
    Reply(Replies, Option<Version>),
    /// This is to be written under the ballot.
    Accept(Evaluation),
    /// The commands need these keys too. The dry run is their result if the keys are absent.
    AddKeys(Vec<Bytes>, Option<Box<DryRun>>),
    /// The commands need these pages, which this node's replica may have.
    ReadPages(Vec<Bytes>),
    /// The commands take too long for the data thread.
    RunOnWorker,
    /// The batch cannot run.
    Refuse(RequestError),
}

pub(super) fn too_large(bytes: usize, limit: usize) -> RequestError {
    let what = "result of a command on several keys";
    RequestError::TooLarge { what, bytes, limit }
}

impl Round {
    /// A load writes a marker beside a value that a client could write alone, so its single
    /// commands get all the room. No round joins the intents of two of its lanes.
    fn produced_bytes_max(&self) -> usize {
        let batch = match self.batch() {
            [only] => only.program().and_then(Program::load),
            _ => None,
        };
        match batch.is_some_and(|it| it.commands.len() == 1) {
            true => MULTI_KEY_BYTES_MAX,
            false => PRODUCED_BYTES_MAX,
        }
    }

    /// `is_waiting`: more promises may arrive. `ran`: the result of a worker thread, computed from
    /// exactly these promises.
    pub(super) fn decide(
        &self,
        cx: &Context<'_>,
        evaluator: &Evaluator,
        preparing: &Preparing,
        is_waiting: bool,
        ran: Option<Ran>,
    ) -> Decision {
        let quorums = &preparing.quorums;
        let found: Vec<Option<&Record>> = quorums.iter().map(PrepareQuorum::found).collect();
        let version = found.iter().flatten().map(|found| found.version).max();
        let is_replicated = |quorum: &PrepareQuorum| {
            if self.commands.is_empty() {
                // The round was started because the replicas differ.
                quorum.is_on_all() && !self.cause.is_rewrite() && !self.unblocks_refill(cx)
            } else {
                quorum.is_on_majority() && self.write_quorum() <= quorum.shortfall().needed
            }
        };
        let is_taken_over = |it: &Queued| it.program().is_some() && !it.submission.is_new();
        // A round without commands only copies records, which it may do twice.
        let attempts = self.attempts.iter().filter(|_| !self.commands.is_empty());
        let attempts = attempts.map(|it| (it, self.resolve(preparing, &it.0)));
        let attempts: Vec<_> = attempts.collect();
        let earlier = self.earlier(preparing);
        let is_chosen = |it: &Earlier| matches!(it, Earlier::Chosen { .. });
        let was_chosen = attempts.iter().any(|(_, it)| *it == Resolution::Chosen)
            || earlier.iter().any(is_chosen);
        let may_lack_w = was_chosen
            && cx.rings.result_needs(&self.acceptors, 0) != cx.rings.round_needs(&self.acceptors);
        let copies_all = preparing.had_intent
            || may_lack_w
            || self.commands.iter().any(is_taken_over)
            || attempts.iter().any(|(_, it)| *it == Resolution::Lost);
        // Unchanged records that are written again. Otherwise the next reader could find another
        // value without a write in between.
        let copies = |written: &[Change]| {
            let needs_copy = |index: usize| {
                let is_left_out = planted!(OnlyWrittenStored) && !written.is_empty();
                (copies_all || !is_replicated(&quorums[index])) && !is_left_out
            };
            let mut is_copied: Vec<bool> = (0..found.len()).map(needs_copy).collect();
            written.iter().for_each(|it| is_copied[it.key] = false);
            let copied = (0..found.len()).filter(|index| is_copied[*index]);
            let copy = |index: usize| Change {
                key: index,
                body: found[index].map_or(Body::Tombstone, |found| found.body.clone()),
                expires_at_ms: found[index].and_then(|found| found.expires_at_ms),
                base: found[index].map(|found| found.version),
            };
            copied.map(copy).collect::<Vec<Change>>()
        };
        let unchanged = |replies| {
            if self.cause.may_leave_differences() && !copies_all && !was_chosen {
                return Decision::Reply(replies, version);
            }
            let changes = copies(&[]);
            match changes.is_empty() {
                true => Decision::Reply(replies, version),
                false => Decision::Accept(Evaluation { changes, replies }),
            }
        };
        let mut is_uncertain = false;
        for ((attempt, replies), resolution) in attempts {
            match resolution {
                Resolution::Chosen if planted!(SecondRunCounts) => {}
                Resolution::Chosen => {
                    let mut replies = replies.clone();
                    if self.is_superseded(preparing, attempt) {
                        replies.latest = replies.each.len();
                    }
                    return unchanged(replies);
                }
                Resolution::Lost => {}
                Resolution::Unknown => is_uncertain = true,
            }
        }
        if is_uncertain || is_waiting && earlier.iter().any(|it| matches!(it, Earlier::Unknown)) {
            return Decision::Wait;
        }
        let mut evaluation = match evaluator.evaluate(cx, self, &found, &earlier, ran) {
            Decision::Accept(evaluation) => evaluation,
            other => return other,
        };
        if evaluation.changes.is_empty() {
            return unchanged(evaluation.replies);
        }
        if self.keys.len() > 1 {
            if let Err(error) = check_size(&evaluation.changes, &found, self.produced_bytes_max()) {
                return Decision::Refuse(error);
            }
            let copies = copies(&evaluation.changes);
            evaluation.changes.extend(copies);
        }
        Decision::Accept(evaluation)
    }
}

/// Checks the limits of a result on several keys.
fn check_size(
    changes: &[Change],
    found: &[Option<&Record>],
    produced_max: usize,
) -> Result<(), RequestError> {
    let bytes = changes.iter().map(|change| match &change.body {
        Body::Value(bytes) | Body::Collection(_, bytes) => bytes.len(),
        Body::Tombstone => 0,
    });
    let bytes: usize = bytes.sum();
    if bytes > produced_max {
        return Err(too_large(bytes, produced_max));
    }
    // A round that resolves this one's intent has to write the unchanged keys too.
    let mut unchanged = found.to_vec();
    changes.iter().for_each(|it| unchanged[it.key] = None);
    let unchanged = unchanged.into_iter().flatten().map(Record::encoded_len);
    match bytes + unchanged.sum::<usize>() {
        all if all > MULTI_KEY_BYTES_MAX => Err(too_large(all, MULTI_KEY_BYTES_MAX)),
        _ => Ok(()),
    }
}

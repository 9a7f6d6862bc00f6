//! Storing what a vote has come to.
//!
//! **Invariant**: what is stored was computed from promises of the same ballot, under one version
//! of the rings; or from this node's latest result, right behind it
//! ([`results`](crate::core::results)).

use bytes::Bytes;
use mds_commands::is_in_pages;
use mds_protocol::database::client_key;
use mds_protocol::quorum::{Needs, Outcome as Quorum, ReplicaSet, Tried, WriteQuorum};
use mds_types::{Body, Epoch, Hlc, NodeId, Record, Version, planted};

use super::judge::is_page;
use super::running::Made;
use super::{Answers, Attempt, JOINT_BYTES_MAX, Motion, Phase, Refused, VoteOp};
use crate::api::{Now, RequestError};
use crate::core::exchange::{Encoded, VoteWord};
use crate::core::homes::sole_asker;
use crate::core::write::{WriteOp, unavailable};
use crate::core::{Core, Pending};
use crate::wire::Status;

/// A result that is ready to be sent to the replicas.
pub(super) struct Proposal {
    pub(super) records: Vec<Record>,
    /// What each was computed from.
    bases: Vec<Option<Version>>,
    needs: Needs,
    pub(super) answers: Answers,
}

impl VoteOp {
    /// The keys that it has only read, if this is what it has stored. None as long as a result of
    /// an earlier try may be on its way: that has to be kept out.
    fn only_read(&self, stored: &[Record]) -> Vec<Bytes> {
        let was_tried = |motion: &Motion| !motion.errand.sent.is_empty();
        let is_first = self.attempts.is_empty() && !self.motions.iter().any(was_tried);
        if !is_first || stored.len() == self.keys.len() {
            return Vec::new();
        }
        let mut written: Vec<&Bytes> = stored.iter().map(|record| &record.key).collect();
        written.sort_unstable();
        let keys = self.keys.iter();
        let only_read = keys.filter(|key| written.binary_search(key).is_err());
        only_read.cloned().collect()
    }
}

impl Core {
    /// Stores a result right behind the latest one, if this node has that on a majority. False if
    /// the vote has to begin with its questions: nothing was sent.
    pub(super) fn go_on(&mut self, now: Now, id: u64) -> bool {
        let may_stamp = matches!(self.time.may_stamp(&self.links), Ok(true));
        let ring = self.rings.version();
        let limits = self.vote_limits(now, id);
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return false;
        };
        // On several keys only those that are tied can be sure of each other.
        let [key] = &op.keys[..] else {
            return false;
        };
        let Some(latest) = self.results.take(key) else {
            return false;
        };
        // A client's plain writes are stamped later than all that it has seen, of any key.
        let is_command =
            |motion: &Motion| motion.errand.sent.is_empty() && motion.command.is_some();
        // A record belongs to the epoch of its stamp. That is open for a while after it has ended.
        let epoch = latest.record.epoch;
        let is_of_now = latest.ring == ring && epoch.0 + 1 >= self.epoch().0;
        let Some(hlc) = latest.record.version.hlc.successor() else {
            return false;
        };
        if !may_stamp || !is_of_now || op.motions.is_empty() || !op.motions.iter().all(is_command) {
            return false;
        }
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return false;
        };
        let found = [Some(&latest.record)];
        let made = if is_in_pages(&latest.record.body) {
            op.foreseen(&found)
        } else {
            let ran = op.run_here(&found, &[], limits, &self.pages);
            op.is_long = ran.is_none();
            let ran = ran.filter(|ran| ran.missing.is_empty());
            ran.map(|ran| ran.made(&op.keys, &found))
        };
        // That nothing changes has to be true of what a majority has now.
        let Some(made) = made.filter(|made| !made.parts.is_empty()) else {
            return false;
        };
        let version = Version {
            hlc,
            node: self.view.me,
        };
        let partition = self.partition_of(&latest.record.key);
        let replicas = self.rings.write_replicas(partition);
        if let Some(Pending::Vote(op)) = self.pending.get_mut(id) {
            (op.replicas, op.ring) = (replicas, ring);
            op.asked_before = latest.asked_by;
        }
        self.store_result(now, id, (version, epoch), made);
        true
    }

    pub(super) fn store_result(
        &mut self,
        now: Now,
        id: u64,
        (version, epoch): (Version, Epoch),
        made: Made,
    ) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        let bases: Vec<Option<Version>> = made.parts.iter().map(|part| part.base).collect();
        let records = made.parts.into_iter().map(|part| Record {
            key: op.keys[part.key].clone(),
            version,
            epoch,
            expires_at_ms: part.expires_at_ms,
            body: part.body,
        });
        let records: Vec<Record> = records.collect();
        let bytes: usize = records.iter().map(Record::encoded_len).sum();
        let replicas = op.replicas;
        if op.keys.len() > 1 && bytes > JOINT_BYTES_MAX {
            let error = RequestError::TooLarge {
                what: "result of a command on several keys",
                bytes,
                limit: JOINT_BYTES_MAX,
            };
            return self.give_up(now, id, error);
        }
        let needs = match op.motions.is_empty() {
            // Nobody is told that W have it. And where it waits for a replica that is gone for
            // good, others may wait for it to put one in that place.
            true => self.rings.vote_needs(&replicas),
            false => self.rings.result_needs(&replicas, op.asked_w()),
        };
        let nodes = replicas.nodes().iter().enumerate();
        let usable = nodes.filter(|(_, node)| self.is_usable(**node));
        let usable: ReplicaSet = usable.map(|(index, _)| index).collect();
        if op.attempts.is_empty() && !needs.are_met_by(usable) {
            // Where W is more than a majority, that can be known before anything is done.
            return self.give_up(now, id, unavailable(needs.shortfall(usable)));
        }
        // Commands that add data were refused one by one, when they ran.
        let is_for_clients = op.attempts.is_empty() && !op.motions.is_empty();
        if is_for_clients && let Err(error) = self.check_space(&replicas, || needs, false) {
            return self.give_up(now, id, error);
        }
        let answers = made.answers;
        planted!(PublishedBeforeStored => for message in answers.messages.clone() {
            self.publish_for_all(message);
        });
        self.send_drafts(
            now,
            id,
            Proposal {
                records,
                bases,
                needs,
                answers,
            },
        );
    }

    /// Sends a result to the replicas.
    pub(super) fn propose(&mut self, now: Now, id: u64, proposal: Proposal) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        let (keys, replicas) = (op.keys.clone(), op.replicas);
        let Proposal {
            records,
            bases,
            needs,
            answers,
        } = proposal;
        let mut quorum = WriteQuorum::joint(needs, replicas.nodes().len() as u8);
        let mut encoded: Vec<Encoded<'_>> = records.iter().map(Encoded::new).collect();
        let mut never = ReplicaSet::EMPTY;
        for (index, &node) in replicas.nodes().iter().enumerate() {
            if !self.is_usable(node) || !self.send_result(node, id, &keys, &mut encoded, &bases) {
                never = never.union(ReplicaSet::from_iter([index]));
                quorum.fail(index);
            }
        }
        drop(encoded);
        if let Some(Pending::Vote(op)) = self.pending.get_mut(id) {
            op.phase = Phase::Storing {
                records,
                quorum,
                never,
                answers,
            };
        }
        self.settle_result(now, id);
    }

    /// A replica has stored a vote's result, or has not. `refused`: because of another vote, up to
    /// this stamp; and whether it certainly never had the result.
    pub(in crate::core) fn on_result_reply(
        &mut self,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
        refused: Option<(Hlc, bool)>,
    ) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        let (quorum, never) = match &mut op.phase {
            Phase::Storing { quorum, never, .. } => (quorum, Some(never)),
            Phase::Spreading { quorum, .. } => (quorum, None),
            Phase::Asking(_) | Phase::Drafting(_) | Phase::Resting => return,
        };
        if status == Status::Ok {
            quorum.ack(index);
        } else {
            if let (Some((top, was_never_there)), Some(never)) = (refused, never) {
                op.top = op.top.max(top);
                if was_never_there {
                    *never = never.union(ReplicaSet::from_iter([index]));
                }
            }
            quorum.fail(index);
        }
        self.settle_result(now, id);
    }

    pub(super) fn settle_result(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let (records, quorum, never, answers) = match &mut op.phase {
            Phase::Storing {
                records,
                quorum,
                never,
                answers,
            } => (records, quorum, never, answers),
            Phase::Spreading { quorum, .. } => {
                if quorum.outstanding().is_empty() {
                    self.end_spreading(id);
                }
                return;
            }
            Phase::Asking(_) | Phase::Drafting(_) | Phase::Resting => return,
        };
        let Some(first) = records.first() else {
            return;
        };
        let version = first.version;
        match quorum.outcome() {
            Quorum::Pending => {}
            Quorum::Impossible { .. } => {
                let tried = Tried {
                    version,
                    epoch: first.epoch,
                    never: *never,
                };
                let (ring, answers) = (op.ring, std::mem::take(answers));
                op.attempts.push(Attempt {
                    refused: Refused {
                        tried,
                        ring,
                        is_joint: records.len() > 1,
                    },
                    key: first.key.clone(),
                    answers,
                });
                self.note_rival(now, id);
                self.rest(now, id);
            }
            Quorum::Met if op.keys.len() == 1 => {
                let (record, answers) = (records.swap_remove(0), std::mem::take(answers));
                let bytes = record.encoded_len();
                let routed = (op.replicas, op.ring);
                let asker = sole_asker(&op.motions, &self.links);
                let asked_by = asker.map(|(_, node)| node);
                self.results.keep(record.clone(), op.ring, asked_by);
                // Twice in a row: it is no chance.
                let is_its = |(_, node): &(_, NodeId)| {
                    op.asked_before == Some(*node) && op.replicas.index_of(*node).is_some()
                };
                let given_over = asker
                    .filter(is_its)
                    .map(|(link, _)| (link, record.key.clone()));
                let came = (record.body != Body::Tombstone).then(|| record.key.clone());
                let rest = WriteOp::rest_of_vote(record, routed, quorum.clone(), now);
                let Some(slot) = self.pending.get_mut(id) else {
                    return;
                };
                if let Pending::Vote(op) = std::mem::replace(slot, Pending::Write(rest)) {
                    self.pending_bytes += bytes;
                    self.conclude(now, *op, Ok((answers, version)));
                    if let Some((link, key)) = given_over {
                        self.give_over(now, link, &key);
                    }
                    came.into_iter().for_each(|key| self.wake(now, key));
                    self.settle_write(now, id);
                }
            }
            Quorum::Met => {
                let (records, answers) = (std::mem::take(records), std::mem::take(answers));
                let quorum = quorum.clone();
                let bytes = records.iter().map(Record::encoded_len).sum();
                self.pending_bytes += bytes;
                for record in &records {
                    match is_page(&record.key) {
                        true => self.pages.put(&client_key(&record.key), record.value()),
                        false => self.results.keep(record.clone(), op.ring, None),
                    }
                }
                let came = records
                    .iter()
                    .filter(|record| record.body != Body::Tombstone && !is_page(&record.key));
                let came: Vec<Bytes> = came.map(|record| record.key.clone()).collect();
                let only_read = op.only_read(&records);
                let spreading = VoteOp {
                    replicas: op.replicas,
                    phase: Phase::Spreading {
                        records,
                        bytes,
                        quorum,
                    },
                    ..VoteOp::new(op.keys.clone(), op.ring, op.deadline_ns)
                };
                let op = std::mem::replace(&mut **op, spreading);
                self.say_to_replicas(now, id, version, VoteWord::Decided);
                if !only_read.is_empty() {
                    self.say_of_keys(now, id, only_read, version, VoteWord::Over);
                }
                self.conclude(now, op, Ok((answers, version)));
                came.into_iter().for_each(|key| self.wake(now, key));
                self.settle_result(now, id);
            }
        }
    }

    /// The last replica has answered, or is waited for no more: whoever has not stored the result
    /// gets hints.
    pub(super) fn end_spreading(&mut self, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.remove(id) else {
            return;
        };
        let Phase::Spreading {
            records,
            bytes,
            quorum,
        } = op.phase
        else {
            return;
        };
        self.pending_bytes = self.pending_bytes.saturating_sub(bytes);
        for node in quorum
            .unacked()
            .iter()
            .filter_map(|index| op.replicas.node(index))
        {
            records
                .iter()
                .for_each(|record| self.keep_hint(node, record));
        }
    }
}

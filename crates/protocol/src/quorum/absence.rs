//! What it proves when a replica has settled a record's epoch, and does not have the record.
//!
//! Such a replica *denies* the record. As a rule the record was then deleted everywhere and its
//! tombstone collected, and the replica that shows it has answered earlier or was left out of the
//! ring. But a replica whose disk has lost the record gives the same answer.
//!
//! **Invariants**
//!
//! 1. A live record that a majority holds is current, whichever replicas deny it. That majority
//!    alone would have been a quorum, so this brings back no key that a quorum could not have read.
//! 2. A denied record that no majority can hold is obsolete, and must not be written back.
//! 3. Between the two, further replicas have to answer. Without them the request fails.
//! 4. Replicas collect tombstones and expired values at different times, so one replica that has
//!    nothing of the key is enough to make these obsolete.

use mds_types::{Epoch, Record, planted};

use super::{Need, Needs, ReplicaSet, Shortfall};

/// Whether a record that some replica has shown counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Current,
    Obsolete,
    /// The replicas that have not answered decide. The numbers are those of the record's holders.
    Disputed(Shortfall),
}

impl Verdict {
    pub(super) fn dispute(self) -> Option<Shortfall> {
        match self {
            Verdict::Disputed(short) => Some(short),
            Verdict::Current | Verdict::Obsolete => None,
        }
    }
}

/// What one replica has of a key.
#[derive(Clone, Copy, Debug)]
pub struct Answer<'a> {
    /// Its index among the replicas of the request.
    pub replica: usize,
    /// Its record, which may be a tombstone.
    pub record: Option<&'a Record>,
    /// Its watermark.
    pub settled: Epoch,
}

impl Answer<'_> {
    pub(super) fn denies(&self, record: &Record) -> bool {
        let is_older = |own: &Record| own.version < record.version;
        self.settled >= record.epoch && self.record.is_none_or(is_older)
    }
}

/// How the replicas that have answered stand to one record.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Evidence {
    pub(super) answered: ReplicaSet,
    /// They have it, or a newer record that no replica denies.
    pub(super) holders: ReplicaSet,
    pub(super) deniers: ReplicaSet,
    /// They have no record of the key.
    pub(super) empty: ReplicaSet,
}

impl Evidence {
    pub(super) fn of<'a>(
        record: &Record,
        answers: impl Iterator<Item = Answer<'a>> + Clone,
    ) -> Evidence {
        let is_denied = |record: &Record| answers.clone().any(|it| it.denies(record));
        let mut evidence = Evidence::default();
        for answer in answers.clone() {
            evidence.answered.insert(answer.replica);
            if answer.denies(record) {
                evidence.deniers.insert(answer.replica);
            }
            let Some(own) = answer.record else {
                evidence.empty.insert(answer.replica);
                continue;
            };
            let order = own.version.cmp(&record.version);
            if order.is_eq() || (order.is_gt() && !is_denied(own)) {
                evidence.holders.insert(answer.replica);
            }
        }
        evidence
    }
}

/// Judges records by the rules of this module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbsenceRule {
    /// The request's quorums. Only their replica sets matter.
    pub needs: Needs,
    /// The time by which values have expired.
    pub now_ms: u64,
}

impl AbsenceRule {
    pub(super) fn verdict(&self, record: &Record, evidence: Evidence) -> Verdict {
        if evidence.deniers.is_empty() || planted!(DismissesNothing) {
            return Verdict::Current;
        }
        let is_dead = record.visible_value(self.now_ms).is_none();
        if is_dead && !evidence.deniers.intersection(evidence.empty).is_empty() {
            return Verdict::Obsolete;
        }
        let majority = |need: Need| match need.needed {
            0 => Need::NONE,
            _ => Need::of(need.replicas.len() / 2 + 1, need.replicas),
        };
        let (current, next) = (majority(self.needs.current), majority(self.needs.next));
        // A ring that is still being filled cannot outvote the other one.
        let majorities = Needs { current, next };
        let silent = current.replicas.union(next.replicas);
        let silent = silent.without(evidence.answered);
        if majorities.is_any_met_by(evidence.holders) {
            Verdict::Current
        } else if majorities.is_any_met_by(evidence.holders.union(silent)) {
            Verdict::Disputed(majorities.shortfall(evidence.holders))
        } else {
            Verdict::Obsolete
        }
    }

    /// The newest record among the answers for one key that is not obsolete.
    ///
    /// # Errors
    /// If that depends on replicas that have not answered.
    pub fn newest<'a>(
        &self,
        answers: impl Iterator<Item = Answer<'a>> + Clone,
    ) -> Result<Option<&'a Record>, Shortfall> {
        let mut obsolete: Option<&Record> = None;
        loop {
            let records = answers.clone().filter_map(|it| it.record);
            let left = records.filter(|it| obsolete.is_none_or(|top| it.merge_order(top).is_lt()));
            let Some(newest) = left.max_by(|one, other| one.merge_order(other)) else {
                return Ok(None);
            };
            match self.verdict(newest, Evidence::of(newest, answers.clone())) {
                Verdict::Current => return Ok(Some(newest)),
                Verdict::Disputed(short) => return Err(short),
                Verdict::Obsolete => obsolete = Some(newest),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mds_types::{Body, Hlc, NodeId, Version};
    use proptest::prelude::*;

    use super::super::{PrepareQuorum, Promised, ReadQuorum};
    use super::*;

    const NOW_MS: u64 = 1_000;

    const RULE: &str = "\
A record is dismissed if too many replicas have settled its epoch without it. The next older one
counts then, so a read has to keep every record with its holders, whenever it arrives.
Each letter is an answer: `v` a value, `t` its tombstone, `n` a newer value that is not settled,
`e` an expired value, and `-` nothing.";

    /// `v`: a value; `n`: a newer one of an epoch that is not settled; `t`: a tombstone of `v`;
    /// `e`: an expired value; `-`: nothing.
    fn record(name: char) -> Option<Record> {
        let (hlc, epoch) = match name {
            'v' | 'e' => (1, 1),
            't' => (2, 2),
            'n' => (3, 3),
            _ => return None,
        };
        Some(Record {
            key: Bytes::from_static(b"key"),
            version: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            epoch: Epoch(epoch),
            expires_at_ms: (name == 'e').then_some(NOW_MS - 1),
            body: match name {
                't' => Body::Tombstone,
                _ => Body::Value(Bytes::from_static(b"value")),
            },
        })
    }

    /// What a fetch, a read and a Paxos round conclude if the first replicas of `of` answer so, and
    /// have settled epoch 2. `None`: disputed.
    fn conclusions(of: u8, held: &str) -> [Option<Option<Record>>; 3] {
        let (needs, settled) = (Needs::single(of / 2 + 1, of), Epoch(2));
        let records: Vec<Option<Record>> = held.chars().map(record).collect();
        let answers = records.iter().enumerate().map(|(replica, record)| Answer {
            replica,
            record: record.as_ref(),
            settled,
        });
        let now_ms = NOW_MS;
        let fetched = AbsenceRule { needs, now_ms }.newest(answers);
        let mut read = ReadQuorum::new(of / 2 + 1, of).at_time(now_ms);
        let mut round = PrepareQuorum::new(needs, of).at_time(now_ms);
        for (replica, record) in records.iter().cloned().enumerate() {
            read.answer_settled(replica, record.clone(), settled);
            let promised = Promised {
                record,
                base: None,
                horizon: Version::default(),
                settled,
                lineage: Vec::new(),
            };
            round.promise(replica, promised);
        }
        assert!(read.dispute().is_none() || !read.may_answer(1));
        [
            fetched.ok().map(Option::<&Record>::cloned),
            read.dispute().is_none().then(|| read.newest().cloned()),
            round.dispute().is_none().then(|| round.found().cloned()),
        ]
    }

    fn assert_all(of: u8, cases: &[&str], expected: Option<char>) {
        for held in cases {
            for conclusion in conclusions(of, held) {
                let why = format!("{of} replicas, of which the first answer `{held}`. {RULE}");
                assert_eq!(conclusion, expected.map(record), "{why}");
            }
        }
    }

    #[test]
    fn a_majority_outvotes_a_replica_that_has_lost_the_record() {
        assert_all(3, &["-vv", "v-v", "vv-"], Some('v'));
        assert_all(5, &["--vvv", "v-vv"], Some('v'));
    }

    #[test]
    fn a_tie_waits_for_further_replicas() {
        assert_all(3, &["-v", "v-", "vt"], None);
        assert_all(5, &["-vv", "v--v"], None);
    }

    #[test]
    fn a_collected_key_does_not_come_back() {
        assert_all(3, &["v--", "-v-", "--v", "tv-", "v-t", "-tv"], Some('-'));
        assert_all(3, &["vtt", "tvt", "ttv"], Some('t'));
        assert_all(2, &["v-", "-v"], Some('-'));
    }

    #[test]
    fn one_replica_is_enough_for_what_is_dead() {
        assert_all(3, &["t-", "-t", "tt-", "e-", "-e", "ee-"], Some('-'));
    }

    #[test]
    fn a_write_of_an_unsettled_epoch_counts_on_one_replica() {
        assert_all(3, &["-vn"], Some('n'));
    }

    proptest! {
        #[test]
        fn a_read_concludes_the_same_in_any_order(held in "[vtn-]{1,5}") {
            let [fetched, read, _] = conclusions(5, &held);
            prop_assert_eq!(read, fetched, "the order of the answers must not matter. {}", RULE);
        }
    }
}

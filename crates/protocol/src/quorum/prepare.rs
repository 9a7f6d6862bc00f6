//! The promises of a Paxos prepare for one key, and what the proposer may conclude from them.
//!
//! With promises from a majority in each ring that is written to, the proposer builds on the newest
//! record that any acceptor has returned ([`PrepareQuorum::found`]). Whatever a majority has
//! acknowledged or read is that record, or older.
//!
//! That record counts even if only a minority can hold it. It may be a write that `w=1` or `local`
//! has acknowledged, it may hide such a write, or it may be one part of a result on several keys.
//! The tests have a model of these cases.
//!
//! A proposer whose accept has failed does not know whether the result took effect, and resolves
//! that before it tries again ([`PrepareQuorum::resolve`]). The result is *chosen* if the found
//! record is that result or was computed from it. It is *lost* if so many replicas never had it
//! that no majority can have had it. It is also lost if other rounds have skipped it: the found
//! record descends from an older one, through a round that had promises from a majority above the
//! result. No replica can accept it later, because the new ballot is above it too.
//!
//! A result on several keys is lost only if it is lost on all of them: a plain write can hide it at
//! one key while the proposer adopts it at another ([`PrepareQuorum::resolve_multi_key`]).
//! The writes that such a result has read take effect with it, although the found record does not
//! descend from them. So they never count as lost ([`PrepareQuorum::find_hidden`]).

use std::collections::BTreeSet;

use mds_types::{Descent, Epoch, Hlc, NodeId, Record, Version, planted};

use super::absence::{AbsenceRule, Answer, Evidence, Verdict};
use super::{Needs, Outcome, ReplicaSet, Shortfall, Tally};

/// The base of a result for a key that had no record on a majority. It is below every real version,
/// so the lineage shows that this result has skipped all earlier ones. Zero would not do: on the
/// wire it means "no base", as for a plain write.
pub const ABSENT_BASE: Version = Version {
    hlc: Hlc(1),
    node: NodeId(0),
};

/// What an acceptor returns for one key with its promise.
#[derive(Clone, PartialEq, Debug)]
pub struct Promised {
    /// Its newest record, which may be a tombstone.
    pub record: Option<Record>,
    /// The version that the record was computed from.
    pub base: Option<Version>,
    /// Up to this version it does not know which other versions it ever had.
    pub horizon: Version,
    /// It lacks nothing up to this epoch: a record that it does not show was deleted or superseded.
    pub settled: Epoch,
    /// The ancestors of its newest record, as far as it knows them and was asked for them.
    pub lineage: Vec<Descent>,
}

/// A result that was sent to replicas and is not known to be on a majority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InDoubt {
    /// Its version.
    pub version: Version,
    /// Its epoch.
    pub epoch: Epoch,
    /// The replicas that it was never sent to, and those that rejected it and said that they never
    /// had it, by index.
    pub never: ReplicaSet,
}

/// The outcome of such a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resolution {
    /// It has taken effect, or will do so with the record that was found.
    Chosen,
    /// No majority ever held it, and none ever will.
    Lost,
    /// The acceptors that have promised cannot tell.
    Unknown,
}

/// The promises for one key. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct PrepareQuorum {
    tally: Tally,
    promised: Vec<(usize, Promised)>,
    /// See [`PrepareQuorum::find_hidden`].
    hidden: Option<Version>,
    /// The time by which values have expired.
    now_ms: u64,
}

impl PrepareQuorum {
    /// A prepare to `of` replicas, the current ring's first. `needs` is a majority in each ring
    /// that is written to.
    pub fn new(needs: Needs, of: u8) -> PrepareQuorum {
        PrepareQuorum {
            tally: Tally::over(needs, of),
            promised: Vec::new(),
            hidden: None,
            now_ms: 0,
        }
    }

    /// Sets the time of the round. A replica may have collected a value that has expired by then.
    #[must_use]
    pub fn at_time(mut self, now_ms: u64) -> PrepareQuorum {
        self.now_ms = now_ms;
        self
    }

    /// The replica has promised. Returns where the quorum stands.
    pub fn promise(&mut self, replica: usize, promised: Promised) -> Outcome {
        if self.tally.is_news(replica) {
            self.promised.push((replica, promised));
            self.tally.answer(replica);
        }
        self.tally.outcome
    }

    /// Finds the keys at which a newer write hides a result that the round adopts at another key.
    /// `all` are the quorums of all keys of a round that has met a write intent.
    pub fn find_hidden(all: &mut [PrepareQuorum]) {
        // The holders of a result on a majority know by themselves what it may have read.
        let undecided = all.iter().filter(|it| !it.is_on_majority());
        let adopted = undecided.filter_map(|it| Some(it.found()?.version));
        let adopted: BTreeSet<Version> = adopted.collect();
        for quorum in all {
            let found = quorum.found().map(|it| it.version);
            let held = quorum.answers().filter_map(|it| Some(it.record?.version));
            let hidden = held.filter(|it| Some(*it) < found && adopted.contains(it));
            quorum.hidden = hidden.max();
        }
    }

    /// Whether the found record hides an adopted result. A result of this round must then name
    /// itself as its base, which tells the acceptors that its ancestors are unknown.
    pub fn hides_adopted(&self) -> bool {
        self.hidden.is_some()
    }

    /// The replica refused, could not be reached, or did not answer in time.
    pub fn fail(&mut self, replica: usize) -> Outcome {
        self.tally.fail(replica);
        self.tally.outcome
    }

    /// Where the quorum stands.
    pub fn outcome(&self) -> Outcome {
        self.tally.outcome
    }

    /// The replicas that have neither promised nor failed.
    pub fn outstanding(&self) -> ReplicaSet {
        self.tally.outstanding()
    }

    /// The replicas that have promised.
    pub fn promised(&self) -> ReplicaSet {
        self.tally.answered
    }

    /// The highest watermark among them. All replicas have the same records up to that epoch.
    pub fn settled(&self) -> Epoch {
        let watermarks = self.answers().map(|answer| answer.settled);
        watermarks.max().unwrap_or_default()
    }

    /// What the promises so far lack, in the ring that lacks most.
    pub fn shortfall(&self) -> Shortfall {
        self.dispute().unwrap_or_else(|| self.tally.shortfall())
    }

    /// Whether an acceptor has settled the epoch of a record without it.
    fn is_denied(&self, record: &Record) -> bool {
        self.answers().any(|answer| answer.denies(record))
    }

    fn answers(&self) -> impl Iterator<Item = Answer<'_>> + Clone {
        self.promised.iter().map(|(replica, one)| Answer {
            replica: *replica,
            record: one.record.as_ref(),
            settled: one.settled,
        })
    }

    fn verdict(&self, record: &Record) -> Verdict {
        if !self.is_denied(record) {
            return Verdict::Current;
        }
        let (needs, now_ms) = (self.tally.needs, self.now_ms);
        AbsenceRule { needs, now_ms }.verdict(record, Evidence::of(record, self.answers()))
    }

    fn is_obsolete(&self, record: &Record) -> bool {
        self.verdict(record) == Verdict::Obsolete
    }

    /// How far the holders of the found record are from a majority, if only further promises can
    /// tell whether it was deleted. The proposer must conclude nothing meanwhile.
    pub fn dispute(&self) -> Option<Shortfall> {
        let mut records = self.answers().filter_map(|answer| answer.record);
        // This is the common case.
        if !records.any(|record| self.is_denied(record)) {
            return None;
        }
        self.verdict(self.found()?).dispute()
    }

    /// The records that count.
    fn records(&self) -> impl Iterator<Item = &Record> {
        let records = self.answers().filter_map(|answer| answer.record);
        records.filter(|record| !self.is_obsolete(record))
    }

    fn acceptors_where(&self, is_so: impl Fn(&Promised) -> bool) -> ReplicaSet {
        let promised = self.promised.iter().filter(|(_, one)| is_so(one));
        promised.map(|(replica, _)| *replica).collect()
    }

    /// The newest record among the promises. The next value is computed from it.
    pub fn found(&self) -> Option<&Record> {
        let records = self.records();
        planted!(MinorityIgnored => return self.newest_on_majority(ReplicaSet::EMPTY));
        planted!(UnchosenRecordSkipped => return self.newest_on_majority(self.tally.unanswered()));
        records.max_by(|one, other| one.merge_order(other))
    }

    /// Whether no acceptor that has promised has any record, not even an obsolete one. A result
    /// then names [`ABSENT_BASE`] as its base.
    pub fn is_absent(&self) -> bool {
        self.answers().all(|answer| answer.record.is_none())
    }

    /// For planted bugs: the newest record whose holders are a majority together with `assumed`.
    fn newest_on_majority(&self, assumed: ReplicaSet) -> Option<&Record> {
        let is_on_majority = |record: &&Record| {
            let version = Some(record.version);
            let holders =
                self.acceptors_where(|one| one.record.as_ref().map(|held| held.version) >= version);
            self.tally.needs.is_any_met_by(holders.union(assumed))
        };
        let records = self.records().filter(is_on_majority);
        records.max_by(|one, other| one.merge_order(other))
    }

    /// Whether a majority is known to hold exactly what was found.
    pub fn is_on_majority(&self) -> bool {
        self.tally.needs.are_met_by(self.holders()) || planted!(UnmetNotStored)
    }

    /// Whether all acceptors that have promised hold exactly the found record.
    pub fn is_on_all(&self) -> bool {
        self.holders() == self.acceptors_where(|_| true)
    }

    /// Whether every replica has promised, and holds exactly what was found.
    pub fn is_unanimous(&self) -> bool {
        self.holders() == ReplicaSet::all(self.tally.of)
    }

    fn holders(&self) -> ReplicaSet {
        let found = self.found();
        self.acceptors_where(|one| {
            let record = one
                .record
                .as_ref()
                .filter(|record| !self.is_obsolete(record));
            match (record, found) {
                (Some(record), Some(found)) => record.merge_order(found).is_eq(),
                (None, None) => true,
                _ => false,
            }
        })
    }

    /// Whether the found record was computed from a result, directly or not. `None` if the
    /// acceptors that have promised cannot tell.
    fn descends_from(&self, result: Version) -> Option<bool> {
        let mut at = self.found()?.version;
        if at <= result {
            return None;
        }
        while at > result {
            let all = self.promised.iter().flat_map(|(_, one)| &one.lineage);
            let mut its = all.filter(|descent| descent.holds(at));
            if its.clone().any(|descent| descent.holds(result)) {
                return Some(true);
            }
            // An acceptor that gives a record as its own base does not know the base. A record
            // without a base has overwritten something.
            at = its.find_map(|descent| descent.base.filter(|base| *base < descent.start()))?;
        }
        Some(at == result)
    }

    /// What the lineage of the found record says of a result: it descends from it, or skips it.
    fn resolve_by_lineage(&self, attempt: &InDoubt) -> Option<Resolution> {
        let mut promised = self.promised.iter();
        let may_be_collected = promised.any(|(_, one)| one.settled >= attempt.epoch);
        match self.descends_from(attempt.version)? {
            true => Some(Resolution::Chosen),
            false => (!may_be_collected).then_some(Resolution::Lost),
        }
    }

    /// Resolves a result that wrote this key and others. `all` are the quorums of all keys of the
    /// current round. They include the result's keys for as long as its write intent exists.
    ///
    /// An acceptor stores such a result atomically, and a round that meets it rewrites all of its
    /// keys. So this key speaks for the others if a later round has skipped the result here, or if
    /// no acceptor that has promised has anything as new.
    pub fn resolve_multi_key(&self, all: &[PrepareQuorum], attempt: &InDoubt) -> Resolution {
        let own = self.resolve(attempt);
        let is_as_new = |one: &Promised| {
            one.record.as_ref().map(|record| record.version) >= Some(attempt.version)
        };
        let speaks_for_all = match own {
            Resolution::Chosen => true,
            Resolution::Lost => {
                self.resolve_by_lineage(attempt).is_some()
                    || self.acceptors_where(is_as_new).is_empty()
            }
            Resolution::Unknown => false,
        };
        if speaks_for_all || planted!(FateByFirstKey) {
            return own;
        }
        let resolutions = || all.iter().map(|quorum| quorum.resolve(attempt));
        if resolutions().any(|resolution| resolution == Resolution::Chosen) {
            Resolution::Chosen
        } else if resolutions().all(|resolution| resolution == Resolution::Lost) {
            Resolution::Lost
        } else {
            Resolution::Unknown
        }
    }

    /// Resolves the result of an earlier attempt, as far as this key can tell.
    pub fn resolve(&self, attempt: &InDoubt) -> Resolution {
        let found = self.found().map(|found| found.version);
        let is_it = |(_, one): &(usize, Promised)| {
            let version = one.record.as_ref().map(|record| record.version);
            version.is_some() && version == found && one.base == Some(attempt.version)
        };
        if found == Some(attempt.version) || self.promised.iter().any(is_it) {
            return Resolution::Chosen;
        }
        planted!(RestampBlind => return Resolution::Lost);
        if let Some(resolution) = self.resolve_by_lineage(attempt) {
            return resolution;
        }
        let never = self.promised.iter().filter(|(replica, one)| {
            // The result may have been there, and been removed by garbage collection. But then it
            // had replaced all older records, and those of a settled epoch do not return.
            let older = (one.record.as_ref()).filter(|held| held.version < attempt.version);
            let is_certain = one.settled < attempt.epoch
                || older.is_some_and(|held| held.epoch <= attempt.epoch);
            let newest = one.record.as_ref().map(|record| record.version);
            let was_refused = attempt.never.contains(*replica) && one.horizon < attempt.version;
            is_certain && (newest < Some(attempt.version) || was_refused)
        });
        let never: ReplicaSet = never.map(|(replica, _)| *replica).collect();
        // The found record may have been computed from one that only a minority had. Its holders
        // have then had that one too, or are not certain.
        let holders = self.holders();
        let with_base = self.acceptors_where(|one| one.base > Some(ABSENT_BASE));
        let name_a_base = holders.intersection(with_base);
        let may_descend = found > Some(attempt.version)
            && !name_a_base.is_empty()
            && never.intersection(holders).is_empty();
        let may_be_read = self.hidden > Some(attempt.version);
        if may_be_read || may_descend {
            return Resolution::Unknown;
        }
        match self
            .tally
            .needs
            .is_any_met_by(ReplicaSet::all(self.tally.of).without(never))
        {
            true => Resolution::Unknown,
            false => Resolution::Lost,
        }
    }
}

//! The bookkeeping of one vote on a key: what its replicas hold, and what follows from it.
//!
//! A vote asks the replicas for their newest record, and for the promise to take nothing below its
//! ballot. With promises of a majority, in each ring that writes need, it knows what it may build
//! upon ([`VoteQuorum::found`]): whatever was acknowledged, or seen by a reader, is on a majority,
//! so at least one of those that have promised holds it, or something newer.
//!
//! A record that a minority holds is another matter. If somebody is silent, it may be on a majority
//! with him, and has to be taken up. If nobody is, it is passed over: its writer hears of it from
//! those that refuse it.
//!
//! Where a vote on several keys was not known to be decided, what a minority holds may be half of
//! what it has stored: then the newest is taken up in any case ([`VoteQuorum::pass_over_nothing`]).
//!
//! A vote that could not store its result does not know whether that has taken effect. Before it
//! tries again, it finds out ([`VoteQuorum::fate`]): *done*, if what is found is that very result
//! or was computed from it; *dead*, if so many replicas never had it that no majority can have had
//! it, or if others have passed it by: what was found goes back to something older, and whoever
//! computed the next from that had the promises of a majority, above the result. They never will
//! have it either, because the new ballot is above it too.
//!
//! A result on several keys is dead only if it is dead on all of them: a plain write can hide it at
//! one key while the proposer adopts it at another ([`VoteQuorum::joint_fate`]).

use mds_types::{Descent, Epoch, Record, Version, planted};

use super::{Needs, Outcome, ReplicaSet, Shortfall, Tally};

/// What a replica that has promised knows of the key.
#[derive(Clone, PartialEq, Debug)]
pub struct Promised {
    /// Its newest record; a tombstone is one.
    pub record: Option<Record>,
    /// What that was computed from.
    pub base: Option<Version>,
    /// Up to here it does not know which other versions it ever had.
    pub blur: Version,
    /// Up to this epoch it lacks nothing: what it does not show of them was deleted or superseded.
    pub settled: Epoch,
    /// What led to its newest record, as far as it knows and was asked for.
    pub lineage: Vec<Descent>,
}

/// A result that was sent to replicas and is not known to be on a majority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tried {
    /// Its version.
    pub version: Version,
    /// Its epoch.
    pub epoch: Epoch,
    /// The replicas that it was never sent to, and those that have refused it and said that they
    /// never had it, by index.
    pub never: ReplicaSet,
}

/// What became of such a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It has taken effect, or will with what was found.
    Done,
    /// No majority ever held it, and none ever will.
    Dead,
    /// Those that have promised cannot tell.
    Unknown,
}

/// See the module's chapter.
#[derive(Clone, PartialEq, Debug)]
pub struct VoteQuorum {
    tally: Tally,
    promised: Vec<(usize, Promised)>,
    passes_over_nothing: bool,
}

impl VoteQuorum {
    /// A vote over `of` replicas, the current ring's first, that needs the promises of `needs`: a
    /// majority in each ring that writes go to.
    pub fn new(needs: Needs, of: u8) -> VoteQuorum {
        VoteQuorum {
            tally: Tally::over(needs, of),
            promised: Vec::new(),
            passes_over_nothing: false,
        }
    }

    /// The replica has promised. Returns where the quorum stands.
    pub fn promise(&mut self, replica: usize, promised: Promised) -> Outcome {
        if self.tally.is_news(replica) {
            self.promised.push((replica, promised));
            self.tally.answer(replica);
        }
        self.tally.outcome
    }

    /// A replica was not certain that what it holds is decided: the newest counts, whoever has it.
    pub fn pass_over_nothing(&mut self) {
        self.passes_over_nothing = true;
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

    /// What the promises so far lack, in the ring that lacks most.
    pub fn shortfall(&self) -> Shortfall {
        self.tally.shortfall()
    }

    /// Whether a replica that has promised shows that a record is over: it has settled the record's
    /// epoch, and has neither that nor anything newer.
    fn is_dismissed(&self, record: &Record) -> bool {
        self.promised.iter().any(|(_, other)| {
            let newest = other.record.as_ref().map(|record| record.version);
            newest < Some(record.version) && other.settled >= record.epoch
        })
    }

    /// The records that count, newest first.
    fn records(&self) -> Vec<(&Record, &Promised)> {
        let held = self.promised.iter().filter_map(|(_, promised)| {
            let record = promised.record.as_ref()?;
            (!self.is_dismissed(record)).then_some((record, promised))
        });
        let mut records: Vec<_> = held.collect();
        records.sort_by(|(one, _), (other, _)| other.merge_order(one));
        records
    }

    fn those(&self, is_so: impl Fn(&Promised) -> bool) -> ReplicaSet {
        let promised = self.promised.iter().filter(|(_, one)| is_so(one));
        promised.map(|(replica, _)| *replica).collect()
    }

    /// The newest record that a majority may hold: what the next value is computed from. None: for
    /// all that may be on a majority, the key is absent.
    pub fn found(&self) -> Option<&Record> {
        let silent = planted!(MinorityIgnored => ReplicaSet::EMPTY, else self.tally.unanswered());
        let may_be_on_majority = |record: &Record| {
            let version = Some(record.version);
            let have = self.those(|one| one.record.as_ref().map(|it| it.version) >= version);
            self.passes_over_nothing || self.tally.needs.is_any_met_by(have.union(silent))
        };
        let records = self.records();
        let found = records
            .iter()
            .find(|(record, _)| may_be_on_majority(record));
        found.map(|(record, _)| *record)
    }

    /// Whether a majority is known to hold exactly what was found.
    pub fn is_on_majority(&self) -> bool {
        self.tally.needs.are_met_by(self.holders()) || planted!(UnmetNotStored)
    }

    /// Whether all that have promised hold exactly what was found, and nothing was passed over.
    pub fn is_on_all(&self) -> bool {
        self.holders() == self.those(|_| true)
    }

    /// Whether every replica has promised, and holds exactly what was found.
    pub fn is_unanimous(&self) -> bool {
        self.holders() == ReplicaSet::all(self.tally.of)
    }

    fn holders(&self) -> ReplicaSet {
        let found = self.found();
        self.those(|one| {
            let record = one
                .record
                .as_ref()
                .filter(|record| !self.is_dismissed(record));
            match (record, found) {
                (Some(record), Some(found)) => record.merge_order(found).is_eq(),
                (None, None) => true,
                _ => false,
            }
        })
    }

    /// Whether what was found was computed from a result, over however many others. None: those
    /// that have promised cannot tell.
    fn goes_back_to(&self, result: Version) -> Option<bool> {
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
            // Who names the first one itself does not know; and what names nothing has overwritten
            // something.
            at = its.find_map(|descent| descent.base.filter(|base| *base < descent.start()))?;
        }
        Some(at == result)
    }

    /// What the lineage of the found record says of a result: it descends from it, or skips it.
    fn fate_by_lineage(&self, tried: &Tried) -> Option<Fate> {
        let mut promised = self.promised.iter();
        let may_be_collected = promised.any(|(_, one)| one.settled >= tried.epoch);
        match self.goes_back_to(tried.version)? {
            true => Some(Fate::Done),
            false => (!may_be_collected).then_some(Fate::Dead),
        }
    }

    /// What became of a result that wrote this key and others. `all` are the quorums of all keys of
    /// the present proposal. They include the result's keys for as long as it is undecided.
    ///
    /// A replica stores such a result whole, and a proposal that meets it rewrites all of its keys.
    /// So this key speaks for the others if a later proposal has skipped the result here, or if no
    /// replica that promised has anything as new.
    pub fn joint_fate(&self, all: &[VoteQuorum], tried: &Tried) -> Fate {
        let own = self.fate(tried);
        let is_as_new = |one: &Promised| {
            one.record.as_ref().map(|record| record.version) >= Some(tried.version)
        };
        let speaks_for_all = match own {
            Fate::Done => true,
            Fate::Dead => self.fate_by_lineage(tried).is_some() || self.those(is_as_new).is_empty(),
            Fate::Unknown => false,
        };
        if speaks_for_all || planted!(FateByFirstKey) {
            return own;
        }
        let fates = || all.iter().map(|quorum| quorum.fate(tried));
        if fates().any(|fate| fate == Fate::Done) {
            Fate::Done
        } else if fates().all(|fate| fate == Fate::Dead) {
            Fate::Dead
        } else {
            Fate::Unknown
        }
    }

    /// What became of a result that an earlier try has sent, as far as this key tells.
    pub fn fate(&self, tried: &Tried) -> Fate {
        let found = self.found().map(|found| found.version);
        let is_it = |(_, one): &(usize, Promised)| {
            let version = one.record.as_ref().map(|record| record.version);
            version.is_some() && version == found && one.base == Some(tried.version)
        };
        if found == Some(tried.version) || self.promised.iter().any(is_it) {
            return Fate::Done;
        }
        planted!(RestampBlind => return Fate::Dead);
        if let Some(fate) = self.fate_by_lineage(tried) {
            return fate;
        }
        let never = self.promised.iter().filter(|(replica, one)| {
            // What was collected may have been there.
            let is_certain = one.settled < tried.epoch;
            let newest = one.record.as_ref().map(|record| record.version);
            let was_refused = tried.never.contains(*replica) && one.blur < tried.version;
            is_certain && (newest < Some(tried.version) || was_refused)
        });
        let never: ReplicaSet = never.map(|(replica, _)| *replica).collect();
        // Where nothing is passed over, what was found may have been computed from what only a
        // minority had. Whoever holds it has had that too then, or is not certain.
        let is_later = found > Some(tried.version);
        if is_later && never.without(self.holders()) == never {
            return Fate::Unknown;
        }
        match self
            .tally
            .needs
            .is_any_met_by(ReplicaSet::all(self.tally.of).without(never))
        {
            true => Fate::Unknown,
            false => Fate::Dead,
        }
    }
}

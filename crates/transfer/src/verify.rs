//! Compares the keys of a running Redis with those of a cluster: names, types, expiries and values.
//!
//! The source may be written meanwhile. A key that differs is read there again, and here once the
//! import has passed the source's offset of that moment. It counts as different only if both sides
//! stayed the same in all these looks, and as changing otherwise.
//!
//! An import that follows by notifications hears nothing of some writes. It is therefore told to
//! read each key that differs again, and each stream, whose deliveries are not compared.

use std::ops::ControlFlow;

use bytes::Bytes;
use mds_types::Record;
use mds_types::database::client_key;
use serde::Serialize;

use crate::cluster::{scan_keyspace, stored_key};
use crate::digest::{Digest, Summary};
use crate::error::shown;
use crate::export::{Read, Reader};
use crate::redis::Master;
use crate::{
    Keyspace, Kind, Live, Records, Result, Rules, Session, Skip, cutover, indexes_of, rdb,
};

/// How often a key that differs is looked at.
const LOOKS: usize = 6;

/// The keys of each kind that a report names.
const EXAMPLES_MAX: usize = 20;

/// Keys with one result.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Finding {
    /// Their number.
    pub count: u64,
    /// The first of them, each with what was found.
    pub examples: Vec<String>,
}

impl Finding {
    fn add(&mut self, database: u64, key: &[u8], what: &str) {
        self.note(format!("key {} of database {database}: {what}", shown(key)));
    }

    fn note(&mut self, example: String) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(example);
        }
    }
}

/// The result of a comparison.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Report {
    /// The keys that are equal.
    pub equal: u64,
    /// The keys that differ, or exist on one side only.
    pub different: Finding,
    /// The keys that changed too fast to be compared.
    pub changing: Finding,
    /// The keys of the source that cannot be held.
    pub left_out: Finding,
}

/// What one side has of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Seen {
    Absent,
    Present(Summary),
    Unsupported,
    Changing,
}

fn difference(source: &Seen, target: &Seen) -> Option<String> {
    Some(match (source, target) {
        _ if source == target => return None,
        (Seen::Present(one), Seen::Present(other)) if one.kind != other.kind => {
            format!("it is a {} in Redis, and a {} here", one.kind, other.kind)
        }
        (Seen::Present(one), Seen::Present(other))
            if one.digest == other.digest && one.floats == other.floats =>
        {
            let [one, other] = [one, other].map(|it| {
                it.expires_at_ms
                    .map_or("never".to_owned(), |ms| format!("at {ms}"))
            });
            format!("it expires {one} in Redis, and {other} here")
        }
        (Seen::Absent, _) => "it exists only here".to_owned(),
        (_, Seen::Absent) => "it exists only in Redis".to_owned(),
        _ => "the values differ".to_owned(),
    })
}

/// A comparison.
pub struct Verifier<'a> {
    records: Live<'a>,
    /// The import that follows the source, if there is one.
    session: Option<&'a Session<'a>>,
    rules: Rules,
    masters: &'a mut [Master],
    /// What it has found so far.
    pub report: Report,
}

impl<'a> Verifier<'a> {
    /// `session` must follow these masters.
    pub fn new(
        records: Live<'a>,
        session: Option<&'a Session<'a>>,
        rules: Rules,
        masters: &'a mut [Master],
    ) -> Verifier<'a> {
        Verifier {
            records,
            session,
            rules,
            masters,
            report: Report::default(),
        }
    }

    /// Compares all keys. `progress` is called now and then.
    ///
    /// # Errors
    /// A side cannot be read, or the import does not catch up.
    pub fn compare_all(&mut self, progress: &mut dyn FnMut(&Report)) -> Result<()> {
        for master in 0..self.masters.len() {
            for database in self.masters[master].databases()? {
                let mut cursor = Some(Bytes::from("0"));
                while let Some(at) = cursor {
                    self.masters[master].select(database)?;
                    let keys;
                    (keys, cursor) = self.masters[master].scan(&at)?;
                    self.compare(master, database, keys)?;
                    progress(&self.report);
                }
            }
        }
        let records = self.records;
        for (database, keyspace) in self.rules.pairs() {
            scan_keyspace(&records, keyspace, |page| {
                self.compare_if_missing(database, &page)?;
                progress(&self.report);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }

    /// Checks that each search index of the source exists here, and finds the same documents.
    ///
    /// # Errors
    /// As [`Verifier::compare_all`].
    pub fn look_for_indexes(&mut self) -> Result<()> {
        let Some(master) = self.masters.first_mut() else {
            return Ok(());
        };
        let mut indexes = master.indexes()?.unwrap_or_default();
        if let Some(session) = self.session.filter(|_| !indexes.is_empty()) {
            cutover::catch_up(session, 0, master, (0, &[]))?;
            let later = master.indexes()?.unwrap_or_default();
            indexes.retain(|index| later.contains(index));
        }
        for index in indexes {
            let present = match self.rules.place_index(&index) {
                Ok(None) => continue,
                Ok(keyspace) => indexes_of(&self.records, keyspace)?,
                Err(obstacle) => {
                    self.report.left_out.note(obstacle.why);
                    continue;
                }
            };
            let what = match present.iter().find(|own| own.name == index.name) {
                Some(own) if own.finds_same_as(&index) => continue,
                Some(_) => "the definitions differ",
                None => "it exists only in Redis",
            };
            let finding = if self.rules.skip.contains(&Skip::Indexes) {
                &mut self.report.left_out
            } else {
                &mut self.report.different
            };
            finding.note(format!("{index}: {what}"));
        }
        Ok(())
    }

    /// Compares up to `count` random keys of each database and master. Long values are left out,
    /// so that it takes little time.
    pub(crate) fn compare_sample(&mut self, count: usize) -> Result<()> {
        for master in 0..self.masters.len() {
            for database in self.masters[master].databases()? {
                let Some(keyspace) = self.rules.keyspace_of(database) else {
                    continue;
                };
                self.masters[master].select(database)?;
                let keys = self.masters[master].call_all(vec![["RANDOMKEY"]; count])?;
                let mut keys = Vec::from_iter(keys.iter().map(|it| it.text()));
                keys.sort_unstable();
                keys.dedup();
                keys.retain(|key| self.rules.place(database, key).is_ok());
                let mut records = self.get(keyspace, &keys)?.into_iter();
                let is_long = |it: Record| mds_commands::is_in_pages(&it.body);
                keys.retain(|_| !records.next().flatten().is_some_and(is_long));
                self.compare(master, database, keys)?;
            }
        }
        Ok(())
    }

    /// Checks that the source has the first `count` keys of each keyspace. A sample of its own keys
    /// would miss a database that it lacks.
    pub(crate) fn look_for_first_keys(&mut self, count: usize) -> Result<()> {
        let records = self.records;
        for (database, keyspace) in self.rules.pairs() {
            scan_keyspace(&records, keyspace, |page| {
                self.compare_if_missing(database, &page[..page.len().min(count)])?;
                Ok(ControlFlow::Break(()))
            })?;
        }
        Ok(())
    }

    fn get(&self, keyspace: Keyspace, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let keys: Vec<Bytes> = keys.iter().map(|key| stored_key(keyspace, key)).collect();
        self.records.get(&keys)
    }

    /// Compares those of the cluster's keys that the source does not have.
    fn compare_if_missing(&mut self, database: u64, page: &[Record]) -> Result<()> {
        let now_ms = self.records.cluster.now_ms();
        let live = page.iter().filter(|record| record.is_visible_key(now_ms));
        let keys: Vec<Bytes> = live.map(|record| client_key(&record.key)).collect();
        for index in 0..self.masters.len() {
            let missing = self.masters[index].missing(database, keys.iter().cloned())?;
            self.compare(index, database, missing)?;
        }
        Ok(())
    }

    fn compare(&mut self, master: usize, database: u64, mut keys: Vec<Bytes>) -> Result<()> {
        keys.retain(|key| match self.rules.place(database, key) {
            Ok(keyspace) => keyspace.is_some(),
            Err(obstacle) => {
                self.report.left_out.add(database, key, &obstacle.why);
                false
            }
        });
        let Some(keyspace) = self.rules.keyspace_of(database) else {
            return Ok(());
        };
        // For each key that differs: the first look at it, and whether all others were the same.
        let mut suspects: Vec<((Seen, Seen), bool)> = Vec::new();
        let is_rescanned = self.session.is_some_and(cutover::is_rescanned);
        for look in 0..LOOKS {
            if keys.is_empty() {
                return Ok(());
            }
            let in_source = self.read_source(master, database, &keys)?;
            if let Some(session) = self.session.filter(|_| look > 0) {
                let suspects = (database, &keys[..]);
                cutover::catch_up(session, master, &mut self.masters[master], suspects)?;
            }
            let is_exact = self.masters[master].has_exact_expiry()?;
            let in_target = self.read_target(keyspace, &keys)?;
            let mut earlier = std::mem::take(&mut suspects).into_iter();
            for (key, both) in std::mem::take(&mut keys)
                .into_iter()
                .zip(in_source.into_iter().zip(in_target))
            {
                let both = with_tolerance(rounded(both.0, is_exact), rounded(both.1, is_exact));
                let earlier = earlier.next().filter(|_| !is_rescanned || look > 1);
                let (first, is_steady) = earlier.unwrap_or_else(|| (both.clone(), true));
                let is_stream =
                    matches!(&both.0, Seen::Present(it) if it.kind == Kind::Stream.name());
                let is_due = is_rescanned && look == 0 && is_stream;
                match &both {
                    (Seen::Unsupported, Seen::Absent) => {
                        self.report
                            .left_out
                            .add(database, &key, "its type does not exist here");
                    }
                    (Seen::Absent, Seen::Absent) => {}
                    (source, target) if source == target && !is_due => self.report.equal += 1,
                    (_, target) => {
                        let is_unchanged = both == first && *target != Seen::Changing;
                        suspects.push((first, is_steady && is_unchanged));
                        keys.push(key);
                    }
                }
            }
        }
        for (key, ((source, target), is_steady)) in keys.iter().zip(suspects) {
            match difference(&source, &target).filter(|_| is_steady) {
                Some(what) => self.report.different.add(database, key, &what),
                None => self.report.changing.add(database, key, "it kept changing"),
            }
        }
        Ok(())
    }

    fn read_source(&mut self, master: usize, database: u64, keys: &[Bytes]) -> Result<Vec<Seen>> {
        let (now_ms, mut seen) = (self.records.cluster.now_ms(), Vec::new());
        self.masters[master].dump(keys, &|| now_ms, |name, dump| {
            let mut digest = Digest::new(now_ms);
            if let Some(dump) = dump {
                let key = (database, name.clone());
                let read = rdb::read_dump(&dump.payload, key, dump.expires_at_ms, &mut digest);
                read.map_err(|error| error.at(format!("the dump of key {}", shown(name))))?;
            }
            seen.push(match digest.has_obstacle {
                true => Seen::Unsupported,
                false => digest.summary.map_or(Seen::Absent, Seen::Present),
            });
            Ok(())
        })?;
        Ok(seen)
    }

    fn read_target(&self, keyspace: Keyspace, keys: &[Bytes]) -> Result<Vec<Seen>> {
        let (now_ms, reader) = (self.records.cluster.now_ms(), Reader::new(&self.records));
        let see = |(key, record): (&Bytes, Option<Record>)| {
            let mut digest = Digest::new(now_ms);
            let read = record.map(|record| reader.read(record, (0, key), now_ms, &mut digest));
            Ok(match read.transpose()? {
                Some(Read::Changing) => Seen::Changing,
                _ => digest.summary.map_or(Seen::Absent, Seen::Present),
            })
        };
        keys.iter()
            .zip(self.get(keyspace, keys)?)
            .map(see)
            .collect()
    }
}

/// Without exact expiries, only whether a key expires is compared.
fn rounded(seen: Seen, is_exact: bool) -> Seen {
    match seen {
        Seen::Present(summary) if !is_exact => Seen::Present(Summary {
            expires_at_ms: summary.expires_at_ms.map(|_| 0),
            ..summary
        }),
        seen => seen,
    }
}

/// Makes the floating-point numbers of two documents equal if they nearly are.
fn with_tolerance(source: Seen, mut target: Seen) -> (Seen, Seen) {
    if let (Seen::Present(one), Seen::Present(other)) = (&source, &mut target)
        && one.floats.is_near(&other.floats)
    {
        other.floats.clone_from(&one.floats);
    }
    (source, target)
}

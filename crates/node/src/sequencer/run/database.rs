//! `FLUSHDB` and `DBSIZE`, which concern a whole database and take constant time.
//!
//! A flush deletes no record. Its batch makes all keys with an older version count as deleted.
//!
//! **Invariants**
//!
//! 1. No write precedes a flush in its batch, because a takeover gives all of a batch one version.
//!    Only the transaction or script that flushes can write after it, with the flush's timestamp.
//! 2. A flushed record leaves the store as any other: a tombstone replaces it. The run that meets
//!    it writes that, and garbage collection makes sure that one does.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::Reply;
use mds_types::flush::FlushCommand;
use mds_types::{Body, Record};

use super::source::SMALL_KEYS;
use super::{Indexes, Obstacle, Run, Source, Stop};

impl Run {
    pub(super) fn flush(
        &mut self,
        source: &Source,
        part_of: Option<FlushCommand>,
    ) -> Result<(), Obstacle> {
        if !self.results.is_empty() || source.has_writes() {
            return Err(Obstacle::Stop(Stop::Finished));
        }
        if let Err(error) = self.may_write.clone() {
            self.answer(Err(error), false);
            return Ok(());
        }
        self.take_stamp()?;
        self.begin_flush(source, part_of);
        self.answer(Ok(self.done(Reply::Ok)), true);
        Ok(())
    }

    /// Ends the run unless a program that flushes, and perhaps writes, can make this batch.
    pub(super) fn make_way_for_flush(
        &mut self,
        source: &Source,
        has_writes: bool,
    ) -> Result<(), Obstacle> {
        let needs_empty_batch = has_writes && !source.allows_reload();
        self.is_batch_due |= needs_empty_batch;
        if needs_empty_batch || !self.results.is_empty() || source.has_writes() {
            return Err(Obstacle::Stop(Stop::Finished));
        }
        Ok(())
    }

    /// Makes the batch a flush with the last timestamp that the run has taken. `part_of` is its
    /// command, if that flushes other databases too.
    pub(super) fn begin_flush(&mut self, source: &Source, part_of: Option<FlushCommand>) {
        self.flush = part_of.or(Some(FlushCommand::of_database(self.database, self.top.hlc)));
        self.is_batch_due = true;
        source.count().clear(self.reads_store);
        *source.indexes() = Indexes::None;
    }

    /// Writes tombstones for the flushed records that the run has met.
    pub(super) fn delete_flushed(&mut self, source: &Source) -> Result<(), Obstacle> {
        if !source.needs_tombstones() || self.may_write.is_err() || self.flush.is_some() {
            return Ok(());
        }
        let (version, epoch) = self.take_stamp()?;
        for key in source.take_missing_tombstones() {
            let tombstone = Record {
                key,
                version,
                epoch,
                expires_at_ms: None,
                body: Body::Tombstone,
            };
            source.write(tombstone, false);
        }
        Ok(())
    }

    /// Answers with the number of keys, or with nil if that is not known yet. A small database is
    /// read, so that expired keys do not count until their deletion.
    pub(super) fn size(&mut self, source: &Source) -> Result<(), Obstacle> {
        if self.own_copy.is_none() && source.count().is_due_for_client(self.environment.now_ms) {
            self.check_count(source)?;
        }
        let mut keys = source.count().keys;
        let is_small = keys.is_none_or(|keys| (1..SMALL_KEYS as u64).contains(&keys));
        if self.reads_store && is_small {
            if source.is_brief {
                return Err(Obstacle::NeedsWorker);
            }
            keys = source.visible_keys_if_small(self.now_ms()).or(keys);
            source.check_not_overtaken()?;
        }
        if keys.is_none() && !self.reads_store {
            let Some(listing) = &self.listing else {
                return Err(Obstacle::Stop(Stop::NeedsListing));
            };
            match listing.as_ref().map(|it| self.count_among(source, it)) {
                Some(Err(missing)) => return self.on_missing(source, missing),
                counted => keys = counted.and_then(Result::ok),
            }
        }
        let reply = keys.map_or(Reply::Nil, |keys| Reply::length(keys as usize));
        self.answer(Ok(self.done(reply)), false);
        Ok(())
    }

    /// Counts the keys that exist among those that a majority has listed. Each is read as by a
    /// command, so a later command agrees with the number. It is not kept: a write from before the
    /// first batch may still surface. `Err`: these keys have to be fetched first.
    fn count_among(&self, source: &Source, listed: &BTreeSet<Bytes>) -> Result<u64, Vec<Bytes>> {
        let mut written = source.keys_written();
        written.retain(|key| !listed.contains(key));
        let (mut keys, mut missing) = (0, Vec::new());
        for key in listed.iter().chain(&written) {
            match source.get(key) {
                Some(Some(record)) => keys += u64::from(record.is_visible_key(self.now_ms())),
                Some(None) => {}
                None => missing.push(key.clone()),
            }
        }
        missing.is_empty().then_some(keys).ok_or(missing)
    }

    /// Takes the number of keys from the totals of the store, unless that has a gap.
    pub(super) fn check_count(&mut self, source: &Source) -> Result<(), Obstacle> {
        if !self.reads_store {
            return Ok(());
        }
        if source.is_brief {
            return Err(Obstacle::NeedsWorker);
        }
        let derived = source.keys_from_totals();
        let mut count = source.count();
        count.is_failure_new |= derived.is_err();
        let is_news = count.on_checked(derived.ok().flatten(), self.environment.now_ms);
        self.is_batch_due |= is_news && !self.is_read_only;
        Ok(())
    }
}

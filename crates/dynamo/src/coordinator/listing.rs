//! What the coordinator of a [listing of keys](crate::listing) concludes from the replicas' pages.
//!
//! Replicas leave out values and tombstones. A key that all of them list is live, and one that none
//! lists is not. A key that only some list is *unconfirmed*: the others have either missed its
//! write or deleted it. A second round asks a quorum for its header, which may be a tombstone.
//!
//! **Invariant**: of each key, a listing shows what a read with the same R could have found while
//! the listing ran.

use bytes::Bytes;
use mds_protocol::quorum::{AbsenceRule, Shortfall};
use mds_types::Record;
use mds_types::database::database_of;

use super::merge::PageMerge;
use crate::api::Outcome;
use crate::listing::{CursorName, Goal, KeyListing, hash_bits, stored_key_hash};
use crate::net::exchange::{ReplicaPage, ReplicaRequest};
use crate::replica::PAGE_RECORDS_MAX;
use crate::wire::KeySelection;

/// A listing in flight.
pub(crate) struct Listing {
    asked: KeyListing,
    hash_bits: u32,
    /// The page so far.
    headers: Vec<Record>,
    next: Option<Bytes>,
    /// The keys of the second round; empty before it.
    unconfirmed: Vec<Bytes>,
}

impl Listing {
    pub(super) fn is_of_database(&self) -> bool {
        self.asked.database.is_some()
    }

    pub(super) fn new(asked: KeyListing, partition_count: u16) -> Listing {
        Listing {
            hash_bits: hash_bits(asked.database.map_or(partition_count, |_| 1)),
            asked,
            headers: Vec::new(),
            next: None,
            unconfirmed: Vec::new(),
        }
    }

    /// What each replica is asked in this round.
    pub(crate) fn request(&self) -> ReplicaRequest {
        let (limit, cursor_hash) = match self.asked.goal {
            // One more tells whether the page is the last.
            Goal::Page { limit, .. } => (limit.saturating_add(1), 0),
            Goal::Cursor(hash) => (PAGE_RECORDS_MAX, hash),
        };
        let (partition, after) = (self.asked.partition, self.asked.after.clone());
        let selection = KeySelection {
            prefix: self.asked.prefix.clone(),
            database: self.asked.database.map(u32::from),
            named: self.unconfirmed.clone(),
            cursor_hash,
            hash_bits: self.hash_bits,
            pattern: self.asked.pattern.clone(),
        };
        ReplicaRequest::scan(partition, after, limit, Some(Box::new(selection)))
    }

    /// Takes the pages of a quorum. Returns the outcome, or `None` if another round is needed.
    ///
    /// # Errors
    /// If a key depends on replicas that have not answered. The listing is unchanged then.
    pub(crate) fn take(
        &mut self,
        pages: &[(usize, ReplicaPage)],
        rule: AbsenceRule,
        wall_ms: u64,
    ) -> Result<Option<Outcome>, Shortfall> {
        match self.asked.goal {
            Goal::Cursor(hash) => self.search(hash, pages),
            Goal::Page { limit, .. } => self.list(pages, rule, limit as usize, wall_ms)?,
        }
        Ok(self.unconfirmed.is_empty().then(|| Outcome::Page {
            records: std::mem::take(&mut self.headers),
            next: self.next.clone(),
        }))
    }

    /// The cursor that the finished page may give its client, and its key.
    pub(crate) fn cursor(&self) -> Option<(CursorName, &Bytes)> {
        let is_cursor = matches!(self.asked.goal, Goal::Page { is_cursor, .. } if is_cursor);
        let key = self.next.as_ref().filter(|_| is_cursor)?;
        let name = CursorName {
            partition: self.asked.partition,
            database: self.asked.database,
            hash: self.hash_of(key),
        };
        Some((name, key))
    }

    fn hash_of(&self, key: &[u8]) -> u64 {
        stored_key_hash(key, self.asked.database.is_some(), self.hash_bits)
    }

    /// Whether keys with the prefix may follow this one.
    fn continues_after(&self, key: &Bytes) -> bool {
        *key < self.asked.prefix || key.starts_with(&self.asked.prefix)
    }

    fn search(&mut self, hash: u64, pages: &[(usize, ReplicaPage)]) {
        let ends = pages.iter().filter_map(|(_, page)| page.end.as_ref());
        let records = pages.iter().flat_map(|(_, page)| &page.records);
        let mut keys = records.map(|record| &record.key).chain(ends.clone());
        let found = keys.find(|it| it.starts_with(&self.asked.prefix) && self.hash_of(it) == hash);
        let next = found.or_else(|| ends.min().filter(|end| self.continues_after(end)));
        self.next = next.cloned();
    }

    fn list(
        &mut self,
        pages: &[(usize, ReplicaPage)],
        rule: AbsenceRule,
        limit: usize,
        wall_ms: u64,
    ) -> Result<(), Shortfall> {
        let mut merge = PageMerge::of(pages, rule);
        let is_first_round = self.unconfirmed.is_empty();
        let mut next = match is_first_round {
            true => merge.end.clone().filter(|end| self.continues_after(end)),
            false => self.next.clone(),
        };

        let mut headers =
            Vec::with_capacity(pages.first().map_or(0, |(_, page)| page.records.len()));
        let mut unconfirmed = Vec::new();
        let mut last: Option<&Bytes> = None;
        while let Some(key) = merge.next_key() {
            if !key.starts_with(&self.asked.prefix) || database_of(key) != self.asked.database {
                continue;
            }
            let is_shown = |it: &&Record| merge.flushes.is_visible_key(it, wall_ms);
            let shown = match is_first_round && merge.held().iter().any(Option::is_none) {
                true => None,
                false => match merge.newest()?.filter(is_shown) {
                    None => continue,
                    shown => shown,
                },
            };
            if headers.len() + unconfirmed.len() >= limit {
                next = last.cloned();
                break;
            }
            match shown {
                Some(record) => headers.push(record.header()),
                None => unconfirmed.push(key.clone()),
            }
            last = Some(key);
        }
        if !self.headers.is_empty() {
            headers.append(&mut self.headers);
            headers.sort_by(|one, other| one.key.cmp(&other.key));
        }
        self.headers = headers;
        (self.unconfirmed, self.next) = (unconfirmed, next);
        Ok(())
    }
}

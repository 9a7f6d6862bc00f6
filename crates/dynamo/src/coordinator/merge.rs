//! The k-way merge of the pages that several replicas have returned for one range of keys.

use bytes::Bytes;
use mds_protocol::quorum::{AbsenceRule, Answer, Shortfall};
use mds_types::Record;

use crate::net::exchange::ReplicaPage;
use crate::store_io::Flushes;

/// A cursor over the keys of the pages, in ascending order.
pub struct PageMerge<'a> {
    /// Each with the index of its replica.
    pages: &'a [(usize, ReplicaPage)],
    rule: AbsenceRule,
    /// For each page, the records after the current key.
    rest: Vec<&'a [Record]>,
    /// For each page, its record of the current key.
    held: Vec<Option<&'a Record>>,
    /// The least end of the pages. Some replica has not said what it has beyond this key.
    pub end: Option<Bytes>,
    /// The flushes that any of the replicas knows of.
    pub(super) flushes: Flushes,
}

impl<'a> PageMerge<'a> {
    /// A cursor before the first key.
    pub fn of(pages: &'a [(usize, ReplicaPage)], rule: AbsenceRule) -> PageMerge<'a> {
        let mut flushes = Flushes::default();
        pages.iter().for_each(|(_, it)| flushes.merge(&it.flushes));
        PageMerge {
            pages,
            rule,
            rest: pages.iter().map(|(_, it)| &it.records[..]).collect(),
            held: vec![None; pages.len()],
            end: pages.iter().filter_map(|(_, it)| it.end.clone()).min(),
            flushes,
        }
    }

    /// Moves to the next key that any replica has, up to [`PageMerge::end`].
    pub fn next_key(&mut self) -> Option<&'a Bytes> {
        let least = self
            .rest
            .iter()
            .filter_map(|it| it.first())
            .map(|it| &it.key)
            .min();
        let key = least.filter(|key| self.end.as_ref().is_none_or(|end| *key <= end))?;
        for (rest, held) in self.rest.iter_mut().zip(&mut self.held) {
            *held = rest.first().filter(|it| it.key == key);
            *rest = &rest[usize::from(held.is_some())..];
        }
        Some(key)
    }

    /// What each replica has of the current key.
    pub fn held(&self) -> &[Option<&'a Record>] {
        &self.held
    }

    /// The newest record of the current key that the [`AbsenceRule`] does not dismiss.
    ///
    /// # Errors
    /// If that depends on replicas that have not answered.
    pub fn newest(&self) -> Result<Option<&'a Record>, Shortfall> {
        let answers = self.pages.iter().zip(&self.held);
        self.rule
            .newest(answers.map(|((replica, page), record)| Answer {
                replica: *replica,
                record: *record,
                settled: page.settled,
            }))
    }
}

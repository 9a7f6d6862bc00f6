//! An index as it is at the time of one command. Every read through it counts as work.
//!
//! Expired keys stay in the index until garbage collection deletes them, so the view leaves them
//! out. A hash with an expired field is indexed again, in the view's own copy.

use std::cell::{Cell, OnceCell, RefCell};
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::Terms;
use super::matches::Matches;
use crate::search::catalog::Listed;
use crate::search::definition::{Definition, Field, Flag};
use crate::search::document::Document;
use crate::search::index::Index;
use crate::search::index::entries::Occurrences;
use crate::search::index::pair::read_pair;
use crate::search::index::row::{First, Row};
use crate::search::index::term::{Class, number_in, starting_with, term_in};
use crate::search::text::lowercase_bytes;
use crate::search::{DAMAGED, shown};
use crate::work::Work;
use crate::{Refusal, Reply, WorkingSet, double_text};

/// What a search in a tree, a document and a posting count for, in bytes of [`Work`].
pub(super) const SEEK_BYTES: usize = 256;
const DOCUMENT_BYTES: usize = 1024;
const POSTING_BYTES: usize = 32;

/// A search in a tree takes about as long as a scan of so many postings.
const POSTINGS_PER_SEEK: usize = 32;

const KEPT_ROWS_MAX: usize = 256;

pub(in crate::search) struct View<'a> {
    db: &'a mut WorkingSet,
    pub(in crate::search) definition: &'a Definition,
    pub(in crate::search) index: Index,
    /// The documents that a query can find.
    pub(in crate::search) live: Matches,
    pub(in crate::search) work: &'a Work,
    /// A row or a document was not found. The command goes on, because a sequencer with a gap has
    /// to learn all that it lacks.
    is_incomplete: Cell<bool>,
    /// The first rows that it has read. A selective query needs each for several of its steps.
    rows: RefCell<FxHashMap<u64, Row>>,
    /// Whether any document has a wide field, once that was looked up.
    pub(super) has_wide_fields: OnceCell<bool>,
}

/// A value to sort or group by.
#[derive(Clone, Debug)]
pub(in crate::search) enum Scalar {
    Number(f64),
    String(Bytes),
}

impl Scalar {
    /// Numbers come before strings, and absent values last in both directions.
    pub(in crate::search) fn order(
        left: Option<&Scalar>,
        right: Option<&Scalar>,
        is_descending: bool,
    ) -> Ordering {
        let ascending = match (left, right) {
            (Some(Scalar::Number(left)), Some(Scalar::Number(right))) => {
                (left + 0.0).total_cmp(&(right + 0.0))
            }
            (Some(Scalar::String(left)), Some(Scalar::String(right))) => left.cmp(right),
            (Some(Scalar::Number(_)), Some(Scalar::String(_))) => Ordering::Less,
            (Some(Scalar::String(_)), Some(Scalar::Number(_))) => Ordering::Greater,
            _ => return left.is_none().cmp(&right.is_none()),
        };
        if is_descending {
            ascending.reverse()
        } else {
            ascending
        }
    }

    pub(in crate::search) fn text(&self) -> Bytes {
        match self {
            Scalar::Number(number) => double_text(*number).into(),
            Scalar::String(bytes) => bytes.clone(),
        }
    }
}

impl WorkingSet {
    /// Runs a query on the index with this name.
    pub(in crate::search) fn with_view(
        &mut self,
        name: &[u8],
        work: &Work,
        query: impl FnOnce(&mut View<'_>) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        let listed = self
            .listed(name)?
            .ok_or_else(|| format!("ERR {}: no such index", shown(name)))?;
        self.check_complete(&listed)?;
        let mut view = View::open(self, &listed, work)?;
        let reply = query(&mut view)?;
        if view.is_incomplete.get() {
            return Err(DAMAGED.into());
        }
        Ok(reply)
    }
}

impl<'a> View<'a> {
    pub(in crate::search) fn open(
        db: &'a mut WorkingSet,
        listed: &'a Listed,
        work: &'a Work,
    ) -> Result<View<'a>, Refusal> {
        let now_ms = db.expired_by_ms();
        let mut view = View {
            index: db.index(listed)?.clone(),
            db,
            definition: &listed.definition,
            live: Matches::AllExcept(Vec::new()),
            work,
            is_incomplete: Cell::new(false),
            rows: RefCell::default(),
            has_wide_fields: OnceCell::new(),
        };
        let expiries_and_failures = Class::Expiry.term(0)..Class::Failed.term(1);
        if view.places(&expiries_and_failures)?.is_empty() {
            return Ok(view);
        }
        let past = |class: Class| class.integers(0, 0..now_ms.saturating_add(1));
        let outdated = view.having(&Terms::of(vec![past(Class::FieldExpiry)]), &view.live)?;
        for number in view.numbers(&outdated, usize::MAX)? {
            let row = view.row(number)?;
            work.spend(DOCUMENT_BYTES + SEEK_BYTES * row.terms().count())?;
            let document = view.db.document(&row.key, now_ms);
            let entries = view
                .db
                .entries_of(view.definition, &row.key, document.as_ref());
            view.index.update(view.definition, &row.key, entries);
        }
        view.rows.get_mut().clear();
        let hidden = Terms::of(vec![
            past(Class::Expiry),
            starting_with(Class::Failed.term(0)),
        ]);
        view.live = view.having(&hidden, &view.live)?.complement();
        Ok(view)
    }

    pub(in crate::search) fn count(&self, matches: &Matches) -> usize {
        match matches {
            Matches::Only(numbers) => numbers.len(),
            Matches::AllExcept(numbers) => self.index.rows.len().saturating_sub(numbers.len()),
        }
    }

    /// The first of some documents.
    pub(in crate::search) fn numbers(
        &self,
        matches: &Matches,
        count_max: usize,
    ) -> Result<Vec<u64>, Refusal> {
        let excluded = match matches {
            Matches::Only(numbers) => return Ok(numbers[..count_max.min(numbers.len())].to_vec()),
            Matches::AllExcept(excluded) => excluded.len(),
        };
        let mut numbers = Vec::new();
        self.index
            .rows
            .scan(0..count_max.saturating_add(excluded), &mut |mut entry| {
                self.work.spend(entry.len())?;
                let number = number_in(read_pair(&mut entry).ok_or(DAMAGED)?.0);
                if numbers.len() < count_max && matches.contains(number) {
                    numbers.push(number);
                }
                Ok(())
            })?;
        Ok(numbers)
    }

    pub(in crate::search) fn row(&self, number: u64) -> Result<Row, Refusal> {
        let mut kept = self.rows.borrow_mut();
        let row = kept
            .get(&number)
            .cloned()
            .or_else(|| self.index.row(number));
        let row = self.expected(row).unwrap_or_default();
        if kept.len() < KEPT_ROWS_MAX {
            kept.entry(number).or_insert_with(|| row.clone());
        }
        self.work.spend(SEEK_BYTES + row.bytes() / 4)?;
        Ok(row)
    }

    pub(in crate::search) fn document(&mut self, row: &Row) -> Result<Option<Document>, Refusal> {
        let document = self.db.document(&row.key, self.db.expired_by_ms());
        self.work.spend(
            DOCUMENT_BYTES
                + document
                    .as_ref()
                    .map_or(0, |document| document.record_bytes / 4),
        )?;
        Ok(self.expected(document))
    }

    fn expected<T>(&self, found: Option<T>) -> Option<T> {
        self.is_incomplete
            .update(|is_incomplete| is_incomplete || found.is_none());
        found
    }

    /// The first value of a field. As in Redis, `SORTABLE` without `UNF` ignores case.
    pub(in crate::search) fn sort_value(
        &mut self,
        row: &Row,
        field: &Field,
    ) -> Result<Option<Scalar>, Refusal> {
        let string = match row.first(field.id) {
            First::Absent => None,
            First::Number(number) => return Ok(Some(Scalar::Number(number))),
            First::String(string) => Some(string),
            First::LongString => match self.document(row)? {
                Some(document) => document.strings(field, self.work, |_| Ok(()))?,
                None => None,
            },
        };
        if field.has(Flag::Sortable) && !field.has(Flag::Unnormalised) {
            return Ok(string.map(|string| Scalar::String(lowercase_bytes(&string).into())));
        }
        Ok(string.map(Scalar::String))
    }

    /// The positions of the postings of a range of terms.
    pub(in crate::search) fn places(
        &self,
        range: &Range<Vec<u8>>,
    ) -> Result<Range<usize>, Refusal> {
        self.work.spend(2 * SEEK_BYTES)?;
        Ok(self.index.terms.count_before(&range.start)..self.index.terms.count_before(&range.end))
    }

    fn places_of<'t>(&self, terms: &'t Terms) -> Result<&'t [Range<usize>], Refusal> {
        if let Some(places) = terms.places.get() {
            return Ok(places);
        }
        let places = terms
            .ranges
            .iter()
            .map(|range| self.places(range))
            .collect::<Result<_, _>>()?;
        Ok(terms.places.get_or_init(|| places))
    }

    pub(super) fn count_postings(&self, terms: &Terms) -> Result<usize, Refusal> {
        Ok(self.places_of(terms)?.iter().map(Range::len).sum())
    }

    /// Visits the postings that some documents have of these terms. For few documents it reads
    /// their rows, so that a frequent term does not slow down a selective query.
    pub(super) fn postings(
        &self,
        terms: &Terms,
        within: &Matches,
        visit: &mut dyn FnMut(u64, &[u8], Occurrences),
    ) -> Result<(), Refusal> {
        if let Matches::Only(numbers) = within
            && numbers.len() * (POSTINGS_PER_SEEK + terms.ranges.len())
                < self.count_postings(terms)?
        {
            for number in numbers {
                for (term, value) in self.row(*number)?.terms() {
                    self.work.spend(POSTING_BYTES / 4 * terms.ranges.len())?;
                    if terms.contains(term) {
                        visit(*number, term, Occurrences::of(value));
                    }
                }
            }
            return Ok(());
        }
        for places in self
            .places_of(terms)?
            .iter()
            .filter(|places| places.start < places.end)
        {
            self.work.spend(2 * SEEK_BYTES)?;
            self.index.terms.scan(places.clone(), &mut |mut entry| {
                self.work.spend(POSTING_BYTES + entry.len())?;
                let (posting, value) = read_pair(&mut entry).ok_or(DAMAGED)?;
                if within.contains(number_in(posting)) {
                    visit(number_in(posting), term_in(posting), Occurrences::of(value));
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Those of some documents that have one of these terms.
    pub(super) fn having(&self, terms: &Terms, within: &Matches) -> Result<Matches, Refusal> {
        let mut numbers = Vec::new();
        self.postings(terms, within, &mut |number, _, _| numbers.push(number))?;
        Ok(Matches::of(numbers))
    }
}

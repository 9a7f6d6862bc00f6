//! Matches the values of [wide](crate::search::index::entries) fields, by reading their documents.
//!
//! **Invariant**: a query has the same matches whether or not a field is wide.

use super::Terms;
use super::matches::Matches;
use super::view::View;
use crate::Refusal;
use crate::search::definition::{Field, Kind};
use crate::search::index::term::{Class, starting_with};

impl View<'_> {
    /// Those of some documents in which a field is wide.
    pub(super) fn wide(&self, field: &Field, within: &Matches) -> Result<Vec<u64>, Refusal> {
        // Their class is the last, so one search shows that an index has none.
        let all = &self.index.terms;
        let look_up = || all.count_before(&[Class::Wide as u8]) < all.len();
        if !self.has_wide_fields.get_or_init(look_up) {
            return Ok(Vec::new());
        }
        let terms = Terms::of(vec![starting_with(Class::Wide.term(field.id))]);
        self.numbers(&self.having(&terms, within)?, usize::MAX)
    }

    /// Those of some documents that have one of these tags or numbers in a field.
    pub(super) fn having_value(
        &mut self,
        field: &Field,
        terms: &Terms,
        within: &Matches,
    ) -> Result<Matches, Refusal> {
        let mut found = Vec::new();
        self.postings(terms, within, &mut |number, _, _| found.push(number))?;
        for number in self.wide(field, within)? {
            let Some(document) = self.document(&self.row(number)?)? else {
                continue;
            };
            let mut is_match = false;
            let mut test = |term: Vec<u8>| {
                is_match |= terms.contains(&term);
                self.work.spend(terms.ranges.len())
            };
            if let Kind::Numeric = field.kind {
                document.numbers(field, self.work, |value| test(field.number_term(value)))?;
            } else {
                document.strings(field, self.work, |value| {
                    field.tag_terms(value).try_for_each(&mut test)
                })?;
            }
            found.extend(is_match.then_some(number));
        }
        Ok(Matches::of(found))
    }
}

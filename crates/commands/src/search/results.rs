//! `FT.SEARCH`: orders the matches of a query, and returns a page of them with their fields.

use std::ops::Range;

use bytes::Bytes;
use mds_types::Collection;

use super::arguments::Arguments;
use super::definition::{Definition, Field, Kind, Locator};
use super::index::row::{First, Row};
use super::index::term::{Class, number_in, ordered, starting_with};
use super::query::evaluate::{ByDocument, Found};
use super::query::matches::Matches;
use super::query::options::QueryOptions;
use super::query::view::{Scalar, View};
use super::shown;
use crate::call::{Call, Outcome};
use crate::work::Work;
use crate::{Refusal, Reply, Shape, double_text};

const DEFAULT_PAGE: Range<usize> = 0..10;

/// Reading a row takes about as long as walking over so many postings.
const POSTINGS_PER_ROW: usize = 8;

/// What a returned field or a walked posting counts for, in bytes of [`Work`].
const ITEM_BYTES: usize = 64;

/// The work that a result may take for each byte of its document: to read, scan and return it.
const WORK_PER_RESULT_BYTE: usize = 2;

/// A value that `RETURN` or `LOAD` asks for.
pub(super) struct Returned {
    pub(super) source: Locator,
    pub(super) name: Bytes,
}

impl Returned {
    pub(super) fn of(
        definition: &Definition,
        property: Bytes,
        alias: Option<&Bytes>,
    ) -> Result<Returned, Refusal> {
        let source = match definition.field(&property) {
            Some(field) => field.source.clone(),
            None if property.starts_with(b"$") => Locator::parse(&property, definition.on)?,
            None => Locator::parse(&property, Collection::Hash)?,
        };
        Ok(Returned {
            source,
            name: alias.cloned().unwrap_or(property),
        })
    }
}

pub(super) fn not_in_schema(property: &[u8]) -> Refusal {
    format!(
        "ERR Property `{}` not loaded nor in schema",
        shown(property)
    )
    .into()
}

#[derive(Default)]
struct Request<'a> {
    query: QueryOptions<'a>,
    page: Range<usize>,
    sort_by: Option<Bytes>,
    is_descending: bool,
    /// `None` for the whole document.
    returned: Option<Vec<Returned>>,
    has_content: bool,
    has_scores: bool,
}

impl<'a> Request<'a> {
    fn parse(
        mut arguments: Arguments<'a>,
        definition: &Definition,
    ) -> Result<Request<'a>, Refusal> {
        let mut request = Request {
            page: DEFAULT_PAGE,
            has_content: true,
            ..Request::default()
        };
        while let Some(option) = arguments.option() {
            match option.as_str() {
                "NOCONTENT" => request.has_content = false,
                "WITHSCORES" => request.has_scores = true,
                "LIMIT" => request.page = arguments.limit()?,
                "SORTBY" => {
                    request.sort_by = Some(arguments.property(&option)?);
                    request.is_descending = arguments.is_descending();
                }
                "FILTER" => {
                    let range = [
                        arguments.value(&option)?,
                        arguments.value(&option)?,
                        arguments.value(&option)?,
                    ];
                    request.query.ranges.push(range);
                }
                "RETURN" => {
                    let mut list = arguments.list(&option)?;
                    let mut all = Vec::<Returned>::new();
                    while let Some(property) = list.0.split_off_first() {
                        let returned = Returned::of(definition, property.clone(), list.alias()?)?;
                        if all.iter().all(|other| other.name != returned.name) {
                            all.push(returned);
                        }
                    }
                    request.has_content &= !all.is_empty();
                    request.returned = Some(all);
                }
                _ => request.query.parse(&option, &mut arguments)?,
            }
        }
        Ok(request)
    }

    /// The matches up to the end of the page, in their order.
    fn ordered(&self, view: &mut View<'_>, found: &Found) -> Result<Vec<u64>, Refusal> {
        let count = self.page.end;
        let by_number = |view: &View<'_>, values: &ByDocument, is_descending| {
            let numbers = view.numbers(&found.matches, usize::MAX)?.into_iter();
            let keyed =
                numbers.map(|number| (values.get(&number).copied().map(Scalar::Number), number));
            Ok(first_of(
                keyed.collect(),
                count,
                is_descending,
                Ties::OldestFirst,
            ))
        };
        let Some(name) = &self.sort_by else {
            return match found.distances.last() {
                _ if !found.scores.is_empty() => by_number(view, &found.scores, true),
                Some((_, distances)) if found.is_knn => by_number(view, distances, false),
                _ => view.numbers(&found.matches, count),
            };
        };
        if let Some(distances) = found.distances_named(name) {
            return by_number(view, distances, self.is_descending);
        }
        let field = view
            .definition
            .field(name)
            .ok_or_else(|| not_in_schema(name))?;
        if let Some(numbers) = self.walk_in_order(view, &found.matches, field)? {
            return Ok(numbers);
        }
        let mut keyed = Vec::new();
        for number in view.numbers(&found.matches, usize::MAX)? {
            keyed.push((view.sort_value(&view.row(number)?, field)?, number));
        }
        let ties = if self.is_descending {
            Ties::NewestFirst
        } else {
            Ties::OldestFirst
        };
        Ok(first_of(keyed, count, self.is_descending, ties))
    }

    /// Finds the first few of many matches from the postings of a numeric field, which are sorted.
    /// `None` if sorting all matches is cheaper, or if too few have the field.
    fn walk_in_order(
        &self,
        view: &View<'_>,
        matches: &Matches,
        field: &Field,
    ) -> Result<Option<Vec<u64>>, Refusal> {
        let count = self.page.end;
        let total = view.count(matches);
        let postings_max = total * POSTINGS_PER_ROW;
        let expected_postings = count.saturating_mul(view.index.rows.len()) / total.max(1);
        if !matches!(field.kind, Kind::Numeric)
            || count >= total
            || expected_postings > postings_max / 2
        {
            return Ok(None);
        }
        let mut postings = view
            .index
            .terms
            .range(view.places(&starting_with(Class::Value.term(field.id)))?);
        let mut numbers = Vec::new();
        for _ in 0..postings_max {
            if numbers.len() == count {
                return Ok(Some(numbers));
            }
            view.work.spend(ITEM_BYTES)?;
            let next = if self.is_descending {
                postings.next_back()
            } else {
                postings.next()
            };
            let Some((_, posting)) = next else { break };
            let number = number_in(&posting.key);
            // An array is sorted by its first element.
            if matches.contains(number)
                && let First::Number(first) = view.row(number)?.first(field.id)
                && posting
                    .key
                    .starts_with(&Class::Value.integer(field.id, ordered(first)))
            {
                numbers.push(number);
            }
        }
        Ok(None)
    }

    /// The fields of one result. As in Redis, distances and the sort field come first.
    fn content(&self, view: &mut View<'_>, found: &Found, number: u64, row: &Row) -> Outcome {
        let Some(document) = view.document(row)? else {
            return Ok(Reply::Nil);
        };
        view.work
            .allow_for_result(WORK_PER_RESULT_BYTE * document.record_bytes);
        let distance =
            |distances: &ByDocument| Some(Reply::string(double_text(*distances.get(&number)?)));
        let mut first = Vec::new();
        let mut rest = Vec::new();
        let asked = self.returned.as_ref().map_or(1, Vec::len);
        view.work
            .spend(ITEM_BYTES * asked * (1 + found.distances.len()))?;
        if let Some(all) = &self.returned {
            for Returned { source, name } in all {
                let (list, value) = match found.distances_named(&source.identifier) {
                    Some(distances) => (&mut first, distance(distances)),
                    None if self.sort_by.as_ref() == Some(name) => {
                        (&mut first, document.returned(source, view.work)?)
                    }
                    None => (&mut rest, document.returned(source, view.work)?),
                };
                list.extend(value.map(|value| (name.clone(), value)));
            }
        } else {
            for (name, distances) in &found.distances {
                first.extend(distance(distances).map(|value| (name.clone(), value)));
            }
            if let Some(field) = self
                .sort_by
                .as_ref()
                .and_then(|name| view.definition.field(name))
            {
                first.extend(
                    document
                        .returned(&field.source, view.work)?
                        .map(|value| (field.name.clone(), value)),
                );
            }
            for (name, value) in document.whole(view.work)? {
                if first.iter().all(|(other, _)| *other != name) {
                    rest.push((name, Reply::Bulk(value)));
                }
            }
        }
        Ok(Reply::Map(
            first
                .into_iter()
                .chain(rest)
                .map(|(name, value)| (Reply::Bulk(name), value))
                .collect(),
        ))
    }
}

#[derive(Clone, Copy)]
enum Ties {
    OldestFirst,
    NewestFirst,
}

/// The numbers of the documents with the first sort values.
fn first_of(
    mut keyed: Vec<(Option<Scalar>, u64)>,
    count: usize,
    is_descending: bool,
    ties: Ties,
) -> Vec<u64> {
    if let Ties::NewestFirst = ties {
        keyed.reverse();
    }
    keyed.sort_by(|(left, _), (right, _)| {
        Scalar::order(left.as_ref(), right.as_ref(), is_descending)
    });
    keyed
        .into_iter()
        .take(count)
        .map(|(_, number)| number)
        .collect()
}

pub(super) fn search(call: &mut Call<'_>, work: &Work) -> Outcome {
    let words = call.words;
    call.db.with_view(&words[1], work, |view| {
        let request = Request::parse(Arguments(&words[3..]), view.definition)?;
        let found = view.find(&words[2], &request.query)?;
        let mut parts = vec![Reply::length(view.count(&found.matches))];
        for number in request
            .ordered(view, &found)?
            .into_iter()
            .skip(request.page.start)
        {
            let row = view.row(number)?;
            let score = view.definition.score * found.scores.get(&number).unwrap_or(&0.0);
            parts.push(Reply::Bulk(row.key.clone()));
            parts.push(if request.has_scores {
                Reply::double(score)
            } else {
                Reply::Nil
            });
            parts.push(if request.has_content {
                request.content(view, &found, number, &row)?
            } else {
                Reply::Nil
            });
        }
        Ok(Reply::Shaped(Shape::Results, parts))
    })
}

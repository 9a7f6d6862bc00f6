//! Finds the matches of a query, with their scores and distances.
//!
//! The trees count their entries, so two searches tell how many postings a clause has. An
//! intersection begins with its rarest clause, and tests only its matches against the others.
//!
//! **Invariant**: the result of a node is a subset of the candidates that it was given.

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::matches::Matches;
use super::options::QueryOptions;
use super::parse::parse;
use super::view::View;
use super::{Node, Terms, TextClause, VectorClause};
use crate::Refusal;
use crate::search::definition::{Field, Flag};
use crate::search::index::entries::Occurrences;
use crate::search::index::term::string_in;
use crate::search::text::{Fragment, Pattern, Stems, Words, count_words};

/// The usual parameters of BM25: the saturation of frequencies, and the influence of the length.
const K1: f64 = 1.2;
const B: f64 = 0.75;

/// Reading a long text takes about as long as a scan of so many postings.
const POSTINGS_PER_TEXT: usize = 256;

/// What the score of a match counts for, in bytes of [`Work`](crate::work::Work).
const SCORE_BYTES: usize = 64;

/// A number for each of some documents.
pub(in crate::search) type ByDocument = FxHashMap<u64, f64>;

pub(in crate::search) struct Found {
    pub(in crate::search) matches: Matches,
    /// Only words give scores.
    pub(in crate::search) scores: ByDocument,
    /// The named distances. That of `KNN` is the last.
    pub(in crate::search) distances: Vec<(Bytes, ByDocument)>,
    pub(in crate::search) is_knn: bool,
}

impl Found {
    pub(in crate::search) fn distances_named(&self, name: &[u8]) -> Option<&ByDocument> {
        let (_, distances) = self.distances.iter().find(|(alias, _)| alias == name)?;
        Some(distances)
    }
}

impl View<'_> {
    pub(in crate::search) fn find(
        &mut self,
        text: &[u8],
        options: &QueryOptions<'_>,
    ) -> Result<Found, Refusal> {
        let query = parse(text, self.definition, options, self.work)?;
        let live = self.live.clone();
        let mut evaluator = Evaluator {
            view: self,
            scores: ByDocument::default(),
            distances: Vec::new(),
            texts: FxHashMap::default(),
            stems: Stems::default(),
        };
        let mut matches = evaluator.evaluate(&query.filter, &live, 1.0)?;
        if let Some((count, clause)) = &query.nearest {
            matches = evaluator.nearest(clause, &matches, *count, f32::INFINITY)?;
        }
        Ok(Found {
            matches,
            scores: evaluator.scores,
            distances: evaluator.distances,
            is_knn: query.nearest.is_some(),
        })
    }
}

struct Evaluator<'v, 'a> {
    view: &'v mut View<'a>,
    scores: ByDocument,
    distances: Vec<(Bytes, ByDocument)>,
    /// The texts that were read, by document and field, each with its length.
    texts: FxHashMap<(u64, u8), (Words, usize)>,
    stems: Stems,
}

impl Evaluator<'_, '_> {
    /// About the number of postings that a node reads if it comes first.
    fn cost(&self, node: &Node<'_>) -> Result<usize, Refusal> {
        let costs = |parts: &[Node<'_>]| {
            parts
                .iter()
                .map(|part| self.cost(part))
                .collect::<Result<Vec<_>, _>>()
        };
        Ok(match node {
            Node::All(parts) => costs(parts)?.into_iter().min().unwrap_or(usize::MAX),
            Node::Any(parts) => costs(parts)?.into_iter().fold(0, usize::saturating_add),
            Node::Weighted(_, inner) => self.cost(inner)?,
            Node::Terms(terms) | Node::Values(_, terms) | Node::TagFragment(.., terms) => {
                self.view.count_postings(terms)?
            }
            Node::Text(clause) => {
                self.count_short(clause)?
                    + POSTINGS_PER_TEXT * self.view.count_postings(&clause.long)?
            }
            Node::Not(_) | Node::Within(..) => usize::MAX - 1,
            Node::Optional(_) => usize::MAX,
        })
    }

    /// An upper bound of the short texts that match.
    fn count_short(&self, clause: &TextClause<'_>) -> Result<usize, Refusal> {
        clause.short.iter().try_fold(usize::MAX, |least, terms| {
            Ok(least.min(self.view.count_postings(terms)?))
        })
    }

    fn evaluate(
        &mut self,
        node: &Node<'_>,
        within: &Matches,
        weight: f64,
    ) -> Result<Matches, Refusal> {
        self.view.work.spend(within.bytes() / 8)?;
        match node {
            Node::All(parts) => {
                let mut order = Vec::with_capacity(parts.len());
                for (position, part) in parts.iter().enumerate() {
                    order.push((self.cost(part)?, position));
                }
                order.sort_unstable();
                let mut matches = within.clone();
                for (_, position) in order {
                    matches = self.evaluate(&parts[position], &matches, weight)?;
                }
                Ok(matches)
            }
            Node::Any(parts) => {
                let mut matches = Matches::Only(Vec::new());
                for part in parts {
                    self.view.work.spend(matches.bytes() / 8)?;
                    matches = matches.union(self.evaluate(part, within, weight)?);
                }
                Ok(matches)
            }
            Node::Not(inner) => Ok(within.clone().without(self.evaluate(inner, within, 0.0)?)),
            Node::Optional(inner) => self.evaluate(inner, within, weight).map(|_| within.clone()),
            Node::Weighted(factor, inner) => self.evaluate(inner, within, weight * factor),
            Node::Terms(terms) => self.view.having(terms, within),
            Node::Values(field, terms) => self.view.having_value(field, terms, within),
            Node::TagFragment(field, fragment, terms) => {
                self.tag_fragment(field, fragment, terms, within)
            }
            Node::Text(clause) => self.text(clause, within, weight),
            Node::Within(radius, clause) => self.nearest(clause, within, usize::MAX, *radius),
        }
    }

    fn nearest(
        &mut self,
        clause: &VectorClause<'_>,
        within: &Matches,
        count: usize,
        radius: f32,
    ) -> Result<Matches, Refusal> {
        let distances = self.view.nearest(clause, within, count, radius)?;
        let matches = Matches::of(distances.keys().copied().collect());
        self.distances
            .extend(clause.alias.clone().map(|alias| (alias, distances)));
        Ok(matches)
    }

    fn tag_fragment(
        &mut self,
        field: &Field,
        fragment: &Fragment,
        terms: &Terms,
        within: &Matches,
    ) -> Result<Matches, Refusal> {
        let view = &mut *self.view;
        let mut found = Vec::new();
        let mut to_read = view.wide(field, within)?;
        view.postings(
            terms,
            within,
            &mut |number, term, _| match string_in(term) {
                Some(tag) => found.extend(fragment.is_in(&tag).then_some(number)),
                None => to_read.push(number),
            },
        )?;
        for number in to_read {
            let Some(document) = view.document(&view.row(number)?)? else {
                continue;
            };
            let mut is_match = false;
            document.strings(field, view.work, |value| {
                is_match |= field.tags_in(value).any(|tag| fragment.is_in(&tag));
                Ok(())
            })?;
            found.extend(is_match.then_some(number));
        }
        Ok(Matches::of(found))
    }

    fn text(
        &mut self,
        clause: &TextClause<'_>,
        within: &Matches,
        weight: f64,
    ) -> Result<Matches, Refusal> {
        let mut found = FxHashMap::<u64, Occurrences>::default();
        let long = self.view.having(&clause.long, within)?;
        let mut to_read = long.clone();
        if let Pattern::Phrase(_) = clause.pattern {
            let mut with_all_words = within.clone();
            for terms in &clause.short {
                with_all_words = self.view.having(terms, &with_all_words)?;
            }
            to_read = to_read.union(with_all_words);
        } else {
            self.view.postings(
                &clause.short[0],
                within,
                &mut |number, term, occurrences| {
                    if let Pattern::Fragment(fragment) = &clause.pattern
                        && !string_in(term).is_some_and(|word| fragment.is_in(&word))
                    {
                        return;
                    }
                    let sum = found.entry(number).or_default();
                    sum.count += occurrences.count;
                    sum.word_count = occurrences.word_count;
                },
            )?;
        }
        let mut frequency = self.count_short(clause)?;
        for number in self.view.numbers(&to_read, usize::MAX)? {
            let occurrences = self.read_text(clause, number)?;
            if occurrences.count > 0 {
                frequency += usize::from(long.contains(number));
                found.insert(number, occurrences);
            }
        }
        self.view.work.spend(SCORE_BYTES * found.len())?;
        if weight > 0.0 {
            self.add_scores(clause, &found, frequency, weight * clause.weight);
        }
        Ok(Matches::of(found.into_keys().collect()))
    }

    fn read_text(&mut self, clause: &TextClause<'_>, number: u64) -> Result<Occurrences, Refusal> {
        let view = &mut *self.view;
        let place = (number, clause.field.id);
        let (words, word_count) = self.texts.entry(place).or_default();
        if *word_count == 0
            && let Some(document) = view.document(&view.row(number)?)?
        {
            document.strings(clause.field, view.work, |text| {
                words.add(text, &view.definition.stop_words);
                *word_count += count_words(text);
                Ok(())
            })?;
        }
        let stems = (!clause.field.has(Flag::NoStem)).then_some(&mut self.stems);
        let count = clause.pattern.count_in(words, stems, view.work)?;
        Ok(Occurrences {
            count,
            word_count: *word_count,
        })
    }

    /// BM25, for a pattern that `frequency` documents have in this field.
    fn add_scores(
        &mut self,
        clause: &TextClause<'_>,
        found: &FxHashMap<u64, Occurrences>,
        frequency: usize,
        weight: f64,
    ) {
        let index = &self.view.index;
        let documents = index.rows.len() as f64;
        let frequency = (frequency as f64).min(documents);
        let rarity = ((documents - frequency + 0.5) / (frequency + 0.5)).ln_1p();
        let total_words = index.word_counts.get(usize::from(clause.field.id));
        let average_words = (total_words.map_or(0.0, |words| *words as f64) / documents).max(1.0);
        for (number, occurrences) in found {
            let count = occurrences.count as f64;
            let length = 1.0 - B + B * occurrences.word_count as f64 / average_words;
            *self.scores.entry(*number).or_default() +=
                weight * rarity * count * (K1 + 1.0) / (count + K1 * length);
        }
    }
}

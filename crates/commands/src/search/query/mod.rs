//! Queries: `parse.rs` turns the text into a tree, and [`evaluate`] finds its matches in a [`view`]
//! of the index. [`nearest`] does the same for vectors.

pub(super) mod evaluate;
mod fields;
pub(super) mod matches;
mod nearest;
pub(super) mod options;
mod parse;
mod tokens;
pub(super) mod view;
mod wide;

use std::cell::OnceCell;
use std::ops::Range;

use bytes::Bytes;

use super::definition::Field;
use super::index::term::{Class, starting_with};
use super::text::{Fragment, Pattern};
use super::vector::{Probe, Space};

/// The most results of one query, including those that `LIMIT` skips.
pub(super) const RESULTS_MAX: usize = 1_000_000;

struct Query<'a> {
    filter: Node<'a>,
    /// `=>[KNN count ...]`
    nearest: Option<(usize, VectorClause<'a>)>,
}

enum Node<'a> {
    /// Without parts it matches all documents.
    All(Vec<Node<'a>>),
    /// Without parts it matches none.
    Any(Vec<Node<'a>>),
    Not(Box<Node<'a>>),
    /// `~`: it only adds to the scores.
    Optional(Box<Node<'a>>),
    Weighted(f64, Box<Node<'a>>),
    Terms(Terms),
    /// Tags or numbers of a field.
    Values(&'a Field, Terms),
    /// A part of a tag, with all terms of its field.
    TagFragment(&'a Field, Fragment, Terms),
    Text(TextClause<'a>),
    /// `VECTOR_RANGE`, with its radius.
    Within(f32, VectorClause<'a>),
}

/// The documents that have a term in one of some ranges.
struct Terms {
    ranges: Vec<Range<Vec<u8>>>,
    /// The positions of their postings, once those were looked up.
    places: OnceCell<Vec<Range<usize>>>,
}

impl Terms {
    fn of_field(field: &Field) -> Terms {
        Terms::of(vec![starting_with(Class::Value.term(field.id))])
    }

    fn contains(&self, term: &[u8]) -> bool {
        self.ranges
            .iter()
            .any(|range| (&range.start[..]..&range.end[..]).contains(&term))
    }

    fn of(ranges: Vec<Range<Vec<u8>>>) -> Terms {
        Terms {
            ranges,
            places: OnceCell::new(),
        }
    }
}

/// A pattern in one text field.
struct TextClause<'a> {
    field: &'a Field,
    weight: f64,
    pattern: Pattern,
    /// A short text has all of these if it matches. Only a phrase has several.
    short: Vec<Terms>,
    /// The long texts, which have to be read.
    long: Terms,
}

struct VectorClause<'a> {
    field: &'a Field,
    space: Space,
    probe: Probe,
    /// The name under which results have their distance.
    alias: Option<Bytes>,
}

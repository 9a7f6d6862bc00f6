//! The parts of the grammar for tags, numbers and vectors, and the attributes of a clause.

use std::ops::Range;

use bytes::Bytes;

use super::parse::{NO_EMPTY, Parser, check_prefix, literal};
use super::tokens::Dialect;
use super::{Node, RESULTS_MAX, Terms, VectorClause};
use crate::scanner::{Comparison, unescaped};
use crate::search::definition::{Field, Flag, Kind};
use crate::search::index::term::{Class, ordered, starting_with};
use crate::search::vector::Probe;
use crate::search::{shown, unsupported};
use crate::{Refusal, integer, parse_double};

/// What `=>{$name: value; ...}` says.
#[derive(Default)]
pub(super) struct Attributes {
    pub(super) weight: Option<f64>,
    pub(super) alias: Option<Bytes>,
}

impl Field {
    pub(super) fn is_not(&self, kind: &str) -> Refusal {
        format!(
            "ERR Syntax error: `{}` is not a {kind} field",
            shown(&self.name)
        )
        .into()
    }
}

fn number(text: &[u8]) -> Result<f64, Refusal> {
    parse_double(text)
        .ok_or_else(|| format!("ERR Syntax error: `{}` is not a number", shown(text)).into())
}

/// The documents with a number in one of these ranges of [`ordered`] numbers.
fn numbers<'a>(
    field: &'a Field,
    ranges: impl IntoIterator<Item = Range<u64>>,
) -> Result<Node<'a>, Refusal> {
    let Kind::Numeric = field.kind else {
        return Err(field.is_not("NUMERIC"));
    };
    let ranges = ranges
        .into_iter()
        .map(|range| Class::Value.integers(field.id, range));
    Ok(Node::Values(field, Terms::of(ranges.collect())))
}

/// A `(` before a bound excludes it.
pub(super) fn between<'a>(field: &'a Field, min: &[u8], max: &[u8]) -> Result<Node<'a>, Refusal> {
    let start = match min.strip_prefix(b"(") {
        Some(excluded) => ordered(number(excluded)?) + 1,
        None => ordered(number(min)?),
    };
    let end = match max.strip_prefix(b"(") {
        Some(excluded) => ordered(number(excluded)?),
        None => ordered(number(max)?) + 1,
    };
    numbers(field, Some(start..end))
}

impl<'a> Parser<'a> {
    /// A parameter, a number or a name.
    fn value(&mut self) -> Result<&'a [u8], Refusal> {
        if let Some(value) = self.parameter()? {
            return Ok(value);
        }
        match self
            .input
            .take_while(|next| next.is_alphanumeric() || "_+-.".contains(next))
        {
            "" => Err(self.input.expected("a value")),
            value => Ok(value.as_bytes()),
        }
    }

    /// What follows `ismissing(`.
    pub(super) fn missing(&mut self) -> Result<Node<'a>, Refusal> {
        let field = self.field()?;
        self.input.expect(")")?;
        if !field.has(Flag::IndexMissing) {
            let name = shown(&field.name);
            return Err(format!(
                "ERR 'ismissing' requires field '{name}' to be defined with 'INDEXMISSING'"
            )
            .into());
        }
        Ok(Node::Terms(Terms::of(vec![starting_with(
            Class::Missing.term(field.id),
        )])))
    }

    /// What follows `@field:{`.
    pub(super) fn tags(&mut self, field: &'a Field) -> Result<Node<'a>, Refusal> {
        let Kind::Tag { .. } = field.kind else {
            return Err(field.is_not("TAG"));
        };
        let mut ranges = Vec::new();
        let mut clauses = Vec::new();
        while ranges.len() + clauses.len() == 0 || self.input.take("|") {
            let is_fragment = self.input.take("*");
            let tag = field.normalised_tag(&self.tag()?);
            if is_fragment {
                let fragment = self.fragment(String::from_utf8_lossy(&tag).into_owned());
                clauses.push(Node::TagFragment(field, fragment, Terms::of_field(field)));
                continue;
            }
            if tag.is_empty() && !field.has(Flag::IndexEmpty) {
                return Err(NO_EMPTY.into());
            }
            ranges.push(starting_with(if self.input.take("*") {
                check_prefix(&tag)?;
                Class::Value.prefix(field.id, &tag)
            } else {
                Class::Value.string(field.id, &tag)
            }));
        }
        self.input.expect("}")?;
        ranges.sort_unstable_by(|left, right| left.start.cmp(&right.start));
        ranges.dedup();
        clauses.push(Node::Values(field, Terms::of(ranges)));
        Ok(Node::Any(clauses))
    }

    fn tag(&mut self) -> Result<Vec<u8>, Refusal> {
        if let Some(value) = self.parameter()? {
            return Ok(literal(value));
        }
        let has_apostrophe = self.input.rest.trim_start().starts_with('\'');
        if let Some(quoted) = self.input.quoted()? {
            if has_apostrophe && self.options.dialect == Dialect::One {
                self.check_escapes(quoted)?;
            }
            return Ok(unescaped(quoted).into_bytes());
        }
        if self.input.take("w'") {
            return Err(unsupported("wildcard search (`w'...'`)"));
        }
        let start = self.input.rest;
        let mut length = 0;
        while let Some(next) = self.input.peek().filter(|next| !"|{}*".contains(*next)) {
            self.input.next_char();
            if next == '\\' {
                self.input.next_char();
            }
            if !next.is_ascii_whitespace() {
                length = start.len() - self.input.rest.len();
            }
        }
        if length == 0 {
            return Err(self.input.expected("a tag"));
        }
        self.check_escapes(&start[..length])?;
        Ok(unescaped(&start[..length]).into_bytes())
    }

    /// Refuses a tag that Redis would take for another: it joins the words by single spaces.
    fn check_escapes(&self, tag: &str) -> Result<(), Refusal> {
        let words = self.options.dialect.plain_words(tag).unwrap_or_default();
        if words.is_empty() || words.join(" ") == tag {
            return Ok(());
        }
        let tag = shown(tag.as_bytes());
        Err(format!(
            "ERR Syntax error: the tag `{tag}` needs a backslash before each punctuation mark \
             and space"
        )
        .into())
    }

    /// What follows `@field >=` and the like.
    pub(super) fn compared(
        &mut self,
        field: &'a Field,
        comparison: Comparison,
    ) -> Result<Node<'a>, Refusal> {
        let value = ordered(number(self.value()?)?);
        let range = match comparison {
            Comparison::Equal | Comparison::Unequal => value..value + 1,
            Comparison::Less => 0..value,
            Comparison::AtMost => 0..value + 1,
            Comparison::Greater => value + 1..u64::MAX,
            Comparison::AtLeast => value..u64::MAX,
        };
        let node = numbers(field, Some(range))?;
        Ok(if comparison == Comparison::Unequal {
            Node::Not(Box::new(node))
        } else {
            node
        })
    }

    fn bound(&mut self) -> Result<Vec<u8>, Refusal> {
        let mut bound = Vec::from_iter(self.input.take("(").then_some(b'('));
        bound.extend(self.input.take("-").then_some(b'-'));
        bound.extend_from_slice(self.value()?);
        Ok(bound)
    }

    /// What follows `@field:[`.
    pub(super) fn range(&mut self, field: &'a Field) -> Result<Node<'a>, Refusal> {
        if self.input.take("VECTOR_RANGE") {
            let radius = number(self.value()?)?;
            if radius < 0.0 {
                return Err("ERR negative radius given in a range query".into());
            }
            let clause = self.vector(field)?;
            self.input.expect("]")?;
            return Ok(Node::Within(radius as f32, clause));
        }
        let min = self.bound()?;
        if self.input.take("]") {
            return between(field, &min, &min);
        }
        self.input.take(",");
        let max = self.bound()?;
        self.input.expect("]")?;
        between(field, &min, &max)
    }

    fn vector(&mut self, field: &'a Field) -> Result<VectorClause<'a>, Refusal> {
        let space = field.space().ok_or_else(|| field.is_not("VECTOR"))?;
        let blob = self
            .parameter()?
            .ok_or_else(|| self.input.expected("a parameter with a vector"))?;
        let vector = space
            .decode(blob)
            .map_err(|why| format!("ERR Error parsing vector similarity query: query {why}."))?;
        Ok(VectorClause {
            field,
            space,
            probe: Probe::new(vector, space.metric),
            alias: None,
        })
    }

    /// What follows the `=>` at the end of a query.
    pub(super) fn nearest(&mut self) -> Result<(usize, VectorClause<'a>), Refusal> {
        self.input.expect("[")?;
        self.input.expect("KNN")?;
        let count = integer(self.value()?).and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| *count <= RESULTS_MAX);
        let count = count.ok_or_else(|| format!("ERR KNN takes a count of 0 to {RESULTS_MAX}"))?;
        let field = self.field()?;
        let mut clause = self.vector(field)?;
        let mut inner = Attributes::default();
        while !self.input.take("]") {
            let name = self.value()?;
            inner.set(name, self.value()?)?;
        }
        let default = || [b"__", &field.name[..], b"_score"].concat().into();
        clause.alias = Some(
            self.attributes()?
                .alias
                .or(inner.alias)
                .unwrap_or_else(default),
        );
        Ok((count, clause))
    }

    pub(super) fn attributes(&mut self) -> Result<Attributes, Refusal> {
        let mut attributes = Attributes::default();
        let before = self.input.rest;
        if !(self.input.take("=>") && self.input.take("{")) {
            self.input.rest = before;
            return Ok(attributes);
        }
        while !self.input.take("}") {
            self.input.expect("$")?;
            let name = self.word();
            self.input.expect(":")?;
            attributes.set(name.as_bytes(), self.value()?)?;
            self.input.take(";");
        }
        Ok(attributes)
    }
}

impl Attributes {
    fn set(&mut self, name: &[u8], value: &[u8]) -> Result<(), Refusal> {
        match shown(name).to_ascii_uppercase().as_str() {
            "AS" | "YIELD_DISTANCE_AS" => self.alias = Some(Bytes::copy_from_slice(value)),
            "WEIGHT" => self.weight = Some(number(value)?),
            // They tune an approximate search.
            "EF_RUNTIME" | "EPSILON" | "HYBRID_POLICY" | "BATCH_SIZE" => {}
            other => return Err(unsupported(&format!("the query attribute {other}"))),
        }
        Ok(())
    }
}

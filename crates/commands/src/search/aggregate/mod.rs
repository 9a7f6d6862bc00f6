//! `FT.AGGREGATE`: the matches of a query form a table, which each step turns into another.

mod reduce;
mod steps;

use std::cmp::Ordering;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::{IndexMap, IndexSet};
use mds_types::Collection;

use self::steps::{Operand, Reducer, SortKey, Step};
use super::arguments::Arguments;
use super::definition::{Field, Flag, Kind, Locator};
use super::index::term::{Class, ordered};
use super::query::options::QueryOptions;
use super::query::view::{Scalar, View};
use super::results::{Returned, not_in_schema};
use super::unsupported;
use crate::call::{Call, Outcome};
use crate::scanner::Condition;
use crate::work::Work;
use crate::{Refusal, Reply, Shape, parse_double};

#[derive(Clone)]
enum Cell {
    /// The reply leaves it out.
    Absent,
    Null,
    Scalar(Scalar),
    List(Vec<Bytes>),
}

impl Scalar {
    fn as_number(&self) -> Option<f64> {
        match self {
            Scalar::Number(number) => Some(*number),
            Scalar::String(text) => parse_double(text),
        }
    }

    /// A string is compared with a number as a number.
    fn compare(&self, other: &Scalar) -> Option<Ordering> {
        match (self, other) {
            (Scalar::String(left), Scalar::String(right)) => Some(left.cmp(right)),
            _ => self.as_number()?.partial_cmp(&other.as_number()?),
        }
    }
}

/// A row of the table.
struct Line {
    /// Its document, or the first one of its group.
    number: u64,
    cells: Vec<Cell>,
}

impl Line {
    fn get(&self, column: usize) -> Option<&Scalar> {
        match self.cells.get(column)? {
            Cell::Scalar(scalar) => Some(scalar),
            _ => None,
        }
    }

    fn set(&mut self, column: usize, cell: Cell, work: &Work) -> Result<(), Refusal> {
        let added = (column + 1).saturating_sub(self.cells.len());
        work.spend(size_of::<Cell>() * added.max(1))?;
        self.cells.resize(self.cells.len() + added, Cell::Absent);
        self.cells[column] = cell;
        Ok(())
    }
}

struct Table<'v, 'a> {
    view: &'v mut View<'a>,
    columns: IndexSet<Bytes, RandomState>,
    lines: Vec<Line>,
    is_grouped: bool,
    /// The number of lines before `MAX` and `LIMIT`.
    total: usize,
}

pub(super) fn aggregate(call: &mut Call<'_>, work: &Work) -> Outcome {
    let words = call.words;
    call.db.with_view(&words[1], work, |view| {
        let mut options = QueryOptions::default();
        let steps = steps::parse(Arguments(&words[3..]), view.definition, &mut options)?;
        let found = view.find(&words[2], &options)?;
        let mut numbers = view.numbers(&found.matches, usize::MAX)?;
        if let Some((_, distances)) = found.distances.last().filter(|_| found.is_knn) {
            numbers.sort_by_key(|number| distances.get(number).copied().map(ordered));
        }
        let mut table = Table {
            view,
            columns: IndexSet::default(),
            total: numbers.len(),
            lines: numbers
                .into_iter()
                .map(|number| Line {
                    number,
                    cells: Vec::new(),
                })
                .collect(),
            is_grouped: false,
        };
        for (name, distances) in found.distances {
            table.add_column(name, &mut |_, number| {
                Ok(distances.get(&number).copied().map(Scalar::Number))
            })?;
        }
        for step in steps {
            table.apply(step)?;
        }
        Ok(table.into_reply())
    })
}

type ValueOf<'f> = &'f mut dyn FnMut(&mut View<'_>, u64) -> Result<Option<Scalar>, Refusal>;

impl Table<'_, '_> {
    fn apply(&mut self, step: Step) -> Result<(), Refusal> {
        match step {
            Step::Load(all) => all.iter().try_for_each(|returned| self.load(returned))?,
            Step::LoadAll => self.load_all()?,
            Step::Group { by, reducers } => self.group(&by, &reducers)?,
            Step::Filter {
                condition,
                properties,
                text_bytes,
            } => {
                self.view.work.spend(text_bytes * self.lines.len())?;
                self.filter(&condition, &properties)?;
            }
            Step::Sort { by, rows_max } => {
                self.sort(&by)?;
                self.lines.truncate(rows_max.unwrap_or(usize::MAX));
            }
            Step::Limit(page) => {
                self.lines.truncate(page.end);
                self.lines.drain(..page.start.min(self.lines.len()));
            }
        }
        Ok(())
    }

    fn add_column(&mut self, name: Bytes, value_of: ValueOf<'_>) -> Result<usize, Refusal> {
        let (column, _) = self.columns.insert_full(name);
        for line in &mut self.lines {
            let cell = value_of(self.view, line.number)?.map_or(Cell::Absent, Cell::Scalar);
            line.set(column, cell, self.view.work)?;
        }
        Ok(column)
    }

    /// The column of a property that a step is about to read. A field is loaded on first use.
    fn column(&mut self, name: &Bytes) -> Result<usize, Refusal> {
        let field = self
            .view
            .definition
            .field(name)
            .filter(|_| !self.is_grouped);
        let column = match (self.columns.get_index_of(name), field) {
            (Some(column), _) => column,
            (None, Some(field)) => self.load_field(field)?,
            (None, None) => return Err(not_in_schema(name)),
        };
        let has_list = |line: &Line| matches!(line.cells.get(column), Some(Cell::List(_)));
        if self.lines.first().is_some_and(has_list) {
            return Err(unsupported("a step on the result of TOLIST"));
        }
        let bytes_of = |line: &Line| match line.get(column) {
            Some(Scalar::String(text)) => size_of::<Cell>() + text.len(),
            _ => size_of::<Cell>(),
        };
        self.view
            .work
            .spend(self.lines.iter().map(bytes_of).sum())?;
        Ok(column)
    }

    fn columns_of(&mut self, names: &[Bytes]) -> Result<Vec<usize>, Refusal> {
        names.iter().map(|name| self.column(name)).collect()
    }

    /// Adds the column of a field from the rows of the index, which have only its first value.
    ///
    /// As in Redis, a JSON array counts as its whole text unless the field is `SORTABLE`. The
    /// document with the most values shows whether the field has arrays, and all have to be read.
    fn load_field(&mut self, field: &Field) -> Result<usize, Refusal> {
        let prefix = Class::Value.term(field.id);
        let may_have_arrays =
            self.view.definition.on == Collection::Json && !field.has(Flag::Sortable);
        let mut fullest = None;
        let column = self.add_column(field.name.clone(), &mut |view, number| {
            let row = view.row(number)?;
            let first = view.sort_value(&row, field)?;
            if may_have_arrays {
                let values = row.terms().filter(|(term, _)| term.starts_with(&prefix));
                fullest = fullest.max(Some((values.count(), first.is_some(), number)));
            }
            Ok(first)
        })?;
        if let Some((.., number)) = fullest
            && has_array(self.view, number, field)?
        {
            return self.load_from_documents(&field.source, &field.name);
        }
        Ok(column)
    }

    fn load(&mut self, Returned { source, name }: &Returned) -> Result<(), Refusal> {
        if !self.columns.contains(name) {
            self.load_from_documents(source, name)?;
        }
        Ok(())
    }

    fn load_from_documents(&mut self, source: &Locator, name: &Bytes) -> Result<usize, Refusal> {
        self.add_column(name.clone(), &mut |view, number| {
            let row = view.row(number)?;
            if source.identifier == "__key" {
                return Ok(Some(Scalar::String(row.key)));
            }
            let Some(document) = view.document(&row)? else {
                return Ok(None);
            };
            if let Some(number) = document.json_number(source, view.work)? {
                return Ok(Some(Scalar::Number(number)));
            }
            Ok(match document.returned(source, view.work)? {
                Some(Reply::Bulk(text)) => Some(typed(view, &source.identifier, text)),
                _ => None,
            })
        })
    }

    fn load_all(&mut self) -> Result<(), Refusal> {
        let view = &mut *self.view;
        for line in &mut self.lines {
            let Some(document) = view.document(&view.row(line.number)?)? else {
                continue;
            };
            for (name, text) in document.whole(view.work)? {
                let value = Cell::Scalar(typed(view, &name, text));
                line.set(self.columns.insert_full(name).0, value, view.work)?;
            }
        }
        Ok(())
    }

    fn group(&mut self, by: &[Bytes], reducers: &[Reducer]) -> Result<(), Refusal> {
        let keys = self.columns_of(by)?;
        let mut inputs = Vec::new();
        for reducer in reducers {
            self.view.work.spend(size_of::<Cell>() * self.lines.len())?;
            inputs.push(
                reducer
                    .property
                    .as_ref()
                    .map(|name| self.column(name))
                    .transpose()?,
            );
        }
        self.columns = by
            .iter()
            .chain(reducers.iter().map(|reducer| &reducer.name))
            .cloned()
            .collect();
        if self.columns.len() < by.len() + reducers.len() {
            return Err("ERR a property of GROUPBY is specified more than once".into());
        }
        let mut groups = IndexMap::<_, Vec<Line>, RandomState>::default();
        for line in std::mem::take(&mut self.lines) {
            let key = Vec::from_iter(
                keys.iter()
                    .map(|column| line.get(*column).map(Scalar::text)),
            );
            groups.entry(key).or_default().push(line);
        }
        for group in groups.values() {
            let key_of = |column: &usize| {
                group[0]
                    .get(*column)
                    .cloned()
                    .map_or(Cell::Null, Cell::Scalar)
            };
            let mut cells = Vec::from_iter(keys.iter().map(key_of));
            for (reducer, input) in reducers.iter().zip(&inputs) {
                let values = Vec::from_iter(group.iter().map(|line| line.get((*input)?)));
                cells.push(reducer.function.reduce(&values));
            }
            self.lines.push(Line {
                number: group[0].number,
                cells,
            });
        }
        self.is_grouped = true;
        self.total = self.lines.len();
        Ok(())
    }

    fn filter(
        &mut self,
        condition: &Condition<Operand>,
        properties: &[Bytes],
    ) -> Result<(), Refusal> {
        let columns = self.columns_of(properties)?;
        self.lines.retain(|line| {
            let value_of = |operand: &Operand| match operand {
                Operand::Property(position) => line.get(columns[*position]).cloned(),
                Operand::Literal(value) => Some(value.clone()),
            };
            condition.holds(&|left, compared| match (value_of(left), compared) {
                (None, _) => false,
                (Some(Scalar::Number(number)), None) => number != 0.0,
                (Some(Scalar::String(text)), None) => !text.is_empty(),
                (Some(left), Some((comparison, right))) => {
                    value_of(right).is_some_and(|right| comparison.holds(left.compare(&right)))
                }
            })
        });
        self.total = self.lines.len();
        Ok(())
    }

    fn sort(&mut self, by: &[SortKey]) -> Result<(), Refusal> {
        let columns =
            self.columns_of(&Vec::from_iter(by.iter().map(|key| key.property.clone())))?;
        // Stable sorts, from the last key to the first.
        for (key, column) in by.iter().zip(columns).rev() {
            self.lines.sort_by(|left, right| {
                Scalar::order(left.get(column), right.get(column), key.is_descending)
            });
        }
        Ok(())
    }

    fn into_reply(self) -> Reply {
        let mut parts = vec![Reply::length(self.total)];
        for line in self.lines {
            let mut fields = Vec::new();
            for (name, cell) in self.columns.iter().zip(line.cells) {
                let value = match cell {
                    Cell::Absent => continue,
                    Cell::Null => Reply::Nil,
                    Cell::Scalar(scalar) => Reply::Bulk(scalar.text()),
                    Cell::List(items) => Reply::Array(items.into_iter().map(Reply::Bulk).collect()),
                };
                fields.push((Reply::Bulk(name.clone()), value));
            }
            parts.extend([Reply::Nil, Reply::Nil, Reply::Map(fields)]);
        }
        Reply::Shaped(Shape::Results, parts)
    }
}

/// Whether a document's value of a field begins as a JSON array does.
fn has_array(view: &mut View<'_>, number: u64, field: &Field) -> Result<bool, Refusal> {
    let Some(document) = view.document(&view.row(number)?)? else {
        return Ok(false);
    };
    let value = document.returned(&field.source, view.work)?;
    Ok(matches!(value, Some(Reply::Bulk(text)) if text.starts_with(b"[")))
}

/// A loaded value, as a number if the schema says that it is one.
fn typed(view: &View<'_>, identifier: &[u8], text: Bytes) -> Scalar {
    let mut fields = view.definition.fields.iter();
    let is_numeric = fields
        .any(|field| matches!(field.kind, Kind::Numeric) && field.source.identifier == identifier);
    match is_numeric.then(|| parse_double(&text)).flatten() {
        Some(number) => Scalar::Number(number),
        None => Scalar::String(text),
    }
}

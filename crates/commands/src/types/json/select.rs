//! Finds the values that a path matches in the text of a document, within a limit on its work.

use std::cell::RefCell;
use std::cmp::Ordering;

use rustc_hash::FxHashMap;

use super::outline::{Children, Outline};
use super::path::{Operand, Path, Segment, Selector};
use super::text::{SCANNED_PER_WORK, Text, Type};
use crate::Refusal;
use crate::scanner::{Comparison, Condition};
use crate::work::Work;

/// What a visit of one value counts for, in bytes of [`Work`].
const VISIT_BYTES: usize = 8;

/// What a match counts for, besides a visit for each of its levels.
const MATCH_BYTES: usize = 32;

/// A value in a document.
pub(crate) struct Match<'a> {
    pub(crate) value: Text<'a>,
    /// See [`Json::descendant_mut`](super::value::Json::descendant_mut).
    pub(super) positions: Vec<usize>,
}

impl Path {
    /// Its matches, in Redis' order.
    pub(crate) fn select<'a>(
        &self,
        document: &'a Outline,
        work: &Work,
    ) -> Result<Vec<Match<'a>>, Refusal> {
        Walk::new(document, work).select(&self.segments, document.root())
    }

    /// Visits its matches in that order, without keeping them.
    pub(crate) fn for_each<'a>(
        &self,
        document: &'a Outline,
        work: &Work,
        mut visit: impl FnMut(Text<'a>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut progress = Progress {
            on_match: &mut |value, _| visit(value),
            positions: Vec::new(),
        };
        Walk::new(document, work).visit(&self.segments, document.root(), &mut progress)
    }
}

struct Walk<'a, 'w> {
    document: &'a Outline,
    work: &'w Work,
    /// The values of the `$` paths in filters, by the address of their segments.
    absolute_operands: RefCell<FxHashMap<*const Segment, Option<Text<'a>>>>,
}

/// Takes a match and its positions.
type OnMatch<'a, 'm> = &'m mut dyn FnMut(Text<'a>, &[usize]) -> Result<(), Refusal>;

/// Where the matches go, and the way to the value that is being visited.
struct Progress<'a, 'm> {
    on_match: OnMatch<'a, 'm>,
    positions: Vec<usize>,
}

/// The position for an index that may count from the end, at most `length`.
pub(super) fn clamped(index: i64, length: usize) -> usize {
    let from_start = if index < 0 {
        index + length as i64
    } else {
        index
    };
    from_start.clamp(0, length as i64) as usize
}

/// The position for an index of a path. Only one that counts from the end scans the whole array.
fn position_in(elements: &Children<'_, '_>, index: i64) -> Result<Option<usize>, Refusal> {
    let base = if index < 0 { elements.count()? } else { 0 };
    Ok(usize::try_from(base as i64 + index).ok())
}

impl<'a, 'w> Walk<'a, 'w> {
    fn new(document: &'a Outline, work: &'w Work) -> Self {
        Walk {
            document,
            work,
            absolute_operands: RefCell::default(),
        }
    }

    fn select(&self, segments: &[Segment], value: Text<'a>) -> Result<Vec<Match<'a>>, Refusal> {
        let mut matches = Vec::new();
        let mut progress = Progress {
            on_match: &mut |value, positions| {
                let positions = positions.to_vec();
                matches.push(Match { value, positions });
                Ok(())
            },
            positions: Vec::new(),
        };
        self.visit(segments, value, &mut progress)?;
        Ok(matches)
    }

    fn visit(
        &self,
        segments: &[Segment],
        value: Text<'a>,
        progress: &mut Progress<'a, '_>,
    ) -> Result<(), Refusal> {
        let Some((segment, rest)) = segments.split_first() else {
            self.work
                .spend(MATCH_BYTES + VISIT_BYTES * progress.positions.len())?;
            return (progress.on_match)(value, &progress.positions);
        };
        // The walk through all descendants is a loop, so the stack grows only with the path.
        let mut ancestors = Vec::new();
        let mut current = self.document.children(value, self.work);
        loop {
            for selector in &segment.selectors {
                self.apply(selector, &current, rest, progress)?;
            }
            if !segment.is_recursive {
                return Ok(());
            }
            let mut position = 0;
            loop {
                self.work.spend(VISIT_BYTES)?;
                match current.get(position)? {
                    Some(child) if child.has_children() => {
                        ancestors.push(current);
                        progress.positions.push(position);
                        current = self.document.children(child, self.work);
                        break;
                    }
                    // A filter has tested it already, as the child of its parent.
                    Some(_) => position += 1,
                    None => {
                        let Some(parent) = ancestors.pop() else {
                            return Ok(());
                        };
                        current = parent;
                        position = progress.positions.pop().map_or(0, |done| done + 1);
                    }
                }
            }
        }
    }

    /// Goes on with `rest` at the children that a selector chooses.
    fn apply(
        &self,
        selector: &Selector,
        children: &Children<'a, '_>,
        rest: &[Segment],
        progress: &mut Progress<'a, '_>,
    ) -> Result<(), Refusal> {
        self.work.spend(VISIT_BYTES)?;
        let parent = children.parent;
        let only = |position: Option<usize>| position.map_or(0..0, |at| at..at + 1).step_by(1);
        let positions = match (selector, parent.kind()) {
            (Selector::Name(name), Type::Object) => only(children.position_of(Text(&name.quoted))?),
            (Selector::Index(index), Type::Array) => only(position_in(children, *index)?),
            (Selector::Slice { start, end, step }, Type::Array) => {
                let start = position_in(children, *start)?.unwrap_or(0);
                let end = position_in(children, *end)?.unwrap_or(0);
                (start..end).step_by(*step)
            }
            (Selector::Wildcard | Selector::Filter(_), Type::Array | Type::Object) => {
                (0..usize::MAX).step_by(1)
            }
            (Selector::Filter(condition), _) if self.holds(condition, parent)? => {
                return self.visit(rest, parent, progress);
            }
            _ => return Ok(()),
        };
        for position in positions {
            let Some(child) = children.get(position)? else {
                break;
            };
            if let Selector::Filter(condition) = selector
                && !self.holds(condition, child)?
            {
                continue;
            }
            progress.positions.push(position);
            self.visit(rest, child, progress)?;
            progress.positions.pop();
        }
        Ok(())
    }

    fn holds(&self, condition: &Condition<Operand>, current: Text<'a>) -> Result<bool, Refusal> {
        // A test fails only if the work is used up, which the check reports.
        let holds = condition.holds(&|left, right| self.test(current, left, right) == Ok(true));
        self.work.check().map(|()| holds)
    }

    fn test(
        &self,
        current: Text<'a>,
        left: &Operand,
        compared: Option<(Comparison, &Operand)>,
    ) -> Result<bool, Refusal> {
        let left = self.operand(current, left)?;
        let Some((comparison, right)) = compared else {
            return Ok(left.is_some());
        };
        let order = match left.zip(self.operand(current, right)?) {
            Some((left, right)) if left.kind() == right.kind() => self.compare(left, right)?,
            // An absent value is unequal to everything.
            _ => None,
        };
        Ok(comparison.holds(order))
    }

    /// As in Redis, a path in a filter has a value only if it has exactly one match.
    fn operand<'o>(
        &self,
        current: Text<'a>,
        operand: &'o Operand,
    ) -> Result<Option<Text<'o>>, Refusal>
    where
        'a: 'o,
    {
        self.work.spend(VISIT_BYTES)?;
        let only = |matches: Vec<Match<'a>>| (matches.len() == 1).then(|| matches[0].value);
        match operand {
            Operand::Literal(text) => Ok(Some(Text(text))),
            Operand::Relative(segments) => Ok(only(self.select(segments, current)?)),
            Operand::Absolute(segments) => {
                let address = segments.as_ptr();
                if let Some(known) = self.absolute_operands.borrow().get(&address) {
                    return Ok(*known);
                }
                let value = only(self.select(segments, self.document.root())?);
                self.absolute_operands.borrow_mut().insert(address, value);
                Ok(value)
            }
        }
    }

    /// Compares two values of one type.
    fn compare(&self, left: Text<'_>, right: Text<'_>) -> Result<Option<Ordering>, Refusal> {
        self.work.spend(left.0.len().min(right.0.len()))?;
        Ok(match left.kind() {
            Type::Number => match left.as_i64().zip(right.as_i64()) {
                Some((left, right)) => Some(left.cmp(&right)),
                None => left.as_f64().partial_cmp(&right.as_f64()),
            },
            Type::String => {
                self.work
                    .spend(left.0.len().max(right.0.len()) / SCANNED_PER_WORK)?;
                Some(left.as_string().cmp(&right.as_string()))
            }
            Type::Boolean => Some(left.as_bool().cmp(&right.as_bool())),
            Type::Null | Type::Array | Type::Object => (left == right).then_some(Ordering::Equal),
        })
    }
}

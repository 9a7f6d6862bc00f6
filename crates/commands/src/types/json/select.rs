//! Finds the values that a path matches, within a limit on its work.

use std::cell::Cell;
use std::cmp::Ordering;

use super::path::{Operand, Path, Segment, Selector};
use super::value::Json;
use crate::Refusal;
use crate::scanner::Comparison;
use crate::work::Work;

/// What a visit of one value counts for, in bytes of [`Work`].
const VISIT_BYTES: usize = 8;

/// What a match counts for, besides a visit for each of its levels.
const MATCH_BYTES: usize = 32;

/// A value in a document.
pub(crate) struct Match<'a> {
    pub(crate) value: &'a Json,
    /// See [`Json::descendant_mut`].
    pub(super) positions: Vec<usize>,
}

impl Path {
    /// Its matches, in Redis' order.
    pub(crate) fn select<'a>(
        &self,
        root: &'a Json,
        work: &Work,
    ) -> Result<Vec<Match<'a>>, Refusal> {
        let walk = Walk {
            root,
            work,
            is_stopped: Cell::new(false),
        };
        let matches = walk.select(&self.segments, root);
        work.check()?;
        Ok(matches)
    }
}

struct Walk<'a, 'w> {
    root: &'a Json,
    work: &'w Work,
    is_stopped: Cell<bool>,
}

/// The matches so far, and the way to the value that is being visited.
#[derive(Default)]
struct Progress<'a> {
    matches: Vec<Match<'a>>,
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

impl<'a> Walk<'a, '_> {
    fn may_spend(&self, bytes: usize) -> bool {
        self.is_stopped
            .update(|is_stopped| is_stopped || self.work.spend(bytes).is_err());
        !self.is_stopped.get()
    }

    fn select(&self, segments: &[Segment], value: &'a Json) -> Vec<Match<'a>> {
        let mut progress = Progress::default();
        self.visit(segments, value, &mut progress);
        progress.matches
    }

    fn visit(&self, segments: &[Segment], value: &'a Json, progress: &mut Progress<'a>) {
        let Some((segment, rest)) = segments.split_first() else {
            if self.may_spend(MATCH_BYTES + VISIT_BYTES * progress.positions.len()) {
                let positions = progress.positions.clone();
                progress.matches.push(Match { value, positions });
            }
            return;
        };
        // The walk through all descendants is a loop, so the stack grows only with the path.
        let depth = progress.positions.len();
        let mut ancestors = Vec::new();
        let mut current = value;
        'values: loop {
            // A filter has tested a scalar already, as the child of its parent.
            let is_tested = !ancestors.is_empty() && current.child(0).is_none();
            self.may_spend(VISIT_BYTES);
            for selector in segment.selectors.iter().take_while(|_| !is_tested) {
                self.apply(selector, current, rest, progress);
            }
            if !segment.is_recursive || self.is_stopped.get() {
                break;
            }
            let mut position = 0;
            loop {
                if let Some(child) = current.child(position) {
                    ancestors.push(current);
                    progress.positions.push(position);
                    current = child;
                    break;
                }
                let Some(parent) = ancestors.pop() else {
                    break 'values;
                };
                current = parent;
                position = progress.positions.pop().map_or(0, |done| done + 1);
            }
        }
        progress.positions.truncate(depth);
    }

    /// Goes on with `rest` at the children of `parent` that a selector chooses.
    fn apply(
        &self,
        selector: &Selector,
        parent: &'a Json,
        rest: &[Segment],
        progress: &mut Progress<'a>,
    ) {
        if !self.may_spend(VISIT_BYTES) {
            return;
        }
        let only = |position: Option<usize>| position.map_or(0..0, |at| at..at + 1).step_by(1);
        let positions = match (selector, parent) {
            (Selector::Name(name), Json::Object(members)) if self.may_spend(name.len() / 8) => {
                only(members.get_index_of(name))
            }
            (Selector::Index(index), Json::Array(elements)) => {
                let is_within = *index >= -(elements.len() as i64);
                only(is_within.then(|| clamped(*index, elements.len())))
            }
            (Selector::Slice { start, end, step }, Json::Array(elements)) => {
                (clamped(*start, elements.len())..clamped(*end, elements.len())).step_by(*step)
            }
            (Selector::Test(condition), _)
            | (
                Selector::Filter(condition),
                Json::Null | Json::Boolean(_) | Json::Number(_) | Json::String(_),
            ) => {
                if condition.holds(&|left, compared| self.test(parent, left, compared)) {
                    self.visit(rest, parent, progress);
                }
                return;
            }
            (Selector::Wildcard | Selector::Filter(_), _) => (0..usize::MAX).step_by(1),
            _ => return,
        };
        for position in positions {
            let Some(child) = parent.child(position).filter(|_| !self.is_stopped.get()) else {
                return;
            };
            if let Selector::Filter(condition) = selector
                && !condition.holds(&|left, compared| self.test(child, left, compared))
            {
                continue;
            }
            progress.positions.push(position);
            self.visit(rest, child, progress);
            progress.positions.pop();
        }
    }

    fn test(
        &self,
        current: &'a Json,
        left: &Operand,
        compared: Option<(Comparison, &Operand)>,
    ) -> bool {
        let left = self.operand(current, left);
        let Some((comparison, right)) = compared else {
            return left.is_some();
        };
        // An absent value is unequal to everything.
        let both = left.zip(self.operand(current, right));
        comparison.holds(both.and_then(|(left, right)| self.compare(left, right)))
    }

    /// As in Redis, a path in a filter has a value only if it has exactly one match.
    fn operand<'o>(&self, current: &'a Json, operand: &'o Operand) -> Option<&'o Json>
    where
        'a: 'o,
    {
        let matches = match operand {
            Operand::Literal(value) => return self.may_spend(VISIT_BYTES).then_some(value),
            Operand::Relative(segments) => self.select(segments, current),
            Operand::Absolute(segments) => self.select(segments, self.root),
        };
        (matches.len() == 1).then(|| matches[0].value)
    }

    fn compare(&self, left: &Json, right: &Json) -> Option<Ordering> {
        match (left, right) {
            (Json::Number(left), Json::Number(right)) => match left.as_i64().zip(right.as_i64()) {
                Some((left, right)) => Some(left.cmp(&right)),
                None => left.as_f64().partial_cmp(&right.as_f64()),
            },
            (Json::String(left), Json::String(right)) => self
                .may_spend(left.len().min(right.len()))
                .then(|| left.cmp(right)),
            (Json::Boolean(left), Json::Boolean(right)) => Some(left.cmp(right)),
            _ if left.type_name() != right.type_name() => None,
            _ => (self.may_spend(left.text().len()) && left == right).then_some(Ordering::Equal),
        }
    }
}

//! The reducers of `GROUPBY`.

use std::collections::BTreeSet;

use super::Cell;
use crate::search::query::view::Scalar;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Count,
    CountDistinct,
    Sum,
    Min,
    Max,
    Average,
    ToList,
    FirstValue,
}

impl Function {
    pub(super) fn named(name: &str) -> Option<Function> {
        Some(match name {
            "COUNT" => Function::Count,
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::CountDistinct,
            "SUM" => Function::Sum,
            "MIN" => Function::Min,
            "MAX" => Function::Max,
            "AVG" => Function::Average,
            "TOLIST" => Function::ToList,
            "FIRST_VALUE" => Function::FirstValue,
            _ => return None,
        })
    }

    /// `values` has one item for each row of the group.
    pub(super) fn reduce(self, values: &[Option<&Scalar>]) -> Cell {
        let present = || values.iter().copied().flatten();
        let numbers = || present().filter_map(Scalar::as_number);
        let distinct = || BTreeSet::from_iter(present().map(Scalar::text));
        let sum = || numbers().fold(0.0, |sum, number| sum + number);
        Cell::Scalar(Scalar::Number(match self {
            Function::Count => values.len() as f64,
            Function::CountDistinct => distinct().len() as f64,
            Function::Sum => sum(),
            Function::Min => numbers().reduce(f64::min).unwrap_or(0.0),
            Function::Max => numbers().reduce(f64::max).unwrap_or(0.0),
            Function::Average => sum() / numbers().count().max(1) as f64,
            Function::ToList => return Cell::List(distinct().into_iter().collect()),
            Function::FirstValue => {
                return present().next().cloned().map_or(Cell::Null, Cell::Scalar);
            }
        }))
    }
}

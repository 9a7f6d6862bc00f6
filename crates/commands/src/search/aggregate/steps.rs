//! Parses the steps of `FT.AGGREGATE`.

use std::ops::Range;

use bytes::Bytes;

use super::reduce::Function;
use crate::scanner::{Condition, Scanner, unescaped};
use crate::search::arguments::{Arguments, bad};
use crate::search::query::options::QueryOptions;
use crate::search::query::view::Scalar;
use crate::search::results::Returned;
use crate::search::text::is_separator;
use crate::search::{Definition, shown, unsupported};
use crate::{Refusal, parse_double};

const FILTER_BYTES_MAX: usize = 64 * 1024;

/// The most steps of a pipeline, and the most reducers of one step.
const STEPS_MAX: usize = 64;

/// As in Redis, a sort returns so many rows unless `MAX` or `LIMIT` says otherwise.
const DEFAULT_SORTED_ROWS: usize = 10;

pub(super) enum Step {
    Load(Vec<Returned>),
    LoadAll,
    Group {
        by: Vec<Bytes>,
        reducers: Vec<Reducer>,
    },
    Filter {
        condition: Condition<Operand>,
        properties: Vec<Bytes>,
        text_bytes: usize,
    },
    Sort {
        by: Vec<SortKey>,
        rows_max: Option<usize>,
    },
    Limit(Range<usize>),
}

pub(super) struct Reducer {
    pub(super) function: Function,
    /// `None` for `COUNT`.
    pub(super) property: Option<Bytes>,
    pub(super) name: Bytes,
}

pub(super) struct SortKey {
    pub(super) property: Bytes,
    pub(super) is_descending: bool,
}

pub(super) enum Operand {
    /// A position among the properties of its filter.
    Property(usize),
    Literal(Scalar),
}

pub(super) fn parse<'a>(
    mut arguments: Arguments<'a>,
    definition: &Definition,
    query: &mut QueryOptions<'a>,
) -> Result<Vec<Step>, Refusal> {
    let mut steps = Vec::new();
    while let Some(option) = arguments.option() {
        match option.as_str() {
            "LOAD" if steps.iter().any(|step| matches!(step, Step::Group { .. })) => {
                return Err(bad("LOAD", "it cannot follow GROUPBY"));
            }
            "LOAD" if arguments.take("*") => steps.push(Step::LoadAll),
            "LOAD" => {
                let load = |list: &mut Arguments<'_>| {
                    Returned::of(definition, list.property("LOAD")?, list.alias()?)
                };
                steps.push(Step::Load(each(arguments.list(&option)?, load)?));
            }
            "GROUPBY" => steps.push(group(&mut arguments)?),
            "FILTER" => steps.push(filter(arguments.value(&option)?)?),
            "SORTBY" => add_sort(sort(&mut arguments)?, &mut steps),
            "LIMIT" => {
                let page = arguments.limit()?;
                let mut since_grouping = steps
                    .iter_mut()
                    .rev()
                    .take_while(|step| !matches!(step, Step::Group { .. }));
                if let Some(Step::Sort { rows_max, .. }) =
                    since_grouping.find(|step| matches!(step, Step::Sort { .. }))
                {
                    *rows_max = None;
                }
                steps.push(Step::Limit(page));
            }
            _ => query.parse(&option, &mut arguments)?,
        }
        if steps.len() > STEPS_MAX {
            return Err(format!("ERR FT.AGGREGATE may have at most {STEPS_MAX} steps").into());
        }
    }
    Ok(steps)
}

/// As in Redis, `LIMIT` applies to sorted rows even if it comes before `SORTBY`.
fn add_sort(mut sort: Step, steps: &mut Vec<Step>) {
    let last = steps
        .iter()
        .rposition(|step| matches!(step, Step::Limit(_) | Step::Group { .. }));
    let Some(mut position) = last.filter(|at| matches!(steps[*at], Step::Limit(_))) else {
        if let Step::Sort { rows_max, .. } = &mut sort {
            rows_max.get_or_insert(DEFAULT_SORTED_ROWS);
        }
        return steps.push(sort);
    };
    let rest = position..steps.len();
    for later in rest {
        // The sort may need what it loads.
        if matches!(steps[later], Step::Load(_) | Step::LoadAll) {
            steps[position..=later].rotate_right(1);
            position += 1;
        }
    }

    steps.insert(position, sort);
}

fn each<T>(
    mut list: Arguments<'_>,
    parse: impl Fn(&mut Arguments<'_>) -> Result<T, Refusal>,
) -> Result<Vec<T>, Refusal> {
    let mut all = Vec::new();
    while !list.0.is_empty() {
        all.push(parse(&mut list)?);
    }
    Ok(all)
}

fn sort(arguments: &mut Arguments<'_>) -> Result<Step, Refusal> {
    let by = each(arguments.list("SORTBY")?, |list| {
        Ok(SortKey {
            property: list.property("SORTBY")?,
            is_descending: list.is_descending(),
        })
    })?;
    let rows_max = arguments
        .take("MAX")
        .then(|| arguments.count("MAX"))
        .transpose()?;
    let rows_max = rows_max.filter(|rows| *rows > 0);
    Ok(Step::Sort { by, rows_max })
}

fn group(arguments: &mut Arguments<'_>) -> Result<Step, Refusal> {
    let by = each(arguments.list("GROUPBY")?, |list| list.property("GROUPBY"))?;
    let mut reducers = Vec::new();
    while arguments.take("REDUCE") {
        if reducers.len() == STEPS_MAX {
            return Err(bad(
                "GROUPBY",
                &format!("it takes at most {STEPS_MAX} reducers"),
            ));
        }
        let called = arguments.keyword("REDUCE")?;
        let function = Function::named(&called)
            .ok_or_else(|| unsupported(&format!("the reducer {called}")))?;
        let mut operands = arguments.list(&called)?;
        let property = (function != Function::Count)
            .then(|| operands.property(&called))
            .transpose()?;
        if let Some(extra) = operands.option() {
            return Err(unsupported(&format!("the argument {extra} of {called}")));
        }
        let generated = format!(
            "__generated_alias{called}{}",
            shown(property.as_deref().unwrap_or_default())
        );
        let name = arguments
            .alias()?
            .cloned()
            .unwrap_or(generated.to_lowercase().into());
        reducers.push(Reducer {
            function,
            property,
            name,
        });
    }
    Ok(Step::Group { by, reducers })
}

fn filter(text: &[u8]) -> Result<Step, Refusal> {
    let mut input = Scanner::new("filter", text, FILTER_BYTES_MAX)?;
    let mut properties = Vec::new();
    let condition = Condition::parse(&mut input, &mut |input| {
        let operand = if input.take("@") {
            properties.push(
                input
                    .take_while(|next| !is_separator(next))
                    .to_owned()
                    .into(),
            );
            Some(Operand::Property(properties.len() - 1))
        } else if let Some(text) = input.quoted()? {
            Some(Operand::Literal(Scalar::String(unescaped(text).into())))
        } else {
            parse_double(input.literal().as_bytes())
                .map(|number| Operand::Literal(Scalar::Number(number)))
        };
        if input
            .rest
            .trim_start()
            .starts_with(['(', '+', '-', '*', '/', '%', '^'])
        {
            return Err(unsupported("a function or arithmetic in FILTER"));
        }
        operand.ok_or_else(|| input.expected("a property, a number or a string"))
    })?;
    input.expect_end()?;
    Ok(Step::Filter {
        condition,
        properties,
        text_bytes: text.len(),
    })
}

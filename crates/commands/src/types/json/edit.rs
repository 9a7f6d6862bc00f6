//! The commands that change numbers, booleans, strings and arrays in place.

use std::cmp::Reverse;

use bytes::Bytes;
use serde_json::Number;

use super::path::Path;
use super::read::scalar_reply;
use super::select::clamped;
use super::text::Text;
use super::value::Json;
use super::write::outermost;
use super::{JsonCall, NO_KEY};
use crate::call::{Outcome, count_of, places_between};
use crate::{Args, Refusal, Reply};

/// Changes a value and returns the result to report, or `None` if it has another type.
type Change<'a> = &'a dyn Fn(&mut Json) -> Result<Option<Json>, Refusal>;

/// The result for each match of a path.
struct Results {
    path: Path,
    values: Vec<Option<Json>>,
}

impl Results {
    /// The reply for all matches, or for the last changed match of a legacy path.
    fn reply(&self, expected: &str, reply_of: fn(&Json) -> Reply) -> Outcome {
        if !self.path.is_legacy {
            return Ok(self.array(reply_of));
        }
        let last = self.values.iter().flatten().next_back();
        last.map(reply_of)
            .ok_or_else(|| self.path.absent(&format!(" or not {expected}")))
    }

    fn array(&self, reply_of: fn(&Json) -> Reply) -> Reply {
        let replies = self
            .values
            .iter()
            .map(|value| value.as_ref().map_or(Reply::Nil, reply_of));
        Reply::Array(replies.collect())
    }
}

/// Changes all matches of a path. `added` are the arguments that each of them gets a copy of.
fn edit(
    json: &mut JsonCall<'_, '_>,
    path: Path,
    added: &[Bytes],
    event: &'static str,
    change: Change<'_>,
) -> Result<Results, Refusal> {
    let stored = json.document(1)?.ok_or(NO_KEY)?;
    let mut document = json.editable(&stored)?;
    let matches = path.select(&stored, json.work)?;
    json.check_copies(added, matches.len())?;
    let mut values = vec![None; matches.len()];
    let mut targets = Vec::from_iter(matches.into_iter().map(|found| found.positions).enumerate());
    // Descendants come first, because a change of an array shifts the positions that lead to them.
    targets.sort_by_key(|(_, positions)| Reverse(positions.len()));
    for (number, positions) in targets {
        if let Some(target) = document.descendant_mut(&positions, json.work)? {
            if let Json::Array(elements) = target {
                json.work.spend(elements.len())?;
            }
            values[number] = change(target)?;
        }
    }
    if values.iter().any(Option::is_some) {
        json.store(1, &document, event)?;
    }
    Ok(Results { path, values })
}

fn length(length: usize) -> Option<Json> {
    Some(Json::Number(length.into()))
}

fn as_reply(scalar: &Json) -> Reply {
    scalar_reply(Text(&scalar.text()))
}

fn as_text(value: &Json) -> Reply {
    Reply::Bulk(value.text().into())
}

pub(super) fn toggle(json: &mut JsonCall<'_, '_>) -> Outcome {
    let results = edit(json, json.path(2)?, &[], "json.toggle", &|target| {
        let Json::Boolean(value) = target else {
            return Ok(None);
        };
        *value = !*value;
        Ok(Some(target.clone()))
    })?;
    if results.path.is_legacy {
        return results.reply("a bool", as_text);
    }
    Ok(results.array(|value| Reply::Integer((*value == Json::Boolean(true)).into())))
}

/// Two integers give an integer. An overflow is an error.
fn calculate(
    json: &mut JsonCall<'_, '_>,
    event: &'static str,
    on_integers: fn(i64, i64) -> Option<i64>,
    on_floats: fn(f64, f64) -> f64,
) -> Outcome {
    let operand = json.value(3)?;
    let results = edit(json, json.path(2)?, &[], event, &|target| {
        let Json::Number(number) = target else {
            return Ok(None);
        };
        let Json::Number(operand) = &operand else {
            return Err("ERR bad input number".into());
        };
        *number = match number.as_i64().zip(operand.as_i64()) {
            Some((left, right)) => on_integers(left, right)
                .ok_or("ERR result is not a 64-bit integer")?
                .into(),
            None => {
                let floats = number.as_f64().zip(operand.as_f64());
                let result =
                    floats.and_then(|(left, right)| Number::from_f64(on_floats(left, right)));
                result.ok_or("ERR result is not a number")?
            }
        };
        Ok(Some(target.clone()))
    })?;
    let resp3 = results.array(as_reply);
    let resp2 = if results.path.is_legacy {
        results.reply("a number", as_text)?
    } else {
        as_text(&Json::Array(
            results
                .values
                .into_iter()
                .map(Option::unwrap_or_default)
                .collect(),
        ))
    };
    Ok(Reply::by_protocol(resp2, resp3))
}

pub(super) fn add(json: &mut JsonCall<'_, '_>) -> Outcome {
    calculate(json, "json.numincrby", i64::checked_add, |left, right| {
        left + right
    })
}

pub(super) fn multiply(json: &mut JsonCall<'_, '_>) -> Outcome {
    calculate(json, "json.nummultby", i64::checked_mul, |left, right| {
        left * right
    })
}

pub(super) fn raise(json: &mut JsonCall<'_, '_>) -> Outcome {
    let power = |base: i64, exponent: i64| base.checked_pow(exponent.try_into().ok()?);
    calculate(json, "json.numpowby", power, f64::powf)
}

pub(super) fn append_text(json: &mut JsonCall<'_, '_>) -> Outcome {
    json.expect_at_most(4)?;
    let last = json.call.len() - 1;
    let path = if last == 3 {
        json.path(2)?
    } else {
        Path::parse(b".")?
    };
    let Json::String(suffix) = json.value(last)? else {
        return Err("ERR the value to append must be a JSON string".into());
    };
    let results = edit(
        json,
        path,
        json.call.rest(last),
        "json.strappend",
        &|target| {
            let Json::String(text) = target else {
                return Ok(None);
            };
            text.push_str(&suffix);
            Ok(length(text.len()))
        },
    )?;
    results.reply("a string", as_reply)
}

/// Inserts the arguments from `first` on at an index, or at the end.
fn insert(
    json: &mut JsonCall<'_, '_>,
    index: Option<i64>,
    first: usize,
    event: &'static str,
) -> Outcome {
    let added: Vec<Json> = (first..json.call.len())
        .map(|at| json.value(at))
        .collect::<Result<_, _>>()?;
    let results = edit(
        json,
        json.path(2)?,
        json.call.rest(first),
        event,
        &|target| {
            let Json::Array(elements) = target else {
                return Ok(None);
            };
            if index.is_some_and(|index| index.unsigned_abs() > elements.len() as u64) {
                return Err("ERR index out of bounds".into());
            }
            let position = clamped(index.unwrap_or(i64::MAX), elements.len());
            let tail = elements.split_off(position);
            elements.extend_from_slice(&added);
            elements.extend(tail);
            Ok(length(elements.len()))
        },
    )?;
    results.reply("an array", as_reply)
}

pub(super) fn append_elements(json: &mut JsonCall<'_, '_>) -> Outcome {
    insert(json, None, 3, "json.arrappend")
}

pub(super) fn insert_elements(json: &mut JsonCall<'_, '_>) -> Outcome {
    insert(json, Some(json.call.integer(3)?), 4, "json.arrinsert")
}

pub(super) fn pop(json: &mut JsonCall<'_, '_>) -> Outcome {
    json.expect_at_most(4)?;
    let index = if json.call.len() == 4 {
        json.call.integer(3)?
    } else {
        -1
    };
    // The result is an array of what was removed, which tells a `null` from nothing.
    let results = edit(json, json.path(2)?, &[], "json.arrpop", &|target| {
        let Json::Array(elements) = target else {
            return Ok(None);
        };
        let last = elements.len().checked_sub(1);
        let removed = last.map(|last| elements.remove(clamped(index, last + 1).min(last)));
        Ok(Some(Json::Array(Vec::from_iter(removed))))
    })?;
    results.reply("an array", |removed| {
        removed.child(0).map_or(Reply::Nil, as_text)
    })
}

pub(super) fn trim(json: &mut JsonCall<'_, '_>) -> Outcome {
    let start = json.call.integer(3)?;
    let stop = json.call.integer(4)?;
    let results = edit(json, json.path(2)?, &[], "json.arrtrim", &|target| {
        let Json::Array(elements) = target else {
            return Ok(None);
        };
        let stop = clamped(stop, elements.len()) as i64;
        let kept = places_between(start, stop, elements.len());
        elements.truncate(kept.end);
        elements.drain(..kept.start);
        Ok(length(elements.len()))
    })?;
    results.reply("an array", as_reply)
}

pub(super) fn clear(json: &mut JsonCall<'_, '_>) -> Outcome {
    json.expect_at_most(3)?;
    let stored = json.document(1)?.ok_or(NO_KEY)?;
    let mut document = json.editable(&stored)?;
    let mut cleared = 0;
    for positions in outermost(&json.path(2)?, &stored, json.work)? {
        match document.descendant_mut(&positions, json.work)? {
            Some(Json::Array(elements)) if !elements.is_empty() => elements.clear(),
            Some(Json::Object(members)) if !members.is_empty() => members.clear(),
            Some(Json::Number(number)) if number.as_f64() != Some(0.0) => *number = 0.into(),
            _ => continue,
        }
        cleared += 1;
    }
    if cleared > 0 {
        json.store(1, &document, "json.clear")?;
    }
    count_of(cleared)
}

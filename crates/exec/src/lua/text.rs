//! The functions of `string` that Lua's own could not be stopped in: those with patterns, and
//! `rep`.

use std::rc::Rc;

use memchr::memmem;
use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::failure::{bad_argument, failure, stopped};
use super::meter::Meter;
use super::pattern::{Capture, Pattern};

/// Bytes of a string that these functions make, at most.
const STRING_BYTES_MAX: usize = 32 * 1024 * 1024;

const TOO_LARGE: &str = "resulting string too large";

/// Adds the functions to the library.
pub(crate) fn install(lua: &Lua, string: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    let of = |meter: &Rc<Meter>| meter.clone();
    let own = of(meter);
    let find = lua.create_function(move |lua, args: SearchArgs| search(lua, &own, args, true))?;
    let own = of(meter);
    let match_ =
        lua.create_function(move |lua, args: SearchArgs| search(lua, &own, args, false))?;
    let own = of(meter);
    let gsub = lua.create_function(move |lua, args| substitute(lua, &own, args))?;
    let own = of(meter);
    let rep = lua.create_function(move |lua, args| repeat(lua, &own, args))?;
    string.raw_set("find", find)?;
    string.raw_set("match", match_)?;
    string.raw_set("gsub", gsub)?;
    string.raw_set("rep", rep)
}

/// Adds the functions from which the prelude builds `gmatch`.
pub(crate) fn add_gmatch_steps(lua: &Lua, host: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    let own = meter.clone();
    let check = lua.create_function(move |lua, (text, pattern): (LuaString, LuaString)| {
        parse(lua, &own, &pattern.as_bytes(), false)?;
        Ok((text, pattern))
    })?;
    host.raw_set("check_gmatch", check)?;
    let own = meter.clone();
    let next = lua.create_function(move |lua, args| next_match(lua, &own, args))?;
    host.raw_set("next_match", next)
}

fn parse(lua: &Lua, meter: &Meter, pattern: &[u8], may_anchor: bool) -> mlua::Result<Pattern> {
    meter.charge(pattern.len()).map_err(stopped)?;
    Pattern::parse(pattern, may_anchor).map_err(|why| failure(lua, why))
}

/// The text, the pattern, where to begin, and whether the pattern is plain text.
type SearchArgs = (LuaString, LuaString, Option<i64>, Option<bool>);

fn search(
    lua: &Lua,
    meter: &Meter,
    (text, pattern, init, is_plain): SearchArgs,
    is_find: bool,
) -> mlua::Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let length = text.len();
    let start = match init.unwrap_or(1) {
        from_end @ ..0 => {
            let back = usize::try_from(from_end.unsigned_abs()).unwrap_or(usize::MAX);
            length.saturating_sub(back)
        }
        init => usize::try_from(init - 1).unwrap_or(0).min(length),
    };
    meter.charge(pattern.len() / 64).map_err(stopped)?;
    let is_plain =
        is_plain.unwrap_or(false) || !pattern.iter().any(|it| b"^$*+?.([%-".contains(it));
    if is_find && is_plain {
        let found = memmem::find(&text[start..], &pattern);
        let passed = found.unwrap_or(length - start);
        meter.charge(passed / 64).map_err(stopped)?;
        let Some(at) = found else {
            return Ok(MultiValue::from_iter([Value::Nil]));
        };
        let ends = [start + at + 1, start + at + pattern.len()];
        return Ok(ends.into_iter().map(place).collect());
    }
    let pattern = parse(lua, meter, &pattern, true)?;
    for at in start..=length {
        let Some((end, captures)) = pattern.match_at(&text, at, meter).map_err(stopped)? else {
            match pattern.is_anchored {
                true => break,
                false => continue,
            }
        };
        let mut found = Vec::with_capacity(captures.len() + 2);
        if is_find {
            found.extend([place(at + 1), place(end)]);
        } else if captures.is_empty() {
            found.push(Value::String(lua.create_string(&text[at..end])?));
        }
        for capture in captures {
            found.push(value_of(lua, &text, capture)?);
        }
        return Ok(found.into_iter().collect());
    }
    Ok(MultiValue::from_iter([Value::Nil]))
}

fn place(at: usize) -> Value {
    Value::Number(at as f64)
}

fn value_of(lua: &Lua, text: &[u8], capture: Capture) -> mlua::Result<Value> {
    Ok(match capture {
        Capture::Part(start, end) => Value::String(lua.create_string(&text[start..end])?),
        Capture::Place(at) => place(at + 1),
    })
}

/// One step of `gmatch`: the offset at which the next step begins, and the captures, if any.
fn next_match(
    lua: &Lua,
    meter: &Meter,
    (text, pattern, from): (LuaString, LuaString, usize),
) -> mlua::Result<(usize, MultiValue)> {
    let text = text.as_bytes();
    let pattern = parse(lua, meter, &pattern.as_bytes(), false)?;
    for at in from..=text.len() {
        if let Some((end, captures)) = pattern.match_at(&text, at, meter).map_err(stopped)? {
            let whole = [Capture::Part(at, end)];
            let captures = match captures.is_empty() {
                true => &whole[..],
                false => &captures,
            };
            let values = captures
                .iter()
                .map(|capture| value_of(lua, &text, *capture));
            let values = values.collect::<mlua::Result<_>>()?;
            return Ok((end + usize::from(end == at), values));
        }
    }
    Ok((text.len() + 1, MultiValue::new()))
}

/// The text, the pattern, what comes instead, and how often at most.
type SubstituteArgs = (LuaString, LuaString, Value, Option<i64>);

fn substitute(
    lua: &Lua,
    meter: &Meter,
    (text, pattern, by, times): SubstituteArgs,
) -> mlua::Result<(LuaString, usize)> {
    let by = match by {
        Value::Integer(_) | Value::Number(_) => {
            lua.coerce_string(by)?.map_or(Value::Nil, Value::String)
        }
        Value::String(_) | Value::Table(_) | Value::Function(_) => by,
        _ => {
            return Err(bad_argument(
                lua,
                3,
                "gsub",
                "string/function/table expected",
            ));
        }
    };
    let text = text.as_bytes();
    let pattern = parse(lua, meter, &pattern.as_bytes(), true)?;
    let times = times.map_or(usize::MAX, |times| usize::try_from(times).unwrap_or(0));
    let (mut result, mut at, mut count) = (Vec::with_capacity(text.len()), 0, 0);
    while count < times {
        let matched = pattern.match_at(&text, at, meter).map_err(stopped)?;
        let mut end = at;
        if let Some((matched_end, captures)) = matched {
            (count, end) = (count + 1, matched_end);
            replace(lua, &mut result, &text, (at, end), &captures, &by)?;
            meter.charge(result.len() / 65_536).map_err(stopped)?;
            meter.fit(result.len()).map_err(stopped)?;
            if result.len() > STRING_BYTES_MAX {
                return Err(failure(lua, meter.over_limit(TOO_LARGE)));
            }
        }
        if end > at {
            at = end;
        } else if let Some(byte) = text.get(at) {
            result.push(*byte);
            at += 1;
        } else {
            break;
        }
        if pattern.is_anchored {
            break;
        }
    }
    result.extend_from_slice(text.get(at..).unwrap_or_default());
    Ok((lua.create_string(result)?, count))
}

/// Adds what comes instead of one match.
fn replace(
    lua: &Lua,
    result: &mut Vec<u8>,
    text: &[u8],
    (start, end): (usize, usize),
    captures: &[Capture],
    by: &Value,
) -> mlua::Result<()> {
    let whole = Capture::Part(start, end);
    let first = captures.first().copied().unwrap_or(whole);
    let put = |result: &mut Vec<u8>, capture| match capture {
        Capture::Part(start, end) => result.extend_from_slice(&text[start..end]),
        Capture::Place(at) => result.extend((at + 1).to_string().bytes()),
    };
    let value = match by {
        Value::String(by) => {
            let by = by.as_bytes();
            let mut bytes = by.iter().copied();
            while let Some(byte) = bytes.next() {
                match (byte, byte == b'%') {
                    (_, false) => result.push(byte),
                    _ => match bytes.next().unwrap_or(0) {
                        b'0' => put(result, whole),
                        b'1' => put(result, first),
                        digit @ b'2'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                            Some(capture) => put(result, *capture),
                            None => return Err(failure(lua, "invalid capture index")),
                        },
                        other => result.push(other),
                    },
                }
            }
            return Ok(());
        }
        Value::Table(by) => by.get(value_of(lua, text, first)?)?,
        Value::Function(by) => {
            let whole = [whole];
            let captures = if captures.is_empty() {
                &whole
            } else {
                captures
            };
            let values = captures.iter().map(|capture| value_of(lua, text, *capture));
            by.call(values.collect::<mlua::Result<MultiValue>>()?)?
        }
        _ => Value::Nil,
    };
    match value {
        Value::Nil | Value::Boolean(false) => put(result, whole),
        Value::String(value) => result.extend_from_slice(&value.as_bytes()),
        Value::Integer(_) | Value::Number(_) => {
            let text = lua.coerce_string(value)?;
            result.extend_from_slice(&text.map_or_else(Vec::new, |text| text.as_bytes().to_vec()));
        }
        other => {
            let why = format!("invalid replacement value (a {})", other.type_name());
            return Err(failure(lua, &why));
        }
    }
    Ok(())
}

fn repeat(lua: &Lua, meter: &Meter, (text, times): (LuaString, i64)) -> mlua::Result<LuaString> {
    let text = text.as_bytes();
    let times = usize::try_from(times).unwrap_or(0);
    match text.len().checked_mul(times) {
        Some(0) => lua.create_string(""),
        Some(length) if length <= STRING_BYTES_MAX => {
            meter.charge(length / 64).map_err(stopped)?;
            meter.fit(length).map_err(stopped)?;
            lua.create_string(text.repeat(times))
        }
        _ => Err(failure(lua, meter.over_limit(TOO_LARGE))),
    }
}

//! The library `cmsgpack`.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value, Variadic};
use rmp::{Marker, decode, encode};

use super::failure::{failure, stopped};
use super::meter::Meter;

/// Tables within tables that are packed, at most; what lies deeper is `nil`.
const DEPTH_MAX: usize = 16;

/// Lists within lists that are unpacked, at most.
const READ_DEPTH_MAX: usize = 128;

const TOO_DEEP: &str = "MessagePack input has too many tables within tables.";

/// Why something cannot be read.
enum Wrong {
    TooShort,
    Malformed,
    Lua(mlua::Error),
}

impl From<mlua::Error> for Wrong {
    fn from(error: mlua::Error) -> Wrong {
        Wrong::Lua(error)
    }
}

pub(crate) fn library(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let own = meter.clone();
    let pack = lua.create_function(move |lua, values: Variadic<Value>| {
        if values.is_empty() {
            return Err(failure(lua, "MessagePack pack needs input."));
        }
        let mut out = Vec::new();
        for value in values.iter() {
            write(&own, &mut out, value, 0)?;
        }
        lua.create_string(out)
    })?;
    library.raw_set("pack", pack)?;
    let own = meter.clone();
    let unpack = lua.create_function(move |lua, text: LuaString| {
        let (values, _) = read_all(lua, &own, &text.as_bytes(), usize::MAX)?;
        Ok(MultiValue::from_iter(values))
    })?;
    library.raw_set("unpack", unpack)?;
    let own = meter.clone();
    let unpack_one = lua.create_function(move |lua, (text, at): (LuaString, Option<i64>)| {
        read_from(lua, &own, &text.as_bytes(), 1, at)
    })?;
    library.raw_set("unpack_one", unpack_one)?;
    let own = meter.clone();
    let unpack_limit = lua.create_function(
        move |lua, (text, limit, at): (LuaString, i64, Option<i64>)| {
            let limit = usize::try_from(limit).unwrap_or(0);
            read_from(lua, &own, &text.as_bytes(), limit, at)
        },
    )?;
    library.raw_set("unpack_limit", unpack_limit)?;
    Ok(library)
}

fn write(meter: &Meter, out: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
    meter.charge(10).map_err(stopped)?;
    meter.fit(out.len()).map_err(stopped)?;
    // Nothing fails that writes to memory.
    let written = match value {
        Value::Boolean(value) => encode::write_bool(out, *value).map(drop),
        Value::Integer(number) => encode::write_sint(out, *number)
            .map(drop)
            .map_err(Into::into),
        Value::Number(number) => {
            write_number(out, *number);
            Ok(())
        }
        Value::String(text) => {
            let text = text.as_bytes();
            meter.charge(text.len() / 4).map_err(stopped)?;
            let head = encode::write_str_len(out, text.len() as u32).map(drop);
            out.extend_from_slice(&text);
            head.map_err(Into::into)
        }
        Value::Table(table) if depth < DEPTH_MAX => return write_table(meter, out, table, depth),
        _ => encode::write_nil(out),
    };
    written.map_err(mlua::Error::external)
}

fn write_number(out: &mut Vec<u8>, number: f64) {
    let whole = number as i64;
    // What the other end reads has to be the same number.
    #[allow(clippy::float_cmp, reason = "exactly this is asked")]
    let written = if whole as f64 == number && whole != i64::MAX {
        encode::write_sint(out, whole).is_ok()
    } else if f64::from(number as f32) == number {
        encode::write_f32(out, number as f32).is_ok()
    } else {
        encode::write_f64(out, number).is_ok()
    };
    debug_assert!(written);
}

fn write_table(meter: &Meter, out: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
    let (mut items, mut last, mut is_list) = (0_u32, 0, true);
    table.for_each(|name: Value, _: Value| {
        let place = match name {
            Value::Integer(place) => u32::try_from(place).unwrap_or(0),
            _ => 0,
        };
        (items, last) = (items + 1, last.max(place));
        is_list &= place > 0;
        Ok(())
    })?;
    meter.charge(items as usize).map_err(stopped)?;
    if is_list && last == items {
        encode::write_array_len(out, items).map_err(mlua::Error::external)?;
        for place in 1..=items {
            write(meter, out, &table.raw_get(place)?, depth + 1)?;
        }
        return Ok(());
    }
    encode::write_map_len(out, items).map_err(mlua::Error::external)?;
    table.for_each(|name: Value, value: Value| {
        write(meter, out, &name, depth + 1)?;
        write(meter, out, &value, depth + 1)
    })
}

/// As `unpack_one` and `unpack_limit` answer: where the rest begins, or -1, and the values.
fn read_from(
    lua: &Lua,
    meter: &Meter,
    text: &[u8],
    limit: usize,
    at: Option<i64>,
) -> mlua::Result<MultiValue> {
    let at = usize::try_from(at.unwrap_or(0)).ok();
    let Some(rest) = at.and_then(|at| text.get(at..)) else {
        return Err(failure(lua, "Start offset is not within the input."));
    };
    // Without a limit and an offset, Redis answers as `unpack` does.
    if (limit, at) == (0, Some(0)) {
        let (values, _) = read_all(lua, meter, rest, usize::MAX)?;
        return Ok(MultiValue::from_iter(values));
    }
    let (values, left) = read_all(lua, meter, rest, limit)?;
    let next = match left {
        0 => -1,
        left => (text.len() - left) as i64,
    };
    Ok(MultiValue::from_iter(
        std::iter::once(Value::Number(next as f64)).chain(values),
    ))
}

/// Reads so many values, at most, and says how many bytes are left.
fn read_all(
    lua: &Lua,
    meter: &Meter,
    mut text: &[u8],
    limit: usize,
) -> mlua::Result<(Vec<Value>, usize)> {
    meter.charge(text.len() / 4).map_err(stopped)?;
    let mut values = Vec::new();
    while !text.is_empty() && values.len() < limit {
        values.push(read(lua, meter, &mut text, 0).map_err(|wrong| match wrong {
            Wrong::TooShort => failure(lua, "Missing bytes in input."),
            Wrong::Malformed => failure(lua, "Bad data format in input."),
            Wrong::Lua(error) => error,
        })?);
    }
    Ok((values, text.len()))
}

fn read(lua: &Lua, meter: &Meter, text: &mut &[u8], depth: usize) -> Result<Value, Wrong> {
    meter.charge(10).map_err(stopped)?;
    if depth > READ_DEPTH_MAX {
        return Err(failure(lua, meter.over_limit(TOO_DEEP)).into());
    }
    let mut ahead = *text;
    let marker = decode::read_marker(&mut ahead).map_err(|_| Wrong::TooShort)?;
    let length = |read: Result<u32, _>| match read {
        Ok(length) => Ok(length as usize),
        Err(decode::ValueReadError::TypeMismatch(_)) => Err(Wrong::Malformed),
        Err(_) => Err(Wrong::TooShort),
    };
    Ok(match marker {
        Marker::Null => {
            *text = ahead;
            Value::Nil
        }
        Marker::True | Marker::False => {
            *text = ahead;
            Value::Boolean(marker == Marker::True)
        }
        Marker::F32 => {
            let number = decode::read_f32(text).map_err(|_| Wrong::TooShort)?;
            Value::Number(number.into())
        }
        Marker::F64 => Value::Number(decode::read_f64(text).map_err(|_| Wrong::TooShort)?),
        // Greater than any signed one.
        Marker::U64 => Value::Number(decode::read_u64(text).map_err(|_| Wrong::TooShort)? as f64),
        Marker::FixPos(_)
        | Marker::FixNeg(_)
        | Marker::U8
        | Marker::U16
        | Marker::U32
        | Marker::I8
        | Marker::I16
        | Marker::I32
        | Marker::I64 => {
            let number: i64 = decode::read_int(text).map_err(|_| Wrong::TooShort)?;
            Value::Number(number as f64)
        }
        Marker::FixStr(_)
        | Marker::Str8
        | Marker::Str16
        | Marker::Str32
        | Marker::Bin8
        | Marker::Bin16
        | Marker::Bin32 => {
            let bytes = match marker {
                Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => length(decode::read_bin_len(text))?,
                _ => length(decode::read_str_len(text))?,
            };
            let string = text.get(..bytes).ok_or(Wrong::TooShort)?;
            *text = &text[bytes..];
            Value::String(lua.create_string(string)?)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let items = length(decode::read_array_len(text))?;
            let table = lua.create_table()?;
            for place in 1..=items {
                table.raw_set(place, read(lua, meter, text, depth + 1)?)?;
            }
            Value::Table(table)
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let entries = length(decode::read_map_len(text))?;
            let table = lua.create_table()?;
            for _ in 0..entries {
                let name = read(lua, meter, text, depth + 1)?;
                let value = read(lua, meter, text, depth + 1)?;
                if name.is_nil() {
                    return Err(Wrong::Malformed);
                }
                table.raw_set(name, value)?;
            }
            Value::Table(table)
        }
        _ => return Err(Wrong::Malformed),
    })
}

//! The library `cjson`.

use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value};

use super::failure::{failure, stopped};
use super::meter::Meter;
use super::number;

/// Tables within tables, at most.
const DEPTH_MAX: usize = 128;

/// A list may have so many places, or twice as many as items: further gaps are taken for a mistake.
const PLACES_SAFE: usize = 10;

/// What a byte of text may take once it is decoded, about.
const DECODED_BYTES: usize = 16;

pub(crate) fn library(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("null", Value::NULL)?;
    let own = meter.clone();
    let encode = lua.create_function(move |lua, value: Value| {
        let mut text = Vec::new();
        let encoder = Encoder { lua, meter: &own };
        encoder.write(&mut text, &value, 0)?;
        lua.create_string(text)
    })?;
    library.raw_set("encode", encode)?;
    let meter = meter.clone();
    let decode = lua.create_function(move |lua, text: LuaString| {
        let text = text.as_bytes();
        meter.charge(text.len() / 4).map_err(stopped)?;
        meter.fit(text.len() * DECODED_BYTES).map_err(stopped)?;
        match serde_json::from_slice(&text) {
            Ok(value) => to_lua(lua, value),
            Err(error) => Err(failure(lua, &format!("this is not JSON: {error}"))),
        }
    })?;
    library.raw_set("decode", decode)?;
    Ok(library)
}

fn to_lua(lua: &Lua, value: serde_json::Value) -> mlua::Result<Value> {
    Ok(match value {
        serde_json::Value::Null => Value::NULL,
        serde_json::Value::Bool(value) => Value::Boolean(value),
        serde_json::Value::Number(number) => Value::Number(number.as_f64().unwrap_or(f64::NAN)),
        serde_json::Value::String(text) => Value::String(lua.create_string(text)?),
        serde_json::Value::Array(items) => {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for (index, item) in (1..).zip(items) {
                table.raw_set(index, to_lua(lua, item)?)?;
            }
            Value::Table(table)
        }
        serde_json::Value::Object(fields) => {
            let table = lua.create_table_with_capacity(0, fields.len())?;
            for (name, value) in fields {
                table.raw_set(name, to_lua(lua, value)?)?;
            }
            Value::Table(table)
        }
    })
}

struct Encoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
}

impl Encoder<'_> {
    fn refuse<T>(&self, why: &str) -> mlua::Result<T> {
        Err(failure(self.lua, &format!("Cannot serialise{why}")))
    }

    fn write(&self, text: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
        self.meter.charge(10).map_err(stopped)?;
        self.meter.fit(text.len()).map_err(stopped)?;
        match value {
            Value::Nil => text.extend(b"null"),
            value if *value == Value::NULL => text.extend(b"null"),
            Value::Boolean(true) => text.extend(b"true"),
            Value::Boolean(false) => text.extend(b"false"),
            Value::Integer(number) => self.write_number(text, *number as f64)?,
            Value::Number(number) => self.write_number(text, *number)?,
            Value::String(string) => self.write_string(text, &string.as_bytes())?,
            Value::Table(_) if depth == DEPTH_MAX => {
                return self.refuse(&format!(", excessive nesting ({})", depth + 1));
            }
            Value::Table(table) => match self.places(table)? {
                Some(places) => {
                    text.push(b'[');
                    for place in 1..=places {
                        if place > 1 {
                            text.push(b',');
                        }
                        self.write(text, &table.raw_get(place)?, depth + 1)?;
                    }
                    text.push(b']');
                }
                None => self.write_fields(text, table, depth)?,
            },
            other => return self.refuse(&format!(" {}: type not supported", other.type_name())),
        }
        Ok(())
    }

    fn write_number(&self, text: &mut Vec<u8>, number: f64) -> mlua::Result<()> {
        if !number.is_finite() {
            return self.refuse(" number: must not be NaN or Inf");
        }
        text.extend(number::text_of(number, 14).bytes());
        Ok(())
    }

    fn write_string(&self, text: &mut Vec<u8>, string: &[u8]) -> mlua::Result<()> {
        self.meter.charge(string.len() / 4).map_err(stopped)?;
        text.push(b'"');
        for byte in string {
            match byte {
                b'"' | b'\\' | b'/' => text.extend([b'\\', *byte]),
                8 => text.extend(b"\\b"),
                9 => text.extend(b"\\t"),
                10 => text.extend(b"\\n"),
                12 => text.extend(b"\\f"),
                13 => text.extend(b"\\r"),
                0..32 | 127 => text.extend(format!("\\u{byte:04x}").bytes()),
                _ => text.push(*byte),
            }
        }
        text.push(b'"');
        Ok(())
    }

    fn write_fields(&self, text: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
        text.push(b'{');
        let mut is_first = true;
        table.for_each(|name: Value, value: Value| {
            if !std::mem::replace(&mut is_first, false) {
                text.push(b',');
            }
            let name = match name {
                Value::String(name) => name.as_bytes().to_vec(),
                Value::Integer(number) => number.to_string().into_bytes(),
                Value::Number(number) => number::text_of(number, 14).into_bytes(),
                _ => return self.refuse(" table: table key must be a number or string"),
            };
            self.write_string(text, &name)?;
            text.push(b':');
            self.write(text, &value, depth + 1)
        })?;
        text.push(b'}');
        Ok(())
    }

    /// How many places a list has. `None`: the table is none, or has nothing.
    fn places(&self, table: &Table) -> mlua::Result<Option<usize>> {
        let (mut items, mut places, mut is_list) = (0, 0, true);
        table.for_each(|name: Value, _: Value| {
            let place = match name {
                Value::Integer(place) => usize::try_from(place).unwrap_or(0),
                _ => 0,
            };
            (items, places) = (items + 1, places.max(place));
            is_list &= place > 0;
            Ok(())
        })?;
        self.meter.charge(items).map_err(stopped)?;
        if !is_list || items == 0 {
            return Ok(None);
        }
        if places > PLACES_SAFE && places > 2 * items {
            return self.refuse(" table: excessively sparse array");
        }
        Ok(Some(places))
    }
}

//! The library `cjson`.

mod decode;

use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value};

use super::failure::{failure, stopped};
use super::meter::Meter;
use super::number;

/// Tables within tables, at most, as in Redis.
const DEPTH_MAX: usize = 1_000;

/// A list may have so many places, or twice as many as items: further gaps are taken for a mistake.
const PLACES_SAFE: usize = 10;

/// Steps that a value or a token counts for, besides its bytes.
const VALUE_STEPS: usize = 10;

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
        decode::decode(lua, &meter, &text.as_bytes())
    })?;
    library.raw_set("decode", decode)?;
    Ok(library)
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
        self.meter.charge(VALUE_STEPS).map_err(stopped)?;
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
                0..32 | 127 => {
                    // Six bytes for one, and slow.
                    self.meter.charge(VALUE_STEPS).map_err(stopped)?;
                    self.meter.fit(text.len()).map_err(stopped)?;
                    text.extend(format!("\\u{byte:04x}").bytes());
                }
                _ => text.push(*byte),
            }
        }
        text.push(b'"');
        Ok(())
    }

    fn write_name(&self, text: &mut Vec<u8>, name: &Value) -> mlua::Result<()> {
        let number = match name {
            Value::String(name) => return self.write_string(text, &name.as_bytes()),
            Value::Integer(number) => *number as f64,
            Value::Number(number) => *number,
            other => {
                let kind = if other.is_null() {
                    "userdata"
                } else {
                    other.type_name()
                };
                return self.refuse(&format!(" {kind}: table key must be a number or string"));
            }
        };
        text.push(b'"');
        self.write_number(text, number)?;
        text.push(b'"');
        Ok(())
    }

    fn write_fields(&self, text: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
        text.push(b'{');
        // Not `for_each`: that is a call in Lua, of which only 200 can be nested.
        for (index, field) in table.pairs::<Value, Value>().enumerate() {
            let (name, value) = field?;
            if index > 0 {
                text.push(b',');
            }
            self.write_name(text, &name)?;
            text.push(b':');
            self.write(text, &value, depth + 1)?;
        }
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

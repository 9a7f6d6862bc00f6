//! The library `cjson`.

mod decode;
mod settings;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value};

use self::settings::Invalid;
pub(crate) use self::settings::Settings;
use super::failure::{failure, stopped};
use super::meter::Meter;
use super::number;

/// Tables within tables, at most. A script can lower it, but not raise it.
const DEPTH_MAX: usize = 1_000;

/// The field of a metatable that makes its table an array, even if it is empty.
const IS_ARRAY: &str = "__is_cjson_array";

/// Steps that `cjson.new` counts for.
const NEW_STEPS: usize = 10_000;

/// Steps that a value or a token counts for, besides its bytes.
const VALUE_STEPS: usize = 10;

pub(crate) fn library(
    lua: &Lua,
    meter: &Rc<Meter>,
    settings: &Rc<Cell<Settings>>,
) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("null", Value::NULL)?;
    library.raw_set("_NAME", "cjson")?;
    library.raw_set("_VERSION", "2.1.0")?;
    let (own, chosen) = (meter.clone(), settings.clone());
    let encode = lua.create_function(move |lua, value: Value| {
        let mut text = Vec::new();
        let encoder = Encoder {
            lua,
            meter: &own,
            settings: chosen.get(),
        };
        encoder.write(&mut text, &value, 0)?;
        lua.create_string(text)
    })?;
    library.raw_set("encode", encode)?;
    let (own, chosen) = (meter.clone(), settings.clone());
    let decode = lua.create_function(move |lua, text: LuaString| {
        decode::decode(lua, &own, chosen.get(), &text.as_bytes())
    })?;
    library.raw_set("decode", decode)?;
    let meter = meter.clone();
    let new = lua.create_function(move |lua, ()| {
        meter.charge(NEW_STEPS).map_err(stopped)?;
        self::library(lua, &meter, &Rc::default())
    })?;
    library.raw_set("new", new)?;
    settings::install(lua, &library, settings)?;
    Ok(library)
}

struct Encoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    settings: Settings,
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
            Value::Table(_) if depth >= self.settings.encode_depth.min(DEPTH_MAX) => {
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

    #[inline(never)]
    fn write_number(&self, text: &mut Vec<u8>, number: f64) -> mlua::Result<()> {
        match self.settings.encode_invalid {
            _ if number.is_finite() => {
                text.extend(number::text_of(number, self.settings.precision).bytes());
            }
            Invalid::Refused => return self.refuse(" number: must not be NaN or Inf"),
            Invalid::Null => text.extend(b"null"),
            Invalid::Written => text.extend(number.to_string().to_lowercase().bytes()),
        }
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
    // Not inlined, to keep the frames of the recursion small.
    #[inline(never)]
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
        let is_marked = |meta: Table| meta.raw_get(IS_ARRAY).unwrap_or(false);
        if table.metatable().is_some_and(is_marked) {
            return Ok(Some(table.raw_len()));
        }
        if !is_list || items == 0 {
            return Ok(None);
        }
        let (ratio, safe) = (self.settings.sparse_ratio, self.settings.sparse_safe);
        if ratio > 0 && places > safe && places > ratio.saturating_mul(items) {
            return match self.settings.converts_sparse {
                true => Ok(None),
                false => self.refuse(" table: excessively sparse array"),
            };
        }
        Ok(Some(places))
    }
}

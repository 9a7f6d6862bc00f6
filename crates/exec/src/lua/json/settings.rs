//! The settings of `cjson`. Each function changes those for which it has arguments, and returns the
//! values that are then in force. Every script begins with the defaults.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLuaMulti, Lua, MultiValue, Table, Value};

use super::DEPTH_MAX;
use crate::lua::failure::bad_argument;

/// The most significant digits of an encoded number.
const PRECISION_MAX: usize = 14;

const NUMBER_MAX: usize = i32::MAX as usize;

/// How NaN and infinity are encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Invalid {
    Refused,
    Written,
    Null,
}

#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// An array that is too sparse is encoded as an object, instead of being refused.
    pub(super) converts_sparse: bool,
    /// An array is too sparse if it has more than this many positions for each item, and more than
    /// `sparse_safe` in all.
    pub(super) sparse_ratio: usize,
    pub(super) sparse_safe: usize,
    pub(super) encode_depth: usize,
    pub(super) decode_depth: usize,
    pub(super) precision: usize,
    pub(super) encode_invalid: Invalid,
    /// Numbers that JSON does not allow are decoded.
    pub(super) decodes_invalid: bool,
    /// Decoded arrays get a metatable, so that an empty one is encoded as an array again.
    pub(super) marks_arrays: bool,
    /// It has no effect.
    keeps_buffer: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            converts_sparse: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth: DEPTH_MAX,
            decode_depth: DEPTH_MAX,
            precision: PRECISION_MAX,
            encode_invalid: Invalid::Refused,
            decodes_invalid: true,
            marks_arrays: false,
            keeps_buffer: true,
        }
    }
}

/// One call of such a function. Positions count from 0.
struct Arguments<'a> {
    lua: &'a Lua,
    name: &'static str,
    values: MultiValue,
}

impl Arguments<'_> {
    fn refuse<T>(&self, at: usize, why: &str) -> mlua::Result<T> {
        Err(bad_argument(self.lua, at + 1, self.name, why))
    }

    fn given(&self, at: usize) -> Option<&Value> {
        self.values.get(at).filter(|value| !value.is_nil())
    }

    fn switch(&self, at: usize, setting: &mut bool) -> mlua::Result<bool> {
        *setting = match self.given(at) {
            None => *setting,
            Some(Value::Boolean(is_on)) => *is_on,
            Some(value) => match self.lua.coerce_string(value.clone())? {
                Some(word) if word == "on" || word == "off" => word == "on",
                Some(word) => {
                    return self.refuse(at, &format!("invalid option '{}'", word.display()));
                }
                None => {
                    return self.refuse(at, &format!("string expected, got {}", value.type_name()));
                }
            },
        };
        Ok(*setting)
    }

    fn number(
        &self,
        at: usize,
        (least, most): (usize, usize),
        setting: &mut usize,
    ) -> mlua::Result<usize> {
        if let Some(value) = self.given(at) {
            let Some(number) = self.lua.coerce_number(value.clone())? else {
                return self.refuse(at, &format!("number expected, got {}", value.type_name()));
            };
            if !(least as f64..=most as f64).contains(&number.trunc()) {
                return self.refuse(at, &format!("expected integer between {least} and {most}"));
            }
            *setting = number as usize;
        }
        Ok(*setting)
    }

    fn returns(&self, values: impl IntoLuaMulti) -> mlua::Result<MultiValue> {
        values.into_lua_multi(self.lua)
    }
}

type Function = fn(&Arguments<'_>, &mut Settings) -> mlua::Result<MultiValue>;

/// The functions, each with the number of its arguments.
const FUNCTIONS: [(&str, usize, Function); 8] = [
    ("encode_sparse_array", 3, |call, it| {
        call.returns((
            call.switch(0, &mut it.converts_sparse)?,
            call.number(1, (0, NUMBER_MAX), &mut it.sparse_ratio)?,
            call.number(2, (0, NUMBER_MAX), &mut it.sparse_safe)?,
        ))
    }),
    ("encode_max_depth", 1, |call, it| {
        call.returns(call.number(0, (1, NUMBER_MAX), &mut it.encode_depth)?)
    }),
    ("decode_max_depth", 1, |call, it| {
        call.returns(call.number(0, (1, NUMBER_MAX), &mut it.decode_depth)?)
    }),
    ("encode_number_precision", 1, |call, it| {
        call.returns(call.number(0, (1, PRECISION_MAX), &mut it.precision)?)
    }),
    ("encode_keep_buffer", 1, |call, it| {
        call.returns(call.switch(0, &mut it.keeps_buffer)?)
    }),
    ("decode_invalid_numbers", 1, |call, it| {
        call.returns(call.switch(0, &mut it.decodes_invalid)?)
    }),
    ("decode_array_with_array_mt", 1, |call, it| {
        call.returns(call.switch(0, &mut it.marks_arrays)?)
    }),
    ("encode_invalid_numbers", 1, |call, it| {
        it.encode_invalid = match call.given(0) {
            None => it.encode_invalid,
            Some(Value::String(word)) if word == "null" => Invalid::Null,
            Some(_) if call.switch(0, &mut false)? => Invalid::Written,
            Some(_) => Invalid::Refused,
        };
        match it.encode_invalid {
            Invalid::Null => call.returns("null"),
            other => call.returns(other == Invalid::Written),
        }
    }),
];

pub(super) fn install(
    lua: &Lua,
    library: &Table,
    settings: &Rc<Cell<Settings>>,
) -> mlua::Result<()> {
    for (name, count, function) in FUNCTIONS {
        let settings = settings.clone();
        let function = lua.create_function(move |lua, values: MultiValue| {
            let call = Arguments { lua, name, values };
            if call.values.len() > count {
                return call.refuse(count, "found too many arguments");
            }
            let mut changed = settings.get();
            function(&call, &mut changed).inspect(|_| settings.set(changed))
        })?;
        library.raw_set(name, function)?;
    }
    Ok(())
}

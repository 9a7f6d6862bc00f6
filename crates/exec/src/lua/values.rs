//! Replies as values of Lua, and the other way round.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Aggregate, Reply, Token, parse_double};
use mlua::{Lua, LuaString, Table, Value};

use super::failure::stopped;
use super::meter::Meter;

/// Lists within lists that a script may return. Nodes accept a few more levels from each other.
pub const REPLY_DEPTH_MAX: usize = 128;

/// Items of all lists that a script returns, at most.
pub const REPLY_ITEMS_MAX: usize = 100_000;

/// Bytes of all strings that a script returns, at most.
pub const REPLY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// What a command answers, for the script, as RESP 2 has it or RESP 3.
pub(crate) fn to_lua(
    lua: &Lua,
    meter: &Meter,
    reply: Reply,
    is_resp3: bool,
) -> mlua::Result<Value> {
    let bytes = match &reply {
        Reply::Encoded(encoded) if is_resp3 && encoded.aggregate != Aggregate::Array => {
            return to_lua(lua, meter, encoded.decode(), is_resp3);
        }
        Reply::Bulk(bytes) => bytes.len(),
        _ => 0,
    };
    meter.charge_value(bytes).map_err(stopped)?;
    let named = |name, value: Value| lua.create_table_from([(name, value)]).map(Value::Table);
    let status = |text: &[u8]| named("ok", Value::String(lua.create_string(text)?));
    let in_twos = |pairs: Vec<(Reply, Reply)>| -> Vec<Reply> {
        let pairs = pairs.into_iter();
        pairs
            .map(|(one, other)| Reply::Array(vec![one, other]))
            .collect()
    };
    let list = |replies: Vec<Reply>| -> mlua::Result<Value> {
        let table = lua.create_table_with_capacity(replies.len(), 0)?;
        for (index, reply) in (1..).zip(replies) {
            table.raw_set(index, to_lua(lua, meter, reply, is_resp3)?)?;
        }
        Ok(Value::Table(table))
    };
    Ok(match reply {
        Reply::Nil | Reply::NilArray if is_resp3 => Value::Nil,
        Reply::Double(text) if is_resp3 => named(
            "double",
            Value::Number(parse_double(&text).unwrap_or(f64::NAN)),
        )?,
        Reply::Pairs(pairs) if is_resp3 => list(in_twos(pairs))?,
        Reply::Map(pairs) | Reply::ByKey(pairs) if is_resp3 => {
            let map = lua.create_table()?;
            for (name, value) in pairs {
                map.raw_set(
                    to_lua(lua, meter, name, true)?,
                    to_lua(lua, meter, value, true)?,
                )?;
            }
            named("map", Value::Table(map))?
        }
        Reply::Set(members) if is_resp3 => {
            let set = lua.create_table()?;
            for member in members {
                set.raw_set(to_lua(lua, meter, member, true)?, true)?;
            }
            named("set", Value::Table(set))?
        }
        Reply::Shaped(shape, parts) => {
            to_lua(lua, meter, shape.arrange(parts, is_resp3), is_resp3)?
        }
        Reply::Encoded(encoded) => {
            let length = encoded.length as usize;
            Value::Table(list_of_tokens(lua, meter, length, &mut encoded.tokens())?)
        }
        Reply::Ok => status(b"OK")?,
        Reply::Status(text) => status(text.as_bytes())?,
        Reply::Line(text) => status(&text)?,
        Reply::Nil | Reply::NilArray => Value::Boolean(false),
        Reply::Integer(number) => Value::Number(number as f64),
        Reply::Boolean(yes) => Value::Boolean(yes),
        Reply::Bulk(bytes)
        | Reply::Double(bytes)
        | Reply::BigNumber(bytes)
        | Reply::Verbatim(_, bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Error(text) => Value::Table(error(lua, &text)?),
        Reply::Array(replies) | Reply::Push(replies) | Reply::Set(replies) => list(replies)?,
        Reply::ByKey(pairs) => list(in_twos(pairs))?,
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            let both = pairs.into_iter().flat_map(|(one, other)| [one, other]);
            list(both.collect())?
        }
    })
}

/// A list of the next elements of an encoded reply.
fn list_of_tokens<'a>(
    lua: &Lua,
    meter: &Meter,
    length: usize,
    tokens: &mut impl Iterator<Item = Token<'a>>,
) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(length, 0)?;
    for index in 1..=length {
        let value = match tokens.next() {
            Some(Token::String(string)) => {
                meter.charge_value(string.len()).map_err(stopped)?;
                Value::String(lua.create_string(string)?)
            }
            Some(Token::Array(length)) => {
                meter.charge_value(0).map_err(stopped)?;
                Value::Table(list_of_tokens(lua, meter, length, tokens)?)
            }
            None => break,
        };
        table.raw_seti(index, value)?;
    }
    Ok(table)
}

/// An error as scripts see it.
pub(crate) fn error(lua: &Lua, text: &str) -> mlua::Result<Table> {
    lua.create_table_from([("err", text)])
}

/// Bytes of an error that a client hears, at most; the rest is cut off.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// Text of a client's script in an error: on one line.
pub(crate) fn on_one_line(text: &[u8]) -> Cow<'static, str> {
    String::from_utf8_lossy(&text[..text.len().min(ERROR_BYTES_MAX)])
        .replace(['\r', '\n'], " ")
        .into()
}

/// Why what a script returns cannot become a reply.
pub(crate) enum Unfit {
    /// It exceeds a limit on replies.
    Limit(&'static str),
    /// Reading it has failed, or the script was stopped meanwhile.
    Lua(mlua::Error),
}

impl From<mlua::Error> for Unfit {
    fn from(error: mlua::Error) -> Unfit {
        Unfit::Lua(error)
    }
}

/// The string in a field of a table, if it holds one.
fn string_at(table: &Table, name: &str) -> mlua::Result<Option<LuaString>> {
    Ok(match table.raw_get(name)? {
        Value::String(text) => Some(text),
        _ => None,
    })
}

/// The table in a field of a table, if it holds one.
fn table_at(table: &Table, name: &str) -> mlua::Result<Option<Table>> {
    Ok(match table.raw_get(name)? {
        Value::Table(inner) => Some(inner),
        _ => None,
    })
}

/// What is left for the reply that is being made.
pub(crate) struct Room<'a> {
    pub(crate) meter: &'a Meter,
    pub(crate) items: usize,
    pub(crate) bytes: usize,
    /// The script has asked for RESP 3: `false` is not nil then.
    pub(crate) is_resp3: bool,
}

impl Room<'_> {
    /// What a script returns, for the client.
    ///
    /// # Errors
    /// It is too large, lists hold each other, or a part of it cannot be read.
    pub(crate) fn reply_of(&mut self, value: &Value, depth: usize) -> Result<Reply, Unfit> {
        let Some(items) = self.items.checked_sub(1) else {
            return Err(Unfit::Limit(
                "ERR the reply of the script has too many items",
            ));
        };
        self.items = items;
        self.meter.charge_value(0).map_err(stopped)?;
        Ok(match value {
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(truncated(*number)),
            Value::Boolean(yes) if self.is_resp3 => Reply::Boolean(*yes),
            Value::Boolean(true) => Reply::Integer(1),
            Value::String(text) => Reply::Bulk(self.bytes_of(&text.as_bytes())?),
            Value::Table(table) => return self.list_of(table, depth),
            _ => Reply::Nil,
        })
    }

    fn bytes_of(&mut self, text: &[u8]) -> Result<Bytes, Unfit> {
        let Some(bytes) = self.bytes.checked_sub(text.len()) else {
            return Err(Unfit::Limit("ERR the reply of the script is too long"));
        };
        self.bytes = bytes;
        Ok(Bytes::copy_from_slice(text))
    }

    fn list_of(&mut self, table: &Table, depth: usize) -> Result<Reply, Unfit> {
        if let Some(text) = string_at(table, "err")? {
            return Ok(Reply::Error(on_one_line(&self.bytes_of(&text.as_bytes())?)));
        }
        if let Some(text) = string_at(table, "ok")? {
            return Ok(match &*text.as_bytes() {
                b"OK" => Reply::Ok,
                other => Reply::line(&self.bytes_of(other)?),
            });
        }
        match table.raw_get("double")? {
            Value::Number(number) => return Ok(Reply::double(number)),
            Value::Integer(number) => return Ok(Reply::double(number as f64)),
            _ => {}
        }
        if let Some(text) = string_at(table, "big_number")? {
            let text = self.bytes_of(&text.as_bytes())?;
            return Ok(Reply::big_number(&text));
        }
        if let Some(verbatim) = table_at(table, "verbatim_string")?
            && let Some(format) = string_at(&verbatim, "format")?
            && let Some(text) = string_at(&verbatim, "string")?
        {
            let format = std::array::from_fn(|at| *format.as_bytes().get(at).unwrap_or(&b' '));
            let text = self.bytes_of(&text.as_bytes())?;
            return Ok(Reply::Verbatim(format, text));
        }
        if depth >= REPLY_DEPTH_MAX {
            return Err(Unfit::Limit(
                "ERR the reply of the script is nested too deeply",
            ));
        }
        if let Some(map) = table_at(table, "map")? {
            let mut reply = |value| self.reply_of(&value, depth + 1);
            let pairs = map.pairs().map(|pair| {
                let (name, value) = pair?;
                Ok((reply(name)?, reply(value)?))
            });
            return pairs.collect::<Result<_, _>>().map(Reply::Map);
        }
        if let Some(set) = table_at(table, "set")? {
            let members = set.pairs::<Value, Value>();
            let members = members.map(|pair| self.reply_of(&pair?.0, depth + 1));
            return members.collect::<Result<_, _>>().map(Reply::Set);
        }
        let mut replies = Vec::new();
        for index in 1.. {
            match table.raw_get(index)? {
                Value::Nil => break,
                value => replies.push(self.reply_of(&value, depth + 1)?),
            }
        }
        Ok(Reply::Array(replies))
    }
}

/// A number without what is behind the point; what does not fit is the least one.
fn truncated(number: f64) -> i64 {
    match (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&number) {
        true => number as i64,
        false => i64::MIN,
    }
}

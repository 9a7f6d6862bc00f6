//! The library `redis`, but for what `prelude.lua` adds to it.

use bytes::Bytes;
use mds_access::Asked;
use mds_commands::{
    Args, Flags, Handler, Property, Published, Refusal, Reply, Spec, WorkingSet, check_flush,
    double_text, find_public,
};
use mlua::{Lua, MultiValue, Table, Value, Variadic};

use super::answers::Interrupted;
use super::engine::Host;
use super::failure::{refusal, stopped};
use super::meter::Stopped;
use super::{sha1_hex, values};

/// What scripts are told of the version.
const REDIS_VERSION: &str = "7.4.0";
const REDIS_VERSION_NUM: u32 = 0x0007_0400;

/// The version for scripts that were written for Valkey.
const VALKEY_VERSION: &str = "8.0.0";
const VALKEY_VERSION_NUM: u32 = 0x0008_0000;

/// Steps that a line for the log counts for.
const LOG_STEPS: usize = 10_000;

/// Bytes of such a line, at most.
const LOG_BYTES_MAX: usize = 1024;

/// What a word of a command takes beside its bytes, where it is kept.
pub(crate) const WORD_BYTES: usize = 32;

pub(crate) fn library(lua: &Lua, host: &Host) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    for (level, name) in (0..).zip(["DEBUG", "VERBOSE", "NOTICE", "WARNING"]) {
        redis.raw_set(format!("LOG_{name}"), level)?;
    }
    for (name, flags) in [
        ("NONE", 0),
        ("AOF", 1),
        ("SLAVE", 2),
        ("REPLICA", 2),
        ("ALL", 3),
    ] {
        redis.raw_set(format!("REPL_{name}"), flags)?;
    }
    redis.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    redis.raw_set("REDIS_VERSION_NUM", REDIS_VERSION_NUM)?;
    redis.raw_set("SERVER_NAME", "mydatastore")?;
    redis.raw_set("VALKEY_VERSION", VALKEY_VERSION)?;
    redis.raw_set("VALKEY_VERSION_NUM", VALKEY_VERSION_NUM)?;
    // As in Redis outside a debugging session.
    redis.raw_set("breakpoint", lua.create_function(|_, ()| Ok(false))?)?;
    redis.raw_set("debug", lua.create_function(|_, ()| Ok(()))?)?;
    // What a script has written is always what is replicated.
    redis.raw_set("replicate_commands", lua.create_function(|_, ()| Ok(true))?)?;
    redis.raw_set("set_repl", lua.create_function(|_, _: Value| Ok(()))?)?;
    redis.raw_set(
        "status_reply",
        lua.create_function(|lua, text| single(lua, "ok", text))?,
    )?;
    redis.raw_set(
        "error_reply",
        lua.create_function(|lua, text| single(lua, "err", text))?,
    )?;
    let meter = host.meter.clone();
    let sha1hex = lua.create_function(move |lua, mut values: MultiValue| {
        let value = values.pop_front().filter(|_| values.is_empty());
        let value = value.ok_or_else(|| refusal("ERR wrong number of arguments"))?;
        // As in Redis, a value other than a string or a number counts as the empty string.
        let text = lua.coerce_string(value)?.map(|text| text.as_bytes());
        let text = text.as_deref().unwrap_or_default();
        meter.charge(text.len() / 8).map_err(stopped)?;
        Ok(sha1_hex(text))
    })?;
    redis.raw_set("sha1hex", sha1hex)?;
    let is_resp3 = host.is_resp3.clone();
    let setresp = lua.create_function(move |_, version: Option<i64>| {
        is_resp3.set(match version {
            Some(2) => false,
            Some(3) => true,
            _ => return Err(refusal("ERR RESP version must be 2 or 3.")),
        });
        Ok(())
    })?;
    redis.raw_set("setresp", setresp)?;
    let meter = host.meter.clone();
    let log = lua.create_function(move |lua, (level, values): (Value, Variadic<Value>)| {
        if values.is_empty() {
            return Err(refusal("ERR redis.log() requires two arguments or more."));
        }
        meter.charge(LOG_STEPS).map_err(stopped)?;
        let Some(level) = lua.coerce_number(level)? else {
            return Err(refusal("ERR First argument must be a number (log level)."));
        };
        let mut line = Vec::new();
        for value in values {
            // As in Redis, values other than strings and numbers are left out.
            if let Some(text) = lua.coerce_string(value)? {
                line.extend((!line.is_empty()).then_some(b' '));
                let room = LOG_BYTES_MAX.saturating_sub(line.len());
                line.extend(text.as_bytes().iter().take(room));
                line.truncate(LOG_BYTES_MAX);
            }
        }
        // Quoted, so that a script cannot begin a line of the log.
        let text = format!("{:?}", String::from_utf8_lossy(&line));
        match level as i64 {
            0 => tracing::trace!("a script says: {text}"),
            1 => tracing::debug!("a script says: {text}"),
            2 => tracing::info!("a script says: {text}"),
            3 => tracing::warn!("a script says: {text}"),
            _ => return Err(refusal("ERR Invalid log level.")),
        }
        Ok(())
    })?;
    redis.raw_set("log", log)?;
    let own = host.clone();
    let check = lua.create_function(move |_, words: MultiValue| is_permitted(&own, &words))?;
    redis.raw_set("acl_check_cmd", check)?;
    Ok(redis)
}

/// What `redis.status_reply` and `redis.error_reply` return.
fn single(lua: &Lua, name: &str, text: Value) -> mlua::Result<Table> {
    let Value::String(text) = text else {
        return values::error(lua, "ERR wrong number or type of arguments");
    };
    let bytes = text.as_bytes();
    let mut told = bytes.to_vec();
    if name == "err" {
        let bare = bytes.strip_prefix(b"-").unwrap_or(&bytes);
        // An error begins with its code.
        let code: &[u8] = if bare.contains(&b' ') { b"" } else { b"ERR " };
        told = [code, bare].concat();
    }
    lua.create_table_from([(name, lua.create_string(told)?)])
}

/// The words of a command and the bytes that they take, or why these values are none.
fn command_of(
    host: &Host,
    words: &MultiValue,
) -> mlua::Result<Result<(Vec<Bytes>, usize), &'static str>> {
    if words.is_empty() {
        return Ok(Err(NO_COMMAND));
    }
    let mut bytes = words.len() * WORD_BYTES;
    host.meter.fit(bytes).map_err(stopped)?;
    let mut command = Vec::with_capacity(words.len());
    for word in words {
        command.push(match word {
            Value::String(text) => {
                let text = text.as_bytes();
                // Before it is copied: one long string may be all of the words.
                bytes += text.len();
                host.meter.fit(bytes).map_err(stopped)?;
                Bytes::copy_from_slice(&text)
            }
            Value::Integer(whole) => double_text(*whole as f64).into(),
            // The sum has no negative zero.
            Value::Number(number) => double_text(number + 0.0).into(),
            _ => return Ok(Err(NOT_WORDS)),
        });
    }
    Ok(Ok((command, bytes)))
}

/// `redis.acl_check_cmd`: whether the script's user may run a command.
fn is_permitted(host: &Host, words: &MultiValue) -> mlua::Result<bool> {
    let (command, bytes) = command_of(host, words)?.map_err(refusal)?;
    host.meter.charge_value(bytes).map_err(stopped)?;
    let invalid = || refusal("ERR Invalid command passed to redis.acl_check_cmd()");
    let spec = find_public(&command[0]).ok_or_else(invalid)?;
    if !spec.resolve(command.arg(1)).takes(command.len()) {
        return Err(refusal(
            "ERR Wrong number of args for redis.acl_check_cmd()",
        ));
    }
    let asked = Asked::of(&command).filter(|_| spec.check(&command).is_ok());
    let asked = asked.ok_or_else(invalid)?;
    let user = host.user.borrow();
    Ok(user.as_ref().is_none_or(|user| user.check(&asked).is_ok()))
}

/// Carries a command out. Returns its reply, or nil and the error.
pub(crate) fn call(lua: &Lua, host: &Host, words: MultiValue) -> mlua::Result<(Value, Value)> {
    let error = |text: &str| Ok((Value::Nil, Value::Table(values::error(lua, text)?)));
    let (command, bytes) = match command_of(host, &words)? {
        Ok(parsed) => parsed,
        Err(why) => return error(why),
    };
    let mut db = host.db.borrow_mut();
    let spec = find_public(&command[0]);
    let steps = db.steps_of(spec, &command);
    host.meter.charge(steps).map_err(stopped)?;
    let Some(spec) = spec else {
        return error(unserved(&command));
    };
    if spec.resolve(command.arg(1)).has(Flags::NOSCRIPT) {
        return error(NOT_ALLOWED);
    }
    if let Some(user) = &*host.user.borrow()
        && let Some(asked) = Asked::of(&command)
        && let Err(denied) = user.check(&asked)
    {
        let why = user.refusal(asked.command, &denied);
        return error(&format!("ERR ACL failure in script: {why}"));
    }
    if !spec.is_scriptable() {
        return error(NOT_ALLOWED);
    }
    if let Some(trace) = &mut *host.trace.borrow_mut() {
        trace.note(spec, &command);
    }
    if let Handler::Publish | Handler::Spublish = spec.handler {
        let [_, channel, message] = &command[..] else {
            return error("ERR Wrong number of args calling Redis command from script");
        };
        host.meter.hold(bytes).map_err(stopped)?;
        let published = Published {
            channel: channel.clone(),
            message: message.clone(),
            is_sharded: spec.handler == Handler::Spublish,
        };
        return match db.publish(published) {
            Ok(receivers) => {
                let ask = || host.inquiry.borrow_mut().subscribers(spec, channel);
                let count = receivers.map_or_else(ask, Reply::length);
                Ok((values::to_lua(lua, &host.meter, count, false)?, Value::Nil))
            }
            Err(why) => error(&why),
        };
    }
    let length = |db: &WorkingSet| command.get(1).map_or(0, |key| db.string_bytes(key));
    let changes = db.changes();
    let before = length(&db);
    let changed_before = changed_bytes(&db, spec, &command);
    let confined = host
        .user
        .borrow()
        .as_ref()
        .and_then(|user| user.confine(spec, &command));
    let mut outcome = match confined {
        Some(words) => db.run(&words),
        None if spec.is_runnable() => db.run_spec(spec, &command),
        None => inquire(host, spec, &command, &mut db).map_err(stopped)?,
    };
    if let steps @ 1.. = db.take_extra_steps() {
        host.meter.charge(steps).map_err(stopped)?;
    }
    if let Some(why) = db.take_exceeded_limit() {
        host.meter.over_limit(why);
        return Err(stopped(Stopped));
    }
    if db.changes() > changes {
        let (released, held) = changed_before
            .zip(changed_bytes(&db, spec, &command))
            // A few words make a long value, as those of `SETRANGE` do.
            .unwrap_or_else(|| (0, length(&db).saturating_sub(before).max(bytes)));
        db.count_script_write(released, held);
        host.meter.release(released);
        host.meter.hold(held).map_err(stopped)?;
    }
    if !db.missing().is_empty() || db.is_short_of_pages() {
        host.meter.go_on_blind();
        if let Ok(reply) = &mut outcome {
            db.guess_missing_values(reply);
        }
    }
    match outcome {
        Ok(reply) => {
            let reply = values::to_lua(lua, &host.meter, reply, host.is_resp3.get())?;
            Ok((reply, Value::Nil))
        }
        // What a command finds wrong by itself it says in its own words.
        Err(why) if spec.is_runnable() && spec.check(&command).is_ok() => error(&why),
        Err(why)
            if why.starts_with("ERR unknown command") || why.starts_with("ERR unknown sub") =>
        {
            error(unserved(&command))
        }
        Err(why) if why.starts_with("ERR wrong number of arguments for") => {
            error("ERR Wrong number of args calling Redis command from script")
        }
        Err(why) => error(&why),
    }
}

/// The memory of the keys of a command, if it is known because all of them have new values.
fn changed_bytes(db: &WorkingSet, spec: &Spec, command: &[Bytes]) -> Option<usize> {
    let row = spec.resolve(command.arg(1));
    let mut places = row
        .takes(command.len())
        .then(|| row.keys.of(command))?
        .peekable();
    places.peek()?;
    places.map(|place| db.changed_bytes(&command[place])).sum()
}

/// The error for a command that is not served here. Redis may know it, as it does `MOVE`.
fn unserved(command: &[Bytes]) -> &'static str {
    match Asked::of(command).is_some_and(|asked| asked.command.entry().spec.is_none()) {
        true => NOT_ALLOWED,
        false => UNKNOWN,
    }
}

/// Serves a command that has no function.
fn inquire(
    host: &Host,
    spec: &Spec,
    command: &[Bytes],
    db: &mut WorkingSet,
) -> Result<Result<Reply, Refusal>, Stopped> {
    let mut inquiry = host.inquiry.borrow_mut();
    let answered = match spec.handler {
        Handler::FlushDb => Ok(check_flush(command).and_then(|()| db.flush(None))),
        Handler::Keys | Handler::Scan => inquiry.list(command, db),
        _ => match answer_here(spec, command, db).transpose() {
            Some(outcome) => Ok(outcome),
            None => inquiry.ask(spec, command, db),
        },
    };
    host.meter.charge(inquiry.take_steps())?;
    answered.map_err(|Interrupted| {
        // So that the script cannot catch it.
        host.meter.exhaust();
        Stopped
    })
}

/// Checks such a command, and answers it unless that takes a front-end.
fn answer_here(
    spec: &Spec,
    command: &[Bytes],
    db: &mut WorkingSet,
) -> Result<Option<Reply>, Refusal> {
    let row = spec.check(command)?;
    if let Some(property) = Property::parse(command)? {
        return property.of(db, &command[2]).map(Some);
    }
    if let Handler::Wait | Handler::WaitAof = spec.handler {
        (1..command.len()).try_for_each(|at| command.integer(at).map(drop))?;
    }
    Ok(match spec.handler {
        // No replica has the script's writes yet.
        Handler::Wait => Some(Reply::Integer(0)),
        Handler::WaitAof => Some(Reply::Array(vec![Reply::Integer(0); 2])),
        _ => (row.own_name() == "HELP").then(|| spec.help()),
    })
}

const NO_COMMAND: &str = "ERR Please specify at least one argument for this redis lib call";

const NOT_WORDS: &str = "ERR Lua redis lib command arguments must be strings or integers";

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

const UNKNOWN: &str = "ERR Unknown Redis command called from script";

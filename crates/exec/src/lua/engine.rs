//! A Lua state in which one script after the other runs, none of which notices the others.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_access::User;
use mds_commands::{Refusal, Reply, WorkingSet};
use mlua::Error;
use mlua::chunk::ChunkMode;
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, VmState,
};

use super::answers::{Answers, Inquiry};
use super::compiled::{CompiledTexts, Loaded, TextId};
use super::failure::{LIBRARY, SCRIPT, place, plain, refusal, stopped, text_of};
use super::kept::Kept;
use super::library::{Function as Registered, Registration, is_name};
use super::meter::{Allowance, INSTRUCTIONS_PER_LOOK, Meter};
use super::patches::{take_library_change, while_loading};
use super::random::Random;
use super::trace::Trace;
use super::values::{self, Room, Unfit};
use super::{bits, json, msgpack, redis, sha1_hex, structs, text};

/// Garbage that may lie around between scripts.
const GARBAGE_BYTES_MAX: usize = 512 * 1024;

/// A state with more than this is not used again.
const STATE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Keys and arguments up to this length are made before memory is limited: under a limit each
/// string takes a protected call.
const UNCOUNTED_BYTES_MAX: usize = 4 * 1024;

const TEXT_TOO_LONG: &str = "the text is longer than a script may be";

const PRELUDE: &str = include_str!("prelude.lua");

/// What the functions of a state share.
#[derive(Clone, Default)]
pub(crate) struct Host {
    pub(crate) db: Rc<RefCell<WorkingSet>>,
    pub(crate) meter: Rc<Meter>,
    pub(crate) random: Rc<Random>,
    /// The script wants the replies of commands as RESP 3 has them.
    pub(crate) is_resp3: Rc<Cell<bool>>,
    /// The user whose rights commands need; none if they are not checked.
    pub(crate) user: Rc<RefCell<Option<Arc<User>>>>,
    pub(crate) inquiry: Rc<RefCell<Inquiry>>,
    /// The calls so far, if the program is traced.
    pub(crate) trace: Rc<RefCell<Option<Trace>>>,
    /// The settings of `cjson`.
    json: Rc<Cell<json::Settings>>,
    /// What errors call the script: a function by its name, any other by its hash.
    name: Rc<RefCell<Bytes>>,
}

pub(crate) struct Engine {
    lua: Lua,
    host: Host,
    start: Function,
    /// Calls a function of a library, which it loads first unless that has been done.
    start_function: Function,
    /// Only loads a library.
    load: Function,
    compiled: CompiledTexts,
    kept: Kept,
    /// Memory that the state takes between scripts, without garbage.
    rest_bytes: usize,
}

/// A script's text and what it was given.
pub(crate) struct Task<'a> {
    pub(crate) text: &'a Bytes,
    /// Which function of the text, if it is a library.
    pub(crate) function: Option<&'a Bytes>,
    pub(crate) keys: &'a [Bytes],
    pub(crate) arguments: &'a [Bytes],
    /// The user whose rights its commands need; none if they are not checked.
    pub(crate) user: Option<&'a Arc<User>>,
    pub(crate) answers: Option<&'a Arc<Answers>>,
}

impl Engine {
    pub(crate) fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let host = Host::default();
        host.meter.begin(Allowance::UNTIMED);
        let globals = lua.globals();
        let libraries = lua.create_table()?;
        for name in ["table", "string", "math"] {
            libraries.raw_set(name, globals.raw_get::<mlua::Table>(name)?)?;
        }
        let string: mlua::Table = libraries.raw_get("string")?;
        string.raw_set("dump", Value::Nil)?;
        text::install(&lua, &string, &host.meter)?;
        super::random::install(&lua, &libraries.raw_get("math")?, &host.random)?;
        libraries.raw_set("redis", redis::library(&lua, &host)?)?;
        libraries.raw_set("cjson", json::library(&lua, &host.meter, &host.json)?)?;
        libraries.raw_set("os", os_library(&lua, &host.meter)?)?;
        libraries.raw_set("cmsgpack", msgpack::library(&lua, &host.meter)?)?;
        libraries.raw_set("struct", structs::library(&lua, &host.meter)?)?;
        libraries.raw_set("bit", bits::library(&lua)?)?;
        if let Some(of_strings) = lua.type_metatable::<LuaString>() {
            of_strings.raw_set("__metatable", false)?;
        }
        let prelude = lua.load(PRELUDE).set_name("=prelude").into_function()?;
        let (start, start_function, load) =
            prelude.call((globals, libraries, host_functions(&lua, &host)?))?;
        let meter = host.meter.clone();
        let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_LOOK);
        lua.set_global_hook(triggers, move |_, _| {
            let steps = INSTRUCTIONS_PER_LOOK as usize;
            meter.charge(steps).map_err(stopped)?;
            Ok(VmState::Continue)
        })?;
        let rest_bytes = collect(&lua)?;
        Ok(Engine {
            lua,
            host,
            start,
            start_function,
            load,
            compiled: CompiledTexts::default(),
            kept: Kept::default(),
            rest_bytes,
        })
    }

    /// Runs a script on a working set. What it has written there counts only if it ends well. None:
    /// it needs a greater allowance.
    pub(crate) fn run(
        &mut self,
        task: &Task<'_>,
        db: &mut WorkingSet,
        allowance: &mut Allowance,
        trace: &mut Option<Trace>,
    ) -> Option<Result<Reply, Refusal>> {
        let script = match task.function {
            Some(_) => self.prepare_library(task.text),
            None => self.compile(task.text).map(|script| (script, None)),
        };
        let kept_id = script
            .as_ref()
            .ok()
            .and_then(|(_, kept)| Some(kept.as_ref()?.0));
        let host = &self.host;
        host.meter.begin(*allowance);
        host.random.seed(db.random().draw() as u32);
        host.is_resp3.set(false);
        // Other requests may have run on this working set before.
        db.take_exceeded_limit();
        std::mem::swap(db, &mut host.db.borrow_mut());
        host.user.replace(task.user.cloned());
        host.inquiry.replace(Inquiry::new(task.answers.cloned()));
        host.trace.replace(trace.take());
        host.json.take();
        host.name.replace(match task.function {
            Some(name) => name.clone(),
            None => task.text.clone(),
        });
        let outcome = script.and_then(|(script, kept)| {
            self.returned(script, kept.map(|(_, library)| library), task)
        });
        if take_library_change()
            && let Some(compiled) = kept_id.and_then(|id| self.compiled.get_mut(id))
        {
            compiled.loaded = Loaded::ForEachCall;
        }
        *allowance = host.meter.rest();
        std::mem::swap(db, &mut host.db.borrow_mut());
        host.name.take();
        *trace = host.trace.take();
        if let Some(why) = host.inquiry.take().into_error() {
            return Some(Err(why.into()));
        }
        if host.meter.is_stopped() && !allowance.is_last {
            return None;
        }
        match host.meter.why_stopped() {
            Some(why) => Some(Err(db.over_limit(why))),
            None => Some(outcome.map_err(|why| values::on_one_line(why.as_bytes()))),
        }
    }

    /// What the client hears, or why nothing was done.
    fn returned(
        &self,
        script: Function,
        kept: Option<Table>,
        task: &Task<'_>,
    ) -> Result<Reply, String> {
        let failed = |error: Error| format!("ERR {}", text_of(&error));
        let (keys, arguments) = self.given(task).map_err(failed)?;
        let returned = match task.function {
            Some(name) => {
                let name = self.lua.create_string(name).map_err(failed)?;
                let given = (script, kept, keys, arguments, name);
                self.start_function.call::<MultiValue>(given)
            }
            None => self.start.call::<MultiValue>((script, keys, arguments)),
        };
        let returned = returned.map_err(failed)?;
        // Looking at what it has returned must not fail for want of the last few bytes.
        self.limit_memory(Allowance::MODEST).map_err(failed)?;
        let mut room = Room {
            meter: &self.host.meter,
            items: self.host.meter.rest().reply_items,
            bytes: self.host.meter.rest().reply_bytes,
            is_resp3: self.host.is_resp3.get(),
        };
        let value = returned.get(1).unwrap_or(&Value::Nil);
        match returned.front() {
            Some(Value::Boolean(true)) => room.reply_of(value, 0).map_err(|why| match why {
                Unfit::Limit(why) => self.host.meter.over_limit(why).to_owned(),
                Unfit::Lua(error) => failed(error),
            }),
            _ => Err(match value {
                Value::String(why) => why.to_string_lossy(),
                _ => "ERR the script has failed".to_owned(),
            }),
        }
    }

    /// `KEYS` and `ARGV`. From here on memory is limited.
    fn given(&self, task: &Task<'_>) -> mlua::Result<(Table, Table)> {
        let words = task.keys.iter().chain(task.arguments);
        let bytes: usize = words.map(|word| word.len() + redis::WORD_BYTES).sum();
        let strings = |strings: &[Bytes]| -> mlua::Result<Table> {
            let table = self.lua.create_table_with_capacity(strings.len(), 0)?;
            for (index, string) in (1..).zip(strings) {
                let charged = self.host.meter.charge_value(string.len());
                charged.map_err(stopped)?;
                table.raw_seti(index, self.lua.create_string(string)?)?;
            }
            Ok(table)
        };
        let both = || Ok((strings(task.keys)?, strings(task.arguments)?));
        let limit = || self.limit_memory(self.host.meter.rest());
        if bytes > UNCOUNTED_BYTES_MAX {
            return limit().and_then(|()| both());
        }
        self.lua.set_memory_limit(0)?;
        let given = both();
        limit().and(given)
    }

    fn limit_memory(&self, allowance: Allowance) -> mlua::Result<()> {
        let bytes = allowance.memory_bytes + allowance.garbage_bytes;
        self.lua.set_memory_limit(self.lua.used_memory() + bytes)?;
        Ok(())
    }

    /// Reads a script's text.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(crate) fn compile(&mut self, text: &Bytes) -> Result<Function, String> {
        let compiled = self.function_of(text, SCRIPT).map(|(_, function)| function);
        compiled.map_err(|why| format!("ERR Error compiling script (new function): {why}"))
    }

    fn compile_library(&mut self, text: &Bytes) -> Result<(TextId, Function), String> {
        let compiled = self.function_of(text, LIBRARY);
        compiled.map_err(|why| format!("ERR Error compiling function: {why}"))
    }

    /// A compiled library, and its loaded form if it stays loaded.
    fn prepare_library(
        &mut self,
        text: &Bytes,
    ) -> Result<(Function, Option<(TextId, Table)>), String> {
        let (id, library) = self.compile_library(text)?;
        if let Some(Loaded::NotYet) = self.compiled.get_mut(id).map(|known| &known.loaded) {
            self.functions(text)?;
        }
        let kept = match self.compiled.get_mut(id).map(|known| &known.loaded) {
            Some(Loaded::Kept(key)) => self.lua.registry_value(key).ok(),
            _ => None,
        };
        Ok((library, kept.map(|kept| (id, kept))))
    }

    /// Loads a library, and returns the functions that it registers.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn functions(&mut self, text: &Bytes) -> Result<Registration, String> {
        let failed = |error: Error| format!("ERR {}", text_of(&error));
        self.host.meter.begin(Allowance::LIBRARY);
        let (id, library) = self.compile_library(text)?;
        self.limit_memory(Allowance::LIBRARY).map_err(failed)?;
        // Each call changes the globals, so they are created before writes are watched.
        let globals = self.lua.create_table().map_err(failed)?;
        let registered = while_loading(|| {
            let given = (library, globals);
            self.load
                .call::<(Option<Table>, Option<LuaString>, Option<String>)>(given)
        });
        if let Some(why) = self.host.meter.why_stopped() {
            return Err(why.into_owned());
        }
        let (loaded, why, valkey_name) = registered.map_err(failed)?;
        let Some(loaded) = loaded else {
            let why = why.map(|why| values::on_one_line(&why.as_bytes()));
            return Err(format!(
                "ERR Error registering functions: {}",
                why.unwrap_or_default()
            ));
        };
        let functions: Table = loaded.raw_get("functions").map_err(failed)?;
        if let Some(compiled) = self.compiled.get_mut(id)
            && let Loaded::NotYet = compiled.loaded
        {
            let key = self.lua.create_registry_value(loaded).map_err(failed)?;
            compiled.loaded = Loaded::Kept(key);
        }
        let read = |function: Table| -> mlua::Result<Registered> {
            Ok(Registered {
                name: function.raw_get("name")?,
                description: function.raw_get("description")?,
                flags: function.raw_get("flags")?,
            })
        };
        let functions = functions.sequence_values().map(|function| read(function?));
        let functions = functions.collect::<mlua::Result<_>>().map_err(failed)?;
        Ok(Registration {
            functions,
            valkey_name,
        })
    }

    /// Scripts cannot change what a text was compiled to, and each run gives it a scope of its own.
    fn function_of(
        &mut self,
        text: &Bytes,
        chunk: &'static str,
    ) -> Result<(TextId, Function), String> {
        let explain = |error| text_of(&error).into_owned();
        let (id, is_compiled) = self.compiled.find(text, chunk);
        if let Some(compiled) = self.compiled.get_mut(id).filter(|_| is_compiled) {
            let function = self.lua.registry_value(&compiled.function);
            return Ok((id, function.map_err(explain)?));
        }
        let function = self.read(text, chunk).map_err(explain)?;
        let key = self.lua.create_registry_value(&function).map_err(explain)?;
        self.compiled.insert(id, text, key);
        self.lua.expire_registry_values();
        if text.len() >= GARBAGE_BYTES_MAX {
            // Its code must not count as garbage, for which the state would be dropped.
            self.rest_bytes = collect(&self.lua).map_err(explain)?;
        }
        Ok((id, function))
    }

    fn read(&self, text: &[u8], chunk: &str) -> mlua::Result<Function> {
        self.limit_memory(Allowance::MODEST)?;
        // Lines keep their numbers without a first one like `#!lua`.
        let text = match text.strip_prefix(b"#!") {
            Some(rest) => rest
                .iter()
                .position(|it| *it == b'\n')
                .map_or(&[][..], |at| &rest[at..]),
            None => text,
        };
        let chunk = self.lua.load(text).set_name(chunk);
        chunk.set_mode(ChunkMode::Text).into_function()
    }

    /// Whether the process has room to keep this state.
    pub(crate) fn fits(&mut self) -> bool {
        self.kept.resize(self.rest_bytes + self.compiled.bytes)
    }

    /// Clears away what scripts have left, if that is much. Whether the next one can run here.
    pub(crate) fn tidy(&mut self) -> bool {
        let garbage = self.lua.used_memory().saturating_sub(self.rest_bytes);
        if garbage < GARBAGE_BYTES_MAX {
            return true;
        }
        if garbage >= STATE_BYTES_MAX || self.limit_memory(Allowance::MODEST).is_err() {
            return false;
        }
        collect(&self.lua)
            .map(|bytes| self.rest_bytes = bytes)
            .is_ok()
    }
}

/// The library `os`, which has only `clock`.
fn os_library(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Table> {
    let meter = meter.clone();
    let clock = lua.create_function(move |_, ()| Ok(meter.seconds_used()))?;
    lua.create_table_from([("clock", clock)])
}

/// Collects all garbage. Returns the bytes that are left.
fn collect(lua: &Lua) -> mlua::Result<usize> {
    lua.gc_collect()?;
    Ok(lua.used_memory())
}

/// What the prelude needs of the host.
fn host_functions(lua: &Lua, host: &Host) -> mlua::Result<mlua::Table> {
    let table = lua.create_table()?;
    let own = host.clone();
    let call = lua.create_function(move |lua, words: MultiValue| redis::call(lua, &own, words))?;
    table.raw_set("call", call)?;
    // It raises errors by itself: a function in Lua could take the place of the script's line.
    let own = host.clone();
    let call_or_raise =
        lua.create_function(
            move |lua, words: MultiValue| match redis::call(lua, &own, words)? {
                (_, Value::Table(problem)) => Err(refusal(problem.raw_get::<String>("err")?)),
                (reply, _) => Ok(reply),
            },
        )?;
    table.raw_set("call_or_raise", call_or_raise)?;
    let meter = host.meter.clone();
    table.raw_set(
        "is_stopped",
        lua.create_function(move |_, ()| Ok(meter.is_stopped()))?,
    )?;
    let meter = host.meter.clone();
    let charge = move |_: &Lua, steps: usize| meter.charge(steps).map_err(stopped);
    table.raw_set("charge", lua.create_function(charge)?)?;
    table.raw_set("instructions_per_look", INSTRUCTIONS_PER_LOOK)?;
    table.raw_set("script_bytes_max", super::SCRIPT_BYTES_MAX)?;
    let meter = host.meter.clone();
    let too_long = move |_: &Lua, ()| Ok(meter.over_limit(TEXT_TOO_LONG));
    table.raw_set("text_too_long", lua.create_function(too_long)?)?;
    text::add_gmatch_steps(lua, &table, &host.meter)?;
    table.raw_set("caught", lua.create_function(plain)?)?;
    let own = host.clone();
    let report =
        move |lua: &Lua, problem: Value| Ok(last_words(lua, &own.name.borrow(), problem).ok());
    table.raw_set("report", lua.create_function(report)?)?;
    let explain = |lua: &Lua, problem: Value| lua.create_string(explained(lua, problem)?);
    table.raw_set("explain", lua.create_function(explain)?)?;
    let is_valid = |_: &Lua, name: LuaString| Ok(is_name(&name.as_bytes()));
    table.raw_set("is_name", lua.create_function(is_valid)?)?;
    Ok(table)
}

/// What an error says.
fn explained(lua: &Lua, problem: Value) -> mlua::Result<Vec<u8>> {
    Ok(match plain(lua, problem)? {
        Value::Table(table) => match table.raw_get("err")? {
            Value::String(text) => text.as_bytes().to_vec(),
            _ => b"ERR unknown error".to_vec(),
        },
        other => {
            let text = lua.coerce_string(other)?;
            let text = text.map_or_else(|| b"nil".to_vec(), |text| text.as_bytes().to_vec());
            [b"ERR ", &text[..]].concat()
        }
    })
}

/// The last words of a script that has raised an error, as Redis puts them.
fn last_words(lua: &Lua, name: &[u8], problem: Value) -> mlua::Result<LuaString> {
    let text = explained(lua, problem)?;
    let place = match place(lua) {
        Some((SCRIPT, line)) => format!(" script: {}, on {SCRIPT}:{line}.", sha1_hex(name)),
        Some((chunk, line)) => {
            let name = String::from_utf8_lossy(name);
            format!(" script: {name}, on {chunk}:{line}.")
        }
        None => String::new(),
    };
    lua.create_string([&text, place.as_bytes()].concat())
}

//! Errors of library functions, in Lua's words.

use std::borrow::Cow;

use mlua::{Error, Lua, Value};

use super::meter::Stopped;

/// What a script's text is called in errors.
pub(crate) const SCRIPT: &str = "@user_script";

/// What the text of a library is called.
pub(crate) const LIBRARY: &str = "@user_function";

/// The text that is being carried out, and its line.
pub(crate) fn place(lua: &Lua) -> Option<(&'static str, usize)> {
    for level in 0.. {
        let at_level = lua.inspect_stack(level, |debug| {
            let source = debug.source().source?;
            let chunk = [SCRIPT, LIBRARY].into_iter().find(|chunk| source == *chunk);
            chunk.zip(debug.current_line())
        });
        match at_level {
            Some(None) => {}
            found => return found.flatten(),
        }
    }
    None
}

/// An error with the line before it, as those of Lua's own functions.
pub(crate) fn failure(lua: &Lua, why: &str) -> Error {
    Error::RuntimeError(match place(lua) {
        Some((chunk, line)) => format!("{}:{line}: {why}", &chunk[1..]),
        None => why.to_owned(),
    })
}

pub(crate) fn bad_argument(lua: &Lua, index: usize, function: &str, why: &str) -> Error {
    failure(
        lua,
        &format!("bad argument #{index} to '{function}' ({why})"),
    )
}

/// Why a command, or another function of the library `redis`, has refused to do something. Scripts
/// see a table with the text, as in Redis.
#[derive(Debug)]
struct Refused(String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

/// An error without the line before it, as those of the library `redis`.
pub(crate) fn refusal(why: impl Into<String>) -> Error {
    Error::external(Refused(why.into()))
}

fn refused(error: &Error) -> Option<&Refused> {
    match error {
        Error::CallbackError { cause, .. } => refused(cause),
        Error::ExternalError(error) => error.downcast_ref(),
        _ => None,
    }
}

/// Ends a script that has used up its steps.
pub(crate) fn stopped(_: Stopped) -> Error {
    Error::RuntimeError("stopped".to_owned())
}

/// What a script sees of an error: text, if it comes from a function of most libraries.
pub(crate) fn plain(lua: &Lua, value: Value) -> mlua::Result<Value> {
    match value {
        Value::Error(error) => match refused(&error) {
            Some(Refused(why)) => Ok(Value::Table(super::values::error(lua, why)?)),
            None => {
                let error = with_function_name(lua, &error).unwrap_or(*error);
                Ok(Value::String(lua.create_string(&*text_of(&error))?))
            }
        },
        value => Ok(value),
    }
}

/// Adds the line and the name of the function to the error for an argument of the wrong type. An
/// error handler finds that function on the stack, right above the script's own code.
fn with_function_name(lua: &Lua, error: &Error) -> Option<Error> {
    let (index, cause) = match error {
        Error::CallbackError { cause, .. } => return with_function_name(lua, cause),
        Error::BadArgument { pos, cause, .. } => (*pos, text_of(cause)),
        _ => return None,
    };
    let mut name = None;
    for level in 1.. {
        let is_script = lua.inspect_stack(level, |debug| {
            let source = debug.source();
            if source.what == "C" {
                name = debug.names().name.map(Cow::into_owned);
            }
            source
                .source
                .is_some_and(|it| it == SCRIPT || it == LIBRARY)
        });
        if is_script? {
            break;
        }
    }
    Some(bad_argument(lua, index, &name?, &cause))
}

/// What is wrong, without where in the program it was noticed.
pub(crate) fn text_of(error: &Error) -> Cow<'_, str> {
    match error {
        Error::RuntimeError(text) | Error::MemoryError(text) => Cow::Borrowed(text),
        Error::SyntaxError { message, .. } => Cow::Borrowed(message),
        Error::CallbackError { cause, .. } => text_of(cause),
        Error::BadArgument { pos, cause, to, .. } => {
            let function = to.as_deref().unwrap_or("?");
            Cow::Owned(format!(
                "bad argument #{pos} to '{function}' ({})",
                text_of(cause)
            ))
        }
        Error::FromLuaConversionError { from, to, .. } => {
            Cow::Owned(format!("{to} expected, got {from}"))
        }
        other => Cow::Owned(other.to_string()),
    }
}

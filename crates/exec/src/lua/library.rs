//! Libraries of functions: what `FUNCTION` keeps, and `FCALL` finds.
//!
//! All of them together are one value, which is what `FUNCTION DUMP` answers. A library is nothing
//! but its text: what functions it has is found out by running it, and is remembered for as long as
//! the libraries stay the same.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Reply, dump_of_libraries, glob, libraries_of_dump};
use mds_types::limits::VALUE_BYTES_MAX;

use super::script::with_engine;
use super::{Needs, SCRIPT_BYTES_MAX, values};

/// Libraries that there can be: a node that meets them for the first time runs them all.
pub const LIBRARIES_MAX: usize = 128;

/// What names are made of.
const BAD_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and \
    must be at least one character long";

thread_local! {
    /// The value that was read last, with what it holds.
    static LATEST: RefCell<Option<(Bytes, Arc<Libraries>)>> = const { RefCell::new(None) };
}

/// A function that a library has registered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Function {
    /// What it is called by, in any case.
    pub name: String,
    /// What is said of it.
    pub description: Option<String>,
    /// What it can do without.
    pub flags: Vec<String>,
}

impl Function {
    /// It never writes, whatever is there.
    pub fn is_read(&self) -> bool {
        self.flags.iter().any(|flag| flag == "no-writes")
    }
}

/// The result of running a library.
#[derive(Default)]
pub(super) struct Registration {
    pub(super) functions: Vec<Function>,
    /// A name that it has used meanwhile, and that Redis lacks.
    pub(super) valkey_name: Option<String>,
}

/// Checks that Redis can load a library that loads here.
///
/// # Errors
/// It uses a name that only Valkey has, or it does not load.
pub fn check_loads_in_redis(text: &[u8]) -> Result<(), String> {
    let library = name_of(text)?;
    let text = Bytes::copy_from_slice(text);
    match with_engine(|engine| engine.functions(&text))??.valkey_name {
        Some(name) => Err(format!(
            "the function library `{library}` uses the name `{name}`, which Redis lacks"
        )),
        None => Ok(()),
    }
}

/// The flags of a function of a library; none if the library does not register it.
pub(crate) fn flags_of(library: &Bytes, name: &[u8]) -> Vec<String> {
    let registration = with_engine(|engine| engine.functions(library)).flatten();
    let mut functions = registration.unwrap_or_default().functions.into_iter();
    let function = functions.find(|it| it.name.as_bytes().eq_ignore_ascii_case(name));
    function.map(|it| it.flags).unwrap_or_default()
}

/// A library.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Library {
    /// Its text.
    pub text: Bytes,
    /// What it has registered, in order.
    pub functions: Vec<Function>,
    /// What its functions may ask.
    pub needs: Needs,
}

/// What happens to a library whose name is taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    /// Nothing is done.
    Append,
    /// It takes the place of the other.
    Replace,
    /// All that there are make way.
    Flush,
}

/// All libraries, by their names.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Libraries(BTreeMap<String, Library>);

impl Libraries {
    /// Reads the value that holds them; none is none.
    ///
    /// # Errors
    /// It is damaged.
    pub fn read(value: Option<&Bytes>) -> Result<Arc<Libraries>, String> {
        let Some(value) = value else {
            return Ok(Arc::default());
        };
        let latest = LATEST.with_borrow(|latest| {
            let latest = latest.as_ref().filter(|(read, _)| read == value);
            latest.map(|(_, libraries)| libraries.clone())
        });
        if let Some(libraries) = latest {
            return Ok(libraries);
        }
        let mut libraries = Libraries::default();
        libraries.restore(value, Policy::Append)?;
        let libraries = Arc::new(libraries);
        LATEST.set(Some((value.clone(), libraries.clone())));
        Ok(libraries)
    }

    /// The value that holds them.
    pub fn dump(&self) -> Bytes {
        dump_of_libraries(self.texts())
    }

    /// The text of each.
    pub fn texts(&self) -> impl Iterator<Item = &Bytes> {
        self.0.values().map(|library| &library.text)
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a library, and returns its name.
    ///
    /// # Errors
    /// It cannot be loaded, or has a name that is taken; then nothing has changed.
    pub fn load(&mut self, text: &Bytes, is_replacing: bool) -> Result<String, String> {
        let name = name_of(text)?;
        if !is_replacing && self.0.contains_key(&name) {
            return Err(format!("ERR Library '{name}' already exists"));
        }
        if !self.0.contains_key(&name) && self.0.len() >= LIBRARIES_MAX {
            return Err(format!(
                "ERR the limit of {LIBRARIES_MAX} libraries is reached: delete one first"
            ));
        }
        if text.len() > SCRIPT_BYTES_MAX {
            let length = text.len();
            return Err(format!(
                "ERR the library has {length} bytes, but the limit is {SCRIPT_BYTES_MAX}"
            ));
        }
        let known = LATEST.with_borrow(|latest| {
            let (_, libraries) = latest.as_ref()?;
            libraries
                .0
                .get(&name)
                .filter(|known| known.text == *text)
                .cloned()
        });
        let library = known.map_or_else(|| Library::of(text), Ok)?;
        let others = self.0.iter().filter(|(other, _)| **other != name);
        let others = others.flat_map(|(_, other)| &other.functions);
        let mut taken = others.filter(|other| library.has(&other.name));
        if let Some(taken) = taken.next() {
            let own = library.functions.iter();
            let own = own.filter(|own| own.name.eq_ignore_ascii_case(&taken.name));
            let name = own.map(|own| &*own.name).next().unwrap_or(&taken.name);
            return Err(format!("ERR Function {name} already exists"));
        }
        self.0.insert(name.clone(), library);
        Ok(name)
    }

    /// Adds what is in a dump.
    ///
    /// # Errors
    /// As [`Libraries::load`]; then some may have been added.
    pub fn restore(&mut self, dump: &Bytes, policy: Policy) -> Result<(), String> {
        let texts = libraries_of_dump(dump, VALUE_BYTES_MAX).map_err(|why| why.into_owned())?;
        if policy == Policy::Flush {
            self.0.clear();
        }
        for text in texts {
            let name = name_of(&text)?;
            if policy != Policy::Replace && self.0.contains_key(&name) {
                return Err(format!("ERR Library {name} already exists"));
            }
            self.load(&text, true)?;
        }
        Ok(())
    }

    /// Removes a library, if there is one of this name.
    pub fn delete(&mut self, name: &[u8]) -> bool {
        let name = str::from_utf8(name).unwrap_or_default();
        self.0.remove(name).is_some()
    }

    /// A function by its name, with its library.
    pub fn find(&self, function: &[u8]) -> Option<(&Library, &Function)> {
        self.0.values().find_map(|library| {
            let mut functions = library.functions.iter();
            let is_it = |it: &&Function| it.name.as_bytes().eq_ignore_ascii_case(function);
            Some((library, functions.find(is_it)?))
        })
    }

    /// What `FUNCTION LIST` answers.
    pub fn list(&self, pattern: Option<&[u8]>, with_text: bool) -> Reply {
        let text = |text: &str| Reply::Bulk(text.to_owned().into());
        let function = |function: &Function| {
            let flags = function.flags.iter().map(|flag| text(flag));
            let description = function.description.as_deref();
            Reply::fields([
                ("name", text(&function.name)),
                ("description", description.map_or(Reply::Nil, text)),
                ("flags", Reply::Set(flags.collect())),
            ])
        };
        let pattern = pattern.map(<[u8]>::to_ascii_lowercase);
        let is_asked = |name: &str| {
            let name = name.to_ascii_lowercase();
            pattern
                .as_ref()
                .is_none_or(|it| glob::matches(it, name.as_bytes()))
        };
        let asked = self.0.iter().filter(|(name, _)| is_asked(name));
        let libraries = asked.map(|(name, library)| {
            let functions = library.functions.iter().map(function);
            let mut entries = vec![
                ("library_name", text(name)),
                ("engine", Reply::text("LUA")),
                ("functions", Reply::Array(functions.collect())),
            ];
            if with_text {
                let text = Reply::Bulk(library.text.clone());
                entries.push(("library_code", text));
            }
            Reply::fields(entries)
        });
        Reply::Array(libraries.collect())
    }

    /// What `FUNCTION STATS` answers: none ever runs for so long that it could be seen.
    pub fn stats(&self) -> Reply {
        let functions = self.0.values().map(|library| library.functions.len());
        let counts = Reply::fields([
            ("libraries_count", Reply::length(self.0.len())),
            ("functions_count", Reply::length(functions.sum())),
        ]);
        Reply::fields([
            ("running_script", Reply::Nil),
            ("engines", Reply::fields([("LUA", counts)])),
        ])
    }
}

impl Library {
    /// Compiles and runs a text, which can take long.
    fn of(text: &[u8]) -> Result<Library, String> {
        // It must not keep its client's input alive.
        let text = Bytes::copy_from_slice(text);
        let functions = with_engine(|engine| engine.functions(&text))??.functions;
        if functions.is_empty() {
            return Err("ERR No functions registered".to_owned());
        }
        Ok(Library {
            needs: Needs::of(&text),
            text,
            functions,
        })
    }

    fn has(&self, function: &str) -> bool {
        let mut functions = self.functions.iter();
        functions.any(|own| own.name.eq_ignore_ascii_case(function))
    }
}

/// Whether a library or a function can be called so.
pub(crate) fn is_name(name: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    !name.is_empty() && name.iter().all(is_letter)
}

/// What the first line says, which is one like `#!lua name=mylib`.
fn name_of(text: &[u8]) -> Result<String, String> {
    let line = text.strip_prefix(b"#!");
    let line = line.ok_or("ERR Missing library metadata")?;
    let end = line.iter().position(|byte| *byte == b'\n');
    let end = end.ok_or("ERR Invalid library metadata")?;
    let line = values::on_one_line(&line[..end]);
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine}' not found"));
    }
    let mut name = None;
    for word in words {
        let Some(said) = word.strip_prefix("name=") else {
            return Err(format!("ERR Invalid metadata value given: {word}"));
        };
        if name.replace(said).is_some() {
            let why = "ERR Invalid metadata value, name argument was given multiple times";
            return Err(why.to_owned());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    let unquoted = |quote| name.strip_prefix(quote)?.strip_suffix(quote);
    let name = unquoted('"').or_else(|| unquoted('\'')).unwrap_or(name);
    match is_name(name.as_bytes()) {
        true => Ok(name.to_owned()),
        false => Err(BAD_NAME.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use mds_commands::{Found, WorkingSet};
    use mds_types::Body;

    use super::*;
    use crate::{Program, Script};

    fn text(name: &str, rest: &str) -> Bytes {
        format!("#!lua name={name}\n{rest}").into()
    }

    fn registering(function: &str) -> String {
        format!("redis.register_function('{function}', function(keys, args) return args[1] end)")
    }

    #[test]
    fn the_value_that_holds_them_is_read_again() {
        let mut libraries = Libraries::default();
        assert_eq!(*Libraries::read(None).unwrap(), libraries);
        for name in ["a", "b"] {
            libraries
                .load(&text(name, &registering(name)), false)
                .unwrap();
        }
        let value = libraries.dump();
        let read = Libraries::read(Some(&value)).unwrap();
        assert_eq!(*read, libraries);
        assert!(Arc::ptr_eq(&read, &Libraries::read(Some(&value)).unwrap()));
        assert!(Libraries::read(Some(&value.slice(1..))).is_err());
    }

    #[test]
    fn a_name_that_is_taken_stays_with_its_library() {
        let mut libraries = Libraries::default();
        let (one, other) = (
            text("one", &registering("f")),
            text("other", &registering("F")),
        );
        libraries.load(&one, false).unwrap();
        let before = libraries.clone();
        assert!(libraries.load(&one, false).is_err());
        for is_replacing in [false, true] {
            let refused = libraries.load(&other, is_replacing).unwrap_err();
            assert_eq!(refused, "ERR Function F already exists");
        }
        assert_eq!(libraries, before);
        assert!(
            libraries
                .load(&text("one", &registering("g")), true)
                .is_ok()
        );
        assert!(libraries.find(b"f").is_none() && libraries.find(b"G").is_some());
        assert!(libraries.delete(b"one") && libraries.is_empty());
    }

    #[test]
    fn an_error_in_a_registration_names_what_the_library_has_written() {
        let refusal = |rest| {
            Libraries::default()
                .load(&text("l", rest), false)
                .unwrap_err()
        };
        assert!(refusal("redis.register_function()").ends_with("to redis.register_function"));
        assert!(refusal("server.register_function()").ends_with("to server.register_function"));
    }

    #[test]
    fn there_are_not_too_many() {
        let mut libraries = Libraries::default();
        let load = |libraries: &mut Libraries, number: usize| {
            let (name, function) = (format!("l{number}"), registering(&format!("f{number}")));
            libraries.load(&text(&name, &function), true)
        };
        for number in 0..LIBRARIES_MAX {
            load(&mut libraries, number).unwrap();
        }
        assert!(load(&mut libraries, LIBRARIES_MAX).is_err());
        assert!(load(&mut libraries, 0).is_ok());
    }

    #[test]
    fn what_loads_for_too_long_is_stopped() {
        let mut libraries = Libraries::default();
        let refused = libraries.load(&text("l", "while true do end"), false);
        assert!(refused.unwrap_err().contains("too many steps"));
        assert!(libraries.load(&text("l", &registering("f")), false).is_ok());
    }

    #[test]
    fn a_function_travels_as_words_and_keeps_to_reading() {
        let library = "redis.register_function('put', function(keys, args)
            return redis.call('set', keys[1], args[1])
        end)";
        let own = (vec!["key".into()], vec!["new".into()]);
        let put = Script::of_function(text("l", library), "put".into(), own.0, own.1);
        for (script, expected) in [
            (put.clone(), Reply::Ok),
            (
                put.read_only(),
                Reply::Error(
                    "ERR Write commands are not allowed from read-only scripts. script: put, on \
                        @user_function:3."
                        .into(),
                ),
            ),
        ] {
            let arrived = Program::parse(script.words()).unwrap();
            let mut db = WorkingSet::new(1, 1 << 20, 0);
            let found = Found {
                body: Body::Value("old".into()),
                expires_at_ms: None,
                version: None,
            };
            db.place("key".into(), Some(found));
            assert_eq!(arrived.run(&mut db), expected);
            assert_eq!(db.is_changed(), expected == Reply::Ok);
        }
    }
}

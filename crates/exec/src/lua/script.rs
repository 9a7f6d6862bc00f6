//! A script with its keys and its arguments, as a command.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use mds_access::User;
use mds_commands::{Growth, Refusal, Reply, WorkingSet};
use mds_types::database::SHORT_PREFIX_BYTES;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::planted;

use super::answers::Answers;
use super::engine::{Engine, Task};
use super::meter::Allowance;
use super::needs::Needs;
use super::trace::Trace;
use crate::words::{number, number_of};

/// Length of a script, at most.
pub const SCRIPT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A node of release 0.6.0 refuses a longer script, and can read no library if one is longer.
pub const SCRIPT_BYTES_MAX_AT_LEVEL_15: usize = 128 * 1024;

/// What a script is called among the words of commands; a function's name stands behind the latter
/// two. Where the text says itself that it does not write, the first will do.
const SCRIPT: &str = "mds.eval";
const SCRIPT_TO_READ: &str = "mds.eval_ro";
const FUNCTION: &str = "mds.fcall";
const FUNCTION_TO_READ: &str = "mds.fcall_ro";
const NAMES: [&str; 4] = [SCRIPT, SCRIPT_TO_READ, FUNCTION, FUNCTION_TO_READ];

/// What stands before a script whose client may not do everything: behind it the name of the user,
/// and the line that says what it may do.
const AS_USER: &str = "mds.as";

thread_local! {
    /// A state that is ready for the next script of this thread.
    static ENGINE: RefCell<Option<Engine>> = const { RefCell::new(None) };
}

/// A script, and what it was given.
#[derive(Clone, Debug)]
pub struct Script {
    text: Bytes,
    keys: Vec<Bytes>,
    arguments: Vec<Bytes>,
    /// The text is a library, and this one of its functions.
    function: Option<Bytes>,
    is_read_only: bool,
    /// Whose rights its commands need, unless these are all that there are.
    user: Option<Arc<User>>,
    /// None if no front-end would answer its questions.
    answers: Option<Arc<Answers>>,
    /// Those of its text, if they were found before.
    needs: Option<Needs>,
}

impl Script {
    /// A script that is given these keys. It may ask for others.
    ///
    /// # Errors
    /// The text is too long, or its first line asks for what is not there.
    pub fn new(text: Bytes, keys: Vec<Bytes>, arguments: Vec<Bytes>) -> Result<Script, String> {
        check_length(&text, SCRIPT_BYTES_MAX)?;
        Ok(Script {
            is_read_only: is_without_writes(&text)?,
            text,
            keys,
            arguments,
            function: None,
            user: None,
            answers: None,
            needs: None,
        })
    }

    /// A function of a library, given these keys. It may ask for others.
    pub fn of_function(
        library: Bytes,
        function: Bytes,
        keys: Vec<Bytes>,
        arguments: Vec<Bytes>,
    ) -> Script {
        Script {
            text: library,
            keys,
            arguments,
            function: Some(function),
            is_read_only: false,
            user: None,
            answers: None,
            needs: None,
        }
    }

    /// The same script, given by this user: what it calls needs that one's rights.
    #[must_use]
    pub fn given_by(self, user: &Arc<User>) -> Script {
        let user = Some(user).filter(|user| !user.may_do_everything());
        Script {
            user: user.cloned(),
            ..self
        }
    }

    /// Whether it may use keys that it was not given.
    pub(crate) fn finds_keys(&self) -> bool {
        !super::reach::keeps_to_its_keys(&self.text)
            || !self.keys.iter().all(|key| fits_any_keyspace(key))
    }

    /// What its text and its arguments show that it may ask a front-end.
    pub fn needs(&self) -> Needs {
        let of_text = self.needs.unwrap_or_else(|| Needs::of(&self.text));
        of_text.with_arguments(&self.arguments)
    }

    /// The same script, whose text need not be searched again: `needs` are [`Needs::of`] that text.
    #[must_use]
    pub fn with_needs(self, needs: Needs) -> Script {
        let needs = Some(needs);
        Script { needs, ..self }
    }

    /// The same script with these answers. A run that needs others ends with an error that names
    /// them: see [`Answers::wanted_by`] and [`Listings::wanted_by`](super::Listings::wanted_by).
    #[must_use]
    pub(crate) fn with_answers(self, answers: Arc<Answers>) -> Script {
        let answers = Some(answers);
        Script { answers, ..self }
    }

    /// Whether this reply of the script asks its front-end for more answers.
    pub(crate) fn is_asking(&self, reply: &Reply) -> bool {
        let lists = || super::Listings::wanted_by(reply).is_some();
        self.answers.is_some() && (lists() || Answers::wanted_by(reply).is_some())
    }

    /// The same script, which may not write.
    #[must_use]
    pub fn read_only(self) -> Script {
        Script {
            is_read_only: true,
            ..self
        }
    }

    /// It never writes, whatever is there.
    pub fn is_read(&self) -> bool {
        self.is_read_only
    }

    /// Its text, or that of its library.
    pub fn text(&self) -> &Bytes {
        &self.text
    }

    /// The number of its [words](Script::words) that follow the text.
    pub(crate) fn words_after_text(&self) -> usize {
        1 + self.keys.len() + self.arguments.len()
    }

    /// Equal for scripts that share the memory of their text, as calls of `EVALSHA` do. It is valid
    /// while the script exists.
    pub fn text_id(&self) -> (usize, usize) {
        (self.text.as_ptr().addr(), self.text.len())
    }

    /// The keys that it was given.
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// The keys to read before it runs, each once. An element of `KEYS` that may be too long for a
    /// key can be data, so it is checked only if the script uses it as a key.
    pub fn keys_to_load(&self) -> Vec<Bytes> {
        let mut keys = self.keys.clone();
        keys.retain(|key| fits_any_keyspace(key));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// The words by which nodes hand it to each other.
    pub(crate) fn words(&self) -> Arc<[Bytes]> {
        let name = match (&self.function, self.is_read_only) {
            (Some(_), true) => FUNCTION_TO_READ,
            (Some(_), false) => FUNCTION,
            (None, true) if is_without_writes(&self.text) != Ok(true) => SCRIPT_TO_READ,
            (None, _) => SCRIPT,
        };
        let name = Bytes::from_static(name.as_bytes());
        let as_user = self.user.iter().flat_map(|user| {
            let sign = Bytes::from_static(AS_USER.as_bytes());
            [sign, user.name.clone().into(), user.describe().into()]
        });
        let listed = self.answers.iter().flat_map(|answers| answers.words());
        let head = listed
            .chain(as_user)
            .chain([name])
            .chain(self.function.clone());
        let head = head.chain([self.text.clone(), number(self.keys.len() as u64)]);
        let words = head.chain(self.keys.iter().cloned());
        words.chain(self.arguments.iter().cloned()).collect()
    }

    /// Reads such words. `None`: they are not a script's.
    pub(crate) fn parse(words: &[Bytes]) -> Option<Result<Script, String>> {
        let Some((answers, script)) = Answers::parse(words) else {
            return Script::parse_with_user(words);
        };
        let script = Script::parse_with_user(script)?;
        Some(script.map(|script| script.with_answers(Arc::new(answers))))
    }

    fn parse_with_user(words: &[Bytes]) -> Option<Result<Script, String>> {
        let [sign, name, line, script @ ..] = words else {
            return Script::parse_bare(words);
        };
        if sign != AS_USER {
            return Script::parse_bare(words);
        }
        let text = |word| std::str::from_utf8(word).unwrap_or_default();
        let user = Arc::new(User::read(text(name), text(line)));
        let script = Script::parse_bare(script)?;
        Some(script.map(|script| script.given_by(&user)))
    }

    fn parse_bare(words: &[Bytes]) -> Option<Result<Script, String>> {
        let (name, words) = words.split_first()?;
        let name = NAMES.into_iter().find(|known| name == known)?;
        let (function, words) = match (name, words) {
            (FUNCTION | FUNCTION_TO_READ, [function, rest @ ..]) => (Some(function), rest),
            _ => (None, words),
        };
        let [text, count, rest @ ..] = words else {
            return None;
        };
        let count = number_of(count).and_then(|count| usize::try_from(count).ok());
        let split = count.and_then(|count| rest.split_at_checked(count));
        Some(match split {
            Some((keys, arguments)) => {
                let (text, keys, arguments) = (text.clone(), keys.into(), arguments.into());
                let script = match function {
                    Some(name) => Ok(Script::of_function(text, name.clone(), keys, arguments)),
                    None => Script::new(text, keys, arguments),
                };
                match name {
                    SCRIPT_TO_READ | FUNCTION_TO_READ => script.map(Script::read_only),
                    _ => script,
                }
            }
            None => Err("the forwarded script is truncated".to_owned()),
        })
    }

    /// What it may do while commands that add data are refused. As in Redis, a script with flags
    /// does not begin unless they allow that, and any other is stopped only at its first write.
    pub(crate) fn growth_on_low_disk(&self) -> Growth {
        let is_flag = |flag: &str| flag == "allow-oom";
        let allows = match &self.function {
            _ if self.is_read_only => true,
            Some(name) => super::library::flags_of(&self.text, name)
                .iter()
                .any(|it| is_flag(it)),
            None if self.text.starts_with(b"#!") => {
                let line = self
                    .text
                    .split(|byte| *byte == b'\n')
                    .next()
                    .unwrap_or_default();
                let line = String::from_utf8_lossy(line);
                line.split(|it: char| it.is_whitespace() || it == '=' || it == ',')
                    .any(is_flag)
            }
            None => return Growth::RefusedUntilWrite,
        };
        match allows {
            true => Growth::Allowed,
            false => Growth::Refused,
        }
    }

    /// None: it needs a greater allowance, and has changed nothing.
    pub(crate) fn run_within(
        &self,
        db: &mut WorkingSet,
        allowance: &mut Allowance,
        trace: &mut Option<Trace>,
    ) -> Option<Reply> {
        db.begin_step();
        let outcome = self.run_without_undo(db, allowance, trace);
        db.end_step(matches!(outcome, Some(Ok(_))) || planted!(FailedScriptKept));
        Some(outcome?.unwrap_or_else(Reply::Error))
    }

    /// As [`Script::run_within`], but the caller has to take back its writes unless it succeeds.
    pub(crate) fn run_without_undo(
        &self,
        db: &mut WorkingSet,
        allowance: &mut Allowance,
        trace: &mut Option<Trace>,
    ) -> Option<Result<Reply, Refusal>> {
        let task = Task {
            text: &self.text,
            function: self.function.as_ref(),
            keys: &self.keys,
            arguments: &self.arguments,
            user: self.user.as_ref(),
            answers: self.answers.as_ref(),
        };
        let growth = db.growth();
        if growth != Growth::Allowed {
            match self.growth_on_low_disk() {
                Growth::Refused => return Some(Err(db.shortage.error().into())),
                within => db.set_growth(within),
            }
        }
        db.set_read_only(self.is_read_only);
        let outcome = match with_engine(|engine| engine.run(&task, db, allowance, trace)) {
            // It will run again, so a reply that looks like a question must not keep its writes.
            Ok(Some(Ok(Reply::Error(why)))) if self.is_asking(&Reply::Error(why.clone())) => {
                Some(Err(why))
            }
            Ok(outcome) => outcome,
            Err(why) => Some(Err(why.into())),
        };
        db.set_read_only(false);
        db.set_growth(growth);
        outcome
    }
}

fn fits_any_keyspace(key: &[u8]) -> bool {
    SHORT_PREFIX_BYTES + key.len() <= KEY_BYTES_MAX
}

/// Checks the length of a script or a library.
///
/// # Errors
/// The text is longer than the limit.
pub fn check_length(text: &[u8], limit: usize) -> Result<(), String> {
    let length = text.len();
    if length > limit {
        return Err(format!(
            "ERR the script has {length} bytes, but the limit is {limit}"
        ));
    }
    Ok(())
}

/// Says what is wrong with a script's text, if anything is.
///
/// # Errors
/// What is wrong.
pub fn check(text: &Bytes) -> Result<(), String> {
    let script = Script::new(text.clone(), Vec::new(), Vec::new())?;
    with_engine(|engine| engine.compile(&script.text).map(drop))?
}

/// Uses this thread's state, or a new one.
pub(crate) fn with_engine<T>(task: impl FnOnce(&mut Engine) -> T) -> Result<T, String> {
    let mut engine = match ENGINE.take() {
        Some(engine) => engine,
        None => Engine::new().map_err(|error| format!("ERR cannot start Lua: {error}"))?,
    };
    let outcome = task(&mut engine);
    if engine.tidy() && engine.fits() {
        ENGINE.set(Some(engine));
    }
    Ok(outcome)
}

/// Frees the Lua state of this thread. Its next script runs in a new one.
pub fn forget_engine() {
    ENGINE.take();
}

/// What the first line says, if it is one like `#!lua flags=no-writes`.
fn is_without_writes(text: &[u8]) -> Result<bool, String> {
    let Some(line) = text.strip_prefix(b"#!") else {
        return Ok(false);
    };
    let line = line.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_whitespace();
    match words.next() {
        Some("lua") => {}
        other => {
            let engine = other.unwrap_or_default();
            return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
        }
    }
    let mut is_without_writes = false;
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}"));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            match flag {
                "no-writes" => is_without_writes = true,
                "allow-oom" => {}
                // They ask for less than what is there always.
                "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}")),
            }
        }
    }
    Ok(is_without_writes)
}

//! Commands on strings: what is known of them in the protocol crate, on a scene.

use bytes::Bytes;
use mds_protocol::strings::{
    Change, MultiKeyCommand, OfOtherType, Reply, Step, StringCommand, Value as Text, is_over_limit,
};

use super::call::{Call, Outcome};
use super::value::{Data, Value};
use super::{Need, Refusal, Scene, WRONG_TYPE};
use crate::spec::{Spec, commands};

fn unknown(words: &[Bytes]) -> Refusal {
    let name = words
        .first()
        .map_or(&[][..], |name| &name[..name.len().min(128)]);
    format!("ERR unknown command '{}'", String::from_utf8_lossy(name)).into()
}

/// Runs a command whose row has no function, and emits its events.
pub(crate) fn run_and_notify(scene: &mut Scene, spec: &'static Spec, words: &[Bytes]) -> Outcome {
    use crate::Change::{Generic, String as Text};
    let changes = scene.changes();
    let reply = run(scene, words)?;
    if !scene.tells() || scene.changes() == changes {
        return Ok(reply);
    }
    let call = &mut Call::new(scene, spec, words);
    let has = |from, option| (from..words.len()).any(|at| call.is(at, option));
    let is_timed = ["EX", "PX", "EXAT", "PXAT"]
        .into_iter()
        .any(|it| has(3, it));
    let (change, event) = match spec.name {
        "INCR" | "DECR" | "INCRBY" | "DECRBY" => (Text, "incrby"),
        "INCRBYFLOAT" => (Text, "incrbyfloat"),
        "APPEND" => (Text, "append"),
        "SETRANGE" => (Text, "setrange"),
        "SETBIT" | "BITFIELD" => (Text, "setbit"),
        "PFADD" | "PFMERGE" => (Text, "pfadd"),
        "GETEX" if has(2, "PERSIST") => (Generic, "persist"),
        "PERSIST" => (Generic, "persist"),
        "GETEX" | "EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT" => (Generic, "expire"),
        _ => (Text, "set"),
    };
    let key = &words[spec.keys.of(words).next().unwrap_or(0)];
    call.notify_stored(key, change, event);
    if spec.name.ends_with("SETEX") || spec.name == "SET" && is_timed {
        call.notify_stored(key, Generic, "expire");
    }
    Ok(reply)
}

fn set_access(words: &[Bytes]) -> Option<Need> {
    let command = StringCommand::parse(words)?.ok()?;
    command.is_comparing_set().then_some(Need::BOTH)
}

fn bitfield_access(words: &[Bytes]) -> Option<Need> {
    let command = StringCommand::parse(words)?.ok()?;
    command.is_read().then_some(Need::READ)
}

pub(crate) fn run(scene: &mut Scene, words: &[Bytes]) -> Result<Reply, Refusal> {
    if words.is_empty() {
        return Err(unknown(words));
    }
    match StringCommand::parse(words) {
        Some(command) => scene.run_on_string(&command?),
        None => match MultiKeyCommand::parse(words) {
            Some(command) => run_on_several(scene, &command?).map_err(|why| {
                match why == WRONG_TYPE && words[0].eq_ignore_ascii_case(b"LCS") {
                    true => "ERR The specified keys must contain string values".into(),
                    false => why,
                }
            }),
            None => Err(unknown(words)),
        },
    }
}

fn text_of(value: Option<&Value>) -> Result<Option<Text>, Refusal> {
    let Some(value) = value else { return Ok(None) };
    match &value.data {
        Data::String(bytes) => Ok(Some(Text {
            bytes: bytes.clone(),
            expires_at_ms: value.expires_at_ms,
        })),
        _ => Err(WRONG_TYPE.into()),
    }
}

impl Scene {
    /// Carries a command on one string out.
    ///
    /// # Errors
    /// As [`Scene::run`].
    pub fn run_on_string(&mut self, command: &StringCommand) -> Result<Reply, Refusal> {
        let key = command.key();
        if !command.is_read() {
            self.begin_write(|| command.adds_data())?;
        }
        let version = self.version(key);
        let value = self.value(key);
        let collection = value.and_then(|value| value.data.collection());
        let of_other_type = command.of_other_type();
        let text = match (collection, of_other_type) {
            (None, _) => text_of(value)?,
            (Some(_), OfOtherType::Refused) => return Err(WRONG_TYPE.into()),
            // What it has in common with a string is when it expires.
            (Some(_), OfOtherType::Kept | OfOtherType::Replaced) => value.map(|value| Text {
                bytes: Bytes::new(),
                expires_at_ms: value.expires_at_ms,
            }),
        };
        let (now_ms, bytes_max) = (self.now_ms(), self.bytes_max());
        let (change, reply) = command.apply_to(now_ms, bytes_max, text.as_ref(), version);
        match change {
            Change::Nothing => {}
            Change::Put(text) if collection.is_some() && of_other_type == OfOtherType::Kept => {
                let value = self.value(key).cloned().map(|value| Value {
                    expires_at_ms: text.expires_at_ms,
                    ..value
                });
                self.replace(key, value);
            }
            Change::Put(text) => put(self, key, text),
            Change::Delete => drop(self.replace(key, None)),
        }
        match reply {
            Reply::Error(why) if is_over_limit(&why) => Err(self.over_limit(why)),
            Reply::Error(why) => Err(why),
            reply => Ok(reply),
        }
    }
}

fn put(scene: &mut Scene, key: &Bytes, text: Text) {
    let value = Value {
        data: Data::String(text.bytes),
        expires_at_ms: text.expires_at_ms,
    };
    scene.replace(key, Some(value));
}

fn run_on_several(scene: &mut Scene, command: &MultiKeyCommand) -> Result<Reply, Refusal> {
    if command.target().is_some() {
        scene.begin_write(|| true)?;
    }
    let texts = command
        .sources()
        .iter()
        .map(|key| text_of(scene.value(key)));
    let texts: Vec<Option<Text>> = texts.collect::<Result<_, _>>()?;
    let target = command.target().cloned().unwrap_or_default();
    match command.apply(scene.bytes_max(), &texts) {
        Step::Answer(Reply::Error(why)) if is_over_limit(&why) => Err(scene.over_limit(why)),
        Step::Answer(Reply::Error(why)) => Err(why),
        Step::Answer(reply) => Ok(reply),
        Step::Put { value, reply } => {
            scene.check_length(value.bytes.len())?;
            put(scene, &target, value);
            Ok(reply)
        }
        Step::Delete(reply) => {
            scene.replace(&target, None);
            Ok(reply)
        }
        Step::Update(words) => run(scene, &words).map(|reply| command.answer(reply)),
    }
}

pub(crate) const STRINGS: &[Spec] = commands! { String:
    "GET" 2 [READONLY FAST] key(R), "Returns the value of a key", handler: Handler::Get;
    "SET" -3 [WRITE DENYOOM] key(W), "Sets a key, optionally with a condition or an expiry",
        handler: Handler::Set, access: Some(set_access);
    "SETNX" 3 [WRITE DENYOOM FAST] key(W), "Sets a key if it does not exist",
        handler: Handler::Single;
    "SETEX" 4 [WRITE DENYOOM] key(W), "Sets a key that expires, in seconds",
        handler: Handler::Single;
    "PSETEX" 4 [WRITE DENYOOM] key(W), "Sets a key that expires, in milliseconds",
        handler: Handler::Single;
    "GETSET" 3 [WRITE DENYOOM FAST] key(RW), "Sets a key and returns its old value",
        handler: Handler::Single;
    "GETDEL" 2 [WRITE FAST] key(RW), "Deletes a key and returns its value",
        handler: Handler::Single;
    "GETEX" -2 [WRITE FAST] key(RW), "Returns a value and changes its expiry",
        handler: Handler::Single;
    "DELEX" -2 [WRITE FAST] key(RW), "Deletes a key if a condition on its value holds",
        handler: Handler::Single;
    "DELIFEQ" 3 [WRITE FAST] key(RW), "Deletes a key if it has the given value",
        handler: Handler::Single;
    "DIGEST" 2 [READONLY FAST] key(R), "Returns a hash of a value", handler: Handler::Single;
    "STRLEN" 2 [READONLY FAST] key(META), "Returns the length of a value", handler: Handler::Single;
    "GETRANGE" 4 [READONLY] key(R), "Returns a substring", handler: Handler::Single;
    "SUBSTR" 4 [READONLY] key(R), "Returns a substring, like GETRANGE", handler: Handler::Single;
    "APPEND" 3 [WRITE DENYOOM FAST] key(W), "Appends to a value", handler: Handler::Single;
    "SETRANGE" 4 [WRITE DENYOOM] key(W), "Overwrites a part of a value", handler: Handler::Single;
    "INCR" 2 [WRITE DENYOOM FAST BATCH] key(RW), "Adds one to an integer", handler: Handler::Single;
    "DECR" 2 [WRITE DENYOOM FAST BATCH] key(RW), "Subtracts one from an integer",
        handler: Handler::Single;
    "INCRBY" 3 [WRITE DENYOOM FAST BATCH] key(RW), "Adds to an integer", handler: Handler::Single;
    "DECRBY" 3 [WRITE DENYOOM FAST BATCH] key(RW), "Subtracts from an integer",
        handler: Handler::Single;
    "INCRBYFLOAT" 3 [WRITE DENYOOM FAST] key(RW), "Adds to a float", handler: Handler::Single;
    "LCS" -3 [READONLY] two(R, R), "Finds the longest common subsequence of two values";
};

pub(crate) const BITMAPS: &[Spec] = commands! { Bitmap:
    "SETBIT" 4 [WRITE DENYOOM] key(RW), "Sets or clears a bit", handler: Handler::Single;
    "GETBIT" 3 [READONLY FAST] key(R), "Returns a bit", handler: Handler::Single;
    "BITCOUNT" -2 [READONLY] key(R), "Counts the bits that are set", handler: Handler::Single;
    "BITPOS" -3 [READONLY] key(R), "Finds the first set or clear bit", handler: Handler::Single;
    "BITFIELD" -2 [WRITE DENYOOM] key(RW), "Reads and writes integers in a value",
        handler: Handler::Single, access: Some(bitfield_access);
    "BITFIELD_RO" -2 [READONLY FAST] key(R), "Reads integers in a value", handler: Handler::Single;
    "BITOP" -4 [WRITE DENYOOM] range(2, -1, 1, W, R), "Stores a bitwise operation on values";
};

pub(crate) const HYPERLOGLOGS: &[Spec] = commands! { HyperLogLog:
    "PFADD" -2 [WRITE DENYOOM FAST] key(W), "Adds elements to a HyperLogLog",
        handler: Handler::Single;
    "PFCOUNT" -2 [READONLY] all(R, R), "Estimates the number of distinct elements",
        handler: Handler::Pfcount;
    "PFMERGE" -2 [WRITE DENYOOM] all(RW, R), "Merges HyperLogLogs";
};

pub(crate) const EXPIRY: &[Spec] = commands! { Generic:
    "EXPIRE" -3 [WRITE FAST BATCH] key(W), "Sets the time to live, in seconds",
        handler: Handler::Single;
    "PEXPIRE" -3 [WRITE FAST BATCH] key(W), "Sets the time to live, in milliseconds",
        handler: Handler::Single;
    "EXPIREAT" -3 [WRITE FAST] key(W), "Sets the expiry as a Unix time in seconds",
        handler: Handler::Single;
    "PEXPIREAT" -3 [WRITE FAST] key(W), "Sets the expiry as a Unix time in milliseconds",
        handler: Handler::Single;
    "PERSIST" 2 [WRITE FAST] key(W), "Removes the expiry", handler: Handler::Single;
    "TTL" 2 [READONLY FAST] key(R), "Returns the time to live, in seconds",
        handler: Handler::Single;
    "PTTL" 2 [READONLY FAST] key(R), "Returns the time to live, in milliseconds",
        handler: Handler::Single;
    "EXPIRETIME" 2 [READONLY FAST] key(R), "Returns the expiry as a Unix time in seconds",
        handler: Handler::Single;
    "PEXPIRETIME" 2 [READONLY FAST] key(R), "Returns the expiry as a Unix time in milliseconds",
        handler: Handler::Single;
};

//! Commands on strings: what is known of them in the protocol crate, on a scene.

use bytes::Bytes;
use mds_protocol::strings::{
    Change, MultiKeyCommand, OfOtherType, Reply, Step, StringCommand, Value as Text, is_over_limit,
};

use super::value::{Data, Value};
use super::{Refusal, Scene, WRONG_TYPE};

fn unknown(words: &[Bytes]) -> Refusal {
    let name = words
        .first()
        .map_or(&[][..], |name| &name[..name.len().min(128)]);
    format!("ERR unknown command '{}'", String::from_utf8_lossy(name)).into()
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

//! A batch of a load: commands that take effect exactly once, however often the batch is sent.
//!
//! The commands of a source have increasing positions. A hidden [marker](mds_commands::marker_key)
//! in their partition holds the position of the last one that was applied.
//!
//! **Invariants**
//!
//! 1. A batch runs only if the marker is where the batch begins, and moves it in the same write.
//! 2. If a command fails, the batch writes nothing.
//! 3. Nothing has expired for its commands, and they emit no keyspace events.

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet, is_marker};
use mds_types::planted;

use crate::Program;
use crate::words::{number, number_of};

/// The first word on the wire.
const NAME: &str = "mds.load";

/// A batch with more words is too long for a thread that serves other requests too.
pub(crate) const BRIEF_WORDS_MAX: usize = 512;

/// Commands on the keys of one database, or of one partition of the Cluster port. The keys of each
/// command are in one slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadBatch {
    /// The ID of the load.
    pub load: u64,
    /// The key of the marker.
    pub marker: Bytes,
    /// The position that the marker must have, and the one that it gets. `None` deletes the marker.
    pub step: Option<(u128, u128)>,
    /// Single commands.
    pub commands: Vec<Program>,
}

/// The result of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Loaded {
    /// All commands have taken effect.
    Applied,
    /// Nothing was done, because the marker has this position.
    Elsewhere(u128),
    /// Nothing was done, because the command with this index failed with this error.
    Failed(usize, String),
}

impl Loaded {
    fn into_reply(self) -> Reply {
        match self {
            Loaded::Applied => Reply::Ok,
            Loaded::Elsewhere(position) => Reply::Bulk(word_of(position)),
            Loaded::Failed(at, why) => Reply::Array(vec![Reply::length(at), Reply::string(why)]),
        }
    }

    /// Reads the reply of a batch.
    pub fn of(reply: &Reply) -> Option<Loaded> {
        match reply {
            Reply::Ok => Some(Loaded::Applied),
            Reply::Bulk(position) => position_of(position).map(Loaded::Elsewhere),
            Reply::Array(parts) => {
                let [Reply::Integer(at), Reply::Bulk(why)] = &parts[..] else {
                    return None;
                };
                let why = String::from_utf8_lossy(why).into_owned();
                Some(Loaded::Failed(usize::try_from(*at).ok()?, why))
            }
            _ => None,
        }
    }
}

fn word_of(position: u128) -> Bytes {
    Bytes::copy_from_slice(&position.to_be_bytes())
}

fn position_of(word: &[u8]) -> Option<u128> {
    word.try_into().ok().map(u128::from_be_bytes)
}

impl LoadBatch {
    /// The keys that it names, without the prefix of their database.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let keys = self.commands.iter().flat_map(|command| {
            let words = command.words();
            let row = command.spec().zip(words.get(1));
            let row = row.map(|(spec, argument)| spec.resolve(argument));
            let places = row.into_iter().flat_map(|row| row.keys.of(words));
            places.map(|place| &words[place])
        });
        std::iter::once(&self.marker).chain(keys)
    }

    /// Its form on the wire.
    pub fn words(&self) -> Arc<[Bytes]> {
        let step = self.step.map(|(from, to)| [from, to].map(word_of));
        let mut words = vec![NAME.into(), number(self.load), self.marker.clone()];
        words.extend(step.unwrap_or_default());
        for command in &self.commands {
            words.push(number(command.words().len() as u64));
            words.extend(command.words().iter().cloned());
        }
        words.into()
    }

    /// Parses that form. `None`: the words are not a batch.
    pub(crate) fn parse(words: &[Bytes]) -> Option<Result<LoadBatch, String>> {
        let rest = words.split_first().filter(|(name, _)| *name == NAME)?.1;
        Some(parse_rest(rest).ok_or_else(|| {
            "the batch is truncated, or has a command that this node does not know".to_owned()
        }))
    }

    pub(crate) fn run(&self, db: &mut WorkingSet) -> Reply {
        let found = db.marker(&self.marker, self.load);
        if self.step.is_some_and(|(from, _)| from != found) {
            return Loaded::Elsewhere(found).into_reply();
        }
        let run = |db: &mut WorkingSet| {
            db.begin_step();
            let mut replies = self.commands.iter().map(|it| it.run(db)).enumerate();
            let failure = replies.find_map(|(at, reply)| match reply {
                Reply::Error(why) => Some(Loaded::Failed(at, why.into_owned())),
                _ => None,
            });
            db.end_step(failure.is_none());
            failure
        };
        let failure = planted!(ExpiryWhileLoading => run(db), else db.without_expiry(run));
        if failure.is_none() && (!planted!(MarkerWrittenApart) || self.commands.is_empty()) {
            db.set_marker(&self.marker, self.load, self.step.map(|(_, to)| to));
        }
        failure.unwrap_or(Loaded::Applied).into_reply()
    }
}

fn parse_rest(words: &[Bytes]) -> Option<LoadBatch> {
    let ([load, marker, from, to], mut rest) = words.split_first_chunk()?;
    let mut commands = Vec::new();
    while let [count, others @ ..] = rest {
        let (command, others) = others.split_at_checked(number_of(count)?.try_into().ok()?)?;
        let command = Program::parse_one(command.into()).ok()?;
        command.spec()?;
        commands.push(command);
        rest = others;
    }
    Some(LoadBatch {
        load: number_of(load)?,
        marker: is_marker(marker).then(|| marker.clone())?,
        step: match from.is_empty() {
            true => None,
            false => Some((position_of(from)?, position_of(to)?)),
        },
        commands,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mds_commands::{Found, Stored, marker_key};
    use mds_types::Body;

    use super::*;

    /// Records, at the time 1,000.
    #[derive(Default)]
    struct Slot(BTreeMap<Bytes, Stored>);

    impl Slot {
        fn send(&mut self, load: u64, step: Option<(u128, u128)>, text: &'static str) -> Loaded {
            let commands = text.split_terminator(';');
            let batch = LoadBatch {
                load,
                marker: marker_key(0, 0),
                step,
                commands: commands.map(|it| Program::builtin(it.split(' '))).collect(),
            };
            let mut db = WorkingSet::new(1_000, 1_000, 0);
            for key in batch.keys() {
                let found = self.0.get(key).map(|stored| Found {
                    body: stored.body.clone(),
                    expires_at_ms: stored.expires_at_ms,
                    version: None,
                });
                db.place(key.clone(), found);
            }
            let reply = Program::parse(batch.words()).unwrap().run(&mut db);
            assert!(db.missing().is_empty());
            let results = db.into_results();
            self.0
                .extend(results.filter_map(|(key, it)| Some((key, it?))));
            Loaded::of(&reply).unwrap()
        }

        fn get(&self, key: &str) -> (Body, Option<u64>) {
            let stored = &self.0[key.as_bytes()];
            (stored.body.clone(), stored.expires_at_ms)
        }
    }

    #[test]
    fn a_batch_takes_effect_once_and_whole() {
        let mut slot = Slot::default();
        assert_eq!(slot.send(7, Some((0, 2)), "INCR k;INCR k"), Loaded::Applied);
        assert_eq!(
            slot.send(7, Some((0, 2)), "INCR k;INCR k"),
            Loaded::Elsewhere(2)
        );
        let failed = slot.send(7, Some((2, 4)), "INCR k;LPOP k");
        assert!(matches!(failed, Loaded::Failed(1, why) if why.starts_with("WRONGTYPE")));
        assert_eq!(slot.get("k"), (Body::Value("2".into()), None));
        assert_eq!(slot.send(8, Some((2, 3)), "INCR k"), Loaded::Elsewhere(0));
        assert_eq!(slot.send(7, None, ""), Loaded::Applied);
        assert_eq!(slot.send(7, Some((2, 3)), "INCR k"), Loaded::Elsewhere(0));
    }

    #[test]
    fn nothing_expires_for_a_batch_and_relative_times_count_from_now() {
        let mut slot = Slot::default();
        let first = "SET s 5 PXAT 10;SET r 1 PX 5;HSET h a 1;HPEXPIREAT h 20 FIELDS 1 a";
        assert_eq!(slot.send(1, Some((0, 1)), first), Loaded::Applied);
        let second = "INCR s;HINCRBY h a 1;HPERSIST h FIELDS 1 a;SORT_RO s";
        assert!(matches!(
            slot.send(1, Some((1, 2)), second),
            Loaded::Failed(3, _)
        ));
        let second = "INCR s;HINCRBY h a 9223372036854775806";
        assert_eq!(slot.send(1, Some((1, 2)), second), Loaded::Applied);
        assert_eq!(slot.get("s"), (Body::Value("6".into()), Some(10)));
        assert_eq!(slot.get("r").1, Some(1_005));
        assert_eq!(slot.get("h").1, Some(20));
        let overflow = slot.send(1, Some((2, 3)), "HINCRBY h a 1");
        assert!(matches!(overflow, Loaded::Failed(0, _)));
    }
}

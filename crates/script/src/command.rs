//! What can be put to a vote: a command, or a script or transaction of several.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Eviction, Expiry, Flags, Group, Litter, Scene, Spec, Sweep, find, lookup};
use mds_protocol::strings::{MultiKeyCommand, Reply, StringCommand};

use super::{Allowance, Script, Transaction};

/// A command, or several as one.
#[derive(Clone, Debug)]
pub enum Command {
    /// One on a single string.
    Single(StringCommand),
    /// Any other command, in its words.
    Other(Vec<Bytes>),
    /// A script.
    Script(Box<Script>),
    /// A transaction.
    Transaction(Box<Transaction>),
    /// What nodes do by themselves: no words say it.
    Sweep(Box<Sweep>),
    /// Pages go that a collection has cut off: nodes do that by themselves.
    Litter(Box<Litter>),
    /// Keys make room in a database with a bound: nodes do that by themselves.
    Eviction(Eviction),
    /// Garbage collection deletes expired keys.
    Expiry(Expiry),
}

impl Command {
    /// Reads a command's words. `None`: they are none that could be voted on.
    pub fn parse(words: &[Bytes]) -> Option<Result<Command, String>> {
        if let Some(script) = Script::parse(words) {
            return Some(script.map(|script| Command::Script(Box::new(script))));
        }
        if let Some(transaction) = Transaction::parse(words) {
            return Some(transaction.map(|it| Command::Transaction(Box::new(it))));
        }
        if find(words.first()?).is_some_and(Spec::is_runnable) {
            return Some(Ok(Command::Other(words.to_vec())));
        }
        match StringCommand::parse(words) {
            Some(command) => Some(command.map(Command::Single).map_err(Cow::into_owned)),
            None => {
                let command = MultiKeyCommand::parse(words)?.map_err(Cow::into_owned);
                Some(command.map(|_| Command::Other(words.to_vec())))
            }
        }
    }

    /// What [`StringCommand::is_blind`] says. All others are taken to read.
    pub fn is_blind(&self) -> bool {
        matches!(self, Command::Single(command) if command.is_blind())
    }

    /// What [`StringCommand::is_versioned`] says.
    pub fn is_versioned(&self) -> bool {
        match self {
            Command::Single(command) => command.is_versioned(),
            Command::Other(_)
            | Command::Script(_)
            | Command::Sweep(_)
            | Command::Litter(_)
            | Command::Eviction(_)
            | Command::Expiry(_) => false,
            Command::Transaction(transaction) => transaction.is_watching(),
        }
    }

    /// Whether it may leave elements at a key that clients wait for, as `BLPOP` does.
    pub fn may_leave_elements(&self) -> bool {
        match self {
            Command::Single(_) => false,
            Command::Other(words) => {
                let spec = words.first().and_then(|name| find(name));
                spec.is_none_or(|spec| !matches!(spec.group, Group::Hash | Group::Set))
            }
            Command::Script(_)
            | Command::Transaction(_)
            | Command::Sweep(_)
            | Command::Litter(_)
            | Command::Eviction(_)
            | Command::Expiry(_) => true,
        }
    }

    /// Whether it may use keys that it does not name.
    pub fn finds_keys(&self) -> bool {
        match self {
            Command::Script(script) => script.finds_keys(),
            Command::Transaction(transaction) => transaction.finds_keys(),
            Command::Other(words) => may_find_keys(words),
            Command::Single(_)
            | Command::Sweep(_)
            | Command::Litter(_)
            | Command::Eviction(_)
            | Command::Expiry(_) => false,
        }
    }

    /// As [`Command::run_in_words`]. None: it needs a greater allowance, and has changed nothing.
    pub fn run_within(
        &self,
        words: &[Bytes],
        scene: &mut Scene,
        allowance: &mut Allowance,
    ) -> Option<Reply> {
        match self {
            Command::Script(script) => script.run_within(scene, allowance),
            Command::Transaction(transaction) => transaction.run_within(scene, allowance),
            _ => Some(self.run_in_words(words, scene)),
        }
    }

    /// Carries it out, and says what its client hears. These are its words: a scene that tells of
    /// changes goes by them.
    pub fn run_in_words(&self, words: &[Bytes], scene: &mut Scene) -> Reply {
        match self {
            Command::Single(_) if scene.tells() => scene.run(words).unwrap_or_else(Reply::Error),
            _ => self.run(scene),
        }
    }

    /// Carries it out, and says what its client hears.
    pub fn run(&self, scene: &mut Scene) -> Reply {
        let outcome = match self {
            Command::Single(command) => scene.run_on_string(command),
            Command::Other(words) => scene.run(words),
            Command::Script(script) => return script.run(scene),
            Command::Transaction(transaction) => return transaction.run(scene),
            Command::Eviction(eviction) => return Reply::length(eviction.run(scene)),
            Command::Expiry(expiry) => return Reply::length(expiry.run(scene)),
            Command::Litter(litter) => return Reply::length(litter.run(scene)),
            Command::Sweep(sweep) => return sweep.run(scene).map_or(Reply::Nil, Reply::length),
        };
        outcome.unwrap_or_else(Reply::Error)
    }
}

/// Whether a command of this name may use keys that it does not name.
pub(crate) fn may_find_keys(words: &[Bytes]) -> bool {
    Script::is_one(words) || lookup(words).is_some_and(|row| row.has(Flags::KEY_PATTERNS))
}

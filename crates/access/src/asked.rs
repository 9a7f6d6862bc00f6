//! What a command in its words is about to do.

use bytes::Bytes;
use mds_commands::{Categories, Channels, Flags, Handler, Need, integer, sorts_by_pattern};

use crate::catalog::CommandId;
use crate::internal::Naming;

/// Longest name of a command.
const NAME_BYTES_MAX: usize = 32;

/// The databases that a command uses, besides those that internal key names refer to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Databases {
    /// None, or one that is not known here.
    None,
    /// One. The keys of the Cluster port count as database 0.
    One(u8),
    /// All of them.
    All,
}

/// What a command is about to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asked {
    /// The command, or its subcommand.
    pub command: CommandId,
    /// Its first argument, for rules such as `+select|0`.
    pub first_argument: Option<Bytes>,
    /// The databases that it uses.
    pub databases: Databases,
    /// The keys that it names, in order, and what it does with each.
    pub keys: Vec<(Bytes, Need)>,
    /// How these keys are named.
    pub naming: Naming,
    /// The channels that it names.
    pub channels: Vec<Bytes>,
    /// Whether these are patterns of channels.
    pub are_patterns: bool,
    /// Whether it may read keys that it does not name.
    pub finds_keys: bool,
}

impl Asked {
    /// A command without keys and channels.
    pub fn bare(command: CommandId) -> Asked {
        Asked {
            command,
            first_argument: None,
            databases: Databases::None,
            keys: Vec::new(),
            naming: Naming::Either,
            channels: Vec::new(),
            are_patterns: false,
            finds_keys: false,
        }
    }

    /// A command on one key, which is named as the cluster stores it.
    pub fn on_key(command: CommandId, key: Bytes) -> Asked {
        let need = command.entry().spec.map(|spec| spec.keys.first);
        Asked {
            keys: vec![(key, need.unwrap_or_default())],
            naming: Naming::Stored,
            ..Asked::bare(command)
        }
    }

    /// Reads a command's words. None: Redis has no such command.
    pub fn of(words: &[Bytes]) -> Option<Asked> {
        let name = words.first().filter(|name| name.len() <= NAME_BYTES_MAX)?;
        let name = std::str::from_utf8(name).ok()?.to_ascii_uppercase();
        let whole = CommandId::named(&name)?;
        let command = words.get(1).map_or(whole, |sub| whole.subcommand(sub));
        let Some(spec) = command.entry().spec else {
            return Some(Asked::bare(command));
        };
        let keys = spec.accesses(words);
        let channels = match spec.channels {
            Channels::None => None,
            Channels::First => words.get(1..2),
            Channels::All | Channels::Patterns => words.get(1..),
        };
        let databases = match spec.handler {
            Handler::FlushAll | Handler::Monitor | Handler::Psync | Handler::Sync => Databases::All,
            Handler::Select => {
                let number = words
                    .get(1)
                    .and_then(|word| u8::try_from(integer(word)?).ok());
                number.map_or(Databases::None, Databases::One)
            }
            _ => Databases::None,
        };
        Some(Asked {
            command,
            first_argument: words.get(1).cloned(),
            databases,
            keys: keys.map(|(at, need)| (words[at].clone(), need)).collect(),
            naming: Naming::Either,
            channels: channels.unwrap_or_default().to_vec(),
            are_patterns: spec.channels == Channels::Patterns,
            finds_keys: matches!(spec.handler, Handler::Monitor | Handler::Sync)
                || spec.has(Flags::KEY_PATTERNS) && sorts_by_pattern(words),
        })
    }

    /// The command as it is run by a client that has selected this database.
    pub fn in_database(mut self, database: u8) -> Asked {
        let entry = self.command.entry();
        let uses_keys = !self.keys.is_empty()
            || entry
                .categories
                .intersects(Categories::KEYSPACE | Categories::SEARCH);
        if uses_keys && self.databases == Databases::None {
            self.databases = Databases::One(database);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(line: &str) -> String {
        let words = line.split(' ').map(|word| Bytes::from(word.to_owned()));
        let Some(asked) = Asked::of(&words.collect::<Vec<_>>()) else {
            return "nothing".to_owned();
        };
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let keys = asked.keys.iter().map(|(key, need)| {
            let sign = |is_so, sign| if is_so { sign } else { "" };
            format!(
                " {}{}:{}",
                sign(need.reads, "r"),
                sign(need.writes, "w"),
                text(key)
            )
        });
        let channels = asked
            .channels
            .iter()
            .map(|channel| format!(" &{}", text(channel)));
        let all: String = keys.chain(channels).collect();
        let found = if asked.finds_keys { " +" } else { "" };
        format!("{}{all}{found}", asked.command.entry().name)
    }

    /// Runs commands whose operands are spelled like options.
    #[test]
    fn commands_touch_only_the_keys_that_are_checked() {
        let sort = "STORE BY GET LIMIT ALPHA a 1 k*";
        let geo = "STORE STOREDIST COUNT FROMMEMBER ASC a 1";
        let streams = "STREAMS COUNT BLOCK GROUP NOACK a 0";
        for (start, first, vocabulary) in [
            ("SORT a", "RPUSH a 1", sort),
            ("SORT_RO a", "RPUSH a 1", sort),
            ("GEORADIUS a 0 0 9 km", "GEOADD a 0 0 STORE", geo),
            ("GEORADIUSBYMEMBER a STORE 9 km", "GEOADD a 0 0 STORE", geo),
            ("GEORADIUS_RO a 0 0 9 km", "GEOADD a 0 0 STORE", geo),
            ("XREAD", "XADD a 1 f v", streams),
            (
                "XREADGROUP GROUP STREAMS COUNT",
                "XGROUP CREATE a STREAMS 0 MKSTREAM",
                streams,
            ),
            ("COPY a", "SET a 1", "DB REPLACE 1 b"),
            ("ZUNIONSTORE b", "ZADD a 1 m", "WEIGHTS AGGREGATE MAX 1 2 a"),
            ("LMPOP", "RPUSH a 1", "LEFT COUNT 1 2 a"),
        ] {
            let split = |line: &'static str| line.split(' ').map(Bytes::from).collect::<Vec<_>>();
            let (vocabulary, mut succeeded) = (split(vocabulary), 0);
            // All sequences of up to four words.
            for mut number in 0..(0..=4).map(|length| vocabulary.len().pow(length)).sum() {
                let mut words = split(start);
                while number > 0 {
                    words.push(vocabulary[(number - 1) % vocabulary.len()].clone());
                    number = (number - 1) / vocabulary.len();
                }
                let mut db = mds_commands::WorkingSet::new(0, 1 << 20, 1);
                db.run(&split(first)).unwrap();
                succeeded += usize::from(db.run(&words).is_ok());
                let asked = Asked::of(&words).unwrap();
                for (key, stored) in db.into_results().filter(|(key, _)| key != "a") {
                    let mut needs = asked.keys.iter().filter(|(named, _)| *named == key);
                    let is_checked = match stored {
                        Some(_) => needs.any(|(_, need)| need.writes),
                        None => needs.next().is_some() || asked.finds_keys,
                    };
                    assert!(is_checked, "{words:?} uses {key:?}");
                }
            }
            assert!(succeeded > 0, "{start}");
        }
    }

    #[test]
    fn keys_and_channels_are_found_where_they_stand() {
        for (line, expected) in [
            ("get a", "GET r:a"),
            ("set a v ex 5", "SET w:a"),
            ("set a v ex 5 get", "SET rw:a"),
            ("set a", "SET w:a"),
            ("incr a", "INCR rw:a"),
            ("exists a b", "EXISTS :a :b"),
            ("copy a b", "COPY r:a w:b"),
            ("mset a 1 b 2", "MSET w:a w:b"),
            ("bitop and a b c", "BITOP w:a r:b r:c"),
            ("zunionstore a 2 b c weights 1 2", "ZUNIONSTORE w:a r:b r:c"),
            ("eval x 1 a b", "EVAL rw:a"),
            ("eval x y", "EVAL"),
            ("object encoding a", "OBJECT|ENCODING :a"),
            ("xgroup create a g $", "XGROUP|CREATE w:a"),
            ("xread streams a b 0 0", "XREAD r:a r:b"),
            ("sort a by w* store b", "SORT r:a w:b +"),
            ("sort a by nosort get #", "SORT r:a"),
            ("sort a store by get s* store b", "SORT r:a w:b +"),
            ("sort a store get by nosort", "SORT r:a w:get"),
            ("sort_ro a limit 0 1 get s*", "SORT_RO r:a +"),
            ("georadius a 0 0 1 m store store", "GEORADIUS r:a w:store"),
            ("georadiusbymember a store 1 m", "GEORADIUSBYMEMBER r:a"),
            ("xreadgroup group streams c streams a >", "XREADGROUP r:a"),
            ("set a v ifeq old", "SET rw:a"),
            ("bitfield a get u8 0", "BITFIELD r:a"),
            ("bitfield a get u8 0 set u8 0 1", "BITFIELD rw:a"),
            ("subscribe a b", "SUBSCRIBE &a &b"),
            ("spublish a b", "SPUBLISH &a"),
            ("client id", "CLIENT|ID"),
            ("client", "CLIENT"),
            ("scan 0", "SCAN"),
            ("nosuch", "nothing"),
            ("get", "GET"),
        ] {
            assert_eq!(asked(line), expected, "{line}");
        }
    }
}

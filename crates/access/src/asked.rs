//! What a command in its words is about to do.

use bytes::Bytes;
use mds_commands::{Keys, sorts_by_pattern};
use mds_protocol::strings::StringCommand;

use crate::catalog::{CommandId, Need};
use crate::internal::Naming;

/// Longest name of a command.
const NAME_BYTES_MAX: usize = 32;

/// What a command is about to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asked {
    /// The command, or its subcommand.
    pub command: CommandId,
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
            keys: Vec::new(),
            naming: Naming::Either,
            channels: Vec::new(),
            are_patterns: false,
            finds_keys: false,
        }
    }

    /// A command on one key, which is named as the cluster stores it.
    pub fn on_key(command: CommandId, key: Bytes) -> Asked {
        Asked {
            keys: vec![(key, command.need(0))],
            naming: Naming::Stored,
            ..Asked::bare(command)
        }
    }

    /// Reads a command's words. None: Redis has no such command.
    pub fn of(words: &[Bytes]) -> Option<Asked> {
        let name = words.first().filter(|name| name.len() <= NAME_BYTES_MAX)?;
        let name = std::str::from_utf8(name).ok()?.to_ascii_uppercase();
        let whole = CommandId::named(&name)?;
        let command = match words.get(1) {
            Some(sub) if whole.has_subcommands() => whole.subcommand(sub),
            _ => whole,
        };
        let places = places(&name, whole, words).into_iter().enumerate();
        let by_options = need_by_options(&name, words);
        let keys = places.filter_map(|(at, place)| {
            let need = by_options.unwrap_or_else(|| command.need(at));
            Some((words.get(place)?.clone(), need))
        });
        let channels = match name.as_str() {
            "SUBSCRIBE" | "SSUBSCRIBE" | "PSUBSCRIBE" => words.get(1..),
            "PUBLISH" | "SPUBLISH" => words.get(1..2),
            _ => None,
        };
        Some(Asked {
            command,
            keys: keys.collect(),
            naming: Naming::Either,
            channels: channels.unwrap_or_default().to_vec(),
            are_patterns: name == "PSUBSCRIBE",
            finds_keys: name.starts_with("SORT") && sorts_by_pattern(words),
        })
    }
}

/// What a command does with its key, if its options make that differ from the catalog.
fn need_by_options(name: &str, words: &[Bytes]) -> Option<Need> {
    let parsed = || StringCommand::parse(words)?.ok();
    match name {
        "SET" if words.len() > 3 && parsed()?.is_comparing_set() => Some(Need::BOTH),
        "BITFIELD" if parsed()?.is_read() => Some(Need::READ),
        _ => None,
    }
}

/// Which words of a command are keys.
fn places(name: &str, command: CommandId, words: &[Bytes]) -> Vec<usize> {
    let keys = match name {
        "OBJECT" | "MEMORY" | "XGROUP" | "XINFO" => Keys::At(2, 2, 1),
        "EVAL" | "EVALSHA" | "EVAL_RO" | "EVALSHA_RO" | "FCALL" | "FCALL_RO" => Keys::Counted(0, 2),
        "BITOP" => Keys::At(2, -1, 1),
        "LCS" => Keys::At(1, 2, 1),
        "PFCOUNT" | "PFMERGE" | "WATCH" => Keys::At(1, -1, 1),
        _ => match mds_commands::find(name.as_bytes()) {
            Some(known) => known.keys,
            None if command.entry().has_keys => Keys::At(1, 1, 1),
            None => return Vec::new(),
        },
    };
    keys.of(words)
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
                let mut scene = mds_commands::Scene::new(0, 1 << 20, 1);
                scene.run(&split(first)).unwrap();
                succeeded += usize::from(scene.run(&words).is_ok());
                let asked = Asked::of(&words).unwrap();
                for (key, stored) in scene.into_results().filter(|(key, _)| key != "a") {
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

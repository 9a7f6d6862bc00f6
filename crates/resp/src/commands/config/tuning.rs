//! Settings of things that do not exist here, such as Redis' encodings in memory and its forks.
//!
//! Programs and test suites choose them when they begin. Here they change nothing: what was chosen
//! is remembered by this node, and shown.

use std::collections::BTreeMap;

/// What such a setting takes.
#[derive(Clone, Copy)]
enum Takes {
    Number,
    YesOrNo,
}

/// By their names in order, with what a new Redis has chosen.
const SETTINGS: &[(&str, &str, Takes)] = &[
    ("activedefrag", "no", Takes::YesOrNo),
    ("activerehashing", "yes", Takes::YesOrNo),
    // When Redis begins to answer `BUSY` during a script. Here no script blocks the node.
    ("busy-reply-threshold", "5000", Takes::Number),
    ("dynamic-hz", "yes", Takes::YesOrNo),
    ("hash-max-listpack-entries", "512", Takes::Number),
    ("hash-max-listpack-value", "64", Takes::Number),
    ("hll-sparse-max-bytes", "3000", Takes::Number),
    ("hz", "10", Takes::Number),
    ("lazyfree-lazy-eviction", "no", Takes::YesOrNo),
    ("lazyfree-lazy-expire", "no", Takes::YesOrNo),
    ("lazyfree-lazy-server-del", "no", Takes::YesOrNo),
    ("lazyfree-lazy-user-del", "no", Takes::YesOrNo),
    ("lazyfree-lazy-user-flush", "no", Takes::YesOrNo),
    ("list-compress-depth", "0", Takes::Number),
    ("list-max-listpack-size", "-2", Takes::Number),
    ("maxmemory-samples", "5", Takes::Number),
    ("rdbcompression", "yes", Takes::YesOrNo),
    ("set-max-intset-entries", "512", Takes::Number),
    ("set-max-listpack-entries", "128", Takes::Number),
    ("set-max-listpack-value", "64", Takes::Number),
    ("stop-writes-on-bgsave-error", "yes", Takes::YesOrNo),
    ("stream-node-max-bytes", "4096", Takes::Number),
    ("stream-node-max-entries", "100", Takes::Number),
    ("zset-max-listpack-entries", "128", Takes::Number),
    ("zset-max-listpack-value", "64", Takes::Number),
];

/// The name that a setting had before Redis 7, which may be the same.
fn former_name(name: &str) -> String {
    match name {
        "busy-reply-threshold" => "lua-time-limit".to_owned(),
        _ => name.replace("listpack", "ziplist"),
    }
}

/// See the module's chapter.
#[derive(Debug, Default)]
pub(crate) struct Tuning {
    chosen: BTreeMap<&'static str, String>,
}

/// One of them, and what it is to be.
pub(super) struct Choice {
    name: &'static str,
    value: String,
}

impl Tuning {
    /// All of them with what is chosen, also by the names that they had before Redis 7.
    pub(super) fn all(&self) -> impl Iterator<Item = (String, String)> {
        SETTINGS.iter().flat_map(|(name, usual, _)| {
            let value = self.chosen.get(name).map_or(*usual, String::as_str);
            let former = Some(former_name(name)).filter(|former| former != name);
            let names = [Some((*name).to_owned()), former].into_iter().flatten();
            names.map(|name| (name, value.to_owned()))
        })
    }

    pub(super) fn keep(&mut self, choice: Choice) {
        self.chosen.insert(choice.name, choice.value);
    }
}

impl Choice {
    /// What a client wants. None if there is no such setting.
    ///
    /// # Errors
    /// What is wrong with the value.
    pub(super) fn parse(name: &[u8], value: &[u8]) -> Option<Result<Choice, &'static str>> {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let is_named = |known: &str| known == name || former_name(known) == name;
        let (name, _, takes) = SETTINGS.iter().find(|(known, ..)| is_named(known))?;
        let value = String::from_utf8_lossy(value).to_ascii_lowercase();
        Some(match takes {
            Takes::Number if value.parse::<i64>().is_err() => {
                Err("argument couldn't be parsed into an integer")
            }
            Takes::YesOrNo if value != "yes" && value != "no" => {
                Err("argument must be 'yes' or 'no'")
            }
            Takes::Number | Takes::YesOrNo => Ok(Choice { name, value }),
        })
    }
}

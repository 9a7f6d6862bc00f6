//! Settings of things that do not exist here, such as Redis' encodings in memory and its forks.
//!
//! Programs and test suites choose them when they begin. Here they change nothing: what was chosen
//! is remembered by this node, and shown.

use std::collections::BTreeMap;

/// By their names in order, with what a new Redis has chosen. Each takes a number if that is one,
/// and otherwise `yes` or `no`.
const SETTINGS: &[(&str, &str)] = &[
    ("activedefrag", "no"),
    ("activerehashing", "yes"),
    ("dynamic-hz", "yes"),
    ("hash-max-listpack-entries", "512"),
    ("hash-max-listpack-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("hz", "10"),
    ("lazyfree-lazy-eviction", "no"),
    ("lazyfree-lazy-expire", "no"),
    ("lazyfree-lazy-server-del", "no"),
    ("lazyfree-lazy-user-del", "no"),
    ("lazyfree-lazy-user-flush", "no"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("maxmemory-samples", "5"),
    ("rdbcompression", "yes"),
    ("repl-backlog-size", "1048576"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("stop-writes-on-bgsave-error", "yes"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
];

/// The name that a setting had before Redis 7, which may be the same.
fn former_name(name: &str) -> String {
    name.replace("listpack", "ziplist")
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
        SETTINGS.iter().flat_map(|(name, usual)| {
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
        let (name, usual) = SETTINGS.iter().find(|(known, ..)| is_named(known))?;
        let value = String::from_utf8_lossy(value).to_ascii_lowercase();
        let bytes = super::settings::size(&value).ok();
        let bytes =
            bytes.filter(|_| matches!(*name, "repl-backlog-size" | "stream-node-max-bytes"));
        let value = bytes.map_or(value, |bytes| bytes.to_string());
        let is_number = |text: &str| text.parse::<i64>().is_ok();
        Some(match is_number(usual) {
            true if !is_number(&value) => Err("argument couldn't be parsed into an integer"),
            false if value != "yes" && value != "no" => Err("argument must be 'yes' or 'no'"),
            _ => Ok(Choice { name, value }),
        })
    }
}

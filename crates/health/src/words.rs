//! The parts that sentences about nodes are made of.

use crate::cluster::Node;

/// A list names at most so many nodes.
const NAMED_MAX: usize = 4;

/// `a, b and c`, with this conjunction.
pub(crate) fn list(mut items: Vec<String>, conjunction: &str) -> String {
    if items.len() > NAMED_MAX {
        let others = items.split_off(NAMED_MAX - 1).len();
        items.push(format!("{others} others"));
    }
    match items.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} {conjunction} {last}", rest.join(", ")),
        None => String::new(),
    }
}

/// `node-1 and node-2`.
pub(crate) fn names(nodes: &[&Node]) -> String {
    list(nodes.iter().map(|it| it.label.clone()).collect(), "and")
}

/// `node-1 is` or `node-1 and node-2 are`, with these forms of the verb.
pub(crate) fn subject(nodes: &[&Node], singular: &str, plural: &str) -> String {
    let verb = if nodes.len() == 1 { singular } else { plural };
    format!("{} {verb}", names(nodes))
}

/// `1 partition`, `2 partitions`.
pub(crate) fn counted(count: impl Into<u64>, noun: &str) -> String {
    match count.into() {
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// The text with a capital first letter.
pub(crate) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

/// A duration, with tenths of a second while it is short, as a clock offset is.
pub(crate) fn duration(ms: u64) -> String {
    match ms {
        0..10_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        _ => mds_units::duration_text(ms),
    }
}

/// The text as one word of a shell command.
pub fn shell_word(text: &str) -> String {
    let is_plain = |symbol: char| symbol.is_ascii_alphanumeric() || "_.:-/,@".contains(symbol);
    match text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

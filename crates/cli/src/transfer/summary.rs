//! What a check or an import has found, for people and as JSON.

use mds_transfer::{Error, Keyspace, Result, Skip, Survey, keyspace_name};
use serde_json::{Value, json};

pub(super) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

pub(super) fn keyspaces(all: impl IntoIterator<Item = Keyspace>) -> String {
    match &Vec::from_iter(all)[..] {
        [] => "no database".to_owned(),
        [one] => keyspace_name(*one),
        all if all.contains(&None) => {
            let databases = all.iter().copied().filter(Option::is_some);
            let databases = keyspaces(Vec::from_iter(databases));
            format!("{databases} and {}", keyspace_name(None))
        }
        all if all.len() >= 16 && all.iter().flatten().copied().eq(0..=(all.len() - 1) as u8) => {
            format!("databases 0 to {}", all.len() - 1)
        }
        all => {
            let numbers = all.iter().flatten().map(u8::to_string);
            format!("databases {}", Vec::from_iter(numbers).join(", "))
        }
    }
}

/// Its keys, commands, libraries and indexes.
pub(super) fn content(survey: &Survey) -> String {
    let mut parts = vec![counted(survey.keys.values().sum(), "key", "keys")];
    if survey.expired > 0 {
        parts[0] += &format!(" ({} already expired)", survey.expired);
    }
    if survey.commands > 0 {
        // An AOF may have only commands.
        parts.retain(|_| survey.keys.values().any(|count| *count > 0));
        parts.push(counted(survey.commands, "command", "commands"));
    }
    if let count @ 1.. = survey.libraries().len() as u64 {
        parts.push(counted(count, "function library", "function libraries"));
    }
    if let count @ 1.. = survey.indexes.len() as u64 {
        parts.push(counted(count, "search index", "search indexes"));
    }
    parts.join(", ")
}

/// A paragraph for each kind of obstacle that is chosen.
pub(super) fn obstacles(survey: &Survey, is_chosen: impl Fn(Skip) -> bool) -> String {
    let mut text = String::new();
    for (kind, (count, examples)) in survey.obstacles.iter().filter(|(it, _)| is_chosen(**it)) {
        text += &format!("\n{} ({count}):", kind.name());
        text.extend(examples.iter().map(|it| format!("\n  {it}")));
        if let more @ 1.. = count - examples.len() as u64 {
            text += &format!("\n  and {more} more");
        }
    }
    text
}

/// All obstacles under a heading, to follow a sentence. Empty if there are none.
pub(super) fn left_out(survey: &Survey) -> String {
    match obstacles(survey, |_| true) {
        list if list.is_empty() => list,
        list => format!(". Left out:{list}"),
    }
}

/// The option that allows all its obstacles. `None` if `allowed` does.
pub(super) fn missing_option(survey: &Survey, allowed: &[Skip]) -> Option<String> {
    let is_allowed = survey.obstacles.keys().all(|kind| allowed.contains(kind));
    let kinds = survey.obstacles.keys().map(|kind| kind.name());
    (!is_allowed).then(|| format!("--skip {}", Vec::from_iter(kinds).join(",")))
}

/// Refuses a source with obstacles that are not allowed.
pub(super) fn require_allowed(source: &str, survey: &Survey, allowed: &[Skip]) -> Result<()> {
    missing_option(survey, allowed).map_or(Ok(()), |option| {
        let list = obstacles(survey, |kind| !allowed.contains(&kind));
        Err(Error::Refused(format!(
            "{source} has data that cannot be held:{list}\nTo import the rest, add {option}"
        )))
    })
}

pub(super) fn document(source: &str, survey: &Survey) -> Value {
    let obstacles = survey.obstacles.iter().map(|(kind, (count, examples))| {
        let examples = Vec::from_iter(examples.iter().map(ToString::to_string));
        json!({ "kind": kind, "count": count, "examples": examples })
    });
    json!({
        "source": source,
        "keys": survey.keys.values().sum::<u64>(),
        "keys_by_source_database": survey.keys,
        "expired": survey.expired,
        "commands": survey.commands,
        "libraries": survey.libraries().len(),
        "indexes": survey.indexes.len(),
        "left_out": Vec::from_iter(obstacles),
    })
}

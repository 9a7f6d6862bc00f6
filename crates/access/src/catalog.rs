//! The names that an ACL rule can contain: commands and subcommands, with their categories.
//!
//! The commands that are served come from the command table. `catalog.txt` adds the rest of Redis'
//! commands, because rules that were written for Redis name them, and the `MDS.` permissions of the
//! HTTP API.

use std::sync::LazyLock;

use mds_commands::{Categories, Spec};

/// A command or subcommand, by its position in the catalog.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CommandId(pub(crate) u16);

/// A command or subcommand.
#[derive(Debug)]
pub struct Entry {
    /// In upper case. A subcommand is named like `CLIENT|ID`.
    pub name: &'static str,
    /// The categories that it belongs to.
    pub categories: Categories,
    /// Its row, if it is served.
    pub spec: Option<&'static Spec>,
}

static ALL: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let commands = mds_commands::all();
    let rows = commands
        .iter()
        .flat_map(|spec| spec.subcommands)
        .chain(commands);
    let served = rows.map(|spec| Entry {
        name: spec.name,
        categories: spec.categories(),
        spec: Some(spec),
    });
    let others = include_str!("catalog.txt").lines().map(|line| {
        let mut words = line.split(' ');
        Entry {
            name: words.next().unwrap_or_default(),
            categories: words.filter_map(Categories::named).collect(),
            spec: None,
        }
    });
    let mut all: Vec<Entry> = served.chain(others).collect();
    all.sort_unstable_by_key(|entry| order(entry.name));
    all
});

/// Sorts subcommands right behind their command: `COMMAND|COUNT` comes before `COMMANDLOG`.
fn order(name: &str) -> (&str, Option<&str>) {
    match name.split_once('|') {
        Some((command, subcommand)) => (command, Some(subcommand)),
        None => (name, None),
    }
}

/// All commands and subcommands, in the order of their names.
pub fn all() -> &'static [Entry] {
    &ALL
}

impl CommandId {
    /// The command of this name, in capitals.
    pub fn named(name: &str) -> Option<CommandId> {
        let place = ALL
            .binary_search_by_key(&order(name), |entry| order(entry.name))
            .ok()?;
        Some(CommandId(place as u16))
    }

    /// The subcommand of this name, in any case; the command itself if it has no such.
    pub fn subcommand(self, name: &[u8]) -> CommandId {
        let mut subs = self.subcommands();
        let found = subs.find(|(_, sub)| sub.as_bytes().eq_ignore_ascii_case(name));
        found.map_or(self, |(id, _)| id)
    }

    /// Its subcommands, which stand right behind it, by their own names.
    pub(crate) fn subcommands(self) -> impl Iterator<Item = (CommandId, &'static str)> {
        let own = self.entry().name;
        let behind = (self.0 + 1..).zip(&ALL[usize::from(self.0) + 1..]);
        behind.map_while(move |(place, entry)| {
            let sub = entry.name.strip_prefix(own)?.strip_prefix('|')?;
            Some((CommandId(place), sub))
        })
    }

    /// What is known of it.
    pub fn entry(self) -> &'static Entry {
        &ALL[usize::from(self.0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_name_and_each_has_categories() {
        assert!(
            ALL.is_sorted_by(|a, b| order(a.name) < order(b.name)),
            "a name is listed twice"
        );
        for (place, entry) in ALL.iter().enumerate() {
            assert_eq!(CommandId::named(entry.name), Some(CommandId(place as u16)));
            assert!(entry.categories.names().count() > 0, "{}", entry.name);
            if let Some((command, sub)) = entry.name.split_once('|') {
                let found = CommandId::named(command)
                    .unwrap()
                    .subcommand(sub.as_bytes());
                assert_eq!(found, CommandId(place as u16), "{}", entry.name);
            }
        }
        for line in include_str!("catalog.txt").lines() {
            let mut categories = line.split(' ').skip(1);
            assert!(
                categories.all(|it| Categories::named(it).is_some()),
                "{line}"
            );
        }
    }

    #[test]
    fn a_subcommand_is_told_from_its_command() {
        let client = CommandId::named("CLIENT").unwrap();
        assert_eq!(client.subcommand(b"id").entry().name, "CLIENT|ID");
        assert_eq!(client.subcommand(b"nosuch"), client);
        let get = CommandId::named("GET").unwrap();
        assert!(get.subcommands().next().is_none(), "GETBIT is none");
        assert_eq!(get.subcommand(b"BIT"), get);
    }
}

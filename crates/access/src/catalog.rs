//! What there is to be allowed: Redis' commands with their categories, and what each does with its
//! keys.
//!
//! It lists all that Redis has, also what is not served here: rules that were written for Redis
//! name such commands. The names that begin with `MDS.` are this database's own; most of them
//! stand for what is asked by HTTP.

use std::sync::LazyLock;

/// The categories, as `ACL CAT` lists them. A place in this list is a bit of [`Categories`].
pub const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// A set of categories.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Categories(u32);

impl Categories {
    /// The category of this name.
    pub fn named(name: &str) -> Option<Categories> {
        let place = CATEGORIES.iter().position(|known| *known == name)?;
        Some(Categories(1 << place))
    }

    /// Whether one of these is among the others.
    pub fn meets(self, others: Categories) -> bool {
        self.0 & others.0 != 0
    }

    /// Their names.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let names = CATEGORIES.iter().enumerate();
        let names = names.filter(move |(place, _)| self.0 >> place & 1 == 1);
        names.map(|(_, name)| *name)
    }
}

/// What a command does with a key. Neither: it asks only whether and what the key is, which
/// whoever may do anything with it may know.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Need {
    /// It tells what is there.
    pub reads: bool,
    /// It changes what is there.
    pub writes: bool,
}

impl Need {
    /// Reading only.
    pub const READ: Need = Need {
        reads: true,
        writes: false,
    };

    /// Both.
    pub const BOTH: Need = Need {
        reads: true,
        writes: true,
    };
}

/// A command or subcommand, by its place in the catalog.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CommandId(pub(crate) u16);

/// What is known of a command.
#[derive(Debug)]
pub struct Entry {
    /// In capitals; that of a subcommand stands behind its command's, after a bar.
    pub name: &'static str,
    /// Those that it belongs to.
    pub categories: Categories,
    /// Whether it names a key.
    pub has_keys: bool,
    first: Need,
    others: Need,
}

/// One line a command: its name, its categories, and behind a colon what is done with its first
/// key, and with the others where that is something else.
static ALL: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let lines = include_str!("catalog.txt").lines();
    lines.map(entry).collect()
});

fn entry(line: &'static str) -> Entry {
    let has_keys = line.contains(" : ");
    let (names, needs) = line.split_once(" : ").unwrap_or((line, ""));
    let mut names = names.split(' ');
    let name = names.next().unwrap_or_default();
    let categories = names.filter_map(Categories::named);
    let mut needs = needs.split(' ').map(|need| Need {
        reads: need.contains('r'),
        writes: need.contains('w'),
    });
    let first = needs.next().unwrap_or_default();
    Entry {
        name,
        categories: Categories(categories.fold(0, |all, one| all | one.0)),
        has_keys,
        first,
        others: needs.next().unwrap_or(first),
    }
}

/// All commands and subcommands, in the order of their names.
pub fn all() -> &'static [Entry] {
    &ALL
}

/// How many there are.
pub(crate) fn count() -> usize {
    ALL.len()
}

impl CommandId {
    /// The command of this name, in capitals.
    pub fn named(name: &str) -> Option<CommandId> {
        let place = ALL.binary_search_by(|entry| entry.name.cmp(name)).ok()?;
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

    /// Whether it has subcommands.
    pub fn has_subcommands(self) -> bool {
        self.subcommands().next().is_some()
    }

    /// What is known of it.
    pub fn entry(self) -> &'static Entry {
        &ALL[usize::from(self.0)]
    }

    /// What it does with the key that it names at this place among its keys.
    pub fn need(self, place: usize) -> Need {
        match place {
            0 => self.entry().first,
            _ => self.entry().others,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_name_and_each_has_categories() {
        assert!(ALL.is_sorted_by(|a, b| a.name < b.name));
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
        // What a line says is all understood.
        for (line, entry) in include_str!("catalog.txt").lines().zip(all()) {
            let words = line.split(" : ").next().unwrap().split(' ').count();
            assert_eq!(words - 1, entry.categories.names().count(), "{line}");
        }
    }

    #[test]
    fn a_subcommand_is_told_from_its_command() {
        let client = CommandId::named("CLIENT").unwrap();
        assert!(client.has_subcommands());
        assert_eq!(client.subcommand(b"id").entry().name, "CLIENT|ID");
        assert_eq!(client.subcommand(b"nosuch"), client);
        let get = CommandId::named("GET").unwrap();
        assert!(!get.has_subcommands(), "GETBIT is no subcommand of it");
        assert_eq!(get.subcommand(b"BIT"), get);
    }

    #[test]
    fn keys_are_used_as_redis_says() {
        let need = |name: &str, place| {
            let need = CommandId::named(name).unwrap().need(place);
            (need.reads, need.writes)
        };
        assert_eq!(need("GET", 0), (true, false));
        assert_eq!(need("SET", 0), (false, true));
        assert_eq!(need("INCR", 0), (true, true));
        assert_eq!(need("EXISTS", 1), (false, false));
        assert_eq!(need("COPY", 0), (true, false));
        assert_eq!(need("COPY", 1), (false, true));
        assert_eq!(need("SUNIONSTORE", 2), (true, false));
    }
}

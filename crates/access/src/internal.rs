//! Internal key names, and the rights that a request by such a name needs.
//!
//! Numbered databases, function libraries and the pages of large collections are stored under
//! ordinary keys, which the Cluster port and HTTP can name.
//!
//! | name | needs |
//! |---|---|
//! | a key of a database | its client's name; that database; `SELECT` unless it is 0 |
//! | the function libraries | `FUNCTION DUMP` to read, `FUNCTION RESTORE` to write |
//! | a page | all keys: its name does not say which collection it belongs to |

use mds_commands::{Need, is_page};
use mds_types::database::{LIBRARIES, client_name, database_of};

use crate::catalog::CommandId;

/// How the keys of a request are named.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Naming {
    /// As the clients of a database name them: on the single port.
    InDatabase,
    /// As the cluster stores them: by HTTP.
    Stored,
    /// A name may be taken either way, so it needs the rights for both: on the Cluster port, where
    /// a command runs inside a database if its first key is there, and in scripts.
    Either,
}

/// What a key's name refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Object<'a> {
    Key(&'a [u8]),
    Page,
    Libraries,
}

impl Naming {
    /// Everything that this name may refer to.
    pub(crate) fn objects(self, key: &[u8]) -> impl Iterator<Item = Object<'_>> {
        let stored = match database_of(key) {
            Some(_) => in_database(client_name(key)),
            None if key == LIBRARIES => Object::Libraries,
            None => in_database(key),
        };
        let (first, second) = match self {
            Naming::InDatabase => (in_database(key), None),
            Naming::Stored => (stored, None),
            Naming::Either => (stored, Some(in_database(key)).filter(|it| *it != stored)),
        };
        std::iter::once(first).chain(second)
    }

    /// The database that this name refers to by itself.
    pub(crate) fn database(self, key: &[u8]) -> Option<u8> {
        match self {
            Naming::InDatabase => None,
            Naming::Either => database_of(key),
            Naming::Stored => database_of(key).or(Some(0)),
        }
    }

    /// The commands that a user must be allowed in order to use this name so.
    pub(crate) fn commands(self, key: &[u8], need: Need) -> impl Iterator<Item = CommandId> {
        let names = match database_of(key) {
            _ if self == Naming::InDatabase => [None, None],
            Some(1..) => [Some("SELECT"), None],
            None if key == LIBRARIES => [
                (need.reads || !need.writes).then_some("FUNCTION|DUMP"),
                need.writes.then_some("FUNCTION|RESTORE"),
            ],
            Some(0) | None => [None, None],
        };
        names.into_iter().flatten().filter_map(CommandId::named)
    }
}

fn in_database(key: &[u8]) -> Object<'_> {
    match is_page(key) {
        true => Object::Page,
        false => Object::Key(key),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mds_types::database::key_in;

    use super::*;
    use crate::{Asked, User};

    fn allows(rules: &str, naming: Naming, command: &'static str, key: &[u8]) -> bool {
        let words = [command.into(), Bytes::copy_from_slice(key), "v".into()];
        let asked = Asked {
            naming,
            ..Asked::of(&words).unwrap()
        };
        User::read("u", rules).check(&asked).is_ok()
    }

    #[test]
    fn a_key_of_a_database_needs_the_rights_of_its_own_name() {
        for naming in [Naming::Stored, Naming::Either] {
            let get = |rules, key: Bytes| allows(rules, naming, "GET", &key);
            assert!(!get("~[^s]* +@all", key_in(0, b"secret")));
            assert!(get("~[^s]* +@all", key_in(0, b"public")));
            assert!(get("~* +get", key_in(0, b"k")));
            assert!(!get("~* +get", key_in(3, b"k")));
            assert!(get("~* +get (+select)", key_in(3, b"k")));
        }
        let key = key_in(0, b"app:1");
        assert!(allows("~app:* +get", Naming::Stored, "GET", &key));
        assert!(!allows("~app:* +get", Naming::Either, "GET", &key));
        assert!(!allows("~app:* +get", Naming::InDatabase, "GET", &key));
    }

    #[test]
    fn the_libraries_need_the_rights_of_function() {
        for naming in [Naming::Stored, Naming::Either] {
            for (rules, reads, writes) in [
                ("~* +@all -function", false, false),
                ("~* +@all -function|restore", true, false),
                ("~* +@all -function|dump", false, true),
            ] {
                let may = |command| allows(rules, naming, command, LIBRARIES);
                assert_eq!((may("GET"), may("STRLEN")), (reads, reads), "{rules}");
                assert_eq!((may("SET"), may("DEL")), (writes, writes), "{rules}");
                assert!(!may("GETSET"), "{rules}");
            }
        }
        // Inside a database it is a key like any other.
        assert!(allows("~* +set", Naming::InDatabase, "SET", LIBRARIES));
    }

    #[test]
    fn a_page_needs_all_keys() {
        let page = [&b"\0p{ab}"[..], &[1; 28]].concat();
        assert!(is_page(&page));
        for (naming, key) in [
            (Naming::InDatabase, page.clone()),
            (Naming::Either, page.clone()),
            (Naming::Either, key_in(0, &page).to_vec()),
            (Naming::Stored, key_in(0, &page).to_vec()),
        ] {
            assert!(!allows("~[^s]* +@all", naming, "DEL", &key));
            assert!(!allows("~[^s]* %R~* +@all", naming, "DEL", &key));
            assert!(allows("%R~* +@all", naming, "GET", &key));
            assert!(allows("~* +del", naming, "DEL", &key));
        }
    }
}

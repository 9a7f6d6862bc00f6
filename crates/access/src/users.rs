//! All users of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::password::Secret;
use crate::user::User;
use mds_types::database::DatabaseCount;

/// The user that clients are who have not logged in. Until somebody changes it, it may do
/// everything, without a password; as in Redis.
pub const DEFAULT: &str = "default";

/// The rules of that user until then.
pub const UNRESTRICTED: [&str; 5] = ["on", "nopass", "~*", "&*", "+@all"];

/// All users of a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Users {
    by_name: BTreeMap<String, Arc<User>>,
    default: Arc<User>,
}

impl Default for Users {
    fn default() -> Users {
        Users::new::<&str>([])
    }
}

impl Users {
    /// Those that the cluster has agreed on: their names, and the lines that describe them.
    pub fn new<T: AsRef<str>>(agreed: impl IntoIterator<Item = (T, T)>) -> Users {
        let mut by_name = BTreeMap::new();
        let everything = User::read(DEFAULT, &UNRESTRICTED.join(" "));
        by_name.insert(DEFAULT.to_owned(), Arc::new(everything));
        for (name, line) in agreed {
            let name = name.as_ref();
            by_name.insert(name.to_owned(), Arc::new(User::read(name, line.as_ref())));
        }
        let default = by_name[DEFAULT].clone();
        Users { by_name, default }
    }

    /// These users in a cluster with so many databases.
    #[must_use]
    pub fn with_databases(mut self, databases: DatabaseCount) -> Users {
        for user in self.by_name.values_mut() {
            Arc::make_mut(user).databases = databases;
        }
        self.default = self.by_name[DEFAULT].clone();
        self
    }

    /// The number of databases for which their rules are checked.
    pub fn databases(&self) -> DatabaseCount {
        self.default.databases
    }

    /// The user of this name.
    pub fn find(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(std::str::from_utf8(name).ok()?)
    }

    /// The user that clients are who have not logged in.
    pub fn default_user(&self) -> &Arc<User> {
        &self.default
    }

    /// All of them, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Whether clients may do something without a password.
    pub fn is_open(&self) -> bool {
        self.default.is_on && self.default.is_without_password
    }
}

impl User {
    /// The user that this line describes. A later version may have agreed on words that this one
    /// does not know: such a user may do nothing.
    pub fn read(name: &str, line: &str) -> User {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let mut user = User::new(name);
        // A line holds secrets as they are kept, and no password.
        let no_secret = |_: &str| Secret::quick("", [0; 16]);
        match user.apply(&words, &no_secret) {
            Ok(()) => user,
            Err(_) => User::new(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_name_16_databases_allow_all_only_while_there_are_no_more() {
        let numbers = Vec::from_iter((0..16).map(|number| number.to_string()));
        let line = format!("on nopass ~* +@all db={}", numbers.join(","));
        let flushall = crate::Asked::of(&["FLUSHALL".into()]).unwrap();
        for (count, has_all) in [(16, true), (17, false)] {
            let users =
                Users::new([("u", line.as_str())]).with_databases(DatabaseCount::nearest(count));
            let user = users.find(b"u").unwrap();
            assert_eq!(user.check(&flushall).is_ok(), has_all);
            assert_eq!(user.may_read_all_databases(), has_all);
        }
    }

    #[test]
    fn without_users_everybody_may_do_everything() {
        let users = Users::default();
        assert!(users.is_open() && users.default_user().may_do_everything());
        assert_eq!(users.iter().count(), 1);
        assert!(users.find(b"\xff").is_none());
    }

    #[test]
    fn who_is_not_understood_is_off() {
        let users = Users::new([("a", "on nopass +@all"), ("b", "on nopass +@all ?later")]);
        assert!(users.find(b"a").unwrap().is_on);
        assert!(!users.find(b"b").unwrap().is_on);
        let closed = Users::new([(DEFAULT, "off")]);
        assert!(!closed.is_open());
    }
}

//! Users of the database, kept as a resource describes them.
//!
//! What is kept of a password cannot be compared with it. So the status remembers, for each user,
//! a version of what it was made from together with what the database shows of it: if either has
//! changed, the user is set anew, which changes nothing where nothing has to be changed.

use std::collections::BTreeMap;
use std::fmt;

use crate::crd::UserStatus;

/// Who does not log in. It cannot be deleted.
pub(crate) const DEFAULT: &str = "default";

/// A user that is to be.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// Its name.
    pub name: String,
    /// The words that make it, passwords among them.
    pub words: Vec<String>,
    /// Changes with these, and tells nothing of the passwords.
    version: String,
}

impl fmt::Debug for User {
    /// Says no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User({}, ..)", self.name)
    }
}

impl User {
    /// A user with these passwords, which come from Secrets of this version.
    pub fn new(
        name: &str,
        is_on: bool,
        passwords: &[String],
        rules: &[impl AsRef<str>],
        version: &str,
    ) -> User {
        let rules = rules.iter().map(|rule| rule.as_ref().to_owned());
        let rules: Vec<String> = rules.collect();
        let mut words = vec!["reset".to_owned()];
        words.extend(passwords.iter().map(|password| format!(">{password}")));
        let version = format!("{is_on} {rules:?} {version}");
        words.extend(rules);
        // At the end, so that no rule says otherwise.
        words.push(if is_on { "on" } else { "off" }.to_owned());
        User {
            name: name.to_owned(),
            words,
            version,
        }
    }

    /// What the status remembers of the user, once the database shows this of it.
    pub fn status(&self, shown: &str) -> UserStatus {
        let text = format!("{} {shown}", self.version);
        let version = format!("{:016x}", xxhash_rust::xxh3::xxh3_64(text.as_bytes()));
        UserStatus {
            name: self.name.clone(),
            version,
        }
    }
}

/// Something to do about a user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change<'a> {
    /// Make it, or make it what it is to be.
    Set(&'a User),
    /// It was made for a resource that does not have it any more.
    Delete(&'a str),
}

/// What has to be done. `kept` is what the status remembers, `shown` what the database tells.
pub fn changes<'a>(
    wanted: &'a [User],
    kept: &'a [UserStatus],
    shown: &BTreeMap<String, String>,
) -> Vec<Change<'a>> {
    let set = wanted.iter().filter(|user| {
        let is_kept = |shown| kept.contains(&user.status(shown));
        !shown.get(&user.name).is_some_and(|shown| is_kept(shown))
    });
    let gone = kept.iter().map(|one| one.name.as_str()).filter(|name| {
        let is_wanted = wanted.iter().any(|user| user.name == *name);
        !is_wanted && *name != DEFAULT && shown.contains_key(*name)
    });
    set.map(Change::Set)
        .chain(gone.map(Change::Delete))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, version: &str) -> User {
        User::new(name, true, &["secret".to_owned()], &["+@read"], version)
    }

    #[test]
    fn a_user_is_set_when_it_or_its_secret_or_the_database_has_changed() {
        let wanted = [user("operator", "1"), user("shop", "1")];
        let shown = |rules: &str| {
            let names = ["default", "operator", "shop"].into_iter();
            names
                .map(|name| (name.to_owned(), rules.to_owned()))
                .collect::<BTreeMap<_, _>>()
        };
        let [own, shop] = &wanted;
        let none = BTreeMap::new();
        assert_eq!(
            changes(&wanted, &[], &none),
            [Change::Set(own), Change::Set(shop)]
        );

        let kept = [own.status("+@read"), shop.status("+@read")];
        assert_eq!(changes(&wanted, &kept, &shown("+@read")), []);
        let others = changes(&wanted, &kept, &shown("+@all"));
        assert_eq!(others.len(), 2, "somebody else has changed them");

        let renewed = [user("operator", "1"), user("shop", "2")];
        let set = changes(&renewed, &kept, &shown("+@read"));
        assert_eq!(set, [Change::Set(&renewed[1])]);
    }

    #[test]
    fn who_is_not_wanted_any_more_goes_and_others_stay() {
        let kept = [user("shop", "1").status(""), user(DEFAULT, "1").status("")];
        let names = ["default", "shop", "somebody"];
        let shown = names.map(|name| (name.to_owned(), String::new())).into();
        assert_eq!(changes(&[], &kept, &shown), [Change::Delete("shop")]);
        assert_eq!(changes(&[], &kept, &BTreeMap::new()), []);
    }

    #[test]
    fn no_rule_lets_a_disabled_user_in() {
        let user = User::new("shop", false, &[], &["on", "+@all"], "");
        assert_eq!(user.words.last().unwrap(), "off");
        assert!(!format!("{user:?}").contains("+@all"));
    }
}

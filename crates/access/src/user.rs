//! What one user may do.

use bytes::Bytes;
use mds_commands::{Need, glob};

use crate::asked::Asked;
use crate::catalog::{self, CommandId};
use crate::internal::{Naming, Object};
use crate::password::Secret;

/// What a user may not do. Of several things the later one in this order is told.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Denied {
    /// Give this command at all.
    Command,
    /// Use this key as it does.
    Key(Bytes),
    /// Read keys that the command does not name.
    FoundKeys,
    /// Use this channel.
    Channel(Bytes),
}

/// Somebody who may log in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// Its name.
    pub name: String,
    /// Whether it may log in.
    pub is_on: bool,
    /// Whether any password will do.
    pub is_without_password: bool,
    /// What is kept of its passwords: each of them will do.
    pub passwords: Vec<Secret>,
    /// What it may do.
    pub(crate) root: Permission,
    /// What it may do besides: a command is carried out if one of these, or the first, allows all
    /// of it.
    pub(crate) selectors: Vec<Permission>,
}

/// Commands, and the keys and channels for which they are allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Permission {
    pub(crate) commands: Commands,
    pub(crate) keys: Vec<KeyPattern>,
    pub(crate) channels: Vec<String>,
}

/// Keys, and what may be done with them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeyPattern {
    pub(crate) pattern: String,
    pub(crate) may: Need,
}

/// Which commands are allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Commands {
    /// A bit for each of the catalog.
    allowed: Vec<u64>,
    /// Whether what is in no rule is allowed, also what later versions know.
    pub(crate) is_all: bool,
    /// What is allowed and forbidden beyond that, in order: with a sign, in small letters.
    pub(crate) rules: Vec<String>,
}

impl Commands {
    fn new(is_all: bool) -> Commands {
        let words = catalog::count().div_ceil(64);
        Commands {
            allowed: vec![if is_all { u64::MAX } else { 0 }; words],
            is_all,
            rules: Vec::new(),
        }
    }

    /// Begins anew with all commands, or none.
    pub(crate) fn reset(&mut self, is_all: bool) {
        *self = Commands::new(is_all);
    }

    pub(crate) fn set(&mut self, command: CommandId, is_allowed: bool) {
        let (word, bit) = (usize::from(command.0) / 64, 1 << (command.0 % 64));
        match is_allowed {
            true => self.allowed[word] |= bit,
            false => self.allowed[word] &= !bit,
        }
    }

    fn allows(&self, command: CommandId) -> bool {
        self.allowed[usize::from(command.0) / 64] >> (command.0 % 64) & 1 == 1
    }

    /// Whether nothing is forbidden.
    fn allows_everything(&self) -> bool {
        self.is_all && self.rules.is_empty()
    }
}

impl Permission {
    /// Nothing.
    pub(crate) fn none() -> Permission {
        Permission {
            commands: Commands::new(false),
            keys: Vec::new(),
            channels: Vec::new(),
        }
    }

    pub(crate) fn has_all_keys(&self) -> bool {
        self.keys
            .iter()
            .any(|key| key.pattern == "*" && key.may == Need::BOTH)
    }

    pub(crate) fn has_all_channels(&self) -> bool {
        self.channels.iter().any(|channel| channel == "*")
    }

    fn allows_everything(&self) -> bool {
        self.commands.allows_everything() && self.has_all_keys() && self.has_all_channels()
    }

    /// The patterns of the keys that may be used so.
    fn patterns(&self, need: Need) -> impl Iterator<Item = &[u8]> {
        let allowing = self.keys.iter().filter(move |known| {
            (known.may.reads || !need.reads) && (known.may.writes || !need.writes)
        });
        allowing.map(|known| known.pattern.as_bytes())
    }

    fn allows_any_key(&self, need: Need) -> bool {
        self.patterns(need).any(|pattern| pattern == b"*")
    }

    fn allows_key(&self, naming: Naming, key: &[u8], need: Need) -> bool {
        naming.objects(key).all(|object| match object {
            Object::Key(key) => self.patterns(need).any(|it| glob::matches(it, key)),
            Object::Page => self.allows_any_key(need),
            // No key pattern covers them: `User::may_use_name` decides.
            Object::Libraries => true,
        })
    }

    fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.channels.iter().any(|known| match is_pattern {
            true => known == "*" || known.as_bytes() == channel,
            false => glob::matches(known.as_bytes(), channel),
        })
    }

    fn check(&self, asked: &Asked) -> Result<(), Denied> {
        if !self.commands.allows(asked.command) {
            return Err(Denied::Command);
        }
        let mut keys = asked.keys.iter();
        let denied = keys.find(|(key, need)| !self.allows_key(asked.naming, key, *need));
        if let Some((key, _)) = denied {
            return Err(Denied::Key(key.clone()));
        }
        if asked.finds_keys && !self.allows_any_key(Need::READ) {
            return Err(Denied::FoundKeys);
        }
        let mut channels = asked.channels.iter();
        match channels.find(|channel| !self.allows_channel(channel, asked.are_patterns)) {
            Some(channel) => Err(Denied::Channel(channel.clone())),
            None => Ok(()),
        }
    }
}

impl User {
    /// A user who may do nothing, and not even log in.
    pub fn new(name: &str) -> User {
        User {
            name: name.to_owned(),
            is_on: false,
            is_without_password: false,
            passwords: Vec::new(),
            root: Permission::none(),
            selectors: Vec::new(),
        }
    }

    /// Whether it may do everything, so that no command needs a closer look.
    pub fn may_do_everything(&self) -> bool {
        self.root.allows_everything()
    }

    /// Whether it may give a command at all, whatever the keys.
    pub fn may_give(&self, command: CommandId) -> bool {
        let mut all = self.permissions();
        all.any(|one| one.commands.allows(command))
    }

    /// Whether it may do this.
    ///
    /// # Errors
    /// What it may not do. Of several permissions that do not allow it, the one that comes closest
    /// says why.
    pub fn check(&self, asked: &Asked) -> Result<(), Denied> {
        let mut closest = Denied::Command;
        for one in self.permissions() {
            match one.check(asked) {
                Ok(()) => return self.check_names(asked),
                Err(why) => closest = closest.max(why),
            }
        }
        Err(closest)
    }

    /// Whether it has the commands that an internal key name needs: those that select the database
    /// or manage the function libraries. True for all other names.
    pub fn may_use_name(&self, naming: Naming, key: &[u8], need: Need) -> bool {
        naming.commands(key, need).all(|it| self.may_give(it))
    }

    fn check_names(&self, asked: &Asked) -> Result<(), Denied> {
        let mut keys = asked.keys.iter();
        match keys.find(|(key, need)| !self.may_use_name(asked.naming, key, *need)) {
            Some((key, _)) => Err(Denied::Key(key.clone())),
            None => Ok(()),
        }
    }

    /// Why this is denied, with the key or channel in question: not for whoever is refused.
    pub fn refusal_in_full(&self, command: CommandId, denied: &Denied) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (object, what) = match denied {
            Denied::Key(key) => (text(key), "key"),
            Denied::Channel(channel) => (text(channel), "channel"),
            Denied::Command | Denied::FoundKeys => return self.refusal(command, denied),
        };
        let name = &self.name;
        format!("User {name} has no permissions to access the '{object}' {what}")
    }

    /// What a client of this user hears that may not do this.
    pub fn refusal(&self, command: CommandId, denied: &Denied) -> String {
        match denied {
            Denied::Command => {
                let command = command.entry().name.to_lowercase();
                let name = &self.name;
                format!("User {name} has no permissions to run the '{command}' command")
            }
            Denied::Key(_) => "No permissions to access a key".to_owned(),
            Denied::FoundKeys => {
                "BY and GET of SORT need the permission to read all keys".to_owned()
            }
            Denied::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }

    fn permissions(&self) -> impl Iterator<Item = &Permission> {
        std::iter::once(&self.root).chain(&self.selectors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str) -> User {
        let mut user = User::new("u");
        let words: Vec<&str> = rules.split(' ').collect();
        user.apply(&words, &|_| unreachable!("no password"))
            .unwrap();
        user
    }

    fn ask(user: &User, line: &str) -> Result<(), Denied> {
        let words = line.split(' ').map(|word| Bytes::from(word.to_owned()));
        user.check(&Asked::of(&words.collect::<Vec<_>>()).unwrap())
    }

    #[test]
    fn keys_may_be_for_reading_or_writing_alone() {
        let user = user("on nopass %R~r:* %W~w:* +@all");
        for (line, refused) in [
            ("GET w:1", Some("w:1")),
            ("SET w:1 v", None),
            ("SET w:1 v GET", Some("w:1")),
            ("INCR w:1", Some("w:1")),
            ("TYPE w:1", None),
            ("TYPE x", Some("x")),
            ("COPY r:1 w:3", None),
            ("COPY w:3 r:1", Some("w:3")),
        ] {
            let refused = refused.map(|key| Denied::Key(key.into()));
            assert_eq!(ask(&user, line).err(), refused, "{line}");
        }
        assert_eq!(ask(&user, "SORT r:1 BY w*"), Err(Denied::FoundKeys));
    }

    #[test]
    fn a_selector_allows_a_command_as_a_whole_or_not_at_all() {
        let user = user("on ~a +get (~b +set)");
        assert_eq!(ask(&user, "GET a"), Ok(()));
        assert_eq!(ask(&user, "SET b v"), Ok(()));
        assert_eq!(ask(&user, "SET a v"), Err(Denied::Key("a".into())));
        assert_eq!(ask(&user, "DEL a"), Err(Denied::Command));
    }

    #[test]
    fn patterns_of_channels_are_allowed_word_by_word() {
        let user = user("on &news:* +@pubsub");
        assert_eq!(ask(&user, "SUBSCRIBE news:1"), Ok(()));
        assert_eq!(
            ask(&user, "SUBSCRIBE old"),
            Err(Denied::Channel("old".into()))
        );
        assert_eq!(ask(&user, "PSUBSCRIBE news:*"), Ok(()));
        assert!(ask(&user, "PSUBSCRIBE news:1*").is_err(), "as in Redis");
    }
}

//! What one user may do.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Flags, Handler, Need, Spec, glob, search};
use mds_types::database::{DatabaseCount, prefix};

use crate::asked::{Asked, Databases};
use crate::catalog::{self, CommandId};
use crate::internal::{Naming, Object};
use crate::password::Secret;

/// What a user may not do. Of several things the later one in this order is told.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Denied {
    /// Use this database; or, without a number, all of them.
    Database(Option<u8>),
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
    /// The databases of its cluster. Rules that name each of them allow all.
    pub(crate) databases: DatabaseCount,
}

/// Commands, and the keys and channels for which they are allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Permission {
    pub(crate) commands: Commands,
    pub(crate) keys: Vec<KeyPattern>,
    pub(crate) channels: Vec<String>,
    /// None: all.
    pub(crate) databases: Option<BTreeSet<u32>>,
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
    /// Commands that are allowed only with a first argument, which is in lower case.
    pub(crate) with_argument: BTreeSet<(CommandId, String)>,
    /// Whether what is in no rule is allowed, also what later versions know.
    pub(crate) is_all: bool,
    /// What is allowed and forbidden beyond that, in order: with a sign, in small letters.
    pub(crate) rules: Vec<String>,
}

impl Commands {
    /// All commands, or none.
    pub(crate) fn new(is_all: bool) -> Commands {
        let words = catalog::all().len().div_ceil(64);
        Commands {
            allowed: vec![if is_all { u64::MAX } else { 0 }; words],
            with_argument: BTreeSet::new(),
            is_all,
            rules: Vec::new(),
        }
    }

    pub(crate) fn set(&mut self, command: CommandId, is_allowed: bool) {
        self.with_argument.retain(|(its, _)| *its != command);
        let (word, bit) = (usize::from(command.0) / 64, 1 << (command.0 % 64));
        match is_allowed {
            true => self.allowed[word] |= bit,
            false => self.allowed[word] &= !bit,
        }
    }

    fn allows(&self, command: CommandId, argument: Option<&[u8]>) -> bool {
        let is_named =
            |name: &str| argument.is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        self.allowed[usize::from(command.0) / 64] >> (command.0 % 64) & 1 == 1
            || (self.with_argument.iter()).any(|(its, name)| *its == command && is_named(name))
    }

    /// Whether it allows a command, one of its subcommands, or one first argument of it.
    pub(crate) fn allows_part_of(&self, command: CommandId) -> bool {
        self.allows(command, None)
            || command.subcommands().any(|(sub, _)| self.allows(sub, None))
            || self.with_argument.iter().any(|(its, _)| *its == command)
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
            databases: None,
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
        self.commands.allows_everything() && self.has_all_data()
    }

    fn has_all_data(&self) -> bool {
        self.has_all_keys() && self.has_all_channels() && self.databases.is_none()
    }

    fn allows_database(&self, database: u8) -> bool {
        let allowed = self.databases.as_ref();
        allowed.is_none_or(|allowed| allowed.contains(&database.into()))
    }

    fn check_databases(&self, asked: &Asked, count: DatabaseCount) -> Result<(), Denied> {
        let used = match asked.databases {
            Databases::All if count.all().all(|it| self.allows_database(it)) => None,
            Databases::All => return Err(Denied::Database(None)),
            // `SELECT` refuses it with an error of its own.
            Databases::One(database)
                if !count.contains(database)
                    && CommandId::named("SELECT") == Some(asked.command) =>
            {
                None
            }
            Databases::One(database) => Some(database),
            Databases::None => None,
        };
        let named = (asked.keys.iter()).filter_map(|(key, _)| asked.naming.database(key));
        let denied = named.chain(used).find(|it| !self.allows_database(*it));
        denied.map_or(Ok(()), |database| Err(Denied::Database(Some(database))))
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

    fn check(&self, asked: &Asked, count: DatabaseCount) -> Result<(), Denied> {
        self.check_databases(asked, count)?;
        if !self
            .commands
            .allows(asked.command, asked.first_argument.as_deref())
        {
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
            databases: DatabaseCount::BASE,
        }
    }

    /// Whether it may do everything, so that no command needs a closer look.
    pub fn may_do_everything(&self) -> bool {
        self.root.allows_everything()
    }

    /// Whether it can give any key of any database any value, as an import does: with `RESTORE`,
    /// or after granting itself the commands.
    pub fn may_import(&self) -> bool {
        let commands = ["RESTORE", "ACL|SETUSER"].into_iter();
        let mut commands = commands.filter_map(CommandId::named);
        self.root.has_all_data()
            && self.may_read_all_databases()
            && commands.any(|it| self.root.commands.allows(it, None))
    }

    /// Whether it may give a command at all, whatever the keys.
    pub fn may_give(&self, command: CommandId) -> bool {
        let mut all = self.permissions();
        all.any(|one| one.commands.allows(command, None))
    }

    /// The user with only the permissions that apply in this database. A script runs as that one,
    /// because it does not know its database.
    pub fn in_database(self: &Arc<User>, database: u8) -> Arc<User> {
        if self.permissions().all(|one| one.allows_database(database)) {
            return self.clone();
        }
        let mut user = User::clone(self);
        user.selectors.retain(|one| one.allows_database(database));
        if !user.root.allows_database(database) {
            user.root = Permission::none();
        }
        Arc::new(user)
    }

    /// Whether any of its permissions lets it read this key, named as the cluster stores it.
    pub fn may_read(&self, key: &[u8]) -> bool {
        let database = Naming::Stored.database(key).unwrap_or(0);
        let mut all = self.permissions().filter(|it| it.allows_database(database));
        all.any(|one| one.allows_key(Naming::Stored, key, Need::READ))
    }

    /// Whether it may do this.
    ///
    /// # Errors
    /// What it may not do. Of several permissions that do not allow it, the one that comes closest
    /// says why.
    pub fn check(&self, asked: &Asked) -> Result<(), Denied> {
        let mut closest = Denied::Database(None);
        for one in self.permissions() {
            match one.check(asked, self.databases) {
                Ok(()) => return self.check_names(asked),
                Err(why) => closest = closest.max(why),
            }
        }
        Err(closest)
    }

    /// The words that run a search command on only those indexes whose keys it may use. `None` if
    /// the command needs no such restriction.
    pub fn confine(&self, spec: &Spec, words: &[Bytes]) -> Option<Vec<Bytes>> {
        if spec.handler != Handler::Search || self.may_do_everything() {
            return None;
        }
        let command = CommandId::named(spec.name);
        let index = words.get(1).map(|name| &name[..]);
        let need = if spec.has(Flags::WRITE) {
            Need::BOTH
        } else {
            Need::READ
        };
        let allowing = self
            .permissions()
            .filter(|one| command.is_some_and(|command| one.commands.allows(command, index)));
        let patterns = allowing.flat_map(|one| one.patterns(need));
        Some(search::confined(
            patterns.map(Bytes::copy_from_slice).collect(),
            words,
        ))
    }

    /// Whether it has the commands that an internal key name needs: those that select the database
    /// or manage the function libraries. True for all other names.
    pub fn may_use_name(&self, naming: Naming, key: &[u8], need: Need) -> bool {
        let database = naming.database(key);
        let may_give = |command| {
            let number = database.map(|number| number.to_string().into_bytes());
            let mut all = self.permissions();
            all.any(|one| one.commands.allows(command, number.as_deref()))
        };
        // A permission without keys, such as the root of a user with selectors, opens no database.
        let may_use = |database| {
            let mut all = self.permissions().filter(|one| !one.keys.is_empty());
            all.any(|one| one.allows_database(database))
        };
        naming.commands(key, need).all(may_give)
            && (!self.has_databases() || database.is_none_or(may_use))
    }

    /// Whether it may select every database for reading, as an export or a backup does.
    pub fn may_read_all_databases(&self) -> bool {
        let may_read = |database| self.may_use_name(Naming::Stored, prefix(database), Need::READ);
        self.databases.all().all(may_read)
    }

    /// Whether it may follow as a replica. As in Redis, that needs no right to any key. But a user
    /// who is confined to some keys must not get the others.
    pub fn may_replicate(&self) -> bool {
        let Some(mut psync) = Asked::of(&["PSYNC", "?", "-1"].map(Bytes::from)) else {
            return false;
        };
        let has_keys = self.permissions().any(|rights| !rights.keys.is_empty());
        psync.finds_keys = has_keys;
        self.check(&psync).is_ok() && (!has_keys || self.may_read_all_databases())
    }

    /// Whether a rule restricts its databases.
    pub fn has_databases(&self) -> bool {
        self.permissions().any(|one| one.databases.is_some())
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
            Denied::Database(Some(number)) => {
                let name = &self.name;
                return format!("User {name} has no permissions to access database {number}");
            }
            Denied::Command | Denied::FoundKeys | Denied::Database(None) => {
                return self.refusal(command, denied);
            }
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
            Denied::FoundKeys => match command.entry() {
                entry if entry.spec.is_some_and(|it| it.has(Flags::KEY_PATTERNS)) => {
                    "BY and GET of SORT need the permission to read all keys".to_owned()
                }
                _ => "This shows the values of any key, so it needs the permission to read all \
                      keys (%R~*)"
                    .to_owned(),
            },
            Denied::Database(_) => "No permissions to access database".to_owned(),
            Denied::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }

    pub(crate) fn permissions(&self) -> impl Iterator<Item = &Permission> {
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
    fn a_command_may_be_allowed_for_one_first_argument() {
        let confined = user("on ~* +get +select|3 +debug|SLEEP");
        assert_eq!(ask(&confined, "SELECT 3"), Ok(()));
        assert_eq!(ask(&confined, "SELECT 4"), Err(Denied::Command));
        assert_eq!(ask(&confined, "DEBUG sleep 0"), Ok(()));
        assert!(may_get(&confined, 3) && !may_get(&confined, 4));
        let revoked = user("on +select|3 -@connection");
        assert_eq!(ask(&revoked, "SELECT 3"), Err(Denied::Command));
    }

    /// Whether a user may read a key of a database by its internal name.
    fn may_get(user: &User, database: u8) -> bool {
        let key = mds_types::database::key_in(database, b"k");
        let get = CommandId::named("GET").unwrap();
        user.check(&Asked::on_key(get, key)).is_ok()
    }

    #[test]
    fn database_rules_hold_on_every_way_to_a_key() {
        let user = Arc::new(user("on (db=1 ~* +@all) (db=2 ~* +get +select)"));
        let ask_in = |database, line: &'static str| {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            user.check(&Asked::of(&words).unwrap().in_database(database))
        };
        for (database, line, is_allowed) in [
            (1, "SET k v", true),
            (2, "SET k v", false),
            (0, "GET k", false),
            (0, "KEYS *", false),
            (0, "PING", true),
            (0, "SELECT 2", true),
            (1, "SELECT 3", false),
            (1, "FLUSHDB", true),
            (1, "FLUSHALL", false),
            (1, "MONITOR", false),
        ] {
            assert_eq!(ask_in(database, line).is_ok(), is_allowed, "{line}");
        }
        assert!(may_get(&user, 2) && !may_get(&user, 3) && !may_get(&user, 0));
        assert!(!user.may_use_name(Naming::Stored, b"of the Cluster port", Need::READ));
        assert!(ask(&user.in_database(1), "SET k v").is_ok());
        assert!(ask(&user.in_database(2), "SET k v").is_err());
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

    #[test]
    fn a_denied_command_leaves_every_selector() {
        let names = ["config", "select"].map(str::to_owned).into();
        let mut user = user("on +config|get (+@all) (+select|1)");
        assert!(user.deny(&names));
        assert!(ask(&user, "CONFIG GET a").is_err() && ask(&user, "SELECT 1").is_err());
        assert!(!User::read("u", &user.describe()).deny(&names));
    }

    #[test]
    fn an_import_gives_no_further_access() {
        for (rules, may) in [
            ("~* &* +@all -flushall -del -acl", true),
            ("~* &* +@all -restore", true),
            ("~* &* +@all -restore -acl", false),
            ("~* &* +@all -select", false),
            ("~a* &* +@all", false),
            ("~* &* +@all db=0", false),
            ("~* &* +select (~a +restore)", false),
        ] {
            assert_eq!(user(rules).may_import(), may, "{rules}");
        }
    }
}

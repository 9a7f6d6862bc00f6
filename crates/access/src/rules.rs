//! The words that change what a user may do, as Redis has them, and the line that describes a user.
//!
//! | word | |
//! |---|---|
//! | `on` `off` | it may log in, or not |
//! | `>PASSWORD` `<PASSWORD` | one more password, one less |
//! | `#HASH` `!HASH` | the same by the SHA-256 of the password, or by what a user's line shows |
//! | `nopass` `resetpass` | any password will do; it has none |
//! | `+COMMAND` `-COMMAND` `+COMMAND\|SUB` `+@CATEGORY` | allows, forbids; later words prevail |
//! | `+COMMAND\|ARGUMENT` | allows a command with this first argument, as in `+select\|0` |
//! | `db=0,1` `alldbs` `resetdbs` | these databases, all, none; as in Valkey |
//! | `~PATTERN` `%R~PATTERN` `%W~PATTERN` | keys: to read and write, one of the two |
//! | `&PATTERN` | channels |
//! | `allkeys` `resetkeys` `allchannels` `resetchannels` `allcommands` `nocommands` | all, none |
//! | `(WORDS)` `clearselectors` | something else that it may do besides |
//! | `reset` | as if it were new |

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use mds_commands::{Categories, Need, integer};

use crate::absent::is_absent;
use crate::catalog::{self, CommandId};
use crate::password::{Secret, sha256_hex};
use crate::user::{Commands, KeyPattern, Permission, User};

/// A word that is not understood, or means nothing at its place. It may be a mistyped password, so
/// only [`RuleError::for_sender`] quotes it.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("ACL rule {position}: {why}{}", self.hint())]
pub struct RuleError {
    /// Its place among the words, from 1. For a selector, that of its first word.
    pub position: usize,
    why: &'static str,
    word: String,
}

impl RuleError {
    fn new(index: usize, word: &str, why: &'static str) -> RuleError {
        // A password is never repeated, not even to the client that has sent it.
        let inner = word.strip_prefix('(').unwrap_or_default();
        let mut words = std::iter::once(word).chain(inner.split_ascii_whitespace());
        let word = match words.find(|word| word.starts_with(['>', '<'])) {
            Some(password) => format!("{}...", &password[..1]),
            None => word.to_owned(),
        };
        RuleError {
            position: index + 1,
            why,
            word,
        }
    }

    /// The likely cause, where Redis' wording names none. It quotes nothing.
    fn hint(&self) -> &'static str {
        match self.word.chars().next() {
            Some('#') if self.word.len() < 32 => ". A comment needs a line of its own",
            _ if self.why != SYNTAX => "",
            Some('"' | '\'' | '“' | '”' | '„' | '‘') => {
                ". The rule begins with a quotation mark"
            }
            Some('–' | '—' | '−') => ". The rule begins with a dash, and not with `-`",
            Some(first) if first.is_alphanumeric() || !first.is_ascii() => {
                ". It is no keyword such as `on` or `nopass`. A password needs `>` before it, a \
                 key pattern `~`, and a command `+` or `-`, and a space ends each of them"
            }
            _ => "",
        }
    }

    /// Redis' reply to the client that has sent the word. It must reach no log.
    pub fn for_sender(&self) -> String {
        let RuleError { word, why, .. } = self;
        match *why {
            UNMATCHED => format!("{why} starting at '{word}'."),
            _ => format!("Error in ACL SETUSER modifier '{word}': {why}"),
        }
    }
}

impl fmt::Debug for RuleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

const UNMATCHED: &str = "Unmatched parenthesis in acl selector";
const SYNTAX: &str = "Syntax error";
const UNKNOWN: &str = "Unknown command or category name in ACL";
const NESTED: &str = "Allowing first-arg of a subcommand is not supported";
const NO_PASSWORD: &str = "The password you are trying to remove from the user does not exist";
const BAD_HASH: &str = "The password hash must be exactly 64 characters and contain only lowercase \
                        hexadecimal characters";
const KEY_AFTER_ALL: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not \
                             valid and does not have any effect. Try 'resetkeys' to start with an \
                             empty list of patterns";
const CHANNEL_AFTER_ALL: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) \
                                 is not valid and does not have any effect. Try 'resetchannels' to \
                                 start with an empty list of channels";

/// What makes the secret that is kept of the SHA-256 of a password. Slow.
pub type Hash<'a> = dyn Fn(&str) -> Secret + 'a;

impl User {
    /// Changes the user as these words say, one after the other.
    ///
    /// # Errors
    /// If one is not understood. What stood before it has been done: use a copy.
    pub fn apply(&mut self, words: &[&str], hash: &Hash<'_>) -> Result<(), RuleError> {
        let mut words = words.iter().enumerate();
        while let Some((index, &word)) = words.next() {
            if !word.starts_with('(') {
                let applied = self.apply_one(word, hash);
                applied.map_err(|why| RuleError::new(index, word, why))?;
                continue;
            }
            // A selector may come in several arguments.
            let mut selector = word.to_owned();
            while !selector.ends_with(')') {
                let Some((_, more)) = words.next() else {
                    return Err(RuleError::new(index, word, UNMATCHED));
                };
                selector.push(' ');
                selector.push_str(more);
            }
            let parsed = permission(&selector).map_err(|why| RuleError::new(index, &selector, why));
            self.selectors.push(parsed?);
        }
        Ok(())
    }

    fn apply_one(&mut self, word: &str, hash: &Hash<'_>) -> Result<(), &'static str> {
        match word.to_ascii_lowercase().as_str() {
            "on" => self.is_on = true,
            "off" => self.is_on = false,
            // What it switches does not exist here.
            "sanitize-payload" | "skip-sanitize-payload" => {}
            "nopass" => {
                self.is_without_password = true;
                self.passwords.clear();
            }
            "resetpass" => {
                self.is_without_password = false;
                self.passwords.clear();
            }
            "reset" => *self = User::new(&self.name),
            "clearselectors" => self.selectors.clear(),
            _ => match word.split_at_checked(1) {
                Some((">", password)) => self.add(hash(&sha256_hex(password.as_bytes()))),
                Some(("<", password)) => self.take(&hash(&sha256_hex(password.as_bytes())))?,
                Some(("#", known)) => self.add(secret(known, hash)?),
                Some(("!", known)) => self.take(&secret(known, hash)?)?,
                _ => self.root.apply(word)?,
            },
        }
        Ok(())
    }

    /// Denies these commands, named in lower case, wherever a rule or a selector allows any part
    /// of one. Returns whether that has changed the user.
    pub fn deny(&mut self, names: &BTreeSet<String>) -> bool {
        let mut is_changed = false;
        for permission in std::iter::once(&mut self.root).chain(&mut self.selectors) {
            for name in names {
                let command = CommandId::named(&name.to_ascii_uppercase());
                if command.is_some_and(|it| permission.commands.allows_part_of(it)) {
                    is_changed |= permission.commands.apply(name, false).is_ok();
                }
            }
        }
        is_changed
    }

    fn add(&mut self, secret: Secret) {
        self.is_without_password = false;
        if !self.passwords.contains(&secret) {
            self.passwords.push(secret);
        }
    }

    fn take(&mut self, secret: &Secret) -> Result<(), &'static str> {
        let known = self.passwords.iter().position(|known| known == secret);
        self.passwords.remove(known.ok_or(NO_PASSWORD)?);
        Ok(())
    }

    /// The words that make this user of a new one.
    pub fn describe(&self) -> String {
        let mut line = if self.is_on { "on" } else { "off" }.to_owned();
        if self.is_without_password {
            line.push_str(" nopass");
        }
        for secret in &self.passwords {
            // Writing to a string does not fail.
            let _ = write!(line, " #{secret}");
        }
        line.push(' ');
        line.push_str(&self.root.describe());
        for selector in &self.selectors {
            let _ = write!(line, " ({})", selector.describe());
        }
        line
    }

    /// What it may do, as `ACL GETUSER` shows it: commands, keys, channels and databases of each
    /// permission, the first one's first.
    pub fn permissions_shown(&self) -> Vec<[String; 4]> {
        let shown = self.permissions().map(|one| {
            let databases = one.databases().unwrap_or("alldbs".to_owned());
            let databases = databases.replace("resetdbs", "");
            [
                one.commands.describe(),
                one.keys(),
                one.channels(),
                databases,
            ]
        });
        shown.collect()
    }
}

fn secret(known: &str, hash: &Hash<'_>) -> Result<Secret, &'static str> {
    if known.starts_with('$') {
        return Secret::parse(known).ok_or(
            "the password hash has an unknown format, or its cost \
        is too high",
        );
    }
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    match known.len() == 64 && known.bytes().all(is_hex) {
        true => Ok(hash(known)),
        false => Err(BAD_HASH),
    }
}

fn permission(selector: &str) -> Result<Permission, &'static str> {
    let mut permission = Permission::none();
    let words = selector[1..selector.len() - 1].split_ascii_whitespace();
    for word in words {
        if word.ends_with(')') {
            return Err(SYNTAX);
        }
        permission.apply(word)?;
    }
    Ok(permission)
}

fn databases(list: &str) -> Result<BTreeSet<u32>, &'static str> {
    let number = |text: &str| {
        let number = integer(text.as_bytes()).ok_or(SYNTAX)?;
        u32::try_from(number).map_err(|_| "The provided database ID is out of range")
    };
    list.split(',').map(number).collect()
}

impl Permission {
    fn apply(&mut self, word: &str) -> Result<(), &'static str> {
        // A line could not hold it.
        if word.contains(|letter: char| letter.is_ascii_whitespace()) {
            return Err(SYNTAX);
        }
        match word.to_ascii_lowercase().as_str() {
            "allkeys" => self.add_key("*", Need::BOTH)?,
            "resetkeys" => self.keys.clear(),
            "allchannels" => self.add_channel("*")?,
            "resetchannels" => self.channels.clear(),
            "allcommands" | "+@all" => self.commands = Commands::new(true),
            "nocommands" | "-@all" => self.commands = Commands::new(false),
            "alldbs" => self.databases = None,
            "resetdbs" => self.databases = Some(BTreeSet::new()),
            lower if lower.starts_with("db=") => self.databases = Some(databases(&lower[3..])?),
            lower => match word.split_at_checked(1) {
                Some(("~", pattern)) => self.add_key(pattern, Need::BOTH)?,
                Some(("%", rest)) => self.add_some_key(rest)?,
                Some(("&", pattern)) => self.add_channel(pattern)?,
                Some(("+", _)) => self.commands.apply(&lower[1..], true)?,
                Some(("-", _)) => self.commands.apply(&lower[1..], false)?,
                _ => return Err(SYNTAX),
            },
        }
        Ok(())
    }

    fn add_some_key(&mut self, rest: &str) -> Result<(), &'static str> {
        let (may, pattern) = rest.split_once('~').unwrap_or((rest, ""));
        let may = may.to_ascii_uppercase();
        let is_known = !may.is_empty() && may.bytes().all(|letter| matches!(letter, b'R' | b'W'));
        let need = Need {
            reads: may.contains('R'),
            writes: may.contains('W'),
        };
        match is_known {
            true => self.add_key(pattern, need),
            false => Err(SYNTAX),
        }
    }

    fn add_key(&mut self, pattern: &str, may: Need) -> Result<(), &'static str> {
        if pattern == "*" && may == Need::BOTH {
            self.keys.clear();
        } else if self.has_all_keys() {
            return Err(KEY_AFTER_ALL);
        } else if let Some(known) = self.keys.iter_mut().find(|key| key.pattern == pattern) {
            known.may.reads |= may.reads;
            known.may.writes |= may.writes;
            return Ok(());
        }
        self.keys.push(KeyPattern {
            pattern: pattern.to_owned(),
            may,
        });
        Ok(())
    }

    fn add_channel(&mut self, pattern: &str) -> Result<(), &'static str> {
        if pattern == "*" {
            self.channels.clear();
        } else if self.has_all_channels() {
            return Err(CHANNEL_AFTER_ALL);
        }
        if !self.channels.iter().any(|known| known == pattern) {
            self.channels.push(pattern.to_owned());
        }
        Ok(())
    }

    fn keys(&self) -> String {
        let shown = self.keys.iter().map(|key| {
            let sign = match (key.may.reads, key.may.writes) {
                (true, false) => "%R~",
                (false, true) => "%W~",
                _ => "~",
            };
            format!("{sign}{}", key.pattern)
        });
        shown.collect::<Vec<_>>().join(" ")
    }

    fn channels(&self) -> String {
        let shown = self.channels.iter().map(|channel| format!("&{channel}"));
        shown.collect::<Vec<_>>().join(" ")
    }

    /// The rule that restricts its databases.
    fn databases(&self) -> Option<String> {
        let numbers: Vec<String> = self
            .databases
            .as_ref()?
            .iter()
            .map(u32::to_string)
            .collect();
        Some(match numbers.is_empty() {
            true => "resetdbs".to_owned(),
            false => format!("db={}", numbers.join(",")),
        })
    }

    fn describe(&self) -> String {
        let channels = match self.has_all_channels() {
            true => self.channels(),
            false => format!("resetchannels {}", self.channels()),
        };
        let databases = self.databases().unwrap_or_default();
        let parts = [self.keys(), channels, databases, self.commands.describe()];
        let words = parts.iter().flat_map(|part| part.split_ascii_whitespace());
        words.collect::<Vec<_>>().join(" ")
    }
}

impl Commands {
    /// Allows or forbids a command, a subcommand or a category, named in small letters.
    fn apply(&mut self, name: &str, is_allowed: bool) -> Result<(), &'static str> {
        if is_absent(name) {
            // Only the rule is kept.
        } else if let Some(category) = name.strip_prefix('@') {
            let category = Categories::named(category).ok_or(UNKNOWN)?;
            for (place, entry) in catalog::all().iter().enumerate() {
                if entry.categories.intersects(category) {
                    self.set(CommandId(place as u16), is_allowed);
                }
            }
        } else if let Some(command) = CommandId::named(&name.to_ascii_uppercase()) {
            self.set(command, is_allowed);
            for (sub, _) in command.subcommands() {
                self.set(sub, is_allowed);
            }
        } else {
            let (name, argument) = name
                .rsplit_once('|')
                .filter(|_| is_allowed)
                .ok_or(UNKNOWN)?;
            let command = CommandId::named(&name.to_ascii_uppercase()).ok_or(UNKNOWN)?;
            match argument {
                _ if name.contains('|') => return Err(NESTED),
                "" => return Err(SYNTAX),
                _ if command.subcommands().next().is_some() => return Err(UNKNOWN),
                _ => self.with_argument.insert((command, argument.to_owned())),
            };
        }
        // Earlier words about the same, or a part of it, have no effect any more.
        self.rules.retain(|rule| {
            let rest = rule[1..].strip_prefix(name);
            rest.is_none_or(|rest| !rest.is_empty() && !rest.starts_with('|'))
        });
        let sign = if is_allowed { '+' } else { '-' };
        self.rules.push(format!("{sign}{name}"));
        Ok(())
    }

    fn describe(&self) -> String {
        let base = if self.is_all { "+@all" } else { "-@all" };
        let rules = self.rules.iter().map(String::as_str);
        std::iter::once(base)
            .chain(rules)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn hash(hex: &str) -> Secret {
        Secret::quick(hex, [7; 16])
    }

    fn with(rules: &[&str]) -> Result<User, String> {
        let mut user = User::new("alice");
        let applied = user.apply(rules, &hash);
        applied.map(|()| user).map_err(|error| error.for_sender())
    }

    fn line(rules: &str) -> String {
        with(&rules.split(' ').collect::<Vec<_>>())
            .unwrap()
            .describe()
    }

    #[test]
    fn a_line_says_what_redis_would() {
        assert_eq!(line("off"), "off resetchannels -@all");
        assert_eq!(
            line("on nopass allkeys allchannels allcommands"),
            "on nopass ~* &* +@all"
        );
        assert_eq!(
            line("on nopass ~cached:* %R~ro:* &chan:* +get +@set -spop +client|id -client|kill"),
            "on nopass ~cached:* %R~ro:* resetchannels &chan:* -@all +get +@set -spop +client|id \
             -client|kill"
        );
        assert_eq!(
            line("+config|get +config -config|set"),
            "off resetchannels -@all +config \
             -config|set"
        );
        assert_eq!(
            line("+@all -@dangerous +INFO"),
            "off resetchannels +@all -@dangerous +info"
        );
        assert_eq!(
            line("(+set ~x:* %R~y)"),
            "off resetchannels -@all (~x:* %R~y resetchannels -@all +set)"
        );
    }

    #[test]
    fn a_log_gets_the_likely_cause_without_the_word() {
        for (word, cause) in [
            ("secret", "A password needs `>`"),
            ("\">secret\"", "quotation mark"),
            ("–secret", "a dash"),
            ("#secret", "A comment needs a line of its own"),
        ] {
            let error = User::new("alice").apply(&["on", word], &hash).unwrap_err();
            let said = error.to_string();
            assert!(said.starts_with("ACL rule 2: "), "{said}");
            assert!(said.contains(cause) && !said.contains("secret"), "{said}");
        }
    }

    #[test]
    fn what_is_wrong_is_said_in_redis_words() {
        for (rules, expected) in [
            (
                &["bogus"][..],
                "Error in ACL SETUSER modifier 'bogus': Syntax error",
            ),
            (
                &["%X~a"],
                "Error in ACL SETUSER modifier '%X~a': Syntax error",
            ),
            (
                &["+nosuch"],
                "Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL",
            ),
            (
                &["(+get"],
                "Unmatched parenthesis in acl selector starting at '(+get'.",
            ),
            (
                &["<secret"],
                "Error in ACL SETUSER modifier '<...': The password you are trying to remove from \
                 the user does not exist",
            ),
        ] {
            assert_eq!(with(rules).unwrap_err(), expected);
        }
        assert!(
            with(&["allkeys", "~a"])
                .unwrap_err()
                .contains("'resetkeys'")
        );
        assert!(with(&["#abc"]).unwrap_err().contains("64 characters"));
        assert!(with(&["#$argon2id$v=19$m=4194304,t=99,p=1$c2FsdHNhbHQ$c2FsdA"]).is_err());
    }

    #[test]
    fn rules_about_absent_commands_of_redis_8_are_kept_and_allow_nothing() {
        let rules = "+@bloom -@array +BF.ADD +ft.config|get +vadd +cluster|slot-stats";
        let expected = format!("off resetchannels -@all {}", rules.to_lowercase());
        assert_eq!(line(rules), expected);
        for rule in rules.split(' ') {
            let mut user = with(&[rule]).unwrap();
            user.root.commands.rules.clear();
            assert_eq!(user, User::new("alice"), "{rule}");
        }
        for rule in [
            "+jsn.get",
            "+json.",
            "+json.get)",
            "-@serach",
            "-hotkeys|no",
        ] {
            assert!(with(&[rule]).is_err(), "{rule}");
        }
    }

    #[test]
    fn an_error_in_a_selector_shows_no_password() {
        for selector in ["(>secret)", "(+nosuch >secret)"] {
            assert!(!with(&[selector]).unwrap_err().contains("secret"));
        }
    }

    #[test]
    fn passwords_come_and_go() {
        let user = with(&["on", ">one", ">two", ">one"]).unwrap();
        assert_eq!(user.passwords.len(), 2);
        let mut less = user.clone();
        less.apply(&["<one"], &hash).unwrap();
        assert_eq!(less.passwords, [hash(&sha256_hex(b"two"))]);
        less.apply(&["nopass"], &hash).unwrap();
        assert!(less.is_without_password && less.passwords.is_empty());
        // By the hash that Redis would show.
        let by_hash = format!("#{}", sha256_hex(b"one"));
        assert_eq!(with(&[&by_hash]).unwrap().passwords, user.passwords[..1]);
    }

    fn word() -> impl Strategy<Value = String> {
        let sign = prop_oneof![Just("+"), Just("-")];
        let name = prop_oneof![
            Just("get"),
            Just("config"),
            Just("config|get"),
            Just("@read"),
            Just("@dangerous"),
            Just("@all"),
            Just("client|id"),
            Just("client"),
            Just("@json"),
            Just("json.get"),
        ];
        let simple = prop_oneof![
            Just("on"),
            Just("off"),
            Just("nopass"),
            Just("resetkeys"),
            Just("~a*"),
            Just("%R~b"),
            Just("%W~b"),
            Just("&c"),
            Just("resetchannels"),
            Just(">pw"),
            Just("(+get ~x)"),
            Just("(&* +@all %W~*)"),
            Just("clearselectors"),
            Just("+get|k"),
            Just("db=1,0"),
            Just("resetdbs"),
            Just("alldbs"),
            Just("(db=2 +select|2)"),
        ];
        prop_oneof![
            (sign, name).prop_map(|(sign, name)| format!("{sign}{name}")),
            simple.prop_map(str::to_owned),
        ]
    }

    proptest! {
        #[test]
        fn a_line_makes_the_user_that_it_describes(words in prop::collection::vec(word(), 0..20)) {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let user = with(&words).unwrap();
            let line = user.describe();
            let again = with(&line.split(' ').collect::<Vec<_>>()).unwrap();
            prop_assert_eq!(user, again);
        }
    }
}

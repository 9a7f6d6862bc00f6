//! Passwords: what is kept of one, and how one is checked.
//!
//! Kept is what Argon2id makes of the SHA-256 of a password: of that hash, because it is what Redis
//! keeps and what tools give instead of a password. The salt is made of the cluster and the user's
//! name, so the same password gives the same secret, and can be taken back by it.
//!
//! A check takes some milliseconds and megabytes, by design. So whoever has logged in once at a
//! node is remembered there by a quick hash that only this process can make, as long as the user
//! has that password. A wrong password is remembered in the same way, because clients repeat an old
//! one without end.

use std::collections::HashSet;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use argon2::{Algorithm, Argon2, Params, PasswordHash, PasswordHasher, PasswordVerifier, Version};
use sha2::{Digest, Sha256};

use crate::user::User;

/// Kibibytes and rounds of a new secret: what OWASP advises at least.
const MEMORY_KIB: u32 = 19 * 1024;
const ROUNDS: u32 = 2;

/// Secrets that were made elsewhere may be this slow at most.
const MEMORY_KIB_MAX: u32 = 64 * 1024;
const ROUNDS_MAX: u32 = 10;
const LANES_MAX: u32 = 4;

/// Right passwords that are remembered, at most, and wrong ones; then those are all forgotten.
const KNOWN_MAX: usize = 16 * 1024;

/// What is kept of a password: text of the form `$argon2id$v=19$m=..,t=..,p=..$SALT$HASH`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Secret(String);

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The SHA-256 of these bytes, in hexadecimal digits.
pub fn sha256_hex(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The salt for the passwords of one user of one cluster.
pub fn salt_of(cluster: &str, user: &str) -> [u8; 16] {
    let mut hash = Sha256::new();
    hash.update((cluster.len() as u64).to_le_bytes());
    hash.update(cluster);
    hash.update(user);
    let mut salt = [0; 16];
    salt.copy_from_slice(&hash.finalize()[..16]);
    salt
}

impl Secret {
    /// What is kept of a password whose SHA-256 is given in hexadecimal digits. Slow.
    pub fn new(sha256_hex: &str, salt: [u8; 16]) -> Secret {
        Secret::with(sha256_hex, salt, MEMORY_KIB, ROUNDS)
    }

    /// A secret for tests: made as quickly as it can be.
    #[doc(hidden)]
    pub fn quick(sha256_hex: &str, salt: [u8; 16]) -> Secret {
        Secret::with(sha256_hex, salt, Params::MIN_M_COST, 1)
    }

    fn with(sha256_hex: &str, salt: [u8; 16], memory_kib: u32, rounds: u32) -> Secret {
        let made = || {
            let params = Params::new(memory_kib, rounds, 1, None).ok()?;
            let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);

            let hash = argon
                .hash_password_with_salt(sha256_hex.as_bytes(), &salt)
                .ok()?;
            Some(hash.to_string())
        };
        // These parameters are allowed; should they not be, no password matches an empty secret.
        Secret(made().unwrap_or_default())
    }

    /// Reads what [`Secret`] shows, unless checking it would take too much.
    pub fn parse(text: &str) -> Option<Secret> {
        let hash = PasswordHash::new(text).ok()?;
        let params = Params::try_from(&hash).ok()?;
        let is_bounded = params.m_cost() <= MEMORY_KIB_MAX
            && params.t_cost() <= ROUNDS_MAX
            && params.p_cost() <= LANES_MAX;
        let is_whole = hash.hash.is_some() && hash.salt.is_some();
        (is_bounded && is_whole).then(|| Secret(text.to_owned()))
    }

    /// Whether this is the password. Slow.
    pub fn is_of(&self, sha256_hex: &str) -> bool {
        let hash = PasswordHash::new(&self.0);
        hash.is_ok_and(|hash| {
            let argon = Argon2::default();
            argon.verify_password(sha256_hex.as_bytes(), &hash).is_ok()
        })
    }
}

/// Remembers which passwords were right, and which were wrong.
pub struct Keeper {
    /// Drawn at the start: without it nobody can tell what is remembered.
    secret: [u8; 32],
    known: Marks,
    /// These are apart, so that no number of them makes a right one forgotten.
    wrong: Marks,
}

/// Quick hashes of logins.
#[derive(Default)]
struct Marks(Mutex<HashSet<[u8; 32]>>);

impl Marks {
    fn contains(&self, mark: &[u8; 32]) -> bool {
        let marks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        marks.contains(mark)
    }

    fn insert(&self, mark: [u8; 32]) {
        let mut marks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if marks.len() >= KNOWN_MAX {
            marks.clear();
        }
        marks.insert(mark);
    }
}

/// The secrets that a login is checked against.
fn secrets_of(user: Option<&User>) -> impl Iterator<Item = &Secret> {
    let user = user.filter(|user| user.is_on);
    user.into_iter().flat_map(|user| &user.passwords)
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keeper(..)")
    }
}

impl Keeper {
    /// One that remembers nothing yet. `secret`: random bytes.
    pub fn new(secret: [u8; 32]) -> Keeper {
        Keeper {
            secret,
            known: Marks::default(),
            wrong: Marks::default(),
        }
    }

    /// The result of [`Keeper::check`], if that can be told quickly.
    pub fn knows(&self, name: &[u8], user: Option<&User>, password: &[u8]) -> Option<bool> {
        let is_open = user.is_some_and(|user| user.is_on && user.is_without_password);
        let is_known = |secret| self.known.contains(&self.right_mark(secret, password));
        if is_open || secrets_of(user).any(is_known) {
            return Some(true);
        }
        let is_wrong = self.wrong.contains(&self.wrong_mark(name, user, password));
        is_wrong.then_some(false)
    }

    /// Whether this is a password of the user with this name, if there is one. A refusal takes as
    /// long without a user, so its time does not reveal which names exist.
    pub fn check(&self, name: &[u8], user: Option<&User>, password: &[u8]) -> bool {
        if let Some(is_right) = self.knows(name, user, password) {
            return is_right;
        }
        let hex = sha256_hex(password);
        if secrets_of(user).next().is_none() {
            let _ = Secret::new(&hex, [0; 16]);
        }
        let secret = secrets_of(user).find(|secret| secret.is_of(&hex));
        match secret {
            Some(secret) => self.known.insert(self.right_mark(secret, password)),
            None => self.wrong.insert(self.wrong_mark(name, user, password)),
        }
        secret.is_some()
    }

    fn right_mark(&self, secret: &Secret, password: &[u8]) -> [u8; 32] {
        self.mark([secret.0.as_bytes(), password])
    }

    /// It covers all secrets, so it no longer matches once the user gets another password.
    fn wrong_mark(&self, name: &[u8], user: Option<&User>, password: &[u8]) -> [u8; 32] {
        let secrets = secrets_of(user).map(|secret| secret.0.as_bytes());
        self.mark([name, password].into_iter().chain(secrets))
    }

    fn mark<'a>(&self, parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; 32] {
        let mut hash = Sha256::new();
        hash.update(self.secret);
        for part in parts {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        hash.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(passwords: &[&str]) -> User {
        let mut user = User::new("alice");
        let words: Vec<String> = passwords.iter().map(|word| format!(">{word}")).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let salt = salt_of("c", "alice");
        user.apply(&words, &|hex| Secret::quick(hex, salt)).unwrap();
        user.apply(&["on"], &|_| unreachable!()).unwrap();
        user
    }

    #[test]
    fn a_right_password_is_checked_once_and_then_known() {
        let keeper = Keeper::new([1; 32]);
        let alice = user(&["one", "two"]);
        assert_eq!(keeper.knows(b"alice", Some(&alice), b"two"), None);
        assert!(!keeper.check(b"alice", Some(&alice), b"three"));
        assert!(keeper.check(b"alice", Some(&alice), b"two"));
        assert_eq!(keeper.knows(b"alice", Some(&alice), b"two"), Some(true));
        assert_eq!(keeper.knows(b"alice", Some(&alice), b"one"), None);
        // It is taken back: nothing is remembered of it.
        assert_eq!(keeper.knows(b"alice", Some(&user(&["one"])), b"two"), None);
        assert!(!keeper.check(b"alice", Some(&user(&["one"])), b"two"));
    }

    #[test]
    fn a_wrong_password_is_known_until_the_user_changes() {
        let keeper = Keeper::new([1; 32]);
        let (alice, mut off) = (user(&["new"]), user(&["old"]));
        off.is_on = false;
        for (name, user) in [("alice", Some(&alice)), ("off", Some(&off)), ("bob", None)] {
            assert_eq!(keeper.knows(name.as_bytes(), user, b"old"), None);
            assert!(!keeper.check(name.as_bytes(), user, b"old"));
            assert_eq!(keeper.knows(name.as_bytes(), user, b"old"), Some(false));
        }
        assert!(keeper.check(b"alice", Some(&user(&["new", "old"])), b"old"));
        assert!(keeper.check(b"off", Some(&user(&["old"])), b"old"));
    }

    #[test]
    fn who_is_off_or_nobody_has_no_password() {
        let keeper = Keeper::new([1; 32]);
        let mut alice = user(&["one"]);
        assert!(keeper.check(b"alice", Some(&alice), b"one"));
        alice.is_on = false;
        assert!(!keeper.check(b"alice", Some(&alice), b"one"));
        assert!(!keeper.check(b"nobody", None, b"one"));
        assert!(!keeper.check(b"bob", Some(&User::new("bob")), b""));
        let mut carol = User::new("carol");
        carol.apply(&["on", "nopass"], &|_| unreachable!()).unwrap();
        assert_eq!(keeper.knows(b"carol", Some(&carol), b"any"), Some(true));
        carol.is_on = false;
        assert!(!keeper.check(b"carol", Some(&carol), b"any"));
    }

    #[test]
    fn a_secret_is_read_as_it_is_shown_and_shown_nowhere_else() {
        let secret = Secret::new(&sha256_hex(b"one"), salt_of("c", "alice"));
        assert!(
            secret
                .to_string()
                .starts_with("$argon2id$v=19$m=19456,t=2,p=1$")
        );
        assert_eq!(Secret::parse(&secret.to_string()), Some(secret.clone()));
        assert!(secret.is_of(&sha256_hex(b"one")) && !secret.is_of(&sha256_hex(b"two")));
        assert_eq!(format!("{secret:?}"), "Secret(..)");
        assert_ne!(salt_of("c", "alice"), salt_of("c", "bob"));
        assert_ne!(salt_of("ca", "lice"), salt_of("c", "alice"));
    }
}

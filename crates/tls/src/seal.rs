//! Datagrams that only nodes of the cluster can write and read.
//!
//! The cluster's key is a line of 64 hexadecimal digits in a file that all nodes have. With several
//! lines the first seals, and all open: to change the key while the cluster runs, give all nodes
//! the new one as second line, then as first, then alone.
//!
//! A datagram is sealed by ChaCha20-Poly1305 with a key that is made of the cluster's and of random
//! bytes of this start, and with a counter: so no two are sealed alike, in however many years.
//!
//! What it does not do: notice a datagram that somebody sends again. Gossip outlives that, as it
//! outlives late ones.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use encoding_rs::UTF_8;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;

/// What a sealed datagram begins with.
const MARK: [u8; 4] = *b"MDSS";
const SALT_BYTES: usize = 16;
const HEAD_BYTES: usize = MARK.len() + SALT_BYTES + size_of::<u64>();
const KEY_BYTES: usize = 32;

/// Keys in a file, at most.
const KEYS_MAX: usize = 8;

/// Why a text holds no keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeysError {
    /// One line is something else.
    #[error("line {line} is not a key of 64 hexadecimal digits")]
    Line {
        /// Which, from 1 on.
        line: usize,
    },
    /// There is none, or there are too many.
    #[error("the file must contain 1 to {KEYS_MAX} keys of 64 hexadecimal digits each")]
    Count,
}

/// Why the keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The file cannot be read.
    #[error("{path}: {error}")]
    File {
        /// Which.
        path: String,
        /// Why.
        error: std::io::Error,
    },
    /// The file holds something else.
    #[error("{path}: {error}")]
    Keys {
        /// Which.
        path: String,
        /// What is wrong with it.
        error: KeysError,
    },
}

/// Seals and opens datagrams.
#[derive(Debug)]
pub struct Seal {
    /// None if the keys are derived from a join token.
    path: Option<PathBuf>,
    /// Random, for this start alone.
    salt: [u8; SALT_BYTES],
    sealed: AtomicU64,
    keys: RwLock<Arc<Vec<[u8; KEY_BYTES]>>>,
}

impl Seal {
    /// Reads the keys. `salt`: random bytes.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub fn open(path: PathBuf, salt: [u8; SALT_BYTES]) -> Result<Seal, SealError> {
        let seal = Seal::with_keys(read(&path)?, salt);
        let path = Some(path);
        Ok(Seal { path, ..seal })
    }

    pub(crate) fn with_keys(keys: Vec<[u8; KEY_BYTES]>, salt: [u8; SALT_BYTES]) -> Seal {
        Seal {
            path: None,
            salt,
            sealed: AtomicU64::new(0),
            keys: RwLock::new(Arc::new(keys)),
        }
    }

    /// Reads the file again. Whether the keys have changed.
    ///
    /// # Errors
    /// What is wrong with it now; the old keys stay in use.
    pub fn refresh(&self) -> Result<bool, SealError> {
        let Some(path) = &self.path else {
            return Ok(false);
        };
        let keys = read(path)?;
        let mut known = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        let has_changed = **known != keys;
        *known = Arc::new(keys);
        Ok(has_changed)
    }

    fn keys(&self) -> Arc<Vec<[u8; KEY_BYTES]>> {
        let keys = self.keys.read();
        keys.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a datagram claims to be sealed.
    pub fn is_sealed(datagram: &[u8]) -> bool {
        datagram.starts_with(&MARK)
    }

    /// Seals a datagram.
    pub fn seal(&self, datagram: &[u8]) -> Vec<u8> {
        let count = self.sealed.fetch_add(1, Ordering::Relaxed);
        let mut sealed = Vec::with_capacity(HEAD_BYTES + datagram.len() + 16);
        sealed.extend_from_slice(&MARK);
        sealed.extend_from_slice(&self.salt);
        sealed.extend_from_slice(&count.to_le_bytes());
        let mut body = datagram.to_vec();
        let keys = self.keys();
        let key = keys.first().and_then(|key| derived(key, &self.salt));
        let is_sealed = key.is_some_and(|key| {
            let head = Aad::from(&sealed[..]);
            key.seal_in_place_append_tag(nonce(count), head, &mut body)
                .is_ok()
        });
        // Neither fails with keys of this length and datagrams of any; nothing goes out plain.
        if is_sealed {
            sealed.extend_from_slice(&body);
        }
        sealed
    }

    /// Opens a sealed datagram; none: it is of somebody without the key, or damaged.
    pub fn unseal(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let (head, body) = datagram.split_at_checked(HEAD_BYTES)?;
        let (salt, count) = head.strip_prefix(&MARK)?.split_at(SALT_BYTES);
        let count = u64::from_le_bytes(count.try_into().ok()?);
        let keys = self.keys();
        keys.iter().find_map(|key| {
            let key = derived(key, salt)?;
            let mut body = body.to_vec();
            let opened = key.open_in_place(nonce(count), Aad::from(head), &mut body);
            let length = opened.ok()?.len();
            body.truncate(length);
            Some(body)
        })
    }
}

fn derived(key: &[u8], salt: &[u8]) -> Option<LessSafeKey> {
    let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), salt);
    let key = UnboundKey::new(&CHACHA20_POLY1305, derived.as_ref());
    Some(LessSafeKey::new(key.ok()?))
}

fn nonce(count: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&count.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

fn read(path: &PathBuf) -> Result<Vec<[u8; KEY_BYTES]>, SealError> {
    let shown = || path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| SealError::File {
        path: shown(),
        error,
    })?;
    keys_in(&bytes).map_err(|error| SealError::Keys {
        path: shown(),
        error,
    })
}

/// The keys in a text, one a line. Empty lines and those that begin with `#` are none.
///
/// # Errors
/// What is wrong with it.
pub fn keys_in(text: &[u8]) -> Result<Vec<[u8; KEY_BYTES]>, KeysError> {
    let text = UTF_8.decode(text).0;
    let lines = crate::text::lines(&text);
    let keys = lines.map(|(line, digits)| key_of(digits.trim()).ok_or(KeysError::Line { line }));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    match keys.len() {
        1..=KEYS_MAX => Ok(keys),
        _ => Err(KeysError::Count),
    }
}

/// A key of these random bytes, as such a text has it.
pub fn key_line(random: [u8; KEY_BYTES]) -> String {
    let digits: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{digits}\n")
}

fn key_of(digits: &str) -> Option<[u8; KEY_BYTES]> {
    let is_hex = digits.len() == 2 * KEY_BYTES && digits.bytes().all(|it| it.is_ascii_hexdigit());
    let mut key = [0; KEY_BYTES];
    for (place, byte) in key.iter_mut().enumerate().filter(|_| is_hex) {
        *byte = u8::from_str_radix(&digits[2 * place..2 * place + 2], 16).ok()?;
    }
    is_hex.then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_changes_while_datagrams_flow() {
        let directory = tempfile::tempdir().unwrap();
        let (old, new) = ("ab".repeat(32), "0C".repeat(32));
        let node = |name: &str, keys: &[&str], salt| {
            let path = directory.path().join(name);
            std::fs::write(&path, keys.join("\r\n")).unwrap();
            Seal::open(path, [salt; 16]).unwrap()
        };
        let one = node("one", &["# the cluster's key", &old], 1);
        let other = node("other", &[&old], 2);
        let talk =
            |from: &Seal, to: &Seal| to.unseal(&from.seal(b"hello")).as_deref() == Some(b"hello");
        let change = |seal: &Seal, keys: &[&str]| {
            std::fs::write(seal.path.as_ref().unwrap(), keys.join("\n")).unwrap();
            assert!(seal.refresh().unwrap());
            assert!(talk(&one, &other) && talk(&other, &one));
        };
        assert!(talk(&one, &other) && talk(&other, &one));
        change(&one, &[&old, &new]);
        change(&other, &[&old, &new]);
        change(&one, &[&new, &old]);
        change(&other, &[&new, &old]);
        change(&one, &[&new]);
        change(&other, &[&new]);
        assert!(!talk(&node("stranger", &[&old], 3), &one));
        std::fs::write(one.path.as_ref().unwrap(), "abc").unwrap();
        let error = one.refresh().unwrap_err().to_string();
        assert!(
            error.ends_with("one: line 1 is not a key of 64 hexadecimal digits"),
            "{error}"
        );
        assert!(talk(&one, &other), "the old key stays");
    }

    #[test]
    fn what_is_changed_on_the_way_is_not_opened() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "77".repeat(32)).unwrap();
        let seal = Seal::open(file.path().to_owned(), [5; 16]).unwrap();
        let sealed = seal.seal(b"hello");
        assert!(Seal::is_sealed(&sealed) && !Seal::is_sealed(b"hello"));
        assert_ne!(sealed, seal.seal(b"hello"), "no two are alike");
        for place in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[place] ^= 1;
            assert_eq!(seal.unseal(&changed), None, "{place}");
            assert_eq!(seal.unseal(&sealed[..place]), None, "{place}");
        }
    }
}

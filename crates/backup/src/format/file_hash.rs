//! The hash of a whole data file, by which a manifest recognises damage.
//!
//! It does not have to resist an attacker: the cipher authenticates each block of an encrypted
//! backup, and write access to a plain file includes its manifest.

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

/// A hash in hexadecimal digits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FileHash {
    /// Formats 1 to 3.
    Sha256(String),
    Xxh128(String),
}

impl FileHash {
    fn sha256(content: &[u8]) -> FileHash {
        let hash = digest(&SHA256, content);
        let digits = hash.as_ref().iter().map(|byte| format!("{byte:02x}"));
        FileHash::Sha256(digits.collect())
    }

    pub(super) fn xxh128(parts: &[Bytes]) -> FileHash {
        let mut hash = Xxh3Default::new();
        parts.iter().for_each(|part| hash.update(part));
        FileHash::Xxh128(format!("{:032x}", hash.digest128()))
    }

    pub(super) fn matches(&self, content: Bytes) -> bool {
        *self
            == match self {
                FileHash::Sha256(_) => FileHash::sha256(&content),
                FileHash::Xxh128(_) => FileHash::xxh128(&[content]),
            }
    }
}

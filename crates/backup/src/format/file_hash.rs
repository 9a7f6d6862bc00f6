//! The hash of a whole data file, by which a manifest recognises damage.
//!
//! It does not have to resist an attacker: the cipher authenticates each block of an encrypted
//! backup, and write access to a plain file includes its manifest.

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

/// A hash in hexadecimal digits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FileHash {
    Sha256(String),
    /// From format 4 on.
    Xxh128(String),
}

impl FileHash {
    pub(super) fn sha256(parts: &[Bytes]) -> FileHash {
        let mut hash = Context::new(&SHA256);
        parts.iter().for_each(|part| hash.update(part));
        let hash = hash.finish();
        FileHash::Sha256(
            hash.as_ref()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
        )
    }

    pub(super) fn xxh128(parts: &[Bytes]) -> FileHash {
        let mut hash = Xxh3Default::new();
        parts.iter().for_each(|part| hash.update(part));
        FileHash::Xxh128(format!("{:032x}", hash.digest128()))
    }

    pub(super) fn matches(&self, content: Bytes) -> bool {
        *self
            == match self {
                FileHash::Sha256(_) => FileHash::sha256(&[content]),
                FileHash::Xxh128(_) => FileHash::xxh128(&[content]),
            }
    }
}

//! `KEYS` in scripts.
//!
//! Where the keys cannot be [listed](super::stored_keys), as on the sequencer of release 0.6.0, a
//! script that asks for them is broken off with an error that names its pattern. The front-end
//! lists these keys, and sends the script again with the list.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::Reply;

use crate::words::{number, number_of};

/// What stands before the words of a script that may list keys.
const LISTED: &str = "mds.listed";

/// What that error begins with. The pattern follows, a number for each of its bytes.
const WANTED: &str = "MDS.UNLISTED";

/// The error for a script that no front-end lists keys for.
pub const NO_LISTINGS: &str = "ERR a script can call KEYS and SCAN only on the single-Redis port";

/// The keys that match some patterns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listings(BTreeMap<Bytes, Vec<Bytes>>);

impl Listings {
    /// These keys match a pattern.
    pub fn add(&mut self, pattern: Bytes, keys: Vec<Bytes>) {
        self.0.insert(pattern, keys);
    }

    /// The pattern for whose sake a script was broken off, if this is such an answer.
    pub fn wanted_by(reply: &Reply) -> Option<Bytes> {
        let Reply::Error(why) = reply else {
            return None;
        };
        let bytes = why.strip_prefix(WANTED)?.split_whitespace();
        bytes.map(|byte| byte.parse::<u8>().ok()).collect()
    }

    /// The keys from before the script that match a pattern, if they are known.
    pub(super) fn listed(&self, pattern: &[u8]) -> Option<&[Bytes]> {
        self.0.get(pattern).map(Vec::as_slice)
    }

    /// The error that asks for the keys that match a pattern.
    pub(super) fn request(pattern: &[u8]) -> String {
        let bytes: String = pattern.iter().map(|byte| format!(" {byte}")).collect();
        format!("{WANTED}{bytes}")
    }

    pub(crate) fn words(&self) -> Vec<Bytes> {
        let mut words = vec![
            Bytes::from_static(LISTED.as_bytes()),
            number(self.0.len() as u64),
        ];
        for (pattern, keys) in &self.0 {
            words.extend([pattern.clone(), number(keys.len() as u64)]);
            words.extend_from_slice(keys);
        }
        words
    }

    /// Reads such words, and returns those behind them too.
    pub(crate) fn parse(words: &[Bytes]) -> Option<(Listings, &[Bytes])> {
        let ([_, count], mut rest) = words
            .split_first_chunk()
            .filter(|([sign, _], _)| sign == LISTED)?;
        let mut listings = Listings::default();
        for _ in 0..number_of(count)? {
            let ([pattern, count], others) = rest.split_first_chunk()?;
            let (keys, others) = others.split_at_checked(number_of(count)?.try_into().ok()?)?;
            listings.add(pattern.clone(), keys.to_vec());
            rest = others;
        }
        Some((listings, rest))
    }
}

//! `KEYS` and `SCAN` in scripts.
//!
//! A working set has only the keys that were put there. So a script that asks which there are is
//! broken off, with an error that names its pattern. The front-end lists these keys, and gives it
//! again with the list: it is of a moment before the script, but for what the script has done
//! itself.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::{Refusal, Reply, WorkingSet, glob, integer};

use crate::words::{number, number_of};

/// What stands before the words of a script that may list keys.
const LISTED: &str = "mds.listed";

/// What that error begins with. The pattern follows, a number for each of its bytes.
const WANTED: &str = "MDS.UNLISTED";

/// The error for a script that no front-end lists keys for.
pub const NO_LISTINGS: &str = "ERR KEYS and SCAN can be called only on the single-Redis port, by a \
    script whose text contains their name";

/// The keys that match some patterns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listings(BTreeMap<Bytes, Vec<Bytes>>);

/// Why there is no answer.
pub(crate) enum Unanswered {
    Refused(Refusal),
    /// The error with which the script ends.
    Unlisted(String),
}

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

    /// Answers `KEYS`, or `SCAN`, which returns all at once.
    pub(crate) fn answer(&self, words: &[Bytes], db: &mut WorkingSet) -> Result<Reply, Unanswered> {
        let refuse = |why: &'static str| Err(Unanswered::Refused(why.into()));
        let is_keys = words[0].eq_ignore_ascii_case(b"keys");
        let all = |keys: BTreeSet<Bytes>| Reply::Array(keys.into_iter().map(Reply::Bulk).collect());
        let options = match (is_keys, &words[1..]) {
            (true, [pattern]) => return self.matching(pattern, db).map(all),
            (false, [cursor, options @ ..]) if number_of(cursor).is_some() => options,
            (false, [_, ..]) => return refuse("ERR invalid cursor"),
            _ => return refuse("ERR Wrong number of args calling Redis command from script"),
        };
        let (mut pattern, mut type_name) = (&b"*"[..], None);
        for option in options.chunks(2) {
            match (&option[0].to_ascii_lowercase()[..], option.get(1)) {
                (b"match", Some(said)) => pattern = said,
                (b"type", Some(said)) => type_name = Some(said),
                (b"count", Some(said)) if integer(said) > Some(0) => {}
                _ => return refuse("ERR syntax error"),
            }
        }
        let mut keys = self.matching(pattern, db)?;
        if let Some(wanted) = type_name {
            keys.retain(|key| {
                let its = db.run(&[Bytes::from_static(b"TYPE"), key.clone()]);
                matches!(its, Ok(Reply::Status(its)) if wanted.eq_ignore_ascii_case(its.as_bytes()))
            });
        }
        Ok(Reply::Array(vec![Reply::text("0"), all(keys)]))
    }

    fn matching(&self, pattern: &[u8], db: &WorkingSet) -> Result<BTreeSet<Bytes>, Unanswered> {
        let Some(listed) = self.0.get(pattern) else {
            let bytes: String = pattern.iter().map(|byte| format!(" {byte}")).collect();
            return Err(Unanswered::Unlisted(format!("{WANTED}{bytes}")));
        };
        let mut keys: BTreeSet<Bytes> = listed.iter().cloned().collect();
        for key in db.keys().filter(|key| glob::matches(pattern, key)) {
            match db.is_there(key) {
                true => keys.insert(key.clone()),
                false => keys.remove(key),
            };
        }
        Ok(keys)
    }

    /// What an answer counts for among a script's steps, at most.
    pub(crate) fn steps(&self, db: &WorkingSet) -> usize {
        20 * (self.0.values().map(Vec::len).sum::<usize>() + db.keys().count())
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

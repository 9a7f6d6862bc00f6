//! Writes on condition of a version, as HTTP has them (`If-Match`, `If-None-Match`).
//!
//! These commands are said by this database's own front-ends only, and no Redis knows them:
//!
//! ```text
//! MDS.PUT key value [PXAT ms] [MATCH tag ...] [UNMATCH tag ...]
//! MDS.DELETE key [MATCH tag ...] [UNMATCH tag ...]
//! ```
//!
//! A tag is a version, or `*` for whatever is there. One of those behind `MATCH` has to be there,
//! and none of those behind `UNMATCH`. The answer is `OK`; nil if the condition does not hold and
//! nothing is there; or zero if it does not hold and there is a value.

use bytes::Bytes;
use mds_types::Version;

use super::expiry::{Moment, Unit};
use super::words::{SYNTAX_ERROR, Words};
use super::{Action, Change, Context, Outcome, Refusal, Reply, Value};

/// A write that depends on what is there.
#[derive(Clone, Debug)]
pub(super) struct Guarded {
    /// None: the value is removed.
    bytes: Option<Bytes>,
    expiry: Option<Moment>,
    wanted: Option<Vec<Tag>>,
    unwanted: Vec<Tag>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tag {
    Any,
    Version(Version),
}

impl Tag {
    fn parse(word: &[u8]) -> Result<Tag, Refusal> {
        if word == b"*" {
            return Ok(Tag::Any);
        }
        let version = str::from_utf8(word).ok().and_then(|text| text.parse().ok());
        version.map(Tag::Version).ok_or("ERR no version".into())
    }

    fn is_of(self, version: Option<Version>) -> bool {
        match self {
            Tag::Any => true,
            Tag::Version(wanted) => version == Some(wanted),
        }
    }
}

impl Guarded {
    pub(super) fn put(words: &Words<'_>) -> Result<Action, Refusal> {
        Guarded::parse(words, 3, Some(words.share(2)))
    }

    pub(super) fn delete(words: &Words<'_>) -> Result<Action, Refusal> {
        Guarded::parse(words, 2, None)
    }

    fn parse(words: &Words<'_>, first: usize, bytes: Option<Bytes>) -> Result<Action, Refusal> {
        let mut guarded = Guarded {
            bytes,
            expiry: None,
            wanted: None,
            unwanted: Vec::new(),
        };
        for index in (first..words.count()).step_by(2) {
            if index + 1 == words.count() {
                return Err(SYNTAX_ERROR.into());
            }
            if words.is(index, "MATCH") {
                let wanted = guarded.wanted.get_or_insert_default();
                wanted.push(Tag::parse(words.get(index + 1))?);
            } else if words.is(index, "UNMATCH") {
                guarded.unwanted.push(Tag::parse(words.get(index + 1))?);
            } else if words.is(index, "PXAT") && guarded.bytes.is_some() {
                guarded.expiry = Some(Moment::new(words, index + 1, Unit::AtMillisecond));
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(Action::Guarded(guarded))
    }

    pub(super) fn is_put(&self) -> bool {
        self.bytes.is_some()
    }

    fn holds(&self, version: Option<Version>) -> bool {
        let is_there = |tags: &[Tag]| tags.iter().any(|tag| tag.is_of(version));
        self.wanted.as_deref().is_none_or(is_there) && !is_there(&self.unwanted)
    }

    /// `version` is that of `current`, unless nobody can know it yet.
    pub(super) fn apply(
        &self,
        context: &Context,
        current: Option<&Value>,
        version: Option<Version>,
    ) -> Outcome {
        let holds = match current {
            Some(_) => self.holds(version),
            None => self.wanted.is_none(),
        };
        if !holds {
            let reply = match current {
                Some(_) => Reply::Integer(0),
                None => Reply::Nil,
            };
            return Ok((Change::Nothing, reply));
        }
        let expires_at_ms = match &self.expiry {
            Some(moment) => Some(moment.expires_at_ms(context)?),
            None => None,
        };
        let change = match &self.bytes {
            Some(bytes) => context.put(bytes.clone(), expires_at_ms)?,
            None => Change::Delete,
        };
        Ok((change, Reply::Ok))
    }
}

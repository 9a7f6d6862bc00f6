//! Writes that are conditional on a version, for HTTP's `If-Match` and `If-None-Match`.
//!
//! These commands are internal. Only the HTTP front-end sends them:
//!
//! ```text
//! MDS.PUT key value [PXAT ms] [MATCH tag ...] [UNMATCH tag ...]
//! MDS.DELETE key [MATCH tag ...] [UNMATCH tag ...]
//! ```
//!
//! A tag is a version, or `*` for any version. The key must have one of the `MATCH` tags, if there
//! are any, and none of the `UNMATCH` tags. The reply is `OK` on success. If the condition fails,
//! it is nil for an absent key and zero for an existing one.

use mds_types::Version;

use super::set::overwrite;
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::types::expire::{Deadline, Unit};
use crate::{Args, Refusal, Reply};

fn put(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call, 3)?;
    if let Some(reply) = options.failure(call) {
        return Ok(reply);
    }
    let now_ms = call.db.now_ms();
    let at_ms = options
        .deadline
        .map(|it| it.expires_at_ms(call.words, now_ms));
    overwrite(call, 1, call.word(2), at_ms.transpose()?)?;
    Ok(Reply::Ok)
}

fn delete(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call, 2)?;
    if options.deadline.is_some() {
        return Err(SYNTAX_ERROR.into());
    }
    if let Some(reply) = options.failure(call) {
        return Ok(reply);
    }
    call.delete(1);
    Ok(Reply::Ok)
}

/// A version, or `None` for `*`.
type Tag = Option<Version>;

#[derive(Default)]
struct Options {
    deadline: Option<Deadline>,
    wanted: Vec<Tag>,
    unwanted: Vec<Tag>,
}

impl Options {
    fn parse(call: &Call<'_>, first: usize) -> Result<Options, Refusal> {
        let mut options = Options::default();
        for index in (first..call.len()).step_by(2) {
            let operand = call.words.get(index + 1).ok_or(SYNTAX_ERROR)?;
            if call.is(index, "MATCH") {
                options.wanted.push(parse_tag(operand)?);
            } else if call.is(index, "UNMATCH") {
                options.unwanted.push(parse_tag(operand)?);
            } else if call.is(index, "PXAT") {
                options.deadline = Some(Deadline::new(call.words, index + 1, Unit::AtMillisecond));
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(options)
    }

    /// The reply if the condition fails. A key that an earlier command of the same batch has
    /// changed has no version yet, so only `*` matches it.
    fn failure(&self, call: &mut Call<'_>) -> Option<Reply> {
        if call.db.value(call.word(1)).is_none() {
            return (!self.wanted.is_empty()).then_some(Reply::Nil);
        }
        let version = call.db.version(call.word(1));
        let has = |tags: &[Tag]| tags.iter().any(|tag| tag.is_none() || *tag == version);
        let holds = (self.wanted.is_empty() || has(&self.wanted)) && !has(&self.unwanted);
        (!holds).then_some(Reply::Integer(0))
    }
}

fn parse_tag(word: &[u8]) -> Result<Tag, Refusal> {
    if word == b"*" {
        return Ok(None);
    }
    let version = str::from_utf8(word).ok().and_then(|text| text.parse().ok());
    Ok(Some(
        version.ok_or("ERR the tag is neither a version nor *")?,
    ))
}

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "MDS.PUT" -3 [WRITE DENYOOM INTERNAL VERSIONED] key(RW) => put,
        "Sets a key if its version matches";
    "MDS.DELETE" -2 [WRITE INTERNAL VERSIONED] key(RW) => delete,
        "Deletes a key if its version matches";
};

//! Reading a string, and changing a part of it.

use bytes::Bytes;

use super::conditions::digest_of;
use super::content::Content;
use super::{Range, TOO_LONG, reply_with};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, count_of};
use crate::spec::{Spec, commands};
use crate::types::expire::{Deadline, expire_at, remove_expiry};
use crate::value::Data;
use crate::{Args, Reply};

fn get(call: &mut Call<'_>) -> Outcome {
    call.string(1).map(reply_with)
}

fn strlen(call: &mut Call<'_>) -> Outcome {
    match call.db.metadata(call.word(1)).map(|value| &value.data) {
        Some(Data::Unloaded(None, bytes)) => count_of(*bytes),
        _ => count_of(call.content(1)?.unwrap_or_default().len()),
    }
}

fn getrange(call: &mut Call<'_>) -> Outcome {
    let (first, last) = (call.integer(2)?, call.integer(3)?);
    let content = call.content(1)?.unwrap_or_default();
    let range = Range { first, last }.within(content.len());
    let range = range.map_or(0..0, |(first, last)| first..last + 1);
    call.db.assemble(&content, range).map(Reply::Bulk)
}

fn digest(call: &mut Call<'_>) -> Outcome {
    let digest = call.string(1)?.map(|text| digest_of(&text.bytes));
    Ok(digest.map_or(Reply::Nil, Reply::string))
}

fn append(call: &mut Call<'_>) -> Outcome {
    let tail = call.word(2);
    let old = match call.content(1)? {
        Some(old) if tail.is_empty() => return count_of(old.len()),
        // Appending an empty string to an absent key creates the key.
        old => old.unwrap_or_default(),
    };
    let offset = old.len();
    write_at(call, old, (offset, tail), "append")
}

fn setrange(call: &mut Call<'_>) -> Outcome {
    let offset = usize::try_from(call.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let (part, old) = (call.word(3), call.content(1)?.unwrap_or_default());
    if part.is_empty() {
        return count_of(old.len());
    }
    write_at(call, old, (offset, part), "setrange")
}

/// Overwrites a part of a string, and replies with the new length.
fn write_at(
    call: &mut Call<'_>,
    old: Content,
    (offset, part): (usize, &Bytes),
    event: &'static str,
) -> Outcome {
    let end = offset.saturating_add(part.len());
    call.db.check_growth(end, TOO_LONG)?;
    let length = end.max(old.len());
    call.patch(old, length, &[(offset, part)], event);
    count_of(length)
}

fn getex(call: &mut Call<'_>) -> Outcome {
    let (mut deadline, mut persists, mut index) = (None, false, 2);
    while index < call.len() {
        match Deadline::option(call.words, index) {
            Some(new) if !persists && deadline.is_none_or(|old| new.is_like(old)) => {
                (deadline, index) = (Some(new), index + 2);
            }
            None if deadline.is_none() && call.is(index, "PERSIST") => {
                (persists, index) = (true, index + 1);
            }
            _ => return Err(SYNTAX_ERROR.into()),
        }
    }
    let Some(text) = call.string(1)? else {
        return Ok(Reply::Nil);
    };
    if let Some(deadline) = deadline {
        let at_ms = deadline.expires_at_ms(call.words, call.db.now_ms())?;
        expire_at(call, at_ms);
    } else if persists {
        remove_expiry(call);
    }
    Ok(Reply::Bulk(text.bytes))
}

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "GET" 2 [READONLY FAST] key(R) => get, "Returns the value of a key", handler: Handler::Get;
    "GETEX" -2 [WRITE FAST] key(RW) => getex, "Returns a value and changes its expiry",
        only_reads: Some(|words| words.len() == 2);
    "DIGEST" 2 [READONLY FAST] key(R) => digest, "Returns a hash of a value";
    "STRLEN" 2 [READONLY FAST] key(META) => strlen, "Returns the length of a value";
    "GETRANGE" 4 [READONLY] key(R) => getrange, "Returns a substring";
    "SUBSTR" 4 [READONLY] key(R) => getrange, "Returns a substring, like GETRANGE";
    "APPEND" 3 [WRITE DENYOOM FAST] key(W) => append, "Appends to a value";
    "SETRANGE" 4 [WRITE DENYOOM] key(W) => setrange, "Overwrites a part of a value";
};

//! Strings as numbers: `INCR` and its variants. An absent key counts as zero.

use bytes::Bytes;

use super::Text;
use crate::args::{NOT_A_FLOAT, NOT_AN_INTEGER};
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::value::{Data, Value};
use crate::{Args, LongDouble, Refusal, Reply, integer};

/// No longer string is a number.
const NUMBER_BYTES_MAX: usize = 8 * 1024;

fn incr(call: &mut Call<'_>) -> Outcome {
    add(call, 1)
}

fn decr(call: &mut Call<'_>) -> Outcome {
    add(call, -1)
}

fn incrby(call: &mut Call<'_>) -> Outcome {
    add(call, call.integer(2)?)
}

fn decrby(call: &mut Call<'_>) -> Outcome {
    let change = call.integer(2)?.checked_neg();
    add(call, change.ok_or("ERR decrement would overflow")?)
}

fn add(call: &mut Call<'_>, change: i64) -> Outcome {
    let (number, expires_at_ms) = match call.db.value(call.word(1)) {
        None => (Some(0), None),
        Some(Value {
            data: Data::String(bytes),
            expires_at_ms,
        }) => (integer(bytes), *expires_at_ms),
        Some(_) => number_text(call).map(|old| (integer(&old.bytes), old.expires_at_ms))?,
    };
    let sum = number.ok_or(NOT_AN_INTEGER)?.checked_add(change);
    let sum = sum.ok_or("ERR increment or decrement would overflow")?;
    let bytes = Bytes::from(sum.to_string());
    call.check_string_length(bytes.len())?;
    call.store(
        1,
        Text {
            bytes,
            expires_at_ms,
        },
        "incrby",
    );
    Ok(Reply::Integer(sum))
}

fn incrbyfloat(call: &mut Call<'_>) -> Outcome {
    let change = LongDouble::parse(call.arg(2)).ok_or(NOT_A_FLOAT)?;
    let old = number_text(call)?;
    let sum = LongDouble::parse(&old.bytes)
        .ok_or(NOT_A_FLOAT)?
        .sum(change);
    let sum = sum.ok_or("ERR increment would produce NaN or Infinity")?;
    let new = old.with(sum.to_string());
    call.check_string_length(new.bytes.len())?;
    let reply = Reply::Bulk(new.bytes.clone());
    call.store(1, new, "incrbyfloat");
    Ok(reply)
}

pub(super) fn number_text(call: &mut Call<'_>) -> Result<Text, Refusal> {
    // A paged string is not read only to find that it is no number.
    if call
        .content(1)?
        .is_some_and(|it| it.len() > NUMBER_BYTES_MAX)
    {
        return Ok(Text::default());
    }
    Ok(call.string(1)?.unwrap_or_else(|| Text::default().with("0")))
}

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "INCR" 2 [WRITE DENYOOM FAST BATCH] key(RW) => incr, "Adds one to an integer";
    "DECR" 2 [WRITE DENYOOM FAST BATCH] key(RW) => decr, "Subtracts one from an integer";
    "INCRBY" 3 [WRITE DENYOOM FAST BATCH] key(RW) => incrby, "Adds to an integer";
    "DECRBY" 3 [WRITE DENYOOM FAST BATCH] key(RW) => decrby, "Subtracts from an integer";
    "INCRBYFLOAT" 3 [WRITE DENYOOM FAST] key(RW) => incrbyfloat, "Adds to a float";
};

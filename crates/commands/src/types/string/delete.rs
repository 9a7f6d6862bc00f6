//! Deleting a string while reading or comparing it.

use super::conditions::Condition;
use super::reply_with;
use crate::Args;
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};

fn getdel(call: &mut Call<'_>) -> Outcome {
    let old = call.string(1)?;
    call.delete(1);
    Ok(reply_with(old))
}

fn delex(call: &mut Call<'_>) -> Outcome {
    let condition = match call.len() {
        2 => Condition::Present,
        4 => Condition::comparison(call.words, 2)
            .ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?,
        _ => return Err(call.wrong_number()),
    };
    flag(condition.holds(call)? && call.delete(1))
}

/// Valkey's name for `DELEX key IFEQ value`.
fn delifeq(call: &mut Call<'_>) -> Outcome {
    flag(Condition::Equal(call.word(2)).holds(call)? && call.delete(1))
}

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "GETDEL" 2 [WRITE FAST] key(RW) => getdel, "Deletes a key and returns its value";
    "DELEX" -2 [WRITE FAST] key(RW) => delex, "Deletes a key if a condition on its value holds";
    "DELIFEQ" 3 [WRITE FAST] key(RW) => delifeq, "Deletes a key if it has the given value";
};

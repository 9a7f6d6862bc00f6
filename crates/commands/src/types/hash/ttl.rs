//! The commands on the expiry of fields, and the others that take `FIELDS`.
//!
//! `HEXPIRE`, `HTTL` and their variants have the syntax and the errors of Redis 7.4. `HGETEX`,
//! `HSETEX` and `HGETDEL` have those of Redis 8. `HSETEX` also takes Valkey's `NX` and `XX`.

use bytes::Bytes;

use super::Hash;
use crate::call::{Call, Outcome, flag};
use crate::spec::{Spec, commands};
use crate::types::expire::{CONDITIONS, Unit, forbids, invalid_time};
use crate::{Args, Change, Refusal, Reply};

/// The latest expiry that Redis accepts for a field, in the year 4199.
const EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// The expired fields that a command purges for each field whose expiry it sets.
const PURGED_PER_FIELD: usize = 2;

// The replies for one field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const CONDITION_NOT_MET: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const NOT_A_COUNT: &str = "ERR Number of fields must be a positive integer";

/// The argument at `index` as a Unix time in milliseconds.
fn expiry_at(call: &Call<'_>, index: usize, unit: Unit) -> Result<u64, Refusal> {
    let number = u64::try_from(call.integer(index)?);
    let number = number.map_err(|_| "ERR invalid expire time, must be >= 0")?;
    let (ms_per_unit, origin_ms) = unit.scale(call.db.now_ms());
    let at_ms = number.saturating_mul(ms_per_unit).saturating_add(origin_ms);
    (at_ms <= EXPIRY_MS_MAX)
        .then_some(at_ms)
        .ok_or_else(|| invalid_time(call.words))
}

/// Parses `FIELDS count field ...`, from `index` to the end of the command.
fn fields_at<'a>(
    call: &Call<'a>,
    index: usize,
    not_a_count: &'static str,
) -> Result<&'a [Bytes], Refusal> {
    if !call.is(index, "FIELDS") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    let count = call.positive(index + 1).ok_or(not_a_count)?;
    let fields = call.rest(index + 2);
    (fields.len() == count)
        .then_some(fields)
        .ok_or("ERR The `numfields` parameter must match the number of arguments".into())
}

/// The fields of a command without options. Redis checks the key's type first.
fn only_fields<'a>(call: &mut Call<'a>) -> Result<&'a [Bytes], Refusal> {
    call.see::<Hash>(1)?;
    fields_at(call, 2, NOT_A_COUNT)
}

fn integers(numbers: impl IntoIterator<Item = i64>) -> Outcome {
    let numbers = numbers.into_iter().map(Reply::Integer);
    Ok(Reply::Array(numbers.collect()))
}

/// Gives an existing field an expiry, or deletes it if that time has come.
fn expire_field(hash: &mut Hash, field: &Bytes, at_ms: u64, now_ms: u64) -> i64 {
    if at_ms <= now_ms {
        hash.remove(field);
        return DELETED;
    }
    hash.set_expiry(field, Some(at_ms));
    CHANGED
}

/// Ends a command that has set the expiry of this many fields.
fn finish_expiry(call: &mut Call<'_>, count: usize, at_ms: u64) -> Result<(), Refusal> {
    let now_ms = call.db.expired_by_ms();
    if count == 0 {
        return Ok(());
    }
    if at_ms <= now_ms {
        call.changed(1, "hdel");
        return Ok(());
    }
    let hash = call.edit::<Hash>(1)?;
    let most = PURGED_PER_FIELD * count;
    if hash.is_some_and(|hash| hash.purge(now_ms, most, most) > 0) {
        call.changed(1, "hexpired");
    }
    call.changed(1, "hexpire");
    Ok(())
}

fn expire_in_unit(call: &mut Call<'_>, unit: Unit) -> Outcome {
    call.see::<Hash>(1)?;
    let (at_ms, now_ms) = (expiry_at(call, 2, unit)?, call.db.expired_by_ms());
    let given = CONDITIONS.map(|option| call.is(3, option));
    let not_a_count = "ERR Parameter `numFields` should be greater than 0";
    let fields = fields_at(call, 3 + usize::from(given.contains(&true)), not_a_count)?;
    let Some(hash) = call.edit::<Hash>(1)? else {
        return integers(fields.iter().map(|_| NO_FIELD));
    };

    let results = fields.iter().map(|field| match hash.expiry_of(field) {
        None => NO_FIELD,
        Some(old_ms) if forbids(given, old_ms, at_ms) => CONDITION_NOT_MET,
        Some(_) => expire_field(hash, field, at_ms, now_ms),
    });
    let results: Vec<i64> = results.collect();
    let changed = results.iter().filter(|result| **result >= CHANGED);
    finish_expiry(call, changed.count(), at_ms)?;
    integers(results)
}

/// The expiry of each field. Unlike `TTL`, Redis rounds it up.
fn expiry_in_unit(call: &mut Call<'_>, unit: Unit) -> Outcome {
    let (ms_per_unit, origin_ms) = unit.scale(call.db.now_ms());
    let fields = only_fields(call)?;
    let hash = call.see::<Hash>(1)?;
    let expiry = |field: &Bytes| match hash.and_then(|hash| hash.expiry_of(field)) {
        None => NO_FIELD,
        Some(None) => NO_EXPIRY,
        Some(Some(at_ms)) => {
            let units = at_ms.saturating_sub(origin_ms).div_ceil(ms_per_unit);
            i64::try_from(units).unwrap_or(i64::MAX)
        }
    };
    integers(fields.iter().map(expiry))
}

/// Removes the expiry of fields, and returns the result for each.
fn persist(call: &mut Call<'_>, fields: &[Bytes]) -> Result<Vec<i64>, Refusal> {
    let Some(hash) = call.edit::<Hash>(1)? else {
        return Ok(vec![NO_FIELD; fields.len()]);
    };
    let results = fields.iter().map(|field| match hash.expiry_of(field) {
        None => NO_FIELD,
        Some(None) => NO_EXPIRY,
        Some(Some(_)) => {
            hash.set_expiry(field, None);
            CHANGED
        }
    });
    let results: Vec<i64> = results.collect();
    if results.contains(&CHANGED) {
        call.changed(1, "hpersist");
    }
    Ok(results)
}

fn hpersist(call: &mut Call<'_>) -> Outcome {
    let fields = only_fields(call)?;
    integers(persist(call, fields)?)
}

/// Returns the values of fields, and calls `change` for each that exists. Also returns how many do.
fn get_and(
    call: &mut Call<'_>,
    fields: &[Bytes],
    mut change: impl FnMut(&mut Hash, &Bytes),
) -> Result<(Reply, usize), Refusal> {
    let (mut hash, mut count) = (call.edit::<Hash>(1)?, 0);
    let mut value = |field: &Bytes| {
        let hash = hash.as_deref_mut()?;
        let value = hash.get(field)?;
        change(hash, field);
        count += 1;
        Some(value)
    };
    let values = fields
        .iter()
        .map(|field| Reply::bulk_or_nil(value(field)))
        .collect();
    Ok((Reply::Array(values), count))
}

fn hgetdel(call: &mut Call<'_>) -> Outcome {
    let fields = only_fields(call)?;
    let (values, count) = get_and(call, fields, |hash, field| {
        hash.remove(field);
    })?;
    call.changed_by(count, "hdel")?;
    Ok(values)
}

/// What `HGETEX` or `HSETEX` does to the expiry of its fields.
#[derive(Clone, Copy)]
enum NewExpiry {
    Keep,
    Remove,
    At(u64),
}

/// The arguments of `HGETEX` or `HSETEX`, which may come in any order.
struct Options<'a> {
    /// The fields, for `HSETEX` each followed by its value.
    fields: &'a [Bytes],
    expiry: Option<NewExpiry>,
    /// `FXX` or `FNX`: whether all fields must exist, or none.
    must_exist: Option<bool>,
    /// `XX` or `NX`: whether the key must exist, or must not.
    key_must_exist: Option<bool>,
}

impl<'a> Options<'a> {
    fn parse(call: &Call<'a>, is_set: bool) -> Result<Options<'a>, Refusal> {
        let (word, without_time, width) = match is_set {
            true => ("KEEPTTL", NewExpiry::Keep, 2),
            false => ("PERSIST", NewExpiry::Remove, 1),
        };
        let (mut fields, mut expiry, mut must_exist) = (None, None, None);
        let (mut key_must_exist, mut index) = (None, 2);
        while index < call.len() {
            let (unit, has_operand) = (Unit::of_option(call.arg(index)), index + 1 < call.len());
            if call.is(index, "FIELDS") {
                if fields.is_some() {
                    return Err("ERR FIELDS keyword specified multiple times".into());
                }
                if !has_operand {
                    return Err(call.wrong_number());
                }
                let count = call.positive(index + 1);
                let words = count.ok_or("ERR invalid number of fields")?;
                let words = words.saturating_mul(width);
                let given = call.rest(index + 2).get(..words);
                fields = Some(given.ok_or("ERR wrong number of arguments")?);
                index += 1 + words;
            } else if unit.is_some() || call.is(index, word) {
                if expiry.is_some() {
                    let options = format!("EX, PX, EXAT, PXAT or {word}");
                    return Err(
                        format!("ERR Only one of {options} arguments can be specified").into(),
                    );
                }
                expiry = Some(match unit {
                    None => without_time,
                    Some(_) if !has_operand => return Err("ERR missing expire time".into()),
                    Some(unit) => NewExpiry::At(expiry_at(call, index + 1, unit)?),
                });
                index += usize::from(unit.is_some());
            } else if is_set && (call.is(index, "FXX") || call.is(index, "FNX")) {
                if must_exist.replace(call.is(index, "FXX")).is_some() {
                    return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                }
            } else if is_set && (call.is(index, "XX") || call.is(index, "NX")) {
                if key_must_exist.replace(call.is(index, "XX")).is_some() {
                    return Err("ERR Only one of NX or XX arguments can be specified".into());
                }
            } else {
                let word = String::from_utf8_lossy(call.arg(index)).replace(['\r', '\n'], " ");
                return Err(format!("ERR unknown argument: {word}").into());
            }
            index += 1;
        }
        Ok(Options {
            fields: fields.ok_or("ERR missing FIELDS argument")?,
            expiry,
            must_exist,
            key_must_exist,
        })
    }
}

fn hgetex(call: &mut Call<'_>) -> Outcome {
    call.see::<Hash>(1)?;
    let (Options { fields, expiry, .. }, now_ms) =
        (Options::parse(call, false)?, call.db.expired_by_ms());
    let (values, count) = get_and(call, fields, |hash, field| {
        if let Some(NewExpiry::At(at_ms)) = expiry {
            expire_field(hash, field, at_ms, now_ms);
        }
    })?;
    match expiry {
        Some(NewExpiry::At(at_ms)) => finish_expiry(call, count, at_ms)?,
        Some(NewExpiry::Remove) => drop(persist(call, fields)?),
        Some(NewExpiry::Keep) | None => {}
    }
    Ok(values)
}

fn hsetex(call: &mut Call<'_>) -> Outcome {
    let (options, now_ms) = (Options::parse(call, true)?, call.db.expired_by_ms());
    let is_new = call.see::<Hash>(1)?.is_none();
    if options.key_must_exist == Some(is_new) {
        return flag(false);
    }
    let hash = call.fill::<Hash>(1)?;
    let mut names = options.fields.iter().step_by(2);
    if let Some(must_exist) = options.must_exist
        && names.any(|name| hash.contains(name) != must_exist)
    {
        return flag(false);
    }
    for pair in options.fields.as_chunks::<2>().0 {
        let (name, value) = (pair[0].clone(), pair[1].clone());
        match options.expiry {
            Some(NewExpiry::Keep) => hash.update(name, value),
            Some(NewExpiry::At(at_ms)) if at_ms <= now_ms => drop(hash.remove(&name)),
            Some(NewExpiry::At(at_ms)) => drop(hash.set(name, value, Some(at_ms))),
            Some(NewExpiry::Remove) | None => drop(hash.set(name, value, None)),
        }
    }
    if is_new {
        // The key may be gone again when the command ends.
        call.notify(call.word(1), Change::New, "new");
    }
    call.changed(1, "hset");
    if let Some(NewExpiry::At(at_ms)) = options.expiry {
        finish_expiry(call, options.fields.len() / 2, at_ms)?;
    }
    flag(true)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Hash:
    "HEXPIRE" -6 [WRITE DENYOOM FAST BATCH] key(W) => |call| expire_in_unit(call, Unit::InSeconds),
        "Sets the time to live of fields, in seconds";
    "HPEXPIRE" -6 [WRITE DENYOOM FAST BATCH] key(W)
        => |call| expire_in_unit(call, Unit::InMilliseconds),
        "Sets the time to live of fields, in milliseconds";
    "HEXPIREAT" -6 [WRITE DENYOOM FAST BATCH] key(W) => |call| expire_in_unit(call, Unit::AtSecond),
        "Sets the expiry of fields as a Unix time in seconds";
    "HPEXPIREAT" -6 [WRITE DENYOOM FAST BATCH] key(W)
        => |call| expire_in_unit(call, Unit::AtMillisecond),
        "Sets the expiry of fields as a Unix time in milliseconds";
    "HPERSIST" -5 [WRITE FAST BATCH] key(W) => hpersist,
        "Removes the expiry of fields";
    "HTTL" -5 [READONLY FAST] key(R) => |call| expiry_in_unit(call, Unit::InSeconds),
        "Returns the time to live of fields, in seconds";
    "HPTTL" -5 [READONLY FAST] key(R) => |call| expiry_in_unit(call, Unit::InMilliseconds),
        "Returns the time to live of fields, in milliseconds";
    "HEXPIRETIME" -5 [READONLY FAST] key(R) => |call| expiry_in_unit(call, Unit::AtSecond),
        "Returns the expiry of fields as a Unix time in seconds";
    "HPEXPIRETIME" -5 [READONLY FAST] key(R) => |call| expiry_in_unit(call, Unit::AtMillisecond),
        "Returns the expiry of fields as a Unix time in milliseconds";
    "HGETDEL" -5 [WRITE FAST BATCH] key(RW) => hgetdel,
        "Returns the values of fields, and removes them";
    "HGETEX" -5 [WRITE FAST BATCH] key(RW) => hgetex,
        "Returns the values of fields, and sets or removes their expiry";
    "HSETEX" -6 [WRITE DENYOOM FAST BATCH] key(W) => hsetex,
        "Sets fields and their expiry";
};

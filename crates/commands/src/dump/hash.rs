//! Hashes with expiring fields as Redis and Valkey serialize them.
//!
//! ```text
//! Redis   24   first expiry 8 | count | expiry - first + 1, or 0 | field | value ...
//!         25   first expiry 8 | listpack: field | value | expiry or 0 ...
//!         22   count | expiry or 0 | field | value ...
//!         23   listpack: field | value | expiry or 0 ...
//! Valkey  22   count | field | value | expiry or -1, in 8 bytes ...
//! ```
//!
//! An expiry is a Unix time in milliseconds. Redis keeps using these types for a hash after its
//! last expiry has been removed.

use std::collections::HashSet;

use bytes::Bytes;
use mds_types::FeatureLevel;

use super::raw::{BAD_DATA, Reader, Writer};
use super::{FORMAT, FORMAT_OF_FIELD_EXPIRY, form, packed};
use crate::types::hash::Hash;
use crate::value::Form;
use crate::{Refusal, WorkingSet, integer};

/// A name, its value, and its expiry.
pub(super) type Field = (Bytes, Bytes, Option<u64>);

/// Writes the type and the fields, and returns the format version that they need.
pub(super) fn write(hash: &Hash, out: &mut Writer) -> u16 {
    let fields: Vec<_> = hash.iter().collect();
    let first_ms = fields.iter().filter_map(|(.., at_ms)| *at_ms).min();
    match first_ms {
        None => out.byte(form::HASH),
        Some(first_ms) => {
            out.byte(form::HASH_WITH_EXPIRY);
            out.bytes(&first_ms.to_le_bytes());
        }
    }
    out.length(fields.len() as u64);
    for (name, value, at_ms) in fields {
        if let Some(first_ms) = first_ms {
            out.length(at_ms.map_or(0, |at_ms| at_ms - first_ms + 1));
        }
        out.string(name);
        out.string(value);
    }
    first_ms.map_or(FORMAT, |_| FORMAT_OF_FIELD_EXPIRY)
}

/// Reads one of Redis' four types.
pub(super) fn read(reader: &mut Reader, form: u8) -> Result<Vec<Field>, Refusal> {
    let first_ms = match form >= form::HASH_WITH_EXPIRY {
        true => u64::from_le_bytes(reader.number()?),
        false => 1,
    };
    if matches!(form, form::HASH_WITH_TIMES | form::HASH_WITH_EXPIRY) {
        let count = reader.length()?;
        let field = |_| {
            let distance = reader.length()?.checked_sub(1);
            let at_ms = distance.map(|ms| first_ms.checked_add(ms).ok_or(BAD_DATA));
            Ok((reader.string()?, reader.string()?, at_ms.transpose()?))
        };
        return (0..count).map(field).collect();
    }
    let field = |parts: &[Bytes]| {
        let [name, value, expiry] = parts else {
            return None;
        };
        let at_ms = u64::try_from(integer(expiry)?).ok()?;
        Some((name.clone(), value.clone(), (at_ms > 0).then_some(at_ms)))
    };
    let parts = packed::listpack(&reader.string()?)?;
    let fields: Option<Vec<Field>> = parts.chunks(3).map(field).collect();
    fields.ok_or(BAD_DATA.into())
}

/// Reads Valkey's type.
pub(super) fn read_valkey(reader: &mut Reader) -> Result<Vec<Field>, Refusal> {
    let count = reader.length()?;
    let field = |_| {
        let (name, value) = (reader.string()?, reader.string()?);
        match i64::from_le_bytes(reader.number()?) {
            -1 => Ok((name, value, None)),
            at_ms => Ok((name, value, Some(at_ms.try_into().map_err(|_| BAD_DATA)?))),
        }
    };
    (0..count).map(field).collect()
}

/// Replaces the value at a key by those of the fields that have not expired.
pub(super) fn put(db: &mut WorkingSet, key: &Bytes, fields: Vec<Field>) -> Result<(), Refusal> {
    let mut names = HashSet::new();
    if fields.is_empty() || !fields.iter().all(|(name, ..)| names.insert(name)) {
        return Err(BAD_DATA.into());
    }
    let mut hash = Hash::default();
    for (name, value, at_ms) in fields {
        if at_ms.is_none_or(|at_ms| at_ms > db.expired_by_ms()) {
            hash.set(name, value, at_ms);
        }
    }
    if hash.expiring_len() > 0 {
        db.require(
            FeatureLevel::REDIS_7_4,
            "RESTORE of a hash with expiring fields",
        )?;
    }
    db.check_length(hash.bytes())?;
    db.put(key, hash);
    Ok(())
}

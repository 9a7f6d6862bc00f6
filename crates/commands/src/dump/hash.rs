//! `DUMP` and `RESTORE` of hashes, whose fields may expire.

use std::collections::HashSet;

use bytes::Bytes;

use super::{BAD_DATA, OLDEST_VERSION};
use crate::rdb::{FIELD_EXPIRY_VERSION, Piece, form, put_length, put_string};
use crate::types::hash::Hash;
use crate::value::Form;
use crate::{Refusal, WorkingSet};

/// Writes the type and the fields, and returns the format version that they need.
pub(super) fn write(hash: &Hash, out: &mut Vec<u8>) -> u16 {
    let fields: Vec<_> = hash.iter().collect();
    let first_ms = fields.iter().filter_map(|(.., at_ms)| *at_ms).min();
    match first_ms {
        None => out.push(form::HASH),
        Some(first_ms) => {
            out.push(form::HASH_WITH_EXPIRY);
            out.extend(first_ms.to_le_bytes());
        }
    }
    put_length(out, fields.len() as u64);
    for (name, value, at_ms) in fields {
        if let Some(first_ms) = first_ms {
            put_length(out, at_ms.map_or(0, |at_ms| at_ms - first_ms + 1));
        }
        put_string(out, name);
        put_string(out, value);
    }
    first_ms.map_or(OLDEST_VERSION, |_| FIELD_EXPIRY_VERSION)
}

/// Replaces the value at a key by those of the fields that have not expired.
pub(super) fn put(db: &mut WorkingSet, key: &Bytes, fields: Vec<Piece>) -> Result<(), Refusal> {
    let (mut names, mut hash) = (HashSet::new(), Hash::default());
    for field in fields {
        let (name, value, at_ms) = match field {
            Piece::Field(name, value, at_ms) if names.insert(name.clone()) => (name, value, at_ms),
            _ => return Err(BAD_DATA.into()),
        };
        if at_ms.is_none_or(|at_ms| at_ms > db.expired_by_ms()) {
            hash.set(name, value, at_ms);
        }
    }
    db.check_length(hash.bytes())?;
    db.put(key, hash);
    Ok(())
}

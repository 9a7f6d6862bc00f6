//! What `OBJECT` and `MEMORY USAGE` report about a value, to clients and to scripts.

use bytes::Bytes;
use mds_types::Body;
use mds_types::limits::{KEY_BYTES_MAX, RECORD_BYTES_MAX, VALUE_BYTES_MAX};

use crate::value::Data;
use crate::{Args, Refusal, Reply, SYNTAX_ERROR, WorkingSet, bytes_in_pages};

/// What a record takes beside its key and its value.
const HEADER_BYTES_MAX: usize = RECORD_BYTES_MAX - KEY_BYTES_MAX - VALUE_BYTES_MAX;

const NO_FREQUENCY: &str = "ERR OBJECT FREQ cannot be called from a script";

/// A property of the value at the key that follows the subcommand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Property {
    /// The encoding that Redis would use.
    Encoding,
    /// The time since the last write.
    IdleSeconds,
    /// The access frequency, which only a front-end knows.
    Frequency,
    /// The reference count.
    References,
    /// The bytes that its key, its record and its pages take on each replica.
    Bytes,
}

impl Property {
    /// Parses a call of `OBJECT` or `MEMORY` whose arity has been checked. `None`: its subcommand
    /// has no key.
    ///
    /// # Errors
    /// The error reply.
    pub fn parse(words: &(impl Args + ?Sized)) -> Result<Option<Property>, Refusal> {
        let all = [
            ("OBJECT", "ENCODING", Property::Encoding),
            ("OBJECT", "IDLETIME", Property::IdleSeconds),
            ("OBJECT", "FREQ", Property::Frequency),
            ("OBJECT", "REFCOUNT", Property::References),
            ("MEMORY", "USAGE", Property::Bytes),
        ];
        let is_named = |(name, sub, _): &(&str, &str, _)| words.is(0, name) && words.is(1, sub);
        let Some((_, _, property)) = all.into_iter().find(is_named) else {
            return Ok(None);
        };
        for index in (3..words.len()).step_by(2) {
            let is_samples = words.is(index, "SAMPLES") && index + 1 < words.len();
            if !is_samples || words.integer(index + 1)? < 0 {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(Some(property))
    }

    /// Its value for a key; nil if the key is absent.
    ///
    /// # Errors
    /// The error reply.
    pub fn of(self, db: &mut WorkingSet, key: &Bytes) -> Result<Reply, Refusal> {
        let Some(value) = db.metadata(key) else {
            return Ok(Reply::Nil);
        };
        Ok(match self {
            Property::Encoding => db.encoding(key).map_or(Reply::Nil, Reply::text),
            Property::IdleSeconds => {
                // A key that has just been changed has no version yet.
                let written_ms = db.version(key).map(|it| it.hlc.physical_us() / 1_000);
                let idle_ms = written_ms.map_or(0, |at_ms| db.now_ms().saturating_sub(at_ms));
                Reply::Integer((idle_ms / 1_000).cast_signed())
            }
            Property::Frequency => return Err(NO_FREQUENCY.into()),
            Property::References => Reply::Integer(1),
            Property::Bytes => {
                let paged_bytes = match &value.data {
                    Data::Closed(collection, bytes) => {
                        bytes_in_pages(&Body::Collection(*collection, bytes.clone()))
                    }
                    _ => 0,
                };
                Reply::length(key.len() + value.data.bytes() + paged_bytes + HEADER_BYTES_MAX)
            }
        })
    }
}

//! What `OBJECT` and `MEMORY` tell of a value: tools ask it of every key that they show.

use bytes::Bytes;
use mds_commands::{Args, Found, Reply, WorkingSet, bytes_in_pages};
use mds_node::api::Now;
use mds_types::Body;
use mds_types::limits::{KEY_BYTES_MAX, RECORD_BYTES_MAX, VALUE_BYTES_MAX};

use super::{Call, Planned, SYNTAX_ERROR, Then, read};

/// What a record takes beside its key and its value.
const HEADER_BYTES_MAX: usize = RECORD_BYTES_MAX - KEY_BYTES_MAX - VALUE_BYTES_MAX;

/// What is asked of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Question {
    /// How Redis would keep it.
    Encoding,
    /// How long it has not been written.
    IdleSeconds,
    References,
    /// The bytes that its record and its pages take on each replica, its key's among them.
    Bytes,
}

impl Question {
    /// The answer for a value that is there.
    pub(crate) fn answer(self, now: Now, key: &Bytes, found: Option<Found>) -> Reply {
        match self {
            Question::Encoding => {
                let mut db = WorkingSet::new(now.wall_ms(), VALUE_BYTES_MAX, 0);
                db.place(key.clone(), found);
                db.encoding(key).map_or(Reply::Nil, Reply::text)
            }
            Question::IdleSeconds => {
                let version = found.and_then(|found| found.version);
                let written_us = version.map_or(0, |version| version.hlc.physical_us());
                let idle_us = now.wall_us.saturating_sub(written_us);
                Reply::Integer((idle_us / 1_000_000).cast_signed())
            }
            Question::References => Reply::Integer(1),
            Question::Bytes => {
                let paged_bytes = found
                    .as_ref()
                    .map_or(0, |found| bytes_in_pages(&found.body));
                let value_bytes = match found.map(|found| found.body) {
                    Some(Body::Value(bytes) | Body::Collection(_, bytes)) => bytes.len(),
                    _ => 0,
                };
                Reply::Integer((key.len() + value_bytes + paged_bytes + HEADER_BYTES_MAX) as i64)
            }
        }
    }
}

pub(super) fn object(call: &mut Call<'_>) -> Planned {
    if call.is(1, "FREQ") {
        let frequency = crate::activity::frequency(call, call.arg(2));
        return read(call.command.share(2), Then::Frequency(frequency));
    }
    let question = if call.is(1, "ENCODING") {
        Question::Encoding
    } else if call.is(1, "IDLETIME") {
        Question::IdleSeconds
    } else if call.is(1, "REFCOUNT") {
        Question::References
    } else {
        return call.other_subcommand();
    };
    read(call.command.share(2), Then::Question(question))
}

/// `MEMORY USAGE`.
pub(super) fn memory_usage(call: &mut Call<'_>) -> Planned {
    for index in (3..call.len()).step_by(2) {
        if !call.is(index, "SAMPLES") || index + 1 == call.len() {
            return Err(SYNTAX_ERROR.into());
        }
        let samples = call.integer(index + 1)?;
        if samples < 0 {
            return Err(SYNTAX_ERROR.into());
        }
    }
    read(call.command.share(2), Then::Question(Question::Bytes))
}

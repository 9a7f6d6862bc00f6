//! The string commands that need no Paxos round: quorum reads and blind writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use mds_commands::{Args, Spec, Stored, WorkingSet};
use mds_node::api::{Change, Op};
use mds_types::Body;
use mds_types::limits::VALUE_BYTES_MAX;

use super::{Access, Action, Call, Planned, Then, gather_reads, gather_writes, keyed, read};
use crate::codec::Command;
use crate::jobs::GatherKind;

/// A key and value up to this size are copied out of what was read from the socket. A record may
/// stay in memory for long, and must not hold on to a buffer full of other commands.
const COPY_BYTES_MAX: usize = 16 * 1024;

/// The words of a command up to this size are copied in one piece: each holds on to all of them.
const TOGETHER_BYTES_MAX: usize = 1024;

/// Commands of up to so many words are parsed without an allocation.
const WORDS_FEW: usize = 8;

/// Whether the command's value may be too long for a blind write, which stores one record.
fn may_need_pages(call: &Call<'_>) -> bool {
    call.command.bytes() > VALUE_BYTES_MAX && call.is_sequenced()
}

pub(super) fn get(call: &mut Call<'_>) -> Planned {
    read(call.command.share(1), Then::Value)
}

pub(super) fn mget(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    if !call.is_cluster() {
        return keyed::run(call, spec);
    }
    gather_reads(call, spec, GatherKind::Values)
}

pub(super) fn mset(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    if call.len().is_multiple_of(2) {
        return Err(call.wrong_number());
    }
    if !call.is_cluster() && call.len() > 3 || may_need_pages(call) {
        return keyed::run(call, spec);
    }
    // Of several values for one key, only the last is written.
    let pairs = || (1..call.len()).step_by(2);
    let last: BTreeMap<&[u8], usize> = pairs().map(|index| (call.arg(index), index)).collect();
    let (keys, values) = pairs()
        .filter(|index| last[call.arg(*index)] == *index)
        .map(|index| own_pair_of(call.command, index, index + 1))
        .unzip();
    gather_writes(call, GatherKind::Write(values), keys)
}

/// `SET`, `SETEX` and `PSETEX`.
pub(super) fn set(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    // A blind write cannot know whether it creates the key, which the event `new` reports.
    if call.core.events().tells(Change::New) || may_need_pages(call) {
        return keyed::run(call, spec);
    }
    if call.len() == 3 {
        let pair = match call.is_sequenced() {
            true => (call.command.share(1), call.command.share(2)),
            false => own_pair_of(call.command, 1, 2),
        };
        return put(pair, None, false);
    }
    match with_words(call, |words| spec.blind_write(words, call.now.wall_ms())) {
        Some(stored) => write(call, spec, stored?),
        None => keyed::run(call, spec),
    }
}

/// `RESTORE`. A string that takes the place of whatever is there is an ordinary write.
pub(super) fn restore(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    if !(4..call.len()).any(|index| call.is(index, "REPLACE")) || may_need_pages(call) {
        return keyed::run(call, spec);
    }
    // The node that stores the value checks its length.
    let mut db = WorkingSet::new(call.now.wall_ms(), VALUE_BYTES_MAX, 0);
    db.place(call.command.share(1), None);
    let outcome = with_words(call, |words| db.run_spec(spec, words));
    // A database has higher limits for what a compressed dump expands to.
    if db.take_exceeded_limit().is_some() && call.is_sequenced() {
        return keyed::run(call, spec);
    }
    outcome?;
    match db.into_results().next() {
        Some((_, Some(stored))) => write(call, spec, stored),
        _ => keyed::run(call, spec),
    }
}

/// Overwrites the command's key. A collection needs a Paxos round.
fn write(call: &mut Call<'_>, spec: &'static Spec, stored: Stored) -> Planned {
    let key = call.arg(1);
    match stored.body {
        Body::Value(value) => {
            // The value may have its own memory, and the key must not pin the input buffer then.
            let apart = || (Bytes::copy_from_slice(key), value.clone());
            let is_absolute = |at| ["EXAT", "PXAT", "ABSTTL"].iter().any(|it| call.is(at, it));
            // No option can precede the fourth word. The value of `SETEX` is its fourth and last.
            let has_ttl = stored.expires_at_ms.is_some()
                && (call.len() == 4 || !(3..call.len()).any(is_absolute));
            put(own_pair(key, &value, apart), stored.expires_at_ms, has_ttl)
        }
        Body::Tombstone => {
            let key = Bytes::copy_from_slice(key);
            Ok(Action::Ask {
                op: Op::Delete { key: key.clone() },
                key,
                access: Access::Write,
                then: Then::Written { has_ttl: false },
            })
        }
        Body::Collection(..) => keyed::run(call, spec),
    }
}

fn put((key, value): (Bytes, Bytes), expires_at_ms: Option<u64>, has_ttl: bool) -> Planned {
    Ok(Action::Ask {
        op: Op::Put {
            key: key.clone(),
            value,
            expires_at_ms,
        },
        key,
        access: Access::Write,
        then: Then::Written { has_ttl },
    })
}

/// Parses the command's words where they lie.
fn with_words<T>(call: &Call<'_>, parse: impl FnOnce(&[Bytes]) -> T) -> T {
    let word = |index| call.command.share(index);
    if call.len() <= WORDS_FEW {
        let words: [Bytes; WORDS_FEW] = std::array::from_fn(word);
        return parse(&words[..call.len()]);
    }
    parse(&(0..call.len()).map(word).collect::<Vec<_>>())
}

/// The command's words, which may stay in memory for long.
pub(super) fn words_of(call: &Call<'_>) -> Arc<[Bytes]> {
    if let Some(words) = call.command.copied(TOGETHER_BYTES_MAX) {
        return words.collect();
    }
    let owned = |index| match call.arg(index) {
        word if word.len() <= COPY_BYTES_MAX => Bytes::copy_from_slice(word),
        _ => call.command.share(index),
    };
    (0..call.len()).map(owned).collect()
}

fn own_pair_of(command: &Command, key: usize, value: usize) -> (Bytes, Bytes) {
    own_pair(command.arg(key), command.arg(value), || {
        (command.share(key), command.share(value))
    })
}

/// A key and a value that share one small allocation, or, if they are large, what `as_they_are`
/// says.
fn own_pair(
    key_bytes: &[u8],
    value_bytes: &[u8],
    as_they_are: impl FnOnce() -> (Bytes, Bytes),
) -> (Bytes, Bytes) {
    let length = key_bytes.len() + value_bytes.len();
    if length > COPY_BYTES_MAX {
        return as_they_are();
    }
    let mut pair = BytesMut::with_capacity(length);
    pair.put_slice(key_bytes);
    pair.put_slice(value_bytes);
    let mut key = pair.freeze();
    let value = key.split_off(key_bytes.len());
    (key, value)
}

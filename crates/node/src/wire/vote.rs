//! What nodes say to each other about votes on keys. Only where all members know it.

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_protocol::strings::Reply;

/// Promise to take nothing below this ballot for the key, and say what you have.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Ask {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// The first key.
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    /// The ballot's stamp.
    #[prost(uint64, tag = "4")]
    pub hlc: u64,
    /// The ballot's node.
    #[prost(uint64, tag = "5")]
    pub node: u64,
    /// The epoch of what the vote will store.
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
    /// The vote is over and has stored nothing: the promise is needed no more. Not answered.
    #[prost(bool, tag = "7")]
    pub is_over: bool,
    /// The vote is decided: its keys are tied no more. Not answered.
    #[prost(bool, tag = "8")]
    pub is_decided: bool,
    /// The other keys, if it is on several.
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub others: Vec<Bytes>,
    /// Say what led to what you have, too.
    #[prost(bool, tag = "10")]
    pub wants_lineage: bool,
}

/// Results of votes, each computed from the one right before it.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Descent {
    /// The stamp of the last one.
    #[prost(uint64, tag = "1")]
    pub hlc: u64,
    /// The node of all.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// How many came before it.
    #[prost(uint64, tag = "3")]
    pub before: u64,
    /// The stamp of what the first one was computed from; zero if it only overwrote.
    #[prost(uint64, tag = "4")]
    pub base_hlc: u64,
    /// The node of what the first one was computed from.
    #[prost(uint64, tag = "5")]
    pub base_node: u64,
}

/// What a replica has at one of the other keys of a vote: as in [`AskReply`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct AlsoHeld {
    /// The newest record; absent if this replica has none.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub record: Option<Bytes>,
    /// The stamp of what that was computed from; zero if it only overwrote.
    #[prost(uint64, tag = "2")]
    pub base_hlc: u64,
    /// The node of what the record was computed from.
    #[prost(uint64, tag = "3")]
    pub base_node: u64,
    /// Up to this version the replica does not know what it ever had: its stamp.
    #[prost(uint64, tag = "4")]
    pub blur_hlc: u64,
    /// The node of that version.
    #[prost(uint64, tag = "5")]
    pub blur_node: u64,
    /// The watermark of the key's partition.
    #[prost(uint64, tag = "6")]
    pub settled: u64,
    /// What led to the record, if that was asked for.
    #[prost(message, repeated, tag = "7")]
    pub lineage: Vec<Descent>,
}

/// Answer to [`Ask`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct AskReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`](super::Status): `Ok` is the promise, `Outvoted` a greater one.
    #[prost(int32, tag = "2")]
    pub status: i32,
    /// If it is refused: nothing below this stamp comes in.
    #[prost(uint64, tag = "3")]
    pub top: u64,
    /// The newest record; absent if this replica has none.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub record: Option<Bytes>,
    /// The stamp of what that was computed from; zero if it only overwrote.
    #[prost(uint64, tag = "5")]
    pub base_hlc: u64,
    /// The node of what the record was computed from.
    #[prost(uint64, tag = "6")]
    pub base_node: u64,
    /// Up to this version the replica does not know what it ever had: its stamp.
    #[prost(uint64, tag = "7")]
    pub blur_hlc: u64,
    /// The node of that version.
    #[prost(uint64, tag = "8")]
    pub blur_node: u64,
    /// The watermark of the key's partition.
    #[prost(uint64, tag = "9")]
    pub settled: u64,
    /// What this replica has at the other keys, in their order.
    #[prost(message, repeated, tag = "10")]
    pub others: Vec<AlsoHeld>,
    /// A vote on several of the keys was not known to be decided here.
    #[prost(bool, tag = "11")]
    pub were_tied: bool,
    /// If it is refused for that: these have to be voted on too.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub tied_to: Vec<Bytes>,
    /// What led to the first key's record, if that was asked for.
    #[prost(message, repeated, tag = "13")]
    pub lineage: Vec<Descent>,
}

/// Store what a vote has come to. Answered by a `PutReply`.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Store {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// The record, in its binary form.
    #[prost(bytes = "bytes", tag = "3")]
    pub record: Bytes,
    /// The stamp of what it was computed from; zero if it only overwrites.
    #[prost(uint64, tag = "4")]
    pub base_hlc: u64,
    /// The node of what it was computed from.
    #[prost(uint64, tag = "5")]
    pub base_node: u64,
    /// All keys of the vote, if it is on several. Their records are stored together or not at all.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub keys: Vec<Bytes>,
    /// The other records.
    #[prost(message, repeated, tag = "7")]
    pub others: Vec<AlsoStored>,
}

/// Another record of a [`Store`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct AlsoStored {
    /// The record, in its binary form.
    #[prost(bytes = "bytes", tag = "1")]
    pub record: Bytes,
    /// The stamp of what it was computed from; zero if it only overwrites.
    #[prost(uint64, tag = "2")]
    pub base_hlc: u64,
    /// The node of what it was computed from.
    #[prost(uint64, tag = "3")]
    pub base_node: u64,
}

/// A write that does not depend on what is there.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct PlainWrite {
    /// The value; none deletes.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub value: Option<Bytes>,
    /// Absolute expiry, milliseconds since 1970, or 0.
    #[prost(uint64, tag = "2")]
    pub expires_at_ms: u64,
}

/// A version.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Seen {
    /// Its stamp.
    #[prost(uint64, tag = "1")]
    pub hlc: u64,
    /// Its node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
}

/// Put a command to the vote on its key, or pass a plain write on to the replicas: you are the
/// first of these.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Update {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Milliseconds left for it.
    #[prost(uint32, tag = "2")]
    pub timeout_ms: u32,
    /// The client's words, unless it is a plain write.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub words: Vec<Bytes>,
    /// The replicas that have to store it, if that is more than the cluster asks for.
    #[prost(uint32, tag = "4")]
    pub write_quorum: u32,
    /// The greatest stamp that the asker knows: what is written comes later.
    #[prost(uint64, tag = "5")]
    pub clock: u64,
    /// If it is a write that too many replicas have refused: its stamp.
    #[prost(uint64, tag = "6")]
    pub tried_hlc: u64,
    /// The node of that version.
    #[prost(uint64, tag = "7")]
    pub tried_node: u64,
    /// The epoch of that version.
    #[prost(uint64, tag = "8")]
    pub tried_epoch: u64,
    /// The replicas that certainly did not get it from the asker, a bit for each, by their places
    /// in the rings.
    #[prost(uint32, tag = "9")]
    pub tried_never: u32,
    /// The version of those rings.
    #[prost(uint64, tag = "10")]
    pub topology: u64,
    /// Take it even if you cannot reach a replica that is alive.
    #[prost(bool, tag = "11")]
    pub is_pressing: bool,
    /// The keys as the cluster knows them, sorted, each once.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub keys: Vec<Bytes>,
    /// A plain write in the place of a command.
    #[prost(message, optional, tag = "13")]
    pub write: Option<PlainWrite>,
    /// No command: answer when something has come to one of the keys since this version, or when
    /// the time is over.
    #[prost(message, optional, tag = "14")]
    pub awaits: Option<Seen>,
    /// Say what it will come to, in a [`Draft`], before that is stored.
    #[prost(bool, tag = "15")]
    pub takes_drafts: bool,
    /// Store nothing for it before its draft is confirmed, by [`DraftKept`].
    #[prost(bool, tag = "16")]
    pub confirms_drafts: bool,
}

/// What an [`Update`] has come to if the result takes effect that is about to be stored: should its
/// sender be gone then, others can tell.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Draft {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The result's stamp.
    #[prost(uint64, tag = "2")]
    pub hlc: u64,
    /// The node of the result's version.
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// Its epoch.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// One of the keys that it is stored at.
    #[prost(bytes = "bytes", tag = "5")]
    pub key: Bytes,
    /// What the client hears then.
    #[prost(bytes = "bytes", tag = "6")]
    pub reply: Bytes,
    /// The sender's number for this try of the vote, if that waits for [`DraftKept`].
    #[prost(uint64, tag = "7")]
    pub vote: u64,
    /// The result writes other keys too. Older nodes neither send nor read this.
    #[prost(bool, tag = "8")]
    pub is_joint: bool,
}

/// The asker has a [`Draft`], and has not taken its command back: the result may be stored.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct DraftKept {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// As the draft says.
    #[prost(uint64, tag = "2")]
    pub vote: u64,
}

/// All commands of this key come from you: hold the votes on it yourself.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Yours {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
}

/// Answer to [`Update`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct UpdateReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`](super::Status): `Ok` if it was carried out, `StorageFailed` if nobody knows,
    /// else nothing was done.
    #[prost(int32, tag = "2")]
    pub status: i32,
    /// What the client hears.
    #[prost(bytes = "bytes", tag = "3")]
    pub reply: Bytes,
    /// The version that the key has now: its stamp.
    #[prost(uint64, tag = "4")]
    pub hlc: u64,
    /// The node of the version that the key has now.
    #[prost(uint64, tag = "5")]
    pub node: u64,
    /// If too few replicas could be asked: how many were needed.
    #[prost(uint32, tag = "6")]
    pub needed: u32,
    /// How many there were.
    #[prost(uint32, tag = "7")]
    pub got: u32,
    /// Of how many.
    #[prost(uint32, tag = "8")]
    pub of: u32,
    /// With `Overloaded`: too few replicas have the disk space for it.
    #[prost(bool, tag = "9")]
    pub is_disk_full: bool,
}

/// Answers within answers, at most.
const DEPTH_MAX: usize = 16;

/// The binary form of what a client hears: a letter, then what belongs to it.
pub(crate) fn encode_reply(reply: &Reply, out: &mut BytesMut) {
    let put_bytes = |out: &mut BytesMut, letter, bytes: &[u8]| {
        out.put_u8(letter);
        out.put_u32_le(bytes.len() as u32);
        out.put_slice(bytes);
    };
    let put_all = |out: &mut BytesMut, letter, replies: &[Reply]| {
        out.put_u8(letter);
        out.put_u32_le(replies.len() as u32);
        replies.iter().for_each(|reply| encode_reply(reply, out));
    };
    let put_pairs = |out: &mut BytesMut, letter, pairs: &[(Reply, Reply)]| {
        out.put_u8(letter);
        out.put_u32_le(pairs.len() as u32);
        for (one, other) in pairs {
            encode_reply(one, out);
            encode_reply(other, out);
        }
    };
    match reply {
        Reply::Ok => out.put_u8(b'+'),
        Reply::Status(text) => put_bytes(out, b's', text.as_bytes()),
        Reply::Line(text) => put_bytes(out, b's', text),
        Reply::Nil => out.put_u8(b'_'),
        Reply::NilArray => out.put_u8(b'!'),
        Reply::Integer(number) => {
            out.put_u8(b':');
            out.put_i64_le(*number);
        }
        Reply::Bulk(bytes) => put_bytes(out, b'$', bytes),
        Reply::Error(text) => put_bytes(out, b'-', text.as_bytes()),
        Reply::Double(text) => put_bytes(out, b',', text),
        Reply::Boolean(yes) => out.put_u8(if *yes { b't' } else { b'f' }),
        Reply::BigNumber(digits) => put_bytes(out, b'(', digits),
        Reply::Verbatim(format, text) => put_bytes(out, b'=', &[format, &text[..]].concat()),
        Reply::Array(replies) => put_all(out, b'*', replies),
        Reply::Set(replies) => put_all(out, b'~', replies),
        Reply::Map(pairs) => put_pairs(out, b'%', pairs),
        Reply::Pairs(pairs) => put_pairs(out, b'2', pairs),
        Reply::ByKey(pairs) => put_pairs(out, b'k', pairs),
    }
}

/// Reads what [`encode_reply`] wrote.
pub(crate) fn decode_reply(bytes: &mut Bytes) -> Option<Reply> {
    decode_within(bytes, DEPTH_MAX)
}

fn decode_within(bytes: &mut Bytes, depth: usize) -> Option<Reply> {
    let take = |bytes: &mut Bytes| {
        let length = bytes.try_get_u32_le().ok()? as usize;
        (length <= bytes.len()).then(|| bytes.split_to(length))
    };
    // Each takes a byte at least.
    let count = |bytes: &mut Bytes| {
        let count = bytes.try_get_u32_le().ok()?;
        (depth > 0 && count as usize <= bytes.len()).then_some(count)
    };
    let list = |bytes: &mut Bytes| {
        let replies = (0..count(bytes)?).map(|_| decode_within(bytes, depth - 1));
        replies.collect::<Option<Vec<Reply>>>()
    };
    let pairs = |bytes: &mut Bytes| {
        let count = count(bytes)?;
        let pair = |_| {
            let one = decode_within(bytes, depth - 1)?;
            Some((one, decode_within(bytes, depth - 1)?))
        };
        (0..count).map(pair).collect::<Option<Vec<_>>>()
    };
    Some(match bytes.try_get_u8().ok()? {
        b'+' => Reply::Ok,
        b's' => status_of(&take(bytes)?),
        b'_' => Reply::Nil,
        b'!' => Reply::NilArray,
        b':' => Reply::Integer(bytes.try_get_i64_le().ok()?),
        b'$' => Reply::Bulk(take(bytes)?),
        b'-' => Reply::Error(Cow::Owned(String::from_utf8(take(bytes)?.to_vec()).ok()?)),
        b',' => Reply::Double(take(bytes)?),
        b't' => Reply::Boolean(true),
        b'f' => Reply::Boolean(false),
        b'(' => Reply::big_number(&take(bytes)?),
        b'=' => {
            let all = take(bytes)?;
            let (format, text) = all.split_first_chunk()?;
            Reply::Verbatim(*format, all.slice_ref(text))
        }
        b'*' => Reply::Array(list(bytes)?),
        b'~' => Reply::Set(list(bytes)?),
        b'%' => Reply::Map(pairs(bytes)?),
        b'2' => Reply::Pairs(pairs(bytes)?),
        b'k' => Reply::ByKey(pairs(bytes)?),
        _ => return None,
    })
}

/// Simple strings that commands answer with. Scripts have others.
fn status_of(text: &Bytes) -> Reply {
    const KNOWN: [&str; 9] = [
        "PONG", "QUEUED", "none", "string", "hash", "list", "set", "zset", "stream",
    ];
    let known = KNOWN.iter().find(|known| known.as_bytes() == text);
    known.map_or_else(|| Reply::line(text), |known| Reply::Status(known))
}

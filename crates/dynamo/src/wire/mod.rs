//! What two nodes say to each other about data, byte by byte.
//!
//! A connection carries frames in both directions; many leave in one write and arrive in one read:
//!
//! ```text
//! length 4 | checksum 4 | kind 1 | body
//! ```
//!
//! `length` counts kind and body; `checksum` is the low half of xxh3-64 over them, because TCP's
//! own sum is weak and a frame may hold the only copy of a value. Bodies are protobuf, so
//! fields can be added: an old node skips what it does not know. A record travels in the one binary
//! form it also has on disk.
//!
//! Requests flow on the connection that the asking node dialled, replies come back on the same one.
//! Every request carries an id, which the reply repeats, and the topology version it was routed by.
//! Plain reads and writes share their frames ([`Batch`]).
//!
//! A message is a struct in `data`, `sync`, `paxos` or `sequencer` and a line in the table below;
//! what it means to the core is said in `net::exchange`.
//!
//! **Invariant**: whatever bytes arrive, decoding gives messages or a [`WireError`], never a panic,
//! and never allocates more than [`FRAME_BYTES_MAX`] for one frame.

mod batch;
mod data;
mod full_repair;
mod paxos;
mod pubsub;
mod script;
mod sequencer;
mod snapshot;
mod sync;
mod trace;

#[cfg(test)]
mod tests;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::limits::FRAME_BYTES_MAX;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

pub use batch::{BATCHED_RECORD_BYTES_MAX, Batch, BatchWriter, Entry, Fingerprint};
pub use data::{
    Changes, CursorKey, Describe, Description, Distance, FindCursor, FrontReply, FrontRequest,
    FrontRequestKind, Get, GetReply, Invalidation, KeySelection, KeysRead, LastBatch, LastBatches,
    Listeners, News, OffsetQuestion, Pause, Ping, Pong, Publish, Purpose, Put, PutReply, Relay,
    ReplicaLink, Scan, ScanReply, Status, Telling,
};
pub use full_repair::{RepairReport, RepairReports, Versions, VersionsReply};
pub use paxos::{
    Accept, AcceptedRecord, Affinity, Ballot, BallotAction, CancelWait, Descent, Forward,
    ForwardReply, ForwardedWrite, Promise, PromisedKey, Provisional, Seen, WaitQueue,
};
pub use snapshot::{
    PartReply, PartRequest, PinnedAcceptor, SnapshotReply, SnapshotRequest, SnapshotStep,
};

pub use pubsub::{NumberedPublish, PublishClock, PublishPosition};
pub use script::{ScriptPlace, ScriptText};
pub use sequencer::{
    Answers, CommandKind, Commands, FindSequencer, LargeTransfer, LoggedSession, LoggedSessions,
    Part, SequenceReply, SequenceRequest, SequencedCommand, SequencerStatus, Step,
};
pub use sync::{
    EpochRow, Fetch, FetchReply, Hashes, HashesReply, Range, RangeReply, RootItem, RootReply,
    Roots, RootsReply, Row, Rows, RowsReply, Stream, StreamReply, Undecided, Verdict,
};
pub(crate) use sync::{hash_bytes, hash_of};
pub use trace::{Moments, Trace, TraceReply, TracedOp, TracedRecord, TracedReplica, TracedRequest};

/// Bytes before a frame's kind.
const FRAME_HEADER_BYTES: usize = 8;

/// The bytes of a long message in one [`Part`].
const PART_BYTES: usize = 1024 * 1024;

/// The longest message in parts: a sequencer's commands, answers or batch.
pub const MESSAGE_BYTES_MAX: usize = 2560 * 1024 * 1024;

/// Why a peer's bytes are not messages. The connection is of no more use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WireError {
    /// A frame longer than the limit, or without room for its kind.
    #[error("frame length {0} is out of bounds: the other side may not be a MyDataStore node")]
    Length(usize),
    /// The checksum does not match the bytes.
    #[error("frame checksum mismatch: data was corrupted on the connection")]
    Checksum,
    /// The body does not decode.
    #[error("cannot decode a frame of kind {0}")]
    Body(u8),
    /// A script's number that was not announced, or is out of order.
    #[error("script number {0} is not known on this connection")]
    Script(u32),
}

macro_rules! messages {
    ($($kind:literal => $name:ident,)*) => {
        /// One message between two nodes.
        #[derive(Clone, PartialEq, Debug)]
        #[expect(missing_docs, reason = "each variant is documented at its body")]
        pub enum Message {
            $($name($name),)*
        }

        $(impl $name {
            /// The number that says that a frame holds this message.
            pub const KIND: u8 = $kind;
        })*

        impl Message {
            /// Bytes of the body.
            fn body_len(&self) -> usize {
                match self {
                    $(Message::$name(body) => body.encoded_len(),)*
                }
            }

            /// Appends kind and body.
            fn put(&self, out: &mut BytesMut) {
                // A `BytesMut` grows as needed, so that encoding into it cannot fail.
                match self {
                    $(Message::$name(body) => {
                        out.put_u8($name::KIND);
                        body.encode_raw(out);
                    })*
                }
            }

            /// Reads a body. `None`: this build does not know its kind.
            fn read(kind: u8, body: Bytes) -> Result<Option<Message>, prost::DecodeError> {
                Ok(Some(match kind {
                    $($name::KIND => Message::$name($name::decode(body)?),)*
                    _ => return Ok(None),
                }))
            }
        }
    };
}

// All messages and their kinds. A kind that was ever released belongs to its message for good.
messages! {
    1 => Put,
    2 => PutReply,
    3 => Get,
    4 => GetReply,
    5 => Scan,
    6 => ScanReply,
    7 => Ping,
    8 => Pong,
    9 => Roots,
    10 => RootsReply,
    11 => Hashes,
    12 => HashesReply,
    13 => Rows,
    14 => RowsReply,
    15 => Fetch,
    16 => FetchReply,
    17 => Stream,
    18 => StreamReply,
    19 => Range,
    20 => RangeReply,
    21 => Ballot,
    22 => Promise,
    23 => Accept,
    24 => Forward,
    25 => ForwardReply,
    26 => Publish,
    27 => Telling,
    28 => Describe,
    29 => Description,
    30 => Trace,
    31 => TraceReply,
    32 => Provisional,
    33 => Affinity,
    34 => News,
    // 35 was used below feature level 10.
    36 => Changes,
    37 => Batch,
    38 => ScriptText,
    40 => RepairReports,
    41 => Versions,
    42 => VersionsReply,
    47 => KeysRead,
    50 => FindSequencer,
    51 => SequencerStatus,
    52 => Commands,
    53 => Answers,
    54 => SequenceRequest,
    55 => SequenceReply,
    56 => Part,
    57 => LargeTransfer,
    64 => CancelWait,
    65 => NumberedPublish,
    66 => PublishClock,
    70 => SnapshotRequest,
    71 => SnapshotReply,
    90 => FindCursor,
    91 => CursorKey,
    100 => Relay,
}

impl Message {
    /// Whether it is a request or a reply of anti-entropy.
    pub(crate) fn is_for_anti_entropy(&self) -> bool {
        matches!(
            self,
            Self::Roots(_)
                | Self::RootsReply(_)
                | Self::Hashes(_)
                | Self::HashesReply(_)
                | Self::Rows(_)
                | Self::RowsReply(_)
                | Self::Fetch(_)
                | Self::FetchReply(_)
                | Self::Stream(_)
                | Self::StreamReply(_)
                | Self::Range(_)
                | Self::RangeReply(_)
                | Self::RepairReports(_)
                | Self::Versions(_)
                | Self::VersionsReply(_)
        )
    }
}

/// Bytes of a message's frame.
pub fn encoded_len(message: &Message) -> usize {
    FRAME_HEADER_BYTES + 1 + message.body_len()
}

/// The kind and the body of a message that is too long for a frame.
pub fn payload(message: &Message) -> Bytes {
    let mut payload = BytesMut::with_capacity(1 + message.body_len());
    message.put(&mut payload);
    payload.freeze()
}

/// Takes the next [`Part`] off such a payload, appends it as a frame, and returns its length.
pub fn encode_part(rest: &mut Bytes, out: &mut BytesMut) -> usize {
    let length = rest.len().min(PART_BYTES);
    let (bytes, is_last) = (rest.split_to(length), rest.is_empty());
    encode(&Message::Part(Part { bytes, is_last }), out);
    length
}

/// Appends a message that fits into one frame.
pub fn encode(message: &Message, out: &mut BytesMut) {
    let start = out.len();
    out.put_bytes(0, FRAME_HEADER_BYTES);
    message.put(out);
    seal_frame(&mut out[start..]);
}

/// Fills in the header of a frame.
fn seal_frame(frame: &mut [u8]) {
    let (mut header, payload) = frame.split_at_mut(FRAME_HEADER_BYTES);
    header.put_u32_le(payload.len() as u32);
    header.put_u32_le(xxh3_64(payload) as u32);
}

/// Takes the next whole frame's payload off the front of `input`; `None` until all of it is there.
///
/// # Errors
/// [`WireError::Length`] and [`WireError::Checksum`]; the connection must then be closed.
pub fn next_frame(input: &mut BytesMut) -> Result<Option<Bytes>, WireError> {
    if input.len() < FRAME_HEADER_BYTES {
        return Ok(None);
    }
    let mut header = &input[..FRAME_HEADER_BYTES];
    let length = header.get_u32_le() as usize;
    let checksum = header.get_u32_le();
    if length == 0 || length > FRAME_BYTES_MAX {
        return Err(WireError::Length(length));
    }
    let frame_bytes = FRAME_HEADER_BYTES + length;
    if input.len() < frame_bytes {
        // Room for the rest of this frame: large values then arrive without repeated growth.
        input.reserve(frame_bytes - input.len());
        return Ok(None);
    }
    let mut frame = input.split_to(frame_bytes).freeze();
    frame.advance(FRAME_HEADER_BYTES);
    if xxh3_64(&frame) as u32 != checksum {
        return Err(WireError::Checksum);
    }
    Ok(Some(frame))
}

/// Appends a payload that is not a [`Message`] (the handshake's) as a frame.
pub fn encode_frame(payload: &[u8], out: &mut BytesMut) {
    out.put_u32_le(payload.len() as u32);
    out.put_u32_le(xxh3_64(payload) as u32);
    out.put_slice(payload);
}

/// Reads the message in a frame's payload. Bytes fields share the frame's memory. A message of a
/// kind that this build does not know is `None`: it comes from a newer node, which must not rely on
/// an answer.
///
/// # Errors
/// [`WireError::Body`] when the body is not protobuf of that kind.
pub fn decode(mut payload: Bytes) -> Result<Option<Message>, WireError> {
    if payload.is_empty() {
        return Err(WireError::Length(0));
    }
    let kind = payload.get_u8();
    Message::read(kind, payload).map_err(|_| WireError::Body(kind))
}

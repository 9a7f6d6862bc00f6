//! Plain writes, reads and their usual replies in a compact form, many in one frame.
//!
//! The entries of a [`Batch`] have fixed layouts, little-endian, after a tag and the request's id:
//!
//! ```text
//! 1 write    id 8 | length 4 | record
//! 2 written  id 8
//! 3 read     id 8 | hlc 8 | node 8 | digest 16 | length 2 | key
//! 4 same     id 8 | watermark 8 | last flush 8
//! ```
//!
//! Any other reply is a [`PutReply`](super::PutReply) or a [`GetReply`](super::GetReply). Batches
//! need the feature level `BATCHED_REQUESTS`.
//!
//! **Invariant**: a [`BatchWriter`] produces a frame that decodes as a [`Batch`] with its entries.

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::{Digest, Epoch, Hlc, NodeId, Record, TopologyVersion, Version};

use super::{FRAME_HEADER_BYTES, WireError, seal_frame};

/// A larger record travels in a message of its own.
pub const BATCHED_RECORD_BYTES_MAX: usize = 16 * 1024;

/// A batch of this length takes no further entry.
const BATCH_BYTES: usize = 64 * 1024;

/// The frame header, the kind, the field `topology`, and the tag and length of the field `entries`.
const HEAD_BYTES: usize = FRAME_HEADER_BYTES + 1 + (1 + 8) + (1 + 3);

const WRITE: u8 = 1;
const WRITTEN: u8 = 2;
const READ: u8 = 3;
const SAME: u8 = 4;

/// Requests for one replica, or its replies.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Batch {
    /// The topology version that the requests were routed by. Zero for replies.
    #[prost(fixed64, tag = "1")]
    pub topology: u64,
    /// Encoded [`Entry`]s.
    #[prost(bytes = "bytes", tag = "2")]
    pub entries: Bytes,
}

/// All that the merge order compares of a record. The default stands for no record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint {
    version: Version,
    /// In two halves, which need less alignment.
    digest: [u64; 2],
}

impl Fingerprint {
    /// That of a record, or of its absence. `digest_of` gives the result of [`Record::digest`].
    pub fn of(record: Option<&Record>, digest_of: impl FnOnce(&Record) -> Digest) -> Fingerprint {
        record.map_or_else(Fingerprint::default, |record| {
            let Digest(digest) = digest_of(record);
            Fingerprint {
                version: record.version,
                digest: [digest as u64, (digest >> 64) as u64],
            }
        })
    }

    /// Whether it is that of this record.
    pub fn matches(
        &self,
        record: Option<&Record>,
        digest_of: impl FnOnce(&Record) -> Digest,
    ) -> bool {
        record.is_none_or(|record| record.version == self.version)
            && *self == Fingerprint::of(record, digest_of)
    }
}

/// One request or reply of a [`Batch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Entry<'a> {
    /// A client's write.
    Write(Cow<'a, Record>),
    /// The write is durable, and was the newest record of its key.
    Written,
    /// A read, with the record that the coordinator has already.
    Read(Cow<'a, Bytes>, Fingerprint),
    /// The replica has that same record, and no write intent or pending batch on its key.
    Same {
        /// The watermark of the key's partition.
        settled: Epoch,
        /// The last flush of the key's database.
        flushed: Hlc,
    },
}

impl Entry<'_> {
    fn encode(&self, id: u64, out: &mut BytesMut) {
        match self {
            Entry::Write(record) => {
                put_head(out, WRITE, [id]);
                out.put_u32_le(record.encoded_len() as u32);
                record.encode(out);
            }
            Entry::Written => put_head(out, WRITTEN, [id]),
            Entry::Read(key, Fingerprint { version, digest }) => {
                let Version { hlc, node } = version;
                put_head(out, READ, [id, hlc.0, node.0, digest[0], digest[1]]);
                out.put_u16_le(key.len() as u16);
                out.put_slice(key);
            }
            Entry::Same { settled, flushed } => put_head(out, SAME, [id, settled.0, flushed.0]),
        }
    }

    /// Takes an entry and its id off the front. `None`: the bytes are malformed.
    fn decode(rest: &mut Bytes) -> Option<(u64, Entry<'static>)> {
        let tag = rest.try_get_u8().ok()?;
        let mut word = || rest.try_get_u64_le().ok();
        let id = word()?;
        let entry = match tag {
            WRITE => {
                let length = rest.try_get_u32_le().ok()? as usize;
                Entry::Write(Cow::Owned(Record::decode(take(rest, length)?).ok()?))
            }
            WRITTEN => Entry::Written,
            READ => {
                let (hlc, node) = (Hlc(word()?), NodeId(word()?));
                let known = Fingerprint {
                    version: Version { hlc, node },
                    digest: [word()?, word()?],
                };
                let length = rest.try_get_u16_le().ok()?;
                Entry::Read(Cow::Owned(take(rest, length.into())?), known)
            }
            SAME => Entry::Same {
                settled: Epoch(word()?),
                flushed: Hlc(word()?),
            },
            _ => return None,
        };
        Some((id, entry))
    }
}

fn put_head<const N: usize>(out: &mut BytesMut, tag: u8, words: [u64; N]) {
    out.put_u8(tag);
    out.put_slice(words.map(u64::to_le_bytes).as_flattened());
}

fn take(rest: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= rest.len()).then(|| rest.split_to(length))
}

impl Batch {
    /// The entries with their ids. They share the memory of the frame. An error is the last item.
    pub fn into_entries(self) -> impl Iterator<Item = Result<(u64, Entry<'static>), WireError>> {
        let mut rest = self.entries;
        std::iter::from_fn(move || {
            let entry = (!rest.is_empty()).then(|| Entry::decode(&mut rest))?;
            Some(entry.ok_or_else(|| {
                rest.clear();
                WireError::Body(Batch::KIND)
            }))
        })
    }
}

/// Builds batches in place, at the end of a link's output. The owner of the output has to call
/// [`BatchWriter::close`] before it appends anything else or sends any of it.
#[derive(Debug, Default)]
pub struct BatchWriter {
    /// Where the unfinished frame starts, and the topology version of its requests.
    open: Option<(usize, TopologyVersion)>,
}

impl BatchWriter {
    /// Appends an entry. A record may have up to [`BATCHED_RECORD_BYTES_MAX`].
    pub fn push(
        &mut self,
        out: &mut BytesMut,
        topology: TopologyVersion,
        id: u64,
        entry: &Entry<'_>,
    ) {
        let has_room = |(start, of)| of == topology && out.len() - start < BATCH_BYTES;
        if !self.open.is_some_and(has_room) {
            self.close(out);
            self.open = Some((out.len(), topology));
            out.put_bytes(0, HEAD_BYTES);
        }
        entry.encode(id, out);
    }

    /// Finishes the frame, if one is open.
    pub fn close(&mut self, out: &mut BytesMut) {
        let Some((start, topology)) = self.open.take() else {
            return;
        };
        let frame = &mut out[start..];
        let length = frame.len() - HEAD_BYTES;
        let mut head = &mut frame[FRAME_HEADER_BYTES..HEAD_BYTES];
        // Protobuf: field 1 has 64 bits, and field 2 a length, here always in three bytes.
        head.put_slice(&[Batch::KIND, 1 << 3 | 1]);
        head.put_u64_le(topology.0);
        head.put_u8(2 << 3 | 2);
        let group = |shift: usize| (length >> shift) as u8 & 0x7f;
        head.put_slice(&[group(0) | 0x80, group(7) | 0x80, group(14)]);
        seal_frame(frame);
    }
}

#[cfg(test)]
mod tests {
    use mds_types::Body;
    use mds_types::limits::KEY_BYTES_MAX;
    use mds_types::random::SplitMix64;

    use super::*;
    use crate::wire::{Message, decode, next_frame};

    fn record(value_bytes: usize) -> Record {
        Record {
            key: "k".into(),
            version: Version {
                hlc: Hlc(2),
                node: NodeId(3),
            },
            epoch: Epoch(4),
            expires_at_ms: None,
            body: Body::Value(vec![b'v'; value_bytes].into()),
        }
    }

    fn any_entry(random: &mut SplitMix64) -> Entry<'static> {
        match random.below(4) {
            0 => Entry::Write(Cow::Owned(record(1 << random.below(14)))),
            1 => Entry::Written,
            2 => {
                let key = vec![b'k'; KEY_BYTES_MAX >> random.below(16)];
                Entry::Read(
                    Cow::Owned(key.into()),
                    Fingerprint::of(Some(&record(1)), Record::digest),
                )
            }
            _ => Entry::Same {
                settled: Epoch(random.draw()),
                flushed: Hlc(random.draw()),
            },
        }
    }

    fn batches(mut out: BytesMut) -> Vec<Batch> {
        let frames = std::iter::from_fn(|| next_frame(&mut out).unwrap());
        let batch = |frame| match decode(frame) {
            Ok(Some(Message::Batch(batch))) => batch,
            other => panic!("{other:?}"),
        };
        frames.map(batch).collect()
    }

    #[test]
    fn entries_arrive_in_order_with_their_topology_versions() {
        for seed in 0..50 {
            let mut random = SplitMix64::new(seed);
            let (mut writer, mut out) = (BatchWriter::default(), BytesMut::new());
            let sent = (0..100).map(|id| (id / 60, id, any_entry(&mut random)));
            let sent: Vec<_> = sent.collect();
            for (topology, id, entry) in &sent {
                writer.push(&mut out, TopologyVersion(*topology), *id, entry);
            }
            writer.close(&mut out);
            let (batches, mut arrived) = (batches(out), Vec::new());
            assert!(batches.len() < 10, "seed {seed}");
            for batch in batches {
                assert!(batch.entries.len() < 2 * BATCH_BYTES);
                let topology = batch.topology;
                let entries = batch.into_entries().map(Result::unwrap);
                arrived.extend(entries.map(|(id, entry)| (topology, id, entry)));
            }
            assert_eq!(arrived, sent, "seed {seed}");
        }
    }

    #[test]
    fn entries_keep_their_bytes_and_truncated_ones_are_refused() {
        let known = Fingerprint {
            version: record(0).version,
            digest: [5, 6],
        };
        let same = Entry::Same {
            settled: Epoch(7),
            flushed: Hlc(8),
        };
        let word = |low: u8| [low, 0, 0, 0, 0, 0, 0, 0];
        let mut write = [&[1][..], &word(9), &[40, 0, 0, 0]].concat();
        record(1).encode(&mut write);
        let words = [9, 2, 3, 5, 6].map(word);
        let read = [&[3], words.as_flattened(), &[1, 0, b'k']].concat();
        for (entry, bytes) in [
            (Entry::Write(Cow::Owned(record(1))), write),
            (Entry::Written, [&[2][..], &word(9)].concat()),
            (Entry::Read(Cow::Owned("k".into()), known), read),
            (same, [&[4], [9, 7, 8].map(word).as_flattened()].concat()),
        ] {
            let mut out = BytesMut::new();
            entry.encode(9, &mut out);
            assert_eq!(out, bytes);
            for length in 1..bytes.len() {
                let batch = Batch {
                    topology: 0,
                    entries: Bytes::copy_from_slice(&bytes[..length]),
                };
                let entries: Vec<_> = batch.into_entries().collect();
                assert_eq!(entries, [Err(WireError::Body(Batch::KIND))]);
            }
        }
    }

    #[test]
    fn a_fingerprint_matches_only_what_is_equal_in_the_merge_order() {
        let (mut newer, mut deleted, mut expiring) = (record(1), record(1), record(1));
        newer.version.hlc = Hlc(3);
        deleted.body = Body::Tombstone;
        expiring.expires_at_ms = Some(1);
        let records = [record(1), record(2), newer, deleted, expiring];
        let all = || records.iter().map(Some).chain([None]);
        for one in all() {
            for other in all() {
                let fingerprint = Fingerprint::of(one, Record::digest);
                assert_eq!(fingerprint.matches(other, Record::digest), one == other);
            }
        }
    }
}

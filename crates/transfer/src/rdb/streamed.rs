//! Sends an RDB file without storing it, by writing it twice from one snapshot.
//!
//! The length of the file, its version and the count of a long value precede the data from which
//! they follow. The first pass keeps only those, as a [`Layout`]. It also meets every key that the
//! reader cannot hold, before that reader has got anything.
//!
//! **Invariants**
//!
//! 1. The streamed bytes are those of the stored file.
//! 2. If the second pass has another layout, the file stays shorter than its announced length, so
//!    that no reader loads it.

use std::collections::BTreeMap;
use std::io::{self, Write};

use crc::{Digest, Table};
use mds_commands::rdb::CHECKSUM;

use super::Writer;
use crate::{Destination, Result};

const CHECKSUM_BYTES: u64 = 8;

/// What has to be known of a file before it is sent.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Layout {
    /// Without the checksum.
    bytes: u64,
    /// By position: the header, and the type and the count of each value of several megabytes.
    corrections: BTreeMap<u64, Vec<u8>>,
}

impl Layout {
    /// Ends the first pass.
    ///
    /// # Errors
    /// Those of the writer.
    pub fn of(writer: Writer<Layout>) -> Result<Layout> {
        writer.finish_without_checksum()
    }

    /// The length of the file.
    pub fn file_bytes(&self) -> u64 {
        self.bytes + CHECKSUM_BYTES
    }
}

fn changed() -> io::Error {
    io::Error::other("the snapshot has a damaged key, or has changed while it was read")
}

impl Destination for Layout {
    fn write_at(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        if position < self.bytes {
            self.corrections.insert(position, bytes.to_vec());
        } else {
            self.bytes += bytes.len() as u64;
        }
        Ok(())
    }

    fn discard_from(&mut self, _: u64) -> io::Result<()> {
        Err(changed())
    }
}

/// The destination of the second pass.
pub struct Streamed<W> {
    expected: Layout,
    found: Layout,
    checksum: Digest<'static, u64, Table<16>>,
    out: W,
}

impl<W: Write> Streamed<W> {
    /// For a file with the layout of the first pass.
    pub fn new(expected: Layout, out: W) -> Streamed<W> {
        Streamed {
            expected,
            found: Layout::default(),
            checksum: CHECKSUM.digest(),
            out,
        }
    }

    /// Ends the second pass.
    ///
    /// # Errors
    /// It differs from the first, or the output has failed.
    pub fn finish(writer: Writer<Streamed<W>>) -> Result<()> {
        let mut file = writer.finish_without_checksum()?;
        if file.found != file.expected {
            return Err(changed().into());
        }
        Ok(file
            .out
            .write_all(&file.checksum.finalize().to_le_bytes())?)
    }
}

impl<W: Write> Destination for Streamed<W> {
    fn write_at(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let is_correction = position < self.found.bytes;
        self.found.write_at(position, bytes)?;
        if is_correction {
            return Ok(());
        }
        if self.found.bytes > self.expected.bytes {
            return Err(changed());
        }
        let mut bytes = bytes.to_vec();
        for (at, correction) in self.expected.corrections.range(position..self.found.bytes) {
            let place = bytes[(at - position) as usize..].get_mut(..correction.len());
            place.ok_or_else(changed)?.copy_from_slice(correction);
        }
        self.checksum.update(&bytes);
        self.out.write_all(&bytes)
    }

    fn discard_from(&mut self, _: u64) -> io::Result<()> {
        Err(changed())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use bytes::Bytes;
    use mds_testkit::allocations::measure;

    use super::*;
    use crate::rdb::Dialect;
    use crate::{Key, Kind, Piece, Sink};

    /// Hashes with these numbers of fields. They need a newer version than a file begins with.
    fn write<F: Destination>(destination: F, lengths: &[usize]) -> Result<Writer<F>> {
        let mut writer = Writer::new(destination, Dialect::Redis);
        for length in lengths {
            writer.begin(&Key {
                database: 0,
                name: "key".into(),
                kind: Kind::ExpiringHash,
                expires_at_ms: None,
            })?;
            for _ in 0..*length {
                writer.piece(Piece::Field(
                    "field".into(),
                    Bytes::from_static(&[7; 10_000]),
                    Some(1),
                ))?;
            }
            writer.end()?;
        }
        Ok(writer)
    }

    fn layout_of(lengths: &[usize]) -> Layout {
        Layout::of(write(Layout::default(), lengths).unwrap()).unwrap()
    }

    fn stream(layout: Layout, lengths: &[usize], out: impl Write) -> Result<()> {
        Streamed::finish(write(Streamed::new(layout, out), lengths)?)
    }

    #[test]
    fn the_streamed_file_equals_the_stored_one() {
        for lengths in [&[][..], &[1], &[30, 500, 2]] {
            let stored = write(Cursor::new(Vec::new()), lengths).unwrap();
            let stored = stored.finish().unwrap().into_inner();
            let layout = layout_of(lengths);
            assert_eq!(layout.file_bytes(), stored.len() as u64);
            let mut sent = Vec::new();
            stream(layout, lengths, &mut sent).unwrap();
            assert!(sent == stored, "{lengths:?}");
        }
    }

    #[test]
    fn a_second_pass_that_differs_leaves_the_file_incomplete() {
        for lengths in [[500, 1], [500, 3], [501, 1]] {
            let layout = layout_of(&[500, 2]);
            let announced = layout.file_bytes();
            let mut sent = Vec::new();
            assert!(stream(layout, &lengths, &mut sent).is_err());
            assert!((sent.len() as u64) < announced);
        }
    }

    #[test]
    fn memory_does_not_grow_with_the_file() {
        let [small, large] = [20, 200].map(|count| {
            let lengths = vec![5; count];
            measure(|| stream(layout_of(&lengths), &lengths, io::sink()).unwrap()).peak
        });
        assert_eq!(small, large);
    }
}

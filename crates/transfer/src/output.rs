//! Buffered output whose end can be corrected or taken back.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};

/// The buffer is written out when it has this many bytes.
const BUFFER_BYTES: usize = 256 * 1024;

/// A file, or its stand-in in memory.
pub trait Storage: Read + Write + Seek {
    /// Shortens it.
    ///
    /// # Errors
    /// Those of the file.
    fn truncate(&mut self, length: u64) -> io::Result<()>;
}

impl Storage for File {
    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }
}

impl Storage for Cursor<Vec<u8>> {
    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.get_mut().truncate(length as usize);
        Ok(())
    }
}

/// What takes the bytes of an output.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Destination {
    /// Appends bytes, or overwrites some that were appended together.
    fn write_at(&mut self, position: u64, bytes: &[u8]) -> io::Result<()>;

    /// Takes back all from this position on.
    fn discard_from(&mut self, position: u64) -> io::Result<()>;
}

impl<F: Storage> Destination for F {
    fn write_at(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(position))?;
        self.write_all(bytes)
    }

    fn discard_from(&mut self, position: u64) -> io::Result<()> {
        self.truncate(position)
    }
}

pub(crate) struct Output<F> {
    file: F,
    /// The bytes in the file.
    written: u64,
    /// The bytes behind them.
    pub(crate) buffer: Vec<u8>,
}

impl<F: Destination> Output<F> {
    /// `file` is empty.
    pub(crate) fn new(file: F) -> Output<F> {
        Output {
            file,
            written: 0,
            buffer: Vec::new(),
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Writes the buffer out if it is full.
    pub(crate) fn spill(&mut self) -> io::Result<()> {
        match self.buffer.len() >= BUFFER_BYTES {
            true => self.flush(),
            false => Ok(()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_at(self.written, &self.buffer)?;
        self.written = self.position();
        self.buffer.clear();
        Ok(())
    }

    /// Overwrites bytes that were added together.
    pub(crate) fn patch(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let Some(at) = position.checked_sub(self.written) else {
            return self.file.write_at(position, bytes);
        };
        self.buffer[at as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    /// Takes back all from this position on.
    pub(crate) fn rewind(&mut self, position: u64) -> io::Result<()> {
        if position < self.written {
            self.file.discard_from(position)?;
            self.written = position;
        }
        self.buffer.truncate((position - self.written) as usize);
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<F> {
        self.flush()?;
        Ok(self.file)
    }
}

//! An encrypted connection without I/O.
//!
//! Whoever owns the socket gives what it has read to [`Session::receive`] and writes what
//! [`Session::write_to`] has for it. The handshake goes the same way, by itself.

use std::io::{self, BufRead as _, Write};
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::{Connection, ServerConfig, ServerConnection};

use crate::{advice, subject};

/// Bytes that wait to be encrypted or written, at most: what is beyond stays with its owner.
const BUFFERED_BYTES_MAX: usize = 256 * 1024;

/// An encrypted connection.
#[derive(Debug)]
pub struct Session {
    connection: Connection,
    has_peer_closed: bool,
}

impl Session {
    /// The side that was dialled.
    ///
    /// # Errors
    /// If the configuration cannot be used.
    pub fn accept(config: Arc<ServerConfig>) -> Result<Session, rustls::Error> {
        Ok(Session::of(ServerConnection::new(config)?))
    }

    /// One that somebody else has begun.
    pub fn of(connection: impl Into<Connection>) -> Session {
        let mut connection = connection.into();
        connection.set_buffer_limit(Some(BUFFERED_BYTES_MAX));
        Session {
            connection,
            has_peer_closed: false,
        }
    }

    /// Takes what has come by the socket; what it says is put behind `plain`.
    ///
    /// # Errors
    /// If the other side does not keep to the protocol, or its certificate is not accepted. It is
    /// told so by what is to be written then.
    pub fn receive(&mut self, mut encrypted: &[u8], plain: &mut BytesMut) -> io::Result<()> {
        loop {
            if !encrypted.is_empty() {
                self.connection.read_tls(&mut encrypted)?;
            }
            let processed = self.connection.process_new_packets();
            let state = processed
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, advice::of(&error)))?;
            self.has_peer_closed = state.peer_has_closed();
            self.take_plain(plain)?;
            // rustls consumes no bytes that follow a `close_notify`.
            if encrypted.is_empty() || self.has_peer_closed {
                return Ok(());
            }
        }
    }

    /// Whether the other side has sent `close_notify`, after which no input follows.
    pub fn has_peer_closed(&self) -> bool {
        self.has_peer_closed
    }

    fn take_plain(&mut self, plain: &mut BytesMut) -> io::Result<()> {
        let mut reader = self.connection.reader();
        loop {
            let length = match reader.fill_buf() {
                // The other side has said that nothing more comes.
                Ok([]) => return Ok(()),
                Ok(chunk) => {
                    plain.extend_from_slice(chunk);
                    chunk.len()
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            };
            reader.consume(length);
        }
    }

    /// Takes bytes off the front of `plain`, to be written encrypted; not all if many wait already.
    pub fn send(&mut self, plain: &mut BytesMut) {
        // Fails never: it takes what it has room for.
        let taken = self.connection.writer().write(plain).unwrap_or(0);
        plain.advance(taken);
    }

    /// Says that nothing more comes.
    pub fn finish(&mut self) {
        self.connection.send_close_notify();
    }

    /// Whether there is something to write.
    pub fn has_output(&self) -> bool {
        self.connection.wants_write()
    }

    /// Writes some of it. How many bytes the socket took.
    ///
    /// # Errors
    /// The socket's.
    pub fn write_to(&mut self, socket: &mut dyn Write) -> io::Result<usize> {
        self.connection.write_tls(socket)
    }

    /// Whether the other side is known and both have keys.
    pub fn is_open(&self) -> bool {
        !self.connection.is_handshaking()
    }

    /// Whom the certificate names that the other side has shown.
    pub fn subject(&self) -> Option<String> {
        let shown = self.connection.peer_certificates()?;
        subject::common_name(shown.first()?)
    }
}

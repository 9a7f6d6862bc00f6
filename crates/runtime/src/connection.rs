//! A connected socket, TCP or Unix, behind one interface.

use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::task::{Context, Poll};

use bytes::BytesMut;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::{TcpStream, UnixStream};

/// A connected stream socket.
pub(super) enum Connection {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// A connected socket that is not registered with any runtime.
pub(super) enum StdConnection {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

/// Evaluates the same expression for either kind of stream.
macro_rules! either {
    ($connection:expr, $stream:ident => $call:expr) => {
        match $connection {
            Connection::Tcp($stream) => $call,
            Connection::Unix($stream) => $call,
        }
    };
}

impl Connection {
    pub(super) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_read_ready(cx))
    }

    pub(super) async fn writable(&self) -> io::Result<()> {
        either!(self, stream => stream.writable().await)
    }

    /// A read that leaves room in the buffer has emptied the socket. It is then marked as not
    /// readable, which saves the system call that would find that out.
    pub(super) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut last_bytes = None;
        let read = || match (&*SockRef::from(self)).read(buffer)? {
            length if 0 < length && length < buffer.len() => {
                last_bytes = Some(length);
                Err(ErrorKind::WouldBlock.into())
            }
            length => Ok(length),
        };
        let result = either!(self, stream => stream.try_io(Interest::READABLE, read));
        last_bytes.map_or(result, Ok)
    }

    pub(super) fn try_read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        either!(self, stream => stream.try_read_buf(buffer))
    }

    pub(super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        either!(self, stream => stream.try_write(bytes))
    }

    /// Takes it out of this thread's runtime.
    pub(super) fn into_std(self) -> io::Result<StdConnection> {
        Ok(match self {
            Connection::Tcp(stream) => StdConnection::Tcp(stream.into_std()?),
            Connection::Unix(stream) => StdConnection::Unix(stream.into_std()?),
        })
    }

    pub(super) fn from_std(connection: StdConnection) -> io::Result<Connection> {
        Ok(match connection {
            StdConnection::Tcp(stream) => Connection::Tcp(TcpStream::from_std(stream)?),
            StdConnection::Unix(stream) => Connection::Unix(UnixStream::from_std(stream)?),
        })
    }

    /// The stream, if it is a TCP connection.
    pub(super) fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Connection::Tcp(stream) => Some(stream),
            Connection::Unix(_) => None,
        }
    }
}

impl From<TcpStream> for Connection {
    fn from(stream: TcpStream) -> Connection {
        Connection::Tcp(stream)
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        either!(self, stream => stream.as_fd())
    }
}

//! A connection as the data thread uses it, whichever thread has its socket.

use std::ops::Deref;
use std::rc::Rc;

use bytes::BytesMut;
use mds_node::front::Layout;
use mds_node::memory::{Memory, Pressure};

use super::backlog::Piece;
use super::io_threads::{IoThreads, Party, Remote};
use super::signals::Signals;
use crate::shared_socket::SharedSocket;

/// Bytes read from a client at a time while memory is short. The rest waits in its socket.
const READ_BYTES_UNDER_PRESSURE: usize = 2 * 1024;

/// The most that one read takes from a client now.
pub(super) fn read_bytes_max(memory: &Memory) -> usize {
    match memory.pressure() {
        Pressure::Low => usize::MAX,
        Pressure::High | Pressure::Critical => READ_BYTES_UNDER_PRESSURE,
    }
}

/// A connection to a client or a peer. Clones share it.
#[derive(Clone)]
pub(super) enum Socket {
    /// The data thread reads and writes it.
    Local(Rc<SharedSocket>),
    /// An I/O thread does.
    Remote(Rc<Remote>),
}

impl From<SharedSocket> for Socket {
    fn from(shared: SharedSocket) -> Socket {
        Socket::Local(Rc::new(shared))
    }
}

impl Deref for Socket {
    type Target = Signals;

    fn deref(&self) -> &Signals {
        match self {
            Socket::Local(shared) => &shared.signals,
            Socket::Remote(remote) => &remote.signals,
        }
    }
}

impl Socket {
    /// Gives a new connection to an I/O thread, if there are any. `None`: it has broken.
    pub(super) fn new(shared: SharedSocket, party: Party, threads: &IoThreads) -> Option<Socket> {
        match threads.is_empty() {
            true => Some(shared.into()),
            false => threads.adopt(shared, party).map(Socket::Remote),
        }
    }

    /// Waits for bytes and appends them. Returns the commands that an I/O thread has found in them,
    /// or `None` when no more input follows. `bytes_max` limits a read on this thread.
    pub(super) async fn read(
        &self,
        input: &mut BytesMut,
        bytes_max: impl Fn() -> usize,
    ) -> Option<Layout> {
        match self {
            Socket::Local(it) => (it.read_at_most(input, bytes_max).await).then(Layout::default),
            Socket::Remote(it) => it.read(input).await,
        }
    }

    /// Takes what can be sent now off the front of `out`. If that is not all, calls `again` when
    /// there is room.
    pub(super) fn write(&self, out: &mut BytesMut, again: impl FnOnce() + 'static) {
        match self {
            Socket::Local(it) => it.write(out, again),
            Socket::Remote(it) => it.write(out, again),
        }
    }

    /// Queues output for [`Socket::send`].
    pub(super) fn push(&self, piece: Piece) {
        match self {
            Socket::Local(it) => it.push(piece),
            Socket::Remote(it) => it.push(piece),
        }
    }

    /// Sends queued output. If some stays unsent, calls `again` when the socket has room.
    pub(super) fn send(&self, again: impl FnOnce() + Clone + 'static) {
        match self {
            Socket::Local(it) => it.send(again),
            Socket::Remote(it) => it.send(again),
        }
    }

    /// The bytes of queued output that wait for the other side.
    pub(super) fn unsent(&self) -> usize {
        match self {
            Socket::Local(it) => it.unsent(),
            Socket::Remote(it) => it.unsent(),
        }
    }

    /// The bytes that the other side has ever taken, as far as the system can tell.
    pub(super) async fn taken_bytes(&self) -> u64 {
        match self {
            Socket::Local(it) => it.taken_bytes(),
            Socket::Remote(it) => it.taken_bytes().await,
        }
    }

    /// Tells the other side that no more output follows. It may go on sending.
    pub(super) fn finish(&self) {
        match self {
            Socket::Local(it) => it.finish(),
            Socket::Remote(it) => it.finish(),
        }
    }

    /// Closes the connection, drops its unsent output, and wakes its tasks.
    pub(super) fn end(&self) {
        match self {
            Socket::Local(it) => it.end(),
            Socket::Remote(it) => it.end(),
        }
    }
}

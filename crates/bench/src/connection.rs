//! One connection: its socket, its buffers, and the requests on their way.
//!
//! It moves bytes and knows its state; what is sent and what an answer means for the counts is
//! decided by [`Phase`](super::phase::Phase). Buffers are kept for the connection's life and grow
//! to the largest answer.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use polling::{Event, PollMode, Poller};
use socket2::{Domain, Protocol, Socket, Type};

use super::channel::{Channel, Encryption};
use super::plan::Plan;
use super::wire::{Parsed, Wire};

/// Bytes that are read at a time, at least.
const READ_BYTES: usize = 16 * 1024;

/// A connection that is not made and greeted by then has failed.
const CONNECT_PATIENCE: Duration = Duration::from_secs(5);

/// What is on its way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum What {
    Read,
    Update,
    Insert,
    /// The read of a read-modify-write; the write follows.
    ReadOfRmw,
    /// The write of a read-modify-write.
    WriteOfRmw,
}

/// A request on its way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    pub(super) what: What,
    pub(super) key: u64,
    /// From when its latency counts: when it was due.
    pub(super) begun_ns: u64,
    /// When it was sent.
    pub(super) sent_ns: u64,
    /// From when the whole read-modify-write counts.
    pub(super) whole_ns: u64,
    /// Verification: of a read, what it has to return at least; of a read-modify-write, the
    /// sequence to write.
    pub(super) mark: u32,
}

/// Where a connection stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// Being made, until then at most.
    Connecting { until_ns: u64 },
    /// Made; so many answers to the greeting are awaited, until then at most.
    Greeting { left: usize, until_ns: u64 },
    /// In use.
    Up,
    /// Broken; the next try is then.
    Down { retry_ns: u64 },
    /// Tried too often.
    GivenUp,
}

/// A socket that is registered with a poller until it is dropped. Events are level-triggered:
/// unread bytes are reported again.
#[derive(Debug)]
struct Registered {
    channel: Channel,
    poller: Arc<Poller>,
    interest: Event,
}

impl Registered {
    /// Registers a socket that is still connecting. It becomes writable when that has ended.
    fn new(channel: Channel, poller: &Arc<Poller>, token: usize) -> io::Result<Registered> {
        let (poller, interest) = (Arc::clone(poller), Event::all(token));
        // SAFETY: `drop` deletes the socket from the poller before the socket is closed.
        unsafe { poller.add_with_mode(channel.socket(), interest, PollMode::Level)? };
        Ok(Registered {
            channel,
            poller,
            interest,
        })
    }

    /// Chooses whether the poller reports room to write. It always reports bytes to read.
    fn watch_writable(&mut self, is_wanted: bool) -> io::Result<()> {
        if self.interest.writable == is_wanted {
            return Ok(());
        }
        self.interest.writable = is_wanted;
        self.poller
            .modify_with_mode(self.channel.socket(), self.interest, PollMode::Level)
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        // If this fails, closing the socket removes it.
        let _ = self.poller.delete(self.channel.socket());
    }
}

/// A connection to a target.
#[derive(Debug)]
pub(super) struct Connection {
    /// The connection's number among this thread's.
    token: usize,
    addr: SocketAddr,
    encryption: Option<Encryption>,
    socket: Option<Registered>,
    pub(super) state: State,
    input: Vec<u8>,
    /// The part of the input that was read and not yet understood.
    input_start: usize,
    input_end: usize,
    pub(super) out: Outgoing,
    written: usize,
    /// Tries to connect, one after the other, that failed.
    pub(super) tries: u32,
    /// It waits for a request, open loop only.
    pub(super) is_queued: bool,
}

impl Connection {
    pub(super) fn new(plan: &Plan, token: usize, target: usize) -> Connection {
        Connection {
            token,
            addr: plan.targets[target].addr,
            encryption: plan.encryption(target),
            socket: None,
            state: State::Down { retry_ns: 0 },
            input: vec![0; READ_BYTES],
            input_start: 0,
            input_end: 0,
            out: Outgoing {
                target,
                wire: plan.wire(target),
                output: Vec::with_capacity(READ_BYTES),
                pending: VecDeque::with_capacity(plan.load_pipeline()),
                since_ns: 0,
            },
            written: 0,
            tries: 0,
            is_queued: false,
        }
    }

    /// Begins to connect.
    pub(super) fn open(&mut self, poller: &Arc<Poller>, now_ns: u64) -> io::Result<()> {
        self.close();
        let socket = Socket::new(
            Domain::for_address(self.addr),
            Type::STREAM,
            Some(Protocol::TCP),
        )?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        match socket.connect(&self.addr.into()) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
            _ => {}
        }
        let channel = Channel::new(TcpStream::from(socket), self.encryption.as_ref())?;
        self.socket = Some(Registered::new(channel, poller, self.token)?);
        let until_ns = now_ns + CONNECT_PATIENCE.as_nanos() as u64;
        self.state = State::Connecting { until_ns };
        Ok(())
    }

    /// After connecting has ended: fails if it ended badly, else greets.
    pub(super) fn connected(&mut self) -> io::Result<()> {
        let State::Connecting { until_ns } = self.state else {
            return Ok(());
        };
        let socket = self.socket.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        if let Some(error) = socket.channel.socket().take_error()? {
            return Err(error);
        }
        let left = self.out.wire.greet(&mut self.out.output);
        self.state = match left {
            0 => State::Up,
            left => State::Greeting { left, until_ns },
        };
        self.flush()
    }

    /// Whether a time that it was given is over.
    pub(super) fn is_overdue(&self, now_ns: u64, timeout_ns: u64) -> bool {
        match self.state {
            State::Connecting { until_ns } | State::Greeting { until_ns, .. } => now_ns > until_ns,
            State::Up => {
                let oldest = self.out.pending.front();
                oldest.is_some_and(|oldest| now_ns.saturating_sub(oldest.sent_ns) > timeout_ns)
            }
            State::Down { .. } | State::GivenUp => false,
        }
    }

    /// Forgets the socket and all that was in the buffers.
    pub(super) fn close(&mut self) {
        self.socket = None;
        self.input_start = 0;
        self.input_end = 0;
        self.out.output.clear();
        self.written = 0;
    }

    /// Reads once; whether there may be more to read.
    pub(super) fn read(&mut self) -> io::Result<bool> {
        if self.input_end == self.input.len() {
            if self.input_start > 0 {
                self.input.copy_within(self.input_start..self.input_end, 0);
                self.input_end -= self.input_start;
                self.input_start = 0;
            } else {
                let doubled = self.input.len() * 2;
                self.input.resize(doubled, 0);
            }
        }
        let socket = self.socket.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let channel = &mut socket.channel;
        let room = &mut self.input[self.input_end..];
        let room_bytes = room.len();
        match channel.read(room) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                self.input_end += count;
                Ok(count == room_bytes)
            }
            Err(error) if is_later(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The next whole answer in what was read: how many bytes it takes, which
    /// [`take`](Connection::take) has to be told.
    ///
    /// It borrows only the input, so that requests can be written meanwhile.
    pub(super) fn parts(&mut self) -> (Parsed<'_>, &mut Outgoing) {
        let input = &self.input[self.input_start..self.input_end];
        (self.out.wire.answer(input), &mut self.out)
    }

    /// Takes an answer off the input.
    pub(super) fn take(&mut self, bytes: usize) {
        self.input_start += bytes;
        if self.input_start == self.input_end {
            self.input_start = 0;
            self.input_end = 0;
        }
    }

    /// Writes what there is to write, as far as there is room.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let (output, written) = (&mut self.out.output, &mut self.written);
        let socket = self.socket.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let channel = &mut socket.channel;
        while *written < output.len() {
            match channel.write(&output[*written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => *written += count,
                Err(error) if is_later(&error) => break,
                Err(error) => return Err(error),
            }
        }
        match channel.flush() {
            Err(error) if !is_later(&error) => return Err(error),
            _ => {}
        }
        let has_more = *written < output.len();
        if !has_more {
            output.clear();
            *written = 0;
        }
        let wants_room = channel.wants_room(has_more);
        socket.watch_writable(wants_room)
    }
}

/// The half of a connection that requests go out by.
#[derive(Debug)]
pub(super) struct Outgoing {
    /// The number of its target.
    pub(super) target: usize,
    pub(super) wire: Wire,
    pub(super) output: Vec<u8>,
    pub(super) pending: VecDeque<Pending>,
    /// Since when it has owed an answer, or been broken, without completing anything.
    pub(super) since_ns: u64,
}

fn is_later(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
    )
}

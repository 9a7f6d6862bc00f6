//! I/O threads: they take system calls, TLS, parsing and the encoding of long replies off the data
//! thread. The core and the front-end stay on the data thread, and do not depend on them.
//!
//! A connection belongs to one I/O thread ([`worker`]), and the data thread has a stand-in for it
//! ([`Remote`]). The two exchange [`Order`]s and [`Event`]s. All that one thread has for another at
//! the end of its turn takes one lock and at most one wake-up ([`mailbox`]).
//!
//! **Invariants**
//!
//! 1. The bytes of a connection keep their order in both directions, and its end follows them.
//! 2. An I/O thread stops reading a connection while a [window](Windows) of its input waits for the
//!    data thread. So a client that the front-end has paused is soon not read at all.
//! 3. Up to a window of output counts as sent, like the bytes in a socket's buffer, and is still
//!    sent after the data thread has ended the connection. Beyond that, all of it counts as unsent.
//! 4. Neither thread ever waits for the other.

mod mailbox;
mod remote;
#[cfg(test)]
mod tests;
mod worker;

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::BytesMut;
use mds_node::Slab;
use mds_node::front::{Layout, LayoutParser};
use mds_node::memory::Memory;
use tokio::sync::oneshot;

use self::mailbox::{Mailbox, Outbox};
pub(super) use self::remote::Remote;
use super::backlog::Piece;
use super::clock;
use crate::shared_socket::{Detached, SharedSocket};
use crate::throttle::RequestThreads;

/// The data thread and the store thread each get a core before an I/O thread does.
const RESERVED_CORES: usize = 2;

/// More I/O threads than these would wait for the data thread.
const DEFAULT_THREADS_MAX: usize = 8;

/// The number of I/O threads for the cores that this process may use.
pub fn default_io_threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores.saturating_sub(RESERVED_CORES)).min(DEFAULT_THREADS_MAX)
}

/// The bytes of a connection that may be between the two threads.
#[derive(Clone, Copy, Debug)]
struct Windows {
    input: u64,
    output: u64,
}

/// The other end of a connection.
#[derive(Clone, Copy)]
pub(super) enum Party {
    /// With the function that finds its commands.
    Client(LayoutParser),
    Peer,
}

impl Party {
    fn windows(self) -> Windows {
        let (input, output) = match self {
            Party::Client(_) => (16 * 1024, 16 * 1024),
            Party::Peer => (1024 * 1024, 1024 * 1024),
        };
        Windows { input, output }
    }
}

/// From the data thread, about one connection. Counts of bytes are totals since its start.
enum Order {
    Adopt(Box<Detached>, Party),
    /// Output to send, and the input that the data thread has consumed.
    Send(Piece, u64),
    /// The input that the data thread has consumed.
    Consumed(u64),
    /// Asks for [`SharedSocket::taken_bytes`].
    Probe(oneshot::Sender<u64>),
    /// No more output follows.
    Finish,
    End,
}

/// From an I/O thread, about one connection.
enum Event {
    /// The name in the client's certificate. It precedes the input.
    Subject(String),
    /// Input, and the output that the socket has taken.
    Input(Chunk, u64),
    /// The output that the socket has taken.
    Sent(u64),
    /// No more input follows.
    EndOfInput,
    Ended,
}

/// The result of one read.
struct Chunk {
    bytes: BytesMut,
    layout: Layout,
    /// The I/O thread reads no more until it hears that this was consumed.
    fills_window: bool,
}

/// One I/O thread, as the data thread sees it.
struct Thread {
    orders: Outbox<(u64, Order)>,
    connections: Cell<usize>,
}

/// The I/O threads of a node. It belongs to the data thread.
pub(super) struct IoThreads {
    threads: Vec<Rc<Thread>>,
    handles: RefCell<Vec<JoinHandle<io::Result<()>>>>,
    events: Arc<Mailbox<(u64, Event)>>,
    remotes: RefCell<Slab<Rc<Remote>>>,
}

impl IoThreads {
    /// Starts so many threads, which may be none. [`IoThreads::run`] has to follow.
    pub(super) fn start(
        count: usize,
        memory: &Memory,
        requests: &Arc<RequestThreads>,
    ) -> io::Result<IoThreads> {
        let events = Arc::new(Mailbox::default());
        let (mut threads, mut handles) = (Vec::new(), Vec::new());
        for number in 0..count {
            let orders = Arc::new(Mailbox::default());
            threads.push(Rc::new(Thread {
                orders: Outbox::new(orders.clone()),
                connections: Cell::new(0),
            }));
            let (events, memory, requests) = (events.clone(), memory.clone(), requests.clone());
            let run = move || {
                requests.join();
                worker::run(orders, events, memory)
            };
            let started = super::spawn_loop(&format!("mds-io-{number}"), run);
            handles.push(started.map_err(io::Error::other)?);
        }
        Ok(IoThreads {
            threads,
            handles: RefCell::new(handles),
            events,
            remotes: RefCell::default(),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.threads.is_empty()
    }

    /// Hands a new connection to the thread that has fewest. If that fails, it is closed.
    pub(super) fn adopt(&self, outlet: SharedSocket, party: Party) -> Option<Rc<Remote>> {
        let thread = self.threads.iter().min_by_key(|it| it.connections.get())?;
        let detached = outlet.detach().ok()?;
        let remote = Rc::new(Remote::new(thread.clone(), party.windows()));
        let id = self.remotes.borrow_mut().insert(remote.clone());
        remote.begin(id, Order::Adopt(Box::new(detached), party));
        thread.connections.set(thread.connections.get() + 1);
        Some(remote)
    }

    /// Carries orders and events. Returns only if a thread has ended.
    pub(super) async fn run(self: Rc<Self>) {
        for thread in self.threads.iter().cloned() {
            crate::event_loop::spawn(async move { thread.orders.run().await });
        }
        let mut events = Vec::new();
        while self.events.receive(&mut events).await {
            let now_ns = clock::mono_ns();
            for (id, event) in events.drain(..) {
                let remote = match event {
                    Event::Ended => self.remotes.borrow_mut().remove(id),
                    _ => self.remotes.borrow().get(id).cloned(),
                };
                if let Some(remote) = remote {
                    remote.on_event(now_ns, event);
                }
            }
        }
    }

    /// Has the threads write what their sockets take at once, and waits for their end.
    pub(super) fn stop(&self) {
        self.threads.iter().for_each(|it| it.orders.close());
        for handle in self.handles.take() {
            if !matches!(handle.join(), Ok(Ok(()))) {
                tracing::error!("an I/O thread has failed");
            }
        }
    }
}

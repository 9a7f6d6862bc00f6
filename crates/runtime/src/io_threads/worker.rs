//! The event loop of one I/O thread, with a task for each connection.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use foldhash::HashMap;
use mds_node::front::Layout;
use mds_node::memory::Memory;
use tokio::task::spawn_local;

use super::super::socket::read_bytes_max;
use super::mailbox::{Mailbox, Outbox};
use super::{Chunk, Event, Order, Party, Windows};
use crate::shared_socket::{Detached, SharedSocket};

/// Output that has counted as sent gets this long to leave after the end of its connection.
const LINGER_MAX: Duration = Duration::from_secs(5);

struct Worker {
    connections: RefCell<HashMap<u64, Rc<Served>>>,
    events: Outbox<(u64, Event)>,
    memory: Memory,
}

/// One connection. The counts are totals since its start.
struct Served {
    id: u64,
    worker: Rc<Worker>,
    outlet: Rc<SharedSocket>,
    windows: Windows,
    consumed: Cell<u64>,
    /// The output that has arrived, and what the data thread knows to be sent.
    received: Cell<u64>,
    reported: Cell<u64>,
    /// The last order that waits for the output to leave: to finish, or to end.
    is_finishing: Cell<bool>,
    is_ending: Cell<bool>,
}

/// Runs until the data thread has closed `orders`.
pub(super) async fn run(
    orders: Arc<Mailbox<(u64, Order)>>,
    events: Arc<Mailbox<(u64, Event)>>,
    memory: Memory,
) -> io::Result<()> {
    let worker = Rc::new(Worker {
        connections: RefCell::default(),
        events: Outbox::new(events),
        memory,
    });
    let delivering = worker.clone();
    spawn_local(async move { delivering.events.run().await });
    let mut batch = Vec::new();
    while orders.receive(&mut batch).await {
        for (id, order) in batch.drain(..) {
            worker.obey(id, order);
        }
    }
    Ok(())
}

impl Worker {
    fn obey(self: &Rc<Self>, id: u64, order: Order) {
        let served = self.connections.borrow().get(&id).cloned();
        match (order, served) {
            (Order::Adopt(detached, party), _) => self.adopt(id, *detached, party),
            (_, None) => {}
            (Order::Send(piece, consumed), Some(served)) => {
                served.consumed.set(consumed);
                (served.received).set(served.received.get() + piece.len() as u64);
                served.outlet.push(piece);
                served.send();
            }
            (Order::Consumed(consumed), Some(served)) => {
                served.consumed.set(consumed);
                served.outlet.signals.wake();
            }
            (Order::Probe(asker), Some(served)) => drop(asker.send(served.outlet.taken_bytes())),
            (Order::Finish, Some(served)) => {
                served.is_finishing.set(true);
                served.send();
            }
            (Order::End, Some(served)) => served.end(),
        }
    }

    fn adopt(self: &Rc<Self>, id: u64, detached: Detached, party: Party) {
        let outlet = match detached.attach() {
            Ok(outlet) => Rc::new(outlet),
            Err(error) => {
                tracing::warn!(%error, "an I/O thread cannot take a connection");
                return self.events.push((id, Event::Ended));
            }
        };
        let served = Rc::new(Served {
            id,
            worker: self.clone(),
            outlet,
            windows: party.windows(),
            consumed: Cell::new(0),
            received: Cell::new(0),
            reported: Cell::new(0),
            is_finishing: Cell::new(false),
            is_ending: Cell::new(false),
        });
        self.connections.borrow_mut().insert(id, served.clone());
        spawn_local(async move {
            let closer = Closer(served);
            closer.0.read(party).await;
        });
    }
}

/// Closes a connection when its task ends, in whatever way.
struct Closer(Rc<Served>);

impl Drop for Closer {
    fn drop(&mut self) {
        let served = &self.0;
        served.outlet.end();
        served.worker.connections.borrow_mut().remove(&served.id);
        served.report(Event::Ended);
    }
}

impl Served {
    fn report(&self, event: Event) {
        self.worker.events.push((self.id, event));
    }

    /// Passes input on, and returns when the connection has ended.
    async fn read(&self, party: Party) {
        let signals = &self.outlet.signals;
        let bytes_max = || match party {
            Party::Client(_) => read_bytes_max(&self.worker.memory),
            Party::Peer => usize::MAX,
        };
        let (mut bytes, mut delivered) = (BytesMut::new(), 0);
        while self.outlet.read_at_most(&mut bytes, bytes_max).await {
            if let Some(name) = signals.take_subject() {
                self.report(Event::Subject(name));
            }
            delivered += bytes.len() as u64;
            let window = self.windows.input.min(bytes_max() as u64);
            let is_full = || delivered - self.consumed.get() >= window;
            let chunk = Chunk {
                layout: match party {
                    Party::Client(parse) => parse(&bytes),
                    Party::Peer => Layout::default(),
                },
                bytes: std::mem::take(&mut bytes),
                fills_window: is_full(),
            };
            self.reported.set(self.sent());
            self.report(Event::Input(chunk, self.reported.get()));
            while is_full() && !signals.is_ended() {
                signals.woken().await;
            }
        }
        self.report(Event::EndOfInput);
        signals.ended().await;
    }

    /// The output that the socket has taken. Encoding can make a reply longer than it was counted.
    fn sent(&self) -> u64 {
        let unsent = self.outlet.unsent() as u64;
        (self.received.get().saturating_sub(unsent)).max(self.reported.get())
    }

    /// Writes what the socket takes, now and whenever it has room again.
    fn send(self: &Rc<Self>) {
        let again = self.clone();
        self.outlet.send(move || again.send());
        let sent = self.sent();
        if sent - self.reported.get() >= self.windows.output / 2 {
            self.reported.set(sent);
            self.report(Event::Sent(sent));
        }
        if self.outlet.unsent() > 0 {
            return;
        }
        if self.is_ending.get() {
            self.outlet.end();
        } else if self.is_finishing.get() {
            self.outlet.finish();
        }
    }

    fn end(&self) {
        let unsent = self.received.get() - self.sent();
        if unsent == 0 || unsent > self.windows.output {
            return self.outlet.end();
        }
        self.is_ending.set(true);
        let outlet = Rc::downgrade(&self.outlet);
        spawn_local(async move {
            tokio::time::sleep(LINGER_MAX).await;
            outlet.upgrade().inspect(|outlet| outlet.end());
        });
    }
}

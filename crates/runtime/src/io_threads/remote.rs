//! The data thread's stand-in for a connection that an I/O thread serves.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use bytes::BytesMut;
use mds_node::front::Layout;
use tokio::sync::oneshot;

use super::super::backlog::Piece;
use super::super::clock;
use super::super::signals::Signals;
use super::{Chunk, Event, Order, Thread, Windows};

/// A connection on an I/O thread. Its methods are those of a [`Socket`](super::super::socket).
pub(crate) struct Remote {
    id: Cell<u64>,
    thread: Rc<Thread>,
    windows: Windows,
    pub(crate) signals: Signals,
    input: RefCell<VecDeque<Chunk>>,
    has_all_input: Cell<bool>,
    consumed: Cell<u64>,
    /// The output that was handed to the I/O thread, and what its socket has taken of it.
    handed: Cell<u64>,
    sent: Cell<u64>,
    /// To be called when the socket has taken more.
    again: Cell<Option<Box<dyn FnOnce()>>>,
    is_finished: Cell<bool>,
}

impl Remote {
    pub(super) fn new(thread: Rc<Thread>, windows: Windows) -> Remote {
        Remote {
            id: Cell::new(0),
            thread,
            windows,
            signals: Signals::new(clock::mono_ns()),
            input: RefCell::default(),
            has_all_input: Cell::new(false),
            consumed: Cell::new(0),
            handed: Cell::new(0),
            sent: Cell::new(0),
            again: Cell::new(None),
            is_finished: Cell::new(false),
        }
    }

    pub(super) fn begin(&self, id: u64, first: Order) {
        self.id.set(id);
        self.order(first);
    }

    fn order(&self, order: Order) {
        if !self.signals.is_ended() {
            self.thread.orders.push((self.id.get(), order));
        }
    }

    pub(super) fn on_event(&self, now_ns: u64, event: Event) {
        self.signals.note_alive(now_ns);
        match event {
            Event::Subject(name) => self.signals.set_subject(Some(name)),
            Event::Input(chunk, sent) => {
                self.input.borrow_mut().push_back(chunk);
                self.signals.wake_reader();
                self.on_sent(sent);
            }
            Event::Sent(sent) => self.on_sent(sent),
            Event::EndOfInput => {
                self.has_all_input.set(true);
                self.signals.wake_reader();
            }
            Event::Ended => {
                let connections = &self.thread.connections;
                connections.set(connections.get() - 1);
                self.again.take();
                self.signals.end();
            }
        }
    }

    fn on_sent(&self, sent: u64) {
        self.sent.set(sent);
        if let Some(again) = self.again.take() {
            again();
        }
    }

    /// Waits for input and appends it. `None` when the connection has ended or is to end.
    pub(crate) async fn read(&self, input: &mut BytesMut) -> Option<Layout> {
        let next = poll_fn(|cx| {
            if self.signals.is_ended() {
                return Poll::Ready(None);
            }
            let chunk = self.input.borrow_mut().pop_front();
            if chunk.is_some() || self.has_all_input.get() {
                return Poll::Ready(chunk);
            }
            self.signals.set_reader(cx.waker());
            Poll::Pending
        });
        let chunk = next.await?;
        let consumed = self.consumed.get() + chunk.bytes.len() as u64;
        self.consumed.set(consumed);
        if chunk.fills_window {
            self.order(Order::Consumed(consumed));
        }
        match input.is_empty() {
            true => *input = chunk.bytes,
            false => input.extend_from_slice(&chunk.bytes),
        }
        Some(chunk.layout)
    }

    pub(crate) fn push(&self, piece: Piece) {
        self.handed.set(self.handed.get() + piece.len() as u64);
        self.order(Order::Send(piece, self.consumed.get()));
    }

    /// Hands over the front of `out`, as far as the window allows.
    pub(crate) fn write(&self, out: &mut BytesMut, again: impl FnOnce() + 'static) {
        while !out.is_empty() && self.unsent() == 0 {
            let length = out.len().min(self.windows.output as usize);
            self.push(Piece::Bytes(out.split_to(length)));
        }
        if !out.is_empty() {
            self.send(again);
        }
    }

    /// Calls `again` when the socket has taken more, if output is unsent.
    pub(crate) fn send(&self, again: impl FnOnce() + 'static) {
        if self.unsent() > 0 && !self.signals.is_ended() {
            self.again.set(Some(Box::new(again)));
        }
    }

    pub(crate) fn unsent(&self) -> usize {
        let unsent = self.handed.get() - self.sent.get();
        match unsent > self.windows.output {
            true => unsent as usize,
            false => 0,
        }
    }

    pub(crate) async fn taken_bytes(&self) -> u64 {
        let (sender, taken) = oneshot::channel();
        self.order(Order::Probe(sender));
        taken.await.unwrap_or_default()
    }

    pub(crate) fn finish(&self) {
        if !self.is_finished.replace(true) {
            self.order(Order::Finish);
        }
    }

    pub(crate) fn end(&self) {
        self.order(Order::End);
        self.again.take();
        self.signals.end();
    }
}

#[cfg(test)]
impl Remote {
    pub(super) fn unread_bytes(&self) -> usize {
        self.input.borrow().iter().map(|it| it.bytes.len()).sum()
    }
}

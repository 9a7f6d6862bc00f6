//! What the tasks of one thread tell each other about a connection.

use std::cell::{Cell, RefCell};
use std::task::Waker;

use tokio::sync::Notify;

/// The state of a connection that does not depend on where its socket is.
#[derive(Default)]
pub(super) struct Signals {
    is_ended: Cell<bool>,
    /// When the other side last sent or took something, monotonic nanoseconds.
    alive_ns: Cell<u64>,
    /// The name in a client's certificate, until it is taken.
    subject: Cell<Option<String>>,
    /// The task that waits for input.
    reader: RefCell<Option<Waker>>,
    /// For that task while it does not read.
    wake: Notify,
}

impl Signals {
    pub(super) fn new(now_ns: u64) -> Signals {
        Signals {
            alive_ns: Cell::new(now_ns),
            ..Signals::default()
        }
    }

    pub(super) fn end(&self) {
        self.is_ended.set(true);
        self.wake_reader();
        self.wake.notify_waiters();
        self.wake.notify_one();
    }

    pub(super) fn is_ended(&self) -> bool {
        self.is_ended.get()
    }

    pub(super) fn set_reader(&self, waker: &Waker) {
        let mut reader = self.reader.borrow_mut();
        if !reader.as_ref().is_some_and(|it| it.will_wake(waker)) {
            *reader = Some(waker.clone());
        }
    }

    pub(super) fn wake_reader(&self) {
        if let Some(reader) = &*self.reader.borrow() {
            reader.wake_by_ref();
        }
    }

    /// Makes a task that has paused reading check whether it may continue.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits for [`Signals::wake`] or [`Signals::end`].
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Waits for [`Signals::end`].
    pub(super) async fn ended(&self) {
        while !self.is_ended() {
            self.woken().await;
        }
    }

    pub(super) fn alive_ns(&self) -> u64 {
        self.alive_ns.get()
    }

    pub(super) fn note_alive(&self, now_ns: u64) {
        self.alive_ns.set(now_ns);
    }

    pub(super) fn set_subject(&self, name: Option<String>) {
        self.subject.set(name);
    }

    pub(super) fn take_subject(&self) -> Option<String> {
        self.subject.take()
    }
}

//! Messages between two event loops, in batches.
//!
//! A mailbox has no limit of its own: the windows of each connection bound what it can hold.

use std::cell::RefCell;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The receiving end, which several threads may fill.
pub(super) struct Mailbox<T> {
    /// The messages, and whether a sender is gone.
    state: Mutex<(Vec<T>, bool)>,
    filled: Notify,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Mailbox<T> {
        Mailbox {
            state: Mutex::default(),
            filled: Notify::new(),
        }
    }
}

impl<T> Mailbox<T> {
    /// Waits for messages, and swaps them with the empty `messages`. False after the last ones.
    pub(super) async fn receive(&self, messages: &mut Vec<T>) -> bool {
        loop {
            let is_closed = {
                let mut state = self.state.lock();
                std::mem::swap(&mut state.0, messages);
                state.1
            };
            if !messages.is_empty() || is_closed {
                return !messages.is_empty();
            }
            self.filled.notified().await;
        }
    }

    pub(super) fn close(&self) {
        self.state.lock().1 = true;
        self.filled.notify_one();
    }
}

/// The sending end. It collects the messages of all tasks that are ready in one turn.
pub(super) struct Outbox<T> {
    messages: RefCell<Vec<T>>,
    filled: Notify,
    mailbox: Arc<Mailbox<T>>,
}

impl<T> Outbox<T> {
    pub(super) fn new(mailbox: Arc<Mailbox<T>>) -> Outbox<T> {
        Outbox {
            messages: RefCell::default(),
            filled: Notify::new(),
            mailbox,
        }
    }

    pub(super) fn push(&self, message: T) {
        let mut messages = self.messages.borrow_mut();
        messages.push(message);
        if messages.len() == 1 {
            self.filled.notify_one();
        }
    }

    /// The task that delivers the messages.
    pub(super) async fn run(&self) {
        loop {
            self.filled.notified().await;
            self.deliver();
        }
    }

    fn deliver(&self) {
        let mut state = self.mailbox.state.lock();
        state.0.append(&mut self.messages.borrow_mut());
        drop(state);
        self.mailbox.filled.notify_one();
    }

    /// Delivers the last messages.
    pub(super) fn close(&self) {
        self.deliver();
        self.mailbox.close();
    }
}

impl<T> Drop for Outbox<T> {
    fn drop(&mut self) {
        self.close();
    }
}

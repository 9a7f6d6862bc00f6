//! What clients hear without having asked: messages, and changes of keys.

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{Change, Now, Outcome, RequestError, Submit};
use mds_node::wire::{FrontRequestKind, Publish};

use super::invalidations::INVALIDATE_CHANNEL;
use crate::commands::{self, Listening};
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::front::RespFront;
use crate::nodes::failover::SWITCH_CHANNEL;
use crate::nodes::requests::{self, ToAllNodes};
use crate::pipeline::answer::Answer;
use crate::pipeline::answer_now;
use crate::slab::Key;

/// Whether a connection depends on messages of other nodes. Invalidations recover from a loss by
/// themselves, and a Sentinel client has to stay for this node's own `+switch-master`.
fn needs_other_nodes(conn: &Conn) -> bool {
    let names = || conn.subscribed.iter().map(|(_, name)| name);
    !conn.client.is_sentinel_only
        && names().any(|name| name != INVALIDATE_CHANNEL)
        && names().all(|name| name != SWITCH_CHANNEL)
}

impl RespFront {
    /// Changes a client's subscriptions. It is told so once all nodes count them.
    pub(crate) fn listen(
        &mut self,
        now: Now,
        key: Key,
        listening: Listening,
        core: &mut dyn Submit,
    ) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        let mut replies = commands::listen(conn, &mut self.shared, listening).into_iter();
        let Some(first) = replies.next() else {
            return;
        };
        // In a transaction the command has one place, and further replies follow `EXEC`'s.
        if conn.transaction.deferred.is_some() {
            answer_now(conn, &mut self.shared, now, Answer::Reply(first));
            return replies.for_each(|reply| self.shared.memory.push(conn, &reply));
        }
        let slot = conn.reserve_slot();
        replies.for_each(|reply| conn.answer_now(Answer::Reply(reply)));
        let confirmation = requests::Outcome::Confirmation(first);
        let asked = ToAllNodes::new(FrontRequestKind::Sync, confirmation);
        self.ask_for_slot(now, key, slot, asked, core);
    }

    /// Publishes a client's message. If the client is a subscriber too, the reply comes first.
    pub(crate) fn publish(&mut self, now: Now, key: Key, message: Publish, core: &mut dyn Submit) {
        let Some(conn) = self.conns.get(key) else {
            return;
        };
        let count = self.shared.receivers(&message, conn.space, core);
        let receivers = self.shared.subscriptions.receivers(&message);
        self.reply_now(now, key, Reply::length(count));
        if core.publish(now, message) {
            self.deliver(receivers);
        }
    }

    /// Lets waiting publishers go on in turn, while the links have room. One that fills them again
    /// goes to the back.
    pub(crate) fn resume_publishers(&mut self, now: Now, core: &mut dyn Submit) {
        while let Some(key) = self.publishers.pop_front_if(|_| core.may_publish(now)) {
            if let Some(conn) = self.conns.get_mut(key) {
                conn.waits.is_waiting_for_links = false;
                self.advance(now, key, core);
            }
        }
    }

    /// Closes the subscribers that may have missed messages, which is how a client of Redis learns
    /// of a loss.
    pub(crate) fn close_subscribers(&mut self) {
        let is_affected = |key: &Key| self.conns.get(*key).is_some_and(needs_other_nodes);
        let affected: Vec<Key> = self.by_id.values().copied().filter(is_affected).collect();
        if !affected.is_empty() {
            let subscribers = affected.len();
            tracing::warn!(
                subscribers,
                "published messages may be lost; closing subscribers"
            );
        }
        for key in affected {
            self.cut(key);
        }
    }

    /// A client has read a key.
    pub(crate) fn note_read(
        &mut self,
        now: Now,
        space: Space,
        key: &Bytes,
        result: &Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        if let Ok(Outcome::Read {
            value,
            expires_at_ms,
            ..
        }) = result
        {
            let found = value.as_ref().map(|_| *expires_at_ms);
            self.note_found(now, space, key, found, core);
        }
    }

    /// A client has read a key. `found`: whether that exists, and when it expires.
    pub(crate) fn note_found(
        &mut self,
        now: Now,
        space: Space,
        key: &Bytes,
        found: Option<Option<u64>>,
        core: &mut dyn Submit,
    ) {
        let Some(expires_at_ms) = found else {
            self.shared.stats.misses += 1;
            return self.publish_miss(now, space, key, core);
        };
        self.shared.stats.hits += 1;
        let trackers = &mut self.shared.trackers;
        if let Some(at_ms) = expires_at_ms.filter(|_| trackers.wants_changes()) {
            trackers.table.note_expiry(&space.stored_name(key), at_ms);
        }
    }

    /// A client has read a key, and nothing was there.
    fn publish_miss(&mut self, now: Now, space: Space, key: &Bytes, core: &mut dyn Submit) {
        let database = space.database().unwrap_or(0);
        let said = core
            .events()
            .messages(Change::Missed, "keymiss", database, key);
        for message in said.into_iter().map(mds_node::publish_of) {
            if core.publish(now, message.clone()) {
                self.deliver_message(&message);
            }
        }
    }

    pub(crate) fn deliver_message(&mut self, message: &Publish) {
        self.deliver(self.shared.subscriptions.receivers(message));
    }

    pub(crate) fn deliver(&mut self, receivers: Vec<(u64, Reply)>) {
        for (id, said) in receivers {
            self.push_to(id, std::slice::from_ref(&said));
        }
    }

    /// Sends messages to a subscriber or a monitor, if it is still connected.
    pub(super) fn push_to(&mut self, id: u64, messages: &[Reply]) {
        if let Some(&key) = self.by_id.get(&id)
            && let Some(conn) = self.conns.get_mut(key)
        {
            for message in messages {
                self.shared.memory.push(conn, message);
            }
            self.mark_dirty(key);
        }
    }
}

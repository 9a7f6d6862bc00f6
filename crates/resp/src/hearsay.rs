//! What clients hear without having asked: messages, changes of keys, and which keys are old.

use bytes::Bytes;
use mds_node::api::{Change, Outcome, RequestError, Submit};
use mds_node::wire::Publish;

use super::front::RespFront;
use super::reply::{Protocol, Reply};
use super::slab::Key;
use super::space::Space;
use super::subscriptions::Way;
use super::tracking::invalidate;

/// Where clients that speak RESP 2 hear which keys are old.
const INVALIDATE_CHANNEL: &[u8] = b"__redis__:invalidate";

impl RespFront {
    /// Publishes a message, and says how many clients hear it: of all nodes, where these are a
    /// single Redis.
    pub(super) fn publish(&mut self, space: Space, message: Publish, core: &mut dyn Submit) -> i64 {
        let others = self.shared.audiences_beside(space, core);
        let elsewhere: usize = others.map(|audience| audience.hearers(&message)).sum();
        let count = self.hand_out(&message) + elsewhere as i64;
        core.publish(message);
        count
    }

    /// A client has read a key.
    pub(super) fn note_look(
        &mut self,
        space: Space,
        key: &Bytes,
        result: &Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        match result {
            Ok(Outcome::Read { value: Some(_), .. }) => self.shared.tally.hits += 1,
            Ok(Outcome::Read { value: None, .. }) => {
                self.shared.tally.misses += 1;
                self.tell_of_miss(space, key, core);
            }
            _ => {}
        }
    }

    /// A client has read a key, and nothing was there.
    fn tell_of_miss(&mut self, space: Space, key: &Bytes, core: &mut dyn Submit) {
        let database = space.database().unwrap_or(0);
        let said = core
            .events()
            .messages(Change::Missed, "keymiss", database, key);
        for said in said {
            let message = Publish {
                channel: said.channel,
                message: said.message,
                is_sharded: said.is_sharded,
            };
            self.publish(space, message, core);
        }
    }

    /// Tells the connection that a client has named which of its keys are old.
    pub(super) fn tell_other(&mut self, key: Key, other: u64, keys: Reply) {
        let other_key = self.by_id.get(&other).copied();
        if let Some(other) = other_key.and_then(|key| self.conns.get_mut(key)) {
            let channel = (Way::Channel, Bytes::from_static(INVALIDATE_CHANNEL));
            if other.protocol == Protocol::Resp3 {
                other.push(&invalidate(keys));
            } else if other.listens_to.contains(&channel) {
                let words = [Reply::text("message"), Reply::Bulk(channel.1), keys];
                other.push(&Reply::Push(words.into()));
            }
        } else if let Some(conn) = self.conns.get_mut(key)
            && let Some(tracking) = &mut conn.tracking
            && !std::mem::replace(&mut tracking.is_broken, true)
            && conn.protocol == Protocol::Resp3
        {
            let number = Reply::Integer(i64::try_from(other).unwrap_or(i64::MAX));
            conn.push(&Reply::Push(vec![
                Reply::text("tracking-redir-broken"),
                number,
            ]));
        }
        if let Some(key) = other_key {
            self.mark_dirty(key);
        }
    }

    pub(super) fn hand_out(&mut self, message: &Publish) -> i64 {
        let hearers = self.shared.subscriptions.hearers(message);
        let count = hearers.len() as i64;
        for (id, said) in hearers {
            if let Some(&key) = self.by_id.get(&id) {
                if let Some(conn) = self.conns.get_mut(key) {
                    conn.push(&said);
                }
                self.mark_dirty(key);
            }
        }
        count
    }
}

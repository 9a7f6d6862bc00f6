//! What clients hear without having asked: messages, and changes of keys.

use bytes::Bytes;
use mds_node::api::{Change, Outcome, RequestError, Submit};
use mds_node::wire::Publish;

use super::front::RespFront;
use super::space::Space;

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

//! Delivers the invalidations of [client-side caching](super::tracking).

use std::collections::BTreeSet;
use std::time::Duration;

use mds_commands::Reply;
use mds_node::api::Now;

use super::front::RespFront;
use super::reply::Protocol;
use super::slab::Key;
use super::tracking::{invalidate, list};

/// Where clients that speak RESP 2 hear which keys are old.
const INVALIDATE_CHANNEL: &str = "__redis__:invalidate";

/// The least time between two rounds. With the shell's timer they are at most 400 ms apart.
const ROUND_EVERY: Duration = Duration::from_millis(150);

/// The connections that have turned tracking on.
#[derive(Debug, Default)]
pub(super) struct Trackers {
    /// Those that are closed, or have turned it off, are removed in the next round.
    pub(super) ids: BTreeSet<u64>,
    next_round_ns: u64,
}

impl RespFront {
    /// Takes care of the keys in the replies that were just written for a connection.
    pub(super) fn invalidate_replied(&mut self, key: Key) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        if conn.replied.is_empty() {
            return;
        }
        let kept = std::mem::take(&mut conn.replied);
        let Some(tracking) = &mut conn.tracking else {
            return;
        };
        tracking.repeat(self.shared.latest_ns, &kept);
        // Without a redirection the first invalidation was written with the reply.
        if tracking.redirect.is_some() && !kept.keys.is_empty() {
            self.send_invalidation(key, list(kept.keys));
        }
    }

    /// Sends the invalidations that are due, if it is time for a round.
    pub(super) fn invalidate_due(&mut self, now: Now) {
        let trackers = &mut self.shared.trackers;
        if trackers.ids.is_empty() || now.mono_ns < trackers.next_round_ns {
            return;
        }
        trackers.next_round_ns = now.mono_ns + ROUND_EVERY.as_nanos() as u64;
        let mut due = Vec::new();
        trackers.ids.retain(|id| {
            let key = self.by_id.get(id).copied();
            let tracking = key.and_then(|key| self.conns.get_mut(key)?.tracking.as_mut());
            let (Some(key), Some(tracking)) = (key, tracking) else {
                return false;
            };
            due.extend(tracking.take_due(now.mono_ns).map(|keys| (key, keys)));
            true
        });
        for (key, keys) in due {
            self.send_invalidation(key, keys);
        }
    }

    /// Sends an invalidation for a connection's cache, to itself or to where it redirects.
    fn send_invalidation(&mut self, key: Key, keys: Reply) {
        let Some(conn) = self.conns.get(key) else {
            return;
        };
        let redirect = conn
            .tracking
            .as_ref()
            .and_then(|tracking| tracking.redirect);
        let id = redirect.unwrap_or(conn.id);
        let target = self.by_id.get(&id).copied();
        let Some((target, listener)) = target.and_then(|it| Some((it, self.conns.get_mut(it)?)))
        else {
            return self.report_broken_redirect(key, id);
        };
        if listener.protocol == Protocol::Resp3 {
            listener.push(&invalidate(keys));
        } else if redirect.is_some() && !listener.listens_to.is_empty() {
            // As in Redis, any subscription will do.
            let words = [
                Reply::text("message"),
                Reply::text(INVALIDATE_CHANNEL),
                keys,
            ];
            listener.push(&Reply::Push(words.into()));
        } else {
            return self.retry_invalidation(key);
        }
        self.mark_dirty(target);
    }

    fn retry_invalidation(&mut self, key: Key) {
        if let Some(tracking) = self.conns.get_mut(key).and_then(|it| it.tracking.as_mut()) {
            tracking.retry();
        }
    }

    fn report_broken_redirect(&mut self, key: Key, target: u64) {
        // The client may name another connection.
        self.retry_invalidation(key);
        if let Some(conn) = self.conns.get_mut(key)
            && let Some(tracking) = &mut conn.tracking
            && !std::mem::replace(&mut tracking.is_broken, true)
            && conn.protocol == Protocol::Resp3
        {
            let id = Reply::Integer(i64::try_from(target).unwrap_or(i64::MAX));
            conn.push(&Reply::Push(vec![Reply::text("tracking-redir-broken"), id]));
            self.mark_dirty(key);
        }
    }
}

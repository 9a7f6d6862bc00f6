//! What one client does to the others, or asks about them: `CLIENT LIST`, `KILL`, `UNBLOCK`, and
//! the counts of `INFO clients`.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::Args;
use mds_node::api::{Now, Submit};

use super::Conn;
use crate::commands::{Which, client_line};
use crate::front::RespFront;
use crate::jobs::Job;
use crate::pipeline::answer_later;
use crate::pipeline::hazards::Access;
use crate::slab::Key;

/// How many connections do what. They are counted for each `INFO`, so that no other command pays.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientCounts {
    pub(crate) connected: usize,
    pub(crate) blocked: usize,
    pub(crate) blocking_keys: usize,
    /// Those of them whose deletion ends a wait, as it does that of `XREADGROUP`.
    pub(crate) blocking_keys_on_nokey: usize,
    pub(crate) subscribed: usize,
    pub(crate) tracking: usize,
    pub(crate) prefixes: usize,
    pub(crate) watching: usize,
    pub(crate) watched_keys: usize,
}

impl RespFront {
    /// The connections that are not being closed, in the order of their ids.
    fn open_conns(&self) -> impl Iterator<Item = (Key, &Conn)> {
        let conns = self.by_id.values();
        let conns = conns.filter_map(|&key| Some((key, self.conns.get(key)?)));
        conns.filter(|(_, conn)| !conn.is_cut)
    }

    pub(crate) fn count_clients(&self) -> ClientCounts {
        let mut counts = ClientCounts::default();
        let (mut awaited, mut watched) = (BTreeSet::new(), BTreeSet::new());
        let mut needed = BTreeSet::new();
        for (_, conn) in self.open_conns() {
            counts.connected += 1;
            counts.blocked += usize::from(conn.waits.is_blocked());
            counts.subscribed += usize::from(!conn.subscribed.is_empty());
            counts.tracking += usize::from(conn.caching.tracking.is_some());
            let prefixes = conn.caching.tracking.as_ref().and_then(|it| it.prefixes());
            counts.prefixes += prefixes.map_or(0, <[_]>::len);
            counts.watching += usize::from(!conn.transaction.watches.is_empty());
            watched.extend(conn.transaction.watched_keys());
            if let Some(running) = conn.waits.blocked.and_then(|job| self.jobs.get(job))
                && let Job::Blocked(blocked) = &running.job
            {
                let database = running.space.database();
                let keys = blocked.awaited().iter().map(|key| (database, key));
                needed.extend(keys.clone().filter(|_| blocked.needs_its_keys()));
                awaited.extend(keys);
            }
        }
        (counts.blocking_keys, counts.watched_keys) = (awaited.len(), watched.len());
        counts.blocking_keys_on_nokey = needed.len();
        counts
    }

    /// The connection of the client with this ID, unless it is being closed.
    pub(crate) fn key_of_client(&self, client: u64) -> Option<Key> {
        let id = client.checked_sub(self.shared.config.settings.client_id_base)?;
        let key = *self.by_id.get(&id)?;
        let conn = self.conns.get(key)?;
        (!conn.ending && !conn.is_cut).then_some(key)
    }

    /// This node's lines of a `CLIENT LIST`.
    pub(crate) fn client_list(&self, now: Now, own: Option<Key>, words: &[Bytes]) -> String {
        let meant = self.meant_by(now, own, words).into_iter();
        let conns = meant.filter_map(|key| self.conns.get(key));
        conns.map(|conn| client_line(conn, now)).collect()
    }

    /// The connections that a `CLIENT LIST` or `KILL` selects. `own`: the one that has sent it.
    fn meant_by(&self, now: Now, own: Option<Key>, words: &[Bytes]) -> Vec<Key> {
        let Ok(which) = Which::parse(words, &self.shared.users) else {
            return Vec::new();
        };
        let asker = own.and_then(|key| self.conns.get(key));
        let is_replica = asker.is_some_and(|conn| conn.client.is_on_replica_port);
        let visible = self
            .open_conns()
            .filter(|(_, conn)| !is_replica || conn.client.is_on_replica_port);
        let meant = visible.filter(|(_, conn)| which.means(conn, now));
        let keys = meant.map(|(key, _)| key);
        keys.filter(|key| !which.skips_me || Some(*key) != own)
            .collect()
    }

    /// Closes this node's connections for a `CLIENT KILL`, and returns their number.
    pub(crate) fn kill(&mut self, now: Now, own: Option<Key>, words: &[Bytes]) -> u64 {
        let meant = self.meant_by(now, own, words);
        for &key in &meant {
            if let Some(conn) = self.conns.get_mut(key) {
                // A client that closes its own connection gets the reply first.
                conn.ending |= Some(key) == own;
                conn.is_cut |= Some(key) != own;
            }
            self.mark_dirty(key);
        }
        meant.len() as u64
    }

    /// Ends the blocking command that a `CLIENT UNBLOCK` means. False if this node has none.
    pub(crate) fn unblock(&mut self, now: Now, words: &[Bytes]) -> bool {
        let is_error = words.is(3, "ERROR");
        let client = words.integer(2).ok().map(i64::cast_unsigned);
        let Some(key) = client.and_then(|client| self.key_of_client(client)) else {
            return false;
        };
        if self.unblock_wait(key) {
            return true;
        }
        let Some(conn) = self.conns.get_mut(key) else {
            return false;
        };
        let Some(running) = conn
            .waits
            .blocked
            .take()
            .and_then(|job| self.jobs.get_mut(job))
        else {
            return false;
        };
        // An attempt in flight may take an element, so its job replies when it has the result.
        if let Job::Blocked(blocked) = &mut running.job
            && let Some(answer) = blocked.unblock(is_error)
        {
            self.cancelled_waits.extend(blocked.wait_request());
            running.is_answered = true;
            conn.hazards.leave(&[], Access::Everything);
            let slot = running.slot;
            answer_later(conn, &mut self.shared, now, slot, (&[], true), answer);
            self.unblocked.push(key);
        }
        true
    }

    /// Goes on with the connections that the commands just run have unblocked or unpaused, and
    /// cancels the waits that have ended.
    pub(crate) fn resume_others(&mut self, now: Now, core: &mut dyn Submit) {
        if std::mem::replace(&mut self.is_resuming, true) {
            return;
        }
        while let Some(request) = self.cancelled_waits.pop() {
            core.cancel_wait(now, request);
        }
        self.end_pause(now, core);
        self.resume_publishers(now, core);
        while let Some(key) = self.unblocked.pop() {
            self.resume(now, key, core);
        }
        self.is_resuming = false;
    }
}

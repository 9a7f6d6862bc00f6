//! What one client does to the others, or asks about them: `CLIENT LIST`, `KILL`, `UNBLOCK`, and
//! the counts of `INFO clients`.

use std::collections::BTreeSet;

use mds_commands::Reply;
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

    /// The reply of `CLIENT LIST`.
    pub(crate) fn client_list(&self, now: Now, which: &Which) -> String {
        let meant = self.open_conns().filter(|(_, conn)| which.means(conn, now));
        meant.map(|(_, conn)| client_line(conn, now)).collect()
    }

    /// Closes these connections, for a client that hears how many there were; or, if it has asked
    /// for one, whether there was any.
    pub(crate) fn kill(&mut self, now: Now, key: Key, which: &Which, is_one: bool) {
        let meant = self.open_conns().filter(|(_, conn)| which.means(conn, now));
        let meant: Vec<Key> = meant.map(|(key, _)| key).collect();
        let said = match is_one {
            true if meant.is_empty() => Reply::Error("ERR No such client".into()),
            true => Reply::Ok,
            false => Reply::Integer(meant.len() as i64),
        };
        self.reply_now(now, key, said);
        for other in meant {
            if let Some(conn) = self.conns.get_mut(other) {
                // A client that closes its own connection gets the reply first.
                conn.ending |= other == key;
                conn.is_cut |= other != key;
            }
            self.mark_dirty(other);
        }
    }

    /// Ends the blocking command of a connection. False if it has none.
    pub(crate) fn unblock(&mut self, now: Now, id: u64, is_error: bool) -> bool {
        let Some(&key) = self.by_id.get(&id) else {
            return false;
        };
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

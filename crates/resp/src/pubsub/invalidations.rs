//! Client-side caching: which client has read which key, and the invalidations that follow.
//!
//! The core [reports](ChangeReport) the keys that change anywhere in the cluster. Where it cannot,
//! or a client's keys are not known, all keys of the client are invalidated.
//!
//! **Invariants**
//!
//! 1. A key is tracked from the start of its read, so no change falls between the read and that.
//!    A key that a script has read is tracked from the script's end, or invalidated then if it may
//!    have changed since the script's start.
//! 2. A key leaves the table only with an invalidation, except for its `NOLOOP` writer.
//! 3. Every round invalidates all keys of the clients that the reports do not [cover](Coverage).
//! 4. Nothing stays cached for longer than [`CACHED_FOR_MAX`]. That covers a write with an unknown
//!    outcome that takes effect later, and frees the entries of clients that are gone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{FRONT_RESP, Now, Tag};
use mds_node::front::{ChangeReport, Coverage, KeyChange};
use mds_types::database::{LIBRARIES, client_key, database_of};
use xxhash_rust::xxh3::xxh3_64;

use super::redirects::Listeners;
use super::tracking::{ReadKeys, Stale, list};
use crate::connection::Conn;
use crate::front::RespFront;
use crate::reply::Protocol;
use crate::slab::Key;

/// Where clients that speak RESP 2 hear which keys are old.
pub(crate) const INVALIDATE_CHANNEL: &str = "__redis__:invalidate";

/// The least time between two rounds. With the shell's timer they are at most 400 ms apart.
const ROUND_EVERY: Duration = Duration::from_millis(150);

/// All caches are flushed this often.
const CACHED_FOR_MAX: Duration = Duration::from_secs(60);

/// The memory of a key in the table besides its name, and of each of its readers.
const KEY_OVERHEAD_BYTES: usize = 256;
const READER_BYTES: usize = 16;

/// Changes that are remembered for the scripts in flight, at most.
const RECENT_CHANGES_MAX: usize = 16 * 1024;

/// The latest changes, each as the hash of its key and the connection that has written it.
#[derive(Debug, Default)]
struct RecentChanges {
    latest: VecDeque<(u64, Option<u64>)>,
    /// The number of all changes so far. A gap counts as one that is not remembered.
    count: u64,
}

impl RecentChanges {
    fn add(&mut self, key: &[u8], writer: Option<u64>) {
        if self.latest.len() == RECENT_CHANGES_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back((xxh3_64(key), writer));
        self.count += 1;
    }

    fn add_gap(&mut self) {
        self.latest = VecDeque::new();
        self.count += 1;
    }

    /// The hashes of the keys that have changed since `count` had this value, without the writes
    /// of the connection `except`. `None`: not all are remembered.
    fn since(&self, count: u64, except: Option<u64>) -> Option<BTreeSet<u64>> {
        let first = (self.latest.len()).checked_sub(usize::try_from(self.count - count).ok()?)?;
        let changes = self.latest.range(first..);
        let changes = changes.filter(|(_, writer)| except.is_none() || *writer != except);
        Some(changes.map(|(hash, _)| *hash).collect())
    }
}

/// A key that clients have read.
#[derive(Debug, Default)]
struct Entry {
    /// Their connections. Some may be closed.
    readers: BTreeSet<u64>,
    expires_at_ms: Option<u64>,
}

/// The keys that clients cache, as the cluster stores them.
#[derive(Debug, Default)]
pub(crate) struct Table {
    entries: BTreeMap<Bytes, Entry>,
    expiries: BTreeSet<(u64, Bytes)>,
    /// The clients that have read keys which are not known. Any change flushes their caches.
    readers_of_any: BTreeSet<u64>,
    readers: usize,
    key_bytes: usize,
}

impl Table {
    /// How many keys there are, and how many pairs of a key and a reader.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.entries.len(), self.readers)
    }

    fn bytes(&self) -> usize {
        self.key_bytes + self.entries.len() * KEY_OVERHEAD_BYTES + self.readers * READER_BYTES
    }

    fn add(&mut self, key: &[u8], reader: u64) {
        // A copy, so that it does not keep the connection's input alive.
        let entry = self.entries.entry(Bytes::copy_from_slice(key)).or_default();
        if entry.readers.is_empty() {
            self.key_bytes += key.len();
        }
        self.readers += usize::from(entry.readers.insert(reader));
    }

    fn remove(&mut self, key: &Bytes) -> BTreeSet<u64> {
        let Some((key, entry)) = self.entries.remove_entry(key) else {
            return BTreeSet::new();
        };
        self.key_bytes -= key.len();
        self.readers -= entry.readers.len();
        if let Some(at_ms) = entry.expires_at_ms {
            self.expiries.remove(&(at_ms, key));
        }
        entry.readers
    }

    /// A read has found that a key expires. Garbage collection would report it only later.
    pub(crate) fn note_expiry(&mut self, key: &[u8], at_ms: u64) {
        let Some((key, _)) = self.entries.get_key_value(key) else {
            return;
        };
        let key = key.clone();
        if let Some(entry) = self.entries.get_mut(&key)
            && entry.expires_at_ms.is_none()
        {
            entry.expires_at_ms = Some(at_ms);
            self.expiries.insert((at_ms, key));
        }
    }
}

/// The connections that have turned tracking on, and what they cache.
#[derive(Debug)]
pub(crate) struct Trackers {
    /// Those that are closed, or have turned it off, are removed in the next round.
    ids: BTreeSet<u64>,
    pub(crate) table: Table,
    pub(crate) listeners: Listeners,
    recent: RecentChanges,
    /// `tracking-table-max-keys`. 0: only the memory is limited.
    pub(crate) keys_max: usize,
    /// A client is deleting a database, which flushes all caches as in Redis.
    pub(crate) is_flush_due: bool,
    coverage: Coverage,
    /// When all caches are flushed next. None: no reports are wanted.
    next_flush_ns: Option<u64>,
    next_round_ns: u64,
}

impl Default for Trackers {
    fn default() -> Trackers {
        Trackers {
            ids: BTreeSet::new(),
            table: Table::default(),
            listeners: Listeners::default(),
            recent: RecentChanges::default(),
            keys_max: 1_000_000,
            is_flush_due: false,
            coverage: Coverage::Nothing,
            next_flush_ns: None,
            next_round_ns: 0,
        }
    }
}

impl Trackers {
    pub(crate) fn add(&mut self, now: Now, id: u64) {
        self.ids.insert(id);
        let first_ns = now.mono_ns + CACHED_FOR_MAX.as_nanos() as u64;
        self.next_flush_ns.get_or_insert(first_ns);
    }

    /// Whether the core has to report changes. That outlasts the last client until the next flush.
    pub(crate) fn wants_changes(&self) -> bool {
        self.next_flush_ns.is_some()
    }

    /// The number of changed keys that have been reported so far.
    pub(crate) fn changes_seen(&self) -> u64 {
        self.recent.count
    }

    /// Tracks the keys that a script has read, which began after `changes_seen` changes.
    pub(crate) fn track_late(&mut self, conn: &mut Conn, kept: ReadKeys, changes_seen: u64) {
        let tracking = conn.caching.tracking.as_ref();
        let Some(tracking) = tracking.filter(|it| it.prefixes().is_none() && !kept.is_empty())
        else {
            return;
        };
        let own = tracking.is_noloop.then_some(conn.id);
        let changed = self.recent.since(changes_seen, own);
        let mut stale = BTreeSet::new();
        for key in &kept.keys {
            match changed.as_ref().is_none_or(|it| it.contains(&xxh3_64(key))) {
                true => drop(stale.insert(name_for(conn, key))),
                false => self.table.add(key, conn.id),
            }
        }
        let slot = conn.slots.next_slot();
        if let Some(tracking) = &mut conn.caching.tracking {
            tracking.has_read = true;
            if kept.has_others {
                tracking.invalidate(slot, None);
            } else if !stale.is_empty() {
                tracking.invalidate(slot, Some(stale.into_iter().collect()));
            }
        }
    }

    /// A key that has to go because the table is too large.
    fn surplus(&self, bytes_max: usize) -> Option<Bytes> {
        let is_full = self.table.bytes() > bytes_max
            || self.keys_max > 0 && self.table.entries.len() > self.keys_max;
        self.table
            .entries
            .keys()
            .next()
            .filter(|_| is_full)
            .cloned()
    }
}

/// Whether every change of the keys that a connection can read is reported.
fn covers(coverage: Coverage, conn: &Conn) -> bool {
    match coverage {
        Coverage::Nothing => false,
        Coverage::Databases => conn.space.database().is_some(),
        Coverage::All => true,
    }
}

/// What a connection calls a stored key.
fn name_for(conn: &Conn, key: &Bytes) -> Bytes {
    let name = conn.space.database().map(|_| client_key(key));
    // A copy, because the key may share its memory with the value.
    Bytes::copy_from_slice(name.as_ref().unwrap_or(key))
}

impl RespFront {
    /// Tracks the keys of the reads that a connection has just started, and sends the invalidations
    /// that have waited for its replies.
    pub(crate) fn track(&mut self, key: Key) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        let (started, written) = (
            std::mem::take(&mut conn.caching.started),
            conn.written_slots(),
        );
        let Some(tracking) = &mut conn.caching.tracking else {
            return;
        };
        tracking.has_read |= !started.is_empty();
        let table = &mut self.shared.trackers.table;
        started.keys.iter().for_each(|key| table.add(key, conn.id));
        table
            .readers_of_any
            .extend(started.has_others.then_some(conn.id));
        let due = std::iter::from_fn(|| tracking.take_due(written?));
        for stale in due.collect::<Vec<Stale>>() {
            self.send_invalidation(key, stale);
        }
    }

    /// Does what the commands just run have made necessary.
    pub(crate) fn maintain_tracking(&mut self) {
        if std::mem::take(&mut self.shared.trackers.is_flush_due) {
            self.flush_caches();
        }
        let bytes_max = self.shared.memory.node.budget().tracking;
        while let Some(key) = self.shared.trackers.surplus(bytes_max) {
            self.invalidate_readers(&key, None);
        }
    }

    pub(crate) fn invalidate_changed(&mut self, report: ChangeReport) {
        self.shared.trackers.coverage = report.coverage;
        if report.has_gap {
            return self.flush_caches();
        }
        let writer_of = |change: &KeyChange| self.client_of(change.writer?);
        let changes = report.changes.iter().map(|it| (&it.key, writer_of(it)));
        let changes: Vec<(&Bytes, Option<u64>)> = changes.collect();
        for (key, writer) in &changes {
            self.shared.trackers.recent.add(key, *writer);
            self.invalidate_readers(key, *writer);
        }
        for id in std::mem::take(&mut self.shared.trackers.table.readers_of_any) {
            self.invalidate(id, |_| Some(None));
        }
        for id in self.shared.trackers.ids.clone() {
            for keys in self.broadcast(id, &changes).into_values() {
                self.invalidate(id, |_| Some(Some(keys)));
            }
        }
    }

    /// The connection of a request in flight.
    fn client_of(&self, tag: Tag) -> Option<u64> {
        let pending = self.pending.get(Key::from(tag.id));
        let key = self.asker_of(pending.filter(|_| tag.front == FRONT_RESP)?)?;
        Some(self.conns.get(key)?.id)
    }

    /// The changed keys that a `BCAST` client has asked for and may read, by prefix.
    fn broadcast(&self, id: u64, changes: &[(&Bytes, Option<u64>)]) -> BTreeMap<usize, Vec<Bytes>> {
        let mut by_prefix: BTreeMap<usize, Vec<Bytes>> = BTreeMap::new();
        let conn = self.conn_of(id);
        let Some((conn, tracking)) = conn.and_then(|it| Some((it, it.caching.tracking.as_ref()?)))
        else {
            return by_prefix;
        };
        let Some(prefixes) = tracking.prefixes() else {
            return by_prefix;
        };
        for (key, writer) in changes {
            let is_seen = database_of(key).is_some() == conn.space.database().is_some()
                && **key != LIBRARIES
                && !(tracking.is_noloop && *writer == Some(id))
                && conn
                    .auth
                    .user
                    .as_ref()
                    .is_some_and(|user| user.may_read(key));
            let name = client_key(key);
            let prefix = prefixes.iter().position(|prefix| name.starts_with(prefix));
            if let Some(prefix) = prefix.filter(|_| is_seen) {
                let keys = by_prefix.entry(prefix).or_default();
                keys.push(name_for(conn, key));
            }
        }
        by_prefix
    }

    fn invalidate_readers(&mut self, key: &Bytes, writer: Option<u64>) {
        for id in self.shared.trackers.table.remove(key) {
            self.invalidate(id, |conn| {
                let tracking = conn.caching.tracking.as_ref()?;
                let is_own = tracking.is_noloop && writer == Some(id);
                let is_told = !is_own && tracking.prefixes().is_none();
                is_told.then(|| Some(vec![name_for(conn, key)]))
            });
        }
    }

    /// Invalidates all keys of all clients that may have cached any.
    fn flush_caches(&mut self) {
        self.shared.trackers.table = Table::default();
        self.shared.trackers.recent.add_gap();
        for id in self.shared.trackers.ids.clone() {
            self.invalidate(id, |conn| {
                let tracking = conn.caching.tracking.as_ref()?;
                (tracking.has_read || tracking.prefixes().is_some()).then_some(None)
            });
        }
    }

    /// Tells a connection what `choose` returns, after the replies that it is waiting for.
    fn invalidate(&mut self, id: u64, choose: impl FnOnce(&Conn) -> Option<Stale>) {
        if let Some(&key) = self.by_id.get(&id)
            && let Some(conn) = self.conns.get_mut(key)
            && let (Some(stale), slot) = (choose(conn), conn.slots.next_slot())
            && let Some(tracking) = &mut conn.caching.tracking
        {
            tracking.has_read &= stale.is_some();
            tracking.invalidate(slot, stale);
            self.track(key);
        }
    }

    /// Sends the invalidations that time has made due, if it is time for a round.
    pub(crate) fn invalidate_due(&mut self, now: Now) {
        let trackers = &mut self.shared.trackers;
        let Some(flush_ns) = trackers.next_flush_ns else {
            return;
        };
        if now.mono_ns < trackers.next_round_ns {
            return;
        }
        trackers.next_round_ns = now.mono_ns + ROUND_EVERY.as_nanos() as u64;
        let (mut flushed, mut early) = (Vec::new(), Vec::new());
        trackers.ids.retain(|id| {
            let key = self.by_id.get(id).copied();
            let conn = key.and_then(|key| self.conns.get(key));
            let is_covered = conn.is_some_and(|conn| covers(trackers.coverage, conn));
            let tracking = key.and_then(|key| self.conns.get_mut(key)?.caching.tracking.as_mut());
            let (Some(key), Some(tracking)) = (key, tracking) else {
                return false;
            };
            if std::mem::take(&mut tracking.is_flush_due) || !is_covered {
                flushed.push(*id);
            }
            early.extend(tracking.overdue().into_iter().map(|stale| (key, stale)));
            true
        });
        if flush_ns <= now.mono_ns {
            let next_ns = now.mono_ns + CACHED_FOR_MAX.as_nanos() as u64;
            trackers.next_flush_ns = (!trackers.ids.is_empty()).then_some(next_ns);
            if !trackers.wants_changes() {
                trackers.coverage = Coverage::Nothing;
            }
            self.flush_caches();
        }
        for (key, stale) in early {
            self.send_invalidation(key, stale);
        }
        for id in flushed {
            self.invalidate(id, |_| Some(None));
        }
        while let Some((at_ms, key)) = self.shared.trackers.table.expiries.first().cloned()
            && at_ms <= now.wall_ms()
        {
            self.invalidate_readers(&key, None);
        }
    }

    /// Sends an invalidation for a connection's cache, to itself or to where it redirects.
    fn send_invalidation(&mut self, key: Key, stale: Stale) {
        let Some(conn) = self.conns.get(key) else {
            return;
        };
        let tracking = conn.caching.tracking.as_ref();
        let redirect = tracking.and_then(|tracking| tracking.redirect);
        let target = match (
            redirect,
            tracking.and_then(|tracking| tracking.redirect_node),
        ) {
            (Some(client), Some(node)) => return self.send_to_listener(node, client, stale),
            (Some(client), None) => match self.key_of_client(client) {
                Some(target) => target,
                None => return self.report_broken_redirect(key, client),
            },
            (None, _) => key,
        };
        if !self.push_invalidation(target, stale, redirect.is_some()) {
            self.retry_invalidation(key);
        }
    }

    /// Writes an invalidation to a connection. False if that cannot take any yet.
    pub(super) fn push_invalidation(
        &mut self,
        key: Key,
        stale: Stale,
        is_redirected: bool,
    ) -> bool {
        let Some(listener) = self.conns.get_mut(key) else {
            return false;
        };
        let head = if listener.protocol == Protocol::Resp3 {
            &["invalidate"][..]
        } else if is_redirected && !listener.subscribed.is_empty() {
            // As in Redis, any subscription will do.
            &["message", INVALIDATE_CHANNEL]
        } else {
            return false;
        };
        let words = head.iter().map(|word| Reply::text(word));
        listener.push_when(&Reply::Push(words.chain([list(stale)]).collect()), false);
        self.note_output(key);
        true
    }

    /// The client of another node to which connections redirect is gone.
    pub(super) fn end_redirects_to(&mut self, client: u64) {
        for id in self.shared.trackers.ids.clone() {
            if let Some(&key) = self.by_id.get(&id)
                && let Some(conn) = self.conns.get_mut(key)
                && let Some(tracking) = &mut conn.caching.tracking
                && tracking.redirect == Some(client)
                && tracking.redirect_node.take().is_some()
            {
                self.report_broken_redirect(key, client);
            }
        }
    }

    fn retry_invalidation(&mut self, key: Key) {
        if let Some(tracking) = self
            .conns
            .get_mut(key)
            .and_then(|it| it.caching.tracking.as_mut())
        {
            tracking.is_flush_due = true;
        }
    }

    fn report_broken_redirect(&mut self, key: Key, target: u64) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        let Some(tracking) = &mut conn.caching.tracking else {
            return;
        };
        let was_broken = std::mem::replace(&mut tracking.is_broken, true);
        if was_broken || conn.protocol == Protocol::Resp2 {
            // The client does not learn of this one, but it may name another connection.
            tracking.is_flush_due = true;
        } else {
            let id = Reply::Integer(i64::try_from(target).unwrap_or(i64::MAX));
            conn.push(&Reply::Push(vec![Reply::text("tracking-redir-broken"), id]));
            self.note_output(key);
        }
    }
}

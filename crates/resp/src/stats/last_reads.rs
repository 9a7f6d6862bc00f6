//! When keys were last read through this node, so that reads and `TOUCH` reset `OBJECT IDLETIME`.
//!
//! A record knows only the time of its write, and a read must not become a write. So the times are
//! kept in a hash table of fixed size. A key whose place another key has taken counts from its last
//! write again.

use bytes::Bytes;
use mds_commands::{Flags, Group, Reply, Spec};
use mds_node::api::Now;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::connection::Conn;
use crate::pipeline::answer::Answer;

/// Places in the table, of 8 bytes each.
const PLACES: usize = 64 * 1024;

/// Reads are entered so many at a time, so that their CPU cache misses overlap.
const QUEUED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct LastReads {
    /// For each place, a fingerprint of its key and the second of the read. Empty until it is used.
    table: Vec<(u32, u32)>,
    /// The latest reads, with their places.
    queued: Vec<(usize, (u32, u32))>,
}

/// The place of a key, and its fingerprint, which is never 0.
fn locate(conn: &Conn, key: &[u8]) -> (usize, u32) {
    let seed = conn.space.database().map_or(0, |it| u64::from(it) + 1);
    let hash = xxh3_64_with_seed(key, seed);
    (hash as usize % PLACES, (hash >> 32) as u32 | 1)
}

impl LastReads {
    fn updated_table(&mut self) -> &[(u32, u32)] {
        self.table.resize(PLACES, (0, 0));
        for (place, read) in self.queued.drain(..) {
            self.table[place] = read;
        }
        &self.table
    }

    /// Notes the keys that a command has read, or corrects the answer of `OBJECT IDLETIME`.
    pub(crate) fn apply(
        &mut self,
        now: Now,
        conn: &Conn,
        (row, keys): (&Spec, &[Bytes]),
        answer: &mut Answer,
    ) {
        let now_s = (now.mono_ns / 1_000_000_000) as u32;
        if !row.has(Flags::READONLY) {
            return;
        }
        // As in Redis, commands such as `TYPE` and `TTL` do not count.
        let is_use =
            !matches!(row.group, Group::Generic | Group::Server) && !conn.client.is_no_touch;
        if is_use || row.name == "TOUCH" {
            for (place, fingerprint) in keys.iter().map(|key| locate(conn, key)) {
                self.queued.push((place, (fingerprint, now_s)));
                if self.queued.len() == QUEUED_MAX {
                    self.updated_table();
                }
            }
        } else if let ("OBJECT|IDLETIME", [key]) = (row.name, keys)
            && let Answer::Reply(Reply::Integer(idle_s)) = answer
            && let (place, fingerprint) = locate(conn, key)
            && let Some((_, read_s)) = self
                .updated_table()
                .get(place)
                .filter(|it| it.0 == fingerprint)
        {
            *idle_s = i64::from(now_s.saturating_sub(*read_s)).min(*idle_s);
        }
    }
}

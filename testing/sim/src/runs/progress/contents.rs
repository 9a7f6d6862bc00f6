//! What the stores hold, against what they should hold and what clients are shown.
//!
//! **Invariants**
//!
//! 1. An expired key is deleted within seconds, also while one replica is sick.
//! 2. `KEYS`, `SCAN` and `DBSIZE` show exactly the keys of a database that nobody writes. Each step
//!    of a `SCAN` may go to another node.
//! 3. After `FLUSHALL`, every record leaves every store, and so does its tombstone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_types::database::{LIBRARIES, client_key, database_of};
use mds_types::{Epoch, Kind, Record};

use super::probes::DATABASES;
use super::sessions::insist;
use crate::checks::oracle::settles_in_time;
use crate::runs::World;
use crate::workloads::redis::reply::Reply;
use crate::world::faults::SECOND_NS;

const EXPIRED_LEAVE: &str = "expired keys are deleted";
const LISTED: &str = "KEYS, SCAN and DBSIZE show the keys of a database";
const DELETED_LEAVE: &str = "deleted data leaves every store";

/// The time to live of the probes' keys that expire.
pub(super) const TTL_MS: u64 = 300;

/// Replicas agree, and garbage has left them, within this time.
const WAIT_NS_MAX: u64 = 90 * SECOND_NS;

/// Requests that clients have given up have ended within this time.
const IN_FLIGHT_NS_MAX: u64 = 3 * SECOND_NS;

/// The `COUNT` of a `SCAN`.
const SCAN_KEYS: usize = 7;

/// The newest record of each key of a database on its replicas, unless that is a tombstone.
pub(super) fn live_keys(world: &World, database: u8, sick: Option<usize>) -> Vec<Record> {
    let mut newest: BTreeMap<Bytes, Record> = BTreeMap::new();
    let healthy = world.machines.iter().filter(|it| Some(it.node) != sick);
    for process in healthy.filter_map(|machine| machine.process.as_ref()) {
        for record in process.all_records().unwrap_or_default() {
            if database_of(&record.key) == Some(database)
                && process.holders(&record.key).contains(&process.node_id())
                && newest
                    .get(&record.key)
                    .is_none_or(|it| record.supersedes(it))
            {
                newest.insert(record.key.clone(), record);
            }
        }
    }
    let is_key = |record: &Record| record.kind() != Kind::Tombstone && !record.is_hidden();
    newest.into_values().filter(is_key).collect()
}

fn expired_key(world: &World, sick: Option<usize>) -> Option<String> {
    DATABASES.into_iter().find_map(|database| {
        let mut keys = live_keys(world, database, sick);
        keys.retain(|record| record.expires_at_ms.is_some());
        let count = keys.len();
        let first = keys.first()?;
        Some(format!(
            "database {database} has {count} expired keys, such as {first:?}"
        ))
    })
}

/// The last key with a time to live has expired some seconds ago.
pub(super) fn check_expired(world: &mut World, sick: usize) {
    if let Some(found) = expired_key(world, Some(sick)) {
        world.violated_progress(EXPIRED_LEAVE, &found);
    }
}

/// Waits until all replicas have verified everything that was written so far. A write with an
/// unknown outcome is then on all of them, or on none.
pub(super) fn await_agreement(world: &mut World) {
    world.run_for(IN_FLIGHT_NS_MAX);
    let goal = world.newest_view().map_or(Epoch(0), |view| view.epoch);
    world.await_no_defect(WAIT_NS_MAX, settles_in_time::INVARIANT, |world| {
        world.behind_in_settling(goal)
    });
}

fn texts(reply: &Reply) -> BTreeSet<String> {
    let Reply::Array(elements) = reply else {
        return BTreeSet::new();
    };
    let text = |element: &Reply| match element {
        Reply::Text(text) => text.clone(),
        other => format!("{other:?}"),
    };
    elements.iter().map(text).collect()
}

/// The keys that a whole `SCAN` returns. None if it does not end within so many steps.
fn scan(world: &mut World, database: u8, steps_max: usize) -> Option<BTreeSet<String>> {
    let (mut cursor, mut keys) = ("0".to_owned(), BTreeSet::new());
    for _ in 0..steps_max {
        let command = format!("SCAN {cursor} COUNT {SCAN_KEYS}");
        let Reply::Array(parts) = insist(world, Some(database), &command) else {
            return None;
        };
        let [Reply::Text(next), found] = &parts[..] else {
            return None;
        };
        keys.extend(texts(found));
        if next == "0" {
            return Some(keys);
        }
        cursor.clone_from(next);
    }
    None
}

pub(super) fn check_listings(world: &mut World) {
    // Keys that were written by a clock that was far ahead expire only then.
    if !world.env.far_clocks.is_empty() {
        return;
    }
    world.await_no_defect(WAIT_NS_MAX, EXPIRED_LEAVE, |world| expired_key(world, None));
    let database = DATABASES[0];
    let name = |record: &Record| String::from_utf8_lossy(&client_key(&record.key)).into_owned();
    let stored: BTreeSet<String> = live_keys(world, database, None).iter().map(name).collect();
    let listed = texts(&insist(world, Some(database), "KEYS *"));
    let size = insist(world, Some(database), "DBSIZE");
    // Tombstones may take steps too.
    let records = world.processes().filter_map(|it| it.all_records().ok());
    let steps_max = records.map(|it| it.len() + 1).max().unwrap_or(1);
    let scanned = scan(world, database, steps_max);
    if listed != stored || scanned.as_ref() != Some(&stored) || size != Reply::count(stored.len()) {
        let detail = format!("{stored:?}, but KEYS {listed:?}, SCAN {scanned:?}, DBSIZE {size:?}");
        world.violated_progress(LISTED, &detail);
    }
    world.env.reached.count("keys listed");
}

pub(crate) fn flush_and_await_empty_stores(world: &mut World) {
    // Future timestamps are collected only when their time has come. They are issued if most clocks
    // are wrong, or by a sole replica that serves while it reaches no other clock.
    let env = &world.env;
    if !env.is_time_agreed || env.had_single_replicas && !env.far_clocks.is_empty() {
        return;
    }
    // Collection passes over a damaged run file. Only a scrub finds the tombstones that it listed.
    if !env.scrubs && env.counts.0.contains_key("run file damaged") {
        return;
    }
    for keyspace in [None, Some(0)] {
        insist(world, keyspace, "FLUSHALL");
    }
    world.await_no_defect(WAIT_NS_MAX, DELETED_LEAVE, |world| {
        world.machines.iter().find_map(|machine| {
            let mut records = machine.process.as_ref()?.all_records().ok()?;
            records.retain(|record| record.key != LIBRARIES);
            let (first, count, node) = (records.first()?, records.len(), machine.node + 1);
            let (key, kind, epoch) = (&first.key, first.kind(), first.epoch);
            Some(format!(
                "node {node} has {count} records, such as the {kind:?} of {key:?} of epoch {epoch}"
            ))
        })
    });
    world.env.reached.count("all stores emptied");
}

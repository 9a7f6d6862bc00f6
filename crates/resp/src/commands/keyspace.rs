//! Keys: whether they are there, for how long, and which there are.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::{Args, Handler, Spec};
use mds_types::database::DATABASE_COUNT;
use mds_types::{FeatureLevel, PartitionId};

use super::{
    Action, Call, Planned, SYNTAX_ERROR, Then, acl, gather_reads, gather_writes, keyed, read,
};
use crate::jobs::cursors::Position;
use crate::jobs::{GatherKind, Job, RandomKey, Scan, Walk, WalkKind};

/// Records that a `SCAN` without `COUNT` reads.
const SCAN_COUNT: usize = 10;

/// Deletes each key once, however often it is named: the number returned is that of keys deleted.
pub(super) fn del(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    if !call.is_cluster() {
        return keyed::run(call, spec);
    }
    let keys: BTreeSet<Bytes> = call
        .command
        .args_from(1)
        .map(Bytes::copy_from_slice)
        .collect();
    gather_writes(call, GatherKind::Delete, keys.into_iter().collect())
}

/// Counts a key as often as it is named.
pub(super) fn exists(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    if !call.is_cluster() {
        return keyed::run(call, spec);
    }
    gather_reads(call, spec, GatherKind::Exists)
}

pub(super) fn type_of(call: &mut Call<'_>) -> Planned {
    read(call.command.share(1), Then::Type)
}

fn run(job: Job) -> Planned {
    Ok(Action::Run(Box::new(job)))
}

fn walk_all(call: &Call<'_>, kind: WalkKind) -> Planned {
    let partitions = u32::from(call.partitions_seen()?);
    run(Job::Walk(Walk::new(kind, 0, partitions)))
}

/// A walk over the one partition that a slot is in.
pub(super) fn walk_slot(kind: WalkKind, partition: PartitionId) -> Planned {
    let first = u32::from(partition.0);
    run(Job::Walk(Walk::new(kind, first, first + 1)))
}

/// The connection's database, if its sequencer can count and flush it.
fn counted_database(call: &Call<'_>) -> Option<u32> {
    let database = call.conn.space.database().map(u32::from);
    database.filter(|_| call.view.level >= FeatureLevel::FLUSH_MARKS)
}

/// A connection with an R of its own asks one replica, which needs no majority.
pub(super) fn dbsize(call: &mut Call<'_>) -> Planned {
    match counted_database(call).filter(|_| call.conn.session.consistency.read_quorum.is_none()) {
        Some(it) => run(Job::Walk(Walk::new(WalkKind::SequencedSize, it, it + 1))),
        None => walk_all(call, WalkKind::Size),
    }
}

pub(super) fn keys(call: &mut Call<'_>) -> Planned {
    walk_all(call, WalkKind::Keys(Bytes::copy_from_slice(call.arg(1))))
}

/// With or without `ASYNC`, the reply comes when no key can be read any more.
pub(super) fn flush(call: &mut Call<'_>, spec: &Spec) -> Planned {
    acl::audit(call, spec.name);
    match call.len() {
        1 => {}
        2 if call.is(1, "ASYNC") || call.is(1, "SYNC") => {}
        _ => return Err(SYNTAX_ERROR.into()),
    }
    if let Some(database) = counted_database(call) {
        let (first, end) = match spec.handler {
            Handler::FlushAll => (0, DATABASE_COUNT.into()),
            _ => (database, database + 1),
        };
        return run(Job::Walk(Walk::new(WalkKind::SequencedFlush, first, end)));
    }
    call.shared.trackers.is_flush_due = true;
    if call.conn.space.database().is_some() && spec.handler == Handler::FlushAll {
        let partitions = u32::from(call.partition_count()?);
        let walk = Walk::new(WalkKind::DeleteDatabases, 0, partitions);
        return run(Job::Walk(walk));
    }
    walk_all(call, WalkKind::Delete)
}

pub(super) fn randomkey(call: &mut Call<'_>) -> Planned {
    let partitions = call.partitions_seen()?;
    run(Job::RandomKey(RandomKey::new(
        partitions,
        call.shared.random.draw(),
    )))
}

pub(super) fn scan(call: &mut Call<'_>) -> Planned {
    const INVALID_CURSOR: &str = "ERR invalid cursor";
    let digits = std::str::from_utf8(call.arg(1)).ok();
    let cursor: u64 = digits
        .filter(|digits| !digits.starts_with('+'))
        .and_then(|digits| digits.parse().ok())
        .ok_or(INVALID_CURSOR)?;
    let mut count = SCAN_COUNT;
    let (mut pattern, mut type_name) = (None, None);
    let mut index = 2;
    while index < call.len() {
        if index + 1 >= call.len() {
            return Err(SYNTAX_ERROR.into());
        }
        if call.is(index, "COUNT") {
            let number = call.integer(index + 1)?;
            count = usize::try_from(number)
                .ok()
                .filter(|count| *count > 0)
                .ok_or(SYNTAX_ERROR)?;
        } else if call.is(index, "MATCH") {
            pattern = Some(Bytes::copy_from_slice(call.arg(index + 1)));
        } else if call.is(index, "TYPE") {
            type_name = Some(index + 1);
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        index += 2;
    }

    let partition_count = call.partitions_seen()?;
    let position = Position::decode(cursor, partition_count).ok_or(INVALID_CURSOR)?;
    let mut scan = Scan::new(position, partition_count, count);
    if let Some(pattern) = pattern {
        scan.set_pattern(pattern);
    }
    if let Some(index) = type_name {
        scan.set_type(call.arg(index));
    }
    run(Job::Scan(scan))
}

//! Keys: whether they are there, for how long, and which there are.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::{Args, Handler, Spec, check_flush};
use mds_types::PartitionId;

use super::cluster::listed_elsewhere;
use super::strings::words_of;
use super::{Action, Call, Planned, SYNTAX_ERROR, acl, gather_reads, gather_writes, keyed};
use crate::jobs::cursors::Position;
use crate::jobs::{GatherKind, Job, RandomKey, Scan, Walk, WalkKind};

/// Records that a `SCAN` without `COUNT` reads.
const SCAN_COUNT: usize = 10;

/// Deletes each key once, however often it is named: the number returned is that of keys deleted.
pub(super) fn del(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    if !call.is_cluster() || call.len() == 2 && keyed::is_linearizable(call) {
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

/// A walk over these partitions, or over these databases.
fn walk(kind: WalkKind, first: u32, end: u32) -> Planned {
    Ok(Action::run(Job::Walk(Walk::new(kind, first, end))))
}

fn list_all(call: &Call<'_>, kind: WalkKind) -> Planned {
    let mut walk = Walk::new(kind, 0, call.partitions_seen()?.into());
    walk.skipped = listed_elsewhere(call);
    Ok(Action::run(Job::Walk(walk)))
}

/// A walk over the one partition that a slot is in.
pub(super) fn walk_slot(kind: WalkKind, partition: PartitionId) -> Planned {
    let first = u32::from(partition.0);
    walk(kind, first, first + 1)
}

/// A connection with an R of its own asks one replica, which needs no majority.
pub(super) fn dbsize(call: &mut Call<'_>) -> Planned {
    match call
        .conn
        .space
        .database()
        .map(u32::from)
        .filter(|_| call.conn.session.consistency.read_quorum.is_none())
    {
        Some(it) => walk(WalkKind::SequencedSize, it, it + 1),
        None => list_all(call, WalkKind::Size),
    }
}

pub(super) fn keys(call: &mut Call<'_>) -> Planned {
    list_all(call, WalkKind::Keys(Bytes::copy_from_slice(call.arg(1))))
}

/// With or without `ASYNC`, the reply comes when no key can be read any more.
pub(super) fn flush(call: &mut Call<'_>, spec: &Spec) -> Planned {
    acl::audit(call, spec.name);
    check_flush(&words_of(call))?;
    if let Some(database) = call.conn.space.database().map(u32::from) {
        let (first, end) = match spec.handler {
            Handler::FlushAll => (0, call.view.databases.get().into()),
            _ => (database, database + 1),
        };
        let deferred = call.conn.transaction.deferred.as_ref();
        let begun = deferred.and_then(|deferred| deferred.flushall);
        let flushed = deferred.and_then(|deferred| deferred.already_flushed());
        let has_id = spec.handler == Handler::FlushAll;
        let flushall = has_id.then(|| begun.unwrap_or_else(|| call.shared.random.draw()));
        let mut walk = Walk::new(WalkKind::SequencedFlush { flushall }, first, end);
        walk.skipped.extend(flushed.map(u16::from));
        return Ok(Action::run(Job::Walk(walk)));
    }
    call.shared.trackers.is_flush_due = true;
    walk(
        WalkKind::FlushClusterPort,
        0,
        call.partitions_seen()?.into(),
    )
}

pub(super) fn randomkey(call: &mut Call<'_>) -> Planned {
    let partitions = call.partitions_seen()?;
    let ranges = call.shared.key_ranges.of(call.conn.space, partitions);
    let job = RandomKey::new(ranges, call.shared.random.draw(), call.now);
    Ok(Action::run(Job::RandomKey(job)))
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
    for index in (2..call.len()).step_by(2) {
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
            type_name = Some(Bytes::copy_from_slice(call.arg(index + 1)));
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }

    let partition_count = call.partitions_seen()?;
    let position = Position::decode(cursor, partition_count).ok_or(INVALID_CURSOR)?;
    let mut scan = Scan::new(position, partition_count, count);
    (scan.pattern, scan.type_name) = (pattern, type_name);
    scan.skipped = listed_elsewhere(call);
    Ok(Action::run(Job::Scan(scan)))
}

//! The order of a connection's commands in a database that has a sequencer.
//!
//! The sequencer runs a node's commands in the order in which they were submitted, so a pipeline
//! is submitted at once. A read of one key that comes on its own takes a quorum read instead.
//! The reads of the replica port all take the sequencer's route, and this node runs them in order.
//!
//! **Invariant**: while a connection has a request in flight that does not go through the sequencer
//! of its database, it has no other. Reads with an R of the connection's own choice are exempt
//! among themselves.

use bytes::Bytes;
use mds_exec::Program;
use mds_node::api::Op;
use mds_types::planted;

use super::action::{Action, Then};
use super::hazards::Access;
use crate::connection::Conn;
use crate::jobs::Job;

/// The database of a connection, if a sequencer orders its commands.
pub(crate) fn sequenced(conn: &Conn) -> Option<u8> {
    conn.space
        .database()
        .filter(|_| !planted!(PipelineOrderedByKey))
}

fn has_own_quorum(conn: &Conn) -> bool {
    conn.session.consistency.read_quorum.is_some() && !conn.session.allows_stale
}

/// Has the sequencer of `database` do an action, if it can and should.
pub(crate) fn through_sequencer(conn: &Conn, database: u8, action: Action) -> Action {
    let is_weak = has_own_quorum(conn);
    let is_pipelined =
        !conn.input.bytes.is_empty() || conn.hazards.is_busy() || conn.session.allows_stale;
    let access = Access::Ordered(database);
    match action {
        Action::Ask {
            op: Op::Get { .. }, ..
        } if is_weak || !is_pipelined => action,
        // The string may be in pages, which have to be read at the same moment.
        Action::Ask {
            key,
            then: Then::Command(program),
            ..
        } => read(vec![key], *program, access),
        Action::Ask { op, key, then, .. } => Action::Ask {
            op,
            key,
            access,
            then,
        },
        Action::Run(job) if !is_weak && (is_pipelined || job.only_read().is_none()) => match *job {
            Job::Snapshot(snapshot) if snapshot.names_keys() => {
                let (keys, program) = snapshot.into_parts();
                read(keys, program, access)
            }
            job => Action::Run(Box::new(job)),
        },
        action => action,
    }
}

fn read(keys: Vec<Bytes>, program: Program, access: Access) -> Action {
    Action::Ask {
        key: keys[0].clone(),
        op: Op::Update {
            keys: keys.clone(),
            program,
        },
        access,
        then: Then::Read(keys),
    }
}

/// Whether an action of a connection with a sequencer has to wait, whatever its keys are.
pub(crate) fn has_to_wait(conn: &Conn, database: u8, action: &Action) -> Option<bool> {
    let is_weak = has_own_quorum(conn) && conn.hazards.are_all(Access::Read);
    match action {
        Action::Exec(queue, _) if queue.is_one_request(!has_own_quorum(conn)) => {
            Some(!conn.hazards.allows_all(&[], Access::Ordered(database)))
        }
        Action::Ask {
            access: Access::Ordered(_),
            ..
        } => None,
        Action::Ask { .. } if is_weak => None,
        Action::Run(job) if is_weak && job.only_read().is_some() => None,
        Action::Ask { .. } | Action::Run(_) => Some(conn.hazards.is_busy()),
        _ => None,
    }
}

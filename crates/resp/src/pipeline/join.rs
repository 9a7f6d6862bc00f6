//! Consecutive short commands of a pipeline go to their database's sequencer as one request.
//!
//! They are then throttled, routed and answered together. Additions to one key also become one
//! program, which the sequencer numbers and loads once.
//!
//! **Invariants**
//!
//! 1. The request is submitted before any other action of the connection starts. So the pipeline
//!    keeps its order, and all commands of a request have the same database and quorums.
//! 2. Each command has its own reply. A refusal of the core is shared only by additions to one key.
//! 3. The request stays in flight until all of its commands are answered.

use mds_commands::Flags;
use mds_exec::{Program, Transaction};
use mds_node::api::{Now, Op, Outcome, PipelinedOp, Request, RequestError, RequestOptions, Submit};

use super::action::{Action, Then};
use super::hazards::Access;
use super::results::Asked;
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::front::{Pending, RespFront};
use crate::limits::throttle::bytes_of;
use crate::slab::Key;

/// A request takes no further command once it has so many bytes, as the throttle counts them. That
/// is some hundred commands at most, and a small part of the smallest window.
const REQUEST_BYTES: usize = 16 * 1024;

/// A longer command is a request of its own.
const COMMAND_BYTES_MAX: usize = 4 * 1024;

/// A request begins with room for so many commands.
const COMMANDS_RESERVED: usize = 16;

/// The additions of one program, and the words of each. The data thread runs it without a worker.
const ADDITIONS_MAX: usize = 32;
const ADDITION_WORDS_MAX: usize = 32;

/// Commands that are in flight as one request.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) conn: Key,
    /// One for each operation of the request, until that is answered.
    asked: Vec<Option<Asked>>,
    unanswered: usize,
}

/// The request that further commands may still join.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    conn: Key,
    database: u8,
    options: RequestOptions,
    ops: Vec<PipelinedOp>,
    asked: Vec<Option<Asked>>,
    /// The additions that follow the last operation, on its key.
    additions: Vec<Program>,
    bytes: usize,
}

/// The program of an operation that only adds to one key.
fn addition_of<'a>(op: &'a Op, then: &Then) -> Option<&'a Program> {
    let (Op::Update { program, .. }, Then::Updated(_)) = (op, then) else {
        return None;
    };
    let spec = program.spec()?;
    let adds = spec.has(Flags::BATCH) && spec.has(Flags::DENYOOM);
    (adds && program.words().len() <= ADDITION_WORDS_MAX).then_some(program)
}

/// The bytes that an action would add to a request. `None` if it cannot join one.
pub(super) fn bytes_to_join(action: &Action) -> Option<usize> {
    match action {
        Action::Ask {
            op: op @ (Op::Get { .. } | Op::Put { .. } | Op::Update { .. }),
            access: Access::Ordered(_),
            ..
        } => Some(bytes_of(op)).filter(|bytes| *bytes <= COMMAND_BYTES_MAX),
        _ => None,
    }
}

impl OpenRequest {
    fn add(&mut self, conn: &mut Conn, op: Op, asked: Asked) {
        if let Some(program) = addition_of(&op, &asked.then)
            && let (Some(last_op), Some(Some(last))) = (self.ops.last(), self.asked.last_mut())
            && last.key == asked.key
            && addition_of(&last_op.op, &last.then).is_some()
            && self.additions.len() + 1 < ADDITIONS_MAX
        {
            self.additions.push(program.clone());
            return last.sharing.push((asked.slot, asked.then));
        }
        self.end_additions();
        (conn.hazards).enter(std::slice::from_ref(&asked.key), asked.access);
        // An operation on keys names no partition.
        let partition_count = 1;
        self.ops.push(PipelinedOp {
            op: asked.space.inner(op, partition_count),
            is_read_command: asked.then.is_read_command(),
            has_ttl: asked.then.has_ttl(),
        });
        self.asked.push(Some(asked));
    }

    /// Moves the additions into the last operation.
    fn end_additions(&mut self) {
        if !self.additions.is_empty()
            && let Some(last) = self.ops.last_mut()
            && let Op::Update { program, .. } = &mut last.op
        {
            let commands = std::iter::once(program.clone()).chain(self.additions.drain(..));
            *program = Transaction::batch(commands.collect()).into();
        }
    }
}

impl RespFront {
    /// Adds an action of [so many bytes](bytes_to_join) to the open request, or opens one.
    pub(super) fn join(
        &mut self,
        now: Now,
        conn_key: Key,
        action: Action,
        bytes: usize,
        core: &mut dyn Submit,
    ) {
        let Action::Ask {
            op,
            key,
            access: access @ Access::Ordered(database),
            then,
        } = action
        else {
            unreachable!("only a request for a sequencer can be joined");
        };
        let Some(conn) = self.conns.get_mut(conn_key) else {
            return;
        };
        let open = self.coalescer.open.get_or_insert_with(|| OpenRequest {
            conn: conn_key,
            database,
            options: RequestOptions {
                connection: conn.id,
                ..conn.session.options(&op)
            },
            ops: Vec::with_capacity(COMMANDS_RESERVED),
            asked: Vec::with_capacity(COMMANDS_RESERVED),
            additions: Vec::new(),
            bytes: 0,
        });
        let asked = Asked {
            slot: conn.reserve_slot(),
            key,
            space: Space::Database(database),
            access,
            then,
            sharing: Vec::new(),
        };
        open.add(conn, op, asked);
        open.bytes += bytes;
        if open.bytes >= REQUEST_BYTES || open.ops.len() >= self.shared.throttle.joined_max() {
            self.submit_coalesced(now, core);
        }
    }

    /// Puts the open request behind the others that are to be submitted.
    pub(super) fn close_open_request(&mut self) {
        let Some(mut open) = self.coalescer.open.take() else {
            return;
        };
        open.end_additions();
        let pending = self.pending.insert(Pending::Joined(Joined {
            conn: open.conn,
            unanswered: open.asked.len(),
            asked: open.asked,
        }));
        let request = Request {
            op: Op::Pipeline {
                database: open.database,
                ops: open.ops,
            },
            options: open.options,
        };
        self.coalescer.requests.push((pending, request));
    }

    /// Answers consecutive commands of a request, from the one with the index `first`.
    pub(crate) fn on_joined_results(
        &mut self,
        now: Now,
        pending: Key,
        first: usize,
        results: Vec<Result<Outcome, RequestError>>,
        core: &mut dyn Submit,
    ) {
        let Some(Pending::Joined(joined)) = self.pending.get_mut(pending) else {
            return;
        };
        let conn = joined.conn;
        joined.unanswered -= results.len();
        let answered = if joined.unanswered == 0 {
            let rest = std::mem::take(&mut joined.asked);
            self.pending.remove(pending);
            let is_success = results.iter().all(Result::is_ok);
            self.shared.throttle.on_done(now, pending, is_success, core);
            rest
        } else {
            let part = joined.asked[first..].iter_mut().take(results.len());
            part.map(Option::take).collect()
        };
        for (asked, result) in answered.into_iter().flatten().zip(results) {
            if matches!(result, Err(RequestError::Unavailable { .. })) {
                self.on_no_quorum(now, Some(conn), core);
            }
            self.on_result(now, conn, asked, result, core);
        }
        self.resume(now, conn, core);
    }
}

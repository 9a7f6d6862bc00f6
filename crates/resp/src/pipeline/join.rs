//! Consecutive small additions to one key of a database go to its sequencer as one request.
//!
//! They are then routed, numbered and answered once. Commands on different keys are not joined: a
//! request is refused as a whole if one of its keys is closed or unreadable, and it cannot be split
//! and sent again, because later commands are already on their way.
//!
//! **Invariants**
//!
//! 1. A command joins only the request directly before it, so the pipeline keeps its order.
//! 2. Each command has its own reply. An error of the request is the reply to all.
//! 3. Arguments and replies are short, so the request stays far below every limit.

use bytes::Bytes;
use mds_commands::Flags;
use mds_exec::{Program, Transaction};
use mds_node::api::{Op, Submit};
use mds_types::FeatureLevel;

use super::action::{Action, Then};
use super::coalesce::Coalescer;
use super::hazards::Access;
use crate::front::{Pending, RespFront};
use crate::slab::Key;

/// The commands of one request. The data thread runs it without a worker.
const COMMANDS_MAX: usize = 32;

/// The limits of a command that is joined.
const WORDS_MAX: usize = 32;
const BYTES_MAX: usize = 1024;

fn is_small_addition(program: &Program) -> bool {
    let adds = program
        .spec()
        .is_some_and(|spec| spec.has(Flags::BATCH) && spec.has(Flags::DENYOOM));
    adds && program.words().len() <= WORDS_MAX && program.bytes() <= BYTES_MAX
}

impl RespFront {
    /// Adds a command to the request before it, if it can. Returns whether it has.
    pub(super) fn join(&mut self, conn: Key, action: &Action, core: &dyn Submit) -> bool {
        let Coalescer {
            requests, joined, ..
        } = &mut self.coalescer;
        // The batch was ended before its first update, so a longer one ends with something else.
        if let [(pending, request)] = &requests[..]
            && let Op::Update { program: first, .. } = &request.op
            && let Some((key, program, then)) = ordered_update(action)
            && let Some(Pending::Single {
                key: first_key,
                sharing,
                ..
            }) = self.pending.get_mut(*pending)
            && key == first_key
            && joined.len() + 1 < COMMANDS_MAX
            && is_small_addition(first)
            && is_small_addition(program)
            && core.view().level >= FeatureLevel::JOINED_WRITES
            && let Some(conn) = self.conns.get_mut(conn)
        {
            joined.push(program.clone());
            sharing.push((conn.reserve_slot(), then.clone()));
            return true;
        }
        false
    }
}

fn ordered_update(action: &Action) -> Option<(&Bytes, &Program, &Then)> {
    match action {
        Action::Ask {
            op: Op::Update { program, .. },
            access: Access::Ordered(_),
            then: then @ Then::Updated(_),
            key,
        } => Some((key, program, then)),
        _ => None,
    }
}

impl Coalescer {
    /// Moves the joined commands into the first request.
    pub(super) fn end_join(&mut self) {
        if !self.joined.is_empty()
            && let Some((_, request)) = self.requests.first_mut()
            && let Op::Update { program, .. } = &mut request.op
        {
            let commands = std::iter::once(program.clone()).chain(self.joined.drain(..));
            *program = Transaction::batch(commands.collect()).into();
        }
    }
}

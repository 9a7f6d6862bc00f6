//! Consecutive commands of one client that arrive as one request.
//!
//! The request is routed once. Each command still has its own number at the sequencer, so a run may
//! end between two of them, and a takeover repeats only those that are unanswered.
//!
//! **Invariants**
//!
//! 1. Each command has exactly one result, the one that it would have had as a request of its own.
//!    A closed or unreadable key therefore fails no other command.
//! 2. No result waits for a later one. The request is answered in parts, usually in a single one.

use mds_dynamo::Core;
use mds_dynamo::coordinator::OpKind;
use mds_dynamo::coordinator::write::PlainWrite;

use super::command::Answer;
use super::{Action, Command, Origin};
use crate::api::{Now, Op, Outcome, PipelinedOp, RequestError, RequestOptions, Tag};
use crate::layers::Layers;
use crate::loading::refusal_of_key;

/// The place of a command in its request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(super) tag: Tag,
    index: usize,
    /// The commands of the request.
    count: usize,
    kind: OpKind,
    started: Now,
}

fn kind_of(pipelined: &PipelinedOp) -> OpKind {
    match pipelined.op {
        Op::Put { .. } => OpKind::Put,
        Op::Update { .. } if !pipelined.is_read_command => OpKind::Update,
        _ => OpKind::Get,
    }
}

fn command_of(pipelined: PipelinedOp) -> Result<Command, RequestError> {
    let command = match pipelined.op {
        Op::Get { key } => Command::new(vec![key], Action::Get),
        Op::Update { keys, program } => Command::new(keys, Action::Run(program)),
        Op::Put {
            key,
            value,
            expires_at_ms,
        } => {
            let content = PlainWrite {
                value: Some(value),
                expires_at_ms,
            };
            let retry_of = None;
            Command::new(vec![key], Action::Write { content, retry_of })
        }
        _ => {
            let why = "this operation cannot be part of a pipeline";
            return Err(RequestError::BadRequest(why.to_owned()));
        }
    };
    Ok(Command {
        is_pipelined: true,
        is_read_command: pipelined.is_read_command,
        has_ttl: pipelined.has_ttl,
        ..command
    })
}

impl Layers {
    /// Submits the commands of an [`Op::Pipeline`], in their order.
    pub(crate) fn sequence_pipeline(
        &mut self,
        core: &mut Core,
        now: Now,
        database: u8,
        ops: Vec<PipelinedOp>,
        options: &RequestOptions,
        tag: Tag,
    ) {
        let deadline_ns = now.mono_ns + core.config.timeout_ns(options.timeout_ms);
        let is_patient = options.timeout_ms.is_none();
        let coordinating = core.coordinating();
        let count = ops.len();
        for (index, pipelined) in ops.into_iter().enumerate() {
            if self.keyspace.delayed.is_active() {
                self.apply_backpressure(core, now, &pipelined.op, tag);
            }
            let position = Position {
                tag,
                index,
                count,
                kind: kind_of(&pipelined),
                started: now,
            };
            let submitted = command_of(pipelined).and_then(|mut command| {
                command.connection = options.connection;
                command.allows_stale = options.allows_stale;
                let mut keys = command.keys.iter();
                let refusal = keys.find_map(|key| refusal_of_key(&core.view, key, None));
                self.admit(core, now, refusal, None)?;
                coordinating.clone()?;
                let mut deadline_ns = deadline_ns;
                match &command.action {
                    Action::Write { content, .. } => {
                        super::requests::check_write(core, now, content, options)?;
                        command.write_quorum = core.rings.w_of_batch(options.write_quorum);
                    }
                    // A read may wait while the store merges a large batch.
                    Action::Get if is_patient => deadline_ns += core.links.transfer_ns(),
                    _ => {}
                }
                let request = (database, Origin::Pipeline(position), command);
                self.sequence(core, now, request, (deadline_ns, is_patient))
            });
            if let Err(error) = submitted {
                self.answer_in_pipeline(core, now, position, Err(error));
            }
        }
    }

    /// Adds the result of a command to that of the one before it, or begins a part with it.
    pub(super) fn answer_in_pipeline(
        &mut self,
        core: &mut Core,
        now: Now,
        position: Position,
        answer: Answer,
    ) {
        let result = match position.kind {
            OpKind::Get => self.outcome_of_read(core, position.started, now, answer),
            OpKind::Put => answer.map(|done| Outcome::Written {
                version: done.version,
                acked: core.rings.config().write_quorum,
            }),
            _ => answer.map(|done| Outcome::Updated {
                reply: done.reply,
                version: done.version,
            }),
        };
        let latency_ns = now.mono_ns.saturating_sub(position.started.mono_ns);
        (core.stats).count(position.kind, latency_ns, result.as_ref().err());
        if let Some((tag, Ok(Outcome::Pipeline { first, results }))) = self.done.last_mut()
            && *tag == position.tag
            && *first + results.len() == position.index
        {
            return results.push(result);
        }
        let first = position.index;
        let mut results = Vec::with_capacity(position.count - first);
        results.push(result);
        let part = Outcome::Pipeline { first, results };
        self.done.push((position.tag, Ok(part)));
    }
}

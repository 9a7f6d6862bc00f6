//! The requests of this node's clients that go to a sequencer.

use bytes::Bytes;
use mds_commands::Reply;
use mds_dynamo::Core;
use mds_dynamo::coordinator::write::{PlainWrite, Write};
use mds_types::database::database_of;

use super::sizes::SizeRequest;
use super::{Action, Command, Origin};
use crate::api::{FRONT_RESP, Now, Op, Request, RequestError, RequestOptions, Tag};
use crate::layers::Layers;
use crate::paxos::Caller;

/// The database whose sequencer has to run a request other than a plain write. A read on its own
/// takes a quorum read.
pub(crate) fn sequencer_of(request: &Request) -> Option<u8> {
    match &request.op {
        Op::Get { key } if request.options.is_pipelined || request.options.allows_stale => {
            database_of(key)
        }
        Op::Update { keys, .. } => database_of(keys.first()?),
        Op::Flush { database, .. } | Op::Size { database } => Some(*database),
        _ => None,
    }
}

fn client_command(keys: Vec<Bytes>, action: Action, options: &RequestOptions) -> Command {
    Command {
        is_pipelined: options.is_pipelined,
        is_read_command: options.is_read_command,
        allows_stale: options.allows_stale,
        connection: options.connection,
        ..Command::new(keys, action)
    }
}

/// Checks what the sequencer cannot check of a plain write.
pub(super) fn check_write(
    core: &Core,
    now: Now,
    content: &PlainWrite,
    options: &RequestOptions,
) -> Result<(), RequestError> {
    core.check_write(content, options)?;
    if content.expires_at_ms.is_some() {
        // The expiry was computed by this node's clock.
        core.time.check_for_expiry(now, now, &core.links)?;
    }
    Ok(())
}

impl Layers {
    /// Submits a request for which [`sequencer_of`] has returned this database.
    pub(crate) fn sequence_request(
        &mut self,
        core: &mut Core,
        now: Now,
        database: u8,
        request: Request,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        core.coordinating()?;
        let (options, started_ns) = (&request.options, now.mono_ns);
        let is_patient = options.timeout_ms.is_none();
        let reader = Origin::Reader { tag, started: now };
        let client = Origin::Caller(Caller::Client { tag, started_ns }, None);
        let (origin, keys, action) = match request.op {
            Op::Get { key } => (reader, vec![key], Action::Get),
            Op::Update { keys, program } if options.is_read_command => {
                (reader, keys, Action::Run(program))
            }
            Op::Update { keys, program } => (client, keys, Action::Run(program)),
            Op::Flush { flushall, .. } => {
                let load = options.load;
                (client, Vec::new(), Action::Flush { load, flushall })
            }
            _ => {
                let size = SizeRequest {
                    database,
                    tag,
                    started_ns,
                    deadline_ns,
                    is_patient,
                };
                (Origin::Size(size), Vec::new(), Action::Size)
            }
        };
        let command = client_command(keys, action, options);
        self.sequence(
            core,
            now,
            (database, origin, command),
            (deadline_ns, is_patient),
        )
    }

    /// Submits a plain write.
    pub(crate) fn sequence_write(
        &mut self,
        core: &mut Core,
        now: Now,
        database: u8,
        mut write: Write,
    ) -> Result<(), RequestError> {
        core.coordinating()?;
        check_write(core, now, &write.content, &write.options)?;
        let (mut token, mut retry_of) = (None, None);
        // Only HTTP clients can repeat a write with a retry token.
        if write.writer.tag().is_some_and(|it| it.front != FRONT_RESP) {
            if let Some(seen) = write.options.seen {
                core.observe_client(now, seen)?;
            }
            let Some(stamped) = core.stamp_write(now, &write)? else {
                return self.keep_unstamped(core, now, write);
            };
            token = Some(stamped.token(&write));
            retry_of = (!stamped.is_new).then_some(stamped.version);
            write.content.expires_at_ms = stamped.expires_at_ms;
        }
        let (caller, options) = (Caller::from(write.writer), &write.options);
        if let Some(version) = core.request_ids.written(options.request_id) {
            self.reply(core, now, caller, Ok((Reply::Ok, version)));
            return Ok(());
        }
        let action = Action::Write {
            content: write.content,
            retry_of,
        };
        let mut command = client_command(vec![write.key], action, options);
        command.write_quorum = core.rings.w_of_batch(options.write_quorum);
        command.has_ttl = options.has_ttl;
        let request = (database, Origin::Caller(caller, token), command);
        self.sequence(
            core,
            now,
            request,
            (write.deadline_ns, options.timeout_ms.is_none()),
        )
    }
}

//! The requests of this node's clients that go to a sequencer.

use bytes::Bytes;
use mds_commands::Reply;
use mds_protocol::quorum::check_quorum;
use mds_types::database::DATABASE_COUNT;
use mds_types::{FeatureLevel, planted};

use super::sizes::SizeRequest;
use super::{Action, Command, Origin};
use crate::api::{FRONT_RESP, Now, Op, Request, RequestError, Tag};
use crate::core::Core;
use crate::core::paxos::Caller;
use crate::core::requests::OpKind;

impl Core {
    /// The database whose sequencer has to run a request. A read on its own takes a quorum read.
    pub(in crate::core) fn sequencer_of(&self, request: &Request) -> Option<u8> {
        self.sequenced(match &request.op {
            Op::Put { .. } if planted!(WeakWritePassesSequencer) => return None,
            Op::Put { key, .. } | Op::Delete { key } => key,
            Op::Get { key } if request.options.is_pipelined => key,
            Op::Update { keys, .. } => keys.first()?,
            Op::Flush { database } | Op::Size { database } => {
                let is_known = self.view.level >= FeatureLevel::FLUSH_MARKS;
                return Some(*database).filter(|it| is_known && *it < DATABASE_COUNT);
            }
            _ => return None,
        })
    }

    pub(in crate::core) fn begin_sequenced(
        &mut self,
        now: Now,
        (database, request): (u8, Request),
        tag: Tag,
        deadline_ns: u64,
    ) {
        let started_ns = now.mono_ns;
        let (is_pipelined, is_patient) = (
            request.options.is_pipelined,
            request.options.timeout_ms.is_none(),
        );
        let is_read_command = request.options.is_read_command;
        let kind = OpKind::of(&request.op).unwrap_or(OpKind::Update);
        let client = Origin::Caller(Caller::Client { tag, started_ns }, None);
        let prepared = self.coordinating().and_then(|()| match request.op {
            Op::Get { key } => {
                let origin = Origin::Reader { tag, started: now };
                Ok(Some((origin, Command::new(vec![key], Action::Get))))
            }
            Op::Update { keys, program } => {
                let origin = match is_read_command {
                    true => Origin::Reader { tag, started: now },
                    false => client,
                };
                Ok(Some((origin, Command::new(keys, Action::Run(program)))))
            }
            Op::Flush { .. } => Ok(Some((client, Command::new(Vec::new(), Action::Flush)))),
            Op::Size { .. } => {
                let origin = Origin::Size(SizeRequest {
                    database,
                    tag,
                    started_ns,
                    deadline_ns,
                    is_patient,
                });
                Ok(Some((origin, Command::new(Vec::new(), Action::Size))))
            }
            _ => self.plain_write(now, request, (tag, kind), deadline_ns),
        });
        let submitted = prepared.and_then(|prepared| {
            let Some((origin, mut command)) = prepared else {
                return Ok(());
            };
            (command.is_pipelined, command.is_read_command) = (is_pipelined, is_read_command);
            self.sequence(now, (database, origin, command), (deadline_ns, is_patient))
        });
        if let Err(error) = submitted {
            self.finish_kind(now, started_ns, kind, tag, Err(error));
        }
    }

    /// The command for a plain write. `None` if it has been answered, or waits for the clock.
    fn plain_write(
        &mut self,
        now: Now,
        request: Request,
        (tag, kind): (Tag, OpKind),
        deadline_ns: u64,
    ) -> Result<Option<(Origin, Command)>, RequestError> {
        let (key, value, mut expires_at_ms) = match &request.op {
            Op::Put {
                key,
                value,
                expires_at_ms,
            } => (key.clone(), Some(value.clone()), *expires_at_ms),
            Op::Delete { key } => (key.clone(), None, None),
            _ => return Ok(None),
        };
        let options = &request.options;
        self.config
            .check_value(value.as_ref().map_or(0, Bytes::len))?;
        if let Some(asked) = options.write_quorum {
            check_quorum("w", asked, self.rings.config().replicas)
                .map_err(|error| RequestError::BadRequest(error.to_string()))?;
        }
        if expires_at_ms.is_some() {
            // The expiry was computed here, and the sequencer cannot check it.
            self.time.check_for_expiry(now, now, &self.links)?;
        }
        let caller = Caller::Writer {
            tag,
            kind,
            started_ns: now.mono_ns,
            request_id: options.request_id,
        };
        let (earlier, write_quorum) = (
            self.request_ids.find(options.request_id),
            options.write_quorum,
        );
        let has_ttl = options.has_ttl;
        let is_retry = earlier.is_some() || options.stamp.is_some();
        // Only HTTP clients can repeat a write with a retry token.
        let mut token = None;
        if tag.front != FRONT_RESP {
            if let Some(seen) = options.seen {
                self.observe_client(now, seen)?;
            }
            let Some(stamped) = self.stamp(now, &request, expires_at_ms)? else {
                return self.await_mark(request, tag, deadline_ns).map(|()| None);
            };
            (token, expires_at_ms) = (Some(stamped.0), stamped.1);
        }
        if let Some(Some(version)) = earlier {
            self.reply(now, caller, Ok((Reply::Ok, version)));
            return Ok(None);
        }
        let write = Action::Write {
            value,
            expires_at_ms,
            retry_of: token.filter(|_| is_retry).map(|token| token.version),
        };
        let command = Command {
            write_quorum: write_quorum.unwrap_or(0),
            has_ttl,
            ..Command::new(vec![key], write)
        };
        Ok(Some((Origin::Caller(caller, token), command)))
    }
}

//! What a command wants done, and what its answer becomes.

use bytes::Bytes;
use mds_commands::{Found, Property, Reply, WRONG_TYPE, WorkingSet, type_name};
use mds_exec::Program;
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_node::front::{Errand, RdbRequest};
use mds_node::wire::Publish;
use mds_types::{Body, Collection};

use super::answer::{Answer, error_reply};
use super::hazards::Access;
use crate::commands::config::Changes;
use crate::commands::{Listening, OffsetReply, Queue};
use crate::connection::space::Space;
use crate::jobs::{Job, Snapshot};
use crate::nodes::requests::ToAllNodes;
use crate::reply::Protocol;

/// What a command wants done.
#[derive(Debug)]
pub(crate) enum Action {
    /// The answer is known.
    Answer(Answer),
    /// Say OK and close.
    Quit,
    /// Have each node do its part.
    AskAllNodes(Box<ToAllNodes>),
    /// Become a monitor, when all before it is answered.
    Monitor,
    /// Stop the node, when all before it is answered. There is no reply.
    Shutdown,
    /// Leave the connection to the shell for an RDB file, when all before it is answered.
    SendRdb(Box<RdbRequest>),
    /// Reply with the offset of the replica's link, once that includes all before it.
    AwaitOffset(OffsetReply),
    /// Reply when the Redis replica has all before it, or after so many milliseconds.
    AwaitReplica(Option<u64>),
    /// One request.
    Ask {
        op: Op,
        key: Bytes,
        access: Access,
        then: Then,
    },
    /// Several requests.
    Run(Box<Job>),
    /// These commands as one, when all before them are answered; a vote's result has so many
    /// replicas at least.
    Exec(Box<Queue>, u8),
    /// Begin or end to listen, when all before it is answered.
    Listen(Listening),
    /// Hand a message out, when all before it is answered.
    Publish(Publish),
    /// Apply a `CONFIG SET`, when all before it is answered.
    Configure(Box<Changes>),
    /// Have this done elsewhere, when all before it is answered.
    Errand(Errand, AfterErrand),
}

impl Action {
    pub(crate) fn run(job: Job) -> Action {
        Action::Run(Box::new(job))
    }
}

/// What its client hears when an errand is done.
#[derive(Debug)]
pub(crate) enum AfterErrand {
    /// What there is to say of it.
    Ok,
    /// Who it talks to, in this protocol from now on. It may have a name for itself.
    Greet(Protocol, Option<Bytes>),
    /// OK, when the other changes of its `CONFIG SET` are applied too.
    Configure(Box<Changes>),
    /// This status.
    Say(&'static str),
    /// Nothing: the node stops.
    Shutdown,
}

/// How the answer to a single request becomes a reply.
#[derive(Clone, Debug)]
pub(crate) enum Then {
    /// The value, or null.
    Value,
    /// OK. `has_ttl`: the write's expiry was given as a duration.
    Written { has_ttl: bool },
    /// What it is.
    Type,
    /// What this command, which only reads, says of it.
    Command(Box<Program>),
    /// What is asked of it, or null.
    Property(Property),
    /// This access frequency, or null.
    Frequency(u8),
    /// What a vote has answered, whose result so many replicas have at least.
    Updated(u8),
    /// What the sequencer has answered to a command that only reads these keys.
    Read(Vec<Bytes>),
    /// OK: what is there is remembered, with whose keys it belongs to.
    Watching(Space),
}

/// As long as Redis lets a value become (`proto-max-bulk-len`): bits behind that are no bits.
const BYTES_MAX: usize = 512 * 1024 * 1024;

/// What a key holds, by what a read says of it.
pub(crate) fn body_of(collection: Option<Collection>, value: Bytes) -> Body {
    match collection {
        Some(collection) => Body::Collection(collection, value),
        None => Body::Value(value),
    }
}

impl Then {
    /// Whether a sequencer may evaluate the command, and return only its reply.
    pub(crate) fn is_read_command(&self) -> bool {
        matches!(self, Then::Value | Then::Read(_))
    }

    /// Whether it is a write whose expiry was given as a duration.
    pub(crate) fn has_ttl(&self) -> bool {
        matches!(self, Then::Written { has_ttl: true })
    }

    /// Whether the request is a client's own look at a key.
    pub(crate) fn looks_up(&self) -> bool {
        matches!(
            self,
            Then::Value | Then::Type | Then::Command(_) | Then::Property(_)
        )
    }

    /// The job that takes over if the read has found a paged string, and the reply may need its
    /// pages.
    pub(crate) fn job_for_pages(
        &self,
        key: &Bytes,
        result: &Result<Outcome, RequestError>,
    ) -> Option<Box<Job>> {
        let Ok(Outcome::Read {
            version,
            value: Some(record),
            expires_at_ms,
            collection: Some(Collection::String),
        }) = result
        else {
            return None;
        };
        let program = match self {
            Then::Value => Program::builtin([Bytes::from_static(b"GET"), key.clone()]),
            Then::Command(program) => Program::clone(program),
            _ => return None,
        };
        let found = Found {
            body: Body::Collection(Collection::String, record.clone()),
            expires_at_ms: *expires_at_ms,
            version: *version,
        };
        let snapshot = Snapshot::of_found(key.clone(), found, program);
        Some(Box::new(Job::Snapshot(snapshot)))
    }

    /// `key`: what was asked about.
    pub(crate) fn answer(
        self,
        now: Now,
        key: &Bytes,
        result: Result<Outcome, RequestError>,
    ) -> Answer {
        match (result, self) {
            (
                Ok(Outcome::Read {
                    version,
                    value,
                    expires_at_ms,
                    collection,
                }),
                then,
            ) => {
                let found = value.map(|value| Found {
                    body: body_of(collection, value),
                    expires_at_ms,
                    version,
                });
                Answer::Reply(then.read(now, key, found))
            }
            (Ok(Outcome::Written { acked, .. }), _) => Answer::Written(Reply::Ok, acked),
            (Ok(Outcome::Updated { reply, .. }), Then::Updated(replicas)) => {
                Answer::Written(reply, replicas)
            }
            (Ok(Outcome::Evaluated { reply, .. }), _) => Answer::Reply(reply),
            (Ok(_), _) => {
                Answer::Reply(Reply::Error("ERR internal error: unexpected answer".into()))
            }
            (Err(error), Then::Written { .. } | Then::Updated(_)) => {
                Answer::Written(error_reply(&error), 0)
            }
            (Err(error), _) => Answer::Reply(error_reply(&error)),
        }
    }

    fn read(self, now: Now, key: &Bytes, found: Option<Found>) -> Reply {
        // The core has found the key alive, and it may have been renewed since.
        let expires_at_ms = found.as_ref().and_then(|found| found.expires_at_ms);
        let now_ms = (now.wall_ms()).min(expires_at_ms.unwrap_or(u64::MAX).saturating_sub(1));
        let body = found.as_ref().map(|found| &found.body);
        match (self, body) {
            (Then::Value, Some(Body::Value(value))) => Reply::Bulk(value.clone()),
            (Then::Value, Some(_)) => Reply::Error(WRONG_TYPE.into()),
            (Then::Value | Then::Property(_), None) => Reply::Nil,
            (Then::Property(property), Some(_)) => {
                let mut db = WorkingSet::new(now_ms, BYTES_MAX, 0);
                db.place(key.clone(), found);
                property.of(&mut db, key).unwrap_or_else(Reply::Error)
            }
            (Then::Frequency(frequency), Some(_)) => Reply::Integer(frequency.into()),
            (Then::Frequency(_), None) => Reply::Nil,
            (Then::Type, Some(Body::Collection(collection, _))) => {
                Reply::Status(type_name(Some(*collection)))
            }
            (Then::Type, Some(_)) => Reply::Status(type_name(None)),
            (Then::Type, None) => Reply::Status("none"),
            (Then::Written { .. } | Then::Updated(_) | Then::Read(_) | Then::Watching(_), _) => {
                Reply::Ok
            }
            (Then::Command(command), _) => {
                let mut db = WorkingSet::new(now_ms, BYTES_MAX, now.mono_ns);
                db.place(key.clone(), found);
                command.run(&mut db)
            }
        }
    }
}

//! What clients were refused because they may not do it: `ACL LOG`.

use std::collections::VecDeque;

use mds_access::{Asked, Denied};
use mds_commands::Reply;
use mds_node::api::Now;

use super::Begun;
use crate::commands::{client_line, name_of};
use crate::connection::Conn;
use crate::pipeline::answer::Answer;

/// The highest `acllog-max-len`.
pub const REFUSALS_MAX: usize = 4_096;

/// The same refusal within this time is counted, not noted again, nanoseconds; as in Redis.
const SAME_WITHIN_NS: u64 = 60_000_000_000;

/// What was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    Auth,
    Command,
    Key,
    Channel,
    Database,
}

/// What the client was doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Context {
    TopLevel,
    Transaction,
    Script,
}

/// What the error of a script begins with whose user may not do what it does.
const BY_SCRIPT: &str = "ERR ACL failure in script: ";

/// One refusal, or several that are alike.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    reason: Reason,
    object: String,
    user: String,
    context: Context,
    client: Option<String>,
    id: i64,
    count: i64,
    first: Now,
    last: Now,
}

impl Refusal {
    pub(crate) fn new(reason: Reason, object: String, conn: &Conn, user: &str) -> Refusal {
        Refusal {
            reason,
            object,
            user: user.to_owned(),
            context: match conn.transaction.queue {
                Some(_) => Context::Transaction,
                None => Context::TopLevel,
            },
            client: Some(client_line(conn, conn.client.active).trim_end().to_owned()),
            id: 0,
            count: 1,
            first: Now::default(),
            last: Now::default(),
        }
    }

    /// That a command was denied.
    pub(crate) fn of(denied: &Denied, asked: &Asked, conn: &Conn, user: &str) -> Refusal {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let command = asked.command.entry().name.to_lowercase();
        let (reason, object) = match denied {
            Denied::Command => (Reason::Command, command),
            Denied::Key(key) => (Reason::Key, text(key)),
            Denied::FoundKeys => (Reason::Key, command),
            Denied::Database(Some(number)) => (Reason::Database, number.to_string()),
            Denied::Database(None) => (Reason::Database, command),
            Denied::Channel(channel) => (Reason::Channel, text(channel)),
        };
        Refusal::new(reason, object, conn, user)
    }

    /// This refusal, for a command of a transaction that is being executed.
    pub(crate) fn in_transaction(self) -> Refusal {
        Refusal {
            context: Context::Transaction,
            ..self
        }
    }

    /// That a script was denied something, if that is what its error says. The error names a
    /// command and no key: `given_by`, the command that gave the script, stands for that.
    pub(crate) fn by_script(error: &str, given_by: &str, conn: &Conn) -> Option<Refusal> {
        let why = error.strip_prefix(BY_SCRIPT)?;
        let (reason, object) = match why.split('\'').nth(1) {
            Some(command) => (Reason::Command, command.to_owned()),
            None if why.starts_with("No permissions to access a channel") => {
                (Reason::Channel, given_by.to_lowercase())
            }
            None => (Reason::Key, given_by.to_lowercase()),
        };
        let user = conn.auth.user.as_ref().map_or("", |user| &user.name);
        Some(Refusal {
            context: Context::Script,
            ..Refusal::new(reason, object, conn, user)
        })
    }

    fn is_like(&self, other: &Refusal) -> bool {
        self.reason == other.reason
            && self.object == other.object
            && self.user == other.user
            && self.context == other.context
    }

    pub(crate) fn show(&self, now: Now) -> Reply {
        let reason = match self.reason {
            Reason::Auth => "auth",
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
            Reason::Database => "database",
        };
        let context = match self.context {
            Context::TopLevel => "toplevel",
            Context::Transaction => "multi",
            Context::Script => "lua",
        };
        let age_s = now.mono_ns.saturating_sub(self.last.mono_ns) as f64 / 1e9;
        let ms = |at: Now| Reply::Integer(at.wall_ms().cast_signed());
        Reply::fields([
            ("count", Reply::Integer(self.count)),
            ("reason", Reply::text(reason)),
            ("context", Reply::text(context)),
            ("object", Reply::string(self.object.clone())),
            ("username", Reply::string(self.user.clone())),
            ("age-seconds", Reply::string(format!("{age_s:.3}"))),
            (
                "client-info",
                Reply::string(self.client.clone().unwrap_or_default()),
            ),
            ("entry-id", Reply::Integer(self.id)),
            ("timestamp-created", ms(self.first)),
            ("timestamp-last-updated", ms(self.last)),
        ])
    }
}

/// The latest refusals, the newest first.
#[derive(Debug)]
pub(crate) struct Refusals {
    entries: VecDeque<Refusal>,
    next_id: i64,
    pub(crate) len_max: usize,
    /// How many there were, by [`Reason`].
    pub(crate) counts: [u64; 5],
}

impl Default for Refusals {
    fn default() -> Refusals {
        Refusals {
            entries: VecDeque::new(),
            next_id: 0,
            len_max: 128,
            counts: [0; 5],
        }
    }
}

impl Refusals {
    pub(crate) fn note(&mut self, now: Now, mut refusal: Refusal) {
        self.counts[refusal.reason as usize] += 1;
        let is_same = |known: &Refusal| {
            known.is_like(&refusal)
                && now.mono_ns.saturating_sub(known.last.mono_ns) < SAME_WITHIN_NS
        };
        if let Some(mut known) = self
            .entries
            .iter()
            .position(is_same)
            .and_then(|place| self.entries.remove(place))
        {
            known.count += 1;
            known.last = now;
            known.client = refusal.client;
            return self.entries.push_front(known);
        }
        (refusal.first, refusal.last, refusal.id) = (now, now, self.next_id);
        self.next_id += 1;
        self.entries.push_front(refusal);
        self.entries.truncate(self.len_max);
    }

    /// Notes for `ACL LOG` that a script was refused what its user may not do. It ran at whatever
    /// node led the vote: this one knows the client.
    pub(crate) fn note_script_errors(
        &mut self,
        now: Now,
        conn: &Conn,
        begun: Begun,
        answer: &Answer,
    ) {
        let (Answer::Reply(reply) | Answer::Written(reply, _)) = answer else {
            return;
        };
        if conn.auth.may_do_everything {
            return;
        }
        // What `EXEC` answers holds the scripts' errors.
        let replies = match reply {
            Reply::Array(replies) => replies.as_slice(),
            one => std::slice::from_ref(one),
        };
        for reply in replies {
            if let Reply::Error(text) = reply
                && let Some(refusal) = Refusal::by_script(text, name_of(begun), conn)
            {
                self.note(now, refusal);
            }
        }
    }

    pub(crate) fn latest(&self, count: usize) -> impl Iterator<Item = &Refusal> {
        self.entries.iter().take(count)
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

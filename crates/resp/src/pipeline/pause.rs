//! `CLIENT PAUSE`: the commands of Redis clients wait, on all nodes, until a time or `UNPAUSE`.
//!
//! A paused command is parsed but not planned, so it sees the data and the permissions of the time
//! when the pause ends. Nodes tell each other of a pause as [news](crate::nodes::sync), and the
//! latest change wins.
//!
//! **Invariants**
//!
//! 1. A node starts no paused command while it knows of the pause. Those that have started finish.
//! 2. Logins and `CLIENT UNPAUSE` never wait, so a pause can always be ended.
//! 3. Each node ends a pause by its own monotonic clock, even if it is cut off.

use mds_commands::{Flags, Handler, Spec, find_public};
use mds_node::api::{Now, Submit};
use mds_node::wire;

use super::libraries::LibraryCache;
use crate::codec::Command;
use crate::commands::known_scripts::KnownScripts;
use crate::connection::Conn;
use crate::front::RespFront;
use crate::slab::Key;

/// The latest pause, and what waits for its end.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// When a client last changed it, microseconds since 1970; zero if none has.
    changed_us: u64,
    /// Its end, monotonic nanoseconds.
    until_ns: u64,
    /// Whether reads wait too.
    is_all: bool,
    /// Connections with a command that waits.
    pub(crate) conns: Vec<Key>,
}

impl Pause {
    pub(crate) fn left_ms(&self, now_ns: u64) -> u64 {
        self.until_ns.saturating_sub(now_ns).div_ceil(1_000_000)
    }

    pub(crate) fn is_on(&self, now_ns: u64) -> bool {
        self.until_ns > now_ns
    }

    /// What waits, as `INFO` shows it.
    pub(crate) fn actions(&self, now_ns: u64) -> &'static str {
        match (self.is_on(now_ns), self.is_all) {
            (false, _) => "none",
            (true, false) => "write",
            (true, true) => "all",
        }
    }

    /// Starts a pause. As in Redis, it neither shortens nor narrows one that is on.
    pub(crate) fn begin(&mut self, now: Now, ms: u64, is_all: bool) {
        self.is_all = is_all || self.is_all && self.is_on(now.mono_ns);
        self.until_ns = self.until_ns.max(after(now.mono_ns, ms));
        self.changed_us = now.wall_us.max(self.changed_us + 1);
    }

    pub(crate) fn end(&mut self, now: Now) {
        self.until_ns = 0;
        self.changed_us = now.wall_us.max(self.changed_us + 1);
    }

    /// What other nodes are told, if a client has ever paused or unpaused.
    pub(crate) fn news(&self, now_ns: u64) -> Option<wire::Pause> {
        (self.changed_us > 0).then(|| wire::Pause {
            changed_us: self.changed_us,
            left_ms: self.left_ms(now_ns),
            is_all: self.is_all,
        })
    }

    pub(crate) fn hear(&mut self, now_ns: u64, news: wire::Pause) {
        if news.changed_us > self.changed_us {
            (self.changed_us, self.is_all) = (news.changed_us, news.is_all);
            self.until_ns = after(now_ns, news.left_ms);
        }
    }

    /// Whether a command has to wait for the end of a pause.
    pub(crate) fn holds(
        &self,
        now: Now,
        conn: &Conn,
        command: &Command,
        scripts: &mut KnownScripts,
        libraries: &LibraryCache,
    ) -> bool {
        if !self.is_on(now.mono_ns)
            || conn.transaction.deferred.is_some()
            || conn.auth.user.is_none()
        {
            return false;
        }
        let Some(spec) = find_public(command.arg(0)) else {
            return false;
        };
        let row = spec.resolve(command.arg(1));
        if !row.takes(command.len()) || row.has(Flags::NO_AUTH) || row.name == "CLIENT|UNPAUSE" {
            return false;
        }
        self.is_all
            || match &conn.transaction.queue {
                Some(queue) => spec.handler == Handler::Exec && queue.may_write(),
                None if row.handler == Handler::Fcall => {
                    let found = libraries
                        .latest()
                        .ok()
                        .and_then(|all| all.find(command.arg(1)));
                    !row.has(Flags::READONLY)
                        && found.is_some_and(|(_, function)| !function.is_read())
                }
                None => may_write(row, command, scripts),
            }
    }
}

fn after(now_ns: u64, ms: u64) -> u64 {
    now_ns.saturating_add(ms.saturating_mul(1_000_000))
}

/// Whether Redis' `PAUSE WRITE` holds this command. It does not look `FCALL` up.
pub(crate) fn may_write(row: &Spec, command: &Command, scripts: &mut KnownScripts) -> bool {
    let text = match row.handler {
        Handler::Eval | Handler::EvalSha if row.has(Flags::READONLY) => return false,
        Handler::Eval => Some(command.share(1)),
        Handler::EvalSha => {
            let hash = String::from_utf8_lossy(command.arg(1)).to_ascii_lowercase();
            scripts.find(&hash)
        }
        _ => return is_held_write(row),
    };
    let script = text.and_then(|text| mds_exec::Script::new(text, Vec::new(), Vec::new()).ok());
    script.is_some_and(|script| !script.is_read())
}

/// Whether a command other than a script counts as a write. Redis' `PFCOUNT` may change its key.
pub(crate) fn is_held_write(row: &Spec) -> bool {
    row.has(Flags::WRITE)
        || matches!(row.handler, Handler::Publish | Handler::Spublish)
        || row.name == "PFCOUNT"
}

impl RespFront {
    /// Starts what has waited, if the pause is over.
    pub(crate) fn end_pause(&mut self, now: Now, core: &mut dyn Submit) {
        if self.shared.pause.is_on(now.mono_ns) {
            return;
        }
        for key in std::mem::take(&mut self.shared.pause.conns) {
            if let Some(conn) = self.conns.get_mut(key) {
                conn.waits.is_held = false;
                self.resume(now, key, core);
            }
        }
    }
}

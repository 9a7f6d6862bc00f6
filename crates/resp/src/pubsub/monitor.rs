//! `MONITOR`: the commands of this node's clients, in the order in which they are accepted. The
//! calls of their scripts follow when the script has ended.
//!
//! **Invariants**
//!
//! 1. Without a monitor, a command costs one test of an empty set.
//! 2. No password is shown. Administrative commands, which may hold one, are left out as in Redis.
//! 3. A line has a size limit, and a monitor that does not read is closed like a subscriber.

use std::collections::BTreeSet;
use std::io::Write as _;

use mds_commands::{Flags, Handler, Reply, Spec};
use mds_exec::Trace;
use mds_node::api::Now;
use mds_node::front::Endpoint;

use crate::codec::Command;
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::front::RespFront;

/// Bytes of a command's arguments that a line shows, at most, counting its quotes.
pub const MONITOR_LINE_BYTES_MAX: usize = 64 * 1024;

/// The connections that have sent `MONITOR`.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    pub(crate) ids: BTreeSet<u64>,
    /// The lines of the current pass over a connection's input.
    lines: Vec<Reply>,
}

impl Monitors {
    /// Notes a command that has passed its checks. `row` is that of its subcommand, if any.
    pub(crate) fn note(&mut self, now: Now, conn: &Conn, row: &Spec, command: &Command) {
        // A deferred command of a transaction was shown when it was queued.
        if !self.ids.is_empty() && !row.has(Flags::ADMIN) && conn.transaction.deferred.is_none() {
            let from = match &conn.endpoint {
                Some(Endpoint::Unix(path)) => format!("unix:{}", path.display()),
                _ => conn.peer.clone(),
            };
            let head = head(now, conn.space, &from);
            self.lines
                .push(line(head, Some(row.handler), command.args_from(0)));
        }
    }

    /// Notes the calls of a script. It cannot call a command that takes a password.
    pub(crate) fn note_calls(&mut self, now: Now, space: Space, trace: &Trace) {
        if self.ids.is_empty() {
            return;
        }
        let head = head(now, space, "lua");
        for words in &trace.calls {
            let words = words.iter().map(|word| &word[..]);
            self.lines.push(line(head.clone(), None, words));
        }
        if trace.omitted > 0 {
            let line = format!("{head} \"... ({} more calls)\"", trace.omitted);
            self.lines.push(Reply::Line(line.into()));
        }
    }
}

/// The start of a line: the time, the database and the client.
fn head(now: Now, space: Space, from: &str) -> String {
    let (seconds, us) = (now.wall_us / 1_000_000, now.wall_us % 1_000_000);
    let database = space.database().unwrap_or(0);
    format!("{seconds}.{us:06} [{database} {from}]")
}

fn line<'a>(
    head: String,
    handler: Option<Handler>,
    words: impl Iterator<Item = &'a [u8]>,
) -> Reply {
    let words: Vec<&[u8]> = words.collect();
    let mut line = head.into_bytes();
    let mut room = MONITOR_LINE_BYTES_MAX;
    for (index, &word) in words.iter().enumerate() {
        if room == 0 {
            let _ = write!(line, " \"... ({} more arguments)\"", words.len() - index);
            break;
        }
        // A client's name may be `auth` too, so every such word hides the two that follow it.
        let follows_auth = |back| {
            let earlier = index.checked_sub(back).map(|at| words[at]);
            earlier.is_some_and(|word| word.eq_ignore_ascii_case(b"AUTH"))
        };
        let is_secret = match handler {
            Some(Handler::Auth) => index > 0,
            Some(Handler::Hello) => follows_auth(1) || follows_auth(2),
            _ => false,
        };
        let shown = if is_secret { b"(redacted)" } else { word };
        quote(shown, room, &mut line);
        room = room.saturating_sub(shown.len() + 3);
    }
    Reply::Line(line.into())
}

/// Appends at most `room` bytes of a word, in quotes and with the escapes of `redis-cli`.
fn quote(word: &[u8], room: usize, line: &mut Vec<u8>) {
    line.extend(b" \"");
    for &byte in word.iter().take(room) {
        match byte {
            b'\\' | b'"' => line.extend([b'\\', byte]),
            b'\n' => line.extend(b"\\n"),
            b'\r' => line.extend(b"\\r"),
            b'\t' => line.extend(b"\\t"),
            0x07 => line.extend(b"\\a"),
            0x08 => line.extend(b"\\b"),
            b' '..=b'~' => line.push(byte),
            _ => drop(write!(line, "\\x{byte:02x}")),
        }
    }
    if word.len() > room {
        let _ = write!(line, "... ({} more bytes)", word.len() - room);
    }
    line.push(b'"');
}

impl RespFront {
    /// Sends the lines that have been noted to all monitors.
    pub(crate) fn feed_monitors(&mut self) {
        if self.shared.monitors.lines.is_empty() {
            return;
        }
        let lines = std::mem::take(&mut self.shared.monitors.lines);
        for id in self.shared.monitors.ids.clone() {
            self.push_to(id, &lines);
        }
    }
}

//! Acts as a replica: asks for a snapshot, and receives the commands that follow it.
//!
//! Both are copied to the caller's storage as fast as they arrive, because a master closes the link
//! of a replica that reads too slowly.

use std::io::{BufRead, ErrorKind, Write};

use super::{Connection, Reply};
use crate::error::refuse;
use crate::{Error, Result};

/// A master that streams its snapshot ends it with a mark of this length.
const MARK_BYTES: usize = 40;

/// A master's answer to `PSYNC`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Synced {
    /// A snapshot follows, and then the stream with this ID from this offset on.
    Full(String, u64),
    /// The stream continues, under this ID.
    Continued(String),
    /// The server does not serve replicas, or not this user. It says why.
    Forbidden(String),
}

/// Asks to continue a stream behind an offset, or else for a snapshot.
///
/// # Errors
/// The connection has failed, or the master cannot serve a replica now.
pub fn sync(connection: &mut Connection, resume: Option<(&str, u64)>) -> Result<Synced> {
    // Without a version, Valkey 9 writes an old format, and fails if a hash field has an expiry.
    // Other servers refuse that option.
    for options in [
        &["capa", "eof", "capa", "psync2"][..],
        &["version", "9.1.0"],
    ] {
        connection.send(&[&["REPLCONF"], options].concat());
        connection.reply()?;
    }
    match resume {
        Some((id, offset)) => connection.send(&["PSYNC", id, &(offset + 1).to_string()]),
        None => connection.send(&["PSYNC", "?", "-1"]),
    }
    let text = match connection.reply()? {
        Reply::Error(why) if why.starts_with("LOADING") || why.starts_with("NOMASTERLINK") => {
            return Err(connection.lost(why));
        }
        Reply::Error(why) => return Ok(Synced::Forbidden(why)),
        reply => reply.text(),
    };
    let text = String::from_utf8_lossy(&text);
    match (&text.split(' ').collect::<Vec<_>>()[..], resume) {
        (["FULLRESYNC", id, offset], _) if let Ok(offset) = offset.parse() => {
            Ok(Synced::Full((*id).to_owned(), offset))
        }
        (["CONTINUE", id], Some(_)) => Ok(Synced::Continued((*id).to_owned())),
        (["CONTINUE"], Some((id, _))) => Ok(Synced::Continued(id.to_owned())),
        _ => refuse(format!(
            "{} answered PSYNC with `{text}`",
            connection.address
        )),
    }
}

/// Copies the snapshot that follows [`Synced::Full`].
///
/// # Errors
/// The connection or `out` has failed.
pub fn receive_snapshot(connection: &mut Connection, out: &mut dyn Write) -> Result<()> {
    let line = connection.line()?;
    let mark = line
        .strip_prefix(b"$EOF:")
        .filter(|it| it.len() == MARK_BYTES);
    let length = line.strip_prefix(b"$").and_then(mds_commands::integer);
    let mut left = match (mark, length.and_then(|it| usize::try_from(it).ok())) {
        (Some(_), _) => usize::MAX,
        (None, Some(length)) => length,
        (None, None) => return Err(connection.lost(String::from_utf8_lossy(&line))),
    };
    // The last bytes are held back, because they may be the mark. Nothing follows that until the
    // replica acknowledges.
    let mut held = Vec::new();
    while left > 0 && mark.is_none_or(|mark| held != mark) {
        let count = match connection.socket.fill_buf() {
            Ok([]) => return Err(connection.closed()),
            Ok(there) => {
                held.extend_from_slice(&there[..there.len().min(left)]);
                there.len().min(left)
            }
            Err(error) => return Err(connection.failed(&error)),
        };
        connection.socket.consume(count);
        left -= count;
        let passed = held.len().saturating_sub(mark.map_or(0, <[u8]>::len));
        out.write_all(&held[..passed])?;
        held.drain(..passed);
    }
    Ok(())
}

/// Copies the stream until the connection or `out` fails, and returns why. `acknowledge` is called
/// after each read and each timeout of one, with whether bytes arrived. It returns the offset to
/// report, if a report is due.
pub fn receive_stream(
    connection: &mut Connection,
    out: &mut dyn Write,
    acknowledge: &mut dyn FnMut(bool) -> Result<Option<u64>>,
) -> Error {
    let mut has_arrived = true;
    let mut step = || {
        if let Some(offset) = acknowledge(has_arrived)? {
            connection.send(&["REPLCONF", "ACK", &offset.to_string()]);
            connection.flush()?;
        }
        let count = match connection.socket.fill_buf() {
            Ok([]) => return Err(connection.closed()),
            Ok(there) => {
                out.write_all(there)
                    .or_else(|it| refuse(format!("cannot spool: {it}")))?;
                there.len()
            }
            Err(it) if matches!(it.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => 0,
            Err(error) => return Err(connection.failed(&error)),
        };
        connection.socket.consume(count);
        has_arrived = count > 0;
        Ok(())
    };
    loop {
        if let Err(error) = step() {
            return error;
        }
    }
}

//! Keyspace notifications: which keys of a master have to be read again.
//!
//! Other commands reach the follower through a channel of the same subscription. Redis delivers
//! their messages in order with the notifications, so a barrier comes behind all earlier writes.

use std::collections::BTreeSet;
use std::io::{BufRead, ErrorKind};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use mds_commands::integer;

use super::{Connection, Master, Reply};
use crate::error::refuse;
use crate::{Error, Result};

/// The keys that wait to be read. Beyond this they are forgotten, and all keys are read again.
const KEYS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The memory that a waiting key takes beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 96;

/// A subscription is lost after so many read timeouts in a row, each followed by a `PING`.
const SILENCES_MAX: u32 = 6;

/// A server sends either kind or both, depending on its settings.
const PATTERNS: [&str; 2] = ["__keyspace@*__:*", "__keyevent@*__:*"];

const SETTING: &str = "notify-keyspace-events";

/// The channel of one master of an import.
pub(crate) fn channel(load: u64, link: usize) -> String {
    format!("mydatastore-import:{load}:{link}")
}

/// What a subscription has heard, and the follower has not taken yet.
#[derive(Default, Debug)]
pub(crate) struct Heard {
    /// Each key with its database.
    pub(crate) keys: BTreeSet<(u64, Bytes)>,
    bytes: usize,
    /// Notifications may have been missed.
    pub(crate) has_gap: bool,
    /// The greatest barrier.
    pub(crate) barrier: Option<u64>,
}

impl Heard {
    pub(crate) fn take_keys(&mut self) -> BTreeSet<(u64, Bytes)> {
        self.bytes = 0;
        std::mem::take(&mut self.keys)
    }

    pub(crate) fn add_key(&mut self, database: u64, key: &[u8]) {
        if self.keys.insert((database, Bytes::copy_from_slice(key))) {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
        if self.bytes > KEYS_BYTES_MAX {
            (_, self.has_gap) = (self.take_keys(), true);
        }
    }

    /// Takes a message. One that cannot be understood is not meant for the import.
    fn add(&mut self, channel: &[u8], message: &[u8]) -> Option<()> {
        fn numbered<'a>(text: &'a [u8], separator: &[u8]) -> Option<(u64, &'a [u8])> {
            let digits = text.iter().take_while(|it| it.is_ascii_digit()).count();
            let number = integer(&text[..digits])?.try_into().ok()?;
            Some((number, text[digits..].strip_prefix(separator)?))
        }
        let (database, key) = if let Some(rest) = channel.strip_prefix(b"__keyspace@") {
            numbered(rest, b"__:")?
        } else if let Some(rest) = channel.strip_prefix(b"__keyevent@") {
            (numbered(rest, b"__:")?.0, message)
        } else if let Some(rest) = message.strip_prefix(b"barrier ") {
            self.barrier = self.barrier.max(Some(numbered(rest, b"")?.0));
            return Some(());
        } else {
            numbered(message.strip_prefix(b"key ")?, b" ")?
        };
        self.add_key(database, key);
        Some(())
    }
}

/// What the subscription to one master hands to the thread that reads its keys.
#[derive(Debug)]
pub struct Notifications {
    channel: String,
    heard: Mutex<Heard>,
}

impl Notifications {
    /// For master `link` of the load with this ID.
    pub fn new(load: u64, link: usize) -> Notifications {
        Notifications {
            channel: channel(load, link),
            heard: Mutex::default(),
        }
    }

    pub(crate) fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes on a connection. All keys then have to be read.
    ///
    /// # Errors
    /// The connection has failed, or the user may not subscribe.
    pub fn subscribe(&self, connection: &mut Connection) -> Result<()> {
        connection.send(&["PSUBSCRIBE", PATTERNS[0], PATTERNS[1], &self.channel]);
        let mut confirmed = 0;
        while confirmed <= PATTERNS.len() {
            let reply = connection.success("PSUBSCRIBE")?;
            confirmed += usize::from(!self.take(&reply));
        }
        self.heard().has_gap = true;
        Ok(())
    }

    /// Returns whether the reply is a message.
    fn take(&self, reply: &Reply) -> bool {
        let [_, _, Reply::Text(channel), Reply::Text(message)] = reply.elements() else {
            return false;
        };
        self.heard().add(channel, message);
        true
    }

    /// Receives messages until the connection fails, and returns why.
    pub fn listen(&self, connection: &mut Connection) -> Error {
        let mut silences = 0;
        let mut step = || match connection.socket.fill_buf().map(drop) {
            Err(it)
                if matches!(it.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
                    && silences < SILENCES_MAX =>
            {
                silences += 1;
                connection.send(&["PING"]);
                connection.flush()
            }
            Err(error) => Err(connection.failed(&error)),
            Ok(()) => {
                silences = 0;
                self.take(&connection.reply()?);
                Ok(())
            }
        };
        loop {
            if let Err(error) = step() {
                return error;
            }
        }
    }
}

impl Master {
    /// Checks that it notifies of all writes. Returns false if it does not show its settings.
    ///
    /// # Errors
    /// It does not notify, or the connection has failed.
    pub fn check_notifications(&mut self) -> Result<bool> {
        self.connection.send(&["CONFIG", "GET", SETTING]);
        let Some(flags) = self.connection.reply()?.elements().get(1).map(Reply::text) else {
            return Ok(false);
        };
        if flags.contains(&b'A') && flags.iter().any(|it| b"KE".contains(it)) {
            return Ok(true);
        }
        refuse(format!(
            "{} does not notify of all writes: add the flags EA to its setting {SETTING}, which is \
             now \"{}\"",
            self.connection.address,
            flags.escape_ascii()
        ))
    }

    /// Tells the follower on a channel to read these keys again.
    pub(crate) fn name_keys(&mut self, channel: &str, database: u64, keys: &[Bytes]) -> Result<()> {
        let message = |key: &Bytes| [format!("key {database} ").as_bytes(), key].concat();
        let commands = keys
            .iter()
            .map(|key| ["PUBLISH".into(), channel.into(), message(key)]);
        self.call_all(commands).map(drop)
    }

    /// A barrier above this one. It is the server's time, so a greater barrier of another command
    /// is published after this call began.
    pub(crate) fn next_barrier(&mut self, last: u64) -> Result<u64> {
        let time = self.call(&["TIME"])?;
        let part = |at: usize| integer(&time.elements().get(at)?.text())?.try_into().ok();
        let (seconds, micros): (u64, u64) = part(0).zip(part(1)).unwrap_or_default();
        let now_us = seconds.saturating_mul(1_000_000).saturating_add(micros);
        Ok(now_us.max(last.saturating_add(1)))
    }

    /// Asks the follower on a channel to record this barrier when it has loaded all earlier writes.
    pub(crate) fn publish_barrier(&mut self, channel: &str, barrier: u64) -> Result<()> {
        let message = format!("barrier {barrier}");
        self.call(&["PUBLISH", channel, &message])?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_keys_and_barriers() {
        let mut heard = Heard::default();
        for (channel, message) in [
            ("__keyspace@3__:a__:b", "set"),
            ("__keyevent@3__:set", "a__:b"),
            ("__keyevent@0__:del", ""),
            ("own", "key 12 with space"),
            ("own", "barrier 9"),
            ("own", "barrier 7"),
            ("own", "barrier"),
            ("__keyspace@x__:k", "set"),
        ] {
            heard.add(channel.as_bytes(), message.as_bytes());
        }
        let expected = [(0, ""), (3, "a__:b"), (12, "with space")];
        let expected = expected.map(|(database, key)| (database, Bytes::from(key)));
        assert_eq!(heard.take_keys(), expected.into());
        assert_eq!((heard.barrier, heard.has_gap), (Some(9), false));
    }

    #[test]
    fn too_many_keys_become_a_gap() {
        let (mut heard, key) = (Heard::default(), vec![0; KEYS_BYTES_MAX / 4]);
        (0..4).for_each(|database| heard.add_key(database, &key));
        assert!(heard.has_gap && heard.keys.is_empty());
    }
}

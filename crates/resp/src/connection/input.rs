//! The commands of a connection that have not started, and what holds them back.

use bytes::BytesMut;

use crate::codec::{Command, Parser};
use crate::pipeline::action::Action;
use crate::slab::Key;

/// What a client has sent, and what has not started yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// Not parsed yet.
    pub(crate) bytes: BytesMut,
    pub(crate) parser: Parser,
    /// A command that waits for others in flight. Nothing is parsed meanwhile.
    pub(crate) stalled: Option<Action>,
    /// Its words, for another permission check; or a command that was paused before it was planned.
    pub(crate) stalled_command: Command,
    /// The size of recent commands. It rises at once and falls slowly.
    pub(crate) command_bytes: usize,
    /// The client has closed its sending side, or has left.
    pub(crate) is_closed: bool,
}

impl Input {
    /// Whether it holds no command, and no part of one.
    pub(super) fn is_empty(&self) -> bool {
        self.stalled.is_none() && self.stalled_command.is_empty() && self.bytes.is_empty()
    }

    /// Drops all commands that have not started.
    pub(super) fn discard(&mut self) {
        self.bytes = BytesMut::new();
        self.stalled = None;
        self.stalled_command.clear();
    }
}

/// What a connection waits for before its next command starts.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// The shell works for it outside the turn. Nothing is parsed meanwhile.
    pub(crate) is_waiting_for_errand: bool,
    /// That work is a login.
    pub(crate) is_logging_in: bool,
    /// That work is its `SHUTDOWN`, which has no reply.
    pub(crate) is_waiting_for_shutdown: bool,
    /// The next command is not parsed before all earlier ones are answered.
    pub(crate) is_fenced: bool,
    /// `CLIENT PAUSE` holds its next command.
    pub(crate) is_held: bool,
    /// Its `PUBLISH` is stalled until the links between the nodes have room.
    pub(crate) is_waiting_for_links: bool,
    /// Its `FCALL` waits for the libraries, and can use the read with this number or a later one.
    pub(crate) libraries_read: Option<u64>,
    pub(crate) is_waiting_for_libraries: bool,
    /// Its subscriptions that other nodes have still to learn of, and the bytes of the messages
    /// that wait behind their confirmations.
    pub(crate) confirmations: usize,
    pub(crate) held_message_bytes: usize,
    /// The job of its blocking command.
    pub(crate) blocked: Option<Key>,
}

impl Waits {
    /// Whether its next command waits for something that will resume the connection.
    pub(crate) fn holds_next_command(&self) -> bool {
        self.is_held
            || self.is_waiting_for_errand
            || self.is_waiting_for_links
            || self.is_waiting_for_libraries
    }

    /// Whether it waits for a key or for the end of a pause.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_held || self.blocked.is_some()
    }
}

//! `FLUSHDB` and `FLUSHALL` in a transaction.
//!
//! Both are queued as deferred commands, because a later command may decide which database the
//! transaction uses. At `EXEC`, each flush of that database gets a copy among the commands that run
//! atomically. The deferred command then flushes only other databases, and gives the reply.
//!
//! **Invariant**: a command on keys follows a flush of its database only if that flush has a copy.

use mds_commands::{Handler, Spec, check_flush};
use mds_exec::Program;
use mds_types::random::SplitMix64;

use super::Queue;
use crate::commands::Call;
use crate::commands::strings::words_of;
use crate::connection::space::Space;

/// A queued flush that can be a part of the atomic step.
#[derive(Clone, Debug)]
pub(super) struct QueuedFlush {
    /// Its database. `None` for all.
    space: Option<Space>,
}

impl Queue {
    /// Notes the flush that is about to be deferred.
    pub(super) fn note_flush(&mut self, call: &Call<'_>, spec: &Spec) {
        self.order_listings();
        // A deferred command that reads keys has to see those from before the flush.
        if self.is_cluster || self.looking.is_some() {
            self.flushing = Some(spec.name);
        } else if check_flush(&words_of(call)).is_ok() {
            let selected = self.selected.unwrap_or(call.conn.space);
            let flush = QueuedFlush {
                space: (spec.handler == Handler::FlushDb).then_some(selected),
            };
            self.flushes.insert(self.len(), flush);
        }
    }

    /// Inserts a copy before each flush of the transaction's database.
    pub(super) fn copy_flushes(&mut self, of_connection: Space, random: &mut SplitMix64) {
        if self.flushes.is_empty() || self.is_broken {
            return;
        }
        let space = self.space.unwrap_or(of_connection);
        let places = 0..self.len();
        let scripts = std::mem::take(&mut self.scripts);
        let mut commands = std::mem::take(&mut self.commands).into_iter().enumerate();
        let mut deferred = std::mem::take(&mut self.deferred).into_iter().peekable();
        for place in places {
            if let Some(flush) = self.flushes.remove(&place)
                && flush.space.is_none_or(|flushed| flushed == space)
            {
                self.flush_copies.insert(self.len());
                self.commands.push(match flush.space {
                    Some(_) => Program::builtin(["FLUSHDB"]),
                    None => Program::flushall(*self.flushall.get_or_insert_with(|| random.draw())),
                });
                self.writes = true;
            }
            if let Some((_, step)) = deferred.next_if(|(at, _)| *at == place) {
                self.deferred.push((self.len(), step));
            } else if let Some((index, command)) = commands.next() {
                if let Some(given_by) = scripts.get(&index) {
                    self.scripts.insert(self.commands.len(), given_by);
                }
                self.commands.push(command);
            }
        }
    }
}

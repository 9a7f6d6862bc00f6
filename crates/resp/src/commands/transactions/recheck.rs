//! Transactions whose user has changed between `MULTI` and `EXEC`.
//!
//! As in Redis, a command that the user may not run any more gets `NOPERM` in the reply of `EXEC`,
//! and the others run. Scripts run with the rights that the user has at `EXEC`.

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::Script;
use mds_node::api::Now;

use super::Queue;
use crate::commands::acl;
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::pipeline::deferred::DeferredStep;
use crate::stats::acl_log::Refusals;

/// The words of the command that gave a script, as far as access control reads them.
fn call_of(given_by: &'static str, script: &Script) -> Vec<Bytes> {
    let keys = script.keys();
    let head = [given_by.into(), Bytes::new(), keys.len().to_string().into()];
    [&head, keys].concat()
}

impl Queue {
    /// Applies the rights that the connection's user has now.
    pub(crate) fn recheck(&mut self, now: Now, conn: &Conn, refusals: &mut Refusals) {
        let Some(user) = &conn.auth.user else {
            return;
        };
        if self.is_broken || self.user.as_ref().is_some_and(|it| Arc::ptr_eq(it, user)) {
            return;
        }
        let space = self.space.unwrap_or(conn.space);
        let user = &user.in_database(space.database().unwrap_or(0));
        let mut refusal =
            |words: &[Bytes]| acl::refusal_at_exec(now, (conn, space), refusals, words);
        // Without its `SELECT` the other commands would work on another database.
        let select = |space: Space| {
            [
                "SELECT".into(),
                space.database().unwrap_or(0).to_string().into(),
            ]
        };
        let mut used = self
            .selected
            .into_iter()
            .chain(Some(space).filter(|it| *it != conn.space));
        if used.any(|space| refusal(&select(space)).is_some()) {
            self.is_broken = true;
            return;
        }
        // Commands outside the vote are checked when they run.
        let others: Vec<usize> = self.deferred.iter().map(|(place, _)| *place).collect();
        let places = (0..).filter(|place| others.binary_search(place).is_err());
        let commands = std::mem::take(&mut self.commands).into_iter().enumerate();
        for ((index, program), place) in commands.zip(places) {
            let (refused, program) = match self.scripts.remove(&index).zip(program.script()) {
                Some((given_by, script)) => (
                    refusal(&call_of(given_by, script)),
                    script.clone().given_by(user).into(),
                ),
                None => (refusal(program.words()), program),
            };
            match refused {
                Some(why) => self
                    .deferred
                    .push((place, DeferredStep::Failed(Reply::Error(why)))),
                None => self.commands.push(program),
            }
        }
        self.deferred.sort_by_key(|(place, _)| *place);
    }
}

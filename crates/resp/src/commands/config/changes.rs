//! The changes of a `CONFIG SET` that cannot fail. They are applied together, and only after the
//! cluster has accepted a new size limit of the same command.

use mds_commands::{Events, Reply};
use mds_node::api::{Now, Submit};
use mds_node::wire::FrontRequestKind;

use crate::front::RespFront;
use crate::nodes::requests::{Outcome, ToAllNodes};
use crate::pipeline::answer::Answer;
use crate::pipeline::answer_later;
use crate::shared::Shared;
use crate::slab::Key;

/// A change of this node's front-end.
pub(super) type LocalChange = Box<dyn FnOnce(&mut Shared)>;

/// See the module.
#[derive(Default)]
pub(crate) struct Changes {
    pub(super) local: Vec<LocalChange>,
    pub(super) events: Option<Events>,
    /// `busy-reply-threshold`, which all nodes take.
    pub(super) script_time_ms: Option<u64>,
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

impl RespFront {
    /// Applies them, and answers the command in this slot.
    pub(crate) fn configure(
        &mut self,
        now: Now,
        key: Key,
        slot: u64,
        changes: Changes,
        core: &mut dyn Submit,
    ) {
        for apply in changes.local {
            apply(&mut self.shared);
        }
        if let Some(events) = changes.events {
            core.choose_events(now, events);
        }
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        if let Some(ms) = changes.script_time_ms {
            conn.waits.is_fenced = true;
            let asked = ToAllNodes::new(FrontRequestKind::SetScriptTime, Outcome::Applied);
            self.ask_for_slot(now, key, slot, asked.with_number(ms), core);
        } else {
            let answer = Answer::Reply(Reply::Ok);
            answer_later(conn, &mut self.shared, now, slot, (&[], false), answer);
        }
    }
}

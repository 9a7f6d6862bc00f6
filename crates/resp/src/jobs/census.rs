//! `INFO`: its client waits for a moment while keys are counted. The count goes on without it.

use mds_commands::Reply;
use mds_node::api::{Now, Op};
use mds_types::database::DATABASE_COUNT;

use super::walk::{Walk, WalkKind};
use crate::commands::with_keyspace;
use crate::connection::space::Space;
use crate::stats::key_counts::{Keyspace, WAIT_MAX};

/// One count, for the client who has asked first.
#[derive(Debug)]
pub(crate) struct Census {
    pub(super) space: Space,
    pub(super) walk: Walk,
    begun: Now,
    /// The rest of the answer, until it is given.
    text: Option<String>,
    /// What was counted before, and at the end what is known now.
    pub(super) last: Keyspace,
}

impl Census {
    /// `text`: what comes before the number of keys; `last`: what that was before.
    pub(crate) fn new(space: Space, partitions: u16, text: String, last: Keyspace) -> Census {
        let (space, kind, end) = match space {
            Space::Cluster => (space, WalkKind::Size, partitions.into()),
            _ => (
                Space::EachDatabase,
                WalkKind::DatabaseSizes,
                DATABASE_COUNT.into(),
            ),
        };
        Census {
            space,
            walk: Walk::new(kind, 0, end),
            begun: Now::default(),
            text: Some(text),
            last,
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        self.begun = now;
        self.walk.start(wanted);
    }

    /// What the client hears that has waited for long enough: what was counted before.
    pub(crate) fn late_reply(&mut self, now: Now) -> Option<Reply> {
        let waited_ns = now.mono_ns.saturating_sub(self.begun.mono_ns);
        let is_late = u128::from(waited_ns) >= WAIT_MAX.as_nanos();
        let text = self.text.take_if(|_| is_late)?;
        Some(with_keyspace(text, &self.last))
    }

    pub(super) fn finish(self) -> Reply {
        with_keyspace(self.text.unwrap_or_default(), &self.last)
    }
}

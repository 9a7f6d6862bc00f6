//! `INFO`: its client waits for a moment while keys are counted. The count goes on without it.

use mds_commands::Reply;
use mds_node::api::Op;
use mds_types::database::DATABASE_COUNT;

use super::walk::{Walk, WalkKind};
use crate::commands::with_keyspace;
use crate::connection::space::Space;
use crate::stats::key_counts::Keyspace;

/// An `INFO` that counts the keys, or waits for the count of another client.
#[derive(Debug)]
pub(crate) struct Census {
    pub(super) space: Space,
    pub(super) walk: Walk,
    /// Whether this job counts. Otherwise it is never started.
    pub(super) is_counting: bool,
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
            is_counting: false,
            text: Some(text),
            last,
        }
    }

    pub(super) fn start(&mut self, wanted: &mut Vec<(u32, Op)>) {
        self.is_counting = true;
        self.walk.start(wanted);
    }

    /// The reply before the job's end, with the latest count.
    pub(super) fn take_reply(&mut self, latest: &Keyspace) -> Reply {
        with_keyspace(self.text.take().unwrap_or_default(), latest)
    }

    pub(super) fn finish(self) -> Reply {
        with_keyspace(self.text.unwrap_or_default(), &self.last)
    }
}

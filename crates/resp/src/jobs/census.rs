//! `INFO`: its client waits for a moment while keys are counted. The count goes on without it.
//!
//! One replica counts, which may be a batch behind. So the sequencers then give the exact number
//! of keys for the client's database, and for each other that has any.

use std::collections::BTreeMap;

use mds_commands::Reply;
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_types::database::DatabaseCount;

use super::walk::{Walk, WalkKind};
use crate::commands::with_keyspace;
use crate::connection::space::Space;
use crate::stats::key_counts::{Keyspace, Keyspaces, is_overdue};

/// An `INFO` that counts the keys.
#[derive(Debug)]
pub(crate) struct Census {
    pub(super) space: Space,
    /// The client's database.
    selected: Option<u8>,
    walk: Walk,
    /// The requests of the walk that are in flight.
    walking: usize,
    /// The result of the walk, unless it has failed.
    counted: Option<BTreeMap<u8, mds_types::Census>>,
    since_ns: Option<u64>,
    /// The rest of the answer, until it is given.
    text: Option<String>,
    /// What was counted before, and at the end what is known now.
    last: Keyspace,
}

impl Census {
    /// `text`: what comes before the number of keys; `last`: what that was before.
    pub(crate) fn new(
        of_client: Space,
        partitions: u16,
        databases: DatabaseCount,
        text: String,
        last: Keyspace,
    ) -> Census {
        let (space, kind, end) = match of_client {
            Space::Cluster => (of_client, WalkKind::Size, partitions.into()),
            _ => (
                Space::EachDatabase,
                WalkKind::DatabaseSizes,
                databases.get().into(),
            ),
        };
        Census {
            space,
            selected: of_client.database(),
            walk: Walk::new(kind, 0, end),
            walking: 0,
            counted: None,
            since_ns: None,
            text: Some(text),
            last,
        }
    }

    /// Notes that a client's count begins. That of a script is not noted.
    pub(crate) fn begin(&mut self, now: Now, keyspaces: &mut Keyspaces) {
        keyspaces.of(self.space).begin(now);
        self.since_ns = Some(now.mono_ns);
    }

    pub(super) fn start(&mut self, wanted: &mut Vec<(u32, Op)>) {
        let before = wanted.len();
        self.walk.start(wanted);
        self.walking = wanted.len() - before;
    }

    pub(super) fn on_done(
        &mut self,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        if self.walking == 0 {
            // Without a sequencer, the replica's number is the best that there is.
            if let Ok(Outcome::Updated {
                reply: Reply::Integer(keys),
                ..
            }) = result
                && let Some(counted) = &mut self.counted
            {
                let census = counted.entry(part as u8).or_default();
                census.keys = keys.unsigned_abs();
                census.expiring = census.expiring.min(census.keys);
            }
            return;
        }
        let before = wanted.len();
        self.walk.on_done(part, result, wanted);
        self.walking = self.walking + wanted.len() - before - 1;
        if self.walking == 0 {
            self.counted = self.walk.counted();
            for (&database, census) in self.counted.iter().flatten() {
                if self
                    .selected
                    .is_some_and(|selected| selected == database || census.keys > 0)
                {
                    wanted.push((database.into(), Op::Size { database }));
                }
            }
        }
    }

    /// Keeps the result for the clients that get no count of their own.
    pub(super) fn end(&mut self, now: Now, keyspaces: &mut Keyspaces) {
        let keyspace = keyspaces.of(self.space);
        keyspace.end(
            self.since_ns.unwrap_or(now.mono_ns),
            now,
            self.counted.take(),
        );
        self.last = keyspace.clone();
    }

    /// The reply before the job's end, with the latest count, if its client has waited enough.
    pub(super) fn take_late_reply(&mut self, now: Now, keyspaces: &mut Keyspaces) -> Option<Reply> {
        let is_late = self
            .since_ns
            .is_some_and(|since_ns| is_overdue(since_ns, now));
        let text = self.text.take_if(|_| is_late)?;
        Some(with_keyspace(text, keyspaces.of(self.space)))
    }

    pub(super) fn finish(self) -> Reply {
        with_keyspace(self.text.unwrap_or_default(), &self.last)
    }
}

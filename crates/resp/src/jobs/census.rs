//! `INFO`: its client waits for a moment while keys are counted. The count goes on without it.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_types::PartitionId;
use mds_types::database::DATABASE_COUNT;

use super::walk::WALK_IN_FLIGHT_MAX;
use crate::commands::with_keyspace;
use crate::connection::space::Space;
use crate::stats::key_counts::{Keyspace, WAIT_MAX};

/// One count, for the client who has asked first.
#[derive(Debug)]
pub(crate) struct Census {
    is_cluster: bool,
    /// What is counted by itself: partitions, or databases.
    next: u16,
    end: u16,
    counted: BTreeMap<u8, mds_types::Census>,
    has_failed: bool,
    begun: Now,
    /// The rest of the answer, until it is given.
    text: Option<String>,
    /// What was counted before.
    last: Keyspace,
}

impl Census {
    /// `text`: what comes before the number of keys; `last`: what that was before.
    pub(crate) fn new(space: Space, partitions: u16, text: String, last: Keyspace) -> Census {
        let is_cluster = space == Space::Cluster;
        Census {
            is_cluster,
            next: 0,
            end: if is_cluster {
                partitions
            } else {
                DATABASE_COUNT.into()
            },
            counted: BTreeMap::new(),
            has_failed: false,
            begun: Now::default(),
            text: Some(text),
            last,
        }
    }

    pub(crate) fn space(&self) -> Space {
        match self.is_cluster {
            true => Space::Cluster,
            false => Space::EachDatabase,
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        self.begun = now;
        (0..WALK_IN_FLIGHT_MAX).for_each(|_| self.want_next(wanted));
    }

    fn want_next(&mut self, wanted: &mut Vec<(u32, Op)>) {
        if self.next < self.end && !self.has_failed {
            let count = Op::Count {
                partition: PartitionId(self.next),
                prefix: Bytes::new(),
            };
            wanted.push((self.next.into(), count));
            self.next += 1;
        }
    }

    pub(super) fn on_done(
        &mut self,
        part: u32,
        result: &Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        let Ok(Outcome::Count(more)) = result else {
            self.has_failed = true;
            return;
        };
        let database = if self.is_cluster { 0 } else { part as u8 };
        self.counted.entry(database).or_default().add(*more);
        self.want_next(wanted);
    }

    /// What the client hears that has waited for long enough: what was counted before.
    pub(crate) fn late_reply(&mut self, now: Now) -> Option<Reply> {
        let waited_ns = now.mono_ns.saturating_sub(self.begun.mono_ns);
        let is_late = u128::from(waited_ns) >= WAIT_MAX.as_nanos();
        let text = self.text.take_if(|_| is_late)?;
        Some(with_keyspace(text, &self.last))
    }

    /// What was counted, if all could be.
    pub(crate) fn counted(&self) -> Option<BTreeMap<u8, mds_types::Census>> {
        (!self.has_failed).then(|| self.counted.clone())
    }

    /// What is known now, for the answer.
    pub(crate) fn set_last(&mut self, last: Keyspace) {
        self.last = last;
    }

    pub(super) fn finish(self) -> Reply {
        with_keyspace(self.text.unwrap_or_default(), &self.last)
    }
}

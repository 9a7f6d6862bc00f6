//! `INFO`: its client waits for a moment while keys are counted. The count goes on without it.
//!
//! One replica counts, which may be a batch behind. So the sequencers then give the exact number
//! of keys for the client's database, and for each other that has any. That replica may also have
//! missed all writes of a database, so a quorum is asked for a record of each that seems empty.

use std::collections::BTreeMap;

use mds_commands::Reply;
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_types::database::{DatabaseCount, before_keys};
use mds_types::{ClusterConfig, PartitionId};

use super::walk::{Walk, WalkKind, shows_no_record};
use crate::commands::with_keyspace;
use crate::connection::space::Space;
use crate::stats::key_counts::{Keyspace, Keyspaces, is_overdue};

/// An `INFO` that counts the keys.
#[derive(Debug)]
pub(crate) struct Census {
    pub(super) space: Space,
    /// The client's database.
    selected: Option<u8>,
    has_several_replicas: bool,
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
        config: &ClusterConfig,
        databases: DatabaseCount,
        text: String,
        last: Keyspace,
    ) -> Census {
        let (space, kind, end) = match of_client {
            Space::Cluster => (of_client, WalkKind::Size, config.partition_count.into()),
            _ => (
                Space::EachDatabase,
                WalkKind::DatabaseSizes,
                databases.get().into(),
            ),
        };
        Census {
            space,
            selected: of_client.database(),
            has_several_replicas: config.replicas > 1,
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
            let database = part as u8;
            if matches!(result, Ok(Outcome::Page { .. })) && !shows_no_record(database, &result) {
                wanted.push((part, Op::Size { database }));
            }
            // Without a sequencer, the replica's number is the best that there is.
            if let Ok(Outcome::Updated {
                reply: Reply::Integer(keys),
                ..
            }) = result
                && let Some(counted) = &mut self.counted
            {
                let census = counted.entry(database).or_default();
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
            let Some(selected) = self.selected else {
                return;
            };
            for (&database, census) in self.counted.iter().flatten() {
                if selected == database || census.keys > 0 {
                    wanted.push((database.into(), Op::Size { database }));
                } else if self.has_several_replicas {
                    let first_record = Op::Scan {
                        partition: PartitionId(database.into()),
                        after: Some(before_keys(database)),
                        limit: 1,
                    };
                    wanted.push((database.into(), first_record));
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

#[cfg(test)]
mod tests {
    use mds_types::database::key_in;

    use super::*;

    #[test]
    fn a_database_that_the_counting_replica_has_missed_is_counted_by_its_sequencer() {
        let mut census = Census::new(
            Space::Database(0),
            &ClusterConfig::default(),
            DatabaseCount::BASE,
            String::new(),
            Keyspace::default(),
        );
        let mut wanted = Vec::new();
        let mut sequenced = Vec::new();
        census.start(&mut wanted);
        while let Some((part, op)) = wanted.pop() {
            let outcome = match op {
                Op::Count { .. } => Outcome::Count(mds_types::Census::default()),
                Op::Scan { partition, .. } => Outcome::Page {
                    records: Vec::new(),
                    next: (partition.0 == 5).then(|| key_in(5, b"k")),
                },
                Op::Size { database } => {
                    sequenced.push(database);
                    continue;
                }
                other => panic!("{other:?}"),
            };
            census.on_done(part, Ok(outcome), &mut wanted);
        }
        assert_eq!(sequenced, [5, 0]);
    }
}

//! Which keys a connection sees, and what they are called in the cluster.
//!
//! On the Cluster port that is the whole cluster, as it is. On the single port it is one numbered
//! database at a time ([`mds_types::database`]). Commands and jobs know nothing of it: they name
//! keys as their client does, and what they ask is translated on its way to the core and back.

use bytes::Bytes;
use mds_node::api::{Op, Outcome, StatusPoll};
use mds_node::listing::CursorName;
use mds_types::Record;
use mds_types::database::{
    LIBRARIES, behind_keys, client_key, database_of, key_in, move_keys_into, prefix,
};
use mds_types::slot::partition_of;

/// What a connection, or a command, works on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Space {
    /// The keys of the cluster that are in no database.
    #[default]
    Cluster,
    /// A database. It has a single partition, number 0.
    Database(u8),
    /// Each database by itself, as if its number were that of a partition: to be counted.
    EachDatabase,
}

impl Space {
    /// The database that is in use, if it is the single port.
    pub(crate) fn database(self) -> Option<u8> {
        match self {
            Space::Database(number) => Some(number),
            Space::Cluster | Space::EachDatabase => None,
        }
    }

    /// What to ask the core for this.
    pub(crate) fn inner(self, op: Op, partition_count: u16) -> Op {
        let number = match self {
            Space::Cluster => return op,
            Space::Database(number) => number,
            Space::EachDatabase => match op {
                // Its number stands in the place of the partition.
                Op::Count { partition, .. } => partition.0 as u8,
                Op::Scan {
                    partition,
                    after,
                    limit,
                } => {
                    let partition = partition_of(prefix(partition.0 as u8), partition_count);
                    return Op::Scan {
                        partition,
                        after,
                        limit,
                    };
                }
                op => return op,
            },
        };
        let inner = |key: &Bytes| key_in(number, key);
        match op {
            Op::Get { key } => Op::Get { key: inner(&key) },
            Op::Delete { key } => Op::Delete { key: inner(&key) },
            Op::Put {
                key,
                value,
                expires_at_ms,
            } => Op::Put {
                key: inner(&key),
                value,
                expires_at_ms,
            },
            // The program keeps the keys as the client named them.
            Op::Update { mut keys, program } => {
                move_keys_into(number, &mut keys);
                Op::Update { keys, program }
            }
            Op::Await {
                keys,
                seen,
                timeout_ms,
                awaited,
                waited_us,
            } => Op::Await {
                keys: keys.iter().map(inner).collect(),
                seen,
                timeout_ms,
                awaited,
                waited_us,
            },
            Op::Keys(mut listing) => {
                listing.partition = partition_of(prefix(number), partition_count);
                listing.database = Some(number);
                listing.prefix = inner(&listing.prefix);
                listing.after = listing.after.as_ref().map(inner);
                Op::Keys(listing)
            }
            Op::StatusPoll(StatusPoll::Cursor(name)) => {
                Op::StatusPoll(StatusPoll::Cursor(CursorName {
                    partition: partition_of(prefix(number), partition_count),
                    database: Some(number),
                    ..name
                }))
            }
            Op::Count { .. } => Op::Count {
                partition: partition_of(prefix(number), partition_count),
                prefix: Bytes::from_static(prefix(number)),
            },
            Op::Scan { .. }
            | Op::Flush { .. }
            | Op::Size { .. }
            | Op::Pipeline { .. }
            | Op::StatusPoll(_)
            | Op::Snapshot(_) => op,
        }
    }

    /// The name under which the cluster stores a client's key.
    pub(crate) fn stored_name(self, key: &Bytes) -> Bytes {
        (self.database()).map_or_else(|| key.clone(), |number| key_in(number, key))
    }

    /// What an answer of the core says here.
    pub(crate) fn outer(self, outcome: Outcome) -> Outcome {
        let Outcome::Page { mut records, next } = outcome else {
            return outcome;
        };
        records.retain(|record| self.holds(&record.key));
        let number = match self {
            Space::Cluster | Space::EachDatabase => return Outcome::Page { records, next },
            Space::Database(number) => number,
        };
        for Record { key, .. } in &mut records {
            *key = client_key(key);
        }
        let next = next.filter(|next| *next < behind_keys(number));
        let next = next.map(|next| match self.holds(&next) {
            true => client_key(&next),
            false => Bytes::new(),
        });
        Outcome::Page { records, next }
    }

    fn holds(self, key: &[u8]) -> bool {
        match self {
            Space::Cluster => database_of(key).is_none() && key != LIBRARIES,
            Space::Database(number) => database_of(key) == Some(number),
            Space::EachDatabase => database_of(key).is_some(),
        }
    }
}

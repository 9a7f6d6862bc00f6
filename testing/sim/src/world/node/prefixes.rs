//! Has the oracle check the databases that a replica reports as consistent.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_node::store_io::StoreBatch;
use mds_storage::store::StoreReader;
use mds_types::database::{BASE_DATABASES, DatabaseCount, database_of, slot_of_database};

use crate::world::env::Env;

/// Shows the oracle the batches in a group. Returns the keys of databases that it merges singly.
pub(super) fn note_group(group: &StoreBatch, env: &mut Env) -> BTreeSet<Bytes> {
    for op in &group.sequences {
        if let Some(batch) = op.step.batch() {
            env.watch.prefixes.proposed(op.database, batch);
        }
    }
    let keys = group.merges.iter().map(|(_, record)| &record.key);
    keys.filter(|key| database_of(key).is_some())
        .cloned()
        .collect()
}

/// Checks what has changed in a store since the last call.
pub(super) fn check(node: usize, reader: &StoreReader, touched: &BTreeSet<Bytes>, env: &mut Env) {
    // A replica cannot know of a record that its disk has lost.
    if env.is_damaged(node)
        || env
            .lost_record
            .as_ref()
            .is_some_and(|lost| lost.node == node)
    {
        return;
    }
    let states = reader.databases(DatabaseCount::BASE);
    let acceptors = reader.acceptors();
    for database in 0..BASE_DATABASES {
        let state = states.iter().find(|state| state.database == database);
        let acceptor = acceptors.get(&slot_of_database(database));
        let Some(acceptor) = acceptor.filter(|_| state.is_some_and(|state| state.is_consistent))
        else {
            env.watch.prefixes.forget(node, database);
            continue;
        };
        let keys = touched
            .iter()
            .filter(|key| database_of(key) == Some(database));
        let read = |key: &Bytes| reader.get(key).ok();
        let prefixes = &mut env.watch.prefixes;
        if let Some(broken) =
            prefixes.check((node, database), acceptor, keys.cloned().collect(), read)
        {
            env.violated(broken.0, broken.1);
        }
    }
}

/// Checks all databases of a store that was just opened with these keys.
pub(super) fn check_opened(
    node: usize,
    reader: &StoreReader,
    keys: &BTreeSet<Bytes>,
    env: &mut Env,
) {
    for database in 0..BASE_DATABASES {
        env.watch.prefixes.forget(node, database);
    }
    check(node, reader, keys, env);
}

//! How a working set takes keys from its [`Source`](super::Source), and which values it keeps.
//!
//! `EXISTS`, `DEL`, `TYPE`, `TTL` and `STRLEN` need only the metadata of a key, and a script may
//! never use the keys that it names. So beyond [`KEPT_BYTES`], a key enters the working set as
//! [`Data::Unloaded`], and is read again if a command needs its content.
//!
//! **Invariants**
//!
//! 1. Only [`WorkingSet::metadata`] shows an unloaded value to a command. No changed key has one.
//! 2. All content beyond [`KEPT_BYTES`] counts towards the memory limit as it is read. Once the
//!    memory is used up nothing more is read, and all results are invalid.

use bytes::Bytes;
use mds_types::Body;

use super::{Cell, Found, WorkingSet};
use crate::value::{Data, Value};
use crate::{FieldTimes, Reply, is_in_pages};

/// The values that a working set keeps without knowing that a command needs them.
const KEPT_BYTES: usize = 4 * 1024 * 1024;

/// A value of up to this size takes no more memory than its key's cell.
const SHORT_BYTES: usize = 256;

/// This ends a script's loop that runs until it gets nil.
const GUESSED_VALUES_MAX: usize = 1_024;

fn bytes_of(body: &Body) -> usize {
    match body {
        Body::Value(bytes) | Body::Collection(_, bytes) => bytes.len(),
        Body::Tombstone => 0,
    }
}

/// Whether a record is worth reading twice, and has no metadata within its content.
fn may_unload(body: &Body) -> bool {
    bytes_of(body) > SHORT_BYTES && !is_in_pages(body) && FieldTimes::of(body).is_none()
}

impl Value {
    fn unload(&mut self) {
        self.data = Data::Unloaded(self.data.collection(), self.data.bytes());
    }
}

impl WorkingSet {
    /// Takes a key from the source, unless it was placed or used before. Returns its position
    /// among the [results](WorkingSet::into_results).
    pub fn load(&mut self, key: &Bytes) -> usize {
        self.index_without_content(key)
    }

    /// Makes room for so many more keys.
    pub fn reserve(&mut self, keys: usize) {
        self.cells.reserve(keys);
    }

    /// Replaces each nil in a reply to a script by `0`, if the script will run again because of
    /// [deferred keys](super::Source::has_deferred_keys). Such a key probably exists. With nil,
    /// most scripts would fail before they have named their other keys.
    pub fn guess_missing_values(&mut self, reply: &mut Reply) {
        let source = self.source.as_ref();
        if !source.is_some_and(|source| source.has_deferred_keys()) {
            return;
        }
        let values = match reply {
            Reply::Array(values) => &mut values[..],
            value => std::slice::from_mut(value),
        };
        let missing = values.iter_mut().filter(|value| **value == Reply::Nil);
        for value in missing.take(GUESSED_VALUES_MAX - self.guessed_values) {
            *value = Reply::text("0");
            self.guessed_values += 1;
        }
    }

    /// The value of a key, for its type, its size and its expiry. It may be [`Data::Unloaded`].
    pub(crate) fn metadata(&mut self, key: &Bytes) -> Option<&Value> {
        let index = self.index_without_content(key);
        self.cells[index].value.as_ref()
    }

    /// The index of a key's cell, whose value is loaded.
    pub(super) fn index_of(&mut self, key: &Bytes) -> usize {
        let index = self.index_without_content(key);
        let cell = &mut self.cells[index];
        if let Some(value) = &mut cell.value
            && let Data::Unloaded(_, bytes) = value.data
        {
            let source = self.source.as_ref().filter(|_| self.reader.reserve(bytes));
            let found = source.and_then(|source| source.find(key)).flatten();
            match found.and_then(|found| Value::of(found.body, found.expires_at_ms)) {
                Some(loaded) => value.data = loaded.data,
                None => {
                    cell.value = None;
                    self.missing.push(key.clone());
                }
            }
        }
        index
    }

    /// The index of a key's cell, whose value may be unloaded.
    pub(super) fn index_without_content(&mut self, key: &Bytes) -> usize {
        if (self.cells.get_index(self.latest)).is_some_and(|(latest, _)| latest == key) {
            return self.latest;
        }
        if let Some(index) = self.cells.get_index_of(key) {
            self.latest = index;
            return index;
        }
        let source = self.source.as_ref().filter(|_| !self.is_out_of_memory());
        match source.and_then(|source| source.find(key)) {
            Some(found) => self.place_from_source(key, found),
            None => {
                self.missing.push(key.clone());
                self.cells.insert_full(key.clone(), Cell::default()).0
            }
        }
    }

    fn place_from_source(&mut self, key: &Bytes, found: Option<Found>) -> usize {
        let body = found.as_ref().map_or(&Body::Tombstone, |found| &found.body);
        let (bytes, is_beyond) = (bytes_of(body), self.found_bytes >= KEPT_BYTES);
        let is_unloaded = is_beyond && may_unload(body);
        self.found_bytes += bytes;
        // The key is new, so it gets the next index.
        let index = self.cells.len();
        self.place_or_bury(key.clone(), found);
        if is_unloaded {
            let cell = &mut self.cells[index];
            let values = cell.value.iter_mut().chain(cell.expired.as_deref_mut());
            values.for_each(Value::unload);
        } else if is_beyond {
            self.reader.spend(|| bytes);
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;
    use crate::{PageCache, Refusal, Source, Stored};

    const MIB: usize = 1024 * 1024;

    /// A store in which every key has a string of 1 MiB. Keys that begin with `e` have expired.
    #[derive(Debug, Default)]
    struct Store {
        /// The bytes that were read and are not freed yet, and their maximum.
        live: Arc<AtomicUsize>,
        peak: AtomicUsize,
    }

    struct Counted(Vec<u8>, Arc<AtomicUsize>);

    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Counted {
        fn drop(&mut self) {
            self.1.fetch_sub(MIB, Relaxed);
        }
    }

    impl Source for Store {
        fn find(&self, key: &Bytes) -> Option<Option<Found>> {
            let live = self.live.fetch_add(MIB, Relaxed) + MIB;
            self.peak.fetch_max(live, Relaxed);
            let mut value = vec![0; MIB];
            value[..key.len()].copy_from_slice(key);
            Some(Some(Found {
                body: Body::Value(Bytes::from_owner(Counted(value, self.live.clone()))),
                expires_at_ms: key.starts_with(b"e").then_some(1),
                version: None,
            }))
        }
    }

    /// A working set with 32 MiB of free memory.
    fn limited() -> (WorkingSet, Rc<Store>) {
        let (mut db, store) = (WorkingSet::new(5, 16 * MIB, 1), Rc::new(Store::default()));
        let live = store.live.clone();
        let free = Arc::new(move || (32 * MIB).saturating_sub(live.load(Relaxed)));
        db.limit_memory(&PageCache::new(0).with_free_memory(free));
        db.set_source(store.clone(), 0);
        (db, store)
    }

    fn run(db: &mut WorkingSet, command: &str) -> Result<Reply, Refusal> {
        let words = command.split(' ').map(|word| Bytes::from(word.to_owned()));
        db.run(&words.collect::<Vec<_>>())
    }

    fn keys(prefix: &str) -> String {
        (0..100).map(|it| format!(" {prefix}{it}")).collect()
    }

    #[test]
    fn commands_on_metadata_keep_no_values() {
        let (mut db, store) = limited();
        let exists = run(&mut db, &format!("EXISTS{}{}", keys("k"), keys("e")));
        assert_eq!(exists, Ok(Reply::Integer(100)));
        for number in 0..100 {
            for (name, reply) in [
                ("STRLEN", Reply::length(MIB)),
                ("TYPE", Reply::Status("string")),
                ("TTL", Reply::Integer(-1)),
                ("PERSIST", Reply::Integer(0)),
            ] {
                assert_eq!(run(&mut db, &format!("{name} k{number}")), Ok(reply));
            }
        }
        let deleted = run(&mut db, &format!("DEL{}", keys("k")));
        assert_eq!(deleted, Ok(Reply::Integer(100)));
        assert!(!db.is_out_of_memory() && db.missing().is_empty());
        assert_eq!(store.peak.load(Relaxed), KEPT_BYTES + MIB);
        assert_eq!(db.into_results().filter(|it| it.1.is_some()).count(), 100);
    }

    #[test]
    fn an_unloaded_value_is_read_again_for_its_content() {
        let (mut db, _) = limited();
        run(&mut db, &format!("EXISTS{} e1", keys("k"))).unwrap();
        db.begin_step();
        run(&mut db, "DEL k50").unwrap();
        db.end_step(false);
        assert_eq!(run(&mut db, "GETRANGE k50 0 2"), Ok(Reply::text("k50")));
        let expired = db.without_expiry(|db| run(db, "GETRANGE e1 0 1"));
        assert_eq!(expired, Ok(Reply::text("e1")));
        run(&mut db, "EXPIRE k60 9").unwrap();
        run(&mut db, "RENAME k70 k71").unwrap();
        let start = |stored: Stored| match stored.body {
            Body::Value(value) => Some(value.slice(..3)),
            _ => None,
        };
        let written = db.into_results().filter_map(|(_, it)| it.map(start));
        let expected: [Option<Bytes>; 3] = [Some("k60".into()), None, Some("k70".into())];
        assert_eq!(written.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_savepoint_keeps_no_copy_of_what_the_source_has() {
        let (mut db, store) = limited();
        db.begin_step();
        run(&mut db, &format!("UNLINK{}", keys("k"))).unwrap();
        assert!(db.steps[0].before.is_empty());
        assert_eq!(store.live.load(Relaxed), 0);
        db.end_step(false);
        assert_eq!(db.keys_gained(), 0);
        assert_eq!(run(&mut db, "GETRANGE k50 0 2"), Ok(Reply::text("k50")));
        assert!(db.into_results().all(|(_, stored)| stored.is_none()));
    }

    #[test]
    fn a_rollback_forgets_the_edits_of_the_keys_that_it_drops() {
        let (mut db, _) = limited();
        db.begin_step();
        run(&mut db, "EXISTS k1 k2").unwrap();
        let index = db.index_of(&Bytes::from("k2"));
        db.edited.push(index);
        db.end_step(false);
        assert_eq!(run(&mut db, "EXISTS k1"), Ok(Reply::Integer(1)));
    }

    #[test]
    fn nested_savepoints_undo_only_their_own_changes_of_found_keys() {
        for (is_inner_kept, is_outer_kept, deleted) in [
            (true, true, "k1 k2 k3 k4"),
            (false, true, "k2"),
            (true, false, ""),
            (false, false, ""),
        ] {
            let (mut db, _) = limited();
            run(&mut db, "EXISTS k1").unwrap();
            db.begin_step();
            run(&mut db, "DEL k2").unwrap();
            run(&mut db, "EXISTS k3").unwrap();
            db.begin_step();
            run(&mut db, "DEL k1 k3 k4").unwrap();
            db.end_step(is_inner_kept);
            db.end_step(is_outer_kept);
            let deleted = Vec::from_iter(deleted.split_whitespace());
            assert_eq!(-db.keys_gained(), deleted.len() as i64);
            let existing = run(&mut db, "EXISTS k1 k2 k3 k4");
            assert_eq!(existing, Ok(Reply::length(4 - deleted.len())));
            let written = db.into_results().filter(|(_, stored)| stored.is_some());
            assert_eq!(Vec::from_iter(written.map(|(key, _)| key)), deleted);
        }
    }

    #[test]
    fn values_count_towards_the_limit_as_they_are_read() {
        let (mut db, store) = limited();
        drop(run(&mut db, &format!("MGET{}", keys("k"))));
        assert!(db.is_out_of_memory());
        assert!(store.peak.load(Relaxed) <= KEPT_BYTES + 16 * MIB);
    }
}

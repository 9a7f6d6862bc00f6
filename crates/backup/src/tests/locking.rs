//! Requests that outlast the lock, and locations that replace or delete no file.

use super::*;

const KEEP_ALL: Retention = Retention::Scheduled(Keep {
    count: 99,
    within_ms: 0,
    periods: [0; 4],
});

/// Longer than a lock lasts.
const HANG_MS: u64 = 60_000;

/// One command's view of a location. One of its requests takes effect only after another command.
struct Hanging<'a> {
    store: &'a Memory,
    requests_before: Cell<Option<usize>>,
    meanwhile: &'a dyn Fn(),
    /// The time of each other request. They are so slow that the lock is renewed.
    request_ms: u64,
}

impl<'a> Hanging<'a> {
    fn after(requests: usize, store: &'a Memory, meanwhile: &'a dyn Fn()) -> Hanging<'a> {
        Hanging {
            store,
            requests_before: Cell::new(Some(requests)),
            meanwhile,
            request_ms: 2_000,
        }
    }

    fn has_hung(&self) -> bool {
        self.requests_before.get().is_none()
    }

    fn repository(&self) -> Repository<'_> {
        Repository {
            store: self,
            key: None,
        }
    }

    fn reach(&self) -> &Memory {
        let before = self.requests_before.get();
        self.requests_before
            .set(before.and_then(|count| count.checked_sub(1)));
        if before == Some(0) {
            self.store.pause(HANG_MS);
            (self.meanwhile)();
        }
        self.store.pause(self.request_ms);
        self.store
    }
}

impl Store for Hanging<'_> {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.reach().put(name, parts)
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.reach().get(name, range)
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        self.reach().list(folder)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.reach().delete(name)
    }

    fn place(&self, name: &str) -> String {
        self.store.place(name)
    }
}

fn full(seed: u64) -> Create {
    Create {
        is_full: true,
        seed,
        ..options()
    }
}

#[track_caller]
fn assert_all_intact(store: &Memory, cluster: &Fake, requests: usize) {
    for id in store.repository(None).ids().unwrap() {
        let read = store.read(&id, None);
        assert_eq!(read, Ok(content(cluster)), "after {requests} requests");
    }
}

#[test]
fn a_prune_during_any_request_of_a_backup_leaves_only_intact_backups() {
    let cluster = strings(10);
    let mut failures = 0;
    for requests in 0.. {
        let store = Memory::default();
        store.back_up(&cluster);
        let prune = || drop(store.prune(&KEEP_ALL).unwrap());
        let hanging = Hanging::after(requests, &store, &prune);
        let created = full(2).run(&Cutter::of(&cluster), &hanging.repository(), &store);
        assert_all_intact(&store, &cluster, requests);
        let backups = store.repository(None).ids().unwrap().len();
        assert_eq!(backups, 1 + usize::from(created.is_ok()));
        failures += usize::from(created.is_err());
        if !hanging.has_hung() {
            break;
        }
    }
    assert!(failures > 10, "{failures}");
}

#[test]
fn a_backup_during_any_request_of_a_prune_keeps_its_files() {
    let cluster = strings(10);
    for (may_delete, request_ms) in [(true, 2_000), (true, 11_000), (false, 11_000)] {
        for requests in 0.. {
            let store = Memory::default();
            store.back_up(&cluster);
            let create = || {
                store.is_append_only.set(!may_delete);
                store.create(&Cutter::of(&cluster), full(2)).unwrap();
                store.is_append_only.set(false);
            };
            let hanging = Hanging {
                request_ms,
                ..Hanging::after(requests, &store, &create)
            };
            let prune = Prune {
                retention: KEEP_ALL,
                now_ms: NOW_MS,
                is_dry_run: false,
                seed: 1,
            };
            let pruned = prune.run(&hanging.repository(), &store);
            assert_all_intact(&store, &cluster, requests);
            if !hanging.has_hung() {
                pruned.unwrap();
                break;
            }
        }
    }
}

#[test]
fn a_backup_outlasts_any_slow_request_if_no_other_command_runs() {
    let cluster = strings(10);
    for requests in 0.. {
        let store = Memory::default();
        let hanging = Hanging::after(requests, &store, &|| ());
        let created = options().run(&Cutter::of(&cluster), &hanging.repository(), &store);
        created.unwrap();
        if !hanging.has_hung() {
            break;
        }
    }
}

#[test]
fn a_backup_stops_if_release_0_6_has_gone_on_without_deleting_its_lock() {
    let cluster = strings(10);
    let store = Memory::default();
    let pass = || store.put("locks/00000000000000ff", Vec::new()).unwrap();
    let hanging = Hanging::after(12, &store, &pass);
    let created = options().run(&Cutter::of(&cluster), &hanging.repository(), &store);
    let error = created.unwrap_err().to_string();
    assert!(error.contains("has taken over"), "{error}");
}

#[test]
fn a_location_that_replaces_no_file_gets_increments_without_a_wait() {
    let cluster = strings(300);
    let mut store = Memory {
        is_append_only: Cell::new(true),
        is_write_once: true,
        ..Memory::default()
    };
    store.writes_left.set(Some(20));
    assert!(store.create(&Cutter::of(&cluster), options()).is_err());
    store.writes_left.set(None);
    store.back_up(&cluster);
    assert!(store.bytes("unfinished") > 0);
    store.notes.take();
    for round in 0..3 {
        ask(&cluster, Some(1), format!("SET key:000 {round}"));
        let created = store.create(&Cutter::of(&cluster), options()).unwrap();
        assert!(!created.is_resumed && created.manifest.added_bytes() < 200);
        let read = store.read(&created.manifest.id, None);
        assert_eq!(read, Ok(content(&cluster)));
    }
    assert_eq!(*store.notes.borrow(), "");

    store.is_append_only.set(false);
    store.is_write_once = false;
    store.prune(&KEEP_ALL).unwrap();
    assert_eq!(store.list("locks").unwrap().len(), 0);
}

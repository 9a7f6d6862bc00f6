//! Parts of a store go back in time.

use std::fs;

use mds_mutations::{Mutation, assert_noticed};

use super::directory::Directory;
use super::epochs::flush;
use super::*;
use crate::log::LEDGER_WITNESS;
use crate::store::manifest::Manifest;

const ENGINE: &[&str] = &["engine"];
const WAL: &[&str] = &["log"];
const LEDGER: &[&str] = &["epochs", "epochs.synced"];
const TOP_FILES: &[&str] = &["epochs", "epochs.synced", "log.synced"];
const ALL_BUT_ENGINE: &[&str] = &["log", "runs", "epochs", "epochs.synced", "log.synced"];
const ALL_FOLDERS: &[&str] = &["log", "runs", "engine"];

/// Changes the WAL and the ledger.
fn write(store: &mut Store, round: u64) {
    merge(store, "key", 100 * (round + 1));
    store.close_epochs(Epoch(round)).unwrap();
}

fn write_and_flush(directory: &Directory, round: u64) {
    directory.run(|store| {
        write(store, round);
        flush(store);
    });
}

/// Why the store does not open. A second start must not open it either.
fn refusal(directory: &Directory) -> String {
    let errors = [(); 2].map(|()| directory.try_open().err().expect("the store has opened"));
    assert!(errors.iter().all(StoreError::is_damage), "{errors:?}");
    errors[0].to_string()
}

/// Leaves what a release without marks leaves when it starts.
fn start_older_release(directory: &Directory) {
    let disk = directory.disk();
    let mut manifest = Manifest::read(&*disk).unwrap();
    manifest.mark = None;
    manifest.write(&*disk).unwrap();
    disk.remove(LEDGER_WITNESS).unwrap();
}

#[test]
fn a_part_from_before_a_flush_is_refused_until_it_is_put_back() {
    for parts in [ENGINE, WAL, LEDGER, TOP_FILES, ALL_BUT_ENGINE, ALL_FOLDERS] {
        Directory::for_each_engine(|directory| {
            write_and_flush(directory, 1);
            directory.save("old");
            write_and_flush(directory, 2);
            directory.save("new");
            directory.restore("old", parts);
            refusal(directory);
            directory.restore("new", parts);
            directory.run(|store| assert_eq!(hlc_of(&store.reader(), "key"), Some(300)));
        });
    }
}

#[test]
fn the_wal_and_the_ledger_are_noticed_without_a_flush() {
    for (parts, named) in [(WAL, "log"), (ALL_FOLDERS, "log"), (TOP_FILES, "epochs")] {
        Directory::for_each_engine(|directory| {
            directory.run(|store| write(store, 1));
            directory.save("old");
            directory.run(|store| write(store, 2));
            directory.restore("old", parts);
            assert!(refusal(directory).starts_with(&format!("{named} is older than the rest")));
        });
    }
}

#[test]
fn a_change_of_the_ledger_that_a_crash_kept_from_its_witness_is_recorded_at_the_start() {
    Directory::for_each_engine(|directory| {
        directory.run(|store| write(store, 1));
        directory.save("old");
        directory.run(|store| write(store, 2));
        directory.restore("old", &[LEDGER_WITNESS]);
        directory.run(|_| {});
        directory.restore("old", LEDGER);
        assert!(refusal(directory).starts_with("epochs is older"));
    });
}

#[test]
fn an_old_engine_that_is_copied_over_the_present_one_is_refused() {
    Directory::for_each_engine(|directory| {
        write_and_flush(directory, 1);
        directory.save("old");
        write_and_flush(directory, 2);
        directory.overwrite("old", "engine");
        refusal(directory);
    });
}

#[test]
fn an_old_list_of_tables_is_refused_before_fjall_deletes_the_newer_tables() {
    Directory::for_each_engine(|directory| {
        // This copy has no mark yet, so the present one stays.
        directory.run(|store| write(store, 1));
        directory.save("old");
        write_and_flush(directory, 2);
        directory.overwrite("old", "engine");
        if let Ok(tables) = fs::read_dir(directory.data().join("engine/keyspaces/1/tables")) {
            assert!(refusal(directory).contains("current is older"));
            assert!(tables.count() > 0);
        }
    });
}

#[test]
fn an_engine_from_before_a_wipe_is_refused() {
    Directory::for_each_engine(|directory| {
        write_and_flush(directory, 1);
        directory.save("old");
        directory.run(|store| {
            store.begin_wipe(&[partition_of(b"key", 4)]).unwrap();
            while store.continue_wipe().unwrap() != WipeProgress::Done {
                store.flusher().work().unwrap();
            }
        });
        directory.restore("old", ENGINE);
        assert!(refusal(directory).starts_with("engine is older"));
    });
}

#[test]
fn a_store_that_an_older_release_has_changed_opens_and_is_protected_again() {
    Directory::for_each_engine(|directory| {
        write_and_flush(directory, 1);
        directory.save("before");
        write_and_flush(directory, 2);
        // That release flushes without a mark, and may shorten the newest segment.
        directory.run(|store| {
            let mut witness = SyncedLength::new(crate::store::rollback::WAL_WITNESS);
            let mut end = store.log.synced_end();
            end.length += 1;
            store.tick(0).unwrap();
            witness.note(&*directory.disk(), end);
            let mark = crate::engine::Mark::default();
            store.shared.engine.set_mark(mark).unwrap();
        });
        start_older_release(directory);
        directory.save("unmarked");
        for _ in 0..2 {
            directory.run(|store| assert_eq!(hlc_of(&store.reader(), "key"), Some(300)));
        }
        for copy in ["unmarked", "before"] {
            directory.restore(copy, ENGINE);
            assert!(refusal(directory).starts_with("engine is older"), "{copy}");
        }
    });
}

#[test]
fn a_salvage_keeps_the_mark_and_empties_a_store_that_has_gone_back() {
    for (parts, kept) in [(&[][..], Some(400)), (ENGINE, None), (WAL, None)] {
        Directory::for_each_engine(|directory| {
            write_and_flush(directory, 1);
            directory.save("old");
            write_and_flush(directory, 2);
            write_and_flush(directory, 3);
            directory.restore("old", parts);
            directory.salvage();
            directory.run(|store| {
                assert_eq!(hlc_of(&store.reader(), "key"), kept);
                assert!(store.log.id() >= 4, "no segment number is used twice");
            });
        });
    }
}

#[test]
fn a_store_that_does_not_compare_its_parts_serves_an_old_value() {
    assert_noticed(Mutation::RollbackUnnoticed, || {
        let mut bench = Bench::new();
        let mut store = bench.open();
        write(&mut store, 1);
        store.close().unwrap();
        bench.engine = MemoryEngine::new();
        usize::from(bench.try_open().is_ok())
    });
}

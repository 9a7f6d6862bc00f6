//! Damage that passes the checksums of blocks and values.

use std::path::PathBuf;

use lsm_tree::Table;

use super::*;

fn open_by_hand(directory: &Path) -> LsmEngine {
    LsmEngine::open_without_background_compaction(directory).unwrap()
}

/// Ingests a run of the keys `a`, `middle` and `z`, so that runs overlap, and returns its table.
fn ingest_run(engine: &LsmEngine, middle: &'static str, value: &[u8]) -> Table {
    let run = ["a", middle, "z"].map(|key| (Bytes::from(key), Some(Bytes::copy_from_slice(value))));
    engine.ingest(&mut run.into_iter()).unwrap();
    let version = engine.call(|open| Ok(open.tree.version())).unwrap();
    version
        .tables()
        .map(|file| &file.table)
        .max_by_key(|table| table.id())
        .unwrap()
        .clone()
}

#[test]
fn a_flipped_bit_anywhere_in_a_file_that_was_read_back_is_damage_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_by_hand(directory.path());
    ingest_run(&engine, "m", &[7; SEPARATED_BYTES_MIN]);
    drop(engine);

    let engine = open_by_hand(directory.path());
    let keyspace = directory.path().join("keyspaces/1");
    let files = [TABLES_DIRECTORY, BLOBS_DIRECTORY].map(|folder| keyspace.join(folder).join("0"));
    for (path, file) in files.iter().zip(engine.files().unwrap()) {
        let intact = fs::read(path).unwrap();
        // No field without a checksum is shorter than this step.
        let is_in_value = |offset: &usize| intact[*offset..].starts_with(&[7; 8]);
        for offset in (0..intact.len())
            .step_by(4)
            .filter(|offset| !is_in_value(offset))
        {
            let mut bytes = intact.clone();
            bytes[offset] ^= 1;
            fs::write(path, bytes).unwrap();
            let checked = engine.check_file(file);
            assert!(
                checked.is_err_and(|error| error.is_damage()),
                "{path:?} at {offset}"
            );
        }
    }
    assert_eq!(
        engine.trust(),
        Trust::Doubtful,
        "a flipped bit must not stop all reads"
    );
}

#[test]
fn a_damaged_list_of_parts_is_no_damage_and_is_written_again() {
    let directory = tempfile::tempdir().unwrap();
    ingest_run(&open_by_hand(directory.path()), "m", b"value");
    for content in [&[][..], &[1; 40], &[1; 9]] {
        let entry = &entries(&directory.path().join("keyspaces/1/confirmed")).unwrap()[0];
        let intact = fs::read(entry).unwrap();
        fs::write(entry, content).unwrap();
        let engine = open_by_hand(directory.path());
        engine.compact().unwrap();
        check_files(&engine).unwrap();
        assert_eq!(fs::read(entry).unwrap(), intact);
    }
}

#[test]
fn a_damaged_link_to_a_blob_file_stalls_compaction_and_stops_nothing() {
    let value = [7; SEPARATED_BYTES_MIN];
    // The highest byte of the count, and the lowest of the first file's number.
    for offset in [3, 4] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open_by_hand(directory.path());
        let table = ingest_run(&engine, "m", &value);
        let links = table.regions.linked_blob_files.unwrap().offset().0 as usize;
        let mut bytes = fs::read(&*table.path).unwrap();
        bytes[links + offset] ^= 0x40;
        fs::write(&*table.path, bytes).unwrap();

        for _run in 0..8 {
            ingest_run(&engine, "n", &value);
            engine.compact().unwrap();
        }
        assert!(check_files(&engine).unwrap_err().is_damage());
        assert_eq!(engine.get(b"m").unwrap().unwrap(), value[..]);
    }
}

#[test]
fn foreign_blocks_are_never_merged_and_are_found_again_after_a_restart() {
    for (other_key, expected) in [("m", Trust::Doubtful), ("n", Trust::Unusable)] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open_by_hand(directory.path());
        let other = fs::read(&*ingest_run(&engine, other_key, b"old").path).unwrap();
        let table = ingest_run(&engine, "m", b"new");
        engine.compact().unwrap();
        let data_end = table.regions.index.unwrap_or(table.regions.tli).offset().0 as usize;
        let mut bytes = fs::read(&*table.path).unwrap();
        bytes[..data_end].copy_from_slice(&other[..data_end]);
        fs::write(&*table.path, bytes).unwrap();
        drop(table);

        for _run in 0..8 {
            ingest_run(&engine, "x", b"more");
        }
        engine.compact().unwrap();
        assert_eq!(engine.trust(), expected);
        drop(engine);
        let engine = open_by_hand(directory.path());
        assert!(check_files(&engine).unwrap_err().is_damage());
        assert_eq!(engine.trust(), expected);
        assert!(engine.has_met_damage());
    }
}

#[test]
fn older_values_beside_a_torn_one_lower_the_trust_and_ordinary_damage_does_not() {
    type Damage = fn(bytes: &mut [u8], older: &[u8]);
    let cases: [(Damage, Trust); 4] = [
        (
            |bytes, older| {
                let half = bytes.len() / 2;
                bytes[..half].copy_from_slice(&older[..half]);
                bytes[..4_096].fill(0);
            },
            Trust::Doubtful,
        ),
        (|bytes, _| bytes[500] ^= 1, Trust::Full),
        (|bytes, _| bytes[4_096..8_192].fill(0), Trust::Full),
        (
            |bytes, older| bytes[..8_192].copy_from_slice(&older[..8_192]),
            Trust::Doubtful,
        ),
    ];
    for (folder, value_bytes) in [
        (TABLES_DIRECTORY, 900),
        (BLOBS_DIRECTORY, SEPARATED_BYTES_MIN),
    ] {
        for (damage, expected) in cases {
            let directory = tempfile::tempdir().unwrap();
            let engine = open_by_hand(directory.path());
            let path = directory.path().join("keyspaces/1").join(folder);
            let [older, newer] = ingest_two_versions(&engine, &path, value_bytes);
            let mut bytes = fs::read(&newer).unwrap();
            damage(&mut bytes, &fs::read(older).unwrap());
            fs::write(&newer, bytes).unwrap();

            assert!(check_files(&engine).unwrap_err().is_damage());
            assert_eq!(engine.trust(), expected, "{folder}");
        }
    }
}

#[test]
fn the_lists_of_parts_go_with_their_files() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_by_hand(directory.path());
    for _run in 0..12 {
        ingest_run(&engine, "m", b"value");
        engine.compact().unwrap();
        let lists = entries(&directory.path().join("keyspaces/1/confirmed")).unwrap();
        assert_eq!(lists.len(), engine.files().unwrap().len());
    }
}

/// Two runs with the same layout. Returns the first file of each, in this folder.
fn ingest_two_versions(engine: &LsmEngine, folder: &Path, value_bytes: usize) -> [PathBuf; 2] {
    for version in [1, 2] {
        let item = |key| (vec![key].into(), Some(vec![version; value_bytes].into()));
        engine.ingest(&mut (0..20).map(item)).unwrap();
    }
    let mut files = entries(folder).unwrap();
    files.sort();
    files.try_into().unwrap()
}

#[test]
fn older_values_are_noticed_whatever_has_happened_to_the_lists_of_parts() {
    type Loss = fn(list: &Path);
    let losses: [Loss; 3] = [
        |list| fs::remove_file(list).unwrap(),
        |list| fs::write(list, [2]).unwrap(),
        |list| {
            let mut bytes = fs::read(list).unwrap();
            // The length of the first part, from which the offsets of all others follow.
            bytes[17] ^= 1;
            fs::write(list, bytes).unwrap();
        },
    ];
    for (folder, value_bytes) in [
        (TABLES_DIRECTORY, 900),
        (BLOBS_DIRECTORY, SEPARATED_BYTES_MIN),
    ] {
        for lose in losses {
            for is_torn in [false, true] {
                let directory = tempfile::tempdir().unwrap();
                let keyspace = directory.path().join("keyspaces/1");
                let engine = open_by_hand(directory.path());
                let [older, newer] =
                    ingest_two_versions(&engine, &keyspace.join(folder), value_bytes);
                drop(engine);
                for list in entries(&keyspace.join("confirmed")).unwrap() {
                    lose(&list);
                }
                let mut bytes = fs::read(&newer).unwrap();
                let older = fs::read(older).unwrap();
                let magic = &older[..4];
                let mut part_starts = (0..older.len()).filter(|at| older[*at..].starts_with(magic));
                let end = part_starts.nth(4).unwrap();
                bytes[..end].copy_from_slice(&older[..end]);
                if is_torn {
                    bytes[..64].fill(0);
                }
                fs::write(&newer, bytes).unwrap();

                let engine = open_by_hand(directory.path());
                engine.compact().unwrap();
                assert!(check_files(&engine).unwrap_err().is_damage());
                assert_eq!(engine.trust(), Trust::Doubtful, "{folder}");
            }
        }
    }
}

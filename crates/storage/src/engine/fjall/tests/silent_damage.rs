//! Damage that passes the checksums of blocks and values.

use lsm_tree::Table;

use super::*;

fn open_by_hand(directory: &Path) -> FjallEngine {
    FjallEngine::open_without_background_compaction(directory).unwrap()
}

/// Ingests a run of the keys `a`, `middle` and `z`, so that runs overlap, and returns its table.
fn ingest_run(engine: &FjallEngine, middle: &'static str, value: &[u8]) -> Table {
    let run = ["a", middle, "z"].map(|key| (Bytes::from(key), Some(Bytes::copy_from_slice(value))));
    engine.ingest(&mut run.into_iter()).unwrap();
    let version = engine
        .call(|open| Ok(open.records.tree.current_version()))
        .unwrap();
    version
        .iter_tables()
        .max_by_key(|table| table.id())
        .unwrap()
        .clone()
}

fn check_files(engine: &FjallEngine) -> Result<(), EngineError> {
    let mut files = engine.files()?.into_iter();
    files.try_for_each(|file| engine.check_file(file).map(drop))
}

#[test]
fn a_flipped_bit_anywhere_in_a_file_that_was_read_back_is_damage_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_by_hand(directory.path());
    ingest_run(&engine, "m", &[7; SEPARATED_BYTES_MIN as usize]);
    drop(engine);

    let engine = open_by_hand(directory.path());
    let keyspace = directory.path().join("keyspaces/1");
    let files = [TABLES_DIRECTORY, BLOBS_DIRECTORY].map(|folder| keyspace.join(folder).join("0"));
    for (path, file) in files.iter().zip(engine.files().unwrap()) {
        let intact = fs::read(path).unwrap();
        // No field without a checksum is shorter than this step.
        for offset in (0..intact.len()).step_by(4) {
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
    let value = [7; SEPARATED_BYTES_MIN as usize];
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
fn foreign_blocks_that_compaction_has_merged_are_remembered_after_a_restart() {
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
                bytes[..12_288].copy_from_slice(&older[..12_288]);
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
    for (folder, value_bytes) in [(TABLES_DIRECTORY, 900), (BLOBS_DIRECTORY, 1_500)] {
        for (damage, expected) in cases {
            let directory = tempfile::tempdir().unwrap();
            let engine = open_by_hand(directory.path());
            for version in [1, 2] {
                let item = |key| (vec![key].into(), Some(vec![version; value_bytes].into()));
                engine.ingest(&mut (0..20).map(item)).unwrap();
            }
            engine.compact().unwrap();
            let mut files = entries(&directory.path().join("keyspaces/1").join(folder)).unwrap();
            files.sort();
            let mut bytes = fs::read(&files[1]).unwrap();
            damage(&mut bytes, &fs::read(&files[0]).unwrap());
            fs::write(&files[1], bytes).unwrap();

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

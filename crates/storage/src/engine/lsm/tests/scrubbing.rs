//! The scan of the scrub, which checks whole files with the same reads.

use std::path::PathBuf;

use mds_types::random::SplitMix64;

use super::*;

type Pairs = Vec<(Bytes, Bytes)>;

/// Pages of drawn sizes. Each begins up to `overlap_max` pairs before the end of the last.
fn scrub(engine: &LsmEngine, seed: u64, overlap_max: u64) -> Result<Pairs, EngineError> {
    let mut random = SplitMix64::new(seed);
    let mut pairs = Pairs::new();
    loop {
        let from = pairs
            .last()
            .map_or(Vec::new(), |(key, _)| [&key[..], &[0]].concat());
        let end = pairs.len() + 200 + random.below(200) as usize;
        let visited = engine.visit_to_scrub(&from, b"z", &mut |key, value| {
            pairs.push((Bytes::copy_from_slice(key), value));
            pairs.len() < end
        });
        let has_more = visited.unwrap()?;
        if !has_more {
            return Ok(pairs);
        }
        pairs.truncate(end - random.below(overlap_max + 1) as usize);
    }
}

fn scan(engine: &LsmEngine) -> Pairs {
    let page = engine.scan(b"", b"z", usize::MAX, usize::MAX);
    page.unwrap().pairs
}

/// A table with several entries of each key, two newer ones, and two blob files.
fn fill(by_hand: &mut ByHand, keys: usize) {
    let snapshots = [200, 300, 400, 500].map(|length| {
        by_hand.put(0..keys, length);
        by_hand.engine.snapshot().unwrap()
    });
    by_hand.settle();
    drop(snapshots);
    for step in [2, 3] {
        let item = |number: usize| {
            let length = match number % 100 {
                0 => SEPARATED_BYTES_MIN * 4,
                _ => 2_000,
            };
            let value = Bytes::from(vec![number as u8; length]);
            (key(number), (number % 11 != step).then_some(value))
        };
        let mut run = (0..keys).step_by(step).map(item);
        by_hand.engine.ingest(&mut run).unwrap();
    }
}

#[test]
fn its_pages_show_what_a_scan_shows_however_they_overlap() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    fill(&mut by_hand, 3_000);
    let engine = &*by_hand.engine;
    let expected = scan(engine);
    for (seed, overlap_max) in [(1, 0), (2, 1), (3, 10), (4, 150)] {
        assert!(scrub(engine, seed, overlap_max).unwrap() == expected);
        assert_eq!(engine.take_suspect_file(), None);
        for file in engine.files().unwrap() {
            assert!(engine.take_scrubbed(file), "{file:?}");
            assert!(!engine.take_scrubbed(file));
        }
    }
}

#[test]
fn a_scan_that_has_left_out_a_part_of_a_file_or_has_ended_early_replaces_no_check() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    by_hand.put(0..10_000, 1_000);
    let engine = &*by_hand.engine;
    let file = engine.files().unwrap()[0];
    let count = |keys: std::ops::Range<usize>| {
        let mut count = 0;
        let visited = engine.visit_to_scrub(&key(keys.start), &key(keys.end), &mut |_, _| {
            count += 1;
            true
        });
        assert!(!visited.unwrap().unwrap());
        count
    };
    assert_eq!(count(0..5_000), 5_000);
    assert!(!engine.take_scrubbed(file));
    assert_eq!(count(0..100), 100);
    assert_eq!(count(9_000..10_000), 1_000);
    assert!(!engine.take_scrubbed(file));
}

#[test]
#[cfg(target_os = "linux")]
fn it_reads_the_files_once() {
    for keys in [3_000, 30_000] {
        let directory = tempfile::tempdir().unwrap();
        let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
        fill(&mut by_hand, keys);
        let engine = &*by_hand.engine;
        let before = io_counter("rchar");
        scrub(engine, 1, 0).unwrap();
        for file in engine.files().unwrap() {
            if !engine.take_scrubbed(file) {
                engine.check_file(file).unwrap();
            }
        }
        let times = (io_counter("rchar") - before) as f64 / by_hand.bytes() as f64;
        assert!((1.0..1.15).contains(&times), "{keys} keys: {times}");
    }
}

#[test]
fn a_flipped_bit_anywhere_in_a_file_makes_it_a_suspect_whatever_the_caches_hold() {
    let directory = tempfile::tempdir().unwrap();
    let mut by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    fill(&mut by_hand, 3_000);
    let engine = &*by_hand.engine;
    let expected = scan(engine);
    let version = by_hand.tree.version();
    let files = version.files().map(|file| (file.id(), file.path().into()));
    for (file, path) in files.collect::<Vec<(FileId, PathBuf)>>() {
        let intact = fs::read(&path).unwrap();
        for offset in [100, intact.len() / 2, intact.len() - 1] {
            let mut bytes = intact.clone();
            bytes[offset] ^= 1;
            fs::write(&path, bytes).unwrap();
            match scrub(engine, 1, 0) {
                Ok(pairs) => assert!(pairs == expected),
                Err(error) => assert!(error.is_damage()),
            }
            assert_eq!(engine.take_suspect_file(), Some(file), "byte {offset}");
            assert_eq!(engine.take_suspect_file(), None);
            assert!(!engine.take_scrubbed(file));
            for other in engine.files().unwrap() {
                engine.take_scrubbed(other);
            }
        }
        fs::write(&path, intact).unwrap();
    }
}

//! Visits of heads, in files of this release and of earlier ones.

use super::*;
use crate::engine::HEAD_BYTES;

const VALUES: usize = 50;
const LARGE_BYTES: usize = 100_000;

fn run() -> Vec<RunItem> {
    let length = |number: usize| [LARGE_BYTES, 10][number % 2];
    let item = |number| (key(number), Some(vec![number as u8; length(number)].into()));
    (0..VALUES).map(item).collect()
}

/// Checks all heads, and returns the number of those that are whole large values.
fn visit(engine: &LsmEngine) -> Result<usize, EngineError> {
    let mut expected = run().into_iter();
    let mut whole = 0;
    engine.visit_heads((b"", b"z"), &mut |key, head| {
        let (expected_key, value) = expected.next().unwrap();
        let value = value.unwrap();
        assert_eq!((key, head.value_bytes), (&expected_key[..], value.len()));
        assert!(value.starts_with(head.bytes) && head.bytes.len() >= HEAD_BYTES.min(value.len()));
        whole += usize::from(head.bytes.len() == LARGE_BYTES);
        true
    })?;
    assert!(expected.next().is_none());
    Ok(whole)
}

fn change_blob_file(by_hand: &ByHand, change: impl Fn(&mut [u8])) {
    let version = by_hand.tree.version();
    let path = &version.blob_files.values().next().unwrap().file.path;
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[test]
fn the_head_of_a_large_value_is_in_its_table() {
    let directory = tempfile::tempdir().unwrap();
    let by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    by_hand.engine.ingest(&mut run().into_iter()).unwrap();
    change_blob_file(&by_hand, |bytes| bytes.fill(0));
    assert_eq!(visit(&by_hand.engine).unwrap(), 0);
}

#[test]
fn a_value_that_an_earlier_release_wrote_is_verified_and_read_once_if_its_head_finds_room() {
    let directory = tempfile::tempdir().unwrap();
    ingest_with_fjall(&open_with_fjall(directory.path()).unwrap().1, run());
    // The small cache has room for ten heads.
    for (cache_bytes, read_again) in [(1 << 20, 0), (10 << 10, VALUES / 2 - 10)] {
        let options = EngineOptions {
            cache_bytes,
            ..EngineOptions::default()
        };
        let by_hand = ByHand::open(directory.path(), &options);
        assert_eq!(visit(&by_hand.engine).unwrap(), VALUES / 2);
        assert_eq!(visit(&by_hand.engine).unwrap(), read_again);
    }
    let by_hand = ByHand::open(directory.path(), &EngineOptions::default());
    change_blob_file(&by_hand, |bytes| bytes[LARGE_BYTES / 2] ^= 1);
    assert!(visit(&by_hand.engine).unwrap_err().is_damage());
}

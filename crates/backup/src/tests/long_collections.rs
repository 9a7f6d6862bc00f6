//! Long hashes, sets and sorted sets, whose pages are not stored in the order of their trees.

use std::io;

use mds_transfer::Storage;
use mds_transfer::temp::TempSpace;

use super::*;

/// Each has grown by scattered writes, so the numbers of its pages are scattered too.
fn scattered() -> Fake {
    let cluster = Fake::default();
    for first in (0..3_000_u64).step_by(50) {
        let hashes = (first..first + 50).map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_be_bytes()));
        let all = |each: fn(u64) -> String| String::from_iter(hashes.clone().map(each));
        for command in [
            format!("HSET h{}", all(|n| format!(" {n} {}", !n))),
            format!("SADD s{}", all(|n| format!(" member-{n}"))),
            format!("ZADD z{}", all(|n| format!(" {} {n:080}", n % 9_973))),
        ] {
            ask(&cluster, Some(0), command);
        }
    }
    cluster
}

fn backed_up(cluster: &Fake) -> (Memory, Manifest) {
    let store = Memory::default();
    let sizes = Sizes {
        block_bytes: 8_000,
        file_bytes: 40_000,
        ..SIZES
    };
    let options = Create { sizes, ..options() };
    let created = store.create(&Cutter::of(cluster), options).unwrap();
    (store, created.manifest)
}

#[test]
fn a_restore_reads_the_backup_once_to_check_it_and_once_to_load_it() {
    let cluster = scattered();
    let target = Fake::default();
    let (store, _) = backed_up(&cluster);
    store.downloaded.set(0);
    store.restore(&Restore::default(), &target).unwrap();
    let read = store.downloaded.get() as u64;
    let stored = store.bytes("data");
    assert!(2 * read < 5 * stored, "{read} read of {stored}");
    assert_eq!(content(&target), content(&cluster));
    let members = |cluster: &Fake| cluster.ask(Some(0), "ZSCAN z 0 COUNT 10000");
    assert_eq!(members(&target), members(&cluster));
}

struct FullDisk;

impl TempSpace for FullDisk {
    fn create_file(&self) -> io::Result<Box<dyn Storage>> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn place(&self) -> String {
        String::new()
    }

    fn memory_bytes(&self) -> usize {
        30_000
    }
}

#[test]
fn pages_that_cannot_be_copied_are_read_from_the_backup() {
    let cluster = scattered();
    let (store, manifest) = backed_up(&cluster);
    let repository = store.repository(None);
    let mut contents = Contents::open(&repository, &manifest).unwrap();
    contents.use_temp_space(&FullDisk);
    let verified = verify(&contents, &store).unwrap();
    assert_eq!((verified.keys, verified.faults), (3, Vec::new()));
}

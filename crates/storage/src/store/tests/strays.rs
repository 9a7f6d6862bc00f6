//! Other programs leave files and directories in every folder of a store.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::directory::Directory;
use super::epochs::flush;
use super::*;

const FILES: [&[u8]; 8] = [
    b".nfs00000000012a4b5c00000001",
    b"Thumbs.db",
    b"._0.jnl",
    b"0 (conflicted copy).jnl",
    b"1.log",
    b"1-1.run",
    b"007",
    b"caf\xe9",
];

const DIRECTORIES: [&str; 2] = ["@eaDir", "sync.tmp"];

fn litter(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let is_stray = DIRECTORIES.iter().any(|name| path.ends_with(name))
            || path
                .extension()
                .is_some_and(|extension| extension == "stray");
        if path.is_dir() && !is_stray {
            litter(&path);
        }
    }
    for name in FILES {
        fs::write(folder.join(OsStr::from_bytes(name)), "x").unwrap();
    }
    for name in DIRECTORIES {
        fs::create_dir_all(folder.join(name).join("inside")).unwrap();
    }
}

#[test]
fn a_store_is_created_opened_and_salvaged_among_stray_files() {
    Directory::for_each_engine(|directory| {
        let large = "v".repeat(2_000);
        litter(&directory.data());
        directory.run(|store| {
            store.merge(&[record("key", 100, &large)]).unwrap();
            flush(store);
        });
        let check = |store: &mut Store| assert_eq!(hlc_of(&store.reader(), "key"), Some(100));
        for _ in 0..2 {
            litter(&directory.data());
            directory.run(check);
        }
        litter(&directory.data());
        directory.salvage();
        directory.run(check);

        // Without its ledger the store starts empty.
        fs::remove_file(directory.data().join("epochs")).unwrap();
        fs::remove_dir_all(directory.data().join("damaged-7")).unwrap();
        litter(&directory.data());
        directory.salvage();
        directory.run(|store| assert_eq!(hlc_of(&store.reader(), "key"), None));
    });
}

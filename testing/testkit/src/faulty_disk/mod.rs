//! The test's end of the faulty disk: see `shim.rs` for what it does and how.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

// The places of the numbers in the file of orders; `shim.rs` has the same list.
const ROOM: u64 = 0;
const SYNC_DELAY_MS: u64 = 1;
const SYNCS_FAIL: u64 = 2;
const WRITES: u64 = 3;
const WRITES_REFUSED: u64 = 4;
const SYNCS: u64 = 5;
const SYNCS_DELAYED: u64 = 6;
const SYNCS_FAILED: u64 = 7;
const BAD_INODE: u64 = 8;
const BAD_SECTOR: u64 = 9;
const CALLS_UNTIL_KILL: u64 = 10;
const KILLS_IN_BACKGROUND: u64 = 11;
const PLACES: u64 = 12;

/// The variables with which a process uses faulty disks below a directory, given absolutely.
/// `None`, with a line that says so, where there is no such thing.
pub fn environment(root: &Path) -> Option<[(&'static str, OsString); 2]> {
    if !cfg!(all(target_os = "linux", target_env = "gnu")) {
        println!("skipped: full, slow and broken disks are only made on Linux with glibc");
        return None;
    }
    let root = root.canonicalize().expect("the directory is there");
    Some([
        ("LD_PRELOAD", shim().as_os_str().to_owned()),
        ("FAULTY_DISK_ROOT", root.into_os_string()),
    ])
}

/// Where the program within finds its directory.
const ROOM_VARIABLE: &str = "MDS_TEST_FAULTY_ROOM";

/// Runs the ignored test of this name on a faulty disk.
pub fn on_a_faulty_disk(name: &str) {
    let root = tempfile::tempdir().expect("the test can run itself");
    let Some(environment) = environment(root.path()) else {
        return;
    };
    let output = Command::new(std::env::current_exe().expect("the test can run itself"))
        .args(["--exact", name, "--ignored", "--nocapture"])
        .envs(environment)
        .env(
            ROOM_VARIABLE,
            root.path().canonicalize().expect("the test can run itself"),
        )
        .output()
        .expect("the test can run itself");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    println!("{said}");
    assert!(
        output.status.success() && said.contains("1 passed"),
        "{said}"
    );
}

/// Within: the home, or nothing if the test was called by itself.
pub fn home() -> Option<PathBuf> {
    Some(PathBuf::from(std::env::var_os(ROOM_VARIABLE)?).join("home"))
}

/// The compiled shim.
fn shim() -> &'static Path {
    static SHIM: OnceLock<PathBuf> = OnceLock::new();
    SHIM.get_or_init(|| {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/faulty_disk/shim.rs");
        let program = std::env::current_exe().expect("the test can find itself");
        let target = program.parent().expect("it lies in the build directory");
        // Other tests may be loading it, or compiling it, at the same time.
        let (built, library) = (
            target.join(format!("libfaulty_disk-{}.so", std::process::id())),
            target.join("libfaulty_disk.so"),
        );
        let output = Command::new(rustc())
            .args([
                "--edition",
                "2024",
                "--crate-type",
                "cdylib",
                "--crate-name",
                "faulty_disk",
            ])
            .args(["-C", "opt-level=1", "-C", "panic=abort"])
            .arg("-o")
            .args([&built, &source])
            .output()
            .expect("rustc runs: it has just compiled this test");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "the faulty disk does not compile:\n{said}"
        );
        std::fs::rename(&built, &library).expect("a directory of our own");
        library
    })
}

/// The compiler of the toolchain that runs the test.
fn rustc() -> PathBuf {
    let beside_cargo =
        std::env::var_os("CARGO").map(|cargo| Path::new(&cargo).with_file_name("rustc"));
    beside_cargo
        .filter(|rustc| rustc.exists())
        .unwrap_or_else(|| PathBuf::from("rustc"))
}

/// The orders for one process's disk, and what became of them. It concerns files below `HOME/data`.
pub struct FaultyDisk {
    numbers: File,
}

/// What the disk has done to its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Writes that were let through, whole or cut short.
    pub writes: u64,
    /// Writes and creations that found no room.
    pub writes_refused: u64,
    /// All syncs.
    pub syncs: u64,
    /// Syncs that were delayed.
    pub syncs_delayed: u64,
    /// Syncs that have failed.
    pub syncs_failed: u64,
}

impl FaultyDisk {
    /// A sound disk for the process whose files are below `home/data`. Before that process starts.
    pub fn new(home: &Path) -> FaultyDisk {
        std::fs::create_dir_all(home).expect("a directory of the test's");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let numbers = options
            .open(home.join("faults"))
            .expect("a file of the test's");
        numbers.set_len(PLACES * 8).expect("a few numbers");
        let disk = FaultyDisk { numbers };
        disk.set_room(None);
        disk
    }

    /// How many bytes may still be written; `None`: any number.
    pub fn set_room(&self, bytes: Option<u64>) {
        self.set(ROOM, bytes.unwrap_or(u64::MAX));
    }

    /// How many bytes may still be written, if there is an end.
    pub fn room(&self) -> Option<u64> {
        Some(self.get(ROOM)).filter(|&room| room != u64::MAX)
    }

    /// How long each sync takes, at least.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.set(SYNC_DELAY_MS, delay.as_millis() as u64);
    }

    /// Whether each sync fails.
    pub fn set_syncs_fail(&self, fail: bool) {
        self.set(SYNCS_FAIL, fail.into());
    }

    /// Makes the sector with this byte of a file unreadable, in place of any other. The caller
    /// keeps the file open, so that no later file gets its inode.
    pub fn set_bad_sector(&self, bad: Option<(&File, u64)>) {
        let inode = |file: &File| file.metadata().expect("an open file").ino();
        self.set(BAD_SECTOR, bad.map_or(0, |(_, offset)| offset));
        self.set(BAD_INODE, bad.map_or(0, |(file, _)| inode(file)));
    }

    /// Lets so many writes, syncs and deletions pass, and kills the process before the next. It
    /// prints `killed in THREAD` to its standard error first.
    pub fn kill_after(&self, calls: u64) {
        self.set(CALLS_UNTIL_KILL, calls + 1);
    }

    /// As [`FaultyDisk::kill_after`], but it ignores the thread that changes the disk first.
    pub fn kill_in_background_after(&self, calls: u64) {
        self.set(KILLS_IN_BACKGROUND, 1);
        self.kill_after(calls);
    }

    /// What has happened.
    pub fn counts(&self) -> Counts {
        Counts {
            writes: self.get(WRITES),
            writes_refused: self.get(WRITES_REFUSED),
            syncs: self.get(SYNCS),
            syncs_delayed: self.get(SYNCS_DELAYED),
            syncs_failed: self.get(SYNCS_FAILED),
        }
    }

    /// The process has the file in its memory, where this appears at once.
    fn set(&self, place: u64, number: u64) {
        let bytes = number.to_ne_bytes();
        self.numbers
            .write_all_at(&bytes, place * 8)
            .expect("a mapped file");
    }

    fn get(&self, place: u64) -> u64 {
        let mut bytes = [0; 8];
        self.numbers
            .read_exact_at(&mut bytes, place * 8)
            .expect("a mapped file");
        u64::from_ne_bytes(bytes)
    }
}

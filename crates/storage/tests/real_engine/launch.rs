//! Runs each test in a process of its own, which has its own heap and a private tmpfs.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use mds_storage::engine::EngineKind;
use mds_types::sweep;

use crate::disk::TestDisk;
use crate::driver::Setup;

/// Set in the inner process: its directory, and whether that is a file system of its own.
const ROOT: &str = "MDS_TEST_ENGINE_ROOT";
const IS_PRIVATE: &str = "MDS_TEST_ENGINE_TMPFS";

pub(crate) fn run(kind: EngineKind, name: &str, seed_count: u64, scenario: fn(Setup)) {
    let Some(root) = env::var_os(ROOT).map(PathBuf::from) else {
        return run_in_new_process(&format!("{kind}::{name}"));
    };
    let seeds = match env::var("MDS_SEED") {
        Ok(seed) => vec![seed.parse().expect("MDS_SEED is a number")],
        Err(_) => sweep::seeds(0..seed_count).collect(),
    };
    for seed in seeds {
        println!("MDS_SEED={seed}");
        let disk = TestDisk {
            root: root.clone(),
            is_private: env::var_os(IS_PRIVATE).is_some(),
        };
        disk.clear();
        scenario(Setup { kind, seed, disk });
    }
}

fn run_in_new_process(test: &str) {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().canonicalize().unwrap();
    let program = env::current_exe().unwrap();
    let probe = on_tmpfs(&root, Path::new("true")).output();
    let mut command = if probe.is_ok_and(|probe| probe.status.success()) {
        on_tmpfs(&root, &program)
    } else {
        println!("skipped: full disks, because `unshare` cannot mount a tmpfs here");
        Command::new(program)
    };
    command
        .args(["--exact", test, "--nocapture"])
        .env(ROOT, root);
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    println!("{text}");
    assert!(
        output.status.success() && text.contains("1 passed"),
        "{test} has failed"
    );
}

/// The mount needs no privileges, is seen by no other process, and ends with the program.
fn on_tmpfs(root: &Path, program: &Path) -> Command {
    let script = r#"mount -t tmpfs -o size=128m tmpfs "$0" && exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", script]);
    command.args([root, program]).env(IS_PRIVATE, "1");
    command
}
